//! What a script did, as an entry of the log, from cluster version 5 on.
//!
//! ```text
//! effects = 0x42 · effect* · reply                 each with its length
//! effect  = an encoded write, with its prefix if it has one
//!         | 0x70 · scope u8 · channel · payload    PUBLISH
//!         | 0x71 · shelf u8 · text                 the text of a script
//!         | 0x72                                   SCRIPT FLUSH
//!         | 0x73                                   remove keys for maxmemory
//!         | 0x74 · library                         FUNCTION LOAD, from level 1 on
//!         | 0x75 · name                            FUNCTION DELETE; without a name, FUNCTION FLUSH
//!         | 0x76                                   first, if the script was a long one; from level 2 on
//! ```

use alloc::vec::Vec;
use core::mem;

use bytes::{Bytes, BytesMut};

use super::encoding::{Done, Packer, Refused, Unpacker, fields};
use super::limits::{CommandLimits, MAX_REPLY, old};
use super::store::{KvStore, Libraries, Library, Shelf, Sources};
use super::{Prefix, level, reply, table};
use crate::command::{Call, CommandError};
use crate::glob;
use crate::pubsub::Scope;
use crate::replica::{Context, EXPIRED_BY_ENTRY, MemoryLimit, StateMachine, StateSize, Usage};
use crate::time::Millis;

pub(super) const OPCODE: u8 = 0x42;

const PUBLISH: u8 = 0x70;
const REMEMBER: u8 = 0x71;
const FORGET: u8 = 0x72;
const MAKE_ROOM: u8 = 0x73;
const LOAD: u8 = 0x74;
const UNLOAD: u8 = 0x75;
const LONG: u8 = 0x76;

/// The most steps of pattern matching for one key of KEYS: some milliseconds.
const MAX_STEPS: u64 = 1 << 22;

pub(super) fn run(store: &mut KvStore, at: Context, packed: &[u8], out: &mut Vec<u8>) -> Done {
    let mut fields =
        Unpacker::new(packed).all_bytes().filter(|all| all.len() > 0).ok_or(Refused::Arguments(OPCODE))?;
    let (start, effects) = (out.len(), fields.len() - 1);
    if packed.len() > MAX_REPLY
        && let Err(error) = store.command_limits.check_reply(fields.last().map_or(0, <[u8]>::len))
        && !store.command_limits.is_old
    {
        return super::encoding::fail(error, start, out);
    }
    // The script ran without the lower ceiling of a session, and so must its effects.
    store.command_limits.is_kept = false;
    for effect in fields.by_ref().take(effects) {
        // The script has had its reply.
        _ = perform(store, at, effect, out);
        out.truncate(start);
    }
    out.extend_from_slice(fields.next().unwrap_or_default());
    Ok(())
}

/// Applies an effect. The leader's fork and the replicated state both go through here.
fn perform(store: &mut KvStore, at: Context, effect: &[u8], out: &mut Vec<u8>) -> Done {
    match effect {
        [PUBLISH, scope, rest @ ..] => {
            let mut from = Unpacker::new(rest);
            if let Some((scope, channel)) = Scope::ALL.get(usize::from(*scope)).zip(from.field()) {
                store.events.publish(*scope, channel, from.rest());
                if *scope == Scope::Channel && store.sharding.is_some() {
                    store.relay(at, channel, from.rest());
                }
            }
        }
        [REMEMBER, 0, text @ ..] => store.sources.remember(text, Shelf::Sent),
        [REMEMBER, 2, text @ ..] if store.has(level::USED_SHELF) => store.sources.remember(text, Shelf::Used),
        [REMEMBER, _, text @ ..] => store.sources.remember(text, Shelf::Pinned),
        [FORGET] => store.sources.forget_scripts(),
        [LOAD, library @ ..] if store.has(level::FUNCTIONS) => {
            _ = Library::decode(library).map(|it| store.sources.libraries.insert(it))
        }
        [UNLOAD] if store.has(level::FUNCTIONS) => store.sources.libraries = Libraries::default(),
        [UNLOAD, name @ ..] if store.has(level::FUNCTIONS) => _ = store.sources.libraries.remove(name),
        [LONG] if store.has(level::COMMAND_LIMITS) => {}
        [MAKE_ROOM] => _ = store.is_within_limit() || store.make_room(0),
        write => {
            store.remove_expired(EXPIRED_BY_ENTRY);
            return table::write_whole(store, at, write, out);
        }
    }
    Ok(())
}

/// About how many nanoseconds effects take.
pub(super) fn work(store: &KvStore, packed: &[u8]) -> u64 {
    // Its first writes may make the later ones costly, which the data does not show yet.
    if packed.starts_with(&[1, LONG]) {
        return old::WORK + packed.len() as u64;
    }
    fields(packed).map(|effect| table::work(store, effect)).sum::<u64>() + packed.len() as u64
}

/// Effects that are being collected. One is reused, so that many entries share an allocation.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    list: Vec<Bytes>,
    bytes: usize,
    space: BytesMut,
}

impl Effects {
    /// Their length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes
    }

    pub(crate) fn clear(&mut self) {
        self.list.clear();
        self.bytes = 0;
    }

    fn push(&mut self, effect: Bytes) {
        self.bytes += Packer::room(&effect);
        self.list.push(effect);
    }

    /// Memory for encoding a command.
    pub(crate) fn space(&mut self) -> &mut BytesMut {
        if self.space.capacity() < 256 {
            self.space.reserve(16 << 10);
        }
        &mut self.space
    }

    pub(crate) fn publish(&mut self, scope: Scope, channel: &[u8], payload: &[u8]) {
        let to = Packer::new(self.space(), PUBLISH, 1 + Packer::room(channel) + payload.len());
        let effect = to.byte(scope as u8).bytes(channel).raw(payload).finish();
        self.push(effect);
    }

    /// Empties them into the command for the log.
    pub(crate) fn finish(&mut self, reply: &[u8]) -> Bytes {
        let room = mem::take(&mut self.bytes) + Packer::room(reply);
        self.space();
        let command = Packer::new(&mut self.space, OPCODE, room).all(&self.list).bytes(reply).finish();
        self.list.clear();
        command
    }
}

/// A fork of the store that records what is done to it.
pub(crate) struct Draft<'a> {
    pub(super) store: &'a mut KvStore,
    at: Context,
    had_room: Option<bool>,
    /// The size of the data before the script.
    size: u64,
    /// The most bytes of one reply, if that is less than the ceiling.
    longest_reply: usize,
    pub(crate) effects: &'a mut Effects,
}

impl<'a> Draft<'a> {
    /// The error for a key or a shard channel of another group.
    pub(crate) const NOT_LOCAL: &'static str =
        "ERR Script attempted to access a non local key in a cluster node";

    pub(crate) fn new(store: &'a mut KvStore, at: Context, effects: &'a mut Effects) -> Self {
        Self { size: store.bytes(), longest_reply: usize::MAX, store, at, had_room: None, effects }
    }

    pub(crate) fn command_limits(&self) -> CommandLimits {
        self.store.command_limits
    }

    /// See [`KvStore::serves`].
    pub(crate) fn serves(&self, packed: &[u8], out: &mut Vec<u8>) -> bool {
        self.store.serves(packed, out)
    }

    /// Whether the subscribers of a shard channel are in this group.
    pub(crate) fn has_channel(&self, channel: &[u8]) -> bool {
        self.store.sharding.as_ref().is_none_or(|it| it.holds(channel))
    }

    /// Refuses replies that would take too long for a step.
    pub(crate) fn stay_brief(&mut self) {
        self.longest_reply = MAX_REPLY;
    }

    /// Lets all nodes apply the effects beside their steps. Call it first.
    pub(crate) fn mark_long(&mut self) {
        if self.store.has(level::COMMAND_LIMITS) {
            self.record(Bytes::from_static(&[LONG]));
        }
    }

    /// Performs an effect that is no command, and so cannot fail.
    fn record(&mut self, effect: Bytes) {
        _ = perform(self.store, self.at, &effect, &mut Vec::new());
        self.effects.push(effect);
    }

    /// Runs an encoded command, whatever `maxmemory` says, and appends its reply. Returns the error of a limit.
    pub(crate) fn run(&mut self, call: Call, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let (Call::Write(packed) | Call::Read(packed)) = &call;
        let start = out.len();
        if !self.serves(packed, out) {
            return out[start..]
                .starts_with(b"-ERR")
                .then_some(())
                .ok_or(CommandError::Limit(Self::NOT_LOCAL));
        }
        let done = match call {
            Call::Write(command) => {
                let done = perform(self.store, self.at, &command, out);
                self.effects.push(command);
                if !planted!("script-grows-without-a-ceiling") {
                    self.store.command_limits.check_growth(self.store.bytes().saturating_sub(self.size))?;
                }
                done
            }
            Call::Read(query) => {
                let all = self.store.command_limits;
                self.store.command_limits.message = all.message.min(self.longest_reply);
                let done = table::read_whole(self.store, self.at, &query, out);
                self.store.command_limits = all;
                done
            }
        };
        match done {
            Err(Refused::Limit(text)) => return Err(CommandError::Limit(text)),
            Err(refused) => refused.reply(out),
            Ok(()) => {}
        }
        Ok(())
    }

    /// About how many nanoseconds an encoded command takes.
    pub(crate) fn work(&self, call: &Call) -> u64 {
        let (Call::Write(packed) | Call::Read(packed)) = call;
        self.store.work(packed).saturating_add(packed.len() as u64)
    }

    /// Answers KEYS however many there are, so not within a step. It ends early once the reply `is_unwanted`.
    pub(crate) fn list_keys(
        &self,
        prefix: Prefix,
        pattern: &[u8],
        is_unwanted: impl Fn() -> bool,
        out: &mut Vec<u8>,
    ) -> Result<(), CommandError> {
        let (db, start, mut found) = (prefix.db(self.store).at(self.at.now_ms), out.len(), 0);
        let entries = db.entries_from(0).take_while(|_| !is_unwanted());
        let listed = entries.filter(|(_, entry)| db.is_live(*entry)).try_for_each(|(_, entry)| {
            let mut steps = MAX_STEPS;
            let matches = glob::matches(pattern, entry.key(), &mut steps);
            if matches.ok_or(CommandError::Limit("ERR KEYS pattern is too expensive for a key"))? {
                reply::bulk(out, entry.key());
                found += 1;
            }
            db.command_limits().check_reply(out.len() - start)
        });
        let keys = out.split_off(start);
        listed?;
        reply::array(out, found);
        out.extend(keys);
        Ok(())
    }

    /// Evicts keys for `maxmemory`. Call it before the first command: within a script or a
    /// transaction no key may vanish, and none of its commands may fail for what earlier ones added.
    pub(crate) fn make_room(&mut self) {
        let is_within = self.store.is_within_limit();
        if !is_within {
            self.effects.push(Bytes::from_static(&[MAKE_ROOM]));
        }
        self.had_room = Some(is_within || self.store.make_room(0));
    }

    /// Whether `maxmemory` allowed writes before the first command.
    pub(crate) fn has_room(&mut self) -> bool {
        if self.had_room.is_none() {
            self.make_room();
        }
        self.had_room == Some(true)
    }

    /// The level of the fork, which has applied every entry before the script's.
    pub(crate) fn level(&self) -> u64 {
        self.store.level
    }

    /// For INFO.
    pub(crate) fn statistics(&self) -> (Usage, StateSize, MemoryLimit) {
        (self.store.usage(), self.store.size(), self.store.limit)
    }

    pub(crate) fn sources(&self) -> &Sources {
        &self.store.sources
    }

    pub(crate) fn remember(&mut self, text: &[u8], shelf: Shelf) {
        self.record([&[REMEMBER, shelf as u8], text].concat().into());
    }

    pub(crate) fn forget_sources(&mut self) {
        self.record(Bytes::from_static(&[FORGET]));
    }

    pub(crate) fn load(&mut self, library: &[u8]) {
        self.record([&[LOAD], library].concat().into());
    }

    /// Removes a library, or all.
    pub(crate) fn unload(&mut self, name: Option<&[u8]>) {
        self.record([&[UNLOAD], name.unwrap_or_default()].concat().into());
    }

    /// The Unix time of the entry. It stands still while a script runs.
    pub(crate) fn unix_ms(&self) -> Millis {
        self.at.unix_ms.saturating_add_signed(self.store.time.offset)
    }
}
