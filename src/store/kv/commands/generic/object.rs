//! OBJECT and MEMORY USAGE: metadata about a value, such as its encoding and size, reported in Redis's terms.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::command::{
    Categories, CommandError, CommandInfo, Group, KeyAccess, KeyPositions, Pack, READ, command, help,
};
use crate::internal::Answer;
use crate::kv::encoding::meter::{FIND, walking};
use crate::kv::encoding::*;
use crate::kv::number::parse_i64;
use crate::kv::reply;
use crate::kv::store::{Collection, Db, Kind, Value};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("memory", -2, &[], KeyPositions::NONE, |args, space| subcommand(MEMORY, args, space))
        .docs(Group::Server, "4.0.0", "A container for commands about memory.")
        .containing(MEMORY).from_level(1),
    command("object", -2, &[], KeyPositions::NONE, |args, space| subcommand(OBJECT, args, space))
        .docs(Group::Generic, "2.2.3", "A container for commands that describe a value.")
        .containing(OBJECT).from_level(1),
];

#[rustfmt::skip]
const MEMORY: &[CommandInfo] = &[
    // Clients see the group of the parent command MEMORY. `Group::Connection` serves only to keep this
    // subcommand out of the ACL category `@keyspace`, as in Redis.
    row("memory|usage", -3, usage, "Return the bytes that maxmemory counts for a key.")
        .with_arguments("key [SAMPLES count:int]").since(Group::Connection, ""),
    help("memory|help"),
];

#[rustfmt::skip]
const OBJECT: &[CommandInfo] = &[
    row("object|encoding", 3, |args, space| ask(Fact::Encoding, args, space),
        "Return the encoding that Redis would choose for the value."),
    row("object|freq", 3, |args, space| positional::<Frequency>(&args[1..], space),
        "Return how often this node knows the key to be read, under an LFU policy."),
    row("object|idletime", 3, |args, space| positional::<IdleTime>(&args[1..], space),
        "Return the seconds since the key was written, or read at this node.").from_level(2),
    row("object|refcount", 3, |args, space| ask(Fact::References, args, space), "Return 1 if the key exists."),
    help("object|help").also_in(Categories::of("keyspace")),
];

const fn row(name: &'static str, arity: i32, pack: Pack, summary: &'static str) -> CommandInfo {
    command(name, arity, READ, KeyPositions { first: 2, ..KeyPositions::TWO }, pack)
        .with_arguments("key")
        .using(KeyAccess::RO)
        .docs(Group::Generic, "", summary)
        .from_level(1)
}

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::read::<Inspect>(),
        OperationSpec { in_chunks: Some(IdleTime::at_this_node), ..OperationSpec::read::<IdleTime>() },
        OperationSpec { in_chunks: Some(Frequency::at_this_node), ..OperationSpec::read::<Frequency>() },
    ],
    #[cfg(test)]
    examples: &[
        "memory usage k samples 0",
        "object encoding k",
        "object freq k",
        "object idletime k",
        "object refcount k",
    ],
};

/// The errors of OBJECT FREQ and OBJECT IDLETIME when the requested statistic is not tracked. Reads do not
/// change the replicated state, so no node knows for certain when a key was last read. Redis also returns
/// errors here if its `maxmemory` policy does not track the statistic.
const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please \
    note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";
const NO_IDLE_TIME: &str = "ERR idle time not tracked: reads are no part of the state of this server";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fact {
    Encoding = 0,
    /// OBJECT IDLETIME as older builds encode it. This build encodes the `IdleTime` operation instead.
    IdleTime = 1,
    References = 2,
    Usage = 3,
}

impl Fact {
    const NAMES: [(&str, Self); 4] = [
        ("ENCODING", Self::Encoding),
        ("IDLETIME", Self::IdleTime),
        ("REFCOUNT", Self::References),
        ("USAGE", Self::Usage),
    ];
}

impl Byte for Fact {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::NAMES.get(usize::from(byte)).map(|&(_, fact)| fact)
    }

    fn show(self, argv: Argv) -> Argv {
        argv.and(Self::NAMES[self as usize].0.as_bytes())
    }
}

struct Inspect;

impl Operation for Inspect {
    const OPCODE: u8 = 0x9d;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "OBJECT";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Fact, Key<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (fact, Key(key)): Self::Arguments<'a>) -> u64 {
        FIND + if fact == Fact::Encoding { walking(meter.elements(key).min(LIST_BYTES / 2)) } else { 0 }
    }

    fn words(arguments @ (fact, _): Self::Arguments<'_>) -> Argv {
        arguments.words(Argv::of(if fact == Fact::Usage { "MEMORY" } else { Self::NAME }))
    }
}

impl Read for Inspect {
    fn run(db: Db<'_>, (fact, Key(key)): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        // As in Redis, OBJECT counts a keyspace hit or miss, and MEMORY USAGE does not.
        let Some(entry) = (if fact == Fact::Usage { db.peek(key) } else { db.inspect(key) }) else {
            reply::null(out);
            return Ok(());
        };
        match fact {
            Fact::Encoding => reply::bulk(out, encoding(entry.value()).as_bytes()),
            Fact::IdleTime => return Err(CommandError::Text(NO_IDLE_TIME)),
            Fact::References => reply::count(out, 1),
            Fact::Usage => reply::integer(out, db.counted(entry).try_into().unwrap_or(i64::MAX)),
        }
        Ok(())
    }
}

/// OBJECT FREQ. Each node counts accesses separately, so the result is not deterministic. The command is
/// therefore never joined into a pipeline, and it returns 0 wherever its reply could affect the replicated
/// state, as in a transaction or a script.
struct Frequency;

impl Operation for Frequency {
    const OPCODE: u8 = 0xee;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "OBJECT";
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Key<'a>) -> u64 {
        FIND
    }

    fn words(key: Key<'_>) -> Argv {
        key.words(Argv::of(Self::NAME).and(b"FREQ"))
    }
}

impl Frequency {
    fn answer(db: Db<'_>, key: &[u8], most: u8, out: &mut Vec<u8>) {
        match db.peek(key).map(|_| db.frequency(key)) {
            Some(Some(count)) => reply::count(out, count.min(most).into()),
            Some(None) => reply::error(out, NO_FREQUENCY.as_bytes()),
            None => reply::null(out),
        }
    }

    fn at_this_node(db: Db<'_>, packed: &[u8], out: &mut Vec<u8>) -> Result<Answer, Refused> {
        Self::answer(db, whole::<Self>(packed)?.0, u8::MAX, out);
        Ok(Answer::Appended)
    }
}

impl Read for Frequency {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        Self::answer(db, key, 0, out);
        Ok(())
    }
}

/// OBJECT IDLETIME. Each node tracks reads separately, so the result is not deterministic. The command
/// therefore returns 0 wherever its reply could affect the replicated state, as in a transaction or a script.
struct IdleTime;

impl Operation for IdleTime {
    const OPCODE: u8 = 0xef;
    const LEVEL: u64 = 2;
    const NAME: &'static str = "OBJECT";
    type Arguments<'a> = Key<'a>;

    fn cost<'a>(_: &mut Meter<'a>, _: Key<'a>) -> u64 {
        FIND
    }

    fn words(key: Key<'_>) -> Argv {
        key.words(Argv::of(Self::NAME).and(b"IDLETIME"))
    }
}

impl IdleTime {
    fn answer(db: Db<'_>, key: &[u8], most: u32, out: &mut Vec<u8>) {
        match db.idle_time(key) {
            Some(seconds) => reply::integer(out, seconds.min(most.into()).cast_signed()),
            None => reply::null(out),
        }
    }

    fn at_this_node(db: Db<'_>, packed: &[u8], out: &mut Vec<u8>) -> Result<Answer, Refused> {
        Self::answer(db, whole::<Self>(packed)?.0, u32::MAX, out);
        Ok(Answer::Appended)
    }
}

impl Read for IdleTime {
    fn run(db: Db<'_>, Key(key): Key<'_>, out: &mut Vec<u8>) -> Replied {
        Self::answer(db, key, 0, out);
        Ok(())
    }
}

/// The maximum size in bytes of a list that Redis stores in a single listpack. Each element takes at least two
/// bytes.
const LIST_BYTES: usize = 8 << 10;

/// Returns the encoding that Redis 7.4, with default settings, would choose for a new key with this value. In
/// Redis the encoding also depends on the key's history, because most values keep their large encoding when
/// they shrink. That history is not modelled here.
fn encoding(value: Value<'_>) -> &'static str {
    let all = match value {
        Value::Paged(_) => return "raw",
        Value::String(text) if parse_i64(text).is_some() => return "int",
        Value::String(text) => return if text.len() <= 44 { "embstr" } else { "raw" },
        Value::Collection(all) => all,
    };
    let is_short = |most| all.slots() <= most && all.iter().all(|it| it.name.len().max(it.value.len()) <= 64);
    match all.kind() {
        Kind::List if fits_listpack(all) => "listpack",
        Kind::List => "quicklist",
        Kind::Set if all.len() <= 512 && all.iter().all(|it| parse_i64(it.name).is_some()) => "intset",
        Kind::Set | Kind::SortedSet if is_short(128) => "listpack",
        Kind::SortedSet => "skiplist",
        // In a hash, an element's `score` holds the field's expiry time, so a nonzero score means that the
        // field has a TTL.
        Kind::Hash if is_short(512) && all.iter().any(|it| it.score != 0.0) => "listpackex",
        Kind::Hash if is_short(512) => "listpack",
        Kind::Set | Kind::Hash => "hashtable",
        Kind::Stream => "stream",
    }
}

/// Returns whether Redis could store `list` in a single listpack. A listpack has 7 bytes of fixed overhead, and
/// stores each element between a header and a trailing length.
fn fits_listpack(list: Collection<'_>) -> bool {
    let packed = |element: &[u8]| match (parse_i64(element), element.len()) {
        (Some(0..128), _) => 2,
        (Some(-4096..4096), _) => 3,
        (Some(-0x8000..0x8000), _) => 4,
        (Some(-0x80_0000..0x80_0000), _) => 5,
        (Some(-0x8000_0000..0x8000_0000), _) => 6,
        (Some(_), _) => 10,
        (None, len @ 0..64) => len + 2,
        (None, len @ 64..126) => len + 3,
        (None, len @ 126..4096) => len + 4,
        (None, len) => len + 7,
    };
    list.iter().try_fold(LIST_BYTES - 7, |room, element| room.checked_sub(packed(element.name))).is_some()
}

/// Finds the subcommand of a container command, such as OBJECT, in `rows`, and encodes it. Only
/// [`parse`](crate::kv::parse) needs this, because the gateway looks up subcommands itself.
pub(in crate::kv) fn subcommand(rows: &[CommandInfo], args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let is_called = |row: &&CommandInfo| row.names().1.is_some_and(|name| Parser::new(args).flag(name));
    rows.iter().find(is_called).ok_or_else(|| CommandError::unknown(args))?.encode(args, space)
}

/// Parses `OBJECT subcommand key` or `MEMORY USAGE key`, and encodes a query for `fact`.
fn ask(fact: Fact, args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let (_subcommand, key): (Blob<'_>, _) = Parser::new(args).take()?;
    Inspect::encode((fact, key), space)
}

/// Parses `MEMORY USAGE key [SAMPLES count]`. The count is validated but ignored, because the store knows the
/// exact size.
fn usage(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let mut options = Parser::over(args.get(3..).unwrap_or_default());
    while options.flag("SAMPLES") {
        if options.take::<i64>()? < 0 {
            return Err(CommandError::Syntax);
        }
    }
    options.end()?;
    ask(Fact::Usage, args, space)
}

#[cfg(test)]
mod tests {
    use quorate_core::internal::Hooks;

    use super::*;
    use crate::kv::tests::{Client, packed};

    #[test]
    fn object_encoding_changes_at_the_default_redis_size_thresholds() {
        let each = |len: usize, before: &str| (0..len).map(|n| format!(" {before}{n}")).collect::<String>();
        let long = |len| "x".repeat(len);
        for (line, expected) in [
            ("set k -12".into(), "int"),
            ("set k 012".into(), "embstr"),
            (format!("set k {}", long(44)), "embstr"),
            (format!("set k {}", long(45)), "raw"),
            (format!("rpush k{}", " abc".repeat(1_637)), "listpack"),
            (format!("rpush k{}", " abc".repeat(1_638)), "quicklist"),
            (format!("sadd k{}", each(512, "")), "intset"),
            (format!("sadd k{}", each(513, "")), "hashtable"),
            (format!("sadd k{}", each(128, "m")), "listpack"),
            (format!("sadd k{}", each(129, "m")), "hashtable"),
            (format!("zadd k 1 {}", long(64)), "listpack"),
            (format!("zadd k 1 {}", long(65)), "skiplist"),
            (format!("hset k{}", each(1_024, "")), "listpack"),
            (format!("hset k{}", each(1_026, "")), "hashtable"),
            (format!("hset k f {}", long(65)), "hashtable"),
            ("hsetex k ex 9 fields 1 f v".into(), "listpackex"),
        ] {
            let mut client = Client::at_level(1);
            client.say(&line);
            assert_eq!(client.say("object encoding k"), format!("${}|{expected}|", expected.len()), "{line}");
        }
    }

    #[test]
    fn object_subcommands_handle_missing_keys_and_string_keys() {
        let mut client = Client::at_level(2);
        for command in
            ["object encoding", "object freq", "object idletime", "object refcount", "memory usage"]
        {
            assert_eq!(client.say(&format!("{command} k")), "_|");
        }
        client.check(&[
            ("set k 1", "+OK|"),
            ("object refcount k", ":1|"),
            ("object freq k", &format!("-{NO_FREQUENCY}|")),
            ("object idletime k", ":0|"),
        ]);
        assert_eq!(&packed("memory usage k")[..], b"\x9d\x03\x01k");
    }

    #[test]
    fn memory_usage_reports_the_bytes_counted_toward_maxmemory() {
        for line in ["set k value".into(), format!("rpush k{}", " element".repeat(1_000))] {
            let mut client = Client::at_level(1);
            client.say(&line);
            let counted = format!(":{}|", client.store.usage().bytes.unwrap());
            client.check(&[
                ("memory usage k", &counted),
                ("memory usage k samples 0 samples 5", &counted),
                ("memory usage k samples -1", "-ERR syntax error|"),
                ("memory usage k samples", "-ERR syntax error|"),
                ("memory usage k other", "-ERR syntax error|"),
                ("memory usage k samples x", "-ERR value is not an integer or out of range|"),
            ]);
        }
    }
}
