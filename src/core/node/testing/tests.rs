//! Tests of the test cluster itself: injected faults must take effect, and the checks must detect deliberately
//! planted bugs.

use std::panic::catch_unwind;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use super::*;
use crate::clerk::{Call, CallError};
use crate::node::Event;
use crate::raft::{Change, MemberChange, NodeId};
use crate::replica::{Outcome, Refused, Request};
use crate::rng::Rng;
use crate::typed::tests::{Store, append, put};
use crate::{Context, Model, Typed, planted};

type Stores = Cluster<Typed<Store>>;

const FIRST: NodeId = NodeId(1);

#[test]
fn test_cluster_of_any_size_starts_with_node_1_as_leader() {
    for size in 1..=5 {
        let mut cluster = Stores::of(size);
        assert_eq!((cluster.leader(), cluster.flights().len()), (Some(FIRST), 0));
        assert_eq!(cluster.via(NodeId(size)).write(put("k", "a")).unwrap(), "a");
    }
}

#[test]
fn write_runs_exactly_once_despite_a_lost_reply_and_a_cluster_crash() {
    let mut cluster = Stores::of(3);
    let ticket = cluster.begin_write(append("k", "a"));
    cluster.lose_next_reply();
    assert_eq!(cluster.state(FIRST).0["k"], "a");
    assert!(!cluster.is_finished(&ticket));
    cluster.ids().for_each(|id| cluster.crash(id));
    cluster.ids().for_each(|id| cluster.start(id));
    assert_eq!(cluster.finish(ticket).unwrap(), "a");
    assert_eq!(cluster.read("k".into()).unwrap(), "a");
}

#[test]
fn client_finds_the_leader_when_request_forwarding_is_disabled() {
    let mut cluster = Stores::with(3, |config| config.forward = false);
    assert_eq!(cluster.via(NodeId(2)).write(put("k", "a")).unwrap(), "a");
    cluster.crash(FIRST);
    assert_eq!(cluster.write(append("k", "b")).unwrap(), "ab");
}

#[test]
fn write_error_without_a_majority_says_if_the_write_may_have_run() {
    let mut cluster = Stores::of(3);
    cluster.write(append("k", "a")).unwrap();
    cluster.crash(NodeId(2));
    cluster.crash(NodeId(3));
    assert_eq!(cluster.write(append("k", "b")), Err(CallError::Undetermined));
    assert_eq!(cluster.write(append("k", "c")), Err(CallError::Refused(Refused::NoLeader)));
    cluster.start(NodeId(2));
    assert_eq!(cluster.read("k".into()).unwrap(), "ab");
}

#[test]
fn delayed_message_blocks_only_its_own_connection() {
    let mut cluster = Stores::of(3);
    cluster.write(put("k", "a")).unwrap();
    let ticket = cluster.begin_write(put("k", "b"));
    let is_append =
        |it: &Flight| it.to == Party::Node(NodeId(3)) && matches!(it.message, Message::Append { .. });
    cluster.run_until(|cluster| cluster.flights().iter().any(is_append));
    cluster.delay(cluster.flights().iter().position(is_append).unwrap(), 200_000);
    cluster.finish(ticket).unwrap();
    cluster.run_for(150_000);
    assert_eq!([2, 3].map(|id| cluster.state(NodeId(id)).0.get("k") == Some(&"b".into())), [true, false]);
    cluster.run_for(150_000);
    assert_eq!(cluster.state(NodeId(3)).0["k"], "b");
}

#[test]
fn nodes_replace_a_stalled_connection_but_not_an_idle_one() {
    let reconnects = |cluster: &Stores| {
        let notes = cluster.ids().flat_map(|id| cluster.notes(id));
        notes.filter(|note| note.ends_with("connecting again")).count()
    };
    let mut cluster = Stores::of(3);
    cluster.run_for(20_000_000);
    assert_eq!(reconnects(&cluster), 0);

    // Delay the next heartbeat to node 3 forever, which also blocks all later messages on that connection.
    let to_third = |it: &Flight| (it.from, it.to) == (Party::Node(FIRST), Party::Node(NodeId(3)));
    cluster.run_until(|cluster| cluster.flights().iter().any(to_third));
    cluster.delay(cluster.flights().iter().position(to_third).unwrap(), u64::MAX);
    cluster.write(put("k", "a")).unwrap();
    cluster.run_for(8_000_000);
    assert!(reconnects(&cluster) > 0);
    assert_eq!(cluster.state(NodeId(3)).0["k"], "a");
}

/// Begins 256 writes with replies of 20 kB each. Together the replies are twenty times as large as a session's
/// reply cache.
fn begin_writes_with_long_replies(cluster: &mut Stores) -> Vec<Ticket<String>> {
    cluster.write(put("session", "open")).unwrap();
    (0..256).map(|key| cluster.begin_write(append(&key.to_string(), &"v".repeat(20_000)))).collect()
}

#[test]
fn client_retries_little_when_its_session_reply_cache_overflows() {
    let mut cluster = Stores::of(1);
    let tickets = begin_writes_with_long_replies(&mut cluster);
    assert!(tickets.into_iter().all(|ticket| cluster.finish(ticket).unwrap().len() == 20_000));
    let entries = cluster.node(FIRST).status().counters.log_entries;
    assert!(entries < 600, "{entries} entries");
}

#[test]
fn writes_with_large_replies_all_succeed_across_a_failover() {
    let mut cluster = Stores::of(3);
    let tickets = begin_writes_with_long_replies(&mut cluster);
    while let Some(position) =
        cluster.flights().iter().position(|it| matches!(it.message, Message::Request(_)))
    {
        cluster.deliver(position);
    }
    cluster.crash(FIRST);
    assert!(tickets.into_iter().all(|ticket| cluster.finish(ticket).unwrap().len() == 20_000));
}

#[test]
fn client_opens_a_new_session_after_its_session_expires() {
    let mut cluster = Stores::with(3, |config| config.session_ttl_ms = 1_000);
    cluster.write(append("k", "a")).unwrap();
    cluster.run_for(3_000_000);
    assert_eq!(cluster.write(append("k", "b")).unwrap(), "ab");
}

#[test]
fn a_new_member_gets_the_state_as_a_snapshot() {
    let mut cluster = Stores::of(1);
    cluster.write(put("k", "a")).unwrap();
    assert!(cluster.step(FIRST, Event::TakeSnapshot).contains(&Effect::RunJob("save snapshot")));
    cluster.settle();
    let (id, member) = (NodeId(2), cluster.join(NodeId(2)));
    for step in [MemberChange::AddLearner { id, member }, MemberChange::Promote(id)] {
        let outcome = cluster.call(Call::Other(Request::Reconfigure(Change::one(step))));
        assert!(matches!(outcome, Ok(Outcome::Reconfigured(_))), "{outcome:?}");
    }
    assert_eq!(cluster.node(id).status().counters.snapshots_installed, 1);
    assert_eq!(cluster.state(id).0["k"], "a");
}

fn moves(seed: u64) -> Vec<u8> {
    let mut rng = Rng::new(seed);
    (0..300).map(|_| rng.below(256) as u8).collect()
}

fn play(seed: u64) -> Stores {
    let mut cluster = Stores::of(3);
    cluster.play(&moves(seed), &[put("k", ""), append("k", "a"), append("k", "b")], &["k".into()]);
    cluster
}

#[test]
fn random_faults_raise_no_false_alarms_in_the_test_cluster() {
    let seeds = crate::effort::seed_count(8, 40);
    let (mut terms, mut installed) = (0, 0);
    for cluster in (0..seeds).map(play) {
        terms += cluster.node(FIRST).role().term;
        installed += cluster.running().map(|node| node.status().counters.snapshots_installed).sum::<u64>();
    }
    assert!(terms > 3 * seeds && installed > seeds / 20, "{terms} terms, {installed} snapshots");
}

/// Runs `play` with up to 100 seeds, and returns the message of the first panic.
fn first_alarm(play: fn(u64)) -> String {
    let alarm = (0..100).find_map(|seed| catch_unwind(|| play(seed)).err()).expect("an alarm");
    *alarm.downcast().expect("a message")
}

#[test]
fn fuzzing_with_random_faults_detects_deliberately_planted_bugs() {
    for (bug, check) in [
        ("kept-reply-is-ignored", "exactly once"),
        ("clerk-renumbers-a-lost-write", "exactly once"),
        ("reply-of-another", "linearizability"),
    ] {
        let (alarm, _) = planted::with(planted::find(bug).unwrap(), || first_alarm(|seed| drop(play(seed))));
        assert!(alarm.starts_with(check), "{bug}: {alarm}");
    }
}

#[test]
fn linearizability_check_detects_a_stale_read_at_a_deposed_leader() {
    fn read_at_a_deposed_leader() {
        // Disable `check_quorum`, or the isolated leader would step down before a new leader is elected.
        let mut cluster = Stores::with(3, |config| config.raft.check_quorum = false);
        cluster.isolate(FIRST);
        cluster.via(NodeId(2)).write(put("k", "new")).unwrap();
        cluster.via(FIRST).read("k".into()).unwrap();
    }
    read_at_a_deposed_leader();
    let bug = planted::find("read-without-a-round").unwrap();
    let (alarm, _) = planted::with(bug, || first_alarm(|_| read_at_a_deposed_leader()));
    assert!(alarm.starts_with("linearizability"), "{alarm}");
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Careless {
    #[serde(skip)]
    count: u64,
}

#[derive(Serialize, Deserialize)]
enum Mistake {
    ReadAGlobal,
    ChangeAFieldThatSnapshotsLack,
}

impl Model for Careless {
    const AFTER_LOAD: Option<fn(&mut Self)> = Some(|_| {});

    type Command = Mistake;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, _: Context, command: Mistake) -> u64 {
        static GLOBAL: AtomicU64 = AtomicU64::new(0);
        self.count += 1;
        match command {
            Mistake::ReadAGlobal => GLOBAL.fetch_add(1, Ordering::Relaxed),
            Mistake::ChangeAFieldThatSnapshotsLack => 0,
        }
    }

    fn query(&self, _: Context, (): ()) -> u64 {
        self.count
    }
}

#[test]
fn fuzzing_detects_a_nondeterministic_state_machine() {
    fn play(seed: u64, mistake: Mistake) {
        Cluster::<Typed<Careless>>::of(3).play(&moves(seed), &[mistake], &[()]);
    }
    let global = first_alarm(|seed| play(seed, Mistake::ReadAGlobal));
    let skipped = first_alarm(|seed| play(seed, Mistake::ChangeAFieldThatSnapshotsLack));
    assert!(global.contains("determinism") && skipped.contains("determinism"), "{global}\n{skipped}");
}
