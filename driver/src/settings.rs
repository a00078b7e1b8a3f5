//! All settings of a server: one [`Row`] for each.
//!
//! The row feeds the flag `--max-clients`, the line `max-clients = 100` of a configuration file, the
//! variable `QUORATE_MAX_CLIENTS`, `CONFIG GET max-clients`, and `--help`. A flag counts more than a
//! variable, a variable more than the file, and the file more than the default.

use std::ffi::{OsStr, OsString};
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate::gateway;
use quorate::node;
use quorate::raft::{self, DiskId};

use crate::address::Site;
use crate::flags::{self, Usage};
use crate::tls::{Choice, Side, TlsSettings};

/// The settings of a [`Server`](crate::Server): one field for each flag of `serve`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// Where to accept clients, `host:port`. By default the client address of this node in the list of
    /// members.
    pub listen_client: Option<String>,
    /// Where to accept other nodes. By default the peer address in the list of members.
    pub listen_peer: Option<String>,
    /// Allow addresses that other machines can reach without TLS, and their clients without certificates.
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
    /// values count less, because a restart reads them faster: then the log may grow to 512 MiB.
    pub snapshot_log_bytes: Option<u64>,
    /// … and by at least this share of the last snapshot's size, in percent.
    pub snapshot_growth_percent: u32,
    /// Bytes of log that are kept before a snapshot, for followers that are a little behind.
    pub trailing_log_bytes: u64,
    /// The size of a log file, in bytes.
    pub segment_bytes: u64,
    /// The most client connections.
    pub max_clients: usize,
    /// Certificates, and who needs one.
    pub tls: TlsSettings,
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
            max_clients: 10_000,
            tls: TlsSettings::default(),
        }
    }
}

/// All that a command line can say about a server.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chosen {
    pub(crate) id: Option<u64>,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) cluster: Option<String>,
    pub(crate) join: Option<String>,
    pub(crate) settings: Settings,
}

impl Chosen {
    /// The settings that differ in `new`, and that only a restart changes.
    pub(crate) fn needing_restart(&self, new: &Self) -> Vec<&'static str> {
        let (was, is) = (&self.settings, Settings { tls: self.settings.tls.clone(), ..new.settings.clone() });
        let unshown = [
            ("id", self.id != new.id),
            ("data-dir", self.data_dir != new.data_dir),
            ("cluster", self.cluster != new.cluster),
            ("join", self.join != new.join),
            ("listen-client", was.listen_client != is.listen_client),
            ("listen-peer", was.listen_peer != is.listen_peer),
            ("insecure", was.insecure != is.insecure),
        ];
        let shown = was.shown().into_iter().zip(is.shown()).map(|(was, is)| (was.0, was != is));
        unshown.into_iter().chain(shown).filter_map(|(name, differs)| differs.then_some(name)).collect()
    }
}

/// One setting.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    /// What stands for the value in the help. Empty for a switch.
    pub(crate) value: &'static str,
    help: &'static str,
    set: fn(&mut Chosen, &str, OsString) -> Result<(), Usage>,
    /// The value, where it is more than what this node was started with.
    show: Option<fn(&Settings) -> Shown>,
}

/// A value for people.
enum Shown {
    Number(u64),
    Bytes(u64),
    Text(&'static str),
}

impl Shown {
    /// As in Redis's replies: numbers are digits.
    fn plain(&self) -> String {
        match self {
            Self::Number(number) | Self::Bytes(number) => number.to_string(),
            Self::Text(text) => (*text).into(),
        }
    }

    /// As one would write it.
    fn short(&self) -> String {
        match self {
            Self::Bytes(bytes) if *bytes > 0 && bytes % (1 << 20) == 0 => format!("{}MiB", bytes >> 20),
            other => other.plain(),
        }
    }
}

fn millis(of: Duration) -> Shown {
    Shown::Number(u64::try_from(of.as_millis()).unwrap_or(u64::MAX))
}

/// A row that is shown nowhere but in the help.
const fn about(
    name: &'static str,
    value: &'static str,
    set: fn(&mut Chosen, &str, OsString) -> Result<(), Usage>,
    help: &'static str,
) -> Row {
    Row { name, value, help, set, show: None }
}

const fn setting(
    name: &'static str,
    value: &'static str,
    set: fn(&mut Chosen, &str, OsString) -> Result<(), Usage>,
    show: fn(&Settings) -> Shown,
    help: &'static str,
) -> Row {
    Row { name, value, help, set, show: Some(show) }
}

/// All settings, in the order of the help.
pub(crate) const ROWS: &[Row] = &[
    about(
        "id",
        "N",
        |to, flag, value| set(&mut to.id, flags::number(flag, &value, 1..=u64::MAX).map(Some)),
        "id of this node, from 1; one of --cluster",
    ),
    about(
        "data-dir",
        "DIR",
        |to, flag, value| {
            let directory =
                if value.is_empty() { Err(Usage::flag(flag, "names no directory")) } else { Ok(value) };
            set(&mut to.data_dir, directory.map(|directory| Some(directory.into())))
        },
        "directory for the log and snapshots; one process at a time can use it",
    ),
    about(
        "cluster",
        "LIST",
        |to, flag, value| set(&mut to.cluster, flags::text(flag, value).map(Some)),
        "the founding nodes: ID=PEER/CLIENT for each, both HOST:PORT, as the other nodes and the clients reach \
         it. Once the cluster exists, the membership stored in it takes precedence. If a node starts with \
         another address of its own than last time, the cluster adopts the new one. If all founding nodes have \
         lost their data, they form a new cluster. A node that is started with --join never does",
    ),
    about(
        "join",
        "LIST",
        |to, flag, value| set(&mut to.join, flags::text(flag, value).map(Some)),
        "instead of --cluster, for a node that is added to a running cluster: some of its members. The node \
         waits until 'quorate member add' adds it",
    ),
    about(
        "listen-client",
        "HOST:PORT",
        |to, flag, value| set(&mut to.settings.listen_client, flags::text(flag, value).map(Some)),
        "address on which to accept clients (CLIENT of this node in --cluster)",
    ),
    about(
        "listen-peer",
        "HOST:PORT",
        |to, flag, value| set(&mut to.settings.listen_peer, flags::text(flag, value).map(Some)),
        "address on which to accept other nodes (PEER of this node in --cluster)",
    ),
    about(
        "insecure",
        "",
        |to, flag, value| {
            let is_on = match &*value.to_string_lossy().to_ascii_lowercase() {
                // The flag has no value.
                "" | "yes" | "true" | "1" => true,
                "no" | "false" | "0" => false,
                other => return Err(Usage::flag(flag, format_args!("'{other}' must be yes or no"))),
            };
            set(&mut to.settings.insecure, Ok(is_on))
        },
        "allow addresses that other machines can reach without TLS, and their clients without certificates",
    ),
    setting(
        "redirect",
        "moved|forward",
        |to, flag, value| {
            let forward = match flags::text(flag, value)?.as_str() {
                "moved" => false,
                "forward" => true,
                other => return Err(Usage::flag(flag, format_args!("'{other}' must be moved or forward"))),
            };
            set(&mut to.settings.forward, Ok(forward))
        },
        |of| Shown::Text(if of.forward { "forward" } else { "moved" }),
        "how a follower handles commands: reply MOVED, or forward them to the leader",
    ),
    setting(
        "election-timeout-ms",
        "N",
        |to, flag, value| set(&mut to.settings.election_timeout, time(flag, &value, 10, 600_000)),
        |of| millis(of.election_timeout),
        "a follower campaigns after one to two such times without a message from the leader",
    ),
    setting(
        "heartbeat-ms",
        "N",
        |to, flag, value| set(&mut to.settings.heartbeat, time(flag, &value, 1, 300_000)),
        |of| millis(of.heartbeat),
        "interval of an idle leader's messages; less than half of --election-timeout-ms",
    ),
    setting(
        "lease-ms",
        "N",
        |to, flag, value| set(&mut to.settings.lease, time(flag, &value, 1, 600_000).map(Some)),
        |of| of.lease.map_or(Shown::Text("off"), millis),
        "enable lease reads: after a majority has promised to elect no other leader for this time, the leader \
         answers reads without asking it again. Must be less than --election-timeout-ms; a node promises no \
         more than its own value allows. Lease reads rely on clocks: no node's clock may run faster than the \
         leader's by more than the ratio of the two values, and the leader may not be paused for more than \
         their difference between reading its clock and replying",
    ),
    setting(
        "request-timeout-ms",
        "N",
        |to, flag, value| set(&mut to.settings.request_timeout, time(flag, &value, 1, 3_600_000)),
        |of| millis(of.request_timeout),
        "a command that is not finished by then gets an error, which says whether it may still take effect",
    ),
    setting(
        "snapshot-log-bytes",
        "N",
        |to, flag, value| {
            let bytes = if value == "none" { None } else { Some(flags::bytes(flag, &value, 512..=1 << 44)?) };
            set(&mut to.settings.snapshot_log_bytes, Ok(bytes))
        },
        |of| of.snapshot_log_bytes.map_or(Shown::Text("none"), Shown::Bytes),
        "save a snapshot when the log has grown by this size; 'none' for never. With the default, long values count \
         less, because a restart reads them faster: then the log may grow to 512 MiB",
    ),
    setting(
        "snapshot-growth-percent",
        "N",
        |to, flag, value| {
            let percent = flags::number(flag, &value, 0..=10_000)?;
            set(&mut to.settings.snapshot_growth_percent, Ok(u32::try_from(percent).unwrap_or(u32::MAX)))
        },
        |of| Shown::Number(of.snapshot_growth_percent.into()),
        "and by at least this share of the last snapshot's size. This keeps the cost of snapshots proportional \
         to the amount of writes, and a restart applies hardly more log than that",
    ),
    setting(
        "trailing-log-bytes",
        "N",
        |to, flag, value| set(&mut to.settings.trailing_log_bytes, flags::bytes(flag, &value, 0..=1 << 30)),
        |of| Shown::Bytes(of.trailing_log_bytes),
        "size of the log kept before a snapshot, for followers that are a little behind",
    ),
    setting(
        "segment-bytes",
        "N",
        |to, flag, value| set(&mut to.settings.segment_bytes, flags::bytes(flag, &value, 1 << 16..=1 << 32)),
        |of| Shown::Bytes(of.segment_bytes),
        "size of a log file",
    ),
    setting(
        "max-clients",
        "N",
        |to, flag, value| {
            let most = flags::number(flag, &value, 1..=60_000)?;
            set(&mut to.settings.max_clients, Ok(usize::try_from(most).unwrap_or(usize::MAX)))
        },
        |of| Shown::Number(of.max_clients as u64),
        "maximum number of client connections",
    ),
    about(
        "tls-cert-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.clients.certificate, flags::file(flag, value).map(Some)),
        "certificate for clients, followed by intermediate ones, in PEM form",
    ),
    about(
        "tls-key-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.clients.key, flags::file(flag, value).map(Some)),
        "its private key",
    ),
    about(
        "tls-ca-cert-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.clients.ca, flags::file(flag, value).map(Some)),
        "the CAs of clients' certificates",
    ),
    setting(
        "tls-auth-clients",
        "WORD",
        |to, flag, value| set(&mut to.settings.tls.auth_clients, Choice::parse(flag, &value).map(Some)),
        |of| Shown::Text(Choice::word(Some(of.tls.auth_clients()))),
        "whether clients need a certificate: yes, optional or no. A CA file makes yes the default",
    ),
    setting(
        "tls-mode",
        "WORD",
        |to, flag, value| set(&mut to.settings.tls.mode, Choice::parse(flag, &value).map(Some)),
        |of| Shown::Text(Choice::word(of.tls.mode())),
        "accept: clients may also speak plain text; require: TLS only, the default with a certificate",
    ),
    about(
        "peer-tls-cert-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.peers.certificate, flags::file(flag, value).map(Some)),
        "certificate for other nodes, valid for the host of PEER, with the usages serverAuth and clientAuth",
    ),
    about(
        "peer-tls-key-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.peers.key, flags::file(flag, value).map(Some)),
        "its private key",
    ),
    about(
        "peer-tls-ca-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.peers.ca, flags::file(flag, value).map(Some)),
        "the cluster's own CAs: whoever has one of their certificates can act as a member",
    ),
    setting(
        "peer-tls-mode",
        "WORD",
        |to, flag, value| set(&mut to.settings.tls.peer_mode, Choice::parse(flag, &value).map(Some)),
        |of| Shown::Text(Choice::word(of.tls.peer_mode())),
        "accept: take TLS and plain text, dial in plain text; dial: take both, dial with TLS; require: \
         TLS only, the default with a certificate",
    ),
    about(
        "peer-tls-names",
        "LIST",
        |to, flag, value| {
            let names = flags::text(flag, value)?.split(',').map(|name| name.trim().to_owned()).collect();
            set(&mut to.settings.tls.peer_names, Ok(names))
        },
        "accept only nodes with a certificate for one of these names, such as *.q.svc,db1.example.net",
    ),
];

fn set<T>(to: &mut T, value: Result<T, Usage>) -> Result<(), Usage> {
    value.map(|value| *to = value)
}

fn time(flag: &str, value: &OsStr, least: u64, most: u64) -> Result<Duration, Usage> {
    flags::number(flag, value, least..=most).map(Duration::from_millis)
}

/// The setting of this name.
pub(crate) fn find(name: &str) -> Option<&'static Row> {
    ROWS.iter().find(|row| row.name == name)
}

impl Row {
    /// Gives the setting a value, as text.
    pub(crate) fn set(&self, to: &mut Chosen, value: OsString) -> Result<(), Usage> {
        (self.set)(to, self.name, value)
    }
}

/// Where the texts of the help begin, and where they end.
const COLUMN: usize = 28;
const WIDTH: usize = 102;

/// The part of the help that lists all settings with their defaults.
pub(crate) fn help() -> String {
    let mut out = String::new();
    let defaults = Settings::default();
    for Row { name, value, help, show, .. } in ROWS {
        let mut line = format!("  --{name} {value}").trim_end().to_owned();
        let default = show.map_or_else(String::new, |show| format!(" ({})", show(&defaults).short()));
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
        let value = |row: &'static Row| Some((row.name, row.show?(self).plain()));
        ROWS.iter().filter_map(value).collect()
    }

    /// Checks the values, and that they fit together. A program may set what no flag accepts.
    pub(crate) fn check(&self) -> Result<(), Usage> {
        for row in ROWS {
            if let Some(shown @ (Shown::Number(_) | Shown::Bytes(_))) = row.show.map(|show| show(self)) {
                row.set(&mut Chosen::default(), shown.plain().into())?;
            }
        }
        let (heartbeat, election) = (self.heartbeat.as_millis(), self.election_timeout.as_millis());
        if heartbeat >= election / 2 {
            let what = format_args!(
                "{heartbeat} must be less than half of --election-timeout-ms, which is {election}"
            );
            return Err(Usage::flag("heartbeat-ms", what));
        }
        if let Some(lease) = self.lease.filter(|lease| *lease >= self.election_timeout) {
            let lease = lease.as_millis();
            let what = format_args!("{lease} must be less than --election-timeout-ms, which is {election}");
            return Err(Usage::flag("lease-ms", what));
        }
        Ok(())
    }

    /// Checks that other machines reach `address`, which `flag` names, only with TLS or by consent.
    pub(crate) fn check_exposure(&self, flag: &str, address: SocketAddr, side: Side) -> Result<(), Usage> {
        if self.insecure || address.ip().is_loopback() || self.tls.requires(side) {
            return Ok(());
        }
        let (who, cure) = match side {
            Side::Clients if self.tls.mode().is_some() => ("clients", "--tls-mode require"),
            Side::Clients => ("clients", "--tls-cert-file and --tls-key-file"),
            Side::Peers if self.tls.peer_mode().is_some() => ("nodes", "--peer-tls-mode require"),
            Side::Peers => ("nodes", "--peer-tls-cert-file, --peer-tls-key-file and --peer-tls-ca-file"),
        };
        let what = format!(
            "{address} can be reached from other machines, and {who} may speak plain text there: give {cure}, \
             or --insecure if you trust the network"
        );
        Err(Usage::flag(flag, what))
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
            output_hard_limit: 64 << 20,
            redirect: !self.forward,
            ..gateway::Settings::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            [Side::Clients, Side::Peers]
                .map(|side| settings.check_exposure("x", address.parse().unwrap(), side).is_ok())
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
}
