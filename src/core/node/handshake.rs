//! Decides whether a node may take part, from its greeting and from what this node knows. A pure
//! function.
//!
//! | the other node has | result |
//! | --- | --- |
//! | another cluster | rejected, with a text that says so (`storage_rows` 18) |
//! | an id that this node knows with another disk | rejected, with instructions (`storage_rows` 19) |
//! | another list of founders, before formation | rejected |
//! | an id that is no member, or another disk, in this cluster and not behind this node | accepted, but without influence |
//! | an id that is no member | rejected; it may become one |
//!
//! A member may be behind and know an old configuration, so its rejection alone does not halt
//! another node. That takes a majority, or a member that is not behind the rejected node. A removed
//! node may still be running, and its rejections about membership halt no node. Each node checks by
//! itself whether its disk has broken a promise: see `promises.rs`.

use alloc::format;
use alloc::string::String;

use crate::codec::peer::{Facts, Severity};
use crate::raft::{DiskId, LogIndex, NodeId};
use crate::storage::ClusterId;

/// What this node knows when it checks a peer.
#[derive(Debug)]
pub(super) struct Known {
    /// This node.
    pub(super) own: NodeId,
    /// Its cluster.
    pub(super) cluster: Option<ClusterId>,
    /// Whether it waits to be added. Any member may then notify it that it was.
    pub(super) is_joining: bool,
    /// Its founders' hash.
    pub(super) founders: u128,
    /// The index up to which its log is committed for certain.
    pub(super) commit: LogIndex,
    /// Whether it leads or follows a leader. Then it learns of every commit soon.
    pub(super) has_leader: bool,
    /// Whether its rejection may halt the peer. It may not if this node was removed and has missed
    /// later additions, or if its directory may have been rolled back to before the peer was added.
    pub(super) is_authoritative: bool,
    /// `Some` if the peer is a member, with its disk if that is known.
    pub(super) member: Option<Option<DiskId>>,
}

/// The reason for which a peer is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rejection {
    pub(super) text: String,
    pub(super) severity: Severity,
}

/// Checks a peer's greeting.
pub(super) fn check_peer(known: &Known, facts: &Facts) -> Result<(), Rejection> {
    let reject = |severity, text| Err(Rejection { text, severity });
    let of_members = |severity| if known.is_authoritative { severity } else { Severity::Retry };
    let id = facts.node;
    if id == known.own {
        return reject(Severity::Retry, format!("node id {id} is used twice: give each node its own --id"));
    }
    if let Some(text) = foreign_cluster(known.own, known.cluster, facts) {
        return reject(Severity::Identity, text);
    }
    // A peer of this cluster that is not behind this node may have been added by an entry that this
    // node lacks. It is accepted, but its replies count only once this node knows it with its disk.
    let is_of_cluster = facts.cluster.is_some()
        && (facts.cluster == known.cluster || (known.is_joining && known.cluster.is_none()));
    // While a leader is known, a peer whose log ends at this node's commit index is not newer.
    // Usually it has seen its own removal and keeps dialling.
    let may_be_newer = is_of_cluster && facts.last >= known.commit + u64::from(known.has_leader);
    let Some(disk) = known.member else {
        if may_be_newer {
            return Ok(());
        }
        return reject(
            of_members(Severity::Stranger(known.commit)),
            format!(
                "node {id} is not a member of this cluster as node {} knows it; to add it: quorate member add \
                 {id}=PEER/CLIENT",
                known.own
            ),
        );
    };
    let is_other = |disk: &DiskId| *disk != facts.disk && !planted!("wiped-disk-is-welcome");
    if let Some(disk) = disk.filter(is_other) {
        if may_be_newer && known.commit > 0 {
            return Ok(());
        }
        return reject(
            // Before there is a log, founders know each other's disks only from greetings.
            if known.commit > 0 { of_members(Severity::Replaced(known.commit)) } else { Severity::Identity },
            format!(
                "node {id} is known with disk {disk}, this directory has disk {}: its data was lost or replaced; \
                 restore its directory, or remove node {id} and add it again with its new disk: run 'quorate member \
                 replace {id}=PEER/CLIENT', and start it again when that command asks for it",
                facts.disk
            ),
        );
    }
    if known.cluster.is_none() && facts.cluster.is_none() && facts.founders != known.founders {
        return reject(
            Severity::Retry,
            format!(
                "node {id} and node {} were started with different lists in --cluster; use the \
                 same list for both",
                known.own
            ),
        );
    }
    Ok(())
}

/// The text for two nodes that belong to different clusters (`storage_rows` 18). The majority of
/// their peers decides which one is misplaced, so the node that dialled counts this as a rejection
/// of itself.
pub(super) fn foreign_cluster(own: NodeId, cluster: Option<ClusterId>, facts: &Facts) -> Option<String> {
    let (theirs, ours) = (facts.cluster?, cluster?);
    (theirs != ours).then(|| {
        format!(
            "node {} belongs to cluster {theirs:032x}, node {own} to cluster {ours:032x}: the data directory or the address \
             of one of them is another cluster's; start each with its own",
            facts.node
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts() -> Facts {
        Facts {
            node: NodeId(3),
            disk: DiskId(33),
            cluster: Some(7),
            boots: 2,
            last: 50,
            founders: 1,
            complete: true,
        }
    }

    fn known() -> Known {
        let member = Some(Some(DiskId(33)));
        Known {
            own: NodeId(1),
            cluster: Some(7),
            is_joining: false,
            founders: 1,
            commit: 60,
            has_leader: false,
            is_authoritative: true,
            member,
        }
    }

    fn rejected(known: &Known, facts: &Facts) -> (Severity, String) {
        let rejection = check_peer(known, facts).expect_err("it is rejected");
        (rejection.severity, rejection.text)
    }

    #[test]
    fn a_member_with_its_disk_is_welcome() {
        assert_eq!(check_peer(&known(), &facts()), Ok(()));
        let unformed = Known { cluster: None, member: Some(None), ..known() };
        assert_eq!(check_peer(&unformed, &facts()), Ok(()));
    }

    #[test]
    fn row_18_a_foreign_cluster_is_refused_by_name() {
        let (severity, text) = rejected(&known(), &Facts { cluster: Some(0xabc), ..facts() });
        assert_eq!(severity, Severity::Identity);
        assert!(text.contains("cluster 00000000000000000000000000000abc"), "{text}");
    }

    #[test]
    fn row_19_a_wiped_disk_is_refused_with_the_cure() {
        let (severity, text) =
            rejected(&known(), &Facts { disk: DiskId(34), cluster: None, last: 0, ..facts() });
        assert_eq!(severity, Severity::Replaced(60));
        assert!(text.starts_with(
            "node 3 is known with disk 00000000000000000000000000000021, this directory has disk"
        ));
        assert!(text.contains("quorate member replace 3=PEER/CLIENT"));
    }

    #[test]
    fn a_rejection_by_a_removed_node_halts_no_member() {
        let removed = Known { is_authoritative: false, ..known() };
        assert_eq!(rejected(&Known { member: None, ..removed }, &facts()).0, Severity::Retry);
        let removed = Known { is_authoritative: false, ..known() };
        assert_eq!(rejected(&removed, &Facts { disk: DiskId(34), last: 0, ..facts() }).0, Severity::Retry);
    }

    #[test]
    fn a_stranger_a_twin_and_another_list_of_founders_may_try_again() {
        let stranger = Known { member: None, ..known() };
        assert_eq!(rejected(&stranger, &facts()).0, Severity::Stranger(60));
        assert_eq!(rejected(&Known { own: NodeId(3), ..known() }, &facts()).0, Severity::Retry);
        let unformed = Known { cluster: None, member: Some(None), ..known() };
        assert_eq!(rejected(&unformed, &Facts { cluster: None, founders: 2, ..facts() }).0, Severity::Retry);
    }

    /// Counterexample: a member that was away while all others were replaced rejected its new
    /// leader.
    #[test]
    fn a_peer_that_may_have_been_added_meanwhile_is_accepted() {
        let stranger = Known { member: None, ..known() };
        assert_eq!(check_peer(&stranger, &Facts { last: 60, ..facts() }), Ok(()));
        assert_eq!(check_peer(&known(), &Facts { disk: DiskId(34), last: 60, ..facts() }), Ok(()));
        // Counterexample: a joining node rejected a leader that had become a member after the node
        // began to wait.
        let joining = Known { cluster: None, is_joining: true, commit: 0, member: None, ..known() };
        assert_eq!(check_peer(&joining, &facts()), Ok(()));
        assert!(check_peer(&joining, &Facts { cluster: None, ..facts() }).is_err());
        assert!(check_peer(&Known { is_joining: false, ..joining }, &facts()).is_err());
        // Counterexample: a removed node restarted with every committed entry, was accepted, and
        // stayed connected for ever.
        let led = Known { has_leader: true, member: None, ..known() };
        assert!(check_peer(&led, &Facts { last: 60, ..facts() }).is_err());
        assert_eq!(check_peer(&led, &Facts { last: 61, ..facts() }), Ok(()));
        // A peer that is behind cannot know a newer configuration.
        assert!(check_peer(&stranger, &Facts { last: 59, ..facts() }).is_err());
        assert!(check_peer(&known(), &Facts { disk: DiskId(34), last: 59, ..facts() }).is_err());
    }
}
