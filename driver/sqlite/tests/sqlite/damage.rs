//! Flips bits in the files of a database. `QUORATE_FLIPS` sets their number.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

use quorate_core::internal::Damaged;
use quorate_core::replica::StateError;
use quorate_core::rng::Rng;

use super::*;

pub const ROWS: &str = "SELECT id, n, hex(substr(pad, -4)), length(pad) FROM t ORDER BY id | SELECT n FROM t INDEXED BY i WHERE n > 0";

pub const TABLE: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, n, pad) | CREATE INDEX i ON t (n)";

pub fn change(number: u64) -> String {
    format!("REPLACE INTO t VALUES ({}, {number}, randomblob({}))", number % 23, number * 577 % 9000)
}

pub fn flips(default: u64) -> std::ops::Range<u64> {
    0..std::env::var("QUORATE_FLIPS").map_or(default, |it| it.parse().unwrap())
}

/// Flips a random bit of the file, and returns whether that has any.
pub fn flip(path: &Path, rng: &mut Rng) -> bool {
    let Ok(mut file) = File::options().read(true).write(true).open(path) else { return false };
    let (len @ 1.., mut byte) = (file.metadata().unwrap().len(), [0]) else { return false };
    // The headers are small, and would hardly ever be hit.
    let offset = SeekFrom::Start(if rng.chance(1, 10) { rng.below(len.min(100)) } else { rng.below(len) });
    file.seek(offset).and_then(|_| file.read_exact(&mut byte)).unwrap();
    file.seek(offset).and_then(|_| file.write_all(&[byte[0] ^ 1 << rng.below(8)])).unwrap();
    true
}

/// Returns the files as a killed process would leave them.
fn after_a_kill(node: &Node) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for name in ["data.sqlite", "data.sqlite-wal", "data.checksums", "data.lock"] {
        fs::copy(node.directory.path().join(name), copy.path().join(name)).unwrap();
    }
    assert!(node.directory.path().join("data.wal-link").exists());
    fs::hard_link(copy.path().join("data.sqlite-wal"), copy.path().join("data.wal-link")).unwrap();
    copy
}

fn scrub(db: &Sqlite<Plain>) -> Option<Damaged> {
    let shared = db.shared_database().unwrap();
    std::iter::successors(Some(0), |from| shared.scrub(*from)).for_each(drop);
    shared.check().damage
}

fn exported(db: &Sqlite<Plain>) -> Result<Vec<u8>, StateError> {
    Ok(db.export()?.collect::<Result<Vec<_>, _>>()?.concat())
}

/// Returns a database between two batches, with its rows after each commit. Checkpoints have copied a part of its log.
fn grown(rng: &mut Rng) -> (Node, Vec<String>) {
    let (mut node, mut reader) = (Node::with(TABLE).restart(), None);
    let mut commits = vec![node.read(ROWS).unwrap()];
    for number in 1..=10 + rng.below(40) {
        node.run(&change(number)).unwrap();
        commits.push(node.read(ROWS).unwrap());
        if rng.chance(1, 8) {
            // An export begins with a checkpoint, and holds up the later ones.
            let export = node.export();
            reader = rng.chance(1, 2).then_some(export);
        }
    }
    drop(reader);
    node.db.commit(&[]).unwrap();
    (node, commits)
}

#[test]
fn flipped_bit_gives_no_wrong_row_and_no_wrong_copy() {
    let mut outcomes = [0; 3];
    for seed in flips(200) {
        let rng = &mut Rng::new(seed);
        let (node, commits) = grown(rng);
        let (name, is_killed) = (["data.sqlite", "data.sqlite-wal"][seed as usize % 2], rng.chance(1, 2));
        let (killed, spare) = (after_a_kill(&node), after_a_kill(&node));
        let sound = exported(&Sqlite::open(spare.path()).unwrap()).unwrap();
        assert!(flip(&if is_killed { killed.path() } else { node.directory.path() }.join(name), rng));
        let db = if is_killed { Sqlite::open(killed.path()).unwrap() } else { node.db };
        let is_found = scrub(&db).is_some();
        let rows = db.query(NOW, ROWS.into()).map(Result::unwrap);
        let copy = exported(&db);
        let position = rows.as_ref().ok().map(|rows| commits.iter().rposition(|it| it == rows));
        let is_current = position == Some(Some(commits.len() - 1));
        // A start drops the commits from a bad frame on, as after a power failure. The node applies them again.
        assert!(is_current || rows.is_err() || (is_killed && position != Some(None)), "seed {seed}");
        assert!(
            copy.is_err() || (is_killed && !is_current) || copy.as_ref().ok() == Some(&sound),
            "seed {seed}"
        );
        for error in [rows.err(), copy.err()].into_iter().flatten() {
            assert!(error.is::<Damaged>() && db.records().is_err(), "seed {seed}: {error}");
        }
        outcomes[if is_found {
            0
        } else if is_current {
            1
        } else {
            2
        }] += 1;
    }
    println!(
        "the scrub has found {}, {} were harmless, and {} have cost commits",
        outcomes[0], outcomes[1], outcomes[2]
    );
    assert!(outcomes.iter().all(|it| *it > 0));
}

#[test]
fn kill_at_any_commit_leaves_checksums_that_hold() {
    for seed in 0..20 {
        let (node, commits) = grown(&mut Rng::new(seed));
        let mut restarted = Node::open(after_a_kill(&node));
        assert!(scrub(&node.db).is_none() && scrub(&restarted.db).is_none());
        assert_eq!(restarted.read(ROWS).ok().as_ref(), commits.last());
    }
}

/// Does what SQLite's shell does to the files of a killed node: copies the log into the database, and deletes it.
fn look_with_the_shell(directory: &Path) {
    Connection::open(directory.join("data.sqlite")).unwrap().execute_batch("SELECT count(*) FROM t").unwrap();
    assert!(!directory.join("data.sqlite-wal").exists());
}

#[test]
fn log_that_is_gone_after_a_kill_hides_no_damage() {
    let mut found = [0; 2];
    for seed in 0..20 {
        let (node, commits) = grown(&mut Rng::new(seed));
        let [looked_at, deleted, emptied, flipped] = [(); 4].map(|()| after_a_kill(&node));
        look_with_the_shell(looked_at.path());
        for name in ["data.sqlite-wal", ["data.lock", "data.checksums"][seed as usize % 2]] {
            fs::remove_file(deleted.path().join(name)).unwrap();
        }
        File::create(emptied.path().join("data.sqlite-wal")).unwrap();
        look_with_the_shell(flipped.path());
        fs::remove_file(flipped.path().join("data.lock")).unwrap();
        // The log is inherited from release 0.1.8, and the new build is killed before its first write.
        let inherited = after_a_kill(&node);
        File::create(inherited.path().join("data.lock")).unwrap();
        let upgraded = after_a_kill(&Node::open(inherited));
        look_with_the_shell(upgraded.path());
        flip(&flipped.path().join("data.sqlite"), &mut Rng::new(seed));
        for directory in [looked_at, deleted, upgraded] {
            let mut restarted = Node::open(directory).restart();
            assert!(scrub(&restarted.db).is_none(), "seed {seed}");
            assert_eq!(restarted.read(ROWS).ok().as_ref(), commits.last());
        }
        for (directory, found) in [emptied, flipped].iter().zip(&mut found) {
            let db = Sqlite::<Plain>::open(directory.path()).unwrap();
            match scrub(&db) {
                Some(_) => *found += 1,
                None => assert!(commits.contains(&db.read(NOW, ROWS.into()).unwrap()), "seed {seed}"),
            }
        }
    }
    assert!(found.iter().all(|it| *it > 0), "{found:?}");
}

#[test]
fn database_that_was_written_without_checksums_gains_them() {
    let (node, _) = grown(&mut Rng::new(1));
    let by_0_1_8 = after_a_kill(&node);
    as_release_0_1_8(by_0_1_8.path(), "UPDATE t SET n = n + 1");
    let without_checksums = after_a_kill(&node);
    fs::remove_file(without_checksums.path().join("data.checksums")).unwrap();
    for directory in [without_checksums, by_0_1_8] {
        let Node { db, directory } = Node::open(directory).restart();
        assert!(scrub(&db).is_none());
        drop(db);
        flip(&directory.path().join("data.sqlite"), &mut Rng::new(2));
        assert!(scrub(&Sqlite::open(directory.path()).unwrap()).is_some());
    }
}

#[test]
fn damage_from_before_the_checksums_is_found_in_a_database_and_in_its_copy() {
    let Node { db, directory } = Node::of_0_1_8("CREATE TABLE t (a)").restart();
    drop(db);
    as_release_0_1_8(directory.path(), "");
    let mut bytes = fs::read(directory.path().join("data.sqlite")).unwrap();
    bytes[2 * 4096] ^= 64;
    fs::write(directory.path().join("data.sqlite"), &bytes).unwrap();
    for _ in 0..2 {
        assert!(Sqlite::<Plain>::open(directory.path()).unwrap().records().unwrap_err().is::<Damaged>());
    }
    let mut db = Sqlite::<Plain>::open(directory.path()).unwrap();
    let mut import = |bytes: &[u8]| {
        [Import::Begin, Import::Chunk(bytes), Import::End].into_iter().try_for_each(|it| db.import(it))
    };
    assert!(import(&bytes).unwrap_err().to_string().contains("the copy is of a damaged database"));
    bytes[2 * 4096] ^= 64;
    import(&bytes).unwrap();
    assert!(db.records().is_ok() && scrub(&db).is_none());
}

#[test]
fn fingerprint_covers_the_rows_and_the_schema() {
    let schema = "CREATE TABLE t (a, b AS (a)) | CREATE TABLE k (a PRIMARY KEY) WITHOUT ROWID | CREATE VIRTUAL TABLE f USING fts5 (a)";
    let changes = [
        "SELECT 1",
        "INSERT INTO t VALUES (1)",
        "INSERT INTO t VALUES ('1')",
        "INSERT INTO t (rowid, a) VALUES (2, 1)",
        "INSERT INTO k VALUES (1)",
        "INSERT INTO f VALUES (1)",
        "CREATE INDEX i ON t (a)",
        "PRAGMA user_version = 1",
    ];
    let all = changes.map(|sql| Node::with(&format!("{schema} | {sql}")).fingerprint());
    assert!(all.iter().all(|one| all.iter().filter(|other| *other == one).count() == 1), "{all:?}");
}
