//! Holds the crate to a database and to the commands of release 0.1.8. `QUORATE_UPDATE=0.1.8` has written the files.

use std::fs;
use std::path::Path;

use quorate_core::typed::{decode, encode};

use super::*;

const SCHEMA: &str = "CREATE TABLE a (id INTEGER PRIMARY KEY AUTOINCREMENT, at DEFAULT CURRENT_TIMESTAMP);
    CREATE TABLE b (a REFERENCES a ON DELETE CASCADE, name UNIQUE ON CONFLICT ROLLBACK);
    CREATE VIRTUAL TABLE texts USING fts5(body);
    INSERT INTO a DEFAULT VALUES; INSERT INTO b VALUES (1, 'x'); INSERT INTO texts VALUES ('a golden file')";

const REBUILD: &str = "CREATE TABLE new (id INTEGER PRIMARY KEY AUTOINCREMENT, at, more);
    INSERT INTO new SELECT *, now_ms() FROM a; DROP TABLE a; ALTER TABLE new RENAME TO a";

fn record(golden: &Path) {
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
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden/0.1.8/sqlite");
    if std::env::var("QUORATE_UPDATE").is_ok_and(|it| it == "0.1.8") {
        record(&golden);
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
