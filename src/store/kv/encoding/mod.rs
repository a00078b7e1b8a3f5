//! How a command gets from a client's words to bytes in the log, and back.
//!
//! A [`Parser`] reads the words. An [`Operation`] declares its arguments as a tuple of
//! [`Argument`] types, which pack themselves, unpack themselves, and show themselves as [`Words`].
//! A [`Meter`] adds up what operations cost.

mod argument;
mod float;
mod lifetime;
mod list;
pub(super) mod meter;
mod operation;
mod packing;
mod parser;
pub(super) mod rest;
mod words;

pub(super) use argument::{Argument, Blob, Byte, Key};
pub(super) use float::Extended;
pub(super) use lifetime::{Lifetime, LifetimeOption, TimeUnit};
pub(super) use list::List;
pub(super) use meter::Meter;
pub(super) use operation::{
    Awaited, Blocks, CHEAP, Done, Family, Operation, Parsed, Read, Replied, Row, Run, Write, admitted, fail,
    metered, positional, read, whole,
};
pub(super) use packing::{Fields, Packer, READ_BIT, Refused, Unpacker, fields};
pub(super) use parser::{Parse, Parser};
pub(super) use words::Words;

/// One or more keys.
pub(super) type Keys<'a> = List<'a, Key<'a>>;

/// One or more keys, each with its value.
pub(super) type Pairs<'a> = List<'a, (Key<'a>, Blob<'a>)>;
