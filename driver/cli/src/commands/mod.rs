//! The subcommands of a program that embeds a node.
//!
//! | file | subcommands |
//! | --- | --- |
//! | `status.rs` | `status`, `health` and `member list` |
//! | `changes.rs` | `init`, `member`, `transfer`, `upgrade` and `align` |
//! | `backup.rs` | `backup` |
//! | `past.rs` | `log` and `verify` |
//! | `founding.rs` | `restore` and `recover` |
//!
//! `doors.rs` reaches the nodes, `kind.rs` has what differs between a model and a database, and `show.rs` writes the output.

mod backup;
mod changes;
mod doors;
mod founding;
mod kind;
mod past;
mod show;
mod status;

use lexopt::Parser;
use quorate_core::typed::{OnDisk, TypedMachine};
use quorate_core::{Model, Typed};
use quorate_files::FromDirectory;

use self::kind::Kind;
use crate::arguments::Arguments;
use crate::flags::Usage;
use crate::shell::{self, Failure};

const HELP: &str = "\
Through the doors of running nodes:
  init      found a new cluster, once
  status    show the state of each node
  health    test whether a node is ready, or can stop
  member    list, add, promote, move or remove a node
  transfer  make another node the leader
  upgrade   enable the commands of a new build after all nodes have it
  align     replace the states of all nodes by that of one node
  backup    save a backup

On files:
  log       show the commands in a copy of a node's directory
  verify    check a backup, or whether this build repeats a node's history
  restore   make the first node of a new cluster from a backup
  recover   make it from the directories of stopped nodes, or undo recent writes

'quorate COMMAND --help' explains each of these commands.
";

/// Runs the subcommand that the program's first argument names, and exits the process. Returns at once if that argument is none
/// of these subcommands. Call this first in `main`. `M` is the type that you pass to `start`.
///
/// `help`, `--help` and `-h` print `own_commands`, which describes the program's own subcommands, and then list the others.
pub fn mount<M: Model>(own_commands: &str) {
    mount_kind::<Typed<M>>(own_commands, Kind::in_memory());
}

/// Like [`mount`], for the type `B` that you pass to `start_on_disk`. A database has no history, so `log` refuses, and `verify`
/// takes only backups.
pub fn mount_on_disk<B: FromDirectory>(own_commands: &str) {
    mount_kind::<OnDisk<B>>(own_commands, Kind::on_disk());
}

fn mount_kind<S: TypedMachine>(own_commands: &str, kind: Kind<S>) {
    let mut words = std::env::args_os();
    shell::name_program(&words.next().unwrap_or_default());
    let (command, parser) = (words.next().unwrap_or_default(), Parser::from_args(words));
    let done = match command.to_str().unwrap_or_default() {
        "init" => changes::init(parser),
        "status" => status::status(parser),
        "health" => status::health(parser),
        "member" => changes::member(parser),
        "transfer" => changes::transfer(parser),
        "upgrade" => changes::upgrade(parser),
        "align" => changes::align(parser),
        "backup" => backup::backup(parser),
        "log" => past::log::<S>(parser),
        "verify" => past::verify(parser, &kind),
        "restore" => founding::restore(parser, &kind),
        "recover" => founding::recover(parser, &kind),
        "help" | "--help" | "-h" => {
            shell::print(format!("usage: quorate COMMAND [FLAGS]\n\n{}\n\n{HELP}", own_commands.trim_end()));
            Ok(())
        }
        _ => return,
    };
    let done = done.and_then(|()| shell::check_output()).map_err(|failure| {
        let (code, text) = failure.into_parts();
        Failure::Failed { code, text: show::with_subcommands(&text) }
    });
    std::process::exit(shell::exit_code(done).into());
}

/// Parses the command line of a subcommand that takes `--json` and the flags `known`. With `--help`, prints `help` and exits.
fn parse(command: &'static str, help: &str, parser: Parser, known: &[&str]) -> Result<Arguments, Failure> {
    Ok(Arguments::parse(command, parser, &[known, &["json"]].concat(), None)?.unwrap_or_else(|| {
        shell::print(help);
        std::process::exit(0)
    }))
}

/// Returns the failure for a file or a directory that cannot be used.
fn unusable(why: impl ToString) -> Failure {
    Usage(why.to_string()).into()
}
