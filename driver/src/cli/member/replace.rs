//! `quorate member replace`: gives a node that has lost its directory its vote back.
//!
//! A replacement takes three membership changes (remove, add, promote), and between them the operator
//! starts the node. The command may end at any point, and the node may start at any point. So the
//! command keeps no plan: it looks at the cluster, and [`next_step`] decides from that [`Sight`] alone.
//! Whenever the command ends, it lists the changes that it has made.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use quorate::codec::resp::Value;

use super::{Options, PAUSE, applications, ask_leader, field};
use crate::cli::{Failure, say};
use crate::tools::node_info::NodeInfo;

/// A healthy member that has lost its connection to the leader is back within this time.
const RECONNECT: Duration = Duration::from_secs(5);

/// What the cluster knows of the node.
#[derive(Debug, Default)]
struct Sight {
    /// The disk with which it is a member.
    disk: Option<String>,
    /// Whether that member is connected to the leader.
    is_connected: bool,
    /// The empty disks with which it has greeted members. Their processes may have ended since.
    applicants: BTreeSet<String>,
    /// The number of its group, if the cluster is sharded.
    group: Option<u64>,
    /// The client addresses of the other groups' nodes, each with its group.
    foreign: Vec<(String, u64)>,
    /// The addresses with which it is a member: for peers, and for clients.
    addresses: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The member is absent, and may only be reconnecting.
    AwaitReturn,
    Remove,
    /// The node is no member, and has not greeted the members with one disk.
    AwaitGreeting,
    Add,
    /// The node was added by a greeting of a process that may have ended.
    AwaitStart,
    Promote,
}

/// `has_added` if this command has added the node. `has_waited` once it has run for [`RECONNECT`].
fn next_step(sight: &Sight, has_added: bool, has_waited: bool) -> Step {
    match &sight.disk {
        None if sight.applicants.len() == 1 => Step::Add,
        None => Step::AwaitGreeting,
        Some(_) if sight.is_connected => Step::Promote,
        // The members refuse the new disk while they know the old one, and a refused node ends. So any
        // wait here would make the operator's next start of the node fail too.
        Some(disk) if sight.applicants.iter().any(|it| it != disk) => Step::Remove,
        Some(_) if has_added => Step::AwaitStart,
        Some(_) if has_waited => Step::Remove,
        Some(_) => Step::AwaitReturn,
    }
}

/// Fails if the given `addresses` show that the operator means another node than the member with this id.
fn check_addresses(sight: &Sight, id: &str, addresses: &[String]) -> Result<(), String> {
    if let Some((address, group)) = sight.foreign.iter().find(|(it, _)| addresses.contains(it)) {
        return Err(format!("{address} is a node of group {group}: give --group {group}; nothing was done"));
    }
    match sight.is_connected && sight.addresses != addresses {
        true => Err(format!(
            "node {id} runs at {}: stop it before another machine replaces it; nothing was done",
            sight.addresses.join("/")
        )),
        false => Ok(()),
    }
}

/// The changes that this command has made so far.
#[derive(Debug, Default, Clone, Copy)]
struct Changes {
    has_removed: bool,
    has_added: bool,
}

impl Changes {
    /// The last line of a command that has failed for the reason `why`.
    fn explain(self, id: &str, why: &str) -> String {
        let done = match (self.has_removed, self.has_added) {
            (false, false) => return why.into(),
            (true, false) => "removed, and is not added again yet",
            (true, true) => "removed and added again, and is not promoted yet",
            (false, true) => "added, and is not promoted yet",
        };
        // A node says this of the one change that it has refused.
        let why = why.replace("; nothing was done", "");
        format!("{why}. Node {id} was {done}. To go on, start node {id} and repeat this command")
    }
}

pub(super) fn run(options: &mut Options) -> Result<(), Failure> {
    let argv = options.command.clone();
    let (id, addresses, force) = (&argv[2], &argv[3..5], &argv[5..]);
    let sight = look(options, id)?;
    check_addresses(&sight, id, addresses).map_err(Failure::not_done)?;
    say(what_is_lost(id, &info(options, "keyspace")?, sight.group));
    if options.is_dry_run {
        say(format_args!("{}; nothing was done", plan(id, &sight)));
        return Ok(());
    }
    let mut changes = Changes::default();
    let reply = replace(options, (id, addresses, force), &mut changes).map_err(|failure| {
        let (code, why) = failure.into_parts();
        Failure::Failed { code, text: changes.explain(id, &why) }
    })?;
    match reply {
        Value::Integer(index) => say(format_args!("done, at index {index} of the log: node {id} is a voter")),
        Value::Bulk(state) => say(format_args!("done already: {}", String::from_utf8_lossy(&state))),
        _ => say("done"),
    }
    Ok(())
}

/// Returns the reply to the promotion.
fn replace(
    options: &mut Options,
    (id, addresses, force): (&str, &[String], &[String]),
    changes: &mut Changes,
) -> Result<Value, Failure> {
    let change = |options: &mut Options, verb: &str, rest: &[String]| {
        options.command = [&["MEMBER".into(), verb.into(), id.into()], rest, force].concat();
        ask_leader(options)
    };
    let (began, mut last) = (Instant::now(), None);
    let (mut end, mut pause) = (began + RECONNECT + options.target.timeout, PAUSE);
    loop {
        let sight = look(options, id)?;
        let step = next_step(&sight, changes.has_added, began.elapsed() >= RECONNECT);
        let is_new = last.replace(step) != Some(step);
        match step {
            Step::Promote => return change(options, "promote", &[]),
            _ if Instant::now() > end => return Err(Failure::not_done(why_stuck(id, &sight))),
            Step::Remove => {
                change(options, "remove", &[])?;
                // Two machines with this id could take turns for ever, so only the first removal earns time.
                if !changes.has_removed {
                    end = Instant::now() + options.target.timeout;
                }
                *changes = Changes { has_removed: true, has_added: false };
                say(format_args!("removed node {id}"));
            }
            Step::Add => {
                change(options, "add", addresses)?;
                changes.has_added = true;
                say(format_args!("added node {id} with its new directory"));
            }
            Step::AwaitReturn | Step::AwaitGreeting | Step::AwaitStart => {
                if is_new {
                    say(waiting(id, step));
                }
                // A node may take long to start, and each look opens connections to all members.
                pause = if is_new { PAUSE } else { (pause * 5 / 4).min(10 * PAUSE) };
                thread::sleep(pause);
            }
        }
    }
}

fn look(options: &mut Options, id: &str) -> Result<Sight, Failure> {
    options.command = vec!["MEMBER".into(), "LIST".into()];
    let members = if let Value::Array(all) = ask_leader(options)? { all } else { Vec::new() };
    let member = members.iter().find(|it| field(it, "id") == id && field(it, "role") != "applicant");
    let leader = info(options, "quorate")?;
    let is_absent = leader.text("absent_members").is_some_and(|all| all.split(',').any(|it| it == id));
    let others = leader.groups().into_iter().filter(|it| Some(it.id) != leader.number("shard_group"));
    Ok(Sight {
        foreign: others.flat_map(|group| group.nodes.into_iter().map(move |it| (it, group.id))).collect(),
        addresses: member.iter().flat_map(|it| [field(it, "peer"), field(it, "client")]).collect(),
        disk: member.map(|it| field(it, "disk")),
        is_connected: member.is_some() && !is_absent,
        applicants: applications(id, options, Instant::now() + options.target.timeout),
        group: leader.number("shard_group"),
    })
}

/// A section of the leader's INFO.
fn info(options: &mut Options, section: &str) -> Result<NodeInfo, Failure> {
    options.command = vec!["INFO".into(), section.into()];
    Ok(NodeInfo::parse(&String::from_utf8_lossy(ask_leader(options)?.text().map_or(&[][..], |it| it))))
}

/// A leader has every committed entry, and the command changes nothing without a leader.
fn what_is_lost(id: &str, keyspace: &NodeInfo, group: Option<u64>) -> String {
    let keys = keyspace.iter().filter_map(|(_, line)| line.strip_prefix("keys=")?.split(',').next());
    let keys: u64 = keys.filter_map(|it| it.parse::<u64>().ok()).sum();
    let whose = group.map_or("the cluster".into(), |group| format!("group {group}"));
    let count = if keys > 0 { format!(" ({keys} keys)") } else { String::new() };
    format!("no data is lost with the directory of node {id}: the leader has all data of {whose}{count}")
}

fn plan(id: &str, sight: &Sight) -> String {
    match next_step(sight, false, true) {
        Step::Promote => {
            format!("node {id} is connected: it would stay, and be promoted unless it is a voter")
        }
        Step::Add | Step::AwaitGreeting => format!("node {id} is no member: it would be added and promoted"),
        Step::Remove | Step::AwaitReturn | Step::AwaitStart => {
            format!("node {id} is not connected: it would be removed, added again and promoted")
        }
    }
}

/// What the operator is to do while the command waits.
fn waiting(id: &str, step: Step) -> String {
    if step == Step::AwaitReturn {
        let seconds = RECONNECT.as_secs();
        return format!(
            "node {id} is not connected; giving it {seconds} s to return. Do not start it empty yet"
        );
    }
    let directory = if step == Step::AwaitStart { "that directory" } else { "an empty directory" };
    format!("waiting for node {id}: start it now with {directory}, even if it was refused before")
}

fn why_stuck(id: &str, sight: &Sight) -> String {
    let disks: Vec<_> = sight.applicants.iter().map(String::as_str).collect();
    if disks.len() > 1 {
        let disks = disks.join(", ");
        return format!(
            "node {id} has come with the disks {disks}; run only one such node; nothing was done"
        );
    }
    format!("node {id} has not connected within --timeout-ms: start it, or see its log; nothing was done")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_of_another_group_or_at_other_addresses_is_not_taken_for_the_member() {
        let pair = |host: &str| vec![format!("{host}:7201"), format!("{host}:7101")];
        let mut sight =
            Sight { foreign: vec![("b:7101".into(), 1)], addresses: pair("a"), ..Sight::default() };
        assert!(check_addresses(&sight, "3", &pair("b")).unwrap_err().contains("--group 1"));
        assert_eq!(check_addresses(&sight, "3", &pair("c")), Ok(()));
        sight.is_connected = true;
        assert!(
            check_addresses(&sight, "3", &pair("c")).is_err()
                && check_addresses(&sight, "3", &pair("a")).is_ok()
        );
    }

    fn absent(disk: Option<&str>, applicants: &[&str]) -> Sight {
        let applicants = applicants.iter().map(|&it| it.into()).collect();
        Sight { disk: disk.map(Into::into), applicants, ..Sight::default() }
    }

    /// Counterexample: the command waited for 5 s, and the node that was started meanwhile ended again.
    #[test]
    fn a_node_that_was_refused_with_another_disk_is_removed_at_once() {
        assert_eq!(next_step(&absent(Some("old"), &["new"]), false, false), Step::Remove);
        assert_eq!(next_step(&absent(Some("old"), &[]), false, false), Step::AwaitReturn);
        assert_eq!(next_step(&absent(Some("old"), &[]), false, true), Step::Remove);
    }

    #[test]
    fn a_connected_member_is_never_removed() {
        let sight = Sight { is_connected: true, ..absent(Some("old"), &["new"]) };
        assert_eq!(next_step(&sight, false, true), Step::Promote);
    }

    /// Counterexample: the command removed the node that it had just added, because that had not started yet.
    #[test]
    fn an_added_node_stays_until_it_comes_with_yet_another_disk() {
        assert_eq!(next_step(&absent(None, &[]), false, true), Step::AwaitGreeting);
        assert_eq!(next_step(&absent(None, &["new", "newer"]), false, true), Step::AwaitGreeting);
        assert_eq!(next_step(&absent(None, &["new"]), false, true), Step::Add);
        // A follower that has not heard of the addition still lists the applicant.
        assert_eq!(next_step(&absent(Some("new"), &["new"]), true, true), Step::AwaitStart);
        assert_eq!(next_step(&absent(Some("new"), &["newer"]), true, true), Step::Remove);
    }

    #[test]
    fn a_failure_after_the_removal_does_not_say_that_nothing_was_done() {
        let why = "node 3 is away; nothing was done";
        assert_eq!(Changes::default().explain("3", why), why);
        assert_eq!(
            Changes { has_removed: true, has_added: false }.explain("3", why),
            "node 3 is away. Node 3 was removed, and is not added again yet. To go on, start node 3 and \
             repeat this command"
        );
    }

    #[test]
    fn the_keys_of_all_databases_are_counted() {
        let keyspace = NodeInfo::parse("db0:keys=7,expires=1\ndb2:keys=3,expires=0\n");
        assert!(what_is_lost("3", &keyspace, Some(2)).ends_with("all data of group 2 (10 keys)"));
    }
}
