//! The call that founds a cluster, the inquiry of a restored node, and plain connections.

use super::*;
use crate::codec::announcement::Announcement;
use crate::internal::{Refounding, Remains, successor_id};
use crate::raft::{LogId, Version};

const SECOND: Micros = 1_000_000;

/// Returns the settings of a node beyond loopback, with the default options.
fn unasked(id: u64, size: u64) -> Config {
    let mut config = repairing(id, size);
    config.options = node::Options::embedded();
    config
}

fn empty_nodes(ids: &[u64], size: u64) -> Hosts {
    let mut hosts = Hosts::none();
    ids.iter().for_each(|id| hosts.start(unasked(*id, size), MemoryDisk::default()));
    hosts
}

fn found(hosts: &mut Hosts, id: u64) -> Result<(), String> {
    hosts[id].found(7);
    hosts.finish(7).map(drop).map_err(|error| error.to_string())
}

fn cluster_of(hosts: &Hosts, id: u64) -> Option<u128> {
    hosts[id].node.status().cluster
}

#[track_caller]
fn assert_health(hosts: &Hosts, id: u64, text: &str) {
    let health = hosts[id].health().to_string();
    assert!(health.contains(text), "{health}");
}

#[test]
fn only_a_node_on_loopback_founds_unasked_by_default() {
    for (address, founds) in
        [("localhost:1", true), ("[::1]:1", true), ("db1:1", false), ("10.0.0.1:1", false)]
    {
        let mut hosts = Hosts::none();
        hosts.start(Config::new(1, [(1, address)], random()).named("shop"), MemoryDisk::default());
        hosts.run_for(10 * SECOND);
        assert_eq!(cluster_of(&hosts, 1).is_some(), founds, "{address}");
    }
}

#[test]
fn empty_nodes_wait_for_one_call_at_any_of_them() {
    for asked in 1..=3 {
        let mut hosts = empty_nodes(&[1, 2, 3], 3);
        hosts.run_for(60 * SECOND);
        for id in 1..=3 {
            assert_eq!(cluster_of(&hosts, id), None);
            assert_health(&hosts, id, "call Handle::found once");
        }
        assert_eq!(found(&mut hosts, asked), Ok(()));
        hosts.run_until(Hosts::are_ready);
        let cluster = cluster_of(&hosts, 1);
        for id in 1..=3 {
            assert_eq!((found(&mut hosts, id), cluster_of(&hosts, id)), (Ok(()), cluster));
        }
    }
}

#[test]
fn node_without_peers_obeys_the_call_at_once() {
    let mut hosts = empty_nodes(&[1], 1);
    let began = hosts.now;
    assert_eq!(found(&mut hosts, 1), Ok(()));
    assert_eq!(hosts.call(1, crate::clerk::Call::Write("a".into())), reply("1"));
    assert!(hosts.now - began < SECOND / 10, "{}", hosts.now - began);
}

#[test]
fn call_at_the_start_waits_for_the_listening_and_for_late_founders() {
    let mut hosts = empty_nodes(&[1, 2], 3);
    (1..=2).for_each(|id| hosts[id].found(id));
    hosts.run_for(5 * SECOND);
    hosts.start(unasked(3, 3), MemoryDisk::default());
    assert!(hosts.finish(1).is_ok() && hosts.finish(2).is_ok());
    hosts.run_until(Hosts::are_ready);
}

#[test]
fn call_that_has_failed_founds_nothing_later() {
    let mut hosts = empty_nodes(&[1, 2, 3], 3);
    hosts.run_for(3 * SECOND);
    let disk = hosts.crash(3);
    let why = found(&mut hosts, 1).unwrap_err();
    assert!(why.contains("no link to node 3 at \"node:3\""), "{why}");
    hosts.start(unasked(3, 3), disk);
    hosts.run_for(20 * SECOND);
    assert_eq!([1, 2, 3].map(|id| cluster_of(&hosts, id)), [None; 3]);
}

#[test]
fn call_is_refused_if_a_listed_peer_has_a_cluster() {
    let mut hosts = Hosts::of(3);
    for id in [1, 2] {
        hosts.crash(id);
        hosts.start(unasked(id, 3), MemoryDisk::default());
    }
    let why = found(&mut hosts, 1).unwrap_err();
    assert!(why.contains("the cluster exists already"), "{why}");
    assert_eq!([1, 2].map(|id| cluster_of(&hosts, id)), [None; 2]);
}

#[test]
fn founding_goes_on_after_a_crash_of_the_node_that_was_asked() {
    let mut hosts = empty_nodes(&[1, 2, 3], 3);
    hosts.run_for(3 * SECOND);
    hosts.muted.insert(1);
    hosts[1].found(7);
    hosts.run_until(|hosts| hosts[1].node.replica().is_some());
    let disk = hosts.crash(1);
    hosts.muted.clear();
    hosts.start(unasked(1, 3), disk);
    hosts.run_until(Hosts::are_ready);
}

/// The founder's only word of its founding would otherwise be lost for good.
#[test]
fn founders_replace_a_link_that_has_died_silently() {
    let mut hosts = empty_nodes(&[1, 2], 2);
    hosts.run_for(3 * SECOND);
    hosts.drop_wires();
    hosts[1].found(7);
    hosts.run_until(Hosts::are_ready);
}

#[test]
fn node_whose_driver_has_opened_a_port_to_other_machines_waits_for_the_call() {
    let mut hosts: Hosts = Hosts::none();
    hosts.start(repairing(1, 1), MemoryDisk::default());
    hosts.run_for(SECOND);
    hosts[1].await_founding_call();
    hosts.run_for(10 * SECOND);
    assert_eq!(cluster_of(&hosts, 1), None);
    assert_eq!(found(&mut hosts, 1), Ok(()));
}

/// The position of the backup that `restore` takes.
const BACKUP: LogId = LogId::new(3, 50);

/// Starts node `id` of three with a directory that is restored from the backup of an empty state.
fn restore(hosts: &mut Hosts, id: u64) {
    let (config, state) = (unasked(id, 3), crate::replica::Replay::<Tape>::new(None, None).unwrap());
    let (last, stamp, view) = (BACKUP, state.stamp(), state.view());
    let remains =
        Remains { term: 0, last, stamp, view, peer_address: address(id), client_address: String::new() };
    let job = Refounding::new(
        config.node.storage(),
        successor_id(random()),
        remains.skip_ahead(1_800_000_000_000 + hosts.clock().wall),
    );
    let mut disk = MemoryDisk::default();
    disk.finish(job).take().unwrap();
    hosts.start(config, disk);
}

#[test]
fn restored_node_waits_until_the_old_nodes_have_stopped() {
    let mut hosts = Hosts::of(3);
    hosts.crash(1);
    restore(&mut hosts, 1);
    hosts.run_for(60 * SECOND);
    assert_health(
        &hosts,
        1,
        "not ready: it was restored, and waits because node 2 at \"node:2\" runs another cluster",
    );
    assert_health(
        &hosts,
        2,
        "ready\nwarning: node 2 has met node 1 at \"node:1\", which runs another cluster",
    );
    assert!(hosts.call(1, Call::Write("a".into())).is_err() && hosts.ended.is_empty());

    for id in [2, 3] {
        hosts.crash(id);
        hosts.start(unasked(id, 3), MemoryDisk::default());
    }
    hosts.run_until(|hosts| hosts.are_ready() && hosts[1].node.status().members.len() == 3);
    hosts.run_until(|hosts| !hosts[1].health().to_string().contains("another cluster"));
}

#[test]
fn restored_cluster_goes_to_the_floor_before_it_serves() {
    let mut hosts = Hosts::of(3);
    (1..=3).for_each(|id| _ = hosts.crash(id));
    restore(&mut hosts, 1);
    hosts.run_until(|hosts| hosts[1].health().is_ready());
    assert_eq!(hosts[1].node.version(), Version::new(crate::raft::OLDEST_SERVED, 0));
}

/// Nodes of release 0.2.0 would not follow the order, and their time would differ.
#[test]
fn time_is_aligned_only_after_the_upgrade() {
    let mut hosts = Hosts::of(3);
    hosts[2].align_time(1);
    assert!(hosts.finish(1).is_ok());
    (1..=3).for_each(|id| _ = hosts.crash(id));
    restore(&mut hosts, 1);
    hosts.run_until(|hosts| hosts[1].health().is_ready());
    hosts[1].align_time(2);
    assert_eq!(hosts.finish(2), refused(Refused::NotRaised));
}

#[test]
fn restored_node_waits_for_a_listed_peer_that_is_up_and_silent() {
    let mut hosts = Hosts::of(3);
    hosts.crash(1);
    hosts.crash(3);
    hosts.muted.insert(2);
    restore(&mut hosts, 1);
    hosts.run_for(60 * SECOND);
    assert_health(&hosts, 1, "not ready: it was restored, and waits because its peer at \"node:2\" accepts");
    hosts.crash(2);
    hosts.run_until(Hosts::are_ready);
}

#[test]
fn nodes_that_restore_one_backup_at_once_all_wait() {
    let mut hosts = Hosts::none();
    (1..=3).for_each(|id| restore(&mut hosts, id));
    hosts.run_for(60 * SECOND);
    (1..=3).for_each(|id| assert_health(&hosts, id, "not ready: it was restored, and waits because"));
}

#[test]
fn restored_nodes_that_have_served_apart_go_on_and_warn() {
    let mut hosts = Hosts::none();
    hosts.unreachable.extend([1, 2]);
    (1..=2).for_each(|id| restore(&mut hosts, id));
    hosts.run_until(Hosts::are_ready);
    hosts.unreachable.clear();
    let disk = hosts.crash(2);
    hosts.start(unasked(2, 3), disk);
    hosts.run_for(30 * SECOND);
    for id in 1..=2 {
        assert_health(&hosts, id, &format!("ready\nwarning: node {id} has met node {}", 3 - id));
        assert!(hosts.call(id, Call::Write("a".into())).is_ok());
    }
    hosts.crash(2);
    hosts.run_until(|hosts| !hosts[1].health().to_string().contains("another cluster"));
}

#[test]
fn later_restore_of_the_same_backup_goes_beyond_the_earlier_one() {
    let mut hosts = Hosts::none();
    let mut highest = BACKUP;
    for _ in 0..2 {
        restore(&mut hosts, 1);
        hosts.run_until(Hosts::are_ready);
        let first = hosts[1].node.replica().unwrap().status().snapshot.unwrap().last;
        assert!(first.index > highest.index && first.term > highest.term, "{first:?} follows {highest:?}");
        let opened = hosts.call(1, Call::Other(Request::OpenSession { nonce: "n".into() }));
        assert!(
            matches!(opened, Ok(Outcome::SessionOpened(id)) if id >> crate::replica::SESSION_ID_BITS == 0)
        );
        hosts.run_for(5 * SECOND);
        highest = hosts[1].node.replica().unwrap().applied();
        hosts.crash(1);
    }
}

/// Lets a caller with the `disk` greet node 1 in plain text as node 2. Returns whether it is answered.
fn is_plain_caller_answered(hosts: &mut Hosts, disk: Option<crate::raft::DiskId>) -> bool {
    let (facts, card) =
        (hosts[2].node.facts().unwrap(), hosts[2].node.belonging.card(NodeId(1), hosts[2].node.scene()));
    let hello = PeerMessage::Hello(crate::codec::peer::Facts { disk: disk.unwrap_or(facts.disk), ..facts });
    let announcement = Announcement::of_this_build(hosts[2].node.situation.name_process(), 0);
    let enclosure = crate::codec::card::Enclosure { card, application: None, decision: None };
    let frame = announcement.seal(&hello, &enclosure);
    let (now, machine) = (hosts.clock(), &mut hosts[1]);
    let link = machine.accept().unwrap();
    machine.connected_in_plain(link);
    machine.receive(link, &frame.0.concat());
    machine.step(now).iter().any(|it| matches!(it, Action::Write { link: written, .. } if *written == link))
}

#[test]
fn plain_caller_must_be_a_member_that_the_settings_admit() {
    let stranger = Some(crate::raft::DiskId(5));
    for (accepts, disk, is_answered) in [(true, None, true), (true, stranger, false), (false, None, false)] {
        let mut hosts = Hosts::of(2);
        hosts[1].accepts_plain_peers = accepts;
        assert_eq!(is_plain_caller_answered(&mut hosts, disk), is_answered, "{accepts} {disk:?}");
        assert_eq!(hosts[1].health().to_string().contains("plain connections"), accepts);
    }
}
