//! Tests of expiry: the leader appends ticks (empty entries) when something is due, and due items expire before
//! an entry's command runs.

use super::cluster::{Cluster, config, read, reply, write};
use super::seams::perform;
use super::solo::Solo;
use crate::raft::{self, Refusal};
use crate::replica::{Event, Request};
use crate::time::Now;

/// Returns the current log time in milliseconds, assuming that the clocks of all nodes agree.
fn clock(cluster: &Cluster) -> u64 {
    cluster.now / 1_000
}

fn alarm(at: u64) -> Request {
    Request::Write(format!("alarm {at}").into())
}

fn last_item(cluster: &Cluster, id: u64) -> &[u8] {
    cluster.replica(id).state().items().last().map_or(b"", |item| item)
}

#[test]
fn idle_leader_appends_a_tick_entry_when_an_item_expires() {
    let mut cluster = Cluster::new(3, config);
    let leader = cluster.elect();
    let (at, later) = (clock(&cluster) + 500, clock(&cluster) + 900);
    cluster.ask(leader, alarm(later));
    cluster.ask(leader, alarm(at));
    let entries = cluster.entries_on_disk(leader);
    cluster.advance(499_000);
    assert_eq!(cluster.entries_on_disk(leader), entries, "nothing is due");
    cluster.advance(5_000);
    assert_eq!(cluster.ask(leader, read()), reply(&format!("alarm {later},alarm {at},rang {at},")));
    assert_eq!(cluster.entries_on_disk(leader), entries + 1, "one entry for it");
    cluster.advance(2_000_000);
    for id in 1..=3 {
        assert_eq!(last_item(&cluster, id), format!("rang {later}").as_bytes());
    }
    assert_eq!(cluster.entries_on_disk(leader), entries + 2, "and nothing after the last");
}

#[test]
fn expired_items_are_removed_before_the_next_command_runs() {
    let mut cluster = Cluster::new(3, config);
    let leader = cluster.elect();
    let at = clock(&cluster) + 5;
    cluster.ask(leader, alarm(at));
    // Advance the clock past the alarm without waking the leader, so that no tick is appended. The extra
    // millisecond allows for the leader's imprecise knowledge of the other nodes' clocks.
    cluster.now += 6_000;
    assert_eq!(cluster.ask(leader, write("a")), reply("3"));
    assert_eq!(cluster.ask(leader, read()), reply(&format!("alarm {at},rang {at},a,")));
}

#[test]
fn next_leader_expires_overdue_items() {
    let mut cluster = Cluster::new(3, config);
    let leader = cluster.elect();
    let at = clock(&cluster) + 100;
    cluster.ask(leader, alarm(at));
    cluster.kill(leader);
    let next = cluster.elect();
    cluster.advance(10_000);
    assert_eq!(last_item(&cluster, next), format!("rang {at}").as_bytes());
    assert_ne!(next, leader);
}

#[test]
fn many_overdue_items_expire_in_bounded_batches() {
    let mut cluster = Cluster::new(1, config);
    let leader = cluster.elect();
    let at = clock(&cluster) + 10;
    (0..1_500).for_each(|n| drop(cluster.ask(leader, alarm(at + n % 7 * 1_000_000 + n))));
    let due = |cluster: &Cluster| {
        let items = cluster.replica(leader).state().items();
        items.iter().filter(|item| item.starts_with(b"rang")).count()
    };
    assert_eq!(due(&cluster), 0);
    cluster.now += 7_000_000_000;
    cluster.ask(leader, write("a"));
    assert_eq!(due(&cluster), 8);
    let mut seen = Vec::new();
    for _ in 0..4 {
        cluster.advance(1_000);
        seen.push(due(&cluster));
    }
    assert!(seen.windows(2).all(|pair| pair[1] - pair[0] <= 1_024), "{seen:?}");
    assert_eq!(seen.last(), Some(&1_500));
}

/// Regression test: without a backoff, an alarm that never fires made the leader append a thousand ticks per
/// second, forever.
#[test]
fn leader_retries_less_often_when_expiry_makes_no_progress() {
    let mut cluster = Cluster::new(1, config);
    let leader = cluster.elect();
    let at = clock(&cluster) + 10;
    cluster.ask(leader, write("jam"));
    cluster.ask(leader, alarm(at));
    let entries = cluster.entries_on_disk(leader);
    cluster.advance(10_000_000);
    let appended = cluster.entries_on_disk(leader) - entries;
    assert!((20..50).contains(&appended), "{appended}");
    assert!(cluster.replica(leader).ticks_in_vain() > 20);
}

#[test]
fn leader_postpones_expiry_while_the_disk_is_full() {
    let mut cluster = Cluster::new(1, config);
    let leader = cluster.elect();
    let at = clock(&cluster) + 10;
    cluster.ask(leader, alarm(at));
    cluster.step(leader, [Event::DiskRoom(false)].into());
    cluster.advance(1_000_000);
    assert_ne!(last_item(&cluster, leader), format!("rang {at}").as_bytes());
    cluster.step(leader, [Event::DiskRoom(true)].into());
    cluster.advance(100_000);
    assert_eq!(last_item(&cluster, leader), format!("rang {at}").as_bytes());
}

/// All wall clocks are an hour ahead, and are then corrected. Time runs at half speed until they catch up, so a
/// TTL of 100 ms lasts 200 ms instead of an hour.
#[test]
fn log_time_keeps_advancing_after_wall_clocks_jump_backward() {
    let mut cluster = Cluster::new(3, config);
    cluster.ahead = 3_600_000;
    let leader = cluster.elect();
    cluster.ask(leader, write("a"));
    cluster.ahead = 0;
    cluster.advance(1_000_000);
    cluster.ask(leader, write("b"));
    // Set the alarm 100 ms after the timestamp of the last entry, as `SET k v PX 100` would in that entry.
    let at = cluster.replica(leader).context().unix_ms + 100;
    let entries = cluster.entries_on_disk(leader);
    cluster.ask(leader, alarm(at));
    cluster.advance(190_000);
    assert_ne!(last_item(&cluster, leader), format!("rang {at}").as_bytes());
    cluster.advance(20_000);
    assert_eq!(last_item(&cluster, leader), format!("rang {at}").as_bytes());
    assert_eq!(cluster.entries_on_disk(leader), entries + 2, "one tick for it");
}

#[test]
fn tick_that_has_expired_an_item_does_not_count_as_in_vain() {
    let mut cluster = Cluster::new(1, config);
    let leader = cluster.elect();
    let at = clock(&cluster) + 10;
    cluster.ask(leader, alarm(at));
    cluster.ask(leader, alarm(at + 10));
    cluster.advance(100_000);
    assert_eq!(last_item(&cluster, leader), format!("rang {}", at + 10).as_bytes());
    assert_eq!(cluster.replica(leader).ticks_in_vain(), 0);
}

/// Returns a leader that has just slept past an alarm which never rings.
fn jammed() -> Solo {
    let mut node = Solo::leader(config(1));
    node.ask(write("jam"));
    node.ask(alarm(node.context().unix_ms + 10));
    node.now += 20_000;
    node
}

#[test]
fn next_tick_is_planned_only_after_the_core_has_answered_and_not_at_a_stop() {
    let mut node = jammed();
    let now = Now::new(node.now, node.now / 1_000);
    node.tell([]);
    node.propose_tick(now);
    let Some(raft::Event::Propose { proposal, .. }) = node.inbox.pop() else { panic!("no tick") };
    assert_eq!(node.wake_for_tick(now), None);
    perform(&mut node, raft::Action::ProposalRefused { proposal, reason: Refusal::UncommittedFull });
    assert_eq!(node.wake_for_tick(now), Some(now.mono + 1_000));
    node.tell([Event::Stop]);
    assert_eq!(node.wake_for_tick(now), None);
}

#[test]
fn pause_between_ticks_in_vain_grows_to_about_a_second() {
    let mut node = jammed();
    let before = node.last();
    for _ in 0..30 {
        node.pass(1_024_000);
        node.sync();
    }
    assert_eq!(node.last() - before, 30);
}

#[test]
fn deadlines_that_follow_each_other_closely_share_a_tick() {
    let mut cluster = Cluster::new(3, config);
    let leader = cluster.elect();
    let first = clock(&cluster) + 100;
    (first..first + 200).for_each(|at| drop(cluster.ask(leader, alarm(at))));
    let entries = cluster.entries_on_disk(leader);
    cluster.advance(325_000);
    assert_eq!(last_item(&cluster, leader), format!("rang {}", first + 199).as_bytes());
    assert_eq!(cluster.entries_on_disk(leader) - entries, 11);
}
