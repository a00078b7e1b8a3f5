//! The second group of the sharded cluster, which is the target of slot migrations.
//!
//! The group is only a store, without Raft or nodes, because this run tests the clients of the source group.
//! `sim::shards` simulates whole clusters on both sides.

use bytes::Bytes;

use super::super::ops::words;
use super::super::{MS, Run};
use crate::internal::Hooks;
use crate::internal::methods::*;
use crate::kv::{Call, KvStore};
use crate::raft::Term;
use crate::redis::resp::Value;
use crate::replica::{Context, Request, StateMachine};
use crate::shard::{AdminCommand, Group, MigrationStep, Mover, Slots, Survey, Table};
use crate::sim::Checked;

pub(super) struct OtherGroup {
    store: KvStore,
    applied: u64,
    /// The descriptions of groups 0 and 1, as they appear in a shard table.
    rows: [Group; 2],
    /// The migration state machine of group 0's leader, and the term for which it was created.
    mover: (Term, Mover),
}

impl OtherGroup {
    /// Sets up sharding with two groups. The simulated cluster becomes group 0 and holds the lower half of the
    /// slots.
    pub(super) fn join(run: &mut Run) -> Checked<Self> {
        let own = run.until("a leader", |run| {
            let leader =
                run.cluster.leader().and_then(|it| run.cluster.status(it).zip(run.cluster.replica(it)));
            Ok(leader.map(|(status, replica)| Group::led_by(&status, replica.catalog(), replica.state())))
        })?;
        let mut other = own.clone();
        other.cluster ^= 1;
        let table = Table::new(1, 2, vec![own.clone(), other.clone()]);
        let mut store = KvStore::empty(1);
        store.cluster_raised(crate::raft::CLUSTER_VERSION, 0);
        store.raised(KvStore::LEVEL);
        let mut group = Self { store, applied: 0, rows: [own, other], mover: Default::default() };
        (0..2).try_for_each(|id| group.give(run, &table.setup(id)))?;
        run.pass(100 * MS).map(|()| group)
    }

    pub(super) fn serves(&self, slot: u16) -> bool {
        self.store.shard_table().is_some_and(|table| table.serves(slot))
    }

    pub(super) fn read(&self, line: &str) -> Value {
        let mut reply = Vec::new();
        if let Ok(Call::Read(query)) = crate::kv::parse(&words(line)) {
            self.store.query(Context::at(self.applied, 0), &query, &mut reply);
        }
        Value::parse(&reply.into()).unwrap_or(Value::Null)
    }

    fn apply(&mut self, call: Call) -> Result<Value, String> {
        let mut reply = Vec::new();
        self.applied += 1;
        match call {
            Call::Write(command) => self.store.apply(Context::at(self.applied, 0), &command, &mut reply),
            Call::Read(query) => self.store.query(Context::at(self.applied, 0), &query, &mut reply),
        }
        match Value::parse(&reply.into()).map_err(|error| format!("{error:?}"))? {
            Value::Error(text) => Err(String::from_utf8_lossy(&text).into()),
            value => Ok(value),
        }
    }

    /// Sends an admin command to the group that it addresses. Group 1 applies it directly, and group 0 receives
    /// it through its leader.
    fn give(&mut self, run: &mut Run, order: &AdminCommand) -> Checked<()> {
        let argv = [&b"SHARD"[..], b"ORDER", &order.encode()];
        if order.to() == 1 {
            return self
                .apply(order.call())
                .map(drop)
                .map_err(|error| run.violation(format!("shards: {error}")));
        }
        run.until("an order", |run| {
            let socket = run.dial(run.cluster.leader().unwrap_or(crate::raft::NodeId(1)), None);
            run.clients.ask_more(&mut run.cluster, socket, vec![argv.map(Bytes::copy_from_slice).into()]);
            let reply =
                run.until("its reply", |run| Ok(run.clients.take_result(&mut run.cluster, socket)))?;
            Ok(reply.filter(|it| it.error_code().is_none()).map(drop))
        })
    }

    fn table_of_leader(run: &mut Run) -> Checked<Table> {
        run.until("a leader's table", |run| {
            let replica = run.cluster.leader().and_then(|leader| run.cluster.replica(leader));
            Ok(replica.and_then(|it| it.state().shard_table()).map(|table| Table::clone(table)))
        })
    }

    /// Tells group 0 to migrate the slots from `first` to `last` to group 1.
    pub(super) fn plan(&mut self, run: &mut Run, first: u16, last: u16) -> Checked<()> {
        let table = Self::table_of_leader(run)?;
        let held = table.held().map(|(slots, _)| Slots(slots.0.max(first), slots.1.min(last)));
        self.give(run, &table.replan(held.filter(|it| it.0 <= it.1).map(|slots| (slots, 1)).collect()))
    }

    /// Advances the slot migration at group 0's leader by one step, as the real driver does.
    pub(super) fn move_slots(&mut self, run: &mut Run) {
        let now = run.cluster.now();
        let Some((leader, replica)) =
            run.cluster.leader().and_then(|it| Some((it, run.cluster.replica(it)?)))
        else {
            return;
        };
        if self.mover.0 != replica.status().term {
            self.mover = (replica.status().term, Mover::new(16 << 10));
        }
        match self.mover.1.step(now, replica.state()) {
            Some(MigrationStep::Call(Call::Write(command))) => {
                _ = run.cluster.request(leader, Request::Write(command))
            }
            Some(MigrationStep::Call(Call::Read(query))) => {
                _ = run.cluster.request(leader, Request::Read(query))
            }
            Some(MigrationStep::Letter(letter)) => {
                let answer = self.apply(letter.call());
                self.mover.1.answered(now, answer);
            }
            None => {}
        }
    }

    /// Migrates all slots to group 1, and removes group 0 in the same way as `quorate shard remove`.
    pub(super) fn take_over(&mut self, run: &mut Run) -> Checked<()> {
        run.insist_anywhere("FLUSHALL")?;
        self.plan(run, Slots::ALL.0, Slots::ALL.1)?;
        run.until("the removal of the group", |run| {
            self.move_slots(run);
            let (mut survey, own) = (Survey::default(), Self::table_of_leader(run)?);
            if own.is_removed {
                return Ok(Some(()));
            }
            let tables = [own].into_iter().chain(self.store.shard_table().map(|table| Table::clone(table)));
            tables.zip(self.rows.clone()).for_each(|(table, row)| survey.enter(table, row));
            let orders = survey.remove(0).map_err(|error| run.violation(format!("shards: {error}")))?;
            orders.iter().flatten().try_for_each(|order| self.give(run, order)).map(|()| None)
        })
    }
}
