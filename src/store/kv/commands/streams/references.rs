//! Implements XDELEX and XACKDEL, and the options KEEPREF, DELREF and ACKED. These options control what happens
//! when an entry is removed while consumer groups still refer to it.

use alloc::vec::Vec;
use core::marker::PhantomData;

use bytes::{Bytes, BytesMut};

use super::arguments::{Rest, id};
use super::remove::Trim;
use super::shared::row;
use crate::command::{CommandError, CommandInfo, Group, KeyAccess, WRITE_FAST};
use crate::kv::encoding::meter::touching;
use crate::kv::encoding::*;
use crate::kv::reply;
use crate::kv::store::{ConsumerGroup, DbMut, StreamId, StreamMut, StreamRef};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("xackdel", -6, WRITE_FAST, positional::<Remove<true>>, "Acknowledge entries for a group, and remove them")
        .with_arguments("key group [KEEPREF|DELREF|ACKED] IDS (numids:int id...)")
        .using(KeyAccess::RW_DELETE).since(Group::Stream, "8.2.0").from_level(2),
    row("xdelex", -5, WRITE_FAST, positional::<Remove<false>>, "Remove entries, with regard to the groups")
        .with_arguments("key [KEEPREF|DELREF|ACKED] IDS (numids:int id...)")
        .using(KeyAccess::RW_DELETE).since(Group::Stream, "8.2.0").from_level(2),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::write::<Remove<true>>(), OperationSpec::write::<Remove<false>>()],
    #[cfg(test)]
    examples: &["xackdel k g acked ids 1 1-1", "xdelex k ids 2 1 2 delref"],
};

#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum References {
    /// KEEPREF: a removed entry stays in the pending lists of the groups.
    #[default]
    Keep,
    /// DELREF: a removed entry is also removed from the pending lists of all groups.
    Delete,
    /// ACKED: an entry is removed only if all groups have read and acknowledged it.
    Acked,
}

impl References {
    /// If the next argument is KEEPREF, DELREF or ACKED and `into` is still `None`, consumes the argument and
    /// stores it in `into`. Returns whether an argument was consumed.
    pub(super) fn take(argv: &mut Rest<'_>, into: &mut Option<Self>) -> bool {
        let names = [("KEEPREF", Self::Keep), ("DELREF", Self::Delete), ("ACKED", Self::Acked)];
        names
            .iter()
            .find(|(name, _)| into.is_none() && argv.option(name, 0))
            .inspect(|(_, it)| *into = Some(*it))
            .is_some()
    }

    /// Returns the groups that must be checked or updated when an entry is removed: none for KEEPREF, and all
    /// groups otherwise.
    fn groups(self, stream: StreamRef<'_>) -> Vec<ConsumerGroup> {
        if self == Self::Keep { Vec::new() } else { stream.groups().1.map(|(_, group)| group).collect() }
    }

    /// Returns an upper bound on the number of lookups needed to trim `count` entries with this option.
    pub(super) fn lookups(self, stream: StreamRef<'_>, count: usize) -> usize {
        let groups = self.groups(stream);
        let seen = match self {
            Self::Keep => 0,
            Self::Delete => count,
            Self::Acked => read_by_all(stream, &groups).min(count + stream.rows() / 2),
        };
        (seen + 1).saturating_mul(1 + groups.len())
    }

    /// Removes up to `count` entries from among the oldest `end` entries, and returns the number removed.
    pub(super) fn trim(self, stream: &mut StreamMut<'_, '_>, count: usize, end: usize) -> usize {
        let (old, groups) = (stream.view(), self.groups(stream.view()));
        let ids = |end| old.walk(0..end).map(|entry| entry.id());
        if self == Self::Acked {
            let free: Vec<_> = ids(end.min(read_by_all(old, &groups)))
                .filter(|id| !is_needed(old, &groups, *id))
                .take(count)
                .collect();
            let front = ids(end).zip(&free).take_while(|(id, free)| id == *free).count();
            stream.trim(front);
            return front + free[front..].iter().filter(|id| stream.remove(**id)).count();
        }
        if self == Self::Delete {
            ids(count).collect::<Vec<_>>().into_iter().for_each(|id| release(stream, &groups, id));
        }
        stream.trim(count);
        count
    }
}

/// Returns the number of entries, counted from the oldest, that have been delivered to every group in `groups`.
fn read_by_all(stream: StreamRef<'_>, groups: &[ConsumerGroup]) -> usize {
    stream.after(groups.iter().map(|group| group.last).min().unwrap_or(StreamId::MAX)).start
}

/// Returns whether any of `groups` has not yet read the entry `id`, or has read it without acknowledging it.
fn is_needed(stream: StreamRef<'_>, groups: &[ConsumerGroup], id: StreamId) -> bool {
    groups.iter().any(|group| group.last < id || stream.pending(*group, id).is_some())
}

fn release(stream: &mut StreamMut<'_, '_>, groups: &[ConsumerGroup], id: StreamId) {
    groups.iter().for_each(|group| _ = stream.acknowledge(*group, id));
}

/// An operation that can trim a stream: XADD or XTRIM.
pub(super) trait Trims: Write + for<'a> Operation<Arguments<'a> = (Key<'a>, Rest<'a>)> {
    fn trim(argv: Rest<'_>) -> Result<Trim, CommandError>;
}

/// XADD or XTRIM (`T`) with a KEEPREF, DELREF or ACKED option. This is a separate operation because it requires
/// feature level 2, and because its cost can grow with the number of removed entries.
pub(super) struct Referring<T, const OPCODE: u8>(PhantomData<T>);

impl<T: Trims, const OPCODE: u8> Referring<T, OPCODE> {
    /// Encodes the command as this operation if it has a KEEPREF, DELREF or ACKED option, and as the plain
    /// operation `T` otherwise.
    pub(super) fn choose(args: &[Bytes], space: &mut BytesMut) -> Parsed {
        let (key, argv) = Parser::new(args).take()?;
        match T::trim(argv)?.references {
            Some(_) => Self::encode((key, argv), space),
            None => T::encode((key, argv), space),
        }
    }
}

impl<T: Trims, const OPCODE: u8> Operation for Referring<T, OPCODE> {
    const OPCODE: u8 = OPCODE;
    const LEVEL: u64 = 2;
    const NAME: &'static str = T::NAME;
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (key, argv): Self::Arguments<'a>) -> u64 {
        let trim = T::trim(argv).unwrap_or_default();
        touching(meter.in_stream(key.0, |it| trim.lookups(it, &meter.command_limits())))
            .saturating_add(T::cost(meter, (key, argv)))
    }
}

impl<T: Trims, const OPCODE: u8> Write for Referring<T, OPCODE> {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        T::run(db, arguments, out)
    }

    fn footprint(meter: &Meter<'_>, (Key(key), argv): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        // The IDs of the entries are collected before their references are looked up.
        let trim = T::trim(argv).unwrap_or_default();
        let lookups = meter.in_stream(key, |it| trim.lookups(it, &meter.command_limits()));
        usual.working(lookups.saturating_mul(size_of::<crate::kv::StreamId>()))
    }
}

/// Parses the options of XDELEX or XACKDEL. Returns the KEEPREF, DELREF or ACKED mode, and the unparsed entry
/// IDs.
fn parse(mut argv: Rest<'_>) -> Result<(References, Vec<Blob<'_>>), CommandError> {
    const NO_COUNT: &str = "ERR Number of IDs must be a positive integer";
    let (mut references, mut ids) = (None, None);
    while argv.len() > 0 {
        if argv.option("IDS", 1) {
            ids = Some(match argv.integer_or(NO_COUNT)? {
                ..1 => return Err(CommandError::Text(NO_COUNT)),
                count if count <= argv.len() as i64 => argv.by_ref().take(count as usize).collect(),
                _ => {
                    return Err(CommandError::Text(
                        "ERR The `numids` parameter must match the number of arguments",
                    ));
                }
            });
        } else if !References::take(&mut argv, &mut references) {
            return Err(CommandError::Syntax);
        }
    }
    Ok((references.unwrap_or_default(), ids.ok_or(CommandError::Syntax)?))
}

/// The XACKDEL operation if `ACKS` is true, and the XDELEX operation otherwise.
struct Remove<const ACKS: bool>;

impl<const ACKS: bool> Operation for Remove<ACKS> {
    const OPCODE: u8 = if ACKS { 0x6c } else { 0x6d };
    const LEVEL: u64 = 2;
    const NAME: &'static str = if ACKS { "XACKDEL" } else { "XDELEX" };
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Key(key), argv): Self::Arguments<'a>) -> u64 {
        touching(argv.len().saturating_mul(3 + meter.in_stream(key, |it| it.groups().0)))
    }
}

impl<const ACKS: bool> Write for Remove<ACKS> {
    const PROLONGS: bool = false;

    /// Replies with one integer per ID: 1 if the entry was removed, 2 if it was kept because a group still
    /// needs it, and -1 if it was not found.
    fn run(db: &mut DbMut<'_>, (Key(key), mut argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        db.edit_stream(key, |stream| {
            let own = if ACKS { stream.view().group(argv.word()?) } else { None };
            let (references, ids) = parse(argv)?;
            reply::array(out, ids.len());
            if !stream.view().exists() || (ACKS && own.is_none()) {
                ids.iter().for_each(|_| reply::integer(out, -1));
                return Ok(());
            }
            let (groups, mut highest) = (references.groups(stream.view()), None);
            command_limits.check_work(ids.len().saturating_mul(1 + groups.len()), 0)?;
            for id in ids.into_iter().map(|Blob(arg)| id(arg)).collect::<Result<Vec<_>, _>>()? {
                let code = if own.is_some_and(|group| !stream.acknowledge(group, id)) {
                    -1
                } else if references == References::Acked && is_needed(stream.view(), &groups, id) {
                    2
                } else {
                    release(stream, &groups, id);
                    let removed = stream.remove(id).then_some(id);
                    highest = highest.max(removed);
                    if ACKS || removed.is_some() { 1 } else { -1 }
                };
                reply::integer(out, code);
            }
            if let Some(id) = highest {
                let mut head = stream.view().head();
                head.max_deleted = head.max_deleted.max(id);
                stream.set_head(head);
                stream.notify("xdel");
            }
            Ok(())
        })?
    }
}
