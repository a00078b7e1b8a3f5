//! A run that puts job queues under pressure: a backlog, competing workers, heavy writers, a full disk, and a
//! revoked permission.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::ops::words;
use super::queues::jobs_in;
use super::{MS, Run, SECOND};
use crate::node::Fault;
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::replica::StateMachine;
use crate::sim::{Checked, ClerkId, Crash};
use crate::time::Micros;

/// The longest allowed delay between the reply to a push and the reply to the blocked client that gets the
/// pushed job.
const SERVED_WITHIN: Micros = SECOND;

/// Commands that stay within the server's command limits (`WITHIN_LIMITS`) or exceed them (`BEYOND_LIMITS`).
/// Redis runs all of them without an error. The key `page` holds 8 MiB, and `backlog` holds 24 MiB.
const WITHIN_LIMITS: [&str; 4] = ["INCR count", "RPUSH done job", "LPOP done", "SET flag up"];
const BEYOND_LIMITS: [&str; 6] = [
    "LRANGE backlog 0 -1",
    "LPOP backlog 3",
    "APPEND page x",
    "MGET page page page",
    "SETBIT bits 100000000 1",
    "COPY backlog copy",
];

/// Triples of a blocking command, a write that gives it a job, and a write that removes the job again. `#` is
/// replaced by the job number.
const WAITS: [[&str; 3]; 6] = [
    ["BLPOP list 0", "RPUSH list job#", "DEL list"],
    ["BZPOPMIN sorted 0", "ZADD sorted 1 job#", "DEL sorted"],
    ["XREADGROUP GROUP all one BLOCK 0 STREAMS work >", "XADD work # name job#", "XDEL work #"],
    ["XREAD BLOCK 0 STREAMS news $", "XADD news # name job#", "XDEL news #"],
    ["XREAD BLOCK 0 STREAMS news $", "XADD news # name job#", "DEL news"],
    ["XREAD BLOCK 0 STREAMS news $", "XADD news # name job#", "XADD news MAXLEN 1 #-1 no job"],
];

pub(super) fn has_error(reply: &Value) -> bool {
    matches!(reply, Value::Array(all) if all.iter().any(has_error)) || reply.error_code().is_some()
}

pub(super) fn requests(lines: &[impl AsRef<str>]) -> Vec<Vec<Bytes>> {
    lines.iter().map(|line| words(line.as_ref())).collect()
}

impl Run {
    pub(super) fn pressure(&mut self) -> Checked<()> {
        self.calm_down()?;
        self.pop_by_watch()?;
        self.insist_anywhere("XGROUP CREATE work all 0 MKSTREAM")?;
        (1..=12).try_for_each(|job| self.wait_beside_writers(job))?;
        self.lose_a_right()?;
        self.meet_limits()?;
        self.wait_at_a_full_follower()
    }

    fn connect_anywhere(&mut self) -> ClerkId {
        let node = self.any(&self.members());
        self.clients.connect(&mut self.cluster, node, false)
    }

    /// Sends a pipeline, and returns its last reply.
    fn call(&mut self, socket: ClerkId, requests: Vec<Vec<Bytes>>) -> Checked<Value> {
        self.clients.ask_more(&mut self.cluster, socket, requests);
        self.until("a pipeline", |run| Ok(run.clients.conversation(socket).last_reply().cloned()))
    }

    /// Waits at most `time` for the reply to the last call on `socket`. Returns `None` if no reply arrives in
    /// time.
    fn reply_within(&mut self, socket: ClerkId, time: Micros) -> Checked<Option<Value>> {
        let end = self.cluster.now() + time;
        while self.cluster.now() < end && self.clients.conversation(socket).last_reply().is_none() {
            self.tick()?;
        }
        Ok(self.clients.conversation(socket).last_reply().cloned())
    }

    /// Checks that optimistic locking never hands out a job twice. Four workers randomly interleave WATCH, a
    /// read and a transaction on a queue that is mostly empty.
    fn pop_by_watch(&mut self) -> Checked<()> {
        enum Next {
            Watch,
            Read,
            Take(usize),
        }
        let mut workers = [(); 4].map(|()| (self.connect_anywhere(), Next::Watch));
        let mut taken = BTreeSet::new();
        for job in 0..200 {
            if self.rng.chance(1, 12) {
                self.insist_anywhere(&format!("ZADD watched {job} job{job}"))?;
            }
            let (socket, next) = &mut workers[self.rng.below(4) as usize];
            *next = match *next {
                Next::Watch => {
                    self.call(*socket, requests(&["UNWATCH", "WATCH watched"])).map(|_| Next::Read)?
                }
                Next::Read => {
                    let first = self.call(*socket, requests(&["ZRANGE watched 0 0"]))?;
                    jobs_in(&first).pop().map_or(Next::Watch, Next::Take)
                }
                Next::Take(job) => {
                    let reply =
                        self.call(*socket, requests(&["MULTI", &format!("ZREM watched job{job}"), "EXEC"]))?;
                    if matches!(reply, Value::Array(_)) && !taken.insert(job) {
                        return Err(self.violation(format!("jobs: job {job} was taken twice by WATCH")));
                    }
                    Next::Watch
                }
            };
        }
        Ok(())
    }

    /// Checks that a blocked client gets a job that exists only briefly. The job is pushed after more writes
    /// than one step can apply, and the very next write removes it.
    fn wait_beside_writers(&mut self, job: usize) -> Checked<()> {
        let [wait, feed, remove] = self.any(&WAITS).map(|line| line.replace('#', &format!("{job}")));
        let node = self.any(&self.members());
        let (waiter, producer) = (self.begin_wait(node, &wait)?, self.connect_anywhere());
        self.pass(SECOND)?;
        let heavy = (0..700).fold(String::from("MSET"), |line, key| line + &format!(" {key} v"));
        let lines = [vec![heavy; self.rng.below(8) as usize], vec![feed, remove]].concat();
        self.call(producer, requests(&lines))?;
        match self.reply_within(waiter, SERVED_WITHIN)? {
            Some(reply) if jobs_in(&reply) == [job] => Ok(()),
            reply => Err(self.violation(format!("waiters: {wait} at {node:?} got {reply:?} for job {job}"))),
        }
    }

    /// Checks that a client blocked at a follower gets `NOPERM` instead of a job, once the leader has confirmed
    /// that the client's user has lost access to the key.
    fn lose_a_right(&mut self) -> Checked<()> {
        let (leader, others) = self.calm_down()?;
        let node = self.any(&others);
        self.insist(node, "ACL SETUSER shop on >secret ~* +@all")?;
        let lines = ["AUTH shop secret", "BLPOP orders 0"].map(String::from);
        let waiter = self.clients.ask_all(&mut self.cluster, node, false, &lines);
        self.pass(SECOND)?;
        self.cluster.machine(node).paused_until = self.cluster.now() + self.rng.below(100 * MS);
        self.expect_no_error(
            "permissions",
            leader,
            &["ACL SETUSER shop resetkeys", "RPUSH orders job1"].map(String::from),
        )?;
        match self.reply_within(waiter, SERVED_WITHIN)? {
            Some(reply) if reply.error_code() == Some(b"NOPERM") => Ok(()),
            reply => Err(self.violation(format!("permissions: a waiter without its key got {reply:?}"))),
        }
    }

    /// Checks that a command, transaction or script that fails because of a command limit leaves the data
    /// unchanged.
    fn meet_limits(&mut self) -> Checked<()> {
        for line in [
            "SETRANGE page 8388607 x",
            "RPUSH names e e e",
            "SORT names BY none GET pag* STORE backlog",
            "CONFIG SET proto-max-bulk-len 8mb command-max-growth 20mb",
        ] {
            self.insist_anywhere(line)?;
        }
        let long_key = format!("SET {} v", "k".repeat(70_000));
        for beyond in BEYOND_LIMITS.into_iter().chain([&*long_key]) {
            let mut lines: Vec<_> = (0..self.rng.below(4)).map(|_| self.any(&WITHIN_LIMITS)).collect();
            lines.insert(self.rng.below(lines.len() as u64 + 1) as usize, beyond);
            let script =
                [words("EVAL toy 0"), lines.iter().map(|it| it.to_string().into()).collect()].concat();
            let sent = match self.rng.below(3) {
                // LRANGE, MGET and COPY hit a limit only within a script or a transaction. Sent alone, the
                // reads are streamed in chunks, and the copy shares memory with its source.
                _ if lines.len() == 1
                    && !["LRANGE", "MGET", "COPY"].iter().any(|it| beyond.starts_with(it)) =>
                {
                    requests(&lines)
                }
                0 => vec![script],
                _ => requests(&[&["MULTI"], &lines[..], &["EXEC"]].concat()),
            };
            let (before, socket) = (self.digest()?, self.connect_anywhere());
            let reply = self.call(socket, sent)?;
            if !has_error(&reply) || self.digest()? != before {
                return Err(self.violation(format!("limits: {beyond:.40} was not refused as a whole")));
            }
        }
        self.insist_anywhere("DEL page backlog").map(drop)
    }

    /// Returns the digest of the leader's data once all acknowledged writes have been applied.
    fn digest(&mut self) -> Checked<Option<u128>> {
        self.check_service()?;
        let leader = self.until("a leader", |run| Ok(run.cluster.leader()))?;
        Ok(self.cluster.replica(leader).map(|it| it.state().digest()))
    }

    /// Tests a follower whose disk is full, so that it cannot apply the log. After a failover, the follower
    /// must still serve its other clients, and must answer its blocked client.
    fn wait_at_a_full_follower(&mut self) -> Checked<()> {
        let (leader, others) = self.calm_down()?;
        let full = self.any(&others);
        self.fill_disk(full, leader)?;
        let waiter = self.begin_wait(full, "BLPOP idle 0")?;
        self.cluster.crash(leader, Crash::Process);
        self.cluster.start(leader)?;
        self.insist(leader, "INCR count")?;
        self.until("all links", |run| Ok(run.is_connected().then_some(())))?;
        let reply = self.ask(full, "RPUSH idle job1")?;
        let timeout = self.cluster.machine(full).config.request_timeout;
        match (reply, self.reply_within(waiter, timeout + SERVED_WITHIN)?) {
            (Some(Value::Integer(1)), Some(_)) => Ok(()),
            got => {
                Err(self.violation(format!("waiters: a write and a waiter at a full follower got {got:?}")))
            }
        }
    }

    fn fill_disk(&mut self, node: NodeId, leader: NodeId) -> Checked<()> {
        self.cluster.machine(node).provoked.insert(Fault::DISK);
        self.cluster.machine(node).disk.fill_up(0);
        let line = format!("SET filler {}", "x".repeat(10_000));
        (0..40).try_for_each(|_| self.insist(leader, &line).map(drop))
    }
}
