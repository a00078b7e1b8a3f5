//! The CONFIG command, which reads and changes settings under their Redis names.
//!
//! Cluster-wide settings are stored in the catalog, the replicated table of users and settings. The other
//! settings belong to this node, and the driver decides which of them can be changed at run time.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::{self, CommandError, Group, describe};
use crate::gateway::acl::{DEFAULT, REDACTED, Rule, before_password};
use crate::gateway::connection::{Connection, Context, DriverRequest, Edit, Response, Step};
use crate::gateway::process::{Process, SlowLog};
use crate::gateway::reply::{Reply, fields};
use crate::gateway::server::{
    ADMIN, Answer, ServerCommand, answer, container, help, ok, rest, retain_matching,
};
use crate::gateway::settings::parse_size;
use crate::internal::Catalog;
use crate::internal::MemoryLimit;
use crate::kv::{CommandLimits, MAX_BULK_LEN};
use crate::redis::resp::write;

#[rustfmt::skip]
pub(in crate::gateway::server) const CONFIG: ServerCommand = container("config", Group::Server, "2.0.0", "Settings.", &[
    describe("config|get", -3, ADMIN, "parameter...", "Return the settings that match these patterns.")
        .runs(get).routine().redacted_by(redact_get),
    describe("config|resetstat", 2, ADMIN, "", "Reset statistics reported by the INFO command.").runs(resetstat),
    describe("config|rewrite", 2, ADMIN, "", "Refused: edit the file, and send SIGHUP.").runs(rewrite),
    describe("config|set", -4, ADMIN, "(parameter value)...", "Change settings of this node, or of the cluster.")
        .runs(set).redacted_by(redact_set),
    command::help("config|help").runs(help),
]);

const REQUIREPASS: &str = "requirepass";

/// Settings that only tune Redis internals, each with the value that best describes this server. CONFIG SET
/// accepts and ignores any value for them, because set-up scripts change these settings and would abort on an
/// error.
#[rustfmt::skip]
const TUNING: &[(&str, &str)] = &[
    ("activedefrag", "no"), ("activerehashing", "yes"), ("dynamic-hz", "yes"), ("hz", "10"),
    ("hash-max-listpack-entries", "512"), ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "512"), ("hash-max-ziplist-value", "64"), ("hll-sparse-max-bytes", "3000"),
    ("latency-monitor-threshold", "0"), ("lazyfree-lazy-eviction", "yes"), ("lazyfree-lazy-expire", "yes"),
    ("lazyfree-lazy-server-del", "yes"), ("lazyfree-lazy-user-del", "yes"), ("lazyfree-lazy-user-flush", "yes"),
    ("list-compress-depth", "0"), ("list-max-listpack-size", "-2"), ("list-max-ziplist-size", "-2"),
    ("maxmemory-samples", "5"), ("rdbcompression", "no"), ("sanitize-dump-payload", "yes"),
    ("set-max-intset-entries", "512"), ("stop-writes-on-bgsave-error", "no"),
    ("stream-node-max-bytes", "4096"), ("stream-node-max-entries", "100"),
    ("set-max-listpack-entries", "128"), ("set-max-listpack-value", "64"),
    ("active-expire-effort", "1"), ("lfu-decay-time", "0"), ("lfu-log-factor", "10"), ("maxmemory-eviction-tenacity", "10"),
    ("aof-use-rdb-preamble", "yes"), ("auto-aof-rewrite-min-size", "67108864"), ("auto-aof-rewrite-percentage", "50"),
    ("repl-backlog-ttl", "0"), ("repl-diskless-sync", "no"), ("repl-diskless-sync-delay", "0"),
    ("repl-backlog-size", "67108864"), ("replica-lazy-flush", "yes"),
    ("zset-max-listpack-entries", "128"), ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"), ("zset-max-ziplist-value", "64"),
];

/// Alternative Redis names for settings, as pairs of the alias and the name that the driver uses.
const ALIASES: [(&str, &str); 4] = [
    ("maxclients", "max-clients"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("min-slaves-to-write", "min-replicas-to-write"),
    ("min-slaves-max-lag", "min-replicas-max-lag"),
];

/// The name of a setting and its current value.
type Setting = (&'static str, String);

fn get(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let mut table = table(connection, step.context);
    retain_matching(&mut table, rest(arguments, 2), |(name, _)| name.to_string())?;
    answer(Reply::of(|out| {
        write::map(out, table.len());
        fields(out, table.iter().map(|(name, value)| (*name, value.as_str())));
    }))
}

/// Handles CONFIG REWRITE, which always fails. A node with a config file, which the driver reports as the
/// setting `config`, tells the operator to edit that file. A node without a config file returns the same error
/// as Redis.
fn rewrite(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    Err(Reply::error(match find(&step.context.process.settings, b"config") {
        Some(_) => {
            "ERR this server never writes its config file; nothing was done. Edit the file, and send SIGHUP"
        }
        None => "ERR The server is running without a config file",
    }))
}

fn resetstat(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let process = step.context.process;
    process.command_stats.reset();
    process
        .counters
        .reset_at
        .set(crate::gateway::server::diagnostics::info::counters(process).map(|(_, count)| count));
    ok()
}

/// Handles CONFIG SET. All pairs are validated before anything is changed. Cluster-wide settings then become a
/// request for the Raft log, and node-local settings a request to the driver. If the command has both kinds,
/// the old node-local values are kept so that they can be restored on failure.
fn set(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let (pairs, []) = rest(arguments, 2).as_chunks() else { return Err(CommandError::Syntax.into()) };
    let (table, process) = (table(connection, step.context), step.context.process);
    let (mut seen, mut edits, mut own) = (Vec::new(), Vec::new(), Vec::new());
    for [given, value] in pairs {
        let unknown =
            || Reply::quoting("ERR Unknown option or number of arguments for CONFIG SET - '", given, "'");
        let failed = |why| {
            Reply::quoting(
                "ERR CONFIG SET failed (possibly related to argument '",
                given,
                &format!("') - {why}"),
            )
        };
        let (name, current) = find(&table, given).ok_or_else(unknown)?;
        let name = ALIASES.iter().find(|(alias, _)| alias == name).map_or(*name, |(_, own)| own);
        if seen.contains(&name) {
            return Err(failed("duplicate parameter"));
        }
        seen.push(name);
        if name == "maxmemory" && step.context.node.raft.is_none() {
            return Err(Reply::error("CLUSTERDOWN this node belongs to no cluster yet; nothing was done"));
        }
        // Accept a value that equals the current value, even for an immutable setting. Frameworks send commands
        // such as `CONFIG SET save ""` at startup, and abort on an error.
        let is_in_force = value.eq_ignore_ascii_case(current.as_bytes());
        match cluster_edit(name, value, connection.commands.has_scripts(), process).map_err(failed)? {
            Some(edit) => edits.push(edit),
            _ if is_in_force || TUNING.iter().any(|(known, _)| *known == name) => {}
            _ if process.takes_orders && find(&process.settings, name.as_bytes()).is_some() => {
                own.push((name, String::from_utf8_lossy(value).into_owned()));
            }
            _ => return Err(failed("can't set immutable config")),
        }
    }
    match (edits.is_empty(), own.is_empty()) {
        (false, false) => {
            let old = own.iter().filter_map(|(name, _)| find(&table, name.as_bytes()).cloned()).collect();
            Edit::request_with(edits, own, old, process).map(Response::Request)
        }
        (false, true) => Edit::request(edits, process).map(Response::Request),
        (true, false) => Ok(Response::Order(DriverRequest::Configure(own))),
        (true, true) => ok(),
    }
}

/// Formats the arguments of CONFIG GET for the audit log. Arguments after `requirepass` are redacted, because
/// the command may be a mistyped CONFIG SET that contains a password.
fn redact_get(_: &Connection, shown: &[Bytes], _: &Step<'_>) -> Vec<String> {
    match shown {
        [name, _, ..] if name.eq_ignore_ascii_case(REQUIREPASS.as_bytes()) => {
            alloc::vec![REQUIREPASS.into(), REDACTED.into()]
        }
        _ => shown.iter().map(|arg| before_password(arg)).collect(),
    }
}

/// Formats the arguments of CONFIG SET for the audit log. The value of `requirepass` and all unknown settings
/// are redacted, because a mistyped command may contain a password anywhere.
fn redact_set(connection: &Connection, shown: &[Bytes], step: &Step<'_>) -> Vec<String> {
    let table = table(connection, step.context);
    let pair = |pair: &[Bytes]| match (pair.first().and_then(|name| find(&table, name)), pair.get(1)) {
        (Some((REQUIREPASS, _)), _) => format!("{REQUIREPASS} {REDACTED}"),
        (Some((name, _)), Some(value)) => format!("{name} {}", before_password(value)),
        _ => REDACTED.into(),
    };
    shown.chunks(2).map(pair).collect()
}

/// Validates the new value of a cluster-wide setting, and returns the change to make in the replicated catalog.
/// Returns `Ok(None)` if `name` is not a cluster-wide setting.
fn cluster_edit(
    name: &str,
    value: &[u8],
    is_store: bool,
    process: &Process,
) -> Result<Option<Edit>, &'static str> {
    let text = String::from_utf8_lossy(value).to_ascii_lowercase();
    let upper_bound =
        |at: usize, value: u64| Edit::Setting(Catalog::COMMAND_LIMITS[at].as_bytes(), value.to_string());
    Ok(Some(match (name, &*text) {
        (REQUIREPASS, _) => Edit::User(DEFAULT.into(), Rule::require(value)),
        ("maxmemory", _) => match parse_size(&text).ok_or("argument must be a memory value")? {
            0 => Edit::Setting(Catalog::MAXMEMORY, String::new()),
            _ if process.usage.bytes.is_none() => return Err("this service does not count its data"),
            bytes => Edit::Setting(Catalog::MAXMEMORY, bytes.to_string()),
        },
        ("maxmemory-policy", "noeviction") => Edit::Setting(Catalog::MAXMEMORY_POLICY, String::new()),
        ("maxmemory-policy", "volatile-ttl") => Edit::Setting(Catalog::MAXMEMORY_POLICY, text),
        ("maxmemory-policy", _) if !is_store => {
            return Err("argument(s) must be one of the following: volatile-ttl, noeviction");
        }
        ("maxmemory-policy", _) if !MemoryLimit::named(0, text.as_bytes()).is_cache() => {
            return Err(
                "argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-random, \
                 volatile-ttl, allkeys-lru, allkeys-lfu, allkeys-random, noeviction",
            );
        }
        ("maxmemory-policy", _) => Edit::Setting(Catalog::MAXMEMORY_POLICY, text),
        ("notify-keyspace-events", _) => {
            let classes = crate::kv::Classes::parse(value)
                .ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")?;
            Edit::Setting(Catalog::KEYSPACE_EVENTS, classes.text())
        }
        ("proto-max-bulk-len", _) if is_store => upper_bound(
            0,
            parse_size(&text)
                .filter(|it| (1 << 20..=MAX_BULK_LEN as u64).contains(it))
                .ok_or("argument must be between 1048576 and 536870912 inclusive")?,
        ),
        ("command-max-growth", _) if is_store => upper_bound(
            1,
            parse_size(&text)
                .filter(|it| !(1..1 << 20).contains(it))
                .ok_or("argument must be 0 for the default, or at least 1mb")?,
        ),
        ("command-max-work-ms", _) if is_store => upper_bound(
            2,
            text.parse()
                .ok()
                .filter(|it| !(1..10).contains(it))
                .ok_or("argument must be 0 for the default, or at least 10")?,
        ),
        ("stream-node-max-entries", _) if is_store => upper_bound(
            3,
            text.parse()
                .map(|it| if it == 0 { u64::MAX } else { it })
                .or(Err("argument couldn't be parsed into an integer"))?,
        ),
        _ => return Ok(None),
    }))
}

pub(in crate::gateway::server) fn find<'a>(table: &'a [Setting], name: &[u8]) -> Option<&'a Setting> {
    table.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// Returns all settings with their current values, sorted by name. `appendonly yes` and `appendfsync always`
/// tell clients that every acknowledged write has been fsynced.
fn table(connection: &Connection, context: &Context<'_>) -> Vec<Setting> {
    let catalog = context.process.access.catalog();
    let limit = catalog.memory_limit();
    let command_limits = CommandLimits::of(&limit);
    let of_store = [
        ("command-max-growth", command_limits.growth),
        ("command-max-work-ms", command_limits.work / 1_000_000),
        ("stream-node-max-entries", command_limits.stream_node.into()),
    ];
    let of_store = of_store
        .into_iter()
        .filter(|_| connection.commands.has_scripts())
        .map(|(name, it)| (name, it.to_string()));
    let text = |value: &str| String::from(value);
    let own = context.process.settings.iter().cloned();
    let redis = [
        ("appendfsync", text("always")),
        ("appendonly", text("yes")),
        ("bind", text("")),
        ("cluster-enabled", text(if context.process.guards.options.is_standalone { "no" } else { "yes" })),
        ("daemonize", text("no")),
        ("replicaof", text("")),
        ("slaveof", text("")),
        ("databases", connection.commands.databases.to_string()),
        ("maxmemory", limit.bytes.to_string()),
        ("maxmemory-policy", text(limit.policy())),
        ("notify-keyspace-events", String::from_utf8_lossy(catalog.get(Catalog::KEYSPACE_EVENTS)).into()),
        ("port", context.process.port.to_string()),
        ("proto-max-bulk-len", connection.max_value.to_string()),
        // The password is reported as empty, because only its hash is stored.
        (REQUIREPASS, text("")),
        ("save", text("")),
        ("slowlog-log-slower-than", SlowLog::THRESHOLD.to_string()),
        ("slowlog-max-len", SlowLog::MAX.to_string()),
        ("timeout", text("0")),
    ];
    let mut all: Vec<_> = own
        .chain(redis)
        .chain(of_store)
        .chain(TUNING.iter().map(|&(name, value)| (name, text(value))))
        .collect();
    for (alias, name) in ALIASES {
        all.extend(find(&all, name.as_bytes()).map(|(_, value)| (alias, value.clone())));
    }
    // If a name occurs twice, keep the driver's value: it comes first in the list, and the sort is stable.
    all.sort_by_key(|(name, _)| *name);
    all.dedup_by_key(|(name, _)| *name);
    all
}
