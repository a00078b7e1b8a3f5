//! Nodes tell each other how they are, so that each can show the whole cluster. Safety rests on none of it.
//!
//! The driver reports what only it can measure. The node adds what it knows, sends the result to its peers, and pings
//! them.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use super::{Action, Actions, Garbage, LinkId, Node};
use crate::codec::peer::PeerMessage;
use crate::codec::vitals::Vitals;
use crate::raft::{LogIndex, NodeId, Term};
use crate::replica::{Replica, StateMachine};
use crate::time::{Micros, Millis};

/// Marks the number of a ping as a time. Other pings carry the number of a link, or ask for a receipt.
const TIMED: u64 = 1 << 63;

/// A ping without an answer is repeated after this time. So a node that wakes up does not find many old ones.
const PING_AGAIN: Micros = 10_000_000;

const MAX_INCIDENTS: usize = 32;

/// What a node has last heard of each connected member, and of itself.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Reports {
    /// The last report of each. Builds before cluster version 6 send none.
    pub vitals: BTreeMap<NodeId, Arc<Vitals>>,
    /// When each was last heard, on this node's monotonic clock.
    pub heard_at: BTreeMap<NodeId, Micros>,
    /// When this node made its own last report.
    pub made_at: Micros,
    /// The last elections and stalls with their causes and Unix times, the newest first.
    pub incidents: Arc<VecDeque<(Millis, String)>>,
    /// The Unix time of the incident at which this node met its first leader. That one is no sign of trouble.
    pub first_leader_at: Option<Millis>,
    /// This node's election timeout, against which delays are judged.
    pub election_timeout: Micros,
}

#[derive(Debug, Default)]
pub(super) struct Watch {
    reports: Arc<Reports>,
    pings: BTreeMap<NodeId, Pings>,
    /// The commit index at the last report, if this node led.
    committed: LogIndex,
    /// The longest stall since then.
    pub(super) stall: Micros,
    /// The sum of the times for which leaders have reported long commands.
    pub(super) leader_work: Micros,
    /// The last term that began with a transfer.
    pub(super) handed_over_in: Term,
    last_leader: Option<(NodeId, Term)>,
}

#[derive(Debug)]
struct Pings {
    link: LinkId,
    sent_at: Option<Micros>,
    /// The last two round trips. The shorter one counts, because either node may have been busy.
    times: [Micros; 2],
}

impl<S: StateMachine> Node<S> {
    /// What this node knows of the others. It has no vitals unless the driver sends [`Event::Vitals`](super::Event).
    pub fn reports(&self) -> &Arc<Reports> {
        &self.watch.reports
    }

    #[cold]
    pub(super) fn report_vitals(&mut self, mut own: Box<Vitals>, out: &mut Actions<S>) {
        self.ping_peers(out);
        let status = self.status();
        let Some(raft) = &status.raft else { return };
        let commit = if self.leads() { raft.commit } else { 0 };
        let committed = mem::replace(&mut self.watch.committed, commit);
        (own.term, own.leader, own.last, own.applied) =
            (raft.term, raft.leader, raft.last.index, raft.applied);
        (own.version, own.is_disk_full) = (self.version().cluster, self.looks_full());
        own.lacks_segment = self.lacks_segment();
        own.busy_with = self.replica().and_then(Replica::busy_with).map(|(name, since)| {
            let name =
                name.map_or("a command".into(), |it| it[..it.len().min(64)].escape_ascii().to_string());
            (name, self.now.mono - since)
        });
        own.lacks_memory = self.memory_budget.pressure == crate::budget::Pressure::Critical;
        own.stall_us = mem::take(&mut self.watch.stall);
        own.round_trips_us =
            self.watch.pings.iter().map(|(id, it)| (*id, it.times[0].min(it.times[1]))).collect();
        let behind = status.matched.iter().filter(|(id, at)| **id != status.id && **at < committed);
        own.lags = behind.map(|(id, at)| (*id, raft.last.index.saturating_sub(*at))).collect();
        self.broadcast(&PeerMessage::Vitals(own.clone()), out);
        self.take_vitals(status.id, *own);
        let applied = |id| self.watch.reports.vitals.get(id).map_or(0, |it| it.applied);
        if let Some((index, member)) = status.members.keys().map(applied).min().zip(self.member.as_mut())
            && let Some(gone) = member.replica.release_log(index)
        {
            out.push(Action::Discard(Garbage::Entries(gone)));
        }
    }

    fn ping_peers(&mut self, out: &mut Actions<S>) {
        let (now, own) = (self.now.mono, self.config.raft.id);
        let ping = PeerMessage::Ping(TIMED | now);
        let open: BTreeMap<_, _> = self.links.open_at(ping.level()).collect();
        let (reports, pings) = (Arc::make_mut(&mut self.watch.reports), &mut self.watch.pings);
        (reports.made_at, reports.election_timeout) = (now, self.config.raft.election_timeout);
        // Behind another connection there may be another build.
        let is_new = |id: &NodeId| pings.get(id).is_some_and(|it| open.get(id) != Some(&it.link));
        reports.vitals.retain(|id, _| *id == own || (open.contains_key(id) && !is_new(id)));
        pings.retain(|id, it| open.get(id) == Some(&it.link));
        reports.heard_at.retain(|id, _| pings.contains_key(id) && self.watch.stall == 0);

        let mut due = Vec::new();
        for (id, link) in open {
            reports.heard_at.entry(id).or_insert(now);
            let it = pings.entry(id).or_insert(Pings { link, sent_at: None, times: [0; 2] });
            if it.sent_at.is_none_or(|at| now.saturating_sub(at) >= PING_AGAIN) {
                it.sent_at = Some(now);
                due.push(link);
            }
        }
        due.into_iter().for_each(|link| self.send_on(link, &ping, out));
    }

    #[cold]
    pub(super) fn take_pong(&mut self, peer: NodeId, number: u64) {
        if let Some(it) = self.watch.pings.get_mut(&peer)
            && let Some(at) = it.sent_at.take_if(|at| TIMED | *at == number)
        {
            it.times = [it.times[1], self.now.mono.saturating_sub(at)];
            Arc::make_mut(&mut self.watch.reports).heard_at.insert(peer, self.now.mono);
        }
    }

    #[cold]
    pub(super) fn take_vitals(&mut self, id: NodeId, new: Vitals) {
        // Only its own reports make a node forget those of former peers.
        if self.watch.reports.election_timeout == 0 {
            return;
        }
        if new.stall_us > 0 {
            let cause =
                if new.cpu_us >= new.stall_us { "it was busy" } else { "it was paused, or got no processor" };
            self.note_incident(format!("node {id} stood still for {} ms: {cause}", new.stall_us / 1000));
        }
        let has_stalled = |it: &Vitals| it.sync_us >= self.config.raft.election_timeout;
        if has_stalled(&new) && !self.watch.reports.vitals.get(&id).is_some_and(|old| has_stalled(old)) {
            self.note_incident(format!(
                "the disk of node {id} stalled for at least {} ms",
                new.sync_us / 1000
            ));
        }
        let reports = Arc::make_mut(&mut self.watch.reports);
        reports.vitals.insert(id, new.into());
        reports.heard_at.insert(id, self.now.mono);
    }

    #[cold]
    pub(super) fn note_election(&mut self, leader: NodeId, term: Term) {
        let cause = match self.watch.last_leader.replace((leader, term)) {
            Some((_, known)) if known == term => return,
            None => {
                Arc::make_mut(&mut self.watch.reports).first_leader_at = Some(self.now.wall);
                "it is the first leader since this node's start".into()
            }
            Some((old, _)) if self.watch.handed_over_in == term => format!("node {old} handed over"),
            Some((old, _)) if old == self.config.raft.id || old == leader => {
                format!("node {old} had lost its majority")
            }
            Some((old, _)) if self.links.link_of(old).is_none() => {
                format!("the connection to node {old} was lost")
            }
            Some((old, _)) => format!("node {old} fell silent"),
        };
        self.note_incident(format!("node {leader} leads in term {term}: {cause}"));
    }

    fn note_incident(&mut self, text: String) {
        let all = Arc::make_mut(&mut Arc::make_mut(&mut self.watch.reports).incidents);
        all.truncate(MAX_INCIDENTS - 1);
        all.push_front((self.now.wall, text));
    }
}
