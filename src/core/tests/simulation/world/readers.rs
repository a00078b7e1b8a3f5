//! The threads of a program that read its model themselves, as those of a `ModelReader` do.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_core::clerk::CallError;
use quorate_core::internal::Eviction;
use quorate_core::internal::methods::*;
use quorate_core::node::embedded::{Embedded, Freshness};
use quorate_core::replica::{Context, Outcome, Refused};
use quorate_core::rng::Rng;
use quorate_core::time::Micros;
use quorate_core::typed::encode_checked;

use super::agenda::Agenda;
use super::process::Output;
use crate::program::{Query, Reply, SharedState, State, spend, timed};

/// The longest time that a thread needs to wake up.
const WAKING: Micros = 300;

#[derive(Default)]
struct Gate(Mutex<Inside>);

#[derive(Default)]
struct Inside {
    shown: Option<(SharedState, Context)>,
    /// The world's time, and the time at which the last reader of the current state leaves.
    now: Micros,
    occupied_until: Micros,
}

impl Gate {
    fn inside(&self) -> MutexGuard<'_, Inside> {
        self.0.lock().expect("no reader has panicked")
    }
}

impl<S: State> quorate_core::internal::Gate<S> for Gate {
    fn open(&self, state: &mut S, context: Context) {
        let mut inside = self.inside();
        assert!(inside.occupied_until <= inside.now, "an entry was applied under a reader");
        inside.shown = Some((state.share(), context));
    }

    fn claim(&self) -> Option<Eviction> {
        let mut inside = self.inside();
        inside.shown = None;
        let left = inside.occupied_until.saturating_sub(inside.now);
        (left > 0).then(|| Box::new(move || spend(left)) as Eviction)
    }

    fn close(&self) {
        let mut inside = self.inside();
        inside.shown = None;
        inside.occupied_until = 0;
    }
}

struct Read {
    query: Query,
    /// `None` until a linearizable read has passed its barrier.
    freshness: Option<Freshness>,
    turned_away_at: Option<Micros>,
}

enum Due {
    Enter(usize),
    Leave(usize, Reply, SharedState),
}

pub struct Readers {
    gate: Option<Arc<Gate>>,
    /// The reads in progress, by their tags. A reader that is inside has `None`.
    reads: BTreeMap<usize, Option<Read>>,
    agenda: Agenda<Due>,
}

impl Readers {
    pub fn new() -> Self {
        Self { gate: None, reads: BTreeMap::new(), agenda: Agenda::new() }
    }

    pub fn begin<S: State>(
        &mut self,
        machine: &mut Embedded<S, usize>,
        tag: usize,
        query: Query,
        freshness: Option<Freshness>,
    ) {
        if self.gate.is_none() {
            machine.share(self.gate.insert(Arc::default()).clone());
        }
        self.reads.insert(tag, Some(Read { query, freshness, turned_away_at: None }));
        match freshness {
            Some(_) => self.agenda.push(0, Due::Enter(tag)),
            None => machine.join_barrier(tag, 1),
        }
    }

    /// Tells the gate the time of the node's next step.
    pub fn before_step(&self, now: Micros) {
        if let Some(gate) = &self.gate {
            gate.inside().now = now;
        }
    }

    /// Checks that an open gate shows the node's current state.
    pub fn after_step<S: State>(&self, machine: &Embedded<S, usize>) {
        if let Some(index) = self.gate.as_ref().and_then(|it| Some(it.inside().shown.as_ref()?.1.index)) {
            let applied = machine.node().replica().map(|it| it.status().applied);
            assert_eq!(Some(index), applied, "the gate shows another state");
        }
    }

    /// Handles the `result` of the call `tag`. Returns it, unless it only lets a reader try the gate.
    pub fn take_result(
        &mut self,
        now: Micros,
        tag: usize,
        result: Result<Outcome, CallError>,
        rng: &mut Rng,
    ) -> Option<Output> {
        if let (Some(Some(read)), Ok(Outcome::Applied(index))) = (self.reads.get_mut(&tag), &result) {
            read.freshness = Some(Freshness::MinIndex(*index));
            self.agenda.push(now + rng.below(WAKING), Due::Enter(tag));
            return None;
        }
        self.reads.remove(&tag);
        Some(Output::Done(tag, result))
    }

    pub fn next_at(&self) -> Option<Micros> {
        self.agenda.next_at()
    }

    /// Does the next work that is due at the world's time `now`, when the node's clock shows `mono`.
    pub fn work<S: State>(
        &mut self,
        machine: &mut Embedded<S, usize>,
        now: Micros,
        mono: Micros,
    ) -> Option<Output> {
        match self.agenda.pop()? {
            Due::Enter(tag) => {
                self.enter(machine, tag, now, mono);
                None
            }
            Due::Leave(tag, reply, _held) => {
                self.reads.remove(&tag);
                Some(Output::Done(tag, encode_checked(&reply).map(Outcome::Reply)))
            }
        }
    }

    fn enter<S: State>(&mut self, machine: &mut Embedded<S, usize>, tag: usize, now: Micros, mono: Micros) {
        let slot = self.reads.get_mut(&tag).expect("the read is in progress");
        let mut read = slot.take().expect("it is outside");
        let freshness = read.freshness.expect("it has passed its barrier");
        let least =
            freshness.least_index(|| machine.confirmation().map(|it| (it.index, mono.saturating_sub(it.at))));
        let mut inside = self.gate.as_ref().expect("`begin` has made it").inside();
        match inside.shown.clone().filter(|(_, context)| least.is_some_and(|it| it <= context.index)) {
            Some((state, _)) => {
                let (reply, time) = timed(|| state(read.query));
                inside.occupied_until = inside.occupied_until.max(now + time);
                self.agenda.push(now + time, Due::Leave(tag, reply, state));
            }
            None => {
                machine.admit(tag, freshness, mono - *read.turned_away_at.get_or_insert(mono));
                *slot = Some(read);
            }
        }
    }

    /// Ends the reads that the node has not ended, because the process ends.
    pub fn abort(&mut self) -> impl Iterator<Item = Output> {
        let stopped = |tag| Output::Done(tag, Err(CallError::Refused(Refused::Stopping)));
        std::mem::take(&mut self.reads).into_keys().map(stopped)
    }
}
