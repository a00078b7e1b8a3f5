//! How a command gets from a client's words to bytes in the log, and back.
//!
//! A [`Parser`] reads the words. An [`Operation`] declares its arguments as a tuple of
//! [`Argument`] types, which pack themselves, unpack themselves, and show themselves as [`Argv`].
//! A [`Meter`] adds up what operations cost.

mod argument;
mod argv;
mod float;
mod list;
pub(super) mod meter;
mod operation;
mod packing;
mod parser;
pub(super) mod rest;
mod ttl_change;

pub(super) use argument::{Argument, Blob, Byte, Key};
pub(super) use argv::Argv;
pub(super) use float::Extended;
pub(super) use list::List;
pub(super) use meter::Meter;
pub(super) use operation::{
    Awaited, Blocks, CHEAP, Done, Family, Operation, OperationSpec, Parsed, Read, Replied, Run, Write,
    admitted, fail, metered, positional, read, whole,
};
pub(super) use packing::{Fields, Packer, READ_BIT, Refused, Unpacker, fields};
pub(super) use parser::{Parse, Parser};
pub(super) use ttl_change::{TimeUnit, TtlChange, TtlOption};

/// One or more keys.
pub(super) type Keys<'a> = List<'a, Key<'a>>;

/// One or more keys, each with its value.
pub(super) type Pairs<'a> = List<'a, (Key<'a>, Blob<'a>)>;
