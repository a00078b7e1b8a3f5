//! The moves of a scenario, and their text. A failure prints a script, and `Scenario::replay` reads it back.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use ciborium::Value;

use crate::node::testing::moves::Move;
use crate::node::testing::notation::{KEYWORDS, Text, decode, encode};
use crate::raft::NodeId;
use crate::time::Millis;

/// One move of a scenario. A move that is impossible at its moment does nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Line {
    /// Calls a command, and waits briefly for the reply.
    Write(NodeId, Bytes),
    /// Calls a command, and goes on at once.
    Send(NodeId, Bytes),
    Read(NodeId, Bytes),
    Fault(Move),
    Restart(NodeId),
    /// Advances the state's time, which otherwise stands still.
    Skip(Millis),
    Deadline,
    BeforeDeadline,
    Add(NodeId),
    Remove(NodeId),
    LoseDisk(NodeId),
    Upgrade(NodeId),
    /// Restarts a node with the old build, unless the upgrade is finished.
    RollBack(NodeId),
    /// Upgrades the remaining nodes, takes each node back and forth once more, and raises the
    /// cluster's feature level.
    FinishUpgrade,
    Sleep,
    /// Ends the nodes' lockstep, and times the state's code by a stopwatch with this seed.
    Stopwatch(u64),
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |bytes: &[u8]| decode(bytes).map(|it| Text(&it).to_string()).unwrap_or_default();
        match self {
            Self::Write(node, command) => write!(f, "write at node {node}: {}", text(command)),
            Self::Send(node, command) => write!(f, "send to node {node}: {}", text(command)),
            Self::Read(node, query) => write!(f, "read at node {node}: {}", text(query)),
            Self::Fault(it) => it.fmt(f),
            Self::Restart(node) => write!(f, "restart node {node}"),
            Self::Skip(time) => write!(f, "skip {time} ms"),
            Self::Deadline => write!(f, "skip to the deadline"),
            Self::BeforeDeadline => write!(f, "skip to just before the deadline"),
            Self::Add(node) => write!(f, "add node {node}"),
            Self::Remove(node) => write!(f, "remove node {node}"),
            Self::LoseDisk(node) => write!(f, "lose disk {node}"),
            Self::Upgrade(node) => write!(f, "upgrade node {node}"),
            Self::RollBack(node) => write!(f, "roll back node {node}"),
            Self::FinishUpgrade => write!(f, "finish the upgrade"),
            Self::Sleep => write!(f, "sleep for a real second"),
            Self::Stopwatch(seed) => write!(f, "start the stopwatch with seed {seed}"),
        }
    }
}

impl Line {
    pub(super) const fn command(&self) -> Option<&Bytes> {
        if let Self::Write(_, it) | Self::Send(_, it) = self { Some(it) } else { None }
    }

    /// Returns what is left of this move in a script without faults, in which node 1 makes all writes.
    pub(super) fn without_faults(&self) -> Option<Self> {
        match self {
            Self::Write(_, command) | Self::Send(_, command) => Some(Self::Write(NodeId(1), command.clone())),
            Self::Skip(_) | Self::Deadline | Self::BeforeDeadline | Self::FinishUpgrade => Some(self.clone()),
            _ => None,
        }
    }

    /// Returns a move of each kind with these arguments.
    fn all(number: u64, second: u64, value: &Bytes) -> impl Iterator<Item = Self> + use<> {
        use Move::*;
        let (node, position) = (NodeId(number), number as usize);
        let faults = [Crash(node, second), Cut(node, NodeId(second)), Heal, Wait(number)]
            .into_iter()
            .chain([Deliver, Lose, Delay, Steps].map(|it| it(position)))
            .chain([Start, Isolate, Snapshot, Transfer, Stall, Resume].map(|it| it(node)));
        ([Self::Write, Self::Send, Self::Read].map(|it| it(node, value.clone())).into_iter())
            .chain([Self::Skip(number), Self::Deadline, Self::BeforeDeadline])
            .chain([Self::Restart, Self::Add, Self::Remove, Self::LoseDisk, Self::Upgrade].map(|it| it(node)))
            .chain([Self::RollBack(node), Self::FinishUpgrade, Self::Sleep, Self::Stopwatch(number)])
            .chain(faults.map(Self::Fault))
    }

    /// Reads a line, which may end with a `//` comment. The move is the one that would be printed with these words.
    pub(super) fn parse(line: &str) -> Result<Self, String> {
        let head = |text: &str| text.split([':', '/']).next().unwrap_or_default().trim().to_string();
        let words = head(line);
        let value = match line[words.len()..].trim_start().strip_prefix(':') {
            Some(text) => parse_value(text)?,
            None => Value::Null,
        };
        let mut numbers = words.split(' ').filter_map(|it| it.parse().ok());
        let (first, second) = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        Self::all(first, second, &encode(&value).into()).find(|it| head(&it.to_string()) == words).ok_or_else(
            || {
                let all = Self::all(1, 2, &encode(&"…".into()).into()).map(|it| format!("\n    {it}"));
                format!("there is no such move. The moves look like these:{}", all.collect::<String>())
            },
        )
    }
}

fn parse_value(text: &str) -> Result<Value, String> {
    let mut parser = Parser(text);
    let value = parser.value().filter(|_| parser.eat("//") || parser.0.is_empty());
    value.ok_or_else(|| format!("the value cannot be read before `{}`", parser.0))
}

/// Reads what `notation::Text` writes. Holds the rest of the text.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn eat(&mut self, token: &str) -> bool {
        self.0 = self.0.trim_start();
        self.0.strip_prefix(token).map(|rest| self.0 = rest).is_some()
    }

    fn expect(&mut self, token: &str) -> Option<()> {
        self.eat(token).then_some(())
    }

    fn word(&mut self) -> &'a str {
        let end = self.0.find(|it: char| !it.is_ascii_alphanumeric() && !"_.+-".contains(it));
        let word;
        (word, self.0) = self.0.split_at(end.unwrap_or(self.0.len()));
        word
    }

    fn next(&mut self) -> Option<char> {
        self.0.chars().next().inspect(|it| self.0 = &self.0[it.len_utf8()..])
    }

    fn value(&mut self) -> Option<Value> {
        if self.eat("[") {
            self.list("]", Self::value).map(Value::Array)
        } else if self.eat("{") {
            self.list("}", |it| Some((it.value()?, it.expect(":").and_then(|()| it.value())?)))
                .map(Value::Map)
        } else if self.eat("\"") {
            self.string().map(Value::Text)
        } else if self.eat("b\"") {
            self.string().map(|text| Value::Bytes(text.into_bytes()))
        } else if self.eat("x\"") {
            let hex = self.string()?;
            let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
            (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>().map(Value::Bytes)
        } else {
            self.scalar()
        }
    }

    fn scalar(&mut self) -> Option<Value> {
        let word = self.word();
        if self.eat("(") {
            let tagged = Value::Tag(word.parse().ok()?, Box::new(self.value()?));
            self.expect(")").map(|()| tagged)
        } else if word.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_')
            && !KEYWORDS.contains(&word)
        {
            Some(word.into())
        } else {
            (word.parse::<i128>().map(Value::from).ok())
                .or_else(|| word.parse().map(Value::Float).ok())
                .or_else(|| word.parse().map(Value::Bool).ok())
                .or_else(|| (word == "null").then_some(Value::Null))
        }
    }

    fn list<T>(&mut self, end: &str, item: fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.eat(end) {
            if !items.is_empty() {
                self.expect(",")?;
            }
            items.push(item(self)?);
        }
        Some(items)
    }

    /// Reads the rest of a string after its opening quote.
    fn string(&mut self) -> Option<String> {
        let mut text = String::new();
        loop {
            text.push(match self.next()? {
                '"' => return Some(text),
                '\\' => match self.next()? {
                    '0' => '\0',
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'u' => {
                        let code =
                            self.expect("{").and_then(|()| u32::from_str_radix(self.word(), 16).ok())?;
                        self.expect("}").and(char::from_u32(code))?
                    }
                    other => other,
                },
                other => other,
            });
        }
    }
}
