//! A host of many Raft groups, each of which replicates one counter. Three processes each have a member of every
//! group. The manual's page `library/own_host.md` explains the design.
//!
//! These commands start three hosts, create 10,000 groups, and write to one of them:
//!
//! ```sh
//! cargo build --release --example groups
//! groups=target/release/examples/groups
//! for id in 1 2 3; do
//!   $groups init data/$id $id 3
//!   $groups run data/$id 127.0.0.1:741$id 127.0.0.1:7401 127.0.0.1:7402 127.0.0.1:7403 &
//! done
//! for line in "create 0 9999" spread; do
//!   sleep 5; for id in 1 2 3; do echo "$line" | nc -N 127.0.0.1 741$id; done
//! done
//! sleep 5; echo "add 6 40" | nc -N 127.0.0.1 7411    # 6 ok 40
//! echo stats | nc -N 127.0.0.1 7411                  # groups 10000 asleep … leads 3334 …
//! ```
//!
//! `init` takes the directory, the host's id and the number of hosts. `run` takes the directory, the address for
//! clients, and the addresses of all hosts in the order of their ids. A client sends lines, and gets a line for each.
//! The replies of different groups may overtake each other.
//!
//! | line | reply |
//! | --- | --- |
//! | `create FIRST LAST`, `remove FIRST LAST` | `ok`, once this host has made that durable. Send it to every host. |
//! | `add GROUP NUMBER`, `get GROUP` | `GROUP ok VALUE`, `GROUP leader HOST`, `GROUP refused`, `GROUP unknown` if the write may have run, or `GROUP missing` |
//! | `spread` | `ok`. The host campaigns in its share of the groups. |
//! | `stats` | names and numbers |
//!
//! # What a host for production also needs
//!
//! * **Membership changes.** Every host has a member of every group, and groups cannot move or split.
//! * **Replacing a lost disk.** That needs a membership change in each group. `run` refuses an empty
//!   directory. Never repeat `init` for a host that has run before, because it could then vote twice.
//! * **Forwarding and exactly-once writes.** A client must find the leader by itself, and a write that
//!   it repeats after the reply `unknown` can run twice.
//! * **Large states.** Snapshots live in memory and in the shared log.
//! * **A thread for the disk.** A slow fsync stalls all groups of the host.
//! * **TLS, authentication and backups.**
//!
//! # The files
//!
//! | file | job |
//! | --- | --- |
//! | `main.rs` | the event loop |
//! | `host.rs` | the groups, their timers, and their actions |
//! | `log.rs` | the log that all groups share |
//! | `links.rs` | the connection to each other host, and its heartbeat |
//! | `clients.rs` | the connections of clients |
//! | `socket.rs` | a socket with its buffers |
//! | `check.rs` | `groups check`, which tests the log against the I/O contract |

mod check;
mod clients;
mod host;
mod links;
mod log;
mod socket;

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use mio::{Events, Poll};
use quorate_core::raft::NodeId;
use quorate_core::time::Now;

use crate::clients::Clients;
use crate::host::Host;
use crate::links::Links;
use crate::log::Log;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The id of a group. An id is never used again, because a member must not forget its votes.
type GroupId = u64;

const USAGE: &str = "usage: groups init DIRECTORY ID HOSTS | groups run DIRECTORY CLIENT_ADDRESS HOST_ADDRESS... | groups check";

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match &arguments[..] {
        [verb, directory, id, hosts] if verb == "init" => match (id.parse(), hosts.parse()) {
            (Ok(id @ 1..), Ok(hosts @ ..=9)) if id <= hosts => {
                Log::create(Path::new(directory), NodeId(id), hosts)
            }
            _ => Err("ID must be from 1 to HOSTS, and HOSTS at most 9".into()),
        },
        [verb, directory, client, hosts @ ..] if verb == "run" => run(Path::new(directory), client, hosts),
        [verb] if verb == "check" => check::log_store(),
        _ => Err(USAGE.into()),
    };
    if let Err(error) = result {
        eprintln!("{error}");
        std::process::exit(1);
    }
}

fn run(directory: &Path, client: &str, hosts: &[String]) -> Result<()> {
    let (mut poll, mut events, started) = (Poll::new()?, Events::with_capacity(256), Instant::now());
    let unix_ms = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let clock = || Now::new(started.elapsed().as_micros() as u64, unix_ms());
    let log = Log::open(directory)?;
    if hosts.len() as u64 != log.hosts {
        return Err(format!("this host is one of {}; give the address of each", log.hosts).into());
    }
    let addresses = hosts.iter().map(|it| it.parse()).collect::<std::result::Result<_, _>>()?;
    let mut links = Links::new(log.id, addresses, poll.registry(), clock().mono)?;
    let (mut clients, mut host) = (Clients::new(client.parse()?, poll.registry())?, Host::new(log, clock())?);
    loop {
        let wake_at = if clients.have_lines() { 0 } else { host.wake_at().min(links.wake_at()) };
        match poll.poll(&mut events, Some(Duration::from_micros(wake_at.saturating_sub(clock().mono)))) {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
            polled => polled?,
        }
        // Everything is read before any timer is judged, so that a slow turn does not look like a silent peer.
        host.now = clock();
        links.receive(poll.registry(), &mut host);
        clients.receive(&events, poll.registry(), &mut host);
        host.step(&mut links)?;
        // Messages need not wait for the fsync, so the other hosts write their logs at the same time as this one.
        links.flush(&mut host);
        clients.answer(&mut host);
        host.sync()?;
        clients.answer(&mut host);
    }
}
