//! Sets disks back to an earlier state, as when a backup is restored, and checks that this is
//! noticed.
//!
//! The seed and the time of the fault determine everything, so that it stays the same without the
//! other faults: how far the disk goes back, which other nodes restarted or lost power before,
//! which one comes back first, and whether other faults happen at the same time.
//!
//! A node that was set back is a suspect until it is refused (exit code 4), or until every member
//! was in contact with it and had no objection. It is a violation if a suspect continues although
//! another node [must know better](super::witnesses). Any consequence is a violation too, unless
//! [nobody could know](SetBacks::excuse).

use std::collections::BTreeMap;

use super::nemesis::Deed;
use super::replacement::Replacement;
use super::silence::Silence;
use super::witnesses::{Witnesses, Word};
use super::{Fault, Nemesis, Who, duration};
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

/// How often it is looked who is in contact with whom.
pub(super) const LOOK: Micros = 100 * MS;

/// How long a suspect may go on beside somebody who must know better.
const PATIENCE: Micros = 5 * SECOND;

/// All other faults end this long before a calm rollback.
const CALM_BEFORE: Micros = 5 * SECOND;

/// No other fault begins for this long after a calm rollback.
const CALM_AFTER: Micros = 15 * SECOND;

/// What becomes of an old image of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// It takes the disk's place.
    InItsPlace,
    /// It is started as a separate process while the original runs.
    Beside,
    /// It is started as a separate process after the original has ended. The original is started
    /// again later.
    After,
    /// It is not used. Instead, a hello arrives late, which may look as if a healthy disk were
    /// older than it is.
    LateHello,
}

/// Which others went down before a disk was set back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Others {
    Nobody,
    Some,
    All,
}

/// A disk that goes back in time, in full.
#[derive(Debug, Clone, Copy)]
pub(super) struct SetBack {
    pub(super) way: Way,
    who: Who,
    at: Micros,
    age: Micros,
    others: Others,
    crash: Crash,
    /// How much later than the node itself those of the others come back that are late.
    late: Micros,
    is_calm: bool,
}

impl SetBack {
    /// The whole of a planned fault, if it is one of these.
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
            // An hour is as far as the run has it.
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

/// The first time from `at` on at which a planned [`Fault::RollBack`] only takes the last tenth of a second from one disk.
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

/// A disk as it was.
#[derive(Debug)]
struct Image {
    of: DiskId,
    disk: Box<Disk>,
}

/// A node whose disk was set back, and that nobody has refused yet.
#[derive(Debug)]
struct Suspect {
    since: Micros,
    /// What its disk had promised, and what it holds instead.
    before: Word,
    now: Word,
    /// How long it has been up beside somebody who must know better.
    exposed: Micros,
}

/// Disks that go back in time, and what comes of it.
#[derive(Debug, Default)]
pub(super) struct SetBacks {
    planned: Vec<SetBack>,
    /// By the place of the fault in `planned`.
    images: BTreeMap<usize, BTreeMap<NodeId, Image>>,
    witnesses: Witnesses,
    suspects: BTreeMap<NodeId, Suspect>,
    /// Suspects that were removed from the cluster. No member contacts them.
    removed: BTreeMap<NodeId, Suspect>,
    replacements: BTreeMap<NodeId, Replacement>,
    silence: Silence,
}

impl SetBacks {
    /// Whether any is planned.
    pub(super) fn are_planned(&self) -> bool {
        !self.planned.is_empty()
    }

    /// Plans one, and what has to be done before it.
    pub(super) fn plan(&mut self, set_back: SetBack, agenda: &mut crate::sim::queue::Queue<Deed>) {
        let number = self.planned.len();
        if set_back.is_calm {
            agenda.push(set_back.at.saturating_sub(CALM_BEFORE), Deed::Calm(set_back.at + CALM_AFTER));
        }
        agenda.push(set_back.at.saturating_sub(set_back.age), Deed::TakeImages(number));
        agenda.push(set_back.at, Deed::SetBack(number));
        self.planned.push(set_back);
    }

    /// Nodes that were set back and are not found out.
    pub(super) fn suspects(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.suspects.keys().copied()
    }

    /// Who is being replaced.
    pub(super) fn replaced(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.replacements.keys().copied()
    }

    /// What the table of storage faults says about a breach of safety, if it says that nobody can notice what led to it: the
    /// disk of a suspect had promised otherwise, and nobody who is in reach of it must know.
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

    /// Who can talk with a node and must know of a promise that its disk does not keep.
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
    /// Whether a breach is of what the disk had promised and has forgotten.
    fn had_promised(&self, breach: Breach) -> bool {
        match breach {
            Breach::Lacks(index) => self.now.held < index && index <= self.before.held,
            Breach::TwoLeaders(term) => self.now.term <= term && term <= self.before.term,
        }
    }
}

impl Nemesis {
    /// All disks are copied, as a backup does it, once the cluster is formed.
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

    /// A disk goes back in time while its process is dead; before that others went down, or not.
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
        let (before, now) = (self.set_backs.witnesses.given_by(node), Word::found_on(&found));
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
        // Set back twice, it has forgotten both.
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

    /// Whether a node has been in contact with all others long enough for them to know it.
    pub(super) fn is_with_all<S: StateMachine>(&self, node: NodeId, cluster: &Cluster<S>) -> bool {
        self.set_backs.witnesses.is_with_all(node, &cluster.nodes(), cluster.now(), 2 * SECOND)
    }

    /// A node may have forgotten what a copy of its disk has promised.
    pub(super) fn suspect<S: StateMachine>(&mut self, node: NodeId, cluster: &Cluster<S>) {
        let (since, before, now) = (cluster.now(), Word::default(), Word::UNKNOWN);
        self.set_backs.witnesses.set_back(node);
        self.set_backs.suspects.insert(node, Suspect { since, before, now, exposed: 0 });
    }

    /// Looks at who is in contact, and what has become of those who were set back.
    pub(super) fn look<S: StateMachine>(&mut self, cluster: &mut Cluster<S>) -> Checked<()> {
        self.set_backs.witnesses.look(cluster);
        // A copy that has taken its original's place leads unseen.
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

    /// Whether a leader that need not know better has given a suspect all that its disk had forgotten, before anybody who knows
    /// was in contact with it: then it keeps its promises again.
    fn has_caught_up<S: StateMachine>(&self, node: NodeId, cluster: &Cluster<S>) -> bool {
        let Some(raft) = cluster.status(node).and_then(|status| status.raft) else { return false };
        let Some(suspect) = self.set_backs.suspects.get(&node) else { return false };
        let witnesses = &self.set_backs.witnesses;
        let leader_knows =
            raft.leader.is_none_or(|leader| witnesses.accusers(node, &suspect.now).any(|who| who == leader));
        !leader_knows && witnesses.accusers(node, &Word::held_by(&raft)).next().is_none()
    }

    /// Whether a suspect has been refused, or is no member any more: then it is none.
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

    /// Everyone who was refused gets an empty disk and is taken in again.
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
    fn who_was_set_back_or_copied_is_refused_and_replaced() {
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

    /// Who is judged by a late hello has gone on since.
    #[test]
    fn a_late_hello_stops_nobody() {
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
    fn only_what_a_disk_has_forgotten_excuses_a_breach() {
        let word = |term, held| Word { term, vote: None, held };
        let suspect = Suspect { since: 0, before: word(7, 900), now: word(5, 850), exposed: 0 };
        let excused = |breach| suspect.had_promised(breach);
        assert!(excused(Breach::Lacks(851)) && excused(Breach::Lacks(900)));
        assert!(!excused(Breach::Lacks(850)) && !excused(Breach::Lacks(901)));
        assert!(excused(Breach::TwoLeaders(5)) && excused(Breach::TwoLeaders(7)));
        assert!(!excused(Breach::TwoLeaders(4)) && !excused(Breach::TwoLeaders(8)));
    }
}
