#![allow(clippy::disallowed_types, reason = "users keep hash tables in their states")]

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::Cell;
use core::fmt::Debug;
use std::collections::{HashMap, HashSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::probe::{Form, find};
use super::*;
use crate::replica::{RestoreError, View};
use crate::typed::builds::{fingerprint, fingerprint_of_pair};
use crate::typed::snapshot::{self, Rules};

/// The number of values of 1,000 bytes that make a state large.
const MANY: usize = 1_500;

trait State: Clone + Serialize + DeserializeOwned + Send + 'static {}

impl<T: Clone + Serialize + DeserializeOwned + Send + 'static> State for T {}

fn text(number: usize) -> String {
    alloc::format!("{number:01000}")
}

fn map<V, C: FromIterator<(String, V)>>(value: impl Fn(usize) -> V) -> C {
    (0..MANY).map(|number| (alloc::format!("k{number:04}"), value(number))).collect()
}

fn drain(mut view: impl View, target: usize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while view.read(target, &mut bytes) {}
    view.take_error().map_or(Ok(bytes), |error| Err(error.to_string()))
}

fn save<M: State>(model: &M) -> Result<Vec<u8>, String> {
    drain(Writer::new(model, false), 50_000)
}

/// Saves `model` as the released builds do.
fn save_whole<M: State>(model: &M) -> Result<Vec<u8>, String> {
    drain(snapshot::Writer::new((1u32, model.clone()), Rules::Strict), usize::MAX)
}

#[track_caller]
fn assert_round_trip<M: State + Default + PartialEq>(model: &M) {
    let bytes = save(model).expect("it is saved");
    assert!(bytes.len() as u64 > LONG && Ok(&bytes) == save_whole(model).as_ref(), "the bytes differ");
    assert!(load::<M>(bytes, Rules::Strict).is_ok_and(|(format, loaded)| format == 1 && loaded == *model));
    assert_eq!(fingerprint_of_pair(1, model), fingerprint(&(1u32, model.clone())));
}

std::thread_local! {
    /// The number of `Counted` values that exist, the most that have existed, and the number that were encoded.
    static COUNTS: Cell<[usize; 3]> = const { Cell::new([0; 3]) };
}

#[derive(PartialEq, Deserialize)]
#[serde(from = "String")]
struct Counted(String);

impl From<String> for Counted {
    fn from(text: String) -> Self {
        let [alive, most, encoded] = COUNTS.get();
        COUNTS.set([alive + 1, most.max(alive + 1), encoded]);
        Self(text)
    }
}

impl Clone for Counted {
    fn clone(&self) -> Self {
        self.0.clone().into()
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let [alive, most, encoded] = COUNTS.get();
        COUNTS.set([alive - 1, most, encoded]);
    }
}

impl Serialize for Counted {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let [alive, most, encoded] = COUNTS.get();
        COUNTS.set([alive, most, encoded + 1]);
        serializer.serialize_newtype_struct("Counted", &self.0)
    }
}

#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
struct Store<C> {
    next_id: u64,
    values: C,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    log: Vec<u32>,
}

fn store<C>(values: C) -> Store<C> {
    Store { next_id: 7, values, log: alloc::vec![1, 2, 3] }
}

type Plain<V> = Store<BTreeMap<String, V>>;

/// Stands for a persistent map, whose clone is as cheap.
type Shared<V> = Store<Arc<BTreeMap<String, V>>>;

fn both<V: Clone>(value: impl Fn(usize) -> V) -> (Plain<V>, Shared<V>) {
    (store(map(&value)), store(Arc::new(map(&value))))
}

#[test]
fn saving_and_loading_hold_no_second_copy_of_the_values() {
    fn check<M: State + Default>(make: impl Fn() -> M) {
        COUNTS.set([0; 3]);
        let model = make();
        let bytes = save(&model).expect("it is saved");
        drop(model);
        load::<M>(bytes, Rules::Strict).expect("it is loaded");
        assert!(COUNTS.get()[1] < MANY + MANY / 10, "{} values at once", COUNTS.get()[1]);
    }
    check(|| store(map::<_, BTreeMap<_, _>>(|it| Counted::from(text(it)))));
    check(|| store(Arc::new(map::<_, BTreeMap<_, _>>(|it| Counted::from(text(it))))));
}

#[test]
fn cheap_clone_is_encoded_later_and_only_as_far_as_it_is_read() {
    let model = store(Arc::new(Vec::from_iter((0..4 * MANY).map(|it| Counted::from(text(it))))));
    // The first use of a type in a process takes one more walk, which learns its defaults.
    fingerprint_of_pair(1, &model);
    COUNTS.set([COUNTS.get()[0], COUNTS.get()[1], 0]);
    let mut view = Writer::new(&model, false);
    assert!(COUNTS.get()[2] < 50, "only samples are looked at");
    let mut bytes = Vec::new();
    while bytes.len() < 1_000 && view.read(1_000, &mut bytes) {}
    // One walk looks for a `Some(None)`. Then an element is serialized twice, for its shape and for its bytes.
    assert!(COUNTS.get()[2] < 4 * MANY + 2 * MANY);
}

#[test]
fn node_takes_the_smaller_copy() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Mixed<A>(Store<(A,)>);
    let (plain, shared) = both(text);
    assert!(is_costly_to_clone(&plain) && !is_costly_to_clone(&shared));
    assert!(!is_costly_to_clone(&store(BTreeMap::from([(1, text(1))]))), "it is small");
    assert!(!is_costly_to_clone(&both(|it| Arc::<str>::from(text(it))).0), "its values are shared");
    assert!(!is_costly_to_clone(&store(alloc::vec![200u8; 2 << 20])), "each byte takes two");
    assert!(is_costly_to_clone(&store(BTreeMap::from([(1, plain.values.clone())]))), "one large element");
    assert!(!is_costly_to_clone(&store(BTreeMap::from([(1, shared.values.clone())]))));
    let large_skeleton = Store { next_id: 1, values: Mixed(store((shared,))), log: alloc::vec![1; 1 << 19] };
    assert!(!is_costly_to_clone(&large_skeleton));
}

#[test]
fn encoding_is_given_up_if_the_later_values_are_far_larger() {
    let large: Arc<str> = text(0).repeat(10).into();
    let model = both(|it| (text(it), (it > 100).then(|| Arc::clone(&large)))).0;
    assert!(is_costly_to_clone(&model));
    assert!(Writer::new(&model, false).fingerprint().is_some(), "only a clone has one");
}

#[test]
fn parts_give_the_bytes_of_the_whole_state() {
    #[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
    struct Newtype(BTreeMap<String, String>);
    #[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
    struct Marker {}
    #[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    struct Several {
        first_part: Store<Newtype>,
        empty: HashSet<u8>,
        marker: Marker,
        option: Option<(f64, char, u128)>,
        list: Arc<Vec<String>>,
    }
    let (plain, shared) = both(text);
    assert_round_trip(&plain);
    assert_round_trip(&shared);
    assert_round_trip(&Store { log: Vec::new(), ..plain.clone() });
    assert_round_trip(&Newtype(plain.values.clone()));
    assert_round_trip(&plain.values);
    assert_round_trip(&store(map::<_, HashMap<_, _>>(text)));
    assert_round_trip(&store(Arc::new(map::<_, HashMap<_, _>>(text))));
    for len in [0, 5 * MANY] {
        let list = Arc::new((0..len).map(text).collect());
        let (first_part, option) = (store(Newtype(plain.values.clone())), Some((0.5, 'ß', u128::MAX)));
        let several = Several { first_part, empty: HashSet::new(), marker: Marker {}, option, list };
        assert_eq!(is_costly_to_clone(&several), len == 0);
        assert_round_trip(&several);
    }
}

#[test]
fn chunks_may_have_any_length() {
    let model = both(text).0;
    for target in [0, 7, usize::MAX] {
        assert_eq!(drain(Writer::new(&model, false), target), save_whole(&model));
    }
}

/// A state whose own code would panic on a part.
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(from = "Raw")]
struct Indexed {
    order: Vec<String>,
    items: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Raw {
    order: Vec<String>,
    items: BTreeMap<String, String>,
}

impl From<Raw> for Indexed {
    fn from(Raw { order, items }: Raw) -> Self {
        assert!(order.len() == MANY && items.len() == MANY, "it has seen a part");
        Self { order, items }
    }
}

#[test]
fn only_collections_that_no_code_of_the_user_sees_are_holes() {
    #[derive(Deserialize)]
    #[serde(remote = "Self")]
    #[allow(dead_code)]
    struct Validated {
        list: Vec<u8>,
    }
    impl<'de> Deserialize<'de> for Validated {
        fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            Self::deserialize(deserializer)
        }
    }
    #[derive(Deserialize)]
    #[allow(dead_code)]
    struct Adapted(#[serde(deserialize_with = "Vec::deserialize")] Vec<u8>);
    #[derive(Deserialize)]
    #[allow(dead_code)]
    struct All {
        #[serde(alias = "old")]
        plain: Vec<u8>,
        #[serde(deserialize_with = "Vec::deserialize")]
        with: Vec<u8>,
        adapted: Adapted,
        indexed: Indexed,
        validated: Validated,
        boxed: alloc::boxed::Box<Raw>,
        nested: Raw,
    }
    let form = |path: &str| find::<All>(&Vec::from_iter(path.split('.'))).map(|it| it.0);
    for hole in ["plain", "old", "nested.items"] {
        assert_eq!(form(hole), Some(Form::Collection), "{hole}");
    }
    assert_eq!(form("nested"), Some(Form::Struct));
    for other in
        ["with", "adapted", "indexed", "indexed.items", "validated.list", "boxed.items", "plain.x", "new"]
    {
        assert_eq!(form(other), None, "{other}");
    }
    let items: BTreeMap<_, _> = map(text);
    let indexed = Indexed { order: items.keys().cloned().collect(), items };
    assert_round_trip(&indexed);
    assert_round_trip(&store(indexed));
}

#[test]
fn collection_that_is_built_for_each_serialization_loses_no_element() {
    #[derive(Default, Clone, PartialEq, Deserialize)]
    struct Rebuilt {
        values: Arc<HashMap<String, String>>,
    }
    impl Serialize for Rebuilt {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            use serde::ser::SerializeStruct;
            let reordered: HashMap<_, _> = self.values.iter().map(|(k, v)| (k.clone(), v.clone())).collect();
            let mut fields = serializer.serialize_struct("Rebuilt", 1)?;
            fields.serialize_field("values", &Arc::new(reordered))?;
            fields.end()
        }
    }
    let model = Rebuilt { values: Arc::new(map(text)) };
    assert!(load::<Rebuilt>(save(&model).expect("it is saved"), Rules::Strict).is_ok_and(|it| it.1 == model));
}

/// Returns the error for a state in which the value 1,234 is `bad`, in a map of each kind and in a list.
fn errors<V: State + Sync + Debug>(good: V, bad: V) -> [String; 3] {
    let value = |it| (text(it), if it == 1_234 { bad.clone() } else { good.clone() });
    let (plain, shared) = both(value);
    assert!(save(&both(|it| (text(it), good.clone())).0).is_ok(), "a false alarm for {good:?}");
    [save(&plain), save(&shared), save(&store(Vec::from_iter((0..MANY).map(value))))]
        .map(|it| it.expect_err("it is refused"))
}

#[test]
fn every_value_is_checked_and_named() {
    #[derive(Debug, Clone, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Guessed {
        Wide(u64),
        Narrow(u8),
    }
    #[derive(Debug, Clone, Serialize, Deserialize)]
    struct NoDefault {
        #[serde(skip_serializing_if = "String::is_empty")]
        name: String,
    }
    #[derive(Debug, Clone, Serialize, Deserialize)]
    struct Deep(Vec<Deep>);
    let deep = (0..300).fold(Deep(Vec::new()), |inner, _| Deep(alloc::vec![inner]));
    let cases = [
        ("would come back as another", errors(Guessed::Wide(1), Guessed::Narrow(1))),
        ("missing field `name`", errors(NoDefault { name: "a".into() }, NoDefault { name: String::new() })),
        ("256 levels", errors(Deep(Vec::new()), deep)),
    ];
    for (why, errors) in cases {
        for (error, place) in errors.iter().zip(["`values[…]", "`values[…]", "`values[1234]"]) {
            assert!(error.contains(why) && error.contains(place), "{error}");
        }
    }
}

#[test]
fn skeleton_is_checked_as_in_a_small_state() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Settings {
        #[serde(default = "highest", skip_serializing_if = "is_zero")]
        limit: u8,
        data: Plain<String>,
    }
    fn highest() -> u8 {
        u8::MAX
    }
    fn is_zero(number: &u8) -> bool {
        *number == 0
    }
    let model = Settings { limit: 0, data: both(text).0 };
    assert!(save(&model).is_err() && save(&model) == save_whole(&model));
}

#[test]
fn null_within_a_some_is_stored_from_cluster_version_11_on() {
    #[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
    struct Profile {
        deep: Option<Option<Option<()>>>,
        #[serde(flatten)]
        more: BTreeMap<String, Option<Option<u8>>>,
    }
    let deep = [None, Some(None), Some(Some(None)), Some(Some(Some(())))];
    let more = || BTreeMap::from([("a".into(), Some(None)), ("b".into(), Some(Some(1))), ("c".into(), None)]);
    let (plain, shared) = both(|it| (text(it), Profile { deep: deep[it % 4], more: more() }));
    assert_round_trip(&plain);
    assert_round_trip(&shared);
    assert_round_trip(&store((Some(None::<u8>), "x".repeat(2 << 20))));
}

#[test]
fn type_that_reads_a_null_as_some_none_keeps_its_plain_bytes() {
    #[derive(Clone, PartialEq, Serialize, Deserialize)]
    struct Patch {
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        age: Option<Option<u8>>,
    }
    fn present<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Option<Option<u8>>, D::Error> {
        Option::deserialize(input).map(Some)
    }
    let model = both(|it| (text(it), Patch { age: [None, Some(None)][it % 2] })).0;
    assert_round_trip(&model);
    let mut plain = Vec::new();
    ciborium::into_writer(&(1u32, &model), &mut plain).unwrap();
    assert!(save(&model).unwrap().starts_with(&plain));
}

#[test]
fn own_serde_code_sees_only_what_the_state_has_had() {
    #[derive(Default, Clone, PartialEq, Serialize)]
    struct Price(u64);
    impl<'de> Deserialize<'de> for Price {
        fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
            Ok(Self(u64::deserialize(input).expect("a price is a number")))
        }
    }
    #[derive(Default, Clone, PartialEq, Deserialize)]
    struct Ranking {
        count: usize,
        names: Vec<String>,
    }
    impl Serialize for Ranking {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            use serde::ser::SerializeStruct;
            assert_eq!(self.count, self.names.len());
            let mut fields = serializer.serialize_struct("Ranking", 2)?;
            fields.serialize_field("count", &self.count)?;
            fields.serialize_field("names", &self.names)?;
            fields.end()
        }
    }
    let ranking = |count| Ranking { count, names: (0..count).map(text).collect() };
    assert_round_trip(&ranking(MANY));
    assert_round_trip(&store(ranking(MANY)));

    #[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
    struct Shop {
        price: Price,
        ranking: Ranking,
        values: BTreeMap<String, String>,
    }
    let shop = Shop { price: Price(5), ranking: ranking(3), values: map(text) };
    assert!(is_costly_to_clone(&shop), "the map is still taken apart");
    assert_round_trip(&shop);
}

#[test]
fn loading_refuses_what_the_check_of_the_whole_state_refuses() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Old {
        User { name: String },
    }
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum New {
        User {
            name: String,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            age: Option<u8>,
        },
    }
    let mut bytes =
        save(&both(|it| New::User { name: text(it), age: (it == 1_234).then_some(9) }).0).expect("saved");
    let error = load::<Plain<Old>>(bytes.clone(), Rules::Strict).err().expect("it is refused").to_string();
    assert!(error.ends_with("unknown field, at `[…][…].age`"), "{error}");
    assert!(load::<Plain<Old>>(bytes.clone(), Rules::Plain).is_ok(), "as before cluster version 9");
    assert!(matches!(
        load::<Store<Vec<u8>>>(bytes.clone(), Rules::Strict),
        Err(RestoreError::Incompatible(_))
    ));
    bytes[LONG as usize] ^= 1;
    assert!(matches!(load::<Plain<New>>(bytes, Rules::Strict), Err(RestoreError::Malformed(_))));
}

#[test]
fn struct_that_is_left_out_of_a_part_is_no_false_alarm() {
    #[derive(Clone, PartialEq, Serialize, Deserialize)]
    struct Detail {
        text: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<u8>,
    }
    #[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Orders {
        status: BTreeMap<String, u8>,
        detail: BTreeMap<String, Detail>,
    }
    #[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
    struct Shop {
        #[serde(default, skip_serializing_if = "has_no_status")]
        orders: Orders,
    }
    fn has_no_status(orders: &Orders) -> bool {
        orders.status.is_empty()
    }
    let orders = Orders { status: map(|_| 1), detail: map(|it| Detail { text: text(it), note: None }) };
    assert_round_trip(&Shop { orders });
}

#[test]
fn keys_that_become_equal_are_refused_across_batches() {
    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(from = "String")]
    struct Lower(String);
    impl From<String> for Lower {
        fn from(name: String) -> Self {
            Self(name.to_lowercase())
        }
    }
    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        User { name: String },
    }
    let user = |it| (Lower(alloc::format!("k{it:04}")), Tagged::User { name: text(it) });
    let mut users = BTreeMap::from_iter((0..MANY).map(user));
    let set = |users: &BTreeMap<_, _>| store(alloc::collections::BTreeSet::from_iter(users.clone()));
    assert!(save(&store(users.clone())).is_ok() && save(&set(&users)).is_ok());
    assert!(save(&store(alloc::vec![user(1); MANY])).is_ok(), "a list may have equal elements");
    users.insert(Lower("K1234".into()), user(1_234).1);
    for result in [save(&store(users.clone())), save(&set(&users)), save(&store(Arc::new(users)))] {
        assert!(result.is_err_and(|it| it.contains("come back as one") && it.ends_with("at `values`")));
    }
}

#[test]
fn serialize_of_the_user_never_sees_an_error() {
    #[derive(Default, Clone, PartialEq, Deserialize)]
    struct Wrapped<const IS_NEWTYPE: bool>(Vec<String>);
    impl<const IS_NEWTYPE: bool> Serialize for Wrapped<IS_NEWTYPE> {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let result = if IS_NEWTYPE {
                serializer.serialize_newtype_struct("Wrapped", &self.0)
            } else {
                serializer.collect_seq(&self.0)
            };
            Ok(result.expect("a list of strings can be serialized"))
        }
    }
    let list = Vec::from_iter((0..MANY).map(text));
    assert_round_trip(&Wrapped::<true>(list.clone()));
    assert_round_trip(&Wrapped::<false>(list));
}
