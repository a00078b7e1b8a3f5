//! The program as a `Model`. Like most models, it has no digest.
#![allow(clippy::disallowed_types, reason = "users keep hash tables in their states")]

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, DefaultHasher, Hasher};
use std::marker::PhantomData;
use std::sync::Arc;

use quorate_core::time::Millis;
use quorate_core::{Context, Model, Typed};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{
    Build, CLONE_COST, Command, EXPIRES, Progress, Query, RUN_SHIFT, RUNNING, RUNNING_HOST, RUNS, Reply, Run,
    SETS, SharedState, State, Writes, panic_as_asked, spend,
};

/// Gives each hash set its own order, which is the same in each run of a seed.
#[derive(Clone)]
struct Salt(u64);

impl Default for Salt {
    fn default() -> Self {
        Self(SETS.replace(SETS.get() + 1))
    }
}

impl BuildHasher for Salt {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

/// The model of a build that knows the commands `C`, up to the feature level `LEVEL`.
#[derive(Serialize, Deserialize)]
pub struct Ledger<C, const LEVEL: u64> {
    writes: Writes,
    progress: Progress,
    fees: u64,
    fees_by_write: BTreeMap<usize, u64>,
    last_digits: HashSet<usize, Salt>,
    #[serde(skip)]
    commands: PhantomData<fn(C)>,
}

/// A model with a table of fixed size takes as long to make as to clone.
impl<C, const LEVEL: u64> Default for Ledger<C, LEVEL> {
    fn default() -> Self {
        spend(CLONE_COST.get());
        Self {
            writes: Writes::new(),
            progress: Progress::default(),
            fees: 0,
            fees_by_write: BTreeMap::new(),
            last_digits: HashSet::default(),
            commands: PhantomData,
        }
    }
}

impl<C, const LEVEL: u64> Clone for Ledger<C, LEVEL> {
    fn clone(&self) -> Self {
        spend(CLONE_COST.get());
        Self {
            writes: self.writes.clone(),
            fees_by_write: self.fees_by_write.clone(),
            last_digits: self.last_digits.clone(),
            ..*self
        }
    }
}

impl<C, const LEVEL: u64> Model for Ledger<C, LEVEL>
where
    C: Into<Command> + Serialize + DeserializeOwned + Send + 'static,
{
    type Command = C;
    type Query = Query;
    type Reply = Reply;

    const LEVEL: u64 = LEVEL;

    fn apply(&mut self, context: Context, command: C) -> Reply {
        let command = command.into();
        let (panics, id) = (command.panics(self.writes.len()), self.progress.run(context, command));
        self.fees += u64::from(RUNNING.get() == Build::WrongModel);
        if RUNNING.get() == Build::RandomModel {
            self.fees += Salt::default().0.pow(2);
        }
        self.last_digits.insert(id % 10);
        assert_eq!(
            self.writes.insert(id, self.writes.len() + 1),
            None,
            "exactly once: write {id} runs again"
        );
        if panics {
            panic_as_asked();
        }
        let run = RUNS.with_borrow_mut(|runs| {
            let Some(runs) = runs else { return 0 };
            self.fees_by_write.insert(id, self.fees);
            runs.push(Run { host: RUNNING_HOST.get(), write: id, fees: self.fees });
            runs.len()
        });
        (self.writes.len() | run << RUN_SHIFT, false)
    }

    fn query(&self, _: Context, query: Query) -> Reply {
        query.answer(self.writes.len(), |id| self.writes.contains_key(&id))
    }

    fn next_deadline(&self) -> Option<Millis> {
        if super::SPOILS_DEADLINE.get().is_some_and(|id| self.writes.contains_key(&id)) {
            panic_as_asked();
        }
        (EXPIRES.get() && !self.last_digits.is_empty()).then_some(self.progress.unix_ms + 100)
    }

    fn expire(&mut self, _: Context) {
        self.last_digits.clear();
        if super::EXPIRY_PANICS.get() {
            panic_as_asked();
        }
    }
}

impl<C, const LEVEL: u64> State for Typed<Ledger<C, LEVEL>>
where
    Ledger<C, LEVEL>: Model,
{
    fn writes(&self) -> Writes {
        self.writes.clone()
    }

    fn fees(&self) -> u64 {
        self.fees
    }

    fn fees_by_write(&self) -> BTreeMap<usize, u64> {
        self.fees_by_write.clone()
    }

    fn share(&mut self) -> SharedState {
        let ledger = quorate_core::internal::methods::share_model(self);
        Arc::new(move |query| query.answer(ledger.writes.len(), |id| ledger.writes.contains_key(&id)))
    }
}
