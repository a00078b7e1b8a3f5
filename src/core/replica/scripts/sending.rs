//! Appends a long request, or long effects, in [parts](crate::replica::parts). This is a stage of a
//! [long write](super::long_write), so all parts have one time, and other writes wait.

use bytes::Bytes;

use super::command_of;
use super::long_write::{LongWrite, Stage};
use crate::raft;
use crate::replica::envelope::{Envelope, head_of};
use crate::replica::parts::{WINDOW, is_long, part_len};
use crate::replica::pending::Waiter;
use crate::replica::{ENTRY_OVERHEAD, MAX_REQUEST, Refused, Replica, Request, StateMachine};
use crate::time::{Micros, Now};

pub(super) struct Sending {
    /// What is left of the envelope, and of its command.
    rest: [Bytes; 2],
    sent: u64,
    /// When the last part was appended.
    pub(super) sent_at: Micros,
}

impl<S: StateMachine> Replica<S> {
    #[inline]
    pub(super) fn needs_parts(&self, request: &Request) -> bool {
        let len = command_of(request).len();
        is_long(len, &self.config.raft) && len <= MAX_REQUEST && self.takes_long_requests()
    }

    /// Begins to send the first request of the queue, whose script was replaced by its effects.
    pub(super) fn begin_sending(&mut self, waiter: Waiter, request: &Request) -> Result<(), Refused> {
        let (next, (head, command)) =
            self.raft.next_entry().zip(head_of(request)).ok_or(Refused::NoLeader)?;
        if self.raft.transferring().is_some() {
            return Err(Refused::Transferring);
        }
        let stage = Stage::Sending(Sending { rest: [head, command], sent: 0, sent_at: self.mono });
        match &mut self.scripts.long_write {
            Some(long) => long.stage = stage,
            None => self.begin_long_write(waiter, next, stage),
        }
        Ok(())
    }

    pub(super) fn may_send_part(&self) -> bool {
        let under_way = self.raft.uncommitted_bytes().max(self.raft.unwritten_bytes());
        matches!(self.scripts.long_write, Some(LongWrite { stage: Stage::Sending(_), .. }))
            && under_way < WINDOW * part_len(&self.config.raft)
            && !self.is_log_held()
    }

    /// Appends as many parts as may be under way.
    pub(super) fn send_parts(&mut self, now: Now, core: &mut raft::Actions) {
        let len = part_len(&self.config.raft);
        while self.may_send_part() {
            let has_space = self.raft.staged_bytes() + len + ENTRY_OVERHEAD <= self.log_space();
            let Some(long) = &mut self.scripts.long_write else { return };
            let (first, Stage::Sending(sending)) = (long.waiter, &mut long.stage) else { return };
            match sending.rest.iter_mut().find(|rest| !rest.is_empty()) {
                None => long.stage = Stage::Sent(sending.sent),
                Some(rest) if has_space && self.disk_room => {
                    let bytes = rest.split_to(len.min(rest.len()));
                    let data =
                        Envelope::Part { offset: sending.sent, bytes: &bytes }.encode(&mut self.entries);
                    (sending.sent, sending.sent_at) = (sending.sent + bytes.len() as u64, self.mono);
                    long.entry.index += 1;
                    self.inbox.push(raft::Event::Propose { proposal: self.pending.fresh_id(), data });
                    self.raft.use_reserved_stamp();
                    self.feed_core(now, core);
                }
                Some(_) if self.scripts.space.grows && self.disk_room => self.scripts.awaits_space = true,
                Some(_) => {
                    self.refuse_queued(Refused::DiskFull, |it| it.tag == first.tag);
                    self.refuse_queued(Refused::AfterRefusal, |it| it.client == first.client);
                }
            }
            self.tend_long_write();
        }
    }
}
