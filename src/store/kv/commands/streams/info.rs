//! Implements XINFO, which describes a stream, its consumer groups and their consumers.

use alloc::vec::Vec;

use super::arguments::{Rest, is, saturated};
use super::lag::Counters;
use super::remove::per_node;
use super::shared::{ROW, delivering, existing, group_in, misused, showing, subrow};
use crate::command::{Categories, CommandError, CommandInfo, Group, KeyPositions, READ, command, help};
use crate::kv::commands::collections::{write_entry, write_id};
use crate::kv::commands::generic::subcommand;
use crate::kv::encoding::meter::touching;
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::reply;
use crate::kv::store::{ConsumerGroup, Db, StreamId, StreamRef};
use crate::time::Millis;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("xinfo", -2, &[], KeyPositions::NONE, |args, space| subcommand(XINFO, args, space))
        .docs(Group::Stream, "5.0.0", "A container for commands that describe a stream.")
        .containing(XINFO).from_level(1),
];

#[rustfmt::skip]
const XINFO: &[CommandInfo] = &[
    subrow("xinfo|consumers", 4, READ, positional::<Describe>, "List the consumers of a group.")
        .with_arguments("key group").complexity("O(log N) for each consumer."),
    subrow("xinfo|groups", 3, READ, positional::<Describe>, "List the groups of a stream.")
        .with_arguments("key").complexity("O(log N) for each group."),
    subrow("xinfo|stream", -3, READ, positional::<Describe>, "Describe a stream, with FULL also its groups.")
        .with_arguments("key [FULL [COUNT count:int]]").complexity("O(log N), with FULL for each part of the reply."),
    help("xinfo|help").also_in(Categories::of("stream")),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::read::<Describe>()],
    #[cfg(test)]
    examples: &["xinfo consumers k g", "xinfo groups k", "xinfo stream k", "xinfo stream k full count 2"],
};

/// The default COUNT of XINFO STREAM FULL: the maximum number of stream entries, and of pending entries per
/// list, in the reply.
const SHOWN: usize = 10;

#[derive(Clone, Copy)]
enum Subject<'a> {
    Consumers(&'a [u8]),
    Groups,
    Stream,
    /// XINFO STREAM FULL, with the maximum number of items to show in each list of entries or pending entries.
    Full(usize),
}

impl<'a> Subject<'a> {
    fn parse(name: &[u8], mut argv: Rest<'a>) -> Result<Self, CommandError> {
        Ok(match argv.len() {
            1 if is(name, "CONSUMERS") => Self::Consumers(argv.word()?),
            0 if is(name, "GROUPS") => Self::Groups,
            0 => Self::Stream,
            1 if argv.option("FULL", 0) => Self::Full(SHOWN),
            3 if argv.option("FULL", 0) && argv.option("COUNT", 1) => Self::Full(match argv.integer()? {
                ..0 => SHOWN,
                0 => usize::MAX,
                count => saturated(count as u64),
            }),
            _ => return Err(misused("XINFO", name)),
        })
    }
}

/// A builder for the reply to XINFO.
struct Report<'a> {
    stream: StreamRef<'a>,
    counters: Counters,
    out: &'a mut Vec<u8>,
    start: usize,
    command_limits: CommandLimits,
}

impl Report<'_> {
    /// Appends a field name to the reply, and returns the buffer to which the caller must append the value.
    fn field(&mut self, name: &str) -> &mut Vec<u8> {
        reply::bulk(self.out, name.as_bytes());
        self.out
    }

    fn count(&mut self, name: &str, count: usize) {
        reply::count(self.field(name), count);
    }

    fn number(&mut self, name: &str, number: Option<i64>) {
        let out = self.field(name);
        match number {
            Some(number) => reply::integer(out, number),
            None => reply::null(out),
        }
    }

    fn id(&mut self, name: &str, id: StreamId) {
        write_id(self.field(name), id);
    }

    /// Begins a map with `fields` fields, and writes its first field, "name", with the value `name`.
    fn named(&mut self, fields: usize, name: &[u8]) {
        reply::map(self.out, fields);
        reply::bulk(self.field("name"), name);
    }

    /// Appends an array of the first `len` items, using `write` for each item. Fails as soon as the reply
    /// exceeds its size limit.
    fn list<T>(
        &mut self,
        (len, items): (usize, impl Iterator<Item = T>),
        mut write: impl FnMut(&mut Self, T) -> Replied,
    ) -> Replied {
        reply::array(self.out, len);
        items.take(len).try_for_each(|item| {
            write(self, item).and_then(|()| self.command_limits.check_reply(self.out.len() - self.start))
        })
    }

    fn consumers(&mut self, group: ConsumerGroup, now: Millis) -> Replied {
        self.list(self.stream.consumers(group), |it, (name, consumer)| {
            it.named(4 - usize::from(it.command_limits.is_old), name);
            it.count("pending", it.stream.all_pending(group, Some(consumer.number)).len());
            it.number("idle", Some(now.saturating_sub(consumer.seen) as i64));
            if !it.command_limits.is_old {
                it.number("inactive", Some(consumer.active.map_or(-1, |at| now.saturating_sub(at) as i64)));
            }
            Ok(())
        })
    }

    fn groups(&mut self) -> Replied {
        self.list(self.stream.groups(), |it, (name, group)| {
            it.named(6, name);
            it.count("consumers", it.stream.consumers(group).0);
            it.count("pending", it.stream.all_pending(group, None).len());
            it.progress(group);
            Ok(())
        })
    }

    fn progress(&mut self, group: ConsumerGroup) {
        self.id("last-delivered-id", group.last);
        self.number("entries-read", group.read);
        self.number("lag", self.counters.lag(group));
    }

    /// Begins a map with `fields` fields, and writes the seven fields that XINFO STREAM returns both with and
    /// without FULL.
    fn head(&mut self, fields: usize) {
        let (len, Counters { head, first, .. }) = (self.stream.len(), self.counters);
        let nodes = len.div_ceil(per_node(self.stream, self.command_limits));
        reply::map(self.out, fields);
        self.count("length", len);
        self.count("radix-tree-keys", nodes);
        self.count("radix-tree-nodes", nodes + 1);
        self.id("last-generated-id", head.last);
        self.id("max-deleted-entry-id", head.max_deleted);
        self.number("entries-added", Some(head.added as i64));
        self.id("recorded-first-entry-id", first);
    }

    fn stream(&mut self) -> Replied {
        self.head(10);
        self.count("groups", self.stream.groups().0);
        for (name, entry) in [("first-entry", self.stream.first()), ("last-entry", self.stream.last())] {
            let out = self.field(name);
            match entry {
                Some(entry) => write_entry(out, entry),
                None => reply::null(out),
            }
        }
        self.command_limits.check_reply(self.out.len() - self.start)
    }

    fn full(&mut self, most: usize) -> Replied {
        self.head(9);
        self.field("entries");
        self.list((self.stream.len().min(most), self.stream.walk(0..most)), |it, entry| {
            write_entry(it.out, entry);
            Ok(())
        })?;
        self.field("groups");
        self.list(self.stream.groups(), |it, (name, group)| {
            it.named(7, name);
            it.progress(group);
            it.pending(group, None, most)?;
            it.field("consumers");
            it.list(it.stream.consumers(group), |it, (name, consumer)| {
                it.named(5 - usize::from(it.command_limits.is_old), name);
                it.number("seen-time", Some(consumer.seen as i64));
                if !it.command_limits.is_old {
                    it.number("active-time", Some(consumer.active.map_or(-1, u64::cast_signed)));
                }
                it.pending(group, Some(consumer.number), most)
            })
        })
    }

    /// Writes the fields "pel-count" and "pending" for a group, or for its consumer `owner`. Lists at most
    /// `most` pending entries.
    fn pending(&mut self, group: ConsumerGroup, owner: Option<u64>, most: usize) -> Replied {
        let all = self.stream.all_pending(group, owner);
        self.count("pel-count", all.len());
        self.field("pending");
        self.list((all.len().min(most), all.walk()), |it, pending| {
            reply::array(it.out, if owner.is_some() { 3 } else { 4 });
            write_id(it.out, pending.id);
            if owner.is_none() {
                reply::bulk(it.out, it.stream.name_of(group, pending.owner));
            }
            reply::integer(it.out, pending.delivered as i64);
            reply::integer(it.out, pending.deliveries as i64);
            Ok(())
        })
    }
}

struct Describe;

impl Describe {
    /// Returns upper bounds on the number of groups, consumers and pending entries in the reply, and on that of the entries.
    fn extent(
        meter: &Meter<'_>,
        (Blob(name), Key(key), argv): (Blob<'_>, Key<'_>, Rest<'_>),
    ) -> (usize, usize) {
        let subject = Subject::parse(name, argv).unwrap_or(Subject::Stream);
        let rows = meter.in_stream(key, |stream| match subject {
            Subject::Consumers(name) => stream.group(name).map_or(0, |group| stream.consumers(group).0),
            Subject::Groups => 2 * stream.groups().0,
            Subject::Stream => 0,
            // With many groups, counting their consumers would itself be slow. Use the stream's total number of
            // index rows as an upper bound.
            Subject::Full(_) if stream.groups().0 > 100 => stream.rows(),
            Subject::Full(most) => {
                let lists: usize = stream.groups().1.map(|(_, group)| 1 + stream.consumers(group).0).sum();
                lists.saturating_mul(most.saturating_add(1)).min(stream.rows())
            }
        });
        (rows, if let Subject::Full(most) = subject { most } else { 2 })
    }
}

impl Operation for Describe {
    const OPCODE: u8 = 0xe6;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XINFO";
    type Arguments<'a> = (Blob<'a>, Key<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, asked @ (_, Key(key), _): Self::Arguments<'a>) -> u64 {
        let (rows, entries) = Self::extent(meter, asked);
        touching(rows.saturating_add(4)).saturating_add(showing(meter, key, entries))
    }
}

impl Read for Describe {
    fn run(db: Db<'_>, (Blob(name), Key(key), argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let stream = existing(db.stream(key)?)?;
        let mut report = Report {
            command_limits: db.command_limits(),
            stream,
            counters: Counters::of(stream, db.command_limits().is_old),
            start: out.len(),
            out,
        };
        match Subject::parse(name, argv)? {
            Subject::Consumers(name) => report.consumers(group_in(stream, key, name)?, db.unix_ms()),
            Subject::Groups => report.groups(),
            Subject::Stream => report.stream(),
            Subject::Full(most) => report.full(most),
        }
    }

    fn footprint(meter: &Meter<'_>, asked @ (_, Key(key), _): Self::Arguments<'_>) -> Footprint {
        let (rows, entries) = Self::extent(meter, asked);
        delivering(
            Footprint::of_numbers(rows.saturating_mul(ROW)),
            meter,
            key,
            entries.min(meter.elements(key)),
            false,
        )
    }
}
