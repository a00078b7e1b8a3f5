//! Tests of which keys a node tracks for its clients' caches, and of when it invalidates them.

use super::*;
use crate::budget::TRACKED;

fn keys(keys: &[&'static str]) -> Vec<Bytes> {
    keys.iter().copied().map(Bytes::from).collect()
}

/// Lets the connections 7 and 8 track the keys that they read.
fn tracking(mut lone: Lone) -> Lone {
    for connection in [7, 8] {
        observe(&mut lone, connection, Interest::Track { prefixes: Vec::new(), skips_own: false });
    }
    lone
}

/// Returns the number of registrations, that of distinct keys, and their bytes.
fn table(lone: &Lone) -> (usize, usize, usize) {
    let tracked = lone.node.listeners.tracked();
    (tracked.items, tracked.keys, lone.node.listeners.tracking.as_ref().unwrap().bytes)
}

#[test]
fn cancelled_read_ends_a_registration_unless_the_client_has_read_the_key_before() {
    let mut only = tracking(Lone::only());
    observe(&mut only, 7, Interest::Read(keys(&["once", "more", "more"])));
    observe(&mut only, 8, Interest::Read(keys(&["once"])));
    assert_eq!(table(&only), (3, 2, 3 * 100));
    observe(&mut only, 7, Interest::Unread(keys(&["once", "more", "none"])));
    assert_eq!(table(&only), (2, 2, 2 * 100));
    observe(&mut only, 8, Interest::Unread(keys(&["once"])));
    assert_eq!(table(&only), (1, 1, 100));
}

#[test]
fn read_beyond_the_limit_for_keys_invalidates_at_most_two_that_follow_it() {
    let mut only = tracking(Lone::only());
    only.node.limit_tracked_keys(4);
    assert_eq!(observe(&mut only, 7, Interest::Read(keys(&["a", "c", "d", "e"]))).invalidated, []);
    assert_eq!(observe(&mut only, 8, Interest::Read(keys(&["b"]))).invalidated, [(7, Some(keys(&["c"])))]);
    only.node.limit_tracked_keys(1);
    let invalidated = observe(&mut only, 8, Interest::Read(keys(&["f"]))).invalidated;
    assert_eq!(invalidated, [(7, Some(keys(&["a"]))), (8, Some(keys(&["b"])))]);
}

#[test]
fn read_beyond_the_memory_budget_invalidates_another_key() {
    let mut only = tracking(Lone::only());
    let huge = Bytes::from(vec![0; TRACKED - 96]);
    assert!(observe(&mut only, 7, Interest::Read(vec![huge])).invalidated.is_empty());
    assert_eq!(observe(&mut only, 8, Interest::Read(keys(&["next"]))).invalidated.len(), 1);
    assert_eq!(table(&only), (1, 1, 100));
}

#[test]
fn all_caches_are_invalidated_once_no_barrier_has_confirmed_the_state_for_one_and_a_half_timeouts() {
    let bound = ELECTION * 3 / 2;
    let mut follower = tracking(Lone::follower());
    let check_after = |follower: &mut Lone, time| {
        follower.node.situation.now.mono += time;
        follower.call(|node| node.listeners.check_freshness(&mut lend!(node))).invalidated
    };
    assert_eq!(check_after(&mut follower, 1_000), []);
    let probe = follower.node.out.tags_used();
    assert_eq!(check_after(&mut follower, bound / 6), []);
    // Only the first of the two barriers completes, so the state counts as of its start.
    follower.call(|node| assert!(!node.listeners.pass_barrier(probe, 0)));
    assert_eq!(check_after(&mut follower, bound - bound / 6 - 1), []);
    assert_eq!(check_after(&mut follower, 1), [(7, None), (8, None)]);
}

#[test]
fn barrier_of_a_client_is_answered_while_others_track_keys() {
    let mut only = tracking(Lone::only());
    only.after(0);
    assert!(matches!(only.ask(1, Request::Barrier).replies[..], [(1, Outcome::Applied(_))]));
}

#[test]
fn node_that_forgets_what_its_clients_cache_closes_their_connections() {
    let mut only = tracking(Lone::only());
    assert_eq!(
        (
            only.call(|node| node.listeners.dismiss_tracking(&mut node.out)).dismissed,
            only.node.listeners.tracked().clients
        ),
        (vec![7, 8], 0)
    );
}
