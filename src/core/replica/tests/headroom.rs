//! Tests of the memory that a leader promises to the writes that it has not applied yet.

use super::cluster::{config, write};
use super::solo::Solo;

/// Returns a leader whose peers have 60 MiB left. An eighth of that and of the spare bytes is 8 MiB.
fn leader() -> Solo {
    let mut node = Solo::leader(config(1));
    node.set_headroom_of_peers(Some((60 << 20, 60 << 20)));
    node
}

#[test]
fn memory_of_a_write_is_deducted_until_that_write_is_applied() {
    let mut node = leader();
    for (command, left) in [("take 2", 58), ("take 3", 57)] {
        node.send(write(command));
        assert_eq!(node.headroom(), Some(left << 20));
        node.settle();
        assert_eq!(node.headroom(), Some(60 << 20));
    }
}

#[test]
fn later_writes_wait_only_behind_a_write_that_takes_the_promises_beyond_an_eighth() {
    for (commands, appended, left) in [(["take 8", "a", "b"], 3, 52), (["take 4", "take 5", "b"], 2, 51)] {
        let mut node = leader();
        node.send_all(commands.map(|it| (1, write(it))));
        assert_eq!((node.unapplied(), node.headroom()), (appended, Some(left << 20)));
        node.settle();
        assert_eq!(node.items(), commands.join(","));
    }
}

#[test]
fn promise_to_a_large_write_outlasts_the_writes_before_it() {
    let mut node = leader();
    node.send_all([(1, write("toil 2000000")), (1, write("take 9"))]);
    node.sync();
    assert_eq!((node.unapplied(), node.headroom()), (1, Some(51 << 20)));
}
