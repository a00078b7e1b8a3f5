//! Tests of complete nodes on an in-memory driver. This file holds the helpers that they share.
//!
//! A test whose name starts with `row_NN` covers case NN of `src/core/storage/mod.rs`. A test whose name
//! starts with `trap_NN` covers trap NN of `docs/internals/raft.md`.
//!
//! | file | what it tests |
//! | --- | --- |
//! | `blocked` | blocking requests during failovers, and their memory limit |
//! | `budgets` | work that is split over several steps, and backpressure on writes |
//! | `catch_up` | catching up from a snapshot or from the log on disk |
//! | `chaos` | replies and the log under random faults |
//! | `chunks` | large replies that are streamed in chunks |
//! | `disks` | stalled and full disks |
//! | `divergence` | digests that differ, and the verdict that a node stores |
//! | `failovers` | client requests while the leader or a connection to it fails |
//! | `formation` | the formation of a cluster, and restarts |
//! | `halts` | halts and shutdowns, and the requests that they end |
//! | `installs` | installing a snapshot with little memory, or in a directory of an older format |
//! | `lone` | no tests: a single node whose peer, disk and clock a test plays |
//! | `long_requests` | requests that are too long for one log entry |
//! | `membership` | adding and removing members, and leadership transfers |
//! | `memory` | how much log stays in memory, and memory pressure |
//! | `overload` | more writes than the nodes may have in flight |
//! | `priorities` | election priorities |
//! | `promises` | detection of rolled-back and copied data directories |
//! | `reads` | the order of a connection's reads, and read forwarding |
//! | `receipts` | flow control for the replies to forwarded requests |
//! | `rejections` | wiped disks, other clusters, strangers and malformed frames |
//! | `rig` | no tests: one node whose peers a test plays, for `belonging/`, `network/` and `repair/` |
//! | `routing` | the way of a request to the leader and back, and refusals within a pipeline |
//! | `scripts` | long-running scripts |
//! | `shortage` | a member that lacks the memory for what the others have committed |
//! | `snapshots` | corrupt, missing and superseded snapshot files |
//! | `steps` | what a single step does besides its event: timers, housekeeping and changes of role |
//! | `upgrade` | upgrades of the cluster version |
//! | `world` | no tests: the in-memory driver that all of them use |

mod blocked;
mod budgets;
mod catch_up;
mod chaos;
mod chunks;
mod disks;
mod divergence;
mod failovers;
pub(super) mod formation;
mod halts;
mod headroom;
mod installs;
pub(super) mod lone;
mod long_requests;
mod membership;
mod memory;
mod overload;
mod priorities;
mod promises;
mod reads;
mod receipts;
mod rejections;
pub(super) mod rig;
mod routing;
mod scripts;
mod shortage;
mod snapshots;
mod steps;
mod upgrade;
mod world;

use bytes::Bytes;

use self::world::World;
use super::{Action, Actions, Config, Event, Fault, Node, Phase, Situation};
use crate::codec::forward::Forwarded;
use crate::codec::peer::PeerMessage;
use crate::raft::{DiskId, LogId, Message, NodeId, Role, SnapshotId, SnapshotProgress};
use crate::replica::{Garbage, Outcome, Refused, Request, StateKind, StateMachine};
use crate::storage::FileName;
use crate::time::Now;

/// Runs `test` twice: it must pass normally, and fail while the planted bug named `bug` is enabled.
fn holds_only_without(bug: &'static str, test: fn()) {
    test();
    crate::planted::assert_fails(bug, test);
}

/// Fills the disk of `follower`, then commits more writes so that the follower lags behind the leader.
fn fill_disk(world: &mut World, leader: u64, follower: u64) {
    world.machine(follower).disk.full = true;
    while !world.node(follower).gauges().is_disk_full() {
        world.write_through(leader, &[b'a'; 30 << 10]);
        world.run_for(100_000);
    }
    (0..3).for_each(|_| _ = world.write_through(leader, &[b'a'; 100 << 10]));
}

fn reply(text: &str) -> Outcome {
    Outcome::Reply(Bytes::copy_from_slice(text.as_bytes()))
}

/// Returns a cluster of three that compacts its log after 4 KiB and sends snapshots in chunks of 256 bytes.
fn compacting() -> World {
    let mut world = World::new(3);
    for id in 1..=3 {
        let config = &mut world.machine(id).config;
        config.snapshot_log_bytes = Some(4 << 10);
        config.raft.trailing_bytes = 0;
        config.raft.snapshot_chunk_bytes = 256;
    }
    (1..=3).for_each(|id| world.start(id));
    world.settle();
    world
}

/// Returns a cluster of three whose snapshot threshold of 4 KiB limits replay time instead of log size. The log
/// on disk may therefore grow to eight times 4 KiB.
fn compacting_by_restart() -> World {
    let mut world = World::new(3);
    for id in 1..=3 {
        world.machine(id).config.snapshot_log_bytes = Some(4 << 10);
        world.start(id);
        world.machine(id).node.as_mut().expect("it runs").situation.options.entry_cost = Some(0);
    }
    world.settle();
    world
}

fn grow(world: &mut World, leader: u64) {
    for _ in 0..200 {
        world.write_through(leader, b"a command of some length, so that the log grows");
    }
    world.run_for(1_000_000);
    assert!(world.node(leader).status().counters.snapshots_saved > 0);
}

/// Returns a cluster that has saved snapshots and compacted its logs, with the ids of its leader and of a
/// follower.
fn compacted() -> (World, u64, u64) {
    let mut world = compacting();
    let leader = world.leader();
    grow(&mut world, leader);
    let follower = world.follower();
    assert!(world.node(follower).status().counters.snapshots_saved > 0);
    (world, leader, follower)
}

fn run_until_alike(world: &mut World, a: u64, b: u64) {
    world.run_until(20_000_000, |world| world.node(a).status().digest == world.node(b).status().digest);
}

/// Returns a cluster, its leader, and a crashed follower that lags so far behind that it needs a snapshot.
fn left_behind() -> (World, u64, u64) {
    let mut world = compacting();
    let away = world.follower();
    world.crash(away);
    world.run_for(1_000_000);
    let leader = world.leader();
    grow(&mut world, leader);
    (world, leader, away)
}

/// Like `left_behind`, but the lagging follower has just been restarted and is about to receive a snapshot.
fn catching_up() -> (World, u64, u64) {
    let (mut world, leader, away) = left_behind();
    world.start(away);
    (world, leader, away)
}

fn count_of(world: &mut World, id: u64, job: &str) -> usize {
    world.machine(id).jobs_done.iter().filter(|name| **name == job).count()
}

impl<S: StateMachine> Node<S> {
    /// Returns a node that has not asked for anything yet.
    pub(in crate::node) fn unstarted(config: Config, now: Now) -> Self {
        Self::blank(Situation::new(config, now, StateKind::<S>::of_type()), StateKind::of_type())
    }

    /// Takes what the rooms have asked of the driver outside a step.
    pub(in crate::node) fn take_actions(&mut self) -> Actions<S> {
        let mut actions = Actions::new();
        self.out.swap(&mut actions);
        actions
    }
}
