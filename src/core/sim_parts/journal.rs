//! A simulated database: a list of the ids of all applied commands. The database uses every freedom that the
//! contract of `Durable` gives it, and fails where a scenario has set a trap.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use crate::raft::Version;
use crate::replica::durable::{CannotApply, ReadClosure, Setup};
use crate::replica::{
    Condition, Context, Damaged, Durable, Export, Import, NoRestorer, Outcome, RawReader, SharedDatabase,
    StateError, StateMachine, View,
};
use crate::rng::Rng;
use crate::typed::{decode, encode};

/// The text of each injected error.
pub const INJECTED: &str = "the injected error";

/// The number of ids in one chunk of an export.
const CHUNK: usize = 100;

type Records = BTreeMap<u64, Vec<u8>>;

/// The content of a database after one commit.
#[derive(Debug, Clone, Default)]
pub struct Content {
    pub ids: Vec<u64>,
    pub records: Records,
}

/// The methods of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Records,
    Query,
    Begin,
    Apply,
    Commit,
    Sync,
    /// The start of an export, or the read of one of its chunks.
    Export,
    ImportBegin,
    ImportChunk,
    ImportEnd,
}

/// The ways in which a database can import.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Style {
    /// One transaction replaces everything, and brings the exporter's records along.
    #[default]
    Atomic,
    /// The first step deletes the data, and each chunk is committed by itself. The old records stay.
    Gradual,
    /// The data is replaced outside the transactions, so a power cut can undo that and keep later commits.
    Renamed,
}

/// Whether a reader shows the commit at which it was opened, or the latest commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readers {
    Frozen,
    Live,
}

/// A damaged page, which stays until an import ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BadPage {
    /// Whether commands and queries read the page. Exports and scrubs always do.
    pub is_in_use: bool,
    pub is_found: bool,
}

/// Makes one call fail: the one that comes `later` calls after the next call of the kind `from`.
#[derive(Debug, Clone, Copy)]
pub struct Trap {
    pub from: Option<Call>,
    pub later: u64,
}

/// The files of a database, which outlive its processes.
#[derive(Debug, Clone, Default)]
pub struct Storage {
    synced: Content,
    unsynced: Vec<Content>,
    /// The data that an unsynced import has replaced in the style `Renamed`.
    replaced: Option<Vec<u64>>,
    pub style: Style,
    pub readers: Option<Readers>,
    /// Whether the database has a [shared side](SharedDatabase), which needs live readers.
    pub is_shared: bool,
    pub bad_page: Option<BadPage>,
    pub export_len: Option<u64>,
    /// The number of MiB that follow the data in an export. Such an export cannot be imported.
    pub padding: usize,
    pub trap: Option<Trap>,
    /// Whether no command can be applied.
    pub lacks_space: bool,
    /// The number of steps so far, if the database counts them. Each look finds one more.
    pub steps: Option<u64>,
    /// The command that this node's build needs first, and the id that it adds.
    pub migration: Option<(Bytes, u32)>,
    /// The calls that have failed.
    pub failed: Vec<Call>,
    /// The number of calls of each kind, indexed by `Call`.
    calls: [u64; 10],
}

impl Storage {
    pub fn content(&self) -> &Content {
        self.unsynced.last().unwrap_or(&self.synced)
    }

    pub fn count(&self, call: Call) -> u64 {
        self.calls[call as usize]
    }

    /// Keeps none, all, or a random number of the unsynced commits. Mostly an unsynced import in the style `Renamed`
    /// is undone instead, and all commits are kept.
    pub fn cut_power(&mut self, rng: &mut Rng) {
        let (all, undone) = (self.unsynced.len(), self.replaced.take().filter(|_| rng.chance(3, 4)));
        if undone.is_none() {
            self.unsynced.truncate([0, all, rng.below(all as u64 + 1) as usize][rng.below(3) as usize]);
        }
        self.sync();
        undone.into_iter().for_each(|ids| self.synced.ids = ids);
    }

    fn sync(&mut self) {
        self.synced = self.content().clone();
        (self.unsynced, self.replaced) = (Vec::new(), None);
    }

    fn change(&mut self, change: impl FnOnce(&mut Content)) {
        let mut content = self.content().clone();
        change(&mut content);
        self.unsynced.push(content);
    }

    /// Counts a call, and fails it if it meets the bad page, or if the trap is due.
    pub fn enter(&mut self, call: Call) -> Result<(), StateError> {
        self.calls[call as usize] += 1;
        match (call, &mut self.bad_page) {
            (Call::Records, Some(BadPage { is_found: true, .. })) => return Err(Box::new(damage())),
            (Call::Export, Some(page))
            | (Call::Apply | Call::Query, Some(page @ BadPage { is_in_use: true, .. })) => {
                page.is_found = true;
                return Err(Box::new(damage()));
            }
            (Call::ImportEnd, page) => *page = None,
            (Call::Apply, _) if self.lacks_space => return Err(Box::new(CannotApply("no space".into()))),
            _ => {}
        }
        let Some(trap) = self.trap.as_mut().filter(|it| it.from.is_none_or(|from| from == call)) else {
            return Ok(());
        };
        if let Some(later) = trap.later.checked_sub(1) {
            *trap = Trap { from: None, later };
            return Ok(());
        }
        self.trap = None;
        self.failed.push(call);
        Err(INJECTED.into())
    }
}

/// A `Storage` that a scenario shares with a node.
#[derive(Debug, Clone, Default)]
pub struct Files(Arc<Mutex<Storage>>);

impl Files {
    pub fn lock(&self) -> MutexGuard<'_, Storage> {
        self.0.lock().expect("no call has panicked")
    }
}

fn damage() -> Damaged {
    Damaged("the bad page".into())
}

impl SharedDatabase for Files {
    fn check(&self) -> Condition {
        Condition {
            damage: self.lock().bad_page.filter(|it| it.is_found).map(|_| damage()),
            ..Condition::default()
        }
    }

    fn scrub(&self, from: u64) -> Option<u64> {
        if from < 2 {
            return Some(from + 1);
        }
        self.lock().bad_page.iter_mut().for_each(|page| page.is_found = true);
        None
    }

    fn freeze(&self) -> Option<Box<dyn View>> {
        None
    }

    fn interrupt(&self) {}

    fn steps(&self) -> u64 {
        let steps = &mut self.lock().steps;
        *steps = steps.map(|it| it + 1);
        steps.unwrap_or(0)
    }

    fn setup(&self) -> Option<&dyn Setup> {
        self.lock().migration.is_some().then_some(self)
    }

    fn keep(&self, _: ReadClosure) -> Box<dyn AsRef<[u8]> + Send + Sync> {
        unreachable!("a journal has no connection to lend")
    }

    fn run(&self, _: Context, _: &[u8]) -> Result<(), StateError> {
        Ok(())
    }
}

impl Setup for Files {
    fn due(&self, _: Version) -> Result<Vec<usize>, String> {
        let storage = self.lock();
        let is_due = |(_, id): &(_, u32)| storage.content().ids.iter().all(|it| *it as u32 != *id);
        Ok(Vec::from_iter(storage.migration.as_ref().is_some_and(is_due).then_some(0)))
    }

    fn command(&self, _: usize, _: Version) -> Option<Bytes> {
        self.lock().migration.as_ref().map(|it| it.0.clone())
    }

    fn failure(&self, _: usize, outcome: Outcome) -> Option<String> {
        let has_failed =
            matches!(outcome, Outcome::Reply(reply) if crate::replica::panic_in(&reply).is_some());
        has_failed.then(|| "the migration has failed".into())
    }
}

/// An open database. A command starts with its id, and its reply is the number of ids so far, as is the answer to
/// any query.
#[derive(Default)]
pub struct Journal {
    files: Files,
    /// The ids that the open transaction has added.
    added: Vec<u64>,
    digest: u128,
    incoming: Content,
    error: Cell<Option<StateError>>,
}

fn hashed(digest: u128, id: &u64) -> u128 {
    (digest ^ u128::from(*id)).wrapping_mul(0x0100_0000_0000_0000_0000_013b)
}

impl Journal {
    pub fn open(files: Files) -> Self {
        let digest = files.lock().content().ids.iter().fold(0, hashed);
        Self { files, digest, ..Self::default() }
    }

    /// Returns the ids of all applied commands, with those of the open transaction.
    pub fn ids(&self) -> Vec<u64> {
        [&self.files.lock().content().ids[..], &self.added].concat()
    }

    fn reply(&self, out: &mut Vec<u8>) {
        out.extend(((self.files.lock().content().ids.len() + self.added.len()) as u64).to_le_bytes());
    }

    /// Returns whether `call` succeeds, and keeps its error otherwise.
    fn passes(&self, call: Call) -> bool {
        self.files.lock().enter(call).map_err(|error| self.error.set(Some(error))).is_ok()
    }
}

impl StateMachine for Journal {
    type View = Vec<u8>;
    type Restorer = NoRestorer<Self>;

    fn empty(_: u128) -> Self {
        Self::default()
    }

    fn apply(&mut self, _: Context, command: &[u8], out: &mut Vec<u8>) {
        if self.passes(Call::Apply) {
            let id = u64::from_le_bytes(*command.first_chunk().expect("a command starts with its id"));
            self.added.push(id);
            self.digest = hashed(self.digest, &id);
            self.reply(out);
        }
    }

    fn query(&self, _: Context, _: &[u8], out: &mut Vec<u8>) {
        if self.passes(Call::Query) {
            self.reply(out);
        }
    }

    fn view(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restorer() -> NoRestorer<Self> {
        NoRestorer::default()
    }

    fn digest(&self) -> u128 {
        self.digest
    }
}

impl Durable for Journal {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        let mut storage = self.files.lock();
        storage.enter(Call::Records)?;
        Ok(storage.content().records.clone().into_iter().rev().collect())
    }

    fn begin(&mut self) -> Result<(), StateError> {
        self.files.lock().enter(Call::Begin)
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        let (mut storage, added) = (self.files.lock(), std::mem::take(&mut self.added));
        let entered = storage.enter(Call::Commit);
        // Every second commit that reports an error has taken effect nevertheless.
        if entered.is_ok() || storage.count(Call::Commit).is_multiple_of(2) {
            storage.change(|content| {
                content.ids.extend(added);
                for (key, value) in records {
                    content.records.remove(key);
                    content.records.extend(value.clone().map(|value| (*key, value)));
                }
            });
        }
        entered
    }

    fn roll_back(&mut self) -> Result<(), StateError> {
        *self = Self::open(self.files.clone());
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StateError> {
        let mut storage = self.files.lock();
        storage.enter(Call::Sync).map(|()| storage.sync())
    }

    fn export(&self) -> Result<Export, StateError> {
        let files = self.files.clone();
        files.lock().enter(Call::Export)?;
        let Content { ids, records } = files.lock().content().clone();
        let mut chunks = vec![(Vec::new(), records)];
        chunks.extend(ids.chunks(CHUNK).map(|ids| (ids.to_vec(), Records::new())));
        let padding = (0..files.lock().padding).map(|_| Ok(vec![0; 1 << 20]));
        let chunks = chunks.into_iter().map(move |chunk| {
            let mut bytes = Vec::new();
            files.lock().enter(Call::Export)?;
            encode(&chunk, &mut bytes)?;
            Ok(bytes)
        });
        Ok(Box::new(chunks.chain(padding)))
    }

    fn export_len(&self) -> Option<u64> {
        self.files.lock().export_len
    }

    fn raw_reader(&self) -> Result<Option<RawReader>, StateError> {
        let Some(readers) = self.files.lock().readers else { return Ok(None) };
        let (files, frozen) = (self.files.clone(), self.files.lock().content().ids.len());
        Ok(Some(Box::new(move |_, _, out| {
            files.lock().enter(Call::Query)?;
            let len = if readers == Readers::Frozen { frozen } else { files.lock().content().ids.len() };
            out.extend((len as u64).to_le_bytes());
            Ok(())
        })))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        let mut storage = self.files.lock();
        match step {
            Import::Begin => {
                storage.enter(Call::ImportBegin)?;
                self.incoming = Content::default();
            }
            Import::Chunk(bytes) => {
                storage.enter(Call::ImportChunk)?;
                let (ids, records): (Vec<u64>, Records) = decode(bytes)?;
                self.incoming.ids.extend(ids);
                self.incoming.records.extend(records);
            }
            Import::End => storage.enter(Call::ImportEnd)?,
        }
        let Content { ids, records } = self.incoming.clone();
        self.digest = ids.iter().fold(0, hashed);
        match (storage.style, step) {
            (Style::Gradual, _) => storage.change(|content| content.ids = ids),
            (Style::Atomic, Import::End) => storage.change(|content| *content = Content { ids, records }),
            (Style::Renamed, Import::End) => {
                let old = storage.synced.ids.clone();
                storage.replaced.get_or_insert(old);
                storage.change(|content| content.ids = ids);
            }
            _ => {}
        }
        Ok(())
    }

    fn shared_database(&self) -> Option<Arc<dyn SharedDatabase>> {
        self.files.lock().is_shared.then(|| Arc::new(self.files.clone()) as _)
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.error.take()
    }
}
