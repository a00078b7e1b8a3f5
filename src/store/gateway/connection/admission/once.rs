//! Refusals of `ONCE`. This file keeps one rule for all guards of the gateway:
//!
//! **A `ONCE` either reaches its session, or gets an error that means "ask again".**
//!
//! Each `ONCE` may be the retry of a write that has run, and only its session knows. If the gateway answered
//! a retry with `OOM`, the client would conclude that its payment has failed, and pay again under a new
//! number. So a refusal takes one of three ways:
//!
//! | the refusal | example | the client gets |
//! | --- | --- | --- |
//! | holds for these words on every node, at any time | a wrong number of arguments | the error: no attempt can have run |
//! | tells the client to ask again | `LOADING`, `MOVED`, `NOPERM` | the error |
//! | depends on the moment or on the node | `OOM`, `NOREPLICAS`, a limit | what the session says |
//!
//! In the last case the gateway sends the error to the session *in place of the command*. A session that has
//! the reply of an earlier attempt returns that. Otherwise it keeps the error as the reply of this number, so
//! that an earlier attempt that is still under way cannot run later.
//!
//! [`Connection::keep_once_open`] sees every error on its way out. It turns any that has taken none of these
//! ways into `TRYAGAIN`, so a new guard is safe without knowing about this file.

use bytes::Bytes;

use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::{Connection, Response, Step};
use crate::gateway::reply::Reply;
use crate::gateway::server::once_numbers;
use crate::kv;

/// The beginnings of the errors after which the manual tells a client to send the same number again.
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

/// The beginnings of the errors with which a session itself ends a write.
const OF_SESSION: [&str; 2] = ["SESSIONEXPIRED ", "STALESEQ "];

fn begins_with(error: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| error.starts_with(beginning))
}

/// Whether an error leaves the write open: it says "ask again", or it will be turned into `TRYAGAIN`.
/// `BUSY` is not sent to the session, where it would wait for the very script that it reports.
pub(in crate::gateway::connection) fn leaves_open(error: &str) -> bool {
    begins_with(error, &ASK_AGAIN) || error.starts_with("BUSY ")
}

impl Connection {
    /// Whether a command is `ONCE`.
    pub(in crate::gateway::connection) fn is_once(&self, stamp: Stamp) -> bool {
        stamp.command.and_then(|id| self.commands.spec(id)).is_some_and(|spec| spec.name == "once")
    }

    /// Whether a session can keep an error of the gateway. Only the key-value store has a command that does
    /// nothing but reply: the effects of a script without writes.
    pub(in crate::gateway) fn can_record_refusals(&self, step: &Step<'_>) -> bool {
        self.commands.has_scripts() && step.context.process.version.has_scripts()
    }

    /// The command that changes nothing and replies with `error`, if there is one.
    pub(in crate::gateway::connection) fn recorded_refusal(
        &self,
        error: &Reply,
        step: &Step<'_>,
    ) -> Option<Bytes> {
        (self.can_record_refusals(step)).then(|| kv::Effects::default().finish(error.bytes()))
    }

    /// Decides what becomes of the current `ONCE`, which the gateway refuses with `error`. `ONCE … EXEC` ends
    /// its transaction whatever the answer is, as `EXEC` does.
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

    fn ask_session(
        &mut self,
        arguments: &[Bytes],
        executes: bool,
        error: Reply,
        step: &mut Step<'_>,
    ) -> Result<Response, Reply> {
        planted!("guard-answers-a-retry" => self.mark_invalid());
        // Within MULTI, nothing may run before EXEC.
        let is_queued = self.transaction.is_some() && !executes;
        if self.current.marks & Stamp::INVALID != 0 || leaves_open(error.error_text()) || is_queued {
            return Err(error);
        }
        let Some(command) = self.recorded_refusal(&error, step) else { return Err(error) };
        let numbers = once_numbers(self, arguments, step)?;
        match self.transaction {
            Some(_) => self.run_transaction(Some(numbers), Some(command), step),
            None => Ok(Response::Request(self.once(numbers, command, 0, step))),
        }
    }

    /// Answers a `ONCE` that is too long for this node, of which only the first words were parsed. Another
    /// node may have a higher `client-query-buffer-limit`. Returns the error if the request is no such `ONCE`.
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
            && self.can_record_refusals(step)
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

    /// Turns an error of the gateway into `TRYAGAIN` if it would end a `ONCE` without its session.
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
