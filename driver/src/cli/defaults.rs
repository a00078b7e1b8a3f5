//! Where a command finds what its flags do not say about connecting: in variables, in a file, or at this machine's node.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::{env, fs};

use quorate::raft::NodeId;

use crate::address;
use crate::flags::Usage;
use crate::settings::sources::{self, Sources};
use crate::tls::{AuthClients, Side};

/// The flags that a variable or a file can give.
const FLAGS: [&str; 7] = [
    "connect",
    "tls-ca-cert-file",
    "tls-cert-file",
    "tls-key-file",
    "tls-server-name",
    "user",
    "password-file",
];

/// A flag, its value, and where that is from.
pub(super) type Found = (&'static str, OsString, String);

fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

/// Later values count more. A file that nobody has named is read only if nobody has named a node either, so that its
/// password goes to no other cluster.
pub(super) fn find(file: Option<PathBuf>, has_address: bool) -> Result<Vec<Found>, Usage> {
    let looks_around = !has_address && variable("QUORATE_CONNECT").is_none();
    let own = variable("HOME").map(|home| Path::new(&home).join(".config/quorate/client.toml"));
    let usual = [
        own,
        Some("/etc/quorate/client.toml".into()),
        variable("QUORATE_CONFIG").map(Into::into),
        Some("/etc/quorate/quorate.toml".into()),
    ];
    let usual = usual.into_iter().flatten().find(|path| looks_around && fs::File::open(path).is_ok());
    let mut all = match file.or(variable("QUORATE_CLIENT_CONFIG").map(Into::into)).or(usual) {
        Some(path) => of_file(&path)?,
        None => Vec::new(),
    };
    if looks_around && all.iter().all(|(flag, ..)| *flag != "connect") {
        let table = fs::read_to_string("/proc/net/tcp").unwrap_or_default();
        all.extend(listener(&table).map(|at| ("connect", at.to_string().into(), "this machine".into())));
    }
    all.retain(|(flag, ..)| *flag != "password-file" || variable("QUORATE_PASSWORD").is_none());
    all.extend(FLAGS.into_iter().filter_map(|flag| {
        // QUORATE_TLS_CERT_FILE and its relatives are settings of a node.
        let name =
            sources::variable(&if flag.contains('-') { format!("client-{flag}") } else { flag.into() });
        Some((flag, variable(&name)?, name))
    }));
    Ok(all)
}

fn of_file(path: &Path) -> Result<Vec<Found>, Usage> {
    let lines = sources::lines(path)?;
    let is_of_node = |name: &str| !FLAGS.contains(&name) && crate::settings::find(name).is_some();
    if lines.iter().any(|(name, ..)| is_of_node(name)) {
        return of_node(path);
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

/// How to reach the node that has these settings, or else the others that they name.
fn of_node(path: &Path) -> Result<Vec<Found>, Usage> {
    let chosen = Sources { config: Some(path.into()), given: Vec::new() }.gather()?;
    let mut members = chosen
        .cluster
        .or(chosen.join)
        .map(|it| address::cluster("cluster", &it))
        .transpose()?
        .unwrap_or_default();
    let own = chosen.id.and_then(|id| members.remove(&NodeId(id))).map(|it| it.client);
    let own = own.or(chosen.settings.listen_client.filter(|it| address::reachable("", it).is_ok()));
    let nodes = own
        .into_iter()
        .chain(members.into_values().map(|it| it.client))
        .reduce(|all, it| format!("{all},{it}"));
    let (tls, mut all) = (chosen.settings.tls, vec![("connect", nodes.map(PathBuf::from))]);
    if tls.requires(Side::Clients) {
        all.push(("tls-ca-cert-file", tls.clients.ca.clone().or(tls.clients.certificate.clone())));
        if tls.auth_clients() == AuthClients::Yes {
            all.extend([("tls-cert-file", tls.clients.certificate), ("tls-key-file", tls.clients.key)]);
        }
    }
    Ok(all
        .into_iter()
        .filter_map(|(flag, value)| Some((flag, value?.into(), path.display().to_string())))
        .collect())
}

/// Where this machine listens on the usual port, by Linux's table of sockets, unless 127.0.0.1 leads there.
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
