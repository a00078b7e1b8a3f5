//! `quorate dev`: runs a local cluster for trying things out. Each node is a child process, and Ctrl-C stops
//! them all.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use lexopt::{Arg, Parser};
use quorate::gateway::Service;

use super::connect_flags::{ConnectFlags, Credentials};
use super::{Failure, NOT_DONE, say};
use crate::flags::{self, Usage};
use crate::os::interrupt::Interrupt;
use crate::os::temporary::TemporaryDirectory;
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::fleet::{Fleet, FleetError, Logs, free_base, local_places};
use crate::tools::node_info::NodeInfo;

const COMMAND: &str = "dev";

const HELP: &str = "\
usage: quorate dev [--nodes N] [--groups N] [--data-dir DIR] [--base-port PORT] [--redis-mode MODE]

Runs a local cluster of N nodes, each in its own process, until Ctrl-C.

  --nodes N         number of nodes (3)
  --groups N        run N such clusters, as the groups of one Redis Cluster
  --data-dir DIR    directory for their data, which the next start uses again. Without it, the data is
                    in a temporary directory and is removed at the end
  --base-port PORT  clients connect to PORT, PORT+1, …, browsers to PORT+200, …,
                    clients of Sentinels to PORT+300, …, nodes to PORT+100, … (7101, or the next free ones)
  --redis-mode MODE standalone: every node looks like one plain master; cluster: like a node of a
                    Redis Cluster (cluster)

Exit codes: 0 stopped; 2 a flag is invalid; 3 a node did not start, no leader was elected, or all nodes
have ended.
";

/// The timeout for all nodes to accept connections and elect a leader.
const START: Duration = Duration::from_secs(30);

/// The timeout for the nodes to stop.
const STOP: Duration = Duration::from_secs(5);

/// The interval between checks for node processes that have exited.
const LOOK: Duration = Duration::from_millis(200);

/// The interval between checks for a leader at startup. `ANSWER` is the timeout for each node's reply.
const LOOK_FOR_LEADER: Duration = Duration::from_millis(20);
const ANSWER: Duration = Duration::from_millis(500);

const FIRST_PORT: u16 = 7101;

struct Options {
    nodes: u64,
    groups: Option<u64>,
    data_dir: Option<PathBuf>,
    base_port: Option<u16>,
    /// The `serve` flags that are passed to every node.
    flags: Vec<String>,
}

pub(crate) fn run<S: Service>(parser: Parser) -> Result<(), Failure> {
    match parse(parser)? {
        Some(options) => dev::<S>(&options),
        None => {
            super::print(HELP);
            Ok(())
        }
    }
}

fn parse(mut parser: Parser) -> Result<Option<Options>, Usage> {
    let refused = |error: lexopt::Error| Usage::refused(COMMAND, &error);
    let mut options = Options {
        nodes: 3,
        groups: None,
        data_dir: None,
        base_port: None,
        flags: vec!["--segment-bytes=16MiB".into()],
    };
    while let Some(argument) = parser.next().map_err(refused)? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(None),
            Arg::Long("nodes") => {
                options.nodes = flags::number("nodes", &parser.value().map_err(refused)?, 1..=9)?;
            }
            Arg::Long("groups") => {
                options.groups = Some(flags::number("groups", &parser.value().map_err(refused)?, 1..=10)?)
            }
            Arg::Long("data-dir") => {
                let value = parser.value().map_err(refused)?;
                if value.is_empty() {
                    return Err(Usage::flag("data-dir", "names no directory"));
                }
                options.data_dir = Some(value.into());
            }
            Arg::Long("base-port") => {
                let port = flags::number("base-port", &parser.value().map_err(refused)?, 1..=65_400)?;
                options.base_port = u16::try_from(port).ok();
            }
            Arg::Long("redis-mode") => {
                let mode = flags::text("redis-mode", parser.value().map_err(refused)?)?;
                quorate::gateway::Options::default()
                    .set("redis-mode", &mode)
                    .map_err(|why| Usage::flag("redis-mode", why))?;
                options.flags.push(format!("--redis-mode={mode}"));
            }
            other => return Err(refused(other.unexpected())),
        }
    }
    if options.groups.is_some() && options.flags.iter().any(|it| it.ends_with("=standalone")) {
        return Err(Usage::flag("groups", "needs --redis-mode cluster"));
    }
    options.flags.extend(options.groups.map(|_| "--sharded=yes".into()));
    Ok(Some(options))
}

fn dev<S: Service>(options: &Options) -> Result<(), Failure> {
    let failed = |text: String| Failure::Failed { code: NOT_DONE, text };
    let (base, connector) = (base_port(options)?, Credentials::default().connector()?);
    let executable = std::env::current_exe().map_err(|e| failed(format!("cannot find this program: {e}")))?;
    // Install the signal handler before starting the first node, so that a signal also stops the nodes.
    let interrupt = Interrupt::watch().map_err(|e| failed(format!("cannot watch for signals: {e}")))?;
    let temporary = match &options.data_dir {
        Some(_) => None,
        None => Some(TemporaryDirectory::new("quorate-dev").map_err(|e| failed(e.to_string()))?),
    };
    let root = options.data_dir.as_deref().or(temporary.as_ref().map(TemporaryDirectory::path));
    let (root, mut fleets) = (root.unwrap_or(Path::new(".")), Vec::new());
    for group in 0..options.groups.unwrap_or(1) {
        let base = base + (group * options.nodes) as u16;
        let directory = options.groups.map_or(root.into(), |_| root.join(format!("group-{group}")));
        let mut fleet = Fleet::new(
            &executable,
            local_places(&directory, options.nodes, base),
            options.flags.clone(),
            Logs::Inherit,
        );
        let (ports, until) = (offer_ports(&mut fleet, base), Instant::now() + START);
        fleet.start_all(until).map_err(|e| failed(e.to_string()))?;
        match wait_for_leader(&mut fleet, &connector, &interrupt, until).map_err(|e| failed(e.to_string()))? {
            Some(_) if options.groups.is_some() => {
                say(format_args!("group {group} is up, with pages at {}:", ports[0].join(", ")));
                list(&fleet);
            }
            Some(leader) => explain::<S>(&fleet, leader, &ports, temporary.is_some()),
            None if interrupt.wait(Duration::ZERO) => {}
            None => return Err(failed(no_leader(options))),
        }
        fleets.push(fleet);
    }
    if options.groups.is_some() && !interrupt.wait(Duration::ZERO) {
        let flags = ConnectFlags::new(&[], START, 0);
        super::shard::create(&fleets.iter().map(|it| flags.at(it.clients())).collect::<Vec<_>>(), false)?;
        say(format_args!(
            "\nTalk to them in cluster mode:\n  redis-cli -c -p {base} set greeting hello\nCtrl-C stops all groups."
        ));
    }
    let mut alive: BTreeSet<_> =
        (0..fleets.len()).flat_map(|group| (1..=options.nodes).map(move |id| (group, id))).collect();
    while !interrupt.wait(LOOK) {
        alive.retain(|&(group, id)| {
            let fleet = &mut fleets[group];
            let Some(status) = fleet.ended(id) else { return true };
            let line = fleet.place(id).map(|place| shell_line(fleet, place)).unwrap_or_default();
            say(format_args!("\nnode {id} has ended ({status}); to start it again:\n  {line}"));
            false
        });
        if alive.is_empty() {
            return Err(failed("all nodes have ended".into()));
        }
    }
    say("\nstopping");
    fleets.iter_mut().for_each(|it| {
        it.stop_all(STOP);
    });
    Ok(())
}

/// Assigns each node an HTTP port for its status page and a Sentinel port, skipping ports that are in use.
/// Returns the HTTP addresses and the Sentinel addresses.
fn offer_ports(fleet: &mut Fleet, base: u16) -> [Vec<String>; 2] {
    let mut all = [Vec::new(), Vec::new()];
    for id in 1..=fleet.places().len() as u64 {
        let flags = [("http", 199), ("sentinel", 299)].into_iter().zip(&mut all).filter_map(
            |((kind, offset), offered)| {
                let at = format!("127.0.0.1:{}", u64::from(base) + offset + id);
                std::net::TcpListener::bind(&at).ok()?;
                offered.push(at.clone());
                Some(format!("--listen-{kind}={at}"))
            },
        );
        fleet.set_flags(id, flags.collect());
    }
    all
}

/// Chooses the first client port. With `--base-port`, fails unless all ports that the nodes need are free.
/// Otherwise returns the first free range from the default port on.
fn base_port(options: &Options) -> Result<u16, Usage> {
    let first = options.base_port.unwrap_or(FIRST_PORT);
    match free_base(options.nodes * options.groups.unwrap_or(1), first) {
        Some(base) if options.base_port.is_none_or(|asked| asked == base) => Ok(base),
        Some(base) => {
            Err(Usage::flag("base-port", format_args!("ports from {first} on are in use; {base} is free")))
        }
        None => {
            Err(Usage::flag("base-port", format_args!("no ports from {first} on are free; choose another")))
        }
    }
}

/// Waits until all nodes follow the same leader, so that any node can answer the user's first command
/// immediately. Returns the leader's id, or `None` on a timeout or a signal.
fn wait_for_leader(
    fleet: &mut Fleet,
    connector: &Connector,
    interrupt: &Interrupt,
    until: Instant,
) -> Result<Option<u64>, FleetError> {
    let places = fleet.places().to_vec();
    while Instant::now() < until && !interrupt.wait(LOOK_FOR_LEADER) {
        if let Some((id, status)) = places.iter().find_map(|p| Some((p.id, fleet.ended(p.id)?))) {
            return Err(FleetError::Ended(id, Some(status)));
        }
        let ask = |client: &String| {
            let until = Instant::now() + ANSWER;
            NodeInfo::ask(&mut BlockingConnection::connect_with(connector, client, until).ok()?, until).ok()
        };
        let infos: Vec<_> = places.iter().map_while(|place| ask(&place.client)).collect();
        if infos.len() == places.len()
            && let Some(leader) = agreed_leader(&infos)
        {
            return Ok(Some(leader));
        }
    }
    Ok(None)
}

/// Returns the leader's id if one node is the leader and all nodes, including that node, report it as their
/// leader.
fn agreed_leader(infos: &[NodeInfo]) -> Option<u64> {
    let leader = infos.iter().find(|info| info.leads())?.number("node_id")?;
    infos.iter().all(|info| info.leader() == Some(leader)).then_some(leader)
}

fn no_leader(options: &Options) -> String {
    let (nodes, seconds) = (options.nodes, START.as_secs());
    let cure = match &options.data_dir {
        Some(directory) => format!(
            "if the cluster in {} was created with other values of --nodes or --base-port, use the \
             same ones; if it has a password, set QUORATE_PASSWORD",
            directory.display()
        ),
        None => "the lines above say what each node waits for".into(),
    };
    format!("the {nodes} nodes do not all follow one leader after {seconds} s; {cure}")
}

fn explain<S: Service>(fleet: &Fleet, leader: u64, [pages, sentinels]: &[Vec<String>; 2], temporary: bool) {
    say(format_args!("{} nodes are up, and node {leader} leads:", fleet.places().len()));
    list(fleet);
    let clients = fleet.clients().join(",");
    let quorate = std::env::args().next().unwrap_or_else(|| "quorate".into());
    let port = fleet.places().first().and_then(|p| p.client.rsplit(':').next()).unwrap_or("7101");
    say(format_args!("\nTalk to any of them:"));
    if S::commands().find(b"set").is_some() && S::commands().find(b"get").is_some() {
        say(format_args!("  redis-cli -p {port} set greeting hello"));
        say(format_args!("  {quorate} get greeting --connect {clients}"));
    } else {
        let names: Vec<_> = S::commands().iter().map(|info| info.name).collect();
        say(format_args!("  redis-cli -p {port} COMMAND   (of this service: {})", names.join(", ")));
        say(format_args!(
            "  {quorate} call --connect {clients} COMMAND   ('{quorate} call --help' lists them)"
        ));
    }
    say(format_args!("  {quorate} status --connect {clients}"));
    if !sentinels.is_empty() {
        say(format_args!("\nSentinels for the master 'mymaster': {}", sentinels.join(",")));
    }
    if !pages.is_empty() {
        say(format_args!("\nWatch them in a browser, at any of:\n  http://{}/", pages.join("/  http://")));
    }
    say(format_args!("\nKill a node to see that nothing is lost. It is not restarted automatically."));
    let end = if temporary {
        "Ctrl-C stops the cluster and removes its data."
    } else {
        "Ctrl-C stops the cluster; its data stays."
    };
    say(end);
}

fn list(fleet: &Fleet) {
    for place in fleet.places() {
        let pid = fleet.pid(place.id).unwrap_or(0);
        say(format_args!(
            "  node {}  clients {}  process {pid}  data {}",
            place.id,
            place.client,
            place.directory.display()
        ));
    }
}

/// Returns the shell command with which the user can start a node manually.
fn shell_line(fleet: &Fleet, place: &crate::tools::fleet::Place) -> String {
    let command = fleet.command(place);
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(id: u64, role: &str, leader: u64) -> NodeInfo {
        NodeInfo::parse(&format!("node_id:{id}\r\nraft_role:{role}\r\nleader_id:{leader}\r\n"))
    }

    #[test]
    fn dev_cluster_is_ready_only_when_all_nodes_agree_on_the_leader() {
        let (leads, follows) = (info(2, "leader", 2), info(1, "follower", 2));
        let waits = info(3, "follower", 0);
        assert_eq!(agreed_leader(&[waits.clone(), waits.clone()]), None);
        assert_eq!(agreed_leader(&[leads.clone(), follows.clone(), waits]), None);
        assert_eq!(
            agreed_leader(&[follows.clone(), follows.clone()]),
            None,
            "it is named, and does not lead"
        );
        assert_eq!(agreed_leader(&[info(3, "follower", 3), leads.clone()]), None, "of another term");
        assert_eq!(agreed_leader(&[follows, leads.clone()]), Some(2));
        assert_eq!(agreed_leader(&[leads]), Some(2));
    }
}
