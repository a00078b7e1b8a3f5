//! Tests commands that are too large for one log entry, or too slow for one step of the event loop.

use std::sync::{Condvar, Mutex};
use std::time::Duration;

use quorate::app::{Answer, App, Call, Command};
use quorate::redis::resp::Value;
use quorate_driver::{Running, Server};
use redis::{cmd, pipe};

use crate::server::members;
use crate::support::{Alone, Cluster, PATIENCE, SLOW_ELECTIONS, places, poll};

#[test]
fn very_large_requests_succeed_through_a_follower() {
    let mut cluster = Cluster::start(3, &[SLOW_ELECTIONS]);
    let follower = cluster.follower();
    let (client, long) = (&mut cluster.redis(follower), b"0123456789a".repeat(1_600_000));
    cmd("SET").arg("page").arg(&long).exec(client).unwrap();
    let mut all = pipe();
    (0..40_000).for_each(|n| _ = all.cmd("INCR").arg(n).ignore());
    let (got, none): (String, Option<String>) = all.atomic().get("page").get("none").query(client).unwrap();
    assert!(got.as_bytes() == long && none.is_none());
    assert_eq!(cmd("DEL").arg((1..40_000).collect::<Vec<_>>()).query(client), Ok(39_999));
    if cfg!(feature = "lua") {
        let script = "redis.call('rpush', 'list', redis.call('get', 'page')) return redis.call('rpush', 'list', unpack(ARGV))";
        assert_eq!(cmd("EVAL").arg(script).arg(0).arg(vec!["job"; 7_990]).query(client), Ok(7_991));
    }
    cmd("CONFIG").arg(&["SET", "proto-max-bulk-len", "1mb"]).exec(client).unwrap();
    let refused = cmd("SET").arg("page").arg(&long[..2 << 20]).exec(client).unwrap_err();
    assert!(refused.to_string().contains("proto-max-bulk-len"), "{refused}");
    cluster.fleet.kill(follower);
    cluster.restart(follower);
    cluster.converged();
    let (got, count): (String, u64) =
        cmd("MGET").arg("page").arg(0).query(&mut cluster.redis(follower)).unwrap();
    assert!(got.as_bytes() == long && count == 1);
}

/// The commands of [`Slow`] block until this flag is set to `true`.
static GATE: (Mutex<bool>, Condvar) = (Mutex::new(false), Condvar::new());

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Slow(i64);

impl App for Slow {
    const COMMANDS: &'static [Command<Self>] = &[
        Command::write("REBUILD", 1, Self::rebuild).heavy(),
        Command::read("REPORT", 1, Self::report).heavy(),
        Command::write("CRASH", 1, |_, _| panic!("the app has a bug")),
    ];
}

impl Slow {
    fn rebuild(&mut self, call: &Call<'_>) -> Answer {
        self.0 += 1;
        self.report(call)
    }

    fn report(&self, _: &Call<'_>) -> Answer {
        drop(GATE.1.wait_while(GATE.0.lock().unwrap(), |is_open| !*is_open));
        Ok(self.0.into())
    }
}

#[test]
fn heavy_command_that_runs_for_five_seconds_causes_no_election() {
    let Some(directory) = Alone::enter() else { return };
    let places = places(directory.path(), 3);
    let members = crate::server::members(&places);
    let start = |place: &quorate_driver::fleet::Place| {
        let server =
            Server::<Slow>::new(place.id, &place.directory, &members).set(crate::server::named).log(|_| ());
        // A follower campaigns after at most two election timeouts, which is less than the five seconds.
        server
            .set(|it| (it.segment_bytes, it.election_timeout) = (1 << 20, Duration::from_secs(2)))
            .start()
            .unwrap()
    };
    let nodes: Vec<Running> = places.iter().map(start).collect();
    // Waits until the leader, which runs it first, reports that it has been running `REBUILD` for at least `micros`
    // microseconds, and returns the current term.
    let term_after = |micros| {
        let term = || {
            let facts = nodes[0].handle().status().wait().ok()?;
            let busy = facts.process.reports.vitals.values().filter_map(|it| it.busy_with.as_ref());
            (busy.filter(|(name, time)| name == "REBUILD" && *time >= micros).count() == 1)
                .then_some(facts.node.raft?.term)
        };
        poll(term).expect("the nodes name the command")
    };
    // Wait for the first election, so that it does not count against the command's request timeout.
    poll(|| nodes[0].handle().status().wait().ok()?.node.raft?.leader).expect("a leader");
    let rebuild = nodes[0].handle().call(&["REBUILD"]);
    let term = term_after(0);
    let reports: Vec<_> = nodes.iter().map(|node| node.handle().call(&["REPORT"])).collect();
    assert_eq!(term_after(5_000_000), term);
    *GATE.0.lock().unwrap() = true;
    GATE.1.notify_all();
    reports.into_iter().chain([rebuild]).for_each(|call| assert_eq!(call.wait(), Ok(Value::Integer(1))));
    nodes.into_iter().for_each(|node| node.stop(PATIENCE).unwrap());
    // The next build of the app will not run the command again.
    let mut files = std::fs::read_dir(&places[0].directory).unwrap();
    assert!(files.any(|it| it.unwrap().file_name().to_string_lossy().starts_with("snapshot-")));
}

#[test]
fn write_of_an_app_that_panics_fails_alone_and_is_logged() {
    let Some(directory) = Alone::enter() else { return };
    let places = places(directory.path(), 1);
    let (sender, lines) = std::sync::mpsc::channel();
    let server = Server::<Slow>::new(1, &places[0].directory, &members(&places))
        .set(crate::server::named)
        .log(move |line| drop(sender.send(line.0.clone())));
    let node = server.set(|it| (it.segment_bytes, it.request_timeout) = (1 << 20, PATIENCE)).start().unwrap();
    for _ in 0..2 {
        let reply = format!("{:?}", node.handle().call(&["CRASH"]).wait());
        assert!(reply.contains("has panicked, and has changed nothing: the app has a bug"), "{reply}");
    }
    node.stop(PATIENCE).unwrap();
    assert!(lines.try_iter().any(|it| it.contains("the command `CRASH` at index")));
}

/// An app that notes the threads on which it is cloned.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Careless;

static CLONED_ON: Mutex<Vec<String>> = Mutex::new(Vec::new());

impl Clone for Careless {
    fn clone(&self) -> Self {
        CLONED_ON.lock().unwrap().push(thread_name());
        Self
    }
}

fn thread_name() -> String {
    std::thread::current().name().unwrap_or_default().into()
}

impl App for Careless {
    const COMMANDS: &'static [Command<Self>] = &[
        Command::write("WHERE", 1, |_, _| Ok(thread_name().into())),
        Command::read("BOOM", 1, |_, _| panic!("two\r\nlines")),
    ];
}

#[test]
fn app_survives_a_panicking_read_and_is_cloned_on_another_thread() {
    let Some(directory) = Alone::enter() else { return };
    let places = places(directory.path(), 1);
    let server =
        Server::<Careless>::new(places[0].id, &places[0].directory, &crate::server::members(&places))
            .set(crate::server::named);
    let node = server.log(|_| ()).set(|it| it.request_timeout = PATIENCE).start().unwrap();
    // The first read of a kind runs as a task, and later reads in the step.
    for _ in 0..3 {
        let error = node.handle().call(&["BOOM"]).wait().unwrap_err().to_string();
        assert!(error.contains(r"has changed nothing: two\r\nlines"), "{error}");
    }
    let of_tasks = node.handle().call(&["WHERE"]).wait().unwrap();
    poll(|| node.handle().call(&["WHERE"]).wait().ok().filter(|it| *it != of_tasks))
        .expect("it runs in the step");
    node.stop(PATIENCE).unwrap();
    let threads = CLONED_ON.lock().unwrap();
    assert!(
        !threads.is_empty() && threads.iter().all(|it| Value::from(it.as_str()) == of_tasks),
        "{threads:?}"
    );
}
