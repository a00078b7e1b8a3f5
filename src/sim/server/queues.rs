//! An episode in which producers push jobs and workers wait for them with blocking commands, at all nodes and
//! under all faults. Each job must be delivered exactly once, or still be in its queue.
//!
//! Each `BLMOVE` moves its job to a separate list, so the data shows what that pop has taken. The other pops
//! leave no trace in the data. For them, the number of missing jobs must not exceed the number of pops with an
//! unknown outcome.

use std::collections::{BTreeMap, BTreeSet};

use super::clients::{Ask, History};
use super::{MS, Run, SECOND};
use crate::internal::methods::*;
use crate::kv::KvStore;
use crate::raft::{EntryKind, NodeId};
use crate::redis::resp::Value;
use crate::rng::Rng;
use crate::sim::{Checked, ClerkId, Cluster, Crash};

/// The command templates for one kind of queue. `#` is replaced by the number of the job or pop, `%` by the
/// timeout in seconds, and `@` by the timeout in milliseconds.
struct Queue {
    pushes: &'static [&'static str],
    pops: &'static [&'static str],
    /// The command that lists the jobs remaining in the queue.
    rest: &'static str,
}

const QUEUES: [Queue; 4] = [
    Queue {
        pushes: &["RPUSH moves job#", "LPUSH moves job#"],
        pops: &["BLMOVE moves taken:# LEFT LEFT %", "BRPOPLPUSH moves taken:# %"],
        rest: "LRANGE moves 0 -1",
    },
    Queue {
        pushes: &["RPUSH list job#"],
        pops: &["BLPOP none list %", "BRPOP list %", "BLMPOP % 1 list LEFT"],
        rest: "LRANGE list 0 -1",
    },
    Queue {
        pushes: &["ZADD sorted # job#"],
        pops: &["BZPOPMIN sorted %", "BZMPOP % 2 none sorted MAX"],
        rest: "ZRANGE sorted 0 -1",
    },
    Queue {
        pushes: &["XADD stream * name job#"],
        pops: &["XREADGROUP GROUP all worker COUNT 1 BLOCK @ STREAMS stream >"],
        rest: "XREADGROUP GROUP all judge STREAMS stream >",
    },
];

/// Returns a random blocking pop for a worker, or a random push for a producer.
pub(super) fn draw(rng: &mut Rng, is_worker: bool, number: usize) -> (Ask, String) {
    let queue = rng.below(QUEUES.len() as u64) as usize;
    let lines = if is_worker { QUEUES[queue].pops } else { QUEUES[queue].pushes };
    let ms = [0, 1, 2, 10, 100, 1_000][rng.below(6) as usize];
    let line = lines[rng.below(lines.len() as u64) as usize]
        .replace('#', &number.to_string())
        .replace('%', &format!("{ms}e-3"))
        .replace('@', &ms.to_string());
    (if is_worker { Ask::Pop { queue, number } } else { Ask::Push { queue, number } }, line)
}

/// Returns the numbers of all jobs that occur in `reply`, including in nested arrays.
pub(super) fn jobs_in(reply: &Value) -> Vec<usize> {
    match reply {
        Value::Array(values) => values.iter().flat_map(jobs_in).collect(),
        Value::Bulk(text) => String::from_utf8_lossy(text)
            .strip_prefix("job")
            .and_then(|it| it.parse().ok())
            .into_iter()
            .collect(),
        _ => Vec::new(),
    }
}

/// The fault that hits the leader while workers are blocked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Upset {
    None,
    Failover,
    /// Any fault from `Run::strike`. Such a fault can delay a worker's request on its way to the next leader,
    /// which cannot know the delay. The workers may therefore be served in a different order.
    Any,
}

impl Run {
    pub(super) fn queues(&mut self) -> Checked<()> {
        self.is_busy = false;
        self.insist_anywhere("CONFIG SET maxmemory 0")?;
        self.insist_anywhere("FLUSHALL")?;
        self.insist_anywhere("XGROUP CREATE stream all 0 MKSTREAM")?;
        // Turn off randomly heavy entries for these two checks. The leader's fork may not run a heavy push, so
        // the push would be committed separately from the pop.
        let tasks = self.cluster.tasks;
        self.cluster.tasks.iter_mut().for_each(|it| it.per_mille = 0);
        self.share_a_commit("BLPOP idle 0", "RPUSH idle job0")?;
        self.share_a_commit("XREADGROUP GROUP all first BLOCK 0 STREAMS stream >", "XADD stream * no job")?;
        self.cluster.tasks = tasks;
        self.clients.use_queues();
        self.is_busy = true;
        self.fail_over()?;
        self.storm()?;
        self.is_busy = false;
        let history = self.clients.end(&mut self.cluster);
        self.pass(3 * SECOND)?;
        (0..QUEUES.len()).try_for_each(|queue| self.judge_queue(queue, &history))?;
        for (round, upset) in [Upset::None, Upset::Failover, Upset::Any, Upset::Any].into_iter().enumerate() {
            self.serve_in_order(&format!("line{round}"), upset)?;
            self.leave(&format!("left{round}"))?;
        }
        self.check_service()
    }

    pub(super) fn insist_anywhere(&mut self, line: &str) -> Checked<Value> {
        let node = self.any(&self.members());
        self.insist(node, line)
    }

    fn judge_queue(&mut self, of: usize, history: &History) -> Checked<()> {
        let mut found = jobs_in(&self.insist_anywhere(QUEUES[of].rest)?);
        let (mut acknowledged, mut unknown) = (BTreeSet::new(), 0);
        for call in history.values().flat_map(|conversation| &conversation.calls) {
            let reply = call.answer.as_ref().map(|(reply, _)| reply);
            let known = reply.filter(|reply| reply.error_code() != Some(b"UNDETERMINED")).map(jobs_in);
            match call.ask {
                Ask::Push { queue, number }
                    if queue == of && reply.is_some_and(|it| it.error_code().is_none()) =>
                {
                    acknowledged.insert(number);
                }
                Ask::Pop { queue: 0, number } if of == 0 => {
                    let taken = jobs_in(&self.insist_anywhere(&format!("LRANGE taken:{number} 0 -1"))?);
                    if taken.len() > 1 || known.is_some_and(|known| known != taken) {
                        return Err(
                            self.violation(format!("jobs: pop {number} took {taken:?}, and got {reply:?}"))
                        );
                    }
                    found.extend(taken);
                }
                Ask::Pop { queue, .. } if queue == of => {
                    unknown += usize::from(known.is_none());
                    found.extend(known.unwrap_or_default());
                }
                _ => {}
            }
        }
        let mut times = BTreeMap::new();
        found.iter().for_each(|job| *times.entry(*job).or_insert(0) += 1);
        let doubled: Vec<_> = times.iter().filter(|(_, times)| **times > 1).collect();
        let lost: Vec<_> = acknowledged.iter().filter(|job| !times.contains_key(job)).collect();
        if !doubled.is_empty() || lost.len() > unknown {
            return Err(
                self.violation(format!("jobs: {doubled:?} are doubled, and {lost:?} lost by {unknown} pops"))
            );
        }
        self.tally.add_many("jobs", acknowledged.len() as u64);
        Ok(())
    }

    /// Waits until all members are connected and serving, and returns the leader and the other voters.
    pub(super) fn calm_down(&mut self) -> Checked<(NodeId, Vec<NodeId>)> {
        self.check_service()?;
        self.until("all links", |run| Ok(run.is_connected().then_some(())))?;
        self.pass(SECOND)?;
        let leader = self.until("a leader", |run| Ok(run.cluster.leader()))?;
        Ok((leader, self.voters().into_iter().filter(|voter| *voter != leader).collect()))
    }

    pub(super) fn begin_wait(&mut self, node: NodeId, line: &str) -> Checked<ClerkId> {
        let socket = self.clients.ask_once(&mut self.cluster, node, line);
        self.pass(50 * MS).map(|()| socket)
    }

    /// Checks that blocking and timing out append nothing to the log, and that the entry of a blocked `pop` is
    /// appended together with the entry of the `push` that serves it.
    fn share_a_commit(&mut self, pop: &str, push: &str) -> Checked<()> {
        let (leader, _) = self.calm_down()?;
        let length =
            |cluster: &Cluster<KvStore>| cluster.replica(leader).map_or(0, |it| it.raft().last_id().index);
        let (before, node) = (length(&self.cluster), self.any(&self.members()));
        // Count only command entries, because the leader may also append an entry to correct its clock.
        let commands = |cluster: &Cluster<KvStore>| {
            let entries = cluster
                .replica(leader)
                .into_iter()
                .flat_map(|it| it.raft().entries(before + 1, length(cluster)));
            entries.filter(|entry| entry.kind == EntryKind::Command).count()
        };
        let worker = self.begin_wait(node, pop)?;
        let timeout = self.insist_anywhere("BLPOP idle 0.01")?;
        // XREADGROUP appends one entry before it blocks, which records that its consumer is active.
        let tries = commands(&self.cluster).min(pop.starts_with("XREADGROUP").into());
        let producer = self.clients.ask_once(&mut self.cluster, leader, push);
        self.cluster.run_until(SECOND, |cluster| commands(cluster) > tries)?;
        let appended = commands(&self.cluster) - tries;
        for socket in [worker, producer] {
            self.until("a reply", |run| Ok(run.clients.take_result(&mut run.cluster, socket)))?;
        }
        match (appended, &timeout) {
            (2, Value::Null) => Ok(()),
            _ => Err(self.violation(format!("commits: {appended} entries at once, after {timeout:?}"))),
        }
    }

    /// Checks that blocked workers are served in the order in which they blocked. Workers block at all nodes,
    /// `upset` hits the leader, and then jobs are pushed one at a time.
    fn serve_in_order(&mut self, key: &str, upset: Upset) -> Checked<()> {
        let (leader, others) = self.calm_down()?;
        let mut workers = Vec::new();
        for node in self.members().repeat(2) {
            workers.push((node, self.begin_wait(node, &format!("BLMOVE {key} done LEFT LEFT 0"))?));
        }
        let victim = match upset {
            Upset::Failover if others.len() >= 2 => {
                self.cluster.crash(leader, Crash::Process);
                Some(leader)
            }
            Upset::Any if others.len() >= 2 => self.strike(leader, &others)?,
            _ => None,
        };
        for (_, socket) in workers.extract_if(.., |(node, _)| Some(*node) == victim) {
            self.clients.close(&mut self.cluster, socket);
        }
        self.calm_down()?;
        for job in 0..workers.len() {
            let lines = match self.rng.chance(1, 2) {
                true => vec![format!("RPUSH {key} job{job}")],
                false => vec![format!("RPUSH new job{job}"), format!("RENAME new {key}")],
            };
            lines.iter().try_for_each(|line| self.insist_anywhere(line).map(drop))?;
            let (place, reply) = self.until("a worker's turn", |run| {
                let result =
                    |(_, socket): &(NodeId, ClerkId)| run.clients.take_result(&mut run.cluster, *socket);
                Ok(workers.iter().map(result).enumerate().find_map(|(place, reply)| Some((place, reply?))))
            })?;
            let (node, _) = workers.remove(place);
            if reply.as_ref().map(jobs_in) != Some(vec![job]) || (place > 0 && upset != Upset::Any) {
                let what =
                    format!("jobs: after job {job}, the worker at place {place} and {node:?} got {reply:?}");
                return Err(self.violation(what));
            }
            self.tally.add("workers served in order");
        }
        Ok(())
    }

    /// Checks that a blocked worker takes no later job after it has disconnected, or after its node has crashed
    /// or been cut off.
    fn leave(&mut self, key: &str) -> Checked<()> {
        let (leader, others) = self.calm_down()?;
        if others.len() < 2 {
            return Ok(());
        }
        let node = self.any(&others);
        let socket = self.begin_wait(node, &format!("BLPOP {key} 0"))?;
        match self.rng.below(3) {
            0 => self.clients.close(&mut self.cluster, socket),
            1 => self.cluster.crash(node, Crash::Process),
            _ => self.cluster.network.partition(&[node], self.cluster.machines()),
        }
        let timeout = self.cluster.machine(leader).config.raft.election_timeout;
        self.pass(2 * timeout)?;
        self.insist(leader, &format!("RPUSH {key} job0"))?;
        self.pass(50 * MS)?;
        let rest = self.insist(leader, &format!("LRANGE {key} 0 -1"))?;
        self.clients.close(&mut self.cluster, socket);
        self.cluster.network.heal();
        self.tally.add("workers that have left");
        match jobs_in(&rest).is_empty() {
            true => Err(self.violation(format!("jobs: a worker that has left {node:?} took a later job"))),
            false => Ok(()),
        }
    }
}
