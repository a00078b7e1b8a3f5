//! The tables of commands to compare with Redis. Each entry says how to generate the command's arguments and
//! how to compare its replies.

use super::arguments::Arg::{self, *};
use super::collections::replies::Freedom;

/// How the replies of Redis and Quorate to one command are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compare {
    /// The replies must be equal byte for byte.
    Exact,
    /// The replies are time-dependent integers, such as TTLs, and may differ by at most this much. Negative
    /// values must be equal.
    Near(i64),
    /// The replies have the format of `TIME`, and must show about the same time.
    Time,
    /// The replies are arrays that must have the same elements, in any order.
    Set,
    /// The scan is run to its end on both servers, and the sets of returned keys must be equal.
    Scan,
    /// Each reply must name a key that exists on both servers.
    RandomKey,
    /// The key counts must become equal eventually. `DBSIZE` counts expired keys until a server has removed
    /// them.
    Dbsize,
    /// The replies must be equal byte for byte. After an error, the connection names (`CLIENT GETNAME`) are
    /// compared as well.
    Hello,
    /// Both servers must send the same reply and then close the connection.
    Quit,
    /// The command sets a TTL of a few milliseconds. The test waits until the key has expired on both servers.
    Mortal,
    /// The reply is about a collection, and each server may choose the order or the selection of its elements.
    Free(Freedom),
}

/// A command option: its keyword and the arguments that follow the keyword.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Opt {
    pub(crate) word: &'static str,
    pub(crate) arguments: &'static [Arg],
    /// Options with the same nonzero group number are mutually exclusive, such as `NX` and `XX`. Group 0
    /// excludes nothing.
    pub(crate) group: u8,
}

/// A syntactic form of a command, from which random commands are generated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Form {
    /// The command's name, followed by the subcommand if it has any, as in `client list`.
    pub(crate) name: &'static str,
    /// The label under which the statistics count this form: `name`, plus a suffix if the command has several
    /// forms.
    pub(crate) label: &'static str,
    pub(crate) arguments: &'static [Arg],
    /// Arguments that may be repeated after `arguments`, such as the further keys of `DEL`.
    pub(crate) more: &'static [Arg],
    pub(crate) options: &'static [Opt],
    pub(crate) compare: Compare,
    pub(crate) weight: u64,
    /// Whether the command is expected to fail with any arguments. Such a form is not counted in the
    /// statistics.
    pub(crate) fails: bool,
}

const fn form(name: &'static str, arguments: &'static [Arg]) -> Form {
    Form {
        name,
        label: name,
        arguments,
        more: &[],
        options: &[],
        compare: Compare::Exact,
        weight: 10,
        fails: false,
    }
}

impl Form {
    const fn label(self, label: &'static str) -> Self {
        Self { label, ..self }
    }

    const fn more(self, more: &'static [Arg]) -> Self {
        Self { more, ..self }
    }

    const fn options(self, options: &'static [Opt]) -> Self {
        Self { options, ..self }
    }

    const fn compare(self, compare: Compare) -> Self {
        Self { compare, ..self }
    }

    const fn fails(self) -> Self {
        Self { fails: true, ..self }
    }

    const fn weight(self, weight: u64) -> Self {
        Self { weight, ..self }
    }
}

const fn opt(word: &'static str, arguments: &'static [Arg], group: u8) -> Opt {
    Opt { word, arguments, group }
}

const SET_OPTIONS: &[Opt] = &[
    opt("NX", &[], 1),
    opt("XX", &[], 1),
    opt("GET", &[], 0),
    opt("KEEPTTL", &[], 2),
    opt("EX", &[Seconds], 2),
    opt("PX", &[Millis], 2),
    opt("EXAT", &[AtSeconds], 2),
    opt("PXAT", &[AtMillis], 2),
];

const GETEX_OPTIONS: &[Opt] = &[
    opt("EX", &[Seconds], 1),
    opt("PX", &[Millis], 1),
    opt("EXAT", &[AtSeconds], 1),
    opt("PXAT", &[AtMillis], 1),
    opt("PERSIST", &[], 1),
];

const EXPIRE_OPTIONS: &[Opt] = &[opt("NX", &[], 1), opt("XX", &[], 1), opt("GT", &[], 1), opt("LT", &[], 1)];

const LCS_OPTIONS: &[Opt] =
    &[opt("LEN", &[], 1), opt("IDX", &[], 1), opt("MINMATCHLEN", &[Length], 0), opt("WITHMATCHLEN", &[], 0)];

const SCAN_OPTIONS: &[Opt] =
    &[opt("MATCH", &[Pattern], 0), opt("COUNT", &[Count], 0), opt("TYPE", &[Type], 0)];

const FIELD_GET: Opt = opt("GET", &[FieldType, FieldOffset], 0);
const OVERFLOW: Arg = OneOf(&["WRAP", "SAT", "FAIL"]);

const BITFIELD_OPTIONS: &[Opt] = &[
    FIELD_GET,
    opt("SET", &[FieldType, FieldOffset, FieldValue], 0),
    opt("INCRBY", &[FieldType, FieldOffset, FieldValue], 0),
    opt("OVERFLOW", &[OVERFLOW], 0),
];

const UNITS: &[&str] = &["BYTE", "BIT"];

/// The tolerance for time-dependent replies, in seconds. The value is far less than the distance between two
/// generated times, and far more than the delay on a busy machine.
pub(crate) const SKEW: i64 = 60;

/// Commands that read or change keys, and all their options.
pub(crate) const DATA: &[Form] = &[
    form("append", &[Key, Value]),
    form("bitcount", &[Key]),
    form("bitcount", &[Key, Index, Index]).label("bitcount start end"),
    form("bitcount", &[Key, Index, Index, OneOf(UNITS)]).label("bitcount start end unit").weight(20),
    form("bitfield", &[Key]).options(BITFIELD_OPTIONS).weight(30),
    form("bitfield", &[Key, Word("OVERFLOW"), OVERFLOW])
        .more(&[OneOf(&["SET", "INCRBY"]), FieldType, FieldOffset, FieldValue])
        .label("bitfield, several writes")
        .weight(20),
    form("bitfield_ro", &[Key]).options(&[FIELD_GET, opt("OVERFLOW", &[OVERFLOW], 0)]).weight(20),
    form("bitop", &[OneOf(&["AND", "OR", "XOR", "not"]), Key, Key]),
    form("bitop", &[OneOf(&["and", "or", "xor", "NOT"]), Key, Key]).more(&[Key]).label("bitop, several"),
    form("bitpos", &[Key, Bit]),
    form("bitpos", &[Key, Bit, Index]).label("bitpos start"),
    form("bitpos", &[Key, Bit, Index, Index]).label("bitpos start end"),
    form("bitpos", &[Key, Bit, Index, Index, OneOf(UNITS)]).label("bitpos start end unit").weight(20),
    form("copy", &[Key, Key]).options(&[opt("DB", &[Database], 0), opt("REPLACE", &[], 0)]).weight(20),
    form("dbsize", &[]).compare(Compare::Dbsize).weight(4),
    form("decr", &[Key]),
    form("decrby", &[Key, Integer]),
    form("del", &[Key]).more(&[Key]),
    form("exists", &[Key]).more(&[Key]),
    form("expire", &[Key, Seconds]).options(EXPIRE_OPTIONS).weight(30),
    form("expireat", &[Key, AtSeconds]).options(EXPIRE_OPTIONS).weight(30),
    form("expiretime", &[Key]).compare(Compare::Near(SKEW)),
    form("flushall", &[]).options(&[opt("ASYNC", &[], 1), opt("SYNC", &[], 1)]),
    form("flushdb", &[]).options(&[opt("ASYNC", &[], 1), opt("SYNC", &[], 1)]),
    form("get", &[Key]).weight(20),
    form("getbit", &[Key, BitOffset]),
    form("getdel", &[Key]),
    form("getex", &[Key]).options(GETEX_OPTIONS).weight(30),
    form("getrange", &[Key, Index, Index]),
    form("getset", &[Key, Value]),
    form("incr", &[Key]),
    form("incrby", &[Key, Integer]),
    form("incrbyfloat", &[Key, Float]).weight(20),
    form("keys", &[Pattern]).compare(Compare::Set),
    form("lcs", &[Key, Key]).options(LCS_OPTIONS).weight(30),
    form("mget", &[Key]).more(&[Key]),
    form("mset", &[Key, Value]).more(&[Key, Value]),
    form("msetnx", &[Key, Value]).more(&[Key, Value]),
    form("persist", &[Key]),
    form("pexpire", &[Key, Millis]).options(EXPIRE_OPTIONS).weight(30),
    form("pexpireat", &[Key, AtMillis]).options(EXPIRE_OPTIONS).weight(30),
    form("pexpiretime", &[Key]).compare(Compare::Near(1000 * SKEW)),
    form("psetex", &[Key, Millis, Value]),
    form("pttl", &[Key]).compare(Compare::Near(1000 * SKEW)),
    form("randomkey", &[]).compare(Compare::RandomKey).weight(4),
    form("rename", &[Key, Key]),
    form("renamenx", &[Key, Key]),
    form("scan", &[Cursor]).options(SCAN_OPTIONS).compare(Compare::Scan).weight(14),
    form("set", &[Key, Value]).options(SET_OPTIONS).weight(60),
    form("setbit", &[Key, BitOffset, Bit]),
    form("setex", &[Key, Seconds, Value]),
    form("setnx", &[Key, Value]),
    form("setrange", &[Key, Offset, Value]),
    form("strlen", &[Key]),
    form("substr", &[Key, Index, Index]),
    form("touch", &[Key]).more(&[Key]),
    form("ttl", &[Key]).compare(Compare::Near(SKEW)),
    form("type", &[Key]),
    form("unlink", &[Key]).more(&[Key]),
];

/// Commands that set a TTL of 1 to 3 ms, so that keys expire during the test.
pub(crate) const MORTAL: &[Form] = &[
    form("set", &[Key, Value, Word("PX"), OneOf(&["1", "2", "3"])])
        .label("set, soon dead")
        .compare(Compare::Mortal),
    form("psetex", &[Key, OneOf(&["1", "2", "3"]), Value])
        .label("psetex, soon dead")
        .compare(Compare::Mortal),
    form("pexpire", &[Key, OneOf(&["1", "2", "3"])]).label("pexpire, soon dead").compare(Compare::Mortal),
    form("getex", &[Key, Word("PX"), OneOf(&["1", "2", "3"])])
        .label("getex, soon dead")
        .compare(Compare::Mortal),
];

const HELLO_OPTIONS: &[Opt] = &[opt("AUTH", &[Word("default"), Value], 0), opt("SETNAME", &[Name], 0)];

/// Commands about the connection and the server.
pub(crate) const CONTROL: &[Form] = &[
    form("auth", &[Value]).fails().weight(4),
    form("auth", &[OneOf(&["default", "nobody"]), Value]).label("auth user").weight(16),
    form("client getname", &[]),
    form("client id", &[]),
    form("client info", &[]),
    form("client list", &[]),
    form("client list", &[Word("ID"), Count]).more(&[Count]).label("client list ID"),
    form("client list", &[Word("TYPE"), OneOf(&["normal", "master", "replica", "pubsub"])])
        .label("client list TYPE"),
    form("client no-evict", &[OneOf(&["ON", "OFF"])]),
    form("client setinfo", &[OneOf(&["LIB-NAME", "LIB-VER"]), Name]),
    form("client setname", &[Name]),
    form("command", &[]).weight(8),
    form("command count", &[]),
    form("command docs", &[CommandName]).more(&[CommandName]).weight(8),
    form("command getkeys", &[OneOf(&["get", "SET", "mset", "del", "ping", "mget", "pfadd"])])
        .more(&[Key])
        .weight(20),
    form("command info", &[CommandName]).more(&[CommandName]),
    form("command list", &[]).weight(8),
    form("config get", &[OneOf(&["save", "appendonly", "proto-max-bulk-len", "*max*", "nonsense"])]),
    form("echo", &[Value]),
    form("hello", &[]).compare(Compare::Hello).weight(8),
    form("hello", &[OneOf(&["2", "3", "3"])])
        .label("hello version")
        .options(HELLO_OPTIONS)
        .compare(Compare::Hello)
        .weight(20),
    form("info", &[]).weight(8),
    form("info", &[OneOf(&["server", "replication", "clients", "everything", "nonsense"])])
        .label("info section"),
    form("ping", &[]),
    form("ping", &[Value]).label("ping message"),
    form("quit", &[]).compare(Compare::Quit).weight(8),
    form("reset", &[]).weight(8),
    form("select", &[Database]),
    form("time", &[]).compare(Compare::Time),
    form("wait", &[Word("0"), Word("0")]),
];

/// Commands of Redis Cluster. Their replies are compared with those of a Redis server in cluster mode.
pub(crate) const CLUSTER: &[Form] = &[
    form("asking", &[]),
    form("cluster countkeysinslot", &[Slot]).fails(),
    form("cluster info", &[]),
    form("cluster keyslot", &[Key]),
    form("cluster myid", &[]),
    form("cluster nodes", &[]),
    form("cluster shards", &[]),
    form("cluster slots", &[]),
    form("hello", &[OneOf(&["2", "3", "3"])]),
    form("readonly", &[]),
    form("readwrite", &[]),
];

/// Commands that generated transactions contain in addition to those in [`DATA`].
pub(crate) const QUEUED: &[Form] = &[
    form("ping", &[]),
    form("echo", &[Value]),
    form("select", &[Database]),
    form("ping", &[Value]).label("ping message"),
];

/// The names of the commands that control transactions.
pub(crate) const TRANSACTIONS: &[&str] = &["discard", "exec", "multi", "unwatch", "watch"];

/// Commands and subcommands that neither server knows.
pub(crate) const UNKNOWN: &[Form] = &[
    form("nonsense", &[]).more(&[Value]).fails(),
    form("client nonsense", &[]).more(&[Value]).fails(),
    form("command nonsense", &[]).fails(),
    form("config nonsense", &[]).fails(),
    form("", &[]).more(&[Value]).fails(),
];

/// A few commands from areas that other tests compare in depth: HyperLogLog, geo, pub/sub and scripts.
pub(crate) const OTHERS: &[Form] = &[
    form("pfcount", &[Key]).fails(),
    form("geohash", &[Key, Key]).fails(),
    form("publish", &[Key, Value]).fails(),
    form("eval", &[Value, Word("0")]).fails(),
];
