//! Finds defaults for the connection flags, so that an operator does not have to repeat them for every command.
//!
//! The values come from environment variables, from a client configuration file, or from the settings of the
//! node that runs on this machine.

use std::cell::OnceCell;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use quorate::raft::NodeId;

use crate::address;
use crate::flags::Usage;
use crate::settings::sources::{self, Sources};
use crate::tls::{AuthClients, Side};

/// The flags that can also be set by an environment variable or a configuration file.
const FLAGS: [&str; 7] = [
    "connect",
    "tls-ca-cert-file",
    "tls-cert-file",
    "tls-key-file",
    "tls-server-name",
    "user",
    "password-file",
];

/// A default that was found: the flag's name, its value, and its origin for error messages.
pub(super) type Found = (&'static str, OsString, String);

fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

/// Collects default values for the connection flags. Later entries of the result override earlier entries.
///
/// `file` is the value of `--config`. `defaults` holds the command's default addresses, or `None` if
/// `--connect` was given. Configuration files at the standard paths are read only if the user has named no
/// address, so that their password is never sent to a different cluster.
pub(super) fn find(
    file: Option<PathBuf>,
    defaults: Option<&[String]>,
    has_tls: bool,
) -> Result<Vec<Found>, Usage> {
    let looks_around = defaults.is_some() && variable("QUORATE_CONNECT").is_none();
    let defaults = Defaults::new(defaults.unwrap_or_default());
    let own = variable("HOME").map(|home| Path::new(&home).join(".config/quorate/client.toml"));
    let usual = first_readable(own, "/etc/quorate/client.toml").filter(|_| looks_around);
    let mut all = match file.or(variable("QUORATE_CLIENT_CONFIG").map(Into::into)).or(usual) {
        Some(path) => of_file(&path)?,
        None if looks_around => of_this_machine(&defaults, has_tls),
        None => Vec::new(),
    };
    if looks_around && all.iter().all(|(flag, ..)| *flag != "connect") {
        let table = fs::read_to_string("/proc/net/tcp").unwrap_or_default();
        let at = listener(&table).filter(|_| !defaults.answer());
        all.extend(at.map(|at| ("connect", at.to_string().into(), "this machine".into())));
    }
    all.retain(|(flag, ..)| *flag != "password-file" || variable("QUORATE_PASSWORD").is_none());
    all.extend(FLAGS.into_iter().filter_map(|flag| {
        // Insert `CLIENT_` into these names, because variables such as QUORATE_TLS_CERT_FILE configure a node,
        // not a client.
        let name =
            sources::variable(&if flag.contains('-') { format!("client-{flag}") } else { flag.into() });
        Some((flag, variable(&name)?, name))
    }));
    Ok(all)
}

fn first_readable(first: Option<PathBuf>, second: &str) -> Option<PathBuf> {
    first.into_iter().chain([second.into()]).find(|path| fs::File::open(path).is_ok())
}

/// The addresses that a command connects to if the user gives none.
struct Defaults {
    nodes: Vec<SocketAddr>,
    answer: OnceCell<bool>,
}

impl Defaults {
    fn new(nodes: &[String]) -> Self {
        Self { nodes: nodes.iter().flat_map(|it| it.parse()).collect(), answer: OnceCell::new() }
    }

    /// Returns whether any default address accepts a TCP connection. The result is cached.
    fn answer(&self) -> bool {
        let answers = |at| TcpStream::connect_timeout(at, Duration::from_millis(200)).is_ok();
        *self.answer.get_or_init(|| self.nodes.iter().any(answers))
    }

    fn lead_to(&self, listener: &str) -> bool {
        listener.to_socket_addrs().into_iter().flatten().any(|at| {
            self.nodes.iter().any(|it| *it == at || it.port() == at.port() && at.ip().is_unspecified())
        })
    }
}

/// Derives connection flags from the configuration file of the node on this machine.
///
/// Scripts rely on the default addresses, so the file is used only if those would fail: none of them answers,
/// or the node there requires TLS and no TLS flag was given.
fn of_this_machine(defaults: &Defaults, has_tls: bool) -> Vec<Found> {
    let demands_tls = |node: &Node| node.tls_at.as_ref().is_some_and(|at| defaults.lead_to(at));
    let path = first_readable(variable("QUORATE_CONFIG").map(Into::into), "/etc/quorate/quorate.toml");
    match path.map(|path| of_node(&path)) {
        Some(Ok(node)) if !has_tls && demands_tls(&node) || !defaults.answer() => node.flags,
        Some(Err(Usage(why))) if !defaults.answer() => {
            super::complain(format_args!("{why}; going on without these settings"));
            Vec::new()
        }
        _ => Vec::new(),
    }
}

fn of_file(path: &Path) -> Result<Vec<Found>, Usage> {
    let lines = sources::lines(path)?;
    let is_of_node = |name: &str| !FLAGS.contains(&name) && crate::settings::find(name).is_some();
    if lines.iter().any(|(name, ..)| is_of_node(name)) {
        return of_node(path).map(|node| node.flags);
    }
    let take = |(name, value, place): (String, String, String)| match FLAGS
        .into_iter()
        .find(|flag| *flag == name)
    {
        Some(flag) if flag.ends_with("-file") => Ok((flag, sources::beside(path, value), place)),
        Some(flag) => Ok((flag, value.into(), place)),
        None => Err(Usage(format!("{place}: a client's file has no '{name}', only {}", FLAGS.join(", ")))),
    };
    lines.into_iter().map(take).collect()
}

/// The connection settings derived from a node's configuration file.
struct Node {
    /// The flags for connecting to the node, with the addresses of the other members as fallbacks.
    flags: Vec<Found>,
    /// The node's listening address for clients, if the node requires them to use TLS.
    tls_at: Option<String>,
}

fn of_node(path: &Path) -> Result<Node, Usage> {
    let chosen = Sources { config: Some(path.into()), given: Vec::new() }.gather()?;
    let mut members =
        chosen.cluster.map(|it| address::cluster("cluster", &it)).transpose()?.unwrap_or_default();
    let own = chosen.id.and_then(|id| members.remove(&NodeId(id))).map(|it| it.client);
    let listens_at = chosen.settings.listen_client.clone().or(own.clone());
    let own = own.or(chosen.settings.listen_client.filter(|it| address::reachable("", it).is_ok()));
    let nodes = own
        .into_iter()
        .chain(members.into_values().map(|it| it.client))
        .reduce(|all, it| format!("{all},{it}"));
    let (tls, mut all) = (chosen.settings.tls, vec![("connect", nodes.map(PathBuf::from))]);
    let tls_at = listens_at.filter(|_| tls.requires(Side::Clients));
    if tls.requires(Side::Clients) {
        all.push(("tls-ca-cert-file", tls.clients.ca.clone().or(tls.clients.certificate.clone())));
        if tls.auth_clients() == AuthClients::Yes {
            all.extend([("tls-cert-file", tls.clients.certificate), ("tls-key-file", tls.clients.key)]);
        }
    }
    let flags =
        all.into_iter().filter_map(|(flag, value)| Some((flag, value?.into(), path.display().to_string())));
    Ok(Node { flags: flags.collect(), tls_at })
}

/// Finds the local address that listens on the default client port, in `table`, the content of `/proc/net/tcp`.
/// Returns `None` unless there is exactly one such listener and 127.0.0.1 does not already reach it.
fn listener(table: &str) -> Option<SocketAddr> {
    const PORT: u16 = 7101;
    let hosts = table.lines().filter_map(|line| {
        let [_, local, _, "0A", ..] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        Some(Ipv4Addr::from(
            u32::from_str_radix(local.strip_suffix(&format!(":{PORT:04X}"))?, 16).ok()?.to_ne_bytes(),
        ))
    });
    let [host] = hosts.collect::<Vec<_>>()[..] else { return None };
    (host != Ipv4Addr::LOCALHOST && !host.is_unspecified()).then(|| (host, PORT).into())
}
