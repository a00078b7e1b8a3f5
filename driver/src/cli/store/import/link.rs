//! The connection to the cluster. After a failure, it sends its batch to the next node.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fmt, io};

use quorate::codec::resp::Value;
use quorate::time::Millis;

use super::server::{Batch, Done, Server, info_of, is_transient};
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::nodes::{Nodes, accepted};
use crate::cli::{Failure, complain};
use crate::flags::Usage;
use crate::os::clock::unix_ms;
use crate::tools::blocking_client::BlockingConnection;
use crate::tools::node_info::NodeInfo;

const TOO_OLD: &str = "the dump has collections or several databases, and the cluster cannot keep them yet: \
    start this build on all nodes and run 'quorate upgrade', or use --strings-only; nothing was written";

/// How often a server is [checked](Server::check).
pub(super) const CHECK: Duration = Duration::from_secs(1);

/// A connection, and the database that it has selected.
pub(super) struct Selected(pub(super) BlockingConnection, pub(super) u64);

impl Selected {
    /// One attempt. A transient error of any command fails it.
    pub(super) fn exchange(
        mut self,
        db: u64,
        batch: &Batch,
        patience: Duration,
    ) -> io::Result<(Self, Vec<Value>)> {
        // A slow link may take a microsecond for each byte of a long value.
        let until = Instant::now()
            + patience
            + Duration::from_micros(batch.bytes.len().saturating_sub(4 << 20) as u64);
        // Its reply comes first: behind a refused SELECT, the batch would meet another database.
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
    /// Whether no node has answered for the whole timeout.
    is_lost: bool,
    /// While evictions are watched: what each process had counted before, and when that was last compared.
    evicted: Option<(BTreeMap<String, u64>, Instant)>,
    may_evict: bool,
    is_group: bool,
    /// By how many milliseconds the clock of its node is ahead.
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

    /// Refuses a cluster that keeps only strings. An old build does not know the command, and a new one refuses it.
    pub(super) fn check_level(&mut self) -> Done {
        let reply = self.try_ask(0, &[b"LLEN", b"quorate-import"])?;
        if reply.error_code() == Some(b"ERR") { Err(Usage(TOO_OLD.into()).into()) } else { Ok(()) }
    }

    /// Warns if the source had another mode. `None` if its dump does not say.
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

    /// From now on an eviction is a failure, or a warning if the cluster `may_evict`.
    pub(super) fn watch_evictions(&mut self, may_evict: bool) -> Done {
        // This also finds the other nodes, where the import may have to go on.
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
                    // A long command would end a connection that lacks its login, without saying why.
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
