//! A coordination service: counters, locks with leases, a feed of all changes, and work at the leader.
//!
//! ```sh
//! export QUORATE_CONNECT=127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303 QUORATE_ADMIN_TOKEN=$(openssl rand -base64 32)
//! for id in 1 2 3; do
//!   coordinator serve $id data/$id 127.0.0.1:730$id 127.0.0.1:7201 127.0.0.1:7202 127.0.0.1:7203 &
//! done
//! coordinator follow &                  # prints each change once, through any failover
//! coordinator hold printer worker-7 &   # keeps the lock until it is killed, also through an outage
//! coordinator count visits request-1    # counts once, however often you repeat it
//! coordinator status                    # 'coordinator help' lists the other commands for operators
//! ```

use std::collections::BTreeMap;
use std::env;
use std::time::Duration;

use quorate_tokio::{
    Access, ClientConfig, Config, Context, Cursor, Feed, FollowError, Follower, Keyed, Node, Page, Tcp, Term,
    Watching, calls, connect, serve, start, while_leading,
};
use serde::{Deserialize, Serialize};

type Error = Box<dyn std::error::Error + Send + Sync>;

const USAGE: &str = "Commands of this program:
  serve ID DIRECTORY DOOR PEER…  run a node; the peers have the ids from 1 on
  count NAME REQUEST             add one to a counter, once for each REQUEST
  hold LOCK OWNER                take a lock, and keep renewing it
  follow [CURSOR]                print the changes";

const LEASE_MS: u64 = 5_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Change {
    Counted { name: String, count: u64 },
    Locked { lock: String, owner: String },
    Expired { lock: String },
}

#[derive(Clone, Serialize, Deserialize)]
struct Lease {
    owner: String,
    until_ms: u64,
    /// The index at which the owner took the lock. Other systems can turn away an owner with a lower token.
    token: u64,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Coordinator {
    counters: BTreeMap<String, u64>,
    locks: BTreeMap<String, Lease>,
    feed: Feed<Change>,
    /// The position up to which a leader has reported the changes.
    reported: Cursor,
}

#[calls]
impl Coordinator {
    fn count(&mut self, context: Context, name: String) -> u64 {
        let count = self.counters.entry(name.clone()).or_default();
        *count += 1;
        self.feed.push(context, Change::Counted { name, count: *count });
        *count
    }

    /// Takes or renews a lock, and returns its fencing token. Fails with the name of another owner.
    fn hold(&mut self, context: Context, lock: &str, owner: &str) -> Result<u64, String> {
        let lease = self.locks.entry(lock.into()).or_insert_with(|| {
            self.feed.push(context, Change::Locked { lock: lock.into(), owner: owner.into() });
            Lease { owner: owner.into(), until_ms: 0, token: context.index }
        });
        if lease.owner != owner {
            return Err(lease.owner.clone());
        }
        lease.until_ms = context.unix_ms + LEASE_MS;
        Ok(lease.token)
    }

    /// A leader that has been replaced must not move the position of its successor.
    fn confirm(&mut self, context: Context, term: Term, cursor: Cursor) {
        if term == context.term {
            self.reported = cursor;
        }
    }

    fn changes(&self, after: Cursor) -> Page<Change> {
        self.feed.page(after, |_| true)
    }

    /// Returns the position up to which the changes are reported, and that after the latest change.
    fn positions(&self) -> (Cursor, Cursor) {
        (self.reported, self.feed.cursor())
    }

    // With many locks, keep them in a second map that is sorted by time.
    fn next_deadline(&self) -> Option<u64> {
        self.locks.values().map(|lease| lease.until_ms).min()
    }

    fn expire(&mut self, context: Context) {
        for (lock, _) in self.locks.extract_if(.., |_, lease| lease.until_ms <= context.unix_ms) {
            self.feed.push(context, Change::Expired { lock });
        }
    }

    fn after_outage(&mut self, _: Context, gap_ms: u64) {
        for lease in self.locks.values_mut() {
            lease.until_ms += gap_ms;
        }
    }
}

/// Reports each change at least once. The log stands for another system.
async fn report(node: Node<Coordinator>, term: Term) -> Result<(), Error> {
    let (reported, _) = node.positions().await?;
    let mut changes = Follower::new(reported, |after| Watching(&node).changes(after));
    loop {
        match changes.recv().await {
            Ok(change) => tracing::info!("term {term} reports {change:?}"),
            Err(FollowError::Missed) => {
                tracing::warn!("the reports have fallen behind, and go on with the next change");
                changes = Follower::new(node.positions().await?.1, |after| Watching(&node).changes(after));
            }
            Err(error) => return Err(error.into()),
        }
        node.confirm(term, changes.cursor()).await?;
    }
}

async fn run_node(id: u64, directory: &str, door: &str, peers: &[&str]) -> Result<(), Error> {
    let node = start::<Coordinator>(Config::cluster("coordinator", id, (1..).zip(peers)), directory).await?;
    let access = Access::anyone()
        .commands(|_, command| !matches!(command, CoordinatorCommand::Confirm { .. }))
        .admin_token(env::var("QUORATE_ADMIN_TOKEN").unwrap_or_default());
    serve(&node, Tcp::bind(door).await?, access)?;
    tokio::spawn(while_leading(node.clone(), report));
    tokio::select! {
        ended = node.ended() => ended?,
        signal = tokio::signal::ctrl_c() => signal?,
        signal = terminated() => signal?,
    }
    Ok(node.shutdown().await?)
}

/// Waits for SIGTERM, with which systemd and Kubernetes stop a program.
async fn terminated() -> std::io::Result<()> {
    #[cfg(unix)]
    tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?.recv().await;
    #[cfg(not(unix))]
    std::future::pending::<()>().await;
    Ok(())
}

async fn run_client(arguments: &[&str]) -> Result<(), Error> {
    let doors = env::var("QUORATE_CONNECT").or(Err("set QUORATE_CONNECT to the doors of the nodes"))?;
    let client = connect::<Coordinator>(ClientConfig::new("coordinator", doors.split(',')))?;
    match *arguments {
        ["count", name, request] => println!("{}", Keyed::new(&client, request).count(name.into()).await?),
        ["hold", lock, owner] => loop {
            match client.hold(lock, owner).await {
                Ok(Ok(token)) => println!("held with the token {token}"),
                Ok(Err(other)) => println!("held by {other}"),
                Err(error) => eprintln!("{error}"),
            }
            tokio::time::sleep(Duration::from_millis(LEASE_MS / 5)).await;
        },
        ["follow"] | ["follow", _] => {
            let start = match arguments.get(1) {
                Some(cursor) => cursor.parse()?,
                None => client.positions().await?.1,
            };
            let mut changes = Follower::new(start, |after| Watching(&client).changes(after));
            loop {
                match changes.recv().await {
                    Ok(change) => println!("{} {change:?}", changes.cursor()),
                    Err(FollowError::Call(error)) => {
                        eprintln!("{error}");
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                    Err(missed) => return Err(missed.into()),
                }
            }
        }
        _ => return Err(format!("usage:\n{USAGE}").into()),
    }
    Ok(())
}

async fn run() -> Result<(), Error> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments[..] {
        ["serve", id, directory, door, ref peers @ ..] => run_node(id.parse()?, directory, door, peers).await,
        _ => run_client(&arguments).await,
    }
}

#[tokio::main]
async fn main() {
    quorate_cli::mount::<Coordinator>(USAGE);
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    if let Err(error) = run().await {
        eprintln!("{error}");
        std::process::exit(1);
    }
}
