//! What clients write and read, and the interpreter of their scripts.
//!
//! Each write contains a *mark* with its number, by which the model finds it in the log.

use bytes::Bytes;

use super::collections;
use crate::codec::resp::write;
use crate::rng::Rng;
use crate::script::{Abort, Host, Interpreter, Script};

/// Precedes the number of an operation.
const MARK: &str = "#op#";
/// The channel of all messages.
pub(super) const CHANNEL: &str = "news";
/// The keys of strings. No two of them can expire at the same time, so the order of evictions is known.
pub(super) const KEYS: [&str; 5] = ["count", "short", "hits", "long", "cache"];
/// As a line of a script: the script runs out of time.
pub(super) const ABORT: &str = "ABORT";

/// A write of a client.
#[derive(Debug, Clone)]
pub(super) enum Op {
    Alone(Part),
    Multi(Vec<Part>),
}

/// A command of a client, as lines for [`argv`].
#[derive(Debug, Clone)]
pub(super) enum Part {
    Command(String),
    /// A script that calls these commands, and returns the replies of all but PUBLISH.
    Script(Vec<String>),
}

/// Splits a line. A word `*N` stands for N bytes, so that a short script can have long effects.
pub(super) fn words(line: &str) -> Vec<Bytes> {
    let long = |word: &str| Some("-".repeat(word.strip_prefix('*')?.parse().ok()?));
    line.split(' ').map(|word| long(word).unwrap_or_else(|| word.to_string()).into()).collect()
}

/// The number in the first mark.
pub(super) fn mark_in(bytes: &[u8]) -> Option<usize> {
    String::from_utf8_lossy(bytes).split_once(MARK)?.1.split('#').next()?.parse().ok()
}

/// Commands for a script or a transaction. Reads stand before writes of the same key, to show an eviction
/// between them.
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

/// A read. Its keys outlive a run, so its reply depends on the log alone.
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

    /// The commands to send, each as its words. `once` precedes the one that runs it.
    pub(super) fn requests(&self, number: usize, once: Vec<Bytes>) -> Vec<Vec<Bytes>> {
        // The text changes now and then, so that nodes have to remember new ones.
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
    /// Its words. Those of a script begin with `eval`.
    pub(super) fn request(&self, eval: &str) -> Vec<Bytes> {
        match self {
            Self::Command(line) => words(line),
            Self::Script(lines) => {
                words(eval).into_iter().chain(lines.iter().cloned().map(Bytes::from)).collect()
            }
        }
    }
}

/// Runs a [`Part::Script`], whose lines are its arguments. Lua is the driver's.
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
        _: &[Bytes],
        lines: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        write::array(out, lines.iter().filter(|line| !line.starts_with(b"PUBLISH")).count());
        for line in lines {
            match &*String::from_utf8_lossy(line) {
                ABORT => return Err(Abort::Time),
                line if line.starts_with("PUBLISH") => host.call(&words(line), &mut Vec::new())?,
                line => host.call(&words(line), out)?,
            }
        }
        Ok(())
    }
}
