//! An interruptible matcher for Lua 5.1 patterns (Lua manual, §5.4.1). Lua's own matcher in C can backtrack for
//! years on some patterns, and no hook can interrupt it.
//!
//! A pattern is a sequence of items without alternation. The search matches the items in order, and keeps its
//! backtracking points in a `Vec`, so it needs no recursion.

use std::ops::Range;

use mlua::Result;

use super::{budget, fail};

const MAX_CAPTURES: usize = 32;
const MAX_LEN: usize = 64 << 10;

#[derive(Clone, Copy)]
enum Class<'a> {
    Any,
    Byte(u8),
    /// An escape such as `%d` or `%.`, holding the byte after the `%`.
    Escaped(u8),
    /// A set such as `[a-z_]`, holding the bytes between the brackets.
    Set(&'a [u8]),
}

impl<'a> Class<'a> {
    fn take(pattern: &'a [u8]) -> Result<(Self, &'a [u8])> {
        match pattern {
            [] | [b'%'] => fail("malformed pattern (ends with '%')"),
            [b'%', message, rest @ ..] => Ok((Self::Escaped(*message), rest)),
            [b'.', rest @ ..] => Ok((Self::Any, rest)),
            [b'[', rest @ ..] => {
                let mut end = usize::from(rest.starts_with(b"^"));
                while let Some(byte) = rest.get(end) {
                    end += if *byte == b'%' { 2 } else { 1 };
                    if rest.get(end) == Some(&b']') {
                        return Ok((Self::Set(&rest[..end]), &rest[end + 1..]));
                    }
                }
                fail("malformed pattern (missing ']')")
            }
            [byte, rest @ ..] => Ok((Self::Byte(*byte), rest)),
        }
    }

    fn has(self, byte: u8) -> bool {
        match self {
            Self::Any => true,
            Self::Byte(only) => byte == only,
            Self::Escaped(message) => {
                message.is_ascii_lowercase()
                    == match message.to_ascii_lowercase() {
                        b'a' => byte.is_ascii_alphabetic(),
                        b'c' => byte.is_ascii_control(),
                        b'd' => byte.is_ascii_digit(),
                        b'l' => byte.is_ascii_lowercase(),
                        b'p' => byte.is_ascii_punctuation(),
                        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
                        b'u' => byte.is_ascii_uppercase(),
                        b'w' => byte.is_ascii_alphanumeric(),
                        b'x' => byte.is_ascii_hexdigit(),
                        b'z' => byte == 0,
                        _ => return byte == message,
                    }
            }
            Self::Set(set) => {
                let (mut rest, mut is_in) = (set.strip_prefix(b"^").unwrap_or(set), false);
                while !is_in {
                    (is_in, rest) = match rest {
                        [] => break,
                        [b'%', message, rest @ ..] => (Self::Escaped(*message).has(byte), rest),
                        [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
                        [one, rest @ ..] => (*one == byte, rest),
                    };
                }
                is_in != set.starts_with(b"^")
            }
        }
    }
}

#[derive(Clone, Copy)]
enum Item<'a> {
    /// Matches as many bytes of the class as possible, between a minimum and a maximum count.
    Greedy(Class<'a>, usize, usize),
    Lazy(Class<'a>),
    Open(usize),
    Close(usize),
    Same(usize),
    Balanced(u8, u8),
    Frontier(Class<'a>),
    End,
}

#[derive(Clone)]
pub(super) struct Capture {
    pub(super) range: Range<usize>,
    /// Whether this is the position capture `()`, which yields a position instead of a substring.
    pub(super) is_position: bool,
}

#[derive(Default)]
pub(super) struct Pattern<'a> {
    items: Vec<Item<'a>>,
    pub(super) is_anchored: bool,
    /// The captures of the last match.
    pub(super) captures: Vec<Capture>,
    /// The backtracking stack, with an entry for each item that could match a different length:
    /// `(item index, earliest end, end being tried)`.
    choices: Vec<(usize, usize, usize)>,
    steps: usize,
}

impl<'a> Pattern<'a> {
    /// Parses a pattern. `gmatch` passes `false` for `may_anchor`, because it treats a leading `^` as a
    /// literal.
    pub(super) fn parse(text: &'a [u8], may_anchor: bool) -> Result<Self> {
        if text.len() > MAX_LEN {
            return fail("pattern too complex");
        }
        let mut this = Self { is_anchored: may_anchor && text.starts_with(b"^"), ..Self::default() };
        let (mut text, mut open) = (&text[usize::from(this.is_anchored)..], Vec::new());
        while !text.is_empty() {
            let item;
            let count = this.captures.len();
            (item, text) = match text {
                [b'(', ..] if count == MAX_CAPTURES => return fail("too many captures"),
                [b'(', rest @ ..] => {
                    open.push(count);
                    this.captures.push(Capture { range: 0..0, is_position: rest.starts_with(b")") });
                    (Item::Open(count), rest)
                }
                [b')', rest @ ..] => {
                    (Item::Close(open.pop().map_or_else(|| fail("invalid pattern capture"), Ok)?), rest)
                }
                [b'$'] => (Item::End, &[][..]),
                [b'%', b'b', first, last, rest @ ..] => (Item::Balanced(*first, *last), rest),
                [b'%', b'b', ..] => return fail("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => {
                    Class::take(&text[2..]).map(|(set, rest)| (Item::Frontier(set), rest))?
                }
                [b'%', b'f', ..] => return fail("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => match usize::from(digit.wrapping_sub(b'1')) {
                    nth if nth < count && !open.contains(&nth) => (Item::Same(nth), rest),
                    _ => return fail("invalid capture index"),
                },
                _ => match Class::take(text)? {
                    (class, [b'*', rest @ ..]) => (Item::Greedy(class, 0, usize::MAX), rest),
                    (class, [b'+', rest @ ..]) => (Item::Greedy(class, 1, usize::MAX), rest),
                    (class, [b'?', rest @ ..]) => (Item::Greedy(class, 0, 1), rest),
                    (class, [b'-', rest @ ..]) => (Item::Lazy(class), rest),
                    (class, rest) => (Item::Greedy(class, 1, 1), rest),
                },
            };
            this.items.push(item);
        }
        if open.is_empty() { Ok(this) } else { fail("unfinished capture") }
    }

    /// Returns the range of the first match that begins at or after offset `from`.
    pub(super) fn find(&mut self, text: &[u8], from: usize) -> Result<Option<Range<usize>>> {
        for start in (from..=text.len()).take(if self.is_anchored { 1 } else { usize::MAX }) {
            let mut place = Some((0, start));
            self.choices.clear();
            while let Some((item, at)) = place {
                if item == self.items.len() {
                    return Ok(Some(start..at));
                }
                place = match self.advance(item, text, at)? {
                    Some(end) => Some((item + 1, end)),
                    None => self.go_back(text)?,
                };
            }
        }
        Ok(None)
    }

    fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps < 1 << 14 {
            return Ok(());
        }
        self.steps = 0;
        budget::check()
    }

    fn fits(&mut self, class: Class<'_>, byte: Option<&u8>) -> Result<bool> {
        self.spend(if let Class::Set(set) = class { set.len() } else { 1 })?;
        Ok(byte.is_some_and(|byte| class.has(*byte)))
    }

    /// Matches `item` at offset `at`, and returns the offset at which its first attempt ends, or `None` if it
    /// does not match. Pushes a backtracking point if another length is possible.
    fn advance(&mut self, item: usize, text: &[u8], at: usize) -> Result<Option<usize>> {
        self.spend(1)?;
        let mut end = at;
        match self.items[item] {
            Item::Greedy(class, least, most) => {
                while end - at < most && self.fits(class, text.get(end))? {
                    end += 1;
                }
                self.choices.extend((end > at + least).then_some((item, at + least, end)));
                return Ok((end >= at + least).then_some(end));
            }
            Item::Lazy(_) => self.choices.push((item, at, at)),
            Item::Open(nth) => self.captures[nth].range.start = at,
            Item::Close(nth) => self.captures[nth].range.end = at,
            Item::Same(nth) => {
                let Capture { range, is_position } = self.captures[nth].clone();
                end += range.len();
                self.spend(range.len())?;
                return Ok((!is_position && text.get(at..end) == text.get(range)).then_some(end));
            }
            Item::Balanced(first, last) if text.get(at) == Some(&first) => {
                let mut depth = 1;
                let len = text[at + 1..].iter().position(|&byte| {
                    depth += if byte == last { -1 } else { i64::from(byte == first) };
                    depth == 0
                });
                self.spend(len.unwrap_or(text.len() - at))?;
                return Ok(len.map(|len| at + len + 2));
            }
            Item::Frontier(set) => {
                let [before, next] = [at.wrapping_sub(1), at].map(|at| text.get(at).or(Some(&0)));
                return Ok((!self.fits(set, before)? && self.fits(set, next)?).then_some(at));
            }
            Item::End if at == text.len() => {}
            Item::End | Item::Balanced(..) => return Ok(None),
        }
        Ok(Some(end))
    }

    /// Backtracks to the most recent item that can match a different length. Returns the index of the next item
    /// and the offset at which to continue, or `None` if no choice is left.
    fn go_back(&mut self, text: &[u8]) -> Result<Option<(usize, usize)>> {
        while let Some((item, least, end)) = self.choices.pop() {
            let other = match self.items[item] {
                Item::Lazy(class) => self.fits(class, text.get(end))?.then_some(end + 1),
                _ => (end > least).then(|| end - 1),
            };
            if let Some(end) = other {
                self.choices.push((item, least, end));
                return Ok(Some((item + 1, end)));
            }
        }
        Ok(None)
    }
}
