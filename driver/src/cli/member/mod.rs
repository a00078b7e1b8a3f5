//! `quorate member`, `quorate transfer` and `quorate upgrade`: change the members, the leader and the version
//! of a cluster.
//!
//! Each subcommand becomes one server command, which `ask_leader` sends to the leader and retries where that is
//! safe. The exception is `member replace`, in `replace.rs`, which makes several membership changes in a row.

mod replace;

use std::collections::BTreeSet;
use std::io;
use std::thread;
use std::time::{Duration, Instant};

use lexopt::{Arg, Parser};
use quorate::raft::{CLUSTER_VERSION, Priority};
use quorate::redis::resp::Value;

use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, NOT_DONE, NOT_KNOWN, say};
use crate::address;
use crate::flags::{self, LOCAL_NODES, Usage};
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::crawl::{Crawl, Visit};
use crate::tools::server_error::ServerError;

const MEMBER_HELP: &str = "\
usage: quorate member list [--json]              [FLAGS]
       quorate member add ID=PEER/CLIENT         [FLAGS]
       quorate member promote ID                 [FLAGS]
       quorate member demote ID                  [FLAGS]
       quorate member remove ID                  [FLAGS]
       quorate member replace ID=PEER/CLIENT     [FLAGS]
       quorate member move ID=PEER/CLIENT        [FLAGS]
       quorate member priority ID N              [FLAGS]

Changes the members of a running cluster, one node at a time. Each command can be repeated: if the
members are as it asks, it says so and exits with 0. A new node needs none of them: it joins and gets
its vote by itself if its --cluster lists it. 'add' is for a node that waits for an operator, as its log
says. The node then receives the log, but has no vote. 'promote' waits until it has caught up, and gives
it a vote. A command is done when a majority has stored the change.

'replace' is for a node whose directory is lost or damaged. It removes the node unless that is connected,
asks you to start it with an empty directory, adds it, and promotes it. If it fails, it says which of
these it has done, and you can repeat it.

A removed node stops once it learns of its removal. One that was removed before it had received the log
keeps waiting to be added: stop it yourself.

'priority' says how much a node is wanted as the leader, from 0 to 255; the default is 1. Leadership
moves to the highest voter that has stayed healthy for a while. One with 0 leads only while no other can.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up (30000)
  --force           make the change although too few voters are connected, so it may never be done
  --dry-run         only show what 'replace' would do

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

const TRANSFER_HELP: &str = "\
usage: quorate transfer [ID] [FLAGS]

Transfers leadership to node ID, or to the most suitable node. Writes wait for some milliseconds.
It returns by itself to a voter of higher priority: see 'quorate member --help'.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up (30000)

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

const UPGRADE_HELP: &str = "\
usage: quorate upgrade --yes [FLAGS]

Enables the features that the builds of all nodes have in common. Run it when all nodes have the new
build and it works well. Earlier builds then refuse the cluster and its directories, and this cannot be
undone. 'quorate status' shows what each node supports. The command can be repeated.

  --yes             confirm that this cannot be undone
  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up (30000)

Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

/// The delay before a request to the leader is retried.
const PAUSE: Duration = Duration::from_millis(100);

/// The timeout for each node's answer while searching for the leader.
const PATIENCE: Duration = Duration::from_secs(1);

/// Selects one of the three subcommands that this module implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Member,
    Transfer,
    Upgrade,
}

impl Verb {
    const fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Transfer => "transfer",
            Self::Upgrade => "upgrade",
        }
    }

    const fn help(self) -> &'static str {
        match self {
            Self::Member => MEMBER_HELP,
            Self::Transfer => TRANSFER_HELP,
            Self::Upgrade => UPGRADE_HELP,
        }
    }
}

struct Options {
    /// The command to send to the leader, such as `MEMBER promote 4`.
    command: Vec<String>,
    target: ConnectFlags,
    connector: Connector,
    json: bool,
    is_dry_run: bool,
}

impl Options {
    fn crawl(&self, end: Instant) -> Crawl {
        Crawl::new(
            &self.connector,
            &self.target.connect,
            PATIENCE.min(end.saturating_duration_since(Instant::now())),
        )
    }
}

pub(crate) fn run(verb: Verb, parser: Parser) -> Result<(), Failure> {
    let Some(mut options) = parse(verb, parser)? else {
        print_help(verb.help());
        return Ok(());
    };
    if options.command.get(1).is_some_and(|it| it == "replace") {
        return replace::run(&mut options);
    }
    let reply = match ask_leader(&options) {
        Err(Failure::Failed { text, .. }) if verb == Verb::Upgrade && is_upgraded(&text) => {
            say(format_args!("done already: {}", text.trim_end_matches("; nothing was done")));
            return Ok(());
        }
        other => other?,
    };
    match reply {
        Value::Array(members) if options.json => members.iter().for_each(|member| say(json(member))),
        Value::Bulk(state) if options.command[1] == "remove" => {
            say(format_args!("done already, or a wrong id: {}", String::from_utf8_lossy(&state)))
        }
        Value::Bulk(state) => say(format_args!("done already: {}", String::from_utf8_lossy(&state))),
        Value::Array(members) => members.iter().for_each(|member| say(line(member))),
        Value::Integer(version) if verb == Verb::Upgrade => {
            say(format_args!("done, the cluster is at version {version}"))
        }
        Value::Integer(index) => say(format_args!("done, at index {index} of the log")),
        _ => say("done"),
    }
    Ok(())
}

/// Returns whether the leader's refusal of UPGRADE means that the cluster is already fully upgraded. A cluster
/// whose version is below that of this build does not count, because its nodes still need the new build.
fn is_upgraded(refusal: &str) -> bool {
    let version = refusal.strip_prefix("the cluster is at version ").filter(|it| it.contains(" already"));
    version.and_then(|it| it.split([' ', ',']).next()?.parse().ok()) >= Some(CLUSTER_VERSION)
}

fn parse(verb: Verb, mut parser: Parser) -> Result<Option<Options>, Usage> {
    let refused = |error: lexopt::Error| Usage::refused(verb.name(), &error);
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(30), 3_600_000);
    let (mut force, mut yes, mut json, mut is_dry_run) = (false, false, false, false);
    let mut argv = Vec::<String>::new();
    while let Some(argument) = parser.next().map_err(refused)? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(None),
            Arg::Long(flag) if ConnectFlags::takes(flag) => {
                let flag = flag.to_owned();
                target.take(verb.name(), &flag, &mut parser)?;
            }
            Arg::Long("json") if verb == Verb::Member => json = true,
            Arg::Long("force") if verb == Verb::Member => force = true,
            Arg::Long("dry-run") if verb == Verb::Member => is_dry_run = true,
            Arg::Long("yes") if verb == Verb::Upgrade => yes = true,
            Arg::Value(word)
                if argv.len() < 2 + usize::from(argv.first().is_some_and(|it| it == "priority")) =>
            {
                argv.push(flags::text(verb.name(), word)?)
            }
            other => return Err(refused(other.unexpected())),
        }
    }
    if verb == Verb::Upgrade && !yes {
        return Err(Usage(
            "upgrade: earlier builds then refuse this cluster, and this cannot be undone; to confirm, add --yes".into(),
        ));
    }
    let mut command = command(verb, &argv)?;
    if is_dry_run && command[1] != "replace" {
        return Err(Usage::flag("dry-run", "is only for 'member replace'; nothing was done"));
    }
    if force {
        command.push("FORCE".into());
    }
    target.complete()?;
    Ok(Some(Options { command, connector: target.credentials.connector()?, target, json, is_dry_run }))
}

/// Translates the operands of a subcommand into the server command to send.
fn command(verb: Verb, argv: &[String]) -> Result<Vec<String>, Usage> {
    let argv: Vec<&str> = argv.iter().map(String::as_str).collect();
    let id = |text: &str| {
        let id = text.parse::<u64>().ok().filter(|id| *id != 0);
        id.map(|id| id.to_string())
            .ok_or_else(|| Usage(format!("{}: '{text}' is not a node id (1 or more)", verb.name())))
    };
    let member = |name: &str, text: &str| {
        let members = address::cluster("member", text)?;
        match members.into_iter().next() {
            Some((id, at)) if !text.contains(',') => {
                Ok(vec!["MEMBER".into(), name.into(), id.0.to_string(), at.peer, at.client])
            }
            _ => Err(Usage(format!("member: '{text}' lists several nodes; change one at a time"))),
        }
    };
    match (verb, &argv[..]) {
        (Verb::Transfer, []) => Ok(vec!["TRANSFER".into()]),
        (Verb::Transfer, [to]) => Ok(vec!["TRANSFER".into(), id(to)?]),
        (Verb::Member, ["list"]) => Ok(vec!["MEMBER".into(), "LIST".into()]),
        (Verb::Member, [name @ ("promote" | "demote" | "remove"), of]) => {
            Ok(vec!["MEMBER".into(), (*name).into(), id(of)?])
        }
        (Verb::Member, [name @ ("add" | "move" | "replace"), of]) => member(name, of),
        (Verb::Member, [name @ ("promote" | "demote" | "remove" | "add" | "move" | "replace")]) => {
            Err(Usage(format!("member {name}: a node is missing; see 'quorate member --help'")))
        }
        (Verb::Member, ["priority", of, priority]) if priority.parse::<Priority>().is_ok() => {
            Ok(vec!["MEMBER".into(), "priority".into(), id(of)?, (*priority).into()])
        }
        (Verb::Member, ["priority", ..]) => {
            Err(Usage("member priority: give a node and a number from 0 to 255".into()))
        }
        (Verb::Member, [other, ..]) => {
            Err(Usage(format!("member: there is no '{other}'; see 'quorate member --help'")))
        }
        (Verb::Member, []) => {
            Err(Usage("member: a subcommand is missing; see 'quorate member --help'".into()))
        }
        (Verb::Transfer, _) => Err(Usage("transfer: only one node can lead".into())),
        (Verb::Upgrade, []) => Ok(vec!["UPGRADE".into()]),
        (Verb::Upgrade, _) => Err(Usage("upgrade: only flags are allowed".into())),
    }
}

/// Sends the command to the leader and returns its reply. Retries until the timeout while there is no leader or
/// the refusal is temporary.
fn ask_leader(options: &Options) -> Result<Value, Failure> {
    let end = Instant::now() + options.target.timeout;
    // The most recent failure reason, which is reported if the timeout expires.
    let mut last = format!(
        "no node answers (asked {}); is --connect right, and does the cluster run?",
        options.target.connect.join(", ")
    );
    let mut pause = PAUSE;
    loop {
        match search(options, end) {
            Found::Leader(id, mut connection) => match change(options, id, &mut connection, end)? {
                Ok(Value::Error(text)) => {
                    let text = String::from_utf8_lossy(&text).into_owned();
                    let (code, rest) = text.split_once(' ').unwrap_or(("", &text));
                    last = rest.to_owned();
                    match code {
                        // The command had no effect and the cause is temporary, so retry.
                        "TRYAGAIN" | "CLUSTERDOWN" | "BEHIND" | "UNREACHABLE" | "MOVED" | "LOADING" => {}
                        "UNDETERMINED" => return Err(Failure::Failed { code: NOT_KNOWN, text: last }),
                        _ => return Err(Failure::Failed { code: NOT_DONE, text: last }),
                    }
                }
                Ok(reply) => return Ok(reply),
                // The connection failed, but the leader may have received the command, so the outcome is
                // unknown.
                Err(error) => return Err(Failure::Failed { code: NOT_KNOWN, text: lost(&error) }),
            },
            Found::NoLeader => last = "no leader is known; are more than half of the voters up?".into(),
            Found::Final(text) => {
                return Err(Failure::Failed { code: NOT_DONE, text });
            }
            Found::Refusal(text) => last = text,
            Found::Nobody => {}
        }
        if Instant::now() + PAUSE >= end {
            return Err(Failure::Failed { code: NOT_DONE, text: last });
        }
        thread::sleep(pause.min((end - PAUSE).saturating_duration_since(Instant::now())).max(PAUSE));
        // Back off while waiting to add a node: the node may take long to start, and each attempt adds a line
        // to the leader's audit log.
        if options.command.get(1).is_some_and(|verb| verb == "add") {
            pause = (pause * 5 / 4).min(20 * PAUSE);
        }
    }
}

/// Sends the command over `connection` to the node `leader`. If the cluster is already in the requested state,
/// returns a bulk string that describes this state instead.
fn change(
    options: &Options,
    leader: u64,
    connection: &mut BlockingConnection,
    end: Instant,
) -> Result<io::Result<Value>, Failure> {
    let state = match &options.command[..] {
        [name, id] if name == "TRANSFER" && *id == leader.to_string() => Some(format!("node {id} leads")),
        [_, verb, id, rest @ ..] => match connection.ask(&["MEMBER", "LIST"], end) {
            Ok(Value::Array(members)) => as_asked(&members, verb, id, rest)?,
            Ok(_) => None,
            Err(error) => {
                return Ok(Ok(Value::Error(format!("TRYAGAIN the leader does not answer: {error}").into())));
            }
        },
        _ => None,
    };
    let state = match (state, &options.command[..]) {
        (Some(state), _) => state,
        (None, command) => {
            let reply = connection.ask(&with_disk(options, end)?, end);
            // A node that joins by itself may have got its place or its vote since the list was read.
            if let ([_, verb, id, rest @ ..], Ok(Value::Error(text))) = (command, &reply)
                && text.starts_with(b"ERR ")
                && let Ok(Value::Array(members)) = connection.ask(&["MEMBER", "LIST"], end)
                && let Some(state) = as_asked(&members, verb, id, rest)?
            {
                state
            } else {
                return Ok(reply);
            }
        }
    };
    // MEMBER LIST shows a change before it is committed. Commit a no-op entry before reporting success: that
    // entry can only commit together with the earlier change.
    Ok(connection.ask(&["SESSION", "CLOSE", "0"], end).map(|reply| match reply {
        Value::Error(text) if !text.starts_with(b"NOPERM ") => Value::Error(text),
        _ => Value::Bulk(state.into()),
    }))
}

/// Returns a description of node `id` if it is already in the state that `verb` asks for, and `None` if the
/// change must still be made. Fails if `add` names a member with a different disk or different addresses.
fn as_asked(
    members: &[Value],
    verb: &str,
    id: &str,
    addresses: &[String],
) -> Result<Option<String>, Failure> {
    let (waiting, member): (Vec<_>, Vec<_>) =
        members.iter().filter(|it| field(it, "id") == id).partition(|it| field(it, "role") == "applicant");
    let Some(member) = member.first() else {
        // The cluster keeps no record of former members, so a removed node cannot be told from a mistyped id.
        let ids: Vec<_> =
            members.iter().filter(|it| field(it, "role") != "applicant").map(|it| field(it, "id")).collect();
        let state = format!(
            "node {id} is not a member: it never was one, or was removed earlier. The members are {}",
            ids.join(", ")
        );
        return Ok((verb == "remove").then_some(state));
    };
    let [role, peer, client] = ["role", "peer", "client"].map(|name| field(member, name));
    let state = super::printable(&format!("node {id} is a {role} at {peer}/{client}"));
    match (verb, &*role) {
        ("add", _) if !waiting.is_empty() => {
            Err(Failure::not_done(format!("{state}, with another disk; remove it first")))
        }
        ("add" | "move", _) if addresses.iter().take(2).eq([&peer, &client]) => Ok(Some(state)),
        ("add", _) => {
            Err(Failure::not_done(format!("{state} already; 'quorate member move' changes its addresses")))
        }
        ("promote", "voter") | ("demote", "learner") => Ok(Some(state)),
        _ => Ok(None),
    }
}

/// Returns the command to send. For `member add`, appends the id of the disk with which the new node has
/// contacted the members. Fails if several disks claim the same node id.
fn with_disk(options: &Options, end: Instant) -> Result<Vec<String>, Failure> {
    let mut command = options.command.clone();
    if let [_, name, id, ..] = &command[..]
        && name == "add"
    {
        let disks = applications(id, options, end);
        if disks.len() > 1 {
            let disks: Vec<_> = disks.into_iter().collect();
            let text = format!(
                "{} machines claim to be node {id}, with the disks {}; stop all but one; nothing was done",
                disks.len(),
                disks.join(", ")
            );
            return Err(Failure::Failed { code: NOT_DONE, text });
        }
        command.extend(disks.into_iter().flat_map(|disk| ["DISK".to_owned(), disk]));
    }
    Ok(command)
}

/// Asks all members for the disk ids with which node `id` is waiting to be added.
fn applications(id: &str, options: &Options, end: Instant) -> BTreeSet<String> {
    let mut disks = BTreeSet::new();
    for (_, mut node) in options.crawl(end).filter_map(|it| it.answer.ok()) {
        let Ok(Value::Array(members)) = node.ask(&["MEMBER", "LIST"], Instant::now() + PATIENCE) else {
            continue;
        };
        let applies = |member: &&Value| field(member, "role") == "applicant" && field(member, "id") == id;
        disks.extend(members.iter().filter(applies).map(|member| field(member, "disk")));
    }
    disks
}

fn lost(error: &io::Error) -> String {
    format!(
        "the connection to the leader was lost ({error}); 'quorate member list' shows whether it was done"
    )
}

/// The result of a search for the leader.
enum Found {
    Leader(u64, BlockingConnection),
    /// At least one node answered, but none is the leader.
    NoLeader,
    /// A node refused the connection or the INFO request, or the leader is unreachable. Holds the error
    /// message.
    Refusal(String),
    /// A node returned an error that a retry cannot fix.
    Final(String),
    /// No node answered.
    Nobody,
}

/// Searches for the leader among the given nodes and the members that they know.
fn search(options: &Options, end: Instant) -> Found {
    let (mut found, mut leader) = (Found::Nobody, None);
    for Visit { address, id, answer } in options.crawl(end) {
        match answer {
            Ok((info, connection)) if info.leads() => return Found::Leader(id.unwrap_or(0), connection),
            Ok((info, _)) => (found, leader) = (Found::NoLeader, info.leader().or(leader)),
            Err(error) if ServerError::within(&error).is_some_and(ServerError::is_final) => {
                found = Found::Final(format!("{address}: {error}"));
            }
            Err(error) if crate::tls::is_refusal(&error) || error.kind() == io::ErrorKind::Other => {
                found = Found::Refusal(format!("{address}: {error}"));
            }
            Err(error) if id.is_some() && id == leader => {
                found = Found::Refusal(format!(
                    "the leader at {address} fails from here ({error}); if its port is mapped, add that to --connect"
                ));
            }
            Err(_) => {}
        }
    }
    found
}

fn json(member: &Value) -> String {
    let texts = ["role", "peer", "client", "disk"]
        .map(|name| format!("\"{name}\":{}", crate::os::json::quoted(&field(member, name))));
    let priority = field(member, "priority").parse().unwrap_or(quorate::raft::DEFAULT_PRIORITY);
    format!("{{\"id\":{},{},\"priority\":{priority}}}", field(member, "id"), texts.join(","))
}

/// Formats one entry of MEMBER LIST as a human-readable line.
fn line(member: &Value) -> String {
    let field = |name| field(member, name);
    let (peer, client) = (field("peer"), field("client"));
    let at = if peer.is_empty() {
        "waits to be added".into()
    } else {
        super::printable(&format!("{peer}/{client}"))
    };
    let priority = field("priority").parse::<Priority>().ok();
    let priority = priority.map_or_else(String::new, |priority| format!("  priority {priority}"));
    format!("{:>4}  {:<14}  disk {}  {at}{priority}", field("id"), field("role"), field("disk"))
}

/// Returns the field `name` of an entry of MEMBER LIST, or an empty string if the field is missing.
fn field(member: &Value, name: &str) -> String {
    let Value::Array(pairs) = member else { return String::new() };
    let at = pairs.chunks(2).find(|pair| pair[0].text().is_some_and(|key| key == name.as_bytes()));
    match at.and_then(|pair| pair.get(1)) {
        Some(Value::Integer(number)) => number.to_string(),
        Some(value) => String::from_utf8_lossy(value.text().map_or(&[][..], |text| text)).into_owned(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate::raft::NodeId;

    fn told(verb: Verb, line: &str) -> Result<String, String> {
        let argv = line.split(' ').filter(|word| !word.is_empty());
        match parse(verb, Parser::from_args(argv)) {
            Ok(options) => Ok(options.map(|options| options.command.join(" ")).unwrap_or_default()),
            Err(Usage(text)) => Err(text),
        }
    }

    #[test]
    fn command_line_is_translated_into_a_server_command() {
        let member = |line| told(Verb::Member, line).unwrap();
        assert_eq!(member("list"), "MEMBER LIST");
        assert_eq!(
            member("add 4=127.0.0.1:7204/127.0.0.1:7104"),
            "MEMBER add 4 127.0.0.1:7204 127.0.0.1:7104"
        );
        assert_eq!(member("promote 4 --force"), "MEMBER promote 4 FORCE");
        assert_eq!(member("remove 1"), "MEMBER remove 1");
        assert_eq!(member("priority 3 0"), "MEMBER priority 3 0");
        assert_eq!(told(Verb::Transfer, "").unwrap(), "TRANSFER");
        assert_eq!(told(Verb::Transfer, "2").unwrap(), "TRANSFER 2");
        assert_eq!(told(Verb::Upgrade, "--yes").unwrap(), "UPGRADE");
    }

    #[test]
    fn upgrade_is_complete_only_at_the_newest_cluster_version() {
        use quorate::raft::Version;
        use quorate::replica::RaiseRefused;
        let newest = |cluster, level| RaiseRefused::Newest(Version::new(cluster, level)).to_string();
        assert!(is_upgraded(&newest(CLUSTER_VERSION, 0)) && is_upgraded(&newest(CLUSTER_VERSION, 4)));
        assert!(!is_upgraded(&newest(CLUSTER_VERSION - 1, 4)));
        assert!(!is_upgraded(&RaiseRefused::Absent(NodeId(2)).to_string()));
    }

    #[test]
    fn invalid_command_line_gives_a_specific_usage_error() {
        for (verb, line, expected) in [
            (Verb::Member, "", "member: a subcommand is missing"),
            (Verb::Member, "remove", "member remove: a node is missing"),
            (Verb::Member, "remove x", "'x' is not a node id"),
            (Verb::Member, "add 4", "has no '='"),
            (Verb::Member, "priority 1 256", "a number from 0 to 255"),
            (Verb::Member, "dance", "there is no 'dance'"),
            (Verb::Member, "remove 3 --dry-run", "only for 'member replace'"),
            (Verb::Upgrade, "", "to confirm, add --yes"),
            (Verb::Upgrade, "2 --yes", "upgrade: only flags are allowed"),
            (Verb::Transfer, "0", "'0' is not a node id"),
            (Verb::Transfer, "1 --force", "invalid option '--force'"),
        ] {
            let text = told(verb, line).unwrap_err();
            assert!(text.contains(expected), "{line}: {text}");
        }
    }
}
