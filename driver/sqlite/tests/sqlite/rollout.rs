//! Brings a release to real processes while they write. It adds a column, writes it and returns it, without a feature
//! level.
//!
//! This binary starts itself as each node. `QUORATE_RUNS` sets the number of clusters for each way of the release.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::fd::{AsFd, OwnedFd};
use std::process::{Child, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{env, process, thread};

use quorate_mio::{CallError, Config, Files, Handle, spawn_on_disk};
use quorate_sqlite::State;

use super::releases::{named, old};
use super::*;

const NODE: &str = "QUORATE_TEST_NODE";

/// Adds a user with this email, and returns the name in the reply.
type Add<A> = fn(&Handle<State<A>>, &str) -> Result<Option<String>, CallError>;

/// Runs a node until SIGTERM, with four writers. Prints the email and the name of each user that `add` has acknowledged.
fn serve<A: App>(id: u64, peers: &str, add: Add<A>) {
    let port = TcpListener::from(std::io::stdin().as_fd().try_clone_to_owned().unwrap());
    let config = Config::cluster("users", id, (1..).zip(peers.split(',')));
    let state = Sqlite::<A>::open(format!("{id}/database").as_ref()).unwrap().into();
    let node = spawn_on_disk(config, state, Files::open(format!("{id}/log").as_ref()).unwrap(), port.into())
        .unwrap();
    let (stop, stopped) = mpsc::channel();
    ctrlc::set_handler(move || _ = stop.send(())).unwrap();
    for writer in 0..4 {
        let node = node.clone();
        thread::spawn(move || {
            for email in (0..).map(|number| format!("u{}-{writer}-{number}", process::id())) {
                match add(&node, &email) {
                    Ok(name) => println!("\nadded {id} {email} {}", name.unwrap_or_default()),
                    Err(_) => thread::sleep(Duration::from_millis(10)),
                }
            }
        });
    }
    // The limit ends a node whose test has been killed.
    _ = stopped.recv_timeout(Duration::from_secs(600));
    node.shutdown().unwrap();
}

#[derive(Clone, Copy, Debug)]
enum Build {
    Old,
    New,
}

struct Processes {
    root: TempDir,
    ports: [TcpListener; 3],
    children: [Option<Child>; 3],
    lines: (mpsc::Sender<String>, mpsc::Receiver<String>),
    /// The name that was returned for each acknowledged email, which is empty if an old build was involved.
    added: BTreeMap<String, String>,
}

impl Processes {
    fn new() -> Self {
        let ports = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let (root, lines) = (tempfile::tempdir().unwrap(), mpsc::channel());
        Self { root, ports, children: Default::default(), lines, added: BTreeMap::new() }
    }

    fn start(&mut self, at: usize, build: Build) {
        let peers = self.ports.each_ref().map(|it| it.local_addr().unwrap().to_string()).join(",");
        let mut child = process::Command::new(env::current_exe().unwrap())
            .args(["rollout::", "--nocapture"])
            .env(NODE, format!("{build:?} {} {peers}", at + 1))
            .current_dir(self.root.path())
            .stdin(OwnedFd::from(self.ports[at].try_clone().unwrap()))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (output, lines) = (BufReader::new(child.stdout.take().unwrap()), self.lines.0.clone());
        thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|it| lines.send(it)));
        self.children[at] = Some(child);
    }

    /// Sends `signal` to the nodes at `places` together, and waits for their ends.
    fn stop(&mut self, places: &[usize], signal: &str) {
        let children = Vec::from_iter(places.iter().filter_map(|at| self.children[*at].take()));
        let ids = children.iter().map(|it| it.id().to_string());
        process::Command::new("sh").args(["-c", "kill -$0 $@", signal]).args(ids).status().unwrap();
        for mut child in children {
            assert_eq!(child.wait().unwrap().success(), signal == "TERM");
        }
    }

    /// Waits until each running process has had 50 further acknowledgements. Returns whether all of the last had names.
    fn write(&mut self) -> bool {
        let prefixes = self.children.each_ref().map(|it| format!("u{}-", it.as_ref().unwrap().id()));
        let (mut counts, mut have_names) = ([0; 3], [false; 3]);
        while counts.iter().any(|it| *it < 50) {
            let line = self.lines.1.recv_timeout(Duration::from_secs(120)).expect("writes go on");
            if let ["added", _, email, name] = line.split(' ').collect::<Vec<_>>()[..] {
                if let Some(at) = prefixes.iter().position(|it| email.starts_with(it)) {
                    (counts[at], have_names[at]) = (counts[at] + 1, !name.is_empty());
                }
                self.added.insert(email.into(), name.into());
            }
        }
        have_names == [true; 3]
    }

    fn roll(&mut self, build: Build) {
        for at in 0..3 {
            self.stop(&[at], "TERM");
            self.start(at, build);
            self.write();
        }
    }

    fn restart_all(&mut self, signal: &str, build: Build) {
        self.stop(&[0, 1, 2], signal);
        (0..3).for_each(|at| self.start(at, build));
    }

    /// Ends the nodes, and returns the number of acknowledged users, which each database must have.
    fn check(mut self) -> usize {
        assert!(self.write(), "the new builds return the new column");
        // Each writer has one call at a time, so these calls have begun after all earlier calls were acknowledged.
        let expected = self.added.clone();
        self.lines.1.try_iter().count();
        self.write();
        self.stop(&[0, 1, 2], "TERM");
        for id in 1..=3 {
            let db = Connection::open(self.root.path().join(format!("{id}/database/data.sqlite"))).unwrap();
            let mut select = db.prepare("SELECT ifnull(name, '') FROM users WHERE email = ?").unwrap();
            for (email, name) in &expected {
                let stored: String = select.query_row([email], |row| row.get(0)).expect(email);
                assert!(name.is_empty() || stored == *name, "node {id} has {stored} in place of {name}");
            }
        }
        expected.len()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for child in self.children.iter_mut().flatten() {
            _ = (child.kill(), child.wait());
        }
    }
}

#[test]
fn release_with_a_new_column_goes_out_and_back_and_loses_nothing() {
    match env::var(NODE).as_deref().map(|it| it.split(' ').collect::<Vec<_>>()).as_deref() {
        Ok(["Old", id, peers]) => {
            return serve::<old::Users>(id.parse().unwrap(), peers, |node, email| {
                old::UsersCalls::add_user(node, email).map(|it| it.map(|_| None).unwrap_or_else(fail))
            });
        }
        Ok([_, id, peers]) => {
            return serve::<named::Users>(id.parse().unwrap(), peers, |node, email| {
                named::UsersCalls::add_user(node, email).map(|it| it.map(|it| it.name).unwrap_or_else(fail))
            });
        }
        _ => {}
    }
    let runs = env::var("QUORATE_RUNS").map_or(1, |it| it.parse().unwrap());
    for way in ["node by node", "TERM", "KILL"] {
        let run = |_| {
            let mut nodes = Processes::new();
            (0..3).for_each(|at| nodes.start(at, Build::Old));
            nodes.write();
            match way {
                "node by node" => {
                    [Build::New, Build::Old, Build::New].into_iter().for_each(|it| nodes.roll(it))
                }
                signal => nodes.restart_all(signal, Build::New),
            }
            nodes.check()
        };
        println!("{way}: {runs} clusters have kept all {} users", (0..runs).map(run).sum::<usize>());
    }
}

/// No function may fail, because each email is new, and each build fits the schema.
fn fail<T>(error: Error) -> T {
    eprintln!("{error}");
    process::exit(1)
}
