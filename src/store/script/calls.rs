//! Runs the commands that a script calls. Each call is checked against permissions, read-only mode and limits,
//! and then runs on the fork, the copy of the store that the script works on.

use alloc::vec::Vec;

use bytes::Bytes;

use super::runs_on::{MOST_WORK_IN_STEP, RunsOn};
use super::{Abort, Host, MAX_EFFECTS, messages};
use crate::command::{Call, CommandError, CommandInfo, Flag, Needs};
use crate::gateway::{Caller, Report};
use crate::kv::{Draft, OOM, Prefix};
use crate::redis::pubsub::{Audience, MAX_NAME};
use crate::redis::resp::write;
use crate::replica::Context;
use crate::rng::Rng;

const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";

/// The state of one script request while it runs. It is the `Host` through which the script calls commands.
pub(super) struct Calls<'a> {
    pub(super) draft: Draft<'a>,
    pub(super) audience: &'a Audience,
    pub(super) caller: &'a Caller,
    pub(super) report: Report,
    /// Whether the request is a write, and so gets a log entry.
    pub(super) is_logged: bool,
    place: &'a RunsOn,
    /// The maximum total size in bytes of the script's effects and its reply.
    pub(super) most_bytes: usize,
    rng: Rng,
    /// The selected database, initially that of the calling client. A SELECT in a script lasts only until the
    /// script ends.
    pub(super) database: Prefix,
    pub(super) may_write: bool,
    /// Whether the script may add data despite `maxmemory`. As in Redis, a script that has begun to write may
    /// finish.
    pub(super) may_grow: bool,
    /// The error message of the limit that caused [`Abort::Limit`].
    pub(super) limit: Option<&'static str>,
}

impl<'a> Calls<'a> {
    pub(super) fn new(
        mut draft: Draft<'a>,
        caller: &'a Caller,
        place: &'a RunsOn,
        audience: &'a Audience,
        at: Context,
    ) -> Self {
        let command_limits = draft.command_limits();
        match place {
            RunsOn::Apart(_) => draft.mark_long(),
            RunsOn::Step => draft.stay_brief(),
            RunsOn::OnlyStep => {}
        }
        Self {
            most_bytes: if matches!(place, RunsOn::Apart(_)) { command_limits.message } else { MAX_EFFECTS },
            draft,
            audience,
            caller,
            place,
            report: Report::default(),
            is_logged: false,
            rng: Rng::stream(at.unix_ms, at.index),
            database: Prefix::NONE,
            may_write: false,
            may_grow: false,
            limit: None,
        }
    }

    fn run(&mut self, argv: &[Bytes], is_resp2: bool, out: &mut Vec<u8>) -> Result<(), Abort> {
        match self.caller.admit(argv, (&self.draft, self.database.number()), &mut self.report, out) {
            Some(info) if info.has(Flag::Pubsub) => self.message(info, argv, out)?,
            Some(info) if info.needs == Needs::Selection => match self.select(argv) {
                Ok(()) => write::simple(out, "OK"),
                Err(error) => error.reply(out),
            },
            Some(info) => {
                self.data(info, argv, self.database.with_resp2(is_resp2 && info.is_by_protocol), out)?;
            }
            None => {}
        }
        if self.draft.effects.len() > self.most_bytes { Err(Abort::Size) } else { Ok(()) }
    }

    pub(super) fn check_room(&mut self) -> Result<(), &'static str> {
        if self.caller.terms.lacks_memory {
            return Err(super::NO_MEMORY);
        }
        self.draft.has_room().then_some(()).ok_or(OOM)
    }

    fn select(&mut self, argv: &[Bytes]) -> Result<(), CommandError> {
        self.database = Prefix::select(argv)?;
        Ok(())
    }

    fn data(
        &mut self,
        info: &CommandInfo,
        argv: &[Bytes],
        prefix: Prefix,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let checked = self.caller.check_lengths(info, argv, self.draft.command_limits());
        let checked = checked.and_then(|()| info.check_level(self.draft.level()));
        let call = checked.and_then(|()| info.encode(argv, self.draft.effects.space()));
        if info.has(Flag::Write) || matches!(call, Ok(Call::Write(_))) {
            if !self.may_write {
                write::error(out, READ_ONLY);
                return Ok(());
            }
            if self.caller.terms.lacks_replicas {
                write::error(out, super::NO_REPLICAS);
                return Ok(());
            }
            if !self.may_grow
                && info.has(Flag::DenyOom)
                && let Err(text) = self.check_room()
            {
                write::error(out, text);
                return Ok(());
            }
            self.may_grow = true;
        }
        match call {
            Ok(call) => {
                let call = prefix.wrap(call.drawing(|| self.rng.next_u64()), self.draft.effects.space());
                let pattern = argv.get(1).filter(|_| info.name == "keys");
                self.perform(call, pattern.map(|pattern| (prefix, &pattern[..])), out)?;
            }
            Err(error) => self.fail(&error, out)?,
        }
        Ok(())
    }

    /// Appends `error` as the reply to a call, or aborts the whole script if the error comes from a limit.
    /// Redis has no such limits, so the script would not expect the error and would stop with half of its
    /// writes done.
    fn fail(&mut self, error: &CommandError, out: &mut Vec<u8>) -> Result<(), Abort> {
        self.limit = error.limit().filter(|_| !planted!("script-goes-on-after-a-limit"));
        if self.limit.is_some() {
            return Err(Abort::Limit);
        }
        error.reply(out);
        Ok(())
    }

    /// Runs an encoded command, within the limits that apply where the script runs (in a step or on its own
    /// thread). For a KEYS command, `keys` holds the database and the pattern.
    pub(super) fn perform(
        &mut self,
        call: Call,
        keys: Option<(Prefix, &[u8])>,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let done = match (self.place, keys) {
            (RunsOn::OnlyStep, _) => self.draft.run(call, out),
            (RunsOn::Step, _) if self.draft.work(&call) > MOST_WORK_IN_STEP => return Err(Abort::Time),
            // Report a read that hits a limit as a timeout, so that the script is retried on the long-script
            // thread. There, KEYS may list any number of keys, and replies may be longer.
            (RunsOn::Step, _) if matches!(call, Call::Read(_)) => {
                return self.draft.run(call, out).or(Err(Abort::Time));
            }
            (RunsOn::Step, _) => self.draft.run(call, out),
            (RunsOn::Apart(stop), Some((prefix, pattern))) => {
                self.draft.list_keys(prefix, pattern, || stop.is_set(), out)
            }
            (RunsOn::Apart(_), None) => self.draft.run(call, out),
        };
        done.or_else(|error| self.fail(&error, out))
    }

    /// Runs PUBLISH, SPUBLISH or a PUBSUB subcommand for a script.
    fn message(&mut self, info: &CommandInfo, argv: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort> {
        self.caller
            .check_lengths(info, argv, self.draft.command_limits())
            .or_else(|error| self.fail(&error, out))?;
        match argv {
            [_, subcommand, rest @ ..] if info.channels.is_none() => self.inspect(subcommand, rest, out)?,
            _ if !self.may_write => write::error(out, READ_ONLY),
            [_, channel, _] if channel.len() > MAX_NAME => {
                self.fail(&CommandError::Limit(messages::NAME_TOO_LONG), out)?
            }
            [_, channel, _] if info.name == "spublish" && !self.draft.has_channel(channel) => {
                self.fail(&CommandError::Limit(Draft::NOT_LOCAL), out)?
            }
            _ => _ = messages::publish(argv, self.audience, self.draft.effects, out),
        }
        Ok(())
    }

    /// Answers a PUBSUB subcommand. If listing the channels would take too long for a step, returns
    /// `Abort::Time`, so that the request is retried on the long-script thread.
    pub(super) fn inspect(&self, subcommand: &[u8], rest: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort> {
        if matches!(self.place, RunsOn::Step) && messages::takes_long(subcommand, rest, self.audience) {
            return Err(Abort::Time);
        }
        crate::gateway::pubsub_reply(subcommand, rest, self.audience, out);
        Ok(())
    }
}

impl Host for Calls<'_> {
    fn call(&mut self, argv: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort> {
        self.run(argv, false, out)
    }

    fn call_for_resp2(&mut self, argv: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort> {
        self.run(argv, true, out)
    }

    fn may_call(&self, argv: &[Bytes]) -> Option<bool> {
        self.caller.may(argv)
    }
}
