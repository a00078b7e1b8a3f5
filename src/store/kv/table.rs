//! The lookup tables of all commands by name, and of all operations by opcode.
//!
//! A *command* is what a client sends, and an *operation* is its encoded form in the log. Each family of
//! commands declares its own specs, and this file merges them at compile time. It also has the functions that
//! parse a command, and that run or estimate an encoded operation.

use alloc::vec::Vec;

use bytes::Bytes;

use super::commands::{
    collections, generic, geo, hashes, hyperloglog, keys, lists, sets, sorted_sets, streams, strings,
};
use super::encoding::prefix::Prefix;
use super::encoding::{CHEAP, Done, Family, Meter, OperationSpec, Refused, Run, Unpacker};
use super::store::{DbIndex, KvStore};
use crate::command::{Call, CommandError, CommandInfo, position_by_name};
use crate::replica::Context;
use crate::time::Millis;

/// All command families, grouped by the folder that defines them.
const FOLDERS: &[&[Family]] = &[
    KEYS_AND_STRINGS,
    &[collections::FAMILY],
    generic::FAMILIES,
    geo::FAMILIES,
    hashes::FAMILIES,
    &[hyperloglog::FAMILY],
    lists::FAMILIES,
    sets::FAMILIES,
    sorted_sets::FAMILIES,
    streams::FAMILIES,
];

const KEYS_AND_STRINGS: &[Family] = &[
    keys::databases::FAMILY,
    keys::expiry::FAMILY,
    keys::keyspace::FAMILY,
    keys::presence::FAMILY,
    keys::rename::FAMILY,
    keys::scan::FAMILY,
    strings::assign::FAMILY,
    strings::bitfield::FAMILY,
    strings::bitop::FAMILY,
    strings::bits::FAMILY,
    strings::counters::FAMILY,
    strings::get::FAMILY,
    strings::increx::FAMILY,
    strings::lcs::FAMILY,
    strings::multi_key::FAMILY,
    strings::ranges::FAMILY,
];

/// Returns the command family at index `before`, counting through all folders. Returns `None` past the end.
const fn nth_family(mut before: usize) -> Option<&'static Family> {
    let mut folder = 0;
    while folder < FOLDERS.len() {
        if before < FOLDERS[folder].len() {
            return Some(&FOLDERS[folder][before]);
        }
        before -= FOLDERS[folder].len();
        folder += 1;
    }
    None
}

/// All commands of the state machine, sorted by name.
pub const COMMANDS: &[CommandInfo] = &sorted();

const COUNT: usize = {
    let (mut count, mut family) = (0, 0);
    while let Some(of) = nth_family(family) {
        count += of.commands.len();
        family += 1;
    }
    count
};

/// Returns all command specs sorted by name. Uses insertion sort, because it has to run at compile time.
const fn sorted() -> [CommandInfo; COUNT] {
    let mut all = [FOLDERS[0][0].commands[0]; COUNT];
    let (mut len, mut family) = (0, 0);
    while let Some(of) = nth_family(family) {
        let mut row = 0;
        while row < of.commands.len() {
            let new = of.commands[row];
            let mut at = len;
            while at > 0 && is_before(new.name, all[at - 1].name) {
                all[at] = all[at - 1];
                at -= 1;
            }
            all[at] = new;
            len += 1;
            row += 1;
        }
        family += 1;
    }
    all
}

const fn is_before(one: &str, other: &str) -> bool {
    let (one, other, mut at) = (one.as_bytes(), other.as_bytes(), 0);
    while at < one.len() && at < other.len() {
        if one[at] != other[at] {
            return one[at] < other[at];
        }
        at += 1;
    }
    one.len() < other.len()
}

static BY_OPCODE: [Option<&OperationSpec>; 256] = {
    let mut all = [None; 256];
    let mut family = 0;
    while let Some(of) = nth_family(family) {
        let rows: &'static [OperationSpec] = of.operations;
        let mut row = 0;
        while row < rows.len() {
            let opcode = rows[row].opcode as usize;
            assert!(all[opcode].is_none(), "two operations have the same opcode");
            all[opcode] = Some(&rows[row]);
            row += 1;
        }
        family += 1;
    }
    all
};

/// Returns the spec of the operation with this opcode. Transactions and pipelines, which contain other
/// operations, are not in the table.
pub(super) fn operation(opcode: u8) -> Option<&'static OperationSpec> {
    BY_OPCODE.get(usize::from(opcode)).copied().flatten()
}

/// Splits an encoded command that has no prefix into its operation spec and its encoded arguments.
#[inline]
pub(super) fn split(packed: &[u8]) -> Option<(&'static OperationSpec, &[u8])> {
    let (&opcode, arguments) = packed.split_first()?;
    Some((operation(opcode)?, arguments))
}

/// Splits an encoded command into its prefix, its operation spec and its encoded arguments. The lookup without
/// a prefix comes first, so that only prefixed commands pay for parsing one.
#[inline]
pub(super) fn find(packed: &[u8]) -> Option<(Prefix, &'static OperationSpec, &[u8])> {
    if let Some((operation, arguments)) = split(packed) {
        return Some((Prefix::NONE, operation, arguments));
    }
    let (prefix, command) = Prefix::split(packed)?;
    split(command).map(|(operation, arguments)| (prefix, operation, arguments))
}

/// Like `find`, but returns `None` if the operation or its prefix needs a higher feature level than `level`.
#[inline]
pub(super) fn find_at(packed: &[u8], level: u64) -> Option<(Prefix, &'static OperationSpec, &[u8])> {
    find(packed).filter(|(prefix, operation, _)| operation.level.max(prefix.level()) <= level)
}

/// Returns whether an encoded command may add data. Returns false if the command does not exist at the feature
/// level `level`.
pub(super) fn grows(packed: &[u8], level: u64) -> bool {
    find_at(packed, level).is_some_and(|(_, operation, _)| operation.grows)
}

/// Returns the first key of an encoded command, if the key is at a fixed offset and can be found without
/// decoding the other arguments.
pub(super) fn first_key(packed: &[u8]) -> Option<&[u8]> {
    let (_, operation, arguments) = find(packed)?;
    Unpacker::new(arguments.get(operation.key_at?..)?).key()
}

/// Runs an encoded write, and appends its reply to `out`. `is_joined` is true if the write is part of a
/// pipeline. On an error, nothing was changed and no reply was appended.
pub(super) fn write(
    store: &mut KvStore,
    at: Context,
    packed: &[u8],
    is_joined: bool,
    out: &mut Vec<u8>,
) -> Done {
    let (&opcode, arguments) = packed.split_first().ok_or(Refused::Empty)?;
    match operation(opcode) {
        Some(OperationSpec { run: Run::Write(run), level, .. }) if *level <= store.level => {
            run(&mut store.db_mut(DbIndex::DEFAULT, at.index), arguments, is_joined, out)
        }
        None => {
            write_prefixed(store, at.index, packed, is_joined, out).unwrap_or(Err(Refused::Opcode(opcode)))
        }
        Some(_) => Err(Refused::Opcode(opcode)),
    }
}

#[inline(never)]
fn write_prefixed(
    store: &mut KvStore,
    version: u64,
    packed: &[u8],
    is_joined: bool,
    out: &mut Vec<u8>,
) -> Option<Done> {
    let (prefix, OperationSpec { run: Run::Write(run), .. }, arguments) = find_at(packed, store.level)?
    else {
        return None;
    };
    Some(run(&mut prefix.db_mut(store, version), arguments, is_joined, out))
}

/// Answers an encoded read, and appends its reply to `out`. The parameters and errors are as for [`write`].
#[inline]
pub(super) fn read(store: &KvStore, at: Context, packed: &[u8], is_joined: bool, out: &mut Vec<u8>) -> Done {
    if !store.serves(packed, out) {
        return Ok(());
    }
    let (&opcode, arguments) = packed.split_first().ok_or(Refused::Empty)?;
    match operation(opcode) {
        Some(OperationSpec { run: Run::Read(run), level, .. }) if *level <= store.level => {
            run(store.db(DbIndex::DEFAULT).at(at.now_ms), arguments, is_joined, out)
        }
        None => {
            read_prefixed(store, at.now_ms, packed, is_joined, out).unwrap_or(Err(Refused::Opcode(opcode)))
        }
        Some(_) => Err(Refused::Opcode(opcode)),
    }
}

/// Answers a read inside a transaction or a script, where later writes may rely on its reply. At a limit, the
/// read fails instead of returning a partial result.
pub(super) fn read_whole(store: &mut KvStore, at: Context, packed: &[u8], out: &mut Vec<u8>) -> Done {
    store.is_all_or_nothing = true;
    let done = read(store, at, packed, false, out);
    store.is_all_or_nothing = false;
    done
}

/// Runs a write inside a transaction or a script, where later writes may rely on its reply. For example, an
/// XTRIM may assume that the XREADGROUP before it has delivered all entries.
///
/// The write may hit a limit after it has changed data. The caller must then roll the store back, or drop it.
#[inline]
pub(super) fn write_whole(store: &mut KvStore, at: Context, packed: &[u8], out: &mut Vec<u8>) -> Done {
    store.is_all_or_nothing = store.has(super::level::WHOLE_DELIVERIES);
    let done = write(store, at, packed, false, out);
    store.is_all_or_nothing = false;
    done
}

#[inline(never)]
fn read_prefixed(
    store: &KvStore,
    now_ms: Millis,
    packed: &[u8],
    is_joined: bool,
    out: &mut Vec<u8>,
) -> Option<Done> {
    let (prefix, OperationSpec { run: Run::Read(run), .. }, arguments) = find_at(packed, store.level)? else {
        return None;
    };
    Some(run(prefix.db(store).at(now_ms), arguments, is_joined, out))
}

/// Estimates the time to run an encoded command, in nanoseconds. Returns 0 if the command is not in the table.
pub(super) fn work(store: &KvStore, packed: &[u8]) -> u64 {
    find(packed).map_or(0, |(prefix, operation, arguments)| (operation.work)(prefix.db(store), arguments))
}

/// Estimates the cost of an encoded command on the current data, in nanoseconds. If a quick estimate exceeds
/// `most`, a slower and exact estimate replaces it.
pub(super) fn cost_now(store: &KvStore, packed: &[u8], most: u64) -> u64 {
    let db = store.db(DbIndex::DEFAULT);
    match cost(&mut Meter::worst(), packed) {
        worst @ ..=CHEAP => worst,
        _ => Some(cost(&mut Meter::of(db), packed))
            .filter(|it| *it <= most)
            .unwrap_or_else(|| cost(&mut Meter::exactly(db), packed)),
    }
}

/// Returns an upper bound for the cost of an encoded command in nanoseconds, based on what `meter` knows about
/// the data.
pub(super) fn cost<'a>(meter: &mut Meter<'a>, packed: &'a [u8]) -> u64 {
    find(packed).map_or(0, |(prefix, operation, arguments)| {
        meter.select(prefix.index());
        (operation.cost)(meter, arguments)
    })
}

impl CommandInfo {
    /// Finds a command by its name, ignoring case.
    pub fn find(name: &[u8]) -> Option<&'static Self> {
        COMMANDS.get(position_by_name(COMMANDS, name, |info| info.name)?)
    }
}

/// Validates a command and encodes it for database 0. The first of `args` is the command's name.
///
/// ```
/// use bytes::Bytes;
/// use quorate_store::kv::{Call, parse};
///
/// let args = [Bytes::from_static(b"GET"), Bytes::from_static(b"answer")];
/// assert!(matches!(parse(&args), Ok(Call::Read(_))));
/// assert_eq!(parse(&args[..1]).unwrap_err().to_string(), "ERR wrong number of arguments for 'get' command");
/// ```
pub fn parse(args: &[Bytes]) -> Result<Call, CommandError> {
    let name = args.first().ok_or(CommandError::Empty)?;
    CommandInfo::find(name)
        .ok_or_else(|| CommandError::unknown(args))?
        .encode(args, &mut bytes::BytesMut::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::encoding::Packer;
    use crate::kv::limits::{MAX_KEY, MAX_VALUE};
    use bytes::BytesMut;
    use quorate_core::internal::Hooks;

    /// Runs `packed` as a write on an empty store, and returns the result.
    fn write(packed: &[u8]) -> Done {
        super::write(&mut KvStore::new(1), Context::at(1, 1), packed, false, &mut Vec::new())
    }

    fn packer(space: &mut BytesMut, opcode: u8) -> Packer<'_> {
        Packer::new(space, opcode, 0)
    }

    const SET: u8 = 0x01;
    const DEL: u8 = 0x05;
    const MSET: u8 = 0x06;
    const GET: u8 = 0x81;

    #[test]
    fn command_table_is_sorted_and_lookup_ignores_case() {
        let names: Vec<_> = COMMANDS.iter().map(|c| c.name).collect();
        assert!(names.is_sorted_by(|a, b| a < b), "{names:?}");
        for name in names {
            assert_eq!(CommandInfo::find(name.as_bytes()).map(|c| c.name), Some(name));
            assert_eq!(CommandInfo::find(name.to_ascii_uppercase().as_bytes()).map(|c| c.name), Some(name));
        }
        for name in ["", "ge", "gets", "zzz", "get ", "\u{e9}"] {
            assert!(CommandInfo::find(name.as_bytes()).is_none(), "{name}");
        }
    }

    fn examples() -> impl Iterator<Item = (&'static CommandInfo, &'static str, Call)> {
        FOLDERS.iter().copied().flatten().flat_map(|family| family.examples).map(|&line| {
            let argv: Vec<_> = line.split(' ').map(Bytes::from).collect();
            (CommandInfo::find(&argv[0]).expect(line), line, parse(&argv).expect(line))
        })
    }

    #[test]
    fn every_execution_path_refuses_commands_with_keys_of_another_shard() {
        use crate::kv::{self, Draft, Effects};
        use crate::replica::StateMachine;
        let (mut store, at) = (KvStore::newest(1), Context::at(1, 1));
        let bytes = |(Call::Write(it) | Call::Read(it)): Call| it;
        // The store holds only the first 16 slots. No example has a key in those slots, so each is redirected.
        store.apply(at, &bytes(crate::shard::tests::table(1000).setup(0).call()), &mut Vec::new());
        let digest = store.digest();
        for (_, line, call) in examples() {
            let (argv, packed): (Vec<_>, _) =
                (line.split(' ').map(Bytes::from).collect(), bytes(call.clone()));
            let ((operation, arguments), mut found) =
                (split(&packed).unwrap(), alloc::collections::BTreeSet::new());
            _ = (operation.keys)(arguments, &mut |key| _ = found.insert(key.to_vec()));
            assert_eq!(found, crate::shard::keys_of(&argv).map(|it| it.to_vec()).collect(), "{line}");
            if found.is_empty() {
                continue;
            }
            let mut ways = vec![packed.clone(), bytes(kv::transaction(&[], core::slice::from_ref(&call)))];
            if kv::may_join(&packed) {
                let alone = [packed.clone()];
                ways.extend([
                    kv::pipeline(&alone, &mut Default::default()),
                    kv::join(&alone, true, &mut Default::default()),
                ]);
            }
            for way in ways {
                let [mut once, mut logged, mut whole, mut in_chunks] = Default::default();
                store.apply(at, &way, &mut once);
                store.apply_in_pieces(at, &way, true, &mut logged);
                assert!(once.starts_with(b"-MOVED ") && logged.starts_with(b"-MOVED "), "{line}: {way:?}");
                if kv::scripted::is_read(&way) {
                    store.query_or_share(at, &way, &mut whole);
                    store.query_in_pieces(at, &way, &mut in_chunks);
                    assert_eq!([&whole, &in_chunks], [&logged; 2], "{line}");
                }
            }
            let in_script = Draft::new(&mut store, at, &mut Effects::default()).run(call, &mut Vec::new());
            assert!(in_script.is_err() && store.is_ready(&packed, true), "{line}");
        }
        assert_eq!(store.digest(), digest);
    }

    #[test]
    fn decoding_and_reencoding_a_command_gives_the_same_bytes() {
        for (_, line, call) in examples() {
            let (Call::Write(packed) | Call::Read(packed)) = &call;
            assert_eq!(parse(&crate::kv::words(packed)).as_ref(), Ok(&call), "{line}");
        }
        assert!(crate::kv::words(b"").is_empty() && crate::kv::words(&[0x7f, 1]).is_empty());
    }

    #[test]
    fn command_flags_match_those_of_the_encoded_operation() {
        for (info, line, Call::Write(packed) | Call::Read(packed)) in examples() {
            let (operation, _) = split(&packed).expect(line);
            let is_called = |row: &&CommandInfo| row.names().1 == line.split(' ').nth(1);
            let row = info.subcommands.iter().find(is_called).unwrap_or(info);
            assert_eq!(operation.grows, row.flags.contains(&"denyoom"), "{line}");
            // An operation may need a higher feature level than its command, if it encodes an option that was
            // added later.
            let is_newer = operation.level == crate::kv::level::REDIS_7_4;
            assert!(
                operation.level == info.level()
                    || is_newer
                    || matches!(info.name, "delifeq" | "flushall" | "copy"),
                "{line}"
            );
        }
    }

    #[test]
    fn write_and_readonly_flags_match_how_each_command_is_encoded() {
        for info in COMMANDS {
            let own = examples().filter(|(of, ..)| of.name == info.name);
            let writes = own.map(|(.., call)| matches!(call, Call::Write(_))).max();
            let writes = writes.unwrap_or_else(|| panic!("{} has no example in its family", info.name));
            // A command with subcommands, such as XGROUP, declares its flags on the subcommands.
            let has = |flag| [info].into_iter().chain(info.subcommands).any(|row| row.flags.contains(&flag));
            assert_eq!((has("write"), has("readonly")), (writes, !writes), "{}", info.name);
            assert!(!info.summary.is_empty(), "{}", info.name);
        }
    }

    #[test]
    fn key_positions_select_the_keys_among_a_commands_arguments() {
        let keys = |line: &'static str| {
            let args: Vec<_> = line.split(' ').map(|arg| Bytes::from_static(arg.as_bytes())).collect();
            let info = CommandInfo::find(&args[0]).unwrap();
            info.keys.among(&args).map(|key| key.to_vec()).collect::<Vec<_>>().concat()
        };
        assert_eq!(keys("get a"), b"a");
        assert_eq!(keys("set a v nx get"), b"a");
        assert_eq!(keys("mget a b c"), b"abc");
        assert_eq!(keys("mset a 1 b 2 c 3"), b"abc");
        assert_eq!(keys("mset a 1 b"), b"ab");
        assert_eq!(keys("rename a b"), b"ab");
        assert_eq!(keys("msetex 2 a 1 b 2 ex 10"), b"ab");
        assert_eq!(keys("msetex 9 a 1"), b"a");
        assert_eq!(keys("msetex -1 a 1"), b"");
        assert_eq!(keys("msetex x a 1"), b"");
        assert_eq!(keys("scan 0 match a"), b"");
        assert_eq!(keys("dbsize"), b"");
        assert_eq!(keys("del"), b"");
    }

    #[test]
    fn command_arity_includes_the_command_name() {
        let get = CommandInfo::find(b"get").unwrap();
        assert!(get.takes(2) && !get.takes(1) && !get.takes(3));
        let del = CommandInfo::find(b"del").unwrap();
        assert!(!del.takes(1) && del.takes(2) && del.takes(100));
    }

    #[test]
    fn encoded_command_with_missing_or_trailing_bytes_is_rejected() {
        let set = packer(&mut BytesMut::new(), SET).byte(0).bytes(b"key").bytes(b"value").finish();
        assert_eq!(write(&set), Ok(()));
        for cut in 1..set.len() {
            assert_eq!(write(&set[..cut]), Err(Refused::Arguments(SET)));
        }
        let mut more = set.to_vec();
        more.push(0);
        assert_eq!(write(&more), Err(Refused::Arguments(SET)));
        assert_eq!(write(b""), Err(Refused::Empty));
        assert_eq!(write(&[GET, 0]), Err(Refused::Opcode(GET)));
        let asked = read(&KvStore::new(1), Context::at(1, 1), &set, false, &mut Vec::new());
        assert_eq!(asked, Err(Refused::Opcode(SET)));
    }

    #[test]
    fn store_rejects_encoded_arguments_that_the_parser_would_reject() {
        let mut space = BytesMut::new();
        let both = packer(&mut space, SET).byte(3).bytes(b"k").bytes(b"v").finish();
        let unknown = packer(&mut space, SET).byte(16).bytes(b"k").bytes(b"v").finish();
        let long = packer(&mut space, SET).byte(0).bytes(&vec![0; MAX_KEY + 1]).bytes(b"v").finish();
        let value = vec![0; MAX_VALUE + 1];
        let longer = packer(&mut space, SET).byte(0).bytes(b"k").bytes(&value).finish();
        for packed in [both, unknown, long, longer] {
            assert_eq!(write(&packed), Err(Refused::Arguments(SET)));
        }
        let half = packer(&mut space, MSET).bytes(b"k").bytes(b"v").bytes(b"k").finish();
        assert_eq!(write(&half), Err(Refused::Arguments(MSET)));
        assert_eq!(write(&[DEL]), Err(Refused::Arguments(DEL)));
    }

    #[test]
    fn first_key_is_extracted_from_encoded_commands() {
        for line in [
            "set k v",
            "set k v keepttl",
            "set k v nx",
            "setnx k v",
            "getdel k",
            "append k v",
            "del k other",
            "mset k v other v",
            "msetnx k v",
            "incr k",
            "decrby k 7",
            "persist k",
            "setrange k 3 v",
            "setbit k 3 1",
            "incrbyfloat k 1.5",
            "get k",
            "strlen k",
            "getrange k 1 -1",
            "exists k other",
            "mget k other",
            "getbit k 3",
            "bitcount k 1 2",
            "bitpos k 1",
            "type k",
            "ttl k",
            "copy k other",
            "rename k other",
        ] {
            let argv: Vec<_> = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
            let packed = match parse(&argv) {
                Ok(Call::Write(packed)) => packed,
                Ok(Call::Read(packed)) => packed,
                other => panic!("{line}: {other:?}"),
            };
            assert_eq!(first_key(&packed), Some(&b"k"[..]), "{line}");
        }
        assert_eq!(first_key(&[]), None);
        assert_eq!(first_key(&[0x16]), None);
        assert_eq!(first_key(&[DEL, 5, b'k']), None, "cut off");
    }

    /// Returns the worst-case cost of the command in `line`, in nanoseconds.
    fn cost(line: &str) -> u64 {
        let argv: Vec<Bytes> = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let Ok(Call::Write(packed) | Call::Read(packed)) = parse(&argv) else { panic!("{line}") };
        super::cost(&mut Meter::worst(), &packed)
    }

    /// Each node uses these costs to decide on its own whether an EXEC is too expensive to run, so all builds
    /// must agree on them. The expected values are those of release 0.1.0.
    #[test]
    fn command_cost_estimates_are_unchanged_since_cluster_version_1() {
        let long = |len: usize| -> String { core::iter::repeat_n('x', len).collect() };
        let costs: Vec<u64> = [
            "set k v",
            "setnx k v",
            "getdel k",
            "getex k",
            "append k v",
            "del a b c",
            "mset a 1 b 2",
            "incr k",
            "expire k 10",
            "persist k",
            "flushall",
            "delex k",
            "setrange k 100 xyz",
            "setbit k 8000 1",
            "incrbyfloat k 1",
            "rename a b",
            "copy a b",
            "get k",
            "getrange k 0 1",
            "strlen k",
            "dbsize",
            "ttl k",
            "exists a b",
            "mget a b",
            "scan 0 count 50",
            "bitcount k",
            "lcs a b",
            "keys abc*",
            "randomkey",
        ]
        .into_iter()
        .map(cost)
        .chain([cost(&format!("set k {}", long(10_000)))])
        .collect();
        let expected = [
            1000, 1000, 4195304, 4194804, 4195304, 12585912, 2004, 1000, 4195304, 4195304, 1000, 2098152,
            4195304, 4195304, 22000, 8390608, 8390608, 4194804, 4194804, 500, 500, 500, 1000, 8389608, 7500,
            4194804, 4195304, 4980000, 187500, 6000,
        ];
        assert_eq!(costs, expected);
        assert_eq!(crate::kv::limits::old::WORK, 50_000_000);
    }
}
