//! Implements the `StateMachine` trait for `KvStore`.
//!
//! The replica passes in encoded commands as plain bytes. This file dispatches them by opcode to transactions,
//! pipelines, script effects or the command table. It also estimates their work, and decodes them again for the
//! slow log.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::any::Any;
use core::mem;
use core::sync::atomic::Ordering;

use bytes::Bytes;

use super::batches::pipeline::Asker;
use super::batches::{pipeline, transaction};
use super::commands::keys::expiry::Expire;
use super::commands::strings::get::{Get, GetEx};
use super::encoding::prefix::Prefix;
use super::encoding::{Argv, Operation, READ_BIT, Refused, Unpacker, fields, whole};
use super::limits::MAX_VALUE;
use super::scripts::{effects, scripted};
use super::store::{Classes, DATABASES, DbIndex, KeyHasher, KvRestorer, KvStore, KvView, NOMINATION};
use super::{blocking, headroom, level, shard, table};
use crate::internal::defrag::{Pass, Walk};
use crate::internal::{Answer, Evictor, MemoryLimit};
use crate::redis::pubsub::Message;
use crate::replica::redis::{StateSize, Usage};
use crate::replica::{Context, StateMachine};
use crate::shard_table::news;
use crate::time::Millis;
use quorate_core::internal::{Hooks, Recipient, StateKind};

/// The size in bytes above which a command is decoded only when necessary, because decoding it takes noticeable
/// time on the event loop.
const LONG_COMMAND: usize = 1 << 20;

impl KvStore {
    /// Creates an empty store at the newest feature level, which supports all commands, for use without a
    /// cluster. `seed` is the key of its hash functions.
    ///
    /// In contrast, [`empty`](StateMachine::empty) returns a store at level 0, which only an upgrade entry in
    /// the log moves to a higher level.
    pub fn newest(seed: u128) -> Self {
        let mut store = Self::new(seed);
        store.cluster_raised(crate::raft::CLUSTER_VERSION, 0);
        store.raised(Self::LEVEL);
        store
    }
}

impl StateMachine for KvStore {
    type View = KvView;
    type Restorer = KvRestorer;
    const KIND: StateKind<Self> = StateKind {
        oldest_level: 4,
        words: Self::words,
        is_script: Self::is_script,
        awaits: Self::awaits,
        feeds: Self::feeds,
        fork: Self::fork_state,
        ..StateKind::PLAIN
    };

    fn empty(seed: u128) -> Self {
        Self::new(seed)
    }

    /// The highest feature level that this build supports.
    ///
    /// * Level 1 adds all commands that release 0.1.4 lacks. It is frozen with cluster version 6.
    /// * At level 2, a transaction that exceeds a limit changes nothing, the limits are settings, and WATCH
    ///   detects a key that was created and deleted again.
    /// * At level 3, XREADGROUP and XAUTOCLAIM never omit entries inside a transaction or a script, a group
    ///   keeps the keys that a shard repair takes away from it, and a pipeline may contain EXPIRE.
    /// * At level 4, `command-max-growth` also limits a lone write at an offset, such as SETRANGE.
    ///
    /// While the store is below the level of an operation, it treats the opcode as unknown, exactly as an older
    /// build does. All builds therefore agree on the result of any bytes in the log, and no node has to halt
    /// because of a client's malformed command.
    const LEVEL: u64 = 4;

    fn raised(&mut self, level: u64) {
        self.level = level.min(Self::LEVEL);
        self.set_limit(self.limit);
    }

    const LOG_TIME: bool = true;

    fn next_deadline(&self) -> Option<Millis> {
        self.first_deadline().map(|deadline| self.time.end(deadline))
    }

    /// Sets the offset of Unix time from log time. Refuses to move Unix time backwards while a key that expired
    /// at an absolute time (as with EXPIREAT) is still stored, because that key would become visible again.
    fn correct_unix_time(&mut self, offset: i64) -> bool {
        if self.has_dates
            && offset < self.time.offset
            && self.has_expired_date()
            && !planted!("dates-live-twice")
        {
            return false;
        }
        self.time.offset = offset;
        self.has_dates = true;
        true
    }

    fn prolongs(command: &[u8]) -> bool {
        match command.split_first() {
            None | Some((&NOMINATION, _)) => false,
            // A shard admin command may release a slot for migration. A key that has not expired at the release
            // lives on in the target group.
            Some((&news::WRITE, all)) => matches!(news::Kind::split(all), Some((news::Kind::Order, _))),
            Some((&pipeline::WRITES, commands)) => fields(commands).any(Self::prolongs),
            Some(_) => {
                table::find(command).is_none_or(|(_, operation, arguments)| (operation.prolongs)(arguments))
            }
        }
    }

    /// Removes at most `most` expired keys and fields. This only frees memory, because commands already ignore
    /// expired data.
    fn expire(&mut self, context: Context, most: usize) {
        self.time.log_ms = context.unix_ms;
        self.remove_expired(most);
    }

    /// Runs an encoded write. An encoded read is answered from the state as of its log entry.
    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        self.command_limits.is_kept = true;
        run(self, context, command, Asker::Whole, out);
        self.command_limits.is_kept = false;
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        let done = match query.split_first() {
            Some((&(transaction::READS | transaction::WATCH), _)) if !self.serves(query, out) => return,
            Some((&news::READ, all)) if self.has(level::SHARDS) => {
                return shard::commands::read(self, all, out);
            }
            Some((&transaction::READS, all)) => transaction::answer(self, context, all, out),
            Some((&pipeline::READS, all)) => match pipeline::answer(self, context, all, out) {
                Ok(Some(long)) => table::read(self, context, long, false, out),
                answered => answered.map(drop),
            },
            Some((&blocking::PROBE, command)) if self.has(level::BLOCKING) => {
                return blocking::answer_probe(self, command, out);
            }
            Some((&transaction::WATCH, query)) if self.has_tombstones() => {
                transaction::answer_watch(self, context, query, out)
            }
            _ => table::read(self, context, query, false, out),
        };
        done.unwrap_or_else(|refused| refused.reply(out));
    }

    fn work(&self, command: &[u8]) -> u64 {
        match table::split(command) {
            _ if self.has_long_elements || command.len() > LONG_COMMAND => {
                work_beside_long_values(self, command)
            }
            Some((operation, arguments)) => (operation.work)(self.db(DbIndex::DEFAULT), arguments),
            None => work_of_several(self, command),
        }
    }

    /// Loads the first key of each command into the CPU cache. All keys are looked up in the database of the
    /// first command.
    fn prefetch<'a>(&self, mut commands: impl Iterator<Item = &'a [u8]>) {
        // Prefetching only helps if the cache misses of several lookups overlap, so skip it for a single
        // command.
        if let (Some(first), Some(second)) = (commands.next(), commands.next()) {
            let keys = [first, second].into_iter().chain(commands).filter_map(likely_key);
            Prefix::strip(first).0.db(self).prefetch(keys);
        }
    }

    fn view(&self) -> KvView {
        KvView::new(self)
    }

    fn restorer() -> KvRestorer {
        KvRestorer::new()
    }

    fn digest(&self) -> u128 {
        self.digest_of_keys().wrapping_add(self.sources.digest())
            ^ self.sharding.as_ref().map_or(0, |it| it.digest())
    }

    fn take_garbage(&mut self) -> Option<Box<dyn Any + Send>> {
        self.garbage.take()
    }

    #[inline]
    fn run_command(
        &mut self,
        context: Context,
        command: &[u8],
        recipient: Recipient,
        out: &mut Vec<u8>,
    ) -> Option<Answer> {
        self.understands(command).then(|| match recipient {
            Recipient::Session => {
                self.apply(context, command, out);
                Answer::Appended
            }
            Recipient::Connection => self.apply_in_pieces(context, command, true, out),
            Recipient::Nobody => self.apply_in_pieces(context, command, false, out),
        })
    }

    #[inline]
    fn run_query(&self, context: Context, query: &[u8], may_stream: bool, out: &mut Vec<u8>) -> Answer {
        if may_stream {
            self.query_in_pieces(context, query, out)
        } else {
            self.query_or_share(context, query, out).into()
        }
    }

    #[inline]
    fn hooks(&self) -> &dyn Hooks {
        self
    }

    #[inline]
    fn hooks_mut(&mut self) -> &mut dyn Hooks {
        self
    }
}

impl KvStore {
    #[inline]
    /// Applies a command, whose queries are skipped unless its reply `is_awaited`. A long reply is streamed.
    pub fn apply_in_pieces(
        &mut self,
        context: Context,
        command: &[u8],
        is_awaited: bool,
        out: &mut Vec<u8>,
    ) -> Answer {
        run(self, context, command, if is_awaited { Asker::InChunks } else { Asker::Nobody }, out)
    }

    pub(crate) fn query_or_share(&self, context: Context, query: &[u8], out: &mut Vec<u8>) -> Option<Bytes> {
        match answer_get(self, query, false, out) {
            Some(Answer::Shared(reply)) => return Some(reply),
            Some(_) => {}
            None => self.query(context, query, out),
        }
        None
    }

    #[inline]
    /// Answers a query. A long reply is streamed.
    pub fn query_in_pieces(&self, context: Context, query: &[u8], out: &mut Vec<u8>) -> Answer {
        let answer =
            answer_get(self, query, true, out).or_else(|| answer_listings(self, context, query, out));
        answer.unwrap_or_else(|| {
            self.query(context, query, out);
            Answer::Appended
        })
    }

    pub(crate) fn words(command: &[u8]) -> Vec<Bytes> {
        if command.len() < 1 << 20 { words(command) } else { first_args(command) }
    }

    #[inline]
    pub(crate) fn is_script(command: &[u8]) -> bool {
        scripted::is_script(command)
    }

    pub(crate) fn awaits(command: &[u8], visit: &mut dyn FnMut(&[u8], u64)) {
        blocking::awaits(command, visit);
    }

    pub(crate) fn feeds(command: &[u8], visit: &mut dyn FnMut(&[u8])) {
        if command.len() <= LONG_COMMAND {
            blocking::feeds(command, visit);
        }
    }

    /// Returns an independent copy of the store, which shares its memory until either changes.
    pub fn fork_state(&self) -> Option<Self> {
        Some(self.fork())
    }
}

impl Hooks for KvStore {
    /// Enables scripts at cluster version 5, and switches an empty store to ordering its keys by hash slot. A
    /// store that has keys keeps its order, because reordering would make running SCAN cursors skip keys.
    fn cluster_raised(&mut self, cluster: u16, secret: u128) {
        if cluster >= 5 && !mem::replace(&mut self.has_scripts, true) && self.is_empty() {
            self.hasher = KeyHasher::new(self.hasher.seed ^ secret);
            self.hasher.by_slot = true;
        }
    }

    fn defragment(&mut self, pass: &mut Pass) -> Walk {
        self.defragment_keys(pass)
    }

    fn size(&self) -> StateSize {
        StateSize { keys: self.len() as u64, mortal: self.expiring() as u64 }
    }

    fn usage(&self) -> Usage {
        let [hits, misses] = [&self.hits, &self.misses].map(|count| count.load(Ordering::Relaxed) as u64);
        let mut other_databases = [StateSize::default(); DATABASES - 1];
        // Fast path: this function runs after every step, and most stores use only database 0.
        if self.db(DbIndex::DEFAULT).len() < self.len() {
            for (size, db) in
                other_databases.iter_mut().zip(DbIndex::all().skip(1).map(|index| self.db(index)))
            {
                *size = StateSize { keys: db.len() as u64, mortal: db.expiring() as u64 };
            }
        }
        let mut usage = Usage::default();
        (usage.bytes, usage.is_full) = (Some(self.bytes()), self.is_full());
        (usage.hits, usage.misses, usage.expired, usage.evicted) = (hits, misses, self.expired, self.evicted);
        usage.other_databases = other_databases;
        (usage.copied, usage.unshared) = (self.copied.saturating_mul(2), self.unshared_bytes());
        [usage.scripts, usage.libraries, usage.functions] = self.sources.counts();
        usage
    }

    fn limit_memory(&mut self, limit: MemoryLimit) {
        self.set_limit(limit);
    }

    fn weigh_against_headroom(
        &self,
        command: &[u8],
        is_reply_kept: bool,
        headroom: u64,
    ) -> Result<u64, Bytes> {
        headroom::weigh(self, command, is_reply_kept, headroom)
    }

    fn refusal_of_query(&self, query: &[u8], headroom: u64) -> Option<Bytes> {
        headroom::refusal_of_read(self, query, headroom)
    }

    fn limit_scripts(&mut self, headroom: Option<u64>) {
        self.headroom = headroom;
    }

    fn evictor(&mut self) -> Option<&mut dyn Evictor> {
        if self.has(level::NOMINATIONS) { Some(self) } else { None }
    }

    fn keep_published(&mut self, events: Option<&[u8]>) {
        self.events.has_listeners = events.is_some();
        self.events.publish_only(events.and_then(Classes::parse).unwrap_or_default());
    }

    fn take_published(&mut self) -> Vec<Message> {
        self.events.tally = Default::default();
        mem::take(&mut self.events.messages)
    }

    fn limit_published(&mut self, bytes: usize) {
        self.events.most_bytes = Some(bytes);
    }

    fn has_dropped_published(&self) -> bool {
        self.events.tally.has_gap
    }

    fn keep_invalidated(&mut self, keeps: bool) {
        self.events.keep_invalidated(keeps);
    }

    fn take_invalidated(&mut self, visit: &mut dyn FnMut(Option<Bytes>, bool)) {
        let all = self.events.invalidated.iter_mut().flat_map(mem::take);
        all.for_each(|(key, is_written)| visit(key, is_written));
    }

    fn is_ready(&self, command: &[u8], is_new: bool) -> bool {
        blocking::is_ready(self, command, is_new)
    }

    fn keep_changes(&mut self, keeps: bool) {
        self.events.keep_changes(keeps);
    }

    fn take_changes(&mut self, visit: &mut dyn FnMut(Option<&[u8]>)) {
        self.events.take_changes(visit);
    }
}

/// Returns the key that a command will probably access first, for prefetching.
#[inline]
fn likely_key(command: &[u8]) -> Option<&[u8]> {
    table::first_key(command).or_else(|| match Prefix::strip(command).1.split_first()? {
        (&Expire::OPCODE, _) => Expire::key_of(command),
        (&GetEx::OPCODE, arguments) => whole::<GetEx>(arguments).ok().map(|(_, key)| key.0),
        (&effects::OPCODE, all) => table::first_key(Unpacker::new(all).field()?),
        _ => scripted::each_arg(command).nth(3),
    })
}

/// Applies the encoded command of a log entry, and dispatches it by its opcode.
#[inline(always)]
fn run(store: &mut KvStore, at: Context, command: &[u8], asker: Asker, out: &mut Vec<u8>) -> Answer {
    store.time.log_ms = at.unix_ms;
    store.idle.note_entry(at.index, at.unix_ms);
    store.has_long_elements |= command.len() > MAX_VALUE;
    if !store.has_room_for(command, out) {
        return Answer::Appended;
    }
    let done = match command.split_first() {
        Some((opcode, _)) if opcode & READ_BIT != 0 => return answer_entry(store, at, command, asker, out),
        Some((&transaction::WRITES, all)) => transaction::run(store, at, all, out),
        Some((&pipeline::WRITES, all)) => return pipeline::run(store, at, all, asker, out),
        Some((&effects::OPCODE, all)) if store.has_scripts => effects::run(store, at, all, out),
        Some((&NOMINATION, all)) if store.has(level::NOMINATIONS) => {
            store.accept_victims(all).map(|()| out.extend(b"+OK\r\n")).ok_or(Refused::Arguments(NOMINATION))
        }
        Some((&news::WRITE, all)) if store.has(level::SHARDS) => {
            shard::commands::write(store, at.index, all, out);
            Ok(())
        }
        _ => table::write(store, at, command, false, out),
    };
    done.unwrap_or_else(|refused| refused.reply(out));
    Answer::Appended
}

/// Answers a GET without copying a long value. Returns `None` if `query` is any other command.
#[inline(always)]
fn answer_get(store: &KvStore, query: &[u8], in_chunks: bool, out: &mut Vec<u8>) -> Option<Answer> {
    let (db, arguments) = match query {
        [Get::OPCODE, arguments @ ..] => (store.db(DbIndex::DEFAULT), arguments),
        _ => {
            let (prefix, query) = Prefix::split(query).filter(|(it, _)| it.level() <= store.level)?;
            (prefix.db(store), query.strip_prefix(&[Get::OPCODE])?)
        }
    };
    if !store.serves(query, out) {
        return Some(Answer::Appended);
    }
    Some(Get::answer(db, whole::<Get>(arguments).ok()?, in_chunks, out))
}

/// Answers a read that has a log entry of its own. The read is skipped if no client of this node waits for the
/// reply.
#[inline(never)]
fn answer_entry(store: &KvStore, at: Context, query: &[u8], asker: Asker, out: &mut Vec<u8>) -> Answer {
    match asker {
        Asker::Nobody => {}
        Asker::InChunks if store.has(level::LOGGED_READS) && pipeline::may_join(query) => {
            return store.query_in_pieces(at, query, out);
        }
        Asker::InChunks | Asker::Whole => store.query(at, query, out),
    }
    Answer::Appended
}

/// Answers a query whose reply may have to be streamed in chunks: a listing such as LRANGE, or a pipeline of
/// reads. Returns `None` for any other query.
#[inline(never)]
fn answer_listings(store: &KvStore, at: Context, query: &[u8], out: &mut Vec<u8>) -> Option<Answer> {
    let answer = match query.split_first()? {
        (&pipeline::READS, all) => match pipeline::answer(store, at, all, out) {
            Ok(Some(long)) => return answer_listings(store, at, long, out),
            answered => answered.map(|_| Answer::Appended),
        },
        _ => {
            let (prefix, operation, arguments) = table::find_at(query, store.level)?;
            operation.in_chunks.filter(|_| store.sharding.is_none() || store.refusal(query).is_none())?(
                prefix.db(store).at(at.now_ms),
                arguments,
                out,
            )
        }
    };
    Some(answer.unwrap_or_else(|refused| {
        refused.reply(out);
        Answer::Appended
    }))
}

/// Estimates the work of a transaction, a pipeline, a script's effects, a probe or a command with a prefix, in
/// nanoseconds.
///
/// This is a separate function for speed: if its loops were inlined, the common path for plain commands would
/// also have to save their registers.
#[inline(never)]
fn work_of_several(store: &KvStore, command: &[u8]) -> u64 {
    match command.split_first() {
        Some((&transaction::WRITES, all)) => transaction::work(store, all),
        Some((&transaction::READS, all)) => headroom::work_of_reads(store, all),
        Some((&pipeline::WRITES, all)) => pipeline::work_of_writes(all),
        Some((&pipeline::READS, all)) => fields(all).map(|read| store.work(read)).sum(),
        Some((&effects::OPCODE, all)) => effects::work(store, all),
        Some((&(news::WRITE | news::READ), all)) => shard::commands::work(store, all),
        Some((&blocking::PROBE, command)) => blocking::work_of_probe(command),
        Some((&transaction::WATCH, query)) => table::work(store, query),
        _ => table::work(store, command),
    }
}

/// Estimates the work of a command when the store or the command contains very long values, so that even one
/// element may take long to copy. The estimate needs key lookups, which are not worth their cost in the usual
/// case.
#[cold]
fn work_beside_long_values(store: &KvStore, command: &[u8]) -> u64 {
    let cost = |packed| table::cost_now(store, packed, u64::MAX).max(work_of_long_element(store, packed));
    match command.split_first() {
        _ if command.len() > MAX_VALUE => 4 * command.len() as u64,
        Some((&(pipeline::WRITES | pipeline::READS), all)) => {
            fields(all).map(cost).fold(0, u64::saturating_add)
        }
        Some((&(transaction::WRITES | transaction::READS), all)) if command.len() <= LONG_COMMAND => {
            let each = transaction::unpack(all, store.level).into_iter().flat_map(|it| it.commands);
            each.map(|it| work_of_long_element(store, it)).fold(work_of_several(store, command), u64::max)
        }
        _ => work_of_several(store, command).max(cost(command)),
    }
}

/// Estimates the work of handling the longest element in the command's first key, or in a key that the command
/// blocks on. The ordinary estimates assume an element of average size, and would miss it.
fn work_of_long_element(store: &KvStore, command: &[u8]) -> u64 {
    let (db, mut longest) = (Prefix::strip(command).0.db(store), 0);
    let mut look = |key: &[u8]| {
        let collection = db.peek(key).and_then(|entry| entry.value().as_collection());
        longest = longest.max(collection.map_or(0, |it| it.long_element()));
    };
    table::first_key(command).into_iter().for_each(&mut look);
    blocking::awaits(command, &mut |topic, _| look(&topic[1..]));
    2 * longest as u64
}

/// Returns the name and the first key of an encoded command, followed by `...`. This works even if the end of
/// `packed` is cut off.
fn first_args(packed: &[u8]) -> Vec<Bytes> {
    let name = match packed.first().map(|opcode| opcode & !READ_BIT) {
        Some(transaction::WRITES | scripted::TRANSACTION) => "EXEC",
        Some(pipeline::WRITES) => "PIPELINE",
        _ => table::find(packed).map_or("EVAL", |(_, operation, _)| operation.name),
    };
    [Some(name.as_bytes()), table::first_key(packed), Some(b"...")]
        .into_iter()
        .flatten()
        .map(Bytes::copy_from_slice)
        .collect()
}

/// Decodes an encoded command into its name and arguments.
///
/// Several commands can have the same encoding, such as INCR and INCRBY. In that case the most general command
/// is returned. A transaction decodes to just `EXEC`, and a pipeline to just `PIPELINE`. The result is empty if
/// this build does not know the command.
pub fn words(packed: &[u8]) -> Vec<Bytes> {
    let argv = match packed.split_first() {
        Some((&(transaction::WRITES | transaction::READS), all)) => {
            transaction::unpack(all, KvStore::LEVEL).map(|_| Argv::of("EXEC"))
        }
        Some((&(pipeline::WRITES | pipeline::READS), all)) => {
            pipeline::unpack(all).map(|_| Argv::of("PIPELINE"))
        }
        Some((&transaction::WATCH, query)) if table::find(query).is_some() => return words(query),
        Some((&(news::WRITE | news::READ), _)) => Some(Argv::of("SHARD")),
        Some((&NOMINATION, _)) => Some(Argv::of("EVICT")),
        Some((&effects::OPCODE, _)) => Some(Argv::of("EVAL")),
        _ if scripted::is_script(packed) => return scripted::shown(packed),
        _ => table::find(packed).and_then(|(_, operation, arguments)| (operation.argv)(arguments)),
    };
    argv.map(|argv| argv.0).unwrap_or_default()
}
