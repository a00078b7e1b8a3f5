//! XDELEX and XACKDEL, and the options that say what a removal means for the groups of a stream.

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
    /// A removed entry stays pending.
    #[default]
    Keep,
    /// It is acknowledged in all groups.
    Delete,
    /// An entry stays until all groups have read and acknowledged it.
    Acked,
}

impl References {
    /// Takes the next word if it is the first such option.
    pub(super) fn take(argv: &mut Rest<'_>, into: &mut Option<Self>) -> bool {
        let names = [("KEEPREF", Self::Keep), ("DELREF", Self::Delete), ("ACKED", Self::Acked)];
        names
            .iter()
            .find(|(name, _)| into.is_none() && argv.option(name, 0))
            .inspect(|(_, it)| *into = Some(*it))
            .is_some()
    }

    /// The groups that it concerns.
    fn groups(self, stream: StreamRef<'_>) -> Vec<ConsumerGroup> {
        if self == Self::Keep { Vec::new() } else { stream.groups().1.map(|(_, group)| group).collect() }
    }

    /// The most lookups for trimming so many entries.
    pub(super) fn lookups(self, stream: StreamRef<'_>, count: usize) -> usize {
        let groups = self.groups(stream);
        let seen = match self {
            Self::Keep => 0,
            Self::Delete => count,
            Self::Acked => read_by_all(stream, &groups).min(count + stream.rows() / 2),
        };
        (seen + 1).saturating_mul(1 + groups.len())
    }

    /// Removes up to `count` of the oldest `end` entries, and returns how many.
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

fn read_by_all(stream: StreamRef<'_>, groups: &[ConsumerGroup]) -> usize {
    stream.after(groups.iter().map(|group| group.last).min().unwrap_or(StreamId::MAX)).start
}

fn is_needed(stream: StreamRef<'_>, groups: &[ConsumerGroup], id: StreamId) -> bool {
    groups.iter().any(|group| group.last < id || stream.pending(*group, id).is_some())
}

fn release(stream: &mut StreamMut<'_, '_>, groups: &[ConsumerGroup], id: StreamId) {
    groups.iter().for_each(|group| _ = stream.acknowledge(*group, id));
}

/// XADD or XTRIM.
pub(super) trait Trims: Write + for<'a> Operation<Arguments<'a> = (Key<'a>, Rest<'a>)> {
    fn trim(argv: Rest<'_>) -> Result<Trim, CommandError>;
}

/// The same with an option for references, which takes time for each removed entry.
pub(super) struct Referring<T, const OPCODE: u8>(PhantomData<T>);

impl<T: Trims, const OPCODE: u8> Referring<T, OPCODE> {
    /// Encodes the command as this operation, or as the plain one.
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
}

/// The option of XDELEX or XACKDEL, and the words of its ids.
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

/// XACKDEL, or XDELEX.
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

    /// Replies for each id: 1 if it is removed, 2 if a group still needs it, and -1 if there is none.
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
