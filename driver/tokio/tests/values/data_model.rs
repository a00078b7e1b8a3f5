//! A seeded property test that sends all of serde's data model through a command, a reply and a snapshot.
//!
//! Plain ciborium is the oracle. A value that it gives back equal must come back equal on each of the three ways,
//! and any other value must be refused with a reason.

#![expect(clippy::disallowed_types, reason = "users store sets whose order changes")]

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use chrono::{DateTime, NaiveDate, Utc};
use quorate_core::replica::{Outcome, Restorer, StateMachine, View};
use quorate_core::rng::Rng;
use quorate_core::typed::{decode_reply, encode_checked};
use quorate_core::{Context, Model, Typed};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use serde_json::json;
use uuid::Uuid;

/// Gives a type without an order the order of its `Debug` output, so that it can be a key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
struct Ordered<T>(T);

impl<T: fmt::Debug> Ord for Ordered<T> {
    fn cmp(&self, other: &Self) -> core::cmp::Ordering {
        format!("{self:?}").cmp(&format!("{other:?}"))
    }
}

impl<T: fmt::Debug> PartialOrd for Ordered<T> {
    fn partial_cmp(&self, other: &Self) -> Option<core::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: fmt::Debug> PartialEq for Ordered<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T: fmt::Debug> Eq for Ordered<T> {}

macro_rules! values {
    ($($item:item)*) => {
        $(#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)] $item)*
    };
}

values! {
    enum Any {
        Unit,
        Bool(bool),
        Signed(i8, i16, i32, i64),
        Unsigned(u8, u16, u32, u64),
        Wide(i128, u128),
        Floats(Ordered<(f32, f64)>),
        Char(char),
        Text(String),
        Bytes(ByteBuf),
        Nothing(Option<()>, Marker),
        Id(Uuid),
        Times(DateTime<Utc>, NaiveDate, Duration),
        Address(IpAddr),
        Json(Option<Ordered<serde_json::Value>>),
        ByIds(BTreeMap<Uuid, u8>, BTreeMap<(u8, i8), u8>, BTreeMap<Vec<u8>, u8>),
        ByOthers(BTreeMap<char, u8>, BTreeMap<DateTime<Utc>, u8>, BTreeMap<Option<bool>, u8>),
        Optional(Option<Option<Box<Any>>>),
        List(Vec<Any>),
        Set(BTreeSet<Any>),
        Map(BTreeMap<Any, Any>),
        Struct { newtype: Newtype, pair: Pair },
        Tagged(Tagged),
        Adjacent(Adjacent),
        Untagged(Untagged),
        Flattened(Flattened),
    }

    struct Marker;
    struct Newtype(Box<Any>);
    struct Pair(Box<Any>, u8);

    struct Inner {
        value: Box<Any>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<char>,
    }

    #[serde(tag = "type")]
    enum Tagged {
        Unit,
        Newtype(Inner),
        Struct { value: Box<Any> },
    }

    #[serde(tag = "type", content = "content")]
    enum Adjacent {
        Unit,
        Tuple(Box<Any>, u8),
        Struct { value: Box<Any> },
    }

    /// Each second variant is shadowed by the variant before it for some values.
    #[serde(untagged)]
    enum Untagged {
        Signed(i64),
        Unsigned(u64),
        Text(String),
        Id(Uuid),
        Short { value: Box<Any> },
        Long { value: Box<Any>, more: bool },
    }

    struct Flattened {
        number: u8,
        #[serde(flatten)]
        inner: Inner,
        #[serde(flatten)]
        rest: BTreeMap<String, Any>,
    }
}

/// Returns a number of any width, often one of the extremes.
fn number(rng: &mut Rng) -> u64 {
    [0, u64::MAX, rng.next_u64() >> rng.below(64), rng.next_u64()][rng.below(4) as usize]
}

fn draw(rng: &mut Rng, depth: u32) -> Any {
    let (n, other) = (number(rng), number(rng));
    let wide = u128::from(other) << 64 | u128::from(n);
    let (id, letter) = (Uuid::from_u128(wide), char::from_u32(n as u32 % 0x11_0000).unwrap_or('\0'));
    let time = DateTime::from_timestamp(n as i32 as i64, other as u32 % 1_000_000_000).unwrap();
    let (kind, choice) =
        (rng.below(if depth == 0 { 16 } else { 34 }), n.count_ones() as usize + rng.below(6) as usize);
    let mut one = || Box::new(draw(rng, depth - 1));
    match kind {
        0 => Any::Unit,
        1 => Any::Bool(n > other),
        2 => Any::Signed(n as i8, n as i16, n as i32, n as i64),
        3 => Any::Unsigned(n as u8, n as u16, n as u32, n),
        4 => Any::Wide(wide as i128, wide),
        5 => Any::Floats(Ordered((f32::from_bits(n as u32), f64::from_bits(other)))),
        6 => Any::Char(letter),
        7 => Any::Text(letter.to_string().repeat(other as usize % 300)),
        8 => Any::Bytes(n.to_le_bytes().repeat(other as usize % 50).into()),
        9 => Any::Nothing((n > other).then_some(()), Marker),
        10 => Any::Id(id),
        11 => Any::Times(time, time.date_naive(), Duration::from_nanos(n)),
        12 => Any::Address(if n > other {
            n.to_be_bytes()[..4].try_into().map(|it: [u8; 4]| it.into()).unwrap()
        } else {
            wide.to_be_bytes().into()
        }),
        13 => {
            let all = [json!(null), json!(n), json!([null, -1, 0.5]), json!({"a": {"b": null}, "": letter})];
            Any::Json(all.into_iter().nth(choice % 5).map(Ordered))
        }
        14 => Any::ByIds(
            [(id, 1)].into(),
            [((n as u8, other as i8), 2)].into(),
            [(n.to_le_bytes().into(), 3)].into(),
        ),
        15 => Any::ByOthers([(letter, 1)].into(), [(time, 2)].into(), [(None, 3), (Some(true), 4)].into()),
        16 => Any::Optional((choice % 6 > 0).then(|| (choice % 6 > 1).then(&mut one))),
        17 | 18 => Any::List((0..choice % 4).map(|_| *one()).collect()),
        19 => Any::Set((0..choice % 3).map(|_| *one()).collect()),
        20..=22 => Any::Map((0..choice % 3).map(|_| (*one(), *one())).collect()),
        23 => Any::Struct { newtype: Newtype(one()), pair: Pair(one(), n as u8) },
        24..=26 => Any::Tagged(match choice % 3 {
            0 => Tagged::Unit,
            1 => Tagged::Newtype(Inner { value: one(), note: (n > other).then_some(letter) }),
            _ => Tagged::Struct { value: one() },
        }),
        27 | 28 => Any::Adjacent(match choice % 3 {
            0 => Adjacent::Unit,
            1 => Adjacent::Tuple(one(), n as u8),
            _ => Adjacent::Struct { value: one() },
        }),
        29..=31 => Any::Untagged(match choice % 6 {
            0 => Untagged::Signed(n as i64),
            1 => Untagged::Unsigned(n),
            2 => Untagged::Text(letter.into()),
            3 => Untagged::Id(id),
            4 => Untagged::Short { value: one() },
            _ => Untagged::Long { value: one(), more: true },
        }),
        _ => {
            let inner = Inner { value: one(), note: (n > other).then_some(letter) };
            Any::Flattened(Flattened {
                number: n as u8,
                inner,
                rest: (0..choice % 3).map(|it| (it.to_string(), *one())).collect(),
            })
        }
    }
}

/// Keeps the last command, and returns it to a query. The set comes back from a snapshot in another order.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Shelf {
    kept: Vec<Any>,
    unordered: HashSet<u8>,
}

impl Model for Shelf {
    type Command = Any;
    type Query = ();
    type Reply = Vec<Any>;

    fn apply(&mut self, _: Context, value: Any) -> Vec<Any> {
        self.kept = vec![value];
        Vec::new()
    }

    fn query(&self, _: Context, (): ()) -> Vec<Any> {
        self.kept.clone()
    }
}

fn shelf(value: &Any) -> Typed<Shelf> {
    Shelf { kept: vec![value.clone()], unordered: (0..8).collect() }.into()
}

fn as_command(value: &Any) -> Result<Vec<Any>, String> {
    let (command, mut state) =
        (encode_checked(value).map_err(|it| it.to_string())?, Typed::<Shelf>::empty(0));
    assert!(state.understands(&command), "an accepted command would halt a node: {value:?}");
    state.apply(Context::at(1, 1), &command, &mut Vec::new());
    Ok(state.kept.clone())
}

fn as_reply(value: &Any) -> Result<Vec<Any>, String> {
    let mut reply = Vec::new();
    shelf(value).query(Context::at(1, 1), &encode_checked(&()).unwrap(), &mut reply);
    decode_reply(Outcome::Reply(reply.into())).map_err(|it| it.to_string())
}

fn as_state(value: &Any) -> Result<Vec<Any>, String> {
    let (mut view, mut bytes, mut restorer) = (shelf(value).view(), Vec::new(), Typed::<Shelf>::restorer());
    while view.read(100, &mut bytes) {}
    view.take_error().map_or(Ok(()), |error| Err(error.to_string()))?;
    restorer.push(&bytes).unwrap();
    Ok(restorer.finish().expect("a snapshot that was saved can be loaded").kept.clone())
}

fn survives_plain_ciborium(value: &Any) -> bool {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).is_ok()
        && ciborium::from_reader(&bytes[..]).is_ok_and(|back: Any| back == *value)
}

#[test]
fn every_value_comes_back_equal_or_is_refused_with_its_reason() {
    let seeds =
        std::env::var("QUORATE_SEEDS").map_or(3000, |it| it.parse().expect("QUORATE_SEEDS is a number"));
    let (mut accepted, mut reasons) = (HashSet::new(), String::new());
    for seed in 0..seeds {
        let value = draw(&mut Rng::new(seed), seed as u32 % 4);
        let survives = survives_plain_ciborium(&value);
        for way in [as_command, as_reply, as_state] {
            match way(&value) {
                Ok(back) => assert_eq!(back, core::slice::from_ref(&value), "seed {seed}"),
                Err(why) => {
                    assert!(!survives && why.contains(", at `"), "seed {seed}: {why}: {value:?}");
                    reasons += &why;
                }
            }
        }
        accepted.extend(survives.then(|| core::mem::discriminant(&value)));
    }
    assert_eq!(accepted.len(), 25, "some variant of `Any` is never accepted");
    for reason in
        ["Some(None)", "come back as another", "unknown field", "invalid type", "did not match any variant"]
    {
        assert!(reasons.contains(reason), "no value is refused with: {reason}");
    }
}

#[test]
fn fast_path_agrees_with_ciborium_on_values_and_damaged_copies() {
    let mut decoded = [0; 4];
    for seed in 0..2000 {
        let (mut rng, mut bytes) = (Rng::new(seed), Vec::new());
        ciborium::into_writer(&draw(&mut rng, seed as u32 % 4), &mut bytes).unwrap();
        for count in &mut decoded {
            *count += usize::from(crate::reference::compare::<Any>(&bytes));
            crate::reference::compare_all(&bytes);
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] ^= 1 << rng.below(8);
        }
    }
    assert!(decoded.iter().all(|count| *count > 20), "{decoded:?}");
}

/// Releases have shown such a type the error of ciborium's own reader, and their logs must replay with the same results.
#[test]
fn type_that_keeps_its_errors_meets_the_end_of_the_input_as_in_ciborium() {
    for array_that_ends_early in [&[0x83][..], &[0x98, 0x44], &[0x83, 0x19, 0x01]] {
        crate::reference::compare_all(array_that_ends_early);
    }
}
