//! Argument errors that Redis reports only after it has checked the type of the key.
//!
//! For example, `HTTL key x 1 a` fails with `WRONGTYPE` if the key is a string, and with an error about its
//! arguments otherwise. The parser cannot see the data, so it encodes a read that checks the type and then
//! returns the error.

use alloc::vec::Vec;

use bytes::BytesMut;

use super::by_kind;
use crate::command::CommandError;
use crate::kv::encoding::meter::{FIND, copying};
use crate::kv::encoding::*;
use crate::kv::store::{Db, Kind};
use crate::redis::resp::write;

/// Encodes a read that fails with `WRONGTYPE` if `key` holds a type other than `kind`, and with `error`
/// otherwise. If `is_scan` is true, a missing key gets an empty scan result instead of the error, as in Redis.
pub(crate) fn refuse(
    kind: Kind,
    key: Key<'_>,
    error: &CommandError,
    is_scan: bool,
    space: &mut BytesMut,
) -> Parsed {
    let mut line = Vec::new();
    error.reply(&mut line);
    let text = line.strip_prefix(b"-").and_then(|line| line.strip_suffix(b"\r\n"));
    Refusal::encode((kind, key, Blob(text.unwrap_or_default()), is_scan), space)
}

pub(super) struct Refusal;

impl Operation for Refusal {
    const OPCODE: u8 = 0xa8;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "HLEN";
    /// The expected type, the key, the error message, and whether the command is a scan.
    type Arguments<'a> = (Kind, Key<'a>, Blob<'a>, bool);

    fn cost<'a>(_: &mut Meter<'a>, (.., Blob(text), _): Self::Arguments<'a>) -> u64 {
        FIND + copying(text.len())
    }

    /// Shows the operation in the slow log as SCARD, ZCARD or HLEN, which make the same type check.
    fn words((kind, key, ..): Self::Arguments<'_>) -> Argv {
        key.words(Argv::of(by_kind(kind, ["SCARD", "ZCARD", Self::NAME])))
    }
}

impl Read for Refusal {
    fn run(
        db: Db<'_>,
        (kind, Key(key), Blob(text), is_scan): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        if db.collection(key, kind)?.len() == 0 && is_scan {
            out.extend_from_slice(b"*2\r\n$1\r\n0\r\n*0\r\n");
        } else {
            write::error_bytes(out, &[text]);
        }
        Ok(())
    }
}
