//! Decides whether a node may take part, from its greeting and from what this node knows. A pure
//! function.
//!
//! | the other node has | result |
//! | --- | --- |
//! | another cluster | refused, with a text that says so (`storage_rows` 18) |
//! | an id that this node knows with another disk | refused, with instructions (`storage_rows` 19) |
//! | another list of founders, before formation | refused |
//! | an id that is no member, or another disk, in this cluster and not behind this node | accepted, but without influence |
//! | an id that is no member | refused; it may become one |
//!
//! A member may be behind and know an old configuration. So its refusal alone does not stop another
//! node. That takes a majority, or a member that is not behind what the refused node knows of
//! itself. A removed node may still be running, and its refusals about members stop nobody. Whether
//! a disk has forgotten its promises is checked by the node itself: see `promises.rs`.

use alloc::format;
use alloc::string::String;

use crate::codec::peer::{Facts, Severity};
use crate::raft::{DiskId, LogIndex, NodeId};
use crate::storage::ClusterId;

/// What this node knows, for judging a peer.
#[derive(Debug)]
pub(super) struct Known {
    /// This node.
    pub(super) own: NodeId,
    /// Its cluster.
    pub(super) cluster: Option<ClusterId>,
    /// It waits to be added to a cluster: whoever has been a member before it may tell it that it is.
    pub(super) joins: bool,
    /// Its founders' hash.
    pub(super) founders: u128,
    /// The index up to which its log is committed for certain.
    pub(super) commit: LogIndex,
    /// Whether it follows a leader, or leads: then it lacks nothing for long that is committed.
    pub(super) is_led: bool,
    /// Whether its refusal may stop the peer. It may not if this node was removed, and misses who was
    /// added since, or if its directory may have been set back to before the peer was added.
    pub(super) is_credible: bool,
    /// Whether the peer is a member; with which disk, if that is settled.
    pub(super) member: Option<Option<DiskId>>,
}

/// A refusal of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) text: String,
    pub(super) severity: Severity,
}

/// Judges a peer by what it says of itself.
pub(super) fn judge(known: &Known, facts: &Facts) -> Result<(), Refusal> {
    let refuse = |severity, text| Err(Refusal { text, severity });
    let of_members = |severity| if known.is_credible { severity } else { Severity::Retry };
    let id = facts.node;
    if id == known.own {
        return refuse(Severity::Retry, format!("node id {id} is used twice: give each node its own --id"));
    }
    if let Some(text) = foreign(known.own, known.cluster, facts) {
        return refuse(Severity::Identity, text);
    }
    // Who belongs to this cluster and is not behind this node may have been added where this node has not come to: it is
    // heard. Its word counts for nothing until this node knows it, with its disk.
    let is_of_cluster = facts.cluster.is_some()
        && (facts.cluster == known.cluster || (known.joins && known.cluster.is_none()));
    // Where a leader is known, who has just as much is no newer: mostly it has read that it was removed, and goes on asking.
    let may_be_newer = is_of_cluster && facts.last >= known.commit + u64::from(known.is_led);
    let Some(disk) = known.member else {
        if may_be_newer {
            return Ok(());
        }
        return refuse(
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
        return refuse(
            // Before there is a log, founders know each other's disks by their word alone.
            if known.commit > 0 { of_members(Severity::Replaced(known.commit)) } else { Severity::Identity },
            format!(
                "node {id} is known with disk {disk}, this directory has disk {}: its data was lost or replaced; \
                 restore its directory, or remove node {id} and add it again with its new disk: quorate member remove \
                 {id}; start it again; quorate member add {id}=PEER/CLIENT; quorate member promote {id}",
                facts.disk
            ),
        );
    }
    if known.cluster.is_none() && facts.cluster.is_none() && facts.founders != known.founders {
        return refuse(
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

/// What is to be said when two nodes belong to two clusters (`storage_rows` 18). Which of them is in the wrong place is for
/// the majority of their peers to say, so that whoever called counts the other's word against itself.
pub(super) fn foreign(own: NodeId, cluster: Option<ClusterId>, facts: &Facts) -> Option<String> {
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
            joins: false,
            founders: 1,
            commit: 60,
            is_led: false,
            is_credible: true,
            member,
        }
    }

    fn refused(known: &Known, facts: &Facts) -> (Severity, String) {
        let refusal = judge(known, facts).expect_err("it is to be refused");
        (refusal.severity, refusal.text)
    }

    #[test]
    fn a_member_with_its_disk_is_welcome() {
        assert_eq!(judge(&known(), &facts()), Ok(()));
        let unformed = Known { cluster: None, member: Some(None), ..known() };
        assert_eq!(judge(&unformed, &facts()), Ok(()));
    }

    #[test]
    fn row_18_a_foreign_cluster_is_refused_by_name() {
        let (severity, text) = refused(&known(), &Facts { cluster: Some(0xabc), ..facts() });
        assert_eq!(severity, Severity::Identity);
        assert!(text.contains("cluster 00000000000000000000000000000abc"), "{text}");
    }

    #[test]
    fn row_19_a_wiped_disk_is_refused_with_the_cure() {
        let (severity, text) =
            refused(&known(), &Facts { disk: DiskId(34), cluster: None, last: 0, ..facts() });
        assert_eq!(severity, Severity::Replaced(60));
        assert!(text.starts_with(
            "node 3 is known with disk 00000000000000000000000000000021, this directory has disk"
        ));
        assert!(text.contains("quorate member remove 3; start it again; quorate member add 3=PEER/CLIENT"));
    }

    #[test]
    fn the_word_of_a_removed_node_about_members_stops_nobody() {
        let removed = Known { is_credible: false, ..known() };
        assert_eq!(refused(&Known { member: None, ..removed }, &facts()).0, Severity::Retry);
        let removed = Known { is_credible: false, ..known() };
        assert_eq!(refused(&removed, &Facts { disk: DiskId(34), last: 0, ..facts() }).0, Severity::Retry);
    }

    #[test]
    fn a_stranger_a_twin_and_another_list_of_founders_may_try_again() {
        let stranger = Known { member: None, ..known() };
        assert_eq!(refused(&stranger, &facts()).0, Severity::Stranger(60));
        assert_eq!(refused(&Known { own: NodeId(3), ..known() }, &facts()).0, Severity::Retry);
        let unformed = Known { cluster: None, member: Some(None), ..known() };
        assert_eq!(refused(&unformed, &Facts { cluster: None, founders: 2, ..facts() }).0, Severity::Retry);
    }

    /// Found by the simulator: a member that was away while all others were replaced refused its new leader.
    #[test]
    fn who_may_have_been_added_meanwhile_is_heard() {
        let stranger = Known { member: None, ..known() };
        assert_eq!(judge(&stranger, &Facts { last: 60, ..facts() }), Ok(()));
        assert_eq!(judge(&known(), &Facts { disk: DiskId(34), last: 60, ..facts() }), Ok(()));
        // Found by the simulator: one that waited to be added refused a leader that had become a member after it had begun to
        // wait.
        let joins = Known { cluster: None, joins: true, commit: 0, member: None, ..known() };
        assert_eq!(judge(&joins, &facts()), Ok(()));
        assert!(judge(&joins, &Facts { cluster: None, ..facts() }).is_err());
        assert!(judge(&Known { joins: false, ..joins }, &facts()).is_err());
        // Counterexample: a removed node that was started again had all that was committed, was heard, and stayed for ever.
        let led = Known { is_led: true, member: None, ..known() };
        assert!(judge(&led, &Facts { last: 60, ..facts() }).is_err());
        assert_eq!(judge(&led, &Facts { last: 61, ..facts() }), Ok(()));
        // One that is behind could know no better.
        assert!(judge(&stranger, &Facts { last: 59, ..facts() }).is_err());
        assert!(judge(&known(), &Facts { disk: DiskId(34), last: 59, ..facts() }).is_err());
    }
}
