//! What a leader tells the other groups: its row, and the messages that were published here.
//!
//! It sends only what its group has committed, and a receiver drops what it has already. So each letter may be lost or
//! repeated, and two couriers of one group do no harm. Each group has one letter under way, and delays no other.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::news::{self, Kind, News, Position, REPLACED, Report};
use super::table::MAX_TEXT;
use super::{Group, GroupId, Table};
use crate::command::Call;
use crate::kv::KvStore;
use crate::raft::LogIndex;
use crate::time::Micros;

/// One group in turn is asked after this time whether it is there, and knows the row.
const ROUND: Micros = 1_000_000;

/// The pause after a failure. It is a whole round once the group counts as unreached.
const PAUSE: Micros = 50_000;

/// A group that has failed for so long counts as unreached, and misses messages. An election is far shorter.
const PATIENCE: Micros = 3_000_000;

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
    /// The failures since the last success. Each tries another member.
    failures: usize,
    failing_since: Micros,
    paused_until: Micros,
    unreached: Option<String>,
}

/// A request to another group. Each needs one call of [`Courier::answered`], after a timeout at the latest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Letter {
    /// The group.
    pub to: GroupId,
    /// The client address of one of its nodes.
    pub address: String,
    news: Vec<u8>,
    writes: bool,
}

impl Letter {
    /// The command for that address.
    pub fn words(&self) -> Vec<&[u8]> {
        [&b"SHARD"[..], b"LEARN", &self.news, b"CHECK"][..4 - usize::from(self.writes)].to_vec()
    }

    /// The same as a command of the store.
    pub fn call(&self) -> Call {
        Kind::Learn.call(&self.news, self.writes)
    }
}

impl Courier {
    /// A write for the own log, if its table differs from the present `row`. Call it about ten times a second.
    pub fn report(&mut self, now: Micros, table: &Table, mut row: Group) -> Option<Call> {
        let known = table.groups.get(&table.own)?;
        (row.generation, row.index) = known.version();
        self.outdated = (row != *known).then_some(known.index);
        let why = |id: &GroupId| match self.routes.get(id) {
            Some(route) if route.has_answered || route.unreached.is_some() => route.unreached.clone(),
            _ => table.unreached.get(id).cloned(),
        };
        let unreached = table.groups.keys().filter_map(|id| Some((*id, why(id)?))).collect();
        if now < self.report_at
            || (row == *known && row.index > 0 && unreached == table.unreached && !self.is_replaced)
        {
            return None;
        }
        self.report_at = now + REPORT;
        Some(
            Kind::Report.call(&news::encode(&Report { row, unreached, is_replaced: self.is_replaced }), true),
        )
    }

    /// The letters to send now. Call it whenever the store has changed, after each answer, and with each report.
    pub fn letters(&mut self, now: Micros, store: &KvStore) -> Vec<Letter> {
        let Some(table) = store.shard_table() else { return Vec::new() };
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
            if route.unreached.is_some() {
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
                let address =
                    group.addresses().nth(route.failures % group.members.len()).unwrap_or_default().into();
                let news =
                    news::encode(&News { id: table.id, from: table.own, to, row: row.clone(), messages });
                letters.push(Letter { to, address, news, writes });
            }
        }
        letters
    }

    /// Takes the integer with which a group has answered its letter, or the text of the failure.
    pub fn answered(&mut self, now: Micros, from: GroupId, answer: Result<i64, &str>) {
        let Some(route) = self.routes.get_mut(&from) else { return };
        let Some(((index, position), has_written)) = route.sent.take() else { return };
        match answer {
            Ok(is_news) => {
                let told = (if has_written || is_news == 0 { index } else { 0 }, position);
                *route = Route { told, has_answered: true, ..Route::default() };
            }
            Err(text) => {
                self.is_replaced |= text.split(' ').next() == Some(REPLACED);
                route.failing_since = if route.failures == 0 { now } else { route.failing_since };
                // The text stays, because each change of it would be an entry.
                if now >= route.failing_since + PATIENCE && route.unreached.is_none() {
                    route.unreached =
                        Some(text.chars().filter(|it| matches!(it, ' '..='~')).take(MAX_TEXT).collect());
                }
                route.paused_until = now + if route.unreached.is_some() { ROUND } else { PAUSE };
                (route.failures, route.is_due) = (route.failures + 1, true);
            }
        }
    }
}
