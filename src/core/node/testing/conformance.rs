//! Checks that a state on disk follows the contract of [`Durable`], without a cluster.
//!
//! One database applies the commands one by one without a crash, and gives the expected replies and contents. The
//! other databases get the same commands in other batches, with crashes and imports between any two calls. Each
//! commit stores its position as a record, as a node does. So after a crash the records say which content the
//! database must have.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use alloc::{format, vec};

use bytes::Bytes;

use crate::replica::{Context, Durable, Export, Import, StateError, StateMachine};
use crate::rng::Rng;
use crate::typed::{Database, OnDisk, encode_checked};

/// The number of commands.
const COMMANDS: usize = 400;

/// The number of commands in a batch that a crash interrupts.
const BATCH: usize = 3;

/// The highest key that a record can have.
const LAST_KEY: u64 = (1 << 63) - 1;

type Records = BTreeMap<u64, Vec<u8>>;

/// Like [`check_durable`], but for a [`Database`] with typed commands and queries.
///
/// # Panics
///
/// Panics if the database breaks a rule, or if a command or a query cannot be serialized and read back.
pub fn check_database<D: Database>(
    mut open: impl FnMut(u64) -> D,
    mut command: impl FnMut(&mut Rng) -> D::Command,
    queries: &[D::Query],
) {
    let queries: Vec<Bytes> =
        queries.iter().map(|it| encode_checked(it).expect("a query is encoded")).collect();
    let command = |rng: &mut Rng| encode_checked(&command(rng)).expect("a command is encoded");
    check_durable(|number| OnDisk::from(open(number)), command, &queries);
}

/// Checks a state on disk against the contract of [`Durable`], with a crash between any two of its calls.
///
/// `open(n)` opens database number `n`, and creates it at the first call. `command` draws a random command. The
/// `queries` together must show all data that the commands change. The checks are:
///
/// * The same commands give the same replies and data, wherever the batches end and after any restart.
/// * A commit is atomic with its records, and nothing of an open transaction survives a crash.
/// * No commit before a `sync` is lost.
/// * An export shows the moment at which it was made, and an import replaces all data.
/// * A database opens after an interrupted import, and can import again.
///
/// A *crash* drops the state and opens it again, which is like the end of a process. To test `sync` against a
/// power failure, let `open` discard what was not synced, for example with a storage backend of your own.
///
/// # Panics
///
/// Panics if the state breaks a rule, or returns an error. The message names the rule and the moment.
pub fn check_durable<S: StateMachine + Durable>(
    mut open: impl FnMut(u64) -> S,
    mut command: impl FnMut(&mut Rng) -> Bytes,
    queries: &[Bytes],
) {
    let mut rng = Rng::new(1);
    let commands = (0..COMMANDS).map(|_| command(&mut rng)).collect();
    let mut check =
        Check { open: &mut open, rng, commands, queries, replies: Vec::new(), contents: Vec::new() };
    check.learn();
    check.crash_in_batches();
    check.crash_in_imports();
}

/// The inputs of the check, and the results that the first database has given.
struct Check<'a, S> {
    open: &'a mut dyn FnMut(u64) -> S,
    rng: Rng,
    commands: Vec<Bytes>,
    queries: &'a [Bytes],
    replies: Vec<Vec<u8>>,
    /// The digest and the answers to the queries after each number of commands, from 0 on.
    contents: Vec<(u128, Vec<Bytes>)>,
}

/// An open database, and what it has promised.
struct Subject<S> {
    number: u64,
    state: S,
    /// The number of commands that have been applied.
    position: usize,
    /// The position and the records after each commit that a crash may leave: the last synced one, and all later.
    commits: Vec<(usize, Records)>,
}

#[track_caller]
fn succeeds<T>(result: Result<T, StateError>, call: &str) -> T {
    result.unwrap_or_else(|error| panic!("{call} has failed: {error}"))
}

/// Returns the index and time of the command that follows `position` commands.
fn context(position: usize) -> Context {
    Context::at(position as u64 + 2, 1_700_000_000_000 + 250 * position as u64)
}

impl<S: StateMachine + Durable> Subject<S> {
    fn sync(&mut self) {
        succeeds(self.state.sync(), "sync()");
        self.commits.drain(..self.commits.len() - 1);
    }

    fn records(&self) -> Records {
        succeeds(self.state.records(), "records()").into_iter().collect()
    }
}

impl<S: StateMachine + Durable> Check<'_, S> {
    fn create(&mut self, number: u64) -> Subject<S> {
        let subject =
            Subject { number, state: (self.open)(number), position: 0, commits: vec![(0, Records::new())] };
        assert!(
            subject.records().is_empty(),
            "database {number} has records, but open({number}) must create a new one"
        );
        subject
    }

    /// Applies all commands to database 0, each in its own batch, and keeps the results.
    fn learn(&mut self) {
        let mut first = self.create(0);
        while first.position < COMMANDS {
            self.contents.push(self.content(&mut first));
            self.batch(&mut first, 1);
        }
        self.contents.push(self.content(&mut first));
        assert!(
            self.contents.iter().any(|it| it.1 != self.contents[0].1),
            "no command changes the answer to any query: pass queries that show the data"
        );
    }

    fn content(&self, subject: &mut Subject<S>) -> (u128, Vec<Bytes>) {
        let mut answer = |query: &Bytes| {
            let mut reply = Vec::new();
            subject.state.query(context(subject.position), query, &mut reply);
            succeeds(subject.state.take_error().map_or(Ok(()), Err), "a query");
            Bytes::from(reply)
        };
        let answers = self.queries.iter().map(&mut answer).collect();
        (subject.state.digest(), answers)
    }

    /// Asserts that `subject` has the data of its position. `rule` says what was broken otherwise.
    fn assert_content(&self, subject: &mut Subject<S>, rule: &str) {
        let ((digest, answers), expected) = (self.content(subject), &self.contents[subject.position]);
        let at = subject.position;
        assert!(
            answers == expected.1,
            "{rule}: after {at} commands, the queries give {answers:?} instead of {:?}",
            expected.1
        );
        assert!(digest == expected.0, "{rule}: after {at} commands, the data is right but digest() differs");
    }

    fn apply(&mut self, subject: &mut Subject<S>) {
        let (at, mut reply) = (subject.position, Vec::new());
        let command = &self.commands[at];
        subject.state.expire(context(at), 8);
        assert!(subject.state.understands(command), "understands() refuses {command:?}");
        subject.state.apply(context(at), command, &mut reply);
        succeeds(subject.state.take_error().map_or(Ok(()), Err), "a command");
        if at == self.replies.len() {
            self.replies.push(reply.clone());
        }
        assert!(
            reply == self.replies[at],
            "two databases reply differently to the same command, {command:?}: {:?} and {:?}. A reply must not depend \
             on a clock, on random numbers, on the connection, or on where a batch ends",
            Bytes::from(self.replies[at].clone()),
            Bytes::from(reply)
        );
        subject.position += 1;
    }

    /// Commits the position, and random changes of other records.
    fn commit(&mut self, subject: &mut Subject<S>) {
        let key = [1, 2, 3, 4, LAST_KEY][self.rng.below(5) as usize];
        let len = [1, 100, 20_000][self.rng.below(3) as usize];
        let value = self.rng.chance(2, 3).then(|| vec![self.rng.next_u64() as u8; len]);
        self.store(subject, vec![(key, value)]);
    }

    fn store(&mut self, subject: &mut Subject<S>, mut changes: Vec<(u64, Option<Vec<u8>>)>) {
        changes.push((0, Some(subject.position.to_le_bytes().into())));
        succeeds(subject.state.commit(&changes), "commit()");
        let mut records = subject.commits.last().map(|it| it.1.clone()).unwrap_or_default();
        for (key, value) in changes {
            records.remove(&key);
            records.extend(value.map(|value| (key, value)));
        }
        assert!(
            subject.records() == records,
            "records() does not return what commit() has stored: a value replaces its record, and None deletes it"
        );
        subject.commits.push((subject.position, records));
    }

    fn batch(&mut self, subject: &mut Subject<S>, len: usize) {
        succeeds(subject.state.begin(), "begin()");
        (0..len.min(COMMANDS - subject.position)).for_each(|_| self.apply(subject));
        self.commit(subject);
    }

    /// Crashes `subject` at the moment `when`, and checks what the database has when it is opened again.
    fn crash(&mut self, subject: Subject<S>, when: &str) -> Subject<S> {
        let Subject { number, state, commits, .. } = subject;
        drop(state);
        let mut subject = Subject { number, state: (self.open)(number), position: 0, commits };
        let records = subject.records();
        let Some(found) = subject.commits.iter().rposition(|(_, it)| *it == records) else {
            panic!(
                "after a crash {when}, the records are not those of the last sync() or of a later commit(): a commit \
                 must be atomic, and a sync must make it durable"
            );
        };
        subject.commits.truncate(found + 1);
        subject.position = subject.commits[found].0;
        let rule = format!(
            "after a crash {when}, the data does not belong to the records. Commands must change the data only within \
             the transaction that commit() ends, and the same commands must give the same data"
        );
        self.assert_content(&mut subject, &rule);
        subject
    }

    /// Applies all commands to database 1. Crashes at each boundary of a batch in turn, and makes some progress
    /// between two crashes.
    fn crash_in_batches(&mut self) {
        let mut subject = self.create(1);
        for boundary in (0..=BATCH + 2).cycle() {
            if subject.position + BATCH > COMMANDS {
                return;
            }
            succeeds(subject.state.begin(), "begin()");
            (0..boundary.min(BATCH)).for_each(|_| self.apply(&mut subject));
            let mut when = "within a batch";
            if boundary > BATCH {
                self.commit(&mut subject);
                when = "after commit()";
            }
            if boundary > BATCH + 1 {
                subject.sync();
                when = "after sync()";
            }
            subject = self.crash(subject, when);
            let len = self.rng.below(12) as usize;
            self.batch(&mut subject, len);
            self.assert_content(&mut subject, "the data depends on where a batch ends, or on a restart");
        }
    }

    /// Exports database 2 while it goes on, and imports that into new and used databases with crashes.
    fn crash_in_imports(&mut self) {
        let (mut source, position) = (self.create(2), COMMANDS / 2);
        self.batch(&mut source, position);
        let mut export: Export = succeeds(source.state.export(), "export()");
        let mut chunks = Vec::new();
        loop {
            self.batch(&mut source, 5);
            source.sync();
            let Some(chunk) = export.next() else { break };
            chunks.push(succeeds(chunk, "the iterator of export()"));
        }
        self.assert_content(&mut source, "an export changes the database");
        drop((export, source));
        let chunks = chunks.iter().map(|chunk| Import::Chunk(chunk));
        let steps: Vec<_> = [Import::Begin].into_iter().chain(chunks).chain([Import::End]).collect();
        // Crashes between the middle chunks are all alike.
        let stops = (0..=steps.len()).filter(|stop| *stop < 4 || stop + 3 > steps.len());
        for (number, stop) in (3..).zip(stops) {
            let mut target = self.create(number);
            // The target is new, behind the export, or has data that the export lacks.
            if let Some(len) = [None, Some(position / 2), Some(COMMANDS)][number as usize % 3] {
                self.batch(&mut target, len);
                target.sync();
            }
            steps[..stop].iter().for_each(|step| succeeds(target.state.import(*step), "import()"));
            drop(target);
            let mut state = (self.open)(number);
            succeeds(state.records(), "after a crash during an import, records()");
            steps
                .iter()
                .for_each(|step| succeeds(state.import(*step), "after a crash during an import, import()"));
            self.go_on_after_import(Subject { number, state, position, commits: Vec::new() });
        }
    }

    /// Rewrites the records of a database that has just imported, as a node does, and applies further commands.
    fn go_on_after_import(&mut self, mut subject: Subject<S>) {
        succeeds(subject.state.sync(), "sync()");
        let rule = "an import does not give the exported data. An export must not show later commits, and an import \
                    must remove all other data, also that of an interrupted import";
        self.assert_content(&mut subject, rule);
        let stale = subject.records().into_keys().filter(|key| *key > 0).map(|key| (key, None)).collect();
        succeeds(subject.state.begin(), "begin()");
        self.store(&mut subject, stale);
        subject.sync();
        let mut subject = self.crash(subject, "after an import");
        self.batch(&mut subject, 50);
        self.assert_content(
            &mut subject,
            "an imported database goes on differently, so the export leaves something out",
        );
    }
}

#[cfg(test)]
mod tests;
