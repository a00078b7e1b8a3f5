//! Implements `CLIENT TRACKING`: tells clients that cache values when their keys change.
//!
//! A key is registered *before* its read starts. The next change to the key that this node applies sends an
//! invalidation and removes the registration. If the leader answered the read, that change may be older than
//! the value that the client gets. The connection then repeats the invalidation after the reply, so the client
//! may drop a value needlessly, but never keeps a value that is not tracked.
//!
//! A node that lags or is partitioned applies no changes, and its clients would serve stale values without
//! noticing. The node therefore submits barriers regularly: requests that complete once it has applied
//! everything committed. If no barrier has confirmed its state for 1.5 election timeouts, it invalidates all
//! keys of all clients.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::Listeners;
use crate::budget;
use crate::node::context::Context;
use crate::node::outbox::Outbox;
use crate::node::{Action, Garbage};
use crate::redis::pubsub::Interest;
use crate::replica::{self, Request, StateMachine, Tag};
use crate::time::Micros;

/// The memory overhead that is counted for each tracked key, in bytes, in addition to the key's length.
const PER_KEY: usize = 96;
/// The number of barriers that are started within the staleness limit of 1.5 election timeouts, to confirm that
/// this node is up to date.
const PROBES: u64 = 6;
/// The work limit for the invalidations of one step, in lookups and copies of about 50 ns each. A step that
/// would exceed it invalidates all keys of all clients instead.
const MOST_WORK: usize = 256 << 10;
const WORK_OF_PUSH: usize = 8;

/// The registrations, as pairs of a key or prefix and a connection id. The value is `true` if the connection
/// has registered the key only once, so that cancelling that read may remove the registration.
type Table = BTreeMap<(Bytes, u64), bool>;
/// The invalidations to send: pairs of a connection id and the keys that its client must drop.
type Told = Vec<(u64, Vec<Bytes>)>;

fn connections(table: &Table, name: Bytes) -> impl Iterator<Item = u64> {
    table.range((name.clone(), 0)..=(name, u64::MAX)).map(|((_, connection), _)| *connection)
}

/// The keys and prefixes that this node's clients track, and the state of the check that this node is up to
/// date.
#[derive(Debug, Default)]
pub(in crate::node) struct Tracking {
    /// For each tracking connection: the prefixes that it tracks, and whether it skips invalidations for its
    /// own writes (`NOLOOP`).
    clients: BTreeMap<u64, (Vec<Bytes>, bool)>,
    /// The keys that each connection has read and may have cached. The entries of a closed connection stay
    /// until their keys change.
    readers: Table,
    pub(super) bytes: usize,
    /// The number of distinct keys in `readers`.
    keys: usize,
    prefixes: Table,
    /// The lengths of all prefixes that have ever been registered. A changed key is matched by looking up its
    /// prefix of each length.
    lengths: BTreeSet<usize>,
    /// The last time at which the clients' caches were known to be current: no client holds a value that was
    /// overwritten before this time.
    fresh_at: Micros,
    /// The tags and start times of the latest barriers that check whether this node is up to date, newest
    /// first.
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

    /// Evicts registrations while the table exceeds its limits, and sends an invalidation for each.
    ///
    /// The byte budget is always enforced. The limit of `most_keys` distinct keys causes at most `tries`
    /// evictions per call. Each victim is the registration that follows `newest` in key order, wrapping around
    /// at the end, so the key that was just read is not the first to go.
    fn shrink<S: StateMachine>(
        &mut self,
        newest: &(Bytes, u64),
        (most_keys, memory_budget): (usize, budget::MemoryBudget),
        mut tries: usize,
        out: &mut Outbox<S>,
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

    /// Returns the invalidations to send for `changes`, and removes the registrations that they use up.
    /// `changes` maps each changed key to the local connection that wrote it, if known.
    ///
    /// Returns `None` if the work would exceed `MOST_WORK`. The caller then invalidates everything.
    fn affected(&mut self, changes: BTreeMap<Bytes, Option<u64>>) -> Option<Told> {
        let (mut told, mut by_prefix, mut work) = (Told::new(), BTreeMap::<_, Vec<_>>::new(), MOST_WORK);
        for (key, writer) in changes {
            // A writer that skips its own invalidations (`NOLOOP`) keeps its registration, because it may have
            // read and cached the key after its write.
            let skipped = writer.filter(|it| self.clients.get(it).is_some_and(|(_, skips_own)| *skips_own));
            let (hears, copy) = (|connection: &u64| Some(*connection) != skipped, 1 + key.len() / 64);
            for connection in connections(&self.readers, key.clone()).filter(hears).collect::<Vec<_>>() {
                work = work.checked_sub(WORK_OF_PUSH + copy)?;
                self.unregister(&(key.clone(), connection));
                // Do not notify a connection that has closed or has switched to tracking prefixes since it read
                // the key.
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

    fn invalidate_all<S: StateMachine>(&mut self, now: Micros, out: &mut Outbox<S>) {
        self.clients.keys().for_each(|&connection| out.push(Action::Invalidate { connection, keys: None }));
        out.push(Action::Discard(Garbage::Leftovers(Box::new(mem::take(&mut self.readers)))));
        (self.bytes, self.keys, self.fresh_at) = (0, 0, now);
    }

    /// Returns whether the completed barrier `tag` was submitted by `check_freshness`. If so, records that this
    /// node was up to date at the time when the barrier started.
    pub(in crate::node) fn confirm(&mut self, tag: Tag) -> bool {
        let probe = self.probes.iter().find(|(own, _)| *own == tag);
        probe.inspect(|(_, start)| self.fresh_at = self.fresh_at.max(*start)).is_some()
    }
}

/// Statistics of `CLIENT TRACKING`: the numbers of tracking connections, registrations, distinct keys and
/// prefixes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tracked {
    /// The connections that track keys.
    pub clients: usize,
    /// The pairs of a key and a connection.
    pub items: usize,
    /// The distinct keys.
    pub keys: usize,
    /// The pairs of a prefix and a connection.
    pub prefixes: usize,
}

impl Listeners {
    pub(in crate::node) fn tracked(&self) -> Tracked {
        self.tracking.as_ref().map_or(Tracked::default(), |it| Tracked {
            clients: it.clients.len(),
            items: it.readers.len(),
            keys: it.keys,
            prefixes: it.prefixes.len(),
        })
    }

    /// Returns whether any client tracks keys.
    #[inline]
    pub(in crate::node) const fn is_tracking(&self) -> bool {
        self.tracking.is_some()
    }

    /// Returns the memory of the tracked keys, in bytes.
    #[cfg(feature = "sim")]
    pub(in crate::node) fn tracked_bytes(&self) -> usize {
        self.tracking.as_ref().map_or(0, |it| it.bytes)
    }

    /// Closes the connections of all clients that track keys, because this node forgets what they have cached.
    pub(in crate::node) fn dismiss_tracking<S: StateMachine>(&mut self, out: &mut Outbox<S>) {
        let clients = self.tracking.take().into_iter().flat_map(|it| it.clients.into_keys());
        clients.for_each(|connection| out.push(Action::Dismiss { connection }));
    }

    /// Applies a change in what `connection` wants to be notified of. The tracking table is created for the
    /// first tracking client, and dropped after the last.
    #[cold]
    pub(in crate::node) fn observe<S: StateMachine>(
        &mut self,
        connection: u64,
        interest: Interest,
        cx: &mut Context<'_, S>,
    ) {
        match (interest, &mut self.tracking) {
            // The node has passed this on to its requests.
            (Interest::Revoked, _) => {}
            (Interest::Leaving(topic), _) => self.subscriptions.uncount(connection, topic),
            (Interest::Track { prefixes, skips_own }, tracking) => {
                let it = tracking.get_or_insert_with(|| {
                    Box::new(Tracking { fresh_at: cx.node.now.mono, ..Tracking::default() })
                });
                it.lengths.extend(prefixes.iter().map(Bytes::len));
                it.prefixes.extend(prefixes.iter().map(|prefix| ((prefix.clone(), connection), true)));
                it.clients.insert(connection, (prefixes, skips_own));
            }
            (Interest::Read(keys), Some(it)) => {
                for entry in keys.into_iter().map(|key| (key, connection)) {
                    it.register(&entry);
                    it.shrink(&entry, (cx.node.options.max_tracked_keys, cx.node.memory_budget), 2, cx.out);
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
                    cx.out.push(Action::Discard(Garbage::Leftovers(unused)));
                    cx.member.iter_mut().for_each(|member| member.replica.keep_invalidated(false));
                }
            }
            (Interest::Read(_) | Interest::Unread(_) | Interest::Untrack, None) => {}
        }
    }

    /// Returns the invalidations that the replica's last step has caused. Returns `None` if all keys must be
    /// invalidated, for example because a snapshot has replaced the state or too many keys have changed.
    ///
    /// Call this before the step's writes are answered, because `writer` looks up the connection that wrote a key
    /// among the unanswered writes.
    #[cold]
    pub(in crate::node) fn invalidations<S: StateMachine>(
        &mut self,
        switches_before: u64,
        writer: impl Fn(Tag) -> Option<u64>,
        cx: &mut Context<'_, S>,
    ) -> Option<Told> {
        let replica = &mut cx.member.as_mut()?.replica;
        let (all, mut changes) = (replica.take_invalidated(), BTreeMap::new());
        if replica.switches() != switches_before {
            return None;
        }
        for (key, tag) in (all.len() * WORK_OF_PUSH <= MOST_WORK).then_some(all)? {
            let writer = tag.and_then(&writer);
            let known = changes.entry(key?).or_insert(writer);
            *known = writer.filter(|_| *known == writer);
        }
        self.tracking.as_mut()?.affected(changes)
    }

    #[cold]
    pub(in crate::node) fn invalidate<S: StateMachine>(
        &mut self,
        told: Option<Told>,
        cx: &mut Context<'_, S>,
    ) {
        match told {
            Some(told) => told.into_iter().for_each(|(connection, keys)| {
                cx.out.push(Action::Invalidate { connection, keys: Some(keys) })
            }),
            None => self.tracking.iter_mut().for_each(|it| it.invalidate_all(cx.node.now.mono, cx.out)),
        }
    }

    /// Bounds how long clients can cache stale values if this node falls behind.
    ///
    /// When its timer is due, this invalidates all keys if no barrier has confirmed this node's state within
    /// 1.5 election timeouts. It then trims the table to its limits and starts the next barrier.
    pub(in crate::node) fn check_freshness<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let (now, bound) = (cx.node.now.mono, cx.node.config.raft.election_timeout.saturating_mul(3) / 2);
        let Some(it) = self.tracking.as_mut().filter(|it| it.wake_at <= now) else { return };
        planted!("silent-node-keeps-its-caches" => it.fresh_at = now);
        if now - it.fresh_at >= bound {
            it.invalidate_all(now, cx.out);
        }
        it.shrink(
            &Default::default(),
            (cx.node.options.max_tracked_keys, cx.node.memory_budget),
            4096,
            cx.out,
        );
        let (tag, deadline) = (cx.out.tag(), now.saturating_add(bound));
        it.probes.truncate(PROBES as usize);
        it.probes.push_front((tag, now));
        it.wake_at = now.saturating_add(bound.div_ceil(PROBES)).min(it.fresh_at.saturating_add(bound));
        cx.out.inbox.push(replica::Event::Request {
            tag,
            client: u64::MAX,
            deadline,
            request: Request::Barrier,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a table in which each of `clients` has read `key`, and skips its own writes if its flag is set.
    fn read_by(clients: &[(u64, bool)], key: &Bytes) -> Tracking {
        let mut tracking = Tracking::default();
        for &(connection, skips_own) in clients {
            tracking.clients.insert(connection, (Vec::new(), skips_own));
            tracking.register(&(key.clone(), connection));
        }
        tracking
    }

    #[test]
    fn change_is_told_once_to_each_open_reader_except_a_writer_that_skips_its_own() {
        let key = Bytes::from("key");
        let mut tracking = read_by(&[(1, true), (2, false), (3, false)], &key);
        tracking.clients.remove(&3);
        for (writer, told) in [(1, vec![2]), (2, vec![1]), (2, vec![])] {
            let expected = told.into_iter().map(|connection| (connection, vec![key.clone()])).collect();
            assert_eq!(tracking.affected([(key.clone(), Some(writer))].into()), Some(expected));
        }
    }

    #[test]
    fn invalidations_that_exceed_the_work_of_a_step_are_given_up() {
        let longest = (MOST_WORK / 16 - WORK_OF_PUSH - 1) * 64;
        let clients = Vec::from_iter((0..16).map(|connection| (connection, false)));
        for (len, is_told) in [(longest, true), (longest + 64, false)] {
            let key = Bytes::from(vec![0; len]);
            assert_eq!(read_by(&clients, &key).affected([(key, None)].into()).is_some(), is_told);
        }
    }
}
