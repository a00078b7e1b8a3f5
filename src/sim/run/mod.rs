//! Executes one simulator run: applies a plan and a workload to a cluster, and reports whether every guarantee
//! held.
//!
//! Faults are injected and clients send requests until the plan's faults end. Then everything is repaired, and
//! the cluster must recover within a time limit: elect a leader, commit new requests, reject disks that have
//! lost data, and bring all nodes to the same state. If more than a minority of the disks is lost, recovery is
//! impossible, and the report says so. Finally, all replies are checked against the committed log.
//!
//! `actor.rs` is a simulated client, and `judge.rs` has the checks at the end of a run.
//!
//! From the seed, the simulator draws a `Plan`: the number of nodes, their settings, the faults, and the load
//! from clients. Of ten random runs, six have the preset of the server, two have that of an embedded node,
//! and two draw each option. A run in which nodes lose data has no self-repair, which `comeback` covers instead.
//!
//! # Faults
//!
//! * Networks lose, delay, duplicate and reorder messages, and split into partitions.
//! * Disks fill up, fail, corrupt data, write to the wrong position, and lose what was not fsynced.
//! * Processes crash, stall and lose power. Clocks jump, and run at the wrong rate.
//! * An operator adds, removes and stops nodes and transfers the leadership, without waiting for the cluster
//!   to be healthy.
//! * Disks are rolled back to an earlier state or copied, sometimes while other nodes crash.
//!
//! At the end of a run the faults stop. The cluster must then elect a leader, serve clients, and reach the
//! same state on all nodes.
//!
//! # Checks
//!
//! * The invariants hold after each step.
//! * Each vote and acknowledgement that leaves a node is backed by what its disk would hold after a loss of
//!   power.
//! * The history of all clients is correct. One check replays it in the order of the log on a separate model,
//!   and another searches it for a linearization.
//! * A node that was rolled back is refused as soon as it can reach a node that must know of the rollback. A
//!   lost write counts as a failure, unless no node could have known.
//! * A majority whose nodes can communicate never stays silent for longer than ten elections.

mod actor;
mod judge;

use super::census::met;
use super::check::HistoryOf;
use super::cluster::{Checked, Cluster, Violation};
use super::faults::{Nemesis, Operator, Plan, Quirk};
use super::queue::Queue;
use super::tally::Tally;
use super::trace::TraceEvent;
use super::workload::Workload;
use crate::internal::methods::*;
use crate::raft::NodeId;
use crate::rng::Rng;
use crate::time::Micros;
use actor::Actor;

const SECOND: Micros = 1_000_000;

/// The time within which a repaired cluster must elect a leader and serve a client. It allows for earlier
/// requests to reach their deadlines, followed by a client's longest retry backoff.
const SERVES_WITHIN: Micros = 20 * SECOND;

/// The time within which all nodes must converge to the same state.
const AGREES_WITHIN: Micros = 20 * SECOND;

/// The time within which a node must take a snapshot that is due and compact its log.
const COMPACTS_WITHIN: Micros = 10 * SECOND;

/// The maximum number of events kept in a recorded trace. The oldest events are dropped first.
const EVENTS: usize = 2_000_000;

/// The result of a simulator run.
#[derive(Debug)]
pub struct Report {
    /// The plan's seed.
    pub seed: u64,
    /// The violated guarantee, if any.
    pub violation: Option<Violation>,
    /// The reason why the cluster did not recover, in cases where it was not required to, such as the loss of a
    /// majority of disks.
    pub stuck: Option<String>,
    /// A hash of all actions of all nodes. The same plan always produces the same hash.
    pub hash: u64,
    /// The number of events that went into `hash`.
    pub events: u64,
    /// Simulated time in microseconds.
    pub simulated: Micros,
    /// The number of operations that clients requested.
    pub operations: u64,
    /// The coverage counters: how often each fault and notable event happened.
    pub tally: Tally,
    /// The events of the run. Empty unless the run was recorded.
    pub trace: Vec<TraceEvent>,
    /// The number of early events that were dropped from `trace` to limit its size.
    pub forgotten: u64,
}

/// Runs `plan` with the clients of `workload`, and returns the result.
pub fn run<W: Workload>(plan: &Plan, workload: W) -> Report {
    Run::new(plan, plan.settings(), workload, false).finish()
}

/// Runs `plan` and records its events in the report's trace. Recording does not change the run.
pub fn run_recorded<W: Workload>(plan: &Plan, workload: W) -> Report {
    Run::new(plan, plan.settings(), workload, true).finish()
}

/// Runs `plan` with heavy work deferred as `tasks` specifies, and with an entry size limit so small that even a
/// 40-byte command is split into fragments.
pub(super) fn run_large<W: Workload>(plan: &Plan, tasks: super::cluster::Tasks, workload: W) -> Checked<()> {
    let mut settings = plan.settings();
    settings.node.raft.max_entry_bytes = 200;
    let mut run = Run::new(plan, settings, workload, false);
    run.cluster.tasks = Some(tasks);
    run.cluster.start_all()?;
    run.cluster.run_for(SECOND)?;
    run.finish().violation.map_or(Ok(()), Err)
}

/// The state of a run in progress.
struct Run<'a, W: Workload> {
    plan: &'a Plan,
    workload: W,
    cluster: Cluster<W::Machine>,
    nemesis: Nemesis,
    operator: Operator,
    actors: Vec<Actor>,
    /// The time of each simulated client's next action. The values are indexes into `actors`.
    agenda: Queue<usize>,
    history: HistoryOf<W::Model>,
    /// The number of operations that have received a reply.
    answered: u64,
    /// Whether clients still start new operations. Cleared near the end of the run.
    asks_more: bool,
    rng: Rng,
}

impl<'a, W: Workload> Run<'a, W> {
    fn new(plan: &'a Plan, settings: super::Settings, workload: W, is_recorded: bool) -> Self {
        let mut rng = Rng::stream(plan.seed, 303);
        let mut cluster = Cluster::new(settings);
        cluster.draw_options();
        if plan.loses_data() {
            cluster.without_self_repair();
        }
        cluster.log_fills_until = if plan.faults.is_empty() { 0 } else { plan.faults_end };
        if is_recorded {
            cluster.trace.keep_events(EVENTS);
        }
        let usual = super::faults::usual_weather(plan, &mut rng);
        cluster.network.set_weather(usual);
        let mut agenda = Queue::default();
        let mut actors = Vec::new();
        for (place, &population) in plan.clients.iter().enumerate() {
            actors.push(Actor::new(plan.seed, population, &mut cluster));
            agenda.push(rng.below(SECOND), place);
        }
        cluster.count(plan.profile.of_runs());
        for quirk in &plan.quirks {
            cluster.count(quirk.name());
        }
        if plan.quirks.contains(&Quirk::TinySegments) {
            // With tiny segments, also let the log on disk grow longer than the part that is kept in memory.
            cluster.measure_logs_by_restart(0);
        }
        if plan.quirks.contains(&Quirk::EarlySnapshots) {
            // Frequent snapshots replace files all the time, which is when a scrub is most easily misled.
            cluster.options.push(|it| it.scrub_interval(Some(4 * SECOND)));
        }
        if plan.quirks.iter().any(|it| matches!(it, Quirk::EarlySnapshots | Quirk::NoTrailing)) {
            // These quirks are meant to provoke installations, which a short log on disk would prevent.
            cluster.options.push(|it| it.prefer_snapshots(true));
        }
        if plan.quirks.contains(&Quirk::NoTrailing) && plan.seed.is_multiple_of(2) {
            // Without trailing entries, followers often install snapshots. Let them drop their states first.
            cluster.has_memory_for_one_state = true;
        }
        let nemesis = Nemesis::new(plan.seed, &plan.faults, usual);
        let operator = Operator::new(plan.seed, &plan.errands);
        let history = HistoryOf::<W::Model>::new();
        Self {
            plan,
            workload,
            cluster,
            nemesis,
            operator,
            actors,
            agenda,
            history,
            answered: 0,
            asks_more: true,
            rng,
        }
    }

    fn finish(mut self) -> Report {
        let ended = self.course();
        let mut tally = self.cluster.tally().clone();
        self.count_world(&mut tally);
        let (violation, stuck) = match ended {
            Ok(stuck) => (None, stuck),
            Err(violation) => match self.nemesis.excuse(&self.cluster) {
                Some(why) => {
                    tally.add(met::UNNOTICED);
                    (None, Some(why))
                }
                None => (Some(violation), None),
            },
        };
        Report {
            seed: self.plan.seed,
            violation,
            stuck,
            hash: self.cluster.trace.hash(),
            events: self.cluster.trace.events(),
            simulated: self.cluster.now(),
            operations: self.history.operations().len() as u64,
            tally,
            forgotten: self.cluster.trace.forgotten(),
            trace: self.cluster.trace.take_kept(),
        }
    }

    /// Runs all phases: faults, repair, recovery and the final checks. Returns `Some(reason)` if the cluster
    /// did not recover and was not required to.
    fn course(&mut self) -> Checked<Option<String>> {
        self.cluster.start_all()?;
        self.go_on_until(self.plan.faults_end, |_| false)?;
        self.nemesis.end(&mut self.cluster)?;
        self.operator.end(&mut self.cluster);
        let stuck = match self.recover() {
            Ok(()) => None,
            // A cluster that has lost a majority of its disks is not required to recover, so ignore a liveness
            // violation then.
            Err(violation) => match self.is_lost().filter(|_| violation.checker() == "liveness") {
                Some(why) => Some(why),
                None => return Err(violation),
            },
        };
        self.judge_refusals()?;
        self.judge_history()?;
        Ok(stuck)
    }

    /// Returns an explanation if lost disks make a majority impossible, either in the committed configuration
    /// or in a later configuration in some node's log.
    fn is_lost(&self) -> Option<String> {
        let disks = self.nemesis.disks();
        let in_logs = self.cluster.nodes().into_iter().filter_map(|node| self.cluster.replica(node));
        let in_logs = in_logs.flat_map(|replica| {
            let raft = replica.raft();
            raft.configurations(raft.status().commit)
        });
        let mut all = self.cluster.committed_configuration().into_iter().chain(in_logs);
        let stuck = all.find(|configuration| !disks.leave_a_majority(configuration))?;
        let gone: Vec<_> = disks.lost().filter(|node| stuck.is_voter(*node)).collect();
        let voters = stuck.members.keys().filter(|node| stuck.is_voter(**node)).count();
        let names: Vec<String> = gone.iter().map(ToString::to_string).collect();
        Some(format!("the disks of {} of {voters} voters are gone: {}", gone.len(), names.join(", ")))
    }

    /// Checks liveness after all faults are repaired: the cluster must serve clients, finish their requests,
    /// converge to one state, and compact its logs.
    fn recover(&mut self) -> Checked<()> {
        let answered = self.answered;
        let bound = self.cluster.now() + SERVES_WITHIN;
        self.go_on_until(bound, |run| run.answered > answered && run.leads_all())?;
        if self.answered == answered && !self.actors.is_empty() {
            return Err(self
                .nobody(&format!("liveness: all is repaired, and no client is served: {}", self.states())));
        }
        if !self.leads_all() {
            return Err(self
                .nobody(&format!("liveness: all is repaired, and not everyone follows: {}", self.states())));
        }
        // Let clients use the healthy cluster for a while, then wait for their pending operations to finish.
        let end = self.plan.end.max(self.cluster.now() + SECOND / 2).min(self.cluster.now() + 5 * SECOND);
        self.go_on_until(end, |_| false)?;
        self.asks_more = false;
        let bound = self.cluster.now() + SERVES_WITHIN;
        self.go_on_until(bound, |run| run.actors.iter().all(Actor::is_idle))?;
        if let Some(actor) = self.actors.iter().find(|actor| !actor.is_idle()) {
            return Err(self.nobody(&format!("liveness: client {} waits for ever", actor.number())));
        }
        let bound = self.cluster.now() + AGREES_WITHIN;
        self.go_on_until(bound, |run| run.agrees())?;
        if !self.agrees() {
            return Err(self.nobody(&format!("liveness: states stay apart: {}", self.states())));
        }
        let bound = self.cluster.now() + COMPACTS_WITHIN;
        self.go_on_until(bound, |run| run.too_long().is_none())?;
        if let Some((node, kept, most)) = self.too_long() {
            let what = format!("bounds: {kept} bytes of log stay in memory, and {most} should");
            return Err(self.cluster.violation(node, what));
        }
        Ok(())
    }

    /// Runs the simulation until the time `end`, or until `is_enough` returns `true`. `is_enough` is polled at
    /// most once per 10 ms of simulated time.
    fn go_on_until(&mut self, end: Micros, is_enough: impl Fn(&Self) -> bool) -> Checked<()> {
        let mut ask_at = self.cluster.now();
        while self.cluster.now() < end {
            if self.cluster.now() >= ask_at {
                if is_enough(self) {
                    return Ok(());
                }
                ask_at = self.cluster.now() + 10_000;
            }
            let ours = [self.nemesis.next_at(), self.operator.next_at(), self.agenda.next_at()];
            let ours = ours.into_iter().flatten().min();
            let ours = ours.unwrap_or(end).min(end);
            if self.cluster.next_at().is_some_and(|next| next <= ours) {
                self.cluster.step()?;
                self.listen()?;
                continue;
            }
            self.cluster.pass_to(ours);
            self.nemesis.act(&mut self.cluster)?;
            self.operator.act(&mut self.cluster, &mut self.nemesis)?;
            while self.agenda.next_at().is_some_and(|at| at <= self.cluster.now()) {
                let Some((_, place)) = self.agenda.pop() else { break };
                self.act(place);
            }
            self.listen()?;
        }
        Ok(())
    }

    /// Lets the client with the index `place` act, and schedules its next action after a randomized think time.
    fn act(&mut self, place: usize) {
        let actor = &mut self.actors[place];
        let next = actor.act(&mut self.cluster, &mut self.workload, &mut self.history, self.asks_more);
        if let Some(next) = next {
            let spread = next / 2 + self.rng.below(next + 1);
            self.agenda.push(self.cluster.now() + spread.max(1), place);
        }
    }

    /// Delivers the replies that have arrived to the simulated clients.
    fn listen(&mut self) -> Checked<()> {
        for finished in self.cluster.take_finished() {
            let now = self.cluster.now();
            let actor = self.actors.iter_mut().find(|actor| actor.is_clerk(finished.clerk));
            if let Some(actor) = actor {
                match actor.finished(finished, now, &mut self.workload, &mut self.history) {
                    Ok(was_answered) => self.answered += u64::from(was_answered),
                    Err(what) => return Err(self.nobody(&what)),
                }
            }
        }
        if self.cluster.has_answers() {
            for place in 0..self.actors.len() {
                let actor = &mut self.actors[place];
                match actor.listen(&mut self.cluster, &mut self.workload, &mut self.history) {
                    Ok(was_answered) => self.answered += u64::from(was_answered),
                    Err(what) => return Err(self.nobody(&what)),
                }
            }
        }
        Ok(())
    }

    /// Returns whether all members with a valid disk follow the same leader.
    fn leads_all(&self) -> bool {
        let Some(leader) = self.cluster.leader() else { return false };
        self.well().all(|node| {
            let raft = self.cluster.status(node).and_then(|status| status.raft);
            raft.is_some_and(|raft| raft.leader == Some(leader))
        })
    }

    /// Returns whether all members with a valid disk have the same applied index and state digest.
    fn agrees(&self) -> bool {
        let mut states = self.well().map(|node| {
            let status = self.cluster.status(node)?;
            Some((status.raft?.applied, status.digest))
        });
        let first = states.next().flatten();
        first.is_some() && states.all(|state| state == first)
    }

    /// Finds a node that keeps too much of its log in memory. Returns the node, the size of that log and the
    /// limit, both in bytes.
    fn too_long(&self) -> Option<(NodeId, u64, u64)> {
        self.well().find_map(|node| {
            let kept = self.cluster.status(node)?.raft?.log_bytes as u64;
            let most = self.cluster.log_bound(node)?;
            (kept > most).then_some((node, kept, most))
        })
    }

    fn well(&self) -> impl Iterator<Item = NodeId> + '_ {
        let lost: Vec<NodeId> = self.nemesis.disks().lost().collect();
        let members = self.cluster.committed_configuration().map(|configuration| &configuration.members);
        let is_member = move |node: &NodeId| members.is_none_or(|members| members.contains_key(node));
        self.cluster.nodes().into_iter().filter(move |node| !lost.contains(node) && is_member(node))
    }

    /// Describes the state of every node, for a failure message.
    fn states(&self) -> String {
        let state = |node: NodeId| match self.cluster.status(node) {
            None => format!("{node:?} down ({:?})", self.cluster.fault(node)),
            Some(status) => match status.raft {
                None => format!("{node:?} {:?}", status.phase),
                Some(raft) => format!(
                    "{node:?} {:?} term {} leader {:?} applied {} of {:?}",
                    raft.role, raft.term, raft.leader, raft.applied, raft.last
                ),
            },
        };
        self.cluster.nodes().into_iter().map(state).collect::<Vec<_>>().join("; ")
    }

    fn nobody(&self, what: &str) -> Violation {
        self.cluster.violation(NodeId(0), what.into())
    }
}
