//! `quorate shard status`: asks the leader of each group for its state, prints a table, and checks that the
//! groups are consistent with each other.

use std::ops::RangeInclusive;
use std::thread;
use std::time::{Duration, Instant};

use super::site::{GREETING, refusal_in};
use crate::cli::clusters::describe_split;
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::{Failure, printable, say};
use crate::tools::blocking_client::Connector;
use crate::tools::crawl::Crawl;
use crate::tools::node_info::{GroupInfo, NodeInfo};
use crate::tools::server_error::ServerError;

/// The delay before the nodes are asked for their leader again.
const PAUSE: Duration = Duration::from_millis(100);

const SEE_REPAIR: &str = "'quorate shard repair --dry-run' shows what can be done";

/// The result of querying the nodes at one group's addresses.
#[derive(Default)]
struct Answer {
    id: u64,
    /// The address and INFO of the leader found at these addresses, if any.
    leader: Option<(String, NodeInfo)>,
    has_several_clusters: bool,
    /// A message about a node that answered with an error reply, if any did.
    refusal: Option<String>,
}

impl Answer {
    fn ask(connector: &Connector, group: &GroupInfo) -> Self {
        let mut crawl = Crawl::new(connector, &group.nodes, GREETING);
        let visits: Vec<_> = crawl.by_ref().collect();
        let refusal = visits.iter().find_map(refusal_in);
        let nodes = visits.into_iter().filter_map(|it| Some((it.address, it.answer.ok()?.0)));
        let leaders = nodes.filter(|(_, info)| info.leads());
        let leader = leaders
            .max_by_key(|(_, info)| (info.number("shard_group") == Some(group.id), info.number("term")));
        Self { id: group.id, leader, has_several_clusters: crawl.met_several_clusters(), refusal }
    }

    /// Returns the leader's INFO, unless the leader belongs to a cluster other than this group.
    fn info(&self) -> Option<&NodeInfo> {
        self.leader.as_ref().map(|it| &it.1).filter(|it| it.number("shard_group") == Some(self.id))
    }

    /// Returns why this group is unhealthy, or `None` if it is healthy.
    fn fault(&self) -> Option<String> {
        let Some(info) = self.info() else {
            return Some(match self.leader {
                Some(_) => format!(
                    "another cluster answers at its addresses, so it may have lost its data. {SEE_REPAIR}"
                ),
                None => self.refusal.clone().unwrap_or("no leader answers".into()),
            });
        };
        let flags = [
            ("shard_stuck", "its move is stuck"),
            ("shard_split", "a repair has missed a group that calls it"),
            ("shard_unreached", "it cannot reach all other groups"),
        ];
        let flagged = flags.into_iter().find(|(name, _)| info.number(name) > Some(0)).map(|it| it.1);
        let several = self.has_several_clusters.then_some("its nodes belong to several clusters");
        several.or(info.text("writes_refused")).or(flagged).map(Into::into)
    }
}

/// Returns one message for each problem: unhealthy groups, groups of another sharded cluster, and slots that
/// are served twice or not at all.
fn faults(answers: &[Answer]) -> Vec<String> {
    let mut all: Vec<_> =
        answers.iter().filter_map(|it| Some(format!("group {}: {}", it.id, it.fault()?))).collect();
    let infos = || answers.iter().filter_map(|it| Some((it.id, it.info()?)));
    let mut tables = infos().filter_map(|(id, info)| Some((id, info.text("shard_id")?)));
    if let Some((first, model)) = tables.next() {
        let foreign = tables.filter(|(_, table)| *table != model);
        all.extend(
            foreign
                .map(|(id, _)| format!("group {id} belongs to another sharded cluster than group {first}")),
        );
    }
    // Check slot coverage only if no migration is running. During a migration, the target group claims slots
    // before the source group has dropped them.
    if all.is_empty() && infos().all(|(_, info)| info.number("shard_moving") != Some(1)) {
        let own = |(id, info): (u64, &NodeInfo)| info.groups().into_iter().find(|it| it.id == id);
        all.extend(coverage_fault(
            infos().filter_map(own).flat_map(|it| it.ranges().collect::<Vec<_>>()).collect(),
        ));
    }
    all
}

/// Returns a message about the first slot that `ranges` cover twice or not at all.
fn coverage_fault(mut ranges: Vec<RangeInclusive<usize>>) -> Option<String> {
    ranges.sort_by_key(|it| *it.start());
    let (mut next, end) = (0, quorate::shard::Slots::ALL.iter().len());
    for range in ranges.into_iter().chain(std::iter::once(end..=end)) {
        if *range.start() < next {
            return Some(format!("two groups serve slot {}. {SEE_REPAIR}", range.start()));
        }
        if *range.start() > next {
            return Some(format!("no group serves slot {next}. {SEE_REPAIR}"));
        }
        next = range.end() + 1;
    }
    None
}

/// Calls `ask` until the answers show no fault that may pass by itself. `pause` waits a moment, or returns
/// false if no time is left.
fn settled_answers(mut ask: impl FnMut() -> Vec<Answer>, mut pause: impl FnMut() -> bool) -> Vec<Answer> {
    let mut answers = ask();
    // A group reports its failure to reach another group with a delay. So the report of a failure from before a
    // repair may appear after the repair, and stays until the group's next attempt.
    let misses_a_group = |it: &Answer| it.info().and_then(|info| info.number("shard_unreached")) > Some(0);
    while answers.iter().any(misses_a_group) && pause() {
        answers = ask();
    }
    if answers.iter().all(|it| it.fault().is_none()) && !faults(&answers).is_empty() {
        // Ask once more before reporting an inconsistency: a short migration may have started and finished
        // between the answers of two groups.
        answers = ask();
    }
    answers
}

/// Prints the status of the sharded cluster that the first answering node belongs to. Fails if a group is
/// unhealthy, or if the given nodes belong to unrelated clusters.
pub(super) fn run(target: &ConnectFlags) -> Result<(), Failure> {
    let groups = target.groups()?;
    if groups.is_empty() {
        return Err(Failure::not_done(
            "no node of a sharded cluster answers there; 'quorate status' shows what does",
        ));
    }
    let shown = show(target, &groups);
    let crawl = Crawl::new(&target.credentials.connector()?, &target.connect, GREETING);
    let nodes: Vec<_> = crawl.filter_map(|it| Some((it.address, it.answer.ok()?.0))).collect();
    describe_split(nodes.iter().map(|(address, info)| (&**address, info)))
        .map_or(shown, |it| Err(Failure::not_done(it)))
}

/// Prints a line for each group, followed by their warnings. Fails unless each slot is served by exactly one
/// group, and all groups accept writes, reach each other and have no stuck migration.
pub(in crate::cli) fn show(target: &ConnectFlags, groups: &[GroupInfo]) -> Result<(), Failure> {
    show_by(target, groups, Instant::now())
}

/// Like [`show`], but waits until `end` for the groups to reach each other.
pub(super) fn show_by(target: &ConnectFlags, groups: &[GroupInfo], end: Instant) -> Result<(), Failure> {
    let connector = target.credentials.connector()?;
    let answers = settled_answers(
        || groups.iter().map(|it| Answer::ask(&connector, it)).collect(),
        || (Instant::now() < end).then(|| thread::sleep(PAUSE)).is_some(),
    );
    let width = groups.iter().map(|it| it.slots.len()).max().unwrap_or(0).clamp(11, 48);
    let line = |[group, slots, leader, nodes, keys, bytes, version]: [&str; 7]| {
        say(printable(
            format!("{group:5}  {slots:width$}  {leader:24}  {nodes:5}  {keys:>10}  {bytes:>12}  {version}")
                .trim_end(),
        ));
    };
    line(["group", "slots", "leader", "nodes", "keys", "bytes", "version"]);
    let mut warnings = Vec::new();
    for (GroupInfo { id, slots, nodes }, answer) in groups.iter().zip(&answers) {
        let of = |name| answer.info().and_then(|it| it.text(name));
        let shown = |name| of(name).unwrap_or("-");
        let leader = answer.leader.as_ref().filter(|_| answer.info().is_some()).map_or("none", |it| &it.0);
        let up = format!("{}/{}", shown("connected_members"), nodes.len());
        line([
            &id.to_string(),
            slots,
            leader,
            &up,
            shown("shard_keys"),
            shown("data_bytes"),
            shown("cluster_version"),
        ]);
        if let Some(planned) = of("shard_slots_planned").filter(|it| *it != "0") {
            say(format_args!("       {} slots have yet to leave", printable(planned)));
        }
        for text in (0..).map_while(|n| answer.info()?.text(&format!("warning{n}"))) {
            if warnings.iter().all(|(_, known)| *known != text) {
                warnings.push((id, text));
            }
        }
    }
    warnings.iter().for_each(|(id, text)| say(printable(&format!("warning of group {id}: {text}"))));
    match &faults(&answers)[..] {
        [] => Ok(()),
        all => Err(Failure::not_done(printable(&all.join("; ")))),
    }
}

/// Returns the INFO of the leader of `nodes`. Waits up to `timeout` for a slow node or for an election, but not if
/// the nodes deny this user.
fn await_leader(connector: &Connector, nodes: &[String], timeout: Duration) -> Result<NodeInfo, Failure> {
    let (end, mut patience) = (Instant::now() + timeout, GREETING);
    loop {
        let (mut why, mut is_denied) = ("'quorate status' shows why".to_owned(), true);
        for visit in Crawl::new(connector, nodes, patience.min(end.saturating_duration_since(Instant::now())))
        {
            why = refusal_in(&visit).unwrap_or(why);
            match visit.answer {
                Ok((info, _)) if info.leads() => return Ok(info),
                Ok(_) => is_denied = false,
                Err(error) => is_denied &= ServerError::within(&error).is_some_and(ServerError::is_denial),
            }
        }
        if is_denied || Instant::now() + PAUSE >= end {
            let text = format!("no leader answers at {}; {why}", nodes.join(","));
            return Err(Failure::not_done(printable(&text)));
        }
        thread::sleep(PAUSE);
        // The first attempts are short, so that a node which hangs does not hide the end of an election.
        patience = (2 * patience).min(timeout);
    }
}

/// Implements `--brief`, for scripts: prints the id, one node address and the slots of each group. Fails while
/// slots are migrating.
pub(super) fn list(target: &ConnectFlags) -> Result<(), Failure> {
    let (connector, mut is_moving) = (target.credentials.connector()?, false);
    let leader = |nodes: &[String]| await_leader(&connector, nodes, target.timeout);
    let first = leader(&target.connect)?;
    if first.number("shard_table_missing") == Some(1) {
        // Fail instead of printing nothing. Otherwise a backup script would mistake a group that has lost its
        // data for an unsharded cluster, and save it as a complete backup.
        return Err(Failure::not_done(
            "this cluster should be a group, but has no slot table; see 'quorate status'",
        ));
    }
    for group in first.groups() {
        let info = leader(&group.nodes)?;
        let own = info
            .groups()
            .into_iter()
            .find(|it| it.id == group.id && info.number("shard_group") == Some(it.id));
        let own =
            own.ok_or_else(|| Failure::not_done(format!("group {} is not at its addresses", group.id)))?;
        is_moving |= info.moves_slots();
        say(printable(
            format!("{} {} {}", own.id, own.nodes.iter().min().map_or("", |it| it), own.slots).trim_end(),
        ));
    }
    if is_moving { Err(Failure::not_done("slots are moving")) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the answers of two otherwise healthy groups when the second group's leader also reports the INFO
    /// `lines`.
    fn answers_with(lines: &str) -> Vec<Answer> {
        let answer = |id, slots, more| {
            let text = format!("shard_group:{id}\nshard_id:7\ngroup{id}:slots={slots},nodes=a:1\n{more}");
            Answer { id, leader: Some(("a:1".into(), NodeInfo::parse(&text))), ..Answer::default() }
        };
        vec![answer(0, "0-8191", ""), answer(1, "8192-16383", lines)]
    }

    fn faults_with(lines: &str) -> Vec<String> {
        faults(&answers_with(lines))
    }

    #[test]
    fn status_after_a_change_waits_until_the_groups_reach_each_other() {
        let faults_after = |pauses| {
            let mut reports = ["shard_unreached:1", "shard_unreached:1", ""].into_iter();
            let mut pauses = 0..pauses;
            faults(&settled_answers(|| answers_with(reports.next().unwrap()), || pauses.next().is_some()))
        };
        assert_eq!(faults_after(5), [""; 0]);
        assert_eq!(faults_after(1), ["group 1: it cannot reach all other groups"]);
    }

    #[test]
    fn shard_status_reports_inconsistent_groups_as_faults() {
        assert!(faults_with("").is_empty());
        assert!(faults_with("group1:slots=8000-16383,nodes=a:1\nshard_moving:1").is_empty());
        for (lines, fault) in [
            ("shard_group:none", "group 1: another cluster answers"),
            ("shard_id:8", "group 1 belongs to another sharded cluster"),
            ("shard_unreached:1", "group 1: it cannot reach"),
            ("shard_split:1", "group 1: a repair has missed"),
            ("group1:slots=8000-16383,nodes=a:1", "two groups serve slot 8000"),
            ("group1:slots=8192-9999 10001-16383,nodes=a:1", "no group serves slot 10000"),
            ("group1:slots=8192-16382,nodes=a:1", "no group serves slot 16383"),
        ] {
            assert!(faults_with(lines).concat().starts_with(fault), "{lines}");
        }
    }
}
