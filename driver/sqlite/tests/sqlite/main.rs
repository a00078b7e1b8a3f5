//! Tests of `quorate-sqlite`, on an app whose commands are lists of statements.

mod calls;
mod commands;
mod copies;
mod damage;
mod effects;
mod folders;
mod golden;
mod leases;
mod migrations;
mod nodes;
mod random;
mod releases;
#[cfg(unix)]
mod rollout;

use quorate_core::Context;
use quorate_core::internal::{Fingerprint, planted};
use quorate_core::replica::{Durable, Export, Import};
use quorate_core::typed::Database;
use quorate_sqlite::rusqlite::functions::FunctionFlags;
use quorate_sqlite::rusqlite::types::Value;
use quorate_sqlite::rusqlite::{self, Connection};
use quorate_sqlite::{App, Error, Migration, Sqlite, Transaction};
use tempfile::TempDir;

thread_local!(static APPLIED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) });

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
enum Command {
    /// Statements, separated by `|`. The error of a statement that begins with `?` is ignored, and `!` panics.
    Sql(String),
    Migrate(Migration),
    Script(String),
}

struct Plain;

impl App for Plain {
    type Command = Command;
    type Query = String;
    type Reply = String;
    type Error = Error;

    const QUERY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

    fn register(db: &Connection) -> rusqlite::Result<()> {
        let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
        db.create_scalar_function("twice", 1, flags, |call| Ok(2 * call.get::<i64>(0)?))?;
        db.create_collation("backwards", |one, other| other.cmp(one))
    }

    fn apply(tx: &Transaction<'_>, command: Command) -> Result<String, Error> {
        APPLIED.set(APPLIED.get() + 1);
        match command {
            Command::Sql(sql) => Self::query(tx, sql),
            Command::Migrate(migration) => Ok(tx.migrate(&migration)?.to_string()),
            Command::Script(sql) => tx.execute_batch(&sql).map(|()| String::new()),
        }
    }

    fn query(tx: &Transaction<'_>, sql: String) -> Result<String, Error> {
        let text = |value| match value {
            Value::Text(text) => text,
            Value::Integer(number) => number.to_string(),
            other => format!("{other:?}"),
        };
        let mut rows = Vec::new();
        for statement in sql.split('|').map(str::trim) {
            assert_ne!(statement, "!");
            match statement.strip_prefix('?') {
                Some(statement) => rows.push(format!("{:?}", tx.execute(statement, []))),
                None => rows.extend(tx.query_rows(statement, [], |row| {
                    Ok((0..).map_while(|at| row.get(at).ok()).map(text).collect::<Vec<_>>().join(","))
                })?),
            }
        }
        Ok(rows.join(" "))
    }
}

/// 2023-11-14 22:13:20.123.
const NOW: Context = Context::at(2, 1_700_000_000_123);

/// A database with an open batch.
struct Node {
    db: Sqlite<Plain>,
    directory: TempDir,
}

impl Node {
    fn with(sql: &str) -> Self {
        let mut node = Self::open(tempfile::tempdir().unwrap());
        node.run(sql).unwrap();
        node
    }

    /// Returns the database of a node whose cluster has not been upgraded.
    fn of_0_1_8(sql: &str) -> Self {
        let mut node = Self::open(tempfile::tempdir().unwrap());
        node.db.records().unwrap();
        node.run(sql).unwrap();
        node
    }

    fn upgrade(&mut self) {
        self.db.cluster_raised(10, 7).unwrap();
        self.between_batches(|_| ());
    }

    fn script(&mut self, sql: &str) -> Result<(), Error> {
        self.db.apply(NOW, Command::Script(sql.into())).unwrap().map(drop)
    }

    fn open(directory: TempDir) -> Self {
        let mut db = Sqlite::open(directory.path()).unwrap();
        db.begin().unwrap();
        Self { db, directory }
    }

    fn run(&mut self, sql: &str) -> Result<String, Error> {
        self.db.apply(NOW, Command::Sql(sql.into())).unwrap()
    }

    /// Runs `command` as a leader does. Returns its reply and its effects.
    fn rehearse(&mut self, context: Context, command: Command) -> (Result<String, Error>, Vec<u8>) {
        let (mut reply, mut effects) = (None, Vec::new());
        self.db.rehearse(context, (command, b""), &mut effects, &mut |it| reply = Some(it.clone())).unwrap();
        (reply.unwrap(), effects)
    }

    fn between_batches<T>(&mut self, then: impl FnOnce(&mut Sqlite<Plain>) -> T) -> T {
        self.db.commit(&[(0, Some(vec![1]))]).unwrap();
        let result = then(&mut self.db);
        self.db.begin().unwrap();
        result
    }

    fn read(&mut self, sql: &str) -> Result<String, Error> {
        self.between_batches(|db| db.query(NOW, sql.into()).unwrap())
    }

    fn fingerprint(&mut self) -> Fingerprint {
        self.between_batches(|db| db.shared_database().unwrap().freeze().unwrap().fingerprint().unwrap())
    }

    fn export(&mut self) -> Export {
        self.between_batches(|db| db.export().unwrap())
    }

    fn import(&mut self, export: Export) {
        self.between_batches(|db| {
            db.import(Import::Begin).unwrap();
            export.for_each(|chunk| db.import(Import::Chunk(&chunk.unwrap())).unwrap());
            db.import(Import::End).unwrap();
        });
    }

    fn restart(mut self) -> Self {
        self.between_batches(|db| db.sync().unwrap());
        drop(self.db);
        Self::open(self.directory)
    }
}

/// Runs `sql` as release 0.1.8 would, which empties the lock file, and knows nothing of the checksums.
fn as_release_0_1_8(directory: &std::path::Path, sql: &str) {
    std::fs::File::create(directory.join("data.lock")).unwrap();
    Connection::open(directory.join("data.sqlite")).unwrap().execute_batch(sql).unwrap();
}
