//! Decides whether to accept a connecting peer, from its handshake and from what this node knows. The decision
//! is a pure function; `peers.rs` acts on it.
//!
//! | the peer has | result |
//! | --- | --- |
//! | another cluster id | rejected, with a message that names both clusters (`storage_rows` 18) |
//! | a node id that this node knows with another disk id | rejected, with instructions (`storage_rows` 19) |
//! | another list of founders, before the cluster is formed | rejected |
//! | lost its data, while this node is an empty founder | rejected, so that the two found no new cluster |
//! | an unknown node id or disk id, but this cluster's id and a log that is not behind this node's | accepted, but its votes and acknowledgements are ignored |
//! | any cluster id, while this node's directory is empty | accepted (`second_cluster.rs`) |
//! | a node id that is not a member | rejected; it may be added later |
//!
//! Each rejection has a severity, which tells the rejected node whether to halt (`rejections.rs`). A member may
//! lag behind and know only an old configuration, so one rejection alone does not normally halt a node. Halting
//! needs rejections from a majority, or from a member that is not behind the rejected node. A removed node may
//! still be running, and its rejections about membership never halt a node.
//!
//! This file does not detect disks that were rolled back. Each node checks that for its own disk, in
//! `promises.rs`.

use alloc::format;
use alloc::string::String;

use crate::codec::peer::{Facts, Severity};
use crate::node::options::Advice;
use crate::raft::{DiskId, LogIndex, NodeId};
use crate::storage::ClusterId;

/// The local knowledge against which a peer's handshake is checked.
#[derive(Debug)]
pub(in crate::node) struct Known {
    /// The means that the reader of a rejection has. All nodes of a cluster run the same program.
    pub(in crate::node) advice: Advice,
    /// The id of this node.
    pub(in crate::node) own: NodeId,
    /// The id of this node's cluster, or `None` if its directory belongs to no cluster yet.
    pub(in crate::node) cluster: Option<ClusterId>,
    /// Whether this node is waiting to be added to a cluster, and so founds none.
    pub(in crate::node) is_joining: bool,
    /// The hash of the founder list in this node's settings.
    pub(in crate::node) founders: u128,
    /// This node's commit index.
    pub(in crate::node) commit: LogIndex,
    /// Whether this node is the leader or follows a leader. If so, its commit index is close to current.
    pub(in crate::node) has_leader: bool,
    /// Whether a rejection by this node may halt the peer. `false` if this node was removed and may have missed
    /// later additions, or if its directory may have been rolled back to a time before the peer was added.
    pub(in crate::node) is_authoritative: bool,
    /// The peer's membership: `None` if it is not a member, `Some(None)` if it is a member whose disk id is not
    /// known yet, and otherwise its known disk id.
    pub(in crate::node) member: Option<Option<DiskId>>,
}

/// The rejection of a peer: a message for the operator, and a severity that tells the peer whether to retry or
/// to halt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct Rejection {
    pub(in crate::node) text: String,
    pub(in crate::node) severity: Severity,
}

/// Checks the `facts` that a peer has sent in its handshake against what this node knows. Returns the rejection
/// to send if the peer must not connect. The head of this file lists the cases. `applies` says whether the peer
/// asks to be replaced.
pub(in crate::node) fn check_peer(known: &Known, facts: &Facts, applies: bool) -> Result<(), Rejection> {
    let reject = |severity, text| Err(Rejection { text, severity });
    let of_members = |severity| if known.is_authoritative { severity } else { Severity::Retry };
    let (id, advice) = (facts.node, known.advice);
    if id == known.own {
        return reject(
            Severity::Retry,
            format!("node id {id} is used twice: give each node its own {}", advice.id()),
        );
    }
    if let Some(text) = foreign_cluster(known.own, known.cluster, facts) {
        planted!("other-cluster-is-welcome" => return Ok(()));
        return reject(Severity::Identity, text);
    }
    // An unknown peer of this cluster whose log is not behind ours may have been added by an entry that we have
    // not received yet. Accept such a peer, because it may be the new leader. Its replies are ignored until our
    // configuration lists it with its disk id.
    //
    // An empty node accepts any member of any cluster. That member may bring the news that this node was added, or
    // that it is a member already and has lost its directory.
    let is_open = known.cluster.is_none() && (known.is_joining || !planted!("founder-hears-only-founders"));
    let is_of_cluster = facts.cluster.is_some() && (facts.cluster == known.cluster || is_open);
    // While we have a leader, our commit index is current, so the peer's log must reach beyond it to count as
    // newer. A peer whose log ends exactly at our commit index is usually a removed node that has received its
    // own removal and keeps dialling.
    let may_be_newer = is_of_cluster && facts.last >= known.commit + u64::from(known.has_leader);
    let Some(disk) = known.member else {
        if may_be_newer {
            return Ok(());
        }
        return reject(
            of_members(Severity::Stranger(known.commit)),
            format!(
                "node {id} is not a member of this cluster as node {} knows it; to add it: {}",
                known.own,
                advice.adding(id)
            ),
        );
    };
    let is_other = |disk: &DiskId| *disk != facts.disk && !planted!("wiped-disk-is-welcome");
    if let Some(disk) = disk.filter(is_other) {
        if may_be_newer && known.commit > 0 {
            return Ok(());
        }
        return reject(
            // With nothing committed yet, we know the peer's disk id only from its earlier handshake. Send the
            // weaker `Identity`, which halts the peer only if a majority of its peers agree.
            if known.commit > 0 { of_members(Severity::Replaced(known.commit)) } else { Severity::Identity },
            format!(
                "node {id} is known with disk {disk}, this directory has disk {}: its data was lost or replaced; \
                 restore its directory (the original, never an older copy), or remove node {id} and add it again with its new disk: {}",
                facts.disk,
                advice.replace_and_start(id)
            ),
        );
    }
    if applies && known.cluster.is_none() && !known.is_joining && facts.cluster.is_none() {
        let text = format!(
            "node {id} has lost its data and waits for its old cluster, so no new cluster is founded; if that \
             cluster has no majority left, stop all nodes and {}",
            advice.recover("run 'quorate recover'")
        );
        return reject(Severity::Retry, text);
    }
    if known.cluster.is_none() && facts.cluster.is_none() && facts.founders != known.founders {
        let own = known.own;
        // A founder inverts its hash when it gives up founding.
        let text = match facts.founders == !known.founders {
            true => format!(
                "node {id} and node {own} do not found a cluster, because one of them waits to be added: it has \
                 {}, or an existing cluster has called it; see its log",
                advice.may_found(false)
            ),
            false => format!(
                "node {id} and node {own} were started with different lists in {}; use the same list for both",
                advice.founders()
            ),
        };
        return reject(Severity::Retry, text);
    }
    Ok(())
}

/// Returns the rejection message if this node and the peer belong to different clusters (disk fault test
/// `storage_rows` 18).
///
/// Neither node can tell by itself which of the two is in the wrong place. The node that dialled therefore
/// counts the mismatch as a rejection of itself, and halts if a majority of its peers belong to another
/// cluster.
pub(in crate::node) fn foreign_cluster(
    own: NodeId,
    cluster: Option<ClusterId>,
    facts: &Facts,
) -> Option<String> {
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

    #[test]
    fn embedded_node_advises_methods_and_no_command_or_flag() {
        let known = || Known { advice: Advice::Methods, ..known() };
        let unformed = || Known { cluster: None, member: Some(None), ..known() };
        let founder = |founders| Facts { cluster: None, founders, ..facts() };
        for (known, facts, applies) in [
            (Known { own: NodeId(3), ..known() }, facts(), false),
            (Known { member: None, ..known() }, facts(), false),
            (known(), Facts { disk: DiskId(34), ..facts() }, false),
            (unformed(), founder(1), true),
            (unformed(), founder(2), false),
            (unformed(), founder(!1), false),
        ] {
            let text = check_peer(&known, &facts, applies).expect_err("it is rejected").text;
            assert!(text.contains("::") && !text.contains("quorate") && !text.contains("--"), "{text}");
        }
    }

    fn known() -> Known {
        let member = Some(Some(DiskId(33)));
        Known {
            advice: Advice::Commands,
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
        let rejection = check_peer(known, facts, false).expect_err("it is rejected");
        (rejection.severity, rejection.text)
    }

    #[test]
    fn handshake_accepts_a_member_with_its_known_disk_id() {
        assert_eq!(check_peer(&known(), &facts(), false), Ok(()));
        let unformed = Known { cluster: None, member: Some(None), ..known() };
        assert_eq!(check_peer(&unformed, &facts(), false), Ok(()));
    }

    #[test]
    fn row_18_handshake_rejects_a_peer_of_another_cluster_and_names_its_id() {
        let (severity, text) = rejected(&known(), &Facts { cluster: Some(0xabc), ..facts() });
        assert_eq!(severity, Severity::Identity);
        assert!(text.contains("cluster 00000000000000000000000000000abc"), "{text}");
    }

    #[test]
    fn row_19_handshake_rejects_a_wiped_disk_with_repair_instructions() {
        let (severity, text) =
            rejected(&known(), &Facts { disk: DiskId(34), cluster: None, last: 0, ..facts() });
        assert_eq!(severity, Severity::Replaced(60));
        assert!(text.starts_with(
            "node 3 is known with disk 00000000000000000000000000000021, this directory has disk"
        ));
        assert!(text.contains("quorate member replace 3=PEER/CLIENT"));
    }

    #[test]
    fn removed_node_never_rejects_a_peer_permanently() {
        let removed = Known { is_authoritative: false, ..known() };
        assert_eq!(rejected(&Known { member: None, ..removed }, &facts()).0, Severity::Retry);
        let removed = Known { is_authoritative: false, ..known() };
        assert_eq!(rejected(&removed, &Facts { disk: DiskId(34), last: 0, ..facts() }).0, Severity::Retry);
    }

    #[test]
    fn handshake_rejection_is_not_fatal_for_a_misconfigured_peer() {
        let stranger = Known { member: None, ..known() };
        assert_eq!(rejected(&stranger, &facts()).0, Severity::Stranger(60));
        assert_eq!(rejected(&Known { own: NodeId(3), ..known() }, &facts()).0, Severity::Retry);
        let unformed = Known { cluster: None, member: Some(None), ..known() };
        assert_eq!(rejected(&unformed, &Facts { cluster: None, founders: 2, ..facts() }).0, Severity::Retry);
    }

    /// Regression test: a member that was offline while all other members were replaced rejected its new
    /// leader, whose id it did not know.
    #[test]
    fn handshake_accepts_an_unknown_peer_whose_log_may_be_newer() {
        let stranger = Known { member: None, ..known() };
        assert_eq!(check_peer(&stranger, &Facts { last: 60, ..facts() }, false), Ok(()));
        assert_eq!(check_peer(&known(), &Facts { disk: DiskId(34), last: 60, ..facts() }, false), Ok(()));
        // Regression: a joining node rejected a leader that had become a member after the joining node was
        // started.
        let joining = Known { cluster: None, is_joining: true, commit: 0, member: None, ..known() };
        assert_eq!(check_peer(&joining, &facts(), false), Ok(()));
        assert!(check_peer(&joining, &Facts { cluster: None, ..facts() }, false).is_err());
        assert_eq!(check_peer(&Known { is_joining: false, ..joining }, &facts(), false), Ok(()));
        // Regression: a removed node restarted with every committed entry in its log, was accepted, and stayed
        // connected for ever.
        let led = Known { has_leader: true, member: None, ..known() };
        assert!(check_peer(&led, &Facts { last: 60, ..facts() }, false).is_err());
        assert_eq!(check_peer(&led, &Facts { last: 61, ..facts() }, false), Ok(()));
        // A peer whose log ends before our commit index cannot know a newer configuration, so it is rejected.
        assert!(check_peer(&stranger, &Facts { last: 59, ..facts() }, false).is_err());
        assert!(check_peer(&known(), &Facts { disk: DiskId(34), last: 59, ..facts() }, false).is_err());
    }
}
