//! `quorate import`: reads a dump once to find what cannot come in, and again to write it.

mod census;
mod follow;
mod link;
mod sender;

use std::io;
use std::time::Duration;

use lexopt::Parser;

use self::census::Census;
use self::link::Link;
use self::sender::{Existing, Sender};
use super::dump::Dump;
use crate::cli::arguments::Arguments;
use crate::cli::connect_flags::{ConnectFlags, print_help};
use crate::cli::{Failure, say};
use crate::flags::{self, Choice, LOCAL_NODES, Usage};
use crate::os::clock::unix_ms;

const HELP: &str = "\
usage: quorate import FILE [FLAGS]
       quorate import --follow redis://[USER:PASSWORD@]HOST:PORT [--partial] [FLAGS]

Writes the strings, lists, sets, sorted sets, hashes and streams of a dump to the cluster, with their
databases and deadlines. FILE is an RDB file (from a running Redis: redis-cli --rdb FILE), an AOF file
or directory, JSON as 'quorate export' writes it, a backup, or - for standard input. All of it is
checked before anything is written. An import can be repeated.

With --follow, it copies a running Redis or Valkey into an empty cluster, and then repeats its writes.
When it has caught up, stop the writers and press Ctrl-C: it ends once the cluster has all. After any
other end, the same command starts again. The password may also be in QUORATE_SOURCE_PASSWORD, and
rediss:// takes --source-tls-ca-cert-file, --source-tls-cert-file and --source-tls-key-file.

  --existing replace|keep  what happens to keys that the cluster has (replace)
  --partial                leave out what cannot come in: arrays, modules, long values and the like
  --strings-only           take only the strings of one database, and leave out all else
  --db N                   take only this database of the dump, into database 0 (all; 0 with --strings-only)
  --dry-run                only check the dump, and say what it contains
  --connect LIST           client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N           when to give up without progress (15000)

Exit codes: 0 done; 2 a flag or the dump cannot be used, and nothing was written; 3 not all was written.
";

const FLAGS: &[&str] = &[
    "existing=",
    "partial",
    "strings-only",
    "db=",
    "dry-run",
    "follow=",
    "source-tls-ca-cert-file=",
    "source-tls-cert-file=",
    "source-tls-key-file=",
];

pub(super) fn run(parser: Parser) -> Result<(), Failure> {
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(15), 3_600_000);
    let Some(arguments) = Arguments::parse("import", parser, FLAGS, Some(&mut target))? else {
        print_help(HELP);
        return Ok(());
    };
    if let Some(url) = arguments.flag("follow") {
        if !arguments.operands.is_empty()
            || ["existing", "strings-only", "db", "dry-run"].iter().any(|it| arguments.flag(it).is_some())
        {
            return Err(Usage::flag(
                "follow",
                "copies all: it takes no FILE, --existing, --strings-only, --db or --dry-run",
            )
            .into());
        }
        let [ca, certificate, key] = ["ca-cert", "cert", "key"]
            .map(|it| arguments.flag(&format!("source-tls-{it}-file")).map(Into::into));
        let source =
            follow::Source::parse(&url.to_string_lossy(), &crate::TlsFiles { ca, certificate, key })?;
        return follow::run(&source, &target, arguments.flag("partial").is_some());
    }
    let [file] = arguments.exactly(["FILE"])?;
    let existing =
        arguments.flag("existing").map_or(Ok(Existing::Replace), |word| Choice::parse("existing", word))?;
    let db =
        arguments.flag("db").map(|number| flags::number("db", number, 0..=u32::MAX.into())).transpose()?;
    let (name, now, strings_only) = (file.display(), unix_ms(), arguments.flag("strings-only").is_some());
    let mut census = Census::new(db, strings_only, now);
    let unusable = |error: io::Error| Usage(format!("{name}: {error}; nothing was written"));
    let mut dump = Dump::open(file.as_ref(), now).map_err(unusable)?;
    let is_of_cluster = match &mut dump {
        Dump::Rdb(source) => source.fill_buf().ok().and_then(quorate::kv::dump::rdb::is_of_cluster),
        _ => None,
    };
    dump.each(&mut |entry| census.count(entry)).map_err(unusable)?;
    if let Some(left_out) = census.left_out() {
        if !strings_only && arguments.flag("partial").is_none() {
            let why = "which cannot come in: --partial leaves them out, and --strings-only all but strings";
            return Err(Usage(format!("{name} has {left_out}, {why}; nothing was written")).into());
        }
        say(format_args!("left out: {left_out}"));
    }
    if census.libraries > 0 {
        say(format_args!("{} libraries of functions come with the keys", census.libraries));
    }
    if census.expired > 0 {
        say(format_args!("left out: {} keys that have expired", census.expired));
    }
    if arguments.flag("dry-run").is_some() {
        let bound = if census.has_collections { "at least " } else { "" };
        say(format_args!(
            "{} keys can come in, which count {bound}{} bytes for maxmemory",
            census.keys, census.bytes
        ));
        return Ok(());
    }
    let mut link =
        Link::new(&target, census.has_collections || census.has_other_databases || census.libraries > 0)?;
    if matches!(dump, Dump::Rdb(_) | Dump::Aof(_)) {
        link = link.of_redis(is_of_cluster.or(census.has_other_databases.then_some(false)));
    }
    link.expect(census.bytes);
    let mut sender = Sender::new(link, existing, target.timeout);
    sender.send_all(&mut dump, &census).map_err(|failure| match failure {
        Failure::Failed { text, .. } => Failure::not_done(format!(
            "{text}; {} of {} keys were confirmed, and the import can be repeated",
            sender.sent, census.keys
        )),
        usage @ Failure::Usage(_) => usage,
    })?;
    let kept = if existing == Existing::Keep {
        format!(", and kept {} that existed", sender.kept)
    } else {
        String::new()
    };
    say(format_args!("imported {} keys{kept}", sender.sent - sender.kept));
    Ok(())
}
