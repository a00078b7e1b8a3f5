//! Appends a request, or the effects of a script, that is too long for one log entry as a series of
//! [fragments](crate::replica::parts).
//!
//! This is a stage of a [long write](super::long_write), so all fragments get the same timestamp, and other
//! writes wait. Only a few fragments are in flight at a time, so that heartbeats are not delayed for long.

use bytes::Bytes;

use super::long_write::{LongWrite, Stage};
use super::{Room, command_of};
use crate::raft;
use crate::replica::envelope::{Envelope, head_of};
use crate::replica::parts::{WINDOW, is_long, part_len};
use crate::replica::pending::Waiter;
use crate::replica::{MAX_REQUEST, Refused, Replica, Request, StateMachine};
use crate::time::{Micros, Now};

pub(in crate::replica) struct Sending {
    /// The bytes that have not been appended yet: first those of the envelope header, and then those of the
    /// command.
    rest: [Bytes; 2],
    sent: u64,
    /// The monotonic time at which the last fragment was appended.
    pub(super) sent_at: Micros,
}

impl<S: StateMachine> Replica<S> {
    /// Returns whether `request` is too long for one log entry, and can be split into fragments instead.
    #[inline]
    pub(super) fn needs_parts(&self, request: &Request) -> bool {
        let len = command_of(request).len();
        is_long(len, &self.config.raft) && len <= MAX_REQUEST && self.takes_long_requests()
    }

    /// Starts appending `request`, the request at the front of the queue, in fragments. If it was a script, it
    /// must already have been replaced by its effects.
    pub(super) fn begin_sending(&mut self, waiter: Waiter, request: &Request) -> Result<(), Refused> {
        let (next, (head, command)) =
            self.raft.next_entry().zip(head_of(request)).ok_or(Refused::NoLeader)?;
        if self.raft.transferring().is_some() {
            return Err(Refused::Transferring);
        }
        let stage = Stage::Sending(Sending { rest: [head, command], sent: 0, sent_at: self.mono });
        match &mut self.queue.long_write {
            Some(long) => long.stage = stage,
            None => self.begin_long_write(waiter, next, stage),
        }
        Ok(())
    }

    /// Returns whether the next fragment may be appended. The bytes that are uncommitted or not yet on this
    /// node's disk must amount to fewer than `WINDOW` fragments.
    pub(super) fn may_send_part(&self) -> bool {
        matches!(self.queue.long_write, Some(LongWrite { stage: Stage::Sending(_), .. }))
            && self.bytes_under_way() < self.fragment_window()
            && !self.is_log_held()
    }

    /// Returns the bytes of the entries that are uncommitted, or not yet on this node's disk.
    pub(in crate::replica) fn bytes_under_way(&self) -> usize {
        self.raft.uncommitted_bytes().max(self.raft.unwritten_bytes())
    }

    /// Returns the most bytes that may be under way while fragments are sent.
    pub(in crate::replica) fn fragment_window(&self) -> usize {
        WINDOW * part_len(&self.config.raft)
    }

    /// Appends further fragments of the long write until the in-flight limit is reached. After the last
    /// fragment, the write moves to the stage `Sent`, and `work_off_queue` proposes its `Join` entry.
    ///
    /// If the log has no space, the write waits while more is being allocated. If the disk is full, the request
    /// is refused, together with the later requests of its client.
    pub(super) fn send_parts(&mut self, now: Now, core: &mut raft::Actions) {
        let len = part_len(&self.config.raft);
        while self.may_send_part() {
            let room = self.room_for(len);
            let Some(long) = &mut self.queue.long_write else { return };
            let (first, Stage::Sending(sending)) = (long.waiter, &mut long.stage) else { return };
            match sending.rest.iter_mut().find(|rest| !rest.is_empty()) {
                None => long.stage = Stage::Sent(sending.sent),
                Some(rest) if room == Room::Free => {
                    let bytes = rest.split_to(len.min(rest.len()));
                    let data =
                        Envelope::Part { offset: sending.sent, bytes: &bytes }.encode(&mut self.entries);
                    (sending.sent, sending.sent_at) = (sending.sent + bytes.len() as u64, self.mono);
                    long.entry.index += 1;
                    self.inbox.push(raft::Event::Propose { proposal: self.pending.fresh_id(), data });
                    self.raft.use_reserved_stamp();
                    self.feed_core(now, core);
                }
                Some(_) if room == Room::Later => self.queue.awaits_space = true,
                Some(_) => {
                    self.refuse_queued(Refused::DiskFull, |it| it.tag == first.tag);
                    self.refuse_queued(Refused::AfterRefusal, |it| it.client == first.client);
                }
            }
            self.tend_long_write();
        }
    }
}
