//! Decides how the gateway refuses a `ONCE` command. This file enforces one rule for all admission checks:
//!
//! **A `ONCE` either reaches its session, or gets an error that tells the client to retry.**
//!
//! `ONCE session seq ack command…` runs a write exactly once. Any `ONCE` may be the retry of a write that has
//! already run, and only the replicated session knows whether it is. If the gateway answered a retry with
//! `OOM`, the client would conclude that its payment has failed, and pay again under a new sequence number. A
//! refusal is therefore handled in one of three ways:
//!
//! | the refusal | example | the client gets |
//! | --- | --- | --- |
//! | applies to these arguments on every node, at any time | a wrong number of arguments | the error, because no attempt can have run |
//! | tells the client to retry | `LOADING`, `MOVED`, `NOPERM` | the error |
//! | depends on the moment or on the node | `OOM`, `NOREPLICAS`, a limit | the session's answer |
//!
//! In the last case the gateway sends the error to the session *in place of the command*. If the session has
//! the reply of an earlier attempt, it returns that reply. Otherwise it stores the error as the reply for this
//! sequence number, so that an earlier attempt that is still in flight cannot run later.
//!
//! Where the session cannot be asked, the reply is `TRYAGAIN` with the cause in parentheses. That happens
//! while a node answers `BUSY` for a long script, and in services other than the key-value store.
//!
//! As a safety net, [`Connection::keep_once_open`] inspects every error before it is written, and turns any
//! error that took none of these ways into `TRYAGAIN`. A new admission check is therefore safe even if its
//! author does not know about this file.

use bytes::Bytes;

use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::{Connection, Response, Step};
use crate::gateway::reply::Reply;
use crate::gateway::server::once_numbers;
use crate::kv;

/// The prefixes of the errors after which the manual tells a client to retry with the same sequence number.
const ASK_AGAIN: [&str; 13] = [
    "TRYAGAIN ",
    "UNDETERMINED ",
    "CLUSTERDOWN ",
    "LOADING ",
    "MOVED ",
    "MISCONF ",
    "NOAUTH ",
    "NOPERM ",
    "EXECABORT Transaction discarded because of: NOAUTH ",
    "EXECABORT Transaction discarded because of: NOPERM ",
    "ERR max number of clients",
    "SESSIONWINDOW ",
    "SESSIONFULL ",
];

/// The prefixes of the final errors that come from the session itself.
const OF_SESSION: [&str; 2] = ["SESSIONEXPIRED ", "STALESEQ "];

fn begins_with(error: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| error.starts_with(beginning))
}

/// Returns whether `error` leaves a `ONCE` write open for a retry, so that the error need not be sent to the
/// session.
///
/// `BUSY` is included, and is later turned into `TRYAGAIN`. A request to the session would have to wait for the
/// very script that `BUSY` reports.
pub(in crate::gateway::connection) fn leaves_open(error: &str) -> bool {
    begins_with(error, &ASK_AGAIN) || error.starts_with("BUSY ")
}

impl Connection {
    /// Returns whether `stamp` belongs to a `ONCE` command.
    pub(in crate::gateway::connection) fn is_once(&self, stamp: Stamp) -> bool {
        stamp.command.and_then(|id| self.commands.spec(id)).is_some_and(|spec| spec.name == "once")
    }

    /// Returns whether an error of the gateway can be stored in a session. That requires a command that does
    /// nothing but reply. Only the key-value store has such a command: the effects of a script without writes.
    pub(in crate::gateway) fn can_record_refusals(&self) -> bool {
        self.commands.has_scripts()
    }

    /// Returns an encoded command that changes nothing and replies with `error`, or `None` if the cluster has
    /// no such command.
    pub(in crate::gateway::connection) fn recorded_refusal(&self, error: &Reply) -> Option<Bytes> {
        self.can_record_refusals().then(|| kv::Effects::default().finish(error.bytes()))
    }

    /// Handles a `ONCE` that the gateway refuses with `error`. Returns either a request that sends the error to
    /// the session, or the error for the client.
    ///
    /// `ONCE … EXEC` ends its transaction in both cases, as a plain `EXEC` does.
    #[cold]
    pub(in crate::gateway::connection) fn refuse_once(
        &mut self,
        arguments: &[Bytes],
        error: Reply,
        step: &mut Step<'_>,
    ) -> Result<Response, Reply> {
        let executes = self.executes(arguments);
        let response = self.ask_session(arguments, executes, error, step);
        if executes && !planted!("refused-once-stays-in-multi") {
            self.discard_transaction();
            self.unwatch();
        } else if let Err(error) = &response {
            self.fail_transaction(error);
        }
        response
    }

    /// Builds the request that sends `error` to the session in place of the refused command.
    ///
    /// Returns the error itself if the session need not or cannot be asked: the command is invalid everywhere,
    /// the error already tells the client to retry, a transaction is still open, or the cluster cannot store
    /// errors.
    fn ask_session(
        &mut self,
        arguments: &[Bytes],
        executes: bool,
        error: Reply,
        step: &mut Step<'_>,
    ) -> Result<Response, Reply> {
        planted!("guard-answers-a-retry" => self.mark_invalid());
        // A `ONCE` between MULTI and EXEC cannot ask its session, because nothing may run before EXEC.
        let is_queued = self.transaction.is_some() && !executes;
        if self.current.marks & Stamp::INVALID != 0 || leaves_open(error.error_text()) || is_queued {
            return Err(error);
        }
        let Some(command) = self.recorded_refusal(&error) else { return Err(error) };
        let numbers = once_numbers(self, arguments, step)?;
        match self.transaction {
            Some(_) => self.run_transaction(Some(numbers), Some(command), step),
            None => Ok(Response::Request(self.once(numbers, command, 0))),
        }
    }

    /// Handles a protocol error that may come from a `ONCE` which is too long for this node, and of which only
    /// the first arguments were parsed.
    ///
    /// An earlier attempt may have run on a node with a higher `client-query-buffer-limit`, so the session must
    /// decide the reply. Returns `error` unchanged if the input is not such a `ONCE`, and `None` if it was
    /// handled.
    #[cold]
    pub(in crate::gateway::connection) fn refuse_long_once(
        &mut self,
        error: Reply,
        step: &mut Step<'_>,
    ) -> Option<Reply> {
        let argv: alloc::vec::Vec<Bytes> = self.inbound.arguments.iter().take(4).cloned().collect();
        self.current.command = argv.first().and_then(|name| self.commands.id_of(name));
        let may_ask = self.is_once(self.current)
            && argv.len() == 4
            && !self.inbound.is_garbage
            && self.can_record_refusals()
            && self.commands.resolve(&argv).zip(self.login.user()).is_some_and(|(spec, user)| {
                !self.modes.is_sentinel && self.check_permissions(user, spec, &argv).is_ok()
            });
        if !may_ask {
            self.current = Stamp::default();
            return Some(error);
        }
        match self.refuse_once(&argv, error, step) {
            Ok(Response::Request(request)) => self.submit(request, step),
            Ok(_) => {}
            Err(error) => self.reject(error),
        }
        None
    }

    /// Replaces an error of the gateway with `TRYAGAIN` if the client would otherwise take it for the final
    /// result of a `ONCE`. Only the session knows whether an earlier attempt has run.
    #[cold]
    pub(in crate::gateway::connection) fn keep_once_open(&self, stamp: Stamp, reply: &mut Reply) {
        let text = reply.error_text();
        if matches!(reply, Reply::Own(_))
            && stamp.marks & Stamp::INVALID == 0
            && self.is_once(stamp)
            && !begins_with(text, &ASK_AGAIN)
            && !begins_with(text, &OF_SESSION)
        {
            *reply = Reply::error(&alloc::format!(
                "TRYAGAIN this attempt was not done, but an earlier one may have been: send the same number again \
                 ({text})"
            ));
        }
    }
}
