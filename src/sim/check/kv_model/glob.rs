//! Matches Redis's glob patterns. The matcher tracks all possible positions in the pattern at once, like an
//! NFA, so it never backtracks.

/// An element of a glob pattern.
#[derive(Debug)]
enum Element {
    /// `*`, which matches any sequence of bytes.
    Any,
    /// A literal, `?` or a character class. Matches one byte that is in one of the inclusive `ranges`, or in
    /// none of them if `is_negated` is set.
    One { ranges: Vec<(u8, u8)>, is_negated: bool },
}

/// A parsed glob pattern.
#[derive(Debug)]
pub(super) struct Glob {
    elements: Vec<Element>,
    /// Whether the pattern matches the empty string. In Redis, only the empty pattern and a single `*` do.
    fits_nothing: bool,
}

impl Glob {
    pub(super) fn new(mut pattern: &[u8]) -> Self {
        let fits_nothing = matches!(pattern, b"" | b"*");
        let mut elements = Vec::new();
        let literal = |byte| Element::One { ranges: vec![(byte, byte)], is_negated: false };
        while let Some((&byte, mut rest)) = pattern.split_first() {
            elements.push(match (byte, rest.first()) {
                (b'*', _) => Element::Any,
                (b'?', _) => Element::One { ranges: Vec::new(), is_negated: true },
                (b'\\', Some(&escaped)) => {
                    rest = &rest[1..];
                    literal(escaped)
                }
                (b'[', first) => {
                    let is_negated = first == Some(&b'^');
                    rest = &rest[usize::from(is_negated)..];
                    Element::One { ranges: class(&mut rest), is_negated }
                }
                _ => literal(byte),
            });
            pattern = rest;
        }
        Self { elements, fits_nothing }
    }

    /// Returns whether the pattern matches the whole of `text`.
    pub(super) fn matches(&self, text: &[u8]) -> bool {
        if text.is_empty() {
            return self.fits_nothing;
        }
        // `reached[n]` is true if the bytes read so far match the first n elements of the pattern.
        let mut reached = vec![false; self.elements.len() + 1];
        reached[0] = true;
        self.skip_stars(&mut reached);
        for &byte in text {
            let mut next = vec![false; reached.len()];
            for (at, element) in self.elements.iter().enumerate().filter(|&(at, _)| reached[at]) {
                match element {
                    Element::Any => next[at] = true,
                    Element::One { ranges, is_negated } => {
                        let found = ranges.iter().any(|&(from, to)| (from..=to).contains(&byte));
                        next[at + 1] |= found != *is_negated;
                    }
                }
            }
            self.skip_stars(&mut next);
            reached = next;
        }
        reached[self.elements.len()]
    }

    /// Marks the position after each reached `*` as reached too, because `*` can match zero bytes.
    fn skip_stars(&self, reached: &mut [bool]) {
        for (at, element) in self.elements.iter().enumerate() {
            if reached[at] && matches!(element, Element::Any) {
                reached[at + 1] = true;
            }
        }
    }
}

/// Parses a character class into byte ranges. Consumes `pattern` through the closing `]`, or to its end if the
/// class is not closed.
fn class(pattern: &mut &[u8]) -> Vec<(u8, u8)> {
    let mut ranges = Vec::new();
    while let Some((&byte, rest)) = pattern.split_first() {
        *pattern = rest;
        match (byte, rest) {
            (b'\\', [escaped, rest @ ..]) => {
                ranges.push((*escaped, *escaped));
                *pattern = rest;
            }
            (b']', _) => break,
            (from, [b'-', to, rest @ ..]) => {
                ranges.push((from.min(*to), from.max(*to)));
                *pattern = rest;
            }
            (byte, _) => ranges.push((byte, byte)),
        }
    }
    ranges
}
