//! What time alone brings about: ticks, and what is due at entries.

use super::cluster::{Cluster, config, read, reply, write};
use crate::replica::Request;

/// The log's clock in a cluster whose nodes' clocks agree.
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
fn a_leader_appends_an_entry_when_something_is_due_and_nobody_writes() {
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
fn expiry_runs_before_the_command_of_an_entry() {
    let mut cluster = Cluster::new(3, config);
    let leader = cluster.elect();
    let at = clock(&cluster) + 5;
    cluster.ask(leader, alarm(at));
    // The clock goes on, and the leader is not woken. What the others' clocks show is known to a millisecond.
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
fn simultaneous_deadlines_expire_in_chunks() {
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

/// Counterexample: a thousand entries a second, for ever.
#[test]
fn a_deadline_at_which_nothing_is_done_does_not_fill_the_log() {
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
fn full_disk_suppresses_ticks_and_their_timer() {
    let mut cluster = Cluster::new(1, config);
    let leader = cluster.elect();
    let at = clock(&cluster) + 10;
    cluster.ask(leader, alarm(at));
    cluster.step(leader, [crate::replica::Event::DiskRoom(false)].into());
    cluster.advance(1_000_000);
    assert_ne!(last_item(&cluster, leader), format!("rang {at}").as_bytes());
    cluster.step(leader, [crate::replica::Event::DiskRoom(true)].into());
    cluster.advance(100_000);
    assert_eq!(last_item(&cluster, leader), format!("rang {at}").as_bytes());
}

/// All clocks were an hour ahead, and are set right. What is to last 100 ms lasts 200, not an hour.
#[test]
fn log_time_goes_on_when_clocks_are_set_back() {
    let mut cluster = Cluster::new(3, config);
    cluster.ahead = 3_600_000;
    let leader = cluster.elect();
    cluster.ask(leader, write("a"));
    cluster.ahead = 0;
    cluster.advance(1_000_000);
    cluster.ask(leader, write("b"));
    // As `SET k v PX 100` does: from the clock of its own entry on.
    let at = cluster.replica(leader).context().unix_ms + 100;
    let entries = cluster.entries_on_disk(leader);
    cluster.ask(leader, alarm(at));
    cluster.advance(190_000);
    assert_ne!(last_item(&cluster, leader), format!("rang {at}").as_bytes());
    cluster.advance(20_000);
    assert_eq!(last_item(&cluster, leader), format!("rang {at}").as_bytes());
    assert_eq!(cluster.entries_on_disk(leader), entries + 2, "one tick for it");
}
