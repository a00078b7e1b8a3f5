//! Simulated consumers that take batches of jobs from a list with the usual command patterns, and read the
//! replies slowly.
//!
//! Each consumer has its own queue, so the length of the queue shows how many of the consumer's writes have
//! run.

use super::super::Run;
use super::SMALL_BUDGET;
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::sim::{Checked, ClerkId};

/// The number of jobs in a batch. Each job has 1,000 bytes, which makes the `LRANGE` reply long enough to be
/// streamed in chunks.
const BATCH: i64 = 60;
const JOBS: i64 = 30 * BATCH;

/// The number of batches that each consumer requests during one disruption (`Trouble`), which is called a
/// *shift*.
const SHIFT: usize = 5;

/// The command sequences with which consumers take a batch. `#` is replaced by the key of the queue.
const TAKES: [&[&str]; 6] = [
    &["LRANGE # 0 59", "LTRIM # 60 -1"],
    // Here the LPOP has to wait behind the chunked reply of the LRANGE.
    &["LRANGE # 0 59", "LPOP # 60"],
    &["LRANGE # 0 59", "LTRIM # 60 -1"],
    &["LPOP # 60"],
    &["BLMPOP 0 1 # LEFT COUNT 60"],
    &["MULTI", "LRANGE # 0 59", "LTRIM # 60 -1", "EXEC"],
];

/// The read rates of consumers, in bytes per 10 ms. `None` means unlimited.
const PACES: [Option<usize>; 4] = [None, Some(20_000), Some(2_000), Some(1_000)];

pub(super) struct Consumer {
    queue: String,
    jobs: i64,
    take: &'static [&'static str],
    sockets: Vec<ClerkId>,
    /// `current` is the connection in use, and `left` is the number of batches still to request during this
    /// disruption.
    current: Option<ClerkId>,
    left: usize,
}

pub(super) fn start(run: &mut Run) -> Checked<Vec<Consumer>> {
    let push = format!("RPUSH {{b}}backlog{}", format!(" {}", "x".repeat(1_000)).repeat(BATCH as usize));
    (0..JOBS / BATCH).try_for_each(|_| run.insist_anywhere(&push).map(drop))?;
    let mut consumers = Vec::new();
    for (number, take) in TAKES.into_iter().enumerate() {
        let queue = format!("{{b}}jobs{number}");
        run.insist_anywhere(&format!("COPY {{b}}backlog {queue}"))?;
        let jobs = run.count(&format!("LLEN {queue}"))?;
        consumers.push(Consumer { queue, jobs, take, sockets: Vec::new(), current: None, left: 0 });
    }
    Ok(consumers)
}

impl Consumer {
    pub(super) fn begin_shift(&mut self) {
        self.left = SHIFT;
    }

    pub(super) fn is_done(&self) -> bool {
        self.left == 0 && self.current.is_none()
    }

    /// Requests one or more batches, without waiting for the replies to earlier requests.
    pub(super) fn act(&mut self, run: &mut Run, target: NodeId) {
        let is_over = |it: &mut ClerkId| {
            !run.clients.conversation(*it).is_open || (self.left == 0 && run.is_settled_with(*it))
        };
        self.current.take_if(is_over).into_iter().for_each(|socket| run.hang_up(socket));
        if self.left == 0 || !run.rng.chance(1, 4) {
            return;
        }
        let socket = *self.current.get_or_insert_with(|| {
            let pace = run.any(&PACES);
            self.sockets.push(run.dial(target, pace));
            self.sockets[self.sockets.len() - 1]
        });
        let lines: Vec<_> = self.take.iter().map(|line| line.replace('#', &self.queue)).collect();
        for _ in 0..=run.rng.below(self.left as u64) {
            run.say(socket, &lines);
            self.left -= 1;
        }
    }

    /// Checks that every batch removed from the queue reached the consumer. A batch may be missing only if the
    /// consumer got `UNDETERMINED` for it.
    pub(super) fn judge(self, run: &mut Run) -> Checked<()> {
        let (mut received, mut unknown) = (0, 0);
        for call in self.sockets.iter().flat_map(|socket| &run.clients.conversation(*socket).calls) {
            match call.answer.as_ref().map(|(reply, _)| reply.error_code()) {
                Some(None) => received += 1,
                Some(Some(b"UNDETERMINED")) => unknown += 1,
                Some(Some(_)) | None => {}
            }
        }
        let removed = (self.jobs - run.count(&format!("LLEN {}", self.queue))?) / BATCH;
        run.tally.add_many("batches consumed", received as u64);
        if (received..=received + unknown).contains(&removed) {
            return Ok(());
        }
        let what =
            format!("{:?} removed {removed} batches: {received} arrived, {unknown} are unknown", self.take);
        Err(run.violation(format!("replies: {what}")))
    }
}

/// Overwrites several megabytes, so that the views (frozen copies of the state) behind streamed replies become
/// outdated.
pub(super) fn replace_much_data(run: &mut Run, target: NodeId) -> Checked<()> {
    // Write through another node, because the target has little memory for its clients.
    let others: Vec<_> = run.members().into_iter().filter(|node| *node != target).collect();
    let node = run.any(&others);
    run.insist(node, "SETRANGE {b}scratch 6000000 x")?;
    run.insist(node, "BITOP NOT {b}scratch {b}scratch")?;
    run.insist(node, "DEL {b}scratch").map(drop)
}

/// Connects 16 new consumers that all request a batch at once. Checks that their pending replies stay within
/// the memory budget, and that every consumer gets its batch.
pub(super) fn crowd(run: &mut Run, node: NodeId) -> Checked<()> {
    let others: Vec<_> = run.members().into_iter().filter(|other| *other != node).collect();
    run.insist(others[0], "COPY {b}backlog {b}crowd REPLACE")?;
    let sockets: Vec<_> = (0..16).map(|_| run.dial(node, Some(10_000))).collect();
    sockets.iter().for_each(|socket| run.say(*socket, &["LPOP {b}crowd 60"]));
    run.until("the replies of a crowd", |run| match run.cluster.owed_bytes(node) {
        ..=SMALL_BUDGET => Ok(sockets.iter().all(|socket| run.is_settled_with(*socket)).then_some(())),
        owed => Err(run.violation(format!("bounds: replies to writes hold {owed} bytes of {SMALL_BUDGET}"))),
    })?;
    for socket in sockets {
        if !matches!(run.clients.conversation(socket).last_reply(), Some(Value::Array(_))) {
            return Err(run.violation("replies: a consumer of a crowd has not got its batch".into()));
        }
        run.hang_up(socket);
    }
    Ok(())
}
