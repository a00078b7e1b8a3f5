//! Holds the crate to the databases and to the commands of each release. `QUORATE_UPDATE=RELEASE` has written
//! the files of each.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_core::typed::{decode, encode};

use super::nodes::Site;
use super::*;

const SCHEMA: &str = "CREATE TABLE a (id INTEGER PRIMARY KEY AUTOINCREMENT, at DEFAULT CURRENT_TIMESTAMP);
    CREATE TABLE b (a REFERENCES a ON DELETE CASCADE, name UNIQUE ON CONFLICT ROLLBACK);
    CREATE VIRTUAL TABLE texts USING fts5(body);
    INSERT INTO a DEFAULT VALUES; INSERT INTO b VALUES (1, 'x'); INSERT INTO texts VALUES ('a golden file')";

const REBUILD: &str = "CREATE TABLE new (id INTEGER PRIMARY KEY AUTOINCREMENT, at, more);
    INSERT INTO new SELECT *, now_ms() FROM a; DROP TABLE a; ALTER TABLE new RENAME TO a";

fn golden(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden").join(release).join("sqlite")
}

fn record_0_1_8(golden: &Path) {
    let (mut node, first) = (Node::with("PRAGMA user_version = 7"), Migration::new(1, 0, SCHEMA));
    node.db.apply(NOW, Command::Migrate(first.clone())).unwrap().unwrap();
    fs::write(golden.join("data.sqlite"), node.export().flat_map(Result::unwrap).collect::<Vec<_>>())
        .unwrap();
    let statements = [
        "INSERT INTO b VALUES (1, 'x')",
        "INSERT INTO b VALUES (9, 'y')",
        "INSERT INTO a (at) VALUES (random())",
        "INSERT INTO a (at) VALUES (date('now', '+1 day')) RETURNING *",
        "SELECT * FROM a, b, texts('golden') ORDER BY id | PRAGMA user_version",
    ];
    let migrations = [first, Migration::new(3, 0, ""), Migration::new(2, 0, REBUILD)].map(Command::Migrate);
    let commands = [&migrations[..], &statements.map(|it| Command::Sql(it.into()))].concat();
    let log: Vec<_> = commands.into_iter().map(|it| (it.clone(), node.db.apply(NOW, it).unwrap())).collect();
    let mut bytes = Vec::new();
    encode(&log, &mut bytes).unwrap();
    fs::write(golden.join("commands.cbor"), bytes).unwrap();
}

#[test]
fn released_database_opens_and_its_commands_get_the_same_replies() {
    let golden = golden("0.1.8");
    if std::env::var("QUORATE_UPDATE").is_ok_and(|it| it == "0.1.8") {
        record_0_1_8(&golden);
    }
    let directory = tempfile::tempdir().unwrap();
    fs::copy(golden.join("data.sqlite"), directory.path().join("data.sqlite")).unwrap();
    let mut node = Node::open(directory);
    assert_eq!(node.db.records().unwrap(), [(0, vec![1])]);
    let log: Vec<(Command, Result<String, Error>)> =
        decode(&fs::read(golden.join("commands.cbor")).unwrap()).unwrap();
    assert_eq!(log.iter().filter(|(_, reply)| reply.is_ok()).count(), 4, "{log:?}");
    for (command, reply) in log {
        assert_eq!(node.db.apply(NOW, command).unwrap(), reply);
    }
}

/// The files of a killed node of release 0.1.9.
const FILES: [&str; 4] = ["data.sqlite", "data.sqlite-wal", "data.checksums", "data.lock"];

/// What the rules of cluster version 10 allow, and what they refuse.
const STATEMENTS_OF_VERSION_10: [&str; 27] = [
    "INSERT INTO a (at) VALUES (random()), (randomblob(20)), (0.5), (NULL) | SELECT last_insert_rowid(), changes()",
    "SELECT last_insert_rowid(), changes(), random(), hex(randomblob(3))",
    "INSERT INTO b VALUES (1, 'x')",
    "INSERT INTO b VALUES (9, 'y')",
    "BEGIN | INSERT INTO b VALUES (1, 'undone') | ROLLBACK | BEGIN | INSERT INTO b VALUES (1, 'kept') | COMMIT",
    "SAVEPOINT s | DELETE FROM b | ROLLBACK TO s | RELEASE s | SELECT count(*) FROM b",
    "CREATE TEMP TABLE t AS SELECT 1 AS n | SELECT n FROM t",
    "SELECT n FROM t",
    "PRAGMA foreign_keys = OFF | INSERT INTO b VALUES (9, 'orphan') | PRAGMA foreign_key_check",
    "PRAGMA foreign_keys | DELETE FROM b WHERE a = 9",
    "PRAGMA defer_foreign_keys = ON | INSERT INTO b VALUES (9, 'deferred')",
    "PRAGMA journal_mode = DELETE | PRAGMA application_id = 9",
    "CREATE INDEX days ON b (date(name)) | SELECT date('now'), unixepoch(), CURRENT_TIMESTAMP",
    "INSERT INTO b VALUES (1, 'now')",
    "ANALYZE b | SELECT * FROM sqlite_stat1 ORDER BY idx",
    "CREATE VIRTUAL TABLE old USING fts4(body) | INSERT INTO old VALUES ('a b') | SELECT * FROM old WHERE old MATCH 'b'",
    "CREATE TABLE pairs (k PRIMARY KEY, v, twice AS (2 * v)) WITHOUT ROWID | INSERT INTO pairs VALUES ('k', 2)",
    "VACUUM",
    "CREATE TEMP TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT)",
    "CREATE VIRTUAL TABLE temp.t USING fts5(body)",
    "SELECT rootpage FROM sqlite_schema",
    "ATTACH ':memory:' AS other",
    "PRAGMA page_count",
    "SELECT total_changes()",
    "SELECT datetime('now', 'localtime')",
    "SELECT * FROM quorate_records",
    "SELECT * FROM a, b, texts('golden') ORDER BY id, name",
];

fn copy_files(from: &Path, to: &Path) {
    for name in FILES {
        fs::copy(from.join(name), to.join(name)).unwrap();
    }
}

/// Records a database whose write-ahead log has a commit that a checkpoint has copied, and a later commit.
fn record_0_1_9(golden: &Path) {
    let mut node = Node::of_0_1_8("SELECT 1");
    node.db.apply(NOW, Command::Migrate(Migration::new(1, 0, SCHEMA))).unwrap().unwrap();
    node.upgrade();
    let mut node = node.restart();
    node.run("INSERT INTO b VALUES (1, 'copied') | PRAGMA user_version = 7").unwrap();
    // This reader keeps the export's checkpoint from copying the next commit.
    let reader = node.between_batches(|db| db.shared_database().unwrap().freeze().unwrap());
    node.run("INSERT INTO b VALUES (1, 'logged')").unwrap();
    drop(node.export());
    copy_files(node.directory.path(), golden);
    drop(reader);
    let commands = STATEMENTS_OF_VERSION_10.map(|it| Command::Sql(it.into()));
    fs::write(golden.join("commands.cbor"), results(&mut node, commands)).unwrap();
}

/// Applies `commands`, and encodes them with their replies. Nodes compare the hashes of such encodings.
fn results(node: &mut Node, commands: impl IntoIterator<Item = Command>) -> Vec<u8> {
    let mut log = Vec::new();
    for command in commands {
        log.push((command.clone(), node.db.apply(NOW, command).unwrap()));
        node.between_batches(|_| ());
    }
    let mut bytes = Vec::new();
    encode(&log, &mut bytes).unwrap();
    bytes
}

fn is_damaged(db: &Sqlite<Plain>) -> bool {
    let (shared, mut position) = (db.shared_database().unwrap(), Some(0));
    while let Some(from) = position {
        position = shared.scrub(from);
    }
    shared.check().damage.is_some()
}

#[test]
fn database_of_release_0_1_9_keeps_its_checksums_its_replies_and_its_fingerprint() {
    let golden = golden("0.1.9");
    if std::env::var("QUORATE_UPDATE").is_ok_and(|it| it == "0.1.9") {
        record_0_1_9(&golden);
    }
    let directory = tempfile::tempdir().unwrap();
    copy_files(&golden, directory.path());
    let mut node = Node::open(directory);
    assert_eq!(node.db.records().unwrap(), [(0, vec![1])]);
    assert!(!is_damaged(&node.db));
    assert_eq!(node.read("SELECT name FROM b ORDER BY name").unwrap(), "copied logged x");

    type Log = Vec<(Command, Result<String, Error>)>;
    let released = fs::read(golden.join("commands.cbor")).unwrap();
    let log: Log = decode(&released).unwrap();
    let found = results(&mut node, log.iter().map(|(command, _)| command.clone()));
    for ((command, reply), (_, found)) in log.iter().zip(decode::<Log>(&found).unwrap()) {
        assert_eq!(&found, reply, "{command:?}");
    }
    assert_eq!(found, released);

    // Checksums that were computed at the start would not show this damage.
    let directory = tempfile::tempdir().unwrap();
    copy_files(&golden, directory.path());
    let mut bytes = fs::read(golden.join("data.sqlite")).unwrap();
    let unused = bytes.len() - 2_000;
    bytes[unused] ^= 1;
    fs::write(directory.path().join("data.sqlite"), bytes).unwrap();
    assert!(is_damaged(&Sqlite::open(directory.path()).unwrap()));

    assert_eq!(node.fingerprint(), Fingerprint::of_content(18_304_758_433_999_122_589, 17_142));
}

/// What the rules of cluster version 11 have changed.
fn commands_of_version_11() -> impl Iterator<Item = Command> {
    let migrations = [
        Migration::new(1, 0, SCHEMA),
        Migration::new(1, 0, format!("-- again\n{SCHEMA};").leak()),
        Migration::new(1, 0, REBUILD),
    ];
    let statements = [
        "SELECT * FROM quorate_migrations",
        "SELECT\u{feff} 1",
        "INSERT INTO a DEFAULT VALUES | SELECT changes()",
    ];
    let statements = statements.into_iter().chain(STATEMENTS_OF_VERSION_10).map(|it| Command::Sql(it.into()));
    migrations.map(Command::Migrate).into_iter().chain(statements)
}

#[test]
fn rules_of_release_0_2_0_keep_their_replies() {
    let (path, mut node) = (golden("0.2.0").join("commands.cbor"), Node::of_0_1_8("SELECT 1"));
    node.db.cluster_raised(11, 7).unwrap();
    node.between_batches(|_| ());
    let found = results(&mut node, commands_of_version_11());
    if std::env::var("QUORATE_UPDATE").is_ok_and(|it| it == "0.2.0") {
        fs::write(&path, &found).unwrap();
    }
    let released = fs::read(path).unwrap();
    let [log, released_log] =
        [&found, &released].map(|it| decode::<Vec<(Command, Result<String, Error>)>>(it).unwrap());
    for ((command, reply), (_, released)) in log.iter().zip(&released_log) {
        assert_eq!(reply, released, "{command:?}");
    }
    assert_eq!(found, released);
}

/// Copies the log and the database of a stopped node, without the files that a start creates again.
fn copy_node(from: &Path, to: &Path) {
    for folder in ["log", "database"] {
        fs::create_dir_all(to.join(folder)).unwrap();
        for file in fs::read_dir(from.join(folder)).unwrap().map(Result::unwrap) {
            let name = file.file_name().into_string().unwrap();
            if file.path().is_file() && name != "lock" && !name.starts_with("spare-") {
                fs::copy(file.path(), to.join(folder).join(name)).unwrap();
            }
        }
    }
}

#[test]
fn stopped_cluster_of_release_0_2_0_starts_with_its_rows_and_its_migrations() {
    let (stored, first) =
        (golden("0.2.0").join("stopped"), || Command::Migrate(Migration::new(1, 0, SCHEMA)));
    if std::env::var("QUORATE_UPDATE").is_ok_and(|it| it == "0.2.0") {
        let site = Site::of(1);
        let node = site.start::<Plain>(0);
        assert_eq!(node.write(first()), Ok(Ok("true".into())));
        node.write(Command::Sql("INSERT INTO b VALUES (1, 'kept')".into())).unwrap().unwrap();
        node.write(Command::Sql("INSERT INTO b VALUES (1, 'panicked') | !".into())).unwrap().unwrap_err();
        node.shutdown().unwrap();
        copy_node(&site.path(0, ""), &stored);
    }
    let site = Site::of(1);
    copy_node(&stored, &site.path(0, ""));
    let node = site.start::<Plain>(0);
    assert_eq!(node.read("SELECT name FROM b ORDER BY name".into()), Ok(Ok("kept x".into())));
    assert_eq!(node.write(first()), Ok(Ok("false".into())));
    node.shutdown().unwrap();
}
