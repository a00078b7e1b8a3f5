#![allow(dead_code, reason = "the skipped fields are never read")]

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::string::ToString;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, RwLock};

use serde::de::IgnoredAny;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::*;
use crate::replica::{Context, StateMachine, View};
use crate::typed::{Model, Typed};

const CATCHING: Supervisor =
    Supervisor::new(|work| catch_unwind(AssertUnwindSafe(work)).err().map(|_| String::new()));

/// Returns why a node refuses to start with values of the type `T` in a map that is still empty.
fn refusal<T: Serialize + DeserializeOwned>() -> String {
    check_state::<BTreeMap<u64, T>>(false, "", Some(CATCHING)).err().unwrap_or_default()
}

#[track_caller]
fn assert_refused<T: Serialize + DeserializeOwned>(text: &str) {
    let refusal = refusal::<T>();
    assert!(refusal.contains(text), "{}: {refusal:?}", type_name::<T>());
}

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Clone, Serialize, Deserialize)] $item)* };
}

/// A type that accepts no made-up value, like a `Uuid`, and that does not pass errors on.
#[derive(Clone, Default, Serialize)]
struct Unwrapping(u8);

impl<'de> Deserialize<'de> for Unwrapping {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Self(u8::deserialize(from).unwrap()))
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct State<T> {
    all: Vec<T>,
}

impl<T: Clone + Serialize + DeserializeOwned + Send + 'static> Model for State<Option<T>> {
    type Command = ();
    type Query = ();
    type Reply = ();

    fn apply(&mut self, _: Context, (): ()) {}
    fn query(&self, _: Context, (): ()) {}
}

/// Saves a state in which `value` follows `before` empty elements.
fn save<T: Clone + Serialize + DeserializeOwned + Send + 'static>(
    before: usize,
    value: T,
) -> Result<(), String> {
    let state = State { all: std::iter::repeat_n(None, before).chain([Some(value)]).collect() };
    assert_eq!(crate::typed::parts::is_saved_in_parts(&state), before > 1 << 20);
    let mut view = Typed::from(state).view();
    while view.read(1 << 20, &mut Vec::new()) {}
    view.take_error().map_or(Ok(()), |it| Err(it.to_string()))
}

#[test]
fn each_attribute_is_refused_beside_each_other_attribute() {
    macro_rules! each {
        ($($attribute:meta => $text:literal,)*) => {$({
            types! {
                struct Plain { a: String, #[$attribute] hash: Option<String> }
                struct Aliased { #[serde(alias = "x", alias = "y")] a: String, #[$attribute] hash: Option<String> }
                #[serde(deny_unknown_fields)]
                struct Sparse {
                    #[serde(default, skip_serializing_if = "Vec::is_empty")] a: Vec<u8>,
                    #[$attribute] hash: Option<String>,
                }
                struct Tuple(String, #[serde(default)] #[$attribute] Option<String>);
                enum Named { Empty, Full { a: String, #[$attribute] hash: Option<String> } }
                enum Unnamed { Empty, Full(String, #[serde(default)] #[$attribute] Option<String>) }
            }
            assert_refused::<Plain>(concat!("`Plain` has ", $text));
            assert_refused::<Aliased>(concat!("`Aliased` has ", $text));
            assert_refused::<Sparse>(concat!("`Sparse` has ", $text));
            assert_refused::<Named>(concat!("`Named` has ", $text));
            assert_refused::<Tuple>("`Tuple` has a field with");
            assert_refused::<Unnamed>("`Unnamed` has a field with");
            assert_eq!(check_state::<Vec<Plain>>(true, "", Some(CATCHING)), Ok(()));
        })*};
    }
    each! {
        serde(skip) => "a field with #[serde(skip)]",
        serde(skip_deserializing) => "a field with #[serde(skip)] or `skip_deserializing`",
        serde(skip_serializing) => "`skip_serializing` on its field `hash`",
    }
}

#[test]
fn skipped_field_is_found_within_each_container() {
    types! {
        #[derive(PartialEq, Eq, PartialOrd, Ord)]
        struct Group { #[serde(with = "serde_bytes")] names: Vec<u8>, #[serde(skip)] count: usize }
        struct Id(u64);
        struct Pair(Id, Group);
        struct Between { before: Unwrapping, group: Group, after: Unwrapping }
        enum Tree<T> { Branch(Box<Tree<T>>), Leaf { weight: u8, content: T }, Twig(String, T) }
    }
    let all = [
        refusal::<VecDeque<Vec<Option<Box<Group>>>>>(),
        refusal::<BTreeMap<Group, u8>>(),
        refusal::<BTreeSet<Reverse<(u64, Group)>>>(),
        refusal::<(String, Id, [Group; 2])>(),
        refusal::<Result<u8, Arc<Group>>>(),
        refusal::<Mutex<RefCell<Group>>>(),
        refusal::<Box<[Group]>>(),
        refusal::<Pair>(),
        refusal::<Between>(),
        refusal::<Tree<Group>>(),
    ];
    assert!(all.iter().all(|it| it.contains("the type `Group`")), "{all:#?}");
    assert_refused::<Between>(", at `[…].group`");
}

#[test]
fn small_fields_are_found_unless_they_are_unread_and_fit_into_padding() {
    types! {
        struct Flag { a: String, #[serde(skip)] b: bool }
        struct Alone { #[serde(skip)] b: u8 }
        struct Reordered { a: u8, b: u64, c: u8, #[serde(skip)] d: u64 }
        struct Padded { a: u64, b: u8, #[serde(default, skip_serializing)] c: bool }
    }
    assert_refused::<Flag>("`Flag`");
    assert_refused::<Alone>("`Alone`");
    assert_refused::<Reordered>("`Reordered`");
    assert_refused::<Padded>("its field `c`");
}

#[test]
fn default_value_is_searched_although_panics_are_not_caught() {
    types! {
        #[derive(Default)] struct Outer(Unwrapping, u8);
        #[derive(Default)] struct Inner { a: Unwrapping, b: Outer, #[serde(skip)] c: Vec<u8> }
    }
    assert!(check_state::<(u8, Inner)>(false, "", None).unwrap_err().contains("`Inner`"));
    assert!(check_state::<Arc<Mutex<u8>>>(true, "", None).unwrap_err().contains("`Mutex`"));
    assert_eq!(check_state::<(Outer, Outer)>(false, "", None), Ok(()));
}

#[test]
fn lock_or_cell_behind_an_arc_is_refused_despite_a_hook() {
    #[derive(Serialize, Deserialize)]
    struct Account {
        name: String,
        history: Vec<Mutex<u64>>,
    }
    #[derive(Serialize, Deserialize)]
    struct Both(Account, Arc<Account>);

    assert_refused::<Arc<Mutex<u64>>>("`Mutex` behind an `Arc`");
    assert_refused::<Option<Arc<RwLock<BTreeMap<u8, u8>>>>>("`RwLock` behind an `Arc`");
    assert_refused::<(u8, Arc<AtomicU64>)>("`Atomic");
    assert_refused::<Arc<[Box<RefCell<u8>>; 1]>>("`RefCell`");
    assert_refused::<Both>("`Mutex` behind an `Arc`, at `[…][…].history[…]`");
    assert!(check_state::<Vec<Arc<Account>>>(true, "", Some(CATCHING)).is_err());

    let parking_lot = "lock_api::mutex::Mutex<parking_lot::raw_mutex::RawMutex, shop::Till>";
    let [own, shared] = [false, true].map(|is_shared| types::content(parking_lot, is_shared));
    assert_eq!((own.name, own.shared_cell, shared.shared_cell), ("shop::Till", None, Some(parking_lot)));
}

#[test]
fn unshared_locks_and_shared_plain_values_are_accepted() {
    #[derive(Serialize, Deserialize)]
    struct Cell(u8);
    #[derive(Serialize, Deserialize)]
    struct Sheet {
        title: Arc<str>,
        cells: Arc<Vec<Cell>>,
        locked: Mutex<Arc<Cell>>,
        borrowed: RefCell<Vec<Arc<[u8]>>>,
        count: AtomicU64,
        marker: PhantomData<Arc<Mutex<u8>>>,
    }
    assert_eq!(refusal::<Sheet>(), "");
}

#[test]
fn padding_attributes_and_conversions_raise_no_alarm() {
    types! {
        #[derive(Default)] #[repr(C, align(32))] #[serde(tag = "type")]
        struct Padded { a: u8, #[serde(alias = "old")] b: u64, c: u8, d: u64, e: u8, f: u64, g: u8 }
        #[derive(Default)] #[repr(C)]
        struct Adapted { a: u8, #[serde(with = "serde_bytes")] b: Vec<u8>, c: u8, d: u64, e: u8 }
        #[derive(Default)] #[repr(u8)]
        enum Tagged { #[default] A, #[serde(alias = "C")] B(u8, u64, u8), #[serde(skip)] Never }
        #[derive(Default)]
        struct Group { names: Vec<String>, #[serde(skip)] count: usize }
        #[derive(Default)] #[serde(from = "Vec<Group>", into = "Vec<Group>")]
        struct Converted(Vec<Group>, usize);
        #[derive(Default)]
        struct Flat { a: u8, #[serde(flatten)] rest: BTreeMap<String, u8> }
        #[derive(Default)]
        struct Trailing(u8, #[serde(default, skip_serializing_if = "Vec::is_empty")] Vec<u8>);
        #[derive(Default)]
        struct Sampled {
            padded: Vec<Adapted>,
            tagged: Tagged,
            trailing: Trailing,
            sparse: Sparse,
            recursive: Option<Box<Sampled>>,
            standard: (core::time::Duration, core::ops::Range<u16>, std::num::Wrapping<u8>, Option<std::net::IpAddr>),
            #[serde(skip)] marker: PhantomData<u64>,
            #[serde(default, skip_serializing)] retired: Option<IgnoredAny>,
            #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<String>,
        }
        #[derive(Default)]
        struct Opaque { a: Converted, #[serde(deserialize_with = "rebuilt")] b: Group, c: Unwrapping, d: Adapted }
        #[derive(Default)]
        struct Unsampled { flat: Flat, trailing: Trailing }
        struct Weighted(u8, #[serde(default = "one", skip_serializing_if = "is_one")] u8);
    }

    /// Leaves its field out while that is empty, and does not tell the serializer.
    #[derive(Clone, Default, Deserialize)]
    struct Sparse {
        note: Option<String>,
    }

    impl Serialize for Sparse {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            let mut fields = to.serialize_struct("Sparse", self.note.iter().len())?;
            if let Some(note) = &self.note {
                fields.serialize_field("note", note)?;
            }
            fields.end()
        }
    }

    impl From<Vec<Group>> for Converted {
        fn from(groups: Vec<Group>) -> Self {
            Self(groups, 1)
        }
    }

    impl From<Converted> for Vec<Group> {
        fn from(converted: Converted) -> Self {
            converted.0
        }
    }

    fn one() -> u8 {
        1
    }

    fn is_one(weight: &u8) -> bool {
        *weight == 1
    }

    fn rebuilt<'de, D: Deserializer<'de>>(from: D) -> Result<Group, D::Error> {
        Ok(Group::deserialize(from).map(|it| Group { count: it.names.len(), ..it }).unwrap())
    }

    assert_eq!([refusal::<Padded>(), refusal::<Sampled>(), refusal::<Opaque>()], ["", "", ""]);
    assert_eq!([refusal::<Unsampled>(), refusal::<Weighted>()], ["", ""]);
    assert_eq!([save(0, Unsampled::default()), save(0, Weighted(0, 1))], [Ok(()), Ok(())]);
    assert_eq!(check_state::<Padded>(false, "", None), Ok(()));
    assert_eq!(save(0, Sampled { tagged: Tagged::B(1, 2, 3), ..Sampled::default() }), Ok(()));
    assert_eq!(save(0, Opaque { a: Converted([Group::default()].into(), 1), ..Opaque::default() }), Ok(()));
}

#[test]
fn field_that_a_conversion_rebuilds_is_accepted() {
    types! {
        #[derive(Default)] #[serde(from = "Stored")]
        struct Indexed { names: Vec<String>, #[serde(skip)] count: usize }
        struct Stored { names: Vec<String> }
    }

    impl From<Stored> for Indexed {
        fn from(Stored { names }: Stored) -> Self {
            Self { count: names.len(), names }
        }
    }
    assert_eq!((refusal::<Indexed>(), save(0, Indexed::default())), (String::new(), Ok(())));
}

#[test]
fn snapshot_fails_for_what_only_real_values_show() {
    types! {
        struct User { #[serde(with = "serde_bytes")] id: Vec<u8>, #[serde(skip_serializing)] hash: Option<String> }
        #[serde(tag = "kind")]
        enum Job { Count { total: Arc<Mutex<u64>> } }
    }
    assert_eq!([refusal::<User>(), refusal::<Job>()], ["", ""]);
    for before in [0, 1_100_000] {
        let why = save(before, User { id: [1].into(), hash: Some("secret".into()) }).unwrap_err();
        let expected = "`User` has `skip_serializing` on its field `hash`; use #[serde(default)] and restart all nodes together, or \
                        rebuild the field in `after_load`, at `all[…][…]`";
        assert!(why.ends_with(expected), "{why}");
    }
    let why = save(0, Job::Count { total: Arc::default() }).unwrap_err();
    assert!(why.contains("`Mutex` behind an `Arc`; keep the plain value"), "{why}");
}

#[test]
fn struct_whose_deserialize_unwraps_errors_is_saved() {
    types! { struct Stored { name: String, age: Option<u8> } }
    #[derive(Clone, Serialize)]
    struct User {
        name: String,
        age: Option<u8>,
    }
    impl<'de> Deserialize<'de> for User {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            let Stored { name, age } = Stored::deserialize(from).unwrap();
            Ok(Self { name, age })
        }
    }
    assert_eq!(save(0, User { name: "ann".into(), age: None }), Ok(()));
}

#[test]
fn enum_with_a_tag_and_a_content_is_no_struct() {
    types! {
        #[serde(tag = "t", content = "c")]
        enum Job { Idle, Mail { to: String, subject: String, text: String } }
        #[serde(tag = "t", content = "c", deny_unknown_fields)]
        enum Strict { Idle, Wide([u64; 20]) }
    }
    assert_eq!([refusal::<Job>(), refusal::<Strict>()], ["", ""]);
    assert_eq!([save(0, Job::Idle), save(0, Strict::Idle)], [Ok(()), Ok(())]);
}
