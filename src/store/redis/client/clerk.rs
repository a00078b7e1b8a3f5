//! The state machine of the RESP clerk. It connects to a member, opens a session, sends the pending calls, and
//! decides from each reply whether to finish the call or to retry it. The clerk has at most one connection at a
//! time.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::calls::Calls;
use super::endpoints::Endpoints;
use super::{Action, CallId, CallKind, ClerkError, Config, Event, LinkId};
use crate::input::Input;
use crate::internal::address::bracketed;
use crate::internal::methods::*;
use crate::redis::resp::{ReplyParser, Value, write};
use crate::time::Micros;

/// The allocation size of a connection's input buffer, in bytes.
const CHUNK: usize = 16 * 1024;

/// Once more than this number of bytes of a reply are buffered, each arrival of more bytes restarts the reply
/// timeout.
const LONG_REPLY: usize = 16 << 20;

/// A connection that is open or is being opened.
#[derive(Debug)]
struct Link {
    id: LinkId,
    is_open: bool,
    /// The time at which the clerk asked the driver to connect.
    since: Micros,
    input: Input,
    parser: ReplyParser,
    /// The requests that are still waiting for a reply, oldest first, each with the time at which it was sent.
    expected: VecDeque<(Expected, Micros)>,
    /// Whether the clerk has decided to switch endpoints. It sends nothing more on this connection, and closes
    /// it once all outstanding replies have arrived.
    is_leaving: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    Session,
    Call(CallId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Session {
    Closed,
    Opening,
    Open(u64),
}

/// The classification of a reply, which decides whether and where its call is retried.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Done,
    /// The command failed, and would fail again.
    Failed,
    /// The command did not run, and a retry will not help until an operator intervenes (a full disk, or denied
    /// access).
    Refused,
    /// The command did not run. Retry at the given endpoint, which is the leader.
    Moved(String),
    /// The command did not run. Retry at another endpoint after a backoff.
    Elsewhere,
    /// The command did not run. Retry at the same endpoint after a backoff.
    Again,
    /// The command may have run. It is retried only if it is a read or runs within a session.
    Unknown,
    /// The command may have run, but the session does not have its reply any more, so a retry is pointless.
    Stale,
    SessionExpired,
}

/// A client that sends Redis commands to a cluster, follows redirects and retries. See [the module](super).
#[derive(Debug)]
pub struct Clerk {
    config: Config,
    endpoints: Endpoints,
    calls: Calls,
    link: Option<Link>,
    next_link: LinkId,
    session: Session,
    lacks_session: bool,
    /// The number of sessions that have ended. This is part of the nonce, so that each session has a different
    /// nonce.
    sessions: u64,
    /// The time at which the session was opened or last used for a write.
    used_at: Micros,
    /// The end of the current backoff. Before this time, the clerk sends nothing and opens no connection.
    paused_until: Micros,
    wake: Option<Micros>,
}

impl Clerk {
    /// Creates a clerk. The clerk does not connect until the first call is made.
    pub fn new(config: Config) -> Self {
        let seed = (config.seed ^ (config.seed >> 64)) as u64;
        let backoff = (config.backoff_min, config.backoff_max);
        Self {
            endpoints: Endpoints::new(config.endpoints.clone(), seed, backoff),
            calls: Calls::default(),
            link: None,
            next_link: 0,
            session: Session::Closed,
            lacks_session: false,
            sessions: 0,
            used_at: 0,
            paused_until: 0,
            wake: None,
            config,
        }
    }

    /// Starts a call. `arguments` holds the command's name, followed by its arguments. Returns the id that the
    /// call's [`Action::Done`] will carry. The call finishes no later than the first `Wake` after
    /// [`Config::call_timeout`].
    pub fn call(
        &mut self,
        now: Micros,
        kind: CallKind,
        arguments: &[impl AsRef<[u8]>],
        out: &mut Vec<Action>,
    ) -> CallId {
        let refusal = if self.endpoints.is_empty() {
            Some(ClerkError::NoEndpoint)
        } else if self.calls.len() >= self.config.max_calls.max(1) {
            Some(ClerkError::TooMany)
        } else {
            None
        };
        if let Some(error) = refusal {
            let call = self.calls.skip();
            out.push(Action::Done { call, result: Err(error) });
            return call;
        }
        let call = self.calls.add(kind, arguments, now.saturating_add(self.config.call_timeout));
        self.advance(now, out);
        call
    }

    /// Handles one event and appends the resulting actions to `out`. `now` is the time of a monotonic clock.
    pub fn step(&mut self, now: Micros, event: Event, out: &mut Vec<Action>) {
        match event {
            Event::Connected { link } => {
                if let Some(current) = self.link.as_mut().filter(|current| current.id == link) {
                    current.is_open = true;
                }
            }
            Event::Received { link, bytes } => self.on_bytes(now, link, bytes, out),
            Event::Disconnected { link } => {
                if self.link.as_ref().is_some_and(|current| current.id == link) {
                    self.lose_link(now, out);
                }
            }
            // The driver may have cleared its timer. Forget the wake-up time, so that `advance` requests it
            // again.
            Event::Wake => self.wake = None,
        }
        self.advance(now, out);
    }

    /// Closes the session, if one is open and none of its writes is pending. Returns the id of the
    /// `SESSION CLOSE` call, whose result can be ignored. A later write opens a new session.
    pub fn close_session(&mut self, now: Micros, out: &mut Vec<Action>) -> Option<CallId> {
        let Session::Open(session) = self.session else { return None };
        if self.calls.use_session() {
            return None;
        }
        self.forget_session();
        let session = format!("{session}");
        Some(self.call(now, CallKind::Read, &["SESSION", "CLOSE", &session], out))
    }

    fn forget_session(&mut self) {
        self.session = Session::Closed;
        self.sessions += 1;
        self.calls.begin_session();
    }

    /// Returns the id of the open session. Close the session before the process exits, with
    /// [`close_session`](Self::close_session) or by sending `SESSION CLOSE` as a [`CallKind::Read`]. Otherwise
    /// it counts against the cluster's session limit until it expires.
    pub fn session(&self) -> Option<u64> {
        match self.session {
            Session::Open(id) => Some(id),
            Session::Closed | Session::Opening => None,
        }
    }

    /// Returns the session id and the sequence number with which a pending call was last sent. This pair
    /// identifies the call in the log.
    pub fn name_of(&self, call: CallId) -> Option<(u64, u64)> {
        Some((self.session()?, self.calls.seq(call)?))
    }

    /// Returns the number of pending calls.
    pub fn calls(&self) -> usize {
        self.calls.len()
    }

    fn on_bytes(&mut self, now: Micros, link: LinkId, bytes: Bytes, out: &mut Vec<Action>) {
        let Some(current) = self.link.as_mut().filter(|current| current.id == link) else { return };
        current.input.give(bytes);
        if current.input.filled().len() > LONG_REPLY {
            current.expected.iter_mut().for_each(|(_, since)| *since = now);
        }
        self.take_replies(now, link, out);
    }

    fn take_replies(&mut self, now: Micros, link: LinkId, out: &mut Vec<Action>) {
        loop {
            let Some(current) = self.link.as_mut().filter(|current| current.id == link) else { return };
            let reply = match current.parser.next_reply(&mut current.input) {
                Ok(Some(Value::Push(_))) => continue,
                Ok(Some(reply)) => reply,
                Ok(None) => return,
                Err(_) => return self.drop_link(now, out),
            };
            if planted!("late-reply-to-the-next") {
                current.expected.retain(|&(expected, _)| match expected {
                    Expected::Call(id) => self.calls.get(id).is_some(),
                    Expected::Session => true,
                });
            }
            match current.expected.pop_front() {
                Some((Expected::Session, _)) => self.on_session_reply(now, &reply, out),
                Some((Expected::Call(call), _)) => self.on_call_reply(now, call, reply, out),
                // A reply arrived although no request is outstanding, so the peer is not a working Quorate
                // server.
                None => return self.drop_link(now, out),
            }
        }
    }

    /// Returns whether the latest attempt to open a session failed because the cluster's session limit was
    /// reached. Callers can use this to explain why writes time out.
    pub fn lacks_session(&self) -> bool {
        self.lacks_session
    }

    fn on_session_reply(&mut self, now: Micros, reply: &Value, out: &mut Vec<Action>) {
        self.lacks_session = reply.error_code() == Some(b"SESSIONLIMIT");
        if self.session == Session::Opening {
            self.session = Session::Closed;
        }
        match (reply, judge(reply)) {
            (Value::Integer(id), _) if *id >= 0 => {
                self.session = Session::Open(id.unsigned_abs());
                self.used_at = now;
                self.endpoints.succeeded();
            }
            (_, Verdict::Moved(endpoint)) => self.leave(now, Some(&endpoint)),
            (_, Verdict::Elsewhere) => self.leave(now, None),
            (Value::Error(text), _) if is_denial(text) => {
                for id in self.calls.ids(|call| call.uncertain == 0) {
                    self.done(id, Err(ClerkError::Command(text.clone())), out);
                }
                self.leave(now, None);
            }
            // Retry after a backoff. This is safe, because `SESSION OPEN` with the same nonce is idempotent.
            _ => self.pause(now),
        }
    }

    fn on_call_reply(&mut self, now: Micros, id: CallId, reply: Value, out: &mut Vec<Action>) {
        let Some(call) = self.calls.get(id) else {
            // The call has already timed out, but a redirect or `CLUSTERDOWN` in its reply must still be acted
            // on. A partitioned member may take longer than the call timeout to report its state, and the clerk
            // would otherwise keep using that member forever.
            return match judge(&reply) {
                Verdict::Moved(endpoint) => self.leave(now, Some(&endpoint)),
                Verdict::Elsewhere => self.leave(now, None),
                _ => {}
            };
        };
        let is_write = call.kind == CallKind::Write;
        call.is_sent = false;
        let verdict = judge(&reply);
        if verdict != Verdict::Unknown {
            let earlier = call.uncertain.saturating_sub(1);
            call.uncertain =
                if earlier > 0 && planted!("refusal-clears-earlier-doubt") { 0 } else { earlier };
        }
        match verdict {
            Verdict::Done => {
                self.endpoints.succeeded();
                self.done(id, Ok(reply), out);
            }
            // This attempt did not run, but an earlier attempt may have. Keep retrying, because only a retry
            // that reaches the log can tell whether the write has run.
            Verdict::Refused if is_write && call.uncertain > 0 => self.pause(now),
            Verdict::Failed | Verdict::Refused => {
                let text = match reply {
                    Value::Error(text) => text,
                    _ => Bytes::new(),
                };
                self.endpoints.succeeded();
                self.done(id, Err(ClerkError::Command(text)), out);
            }
            Verdict::Moved(endpoint) => self.leave(now, Some(&endpoint)),
            Verdict::Elsewhere => self.leave(now, None),
            // After repeated failures, switch endpoints. This member may be partitioned from the leader, and
            // could answer `TRYAGAIN` forever.
            Verdict::Again if self.endpoints.fails_on() => self.leave(now, None),
            Verdict::Again => self.pause(now),
            Verdict::Unknown if is_write && !self.config.session => {
                self.done(id, Err(ClerkError::Undetermined), out);
            }
            Verdict::Unknown => self.pause(now),
            Verdict::Stale => self.done(id, Err(ClerkError::Undetermined), out),
            Verdict::SessionExpired => {
                self.end_session(id, out);
                self.pause(now);
            }
        }
    }

    /// Abandons the expired session. Its writes that may have run fail as `Undetermined`, because their outcome
    /// can no longer be found out.
    fn end_session(&mut self, told_by: CallId, out: &mut Vec<Action>) {
        for id in self.calls.end_session(told_by) {
            self.done(id, Err(ClerkError::Undetermined), out);
        }
        self.forget_session();
    }

    fn done(&mut self, call: CallId, result: Result<Value, ClerkError>, out: &mut Vec<Action>) {
        if self.calls.remove(call).is_some() {
            out.push(Action::Done { call, result });
        }
    }

    /// Stops sending on the current connection. Once all outstanding replies have arrived, the clerk connects
    /// to `endpoint`, or to the next endpoint after a backoff if `endpoint` is `None`.
    fn leave(&mut self, now: Micros, endpoint: Option<&str>) {
        match endpoint {
            Some(endpoint) if self.endpoints.prefer(endpoint) => {}
            _ => self.pause(now),
        }
        if let Some(link) = &mut self.link {
            link.is_leaving = true;
        }
    }

    /// Starts a backoff, during which the clerk sends nothing.
    fn pause(&mut self, now: Micros) {
        // Failures during a backoff do not extend it, so that a batch of pipelined errors counts as one
        // failure.
        if self.paused_until <= now {
            self.paused_until = now.saturating_add(self.endpoints.failed());
        }
    }

    fn drop_link(&mut self, now: Micros, out: &mut Vec<Action>) {
        if let Some(link) = &self.link {
            out.push(Action::Close { link: link.id });
        }
        self.lose_link(now, out);
    }

    /// Handles the loss of the connection, and of all replies that were expected on it.
    fn lose_link(&mut self, now: Micros, out: &mut Vec<Action>) {
        let Some(link) = self.link.take() else { return };
        if self.session == Session::Opening {
            self.session = Session::Closed;
        }
        for (expected, _) in link.expected {
            let Expected::Call(id) = expected else { continue };
            let Some(call) = self.calls.get(id) else { continue };
            call.is_sent = false;
            if call.kind == CallKind::Write && !self.config.session && !planted!("plain-write-is-sent-again")
            {
                self.done(id, Err(ClerkError::Undetermined), out);
            }
        }
        self.pause(now);
    }

    /// Does all work that is due at `now`: fails calls that have timed out, connects, sends waiting calls, and
    /// sets the next timer.
    fn advance(&mut self, now: Micros, out: &mut Vec<Action>) {
        self.end_late_calls(now, out);
        self.check_link(now, out);
        if !self.calls.is_empty() && self.paused_until <= now {
            self.connect(now, out);
            self.send(now, out);
        }
        let wake = self.next_wake(now);
        if wake != self.wake
            && let Some(at) = wake
        {
            out.push(Action::WakeAt(at));
        }
        self.wake = wake;
    }

    fn end_late_calls(&mut self, now: Micros, out: &mut Vec<Action>) {
        for id in self.calls.late(now) {
            let Some(call) = self.calls.get(id) else { continue };
            let may_be_done =
                call.kind == CallKind::Write && call.uncertain > 0 && !planted!("timeout-is-failure");
            let error = if may_be_done { ClerkError::Undetermined } else { ClerkError::TimedOut };
            self.done(id, Err(error), out);
        }
    }

    fn check_link(&mut self, now: Micros, out: &mut Vec<Action>) {
        let Some(link) = &self.link else { return };
        if link.is_leaving && link.expected.is_empty() {
            out.push(Action::Close { link: link.id });
            self.link = None;
        } else if self.link_deadline().is_some_and(|deadline| deadline <= now) {
            self.drop_link(now, out);
        }
    }

    /// Returns the time at which the connection times out, either while it is opening or while it waits for a
    /// reply.
    fn link_deadline(&self) -> Option<Micros> {
        let link = self.link.as_ref()?;
        if !link.is_open {
            return Some(link.since.saturating_add(self.config.connect_timeout));
        }
        link.expected.front().map(|&(_, sent)| sent.saturating_add(self.config.reply_timeout))
    }

    fn connect(&mut self, now: Micros, out: &mut Vec<Action>) {
        if self.link.is_some() {
            return;
        }
        let Some(endpoint) = self.endpoints.pick() else { return };
        self.next_link += 1;
        let id = self.next_link;
        self.link = Some(Link {
            id,
            is_open: false,
            since: now,
            input: Input::new(CHUNK),
            parser: ReplyParser::new(self.config.max_reply),
            expected: VecDeque::new(),
            is_leaving: false,
        });
        out.push(Action::Connect { link: id, endpoint });
    }

    /// Sends the waiting calls. If a write needs a session and none is open, sends `SESSION OPEN` first.
    fn send(&mut self, now: Micros, out: &mut Vec<Action>) {
        let is_old = self.used_at.saturating_add(self.config.session_idle) <= now;
        if is_old && matches!(self.session, Session::Open(_)) && !self.calls.use_session() {
            self.forget_session();
        }
        let Some(link) = self.link.as_mut().filter(|link| link.is_open && !link.is_leaving) else { return };
        if self.config.session && self.session == Session::Closed && self.calls.want_session() {
            let nonce = format!("{:032x}-{}", self.config.seed, self.sessions);
            let mut bytes = Vec::new();
            write::request(&mut bytes, &[&b"SESSION"[..], b"OPEN", nonce.as_bytes()]);
            out.push(Action::Send { link: link.id, bytes: bytes.into() });
            link.expected.push_back((Expected::Session, now));
            self.session = Session::Opening;
        }
        for id in self.calls.ids(|call| !call.is_sent) {
            let Some(call) = self.calls.get(id) else { continue };
            let bytes = match (call.kind, self.config.session, self.session) {
                (CallKind::Write, true, Session::Open(session)) => {
                    self.used_at = now;
                    self.calls.once(id, session)
                }
                (CallKind::Write, true, _) => None,
                (CallKind::Write, false, _) | (CallKind::Read, ..) => self.calls.plain(id),
            };
            if let Some(bytes) = bytes {
                out.push(Action::Send { link: link.id, bytes });
                link.expected.push_back((Expected::Call(id), now));
            }
        }
    }

    /// Returns the time of the next timer: the earliest call deadline, connection timeout or end of the
    /// backoff. Returns `None` if no call is pending.
    fn next_wake(&self, now: Micros) -> Option<Micros> {
        let calls = self.calls.deadline()?;
        let pause = (self.paused_until > now).then_some(self.paused_until);
        Some([pause, self.link_deadline()].into_iter().flatten().fold(calls, Micros::min))
    }
}

/// Classifies a reply by its error code.
fn judge(reply: &Value) -> Verdict {
    let Value::Error(text) = reply else { return Verdict::Done };
    let mut words = text.split(|&b| b == b' ');
    match words.next().unwrap_or_default() {
        b"MOVED" | b"ASK" => {
            let endpoint = words.nth(1).and_then(|arg| core::str::from_utf8(arg).ok());
            let endpoint = endpoint.filter(|endpoint| endpoint.contains(':'));
            endpoint.map_or(Verdict::Elsewhere, |endpoint| Verdict::Moved(bracketed(endpoint)))
        }
        b"CLUSTERDOWN" | b"LOADING" | b"MASTERDOWN" | b"READONLY" => Verdict::Elsewhere,
        b"TRYAGAIN" | b"SESSIONWINDOW" | b"SESSIONFULL" | b"SESSIONLIMIT" => Verdict::Again,
        b"STALESEQ" => Verdict::Stale,
        b"MISCONF" => Verdict::Refused,
        _ if is_denial(text) => Verdict::Refused,
        b"UNDETERMINED" => Verdict::Unknown,
        b"ERR" if text.starts_with(b"ERR max number of clients") => Verdict::Elsewhere,
        b"SESSIONEXPIRED" => Verdict::SessionExpired,
        _ => Verdict::Failed,
    }
}

/// Returns whether the error `text` means that the server rejects the connection or its user, so that retrying
/// cannot help.
fn is_denial(text: &[u8]) -> bool {
    ["DENIED ", "NOAUTH ", "NOPERM ", "WRONGPASS ", "ERR this port speaks "]
        .iter()
        .any(|start| text.starts_with(start.as_bytes()))
}
