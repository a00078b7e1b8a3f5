//! Exchanges health reports between nodes, so that each node can show the health of the whole cluster. The
//! reports are for monitoring, and Raft's safety does not depend on them.
//!
//! Once a second, the driver reports what only it can measure, such as CPU time and fsync latency. The node
//! adds what it knows, broadcasts the report, and pings its peers to measure round-trip times. It also keeps a
//! short history of *incidents*: elections and stalls, with their likely causes.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use crate::codec::peer::PeerMessage;
use crate::codec::vitals::Vitals;
use crate::gather::gather;
use crate::node::{Action, Actions, Garbage, Node};
use crate::raft::{LogIndex, NodeId, Term};
use crate::replica::{Replica, StateMachine};
use crate::time::{Micros, Millis};

/// The flag bit of a ping that measures the round-trip time; the other bits hold the time of sending. Other
/// pings carry a link id, serve as a keep-alive, or ask a follower to confirm the receipt of replies.
const TIMED: u64 = 1 << 63;

/// The time after which an unanswered round-trip ping is repeated. The interval is long so that a suspended
/// peer does not find a backlog of pings when it resumes.
const PING_AGAIN: Micros = 10_000_000;

const MAX_INCIDENTS: usize = 32;

/// The latest health reports that a node has of itself and of each connected member.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Reports {
    /// The latest health report of each node.
    pub vitals: BTreeMap<NodeId, Arc<Vitals>>,
    /// The time at which each node was last heard from, on this node's monotonic clock.
    pub heard_at: BTreeMap<NodeId, Micros>,
    /// The time at which this node made its own latest report, on its monotonic clock.
    pub made_at: Micros,
    /// The most recent elections and stalls, newest first. Each has its Unix time in milliseconds, and a
    /// description with its cause.
    pub incidents: Arc<VecDeque<(Millis, String)>>,
    /// The Unix time of the entry in `incidents` that records the first leader after this node's start. That
    /// entry is normal, and not a sign of trouble.
    pub first_leader_at: Option<Millis>,
    /// This node's election timeout, which is the yardstick for deciding whether a reported delay is a problem.
    pub election_timeout: Micros,
    /// Whether a restart would not find this node's data.
    pub(super) is_only_in_memory: bool,
}

/// The state from which this node builds its health reports and its history of incidents.
#[derive(Debug, Default)]
pub(in crate::node) struct Watch {
    reports: Arc<Reports>,
    pings: BTreeMap<NodeId, Pings>,
    /// The commit index at the time of the previous report, or 0 if this node was not the leader. A follower
    /// that has not reached this index by the next report is reported as lagging.
    committed: LogIndex,
    /// The longest stall of this process since its previous health report, in microseconds.
    pub(in crate::node) stall: Micros,
    /// The total time that this node's leaders have reported spending on slow commands, in microseconds.
    pub(in crate::node) leader_work: Micros,
    /// The last term that began with a leadership transfer. Used to name the cause of an election.
    pub(in crate::node) handed_over_in: Term,
    last_leader: Option<(NodeId, Term)>,
    pub(super) logged_ailment: Option<super::Ailment>,
}

impl Watch {
    /// Adds a damaged `file` to the last report of this node, whose id is `own`, because it must not stop from now on.
    pub(in crate::node) fn note_damage(&mut self, own: NodeId, file: String) {
        if let Some(report) = Arc::make_mut(&mut self.reports).vitals.get_mut(&own) {
            Arc::make_mut(report).damaged_files.push(file);
        }
    }

    /// Drops what is known of a `peer` that has a new connection, because it may have restarted with another build.
    pub(in crate::node) fn forget(&mut self, peer: NodeId) {
        self.pings.remove(&peer);
        if self.reports.heard_at.contains_key(&peer) {
            let reports = Arc::make_mut(&mut self.reports);
            reports.vitals.remove(&peer);
            reports.heard_at.remove(&peer);
        }
    }
}

#[derive(Debug)]
struct Pings {
    sent_at: Option<Micros>,
    /// The last two round-trip times. The shorter time is reported, because a single sample may include time in
    /// which either node was busy.
    times: [Micros; 2],
}

impl<S: StateMachine> Node<S> {
    /// Returns the latest health reports of this node and its peers. There are no reports unless the driver
    /// sends [`Event::Vitals`](crate::node::Event).
    pub fn reports(&self) -> &Arc<Reports> {
        &self.watch.reports
    }

    /// Completes the driver's measurements `own` with this node's Raft state, and broadcasts the resulting
    /// health report.
    ///
    /// The reports also say how far each member has applied the log. Entries that all members have applied are
    /// released from memory here.
    #[cold]
    pub(in crate::node) fn report_vitals(&mut self, mut own: Box<Vitals>, out: &mut Actions<S>) {
        // A peer that has just connected has had no time to catch up.
        let settled = Vec::from_iter(self.watch.pings.keys().copied());
        self.ping_peers(out);
        self.check_file_names(out);
        let status = self.status_without_state();
        own.repair = self.own_repair().or_else(|| self.led_repair());
        let Some(raft) = &status.raft else {
            // A node without a replica has nothing to tell its peers, but its own operator may ask.
            if own.repair.is_some() {
                self.take_vitals(status.id, *own);
            }
            return;
        };
        self.report_scrubs(&mut own);
        own.snapshot_trouble = self.snapshot_trouble();
        own.warnings =
            self.differences().chain(self.founding_risk()).chain(self.session_shortage()).collect();
        own.warnings.extend(self.database_warnings());
        self.check_database(&mut own, out);
        own.ailment = self.ailment().map(|it| it.to_string());
        own.is_unready |= self.why_not_ready().is_some() || self.draining.is_some();
        own.unheard =
            status.members.keys().copied().filter(|id| !self.watch.reports.hears(&status, *id)).collect();
        let commit = if self.leads() { raft.commit } else { 0 };
        let committed = mem::replace(&mut self.watch.committed, commit);
        (own.term, own.leader, own.last, own.applied) =
            (raft.term, raft.leader, raft.last.index, raft.applied);
        (own.version, own.is_disk_full) = (self.version().cluster, self.looks_full());
        own.lacks_segment = self.lacks_segment();
        own.busy_with = self.replica().and_then(Replica::busy_with).map(|(name, since)| {
            let name = name.map_or("a command or a closure".into(), |it| {
                it[..it.len().min(64)].escape_ascii().to_string()
            });
            (name, self.now.mono - since)
        });
        own.lacks_memory = self.memory_budget.pressure == crate::budget::Pressure::Critical;
        own.headroom = self.member.as_mut().and_then(|member| member.replica.report_headroom());
        own.stall_us = mem::take(&mut self.watch.stall);
        own.round_trips_us =
            gather(self.watch.pings.iter().map(|(id, it)| (*id, it.times[0].min(it.times[1]))));
        let behind = status.matched.iter().filter(|(id, at)| {
            (settled.contains(id) || !self.watch.pings.contains_key(id))
                && **id != status.id
                && status.connected.contains(id)
                && **at < committed
        });
        own.lags = gather(behind.map(|(id, at)| (*id, raft.last.index.saturating_sub(*at))));
        self.broadcast(&PeerMessage::Vitals(own.clone()), out);
        self.take_vitals(status.id, *own);
        let applied = |id| self.watch.reports.vitals.get(id).map_or(0, |it| it.applied);
        if let Some((index, member)) = status.members.keys().map(applied).min().zip(self.member.as_mut())
            && let Some(gone) = member.replica.release_log(index)
        {
            out.push(Action::Discard(Garbage::Entries(gone)));
        }
    }

    /// Tells the peers at once that this node is about to stop, so that none of them counts on its vote.
    #[cold]
    pub(in crate::node) fn report_stop(&mut self, out: &mut Actions<S>) {
        if let Some(last) = self.watch.reports.vitals.get(&self.config.raft.id) {
            let own = Vitals { is_unready: true, stall_us: 0, ..Vitals::clone(last) };
            self.broadcast(&PeerMessage::Vitals(own.into()), out);
        }
    }

    /// Sends a round-trip ping to each connected peer that has no recent unanswered ping, and drops the reports
    /// of peers that have disconnected.
    fn ping_peers(&mut self, out: &mut Actions<S>) {
        let (now, own) = (self.now.mono, self.config.raft.id);
        let ping = PeerMessage::Ping(TIMED | now);
        let open: BTreeMap<_, _> = gather(self.links.open());
        let (reports, pings) = (Arc::make_mut(&mut self.watch.reports), &mut self.watch.pings);
        (reports.made_at, reports.election_timeout) = (now, self.config.raft.election_timeout);
        reports.vitals.retain(|id, _| *id == own || open.contains_key(id));
        pings.retain(|id, _| open.contains_key(id));
        reports.is_only_in_memory = self.space.is_only_in_memory();
        reports.heard_at.retain(|id, _| pings.contains_key(id) && self.watch.stall == 0);

        let mut due = Vec::new();
        for (id, link) in open {
            reports.heard_at.entry(id).or_insert(now);
            let it = pings.entry(id).or_insert(Pings { sent_at: None, times: [0; 2] });
            if it.sent_at.is_none_or(|at| now.saturating_sub(at) >= PING_AGAIN) {
                it.sent_at = Some(now);
                due.push(link);
            }
        }
        due.into_iter().for_each(|link| self.send_on(link, &ping, out));
    }

    #[cold]
    pub(in crate::node) fn take_pong(&mut self, peer: NodeId, number: u64) {
        if let Some(it) = self.watch.pings.get_mut(&peer)
            && let Some(at) = it.sent_at.take_if(|at| TIMED | *at == number)
        {
            it.times = [it.times[1], self.now.mono.saturating_sub(at)];
            Arc::make_mut(&mut self.watch.reports).heard_at.insert(peer, self.now.mono);
        }
    }

    /// Stores the health report of node `id`, and records an incident if the report shows that its process or
    /// its disk has stalled.
    #[cold]
    pub(in crate::node) fn take_vitals(&mut self, id: NodeId, new: Vitals) {
        // Ignore reports until this node has made its own first report, which sets `election_timeout`. The
        // reports of former peers are only removed when this node reports, so they would otherwise pile up.
        if self.watch.reports.election_timeout == 0 {
            return;
        }
        if new.stall_us > 0 {
            let cause = if new.cpu_us >= new.stall_us {
                "it was busy"
            } else {
                "it was suspended, or got no processor"
            };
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
        let own = self.config.raft.id;
        let heard = reports.vitals.iter().filter(|(id, _)| **id != own && reports.silence(**id).is_none());
        if let Some(member) = &mut self.member {
            member.replica.set_headroom_of_peers(heard.filter_map(|(_, report)| report.headroom));
        }
    }

    /// Records an incident for a newly elected leader, with the most likely cause of the election as this node
    /// sees it.
    #[cold]
    pub(in crate::node) fn note_election(&mut self, leader: NodeId, term: Term) {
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
