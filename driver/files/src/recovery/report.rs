//! Tells the operator what a salvage has found damaged, and what may be lost.

use std::fmt::{Display, Write as _};
use std::ops::RangeInclusive;
use std::path::Path;

use quorate_core::internal::Replay;
use quorate_core::internal::salvage::{LogEnd, Plan};
use quorate_core::raft::LogIndex;
use quorate_core::replica::StateMachine;
use quorate_core::storage::Identity;

use super::Salvage;

/// The number of damaged places that are listed for each directory.
const LISTED: usize = 20;

const CONFIRMED: &str = "
No acknowledged write is lost, unless several disks have dropped the same writes without a trace: the
logs of more than a majority of the voters are readable at their ends, and the result is at least as new
as each of them. The result can include writes that were never acknowledged.
";

const PROVEN: &str = "
No loss is visible, but the last writes may be lost: the result is as new as the logs of a bare majority
of the voters. If a disk has zeroed the end of one of those logs, nothing shows that. Add the directory
of every other node that still has one. The result can include writes that were never acknowledged.
";

const NOT_PROVEN: &str = "
Acknowledged writes may be lost: the result has every entry that these directories show, but they are
not a majority of the voters with logs that are readable at their ends. Writes that were acknowledged
later are lost. Add the directory of every other node that still has one. The result can include writes
that were never acknowledged.
";

/// Says what a complete `plan` proves about the acknowledged writes.
pub fn verdict(plan: &Plan) -> &'static str {
    match (plan.is_confirmed(), plan.is_proven) {
        (true, _) => CONFIRMED,
        (false, true) => PROVEN,
        (false, false) => NOT_PROVEN,
    }
}

/// Names the directories that hold another state than `result`, if there are any. This replaces the [`verdict`].
pub fn dissent<S: StateMachine>(salvage: &Salvage, result: &Replay<S>) -> Option<String> {
    let paths: Vec<_> = salvage.dissenters(result).iter().map(|it| it.display().to_string()).collect();
    (!paths.is_empty()).then(|| {
        format!(
            "\nAcknowledged writes may be lost: the nodes' states differ, and the result is not that of {}. \
             Keep all directories, and check the result. History::trust chooses whose state counts, and still uses all logs.\n",
            paths.join(" and ")
        )
    })
}

/// Describes each directory, with its damaged places.
pub fn directories(salvage: &Salvage) -> String {
    let mut text = String::new();
    for (input, found) in salvage.inputs.iter().zip(&salvage.plan.directories) {
        let _ = writeln!(text, "{}", owner(&input.path, &found.identity));
        let end = match found.end {
            LogEnd::Intact => "",
            LogEnd::Unconfirmed => "; only a snapshot shows this",
            LogEnd::Torn => "; an incomplete or damaged write follows",
            LogEnd::Lost => "; later entries may be lost",
        };
        line(
            &mut text,
            "last entry",
            format_args!("term {}, index {}{end}", found.last.term, found.last.index),
        );
        found.damage.iter().take(LISTED).for_each(|damage| line(&mut text, "damage", damage));
        if found.damage.len() > LISTED {
            line(&mut text, "damage", format_args!("{} more places", found.damage.len() - LISTED));
        }
        input.notes.iter().for_each(|note| line(&mut text, "note", note));
        text.push('\n');
    }
    text
}

/// Says which entries are missing, or returns `None` if none are known to be. Scripts take the first missing
/// entry from the first "log index N" of an error, as they do with the errors of a node.
pub fn loss(plan: &Plan) -> Option<String> {
    let range = |it: &RangeInclusive<LogIndex>| match it.start() == it.end() {
        true => format!("log index {}", it.start()),
        false => format!("log index {} to {}", it.start(), it.end()),
    };
    let ranges: Vec<_> = plan.missing.iter().map(range).collect();
    let entries = (!ranges.is_empty())
        .then(|| format!("no directory has a usable copy of {}", ranges.join(", or of ")));
    let after = plan.missing.last().map_or(0, |it| *it.end()).max(plan.last.index).saturating_add(1);
    let end = plan
        .is_end_lost
        .then(|| format!("the log may have gone on from index {after}, but no directory has that part"));
    [entries, end].into_iter().flatten().reduce(|entries, end| format!("{entries}; {end}"))
}

/// Says to which node, disk and cluster `directory` belongs.
pub fn owner(directory: &Path, identity: &Identity) -> String {
    let (node, disk, cluster) = (identity.node, identity.disk, identity.cluster.unwrap_or(0));
    format!("{} is the directory of node {node}, disk {disk}, of cluster {cluster:032x}", directory.display())
}

/// Appends one line of a report.
pub fn line(text: &mut String, name: &str, value: impl Display) {
    // Writing to a string does not fail.
    let _ = writeln!(text, "  {name:<12}{value}");
}
