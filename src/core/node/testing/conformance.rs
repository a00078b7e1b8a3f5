//! Checks that a state on disk follows the contract of [`Durable`], without a cluster.
//!
//! One database applies the commands one by one without a crash, and gives the expected replies and contents. The
//! other databases get the same commands in other batches, with crashes and imports between any two calls. Each
//! commit stores its position as a record, as a node does. So after a crash the records say which content the
//! database must have.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use bytes::Bytes;

use super::notation::{show, show_raw};
use crate::replica::{Context, Durable, Export, Import, StateError, StateMachine};
use crate::rng::Rng;
use crate::typed::{Database, OnDisk, Reader, decode_checked, encode_checked, write_reply};

/// The number of commands.
const COMMANDS: usize = 400;

/// The number of commands in a batch that a crash interrupts.
const BATCH: usize = 3;

/// The number of the first database that imports.
const FIRST_TARGET: u64 = 3;

/// The highest key that a record can have.
const LAST_KEY: u64 = (1 << 63) - 1;

type Records = BTreeMap<u64, Vec<u8>>;

/// Like [`check_durable`], but for a [`Database`] with typed commands and queries.
/// `examples/databases/tests/conformance.rs` runs this check on SQLite and redb.
///
/// If the database has a [`reader`](Database::reader), that must give the same answers as `query`, show nothing of
/// an open transaction, and go on answering during an import. The reader is called on the caller's thread.
///
/// Some mistakes [cannot be found](check_durable#what-is-not-checked) in this way: a commit in two transactions, a
/// journal in memory, a `sync` that does nothing, and a command that reads today's date.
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
    run(&mut |number| OnDisk::from(open(number)), command, &queries, show, reader_of);
}

/// A reader that takes and returns encoded values.
type RawReader = Reader<Bytes, Vec<u8>>;

fn reader_of<D: Database>(state: &OnDisk<D>) -> Option<RawReader> {
    let mut reader = succeeds(<D as Database>::reader(state), "reader()")?;
    Some(Box::new(move |context, query| {
        let mut reply = Vec::new();
        write_reply(&reader(context, decode_checked(&query).expect("a query is decoded"))?, &mut reply);
        Ok(reply)
    }))
}

/// Checks a state on disk against the contract of [`Durable`], with a crash between any two of its calls.
///
/// `open(n)` opens database number `n`, and creates it at the first call. `command` draws a random command. The
/// `queries` together must show all data that the commands change. The checks are:
///
/// * The same commands give the same replies and data, wherever the batches end and after any restart.
/// * After a crash, the data belongs to the records, and nothing of an open transaction survives a crash.
/// * No commit before a `sync` is lost.
/// * An export shows the moment at which it was made, and an import replaces all data.
/// * A database opens after an interrupted import, and can import again.
/// * After an import, a database goes on like the exporter, both with and without a restart.
///
/// As in a new cluster, the first transaction [raises](StateMachine::raised) the feature level to that of the build.
///
/// # What is not checked
///
/// A *crash* here drops the state between two calls, and opens it again. Destructors run, and the operating system
/// keeps what was not synced. The whole check takes seconds, on one machine. So these mistakes pass:
///
/// | mistake | how to find it |
/// | --- | --- |
/// | `commit` stores the data and the records in two transactions | kill a process that is writing |
/// | a rollback needs the process, as with SQLite's `journal_mode = MEMORY` | kill it in a large transaction |
/// | `sync` does too little, or nothing | let `open` discard what was not synced |
/// | a command depends on the date, as `CURRENT_DATE` does, or on the machine | review the commands |
///
/// # Panics
///
/// Panics if the state breaks a rule, or returns an error. The message names the rule and the moment.
pub fn check_durable<S: StateMachine + Durable>(
    mut open: impl FnMut(u64) -> S,
    command: impl FnMut(&mut Rng) -> Bytes,
    queries: &[Bytes],
) {
    run(&mut open, command, queries, show_raw, |_| None);
}

fn run<S: StateMachine + Durable>(
    open: &mut dyn FnMut(u64) -> S,
    mut command: impl FnMut(&mut Rng) -> Bytes,
    queries: &[Bytes],
    show: fn(&[u8]) -> String,
    reader: fn(&S) -> Option<RawReader>,
) {
    let mut rng = Rng::new(1);
    let commands = (0..COMMANDS).map(|_| command(&mut rng)).collect();
    let mut check =
        Check { open, show, reader, rng, commands, queries, replies: Vec::new(), contents: Vec::new() };
    check.learn();
    check.crash_in_batches();
    check.crash_in_imports();
}

/// The inputs of the check, and the results that the first database has given.
struct Check<'a, S> {
    open: &'a mut dyn FnMut(u64) -> S,
    show: fn(&[u8]) -> String,
    reader: fn(&S) -> Option<RawReader>,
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

    /// Creates a database, and gives it the feature level of a new cluster.
    fn found(&mut self, number: u64) -> Subject<S> {
        let mut subject = self.create(number);
        if (S::KIND.level)() > 0 {
            succeeds(subject.state.begin(), "begin()");
            subject.state.raised((S::KIND.level)());
            succeeds(subject.state.take_error().map_or(Ok(()), Err), "raised()");
            self.store(&mut subject, Vec::new());
            subject.sync();
        }
        subject
    }

    /// Creates the target of an import: a new database, or one that has applied `len` commands.
    fn target(&mut self, number: u64, len: Option<usize>) -> Subject<S> {
        let Some(len) = len else { return self.create(number) };
        let mut target = self.found(number);
        self.batch(&mut target, len);
        target.sync();
        target
    }

    /// Applies all commands to database 0, each in its own batch, and keeps the results.
    fn learn(&mut self) {
        let mut first = self.found(0);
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
        answers.iter().enumerate().for_each(|(query, answer)| self.assert_answer(at, query, answer, rule));
        assert!(digest == expected.0, "{rule}: after {at} commands, the data is right but digest() differs");
        let rule = "a new reader does not show the last commit or import";
        self.assert_reader(&mut (self.reader)(&subject.state), &[at], rule);
    }

    fn assert_answer(&self, at: usize, query: usize, answer: &[u8], rule: &str) {
        let (show, expected) = (self.show, &self.contents[at].1[query]);
        assert!(
            answer == expected,
            "{rule}: after {at} commands, the query {} gives {} instead of {}",
            show(&self.queries[query]),
            show(answer),
            show(expected)
        );
    }

    /// Asserts that `reader` answers each query with the data of one of the `positions`.
    fn assert_reader(&self, reader: &mut Option<RawReader>, positions: &[usize], rule: &str) {
        let Some(reader) = reader else { return };
        for (number, query) in self.queries.iter().enumerate() {
            let mut answer = |at| succeeds(reader(context(at), query.clone()), &format!("{rule}: a query"));
            if !positions[1..].iter().any(|&at| answer(at) == self.contents[at].1[number]) {
                self.assert_answer(positions[0], number, &answer(positions[0]), rule);
            }
        }
    }

    fn apply(&mut self, subject: &mut Subject<S>) {
        let (at, mut reply) = (subject.position, Vec::new());
        let command = &self.commands[at];
        subject.state.expire(context(at), 8);
        assert!(subject.state.understands(command), "understands() refuses {}", (self.show)(command));
        subject.state.apply(context(at), command, &mut reply);
        succeeds(subject.state.take_error().map_or(Ok(()), Err), "a command");
        if at == self.replies.len() {
            self.replies.push(reply.clone());
        }
        assert!(
            reply == self.replies[at],
            "two databases reply differently to the same command, {}: {} and {}. A reply must not depend \
             on a clock, on random numbers, on the connection, on where a batch ends, or on anything in memory \
             that a restart or an import changes{}",
            (self.show)(command),
            (self.show)(&self.replies[at]),
            (self.show)(&reply),
            if subject.number >= FIRST_TARGET {
                ". The second database is the target of an import"
            } else {
                ""
            }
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
        let mut subject = self.found(1);
        for boundary in (0..=BATCH + 2).cycle() {
            if subject.position + BATCH > COMMANDS {
                return;
            }
            let (mut reader, before) = ((self.reader)(&subject.state), subject.position);
            succeeds(subject.state.begin(), "begin()");
            (0..boundary.min(BATCH)).for_each(|_| self.apply(&mut subject));
            self.assert_reader(&mut reader, &[before], "a reader must show nothing of an open transaction");
            let mut when = "within a batch";
            if boundary > BATCH {
                self.commit(&mut subject);
                self.assert_reader(
                    &mut reader,
                    &[before, subject.position],
                    "a reader must outlast a commit",
                );
                when = "after commit()";
            }
            if boundary > BATCH + 1 {
                subject.sync();
                when = "after sync()";
            }
            drop(reader);
            subject = self.crash(subject, when);
            let len = self.rng.below(12) as usize;
            self.batch(&mut subject, len);
            self.assert_content(&mut subject, "the data depends on where a batch ends, or on a restart");
        }
    }

    /// Exports database 2 while it goes on, and imports that into new and used databases with crashes.
    fn crash_in_imports(&mut self) {
        let (mut source, position) = (self.found(2), COMMANDS / 2);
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
        for (number, len) in (FIRST_TARGET..).zip([None, Some(position / 2)]) {
            let target = self.target(number, len);
            self.import_without_restart(target, &steps, position);
        }
        // Crashes between the middle chunks are all alike.
        let stops = (0..=steps.len()).filter(|stop| *stop < 4 || stop + 3 > steps.len());
        for (number, stop) in (FIRST_TARGET + 2..).zip(stops) {
            // The target is new, behind the export, or has data that the export lacks.
            let mut target = self.target(
                number,
                [None, Some(position / 2), Some(COMMANDS)][(number - FIRST_TARGET - 2) as usize % 3],
            );
            steps[..stop].iter().for_each(|step| succeeds(target.state.import(*step), "import()"));
            drop(target);
            let mut state = (self.open)(number);
            succeeds(state.records(), "after a crash during an import, records()");
            steps
                .iter()
                .for_each(|step| succeeds(state.import(*step), "after a crash during an import, import()"));
            let subject = self.complete_import(Subject { number, state, position, commits: Vec::new() });
            let mut subject = self.crash(subject, "after an import");
            self.batch(&mut subject, 50);
            let rule = "an imported database goes on differently, so the export leaves something out";
            self.assert_content(&mut subject, rule);
        }
    }

    /// Imports the data of `position` and goes on at once, as a node does. A restart would correct whatever the
    /// import leaves wrong in memory.
    fn import_without_restart(&mut self, mut target: Subject<S>, steps: &[Import<'_>], position: usize) {
        let mut reader = if target.position > 0 { (self.reader)(&target.state) } else { None };
        for step in steps {
            succeeds(target.state.import(*step), "import()");
            self.assert_reader(&mut reader, &[target.position, position], "a reader must outlast an import");
        }
        let mut subject = self.complete_import(Subject { position, commits: Vec::new(), ..target });
        drop(reader);
        let rule = "an imported database goes on differently. The export must leave nothing out, and an import must \
                    renew what is kept in memory, such as counters and the settings of a connection";
        while subject.position < COMMANDS {
            self.batch(&mut subject, 25);
            self.assert_content(&mut subject, rule);
        }
    }

    /// Rewrites the records of a database that has just imported, as a node does.
    fn complete_import(&mut self, mut subject: Subject<S>) -> Subject<S> {
        succeeds(subject.state.sync(), "sync()");
        let rule = "an import does not give the exported data. An export must not show later commits, and an import \
                    must remove all other data, also that of an interrupted import";
        self.assert_content(&mut subject, rule);
        let stale = subject.records().into_keys().filter(|key| *key > 0).map(|key| (key, None)).collect();
        succeeds(subject.state.begin(), "begin()");
        self.store(&mut subject, stale);
        subject.sync();
        subject
    }
}

#[cfg(test)]
pub(super) mod tests;
