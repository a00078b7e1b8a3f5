//! Renders the server's metrics, beside those that every node has. Label values never come from clients.

use quorate::gateway::{Health, Totals};
use quorate::internal::metrics::{MetricSpec, Page, seconds};

use super::probe::Probe;
use crate::handle::Facts;
use crate::os::process;

#[rustfmt::skip]
const SERVER: &[MetricSpec<Facts>] = &[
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
    ("process_resident_memory_bytes", "Physical memory in use.", |it| it.process.memory),
    ("process_start_time_seconds", "The Unix time at which the node started.", |it| it.gauges.started / 1000),
];

/// Renders all metrics. If the event loop does not respond, renders only the metrics that do not depend on it.
pub(super) fn page(probe: &Probe) -> String {
    let (mut page, facts, syncs) = (Page::default(), probe.facts(), &probe.syncs);
    let is_ready = probe.readiness(facts.as_ref()).iter().all(|check| check.is_ok);
    page.ready(is_ready);
    syncs.write_metrics(
        quorate_files::internal::system::disk_space(&probe.directory).ok().map(|it| it.free),
        &mut page,
    );
    if let Some(count) = process::open_files() {
        page.one("process_open_fds", "Open file descriptors.", count);
    }
    if let Some(tls_reloader) = probe.tls_reloader.upgrade() {
        let dates = ["client", "peer"]
            .into_iter()
            .zip(tls_reloader.expiry())
            .filter_map(|(side, at)| Some((side, at? / 1000)));
        page.certificates(dates, tls_reloader.is_failing());
        page.one(
            "quorate_tls_reload_failures_total",
            "Failed reloads of the certificates. The old certificates stay in use.",
            tls_reloader.failures(),
        );
    }
    page.one(
        "quorate_aclfile_reload_failing",
        "Whether the aclfile has changed and cannot be loaded. The old users stay in effect.",
        u8::from(probe.acl_reloader.upgrade().is_some_and(|it| it.is_failing())),
    );
    if let Some(facts) = &facts {
        server(&mut page, facts);
        commands(&mut page, &facts.process.command_stats.totals().collect::<Vec<_>>());
    }
    page.text
}

fn server(page: &mut Page, facts: &Facts) {
    let Facts { node, process, gauges, .. } = facts;
    let own = process.reports.vitals.get(&node.id).cloned().unwrap_or_default();
    page.node(node, &own, process.disk_full);
    page.table(SERVER, facts);
    let refusal = Health::of(node, process).refusal.map(|(reason, _)| reason);
    let reasons = Health::REASONS.map(|reason| (reason, u64::from(refusal == Some(reason))));
    page.refusals(reasons);
    let pause = process.shard_table().map_or(0, |it| it.moves.pause_ms.saturating_mul(1000));
    page.one(
        "quorate_shard_pause_seconds",
        "How long commands for the migrating slots waited in this group's last migration.",
        seconds(pause),
    );
    page.family("quorate_peer_round_trip_seconds", "The round-trip time to each connected node.");
    for (id, time) in process.reports.vitals.get(&node.id).into_iter().flat_map(|it| &it.round_trips_us) {
        page.sample("", &[("node", &id.to_string())], seconds(*time));
    }
    let refused = [("max-clients", gauges.refused.full), ("denied", gauges.refused.denied)];
    page.by(
        "quorate_connections_refused_total",
        "Client connections refused, by reason: max-clients or denied (the error DENIED).",
        "reason",
        refused,
    );
    page.by(
        "quorate_auth_failures_total",
        "Denied access, by reason: auth (a login), command, key or channel.",
        "reason",
        process.access.refused(),
    );
    let topics = ["channel", "pattern", "shard"].into_iter().zip(process.topics.map(|count| count as u64));
    page.by(
        "quorate_pubsub_topics",
        "Topics with subscribers in the cluster, by scope: channel, pattern or shard.",
        "scope",
        topics,
    );
    page.one(
        "quorate_slow_subscribers_total",
        "Subscribers that were closed for reading too slowly.",
        process.slow_subscribers,
    );
    page.one(
        "quorate_client_bytes",
        "The memory of connections, which maxmemory-clients limits.",
        process.client_bytes as u64,
    );
    page.one(
        "quorate_evicted_clients_total",
        "Connections closed because of maxmemory-clients.",
        process.evicted_clients,
    );
    page.one(
        "quorate_session_bytes",
        "The size of the replies that sessions keep for retries.",
        process.session_bytes,
    );
    let failed = ["client", "peer"].into_iter().zip(gauges.failed_handshakes);
    page.by(
        "quorate_tls_handshake_failures_total",
        "TLS handshakes that failed, by use: client or peer.",
        "use",
        failed,
    );
    page.one(
        "process_cpu_seconds_total",
        "User and system CPU time.",
        seconds(process.cpu_user_us + process.cpu_system_us),
    );
}

fn commands(page: &mut Page, all: &[(&str, Totals)]) {
    page.family(
        "quorate_commands_total",
        "Client commands, by result: ok, failed (it ran) or rejected (it did not run).",
    );
    for (name, totals) in all {
        for (result, count) in
            [("ok", totals.calls - totals.failed), ("failed", totals.failed), ("rejected", totals.rejected)]
        {
            page.sample("", &[("command", &name.to_lowercase()), ("result", result)], count);
        }
    }
    page.family("quorate_command_duration_seconds", "The time from parsing a command to its reply.");
    for (name, totals) in all {
        page.histogram(
            &[("command", &name.to_lowercase())],
            Totals::BOUNDS.into_iter().zip(totals.within),
            totals.calls,
            totals.micros,
        );
    }
}
