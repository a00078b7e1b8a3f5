//! The INFO command, which reports the state and statistics of the server as sections of `name:value` lines.
//! The sections follow Redis, and the additional section `quorate` describes the Raft node.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Write;

use bytes::Bytes;

use crate::command::{Categories, Group, describe};
use crate::gateway::connection::{Connection, Context, Step};
use crate::gateway::reply::Reply;
use crate::gateway::server::{ANY_TIME, Answer, ServerCommand, answer, rest};
use crate::gateway::{Caller, topology};
use crate::kv::Draft;
use crate::node::Phase;
use crate::raft::{self, Entry, PACKED_HEADER};
use crate::redis::resp::write;
use crate::replica::Saves;
use crate::replica::redis::{StateSize, Usage};
use crate::time::Now;

pub(in crate::gateway::server) const INFO: ServerCommand =
    describe("info", -1, ANY_TIME, "[section...]", "Returns information and statistics about the server.")
        .since(Group::Server, "1.0.0")
        .also_in(Categories::DANGEROUS)
        .runs(info)
        .in_script(for_script);

pub(in crate::gateway::server) const LOLWUT: ServerCommand =
    describe("lolwut", -1, &["readonly", "fast"], "[VERSION version:int]", "Returns the version.")
        .since(Group::Connection, "5.0.0")
        .runs(|_, _, _| {
            let text = format!("Quorate {}, for Redis ver. {REDIS_VERSION}\n", env!("CARGO_PKG_VERSION"));
            answer(Reply::of(|out| write::verbatim(out, text.as_bytes())))
        })
        .unreserved();

/// The Redis version that this server reports and whose behaviour it follows. Clients decide by this version
/// which commands to use.
pub(in crate::gateway::server) const REDIS_VERSION: &str = "7.4.0";

type Section = fn(&mut String, Now, &Context<'_>) -> core::fmt::Result;

/// The sections that INFO includes only if they are requested by name, or with `all` or `everything`.
const NOT_BY_DEFAULT: [&str; 2] = ["commandstats", "latencystats"];

const SECTIONS: [(&str, &str, Section); 14] = [
    ("server", "Server", |to, now, context| server(to, now, context, context.process.guards.options.mode())),
    ("clients", "Clients", clients),
    ("memory", "Memory", memory),
    ("persistence", "Persistence", persistence),
    ("stats", "Stats", stats),
    ("replication", "Replication", replication),
    ("cpu", "CPU", cpu),
    ("modules", "Modules", |_, _, _| Ok(())),
    ("commandstats", "Commandstats", |to, _, context| context.process.command_stats.describe_counts(to)),
    ("errorstats", "Errorstats", |to, _, context| context.process.command_stats.describe_errors(to)),
    ("latencystats", "Latencystats", |to, _, context| match &context.process.guards.options {
        it if it.tracks_latency && !it.percentiles.is_empty() => {
            context.process.command_stats.describe_latencies(&it.percentiles, to)
        }
        _ => Ok(()),
    }),
    ("cluster", "Cluster", cluster_section),
    ("keyspace", "Keyspace", keyspace),
    ("quorate", "Quorate", quorate),
];

const OF_SENTINEL: [(&str, &str, Section); 4] = [
    ("server", "Server", |to, now, context| server(to, now, context, "sentinel")),
    ("clients", "Clients", clients),
    ("cpu", "CPU", cpu),
    ("sentinel", "Sentinel", |to, _, context| {
        crate::gateway::server::discovery::sentinel::summarize(to, context)
    }),
];

/// Handles INFO. Returns the requested sections, or the default sections if there are no arguments.
fn info(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    connection.modes.signs.note_info();
    let all = if connection.modes.is_sentinel { &OF_SENTINEL[..] } else { &SECTIONS };
    answer(compose(arguments, all, |to, section| section(to, step.now, step.context)))
}

/// Handles INFO when a script calls it. A script has no access to the state of the server process, so the reply
/// contains only the fields that the store knows.
fn for_script(arguments: &[Bytes], caller: &Caller, draft: &Draft<'_>) -> Reply {
    let (usage, size, limit) = draft.statistics();
    let (is_cluster, mut keys) = (!caller.is_standalone, String::new());
    let mode = if is_cluster { "cluster" } else { "standalone" };
    let _ = databases(&mut keys, size, &usage);
    let (used, most, policy) = (usage.bytes.unwrap_or(0), limit.bytes, limit.policy());
    let all = [
        ("server", "Server", format!("redis_version:{REDIS_VERSION}\r\nredis_mode:{mode}\r\n")),
        (
            "memory",
            "Memory",
            format!("used_memory:{used}\r\nmaxmemory:{most}\r\nmaxmemory_policy:{policy}\r\n"),
        ),
        ("persistence", "Persistence", "loading:0\r\naof_enabled:1\r\n".into()),
        ("replication", "Replication", "role:master\r\n".into()),
        ("cluster", "Cluster", format!("cluster_enabled:{}\r\n", u8::from(is_cluster))),
        ("keyspace", "Keyspace", keys),
    ];
    compose(arguments, &all, |to, text| to.write_str(text))
}

fn compose<T>(
    arguments: &[Bytes],
    sections: &[(&str, &str, T)],
    fill: impl Fn(&mut String, &T) -> core::fmt::Result,
) -> Reply {
    let wanted = rest(arguments, 1);
    let names = |section: &str| wanted.iter().any(|name| name.eq_ignore_ascii_case(section.as_bytes()));
    let everything = names("all") || names("everything");
    let default = wanted.is_empty() || names("default");
    let mut text = String::new();
    for (name, title, section) in sections {
        if !(everything || names(name) || (default && !NOT_BY_DEFAULT.contains(name))) {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        // Writing to a String cannot fail.
        let _ = write!(text, "# {title}\r\n");
        let _ = fill(&mut text, section);
    }
    Reply::of(|out| write::verbatim(out, text.as_bytes()))
}

fn server(to: &mut String, now: Now, context: &Context<'_>, mode: &str) -> core::fmt::Result {
    let uptime = now.mono.saturating_sub(context.process.started) / 1_000_000;
    write!(to, "redis_version:{REDIS_VERSION}\r\nquorate_version:{}\r\n", env!("CARGO_PKG_VERSION"))?;
    write!(to, "redis_mode:{mode}\r\nos:{}\r\narch_bits:{}\r\n", context.process.os, usize::BITS)?;
    write!(to, "process_id:{}\r\nrun_id:{:040x}\r\n", context.process.pid, run_id(context))?;
    write!(
        to,
        "tcp_port:{}\r\nserver_time_usec:{}\r\n",
        context.process.port,
        now.wall.saturating_mul(1000)
    )?;
    write!(to, "uptime_in_seconds:{uptime}\r\nuptime_in_days:{}\r\n", uptime / 86_400)
}

/// Returns the `run_id` for INFO, which changes with each restart, like Redis's random run id. If the driver
/// supplies no random nonce, the id still differs between nodes, and usually between processes.
fn run_id(context: &Context<'_>) -> u128 {
    let node = u128::from(context.node.id.0) << 64;
    node ^ (u128::from(context.process.pid) << 32)
        ^ u128::from(context.process.started)
        ^ context.process.run_nonce
}

fn clients(to: &mut String, now: Now, context: &Context<'_>) -> core::fmt::Result {
    let process = context.process;
    let connected = context.node.connected.len().saturating_sub(1);
    write!(to, "connected_clients:{}\r\ncluster_connections:{connected}\r\n", process.clients)?;
    if let Some((_, most)) = crate::gateway::server::admin::config::find(&process.settings, b"max-clients") {
        write!(to, "maxclients:{most}\r\n")?;
    }
    let (subscribers, awaited) = (process.node.subscribers, process.node.awaited_keys);
    let watching = alloc::sync::Arc::strong_count(&process.counters.watching) - 1;
    write!(to, "pubsub_clients:{subscribers}\r\nwatching_clients:{watching}\r\n")?;
    write!(to, "total_blocking_keys:{awaited}\r\n")?;
    let blocked = process.blocked_clients + process.watchers.waiting(now.mono);
    write!(to, "blocked_clients:{blocked}\r\ntracking_clients:{}\r\n", process.node.tracked.clients)
}

fn memory(to: &mut String, _: Now, context: &Context<'_>) -> core::fmt::Result {
    let process = context.process;
    let (limit, data) = (process.access.catalog().memory_limit(), process.usage.bytes.unwrap_or_default());
    // Monitoring alerts compare `used_memory` with `maxmemory`. If `maxmemory` is set, report only the size of
    // the data, because that is what the limit applies to.
    let used = if limit.bytes > 0 { data } else { process.memory };
    for (name, bytes) in [
        ("used_memory", used),
        ("used_memory_rss", process.memory),
        ("used_memory_peak", process.memory_peak),
        ("total_system_memory", process.system_memory),
        ("maxmemory", limit.bytes),
        ("memory_limit", process.guards.memory_budget.limit.unwrap_or(0)),
    ] {
        write!(to, "{name}:{bytes}\r\n{name}_human:")?;
        match bytes {
            0 => write!(to, "0B\r\n")?,
            _ => write!(to, "{}.{:02}M\r\n", bytes >> 20, bytes % (1 << 20) * 100 / (1 << 20))?,
        }
    }
    write!(to, "used_memory_dataset:{data}\r\nmaxmemory_policy:{}\r\n", limit.policy())?;
    // This ratio can include the memory of the Raft log and of buffers, although that memory is not
    // fragmentation.
    let hundredths = process.memory.saturating_mul(100).checked_div(used).unwrap_or(100);
    write!(to, "mem_fragmentation_ratio:{}.{:02}\r\n", hundredths / 100, hundredths % 100)?;
    let crate::replica::redis::Usage { scripts, libraries, functions, .. } = process.usage;
    write!(to, "number_of_cached_scripts:{scripts}\r\nnumber_of_libraries:{libraries}\r\n")?;
    write!(to, "number_of_functions:{functions}\r\n")?;
    write!(to, "mem_clients_normal:{}\r\n", process.client_bytes)?;
    write!(to, "mem_not_counted_for_evict:0\r\nlazyfree_pending_objects:{}\r\n", process.discards[0])?;
    write!(to, "mem_sessions:{}\r\n", process.session_bytes)?;
    write!(to, "log_memory:{}\r\n", context.node.raft.as_ref().map_or(0, log_memory))
}

/// Estimates the memory used by the Raft log's entries, in bytes. `log_bytes` counts each entry with its
/// encoded header, so the header's size is replaced by the size of the in-memory `Entry`.
pub(in crate::gateway::server) fn log_memory(raft: &raft::Status) -> u64 {
    let entries = raft.last.index.saturating_add(1).saturating_sub(raft.first_index);
    let describing = (size_of::<Entry>() as u64).saturating_sub(PACKED_HEADER as u64);
    (raft.log_bytes as u64).saturating_add(entries.saturating_mul(describing))
}

fn persistence(to: &mut String, now: Now, context: &Context<'_>) -> core::fmt::Result {
    let loading = u8::from(context.node.phase == Phase::Recovering || context.process.loading);
    write!(to, "loading:{loading}\r\nasync_loading:0\r\nrdb_changes_since_last_save:0\r\n")?;
    write!(to, "rdb_last_save_time:{}\r\n", now.wall / 1000)?;
    let Saves { under_way, last_failed } = context.node.saves;
    write!(to, "rdb_bgsave_in_progress:{}\r\n", u8::from(under_way))?;
    write!(to, "rdb_last_bgsave_status:{}\r\n", if last_failed { "err" } else { "ok" })?;
    write!(to, "rdb_saves:{}\r\naof_enabled:1\r\n", context.node.counters.snapshots_saved)?;
    write!(to, "aof_rewrite_in_progress:0\r\naof_last_bgrewrite_status:ok\r\n")?;
    write!(to, "aof_last_write_status:{}\r\n", if context.process.disk_full { "err" } else { "ok" })
}

/// Returns the counters that CONFIG RESETSTAT resets, with their totals since the process started.
pub(in crate::gateway::server) fn counters(process: &crate::gateway::Process) -> [(&'static str, u64); 16] {
    let [logins, commands, keys, channels] = process.access.refused().map(|(_, count)| count);
    [
        ("acl_access_denied_auth", logins),
        ("acl_access_denied_cmd", commands),
        ("acl_access_denied_key", keys),
        ("acl_access_denied_channel", channels),
        ("expired_subkeys", process.counters.expired_fields),
        ("lazyfreed_objects", process.discards[1]),
        ("total_connections_received", process.connections_received),
        ("total_net_input_bytes", process.bytes_in),
        ("total_net_output_bytes", process.bytes_out),
        ("rejected_connections", process.connections_refused),
        ("expired_keys", process.usage.expired),
        ("evicted_keys", process.usage.evicted),
        ("evicted_clients", process.evicted_clients),
        ("keyspace_hits", process.usage.hits),
        ("keyspace_misses", process.usage.misses),
        (
            "client_output_buffer_limit_disconnections",
            process.slow_subscribers + process.counters.slow_readers.get(),
        ),
    ]
}

fn stats(to: &mut String, _: Now, context: &Context<'_>) -> core::fmt::Result {
    let process = context.process;
    for ((name, count), before) in counters(process).into_iter().zip(process.counters.reset_at.get()) {
        write!(to, "{name}:{}\r\n", count.checked_sub(before).unwrap_or(count))?;
    }
    for (name, count) in [
        ("total_commands_processed", process.command_stats.total()),
        ("instantaneous_ops_per_sec", process.command_stats.per_second),
        ("total_error_replies", process.command_stats.total_errors()),
        ("pubsub_channels", process.topics[0] as u64),
        ("pubsub_patterns", process.topics[1] as u64),
        ("pubsubshard_channels", process.topics[2] as u64),
        ("tracking_total_keys", process.node.tracked.keys as u64),
        ("tracking_total_items", process.node.tracked.items as u64),
        ("tracking_total_prefixes", process.node.tracked.prefixes as u64),
    ] {
        write!(to, "{name}:{count}\r\n")?;
    }
    Ok(())
}

fn cpu(to: &mut String, _: Now, context: &Context<'_>) -> core::fmt::Result {
    let times = [("sys", context.process.cpu_system_us), ("user", context.process.cpu_user_us)];
    times
        .iter()
        .try_for_each(|(name, us)| write!(to, "used_cpu_{name}:{}.{:06}\r\n", us / 1_000_000, us % 1_000_000))
}

fn replication(to: &mut String, _: Now, context: &Context<'_>) -> core::fmt::Result {
    let node = context.node;
    let last = node.raft.as_ref().map_or(0, |raft| raft.last.index);
    let replid = node.cluster.unwrap_or_default();
    if context.process.guards.options.is_standalone {
        write!(to, "role:master\r\nconnected_slaves:0\r\n")?;
    } else if topology::leads(node) {
        let replicas =
            || node.members.iter().filter(|&(&id, _)| id != node.id && node.connected.contains(&id));
        write!(to, "role:master\r\nconnected_slaves:{}\r\n", replicas().count())?;
        for (n, (id, addresses)) in replicas().enumerate() {
            let (host, port) = crate::address::split_address(&addresses.client);
            let at = node.matched.get(id).copied().unwrap_or_default();
            write!(to, "slave{n}:ip={host},port={port},state=online,offset={at},lag=0\r\n")?;
        }
    } else {
        let leader = topology::leader(node).and_then(|id| Some((id, node.members.get(&id)?)));
        let (host, port) =
            leader.map_or(("", 0), |(_, addresses)| crate::address::split_address(&addresses.client));
        let up = leader.is_some_and(|(id, _)| node.connected.contains(&id));
        let link = if up { "up" } else { "down" };
        write!(
            to,
            "role:slave\r\nmaster_host:{host}\r\nmaster_port:{port}\r\nmaster_link_status:{link}\r\n"
        )?;
        write!(to, "master_sync_in_progress:0\r\nslave_read_only:1\r\nconnected_slaves:0\r\n")?;
        write!(to, "slave_repl_offset:{last}\r\n")?;
    }
    write!(to, "master_replid:{replid:040x}\r\nmaster_repl_offset:{last}\r\n")
}

fn cluster_section(to: &mut String, _: Now, context: &Context<'_>) -> core::fmt::Result {
    write!(to, "cluster_enabled:{}\r\n", u8::from(!context.process.guards.options.is_standalone))
}

fn keyspace(to: &mut String, _: Now, context: &Context<'_>) -> core::fmt::Result {
    databases(to, context.node.size, &context.process.usage)
}

fn databases(to: &mut String, all: StateSize, usage: &Usage) -> core::fmt::Result {
    let others = usage.other_databases;
    let first = others.iter().fold(all, |rest, other| StateSize {
        keys: rest.keys.saturating_sub(other.keys),
        mortal: rest.mortal.saturating_sub(other.mortal),
    });
    [first].iter().chain(&others).enumerate().filter(|(_, size)| size.keys > 0).try_for_each(
        |(number, size)| write!(to, "db{number}:keys={},expires={},avg_ttl=0\r\n", size.keys, size.mortal),
    )
}

/// Writes the `quorate` section of INFO, which contains the fields that Redis does not have, such as the Raft
/// state.
fn quorate(to: &mut String, _: Now, context: &Context<'_>) -> core::fmt::Result {
    let (node, process) = (context.node, context.process);
    let phase = node.phase.name();
    write!(to, "node_id:{}\r\nphase:{phase}\r\n", node.id)?;
    write!(to, "cluster_id:{:032x}\r\n", node.cluster.unwrap_or_default())?;
    write!(to, "build_release:{}\r\n", env!("CARGO_PKG_VERSION"))?;
    if !process.commit.is_empty() {
        write!(to, "build_commit:{}\r\n", process.commit)?;
    }
    write!(to, "cluster_version:{}\r\n", process.version.cluster)?;
    write!(to, "newest_cluster_version:{}\r\n", process.can_do.cluster)?;
    write!(to, "disk:{}\r\n", if process.disk_full { "full" } else { "ok" })?;
    write!(to, "membership:{}\r\n", node.roster.configuration.role(node.id))?;
    if let Some(raft) = &node.raft {
        let role = raft.role.name();
        write!(
            to,
            "raft_role:{role}\r\nterm:{}\r\nleader_id:{}\r\n",
            raft.term,
            raft.leader.map_or(0, |id| id.0)
        )?;
        write!(to, "first_index:{}\r\nlast_index:{}\r\n", raft.first_index, raft.last.index)?;
        write!(to, "persisted_index:{}\r\ncommit_index:{}\r\n", raft.persisted, raft.commit)?;
        let snapshot = raft.snapshot.map_or(0, |id| id.last.index);
        write!(to, "applied_index:{}\r\nsnapshot_index:{snapshot}\r\n", raft.applied)?;
        // `log_held_bytes` is the size of the entries that the log currently holds. In contrast, `log_bytes`
        // below counts all bytes ever appended.
        write!(to, "log_held_bytes:{}\r\n", raft.log_bytes)?;
    }
    write!(to, "digest:{:032x}\r\nmembers:{}\r\n", node.digest, node.members.len())?;
    if let Some((digest, expired)) = process.counters.digest_of_keys {
        let unexpired = digest.wrapping_add(expired);
        write!(to, "digest_of_keys:{digest:032x}\r\ndigest_of_writes:{unexpired:032x}\r\n")?;
    }
    write!(to, "mode:{}\r\n", process.guards.options.mode())?;
    let addresses: Vec<_> = node
        .members
        .iter()
        .map(|(id, it)| format!("{id}={}", it.client.replace(crate::address::is_separator, "")))
        .collect();
    write!(to, "member_addresses:{}\r\n", addresses.join(","))?;
    if let Some(table) = &process.sharding.table {
        write!(to, "shard_group:{}\r\nshard_keys:{}\r\n", table.own, node.size.keys)?;
        let planned: usize = table.moves.remaining().map(|it| it.0.iter().len()).sum();
        write!(to, "shard_moving:{}\r\nshard_slots_planned:{planned}\r\n", u8::from(table.moves.are_open()))?;
        write!(to, "shard_stuck:{}\r\n", u8::from(table.stuck().is_some()))?;
        write!(to, "shard_waiting:{}\r\nshard_id:{:032x}\r\n", u8::from(table.moves.only_wait()), table.id)?;
        write!(to, "shard_level:{}\r\n", process.version.machine)?;
        write!(to, "shard_retired:{}\r\n", u8::from(process.sharding.is_retired))?;
        let is_split = process.stranger_warning().is_some();
        write!(to, "shard_unreached:{}\r\nshard_split:{}\r\n", table.unreached.len(), u8::from(is_split))?;
        for (id, spec) in &table.groups {
            let nodes: Vec<_> = spec.addresses().collect();
            write!(to, "group{id}:slots={},nodes={}\r\n", table.slots_of(*id), nodes.join(" "))?;
        }
    }
    if process.awaits_table() {
        to.write_str("shard_table_missing:1\r\n")?;
    }
    write!(to, "connected_members:{}\r\n", node.connected.len())?;
    let absent: Vec<_> =
        node.members.keys().filter(|id| !node.connected.contains(id)).map(ToString::to_string).collect();
    write!(to, "absent_members:{}\r\n", absent.join(","))?;
    if let Some(why) = &node.why_waiting {
        write!(to, "waits:{why}\r\n")?;
    }
    write!(to, "sessions:{}\r\nrequests_pending:{}\r\n", node.sessions, node.pending)?;
    if let Some(bytes) = process.usage.bytes {
        write!(to, "data_bytes:{bytes}\r\ndata_limit:{}\r\n", process.access.catalog().memory_limit().bytes)?;
    }
    let counters = &node.counters;
    write!(to, "io_uring_active:{}\r\n", u8::from(process.io_uring))?;
    write!(to, "direct_io_active:{}\r\n", u8::from(process.direct_io))?;
    write!(to, "log_syncs:{}\r\nlog_sync_us:{}\r\n", process.log_syncs, process.log_sync_us)?;
    write!(to, "log_sync_max_us:{}\r\nlog_batches:{}\r\n", process.log_sync_max_us, counters.log_batches)?;
    write!(to, "log_entries:{}\r\nlog_bytes:{}\r\n", counters.log_entries, counters.log_bytes)?;
    write!(to, "entries_applied:{}\r\nelections_won:{}\r\n", counters.applied, counters.elections_won)?;
    write!(to, "frames_in:{}\r\nframes_out:{}\r\n", counters.frames_in, counters.frames_out)?;
    write!(to, "frames_malformed:{}\r\n", counters.malformed_frames)?;
    write!(to, "snapshots_saved:{}\r\n", counters.snapshots_saved)?;
    write!(to, "snapshots_installed:{}\r\n", counters.snapshots_installed)?;
    write!(
        to,
        "requests_forwarded:{}\r\nrequests_undetermined:{}\r\n",
        counters.forwarded, counters.undetermined
    )?;
    write!(to, "writes_resent:{}\r\nprocess_stalls:{}\r\n", counters.resent, counters.stalls)?;
    files(to, context)?;
    health(to, context)
}

/// Writes the fields about scrubs, repairs and failed snapshots. `scrubs` and `damaged_files` come from the same
/// health report, so that a finished scrub never appears without its findings.
fn files(to: &mut String, context: &Context<'_>) -> core::fmt::Result {
    let (node, counters) = (context.node, &context.node.counters);
    write!(to, "entries_read:{}\r\nrepairs:{}\r\n", counters.entries_read, counters.repairs)?;
    write!(
        to,
        "damaged_files_found:{}\r\ndisagreements:{}\r\n",
        counters.damaged_files, counters.disagreements
    )?;
    write!(to, "snapshot_in_progress:{}\r\n", u8::from(node.saves.under_way))?;
    let Some(own) = context.process.reports.vitals.get(&node.id) else { return Ok(()) };
    write!(to, "scrubs:{}\r\nscrub_age_seconds:{}\r\n", own.scrubs, own.scrub_age_us / 1_000_000)?;
    write!(to, "damaged_files:{}\r\n", own.damaged_files.join(","))?;
    own.snapshot_trouble.iter().try_for_each(|why| write!(to, "snapshot_trouble:{why}\r\n"))?;
    own.repair.iter().try_for_each(|it| write!(to, "repairing_node:{}\r\n", it.node))
}

fn health(to: &mut String, context: &Context<'_>) -> core::fmt::Result {
    let (health, reports) =
        (crate::gateway::Health::of(context.node, context.process), &context.process.reports);
    match &health.refusal {
        Some((_, why)) => write!(to, "writes:refused\r\nwrites_refused:{why}\r\n")?,
        None => write!(to, "writes:accepted\r\n")?,
    }
    match &health.needed {
        Some(why) => write!(to, "can_stop:no\r\ncannot_stop:{why}\r\n")?,
        None => write!(to, "can_stop:yes\r\n")?,
    }
    health.warnings.iter().enumerate().try_for_each(|(n, text)| write!(to, "warning{n}:{text}\r\n"))?;
    reports.first_leader_at.iter().try_for_each(|at| write!(to, "first_leader_at:{at}\r\n"))?;
    for (n, (at, text)) in reports.incidents.iter().take(3).enumerate() {
        write!(to, "incident{n}:{at} {text}\r\n")?;
    }
    for (&id, it) in
        reports.vitals.iter().filter(|(id, _)| **id != context.node.id && health.heard.contains(id))
    {
        let role = if it.leader == Some(id) { "leader" } else { "follower" };
        write!(
            to,
            "peer{id}:node_id={id},membership={},raft_role={role},",
            context.node.roster.configuration.role(id)
        )?;
        write!(to, "term={},leader_id={},last_index={},", it.term, it.leader.map_or(0, |id| id.0), it.last)?;
        write!(to, "heard_at={},", reports.heard_at.get(&id).unwrap_or(&0))?;
        write!(
            to,
            "applied_index={},build_release={},cluster_version={}\r\n",
            it.applied, it.build, it.version
        )?;
    }
    Ok(())
}
