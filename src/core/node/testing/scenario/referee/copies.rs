//! Compares a state with its copies: a state in memory with one that was loaded from its snapshot, and a database with
//! one that has imported its export.
//!
//! A copy tries each command after a snapshot, so the search need not place a snapshot and a restart between the right
//! two commands. As on a real node, a view or an export is read only after the state has changed again.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::any::Any;

use super::{Cause, Change, Doing, Referee};
use crate::node::testing::notation::show;
use crate::node::testing::observation::{CAUSES, Observation, drain};
use crate::node::testing::scenario::build::{Saving, State};
use crate::node::testing::scenario::host;
use crate::node::testing::scenario::subject::Subject;
use crate::replica::{Context, Durable, Export, Import, StateError, View};
use crate::time::Millis;

/// How long a deadline may be overdue without any effect. A state that counts in seconds acts up to a second late.
const OVERDUE: Millis = 2_000;

/// A run exports a database after one in this many entries. A slow run does so after every commit.
const EXPORT_INTERVAL: u64 = 8;

/// A state in memory as it was before a change.
pub(super) struct Before {
    snapshot: Vec<u8>,
    view: Box<dyn View>,
    copy: Box<dyn State>,
    described: Option<[String; 2]>,
}

/// The second database of a node, which imports the exports of the first.
#[derive(Default)]
pub(in crate::node::testing::scenario) struct Spare {
    /// An export that has not been read yet, with what it must show.
    export: Option<(Export, Change, Observation)>,
    /// The database, and its place.
    database: Option<(Box<dyn State>, Box<dyn Any>)>,
}

impl Referee {
    /// Returns the `Debug` texts by which a slow run can name a lost field.
    fn describe(&self, subject: &Subject, copy: &dyn State) -> Option<[String; 2]> {
        self.is_slow.then(|| [&*subject.state, copy].map(|it| format!("{it:#?}")))
    }

    pub(super) fn before_change(&self, subject: &Subject, change: &Change) -> Before {
        let precedents = self.precedents.borrow();
        let previous = precedents.range(..change.position()).next_back();
        let was_checked = previous.is_some_and(|(_, it)| it.observed[subject.build].is_some());
        let snapshot = self.save(subject, if was_checked { Saving::Unchecked } else { Saving::Checked });
        let copy = self.load(subject.build, &snapshot);
        let view = subject.state.boxed_view(Saving::Unchecked);
        Before { described: self.describe(subject, &*copy), view, snapshot, copy }
    }

    /// Makes `change` to the copy in `before`, and expects the node's `reply` and what was `found` afterwards.
    pub(super) fn check_copies(
        &self,
        subject: &Subject,
        before: Before,
        change: &Change,
        reply: &[u8],
        found: &Observation,
    ) {
        let (Subject { node, build, .. }, Before { snapshot, mut view, copy, described }) = (subject, before);
        let observer = &self.builds[*build].observer;
        if let Some(difference) =
            drain(&mut *view).ok().and_then(|it| observer.difference_of_snapshots(&snapshot, &it))
        {
            panic!(
                "snapshot: {change} changes a clone of the state that was made before it: {difference}. A node saves its \
                 clone while later commands run. Use Arc::make_mut in place of a shared Mutex or atomic."
            );
        }
        let result_of = |mut copy: Box<dyn State>| {
            if self.is_slow {
                host::sleep(1);
            }
            let reply = self.blame(Doing::Change(*node, change.clone()), || change.make(&mut *copy));
            (reply, self.observe(*node, *build, &*copy, change, Saving::Unchecked))
        };
        let compare = |reply: &[u8], found, (other, observed): &(Vec<u8>, _)| {
            let replies =
                || (other != reply).then(|| format!("they reply {} and {}", show(reply), show(other)));
            observer.difference(found, observed).or_else(replies)
        };
        self.loaded.set(described);
        let result = result_of(copy);
        if let Some(difference) = compare(reply, found, &result) {
            // The snapshot is not to blame if two copies differ as well.
            let is_random = (0..8)
                .any(|_| compare(&result.0, &result.1, &result_of(self.load(*build, &snapshot))).is_some());
            self.loaded.set(self.loaded.take().filter(|_| !is_random));
            let other = if is_random { "another node" } else { "a node that has just loaded its snapshot" };
            panic!("determinism: node {node} and {other} differ after {change}: {difference}. {CAUSES}");
        }

        let copy = self.load(*build, &found.snapshot);
        self.loaded.set(self.describe(subject, &*copy));
        if let Some(difference) =
            observer.difference(found, &self.observe(*node, *build, &*copy, change, Saving::Unchecked))
        {
            panic!(
                "determinism: after {change}, the state of node {node} differs before and after a snapshot: \
                 {difference}. {CAUSES}"
            );
        }
        self.loaded.set(None);
        check_deadline(copy, change, snapshot == found.snapshot);
    }

    /// Checks a database after the commit of `change`.
    pub(in crate::node::testing::scenario) fn check_commit(
        &self,
        subject: &Subject,
        change: Change,
    ) -> Result<(), StateError> {
        let (Subject { node, build, .. }, is_first) = (subject, self.is_first(subject, &change));
        let found = self.check(subject, &change);
        let storage = self.builds[*build].storage.as_ref().expect("a database");
        let mut spares = self.spares.borrow_mut();
        let Spare { export, database } = spares.entry(*node).or_default();
        if let Some((export, earlier, expected)) = export.take() {
            let (copy, _) = database.get_or_insert_with(|| {
                let place = (storage.create)();
                ((storage.open)(&*place), place)
            });
            import((storage.durable_mut)(&mut **copy), export)?;
            let observer = &self.builds[*build].observer;
            if let Some(difference) =
                observer.difference(&expected, &copy.observe(observer, earlier.context, Saving::Checked)?)
            {
                panic!(
                    "determinism: after {earlier}, node {node} and a node that imports its export differ: {difference}. \
                     An export must have all data and none of later commits, and an import must remove the old data."
                );
            }
        }
        let is_due = self.is_slow || change.context.index.is_multiple_of(EXPORT_INTERVAL);
        if is_first && is_due && !subject.lacks_migrations(self.level()) {
            *export = Some(((storage.durable)(&*subject.state).export()?, change, found));
        }
        Ok(())
    }
}

fn import(database: &mut dyn Durable, mut export: Export) -> Result<(), StateError> {
    database.import(Import::Begin)?;
    export.try_for_each(|chunk| database.import(Import::Chunk(&chunk?)))?;
    database.import(Import::End)?;
    database.sync()
}

/// Checks that an expiry has brought `copy` closer to a deadline in the future.
fn check_deadline(mut copy: Box<dyn State>, change: &Change, is_unchanged: bool) {
    let (&Cause::Expiry(most), Some(deadline)) = (&change.cause, copy.deadline()) else { return };
    let Context { index, unix_ms, .. } = change.context;
    assert!(
        deadline.saturating_add(OVERDUE) > unix_ms || !is_unchanged,
        "deadline: next_deadline() is {deadline}, but {change} changes nothing, so the leader would write empty \
         entries forever. Let expire() remove what is due. Both times are Unix milliseconds."
    );
    let follows_the_time = |later| {
        copy.run_expiry(Context::at(index + later, unix_ms + later), most);
        copy.deadline() == Some(unix_ms + later)
    };
    assert!(
        deadline != unix_ms || ![7, 19].into_iter().all(follows_the_time),
        "deadline: {change} sets next_deadline() to that very time, so the leader would write empty entries forever. \
         Add the period to the time."
    );
}
