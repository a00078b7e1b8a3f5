//! CLIENT KILL: which connections are meant.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::client::{ClientType, client_type};
use super::reply::{Reply, number, of_error};
use super::{Access, Connection};
use crate::codec::resp::{parse_integer, write};
use crate::command::CommandError;

/// The connections that CLIENT KILL names: those that match all of its filters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Victims {
    id: Option<u64>,
    address: Option<Bytes>,
    local_address: Option<Bytes>,
    user: Option<Bytes>,
    kind: Option<ClientType>,
    spared: Option<u64>,
    /// `CLIENT KILL address`, which has other replies.
    is_old_form: bool,
}

impl Victims {
    /// Parses the filters that the connection `caller` has sent.
    pub(super) fn parse(filters: &[Bytes], caller: u64, access: &Access) -> Result<Self, Reply> {
        match filters {
            [] => return Err(of_error(&CommandError::Arity("client|kill"))),
            [address] => {
                return Ok(Self { address: Some(address.clone()), is_old_form: true, ..Self::default() });
            }
            _ => {}
        }
        let mut victims = Self { spared: Some(caller), ..Self::default() };
        for filter in filters.chunks(2) {
            let [name, value] = filter else { return Err(of_error(&CommandError::Syntax)) };
            match &name.to_ascii_lowercase()[..] {
                b"id" => match parse_integer(value) {
                    Some(id @ 1..) => victims.id = Some(id.unsigned_abs()),
                    _ => return Err(Reply::error("ERR client-id should be greater than 0")),
                },
                b"type" => victims.kind = Some(client_type(value)?),
                b"addr" => victims.address = Some(value.clone()),
                b"laddr" => victims.local_address = Some(value.clone()),
                b"user" if access.user(value).is_some() => victims.user = Some(value.clone()),
                b"user" => return Err(Reply::quoting("ERR No such user '", value, "'")),
                b"skipme" if value.eq_ignore_ascii_case(b"yes") => victims.spared = Some(caller),
                b"skipme" if value.eq_ignore_ascii_case(b"no") => victims.spared = None,
                _ => return Err(of_error(&CommandError::Syntax)),
            }
        }
        Ok(victims)
    }

    /// Whether `connection` is one. `local_address` returns the server's end of its socket, as `host:port`.
    pub fn include(&self, connection: &Connection, local_address: impl FnOnce() -> String) -> bool {
        self.kind.is_none_or(|kind| kind == ClientType::of(connection.subscriber.is_some()))
            && self.spared != Some(connection.id)
            && self.id.is_none_or(|id| id == connection.id)
            && self.address.as_ref().is_none_or(|address| *address == connection.about.peer)
            && self.user.as_ref().is_none_or(|user| user == connection.login.name())
            && self.local_address.as_ref().is_none_or(|address| *address == local_address())
    }

    /// The reply after so many connections were killed.
    pub fn reply(&self, killed: usize) -> Vec<u8> {
        let mut out = Vec::new();
        match (self.is_old_form, killed) {
            (true, 0) => write::error(&mut out, "ERR No such client"),
            (true, _) => write::simple(&mut out, "OK"),
            (false, _) => number(&mut out, killed as u64),
        }
        out
    }
}
