//! `quorate demo`: runs three real processes, kills the leader while clients write, and shows that
//! no acknowledged write is lost.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use lexopt::{Arg, Parser};
use quorate::redis::client::ClerkError;
use quorate::redis::resp::Value;

use crate::cli::{Failure, NOT_DONE, say};
use crate::flags::Usage;
use crate::os::interrupt::Interrupt;
use crate::os::temporary::TemporaryDirectory;
use crate::tools::blocking_client::Client;
use crate::tools::fleet::{Fleet, Logs, Place, free_base, local_places};
use crate::tools::node_info::NodeInfo;

const COMMAND: &str = "demo";

const HELP: &str = "\
usage: quorate demo

Runs a local cluster of three nodes, each in its own process. Clients write continuously while the
leader is killed with SIGKILL. The other nodes elect a new leader, and the clients continue. Then the
demo reads back every acknowledged write, restarts the killed node, and waits until it has caught up.
All data is removed at the end.

Exit codes: 0 nothing was lost; 1 a write was lost, the cluster did not continue, or the demo was
interrupted. After a failure, the data and logs are kept.
";

/// The timeout for the whole demo.
const DEADLINE: Duration = Duration::from_secs(60);

/// The timeout for one command, which is longer than any election takes.
const CALL: Duration = Duration::from_secs(15);

/// The number of clients that write concurrently.
const CLIENTS: usize = 4;

/// The number of acknowledged writes to wait for before the leader is killed, and again afterwards.
const WRITES: u64 = 400;

/// The polling interval while waiting for a condition.
const LOOK: Duration = Duration::from_millis(10);

pub(crate) fn run(mut parser: Parser) -> Result<(), Failure> {
    match parser.next() {
        Ok(None) => {}
        Ok(Some(Arg::Long("help") | Arg::Short('h'))) => {
            crate::cli::print(HELP);
            return Ok(());
        }
        Ok(Some(other)) => return Err(Usage::refused(COMMAND, &other.unexpected()).into()),
        Err(error) => return Err(Usage::refused(COMMAND, &error).into()),
    }
    let system = |error: std::io::Error| Failure::Failed { code: NOT_DONE, text: error.to_string() };
    // Install the signal handler before creating any directory or process, so that Ctrl-C always cleans them
    // up.
    let interrupt = Interrupt::watch().map_err(system)?;
    let mut directory = TemporaryDirectory::new("quorate-demo").map_err(system)?;
    let executable = std::env::current_exe().map_err(system)?;
    // Use ports above those of `quorate dev`, so that both commands can run at the same time.
    let base = free_base(3, 17_101).ok_or_else(|| Usage("there are no free ports from 17101 on".into()))?;
    let places = local_places(directory.path(), 3, base);
    let flags = vec!["--segment-bytes=8MiB".into()];
    let fleet = Fleet::new(&executable, places, flags, Logs::Files);
    let mut demo = Demo { fleet, interrupt, start: Instant::now(), until: Instant::now() + DEADLINE };
    let done = demo.play();
    let interrupted = demo.interrupt.wait(Duration::ZERO);
    drop(demo);
    done.map_err(|text| {
        if interrupted {
            return Failure::Failed { code: 1, text: "the demo was interrupted".into() };
        }
        directory.keep();
        let kept = directory.path().display();
        Failure::Failed { code: 1, text: format!("the demo failed: {text} (data and logs are in {kept})") }
    })
}

struct Demo {
    fleet: Fleet,
    interrupt: Interrupt,
    start: Instant,
    until: Instant,
}

impl Demo {
    fn tell(&self, line: impl Display) {
        let elapsed = self.start.elapsed();
        say(format_args!("{:3}.{:03} s  {line}", elapsed.as_secs(), elapsed.subsec_millis()));
    }

    fn play(&mut self) -> Result<(), String> {
        self.tell("starting three nodes, each a process with a directory of its own");
        self.fleet.start_all(self.until).map_err(|error| error.to_string())?;
        let (leader, term) = self.leader(None)?;
        self.tell(format_args!("they have formed a cluster and elected node {leader} in term {term}"));

        let mut writers = Writers::start(&self.fleet.clients());
        self.tell(format_args!("{CLIENTS} clients write one key after the other, each command exactly once"));
        self.wait_for("the first writes", || writers.acknowledged() >= WRITES)?;
        let before = writers.acknowledged();
        self.tell(format_args!("{before} writes are acknowledged: each is synced on two disks or three"));

        let pid = self.fleet.pid(leader).unwrap_or(0);
        let killed = Instant::now();
        self.fleet.kill(leader);
        self.tell(format_args!("kill -9 {pid}: the leader, node {leader}, is killed while clients write"));
        let (successor, term) = self.leader(Some(leader))?;
        let ms = killed.elapsed().as_millis();
        self.tell(format_args!("node {successor} leads in term {term}, {ms} ms after the kill"));
        let resumed = writers.acknowledged();
        self.wait_for("writes after the kill", || writers.acknowledged() >= resumed + WRITES)?;
        let written = writers.finish()?;
        let total = written.iter().map(|w| w.acknowledged).sum::<u64>();
        self.tell(format_args!("the clients continued automatically: {total} writes are acknowledged now"));

        self.read_back(&written)?;
        self.tell(format_args!(
            "read back from the other two nodes: all {total} are there, and none ran twice"
        ));

        self.fleet.start(leader).map_err(|error| error.to_string())?;
        self.fleet.wait_ready(leader, self.until).map_err(|error| error.to_string())?;
        self.tell(format_args!("node {leader} is restarted with the data on its disk"));
        let index = self.caught_up()?;
        self.tell(format_args!(
            "node {leader} has caught up: all three hold the same state at log index {index}"
        ));
        self.read_back(&written)?;
        self.tell("read back once more: nothing is lost");
        self.fleet.stop_all(Duration::from_secs(5));
        Ok(())
    }

    /// Waits until a node other than `except` is the leader and has at least one follower. Returns the leader's
    /// id and term.
    fn leader(&self, except: Option<u64>) -> Result<(u64, u64), String> {
        loop {
            self.check_time("a leader")?;
            let infos = self.infos();
            let leader = infos.iter().find(|(id, info)| Some(**id) != except && info.leads());
            if let Some((id, info)) = leader {
                let term = info.number("term").unwrap_or(0);
                let follows = |(other, info): (&u64, &NodeInfo)| other != id && info.leader() == Some(*id);
                if infos.iter().any(follows) {
                    return Ok((*id, term));
                }
            }
            thread::sleep(LOOK);
        }
    }

    /// Returns the INFO of each node that answers, by node id.
    fn infos(&self) -> BTreeMap<u64, NodeInfo> {
        let soon = Instant::now() + Duration::from_millis(500);
        let ask = |place: &Place| Some((place.id, NodeInfo::fetch(&place.client, soon).ok()?));
        self.fleet.places().iter().filter_map(ask).collect()
    }

    /// Waits until all nodes have the same state at the same log index, and returns that index.
    fn caught_up(&self) -> Result<u64, String> {
        loop {
            self.check_time("equal states on all nodes")?;
            let infos = self.infos();
            let mut states = infos.values().map(NodeInfo::state);
            if infos.len() == self.fleet.places().len()
                && let Some(Some(first)) = states.next()
                && states.all(|other| other == Some(first))
            {
                return Ok(first.0);
            }
            thread::sleep(LOOK);
        }
    }

    fn wait_for(&self, what: &str, done: impl Fn() -> bool) -> Result<(), String> {
        while !done() {
            self.check_time(what)?;
            thread::sleep(LOOK);
        }
        Ok(())
    }

    fn check_time(&self, what: &str) -> Result<(), String> {
        if self.interrupt.wait(Duration::ZERO) {
            return Err("interrupted".into());
        }
        if Instant::now() < self.until { Ok(()) } else { Err(format!("waited too long for {what}")) }
    }

    /// Reads back every acknowledged write, and fails if any was lost or applied twice.
    fn read_back(&self, written: &[Written]) -> Result<(), String> {
        let mut client = Client::new(self.fleet.clients(), CALL).map_err(|error| error.to_string())?;
        let mut read = |key: String| match client.read(&["GET", &key]) {
            Ok(Value::Bulk(value)) => Ok(String::from_utf8_lossy(&value).into_owned()),
            Ok(other) => Err(format!("{key} was acknowledged and is lost: {other:?}")),
            Err(error) => Err(format!("{key} could not be read: {error}")),
        };
        for writer in written {
            for n in 0..writer.acknowledged {
                self.check_time("reading back")?;
                let value = read(key(writer.client, n))?;
                if value != n.to_string() {
                    return Err(format!("{} holds '{value}' instead of '{n}'", key(writer.client, n)));
                }
            }
            // Each client appended "0,1,2,…" to one key, so a duplicated or lost APPEND changes the value.
            let expected: String = (0..writer.acknowledged).map(|n| format!("{n},")).collect();
            let found = read(diary(writer.client))?;
            if found != expected {
                return Err(format!("the appends of client {} did not run exactly once each", writer.client));
            }
        }
        Ok(())
    }
}

/// The number of acknowledged writes of one client.
struct Written {
    client: usize,
    acknowledged: u64,
}

/// Clients that write until they are told to stop.
struct Writers {
    threads: Vec<JoinHandle<Result<Written, String>>>,
    acknowledged: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
}

impl Writers {
    fn start(nodes: &[String]) -> Self {
        let acknowledged = Arc::new(AtomicU64::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let start = |client| {
            let (nodes, acknowledged, stop) = (nodes.to_vec(), Arc::clone(&acknowledged), Arc::clone(&stop));
            thread::spawn(move || write(client, nodes, &acknowledged, &stop))
        };
        let threads = (0..CLIENTS).map(start).collect();
        Self { threads, acknowledged, stop }
    }

    fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the clients after their current command, and returns what each has written.
    fn finish(&mut self) -> Result<Vec<Written>, String> {
        self.stop.store(true, Ordering::Relaxed);
        let joined = self.threads.drain(..).map(|thread| thread.join());
        joined.map(|result| result.unwrap_or_else(|_| Err("a client panicked".into()))).collect()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn write(
    client: usize,
    nodes: Vec<String>,
    acknowledged: &AtomicU64,
    stop: &AtomicBool,
) -> Result<Written, String> {
    let mut clerk = Client::new(nodes, CALL).map_err(|error| error.to_string())?;
    let mut n = 0;
    while !stop.load(Ordering::Relaxed) {
        let failed = |error: ClerkError| format!("client {client}, write {n}: {error}");
        clerk.write(&["SET", &key(client, n), &n.to_string()]).map_err(failed)?;
        clerk.write(&["APPEND", &diary(client), &format!("{n},")]).map_err(failed)?;
        n += 1;
        acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    clerk.finish();
    Ok(Written { client, acknowledged: n })
}

fn key(client: usize, n: u64) -> String {
    format!("demo:{client}:{n}")
}

fn diary(client: usize) -> String {
    format!("demo:{client}:appends")
}
