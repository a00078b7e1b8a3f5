//! `quorate recover` with several directories, or with one that is damaged: decides whether the command may go
//! on, and tells the operator what is damaged and what is missing.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use quorate::internal::salvage::Plan;
use quorate::raft::LogIndex;
use quorate::replica::StateMachine;
use quorate_files::internal::recovery::report::{directories, dissent, line, loss, verdict};
use quorate_files::internal::recovery::{SourceDisk, Until};

use super::{Failure, ends_with, failure, state_lines};
use crate::flags::Usage;
use crate::tools::salvage::scan;

/// Combines the directories `paths`. Returns the state, as of `until` if given, and a report for the operator.
///
/// A loss that is known needs `--until`, because `--yes` in a script must not accept it unseen. A single
/// damaged directory always needs `--until`, since other directories are likely to give a better result.
pub(super) fn read<S: StateMachine>(
    paths: &[PathBuf],
    until: Option<Until>,
) -> Result<(SourceDisk<S>, String), Failure> {
    let salvage = scan(paths).map_err(|error| failure("data-dir", error))?;
    let (plan, found) = (&salvage.plan, directories(&salvage));
    let refusal = |flag, what: &str| Usage::flag(flag, format_args!("{what}\n\n{found}{}", advice(plan)));
    if until.is_none() && (paths.len() == 1 || !plan.is_complete()) {
        return Err(refusal("data-dir", &loss(plan).unwrap_or("the directory is damaged".into())).into());
    }
    let replay = salvage
        .at::<S>(until.unwrap_or(Until::Index(plan.last.index)))
        .map_err(|error| failure("data-dir", error))?
        .ok_or_else(|| refusal("until", &format!("that moment cannot be rebuilt, only {}", reach(plan))))?;
    let replay = salvage.of_majority(replay).map_err(|error| failure("data-dir", error))?;

    let last = replay.applied();
    let mut text = format!("{found}the result, for node {}\n", plan.directories[0].identity.node);
    line(&mut text, "last entry", format_args!("term {}, index {}", last.term, last.index));
    line(&mut text, "reach", reach(plan));
    loss(plan).into_iter().for_each(|loss| line(&mut text, "missing", loss));
    let dissent = dissent(&salvage, &replay);
    let verdict = match until {
        Some(_) => ends_with(&replay) + &dissent.unwrap_or_default(),
        None => dissent.unwrap_or_else(|| verdict(plan).into()),
    };
    let source = salvage.into_source(replay);
    state_lines(&mut text, &source, "as far as the directories know");
    Ok((source, text + &verdict))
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
