//! Watchers that keep a copy of their node's state, and the cases for them and for local reads. Each reply has the
//! position of its write, so a change that is skipped or repeated shows at once.

use std::sync::mpsc::{Receiver, channel};

use quorate_core::clerk::{Call, CallError};
use quorate_core::internal::{Cursor, Feed};
use quorate_core::node::embedded::Freshness;
use quorate_core::replica::{Journaled, Outcome, Refused, Request};
use quorate_core::typed::{decode, encode_checked};

use crate::calls::Op;
use crate::cases::{check, is_done, ready};
use crate::program::{Command, NextCommand, Query, Writes, without_run};
use crate::world::{Ask, Host, Input, World};
use crate::{MS, SECOND};

struct Watcher {
    cursor: Cursor,
    first: Receiver<(Writes, u64)>,
    copy: Option<Writes>,
}

pub struct Watchers {
    feed: Feed,
    all: Vec<Watcher>,
    /// The number of watchers that were told to read the state again.
    missed: usize,
}

impl Default for Watchers {
    fn default() -> Self {
        Self { feed: Feed::new(32 << 10), all: Vec::new(), missed: 0 }
    }
}

impl Watcher {
    /// Applies all changes to the copy. Returns `false` at a gap.
    fn read(&mut self, feed: &mut Feed) -> bool {
        if let Ok((state, index)) = self.first.try_recv() {
            (self.copy, self.cursor.start) = (Some(state), index);
        }
        let Some(copy) = &mut self.copy else { return true };
        while feed.refill(&mut self.cursor) {
            while let Some(change) = self.cursor.pop() {
                let Journaled::Command(_, command, reply) = &change else { return false };
                let command = decode::<NextCommand>(command).expect("a command").into();
                let (Command::Quick(id) | Command::Costly(id, _) | Command::Risky(id, _)) = command;
                let reply = decode(reply).ok().map(without_run);
                // A rehearsal that has panicked has an entry, like any command that has failed.
                if reply.is_none() && matches!(command, Command::Risky(..)) {
                    continue;
                }
                assert_eq!(copy.insert(id, copy.len() + 1), None, "a watcher hears of write {id} twice");
                assert_eq!(reply, Some((copy.len(), false)), "a watcher has missed a write");
            }
        }
        true
    }
}

impl Watchers {
    pub fn read(&mut self) {
        for watcher in Vec::from_iter(self.all.extract_if(.., |it| !it.read(&mut self.feed))) {
            self.feed.close(watcher.cursor);
            self.missed += 1;
        }
    }

    pub fn end(&mut self) {
        std::mem::take(self).read();
    }
}

impl Host {
    pub fn state(&self) -> Option<Writes> {
        self.process.as_ref()?.writes()
    }

    pub fn watch(&mut self) {
        let (Some(process), (sender, first)) = (&mut self.process, channel()) else { return };
        self.watchers.all.push(Watcher { cursor: self.watchers.feed.open(), first, copy: None });
        process.tell(Input::Watch(Box::new(move |state, index| drop(sender.send((state, index))))));
    }

    pub fn publish(&mut self, changes: Vec<Journaled>) {
        if !self.watchers.feed.push(changes) {
            self.tell(Input::Unwatch);
        }
    }

    /// Checks that each copy equals the state, and returns the numbers of copies and of watchers that have met a gap.
    pub fn judge_watchers(&mut self) -> [usize; 2] {
        self.watchers.read();
        let copies = Vec::from_iter(self.watchers.all.iter().filter_map(|it| it.copy.as_ref()));
        let state = self.state().expect("the node is idle");
        assert!(copies.iter().all(|it| **it == state), "a watcher's copy differs");
        [copies.len(), self.watchers.missed]
    }
}

fn write(world: &mut World, host: usize, count: usize) {
    (0..count).for_each(|_| _ = world.call(host, Op::Write(0)));
    world.finish_calls();
    world.run_for(100 * MS);
}

#[test]
fn watcher_goes_on_from_its_state_while_slow_commands_run() {
    check(&["watcher-repeats-changes-of-its-state"], || {
        let (mut world, [leader, follower, _]) = ready(100);
        for cost in [0, 15 * MS].repeat(10) {
            world.call(leader, Op::Write(cost));
            world.run_for(5 * MS);
            world.hosts[follower].watch();
        }
        write(&mut world, leader, 1);
        assert_eq!(world.hosts[follower].judge_watchers(), [20, 0]);
    });
}

#[test]
fn watcher_hears_of_a_repeated_write_once() {
    check(&["watcher-hears-of-a-retry"], || {
        let (mut world, [leader, ..]) = ready(100);
        world.hosts[leader].watch();
        let mut ask = |request| world.finish_order(leader, Ask::Call(Call::Other(request)));
        let Ok(Outcome::SessionOpened(session)) = ask(Request::OpenSession { nonce: "n".into() }) else {
            panic!()
        };
        let command = encode_checked(&Command::Quick(99)).expect("it can be encoded");
        let once = Request::Once { session, seq: 1, ack: 1, command };
        assert_eq!(ask(once.clone()), ask(once));
        assert_eq!(world.hosts[leader].judge_watchers(), [1, 0]);
    });
}

#[test]
fn watcher_is_told_of_an_overflow_and_of_a_snapshot() {
    check(&["overflow-is-skipped-in-silence", "snapshot-is-skipped-in-silence"], || {
        let mut world = World::new(1, |it| it.has_small_files = true);
        (0..2).for_each(|host| world.hosts[host].watch());
        write(&mut world, 0, 1);
        world.hosts[1].cut_until = world.now + 30 * SECOND;
        world.run_for(20 * SECOND);
        (0..5).for_each(|_| write(&mut world, 0, 100));
        world.finish_order(0, Ask::Snapshot).expect("it is saved");
        world.run_for(15 * SECOND);
        assert_eq!([0, 1].map(|host| world.hosts[host].judge_watchers()), [[0, 1]; 2]);
    });
}

#[test]
fn node_that_is_cut_off_answers_local_reads_only_within_their_age() {
    let (mut world, [leader, follower, _]) = ready(100);
    world.hosts[leader].cut_until = world.now + 30 * SECOND;
    write(&mut world, follower, 1);
    world.run_for(2 * SECOND);
    let reads = [5 * SECOND, SECOND].map(|age| world.call(leader, Op::Recent(age)));
    world.finish_calls();
    assert_eq!(reads.map(|it| is_done(&world.calls.all[it])), [true, false]);
    let health = world.node(leader).health();
    assert!(health.to_string().starts_with("not ready: it reaches no leader"), "{health}");
    assert!([health.age, health.last_contact].iter().all(|it| it.is_some_and(|it| it.as_secs() >= 11)));
}

#[test]
fn age_of_a_state_includes_the_way_from_the_leader() {
    check(&["age-counts-from-the-answer"], || {
        let (mut world, [leader, follower, _]) = ready(40 * MS);
        for _ in 0..100 {
            world.call(leader, Op::Write(0));
            world.call(follower, Op::Recent(10 * MS));
            world.run_for(5 * MS);
        }
        world.finish_calls();
        assert!(world.calls.all.iter().all(is_done));
    });
}

#[test]
fn excess_of_slow_local_reads_is_refused_early_and_holds_up_no_other_read() {
    let (mut world, [leader, ..]) = ready(100);
    let query = encode_checked(&Query::Count(20 * MS)).expect("it can be encoded");
    (0..2_000).for_each(|_| _ = world.order(leader, Ask::ReadLocal(query.clone(), Freshness::Any)));
    let other = world.call(leader, Op::Read(0));
    world.run_for(SECOND);
    let is_busy = |it: &&Option<_>| **it == Some(Err(CallError::Refused(Refused::Busy)));
    assert!(is_done(&world.calls.all[other]) && world.calls.orders.iter().filter(is_busy).count() > 1_700);
    world.run_for(5 * SECOND);
    assert!(world.calls.orders.iter().all(|it| is_busy(&it) || matches!(it, Some(Ok(_)))));
    assert!(world.calls.orders.iter().filter(is_busy).count() < 1_800);
}
