//! Starts and ends the processes of simulated machines, and replaces their disks.

use super::{Answer, Checked, Cluster, Crash, Happening, machine, settings};
use crate::internal::methods::*;
use crate::node::{Actions, Config, Fault, LinkId, Node, RequestId};
use crate::raft::{ConfigError, Configuration, Member, NodeId};
use crate::replica::StateMachine;
use crate::sim::census::met;
use crate::sim::trace::What;
use crate::time::Now;

impl<S: StateMachine> Cluster<S> {
    /// Returns whether `node` is serving: it has finished starting, is not shutting down, and has not halted.
    pub(crate) fn is_running(&self, node: NodeId) -> bool {
        self.machines.get(&node).and_then(|machine| machine.node()).is_some_and(crate::node::Node::is_running)
    }

    /// Starts a machine that is not a member, so that it can be added to the cluster. Returns the `Member` with
    /// which to add it.
    ///
    /// The machine's disk is wiped unless `keeps_its_disk` is set. It is also wiped if the last process halted
    /// for any reason other than being fenced.
    pub fn enrol(&mut self, node: NodeId, members: &Configuration, keeps_its_disk: bool) -> Checked<Member> {
        let was_member = self.machine(node).lives > 0;
        let keeps = keeps_its_disk
            && self.machine(node).fault.as_ref().is_none_or(|fault| fault.exit_code() == Fault::FENCED);
        if was_member && !keeps {
            self.wipe(node);
        } else {
            self.crash(node, Crash::Process);
        }
        let others = members.members.keys().filter(|id| **id != node);
        let founders = others.map(|&id| (id, settings::addresses(id))).collect();
        let machine = self.machine(node);
        machine.config.founders = founders;
        machine.is_enrolled = true;
        machine.fault = None;
        self.start(node)?;
        Ok(self.member(node))
    }

    /// Stops treating the machine `node` as part of the cluster. Call this after its process has ended.
    pub fn dismiss(&mut self, node: NodeId) {
        let machine = self.machine(node);
        machine.is_enrolled = false;
        machine.crash_within = None;
        machine.crash_at = None;
        machine.paused_until = 0;
    }

    /// Starts the process of `node`, which recovers from the machine's disk. Does nothing if the process is
    /// running, or if the machine is not part of the cluster.
    pub fn start(&mut self, node: NodeId) -> Checked<()> {
        if self.is_up(node) || !self.machine(node).is_enrolled {
            return Ok(());
        }
        self.launch(node)
    }

    /// Starts the process of `node` with a `state` on disk, and makes a spare machine part of the cluster.
    #[cfg(test)]
    pub(in crate::sim) fn start_on_disk(&mut self, node: NodeId, state: S) -> Checked<()>
    where
        S: crate::replica::Durable,
    {
        self.machine(node).is_enrolled = true;
        self.launch_with(node, |config, now, out| Node::open(config, state, now, out))
    }

    pub(super) fn launch(&mut self, node: NodeId) -> Checked<()> {
        self.launch_with(node, Node::new)
    }

    fn launch_with(
        &mut self,
        node: NodeId,
        create: impl FnOnce(Config, Now, &mut Actions<S>) -> Result<Node<S>, ConfigError>,
    ) -> Checked<()> {
        self.count_start(node);
        let (now, machine) = (self.now, self.machine(node));
        machine.begin_life();
        let mut actions = Actions::new();
        let started = create(machine.config.clone(), machine.clock.read(now), &mut actions);
        let mut started = started.map_err(|error| self.violation(node, format!("settings: {error}")))?;
        self.set_up(&mut started);
        let life = self.machine(node).lives;
        self.machine(node).process = Some(machine::Process::new(started));
        self.trace.event(now, node, || What::Start { life });
        self.trace.record(now, node, "start", &[], String::new);
        self.follow_node(node);
        self.perform(node, &mut actions)
    }

    /// Starts every node of the cluster that is down.
    pub fn start_all(&mut self) -> Checked<()> {
        self.nodes().into_iter().try_for_each(|node| self.start(node))
    }

    /// Asks `node` for a [scrub](Node::start_scrub), if its process is running.
    pub(in crate::sim) fn start_scrub(&mut self, node: NodeId) {
        if let Some(process) = &mut self.machine(node).process {
            process.node.start_scrub();
            self.tell(node, crate::node::Event::Wake);
        }
    }

    /// Resumes the suspended process of `node`.
    pub fn resume(&mut self, node: NodeId) {
        self.machine(node).paused_until = 0;
        self.queue.push(self.now, Happening::Resumes { node });
    }

    /// Crashes the process of `node` immediately, even in the middle of a disk operation. Its connections to
    /// peers and clients break.
    pub fn crash(&mut self, node: NodeId, crash: Crash) {
        if !self.machine(node).is_up() {
            return;
        }
        self.tally.add(match crash {
            Crash::Process => met::KILLED,
            Crash::Power => met::POWER_FAILED,
        });
        self.end(node, crash);
    }

    /// Ends the process of `node` and cleans up after it. Used for crashes and halts as well as for graceful
    /// shutdowns.
    pub(in crate::sim) fn end(&mut self, node: NodeId, crash: Crash) {
        self.trace.record(self.now, node, "crash", &[], || format!("{crash:?}"));
        self.trace.event(self.now, node, || What::Crash(crash));
        let machine = self.machine(node);
        machine.paused_until = 0;
        machine.postponed.clear();
        if machine.is_busy() {
            self.tally.add(met::WITHIN_OPERATION);
        }
        self.machine(node).crash(crash);
        self.process_ended(node);
    }

    /// Breaks all peer and client connections of `node` after its process has ended, and fails its pending
    /// requests.
    fn process_ended(&mut self, node: NodeId) {
        self.safety.process_ended(node);
        self.observe_end(node);
        let links: Vec<LinkId> = self.network.links_of(node).collect();
        for link in links {
            if let Some((other, at)) = self.network.close(self.now, link) {
                self.queue.push(at, Happening::Closed { link: other });
            }
        }
        let lost: Vec<RequestId> =
            self.pending.iter().filter(|(_, at)| **at == node).map(|(&id, _)| id).collect();
        for id in lost {
            self.pending.remove(&id);
            self.observe_answer(id, &Answer::ConnectionLost);
            self.answers.insert(id, Answer::ConnectionLost);
        }
        self.gateways_lost(node);
    }

    /// Replaces the disk of `node` with an empty disk that has a new id. Kills the process first if it is
    /// running.
    pub fn wipe(&mut self, node: NodeId) {
        self.crash(node, Crash::Process);
        let name =
            crate::raft::DiskId(u128::from(self.rng.next_u64()) << 64 | u128::from(self.rng.next_u64()));
        let machine = self.machine(node);
        machine.disk.erase();
        machine.config.fresh_disk = name;
        self.trace.event(self.now, node, || What::Wipe);
        self.disk_changed(node);
    }

    /// Rolls the disk of `node` back to the older `image`. Kills the process first if it is running.
    pub fn roll_back(&mut self, node: NodeId, image: crate::sim::disk::Disk) {
        self.crash(node, Crash::Process);
        self.machine(node).disk.restore(image);
        self.trace.event(self.now, node, || What::RollBack);
        self.disk_changed(node);
    }

    /// Swaps the disks of two machines. Kills their processes first if they are running.
    pub fn swap_disks(&mut self, one: NodeId, other: NodeId) {
        self.crash(one, Crash::Process);
        self.crash(other, Crash::Process);
        let disk = core::mem::take(&mut self.machine(one).disk);
        let disk = core::mem::replace(&mut self.machine(other).disk, disk);
        self.machine(one).disk = disk;
    }
}
