//! The event loop: a single thread that polls all sockets and steps the node once per turn (loop iteration).
//!
//! A node is one process with one event loop and a few helper threads. Only the loop serves the client and peer
//! sockets and uses the [`Node`](quorate::node::Node). Everything that may take long runs on a helper thread.
//!
//! # One turn of the loop, in order
//!
//! 1. **Sleep** until a socket is ready, a thread wakes the loop, or the next timer of the node, a client or a
//!    link expires. If work is left from the last turn, the poll does not wait. When requests follow each other
//!    quickly, a leader busy-polls briefly before it sleeps ([`Settings::busy_poll`]).
//! 2. **Read.** Accept new connections, and read a limited number of bytes from each ready socket, so that no
//!    peer and no client can starve the others. A socket with more data stays in a list for the next turn.
//!    Frames from other nodes become events immediately. Bytes from clients go to their
//!    [`Connection`](quorate::gateway::Connection)s. Then collect the results of the disk threads.
//! 3. **Read the clock,** after all input that may have been waiting in a socket. This order keeps a loop that
//!    was stalled from mistaking its own stall for a silent leader.
//! 4. **Step** the client connections, and add their requests to the batch of events. If the node's wake-up
//!    time had passed before the poll, add `Wake` at the end. Then step the node once with the whole batch.
//!    Slow commands are recorded ([`timed`](crate::timed)).
//! 5. **Perform** the actions: log batches go to the log thread, jobs to the job threads, frames to the queues
//!    of their links, and replies through the client connections to their output buffers.
//! 6. **Flush:** one vectored write for each link, and one write for each client with output. Whatever does not
//!    fit waits until the socket is writable. With `io_uring`, many clients share one system call for their
//!    writes and their reads (`clients/ring`).
//!
//! A single write therefore takes three turns on the leader: one for the request, one for the follower's
//! response, and one for the leader's own fsync. Each turn has one poll, and one read and one write for each
//! socket involved. Under load, all requests of a turn share this cost.
//!
//! # Threads
//!
//! | thread | work | reason |
//! | --- | --- | --- |
//! | main | runs the loop | |
//! | [`log`](quorate_files::internal::log_lane) | writes and fsyncs the log; all waiting batches share one fsync | a stalled disk does not stall the loop |
//! | [`jobs`](quorate_files::internal::job_lane) | loads the newest snapshot at startup; then creates spare segments, and reads and writes snapshot chunks | recovery does not wait for the snapshot, and the log does not wait for other files |
//! | [`snapshots`](quorate_files::internal::job_lane) | runs recovery; loads snapshots, and saves them in the background | nothing waits for a snapshot |
//! | `garbage` | frees large values | the loop does not wait for the freeing, and the freeing does not wait for a snapshot |
//! | `reclaim` | frees the disk space of deleted files in small steps | the log's fsyncs do not wait behind a large deletion |
//! | `history` | removes old history, and measures the free disk space | a file system may take long to answer |
//! | `resolver` | resolves the host names of other nodes, if there are any | a slow name server stalls nothing |
//! | `handshakes` | performs TLS handshakes; one thread for clients and one for peers | thousands of new clients do not delay heartbeats |
//! | `certificates` | reloads certificates that have changed | the loop never opens these files |
//! | `gossip` | sends a leader's gossip messages to one other group, or migrating keys to their target | a dead group delays nothing else |
//! | `backup` | serializes a view of the state for `SNAPSHOT READ` | the loop only copies the chunks |
//! | `script` | runs one long script on a fork (copy) of the state | reads and heartbeats continue |
//! | `task`, `encode` | runs one heavy entry or query; encodes one long command | heartbeats continue |
//! | `http`, `notify` | serves probes and metrics; reports to systemd | they work even if the loop is stuck |
//! | `stderr` | writes the log for operators | a pipe that is not being read stalls nothing |
//!
//! The threads return their results through channels and then wake the loop. Waking costs a system call only if
//! the loop is asleep.
//!
//! # Limits
//!
//! The loop limits the bytes read from one socket per turn; the connections accepted per turn; the number of
//! clients ([`Setup::max_clients`]); the number of links, the bytes queued on each, and the time for
//! connecting, for the first frame and for closing ([`PeerLimits`](crate::peer::PeerLimits)); and the memory of
//! all clients ([`Settings::maxmemory_clients`]). While the node is [congested](Node::is_congested), the loop
//! stops reading from clients that send large commands.
//!
//! # Files
//!
//! | file | purpose |
//! | --- | --- |
//! | `start`, `stop` | builds the loop; performs a graceful shutdown |
//! | `actions` | performs the node's actions |
//! | `sleep/` | decides how long the loop sleeps |
//! | `threads/` | heavy commands, long scripts, backups and gossip, on their own threads |
//! | `orders` | performs driver requests such as `CONFIG SET`, and handles the mailbox's messages |
//! | `health/` | watches the disk and the memory, and reports on them |

mod actions;
mod health;
mod orders;
mod sleep;
mod start;
mod stop;
pub(crate) mod threads;

pub(crate) use start::CreateNode;
pub use start::{End, Setup, StartError};

use std::cell::LazyCell;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use mio::net::TcpListener;
use mio::{Events, Poll, Token};
use quorate::gateway::{self, Commands, Context, Process};
use quorate::internal::methods::*;
use quorate::node::{Actions, Event, Fault, Garbage, Job, Node, Phase};
use quorate::raft::NodeId;
use quorate::replica::StateMachine;
use quorate::storage::DiskBatch;
use quorate::time::{Micros, Millis, Now};

use self::sleep::alarm::Alarm;
use self::sleep::busy_poll::{Awaited, Polling};
use self::sleep::sleep_timer::SleepTimer;
use self::threads::backups::Backups;
use self::threads::mailbox::{Mailbox, Message};
use self::threads::scripts::Scripts;
use crate::acl_file::AclReloader;
use crate::clients::Clients;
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
use quorate_files::internal::job_lane::JobLanes;
use quorate_files::internal::log_lane::{LogLane, SyncTimes, written_bytes};

const WAKEUP: Token = Token(0);
const STOP: Token = Token(1);
const CLIENT_LISTENER: Token = Token(2);
const PEER_LISTENER: Token = Token(3);
const TIMER: Token = Token(4);
/// The first poll tokens for connections. From here on, even tokens belong to peer links and odd tokens to
/// clients.
const FIRST_LINK: usize = 6;
const FIRST_CLIENT: usize = 7;

/// The maximum number of readiness events that one poll returns.
const MAX_EVENTS: usize = 1024;

/// The maximum time that the loop sleeps in one poll, in microseconds.
const MAX_SLEEP: Micros = 1_000_000;

/// Log writes of at least this many bytes go to the log thread before they are sent to peers, because sending
/// them takes longer than waking the thread. Sending first lowers the throughput of sequential 100 KiB writes
/// by 10 %.
const LOG_FIRST_BYTES: usize = 32 << 10;

/// The maximum time per turn of the loop for reading large commands from clients, in microseconds. Longer
/// reading would delay heartbeats.
const READ_TIME: Micros = 10_000;

/// How often the process's memory usage and CPU time are measured, in microseconds.
const MEMORY_AGE: Micros = 1_000_000;

/// The event loop, which owns a node together with its sockets, disk threads and clock.
#[derive(Debug)]
pub struct EventLoop<S: StateMachine> {
    // The poll, timers and clocks.
    poll: Poll,
    sleep_timer: SleepTimer,
    wakeup: Arc<Wakeup>,
    clock: Clock,
    alarm: Alarm,
    now: Now,
    /// The Unix time at which the loop started, in milliseconds.
    started: Millis,
    /// The time at which the last poll returned.
    busy_since: Micros,

    // The node, and the buffers for its events and actions.
    node: Node<S>,
    id: NodeId,
    /// The events for the node's next step.
    events: Vec<Event<S>>,
    actions: Actions<S>,

    // The components that perform the node's actions.
    log: LogLane,
    /// The log writes of the current turn that have not been handed to the log thread yet.
    batches: Vec<DiskBatch>,
    jobs: JobLanes<S>,
    scripts: Scripts,
    post: Option<threads::gossip::Post>,
    peers: Peers,
    clients: Clients,
    /// Reloads the TLS settings and certificates.
    tls_reloader: Option<Arc<TlsReloader>>,
    acl_reloader: Option<Arc<AclReloader>>,

    // Driver requests from clients, and messages and calls from other threads.
    mailbox: Mailbox,
    messages: Receiver<Message>,
    /// The settings that are currently in effect.
    settings: Settings,
    /// Backup requests that have to wait, because a background task has borrowed the state machine.
    awaiting_state: Vec<(quorate::node::RequestId, gateway::DriverRequest)>,
    backups: Backups,
    history: Arc<quorate_files::internal::history::History>,
    commands: &'static Commands,
    /// The calls that other threads of this process have made through a `Handle`.
    calls: Calls,
    /// The request timeout for calls made through a `Handle`.
    request_timeout: Micros,

    // Logging and monitoring.
    stderr: Stderr,
    pulse: health::pulse::Pulse,
    memory: health::memory::Memory,
    /// The process statistics and state that client connections can read, for example for `INFO`.
    process: Process,
    /// The time at which the process's memory usage and CPU time were last measured.
    measured: Option<Micros>,
    /// The HTTP server for probes and metrics. Declared after `calls` so that it is dropped later: dropping
    /// `calls` fails the pending calls, so no probe keeps waiting for a loop that has ended.
    http: Option<Http>,
    notifier: Notifier,
    seen: Seen,

    // Startup and shutdown.
    /// The listener for peers, while the node is still recovering. The socket is bound, but is not polled until
    /// recovery has finished.
    peer_listener: Option<TcpListener>,
    signal: StopSignal,
    stop: Option<gateway::Stop>,
    stopped: bool,
    fault: Option<Fault>,
}

/// The last observed values of state that the loop watches, so that it reacts only once to each change.
#[derive(Debug, Default)]
struct Seen {
    /// The generation counter of the ACL users, which changes whenever the users change.
    users: u64,
    leader: Option<NodeId>,
    full_log: bool,
    no_descriptors: bool,
    stalled_log: bool,
    /// Whether users are defined although the `default` user needs no password.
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
            // Send to peers before writing the log, because replication takes longer than the local fsync.
            // Large entries are the exception: their write starts first, so that the disk works while they are
            // copied to the sockets.
            if written_bytes(&self.batches) >= LOG_FIRST_BYTES {
                self.write_log();
            }
            self.peers.flush(&mut self.events);
            self.write_log();
            self.clients.flush(self.now, &mut self.events);
            while let Some(connection) = self.clients.garbage.pop() {
                self.jobs.discard(Garbage::Leftovers(Box::new(connection)));
            }
            if self.memory.defragmenter.is_due(self.now.mono) {
                self.defragment();
            }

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
        // Only the leader busy-polls. Followers on the same machine would take CPU time away from the leader
        // and the client.
        let limit = if self.node.leads() { micros(self.settings.busy_poll) } else { 0 };
        let awaited = if self.node.gauges().has_requests() { Awaited::Progress } else { Awaited::Request };
        let polling = Polling { awaited, limit };
        let polled = self.sleep_timer.wait(&mut self.poll, readiness, &self.clock, now, time, polling);
        self.wakeup.after_sleep();
        match polled {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns how long the loop may sleep from `now` until the next timer expires, at most `MAX_SLEEP`.
    fn sleep(&self, now: Micros) -> Micros {
        let calls = self.calls.wake_at();
        let due = [
            self.alarm.at(),
            self.peers.wake_at(),
            self.clients.wake_at(),
            calls,
            self.post.as_ref().and_then(|it| it.due),
            self.stop.map(|it| it.wake_at()),
            self.memory.defragmenter.wake_at(),
            self.measure_at(),
        ];
        let until = due.into_iter().flatten().min().map_or(MAX_SLEEP, |at| at.saturating_sub(now));
        until.min(MAX_SLEEP)
    }

    /// Handles readiness events, accepts connections, and reads from sockets and helper threads. Each source
    /// has a limit per turn of the loop.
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
        // This clock reading is used only for timeouts. The clock is read again for the node's step, after all
        // input.
        let now = Now { mono: self.clock.mono(), ..self.now };
        self.busy_since = now.mono;
        for result in [self.peers.accept(now.mono, &mut self.events), self.clients.accept(now, &self.process)]
        {
            if let Err(error) = result {
                self.stderr.warn(format_args!("cannot accept a connection: {error}"));
            }
        }
        self.peers.read(now.mono, &mut self.events);
        self.peers.reached.drain(..).for_each(|address| self.node.reach(&address));
        self.clients.read(&mut self.events, || self.clock.mono() >= now.mono.saturating_add(READ_TIME));
        self.take_from_threads();
    }

    /// Collects the results of the helper threads, and new calls made through a `Handle`.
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
                last_backup: self.backups.last_counted(),
                refused: self.clients.refused,
                past: self.pulse.past.clone(),
                failed_handshakes: [self.clients.failed_handshakes(), self.peers.failed_handshakes()],
            };
            let mut node = self.node.status();
            node.phase = if self.stop.is_some() { Phase::Stopping } else { node.phase };
            Facts {
                node,
                process: self.process.clone(),
                gauges,
                lacks_files: self.node.gauges().lacks_files(),
                not_ready: self.node.gauges().why_not_ready(),
            }
        };
        self.calls.take(now.mono, level, self.request_timeout, facts, &mut self.events);
        self.calls.announce(self.node.role());
    }

    /// Steps the client connections, then steps the node with the whole batch of events, and performs the
    /// resulting actions.
    fn step(&mut self) {
        let now = self.now;
        if self.clients.is_due(now) {
            self.count();
            let context = Context { node: &LazyCell::new(|| self.node.status()), process: &self.process };
            self.clients.wake(now, &context, &mut self.events);
            self.clients.step(now, &context, &mut self.events);
        }
        self.peers.expire(now.mono, &mut self.events);
        self.calls.retry(now.mono, self.node.version().machine, &mut self.events);
        if self.alarm.fires(now.mono) {
            self.events.push(Event::Wake);
            self.check_lanes();
            self.backups.expire(now.mono);
        }
        if self.is_measurement_due() {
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
                // Record commands that take half of the slow log's threshold, because such a command is enough
                // to explain why a client's wait reached the threshold.
                replica.state().set_threshold(self.settings.slowlog_threshold.map(|it| it / 2));
            }
            quorate_files::internal::naming_entry(
                &mut self.node,
                |node| node.step_into(self.now, self.events.drain(..), &mut self.actions),
                |node| node.replica()?.interrupted_entry(),
            );
            let (was_cut_off, was_loading) = (self.process.cut_off, self.process.loading);
            self.process.follow(&self.node);
            // Copy the shard table before waking the clients. A command that waited for loading to finish must
            // not run without the table.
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
            // Apply ACL changes before performing the actions. Otherwise a user who has just lost a permission
            // could still receive pub/sub messages, block again, or have a write sent by the next step.
            if self.process.access.generation() != self.seen.users {
                self.review_users();
            }
            self.jobs.press(self.node.is_spare_pressing(), self.node.is_snapshot_pressing());
            self.perform();
            if have_shards_changed {
                self.notify_clients(|| gateway::Event::Wake);
            }
        }
    }

    /// Reports the commands that were slow in the last step to the slow log, which uses them to explain why
    /// clients waited.
    fn note_slow(&mut self) {
        self.process.slow_log.note_leader_work(self.node.gauges().leader_work());
        let slow = self.node.replica().map(|replica| replica.state().take_slow());
        for command in slow.unwrap_or_default() {
            self.process.slow_log.note_work(self.clock.mono(), command);
        }
    }

    /// Hands the pending log writes to the log thread. Calling fsync on the event loop's thread would be
    /// faster, but a hanging disk would then stall all clients.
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

    /// Updates the process statistics that clients see, for example in `INFO`.
    fn count(&mut self) {
        count(self.now.mono, &mut self.process, &mut self.measured, &self.clients, self.log.times());
    }

    /// Returns a handle through which other threads can call the node.
    pub(crate) fn handle(&self) -> Handle {
        Handle::new(self.calls.inbox(), self.commands)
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
