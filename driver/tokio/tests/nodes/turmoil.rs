//! Tests the driver under turmoil, which simulates hosts, TCP and time. Clients send calls while a seeded
//! schedule partitions the network and crashes hosts. The resulting history must be linearizable.
//!
//! Set `QUORATE_SEEDS=200` to run more seeds.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use quorate_core::rng::Rng;
use quorate_tokio::{CallError, NodeId, Transport, memory, spawn};
use tokio::time::sleep;
use turmoil::net::{TcpListener, TcpStream};

use crate::history::{End, History};
use crate::store::{Command, Node, Reply, config};

const HOSTS: [&str; 3] = ["one", "two", "three"];
const KEYS: u64 = 8;
const FAULTS: u64 = 12;

struct Simulated(TcpListener);

impl Transport for Simulated {
    type Stream = TcpStream;
    type Incoming = TcpStream;

    async fn dial(&self, _: NodeId, host: &str) -> io::Result<TcpStream> {
        TcpStream::connect((host, 7200)).await
    }

    async fn accept(&self) -> io::Result<TcpStream> {
        Ok(self.0.accept().await?.0)
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<TcpStream> {
        Ok(stream)
    }
}

/// The state that all simulated hosts share with the test.
#[derive(Default)]
struct Shared {
    /// The history of each key.
    histories: [RefCell<History>; KEYS as usize],
    /// Whether clients have stopped writing, so that their reads show the final values.
    only_reads: Cell<bool>,
    /// The next client id. Ids are unique across all hosts and their restarts.
    clients: Cell<u64>,
    /// For each host, the simulated time of its most recently acknowledged write.
    last_write: [Cell<Duration>; 3],
    highest_term: Cell<u64>,
}

fn now() -> Duration {
    turmoil::sim_elapsed().expect("it runs in a host")
}

/// Runs a client that appends to and reads random keys forever. An append returns the value's new length, which
/// depends on all earlier appends, so a lost or duplicated write is detected.
async fn client(node: Node, shared: Rc<Shared>, seed: u64) {
    let id = shared.clients.replace(shared.clients.get() + 1);
    let mut rng = Rng::stream(seed, id);
    for turn in 0..u64::MAX {
        let number = rng.below(KEYS);
        let (key, history) = (format!("k{number}"), &shared.histories[number as usize]);
        let tail = (rng.chance(2, 3) && !shared.only_reads.get()).then(|| format!("{id}.{turn} "));
        let call = history.borrow_mut().begin(tail.clone());
        let result = match tail {
            Some(tail) => node.write(Command::Append(key, tail)).await,
            None => node.read(key).await,
        };
        if matches!(result, Ok(Reply::Length(_))) {
            shared.last_write[node.id().0 as usize - 1].set(now());
        }
        history.borrow_mut().end(call, end_of(result));
        shared.highest_term.set(shared.highest_term.get().max(node.role().borrow().term));
        // The clients of a host often call at the same moment, so that their calls share a batch.
        sleep(Duration::from_millis(100 * (1 + rng.below(2)) - now().as_millis() as u64 % 100)).await;
    }
}

fn end_of(result: Result<Reply, CallError>) -> End {
    match result {
        Ok(Reply::Length(length)) => End::Length(length),
        Ok(Reply::Value(value)) => End::Value(value),
        Err(error) if error.may_have_run() => End::Unknown,
        Err(_) => End::NotDone,
    }
}

async fn host(id: u64, disk: memory::Disk, shared: Rc<Shared>, seed: u64) -> turmoil::Result {
    let mut config = config(id, (1..).zip(HOSTS));
    (config.seed, config.call_timeout) = (Some(seed), Duration::from_secs(2));
    config.wall_clock = || SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 30) + now();
    let node: Node = spawn(config, disk, Simulated(TcpListener::bind("0.0.0.0:7200").await?))?;
    for _ in 0..6 {
        tokio::task::spawn_local(client(node.clone(), Rc::clone(&shared), seed));
    }
    Ok(node.ended().await?)
}

fn run_for(sim: &mut turmoil::Sim<'_>, milliseconds: u64) {
    let end = sim.elapsed() + Duration::from_millis(milliseconds);
    while sim.elapsed() < end {
        sim.step().expect("no node fails");
    }
}

fn run(seed: u64) -> Rc<Shared> {
    let mut builder = turmoil::Builder::new();
    builder.rng_seed(seed).simulation_duration(Duration::from_secs(600)).tcp_capacity(4096);
    builder.tick_duration(Duration::from_millis(2)).max_message_latency(Duration::from_millis(10));
    let (mut sim, shared) = (builder.build(), Rc::<Shared>::default());
    for (id, name) in (1..).zip(HOSTS) {
        let (disk, shared) = (memory::Disk::default(), Rc::clone(&shared));
        sim.host(name, move || host(id, disk.clone(), Rc::clone(&shared), seed));
    }

    let mut rng = Rng::new(seed);
    for _ in 0..FAULTS {
        let mut hosts = HOSTS;
        hosts.rotate_left(rng.below(3) as usize);
        let [victim, second, third] = hosts;
        let fault = rng.below(6);
        match fault {
            0 => sim.crash(victim),
            1 => HOSTS.into_iter().for_each(|host| sim.crash(host)),
            2 => [second, third].into_iter().for_each(|other| sim.partition(victim, other)),
            3 => [second, third].into_iter().for_each(|other| sim.partition_oneway(other, victim)),
            4 => sim.partition(victim, second),
            _ => [second, third].into_iter().for_each(|other| sim.hold(victim, other)),
        }
        run_for(&mut sim, 100 + rng.below(1_500));
        for other in [second, third] {
            sim.release(victim, other);
            sim.repair(victim, other);
        }
        HOSTS
            .into_iter()
            .filter(|&host| fault == 1 || (fault == 0 && host == victim))
            .for_each(|host| sim.bounce(host));
        run_for(&mut sim, 100 + rng.below(1_000));
    }

    let calm = sim.elapsed();
    while shared.last_write.iter().any(|at| at.get() <= calm) {
        assert!(sim.elapsed() < calm + Duration::from_secs(30), "seed {seed}: a node does not recover");
        run_for(&mut sim, 100);
    }

    shared.only_reads.set(true);
    while !shared.histories.iter().all(|history| history.borrow().is_complete()) {
        assert!(sim.elapsed() < calm + Duration::from_secs(60), "seed {seed}: a key cannot be read");
        run_for(&mut sim, 100);
    }
    shared
}

#[test]
fn client_history_is_linearizable_under_partitions_and_crashes() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(3, |it| it.parse().unwrap());
    let (mut answered, mut unknown, mut terms) = (0, 0, 0);
    for seed in 0..seeds {
        let shared = run(seed);
        for history in shared.histories.iter().map(RefCell::borrow) {
            assert_eq!(history.check(), Ok(()), "seed {seed}");
            let ends = || history.calls.iter().map(|call| &call.end);
            answered += ends().filter(|end| matches!(end, End::Length(_) | End::Value(_))).count() as u64;
            unknown += ends().filter(|end| **end == End::Unknown).count();
        }
        terms += shared.highest_term.get();
    }
    println!("{seeds} seeds: {answered} calls answered, {unknown} undetermined, {terms} terms");
    assert!(answered > 200 * seeds && terms > 2 * seeds, "the faults or the clients do too little");
}
