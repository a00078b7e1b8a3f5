//! Tests of typed state machines, and the store that the tests of the test cluster use too.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::*;
use crate::node::Fault;
use crate::node::testing::Cluster;
use crate::raft::{self, NodeId};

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
    /// The value of the key.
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

/// The commands of a later build of the store.
#[derive(Serialize, Deserialize)]
enum Newer {
    Put { key: String, value: String, only_if_absent: bool },
    Delete { key: String },
}

#[test]
fn an_old_build_halts_before_a_command_with_an_unknown_variant_or_field() {
    let put_if_absent = Newer::Put { key: "k".into(), value: "b".into(), only_if_absent: true };
    for newer in [put_if_absent, Newer::Delete { key: "k".into() }] {
        let mut cluster = Cluster::<Typed<Store>>::of(1);
        cluster.write(put("k", "a")).unwrap();
        let result = cluster.call(crate::clerk::Call::Write(encode_checked(&newer).unwrap()));
        assert_eq!(result, Err(CallError::Undetermined));
        assert_eq!(cluster.fault(NodeId(1)), Some(&Fault::Raft(raft::Fault::Outdated { version: None })));
    }
}

#[test]
fn a_value_that_cannot_be_read_back_is_refused_before_it_is_sent() {
    #[derive(Serialize, Deserialize)]
    struct Lossy {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        items: Vec<u8>,
    }
    let refused = encode_checked(&Lossy { items: Vec::new() });
    assert_eq!(refused, Err(CallError::Encoding("missing field `items`".into())));

    #[derive(Serialize, Deserialize)]
    struct Chain(Vec<Chain>);
    let deep = (0..300).fold(Chain(Vec::new()), |chain, _| Chain(vec![chain]));
    assert_eq!(
        encode_checked(&deep),
        Err(CallError::Encoding("it has more than 256 levels of nesting".into()))
    );
}

#[test]
fn a_some_that_would_come_back_as_none_is_refused_at_any_depth() {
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

/// Otherwise a node that has halted at a newer command would skip it by the leader's snapshot.
#[test]
fn an_old_build_loads_no_snapshot_with_a_field_that_it_does_not_know() {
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
        snapshot::Writer::new(New { count: 1, added }, Rules::Strict).read(usize::MAX, &mut bytes);
        snapshot::restore::<Old>(&bytes, Rules::Strict).is_ok()
    });
    assert_eq!(loads, [true, false]);
}

#[test]
fn apply_takes_its_own_command_and_not_the_last_that_was_understood() {
    let (mut store, context) = (Typed::<Store>::empty(0), Context::at(1, 1));
    assert!(store.understands(&encode_checked(&put("k", "skipped")).unwrap()));
    store.apply(context, &encode_checked(&put("k", "applied")).unwrap(), &mut Vec::new());
    assert_eq!(store.0["k"], "applied");
}

#[test]
fn a_query_of_another_build_gets_an_error_and_halts_nothing() {
    let mut cluster = Cluster::<Typed<Store>>::of(1);
    let outcome = cluster.call(crate::clerk::Call::Read(encode_checked(&7).unwrap())).unwrap();
    assert!(matches!(decode_reply::<String>(outcome), Err(CallError::UnreadableReply(_))));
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
    restorer.finish().map(|typed| typed.model)
}

#[test]
fn a_snapshot_comes_back_from_chunks_of_any_length_and_damage_is_found() {
    let store = Store([("k".into(), "v".repeat(10_000))].into());
    for chunk in [0, 1, 4096, usize::MAX] {
        assert_eq!(restored(&snapshot_of(store.clone(), chunk)), Ok(store.clone()));
    }
    let mut bytes = snapshot_of(store, 100);
    bytes[20] ^= 1;
    assert_eq!(restored(&bytes), Err(RestoreError::Malformed("the checksum is wrong")));
    assert_eq!(restored(&[]), Err(RestoreError::Length));
}

/// Directories that were written with this format must open for ever.
#[test]
fn commands_and_snapshots_keep_their_bytes() {
    assert_eq!(encode_checked(&put("k", "a")).unwrap(), &b"\xa1\x63Put\xa2\x63key\x61k\x65value\x61a"[..]);
    let body = b"\x82\x01\xa1\x61k\x61a";
    let file = [&body[..], &xxhash_rust::xxh3::xxh3_128(body).to_le_bytes()].concat();
    assert_eq!(snapshot_of(Store([("k".into(), "a".into())].into()), 100), file);
}

#[test]
#[should_panic(expected = "does not survive serialization: missing field `items`. No snapshot was saved")]
fn a_state_that_cannot_be_read_back_never_replaces_the_log() {
    #[derive(Default, Clone, Serialize, Deserialize)]
    struct Lossy {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        items: Vec<u8>,
    }
    impl Model for Lossy {
        type Command = ();
        type Query = ();
        type Reply = ();
        fn apply(&mut self, _: Context, (): ()) {}
        fn query(&self, _: Context, (): ()) {}
    }
    snapshot_of(Lossy::default(), 100);
}

#[test]
fn a_deadline_ends_a_lease_on_all_nodes_without_a_command() {
    #[derive(Default, Clone, Serialize, Deserialize)]
    struct Lease(Option<Millis>);
    impl Model for Lease {
        type Command = Millis;
        type Query = ();
        type Reply = bool;
        fn apply(&mut self, context: Context, length: Millis) -> bool {
            self.0.replace(context.unix_ms + length).is_some()
        }
        fn query(&self, _: Context, (): ()) -> bool {
            self.0.is_some()
        }
        fn next_deadline(&self) -> Option<Millis> {
            self.0
        }
        fn expire(&mut self, _: Context) {
            self.0 = None;
        }
    }
    let mut cluster = Cluster::<Typed<Lease>>::of(3);
    cluster.write(1_000).unwrap();
    cluster.run_for(900_000);
    assert_eq!(cluster.read(()), Ok(true));
    cluster.run_for(200_000);
    assert!(cluster.ids().all(|id| cluster.state(id).0.is_none()));
}
