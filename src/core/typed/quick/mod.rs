//! A fast path for the usual CBOR, which works on slices where ciborium copies through a stream.
//!
//! Ciborium stays the reference. Both directions *decline* whatever is unusual, such as tags, damaged input or an
//! unexpected type, and ciborium then does the whole value again. So all errors are ciborium's.
//! `driver/tokio/tests/values` and the fuzz target `cbor` compare the two.
//!
//! CBOR has the same null for `None` and `Some(None)`. A state with such a value is therefore written in the *tagged* form,
//! which has [`SOME`] before each `Some` whose content begins with a null or with that tag. Ciborium can neither read that form nor
//! see the marks of unused fields (`unused/`). The *extended* reader does both, so it does not decline long strings, or lists and
//! maps of an unknown length.
//!
//! The other CBOR crates cannot serve here, because they write other bytes for floats or for `()`.

mod read;
mod write;

pub(super) use self::read::{may_be_tagged, parse, parse_extended};
pub(super) use self::write::{Written, append, append_head, append_tagged};

type Name = &'static str;

// The major types of RFC 8949, and the simple values.
const POSITIVE: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const FALSE: u8 = 0xf4;
const TRUE: u8 = 0xf5;
const NULL: u8 = 0xf6;
const UNDEFINED: u8 = 0xf7;
const INDEFINITE: u8 = 31;
const BREAK: u8 = 0xff;

/// The CBOR tag with the number 0x534f4d45.
const SOME: &[u8] = b"\xdaSOME";

/// The deepest nesting that is handled here. A deeper value goes to ciborium, which takes 256 levels.
const MAX_DEPTH: u8 = 64;

/// The name of the enum as which ciborium's types for tags pose.
const TAG: Name = "@@TAG@@";
