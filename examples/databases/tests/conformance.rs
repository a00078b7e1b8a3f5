//! Runs the library's conformance check on both databases, runs both in a test cluster, and tests the SQL that
//! SQLite must refuse.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_databases::redb_store::{Command, RedbStore};
use quorate_databases::sqlite::{Rows, Sqlite, Statement};
use quorate_tokio::quorate_core::node::testing::{Cluster, check_database};
use quorate_tokio::quorate_core::rng::Rng;
use quorate_tokio::{Context, Database, Durable, Export, Import, NodeId, OnDisk, StateError};
use serde_json::{Value, json};
use tempfile::tempdir;

/// A database that is killed instead of closed. Both databases tidy up when they are dropped, so this keeps a copy
/// of their files from just before that, which the next `open` puts back.
struct Killed<D> {
    database: D,
    directory: PathBuf,
}

impl<D> Killed<D> {
    fn open(directory: PathBuf, open: impl FnOnce(&Path) -> Result<D, StateError>) -> Self {
        fs::create_dir_all(directory.with_extension("image")).unwrap();
        let _ = fs::remove_dir_all(&directory);
        fs::rename(directory.with_extension("image"), &directory).unwrap();
        Self { database: open(&directory).unwrap(), directory }
    }
}

impl<D> Drop for Killed<D> {
    fn drop(&mut self) {
        let image = self.directory.with_extension("image");
        fs::create_dir(&image).unwrap();
        for file in
            fs::read_dir(&self.directory).unwrap().map(Result::unwrap).filter(|it| it.path().is_file())
        {
            fs::copy(file.path(), image.join(file.file_name())).unwrap();
        }
    }
}

impl<D: Database> Database for Killed<D> {
    type Command = D::Command;
    type Query = D::Query;
    type Reply = D::Reply;

    fn apply(&mut self, context: Context, command: D::Command) -> Result<D::Reply, StateError> {
        self.database.apply(context, command)
    }

    fn query(&self, context: Context, query: D::Query) -> Result<D::Reply, StateError> {
        self.database.query(context, query)
    }
}

impl<D: Durable> Durable for Killed<D> {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        self.database.records()
    }

    fn begin(&mut self) -> Result<(), StateError> {
        self.database.begin()
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        self.database.commit(records)
    }

    fn sync(&mut self) -> Result<(), StateError> {
        self.database.sync()
    }

    fn export(&self) -> Result<Export, StateError> {
        self.database.export()
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        self.database.import(step)
    }
}

fn sql(sql: &str, params: Value) -> Statement {
    Statement { sql: sql.into(), params: serde_json::from_value(params).unwrap() }
}

fn random_statement(rng: &mut Rng) -> Statement {
    let (name, amount) = (rng.below(40), rng.below(100));
    match rng.below(12) {
        0 => sql(
            "CREATE TABLE accounts (name UNIQUE, coins CHECK (coins >= 0), opened DEFAULT (now_ms()))",
            json!([]),
        ),
        1 => sql(
            "CREATE TABLE files (id INTEGER PRIMARY KEY, owner REFERENCES accounts (name), body)",
            json!([]),
        ),
        2 => sql(["CREATE INDEX rich ON accounts (coins)", "DROP INDEX rich"][name as usize % 2], json!([])),
        3..=5 => {
            sql("INSERT INTO accounts (name, coins) VALUES (?, ?) RETURNING rowid", json!([name, amount]))
        }
        6 => sql(
            "UPDATE accounts SET coins = coins - ? WHERE name > ? RETURNING coins",
            json!([amount / 9, name]),
        ),
        9 => {
            sql("INSERT OR ROLLBACK INTO accounts (name, coins) VALUES (?, 1), (?, 1)", json!([name, amount]))
        }
        7 => sql("DELETE FROM accounts WHERE name = ?", json!([name])),
        8 => sql("INSERT INTO accounts (name, coins) VALUES (random(), last_insert_rowid())", json!([])),
        _ => sql("INSERT INTO files (owner, body) VALUES (?, zeroblob(100000)) RETURNING id", json!([name])),
    }
}

fn random_command(rng: &mut Rng) -> Command {
    let key = format!("key-{}", rng.below(100));
    match rng.below(4) {
        0 => Command::Delete { key },
        1 => Command::Append { key, tail: rng.next_u64().to_string() },
        _ => Command::Put { key, value: "v".repeat(rng.below(20_000) as usize) },
    }
}

#[test]
fn sqlite_follows_the_contract() {
    let root = tempdir().unwrap();
    let queries =
        ["SELECT rowid, * FROM accounts", "SELECT id, owner FROM files", "SELECT sql FROM sqlite_schema"];
    let open = |number: u64| Killed::open(root.path().join(number.to_string()), Sqlite::open);
    check_database(open, random_statement, &queries.map(|it| sql(it, json!([]))));
}

#[test]
fn redb_follows_the_contract() {
    let root = tempdir().unwrap();
    let open = |number: u64| {
        Killed::open(root.path().join(number.to_string()), |it| RedbStore::open(&it.join("redb")))
    };
    check_database(open, random_command, &[String::new()]);
}

/// Writes while node 3 is down for so long that it needs a snapshot. Then crashes all nodes, and compares them.
fn survives_crashes<D: Database>(
    open: fn(&Path) -> Result<D, StateError>,
    command: fn(&mut Rng) -> D::Command,
    query: fn() -> D::Query,
) where
    D::Reply: PartialEq + std::fmt::Debug,
{
    let (root, mut rng) = (tempdir().unwrap(), Rng::new(7));
    let path = root.path().to_owned();
    let open = move |id: NodeId| OnDisk::from(Killed::open(path.join(id.to_string()), open));
    let shorten_log = |config: &mut quorate_tokio::quorate_core::node::Config| {
        (config.snapshot_log_bytes, config.segment_bytes, config.raft.trailing_bytes) =
            (Some(8 << 10), 64 << 10, 0);
    };
    let mut cluster = Cluster::on_disk(3, shorten_log, open);
    cluster.crash(NodeId(3));
    (0..1_500).for_each(|_| drop(cluster.write(command(&mut rng)).unwrap()));
    let expected = cluster.read(query()).unwrap();
    cluster.start(NodeId(3));
    assert_eq!(cluster.via(NodeId(3)).read(query()).unwrap(), expected);
    assert_eq!(cluster.node(NodeId(3)).status().counters.snapshots_installed, 1);
    cluster.ids().for_each(|id| cluster.crash(id));
    cluster.ids().for_each(|id| cluster.start(id));
    cluster.ids().for_each(|id| assert_eq!(cluster.via(id).read(query()).unwrap(), expected));
}

#[test]
fn sqlite_nodes_are_equal_after_a_snapshot_and_crashes() {
    survives_crashes(Sqlite::open, random_statement, || sql("SELECT rowid, * FROM accounts", json!([])));
}

#[test]
fn redb_nodes_are_equal_after_a_snapshot_and_crashes() {
    survives_crashes(|it| RedbStore::open(&it.join("redb")), random_command, String::new);
}

#[test]
fn sqlite_at_level_0_has_the_results_of_the_released_server() {
    let directory = tempdir().unwrap();
    let mut database = Sqlite::open(directory.path()).unwrap();
    database.begin().and_then(|()| database.raised(0)).unwrap();
    let mut run =
        |text: &str| -> Rows { database.apply(Context::at(2, 5_000), sql(text, json!([]))).unwrap() };
    run("CREATE TABLE t (a UNIQUE, b DEFAULT CURRENT_TIMESTAMP)").unwrap();
    assert_eq!(run("INSERT INTO t VALUES (1, now_ms()) RETURNING b"), Ok(vec![vec![json!(5_000)]]));
    for refused in [
        "INSERT INTO t (a) VALUES (2)",
        "INSERT INTO t VALUES (2, 0), (3, random())",
        "INSERT INTO t VALUES (2, datetime('now'))",
        "INSERT INTO t VALUES (2, changes())",
        "INSERT OR ROLLBACK INTO t VALUES (1, 0)",
        "INSERT INTO t VALUES (2, 0); COMMIT",
        "INSERT INTO t SELECT 2, page_count FROM pragma_page_count",
        "INSERT INTO t VALUES (?, ?)",
        "WITH RECURSIVE n (i) AS (SELECT 2 UNION ALL SELECT i + 1 FROM n) INSERT INTO t SELECT i, 0 FROM n",
        "CREATE TABLE u (a REFERENCES t (a) DEFERRABLE INITIALLY DEFERRED)",
        "CREATE TEMP TABLE u (a)",
        "CREATE TABLE temp.u (a)",
        "CREATE TRIGGER temp.u AFTER INSERT ON t BEGIN DELETE FROM t; END",
        "DELETE FROM \"Quorate_Records\"",
        "INSERT INTO t VALUES (2, zeroblob(2000000)) RETURNING b",
        "INSERT INTO t VALUES (2, zeroblob(20000000))",
        "INSERT INTO t VALUES (2, fts3_tokenizer('simple'))",
        "CREATE TABLE u AS SELECT * FROM sqlite_schema",
        "CREATE TABLE u (id INTEGER PRIMARY KEY AUTOINCREMENT)",
        "CREATE INDEX days ON t (date(a))",
        "INSERT INTO t SELECT cid + 5, 0 FROM pragma_table_info('t')",
        "COMMIT",
        "SAVEPOINT s",
        "PRAGMA case_sensitive_like = 1",
        "ATTACH ':memory:' AS other",
        "VACUUM",
        "ANALYZE",
        "nonsense",
    ] {
        assert!(run(refused).is_err(), "{refused}");
    }
    run("CREATE TABLE parent (data_version UNIQUE)").unwrap();
    run("CREATE TABLE child (a REFERENCES parent (data_version) ON DELETE SET NULL)").unwrap();
    run("INSERT OR FAIL INTO parent VALUES (1), (1)").unwrap_err();
    run("INSERT OR ROLLBACK INTO parent VALUES (1)").unwrap_err();
    run("INSERT INTO child (rowid, a) VALUES (9223372036854775807, 1)").unwrap();
    run("DROP TABLE parent").unwrap();
    run("ALTER TABLE t ADD COLUMN c CHECK (c > 0)").unwrap();
    run("ALTER TABLE t RENAME TO renamed").unwrap();
    database.commit(&[]).unwrap();
    let ask = |text: &str| database.query(Context::at(2, 5_000), sql(text, json!([]))).unwrap();
    assert_eq!(
        ask("SELECT a, date(b / 1000, 'unixepoch') FROM renamed"),
        Ok(vec![vec![json!(1), json!("1970-01-01")]])
    );
    assert_eq!(ask("SELECT value FROM json_each('[7]')"), Ok(vec![vec![json!(7)]]));
    for refused in [
        "DELETE FROM renamed",
        "BEGIN",
        "VACUUM",
        "REINDEX",
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT i FROM n",
    ] {
        assert!(ask(refused).is_err(), "{refused}");
    }
}

#[test]
fn upgraded_sqlite_has_dates_and_transactions() {
    let directory = tempdir().unwrap();
    let mut database = Sqlite::open(directory.path()).unwrap();
    let script = || sql("BEGIN; CREATE TABLE t (day); INSERT INTO t VALUES (date()); COMMIT;", json!([]));
    database.begin().and_then(|()| database.raised(0)).unwrap();
    assert!(database.apply(Context::at(2, 0), script()).unwrap().unwrap_err().contains("/upgrade"));
    database.raised(1).and_then(|()| database.commit(&[])).unwrap();
    drop(database);
    let mut database = Sqlite::open(directory.path()).unwrap();
    database.begin().unwrap();
    database.apply(Context::at(3, 0), script()).unwrap().unwrap();
    let rows = database.apply(Context::at(4, 0), sql("SELECT * FROM t", json!([]))).unwrap();
    assert_eq!(rows, Ok(vec![vec![json!("1970-01-01")]]));
}
