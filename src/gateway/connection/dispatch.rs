//! Classifies commands: a request for the node, a control command, or an error.

use alloc::boxed::Box;

use bytes::{Bytes, BytesMut};

use super::acl::Login;
use super::command_stats::Row;
use super::commands::Commands;
use super::control::{Control, Verb};
use super::listing::Listing;
use super::reply::{Reply, of_error};
use super::then::Then;
use super::transaction::OnceNumbers;
use super::{Kind, Look, Process, Settings, membership, scripts, session};
use crate::codec::resp::write;
use crate::command::{CommandInfo, KeyPositions, Needs};
use crate::kv::{self};
use crate::replica::Request;
use crate::slot;

/// A request for the node.
#[derive(Debug)]
pub(super) struct Data {
    pub(super) kind: Kind,
    pub(super) request: Request,
    /// The hash slot of its first key, if redirects need it.
    pub(super) slot: u16,
    /// The memory that it uses while it is pending, in bytes.
    pub(super) bytes: usize,
    /// What to do with its reply.
    pub(super) then: Then,
}

impl Data {
    #[inline]
    fn of(call: kv::Call, slot: u16, reads_local: bool, then: Then) -> Self {
        let (kv::Call::Write(packed) | kv::Call::Read(packed)) = &call;
        let bytes = packed.len();
        let (kind, request) = match call {
            kv::Call::Write(command) => (Kind::Write, Request::Write(command)),
            kv::Call::Read(query) if reads_local => (Kind::Read, Request::ReadLocal(query)),
            kv::Call::Read(query) => (Kind::Read, Request::Read(query)),
        };
        Self { kind, request, slot, bytes, then }
    }
}

/// A command that waits for earlier ones.
#[derive(Debug)]
pub(super) enum Held {
    /// For the node.
    Data(Data),
    /// WAIT.
    Wait,
}

/// A classified command.
#[derive(Debug)]
pub(super) enum Command {
    Data(Data),
    Control(&'static Control),
    /// EXEC, with the numbers of a preceding ONCE.
    Exec(Option<OnceNumbers>),
    /// Answered immediately: an error, or something this connection knows.
    Answer(Reply),
    /// A line of an HTTP request. A web page can make a browser send a request with commands in its
    /// body to an address that only the browser's machine reaches. So nothing after this line may
    /// run. Redis does the same.
    Http,
}

/// What commands are checked against.
pub(super) struct Terms<'a> {
    pub(super) commands: &'static Commands,
    pub(super) settings: &'a Settings,
    pub(super) process: &'a Process,
    pub(super) login: &'a Login,
}

/// Classifies `arguments`, whose first element is the name of `row`. `reads_local` is set by
/// READONLY. `draw` is the random number for commands that choose, and `space` the memory for the
/// encoded command.
pub(super) fn classify(
    arguments: &[Bytes],
    row: Row,
    terms: &Terms<'_>,
    reads_local: bool,
    draw: impl FnOnce() -> u64,
    node: &Look<'_>,
    space: &mut BytesMut,
) -> Command {
    let data = match row {
        Row::None if is_http(arguments) => return Command::Http,
        Row::Control(control) if control.is_for_transactions() && terms.commands.transactions.is_none() => {
            return Command::Answer(no_transactions(control));
        }
        Row::Control(Control { verb: Verb::Exec, .. }) if arguments.len() == 1 => return Command::Exec(None),
        Row::Control(Control { verb: Verb::Once, .. }) if session::is_exec(arguments) => {
            return session::exec(arguments).map_or_else(Command::Answer, |once| Command::Exec(Some(once)));
        }
        Row::None => plain(arguments, None, terms, reads_local, draw, space),
        Row::Data(info) => plain(arguments, Some(info), terms, reads_local, draw, space),
        Row::Control(control) if !control.takes(arguments.len()) => {
            Err(of_error(&kv::CommandError::Arity(control.name)))
        }
        Row::Control(control) => match control.verb {
            Verb::Once => session::once(arguments, terms, space),
            Verb::Session => {
                session::session(arguments, terms, || u128::from(node.id.0) << 64 | u128::from(draw()))
            }
            Verb::Member => membership::member(arguments, node),
            Verb::Transfer => membership::transfer(arguments),
            Verb::Upgrade => Ok(membership::upgrade()),
            _ => match scripts::pack(control, arguments, terms, space) {
                Some(packed) => packed.map(|(call, slot)| Data::of(call, slot, reads_local, Then::Pass)),
                None => return Command::Control(control),
            },
        },
    };
    data.map_or_else(Command::Answer, Command::Data)
}

fn no_transactions(control: &Control) -> Reply {
    Reply::of(|out| {
        let name = control.name.to_ascii_uppercase();
        let text = alloc::format!("ERR this server has no {name}: each command runs by itself");
        write::error(out, &text);
    })
}

/// Whether these words are the first line or the `Host:` line of an HTTP request.
fn is_http(arguments: &[Bytes]) -> bool {
    let is = |name: &[u8]| arguments.first().is_some_and(|first| first.eq_ignore_ascii_case(name));
    is(b"POST") || is(b"Host:")
}

/// A command for the state machine, without a session.
fn plain(
    arguments: &[Bytes],
    info: Option<&CommandInfo>,
    terms: &Terms<'_>,
    reads_local: bool,
    draw: impl FnOnce() -> u64,
    space: &mut BytesMut,
) -> Result<Data, Reply> {
    let (call, slot) = pack(arguments, info, terms, space)?;
    let needs = info.map_or(Needs::Nothing, |info| info.needs);
    let call = if needs == Needs::RandomNumber { call.drawing(draw) } else { call };
    let then = match needs {
        Needs::Pieces => Then::List(Box::new(Listing::of(arguments, reads_local))),
        Needs::Nothing | Needs::RandomNumber | Needs::Help => Then::Pass,
    };
    Ok(Data::of(call, slot, reads_local, then))
}

/// Encodes a command for the state machine, whose description is `info`. Also returns the hash slot
/// of its first key, if redirects need it.
pub(super) fn pack(
    arguments: &[Bytes],
    info: Option<&CommandInfo>,
    terms: &Terms<'_>,
    space: &mut BytesMut,
) -> Result<(kv::Call, u16), Reply> {
    let slot = check_limits(arguments, info.map_or(KeyPositions::NONE, |info| info.keys), terms.settings)?;
    let info = info.ok_or_else(|| of_error(&kv::CommandError::unknown(arguments)))?;
    Ok((
        info.encode(arguments, terms.process.version.machine, space).map_err(|error| of_error(&error))?,
        slot,
    ))
}

/// Checks keys and values against the limits of the connection. Returns the hash slot of the first
/// key, if redirects need it.
#[inline(always)]
pub(super) fn check_limits(
    arguments: &[Bytes],
    keys: KeyPositions,
    settings: &Settings,
) -> Result<u16, Reply> {
    if arguments.iter().any(|argument| argument.len() > settings.max_value) {
        return Err(of_error(&kv::CommandError::ValueTooLong));
    }
    let long_key = |key: &Bytes| key.len() > settings.max_key;
    if !settings.redirect && !arguments.iter().any(long_key) {
        return Ok(0);
    }
    if keys.among(arguments).any(long_key) {
        return Err(of_error(&kv::CommandError::KeyTooLong));
    }
    Ok(keys.among(arguments).next().map_or(0, |key| slot::of_key(key)))
}
