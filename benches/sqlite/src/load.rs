//! The load that `benches/sqlite` and `benches/hiqlite` both send. They are two programs, because each links another SQLite.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::task::JoinSet;

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub const SCHEMA: &str = include_str!("../migrations/1_bench.sql");
pub const INSERT: &str = "INSERT INTO bench VALUES (?, ?, ?)";
pub const SELECT: &str = "SELECT name FROM bench WHERE id = ?";
pub const COUNT: &str = "SELECT count(*) AS rows FROM bench";

/// The rows that exist before the first measurement. The reads ask for them.
pub const FIRST_ROWS: i64 = 10_000;
const ROWS_OF_A_TRANSACTION: i64 = 100;
const WARM_UP: Duration = Duration::from_millis(200);
const LENGTH: Duration = Duration::from_millis(1200);

/// The values of the columns `id`, `ts` and `name`.
pub type Row = (i64, i64, String);

pub fn row(id: i64) -> Row {
    (id, 1_800_000_000 + id, format!("name of the row {id}"))
}

/// The leader of three nodes that run in this process, with files and TCP.
pub trait Leader: Send + Sync + 'static {
    fn insert(&self, row: Row) -> impl Future<Output = Result<()>> + Send;
    /// Inserts all rows in one transaction.
    fn insert_all(&self, rows: Vec<Row>) -> impl Future<Output = Result<()>> + Send;
    fn read_locally(&self, id: i64) -> impl Future<Output = Result<String>> + Send;
    fn read_linearizably(&self, id: i64) -> impl Future<Output = Result<String>> + Send;
    fn count(&self) -> impl Future<Output = Result<i64>> + Send;
}

#[derive(Clone, Copy)]
enum Work {
    LocalRead,
    LinearizableRead,
    Insert,
    /// Each caller inserts and reads linearizably in turn.
    Mixed,
    Transaction,
}

const WORKS: [(&str, Work, i64); 10] = [
    ("local read", Work::LocalRead, 1),
    ("linearizable read", Work::LinearizableRead, 64),
    ("insert", Work::Insert, 1),
    ("insert", Work::Insert, 4),
    ("insert", Work::Insert, 16),
    ("insert", Work::Insert, 64),
    ("insert", Work::Insert, 256),
    ("half inserts, half linearizable reads", Work::Mixed, 16),
    ("half inserts, half linearizable reads", Work::Mixed, 256),
    ("100 inserts in a transaction", Work::Transaction, 16),
];

pub fn runtime() -> Result<Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?)
}

/// Returns `count` addresses on loopback whose ports were free a moment ago.
pub fn free_addresses(count: usize) -> Result<Vec<String>> {
    let ports = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
    ports.iter().map(|port| Ok(port.local_addr()?.to_string())).collect()
}

/// Returns the id that the read with this `number` asks for.
pub fn id_of_read(number: i64) -> i64 {
    number * 7_919 % FIRST_ROWS
}

/// Prints a line `WORK | CALLERS=RATE` for each kind of work. Fails if a row is missing or wrong.
pub async fn measure(leader: impl Leader) -> Result<()> {
    let (leader, next_id) = (Arc::new(leader), Arc::new(AtomicI64::new(FIRST_ROWS)));
    leader.insert_all((0..FIRST_ROWS).map(row).collect()).await?;
    for (name, work, callers) in WORKS {
        let (began, mut tasks) = (Instant::now() + WARM_UP, JoinSet::new());
        for _ in 0..callers {
            tasks.spawn(call_in_a_loop(Arc::clone(&leader), work, Arc::clone(&next_id), began));
        }
        let calls: u64 = tasks.join_all().await.into_iter().sum::<Result<_>>()?;
        println!("{name} | {callers}={}", calls as f64 / LENGTH.as_secs_f64());
    }
    let (found, expected) = (leader.count().await?, next_id.load(Relaxed));
    if found == expected { Ok(()) } else { Err(format!("the table has {found} of {expected} rows").into()) }
}

/// Returns the number of calls that have ended within `LENGTH` after `began`.
async fn call_in_a_loop(
    leader: Arc<impl Leader>,
    work: Work,
    next_id: Arc<AtomicI64>,
    began: Instant,
) -> Result<u64> {
    let check = |name: String| if name.starts_with("name of") { Ok(()) } else { Err("a read is wrong") };
    let mut calls = 0;
    for number in 0.. {
        match work {
            Work::LocalRead => check(leader.read_locally(id_of_read(number)).await?)?,
            Work::Mixed if number % 2 == 0 => leader.insert(row(next_id.fetch_add(1, Relaxed))).await?,
            Work::LinearizableRead | Work::Mixed => {
                check(leader.read_linearizably(id_of_read(number)).await?)?
            }
            Work::Insert => leader.insert(row(next_id.fetch_add(1, Relaxed))).await?,
            Work::Transaction => {
                let first = next_id.fetch_add(ROWS_OF_A_TRANSACTION, Relaxed);
                leader.insert_all((first..first + ROWS_OF_A_TRANSACTION).map(row).collect()).await?;
            }
        }
        match Instant::now().checked_duration_since(began) {
            Some(time) if time > LENGTH => break,
            Some(_) => calls += 1,
            None => {}
        }
    }
    Ok(calls)
}
