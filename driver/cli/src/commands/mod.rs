//! The subcommands of a program that embeds a node.
//!
//! | file | subcommands |
//! | --- | --- |
//! | `status.rs` | `status`, `health` and `member list` |
//! | `changes.rs` | `init`, `member`, `transfer`, `upgrade`, `align`, `align-time` and `skip` |
//! | `backup.rs` | `backup` |
//! | `sql.rs` | `sql` |
//! | `past.rs`, `statements.rs` | `log` and `verify`; `log` for a database |
//! | `founding.rs` | `restore`, `recover` and `import` |
//! | `groups.rs`, `group_backups.rs` | `group` and `drain`; `backup`, `restore` and `verify` for hosts of groups |
//!
//! `doors.rs` reaches the nodes that the operator has named, and `others.rs` the other members. `kind.rs` has what differs
//! between a model and a database, and `show.rs` writes the output.

mod backup;
mod changes;
mod doors;
mod founding;
mod group_backups;
mod groups;
mod kind;
mod others;
mod past;
mod show;
mod sql;
mod statements;
mod status;

use lexopt::Parser;
use quorate_core::groups::Directory;
use quorate_core::internal::StateOutline;
use quorate_core::raft::{CLUSTER_VERSION, Version};
use quorate_core::typed::{OnDisk, TypedMachine};
use quorate_core::{Model, Typed};
use quorate_files::FromDirectory;
use quorate_handle::groups::Kinds;

use self::kind::Kind;
use crate::arguments::Arguments;
use crate::flags::Usage;
use crate::shell::{self, Failure};

const HELP: &str = "\
Through the doors of running nodes:
  init        found a new cluster, once
  status      show the state of each node
  health      test whether a node is ready, or can stop
  member      list, add, promote, move or remove a node
  transfer    make another node the leader
  upgrade     enable the commands of a new build after all nodes have it
  align       replace the states of all nodes by that of one node
  align-time  set the cluster's time back to that of its clocks
  skip        take back a command that has panicked and stops all writes
";

const NODE_HELP: &str = "  backup      save a backup

On files:
  log         show the commands in a copy of a node's directory
  verify      check a backup, or whether this build repeats a node's history
  restore     make the first node of a new cluster from a backup
  recover     make it from the directories of stopped nodes, or undo recent writes
";

const DATABASE_HELP: &str = "
For SQLite:
  sql         query or correct the rows, through a door
  import      make the first node of a new cluster from an ordinary SQLite file
";

const GROUPS_HELP: &str = "  group       list, create or delete groups
  drain       move all members away from a host
  backup      save all groups, or one
  restore     replace or create groups from backups
  sql         query or correct the rows of a group on SQLite

The nodes are the hosts. With --group NAME, they are the members of that group.

On files:
  verify      check backups
";

/// What the subcommands that reach doors must know about their program.
struct Program {
    /// The state that the nodes must have.
    outline: StateOutline,
    has_groups: bool,
}

/// Runs the subcommand that the program's first argument names, and exits the process. Returns at once if that argument is none
/// of these subcommands. Call this first in `main`. `M` is the type that you pass to `start`.
///
/// The advice in the logs and the health of this process's nodes then names these subcommands instead of methods.
///
/// `help`, `--help` and `-h` print `own_commands`, which describes the program's own subcommands, and then list the others.
pub fn mount<M: Model>(own_commands: &str) {
    mount_kind::<Typed<M>>(own_commands, Kind::in_memory());
}

/// Like [`mount`], for the type `B` that you pass to `start_on_disk`. This adds `sql` and `import`, and `verify` takes
/// only backups.
pub fn mount_on_disk<B: FromDirectory>(own_commands: &str) {
    mount_kind::<OnDisk<B>>(own_commands, Kind::on_disk());
}

/// Like [`mount`], for a program that runs a host of groups with these `kinds`. This adds `group`, `drain` and the flag
/// `--group`, and `backup` and `restore` work on running hosts. There is no `log`, `recover` or `import`.
pub fn mount_groups(kinds: &Kinds, own_commands: &str) {
    let own = &Program { outline: StateOutline::of::<Typed<Directory>>(false), has_groups: true };
    run(own, 0, [own_commands, GROUPS_HELP], |command, parser| {
        Some(match command {
            "group" => groups::group(parser, own),
            "drain" => groups::drain(parser, own),
            "backup" => group_backups::backup(parser, own, kinds),
            "restore" => group_backups::restore(parser, own, kinds),
            "verify" => group_backups::verify(parser, kinds),
            "sql" => sql::sql(parser, own),
            _ => return None,
        })
    });
}

fn mount_kind<S: TypedMachine>(own_commands: &str, kind: Kind<S>) {
    let own = &Program { outline: StateOutline::of::<S>(kind.database.is_some()), has_groups: false };
    let further_help = [NODE_HELP, kind.database.as_ref().map_or("", |_| DATABASE_HELP)].concat();
    run(own, S::LEVEL, [own_commands, &further_help], |command, parser| {
        Some(match (command, &kind.database) {
            ("backup", _) => backup::backup(parser, own, &kind),
            ("sql", Some(_)) => sql::sql(parser, own),
            ("log", Some(tools)) => statements::log(parser, tools),
            ("log", None) => past::log::<S>(parser),
            ("verify", _) => past::verify(parser, &kind),
            ("restore", _) => founding::restore(parser, &kind),
            ("recover", _) => founding::recover(parser, &kind),
            ("import", Some(tools)) => founding::import(parser, &kind, tools),
            _ => return None,
        })
    });
}

/// Runs a subcommand that every program has, or else one that `further` knows, and exits. `level` is that of the build.
fn run(
    own: &Program,
    level: u64,
    [own_commands, further_help]: [&str; 2],
    further: impl FnOnce(&str, Parser) -> Option<Result<(), Failure>>,
) {
    let mut words = std::env::args_os();
    shell::name_program(&words.next().unwrap_or_default());
    quorate_files::internal::advise_subcommands(shell::program_name().into());
    let (command, parser) = (words.next().unwrap_or_default(), Parser::from_args(words));
    let done = match command.to_str().unwrap_or_default() {
        "init" => changes::init(parser, own),
        "status" => status::status(parser, own),
        "health" => status::health(parser, own),
        "member" => changes::member(parser, own),
        "transfer" => changes::transfer(parser, own),
        "upgrade" => changes::upgrade(parser, own, Version::new(CLUSTER_VERSION, level)),
        "align" => changes::align(parser, own),
        "align-time" => changes::align_time(parser, own),
        "skip" => changes::skip(parser, own),
        "help" | "--help" | "-h" => {
            let (own, last) =
                (own_commands.trim_end(), "'quorate COMMAND --help' explains each of these commands.");
            shell::print(format!("usage: quorate COMMAND [FLAGS]\n\n{own}\n\n{HELP}{further_help}\n{last}"));
            Ok(())
        }
        other => {
            let Some(done) = further(other, parser) else { return };
            done
        }
    };
    let done = done.and_then(|()| shell::check_output());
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
