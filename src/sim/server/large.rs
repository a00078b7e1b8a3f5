//! Runs with large commands. Any entry may be treated as *heavy*, which means that a background task applies
//! it. The entry size limit is so low that many requests are split into fragments.
//!
//! The usual episodes and their judge check that this changes no result. The scenarios in this file check that
//! a node that is busy with a slow task causes no errors for clients.

use bytes::Bytes;

use super::ops::words;
use super::pressure::{has_error, requests};
use super::{MS, Run, SECOND};
use crate::internal::methods::*;
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::sim::cluster::Tasks;
use crate::sim::{Checked, ClerkId};

/// The maximum size of a log entry in these runs. A longer command is split into fragments.
pub(super) const ENTRY_BYTES: usize = 600;

pub(super) const RANDOM: Tasks = Tasks { per_mille: 100, longest: 150 * MS, slow: None };

/// Returns an APPEND command with a value of `len` bytes. A command that is long enough to be fragmented is
/// always treated as heavy.
fn long_append(len: usize) -> String {
    format!("APPEND long {}", "x".repeat(len))
}

impl Run {
    pub(super) fn pauses(&mut self) -> Checked<()> {
        let (leader, others) = self.calm_down()?;
        let follower = self.any(&others);
        self.pause_of(leader, leader)?;
        self.pause_of(follower, leader)?;
        self.snapshot_overtakes_a_task(follower, leader)?;
        self.parts_are_abandoned(leader)
    }

    fn slow_down(&mut self, node: NodeId) {
        let time = 2 * self.cluster.machine(node).config.request_timeout;
        self.cluster.tasks = Some(Tasks { per_mille: 0, longest: MS, slow: Some((node, time)) });
    }

    fn send(&mut self, node: NodeId, requests: Vec<Vec<Bytes>>) -> ClerkId {
        let socket = self.clients.connect(&mut self.cluster, node, false);
        self.clients.ask_more(&mut self.cluster, socket, requests);
        socket
    }

    /// Makes the node `slow` spend two request timeouts on applying one entry. Checks that the clients of all
    /// nodes only wait and get no error, and that the term does not change.
    fn pause_of(&mut self, slow: NodeId, leader: NodeId) -> Checked<()> {
        self.slow_down(slow);
        let script = [words("EVAL toy 0"), vec!["INCR count".into()]].concat();
        let term = self.cluster.replica(leader).map(|it| it.status().term);
        // Test that the leader's fork (its copy of the state for running scripts) does not run a heavy entry. A
        // leader normally holds writes back behind an entry that is heavy according to its applied state. This
        // BITOP is heavy only because of the SETRANGE before it, which a short network delay keeps uncommitted.
        // The fork is therefore the first to notice.
        let heavy = words(&format!("BITOP OR wide{}", " s".repeat(80)));
        let until = self.cluster.now() + 40 * MS;
        self.members().into_iter().for_each(|node| self.cluster.network.clog(leader, node, until));
        let mut sockets = vec![self.send(leader, vec![words("SETRANGE s 500000 x")])];
        self.cluster.run_for(15 * MS)?;
        sockets.push(self.send(leader, vec![heavy, script.clone()]));
        self.pass(SECOND)?;
        let applied = self.cluster.replica(leader).map_or(0, |it| it.applied().index);
        if self.cluster.committed().iter().filter(|it| it.id.index > applied && it.command.is_some()).count()
            > 1
        {
            return Err(
                self.violation("pauses: a fork has run the heavy entry, and the script behind it".into())
            );
        }
        let forwarded = |run: &Self| run.cluster.status(slow).map(|it| it.counters.forwarded);
        let before = forwarded(self);
        sockets.push(self.send(slow, requests(&["STRLEN wide"])));
        let local = self.send(slow, requests(&["READONLY", "EXISTS wide"]));
        self.pass(SECOND)?;
        if forwarded(self) != before {
            return Err(self.violation("pauses: a follower has sent its read to the leader".into()));
        }
        if let Some(reply) = self.clients.conversation(local).last_reply() {
            return Err(self.violation(format!("pauses: a node without its state has answered {reply:?}")));
        }
        self.cluster.tasks = Some(Tasks { per_mille: 0, longest: MS, slow: None });
        for node in self.members() {
            for request in
                [words("INCR count"), words("GET count"), script.clone(), words(&long_append(5_000))]
            {
                sockets.push(self.send(node, vec![request]));
            }
        }
        for socket in sockets {
            let reply = self.until("the end of a pause", |run| {
                Ok(run.clients.conversation(socket).last_reply().cloned())
            })?;
            if has_error(&reply) || self.cluster.replica(leader).map(|it| it.status().term) != term {
                return Err(
                    self.violation(format!("pauses: {reply:?} while {slow:?} was busy in term {term:?}"))
                );
            }
        }
        self.insist(slow, "DEL wide s long").and_then(|_| self.check_service())
    }

    /// Cuts a follower off while it applies a heavy entry in a background task, so that it must install a
    /// snapshot before the task ends.
    fn snapshot_overtakes_a_task(&mut self, follower: NodeId, leader: NodeId) -> Checked<()> {
        self.slow_down(follower);
        self.insist(leader, &long_append(1_000))?;
        self.pass(100 * MS)?;
        self.cluster.tasks = Some(Tasks { per_mille: 0, longest: MS, slow: None });
        self.cluster.network.partition(&[follower], self.cluster.machines());
        self.cluster.break_links(follower, leader);
        (0..8).try_for_each(|_| self.insist(leader, &long_append(20_000)).map(drop))?;
        self.pass(SECOND)?;
        self.cluster.network.heal();
        let timeout = self.cluster.machine(follower).config.request_timeout;
        self.pass(3 * timeout)?;
        if self.cluster.replica(follower).is_none_or(|it| it.switches() == 0) {
            let log = self.cluster.replica(leader).map(|it| it.status());
            return Err(self.violation(format!("pauses: {follower:?} has needed no snapshot of {log:?}")));
        }
        self.insist(follower, "DEL long").and_then(|_| self.check_service())
    }

    /// Starts a leadership transfer that fails while a fragmented request is being appended. The leader must
    /// abandon the request between two fragments and start it again.
    fn parts_are_abandoned(&mut self, leader: NodeId) -> Checked<()> {
        let target = self.members().into_iter().find(|it| *it != leader);
        self.cluster.network.partition(target.as_slice(), self.cluster.machines());
        let (committed, socket) =
            (self.cluster.committed().len(), self.send(leader, requests(&[long_append(20_000)])));
        self.cluster.run_until(SECOND, |it| it.committed().len() > committed + 4)?;
        self.cluster.request(leader, crate::replica::Request::Transfer(target));
        match self
            .until("a long request", |run| Ok(run.clients.conversation(socket).last_reply().cloned()))?
        {
            Value::Integer(20_000) => Ok(()),
            reply => Err(self.violation(format!("pauses: a long request got {reply:?}"))),
        }
    }
}
