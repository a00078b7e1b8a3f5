//! The state machine that the nodes of a scenario run. It holds the user's state, and shows each change to the referee.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::build::{Saving, State};
use super::host::referee;
use super::referee::{Cause, Change, Doing, check_encoding};
use crate::raft::{CLUSTER_VERSION, NodeId, Version};
use crate::replica::timers::{EXPIRE, Timer, is_internal};
use crate::replica::{
    Context, Durable, Export, Fingerprint, Hooks, Import, Rehearser, RestoreError, SharedDatabase,
    StateError, StateKind, StateMachine, Whole,
};
use crate::time::Millis;

pub(super) struct Subject {
    pub(super) node: NodeId,
    /// The position of the state's build among the referee's builds.
    pub(super) build: usize,
    pub(super) state: Box<dyn State>,
    /// The last change within the open transaction of a database.
    pub(super) uncommitted: Option<Change>,
    /// The commands that were rehearsed in that transaction, and which the log may never get.
    pub(super) rehearsed: Vec<Change>,
}

impl Subject {
    pub(super) fn new(state: Box<dyn State>) -> Self {
        let (node, build) = referee().current();
        Self { node, build, state, uncommitted: None, rehearsed: Vec::new() }
    }

    /// Returns the shared side of a database. The nodes do not get it, because the checks need the
    /// index of each query.
    pub(super) fn shared_side(&self) -> Option<Arc<dyn SharedDatabase>> {
        (referee().builds[self.build].storage.as_ref()?.durable)(&*self.state).shared_database()
    }

    /// Returns whether a real node would hold its calls back, because migrations are due at this
    /// feature `level`.
    pub(super) fn lacks_migrations(&self, level: u64) -> bool {
        let Some(shared) = self.shared_side() else { return false };
        let due = shared.setup().map(|it| {
            it.due(Version::new(CLUSTER_VERSION, level))
                .unwrap_or_else(|why| panic!("setup: node {}: {why}", self.node))
        });
        due.is_some_and(|it| !it.is_empty())
    }

    /// Returns the fingerprint by which real nodes would compare this state, if it has one.
    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        if referee().builds[self.build].storage.is_some() {
            self.shared_side()?.freeze()?.fingerprint()
        } else {
            self.state.fingerprint()
        }
    }

    fn durable(&self) -> &dyn Durable {
        (referee().builds[self.build].storage.as_ref().expect("a database").durable)(&*self.state)
    }

    fn durable_mut(&mut self) -> &mut dyn Durable {
        (referee().builds[self.build].storage.as_ref().expect("a database").durable_mut)(&mut *self.state)
    }
}

// The digest stays 0, because the referee compares the digests sooner than the nodes would, and explains more.
impl StateMachine for Subject {
    type View = Vec<u8>;
    type Restorer = Whole<Self>;

    const KIND: StateKind<Self> = StateKind {
        writes_every_reply: true,
        level: Self::feature_level,
        outage_level: || referee().current_build().outage_level,
        ..StateKind::PLAIN
    };

    fn empty(seed: u128) -> Self {
        Self::new((referee().current_build().empty)(seed))
    }

    fn raised(&mut self, level: u64) {
        self.state.raise(level);
    }

    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        out.extend(referee().change(self, Change::of_command(context, command)));
    }

    fn next_deadline(&self) -> Option<Millis> {
        self.state.deadline().and_then(|at| referee().clock.borrow().timestamp_of(at))
    }

    fn expire(&mut self, context: Context, most: usize) {
        let referee = referee();
        let context = referee.clock.borrow_mut().context(context);
        if most > 0 && self.state.deadline().is_some_and(|at| at <= context.unix_ms) {
            referee.change(self, Change { context, cause: Cause::Expiry(most) });
        } else {
            self.state.run_expiry(context, most);
        }
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        let (referee, context) = (referee(), referee().clock.borrow_mut().context(context));
        let now_ms = referee.clock.borrow().now();
        referee.blame(Doing::Read(self.node, query.into()), || {
            self.state.run_query(Context { now_ms, ..context }, query, out)
        });
    }

    fn view(&self) -> Vec<u8> {
        referee().save(self, Saving::Checked)
    }

    fn restorer() -> Whole<Self> {
        Whole::default()
    }

    #[inline]
    fn hooks(&self) -> &dyn Hooks {
        self
    }

    #[inline]
    fn hooks_mut(&mut self) -> &mut dyn Hooks {
        self
    }
}

impl Subject {
    fn feature_level() -> u64 {
        referee().current_build().level
    }
}

impl Hooks for Subject {
    fn cluster_raised(&mut self, cluster: u16, secret: u128) {
        self.state.raise_cluster(cluster, secret);
    }

    fn after_outage(&mut self, context: Context, gap_ms: Millis) {
        let referee = referee();
        let before = referee.clock.borrow().time_of(context.unix_ms.saturating_sub(gap_ms));
        let context = referee.clock.borrow_mut().context(context);
        referee.change(self, Change { context, cause: Cause::Outage(context.unix_ms - before) });
    }
}

impl TryFrom<Vec<u8>> for Subject {
    type Error = RestoreError;

    fn try_from(snapshot: Vec<u8>) -> Result<Self, RestoreError> {
        let referee = referee();
        Ok(Self::new(referee.load(referee.current().1, &snapshot)))
    }
}

impl Durable for Subject {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        self.durable().records()
    }

    fn begin(&mut self) -> Result<(), StateError> {
        self.durable_mut().begin()
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        self.durable_mut().commit(records)?;
        for change in core::mem::take(&mut self.rehearsed) {
            referee().note_effects(self, change);
        }
        if let Some(change) = self.uncommitted.take() {
            referee().check_commit(self, change)?;
        }
        self.take_error().map_or(Ok(()), Err)
    }

    fn roll_back(&mut self) -> Result<(), StateError> {
        self.uncommitted = None;
        self.rehearsed.clear();
        self.durable_mut().roll_back()
    }

    fn rehearser(&mut self) -> Option<&mut dyn Rehearser> {
        self.durable_mut().rehearser().is_some().then_some(self)
    }

    fn sync(&mut self) -> Result<(), StateError> {
        self.durable_mut().sync()
    }

    fn export(&self) -> Result<Export, StateError> {
        self.durable().export()
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        referee().spares.borrow_mut().remove(&self.node);
        self.durable_mut().import(step)
    }

    fn export_len(&self) -> Option<u64> {
        self.durable().export_len()
    }

    fn is_batch_full(&self) -> bool {
        self.durable().is_batch_full()
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.durable_mut().take_error()
    }
}

impl Rehearser for Subject {
    fn rehearse(&mut self, context: Context, command: &[u8], reply: &mut Vec<u8>, effects: &mut Vec<u8>) {
        let (referee, change, start) = (referee(), Change::of_command(context, command), reply.len());
        referee.check_decoding(self, &change);
        referee.blame(Doing::Change(self.node, change.clone()), || {
            let rehearser = self.durable_mut().rehearser().expect("the database rehearses");
            rehearser.rehearse(change.context, command, reply, effects);
        });
        if !is_internal(command) {
            check_encoding(command, &reply[start..]);
        } else if reply.len() > start && !self.lacks_migrations(referee.level()) {
            panic!("deadline: at node {}, {}", self.node, String::from_utf8_lossy(&reply[start..]));
        }
        referee.check_schema(self, &change);
        self.rehearsed.push(change);
    }

    fn replay(&mut self, context: Context, command: &[u8], reply: &[u8], effects: &[u8]) {
        let change = Change::of_command(context, command);
        let rehearser = self.durable_mut().rehearser().expect("the database rehearses");
        rehearser.replay(change.context, command, reply, effects);
        referee().note_effects(self, change);
    }

    fn has_timers(&mut self) -> bool {
        self.durable_mut().rehearser().is_some_and(Rehearser::has_timers)
    }

    fn next_timer(&mut self, context: Context) -> Option<Timer> {
        let referee = referee();
        let context = referee.clock.borrow_mut().context(context);
        let timer = self.durable_mut().rehearser()?.next_timer(context);
        referee.deadline.set(timer.filter(|it| it.command == EXPIRE).map(|it| it.at));
        let at = referee.clock.borrow().timestamp_of(timer?.at)?;
        Some(Timer { at, ..timer? })
    }

    fn note_outage(&mut self, context: Context, gap_ms: Millis) {
        let referee = referee();
        let before = referee.clock.borrow().time_of(context.unix_ms.saturating_sub(gap_ms));
        let context = referee.clock.borrow_mut().context(context);
        if let Some(rehearser) = self.durable_mut().rehearser() {
            rehearser.note_outage(context, context.unix_ms - before);
        }
    }
}
