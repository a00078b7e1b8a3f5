//! Implements XCLAIM and XAUTOCLAIM, which transfer pending entries of a group to another consumer.

use alloc::vec::Vec;

use super::arguments::{Rest, id, saturated, start};
use super::pending::is_idle;
use super::read::Portion;
use super::shared::{checked, delivering, group_of, new_consumer, prepend, quoting, row, showing};
use crate::command::{CommandError, CommandInfo, Group, KeyAccess, WRITE_FAST};
use crate::kv::commands::collections::{write_entry, write_id};
use crate::kv::encoding::meter::{FIND, touching};
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::store::{DbMut, Pending, StreamEntry, StreamId, StreamMut};
use crate::kv::{Returns, reply};
use crate::time::Millis;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("xautoclaim", -6, WRITE_FAST, |args, space| checked::<AutoClaim, _>(args, space, Search::parse),
        "Search the pending entries of a group for idle ones, and give them to a consumer")
        .with_arguments("key group consumer min-idle-time start [COUNT count:int] [JUSTID]")
        .since(Group::Stream, "6.2.0")
        .using(KeyAccess::RW_DELETE),
    row("xclaim", -6, WRITE_FAST, positional::<Claim>, "Give pending entries of a group to a consumer")
        .with_arguments("key group consumer min-idle-time id... [IDLE ms:int] [TIME unix-time-milliseconds:time] \
                         [RETRYCOUNT count:int] [FORCE] [JUSTID] [LASTID id]")
        .using(KeyAccess::RW_UPDATE),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::write::<Claim>(), OperationSpec::write::<AutoClaim>()],
    #[cfg(test)]
    examples: &["xautoclaim k g c 10 - count 5 justid", "xclaim k g c 0 1-1 2 idle 5 force"],
};

const TOO_LONG: &str = "ERR the reply would be longer than 16 MiB, and nothing was done: claim fewer entries";

/// XAUTOCLAIM examines at most this number of pending entries for each entry that its COUNT allows.
const ATTEMPTS: usize = 10;

fn show(out: &mut Vec<u8>, entry: StreamEntry<'_>, is_just_id: bool) {
    if is_just_id { write_id(out, entry.id()) } else { write_entry(out, entry) }
}

struct Request<'a> {
    consumer: &'a [u8],
    least_idle: i64,
    ids: Vec<StreamId>,
    delivered: Millis,
    deliveries: Option<u64>,
    is_forced: bool,
    is_just_id: bool,
    last: StreamId,
}

impl<'a> Request<'a> {
    fn parse(mut argv: Rest<'a>, now: Millis) -> Result<Self, CommandError> {
        let consumer = argv.name()?;
        let least_idle = argv.integer_or("ERR Invalid min-idle-time argument for XCLAIM")?.max(0);
        let ids: Vec<_> = argv.map_while(|Blob(arg)| id(arg).ok()).collect();
        argv.by_ref().take(ids.len()).for_each(drop);
        let (mut time, mut deliveries) = (None, None);
        let (mut is_forced, mut is_just_id, mut last) = (false, false, StreamId::ZERO);
        while argv.len() > 0 {
            if argv.option("FORCE", 0) {
                is_forced = true;
            } else if argv.option("JUSTID", 0) {
                is_just_id = true;
            } else if argv.option("IDLE", 1) {
                let idle = argv.integer_or("ERR Invalid IDLE option argument for XCLAIM")?;
                time = idle.try_into().ok().and_then(|idle| now.checked_sub(idle));
            } else if argv.option("TIME", 1) {
                time = argv.integer_or("ERR Invalid TIME option argument for XCLAIM")?.try_into().ok();
            } else if argv.option("RETRYCOUNT", 1) {
                deliveries =
                    argv.integer_or("ERR Invalid RETRYCOUNT option argument for XCLAIM")?.try_into().ok();
            } else if argv.option("LASTID", 1) {
                last = argv.id()?;
            } else {
                return Err(quoting(&["ERR Unrecognized XCLAIM option '", "'"], &[argv.word()?]));
            }
        }
        let delivered = time.unwrap_or(now).min(now);
        Ok(Self { consumer, least_idle, ids, delivered, deliveries, is_forced, is_just_id, last })
    }

    /// Fails if the reply would be too long, assuming that every requested entry that exists is claimed. Uses
    /// `out` as scratch space, and restores its length on success.
    fn check_length(
        &self,
        command_limits: CommandLimits,
        stream: &StreamMut<'_, '_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let start = out.len();
        for entry in self.ids.iter().filter_map(|id| stream.view().get(*id)) {
            show(out, entry, self.is_just_id);
            command_limits
                .check_reply(out.len() - start)
                .map_err(|_| CommandError::Limit(command_limits.too_long(TOO_LONG)))?;
        }
        out.truncate(start);
        Ok(())
    }
}

struct Claim;

impl Operation for Claim {
    const OPCODE: u8 = 0x68;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XCLAIM";
    type Arguments<'a> = (Key<'a>, Blob<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), _, argv): Self::Arguments<'a>) -> u64 {
        let Ok(Request { ids, is_just_id, .. }) = Request::parse(argv, 0) else {
            return touching(argv.len());
        };
        meter.adds(key, ids.len(), 0);
        touching(argv.len() + 4 * ids.len()) + if is_just_id { 0 } else { 2 * showing(meter, key, ids.len()) }
    }

    fn returns(_: &[u8]) -> Returns {
        Returns::Many
    }
}

impl Write for Claim {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (Key(key), Blob(name), argv): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let command_limits = db.command_limits();
        let now = db.as_read().unix_ms();
        db.edit_stream(key, |stream| {
            let mut group = group_of(stream.view(), key, name, "")?;
            let request = Request::parse(argv, now)?;
            // Claiming one ID takes four lookups, so count each ID four times against the work limit.
            command_limits.check_work(4 * request.ids.len(), 0)?;
            request.check_length(command_limits, stream, out)?;
            if request.last > group.last {
                group.last = request.last;
                stream.update_group(name, group);
            }
            if !command_limits.is_old {
                stream.hear(group, request.consumer, now);
            }
            let (start, mut count) = (out.len(), 0);
            for &id in &request.ids {
                let Some(entry) = stream.view().get(id) else {
                    stream.acknowledge(group, id);
                    continue;
                };
                let before = match stream.view().pending(group, id) {
                    Some(old) if is_idle(old, request.least_idle, now) => old.deliveries,
                    None if request.is_forced => 1,
                    Some(_) | None => continue,
                };
                show(out, entry, request.is_just_id);
                let deliveries =
                    request.deliveries.unwrap_or(before.wrapping_add((!request.is_just_id).into()));
                let owner = stream.see(group, request.consumer, now);
                stream.assign(group, Pending { id, owner, delivered: request.delivered, deliveries });
                count += 1;
            }
            prepend(out, start, |out| reply::array(out, count));
            Ok(())
        })?
    }

    fn footprint(
        meter: &Meter<'_>,
        (Key(key), Blob(group), argv): Self::Arguments<'_>,
        usual: Footprint,
    ) -> Footprint {
        let Ok(Request { consumer, ids, is_just_id, .. }) = Request::parse(argv, 0) else {
            return usual;
        };
        let added =
            usual.adding(ids.len() * Footprint::INDEX_ENTRY + new_consumer(meter, key, [group, consumer]));
        delivering(added, meter, key, ids.len(), is_just_id)
    }
}

struct Search<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    least_idle: i64,
    first: StreamId,
    count: usize,
    is_just_id: bool,
}

impl<'a> Search<'a> {
    fn parse(mut argv: Rest<'a>) -> Result<Self, CommandError> {
        const BAD_COUNT: &str = "ERR COUNT must be > 0";
        let (group, consumer) = (argv.word()?, argv.name()?);
        let least_idle = argv.integer_or("ERR Invalid min-idle-time argument for XAUTOCLAIM")?.max(0);
        let (first, mut count, mut is_just_id) = (start(argv.word()?)?, 100, false);
        while argv.len() > 0 {
            if argv.option("COUNT", 1) {
                count = argv.integer_or(BAD_COUNT)?;
                if !(1..=i64::MAX / 16).contains(&count) {
                    return Err(CommandError::Text(BAD_COUNT));
                }
            } else if argv.option("JUSTID", 0) {
                is_just_id = true;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        let count = saturated(count as u64);
        Ok(Self { group, consumer, least_idle, first, count, is_just_id })
    }
}

struct AutoClaim;

impl Operation for AutoClaim {
    const OPCODE: u8 = 0x69;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XAUTOCLAIM";
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), argv): Self::Arguments<'a>) -> u64 {
        let Ok(Search { group, count, .. }) = Search::parse(argv) else { return FIND };
        let count = count.min(meter.command_limits().stream_read().0 / ATTEMPTS);
        let pending =
            meter.in_stream(key, |it| it.group(group).map_or(0, |group| it.all_pending(group, None).len()));
        let (seen, count) = (pending.min(ATTEMPTS * count), pending.min(count));
        meter.adds(key, count, 0);
        touching(2 + seen / 2 + 3 * count) + showing(meter, key, count)
    }

    fn returns(_: &[u8]) -> Returns {
        Returns::Many
    }
}

impl Write for AutoClaim {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        let (mut search, now) = (Search::parse(argv)?, db.as_read().unix_ms());
        let portion = Portion::of(db.as_read());
        search.count = search.count.min(portion.most().0 / ATTEMPTS);
        db.edit_stream(key, |stream| {
            let (old, start) = (stream.view(), out.len());
            let group = group_of(old, key, search.group, "")?;
            let (mut claimed, mut gone, mut cursor) = (Vec::new(), Vec::new(), StreamId::ZERO);
            for (seen, pending) in
                old.pending_within(group, None, [search.first, StreamId::MAX]).walk().enumerate()
            {
                let is_full =
                    claimed.len() + gone.len() == search.count || out.len() - start >= portion.most().1;
                if is_full || seen == ATTEMPTS * search.count {
                    cursor = pending.id;
                    break;
                }
                match old.get(pending.id) {
                    None => gone.push(pending.id),
                    Some(entry) if is_idle(pending, search.least_idle, now) => {
                        show(out, entry, search.is_just_id);
                        claimed.push(pending);
                    }
                    Some(_) => {}
                }
            }
            prepend(out, start, |out| {
                reply::array(out, 3);
                write_id(out, cursor);
                reply::array(out, claimed.len());
            });
            if !command_limits.is_old {
                stream.hear(group, search.consumer, now);
            }
            reply::array(out, gone.len());
            for id in gone {
                write_id(out, id);
                stream.acknowledge(group, id);
            }
            for Pending { id, deliveries, .. } in claimed {
                let owner = stream.see(group, search.consumer, now);
                let deliveries = deliveries.wrapping_add((!search.is_just_id).into());
                stream.assign(group, Pending { id, owner, delivered: now, deliveries });
            }
            portion.check(out.len() - start)
        })?
    }

    fn footprint(meter: &Meter<'_>, (Key(key), argv): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        let Ok(Search { group, consumer, count, is_just_id, .. }) = Search::parse(argv) else { return usual };
        let pending =
            meter.in_stream(key, |it| it.group(group).map_or(0, |group| it.all_pending(group, None).len()));
        let count = count.min(pending);
        let moved = count.saturating_mul(Footprint::INDEX_ENTRY);
        let added = usual.adding(moved).adding(new_consumer(meter, key, [group, consumer]));
        delivering(added, meter, key, count, is_just_id)
    }
}
