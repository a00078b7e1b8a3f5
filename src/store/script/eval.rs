//! Implements EVAL, EVALSHA, their read-only variants and SCRIPT, and dispatches the engine's other commands.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use super::calls::Calls;
use super::{Abort, Interpreter, MAX_TEXT, Script, functions, messages};
use crate::command::CommandError;
use crate::kv::script_flags::{self as flags, unhex};
use crate::kv::{Draft, Prefix, Sha, Shelf, sha_of};
use crate::redis::pubsub::MAX_NAME;
use crate::redis::resp::{parse_integer, write};

/// The reply to SCRIPT KILL when no script is running. While a long script runs, the replica answers SCRIPT
/// KILL itself.
pub(super) const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";
const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// The ways in which a scripting command can fail before it has written a reply.
pub(super) enum Failure {
    Error(String),
    /// The error message of a limit. Unlike other errors, it also aborts the transaction that contains the
    /// command.
    Limit(&'static str),
    Aborted(Abort),
}

impl<T: ToString> From<T> for Failure {
    fn from(text: T) -> Self {
        Self::Error(text.to_string())
    }
}

/// Runs a scripting or pub/sub command that a client has sent with `database` selected, and appends its reply
/// to `out`.
pub(super) fn command(
    interpreter: &mut dyn Interpreter,
    calls: &mut Calls<'_>,
    database: Prefix,
    argv: &[Bytes],
    out: &mut Vec<u8>,
) -> Result<(), Abort> {
    calls.database = database;
    let is = |name: &str| argv.first().is_some_and(|first| first.eq_ignore_ascii_case(name.as_bytes()));
    let (by_sha, only_reads) = (is("evalsha") || is("evalsha_ro"), is("eval_ro") || is("evalsha_ro"));
    let done = match argv {
        [_, script, count, rest @ ..] if by_sha || only_reads || is("eval") => split_keys(count, rest)
            .and_then(|(keys, arguments)| {
                Eval { script, by_sha, only_reads, keys, arguments }.run(interpreter, calls, out)
            }),
        [_, subcommand, rest @ ..] if is("script") => {
            script(interpreter, &mut calls.draft, subcommand, rest, out)
        }
        [_, name, count, rest @ ..] if is("fcall") || is("fcall_ro") => {
            functions::call(interpreter, calls, is("fcall_ro"), ([name, count], rest), out)
        }
        [_, subcommand, rest @ ..] if is("function") => {
            functions::command(interpreter, &mut calls.draft, subcommand, rest, out)
        }
        [_, subcommand, rest @ ..] if is("pubsub") => {
            calls.inspect(subcommand, rest, out).map_err(Failure::Aborted)
        }
        [_, channel, _] if channel.len() > MAX_NAME => Err(Failure::Limit(messages::NAME_TOO_LONG)),
        _ => messages::publish(argv, calls.audience, calls.draft.effects, out)
            .map(drop)
            .ok_or_else(|| CommandError::unknown(argv).into()),
    };
    match done {
        Ok(()) => {}
        Err(Failure::Error(text)) => write::error(out, &text),
        Err(Failure::Limit(text)) => {
            calls.limit = Some(text);
            write::error(out, text);
        }
        Err(Failure::Aborted(abort)) => return Err(abort),
    }
    Ok(())
}

pub(super) fn split_keys<'a>(count: &[u8], rest: &'a [Bytes]) -> Result<(&'a [Bytes], &'a [Bytes]), Failure> {
    let count = usize::try_from(parse_integer(count).ok_or(CommandError::NotInteger)?)
        .or(Err("ERR Number of keys can't be negative"))?;
    Ok(rest.split_at_checked(count).ok_or("ERR Number of keys can't be greater than number of args")?)
}

struct Eval<'a> {
    script: &'a Bytes,
    by_sha: bool,
    only_reads: bool,
    keys: &'a [Bytes],
    arguments: &'a [Bytes],
}

impl Eval<'_> {
    fn run(
        self,
        interpreter: &mut dyn Interpreter,
        calls: &mut Calls<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let sha = if self.by_sha { unhex(self.script).ok_or(NO_SCRIPT)? } else { sha_of(self.script) };
        let known = calls.draft.sources().get(&sha).cloned();
        match &known {
            None if self.by_sha => return Err(NO_SCRIPT.into()),
            None if !compiles(interpreter, &sha, self.script, out)? => return Ok(()),
            None if calls.is_logged => calls.draft.remember(self.script, Shelf::Sent),
            Some(text) if !self.only_reads && is_fading(&calls.draft, &sha) => {
                calls.draft.remember(text, Shelf::Used);
            }
            None | Some(_) => {}
        }
        let (flags, body) = flags::split(known.as_ref().unwrap_or(self.script))?;
        permit(calls, flags, self.only_reads)?;
        interpreter
            .run(Script { sha: &sha, body }, self.keys, self.arguments, calls, out)
            .map_err(Failure::Aborted)
    }
}

/// Decides from a script's declared `flags` whether it may write and may exceed `maxmemory`. Refuses a script
/// that is declared to write if writes are not possible, for example under `EVAL_RO`.
pub(super) fn permit(calls: &mut Calls<'_>, flags: flags::Flags, only_reads: bool) -> Result<(), Failure> {
    if flags.are_declared && !flags.no_writes {
        if only_reads {
            return Err("ERR Can not execute a script with write flag using *_ro command.".into());
        }
        if calls.caller.terms.lacks_replicas {
            return Err(super::NO_REPLICAS.into());
        }
        if !flags.allow_oom {
            calls.check_room()?;
        }
    }
    (calls.may_write, calls.may_grow) = (!only_reads && !flags.no_writes, flags.are_declared);
    Ok(())
}

pub(super) fn is_flush_mode(mode: &Bytes) -> bool {
    mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async")
}

/// Returns whether a cached script is close enough to eviction that using it should renew it in the cache. Most
/// uses need no renewal, and so add nothing about the cache to the log.
fn is_fading(draft: &Draft<'_>, sha: &Sha) -> bool {
    matches!(draft.sources().place(sha), Some((_, true)))
}

fn compiles(
    interpreter: &mut dyn Interpreter,
    sha: &Sha,
    text: &[u8],
    out: &mut Vec<u8>,
) -> Result<bool, Failure> {
    if text.len() > MAX_TEXT {
        return Err(Failure::Limit("ERR a script has at most 1048576 bytes: pass its data as arguments"));
    }
    interpreter.compile(Script { sha, body: flags::split(text)?.1 }, out).map_err(Failure::Aborted)
}

fn script(
    interpreter: &mut dyn Interpreter,
    draft: &mut Draft<'_>,
    subcommand: &[u8],
    rest: &[Bytes],
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    match (&subcommand.to_ascii_lowercase()[..], rest) {
        (b"load", [text]) => {
            let sha = sha_of(text);
            let is_safe = match draft.sources().place(&sha) {
                Some((Shelf::Pinned, _)) => true,
                Some((Shelf::Used, false)) => !draft.sources().has_room_to_pin(text),
                Some((Shelf::Sent, _) | (Shelf::Used, true)) | None => false,
            };
            if !is_safe {
                if !compiles(interpreter, &sha, text, out)? {
                    return Ok(());
                }
                let shelf = if draft.sources().has_room_to_pin(text) { Shelf::Pinned } else { Shelf::Used };
                draft.remember(text, shelf);
            }
            write::bulk(out, hex(&sha).as_bytes());
        }
        (b"exists", [_, ..]) => {
            write::array(out, rest.len());
            for name in rest {
                // Report a script in the `Used` tier as missing if it is close to eviction, so that the client
                // loads it again. Clients send SCRIPT EXISTS before a pipeline or a transaction, where a
                // NOSCRIPT error would come too late.
                let place = unhex(name).and_then(|sha| draft.sources().place(&sha));
                write::integer(out, place.is_some_and(|place| place != (Shelf::Used, true)).into());
            }
        }
        (b"flush", [] | [_]) if rest.iter().all(is_flush_mode) => {
            draft.forget_sources();
            write::simple(out, "OK");
        }
        (b"flush", _) => return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
        (b"show", [name]) => write::bulk(
            out,
            unhex(name).and_then(|sha| draft.sources().get(&sha)).ok_or("NOSCRIPT No matching script.")?,
        ),
        (b"kill", []) => return Err(NOT_BUSY.into()),
        (name, _) => {
            return Err(format!(
                "ERR wrong number of arguments for 'script|{}' command",
                name.escape_ascii()
            )
            .into());
        }
    }
    Ok(())
}

pub(super) fn hex(sha: &Sha) -> String {
    sha.iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}
