//! The entry point of the `quorate` program. It adds the subcommands of the key-value store and its development
//! tools to those that every service has.
//!
//! * `key.rs`: `get`, `put`, `append` and `del`.
//! * `import/`: `import` and `verify`, which copy data from Redis and compare it.
//! * `export.rs`: `export`, which converts a backup to RDB or JSON.
//! * `dump/`: reads and writes the file formats for `import` and `export`.
//! * `demo.rs`: `demo`, which shows a failover.
//! * `bench/`: `bench`, the load generator.
//! * `sim/`: `sim`, the deterministic simulator.
//! * `manual.rs`: the man page and shell completions.

mod bench;
mod demo;
pub(crate) mod dump;
mod export;
mod import;
mod key;
mod manual;
mod sim;

use std::ffi::OsString;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use lexopt::Parser;
use quorate::kv::KvStore;

use super::{complain, exit_code, print, run_for};

const HELP: &str = "\
Quorate: a replicated key-value store that speaks RESP.

usage: quorate COMMAND [FLAGS]

Try it on this machine:
  demo      run three nodes, kill the leader, and show that nothing is lost
  dev       run a local cluster until Ctrl-C
  get       read a key             quorate get KEY
  put       write a key            quorate put KEY VALUE
  append    append to a value      quorate append KEY VALUE
  del       delete a key           quorate del KEY
  call      send any command       quorate call HSET KEY FIELD VALUE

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
  shard     make several clusters one Redis Cluster; grow, shrink or repair it

Back up, recover and move data:
  snapshot  save, check or restore a backup
  recover   rebuild a cluster from one node's directory, or undo recent writes
  import    copy a running Redis, its RDB or AOF, or JSON into the cluster
  verify    compare the cluster with a running Redis or a dump
  export    convert a backup to RDB or JSON

Test and measure:
  sim       test whole clusters with faults, in simulated time
  bench     measure throughput and latency of any server that speaks RESP

About this program:
  help      show this text
  version   show the version

'quorate COMMAND --help' explains each command. 'quorate help --man' prints a manual page, and
'quorate completions bash|zsh|fish' completions for a shell.
";

/// Runs the command line `arguments` of `quorate`, without the program's name. Returns the exit code.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> u8 {
    let mut arguments = arguments.into_iter();
    let Some(command) = arguments.next() else {
        complain(HELP.trim_end());
        return 2;
    };
    let name = command.to_string_lossy().into_owned();
    let mut parser = Parser::from_args(arguments);
    let done = match name.as_str() {
        "demo" => demo::run(parser),
        "get" => key::run(key::Verb::Get, parser),
        "put" => key::run(key::Verb::Put, parser),
        "append" => key::run(key::Verb::Append, parser),
        "del" => key::run(key::Verb::Del, parser),
        "sim" => sim::run(parser),
        "bench" => bench::run(parser),
        "import" => import::run(parser),
        "verify" => import::verify::run(parser),
        "export" => export::run(parser),
        "snapshot" => super::snapshot::run::<KvStore>(parser, dump::inspect),
        "completions" => manual::completions(parser),
        "help" if matches!(parser.next(), Ok(Some(lexopt::Arg::Long("man")))) => {
            print(manual::page());
            Ok(())
        }
        "help" | "--help" | "-h" => {
            print(HELP);
            Ok(())
        }
        command => run_for::<KvStore>(command, parser),
    };
    exit_code(done)
}

/// Creates a progress bar for `count` items, labelled `what`. The bar is drawn only if standard error is a
/// terminal.
fn bar(count: u64, what: &'static str) -> ProgressBar {
    let template = format!("{{bar:32}} {{pos}}/{{len}} {what}, {{per_sec}}, {{eta}} left  {{msg}}");
    let bar = ProgressBar::with_draw_target(Some(count), ProgressDrawTarget::stderr_with_hz(4));
    match ProgressStyle::with_template(&template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}
