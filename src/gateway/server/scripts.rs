//! EVAL and SCRIPT. The gateway only encodes their words: the runner in [`script`](crate::script) answers them.

use bytes::{Bytes, BytesMut};

use crate::command::{
    Call, Categories, CommandError, CommandInfo, Group, KeyAccess, KeyPositions, KeySpec, describe, help,
};
use crate::kv::scripted;

const COUNTED: KeyPositions = KeyPositions { first: 3, are_counted: true, ..KeyPositions::ALL };
const BY_TEXT: &str = "script numkeys:int [key...] [arg...]";
const BY_SHA: &str = "sha1 numkeys:int [key...] [arg...]";

pub(super) const EVAL: CommandInfo = eval("eval", BY_TEXT, "Runs a Lua script as one atomic command.");
pub(super) const EVALSHA: CommandInfo = eval("evalsha", BY_SHA, "Runs the script with this SHA-1.");
pub(super) const EVAL_RO: CommandInfo = eval_ro("eval_ro", BY_TEXT, "Runs a Lua script that only reads.");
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
        help("script|help").also_in(Categories::SCRIPTING),
    ]);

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
