//! The *mover*: the state machine at a group's leader that carries out the group's planned slot migrations.
//!
//! For each migration, the mover measures some slots, offers them to the target, sends the cached scripts,
//! releases the slots, sends their keys in batches, records the handover, and removes the keys.
//!
//! The next step always follows from the replicated shard table, so a new leader continues where the old leader
//! stopped. A mover reads only committed keys of released slots, which no client can change. The mover of a
//! deposed leader therefore does no harm.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::gossip_message::{Failures, GossipMessage, Stopwatch};
use super::{AdminCommand, Epoch, GroupId, Move, Slots, Table};
use crate::codec::resp::Value;
use crate::command::Call;
use crate::kv::{KeyBatch, KvStore, Sha, level};
use crate::replica::{Replica, StateMachine};
use crate::shard_table::moves::Cursor;
use crate::shard_table::news::{self, Kind, Offer, Piece, Scripts, Text};
use crate::shard_table::order::Change;
use crate::shard_table::slots::slot_at;
use crate::time::Micros;

/// The time after which the mover resubmits an admin command whose effect has not appeared in the shard table.
const REPEAT: Micros = 250_000;

/// The maximum delay between the end of one migration and the start of the next.
const LONGEST_REST: Micros = 1_000_000;

/// The delay between two retries once the failures have become persistent.
const LONG_PAUSE: Micros = 1_000_000;

/// If this much time has passed between two steps of the mover, the store's log time may be equally out of
/// date, which would distort migrated TTLs. The mover then issues a read to advance the log time, and waits for
/// `CLOCK_READ`.
const STANDSTILL: Micros = 2_000_000;
const CLOCK_READ: Micros = 100_000;

const UNREADABLE: &str = "it cannot read the keys that it gets";

/// An action that a [`Mover`] asks its driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MigrationStep {
    /// Submit this command to the mover's own group. The reply can be ignored.
    Call(Call),
    /// Send this request to the target group of the migration.
    Letter(GossipMessage),
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// The mover is adding up the key sizes of the first slots in the plan. `bytes` is the total so far, and
    /// `place` is the key position at which to continue.
    Measuring {
        head: (Slots, GroupId),
        place: u64,
        bytes: u64,
    },
    Offering(Slots, GroupId),
    /// The target has accepted the slots, and the mover sends the cached scripts before releasing them. The
    /// `Sha` is that of the last script sent so far.
    Sharing(Slots, GroupId, Option<Sha>),
    Releasing(Slots, GroupId),
    Sending(Box<Sending>),
    Delivered(Move),
}

#[derive(Debug)]
struct Sending {
    of: Move,
    cursor: Cursor,
    key_batch: KeyBatch,
    /// The chunk at the cursor and the chunk after it. The second element is empty if the first is the last
    /// chunk of the batch.
    chunks: [Vec<u8>; 2],
}

/// The state machine that migrates a group's slots to other groups. It runs at the leader. Create a new
/// instance for each term.
#[derive(Debug)]
pub struct Mover {
    chunk_bytes: usize,
    most_slots: u16,
    stage: Stage,
    /// The shard table's era (the epoch of the last repair) when `stage` was reached. A repair resets the
    /// stage.
    era: Epoch,
    /// `shared` holds the scripts that each target group has received. `sharing` holds the scripts in the
    /// request that is in flight.
    shared: BTreeMap<GroupId, BTreeSet<Sha>>,
    sharing: Vec<Sha>,
    /// The last shard table for which there was nothing to do. Steps are skipped until the table changes.
    settled: Option<Arc<Table>>,
    last_order: Option<(AdminCommand, Micros)>,
    awaits_answer: bool,
    paused_until: Micros,
    wake_at: Option<Micros>,
    failures: Failures,
    /// Counts how often the target has asked for the current batch of keys again after it had received all
    /// chunks of the batch.
    restarts: Failures,
    stopwatch: Stopwatch,
    stepped_at: Option<Micros>,
    /// Whether the mover must first issue a read to advance the store's log time. Migrated TTLs are computed
    /// relative to that time.
    lacks_time: bool,
    /// The time at which the current migration began.
    began: Option<Micros>,
    sent_bytes: u64,
}

impl Default for Mover {
    fn default() -> Self {
        Self::new(256 << 10).with_most_slots(512)
    }
}

impl Mover {
    /// Creates a mover. `chunk_bytes` is the approximate size of one migration, and of each log entry that
    /// carries its keys. A slot that is larger than this is migrated alone.
    pub fn new(chunk_bytes: usize) -> Self {
        let (stage, settled, last_order, wake_at, failures, began) = Default::default();
        Self {
            chunk_bytes,
            most_slots: u16::MAX,
            stage,
            era: 0,
            shared: BTreeMap::new(),
            sharing: Vec::new(),
            restarts: Failures::default(),
            stopwatch: Stopwatch::default(),
            stepped_at: None,
            settled,
            last_order,
            awaits_answer: false,
            paused_until: 0,
            wake_at,
            failures,
            lacks_time: false,
            began,
            sent_bytes: 0,
        }
    }

    /// Limits one migration to `count` slots, but at least 1. The commands for all slots of a migration wait
    /// until it ends.
    ///
    /// The default mover uses 512, so a target that fails during a migration makes at most 3 % of all slots
    /// unavailable.
    #[must_use]
    pub fn with_most_slots(self, count: u16) -> Self {
        Self { most_slots: count.max(1), ..self }
    }

    /// Returns whether a leader may [step](Self::step) its mover, which is the case once it has applied an
    /// entry of its own term.
    ///
    /// Until then, the store's log time dates from before the election. For example, after an outage of 20 s,
    /// keys that were migrated with that time would live 20 s too long.
    pub fn may_run<S: StateMachine>(replica: &Replica<S>) -> bool {
        replica.applied().term == replica.status().term
    }

    /// Returns the time at which `step` must be called again if nothing else happens before.
    pub fn wake_at(&self) -> Option<Micros> {
        self.wake_at
    }

    /// Returns the reason why the migration is stuck, if the target has accepted nothing for several seconds.
    pub fn stall(&self) -> Option<&str> {
        self.failures.lasting.as_deref().or(self.restarts.lasting.as_deref())
    }

    /// Advances the migration, and returns the next action for the driver, if there is any. Call this whenever
    /// the store has changed, after each answer, and at [`wake_at`](Self::wake_at).
    pub fn step(&mut self, now: Micros, store: &KvStore) -> Option<MigrationStep> {
        let has_stood_still = self.stepped_at.replace(now).is_some_and(|last| now >= last + STANDSTILL);
        if has_stood_still && store.shard_table().is_some_and(|it| it.moves.outgoing.is_some()) {
            (self.paused_until, self.lacks_time) = (self.paused_until.max(now + CLOCK_READ), true);
        }
        self.wake_at = Some(self.paused_until).filter(|until| now < *until);
        if core::mem::take(&mut self.lacks_time) {
            return Some(MigrationStep::Call(Kind::Table.call(&[], false)));
        }
        let table = store
            .shard_table()
            .filter(|it| !self.settled.as_ref().is_some_and(|old| Arc::ptr_eq(old, it)))?;
        if self.awaits_answer || self.wake_at.is_some() || table.is_frozen() {
            return None;
        }
        if core::mem::replace(&mut self.era, table.era) != table.era {
            // Start over after a repair. The target may be a different cluster now, or may keep old keys of the
            // slots that it had accepted.
            (self.stage, self.shared, self.restarts) = Default::default();
        }
        self.sent_bytes = self.sent_bytes.max(table.moves.sent_bytes);
        if let Some(outgoing) = table.moves.outgoing {
            self.began.get_or_insert(now);
            return self.send(now, store, table, outgoing);
        }
        if let Some(place) = store.first_foreign_key() {
            return self.order(now, table.order(Change::Sweep(place, self.sent_bytes)));
        }
        if let Some(began) = self.began.take() {
            // Rest for as long as the migration took, up to `LONGEST_REST`. A migration also delays commands
            // for other slots, whose replies queue behind a waiting command on the same connection.
            (self.paused_until, self.stage) = (now + (now - began).min(LONGEST_REST), Stage::Idle);
            self.wake_at = Some(self.paused_until);
            (self.failures, self.restarts) = Default::default();
            return None;
        }
        let Some(&head) = table.moves.plan.first() else {
            (self.settled, self.stage, self.failures) =
                (Some(table.clone()), Stage::Idle, Failures::default());
            return None;
        };
        let is_head = |slots: Slots, to| (slots.0, to) == (head.0.0, head.1) && slots.1 <= head.0.1;
        match self.stage {
            Stage::Sharing(slots, to, after) if is_head(slots, to) => {
                self.share_scripts(now, store, table, to, after).or_else(|| {
                    self.stage = Stage::Releasing(slots, to);
                    self.order(now, table.order(Change::Release(slots, to)))
                })
            }
            Stage::Releasing(slots, to) if is_head(slots, to) => {
                self.order(now, table.order(Change::Release(slots, to)))
            }
            Stage::Measuring { head: known, place, bytes } if known == head => {
                self.measure(now, store, table, head, (place, bytes))
            }
            _ => self.measure(now, store, table, head, (*head.0.places().start(), 0)),
        }
    }

    /// Returns a step that submits `order` to the mover's own group, unless the same admin command was
    /// submitted less than `REPEAT` ago.
    fn order(&mut self, now: Micros, order: AdminCommand) -> Option<MigrationStep> {
        self.last_order.take_if(|(last, due)| *last != order || *due <= now);
        let migration_step = self.last_order.is_none().then(|| MigrationStep::Call(order.call()));
        self.wake_at = Some(self.last_order.get_or_insert((order, now + REPEAT)).1);
        migration_step
    }

    fn post(
        &mut self,
        now: Micros,
        table: &Table,
        to: GroupId,
        kind: Kind,
        body: Vec<u8>,
    ) -> Option<MigrationStep> {
        let address = self.failures.address_in(table.groups.get(&to)?);
        self.awaits_answer = true;
        Some(MigrationStep::Letter(GossipMessage {
            to,
            address,
            kind,
            body,
            writes: true,
            timeout: self.stopwatch.start(now),
        }))
    }

    /// Returns a request with the next cached scripts that the target lacks, so that `EVALSHA` works there.
    /// Returns `None` when no scripts are left to send.
    ///
    /// Each migration makes one pass over the scripts, in the order of their hashes. Clients that keep creating
    /// new scripts therefore cannot delay a migration forever.
    fn share_scripts(
        &mut self,
        now: Micros,
        store: &KvStore,
        table: &Table,
        to: GroupId,
        after: Option<Sha>,
    ) -> Option<MigrationStep> {
        let (shared, mut texts, mut bytes) = (self.shared.entry(to).or_default(), Vec::new(), 0);
        shared.retain(|sha| store.sources.get(sha).is_some());
        self.sharing.clear();
        let scripts = store.sources.scripts().filter(|_| store.level() >= level::SAFE_REPAIRS);
        for (sha, shelf, text) in scripts.filter(|(sha, ..)| Some(**sha) > after && !shared.contains(*sha)) {
            self.sharing.push(*sha);
            texts.push(Text(shelf as u8, text.to_vec()));
            bytes += text.len();
            if bytes >= self.chunk_bytes {
                break;
            }
        }
        let scripts = Some(Scripts { to: table.address_of(to), texts }).filter(|it| !it.texts.is_empty())?;
        self.post(now, table, to, Kind::Scripts, news::encode(&scripts))
    }

    /// Chooses the slots of the next migration by measuring about `chunk_bytes` of keys in each step. Once the
    /// slots are chosen, returns the offer for the target.
    fn measure(
        &mut self,
        now: Micros,
        store: &KvStore,
        table: &Table,
        head: (Slots, GroupId),
        (place, mut bytes): (u64, u64),
    ) -> Option<MigrationStep> {
        let ((mut slots, to), most) = (head, self.chunk_bytes as u64);
        slots.1 = slots.1.min(slots.0.saturating_add(self.most_slots - 1));
        // Only the first non-empty slot can take several steps to measure. When continuing such a slot, end the
        // migration's range with it.
        slots.1 = if bytes > 0 { slot_at(place) } else { slots.1 };
        let (sizes, mut next) = store.sizes(place..=*slots.places().end(), most);
        for (nth, (slot, size)) in sizes.into_iter().enumerate() {
            if nth > 0 && bytes + size >= most {
                (slots.1, next) = (slot - 1, None);
                break;
            }
            bytes += size;
            if next.is_some_and(|it| slot_at(it) > slot) && bytes >= most {
                (slots.1, next) = (slot, None);
            }
        }
        if let Some(place) = next {
            (self.stage, self.wake_at) = (Stage::Measuring { head, place, bytes }, Some(now));
            return None;
        }
        self.stage = Stage::Offering(slots, to);
        let offer = Offer {
            to: table.address_of(to),
            bytes,
            level: store.level(),
            digests: table.groups[&table.own].digests,
            details: (store.level() >= level::SAFE_REPAIRS)
                .then(|| (slots, [store.bytes(), store.lasting_bytes()])),
        };
        self.post(now, table, to, Kind::Offer, news::encode(&offer))
    }

    /// Continues the migration `of`, whose slots have been released. Returns the next chunk of keys for the
    /// target, or the handover command once the target has all keys.
    fn send(&mut self, now: Micros, store: &KvStore, table: &Table, of: Move) -> Option<MigrationStep> {
        let mut sending = match core::mem::take(&mut self.stage) {
            Stage::Delivered(it) if it == of => {
                self.stage = Stage::Delivered(of);
                return self.order(now, table.order(Change::Handover(of)));
            }
            Stage::Sending(it) if it.of == of && it.cursor.chunks > 0 => it,
            Stage::Sending(it) if it.of == of => self.pack(store, of, it.cursor.place),
            _ => self.pack(store, of, *of.slots.places().start()),
        };
        let Sending { cursor, key_batch, chunks: [bytes, next], .. } = &mut *sending;
        if next.is_empty() {
            *next = key_batch.read(self.chunk_bytes);
        }
        let last = next.is_empty().then_some(key_batch.last);
        let chunk = Piece {
            to: table.address_of(of.to),
            from: table.own,
            of,
            cursor: *cursor,
            last,
            time: store.clock(),
        };
        let body = [&news::encode(&chunk)[..], bytes].concat();
        self.stage = Stage::Sending(sending);
        self.post(now, table, of.to, Kind::Piece, body)
    }

    fn pack(&self, store: &KvStore, of: Move, place: u64) -> Box<Sending> {
        let mut key_batch = store.pack(place..=*of.slots.places().end(), self.chunk_bytes as u64);
        // Let the first chunk be 50 % larger. The last key of a batch takes it past `chunk_bytes`, and that
        // small excess is rarely worth another round trip.
        let chunks = [key_batch.read(self.chunk_bytes + self.chunk_bytes / 2), Vec::new()];
        Box::new(Sending { of, cursor: Cursor::at(place), key_batch, chunks })
    }

    /// Handles the target's reply to the mover's last request, or the error text if the request failed.
    pub fn answered(&mut self, now: Micros, answer: Result<Value, String>) {
        self.awaits_answer = false;
        self.stopwatch.stop(now, answer.is_ok());
        let receipt = answer.and_then(|it| {
            it.text().and_then(|it| news::decode(it)).ok_or(super::gossip_message::UNLIKE.into())
        });
        let receipt: Option<Cursor> = match receipt {
            Ok(receipt) => receipt,
            Err(why) => {
                return (self.paused_until, self.lacks_time) =
                    (self.failures.add(now, &why, LONG_PAUSE), true);
            }
        };
        self.failures.end();
        match &mut self.stage {
            Stage::Offering(slots, to) => self.stage = Stage::Sharing(*slots, *to, None),
            Stage::Sharing(_, to, after) => {
                *after = self.sharing.last().copied();
                self.shared.entry(*to).or_default().extend(self.sharing.drain(..));
            }
            Stage::Sending(it) => {
                self.sent_bytes = self.sent_bytes.saturating_add(it.chunks[0].len() as u64);
                let next = Cursor { chunks: it.cursor.chunks + 1, ..it.cursor };
                match receipt {
                    None => self.stage = Stage::Delivered(it.of),
                    Some(cursor) if cursor == next => {
                        (it.cursor, it.chunks[0]) = (next, core::mem::take(&mut it.chunks[1]))
                    }
                    Some(cursor) => {
                        if cursor.place != it.cursor.place {
                            self.restarts.end();
                        } else if it.chunks[1].is_empty() {
                            // The target has received the whole batch and asks for it again. A deposed leader's
                            // chunks can cause that once. If it keeps happening, it must be reported to the
                            // operator as a stall.
                            self.paused_until = self.restarts.add(now, UNREADABLE, LONG_PAUSE);
                        }
                        it.cursor = Cursor::at(cursor.place);
                    }
                }
            }
            Stage::Idle | Stage::Measuring { .. } | Stage::Releasing(..) | Stage::Delivered(_) => {}
        }
    }
}
