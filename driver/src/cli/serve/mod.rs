//! `quorate serve`: runs one node of a cluster.
//!
//! This file gathers the settings from flags, environment variables and a configuration file, validates them,
//! and runs the server until it stops. `reload.rs` reloads the settings on SIGHUP.

mod reload;

use std::ffi::OsString;
use std::io::{self, Write};
use std::panic::{self, AssertUnwindSafe};

use lexopt::{Arg, Parser};
use quorate::gateway::Service;
use quorate::internal::methods::*;
use quorate::node::{Fault, Node};
use quorate::raft::NodeId;
use quorate::storage::{FileName, Identity};

use self::reload::Reloader;
use super::{Failure, NOT_DONE};
use crate::address::{self, Site};
use crate::event_loop::End;
use crate::flags::Usage;
use crate::monitor::Notifier;
use crate::os::signals::{self, StopSignal};
use crate::os::stderr::Stderr;
use crate::server::{Checked, Prepared, ServerError, locate};
use crate::settings::sources::{Given, Sources, ignored_variables};
use crate::settings::{self, Chosen};

const COMMAND: &str = "serve";

const HELP: &str = "\
usage: quorate serve --id N --data-dir DIR --cluster-name NAME --cluster 1=PEER/CLIENT,… [FLAGS]

Runs one node of a cluster. The first start of a cluster needs all nodes of --cluster. Later, a
majority is enough. Prints 'ready id=… client=… peer=…' when the node accepts connections. The log
goes to standard error.

";

const MORE_HELP: &str = "  \
  --config FILE             read settings from lines such as 'max-clients = 100' (TOML)
  --check                   print each setting and where it came from, and do not start

Each setting can also be given as a variable, such as QUORATE_MAX_CLIENTS. Flags count more than
variables, and variables more than the file. SIGHUP reloads the settings from --max-clients on.
Certificates, keys and the aclfile are also reloaded when their files change.

Exit codes: 0 stopped by SIGTERM or SIGINT; 2 a flag or the data directory is invalid; 3 the disk
failed; 4 the cluster refuses this node; 5 an internal error; 6 the data needs a newer build.
";

const NO_NAME: &str = "--cluster-name is missing: add --cluster-name NAME, with a NAME that all nodes of this cluster \
    share and no other cluster has. A node that has run without a name also needs all members in --cluster, and \
    --learner yes if it has no vote";

/// The parsed and validated settings of `quorate serve`.
#[derive(Debug)]
pub(crate) struct Options {
    site: Site,
    chosen: Chosen,
    sources: Sources,
    exit_with_parent: bool,
    only_checks: bool,
}

pub(crate) fn run<S: Service>(parser: Parser) -> Result<(), Failure> {
    match parse(parser)? {
        Some(options) if options.only_checks => check::<S>(&options),
        Some(options) => serve::<S>(options),
        None => {
            super::print(format!("{HELP}{}{MORE_HELP}", settings::help()));
            Ok(())
        }
    }
}

/// Parses the command line, loads the settings and resolves host names. Returns `None` if the user asked for
/// help.
fn parse(mut parser: Parser) -> Result<Option<Options>, Usage> {
    let refused = |error: lexopt::Error| Usage::refused(COMMAND, &error);
    let (mut given, mut config, mut exit_with_parent) = (Vec::<Given>::new(), None, false);
    let mut only_checks = false;
    while let Some(argument) = parser.next().map_err(refused)? {
        let row = match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(None),
            Arg::Long("exit-with-parent") => {
                exit_with_parent = true;
                continue;
            }
            Arg::Long("check") => {
                only_checks = true;
                continue;
            }
            Arg::Long("config") => {
                config = Some(parser.value().map_err(refused)?);
                continue;
            }
            Arg::Long(name) => match settings::find(name) {
                Some(row) => row,
                None => return Err(refused(argument.unexpected())),
            },
            other => return Err(refused(other.unexpected())),
        };
        let value = if row.value.is_empty() { OsString::new() } else { parser.value().map_err(refused)? };
        given.push((row, value, format!("--{}", row.name)));
    }
    finish(Sources { config, given }, exit_with_parent, only_checks).map(Some)
}

/// Loads the settings from `sources`, checks that they are consistent, and builds the `Options`.
fn finish(sources: Sources, exit_with_parent: bool, only_checks: bool) -> Result<Options, Usage> {
    let chosen = sources.gather()?;
    let Chosen { id, data_dir, cluster, settings, id_is_of_host, .. } = chosen.clone();
    let missing = |flag| move || Usage::missing(COMMAND, flag);
    let id = NodeId(id.ok_or_else(missing("id"))?);
    let data_dir = data_dir.ok_or_else(missing("data-dir"))?;
    let members = address::cluster("cluster", &cluster.ok_or_else(missing("cluster"))?)?;
    let own = members.get(&id).cloned();
    if own.is_none() && !id_is_of_host {
        let ids = members.keys().map(|id| id.0.to_string()).collect::<Vec<_>>().join(", ");
        return Err(Usage::flag(
            "id",
            format_args!("{id} is not in --cluster, which has {ids}; add it there"),
        ));
    }
    let site = locate(id, data_dir, members, own, &settings)?;
    settings.check()?;
    if settings.cluster_name.is_none() {
        return Err(Usage(NO_NAME.into()));
    }
    Ok(Options { site, chosen, sources, exit_with_parent, only_checks })
}

/// Sets up signal handling and logging, and runs the node until it stops or halts.
fn serve<S: Service>(options: Options) -> Result<(), Failure> {
    let system = |error: io::Error| Failure::Failed { code: NOT_DONE, text: error.to_string() };
    let stop = StopSignal::install().map_err(system)?;
    if options.exit_with_parent {
        stop.watch_stdin().map_err(system)?;
    }
    let (stderr, writer) = Stderr::of_node(options.site.id.0).map_err(system)?;
    stderr.configure(options.chosen.settings.log_level, options.chosen.settings.log_format);
    let ended = drive::<S>(options, stop, &stderr).map_err(|failure| {
        let (code, mut text) = failure.into_parts();
        if stderr.is_json() {
            stderr.error(std::mem::take(&mut text));
        }
        Failure::Failed { code, text }
    });
    stderr.finish(writer);
    ended
}

/// Implements `--check`: validates the settings and the files that they name, then prints each setting with its
/// origin.
fn check<S: Service>(Options { site, chosen, .. }: &Options) -> Result<(), Failure> {
    Checked::new(site, &chosen.settings, S::commands())?;
    let identity = std::fs::read(site.directory.join(FileName::Identity.to_string())).unwrap_or_default();
    if let Some(identity) = Identity::from_bytes(&identity.into()) {
        let config = chosen.settings.node(site, 0, identity.disk);
        let refusal = |why| Usage::flag("data-dir", format!("{}: {why}", site.directory.display()));
        config.storage().check(&identity).map_err(refusal)?;
    }
    ignored_variables()
        .chain(site.hidden_by_name())
        .for_each(|text| super::complain(super::printable(&format!("warning: {text}"))));
    for row in settings::ROWS {
        let value = match row.name {
            "listen-client" => site.listen_client.to_string(),
            "listen-peer" => site.listen_peer.to_string(),
            _ => chosen.value(row).unwrap_or("none".into()),
        };
        let origin = chosen.given.get(row.name).map_or("default", |(_, origin)| origin);
        super::say(super::printable(&format!("{:24} {value:16} ({origin})", row.name)));
    }
    Ok(())
}

fn drive<S: Service>(options: Options, stop: StopSignal, stderr: &Stderr) -> Result<(), Failure> {
    let Options { ref site, chosen, sources, .. } = options;
    let prepared = Prepared::new(site.clone(), &chosen.settings, S::commands())?;
    stderr.note(format_args!("quorate {}", super::build()));
    ignored_variables().chain(site.hidden_by_name()).for_each(|text| stderr.warn(text));
    let notifier = Notifier::of_environment().map_err(|error| Usage(format!("NOTIFY_SOCKET: {error}")))?;
    let mut server =
        prepared.open::<S>(&chosen.settings, Box::new(Node::new), stop, stderr.clone(), notifier.clone())?;
    let mut reloader = Reloader {
        sources,
        first: chosen.clone(),
        last: chosen,
        commands: S::commands(),
        tls_reloader: server.tls_reloader(),
        acl_reloader: server.acl_reloader(),
        mailbox: server.mailbox(),
        notifier: notifier.clone(),
        stderr: stderr.clone(),
    };
    signals::on_hangup(move || reloader.run()).map_err(ServerError::System)?;
    // Report readiness without waiting for a leader. Otherwise the first of three nodes to start would never
    // become ready.
    let ready = || {
        announce(site);
        notifier.send("READY=1");
    };
    // The panic hook has run before the index of the entry was added to the message.
    let end = panic::catch_unwind(AssertUnwindSafe(|| server.run(ready))).unwrap_or_else(|cause| {
        _ = writeln!(
            std::io::stderr(),
            "the node has panicked: {}",
            quorate_files::internal::panic_message(&*cause)
        );
        panic::resume_unwind(cause)
    });
    match end.map_err(ServerError::from)? {
        End::Stopped => {
            stderr.note("stopped");
            Ok(())
        }
        End::Halted(fault) => Err(Failure::Failed { code: fault.exit_code(), text: halted(&fault, site) }),
    }
}

/// Formats the reason why the node halted. A storage fault names only a file, so this adds the data directory.
fn halted(fault: &Fault, site: &Site) -> String {
    match fault {
        Fault::Directory(_) | Fault::Disk(_) => {
            format!("data directory {}: {fault}", site.directory.display())
        }
        _ => fault.to_string(),
    }
}

fn announce(site: &Site) {
    let Site { id, listen_client: client, listen_peer: peer, .. } = site;
    let mut stdout = io::stdout().lock();
    // Ignore write errors: a parent process that has closed our standard output is not waiting for this line.
    let _ = writeln!(stdout, "ready id={id} client={client} peer={peer}").and_then(|()| stdout.flush());
}

#[cfg(test)]
mod tests {
    use super::*;

    use quorate::{node, raft::DiskId};

    fn node(options: &Options) -> node::Config {
        options.chosen.settings.node(&options.site, 1, DiskId(2))
    }

    const CLUSTER: &str = "1=127.0.0.1:7201/127.0.0.1:7101,2=127.0.0.1:7202/127.0.0.1:7102";

    fn parsed(line: &str) -> Result<Option<Options>, Usage> {
        let line = line.replace("CLUSTER", &format!("{CLUSTER} --cluster-name shop"));
        parse(Parser::from_args(line.split(' ')))
    }

    #[test]
    fn listen_addresses_default_to_the_addresses_in_the_cluster_flag() {
        let options = parsed("--id 2 --data-dir d --cluster CLUSTER").unwrap().unwrap();
        assert_eq!(options.site.listen_client.to_string(), "127.0.0.1:7102");
        assert_eq!(options.site.listen_peer.to_string(), "127.0.0.1:7202");
        let line =
            "--id 2 --data-dir d --cluster CLUSTER --listen-client 127.0.0.1:9 --snapshot-log-bytes none";
        let options = parsed(line).unwrap().unwrap();
        assert_eq!(options.site.listen_client.to_string(), "127.0.0.1:9");
        assert_eq!(options.chosen.settings.snapshot_log_bytes, None);
    }

    #[test]
    fn start_without_a_name_says_what_to_add() {
        let refused = parsed("--id 1 --data-dir d --cluster 1=127.0.0.1:7201/127.0.0.1:7101").unwrap_err();
        assert!(refused.0.contains("add --cluster-name NAME"), "{}", refused.0);
    }

    #[test]
    fn serve_flags_produce_a_valid_raft_config_or_are_rejected() {
        let options =
            parsed("--id 1 --data-dir d --cluster CLUSTER --heartbeat-ms 10 --election-timeout-ms 100");
        let config = node(&options.unwrap().unwrap());
        assert_eq!(config.raft.validate(), Ok(()));
        assert_eq!(config.raft.election_timeout, 100_000);
        let soon = parsed("--id 1 --data-dir d --cluster CLUSTER --heartbeat-ms 1").unwrap().unwrap();
        assert_eq!(node(&soon).raft.validate(), Ok(()), "whatever the flag takes");
        let leased = parsed("--id 1 --data-dir d --cluster CLUSTER --lease-ms 149").unwrap().unwrap();
        let config = node(&leased);
        assert_eq!((config.raft.validate(), config.raft.lease), (Ok(()), Some(149_000)));
        let refused = parsed("--id 1 --data-dir d --cluster CLUSTER --lease-ms 150").unwrap_err();
        assert!(refused.0.starts_with("--lease-ms: 150 must be less than"), "{}", refused.0);
        let line =
            "--id 1 --data-dir d --cluster CLUSTER --snapshot-growth-percent 0 --trailing-log-bytes 1k";
        let config = node(&parsed(line).unwrap().unwrap());
        assert_eq!((config.snapshot_growth_percent, config.raft.trailing_bytes), (0, 1024));
        let refused = parsed("--id 1 --data-dir d --cluster CLUSTER --trailing-log-bytes 2g").unwrap_err();
        assert!(
            refused.0.starts_with("--trailing-log-bytes: '2g' is not a number of bytes"),
            "{}",
            refused.0
        );
    }
}
