//! The commands that a script calls.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{Abort, Host, MAX_EFFECTS, messages};
use crate::codec::resp::write;
use crate::command::{Call, CommandInfo, Flag};
use crate::gateway::Caller;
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
        if info.has(Flag::Write) || matches!(call, Ok(Call::Write(_))) {
            if !self.may_write {
                return write::error(out, READ_ONLY);
            }
            if !self.may_grow && info.has(Flag::DenyOom) && !self.draft.has_room() {
                return write::error(out, OOM);
            }
            self.may_grow = true;
        }
        match call {
            Ok(call) => self.draft.run(call.drawing(|| self.rng.next_u64()), out),
            Err(error) => error.reply(out),
        }
    }

    /// PUBLISH, SPUBLISH or a subcommand of PUBSUB.
    fn message(&mut self, info: &CommandInfo, words: &[Bytes], out: &mut Vec<u8>) {
        match words {
            [_, subcommand, rest @ ..] if info.channels.is_none() => {
                messages::inspect(subcommand, rest, self.audience, out)
                    .unwrap_or_else(|text| write::error(out, &text));
            }
            _ if !self.may_write => write::error(out, READ_ONLY),
            _ => _ = messages::publish(words, self.audience, self.draft.effects, out),
        }
    }
}

impl Host for Calls<'_> {
    fn call(&mut self, words: &[Bytes], out: &mut Vec<u8>) -> Result<(), Abort> {
        match self.caller.admit(words, self.draft.unix_ms(), out) {
            Some(info) if info.has(Flag::Pubsub) => self.message(info, words, out),
            Some(info) => self.data(info, words, out),
            None => {}
        }
        if self.draft.effects.len() > MAX_EFFECTS { Err(Abort::Size) } else { Ok(()) }
    }

    fn may_call(&self, words: &[Bytes]) -> Option<bool> {
        self.caller.may(words)
    }
}
