//! Converts a client's command into the compact bytes that the log stores, and back.
//!
//! A [`Parser`] reads the arguments that the client sent. An [`Operation`] declares its arguments as a tuple of
//! [`Argument`] types, each of which knows how to pack and unpack itself, and how to add itself to an [`Argv`]
//! for the slow log. A [`Meter`] estimates how long an operation will take.
//!
//! ```text
//! parser          reads a client's arguments from left to right
//! operation       the traits that every command implements, and its entry in the operation table
//! argument        the `Argument` trait, and the basic argument types
//! list            an argument that repeats until the end of the command
//! rest            arguments that stay unparsed until the command runs
//! ttl_change      the options EX, PX, EXAT, PXAT, KEEPTTL and PERSIST
//! float, float/   the 80-bit floats of INCRBYFLOAT, and the big integers needed to parse them
//! packing         the byte format: opcodes, varints and byte strings
//! argv            an encoded command converted back to its name and arguments
//! meter           cost estimates
//! ```

mod argument;
mod argv;
mod float;
mod footprint;
mod list;
pub(super) mod meter;
mod operation;
mod packing;
mod parser;
pub(super) mod prefix;
pub(super) mod rest;
pub(super) mod selection;
mod ttl_change;

pub(super) use argument::{Argument, Blob, Byte, Key};
pub(super) use argv::Argv;
pub(super) use float::Extended;
pub(super) use footprint::{CERTAINLY_HEAVY, Footprint, heavy_if_large};
pub(super) use list::List;
pub(super) use meter::Meter;
pub(super) use operation::{
    Awaited, Blocks, CHEAP, Done, Family, Operation, OperationSpec, Parsed, Read, Replied, Run, Write,
    admitted, fail, metered, positional, read, whole,
};
pub(super) use packing::{Fields, Packer, READ_BIT, Refused, Unpacker, fields};
pub(super) use parser::{Parse, Parser};
pub(super) use ttl_change::{TimeUnit, TtlChange, TtlOption};

/// A non-empty list of key arguments.
pub(super) type Keys<'a> = List<'a, Key<'a>>;

/// A non-empty list of key-value arguments, as in MSET.
pub(super) type Pairs<'a> = List<'a, (Key<'a>, Blob<'a>)>;
