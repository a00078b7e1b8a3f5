//! The `Database` of the golden files: a `Ledger` and the node's records, which each sync writes to one file.
//! A crash therefore loses all commits since the last sync, and the node must apply those entries again.
//!
//! This type stands for a user's program that was written against a release, so do not change it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_core::typed::{decode, encode};
use quorate_tokio::{Context, Database, Durable, Export, Import, Model, StateError};

use crate::ledger::{Command, Ledger, Reply};

/// The length of each chunk of an export, except the last chunk.
const CHUNK: usize = 500;

pub struct FileDatabase {
    path: PathBuf,
    pub ledger: Ledger,
    records: BTreeMap<u64, Vec<u8>>,
    imported: Vec<u8>,
}

impl FileDatabase {
    pub fn open(path: &Path) -> Self {
        let (ledger, records) =
            if path.exists() { decode(&fs::read(path).unwrap()).unwrap() } else { Default::default() };
        Self { path: path.into(), ledger, records, imported: Vec::new() }
    }
}

impl Database for FileDatabase {
    type Command = Command;
    type Query = ();
    type Reply = Reply;

    const LEVEL: u64 = Ledger::LEVEL;

    fn apply(&mut self, context: Context, command: Command) -> Result<Reply, StateError> {
        Ok(self.ledger.apply(context, command))
    }

    fn query(&self, context: Context, (): ()) -> Result<Reply, StateError> {
        Ok(self.ledger.query(context, ()))
    }

    fn level(command: &Command) -> u64 {
        Ledger::level(command)
    }

    fn next_deadline(&self) -> Option<u64> {
        self.ledger.next_deadline()
    }

    fn expire(&mut self, context: Context) -> Result<(), StateError> {
        self.ledger.expire(context);
        Ok(())
    }

    fn digest(&self) -> u128 {
        self.ledger.digest()
    }
}

impl Durable for FileDatabase {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        Ok(self.records.clone().into_iter().collect())
    }

    fn begin(&mut self) -> Result<(), StateError> {
        Ok(())
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        for (key, value) in records {
            self.records.remove(key);
            self.records.extend(value.clone().map(|value| (*key, value)));
        }
        Ok(())
    }

    // No test cuts the power, so the file needs no fsync.
    fn sync(&mut self) -> Result<(), StateError> {
        let mut bytes = Vec::new();
        encode(&(&self.ledger, &self.records), &mut bytes)?;
        Ok(fs::write(&self.path, bytes)?)
    }

    fn export(&self) -> Result<Export, StateError> {
        let mut bytes = Vec::new();
        encode(&self.ledger, &mut bytes)?;
        let chunks: Vec<_> = bytes.chunks(CHUNK).map(|chunk| Ok(chunk.to_vec())).collect();
        Ok(Box::new(chunks.into_iter()))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        match step {
            Import::Begin => self.imported.clear(),
            Import::Chunk(chunk) if chunk.len() > CHUNK || !self.imported.len().is_multiple_of(CHUNK) => {
                return Err("the chunks have other boundaries than in the export".into());
            }
            Import::Chunk(chunk) => self.imported.extend(chunk),
            Import::End => self.ledger = decode(&self.imported)?,
        }
        Ok(())
    }
}
