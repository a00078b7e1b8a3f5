//! Carries out what `trust.rs` has decided: tells the replica, the disk and the operator.

use alloc::format;
use alloc::string::String;

use super::Divergence;
use crate::node::context::{Context, Scene};
use crate::replica::{self, StateMachine};

impl Divergence {
    /// Passes the conclusions of a comparison on to the replica and to the disk.
    pub(in crate::node) fn follow_trust<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(member) = &mut cx.member else { return };
        let was_doubted = member.replica.is_doubted();
        member.replica.set_differing(self.trust.doubted_at().is_some());
        if was_doubted != member.replica.is_doubted() {
            cx.out.is_replica_due = true;
            match self.why_doubted(cx.scene()) {
                Some(why) => cx.out.warn(format!("this node does not serve: {why}")),
                None => cx.out.note("this node trusts its state again".into()),
            }
        }
        if let Some(text) = self.describe_split() {
            cx.out.warn_once(format!("this node {text}"));
        }
        self.store_results(cx);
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
            it.trust.note_replaced(index, core::mem::take(&mut it.had_changed));
            self.follow_trust(cx);
        }
    }

    /// Takes this node's state as right, because an operator has chosen it.
    pub(super) fn accept_own_state<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let Some(member) = &mut cx.member else { return };
        member.replica.accept_state();
        self.trust.start_at(member.replica.applied().index + 1);
        self.follow_trust(cx);
    }

    /// Says why this node's state is doubted, as a reason for a readiness probe.
    pub(in crate::node) fn why_doubted<S: StateMachine>(&self, scene: Scene<'_, S>) -> Option<String> {
        if let Some(text) = self.changed_replay(scene) {
            return Some(format!("it {text}"));
        }
        let index = self.trust.doubted_at()?;
        let next = if self.trust.was_repaired() {
            "It was repaired once already, so check that it runs the same build as the others, and restart it"
        } else {
            "The leader replaces that state if a majority of the other voters is up"
        };
        Some(format!("its state differs from the cluster's at index {index}. {next}"))
    }

    /// Describes a split, as the rest of a sentence that begins with this node.
    pub(super) fn describe_split(&self) -> Option<String> {
        self.trust.is_split().then(|| format!("takes no writes, because {}", replica::Refused::Split))
    }
}
