//! `quorate verify`: compares a cluster with a running Redis or a dump.
//!
//! The command compares every key once, searches for keys that only the cluster has, and then rechecks the
//! differing keys several times, to tell real differences from keys that are still being written. `origin.rs`
//! reads the source or the dump, and `comparison.rs` compares it with the cluster.
//!
//! The comparison works as follows:
//!
//! * Contents are compared page by page, by hashes of 64 bits. The command's memory does not grow with the
//!   number of keys, except that a dump is read as for an import.
//! * For a stream, the command compares the entries, the last ids, the groups, and each pending entry with its
//!   owner and its number of deliveries. It ignores times, other counters, and consumers without pending
//!   entries.
//! * A HyperLogLog is compared by its registers.
//! * Expiry times must be equal to the millisecond. Those of a running Redis 6 or of a backup may be 100 ms
//!   off.

mod comparison;
mod origin;

use std::collections::BTreeSet;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use lexopt::Parser;

use self::comparison::Comparison;
use self::origin::{File, Origin, Running};
use super::groups::Groups;
use super::server::{Done, Server, quoted};
use super::source::Source;
use super::{Line, functions};
use crate::cli::store::bar;
use crate::cli::{Failure, NOT_KNOWN, say};

const HELP: &str = "\
usage: quorate verify FILE [FLAGS]
       quorate verify redis://[USER:PASSWORD@]HOST:PORT [FLAGS]

Compares the cluster with a dump, or with a running Redis, Valkey or Redis Cluster: keys, types,
contents, TTLs, the groups of streams, and functions. It writes nothing, looks again at keys that
differ, and lists those that still do. The source and its flags are as for 'quorate import'.

  --ignore-surplus  allow keys and functions that only the cluster has
  --partial         leave out what cannot come in
  --strings-only    compare only the strings of one database of the dump
  --db N            compare only this database of the dump, with database 0
  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up without progress (15000)

Exit codes: 0 no difference; 1 something differs; 2 a flag or the dump cannot be used; 3 the comparison
could not be finished; 4 the only keys that differ were changing all the time.
";

const DIFFERS: u8 = 1;

/// The maximum number of differing keys that are printed.
const LISTED: usize = 1000;

/// The maximum number of rechecks of the differing keys, with a delay of `PAUSE` before each. Rechecking stops
/// early after two rechecks in a row without any change.
const LOOKS: usize = 12;
const PAUSE: Duration = Duration::from_millis(250);

pub(in super::super) fn run(parser: Parser) -> Done {
    let Some(line) = Line::parse("verify", parser, &["ignore-surplus"], HELP)? else { return Ok(()) };
    let [operand] = line.arguments.exactly(["a FILE or redis://HOST:PORT"])?;
    let (mut cluster, is_partial) =
        (Groups::new(&line.target)?, ["partial", "strings-only", "db"].iter().any(|it| line.has(it)));
    let report = if Source::is_url(operand) {
        let source = line.source(operand)?;
        let mut masters = source.masters()?;
        let keys = super::sizes(&mut masters)?.values().sum();
        let report = compare(&mut Running { masters: &mut masters, is_partial }, keys, &mut cluster, &line)?;
        masters.iter_mut().try_for_each(Server::check)?;
        report
    } else {
        let (dump, census) = line.dump(operand)?;
        let keys = census.keys;
        compare(
            &mut File { dump, census, is_partial, libraries: Default::default() },
            keys,
            &mut cluster,
            &line,
        )?
    };
    let Report { keys, differing, changing } = report;
    let (code, text) = match (differing, changing) {
        (0, 0) => {
            say(format_args!("compared {keys} keys: no difference"));
            return Ok(());
        }
        (_, 0) => (DIFFERS, format!("{differing} differences")),
        (0, _) => (NOT_KNOWN, format!("{changing} kept changing, so stop the writers and verify again")),
        _ => (DIFFERS, format!("{differing} differences, and {changing} keys kept changing")),
    };
    Err(Failure::Failed { code, text: format!("compared {keys} keys: {text}") })
}

struct Report {
    keys: u64,
    differing: u64,
    changing: u64,
}

fn compare(origin: &mut dyn Origin, keys: u64, cluster: &mut dyn Server, line: &Line) -> Done<Report> {
    let (mut it, bar) = (Comparison::new(cluster, origin.slack()), bar(keys, "keys"));
    // Read the source on a separate thread, so that the source and the cluster are read concurrently.
    thread::scope(|scope| {
        let ((sender, pages), origin) = (sync_channel(2), &mut *origin);
        scope.spawn(move || {
            let read = origin.each(&mut |db, keys| sender.send(Ok((db, keys))).map_err(Failure::not_done));
            _ = read.map_err(|failure| sender.send(Err(failure)));
        });
        pages.into_iter().try_for_each(|page| {
            bar.set_position(it.keys);
            page.and_then(|(db, keys)| it.take(db, &keys))
        })
    })?;
    let minds_surplus = !line.has("ignore-surplus");
    if minds_surplus {
        bar.set_message("looking for surplus keys");
        it.find_surplus(origin)?;
    }
    let (mut looks, mut calm) = (0, 0);
    while !it.suspects.is_empty() && looks < LOOKS && calm < 2 {
        bar.set_message(format!("looking again at {}", it.suspects.len()));
        thread::sleep(PAUSE);
        (looks, calm) = (looks + 1, if it.look_again(origin)? { 0 } else { calm + 1 });
    }
    bar.finish_and_clear();

    let (theirs, ours) = (origin.libraries()?, functions::of(it.cluster)?);
    let mut libraries: BTreeSet<_> = theirs.keys().chain(ours.keys().filter(|_| minds_surplus)).collect();
    libraries.retain(|name| !functions::is_mark(name) && theirs.get(*name) != ours.get(*name));
    libraries
        .iter()
        .for_each(|name| say(format_args!("the library {} differs, or one side lacks it", quoted(name))));
    let (changing, differing): (Vec<_>, Vec<_>) =
        it.suspects.iter().partition(|(_, it)| calm < 2 && it.is_changing());
    let lines = differing
        .iter()
        .map(|(name, it)| (name, &*it.difference))
        .chain(changing.iter().map(|(name, _)| (name, "kept changing")));
    lines
        .take(LISTED)
        .for_each(|((db, key), text)| say(format_args!("{} in database {db} {text}", quoted(key))));
    if it.suspects.len() > LISTED {
        say(format_args!("and {} more", (it.suspects.len() - LISTED) as u64 + it.more));
    }
    Ok(Report {
        keys: it.keys,
        differing: (differing.len() + libraries.len()) as u64 + it.more,
        changing: changing.len() as u64,
    })
}
