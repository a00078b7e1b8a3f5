//! Submits commands to servers and waits until enough servers have applied them. This implements the `Start`
//! and `one` helpers of the MIT lab.

use bytes::Bytes;

use super::oracle::command_of;
use super::servers::{MS, Servers};
use crate::node::RequestId;
use crate::raft::{LogIndex, NodeId, Term};
use crate::replica::{Outcome, Request};
use crate::sim::cluster::{Answer, Checked};
use crate::time::Micros;

/// The timeout of a submitted command, after which a server that knows no leader rejects it. A leader has
/// appended the command to its log well before then.
const PATIENCE: Micros = 2 * MS;

/// The interval, in microseconds, at which the harness checks whether a server has accepted a submitted
/// command.
const GLANCE: Micros = 100;

/// A command that was submitted to a server and is not yet accepted or rejected. Corresponds to a pending call
/// of the lab's `Start`.
#[derive(Debug)]
pub(super) struct Offer {
    node: NodeId,
    request: RequestId,
    /// The command's bytes. They begin with a counter, so they identify this submission even if another has the
    /// same value.
    command: Bytes,
    /// The server's commit index at the time of submission. The command's entry must have a higher index.
    above: LogIndex,
    is_answered: bool,
}

/// A submitted command that a leader has appended to its log.
#[derive(Debug, Clone)]
pub(super) struct Accepted {
    /// The leader that accepted the command.
    pub(super) node: NodeId,
    /// The command's position among all client commands (the lab's log index), provided that it commits.
    pub(super) number: usize,
    /// The term of the command's log entry.
    pub(super) term: Term,
    /// The command's bytes.
    pub(super) command: Bytes,
}

/// The status of a submitted command: still pending, rejected, or appended to a leader's log.
#[derive(Debug)]
pub(super) enum Verdict {
    Open,
    Refused,
    Accepted(Accepted),
}

impl Servers {
    /// Submits a command with the given `value` to the server `node`, without waiting for the result.
    pub(super) fn offer(&mut self, node: NodeId, value: &str) -> Offer {
        self.offers += 1;
        let command = Bytes::from([&self.offers.to_le_bytes()[..], value.as_bytes()].concat());
        let above = self.sim.replica(node).map_or(0, |replica| replica.raft().status().commit);
        let request = self.sim.request_within(node, PATIENCE, Request::Write(command.clone()));
        Offer { node, request, command, above, is_answered: false }
    }

    /// Returns the current status of the submitted command `offer`.
    pub(super) fn verdict(&mut self, offer: &mut Offer) -> Verdict {
        match self.sim.take_answer(offer.request) {
            None => {}
            Some(Answer::Outcome(Outcome::Reply(_) | Outcome::Undetermined)) => offer.is_answered = true,
            Some(_) => return Verdict::Refused,
        }
        match self.find(offer) {
            Some(accepted) => Verdict::Accepted(accepted),
            // The server has answered, but the command is not in its log any more, so treat it as rejected.
            None if offer.is_answered => Verdict::Refused,
            None => Verdict::Open,
        }
    }

    /// Searches for the submitted command in the log of the server that received it.
    fn find(&self, offer: &Offer) -> Option<Accepted> {
        let raft = self.sim.replica(offer.node)?.raft();
        let is_it =
            |data: &[u8]| data.ends_with(&offer.command) && command_of(data).as_ref() == Some(&offer.command);
        let entry = raft.entries(offer.above + 1, LogIndex::MAX).find(|entry| is_it(&entry.data))?;
        let commit = raft.status().commit.min(entry.id.index);
        let uncommitted = raft.entries(commit + 1, entry.id.index);
        let uncommitted = uncommitted.filter(|entry| command_of(&entry.data).is_some()).count();
        let number = self.oracle.count_upto(commit) + uncommitted;
        Some(Accepted { node: offer.node, number, term: entry.id.term, command: offer.command.clone() })
    }

    /// Submits each value to its server concurrently, like several calls of the lab's `Start`. Returns one
    /// result per command, which is `None` if the server rejected it.
    pub(super) fn start_each(&mut self, offers: &[(NodeId, String)]) -> Checked<Vec<Option<Accepted>>> {
        let offers = offers.iter().map(|(node, value)| (self.offer(*node, value), Verdict::Open));
        let mut offers: Vec<(Offer, Verdict)> = offers.collect();
        while offers.iter().any(|(_, verdict)| matches!(verdict, Verdict::Open)) {
            self.tick(GLANCE)?;
            for (offer, verdict) in &mut offers {
                if let Verdict::Open = verdict {
                    *verdict = self.verdict(offer);
                }
            }
        }
        let taken = |(_, verdict)| match verdict {
            Verdict::Accepted(accepted) => Some(accepted),
            Verdict::Open | Verdict::Refused => None,
        };
        Ok(offers.into_iter().map(taken).collect())
    }

    /// Submits a command to `node`, like the lab's `Start`. Returns `None` if that server is not the leader.
    pub(super) fn start(&mut self, node: NodeId, value: impl Into<String>) -> Checked<Option<Accepted>> {
        Ok(self.start_each(&[(node, value.into())])?.pop().flatten())
    }

    /// Submits a command to `node`, and fails the test unless it is accepted as command number `number`.
    pub(super) fn start_at(&mut self, node: NodeId, value: &str, number: usize) -> Checked<()> {
        let accepted = self.start(node, value)?.map(|accepted| accepted.number);
        self.require(accepted == Some(number), || {
            format!("the leader took a command as number {accepted:?} instead of {number}")
        })
    }

    /// Submits a command without retries, and waits until at least `servers` servers have applied it. Fails the
    /// test unless it became command number `number`.
    pub(super) fn agree_at(
        &mut self,
        value: impl Into<String>,
        servers: usize,
        number: usize,
    ) -> Checked<()> {
        let agreed = self.agree(value, servers, false)?;
        self.require(agreed == number, || format!("a command became number {agreed} instead of {number}"))
    }

    /// Submits a command, waits until at least `servers` servers have applied it, and returns its command
    /// number. With `retry`, resubmits the command if it is not applied in time. This is the lab's `one`.
    pub(super) fn agree(&mut self, value: impl Into<String>, servers: usize, retry: bool) -> Checked<usize> {
        let mut agreement = Agreement::new(value, servers, retry, self.sim.now());
        loop {
            if let Some(number) = agreement.pursue(self)? {
                return Ok(number);
            }
            let pause = agreement.pause(self.sim.now());
            self.sleep(pause)?;
        }
    }

    /// Advances all commands that are being submitted in the background, and removes those that have completed.
    pub(super) fn pursue_agreements(&mut self) -> Checked<()> {
        let mut agreements = core::mem::take(&mut self.background);
        let mut open = Vec::with_capacity(agreements.len());
        for mut agreement in agreements.drain(..) {
            if agreement.pursue(self)?.is_none() {
                open.push(agreement);
            }
        }
        self.background = open;
        Ok(())
    }
}

/// The state of submitting one command and waiting until enough servers have applied it. This is the lab's
/// `one`, written as a state machine so that several can run concurrently.
#[derive(Debug)]
pub(super) struct Agreement {
    value: String,
    servers: usize,
    retry: bool,
    since: Micros,
    /// The position of the server that was tried last, in the round-robin search for the leader.
    place: u64,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Trying the servers in turn. `offer` is the pending submission, and `refused` counts the servers tried in
    /// this round.
    Offering { offer: Option<Offer>, refused: usize },
    /// A leader has appended the command. The harness checks at `look_at` whether it is applied, and gives up
    /// at `until`.
    Waiting { accepted: Accepted, until: Micros, look_at: Micros },
    /// No server accepted the command. The harness backs off and starts another round at `until`.
    Pausing { until: Micros },
}

const FRESH: Stage = Stage::Offering { offer: None, refused: 0 };

impl Agreement {
    pub(super) fn new(value: impl Into<String>, servers: usize, retry: bool, now: Micros) -> Self {
        Self { value: value.into(), servers, retry, since: now, place: 0, stage: FRESH }
    }

    /// Advances the state machine without letting time pass. Returns the command's number once enough servers
    /// have applied it.
    fn pursue(&mut self, servers: &mut Servers) -> Checked<Option<usize>> {
        let now = servers.sim.now();
        let is_late = now >= self.since + 10_000 * MS;
        let of = self.servers;
        match &mut self.stage {
            Stage::Offering { .. } | Stage::Pausing { .. } if is_late => {
                let what = format!("no agreement on {} among {of} servers within 10 s", self.value);
                return Err(servers.violation(what));
            }
            Stage::Offering { .. } => self.pursue_offer(servers),
            Stage::Pausing { until } if *until <= now => self.stage = FRESH,
            Stage::Pausing { .. } => {}
            Stage::Waiting { accepted, until, look_at } if *look_at <= now => {
                *look_at = now + 20 * MS;
                let number = accepted.number;
                let is_it = servers.oracle.command(number) == Some(&accepted.command);
                if is_it && servers.oracle.appliers(number) >= of {
                    return Ok(Some(number));
                }
                if *until <= now {
                    servers.require(self.retry, || {
                        format!("{of} servers did not apply {} as number {number} within 2 s", self.value)
                    })?;
                    self.stage = FRESH;
                }
            }
            Stage::Waiting { .. } => {}
        }
        Ok(None)
    }

    /// Checks the pending submission, and moves on to the next server if it was rejected. Backs off once all
    /// servers have been tried.
    fn pursue_offer(&mut self, servers: &mut Servers) {
        let (now, count) = (servers.sim.now(), servers.all().len());
        let Stage::Offering { offer, refused } = &mut self.stage else { return };
        if let Some(made) = offer {
            match servers.verdict(made) {
                Verdict::Open => return,
                Verdict::Refused => *offer = None,
                Verdict::Accepted(accepted) => {
                    self.stage = Stage::Waiting { accepted, until: now + 2_000 * MS, look_at: now };
                    return;
                }
            }
        }
        while *refused < count && offer.is_none() {
            *refused += 1;
            self.place += 1;
            let node = servers.after(NodeId(1), self.place);
            if servers.is_connected(node) && servers.is_up(node) {
                *offer = Some(servers.offer(node, &self.value));
            }
        }
        if offer.is_none() {
            self.stage = Stage::Pausing { until: now + 50 * MS };
        }
    }

    /// Returns how long the caller can sleep before `pursue` has anything to do.
    fn pause(&self, now: Micros) -> Micros {
        let at = match self.stage {
            Stage::Offering { .. } => now + GLANCE,
            Stage::Waiting { look_at, .. } => look_at,
            Stage::Pausing { until } => until,
        };
        at.saturating_sub(now).max(1)
    }
}
