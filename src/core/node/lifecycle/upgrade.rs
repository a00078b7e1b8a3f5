//! Upgrades of the cluster version, which determines what the log may contain.
//!
//! On an operator's command, the leader proposes the highest version that the builds of all members support. After an
//! upgrade, peers with an older build are rejected in the handshake. `floor.rs` has the upgrades that need no command.

use alloc::format;
use alloc::string::String;

use crate::codec::announcement::Announcement;
use crate::codec::peer::Facts;
use crate::node::context::Scene;
use crate::raft::{NodeId, Version};
use crate::replica::{RaiseRefused, StateMachine};

/// Returns the version to which this leader may upgrade the cluster: the highest version up to `wanted`
/// that all members support, including learners.
///
/// Every member must be connected, with the disk id that the configuration lists. A handshake from an
/// earlier connection does not count, because the member may have been restarted with an older build since.
pub(in crate::node) fn next_version<S: StateMachine>(
    wanted: Version,
    scene: Scene<'_, S>,
) -> Result<Version, RaiseRefused> {
    let current = scene.version();
    let mut next = scene.node.can_do().common(wanted);
    let mut least: Option<(NodeId, Version)> = None;
    let members = scene.member.as_ref().map(|member| &member.replica.raft().configuration().members);
    for (&id, member) in members.into_iter().flatten().filter(|(id, _)| **id != scene.node.id()) {
        let incarnation = scene.links.link_of(id).and_then(|_| scene.links.incarnation(id));
        let incarnation = incarnation
            .filter(|incarnation| incarnation.disk == member.disk)
            .ok_or(RaiseRefused::Absent(id))?;
        planted!("upgrade-overlooks-an-old-build" => continue);
        let common = next.common(incarnation.announcement.can_do);
        if common != next {
            least = Some((id, incarnation.announcement.can_do));
        }
        next = common;
    }
    match least {
        _ if next != current && next.covers(&current) => Ok(next),
        Some((id, version)) => Err(RaiseRefused::Outdated(id, version)),
        None => Err(RaiseRefused::Newest(current)),
    }
}

/// Returns the version that all members support, if that is above the cluster's.
pub(in crate::node) fn due_upgrade<S: StateMachine>(scene: Scene<'_, S>) -> Option<Version> {
    // A node that lags may not have applied an upgrade yet.
    let is_current =
        scene.replica().is_some_and(|it| it.applied().term == scene.node.term) && scene.node.leader.is_some();
    next_version(scene.node.can_do(), scene).ok().filter(|_| is_current && !scene.floor.is_below())
}

/// Returns a connected member whose build supports more than this node's, and what that build supports.
pub(in crate::node) fn newer_member<S: StateMachine>(scene: Scene<'_, S>) -> Option<(NodeId, Version)> {
    let members = scene.replica()?.raft().configuration().members.keys();
    let build =
        |id| Some((id, scene.links.link_of(id).and(scene.links.incarnation(id))?.announcement.can_do));
    members.copied().filter_map(build).find(|(_, build)| !scene.node.can_do().covers(build))
}

/// Returns a rejection message if the peer's build does not support this cluster's version. Returns `None`
/// if it does, or if the peer belongs to another cluster.
pub(in crate::node) fn is_too_old<S: StateMachine>(
    facts: &Facts,
    announcement: &Announcement,
    scene: Scene<'_, S>,
) -> Option<String> {
    let version = scene.version();
    let is_ours =
        facts.cluster.is_none() || facts.cluster == scene.node.identity.and_then(|identity| identity.cluster);
    (is_ours && !announcement.can_do.covers(&version)).then(|| {
        format!(
            "this cluster is at version {version}, but node {} supports only {}; start it with \
                 a newer build",
            facts.node, announcement.can_do
        )
    })
}
