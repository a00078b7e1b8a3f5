//! The `Model` of the golden files. Its commands, replies and state use every type of serde's data model, and
//! every representation of an enum.
//!
//! These types stand for a user's program that was written against a release, so change them only as
//! `CHANGELOG.md` tells that user to.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use quorate_tokio::{Context, Model};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Marker;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Cents(i64);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Point(i16, i16);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Key {
    NoName,
    Pair(u8, bool),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "kind")]
pub enum Internal {
    Circle { radius: u32 },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "kind", content = "content")]
pub enum Adjacent {
    Label(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Untagged {
    Number(u64),
    Text(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Flattened {
    #[serde(rename = "identifier")]
    id: u32,
    #[serde(flatten)]
    rest: BTreeMap<String, u32>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Value {
    Unsigned(u8, u16, u32, u64, u128),
    Signed(i8, i16, i32, i64, i128),
    Floats(Vec<f32>, Vec<f64>),
    /// Serde writes a `CString` as bytes, and a `Vec<u8>` as a sequence of numbers.
    Texts(char, String, CString, Vec<u8>),
    Units((), Marker, Option<bool>, Option<bool>),
    Structs(Cents, Point, [u8; 3], (bool, String)),
    Maps(BTreeMap<Key, i8>, BTreeMap<i32, String>, BTreeSet<u64>, Flattened),
    Enums(Internal, Adjacent, Vec<Untagged>, Vec<Result<u8, String>>),
    /// An address has one form in binary formats, and another form in formats that people read.
    Standard(Duration, IpAddr),
    Nested {
        inner: Option<Box<Value>>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        notes: Vec<String>,
    },
}

impl Value {
    /// Returns a value of each variant.
    pub fn samples() -> Vec<Self> {
        let innermost = Self::Nested { inner: None, notes: Vec::new() };
        vec![
            Self::Unsigned(23, 256, u32::MAX, u64::MAX, u128::MAX),
            Self::Signed(-1, i16::MIN, 0, i64::MIN, i128::MIN),
            Self::Floats(vec![1.5, 0.1, f32::MAX], vec![-0.0, 1.5, 0.1, 5e-324, f64::INFINITY, f64::NAN]),
            Self::Texts('𝄞', "Grüße\0\n".into(), c"\xff\x01".into(), vec![0, 24, 255]),
            Self::Units((), Marker, None, Some(false)),
            Self::Structs(Cents(-250), Point(3, -4), [1, 2, 3], (true, String::new())),
            Self::Maps(
                [(Key::NoName, -1), (Key::Pair(7, true), 1)].into(),
                [(-1, "a".into())].into(),
                [0, 1 << 40].into(),
                Flattened { id: 9, rest: [("extra".into(), 10)].into() },
            ),
            Self::Enums(
                Internal::Circle { radius: 2 },
                Adjacent::Label("b".into()),
                vec![Untagged::Number(5), Untagged::Text("5".into())],
                vec![Ok(1), Err("c".into())],
            ),
            Self::Standard(Duration::new(90, 1), Ipv6Addr::LOCALHOST.into()),
            Self::Nested { inner: Some(Box::new(innermost)), notes: vec!["d".into()] },
        ]
    }
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Changes nothing but the number of commands.
    Count,
    /// Makes the log longer.
    Pad(String),
    Put(String, Vec<Value>),
    /// Lets the key expire after `ms` milliseconds. This command needs feature level 1.
    Lease {
        key: String,
        ms: u64,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Reply {
    /// The number of commands so far, including the command that gets this reply.
    Count(u64),
    Stored {
        count: u64,
        values: Vec<Value>,
    },
    /// The `Debug` text of the whole state. Unlike an encoded state, it does not depend on the library.
    State(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Row {
    /// The log index and the time of the command that wrote the row.
    written: (u64, u64),
    expires: Option<u64>,
    values: Vec<Value>,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Content {
    count: u64,
    padding: usize,
    rows: BTreeMap<String, Row>,
    /// Each key that has expired, with the log index and the time at which it did.
    expired: Vec<(String, u64, u64)>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Ledger {
    content: Content,
    /// The number of commands that were applied since this value was created or loaded.
    #[serde(skip)]
    pub applied: u64,
}

impl Ledger {
    pub const fn count(&self) -> u64 {
        self.content.count
    }
}

impl Model for Ledger {
    const AFTER_LOAD: Option<fn(&mut Self)> = Some(|_| {});

    type Command = Command;
    type Query = ();
    type Reply = Reply;

    const LEVEL: u64 = 1;

    fn apply(&mut self, context: Context, command: Command) -> Reply {
        let content = &mut self.content;
        self.applied += 1;
        content.count += 1;
        match command {
            Command::Count => {}
            Command::Pad(text) => content.padding += text.len(),
            Command::Put(key, values) => {
                let written = (context.index, context.unix_ms);
                content.rows.insert(key, Row { written, expires: None, values: values.clone() });
                return Reply::Stored { count: content.count, values };
            }
            Command::Lease { key, ms } => {
                content.rows.entry(key).and_modify(|row| row.expires = Some(context.unix_ms + ms));
            }
        }
        Reply::Count(content.count)
    }

    fn query(&self, _: Context, (): ()) -> Reply {
        let Content { count, padding, rows, expired } = &self.content;
        let rows: String = rows.iter().map(|(key, row)| format!("{key}: {row:?}\n")).collect();
        Reply::State(format!("{count} commands, {padding} bytes of padding\nexpired: {expired:?}\n{rows}"))
    }

    fn level(command: &Command) -> u64 {
        matches!(command, Command::Lease { .. }).into()
    }

    fn next_deadline(&self) -> Option<u64> {
        self.content.rows.values().filter_map(|row| row.expires).min()
    }

    fn expire(&mut self, context: Context) {
        let Content { rows, expired, .. } = &mut self.content;
        rows.retain(|key, row| {
            let is_due = row.expires.is_some_and(|at| at <= context.unix_ms);
            expired.extend(is_due.then(|| (key.clone(), context.index, context.unix_ms)));
            !is_due
        });
    }

    fn digest(&self) -> u128 {
        self.content.count.into()
    }
}
