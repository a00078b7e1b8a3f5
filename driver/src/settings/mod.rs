//! The settings of a server, each described by one [`SettingSpec`].
//!
//! A single spec defines the flag `--max-clients`, the line `max-clients = 100` in a configuration file, the
//! environment variable `QUORATE_MAX_CLIENTS`, `CONFIG GET max-clients`, and the entry in `--help`. A flag
//! overrides an environment variable, a variable overrides the file, and the file overrides the default.
//!
//! This file has the `Settings` struct, with its defaults and validation. `row.rs` defines `SettingSpec`,
//! `rows.rs` is the table of all specs, and `sources.rs` reads flags, variables and configuration files.
//!
//! To add a setting, add its spec in `rows.rs`, a field with its default in this file, and a line in the manual's
//! `running/settings.md`, which a test checks. If the setting may change while the node runs, apply it in
//! `event_loop/orders.rs`.

mod row;
mod rows;
pub(crate) mod sources;
mod values;

pub(crate) use row::{Changes, SettingSpec};
pub(crate) use rows::{ROWS, find};

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use quorate::gateway;
use quorate::node;
use quorate::raft::{self, DiskId};

use self::row::Shown;
use crate::address::Site;
use crate::flags::Usage;
use crate::os::stderr::{LogFormat, LogLevel};
use crate::tls::TlsSettings;

/// The settings of a [`Server`](crate::Server): one field for each flag of `serve`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The `host:port` on which to accept clients. Defaults to this node's client address in the member list.
    pub listen_client: Option<String>,
    /// The `host:port` on which to accept other nodes. Defaults to this node's peer address in the member list.
    pub listen_peer: Option<String>,
    /// Whether to allow listening without TLS on addresses that other machines can reach, and to admit remote
    /// clients without a password.
    pub insecure: bool,
    /// Whether a follower forwards clients' commands to the leader. If not, it replies with `MOVED`.
    pub forward: bool,
    /// The election timeout. A follower that has not heard from the leader starts an election after a random
    /// time between one and two timeouts.
    pub election_timeout: Duration,
    /// The interval between the heartbeats of an idle leader. Must be less than half of the election timeout.
    pub heartbeat: Duration,
    /// The duration of the leader lease, during which the leader serves reads without confirming its leadership
    /// with a majority; see `serve --help`. `None` disables leases.
    pub lease: Option<Duration>,
    /// The time after which an unfinished command fails. The error says whether the command may still take
    /// effect.
    pub request_timeout: Duration,
    /// The growth of the log, in bytes, after which a snapshot is saved. `None` disables automatic snapshots.
    /// Unless this is set, large values count for less than their size, because a restart replays them
    /// faster. The log may then grow to 512 MiB if the disk has enough free space.
    pub snapshot_log_bytes: Option<u64>,
    pub(crate) is_snapshot_log_bytes_set: bool,
    /// The minimum growth of the log before a snapshot is saved, as a percentage of the last snapshot's size.
    /// Applies in addition to `snapshot_log_bytes`.
    pub snapshot_growth_percent: u32,
    /// The number of bytes of log entries preceding a snapshot that are kept, so that slightly lagging
    /// followers can catch up without the snapshot.
    pub trailing_log_bytes: u64,
    /// The size of one log segment file, in bytes.
    pub segment_bytes: u64,
    /// How long old log files and snapshots are kept, so that `recover --until` can restore an earlier state.
    /// `None` keeps no history.
    pub history: Option<Duration>,
    /// The maximum total size of the files kept for `history`, in bytes. With 0, the data directory stays
    /// within the disk space that the manual prescribes for the current `maxmemory`.
    pub history_bytes: u64,
    /// The time within which the node reads all its files once, and replaces any damaged file from its memory.
    /// `None` turns regular scrubs off.
    pub scrub_interval: Option<Duration>,
    /// The name of the cluster: 1 to 255 bytes, which all its nodes share and no other cluster has. A node does not start
    /// without it. See [`node::Config::name`].
    pub cluster_name: Option<String>,
    /// The name that the cluster had until now, for a renaming. See [`node::Config::renamed_from`].
    pub renamed_from: Option<String>,
    /// Whether this node wants no vote.
    pub learner: bool,
    /// Whether a node whose ports and peers are all on loopback founds a new cluster by itself. Any other node waits for
    /// `quorate init`. See [`Node::found`](node::Node::found).
    pub may_found: bool,
    /// Whether the data directory may be on a tmpfs or an overlay although other machines can reach the node.
    pub may_lose_data: bool,
    /// Whether a node whose directory is damaged, rolled back or empty asks the leader to replace it, instead of
    /// exiting. See [`Options::self_repair`](node::Options::self_repair).
    pub self_repair: bool,
    /// Whether to batch the reads and writes of many client sockets into one system call, where the system
    /// allows `io_uring`.
    pub io_uring: bool,
    /// Whether to write the log with `O_DIRECT`. Takes effect only on ext4 and XFS.
    pub direct_io: bool,
    /// The maximum number of client connections.
    pub max_clients: usize,
    /// The total memory that all client connections may use, in bytes, or 0 for no limit. Above the limit, the
    /// connections that use the most are closed. The default shrinks if `memory_limit` is small.
    pub maxmemory_clients: u64,
    pub(crate) is_maxmemory_clients_set: bool,
    /// The path of the configuration file given with `--config`.
    pub(crate) file: Option<PathBuf>,
    /// The memory that the process may use, in bytes, or 0 for no limit. `None` uses the limit of the process's
    /// cgroup.
    pub memory_limit: Option<u64>,
    /// The TLS settings: the certificate files, and which connections must use TLS or present a certificate.
    pub tls: TlsSettings,
    /// The path of a file that defines this node's users, in Redis's ACL file format.
    pub aclfile: Option<PathBuf>,
    /// The user name with which a leader logs in to the other groups of a sharded cluster.
    pub shard_user: String,
    /// A file that contains the password of `shard_user`. Without this file, the leader does not log in.
    pub shard_password_file: Option<PathBuf>,
    /// A file with the CAs that sign the other groups' certificates. Defaults to the CAs for client
    /// connections.
    pub shard_tls_ca_file: Option<PathBuf>,
    /// The `host:port` of the HTTP server for the status page, `/livez`, `/readyz` and `/metrics`.
    pub listen_http: Option<String>,
    /// The `host:port` of an additional port on which the node acts only as a Redis Sentinel.
    pub listen_sentinel: Option<String>,
    /// The Sentinel port to announce to clients, if port mapping makes it differ from the port in
    /// `listen_sentinel`.
    pub announce_sentinel: Option<u16>,
    /// The `redis-mode` setting, and the Redis settings that affect client connections.
    pub options: gateway::Options,
    /// The maximum number of distinct keys that this node tracks for client-side caching, or 0 for no limit.
    pub max_tracked_keys: usize,
    /// The path of a Unix socket on which to accept clients as well, without TLS.
    pub unixsocket: Option<PathBuf>,
    /// The permission bits of the Unix socket's file.
    pub unixsocketperm: u32,
    /// The comma-separated master names under which Sentinel clients can look up the leader.
    pub sentinel_names: String,
    /// The idle time after which a client connection is closed. `None` disables the timeout.
    pub timeout: Option<Duration>,
    /// The idle time after which the kernel sends TCP keepalive probes on a client connection, in whole
    /// seconds.
    pub tcp_keepalive: Option<Duration>,
    /// Whether the leader replicates rapid sequential writes immediately only to a majority, and to the other
    /// nodes in batches; see [`raft::Raft::set_thrifty`]. Off by default, because it helps only if nodes share
    /// a machine.
    pub thrifty: bool,
    /// While events arrive less than this time apart, the leader busy-polls for the next event instead of
    /// sleeping. Zero disables busy-polling.
    pub busy_poll: Duration,
    /// The time after which a script is aborted.
    pub script_timeout: Duration,
    /// How long a stopping node waits for each client connection to reach a point where it can be closed
    /// without interrupting a command.
    pub drain: Duration,
    /// Commands for which the client waits at least this long are added to `SLOWLOG`. `None` disables the slow
    /// log.
    pub slowlog_threshold: Option<Duration>,
    /// The maximum number of entries in `SLOWLOG`, at most 10,000.
    pub slowlog_max_len: usize,
    /// The verbosity of the log.
    pub log_level: LogLevel,
    /// The format of the log on standard error.
    pub log_format: LogFormat,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            listen_client: None,
            listen_peer: None,
            insecure: false,
            forward: true,
            election_timeout: Duration::from_millis(150),
            heartbeat: Duration::from_millis(30),
            lease: None,
            request_timeout: Duration::from_millis(5_000),
            snapshot_log_bytes: Some(64 << 20),
            is_snapshot_log_bytes_set: false,
            snapshot_growth_percent: 50,
            trailing_log_bytes: 4 << 20,
            segment_bytes: quorate_files::SEGMENT_BYTES,
            history: None,
            history_bytes: 0,
            scrub_interval: Some(Duration::from_secs(24 * 3600)),
            cluster_name: None,
            renamed_from: None,
            learner: false,
            may_found: true,
            may_lose_data: false,
            self_repair: true,
            io_uring: true,
            direct_io: true,
            max_clients: 10_000,
            maxmemory_clients: quorate::budget::CLIENTS as u64,
            is_maxmemory_clients_set: false,
            file: None,
            memory_limit: None,
            tls: TlsSettings::default(),
            aclfile: None,
            shard_user: "default".into(),
            shard_password_file: None,
            shard_tls_ca_file: None,
            listen_http: None,
            listen_sentinel: None,
            announce_sentinel: None,
            options: gateway::Options::default(),
            max_tracked_keys: 1_000_000,
            unixsocket: None,
            unixsocketperm: 0o700,
            sentinel_names: "mymaster".into(),
            timeout: None,
            tcp_keepalive: Some(crate::net::listener::KEEPALIVE),
            thrifty: false,
            busy_poll: Duration::from_micros(50),
            drain: Duration::from_millis(3_000),
            script_timeout: Duration::from_secs(60),
            slowlog_threshold: Some(Duration::from_micros(gateway::SlowLog::THRESHOLD)),
            slowlog_max_len: gateway::SlowLog::MAX,
            log_level: LogLevel::Info,
            log_format: LogFormat::Text,
        }
    }
}

/// The complete configuration of `serve`: the `Settings`, plus the values that identify the node and its
/// cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chosen {
    pub(crate) id: Option<u64>,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) cluster: Option<String>,
    pub(crate) settings: Settings,
    pub(crate) id_is_of_host: bool,
    /// The settings that were given explicitly, by name. Each has the text of its effective value, and the
    /// source that it came from.
    pub(crate) given: BTreeMap<&'static str, (String, String)>,
}

impl Chosen {
    /// Returns the value of the setting `row` as text, or `None` if it has no value.
    pub(crate) fn value(&self, row: &SettingSpec) -> Option<String> {
        match (row.name, row.show) {
            (_, Some(show)) => Some(show(&self.settings).short()),
            ("id", _) => self.id.map(|id| id.to_string()),
            ("insecure", _) => Some(if self.settings.insecure { "yes" } else { "no" }.into()),
            (name, _) => self.given.get(name).map(|(value, _)| value.clone()),
        }
    }

    /// Returns the names and new values of the settings that differ from `old`, among those in the category
    /// `changes`.
    pub(crate) fn differences(&self, old: &Self, changes: Changes) -> Vec<(&'static str, String)> {
        let rows = ROWS.iter().filter(|row| row.changes == changes && self.value(row) != old.value(row));
        rows.map(|row| (row.name, self.value(row).unwrap_or_default())).collect()
    }
}

/// The warning that a node and `quorate status` print if `maxmemory` is not set.
pub(crate) const NO_MAXMEMORY: &str =
    "the data has no limit, so writes get OOM only when memory is nearly full: quorate config maxmemory=SIZE";

/// The column at which the descriptions in `--help` begin. They wrap at `WIDTH`.
const COLUMN: usize = 28;
const WIDTH: usize = 102;

/// Renders the section of `--help` that lists all settings with their defaults.
pub(crate) fn help() -> String {
    let mut out = String::new();
    for row @ SettingSpec { name, value, help, .. } in ROWS {
        let mut line = format!("  --{name} {value}").trim_end().to_owned();
        let default = row.default().map_or_else(String::new, |default| format!(" ({default})"));
        let text = format!("{help}{default}");
        for (n, word) in text.split(' ').enumerate() {
            let is_first = n == 0;
            if !is_first && line.chars().count() + 1 + word.chars().count() > WIDTH {
                // Writing to a String cannot fail.
                let _ = writeln!(out, "{line}");
                line = format!("{:COLUMN$}{word}", "");
            } else if is_first {
                let gap = COLUMN.checked_sub(line.chars().count()).filter(|gap| *gap > 0).unwrap_or(2);
                let _ = write!(line, "{:gap$}{word}", "");
            } else {
                let _ = write!(line, " {word}");
            }
        }
        let _ = writeln!(out, "{line}");
    }
    out
}

impl Settings {
    /// Returns the names and current values of the settings, for `CONFIG GET`.
    pub(crate) fn shown(&self) -> Vec<(&'static str, String)> {
        let value = |row: &'static SettingSpec| Some((row.name, row.show?(self).plain()));
        let file = self.file.as_ref().map(|path| ("config", path.display().to_string()));
        ROWS.iter().filter_map(value).chain(file).collect()
    }

    /// Returns a copy of these settings with the `CONFIG SET` changes in `values` applied. An error holds the
    /// name of the offending setting and the reason.
    pub(crate) fn changed(&self, values: &[(&'static str, String)]) -> Result<Self, (&'static str, String)> {
        let mut chosen = Chosen { settings: self.clone(), ..Chosen::default() };
        for &(name, ref value) in values {
            let row = find(name)
                .filter(|row| row.changes == Changes::Set)
                .ok_or((name, "can't set immutable config".into()))?;
            row.set(&mut chosen, value.into())
                .map_err(|Usage(why)| (name, why.replacen(&format!("--{name}: "), "", 1)))?;
        }
        Ok(chosen.settings)
    }

    /// Checks that each value is in range and that the values are consistent. The range checks are needed
    /// because a program can assign values to the fields that no flag would accept.
    pub(crate) fn check(&self) -> Result<(), Usage> {
        for row in ROWS {
            if let Some(shown @ (Shown::Number(_) | Shown::Bytes(_))) = row.show.map(|show| show(self)) {
                row.set(&mut Chosen::default(), shown.plain().into())?;
            }
        }
        if self.options.is_standalone() && !self.forward {
            return Err(Usage::flag(
                "redirect",
                "a client of --redis-mode standalone cannot follow MOVED; use forward",
            ));
        }
        if self.options.is_standalone()
            && self.options.get("sharded").is_some_and(|it| it == "yes" || it == "first")
        {
            return Err(Usage::flag("sharded", "needs --redis-mode cluster"));
        }
        let (heartbeat, election) = (self.heartbeat.as_millis(), self.election_timeout.as_millis());
        if heartbeat >= election / 2 {
            let what =
                format!("{heartbeat} must be less than half of --election-timeout-ms, which is {election}");
            return Err(Usage::flag("heartbeat-ms", what));
        }
        if let Some(lease) = self.lease.filter(|lease| *lease >= self.election_timeout) {
            let lease = lease.as_millis();
            let what = format!("{lease} must be less than --election-timeout-ms, which is {election}");
            return Err(Usage::flag("lease-ms", what));
        }
        Ok(())
    }

    pub(crate) fn node(&self, site: &Site, seed: u64, fresh_disk: DiskId) -> node::Config {
        let micros = |of: Duration| u64::try_from(of.as_micros()).unwrap_or(u64::MAX);
        let mut raft = raft::Config::new(site.id, seed);
        raft.election_timeout = micros(self.election_timeout);
        raft.heartbeat_interval = micros(self.heartbeat);
        raft.lease = self.lease.map(micros);
        raft.trailing_bytes = usize::try_from(self.trailing_log_bytes).unwrap_or(usize::MAX);
        node::Config {
            raft,
            name: self.cluster_name.clone().unwrap_or_default(),
            renamed_from: self.renamed_from.clone(),
            is_learner: self.learner,
            request_timeout: micros(self.request_timeout),
            forward: self.forward,
            segment_bytes: self.segment_bytes,
            snapshot_log_bytes: self.snapshot_log_bytes,
            snapshot_growth_percent: self.snapshot_growth_percent,
            max_sessions: 10_000,
            ..node::Config::new(site.id, site.members.clone(), fresh_disk, seed)
        }
    }

    pub(crate) fn gateway(&self) -> gateway::Settings {
        gateway::Settings {
            // Disable the per-connection output limit, because `maxmemory-clients` limits all connections
            // together.
            output_hard_limit: usize::MAX,
            redirect: !self.forward,
            ..gateway::Settings::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Side;

    #[test]
    fn help_lists_every_setting_with_its_default() {
        let help = help();
        for row in ROWS {
            assert!(help.contains(&format!("  --{} ", row.name)), "{}", row.name);
        }
        for (name, default) in [
            ("election-timeout-ms", "(150)"),
            ("segment-bytes", "(64MiB)"),
            ("lease-ms", "(off)"),
            ("redirect", "(forward)"),
        ] {
            let (_, rest) = help.split_once(&format!("--{name} ")).unwrap();
            assert!(rest.split("\n  --").next().unwrap().contains(default), "{name}: {rest}");
        }
        assert!(help.lines().all(|line| line.chars().count() <= WIDTH), "{help}");
    }

    /// For a Service named `quorate`, Kubernetes sets variables such as `QUORATE_PORT` in every pod. These must
    /// not be mistaken for settings.
    #[test]
    fn setting_names_do_not_collide_with_kubernetes_service_variables() {
        for row in ROWS {
            let name = row.name;
            assert!(
                !name.ends_with("-port") && !name.ends_with("-host") && !name.contains("-port-"),
                "{name}"
            );
        }
    }

    #[test]
    fn non_loopback_port_requires_tls_unless_insecure_is_set() {
        let allowed = |settings: &Settings, address: &str| {
            [Side::Clients, Side::Peers].map(|side| {
                settings.tls.check_exposure(settings.insecure, "x", address.parse().unwrap(), side).is_ok()
            })
        };
        let mut settings = Settings::default();
        assert_eq!(allowed(&settings, "127.0.0.1:1"), [true, true]);
        assert_eq!(allowed(&settings, "[::1]:1"), [true, true]);
        assert_eq!(allowed(&settings, "0.0.0.0:1"), [false, false]);
        settings.tls.peers.certificate = Some("peer.crt".into());
        assert_eq!(allowed(&settings, "0.0.0.0:1"), [false, true]);
        settings.tls.clients.certificate = Some("server.crt".into());
        settings.tls.peer_mode = Some(crate::PeerTlsMode::Dial);
        assert_eq!(allowed(&settings, "0.0.0.0:1"), [true, false]);
        settings.tls.mode = Some(crate::TlsMode::Accept);
        assert_eq!(allowed(&settings, "0.0.0.0:1"), [false, false]);
        settings.insecure = true;
        assert_eq!(allowed(&settings, "0.0.0.0:1"), [true, true]);
    }

    #[test]
    fn node_id_is_derived_from_the_number_that_ends_the_host_name() {
        let ids = [("q-0", 1), ("q2-12.q3.svc", 0), ("q-0", 0), ("q-1a", 1)]
            .map(|(host, more)| values::id_of_host(host, more).ok());
        assert_eq!(ids, [Some(1), Some(12), None, None]);
    }

    #[test]
    fn settings_table_in_the_manual_matches_the_code() {
        let line = |row: &SettingSpec| {
            let (default, changes) =
                (row.default().unwrap_or("–".into()), format!("{:?}", row.changes).to_lowercase());
            format!("| `{}` | {default} | {changes} | {} |\n", row.name, row.help.split(". ").next().unwrap())
        };
        let table: String = ROWS.iter().map(line).collect();
        assert!(
            include_str!("../../../src/docs/running/settings.md").contains(&table),
            "it should have:\n{table}"
        );
    }
}
