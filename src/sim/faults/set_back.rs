//! Rolls disks back to an earlier state, as when a backup is restored, and checks that the cluster detects it.
//!
//! The seed and the time of the fault determine all details, so a rollback stays the same when shrinking
//! removes other faults. The details are how far the disk goes back, which other nodes crash or lose power with
//! it, which node restarts first, and whether other faults are active at the same time.
//!
//! A rolled-back node is a *suspect* until it is rejected (exit code 4), or until every member has been in
//! contact with it without objecting. It is a violation if a suspect keeps running although a peer [must know
//! of the newer state](super::witnesses). Any safety violation that results from the rollback is reported too,
//! unless [no node could have detected the rollback](SetBacks::excuse).

use std::collections::BTreeMap;

use super::nemesis::Deed;
use super::replacement::Replacement;
use super::silence::Silence;
use super::witnesses::{Witnesses, Word};
use super::{Fault, Nemesis, Who, duration};
use crate::internal::methods::*;
use crate::node::Fault as Halt;
use crate::raft::{DiskId, NodeId};
use crate::replica::StateMachine;
use crate::rng::Rng;
use crate::sim::census::met;
use crate::sim::cluster::{Breach, Checked, Cluster, Crash};
use crate::sim::disk::Disk;
use crate::time::Micros;

const MS: Micros = 1_000;
const SECOND: Micros = 1_000_000;

/// The interval at which the nemesis samples which nodes are in contact with each other.
pub(super) const LOOK: Micros = 100 * MS;

/// How long a rolled-back node may keep running while it is in contact with a peer that must be able to detect
/// the rollback.
const PATIENCE: Micros = 5 * SECOND;

/// How long before an isolated (`is_calm`) rollback all other faults are ended.
const CALM_BEFORE: Micros = 5 * SECOND;

/// How long after an isolated (`is_calm`) rollback no other fault may begin.
const CALM_AFTER: Micros = 15 * SECOND;

/// How an old image of a node's disk is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// The image replaces the node's disk.
    InItsPlace,
    /// A separate process is started on the image while the original node runs.
    Beside,
    /// A separate process is started on the image after the original node has stopped. The original is
    /// restarted later.
    After,
    /// The image is not used. Instead, a peer handshake (hello) is delayed, which can make a healthy disk look
    /// as if it had been rolled back.
    LateHello,
}

/// Which of the other nodes crash together with the node whose disk is rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Others {
    Nobody,
    Some,
    All,
}

/// All parameters of one planned disk rollback.
#[derive(Debug, Clone, Copy)]
pub(super) struct SetBack {
    pub(super) way: Way,
    who: Who,
    at: Micros,
    age: Micros,
    others: Others,
    crash: Crash,
    /// The extra delay before a crashed peer restarts, relative to the rolled-back node. It applies to about
    /// half of those peers.
    late: Micros,
    is_calm: bool,
}

impl SetBack {
    /// Derives the parameters of a rollback from the run's seed and the fault's time. Returns `None` if `fault`
    /// is not a rollback.
    pub(super) fn of(seed: u64, at: Micros, fault: &Fault) -> Option<Self> {
        let &Fault::RollBack { who } = fault else { return None };
        let mut rng = Rng::stream(seed ^ at, 306);
        let way = match rng.below(10) {
            0..=5 => Way::InItsPlace,
            6 | 7 => Way::Beside,
            8 => Way::After,
            _ => Way::LateHello,
        };
        Some(Self {
            way,
            who,
            at,
            // An age of one hour in effect means the earliest image that the run can provide.
            age: [SECOND / 10, 5 * SECOND, 3600 * SECOND][rng.below(3) as usize],
            others: [Others::Nobody, Others::Some, Others::All, Others::All][rng.below(4) as usize],
            crash: if rng.chance(1, 2) { Crash::Process } else { Crash::Power },
            late: if rng.chance(1, 2) { 2 * SECOND } else { duration(&mut rng, MS, 10 * SECOND) },
            is_calm: way != Way::InItsPlace || rng.chance(1, 2),
        })
    }

    fn names(&self, is_leader: bool) -> [&'static str; 3] {
        let whose = if is_leader { met::SET_BACK_LEADER } else { met::SET_BACK_FOLLOWER };
        let age = match self.age {
            0..SECOND => met::SET_BACK_MOMENT,
            SECOND..60_000_000 => met::SET_BACK_SECONDS,
            _ => met::SET_BACK_LONG,
        };
        let others = match (self.others, self.crash) {
            (Others::Nobody, _) => met::SET_BACK_ALONE,
            (Others::Some, _) => met::SET_BACK_WITH_SOME,
            (Others::All, Crash::Process) => met::SET_BACK_WITH_ALL,
            (Others::All, Crash::Power) => met::SET_BACK_BLACKOUT,
        };
        [whose, age, others]
    }
}

/// Returns the first time, from `at` on, at which a planned [`Fault::RollBack`] rolls one disk back by only a
/// tenth of a second and crashes no other node.
#[cfg(any(test, feature = "planted-bugs"))]
pub(in crate::sim) fn time_of_a_small_loss(seed: u64, at: Micros) -> Micros {
    let is_small = |at: &Micros| {
        let planned = SetBack::of(seed, *at, &Fault::RollBack { who: Who::Leader });
        planned.is_some_and(|set_back| {
            set_back.way == Way::InItsPlace
                && set_back.others == Others::Nobody
                && set_back.age < SECOND
                && !set_back.is_calm
        })
    };
    (at..).find(is_small).unwrap_or(at)
}

/// An earlier image of a disk, with the id of that disk.
#[derive(Debug)]
struct Image {
    of: DiskId,
    disk: Box<Disk>,
}

/// A node whose disk was rolled back and that no peer has rejected yet.
#[derive(Debug)]
struct Suspect {
    since: Micros,
    /// The term, vote and log index that the disk had acknowledged before the rollback. `now` is what it holds
    /// afterwards.
    before: Word,
    now: Word,
    /// How long the node has been running in contact with a peer that must be able to detect the rollback.
    exposed: Micros,
}

/// The planned disk rollbacks of a run, and the state of the nodes that they have affected.
#[derive(Debug, Default)]
pub(super) struct SetBacks {
    planned: Vec<SetBack>,
    /// The disk images of all nodes, keyed by the rollback's index in `planned`.
    images: BTreeMap<usize, BTreeMap<NodeId, Image>>,
    witnesses: Witnesses,
    suspects: BTreeMap<NodeId, Suspect>,
    /// The rolled-back nodes that were removed from the cluster before being rejected. No member contacts them.
    removed: BTreeMap<NodeId, Suspect>,
    replacements: BTreeMap<NodeId, Replacement>,
    silence: Silence,
}

impl SetBacks {
    /// Returns whether the run has any planned rollback.
    pub(super) fn are_planned(&self) -> bool {
        !self.planned.is_empty()
    }

    /// Schedules a rollback on `agenda`, along with its preparation: taking the disk images and, if required,
    /// ending the other faults.
    pub(super) fn plan(&mut self, set_back: SetBack, agenda: &mut crate::sim::queue::Queue<Deed>) {
        let number = self.planned.len();
        if set_back.is_calm {
            agenda.push(set_back.at.saturating_sub(CALM_BEFORE), Deed::Calm(set_back.at + CALM_AFTER));
        }
        agenda.push(set_back.at.saturating_sub(set_back.age), Deed::TakeImages(number));
        agenda.push(set_back.at, Deed::SetBack(number));
        self.planned.push(set_back);
    }

    /// Returns the nodes that were rolled back and have been neither rejected nor cleared yet.
    pub(super) fn suspects(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.suspects.keys().copied()
    }

    /// Returns the nodes that are being replaced after their rollback was detected.
    pub(super) fn replaced(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.replacements.keys().copied()
    }

    /// Returns an explanation if the cluster's safety violation stems from a rollback that cannot be detected
    /// (see `docs/guarantees.md`).
    ///
    /// That is the case if a rolled-back node has lost the relevant acknowledged state and no reachable peer is
    /// required to know of that state. It is also the case if a removed node was rolled back to a time when it
    /// was the only member.
    pub(super) fn excuse<S: StateMachine>(&mut self, cluster: &Cluster<S>) -> Option<String> {
        let breach = cluster.breach()?;
        let is_alone = |node| {
            cluster.replica(node).is_some_and(|it| it.raft().configuration().members.keys().eq([&node]))
        };
        if let Some((node, _)) =
            self.removed.iter().find(|(node, it)| it.had_promised(breach) && is_alone(**node))
        {
            return Some(format!(
                "node {node} was removed, and rolled back to when it was the only member: {breach:?}"
            ));
        }
        self.witnesses.look(cluster);
        let (&node, suspect) = self.suspects.iter().find(|(_, suspect)| suspect.had_promised(breach))?;
        let knows = self.accusers_in_reach(node, &suspect.now, cluster).next();
        if knows.is_some() {
            return None;
        }
        let ago = (cluster.now() - suspect.since) / MS;
        Some(format!(
            "node {node} was rolled back {ago} ms before, and nobody in reach could know: {:?} became {:?}, {breach:?}",
            suspect.before, suspect.now
        ))
    }

    /// Returns the peers that can reach `node` and must know that it acknowledged more than its `disk` holds.
    fn accusers_in_reach<'a, S: StateMachine>(
        &'a self,
        node: NodeId,
        disk: &'a Word,
        cluster: &'a Cluster<S>,
    ) -> impl Iterator<Item = NodeId> + 'a {
        let (network, now) = (&cluster.network, cluster.now());
        self.witnesses.accusers(node, disk).filter(move |&who| {
            cluster.is_undisturbed(who)
                && network.is_flowing(who, node, now)
                && network.is_flowing(node, who, now)
        })
    }
}

impl Suspect {
    /// Returns whether `breach` concerns a log index or term that this node had acknowledged and then lost in
    /// the rollback.
    fn had_promised(&self, breach: Breach) -> bool {
        match breach {
            Breach::Lacks(index) => self.now.held < index && index <= self.before.held,
            Breach::TwoLeaders(term) => self.now.term <= term && term <= self.before.term,
        }
    }
}

impl Nemesis {
    /// Takes an image of every valid disk for the rollback with index `number`. If the cluster has not formed
    /// yet, tries again later.
    pub(super) fn take_images<S: StateMachine>(&mut self, number: usize, cluster: &mut Cluster<S>) {
        let at = self.set_backs.planned[number].at;
        if cluster.committed().len() < 2 {
            if cluster.now() + SECOND < at {
                self.agenda.push(cluster.now() + SECOND / 2, Deed::TakeImages(number));
            }
            return;
        }
        let mut images = BTreeMap::new();
        for node in cluster.nodes().into_iter().filter(|node| self.disks.is_own(*node)) {
            let machine = cluster.machine(node);
            images
                .insert(node, Image { of: machine.config.fresh_disk, disk: Box::new(machine.disk.clone()) });
        }
        self.set_backs.images.insert(number, images);
    }

    /// Performs the planned rollback with index `number`. In the usual case, crashes the node and possibly some
    /// of its peers, restores the node's disk image, and schedules the restarts.
    pub(super) fn set_back<S: StateMachine>(
        &mut self,
        number: usize,
        cluster: &mut Cluster<S>,
    ) -> Checked<()> {
        let set_back = self.set_backs.planned[number];
        let images = self.set_backs.images.remove(&number).unwrap_or_default();
        let Some(node) = self.expendable(set_back.who, cluster) else { return Ok(()) };
        let Some(Image { of, disk }) = images.into_iter().find(|(id, _)| *id == node).map(|(_, image)| image)
        else {
            return Ok(());
        };
        if of != cluster.machine(node).config.fresh_disk {
            return Ok(());
        }
        match set_back.way {
            Way::InItsPlace => {}
            Way::Beside | Way::After => return self.copy(&set_back, node, *disk, cluster),
            Way::LateHello => {
                self.hold_hello(node, cluster);
                return Ok(());
            }
        }
        let Some(found) = cluster.found_on(node, &disk) else { return Ok(()) };
        let is_leader = cluster.leader() == Some(node);
        self.set_backs.witnesses.look(cluster);
        let (mut before, now) = (self.set_backs.witnesses.given_by(node), Word::found_on(&found));
        // A leader counts a node's entries toward a majority before that node hears of their commit. The
        // rollback loses those acknowledgements too.
        before.held =
            before.held.max(cluster.status(node).and_then(|it| it.raft).map_or(0, |it| it.persisted));
        let others: Vec<NodeId> = cluster
            .nodes()
            .into_iter()
            .filter(|other| *other != node && self.disks.is_own(*other))
            .filter(|_| match set_back.others {
                Others::Nobody => false,
                Others::Some => self.rng.chance(1, 2),
                Others::All => true,
            })
            .collect();
        cluster.crash(node, set_back.crash);
        others.iter().for_each(|&other| cluster.crash(other, set_back.crash));
        cluster.roll_back(node, *disk);
        cluster.machine(node).provoked.insert(Halt::FENCED);
        self.set_backs.witnesses.set_back(node);
        let since = cluster.now();
        // If the node is still a suspect from an earlier rollback, it has lost the state from both.
        let before = self.set_backs.suspects.get(&node).map_or(before, |suspect| suspect.before.with(before));
        self.set_backs.suspects.insert(node, Suspect { since, before, now, exposed: 0 });
        set_back.names(is_leader).into_iter().for_each(|name| cluster.count(name));
        cluster.befell(node, Fault::RollBack { who: set_back.who }.name());
        let soon = duration(&mut self.rng, 10 * MS, SECOND / 2);
        self.start_after(node, soon, cluster);
        for other in others {
            let late = if self.rng.chance(1, 2) { set_back.late } else { 0 };
            self.start_after(other, soon + late, cluster);
        }
        Ok(())
    }

    /// Returns whether `node` has been in contact with all other nodes long enough for them to know its disk's
    /// state.
    pub(super) fn is_with_all<S: StateMachine>(&self, node: NodeId, cluster: &Cluster<S>) -> bool {
        self.set_backs.witnesses.is_with_all(node, &cluster.nodes(), cluster.now(), 2 * SECOND)
    }

    /// Marks `node` as a suspect, because it may lack state that a copy of its disk has acknowledged.
    pub(super) fn suspect<S: StateMachine>(&mut self, node: NodeId, cluster: &Cluster<S>) {
        let (since, before, now) = (cluster.now(), Word::default(), Word::UNKNOWN);
        self.set_backs.witnesses.set_back(node);
        self.set_backs.suspects.insert(node, Suspect { since, before, now, exposed: 0 });
    }

    /// Runs the periodic rollback checks: samples which nodes are in contact, clears or reports each suspect,
    /// and continues the replacements of rejected nodes.
    pub(super) fn look<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) -> Checked<()> {
        self.set_backs.witnesses.look(cluster);
        // Skip the progress check while a copy runs: the copy may be the leader, which the check cannot see.
        if !self.is_copied() {
            self.set_backs.silence.look(cluster).map_err(|(node, what)| cluster.violation(node, what))?;
        }
        let now = cluster.now();
        let nodes = cluster.nodes();
        let suspects: Vec<NodeId> = self.set_backs.suspects().collect();
        for node in suspects {
            if self.is_found_out(node, cluster) {
                continue;
            }
            let Some(suspect) = self.set_backs.suspects.get(&node) else { continue };
            let accuser = self.set_backs.accusers_in_reach(node, &suspect.now, cluster).next();
            let is_exposed = accuser.filter(|_| cluster.is_undisturbed(node));
            let is_cleared = accuser.is_none()
                && suspect.since + PATIENCE <= now
                && self.set_backs.witnesses.is_with_all(node, &nodes, now, PATIENCE);
            let has_caught_up = self.has_caught_up(node, cluster);
            let Some(suspect) = self.set_backs.suspects.get_mut(&node) else { continue };
            if has_caught_up || is_cleared {
                self.set_backs.suspects.remove(&node);
                self.set_backs.witnesses.cleared(node);
                cluster.machine(node).provoked.remove(&Halt::FENCED);
                cluster.count(met::SET_BACK_HARMLESS);
            } else if let Some(accuser) = is_exposed {
                suspect.exposed += LOOK;
                if suspect.exposed > PATIENCE {
                    let what = format!(
                        "rolled back: the disk had promised {:?} and has {:?}; node {accuser} must know, and nobody says so",
                        suspect.before, suspect.now
                    );
                    return Err(cluster.violation(node, what));
                }
            }
        }
        self.go_on_replacing(cluster)
    }

    /// Returns whether a rolled-back node has regained all the state that it had lost, from a leader that was
    /// not required to know of the rollback. If that happens before a peer detects the rollback, the node is
    /// valid again.
    fn has_caught_up<S: StateMachine>(&self, node: NodeId, cluster: &Cluster<S>) -> bool {
        let Some(raft) = cluster.status(node).and_then(|status| status.raft) else { return false };
        let Some(suspect) = self.set_backs.suspects.get(&node) else { return false };
        let witnesses = &self.set_backs.witnesses;
        let leader_knows =
            raft.leader.is_none_or(|leader| witnesses.accusers(node, &suspect.now).any(|who| who == leader));
        !leader_knows && witnesses.accusers(node, &Word::held_by(&raft)).next().is_none()
    }

    /// Returns whether the suspect `node` has been rejected by the cluster, and if so begins its replacement. A
    /// suspect that is not a member any more is moved to `removed`, and the result is `false`.
    pub(super) fn is_found_out<S: StateMachine>(&mut self, node: NodeId, cluster: &mut Cluster<S>) -> bool {
        if !self.set_backs.suspects.contains_key(&node) {
            return false;
        }
        if !cluster.configurations().any(|configuration| configuration.members.contains_key(&node)) {
            self.set_backs.removed.extend(self.set_backs.suspects.remove_entry(&node));
            self.set_backs.witnesses.cleared(node);
            return false;
        }
        let is_refused = !cluster.is_up(node)
            && cluster.fault(node).is_some_and(|fault| fault.exit_code() == Halt::FENCED);
        if is_refused {
            self.set_backs.suspects.remove(&node);
            self.set_backs.replacements.insert(node, Replacement::default());
            self.disks.is_refused(node);
            cluster.count(met::ROLLED_BACK);
        }
        is_refused
    }

    /// Advances the replacement of each rejected node, which gets an empty disk and is added to the cluster
    /// again.
    fn go_on_replacing<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) -> Checked<()> {
        let replaced: Vec<NodeId> = self.set_backs.replaced().collect();
        for node in replaced {
            let Some(mut replacement) = self.set_backs.replacements.remove(&node) else { continue };
            if replacement.go_on(node, cluster)? {
                self.set_backs.witnesses.replaced(node);
                self.disks.is_replaced(node);
                cluster.count(met::REPLACED);
            } else {
                self.set_backs.replacements.insert(node, replacement);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::nemesis::tests::formed;
    use super::*;
    use crate::kv::{Call, parse};
    use crate::replica::Request;
    use crate::sim::{KvWorkload, Plan, Tally, run};
    use bytes::Bytes;

    #[test]
    #[ignore = "slow; see .ci/release rules"]
    fn cluster_stays_safe_when_disks_are_rolled_back_or_cloned() {
        let mut tally = Tally::default();
        for seed in 0..12 {
            let report = run(&Plan::set_back(seed, Some(3), 60), KvWorkload::draw(seed));
            assert_eq!(report.violation, None);
            tally.merge(&report.tally);
        }
        for what in [met::ROLLED_BACK, met::REPLACED, met::COPY_REFUSED] {
            assert!(tally.of(what) > 0, "{what}");
        }
    }

    /// A delayed handshake (hello) describes an outdated disk state. Peers must not mistake that for a
    /// rollback.
    #[test]
    fn delayed_peer_handshake_does_not_halt_any_node() {
        let mut cluster = formed(3);
        let words = [b"APPEND", &b"key"[..], b"x"].map(Bytes::from_static);
        let Ok(Call::Write(command)) = parse(&words) else { panic!("APPEND writes") };
        for node in 1..=3 {
            cluster.hold_hello(NodeId(node), NodeId(node % 3 + 1), 10 * SECOND);
            for _ in 0..24 {
                let leader = cluster.leader().expect("somebody leads");
                cluster.request(leader, Request::Write(command.clone()));
                cluster.run_for(SECOND / 2).expect("keeps its promises");
            }
        }
        assert!(cluster.nodes().into_iter().all(|node| cluster.is_up(node)));
    }

    #[test]
    fn checker_tolerates_only_violations_that_a_disk_rollback_explains() {
        let word = |term, held| Word { term, vote: None, held };
        let suspect = Suspect { since: 0, before: word(7, 900), now: word(5, 850), exposed: 0 };
        let excused = |breach| suspect.had_promised(breach);
        assert!(excused(Breach::Lacks(851)) && excused(Breach::Lacks(900)));
        assert!(!excused(Breach::Lacks(850)) && !excused(Breach::Lacks(901)));
        assert!(excused(Breach::TwoLeaders(5)) && excused(Breach::TwoLeaders(7)));
        assert!(!excused(Breach::TwoLeaders(4)) && !excused(Breach::TwoLeaders(8)));
    }
}
