//! The table of subcommands, for HELP, COMMAND DOCS and the rules of users.

use alloc::string::String;
use alloc::vec::Vec;

use super::reply::{Reply, c_string};
use crate::codec::resp::write;

/// A row of the table.
#[derive(Debug)]
pub(super) struct Subcommand {
    usage: &'static str,
    meaning: &'static str,
    /// Counts both names.
    pub(super) arity: i32,
    pub(super) is_admin: bool,
    /// Whether it always gets an audit line.
    pub(super) changes: bool,
}

impl Subcommand {
    /// In capitals.
    pub(super) fn name(&self) -> &'static str {
        self.usage.split(' ').next().unwrap_or_default()
    }
}

const fn plain(arity: i32, usage: &'static str, meaning: &'static str) -> Subcommand {
    Subcommand { usage, meaning, arity, is_admin: false, changes: false }
}

/// A subcommand of `@admin` that changes nothing.
const fn inspects(arity: i32, usage: &'static str, meaning: &'static str) -> Subcommand {
    Subcommand { is_admin: true, ..plain(arity, usage, meaning) }
}

/// Any other subcommand of `@admin`.
const fn changes(arity: i32, usage: &'static str, meaning: &'static str) -> Subcommand {
    Subcommand { changes: true, ..inspects(arity, usage, meaning) }
}

type Lines = &'static [Subcommand];

static HELP: Subcommand = plain(2, "HELP", "Prints this help.");

#[rustfmt::skip]
const ACL: Lines = &[
    plain(-2, "CAT [<category>]", "Return all categories, or the commands of one."),
    changes(-3, "DELUSER <user> [<user> ...]", "Delete users on all nodes, and close their connections."),
    inspects(-4, "DRYRUN <user> <command> [<arg> ...]", "Return whether the user may run the command."),
    plain(-2, "GENPASS [<bits>]", "Return a random password, by default of 256 bits."),
    inspects(3, "GETUSER <user>", "Return the rules of a user."),
    inspects(2, "LIST", "Return all users as lines of an aclfile."),
    changes(2, "LOAD", "Read the aclfile of this node again."),
    inspects(-2, "LOG [<count>|RESET]", "Return or forget what this node has refused."),
    changes(2, "SAVE", "Refused: the users of SETUSER are always saved."),
    changes(-3, "SETUSER <user> [<rule> ...]", "Create or change a user on all nodes."),
    inspects(2, "USERS", "Return the names of all users."),
    plain(2, "WHOAMI", "Return the user of this connection."),
];

#[rustfmt::skip]
const CLIENT: Lines = &[
    plain(2, "GETNAME", "Return the name of the current connection."),
    plain(2, "ID", "Return the ID of the current connection."),
    plain(2, "INFO", "Return information about the current client connection."),
    changes(-3, "KILL <ip:port>|(ID|TYPE|USER|ADDR|LADDR|SKIPME) <value> ...", "Close the connections that match."),
    inspects(-2, "LIST [TYPE <type>|ID <id> [<id> ...]]", "Return information about client connections."),
    inspects(3, "NO-EVICT (ON|OFF)", "Accepted: no client is ever evicted."),
    plain(3, "NO-TOUCH (ON|OFF)", "Accepted: keys have no time of access."),
    plain(4, "SETINFO <option> <value>", "Set client meta attr. Options are LIB-NAME and LIB-VER."),
    plain(3, "SETNAME <name>", "Assign the name <name> to the current connection."),
];

#[rustfmt::skip]
const CLUSTER: Lines = &[
    plain(2, "INFO", "Return information about the cluster."),
    plain(3, "KEYSLOT <key>", "Return the hash slot for <key>."),
    plain(2, "LINKS", "Return an empty list."),
    plain(2, "MYID", "Return the node id."),
    plain(2, "NODES", "Return the members: the leader is the master of all slots."),
    inspects(3, "REPLICAS <node-id>", "Return <node-id> replicas."),
    plain(2, "SHARDS", "Return the slot range and the nodes associated with it."),
    inspects(3, "SLAVES <node-id>", "The older name of REPLICAS."),
    plain(2, "SLOTS", "Return the slot range with its master and replicas."),
];

#[rustfmt::skip]
const COMMAND: Lines = &[
    plain(1, "(no subcommand)", "Return details about all commands."),
    plain(2, "COUNT", "Return the total number of commands in this server."),
    plain(-2, "DOCS [<command-name> ...]", "Return documentation details about commands."),
    plain(-4, "GETKEYS <full-command>", "Return the keys from a full command."),
    plain(-2, "INFO [<command-name> ...]", "Return details about commands."),
    plain(-2, "LIST [FILTERBY (MODULE|ACLCAT|PATTERN) <argument>]", "Return a list of all commands in this server."),
];

#[rustfmt::skip]
const CONFIG: Lines = &[
    inspects(-3, "GET <pattern>", "Return parameters matching the glob-like <pattern> and their values."),
    changes(2, "RESETSTAT", "Reset statistics reported by the INFO command."),
    changes(2, "REWRITE", "Refused: edit the file, and send SIGHUP."),
    changes(-4, "SET <directive> <value>", "Change a setting of this node, or of the cluster."),
];

#[rustfmt::skip]
const MEMBER: Lines = &[
    changes(-5, "ADD <id> <peer> <client> [DISK <disk>]", "Add a node as a learner, with the disk that it has said hello with."),
    changes(-3, "DEMOTE <id>", "Take a voter's vote: it becomes a learner."),
    changes(-2, "LEAVE", "End a joint configuration that does not end by itself."),
    inspects(2, "LIST", "Return the members, and the nodes that wait to be added."),
    changes(-5, "MOVE <id> <peer> <client>", "Change where a node is reached."),
    changes(-3, "PROMOTE <id> [FORCE]", "Give a vote to a learner that has caught up."),
    changes(-3, "REMOVE <id> [FORCE]", "Remove a node."),
];

#[rustfmt::skip]
const PUBSUB: Lines = &[
    plain(-2, "CHANNELS [<pattern>]", "Return the channels that have subscribers on any node."),
    plain(2, "NUMPAT", "Return how many patterns have subscribers."),
    plain(-2, "NUMSUB [<channel> ...]", "Return the subscribers of each channel, on all nodes together."),
    plain(-2, "SHARDCHANNELS [<pattern>]", "As CHANNELS, for shard channels."),
    plain(-2, "SHARDNUMSUB [<channel> ...]", "As NUMSUB, for shard channels."),
];

#[rustfmt::skip]
const SCRIPT: Lines = &[
    plain(-3, "EXISTS <sha1> [<sha1> ...]", "Return whether the cluster has each script."),
    plain(-2, "FLUSH [ASYNC|SYNC]", "Forget all scripts, on all nodes."),
    plain(2, "KILL", "Answers NOTBUSY: a script that takes too long is aborted by the server."),
    plain(3, "LOAD <script>", "Keep a script on all nodes until FLUSH, and return its SHA-1."),
];

#[rustfmt::skip]
const SESSION: Lines = &[
    plain(-2, "OPEN [<nonce>]", "Open a session for ONCE and return its id; the same nonce returns the same session."),
    plain(3, "CLOSE <id>", "Close a session and forget its replies."),
];

#[rustfmt::skip]
const SLOWLOG: Lines = &[
    inspects(-2, "GET [<count>]", "Return top <count> entries from the slowlog (default: 10, -1 mean all)."),
    inspects(2, "LEN", "Return the length of the slowlog."),
    changes(2, "RESET", "Reset the slowlog."),
];

#[rustfmt::skip]
const SNAPSHOT: Lines = &[
    changes(-2, "OPEN [STALE]", "Begin a backup with all acknowledged writes; with STALE, with what this node has."),
    inspects(5, "READ <id> <offset> <count>", "Return the next bytes of a backup, or none at its end."),
    inspects(3, "CLOSE <id>", "Release a backup."),
];

/// The rows of `container`, whose name is in lower case.
fn lines(container: &str) -> Lines {
    match container {
        "acl" => ACL,
        "client" => CLIENT,
        "cluster" => CLUSTER,
        "command" => COMMAND,
        "config" => CONFIG,
        "member" => MEMBER,
        "pubsub" => PUBSUB,
        "script" => SCRIPT,
        "session" => SESSION,
        "slowlog" => SLOWLOG,
        "snapshot" => SNAPSHOT,
        _ => &[],
    }
}

/// The subcommands of a control command, with HELP if it has any.
pub(super) fn table(container: &str) -> impl Iterator<Item = &'static Subcommand> + use<> {
    let lines = lines(container);
    lines.iter().filter(|row| !row.usage.starts_with('(')).chain(lines.first().map(|_| &HELP))
}

/// The same without HELP, in lower case, with their descriptions.
pub(super) fn subcommands(name: &str) -> Vec<(String, &'static str)> {
    table(name)
        .filter(|row| row.usage != HELP.usage)
        .map(|row| (row.name().to_ascii_lowercase(), row.meaning))
        .collect()
}

/// The reply to `<container> HELP`. The name is in capitals.
pub(super) fn reply(container: &str) -> Reply {
    let lines = lines(&container.to_ascii_lowercase());
    Reply::of(|out| {
        write::array(out, 2 * lines.len() + 3);
        let title = alloc::format!("{container} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
        write::simple(out, &title);
        for Subcommand { usage, meaning, .. } in lines.iter().chain([&HELP]) {
            write::simple(out, usage);
            write::simple(out, &alloc::format!("    {meaning}"));
        }
    })
}

/// The reply to a subcommand that `container` (in capitals) does not handle itself: HELP, or
/// Redis's error.
pub(super) fn other_subcommand(container: &str, subcommand: &[u8]) -> Reply {
    if subcommand.eq_ignore_ascii_case(b"help") {
        return reply(container);
    }
    let shown = c_string(subcommand.get(..128).unwrap_or(subcommand));
    Reply::of(|out| {
        let end = [b"'. Try ", container.as_bytes(), b" HELP."];
        write::error_bytes(out, &[b"ERR unknown subcommand '", shown, end[0], end[1], end[2]]);
    })
}
