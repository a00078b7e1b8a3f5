//! What a command may do, and what a failed command leaves behind.

use quorate_sqlite::ErrorKind::{self, *};

use super::*;

fn kind(result: Result<String, Error>) -> ErrorKind {
    result.unwrap_err().kind()
}

#[test]
fn failed_command_leaves_nothing_and_keeps_its_batch() {
    let mut node = Node::with(
        "CREATE TABLE t (a UNIQUE) | CREATE TABLE ids (id INTEGER PRIMARY KEY AUTOINCREMENT, x UNIQUE)
         | CREATE TABLE late (a REFERENCES t (a) DEFERRABLE INITIALLY DEFERRED)
         | INSERT INTO t VALUES (1) | INSERT INTO ids VALUES (1, 1)",
    );
    for (sql, expected) in [
        ("!", Panicked),
        ("INSERT OR FAIL INTO t VALUES (3), (1)", Constraint),
        ("INSERT OR ROLLBACK INTO t VALUES (1)", Constraint),
        ("INSERT INTO late VALUES (9)", Constraint),
        ("?INSERT INTO late VALUES (zeroblob(20000000)) | nonsense", Other),
        ("?ALTER TABLE t ADD b NOT NULL DEFAULT 0 CHECK (b > 0)", Other),
        ("CREATE TABLE u (a CHECK (timediff(a) > 0))", Other),
        ("?INSERT INTO ids (id) VALUES (9223372036854775807), (NULL)", Refused),
        ("INSERT OR IGNORE INTO ids VALUES (9223372036854775807, 1)", Refused),
        ("SELECT random()", Refused),
        ("SELECT last_insert_rowid()", Refused),
        ("SELECT date(0, CAST('LocalTime' AS BLOB))", Refused),
        ("SELECT * FROM pragma_page_count", Refused),
        ("SELECT * FROM pragma_data_version", Refused),
        ("SELECT * FROM 'sqlite_master'", Refused),
        ("CREATE INDEX stale ON t (date('now'))", Refused),
        ("DELETE FROM sqlite_stat1", Refused),
        ("CREATE TEMP TABLE u (a)", Refused),
        ("COMMIT TRANSACTION quorate_records", Refused),
        ("PRAGMA foreign_keys = OFF", Refused),
        ("WITH n (i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT * FROM n", Refused),
    ] {
        assert_eq!(
            node.run(&format!("INSERT INTO t VALUES (2) | {sql}")).map_err(|it| it.kind()),
            Err(expected),
            "{sql}"
        );
        assert_eq!(node.run("SELECT * FROM t").unwrap(), "1", "{sql}");
    }
    node.run("INSERT INTO late VALUES (9) | INSERT INTO t VALUES (9)").unwrap();
    assert_eq!(node.restart().read("SELECT * FROM t").unwrap(), "1 9");
}

#[test]
fn failures_do_not_run_the_batch_again_and_again() {
    let mut node = Node::with("CREATE TABLE t (a UNIQUE ON CONFLICT ROLLBACK, rollback)");
    for number in 0..200 {
        assert_eq!(node.run(&format!("INSERT INTO t (a) VALUES ({})", number / 2)).is_ok(), number % 2 == 0);
    }
    assert_eq!(APPLIED.get(), 201);
    node.run("INSERT INTO t (a) VALUES (zeroblob(20000000))").unwrap_err();
    assert!(node.db.is_batch_full());
    assert_eq!(
        node.run("SELECT count(*), 'insert or rollback' FROM t WHERE 1 OR rollback").unwrap(),
        "100,insert or rollback"
    );
}

#[test]
fn sql_has_the_time_of_the_command() {
    let mut node = Node::with(
        "CREATE TABLE t (at DEFAULT CURRENT_TIMESTAMP) | CREATE TABLE u (a AS (1), b DEFAULT (time()))",
    );
    assert_eq!(node.run("INSERT INTO t DEFAULT VALUES RETURNING at").unwrap(), "2023-11-14 22:13:20");
    let times = node.run(
        "SELECT unixepoch(), date('NOW', '+1 day'), strftime('%f'), time('subsec'), now_ms(), date('x')",
    );
    assert_eq!(times.unwrap(), "1700000000,2023-11-15,20.123,22:13:20.123,1700000000123,Null");
    node.run("CREATE INDEX days ON t (date(at)) | INSERT INTO t VALUES (datetime('now'))").unwrap();
    assert_eq!(kind(node.restart().run("INSERT INTO t VALUES ('now')")), Refused);
}

#[test]
fn migrations_run_once_and_in_order_and_a_rebuild_keeps_the_children() {
    const REBUILD: &str =
        "CREATE TABLE new (id INTEGER PRIMARY KEY, name); INSERT INTO new SELECT id, 'x' FROM parents;
                           DROP TABLE parents; ALTER TABLE new RENAME TO parents; PRAGMA user_version = 42";
    let mut node = Node::with(
        "CREATE TABLE parents (id INTEGER PRIMARY KEY) | CREATE TABLE children (id REFERENCES parents ON DELETE CASCADE)
         | INSERT INTO parents VALUES (1), (2) | INSERT INTO children VALUES (1), (2)",
    );
    let mut migrate = |number, level, sql| {
        node.db.apply(NOW, Command::Migrate(Migration::new(number, level, sql))).unwrap()
    };
    assert_eq!(
        [migrate(0, 0, REBUILD), migrate(2, 0, REBUILD), migrate(1, 1, REBUILD)].map(kind),
        [Refused; 3]
    );
    assert_eq!(kind(migrate(1, 0, "DROP TABLE parents")), Constraint);
    assert_eq!([migrate(1, 0, REBUILD), migrate(1, 0, REBUILD)].map(Result::unwrap), ["true", "false"]);
    assert_eq!(kind(migrate(1, 0, "SELECT 1")), Refused);
    node.run("DELETE FROM parents WHERE id = 1").unwrap();
    assert_eq!(node.restart().read("SELECT * FROM children | PRAGMA user_version").unwrap(), "2 42");
}

#[test]
fn query_cannot_write_or_run_forever() {
    let mut node = Node::with("CREATE TABLE t (a)");
    for sql in [
        "DELETE FROM t",
        "PRAGMA user_version = 1",
        "CREATE TEMP TABLE t (a)",
        "COMMIT",
        "ATTACH '' AS other",
    ] {
        assert_eq!(kind(node.read(sql)), Refused, "{sql}");
    }
    assert_eq!(
        kind(node.read("WITH n (i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT max(i) FROM n")),
        Interrupted
    );
    assert_eq!(node.read("SELECT count(random()) FROM t").unwrap(), "0");
}

#[test]
fn damage_halts_the_node_even_if_the_command_ignores_it() {
    let Node { db, directory } = Node::with("CREATE TABLE t (a)").restart();
    drop(db);
    let path = directory.path().join("data.sqlite");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[2 * 4096..].fill(0xff);
    std::fs::write(path, bytes).unwrap();
    assert!(Node::open(directory).db.apply(NOW, Command::Sql("?INSERT INTO t VALUES (1)".into())).is_err());
}

#[test]
fn full_text_index_survives_a_schema_change_within_a_command() {
    let mut node = Node::with("CREATE VIRTUAL TABLE f USING fts5 (text)");
    node.run("INSERT INTO f VALUES ('old') | CREATE VIEW v AS SELECT 1 | UPDATE f SET text = 'new'").unwrap();
    assert_eq!(node.restart().read("SELECT * FROM f ('new') | PRAGMA integrity_check").unwrap(), "new ok");
}

#[test]
fn rebuild_keeps_deferred_keys_and_the_sequence_right() {
    let key = "REFERENCES tree DEFERRABLE INITIALLY DEFERRED";
    let create = format!("CREATE TABLE tree (id INTEGER PRIMARY KEY AUTOINCREMENT, up {key})");
    let mut node = Node::with(&format!(
        "{create} | CREATE TABLE leaves (id {key}) | INSERT INTO tree VALUES (1, 2), (2, NULL), (9, NULL)
         | INSERT INTO leaves VALUES (1), (1), (2) | DELETE FROM tree WHERE id = 9"
    ));
    node.run(&format!("CREATE TABLE old AS SELECT * FROM tree | DROP TABLE tree | {create} | INSERT INTO tree SELECT * FROM old")).unwrap();
    assert_eq!(kind(node.run("INSERT INTO leaves VALUES (7)")), Constraint);
    assert_eq!(node.restart().run("INSERT INTO tree DEFAULT VALUES RETURNING id").unwrap(), "10");
}

#[test]
fn odd_names_neither_corrupt_an_index_nor_count_as_functions() {
    let mut node = Node::with(
        "CREATE TABLE time (s, t AS (CAST(s AS time(6)))) | CREATE INDEX live ON time (s) WHERE s != \"gone\"",
    );
    node.run("INSERT INTO time VALUES (time()), ('gone') | ALTER TABLE time ADD gone DEFAULT 0").unwrap();
    node.run("DELETE FROM time WHERE rowid = 2").unwrap();
    assert_eq!(node.read("PRAGMA integrity_check").unwrap(), "ok");
}
