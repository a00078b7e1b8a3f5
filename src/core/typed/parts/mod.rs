//! Saves and loads a large [`Model`](crate::Model) without a second copy of it, and without code from its author.
//!
//! # The problem
//!
//! Serde encodes a value in one call and decodes it in another, and a snapshot is decoded once as a check. A node would
//! so hold the state, its clone, the bytes and the decoded state.
//!
//! # The method
//!
//! Nearly all of a large state is in a few collections. This module treats them as *holes* in a small *skeleton*:
//!
//! ```text
//! state      { users: {ann, bob, … a million more}, next_id: 7, log: [a, b, c] }
//! skeleton   { users: {},                           next_id: 7, log: []        }
//! a part     { users: {ann, bob, … 500 more},       next_id: 7, log: []        }
//! ```
//!
//! A *part* is the skeleton with one *batch* of elements in one hole. It is a small value of the model's own type, so it
//! gets all the checks of `cbor.rs`. Parts exist only for those checks: the file has the encoding of the whole state,
//! as every release reads and writes it.
//!
//! * **To save,** the node takes whichever copy is smaller. That is the clone of a persistent map, which is then encoded
//!   a few batches at a time. For a `BTreeMap` it is the encoding, whose batches are freed as they are written.
//! * **To load,** the node checks each part, and then decodes the whole state while it frees the bytes.
//!
//! # When it does not apply
//!
//! A user's own `Deserialize` may compare two collections, and so refuse a part or panic on it. A collection is therefore
//! a hole only if no such code can see it: it has a known type, and only derived structs and newtypes lead to it. Anything
//! else belongs to the skeleton. A state that is small, or whose skeleton is not, takes the way of `snapshot.rs`.
//!
//! These rules read the names of types, which Rust does not promise to keep. An unknown name costs memory, and no data.
//!
//! | file | job |
//! | --- | --- |
//! | `types.rs` | knows the collections of the standard library and of common crates |
//! | `probe.rs` | asks a type's `Deserialize` where its holes are |
//! | `split.rs` | takes a value apart at those holes |
//! | `estimate.rs` | guesses the sizes of a clone and of an encoding from a few elements |
//! | `skeleton.rs` | makes parts |
//! | `save.rs`, `load.rs` | the two directions |

mod estimate;
mod load;
mod probe;
mod save;
mod skeleton;
mod split;
#[cfg(test)]
mod tests;
pub(super) mod types;

pub(super) use self::estimate::is_costly_to_clone;
pub(super) use self::load::load;
pub(super) use self::probe::is_hole;
pub(super) use self::save::Writer;

/// The length of an encoding, in bytes, from which a state is handled in parts.
const LONG: u64 = 1 << 20;

/// The encoding of the array and the format's number, which come before the model.
const PREFIX: [u8; 2] = [0x82, super::SNAPSHOT_FORMAT as u8];

/// Returns whether parts help a state of `total` bytes, of which `skeleton` are repeated in each part.
const fn is_worthwhile(total: u64, skeleton: u64) -> bool {
    total >= LONG && skeleton <= total / 16
}

#[cfg(test)]
pub(super) fn is_saved_in_parts<M: crate::Model>(model: &M) -> bool {
    estimate::Survey::total(model).is_some()
}

type Name = &'static str;
