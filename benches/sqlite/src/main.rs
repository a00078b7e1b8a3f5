//! Compares `quorate-sqlite` with hiqlite and with one plain SQLite, and prints a Markdown table.
//!
//! `sqlite-bench HIQLITE [ROUNDS]` takes the program of `benches/hiqlite`. Each round starts a process for each side, which
//! runs all kinds of work of `load.rs` on a new cluster. `sqlite-bench quorate DIRECTORY` is our side alone, for a profiler.

mod load;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_sqlite::rusqlite::{self, Connection};
use quorate_sqlite::{Error, Read, Sqlite, State, Write, calls};
use quorate_tokio::{Config, DatabaseReader, Freshness, Handle, Role, start_on_disk};

use self::load::{COUNT, FIRST_ROWS, INSERT, Leader, Result, Row, SCHEMA, SELECT, id_of_read, row};

struct Bench;

#[calls(migrations = "migrations")]
impl Bench {
    fn insert_row(tx: &Write<'_>, row: Row) -> std::result::Result<u64, Error> {
        tx.execute(INSERT, row)
    }

    fn insert_rows(tx: &Write<'_>, rows: Vec<Row>) -> std::result::Result<u64, Error> {
        rows.into_iter().map(|row| tx.execute(INSERT, row)).sum()
    }

    fn count_rows(tx: &Read<'_>) -> std::result::Result<i64, Error> {
        tx.query_row(COUNT, [], |row| row.get(0))
    }
}

fn name_of(db: &Connection, id: i64) -> rusqlite::Result<String> {
    db.prepare_cached(SELECT)?.query_row([id], |row| row.get(0))
}

struct Quorate {
    node: Handle<State<Bench>>,
    reader: DatabaseReader<Sqlite<Bench>>,
}

impl Leader for Quorate {
    async fn insert(&self, row: Row) -> Result<()> {
        Ok(self.node.insert_row(row).await?.map(drop)?)
    }

    async fn insert_all(&self, rows: Vec<Row>) -> Result<()> {
        Ok(self.node.insert_rows(rows).await?.map(drop)?)
    }

    async fn read_locally(&self, id: i64) -> Result<String> {
        Ok(self.reader.read_local_with(Freshness::Any, |db| name_of(db, id)).await??)
    }

    async fn read_linearizably(&self, id: i64) -> Result<String> {
        Ok(self.reader.read_with(|db| name_of(db, id)).await??)
    }

    async fn count(&self) -> Result<i64> {
        Ok(self.node.count_rows().await??)
    }
}

async fn run_quorate(directory: &Path) -> Result<()> {
    let (peers, mut nodes) = (Vec::from_iter((1..).zip(load::free_addresses(3)?)), Vec::new());
    for (id, _) in &peers {
        let config = Config::cluster("bench", *id, peers.clone());
        nodes.push(start_on_disk::<Sqlite<Bench>>(config, directory.join(id.to_string())).await?);
    }
    nodes[0].count_rows().await??;
    for node in &nodes {
        if node.status().await?.raft.is_some_and(|it| it.role == Role::Leader) {
            return load::measure(Quorate { node: node.clone(), reader: node.reader() }).await;
        }
    }
    Err("no node leads".into())
}

/// Measures the same point reads on one connection of rusqlite, in the journal mode that a node has.
fn run_plain(directory: &Path) -> Result<()> {
    let db = Connection::open(directory.join("plain.sqlite"))?;
    db.execute_batch(&format!("PRAGMA journal_mode = WAL; BEGIN; {SCHEMA}"))?;
    for id in 0..FIRST_ROWS {
        db.execute(INSERT, row(id))?;
    }
    db.execute_batch("COMMIT")?;
    let (began, mut reads) = (Instant::now(), 0);
    while began.elapsed() < Duration::from_secs(1) {
        name_of(&db, id_of_read(reads))?;
        reads += 1;
    }
    println!("local read | 1={reads}");
    Ok(())
}

/// Runs one side, and returns its rate for each kind of work.
fn rates(program: &Path, side: &str) -> Result<Vec<(String, f64)>> {
    let directory = tempfile::tempdir()?;
    let output = Command::new(program).arg(side).arg(directory.path()).output()?;
    if !output.status.success() {
        return Err(format!("the side {side} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    let text = String::from_utf8(output.stdout)?;
    text.lines()
        .filter_map(|line| line.split_once('='))
        .map(|(work, rate)| Ok((work.into(), rate.parse()?)))
        .collect()
}

/// Returns the median, the minimum and the maximum.
fn spread(mut figures: Vec<f64>) -> Option<[f64; 3]> {
    figures.sort_by(f64::total_cmp);
    Some([*figures.get(figures.len() / 2)?, figures[0], *figures.last()?])
}

fn compare(hiqlite: &Path, rounds: usize) -> Result<()> {
    let own = std::env::current_exe()?;
    let sides = [(&*own, "quorate"), (&own, "plain"), (hiqlite, "synced"), (hiqlite, "default")];
    let round = |_| sides.iter().map(|(program, side)| rates(program, side)).collect::<Result<Vec<_>>>();
    let rounds = (0..rounds).map(round).collect::<Result<Vec<_>>>()?;
    println!(
        "| work | callers | calls a second | ÷ plain SQLite | ÷ hiqlite, synced | ÷ hiqlite's default |"
    );
    println!("| --- | --: | --: | --: | --: | --: |");
    for (at, (work, _)) in rounds.first().ok_or("give at least one round")?[0].iter().enumerate() {
        let ours = spread(rounds.iter().map(|it| it[0][at].1).collect()).unwrap_or_default();
        print!("| {work} | {:.0} |", ours[0]);
        for side in 1..sides.len() {
            match spread(rounds.iter().filter_map(|it| Some(it[0][at].1 / it[side].get(at)?.1)).collect()) {
                Some([median, least, most]) => print!(" {median:.2} ({least:.2}–{most:.2}) |"),
                None => print!(" |"),
            }
        }
        println!();
    }
    Ok(())
}

fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["quorate", directory] => load::runtime()?.block_on(run_quorate(directory.as_ref())),
        ["plain", directory] => run_plain(directory.as_ref()),
        [hiqlite] => compare(hiqlite.as_ref(), 5),
        [hiqlite, rounds] => compare(hiqlite.as_ref(), rounds.parse()?),
        _ => Err("usage: sqlite-bench HIQLITE [ROUNDS]".into()),
    }
}
