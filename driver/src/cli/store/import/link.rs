//! Sends batches of commands to a cluster, and sends them again after a failure.

use std::cell::Cell;
use std::io;

use quorate::codec::resp::{Value, write};

use crate::cli::Failure;
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::nodes::{Nodes, accepted};
use crate::flags::Usage;
use crate::tools::blocking_client::BlockingConnection;
use crate::tools::node_info::NodeInfo;

const TOO_OLD: &str = "the dump has collections or several databases, and the cluster cannot keep them yet: \
    start this build on all nodes and run 'quorate upgrade', or use --strings-only; nothing was written";

/// Commands that are sent together. Running any of them twice must do no harm.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    pub(super) commands: usize,
}

impl Batch {
    pub(super) fn add(&mut self, words: &[&[u8]]) {
        write::request(&mut self.bytes, words);
        self.commands += 1;
    }
}

/// A connection, and the database that it has selected.
type Selected = (BlockingConnection, u64);

/// Makes an error of each reply after which the batch is to be sent again.
type Judge<'a> = &'a dyn Fn(Value) -> io::Result<Value>;

pub(super) struct Link<'a> {
    nodes: Nodes<'a>,
    connection: Option<Selected>,
    /// What the dump counts for `maxmemory`.
    needed: u64,
    /// Whether the cluster's level must be checked before the first write.
    checks_level: bool,
    /// Until the modes are compared: whether the source is a Redis Cluster, if that is known.
    source: Cell<Option<Option<bool>>>,
}

impl<'a> Link<'a> {
    pub(super) fn new(target: &'a ConnectFlags, checks_level: bool) -> Result<Self, Failure> {
        Ok(Self {
            nodes: Nodes::new(target)?,
            connection: None,
            needed: 0,
            checks_level,
            source: Cell::new(None),
        })
    }

    /// Warns at the first connection if the source had another mode than the cluster.
    pub(super) fn of_redis(self, is_cluster: Option<bool>) -> Self {
        Self { source: Cell::new(Some(is_cluster)), ..self }
    }

    fn compare_modes(&self, info: &NodeInfo) {
        let mode = info.text("mode").unwrap_or("cluster");
        let (source, other) = match (self.source.take(), mode) {
            (Some(Some(true)), "standalone") => ("is a Redis Cluster", "cluster"),
            (Some(Some(false)), "cluster") => ("is a standalone Redis", "standalone"),
            (Some(None), "cluster") => ("may be a standalone Redis", "standalone"),
            _ => return,
        };
        crate::cli::complain(format_args!(
            "warning: the source {source}, and these nodes are in {mode} mode. Programs that ask may use other keys \
             or refuse commands; for them, start the nodes with --redis-mode {other}"
        ));
    }

    /// The next command fails if so many bytes exceed `maxmemory`.
    pub(super) fn expect(&mut self, bytes: u64) {
        (self.needed, self.connection) = (bytes, None);
    }

    /// Runs a batch that is one transaction, and returns its results. `None` if it is too much work for one.
    pub(super) fn try_transaction(&mut self, batch: &Batch) -> Result<Option<Vec<Value>>, Failure> {
        let is_too_much = |text: &[u8]| text.starts_with(b"ERR ") || text.starts_with(b"EXECABORT ");
        let judge = |reply| match reply {
            Value::Error(text) if is_too_much(&text) => Ok(Value::Null),
            other => accepted(other),
        };
        Ok(if let Some(Value::Array(results)) = self.exchange(0, batch, &judge)?.pop() {
            Some(results)
        } else {
            None
        })
    }

    /// Runs a batch in a database, and returns its replies. None of them is an error.
    pub(super) fn send(&mut self, db: u64, batch: &Batch) -> Result<Vec<Value>, Failure> {
        self.exchange(db, batch, &accepted)
    }

    fn exchange(&mut self, db: u64, batch: &Batch, judge: Judge<'_>) -> Result<Vec<Value>, Failure> {
        self.nodes.progressed();
        let (connection, replies) = match self.connection.take().map(|it| self.attempt(it, db, batch, judge))
        {
            Some(Ok(done)) => done,
            _ => self.nodes.until_done(true, |address, info| match self.open(address, info)? {
                Ok(connection) => self.attempt((connection, 0), db, batch, judge).map(Ok),
                Err(failure) => Ok(Err(failure)),
            })?,
        };
        (self.connection, self.checks_level) = (Some(connection), false);
        Ok(replies)
    }

    pub(super) fn ask(&mut self, db: u64, words: &[&[u8]]) -> Result<Value, Failure> {
        let mut batch = Batch::default();
        batch.add(words);
        Ok(self.send(db, &batch)?.pop().unwrap_or(Value::Null))
    }

    /// The inner error says why the cluster cannot take the dump.
    fn open(
        &self,
        address: &str,
        info: Option<&NodeInfo>,
    ) -> io::Result<Result<BlockingConnection, Failure>> {
        let (nodes, needed) = (&self.nodes, self.needed);
        if let Some(limit) =
            info.and_then(|info| info.number("data_limit")).filter(|it| (1..needed).contains(it))
        {
            return Ok(Err(Failure::not_done(format!(
                "the dump needs {needed} bytes, and maxmemory is {limit}"
            ))));
        }
        let mut connection = nodes.connect(address)?;
        // A long command would end a connection that lacks its login, without saying why.
        accepted(connection.ask(&["HELLO"], nodes.until())?)?;
        // An old build does not know the command, and a new one refuses it below level 1. A node without a
        // leader may not have learned the level yet.
        if self.checks_level
            && let Value::Error(text) = connection.ask(&["LLEN", "quorate-import"], nodes.until())?
            && !text.starts_with(b"WRONGTYPE ")
            && !text.starts_with(b"NOPERM ")
        {
            if text.starts_with(b"ERR ") && info.is_none_or(NodeInfo::leads) {
                return Ok(Err(Usage(TOO_OLD.into()).into()));
            }
            accepted(Value::Error(text))?;
        }
        info.inspect(|info| self.compare_modes(info));
        Ok(Ok(connection))
    }

    fn attempt(
        &self,
        (mut connection, selected): Selected,
        db: u64,
        batch: &Batch,
        judge: Judge<'_>,
    ) -> io::Result<(Selected, Vec<Value>)> {
        // Its reply comes first: behind a refused SELECT, the batch would write to another database.
        if db != selected {
            accepted(connection.ask(&["SELECT", &db.to_string()], self.nodes.until())?)?;
        }
        connection.send(&batch.bytes, self.nodes.until())?;
        let replies = (0..batch.commands).map(|_| judge(connection.reply(self.nodes.until())?));
        replies.collect::<io::Result<_>>().map(|replies| ((connection, db), replies))
    }
}
