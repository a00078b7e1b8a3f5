//! Shows how the time and the memory of a database's bulk work grow with its rows, as a Markdown table.
//!
//! `sqlite-scale [ROWS…]` starts a process with one node for each kind of work and each size. The memory is that process's
//! peak, which only Linux tells.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_sqlite::rusqlite::Connection;
use quorate_sqlite::{Error, Feed, PlainBackup, Read, Sqlite, State, Write, calls};
use quorate_tokio::{
    Config, Cursor, Files, Follower, Handle, Page, StateError, Watching, found_from, start_on_disk,
};

const WORK: [&str; 5] = ["import", "plain backup", "push to a feed", "follow that feed", "expiry"];
const PEER: &str = "127.0.0.1:7261";

/// The changes that one command pushes.
const BATCH: u64 = 100;

const CHANGES: Feed<(u64, String)> = Feed::with_capacity("changes", 1 << 30);

struct Leases;

#[calls(migrations = "scale")]
impl Leases {
    fn push(tx: &Write<'_>, first: u64) -> Result<(), Error> {
        (first..first + BATCH).try_for_each(|it| CHANGES.push(tx, &(it, format!("{it:080}"))).map(drop))
    }

    fn changes(tx: &Read<'_>, after: Cursor) -> Result<Page<(u64, String)>, Error> {
        CHANGES.page(tx, after, |_| true)
    }

    /// Lets all leases end this many milliseconds from now.
    fn shorten(tx: &Write<'_>, ms: u64) -> Result<u64, Error> {
        tx.execute("UPDATE leases SET until = now_ms() + ?", [ms])
    }

    fn has_leases(tx: &Read<'_>) -> Result<bool, Error> {
        tx.query_row("SELECT EXISTS (SELECT 1 FROM leases)", [], |row| row.get(0))
    }

    fn next_deadline(tx: &Read<'_>) -> Result<Option<u64>, Error> {
        tx.query_row("SELECT min(until) FROM leases", [], |row| row.get(0))
    }

    fn expire(tx: &Write<'_>) -> Result<(), Error> {
        let overdue = "SELECT id FROM leases WHERE until <= now_ms() ORDER BY until, id LIMIT 5000";
        tx.execute(&format!("DELETE FROM leases WHERE id IN ({overdue})"), []).map(drop)
    }
}

async fn import(root: &Path) -> Result<Handle<State<Leases>>, StateError> {
    let export = Sqlite::<Leases>::export_migrated_file(root.join("old.sqlite"), "1")?;
    found_from(export, &Files::open(&root.join("data"))?, 1, PEER)?;
    let mut config = Config::cluster("scale", 1, [(1, PEER)]);
    config.call_timeout = Duration::from_secs(600);
    let node = start_on_disk::<Sqlite<Leases>>(config, root.join("data")).await?;
    assert!(node.has_leases().await??);
    Ok(node)
}

async fn measure(work: &str, rows: u64) -> Result<Duration, StateError> {
    let root = tempfile::tempdir()?;
    Connection::open(root.path().join("old.sqlite"))?.execute_batch(&format!(
        "{} WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {rows})
         INSERT INTO leases SELECT i, hex(randomblob(40)), 1 << 60 FROM n",
        include_str!("../scale/1_leases.sql")
    ))?;
    let mut began = Instant::now();
    let node = import(root.path()).await?;
    if work.contains("feed") {
        began = Instant::now();
        for first in (0..rows).step_by(BATCH as usize) {
            node.push(first).await??;
        }
    }
    match work {
        "plain backup" => {
            began = Instant::now();
            node.backup(PlainBackup::create(root.path().join("plain.sqlite"))?).await?.finish()?;
        }
        "follow that feed" => {
            began = Instant::now();
            let mut changes = Follower::new(Cursor::default(), |after| Watching(&node).changes(after));
            for number in 0..rows {
                assert_eq!(changes.recv().await?.0, number);
            }
        }
        "expiry" => {
            assert_eq!(node.shorten(0).await??, rows);
            began = Instant::now();
            let mut has_leases = Watching(&node).has_leases();
            while has_leases.changed().await?? {}
        }
        _ => {}
    }
    let time = began.elapsed();
    node.shutdown().await?;
    Ok(time)
}

fn main() -> Result<(), StateError> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    if let [work, rows] = &arguments[..]
        && WORK.contains(&work.as_str())
    {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let time = runtime.block_on(measure(work, rows.parse()?))?;
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let peak =
            status.split("VmHWM:").nth(1).and_then(|it| it.split_whitespace().next()?.parse::<u64>().ok());
        println!("| {work} | {rows} | {:.2} | {} |", time.as_secs_f64(), peak.unwrap_or(0) >> 10);
        return Ok(());
    }
    let sizes = if arguments.is_empty() { vec!["100000".into(), "1000000".into()] } else { arguments };
    println!("| work | rows | seconds | peak MiB |\n| --- | --: | --: | --: |");
    for (work, rows) in WORK.iter().flat_map(|work| sizes.iter().map(move |rows| (work, rows))) {
        assert!(Command::new(std::env::current_exe()?).args([*work, rows]).status()?.success());
    }
    Ok(())
}
