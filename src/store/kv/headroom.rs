//! Decides whether a write fits into the memory that the cluster's nodes have left, which is their *headroom*.
//!
//! Memory differs between nodes, so the state machine cannot refuse a write for it. The leader asks here before
//! a write enters the log (`src/core/replica/redis/headroom.rs`), and a script asks before each of its calls.
//!
//! A write takes memory in two ways. What it *adds* stays, and must fit into the headroom. Its reply, its
//! working memory and its copies pass, and may exceed the headroom by [`SPARE`]. A node without any headroom
//! thus still takes deletions, small transactions and small scripts.
//!
//! Copies arise because a transaction with a checkpoint, and every script, keeps the old data until it ends.
//! For example, deleting 50,000 of a million keys changes two thirds of the leaves of the key tree, and so
//! takes more than 100 MiB before it frees anything. The same `DEL` on its own changes the leaves in place.

use alloc::collections::BTreeMap;
use core::mem;

use bytes::Bytes;

use super::batches::transaction;
use super::encoding::{Footprint, Meter, OperationSpec, Run, fields, heavy_if_large};
use super::scripts::effects::{self, Effects};
use super::scripts::scripted;
use super::store::{Db, DbIndex, KvStore, PAGED_FROM};
use super::{Returns, table};
use crate::budget::SPARE;

pub(crate) const DOES_NOT_FIT: &str = "OOM the command would not fit into the memory of a node, and nothing was \
    done: work in smaller steps, add memory, or delete keys outside transactions and scripts";

const READ_DOES_NOT_FIT: &str = "OOM the read might not fit into the memory that this node has left: read the \
    data in parts, for example with SSCAN or ZRANGE";

/// The bytes that the first change of a key copies: its leaf, and its share of the inner nodes and the expiry
/// index.
const PATH_OF_KEY: u64 = 6 << 10;

/// The bytes that the first change of a collection copies: one leaf, and the inner nodes above it.
const PATH_OF_ELEMENT: u64 = 8 << 10;

/// For each byte that a write leaves unused in the allocator's pages, it rewrites this many bytes of leaves. That makes
/// 125 bytes for each element that it removes. The defragmenter frees them, but cannot run within one write.
const REWRITTEN_PER_WASTED: u64 = 32;

/// The most keys that are looked up for one transaction, which takes about 50 ms of the leader's event loop. A
/// longer transaction is assumed to copy all data.
const MOST_LOOKUPS: usize = 1 << 16;

/// The bytes of a reply that a session may keep even without any headroom. Sessions have a budget of their own.
const SHORT_REPLY: u64 = 4 << 10;

/// The bytes that a script holds for each of its writes, besides two copies of the encoded write.
const PER_EFFECT: u64 = 64;

/// The bytes that a script holds for each of its arguments, besides the argument itself.
const PER_ARGUMENT: u64 = 96;

/// The memory that the commands of one log entry take together.
#[derive(Debug)]
pub(in crate::kv) struct Tally {
    headroom: u64,
    /// The sum of the commands' footprints. Of their working memory, only the largest counts.
    sum: Footprint,
    /// Present if a checkpoint or a fork shares the data.
    copies: Option<Copies>,
    /// For the database and the hash of each long string that has been patched, the bytes of its filled pages.
    filled: BTreeMap<(DbIndex, u64), u64>,
    /// Whether the last command has changed a key that the entry has not created itself.
    has_changed_older_key: bool,
}

/// What the commands have to copy, because they change shared data. Nothing is copied twice.
#[derive(Debug)]
struct Copies {
    /// The bytes that copying the rest of the key tree, and all values, would take at most.
    tree_left: u64,
    values_left: u64,
    /// For the database and the hash of each changed key, the bytes of its value that are still shared, or
    /// `None` if the entry has created the key.
    shared: BTreeMap<(DbIndex, u64), Option<u64>>,
}

impl Copies {
    fn of(store: &KvStore) -> Self {
        let tree_left = store.bytes().min(store.len() as u64 * Footprint::KEY_IN_TREE as u64);
        Self { tree_left, values_left: allocated(store.bytes()), shared: BTreeMap::new() }
    }

    /// Returns the bytes that a change of `key` copies, and whether the key is older than the entry. `wanted`
    /// is what the command may copy of all its values, and shrinks by the share of this key.
    fn change(&mut self, db: Db<'_>, place: u64, key: &[u8], wanted: &mut u64) -> (u64, bool) {
        let (mut of_tree, mut of_path) = (0, 0);
        let shared = self.shared.entry((db.index(), place)).or_insert_with(|| {
            let value = db.peek(key).map(|entry| entry.value());
            of_tree = take(&mut self.tree_left, PATH_OF_KEY);
            of_path = value.and_then(|it| it.as_collection()).map_or(0, |_| PATH_OF_ELEMENT);
            value.map(|it| allocated(it.size() as u64))
        });
        let Some(shared) = shared else { return (of_tree, false) };
        let of_path = take(shared, of_path);
        let of_elements = take(shared, *wanted);
        *wanted -= of_elements;
        (of_tree + take(&mut self.values_left, of_path + of_elements), true)
    }
}

/// Subtracts at most `most` from `left`, and returns what it has subtracted.
fn take(left: &mut u64, most: u64) -> u64 {
    let taken = most.min(*left);
    *left -= taken;
    taken
}

/// Returns the bytes that the allocator needs for values that `maxmemory` counts as `size` bytes.
const fn allocated(size: u64) -> u64 {
    size.saturating_add(size / 2)
}

impl Tally {
    /// Returns a tally for commands that change the data in place.
    fn in_place(headroom: u64) -> Self {
        Self {
            headroom,
            sum: Footprint::default(),
            copies: None,
            filled: BTreeMap::new(),
            has_changed_older_key: false,
        }
    }

    /// Returns a tally for commands that run while a checkpoint or a fork shares the data of `store`.
    pub(in crate::kv) fn sharing(store: &KvStore, headroom: u64) -> Self {
        Self { copies: Some(Copies::of(store)), ..Self::in_place(headroom) }
    }

    fn peak(&self) -> u64 {
        self.sum.peak().saturating_add(self.sum.copied)
    }

    fn has_room_for(&self, further: u64) -> bool {
        self.sum.added <= self.headroom
            && self.peak().saturating_add(further) <= self.headroom.saturating_add(SPARE)
    }

    /// Counts an encoded command, and returns its footprint.
    fn count<'a>(&mut self, store: &KvStore, meter: &mut Meter<'a>, packed: &'a [u8]) -> Footprint {
        let Some((prefix, operation, arguments)) = table::find(packed) else { return Footprint::default() };
        meter.select(prefix.index());
        let mut footprint = footprint(meter, operation, arguments);
        if footprint.filled > 0 {
            _ = (operation.keys)(arguments, &mut |key| {
                let filled = self.filled.entry((prefix.index(), store.hasher.place(key))).or_default();
                let len = (meter.len(key) + arguments.len()).next_multiple_of(PAGED_FROM) as u64;
                let further = footprint.filled.min(len.saturating_sub(*filled));
                *filled += further;
                footprint.added = footprint.added.saturating_add(further);
            });
        }
        if footprint.copied / REWRITTEN_PER_WASTED > SPARE / 8 && !operation.grows {
            let mut size = 0_usize;
            _ = (operation.keys)(arguments, &mut |key| size = size.saturating_add(meter.size(key)));
            let wasted = (footprint.copied / REWRITTEN_PER_WASTED).min(size as u64 / 2);
            footprint.working = footprint.working.saturating_add(wasted);
        }
        self.sum = self.sum.and(footprint);
        // A command without keys, such as FLUSHDB, changes them all.
        self.has_changed_older_key = true;
        if let (Some(copies), Run::Write(_)) = (&mut self.copies, &operation.run) {
            let (mut wanted, mut keys, mut older_keys) = (footprint.copied, 0, 0);
            _ = (operation.keys)(arguments, &mut |key| {
                let (copied, is_older) = if copies.shared.len() < MOST_LOOKUPS {
                    copies.change(prefix.db(store), store.hasher.place(key), key, &mut wanted)
                } else {
                    (take(&mut copies.tree_left, PATH_OF_KEY) + take(&mut copies.values_left, wanted), true)
                };
                self.sum.copied += copied;
                keys += 1;
                older_keys += usize::from(is_older);
            });
            self.has_changed_older_key = keys == 0 || older_keys > 0;
        }
        footprint
    }

    /// Counts a command that a script is about to run on its fork `store`. Returns the bytes that the command
    /// may add, or `None` if the script would not fit.
    pub(in crate::kv) fn admit_call(
        &mut self,
        store: &KvStore,
        packed: &[u8],
        is_write: bool,
    ) -> Option<u64> {
        let footprint = self.count(store, &mut Meter::of(store.db(DbIndex::DEFAULT)), packed);
        if is_write {
            self.sum.copied += 2 * packed.len() as u64 + PER_EFFECT;
        }
        // The fork may still exist when the real state applies the effects, so the added data counts twice.
        let fits = self.has_room_for(self.sum.added);
        // The interpreter takes each reply, and has a limit of its own.
        self.sum.reply = 0;
        fits.then_some(footprint.added)
    }

    /// Counts the encoded request of a script, and returns whether it fits. The interpreter has a copy of the
    /// arguments, and each call copies them twice more before it can be weighed.
    pub(in crate::kv) fn admit_request(&mut self, packed: &[u8]) -> bool {
        let arguments = scripted::each_arg(packed).count() as u64;
        self.sum.working = self.sum.working.max(3 * packed.len() as u64 + arguments * PER_ARGUMENT);
        self.has_room_for(0)
    }

    /// Corrects the estimate for the script's last call, which was admitted to add `estimate` bytes. The call
    /// has changed the size of the data from `before` to `after`.
    ///
    /// A script that overwrites the same key a million times thus adds it only once. What a script deletes is
    /// freed only if the script has created it, because the real state still has all else.
    pub(in crate::kv) fn settle(&mut self, estimate: u64, before: u64, after: u64) {
        let freed = if self.has_changed_older_key { 0 } else { before.saturating_sub(after) };
        let unused = estimate.saturating_sub(after.saturating_sub(before));
        self.sum.added = self.sum.added.saturating_sub(unused).saturating_sub(freed);
    }

    /// Counts `bytes` that a script has stored outside the keys, and returns whether the script still fits.
    pub(in crate::kv) fn admit_bytes(&mut self, bytes: usize) -> bool {
        self.sum.added = self.sum.added.saturating_add(bytes as u64);
        self.has_room_for(0)
    }
}

/// Returns the footprint of an operation, and records in `meter` what it may write.
fn footprint<'a>(meter: &mut Meter<'a>, operation: &OperationSpec, arguments: &'a [u8]) -> Footprint {
    if let Run::Read(_) = operation.run {
        return (operation.footprint)(meter, arguments, Footprint::default());
    }
    // A write that hands out data builds nothing that a later command could copy. XREADGROUP would record its
    // entries again at each call.
    let hands_out = !operation.grows && (operation.returns)(arguments) != Returns::Status;
    let mut stored = meter.without_writes();
    let cost = (operation.cost)(if hands_out { &mut stored } else { &mut *meter }, arguments);
    (operation.footprint)(meter, arguments, Footprint::usual(arguments.len(), cost, operation.grows))
}

/// Returns the tally of a transaction of reads, given the bytes after its opcode.
fn weigh_reads(store: &KvStore, packed: &[u8], headroom: u64) -> Tally {
    let (mut tally, mut meter) = (Tally::in_place(headroom), Meter::of(store.db(DbIndex::DEFAULT)));
    for command in transaction::parts(packed).into_iter().flat_map(|(_, commands)| commands) {
        tally.count(store, &mut meter, command);
    }
    tally
}

/// Estimates the work of a transaction of reads, given the bytes after its opcode. It is heavy if it must be weighed.
pub(in crate::kv) fn work_of_reads(store: &KvStore, packed: &[u8]) -> u64 {
    heavy_if_large(transaction::work(store, packed), || weigh_reads(store, packed, u64::MAX).peak())
}

/// Returns the reply that refuses an encoded read, or a transaction of reads, if it might not fit into `headroom`. A read
/// that streams its reply always fits.
pub(in crate::kv) fn refusal_of_read(store: &KvStore, packed: &[u8], headroom: u64) -> Option<Bytes> {
    let (tally, error) = match packed.split_first() {
        Some((&transaction::READS, all)) => {
            (weigh_reads(store, all, headroom), transaction::discarded(READ_DOES_NOT_FIT))
        }
        _ if table::find(packed)?.1.in_chunks.is_some() => return None,
        _ => {
            let mut tally = Tally::in_place(headroom);
            tally.count(store, &mut Meter::of(store.db(DbIndex::DEFAULT)), packed);
            (tally, READ_DOES_NOT_FIT.into())
        }
    };
    (!tally.has_room_for(0)).then(|| alloc::format!("-{error}\r\n").into())
}

/// Returns whether an encoded write may add data, although `maxmemory` never refuses it. `EXPIRE` is an
/// example.
pub(crate) fn may_add_unchecked(packed: &[u8]) -> bool {
    table::find(packed).is_some_and(|(_, operation, arguments)| {
        !operation.grows && footprint(&mut Meter::worst(), operation, arguments).added > 0
    })
}

/// Returns the bytes that applying `packed` may take. If they do not fit into `headroom`, returns a command
/// that only replies with an error. A reply that a session keeps counts as added data.
///
/// A pipeline always fits, because its commands are short and it has no single reply that could refuse them.
/// While memory is short, a connection sends each command that [may add data](may_add_unchecked) on its own.
pub(in crate::kv) fn weigh(
    store: &KvStore,
    packed: &[u8],
    is_reply_kept: bool,
    headroom: u64,
) -> Result<u64, Bytes> {
    let (mut tally, mut meter) = (Tally::in_place(headroom), Meter::of(store.db(DbIndex::DEFAULT)));
    let (mut is_transaction, mut checked) = (false, 0);
    match packed.split_first() {
        // The script was checked call by call, so only its reply is new. That is its last field.
        Some((&effects::OPCODE, all)) => {
            fields(all).take(MOST_LOOKUPS).for_each(|effect| _ = tally.count(store, &mut meter, effect));
            let reply = fields(all).last().filter(|_| is_reply_kept).map_or(0, <[u8]>::len);
            checked = tally.sum.added;
            tally.sum = Footprint { reply: reply as u64, ..Footprint::default() };
        }
        Some((&transaction::WRITES, all)) => {
            (tally, is_transaction) = (weigh_transaction(store, all, headroom), true);
        }
        Some(_) | None => _ = tally.count(store, &mut meter, packed),
    }
    if is_reply_kept && tally.sum.reply > SHORT_REPLY {
        let reply = mem::take(&mut tally.sum.reply);
        tally.sum.added = tally.sum.added.saturating_add(reply);
    }
    // Only the effects of a script can carry an error into the log.
    if tally.has_room_for(0) || !store.has_scripts {
        return Ok(tally.peak().saturating_add(checked));
    }
    let error = if is_transaction { &transaction::discarded(DOES_NOT_FIT) } else { DOES_NOT_FIT };
    Err(Effects::default().finish(alloc::format!("-{error}\r\n").as_bytes()))
}

/// Counts the commands of a transaction, given the bytes after its opcode. Stops as soon as they do not fit.
fn weigh_transaction(store: &KvStore, packed: &[u8], headroom: u64) -> Tally {
    let db = store.db(DbIndex::DEFAULT);
    let (mut tally, mut meter) = if transaction::needs_checkpoint(store, packed) {
        (Tally::sharing(store, headroom), Meter::of_transaction(db))
    } else {
        (Tally::in_place(headroom), Meter::of(db))
    };
    let Some((_, mut commands)) = transaction::parts(packed) else { return tally };
    let mut left = packed.len();
    for command in commands.by_ref().take(MOST_LOOKUPS) {
        tally.count(store, &mut meter, command);
        left -= command.len();
        if !tally.has_room_for(0) {
            return tally;
        }
    }
    if commands.next().is_some() {
        // Assume that the other commands are like the first.
        let counted = (packed.len() - left) as u64;
        let scale = |bytes: u64| bytes.saturating_mul(packed.len() as u64) / counted.max(1);
        let most = tally.copies.as_ref().map_or(0, |it| it.tree_left + it.values_left);
        tally.sum.copied = scale(tally.sum.copied).min(tally.sum.copied + most);
        (tally.sum.added, tally.sum.reply) = (scale(tally.sum.added), scale(tally.sum.reply));
    }
    tally
}
