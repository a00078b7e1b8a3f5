//! Makes `Tape` a database. A second type of state would compile the whole replica once more.
//!
//! The files of the database belong to the test's thread, so a test has one database at a time.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::cell::RefCell;
use core::mem;

use crate::internal::ReadClosure;
use crate::replica::testing::Tape;
use crate::replica::{
    Condition, Context, Damaged, Durable, Export, Fingerprint, Import, RawReader, Restorer, SharedDatabase,
    StateError, StateMachine, View,
};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Readers {
    #[default]
    None,
    /// A reader shows the commit at which it was opened.
    Frozen,
    /// The database has a shared side, and its readers show the last commit.
    Live,
}

#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) records: BTreeMap<u64, Vec<u8>>,
    /// The call that fails next, and its error. A command or a query counts as the call `statement`.
    pub(super) trap: Option<(&'static str, StateError)>,
    pub(super) export_len: Option<u64>,
    pub(super) is_batch_full: bool,
    readers: Readers,
    committed: Option<Tape>,
    incoming: Vec<u8>,
    calls: Vec<&'static str>,
}

impl Disk {
    pub(crate) fn new(readers: Readers) -> Self {
        Self { readers, ..Self::default() }
    }
}

thread_local! {
    static DISK: RefCell<Disk> = RefCell::default();
}

pub(crate) fn disk<T>(access: impl FnOnce(&mut Disk) -> T) -> T {
    DISK.with_borrow_mut(access)
}

/// Returns the data as of the last commit.
pub(crate) fn open() -> Tape {
    disk(|it| it.committed.clone()).unwrap_or_else(|| Tape::empty(0))
}

/// Returns the calls that have changed or exported the database since this was last asked.
pub(super) fn calls() -> String {
    disk(|it| mem::take(&mut it.calls)).join(" ")
}

/// Makes the next `call` fail.
pub(crate) fn fail(call: &'static str, is_damage: bool) {
    let error = if is_damage { Damaged("page 7".into()).into() } else { "the disk is full".into() };
    disk(|it| it.trap = Some((call, error)));
}

fn check(call: &'static str) -> Result<(), StateError> {
    disk(|it| it.trap.take_if(|trap| trap.0 == call)).map_or(Ok(()), |(_, error)| Err(error))
}

fn enter(call: &'static str) -> Result<(), StateError> {
    disk(|it| it.calls.push(call));
    check(call)
}

impl Durable for Tape {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        check("records")?;
        Ok(disk(|it| it.records.clone().into_iter().rev().collect()))
    }

    fn begin(&mut self) -> Result<(), StateError> {
        enter("begin")
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        enter("commit")?;
        disk(|it| {
            it.committed = Some(self.clone());
            for (key, value) in records {
                it.records.remove(key);
                it.records.extend(value.clone().map(|value| (*key, value)));
            }
        });
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StateError> {
        enter("sync")
    }

    fn export(&self) -> Result<Export, StateError> {
        enter("export")?;
        let mut chunk = Vec::new();
        self.view().read(usize::MAX, &mut chunk);
        Ok(Box::new([check("read").map(|()| chunk)].into_iter()))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        match step {
            Import::Begin => enter("import"),
            Import::Chunk(chunk) => enter("chunk").map(|()| disk(|it| it.incoming = chunk.to_vec())),
            Import::End => {
                let mut restorer = Self::restorer();
                restorer.push(&disk(|it| mem::take(&mut it.incoming)))?;
                *self = restorer.finish()?;
                enter("end")
            }
        }
    }

    fn export_len(&self) -> Option<u64> {
        disk(|it| it.export_len)
    }

    fn is_batch_full(&self) -> bool {
        disk(|it| it.is_batch_full)
    }

    fn raw_reader(&self) -> Result<Option<RawReader>, StateError> {
        let frozen = match disk(|it| it.readers) {
            Readers::None => return Ok(None),
            Readers::Frozen => Some(self.clone()),
            Readers::Live => None,
        };
        Ok(Some(Box::new(move |context, query, out| {
            frozen.clone().unwrap_or_else(open).query(context, query, out);
            check("statement")
        })))
    }

    fn shared_database(&self) -> Option<Arc<dyn SharedDatabase>> {
        (disk(|it| it.readers) == Readers::Live).then(|| Arc::new(Shared) as _)
    }

    fn take_error(&mut self) -> Option<StateError> {
        check("statement").err()
    }
}

/// The shared side of the database. Its fingerprint is the number of items.
struct Shared;

impl SharedDatabase for Shared {
    fn check(&self) -> Condition {
        Condition::default()
    }

    fn scrub(&self, _: u64) -> Option<u64> {
        None
    }

    fn freeze(&self) -> Option<Box<dyn View>> {
        Some(Box::new(Fingerprint::of_content(open().items().len() as u64, 0)))
    }

    fn interrupt(&self) {}

    fn keep(&self, _: ReadClosure) -> Box<dyn AsRef<[u8]> + Send + Sync> {
        Box::new([])
    }

    fn run(&self, _: Context, _: &[u8]) -> Result<(), StateError> {
        Ok(())
    }
}
