//! What a command may do, and what a failed command leaves behind.

use quorate_sqlite::ErrorKind::{self, *};

use super::*;

fn kind(result: Result<String, Error>) -> ErrorKind {
    result.unwrap_err().kind()
}

#[test]
fn failed_command_leaves_nothing_and_keeps_its_batch() {
    const SCHEMA: &str =
        "CREATE TABLE t (a UNIQUE) | CREATE TABLE ids (id INTEGER PRIMARY KEY AUTOINCREMENT, x UNIQUE)
         | CREATE TABLE late (a REFERENCES t (a) DEFERRABLE INITIALLY DEFERRED)
         | INSERT INTO t VALUES (1) | INSERT INTO ids VALUES (1, 1)";
    let always = [
        ("!", Panicked),
        ("INSERT OR FAIL INTO t VALUES (3), (1)", Constraint),
        ("INSERT OR ROLLBACK INTO t VALUES (1)", Constraint),
        ("INSERT INTO late VALUES (9)", Constraint),
        ("?INSERT INTO late VALUES (zeroblob(20000000)) | nonsense", Other),
        ("?ALTER TABLE t ADD b NOT NULL DEFAULT 0 CHECK (b > 0)", Other),
        ("CREATE TABLE u (a CHECK (timediff(a) > 0))", Other),
        ("?INSERT INTO ids (id) VALUES (9223372036854775807), (NULL)", Refused),
        ("INSERT OR IGNORE INTO ids VALUES (9223372036854775807, 1)", Refused),
        ("SELECT date(0, CAST('LocalTime' AS BLOB))", Refused),
        ("SELECT * FROM pragma_page_count", Refused),
        ("SELECT * FROM pragma_data_version", Refused),
        ("PRAGMA data_version", Refused),
        ("SELECT * FROM 'sqlite_master'", Refused),
        ("SELECT count(*) FROM dbstat", Refused),
        ("SELECT total_changes()", Refused),
        ("CREATE INDEX stale ON t (date('now'))", Refused),
        ("COMMIT TRANSACTION quorate_records", Refused),
        ("ATTACH '' AS other", Refused),
    ];
    let before_the_upgrade = [
        "WITH n (i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT * FROM n",
        "SELECT random()",
        "SELECT last_insert_rowid()",
        "DELETE FROM sqlite_stat1",
        "CREATE TEMP TABLE u (a)",
        "CREATE TABLE u (data_version)",
        "BEGIN",
        "SAVEPOINT a",
        "ANALYZE",
        "PRAGMA foreign_keys = OFF",
    ];
    let after_the_upgrade = [
        "BEGIN",
        "VACUUM INTO 'file'",
        "CREATE TEMP TABLE u (a INTEGER PRIMARY KEY AUTOINCREMENT)",
        "CREATE TABLE temp.u (a INTEGER PRIMARY KEY AUTOINCREMENT)",
        "PRAGMA temp.user_version = 1",
        "PRAGMA case_sensitive_like = ON",
        "ALTER TABLE t ADD CHECK (a != random())",
        "ALTER TABLE t ADD CHECK (date(a, 'localtime') NOT NULL)",
        "UPDATE sqlite_sequence SET seq = 1e30 | INSERT INTO ids (x) VALUES (5)",
        "PRAGMA writable_schema = ON | INSERT INTO sqlite_schema VALUES ('table', 'u', 'u', 2, 'CREATE TABLE u (a)')",
    ];
    for (mut node, refused) in
        [(Node::of_0_1_8(SCHEMA), &before_the_upgrade[..]), (Node::with(SCHEMA), &after_the_upgrade)]
    {
        for (sql, expected) in always.into_iter().chain(refused.iter().map(|sql| (*sql, Refused))) {
            let result = node.run(&format!("INSERT INTO t VALUES (2) | {sql}"));
            assert_eq!(result.clone().map_err(|it| it.kind()), Err(expected), "{sql}: {result:?}");
            assert_eq!(node.run("SELECT * FROM t").unwrap(), "1", "{sql}");
        }
        node.run("INSERT INTO late VALUES (9) | INSERT INTO t VALUES (9)").unwrap();
        assert_eq!(node.restart().read("SELECT * FROM t").unwrap(), "1 9");
    }
}

#[test]
fn rules_change_at_the_upgrade_and_stay_through_a_restart_and_an_import() {
    let mut node = Node::of_0_1_8("CREATE TABLE t (a UNIQUE) | INSERT INTO t VALUES (1)").restart();
    let duplicate = |node: &mut Node| node.run("INSERT INTO t VALUES (1)").unwrap_err().extended_code();
    assert_eq!((kind(node.run("SELECT random()")), duplicate(&mut node)), (Refused, None));
    let mut copy = Node::with("SELECT 1");
    copy.import(node.export());
    assert_eq!(kind(copy.run("SELECT random()")), Refused);

    node.upgrade();
    copy.import(node.export());
    let drawn = node.run("SELECT random(), hex(randomblob(20)), random()").unwrap();
    for mut other in [copy, node.restart()] {
        assert_eq!(other.run("SELECT random(), hex(randomblob(20)), random()").unwrap(), drawn);
        assert_eq!(duplicate(&mut other), Some(rusqlite::ffi::SQLITE_CONSTRAINT_UNIQUE));
    }
    let other_cluster = Node::with("SELECT 1").run("SELECT random(), hex(randomblob(20)), random()").unwrap();
    let all = std::collections::BTreeSet::from_iter(drawn.split(',').chain(other_cluster.split(',')));
    assert_eq!(all.len(), 6, "{all:?}");
}

#[test]
fn error_keeps_its_code_and_its_two_fields_in_a_binary_format() {
    use quorate_core::typed::{decode, encode};
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Released {
        kind: ErrorKind,
        message: String,
    }
    let error = Node::with("CREATE TABLE t (a NOT NULL)").run("INSERT INTO t VALUES (NULL)").unwrap_err();
    let mut bytes = Vec::new();
    encode(&error, &mut bytes).unwrap();
    assert_eq!(decode::<Error>(&bytes).unwrap(), error);
    assert_eq!((error.extended_code(), &*error.to_string()), (Some(1299), "NOT NULL constraint failed: t.a"));
    let Released { kind, message } = decode(&bytes).unwrap();
    assert!(kind == Constraint && message.starts_with(&error.to_string()));
}

#[test]
fn bookkeeping_survives_what_a_command_has_done() {
    const EVENTS: &str = "CREATE TABLE users (id INTEGER PRIMARY KEY) | CREATE TABLE events (body) | INSERT INTO events VALUES (1), (1)
        | ALTER TABLE events ADD user INT AS (body) REFERENCES users DEFERRABLE INITIALLY DEFERRED";
    for mut node in [Node::of_0_1_8(EVENTS), Node::with(EVENTS)] {
        // The new user cures two orphans that SQLite has never counted.
        node.run("INSERT INTO events VALUES (1) | INSERT INTO users VALUES (1)").unwrap();
        assert_eq!(kind(node.run("INSERT INTO events VALUES (2)")), Constraint);
        let long_reply = vec![7; 17 << 20];
        node.db.commit(&[(2, Some(long_reply.clone()))]).unwrap();
        assert!(node.db.records().unwrap() == [(2, long_reply)]);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn temporary_files_lie_beside_the_database() {
    let mut node = Node::with("CREATE TABLE t (a) | INSERT INTO t VALUES (zeroblob(1000000))");
    node.run("UPDATE t SET a = randomblob(1000000)").unwrap();
    let open = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|it| it.ok()?.path().read_link().ok());
    assert_eq!(open.filter(|it| it.starts_with(node.directory.path().join("temporary"))).count(), 1);
}

#[test]
fn no_result_depends_on_the_clock_of_the_node_or_on_an_earlier_command() {
    // `NOW` is in the past, so only the command's time satisfies this constraint.
    for mut node in [Node::of_0_1_8("CREATE TABLE t (a)"), Node::with("CREATE TABLE t (a)")] {
        node.run("INSERT INTO t VALUES (datetime('now', '+1 second')) | ALTER TABLE t ADD CHECK (a > CURRENT_TIMESTAMP)").unwrap();
    }
    let mut node = Node::with("CREATE TABLE t (a) | INSERT INTO t VALUES (1), (2)");
    let counters = "SELECT last_insert_rowid(), changes()";
    assert_eq!(node.run(&format!("{counters} | INSERT INTO t VALUES (3) | {counters}")).unwrap(), "0,0 3,1");
}

#[test]
fn own_functions_and_collations_serve_commands_queries_and_indexes() {
    let mut node = Node::with("CREATE TABLE t (a COLLATE backwards, n) | CREATE INDEX i ON t (a, twice(n))");
    node.run("INSERT INTO t VALUES ('a', 1), ('b', twice(2)) | VACUUM").unwrap();
    assert_eq!(
        node.restart().read("SELECT a, twice(n) FROM t ORDER BY a | PRAGMA integrity_check").unwrap(),
        "b,8 a,2 ok"
    );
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
fn only_the_time_that_an_index_would_store_is_refused() {
    let mut node = Node::of_0_1_8(
        "CREATE TABLE logs (at DEFAULT (date('now')), body) | CREATE INDEX days ON logs (date(at))
         | CREATE INDEX inner_days ON logs (date(body ->> 'at')) | CREATE TABLE users (joined DEFAULT (date()))",
    );
    assert_eq!(kind(node.run("INSERT INTO users DEFAULT VALUES")), Refused);
    node.upgrade();
    node.run("INSERT INTO users DEFAULT VALUES | INSERT INTO logs DEFAULT VALUES").unwrap();
    for sql in [
        "UPDATE logs SET at = 'now'",
        "?INSERT INTO logs (body) VALUES (json_object('at', 'NOW'))",
        "CREATE TABLE k (a PRIMARY KEY) WITHOUT ROWID | CREATE INDEX i ON k (time(a)) | INSERT INTO k VALUES ('now')",
        "CREATE TEMP TABLE k (a, b AS (time(a)) STORED) | INSERT INTO k VALUES ('now')",
    ] {
        assert_eq!(kind(node.run(sql)), Refused, "{sql}");
    }
    assert_eq!(node.read("SELECT at FROM logs | PRAGMA integrity_check").unwrap(), "2023-11-14 ok");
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

#[test]
fn failure_after_many_successes_repeats_its_batch_once_and_frequent_failures_repeat_nothing() {
    let mut node = Node::with("CREATE TABLE t (a)");
    (0..100).for_each(|_| drop(node.run("INSERT INTO t VALUES (1)").unwrap()));
    node.between_batches(|_| ());
    let before = APPLIED.get();
    for _ in 0..20 {
        node.run("INSERT INTO t VALUES (1)").unwrap();
        node.run("DELETE FROM t | SELECT * FROM missing").unwrap_err();
    }
    assert_eq!(APPLIED.get() - before, 41);
    assert_eq!(node.read("SELECT count(*) FROM t").unwrap(), "120");
}

#[test]
fn first_call_of_changes_sees_no_earlier_command_even_within_a_trigger() {
    for earlier in [1, 100] {
        let mut node = Node::with("CREATE TABLE t (a) | CREATE TABLE seen (count) | CREATE TABLE u (a)");
        node.run("CREATE TRIGGER g AFTER INSERT ON u BEGIN INSERT INTO seen VALUES (changes()); END")
            .unwrap();
        (0..earlier).for_each(|_| drop(node.run("INSERT INTO t VALUES (1), (2)").unwrap()));
        node.between_batches(|_| ());
        for _ in 0..2 {
            node.run("INSERT INTO t VALUES (1), (2)").unwrap();
            node.run("INSERT INTO u VALUES (1)").unwrap();
        }
        assert_eq!(node.read("SELECT count FROM seen").unwrap(), "0 0");
        assert_eq!(node.read("SELECT count(*) FROM t").unwrap(), (2 * earlier + 4).to_string());
    }
}
