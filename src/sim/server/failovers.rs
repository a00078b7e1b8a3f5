//! An episode in which only the leader fails, repeatedly. The clients of all other nodes may see delays, but no
//! errors.

use super::{MS, Run, SECOND};
use crate::internal::methods::*;
use crate::node::Event;
use crate::raft::NodeId;
use crate::replica::Request;
use crate::sim::{Checked, Crash};
use crate::time::Micros;

/// A time interval in which `node` was running and could reach a majority, so its clients must see no error.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spared {
    pub(super) node: NodeId,
    pub(super) from: Micros,
    pub(super) to: Micros,
}

impl Run {
    pub(super) fn fail_over(&mut self) -> Checked<()> {
        // Stop changing users during this episode. A node that reconnects refuses commands until it has the
        // latest users, and the judge would count those refusals as errors.
        self.clients.has_administrator = false;
        for _ in 0..6 {
            self.check_service()?;
            self.until("all links", |run| Ok(run.is_connected().then_some(())))?;
            self.pass(300 * MS)?;
            self.until("the latest users", |run| {
                let changed = |node| run.cluster.replica(node).map(|it| it.catalog().changed());
                Ok(run.members().windows(2).all(|two| changed(two[0]) == changed(two[1])).then_some(()))
            })?;
            let (leader, mut others, from) = (self.cluster.leader(), self.voters(), self.cluster.now());
            others.retain(|voter| Some(*voter) != leader);
            let Some(leader) = leader.filter(|_| others.len() >= 2) else { break };
            let victim = self.strike(leader, &others)?;
            self.pass(500 * MS)?;
            others.push(leader);
            others.retain(|node| Some(*node) != victim);
            let to = self.cluster.now();
            self.spared.extend(others.into_iter().map(|node| Spared { node, from, to }));
        }
        self.clients.has_administrator = true;
        self.check_service()
    }

    pub(super) fn is_connected(&self) -> bool {
        let members = self.members();
        let knows_all = |node| {
            self.cluster.status(node).is_some_and(|it| members.iter().all(|id| it.connected.contains(id)))
        };
        members.iter().copied().all(knows_all)
    }

    /// Injects one random fault or leadership change while the clients send a burst of commands. Returns the
    /// node whose clients may see errors as a result, if there is such a node.
    pub(super) fn strike(&mut self, leader: NodeId, others: &[NodeId]) -> Checked<Option<NodeId>> {
        let timeout = self.cluster.machine(leader).config.raft.election_timeout;
        let (other, lasts) = (self.any(others), self.rng.below(4 * timeout));
        self.burst()?;
        let (what, victim) = match self.rng.below(10) {
            0 => {
                self.cluster.crash(leader, Crash::Process);
                self.pass(lasts)?;
                self.cluster.start(leader)?;
                ("leaders killed", Some(leader))
            }
            1 | 2 => {
                self.cluster.machine(leader).paused_until = self.cluster.now() + lasts;
                self.burst()?;
                self.pass(lasts + 100 * MS)?;
                // Transfer leadership back to the stalled node, so that requests that waited there are still
                // present in its next term.
                self.transfer(Some(leader));
                ("leaders paused", None)
            }
            3 => {
                self.cluster.network.partition(&[leader], self.cluster.machines());
                self.pass(lasts)?;
                self.cluster.network.heal();
                // Break the old links so that the nodes reconnect. Otherwise a single link might stay silent
                // for a second, and leave its follower without a leader.
                others.iter().for_each(|other| self.cluster.break_links(*other, leader));
                ("leaders cut off", Some(leader))
            }
            4 => {
                self.transfer(None);
                ("leaders transferred", None)
            }
            5 => {
                let (member, priority) = (self.any(&self.members()), self.rng.below(3));
                self.insist(other, &format!("MEMBER PRIORITY {member} {priority}"))?;
                ("priorities set", None)
            }
            6 => {
                // Delay the follower's messages while leadership moves away and back. Messages sent for this
                // term then reach the same leader two terms later.
                self.cluster.network.clog(other, leader, self.cluster.now() + 400 * MS);
                self.burst()?;
                for to in [others.iter().copied().find(|third| *third != other), Some(leader)] {
                    self.transfer(to);
                    self.pass(100 * MS)?;
                }
                ("leaders that return", Some(leader))
            }
            7 => {
                self.cluster.network.cut(leader, other);
                self.burst()?;
                self.pass(100 * MS)?;
                self.cluster.tell(leader, Event::TakeSnapshot);
                self.pass(50 * MS)?;
                self.cluster.network.heal();
                self.cluster.break_links(other, leader);
                ("replies lost before a snapshot", Some(other))
            }
            _ if leader > other && self.rng.chance(2, 3) => {
                self.overtake_link(leader, other)?;
                ("links to a leader overtaken", Some(other))
            }
            _ => {
                self.cluster.break_links(other, leader);
                ("links to a leader broken", None)
            }
        };
        self.tally.add(what);
        self.burst()?;
        Ok(victim)
    }

    /// Makes the clients send many commands within a few milliseconds, so that there are writes at every stage
    /// of processing.
    fn burst(&mut self) -> Checked<()> {
        for _ in 0..self.rng.below(20) {
            self.clients.act(&mut self.cluster);
            self.cluster.run_for(self.rng.below(300))?;
        }
        Ok(())
    }

    fn transfer(&mut self, to: Option<NodeId>) {
        if let Some(leader) = self.cluster.leader() {
            self.cluster.request(leader, Request::Transfer(to));
        }
    }

    /// Makes forwarded writes arrive out of order across links. The link between `follower` and `leader`
    /// breaks, and the leader opens a second link. The follower's messages on the second link are delayed until
    /// a third link has replaced it.
    fn overtake_link(&mut self, leader: NodeId, follower: NodeId) -> Checked<()> {
        self.cluster.break_links(follower, leader);
        self.cluster.network.hold_welcome(leader, follower, SECOND);
        let is_open =
            |run: &Self| run.cluster.status(follower).is_some_and(|it| it.connected.contains(&leader));
        self.cluster.run_for(MS)?;
        self.until("the next link", |run| Ok(is_open(run).then_some(())))?;
        self.burst()?;
        self.cluster.break_links(follower, leader);
        self.pass(SECOND)
    }
}
