//! `quorate import`, which copies a dump or a running Redis (the *source*) into the cluster, and
//! `quorate verify`, which checks the result.
//!
//! ```text
//!  a dump ─► census ──────────────────┐
//!  source ─► follow (its writes) ─────┼─► sender ─► session ─► groups, links ─► the cluster
//!         └► pages ─► scan (SCAN) ────┘                                     │
//!                  └► fingerprint ─► verify ◄─ fingerprint ◄─ pages ◄───────┘
//! ```
//!
//! The import logic reaches servers and the clock only through the [`Server`] trait (`server.rs`), so
//! `tests.rs` can run it against simulated clusters.
//!
//! Reading:
//!
//! * `census.rs` decides which keys of a dump can be imported, and counts them.
//! * `source.rs` connects to the masters of a running source.
//! * `scan.rs` copies a source with SCAN, and `follow/` copies it by replication.
//! * `pages.rs` reads large keys page by page, and `fingerprint.rs` hashes them for comparison.
//! * `verify/` compares the cluster with the source.
//!
//! Writing:
//!
//! * `loss.rs` reports which keys of the cluster an import would delete or replace.
//! * `functions.rs` copies function libraries, and marks the cluster as the target of this import.
//! * `sender.rs` turns keys into transactions, and `session.rs` runs those exactly once.
//! * `groups.rs` routes commands to shard groups, and `link.rs` is the connection to one group.

mod census;
mod fingerprint;
mod follow;
mod functions;
mod groups;
mod link;
mod loss;
mod pages;
mod scan;
mod sender;
mod server;
mod session;
mod source;
#[cfg(test)]
mod tests;
pub(super) mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::time::Duration;

use lexopt::Parser;

use self::census::Census;
use self::functions::{REPEATABLE, UNFINISHED};
use self::groups::Groups;
use self::sender::{Existing, Sender};
use self::server::{Done, Server};
use self::session::Session;
use self::source::{Master, Source};
use super::bar;
use super::dump::{DATABASES, Dump, rdb};
use crate::cli::arguments::Arguments;
use crate::cli::connect_flags::{ConnectFlags, print_help};
use crate::cli::{Failure, complain, printable, say};
use crate::flags::{self, Choice, LOCAL_NODES, Usage};
use crate::os::clock::unix_ms;
use crate::os::process::random_u128;

const HELP: &str = "\
usage: quorate import FILE [FLAGS]
       quorate import [--follow] redis://[USER:PASSWORD@]HOST:PORT [--partial] [--overwrite] [FLAGS]

Writes strings, lists, sets, sorted sets, hashes and streams to the cluster, with their databases and
TTLs, and functions. 'quorate verify' checks the result.

FILE is an RDB file (from a running Redis: redis-cli --rdb FILE), an AOF file or directory, JSON as
'quorate export' writes it, a backup, or - for standard input. All of it is checked before anything is
written.

A running Redis, Valkey or Redis Cluster is copied into an empty cluster. With --follow, its writes are
then repeated: when that has caught up, stop the writers and press Ctrl-C. Without --follow it is read by
SCAN, which managed services allow: stop the writers, and run it again to carry over what differs.
The password may also be in QUORATE_SOURCE_PASSWORD. rediss:// takes --source-tls-ca-cert-file,
--source-tls-cert-file, --source-tls-key-file and --source-tls-server-name.

  --existing replace|keep  what happens to keys of the dump that the cluster has. Without this flag,
                           the cluster must be empty
  --overwrite              take a cluster that is not empty, and delete what the running source lacks
  --partial                leave out what cannot come in, such as values of modules, and allow evictions
  --strings-only           take only the strings of one database, and leave out all else
  --kept                   from a backup of a group, take only the keys that it keeps since a repair
  --db N                   take only this database of the dump, into database 0 (all; 0 with --strings-only)
  --dry-run                write nothing: check the dump, and say what it contains. For a running source or
                           with --connect, count the cluster's keys that would be deleted or replaced
  --connect LIST           client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N           when to give up without progress (15000)

Exit codes: 0 done; 2 a flag or the dump cannot be used, and nothing was written; 3 not all was written.
";

/// The parsed command line of `quorate import` or `quorate verify`.
struct Line {
    arguments: Arguments,
    target: ConnectFlags,
    argv: Vec<OsString>,
}

impl Line {
    /// Parses the shared flags and the command's `own` flags. For `--help`, prints `help` and returns `None`.
    fn parse(command: &'static str, mut parser: Parser, own: &[&str], help: &str) -> Done<Option<Self>> {
        let argv = parser.try_raw_args().map(|it| it.as_slice().to_vec()).unwrap_or_default();
        let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(15), 3_600_000);
        let known = [own, &["partial", "strings-only", "db=", "kept"], source::FLAGS].concat();
        let Some(arguments) = Arguments::parse(command, parser, &known, Some(&mut target))? else {
            print_help(help);
            return Ok(None);
        };
        Ok(Some(Self { arguments, target, argv }))
    }

    fn has(&self, flag: &str) -> bool {
        self.arguments.flag(flag).is_some()
    }

    fn names_cluster(&self) -> bool {
        let mut flags = self.argv.iter().filter_map(|it| it.to_str()?.split('=').next());
        flags.any(|it| matches!(it, "--connect" | "--config"))
    }

    fn source(&self, url: &OsStr) -> Done<Source> {
        if let Some(flag) = ["existing", "kept", "strings-only", "db"].into_iter().find(|it| self.has(it)) {
            return Err(Usage::flag(flag, "is for a FILE: a running source is taken as a whole").into());
        }
        Ok(Source::parse(&url.to_string_lossy(), &self.arguments, self.target.timeout)?)
    }

    /// Opens the dump `file` and reads it once, to count its keys and find those that cannot be imported.
    fn dump(&self, file: &OsStr) -> Done<(Dump, Census)> {
        let db = self
            .arguments
            .flag("db")
            .map(|number| flags::number("db", number, 0..=u32::MAX.into()))
            .transpose()?;
        let mut census = Census::new(db, self.has("strings-only"), unix_ms());
        let unusable = |error: io::Error| Usage(format!("{}: {error}; nothing was written", file.display()));
        let mut dump = Dump::open(file.as_ref(), census.now).map_err(unusable)?;
        if self.has("kept") {
            let Dump::Backup(file) = dump else {
                return Err(Usage::flag("kept", "is for a backup of a group").into());
            };
            dump = Dump::Kept(file);
        }
        dump.each(&mut |entry| census.count(entry)).map_err(unusable)?;
        Ok((dump, census))
    }

    /// Creates the sender for this import, and starts watching for evictions. The session is called `name`, or
    /// gets a random name. Only one import at a time can use a session with a given name.
    fn sender<'a>(&self, link: &'a mut Groups, name: Option<&str>) -> Done<Sender<'a>> {
        link.links.iter_mut().try_for_each(|it| it.watch_evictions(self.has("partial")))?;
        let nonce = random_u128().map_err(Failure::not_done)?;
        let session = Session::new(link, name.unwrap_or(&format!("import-{nonce:x}")));
        let mut sender = Sender::new(session, self.target.timeout, nonce);
        sender.left_out = self.has("partial").then(BTreeSet::new);
        Ok(sender)
    }

    /// Prints the `quorate verify` command, quoted for a shell, that compares the cluster with `source` using
    /// this import's flags.
    fn advise(&self, source: &[&str]) {
        let is_passed = |flag: &str| {
            ConnectFlags::takes(flag)
                || flag.starts_with("source-")
                || matches!(flag, "partial" | "strings-only" | "db" | "kept")
        };
        let mut argv: Vec<String> = source.iter().map(|&it| it.into()).collect();
        let mut rest = self.argv.iter().map(|it| it.to_string_lossy().into_owned());
        while let Some(word) = rest.next() {
            if word.strip_prefix("--").and_then(|it| it.split('=').next()).is_some_and(is_passed) {
                let has_value = !word.contains('=')
                    && !matches!(&*word, "--partial" | "--strings-only" | "--kept" | "--tls");
                argv.extend([word].into_iter().chain(rest.by_ref().take(has_value.into())));
            }
        }
        for word in
            argv.iter_mut().filter(|it| !it.chars().all(|c| c.is_alphanumeric() || "-_=,.:/@".contains(c)))
        {
            *word = format!("'{}'", word.replace('\'', r"'\''"));
        }
        complain(printable(&format!("to compare the contents, run: quorate verify {}", argv.join(" "))));
    }
}

pub(super) fn run(parser: Parser) -> Done {
    let Some(line) = Line::parse("import", parser, &["existing=", "dry-run", "overwrite", "follow="], HELP)?
    else {
        return Ok(());
    };
    let operand = match line.arguments.flag("follow") {
        Some(url) if line.arguments.operands.is_empty() => url,
        Some(_) => return Err(Usage::flag("follow", "takes the source's URL, and no FILE").into()),
        None => &line.arguments.exactly(["FILE"])?[0],
    };
    if !line.has("follow") && !Source::is_url(operand) {
        return import_dump(operand, &line);
    }
    let (source, mut link) = (line.source(operand)?, Groups::new(&line.target)?);
    let mut masters = source.masters()?;
    if link.is_sharded() && sizes(&mut masters)?.len() > 1 {
        return Err(Usage(groups::ONE_DATABASE.into()).into());
    }
    let mark = source.mark(if line.has("follow") { UNFINISHED } else { REPEATABLE }, &mut masters)?;
    if line.has("dry-run") {
        loss::show_for_source(&mut masters, &mut link)?;
        let needs = mark
            .foreign_data(&mut link)?
            .map(|data| format!(". It has {data}, so the import needs --overwrite"));
        say(format_args!("nothing was written to the cluster{}", needs.unwrap_or_default()));
        return Ok(());
    }
    if !line.has("overwrite") {
        mark.claim(&mut link)?;
    }
    let keys = loss::Keys::of(&mut link)?;
    if keys.total() > 0 {
        let which =
            if line.has("follow") { "all, and copies the source's" } else { "those that the source lacks" };
        say(format_args!("the cluster has {keys}: the import deletes {which}"));
    }
    link.links[0].compare_modes(Some(masters.iter().any(Master::is_in_cluster)))?;
    let sender = line.sender(&mut link, Some(UNFINISHED))?;
    if line.has("follow") {
        follow::run(&source, masters, sender, &line)
    } else {
        import_by_scan(&source, &mut masters, sender, &line)
    }
}

/// Returns the number of keys in each database, summed over all `masters`.
fn sizes(masters: &mut [impl Server]) -> Done<BTreeMap<u64, u64>> {
    let mut all = BTreeMap::new();
    for master in masters {
        master.databases()?.into_iter().for_each(|(db, keys)| *all.entry(db).or_default() += keys);
    }
    Ok(all)
}

fn import_by_scan(source: &Source, masters: &mut [Master<'_>], mut sender: Sender<'_>, line: &Line) -> Done {
    let (sizes, mut tally) = (sizes(masters)?, scan::Tally::default());
    sizes.range(DATABASES..).try_for_each(|(db, _)| sender.leave_out(&format!("keys in database {db}")))?;
    say(
        "copying by SCAN. This is no single moment of the source: the copy is whole only if all writers have stopped",
    );
    let bar = bar(sizes.values().sum(), "keys");
    let mark = source.mark(REPEATABLE, masters)?;
    let libraries = functions::of_all(masters)?;
    let before = functions::count_keys(sender.cluster())?;
    let mut copy = || {
        mark.set(&libraries, &mut sender)?;
        scan::delete_surplus(masters, &mut sender, &mut tally)?;
        masters
            .iter_mut()
            .try_for_each(|it| scan::copy(it, &mut sender, &mut tally, &|keys| bar.inc(keys)))?;
        masters.iter_mut().try_for_each(Server::check)
    };
    // Also after a failure, because programs may use the cluster before the next attempt.
    let done = copy().and(sender.flush());
    let most = before.saturating_sub(tally.deleted).saturating_add(sender.sent);
    let done = done.and(mark.seal(&mut sender, most));
    bar.finish_and_clear();
    sender.end(done).map_err(|failure| {
        let ((code, text), deleted, sent) = (failure.into_parts(), tally.deleted, sender.sent);
        let text = format!("{text}; up to {deleted} keys were deleted, and at least {sent} were written");
        Failure::Failed { code, text }
    })?;
    let scan::Tally { equal, deleted, torn } = tally;
    if torn > 0 {
        say(format_args!("left out: {torn} keys that were replaced while they were read"));
    }
    say("another run carries over what differs, deletions too, until programs write to the cluster");
    line.advise(&[&source.shown]);
    say(format_args!("imported {} keys, deleted {deleted}, and found {equal} equal", sender.sent));
    Ok(())
}

fn import_dump(file: &OsStr, line: &Line) -> Done {
    if line.has("kept") && !line.has("existing") && !line.has("dry-run") {
        return Err(Usage::flag(
            "kept",
            "takes older keys, so give --existing keep, or else --existing replace",
        )
        .into());
    }
    if line.has("overwrite") {
        return Err(Usage::flag("overwrite", "is for a running source: a dump deletes nothing").into());
    }
    let existing = line
        .arguments
        .flag("existing")
        .map_or(Ok(Existing::Replace), |word| Choice::parse("existing", word))?;
    let ((mut dump, census), name) = (line.dump(file)?, file.to_string_lossy());
    if let Some(left_out) = census.left_out() {
        if !line.has("strings-only") && !line.has("partial") {
            let why = "which cannot come in: --partial leaves them out, and --strings-only all but strings";
            return Err(Usage(format!("{name} has {left_out}, {why}; nothing was written")).into());
        }
        say(format_args!("left out: {left_out}"));
    }
    if census.libraries > 0 {
        say(format_args!("{} libraries of functions come with the keys", census.libraries));
    }
    if dump.hides_kept_keys() {
        say(
            "left out: the keys that this group has kept from a repair. A second import with --kept takes them",
        );
    }
    if census.expired > 0 {
        say(format_args!("left out: {} keys that have expired", census.expired));
    }
    if line.has("dry-run") {
        let bound = if census.has_collections { "at least " } else { "" };
        say(format_args!(
            "{} keys can come in, which count {bound}{} bytes for maxmemory",
            census.keys, census.bytes
        ));
        // Only warn if the cluster does not answer, because a dry run can check a dump without a cluster.
        if existing == Existing::Replace && line.names_cluster() {
            match Groups::new(&line.target).and_then(|mut it| loss::replaced_by(&mut dump, &census, &mut it))
            {
                Ok(keys) => say(format_args!("the import would replace {keys} of the cluster")),
                Err(failure) => complain(format_args!(
                    "warning: it is unknown which keys the import would replace: {}",
                    failure.into_parts().1
                )),
            }
        }
        return Ok(());
    }

    let mut link = Groups::new(&line.target)?;
    if link.is_sharded() && census.has_other_databases {
        return Err(Usage(groups::ONE_DATABASE.into()).into());
    }
    census.check_room(&mut link)?;
    let is_of_cluster = match &mut dump {
        Dump::Rdb(file) => {
            Some(file.rewind().and_then(|()| file.fill_buf()).ok().and_then(rdb::is_of_cluster))
        }
        Dump::Aof(_) => Some(None),
        Dump::Backup(_) | Dump::Kept(_) | Dump::Json(_) => None,
    };
    is_of_cluster.map_or(Ok(()), |it| {
        link.links[0].compare_modes(it.or(census.has_other_databases.then_some(false)))
    })?;
    let was_empty = link.databases().is_ok_and(|all| all.values().all(|keys| *keys == 0));
    // Even a dump that replaces nothing would bring back what programs have deleted since an earlier import.
    let has_functions =
        |link: &mut Groups| Done::Ok(functions::of(link)?.keys().any(|it| !functions::is_mark(it)));
    if !line.has("existing") && (!was_empty || (census.libraries > 0 && has_functions(&mut link)?)) {
        return Err(Usage(
            "the cluster is not empty, so the dump could undo what programs have written or deleted; nothing was \
             written. --existing keep adds only what the cluster lacks, and --existing replace also replaces what it has"
                .into(),
        )
        .into());
    }
    if !was_empty
        && existing == Existing::Replace
        && let keys = loss::Keys::of(&mut link)?
        && keys.total() > 0
    {
        complain(format_args!("the cluster has {keys}: the import replaces those that the dump has too"));
    }
    let (mut sender, mut done, bar) = (line.sender(&mut link, None)?, Ok(()), bar(census.keys, "keys"));
    sender.existing = existing;
    let read = dump.each(&mut |entry| {
        if let (Ok(()), Ok(Some(entry))) = (&done, census.judge(entry)) {
            if bar.position() < sender.sent {
                bar.set_position(sender.sent);
            }
            done = sender.add(entry);
        }
    });
    bar.finish_and_clear();
    sender.end(done.and(read.map_err(Failure::not_done))).map_err(|failure| {
        let (text, sent) = (failure.into_parts().1, sender.sent);
        Failure::not_done(format!(
            "{text}; {sent} of {} keys were confirmed, and the import can be repeated with --existing",
            census.keys
        ))
    })?;
    line.advise(&[&name, "--ignore-surplus"][..if was_empty { 1 } else { 2 }]);
    let kept = if existing == Existing::Keep {
        format!(", and kept {} that existed", sender.kept)
    } else {
        String::new()
    };
    say(format_args!("imported {} keys{kept}", sender.sent - sender.kept));
    Ok(())
}
