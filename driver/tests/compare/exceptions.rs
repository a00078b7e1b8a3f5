//! The intended differences between Quorate and Redis. Each exception corresponds to an item in
//! `src/docs/using/redis_compatibility.md`, and has a predicate that says exactly which pairs of replies it
//! excuses.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::collections;
use super::generate::{Command, Kind};
use super::wire::{elements, integer, is_null, text};

/// An intended difference from Redis that is documented in `redis_compatibility.md`.
#[derive(Debug)]
pub(crate) struct Exception {
    /// The first words of the item in `redis_compatibility.md` that documents this difference.
    pub(crate) name: &'static str,
    /// The kind of generated command sequence in which this difference occurs.
    pub(crate) kind: Kind,
    /// Returns whether this exception explains the difference, given the command, Redis's reply and Quorate's
    /// reply.
    pub(crate) covers: Covers,
}

pub(crate) type Covers = fn(&Command, &[u8], &[u8]) -> bool;

const fn mixed(name: &'static str, covers: Covers) -> Exception {
    Exception { name, kind: Kind::Mixed, covers }
}

const fn cluster(name: &'static str, covers: Covers) -> Exception {
    Exception { name, kind: Kind::Cluster, covers }
}

const fn bytes(name: &'static str, covers: Covers) -> Exception {
    Exception { name, kind: Kind::Bytes, covers }
}

/// Returns all exceptions, in the order in which `redis_compatibility.md` lists them.
pub(crate) fn all_exceptions() -> impl Iterator<Item = &'static Exception> {
    EXCEPTIONS.iter().chain(collections::exceptions::EXCEPTIONS)
}

const EXCEPTIONS: &[Exception] = &[
    mixed("`HELLO`, `INFO` and `CLIENT` describe", |it, redis, ours| {
        any(
            &[hello_fields, info_text, client_id_number, client_info_fields, client_list_lines],
            it,
            redis,
            ours,
        )
    }),
    mixed("`COMMAND` lists newer", |it, redis, ours| {
        any(&[command_count, command_all, command_list], it, redis, ours)
    }),
    mixed("`COMMAND DOCS` has other", command_docs_text),
    mixed("`COMMAND INFO` has no tips,", command_info_details),
    mixed("`CONFIG GET` knows fewer", config_get_names),
    mixed("`SCAN` with a cursor that", scan_from_anywhere),
    mixed("`GETEX` with a wrong time", getex_of_nothing),
    cluster("`CLUSTER COUNTKEYSINSLOT` fails,", cluster_count_keys),
    cluster("`CLUSTER` shows other names,", |it, redis, ours| {
        any(
            &[cluster_info_fields, cluster_myid, cluster_nodes_line, cluster_shards_node, cluster_slots_node],
            it,
            redis,
            ours,
        )
    }),
    bytes("A NUL byte in an inline command", nul_in_a_line),
    bytes("An array of more arguments", million_arguments),
    bytes("An argument of up to twice", long_bulk),
    bytes("Both servers close a connection", http),
];

fn any(all: &[Covers], command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    all.iter().any(|covers| covers(command, redis, ours))
}

/// Parses a RESP3 map, or a RESP2 array of alternating keys and values. Returns `None` for other replies.
fn map(reply: &[u8]) -> Option<BTreeMap<&[u8], &[u8]>> {
    if !matches!(reply[0], b'%' | b'*') {
        return None;
    }
    let all = elements(reply);
    Some(all.as_chunks().0.iter().map(|&[name, value]| (text(name), value)).collect())
}

fn names(reply: &[u8]) -> Vec<&[u8]> {
    elements(reply).chunks(2).map(|pair| text(pair[0])).collect()
}

fn hello_fields(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    const OWN: [&[u8]; 2] = [b"version", b"id"];
    let (Some(theirs), Some(mine)) = (map(redis), map(ours)) else { return false };
    // Redis 8 lists a built-in module in `HELLO`, while Quorate's list of modules is empty.
    let has_no_modules = |name: &[u8]| name == b"modules" && mine.get(name) == Some(&&b"*0\r\n"[..]);
    let same =
        |name: &&[u8]| theirs.get(name) == mine.get(name) || OWN.contains(name) || has_no_modules(name);
    command.is("hello") && redis[0] == ours[0] && names(redis) == names(ours) && names(redis).iter().all(same)
}

fn client_id_number(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    command.is_sub("client", "id") && integer(redis).is_some() && integer(ours).is_some()
}

/// Parses one line of `CLIENT LIST` into its `name=value` fields.
fn fields(line: &[u8]) -> BTreeMap<&[u8], &[u8]> {
    let argv = line.trim_ascii_end().split(|&byte| byte == b' ');
    argv.filter_map(|word| {
        let middle = word.iter().position(|&byte| byte == b'=')?;
        Some((&word[..middle], &word[middle + 1..]))
    })
    .collect()
}

fn client_info_fields(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    const SAME: [&[u8]; 8] = [b"name", b"db", b"sub", b"psub", b"ssub", b"multi", b"user", b"resp"];
    let (theirs, mine) = (fields(text(redis)), fields(text(ours)));
    let equal = SAME.iter().all(|name| theirs.contains_key(name) && theirs.get(name) == mine.get(name));
    command.is_sub("client", "info") && redis[0] == ours[0] && equal && theirs.keys().eq(mine.keys())
}

fn client_list_lines(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let lines =
        |reply| text(reply).split(|&byte| byte == b'\n').all(|l| l.is_empty() || l.starts_with(b"id="));
    command.is_sub("client", "list")
        && redis[0] == ours[0]
        && b"$=".contains(&ours[0])
        && lines(redis)
        && lines(ours)
}

fn info_text(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let form = |reply: &[u8]| text(reply).is_empty() || text(reply).starts_with(b"# ");
    command.is("info") && redis[0] == ours[0] && b"$=".contains(&ours[0]) && form(redis) && form(ours)
}

fn command_count(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    command.is_sub("command", "count") && integer(ours) > integer(redis) && integer(redis) > Some(0)
}

fn command_all(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let bare = command.argv.len() == 1 || (command.is_sub("command", "info") && command.argv.len() == 2);
    let whole = |reply: &[u8]| elements(reply).iter().all(|entry| elements(entry).len() == 10);
    command.is("command") && bare && redis[0] == ours[0] && whole(redis) && whole(ours)
}

fn command_list(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let names = |reply: &[u8]| elements(reply).iter().all(|name| b"$+".contains(&name[0]));
    command.is_sub("command", "list") && redis[0] == ours[0] && names(redis) && names(ours)
}

fn command_docs_text(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let same = |(theirs, mine): (&[u8], &[u8])| theirs == mine;
    let named = command.argv.len() > 2;
    let names = |reply| {
        let mut names = names(reply);
        names.sort_unstable();
        names
    };
    let (theirs, mine) = (names(redis), names(ours));
    let equal = theirs.len() == mine.len() && theirs.into_iter().zip(mine).all(same);
    command.is_sub("command", "docs") && redis[0] == ours[0] && (equal || !named)
}

/// Accepts `COMMAND INFO` replies that differ only in tips, key specifications and subcommands. `rows.rs`
/// compares the key specifications, without their notes.
fn command_info_details(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let same = |(theirs, mine): (&&[u8], &&[u8])| {
        let (a, b) = (elements(theirs), elements(mine));
        let facts = |entry: &[&[u8]]| [0, 1, 2, 3, 4, 5, 6].map(|at| entry[at].to_vec());
        is_null(theirs) && is_null(mine) || a.len() == 10 && b.len() == 10 && facts(&a) == facts(&b)
    };
    let (theirs, mine) = (elements(redis), elements(ours));
    let equal = theirs.len() == mine.len() && theirs.iter().zip(&mine).all(same);
    command.is_sub("command", "info") && redis[0] == ours[0] && equal
}

/// Returns whether `ours` is an error about the arguments, which does not depend on the key's value.
fn is_wrong(ours: &[u8]) -> bool {
    ours == b"-ERR syntax error\r\n" || ours == b"-ERR value is not an integer or out of range\r\n"
}

fn getex_of_nothing(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let expire = ours == b"-ERR invalid expire time in 'getex' command\r\n";
    command.is("getex") && is_null(redis) && (expire || is_wrong(ours))
}

/// Accepts different replies to a scan from a cursor that no earlier scan returned. What follows such a cursor
/// depends on each server's internal order.
fn scan_from_anywhere(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let of_a_key = ["hscan", "sscan", "zscan"].iter().any(|name| command.is(name));
    let begins = command
        .argv
        .get(1 + usize::from(of_a_key))
        .is_none_or(|cursor| cursor.iter().all(|byte| b"+-0".contains(byte)));
    let form = |reply: &[u8]| reply.starts_with(b"*2\r\n");
    // Quorate accepts an empty or negative cursor, which Redis may reject. Earlier releases accepted both, and
    // clients that store cursors as signed integers send negative values.
    let is_odd = command
        .argv
        .get(1 + usize::from(of_a_key))
        .is_some_and(|it| !it.first().is_some_and(u8::is_ascii_digit));
    let is_refused_by_one = is_odd && [redis, ours].iter().any(|it| it.starts_with(b"-ERR invalid cursor"));
    (command.is("scan") || of_a_key) && (is_refused_by_one || (!begins && form(redis) && form(ours)))
}

fn config_get_names(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    /// The Quorate-only settings that match a `CONFIG GET` pattern used in these tests.
    const OWN: [&[u8]; 3] = [b"max-clients", b"command-max-growth", b"command-max-work-ms"];
    let (Some(theirs), Some(mine)) = (map(redis), map(ours)) else { return false };
    command.is_sub("config", "get")
        && redis[0] == ours[0]
        && mine.keys().all(|name| theirs.contains_key(name) || OWN.contains(name))
}

fn cluster_count_keys(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let known = ours.starts_with(b"-ERR keys are not counted by slot");
    command.is_sub("cluster", "countkeysinslot") && integer(redis).is_some() && known
}

fn cluster_info_fields(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    const SAME: [&[u8]; 5] = [
        b"cluster_state:ok\r\n",
        b"cluster_slots_assigned:16384\r\n",
        b"cluster_slots_ok:16384\r\n",
        b"cluster_known_nodes:1\r\n",
        b"cluster_size:1\r\n",
    ];
    let has = |reply: &[u8]| SAME.iter().all(|line| reply.windows(line.len()).any(|there| there == *line));
    command.is_sub("cluster", "info") && redis[0] == ours[0] && has(redis) && has(ours)
}

fn is_node_name(text: &[u8]) -> bool {
    text.len() == 40 && text.iter().all(u8::is_ascii_hexdigit)
}

fn cluster_myid(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    command.is_sub("cluster", "myid") && is_node_name(text(redis)) && is_node_name(text(ours))
}

/// Accepts `CLUSTER NODES` replies that differ only in the node's id, address, ping and pong times, and epoch.
fn cluster_nodes_line(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    const OWN: [usize; 5] = [0, 1, 4, 5, 6];
    let words = |reply| text(reply).trim_ascii().split(|&byte| byte == b' ').collect::<Vec<_>>();
    let (theirs, mine) = (words(redis), words(ours));
    let same = theirs.iter().zip(&mine).enumerate().all(|(at, (a, b))| a == b || OWN.contains(&at));
    command.is_sub("cluster", "nodes") && redis[0] == ours[0] && theirs.len() == mine.len() && same
}

/// Accepts `CLUSTER SHARDS` replies that both show one shard with the same slots, and one node with the same
/// field names.
fn cluster_shards_node(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let shape = |reply| {
        let [shard] = elements(reply)[..] else { return None };
        let shard = map(shard)?;
        let [node] = elements(shard.get(&b"nodes"[..])?)[..] else { return None };
        let slots = shard.get(&b"slots"[..])?.to_vec();
        Some((slots, map(node)?.into_keys().map(<[u8]>::to_vec).collect::<Vec<_>>()))
    };
    let equal = shape(redis).is_some() && shape(redis) == shape(ours);
    command.is_sub("cluster", "shards") && redis[0] == ours[0] && equal
}

/// Accepts `CLUSTER SLOTS` replies that both show the same slot range with one node, and differ only in that
/// node's host, port and id.
fn cluster_slots_node(command: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let shape = |reply| {
        let [range] = elements(reply)[..] else { return None };
        let [from, to, node] = elements(range)[..] else { return None };
        let [_, _, name, more] = elements(node)[..] else { return None };
        is_node_name(text(name)).then_some((integer(from), integer(to), more))
    };
    let equal = shape(redis).is_some() && shape(redis) == shape(ours);
    command.is_sub("cluster", "slots") && equal
}

/// Accepts extra replies from Quorate if the input contains a NUL byte. Redis does not find the end of such a
/// line, and waits for more input.
fn nul_in_a_line(sent: &Command, redis: &[u8], ours: &[u8]) -> bool {
    sent.argv[0].contains(&0) && ours.starts_with(redis)
}

/// Returns whether `sent` contains the byte `mark` (`*` or `$`) followed by a length in the range `numbers`.
fn announces(sent: &[u8], mark: u8, numbers: RangeInclusive<u64>) -> bool {
    sent.split(|&byte| byte == mark).skip(1).any(|rest| {
        let digits = rest.split(|byte| !byte.is_ascii_digit()).next().unwrap_or_default();
        str::from_utf8(digits)
            .ok()
            .and_then(|digits| digits.parse().ok())
            .is_some_and(|n| numbers.contains(&n))
    })
}

fn million_arguments(sent: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let before = ours.strip_suffix(b"-ERR Protocol error: invalid multibulk length\r\n");
    let same = before.is_some_and(|before| redis.starts_with(before));
    announces(&sent.argv[0], b'*', 1_048_577..=2_147_483_647) && same
}

fn long_bulk(sent: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let refused = [ours, b"-ERR Protocol error: invalid bulk length\r\n"].concat();
    announces(&sent.argv[0], b'$', 8_388_609..=16_777_216) && redis == refused
}

fn http(sent: &Command, redis: &[u8], ours: &[u8]) -> bool {
    let sent = sent.argv[0].to_ascii_lowercase();
    let is_http =
        [&b"post"[..], b"host:"].iter().any(|word| sent.windows(word.len()).any(|there| there == *word));
    is_http && redis.is_empty() && !ours.is_empty()
}
