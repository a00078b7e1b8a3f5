//! Renders a node's metrics in the Prometheus text format 0.0.4. Label values never come from clients.

use std::fmt::{Display, Write};

use quorate::gateway::{Health, Totals};
use quorate::node::Vitals;
use quorate::raft::{self, Role};

use super::probe::Probe;
use crate::handle::Facts;
use crate::os::json::quoted;
use crate::os::process;

/// A metric's name, its help text, and a function that reads its value. The names of counters end in `_total`.
type MetricSpec<T> = (&'static str, &'static str, fn(&T) -> u64);

#[rustfmt::skip]
const RAFT: &[MetricSpec<raft::Status>] = &[
    ("quorate_raft_term", "The current Raft term.", |it| it.term),
    ("quorate_raft_is_leader", "Whether this node is the leader.", |it| (it.role == Role::Leader).into()),
    ("quorate_raft_has_leader", "Whether this node knows a leader.", |it| it.leader.is_some().into()),
    ("quorate_raft_commit_index", "The index of the last entry known to be committed.", |it| it.commit),
    ("quorate_raft_applied_index", "The index of the last entry applied to the data.", |it| it.applied),
    ("quorate_raft_last_index", "The index of the last entry in this node's log.", |it| it.last.index),
    ("quorate_raft_snapshot_index", "The index of the last entry that the snapshot covers, or 0.", |it| it.snapshot.map_or(0, |id| id.last.index)),
    ("quorate_log_held_bytes", "The size of the log entries that this node keeps in memory.", |it| it.log_bytes as u64),
];

#[rustfmt::skip]
const NODE: &[MetricSpec<Facts>] = &[
    ("quorate_raft_elections_won_total", "Elections that this node won.", |it| it.node.counters.elections_won),
    ("quorate_members", "Members of the cluster.", |it| it.node.members.len() as u64),
    ("quorate_members_connected", "Members that this node is connected to, including itself.",
        |it| it.node.members.keys().filter(|id| it.node.connected.contains(id)).count() as u64),
    ("quorate_log_written_bytes_total", "Bytes written to the log.", |it| it.node.counters.log_bytes),
    ("quorate_snapshots_saved_total", "Snapshots saved.", |it| it.node.counters.snapshots_saved),
    ("quorate_snapshots_installed_total", "Snapshots installed from a leader.", |it| it.node.counters.snapshots_installed),
    ("quorate_snapshots_failed_total", "Snapshots not saved or not installed.", |it| it.node.counters.snapshots_failed),
    ("quorate_log_entries_read_total", "Entries that this node read from its disk for lagging followers.", |it| it.node.counters.entries_read),
    ("quorate_scrubs_total", "Scrubs that have ended.", |it| it.node.counters.scrubs),
    ("quorate_scrub_age_seconds", "The time since this node last read all its files.",
        |it| own_report(it).map_or(0, |own| own.scrub_age_us / 1_000_000)),
    ("quorate_disagreements_total", "Comparisons in which the state of another node differed from this node's.",
        |it| it.node.counters.disagreements),
    ("quorate_damaged_files_total", "Files that this node found damaged while it ran.", |it| it.node.counters.damaged_files),
    ("quorate_damaged_files_pending", "Damaged files that have not been replaced yet.",
        |it| own_report(it).map_or(0, |own| own.damaged_files.len() as u64)),
    ("quorate_repairs_total", "Times that this node asked to be replaced, because its disk had lost data.", |it| it.node.counters.repairs),
    ("quorate_repair_age_seconds", "How long this node has been leading or awaiting a repair, or 0.",
        |it| own_report(it).and_then(|own| own.repair.as_ref()).map_or(0, |it| it.age_us.div_ceil(1_000_000))),
    ("quorate_backup_last_timestamp_seconds", "The Unix time at which this process served its last backup that was then read back from its destination, or 0.",
        |it| it.gauges.last_backup / 1000),
    ("quorate_shard_groups_unreachable", "Other groups that this group's leader cannot reach.",
        |it| it.process.shard_table().map_or(0, |table| table.unreached.len() as u64)),
    ("quorate_shard_slots", "Slots that this group holds.",
        |it| it.process.shard_table().map_or(0, |table| table.held().map(|it| it.0.iter().len() as u64).sum())),
    ("quorate_shard_slots_planned", "Slots that are planned to migrate away from this group.",
        |it| it.process.shard_table().map_or(0, |table| table.moves.remaining().map(|it| it.0.iter().len() as u64).sum())),
    ("quorate_shard_move_stuck", "Whether a migration from this group is stuck. 'quorate shard status' says why.",
        |it| it.process.shard_table().is_some_and(|table| table.stuck().is_some()).into()),
    ("quorate_shard_sent_bytes_total", "Bytes that this group has moved to others.",
        |it| it.process.shard_table().map_or(0, |table| table.moves.sent_bytes)),
    ("quorate_keys", "Keys in all databases.", |it| it.node.size.keys),
    ("quorate_keys_with_deadline", "Keys that have an expiry time.", |it| it.node.size.mortal),
    ("quorate_data_bytes", "The size of the data that maxmemory limits.", |it| it.process.usage.bytes.unwrap_or(0)),
    ("quorate_maxmemory_bytes", "The setting maxmemory, or 0 for no limit.", |it| it.process.access.catalog().memory_limit().bytes),
    ("quorate_evictable_keys", "Keys that maxmemory-policy allows to be evicted.", |it| {
        let (limit, size) = (it.process.access.catalog().memory_limit(), it.node.size);
        let is_volatile = limit.choice.map(|choice| choice.is_volatile).or(limit.evicts.then_some(true));
        is_volatile.map_or(0, |is_volatile| if is_volatile { size.mortal } else { size.keys })
    }),
    ("quorate_evicted_keys_total", "Keys evicted because of maxmemory.", |it| it.process.usage.evicted),
    ("quorate_expired_keys_total", "Keys removed because they expired.", |it| it.process.usage.expired),
    ("quorate_clients", "Connected clients.", |it| it.process.clients),
    ("quorate_connections_total", "Client connections accepted.", |it| it.process.connections_received),
    ("quorate_requests_forwarded_total", "Requests that this node forwarded to the leader.", |it| it.node.counters.forwarded),
    ("quorate_requests_undetermined_total", "Requests that ended with an unknown outcome (UNDETERMINED).", |it| it.node.counters.undetermined),
    ("quorate_writes_resent_total", "Writes that were sent again, because the leader was lost or busy.", |it| it.node.counters.resent),
    ("quorate_process_stalls_total", "Times that the process stalled for an election timeout or longer.", |it| it.node.counters.stalls),
    ("process_resident_memory_bytes", "Physical memory in use.", |it| it.process.memory),
    ("process_start_time_seconds", "The Unix time at which the node started.", |it| it.gauges.started / 1000),
];

/// Returns the node's latest health report about itself.
fn own_report(facts: &Facts) -> Option<&Vitals> {
    facts.process.reports.vitals.get(&facts.node.id).map(|it| &**it)
}

/// Renders all metrics. If the event loop does not respond, renders only the metrics that do not depend on it.
pub(super) fn page(probe: &Probe) -> String {
    let (mut page, facts, syncs) = (Page::default(), probe.facts(), &probe.syncs);
    let is_ready = probe.readiness(facts.as_ref()).iter().all(|check| check.is_ok);
    page.by(
        "quorate_build_info",
        "Always 1. The label is the release of this build.",
        "version",
        [(env!("CARGO_PKG_VERSION"), 1)],
    );
    page.one("quorate_ready", "Whether /readyz answers 200.", u8::from(is_ready));
    page.family("quorate_log_sync_duration_seconds", "How long each fsync of the log took.");
    let (within, count) = syncs.histogram();
    page.histogram(&[], within, count, syncs.total_us());
    let pending = syncs.pending().unwrap_or_default().as_secs_f64();
    page.one(
        "quorate_log_sync_pending_seconds",
        "How long the log write in progress has taken, or 0.",
        pending,
    );
    if let Ok(disk) = rustix::fs::statvfs(&probe.directory) {
        page.one(
            "quorate_data_dir_free_bytes",
            "Free space for the data directory.",
            disk.f_bavail.saturating_mul(disk.f_frsize),
        );
    }
    if let Some(count) = process::open_files() {
        page.one("process_open_fds", "Open file descriptors.", count);
    }
    if let Some(tls_reloader) = probe.tls_reloader.upgrade() {
        let dates = ["client", "peer"]
            .into_iter()
            .zip(tls_reloader.expiry())
            .filter_map(|(side, at)| Some((side, at? / 1000)));
        page.by(
            "quorate_tls_certificate_not_after_seconds",
            "The Unix time at which this node's certificate expires, by use: client or peer.",
            "use",
            dates,
        );
        page.one(
            "quorate_tls_reload_failures_total",
            "Failed reloads of the certificates. The old certificates stay in use.",
            tls_reloader.failures(),
        );
        page.one(
            "quorate_tls_reload_failing",
            "Whether the certificate files cannot be loaded at present.",
            u8::from(tls_reloader.is_failing()),
        );
    }
    page.one(
        "quorate_aclfile_reload_failing",
        "Whether the aclfile has changed and cannot be loaded. The old users stay in effect.",
        u8::from(probe.acl_reloader.upgrade().is_some_and(|it| it.is_failing())),
    );
    if let Some(facts) = &facts {
        page.node(facts);
        page.commands(&facts.process.command_stats.totals().collect::<Vec<_>>());
    }
    page.text
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

#[derive(Default)]
struct Page {
    text: String,
    /// The name of the metric family whose samples are being written.
    name: &'static str,
}

impl Page {
    fn node(&mut self, facts: &Facts) {
        let Facts { node, process, gauges } = facts;
        RAFT.iter().for_each(|(name, help, value)| self.one(name, help, node.raft.as_ref().map_or(0, value)));
        NODE.iter().for_each(|(name, help, value)| self.one(name, help, value(facts)));
        let last = node.raft.as_ref().map_or(0, |raft| raft.last.index);
        let lags = node
            .matched
            .iter()
            .filter(|(id, _)| **id != node.id)
            .map(|(id, at)| (id, last.saturating_sub(*at)));
        self.by(
            "quorate_raft_follower_lag_entries",
            "Log entries by which each follower lags. Only the leader reports this.",
            "node",
            lags,
        );
        let refusal = Health::of(node, process).refusal.map(|(reason, _)| reason);
        let reasons = Health::REASONS.map(|reason| (reason, u64::from(refusal == Some(reason))));
        self.by(
            "quorate_writes_refused",
            "Whether a write that adds data would fail here, by reason: no-leader, disk-full or maxmemory.",
            "reason",
            reasons,
        );
        let pause = process.shard_table().map_or(0, |it| it.moves.pause_ms.saturating_mul(1000));
        self.one(
            "quorate_shard_pause_seconds",
            "How long commands for the migrating slots waited in this group's last migration.",
            seconds(pause),
        );
        self.one(
            "quorate_disk_full",
            "Whether this node's disk has no space for the log.",
            u8::from(process.disk_full),
        );
        self.family("quorate_peer_round_trip_seconds", "The round-trip time to each connected node.");
        for (id, time) in process.reports.vitals.get(&node.id).into_iter().flat_map(|it| &it.round_trips_us) {
            self.sample("", &[("node", &id.to_string())], seconds(*time));
        }
        let refused = [("max-clients", gauges.refused.full), ("denied", gauges.refused.denied)];
        self.by(
            "quorate_connections_refused_total",
            "Client connections refused, by reason: max-clients or denied (the error DENIED).",
            "reason",
            refused,
        );
        self.by(
            "quorate_auth_failures_total",
            "Denied access, by reason: auth (a login), command, key or channel.",
            "reason",
            process.access.refused(),
        );
        let topics =
            ["channel", "pattern", "shard"].into_iter().zip(process.topics.map(|count| count as u64));
        self.by(
            "quorate_pubsub_topics",
            "Topics with subscribers in the cluster, by scope: channel, pattern or shard.",
            "scope",
            topics,
        );
        self.one(
            "quorate_slow_subscribers_total",
            "Subscribers that were closed for reading too slowly.",
            process.slow_subscribers,
        );
        self.one(
            "quorate_client_bytes",
            "The memory of connections, which maxmemory-clients limits.",
            process.client_bytes as u64,
        );
        self.one(
            "quorate_evicted_clients_total",
            "Connections closed because of maxmemory-clients.",
            process.evicted_clients,
        );
        self.one(
            "quorate_session_bytes",
            "The size of the replies that sessions keep for retries.",
            process.session_bytes,
        );
        let failed = ["client", "peer"].into_iter().zip(gauges.failed_handshakes);
        self.by(
            "quorate_tls_handshake_failures_total",
            "TLS handshakes that failed, by use: client or peer.",
            "use",
            failed,
        );
        self.one(
            "process_cpu_seconds_total",
            "User and system CPU time.",
            seconds(process.cpu_user_us + process.cpu_system_us),
        );
    }

    fn commands(&mut self, all: &[(&str, Totals)]) {
        self.family(
            "quorate_commands_total",
            "Client commands, by result: ok, failed (it ran) or rejected (it did not run).",
        );
        for (name, totals) in all {
            for (result, count) in [
                ("ok", totals.calls - totals.failed),
                ("failed", totals.failed),
                ("rejected", totals.rejected),
            ] {
                self.sample("", &[("command", &name.to_lowercase()), ("result", result)], count);
            }
        }
        self.family("quorate_command_duration_seconds", "The time from parsing a command to its reply.");
        for (name, totals) in all {
            self.histogram(&[("command", &name.to_lowercase())], totals.within, totals.calls, totals.micros);
        }
    }

    fn one(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.family(name, help);
        self.sample("", &[], value);
    }

    fn by(
        &mut self,
        name: &'static str,
        help: &str,
        label: &str,
        all: impl IntoIterator<Item = (impl Display, u64)>,
    ) {
        self.family(name, help);
        all.into_iter().for_each(|(which, value)| self.sample("", &[(label, &which.to_string())], value));
    }

    fn histogram(&mut self, labels: &[(&str, &str)], within: [u64; 12], count: u64, micros: u64) {
        debug_assert_eq!(
            Totals::BOUNDS,
            crate::disk::sync_times::BOUNDS,
            "commands and syncs share their buckets"
        );
        let bounds = Totals::BOUNDS.into_iter().map(|bound| seconds(bound).to_string());
        for (bound, count) in bounds.zip(within).chain([("+Inf".into(), count)]) {
            self.sample("_bucket", &[labels, &[("le", &bound)]].concat(), count);
        }
        self.sample("_sum", labels, seconds(micros));
        self.sample("_count", labels, count);
    }

    fn family(&mut self, name: &'static str, help: &str) {
        let kinds = [("_total", "counter"), ("_duration_seconds", "histogram")];
        let kind = kinds.into_iter().find(|(end, _)| name.ends_with(end)).map_or("gauge", |(_, kind)| kind);
        self.name = name;
        // Writing to a String cannot fail.
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let label = |(name, value): &(&str, &str)| {
            format!("{name}={}", quoted(&value.replace(char::is_control, "?")))
        };
        let labels = labels.iter().map(label).collect::<Vec<_>>().join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        let _ = writeln!(self.text, "{}{suffix}{labels} {value}", self.name);
    }
}
