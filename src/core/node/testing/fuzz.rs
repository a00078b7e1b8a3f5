//! Turns arbitrary bytes into calls and faults, so that a fuzzer can steer a whole cluster.

use alloc::format;
use alloc::vec::Vec;

use xxhash_rust::xxh3::xxh3_64;

use super::Cluster;
use super::checker::Played;
use super::moves::{Move, UNIT};
use super::observation::{CAUSES, Observer};
use crate::clerk::Call;
use crate::node::Node;
use crate::replica::{Context, Replica, StateMachine};
use crate::rng::Rng;
use crate::typed::{self, TypedMachine};

/// The bytes of moves that a run on a cluster needs for a few elections, restarts and snapshots.
pub(super) const CLUSTER_INPUT: usize = 256;

/// Continues a fuzzer's `input` to at least `len` bytes, with random bytes that the input seeds.
///
/// libFuzzer begins with inputs of four bytes, and lengthens them only after thousands of runs. A run on a cluster takes
/// milliseconds, so minutes would pass with four moves in each.
pub(super) fn lengthen(input: &[u8], len: usize) -> Vec<u8> {
    let mut rng = Rng::new(xxh3_64(input));
    let mut bytes = input.to_vec();
    bytes.resize_with(len.max(input.len()), || rng.next_u64() as u8);
    bytes
}

impl<S: StateMachine> Cluster<S> {
    /// Runs one fuzz input. Each byte of `moves` begins one of `calls`, lets the cluster run, or injects a
    /// fault. The faults are lost and delayed messages, partitions, crashes with torn writes, stalled disks,
    /// snapshots and leadership transfers. An input of fewer than 256 bytes is continued with random bytes that it
    /// seeds, so a fuzzer's first inputs already make long runs.
    ///
    /// After the last byte, all faults are lifted. Every pending call must then complete, the cluster must
    /// accept each write and read in `calls` once more, and all nodes must catch up and give the same answers
    /// to the queries. After this method returns, you can check your own invariants on any node's
    /// [`state`](Self::state).
    ///
    /// # Panics
    ///
    /// If one of [the cluster's checks](Self#panics) fails, a node halts, or the cluster does not recover. All
    /// nodes must be members or have [left](Self::leave), because a removed node halts. The message lists the moves.
    pub fn play_calls(&mut self, moves: &[u8], calls: &[Call]) {
        self.play_with(moves, calls, Observer::raw());
    }

    fn play_with(&mut self, moves: &[u8], calls: &[Call], mut observer: Observer) {
        let ids = self.remaining();
        let mut moves = lengthen(moves, CLUSTER_INPUT).into_iter();
        while let Some(byte) = moves.next() {
            let argument = usize::from(byte >> 4);
            let node = ids[argument % ids.len()];
            let next = match (byte % 16, argument.checked_rem(self.flights().len())) {
                (0..=2, _) => {
                    let position = usize::from(moves.next().unwrap_or(0)).checked_rem(calls.len());
                    if let Some(call) = position.filter(|_| !self.is_busy()).map(|it| &calls[it]) {
                        self.checker.played.push(Played::Call(node, call.clone()));
                        self.via(node).begin(call.clone());
                    }
                    continue;
                }
                (3, Some(position)) => Move::Deliver(position),
                (4, Some(position)) => Move::Lose(position),
                (5, Some(position)) => Move::Delay(position),
                (6, _) => Move::LoseReply,
                (7, _) if self.is_up(node) => Move::Crash(node, byte.into()),
                (7, _) => Move::Start(node),
                (8, _) if argument < 8 => Move::Isolate(node),
                (8, _) => Move::Cut(node, ids[(argument + 1) % ids.len()]),
                (9, _) => Move::Heal,
                (10, _) if argument < 12 => Move::Snapshot(node),
                (10, _) => Move::Transfer(node),
                (11, _) if argument < 8 => Move::Stall(node),
                (11, _) => Move::Resume(node),
                (12, _) => Move::Wait((argument as u64 + 1) * UNIT / 1000),
                _ => Move::Steps(argument + 1),
            };
            self.play_move(next);
        }
        let query = |call: &Call| if let Call::Read(it) = call { Some(it.clone()) } else { None };
        observer.queries = calls.iter().filter_map(query).collect();
        self.recover(calls, &observer);
    }

    fn play_move(&mut self, next: Move) {
        self.checker.played.push(Played::Move(next));
        self.make(next);
        self.assert_none_has_halted();
    }

    fn recover(&mut self, calls: &[Call], observer: &Observer) {
        self.play_move(Move::Heal);
        self.run_until(|cluster| cluster.callers.open.is_empty());
        self.conclude_leaves();
        // Compare the states before the final calls as well as after them, because those calls could overwrite
        // a value on which the nodes differ.
        self.compare_states(observer);
        for call in calls.iter().filter(|call| matches!(call, Call::Write(_) | Call::Read(_))) {
            let result = self.call(call.clone());
            self.assert_none_has_halted();
            if let Err(error) = result {
                let call = self.checker.show_call(call);
                self.checker.fail(format!("liveness: without faults, {call} fails: {error}\n{self:?}"));
            }
        }
        self.compare_states(observer);
    }

    /// Waits until all nodes have applied the whole log, and compares their states.
    fn compare_states(&mut self, observer: &Observer) {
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
        let observe = |id| {
            let unfit = |why| self.checker.fail(format!("snapshot: node {id} cannot save its state: {why}"));
            (id, observer.observe(self.state(id), context).unwrap_or_else(unfit))
        };
        let mut observations = self.remaining().into_iter().map(observe);
        let (one, expected) = observations.next().expect("a node leads");
        for ((other, found), replica) in observations.zip(&replicas[1..]) {
            let digests =
                (replica.digest() != replicas[0].digest()).then(|| "they have different digests".into());
            if let Some(difference) = observer.difference(&expected, &found).or(digests) {
                self.checker.fail(format!(
                    "determinism: nodes {one} and {other} have applied the same log, but {difference}. {CAUSES}"
                ));
            }
        }
    }
}

impl<S: TypedMachine> Cluster<S> {
    /// Like [`play_calls`](Self::play_calls), but with typed commands and queries. The states of a
    /// [`Model`](crate::Model) are also compared field by field. A `Scenario` checks more, and shrinks a failure.
    ///
    /// ```text
    /// fuzz_target!(|moves: &[u8]| {
    ///     let append = KvCommand::Append { key: "k".into(), tail: "a".into() };
    ///     Cluster::<Typed<Kv>>::of(3).play(moves, &[append], &[KvQuery::Get { key: "k".into() }]);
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
        self.checker.is_typed = true;
        self.play_with(moves, &calls.unwrap_or_else(|error| panic!("{error}")), Observer::typed::<S>());
    }
}
