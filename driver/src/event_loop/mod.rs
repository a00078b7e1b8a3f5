//! The event loop: one thread, one poll, and one step of the node per turn.
//!
//! A node is one process with one event loop and a few helper threads. Only the loop
//! uses sockets and the [`Node`](quorate::node::Node). The threads do everything that may take
//! long.
//!
//! # One turn of the loop, in order
//!
//! 1. **Sleep** until a socket is ready, a thread wakes the loop, or the next deadline of the node,
//!    a client or a link has come. If work is left from the last turn, the poll does not wait.
//!    During a quick exchange, a leader polls for a moment first ([`Settings::busy_poll`]).
//! 2. **Read.** Accept new connections, and read a limited number of bytes from each ready socket,
//!    so that no node and no client can starve the others. A socket with more data stays in a list
//!    for the next turn. Frames of other nodes become events immediately. Bytes of clients go to
//!    their [`Connection`](quorate::gateway::Connection)s. Then collect the results of the disk
//!    threads.
//! 3. **Read the clock** after everything that may have waited in a socket. So a loop that was
//!    paused does not take the pause for silence of its leader.
//! 4. **Step** the client connections, and add their requests to the batch. If the wake-up time had
//!    come before the poll, add `Wake` at the end. Then step the node once with the whole batch.
//!    Commands that take long are recorded ([`timed`](crate::timed)).
//! 5. **Perform** the actions: batches go to the log thread, jobs to the job threads, frames to the
//!    queues of their links, and replies through the client connections to their output buffers.
//! 6. **Flush**: one vectored write for each link, and one write for each client with output. The
//!    rest waits until the socket is writable. Many clients share one system call (`clients/ring`), for
//!    their reads too.
//!
//! So a single write takes three turns of its leader: one for the request, one for the follower's
//! answer, and one for its own disk. Each turn has one poll, and one read and one write for each
//! socket involved. Under load, all requests of a turn share this cost.
//!
//! # Threads
//!
//! | thread | does | why |
//! | --- | --- | --- |
//! | main | the loop | |
//! | [`log`](crate::disk::log_lane) | writes and syncs the log; all waiting batches share one sync | a stalled disk does not stall the loop |
//! | [`jobs`](crate::disk::job_lane) | loads the newest snapshot at the start; then creates spare segments, and reads and writes chunks of snapshots | recovery does not wait for the snapshot, nor the log for other files |
//! | [`snapshots`](crate::disk::job_lane) | recovery; loads snapshots, and saves them at leisure | nothing waits for a snapshot |
//! | `garbage` | frees large data | the loop does not wait for that, nor memory for a snapshot |
//! | `reclaim` | frees the space of removed files in small pieces | the log's syncs do not wait behind it |
//! | `history` | removes old history, and reads the free space | a file system may take long to answer |
//! | `resolver` | resolves the names of other nodes, if there are any | a slow name server stalls nothing |
//! | `handshakes` | TLS handshakes; one thread for clients and one for peers | thousands of new clients delay no heartbeat |
//! | `certificates` | reads certificates that have changed | the loop opens no file |
//! | `gossip` | sends the letters of a leader to one other group | a dead group delays nothing |
//! | `backup` | reads a view of the state for SNAPSHOT READ | the loop only copies the pieces |
//! | `script` | runs one long script on its fork of the state | reads and heartbeats go on |
//! | `task`, `encode` | runs one heavy entry or query; encodes one long command | heartbeats go on |
//! | `http`, `notify` | probes, metrics, and reports to systemd | they answer even if the loop does not |
//! | `stderr` | writes the log for operators | a pipe that nobody reads stalls nothing |
//!
//! The threads return results through channels and wake the loop, which takes a system call only if it
//! sleeps.
//!
//! # Limits
//!
//! These are limited: bytes read from one socket per turn; connections accepted per turn; the number of
//! clients ([`Setup::max_clients`]); the number of links, the bytes that wait on each, and the time for
//! connecting, the first frame and closing ([`PeerLimits`](crate::peer::PeerLimits)); and the memory of all
//! clients ([`Settings::maxmemory_clients`]). The loop stops reading from clients with long input while the
//! node is [congested](Node::is_congested).

mod alarm;
pub(crate) mod backups;
mod busy_poll;
mod disk_health;
mod gossip;
pub(crate) mod mailbox;
mod memory;
mod orders;
mod pulse;
mod scripts;
mod sleep_timer;
mod start;
mod stop;
mod tasks;

pub use start::{End, Setup, StartError};

use std::cell::LazyCell;
use std::io;
use std::slice;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use mio::net::TcpListener;
use mio::{Events, Poll, Token};
use quorate::gateway::{self, Commands, Context, Process, Push};
use quorate::node::{Action, Actions, Event, Fault, Garbage, Job, Node, Phase};
use quorate::raft::NodeId;
use quorate::replica::StateMachine;
use quorate::storage::DiskBatch;
use quorate::time::{Micros, Millis, Now};

use self::alarm::Alarm;
use self::backups::Backups;
use self::busy_poll::{Awaited, Polling};
use self::mailbox::{Mailbox, Message};
use self::scripts::Scripts;
use self::sleep_timer::SleepTimer;
use crate::clients::Clients;
use crate::disk::job_lane::JobLanes;
use crate::disk::log_lane::{LogLane, SyncTimes, written_bytes};
use crate::handle::{Calls, Facts, Gauges, Handle};
use crate::monitor::{Http, Notifier};
use crate::os::clock::{Clock, micros};
use crate::os::process;
use crate::os::signals::StopSignal;
use crate::os::stderr::Stderr;
use crate::os::wakeup::Wakeup;
use crate::peer::Peers;
use crate::settings::Settings;
use crate::timed::Timed;
use crate::tls::TlsReloader;

const WAKEUP: Token = Token(0);
const STOP: Token = Token(1);
const CLIENT_LISTENER: Token = Token(2);
const PEER_LISTENER: Token = Token(3);
const TIMER: Token = Token(4);
/// Even tokens from here on are links between peers, odd ones clients.
const FIRST_LINK: usize = 6;
const FIRST_CLIENT: usize = 7;

/// Most readiness events of one poll.
const MAX_EVENTS: usize = 1024;

/// The longest sleep, in microseconds.
const MAX_SLEEP: Micros = 1_000_000;

/// From this size on, a write goes to the log thread before it is sent to peers, because sending takes longer
/// than waking the thread. The other order costs single writes of 100 KiB a tenth of their rate.
const LOG_FIRST_BYTES: usize = 32 << 10;

/// The time per turn for reading long commands, which delays heartbeats. Microseconds.
const READ_TIME: Micros = 10_000;

/// How often the process's memory and processor time are measured, in microseconds.
const MEMORY_AGE: Micros = 1_000_000;

/// A node with its sockets, disk threads and clock.
#[derive(Debug)]
pub struct EventLoop<S: StateMachine> {
    // Sleep and time.
    poll: Poll,
    sleep_timer: SleepTimer,
    wakeup: Arc<Wakeup>,
    clock: Clock,
    alarm: Alarm,
    now: Now,
    /// The Unix time of the start.
    started: Millis,
    /// When the last poll ended.
    busy_since: Micros,

    // The node.
    node: Node<S>,
    id: NodeId,
    /// The events for the node's next step.
    events: Vec<Event<S>>,
    actions: Actions<S>,

    // What performs its actions.
    log: LogLane,
    /// This turn's writes to the log.
    batches: Vec<DiskBatch>,
    jobs: JobLanes<S>,
    scripts: Scripts,
    post: Option<gossip::Post>,
    peers: Peers,
    clients: Clients,
    /// Reloads the settings of TLS.
    tls_reloader: Option<Arc<TlsReloader>>,

    // Orders and calls.
    mailbox: Mailbox,
    messages: Receiver<Message>,
    /// The settings in force.
    settings: Settings,
    /// Orders that wait until a task has returned the state.
    awaiting_state: Vec<(quorate::node::RequestId, gateway::Order)>,
    backups: Backups,
    history: Arc<crate::disk::history::History>,
    commands: &'static Commands,
    /// Calls from other threads of this process.
    calls: Calls,
    /// The request timeout of those calls.
    request_timeout: Micros,

    // Reports.
    stderr: Stderr,
    pulse: pulse::Pulse,
    memory: memory::Memory,
    /// What clients see of the process.
    process: Process,
    /// When its memory and processor time were read.
    measured: Option<Micros>,
    /// Dropped after `calls`, so that no probe waits for a loop that has ended.
    http: Option<Http>,
    notifier: Notifier,
    seen: Seen,

    // Start and stop.
    /// Bound, but not polled until the node has recovered.
    peer_listener: Option<TcpListener>,
    signal: StopSignal,
    stop: Option<gateway::Stop>,
    stopped: bool,
    fault: Option<Fault>,
}

/// What the loop has already reacted to.
#[derive(Debug, Default)]
struct Seen {
    /// The generation of the users.
    users: u64,
    leader: Option<NodeId>,
    full_log: bool,
    stalled_log: bool,
    /// The user `default` needs no password.
    open_default: bool,
}

impl<S> EventLoop<Timed<S>>
where
    S: StateMachine,
    Job<Timed<S>>: Send,
    Garbage<Timed<S>>: Send,
{
    /// Runs until the process is asked to stop or the node halts. Calls `ready` once, when clients
    /// and other nodes can connect.
    #[inline(never)]
    pub fn run(&mut self, ready: impl FnOnce()) -> Result<End, StartError> {
        let mut ready = Some(ready);
        let mut readiness = Events::with_capacity(MAX_EVENTS);
        loop {
            self.wait(&mut readiness)?;
            self.read(&readiness);
            self.now = self.clock.now();
            self.step();
            // Peers come first, because replication takes longer than the local sync. Long entries are the
            // exception: the disk can work while the sockets copy them.
            if written_bytes(&self.batches) >= LOG_FIRST_BYTES {
                self.write_log();
            }
            self.peers.flush(&mut self.events);
            self.write_log();
            self.clients.flush(self.now, &mut self.events);

            if let Some(fault) = self.fault.take() {
                return Ok(End::Halted(fault));
            }
            if self.stop.is_some() && self.advance_stop() {
                return Ok(End::Stopped);
            }
            if self.peer_listener.is_some() && self.node.status().phase == Phase::Recovering {
                self.check_disk_space();
            } else if self.peer_listener.is_some() {
                self.listen()?;
                if let Some(ready) = ready.take() {
                    ready();
                }
            }
        }
    }

    /// Sleeps until there is something to do.
    fn wait(&mut self, readiness: &mut Events) -> io::Result<()> {
        self.wakeup.before_sleep();
        self.take_from_threads();
        let busy = !self.events.is_empty() || self.peers.has_work() || self.clients.has_work();
        if !busy {
            self.peers.prepare();
        }
        let now = self.clock.mono();
        let time = if busy { 0 } else { self.sleep(now) };
        self.alarm.begin_poll(now);
        self.process.busy_us += now.saturating_sub(self.busy_since);
        // Followers on the leader's machine would take the processors from it and from the client.
        let limit = if self.node.leads() { micros(self.settings.busy_poll) } else { 0 };
        let awaited = if self.node.has_requests() { Awaited::Progress } else { Awaited::Request };
        let polling = Polling { awaited, limit };
        let polled = self.sleep_timer.wait(&mut self.poll, readiness, &self.clock, now, time, polling);
        self.wakeup.after_sleep();
        match polled {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
            _ => Ok(()),
        }
    }

    /// The time from `now` to the next deadline.
    fn sleep(&self, now: Micros) -> Micros {
        let calls = self.calls.wake_at();
        let due = [
            self.alarm.at(),
            self.peers.wake_at(),
            self.clients.wake_at(),
            calls,
            self.post.as_ref().and_then(|it| it.due),
            self.stop.map(|it| it.wake_at()),
        ];
        let until = due.into_iter().flatten().min().map_or(MAX_SLEEP, |at| at.saturating_sub(now));
        until.min(MAX_SLEEP)
    }

    /// Reads from sockets, threads and signals, each up to its limit per turn.
    fn read(&mut self, readiness: &Events) {
        for event in readiness {
            match event.token() {
                WAKEUP | TIMER => {}
                STOP => self.on_stop_signal(),
                CLIENT_LISTENER => self.clients.listener_ready(),
                PEER_LISTENER => self.peers.listener_ready(),
                Token(t) if t % 2 == FIRST_LINK % 2 => self.peers.on_ready((t - FIRST_LINK) / 2, event),
                Token(t) => self.clients.on_ready((t - FIRST_CLIENT) / 2, event),
            }
        }
        // This time is for deadlines only. The step reads the clock again, after all input.
        let now = Now { mono: self.clock.mono(), ..self.now };
        self.busy_since = now.mono;
        for result in [self.peers.accept(now.mono, &mut self.events), self.clients.accept(now, &self.process)]
        {
            if let Err(error) = result {
                self.stderr.warn(format_args!("cannot accept a connection: {error}"));
            }
        }
        self.peers.read(now.mono, &mut self.events);
        self.clients.read(&mut self.events, || self.clock.mono() >= now.mono.saturating_add(READ_TIME));
        self.take_from_threads();
    }

    /// Collects what other threads have finished.
    fn take_from_threads(&mut self) {
        if !self.wakeup.was_notified() {
            return;
        }
        while let Ok(message) = self.messages.try_recv() {
            self.now = self.clock.now();
            self.receive(message);
        }
        let now = Now { mono: self.clock.mono(), ..self.now };
        self.peers.take_from_threads(now.mono, &mut self.events);
        if let Err(error) = self.clients.add_after_handshakes(now, &self.process) {
            self.stderr.warn(format_args!("cannot accept a connection: {error}"));
        }
        while let Some(done) = self.log.try_next() {
            self.events.push(Event::DiskDone { batch: done.batch, result: done.result });
        }
        if let Some(cause) = self.jobs.take_panic() {
            std::panic::resume_unwind(cause);
        }
        while let Some(report) = self.jobs.try_next_report() {
            self.events.push(Event::JobDone(*report.job));
            self.events.extend(report.free_bytes.map(Event::DiskFree));
        }
        let level = self.node.version().machine;
        let facts = || {
            count(now.mono, &mut self.process, &mut self.measured, &self.clients, self.log.times());
            let gauges = Gauges {
                started: self.started,
                last_backup: self.backups.last_finished(),
                refused: self.clients.refused,
                past: self.pulse.past.clone(),
                failed_handshakes: [self.clients.failed_handshakes(), self.peers.failed_handshakes()],
            };
            let mut node = self.node.status();
            node.phase = if self.stop.is_some() { Phase::Stopping } else { node.phase };
            Facts { node, process: self.process.clone(), gauges }
        };
        self.calls.take(now.mono, level, self.request_timeout, facts, &mut self.events);
        self.calls.announce(self.node.role());
    }

    /// Steps the connections, then the node with the whole batch, then performs what it asks for.
    fn step(&mut self) {
        let now = self.now;
        if self.clients.is_due(now) {
            self.count();
            let context = Context { node: &LazyCell::new(|| self.node.status()), process: &self.process };
            self.clients.step(now, &context, &mut self.events);
            self.clients.wake(now, &context, &mut self.events);
        }
        self.peers.expire(now.mono, &mut self.events);
        self.calls.retry(now.mono, self.node.version().machine, &mut self.events);
        if self.alarm.fires(now.mono) {
            self.events.push(Event::Wake);
            self.check_lanes();
            self.backups.expire(now.mono);
        }
        if now.mono >= self.memory.due {
            self.measure_memory();
            self.log_memory();
        }
        if self.is_pulse_due() {
            self.take_pulse();
        }
        self.step_node();
        if self.process.shard_table().is_some() {
            self.step_gossip();
        }
        if self.clients.has_notices() {
            let context = Context { node: &LazyCell::new(|| self.node.status()), process: &self.process };
            self.clients.relay(self.now, &context, &mut self.events);
        }
        if self.clients.has_orders() || !self.awaiting_state.is_empty() {
            self.perform_orders();
        }
        if self.process.access.generation() != self.seen.users {
            self.review_users();
        }
    }

    fn step_node(&mut self) {
        if !self.events.is_empty() {
            if let Some(replica) = self.node.replica() {
                // Half of a wait is enough to be its cause.
                replica.state().set_threshold(self.settings.slowlog_threshold.map(|it| it / 2));
            }
            self.node.step_into(self.now, self.events.drain(..), &mut self.actions);
            let (was_cut_off, was_loading) = (self.process.cut_off, self.process.loading);
            self.process.follow(&self.node);
            // A waiting command must not see the end of the loading without the table of shards.
            let have_shards_changed = self.follow_store();
            if was_loading && !self.process.loading {
                self.notify_clients(|| gateway::Event::Wake);
            }
            if self.process.cut_off && !was_cut_off {
                self.stderr.warn(
                    "no leader can be reached: clients are sent to other nodes; 'quorate status' shows why",
                );
                self.notify_clients(|| gateway::Event::Wake);
            }
            self.clients.hold_long_input(self.node.is_congested());
            self.note_slow();
            self.calls.announce(self.node.role());
            if let Some(new) = self.node.leader()
                && let Some(old) = self.seen.leader.replace(new).filter(|old| *old != new)
            {
                let messages = self.process.switch_master(&self.node.status(), old, new);
                self.events.extend(messages.into_iter().map(|message| Event::Announce(message.into())));
            }
            // Before a user who has just lost a right gets messages, or waits again.
            let has_listeners = || !self.node.audience().is_empty() || self.node.blocked_clients() > 0;
            if self.process.access.generation() != self.seen.users && has_listeners() {
                self.review_users();
            }
            self.jobs.press(self.node.is_spare_pressing(), self.node.is_snapshot_pressing());
            self.perform();
            if have_shards_changed {
                self.notify_clients(|| gateway::Event::Wake);
            }
        }
    }

    /// Tells the slow log what has kept the state machine busy in the last step.
    fn note_slow(&mut self) {
        self.process.slow_log.note_leader_work(self.node.leader_work());
        let slow = self.node.replica().map(|replica| replica.state().take_slow());
        for command in slow.unwrap_or_default() {
            self.process.slow_log.note_work(self.clock.mono(), command);
        }
    }

    /// Performs the actions of a step. The events that they cause go into the next turn's batch.
    fn perform(&mut self) {
        let replies = self.actions.iter().any(|action| matches!(action, Action::Reply { .. }));
        if replies {
            // The latency of the replies includes the step.
            self.now = self.clock.now();
            self.count();
        }
        let (now, events) = (self.now, &mut self.events);
        let context = Context { node: &LazyCell::new(|| self.node.status()), process: &self.process };
        for action in self.actions.drain() {
            match action {
                Action::Log(batch) => {
                    self.jobs.logged(written_bytes(slice::from_ref(&batch)));
                    self.batches.push(batch);
                }
                Action::Job(job) => self.jobs.submit(job),
                Action::RunScript(script) => {
                    self.process.note_long_script(&script, self.now.mono);
                    let limits = (self.settings.script_timeout, self.memory.memory_budget.request());
                    self.scripts.start(*script, limits, &self.process, &self.mailbox)
                }
                Action::RunTask(task) => tasks::start("task", &self.mailbox, || Message::Task(task.run())),
                Action::Dial { peer, address } => self.peers.dial(now.mono, peer, address, events),
                Action::Send { link, frame } => self.peers.send(link, frame, events),
                Action::CloseLink { link } => self.peers.close(now.mono, link, events),
                Action::Reply { request, outcome } if Calls::have(request) => {
                    self.calls.answer(now.mono, request, outcome, events);
                }
                Action::Reply { request, outcome } => {
                    self.clients.reply(now, request, outcome, &context, events);
                }
                Action::Deliver { to, delivery } => {
                    self.clients.deliver(now, &to, &Push::new(*delivery), events)
                }
                Action::Dismiss { connection } => {
                    self.clients.notify(now, connection, gateway::Event::Kill, &context, events)
                }
                Action::Invalidate { connection, keys } => {
                    self.clients.notify(now, connection, gateway::Event::Invalidate(keys), &context, events)
                }
                Action::WakeAt(at) => self.alarm.set(at),
                Action::Discard(garbage) => self.jobs.discard(garbage),
                Action::Note(note) => self.stderr.note(note.0),
                Action::Warn(note) => self.stderr.warn(note.0),
                Action::Stopped => self.stopped = true,
                Action::Halt(fault) => self.fault = Some(fault),
                // An unknown action of a newer library. Ignoring it could break the library's guarantees.
                _ => {
                    self.fault = Some(Fault::Directory(
                        "the library requests an action that this driver does not support".into(),
                    ))
                }
            }
        }
        self.clients.after_replies(now, events);
        if replies || !self.batches.is_empty() || self.node.has_requests() {
            self.jobs.served();
        }
    }

    /// Hands the log's writes to its thread. A sync on this one would be quicker, and stop all clients if it hung.
    fn write_log(&mut self) {
        self.batches.drain(..).for_each(|batch| self.log.submit(batch));
    }

    #[cold]
    fn listen(&mut self) -> io::Result<()> {
        if let Some(peer) = self.peer_listener.take() {
            self.peers.listen(peer, PEER_LISTENER)?;
        }
        Ok(())
    }

    #[cold]
    fn notify_clients(&mut self, event: fn() -> gateway::Event) {
        let context = Context { node: &LazyCell::new(|| self.node.status()), process: &self.process };
        self.clients.notify_all(self.now, event, &context, &mut self.events);
    }

    /// Updates the figures that clients see of the process.
    fn count(&mut self) {
        count(self.now.mono, &mut self.process, &mut self.measured, &self.clients, self.log.times());
    }

    /// Calls the node from other threads.
    pub(crate) fn handle(&self) -> Handle {
        Handle::new(self.calls.inbox(), self.commands)
    }

    /// The node's number.
    pub fn id(&self) -> NodeId {
        self.id
    }
}

fn count(
    now: Micros,
    process: &mut Process,
    measured: &mut Option<Micros>,
    clients: &Clients,
    syncs: &SyncTimes,
) {
    clients.count(process);
    process.direct_io = syncs.was_direct();
    (process.log_syncs, process.log_sync_us, process.log_sync_max_us) =
        (syncs.count(), syncs.total_us(), syncs.max_us());
    if measured.is_none_or(|at| now.saturating_sub(at) >= MEMORY_AGE) {
        *measured = Some(now);
        process::measure(process);
        process.command_stats.sample(now);
    }
}
