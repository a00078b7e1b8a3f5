//! Stores the pending calls of a clerk, assigns sequence numbers to the writes in its session, and encodes
//! calls as RESP requests.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{CallId, CallKind};
use crate::redis::resp::write;
use crate::time::Micros;

/// The maximum number of unacknowledged sequence numbers. Matches the servers' default session window.
const WINDOW: u64 = 256;

/// A command that the caller has submitted and that has not finished yet.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) kind: CallKind,
    /// The number of bulk strings in `body`, including the command's name.
    count: usize,
    /// The arguments, encoded as bulk strings.
    body: Vec<u8>,
    pub(super) deadline: Micros,
    /// The call's sequence number in the session, assigned when the call is first sent.
    seq: Option<u64>,
    /// Whether the call has been sent on the current connection and is waiting for its reply.
    pub(super) is_sent: bool,
    /// The number of attempts of this call that got no definite reply, and therefore may have run.
    pub(super) uncertain: u32,
}

/// All pending calls, in the order in which they were made.
#[derive(Debug, Default)]
pub(super) struct Calls {
    calls: BTreeMap<CallId, Call>,
    next_call: CallId,
    /// The highest sequence number assigned so far in the current session.
    last_seq: u64,
}

impl Calls {
    pub(super) fn add(&mut self, kind: CallKind, arguments: &[impl AsRef<[u8]>], deadline: Micros) -> CallId {
        let mut body = Vec::new();
        arguments.iter().for_each(|argument| write::bulk(&mut body, argument.as_ref()));
        self.next_call += 1;
        let call =
            Call { kind, count: arguments.len(), body, deadline, seq: None, is_sent: false, uncertain: 0 };
        self.calls.insert(self.next_call, call);
        self.next_call
    }

    /// Allocates a call id without storing a call. Used for calls that are refused immediately.
    pub(super) fn skip(&mut self) -> CallId {
        self.next_call += 1;
        self.next_call
    }

    pub(super) fn get(&mut self, id: CallId) -> Option<&mut Call> {
        self.calls.get_mut(&id)
    }

    /// Returns the sequence number of call `id`, or `None` if the call has none or is not pending.
    pub(super) fn seq(&self, id: CallId) -> Option<u64> {
        self.calls.get(&id)?.seq
    }

    pub(super) fn remove(&mut self, id: CallId) -> Option<Call> {
        self.calls.remove(&id)
    }

    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns the earliest deadline of all pending calls.
    pub(super) fn deadline(&self) -> Option<Micros> {
        self.calls.values().map(|call| call.deadline).min()
    }

    /// Returns the ids of the calls whose deadline has passed.
    pub(super) fn late(&self, now: Micros) -> Vec<CallId> {
        self.ids(|call| call.deadline <= now)
    }

    /// Returns the ids of the calls that satisfy the predicate `fits`, oldest first.
    pub(super) fn ids(&self, fits: impl Fn(&Call) -> bool) -> Vec<CallId> {
        self.calls.iter().filter(|(_, call)| fits(call)).map(|(&id, _)| id).collect()
    }

    /// Returns whether any pending call is a write, and therefore needs a session.
    pub(super) fn want_session(&self) -> bool {
        self.calls.values().any(|call| call.kind == CallKind::Write)
    }

    /// Returns whether any pending call holds a sequence number in the current session.
    pub(super) fn use_session(&self) -> bool {
        self.calls.values().any(|call| call.seq.is_some())
    }

    /// Restarts the sequence numbers at 1 for a new session.
    pub(super) fn begin_session(&mut self) {
        self.last_seq = 0;
    }

    /// Returns the lowest sequence number whose reply is still expected, or the next unused number if no reply
    /// is expected.
    fn ack(&self) -> u64 {
        self.calls.values().filter_map(|call| call.seq).min().unwrap_or(self.last_seq + 1)
    }

    /// Encodes call `id` as a plain command, without the `ONCE` prefix, and marks it as sent.
    pub(super) fn plain(&mut self, id: CallId) -> Option<Bytes> {
        let call = self.calls.get_mut(&id)?;
        let mut bytes = Vec::with_capacity(call.body.len() + 16);
        write::array(&mut bytes, call.count);
        bytes.extend_from_slice(&call.body);
        call.is_sent = true;
        call.uncertain = call.uncertain.saturating_add(1);
        Some(bytes.into())
    }

    /// Encodes write `id` as `ONCE session seq ack …`, and marks it as sent. Returns `None` if its sequence
    /// number would be beyond the session window.
    pub(super) fn once(&mut self, id: CallId, session: u64) -> Option<Bytes> {
        let known = self.calls.get(&id)?.seq;
        let next = if planted!("number-is-reused") { self.ack() } else { self.last_seq + 1 };
        let seq = known.unwrap_or(next);
        let ack = if planted!("awaited-reply-is-acknowledged") { seq } else { self.ack() };
        if seq >= ack.saturating_add(WINDOW) {
            return None;
        }
        self.last_seq = self.last_seq.max(seq);
        let call = self.calls.get_mut(&id)?;
        let mut bytes = Vec::with_capacity(call.body.len() + 64);
        write::array(&mut bytes, call.count.saturating_add(4));
        write::bulk(&mut bytes, b"ONCE");
        for number in [session, seq, ack] {
            write::bulk(&mut bytes, alloc::format!("{number}").as_bytes());
        }
        bytes.extend_from_slice(&call.body);
        call.seq = Some(seq);
        call.is_sent = true;
        call.uncertain = call.uncertain.saturating_add(1);
        Some(bytes.into())
    }

    /// Takes the sequence numbers away from all calls, after the reply to call `told_by` has reported that the
    /// session expired. Returns the calls that may have run, which the caller must fail. The other calls get
    /// new numbers in the next session.
    pub(super) fn end_session(&mut self, told_by: CallId) -> Vec<CallId> {
        let ended = self.ids(|call| call.seq.is_some());
        let mut uncertain = Vec::new();
        for id in ended {
            let Some(call) = self.calls.get_mut(&id) else { continue };
            call.seq = None;
            if (call.uncertain > 0 || id == told_by) && !planted!("expired-write-runs-again") {
                uncertain.push(id);
            }
        }
        uncertain
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(bytes: Option<Bytes>) -> Vec<u64> {
        let bytes = bytes.unwrap();
        let text = core::str::from_utf8(&bytes).unwrap();
        text.split("\r\n").skip(4).step_by(2).take(3).map(|n| n.parse().unwrap()).collect()
    }

    #[test]
    fn retried_write_keeps_its_original_sequence_number() {
        let mut calls = Calls::default();
        let ids: Vec<_> = (0..3).map(|_| calls.add(CallKind::Write, &["INCR", "n"], 9)).collect();
        assert_eq!(numbers(calls.once(ids[0], 70)), [70, 1, 1]);
        assert_eq!(numbers(calls.once(ids[1], 70)), [70, 2, 1]);
        calls.remove(ids[0]);
        assert_eq!(numbers(calls.once(ids[1], 70)), [70, 2, 2]);
        assert_eq!(numbers(calls.once(ids[2], 70)), [70, 3, 2]);
        calls.remove(ids[1]);
        calls.remove(ids[2]);
        let later = calls.add(CallKind::Write, &["INCR", "n"], 9);
        assert_eq!(numbers(calls.once(later, 70)), [70, 4, 4]);
        assert_eq!(calls.end_session(later), [later]);
    }

    #[test]
    fn client_limits_the_number_of_unacknowledged_writes() {
        let mut calls = Calls::default();
        let ids: Vec<_> = (0..300).map(|_| calls.add(CallKind::Write, &["INCR", "n"], 9)).collect();
        let sent = ids.iter().filter(|&&id| calls.once(id, 1).is_some()).count();
        assert_eq!(sent, 256);
        calls.remove(ids[0]);
        assert!(calls.once(ids[256], 1).is_some() && calls.once(ids[257], 1).is_none());
    }
}
