//! Lets one read, write, sync or truncation of a database's files fail in each run of a test cluster. No acknowledged row may
//! be lost, and no wrong row may be served. `QUORATE_SEEDS` sets the number of runs.
#![cfg(all(target_os = "linux", target_env = "gnu", target_pointer_width = "64"))]

mod system;

use std::collections::BTreeSet;
use std::path::Path;

use quorate_core::node::testing::Cluster;
use quorate_core::raft::NodeId;
use quorate_core::rng::Rng;
use quorate_sqlite::rusqlite::{Connection, OpenFlags};
use quorate_sqlite::{Error, ErrorKind, Read, Sqlite, State, Write, calls};

use self::system::{Call, DISK, Disk, FULL};

struct Rows;

#[calls]
impl Rows {
    /// The comment fills the log, so that nodes cut it.
    fn add(tx: &Write<'_>, id: i64, len: i64, _comment: String) -> Result<u64, Error> {
        tx.execute("CREATE TABLE IF NOT EXISTS t (id INTEGER PRIMARY KEY, len, body)", [])?;
        tx.execute(
            "INSERT INTO t VALUES (?1, ?2, CAST(printf('%.*c', ?2, char(65 + ?1)) AS BLOB))",
            (id, len),
        )
    }

    /// Each node makes a checkpoint after this command.
    fn vacuum(tx: &Write<'_>) -> Result<u64, Error> {
        tx.execute("VACUUM", [])
    }

    /// Returns the id of each row, and whether its body is right.
    fn rows(tx: &Read<'_>) -> Result<Vec<(i64, bool)>, Error> {
        let select = "SELECT id, body = CAST(printf('%.*c', len, char(65 + id)) AS BLOB) FROM t";
        tx.query_rows(select, [], |row| row.try_into())
    }
}

struct Run {
    cluster: Cluster<State<Rows>>,
    acknowledged: BTreeSet<i64>,
    halts: u64,
}

impl Run {
    /// Starts each node that has halted, as a supervisor would.
    fn revive(&mut self) {
        for id in self.cluster.ids() {
            if !self.cluster.is_up(id) {
                self.halts += u64::from(self.cluster.fault(id).is_some());
                self.cluster.start(id);
            }
        }
        self.cluster.run_for(400_000);
    }

    /// Returns whether the node `id` has answered.
    fn check(&mut self, id: NodeId) -> bool {
        let Ok(Ok(rows)) = self.cluster.via(id).rows() else { return false };
        assert!(rows.iter().all(|it| it.1), "node {id} has served a wrong row: {rows:?}");
        let lost = Vec::from_iter(self.acknowledged.iter().filter(|id| !rows.contains(&(**id, true))));
        assert!(lost.is_empty(), "node {id} has lost the rows {lost:?}");
        true
    }
}

/// Another program's transaction makes checkpoints partial.
fn begin_reading(directory: &Path) -> Option<Connection> {
    let db =
        Connection::open_with_flags(directory.join("data.sqlite"), OpenFlags::SQLITE_OPEN_READ_ONLY).ok()?;
    db.execute_batch("BEGIN; SELECT count(*) FROM sqlite_schema").ok().map(|()| db)
}

/// Runs the `workload`. Returns the number of calls of each kind, and the number of halts.
fn run(workload: u64, fault: Option<(Call, u64)>) -> ([u64; 4], u64) {
    let (root, mut rng) = (tempfile::tempdir().unwrap(), Rng::new(workload));
    let path = root.path().to_owned();
    // A start that meets the fault fails, and is repeated.
    let open = move |id: NodeId| {
        let open = || Sqlite::<Rows>::open(&path.join(id.to_string()));
        open().or_else(|_| open()).unwrap().into()
    };
    let size = if workload.is_multiple_of(2) { 1 } else { 3 };
    DISK.set(Disk::default());
    let cluster = Cluster::on_disk(size, |config| config.snapshot_log_bytes = Some(16 << 10), open);
    let mut run = Run { cluster, acknowledged: BTreeSet::new(), halts: 0 };
    DISK.with_borrow_mut(|disk| (disk.counts, disk.fault) = ([0; 4], fault));
    let mut other = None;
    for id in 0..24 {
        let node = NodeId(1 + rng.below(size));
        let len = if id == 12 && workload % 4 < 2 { 4_200_000 } else { 1 + rng.below(30_000) as i64 };
        if run.cluster.add(id, len, " ".repeat(3_000)) == Ok(Ok(1)) {
            run.acknowledged.insert(id);
        }
        match rng.below(8) {
            0 | 1 => _ = run.cluster.vacuum(),
            2 => _ = run.check(node),
            3 => other = begin_reading(&root.path().join(node.to_string())),
            4 => other = None,
            5 if run.cluster.is_up(node) => run.cluster.crash(node),
            _ => {}
        }
        if run.cluster.ids().any(|id| !run.cluster.is_up(id)) {
            other = None;
            run.revive();
        }
    }
    drop(other);
    let counts = DISK.with_borrow_mut(|disk| {
        assert_eq!(disk.fault.take(), None, "the run has not reached its fault");
        disk.counts
    });
    assert!(run.acknowledged.len() > 20);
    for id in run.cluster.ids() {
        run.revive();
        run.cluster.crash(id);
        run.revive();
        assert!(run.check(id), "node {id} does not serve: {:?}", run.cluster.fault(id));
    }
    (counts, run.halts)
}

#[test]
fn one_failed_call_on_the_files_of_a_database_loses_no_row() {
    const WORKLOADS: u64 = 8;
    let seeds = std::env::var("QUORATE_SEEDS").map_or(32, |it| it.parse().unwrap());
    let counts = Vec::from_iter((0..WORKLOADS).map(|workload| run(workload, None).0));
    let mut halts = [0; 4];
    for seed in 0..seeds {
        let call = [Call::Read, Call::Write, Call::Sync, Call::Truncate][(seed / WORKLOADS % 4) as usize];
        let workload = seed % WORKLOADS;
        let number = 1 + Rng::new(seed).below(counts[workload as usize][call as usize]);
        println!("seed {seed}: {call:?} number {number}");
        halts[call as usize] += run(workload, Some((call, number))).1;
    }
    println!("{seeds} runs; halts after a read, a write, a sync and a truncation: {halts:?}");
    assert!(halts[Call::Write as usize] > 0 && halts[Call::Sync as usize] > 0);
}

/// Returns a cluster with one row, and the parent of its databases.
fn cluster_of_three() -> (Run, tempfile::TempDir) {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().to_owned();
    DISK.set(Disk::default());
    let open = move |id: NodeId| Sqlite::<Rows>::open(&path.join(id.to_string())).unwrap().into();
    let mut run =
        Run { cluster: Cluster::on_disk(3, |_| (), open).like_drivers(), acknowledged: [0].into(), halts: 0 };
    run.cluster.add(0, 1, String::new()).unwrap().unwrap();
    (run, root)
}

#[test]
fn command_that_overfills_the_leaders_disk_fails_alone() {
    let (mut run, root) = cluster_of_three();
    let leader = run.cluster.leader();
    DISK.with_borrow_mut(|disk| disk.full = Some(root.path().into()));
    assert_eq!(run.cluster.add(1, 10 * FULL, String::new()).unwrap().unwrap_err().kind(), ErrorKind::Full);
    assert_eq!((run.cluster.add(1, 1, String::new()), run.cluster.leader()), (Ok(Ok(1)), leader));
    assert!(run.cluster.ids().all(|id| run.check(id)));
}

#[test]
fn follower_without_space_waits_and_says_so() {
    let (mut run, root) = cluster_of_three();
    let follower = run.cluster.ids().find(|id| Some(*id) != run.cluster.leader()).unwrap();
    DISK.with_borrow_mut(|disk| disk.full = Some(root.path().join(follower.to_string())));
    // The first row fits into SQLite's cache, so only its commit meets the full disk.
    for (id, len) in [(1, FULL + FULL / 4), (2, 10 * FULL), (3, 1)] {
        assert_eq!(run.cluster.add(id, len, String::new()), Ok(Ok(1)));
        run.acknowledged.insert(id);
        run.cluster.run_for(3_000_000);
        let health = run.cluster.health(follower);
        assert!(health.not_ready.as_ref().is_some_and(|it| it.contains("cannot apply")), "{health:?}");
    }
    DISK.with_borrow_mut(|disk| disk.full = None);
    run.cluster.run_for(3_000_000);
    assert!(run.cluster.health(follower).is_ready() && run.check(follower));
}
