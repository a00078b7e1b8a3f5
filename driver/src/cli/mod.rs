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
//! * `arguments.rs` parses operands and long flags.
//! * `connect_flags.rs` has the flags for addresses, TLS and login. `defaults.rs` finds their values in
//!   environment variables and configuration files.
//! * `nodes.rs` retries a long task on one node after another.
//! * `clusters.rs` detects nodes that belong to different clusters.
//!
//! Exit codes: 0 done; 1 the key does not exist; 2 a flag, an address or the data directory is invalid; 3 a
//! disk failed, or a request was not done; 4 the cluster refuses this node, or it is unknown whether a request
//! was done; 5 an internal error; 6 the data needs a newer build.

mod arguments;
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

use std::borrow::Cow;
use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::OnceLock;

use lexopt::Parser;
use quorate::gateway::Service;
use quorate::internal::methods::*;

#[cfg(feature = "cli")]
pub use store::run;

use crate::flags::Usage;
use crate::server::ServerError;

/// The exit code when the requested key does not exist.
#[cfg(feature = "cli")]
pub(crate) const NO_SUCH_KEY: u8 = 1;

/// The exit code when a request certainly did not take effect, or the cluster did not answer.
pub(crate) const NOT_DONE: u8 = 3;

/// The exit code when it is unknown whether a request took effect.
pub(crate) const NOT_KNOWN: u8 = 4;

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

/// The error with which a subcommand fails.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The command line is invalid: exit code 2.
    Usage(Usage),
    /// Any other failure, with its exit code.
    Failed {
        /// The exit code.
        code: u8,
        /// The error message for the user. Empty if there is nothing to print.
        text: String,
    },
}

impl Failure {
    fn not_done(text: impl Display) -> Self {
        Self::Failed { code: NOT_DONE, text: text.to_string() }
    }

    /// Returns the exit code and the error message. If the server accepts only TLS, the message also names the
    /// flags to use.
    fn into_parts(self) -> (u8, String) {
        match self {
            Self::Usage(Usage(text)) => (2, text),
            Self::Failed { code, text } if text.contains(crate::tools::server_error::TLS_ONLY) => {
                (code, format!("{text}; give --tls-ca-cert-file, or a --config FILE that has it"))
            }
            Self::Failed { code, text } => (code, text),
        }
    }
}

impl From<Usage> for Failure {
    fn from(usage: Usage) -> Self {
        Self::Usage(usage)
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        match error {
            ServerError::Setting(text) => Self::Usage(Usage(text)),
            ServerError::Halted(fault) => Self::Failed { code: fault.exit_code(), text: fault.to_string() },
            system => Self::Failed { code: NOT_DONE, text: system.to_string() },
        }
    }
}

/// The name of this program, if it is not `quorate`.
static NAME: OnceLock<String> = OnceLock::new();

/// Replaces `quorate` in a help text or message with the name of this program, so that a custom service shows
/// its own name.
fn named(text: &str) -> Cow<'_, str> {
    match NAME.get() {
        Some(name) => text.replace("quorate ", &format!("{name} ")).into(),
        None => text.into(),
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
    let program = arguments.next().unwrap_or_default();
    let name = Path::new(&program).file_name().map(|name| name.to_string_lossy().into_owned());
    let _ = NAME.set(name.filter(|name| !name.is_empty()).unwrap_or_else(|| "service".into()));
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

/// Converts the result of a subcommand into an exit code, and prints its error message, if any, to standard
/// error.
fn exit_code(done: Result<(), Failure>) -> u8 {
    let complain =
        |text: &str| complain(named(&format!("quorate: {text}")).replacen("quorate:", &own_name(), 1));
    match done {
        Ok(()) => 0,
        Err(failure) => {
            let (code, text) = failure.into_parts();
            if !text.is_empty() {
                complain(&text);
            }
            code
        }
    }
}

/// Returns the prefix of error messages: the program's name and a colon.
fn own_name() -> String {
    format!("{}:", NAME.get().map_or("quorate", String::as_str))
}

/// Replaces control characters with `?`, so that untrusted text, such as a stored address, prints on a single
/// line.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}

/// Prints a help text.
pub(crate) fn print(text: impl AsRef<str>) {
    say(named(text.as_ref().trim_end()));
}

/// Prints a line to standard error. Write errors are ignored, because there is nowhere to report them.
fn complain(line: impl Display) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Prints a line to standard output and flushes it. Write errors are ignored, so a closed pipe does not abort
/// the command.
pub(crate) fn say(line: impl Display) {
    let mut stdout = std::io::stdout().lock();
    let _ = writeln!(stdout, "{line}").and_then(|()| stdout.flush());
}
