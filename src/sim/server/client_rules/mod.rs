//! A run that checks the server's guarantees for the path between the log and the clients:
//!
//! | checker | rule | clients |
//! | --- | --- | --- |
//! | `replies` | if a write has run and its client keeps reading, the client gets the reply | `consumers` |
//! | `retries` | a retried `ONCE` reaches its session, or gets an error that means "retry" | `payers` |
//! | `silence` | a client that cannot be served gets an error or is disconnected | `listeners` |
//! | `stale read` | a client that uses a node as its master never reads a stale value | `listeners` |
//!
//! The cluster is one group of a sharded cluster, and `other_group` simulates the second group. All clients
//! keep working while each [`Trouble`] occurs once, in random order. At the end, the first group is removed.

mod consumers;
mod listeners;
mod other_group;
mod payers;

use self::consumers::Consumer;
use self::listeners::{Reader, Subscribers};
use self::other_group::OtherGroup;
use self::payers::Payer;
use super::{MS, Run, SECOND};
use crate::gateway::Options;
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::replica::Request;
use crate::sim::{Checked, ClerkId, Settings, Tally};
use crate::time::Micros;

/// The memory budget in bytes for all clients of a node that is short of memory. It holds about four replies to
/// a consumer.
const SMALL_BUDGET: usize = 256 << 10;

/// The longest time that a client may wait for a message, a stream entry or an error. It covers a request
/// timeout and a few of the node's periodic checks.
const LONGEST_SILENCE: Micros = 9 * SECOND;

/// A disruption that the run applies to one node.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    /// The node reaches its memory limit, and then many consumers connect at once.
    ShortMemory,
    /// An operator sets an option that refuses writes or limits the clients' output buffers.
    StrictOptions,
    PlannedStop,
    HangingDisk,
    Transfer,
    /// The hash slot of a payer's account migrates to the other group.
    Move,
}

struct Scene {
    run: Run,
    /// The node affected by the current disruption. Most clients connect to this node.
    target: NodeId,
    consumers: Vec<Consumer>,
    payers: Vec<Payer>,
    readers: Vec<Reader>,
    subscribers: Subscribers,
    other_group: OtherGroup,
}

pub(super) fn play(seed: u64) -> Checked<Tally> {
    let mut run = Run::with(seed, |_| {
        let mut settings = Settings::new(seed, 3);
        let node = &mut settings.node;
        (node.snapshot_log_bytes, node.segment_bytes, node.raft.trailing_bytes) = (None, 1 << 20, 8 << 20);
        // Use small limits for messages between nodes, so that a reply can be too long for one frame.
        (node.raft.max_entry_bytes, node.raft.max_append_bytes) = (64 << 10, 64 << 10);
        settings
    })?;
    run.is_busy = false;
    let other_group = OtherGroup::join(&mut run)?;
    let (consumers, payers) = (consumers::start(&mut run)?, payers::start(&mut run)?);
    let (readers, subscribers) = (listeners::start(), Subscribers::default());
    let mut scene = Scene { run, target: NodeId(1), consumers, payers, readers, subscribers, other_group };
    use Trouble::{HangingDisk, Move, PlannedStop, ShortMemory, StrictOptions, Transfer};
    let mut troubles = vec![ShortMemory, StrictOptions, PlannedStop, HangingDisk, Transfer, Move];
    while !troubles.is_empty() {
        let next = scene.run.rng.below(troubles.len() as u64) as usize;
        scene.strike(troubles.swap_remove(next))?;
    }
    scene.end().map(|()| scene.run.tally)
}

impl Scene {
    /// Runs all clients and the slot migration for the duration `lasts`.
    fn pass(&mut self, lasts: Micros) -> Checked<()> {
        let (end, run) = (self.run.cluster.now() + lasts, &mut self.run);
        while run.cluster.now() < end {
            self.consumers.iter_mut().for_each(|it| it.act(run, self.target));
            self.payers.iter_mut().try_for_each(|it| it.act(run, self.target))?;
            self.readers.iter_mut().try_for_each(|it| it.act(run))?;
            self.subscribers.act(run)?;
            self.other_group.move_slots(run);
            run.tick()?;
        }
        Ok(())
    }

    fn pass_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Checked<()> {
        let end = self.run.cluster.now() + 3 * super::PATIENCE;
        while !holds(self) {
            if self.run.cluster.now() > end {
                return Err(self.run.violation(format!("silence: {what} did not happen")));
            }
            self.pass(50 * MS)?;
        }
        Ok(())
    }

    fn strike(&mut self, trouble: Trouble) -> Checked<()> {
        let node = self.run.any(&self.run.members());
        self.target = node;
        self.consumers.iter_mut().for_each(Consumer::begin_shift);
        let before = self.run.rng.below(300 * MS);
        self.pass(before)?;
        match trouble {
            Trouble::ShortMemory => {
                self.run.cluster.limit_memory(node, Some(SMALL_BUDGET), false);
                consumers::replace_much_data(&mut self.run, node)?;
                self.run.cluster.limit_memory(node, Some(SMALL_BUDGET), true);
                for is_paused in [true, false] {
                    self.run.cluster.pause_for_memory(node, is_paused);
                    self.pass(SECOND / 2)?;
                }
                self.pass_until("the end of the shift", |it| it.consumers.iter().all(Consumer::is_done))?;
                consumers::crowd(&mut self.run, node)?;
                self.run.cluster.limit_memory(node, None, false);
            }
            Trouble::StrictOptions => {
                let mut options = Options::default();
                let all = [("min-replicas-to-write", "3"), ("client-output-buffer-limit", "normal 32kb 0 0")];
                let (name, value) = self.run.any(&all);
                options.set(name, value).map_err(|what| self.run.violation(what))?;
                self.run.cluster.set_options(node, options);
                self.pass(SECOND)?;
                self.run.cluster.set_options(node, Options::default());
            }
            Trouble::PlannedStop => {
                let drain = self.run.rng.below(300 * MS);
                self.run.cluster.drain_and_stop(node, drain);
                self.pass_until("the end of a stop", |it| !it.run.cluster.is_up(node))?;
                self.run.cluster.start(node)?;
            }
            Trouble::HangingDisk => {
                let lasts = self.run.any(&[SECOND, LONGEST_SILENCE + SECOND]);
                self.run.cluster.machine(node).disk_hangs_until = self.run.cluster.now() + lasts;
                self.pass(lasts)?;
            }
            Trouble::Transfer => {
                let leader = self.run.cluster.leader().unwrap_or(node);
                self.run.cluster.request(leader, Request::Transfer(None));
                self.pass(SECOND)?;
            }
            Trouble::Move => {
                let slot = self.payers[0].slot();
                self.other_group.plan(&mut self.run, slot, slot)?;
                self.pass_until("the end of a move", |it| it.other_group.serves(slot))?;
            }
        }
        self.pass_until("the end of the shift", |it| it.consumers.iter().all(Consumer::is_done))
    }

    /// Checks the final data of consumers and payers. Then removes the group while subscribers are connected,
    /// and checks that they are disconnected.
    fn end(&mut self) -> Checked<()> {
        self.payers.iter_mut().for_each(Payer::retire);
        self.pass_until("the last payment", |it| it.payers.iter().all(Payer::is_done))?;
        self.readers.clear();
        let run = &mut self.run;
        self.consumers.drain(..).try_for_each(|it| it.judge(run))?;
        self.payers.drain(..).try_for_each(|it| it.judge(run, &self.other_group))?;
        listeners::wake_with_a_long_reply(run)?;
        self.pass(100 * MS)?;
        self.other_group.take_over(&mut self.run)?;
        self.subscribers.expect_closed(&mut self.run)
    }
}

impl Run {
    /// Opens a connection whose client reads at most `pace` bytes per 10 ms, or without a limit if `pace` is
    /// `None`.
    fn dial(&mut self, node: NodeId, pace: Option<usize>) -> ClerkId {
        self.clients.adopt(self.cluster.open_paced_socket(node, pace), node)
    }

    /// Sends `lines` as a single call. The reply to the last command is recorded as the reply to the call.
    fn say(&mut self, socket: ClerkId, lines: &[impl AsRef<str>]) {
        self.clients.ask_more(&mut self.cluster, socket, super::pressure::requests(lines));
    }

    fn hang_up(&mut self, socket: ClerkId) {
        self.clients.close(&mut self.cluster, socket);
    }

    /// Returns whether the connection has received all its replies or has been closed.
    fn is_settled_with(&self, socket: ClerkId) -> bool {
        let conversation = self.clients.conversation(socket);
        conversation.is_answered() || !conversation.is_open
    }

    /// Runs a command at a random member until it succeeds, and returns its integer reply.
    fn count(&mut self, line: &str) -> Checked<i64> {
        match self.insist_anywhere(line)? {
            Value::Integer(number) => Ok(number),
            other => Err(self.violation(format!("replies: {line} got {other:?}"))),
        }
    }
}
