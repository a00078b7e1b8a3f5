//! Observes all that a state shows of itself, and compares two such observations.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;
use ciborium::Value;
use xxhash_rust::xxh3::xxh3_128;

use super::difference::Comparer;
use super::notation::{decode, encode, show, show_raw};
use crate::replica::hooks::view_to_compare;
use crate::replica::{Context, Restorer, StateMachine, View};
use crate::time::Millis;
use crate::typed::{self, TypedMachine};

/// The question that follows a difference between two nodes.
pub(super) const CAUSES: &str = "Does the state machine read a clock or a global, draw random numbers, depend on the \
                                 order of a HashMap, or leave something out of its snapshot?";

/// The bytes with which the snapshot of a `Model` begins: an array of two, and the version of the format.
const MODEL: [u8; 2] = [0x82, 1];

pub(super) fn save<S: StateMachine>(state: &S) -> Result<Vec<u8>, String> {
    drain(&mut state.view())
}

pub(super) fn drain(view: &mut dyn View) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while view.read(64 << 10, &mut bytes) {}
    view.take_error().map_or(Ok(bytes), |error| Err(error.to_string()))
}

pub(super) fn load<S: StateMachine>(snapshot: &[u8]) -> Result<S, String> {
    let mut restorer = S::restorer();
    restorer.push(snapshot).and_then(|()| restorer.finish()).map_err(|error| error.to_string())
}

/// Returns the content of a `Model`'s snapshot. Returns `None` for any other format, in which equal states may have
/// different bytes.
pub(super) fn model_in(snapshot: &[u8]) -> Option<Value> {
    let (body, _) =
        snapshot.split_last_chunk().filter(|(body, sum)| xxh3_128(body).to_le_bytes() == **sum)?;
    decode(body.strip_prefix(&MODEL)?)
}

fn model_round_trip<S: StateMachine>(model: Value) -> Option<Value> {
    let mut snapshot = [&MODEL, &*encode(&model)].concat();
    snapshot.extend(xxh3_128(&snapshot).to_le_bytes());
    model_in(&save(&load::<S>(&snapshot).ok()?).ok()?)
}

fn reply_round_trip<S: TypedMachine>(reply: Value) -> Option<Value> {
    decode(&typed::encode_checked(&typed::decode::<S::Reply>(&encode(&reply)).ok()?).ok()?)
}

/// The length of a snapshot, in bytes, up to which a list with another order is searched. Each set costs a round trip.
const SEARCHED_BYTES: usize = 256 << 10;

/// Describes the first difference between two states of any size, if they have one. The outer `None` means that they cannot
/// be compared, because they have neither a fingerprint nor a digest.
pub fn difference_of_states<S: StateMachine>(one: &S, other: &S) -> Option<Option<String>> {
    let Some((ours, theirs)) = view_to_compare(one).fingerprint().zip(view_to_compare(other).fingerprint())
    else {
        let (ours, theirs) = (one.digest(), other.digest());
        return (ours != 0 || theirs != 0)
            .then(|| (ours != theirs).then(|| format!("digest() is {ours:x} and {theirs:x}")));
    };
    let locate = || {
        let snapshot = save(one).ok()?;
        let (one, other) = (model_in(&snapshot)?, model_in(&save(other).ok()?)?);
        let exact = (snapshot.len() <= SEARCHED_BYTES).then(|| Comparer::new(model_round_trip::<S>));
        let mut comparers = [Comparer::of_contents()].into_iter().chain(exact);
        comparers.find_map(|it| it.difference("state", &one, &other))
    };
    let otherwise =
        if ours.content == theirs.content { "a list has another order" } else { "a value differs" };
    Some((!ours.agrees_with(&theirs)).then(|| locate().unwrap_or_else(|| otherwise.into())))
}

/// What a state shows at one position of the log.
#[derive(Clone)]
pub(super) struct Observation {
    /// Empty for a state on disk.
    pub(super) snapshot: Vec<u8>,
    pub(super) answers: Vec<Vec<u8>>,
    pub(super) digest: u128,
    pub(super) deadline: Option<Millis>,
}

/// Knows the queries and the types by which states are compared.
pub(super) struct Observer {
    pub(super) queries: Vec<Bytes>,
    /// For states and for replies. `None` if the state machine takes raw bytes.
    comparers: Option<[Comparer; 2]>,
}

impl Observer {
    pub(super) const fn raw() -> Self {
        Self { queries: Vec::new(), comparers: None }
    }

    pub(super) fn typed<S: TypedMachine>() -> Self {
        let comparers = [Comparer::new(model_round_trip::<S>), Comparer::new(reply_round_trip::<S>)];
        Self { queries: Vec::new(), comparers: Some(comparers) }
    }

    /// Fails if the state cannot be saved.
    pub(super) fn observe<S: StateMachine>(
        &self,
        state: &S,
        context: Context,
    ) -> Result<Observation, String> {
        let snapshot = if self.comparers.is_some() { save(state)? } else { Vec::new() };
        Ok(self.observe_saved(state, snapshot, context))
    }

    /// Observes a state whose `snapshot` the caller has saved.
    pub(super) fn observe_saved<S: StateMachine>(
        &self,
        state: &S,
        snapshot: Vec<u8>,
        context: Context,
    ) -> Observation {
        let answer = |query: &Bytes| {
            let mut reply = Vec::new();
            state.query(context, query, &mut reply);
            reply
        };
        Observation {
            snapshot,
            answers: self.queries.iter().map(answer).collect(),
            digest: state.digest(),
            deadline: self.comparers.as_ref().and_then(|_| state.next_deadline()),
        }
    }

    /// Describes the first difference, with the value of `one` before that of `other`.
    pub(super) fn difference(&self, one: &Observation, other: &Observation) -> Option<String> {
        let mut answers = self.queries.iter().zip(one.answers.iter().zip(&other.answers));
        let deadlines = || format!("next_deadline() is {:?} and {:?}", one.deadline, other.deadline);
        let digests = || format!("digest() is {:x} and {:x}", one.digest, other.digest);
        self.difference_of_snapshots(&one.snapshot, &other.snapshot)
            .or_else(|| {
                answers.find_map(|(query, (one, other))| self.difference_of_answers(query, one, other))
            })
            .or_else(|| (one.deadline != other.deadline).then(deadlines))
            .or_else(|| (one.digest != other.digest).then(digests))
    }

    pub(super) fn difference_of_snapshots(&self, one: &[u8], other: &[u8]) -> Option<String> {
        let [states, _] = self.comparers.as_ref().filter(|_| one != other)?;
        // Two equal `HashMap`s differ in this way, and decoding them would take most of a scenario's time.
        if typed::fields::differ_only_in_order_of_maps(one, other) {
            return None;
        }
        states.difference("state", &model_in(one)?, &model_in(other)?)
    }

    fn difference_of_answers(&self, query: &[u8], one: &[u8], other: &[u8]) -> Option<String> {
        if one == other {
            return None;
        }
        Some(match (&self.comparers, decode(one).zip(decode(other))) {
            (Some([_, replies]), Some((one, other))) => {
                let difference = replies.difference("reply", &one, &other)?;
                format!("for the query {}, {difference}", show(query))
            }
            _ => format!(
                "for the query {}, the reply is {} and {}",
                show_raw(query),
                show_raw(one),
                show_raw(other)
            ),
        })
    }
}
