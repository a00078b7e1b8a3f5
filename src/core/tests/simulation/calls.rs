//! Makes calls at the nodes, and checks each result: at once for linearizability, and in the end against the final
//! state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::Key;
use quorate_core::node::embedded::Freshness;
use quorate_core::replica::{Outcome, Refused};
use quorate_core::time::Micros;
use quorate_core::typed::{decode_reply, encode_checked};

use crate::SECOND;
use crate::program::{Bug, Command, NextCommand, Query, spend};
use crate::world::{Ask, FIRST_CLIENT, Input, World};

/// A call, with the time that its code takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    Write(Micros),
    WriteUntilKnown,
    /// A write under an idempotency key.
    KeyedWrite,
    /// A write that only `Build::NextModel` knows.
    AddedWrite,
    RiskyWrite(Bug),
    Read(Micros),
    /// A read that must show the final outcome of the write with this id.
    Find(usize),
    Panic,
    /// A local read of a state that has at most this age.
    Recent(Micros),
}

impl Op {
    const fn is_write(self) -> bool {
        matches!(
            self,
            Self::Write(_)
                | Self::WriteUntilKnown
                | Self::KeyedWrite
                | Self::AddedWrite
                | Self::RiskyWrite(_)
        )
    }
}

#[derive(Debug)]
pub struct Record {
    host: usize,
    cluster: usize,
    pub op: Op,
    pub began: Micros,
    pub took: Micros,
    /// The most writes that any caller had seen when this call began.
    floor: usize,
    pub result: Option<Result<(usize, bool), CallError>>,
}

#[derive(Default)]
pub struct Calls {
    /// All calls, by their id.
    pub all: Vec<Record>,
    open: usize,
    /// The most writes that any caller has seen, by the cluster and the time at which that number grew.
    seen: BTreeMap<(usize, Micros), usize>,
    /// The parts per million by which the slowest clock so far has lagged.
    lag: u64,
    /// The results of the calls that change the cluster. Their tags begin at `FIRST_ORDER`.
    pub orders: Vec<Option<Result<Outcome, CallError>>>,
    /// Has one more reference for each inspection that is in progress.
    inspections: Arc<()>,
}

const FIRST_ORDER: usize = 1 << 30;

impl Calls {
    /// Notes the rate of a wrong clock. A node measures the age of its state on its own clock, so a clock that lags
    /// by 5 % makes a local read 5 % older.
    pub fn allow_for_drift(&mut self, drift_ppm: i32) {
        self.lag = self.lag.max(u64::try_from(-drift_ppm).unwrap_or(0));
    }

    fn seen_at(&self, cluster: usize, time: Micros) -> usize {
        self.seen.range((cluster, 0)..=(cluster, time)).next_back().map_or(0, |it| *it.1)
    }
}

impl World {
    /// Begins a call whose result the test checks itself, and returns its position among the `orders`.
    pub fn order(&mut self, host: usize, ask: Ask) -> usize {
        let at = self.calls.orders.len();
        self.calls.orders.push(None);
        self.ask(host, FIRST_ORDER + at, ask);
        at
    }

    /// Like `order`, for a watch of a remote client.
    pub fn order_watch(&mut self, client: usize, query: &[u8], last: &[u8]) -> usize {
        let at = self.calls.orders.len();
        self.calls.orders.push(None);
        self.client(client).machine.watch(FIRST_ORDER + at, query, last);
        at
    }

    #[track_caller]
    pub fn finish_order(&mut self, host: usize, ask: Ask) -> Result<Outcome, CallError> {
        let at = self.order(host, ask);
        self.run_until(|it| it.calls.orders[at].is_some());
        self.calls.orders[at].clone().expect("it has ended")
    }

    fn ask(&mut self, host: usize, tag: usize, ask: Ask) {
        if let (FIRST_CLIENT.., Ask::Call(call)) = (host, &ask) {
            return self.client(host).machine.call(tag, call.clone());
        }
        match &mut self.hosts[host].process {
            Some(process) => process.ask(tag, ask),
            None => self.end_call(host, tag, Err(CallError::Refused(Refused::Stopping)), true),
        }
    }

    /// Begins a call at `host` or at a remote client, and returns its id.
    pub fn call(&mut self, host: usize, op: Op) -> usize {
        let id = self.calls.all.len();
        let call = match op {
            Op::Write(0) => encode_checked(&Command::Quick(id)).map(Call::Write),
            Op::Write(cost) => encode_checked(&Command::Costly(id, cost)).map(Call::Write),
            Op::WriteUntilKnown => encode_checked(&Command::Quick(id)).map(Call::WriteUntilKnown),
            Op::KeyedWrite => encode_checked(&Command::Quick(id))
                .map(|it| Call::Other(Key::new(&id.to_le_bytes()).request(it))),
            Op::AddedWrite => encode_checked(&NextCommand::Added(id)).map(Call::Write),
            Op::RiskyWrite(bug) => encode_checked(&Command::Risky(id, bug)).map(Call::Write),
            Op::Read(cost) => encode_checked(&Query::Count(cost)).map(Call::Read),
            Op::Find(write) => encode_checked(&Query::Find(write)).map(Call::Read),
            Op::Recent(_) => encode_checked(&Query::Count(0)).map(Call::Read),
            Op::Panic => encode_checked(&Query::Panic).map(Call::Read),
        };
        let age = if let Op::Recent(age) = op { age } else { 0 };
        let recent = Freshness::MaxAge(Duration::from_micros(age));
        let ask = match (op, call.expect("it can be encoded")) {
            (Op::Read(cost), _) if self.has_readers => Ask::Reader(Query::Count(cost), None),
            (Op::Find(write), _) if self.has_readers => Ask::Reader(Query::Find(write), None),
            (Op::Recent(_), _) if self.has_readers => Ask::Reader(Query::Count(0), Some(recent)),
            (Op::Recent(_), Call::Read(query)) => Ask::ReadLocal(query, recent),
            (_, call) => Ask::Call(call),
        };
        let cluster = self.hosts[if host < FIRST_CLIENT { host } else { 0 }].settings.cluster;
        let oldest = self.now.saturating_sub(age * 1_000_000 / (1_000_000 - self.calls.lag));
        let floor = self.calls.seen_at(cluster, oldest);
        self.calls.all.push(Record { host, cluster, op, began: self.now, took: 0, floor, result: None });
        self.calls.open += 1;
        self.ask(host, id, ask);
        id
    }

    /// Looks at the state of `host` for the time `cost`.
    pub fn inspect(&mut self, host: usize, cost: Micros) {
        let token = Arc::clone(&self.calls.inspections);
        self.hosts[host].tell(Input::Inspect(Box::new(move |has_state| {
            spend(if has_state { cost } else { 0 });
            drop(token);
        })));
    }

    /// Records a result. The caller of an undetermined write follows the error's advice, and reads at the same node.
    pub fn end_call(&mut self, host: usize, id: usize, result: Result<Outcome, CallError>, is_ending: bool) {
        if let Some(at) = id.checked_sub(FIRST_ORDER) {
            if self.hosts.get(host).is_some_and(|it| it.process.is_some()) {
                self.log(host, format_args!("order {at} ends with {result:?}"));
            }
            return assert!(self.calls.orders[at].replace(result).is_none(), "order {at} ends twice");
        }
        let result = result.and_then(decode_reply).map(|reply| self.note_answer(reply));
        let record = &mut self.calls.all[id];
        assert!(record.result.replace(result.clone()).is_none(), "call {id} ends twice");
        (record.took, self.calls.open) = (self.now - record.began, self.calls.open - 1);
        // A process may stand still for two seconds before it sees the call, and its clock may be slow.
        let longest = 12 * SECOND * 1_000_000 / (1_000_000 - self.calls.lag);
        assert!(record.op == Op::WriteUntilKnown || record.took < longest, "timeout: {record:?}");
        match result {
            Ok((count, _)) => {
                let own = usize::from(record.op.is_write());
                assert!(count >= record.floor + own && record.op != Op::Panic, "linearizability: {record:?}");
                let cluster = record.cluster;
                self.calls.seen.insert((cluster, self.now), self.calls.seen_at(cluster, self.now).max(count));
            }
            Err(CallError::Panicked(_)) => assert!(matches!(record.op, Op::Panic | Op::RiskyWrite(_))),
            Err(error) if error.may_have_run() && !is_ending => {
                assert!(
                    matches!(record.op, Op::Write(_) | Op::KeyedWrite | Op::AddedWrite | Op::RiskyWrite(_)),
                    "its outcome must be known: {record:?}"
                );
                self.call(host, Op::Find(id));
            }
            Err(_) => {}
        }
    }

    /// Ends the calls of `host` whose results were lost within a step that has panicked.
    pub fn end_lost_calls(&mut self, host: usize) {
        for id in 0..self.calls.all.len() {
            if self.calls.all[id].host == host && self.calls.all[id].result.is_none() {
                self.end_call(host, id, Err(CallError::Undetermined), true);
            }
        }
    }

    #[track_caller]
    pub fn finish_calls(&mut self) {
        self.run_until(|it| it.calls.open == 0 && Arc::strong_count(&it.calls.inspections) == 1);
    }

    /// Lets all faults end, and checks all results against the final state. Returns how many undetermined writes a read
    /// has shown as not done and as done.
    pub fn judge(&mut self) -> [usize; 2] {
        self.heal();
        self.judge_members(&Vec::from_iter(0..self.hosts.len()))
    }

    /// The same for a world without faults, in which `hosts` are the members of all clusters.
    pub fn judge_members(&mut self, hosts: &[usize]) -> [usize; 2] {
        self.finish_calls();
        self.run_for(5 * SECOND);
        for op in [Op::Read(0), Op::Write(0), Op::Read(0), Op::Recent(0)] {
            let ids = Vec::from_iter(hosts.iter().map(|host| self.call(*host, op)));
            self.finish_calls();
            let records = Vec::from_iter(ids.iter().map(|id| &self.calls.all[*id]));
            assert!(
                records.iter().all(|it| matches!(it.result, Some(Ok(_)))),
                "liveness: {records:?}{}",
                self.report()
            );
        }
        self.run_for(3 * SECOND);
        self.run_until(|it| hosts.iter().all(|host| it.hosts[*host].state().is_some()));
        let mut states = BTreeMap::new();
        for &host in hosts {
            let health = self.node(host).health();
            assert!(health.is_ready() && !health.has_diverged, "health: host {host} is {health}");
            let host = &mut self.hosts[host];
            host.judge_watchers();
            let (cluster, state) = (host.settings.cluster, host.state().expect("the node is idle"));
            assert!(state.keys().all(|id| self.calls.all[*id].cluster == cluster), "another cluster's write");
            assert!(*states.entry(cluster).or_insert_with(|| state.clone()) == state, "the states differ");
        }
        let mut shown = [0; 2];
        for (id, record) in self.calls.all.iter().enumerate() {
            let state = &states[&record.cluster];
            match (record.op, record.result.as_ref().expect("it has ended")) {
                (op, Ok((at, _))) if op.is_write() => {
                    assert_eq!(state.get(&id), Some(at), "lost")
                }
                (Op::Find(write), &Ok((_, is_found))) => {
                    assert_eq!(is_found, state.contains_key(&write), "final outcome: {record:?}");
                    let was_undetermined = self.calls.all[write].result == Some(Err(CallError::Undetermined));
                    shown[usize::from(is_found)] += usize::from(was_undetermined);
                }
                (_, Err(error)) => {
                    assert!(error.may_have_run() || !state.contains_key(&id), "it ran: {record:?}")
                }
                _ => {}
            }
        }
        shown
    }
}
