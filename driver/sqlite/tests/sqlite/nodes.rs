//! Databases within real nodes: closures, long commands, repairs and recoveries.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use quorate_core::rng::Rng;
use quorate_mio::{
    CallError, Config, Files, Freshness, Handle, Loss, OnDisk, Recovery, Refused, spawn_on_disk,
};
use quorate_sqlite::PlainBackup;

use super::damage::{ROWS, TABLE, change, flip, flips};
use super::*;

/// The directories and the ports of a cluster. The ports stay bound, so that no other test takes them.
pub struct Site {
    root: TempDir,
    ports: Vec<TcpListener>,
    pub call_timeout: Duration,
    pub log_bytes: u64,
}

type Member<A = Plain> = Handle<OnDisk<Sqlite<A>>>;

impl Site {
    pub fn of(size: usize) -> Self {
        Self {
            root: tempfile::tempdir().unwrap(),
            ports: (0..size).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect(),
            call_timeout: Duration::from_secs(60),
            log_bytes: 1 << 16,
        }
    }

    pub fn path(&self, at: usize, name: &str) -> PathBuf {
        self.root.path().join(at.to_string()).join(name)
    }

    pub fn address(&self, at: usize) -> std::net::SocketAddr {
        self.ports[at].local_addr().unwrap()
    }

    pub fn start<A: App>(&self, at: usize) -> Member<A> {
        let peers = self.ports.iter().enumerate().map(|(at, it)| (at as u64 + 1, it.local_addr().unwrap()));
        let mut config = Config::cluster("site", at as u64 + 1, peers);
        (config.node.snapshot_log_bytes, config.node.segment_bytes) = (Some(self.log_bytes), 1 << 16);
        config.call_timeout = self.call_timeout;
        let state = OnDisk::from(Sqlite::open(&self.path(at, "database")).unwrap());
        let port = self.ports[at].try_clone().unwrap().into();
        spawn_on_disk(config, state, Files::open(&self.path(at, "log")).unwrap(), port).unwrap()
    }

    /// Starts all nodes, and writes so much that their logs are cut.
    fn filled(&self) -> Vec<Member> {
        let nodes = Vec::from_iter((0..self.ports.len()).map(|at| self.start(at)));
        write(&nodes[0], TABLE);
        (1..30)
            .for_each(|number| write(&nodes[0], &format!("{} /* {} */", change(number), " ".repeat(10_000))));
        nodes
    }
}

fn write(node: &Member, sql: &str) {
    node.write(Command::Sql(sql.into())).unwrap().unwrap();
}

fn rows(node: &Member) -> String {
    node.read(ROWS.into()).unwrap().unwrap()
}

#[track_caller]
pub fn wait_until<A: App>(node: &Member<A>, holds: impl Fn(&Member<A>) -> bool) {
    let has_held = (0..6_000).any(|_| holds(node) || (thread::sleep(Duration::from_millis(20)), false).1);
    assert!(has_held, "{:?}", node.health());
}

fn is_well(node: &Member) -> bool {
    node.health().is_ok_and(|it| it.is_ready() && it.warnings.is_empty())
}

fn warns_of(node: &Member, text: &str) -> bool {
    node.health().unwrap().warnings.concat().contains(text)
}

#[test]
fn command_that_panics_is_taken_back_and_the_others_of_its_batch_run_once() {
    let site = Site::of(3);
    let nodes = Vec::from_iter((0..3).map(|at| site.start::<Plain>(at)));
    write(&nodes[0], "CREATE TABLE t (a)");
    thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(|| (0..50).for_each(|_| write(node, "INSERT INTO t VALUES (1)")));
            scope.spawn(|| {
                let result =
                    node.write(Command::Sql("INSERT INTO t VALUES (1000) | CREATE TABLE u (a) | !".into()));
                assert_eq!(result.unwrap().unwrap_err().kind(), quorate_sqlite::ErrorKind::Panicked);
            });
        }
    });
    write(&nodes[0], "CREATE TABLE u (a)");
    assert!(nodes.iter().all(|it| it.read("SELECT sum(a) FROM t".into()) == Ok(Ok("150".into()))));
    assert_eq!(nodes.iter().map(|it| it.status().unwrap().counters.panics).sum::<u64>(), 3);
}

#[test]
fn remote_client_gets_the_error_of_a_panic_without_its_message() {
    use quorate_mio::{Access, ClientConfig, Tcp, connect, serve};

    let site = Site::of(1);
    let (node, door) = (site.start::<Plain>(0), Tcp::bind("127.0.0.1:0").unwrap());
    let config = ClientConfig::new("site", [door.local_addr().unwrap()]);
    serve(&node, door, Access::anyone()).unwrap();
    let client = connect::<(Command, String, Result<String, quorate_sqlite::Error>)>(
        config.call_timeout(site.call_timeout),
    )
    .unwrap();
    let command = || Command::Sql("!".into());
    let (own, remote) =
        (node.write(command()).unwrap().unwrap_err(), client.write(command()).unwrap().unwrap_err());
    assert_eq!(remote.kind(), quorate_sqlite::ErrorKind::Panicked);
    let own = own.to_string();
    let (_, message) = own.split_once("changed: ").unwrap();
    assert!(!remote.to_string().contains(message), "{remote}");
}

#[test]
fn closure_reads_with_a_plain_connection() {
    let site = Site::of(3);
    let nodes = site.filled();
    let count =
        |db: &Connection| db.query_row("SELECT twice(count(*)) FROM t", [], |row| row.get::<_, u32>(0));
    for (at, node) in nodes.iter().enumerate() {
        write(&nodes[(at + 1) % 3], "INSERT INTO t DEFAULT VALUES");
        assert_eq!(node.read_with(count), Ok(Ok(2 * (24 + at as u32))));
    }
    let node = &nodes[2];
    assert!(
        node.read_with(|db| ["DELETE FROM t", "COMMIT"].iter().all(|sql| db.execute(sql, []).is_err()))
            .unwrap()
    );
    assert!(
        thread::scope(|scope| scope.spawn(|| node.read_with(|_| panic!("of the caller"))).join()).is_err()
    );
    let endless = "WITH n (i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT max(i) FROM n";
    assert_eq!(
        node.read_with(|db| db.query_row(endless, [], |_| Ok(())).is_ok()),
        Err(CallError::Refused(Refused::TimedOut))
    );
    assert_eq!(node.read_local_with(Freshness::Any, count), Ok(Ok(52)));
}

/// An app whose command `true` waits for the test.
struct Slow;

static GATE: Mutex<Option<(mpsc::Sender<()>, mpsc::Receiver<()>)>> = Mutex::new(None);

impl App for Slow {
    type Command = bool;
    type Query = ();
    type Reply = u32;
    type Error = Error;

    fn apply(tx: &Transaction<'_>, waits: bool) -> Result<u32, Error> {
        tx.execute_batch("CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)")?;
        if let Some((has_begun, may_end)) = GATE.lock().unwrap().take_if(|_| waits) {
            has_begun.send(()).unwrap();
            _ = may_end.recv();
        }
        Ok(0)
    }

    fn query(tx: &Transaction<'_>, (): ()) -> Result<u32, Error> {
        tx.query_row("SELECT count(*) FROM t", [], |row| row.get(0))
    }
}

#[test]
fn stale_read_does_not_wait_for_a_running_command() {
    let (site, (has_begun, begun), (end, may_end)) = (Site::of(1), mpsc::channel(), mpsc::channel());
    *GATE.lock().unwrap() = Some((has_begun, may_end));
    let node = site.start::<Slow>(0);
    node.write(false).unwrap().unwrap();
    thread::scope(|scope| {
        scope.spawn(|| node.write(true));
        begun.recv().unwrap();
        let read = (node.read_local((), Freshness::Any), node.read_local_with(Freshness::Any, |_| ()));
        drop(end);
        assert_eq!(read, (Ok(Ok(1)), Ok(())));
    });
}

/// Flips a bit of one node after the other, while it runs or while it is stopped.
fn flip_and_heal(seeds: impl Iterator<Item = u64>) -> u64 {
    let site = Site::of(3);
    let (mut nodes, mut repairs) = (site.filled(), 0);
    for seed in seeds {
        let rng = &mut Rng::new(seed);
        let at = rng.below(3) as usize;
        write(&nodes[at], &change(seed));
        let (expected, database) = (rows(&nodes[at]), site.path(at, "database"));
        let (is_stopped, in_wal) = (rng.chance(1, 3), rng.chance(1, 2));
        if is_stopped {
            nodes[at].shutdown().unwrap();
        }
        assert!(
            (in_wal && flip(&database.join("data.sqlite-wal"), rng))
                || flip(&database.join("data.sqlite"), rng)
        );
        if is_stopped {
            nodes[at] = site.start(at);
        }
        let (node, backup) = (&nodes[at], site.path(at, &format!("backup {seed}")));
        assert!(
            node.read_local(ROWS.into(), Freshness::MaxAge(Duration::ZERO))
                .ok()
                .is_none_or(|it| it == Ok(expected.clone())),
            "seed {seed}"
        );
        // A backup reads every page, so the node has healed when it can make one.
        let backs_up = |node: &Member| {
            node.backup(PlainBackup::create(&backup).unwrap()).is_ok_and(|it| it.finish().is_ok())
        };
        if !backs_up(node) {
            repairs += 1;
            wait_until(node, backs_up);
        }
        let mut copy = Node::with("SELECT 1");
        copy.import(quorate_sqlite::export_file(&backup).unwrap());
        assert_eq!(copy.read(ROWS).unwrap(), expected, "seed {seed}");
        fs::remove_file(backup).unwrap();
        for node in &nodes {
            wait_until(node, |it| is_well(it) && it.health().unwrap().can_stop());
            assert_eq!(rows(node), expected, "seed {seed}");
        }
    }
    repairs
}

#[test]
fn cluster_heals_a_flipped_bit_by_itself() {
    let (seeds, clusters) = (flips(4), 1 + flips(4).end / 50);
    let heal = |first| flip_and_heal(seeds.clone().skip(first as usize).step_by(clusters as usize));
    let repairs: u64 = thread::scope(|scope| {
        let threads = Vec::from_iter((0..clusters).map(|first| scope.spawn(move || heal(first))));
        threads.into_iter().map(|it| it.join().unwrap()).sum()
    });
    println!("{repairs} of {} flips have failed a backup, and were repaired", seeds.end);
    assert!(repairs > 0);
}

#[test]
fn nodes_notice_that_their_contents_differ() {
    let site = Site::of(3);
    let mut nodes = site.filled();
    rows(&nodes[2]);
    nodes[2].shutdown().unwrap();
    as_release_0_1_8(&site.path(2, "database"), "UPDATE t SET n = 0 WHERE id = 1");
    nodes[2] = site.start(2);
    wait_until(&nodes[0], |it| warns_of(it, "differs from node 3 in its state"));
    wait_until(&nodes[0], |it| it.transfer_leadership(Some(it.id())).is_ok() && it.align_states().is_ok());
    nodes.iter().for_each(|node| wait_until(node, is_well));
    assert_eq!(rows(&nodes[2]), rows(&nodes[0]));
}

#[test]
#[cfg(unix)]
fn deleted_database_is_written_again() {
    let site = Site::of(1);
    let node = site.filled().remove(0);
    let expected = rows(&node);
    fs::rename(site.path(0, ""), site.path(1, "")).unwrap();
    wait_until(&node, |it| warns_of(it, "is missing"));
    fs::create_dir_all(site.path(0, "log")).unwrap();
    wait_until(&node, |it| is_well(it) && site.path(0, "database/data.sqlite").exists());
    fs::remove_file(site.path(0, "database/data.sqlite-wal")).unwrap();
    wait_until(&node, |it| is_well(it) && site.path(0, "database/data.sqlite-wal").exists());
    node.shutdown().unwrap();
    assert_eq!(rows(&site.start(0)), expected);
}

#[test]
fn cluster_is_recovered_from_an_old_database_and_the_logs_of_the_others() {
    let (site, new) = (Site::of(3), Site::of(1));
    let nodes = site.filled();
    let session = nodes[0].open_session().unwrap();
    rows(&nodes[2]);
    nodes[2].shutdown().unwrap();
    let last = || Command::Sql("INSERT INTO t (n) VALUES (1) RETURNING id".into());
    let (reply, expected) = (nodes[0].write_once(session, 1, last()).unwrap(), rows(&nodes[0]));
    nodes[..2].iter().for_each(|it| it.shutdown().unwrap());

    let survivor = || OnDisk::from(Sqlite::<Plain>::open(&site.path(2, "database")).unwrap());
    assert_eq!(Recovery::read_on_disk(survivor(), [""; 0]).unwrap().report().loss, Loss::Possible);
    let recovery = Recovery::read_on_disk(survivor(), [0, 1, 2].map(|at| site.path(at, "log"))).unwrap();
    assert_eq!(recovery.report().loss, Loss::None, "{}", recovery.report());
    fs::create_dir(new.path(0, "")).unwrap();
    recovery.found(new.path(0, "log"), 1, new.address(0)).unwrap();
    let node = new.start(0);
    assert_eq!((node.write_once(session, 1, last()).unwrap(), rows(&node)), (reply, expected));
    node.shutdown().unwrap();
    let error = Recovery::read_on_disk(survivor(), [new.path(0, "log")]).unwrap_err();
    assert!(error.to_string().contains("another cluster"), "{error}");
}
