//! The commands that a script calls.

use alloc::vec::Vec;

use bytes::Bytes;

use super::runs_on::{Apart, MOST_WORK_IN_STEP, RunsOn};
use super::{Abort, Host, MAX_EFFECTS, messages};
use crate::codec::resp::write;
use crate::command::{Call, CommandError, CommandInfo, Flag, Needs};
use crate::gateway::{Caller, Report};
use crate::kv::{Draft, OOM, Prefix};
use crate::pubsub::{Audience, MAX_NAME};
use crate::replica::Context;
use crate::rng::Rng;

const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";

pub(super) struct Calls<'a> {
    pub(super) draft: Draft<'a>,
    pub(super) audience: &'a Audience,
    pub(super) caller: &'a Caller,
    pub(super) report: Report,
    /// Whether the request gets an entry of the log.
    pub(super) is_logged: bool,
    place: &'a RunsOn,
    /// The work of the writes of a long script.
    work: u64,
    /// The most bytes of the effects and the reply.
    pub(super) most_bytes: usize,
    rng: Rng,
    /// It starts as the caller's. A script's SELECT ends with the script.
    pub(super) database: Prefix,
    pub(super) may_write: bool,
    /// Whether `maxmemory` is ignored. As in Redis, a script that has begun to write may finish.
    pub(super) may_grow: bool,
    /// The error behind [`Abort::Limit`].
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
            most_bytes: if matches!(place, RunsOn::Apart(_)) && !command_limits.is_old {
                command_limits.message
            } else {
                MAX_EFFECTS
            },
            draft,
            audience,
            caller,
            place,
            work: 0,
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
        let database = Prefix::select(argv)?;
        if database.level() > self.draft.level() {
            return Err(CommandError::NEW_DATABASE);
        }
        self.database = database;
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
        let call = checked.and_then(|()| info.encode(argv, self.draft.level(), self.draft.effects.space()));
        let call =
            if self.draft.command_limits().is_old { call.and_then(crate::kv::for_old_cluster) } else { call };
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

    /// Appends an error. A limit ends the script instead, which would otherwise stop halfway where Redis goes on.
    fn fail(&mut self, error: &CommandError, out: &mut Vec<u8>) -> Result<(), Abort> {
        self.limit = error.limit().filter(|_| !planted!("script-goes-on-after-a-limit"));
        if self.limit.is_some() {
            return Err(Abort::Limit);
        }
        error.reply(out);
        Ok(())
    }

    /// Runs an encoded command if the script's place allows it. `keys` has the database and the pattern of KEYS.
    pub(super) fn perform(
        &mut self,
        call: Call,
        keys: Option<(Prefix, &[u8])>,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let done = match (self.place, keys) {
            (RunsOn::OnlyStep, _) => self.draft.run(call, out),
            (RunsOn::Step, _) if self.draft.work(&call) > MOST_WORK_IN_STEP => return Err(Abort::Time),
            // The thread of long scripts lists any number of keys, and takes longer replies.
            (RunsOn::Step, _) if matches!(call, Call::Read(_)) => {
                return self.draft.run(call, out).or(Err(Abort::Time));
            }
            (RunsOn::Step, _) => self.draft.run(call, out),
            (RunsOn::Apart(Apart { stop, .. }), Some((prefix, pattern))) => {
                self.draft.list_keys(prefix, pattern, || stop.is_set(), out)
            }
            (RunsOn::Apart(Apart { most_work, .. }), None)
                if *most_work == u64::MAX || matches!(call, Call::Read(_)) =>
            {
                self.draft.run(call, out)
            }
            (RunsOn::Apart(Apart { most_work, clock, .. }), None) => {
                // The estimate is far too high where a search ends early, and the time where the thread was paused.
                let (estimate, begun) = (self.draft.work(&call), clock());
                let done = self.draft.run(call, out);
                self.work = self.work.saturating_add(estimate.min(clock().saturating_sub(begun)));
                if self.work > *most_work {
                    return Err(Abort::Work);
                }
                done
            }
        };
        done.or_else(|error| self.fail(&error, out))
    }

    /// PUBLISH, SPUBLISH or a subcommand of PUBSUB.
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

    /// Answers PUBSUB, or leaves a long list to the thread of long scripts.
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
