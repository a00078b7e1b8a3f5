//! Tests of the rules for accepting a peer.

use alloc::collections::BTreeMap;

use super::super::settings::Settings;
use super::{Card, DiskId, Facts, LogIndex, Rejection, Severity, Standing};
use crate::node::Addresses;
use crate::node::options::Advice;
use crate::raft::NodeId;

/// All that the node knows.
struct Known {
    advice: Advice,
    own: NodeId,
    cluster: Option<u128>,
    is_joining: bool,
    commit: LogIndex,
    has_leader: bool,
    is_authoritative: bool,
    member: Option<Option<DiskId>>,
}

/// Runs both checks. In `facts`, the number 1 stands for the hash of this node's founders.
fn check_peer(known: &Known, facts: &Facts, applies: bool) -> Result<(), Rejection> {
    let &Known { advice, own, cluster, is_joining, commit, has_leader, is_authoritative, member } = known;
    let founders = BTreeMap::from([(own, Addresses { peer: "p".into(), client: "c".into() })]);
    let mut standing = Standing::new(Settings { advice, ..Settings::of(own, founders) });
    match cluster {
        Some(cluster) => standing.begin_formed(DiskId(11), cluster),
        None => standing.begin_empty(DiskId(11), 0),
    }
    if is_joining {
        standing.give_up_founding();
    }
    let facts = Facts { founders: facts.founders ^ 1 ^ standing.founding.hash(), ..facts.clone() };
    let card = Card { cluster: facts.cluster, ..Card::blank(facts.node) };
    standing.check_card(&card, has_leader)?;
    standing.check_peer(&super::Known { commit, has_leader, is_authoritative, member }, &facts, applies)
}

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
    ] {
        let text = check_peer(&known, &facts, applies).expect_err("it is rejected").text;
        assert!(text.contains("::") && !text.contains("quorate") && !text.contains("--"), "{text}");
    }
}

/// The advice for a manual replacement would make an operator remove a node that has just repaired itself.
#[test]
fn node_that_repairs_itself_advises_no_command_for_a_peer_that_has_lost_its_disk() {
    let mut settings = Settings { repairs: true, ..Settings::of(NodeId(1), BTreeMap::new()) };
    let remedy = |settings: &Settings| Standing::new(settings.clone()).remedy_for_loss(NodeId(3));
    assert_eq!(
        remedy(&settings),
        "it repairs itself, which needs no command; if it has self-repair off, turn that on"
    );
    settings.repairs = false;
    assert!(remedy(&settings).starts_with("unless its log says"));
}

fn known() -> Known {
    let member = Some(Some(DiskId(33)));
    Known {
        advice: Advice::Commands,
        own: NodeId(1),
        cluster: Some(7),
        is_joining: false,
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
    let (severity, text) =
        rejected(&Known { has_leader: true, ..known() }, &Facts { cluster: Some(0xabc), ..facts() });
    assert_eq!(
        rejected(&known(), &Facts { cluster: Some(0xabc), ..facts() }).0,
        Severity::Retry,
        "no leader"
    );
    assert_eq!(severity, Severity::Identity);
    assert!(text.contains("cluster 00000000000000000000000000000abc"), "{text}");
}

#[test]
fn row_19_handshake_rejects_a_wiped_disk_with_repair_instructions() {
    let (severity, text) = rejected(&known(), &Facts { disk: DiskId(34), cluster: None, last: 0, ..facts() });
    assert_eq!(severity, Severity::Replaced(60));
    assert!(
        text.starts_with(
            "node 3 is known with disk 00000000000000000000000000000021, this directory has disk"
        )
    );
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
