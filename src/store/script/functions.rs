//! Implements FUNCTION and FCALL.
//!
//! A [`Library`] stores the metadata of each function as a byte string, called its *facts*. The first byte is a
//! bit mask of [`Function::FLAGS`]. If its highest bit is set, the remaining bytes are the function's
//! description.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use bytes::Bytes;

use super::calls::Calls;
use super::eval::{Failure, NOT_BUSY, is_flush_mode, permit, split_keys};
use super::{Function, Interpreter, MAX_TEXT, Script};
use crate::gateway::function_stats;
use crate::kv::dump::Value;
use crate::kv::dump::rdb::{Payload, write_payload};
use crate::kv::script_flags::{Flags, flags_in};
use crate::kv::{Draft, Libraries, Library, OOM, sha_of};
use crate::redis::pubsub::{MAX_NAME, matches};
use crate::redis::resp::{parse_integer, split_inline, write};

const HAS_DESCRIPTION: u8 = 0x80;

/// Runs FCALL, or FCALL_RO if `only_reads` is set.
pub(super) fn call(
    interpreter: &mut dyn Interpreter,
    calls: &mut Calls<'_>,
    only_reads: bool,
    ([name, count], rest): ([&Bytes; 2], &[Bytes]),
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    let (library, at) =
        calls.draft.sources().libraries.function(name).cloned().ok_or("ERR Function not found")?;
    parse_integer(count).ok_or("ERR Bad number of keys provided")?;
    let ((keys, arguments), [name, facts]) = (split_keys(count, rest)?, &library.functions[at]);
    let has = |flag| flags_in(facts).any(|it| it == flag);
    permit(
        calls,
        Flags { are_declared: true, no_writes: has("no-writes"), allow_oom: has("allow-oom") },
        only_reads,
    )?;
    let script = Script { sha: &library.sha, body: split(&library.text)?.1 };
    interpreter.call(script, name, keys, arguments, calls, out).map_err(Failure::Aborted)
}

/// Runs a subcommand of FUNCTION, and appends its reply to `out`.
pub(super) fn command(
    interpreter: &mut dyn Interpreter,
    draft: &mut Draft<'_>,
    subcommand: &[u8],
    rest: &[Bytes],
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    let mut libraries = draft.sources().libraries.clone();
    match (&subcommand.to_ascii_lowercase()[..], rest) {
        (b"load" | b"restore", _) if !draft.has_room() => return Err(OOM.into()),
        (b"load", [options @ .., text]) => {
            if let Some(other) = options.iter().find(|it| !it.eq_ignore_ascii_case(b"replace")) {
                return Err(format!("ERR Unknown option given: {}", shown(other)).into());
            }
            let library = compile(interpreter, text)?;
            let name = library.name.clone();
            install(
                draft,
                vec![library],
                if options.is_empty() { Policy::Append } else { Policy::Replace },
                "'",
            )?;
            write::bulk(out, &name);
        }
        (b"restore", [payload, policy @ ..]) if policy.len() <= 1 => {
            restore(interpreter, draft, payload, policy.first().map_or(b"append", |it| it))?;
            write::simple(out, "OK");
        }
        (b"delete", [name]) => {
            draft.unload(Some(libraries.remove(name).then_some(name).ok_or("ERR Library not found")?));
            write::simple(out, "OK");
        }
        (b"flush", [] | [_]) if rest.iter().all(is_flush_mode) => {
            draft.unload(None);
            write::simple(out, "OK");
        }
        (b"flush", [_]) => return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into()),
        (b"dump", []) => {
            write::bulk(
                out,
                &write_payload(&libraries.iter().map(|it| Value::Library(&it.text)).collect::<Vec<_>>()),
            );
        }
        (b"list", _) => list(interpreter, &libraries, rest, out)?,
        (b"stats", []) => function_stats(&libraries, None, out),
        (b"kill", []) => return Err(NOT_BUSY.into()),
        _ => {
            let name = shown(subcommand);
            return Err(format!(
                "ERR unknown subcommand or wrong number of arguments for '{name}'. Try FUNCTION HELP."
            )
            .into());
        }
    }
    Ok(())
}

fn shown(arg: &[u8]) -> String {
    String::from_utf8_lossy(arg.get(..256).unwrap_or(arg)).into()
}

/// Splits the text of a library into its first line, without the `#!`, and its body.
fn split(text: &[u8]) -> Result<(&[u8], &[u8]), Failure> {
    let text = text.strip_prefix(b"#!").ok_or("ERR Missing library metadata")?;
    Ok(text.split_at(text.iter().position(|byte| *byte == b'\n').ok_or("ERR Invalid library metadata")?))
}

/// Returns the name that a function library declares in its first line, `#!lua name=NAME`.
///
/// # Errors
///
/// Fails if the first line is malformed. The error message is the same as in Redis.
pub fn library_name(text: &[u8]) -> Result<Bytes, String> {
    let (mut argv, mut name) = (Vec::new(), None);
    let line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
    split_inline(&Bytes::copy_from_slice(line), &mut argv);
    let (engine, options) = argv.split_first().ok_or("ERR Invalid library metadata")?;
    for option in options {
        if !option.get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"name=")) {
            return Err(format!("ERR Invalid metadata value given: {}", shown(option)));
        }
        if name.replace(option.slice(5..)).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        return Err("ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one \
            character long"
            .into());
    }
    if !engine.eq_ignore_ascii_case(b"#!lua") {
        return Err(format!("ERR Engine '{}' not found", shown(engine.get(2..).unwrap_or_default())));
    }
    Ok(name)
}

/// Checks whether FUNCTION LOAD would accept the library `text`, without loading it.
///
/// # Errors
///
/// Returns the reason why the library would be rejected.
pub fn check_library(interpreter: &mut dyn Interpreter, text: &[u8]) -> Result<(), String> {
    interpreter.begin();
    compile(interpreter, text).map(drop).map_err(|failure| match failure {
        Failure::Error(why) => why,
        Failure::Limit(why) => why.into(),
        Failure::Aborted(_) => "it takes too much time or memory".into(),
    })
}

/// Runs the text of a library in the interpreter, and builds a `Library` from the functions that it registers.
fn compile(interpreter: &mut dyn Interpreter, text: &[u8]) -> Result<Library, Failure> {
    const TOO_LONG: &str = "ERR a library has at most 1 MiB: divide it";
    let (_, body) = split(Some(text).filter(|text| text.len() <= MAX_TEXT).ok_or(TOO_LONG)?)?;
    let name = library_name(text)?;
    let functions = interpreter.load(Script { sha: &sha_of(text), body }).map_err(Failure::Aborted)??;
    if functions.is_empty() {
        return Err("ERR No functions registered".into());
    }
    let parts = functions.into_iter().flat_map(|Function { name, description, flags }| {
        [name, description.map_or(vec![flags], |text| [&[flags | HAS_DESCRIPTION], &text[..]].concat())]
    });
    let parts: Vec<_> = parts.collect();
    Ok(Library::of([&name, text].into_iter().chain(parts.iter().map(Vec::as_slice))).ok_or(TOO_LONG)?)
}

/// How FUNCTION LOAD and FUNCTION RESTORE treat existing libraries: fail on a name conflict, replace libraries
/// of the same name, or delete all libraries first.
#[derive(Clone, Copy, PartialEq)]
enum Policy {
    Append,
    Replace,
    Flush,
}

fn restore(
    interpreter: &mut dyn Interpreter,
    draft: &mut Draft<'_>,
    payload: &[u8],
    policy: &[u8],
) -> Result<(), Failure> {
    let policy = match &policy.to_ascii_lowercase()[..] {
        b"append" => Policy::Append,
        b"replace" => Policy::Replace,
        b"flush" => Policy::Flush,
        _ => {
            return Err(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.".into()
            );
        }
    };
    let payload = Payload::open(payload).ok_or("ERR DUMP payload version or checksum are wrong")?;
    let texts = payload.libraries().map_err(|why| format!("ERR the payload {why}"))?;
    install(draft, texts.iter().map(|text| compile(interpreter, text)).collect::<Result<_, _>>()?, policy, "")
}

/// Installs the libraries in `new` atomically: either all of them or none. `quotes` is put around the library
/// name in the "already exists" error.
fn install(draft: &mut Draft<'_>, new: Vec<Library>, policy: Policy, quotes: &str) -> Result<(), Failure> {
    let mut trial =
        if policy == Policy::Flush { Libraries::default() } else { draft.sources().libraries.clone() };
    let effects: Vec<_> = new.iter().map(|it| (it.name.clone(), it.encoded.clone())).collect();
    // Remove all replaced libraries before adding any new library, because a function may move from one library
    // to another.
    for (name, _) in &effects {
        if trial.remove(name) && policy == Policy::Append {
            return Err(format!("ERR Library {quotes}{}{quotes} already exists", shown(name)).into());
        }
    }
    for library in new {
        let (mut own, mut names) = (BTreeSet::new(), library.functions.iter().map(|[name, _]| name));
        if let Some(taken) =
            names.find(|it| trial.function(it).is_some() || !own.insert(it.to_ascii_lowercase()))
        {
            return Err(format!("ERR Function {} already exists", shown(taken)).into());
        }
        trial.insert(library).ok_or("ERR all libraries together may have 8 MiB: delete some")?;
    }
    match policy {
        Policy::Append => {}
        Policy::Replace => effects.iter().for_each(|(name, _)| draft.unload(Some(name))),
        Policy::Flush => draft.unload(None),
    }
    effects.iter().for_each(|(_, encoded)| draft.load(encoded));
    Ok(())
}

fn list(
    interpreter: &mut dyn Interpreter,
    all: &Libraries,
    mut options: &[Bytes],
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    let (mut with_code, mut pattern, mut listed) = (false, None, Vec::new());
    while let Some(option) = options.split_off_first() {
        match &option.to_ascii_lowercase()[..] {
            b"withcode" if !with_code => with_code = true,
            b"libraryname" if pattern.is_none() => {
                let given = options.split_off_first().ok_or("ERR library name argument was not given")?;
                pattern = Some(given.to_ascii_lowercase());
            }
            _ => return Err(format!("ERR Unknown argument {}", shown(option)).into()),
        }
    }
    for library in all.iter() {
        interpreter.check_time().map_err(Failure::Aborted)?;
        let fits =
            |it: &Vec<u8>| it.len() <= MAX_NAME && matches(it, &library.name.to_ascii_lowercase(), &mut 0);
        listed.extend(pattern.iter().all(fits).then_some(library));
    }
    write::array(out, listed.len());
    for Library { name, text, functions, .. } in listed {
        write::map(out, 3 + usize::from(with_code));
        strings(out, &[b"library_name", name, b"engine", b"LUA", b"functions"]);
        write::array(out, functions.len());
        for [name, facts] in functions {
            write::map(out, 3);
            strings(out, &[b"name", name, b"description"]);
            match &facts[..] {
                [HAS_DESCRIPTION..=u8::MAX, description @ ..] => write::bulk(out, description),
                _ => write::null(out),
            }
            write::bulk(out, b"flags");
            write::set(out, flags_in(facts).count());
            flags_in(facts).for_each(|flag| write::simple(out, flag));
        }
        if with_code {
            strings(out, &[b"library_code", text]);
        }
    }
    Ok(())
}

fn strings(out: &mut Vec<u8>, all: &[&[u8]]) {
    all.iter().for_each(|text| write::bulk(out, text));
}
