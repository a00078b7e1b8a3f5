//! Expands a command template from `forms.rs` into random arguments.

use quorate::rng::Rng;

use super::forms::{Family, HASHES, LISTS, SETS, SORTED_SETS};
use crate::arguments::{Arg, pick, recased};

type Word = Vec<u8>;

/// Short element names. `SORT` parses some of them as numbers. None of those numbers equals the text of a score
/// printed with 17 digits.
const NAMES: &[&[u8]] =
    &[b"a", b"b", b"c", b"ab", b"B", b"1", b"2", b"10", b"-3", b"01", b"1.5", b"", b"\xff\r\n", b"a[b]?\\"];

const SCORES: &[&str] = &[
    "0",
    "-0",
    "1.5",
    "-2.25",
    "0.1",
    "0.2",
    "3.0e3",
    ".5",
    "+2",
    "1e17",
    "1e-7",
    "123456789012345678",
    "0x10",
    "inf",
    "-inf",
    "+inf",
    "1.7e308",
    "1700000000123.5",
];

/// The kind of elements that the collections of an episode hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Elements {
    Names,
    /// Integers, which Redis keeps sorted in a small set (an intset).
    Integers,
    /// Names of up to 200 bytes. Few such names fit into one leaf, so Quorate's trees grow deep.
    Long,
}

/// Generates the random arguments for one episode.
#[derive(Debug)]
pub(super) struct Values {
    pub(super) rng: Rng,
    pub(super) elements: Elements,
    /// The number of distinct elements to choose from, which roughly sets the size of a collection.
    pub(super) size: u64,
    /// The key names from which `<key>` is chosen.
    pub(super) keys: Vec<&'static str>,
    /// The count chosen for the most recent `#( … )`, which `=( … )` reuses.
    count: u64,
}

/// The arguments generated so far for a command, and the option keywords among them.
#[derive(Debug, Default)]
pub(super) struct Drawn {
    pub(super) argv: Vec<Word>,
    pub(super) options: Vec<&'static str>,
}

pub(super) fn is_option(token: &str) -> bool {
    token.bytes().all(|byte| byte.is_ascii_uppercase())
}

fn word(text: impl ToString) -> Word {
    text.to_string().into_bytes()
}

/// Parses the tokens that follow an opening bracket. Returns the comma-separated alternatives inside the
/// bracket, and the tokens after the closing bracket.
fn bracket<'t>(tokens: &'t [&'static str]) -> (Vec<&'t [&'static str]>, &'t [&'static str]) {
    let (mut alternatives, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, token) in tokens.iter().enumerate() {
        let closes = matches!(*token, ")" | "]" | "}");
        if depth == 0 && (closes || *token == ",") {
            alternatives.push(&tokens[start..at]);
            start = at + 1;
            if closes {
                return (alternatives, &tokens[start..]);
            }
        }
        depth += i32::from(token.ends_with(['(', '[', '{'])) - i32::from(closes);
    }
    panic!("{tokens:?} lacks a closing bracket")
}

impl Values {
    pub(super) fn new(mut rng: Rng) -> Self {
        let elements =
            pick(&mut rng, &[Elements::Names, Elements::Names, Elements::Integers, Elements::Long]);
        let size = pick(&mut rng, &[4, 8, 14, 14, 14, 60, 200, 1500]);
        Self { rng, elements, size, keys: Vec::new(), count: 0 }
    }

    /// Returns whether a collection may exceed 1 KiB, the size up to which Quorate keeps elements in insertion
    /// order.
    pub(super) fn may_be_large(&self) -> bool {
        self.size > NAMES.len() as u64 || self.elements == Elements::Long
    }

    pub(super) fn draw(&mut self, form: &'static str) -> Drawn {
        let mut drawn = Drawn::default();
        self.expand(&form.split(' ').collect::<Vec<_>>(), &mut drawn);
        drawn
    }

    fn expand(&mut self, mut tokens: &[&'static str], out: &mut Drawn) {
        while let [token, rest @ ..] = tokens {
            tokens = rest;
            if token.ends_with(['(', '[', '{']) {
                let alternatives;
                (alternatives, tokens) = bracket(rest);
                self.choose(token, alternatives, out).into_iter().for_each(|chosen| self.expand(chosen, out));
            } else if let Some((prefix, name)) = token.strip_suffix('>').and_then(|it| it.split_once('<')) {
                out.argv.extend(self.argument(name).iter().map(|word| [prefix.as_bytes(), word].concat()));
            } else if is_option(token) {
                out.options.push(token);
                out.argv.push(recased(token.as_bytes(), &mut self.rng));
            } else {
                out.argv.push(word(token));
            }
        }
    }

    /// Chooses which of a bracket's `alternatives` to expand, and how often, according to the `opening`
    /// bracket.
    fn choose<T: Copy>(&mut self, opening: &str, mut alternatives: Vec<T>, out: &mut Drawn) -> Vec<T> {
        let times = match opening {
            "{" => {
                alternatives.retain(|_| self.rng.chance(2, 5));
                alternatives.sort_by_cached_key(|_| self.rng.next_u64());
                return alternatives;
            }
            "(" => 1,
            "[" => u64::from(self.rng.chance(2, 3)),
            "*(" if self.rng.chance(1, 2) => 1 + self.rng.below(self.size),
            "*(" | "+(" => 1 + self.rng.below(4),
            "#(" => {
                self.count = 1 + self.rng.below(3);
                out.argv.push(word(self.count));
                self.count
            }
            "=(" => self.count,
            _ => panic!("{opening} is no bracket"),
        };
        (0..times).map(|_| pick(&mut self.rng, &alternatives)).collect()
    }

    fn argument(&mut self, name: &str) -> Vec<Word> {
        let mut pair = match name {
            "range" if self.rng.chance(1, 2) => {
                [word(self.rng.below(3)), word(-1 - self.rng.below(3).cast_signed())]
            }
            "range" => [self.one("index"), self.one("index")],
            "limit" => [word(self.rng.below(self.size / 2 + 1).cast_signed() - 1), self.one("sample")],
            "scores" | "scores-down" => self.bounds("-inf", "+inf", &["", "", "("], "score"),
            "names" | "names-down" => self.bounds("-", "+", &["[", "("], "member"),
            _ => return vec![self.one(name)],
        };
        if name.ends_with("-down") {
            pair.reverse();
        }
        pair.into()
    }

    fn bounds(&mut self, least: &str, most: &str, marks: &[&str], of: &str) -> [Word; 2] {
        [least, most].map(|end| match self.rng.below(30) {
            0 => word(pick(&mut self.rng, &[least, most])),
            1..10 => word(end),
            _ => [word(pick(&mut self.rng, marks)), self.one(of)].concat(),
        })
    }

    pub(super) fn one(&mut self, name: &str) -> Word {
        let (rng, size) = (&mut self.rng, self.size);
        let mut key_of = |family: &Family| word(pick(rng, family.keys));
        match name {
            "list" => key_of(&LISTS),
            "source" => {
                let (set, sorted) = (key_of(&SETS), self.one("key"));
                if self.rng.chance(1, 5) { set } else { sorted }
            }
            "key" => match self.rng.below(50) {
                0 => {
                    word(pick(&mut self.rng, &[HASHES, LISTS, SETS, SORTED_SETS].map(|it| it.keys).concat()))
                }
                _ => word(pick(&mut self.rng, &self.keys)),
            },
            "member" => self.element(size),
            // Choose among the first few elements, for which the episode sets `SORT` weights.
            "name" => self.element(size.min(NAMES.len() as u64)),
            "value" if rng.chance(1, 2) => word(rng.below(100)),
            "value" => Arg::Value.good(rng),
            "score" if rng.chance(1, 6) => word(pick(rng, SCORES)),
            "score" => word(rng.below(size).cast_signed() - 2),
            "weight" => word(pick(rng, &["1", "2", "3", "-1", "0", "0.5", "0.1", "1e3", "inf"])),
            "index" => word(rng.below(2 * size).cast_signed() - size.cast_signed()),
            "count" if rng.chance(1, 6) => word(rng.below(2 * size)),
            "count" => word(rng.below(4)),
            "sample" if rng.chance(1, 3) => word(rng.below(3 * size).cast_signed() - size.cast_signed()),
            "sample" | "rank" => word(rng.below(7).cast_signed() - 3),
            "page" => word(1 + size / 20 + rng.below(size)),
            "pattern" if rng.chance(1, 2) => word(pick(rng, &["*1*", "*2", "?", "e*"])),
            "pattern" => Arg::Pattern.good(rng),
            "database" => word(pick(rng, &[0, 0, 0, 1, 1, 15])),
            "by" => word(pick(rng, &["w_*", "w_*", "w:*->f", "w:*->g", "w:*->", "*", "nosort", "#"])),
            "get" => word(pick(rng, &["#", "#", "w_*", "w:*->f", "w:*->g", "w:*", "w_*->f", "w_a", "*"])),
            "integer" => Arg::Integer.good(rng),
            "float" => Arg::Float.good(rng),
            "seconds" => Arg::Seconds.good(rng),
            "millis" => Arg::Millis.good(rng),
            "at-seconds" => Arg::AtSeconds.good(rng),
            "at-millis" => Arg::AtMillis.good(rng),
            _ => panic!("<{name}> is no argument"),
        }
    }

    /// Returns a random element from the first `among` possible elements.
    fn element(&mut self, among: u64) -> Word {
        let number = usize::try_from(self.rng.below(among)).unwrap();
        match self.elements {
            Elements::Names => {
                NAMES.get(number).map_or_else(|| word(format!("e{number}")), |name| name.to_vec())
            }
            Elements::Integers => word((number.cast_signed() - 3).pow(3) * 7),
            Elements::Long => word(format!("{}{number}", "e".repeat(number * 37 % 200))),
        }
    }
}
