//! Tests of typed state machines. Also defines `Store`, a small key-value model that the tests of the test
//! cluster use too.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::*;
use crate::node::testing::Cluster;
use crate::replica::Reason;

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Store(pub(crate) BTreeMap<String, String>);

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Put { key: String, value: String },
    Append { key: String, value: String },
}

pub(crate) fn put(key: &str, value: &str) -> Command {
    Command::Put { key: key.into(), value: value.into() }
}

pub(crate) fn append(key: &str, value: &str) -> Command {
    Command::Append { key: key.into(), value: value.into() }
}

impl Model for Store {
    type Command = Command;
    type Query = String;
    /// Every command and query returns the current value of its key.
    type Reply = String;

    fn apply(&mut self, context: Context, command: Command) -> String {
        let (Command::Put { key, value } | Command::Append { key, value }) = &command;
        let entry = self.0.entry(key.clone()).or_default();
        if matches!(command, Command::Put { .. }) {
            entry.clear();
        }
        entry.push_str(value);
        self.query(context, key.clone())
    }

    fn query(&self, _: Context, key: String) -> String {
        self.0.get(&key).cloned().unwrap_or_default()
    }
}

/// The command type of a hypothetical later build of `Store`, with a new field and a new variant.
#[derive(Serialize, Deserialize)]
enum Newer {
    Put { key: String, value: String, only_if_absent: bool },
    Delete { key: String },
}

#[test]
fn cluster_of_an_old_build_refuses_a_command_with_an_unknown_variant_or_field() {
    let put_if_absent = Newer::Put { key: "k".into(), value: "b".into(), only_if_absent: true };
    for newer in [put_if_absent, Newer::Delete { key: "k".into() }] {
        let mut cluster = Cluster::<Typed<Store>>::of(1);
        cluster.write(put("k", "a")).unwrap();
        let result = cluster.call(crate::clerk::Call::Write(encode_checked(&newer).unwrap()));
        assert!(matches!(result, Err(CallError::UnreadableCommand(_))), "{result:?}");
        assert_eq!(cluster.read("k".into()).unwrap(), "a");
    }
}

#[test]
fn encode_checked_rejects_a_value_that_cannot_be_deserialized() {
    #[derive(Serialize, Deserialize)]
    struct Lossy {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        items: Vec<u8>,
    }
    let refused = encode_checked(&Lossy { items: Vec::new() });
    assert_eq!(refused, Err(CallError::Encoding("missing field `items`".into())));

    #[derive(Serialize, Deserialize)]
    struct Chain(Vec<Chain>);
    let chain = |depth| (1..depth).fold(Chain(Vec::new()), |chain, _| Chain(vec![chain]));
    let too_deep =
        Err(CallError::Encoding("it has more than 256 levels of nesting, at `[0][0][0]…[0][0][0]`".into()));
    assert!(encode_checked(&chain(256)).is_ok());
    assert_eq!(encode_checked(&chain(257)), too_deep);
    // Encoding a value of this depth would overflow the stack, and so would dropping it.
    let abyss = core::mem::ManuallyDrop::new(chain(100_000));
    assert_eq!(encode_checked(&*abyss), too_deep);
}

#[test]
fn encoding_rejects_an_option_that_would_wrongly_decode_as_none() {
    #[derive(Serialize, Deserialize)]
    struct Wrapper(Option<u8>);
    #[derive(Serialize, Deserialize)]
    enum Update {
        Set { fields: BTreeMap<u8, Option<Wrapper>> },
    }
    let update = |field| encode_checked(&Update::Set { fields: [(1, field)].into() });
    assert!(update(None).is_ok() && update(Some(Wrapper(Some(0)))).is_ok());
    assert!(matches!(update(Some(Wrapper(None))), Err(CallError::Encoding(_))));
    assert!(encode_checked(&Some(())).is_err() && encode_checked(&Some([(), ()])).is_ok());
}

/// Without this check, a node that has halted at an unknown command could skip that command by installing the
/// leader's snapshot.
#[test]
fn old_build_rejects_a_snapshot_with_an_unknown_field() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        count: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct New {
        count: u8,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        added: Option<u8>,
    }
    let loads = [None, Some(1)].map(|added| {
        let mut bytes = Vec::new();
        snapshot::Writer::new((1, New { count: 1, added }), Rules::Strict).read(usize::MAX, &mut bytes);
        snapshot::restore::<(u8, Old)>(&bytes, Rules::Strict).err()
    });
    assert_eq!(loads, [None, Some(RestoreError::Incompatible(Reason::new("unknown field, at `added`")))]);
}

#[test]
fn long_error_of_a_snapshot_still_names_the_field() {
    #[derive(Serialize, Deserialize)]
    struct Account<T> {
        quota: T,
    }
    type Tenants<T> = (u8, BTreeMap<String, BTreeMap<String, Account<T>>>);
    let (long, mut bytes) = (|| "x".repeat(300), Vec::new());
    let state: Tenants<String> = (1, [(long(), [(long(), Account { quota: long() })].into())].into());
    snapshot::Writer::new(state, Rules::Strict).read(usize::MAX, &mut bytes);
    let error = snapshot::restore::<Tenants<u8>>(&bytes, Rules::Strict).err().unwrap().to_string();
    assert!(error.contains("invalid type: string") && error.ends_with(".quota`"), "{error}");
}

#[test]
fn apply_ignores_the_decode_cache_if_it_holds_a_different_command() {
    let (mut store, context) = (Typed::<Store>::empty(0), Context::at(1, 1));
    assert!(store.understands(&encode_checked(&put("k", "skipped")).unwrap()));
    store.apply(context, &encode_checked(&put("k", "applied")).unwrap(), &mut Vec::new());
    assert_eq!(store.0["k"], "applied");
}

#[test]
fn undecodable_query_returns_an_error_and_does_not_halt_the_node() {
    let mut cluster = Cluster::<Typed<Store>>::of(1);
    let outcome = cluster.call(crate::clerk::Call::Read(encode_checked(&7).unwrap())).unwrap();
    assert!(
        matches!(decode_reply::<String>(outcome), Err(CallError::UnreadableReply(why)) if why.contains("integer `7`"))
    );
    assert_eq!(cluster.write(put("k", "a")).unwrap(), "a");
}

fn snapshot_of<M: Model>(model: M, chunk: usize) -> Vec<u8> {
    let (mut view, mut bytes) = (Typed::from(model).view(), Vec::new());
    while view.read(chunk, &mut bytes) {}
    bytes
}

fn restored(bytes: &[u8]) -> Result<Store, RestoreError> {
    let mut restorer = Typed::<Store>::restorer();
    restorer.push(bytes)?;
    restorer.finish().map(|typed| Store::clone(&typed))
}

#[test]
fn snapshot_round_trips_for_any_chunk_size_and_corruption_is_detected() {
    let store = Store([("k".into(), "v".repeat(10_000))].into());
    for chunk in [0, 1, 4096, usize::MAX] {
        assert_eq!(restored(&snapshot_of(store.clone(), chunk)), Ok(store.clone()));
    }
    let mut bytes = snapshot_of(store, 100);
    bytes[20] ^= 1;
    assert_eq!(restored(&bytes), Err(RestoreError::Malformed("the checksum is wrong")));
    assert_eq!(restored(&[]), Err(RestoreError::Length));
}

/// Pins the encoding: data directories that were written in this format must stay readable by all later builds.
#[test]
fn encoding_of_commands_and_snapshots_is_stable() {
    assert_eq!(encode_checked(&put("k", "a")).unwrap(), &b"\xa1\x63Put\xa2\x63key\x61k\x65value\x61a"[..]);
    let body = b"\x82\x01\xa1\x61k\x61a";
    let file = [&body[..], &xxhash_rust::xxh3::xxh3_128(body).to_le_bytes()].concat();
    assert_eq!(snapshot_of(Store([("k".into(), "a".into())].into()), 100), file);
}

/// A state that cannot be decoded once it has an empty basket, because the field has no default.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Baskets(BTreeMap<u8, Basket>);

#[derive(Clone, Serialize, Deserialize)]
struct Basket {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    items: Vec<u8>,
}

impl Model for Baskets {
    type Command = Vec<u8>;
    type Query = ();
    type Reply = ();

    fn apply(&mut self, _: Context, items: Vec<u8>) {
        self.0.insert(7, Basket { items });
    }

    fn query(&self, _: Context, (): ()) {}
}

#[test]
#[should_panic(
    expected = "does not survive serialization: missing field `items`, at `[…]`. No snapshot was saved"
)]
fn view_whose_error_is_not_taken_panics_instead_of_passing_for_a_snapshot() {
    snapshot_of(Baskets([(7, Basket { items: Vec::new() })].into()), 100);
}

#[test]
#[should_panic(expected = "snapshot: node 1 cannot save its state after the command at index 6")]
fn test_cluster_reveals_a_state_that_cannot_be_saved() {
    let mut cluster = Cluster::<Typed<Baskets>>::of(3);
    cluster.write(vec![1]).unwrap();
    cluster.write(vec![]).unwrap();
}
