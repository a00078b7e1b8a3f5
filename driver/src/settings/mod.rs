//! All settings of a server: one [`SettingSpec`] for each.
//!
//! The row feeds the flag `--max-clients`, the line `max-clients = 100` of a configuration file, the
//! variable `QUORATE_MAX_CLIENTS`, `CONFIG GET max-clients`, and `--help`. A flag counts more than a
//! variable, a variable more than the file, and the file more than the default.

mod row;
mod rows;
pub(crate) mod sources;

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
    /// Where to accept clients, `host:port`. By default the client address of this node in the list of
    /// members.
    pub listen_client: Option<String>,
    /// Where to accept other nodes. By default the peer address in the list of members.
    pub listen_peer: Option<String>,
    /// Allow addresses that other machines can reach without TLS, and their clients without a password.
    pub insecure: bool,
    /// Forward clients' commands to the leader. Otherwise a follower replies `MOVED`.
    pub forward: bool,
    /// A follower campaigns after one to two such times without a message from the leader.
    pub election_timeout: Duration,
    /// The interval of an idle leader's messages. Less than half of the election timeout.
    pub heartbeat: Duration,
    /// Answer reads without asking a majority for so long: see `serve --help`. `None` to ask always.
    pub lease: Option<Duration>,
    /// A command that is not finished by then gets an error, which says whether it may still take effect.
    pub request_timeout: Duration,
    /// Save a snapshot when the log has grown by this many bytes. `None` for never. With the default, long
    /// values count less, because a restart reads them faster: then the log may grow to 512 MiB, if the disk
    /// has space.
    pub snapshot_log_bytes: Option<u64>,
    /// … and by at least this share of the last snapshot's size, in percent.
    pub snapshot_growth_percent: u32,
    /// Bytes of log that are kept before a snapshot, for followers that are a little behind.
    pub trailing_log_bytes: u64,
    /// The size of a log file, in bytes.
    pub segment_bytes: u64,
    /// Keep old log files and snapshots, so that `recover --until` can go back this far.
    pub history: Option<Duration>,
    /// The most bytes of those files. With 0, the directory stays within the manual's rule for `maxmemory`.
    pub history_bytes: u64,
    /// Read and write many client sockets with one system call, where the system allows `io_uring`.
    pub io_uring: bool,
    /// Write the log with `O_DIRECT`, on ext4 and XFS.
    pub direct_io: bool,
    /// The most client connections.
    pub max_clients: usize,
    /// The bytes that they may hold together, or 0 for no limit. Beyond that the largest are closed. The default
    /// shrinks with a small `memory_limit`.
    pub maxmemory_clients: u64,
    pub(crate) is_maxmemory_clients_set: bool,
    /// The file of `--config`.
    pub(crate) file: Option<PathBuf>,
    /// The bytes that the process may use, or 0 for any number. `None` for the limit of its cgroup.
    pub memory_limit: Option<u64>,
    /// Certificates, and who needs one.
    pub tls: TlsSettings,
    /// A file with the users of this node, in the form of Redis.
    pub aclfile: Option<PathBuf>,
    /// The user as which a leader logs in at other groups.
    pub shard_user: String,
    /// A file with its password. Without one it does not log in.
    pub shard_password_file: Option<PathBuf>,
    /// The CAs of the other groups' certificates, if they are not those for clients.
    pub shard_tls_ca_file: Option<PathBuf>,
    /// Where to show the status page, and answer `/livez`, `/readyz` and `/metrics`, as `host:port`.
    pub listen_http: Option<String>,
    /// Where to be a Sentinel and nothing else, as `host:port`.
    pub listen_sentinel: Option<String>,
    /// The port at which clients reach that, if it is mapped to another one.
    pub announce_sentinel: Option<u16>,
    /// `redis-mode`, and the settings of Redis that concern connections.
    pub options: gateway::Options,
    /// How many different keys the clients of this node may cache, or 0 for any number.
    pub max_tracked_keys: usize,
    /// A Unix socket on which clients connect too, without TLS.
    pub unixsocket: Option<PathBuf>,
    /// The permission bits of that socket.
    pub unixsocketperm: u32,
    /// The names under which clients in Sentinel mode find the leader, separated by commas.
    pub sentinel_names: String,
    /// Close a client that was idle for so long.
    pub timeout: Option<Duration>,
    /// The kernel probes a client's connection after so much silence, in whole seconds.
    pub tcp_keepalive: Option<Duration>,
    /// Send quick sequential writes to a majority at once, and to the other nodes in batches: see
    /// [`raft::Raft::set_thrifty`]. Off by default: it helps only where nodes share a machine.
    pub thrifty: bool,
    /// While events follow each other within this time, a leader polls for the next one instead of
    /// sleeping. Zero for never.
    pub busy_poll: Duration,
    /// A script is aborted after so long. Before cluster version 7, four fifths of the request timeout bound it too.
    pub script_timeout: Duration,
    /// How long a stopping node waits for a harmless moment to close each connection.
    pub drain: Duration,
    /// A command whose client waits so long enters SLOWLOG.
    pub slowlog_threshold: Option<Duration>,
    /// The most entries of SLOWLOG, up to 10,000.
    pub slowlog_max_len: usize,
    /// How much is logged.
    pub log_level: LogLevel,
    /// The form of the log on standard error.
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
            snapshot_growth_percent: 50,
            trailing_log_bytes: 4 << 20,
            segment_bytes: crate::disk::SEGMENT_BYTES,
            history: None,
            history_bytes: 0,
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

/// The settings of `serve`, with those that identify the node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chosen {
    pub(crate) id: Option<u64>,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) cluster: Option<String>,
    pub(crate) join: Option<String>,
    pub(crate) settings: Settings,
    pub(crate) id_is_of_host: bool,
    /// For each setting that was given: its effective text, and its source.
    pub(crate) given: BTreeMap<&'static str, (String, String)>,
}

impl Chosen {
    /// The value of a setting as text, if it has one.
    pub(crate) fn value(&self, row: &SettingSpec) -> Option<String> {
        match (row.name, row.show) {
            (_, Some(show)) => Some(show(&self.settings).short()),
            ("id", _) => self.id.map(|id| id.to_string()),
            ("insecure", _) => Some(if self.settings.insecure { "yes" } else { "no" }.into()),
            (name, _) => self.given.get(name).map(|(value, _)| value.clone()),
        }
    }

    /// The settings of one kind whose values are not those in `old`.
    pub(crate) fn differences(&self, old: &Self, changes: Changes) -> Vec<(&'static str, String)> {
        let rows = ROWS.iter().filter(|row| row.changes == changes && self.value(row) != old.value(row));
        rows.map(|row| (row.name, self.value(row).unwrap_or_default())).collect()
    }
}

/// The warning of a node and of `status`.
pub(crate) const NO_MAXMEMORY: &str =
    "nothing limits the data, so all nodes can run out of memory together: quorate config maxmemory=SIZE";

/// The columns at which the help texts begin and end.
const COLUMN: usize = 28;
const WIDTH: usize = 102;

/// The part of the help that lists all settings with their defaults.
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
    /// All values, for CONFIG GET.
    pub(crate) fn shown(&self) -> Vec<(&'static str, String)> {
        let value = |row: &'static SettingSpec| Some((row.name, row.show?(self).plain()));
        let file = self.file.as_ref().map(|path| ("config", path.display().to_string()));
        ROWS.iter().filter_map(value).chain(file).collect()
    }

    /// These settings after CONFIG SET. An error has the name of a setting, and what is wrong.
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

    /// Checks the values, and that they fit together. A program may set what no flag accepts.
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
            // One budget covers all connections.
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
    fn the_help_has_every_setting_with_its_default() {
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

    /// Kubernetes gives each process variables such as QUORATE_PORT for a Service of that name.
    #[test]
    fn no_setting_has_the_name_of_a_variable_of_kubernetes() {
        for row in ROWS {
            let name = row.name;
            assert!(
                !name.ends_with("-port") && !name.ends_with("-host") && !name.contains("-port-"),
                "{name}"
            );
        }
    }

    #[test]
    fn other_machines_need_tls_on_that_very_port_or_consent() {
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
    fn an_id_is_the_number_at_the_end_of_the_hosts_name() {
        let ids = [("q-0", 1), ("q2-12.q3.svc", 0), ("q-0", 0), ("q-1a", 1)]
            .map(|(host, more)| rows::id_of_host(host, more).ok());
        assert_eq!(ids, [Some(1), Some(12), None, None]);
    }

    #[test]
    fn the_manual_has_the_table_of_settings() {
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
