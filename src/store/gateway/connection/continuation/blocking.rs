//! Blocking commands such as `BLPOP`. A blocking command starts when all earlier commands of the connection are
//! answered, and later commands wait for it.
//!
//! ```text
//!  pop ─────────────────► Waiting ─► its reply
//!  query ─► Trying ◄─────►   │ timeout
//!              └► its reply  └► Probing ─► null
//!                                  └► Finishing ─► its reply
//! ```
//!
//! A pop waits at the leader until it can run. A query such as XREAD is first tried as a plain read, and waits
//! only if that returns nothing. XREADGROUP also begins with a non-blocking attempt, which marks its consumer
//! as active. With CLAIM, it repeats that attempt periodically. So does, once, a pop that holds much memory for its reply
//! on a guess (`admission/reservation.rs`).
//!
//! The connection, not the node, tracks the timeout. At the timeout it withdraws the command; if a reply is
//! already in flight, that reply wins. The leader may have been deposed without knowing it, so a linearizable
//! read (the probe) confirms that there really is no data before the client gets a null.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::Call;
use crate::gateway::connection::step::{Held, Phase};
use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::gateway::reply::{Protocol, Reply};
use crate::kv;
use crate::redis::resp::write;
use crate::replica::{Outcome, Request};
use crate::time::Micros;

const NULL: &[u8] = b"_\r\n";
const NULL_OF_RESP2: &[u8] = b"*-1\r\n";
const UNBLOCKED: &[u8] = b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n";

/// The stage of a blocking command, which determines the request that is currently pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Resolving the `$` of an XREAD to concrete stream ids. Otherwise `$` would skip newer entries each time
    /// the command is sent again.
    Anchoring,
    /// Running the command once without blocking, to see whether it has a result.
    Trying,
    /// Waiting at the leader in a [`Request::Block`].
    Waiting,
    /// Checking with a linearizable read whether the command has a result after all.
    Probing,
    /// Running the command one last time after its timeout, because it was found to have a result.
    Finishing,
}

/// The reason why a blocking command stops waiting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::gateway) enum End {
    Timeout,
    /// XREADGROUP with CLAIM is tried again, because pending stream entries may have become idle long enough to
    /// claim.
    Retry,
    /// Another client has run CLIENT UNBLOCK.
    Unblocked {
        is_error: bool,
    },
    /// The user has lost the permission for the command. Contains the error reply.
    Denied(Bytes),
    /// The client has disconnected, or the connection is closing.
    Gone,
}

/// The state of a pending blocking command.
#[derive(Debug)]
pub(crate) struct Blocking {
    call: Call,
    /// The command's arguments as RESP, kept to check permissions again when users change.
    argv: Vec<u8>,
    /// The command's timeout in microseconds. 0 means that it waits forever.
    timeout: Micros,
    /// The time at which the command's first request was sent. The timeout counts from here.
    pub(in crate::gateway) since: Micros,
    /// For XREADGROUP with CLAIM: the interval between attempts, and the time of the last attempt.
    retries: Option<(Micros, Micros)>,
    stage: Stage,
    end: Option<End>,
}

impl Blocking {
    /// Creates the state of a blocking command, and returns its first request. If `tries_first` is set, a write
    /// (XREADGROUP) is tried once without blocking before it waits.
    pub(in crate::gateway) fn begin(
        call: &Call,
        arguments: &[Bytes],
        slot: u16,
        timeout: Micros,
        tries_first: bool,
    ) -> NodeRequest {
        // Copy the command out of the shared encoding buffer. It may wait for a long time, and would keep that
        // whole buffer alive.
        let (call, stage, bytes) = match call {
            Call::Write(command) => (
                Call::Write(Bytes::copy_from_slice(command)),
                if tries_first { Stage::Trying } else { Stage::Waiting },
                command.len(),
            ),
            Call::Read(query) => {
                let stage = if kv::anchor(query).is_some() { Stage::Anchoring } else { Stage::Trying };
                (Call::Read(Bytes::copy_from_slice(query)), stage, query.len())
            }
        };
        let mut argv = Vec::new();
        write::request(&mut argv, arguments);
        let bytes = bytes + argv.len();
        let claim_ms = tries_first.then(|| kv::claim_ms(arguments)).flatten();
        let retries = claim_ms.map(|idle| (1_000 * (idle / 10).clamp(20, 1_000), 0));
        let blocking = Box::new(Self { call, argv, timeout, since: 0, retries, stage, end: None });
        let request = NodeRequest { slot, ..NodeRequest::new(Kind::Write, blocking.request(0), bytes) };
        request.then(Continuation::Block(blocking))
    }

    /// Returns whether the command only reads, as `XREAD` does.
    pub(in crate::gateway) fn is_query(&self) -> bool {
        matches!(self.call, Call::Read(_))
    }

    /// Returns how much stored data the reply can contain, which determines the memory reserved for it. A
    /// read-only command needs no reservation, and counts as returning none.
    pub(in crate::gateway) fn returns(&self) -> kv::Returns {
        match &self.call {
            Call::Write(command) => kv::returns(command),
            Call::Read(_) => kv::Returns::Status,
        }
    }

    /// Makes a pop that has not begun try once without blocking, and returns that request.
    pub(in crate::gateway) fn try_first(&mut self) -> Request {
        self.stage = Stage::Trying;
        self.request(0)
    }

    fn request(&self, now: Micros) -> Request {
        let (Call::Write(command) | Call::Read(command)) = self.call.clone();
        let (is_query, waited) = (matches!(self.call, Call::Read(_)), now.saturating_sub(self.since));
        match self.stage {
            Stage::Waiting => Request::Block { command, is_query, waited },
            Stage::Anchoring => Request::Read(kv::anchor(&command).unwrap_or(command)),
            Stage::Probing => Request::Read(kv::probe(&command)),
            Stage::Trying | Stage::Finishing if is_query => Request::Read(command),
            Stage::Trying | Stage::Finishing => Request::Write(command),
        }
    }

    /// Returns the time of the timeout or of the next attempt, whichever comes first.
    pub(in crate::gateway) fn due(&self) -> Option<Micros> {
        let retry = self.retries.filter(|_| self.stage == Stage::Waiting && self.end.is_none());
        retry.map(|(interval, last)| last + interval).into_iter().chain(self.deadline()).min()
    }

    fn deadline(&self) -> Option<Micros> {
        (self.timeout > 0 && self.end.is_none()).then(|| self.since.saturating_add(self.timeout))
    }

    /// Advances the command with the reply to its pending request. Returns `Ok` with the next request, or `Err`
    /// with the final outcome.
    ///
    /// If the command itself returns data or an error, that reply is final, even if a timeout or CLIENT UNBLOCK
    /// has been recorded in the meantime: a pop has then already run. An empty reply means that the wait ended
    /// without running the command, and a null means that there was no data. In both cases, the next stage
    /// depends on `end`.
    pub(in crate::gateway) fn next(
        &mut self,
        reply: Bytes,
        protocol: Protocol,
        now: Micros,
    ) -> Result<Request, Outcome> {
        let end = |reply| Err(Outcome::Reply(Bytes::from_static(reply)));
        let is_ended = reply.is_empty();
        let is_ready = match (self.stage, &self.call, &reply[..]) {
            (Stage::Anchoring, Call::Read(query), _) => {
                self.call = kv::anchored(query, &reply).ok_or(Outcome::Reply(reply))?;
                true
            }
            (Stage::Probing, _, [b':', number @ ..]) => number == b"1\r\n",
            (_, _, b"" | NULL | NULL_OF_RESP2) => false,
            _ => return Err(Outcome::Reply(reply)),
        };
        if let (Stage::Trying, Some((_, last))) = (self.stage, &mut self.retries) {
            *last = now;
        }
        self.stage = match (self.stage, &self.end) {
            (_, Some(End::Retry)) => {
                self.end = None;
                Stage::Trying
            }
            (_, Some(End::Gone)) => return end(b""),
            (_, Some(End::Denied(error))) => return Err(Outcome::Reply(error.clone())),
            (_, Some(End::Unblocked { is_error: true })) => return end(UNBLOCKED),
            (Stage::Waiting, None) if matches!(self.call, Call::Read(_)) => Stage::Trying,
            // The leader may have ended the wait because the users changed. Probe with a read before waiting
            // again, so that this node learns of the change.
            (Stage::Waiting, None) if is_ended => Stage::Probing,
            (_, None) => Stage::Waiting,
            (Stage::Waiting, Some(End::Timeout)) => Stage::Probing,
            (_, Some(End::Timeout)) if is_ready => Stage::Finishing,
            (_, Some(_)) => return end(if protocol == Protocol::Resp2 { NULL_OF_RESP2 } else { NULL }),
        };
        Ok(self.request(now))
    }
}

impl Connection {
    /// Returns the state of the pending blocking command, if any. While it is pending, no other command is.
    pub(in crate::gateway) fn blocking(&self) -> Option<&Blocking> {
        match self.continuations.last_key_value()? {
            (_, Continuation::Block(blocking)) => Some(blocking),
            _ => None,
        }
    }

    /// Returns whether a blocking command such as `BLPOP` is waiting, so that
    /// [`Event::Unblock`](crate::gateway::Event::Unblock) would end it.
    pub fn is_waiting(&self) -> bool {
        self.blocking().is_some_and(|blocking| matches!(blocking.end, None | Some(End::Retry)))
    }

    /// Ends the wait of a blocking command if its client has disconnected, its timeout has expired, or its next
    /// attempt is due.
    #[cold]
    pub(in crate::gateway) fn tend_blocking(&mut self, step: &mut Step<'_>) {
        let Some(blocking) = self.blocking() else { return };
        if self.inbound.has_ended || self.phase != Phase::Open {
            // As in Redis, commands that were pipelined after the blocking command do not run once the client
            // has disconnected.
            self.close_after_replies();
            self.end_wait(End::Gone, step);
        } else if blocking.deadline().is_some_and(|at| at <= step.now.mono) {
            self.end_wait(End::Timeout, step);
        } else if blocking.due().is_some_and(|at| at <= step.now.mono) {
            self.end_wait(End::Retry, step);
        }
    }

    /// Checks a held or waiting blocking command against the user's changed permissions, and ends it with an
    /// error if it is denied.
    pub(in crate::gateway) fn review_wait(&mut self, step: &mut Step<'_>) {
        if let Some(Held::Request(NodeRequest { continuation: Continuation::Block(held), .. })) = &self.held
            && let Some(error) = self.check_permissions_again(&held.argv, step)
        {
            self.held = None;
            self.reject(Reply::error(&error));
        }
        if let Some(error) = self.blocking().and_then(|it| self.check_permissions_again(&it.argv, step)) {
            self.end_wait(End::Denied(Bytes::copy_from_slice(Reply::error(&error).bytes())), step);
        }
    }

    /// Records why the blocking command must stop waiting, and asks the node to withdraw it if it is waiting
    /// there.
    ///
    /// The command does not complete here, because a pop may already have run. `Blocking::next` decides the
    /// result when the pending request is answered. A disconnect or a revoked permission overrides an earlier
    /// reason.
    pub(in crate::gateway) fn end_wait(&mut self, end: End, step: &mut Step<'_>) {
        let Some((&number, Continuation::Block(blocking))) = self.continuations.iter_mut().next_back() else {
            return;
        };
        let is_at_the_node = blocking.end.is_none() && blocking.stage == Stage::Waiting;
        if matches!(blocking.end, None | Some(End::Retry)) || matches!(end, End::Gone | End::Denied(_)) {
            blocking.end = Some(end);
        }
        if is_at_the_node {
            self.send_request(number, Request::Unblock, step);
        }
    }
}
