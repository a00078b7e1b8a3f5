//! An episode in which only the leader fails, again and again. The clients of all other nodes may notice nothing
//! but pauses.

use super::{MS, Run, SECOND};
use crate::node::Event;
use crate::raft::NodeId;
use crate::replica::Request;
use crate::sim::{Checked, Crash};
use crate::time::Micros;

/// A time in which a node has lived and could reach a majority.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spared {
    pub(super) node: NodeId,
    pub(super) from: Micros,
    pub(super) to: Micros,
}

impl Run {
    pub(super) fn fail_over(&mut self) -> Checked<()> {
        // A node that reconnects refuses commands until it knows the latest users.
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

    /// Lets one thing happen to the leader during a burst of the clients. Returns the node that is not spared.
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
                // Its next term finds what has waited there.
                self.transfer(Some(leader));
                ("leaders paused", None)
            }
            3 => {
                self.cluster.network.partition(&[leader], self.cluster.machines());
                self.pass(lasts)?;
                self.cluster.network.heal();
                // Otherwise a single link might stay silent for a second, and strand its follower.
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
                // What the follower has sent for this term arrives in the next but one.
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

    /// The clients send much within a moment, so that writes are at every stage.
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

    /// A follower loses its link, and the leader dials the next one. What the follower sends on that is so late that a
    /// third link has overtaken it.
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
