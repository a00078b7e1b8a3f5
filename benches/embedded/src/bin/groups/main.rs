//! Measures hosts of groups as real processes, with a secret, files and the default settings. This needs Linux.
//!
//! ```text
//! cargo run --release -p quorate-embedded-bench --bin groups -- mio|tokio life [GROUPS]
//! cargo run --release -p quorate-embedded-bench --bin groups -- mio|tokio writes ROUNDS GROUPS…
//! ```
//!
//! `life` runs five hosts with 1,000 groups through idleness, a crash, a freeze, a wiped disk and a restart of all. It fails if
//! a write is lost or doubled. `writes` compares three hosts with as many separate clusters, in turns, with 255 callers.
//! With `LOG_LEVEL=warn`, the processes log their warnings.

mod child;

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use tempfile::TempDir;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A process that obeys the lines of its input. Dropping it kills the process.
struct Process(Child, Lines<BufReader<ChildStdout>>);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl Process {
    fn tell(&mut self, order: &str) -> Result<()> {
        Ok(writeln!(self.0.stdin.as_ref().ok_or("no pipe")?, "{order}")?)
    }

    fn answer(&mut self) -> Result<u64> {
        Ok(self.1.next().ok_or("a process has ended")??.parse()?)
    }

    fn ask(&mut self, order: &str) -> Result<u64> {
        self.tell(order).and_then(|()| self.answer())
    }

    fn signal(&self, name: &str) -> Result<()> {
        Ok(Command::new("sh").arg("-c").arg(format!("kill -{name} {}", self.0.id())).status().map(drop)?)
    }

    /// Returns the seconds of processor time of the whole process, and those of its threads that write the logs.
    fn seconds(&self) -> Result<[f64; 2]> {
        let of = |folder: &Path| {
            let stat = fs::read_to_string(folder.join("stat")).unwrap_or_default();
            let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
            fields.skip(11).take(2).filter_map(|it| it.parse::<f64>().ok()).sum::<f64>() / 100.0
        };
        let folder = Path::new("/proc").join(self.0.id().to_string());
        let threads = fs::read_dir(folder.join("task"))?.flatten().map(|it| it.path());
        let logs = threads.filter(|it| fs::read_to_string(it.join("comm")).is_ok_and(|it| it == "log\n"));
        Ok([of(&folder), logs.map(|it| of(&it)).sum()])
    }

    /// Returns the memory in MiB, the threads and the file descriptors.
    fn size(&self) -> Result<[u64; 3]> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0.id()))?;
        let field = |name| status.split(name).nth(1)?.split_whitespace().next()?.parse::<u64>().ok();
        let (kib, threads) = field("VmRSS:").zip(field("Threads:")).ok_or("the process has no status")?;
        Ok([kib >> 10, threads, fs::read_dir(format!("/proc/{}/fd", self.0.id()))?.count() as u64])
    }
}

/// The processes of one measurement. `layout` is `host`, `local` or `clusters`; see `child.rs`.
struct Site<'a> {
    processes: Vec<Process>,
    setup: [&'a str; 2],
    groups: u64,
    ports: String,
    root: TempDir,
}

impl<'a> Site<'a> {
    fn start(setup: [&'a str; 2], hosts: u64, groups: u64) -> Result<Self> {
        // These ports are below those of outgoing connections, which could otherwise take that of a killed host.
        let count = hosts * if setup[1] == "clusters" { groups } else { 1 };
        let free =
            (20_000..30_000).filter(|it| TcpListener::bind(("127.0.0.1", *it)).is_ok()).take(count as usize);
        let ports = Vec::from_iter(free.map(|it| it.to_string())).join(",");
        let mut site = Self { processes: Vec::new(), setup, groups, ports, root: tempfile::tempdir()? };
        site.processes = (1..=hosts).map(|id| site.spawn(id)).collect::<Result<_>>()?;
        site.ask_all("ready")?;
        Ok(site)
    }

    fn spawn(&self, id: u64) -> Result<Process> {
        let mut command = Command::new(env::current_exe()?);
        command.args(self.setup).args([id.to_string(), self.groups.to_string(), self.ports.clone()]);
        command.arg(self.root.path().join(id.to_string()));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().ok_or("no pipe")?).lines();
        Ok(Process(child, lines))
    }

    fn ask_all(&mut self, order: &str) -> Result<u64> {
        self.processes.iter_mut().try_for_each(|it| it.tell(order))?;
        self.processes.iter_mut().map(Process::answer).sum()
    }

    fn seconds(&self) -> Result<Vec<[f64; 2]>> {
        self.processes.iter().map(Process::seconds).collect()
    }
}

fn timed<T>(what: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    work().inspect(|_| println!("{what}: {:.1} s", began.elapsed().as_secs_f64()))
}

fn life(driver: &str, groups: u64) -> Result<()> {
    let mut site = Site::start([driver, "host"], 5, groups)?;
    let mut writes = 0;
    let mut write = |site: &mut Site<'_>| {
        writes += 1;
        site.processes[0].ask(&format!("write {writes}"))
    };
    timed("all groups are created", || site.processes[0].ask("create"))?;
    timed("all groups have answered a write", || write(&mut site))?;

    // An idle member has one round in a minute, so a shorter look could miss them all.
    thread::sleep(Duration::from_secs(45));
    let before = site.seconds()?;
    thread::sleep(Duration::from_secs(60));
    for ((process, before), after) in site.processes.iter().zip(before).zip(site.seconds()?) {
        let ([mib, threads, descriptors], share) = (process.size()?, (after[0] - before[0]) / 0.6);
        println!(
            "an idle host: {mib} MiB, {threads} threads, {descriptors} descriptors, {share:.2} % of a core"
        );
    }

    site.processes[4].0.kill()?;
    timed("a host is killed, and all groups have answered a write", || write(&mut site))?;
    site.processes[4] = site.spawn(5)?;
    timed("that host starts, and is ready", || site.processes[4].ask("ready"))?;
    thread::sleep(Duration::from_secs(15));

    site.processes[3].signal("STOP")?;
    timed("a host freezes, and all groups have answered a write", || write(&mut site))?;
    site.processes[3].0.kill().and_then(|()| site.processes[3].0.wait())?;
    fs::remove_dir_all(site.root.path().join("4"))?;
    site.processes[3] = site.spawn(4)?;
    timed("that host starts with an empty disk, and is ready", || site.processes[3].ask("ready"))?;
    write(&mut site)?;

    site.processes.clear();
    site.processes = (1..=5).map(|id| site.spawn(id)).collect::<Result<_>>()?;
    timed("all hosts are killed and start, and all groups have answered a write", || write(&mut site))
        .map(drop)
}

/// Returns the writes a second, the microseconds of all processes for each, and the share of the threads that write the logs.
fn measure(setup: [&str; 2], groups: u64) -> Result<[f64; 3]> {
    let mut site = Site::start(setup, 3, groups)?;
    site.processes[0].ask("create")?;
    site.ask_all("load 1500")?;
    let (before, began) = (site.seconds()?, Instant::now());
    let writes = site.ask_all("load 3000")? as f64;
    let (elapsed, after) = (began.elapsed().as_secs_f64(), site.seconds()?);
    let [all, logs] = [0, 1].map(|at| after.iter().zip(&before).map(|it| it.0[at] - it.1[at]).sum::<f64>());
    Ok([writes / elapsed, all * 1e6 / writes, logs / all])
}

fn writes(driver: &str, rounds: usize, groups: u64) -> Result<()> {
    let layouts = if groups == 1 { &["clusters", "host", "local"][..] } else { &["clusters", "host"] };
    let round = |_| layouts.iter().map(|it| measure([driver, it], groups)).collect::<Result<Vec<_>>>();
    let rounds = (0..rounds).map(round).collect::<Result<Vec<_>>>()?;
    let median = |value: &dyn Fn(&Vec<[f64; 3]>) -> f64| {
        let mut values = Vec::from_iter(rounds.iter().map(value));
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };
    for (at, layout) in layouts.iter().enumerate() {
        let [rate, micros, share] = [0, 1, 2].map(|field| median(&|round| round[at][field]));
        let [faster, dearer] = [0, 1].map(|field| median(&|round| round[at][field] / round[0][field]));
        println!(
            "{groups} groups, {layout}: {rate:.0} writes a second ({faster:.2}), {micros:.1} µs each ({dearer:.2}), {:.0} % for the logs",
            100.0 * share
        );
    }
    Ok(())
}

fn main() -> Result<()> {
    let arguments = Vec::from_iter(env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [driver @ ("mio" | "tokio"), "life", ref groups @ ..] => {
            life(driver, groups.first().unwrap_or(&"1000").parse()?)
        }
        [driver @ ("mio" | "tokio"), "writes", rounds, ref counts @ ..] => {
            counts.iter().try_for_each(|groups| writes(driver, rounds.parse()?, groups.parse()?))
        }
        [driver, layout, id, groups, ports, directory] => {
            child::run(driver == "tokio", layout, (id.parse()?, groups.parse()?), ports, directory.as_ref())
        }
        _ => Err("usage: groups mio|tokio life [GROUPS], or groups mio|tokio writes ROUNDS GROUPS…".into()),
    }
}
