//! An interpreter that knows one script, and a model of what it must return.

use std::collections::BTreeMap;
use std::string::{String, ToString};
use std::vec::Vec;
use std::{format, vec};

use bytes::Bytes;

use crate::codec::resp::write;
use crate::gateway::Commands;
use crate::kv::{self, Call};
use crate::rng::Rng;
use crate::script::{Abort, Host, Interpreter, Script};
use crate::time::Millis;

/// Precedes the number of an operation in its entry.
pub(super) const MARK: &str = "#op#";

pub(super) const CHANNEL: &str = "count";

/// A write of one key.
#[derive(Debug, Clone, Copy)]
pub(super) enum Op {
    /// Sets it for so many milliseconds.
    Plain { key: u64, lives: Millis },
    /// Reads `from`, sets `to` if that is missing and deletes it otherwise, and publishes a counter. `padding`
    /// makes its effects much longer than its request.
    Script { from: u64, to: u64, padding: u64, aborts: bool },
}

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| word.to_string().into()).collect()
}

impl Op {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let (from, to) = (rng.below(3), rng.below(3));
        match rng.below(20) {
            0..8 => Self::Plain { key: to, lives: 1 << rng.below(8) },
            n => Self::Script { from, to, padding: if n == 8 { 2_000 } else { 0 }, aborts: n == 9 },
        }
    }

    /// The command of the operation with this number.
    pub(super) fn command(self, number: usize) -> Bytes {
        let parse = |line: String| Commands::KEY_VALUE.parse(&words(&line), || 0).expect("is a command");
        let (Call::Write(command) | Call::Read(command)) = match self {
            Self::Plain { key, lives } => kv::transaction(
                &[],
                &[format!("SET {key} {number} PX {lives}"), format!("SET last {MARK}{number}#")].map(parse),
            ),
            Self::Script { from, to, padding, aborts } => {
                parse(format!("EVAL toy{} 2 {from} {to} {number} {padding} {aborts}", number / 100))
            }
        };
        command
    }
}

#[derive(Debug)]
pub(super) struct Toy;

impl Interpreter for Toy {
    fn begin(&mut self) {}

    /// So a step has time for three.
    fn spent(&self) -> u64 {
        700_000
    }

    fn compile(&mut self, _: Script<'_>, _: &mut Vec<u8>) -> Result<bool, Abort> {
        Ok(true)
    }

    fn run(
        &mut self,
        _: Script<'_>,
        keys: &[Bytes],
        arguments: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        let given: Vec<_> = keys.iter().chain(arguments).map(|word| String::from_utf8_lossy(word)).collect();
        let [from, to, number, padding, aborts] = &given[..] else { panic!("no operation has {given:?}") };
        let mut call = |line: String| {
            let mut reply = vec![];
            host.call(&words(&line), &mut reply)?;
            Ok(String::from_utf8_lossy(&reply).lines().last().unwrap_or_default().replace(':', ""))
        };
        let (value, left, count) =
            (call(format!("GET {from}"))?, call(format!("PTTL {from}"))?, call("INCR count".into())?);
        call(if value == "_" { format!("SET {to} {number}") } else { format!("DEL {to}") })?;
        call(format!("SET padding -{}", "-".repeat(padding.parse().unwrap_or(0))))?;
        call(format!("PUBLISH {CHANNEL} {count}"))?;
        write::simple(out, &format!("{MARK}{number}# {value} {left} {count}"));
        if aborts == "true" { Err(Abort::Time) } else { Ok(()) }
    }
}

/// The keys with their values and deadlines, and the counter.
#[derive(Debug, Default)]
pub(super) struct Model {
    keys: BTreeMap<u64, (usize, Option<Millis>)>,
    count: u64,
}

impl Model {
    /// The reply of an operation that is next in the log.
    pub(super) fn apply(&mut self, op: Op, number: usize, now: Millis) -> String {
        self.keys.retain(|_, (_, deadline)| deadline.is_none_or(|at| at > now));
        match op {
            Op::Plain { key, lives } => {
                self.keys.insert(key, (number, Some(now + lives)));
                "*2\r\n+OK\r\n+OK\r\n".into()
            }
            Op::Script { from, to, .. } => {
                let found = self.keys.get(&from).map(|(value, deadline)| {
                    format!("{value} {}", deadline.map_or(-1, |at| (at - now) as i64))
                });
                match found {
                    None => self.keys.insert(to, (number, None)),
                    Some(_) => self.keys.remove(&to),
                };
                self.count += 1;
                format!("+{MARK}{number}# {} {}\r\n", found.as_deref().unwrap_or("_ -2"), self.count)
            }
        }
    }
}
