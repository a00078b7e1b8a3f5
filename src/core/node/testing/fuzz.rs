//! Turns arbitrary bytes into calls and faults, so that a fuzzer can steer a whole cluster.

use alloc::vec::Vec;

use bytes::Bytes;

use super::Cluster;
use crate::clerk::Call;
use crate::node::{Event, Node};
use crate::raft::NodeId;
use crate::replica::{Context, Replica, Request, StateMachine};
use crate::time::Micros;
use crate::typed::{self, TypedMachine};

/// The maximum number of concurrent calls. A higher limit would only slow the fuzzer down.
const MAX_OPEN: usize = 32;

/// The unit of the fuzzer's delays and waits: 50 ms. The longest delay, 16 units, spans several election
/// timeouts.
const UNIT: Micros = 50_000;

impl<S: StateMachine> Cluster<S> {
    /// Runs one fuzz input. Each byte of `moves` begins one of `calls`, lets the cluster run, or injects a
    /// fault. The faults are lost and delayed messages, partitions, crashes with torn writes, stalled disks,
    /// snapshots and leadership transfers.
    ///
    /// After the last byte, all faults are lifted. Every pending call must then complete, the cluster must
    /// accept each write and read in `calls` once more, and all nodes must catch up and give the same answers
    /// to the queries. After this method returns, you can check your own invariants on any node's
    /// [`state`](Self::state).
    ///
    /// # Panics
    ///
    /// If one of [the cluster's checks](Self#panics) fails, a node halts, or the cluster does not recover. All
    /// nodes must be members of the cluster, because a removed node halts.
    pub fn play_calls(&mut self, moves: &[u8], calls: &[Call]) {
        let ids: Vec<_> = self.ids().collect();
        let mut moves = moves.iter().copied();
        while let Some(byte) = moves.next() {
            let argument = usize::from(byte >> 4);
            let node = ids[argument % ids.len()];
            let flight = argument.checked_rem(self.flights().len());
            match (byte % 16, flight) {
                (0..=2, _) => {
                    let position = usize::from(moves.next().unwrap_or(0)).checked_rem(calls.len());
                    self.begin_unless_busy(node, position.map(|it| calls[it].clone()));
                }
                (3, Some(position)) => _ = self.deliver(position),
                (4, Some(position)) => self.lose(position),
                (5, Some(position)) => self.delay(position, 16 * UNIT),
                (6, _) => self.lose_a_reply_soon(),
                (7, _) if self.is_up(node) => self.crash_torn(node, byte.into()),
                (7, _) => self.start(node),
                (8, _) if argument < 8 => self.isolate(node),
                (8, _) => self.cut(node, ids[(argument + 1) % ids.len()]),
                (9, _) => self.end_faults(),
                (10, _) if argument < 12 => _ = self.step(node, Event::TakeSnapshot),
                (10, _) => self.begin_unless_busy(node, Some(Call::Other(Request::Transfer(None)))),
                (11, _) => self.stall_disk(node, argument < 8),
                (12, _) => self.run_for((argument as u64 + 1) * UNIT),
                _ => (0..=argument).for_each(|_| self.advance(self.now + UNIT)),
            }
            self.assert_none_has_halted();
        }
        self.recover(calls);
    }

    fn begin_unless_busy(&mut self, node: NodeId, call: Option<Call>) {
        if let Some(call) = call.filter(|_| self.callers.open.len() < MAX_OPEN) {
            self.via(node).begin(call);
        }
    }

    /// Runs up to 64 steps until a reply to a clerk is in flight, and drops that reply. Lost replies are what
    /// tests exactly-once execution, and dropping a random message would rarely hit a reply.
    fn lose_a_reply_soon(&mut self) {
        for _ in 0..64 {
            if let Some(position) = self.next_reply() {
                return self.lose(position);
            }
            self.advance(self.now);
        }
    }

    fn end_faults(&mut self) {
        self.heal();
        for id in self.ids() {
            self.stall_disk(id, false);
            self.start(id);
        }
    }

    fn assert_none_has_halted(&self) {
        for id in self.ids() {
            assert!(self.fault(id).is_none(), "node {id} has halted:\n{self:?}");
        }
    }

    fn recover(&mut self, calls: &[Call]) {
        self.end_faults();
        self.run_until(|cluster| cluster.callers.open.is_empty());
        // Compare the states before the final calls as well as after them, because those calls could overwrite
        // a value on which the nodes differ.
        self.compare_states(calls);
        for call in calls.iter().filter(|call| matches!(call, Call::Write(_) | Call::Read(_))) {
            let result = self.call(call.clone());
            self.assert_none_has_halted();
            assert!(result.is_ok(), "liveness: without faults, {call:?} fails with {result:?}:\n{self:?}");
        }
        self.compare_states(calls);
    }

    /// Waits until all nodes have applied the whole log, then asserts that they have equal digests and give
    /// equal answers to the queries in `calls`.
    fn compare_states(&mut self, calls: &[Call]) {
        self.run_until(|cluster| {
            cluster.assert_none_has_halted();
            let last = cluster.leader().and_then(|id| Some(cluster.node(id).replica()?.raft().last_id()));
            let applied =
                |node: &Node<_>| node.replica().filter(|it| !it.is_state_lent()).map(Replica::applied);
            last.is_some() && cluster.running().all(|node| applied(node) == last)
        });
        let replicas: Vec<_> = self.running().filter_map(Node::replica).collect();
        // Query every node with the same timestamp. Each node's own time differs slightly, and a reply may
        // depend on the time.
        let latest = replicas.iter().map(|it| it.context()).max_by_key(|it| it.now_ms).expect("a node leads");
        let context = Context::at(latest.index, latest.now_ms);
        let queries = calls.iter().filter_map(|call| if let Call::Read(it) = call { Some(it) } else { None });
        for pair in replicas.windows(2) {
            assert_eq!(
                pair[0].digest(),
                pair[1].digest(),
                "determinism: two nodes end with different digests"
            );
            for query in queries.clone() {
                let [one, other] = [pair[0], pair[1]].map(|replica| {
                    let mut reply = Vec::new();
                    S::query(replica.state(), context, query, &mut reply);
                    Bytes::from(reply)
                });
                assert_eq!(
                    one, other,
                    "determinism: two nodes have applied the same log, and answer {query:?} differently. Does the \
                     state machine leave something out of its snapshot?"
                );
            }
        }
    }
}

impl<S: TypedMachine> Cluster<S> {
    /// Like [`play_calls`](Self::play_calls), but with typed commands and queries.
    ///
    /// ```text
    /// fuzz_target!(|moves: &[u8]| {
    ///     let commands = [Put("k".into(), "a".into()), Append("k".into(), "b".into())];
    ///     Cluster::<Typed<Store>>::of(3).play(moves, &commands, &["k".into()]);
    /// });
    /// ```
    ///
    /// # Panics
    ///
    /// In the same cases as `play_calls`, or if a command or a query cannot be serialized and deserialized
    /// again.
    pub fn play(&mut self, moves: &[u8], commands: &[S::Command], queries: &[S::Query]) {
        let writes = commands.iter().map(|command| typed::encode_checked(command).map(Call::Write));
        let reads = queries.iter().map(|query| typed::encode_checked(query).map(Call::Read));
        let calls: Result<Vec<_>, _> = writes.chain(reads).collect();
        self.play_calls(moves, &calls.unwrap_or_else(|error| panic!("{error}")));
    }
}
