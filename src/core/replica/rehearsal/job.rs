//! Rehearses requests in the open transaction of a database, and turns them into entries. This runs on the database's
//! thread.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::split_request;
use super::timers::{Timer, is_internal};
use crate::raft::{self, Entry, EntryKind, LogId, Stamp};
use crate::replica::apply::{Effect, Machine};
use crate::replica::durable::{Durable, Failure};
use crate::replica::envelope::{Envelope, in_fragments, of_write, with_effects};
use crate::replica::parts::part_len;
use crate::replica::supervised::{name_of, reply_to_panic};
use crate::replica::{Catalog, Context, Kind, MAX_REQUEST, Outcome, Refused, StateMachine, Supervisor};
use crate::time::Millis;

/// The length in bytes of the entries after which a job takes no further request. None of them is sent before the job
/// ends.
const JOB_BYTES: usize = 4 << 20;

/// An entry that waits to be appended.
pub(super) struct Planned {
    pub(super) data: Bytes,
    /// The outcome of the request that ends with this entry. A fragment has none.
    pub(super) outcome: Option<Outcome>,
    /// Whether that request is a timer, which the job has added.
    pub(super) is_timer: bool,
}

/// The requests of one job, and its results.
pub(in crate::replica) struct Job {
    /// Whether the job begins the transaction.
    begins: bool,
    /// The position and the time of the first entry. The others follow it, and have the same time.
    first: (LogId, Stamp),
    /// Each request as it would be logged without a rehearsal.
    requests: Vec<Bytes>,
    max_entry_bytes: usize,
    part_len: usize,
    /// The number of entries after which the job takes no further request.
    pub(super) most: usize,
    pub(super) runs_timers: bool,
    /// The milliseconds from the job's time to the database's next timer.
    pub(super) next_timer: Option<Millis>,
    /// The entries of the first requests. The other requests wait for the next job.
    pub(super) planned: Vec<Planned>,
    /// Why the request after those cannot enter the log. The transaction must then be rolled back.
    pub(super) refusal: Option<Outcome>,
    /// Whether the transaction should commit without further requests.
    pub(super) is_last: bool,
    /// The nanoseconds that each command has taken.
    pub(super) costs: Vec<(Kind, u64)>,
    /// A log line for each command that has panicked.
    pub(super) panics: Vec<String>,
}

/// The buffers that the requests of a job share.
#[derive(Default)]
struct Buffers {
    reply: Vec<u8>,
    effects: Vec<u8>,
    entries: BytesMut,
}

type Cast<S> = fn(&mut S) -> &mut dyn Durable;

impl Job {
    pub(super) fn new(
        begins: bool,
        first: (LogId, Stamp),
        requests: Vec<Bytes>,
        config: &raft::Config,
    ) -> Box<Self> {
        Box::new(Self {
            begins,
            first,
            max_entry_bytes: config.max_entry_bytes,
            part_len: part_len(config),
            most: usize::MAX,
            runs_timers: false,
            next_timer: None,
            planned: Vec::with_capacity(requests.len()),
            refusal: None,
            is_last: false,
            costs: Vec::with_capacity(requests.len()),
            panics: Vec::new(),
            requests,
        })
    }

    /// Runs the requests on `machine`, whose state `database` makes a database. This blocks for as long as their code
    /// does.
    pub(in crate::replica) fn run<S: StateMachine>(
        &mut self,
        machine: &mut Machine<S>,
        database: Cast<S>,
        supervisor: Option<Supervisor>,
    ) -> Result<(), Failure> {
        if self.begins {
            database(&mut machine.state).begin()?;
        }
        let shared = database(&mut machine.state).shared_database();
        let (mut buffers, mut bytes) = (Buffers::default(), 0);
        if self.first.1.outage_since(machine.stamp) > 0 && (machine.kind().outage_level)().is_some() {
            let data = Envelope::Tick.encode(&mut buffers.entries);
            let tick = Entry { id: self.first.0, kind: EntryKind::Command, stamp: self.first.1, data };
            machine.apply(&tick, &mut buffers.reply).map_err(Failure::Entry)?;
            self.plan(tick.data, Outcome::Undetermined, true, &mut buffers.entries);
        }
        let (mut requests, mut fired) = (core::mem::take(&mut self.requests).into_iter(), None);
        loop {
            let due = self.due_timer(machine, database)?.map(|it| it.command);
            if self.is_last || bytes >= JOB_BYTES || self.planned.len() >= self.most {
                return Ok(());
            }
            // An `expire` that works in chunks leaves something overdue. The requests do not wait for all chunks.
            let mut timer = due.filter(|_| fired != due);
            fired = due;
            planted!("request-overtakes-a-timer" => timer.take_if(|_| requests.len() > 0));
            let Some(data) = timer.map(of_write).or_else(|| requests.next()) else { return Ok(()) };
            if let Some(shared) = &shared {
                shared.refuse_growth(!machine.catalog.get(Catalog::LACKS_SPACE).is_empty());
            }
            let id = LogId::new(self.first.0.term, self.first.0.index + self.planned.len() as u64);
            let entry = Entry { id, kind: EntryKind::Command, stamp: self.first.1, data };
            let catalog = machine.catalog.changed();
            let (result, nanos) = Supervisor::time(supervisor, || {
                self.run_one(&entry, machine, database, supervisor, &mut buffers)
            });
            database(&mut machine.state).take_error().map_or(Ok(()), Err)?;
            self.costs.extend(Kind::of_entry(machine.kind(), &entry).map(|kind| (kind, nanos)));
            let Some((data, outcome)) = result? else { return Ok(()) };
            bytes += data.len();
            self.plan(data, outcome, timer.is_some(), &mut buffers.entries);
            machine.applied.index = self.first.0.index + self.planned.len() as u64 - 1;
            // The node acts on the catalog only after the commit.
            self.is_last =
                machine.catalog.changed() != catalog || database(&mut machine.state).is_batch_full();
        }
    }

    /// Returns the context of the job's next entry.
    fn context<S: StateMachine>(&self, machine: &Machine<S>) -> Context {
        let (LogId { term, index }, stamp) = self.first;
        Context {
            term,
            ..Context::at(index + self.planned.len() as u64, machine.machine_time(stamp.unix_ms))
        }
    }

    /// Asks the database for its next timer, and returns that timer if it is due.
    #[inline]
    fn due_timer<S: StateMachine>(
        &mut self,
        machine: &mut Machine<S>,
        database: Cast<S>,
    ) -> Result<Option<Timer>, Failure> {
        if !self.runs_timers {
            return Ok(None);
        }
        let context = self.context(machine);
        let timer = database(&mut machine.state).rehearser().and_then(|it| it.next_timer(context));
        database(&mut machine.state).take_error().map_or(Ok(()), Err)?;
        self.next_timer = timer.map(|it| it.at.saturating_sub(context.unix_ms));
        Ok(timer.filter(|it| it.at <= context.unix_ms))
    }

    /// Runs the request in `entry`. Returns the data that enters the log in its place, and its outcome; or `None` after a
    /// [`refusal`](Self::refusal).
    fn run_one<S: StateMachine>(
        &mut self,
        entry: &Entry,
        machine: &mut Machine<S>,
        database: Cast<S>,
        supervisor: Option<Supervisor>,
        Buffers { reply, effects, entries }: &mut Buffers,
    ) -> Result<Option<(Bytes, Outcome)>, Failure> {
        reply.clear();
        effects.clear();
        let envelope = Envelope::decode(&entry.data);
        let Some((envelope, request)) = envelope.and_then(|it| Some((it, split_request(it, &entry.data)?)))
        else {
            // This request runs no code of the user, and enters the log as it is.
            let effect = machine.apply_for(entry, true, reply).map_err(Failure::Entry)?;
            return Ok(Some((entry.data.clone(), outcome_of(effect, || Bytes::copy_from_slice(reply)))));
        };
        let (kind, command) = (machine.kind(), request.1);
        if !is_internal(command) && !machine.state.understands(command) {
            self.refusal = Some(Outcome::Unreadable("the leader cannot read the command".into()));
            return Ok(None);
        }
        let effect = machine.rehearse((entry.id, entry.stamp), request, reply, |state, context, reply| {
            let Some(rehearser) = database(state).rehearser() else { return };
            let mut run = || rehearser.rehearse(context, command, reply, effects);
            let Some(supervisor) = supervisor else { return run() };
            if let Some(message) = supervisor.catch(&mut run) {
                reply.clear();
                effects.clear();
                reply_to_panic(kind)(&message, reply);
                let name =
                    name_of(kind, command).map(|it| format!(" `{}`", it.escape_ascii())).unwrap_or_default();
                let (index, message) = (context.index, message.escape_debug());
                self.panics.push(format!(
                    "the command{name} at index {index} has panicked, and has changed nothing: {message}"
                ));
            }
        });
        if machine.journal.is_some() {
            machine.journal_effects(envelope, &effect, reply, effects);
        }
        if entry.data.len() + reply.len() + effects.len() > MAX_REQUEST {
            self.refusal = Some(Outcome::Refused(Refused::TooLarge));
            return Ok(None);
        }
        let data = with_effects(&entry.data, reply, effects, entries);
        Ok(Some((data, outcome_of(effect, || Bytes::copy_from_slice(reply)))))
    }

    /// Adds the entry with `data`, or its fragments if it is too long.
    fn plan(&mut self, mut data: Bytes, outcome: Outcome, is_timer: bool, space: &mut BytesMut) {
        if data.len() > self.max_entry_bytes {
            let (fragments, join) = in_fragments(&data, self.part_len, space);
            self.planned.extend(fragments.into_iter().map(|data| Planned { data, outcome: None, is_timer }));
            data = join;
        }
        self.planned.push(Planned { data, outcome: Some(outcome), is_timer });
    }
}

fn outcome_of(effect: Effect, written: impl FnOnce() -> Bytes) -> Outcome {
    match effect {
        Effect::Written => Outcome::Reply(written()),
        Effect::Outcome(outcome) => outcome,
        Effect::Pieces(_) | Effect::Nothing => Outcome::Undetermined,
    }
}
