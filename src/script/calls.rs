//! The commands that a script calls.

use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Abort, Host, MAX_EFFECTS, messages};
use crate::codec::resp::write;
use crate::command::{Call, CommandError, CommandInfo};
use crate::gateway::{Callee, Caller};
use crate::kv::{Draft, OOM};
use crate::pubsub::Audience;
use crate::replica::Context;
use crate::rng::Rng;

const READ_ONLY: &str = "ERR Write commands are not allowed from read-only scripts.";

pub(super) struct Calls<'a> {
    pub(super) draft: Draft<'a>,
    pub(super) audience: &'a Audience,
    caller: &'a Caller,
    rng: Rng,
    pub(super) may_write: bool,
    /// Whether `maxmemory` is ignored. As in Redis, a script that has begun to write may finish.
    pub(super) may_grow: bool,
}

impl<'a> Calls<'a> {
    pub(super) fn new(draft: Draft<'a>, caller: &'a Caller, audience: &'a Audience, at: Context) -> Self {
        Self {
            draft,
            audience,
            caller,
            rng: Rng::stream(at.unix_ms, at.index),
            may_write: false,
            may_grow: false,
        }
    }

    fn data(&mut self, info: &CommandInfo, words: &[Bytes], out: &mut Vec<u8>) {
        let call = info.encode(words, self.draft.level(), self.draft.effects.space());
        if info.flags.contains(&"write") || matches!(call, Ok(Call::Write(_))) {
            if !self.may_write {
                return write::error(out, READ_ONLY);
            }
            if !self.may_grow && info.flags.contains(&"denyoom") && !self.draft.has_room() {
                return write::error(out, OOM);
            }
            self.may_grow = true;
        }
        match call {
            Ok(call) => self.draft.run(call.drawing(|| self.rng.next_u64()), out),
            Err(error) => error.reply(out),
        }
    }

    fn control(&mut self, name: &'static str, words: &[Bytes], out: &mut Vec<u8>) {
        let ms = self.draft.unix_ms();
        match (name, words) {
            ("ping", [_]) => write::simple(out, "PONG"),
            ("ping" | "echo", [_, text]) => write::bulk(out, text),
            ("select", [_, database]) if database == "0" => write::simple(out, "OK"),
            ("select", _) => CommandError::Database.reply(out),
            ("time", _) => {
                write::request(out, &[ms / 1000, ms % 1000 * 1000].map(|number| number.to_string()))
            }
            ("pubsub", [_, subcommand, rest @ ..]) => messages::inspect(subcommand, rest, self.audience, out)
                .unwrap_or_else(|text| write::error(out, &text)),
            ("publish" | "spublish", _) if !self.may_write => write::error(out, READ_ONLY),
            _ => messages::publish(words, self.audience, self.draft.effects, out)
                .unwrap_or_else(|| CommandError::Arity(name).reply(out)),
        }
    }
}

impl Host for Calls<'_> {
    fn call(&mut self, words: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort> {
        match self.caller.admit(words, out) {
            Some(Callee::Data(info)) => self.data(info, words, out),
            Some(Callee::Control(name)) => self.control(name, words, out),
            None => {}
        }
        if self.draft.effects.len() > MAX_EFFECTS { Err(Abort::Size) } else { Ok(()) }
    }

    fn may_call(&self, words: &[Bytes]) -> Option<bool> {
        self.caller.may(words)
    }
}
