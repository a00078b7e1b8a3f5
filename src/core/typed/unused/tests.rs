//! Tests of the rule for fields. In each, an old and a new build exchange commands, snapshots and fingerprints.
#![allow(clippy::disallowed_types, reason = "users keep hash tables in their states")]

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::marks;
use crate::raft::{CLUSTER_VERSION, Version};
use crate::replica::{Context, View};
use crate::typed::builds::{fingerprint, program};
use crate::typed::snapshot::Rules;
use crate::typed::{Feed, decode_checked, encode_checked, parts};

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)] $item)* };
}

trait Value: Debug + Clone + PartialEq + Serialize + DeserializeOwned + Send + 'static {}
impl<T: Debug + Clone + PartialEq + Serialize + DeserializeOwned + Send + 'static> Value for T {}

/// Makes any value a state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct State<T> {
    value: Option<T>,
}

impl<T> Default for State<T> {
    fn default() -> Self {
        Self { value: None }
    }
}

fn saved_and_loaded<W: Value, R: Value + Default>(state: &W) -> Result<R, String> {
    let (mut writer, mut bytes) = (parts::Writer::new(state, false), Vec::new());
    while writer.read(1 << 20, &mut bytes) {}
    assert!(writer.take_error().is_none());
    parts::load(bytes, Rules::Strict).map(|it| it.1).map_err(|it| it.to_string())
}

/// Passes `value` to the build that has the type `R`, as a command and as a snapshot. Both must have the same verdict, and the
/// fingerprints must agree with it.
fn pass<W: Value, R: Value>(value: &W) -> Result<R, String> {
    let bytes = encode_checked(value).unwrap();
    let read = decode_checked::<R>(&bytes);
    let loaded = saved_and_loaded::<_, State<R>>(&State { value: Some(value.clone()) });
    assert_eq!(read.as_ref().ok(), loaded.as_ref().ok().and_then(|it| it.value.as_ref()), "{loaded:?}");
    if let Ok(without_check) = ciborium::from_reader::<R, _>(&*bytes) {
        assert_eq!(agree(value, &without_check), read.is_ok(), "{read:?}");
    }
    read
}

fn agree(one: &impl Value, other: &impl Value) -> bool {
    let (one, other) = (fingerprint(one), fingerprint(other));
    assert_eq!(one.agrees_with(&other), other.agrees_with(&one));
    one.agrees_with(&other)
}

/// Rolls `old` out and back, and returns it as the new build has it.
fn roll<Old: Value, New: Value>(old: &Old) -> New {
    let new = pass::<_, New>(old).unwrap();
    assert_eq!(pass::<_, Old>(&new).as_ref(), Ok(old));
    new
}

/// Expects that the old build refuses `new` after a `change`, and names `field`.
#[track_caller]
fn refuses<Old: Value, New: Value>(new: &New, field: &str, change: impl FnOnce(&mut New)) {
    let mut changed = new.clone();
    change(&mut changed);
    let why = pass::<_, Old>(&changed).unwrap_err();
    assert!(why.contains("unknown field") && why.contains(field), "{why}");
}

const fn three() -> u32 {
    3
}

types! {
    #[derive(Default)]
    struct Shop1 { users: BTreeMap<String, User1>, limit: u32 }
    #[derive(Default, Eq, Hash)]
    struct User1 { cents: u64 }

    #[serde(default)]
    struct Shop2 { mode: Mode, users: BTreeMap<String, User2>, limit: u32, feed: Feed<String>, roles: HashSet<u8> }
    #[derive(Eq, Hash)]
    struct User2 { #[serde(default = "three")] retries: u32, cents: u64 }
    enum Mode { Open, Closed }
}

impl Default for Shop2 {
    fn default() -> Self {
        Self {
            mode: Mode::Open,
            users: BTreeMap::new(),
            limit: 10,
            feed: Feed::default(),
            roles: (0..20).collect(),
        }
    }
}

fn shop(users: u64) -> Shop1 {
    Shop1 { users: (0..users).map(|cents| (format!("user {cents}"), User1 { cents })).collect(), limit: 10 }
}

#[test]
fn new_fields_roll_out_and_back_until_they_are_used() {
    let new: Shop2 = roll(&shop(3));
    refuses::<Shop1, _>(&new, "mode", |it| it.mode = Mode::Closed);
    refuses::<Shop1, _>(&new, "feed", |it| _ = it.feed.push(Context::at(5, 0), "x".into()));
    refuses::<Shop1, _>(&new, "roles", |it| it.roles.clear());
    refuses::<Shop1, _>(&new, "retries", |it| it.users.get_mut("user 2").unwrap().retries = 0);
}

#[test]
fn shared_fields_are_compared_with_their_places() {
    let (old, new) = (shop(3), roll::<_, Shop2>(&shop(3)));
    let differing_field = |change: fn(&mut Shop2)| {
        let mut changed = new.clone();
        change(&mut changed);
        assert!(!agree(&old, &changed) && !agree(&new, &changed));
        fingerprint(&changed).differing_field(&fingerprint(&old)).unwrap()
    };
    assert_eq!(
        differing_field(|it| it.users.values_mut().for_each(|it| it.cents = 2 - it.cents)),
        "users.cents"
    );
    assert_eq!(differing_field(|it| _ = it.users.remove("user 0")), "users");
    assert_eq!(differing_field(|it| it.limit = 0), "limit");
    assert_eq!(differing_field(|it| it.mode = Mode::Closed), "mode");

    let list = |cents: [u64; 2]| Vec::from(cents.map(|cents| User1 { cents }));
    assert!(!agree(&list([2, 1]), &roll::<_, Vec<User2>>(&list([1, 2]))));
}

#[test]
fn large_state_rolls_out_and_back_in_parts() {
    let old = shop(80_000);
    let mut new: Shop2 = saved_and_loaded(&old).unwrap();
    assert!(agree(&old, &new));
    assert!(saved_and_loaded::<_, Shop1>(&new).unwrap() == old);
    new.users.get_mut("user 79999").unwrap().retries = 4;
    assert!(saved_and_loaded::<_, Shop1>(&new).unwrap_err().contains("retries") && !agree(&old, &new));
}

#[test]
fn later_change_of_a_default_changes_no_stored_value() {
    types! { struct User3 { #[serde(default)] retries: u32, cents: u64 } }
    let stored = User2 { retries: 3, cents: 1 };
    assert_eq!(pass(&stored), Ok(User3 { retries: 3, cents: 1 }));
}

#[test]
fn default_that_is_drawn_is_never_unused() {
    fn next() -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        NEXT.fetch_add(1, Ordering::Relaxed)
    }
    types! { struct Drawn { cents: u64, #[serde(default = "next")] id: u64 } }
    let drawn: Drawn = decode_checked(&encode_checked(&User1 { cents: 1 }).unwrap()).unwrap();
    assert!(!agree(&User1 { cents: 1 }, &drawn));
    refuses::<User1, _>(&drawn, "id", |_| ());
}

#[test]
fn fields_are_added_within_every_kind_of_container() {
    types! {
        enum Kinds<U: Eq + std::hash::Hash> {
            Set(HashSet<U>), Map(HashMap<u8, Option<Box<U>>>), Pair(u8, (U, [U; 2])), Named { user: U }, Empty {},
        }
    }
    let user = |cents| User1 { cents };
    let old = vec![
        Kinds::Set((0..20).map(user).collect()),
        Kinds::Map((0..20).map(|it| (it, (it > 3).then(|| user(it.into()).into()))).collect()),
        Kinds::Pair(1, (user(2), [user(3), user(4)])),
        Kinds::Named { user: user(0) },
        Kinds::Empty {},
    ];
    let new: Vec<Kinds<User2>> = roll(&old);
    refuses::<Vec<Kinds<User1>>, _>(&new, "retries", |it| {
        it[3] = Kinds::Named { user: User2 { retries: 4, cents: 0 } }
    });
}

#[test]
fn fields_are_added_to_types_that_serde_buffers() {
    types! {
        #[serde(tag = "op")]
        enum Tagged1 { Pay { cents: u64, fee: u32 }, Refund { cents: u64 } }
        #[serde(tag = "op")]
        enum Tagged2 { Pay { cents: u64, fee: u32 }, Refund { cents: u64, #[serde(default = "three")] fee: u32 } }
        #[serde(tag = "t", content = "c")]
        enum Adjacent<U> { User(U) }
        #[serde(untagged)]
        enum Untagged<U> { Number(u8), User(U) }
        struct Flat<U> { id: u8, #[serde(flatten)] user: U }
        struct Beside<U> { flat: Flat<User1>, user: U }
    }
    let new: Vec<Tagged2> = roll(&vec![Tagged1::Pay { cents: 1, fee: 3 }, Tagged1::Refund { cents: 2 }]);
    refuses::<Vec<Tagged1>, _>(&new, "fee", |it| it[1] = Tagged2::Refund { cents: 2, fee: 4 });

    let (user, used) = (User1 { cents: 1 }, User2 { retries: 0, cents: 1 });
    let new: Adjacent<User2> = roll(&Adjacent::User(user.clone()));
    refuses::<Adjacent<User1>, _>(&new, "retries", |it| *it = Adjacent::User(used.clone()));
    let new: Untagged<User2> = roll(&Untagged::User(user.clone()));
    refuses::<Untagged<User1>, _>(&new, "retries", |it| *it = Untagged::User(used.clone()));
    let flat = Flat { id: 1, user: user.clone() };
    let new: Flat<User2> = roll(&flat);
    refuses::<Flat<User1>, _>(&new, "retries", |it| it.user.retries = 0);
    let new: Beside<User2> = roll(&Beside { flat, user });
    refuses::<Beside<User1>, _>(&new, "retries", |it| it.user.retries = 0);
}

#[test]
fn build_that_denies_unknown_fields_skips_an_unused_field() {
    types! { #[serde(deny_unknown_fields)] struct Strict { cents: u64 } }
    refuses::<Strict, _>(&roll::<_, User2>(&Strict { cents: 1 }), "retries", |it| it.retries = 4);
}

#[test]
fn fields_are_added_to_variants_that_do_not_list_their_fields() {
    types! {
        #[serde(tag = "t", content = "c")]
        enum Job1 { Mail { to: u8 }, Hook { retries: u32 } }
        #[serde(tag = "t", content = "c")]
        enum Job2 { Mail { to: u8, #[serde(default = "three")] retries: u32, cc: Option<u8> }, Hook { retries: u32 } }
        #[serde(tag = "op", deny_unknown_fields)]
        enum Strict1 { Pay { cents: u64 } }
        #[serde(tag = "op", deny_unknown_fields)]
        enum Strict2 { Pay { cents: u64, #[serde(default = "three")] retries: u32 } }
    }
    let new: Vec<Job2> = roll(&vec![Job1::Mail { to: 1 }, Job1::Hook { retries: 3 }]);
    refuses::<Vec<Job1>, _>(&new, "cc", |it| it[0] = Job2::Mail { to: 1, retries: 3, cc: Some(0) });
    refuses::<Vec<Job1>, _>(&new, "retries", |it| it.push(Job2::Mail { to: 1, retries: 0, cc: None }));
    let new: Strict2 = roll(&Strict1::Pay { cents: 1 });
    refuses::<Strict1, _>(&new, "retries", |it| *it = Strict2::Pay { cents: 1, retries: 4 });
}

#[test]
fn recursive_type_has_a_fixed_number_of_paths() {
    types! { struct Tree<U> { user: U, left: Option<Box<Tree<U>>>, right: BTreeMap<u8, Tree<U>> } }
    fn tree(depth: u64) -> Tree<User1> {
        let child = depth.checked_sub(1).map(tree);
        Tree {
            user: User1 { cents: depth },
            left: child.clone().map(Box::new),
            right: (0..).zip(child).collect(),
        }
    }
    let mut new: Tree<User2> = roll(&tree(6));
    assert_eq!(fingerprint(&new).fields.len(), 6);
    new.left.as_mut().unwrap().user.cents += 1;
    new.right.get_mut(&0).unwrap().user.cents -= 1;
    assert!(!agree(&tree(6), &new));
}

#[test]
fn other_changes_of_types_go_along_with_a_new_field() {
    types! {
        struct Old { kind: String, size: u8, tags: Vec<u8>, notes: Vec<String> }
        struct New {
            kind: Mode, size: Option<u64>, tags: BTreeSet<u8>,
            #[serde(default, skip_serializing_if = "Vec::is_empty")] notes: Vec<String>,
            #[serde(default = "three")] retries: u32,
        }
    }
    let old = Old { kind: "Open".into(), size: 7, tags: vec![2, 1], notes: Vec::new() };
    assert!(pass::<_, New>(&old).is_ok());
}

/// The conversion panics if an order has no user, as in a sample with fewer users, or without the field `admin`.
#[test]
fn conversion_that_panics_on_a_sample_ends_nothing() {
    types! {
        #[serde(from = "Stored<U>")]
        struct Indexed<U> { users: BTreeMap<u64, U>, orders: Vec<u64>, admin: Option<u64> }
        struct Stored<U> { users: BTreeMap<u64, U>, orders: Vec<u64>, admin: Option<u64> }
    }
    impl<U> From<Stored<U>> for Indexed<U> {
        fn from(Stored { users, orders, admin }: Stored<U>) -> Self {
            assert!(admin.is_some() && orders.iter().all(|it| users.contains_key(it)));
            Self { users, orders, admin }
        }
    }
    let users = (0..3_000).map(|cents| (cents, User1 { cents })).collect();
    roll::<_, Indexed<User2>>(&Indexed { users, orders: vec![2_999], admin: Some(1) });
}

#[test]
fn other_decoders_read_marked_values() {
    let bytes = encode_checked(&User2 { retries: 3, cents: 1 }).unwrap();
    assert_eq!(&bytes[..], b"\xa2\x79\x00\x07retries\x03\x65cents\x01");
    assert_eq!(ciborium::from_reader(&*bytes).ok(), Some(User2 { retries: 3, cents: 1 }));
}

/// A voter that can read the one may not be able to read the other.
#[test]
fn unused_and_used_field_have_other_demands_and_skeletons() {
    let program = program::<User2, (), ()>();
    let [unused, used] = [3, 4].map(|retries| encode_checked(&User2 { retries, cents: 1 }).unwrap());
    let unmarked = marks::unmarked(&unused, |_| false);
    let demands = |bytes| (program.demands)(bytes, Version::new(CLUSTER_VERSION, 0)).unwrap().all;
    for other in [&*used, &unmarked] {
        assert!(demands(other).iter().any(|it| !demands(&unused).contains(it)));
        let skeleton = |bytes| (program.skeleton)(bytes, &Default::default());
        assert_ne!(skeleton(other), skeleton(&unused));
    }
}

#[test]
fn command_has_a_form_for_each_set_of_its_unused_fields() {
    types! { struct Pay { memo: Option<u8>, cents: u8, note: Option<u8> } }
    let mut forms = Vec::new();
    marks::each_form(&encode_checked(&Pay { memo: None, cents: 1, note: None }).unwrap(), &mut |form| {
        forms.push(Vec::from_iter(
            ciborium::from_reader::<BTreeMap<String, Option<u8>>, _>(form).unwrap().into_keys(),
        ));
        assert!(!marks::may_have_marks(form));
        false
    });
    assert_eq!(
        forms[..4],
        [&["cents", "memo", "note"][..], &["cents"], &["cents", "memo"], &["cents", "note"]]
    );
}

#[test]
fn malformed_bytes_stay_as_they_are() {
    let bytes = encode_checked(&vec![Shop2::default()]).unwrap();
    for len in 0..bytes.len() {
        assert_eq!(*marks::unmarked(&bytes[..len], |_| true), bytes[..len]);
        assert!(decode_checked::<Vec<Shop1>>(&bytes[..len]).is_err());
    }
}
