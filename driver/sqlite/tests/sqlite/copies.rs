//! Exports, imports, and ordinary SQLite files.

use std::path::Path;

use quorate_mio::{Config, Files, OnDisk, Tcp, found_from, spawn_on_disk};
use quorate_sqlite::rusqlite::Connection;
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
    assert_eq!(
        copy.between_batches(move |_| reader(NOW, "SELECT count(*) FROM old".into()).unwrap()).unwrap(),
        "0"
    );
    assert_eq!(copy.restart().read("SELECT count(*) FROM t").unwrap(), "0");
}

/// Founds a cluster from the file `from`, adds a row, and writes the backup `to`.
fn add_a_row(from: &Path, to: &Path) {
    let (root, address) = (tempfile::tempdir().unwrap(), "127.0.0.1:0");
    let files = Files::open(&root.path().join("log")).unwrap();
    found_from(export_file(from).unwrap(), &files, 1, address).unwrap();
    let state = OnDisk::from(Sqlite::<Plain>::open(&root.path().join("database")).unwrap());
    let node =
        spawn_on_disk(Config::new(1, [(1, address)]), state, files, Tcp::bind(address).unwrap()).unwrap();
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
fn unfit_files_are_refused() {
    let root = tempfile::tempdir().unwrap();
    for (sql, why) in [
        (
            "PRAGMA foreign_keys = OFF; CREATE TABLE t (a PRIMARY KEY, b REFERENCES t); INSERT INTO t VALUES (1, 2)",
            "foreign key",
        ),
        ("CREATE TABLE t (a INTEGER PRIMARY KEY); INSERT INTO t VALUES (9223372036854775807)", "random ids"),
        ("CREATE TABLE t (a); INSERT INTO t VALUES (1), (zeroblob(17 << 20))", "16 MiB"),
    ] {
        let path = root.path().join(why.len().to_string());
        Connection::open(&path).unwrap().execute_batch(sql).unwrap();
        assert!(export_file(path).err().unwrap().to_string().contains(why));
    }
    let missing = root.path().join("missing");
    assert!(PlainBackup::create(&missing).unwrap().finish().is_err() && export_file(&missing).is_err());
    assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 3);
}
