//! Predicts whether a command or a query will be slow, from earlier ones of the same kind.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::raft::{Entry, EntryKind};
use crate::replica::envelope::Envelope;

/// The number of kinds that are told apart. Kinds are hashed, so the callers' values cannot make the table grow.
const SLOTS: usize = 512;

/// The nanoseconds of slow work that one quick task makes up for. After a query of 50 ms, the next 50 queries of its
/// kind run as tasks. If the 50 ms were only a pause of the process, those tasks cost about a tenth of that time.
const FORGIVEN: u64 = 1_000_000;

/// The most tasks that one slow run causes.
const LONGEST_PROBATION: u64 = 2_000;

/// A group of commands, queries or visits that are expected to take about equally long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Kind(usize);

impl Kind {
    /// Taking a view of the state. That always counts as slow, because it is rare, and the state may have grown a lot.
    pub(super) const VIEW: Self = Self(SLOTS);

    /// Returns the kind of the visits whose closure has the type `T`.
    pub(crate) fn of_type<T>() -> Self {
        Self::hashed(core::any::type_name::<T>().as_bytes(), 0)
    }

    pub(super) fn of_query(query: &[u8]) -> Self {
        Self::of_bytes(query, 1)
    }

    /// Returns `None` for an entry that neither has a command nor is meant to expire anything.
    pub(super) fn of_entry(entry: &Entry) -> Option<Self> {
        match Envelope::decode(&entry.data).filter(|_| entry.kind == EntryKind::Command)? {
            Envelope::Write(command) | Envelope::Once { command, .. } => Some(Self::of_bytes(command, 2)),
            Envelope::Tick => Some(Self::hashed(&[], 3)),
            _ => None,
        }
    }

    /// Groups commands by the magnitude of their length, and by their name. The name is that of the variant if the
    /// bytes are an enum in CBOR, and otherwise the first byte, which is usually an opcode.
    fn of_bytes(bytes: &[u8], family: u64) -> Self {
        let name = match bytes {
            [0xa1, 0x78, len, rest @ ..] | [0x78, len, rest @ ..] => rest.get(..usize::from(*len)),
            [0xa1, head @ 0x60..0x78, rest @ ..] | [head @ 0x60..0x78, rest @ ..] => {
                rest.get(..usize::from(head - 0x60))
            }
            _ => None,
        };
        let magnitude = (bytes.len() | 0xfff).ilog2() / 2;
        Self::hashed(name.or(bytes.get(..1)).unwrap_or_default(), u64::from(magnitude) << 2 | family)
    }

    fn hashed(name: &[u8], seed: u64) -> Self {
        Self(xxh3_64_with_seed(name, seed) as usize % SLOTS)
    }
}

/// For each kind, the number of quick runs that it needs before it may run in a step.
pub(super) struct Costs {
    /// The nanoseconds from which work is slow.
    threshold: u64,
    probation: [u16; SLOTS],
}

impl Costs {
    pub(super) const fn new(threshold: u64) -> Self {
        Self { threshold, probation: [1; SLOTS] }
    }

    pub(super) fn is_slow(&self, kind: Kind, estimate: u64) -> bool {
        self.probation.get(kind.0) != Some(&0) || estimate > self.threshold
    }

    pub(super) fn note(&mut self, kind: Kind, nanos: u64) {
        let earned = if nanos > self.threshold { (nanos / FORGIVEN).clamp(1, LONGEST_PROBATION) } else { 0 };
        if let Some(left) = self.probation.get_mut(kind.0) {
            *left = left.saturating_sub(1).max(earned as u16);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_is_slow_until_quick_runs_have_made_up_for_its_slow_run() {
        let (mut costs, kind) = (Costs::new(10_000_000), Kind::of_query(b"q"));
        assert!(costs.is_slow(kind, 0), "it has never run");
        costs.note(kind, 50_000_000);
        for _ in 0..50 {
            assert!(costs.is_slow(kind, 0));
            costs.note(kind, 1_000);
        }
        assert!(!costs.is_slow(kind, 0) && costs.is_slow(kind, 11_000_000));
    }

    #[test]
    fn kind_depends_on_the_variant_and_on_the_length_but_not_on_the_arguments() {
        let get = Kind::of_query(b"\xa1\x63Get\x61a");
        assert_eq!(get, Kind::of_query(b"\xa1\x63Get\x62bc"));
        assert_ne!(get, Kind::of_query(b"\xa1\x63Sum\x61a"));
        assert_ne!(get, Kind::of_query(&[&b"\xa1\x63Get"[..], &[0; 1 << 20]].concat()));
    }
}
