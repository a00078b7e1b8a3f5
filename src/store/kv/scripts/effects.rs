//! Replicates a script by its effects, from cluster version 5 on.
//!
//! Only the leader runs a script, on a copy-on-write fork of the store (`Draft`). The writes that the script
//! makes, and its reply, are collected in `Effects` and become one log entry. Every node applies that entry
//! without running Lua.
//!
//! ```text
//! effects = 0x42 · effect* · reply                 each with its length
//! effect  = an encoded write, with its prefix if it has one
//!         | 0x70 · scope u8 · channel · payload    PUBLISH
//!         | 0x71 · shelf u8 · text                 cache the source text of a script
//!         | 0x72                                   SCRIPT FLUSH
//!         | 0x73                                   evict keys for maxmemory
//!         | 0x74 · library                         FUNCTION LOAD, from level 1 on
//!         | 0x75 · name                            FUNCTION DELETE; without a name, FUNCTION FLUSH
//!         | 0x76                                   comes first if the script ran long; from level 2 on
//! ```

use alloc::vec::Vec;
use core::mem;
use quorate_core::internal::Hooks;

use bytes::{Bytes, BytesMut};

use crate::command::{Call, CommandError};
use crate::internal::EXPIRED_BY_ENTRY;
use crate::internal::MemoryLimit;
use crate::internal::glob;
use crate::kv::encoding::{Done, Packer, Refused, Unpacker, fields};
use crate::kv::headroom::{DOES_NOT_FIT, Tally};
use crate::kv::limits::{CommandLimits, MAX_REPLY, old};
use crate::kv::store::{KvStore, Libraries, Library, Shelf, Sources, sha_of};
use crate::kv::{MessageLimit, Prefix, level, reply, table};
use crate::redis::pubsub::{Audience, Scope};
use crate::replica::redis::{StateSize, Usage};
use crate::replica::{Context, StateMachine};
use crate::time::Millis;

pub(in crate::kv) const OPCODE: u8 = 0x42;

pub(in crate::kv) const PUBLISH: u8 = 0x70;
const REMEMBER: u8 = 0x71;
const FORGET: u8 = 0x72;
const MAKE_ROOM: u8 = 0x73;
const LOAD: u8 = 0x74;
const UNLOAD: u8 = 0x75;
const LONG: u8 = 0x76;

/// The maximum number of pattern-matching steps that KEYS spends on one key. This many steps take a few
/// milliseconds.
const MAX_STEPS: u64 = 1 << 22;

pub(in crate::kv) fn run(store: &mut KvStore, at: Context, packed: &[u8], out: &mut Vec<u8>) -> Done {
    let mut fields =
        Unpacker::new(packed).all_bytes().filter(|all| all.len() > 0).ok_or(Refused::Arguments(OPCODE))?;
    let (start, effects) = (out.len(), fields.len() - 1);
    if packed.len() > MAX_REPLY
        && let Err(error) = store.command_limits.check_reply(fields.last().map_or(0, <[u8]>::len))
        && !store.command_limits.is_old
    {
        return crate::kv::encoding::fail(error, start, out);
    }
    // The leader ran the script without the lower reply limit that applies to `ONCE` sessions. Apply the
    // effects without that limit too, so that they have the same results.
    store.command_limits.is_kept = false;
    for effect in fields.by_ref().take(effects) {
        // Discard the reply to each effect: the script already received it when it ran on the leader.
        _ = perform(store, at, effect, out);
        out.truncate(start);
    }
    out.extend_from_slice(fields.next().unwrap_or_default());
    Ok(())
}

/// Applies one effect of a script to `store`. The leader's fork and the replicated state both use this
/// function, so they change in the same way.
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

/// Estimates the time to apply the encoded effects of a script, in nanoseconds.
pub(in crate::kv) fn work(store: &KvStore, packed: &[u8]) -> u64 {
    // Always treat the effects of a long script as heavy. Its first writes may create the data that makes its
    // later writes expensive, and an estimate from the current data would miss that.
    if packed.starts_with(&[1, LONG]) {
        return old::WORK + packed.len() as u64;
    }
    fields(packed).map(|effect| table::work(store, effect)).sum::<u64>() + packed.len() as u64
}

/// Collects the effects of a running script. The collector is reused between scripts, so that many log entries
/// share one allocation.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    list: Vec<Bytes>,
    bytes: usize,
    space: BytesMut,
}

impl Effects {
    /// Returns the encoded size of the collected effects, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes
    }

    /// Returns whether a node could not hold the messages that the effects cause for `audience`.
    pub(crate) fn have_too_many_messages(&self, audience: &Audience) -> bool {
        audience.message_limit().filter(|_| self.bytes >= MessageLimit::HARMLESS).is_some_and(
            |(events, bytes)| {
                let mut limit = MessageLimit::new(events, bytes);
                !self.list.iter().all(|effect| limit.take(effect))
            },
        )
    }

    pub(crate) fn clear(&mut self) {
        self.list.clear();
        self.bytes = 0;
    }

    fn push(&mut self, effect: Bytes) {
        self.bytes += Packer::room(&effect);
        self.list.push(effect);
    }

    /// Returns a buffer with free capacity in which to encode a command.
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

    /// Encodes the collected effects and the script's `reply` as one command for the log, and empties the
    /// collector.
    pub(crate) fn finish(&mut self, reply: &[u8]) -> Bytes {
        let room = mem::take(&mut self.bytes) + Packer::room(reply);
        self.space();
        let command = Packer::new(&mut self.space, OPCODE, room).all(&self.list).bytes(reply).finish();
        self.list.clear();
        command
    }
}

/// A copy-on-write fork of the store on which a script runs. Every write is applied to the fork and recorded in
/// `effects`.
pub(crate) struct Draft<'a> {
    pub(in crate::kv) store: &'a mut KvStore,
    at: Context,
    had_room: Option<bool>,
    /// The size of the data before the script began, in bytes as `maxmemory` counts them.
    size: u64,
    /// The maximum size of the reply to one read, in bytes. It only matters if it is below the cluster's
    /// command limit.
    longest_reply: usize,
    /// The memory that the script has taken so far, if the nodes have a limit.
    memory: Option<Tally>,
    /// Whether the request, or a text that the script has cached or loaded, does not fit into that memory.
    pub(crate) lacks_memory: bool,
    pub(crate) effects: &'a mut Effects,
}

impl<'a> Draft<'a> {
    /// The error that a script gets when it accesses a key or a shard channel that belongs to another group.
    pub(crate) const NOT_LOCAL: &'static str =
        "ERR Script attempted to access a non local key in a cluster node";

    pub(crate) fn new(store: &'a mut KvStore, at: Context, effects: &'a mut Effects) -> Self {
        let memory = store.headroom.map(|headroom| Tally::sharing(store, headroom));
        Self {
            size: store.bytes(),
            longest_reply: usize::MAX,
            memory,
            lacks_memory: false,
            store,
            at,
            had_room: None,
            effects,
        }
    }

    pub(crate) fn command_limits(&self) -> CommandLimits {
        self.store.command_limits
    }

    /// Returns whether this group serves the keys of an encoded command. If not, appends the error to `out`.
    /// See [`KvStore::serves`].
    pub(crate) fn serves(&self, packed: &[u8], out: &mut Vec<u8>) -> bool {
        self.store.serves(packed, out)
    }

    /// Returns whether this group holds the slot of the shard channel `channel`, and thus its subscribers.
    pub(crate) fn has_channel(&self, channel: &[u8]) -> bool {
        self.store.sharding.as_ref().is_none_or(|it| it.holds(channel))
    }

    /// Limits the reply to each read to `MAX_REPLY` bytes. A script that runs on the event loop needs this
    /// limit, because writing a longer reply would stall the loop.
    pub(crate) fn stay_brief(&mut self) {
        self.longest_reply = MAX_REPLY;
    }

    /// Marks the script as long-running, so that every node applies its effects on another thread instead of
    /// its event loop. Must be called before any other effect is recorded.
    pub(crate) fn mark_long(&mut self) {
        if self.store.has(level::COMMAND_LIMITS) {
            self.record(Bytes::from_static(&[LONG]));
        }
    }

    /// Applies and records an effect that cannot fail because it is not a command, such as caching a script's
    /// text.
    fn record(&mut self, effect: Bytes) {
        _ = perform(self.store, self.at, &effect, &mut Vec::new());
        self.effects.push(effect);
    }

    /// Runs an encoded command without checking `maxmemory`, and appends its reply to `out`. Ordinary command
    /// errors become the reply. Returns `Err` if the command exceeds a command limit or uses a key of another
    /// group.
    pub(crate) fn run(&mut self, call: Call, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let (Call::Write(packed) | Call::Read(packed)) = &call;
        let start = out.len();
        if !self.serves(packed, out) {
            return out[start..]
                .starts_with(b"-ERR")
                .then_some(())
                .ok_or(CommandError::Limit(Self::NOT_LOCAL));
        }
        let may_add = match &mut self.memory {
            Some(memory) => memory
                .admit_call(self.store, packed, matches!(call, Call::Write(_)))
                .ok_or(CommandError::Limit(DOES_NOT_FIT))?,
            None => 0,
        };
        let done = match call {
            Call::Write(command) => {
                let before = if self.memory.is_some() { self.store.bytes() } else { 0 };
                let garbage = self.store.garbage.count();
                let done = perform(self.store, self.at, &command, out);
                // A large value that the call has replaced or deleted is freed only after the entry, on every node.
                if let Some(memory) = self.memory.as_mut().filter(|_| self.store.garbage.count() == garbage) {
                    // The size of the data does not show what other writes add, such as a TTL.
                    let estimate = if table::grows(&command, u64::MAX) { may_add } else { 0 };
                    memory.settle(estimate, before, self.store.bytes());
                }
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

    /// Estimates the time to run an encoded command, in nanoseconds.
    pub(crate) fn work(&self, call: &Call) -> u64 {
        let (Call::Write(packed) | Call::Read(packed)) = call;
        self.store.work(packed).saturating_add(packed.len() as u64)
    }

    /// Answers KEYS without a limit on the number of keys. This can take long, so it must not run on the event
    /// loop. The scan stops early once `is_unwanted` returns true.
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

    /// Evicts keys if the data exceeds `maxmemory`, and remembers whether writes are allowed.
    ///
    /// Call this before the first command. In the middle of a script or a transaction no key may be evicted,
    /// and no command may fail because of the data that earlier commands added.
    pub(crate) fn make_room(&mut self) {
        let is_within = self.store.is_within_limit();
        if !is_within {
            self.effects.push(Bytes::from_static(&[MAKE_ROOM]));
        }
        self.had_room = Some(is_within || self.store.make_room(0));
    }

    /// Returns whether `maxmemory` allowed writes before the first command of the script. Evicts keys first if
    /// `make_room` has not been called yet.
    pub(crate) fn has_room(&mut self) -> bool {
        if self.had_room.is_none() {
            self.make_room();
        }
        self.had_room == Some(true)
    }

    /// Returns the feature level of the fork. The fork has applied every log entry before the script's, so the
    /// effects will be applied at this level too.
    pub(crate) fn level(&self) -> u64 {
        self.store.level
    }

    /// Returns the usage counters, the key counts and the memory limit that INFO reports.
    pub(crate) fn statistics(&self) -> (Usage, StateSize, MemoryLimit) {
        (self.store.usage(), self.store.size(), self.store.limit)
    }

    pub(crate) fn sources(&self) -> &Sources {
        &self.store.sources
    }

    /// Counts the memory for the encoded request of the script, and returns whether the script may start.
    pub(crate) fn admits_request(&mut self, packed: &[u8]) -> bool {
        self.lacks_memory |= self.memory.as_mut().is_some_and(|memory| !memory.admit_request(packed));
        !self.lacks_memory
    }

    fn count_text(&mut self, text: &[u8]) {
        self.lacks_memory |= self.memory.as_mut().is_some_and(|memory| !memory.admit_bytes(text.len()));
    }

    pub(crate) fn remember(&mut self, text: &[u8], shelf: Shelf) {
        if self.memory.is_some() && self.sources().get(&sha_of(text)).is_none() {
            self.count_text(text);
        }
        self.record([&[REMEMBER, shelf as u8], text].concat().into());
    }

    pub(crate) fn forget_sources(&mut self) {
        self.record(Bytes::from_static(&[FORGET]));
    }

    pub(crate) fn load(&mut self, library: &[u8]) {
        self.count_text(library);
        self.record([&[LOAD], library].concat().into());
    }

    /// Removes the function library called `name`, or all libraries if `name` is `None`.
    pub(crate) fn unload(&mut self, name: Option<&[u8]>) {
        self.record([&[UNLOAD], name.unwrap_or_default()].concat().into());
    }

    /// Returns the Unix time of the script's log entry, in milliseconds. The value does not advance while the
    /// script runs.
    pub(crate) fn unix_ms(&self) -> Millis {
        self.at.unix_ms.saturating_add_signed(self.store.time.offset)
    }
}
