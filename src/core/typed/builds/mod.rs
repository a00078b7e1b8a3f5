//! Describes a user's types, so that nodes can compare builds without any code from the user.
//!
//! | file | answers |
//! | --- | --- |
//! | `fingerprint.rs`, `sums.rs` | Are two states equal? |
//! | `demands.rs` | What must a build know to read this command? |
//! | `skeleton.rs` | Does this command look like an earlier one? |
//! | `names.rs` | Which variants or fields does a type have? |
//!
//! The first two get their input from `walk.rs`.

mod demands;
mod fingerprint;
mod names;
mod skeleton;
mod sums;
#[cfg(test)]
mod tests;
pub(super) mod walk;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) use self::fingerprint::{ValueHash, fingerprint, fingerprint_of_pair, hash_of_value};
use super::cbor::decode_at;
use super::unused::marks;
use crate::replica::{Outline, Program, write_panic};

/// Describes a program with the commands `C`, the queries `Q` and the state `M`.
pub(super) const fn program<C: Serialize + DeserializeOwned, Q: DeserializeOwned, M: DeserializeOwned>()
-> Program {
    Program {
        check_state: |_| Ok(()),
        name: |_| None,
        outline: || Outline::new(names::of::<C>(), names::of::<M>()),
        call_names: || [names::of::<C>(), names::of::<Q>()],
        check: |command, version| decode_at::<C>(command, version).map(drop),
        demands: |command, version| demands::of(&decode_at::<C>(command, version)?, command),
        skeleton: skeleton::of,
        each_form: marks::each_form,
        can_read_reply: |_| true,
        reply_to_panic: write_panic,
    }
}

/// Combines two hashes, in an order that matters.
#[inline]
pub(super) fn mix(first: u64, second: u64) -> u64 {
    let mut hash = (first.rotate_left(23) ^ 0x9e37_79b9_7f4a_7c15).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ hash >> 32).wrapping_add(second).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 29
}

/// Returns the position of the first of `i8`, `u8`, `i16`, … `u64` that holds `magnitude`. An older build may have a
/// narrower type, and then reads only the smaller numbers.
#[inline]
fn width(magnitude: u64) -> u64 {
    match u64::BITS - magnitude.leading_zeros() {
        ..8 => 0,
        8 => 1,
        9..16 => 2,
        16 => 3,
        17..32 => 4,
        32 => 5,
        33..64 => 6,
        _ => 7,
    }
}
