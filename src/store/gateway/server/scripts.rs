//! The specs of EVAL, SCRIPT, FCALL and FUNCTION. The gateway only encodes their arguments, and the script
//! runner in [`script`](crate::script) executes them.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{
    Call, Categories, CommandError, CommandInfo, Group, KeyAccess, KeyPositions, KeySpec, Needs, Pause,
    describe, help,
};
use crate::gateway::connection::Step;
use crate::gateway::reply::Reply;
use crate::kv::{Libraries, scripted};
use crate::redis::resp::write;

const COUNTED: KeyPositions = KeyPositions { first: 3, are_counted: true, ..KeyPositions::ALL };
const BY_TEXT: &str = "script numkeys:int [key...] [arg...]";
const BY_SHA: &str = "sha1 numkeys:int [key...] [arg...]";

pub(super) const EVAL: CommandInfo = eval("eval", BY_TEXT, "Runs a Lua script as one atomic command.");
pub(super) const EVALSHA: CommandInfo = eval("evalsha", BY_SHA, "Runs the script with this SHA-1.");
pub(super) const EVAL_RO: CommandInfo =
    eval_ro("eval_ro", BY_TEXT, "Runs a Lua script that only reads.").needing(Needs::KeptText);
pub(super) const EVALSHA_RO: CommandInfo =
    eval_ro("evalsha_ro", BY_SHA, "Runs the script with this SHA-1, which only reads.");

#[rustfmt::skip]
pub(super) const SCRIPT: CommandInfo = describe("script", -2, &[], "", "The texts of scripts.")
    .since(Group::Scripting, "2.6.0").containing(&[
        spec("script|exists", -3, &["noscript"], "sha1...", "Return whether the cluster has each script.")
            .packed_by(reads),
        spec("script|flush", -2, &["noscript"], "[ASYNC|SYNC]", "Forget all scripts, on all nodes.")
            .packed_by(writes),
        spec("script|kill", 2, &["noscript", "allow_busy"], "", "End the long script that is running.")
            .packed_by(reads),
        spec("script|load", 3, &["noscript", "stale"], "script", "Store a script, and return its SHA-1.")
            .packed_by(writes),
        spec("script|show", 3, &["noscript", "stale"], "sha1", "Return the text of a script.")
            .packed_by(reads).from_level(2),
        help("script|help").also_in(Categories::SCRIPTING),
    ]);

const BY_NAME: &str = "function numkeys:int [key...] [arg...]";

pub(super) const FCALL: CommandInfo = eval("fcall", BY_NAME, "Runs a function as one atomic command.")
    .since(Group::Scripting, "7.0.0")
    .from_level(1);
pub(super) const FCALL_RO: CommandInfo =
    eval_ro("fcall_ro", BY_NAME, "Runs a function that only reads.").from_level(1);

#[rustfmt::skip]
pub(super) const FUNCTION: CommandInfo = describe("function", -2, &[], "", "Libraries of functions.")
    .since(Group::Scripting, "7.0.0").from_level(1).containing(&[
    changes(spec("function|delete", 3, &["write", "noscript"], "library-name", "Remove a library.")),
    shows(spec("function|dump", 2, &["noscript"], "", "Return all libraries, for FUNCTION RESTORE.")),
    changes(spec("function|flush", -2, &["write", "noscript"], "[ASYNC|SYNC]", "Remove all libraries.")),
    shows(spec("function|kill", 2, &["noscript", "allow_busy"], "", "End the long script that is running.")),
    shows(spec("function|list", -2, &["noscript"], "[LIBRARYNAME pattern] [WITHCODE]", "Describe the libraries.")),
    changes(spec("function|load", -3, &["write", "denyoom", "noscript"], "[REPLACE] function-code", "Add a library.")),
    changes(spec("function|restore", -3, &["write", "denyoom", "noscript"], "payload [FLUSH|APPEND|REPLACE]",
        "Add the libraries of a FUNCTION DUMP.")),
    shows(spec("function|stats", 2, &["noscript", "allow_busy"], "", "Count libraries and functions.")),
    help("function|help").also_in(Categories::SCRIPTING),
]);

const fn changes(spec: CommandInfo) -> CommandInfo {
    spec.also_in(Categories::of("write")).packed_by(writes).from_level(1)
}

const fn shows(spec: CommandInfo) -> CommandInfo {
    spec.packed_by(reads).from_level(1)
}

const fn spec(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    syntax: &'static str,
    summary: &'static str,
) -> CommandInfo {
    describe(name, arity, flags, syntax, summary).also_in(Categories::SCRIPTING)
}

const fn eval(name: &'static str, syntax: &'static str, summary: &'static str) -> CommandInfo {
    let flags = &["noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"];
    spec(name, -3, flags, syntax, summary)
        .since(Group::Scripting, "2.6.0")
        .with_key_specs(const { &[KeySpec::new(COUNTED, KeyAccess::RW_ACCESS_UPDATE)] })
        .paused(Pause::AsWrite)
        .packed_by(writes)
}

const fn eval_ro(name: &'static str, syntax: &'static str, summary: &'static str) -> CommandInfo {
    let flags = &["readonly", "noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"];
    spec(name, -3, flags, syntax, summary)
        .since(Group::Scripting, "7.0.0")
        .with_key_specs(const { &[KeySpec::new(COUNTED, KeyAccess::RO_ACCESS)] })
        .packed_by(reads)
}

/// Encodes a command for the script runner as a write, which needs an entry in the Raft log.
pub(super) fn writes(argv: &[Bytes], space: &mut BytesMut) -> Result<Call, CommandError> {
    Ok(scripted::pack(argv, true, space))
}

/// Encodes a command for the script runner as a read, which needs no log entry.
pub(super) fn reads(argv: &[Bytes], space: &mut BytesMut) -> Result<Call, CommandError> {
    Ok(scripted::pack(argv, false, space))
}

/// Returns the reply to FUNCTION STATS if this node is running a long function, and `None` otherwise. The
/// gateway has to answer in that case, because the script runner that normally answers does not know about
/// long-running functions.
pub(in crate::gateway) fn running_function(step: &Step<'_>) -> Option<Reply> {
    let scripts = &step.context.process.scripts;
    let (running, libraries) = (scripts.running()?, &scripts.sources.as_ref()?.libraries);
    let running = (running.function.as_deref()?, step.now.mono.saturating_sub(running.since) / 1000);
    Some(Reply::of(|out| function_stats(libraries, Some(running), out)))
}

/// Appends the reply to FUNCTION STATS to `out`. If a function is running, `running` holds the arguments of its
/// FCALL and its elapsed time in milliseconds.
pub(crate) fn function_stats(all: &Libraries, running: Option<(&[Bytes], u64)>, out: &mut Vec<u8>) {
    write::map(out, 2);
    write::bulk(out, b"running_script");
    if let Some((argv @ [_, name, ..], millis)) = running {
        write::map(out, 3);
        [b"name", &name[..], b"command"].iter().for_each(|text| write::bulk(out, text));
        write::request(out, argv);
        write::bulk(out, b"duration_ms");
        write::integer(out, millis.cast_signed());
    } else {
        write::null(out);
    }
    for (name, pairs) in [("engines", 1), ("LUA", 2)] {
        write::bulk(out, name.as_bytes());
        write::map(out, pairs);
    }
    for (name, count) in [b"libraries_count", b"functions_count"].into_iter().zip(all.counts()) {
        write::bulk(out, name);
        write::integer(out, count as i64);
    }
}
