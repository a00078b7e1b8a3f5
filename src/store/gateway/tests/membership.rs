//! Tests of MEMBER and TRANSFER: the requests that they send to the node, and the replies for each outcome.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use super::Harness;
use crate::node::Roster;
use crate::raft::{
    Change, ChangeRefused, Configuration, DiskId, Member, MemberChange, NodeId, TransferFailed,
};
use crate::replica::{Outcome, Refused, Request};

fn member(id: u64) -> Member {
    Member {
        disk: DiskId(id.into()),
        peer_address: format!("10.0.0.{id}:720{id}"),
        client_address: format!("10.0.0.{id}:710{id}"),
    }
}

/// Returns a harness in which nodes 1 to 3 are voters, node 4 is a learner, and node 5 has connected and waits
/// to be added.
fn harness() -> Harness {
    let mut harness = Harness::new();
    let mut configuration = Configuration::of_voters((1..=3).map(|id| (NodeId(id), member(id))).collect());
    configuration.members.insert(NodeId(4), member(4));
    let applicants = BTreeMap::from([(NodeId(5), DiskId(0x5d))]);
    harness.status.roster = Arc::new(Roster { configuration, applicants });
    harness
}

/// Sends the command `line`, and returns the request that the connection sends to the node.
fn asked(line: &str) -> Request {
    let mut harness = harness();
    harness.feed(format!("{line}\r\n").as_bytes());
    let (_, _, request) = harness.requests.pop_front().expect("it asks the node");
    request
}

/// Returns the reply that a client gets when its MEMBER PROMOTE ends with `outcome`.
fn said(outcome: Outcome) -> String {
    let mut harness = harness();
    harness.feed(b"member promote 4\r\n");
    harness.answer(outcome);
    harness.text()
}

#[test]
fn member_and_transfer_commands_send_the_matching_request_to_the_node() {
    let added = |id, disk| MemberChange::AddLearner {
        id: NodeId(id),
        member: Member { disk: DiskId(disk), peer_address: "h:1".into(), client_address: "h:2".into() },
    };
    let moved =
        MemberChange::Readdress { id: NodeId(2), peer_address: "h:1".into(), client_address: "h:2".into() };
    for (line, step) in [
        ("member add 5 h:1 h:2", added(5, 0x5d)),
        ("MEMBER ADD 6 h:1 h:2 DISK 0fF", added(6, 0xff)),
        ("member promote 4", MemberChange::Promote(NodeId(4))),
        ("member demote 3", MemberChange::Demote(NodeId(3))),
        ("member remove 3", MemberChange::Remove(NodeId(3))),
        ("member move 2 h:1 h:2", moved),
    ] {
        assert_eq!(asked(line), Request::Reconfigure(Change::one(step)), "{line}");
    }
    let forced = Change { force: true, ..Change::one(MemberChange::Remove(NodeId(3))) };
    assert_eq!(asked("member remove 3 force"), Request::Reconfigure(forced));
    assert_eq!(asked("member leave"), Request::Reconfigure(Change::leave()));
    assert_eq!(asked("transfer"), Request::Transfer(None));
    assert_eq!(asked("transfer 2"), Request::Transfer(Some(NodeId(2))));
}

#[test]
fn invalid_member_and_transfer_commands_fail_without_sending_a_request() {
    for (line, error) in [
        ("member", "-ERR wrong number of arguments for 'member' command"),
        ("member add 5 h:1", "-ERR wrong number of arguments for 'member|add' command"),
        ("member promote", "-ERR wrong number of arguments for 'member|promote' command"),
        ("member list 1", "-ERR wrong number of arguments for 'member|list' command"),
        ("member dance 1", "-ERR unknown subcommand 'dance'. Try MEMBER HELP."),
        ("member remove 0", "-ERR a node's id is a number from 1"),
        ("member remove -1", "-ERR a node's id is a number from 1"),
        (
            "member add 6 h:1 h:2",
            "-TRYAGAIN node 6 has not said hello to this node: start it with this cluster's name",
        ),
        ("member add 5 h h:2", "-ERR an address is HOST:PORT"),
        ("member add 5 h:1 h:2 disk xyz", "-ERR a disk's name is up to 32 hexadecimal digits"),
        ("member add 5 h:1 h:2 disk +5", "-ERR a disk's name is up to 32 hexadecimal digits"),
        ("member add 5 h:1 h:2 dusk 5", "-ERR syntax error"),
        ("transfer 1 2", "-ERR wrong number of arguments for 'transfer' command"),
        ("transfer x", "-ERR a node's id is a number from 1"),
    ] {
        let mut harness = harness();
        harness.feed(format!("{line}\r\n").as_bytes());
        assert_eq!(harness.waiting(), "", "{line}");
        let text = harness.text();
        assert!(text.starts_with(error), "{line}: {text}");
    }
}

#[test]
fn member_add_with_an_overlong_address_is_refused_by_raft() {
    let long = format!("member add 5 {}:1 h:2", "h".repeat(300));
    let Request::Reconfigure(change) = asked(&long) else { panic!("it is a change") };
    let refused = change.apply(&harness().status.roster.configuration);
    assert!(matches!(refused, Err(ChangeRefused::Invalid(_))), "{refused:?}");
}

#[test]
fn membership_error_codes_tell_the_client_whether_to_retry() {
    let refused = |reason| said(Outcome::Refused(Refused::Change(reason)));
    assert_eq!(said(Outcome::Reconfigured(77)), ":77\r\n");
    for (reason, start) in [
        (ChangeRefused::UnderWay { index: 5 }, "-TRYAGAIN the change at index 5"),
        (ChangeRefused::TooEarly, "-TRYAGAIN the leader was elected just now"),
        (
            ChangeRefused::NotCaughtUp { node: NodeId(4), matched: 3, last: 9, bytes: 600 },
            "-BEHIND node 4 has the log up to index 3 of 9, 600 bytes behind",
        ),
        (ChangeRefused::Unreachable(NodeId(4)), "-UNREACHABLE node 4 cannot be reached"),
        (ChangeRefused::CouldNotCommit { reachable: 1, needed: 2 }, "-UNREACHABLE it could not commit"),
        (ChangeRefused::NotMember(NodeId(4)), "-ERR node 4 is not a member"),
    ] {
        let text = refused(reason);
        assert!(text.starts_with(start) && text.ends_with("; nothing was done\r\n"), "{text}");
    }
    let elsewhere = said(Outcome::Refused(Refused::NotLeader(NodeId(2))));
    assert_eq!(elsewhere, "-TRYAGAIN node 2 leads and the command could not be sent on to it\r\n");
    let failed = said(Outcome::Refused(Refused::Transfer(TransferFailed::TimedOut(NodeId(2)))));
    assert_eq!(failed, "-ERR node 2 did not take over in time; try again; nothing was done\r\n");
    assert!(said(Outcome::Undetermined).starts_with("-UNDETERMINED "));
}

#[test]
fn member_list_shows_voters_learners_and_nodes_waiting_to_join() {
    let mut harness = harness();
    let text = harness.say("member list\r\n");
    let roles: Vec<&str> =
        text.split("$4\r\nrole\r\n").skip(1).filter_map(|rest| rest.split("\r\n").nth(1)).collect();
    assert_eq!(roles, ["voter", "voter", "voter", "learner", "applicant"]);
    assert!(text.contains("0000000000000000000000000000005d"), "{text}");
    assert!(text.starts_with("*5\r\n*10\r\n$2\r\nid\r\n:1\r\n"), "{text}");
    harness.say("hello 3\r\n");
    assert!(harness.say("member list\r\n").starts_with("*5\r\n%5\r\n"));
}

#[test]
fn member_address_with_separator_or_control_characters_is_rejected() {
    for odd in [r"h:1\r\nother:1", "h master:1", r"h\x1b[2J:1", r"h\xc2\x85:1", "h,port=9:1", "h:1@2"] {
        for command in ["add 5", "move 2"] {
            for addresses in [format!("\"{odd}\" h:2"), format!("h:2 \"{odd}\"")] {
                let text = harness().say(format!("member {command} {addresses}\r\n"));
                assert!(text.starts_with("-ERR an address is HOST:PORT"), "{command} {addresses}: {text}");
            }
        }
    }
    assert!(matches!(asked("member move 2 [fe80::1%eth0]:1 q_0.q-svc:2"), Request::Reconfigure(_)));
}

#[test]
fn setting_a_member_priority_checks_the_node_and_the_value() {
    for (line, said) in [
        ("member priority 9 2", "-ERR node 9 is not a member"),
        ("member priority 2 256", "-ERR a priority is a number from 0 to 255"),
        ("member priority 2 0", "+OK"),
    ] {
        let mut harness = harness();
        harness.feed(format!("{line}\r\n").as_bytes());
        harness.settle();
        assert!(harness.text().starts_with(said), "{line}");
    }
}

#[test]
fn ping_fails_on_a_node_that_cannot_reach_the_leader() {
    let mut harness = harness();
    harness.process.stranded = true;
    harness.feed(b"ping\r\n");
    assert!(harness.text().starts_with("-CLUSTERDOWN this node cannot reach the leader"));
}
