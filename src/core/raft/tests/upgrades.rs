//! Tests of the entries that upgrade the cluster version.

use super::super::*;
use super::cluster::configuration;
use super::one::*;

#[test]
fn cluster_that_is_formed_at_a_version_has_a_secret_from_version_5_on() {
    for (version, secret) in [(Version::new(4, 1), 0), (Version::new(5, 1), 77)] {
        let formed = Recovered::formed_at(DiskId(1), &configuration(&[1], &[]), version, 77);
        assert_eq!(Version::with_secret(&formed.entries[1].data), Some((version, secret)));
        let raft = Raft::new(usual(), formed, Now::default()).unwrap();
        assert_eq!((raft.raised(), raft.status().commit), (Some(version), 2));
        assert!(raft.offsets.are_kept(), "log time is steady from the start");
    }
}

#[test]
fn leader_adds_a_secret_to_an_upgrade_from_version_5_on() {
    for (version, has_secret) in [(Version::new(4, 0), false), (Version::new(5, 0), true)] {
        let mut one = leader_with(usual());
        let out = one.step(Event::Raise { proposal: 1, version });
        assert_eq!(out[0], Action::Proposed { proposal: 1, index: 3, term: 1 });
        let (read, secret) = Version::with_secret(&one.raft.log.entry(3).unwrap().data).unwrap();
        assert_eq!((read, secret != 0), (version, has_secret));
    }
}

#[test]
fn follower_halts_before_it_stores_an_upgrade_beyond_its_state_machine() {
    for (level, last) in [(3, 2), (2, 1)] {
        let (mut one, version) = (following(), Version::new(2, 3));
        one.raft.limit_machine(level);
        let entries =
            Entry { kind: EntryKind::Version, data: version.to_cbor().into(), ..entry(2, 1) }.into();
        let out = one.receive(2, Message::Append { term: 1, previous: at(0, 1), entries, commit: 0 });
        assert_eq!(out == [Action::Halt(Fault::Outdated { version: Some(version) })], level < 3);
        assert_eq!(one.raft.last_id().index, last);
    }
}
