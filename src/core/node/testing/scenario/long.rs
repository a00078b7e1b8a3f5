//! Plans a long solo run: its length, the moments at which its twin is loaded, and the kinds of commands that it mutes.
//!
//! Length alone reaches little. A map that is cleared by every tenth command never has 64 keys. So a long run mutes
//! half of the kinds of commands for a while.

use alloc::vec::Vec;

use ciborium::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::node::testing::notation::{decode, encode};
use crate::rng::Rng;

/// One in this many seeds makes a long run.
pub(super) const SHARE: u64 = 8;

/// The numbers of moves of consecutive long runs.
const LENGTHS: [u64; 8] = [10_000, 1_000, 500, 2_500, 1_000, 500, 5_000, 250];

/// The number of moves after which a third of the runs mute other kinds. Another third do so only halfway.
const PHASE: u64 = 400;

/// The number of muted commands in a row after which other kinds are muted. A state may allow only a single kind.
const MOST_MUTED: u32 = 64;

/// The length of a snapshot, in bytes, at which a run ends early.
const LARGEST_STATE: usize = 1 << 20;

pub(super) struct Long {
    rng: Rng,
    pub(super) length: u64,
    made: u64,
    next_reload: u64,
    phase: u64,
    /// The seed of the hash that mutes half of the kinds, if any are muted.
    muting: Option<u64>,
    muted_in_a_row: u32,
}

impl Long {
    pub(super) fn of_seed(seed: u64) -> Self {
        let (mut rng, number) = (Rng::stream(seed, u64::MAX), seed / SHARE);
        let length = LENGTHS[number as usize % LENGTHS.len()];
        // Each length meets each way to mute, because three and the number of lengths have no common factor.
        let (muting, phase) =
            ((number % 3 != 0).then(|| rng.next_u64()), [u64::MAX, PHASE, length / 2][number as usize % 3]);
        Self { rng, length, made: 0, next_reload: 8, phase, muting, muted_in_a_row: 0 }
    }

    /// Counts a move, and returns whether it loads the twin. The intervals grow with the run, as the state may.
    pub(super) fn reloads(&mut self) -> bool {
        self.made += 1;
        if self.made.is_multiple_of(self.phase) {
            self.muting = Some(self.rng.next_u64());
        }
        let is_due = self.made == self.next_reload;
        if is_due {
            self.next_reload =
                (self.made + 2 + self.made / 4 + self.rng.below(self.made / 2)).min(self.length + 1);
        }
        is_due
    }

    /// Returns whether the latest move is the last one with this twin, which is then compared with the state.
    pub(super) const fn is_thorough(&self) -> bool {
        self.made + 1 == self.next_reload
    }

    pub(super) const fn has_room(snapshot_len: usize) -> bool {
        snapshot_len < LARGEST_STATE
    }

    pub(super) fn mutes(&mut self, command: &[u8]) -> bool {
        let is_muted =
            self.muting.is_some_and(|it| xxh3_64_with_seed(&kind_of(command), it).is_multiple_of(2));
        self.muted_in_a_row = if is_muted { self.muted_in_a_row + 1 } else { 0 };
        if self.muted_in_a_row == MOST_MUTED {
            (self.muting, self.muted_in_a_row) = (Some(self.rng.next_u64()), 0);
        }
        is_muted
    }
}

/// Returns the encoded name of an enum's variant. For a struct or a tuple, the kind is that of its first field.
pub(super) fn kind_of(command: &[u8]) -> Vec<u8> {
    fn head(value: &Value) -> &Value {
        match value {
            Value::Map(fields) if fields.len() == 1 => &fields[0].0,
            Value::Map(fields) => fields.first().map_or(value, |(_, first)| head(first)),
            Value::Array(items) => items.first().map_or(value, head),
            _ => value,
        }
    }
    decode(command).map(|it| encode(head(&it))).unwrap_or_default()
}
