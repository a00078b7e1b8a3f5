//! What a leader tells the other groups: its row, its slots, and the messages that were published here.
//!
//! It sends only what its group has committed, and a receiver drops what it has already. So each letter may be lost or
//! repeated, and two couriers of one group do no harm. Each group has one letter under way, and delays no other.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::letter::{Failures, Letter, UNLIKE};
use super::news::{self, Kind, News, Position, REPLACED, Report};
use super::{Group, GroupId, Table};
use crate::codec::resp::Value;
use crate::command::Call;
use crate::kv::KvStore;
use crate::raft::LogIndex;
use crate::time::Micros;

/// One group in turn is asked after this time whether it is there, and knows the row.
const ROUND: Micros = 1_000_000;

/// A report is repeated after this time at the earliest.
const REPORT: Micros = 250_000;

/// A letter takes no further message once it has so many bytes.
const LETTER: usize = 256 << 10;

/// The state machine that runs at the leader of a group. Make a new one for each term.
#[derive(Debug, Default)]
pub struct Courier {
    routes: BTreeMap<GroupId, Route>,
    /// The group that was last asked in turn, and when the next one is.
    turn: (GroupId, Micros),
    report_at: Micros,
    /// The index of the row in the table, while the present one differs.
    outdated: Option<LogIndex>,
    is_replaced: bool,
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
}

impl Courier {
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
        let stall = stall.map(String::from);
        (row.generation, row.index) = known.version();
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
    pub fn letters(&mut self, now: Micros, store: &KvStore) -> Vec<Letter> {
        let Some(table) = store.shard_table().filter(|it| !it.is_removed) else { return Vec::new() };
        let (row, mut letters) = (&table.groups[&table.own], Vec::new());
        let others = || table.groups.iter().filter(|(id, _)| **id != table.own);
        if now >= self.turn.1
            && let Some((&next, _)) = others().find(|(id, _)| **id > self.turn.0).or(others().next())
        {
            (self.turn, self.routes.entry(next).or_default().is_due) = ((next, now + ROUND), true);
        }
        for (&to, group) in others() {
            let route = self.routes.entry(to).or_default();
            if route.sent.is_some() || now < route.paused_until {
                continue;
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
                route.sent = Some((told, writes));
                let news = News {
                    to: table.address_of(to),
                    from: table.own,
                    slots: table.held().collect(),
                    row: row.clone(),
                    messages,
                };
                letters.push(Letter {
                    to,
                    address: route.failures.address_in(group),
                    kind: Kind::Learn,
                    body: news::encode(&news),
                    writes,
                });
            }
        }
        letters
    }

    /// Takes the reply of a group to its letter, or the text of the failure.
    pub fn answered(&mut self, now: Micros, from: GroupId, answer: Result<Value, String>) {
        let Some(route) = self.routes.get_mut(&from) else { return };
        let Some(((index, position), has_written)) = route.sent.take() else { return };
        match answer.and_then(|it| if let Value::Integer(it) = it { Ok(it) } else { Err(UNLIKE.into()) }) {
            Ok(is_news) => {
                let told = (if has_written || is_news == 0 { index } else { 0 }, position);
                *route = Route { told, has_answered: true, ..Route::default() };
            }
            Err(text) => {
                self.is_replaced |= text.split(' ').next() == Some(REPLACED);
                (route.paused_until, route.is_due) = (route.failures.add(now, &text), true);
            }
        }
    }
}
