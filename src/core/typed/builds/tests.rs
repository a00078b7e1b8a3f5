//! Tests of what counts as the same state, the same demands and the same program.
#![allow(clippy::disallowed_types, reason = "users keep hash tables in their states")]

use std::collections::{BTreeMap, BinaryHeap, HashMap, HashSet, LinkedList, VecDeque};

use serde::{Deserialize, Serialize, Serializer};

use super::*;
use crate::raft::Version;
use crate::rng::Rng;
use crate::typed::{decode_checked, encode_checked};

const NEWEST: Version = Version::new(crate::raft::CLUSTER_VERSION, 0);

fn agree(one: impl Serialize, other: impl Serialize) -> bool {
    /// A state whose defaults cannot be learned.
    #[derive(Serialize)]
    struct Opaque<T>(T);
    impl<'de, T> Deserialize<'de> for Opaque<T> {
        fn deserialize<D: serde::Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
            Err(serde::de::Error::custom("it is only written"))
        }
    }
    fingerprint(&Opaque(one)).agrees_with(&fingerprint(&Opaque(other)))
}

#[test]
fn order_of_a_hash_map_does_not_count_even_if_it_is_written_as_a_list() {
    #[derive(Clone, Serialize)]
    #[serde(into = "Pairs")]
    struct Converted(HashMap<u8, u8>);
    #[derive(Serialize)]
    struct Pairs {
        all: Vec<(u8, u8)>,
    }
    impl From<Converted> for Pairs {
        fn from(Converted(map): Converted) -> Self {
            Self { all: map.into_iter().collect() }
        }
    }
    fn as_list<S: Serializer>(map: &HashMap<u8, u8>, serializer: S) -> Result<S::Ok, S::Error> {
        Vec::from_iter(map.clone()).serialize(serializer)
    }
    #[derive(Serialize)]
    struct State {
        map: HashMap<u8, HashSet<u8>>,
        heap: BinaryHeap<u8>,
        converted: Converted,
        #[serde(serialize_with = "as_list")]
        listed: HashMap<u8, u8>,
    }
    let state = |keys: Vec<u8>| State {
        map: keys.iter().map(|it| (*it, keys.iter().copied().collect())).collect(),
        converted: Converted(keys.iter().map(|it| (*it, 1)).collect()),
        listed: keys.iter().map(|it| (*it, 1)).collect(),
        heap: keys.into(),
    };
    assert!(agree(state((0..50).collect()), state((0..50).rev().collect())));
    assert!(!agree(state((0..50).collect()), state((1..51).collect())));
}

#[test]
fn values_and_the_order_of_lists_count() {
    #[derive(Serialize)]
    struct Queues<T> {
        by_name: BTreeMap<u8, T>,
    }
    fn differ<T: Serialize>(one: T, other: T) -> bool {
        !agree(Queues { by_name: [(0, one)].into() }, Queues { by_name: [(0, other)].into() })
    }
    assert!(differ(vec![1, 2], vec![2, 1]) && differ(VecDeque::from([1, 2]), [2, 1].into()));
    assert!(differ(Some(Box::new(vec![1, 2])), Some(Box::new(vec![2, 1]))));
    assert!(differ((1, 2), (2, 1)) && differ(Some(0), None) && differ(Ok(1), Err(1)) && differ(0, -1));
    assert!(differ(vec![0], vec![0, 0]) && differ(vec![vec![1], vec![]], vec![vec![], vec![1]]));
    assert!(differ(BTreeMap::from([(1, 0)]), [].into()) && differ(1u128 << 64, 0));
    assert!(differ(BTreeMap::from([(1, 2), (3, 4)]), [(1, 4), (3, 2)].into()));
    assert!(!differ(f64::NAN, -f64::NAN));
}

#[test]
fn build_may_add_empty_fields_and_change_its_rust_types() {
    #[derive(Serialize)]
    struct Old {
        total: u32,
        jobs: Vec<u8>,
    }
    #[derive(Serialize)]
    struct Cents(u64);
    #[derive(Serialize)]
    struct New {
        jobs: LinkedList<u8>,
        total: Cents,
        added: (Option<u8>, String, Vec<u8>),
    }
    let old = Old { total: 7, jobs: vec![1, 2] };
    let new = |added| New { jobs: [1, 2].into(), total: Cents(7), added: (added, String::new(), Vec::new()) };
    assert!(agree(&old, new(None)) && !agree(&old, new(Some(0))));
}

#[derive(Serialize, Deserialize)]
enum Currency {
    Euro,
    Yen,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    Open,
    Shut,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Pay {
        cents: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        memo: Option<String>,
    },
    Convert(Currency),
    Door(Tagged),
    Label(BTreeMap<String, String>),
    Batch(Vec<Command>),
}

fn pay(cents: u64, memo: Option<&str>) -> Command {
    Command::Pay { cents, memo: memo.map(String::from) }
}

#[test]
fn new_names_and_wider_numbers_are_new_demands_but_data_is_not() {
    use Command::{Batch, Convert, Door, Label};
    let label = |key: &str| Label([(key.into(), key.into())].into());
    let program = program::<Command, (), ()>();
    let cases = [
        (pay(1, Some("a")), pay(99, Some("bc")), false),
        (label("a"), label("b"), false),
        (Batch(vec![pay(1, None), label("a")]), Batch(vec![label("b"), label("c"), pay(2, None)]), false),
        (pay(1, None), pay(1, Some("a")), true),
        (pay(1, Some("a")), pay(1, None), true),
        (pay(u32::MAX.into(), None), pay(1 << 32, None), true),
        (Convert(Currency::Euro), Convert(Currency::Yen), true),
        (Convert(Currency::Euro), Convert(Currency::Euro), false),
        (Door(Tagged::Open), Door(Tagged::Shut), true),
        (Door(Tagged::Open), Door(Tagged::Open), false),
        (Batch(vec![]), Batch(vec![label("a")]), true),
    ];
    for (case, (first, second, is_new)) in cases.into_iter().enumerate() {
        let bytes = [first, second].map(|it| encode_checked(&it).unwrap());
        let [known, next] = bytes.each_ref().map(|it| (program.demands)(it, NEWEST).unwrap());
        assert_eq!(next.all.iter().any(|it| !known.all.contains(it)), is_new, "case {case}");
        let is_skipped =
            known.names.is_some_and(|it| skeleton::of(&bytes[0], &it) == skeleton::of(&bytes[1], &it));
        assert_eq!(is_skipped, [0, 7, 9].contains(&case), "case {case}");
    }
}

/// Returns the demands of `command` at a leader whose build has the commands `C`.
fn demands_at<C: Serialize + DeserializeOwned>(command: impl Serialize + DeserializeOwned) -> Vec<u64> {
    (program::<C, (), ()>().demands)(&encode_checked(&command).unwrap(), NEWEST).unwrap().all
}

#[test]
fn answer_about_an_old_builds_encoding_does_not_count_for_the_leaders() {
    #[derive(Serialize, Deserialize)]
    enum New {
        Pay {
            cents: u64,
            memo: Option<String>,
        },
        #[serde(alias = "Convert")]
        Change(Currency),
        Label(HashMap<String, String>),
    }
    for (old, new) in [
        (pay(1, None), New::Pay { cents: 1, memo: None }),
        (Command::Convert(Currency::Yen), New::Change(Currency::Yen)),
    ] {
        let known = demands_at::<New>(old);
        assert!(demands_at::<New>(new).iter().any(|it| !known.contains(it)));
    }
    let labels = |count: u8| New::Label((0..count).map(|it| (it.to_string(), String::new())).collect());
    assert_eq!(demands_at::<New>(labels(50)), demands_at::<New>(labels(1)));
}

#[test]
fn each_variant_has_its_own_places_despite_a_common_field_for_the_content() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "t", content = "c")]
    enum Adjacent {
        Stock(i64),
        Price(i64),
    }
    let known = [Adjacent::Stock(1), Adjacent::Price(-1)].map(demands_at::<Adjacent>).concat();
    assert!(demands_at::<Adjacent>(Adjacent::Stock(-1)).iter().any(|it| !known.contains(it)));
}

#[test]
fn fingerprint_stays_as_nodes_have_stored_it() {
    let state = (vec![pay(7, Some("a")), Command::Door(Tagged::Open)], BTreeMap::from([(-1, 0.5)]), true);
    let crate::replica::Fingerprint { content, order, lists, .. } = fingerprint(&state);
    assert_eq!((content, order, lists), (16_957_575_141_499_893_217, 2_698_972_681_456_022_351, 1));
}

#[test]
fn fingerprint_of_every_kind_of_value_stays_as_in_release_0_1_9() {
    #[derive(Serialize, Deserialize)]
    struct Cents(u64);
    #[derive(Serialize, Deserialize)]
    enum Shape {
        Line(i8, i8),
    }
    #[derive(Serialize, Deserialize)]
    struct State {
        numbers: (u128, i128, f32, f64, Cents),
        texts: (char, std::ffi::CString),
        options: [Option<()>; 2],
        variants: (Currency, Shape, Result<u8, u8>),
        queue: VecDeque<u8>,
        set: HashSet<u8>,
        empty: String,
    }
    let state = State {
        numbers: (u128::MAX, i128::MIN, 0.1, f64::NAN, Cents(7)),
        texts: ('ß', c"\xff".into()),
        options: [None, Some(())],
        variants: (Currency::Yen, Shape::Line(1, -1), Err(0)),
        queue: [2, 1].into(),
        set: [3, 4].into(),
        empty: String::new(),
    };
    let crate::replica::Fingerprint { content, order, lists, .. } = fingerprint(&state);
    assert_eq!((content, order, lists), (5_620_646_855_606_043_867, 17_007_899_047_516_045_979, 1));
}

/// Handshakes carry hashes of these names, which `peers.txt` of release 0.1.9 fixes.
#[test]
fn outline_has_the_names_of_release_0_1_9() {
    #[derive(Deserialize)]
    struct State {
        #[serde(rename = "rows")]
        _rows: u8,
    }
    let outlines = [
        (program::<Currency, (), State>(), ["Euro", "Yen"].as_slice(), "rows"),
        (program::<String, (), u8>(), &["a text"], "a number"),
        (program::<bool, (), Vec<u8>>(), &["a bool"], "a list"),
    ];
    for (program, commands, field) in outlines {
        assert_eq!((program.outline)(), Outline::new(commands, &[field]));
    }
}

#[test]
fn only_one_whole_value_has_a_skeleton() {
    let (mut rng, of) = (Rng::new(1), |bytes: &[u8]| skeleton::of(bytes, &Default::default()));
    for len in (1..12).cycle().take(20_000) {
        let bytes = Vec::from_iter((0..len).map(|_| rng.below(256) as u8));
        assert!(of(&bytes).is_none() || of(&bytes[..len - 1]).is_none());
    }
    assert_eq!(of(&[0x81; 100_000]), None);
}

#[test]
fn list_of_bytes_has_the_skeleton_of_its_items() {
    let of = |bytes: &[u8]| skeleton::of(bytes, &Default::default()).expect("the list is whole");
    let skeletons = [[3, 100], [3, 200], [130, 200]].map(|values: [u8; 2]| {
        let (mut short, values) = (Vec::new(), values.repeat(5));
        crate::typed::encode(&values, &mut short).unwrap();
        // Integers of two bytes take the general path.
        let long = Vec::from_iter([0x8a].into_iter().chain(values.iter().flat_map(|it| [25, 0, *it])));
        assert_eq!(of(&short), of(&long));
        of(&short)
    });
    assert_eq!(alloc::collections::BTreeSet::from(skeletons).len(), 3);
}

#[test]
fn programs_conflict_only_without_any_common_name() {
    #[derive(Serialize, Deserialize)]
    enum Renamed {
        #[serde(alias = "Pay")]
        Charge,
    }
    let conflict =
        |other: Program| (program::<Command, (), Currency>().outline)().conflict(&(other.outline)());
    assert_eq!([program::<Renamed, (), ()>(), program::<Tagged, (), Currency>()].map(conflict), [None; 2]);
    assert_eq!(
        [program::<bool, (), ()>(), program::<Currency, (), ()>()].map(conflict),
        [Some("command"); 2]
    );
    assert_eq!(conflict(program::<Command, (), u8>()), Some("field of the state"));
}

#[test]
fn catch_all_variant_hides_a_new_variant_only_in_older_logs() {
    #[derive(Debug, Serialize, Deserialize)]
    enum OldCurrency {
        #[serde(alias = "Euro")]
        Eur,
        #[serde(other)]
        Unknown,
    }
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum OldTagged {
        #[serde(alias = "Open")]
        Opened,
        #[serde(other)]
        Unknown,
    }
    type Old = (String, OldCurrency, OldTagged);
    let bytes = |currency, door| encode_checked(&(String::from("Yen"), currency, door)).unwrap();
    decode_checked::<Old>(&bytes(Currency::Euro, Tagged::Open)).unwrap();
    for (bytes, expected) in [
        (bytes(Currency::Yen, Tagged::Open), "unknown variant `Yen`, at `[1]`"),
        (bytes(Currency::Euro, Tagged::Shut), "unknown variant `Shut`, at `[2].type`"),
    ] {
        assert_eq!(decode_checked::<Old>(&bytes).unwrap_err(), expected);
        assert_eq!(
            [8, 9, 10].map(|it| (program::<Old, (), ()>().check)(&bytes, Version::new(it, 0)).is_ok()),
            [true, true, false]
        );
    }
}

#[test]
fn order_does_not_count_in_a_field_that_is_made_for_serialization() {
    mod wire {
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct Tags {
            pub(super) all: alloc::vec::Vec<u8>,
        }
    }
    /// Stands for a hash set, whose order differs between processes.
    #[derive(Clone, Serialize)]
    #[serde(into = "wire::Tags")]
    #[derive(Deserialize)]
    struct Tags([u8; 2]);
    impl From<Tags> for wire::Tags {
        fn from(tags: Tags) -> Self {
            Self { all: tags.0.into() }
        }
    }
    let tags = [Tags([1, 2]), Tags([2, 1])];
    assert!(fingerprint(&tags[0]).agrees_with(&fingerprint(&tags[1])));
    let lists = tags.map(wire::Tags::from);
    assert!(!fingerprint(&lists[0]).agrees_with(&fingerprint(&lists[1])));
    let boxed = lists.map(alloc::boxed::Box::new);
    assert!(!fingerprint(&boxed[0]).agrees_with(&fingerprint(&boxed[1])));
}
