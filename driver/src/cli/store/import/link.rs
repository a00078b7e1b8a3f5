//! An import's connection to the target cluster, or to one of its shard groups. If a node fails, the current
//! batch is sent again to the next node. The connection also watches for evictions, which would silently lose
//! imported keys.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fmt, io};

use quorate::redis::resp::Value;
use quorate::time::Millis;

use super::server::{Batch, Done, Server, info_of, is_transient};
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::nodes::{Nodes, accepted};
use crate::cli::{Failure, complain};
use crate::os::clock::unix_ms;
use crate::tools::blocking_client::BlockingConnection;
use crate::tools::node_info::NodeInfo;

/// The interval at which a server is [checked](Server::check) for keys that have left it unnoticed.
pub(super) const CHECK: Duration = Duration::from_secs(1);

/// A connection and the number of its currently selected database.
pub(super) struct Selected(pub(super) BlockingConnection, pub(super) u64);

impl Selected {
    /// Sends `batch` once to database `db` and returns the replies. Fails if any command gets a transient
    /// error.
    pub(super) fn exchange(
        mut self,
        db: u64,
        batch: &Batch,
        patience: Duration,
    ) -> io::Result<(Self, Vec<Value>)> {
        // Allow an extra microsecond for each byte beyond 4 MiB, so that a large value does not time out on a
        // slow network.
        let until = Instant::now()
            + patience
            + Duration::from_micros(batch.bytes.len().saturating_sub(4 << 20) as u64);
        // Wait for the reply to SELECT instead of pipelining it. If SELECT failed, the batch would run in the
        // wrong database.
        if std::mem::replace(&mut self.1, db) != db {
            accepted(self.0.ask(&["SELECT", &db.to_string()], until)?)?;
        }
        self.0.send(&batch.bytes, until)?;
        let mut replies = Vec::with_capacity(batch.commands);
        for _ in 0..batch.commands {
            let reply = self.0.reply(until)?;
            replies.push(if is_transient(&reply) { accepted(reply)? } else { reply });
        }
        Ok((self, replies))
    }
}

pub(super) struct Link {
    nodes: Nodes,
    connection: Option<Selected>,
    /// Whether an exchange has failed on every node until the timeout. All later exchanges then fail
    /// immediately.
    is_lost: bool,
    /// While evictions are watched: each node's initial `evicted_keys` count by `run_id`, and the time of the
    /// last check.
    evicted: Option<(BTreeMap<String, u64>, Instant)>,
    may_evict: bool,
    is_group: bool,
    /// The number of milliseconds by which the connected node's clock is ahead of the local clock.
    ahead: i64,
}

impl Link {
    pub(super) fn new(target: &ConnectFlags, is_group: bool) -> Done<Self> {
        Ok(Self {
            nodes: Nodes::new(target)?,
            connection: None,
            is_lost: false,
            evicted: None,
            may_evict: false,
            is_group,
            ahead: 0,
        })
    }

    /// Warns if the cluster's Redis mode (standalone or cluster) differs from the source's. `is_cluster` is
    /// `None` if the dump does not reveal the source's mode.
    pub(super) fn compare_modes(&mut self, is_cluster: Option<bool>) -> Done {
        let info = info_of(&self.try_ask(0, &[b"INFO", b"server"])?);
        let mode = info.text("redis_mode").unwrap_or_default();
        let (source, other) = match (is_cluster, mode) {
            (Some(true), "standalone") => ("is a Redis Cluster", "cluster"),
            (Some(false), "cluster") => ("is a standalone Redis", "standalone"),
            (None, "cluster") => ("may be a standalone Redis", "standalone"),
            _ => return Ok(()),
        };
        complain(format_args!(
            "warning: the source {source}, and these nodes are in {mode} mode. Programs that ask may use other keys \
             or refuse commands; for them, start the nodes with --redis-mode {other}"
        ));
        Ok(())
    }

    fn read_clock(&mut self, info: &NodeInfo) {
        self.ahead =
            info.number("server_time_usec").map_or(0, |it| (it / 1000).wrapping_sub(unix_ms()).cast_signed());
    }

    /// Starts watching for evictions. From now on, an eviction fails the import, or only causes a warning if
    /// `may_evict` is true.
    pub(super) fn watch_evictions(&mut self, may_evict: bool) -> Done {
        // This first request also discovers the other nodes. Their eviction counts are needed too, because the
        // import may fail over to them.
        let own = self.try_ask(0, &[b"INFO"])?;
        self.read_clock(&info_of(&own));
        let ask =
            |address: String| self.nodes.connect(&address).ok()?.ask(&["INFO"], Instant::now() + CHECK).ok();
        let all = self.nodes.addresses().into_iter().filter_map(ask).chain([own]);
        self.evicted = Some((all.filter_map(|it| evictions(&info_of(&it))).collect(), Instant::now()));
        self.may_evict = may_evict;
        Ok(())
    }
}

fn evictions(info: &NodeInfo) -> Option<(String, u64)> {
    Some((info.text("run_id")?.into(), info.number("evicted_keys")?))
}

impl Server for Link {
    fn exchange(&mut self, db: u64, batch: &Batch) -> Done<Vec<Value>> {
        if self.is_lost {
            return Err(Failure::not_done("the cluster is out of reach"));
        }
        if self.evicted.as_ref().is_some_and(|(_, at)| at.elapsed() > CHECK) {
            self.check()?;
        }
        let (nodes, patience) = (&self.nodes, self.nodes.until() - Instant::now());
        let (connection, replies) = match self.connection.take().map(|it| it.exchange(db, batch, patience)) {
            Some(Ok(done)) => done,
            _ => {
                nodes.progressed();
                let done = nodes.until_done(true, |address, _| {
                    let mut connection = nodes.connect(address)?;
                    // Send HELLO first to get a clear error if the login is missing. On a long command from an
                    // unauthenticated client, the server would close the connection without a reason.
                    accepted(connection.ask(&["HELLO"], nodes.until().min(Instant::now() + 3 * CHECK))?)?;
                    if self.is_group {
                        accepted(connection.ask(&["SHARD", "LOCAL"], nodes.until())?)?;
                    }
                    Selected(connection, 0).exchange(db, batch, patience).map(Ok)
                });
                done.inspect_err(|_| self.is_lost = true)?
            }
        };
        self.connection = Some(connection);
        Ok(replies)
    }

    fn now(&self) -> Millis {
        unix_ms().saturating_add_signed(self.ahead)
    }

    fn check(&mut self) -> Done {
        let Some((before, _)) = self.evicted.take() else { return Ok(()) };
        let info = info_of(&self.try_ask(0, &[b"INFO"])?);
        self.read_clock(&info);
        let Some((process, count)) = evictions(&info) else {
            complain("warning: this user may not run INFO, so evictions go unnoticed");
            return Ok(());
        };
        let limit = info.number("maxmemory").unwrap_or(0);
        let is_due = info.text("maxmemory_policy") != Some("noeviction")
            && info.number("used_memory_dataset") > Some(limit);
        if limit == 0 || (!is_due && count <= before.get(&process).copied().unwrap_or(0)) {
            self.evicted = Some((before, Instant::now()));
            return Ok(());
        }
        let what = format!("the cluster evicts keys, because the data exceeds its maxmemory of {limit}");
        if !self.may_evict {
            return Err(Failure::not_done(format!("{what}: raise that, or accept the loss by --partial")));
        }
        complain(format_args!("warning: {what}"));
        Ok(())
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the cluster")
    }
}
