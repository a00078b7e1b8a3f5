//! The subcommands `backup`, `restore` and `verify` of hosts with groups.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::Read;
use std::path::{Path, PathBuf};

use lexopt::Parser;
use quorate_core::remote::{HostOrder, Order};
use quorate_handle::groups::Kinds;

use super::backup::{Described, save_from, save_one};
use super::changes::confirm;
use super::doors::Doors;
use super::groups::{Hosts, able_host};
use super::show::{progress, tell};
use super::{Program, parse, unusable};
use crate::flags::{self, Usage};
use crate::output::Output;
use crate::shell::{Failure, printable};
use crate::text;

/// The file that lists a directory of backups. Each line has a file, a kind and the name of a group, with tabs between them.
const LIST: &str = "groups.tsv";

/// The bytes of a backup that one order carries.
const CHUNK: u64 = 256 << 10;

const BACKUP_HELP: &str = "\
usage: quorate backup DIRECTORY                  [--stale] [FLAGS]
       quorate backup FILE --group NAME [--plain] [--stale] [FLAGS]

Saves one group, or each group in a file of a new DIRECTORY, while they serve. Each backup has every write
that its group had acknowledged before the command began. The groups are saved one after the other, so the
backups are not from one moment. The file groups.tsv comes last, and lists those that were saved.

  --group NAME             save only this group; FILE may be - for standard output
  --plain                  save a SQLite as an ordinary database, which any tool can open, but not 'restore'
  --stale                  take what a member has, even without a majority; it may be old or wrong

Exit codes: 0 done; 2 a flag or a file cannot be used; 3 some group was not saved.
";

const RESTORE_HELP: &str = "\
usage: quorate restore FILE --group NAME [--kind KIND] --yes [FLAGS]
       quorate restore DIRECTORY [--group NAME]        --yes [FLAGS]

Sends a backup to a running host, which makes a group of it while the other groups serve. FILE may be the
backup of a group or of a single cluster. From a DIRECTORY of 'quorate backup', it takes one group or all.

A group with the same name is deleted with all its data, so save it first if it still answers.

  --group NAME             the name of the group
  --kind KIND              the kind of a new group, if the backup suits several
  --yes                    confirm that a group with that name is lost

Exit codes: 0 done; 2 a flag or a file cannot be used; 3 not done; 4 not finished yet: see 'quorate group list'.
";

const VERIFY_HELP: &str = "\
usage: quorate verify FILE|DIRECTORY [--json]

Checks that a backup, or each in a directory of 'quorate backup', is intact, and that this build can load it.

Exit codes: 0 yes; 2 no, or a file cannot be read.
";

/// A backup, with the group that it is for.
struct Entry {
    path: PathBuf,
    kind: String,
    name: String,
}

fn read_list(directory: &Path) -> Result<Vec<Entry>, Failure> {
    let list = text::read(&directory.join(LIST))
        .map_err(|why| unusable(format!("{why}; name a directory that 'quorate backup' has finished")))?;
    let entry = |line: &str| match Vec::from_iter(line.splitn(3, '\t'))[..] {
        [file, kind, name] => Ok(Entry { path: directory.join(file), kind: kind.into(), name: name.into() }),
        _ => Err(unusable(format!("{LIST} has the line {line:?}, which is not a file, a kind and a name"))),
    };
    list.lines().filter(|it| !it.is_empty()).map(entry).collect()
}

/// Returns the kinds that can load the backup at `path`, with its description. Fails if there is none, or if `wanted` is none.
fn check<'a>(
    kinds: &'a Kinds,
    path: &Path,
    wanted: Option<&str>,
) -> Result<(Vec<&'a str>, Described), Failure> {
    let (mut able, mut reasons, mut described) = (Vec::new(), Vec::new(), None);
    for (kind, result) in kinds.check_backup(path, wanted) {
        match result {
            Ok(meta) => {
                able.push(kind);
                described = Some(Described::from(&meta));
            }
            Err(why) => reasons.push(format!("for the kind {kind:?}: {why}")),
        }
    }
    let why = if reasons.is_empty() { "this program lacks its kind".into() } else { reasons.join("; ") };
    Ok((
        able,
        described.ok_or_else(|| unusable(printable(&format!("{} cannot be used: {why}", path.display()))))?,
    ))
}

pub(super) fn backup(parser: Parser, own: &Program, kinds: &Kinds) -> Result<(), Failure> {
    let (doors, arguments) =
        Doors::parse_for_hosts("backup", BACKUP_HELP, (parser, own), &["group=", "plain", "stale"])?;
    let path = Path::new(&arguments.exactly(["a DIRECTORY, or a FILE with --group"])?[0]);
    if let Some(name) = arguments.flag("group") {
        let (name, hosts) = (flags::text("group", name.clone())?, Hosts::survey(&doors)?);
        let save_plain = hosts.group(&name).and_then(|it| kinds.save_plain(&it.kind));
        return save_one(&hosts.doors_of(&name), &arguments, path, save_plain);
    } else if arguments.flag("plain").is_some() {
        return Err(Usage::flag("plain", "needs --group").into());
    } else if fs::read_dir(path).is_ok_and(|mut it| it.next().is_some()) {
        return Err(unusable(format!("{} is not empty; name a new directory", path.display())));
    }
    let is_stale = arguments.flag("stale").is_some();
    // A host that lags could leave groups out.
    if !is_stale {
        doors.choose(|it| it.not_ready.clone().map_or(Ok(()), Err))?;
    }
    let hosts = Hosts::survey(&doors)?;
    fs::create_dir_all(path).map_err(|error| unusable(format!("{}: {error}", path.display())))?;
    let (mut list, mut saved, mut failures) =
        (Output::create(&path.join(LIST), true)?, BTreeMap::new(), Vec::new());
    for (group, number) in hosts.groups.iter().filter(|it| it.stage != "creating").zip(1..) {
        // The number keeps apart the names that a file system would confuse.
        let stem = String::from_iter(
            group.name.chars().take(64).map(|it| if it.is_ascii_alphanumeric() { it } else { '_' }),
        );
        let file = format!("{stem}-{number}.backup");
        match save_from(&hosts.doors_of(&group.name), is_stale, &path.join(&file)) {
            Ok(backup) => {
                list.write(format!("{file}\t{}\t{}\n", group.kind, group.name).as_bytes());
                saved.insert(&group.name, backup.map(|it| it.0));
            }
            Err(failure) => {
                failures.push(format!("the group {:?} was not saved: {}", group.name, failure.into_parts().1))
            }
        }
    }
    list.commit()?;
    tell(&arguments, &saved, &format!("saved {} groups in {}", saved.len(), path.display()));
    if failures.is_empty() { Ok(()) } else { Err(Failure::not_done(failures.join("\n"))) }
}

pub(super) fn restore(parser: Parser, own: &Program, kinds: &Kinds) -> Result<(), Failure> {
    let (doors, arguments) =
        Doors::parse_for_hosts("restore", RESTORE_HELP, (parser, own), &["group=", "kind=", "yes"])?;
    let path = Path::new(&arguments.exactly(["a FILE or a DIRECTORY"])?[0]);
    let [name, kind] = ["group", "kind"]
        .map(|flag| arguments.flag(flag).map(|it| flags::text(flag, it.clone())).transpose());
    let (name, kind) = (name?, kind?);
    confirm(&arguments)?;
    let entries = if path.is_dir() {
        let mut entries = read_list(path)?;
        entries.retain(|it| name.as_ref().is_none_or(|name| *name == it.name));
        if let Some(name) = name.filter(|_| entries.is_empty()) {
            return Err(unusable(format!("{} lists no group {name:?}", path.join(LIST).display())));
        }
        entries.iter().try_for_each(|it| check(kinds, &it.path, Some(&it.kind)).map(drop))?;
        entries
    } else {
        let name = name.ok_or_else(|| Usage::missing("restore", "group"))?;
        let kind = kind.or(Hosts::survey(&doors)?.group(&name).map(|it| it.kind.clone()));
        let [kind] = check(kinds, path, kind.as_deref())?.0[..] else {
            return Err(Usage::flag("kind", "is needed, because the backup suits several kinds").into());
        };
        vec![Entry { path: path.into(), kind: kind.into(), name }]
    };
    for (done, entry) in entries.iter().enumerate() {
        send(&doors, entry).map_err(|failure| {
            let (code, why) = failure.into_parts();
            Failure::Failed { code, text: format!("restored {done} groups, but not {:?}: {why}", entry.name) }
        })?;
    }
    let names = Vec::from_iter(entries.iter().map(|it| &it.name));
    let text = if let [name] = names[..] {
        format!("restored {name:?}")
    } else {
        format!("restored {} groups", names.len())
    };
    tell(&arguments, &BTreeMap::from([("restored", names)]), &text);
    Ok(())
}

fn send(doors: &Doors, Entry { path, kind, name }: &Entry) -> Result<(), Failure> {
    let unreadable = |error| unusable(format!("{}: {error}", path.display()));
    let (mut file, mut host) = (File::open(path).map_err(unreadable)?, able_host(doors)?);
    let (id, mut offset, bar) = (RandomState::new().hash_one(name), 0, progress("restoring", "{bytes}"));
    loop {
        let mut bytes = Vec::new();
        let len @ 1.. = file.by_ref().take(CHUNK).read_to_end(&mut bytes).map_err(unreadable)? else { break };
        host.order(&Order::Host(HostOrder::Upload { id, offset, bytes: bytes.into() }))?;
        offset += len as u64;
        bar.set_position(offset);
    }
    host.order(&Order::Host(HostOrder::Restore { id, name: name.clone(), kind: kind.clone() })).map(drop)
}

pub(super) fn verify(parser: Parser, kinds: &Kinds) -> Result<(), Failure> {
    let arguments = parse("verify", VERIFY_HELP, parser, &[])?;
    let path = Path::new(&arguments.exactly(["a FILE or a DIRECTORY"])?[0]);
    if path.is_dir() {
        let describe = |it: Entry| Ok((it.name, check(kinds, &it.path, Some(&it.kind))?.1));
        let all = read_list(path)?.into_iter().map(describe).collect::<Result<BTreeMap<_, _>, Failure>>()?;
        tell(
            &arguments,
            &all,
            &format!("the backups of {} groups are intact, and this build can load them", all.len()),
        );
    } else {
        let (able, backup) = check(kinds, path, None)?;
        let text = format!(
            "{} is intact, and this build can load it as the kind {}",
            path.display(),
            able.join(" or ")
        );
        tell(&arguments, &backup, &text);
    }
    Ok(())
}
