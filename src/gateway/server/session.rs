//! SESSION and ONCE: run each command exactly once, however often it is sent.
//!
//! ```text
//! SESSION OPEN [nonce]                         :id    the same nonce (at most 64 bytes) returns the same session
//! SESSION CLOSE id                             +OK
//! ONCE session seq ack COMMAND [argument …]    runs the command, or returns its earlier reply if `seq` was used before
//! ONCE session seq ack EXEC                    the same for the transaction since MULTI
//! ```
//!
//! `seq` numbers the commands of a session from 1. `ack` means that the client has received the
//! replies to all lower numbers.

use bytes::{Bytes, BytesMut};

use super::Kind;
use super::command::{Data, Terms, pack};
use super::control::Control;
use super::reply::{Reply, of_error};
use super::then::Then;
use super::transaction::OnceNumbers;
use crate::command::CommandError;
use crate::kv::{self};
use crate::replica::{MAX_NONCE, Request};

/// Parses SESSION into a request for the node. `unique` returns a number that no other command has.
pub(super) fn session(
    arguments: &[Bytes],
    terms: &Terms<'_>,
    unique: impl FnOnce() -> u128,
) -> Result<Data, Reply> {
    let owner = terms.login.owner(terms.process);
    let is = |name: &[u8]| arguments.get(1).is_some_and(|verb| verb.eq_ignore_ascii_case(name));
    let request = match (is(b"open"), is(b"close"), arguments.get(2), arguments.len()) {
        (true, _, nonce, 2 | 3) => {
            let nonce = nonce.cloned().unwrap_or_default();
            if nonce.len() > MAX_NONCE {
                return Err(Reply::error("ERR a session's nonce has at most 64 bytes"));
            }
            Request::OpenSession { nonce: owner.nonce(&nonce, unique) }
        }
        (_, true, Some(session), 3) => {
            owner.sign(Request::CloseSession { session: owner.claim(number(session)?) })
        }
        (true, ..) => return Err(of_error(&CommandError::Arity("session|open"))),
        (_, true, ..) => return Err(of_error(&CommandError::Arity("session|close"))),
        _ => {
            return Err(match arguments.get(1) {
                Some(other) => super::help::other_subcommand("SESSION", other),
                None => of_error(&CommandError::Arity("session")),
            });
        }
    };
    Ok(Data { kind: Kind::Write, request, slot: 0, bytes: MAX_NONCE, then: Then::Pass })
}

/// Whether a ONCE contains EXEC.
pub(super) fn is_exec(arguments: &[Bytes]) -> bool {
    matches!(arguments, [_, _, _, _, inner] if inner.eq_ignore_ascii_case(b"exec"))
}

/// Parses the numbers of a ONCE that contains EXEC.
pub(super) fn exec(arguments: &[Bytes]) -> Result<OnceNumbers, Reply> {
    let Some([session, seq, ack]) = arguments.get(1..4) else {
        return Err(of_error(&CommandError::Arity("once")));
    };
    Ok(OnceNumbers { session: number(session)?, seq: number(seq)?, ack: number(ack)? })
}

/// Parses ONCE into a request for the node.
pub(super) fn once(arguments: &[Bytes], terms: &Terms<'_>, space: &mut BytesMut) -> Result<Data, Reply> {
    let (Some([session, seq, ack]), Some(inner @ [_, ..])) = (arguments.get(1..4), arguments.get(4..)) else {
        return Err(of_error(&CommandError::Arity("once")));
    };
    let owner = terms.login.owner(terms.process);
    let (session, seq, ack) = (owner.claim(number(session)?), number(seq)?, number(ack)?);
    let info = inner.first().and_then(|name| terms.commands.find(name));
    let control = inner.first().filter(|_| info.is_none()).and_then(|name| Control::find(name));
    // The error for an unknown command repeats its arguments.
    let is_secret = control.is_some_and(Control::takes_passwords);
    let inner = if is_secret { inner.get(..1).unwrap_or_default() } else { inner };
    let script = control.and_then(|control| super::scripts::pack(control, inner, terms, space));
    let (call, slot) = script.unwrap_or_else(|| pack(inner, info, terms, space))?;
    match call {
        kv::Call::Write(command) => {
            let bytes = command.len();
            Ok(Data {
                kind: Kind::Write,
                request: owner.sign(Request::Once { session, seq, ack, command }),
                slot,
                bytes,
                then: Then::Pass,
            })
        }
        kv::Call::Read(_) => Err(Reply::error(
            "ERR a command that changes nothing may be sent again as it is: send it without ONCE",
        )),
    }
}

/// Parses an unsigned 64-bit integer.
pub(super) fn number(argument: &[u8]) -> Result<u64, Reply> {
    let digits = core::str::from_utf8(argument).ok().filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
    digits.and_then(|text| text.parse().ok()).ok_or_else(|| of_error(&CommandError::NotInteger))
}
