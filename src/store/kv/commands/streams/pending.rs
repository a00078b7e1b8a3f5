//! Implements XACK and XPENDING, which acknowledge and list the pending entries of a consumer group.

use alloc::vec::Vec;

use super::arguments::{Rest, end, start};
use super::remove::ids;
use super::shared::{ROW, checked, group_of, prepend, row};
use crate::command::{CommandError, CommandInfo, KeyAccess, READ, WRITE_FAST};
use crate::kv::commands::collections::write_id;
use crate::kv::encoding::meter::{FIND, touching, walking};
use crate::kv::encoding::*;
use crate::kv::limits::{CommandLimits, MAX_ELEMENTS};
use crate::kv::number::Decimal;
use crate::kv::reply::{self, Protocol};
use crate::kv::store::{ConsumerGroup, Db, DbMut, Pending, PendingList, StreamId, StreamRef};
use crate::time::Millis;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("xack", -4, WRITE_FAST, positional::<Acknowledge>, "Remove entries from the pending ones of a group")
        .with_arguments("key group id...")
        .using(KeyAccess::RW_UPDATE),
    row("xpending", -3, READ, |args, space| checked::<Inspect, _>(args, space, Query::parse),
        "Return the pending entries of a group, or a summary of them")
        .with_arguments("key group [[IDLE min-idle-time:int] start end count:int [consumer]]")
        .by_protocol(),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::write::<Acknowledge>(), OperationSpec::read::<Inspect>()],
    #[cfg(test)]
    examples: &["xack k g 1-1 2", "xpending k g", "xpending k g idle 5 - + 10 c"],
};

/// Returns whether at least `least` milliseconds have passed since the entry's last delivery. If `least` is 0,
/// returns `true` even if the delivery time lies in the future.
pub(super) fn is_idle(pending: Pending, least: i64, now: Millis) -> bool {
    least == 0 || i128::from(now) - i128::from(pending.delivered) >= least.into()
}

struct Acknowledge;

impl Operation for Acknowledge {
    const OPCODE: u8 = 0x67;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XACK";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Blob<'a>, Rest<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (.., ids): Self::Arguments<'a>) -> u64 {
        touching(2 * ids.len())
    }
}

impl Write for Acknowledge {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (Key(key), Blob(group), argv): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let command_limits = db.command_limits();
        db.edit_stream(key, |stream| {
            let count = match stream.view().group(group) {
                Some(group) => ids(command_limits, argv)?.filter(|id| stream.acknowledge(group, *id)).count(),
                None => 0,
            };
            reply::count(out, count);
            Ok(())
        })?
    }
}

struct Query<'a> {
    group: &'a [u8],
    /// The filter of the extended form of XPENDING, or `None` for the summary form.
    filter: Option<Filter<'a>>,
}

#[derive(Clone, Copy)]
struct Filter<'a> {
    least_idle: i64,
    ids: [StreamId; 2],
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> Query<'a> {
    fn parse(mut argv: Rest<'a>) -> Result<Self, CommandError> {
        let group = argv.word()?;
        match argv.len() {
            0 => return Ok(Self { group, filter: None }),
            3..=6 => {}
            _ => return Err(CommandError::Syntax),
        }
        let least_idle = if argv.option("IDLE", 1) { argv.integer()? } else { 0 };
        let (first, last, count) = (argv.word()?, argv.word()?, argv.amount()?);
        // Like Redis, ignore any arguments after the consumer name.
        let filter =
            Filter { least_idle, ids: [start(first)?, end(last)?], count, consumer: argv.word().ok() };
        Ok(Self { group, filter: Some(filter) })
    }
}

impl Filter<'_> {
    /// Returns the pending entries that match the filter's ID range and consumer. Returns `None` if the filter
    /// names a consumer that does not exist.
    fn list<'s>(self, stream: StreamRef<'s>, group: ConsumerGroup) -> Option<PendingList<'s>> {
        let owner =
            if let Some(name) = self.consumer { Some(stream.consumer(group, name)?.number) } else { None };
        Some(stream.pending_within(group, owner, self.ids))
    }

    fn write(
        self,
        command_limits: CommandLimits,
        stream: StreamRef<'_>,
        group: ConsumerGroup,
        now: Millis,
        out: &mut Vec<u8>,
    ) -> Replied {
        let (start, mut count) = (out.len(), 0);
        let all = self.list(stream, group).into_iter().flat_map(PendingList::walk);
        for (seen, pending) in (1..).zip(all) {
            if count == self.count {
                break;
            }
            command_limits.check_work(seen, 0)?;
            if is_idle(pending, self.least_idle, now) {
                reply::array(out, 4);
                write_id(out, pending.id);
                reply::bulk(out, stream.name_of(group, pending.owner));
                reply::integer(out, now.saturating_sub(pending.delivered) as i64);
                reply::integer(out, pending.deliveries as i64);
                command_limits.check_reply(out.len() - start)?;
                count += 1;
            }
        }
        prepend(out, start, |out| reply::array(out, count));
        Ok(())
    }
}

/// Writes the summary form of the XPENDING reply: the number of pending entries, the lowest and highest pending
/// ID, and the number of pending entries per consumer.
fn summarize(
    command_limits: CommandLimits,
    stream: StreamRef<'_>,
    group: ConsumerGroup,
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> Replied {
    let (all, start) = (stream.all_pending(group, None), out.len());
    reply::array(out, 4);
    reply::count(out, all.len());
    let Some((first, last)) = all.clone().walk().next().zip(all.last()) else {
        out.extend_from_slice(b"_\r\n_\r\n");
        reply::null_array(out, protocol);
        return Ok(());
    };
    write_id(out, first.id);
    write_id(out, last.id);
    let mut owners = Vec::new();
    for (owner, count) in stream.owners(group) {
        owners.push((stream.name_of(group, owner), count));
        // Listing one consumer takes three lookups, so count each consumer three times against the work limit.
        command_limits.check_work(3 * owners.len(), 0)?;
    }
    owners.sort_unstable();
    reply::array(out, owners.len());
    owners.into_iter().try_for_each(|(name, count)| {
        reply::array(out, 2);
        reply::bulk(out, name);
        reply::bulk(out, Decimal::unsigned(count as u64).as_bytes());
        command_limits.check_reply(out.len() - start)
    })
}

struct Inspect;

impl Inspect {
    /// Returns an upper bound on the number of pending entries, or of consumers, that `query` looks at.
    fn rows(meter: &Meter<'_>, key: &[u8], query: &Query<'_>) -> usize {
        meter.in_stream(key, |stream| match (stream.group(query.group), query.filter) {
            (Some(group), Some(filter)) => filter.list(stream, group).map_or(0, |list| list.len()),
            (Some(group), None) => stream.consumers(group).0.min(stream.all_pending(group, None).len()),
            (None, _) => 0,
        })
    }
}

impl Operation for Inspect {
    const OPCODE: u8 = 0xe5;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XPENDING";
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), argv): Self::Arguments<'a>) -> u64 {
        let Ok(query) = Query::parse(argv) else { return FIND };
        let rows = Self::rows(meter, key, &query).min(MAX_ELEMENTS);
        match query.filter {
            None => touching(3 + 3 * rows),
            Some(Filter { least_idle: 0, count, .. }) => touching(2 + rows.min(count)),
            Some(Filter { consumer: None, count, .. }) => touching(2 + rows.min(count)) + walking(rows),
            Some(_) => touching(2 + rows),
        }
    }
}

impl Read for Inspect {
    fn run(db: Db<'_>, (Key(key), argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let (Query { group, filter }, stream) = (Query::parse(argv)?, db.stream(key)?);
        let group = group_of(stream, key, group, "")?;
        match filter {
            Some(filter) => filter.write(command_limits, stream, group, db.unix_ms(), out),
            None => summarize(command_limits, stream, group, db.protocol(), out),
        }
    }

    fn footprint(meter: &Meter<'_>, (Key(key), argv): Self::Arguments<'_>) -> Footprint {
        let Ok(query) = Query::parse(argv) else { return Footprint::default() };
        let rows = Self::rows(meter, key, &query).min(query.filter.map_or(usize::MAX, |it| it.count));
        Footprint::of_numbers(rows.saturating_mul(ROW))
    }
}
