//! Carries out what `trust.rs` has decided: tells the replica, the disk and the operator.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::Divergence;
use crate::node::context::{Context, Scene, Situation};
use crate::raft::NodeId;
use crate::replica::{Replica, StateMachine, Supervisor};

impl Divergence {
    /// Passes the conclusions of a comparison on to the replica and to the disk.
    pub(in crate::node) fn follow_trust<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(member) = &mut cx.member else { return };
        let was_doubted = member.replica.is_doubted();
        self.tell_replica(&mut member.replica);
        if was_doubted != member.replica.is_doubted() {
            cx.out.is_replica_due = true;
            match self.why_doubted(cx.scene()) {
                Some(why) => cx.out.warn(format!("this node does not serve: {why}")),
                None => cx.out.note("this node trusts its state again".into()),
            }
        }
        if let Some(text) = self.describe_split(cx.node) {
            cx.out.warn_once(format!("this node {text}"));
        }
        self.store_results(cx);
    }

    pub(super) fn tell_replica<S: StateMachine>(&self, replica: &mut Replica<S>) {
        replica.set_differing(self.trust.doubted_at().is_some(), self.is_split());
    }

    /// Notices the writes that this step has answered, and the leader that it has found.
    #[inline]
    pub(super) fn follow_answers<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let before = self.trust.unanswered_until();
        self.trust.note_answer(cx.replica().map_or(0, Replica::last_answered));
        if cx.node.leader.is_some_and(|it| it != cx.node.id()) {
            self.trust.note_closed_term(cx.node.term);
        }
        // Users' tests compare the effects of single steps. There, the next comparison stores the record.
        if self.trust.unanswered_until() != before && !cx.node.supervisor.is_some_and(Supervisor::is_lockstep)
        {
            self.store_results(cx);
        }
    }

    /// Notices that a leader's snapshot has replaced the state. Runs after a step that has changed the applied index.
    #[inline]
    pub(super) fn follow_replacement<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(member) = &cx.member else { return };
        let (replica, it) = (&member.replica, &mut *self);
        if replica.switches() == it.switches {
            it.had_changed = replica.recheck.changed().is_some();
            return;
        }
        // A database imports the snapshot some time after the switch.
        let index = replica.status().snapshot.map_or(0, |it| it.last.index);
        if replica.applied().index >= index {
            it.switches = replica.switches();
            it.replaced_at = index;
            it.states.forget_before(cx.node.id(), index);
            it.trust.note_replaced(index, core::mem::take(&mut it.had_changed));
            self.follow_trust(cx);
        }
    }

    /// Takes this node's state as right, because an operator has chosen it.
    pub(super) fn accept_own_state<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(member) = &mut cx.member else { return };
        member.replica.accept_state();
        self.trust.note_chosen(member.replica.applied().index);
        self.follow_trust(cx);
    }

    /// Says why this node's state is doubted, as a reason for a readiness probe.
    pub(in crate::node) fn why_doubted<S: StateMachine>(&self, scene: Scene<'_, S>) -> Option<String> {
        if let Some(text) = self.changed_replay(scene) {
            return Some(format!("it {text}"));
        }
        let index = self.trust.doubted_at()?;
        let next = if self.is_split() {
            "The cluster takes no writes, as the warning explains"
        } else if self.trust.was_repaired() {
            "It was repaired once already, so check that it runs the same build as the others, and restart it"
        } else {
            "The leader replaces that state if a majority of the other voters is up"
        };
        Some(format!("its state differs from the cluster's at index {index}. {next}"))
    }

    /// Describes a split, as the rest of a sentence that begins with this node.
    pub(super) fn describe_split(&self, node: &Situation) -> Option<String> {
        let split = self.trust.split()?;
        let groups = Vec::from_iter(split.groups.iter().map(name)).join(", and another at ");
        let reason = if split.answered.is_empty() {
            "The leader's state has no majority, so no vote overwrites another".into()
        } else {
            let nodes = name(&split.answered);
            format!(
                "No vote overwrites the state of {nodes}, which may have answered writes, and must run or be removed"
            )
        };
        Some(format!(
            "takes no writes, because there is one state at {groups}. {reason}. A new build \
             has changed a command, or the program depends on the order of a HashMap or HashSet, a clock, or random \
             numbers. Start the right build at each node that has a wrong one. If this warning stays, {}",
            node.options.advice.aligning()
        ))
    }
}

/// Names some `nodes`, as in "node 3" or "nodes 1, 2".
fn name<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    let ids = Vec::from_iter(nodes.into_iter().map(NodeId::to_string));
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}
