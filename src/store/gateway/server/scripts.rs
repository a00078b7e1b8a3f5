//! EVAL, SCRIPT, FCALL and FUNCTION. The gateway only encodes their words: the runner in [`script`](crate::script)
//! answers them.

use bytes::{Bytes, BytesMut};

use crate::command::{
    Call, Categories, CommandError, CommandInfo, Group, KeyAccess, KeyPositions, KeySpec, Needs, Pause,
    describe, help,
};
use crate::gateway::connection::Step;
use crate::gateway::reply::Reply;
use crate::kv::scripted;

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
        row("script|exists", -3, &["noscript"], "sha1...", "Return whether the cluster has each script.")
            .packed_by(reads),
        row("script|flush", -2, &["noscript"], "[ASYNC|SYNC]", "Forget all scripts, on all nodes.")
            .packed_by(writes),
        row("script|kill", 2, &["noscript", "allow_busy"], "", "End the long script that is running.")
            .packed_by(reads),
        row("script|load", 3, &["noscript", "stale"], "script", "Keep a script, and return its SHA-1.")
            .packed_by(writes),
        row("script|show", 3, &["noscript", "stale"], "sha1", "Return the text of a script.")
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
    changes(row("function|delete", 3, &["write", "noscript"], "library-name", "Remove a library.")),
    shows(row("function|dump", 2, &["noscript"], "", "Return all libraries, for FUNCTION RESTORE.")),
    changes(row("function|flush", -2, &["write", "noscript"], "[ASYNC|SYNC]", "Remove all libraries.")),
    shows(row("function|kill", 2, &["noscript", "allow_busy"], "", "End the long script that is running.")),
    shows(row("function|list", -2, &["noscript"], "[LIBRARYNAME pattern] [WITHCODE]", "Describe the libraries.")),
    changes(row("function|load", -3, &["write", "denyoom", "noscript"], "[REPLACE] function-code", "Add a library.")),
    changes(row("function|restore", -3, &["write", "denyoom", "noscript"], "payload [FLUSH|APPEND|REPLACE]",
        "Add the libraries of a FUNCTION DUMP.")),
    shows(row("function|stats", 2, &["noscript", "allow_busy"], "", "Count libraries and functions.")),
    help("function|help").also_in(Categories::SCRIPTING),
]);

const fn changes(row: CommandInfo) -> CommandInfo {
    row.also_in(Categories::of("write")).packed_by(writes).from_level(1)
}

const fn shows(row: CommandInfo) -> CommandInfo {
    row.packed_by(reads).from_level(1)
}

const fn row(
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
    row(name, -3, flags, syntax, summary)
        .since(Group::Scripting, "2.6.0")
        .with_key_specs(const { &[KeySpec::new(COUNTED, KeyAccess::RW_ACCESS_UPDATE)] })
        .paused(Pause::AsWrite)
        .packed_by(writes)
}

const fn eval_ro(name: &'static str, syntax: &'static str, summary: &'static str) -> CommandInfo {
    let flags = &["readonly", "noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"];
    row(name, -3, flags, syntax, summary)
        .since(Group::Scripting, "7.0.0")
        .with_key_specs(const { &[KeySpec::new(COUNTED, KeyAccess::RO_ACCESS)] })
        .packed_by(reads)
}

/// Encodes a command for the runner that needs an entry of the log.
pub(super) fn writes(words: &[Bytes], space: &mut BytesMut) -> Result<Call, CommandError> {
    Ok(scripted::pack(words, true, space))
}

/// Encodes a command for the runner that changes nothing.
pub(super) fn reads(words: &[Bytes], space: &mut BytesMut) -> Result<Call, CommandError> {
    Ok(scripted::pack(words, false, space))
}

/// FUNCTION STATS while this node runs a long function, of which the runner within steps knows nothing.
pub(in crate::gateway) fn running_function(step: &Step<'_>) -> Option<Reply> {
    let scripts = &step.context.process.scripts;
    let (running, libraries) = (scripts.running()?, &scripts.sources.as_ref()?.libraries);
    let running = (running.function.as_deref()?, step.now.mono.saturating_sub(running.since) / 1000);
    Some(Reply::of(|out| crate::script::stats(libraries, Some(running), out)))
}
