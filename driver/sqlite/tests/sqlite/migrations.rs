//! Scripts that were written for plain SQLite give the same tables within a command.

use super::*;

/// Lists the schema and all rows.
fn contents(db: &Connection) -> Vec<String> {
    let rows = |sql: &str| {
        let mut select = db.prepare(sql).unwrap();
        let row = |row: &rusqlite::Row<'_>| {
            Ok(format!("{:?}", Vec::from_iter((0..).map_while(|at| row.get::<_, Value>(at).ok()))))
        };
        select.query_map([], row).unwrap().map(Result::unwrap).collect::<Vec<_>>()
    };
    let objects = "FROM sqlite_schema WHERE name NOT IN ('quorate_records', 'sqlite_stat4')";
    let mut tables = db.prepare(&format!("SELECT name {objects} AND type = 'table' ORDER BY name")).unwrap();
    let names = tables.query_map([], |row| row.get::<_, String>(0)).unwrap().map(Result::unwrap);
    let all = names.flat_map(|name| rows(&format!("SELECT '{name}', * FROM '{name}'")));
    all.chain(rows(&format!("SELECT sql {objects} ORDER BY name"))).collect()
}

const FAMILY: &str = "CREATE TABLE parents (id INTEGER PRIMARY KEY AUTOINCREMENT);
    CREATE TABLE children (id REFERENCES parents ON DELETE CASCADE); INSERT INTO parents VALUES (1); INSERT INTO children VALUES (1)";

#[test]
fn scripts_have_the_effect_that_they_have_in_plain_sqlite() {
    for script in [
        "\u{feff}BEGIN IMMEDIATE TRANSACTION;\r\nINSERT INTO parents VALUES (2);\r\nEND TRANSACTION;;\r\n-- done",
        "BEGIN; DROP TABLE children; ROLLBACK; SAVEPOINT a; DELETE FROM parents; ROLLBACK TO a; RELEASE a",
        "PRAGMA foreign_keys = off; DELETE FROM parents; PRAGMA foreign_keys = ON",
        "BEGIN; PRAGMA foreign_keys = OFF; DELETE FROM parents; COMMIT",
        "PRAGMA foreign_keys=0; PRAGMA legacy_alter_table=1; BEGIN; ALTER TABLE parents RENAME TO old;
         CREATE TABLE parents (id INTEGER PRIMARY KEY, name); INSERT INTO parents SELECT id, 'x' FROM old; DROP TABLE old; COMMIT",
        "BEGIN; PRAGMA defer_foreign_keys = TRUE; INSERT INTO children VALUES (5); INSERT INTO parents VALUES (5); COMMIT",
        "CREATE TEMPORARY TABLE work (a UNIQUE); CREATE TABLE temp.more (b); CREATE INDEX temp.i ON more (b);
         CREATE TEMP VIEW v AS SELECT 8; INSERT INTO work SELECT * FROM v; ANALYZE work; INSERT INTO parents SELECT a FROM work",
        "CREATE TRIGGER g AFTER INSERT ON parents BEGIN INSERT INTO children VALUES (CASE WHEN 1 THEN new.id END); SELECT ';'; END;
         INSERT INTO parents DEFAULT VALUES; INSERT INTO children VALUES (last_insert_rowid())",
        "PRAGMA journal_mode = WAL; PRAGMA main.synchronous(1); PRAGMA cache_size = -2000; PRAGMA encoding = 'UTF-8'; VACUUM",
        "UPDATE sqlite_sequence SET seq = 5000; INSERT INTO parents DEFAULT VALUES; CREATE TABLE documents (data_version)",
        "CREATE TABLE names AS SELECT name FROM sqlite_master WHERE name = 'parents'; CREATE INDEX i ON children (id); ANALYZE i",
        "CREATE VIRTUAL TABLE texts USING fts4 (body); INSERT INTO texts VALUES ('some words')",
    ] {
        let (plain, mut node) = (Connection::open_in_memory().unwrap(), Node::with("SELECT 1"));
        for script in [FAMILY, script] {
            plain.execute_batch(script).unwrap();
            node.script(script).unwrap_or_else(|error| panic!("{script}: {error}"));
        }
        assert_eq!(node.run("SELECT count(*) FROM sqlite_temp_schema | PRAGMA foreign_keys | PRAGMA legacy_alter_table").unwrap(), "0 1 0");
        let Node { db, directory } = node.restart();
        drop(db);
        assert_eq!(contents(&Connection::open(directory.path().join("data.sqlite")).unwrap()), contents(&plain), "{script}");
    }
}

#[test]
fn dump_loads_with_its_virtual_tables_sequences_and_statistics() {
    let mut node = Node::with("SELECT 1");
    node.script(
        "PRAGMA foreign_keys=OFF; BEGIN TRANSACTION;
         CREATE TABLE books (shelf REFERENCES shelves); INSERT INTO books VALUES(4); INSERT INTO books VALUES(77);
         CREATE TABLE shelves (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO shelves VALUES(4);
         PRAGMA writable_schema=ON;
         INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',0,'CREATE VIRTUAL TABLE f USING fts5(a, tokenize=''porter'')');
         CREATE TABLE IF NOT EXISTS 'f_data'(id INTEGER PRIMARY KEY, block BLOB);
         INSERT INTO f_data VALUES(1,X''); INSERT INTO f_data VALUES(10,X'00000000000000');
         CREATE TABLE IF NOT EXISTS 'f_idx'(segid, term, pgno, PRIMARY KEY(segid, term)) WITHOUT ROWID;
         CREATE TABLE IF NOT EXISTS 'f_content'(id INTEGER PRIMARY KEY, c0);
         CREATE TABLE IF NOT EXISTS 'f_docsize'(id INTEGER PRIMARY KEY, sz BLOB);
         CREATE TABLE IF NOT EXISTS 'f_config'(k PRIMARY KEY, v) WITHOUT ROWID; INSERT INTO f_config VALUES('version',4);
         ANALYZE sqlite_schema; INSERT INTO sqlite_stat1 VALUES('books',NULL,'2');
         INSERT INTO sqlite_stat4 VALUES('books','i','1 1','0 0','0 0',X'03010804');
         CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq); DELETE FROM sqlite_sequence; INSERT INTO sqlite_sequence VALUES('shelves',9);
         PRAGMA writable_schema=OFF; COMMIT;",
    )
    .unwrap();
    assert_eq!(
        node.run("INSERT INTO f VALUES ('running') | INSERT INTO shelves DEFAULT VALUES RETURNING id")
            .unwrap(),
        "10"
    );
    assert!(node.run("DELETE FROM f_data").is_err() && node.run("INSERT INTO books VALUES (78)").is_err());
    // The orphan 77 does not keep a later migration from rebuilding the table.
    node.script("CREATE TABLE new (id INTEGER PRIMARY KEY); INSERT INTO new SELECT * FROM shelves; DROP TABLE shelves; ALTER TABLE new RENAME TO shelves")
        .unwrap();
    let all = "SELECT * FROM f ('run') | SELECT stat FROM sqlite_stat1 | SELECT count(*) FROM sqlite_stat4 | PRAGMA integrity_check";
    assert_eq!(node.restart().read(all).unwrap(), "running 2 0 ok");
}

#[test]
fn vacuum_gives_space_back_and_changes_nothing_else() {
    let mut node = Node::with(
        "CREATE TABLE t (a) | CREATE VIEW v AS SELECT 1 | CREATE TABLE gone (id INTEGER PRIMARY KEY AUTOINCREMENT)
         | CREATE TABLE u (a) | INSERT INTO t VALUES (zeroblob(9000000)), (2) | DELETE FROM t WHERE rowid = 1 | DROP TABLE gone",
    );
    let all = "SELECT rowid, a FROM t | SELECT rowid, name FROM sqlite_schema";
    let (before, fingerprint) = (node.read(all).unwrap(), node.fingerprint());
    node.run("VACUUM | nonsense").unwrap_err();
    assert_ne!(node.read("PRAGMA freelist_count").unwrap(), "0");
    node.run("VACUUM").unwrap();
    assert_eq!((node.read(all).unwrap(), node.fingerprint()), (before, fingerprint));
    assert!(node.directory.path().join("data.sqlite").metadata().unwrap().len() < 100_000);
}

fn migrate(node: &mut Node, number: u32, sql: &'static str) -> Result<String, Error> {
    node.db.apply(NOW, Command::Migrate(Migration::new(number, 0, sql))).unwrap()
}

#[test]
fn upgrade_replaces_stored_texts_by_hashes_that_ignore_how_a_file_was_saved() {
    const FILE: &str = "CREATE TABLE t (a);\nINSERT INTO t VALUES ('secret\nrow');\n";
    const SAVED_AGAIN: &str =
        "\u{feff}CREATE TABLE t (a);;\r\n\u{feff}INSERT INTO t VALUES ('secret\r\nrow') -- done";
    let mut node = Node::of_0_1_8("SELECT 1");
    node.upgrade();
    assert_eq!(migrate(&mut node, 1, FILE).unwrap(), "true");
    assert!(migrate(&mut node, 1, SAVED_AGAIN).is_err(), "the log of release 0.1.9 has this refusal");
    node.db.cluster_raised(11, 7).unwrap();
    let mut node = node.restart();
    assert_eq!(
        node.read("SELECT sql FROM quorate_migrations").unwrap(),
        "hash:37a29fe88a6eb7cf567985dcdb789743"
    );
    for (sql, is_same) in [(FILE, true), (SAVED_AGAIN, true), ("CREATE TABLE t (a)", false)] {
        assert_eq!(migrate(&mut node, 1, sql).is_ok_and(|it| it == "false"), is_same, "{sql}");
    }
    let joined =
        "CREATE TABLE u (a);\r\n\u{feff}CREATE TRIGGER g AFTER INSERT ON u BEGIN SELECT '\u{feff}'; END;";
    assert_eq!(migrate(&mut node, 2, joined).unwrap(), "true");
    assert_eq!(node.read("SELECT count(*) FROM sqlite_schema WHERE instr(sql, char(65279))").unwrap(), "1");
}

#[test]
fn upgrade_halts_no_node_whose_user_has_a_table_of_that_name() {
    let mut node = Node::of_0_1_8("SELECT 1");
    node.upgrade();
    node.run("CREATE TABLE quorate_migrations (other)").unwrap();
    node.db.cluster_raised(11, 7).unwrap();
}

#[test]
fn objects_that_a_command_has_just_created_are_held_to_the_rules() {
    let mut node = Node::with("CREATE TABLE first (a) | CREATE TABLE gone (a)");
    let dated = "DROP TABLE gone; CREATE TABLE t (at); CREATE INDEX i ON t (date(at));";
    assert!(node.script(&format!("{dated} INSERT INTO t VALUES ('now')")).is_err());
    node.script(&format!("{dated} DROP INDEX i; INSERT INTO t VALUES ('now'), (date('now'))")).unwrap();
    let counted = "CREATE TABLE n (id INTEGER PRIMARY KEY AUTOINCREMENT UNIQUE); INSERT INTO n VALUES (1);";
    assert!(node.script(&format!("{counted} UPDATE sqlite_sequence SET seq = 9223372036854775807")).is_err());
}

#[test]
fn only_deletions_run_while_the_log_says_that_space_is_short() {
    let mut node = Node::with("CREATE TABLE t (a) | CREATE TABLE u (a) | INSERT INTO t VALUES (1), (2), (3)");
    node.run("CREATE TRIGGER g AFTER DELETE ON t BEGIN INSERT INTO u VALUES (old.a); END").unwrap();
    let shared = node.db.shared_database().unwrap();
    shared.refuse_growth(true);
    for sql in [
        "INSERT INTO t VALUES (4)",
        "update t set a = 5",
        "WITH d AS (SELECT 1) REPLACE INTO t SELECT * FROM d",
        "CREATE TABLE v (a)",
    ] {
        assert_eq!(node.run(sql).unwrap_err().kind(), quorate_sqlite::ErrorKind::Full, "{sql}");
    }
    node.run("DELETE FROM t WHERE a = 1 | WITH d AS (SELECT 2) DELETE FROM t WHERE a IN d | VACUUM").unwrap();
    shared.refuse_growth(false);
    assert_eq!(node.run("INSERT INTO t VALUES (4) | SELECT a FROM t | SELECT a FROM u").unwrap(), "3 4 1 2");
}

#[test]
fn shortage_refuses_a_large_deletion_and_no_migration() {
    let mut node = Node::with("CREATE TABLE t (a) | INSERT INTO t VALUES (0)");
    node.script(&"INSERT INTO t SELECT * FROM t;".repeat(14)).unwrap();
    node.db.shared_database().unwrap().refuse_growth(true);
    node.run("DELETE FROM t WHERE rowid <= 2000").unwrap();
    for sql in [
        "DELETE FROM t WHERE rowid % 2 = 0",
        "DELETE FROM t WHERE rowid <= 4001",
        "DELETE FROM t WHERE rowid <= 3000 | ?DELETE FROM t WHERE rowid <= 4001",
    ] {
        let error = node.run(sql).unwrap_err();
        assert!(
            error.kind() == quorate_sqlite::ErrorKind::Full && error.to_string().contains("2,000"),
            "{error}"
        );
    }
    assert_eq!(node.run("SELECT count(*) FROM t").unwrap(), "14384");
    let migration = Migration::new(1, 0, "CREATE TABLE u (a); INSERT INTO u VALUES (1)");
    assert_eq!(node.db.apply(NOW, Command::Migrate(migration)).unwrap().unwrap(), "true");
    assert!(node.run("INSERT INTO u VALUES (2)").is_err());
    assert_eq!(node.run("DELETE FROM t | SELECT count(*) FROM t").unwrap(), "0");
}
