//! Scripts and messages beside plain writes, changes of the membership and failovers.
//!
//! Clients send pipelines to any node, and repeat commands of a session. Each node has a subscriber. A model
//! then replays the committed log, and the run fails unless:
//!
//! * each script in the log has seen exactly the entries before it, at the time of its own;
//! * what was acknowledged is in the log with that reply, and what was refused is not;
//! * no pipeline goes on behind a refusal;
//! * each subscriber gets every message once and in order, or is dismissed.

mod toy;

use std::boxed::Box;
use std::collections::BTreeMap;
use std::format;
use std::string::String;
use std::vec::Vec;

use super::faults::{Fault, Nemesis, Operator, Quirk, Who};
use super::{Answer, Checked, Cluster, Plan, Profile, Tally, Weather};
use crate::kv::KvStore;
use crate::node::{Event, RequestId};
use crate::pubsub::{Scope, Topic};
use crate::raft::NodeId;
use crate::replica::{Outcome, Request, SessionId, request_of};
use crate::rng::Rng;
use crate::script::Engine;
use crate::time::Micros;
use toy::{CHANNEL, MARK, Model, Op, Toy};

const SECOND: Micros = 1_000_000;

/// A run has the faults of so many times as long.
const HURRY: u64 = 8;

/// Runs one seed, and returns what it has met.
///
/// # Errors
///
/// A promise was broken.
pub fn run(seed: u64) -> Checked<Tally> {
    let mut rng = Rng::stream(seed, 500);
    let plan = plan(seed, &mut rng);
    let mut settings = plan.settings();
    (settings.node.session_window, settings.node.session_reply_bytes) = (1 << 20, 1 << 20);
    // Writes often wait for the next of such small segments.
    settings.node.segment_bytes >>= 2 * rng.below(2);
    settings.node.snapshot_log_bytes = Some(if rng.chance(1, 2) { 32 << 10 } else { 1 << 20 });
    let mut cluster = Cluster::new(settings);
    cluster.equip = |node| node.run_scripts(Box::new(Engine::new(Toy, Default::default())));
    cluster.start_all()?;
    let leader = cluster.settle(5 * SECOND)?.unwrap_or(NodeId(1));
    let opening = cluster.request(leader, Request::OpenSession { nonce: Default::default() });
    let session = if let Answer::Outcome(Outcome::SessionOpened(id)) = cluster.answer(opening)? {
        Some(id)
    } else {
        None
    };
    let (mut nemesis, mut operator) =
        (Nemesis::new(seed, &plan.faults, Weather::FAIR), Operator::new(seed, &plan.errands));
    let mut run = Run {
        cluster,
        rng,
        session,
        ops: Vec::new(),
        sent: Vec::new(),
        subscribers: BTreeMap::new(),
        connections: 1 << 40,
        tally: Tally::default(),
    };
    while run.cluster.now() < plan.faults_end {
        nemesis.act(&mut run.cluster)?;
        operator.act(&mut run.cluster, &mut nemesis)?;
        run.listen()?;
        run.send_pipeline();
        run.cluster.run_for(if run.rng.chance(1, 4) { 80_000 } else { run.rng.below(300) })?;
    }
    nemesis.end(&mut run.cluster)?;
    operator.end(&mut run.cluster);
    run.cluster.run_for(8 * SECOND)?;
    run.listen()?;
    run.judge().map_err(|what| run.cluster.violation(NodeId(0), format!("scripts: {what}")))?;
    Ok(run.tally)
}

fn plan(seed: u64, rng: &mut Rng) -> Plan {
    let mut plan = Plan::draw(seed, Some(Profile::Churn), Some(3 + 2 * rng.below(2)), 15 * HURRY);
    plan.faults.retain(|(_, fault)| !fault.costs_a_disk());
    let times = plan.faults.iter_mut().map(|(at, _)| at).chain(plan.errands.iter_mut().map(|(at, _)| at));
    times.chain([&mut plan.faults_end]).for_each(|at| *at = 2 * SECOND + *at / HURRY);
    for at in (3..12).map(|n| n * SECOND) {
        let lasts = rng.below(SECOND);
        plan.faults.push((
            at,
            if rng.chance(1, 2) {
                Fault::Pause { who: Who::Leader, lasts }
            } else {
                Fault::Partition { shape: rng.next_u64(), lasts }
            },
        ));
    }
    plan.faults.sort_by_key(|(at, _)| *at);
    plan.quirks =
        [Quirk::LittleUncommitted, Quirk::HastyElections, Quirk::ShortRequests, Quirk::NoTrailing].into();
    plan.quirks.retain(|_| rng.chance(1, 2));
    plan
}

struct Run {
    cluster: Cluster<KvStore>,
    rng: Rng,
    session: Option<SessionId>,
    /// By their numbers, each with whether it belongs to the session.
    ops: Vec<(Op, bool)>,
    sent: Vec<(RequestId, usize)>,
    /// By node and incarnation: the connection, and the last counter that it got.
    subscribers: BTreeMap<(NodeId, u64), (u64, Option<u64>)>,
    connections: u64,
    tally: Tally,
}

impl Run {
    fn send_pipeline(&mut self) {
        let nodes = self.cluster.nodes();
        let node = nodes[self.rng.below(nodes.len() as u64) as usize];
        self.connections += 1;
        for _ in 0..=self.rng.below(6) {
            let repeated =
                self.ops.iter().rposition(|(_, is_once)| *is_once).filter(|_| self.rng.chance(1, 8));
            let number = repeated.unwrap_or_else(|| {
                self.ops.push((Op::draw(&mut self.rng), self.session.is_some() && self.rng.chance(1, 8)));
                self.ops.len() - 1
            });
            let (op, is_once) = self.ops[number];
            let request = match self.session.filter(|_| is_once) {
                Some(session) => {
                    Request::Once { session, seq: number as u64, ack: 0, command: op.command(number) }
                }
                None => Request::Write(op.command(number)),
            };
            self.sent.push((self.cluster.ask(node, self.connections, 0, 0, None, request), number));
        }
    }

    /// Checks what subscribers have got, and replaces those that are gone.
    fn listen(&mut self) -> Checked<()> {
        for (connection, delivery) in core::mem::take(&mut self.cluster.delivered) {
            let Some((&at, (_, last))) = self.subscribers.iter_mut().find(|(_, it)| it.0 == connection)
            else {
                continue;
            };
            let Some(delivery) = delivery else {
                self.tally.add("subscribers dismissed");
                self.subscribers.remove(&at);
                continue;
            };
            let count = String::from_utf8_lossy(&delivery.message.payload).parse().unwrap_or(0);
            if let Some(last) = last.replace(count).filter(|last| last + 1 != count) {
                return Err(self.cluster.violation(at.0, format!("scripts: message {count} follows {last}")));
            }
            self.tally.add("messages delivered");
        }
        for node in self.cluster.nodes() {
            self.subscribers.entry((node, self.cluster.machine(node).lives)).or_insert_with(|| {
                self.connections += 1;
                let topic = Topic::new(Scope::Channel, CHANNEL.as_bytes());
                self.cluster.tell(node, Event::Listen { connection: self.connections, topic, listens: true });
                (self.connections, None)
            });
        }
        Ok(())
    }

    /// The replies of the operations that the log has run, by their numbers.
    fn replay(&mut self) -> Result<BTreeMap<usize, String>, String> {
        let (mut model, mut replies, mut term) = (Model::default(), BTreeMap::new(), 0);
        for entry in self.cluster.committed() {
            let is_first = core::mem::replace(&mut term, entry.id.term) != entry.id.term;
            let Some(data) = &entry.command else {
                self.tally.add(if is_first { "terms" } else { "entries for membership, version or clock" });
                continue;
            };
            let Some(Request::Write(command) | Request::Once { command, .. }) = request_of(data) else {
                continue;
            };
            let text = String::from_utf8_lossy(&command);
            let Some((_, marked)) = text.split_once(MARK) else { continue };
            let number: usize =
                marked.split('#').next().and_then(|it| it.parse().ok()).ok_or("a mark has no number")?;
            let (op, is_once) = self.ops[number];
            if is_once && replies.contains_key(&number) {
                continue;
            }
            let (reply, is_script) =
                (model.apply(op, number, entry.stamp.unix_ms), matches!(op, Op::Script { .. }));
            if is_script && !text.ends_with(&reply) {
                return Err(format!(
                    "entry {} has {marked:?}, and its place in the log gives {reply:?}",
                    entry.id.index
                ));
            }
            self.tally.add(if is_script { "scripts in the log" } else { "plain writes in the log" });
            if replies.insert(number, reply).is_some() {
                return Err(format!("operation {number} ran twice"));
            }
        }
        Ok(replies)
    }

    fn judge(&mut self) -> Result<(), String> {
        let (replies, mut broken) = (self.replay()?, None);
        for &(id, number) in &self.sent {
            broken = broken.filter(|(connection, _)| *connection == id.connection);
            let ((op, is_once), logged, answer) =
                (self.ops[number], replies.get(&number), self.cluster.take_answer(id));
            let (met, is_right) = match &answer {
                Some(Answer::Outcome(Outcome::Reply(reply)))
                    if matches!(op, Op::Script { aborts: true, .. }) =>
                {
                    ("aborted", reply.starts_with(b"-ERR") && logged.is_none())
                }
                Some(Answer::Outcome(Outcome::Reply(reply))) => {
                    ("acknowledged", logged.is_some_and(|it| reply == it))
                }
                Some(Answer::Outcome(Outcome::Refused(why))) => {
                    broken.get_or_insert((id.connection, *why));
                    ("refused", true)
                }
                Some(Answer::Outcome(Outcome::Undetermined) | Answer::ConnectionLost) => {
                    ("undetermined", true)
                }
                Some(Answer::Outcome(_)) | None => ("", false),
            };
            if !is_right || (broken.is_some() && !is_once && logged.is_some()) {
                return Err(format!(
                    "operation {number} got {answer:?}, and the log has {logged:?}; its pipeline met {broken:?}"
                ));
            }
            self.tally.add(met);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::planted::{find, with};
    use super::*;

    #[test]
    fn each_script_has_seen_the_log_before_it() {
        let mut tally = Tally::default();
        (0..12).for_each(|seed| tally.merge(&run(seed).unwrap()));
        assert!(tally.of("scripts in the log") > 1_000 && tally.iter().count() == 10, "{tally:?}");
    }

    #[test]
    fn each_rule_is_needed() {
        for name in [
            "script-overlooks-its-step",
            "fork-keeps-a-refused-script",
            "fork-keeps-an-aborted-script",
            "fork-outlives-its-log",
            "fork-repeats-a-script",
            "subscriber-outlives-a-gap",
            "only-requests-count-as-uncommitted",
        ] {
            let (found, _) = with(find(name).unwrap(), || (0..200).find_map(|seed| run(seed).err()));
            let found = found.unwrap_or_else(|| panic!("{name} is not found"));
            std::println!("{name}: {found}");
            assert_eq!((found.checker(), run(found.seed).err()), ("scripts", None));
        }
    }
}
