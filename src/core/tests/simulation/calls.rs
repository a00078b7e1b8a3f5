//! Makes calls at the nodes, and checks each result: at once for linearizability, and in the end against the final
//! state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::SECOND;
use super::ledger::{Command, Query, spend};
use super::world::{Machine, World};
use quorate_core::clerk::{Call, CallError};
use quorate_core::node::embedded::Freshness;
use quorate_core::replica::{Outcome, Refused};
use quorate_core::time::Micros;
use quorate_core::typed::{decode_reply, encode_checked};

/// A call, with the time that its code takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Op {
    Write(Micros),
    WriteUntilKnown,
    Read(Micros),
    /// A read that must show the final outcome of the write with this id.
    Find(usize),
    Panic,
    /// A local read of a state that has at most this age.
    Recent(Micros),
}

#[derive(Debug)]
pub(super) struct Record {
    pub(super) op: Op,
    pub(super) began: Micros,
    pub(super) took: Micros,
    /// The most writes that any caller had seen when this call began.
    floor: usize,
    pub(super) result: Option<Result<(usize, bool), CallError>>,
}

#[derive(Default)]
pub(super) struct Calls {
    /// All calls, by their id.
    pub(super) all: Vec<Record>,
    open: usize,
    /// The most writes that any caller has seen, by the time at which that number grew.
    seen: BTreeMap<Micros, usize>,
    /// The results of the calls that change the cluster. Their tags begin at `FIRST_ORDER`.
    pub(super) orders: Vec<Option<Result<Outcome, CallError>>>,
    /// Has one more reference for each inspection that is in progress.
    inspections: Arc<()>,
}

const FIRST_ORDER: usize = 1 << 30;

impl Calls {
    fn seen_at(&self, time: Micros) -> usize {
        self.seen.range(..=time).next_back().map_or(0, |it| *it.1)
    }
}

impl World {
    /// Begins a call that changes the cluster, and returns its position among the `orders`.
    pub(super) fn order(&mut self, host: usize, begin: impl FnOnce(&mut Machine, usize)) -> usize {
        let at = self.calls.orders.len();
        let begun = self.machine(host).map(|it| begin(it, FIRST_ORDER + at));
        self.calls.orders.push(begun.is_none().then_some(Err(CallError::Refused(Refused::Stopping))));
        at
    }

    /// Begins a call at `host`, and returns its id.
    pub(super) fn call(&mut self, host: usize, op: Op) -> usize {
        let id = self.calls.all.len();
        let call = match op {
            Op::Write(0) => encode_checked(&Command::Quick(id)).map(Call::Write),
            Op::Write(cost) => encode_checked(&Command::Costly(id, cost)).map(Call::Write),
            Op::WriteUntilKnown => encode_checked(&Command::Quick(id)).map(Call::WriteUntilKnown),
            Op::Read(cost) => encode_checked(&Query::Count(cost)).map(Call::Read),
            Op::Find(write) => encode_checked(&Query::Find(write)).map(Call::Read),
            Op::Recent(_) => encode_checked(&Query::Count(0)).map(Call::Read),
            Op::Panic => encode_checked(&Query::Panic).map(Call::Read),
        };
        let floor =
            self.calls.seen_at(self.now.saturating_sub(if let Op::Recent(age) = op { age } else { 0 }));
        self.calls.all.push(Record { op, began: self.now, took: 0, floor, result: None });
        self.calls.open += 1;
        match (self.machine(host), op, call.expect("it can be encoded")) {
            (Some(machine), Op::Recent(age), Call::Read(query)) => {
                machine.read_local(id, query, Freshness::MaxAge(Duration::from_micros(age)));
            }
            (Some(machine), _, call) => machine.call(id, call),
            (None, ..) => self.end_call(host, id, Err(CallError::Refused(Refused::Stopping)), true),
        }
        id
    }

    /// Looks at the state of `host` for the time `cost`.
    pub(super) fn inspect(&mut self, host: usize, cost: Micros) {
        let token = Arc::clone(&self.calls.inspections);
        if let Some(machine) = self.machine(host) {
            machine.inspect(move |state| {
                spend(state.map_or(0, |_| cost));
                drop(token);
            });
        }
    }

    /// Records a result. The caller of an undetermined write follows the error's advice, and reads at the same node.
    pub(super) fn end_call(
        &mut self,
        host: usize,
        id: usize,
        result: Result<Outcome, CallError>,
        is_ending: bool,
    ) {
        if let Some(at) = id.checked_sub(FIRST_ORDER) {
            println!("{} ms, host {host}: order {at} ends with {result:?}", self.now / super::MS);
            return assert!(self.calls.orders[at].replace(result).is_none(), "order {at} ends twice");
        }
        let (record, result) = (&mut self.calls.all[id], result.and_then(decode_reply));
        assert!(record.result.replace(result.clone()).is_none(), "call {id} ends twice");
        (record.took, self.calls.open) = (self.now - record.began, self.calls.open - 1);
        assert!(record.op == Op::WriteUntilKnown || record.took < 12 * SECOND, "timeout: {record:?}");
        match result {
            Ok((count, _)) => {
                let own = usize::from(matches!(record.op, Op::Write(_) | Op::WriteUntilKnown));
                assert!(count >= record.floor + own && record.op != Op::Panic, "linearizability: {record:?}");
                self.calls.seen.insert(self.now, self.calls.seen_at(self.now).max(count));
            }
            Err(CallError::Panicked(_)) => assert_eq!(record.op, Op::Panic),
            Err(error) if error.may_have_run() && !is_ending => {
                assert!(matches!(record.op, Op::Write(_)), "its outcome must be known: {record:?}");
                self.call(host, Op::Find(id));
            }
            Err(_) => {}
        }
    }

    #[track_caller]
    pub(super) fn finish_calls(&mut self) {
        self.run_until(|it| it.calls.open == 0 && Arc::strong_count(&it.calls.inspections) == 1);
    }

    /// Lets all faults end, and checks all results against the final state. Returns how many undetermined writes a read
    /// has shown as not done and as done.
    pub(super) fn judge(&mut self) -> [usize; 2] {
        for _ in 0..2 {
            self.run_until(|it| it.hosts.iter().all(|host| host.cut_until.max(host.disk_free_at) <= it.now));
            self.run_for(2 * SECOND);
            (0..3).for_each(|host| self.start(host));
        }
        self.judge_members(&[0, 1, 2])
    }

    /// The same for a cluster without faults, of which `hosts` are the members.
    pub(super) fn judge_members(&mut self, hosts: &[usize]) -> [usize; 2] {
        self.finish_calls();
        self.run_for(5 * SECOND);
        for op in [Op::Read(0), Op::Write(0), Op::Read(0), Op::Recent(0)] {
            let ids = Vec::from_iter(hosts.iter().map(|host| self.call(*host, op)));
            self.finish_calls();
            let records = Vec::from_iter(ids.iter().map(|id| &self.calls.all[*id]));
            assert!(records.iter().all(|it| matches!(it.result, Some(Ok(_)))), "liveness: {records:?}");
        }
        self.run_for(3 * SECOND);
        hosts.iter().for_each(|host| _ = self.hosts[*host].judge_watchers());
        let states = Vec::from_iter(hosts.iter().map(|host| self.hosts[*host].state()));
        assert!(states.iter().all(|it| *it == states[0]), "the states differ");
        let mut shown = [0; 2];
        for (id, record) in self.calls.all.iter().enumerate() {
            match (record.op, record.result.as_ref().expect("it has ended")) {
                (Op::Write(_) | Op::WriteUntilKnown, Ok((at, _))) => {
                    assert_eq!(states[0].get(&id), Some(at), "lost")
                }
                (Op::Find(write), &Ok((_, is_found))) => {
                    assert_eq!(is_found, states[0].contains_key(&write), "final outcome: {record:?}");
                    let was_undetermined = self.calls.all[write].result == Some(Err(CallError::Undetermined));
                    shown[usize::from(is_found)] += usize::from(was_undetermined);
                }
                (_, Err(error)) => {
                    assert!(error.may_have_run() || !states[0].contains_key(&id), "it ran: {record:?}")
                }
                _ => {}
            }
        }
        shown
    }
}
