//! Tests of builds with different types: an old build notices each field that it would drop, and no other.

#![expect(clippy::disallowed_types, reason = "users store sets whose order changes")]

use std::collections::{BTreeMap, HashSet};

use quorate_core::internal::Replay;
use quorate_core::raft::{self, Entry, EntryKind, LogId, Stamp};
use quorate_core::replica::{Reason, ReplicaRestorer, RestoreError, Restorer, View};
use quorate_core::typed::{decode_checked, encode_checked};
use quorate_core::{Context, Model, Typed};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Decodes what another build has written. JSON describes that build's value without a second set of types.
fn read<T: Serialize + DeserializeOwned>(written: &Value) -> Result<(), String> {
    decode_checked::<T>(&encode_checked(written).unwrap()).map(drop)
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Limits {
    most: u8,
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(tag = "op")]
enum Tagged {
    Clear,
    Put { key: String },
    Lease { ttl: u8 },
    Limit(Limits),
    Nest { limits: Vec<Limits> },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "op", content = "with")]
enum Adjacent {
    Put { key: String },
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Put { key: String },
}

#[derive(Serialize, Deserialize)]
struct Flattened {
    key: String,
    #[serde(flatten)]
    limits: Limits,
}

#[test]
fn unknown_field_is_named_however_its_type_is_declared() {
    let lease = json!({"op": "Lease", "ttl": 1});
    let found = [
        read::<Limits>(&json!({"most": 1, "new": null})),
        read::<BTreeMap<String, Vec<Limits>>>(&json!({"a\n": [{"most": 1}, {"most": 2, "new": {}}]})),
        read::<Tagged>(&json!({"op": "Clear", "new": null})),
        read::<Tagged>(&json!({"op": "Put", "key": "k", "new": {"inner": 1}})),
        read::<Tagged>(&json!({"op": "Limit", "most": 1, "new": false})),
        read::<Tagged>(&json!({"op": "Nest", "limits": [{"most": 1}, {"most": 1, "new": []}]})),
        // Another variant knows a field of this name.
        read::<Vec<Tagged>>(&json!([lease, {"op": "Put", "key": "k", "ttl": 1}, lease])),
        read::<Adjacent>(&json!({"op": "Put", "with": {"key": "k", "new": 0}})),
        read::<Untagged>(&json!({"key": "k", "new": ""})),
        read::<Flattened>(&json!({"key": "k", "most": 1, "new": 1})),
    ];
    let paths =
        ["new", "a?[1].new", "new", "new", "new", "limits[1].new", "[1].ttl", "with.new", "new", "new"];
    assert_eq!(found, paths.map(|path| Err(format!("unknown field, at `{path}`"))));
}

#[test]
fn unknown_field_is_noticed_beside_a_known_field_of_the_same_name() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "op")]
    enum Op {
        Bare,
        Defaulted {
            #[serde(default)]
            name: Option<u8>,
        },
        Renamed {
            #[serde(alias = "name")]
            title: Value,
        },
        Nested {
            #[serde(alias = "old")]
            new: Limits,
        },
    }
    let lost = json!({"op": "Bare", "name": 1});
    let found = [
        read::<Vec<Op>>(&json!([{"op": "Defaulted"}, lost])),
        read::<Vec<Op>>(&json!([{"op": "Renamed", "name": 1}, lost])),
        read::<Vec<Op>>(&json!([{"op": "Defaulted"}, {"op": "Bare", "name": null}])),
        read::<Op>(&json!({"op": "Nested", "old": {"most": 1, "least": 0}})),
    ];
    assert_eq!(
        found,
        ["[1].name", "[1].name", "[1].name", "old.least"]
            .map(|path| Err(format!("unknown field, at `{path}`")))
    );
}

#[test]
fn struct_with_a_tag_skips_only_its_own_name() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    struct Event {
        limits: Limits,
    }
    assert!(encode_checked(&vec![Event { limits: Limits { most: 1 } }]).is_ok());
    let unknown = |path| Err(format!("unknown field, at `{path}`"));
    assert_eq!(read::<Event>(&json!({"kind": "Other", "limits": {"most": 1}})), unknown("kind"));
    assert_eq!(read::<Limits>(&json!({"most": 1, "new": "Limits"})), unknown("new"));
}

#[test]
fn value_that_its_own_type_tidies_up_is_accepted() {
    #[derive(Serialize, Deserialize)]
    struct Form {
        #[serde(deserialize_with = "empty_as_none")]
        note: Option<String>,
    }
    fn empty_as_none<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
        Ok(Option::<String>::deserialize(from)?.filter(|it| !it.is_empty()))
    }
    let written = encode_checked(&(Form { note: Some(String::new()) }, json!({"a": 1}))).unwrap();
    assert_eq!(decode_checked::<(Form, Value)>(&written).map(|it| it.0.note), Ok(None));
}

#[test]
fn flattened_none_that_would_come_back_as_an_empty_struct_is_refused() {
    #[derive(Serialize, Deserialize)]
    struct Page {
        limit: Option<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct Search {
        #[serde(flatten)]
        page: Option<Page>,
    }
    assert!(encode_checked(&Search { page: Some(Page { limit: None }) }).is_ok());
    assert!(encode_checked(&Search { page: None }).is_err_and(|it| it.to_string().contains("`flatten`")));
}

#[test]
fn unknown_field_is_noticed_within_a_key() {
    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Name {
        tenant: u8,
    }
    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        name: Name,
    }
    let fields = BTreeMap::from([("tenant".to_string(), 1u8), ("new".to_string(), 2)]);
    let written = encode_checked(&BTreeMap::from([(fields, 0u8)])).unwrap();
    assert!(decode_checked::<BTreeMap<Name, u8>>(&written).is_err_and(|it| it.contains("unknown field")));
    assert!(decode_checked::<BTreeMap<Flat, u8>>(&written).is_err_and(|it| it.contains("unknown field")));
}

#[test]
fn field_that_a_build_reads_but_does_not_write_is_not_unknown() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "op")]
    enum Later {
        Renamed {
            #[serde(alias = "old")]
            new: Limits,
        },
        Sparse {
            #[serde(default, skip_serializing_if = "Option::is_none")]
            note: Option<Value>,
        },
        Retired {
            #[serde(default, skip_serializing, rename = "old")]
            _old: IgnoredAny,
        },
        Numbered {
            #[serde(deserialize_with = "without_zeros")]
            counts: BTreeMap<String, u8>,
        },
    }
    fn without_zeros<'de, D: serde::Deserializer<'de>>(from: D) -> Result<BTreeMap<String, u8>, D::Error> {
        Ok(BTreeMap::deserialize(from)?.into_iter().filter(|(_, count)| *count > 0).collect())
    }
    let written = json!([
        {"op": "Renamed", "old": {"most": 1}},
        {"op": "Sparse", "note": null},
        {"op": "Numbered", "counts": {"a": 0, "b": 1}},
    ]);
    assert_eq!(read::<Vec<Later>>(&written), Ok(()));
    assert_eq!(read::<Later>(&json!({"op": "Retired", "old": 1})), Ok(()));

    #[derive(Serialize, Deserialize)]
    struct Note {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    }
    #[derive(Serialize, Deserialize)]
    struct Optional {
        #[serde(flatten)]
        note: Option<Note>,
    }
    assert_eq!(read::<Optional>(&json!({"note": null})), Ok(()));

    let some = (0..20).flat_map(|n| [Tagged::Lease { ttl: n }, Tagged::Put { key: n.to_string() }]);
    assert!(encode_checked(&some.collect::<HashSet<_>>()).is_ok());
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Journal(Vec<Tagged>);

impl Model for Journal {
    type Command = Tagged;
    type Query = ();
    type Reply = ();

    fn apply(&mut self, _: Context, command: Tagged) {
        self.0.push(command);
    }

    fn query(&self, _: Context, (): ()) {}
}

/// A build of `Journal` that keeps every field.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Verbatim(Vec<Value>);

impl Model for Verbatim {
    type Command = Value;
    type Query = ();
    type Reply = ();

    fn apply(&mut self, _: Context, command: Value) {
        self.0.push(command);
    }

    fn query(&self, _: Context, (): ()) {}
}

/// Applies a log at the cluster `version` whose command has a field that `Journal` does not know.
fn replay<M: Model>(version: u8) -> Result<Replay<Typed<M>>, raft::Fault> {
    let command = encode_checked(&json!({"op": "Clear", "hard": true})).unwrap();
    // A version is a CBOR list of two numbers. A plain write is the byte 1 and the command.
    let log =
        [(EntryKind::Version, vec![0x82, version, 0]), (EntryKind::Command, [&[1], &command[..]].concat())];
    let entry = |((kind, data), index): ((_, Vec<u8>), _)| Entry {
        id: LogId::new(1, index),
        kind,
        stamp: Stamp::default(),
        data: data.into(),
    };
    let mut replay = Replay::new(None, None).unwrap();
    replay.apply(&log.into_iter().zip(1..).map(entry).collect()).map(|()| replay)
}

#[test]
fn what_was_stored_before_version_9_is_read_as_it_was_then() {
    assert_eq!(replay::<Journal>(8).map(|it| it.state().0.len()), Ok(1));
    assert_eq!(replay::<Journal>(9).err(), Some(raft::Fault::Outdated { version: None }));

    let loaded = [8, 9].map(|version| {
        let (mut view, mut bytes) = (replay::<Verbatim>(version).unwrap().view(), Vec::new());
        while view.read(100, &mut bytes) {}
        let mut restorer = ReplicaRestorer::<Typed<Journal>>::new();
        restorer.push(&bytes).and_then(|()| restorer.finish()).map(|it| it.state.0.len())
    });
    assert_eq!(loaded, [Ok(1), Err(RestoreError::Incompatible(Reason::new("unknown field, at `[0].hard`")))]);
}
