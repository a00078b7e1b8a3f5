//! Makes calls at the nodes, and checks each result: at once for linearizability, and in the end against the final
//! state.

use std::sync::Arc;

use super::SECOND;
use super::ledger::{Command, Query, spend};
use super::world::World;
use crate::clerk::{Call, CallError};
use crate::replica::{Outcome, Refused};
use crate::time::Micros;
use crate::typed::{decode_reply, encode_checked};

/// A call, with the time that its code takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Op {
    Write(Micros),
    WriteUntilKnown,
    Read(Micros),
    /// A read that must show the final outcome of the write with this id.
    Find(usize),
    Panic,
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
    seen: usize,
    /// Has one more reference for each inspection that is in progress.
    inspections: Arc<()>,
}

impl World {
    /// Begins a call at `host`, and returns its id.
    pub(super) fn call(&mut self, host: usize, op: Op) -> usize {
        let id = self.calls.all.len();
        let call = match op {
            Op::Write(0) => encode_checked(&Command::Quick(id)).map(Call::Write),
            Op::Write(cost) => encode_checked(&Command::Costly(id, cost)).map(Call::Write),
            Op::WriteUntilKnown => encode_checked(&Command::Quick(id)).map(Call::WriteUntilKnown),
            Op::Read(cost) => encode_checked(&Query::Count(cost)).map(Call::Read),
            Op::Find(write) => encode_checked(&Query::Find(write)).map(Call::Read),
            Op::Panic => encode_checked(&Query::Panic).map(Call::Read),
        };
        self.calls.all.push(Record { op, began: self.now, took: 0, floor: self.calls.seen, result: None });
        self.calls.open += 1;
        match self.machine(host) {
            Some(machine) => machine.call(id, call.expect("it can be encoded")),
            None => self.end_call(host, id, Err(CallError::Refused(Refused::Stopping)), true),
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
        let (record, result) = (&mut self.calls.all[id], result.and_then(decode_reply));
        assert!(record.result.replace(result.clone()).is_none(), "call {id} ends twice");
        (record.took, self.calls.open) = (self.now - record.began, self.calls.open - 1);
        assert!(record.op == Op::WriteUntilKnown || record.took < 12 * SECOND, "timeout: {record:?}");
        match result {
            Ok((count, _)) => {
                let own = usize::from(matches!(record.op, Op::Write(_) | Op::WriteUntilKnown));
                assert!(count >= record.floor + own && record.op != Op::Panic, "linearizability: {record:?}");
                self.calls.seen = self.calls.seen.max(count);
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
        self.finish_calls();
        self.run_for(5 * SECOND);
        for op in [Op::Read(0), Op::Write(0), Op::Read(0)] {
            let ids = [0, 1, 2].map(|host| self.call(host, op));
            self.finish_calls();
            let records = ids.map(|id| &self.calls.all[id]);
            assert!(records.iter().all(|it| matches!(it.result, Some(Ok(_)))), "liveness: {records:?}");
        }
        self.run_for(3 * SECOND);
        let states = Vec::from_iter(self.nodes().filter_map(|node| Some(&node.replica()?.state().0)));
        assert!(states == [states[0]; 3], "the states differ");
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
