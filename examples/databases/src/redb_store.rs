//! A key-value store on redb as a replicated state.

use std::iter;
use std::path::Path;

use quorate_tokio::quorate_core::typed::{decode, encode};
use quorate_tokio::{Context, Database, Durable, Export, Import, StateError};
use redb::{
    Durability, ReadableDatabase, ReadableTable, ReadableTableMetadata, TableDefinition, WriteTransaction,
};
use serde::{Deserialize, Serialize};

const VALUES: TableDefinition<'_, &str, &str> = TableDefinition::new("values");
const RECORDS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("records");

/// The record that marks imported values until the node has stored its own records, whose keys are lower.
const IMPORTED: u64 = u64::MAX;

/// The total length in bytes of keys and values at which a chunk of an export ends.
const CHUNK: usize = 256 << 10;

/// The size of redb's cache, in bytes.
const CACHE: usize = 32 << 20;

/// A change of the store. Its reply is the key with its earlier value, or nothing if the key was missing.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Command {
    Put { key: String, value: String },
    Append { key: String, tail: String },
    Delete { key: String },
}

/// Keys with their values, in the order of the keys.
pub type Pairs = Vec<(String, String)>;

/// A map of strings in one redb file. A query is a prefix, and returns all pairs whose keys start with it.
pub struct RedbStore {
    /// The transaction of the current batch or import. It is dropped before the database.
    transaction: Option<WriteTransaction>,
    database: redb::Database,
}

impl RedbStore {
    /// Opens the database `file`, and creates it if it is missing.
    pub fn open(file: &Path) -> Result<Self, StateError> {
        let database = redb::Builder::new().set_cache_size(CACHE).create(file)?;
        let mut store = Self { transaction: None, database };
        // A read transaction cannot open a table that no write has created.
        store.begin()?;
        store.transaction()?.open_table(VALUES)?;
        store.commit(&[])?;
        Ok(store)
    }

    fn transaction(&self) -> Result<&WriteTransaction, StateError> {
        Ok(self.transaction.as_ref().ok_or("no transaction is open")?)
    }
}

impl Database for RedbStore {
    type Command = Command;
    type Query = String;
    type Reply = Pairs;

    fn apply(&mut self, _: Context, command: Command) -> Result<Pairs, StateError> {
        let mut table = self.transaction()?.open_table(VALUES)?;
        let (Command::Put { key, .. } | Command::Append { key, .. } | Command::Delete { key }) = &command;
        let earlier = table.get(key.as_str())?.map(|it| it.value().to_owned());
        match &command {
            Command::Put { value, .. } => table.insert(key.as_str(), value.as_str())?,
            Command::Append { tail, .. } => {
                table.insert(key.as_str(), (earlier.clone().unwrap_or_default() + tail).as_str())?
            }
            Command::Delete { .. } => table.remove(key.as_str())?,
        };
        Ok(earlier.into_iter().map(|value| (key.clone(), value)).collect())
    }

    fn query(&self, _: Context, prefix: String) -> Result<Pairs, StateError> {
        let (table, mut pairs) = (self.database.begin_read()?.open_table(VALUES)?, Pairs::new());
        for pair in table.range(prefix.as_str()..)? {
            let (key, value) = pair?;
            if !key.value().starts_with(&prefix) {
                break;
            }
            pairs.push((key.value().into(), value.value().into()));
        }
        Ok(pairs)
    }
}

impl Durable for RedbStore {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        let transaction = self.database.begin_read()?;
        let table = transaction.open_table(RECORDS)?;
        // A node takes a database without records to be empty, so no other node would get these values.
        if table.is_empty()? && !transaction.open_table(VALUES)?.is_empty()? {
            return Err("the database has values that no node has written; pass its export to found_from, and start with a new database".into());
        }
        let records =
            table.iter()?.map(|record| record.map(|(key, value)| (key.value(), value.value().into())));
        Ok(records.filter(|it| !matches!(it, Ok((IMPORTED, _)))).collect::<Result<_, _>>()?)
    }

    fn begin(&mut self) -> Result<(), StateError> {
        // redb allows one write transaction at a time, and an interrupted import may have left one.
        self.transaction = None;
        Ok(self.transaction.insert(self.database.begin_write()?).set_durability(Durability::None)?)
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        let transaction = self.transaction.take().ok_or("no transaction is open")?;
        let mut table = transaction.open_table(RECORDS)?;
        if !records.is_empty() {
            table.remove(IMPORTED)?;
        }
        for (key, value) in records {
            match value {
                Some(value) => table.insert(key, value.as_slice())?,
                None => table.remove(key)?,
            };
        }
        drop(table);
        Ok(transaction.commit()?)
    }

    fn sync(&mut self) -> Result<(), StateError> {
        let mut transaction = self.database.begin_write()?;
        // Without this, redb reads the whole file after a crash.
        transaction.set_quick_repair(true);
        Ok(transaction.commit()?)
    }

    fn export(&self) -> Result<Export, StateError> {
        let mut rest = self.database.begin_read()?.open_table(VALUES)?.range_owned(..)?;
        let mut next_chunk = move || -> Result<Option<Vec<u8>>, StateError> {
            let (mut pairs, mut len, mut chunk) = (Pairs::new(), 0, Vec::new());
            while len < CHUNK
                && let Some((key, value)) = rest.next().transpose()?
            {
                len += key.value().len() + value.value().len() + 1;
                pairs.push((key.value().into(), value.value().into()));
            }
            encode(&pairs, &mut chunk)?;
            Ok((len > 0).then_some(chunk))
        };
        Ok(Box::new(iter::from_fn(move || next_chunk().transpose())))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        match step {
            Import::Begin => {
                self.begin()?;
                self.transaction()?.delete_table(VALUES)?;
                self.transaction()?.open_table(VALUES)?;
            }
            Import::Chunk(chunk) => {
                let mut table = self.transaction()?.open_table(VALUES)?;
                for (key, value) in decode::<Pairs>(chunk)? {
                    table.insert(key.as_str(), value.as_str())?;
                }
            }
            Import::End => self.commit(&[(IMPORTED, Some(Vec::new()))])?,
        }
        Ok(())
    }
}
