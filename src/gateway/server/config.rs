//! CONFIG: the settings under Redis's names. Four belong to the cluster and are kept in its catalog. The
//! others belong to this node, and the driver decides which of them may change.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use super::acl::{DEFAULT, Rule};
use super::edit::Edit;
use super::help::other_subcommand;
use super::reply::{Reply, fields, of_error};
use super::{Connection, Context, Order, Process, Settings, SlowLog, Step, glob};
use crate::codec::resp::write;
use crate::command::CommandError;
use crate::replica::Catalog;

pub(super) const REQUIREPASS: &str = "requirepass";

/// A name and its value.
type Setting = (&'static str, String);

impl Connection {
    /// The reply to CONFIG, or `None` if it comes later.
    pub(super) fn config(&mut self, arguments: &[Bytes], step: &mut Step<'_>) -> Option<Reply> {
        let [_, subcommand, rest @ ..] = arguments else {
            return Some(of_error(&CommandError::Arity("config")));
        };
        Some(match (&subcommand.to_ascii_lowercase()[..], rest) {
            (b"get", []) => of_error(&CommandError::Arity("config|get")),
            (b"get", patterns) => Reply::of(|out| {
                let mut table = table(&self.settings, step.context);
                table.retain(|(name, _)| patterns.iter().any(|pattern| glob::fits(pattern, name.as_bytes())));
                write::map(out, table.len());
                fields(out, table.iter().map(|(name, value)| (*name, value.as_str())));
            }),
            (b"set", pairs) => match pairs.as_chunks() {
                ([], _) => of_error(&CommandError::Arity("config|set")),
                (pairs, []) => return self.set_config(pairs, step).unwrap_or_else(Some),
                _ => of_error(&CommandError::Syntax),
            },
            (b"resetstat", []) => {
                step.context.process.command_stats.reset();
                Reply::ok()
            }
            (b"resetstat", _) => of_error(&CommandError::Arity("config|resetstat")),
            (b"rewrite", []) => Reply::error("ERR The server is running without a config file"),
            _ => other_subcommand("CONFIG", subcommand),
        })
    }

    fn set_config(&mut self, pairs: &[[Bytes; 2]], step: &mut Step<'_>) -> Result<Option<Reply>, Reply> {
        let (table, process) = (table(&self.settings, step.context), step.context.process);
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
            let name = if *name == "maxclients" { "max-clients" } else { name };
            if seen.contains(&name) {
                return Err(failed("duplicate parameter"));
            }
            seen.push(name);
            if name == "maxmemory" && step.context.node.raft.is_none() {
                return Err(Reply::error(
                    "CLUSTERDOWN this node belongs to no cluster yet; nothing was done",
                ));
            }
            // Frameworks set `save ""` and the like when they start, and end at an error.
            let is_in_force = value.eq_ignore_ascii_case(current.as_bytes());
            match cluster_edit(name, value, process).map_err(failed)? {
                Some(edit) if !is_in_force || process.version.has_catalog() => edits.push(edit),
                _ if is_in_force => {}
                _ if process.takes_orders && find(&process.settings, name.as_bytes()).is_some() => {
                    own.push((name, String::from_utf8_lossy(value).into_owned()));
                }
                _ => return Err(failed("can't set immutable config")),
            }
            if !edits.is_empty() && !own.is_empty() {
                return Err(failed("settings of the cluster and of one node need separate commands"));
            }
        }
        Ok(match (edits.is_empty(), own.is_empty()) {
            (false, _) => self.edit("CONFIG SET", edits, step),
            (true, false) => self.order(Order::Configure(own), step),
            (true, true) => Some(Reply::ok()),
        })
    }
}

/// The change of the catalog, if the setting belongs to the cluster.
fn cluster_edit(name: &str, value: &[u8], process: &Process) -> Result<Option<Edit>, &'static str> {
    let text = String::from_utf8_lossy(value).to_ascii_lowercase();
    Ok(Some(match (name, &*text) {
        (REQUIREPASS, _) => Edit::User(DEFAULT.into(), Rule::require(value)),
        ("maxmemory", _) => match parse_size(&text).ok_or("argument must be a memory value")? {
            0 => Edit::Setting(Catalog::MAXMEMORY, String::new()),
            _ if process.usage.bytes.is_none() => return Err("this service does not count its data"),
            bytes => Edit::Setting(Catalog::MAXMEMORY, bytes.to_string()),
        },
        ("maxmemory-policy", "noeviction") => Edit::Setting(Catalog::MAXMEMORY_POLICY, String::new()),
        ("maxmemory-policy", "volatile-ttl") => Edit::Setting(Catalog::MAXMEMORY_POLICY, text),
        ("maxmemory-policy", _) => {
            return Err("argument(s) must be one of the following: volatile-ttl, noeviction");
        }
        ("notify-keyspace-events", _) => {
            let classes = crate::kv::Classes::parse(value)
                .ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")?;
            Edit::Setting(Catalog::KEYSPACE_EVENTS, classes.text())
        }
        _ => return Ok(None),
    }))
}

/// Reads a number of bytes: digits, with `k`, `m` or `g` for powers of 1,024, also as in `kb` or `KiB`.
pub fn parse_size(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_at(text.trim_end_matches(|c: char| c.is_ascii_alphabetic()).len());
    let shift = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}

pub(super) fn find<'a>(table: &'a [Setting], name: &[u8]) -> Option<&'a Setting> {
    table.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// All settings. `appendonly yes` and `appendfsync always` tell clients that every acknowledged
/// write is synced.
pub(super) fn table(settings: &Settings, context: &Context<'_>) -> Vec<Setting> {
    let catalog = context.process.access.catalog();
    let limit = catalog.memory_limit();
    let text = |value: &str| String::from(value);
    let own = context.process.settings.iter().cloned();
    let redis = [
        ("appendfsync", text("always")),
        ("appendonly", text("yes")),
        ("bind", text("")),
        ("cluster-enabled", text("yes")),
        ("databases", text("1")),
        ("maxmemory", limit.bytes.to_string()),
        ("maxmemory-policy", text(limit.policy())),
        ("notify-keyspace-events", String::from_utf8_lossy(catalog.get(Catalog::KEYSPACE_EVENTS)).into()),
        ("port", context.process.port.to_string()),
        ("proto-max-bulk-len", settings.max_value.to_string()),
        // Only its hash is kept.
        (REQUIREPASS, text("")),
        ("save", text("")),
        ("slowlog-log-slower-than", SlowLog::THRESHOLD.to_string()),
        ("slowlog-max-len", SlowLog::MAX.to_string()),
        ("timeout", text("0")),
    ];
    let mut all: Vec<_> = own.chain(redis).collect();
    // Redis's name for one of them.
    let max_clients = all.iter().find(|(name, _)| *name == "max-clients").map(|(_, value)| value.clone());
    all.extend(max_clients.map(|value| ("maxclients", value)));
    // The driver's value comes first, and counts.
    all.sort_by_key(|(name, _)| *name);
    all.dedup_by_key(|(name, _)| *name);
    all
}
