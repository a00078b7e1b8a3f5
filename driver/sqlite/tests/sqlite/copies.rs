//! Exports, imports, and ordinary SQLite files.

use std::path::Path;

use quorate_mio::{Config, Files, OnDisk, Tcp, found_from, spawn_on_disk};
use quorate_sqlite::{PlainBackup, export_file};

use super::*;

#[test]
fn overlapping_exports_each_show_their_own_moment() {
    let (mut node, mut copy) = (Node::with("CREATE TABLE t (n, pad)"), Node::with("CREATE TABLE old (a)"));
    let mut reader = copy.between_batches(|db| db.reader().unwrap().unwrap());
    let mut grow = || {
        node.run("INSERT INTO t VALUES (0, zeroblob(700000)) | UPDATE t SET n = n + 1").unwrap();
        node.export()
    };
    let mut exports: std::collections::VecDeque<_> = (0..6).map(|_| grow()).collect();
    for count in 1..=8 {
        exports.push_back(grow());
        copy.import(exports.pop_front().unwrap());
        assert_eq!(
            copy.read("SELECT count(*), max(n) FROM t | PRAGMA integrity_check").unwrap(),
            format!("{count},{count} ok")
        );
    }
    copy.run("DELETE FROM t").unwrap();
    // A reader from before the imports shows the last commit.
    assert_eq!(
        copy.between_batches(move |_| reader(NOW, "SELECT count(*) FROM t".into()).unwrap()).unwrap(),
        "0"
    );
    assert_eq!(copy.restart().read("SELECT count(*) FROM t").unwrap(), "0");
}

/// Founds a cluster from the file `from`, adds a row, and writes the backup `to`.
fn add_a_row(from: &Path, to: &Path) {
    let (root, tcp) = (tempfile::tempdir().unwrap(), Tcp::bind("127.0.0.1:0").unwrap());
    let address = tcp.local_addr().unwrap();
    let files = Files::open(&root.path().join("log")).unwrap();
    found_from(export_file(from).unwrap(), &files, 1, address).unwrap();
    let state = OnDisk::from(Sqlite::<Plain>::open(&root.path().join("database")).unwrap());
    let node = spawn_on_disk(Config::cluster("shop", 1, [(1, address)]), state, files, tcp).unwrap();
    node.write(Command::Sql("INSERT INTO t VALUES (1)".into())).unwrap().unwrap_err();
    node.write(Command::Sql("INSERT INTO t SELECT max(a) + 1 FROM t".into())).unwrap().unwrap();
    node.backup(PlainBackup::create(to).unwrap()).unwrap().finish().unwrap();
    node.shutdown().unwrap();
}

#[test]
fn ordinary_file_founds_a_cluster_and_so_does_its_backup() {
    let root = tempfile::tempdir().unwrap();
    let [first, second, third] = ["data.sqlite", "second", "third"].map(|it| root.path().join(it));
    let sql = "PRAGMA page_size = 1024; PRAGMA user_version = 7; CREATE TABLE t (a UNIQUE ON CONFLICT ROLLBACK); INSERT INTO t VALUES (1)";
    Connection::open(&first).unwrap().execute_batch(sql).unwrap();
    let before = std::fs::read(&first).unwrap();
    assert!(Sqlite::<Plain>::open(root.path()).unwrap_err().to_string().contains("export_file"));
    add_a_row(&first, &second);
    add_a_row(&second, &third);
    assert!(PlainBackup::create(&first).is_err() && std::fs::read(&first).unwrap() == before);
    let all = "SELECT group_concat(name || a || user_version) FROM t, pragma_user_version, sqlite_schema WHERE type = 'table'";
    assert_eq!(
        Connection::open(third).unwrap().query_row(all, [], |row| row.get::<_, String>(0)).unwrap(),
        "t17,t27,t37"
    );
}

#[test]
fn unfit_file_is_refused_with_all_that_would_not_work() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("file");
    let parts = [
        (
            "CREATE TABLE ids (a INTEGER PRIMARY KEY); INSERT INTO ids VALUES (9223372036854775807)",
            "table ids: after the row id",
        ),
        (
            "CREATE TABLE long (a); INSERT INTO long VALUES (1), (zeroblob(17 << 20))",
            "table long: it has a value of more than 16",
        ),
        ("CREATE TABLE zone (a DEFAULT (datetime('now', 'localtime')))", "table zone: the time zones"),
        ("CREATE TABLE sorted (a COLLATE backwards)", "table sorted: no such collation sequence: backwards"),
        ("CREATE TABLE doubled (a DEFAULT (twice(1)))", "table doubled: unknown function: twice"),
        (
            "CREATE TABLE old (a); CREATE TRIGGER g AFTER UPDATE ON old BEGIN SELECT f(); END",
            "table old: no such function: f",
        ),
        ("CREATE VIEW v AS SELECT g()", "view v: no such function: g"),
        (
            "INSERT INTO sqlite_schema VALUES ('table', 'm', 'm', 0, 'CREATE VIRTUAL TABLE m USING vectors (a)')",
            "table m: no such module",
        ),
    ];
    let db = Connection::open(&path).unwrap();
    Plain::register(&db).unwrap();
    db.execute_batch(&format!("PRAGMA writable_schema = ON; {}", parts.map(|it| it.0).join(";"))).unwrap();
    let error = export_file(&path).err().unwrap().to_string();
    assert!(parts.iter().all(|it| error.contains(it.1)), "{error}");
    let error = Sqlite::<Plain>::export_file(&path).err().unwrap().to_string();
    assert_eq!(parts.iter().filter(|it| error.contains(it.1)).count(), parts.len() - 2, "{error}");

    let missing = root.path().join("missing");
    assert!(PlainBackup::create(&missing).unwrap().finish().is_err() && export_file(&missing).is_err());
    assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 1);
}

#[test]
fn file_with_orphans_old_texts_and_an_unfinished_transaction_founds_a_cluster() {
    let root = tempfile::tempdir().unwrap();
    let db = Connection::open(root.path().join("live")).unwrap();
    db.execute_batch(
        "PRAGMA foreign_keys = OFF; PRAGMA writable_schema = ON; PRAGMA cache_size = 1;
         CREATE TABLE t (id INTEGER PRIMARY KEY, up REFERENCES t /* caf? */, zone DEFAULT 'UTC', key DEFAULT (randomblob(8)));
         CREATE INDEX ups ON t (up); INSERT INTO t (id, up) VALUES (1, 2); ANALYZE;
         UPDATE sqlite_schema SET sql = replace(sql, '?', CAST(x'e9' AS TEXT));
         BEGIN; INSERT INTO t (key) VALUES (zeroblob(1000000))",
    )
    .unwrap();
    for suffix in ["", "-journal"] {
        std::fs::copy(
            root.path().join(format!("live{suffix}")),
            root.path().join(format!("crashed{suffix}")),
        )
        .unwrap();
    }
    let mut node = Node::with("SELECT 1");
    node.import(export_file(root.path().join("crashed")).unwrap());
    node.run("INSERT INTO t (up) VALUES (1)").unwrap();
    assert_eq!(
        node.read("SELECT id FROM t ORDER BY id | SELECT count(*) FROM sqlite_stat4").unwrap(),
        "1 2 0"
    );
    assert!(root.path().join("crashed-journal").exists());
}

#[test]
fn upgrade_drops_the_samples_by_which_a_plan_would_depend_on_its_time() {
    let Node { db, directory } =
        Node::of_0_1_8("CREATE TABLE t (a UNIQUE) | INSERT INTO t VALUES (1), (2)").restart();
    drop(db);
    as_release_0_1_8(directory.path(), "ANALYZE");
    let mut node = Node::open(directory);
    let counts = "SELECT count(*) > 0 FROM sqlite_stat1 | SELECT count(*) > 0 FROM sqlite_stat4";
    assert_eq!(node.read(counts).unwrap(), "1 1");
    node.upgrade();
    assert_eq!(node.read(counts).unwrap(), "1 0");
}

#[cfg(unix)]
#[test]
fn other_program_fails_instead_of_reading_a_replaced_database_for_ever() {
    let (mut node, mut source) =
        (Node::with("CREATE TABLE t (a)"), Node::with("CREATE TABLE t (a) | INSERT INTO t VALUES (1)"));
    node.between_batches(|_| ());
    let open = || {
        Connection::open_with_flags(
            node.directory.path().join("data.sqlite"),
            rusqlite::OpenFlags::SQLITE_OPEN_READ_ONLY,
        )
        .unwrap()
    };
    let count = |db: &Connection| db.query_row("SELECT count(*) FROM t", [], |row| row.get::<_, i64>(0)).ok();
    let other = open();
    assert_eq!(count(&other), Some(0));
    node.import(source.export());
    assert_eq!((count(&other), node.read("SELECT count(*) FROM t").unwrap()), (None, "1".into()));
}
