//! The *mover*: the state machine at a group's leader that carries out the group's planned slot migrations.
//!
//! # The problem
//!
//! Each *group* is a Raft cluster with its own log, and no entry can be committed in two logs atomically. A
//! migration must still hand over both the keys and the responsibility for them. Meanwhile either leader may
//! fail, messages may be lost, repeated or late, and the operator's command may be interrupted.
//!
//! Quorate solves this without a coordinator. Each group keeps a *shard table* in its replicated state, which
//! says for each slot which group holds it, and with which *epoch*. A slot's epoch grows with each migration,
//! so of two claims the newer is always known. A group's table is authoritative for its own slots. What it
//! says about other groups is a hint: a wrong hint costs a client one more redirect, and never a write.
//!
//! The source first stops serving the slot, then copies its keys, and the target starts serving when it has
//! the last of them. Every step is an entry in one of the two logs. The mover reads the table to find the
//! next step, so a new leader continues where the old one stopped. A mover reads only committed keys of
//! released slots, which no client can change, so the mover of a deposed leader does no harm.
//!
//! ```text
//! source's log                              target's log
//! PLAN
//!                          ─── OFFER ───►   checks that it can take the keys
//! RELEASE   commands wait  ─── PIECE ───►   stores a chunk of keys
//!                          ─── PIECE ───►   stores the last chunk, and serves the slot
//! HANDOVER  clients get MOVED     ◄───
//! SWEEP     removes the keys
//! ```
//!
//! # A migration, step by step
//!
//! Group 0 holds slot 12182 at epoch 4. The slot contains the key `foo`, and enough other keys to need two
//! batches. Group 0 is in term 3, and group 1 in term 8. Entries that do not concern the migration are left
//! out.
//!
//! 1. An operator runs `quorate shard move 12182 --to 1`. Group 0 commits the plan at index 500, and still
//!    serves the slot.
//! 2. The mover measures the slot and offers it to group 1, which commits the offer at index 900 and accepts.
//!    The mover also sends the cached scripts, so that `EVALSHA` will work there.
//! 3. Group 0 commits the release at index 510: slot 12182 goes to group 1 at epoch 5. From this entry on,
//!    group 0 runs no command for the slot, so no client can change its keys.
//! 4. A client sends `GET foo` to a follower of group 0. The store refuses it, and the connection holds the
//!    reply back.
//! 5. The mover sends the first batch of keys. Group 1 commits it at index 910, and answers with its
//!    *cursor*, the position up to which it has all keys.
//! 6. The leader of group 0 crashes. The leader of term 4 finds the release in its table, and its mover sends
//!    the first batch again. Group 1 commits that at index 920, ignores the keys, and answers with its
//!    cursor.
//! 7. The mover sends the second batch, from the cursor on. Group 1 commits it at index 930. It is the last
//!    batch, so the same entry makes group 1 the holder at epoch 5.
//! 8. Group 0 commits the handover at index 530. The waiting client gets `MOVED 12182` with an address of
//!    group 1, and reads `foo` there.
//! 9. Group 0 removes its copy of the keys, from index 540 on, a bounded number in each entry. The other
//!    groups learn of epoch 5 from group 1's gossip.
//!
//! Between entry 510 of group 0 and entry 930 of group 1, no group serves the slot. To keep that time short,
//! a plan is carried out as many small migrations, each of a few slots or of one large slot.
//!
//! # The rules
//!
//! Parentheses name the other files that enforce or test a rule, and the planted bugs that remove it.
//!
//! ## At the source
//!
//! **1. Only the holder gives a slot away.** A plan may come from an operator's outdated map. A group drops
//! from the plan every slot that it does not serve. (`shard_table/moves.rs`; `foreign-slots-are-released`)
//!
//! **2. The store checks a command's slot when the command runs.** A write may pass the connection before the
//! release and enter the log after it. If it ran, it could change a key that was already copied, and would be
//! lost. (`kv/shard/serving.rs`; `leaving-slot-is-served`)
//!
//! **3. A group has one outgoing migration at a time.** The table has one record for it. A second release
//! would replace that record, and the source would serve the first slots again, possibly together with their
//! target. (`shard_table/moves.rs`; `second-move-replaces-the-first`)
//!
//! **4. The source keeps the keys until it knows that the target serves them.** A sweep may be repeated or
//! late, so it removes only keys that the table assigns to another group at that moment.
//! (`shard_table/moves.rs`; `leaving-keys-are-swept`)
//!
//! A migration only goes forward, and no timeout ends it. A source that hears nothing cannot know whether the
//! target has committed the last batch and is serving. So if the target is down, the slot stays unavailable
//! until the target returns, or until an operator gives the target up. The offer makes this rare: before the
//! release, the target shows that it can commit, and that it has enough memory and the same feature level,
//! users and functions. After that, no limit refuses the keys.
//!
//! ## At the target
//!
//! A batch is a small snapshot of a store that has only those keys. A long batch travels in several chunks,
//! which wait in the target's replicated state until the last one arrives. `kv/shard/arrival.rs` enforces the
//! next five rules.
//!
//! **5. The target accepts a chunk only at its cursor.** Otherwise it answers with the cursor, as in step 6.
//! A repeated or late chunk, even from a deposed leader, can thus neither skip keys nor move the cursor back to
//! an earlier batch. (`piece-ignores-the-cursor`)
//!
//! **6. A batch counts only if its chunks fit together.** An old and a new leader may both be sending, and
//! their chunks may belong to different batches. The target then asks for the batch again.
//! (`torn-parcel-counts`)
//!
//! **7. The target serves the slots only after the last batch.** Before that, a client would find keys
//! missing, and a later batch could overwrite the client's writes. (`target-serves-before-the-last-piece`)
//!
//! **8. The target ignores the chunks of a migration that has ended.** It recognizes them by their epoch.
//! Clients may have changed the keys since. (`late-piece-begins-a-move-again`)
//!
//! **9. A slot cannot return to a group that still has old keys of it.** The old keys would mix with the
//! arriving ones, and keys that were deleted elsewhere would reappear. (`slots-return-to-old-keys`)
//!
//! ## Between groups
//!
//! **10. A claim replaces only a claim with a lower epoch.** Gossip may arrive late, and must not take a slot
//! from its present holder. (`shard_table/slots.rs`; `hint-overrules-a-newer-epoch`)
//!
//! **11. TTLs are converted to the target's clock, and expired keys stay behind.** Each group has its own log
//! time, so the source's numbers mean nothing at the target. A key whose date has passed at the source must
//! not come back at a target whose clock is behind. (`kv/store/key_batch.rs`; `lifetimes-move-unshifted`,
//! `dead-keys-move-along`)
//!
//! **12. An arriving key counts as written by the entry that brings it.** `WATCH` compares log indexes, and
//! an index of another group's log could match by chance. The arrival also ends each `WATCH` of a missing key
//! in the slot, because the key may have been created and deleted elsewhere. (`kv/store/key_batch.rs`,
//! `kv/shard/commands.rs`; `moved-key-keeps-its-version`, `watch-overlooks-another-group`)
//!
//! ## For clients
//!
//! **13. A command for a migrating slot waits, and then gets one `MOVED`.** Client libraries fail on
//! `TRYAGAIN`, and an early `MOVED` would lead to a target that sends the client back. The client gets
//! `TRYAGAIN` only if the wait reaches its limit or the migration is stuck.
//! (`gateway/connection/admission/slots.rs`; `redirect-does-not-wait`)
//!
//! **14. A release wakes the blocked commands.** No push will reach their keys in this group any more, so
//! they must be redirected too. (`kv/shard/commands.rs`; `release-wakes-no-waiter`)
//!
//! **15. A session is consulted before the slot is checked, and remembers a refusal.** Sessions do not
//! migrate. The retry of a `ONCE` that ran before the release must get its stored reply, because after a
//! redirect it would run again. And a late copy of a refused write must not run when the slot has come back.
//! (`gateway/connection/admission/slots.rs`, `src/core/replica/session.rs`;
//! `slot-is-checked-before-the-session`, `session-forgets-a-refusal`)
//!
//! # The rejected alternatives
//!
//! **Copying the keys while the source still serves them** would shorten the wait for a large slot. But the
//! source would have to send the writes that happen during the copy as well. That needs a way to take a
//! migration back, and a hold on all writes of the group. With keys that cannot change, any leader can send
//! any batch again at any time. The price is that the wait grows with the size of the slot, which is why
//! large slots move only with `--long-pause`.
//!
//! **Letting the operator's tool drive the migration,** as is traditional in Redis Cluster, needs less code
//! in the server. But a tool that dies in the middle leaves a slot half migrated until somebody repairs it.
//! Here the plan is in the log, and goes on without the tool.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::gossip_message::{Failures, GossipMessage, Stopwatch};
use super::{AdminCommand, Epoch, GroupId, Move, Slots, Table};
use crate::command::Call;
use crate::kv::{KeyBatch, KvStore, Sha};
use crate::redis::resp::Value;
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
        let scripts = store.sources.scripts();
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
            details: Some((slots, [store.bytes(), store.lasting_bytes()])),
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
