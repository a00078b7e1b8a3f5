//! The HTML status page, and the JSON document that the page polls for its data.

use quorate::gateway::Health;
use quorate::node::Vitals;

use crate::handle::Facts;
use crate::os::json::quoted;

pub(super) const HTML: &str = include_str!("page.html");

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(","))
}

pub(super) fn json(Facts { node, process, gauges, .. }: &Facts) -> String {
    let (health, reports) = (Health::of(node, process), &process.reports);
    let leader = node.raft.as_ref().and_then(|raft| raft.leader);
    let nodes = node.members.iter().map(|(id, at)| {
        let role = match node.roster.configuration.role(*id) {
            _ if !health.heard.contains(id) => "absent",
            _ if leader == Some(*id) => "leader",
            "voter" => "follower",
            other => other,
        };
        let state = reports.vitals.get(id).filter(|_| health.heard.contains(id)).map(|it| {
            let lag = leader.and_then(|leader| reports.vitals.get(&leader)?.lags.get(id)).unwrap_or(&0);
            let Vitals { build, version, term, applied, .. } = &**it;
            format!(
                r#","build":{},"version":{version},"term":{term},"applied":{applied},"lag":{lag}"#,
                quoted(build)
            )
        });
        let samples = gauges.past.iter().filter_map(|then| {
            let it = then
                .vitals
                .get(id)
                .filter(|_| then.heard_at.get(id).is_some_and(|at| *at + 1_000_000 > then.made_at))?;
            let (age, trip) =
                (reports.made_at.saturating_sub(then.made_at), it.round_trips_us.values().max());
            let all = [
                age,
                it.requests,
                it.latency_us,
                it.sync_us,
                *trip.unwrap_or(&0),
                it.memory_bytes,
                it.free_disk_bytes,
            ];
            Some(list(all.iter().map(u64::to_string)))
        });
        let (address, state, samples) = (quoted(&at.client), state.unwrap_or_default(), list(samples));
        format!(r#"{{"id":"{id}","address":{address},"role":"{role}"{state},"samples":{samples}}}"#)
    });
    let groups = process.shard_table().into_iter().flat_map(|table| {
        table.groups.iter().map(move |(id, row)| {
            let up = row.members.values().filter(|it| it.is_up && !table.unreached.contains_key(id)).count();
            let (own, leader) = (
                if *id == table.own { " (this one)" } else { "" },
                row.addresses().next().unwrap_or_default(),
            );
            list(
                [
                    &format!("{id}{own}"),
                    &table.slots_of(*id),
                    leader,
                    &format!("{up} of {}", row.members.len()),
                ]
                .into_iter()
                .map(quoted),
            )
        })
    });
    format!(
        r#"{{"node":"{}","refusal":{},"warnings":{},"keys":{},"bytes":{},"limit":{},"groups":{},"incidents":{},"nodes":{}}}"#,
        node.id,
        health.refusal.as_ref().map_or("null".into(), |(_, why)| quoted(why)),
        list(health.warnings.iter().map(|text| quoted(text))),
        node.size.keys,
        process.usage.bytes.unwrap_or(0),
        process.access.catalog().memory_limit().bytes,
        list(groups),
        list(reports.incidents.iter().map(|(at, text)| format!("[{at},{}]", quoted(text)))),
        list(nodes),
    )
}
