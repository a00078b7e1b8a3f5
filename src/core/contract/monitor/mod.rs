//! Follows the events and actions of one node, and finds the mistakes of its driver.
//!
//! Each action that needs an answer opens a debt, and the matching event settles it. The monitor accuses a driver
//! only of what no slow disk or stalled process could explain, unless the test sets a timeout.
//!
//! * `observed.rs` says what each event and action of the four layers means for the monitor.
//! * `log.rs` follows the log's writes from the action, through the disk, to the report.
//! * `jobs.rs` counts the fsyncs of jobs, and `clock.rs` compares the two clocks.

mod clock;
mod jobs;
mod log;
mod observed;

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

pub use observed::{AnyAction, AnyEvent};

use super::rule::require;
use super::{Rule, Violation};
use crate::node::LinkId;
use crate::node::embedded::Embedded;
use crate::raft::{LogIndex, Message, NodeId, PersistId, SnapshotId, Term};
use crate::replica::StateMachine;
use crate::storage::{DiskOp, DiskResult};
use crate::time::{Micros, Now};

/// How long a driver may go on stepping without a `Wake` that is due. Timers are coarse, and may wait in a queue.
const GRACE: Micros = 1_000_000;

/// The most that the time between two steps counts towards `GRACE`, because the process may have stalled.
const LONGEST_GAP: Micros = GRACE / 4;

/// The number of closed links whose ids are remembered.
const CLOSED_LINKS: usize = 1024;

/// Checks that a driver of a `Raft`, a `Replica`, a `Node` or an `Embedded` follows the I/O contract.
///
/// Create a monitor for each start of a node, and call it before and after every step. Also show it the actions of
/// `Raft::start` or `Node::new`. The monitor does no I/O, and changes nothing in the node. It checks nothing more once
/// the node has halted or stopped. Discard it after its first violation.
///
/// ```
/// use quorate_core::contract::Monitor;
/// use quorate_core::raft::{Action, Config, DiskId, Event, NodeId, Raft, Recovered, testing};
/// use quorate_core::time::Now;
///
/// let (now, formed) = (Now::new(0, 0), Recovered::formed(DiskId(1), &testing::configuration(&[1], &[])));
/// let mut raft = Raft::new(Config::new(NodeId(1), 42), formed, now)?;
/// let mut monitor = Monitor::new().watch_disk();
/// monitor.after_step(&raft.start(now));
///
/// let mut events = vec![Event::Campaign];
/// while let Some(event) = events.pop() {
///     monitor.before_step(now, [&event])?;
///     let actions = raft.step(now, event);
///     monitor.after_step(&actions);
///     for action in actions {
///         if let Action::Persist(write) = action {
///             monitor.written(write.id)?; // after your write
///             monitor.synced(); // after your fsync
///             events.push(Event::Persisted { id: write.id });
///         }
///     }
/// }
/// monitor.check_idle(now)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Default)]
pub struct Monitor {
    timeout: Option<Micros>,
    now: Option<Micros>,
    has_ended: bool,
    wake_at: Option<Micros>,
    /// For how long steps have gone without a `Wake` that is due.
    overdue: Micros,
    /// Whether the current batch has had a `Wake`.
    is_woken: bool,
    clocks: clock::Clocks,
    log: log::Log,
    jobs: jobs::Jobs,
    /// The unanswered work other than log writes, oldest first, with the time at which it was asked for.
    debts: Vec<(Debt, Option<Micros>)>,
    open_links: BTreeSet<LinkId>,
    closed_links: BTreeSet<LinkId>,
    /// The newest acknowledgement and the newest vote that the core has sent.
    acknowledged: (Term, LogIndex),
    voted: Term,
}

/// Work that the driver must answer. The variants have the names of their actions, which a violation prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Debt {
    Job(&'static str),
    RunTask,
    Dial(NodeId),
    CloseLink(LinkId),
    SaveSnapshot,
    WriteSnapshotChunk { snapshot: SnapshotId, end: u64 },
    InstallSnapshot(SnapshotId),
    ReadEntries { to: NodeId, from: LogIndex },
}

impl Debt {
    const fn rule(self) -> Rule {
        if matches!(self, Self::Dial(_)) { Rule::EndDials } else { Rule::ReportOnce }
    }
}

impl Monitor {
    /// Creates a monitor that sees only events and actions, and lets work take any time.
    pub fn new() -> Self {
        Self::default()
    }

    /// Also checks that each write of the log is performed in order, and is durable before it is reported.
    ///
    /// Events cannot show that, so your disk code must say what it does: with [`written`](Self::written) and
    /// [`synced`](Self::synced) for a `Persist`, or with [`performed`](Self::performed) for a `Log`. A disk thread
    /// can share the monitor through a mutex, or send these facts through the channel of its results.
    #[must_use]
    pub const fn watch_disk(mut self) -> Self {
        self.log.is_watched = true;
        self
    }

    /// Treats a result or a wake-up as lost once it is `micros` late. Choose a time that no disk work and no stall
    /// reaches in your test. Without a timeout, use [`check_idle`](Self::check_idle) to find lost results.
    #[must_use]
    pub const fn timeout(mut self, micros: Micros) -> Self {
        self.timeout = Some(micros);
        self
    }

    /// Checks the time and the `events` with which you are about to step a `Raft`, a `Replica` or a `Node`.
    pub fn before_step<'a, E: AnyEvent + 'a>(
        &mut self,
        now: Now,
        events: impl IntoIterator<Item = &'a E>,
    ) -> Result<(), Violation> {
        self.check_step(now, false, events)
    }

    /// Like [`before_step`](Self::before_step), for the input that waits in an embedded `node`.
    pub fn before_embedded_step<S: StateMachine, T>(
        &mut self,
        now: Now,
        node: &Embedded<S, T>,
    ) -> Result<(), Violation> {
        let (events, wake_at, is_woken) = node.queued_input();
        wake_at.into_iter().for_each(|at| self.ask_wake(at));
        let result = self.check_step(now, is_woken, events.iter().filter(|it| observed::is_result(it)));
        // The step may move the time, and no action will tell.
        self.wake_at = None;
        result
    }

    /// Notes the `actions` of a step. Call this before you perform any of them.
    pub fn after_step<'a, A: AnyAction + 'a>(&mut self, actions: impl IntoIterator<Item = &'a A>) {
        actions.into_iter().for_each(|action| action.note(self));
    }

    /// Notes that your log store has written the `Persist` with this `id`, which need not be durable yet.
    pub fn written(&mut self, id: PersistId) -> Result<(), Violation> {
        self.log.written(id)
    }

    /// Notes that an fsync has succeeded, which makes all that was [`written`](Self::written) durable.
    pub const fn synced(&mut self) {
        self.log.synced();
    }

    /// Notes the `result` of an operation of a `Log` batch or of a `Job`. Pass `op` as the batch has it, even if you
    /// have merged writes. Pass a shared fsync once. If you pass the operations of jobs, pass all of them before you
    /// report the job, so that its fsyncs are checked too.
    pub fn performed(&mut self, op: &DiskOp, result: &DiskResult) -> Result<(), Violation> {
        if self.has_ended {
            return Ok(());
        }
        let is_claimed = self.log.performed(op, result)?;
        if !is_claimed && self.log.is_watched && self.has_jobs() {
            self.jobs.performed(op, result);
        }
        Ok(())
    }

    /// Checks that a `message` which your transport is about to send promises no more than the `Raft` or `Replica`
    /// has promised. Only a driver that builds or merges messages needs this call.
    pub fn before_send(&self, message: &Message) -> Result<(), Violation> {
        let (acknowledged, voted) = observed::promises(message);
        let is_covered = acknowledged <= self.acknowledged && voted <= self.voted;
        require!(is_covered, DurableFirst, "{message:?} is sent before the core has released it");
        Ok(())
    }

    /// Checks that the node waits for nothing. Call this when your driver has no work in progress and no event left
    /// to step, for example at the end of a test.
    pub fn check_idle(&self, now: Now) -> Result<(), Violation> {
        self.check_lateness(now.mono, GRACE)?;
        self.check_debts(|_| true, "although the driver is idle")
    }

    fn check_step<'a, E: AnyEvent + 'a>(
        &mut self,
        now: Now,
        is_woken: bool,
        events: impl IntoIterator<Item = &'a E>,
    ) -> Result<(), Violation> {
        if !self.has_ended {
            self.clocks.check(now)?;
        }
        let now = now.mono;
        if self.now.is_none() {
            self.debts.iter_mut().for_each(|(_, since)| *since = Some(now));
            self.wake_at = self.wake_at.map(|at| at.max(now));
        }
        let before = self.now.replace(now).unwrap_or(now);
        require!(
            self.has_ended || before <= now,
            MonotonicClock,
            "the clock went back from {before} to {now} µs"
        );
        self.check_lateness(now, self.timeout.unwrap_or(Micros::MAX))?;
        self.is_woken = is_woken;
        events.into_iter().try_for_each(|event| if self.has_ended { Ok(()) } else { event.check(self) })?;

        self.wake_at.take_if(|_| self.is_woken || self.has_ended);
        match self.wake_at.filter(|at| *at <= now) {
            Some(at) => {
                self.overdue += (now - before.max(at)).min(LONGEST_GAP);
                require!(
                    self.overdue <= GRACE,
                    WakeOnTime,
                    "steps have gone on for over a second without a wake-up that is due"
                );
            }
            None => self.overdue = 0,
        }
        let Some(limit) = self.timeout.and_then(|it| now.checked_sub(it)) else { return Ok(()) };
        self.check_debts(|since| since.is_some_and(|it| it < limit), "within the monitor's timeout")
    }

    fn check_lateness(&self, now: Micros, most: Micros) -> Result<(), Violation> {
        let late = self.wake_at.filter(|_| !self.has_ended).map_or(0, |at| now.saturating_sub(at));
        require!(late <= most, WakeOnTime, "the wake-up is {} ms late", late / 1000);
        Ok(())
    }

    fn check_debts(&self, is_late: impl Fn(Option<Micros>) -> bool, when: &str) -> Result<(), Violation> {
        if self.has_ended {
            return Ok(());
        }
        if let Some((id, since)) = self.log.oldest() {
            require!(!is_late(since), ReportOnce, "write {id} of the log was not reported {when}");
        }
        match self.debts.first().filter(|(_, since)| is_late(*since)) {
            Some((debt, _)) => Err(debt.rule().broken(format!("{debt:?} was not answered {when}"))),
            None => Ok(()),
        }
    }

    /// Sets the time of the next wake-up. A node that has work left may ask for a time long past, which means now.
    fn ask_wake(&mut self, at: Micros) {
        self.wake_at = Some(at.max(self.now.unwrap_or(0)));
    }

    fn has_jobs(&self) -> bool {
        self.debts.iter().any(|(debt, _)| matches!(debt, Debt::Job(_)))
    }

    fn owe(&mut self, debt: Debt) {
        self.debts.push((debt, self.now));
    }

    /// Settles a debt that must be answered exactly once.
    fn settle(&mut self, debt: Debt) -> Result<(), Violation> {
        let unknown = || debt.rule().broken(format!("{debt:?} was answered twice, or was never asked for"));
        let at = self.debts.iter().position(|(it, _)| *it == debt).ok_or_else(unknown)?;
        self.debts.remove(at);
        Ok(())
    }

    /// Settles all matching debts, for answers that may come late or twice.
    fn release(&mut self, is_settled: impl Fn(Debt) -> bool) {
        self.debts.retain(|(it, _)| !is_settled(*it));
    }
}
