//! Finds the patterns that match a channel, without trying all of them.
//!
//! A pattern can match only if its literal prefix (the part before the first special character) is a prefix of
//! the channel name. Patterns are stored in sorted order, so the search can skip each whole range of patterns
//! with a different prefix.

use bytes::Bytes;

use crate::cow_map::CowMap;
use crate::redis::glob;

/// The glob characters that end the literal prefix of a pattern.
const SPECIAL: &[u8] = b"*?[\\";

/// The estimated cost, in nanoseconds, of one seek in the sorted patterns. `WORK_OF_STEP` is the cost of one
/// step of glob matching.
const WORK_OF_LEAP: u64 = 200;
const WORK_OF_STEP: u64 = 2;

/// Returns whether `pattern` matches `channel`, and adds the cost to `work`. The number of matching steps has a
/// linear limit, so a pattern that needs quadratic time on a long name counts as not matching.
pub fn matches(pattern: &[u8], channel: &[u8], work: &mut u64) -> bool {
    let most = 16_384 + 16 * (pattern.len() + channel.len()) as u64;
    let mut steps = most;
    let matches = glob::matches(pattern, channel, &mut steps) == Some(true);
    *work += (most - steps) * WORK_OF_STEP;
    matches
}

/// Returns the first pattern greater than `after` whose literal prefix fits `channel`. The caller still has to
/// check the rest of the pattern with `matches`.
pub(crate) fn next_candidate<'a, V>(
    patterns: &'a CowMap<Bytes, V>,
    channel: &[u8],
    after: Option<&Bytes>,
    work: &mut u64,
) -> Option<&'a (Bytes, V)> {
    let mut found = patterns.seek(|pattern| Some(pattern) <= after)?;
    loop {
        let pattern = &found.0;
        let common = pattern.iter().zip(channel).take_while(|(a, b)| a == b && !SPECIAL.contains(a)).count();
        *work += WORK_OF_LEAP + common as u64 * WORK_OF_STEP;
        if pattern.get(common).map_or(common == channel.len(), |byte| SPECIAL.contains(byte)) {
            return Some(found);
        }
        // This pattern cannot match. Find the smallest greater prefix that could: the first `at` bytes of the
        // channel name, followed by the channel's next byte or by a special character.
        let (at, byte) = (0..=common).rev().find_map(|at| {
            let bytes = SPECIAL.iter().chain(channel.get(at));
            Some((at, bytes.filter(|byte| Some(*byte) > pattern.get(at)).min()?))
        })?;
        found = patterns.seek(|it| (&it[..at.min(it.len())], it.get(at)) < (&channel[..at], Some(byte)))?;
    }
}

#[cfg(test)]
mod tests {

    use super::super::{Audience, Scope, Topic};
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn pattern_search_equals_a_linear_scan() {
        let (mut rng, mut audience, mut found) = (Rng::new(3), Audience::default(), 0);
        let mut name =
            || (0..rng.below(6)).map(|_| b"!0AAab*?[]\\"[rng.below(11) as usize]).collect::<Vec<_>>();
        for _ in 0..2_000 {
            audience.recount(&Topic::new(Scope::Pattern, &name()), 0, 1);
            audience.recount(&Topic::new(Scope::Pattern, &name()), 1, 0);
            let channel = Topic::new(Scope::Channel, &name());
            let all = audience.names(Scope::Pattern).filter(|it| matches(it, &channel.name, &mut 0));
            assert!(
                all.cloned().inspect(|_| found += 1).eq(audience.reached_by(&channel).map(|it| it.0.name))
            );
        }
        assert!(found > 2_000, "{found}");
    }

    #[test]
    fn pattern_search_skips_patterns_with_a_different_prefix() {
        let (mut audience, mut work) = (Audience::default(), 0);
        for n in 0..10_000 {
            audience.recount(&Topic::new(Scope::Pattern, format!("user:{n}:*").as_bytes()), 0, 1);
        }
        assert_eq!(audience.receivers(&Topic::new(Scope::Channel, b"user:4711:name"), &mut work), 1);
        assert!(work < 20 * WORK_OF_LEAP, "{work}");
    }
}
