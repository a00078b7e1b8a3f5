//! Uploads a command that is too large for one frame from a follower to the leader.
//!
//! The follower sends the command in fragments (`Request::Part`), with only a few unacknowledged at a time.
//! Meanwhile the write stays at the front of its queue and cannot run, so the upload can be abandoned at any
//! moment.
//!
//! Once the leader has all fragments, the write is forwarded like any other write, but with an empty command.
//! An empty fragment directly before it *claims* the upload: it tells the leader to use the uploaded bytes as
//! the command.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::Requests;
use crate::codec::forward::Forwarded;
use crate::node::context::Context;
use crate::node::{LinkId, RequestId};
use crate::replica::parts::{WINDOW, part_len};
use crate::replica::{MAX_REQUEST, Outcome, Request, StateMachine, Tag};
use crate::time::Micros;

#[derive(Debug, Default)]
pub(super) struct Uploads {
    own: Option<Upload>,
    /// On a leader: the bytes of the command that each peer has uploaded so far, by link.
    pub(super) received: BTreeMap<LinkId, Vec<u8>>,
}

#[derive(Debug)]
struct Upload {
    write: RequestId,
    link: LinkId,
    /// The request id that all fragments of this upload carry.
    id: Tag,
    sent: usize,
    under_way: usize,
    answered_at: Micros,
}

fn part(id: Tag, offset: usize, len: usize, bytes: Bytes) -> Forwarded {
    let request = Request::Part { offset: offset as u64, len: len as u64, bytes };
    Forwarded { id, connection: 0, epoch: 0, budget: 0, request }
}

impl Requests {
    /// Uploads further fragments of the first queued write to the leader, keeping at most `WINDOW` fragments
    /// unacknowledged. Returns whether the leader has acknowledged the whole command.
    #[cold]
    pub(super) fn upload<S: StateMachine>(&mut self, link: LinkId, cx: &mut Context<'_, S>) -> bool {
        let first = self.writes.queue.front();
        let Some((write, command)) = first.and_then(|it| Some((it.id, it.request.command()?.clone()))) else {
            return true;
        };
        self.give_up_upload(|it| (it.write, it.link) != (write, link), cx);
        let mut it = self.uploads.own.take().unwrap_or_else(|| Upload {
            write,
            link,
            id: cx.out.tag(),
            sent: 0,
            under_way: 0,
            answered_at: cx.node.now.mono,
        });
        while it.sent < command.len() && it.under_way < WINDOW {
            let end = command.len().min(it.sent + part_len(&cx.node.config.raft));
            self.send_forwards(
                link,
                false,
                vec![part(it.id, it.sent, command.len(), command.slice(it.sent..end))],
                cx,
            );
            (it.sent, it.under_way) = (end, it.under_way + 1);
        }
        self.uploads.own.insert(it).under_way == 0
    }

    /// Removes the command from `write`, whose upload is complete. Returns the empty fragment that must
    /// directly precede `write`, and that tells the leader to use the uploaded command.
    #[cold]
    pub(super) fn claim_upload(&mut self, write: &mut Forwarded) -> Option<Forwarded> {
        let len = mem::take(write.request.command_mut()?).len();
        Some(part(self.uploads.own.take()?.id, len, len, Bytes::new()))
    }

    /// Abandons the current upload if its write is not at the front of the queue any more, for example after a
    /// timeout, so that the leader can free the buffer. Called once a second.
    pub(in crate::node) fn housekeep_upload<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let first = self.writes.queue.front().map(|write| write.id);
        self.give_up_upload(|it| Some(it.write) != first, cx);
    }

    /// Abandons the current upload if `which` returns `true` for it. An empty fragment of length 0 tells the
    /// leader to free its buffer.
    fn give_up_upload<S: StateMachine>(
        &mut self,
        which: impl FnOnce(&mut Upload) -> bool,
        cx: &mut Context<'_, S>,
    ) {
        if let Some(it) = self.uploads.own.take_if(which).filter(|it| cx.links.peer_of(it.link).is_some()) {
            self.send_forwards(it.link, false, vec![part(it.id, 0, 0, Bytes::new())], cx);
        }
    }

    /// Handles the leader's acknowledgement of an uploaded fragment. Deadlines are extended by the time since
    /// the previous acknowledgement, so that requests do not time out behind an upload that is making progress.
    pub(super) fn part_answered<S: StateMachine>(&mut self, link: LinkId, id: Tag, cx: &mut Context<'_, S>) {
        if let Some(it) = self.uploads.own.as_mut().filter(|it| (it.link, it.id) == (link, id)) {
            it.under_way = it.under_way.saturating_sub(1);
            let time = cx.node.now.mono - mem::replace(&mut it.answered_at, cx.node.now.mono);
            cx.member.iter_mut().for_each(|member| member.replica.note_pause(time));
        }
    }

    /// On a leader, appends a fragment of a command of `len` bytes to the upload on `link`, acknowledges it,
    /// and returns `None`.
    ///
    /// An empty fragment ends the upload. The function then returns the whole command, or empty bytes if the
    /// upload is incomplete.
    #[cold]
    pub(super) fn take_part(
        &mut self,
        link: LinkId,
        id: u64,
        [offset, len]: [u64; 2],
        bytes: &[u8],
    ) -> Option<Bytes> {
        let len = usize::try_from(len).ok().filter(|len| *len <= MAX_REQUEST).unwrap_or(0);
        let mut whole = self.uploads.received.remove(&link).filter(|_| offset > 0).unwrap_or_default();
        if bytes.is_empty() {
            return Some(if whole.len() == len { whole.into() } else { Bytes::new() });
        }
        // Reserve the command's full length at once. Growing the buffer gradually would copy everything
        // received so far within a single step.
        if offset == whole.len() as u64
            && whole.len() + bytes.len() <= len
            && whole.try_reserve_exact(len - whole.len()).is_ok()
        {
            whole.extend_from_slice(bytes);
            self.uploads.received.insert(link, whole);
        }
        self.answer_peer(link, id, Outcome::Reply(Bytes::new()));
        None
    }
}

#[cfg(test)]
mod tests {
    use crate::node::{Actions, Node};

    use crate::node::embedded::Config;
    use crate::replica::testing::Tape;
    use crate::time::Now;

    #[test]
    fn upload_gives_its_command_only_if_all_fragments_have_come_in_order() {
        for (fragments, expected) in [
            (&[(0, "ab"), (2, "cd")][..], "abcd"),
            (&[(0, "xy"), (0, "ab"), (2, "cd")], "abcd"),
            (&[(0, "ab")], ""),
            (&[(0, "ab"), (1, "cd")], ""),
            (&[(0, "ab"), (2, "cde")], ""),
            (&[(0, "abcde"), (5, "f")], ""),
        ] {
            let config = Config::new(1, [(1, "a")], 7).named("shop").node;
            let mut node = Node::<Tape>::new(config, Now::new(0, 0), &mut Actions::new()).unwrap();
            for (offset, text) in fragments {
                assert_eq!(node.requests.take_part(1, 1, [*offset, 4], text.as_bytes()), None);
            }
            assert_eq!(node.requests.take_part(1, 1, [4, 4], b""), Some(expected.into()), "{fragments:?}");
        }
    }
}
