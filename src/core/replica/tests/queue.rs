//! Tests of the leader's write queue: its limits, the space of the log, scripts, and requests in fragments.

use bytes::Bytes;

use super::cluster::{Cluster, config, reply, write};
use super::shelf::Shelf;
use super::solo::{Solo, TIMEOUT, local, refused, write_of};
use crate::defrag::{Pass, Walk};
use crate::raft::{CLUSTER_VERSION, LogId, Message, NodeId, Version};
use crate::redis::pubsub::Audience;
use crate::replica::pending::Waiter;
use crate::replica::queue::LogSpace;
use crate::replica::redis::{Kill, Ran};
use crate::replica::testing::Tape;
use crate::replica::{
    Action, Config, Context, ENTRY_OVERHEAD, Event, Garbage, Outcome, Refused, Request, Runner, StateMachine,
};
use crate::time::Now;

/// Runs `script NAME` as the command `NAME`, with the work of that command. These names are special:
///
/// | name | meaning |
/// | --- | --- |
/// | `long` | needs more time |
/// | `abort` | is aborted after a write that is not among its effects |
/// | `count` | appends the number of items that it finds |
#[derive(Default)]
pub(super) struct Echo {
    was_long: bool,
}

impl Runner<Tape> for Echo {
    fn run(&mut self, fork: &mut Tape, at: Context, _: &Audience, script: &Bytes, out: &mut Vec<u8>) -> Ran {
        let mut effects = script.slice("script ".len()..);
        if effects == "count" {
            effects = fork.items().len().to_string().into();
        } else if effects == "abort" {
            fork.apply(at, b"partial", out);
        }
        fork.apply(at, &effects, out);
        self.was_long = effects == "long";
        Ran { work: fork.work(&effects), is_aborted: self.was_long || effects == "abort", effects }
    }

    fn needs_more_time(&self) -> bool {
        self.was_long
    }

    fn kill(&self, query: &Bytes) -> Option<Kill> {
        let kill = Kill { reply: "OK".into(), error: "killed".into(), effects: "killed".into() };
        (query == "script kill").then_some(kill)
    }
}

pub(super) fn scripting() -> Solo {
    let mut node = Solo::leader_of_learner(config(1));
    node.run_scripts(Box::new(Echo::default()));
    node
}

pub(super) fn depose(node: &mut Solo) {
    let message = Message::AppendRejected { term: 9, probed: 0, hint: LogId::ZERO };
    node.tell([Event::Receive { from: NodeId(2), message }]);
}

/// Returns a leader whose queue waits for an uncommitted write with the tag 1.
fn held(config: Config) -> Solo {
    let mut node = Solo::leader(config);
    node.send(write("first"));
    node.hold_queue_behind_log();
    node
}

#[test]
fn queue_that_is_too_long_or_too_large_refuses_its_newest_requests() {
    for (max_pending, bytes) in [(2, 1 << 20), (9, 1_000)] {
        let mut config = Config { max_pending, ..config(1) };
        config.raft.max_uncommitted_bytes = bytes;
        let mut node = held(config);
        let [.., last] = node.send_all([(1, write_of(500)), (2, write_of(500)), (3, write_of(1))]);
        assert_eq!((node.ends(), node.load()), (vec![(last, refused(Refused::Busy))], (0, 3)));
    }
}

#[test]
fn queued_request_that_times_out_takes_the_later_requests_of_its_client_along() {
    let mut node = held(config(1));
    let late = node.send(write("late"));
    node.now += 1;
    let [behind, _] = node.send_all([(1, write("behind")), (2, write("other"))]);
    node.now += TIMEOUT - 1;
    node.tell([]);
    assert_eq!(node.ends(), [late, behind].map(|tag| (tag, refused(Refused::Busy))));
    node.settle();
    assert_eq!(node.items(), "first,other");
}

#[test]
fn stop_keeps_queued_writes_out_of_the_log() {
    let mut node = held(config(1));
    let (last, tags) = (node.last(), node.send_all([(1, write("a")), (2, write("b"))]));
    node.tell([Event::Stop]);
    assert_eq!(node.ends()[..2], tags.map(|tag| (tag, refused(Refused::Stopping))));
    assert_eq!(node.last(), last);
}

#[test]
fn effects_that_do_not_fit_on_the_disk_wait_only_while_its_space_grows() {
    let needed = ("abc".len() + ENTRY_OVERHEAD) as u64;
    let mut node = scripting();
    node.set_log_space(LogSpace { bytes: needed - 1, grows: false });
    assert_eq!(node.ask(write("script abc")), refused(Refused::DiskFull));
    node.set_log_space(LogSpace { bytes: needed - 1, grows: true });
    let tag = node.send(write("script abc"));
    node.settle();
    node.set_log_space(LogSpace { bytes: needed - 1, grows: true });
    assert_eq!((node.ends(), node.awaits_log_space()), (vec![], true));
    node.set_log_space(LogSpace { bytes: needed, grows: true });
    node.tell([]);
    node.settle();
    assert_eq!((node.ends(), node.items()), (vec![(tag, reply("1"))], "abc".into()));
    assert!(!node.awaits_log_space());
}

#[test]
fn fork_is_freed_in_the_background_only_after_more_than_a_millisecond_of_work() {
    for (script, is_garbage) in [("script toil 1000000", false), ("script toil 1000001", true)] {
        let mut node = scripting();
        node.ask(write(script));
        assert!(node.scripts.ahead.is_none());
        let garbage = node.actions.iter().any(|it| matches!(it, Action::Discard(Garbage::Leftovers(_))));
        assert_eq!(garbage, is_garbage);
    }
}

#[test]
fn defragmentation_pauses_while_a_fork_or_a_task_has_the_memory_of_the_state() {
    let mut node = scripting();
    node.defer_heavy_work(1_000);
    node.send(write("script a"));
    assert_eq!(node.defragment(&mut Pass::default()), Walk::Paused);
    node.settle();
    assert_eq!(node.defragment(&mut Pass::default()), Walk::Finished);
    node.send(write("toil 1000"));
    node.settle();
    assert_eq!(node.defragment(&mut Pass::default()), Walk::Paused);
}

#[test]
fn paused_node_applies_only_the_entries_that_keep_a_fork_alive() {
    let mut budget = crate::budget::MemoryBudget::default();
    budget.is_paused = true;
    for (command, is_applied) in [("script a", true), ("a", false)] {
        let mut node = scripting();
        let before = node.applied();
        node.send(write(command));
        node.set_allowance(budget);
        node.settle();
        assert_eq!(node.applied() != before, is_applied, "{command}");
        assert_eq!(node.defragment(&mut Pass::default()), Walk::Finished);
    }
}

#[test]
fn kill_that_is_not_committed_times_out_at_its_deadline() {
    let mut node = scripting();
    node.send(write("script long"));
    node.settle();
    let [kill] = node.send_all([(2, local("script kill"))]);
    assert_eq!(node.wake_for_scripts(), Some(node.now + TIMEOUT));
    node.pass(TIMEOUT - 1);
    assert_eq!(node.ends(), []);
    node.pass(1);
    assert_eq!(node.ends()[0], (kill, refused(Refused::TimedOut)));
}

#[test]
fn kill_succeeds_only_once_its_entry_is_applied_and_can_be_repeated_at_the_next_leader() {
    type Case = (fn(&mut Solo), Outcome);
    let cases: [Case; 3] = [
        (Solo::sync, reply("OK")),
        (depose, refused(Refused::NoLeader)),
        (|node| node.tell([Event::Stop]), refused(Refused::Stopping)),
    ];
    for (end, outcome) in cases {
        let mut node = scripting();
        node.send(write("script long"));
        node.settle();
        let [kill] = node.send_all([(2, local("script kill"))]);
        end(&mut node);
        assert!(node.ends().contains(&(kill, outcome)) && !node.has_long_write());
    }
}

#[test]
fn client_of_a_long_script_goes_after_other_clients_but_before_the_next_long_script() {
    let mut node = scripting();
    node.send(write("script long"));
    node.settle();
    let [own, next_long, other, _] = node.send_all([
        (1, write("a")),
        (2, write("script long")),
        (3, write("b")),
        (4, local("script kill")),
    ]);
    node.queue.turns.note_long(Waiter { tag: next_long, client: 2, since: 0, deadline: 0 });
    node.sync();
    assert_eq!(Vec::from_iter(node.queue.requests.iter().map(|it| it.0.tag)), [other, own, next_long]);
}

#[test]
fn script_does_not_see_the_writes_of_an_aborted_script() {
    let mut node = scripting();
    node.send_all([(1, write("script abort")), (2, write("script count"))]);
    node.settle();
    assert_eq!(node.items(), "abort,1");
}

#[test]
fn refused_script_leaves_no_trace_and_takes_the_later_requests_of_its_client_along() {
    let mut node = scripting();
    node.config.raft.max_entry_bytes = 5;
    let [large, behind, other] =
        node.send_all([(1, write("script too large")), (1, write("a")), (2, write("script count"))]);
    node.settle();
    let expected =
        [(large, refused(Refused::TooLarge)), (behind, refused(Refused::AfterRefusal)), (other, reply("1"))];
    assert_eq!((node.ends(), node.items()), (expected.into(), "0".into()));
}

#[test]
fn long_read_only_script_times_out_at_its_deadline_with_the_reads_behind_it() {
    let mut node = scripting();
    let tags = node.send_all([(1, local("script long")), (1, local("all"))]);
    assert_eq!(node.wake_for_scripts(), Some(node.now + TIMEOUT));
    node.pass(TIMEOUT - 1);
    assert_eq!(node.ends(), []);
    node.pass(1);
    assert_eq!(
        (node.ends(), node.load()),
        (tags.map(|tag| (tag, refused(Refused::TimedOut))).into(), (0, 0))
    );
}

#[test]
fn script_is_an_ordinary_command_without_a_runner() {
    let mut node: Solo = Solo::leader(config(1));
    assert_eq!((node.ask(write("script a")), node.items()), (reply("1"), "script a".into()));
}

#[test]
fn runner_can_be_handed_to_another_replica() {
    let mut node: Solo = Solo::leader(config(1));
    node.run_scripts(scripting().take_runner().unwrap());
    node.ask(write("script a"));
    assert_eq!(node.items(), "a");
}

/// The length of a fragment. The entries of the envelope's header and of three fragments fill the window exactly.
const PART: usize = 165;

fn fragmenting(id: u64) -> Config {
    let mut config = config(id);
    config.raft.max_entry_bytes = 2 * PART;
    config
}

fn sender() -> Solo {
    let mut node = Solo::leader(fragmenting(1));
    node.defer_heavy_work(u64::MAX);
    node
}

fn three_senders() -> (Cluster, u64) {
    let mut cluster = Cluster::new(3, fragmenting);
    cluster.nodes.values_mut().flat_map(|it| &mut it.replica).for_each(|it| it.defer_heavy_work(u64::MAX));
    let leader = cluster.elect();
    cluster.ask(leader, Request::Raise(Version::new(CLUSTER_VERSION, 0)));
    (cluster, leader)
}

#[test]
fn command_is_split_only_if_it_might_not_fit_into_one_entry() {
    // The four entries are the envelope's header, two fragments, and the entry that joins them.
    for (len, entries) in [(2 * PART - ENTRY_OVERHEAD, 1), (2 * PART - ENTRY_OVERHEAD + 1, 4)] {
        let mut node = sender();
        let before = node.last();
        assert_eq!(node.ask(write_of(len)), reply("1"));
        assert_eq!((node.last() - before, node.items().len()), (entries, len));
    }
}

#[test]
fn fragments_wait_for_a_commit_when_the_window_is_full_and_count_as_stuck_after_eight_timeouts() {
    let mut node = sender();
    let before = node.last();
    node.send(write_of(10 * PART));
    node.pass(0);
    assert_eq!((node.last() - before, node.is_impatient()), (4, false));
    node.pass(8 * node.config.raft.election_timeout - 1);
    assert!(node.is_long_write_advancing());
    node.pass(1);
    assert!(!node.is_long_write_advancing());
    let later = Now::new(node.now + TIMEOUT, 0);
    assert_eq!(node.begin_step(later), None, "the deadlines are not extended any more");
}

#[test]
fn fragments_wait_while_the_space_of_the_log_grows() {
    let mut node = sender();
    node.set_log_space(LogSpace { bytes: (PART + ENTRY_OVERHEAD) as u64, grows: true });
    let (before, tag) = (node.last(), node.send(write_of(3 * PART)));
    node.settle();
    assert_eq!((node.last() - before, node.awaits_log_space(), node.ends()), (1, true, vec![]));
    node.set_log_space(LogSpace { bytes: u64::MAX, grows: false });
    node.tell([]);
    node.settle();
    assert_eq!(node.ends(), [(tag, reply("1"))]);
}

#[test]
fn full_disk_ends_a_request_in_fragments_and_the_later_requests_of_its_client() {
    for has_room in [true, false] {
        let mut node = sender();
        let before = node.last();
        let [long, other, behind] =
            node.send_all([(1, write_of(3 * PART)), (2, write("a")), (1, write("b"))]);
        node.set_log_space(LogSpace { bytes: if has_room { 0 } else { u64::MAX }, grows: !has_room });
        node.tell([Event::DiskRoom(has_room)]);
        let expected =
            [(long, Refused::DiskFull), (behind, Refused::AfterRefusal), (other, Refused::DiskFull)];
        assert_eq!(
            (node.ends(), node.last()),
            (expected.map(|(tag, why)| (tag, refused(why))).into(), before)
        );
    }
}

#[test]
fn leader_that_hands_over_sends_no_more_fragments_runs_no_script_and_tries_no_waiter() {
    let (mut cluster, leader) = three_senders();
    cluster.nodes.get_mut(&leader).unwrap().replica.as_mut().unwrap().run_scripts(Box::new(Echo::default()));
    cluster.request(leader, write_of(10 * PART));
    cluster.step(leader, vec![]);
    cluster.request(leader, Request::Transfer(None));
    assert!(!cluster.replica(leader).has_long_write());
    cluster.step(leader, vec![]);
    let script = cluster.request(leader, write("script long"));
    assert_eq!(cluster.end(script), Some(&refused(Refused::Transferring)));
    let long = cluster.request(leader, write_of(3 * PART));
    let waiter = cluster.request(leader, Request::Block { command: "a".into(), is_query: false, waited: 0 });
    assert_eq!((cluster.end(long), cluster.end(waiter)), (Some(&refused(Refused::Transferring)), None));
}

#[test]
fn request_in_fragments_may_exceed_the_size_limit_of_the_queue() {
    let mut node = sender();
    node.config.raft.max_uncommitted_bytes = 8 * PART;
    assert_eq!(node.ask(write_of(9 * PART)), reply("1"));
}

#[test]
fn queue_stops_waiting_for_space_once_it_is_empty() {
    let mut node = scripting();
    node.set_log_space(LogSpace { bytes: 0, grows: true });
    let tag = node.send(write("script a"));
    node.pass(TIMEOUT);
    assert_eq!((node.ends(), node.awaits_log_space()), (vec![(tag, refused(Refused::Busy))], false));
}

#[test]
fn fragments_share_one_timestamp_and_their_time_does_not_count_for_deadlines() {
    let mut node = sender();
    let (first, tag) = (node.last() + 1, node.send(write_of(10 * PART)));
    node.pass(2 * node.config.raft.election_timeout);
    let deadline = node.now + TIMEOUT;
    assert_eq!(node.queue.requests[0].0.deadline, deadline);
    node.settle();
    let stamps = Vec::from_iter(node.raft.entries(first, node.last()).map(|it| it.stamp));
    assert_eq!((node.ends(), &stamps), (vec![(tag, reply("1"))], &vec![stamps[0]; 12]));
}

#[test]
fn fragments_wait_for_the_disk_of_the_leader_although_the_followers_commit_them() {
    let (mut cluster, leader) = three_senders();
    let before = cluster.replica(leader).status().commit;
    cluster.nodes.get_mut(&leader).unwrap().disk_answers = false;
    cluster.request(leader, write_of(10 * PART));
    cluster.advance(0);
    let status = cluster.replica(leader).status();
    assert_eq!((status.commit, status.last.index), (before + 4, before + 4));
}

#[test]
fn fork_is_dropped_when_the_effects_of_its_script_need_fragments() {
    let mut node = sender();
    node.run_scripts(Box::new(Echo::default()));
    node.send(Request::Write(format!("script {}", "x".repeat(3 * PART)).into()));
    assert!(node.has_long_write() && node.scripts.ahead.is_none());
}

#[test]
fn script_that_has_waited_for_space_does_not_see_its_own_first_run() {
    for (bytes, outcome, items) in [(u64::MAX, reply("1"), "0"), (0, refused(Refused::DiskFull), "")] {
        let mut node = scripting();
        node.set_log_space(LogSpace { bytes: 0, grows: true });
        let tag = node.send(write("script count"));
        node.set_log_space(LogSpace { bytes, grows: false });
        node.tell([]);
        node.settle();
        assert_eq!((node.ends(), &*node.items()), (vec![(tag, outcome)], items));
    }
}

#[test]
fn request_that_has_left_the_queue_does_not_count_against_its_size() {
    for has_timed_out in [false, true] {
        let mut node = held(config(1));
        node.config.raft.max_uncommitted_bytes = 1_000;
        node.send(write_of(600));
        if has_timed_out {
            node.pass(TIMEOUT);
        }
        node.settle();
        node.send(write("second"));
        node.hold_queue_behind_log();
        assert!(matches!(node.ask(write_of(600)), Outcome::Reply(_)));
    }
}

#[test]
fn late_request_is_refused_as_busy_before_it_is_weighed() {
    let mut node: Solo = Solo::leader(config(1));
    node.set_headroom_of_peers(Some((60 << 20, 60 << 20)));
    node.set_log_space(LogSpace { bytes: 0, grows: false });
    let late = Waiter { tag: 9, client: 1, since: 0, deadline: node.now };
    node.enqueue(late, write("take 9"));
    node.tell([]);
    assert_eq!((node.ends(), node.headroom()), (vec![(9, refused(Refused::Busy))], Some(60 << 20)));
}

#[test]
fn deposed_leader_refuses_its_queue_for_lack_of_a_leader_and_not_of_space() {
    let mut node = scripting();
    node.set_log_space(LogSpace { bytes: 0, grows: true });
    let tag = node.send(write("script a"));
    depose(&mut node);
    assert_eq!(node.ends(), [(tag, refused(Refused::NoLeader))]);
}

#[test]
fn ordinary_write_bypasses_an_empty_queue_although_scripts_can_run() {
    assert_eq!(["a", "script a"].map(|it| scripting().must_queue(&write(it))), [false, true]);
}

/// Another leader may have cut that entry from the log, so its index need never be reached again.
#[test]
fn queue_waits_neither_for_an_entry_of_an_earlier_term_nor_at_a_stop() {
    let mut node = held(config(1));
    node.queue.awaits_entry.term = 0;
    assert!(!node.is_queue_held());
    let mut node = held(config(1));
    node.tell([Event::Stop]);
    assert!(!node.is_queue_held());
}

#[test]
fn fault_ends_the_queued_writes_in_its_own_step() {
    let mut node = Solo::<Shelf>::leader(config(1));
    node.send(write("alien"));
    node.hold_queue_behind_log();
    let queued = node.send(write("push"));
    node.sync();
    assert_eq!(node.ends()[0], (queued, refused(Refused::Stopping)));
}

#[test]
fn text_of_a_script_that_has_to_wait_is_not_sent_in_fragments() {
    let (mut node, effects) = (sender(), "x".repeat(3 * PART));
    node.run_scripts(Box::new(Echo::default()));
    node.send_all([
        (1, write("script toil 2000000")),
        (1, Request::Write(format!("script {effects}").into())),
    ]);
    node.settle();
    assert_eq!(node.items(), format!("toil 2000000,{effects}"));
}
