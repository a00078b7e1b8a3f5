//! Implements KEYS when there are more keys than the state machine lists in one request.
//!
//! The gateway then fetches the keys with repeated SCAN requests, and joins them into one reply. The result is
//! not a snapshot. As with SCAN on this server, every key that existed throughout is listed exactly once.

use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::Call;
use crate::kv::{self, MAX_REPLY, MAX_SCAN_KEYS, Prefix};
use crate::redis::resp::{reply_length, write};
use crate::replica::{Outcome, Request};

/// The state of a pending KEYS command.
#[derive(Debug)]
pub(crate) struct Listing {
    pattern: Bytes,
    database: Prefix,
    is_local: bool,
    /// The number of keys found so far, and the keys encoded as RESP. `None` until the first reply shows that
    /// one request is not enough.
    found: Option<(usize, Vec<u8>)>,
}

impl Listing {
    /// Creates the state for a KEYS command with these arguments.
    pub(in crate::gateway) fn of(arguments: &[Bytes], database: Prefix, is_local: bool) -> Self {
        let pattern = arguments.get(1).map_or_else(Bytes::new, |pattern| Bytes::copy_from_slice(pattern));
        Self { pattern, database, is_local, found: None }
    }

    pub(in crate::gateway) fn memory(&self) -> usize {
        self.pattern.len() + self.found.as_ref().map_or(0, |(_, keys)| keys.len())
    }

    /// Handles the reply to KEYS or to a follow-up SCAN. Returns `Ok` with the next SCAN request, or `Err` with
    /// the final outcome.
    pub(in crate::gateway) fn next(&mut self, reply: Bytes) -> Result<Request, Outcome> {
        let (cursor, count) = (self.take(reply)?, MAX_SCAN_KEYS.to_string().into());
        let argv = ["SCAN".into(), cursor, "MATCH".into(), self.pattern.clone(), "COUNT".into(), count];
        let scan = kv::parse(&argv).map_err(|_| Outcome::Undetermined)?;
        let (Call::Read(query) | Call::Write(query)) = self.database.wrap(scan, &mut BytesMut::new());
        Ok(if self.is_local { Request::ReadLocal(query) } else { Request::Read(query) })
    }

    /// Collects the keys from a reply. Returns `Ok` with the cursor for the next SCAN, or `Err` with the final
    /// outcome.
    fn take(&mut self, reply: Bytes) -> Result<Bytes, Outcome> {
        let Some((count, keys)) = &mut self.found else {
            if !reply.starts_with(kv::TOO_MANY_TO_LIST) {
                return Err(Outcome::Reply(reply));
            }
            self.found = Some((0, Vec::new()));
            return Ok(Bytes::from_static(b"0"));
        };
        let Some((cursor, more, bytes)) = chunk(&reply) else { return Err(Outcome::Reply(reply)) };
        *count += more;
        keys.extend_from_slice(bytes);
        if keys.len() > MAX_REPLY {
            return Err(Outcome::Reply(Bytes::from_static(b"-ERR reply exceeds maximum allowed size\r\n")));
        }
        if cursor != b"0" {
            return Ok(Bytes::copy_from_slice(cursor));
        }
        let mut whole = Vec::with_capacity(keys.len() + 16);
        write::array(&mut whole, *count);
        whole.append(keys);
        Err(Outcome::Reply(whole.into()))
    }
}

/// Splits a SCAN reply into its cursor, the number of keys, and the encoded keys. Returns `None` if the reply
/// is an error.
fn chunk(reply: &[u8]) -> Option<(&[u8], usize, &[u8])> {
    let rest = reply.strip_prefix(b"*2\r\n")?;
    let (cursor, keys) = rest.split_at_checked(reply_length(rest).ok()??)?;
    let cursor = cursor.split(|byte| *byte == b'\n').nth(1)?.strip_suffix(b"\r")?;
    let head = keys.iter().position(|byte| *byte == b'\n')?;
    let count = core::str::from_utf8(keys.get(1..head.checked_sub(1)?)?).ok()?.parse().ok()?;
    Some((cursor, count, keys.get(head + 1..)?))
}
