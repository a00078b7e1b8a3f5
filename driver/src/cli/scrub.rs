//! `quorate scrub`: makes all nodes verify their files now, and waits until they have replaced any damaged file.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{io, thread};

use lexopt::Parser;
use quorate::redis::resp::Value;

use super::arguments::Arguments;
use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, clusters, nodes, printable, say};
use crate::flags::LOCAL_NODES;
use crate::tools::blocking_client::BlockingConnection;
use crate::tools::crawl::Crawl;
use crate::tools::node_info::NodeInfo;

const HELP: &str = "\
usage: quorate scrub [--connect HOST:PORT,…] [--timeout-ms N]

Makes every member read and verify its files now, and replace any damaged file from its memory. Run it
before you stop all nodes at once, because a stopped node has no memory to repair from. The nodes keep
serving, and read more slowly while they are busy. Each node also does this once in 'scrub-hours'.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    how long to wait for each reply, and for a replacement to begin (15000)

Exit codes: 0 all files are sound now; 2 a flag is invalid; 3 damage remains, or a member was not
checked.
";

/// The time between two looks at the progress of the nodes.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) fn run(parser: Parser) -> Result<(), Failure> {
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(15), 3_600_000);
    let Some(arguments) = Arguments::parse("scrub", parser, &[], Some(&mut target))? else {
        print_help(HELP);
        return Ok(());
    };
    arguments.exactly([])?;
    let (groups, mut problems) = (target.concerned_groups()?, Vec::new());
    if groups.is_empty() {
        problems = scrub_cluster(&target, "")?;
    }
    for group in groups {
        problems.extend(scrub_cluster(&target.at(group.nodes), &format!("group {}, ", group.id))?);
    }
    if problems.is_empty() {
        return Ok(());
    }
    let advice =
        "see 'quorate status', and stop no running node meanwhile: its memory may hold the only sound copy";
    Err(Failure::not_done(printable(&format!("{}; {advice}", problems.join("; ")))))
}

/// Scrubs all members of one cluster at once, and prints a line for each sound node. Returns a sentence for each
/// other member. All lines begin with `prefix`.
fn scrub_cluster(target: &ConnectFlags, prefix: &str) -> Result<Vec<String>, Failure> {
    let crawl =
        Crawl::new(&target.credentials.connector()?, &target.connect, target.timeout).with_other_clusters();
    let (mut nodes, mut errors) = (Vec::new(), Vec::new());
    for visit in crawl {
        match visit.answer {
            Ok((info, connection)) => nodes.push((visit.address, info, connection)),
            Err(error) => errors.push(format!("{}: {error}", visit.address)),
        }
    }
    if let Some(text) = clusters::describe_split(nodes.iter().map(|(address, info, _)| (&**address, info))) {
        return Err(Failure::not_done(text));
    }
    nodes.sort_by_key(|(_, info, _)| info.number("node_id"));
    let mut absent: BTreeSet<u64> = nodes.iter().flat_map(|(_, info, _)| members(info)).collect();
    let mut scrubs = Vec::new();
    for (_, info, mut connection) in nodes {
        let id = info.number("node_id").unwrap_or(0);
        absent.remove(&id);
        scrubs.push((id, begin(&mut connection, &info, target.timeout), connection));
    }
    let mut problems: Vec<_> = absent.iter().map(|id| format!("{prefix}node {id} does not answer")).collect();
    if scrubs.is_empty() {
        problems.push(format!("{prefix}no node answers ({})", errors.join("; ")));
    }
    for (id, scrub, mut connection) in scrubs {
        match scrub.and_then(|scrub| await_end(scrub, &mut connection, target.timeout)) {
            Ok(Ok(text)) => say(format_args!("{prefix}node {id}: {text}")),
            Ok(Err(text)) => problems.push(format!("{prefix}node {id}: {text}")),
            Err(error) => problems.push(format!("{prefix}node {id} was not checked: {error}")),
        }
    }
    Ok(problems)
}

/// Returns the ids of the members that the node with `info` knows.
fn members(info: &NodeInfo) -> Vec<u64> {
    let list = info.text("member_addresses").unwrap_or_default();
    list.split(',').filter_map(|member| member.split_once('=')?.0.parse().ok()).collect()
}

fn begin(connection: &mut BlockingConnection, info: &NodeInfo, timeout: Duration) -> io::Result<Scrub> {
    let (Some(found), Some(repairs)) = (info.number("damaged_files_found"), info.number("repairs")) else {
        return Err(io::Error::other("its build is too old to scrub"));
    };
    match nodes::accepted(connection.ask(&["SCRUB"], Instant::now() + timeout)?)? {
        Value::Integer(last) => Ok(Scrub { last: last.unsigned_abs(), found, repairs }),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Waits until `scrub` has a result. A scrub may take any time, as long as its node answers.
fn await_end(scrub: Scrub, connection: &mut BlockingConnection, timeout: Duration) -> io::Result<Verdict> {
    let mut worked_at = Instant::now();
    loop {
        match scrub.progress(&NodeInfo::ask(connection, Instant::now() + timeout)?) {
            Progress::Ended(verdict) => return Ok(verdict),
            Progress::Working => worked_at = Instant::now(),
            Progress::Waiting(text) if worked_at.elapsed() > timeout => return Ok(Err(text)),
            Progress::Waiting(_) => {}
        }
        thread::sleep(PAUSE);
    }
}

/// The line to print about one node: `Ok` if its files are sound.
type Verdict = Result<String, String>;

/// A scrub that a node has been asked for.
#[derive(Debug, Clone, Copy)]
struct Scrub {
    /// The value that the INFO field `scrubs` has after this scrub.
    last: u64,
    /// The INFO fields `damaged_files_found` and `repairs` before this scrub.
    found: u64,
    repairs: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Progress {
    /// The node reads its files, or saves a snapshot.
    Working,
    /// The node has damaged files, and has not begun to replace them.
    Waiting(String),
    Ended(Verdict),
}

impl Scrub {
    /// Judges this scrub by the node's current `info`.
    fn progress(self, info: &NodeInfo) -> Progress {
        if info.text("phase") != Some("running") || info.number("repairs") != Some(self.repairs) {
            return Progress::Ended(
                Err("it stopped scrubbing, because it stops or is being repaired".into()),
            );
        }
        if info.number("scrubs") < Some(self.last) {
            return Progress::Working;
        }
        let Some(files) = info.text("damaged_files").filter(|files| !files.is_empty()) else {
            return Progress::Ended(Ok(
                match info.number("damaged_files_found").unwrap_or(0).saturating_sub(self.found) {
                    0 => "all files are sound".into(),
                    1 => "1 damaged file was replaced; check this disk".into(),
                    count => format!("{count} damaged files were replaced; check this disk"),
                },
            ));
        };
        match info.text("snapshot_trouble") {
            _ if info.number("snapshot_in_progress") == Some(1) => Progress::Working,
            Some(why) => Progress::Waiting(format!("{files} stays damaged, because the node {why}")),
            None => Progress::Waiting(format!("{files} stays damaged")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(fields: &str) -> Progress {
        let info = format!("phase:running repairs:0 scrubs:4 damaged_files_found:2 damaged_files: {fields}");
        Scrub { last: 4, found: 2, repairs: 0 }.progress(&NodeInfo::parse(&info.replace(' ', "\n")))
    }

    #[test]
    fn scrub_succeeds_only_after_its_own_pass_has_ended_and_no_damage_is_left() {
        assert_eq!(progress("scrubs:3"), Progress::Working);
        assert_eq!(progress("damaged_files:vote snapshot_in_progress:1"), Progress::Working);
        assert_eq!(progress("damaged_files:vote"), Progress::Waiting("vote stays damaged".into()));
        assert_eq!(progress(""), Progress::Ended(Ok("all files are sound".into())));
        let replaced = Ok("1 damaged file was replaced; check this disk".into());
        assert_eq!(progress("damaged_files_found:3"), Progress::Ended(replaced));
    }

    #[test]
    fn scrub_fails_if_the_node_gives_up_its_directory() {
        assert!(matches!(progress("scrubs:3 repairs:1"), Progress::Ended(Err(_))));
    }
}
