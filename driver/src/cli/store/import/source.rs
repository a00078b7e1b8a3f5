//! The source of an import: a running Redis, Valkey or Redis Cluster. This module parses the source's URL,
//! discovers its masters, and keeps a connection to each. A master that restarts or whose slots change fails
//! the import.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{env, fmt, io, thread};

use percent_encoding::percent_decode_str;
use quorate::redis::resp::Value;
use quorate::time::Millis;

use super::functions::Mark;
use super::link::{CHECK, Selected};
use super::server::{Abilities, Batch, Done, Server, info_of, items};
use crate::address;
use crate::cli::arguments::Arguments;
use crate::cli::nodes::accepted;
use crate::cli::{Failure, printable};
use crate::flags::Usage;
use crate::os::clock::unix_ms;
use crate::tls::TlsFiles;
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::server_error::ServerError;

pub(super) const FLAGS: &[&str] =
    &["source-tls-ca-cert-file=", "source-tls-cert-file=", "source-tls-key-file=", "source-tls-server-name="];

pub(super) const CONNECT: Duration = Duration::from_secs(5);
const ANSWER: Duration = Duration::from_secs(60);
const SLOTS: usize = 16_384;

pub(super) const RESTARTED: &str = "the source has restarted, and may have less than the cluster; \
    repeat the import with --dry-run to count what a new copy would delete";
pub(super) const MOVING: &str = "slots of the source move or have no master; repeat the command when its resharding or failover has ended";

pub(super) struct Source {
    /// The source's `host:port`. `shown` is its URL without the password, for messages.
    address: String,
    pub(super) shown: String,
    pub(super) connector: Connector,
    timeout: Duration,
}

impl Source {
    pub(super) fn is_url(operand: &std::ffi::OsStr) -> bool {
        operand.to_string_lossy().contains("://")
    }

    /// Parses a URL of the form `redis://[[USER]:PASSWORD@]HOST[:PORT]`. With `rediss://`, the `--source-tls-*`
    /// flags in `arguments` apply.
    pub(super) fn parse(url: &str, arguments: &Arguments, timeout: Duration) -> Result<Self, Usage> {
        let wrong = || {
            Usage("a source is redis://[USER:PASSWORD@]HOST:PORT or rediss://…, without a database".into())
        };
        let [ca, certificate, key] = ["ca-cert", "cert", "key"]
            .map(|it| arguments.flag(&format!("source-tls-{it}-file")).map(Into::into));
        let (files, name) = (TlsFiles { ca, certificate, key }, arguments.flag("source-tls-server-name"));
        let (scheme, rest) = url.split_once("://").ok_or_else(wrong)?;
        let mut connector = match scheme {
            "redis" | "valkey" if files == TlsFiles::default() && name.is_none() => Connector::default(),
            "redis" | "valkey" => {
                return Err(Usage("the source needs rediss:// to use the flags for TLS".into()));
            }
            "rediss" | "valkeys" => {
                Connector::tls(&files, name.and_then(|it| it.to_str())).map_err(|it| Usage(explain(&it)))?
            }
            _ => return Err(wrong()),
        };
        let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let host = host.trim_end_matches("/0").trim_end_matches('/');
        let address =
            if host.ends_with(']') || !host.contains(':') { format!("{host}:6379") } else { host.into() };
        address::host_port("follow", &address).map_err(|_| wrong())?;

        let (user, password) = match (login.split_once(':'), env::var_os("QUORATE_SOURCE_PASSWORD")) {
            (Some((user, password)), _) => (user, percent_decode_str(password).collect()),
            (None, Some(password)) => (login, password.into_encoded_bytes()),
            // A login without a colon is the password, as in redis-cli.
            (None, None) => ("", percent_decode_str(login).collect()),
        };
        if !password.is_empty() {
            connector = connector.with_login(
                &percent_decode_str(if user.is_empty() { "default" } else { user }).decode_utf8_lossy(),
                password,
            );
        }
        let shown = format!("{scheme}://{user}{}{address}", if user.is_empty() { "" } else { "@" });
        Ok(Self { address, shown, connector, timeout })
    }

    /// Connects to the source's masters: the server itself if it is standalone, otherwise all masters of its
    /// Redis Cluster.
    pub(super) fn masters(&self) -> Done<Vec<Master<'_>>> {
        let mut seed = self.master(self.address.clone())?;
        if !seed.is_in_cluster() {
            return Ok(vec![seed]);
        }
        let own_host = address::host(&self.address);
        let addresses = items(seed.ask(0, &[b"CLUSTER", b"SLOTS"])?).into_iter().filter_map(|range| {
            let [host, Value::Integer(port), ..] = &items(items(range).into_iter().nth(2)?)[..] else {
                return None;
            };
            let host =
                host.text().and_then(|it| str::from_utf8(it).ok()).filter(|it| !matches!(*it, "" | "?"));
            Some(quorate::internal::address::join(host.unwrap_or(own_host), port))
        });
        let all = addresses
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(|it| self.master(it))
            .collect::<Done<Vec<_>>>()?;
        let is_settled = (0..SLOTS).all(|slot| all.iter().filter(|it| it.slots[slot]).count() == 1);
        if is_settled { Ok(all) } else { Err(Failure::not_done(MOVING)) }
    }

    pub(super) fn master(&self, address: String) -> Done<Master<'_>> {
        let mut it = Master {
            source: self,
            address,
            connection: None,
            process: None,
            abilities: Abilities::ALL,
            layout: None,
            slots: vec![true; SLOTS],
        };
        let info = info_of(&it.ask(0, &[b"INFO"])?);
        if info.text("sentinel_masters").is_some() {
            return Err(Failure::not_done(format!("{it} is a Sentinel; name its master instead")));
        }
        // Probe for a command by sending it without arguments. A server that has the command replies with an
        // arity error, regardless of the user's permissions, and any other server with "ERR unknown".
        let mut knows = |name: &[u8]| {
            it.try_ask(0, &[name])
                .map(|reply| matches!(reply, Value::Error(text) if !text.starts_with(b"ERR unknown")))
        };
        it.abilities =
            Abilities { has_dates: knows(b"PEXPIRETIME")?, has_field_deadlines: knows(b"HPEXPIRETIME")? };
        if info.text("cluster_enabled") == Some("1") {
            let layout = it.read_layout()?;
            it.slots.fill(false);
            for range in layout.iter().skip(2) {
                let (from, to) = range.split_once('-').unwrap_or((range, range));
                // CLUSTER NODES shows a migrating slot in brackets, so such an entry fails to parse here.
                let slots =
                    from.parse().ok().zip(to.parse().ok()).and_then(|(from, to)| it.slots.get_mut(from..=to));
                slots.ok_or_else(|| Failure::not_done(MOVING))?.fill(true);
            }
            it.layout = Some((layout, Instant::now()));
        }
        Ok(it)
    }

    pub(super) fn mark(&self, name: &'static str, masters: &mut [Master<'_>]) -> Done<Mark> {
        let mut all = Vec::new();
        for master in masters {
            let info = info_of(&master.ask(0, &[b"INFO", b"replication"])?);
            let ids = ["master_replid", "master_replid2"].into_iter().filter_map(|it| info.text(it));
            all.push(ids.filter(|id| id.contains(|digit| digit != '0')).map(Into::into).collect());
        }
        Ok(Mark { name, address: self.address.clone(), ids: all })
    }
}

/// Formats a connection error, renaming the `--tls-*` flags in its message to the source's `--source-tls-*`
/// flags.
fn explain(error: &io::Error) -> String {
    error.to_string().replace("--tls-", "--source-tls-")
}

pub(super) struct Master<'a> {
    source: &'a Source,
    pub(super) address: String,
    connection: Option<Selected>,
    /// The `run_id` of the server process, used to detect a restart. A restarted server may have different
    /// data, and earlier SCAN cursors would be invalid.
    process: Option<String>,
    abilities: Abilities,
    /// In a Redis Cluster: this master's epoch, link state and slots from CLUSTER NODES, and when they were
    /// last checked for changes.
    layout: Option<(Vec<String>, Instant)>,
    slots: Vec<bool>,
}

impl Master<'_> {
    pub(super) fn is_in_cluster(&self) -> bool {
        self.layout.is_some()
    }

    pub(super) fn blame(&self, error: &io::Error) -> String {
        printable(&format!("{self}: {}", explain(error)))
    }

    /// Reads this master's config epoch, link state and slots from CLUSTER NODES. The epoch reveals a slot that
    /// has migrated away and back.
    fn read_layout(&mut self) -> Done<Vec<String>> {
        let nodes = self.ask(0, &[b"CLUSTER", b"NODES"])?.text().cloned().unwrap_or_default();
        let own =
            str::from_utf8(&nodes).ok().and_then(|all| all.lines().find(|line| line.contains(" myself,")));
        Ok(own.unwrap_or_default().split_whitespace().skip(6).map(Into::into).collect())
    }

    /// Sends `batch` once, reconnecting first if necessary. Returns `None` if the server has restarted.
    fn attempt(&mut self, db: u64, batch: &Batch) -> io::Result<Option<Vec<Value>>> {
        let connection = if let Some(open) = self.connection.take() {
            open
        } else {
            let mut new = BlockingConnection::connect_with(
                &self.source.connector,
                &self.address,
                Instant::now() + CONNECT,
            )?;
            let info = info_of(&accepted(new.ask(&["INFO", "server"], Instant::now() + CONNECT)?)?);
            let process = info.text("run_id").unwrap_or_default();
            if self.process.get_or_insert_with(|| process.into()) != process {
                return Ok(None);
            }
            Selected(new, 0)
        };
        let (connection, replies) = connection.exchange(db, batch, ANSWER)?;
        self.connection = Some(connection);
        Ok(Some(replies))
    }
}

impl Server for Master<'_> {
    fn exchange(&mut self, db: u64, batch: &Batch) -> Done<Vec<Value>> {
        let mut lost_at = None;
        loop {
            if self.layout.as_ref().is_some_and(|(_, at)| at.elapsed() > CHECK) {
                self.check()?;
            }
            match self.attempt(db, batch) {
                Ok(Some(all)) if all.iter().any(|it| it.error_code() == Some(b"ASK")) => {
                    return Err(Failure::not_done(MOVING));
                }
                Ok(replies) => return replies.ok_or_else(|| Failure::not_done(RESTARTED)),
                Err(error) => {
                    let is_final = self.process.is_none()
                        || ServerError::within(&error).is_some_and(ServerError::is_final);
                    if is_final || lost_at.get_or_insert_with(Instant::now).elapsed() > self.source.timeout {
                        return Err(Failure::not_done(self.blame(&error)));
                    }
                    thread::sleep(Duration::from_millis(100));
                }
            }
        }
    }

    fn now(&self) -> Millis {
        unix_ms()
    }

    fn abilities(&self) -> Abilities {
        self.abilities
    }

    fn owns(&self, key: &[u8]) -> bool {
        !self.is_in_cluster() || self.slots[usize::from(quorate::kv::slot_of(key))]
    }

    fn owns_all(&self) -> bool {
        !self.slots.contains(&false)
    }

    fn check(&mut self) -> Done {
        let Some((layout, _)) = self.layout.take() else { return Ok(()) };
        if self.read_layout()? != layout {
            return Err(Failure::not_done(MOVING));
        }
        self.layout = Some((layout, Instant::now()));
        Ok(())
    }
}

impl fmt::Display for Master<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the source {}", self.address.escape_debug())
    }
}
