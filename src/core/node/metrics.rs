//! The metrics that the server and an embedded node share, in the Prometheus text format 0.0.4. Equal names let the same
//! alerts watch both.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::{Display, Write};

use super::{Status, Vitals};
use crate::clerk::meter::{BOUNDS, Series};
use crate::raft::{self, Role};
use crate::time::Micros;

/// A metric's name, its help text, and a function that reads its value. The names of counters end in `_total`.
pub type MetricSpec<T> = (&'static str, &'static str, fn(&T) -> u64);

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
const NODE: &[MetricSpec<Status>] = &[
    ("quorate_raft_elections_won_total", "Elections that this node won.", |it| it.counters.elections_won),
    ("quorate_members", "Members of the cluster.", |it| it.members.len() as u64),
    ("quorate_members_connected", "Members that this node is connected to, including itself.",
        |it| it.members.keys().filter(|id| it.connected.contains(id)).count() as u64),
    ("quorate_sessions", "Sessions that are open.", |it| it.sessions as u64),
    ("quorate_feature_level", "The feature level of the cluster.", |it| it.version.machine),
    ("quorate_build_feature_level", "The highest feature level that this node's build supports.", |it| it.build_version.machine),
    ("quorate_log_written_bytes_total", "Bytes written to the log.", |it| it.counters.log_bytes),
    ("quorate_snapshots_saved_total", "Snapshots saved.", |it| it.counters.snapshots_saved),
    ("quorate_snapshots_installed_total", "Snapshots installed from a leader.", |it| it.counters.snapshots_installed),
    ("quorate_snapshots_failed_total", "Snapshots not saved or not installed.", |it| it.counters.snapshots_failed),
    ("quorate_log_entries_read_total", "Entries that this node read from its disk for lagging followers.", |it| it.counters.entries_read),
    ("quorate_scrubs_total", "Scrubs that have ended.", |it| it.counters.scrubs),
    ("quorate_disagreements_total", "Comparisons in which the state of another node differed from this node's.",
        |it| it.counters.disagreements),
    ("quorate_commands_panicked_total", "Times that an entry has panicked at this node.", |it| it.counters.panics),
    ("quorate_damaged_files_total", "Files that this node found damaged while it ran.", |it| it.counters.damaged_files),
    ("quorate_repairs_total", "Times that this node asked to be replaced, because its disk had lost data.", |it| it.counters.repairs),
    ("quorate_requests_forwarded_total", "Requests that this node forwarded to the leader.", |it| it.counters.forwarded),
    ("quorate_requests_undetermined_total", "Requests that ended with an unknown outcome (UNDETERMINED).", |it| it.counters.undetermined),
    ("quorate_writes_resent_total", "Writes that were sent again, because the leader was lost or busy.", |it| it.counters.resent),
    ("quorate_process_stalls_total", "Times that the process stalled for an election timeout or longer.", |it| it.counters.stalls),
];

#[rustfmt::skip]
const FILES: &[MetricSpec<Vitals>] = &[
    ("quorate_scrub_age_seconds", "The time since this node last read all its files.",
        |it| it.scrub_age_us / 1_000_000),
    ("quorate_damaged_files_pending", "Damaged files that have not been replaced yet.",
        |it| it.damaged_files.len() as u64),
    ("quorate_repair_age_seconds", "How long this node has been leading or awaiting a repair, or 0.",
        |it| it.repair.as_ref().map_or(0, |it| it.age_us.div_ceil(1_000_000))),
];

pub fn seconds(micros: Micros) -> f64 {
    micros as f64 / 1e6
}

/// The text of a scrape.
#[derive(Debug, Default)]
pub struct Page {
    pub text: String,
    /// The name of the metric family whose samples are being written.
    name: &'static str,
}

impl Page {
    pub fn ready(&mut self, is_ready: bool) {
        self.by(
            "quorate_build_info",
            "Always 1. The label is the release of this build.",
            "version",
            [(env!("CARGO_PKG_VERSION"), 1)],
        );
        self.one("quorate_ready", "Whether /readyz answers 200.", u8::from(is_ready));
    }

    pub fn node(&mut self, node: &Status, vitals: &Vitals, is_disk_full: bool) {
        RAFT.iter().for_each(|(name, help, value)| self.one(name, help, node.raft.as_ref().map_or(0, value)));
        self.table(NODE, node);
        self.table(FILES, vitals);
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
        self.one(
            "quorate_disk_full",
            "Whether this node's disk has no space for the log.",
            u8::from(is_disk_full),
        );
    }

    pub fn refusals(&mut self, reasons: impl IntoIterator<Item = (&'static str, u64)>) {
        self.by(
            "quorate_writes_refused",
            "Whether a write that adds data would fail here, by reason, such as no-leader or disk-full.",
            "reason",
            reasons,
        );
    }

    /// Adds a histogram for each series to the current family.
    pub(crate) fn calls<'a>(&mut self, all: impl Iterator<Item = &'a Series>) {
        for Series { way, name, counts, sum } in all {
            let within = BOUNDS.into_iter().zip(1..).map(|(bound, len)| (bound, counts[..len].iter().sum()));
            self.histogram(&[("call", name), ("kind", way)], within, counts.iter().sum(), *sum);
        }
    }

    pub fn certificates(&mut self, dates: impl IntoIterator<Item = (&'static str, u64)>, is_failing: bool) {
        self.by(
            "quorate_tls_certificate_not_after_seconds",
            "The Unix time at which this node's certificate expires, by use: client or peer.",
            "use",
            dates,
        );
        self.one(
            "quorate_tls_reload_failing",
            "Whether the certificate files cannot be loaded at present.",
            u8::from(is_failing),
        );
    }

    pub fn table<T>(&mut self, specs: &[MetricSpec<T>], source: &T) {
        specs.iter().for_each(|(name, help, value)| self.one(name, help, value(source)));
    }

    pub fn one(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.family(name, help);
        self.sample("", &[], value);
    }

    pub fn by(
        &mut self,
        name: &'static str,
        help: &str,
        label: &str,
        all: impl IntoIterator<Item = (impl Display, u64)>,
    ) {
        self.family(name, help);
        all.into_iter().for_each(|(which, value)| self.sample("", &[(label, &which.to_string())], value));
    }

    pub fn histogram(
        &mut self,
        labels: &[(&str, &str)],
        within: impl Iterator<Item = (Micros, u64)>,
        count: u64,
        micros: u64,
    ) {
        let buckets = within.map(|(bound, count)| (seconds(bound).to_string(), count));
        for (bound, count) in buckets.chain([("+Inf".into(), count)]) {
            self.sample("_bucket", &[labels, &[("le", &bound)]].concat(), count);
        }
        self.sample("_sum", labels, seconds(micros));
        self.sample("_count", labels, count);
    }

    pub fn family(&mut self, name: &'static str, help: &str) {
        let kinds = [("_total", "counter"), ("_duration_seconds", "histogram")];
        let kind = kinds.into_iter().find(|(end, _)| name.ends_with(end)).map_or("gauge", |(_, kind)| kind);
        self.name = name;
        // Writing to a String cannot fail.
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    pub fn sample(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let label = |(name, value): &(&str, &str)| {
            format!(
                "{name}=\"{}\"",
                value.replace(char::is_control, "?").replace('\\', "\\\\").replace('"', "\\\"")
            )
        };
        let labels = labels.iter().map(label).collect::<Vec<_>>().join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        let _ = writeln!(self.text, "{}{suffix}{labels} {value}", self.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::lone::{Lone, write};

    fn samples(page: &Page) -> Vec<&str> {
        page.text.lines().filter(|line| !line.starts_with('#')).collect()
    }

    #[test]
    fn samples_have_the_text_format_of_prometheus() {
        let mut page = Page::default();
        page.refusals([("a\"b", 1)]);
        page.certificates([("peer", 9)], true);
        page.family("call_duration_seconds", "Calls.");
        page.histogram(&[("kind", "read")], [(500_000, 2)].into_iter(), 3, 1_500_000);
        let expected = [
            r#"quorate_writes_refused{reason="a\"b"} 1"#,
            r#"quorate_tls_certificate_not_after_seconds{use="peer"} 9"#,
            "quorate_tls_reload_failing 1",
            r#"call_duration_seconds_bucket{kind="read",le="0.5"} 2"#,
            r#"call_duration_seconds_bucket{kind="read",le="+Inf"} 3"#,
            r#"call_duration_seconds_sum{kind="read"} 1.5"#,
            r#"call_duration_seconds_count{kind="read"} 3"#,
        ];
        assert_eq!(samples(&page), expected);
        assert!(page.text.contains("# TYPE call_duration_seconds histogram\n"));
    }

    #[test]
    fn leader_reports_its_members_and_the_lag_of_each_follower() {
        let (mut leader, mut page) = (Lone::leader(), Page::default());
        leader.ask(1, write("a"));
        page.ready(true);
        page.node(&leader.node.status(), &Vitals::default(), false);
        let (lags, others): (Vec<_>, Vec<_>) =
            samples(&page).into_iter().partition(|it| it.contains("_lag_"));
        let lag = |id| format!("quorate_raft_follower_lag_entries{{node=\"{id}\"}} 1");
        assert_eq!(lags, Vec::from_iter(leader.node.network.links.peers().map(lag)));
        for sample in ["quorate_ready 1", "quorate_raft_is_leader 1", "quorate_members_connected 3"] {
            assert!(others.contains(&sample), "{sample}");
        }
    }
}
