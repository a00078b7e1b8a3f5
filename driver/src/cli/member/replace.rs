//! `quorate member replace`: makes a node that has lost its data directory a voter again.
//!
//! A replacement takes three membership changes (remove, add, promote), and between them the operator starts
//! the node. The command may be interrupted at any point, and the node may start at any point. So the command
//! stores no plan: it repeatedly inspects the cluster, and [`next_step`] decides from that observation (a
//! [`Sight`]) alone. However the command ends, it lists the changes that it has made.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use quorate::redis::resp::Value;

use super::{Options, PATIENCE, PAUSE, applications, ask_leader, field};
use crate::cli::{Failure, printable, say};
use crate::tools::blocking_client::BlockingConnection;
use crate::tools::node_info::NodeInfo;

/// The time within which a healthy member is expected to reconnect to the leader.
const RECONNECT: Duration = Duration::from_secs(5);

/// What the cluster currently reports about the node that is being replaced.
#[derive(Debug, Default)]
struct Sight {
    /// The node's disk id in the cluster's configuration, or `None` if the node is not a member.
    disk: Option<String>,
    /// Whether the node is a member and is connected to the leader.
    is_connected: bool,
    /// The ids of the empty disks with which the node has asked members to join. The processes that asked may
    /// have exited since.
    applicants: BTreeSet<String>,
    /// The id of the node's shard group, if the cluster is sharded.
    group: Option<u64>,
    /// The client addresses of the nodes of other shard groups, each with its group id.
    foreign: Vec<(String, u64)>,
    /// The node's peer address and client address in the cluster's configuration. Empty if the node is not a
    /// member.
    addresses: Vec<String>,
    /// The value of `--cluster` for the replacement: each member as `ID=PEER/CLIENT`.
    list: Vec<String>,
    /// Whether a node of another cluster answers at the client address that the replacement is to have.
    has_founded: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Wait, because the member is disconnected but may be about to reconnect.
    AwaitReturn,
    Remove,
    /// Wait until the node, which is not a member, has asked to join with exactly one disk.
    AwaitGreeting,
    Add,
    /// Wait for the added node to connect. The process that asked to join may have exited, so the operator may
    /// have to start it again.
    AwaitStart,
    /// Wait, because the node has founded a second cluster. Nobody calls a node that has been removed, so a founder
    /// that is started empty with its old settings cannot know better.
    AwaitNewSettings,
    Promote,
}

/// Chooses the next step of the replacement. `has_added` is true if this command has added the node, and
/// `has_waited` is true once the command has run for [`RECONNECT`].
fn next_step(sight: &Sight, has_added: bool, has_waited: bool) -> Step {
    match &sight.disk {
        None if sight.applicants.len() == 1 => Step::Add,
        None if sight.has_founded => Step::AwaitNewSettings,
        None => Step::AwaitGreeting,
        Some(_) if sight.is_connected => Step::Promote,
        // Remove the old member without waiting. While the old disk is in the configuration, the members reject
        // the new disk and the rejected node exits. Waiting would make the operator's next start of the node
        // fail too.
        Some(disk) if sight.applicants.iter().any(|it| it != disk) => Step::Remove,
        Some(_) if has_added => Step::AwaitStart,
        Some(_) if has_waited => Step::Remove,
        Some(_) => Step::AwaitReturn,
    }
}

/// Guards against replacing the wrong node. Fails if `addresses` belong to another shard group, or if member
/// `id` is still connected at different addresses.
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

/// The membership changes that this command has made so far.
#[derive(Debug, Default, Clone, Copy)]
struct Changes {
    has_removed: bool,
    has_added: bool,
}

impl Changes {
    /// Builds the final error message from the reason `why`, the changes already made, and how to continue.
    fn explain(self, id: &str, why: &str) -> String {
        let done = match (self.has_removed, self.has_added) {
            (false, false) => return why.into(),
            (true, false) => "removed, and is not added again yet",
            (true, true) => "removed and added again, and is not promoted yet",
            (false, true) => "added, and is not promoted yet",
        };
        // The server's "nothing was done" refers only to the change that it refused. Drop the phrase, because
        // earlier changes were made.
        let why = why.replace("; nothing was done", "");
        format!("{why}. Node {id} was {done}. To go on, start node {id} and repeat this command")
    }
}

pub(super) fn run(options: &mut Options) -> Result<(), Failure> {
    let argv = options.command.clone();
    let (id, addresses, force) = (&argv[2], &argv[3..5], &argv[5..]);
    let sight = look(options, id, addresses)?;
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

/// Removes, adds and promotes the node as needed, and records each change in `changes`. Returns the leader's
/// reply to the promotion.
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
        let sight = look(options, id, addresses)?;
        let step = next_step(&sight, changes.has_added, began.elapsed() >= RECONNECT);
        let is_new = last.replace(step) != Some(step);
        match step {
            Step::Promote => match change(options, "promote", &[]) {
                // A node that repairs itself gets its vote without this command.
                Err(Failure::Failed { text, .. }) if text.contains("has a vote already") => {
                    return Ok(Value::Bulk(format!("node {id} has its vote").into()));
                }
                result => return result,
            },
            _ if Instant::now() > end => return Err(Failure::not_done(why_stuck(id, &sight))),
            Step::Remove => {
                change(options, "remove", &[])?;
                // Only the first removal restarts the timeout. Otherwise two machines with this node id could
                // replace each other forever.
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
            Step::AwaitReturn | Step::AwaitGreeting | Step::AwaitStart | Step::AwaitNewSettings => {
                if is_new {
                    say(waiting(id, step, &sight));
                }
                // Back off, because a node may take long to start and each poll opens connections to all
                // members.
                pause = if is_new { PAUSE } else { (pause * 5 / 4).min(10 * PAUSE) };
                thread::sleep(pause);
            }
        }
    }
}

/// Inspects the cluster, and whatever runs at the peer and client `addresses` of the replacement.
fn look(options: &mut Options, id: &str, addresses: &[String]) -> Result<Sight, Failure> {
    options.command = vec!["MEMBER".into(), "LIST".into()];
    let members = if let Value::Array(all) = ask_leader(options)? { all } else { Vec::new() };
    let member = members.iter().find(|it| field(it, "id") == id && field(it, "role") != "applicant");
    let leader = info(options, "quorate")?;
    let is_absent = leader.text("absent_members").is_some_and(|all| all.split(',').any(|it| it == id));
    let others = leader.groups().into_iter().filter(|it| Some(it.id) != leader.number("shard_group"));
    let is_other = |it: &&Value| field(it, "id") != id && field(it, "role") != "applicant";
    let place = |it| format!("{}={}/{}", field(it, "id"), field(it, "peer"), field(it, "client"));
    let cluster_at = |client: &String| {
        let until = Instant::now() + PATIENCE;
        let mut node = BlockingConnection::connect_with(&options.connector, client, until).ok()?;
        NodeInfo::ask(&mut node, until).ok().filter(|it| it.text("node_id") == Some(id))?.cluster()
    };
    let cluster = addresses.last().filter(|_| member.is_none()).and_then(cluster_at);
    Ok(Sight {
        has_founded: cluster.is_some() && cluster != leader.cluster(),
        list: members
            .iter()
            .filter(is_other)
            .map(place)
            .chain([format!("{id}={}", addresses.join("/"))])
            .collect(),
        foreign: others.flat_map(|group| group.nodes.into_iter().map(move |it| (it, group.id))).collect(),
        addresses: member.iter().flat_map(|it| [field(it, "peer"), field(it, "client")]).collect(),
        disk: member.map(|it| field(it, "disk")),
        is_connected: member.is_some() && !is_absent,
        applicants: applications(id, options, Instant::now() + options.target.timeout),
        group: leader.number("shard_group"),
    })
}

/// Reads one section of the leader's INFO.
fn info(options: &mut Options, section: &str) -> Result<NodeInfo, Failure> {
    options.command = vec!["INFO".into(), section.into()];
    Ok(NodeInfo::parse(&String::from_utf8_lossy(ask_leader(options)?.text().map_or(&[][..], |it| it))))
}

/// Returns the message that no data is lost with the node's directory. This always holds, because the command
/// needs a leader and a leader has every committed entry.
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
        Step::AwaitNewSettings => has_founded(id, sight),
        Step::Add | Step::AwaitGreeting => {
            format!("node {id} is no member: it would be added and promoted")
        }
        Step::Remove | Step::AwaitReturn | Step::AwaitStart => {
            format!("node {id} is not connected: it would be removed, added again and promoted")
        }
    }
}

/// Returns the message that tells the operator what to do while the command waits in `step`.
fn waiting(id: &str, step: Step, sight: &Sight) -> String {
    if step == Step::AwaitReturn {
        let seconds = RECONNECT.as_secs();
        return format!(
            "node {id} is not connected; giving it {seconds} s to return. Do not start it empty yet"
        );
    }
    if step == Step::AwaitNewSettings {
        return has_founded(id, sight);
    }
    let directory = if step == Step::AwaitStart { "that directory" } else { "an empty directory" };
    format!(
        "waiting for node {id}: start it now with {directory}, even if it was refused before. Its flags must \
         list the other members too: --cluster {}",
        printable(&sight.list.join(","))
    )
}

fn has_founded(id: &str, sight: &Sight) -> String {
    format!(
        "node {id} serves a second cluster: stop it now, and move its directory away, which alone has the writes that \
         it has acknowledged. Then start it with --cluster {}",
        printable(&sight.list.join(","))
    )
}

fn why_stuck(id: &str, sight: &Sight) -> String {
    if sight.has_founded {
        return has_founded(id, sight);
    }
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
    fn member_replace_rejects_addresses_that_conflict_with_the_cluster() {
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

    /// Regression test: the command waited 5 s before the removal, so a node started during that time was
    /// rejected and exited again.
    #[test]
    fn member_replace_removes_the_old_node_once_its_replacement_appears() {
        assert_eq!(next_step(&absent(Some("old"), &["new"]), false, false), Step::Remove);
        assert_eq!(next_step(&absent(Some("old"), &[]), false, false), Step::AwaitReturn);
        assert_eq!(next_step(&absent(Some("old"), &[]), false, true), Step::Remove);
    }

    #[test]
    fn member_replace_says_that_the_removed_node_has_founded_a_second_cluster() {
        let sight = Sight { has_founded: true, list: vec!["2=b:1/b:2".into()], ..absent(None, &[]) };
        for text in [waiting("1", next_step(&sight, false, true), &sight), why_stuck("1", &sight)] {
            assert!(
                text.contains("serves a second cluster") && text.contains("--cluster 2=b:1/b:2"),
                "{text}"
            );
        }
    }

    #[test]
    fn member_replace_never_removes_a_connected_member() {
        let sight = Sight { is_connected: true, ..absent(Some("old"), &["new"]) };
        assert_eq!(next_step(&sight, false, true), Step::Promote);
    }

    /// Regression test: the command removed the node that it had just added, because that node had not started
    /// yet.
    #[test]
    fn member_replace_does_not_remove_the_node_that_it_just_added() {
        assert_eq!(next_step(&absent(None, &[]), false, true), Step::AwaitGreeting);
        assert_eq!(next_step(&absent(None, &["new", "newer"]), false, true), Step::AwaitGreeting);
        assert_eq!(next_step(&absent(None, &["new"]), false, true), Step::Add);
        // A follower that has not yet learned of the addition still lists the node as waiting to join.
        assert_eq!(next_step(&absent(Some("new"), &["new"]), true, true), Step::AwaitStart);
        assert_eq!(next_step(&absent(Some("new"), &["newer"]), true, true), Step::Remove);
    }

    #[test]
    fn failed_member_replace_reports_that_it_already_removed_the_node() {
        let why = "node 3 is away; nothing was done";
        assert_eq!(Changes::default().explain("3", why), why);
        assert_eq!(
            Changes { has_removed: true, has_added: false }.explain("3", why),
            "node 3 is away. Node 3 was removed, and is not added again yet. To go on, start node 3 and \
             repeat this command"
        );
    }

    #[test]
    fn member_replace_counts_the_keys_of_all_databases() {
        let keyspace = NodeInfo::parse("db0:keys=7,expires=1\ndb2:keys=3,expires=0\n");
        assert!(what_is_lost("3", &keyspace, Some(2)).ends_with("all data of group 2 (10 keys)"));
    }
}
