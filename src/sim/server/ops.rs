//! Generates the writes and reads that simulated clients send, and provides a toy interpreter for their
//! scripts.
//!
//! Each write contains a *mark*, such as `#op#17#`, with its operation number. The model uses the mark to find
//! the write in the log.

use bytes::Bytes;

use super::collections;
use crate::redis::resp::write;
use crate::rng::Rng;
use crate::script::{Abort, Engine, Host, Interpreter, Script};

/// The prefix that marks an operation number in a command, as in `#op#17#`.
const MARK: &str = "#op#";
/// The pub/sub channel on which all messages are published.
pub(super) const CHANNEL: &str = "news";
/// The keys that hold strings. No two of them can have the same expiry time, so the model can predict the order
/// of evictions.
pub(super) const KEYS: [&str; 5] = ["count", "short", "hits", "long", "cache"];
/// A special script line that makes the script abort as if it had run out of time, or had hit a limit.
pub(super) const ABORT: &str = "ABORT";

/// A write operation of a client: a single command or script, or a MULTI transaction.
#[derive(Debug, Clone)]
pub(super) enum Op {
    Alone(Part),
    Multi(Vec<Part>),
}

/// A single command or script within an operation. Each command is a line of text that is split at spaces into
/// arguments.
#[derive(Debug, Clone)]
pub(super) enum Part {
    Command(String),
    /// A script that calls these commands in order, and returns an array with their replies, except those of
    /// PUBLISH.
    Script(Vec<String>),
}

/// Splits a line at spaces into command arguments. An argument `*N` expands to N bytes, so that a short script
/// can write a lot of data.
pub(super) fn words(line: &str) -> Vec<Bytes> {
    let long = |word: &str| Some("-".repeat(word.strip_prefix('*')?.parse().ok()?));
    line.split(' ').map(|word| long(word).unwrap_or_else(|| word.to_string()).into()).collect()
}

/// Returns the operation number from the first mark (`#op#<number>#`) in `bytes`.
pub(super) fn mark_in(bytes: &[u8]) -> Option<usize> {
    String::from_utf8_lossy(bytes).split_once(MARK)?.1.split('#').next()?.parse().ok()
}

/// Returns random commands for a script or a transaction. A key is read before it is written, so that an
/// eviction between the two commands would show in the replies.
fn commands(rng: &mut Rng, is_script: bool, has_collections: bool) -> Vec<String> {
    if has_collections && rng.chance(2, 3) {
        return [collections::draw_commands(rng), collections::draw_commands(rng)].concat();
    }
    let lines: &[&str] = match rng.below(12) {
        0..3 => &["GET hits", "INCR hits", "PTTL hits"],
        3..5 => &["SET hits 41 PX 600000", "INCR count"],
        5..8 => &["GET short", "PTTL short", "INCR count"],
        8 => &["DEL short", "INCR count"],
        9 => &["DEL long", "STRLEN cache"],
        10 if is_script => return vec![format!("SET long *{} PX 1800000", 200 << rng.below(7))],
        _ => &["SET long *200 PX 1800000", "INCR count"],
    };
    lines.iter().map(ToString::to_string).collect()
}

/// Returns a random read. The keys that it reads never expire during a run, so the reply depends only on the
/// log.
pub(super) fn draw_read(rng: &mut Rng, has_collections: bool) -> Part {
    match rng.below(if has_collections { 6 } else { 3 }) {
        0 => Part::Script(vec!["GET hits".into(), "STRLEN long".into(), "GET count".into()]),
        1 => Part::Command("MGET count hits cache".into()),
        2 => Part::Command("GET count".into()),
        3 => Part::Script(vec![collections::draw_read(rng), "GET count".into()]),
        _ => Part::Command(collections::draw_read(rng)),
    }
}

impl Op {
    pub(super) fn draw(rng: &mut Rng, number: usize, has_collections: bool) -> Self {
        let mark = format!("{MARK}{number}#");
        let script = |rng: &mut Rng| {
            let mut lines = vec![format!("PUBLISH {CHANNEL} {mark}")];
            lines.extend(commands(rng, true, has_collections));
            lines.extend(rng.chance(1, 12).then(|| ABORT.into()));
            Part::Script(lines)
        };
        let command = |line| Self::Alone(Part::Command(line));
        match rng.below(if has_collections { 24 } else { 20 }) {
            0..5 => command(format!("SET short {mark} PX {}", 1 << rng.below(8))),
            5 => command(format!("SET cache {mark} PX 3600000")),
            6 => command(format!("PUBLISH {CHANNEL} {mark}")),
            7..16 => Self::Alone(script(rng)),
            20.. => command(collections::draw_write(rng, &mark)),
            _ => {
                let mut parts = vec![Part::Command(format!("DEL {mark}"))];
                parts.extend(commands(rng, false, has_collections).into_iter().map(Part::Command));
                if rng.chance(2, 3) {
                    parts.insert(1 + rng.below(parts.len() as u64) as usize, script(rng));
                }
                Self::Multi(parts)
            }
        }
    }

    pub(super) fn parts(&self) -> &[Part] {
        match self {
            Self::Alone(part) => core::slice::from_ref(part),
            Self::Multi(parts) => parts,
        }
    }

    pub(super) fn has_script(&self) -> bool {
        self.parts().iter().any(|part| matches!(part, Part::Script(_)))
    }

    pub(super) fn aborts(&self) -> bool {
        self.parts()
            .iter()
            .any(|part| matches!(part, Part::Script(lines) if lines.iter().any(|it| it == ABORT)))
    }

    /// Returns the commands that a client sends for this operation, each as a list of arguments. `once` is put
    /// in front of the command that executes the operation, which is EXEC for a transaction.
    pub(super) fn requests(&self, number: usize, once: Vec<Bytes>) -> Vec<Vec<Bytes>> {
        // Change the script text every 100 operations, so that the nodes keep having to cache new scripts.
        let eval = format!("EVAL toy{} 0", number / 100);
        match self {
            Self::Alone(part) => vec![[once, part.request(&eval)].concat()],
            Self::Multi(parts) => {
                let queued = parts.iter().map(|part| part.request(&eval));
                [words("MULTI")].into_iter().chain(queued).chain([[once, words("EXEC")].concat()]).collect()
            }
        }
    }
}

impl Part {
    /// Returns the name and arguments of the command to send. For a script, these are `eval` followed by the
    /// script's lines.
    pub(super) fn request(&self, eval: &str) -> Vec<Bytes> {
        match self {
            Self::Command(line) => words(line),
            Self::Script(lines) => {
                words(eval).into_iter().chain(lines.iter().cloned().map(Bytes::from)).collect()
            }
        }
    }
}

/// A toy interpreter that runs a [`Part::Script`] by calling each of the script's arguments as a command. The
/// simulator cannot use Lua, which lives in the driver crate.
#[derive(Debug)]
pub(super) enum Toy {
    /// Runs within a step. Every tenth operation runs out of time there, after all of its commands.
    InStep,
    /// Runs within a step, where [`ABORT`] hits a limit. That abort is final, whereas a script that runs out of
    /// time gets a second try as a long script.
    Limited,
    /// Runs long scripts.
    Patient,
}

impl Toy {
    /// Returns an engine that hands slow scripts over to the long-script thread, as the server's engine does.
    pub(super) fn deferring(self) -> Box<Engine<Self>> {
        Box::new(Engine::new(self, Default::default()).deferring())
    }
}

impl Interpreter for Toy {
    fn begin(&mut self) {}

    /// Reports a fixed cost per script, chosen so that one step of a node has time for three scripts.
    fn spent(&self) -> u64 {
        700_000
    }

    fn compile(&mut self, _: Script<'_>, _: &mut Vec<u8>) -> Result<bool, Abort> {
        Ok(true)
    }

    fn run(
        &mut self,
        _: Script<'_>,
        _: &[Bytes],
        lines: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        write::array(out, lines.iter().filter(|line| !line.starts_with(b"PUBLISH")).count());
        for line in lines {
            match &*String::from_utf8_lossy(line) {
                ABORT if matches!(self, Self::Limited) => return Err(Abort::Limit),
                ABORT => return Err(Abort::Time),
                line if line.starts_with("PUBLISH") => host.call(&words(line), &mut Vec::new())?,
                line => host.call(&words(line), out)?,
            }
        }
        let is_long = lines.first().and_then(|line| mark_in(line)).is_some_and(|number| number % 10 == 9);
        if is_long && matches!(self, Self::InStep) { Err(Abort::Time) } else { Ok(()) }
    }
}
