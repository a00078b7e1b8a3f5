//! `quorate recover` with several directories, or with one that is damaged: decides whether the command may go
//! on, and tells the operator what is damaged and what is missing.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use quorate::raft::LogIndex;
use quorate::replica::StateMachine;
use quorate::storage::salvage::{LogEnd, Plan};

use super::{Failure, ends_with, failure, line, state_lines};
use crate::flags::Usage;
use crate::tools::past::Until;
use crate::tools::recovery::SourceDisk;
use crate::tools::salvage::Salvage;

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

/// Combines the directories `paths`. Returns the state, as of `until` if given, and a report for the operator.
///
/// A loss that is known needs `--until`, because `--yes` in a script must not accept it unseen. A single
/// damaged directory always needs `--until`, since other directories are likely to give a better result.
pub(super) fn read<S: StateMachine>(
    paths: &[PathBuf],
    until: Option<Until>,
) -> Result<(SourceDisk<S>, String), Failure> {
    let salvage = Salvage::read(paths).map_err(|error| failure("data-dir", error))?;
    let (plan, found) = (&salvage.plan, directories(&salvage));
    let refusal = |flag, what: &str| Usage::flag(flag, format_args!("{what}\n\n{found}{}", advice(plan)));
    if until.is_none() && (paths.len() == 1 || !plan.is_complete()) {
        return Err(refusal("data-dir", &loss(plan).unwrap_or("the directory is damaged".into())).into());
    }
    let replay = salvage
        .at::<S>(until.unwrap_or(Until::Index(plan.last.index)))
        .map_err(|error| failure("data-dir", error))?
        .ok_or_else(|| refusal("until", &format!("that moment cannot be rebuilt, only {}", reach(plan))))?;

    let last = replay.applied();
    let mut text = format!("{found}the result, for node {}\n", plan.directories[0].identity.node);
    line(&mut text, "last entry", format_args!("term {}, index {}", last.term, last.index));
    line(&mut text, "reach", reach(plan));
    loss(plan).into_iter().for_each(|loss| line(&mut text, "missing", loss));
    let verdict = match until {
        Some(_) => ends_with(&replay),
        None if plan.is_confirmed() => CONFIRMED.into(),
        None if plan.is_proven => PROVEN.into(),
        None => NOT_PROVEN.into(),
    };
    let source = salvage.into_source(replay);
    state_lines(&mut text, &source, "as far as the directories know");
    Ok((source, text + &verdict))
}

/// Describes each directory, with its damaged places.
fn directories(salvage: &Salvage) -> String {
    let mut text = String::new();
    for (input, found) in salvage.inputs.iter().zip(&salvage.plan.directories) {
        let _ = writeln!(text, "{}", super::owner(&input.path, &found.identity));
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
fn loss(plan: &Plan) -> Option<String> {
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

/// Describes the indexes that `--until` can recover.
fn reach(plan: &Plan) -> String {
    let mut ranges: Vec<RangeInclusive<LogIndex>> = Vec::new();
    for base in plan.bases.iter().filter(|base| base.reach > 0) {
        let joined = ranges.pop_if(|last| last.end().saturating_add(1) >= base.last.index);
        ranges.push(joined.map_or(base.last.index.max(1), |it| *it.start())..=base.reach);
    }
    let each = ranges.iter().map(|it| format!("from index {} to index {}", it.start(), it.end()));
    each.reduce(|all, next| format!("{all}, and {next}")).unwrap_or("nothing".into())
}

fn advice(plan: &Plan) -> String {
    let others = "Nothing was written. Keep all directories, and add those of the other nodes with more \
                  --data-dir flags.\nIf there are no others,";
    let what = match plan.reach() {
        0 => "restore a backup: no intact snapshot precedes the intact entries".into(),
        last if plan.is_complete() => format!("--until {last} recovers every entry that is shown here"),
        last => format!("--until {last} recovers everything before the damage, and no later write"),
    };
    let doubt = match plan.reach() > plan.commit {
        true => format!("\nThe entries after index {} are not known to be committed.", plan.commit),
        false => String::new(),
    };
    format!("{others} {what}.{doubt}")
}
