//! Tests of single transitions, as users write them for their own states.

use super::*;
use crate::clerk::Call;
use crate::node::Event;
use crate::raft::{self, LogId, NodeId};
use crate::replica::{Outcome, StateMachine, testing::Tape};
use crate::rng::Rng;
use crate::typed::encode_checked;
use crate::{Kv, KvCommand, KvQuery, Typed};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

/// Describes an effect without the bytes of commands, replies and snapshots, which differ between two states.
fn outline(effect: &Effect) -> String {
    match effect {
        Effect::Send(to, Message::Peer(message)) => {
            let text = format!("{message:?}");
            format!("send to {to}: {}", text.split(['(', ' ']).next().unwrap())
        }
        Effect::Reply(request, Outcome::Reply(_)) => format!("reply to {request:?}"),
        other => format!("{other:?}"),
    }
}

/// Makes the random single steps of `seed`, and returns their effects. The walk ends at the first housekeeping, in which
/// nodes compare their states by whatever hashes those have.
fn walk<S: StateMachine>(seed: u64) -> Vec<Vec<String>> {
    let (mut cluster, mut rng) = (Cluster::<S>::of(3), Rng::new(seed));
    let key = || "k".into();
    let calls = [
        Call::Write(encode_checked(&KvCommand::Put { key: key(), value: "a".into() }).unwrap()),
        Call::Write(encode_checked(&KvCommand::Append { key: key(), tail: "b".into() }).unwrap()),
        Call::Write(encode_checked(&KvCommand::Delete { key: key() }).unwrap()),
        Call::Read(encode_checked(&KvQuery::Get { key: key() }).unwrap()),
    ];
    let mut steps = Vec::new();
    for _ in 0..600 {
        let node = NodeId(1 + rng.below(3));
        let effects = match rng.below(100) {
            0..60 if !cluster.flights().is_empty() => cluster.deliver(0),
            0..86 => cluster.sync(node),
            86..95 => {
                cluster.via(node).begin(calls[rng.below(4) as usize].clone());
                continue;
            }
            95..98 => cluster.wake(node),
            98 => cluster.step(node, Event::TakeSnapshot),
            _ => {
                cluster.crash(node);
                cluster.start(node);
                continue;
            }
        };
        let effects: Vec<_> = effects.iter().map(outline).collect();
        if effects.iter().any(|it| it.ends_with("Ping")) {
            break;
        }
        steps.push(effects);
    }
    steps
}

#[test]
fn steps_have_the_same_effects_with_a_typed_state_as_with_a_tape() {
    let mut steps = 0;
    for seed in 0..40 {
        let (with_tape, with_kv) = (walk::<Tape>(seed), walk::<Typed<Kv>>(seed));
        for (number, (expected, found)) in with_tape.iter().zip(&with_kv).enumerate() {
            assert_eq!(found, expected, "seed {seed}, step {number}");
            steps += 1;
        }
    }
    assert!(steps > 2_000, "{steps}");
}

fn last_id<S: StateMachine>(cluster: &Cluster<S>, node: NodeId) -> LogId {
    cluster.node(node).replica().unwrap().raft().last_id()
}

#[test]
fn leader_steps_down_at_a_heartbeat_of_the_tests_own() {
    let mut cluster = Cluster::<Typed<Kv>>::of(3);
    let effects = cluster.receive(B, A, raft::Message::Heartbeat { term: 2, round: 1, commit: 0 });
    assert!(effects.contains(&Effect::WriteLog), "{effects:?}");
    assert_eq!((cluster.leader(), cluster.node(A).role().leader), (None, Some(B)));
}

#[test]
fn follower_applies_an_entry_of_the_tests_own_once_that_is_committed() {
    let mut cluster = Cluster::<Typed<Kv>>::of(3);
    let previous = last_id(&cluster, C);
    let put = encode_checked(&KvCommand::Put { key: "k".into(), value: "v".into() }).unwrap();
    let entry = cluster.entry(LogId::new(2, previous.index + 1), put);
    let append = raft::Message::Append { term: 2, previous, entries: entry.into(), commit: previous.index };
    assert_eq!(cluster.receive(B, C, append), [Effect::WriteLog]);

    let accepted = raft::Message::AppendAccepted { term: 2, matched: previous.index + 1 };
    assert_eq!(cluster.sync(C), [Effect::Send(B, Message::Raft(accepted))]);
    assert!(cluster.state(C).is_empty());

    cluster.receive(B, C, raft::Message::Heartbeat { term: 2, round: 1, commit: previous.index + 1 });
    assert_eq!(cluster.state(C).get("k"), Some("v".into()));
}

#[test]
#[should_panic = "node 1 has no connection to node 2"]
fn message_from_a_node_without_a_connection_is_refused() {
    let mut cluster = Cluster::<Tape>::of(3);
    cluster.crash(B);
    cluster.settle();
    cluster.receive(B, A, raft::Message::Heartbeat { term: 2, round: 1, commit: 0 });
}
