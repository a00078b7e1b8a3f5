//! The command line of the `quorate` program, and of any other service that is built on this crate.
//!
//! `run_for` dispatches the subcommands that every service has. Each subcommand parses its own flags and
//! returns a `Failure` if it fails, which `exit_code` turns into a message and an exit code.
//!
//! Subcommands:
//!
//! * `serve/` runs one node, `init.rs` founds a cluster of such nodes, and `dev.rs` runs a local cluster.
//! * `status.rs` shows the state of each node, and `health.rs` tests whether writes commit.
//! * `scrub.rs` makes the nodes verify their files.
//! * `member/` changes the members, the leader and the cluster version.
//! * `config.rs` shows and sets `maxmemory` and the eviction policy.
//! * `snapshot/` saves, checks and restores backups. `recover.rs` builds a new cluster from one node's
//!   directory.
//! * `shard/` manages the groups of a sharded cluster.
//! * `call/` sends any command, and prints the reply.
//! * `store/` has the subcommands that only the key-value store has (feature `cli`).
//!
//! Shared code:
//!
//! * The crate `quorate-cli` has the parser of operands and long flags, the failures and the output.
//! * `connect_flags.rs` has the flags for addresses, TLS and login. `defaults.rs` finds their values in
//!   environment variables and configuration files.
//! * `nodes.rs` retries a long task on one node after another.
//! * `clusters.rs` detects nodes that belong to different clusters.
//!
//! Exit codes: 0 done; 1 the key does not exist; 2 a flag, an address or the data directory is invalid; 3 a
//! disk failed, or a request was not done; 4 the cluster refuses this node, or it is unknown whether a request
//! was done; 5 an internal error; 6 the data needs a newer build.

mod call;
mod clusters;
mod config;
mod connect_flags;
mod defaults;
mod dev;
mod health;
mod init;
mod member;
mod nodes;
mod recover;
mod scrub;
mod serve;
mod shard;
mod snapshot;
mod status;
#[cfg(feature = "cli")]
pub(crate) mod store;

use std::process::ExitCode;

use lexopt::Parser;
use quorate::gateway::Service;
use quorate::internal::methods::*;
use quorate_cli::internal::arguments;
use quorate_cli::internal::shell::{self, complain, named, printable};
pub(crate) use quorate_cli::internal::shell::{Failure, NOT_DONE, NOT_KNOWN, print, say};

#[cfg(feature = "cli")]
pub use store::run;

use crate::flags::Usage;
use crate::server::ServerError;

/// The exit code when the requested key does not exist.
#[cfg(feature = "cli")]
pub(crate) const NO_SUCH_KEY: u8 = 1;

const HELP: &str = "\
usage: quorate COMMAND [FLAGS]

Try it on this machine:
  dev       run a local cluster until Ctrl-C
  call      send a command to the cluster

Run and watch a cluster:
  serve     run one node of a cluster
  init      found a new cluster, once
  status    show the state of each node
  health    test whether the cluster accepts writes
  scrub     verify the files of all nodes, and replace damaged ones

Change a cluster:
  member    add, promote, replace or remove a node
  transfer  make another node the leader
  upgrade   enable the features of a new build after all nodes have it
  config    show or set maxmemory and the eviction policy

Back up and recover:
  snapshot  save, check or restore a backup
  recover   rebuild a cluster from one node's directory, or undo recent writes

About this program:
  help      show this text
  version   show the version

'quorate COMMAND --help' explains each command. Clients can be of any kind that speaks to Redis.
";

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        match error {
            ServerError::Setting(text) => Self::Usage(Usage(text)),
            ServerError::Halted(fault) => Self::Failed { code: fault.exit_code(), text: fault.to_string() },
            system => Self::Failed { code: NOT_DONE, text: system.to_string() },
        }
    }
}

/// Runs the complete command line, from `dev` to `recover`, for the service `S`. Call this from the `main`
/// function of your program.
///
/// ```no_run
/// use quorate_driver::{App, Command};
///
/// #[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
/// struct Counter(i64);
///
/// impl App for Counter {
///     const COMMANDS: &'static [Command<Self>] = &[Command::write("COUNT", 1, |counter: &mut Self, _| {
///         counter.0 += 1;
///         Ok(counter.0.into())
///     })];
/// }
///
/// fn main() -> std::process::ExitCode {
///     quorate_driver::main::<Counter>()
/// }
/// ```
pub fn main<S: Service>() -> ExitCode {
    let mut arguments = std::env::args_os();
    shell::name_program(&arguments.next().unwrap_or_default());
    let Some(command) = arguments.next() else {
        complain(named(HELP.trim_end()));
        return 2.into();
    };
    let parser = Parser::from_args(arguments);
    let done = match &*command.to_string_lossy() {
        "help" | "--help" | "-h" => {
            print(HELP);
            Ok(())
        }
        command => run_for::<S>(command, parser),
    };
    exit_code(done).into()
}

/// Runs `command`, which must be one of the subcommands that every service has.
fn run_for<S: Service>(command: &str, parser: Parser) -> Result<(), Failure> {
    match command {
        "serve" => serve::run::<S>(parser),
        "init" => init::run(parser),
        "dev" => dev::run::<S>(parser),
        "call" => call::run::<S>(parser),
        "status" => status::run(parser),
        "shard" => shard::run(parser),
        "health" => health::run(parser),
        "scrub" => scrub::run(parser),
        "member" => member::run(member::Verb::Member, parser),
        "transfer" => member::run(member::Verb::Transfer, parser),
        "upgrade" => member::run(member::Verb::Upgrade, parser),
        "config" => config::run(parser),
        "snapshot" => snapshot::run::<S>(parser, snapshot::restore_and_summarize::<S::Machine>),
        "recover" => recover::run::<S>(parser),
        "version" | "--version" | "-V" => {
            say(named(&format!("quorate {}", build())));
            Ok(())
        }
        _ => Err(Failure::Usage(Usage(format!("there is no command '{command}'; see 'quorate help'")))),
    }
}

/// Returns the release version of this program, followed by the commit it was built from if that is known.
pub(crate) fn build() -> String {
    match env!("QUORATE_COMMIT") {
        "" => env!("CARGO_PKG_VERSION").to_owned(),
        commit => format!("{} ({commit})", env!("CARGO_PKG_VERSION")),
    }
}

/// Converts the result of a subcommand into an exit code, and prints its error message, if any, to standard error.
fn exit_code(done: Result<(), Failure>) -> u8 {
    shell::exit_code(done.map_err(advise_on_tls))
}

/// Names the flags to use if the server accepts only TLS.
fn advise_on_tls(failure: Failure) -> Failure {
    match failure {
        Failure::Failed { code, text } if text.contains(crate::tools::server_error::TLS_ONLY) => {
            let text = format!("{text}; give --tls-ca-cert-file, or a --config FILE that has it");
            Failure::Failed { code, text }
        }
        other => other,
    }
}
