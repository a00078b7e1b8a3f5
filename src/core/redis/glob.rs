//! The glob patterns of Redis: `*`, `?`, `[abc]`, `[^a-z]`, and `\` to escape a character.

/// Returns whether `pattern` matches all of `text`. Each matching step decrements `budget`, and `None` is
/// returned if the budget runs out.
///
/// After a mismatch, the matcher backtracks only to the last `*`, which can match whatever an earlier `*`
/// could. The cost is therefore at most the product of the two lengths. Backtracking to every `*` would take
/// exponential time.
pub fn matches(pattern: &[u8], text: &[u8], budget: &mut u64) -> Option<bool> {
    if text.is_empty() {
        // As in Redis, empty text matches only the empty pattern and a single `*`. Even `**` does not match.
        return Some(matches!(pattern, b"" | b"*"));
    }
    let (mut pattern, mut text) = (pattern, text);
    let mut retry: Option<(&[u8], &[u8])> = None;
    loop {
        *budget = budget.checked_sub(1)?;
        if let [b'*', rest @ ..] = pattern {
            if rest.is_empty() {
                return Some(true);
            }
            retry = Some((rest, text));
            pattern = rest;
            continue;
        }
        let Some((&byte, after)) = text.split_first() else {
            return Some(pattern.is_empty());
        };
        let (fits, rest) = one(pattern, byte);
        *budget = budget.checked_sub(pattern.len().abs_diff(rest.len()) as u64)?;
        if fits {
            (pattern, text) = (rest, after);
            continue;
        }
        let Some((from, [_, shorter @ ..])) = retry else { return Some(false) };
        retry = Some((from, shorter));
        (pattern, text) = (from, shorter);
    }
}

/// Matches `byte` against the first element of `pattern`, which must not be a `*`. Returns whether it matched,
/// and the rest of the pattern.
fn one(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', rest @ ..] => {
            let (found, rest) = class(rest, byte);
            (!found, rest)
        }
        [b'[', rest @ ..] => class(rest, byte),
        [b'\\', escaped, rest @ ..] => (*escaped == byte, rest),
        [literal, rest @ ..] => (*literal == byte, rest),
    }
}

/// Matches `byte` against a character class. `pattern` starts just after the opening bracket. Returns whether
/// the class contains `byte`, and the rest of the pattern. An unterminated class extends to the end of the
/// pattern.
fn class(mut pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut found = false;
    loop {
        pattern = match pattern {
            [] => return (found, pattern),
            [b'\\', escaped, rest @ ..] => {
                found |= *escaped == byte;
                rest
            }
            [b']', rest @ ..] => return (found, rest),
            [from, b'-', to, rest @ ..] => {
                found |= (*from.min(to)..=*from.max(to)).contains(&byte);
                rest
            }
            [member, rest @ ..] => {
                found |= *member == byte;
                rest
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn fits(pattern: &[u8], text: &[u8]) -> bool {
        let mut budget = u64::MAX;
        matches(pattern, text, &mut budget).unwrap()
    }

    #[test]
    fn glob_patterns_match_as_in_redis() {
        let yes: [(&str, &str); 26] = [
            ("", ""),
            ("*", ""),
            ("*", "anything"),
            ("h?llo", "hello"),
            ("h*llo", "hllo"),
            ("h*llo", "heeeello"),
            ("h[ae]llo", "hallo"),
            ("h[^e]llo", "hbllo"),
            ("h[a-b]llo", "hbllo"),
            ("h[b-a]llo", "hallo"),
            ("h\\*llo", "h*llo"),
            ("h\\?llo", "h?llo"),
            ("[\\]]", "]"),
            ("[\\-x]", "-"),
            ("[a-]", "^"),
            ("[a", "a"),
            ("[^", "x"),
            ("a\\", "a\\"),
            ("**a**", "xxaxx"),
            ("*a*b*c", "aabbcc"),
            ("user:*:name", "user:1:2:name"),
            ("a*", "a"),
            ("a**", "a"),
            ("[^]", "x"),
            ("?*?", "ab"),
            ("*.*", "a.b.c"),
        ];
        for (pattern, text) in yes {
            assert!(fits(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
        let no: [(&str, &str); 15] = [
            ("**", ""),
            ("", "a"),
            ("a", ""),
            ("?", ""),
            ("h?llo", "hllo"),
            ("h[ae]llo", "hillo"),
            ("h[^e]llo", "hello"),
            ("h\\*llo", "hello"),
            ("[]a]", "a"),
            ("[", "["),
            ("hello", "Hello"),
            ("*a", "ab"),
            ("a*b", "acbc"),
            ("?*?", "a"),
            ("[a-c]", "-"),
        ];
        for (pattern, text) in no {
            assert!(!fits(pattern.as_bytes(), text.as_bytes()), "{pattern} {text}");
        }
    }

    /// A naive recursive matcher that serves as the reference implementation. May take exponential time.
    fn slow(pattern: &[u8], text: &[u8]) -> bool {
        match pattern {
            [] => text.is_empty(),
            [b'*', rest @ ..] => (0..=text.len()).any(|at| slow(rest, &text[at..])),
            _ => text.split_first().is_some_and(|(&byte, after)| {
                let (fits, rest) = one(pattern, byte);
                fits && slow(rest, after)
            }),
        }
    }

    #[test]
    fn glob_matcher_agrees_with_naive_reference_on_random_input() {
        let mut rng = Rng::new(11);
        let mut draw = |alphabet: &[u8], most: u64| -> Vec<u8> {
            (0..rng.below(most)).map(|_| alphabet[rng.below(alphabet.len() as u64) as usize]).collect()
        };
        for _ in 0..50_000 {
            let (pattern, text) = (draw(b"ab**?[]^-\\", 9), draw(b"ab-]", 7));
            // Skip empty text: Redis does not match it against `**`, but the reference implementation does.
            if !text.is_empty() {
                assert_eq!(fits(&pattern, &text), slow(&pattern, &text), "{pattern:?} {text:?}");
            }
        }
    }

    #[test]
    fn glob_cost_is_bounded_by_pattern_length_times_text_length() {
        let (pattern, text) = (b"a*".repeat(40), b"a".repeat(200));
        let pattern = [&pattern[..], b"b"].concat();
        let mut budget = 2 * (pattern.len() * text.len()) as u64;
        assert_eq!(matches(&pattern, &text, &mut budget), Some(false));
        assert_eq!(matches(&pattern, &text, &mut 50), None);
    }
}
