//! The connection flags that all client subcommands share: node addresses, timeout, shard group, TLS and login.

use std::env;
use std::path::PathBuf;
use std::time::Duration;

use lexopt::Parser;

use crate::address;
use crate::flags::{self, Usage};
use crate::os::text;
use crate::tls::TlsFiles;
use crate::tools::blocking_client::Client;
use crate::tools::connector::Connector;
use crate::tools::crawl::Crawl;
use crate::tools::node_info::{GroupInfo, NodeInfo};

use super::{Failure, NOT_DONE};

const HELP: &str = "\
Login
  --user NAME              the user (QUORATE_USER, or default)
  --password-file FILE     a file with its password (the value of QUORATE_PASSWORD)

TLS
  --tls                    connect with TLS; each of the following flags implies it
  --tls-ca-cert-file FILE  the CAs of the servers' certificates, in PEM form
  --tls-cert-file FILE     a client certificate, for servers that ask for one
  --tls-key-file FILE      its private key
  --tls-server-name NAME   the name that the servers' certificates must have (the host that is dialled)

Exit codes:";

const DEFAULTS: &str = "\
Defaults
  --config FILE            a node's settings, or lines such as connect = \"db1:7101\" for --connect, the login
                           and TLS (QUORATE_CLIENT_CONFIG). Without an address, the first of these is read:
                           ~/.config/quorate/client.toml, /etc/quorate/client.toml, QUORATE_CONFIG,
                           /etc/quorate/quorate.toml. The last two yield to a node at a default address
  Variables count more than the file: QUORATE_CONNECT, QUORATE_CLIENT_TLS_CA_CERT_FILE and so on.

";

/// Prints the help text of a command that takes [`Credentials`], with the sections on the shared connection
/// flags inserted before the exit codes.
pub(super) fn print_help(text: impl AsRef<str>) {
    let group = if text.as_ref().contains("--connect") {
        "Shards\n  --group N                talk to this group, whichever group --connect names\n\n"
    } else {
        ""
    };
    super::print(text.as_ref().replacen("Exit codes:", &format!("{group}{DEFAULTS}{HELP}"), 1));
}

/// The TLS and login flags, such as `--tls` and `--user`. No flag takes the password itself, because it would
/// be visible in the process list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Credentials {
    uses_tls: bool,
    files: TlsFiles,
    server_name: Option<String>,
    user: Option<String>,
    password_file: Option<PathBuf>,
    config: Option<PathBuf>,
    /// The names of the flags given on the command line. These take precedence over environment variables and
    /// configuration files.
    given: Vec<String>,
}

impl Credentials {
    pub(super) fn takes(flag: &str) -> bool {
        matches!(flag, "tls" | "tls-ca-cert-file" | "tls-cert-file" | "tls-key-file" | "tls-server-name")
            || matches!(flag, "user" | "password-file" | "config")
    }

    /// Records `flag` and reads its value, if it has one, from `parser`. `command` names the subcommand in
    /// error messages.
    pub(super) fn take(&mut self, command: &str, flag: &str, parser: &mut Parser) -> Result<(), Usage> {
        self.given.push(flag.into());
        self.set(flag, || parser.value().map_err(|error| Usage::refused(command, &error)))
    }

    /// Fills in the settings that were not given as flags, from environment variables and configuration files.
    /// If `has_address` is false, `nodes` holds the default addresses and may be replaced too.
    pub(super) fn complete(&mut self, nodes: &mut Vec<String>, has_address: bool) -> Result<(), Usage> {
        let defaults = (!has_address).then_some(&nodes[..]);
        for (flag, value, place) in super::defaults::find(self.config.clone(), defaults, self.uses_tls)? {
            let done = match flag {
                "connect" if has_address => Ok(()),
                "connect" => address::connect(flag, &value.to_string_lossy()).map(|all| *nodes = all),
                _ if self.given.iter().any(|it| it == flag) => Ok(()),
                _ => self.set(flag, || Ok(value)),
            };
            done.map_err(|Usage(why)| Usage(format!("{place}: {}", why.trim_start_matches('-'))))?;
        }
        Ok(())
    }

    fn set(
        &mut self,
        flag: &str,
        value: impl FnOnce() -> Result<std::ffi::OsString, Usage>,
    ) -> Result<(), Usage> {
        self.uses_tls |= flag.starts_with("tls");
        match flag {
            "config" => self.config = Some(flags::file(flag, value()?)?),
            "tls-ca-cert-file" => self.files.ca = Some(flags::file(flag, value()?)?),
            "tls-cert-file" => self.files.certificate = Some(flags::file(flag, value()?)?),
            "tls-key-file" => self.files.key = Some(flags::file(flag, value()?)?),
            "tls-server-name" => self.server_name = Some(flags::text(flag, value()?)?),
            "user" => self.user = Some(flags::text(flag, value()?)?),
            "password-file" => self.password_file = Some(flags::file(flag, value()?)?),
            _ => {}
        }
        Ok(())
    }

    /// Builds a connector with these TLS and login settings. Reads the certificate, key and password files.
    pub(super) fn connector(&self) -> Result<Connector, Usage> {
        let connector = match self.uses_tls {
            true => Connector::tls(&self.files, self.server_name.as_deref())
                .map_err(|error| Usage(error.to_string()))?,
            false => Connector::default(),
        };
        let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
        let password = match &self.password_file {
            Some(file) => Some(password_in(file)?.into()),
            None => variable("QUORATE_PASSWORD"),
        };
        match (self.user.clone().or_else(|| variable("QUORATE_USER")?.into_string().ok()), password) {
            (user, Some(password)) => {
                Ok(connector.with_login(user.as_deref().unwrap_or("default"), password.as_encoded_bytes()))
            }
            (Some(_), None) => {
                Err(Usage::flag("user", "needs a password: set QUORATE_PASSWORD, or give --password-file"))
            }
            (None, None) => Ok(connector),
        }
    }
}

/// Reads a password from `file`, without trailing newlines.
///
/// An empty password or surrounding whitespace causes only a warning: a `nopass` user accepts any password, and
/// the whitespace may be part of the password.
fn password_in(file: &std::path::Path) -> Result<String, Usage> {
    let text = text::read(file).map_err(|why| Usage::flag("password-file", why))?;
    let password = text.trim_end_matches('\n');
    if password.is_empty() || password != password.trim() {
        let flaw = if password.is_empty() {
            "is empty"
        } else {
            "begins or ends with white space, which is sent too"
        };
        super::complain(format_args!("warning: the password in {} {flaw}", file.display()));
    }
    Ok(password.into())
}

/// The flags that say which nodes a command connects to, with which credentials and timeout.
#[derive(Debug, Clone)]
pub(super) struct ConnectFlags {
    /// The client addresses of the nodes to connect to.
    pub(super) connect: Vec<String>,
    pub(super) timeout: Duration,
    pub(super) credentials: Credentials,
    /// The largest allowed timeout, in milliseconds.
    max_ms: u64,
    /// Whether `--connect` was given on the command line.
    pub(super) has_address: bool,
    /// The shard group selected with `--group`.
    pub(super) group: Option<u64>,
}

impl super::arguments::Group for ConnectFlags {
    fn has(&self, flag: &str) -> bool {
        Self::takes(flag)
    }

    fn parse(&mut self, command: &str, flag: &str, parser: &mut Parser) -> Result<(), Usage> {
        self.take(command, flag, parser)
    }

    fn finish(&mut self) -> Result<(), Usage> {
        self.complete()
    }
}

impl ConnectFlags {
    /// Creates the flags with the subcommand's default addresses and timeout. `max_ms` is the largest accepted
    /// `--timeout-ms`.
    pub(super) fn new(connect: &[&str], timeout: Duration, max_ms: u64) -> Self {
        let connect = connect.iter().map(|&address| address.to_owned()).collect();
        Self {
            connect,
            timeout,
            credentials: Credentials::default(),
            max_ms,
            has_address: false,
            group: None,
        }
    }

    pub(super) fn takes(flag: &str) -> bool {
        matches!(flag, "connect" | "timeout-ms" | "group") || Credentials::takes(flag)
    }

    /// Records `flag` and reads its value, if it has one, from `parser`. `command` names the subcommand in
    /// error messages.
    pub(super) fn take(&mut self, command: &str, flag: &str, parser: &mut Parser) -> Result<(), Usage> {
        let mut value = || parser.value().map_err(|error| Usage::refused(command, &error));
        self.has_address |= flag == "connect";
        match flag {
            "connect" => self.connect = address::connect(flag, &flags::text(flag, value()?)?)?,
            "group" => self.group = Some(flags::number(flag, &value()?, 0..=u16::MAX.into())?),
            "timeout-ms" => {
                self.timeout = Duration::from_millis(flags::number(flag, &value()?, 1..=self.max_ms)?)
            }
            _ => self.credentials.take(command, flag, parser)?,
        }
        Ok(())
    }

    /// Fills in defaults for the flags that were not given, and resolves `--group` to the addresses of that
    /// group's nodes. Call this after parsing the last flag.
    pub(super) fn complete(&mut self) -> Result<(), Usage> {
        self.credentials.complete(&mut self.connect, self.has_address)?;
        if let Some(id) = self.group {
            let info = self.first_info(self.timeout)?.unwrap_or_default();
            // Keep the given addresses if they lead to a restored copy of the group, because the copy's shard
            // table still lists the addresses of the original nodes.
            if info.number("shard_group") == Some(id) && info.is_outside_its_cluster() {
                return Ok(());
            }
            let group = info.groups().into_iter().find(|it| it.id == id);
            self.connect = group
                .ok_or_else(|| {
                    Usage::flag("group", "no node of --connect knows it; see 'quorate shard status'")
                })?
                .nodes;
        }
        Ok(())
    }

    /// Returns a copy of these flags that connects to the addresses in `connect`.
    pub(super) fn at(&self, connect: Vec<String>) -> Self {
        Self { connect, ..self.clone() }
    }

    /// Returns the shard groups known to the first node that answers. The list is empty if the cluster is not
    /// sharded.
    pub(super) fn groups(&self) -> Result<Vec<GroupInfo>, Usage> {
        Ok(self.first_info(self.timeout)?.map(|it| it.groups()).unwrap_or_default())
    }

    /// Returns the shard groups that a cluster-wide command must visit. The list is empty if `--group` selects
    /// a single group, or if the connected cluster is not an active group of a sharded cluster.
    pub(super) fn concerned_groups(&self) -> Result<Vec<GroupInfo>, Usage> {
        self.concerned_groups_within(self.timeout.min(Duration::from_secs(2)))
    }

    /// Like [`concerned_groups`](Self::concerned_groups), but waits for an answer as long as `patience`. A command
    /// needs this if mistaking a slow group for a whole cluster would do harm.
    pub(super) fn concerned_groups_within(&self, patience: Duration) -> Result<Vec<GroupInfo>, Usage> {
        let info = if self.group.is_some() { None } else { self.first_info(patience)? };
        Ok(info.filter(|it| !it.is_outside_its_cluster()).map(|it| it.groups()).unwrap_or_default())
    }

    /// Returns the INFO of the first node that has data and answers within `patience`.
    fn first_info(&self, patience: Duration) -> Result<Option<NodeInfo>, Usage> {
        let connector = self.credentials.connector()?;
        let mut infos =
            Crawl::new(&connector, &self.connect, patience).filter_map(|it| Some(it.answer.ok()?.0));
        Ok(infos.find(|it| it.number("applied_index").is_some()))
    }

    /// Creates a cluster client with these addresses, credentials and timeout.
    pub(super) fn client(&self) -> Result<Client, Failure> {
        let client = Client::new(self.connect.clone(), self.timeout);
        let client = client.map_err(|error| Failure::Failed { code: NOT_DONE, text: error.to_string() })?;
        Ok(client.with_connector(self.credentials.connector()?))
    }
}
