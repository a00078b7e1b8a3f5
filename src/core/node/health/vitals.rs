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

use super::doors::DoorPorts;
use super::{Ailment, blocking_member};
use crate::codec::peer::PeerMessage;
use crate::codec::vitals::{DoorPort, Vitals};
use crate::gather::gather;
use crate::node::context::{Context, Scene, Situation};
use crate::node::outbox::Outbox;
use crate::node::{Action, Garbage, Member, Status};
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
    /// A member whose lack of memory stops the writes that add data: the leader, or a voter that a majority needs.
    pub lacks_memory: Option<NodeId>,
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
    stall: Micros,
    /// The total time that this node's leaders have reported spending on slow commands, in microseconds.
    leader_work: Micros,
    /// The last term that began with a leadership transfer. Used to name the cause of an election.
    handed_over_in: Term,
    last_leader: Option<(NodeId, Term)>,
    logged_ailment: Option<super::Ailment>,
    doors: DoorPorts,
}

impl Watch {
    pub(in crate::node) const fn reports(&self) -> &Arc<Reports> {
        &self.reports
    }

    pub(in crate::node) const fn doors(&self) -> &DoorPorts {
        &self.doors
    }

    /// Adds `port` to the further reports of this node, whose id is `own`.
    pub(in crate::node) fn add_door(&mut self, own: NodeId, port: DoorPort) {
        self.doors.set(own, &[self.doors.of(own), &[port]].concat());
    }

    #[cfg(test)]
    pub(in crate::node) const fn stall(&self) -> Micros {
        self.stall
    }

    /// Records that this process has stood still for `time`.
    pub(in crate::node) fn note_stall(&mut self, time: Micros) {
        self.stall = self.stall.max(time);
    }

    /// Records that the leader has spent `time` on a slow command.
    pub(in crate::node) const fn note_leader_work(&mut self, time: Micros) {
        self.leader_work = self.leader_work.saturating_add(time);
    }

    #[inline]
    pub(in crate::node) const fn leader_work(&self) -> Micros {
        self.leader_work
    }

    /// Records that `term` begins with a leadership transfer.
    pub(in crate::node) const fn note_handover(&mut self, term: Term) {
        self.handed_over_in = term;
    }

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

impl Watch {
    /// Tells the peers at once that this node is about to stop, so that none of them counts on its vote.
    #[cold]
    pub(in crate::node) fn report_stop<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        if let Some(last) = self.reports.vitals.get(&cx.node.id()) {
            let own = Vitals { is_unready: true, stall_us: 0, ..Vitals::clone(last) };
            cx.out.broadcast(cx.links, &PeerMessage::Vitals(own.into()));
        }
    }

    /// Sends a round-trip ping to each connected peer that has no recent unanswered ping, and drops the reports
    /// of peers that have disconnected. Returns the peers that were connected at the last call too.
    pub(in crate::node) fn ping_peers<S: StateMachine>(
        &mut self,
        is_only_in_memory: bool,
        cx: &mut Context<'_, S>,
    ) -> Vec<NodeId> {
        let settled = Vec::from_iter(self.pings.keys().copied());
        let (now, own) = (cx.node.now.mono, cx.node.id());
        let ping = PeerMessage::Ping(TIMED | now);
        let open: BTreeMap<_, _> = gather(cx.links.open());
        let (reports, pings) = (Arc::make_mut(&mut self.reports), &mut self.pings);
        (reports.made_at, reports.election_timeout) = (now, cx.node.config.raft.election_timeout);
        reports.vitals.retain(|id, _| *id == own || open.contains_key(id));
        pings.retain(|id, _| open.contains_key(id));
        reports.is_only_in_memory = is_only_in_memory;
        // The links of a group's member end when a host falls silent, so a connected peer counts as heard, and needs no ping.
        let is_hosted = cx.node.options.is_hosted();
        reports.heard_at.retain(|id, _| pings.contains_key(id) && self.stall == 0 && !is_hosted);

        let mut due = Vec::new();
        for (id, link) in open {
            reports.heard_at.entry(id).or_insert(now);
            let it = pings.entry(id).or_insert(Pings { sent_at: None, times: [0; 2] });
            if !is_hosted && it.sent_at.is_none_or(|at| now.saturating_sub(at) >= PING_AGAIN) {
                it.sent_at = Some(now);
                due.push(link);
            }
        }
        for link in due {
            cx.out.send_on(link, &ping);
        }
        settled
    }

    #[cold]
    pub(in crate::node) fn take_pong(&mut self, peer: NodeId, number: u64, node: &Situation) {
        if let Some(it) = self.pings.get_mut(&peer)
            && let Some(at) = it.sent_at.take_if(|at| TIMED | *at == number)
        {
            it.times = [it.times[1], node.now.mono.saturating_sub(at)];
            Arc::make_mut(&mut self.reports).heard_at.insert(peer, node.now.mono);
        }
    }

    /// Stores the health report of node `id`, and records an incident if the report shows that its process or
    /// its disk has stalled.
    #[cold]
    pub(in crate::node) fn take_vitals<S: StateMachine>(
        &mut self,
        id: NodeId,
        new: Vitals,
        cx: &mut Context<'_, S>,
    ) {
        if id != cx.node.id() {
            self.doors.set(id, &new.doors);
        }
        // Ignore reports until this node has made its own first report, which sets `election_timeout`. The
        // reports of former peers are only removed when this node reports, so they would otherwise pile up.
        if self.reports.election_timeout == 0 {
            return;
        }
        if new.stall_us > 0 {
            let cause = if new.cpu_us >= new.stall_us {
                "it was busy"
            } else {
                "it was suspended, or got no processor"
            };
            self.note_incident(
                format!("node {id} stood still for {} ms: {cause}", new.stall_us / 1000),
                cx.node,
            );
        }
        let has_stalled = |it: &Vitals| it.sync_us >= cx.node.config.raft.election_timeout;
        if has_stalled(&new) && !self.reports.vitals.get(&id).is_some_and(|old| has_stalled(old)) {
            self.note_incident(
                format!("the disk of node {id} stalled for at least {} ms", new.sync_us / 1000),
                cx.node,
            );
        }
        let room = new.room_for_snapshot.filter(|_| cx.node.leads());
        let reports = Arc::make_mut(&mut self.reports);
        reports.vitals.insert(id, new.into());
        reports.heard_at.insert(id, cx.node.now.mono);
        let Some(Member { replica, .. }) = &mut cx.member else { return };
        let is_short = |id| reports.current(id).map(|it| it.lacks_memory);
        reports.lacks_memory = blocking_member(replica.raft().configuration(), cx.node.leader, is_short);
        let has_waited = replica.waits_for_memory();
        reports.share_memory(cx.node.id(), &cx.node.memory_budget, replica);
        if let Some(room) = room {
            replica.relieve(id, room);
        }
        cx.out.replica_woken |= room.is_some() || has_waited;
    }

    /// Records an incident for a newly elected leader, with the most likely cause of the election as this node
    /// sees it.
    #[cold]
    pub(in crate::node) fn note_election<S: StateMachine>(
        &mut self,
        leader: NodeId,
        term: Term,
        scene: Scene<'_, S>,
    ) {
        let cause = match self.last_leader.replace((leader, term)) {
            Some((_, known)) if known == term => return,
            None => {
                Arc::make_mut(&mut self.reports).first_leader_at = Some(scene.node.now.wall);
                "it is the first leader since this node's start".into()
            }
            Some((old, _)) if self.handed_over_in == term => format!("node {old} handed over"),
            Some((old, _)) if old == scene.node.id() || old == leader => {
                format!("node {old} had lost its majority")
            }
            Some((old, _)) if scene.links.link_of(old).is_none() => {
                format!("the connection to node {old} was lost")
            }
            Some((old, _)) => format!("node {old} fell silent"),
        };
        self.note_incident(format!("node {leader} leads in term {term}: {cause}"), scene.node);
    }

    fn note_incident(&mut self, text: String, node: &Situation) {
        let all = Arc::make_mut(&mut Arc::make_mut(&mut self.reports).incidents);
        all.truncate(MAX_INCIDENTS - 1);
        all.push_front((node.now.wall, text));
    }

    /// Adds what the node's `status` and its pings show to the report `own`, and broadcasts that report. `settled` are the
    /// peers that have had time to catch up.
    ///
    /// The reports also say how far each member has applied the log. Entries that all members have applied are released
    /// from memory here.
    pub(in crate::node) fn publish_vitals<S: StateMachine>(
        &mut self,
        mut own: Box<Vitals>,
        status: &Status,
        settled: &[NodeId],
        cx: &mut Context<'_, S>,
    ) {
        let Some(raft) = &status.raft else { return };
        self.doors.retain(|id| id == status.id || status.members.contains_key(&id));
        own.doors = self.doors.of(status.id).into();
        own.unheard = status.members.keys().copied().filter(|id| !self.reports.hears(status, *id)).collect();
        let commit = if cx.node.leads() { raft.commit } else { 0 };
        let committed = mem::replace(&mut self.committed, commit);
        (own.term, own.leader, own.last, own.applied) =
            (raft.term, raft.leader, raft.last.index, raft.applied);
        (own.version, own.level) = (cx.scene().version().cluster, cx.scene().version().machine);
        own.busy_with = cx.replica().and_then(Replica::busy_with).map(|(name, since)| {
            let name = name.map_or("a command or a closure".into(), |it| {
                it[..it.len().min(64)].escape_ascii().to_string()
            });
            (name, cx.node.now.mono - since)
        });
        own.lacks_memory = cx.node.memory_budget.pressure == crate::budget::Pressure::Critical;
        if let Some(Member { replica, .. }) = &mut cx.member {
            own.lacks_memory |= replica.lags_for_memory();
            own.headroom = replica.report_headroom();
            own.snapshot_memory = replica.report_snapshot();
            own.room_for_snapshot = replica.report_room();
        }
        own.stall_us = mem::take(&mut self.stall);
        own.round_trips_us = gather(self.pings.iter().map(|(id, it)| (*id, it.times[0].min(it.times[1]))));
        let behind = status.matched.iter().filter(|(id, at)| {
            (settled.contains(id) || !self.pings.contains_key(id))
                && **id != status.id
                && status.connected.contains(id)
                && **at < committed
        });
        own.lags = gather(behind.map(|(id, at)| (*id, raft.last.index.saturating_sub(*at))));
        cx.out.broadcast(cx.links, &PeerMessage::Vitals(own.clone()));
        self.take_vitals(status.id, *own, cx);
        let applied = |id| self.reports.vitals.get(id).map_or(0, |it| it.applied);
        if let Some((index, member)) = status.members.keys().map(applied).min().zip(cx.member.as_mut())
            && let Some(gone) = member.replica.release_log(index)
        {
            cx.out.push(Action::Discard(Garbage::Entries(gone)));
        }
    }

    /// Logs the beginning and the end of an `ailment`.
    pub(in crate::node) fn log_ailment<S: StateMachine>(
        &mut self,
        ailment: Option<Ailment>,
        out: &mut Outbox<S>,
    ) {
        match (mem::replace(&mut self.logged_ailment, ailment), ailment) {
            (old, Some(new)) if old.map(Ailment::words) != Some(new.words()) => {
                out.warn(format!("this node {new}"))
            }
            (Some(old), None) => out.note(old.words().1.into()),
            (None, None) | (_, Some(_)) => {}
        }
    }
}
