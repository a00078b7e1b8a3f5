//! A command that blocks, such as `BLPOP`. It starts when all earlier ones are answered, and later ones wait for it.
//!
//! ```text
//!  pop ─────────────────► Waiting ─► its reply
//!  query ─► Trying ◄─────►   │ timeout
//!              └► its reply  └► Probing ─► null
//!                                  └► Finishing ─► its reply
//! ```
//!
//! XREADGROUP begins with a try too, which shows its consumer alive. With CLAIM it repeats that now and then.
//!
//! The connection keeps the time. At the timeout it withdraws the command, and a reply that is under way wins. The
//! leader may be deposed without knowing it, so a linearizable read confirms that nothing was there.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::resp::write;
use crate::command::Call;
use crate::gateway::connection::step::{Held, Phase};
use crate::gateway::connection::{Connection, Continuation, Kind, NodeRequest, Step};
use crate::gateway::reply::{Protocol, Reply};
use crate::kv;
use crate::replica::{Outcome, Request};
use crate::time::Micros;

const NULL: &[u8] = b"_\r\n";
const NULL_OF_RESP2: &[u8] = b"*-1\r\n";
const UNBLOCKED: &[u8] = b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n";

/// What the pending request of a blocking command is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A read of what `$` stands for. That must not move on when the command is sent again.
    Anchoring,
    /// The query itself.
    Trying,
    /// A [`Request::Block`].
    Waiting,
    /// A read whether the command is ready after all.
    Probing,
    /// The command itself, after its timeout.
    Finishing,
}

/// Why a command waits no longer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::gateway) enum End {
    Timeout,
    /// It is tried again, because pending entries may have become idle.
    Retry,
    /// CLIENT UNBLOCK.
    Unblocked {
        is_error: bool,
    },
    /// Its user has lost a right, with this error.
    Denied(Bytes),
    /// The client has left, or its connection closes.
    Gone,
}

#[derive(Debug)]
pub(crate) struct Blocking {
    call: Call,
    /// The command as RESP, to check it again when users change.
    argv: Vec<u8>,
    /// 0 is for ever.
    timeout: Micros,
    /// When the command was started.
    pub(in crate::gateway) since: Micros,
    /// The interval of tries, and the time of the last one.
    retries: Option<(Micros, Micros)>,
    stage: Stage,
    end: Option<End>,
}

impl Blocking {
    /// The first request of a command with this timeout.
    pub(in crate::gateway) fn begin(
        call: &Call,
        arguments: &[Bytes],
        slot: u16,
        timeout: Micros,
        tries_first: bool,
    ) -> NodeRequest {
        // It may wait for long, and must not keep the memory of others alive.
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

    /// Whether the command only reads, as `XREAD` does.
    pub(in crate::gateway) fn is_query(&self) -> bool {
        matches!(self.call, Call::Read(_))
    }

    /// What its reply contains, if it takes that from the store.
    pub(in crate::gateway) fn returns(&self) -> kv::Returns {
        match &self.call {
            Call::Write(command) => kv::returns(command),
            Call::Read(_) => kv::Returns::Status,
        }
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

    /// When the timeout or the next try is due.
    pub(in crate::gateway) fn due(&self) -> Option<Micros> {
        let retry = self.retries.filter(|_| self.stage == Stage::Waiting && self.end.is_none());
        retry.map(|(interval, last)| last + interval).into_iter().chain(self.deadline()).min()
    }

    fn deadline(&self) -> Option<Micros> {
        (self.timeout > 0 && self.end.is_none()).then(|| self.since.saturating_add(self.timeout))
    }

    /// The next request after this reply, or the outcome of the command.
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
            // The leader may have ended it for a change of users, which this node knows after a read.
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
    /// The pending blocking command. No other is pending then.
    pub(in crate::gateway) fn blocking(&self) -> Option<&Blocking> {
        match self.continuations.last_key_value()? {
            (_, Continuation::Block(blocking)) => Some(blocking),
            _ => None,
        }
    }

    /// Whether a command such as `BLPOP` waits, so that [`Event::Unblock`](crate::gateway::Event::Unblock) ends it.
    pub fn is_waiting(&self) -> bool {
        self.blocking().is_some_and(|blocking| matches!(blocking.end, None | Some(End::Retry)))
    }

    /// Ends the wait of a blocking command at its timeout, or if its client is gone.
    #[cold]
    pub(in crate::gateway) fn tend_blocking(&mut self, step: &mut Step<'_>) {
        let Some(blocking) = self.blocking() else { return };
        if self.inbound.has_ended || self.phase != Phase::Open {
            // As in Redis, the commands behind it do not run.
            self.close_after_replies();
            self.end_wait(End::Gone, step);
        } else if blocking.deadline().is_some_and(|at| at <= step.now.mono) {
            self.end_wait(End::Timeout, step);
        } else if blocking.due().is_some_and(|at| at <= step.now.mono) {
            self.end_wait(End::Retry, step);
        }
    }

    /// Ends the wait of a command that its user may not run any more.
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
