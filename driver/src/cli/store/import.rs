//! `quorate import`: reads a dump once to find what cannot come in, and again to write it.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use lexopt::Parser;
use quorate::codec::resp::{Value, write};
use quorate::kv::{Item, MAX_KEY, MAX_VALUE};

use super::dump::{Dump, Entry};
use crate::cli::arguments::Arguments;
use crate::cli::connect_flags::{ConnectFlags, print_help};
use crate::cli::nodes::{Nodes, accepted};
use crate::cli::{Failure, say};
use crate::flags::{self, Choice, LOCAL_NODES, Usage};
use crate::os::clock::unix_ms;
use crate::tools::blocking_client::BlockingConnection;

const HELP: &str = "\
usage: quorate import FILE [FLAGS]

Writes the strings of a dump to the cluster, with their deadlines. FILE is an RDB file (from a running
Redis: redis-cli --rdb FILE), an AOF file or directory, JSON as 'quorate export' writes it, a backup,
or - for standard input. All of it is checked before anything is written. An import can be repeated.

  --existing replace|keep  what happens to keys that the cluster has (replace)
  --strings-only           leave out what cannot come in: other types, other databases, long values
  --db N                   the database of the dump to take (0)
  --dry-run                only check the dump, and say what it contains
  --connect LIST           client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N           when to give up without progress (15000)

Exit codes: 0 done; 2 a flag or the dump cannot be used, and nothing was written; 3 not all was written.
";

/// The most commands and about the most bytes that are sent before their replies are read.
const BATCH_KEYS: u64 = 4096;
const BATCH_BYTES: usize = 4 << 20;

#[derive(Clone, Copy, PartialEq)]
enum Existing {
    Replace,
    Keep,
}

impl Choice for Existing {
    const WORDS: &[(&str, Self)] = &[("replace", Self::Replace), ("keep", Self::Keep)];
}

pub(super) fn run(parser: Parser) -> Result<(), Failure> {
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(15), 3_600_000);
    let Some(arguments) = Arguments::parse(
        "import",
        parser,
        &["existing=", "strings-only", "db=", "dry-run"],
        Some(&mut target),
    )?
    else {
        print_help(HELP);
        return Ok(());
    };
    let [file] = arguments.exactly(["FILE"])?;
    let existing =
        arguments.flag("existing").map_or(Ok(Existing::Replace), |word| Choice::parse("existing", word))?;
    let db = arguments.flag("db").map_or(Ok(0), |number| flags::number("db", number, 0..=u32::MAX.into()))?;
    let (name, mut census) = (file.display(), Census { db, now: unix_ms(), ..Census::default() });
    let unusable = |error: io::Error| Usage(format!("{name}: {error}; nothing was written"));
    let mut dump = Dump::open(file.as_ref(), census.now).map_err(unusable)?;
    dump.each(&mut |entry| census.count(entry)).map_err(unusable)?;
    if !census.left_out.is_empty() {
        if arguments.flag("strings-only").is_none() {
            let why = "Quorate keeps strings only, in one database: --strings-only leaves them out";
            return Err(
                Usage(format!("{name} has {}, and {why}; nothing was written", census.describe())).into()
            );
        }
        say(format_args!("left out: {}", census.describe()));
    }
    if census.expired > 0 {
        say(format_args!("left out: {} keys that have expired", census.expired));
    }
    if arguments.flag("dry-run").is_some() {
        say(format_args!(
            "{} keys can come in, which count {} bytes for maxmemory",
            census.keys, census.bytes
        ));
        return Ok(());
    }
    let batch = Batch { existing, ..Batch::EMPTY };
    let mut sender = Sender {
        nodes: Nodes::new(&target)?,
        connection: None,
        needed: census.bytes,
        batch,
        sent: 0,
        kept: 0,
    };
    sender.send_all(&mut dump, &census).map_err(|failure| {
        let (why, sent, all) = (failure.into_parts().1, sender.sent, census.keys);
        Failure::not_done(format!(
            "{why}; {sent} of {all} keys were confirmed, and the import can be repeated"
        ))
    })?;
    let kept = if existing == Existing::Keep {
        format!(", and kept {} that existed", sender.kept)
    } else {
        String::new()
    };
    say(format_args!("imported {} keys{kept}", sender.sent - sender.kept));
    Ok(())
}

/// What a dump contains.
#[derive(Default)]
struct Census {
    db: u64,
    now: u64,
    keys: u64,
    bytes: u64,
    expired: u64,
    /// For each kind of what cannot come in: how many there are, and one of their names.
    left_out: BTreeMap<String, (u64, String)>,
}

impl Census {
    /// `None` if the entry has expired. An error is its kind, if it cannot come in.
    fn judge<'a>(&self, Entry { db, item, other }: Entry<'a>) -> Result<Option<Item<'a>>, String> {
        match other {
            _ if item.expires_at.is_some_and(|at| at <= self.now) => Ok(None),
            _ if db != self.db => Err(format!("keys in database {db}")),
            Some(kind) => Err(kind.into()),
            None if item.key.len() > MAX_KEY => Err("keys longer than 64 KiB".into()),
            None if item.value.len() > MAX_VALUE => Err("values longer than 8 MiB".into()),
            None => Ok(Some(item)),
        }
    }

    fn count(&mut self, entry: Entry<'_>) {
        let example = || String::from_utf8_lossy(entry.item.key).chars().take(40).collect();
        match self.judge(entry) {
            Ok(Some(item)) => (self.keys, self.bytes) = (self.keys + 1, self.bytes + item.counted()),
            Ok(None) => self.expired += 1,
            Err(kind) => self.left_out.entry(kind).or_insert_with(|| (0, example())).0 += 1,
        }
    }

    fn describe(&self) -> String {
        let kinds =
            self.left_out.iter().map(|(kind, (count, name))| format!("{kind} ({count}, such as {name:?})"));
        kinds.collect::<Vec<_>>().join(", ")
    }
}

/// Commands that are sent together, and again after a failure.
struct Batch {
    existing: Existing,
    commands: Vec<u8>,
    len: u64,
}

impl Batch {
    const EMPTY: Self = Self { existing: Existing::Replace, commands: Vec::new(), len: 0 };

    /// Returns whether the batch is full.
    fn add(&mut self, item: Item<'_>) -> bool {
        let date = item.expires_at.map(|at| at.to_string());
        let mut words = vec![b"SET", item.key, item.value];
        words.extend(date.iter().flat_map(|date| [b"PXAT", date.as_bytes()]));
        words.extend((self.existing == Existing::Keep).then_some(&b"NX"[..]));
        write::request(&mut self.commands, &words);
        self.len += 1;
        self.len >= BATCH_KEYS || self.commands.len() >= BATCH_BYTES
    }

    /// Returns the connection, and how many keys existed and were kept.
    fn send(
        &self,
        nodes: &Nodes<'_>,
        mut connection: BlockingConnection,
    ) -> io::Result<(BlockingConnection, u64)> {
        connection.send(&self.commands, nodes.until())?;
        let replies =
            (0..self.len).map(|_| Ok(u64::from(accepted(connection.reply(nodes.until())?)? == Value::Null)));
        replies.sum::<io::Result<_>>().map(|kept| (connection, kept))
    }
}

struct Sender<'a> {
    nodes: Nodes<'a>,
    connection: Option<BlockingConnection>,
    /// What the dump counts for `maxmemory`.
    needed: u64,
    batch: Batch,
    sent: u64,
    kept: u64,
}

impl Sender<'_> {
    fn send_all(&mut self, dump: &mut Dump, census: &Census) -> Result<(), Failure> {
        let mut result = Ok(());
        let read = dump.each(&mut |entry| {
            if let (Ok(()), Ok(Some(item))) = (&result, census.judge(entry))
                && self.batch.add(item)
            {
                result = self.flush();
            }
        });
        result.and(read.map_err(Failure::not_done)).and_then(|()| self.flush())
    }

    fn flush(&mut self) -> Result<(), Failure> {
        let (nodes, needed) = (&self.nodes, self.needed);
        nodes.progressed();
        let (connection, kept) =
            match self.connection.take().map(|connection| self.batch.send(nodes, connection)) {
                Some(Ok(done)) => done,
                _ => nodes.until_done(true, |address, info| {
                    if let Some(limit) = info
                        .and_then(|info| info.number("data_limit"))
                        .filter(|limit| (1..needed).contains(limit))
                    {
                        return Ok(Err(Failure::not_done(format!(
                            "the dump needs {needed} bytes, and maxmemory is {limit}"
                        ))));
                    }
                    let mut connection = nodes.connect(address)?;
                    // A long command would end a connection that lacks its login, without saying why.
                    accepted(connection.ask(&["HELLO"], nodes.until())?)?;
                    self.batch.send(nodes, connection).map(Ok)
                })?,
            };
        (self.connection, self.sent, self.kept) =
            (Some(connection), self.sent + self.batch.len, self.kept + kept);
        self.batch = Batch { existing: self.batch.existing, ..Batch::EMPTY };
        Ok(())
    }
}
