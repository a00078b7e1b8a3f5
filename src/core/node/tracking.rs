//! Tells clients that cache values when their keys change: CLIENT TRACKING.
//!
//! A key is registered *before* its read starts, and the next change that this node applies uses the registration up.
//! That change may be older than the value, if the leader has answered the read. The invalidation is then needless,
//! and never missing, because the connection repeats it behind the reply.
//!
//! A node that lags or is cut off applies no changes, and its clients would not notice. So it passes barriers of its
//! own. If none has confirmed its state for an election timeout and a half, it invalidates everything.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::{Action, Actions, Garbage, Node};
use crate::budget;
use crate::pubsub::Interest;
use crate::replica::{self, Request, StateMachine, Tag};
use crate::time::Micros;

/// What a registration counts besides its key.
const PER_KEY: usize = 96;
/// So many barriers start within the time for which a value may be stale.
const PROBES: u64 = 6;
/// A step that would need more lookups and copies, each of about 50 ns, invalidates everything instead.
const MOST_WORK: usize = 256 << 10;
const WORK_OF_PUSH: usize = 8;

/// Keys or prefixes, each with a connection, and whether that has registered it only once.
type Table = BTreeMap<(Bytes, u64), bool>;
/// Connections, each with keys to invalidate.
type Told = Vec<(u64, Vec<Bytes>)>;

fn connections(table: &Table, name: Bytes) -> impl Iterator<Item = u64> {
    table.range((name.clone(), 0)..=(name, u64::MAX)).map(|((_, connection), _)| *connection)
}

#[derive(Debug, Default)]
pub(super) struct Tracking {
    /// The prefixes of each connection, and whether it skips its own writes.
    clients: BTreeMap<u64, (Vec<Bytes>, bool)>,
    /// Those of a connection that is gone stay until their keys change.
    readers: Table,
    pub(super) bytes: usize,
    /// The different keys of the readers.
    keys: usize,
    prefixes: Table,
    /// The lengths that prefixes have had.
    lengths: BTreeSet<usize>,
    /// No client holds a value that was replaced before this time.
    fresh_at: Micros,
    /// The last barriers, with their starts.
    probes: VecDeque<(Tag, Micros)>,
    pub(super) wake_at: Micros,
}

impl Tracking {
    fn unregister(&mut self, entry: &(Bytes, u64)) {
        if self.readers.remove(entry).is_some() {
            self.bytes -= entry.0.len() + PER_KEY;
            self.keys -= usize::from(connections(&self.readers, entry.0.clone()).next().is_none());
        }
    }

    fn register(&mut self, entry: &(Bytes, u64)) {
        self.keys += usize::from(connections(&self.readers, entry.0.clone()).next().is_none());
        if *self.readers.entry(entry.clone()).and_modify(|once| *once = false).or_insert(true) {
            self.bytes += entry.0.len() + PER_KEY;
        }
    }

    /// Invalidates some registrations behind `newest`, while there are too many.
    fn shrink<S: StateMachine>(
        &mut self,
        newest: &(Bytes, u64),
        (most_keys, memory_budget): (usize, budget::MemoryBudget),
        mut tries: usize,
        out: &mut Actions<S>,
    ) {
        while (self.bytes > memory_budget.soft(budget::TRACKED) || (self.keys > most_keys && tries > 0))
            && let Some(victim) = self
                .readers
                .range(newest..)
                .nth(1)
                .or(self.readers.first_key_value())
                .map(|(it, _)| it.clone())
        {
            tries = tries.saturating_sub(1);
            self.unregister(&victim);
            out.push(Action::Invalidate { connection: victim.1, keys: Some(vec![victim.0]) });
        }
    }

    /// Who has to hear of these keys, each of which may come with its writer. `None` if that is too much for a step.
    fn affected(&mut self, changes: BTreeMap<Bytes, Option<u64>>) -> Option<Told> {
        let (mut told, mut by_prefix, mut work) = (Told::new(), BTreeMap::<_, Vec<_>>::new(), MOST_WORK);
        for (key, writer) in changes {
            // The writer stays registered: it may have read the key behind its write.
            let skipped = writer.filter(|it| self.clients.get(it).is_some_and(|(_, skips_own)| *skips_own));
            let (hears, copy) = (|connection: &u64| Some(*connection) != skipped, 1 + key.len() / 64);
            for connection in connections(&self.readers, key.clone()).filter(hears).collect::<Vec<_>>() {
                work = work.checked_sub(WORK_OF_PUSH + copy)?;
                self.unregister(&(key.clone(), connection));
                // A connection that has switched to prefixes hears no more of its earlier reads.
                if self.clients.get(&connection).is_some_and(|(prefixes, _)| prefixes.is_empty()) {
                    told.push((connection, vec![key.clone()]));
                }
            }
            for prefix in self.lengths.range(..=key.len()).map(|len| key.slice(..*len)) {
                work = work.checked_sub(1)?;
                for connection in connections(&self.prefixes, prefix.clone()).filter(hears) {
                    work = work.checked_sub(copy)?;
                    by_prefix.entry((connection, prefix.clone())).or_default().push(key.clone());
                }
            }
        }
        told.extend(by_prefix.into_iter().map(|((connection, _), keys)| (connection, keys)));
        Some(told)
    }

    fn invalidate_all<S: StateMachine>(&mut self, now: Micros, out: &mut Actions<S>) {
        self.clients.keys().for_each(|&connection| out.push(Action::Invalidate { connection, keys: None }));
        out.push(Action::Discard(Garbage::Leftovers(Box::new(mem::take(&mut self.readers)))));
        (self.bytes, self.keys, self.fresh_at) = (0, 0, now);
    }

    /// Returns whether the barrier was one of its own.
    pub(super) fn confirm(&mut self, tag: Tag) -> bool {
        let probe = self.probes.iter().find(|(own, _)| *own == tag);
        probe.inspect(|(_, start)| self.fresh_at = self.fresh_at.max(*start)).is_some()
    }
}

/// The numbers of the connections that track keys, of their registrations, and of their prefixes.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct Tracked {
    pub clients: usize,
    pub items: usize,
    pub keys: usize,
    pub prefixes: usize,
}

impl<S: StateMachine> Node<S> {
    /// Sets how many different keys its clients may cache. Beyond that, some are invalidated.
    pub fn limit_tracked_keys(&mut self, most: usize) {
        self.max_tracked_keys = most;
    }

    #[doc(hidden)]
    pub fn tracked(&self) -> Tracked {
        self.tracking.as_ref().map_or(Tracked::default(), |it| Tracked {
            clients: it.clients.len(),
            items: it.readers.len(),
            keys: it.keys,
            prefixes: it.prefixes.len(),
        })
    }

    #[cold]
    pub(super) fn observe(&mut self, connection: u64, interest: Interest, out: &mut Actions<S>) {
        match (interest, &mut self.tracking) {
            (Interest::Leaving(topic), _) => self.subscriptions.uncount(connection, topic),
            (Interest::Track { prefixes, skips_own }, tracking) => {
                let it = tracking.get_or_insert_with(|| {
                    Box::new(Tracking { fresh_at: self.now.mono, ..Tracking::default() })
                });
                it.lengths.extend(prefixes.iter().map(Bytes::len));
                it.prefixes.extend(prefixes.iter().map(|prefix| ((prefix.clone(), connection), true)));
                it.clients.insert(connection, (prefixes, skips_own));
            }
            (Interest::Read(keys), Some(it)) => {
                for entry in keys.into_iter().map(|key| (key, connection)) {
                    it.register(&entry);
                    it.shrink(&entry, (self.max_tracked_keys, self.memory_budget), 2, out);
                }
            }
            (Interest::Unread(keys), Some(it)) => {
                for entry in keys.into_iter().map(|key| (key, connection)) {
                    if it.readers.get(&entry) == Some(&true) {
                        it.unregister(&entry);
                    }
                }
            }
            (Interest::Untrack, Some(it)) => {
                let (prefixes, _) = it.clients.remove(&connection).unwrap_or_default();
                prefixes.into_iter().for_each(|prefix| _ = it.prefixes.remove(&(prefix, connection)));
                if let Some(unused) = self.tracking.take_if(|it| it.clients.is_empty()) {
                    out.push(Action::Discard(Garbage::Leftovers(unused)));
                    self.member.iter_mut().for_each(|member| member.replica.keep_invalidated(false));
                }
            }
            (Interest::Read(_) | Interest::Unread(_) | Interest::Untrack, None) => {}
        }
    }

    /// What the replica's last step has invalidated, or `None` for everything. Call it before the writers are answered.
    #[cold]
    pub(super) fn invalidations(&mut self, switches_before: u64) -> Option<Told> {
        let replica = &mut self.member.as_mut()?.replica;
        let (all, mut changes) = (replica.take_invalidated(), BTreeMap::new());
        if replica.switches() != switches_before {
            return None;
        }
        for (key, tag) in (all.len() * WORK_OF_PUSH <= MOST_WORK).then_some(all)? {
            let writer = tag.and_then(|tag| self.requests.writer(tag));
            let known = changes.entry(key?).or_insert(writer);
            *known = writer.filter(|_| *known == writer);
        }
        self.tracking.as_mut()?.affected(changes)
    }

    #[cold]
    pub(super) fn invalidate(&mut self, told: Option<Told>, out: &mut Actions<S>) {
        match told {
            Some(told) => told
                .into_iter()
                .for_each(|(connection, keys)| out.push(Action::Invalidate { connection, keys: Some(keys) })),
            None => self.tracking.iter_mut().for_each(|it| it.invalidate_all(self.now.mono, out)),
        }
    }

    /// Starts the next barrier, and invalidates everything if the earlier ones are overdue.
    pub(super) fn check_freshness(&mut self, out: &mut Actions<S>) {
        let (now, bound) = (self.now.mono, self.config.raft.election_timeout.saturating_mul(3) / 2);
        let Some(it) = self.tracking.as_mut().filter(|it| it.wake_at <= now) else { return };
        planted!("silent-node-keeps-its-caches" => it.fresh_at = now);
        if now - it.fresh_at >= bound {
            it.invalidate_all(now, out);
        }
        it.shrink(&Default::default(), (self.max_tracked_keys, self.memory_budget), 4096, out);
        let (tag, deadline) = (self.requests.tag(), now.saturating_add(bound));
        it.probes.truncate(PROBES as usize);
        it.probes.push_front((tag, now));
        it.wake_at = now.saturating_add(bound.div_ceil(PROBES)).min(it.fresh_at.saturating_add(bound));
        self.inbox.push(replica::Event::Request {
            tag,
            client: u64::MAX,
            deadline,
            request: Request::Barrier,
        });
    }
}
