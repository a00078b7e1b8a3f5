//! Drives the plan of a group, at its leader.
//!
//! The table says what is to be done, so the next leader goes on. A mover reads only committed keys of released slots,
//! which no client can change. So one that was deposed does no harm.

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

/// An order that the table does not show is repeated after this time.
const REPEAT: Micros = 250_000;

/// The longest rest between two moves.
const LONGEST_REST: Micros = 1_000_000;

/// The pause between two tries once failures last.
const LONG_PAUSE: Micros = 1_000_000;

/// After a gap of this length between two steps, the store's time may be that old. A read then advances it, and the
/// mover waits for `CLOCK_READ`.
const STANDSTILL: Micros = 2_000_000;
const CLOCK_READ: Micros = 100_000;

const UNREADABLE: &str = "it cannot read the keys that it gets";

/// What a [`Mover`] asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MigrationStep {
    /// A command for its own group. The reply does not matter.
    Call(Call),
    /// A request to the target.
    Letter(GossipMessage),
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// Adds up the head of the plan: the bytes of the keys before a place.
    Measuring {
        head: (Slots, GroupId),
        place: u64,
        bytes: u64,
    },
    Offering(Slots, GroupId),
    /// The target has accepted the slots, and gets the scripts first. With the last one that was looked at.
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
    /// The piece at the cursor, and the next one, which is empty behind the last.
    chunks: [Vec<u8>; 2],
}

/// The state machine that moves the slots of a group. Make a new one for each term.
#[derive(Debug)]
pub struct Mover {
    chunk_bytes: usize,
    most_slots: u16,
    stage: Stage,
    /// The era of the table when the stage was reached.
    era: Epoch,
    /// The scripts that each target has received, and those in the letter that is under way.
    shared: BTreeMap<GroupId, BTreeSet<Sha>>,
    sharing: Vec<Sha>,
    /// The table with which nothing was left to do.
    settled: Option<Arc<Table>>,
    last_order: Option<(AdminCommand, Micros)>,
    awaits_answer: bool,
    paused_until: Micros,
    wake_at: Option<Micros>,
    failures: Failures,
    /// The times that the target has asked for the present keys again, after it had received all of them.
    restarts: Failures,
    stopwatch: Stopwatch,
    stepped_at: Option<Micros>,
    /// Whether a read has to advance the time of the store, by which lifetimes travel.
    lacks_time: bool,
    /// When the present move began.
    began: Option<Micros>,
    sent_bytes: u64,
}

impl Default for Mover {
    fn default() -> Self {
        Self::new(256 << 10).with_most_slots(512)
    }
}

impl Mover {
    /// A move has about `chunk_bytes`, or one larger slot, and so has each of its entries.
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

    /// Limits the slots of one move, which pause together, to `count` and at least 1. The default mover takes 512,
    /// so a target that fails within a move stops at most 3 % of all slots.
    #[must_use]
    pub fn with_most_slots(self, count: u16) -> Self {
        Self { most_slots: count.max(1), ..self }
    }

    /// Whether a leader may [step](Self::step) its mover: it has applied an entry of its own term.
    ///
    /// Until then the store has the time from before the election. After an outage of 20 s, keys that left with
    /// that time would live 20 s too long.
    pub fn may_run<S: StateMachine>(replica: &Replica<S>) -> bool {
        replica.applied().term == replica.status().term
    }

    /// When it needs a step, if nothing else happens.
    pub fn wake_at(&self) -> Option<Micros> {
        self.wake_at
    }

    /// Why the target has taken nothing for seconds.
    pub fn stall(&self) -> Option<&str> {
        self.failures.lasting.as_deref().or(self.restarts.lasting.as_deref())
    }

    /// Call it whenever the store has changed, after each answer, and at [`wake_at`](Self::wake_at).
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
            // The target may be another cluster after a repair, or keep keys of the slots that it has accepted.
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
            // Clients of other slots wait too, behind a paused reply on their connection.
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

    /// Sends the next scripts that the target has not received, so that `EVALSHA` works there. `None` at the end.
    ///
    /// Each move passes over the scripts once, in the order of their hashes. Clients that make up ever new scripts
    /// therefore cannot hold a move up.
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

    /// Chooses the slots of the next move, a page of keys in each step, and offers them.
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
        // Only the first slot with keys takes several pages.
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
        // The last key of a parcel exceeds the size, and is mostly not worth another round trip.
        let chunks = [key_batch.read(self.chunk_bytes + self.chunk_bytes / 2), Vec::new()];
        Box::new(Sending { of, cursor: Cursor::at(place), key_batch, chunks })
    }

    /// Takes the reply to its letter, or the text of the failure.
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
                            // Once, that is the work of a deposed leader. If it repeats, the operator must see it.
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
