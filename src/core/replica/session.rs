//! Exactly-once sessions (§8; dissertation §6.3). If a client repeats a command, it gets the stored
//! reply, and the command does not run again.
//!
//! The id of a session is the log index of the entry that opened it. A session has a *floor*, below
//! which the client has received every reply, and it stores the replies above the floor. Everything
//! here is a function of the log alone: time is the log's `cluster_ms`, and the opening entry
//! contains the limits. So every node decides alike, whatever its own settings are.
//!
//! The limit is a window of numbers, not a number of replies. With "the last five replies", a
//! client could send 1 to 7 and lose the reply to 1, and the retry of 1 would run a second time.

mod sharing;

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Owner, SessionError, SessionId};
use crate::cow_map::CowMap;
use crate::raft::LogIndex;
use crate::time::Millis;

/// The most sessions that one entry ends, which bounds its work. A session that is due but not yet
/// removed counts as ended wherever it is named.
const EXPIRED_PER_ENTRY: usize = 64;

/// What one session may hold, and for how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// Numbers from the floor on that may be used.
    pub(super) window: u64,
    /// Bytes of replies kept; the reply that passes it is still kept.
    pub(super) reply_bytes: u64,
    /// Idle milliseconds with a leader after which the session has expired.
    pub(super) ttl_ms: u64,
}

/// The bytes and the number of replies.
type Kept = (u64, usize);

/// One client's session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) limits: Limits,
    /// Chosen by the client; empty for none.
    pub(super) nonce: Arc<[u8]>,
    /// The client has the replies to all numbers below.
    pub(super) floor: u64,
    /// `cluster_ms` when the session was last named.
    pub(super) used_ms: Millis,
    /// Replies to numbers from the floor on, ascending.
    pub(super) replies: Vec<(u64, Bytes)>,
    /// Their bytes together.
    pub(super) kept_bytes: u64,
}

impl Session {
    fn due(&self) -> Millis {
        self.used_ms.saturating_add(self.limits.ttl_ms)
    }

    /// Also takes what it frees off the sums of all sessions.
    fn raise_floor(&mut self, floor: u64, kept: &mut Kept) {
        if floor <= self.floor {
            return;
        }
        self.floor = floor;
        let mut below = self.replies.partition_point(|&(seq, _)| seq < floor);
        planted!("floor-drops-its-own-reply" => below = self.replies.partition_point(|&(seq, _)| seq <= floor));
        let mut freed: u64 = self.replies.drain(..below).map(|(_, reply)| reply.len() as u64).sum();
        planted!("kept-bytes-never-shrink" => freed = 0);
        self.kept_bytes = self.kept_bytes.saturating_sub(freed);
        *kept = (kept.0.saturating_sub(freed), kept.1.saturating_sub(below));
    }
}

/// What the rules say about a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Admission {
    /// Run it, then store the reply with [`keep`](Sessions::keep).
    Run,
    /// It has run before. This was its reply.
    Ran(Bytes),
    /// It does not run.
    Refused(SessionError),
}

/// All live sessions. A clone shares them until one changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sessions {
    live: CowMap<SessionId, Arc<Session>>,
    by_nonce: CowMap<Arc<[u8]>, SessionId>,
    /// When each expires.
    by_due: CowMap<(Millis, SessionId), ()>,
    /// How many each [group](Owner::group) of owners has.
    counts: CowMap<u16, u64>,
    kept: Kept,
    /// Whether the rules of [`sharing`] apply.
    pub(super) has_budget: bool,
    /// The `maxmemory` that the budget follows, or 0.
    pub(super) maxmemory: u64,
}

impl Sessions {
    /// How many there are, those that are due but not yet ended included.
    pub(super) fn len(&self) -> usize {
        self.live.len()
    }

    /// The session that an [`Owner`] claims. If it is another's: 0, which no session has.
    pub(super) fn claimed(&self, claim: SessionId, owner: Option<u128>) -> SessionId {
        let (owner, id) = Owner::of_claim(claim, owner);
        let is_owned = self.live.get(&id).is_some_and(|live| Owner::of_nonce(&live.nonce).admits(owner));
        if is_owned { id } else { 0 }
    }

    /// Gives `nonce` to the session that its user opened by the same name before cluster version 6.
    pub(super) fn upgrade(&mut self, nonce: &[u8]) {
        let Some(&id) = Owner::short_nonce(nonce).and_then(|short| self.by_nonce.get(short)) else { return };
        if let Some(old) = self.live.get(&id).filter(|_| self.by_nonce.get(nonce).is_none()) {
            let session = Session { nonce: Arc::from(nonce), ..Session::clone(old) };
            self.remove(id);
            self.insert(id, session);
        }
    }

    /// Ends sessions that are idle for too long at `now`, some at a time. Called for every entry before it is applied.
    pub(super) fn expire(&mut self, now: Millis) {
        for _ in 0..EXPIRED_PER_ENTRY {
            match self.by_due.first() {
                Some(&((due, id), ())) if due < now => self.remove(id),
                _ => return,
            }
        }
    }

    /// Opens the session of entry `index`, or finds the one that the same nonce opened.
    pub(super) fn open(
        &mut self,
        index: LogIndex,
        max_sessions: u64,
        limits: Limits,
        nonce: &[u8],
        now: Millis,
    ) -> Result<SessionId, SessionError> {
        if let Some(&id) = self.by_nonce.get(nonce)
            && self.touch(id, now).is_some()
        {
            return Ok(id);
        }
        // A live client is never evicted for a new one: its retries would run twice.
        if planted!("session-is-evicted") && self.live.len() as u64 >= max_sessions {
            self.by_due.first().copied().into_iter().for_each(|((_, id), ())| self.remove(id));
        }
        if self.live.len() as u64 >= max_sessions
            || self.has_had_its_share(Owner::of_nonce(nonce), max_sessions)
        {
            return Err(SessionError::TooMany);
        }
        let session = Session {
            limits,
            // Copied, since a slice would keep the whole entry alive.
            nonce: Arc::from(nonce),
            floor: 0,
            used_ms: now,
            replies: Vec::new(),
            kept_bytes: 0,
        };
        self.insert(index, session);
        Ok(index)
    }

    /// Ends a session; harmless if there is none.
    pub(super) fn close(&mut self, id: SessionId) {
        self.remove(id);
    }

    /// Decides whether command `seq` of a session runs. `ack` is applied before the window is
    /// checked, so a client can free a full window with the command that acknowledges.
    pub(super) fn admit(&mut self, id: SessionId, seq: u64, ack: u64, now: Millis) -> Admission {
        let most_replies = self.most_replies();
        let Some((session, kept)) = self.touch(id, now) else {
            return Admission::Refused(SessionError::Expired);
        };
        let mut is_acknowledged = seq < session.floor;
        planted!("acked-command-runs-again" => is_acknowledged = false);
        if is_acknowledged {
            return Admission::Refused(SessionError::Stale);
        }
        if let Ok(at) = session.replies.binary_search_by_key(&seq, |&(seq, _)| seq)
            && !planted!("kept-reply-is-ignored")
            && let Some((_, reply)) = session.replies.get(if planted!("reply-of-another") { 0 } else { at })
        {
            let reply = reply.clone();
            session.raise_floor(ack, kept);
            let is_dropped = reply == sharing::DROPPED;
            return if is_dropped {
                Admission::Refused(SessionError::ReplyDropped)
            } else {
                Admission::Ran(reply)
            };
        }
        // A command cannot be acknowledged before it has run. `keep` applies the full `ack`.
        session.raise_floor(ack.min(seq), kept);
        if seq.saturating_sub(session.floor) >= session.limits.window {
            return Admission::Refused(SessionError::BeyondWindow);
        }
        // The client cannot acknowledge later replies before it has this one.
        let earlier = session.replies.partition_point(|&(other, _)| other < seq);
        if session.kept_bytes >= session.limits.reply_bytes || earlier >= most_replies {
            return Admission::Refused(SessionError::RepliesFull);
        }
        Admission::Run
    }

    /// Keeps the reply of a command that was admitted and has run, then raises the floor to `ack`.
    pub(super) fn keep(&mut self, id: SessionId, seq: u64, ack: u64, reply: &[u8]) {
        planted!("session-forgets-a-refusal" => if reply.starts_with(b"-") { return });
        let Some(session) = self.live.get_mut(&id) else { return };
        let session = Arc::make_mut(session);
        if planted!("only-last-reply-is-kept") {
            session.replies.clear();
        }
        let at = session.replies.partition_point(|&(other, _)| other < seq);
        // Copied, since a slice would keep the replies of a whole step alive.
        session.replies.insert(at, (seq, Bytes::copy_from_slice(reply)));
        session.kept_bytes = session.kept_bytes.saturating_add(reply.len() as u64);
        self.kept = (self.kept.0 + reply.len() as u64, self.kept.1 + 1);
        session.raise_floor(ack, &mut self.kept);
        if self.has_budget && self.bytes() > self.budget() && !planted!("sessions-keep-all-replies") {
            self.drop_replies();
        }
    }

    /// A view of all sessions in ascending order. They are shared, not copied.
    pub(super) fn view(&self) -> Vec<(SessionId, Arc<Session>)> {
        self.live.iter().cloned().collect()
    }

    /// Adds a session; `false` if its id or its nonce is taken.
    pub(super) fn insert(&mut self, id: SessionId, session: Session) -> bool {
        if self.live.contains_key(&id) {
            return false;
        }
        if !session.nonce.is_empty() {
            if self.by_nonce.contains_key(&session.nonce) {
                return false;
            }
            self.by_nonce.insert(Arc::clone(&session.nonce), id);
        }
        self.by_due.insert((session.due(), id), ());
        let group = Owner::of_nonce(&session.nonce).group();
        self.counts.insert(group, self.counts.get(&group).map_or(1, |count| count + 1));
        self.kept = (self.kept.0 + session.kept_bytes, self.kept.1 + session.replies.len());
        self.live.insert(id, Arc::new(session));
        true
    }

    /// The session, marked as used at `now`; `None` if there is none, or it is due.
    fn touch(&mut self, id: SessionId, now: Millis) -> Option<(&mut Session, &mut Kept)> {
        let due = self.live.get(&id)?.due();
        if due < now {
            self.remove(id);
            return None;
        }
        let session = Arc::make_mut(self.live.get_mut(&id)?);
        if session.used_ms < now {
            session.used_ms = now;
            if !planted!("live-session-expires") {
                self.by_due.remove(&(due, id));
                self.by_due.insert((session.due(), id), ());
            }
        }
        Some((session, &mut self.kept))
    }

    fn remove(&mut self, id: SessionId) {
        if let Some(session) = self.live.remove(&id) {
            self.by_due.remove(&(session.due(), id));
            self.kept = (self.kept.0 - session.kept_bytes, self.kept.1 - session.replies.len());
            let group = Owner::of_nonce(&session.nonce).group();
            if let Some(count @ 2..) = self.counts.remove(&group) {
                self.counts.insert(group, count - 1);
            }
            if !session.nonce.is_empty() {
                self.by_nonce.remove(&session.nonce);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { window: 4, reply_bytes: 10, ttl_ms: 1000 };

    fn one(limits: Limits) -> (Sessions, SessionId) {
        let mut sessions = Sessions::default();
        let id = sessions.open(7, 10, limits, b"nonce", 0).expect("there is room");
        (sessions, id)
    }

    /// Runs a command whose reply is `reply`, as the machine does. `None` when it did not run.
    pub(super) fn send(
        sessions: &mut Sessions,
        id: SessionId,
        seq: u64,
        ack: u64,
        reply: &[u8],
    ) -> Admission {
        let admission = sessions.admit(id, seq, ack, 0);
        if admission == Admission::Run {
            sessions.keep(id, seq, ack, reply);
        }
        admission
    }

    fn ran(reply: &'static [u8]) -> Admission {
        Admission::Ran(Bytes::from_static(reply))
    }

    #[test]
    fn the_id_is_the_index_of_the_opening_entry_and_the_nonce_finds_it_again() {
        let (mut sessions, id) = one(LIMITS);
        assert_eq!(id, 7);
        assert_eq!(sessions.open(8, 10, LIMITS, b"nonce", 0), Ok(7));
        assert_eq!(sessions.open(9, 10, LIMITS, b"other", 0), Ok(9));
        assert_eq!(sessions.open(10, 10, LIMITS, b"", 0), Ok(10));
        assert_eq!(sessions.open(11, 10, LIMITS, b"", 0), Ok(11), "no nonce, a new session each time");
        assert_eq!(sessions.len(), 4);
    }

    #[test]
    fn without_a_session_a_command_is_expired_and_does_not_run() {
        let (mut sessions, id) = one(LIMITS);
        assert_eq!(send(&mut sessions, 6, 1, 0, b""), Admission::Refused(SessionError::Expired));
        sessions.close(id);
        assert_eq!(send(&mut sessions, id, 1, 0, b""), Admission::Refused(SessionError::Expired));
        sessions.close(id);
        assert_eq!(sessions, Sessions::default());
    }

    #[test]
    fn a_number_below_the_floor_is_stale() {
        let (mut sessions, id) = one(LIMITS);
        assert_eq!(send(&mut sessions, id, 1, 0, b"a"), Admission::Run);
        assert_eq!(send(&mut sessions, id, 2, 2, b"b"), Admission::Run);
        assert_eq!(send(&mut sessions, id, 1, 0, b"x"), Admission::Refused(SessionError::Stale));
        assert_eq!(send(&mut sessions, id, 2, 0, b"x"), ran(b"b"), "a late ack lowers no floor");
    }

    #[test]
    fn a_retry_gets_the_kept_reply_in_whatever_order_numbers_come() {
        let (mut sessions, id) = one(Limits { reply_bytes: 100, ..LIMITS });
        for (seq, reply) in [(3, b"three"), (1, b"first"), (2, b"secnd")] {
            assert_eq!(send(&mut sessions, id, seq, 0, reply), Admission::Run);
        }
        assert_eq!(send(&mut sessions, id, 1, 0, b"x"), ran(b"first"));
        assert_eq!(send(&mut sessions, id, 2, 0, b"x"), ran(b"secnd"));
        assert_eq!(send(&mut sessions, id, 3, 0, b"x"), ran(b"three"));
    }

    #[test]
    fn a_number_beyond_the_window_is_refused_and_leaves_no_trace() {
        let (mut sessions, id) = one(LIMITS);
        assert_eq!(send(&mut sessions, id, 4, 0, b""), Admission::Refused(SessionError::BeyondWindow));
        assert_eq!(send(&mut sessions, id, u64::MAX, 0, b""), Admission::Refused(SessionError::BeyondWindow));
        assert_eq!(send(&mut sessions, id, 3, 0, b""), Admission::Run);
        assert_eq!(sessions.view()[0].1.replies.len(), 1);
    }

    #[test]
    fn a_full_window_is_freed_by_the_command_that_acknowledges() {
        let (mut sessions, id) = one(LIMITS);
        for seq in 0..4 {
            assert_eq!(send(&mut sessions, id, seq, 0, b""), Admission::Run);
        }
        assert_eq!(send(&mut sessions, id, 4, 0, b""), Admission::Refused(SessionError::BeyondWindow));
        assert_eq!(send(&mut sessions, id, 4, 4, b"d"), Admission::Run);
        assert_eq!(send(&mut sessions, id, 4, 4, b""), ran(b"d"));
        assert_eq!(send(&mut sessions, id, 3, 4, b""), Admission::Refused(SessionError::Stale));
    }

    #[test]
    fn full_reply_space_refuses_before_running_and_an_ack_frees_it() {
        let (mut sessions, id) = one(LIMITS);
        assert_eq!(send(&mut sessions, id, 1, 0, &[0; 10]), Admission::Run);
        assert_eq!(send(&mut sessions, id, 2, 0, b"b"), Admission::Refused(SessionError::RepliesFull));
        assert_eq!(send(&mut sessions, id, 1, 0, b""), ran(&[0; 10]), "what is kept stays kept");
        assert_eq!(send(&mut sessions, id, 2, 2, b"b"), Admission::Run);
        assert_eq!(sessions.view()[0].1.kept_bytes, 1);
    }

    #[test]
    fn an_ack_past_its_own_number_gives_the_reply_once_and_never_runs_again() {
        let (mut sessions, id) = one(LIMITS);
        assert_eq!(send(&mut sessions, id, 1, 9, b"a"), Admission::Run);
        let session = &sessions.view()[0].1;
        assert_eq!((session.floor, session.replies.len(), session.kept_bytes), (9, 0, 0));
        assert_eq!(send(&mut sessions, id, 1, 9, b"a"), Admission::Refused(SessionError::Stale));
        assert_eq!(send(&mut sessions, id, 1, u64::MAX, b"a"), Admission::Refused(SessionError::Stale));
    }

    #[test]
    fn keep_the_last_five_request_ids_loses_send_1_to_7_lose_the_reply_to_1_retry_of_1_runs_twice() {
        let limits = Limits { window: 256, reply_bytes: 1 << 20, ttl_ms: 1000 };
        let (mut sessions, id) = one(limits);
        let mut runs = [0; 8];
        let mut submit = |sessions: &mut Sessions, seq: u64, ack| {
            let admission = send(sessions, id, seq, ack, &[seq as u8]);
            runs[seq as usize] += usize::from(admission == Admission::Run);
            admission
        };
        // The client never got the reply to 1, so it acknowledges nothing.
        for seq in 1..=7 {
            assert_eq!(submit(&mut sessions, seq, 1), Admission::Run);
        }
        assert_eq!(submit(&mut sessions, 1, 1), ran(&[1]));
        assert_eq!(runs, [0, 1, 1, 1, 1, 1, 1, 1]);
    }

    #[test]
    fn a_session_expires_when_it_is_idle_for_longer_than_its_time() {
        let (mut sessions, id) = one(LIMITS);
        sessions.expire(1000);
        assert_eq!(sessions.len(), 1, "not before its time is over");
        assert_eq!(sessions.admit(id, 1, 0, 1000), Admission::Run);
        sessions.expire(2000);
        assert_eq!(sessions.len(), 1, "its use has put the time off");
        sessions.expire(2001);
        assert_eq!(sessions, Sessions::default());
    }

    #[test]
    fn a_due_session_counts_as_ended_even_before_it_is_taken_out() {
        let (mut sessions, id) = one(LIMITS);
        assert_eq!(sessions.admit(id, 1, 0, 1001), Admission::Refused(SessionError::Expired));
        let (mut sessions, _) = one(LIMITS);
        assert_eq!(sessions.open(50, 10, LIMITS, b"nonce", 1001), Ok(50), "a new session, not the dead one");
        assert_eq!(sessions.len(), 1);
    }

    #[test]
    fn expiry_takes_the_oldest_first_and_some_at_a_time() {
        let mut sessions = Sessions::default();
        let count = EXPIRED_PER_ENTRY as u64 + 10;
        for index in 1..=count {
            assert_eq!(sessions.open(index, 1000, LIMITS, b"", index), Ok(index));
        }
        sessions.expire(5000);
        assert_eq!(sessions.len(), 10);
        assert_eq!(sessions.view()[0].0, EXPIRED_PER_ENTRY as u64 + 1);
        sessions.expire(5000);
        assert_eq!(sessions, Sessions::default());
    }

    #[test]
    fn when_all_are_taken_a_new_one_is_refused_and_no_live_one_evicted() {
        let (mut sessions, id) = one(LIMITS);
        assert_eq!(sessions.open(8, 1, LIMITS, b"other", 0), Err(SessionError::TooMany));
        assert_eq!(sessions.open(9, 1, LIMITS, b"nonce", 0), Ok(id), "the old one is still found");
        sessions.close(id);
        assert_eq!(sessions.open(10, 1, LIMITS, b"other", 0), Ok(10));
    }

    #[test]
    fn a_view_does_not_change_while_commands_go_on() {
        let (mut sessions, id) = one(LIMITS);
        send(&mut sessions, id, 1, 0, b"a");
        let view = sessions.view();
        let before = view.clone();
        send(&mut sessions, id, 2, 2, b"b");
        sessions.close(id);
        assert_eq!(view[0].1.replies, before[0].1.replies);
        assert_eq!(view[0].1.replies[0].1, Bytes::from_static(b"a"));
    }
}
