//! Two to four groups on one clock, each under the faults and the changes of members of a [`Plan`] of its own.
//!
//! Clients ask any node of any group for any key, and all replies form one history. Letters between groups are lost,
//! delayed and repeated. When the faults have ended, every group must know the row of every other.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::check::{HistoryOf, KvModel, KvOp, OpId, Verdict, linearizable};
use super::faults::{Nemesis, Operator, usual_weather};
use super::{Answer, Checked, Cluster, Plan, Queue, Tally};
use crate::codec::resp::Value;
use crate::kv::{self, Call, KvStore};
use crate::node::RequestId;
use crate::raft::{NodeId, Term};
use crate::replica::{Outcome, Request, StateMachine};
use crate::rng::Rng;
use crate::shard::{Courier, Group, GroupId, Letter, Table, slot_of};
use crate::time::Micros;

const SECOND: Micros = 1_000_000;

/// The groups meet after this time, which is the least delay between them.
const TICK: Micros = 20_000;

/// Finds a courier: its group, its node and its term.
type Sender = (usize, NodeId, Term);

enum Asker {
    /// With whether the asked group holds the key.
    Client(OpId, bool),
    Courier(Sender),
}

struct Site {
    cluster: Cluster<KvStore>,
    nemesis: Nemesis,
    operator: Operator,
    /// The open requests, each with the time at which it is given up.
    open: Vec<(Option<RequestId>, Micros, Asker)>,
}

struct Run {
    sites: Vec<Site>,
    table: Table,
    couriers: BTreeMap<Sender, Courier>,
    /// A copy has no sender.
    letters: Queue<(Option<Sender>, Letter)>,
    history: HistoryOf<KvModel>,
    tally: Tally,
    rng: Rng,
    now: Micros,
}

/// Runs one seed.
///
/// # Errors
///
/// A promise was broken.
pub fn run(seed: u64) -> Checked<Tally> {
    let (mut rng, mut sites, mut rows) = (Rng::stream(seed, 320), Vec::new(), Vec::new());
    for _ in 0..2 + seed % 3 {
        let plan = Plan::draw(rng.next_u64(), None, Some(3), 40);
        let (mut cluster, weather) =
            (Cluster::<KvStore>::new(plan.settings()), usual_weather(&plan, &mut rng));
        cluster.start_all()?;
        let is_raised = |it: &mut Cluster<KvStore>| {
            it.leader().and_then(|id| it.replica(id)).is_some_and(|it| it.version().machine == KvStore::LEVEL)
        };
        cluster.run_until(30 * SECOND, is_raised)?;
        let (nemesis, operator) =
            (Nemesis::new(plan.seed, &plan.faults, weather), Operator::new(plan.seed, &plan.errands));
        let site = Site { cluster, nemesis, operator, open: Vec::new() };
        rows.extend(site.cluster.leader().and_then(|id| site.row(id)));
        sites.push(site);
    }
    let mut table = Table::new(seed.into(), rng.next_u64().into(), rows);
    for (own, site) in (0..).zip(&mut sites) {
        table.own = own;
        site.set_up(&table)?;
    }
    let now = sites.iter().map(|it| it.cluster.now()).max().unwrap_or(0);
    let (couriers, letters, history, tally) = Default::default();
    let mut run = Run { sites, table, couriers, letters, history, tally, rng, now };
    match run.play() {
        Err(_) if run.sites.iter_mut().any(|it| it.nemesis.excuse(&it.cluster).is_some()) => {
            run.tally.add(super::census::met::UNNOTICED)
        }
        ended => ended.map_err(|violation| super::Violation { seed, ..violation })?,
    }
    Ok(run.tally)
}

impl Site {
    fn ask(&mut self, node: NodeId, call: Call) -> RequestId {
        self.cluster.request(
            node,
            match call {
                Call::Write(it) => Request::Write(it),
                Call::Read(it) => Request::Read(it),
            },
        )
    }

    fn set_up(&mut self, table: &Table) -> Checked<()> {
        for _ in 0..20 {
            let request = self.ask(self.cluster.leader().unwrap_or(NodeId(1)), table.setup());
            if matches!(self.cluster.answer(request)?, Answer::Outcome(Outcome::Reply(it)) if it == ":1\r\n")
            {
                return Ok(());
            }
            self.cluster.run_for(SECOND)?;
        }
        Err(self.cluster.violation(NodeId(0), "liveness: a group cannot be set up".into()))
    }

    /// `None` unless the node believes that it leads.
    fn row(&self, node: NodeId) -> Option<Group> {
        let replica = self.cluster.replica(node).filter(|it| it.status().leader == Some(node))?;
        Some(Group::led_by(&self.cluster.status(node)?, replica.catalog(), replica.state()))
    }

    fn pass_to(&mut self, end: Micros) -> Checked<()> {
        while self.cluster.now() < end {
            let next = [self.nemesis.next_at(), self.operator.next_at()]
                .into_iter()
                .flatten()
                .fold(end, Micros::min);
            if self.cluster.next_at().is_some_and(|at| at <= next) {
                self.cluster.step()?;
            } else {
                self.cluster.pass_to(next);
                self.nemesis.act(&mut self.cluster)?;
                self.operator.act(&mut self.cluster, &mut self.nemesis)?;
            }
        }
        Ok(())
    }
}

impl Run {
    fn play(&mut self) -> Checked<()> {
        while self.now < 35 * SECOND {
            self.tick(true)?;
        }
        for it in &mut self.sites {
            it.nemesis.end(&mut it.cluster)?;
            it.operator.end(&mut it.cluster);
        }
        while !self.are_hints_right() {
            self.tick(false)?;
            if self.now > 95 * SECOND {
                return self.fail("liveness: all is mended, and hints stay wrong".into());
            }
        }
        match linearizable(&KvModel::default(), &self.history, 5_000_000) {
            Verdict::Ok { .. } => Ok(()),
            other => self.fail(format!("linearizability: {other:?}")),
        }
    }

    fn fail(&self, what: String) -> Checked<()> {
        Err(self.sites[0].cluster.violation(NodeId(0), what))
    }

    /// Among the groups that have not lost the disks of a majority.
    fn are_hints_right(&self) -> bool {
        let is_well = |(_, it): &(GroupId, &Site)| {
            it.cluster.configurations().all(|voters| it.nemesis.disks().leave_a_majority(voters))
        };
        let well = || (0..).zip(&self.sites).filter(is_well);
        well().all(|(_, it)| {
            let table = it.cluster.leader().and_then(|id| it.cluster.replica(id)?.state().shard_table());
            table.is_some_and(|table| {
                well().all(|(id, other)| {
                    let (hint, row) =
                        (&table.groups[&id], other.cluster.leader().and_then(|it| other.row(it)));
                    !table.unreached.contains_key(&id)
                        && row.is_some_and(|it| {
                            (it.leader, it.term, &it.members) == (hint.leader, hint.term, &hint.members)
                        })
                })
            })
        })
    }

    fn tick(&mut self, has_faults: bool) -> Checked<()> {
        self.now += TICK;
        for group in 0..self.sites.len() {
            self.sites[group].pass_to(self.now)?;
            self.take_answers(group)?;
            self.sites[group]
                .cluster
                .nodes()
                .into_iter()
                .for_each(|node| _ = self.step_courier(group, node, has_faults));
        }
        while self.letters.next_at().is_some_and(|at| at <= self.now)
            && let Some((_, (sender, letter))) = self.letters.pop()
        {
            let (site, is_lost) =
                (&mut self.sites[usize::from(letter.to)], has_faults && self.rng.chance(1, 8));
            let node = site
                .cluster
                .nodes()
                .into_iter()
                .find(|id| !is_lost && letter.address.starts_with(&format!("n{id}:")));
            let request = node.map(|node| site.ask(node, letter.call()));
            site.open.extend(sender.map(|it| (request, self.now + 2 * SECOND, Asker::Courier(it))));
        }
        self.ask_as_client();
        Ok(())
    }

    fn step_courier(&mut self, group: usize, node: NodeId, has_faults: bool) -> Option<()> {
        let site = &mut self.sites[group];
        let (row, store) = (site.row(node)?, site.cluster.replica(node)?.state());
        let sender = (group, node, row.term);
        let courier = self.couriers.entry(sender).or_default();
        let report = courier.report(self.now, store.shard_table()?, row);
        for letter in courier.letters(self.now, store) {
            if has_faults && self.rng.chance(1, 3) {
                self.letters.push(self.now + self.rng.below(10 * SECOND), (None, letter.clone()));
            }
            self.letters.push(self.now + self.rng.below(3 * TICK), (Some(sender), letter));
            self.tally.add("letters");
        }
        site.ask(node, report?);
        self.tally.add("reports");
        Some(())
    }

    fn ask_as_client(&mut self) {
        // Keys change with time, so that none collects many unknown outcomes.
        let key = self.now / (SECOND / 4) + self.rng.below(6);
        let line = match self.rng.below(4) {
            0 => format!("SET {key} {}", self.now),
            1 => format!("INCR {key}"),
            _ => format!("GET {key}"),
        };
        let words: Vec<_> = line.split(' ').map(|it| Bytes::from(it.to_owned())).collect();
        let (group, holder) =
            (self.rng.below(self.sites.len() as u64) as usize, self.table.holder(slot_of(&words[1])));
        let (nodes, site) = (self.sites[group].cluster.nodes(), &mut self.sites[group]);
        let request = kv::parse(&words)
            .ok()
            .map(|call| site.ask(nodes[self.rng.below(nodes.len() as u64) as usize], call));
        let op = self.history.ask(self.now, self.now, KvOp::Command(words));
        site.open.push((request, self.now + 10 * SECOND, Asker::Client(op, usize::from(holder) == group)));
    }

    fn take_answers(&mut self, group: usize) -> Checked<()> {
        for (request, end, asker) in std::mem::take(&mut self.sites[group].open) {
            let outcome = request.and_then(|it| self.sites[group].cluster.take_answer(it));
            let reply = if let Some(Answer::Outcome(Outcome::Reply(bytes))) = &outcome {
                Value::parse(bytes).ok()
            } else {
                None
            };
            match (asker, reply) {
                (asker, _) if outcome.is_none() && self.now < end => {
                    self.sites[group].open.push((request, end, asker))
                }
                (Asker::Courier(sender), reply) => {
                    let answer = if let Some(Value::Integer(it)) = reply { Ok(it) } else { Err("no answer") };
                    self.couriers.entry(sender).or_default().answered(self.now, group as GroupId, answer);
                }
                (Asker::Client(_, holds), Some(reply)) if holds == (reply.error_code() == Some(b"MOVED")) => {
                    return self.fail(format!("slots: group {group} answers {reply:?}"));
                }
                (Asker::Client(op, true), Some(reply)) => {
                    self.history.replied(op, self.now, reply);
                    self.tally.add("replies");
                }
                (Asker::Client(op, holds), _)
                    if !holds || matches!(outcome, Some(Answer::Outcome(Outcome::Refused(_)))) =>
                {
                    self.history.not_done(op)
                }
                (Asker::Client(..), _) => self.tally.add("unknown outcomes"),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn groups_serve_only_their_slots_and_learn_of_each_other() {
        let mut tally = super::Tally::default();
        (0..6).for_each(|seed| tally.merge(&super::run(seed).unwrap()));
        assert!(tally.of("replies") > 500 && tally.of("reports") > 30, "{tally:?}");
    }
}
