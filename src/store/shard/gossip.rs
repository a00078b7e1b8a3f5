//! Gossip between groups. Each leader sends the other groups its group's description (the `Group` record, or
//! *row* of the shard table), its slots, and the pub/sub messages that were published in its group.
//!
//! A leader sends only what its group has committed, and a receiver ignores what it already has. Gossip
//! messages may therefore be lost or duplicated, and it is harmless if an old and a new leader both send. At
//! most one message is in flight to each group, and a slow group does not delay the others.
//!
//! Pub/sub messages for a group that is unreachable or far behind are dropped. The next gossip message that reaches it
//! says so, and its nodes close their subscribers, as they do after any other gap.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::gossip_message::{Failures, GossipMessage, Stopwatch, UNLIKE};
use super::{Group, GroupId, Table};
use crate::command::Call;
use crate::gateway::serves;
use crate::internal::Catalog;
use crate::internal::checksum;
use crate::kv::KvStore;
use crate::node::Status;
use crate::raft::LogIndex;
use crate::redis::resp::Value;
use crate::shard_table::news::{self, Kind, News, Position, REPLACED, Report};
use crate::time::Micros;

/// The default interval between two probes. Each probe goes to the next group in round-robin order, and checks
/// that the group is reachable and has this group's current description.
const ROUND: Micros = 1_000_000;

/// The minimum interval between two requests for another group's shard table. Such requests are sent while some
/// group is unreachable, to learn its new addresses.
const INQUIRY: Micros = 1_000_000;

/// The minimum interval between two reports that a leader writes to its own log.
const REPORT: Micros = 250_000;

/// The size in bytes at which a gossip message is full, so that no further pub/sub message is added to it.
const LETTER: usize = 256 << 10;

/// The gossip sender: a state machine that runs at the leader of a group, and decides what to send to the other
/// groups. Create a new instance for each term.
#[derive(Debug, Default)]
pub struct Gossip {
    routes: BTreeMap<GroupId, Route>,
    /// The group that received the last round-robin probe, and the time at which the next probe is due.
    turn: (GroupId, Micros),
    report_at: Micros,
    /// The log index of this group's description in the shard table, if that description is out of date. `None`
    /// while it is current.
    outdated: Option<LogIndex>,
    is_replaced: bool,
    /// The interval between probes, if it differs from the default [`ROUND`].
    round: Option<Micros>,
    wake_at: Option<Micros>,
    /// `inquiry_at` is the earliest time for the next request for another group's shard table. `hearsay` is the
    /// table that the last request returned.
    inquiry_at: Micros,
    hearsay: Option<Table>,
    /// The groups that have missed pub/sub messages, because the messages were published faster than they could
    /// be relayed.
    overrun: BTreeSet<GroupId>,
}

/// The state of the gossip to one other group.
#[derive(Debug, Default)]
struct Route {
    /// What the other group is known to have: the log index of this group's description, and the position of
    /// the last relayed pub/sub message.
    told: (LogIndex, Position),
    /// Set while a gossip message is in flight. Holds the value that `told` gets if the message succeeds, and
    /// whether the message is a write rather than only a check.
    sent: Option<((LogIndex, Position), bool)>,
    /// Whether messages for the other group were dropped, and it has not been told yet.
    has_gap: bool,
    is_due: bool,
    has_answered: bool,
    /// The failures since the last success. Once they persist, the group counts as unreachable, and pub/sub
    /// messages for it are dropped.
    failures: Failures,
    paused_until: Micros,
    stopwatch: Stopwatch,
    /// The number of nodes in the other group.
    members: usize,
    /// Whether the request in flight asks for the other group's shard table.
    is_inquiring: bool,
}

impl Gossip {
    /// Sets the interval between probes to `round` microseconds, instead of one second. Each probe goes to the
    /// next group in turn.
    ///
    /// A group that has lost its data learns only from such a probe that it must not serve all slots. See
    /// [`Callers`](super::Callers).
    #[must_use]
    pub fn asking_every(self, round: Micros) -> Self {
        Self { round: Some(round), ..self }
    }

    /// Returns the time at which [`letters`](Self::letters) must be called again if nothing else happens
    /// before.
    pub fn wake_at(&self) -> Option<Micros> {
        self.wake_at
    }

    /// Returns the reachable groups that have missed pub/sub messages since the last call, and clears that set.
    pub fn take_overrun(&mut self) -> BTreeSet<GroupId> {
        core::mem::take(&mut self.overrun)
    }

    /// Returns a write that updates the description of an unreachable group, if a third group's shard table has
    /// a newer description.
    ///
    /// Two groups that change their addresses at the same time cannot reach each other, but both can still
    /// reach a third group.
    fn newer_row(&mut self, table: &Table) -> Option<Call> {
        let hearsay = self.hearsay.as_mut().filter(|it| (it.id, it.era) == (table.id, table.era))?;
        let is_newer = |id: &&GroupId| {
            hearsay
                .groups
                .get(id)
                .zip(table.groups.get(id))
                .is_some_and(|(new, old)| new.version() > old.version())
        };
        let (from, row) = hearsay.groups.remove_entry(table.unreached.keys().find(is_newer)?)?;
        let (slots, messages, keys) = Default::default();
        let news = News { from, to: table.address_of(table.own), row, slots, messages, has_gap: false, keys };
        Some(Kind::Learn.call(&news::encode(&news), true))
    }

    /// Returns a write for this group's own log if the shard table is out of date. That is the case if the
    /// table differs from the group's current description `row`, from the set of unreachable groups, or from
    /// the mover's [stall](super::Mover::stall).
    ///
    /// Call this about ten times a second.
    pub fn report(
        &mut self,
        now: Micros,
        table: &Table,
        mut row: Group,
        stall: Option<&str>,
    ) -> Option<Call> {
        let known = table.groups.get(&table.own).filter(|_| !table.is_removed)?;
        if let Some(call) = self.newer_row(table) {
            return Some(call);
        }
        let stall = stall.map(String::from);
        ((row.generation, row.index), row.has_plan) = (known.version(), known.has_plan);
        self.outdated = (row != *known).then_some(known.index);
        let why = |id: &GroupId| match self.routes.get(id) {
            Some(route) if route.has_answered || route.failures.lasting.is_some() => {
                route.failures.lasting.clone()
            }
            _ => table.unreached.get(id).cloned(),
        };
        let unreached = table.groups.keys().filter_map(|id| Some((*id, why(id)?))).collect();
        if now < self.report_at
            || (row == *known
                && row.index > 0
                && unreached == table.unreached
                && stall == table.moves.stall
                && !self.is_replaced)
        {
            return None;
        }
        self.report_at = now + REPORT;
        Some(
            Kind::Report
                .call(&news::encode(&Report { row, unreached, stall, is_replaced: self.is_replaced }), true),
        )
    }

    /// Returns the gossip messages to send now. Call this whenever the store has changed, after each answer,
    /// and after each call of `report`.
    pub fn letters(&mut self, now: Micros, store: &KvStore) -> Vec<GossipMessage> {
        self.wake_at = None;
        let Some(table) = store.shard_table().filter(|it| !it.is_removed) else { return Vec::new() };
        let (row, mut letters) = (&table.groups[&table.own], Vec::new());
        let others = || table.groups.iter().filter(|(id, _)| **id != table.own);
        let lost = store.last_lost_message();
        for (id, _) in others() {
            // The leader before this one has relayed the older messages, unless it could not reach the group.
            let has_gap = table.unreached.contains_key(id) && lost != Position::default();
            self.routes.entry(*id).or_insert_with(|| Route { told: (0, lost), has_gap, ..Route::default() });
        }
        if now >= self.turn.1
            && let Some((&next, _)) = others().find(|(id, _)| **id > self.turn.0).or(others().next())
        {
            self.turn = (next, now + self.round.unwrap_or(ROUND));
            self.routes.entry(next).or_default().is_due = true;
        }
        for (&to, group) in others() {
            let route = self.routes.entry(to).or_default();
            if route.sent.is_some() || route.is_inquiring || now < route.paused_until {
                continue;
            }
            let address = || route.failures.address_in(group);
            if route.is_due
                && route.failures.count() == 0
                && now >= self.inquiry_at
                && !table.unreached.is_empty()
            {
                let (address, timeout) = (address(), route.stopwatch.start(now));
                (route.is_inquiring, self.inquiry_at) = (true, now + INQUIRY);
                letters.push(GossipMessage {
                    to,
                    address,
                    kind: Kind::Table,
                    body: Vec::new(),
                    writes: false,
                    timeout,
                });
                continue;
            }
            if route.has_answered && route.told.1 < store.last_displaced_message() {
                self.overrun.insert(to);
            }
            let unsendable =
                store.relayed_after(lost).next_back().filter(|_| route.failures.lasting.is_some());
            let dropped = unsendable.map_or(lost, |it| it.0);
            if route.told.1 < dropped {
                route.told.1 = dropped;
                route.has_gap = true;
            }
            let mut bytes = 0;
            let waiting = store.relayed_after(route.told.1).take_while(|it| {
                bytes += it.size();
                bytes - it.size() < LETTER
            });
            let messages: Vec<_> = waiting.cloned().collect();
            let told = (row.index, messages.last().map_or(route.told.1, |it| it.0));
            // Do not make the receiver write a log entry just for a description that is about to be replaced.
            let writes = route.has_gap
                || told.1 != route.told.1
                || (told != route.told && self.outdated != Some(row.index));
            if writes || route.is_due {
                (route.sent, route.members) = (Some((told, writes)), group.members.len());
                let news = News {
                    to: table.address_of(to),
                    from: table.own,
                    slots: table.held().collect(),
                    row: row.clone(),
                    messages,
                    has_gap: route.has_gap,
                    keys: Some(store.len() as u64),
                };
                letters.push(GossipMessage {
                    to,
                    address: route.failures.address_in(group),
                    kind: Kind::Learn,
                    body: news::encode(&news),
                    writes,
                    timeout: route.stopwatch.start(now),
                });
            }
        }
        self.wake_at =
            self.routes.values().map(|it| it.paused_until).chain([self.turn.1]).filter(|at| *at > now).min();
        letters
    }

    /// Handles the reply of the group `from` to the last gossip message, or the error text if the request
    /// failed.
    pub fn answered(&mut self, now: Micros, from: GroupId, answer: Result<Value, String>) {
        let Some(route) = self.routes.get_mut(&from) else { return };
        route.stopwatch.stop(now, answer.is_ok());
        if core::mem::take(&mut route.is_inquiring) {
            // Ignore a failure here. The route is still due, so a regular gossip message follows, and that
            // message detects and records the failure.
            self.hearsay = answer.ok().and_then(|it| Table::decode(it.text()?));
            return;
        }
        let Some(((index, position), has_written)) = route.sent.take() else { return };
        match answer.and_then(|it| if let Value::Integer(it) = it { Ok(it) } else { Err(UNLIKE.into()) }) {
            Ok(is_news) => {
                let told = (if has_written || is_news == 0 { index } else { 0 }, position);
                *route = Route { told, has_answered: true, stopwatch: route.stopwatch, ..Route::default() };
            }
            Err(text) => {
                self.is_replaced |= text.split(' ').next() == Some(REPLACED);
                let next_try = route.failures.add(now, &text, self.round.unwrap_or(ROUND));
                // Try every member of the group before backing off. If the group has lost its data, each of its
                // nodes must be contacted to learn that it belongs to a sharded cluster.
                let has_tried_all = route.failures.count().is_multiple_of(route.members.max(1));
                (route.paused_until, route.is_due) = (if has_tried_all { next_try } else { now }, true);
            }
        }
    }
}

impl Group {
    /// Builds the current description of the group that `node` leads.
    pub fn led_by(node: &Status, catalog: &Catalog, store: &KvStore) -> Self {
        let digest = |prefix: &[u8]| {
            let records = catalog.iter().filter(|(name, _)| name.starts_with(prefix));
            records.flat_map(<[_; 2]>::from).fold(0, |sum, bytes| checksum::wide(bytes, sum) as u64)
        };
        let addresses = node.members.iter().map(|(id, it)| (*id, it.client.clone()));
        let mut row = Self::new(node.cluster.unwrap_or(0), node.id, addresses);
        row.members.iter_mut().for_each(|(id, it)| it.is_up = serves(node, *id));
        row.term = node.raft.as_ref().map_or(0, |it| it.term);
        row.digests = [digest(Catalog::USER), store.sources.libraries.digest as u64, digest(b"config/")];
        row
    }
}
