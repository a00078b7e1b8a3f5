//! A state of the whole cluster in the model checker (`World`), the steps that are possible from it, and the
//! states that they lead to.

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_128;

use super::bounds::{Bounds, Budget};
use super::cast::{Cast, EntryId, FlightId, MemberId, Stimulus};
use super::check;
use super::member::Member;
use crate::raft::{LogIndex, Role, Term};

/// The zero-based index of a node. Index 0 is `NodeId(1)`.
pub(super) type Node = u8;

/// A step of the cluster: a stimulus applied to one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) node: Node,
    pub(super) stimulus: Stimulus,
    /// Whether the delivered message also stays in the network, to be delivered again.
    pub(super) repeats: bool,
}

/// A state of the whole cluster: the nodes, the messages in flight, the remaining budget, and the history that
/// the invariants need.
#[derive(Debug, Clone)]
pub(super) struct World {
    pub(super) members: SmallVec<[MemberId; 3]>,
    /// The messages in flight, sorted by id. A message that is never delivered counts as lost, so loss needs no
    /// step of its own.
    pub(super) flights: SmallVec<[FlightId; 16]>,
    /// The remaining budget of timeouts, crashes and other events.
    pub(super) left: Budget,
    /// The leader of every term that has had a leader so far, sorted by term.
    pub(super) leaders: SmallVec<[(Term, Node); 4]>,
    /// The committed log. Each entry is recorded when the first node applies it.
    pub(super) committed: SmallVec<[EntryId; 6]>,
    pub(super) reads: SmallVec<[OpenRead; 1]>,
}

/// A linearizable read that has been requested but not answered yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct OpenRead {
    node: Node,
    read: u8,
    /// The highest committed index at the time of the request. The read must not be served at a lower index.
    committed: LogIndex,
}

impl World {
    /// Returns the state of a newly created cluster, after applying `change` to every node.
    pub(super) fn founded(cast: &mut Cast, bounds: &Bounds, change: impl Fn(&mut Member)) -> Self {
        let (mut members, founding) = cast.found(bounds);
        members.iter_mut().for_each(change);
        Self {
            members: members.into_iter().map(|member| cast.member_id(member)).collect(),
            flights: SmallVec::new(),
            left: bounds.budget,
            leaders: SmallVec::new(),
            committed: [founding].into_iter().collect(),
            reads: SmallVec::new(),
        }
    }

    /// Fills `moves` with all steps that are possible in this state, in a deterministic order.
    pub(super) fn moves(&self, cast: &Cast, moves: &mut Vec<Move>) {
        moves.clear();
        let mut before = None;
        for &flight in &self.flights {
            if before == Some(flight) {
                continue;
            }
            before = Some(flight);
            let node = (cast.flight(flight).to.0 - 1) as Node;
            moves.push(Move { node, stimulus: Stimulus::Hear(flight), repeats: false });
            if self.left.repeats > 0 {
                moves.push(Move { node, stimulus: Stimulus::Hear(flight), repeats: true });
            }
        }
        for (node, &member) in (0..).zip(&self.members) {
            let stimuli = self.stimuli(cast, member);
            moves.extend(stimuli.into_iter().map(|stimulus| Move { node, stimulus, repeats: false }));
        }
    }

    /// Returns the stimuli, other than message deliveries, that can be applied to the node `member` within the
    /// remaining budget.
    fn stimuli(&self, cast: &Cast, member: MemberId) -> SmallVec<[Stimulus; 16]> {
        let (view, left) = (cast.view_of(member), &self.left);
        let leads = view.role == Role::Leader;
        // The remaining read budget decreases with each read, so it serves as a unique read id.
        let read = Stimulus::Read(left.reads);
        let offers = [
            (view.writes > 0, Stimulus::Synced),
            (view.jobs > 0, Stimulus::JobDone),
            (view.sticky, Stimulus::Lapse),
            (left.timeouts > 0, Stimulus::Silence),
            (leads && left.beats > 0, Stimulus::Beat),
            (leads && left.proposals > 0, Stimulus::Propose),
            (leads && left.reads > 0, read),
            (view.can_save && left.snapshots > 0, Stimulus::Save),
            (view.has_trial, Stimulus::Try(false)),
            (view.has_trial && left.panics > 0, Stimulus::Try(true)),
        ];
        let crashes = if left.crashes > 0 { view.chunks + 1 } else { 0 };
        let offered = offers.into_iter().filter(|(may, _)| *may).map(|(_, stimulus)| stimulus);
        offered.chain((0..crashes).map(Stimulus::Crash)).collect()
    }

    /// Returns the state after `step`, or a description of the invariant that the step violates.
    pub(super) fn after(&self, step: Move, cast: &mut Cast) -> Result<Self, String> {
        let node = usize::from(step.node);
        let member = self.members[node];
        let outcome = cast.answer(member, step.stimulus);
        let (cast, outcome) = (&*cast, cast.outcome_of(outcome));
        if let Some(broken) = &outcome.broken {
            return Err(broken.clone());
        }
        let mut world = self.clone();
        world.spend(step);
        world.members[node] = outcome.member;
        for &flight in &outcome.sent {
            let at = world.flights.partition_point(|&other| other < flight);
            world.flights.insert(at, flight);
        }
        for &progressed in &outcome.applied {
            check::applied(&mut world.committed, progressed, cast)?;
        }
        for &(read, index) in &outcome.reads {
            world.end_read(step.node, read, index)?;
        }
        check::world(&mut world, self, step.node, cast)?;
        Ok(world)
    }

    fn spend(&mut self, step: Move) {
        let Budget { timeouts, beats, proposals, reads, crashes, repeats, snapshots, panics } =
            &mut self.left;
        match step.stimulus {
            Stimulus::Hear(_) if step.repeats => *repeats -= 1,
            Stimulus::Hear(flight) => {
                if let Ok(at) = self.flights.binary_search(&flight) {
                    self.flights.remove(at);
                }
            }
            Stimulus::Synced | Stimulus::JobDone | Stimulus::Lapse => {}
            Stimulus::Silence => *timeouts -= 1,
            Stimulus::Beat => *beats -= 1,
            Stimulus::Propose => *proposals -= 1,
            Stimulus::Read(read) => {
                *reads -= 1;
                let committed = self.committed.len() as LogIndex;
                self.reads.push(OpenRead { node: step.node, read, committed });
            }
            Stimulus::Save => *snapshots -= 1,
            Stimulus::Try(does_panic) => *panics -= u8::from(does_panic),
            Stimulus::Crash(_) => {
                *crashes -= 1;
                self.reads.retain(|open| open.node != step.node);
            }
        }
    }

    fn end_read(&mut self, node: Node, read: u8, index: Option<LogIndex>) -> Result<(), String> {
        let Some(at) = self.reads.iter().position(|open| open.node == node && open.read == read) else {
            return Err(format!("reads: n{} answers read {read} a second time", node + 1));
        };
        let open = self.reads.remove(at);
        match index {
            Some(index) if index < open.committed => Err(format!(
                "reads: n{} serves a read at index {index}, but {} was committed before it was asked for",
                node + 1,
                open.committed
            )),
            _ => Ok(()),
        }
    }

    /// Returns a fingerprint of this state that does not depend on how the nodes are numbered: the minimum over
    /// all permutations of node ids.
    pub(super) fn fingerprint(&self, cast: &Cast) -> u128 {
        self.fingerprints(cast).into_iter().min().unwrap_or(0)
    }

    /// Returns this state's fingerprint under each permutation of node ids. A fingerprint is the sum of its
    /// components' hashes, so the order of the messages in flight does not matter.
    pub(super) fn fingerprints(&self, cast: &Cast) -> SmallVec<[u128; 6]> {
        let Budget { timeouts, beats, proposals, reads, crashes, repeats, snapshots, panics } = self.left;
        let left = xxh3_128(&[timeouts, beats, proposals, reads, crashes, repeats, snapshots, panics]);
        let committed = self.committed.iter().map(|&entry| cast.entry_print(entry));
        let common = committed.fold(left, u128::wrapping_add);
        let mut sums = SmallVec::from_elem(common, cast.permutations());
        let members = self.members.iter().map(|&member| cast.member_prints(member));
        let flights = self.flights.iter().map(|&flight| cast.flight_prints(flight));
        for prints in members.chain(flights) {
            for (sum, print) in sums.iter_mut().zip(prints) {
                *sum = u128::wrapping_add(*sum, *print);
            }
        }
        let leaders = self.leaders.iter().map(|&(term, node)| (node, term));
        let reads =
            self.reads.iter().map(|open| (open.node, READS | u64::from(open.read) << 32 | open.committed));
        for (node, what) in leaders.chain(reads) {
            for (sum, name) in sums.iter_mut().zip(cast.name_prints(node)) {
                // The hash of a node id is effectively random, so multiplying it by an odd number derived from
                // `what` is a cheap hash of the pair.
                *sum = sum.wrapping_add(name.wrapping_mul(u128::from(what) * 2 + 1));
            }
        }
        sums
    }
}

/// A tag bit that keeps a pending read from hashing to the same value as a leader's term.
const READS: u64 = 1 << 63;
