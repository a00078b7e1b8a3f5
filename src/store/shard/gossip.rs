//! What a leader tells the other groups: its row, its slots, and the messages that were published here.
//!
//! It sends only what its group has committed, and a receiver drops what it has already. So each letter may be lost or
//! repeated, and two couriers of one group do no harm. Each group has one letter under way, and delays no other.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::gossip_message::{Failures, GossipMessage, Stopwatch, UNLIKE};
use super::{Group, GroupId, Table};
use crate::checksum;
use crate::codec::resp::Value;
use crate::command::Call;
use crate::gateway::serves;
use crate::kv::KvStore;
use crate::node::Status;
use crate::raft::LogIndex;
use crate::replica::Catalog;
use crate::shard_table::news::{self, Kind, News, Position, REPLACED, Report};
use crate::time::Micros;

/// By default, one group in turn is asked after this time whether it is there, and knows the row.
const ROUND: Micros = 1_000_000;

/// While a group cannot be reached, another one is asked for its table at most so often.
const INQUIRY: Micros = 1_000_000;

/// A report is repeated after this time at the earliest.
const REPORT: Micros = 250_000;

/// A letter takes no further message once it has so many bytes.
const LETTER: usize = 256 << 10;

/// The state machine that runs at the leader of a group. Make a new one for each term.
#[derive(Debug, Default)]
pub struct Gossip {
    routes: BTreeMap<GroupId, Route>,
    /// The group that was last asked in turn, and when the next one is.
    turn: (GroupId, Micros),
    report_at: Micros,
    /// The index of the row in the table, while the present one differs.
    outdated: Option<LogIndex>,
    is_replaced: bool,
    /// Replaces [`ROUND`].
    round: Option<Micros>,
    wake_at: Option<Micros>,
    /// When another group may next be asked for its table, and the last answer.
    inquiry_at: Micros,
    hearsay: Option<Table>,
    /// The groups that have missed messages, because these were published faster than they could be sent.
    overrun: BTreeSet<GroupId>,
}

#[derive(Debug, Default)]
struct Route {
    /// The index of the row that the group has, and its last message.
    told: (LogIndex, Position),
    /// The same after the letter that is under way, and whether that writes.
    sent: Option<((LogIndex, Position), bool)>,
    is_due: bool,
    has_answered: bool,
    /// Once they last, the group counts as unreached, and misses messages.
    failures: Failures,
    paused_until: Micros,
    stopwatch: Stopwatch,
    /// The number of the group's members.
    members: usize,
    /// Whether the letter that is under way asks for the table.
    is_inquiring: bool,
}

impl Gossip {
    /// Asks one group in turn after so many microseconds, instead of once a second. A group that has lost its data
    /// learns only from such a request that it must not serve all slots: see [`Callers`](super::Callers).
    #[must_use]
    pub fn asking_every(self, round: Micros) -> Self {
        Self { round: Some(round), ..self }
    }

    /// When [`letters`](Self::letters) has to be called again, if nothing else happens.
    pub fn wake_at(&self) -> Option<Micros> {
        self.wake_at
    }

    /// The groups that have missed messages since the last call, although they can be reached.
    pub fn take_overrun(&mut self) -> BTreeSet<GroupId> {
        core::mem::take(&mut self.overrun)
    }

    /// A write that takes over the row of a group that cannot be reached from another group's table. Two groups that
    /// get new addresses at the same time cannot tell each other, but a third one hears of both.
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
        let news = News { from, to: table.address_of(table.own), row, slots, messages, keys };
        Some(Kind::Learn.call(&news::encode(&news), true))
    }

    /// A write for the own log, if its table differs from the present `row`, or from the
    /// [stall](super::Mover::stall) of the mover. Call it about ten times a second.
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

    /// The letters to send now. Call it whenever the store has changed, after each answer, and with each report.
    pub fn letters(&mut self, now: Micros, store: &KvStore) -> Vec<GossipMessage> {
        self.wake_at = None;
        let Some(table) = store.shard_table().filter(|it| !it.is_removed) else { return Vec::new() };
        let (row, mut letters) = (&table.groups[&table.own], Vec::new());
        let others = || table.groups.iter().filter(|(id, _)| **id != table.own);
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
                // A route that has sent no message yet may belong to a new leader, whose predecessor has sent them.
                self.overrun.extend((route.told.1 != Position::default()).then_some(to));
                route.told.1 = store.last_displaced_message();
            }
            if route.failures.lasting.is_some() {
                route.told.1 = store.relayed_after(route.told.1).next_back().map_or(route.told.1, |it| it.0);
            }
            let mut bytes = 0;
            let waiting = store.relayed_after(route.told.1).take_while(|it| {
                bytes += it.size();
                bytes - it.size() < LETTER
            });
            let messages: Vec<_> = waiting.cloned().collect();
            let told = (row.index, messages.last().map_or(route.told.1, |it| it.0));
            // A row that is about to be replaced is not worth an entry.
            let writes = told.1 != route.told.1 || (told != route.told && self.outdated != Some(row.index));
            if writes || route.is_due {
                (route.sent, route.members) = (Some((told, writes)), group.members.len());
                let news = News {
                    to: table.address_of(to),
                    from: table.own,
                    slots: table.held().collect(),
                    row: row.clone(),
                    messages,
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

    /// Takes the reply of a group to its letter, or the text of the failure.
    pub fn answered(&mut self, now: Micros, from: GroupId, answer: Result<Value, String>) {
        let Some(route) = self.routes.get_mut(&from) else { return };
        route.stopwatch.stop(now, answer.is_ok());
        if core::mem::take(&mut route.is_inquiring) {
            // The route is still due, so the next letter finds out what is wrong with it.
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
                // All members are tried before a pause. Each node of an emptied group needs a call of its own.
                let has_tried_all = route.failures.count().is_multiple_of(route.members.max(1));
                (route.paused_until, route.is_due) = (if has_tried_all { next_try } else { now }, true);
            }
        }
    }
}

impl Group {
    /// The row of the group that `node` leads.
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
