//! Implements XTRIM and XDEL, and the trimming options (MAXLEN, MINID and LIMIT) that XTRIM shares with XADD.
//!
//! With `~`, Redis removes only whole nodes of its internal tree. This module estimates where the boundaries of
//! those nodes would be, so that it removes a similar number of entries.

use alloc::vec::Vec;

use super::arguments::{Rest, id, saturated};
use super::references::{References, Referring, Trims};
use super::shared::row;
use crate::command::{CommandError, CommandInfo, KeyAccess, WRITE, WRITE_FAST};
use crate::kv::encoding::meter::{copying, touching};
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::reply;
use crate::kv::store::{DbMut, StreamId, StreamMut, StreamRef};

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    row("xdel", -3, WRITE_FAST, positional::<Delete>, "Remove entries of a stream by their ids")
        .with_arguments("key id...")
        .using(KeyAccess::RW_DELETE),
    row("xtrim", -4, WRITE, Referring::<Shorten, 0x6b>::choose,
        "Remove the oldest entries of a stream")
        .with_arguments("key (MAXLEN|MINID) [=|~] threshold [LIMIT count:int] [KEEPREF|DELREF|ACKED]")
        .using(KeyAccess::RW_DELETE)
        .complexity("O(log N)"),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[
        OperationSpec::write::<Shorten>(),
        OperationSpec::write::<Referring<Shorten, 0x6b>>(),
        OperationSpec::write::<Delete>(),
    ],
    #[cfg(test)]
    examples: &[
        "xdel k 1-1 2",
        "xtrim k maxlen 5",
        "xtrim k maxlen 5 delref",
        "xtrim k minid ~ 5-1 limit 100",
    ],
};

/// The maximum size in bytes of a stream node in Redis, with Redis's default settings.
const NODE_BYTES: usize = 4096;

/// The maximum number of nodes that approximate trimming (`~`) removes if no LIMIT is given.
const DEFAULT_LIMIT: usize = 100;

/// Estimates how many entries of this stream Redis would store in one node. Approximate trimming (`~`) removes
/// entries in units of this size.
pub(super) fn per_node(stream: StreamRef<'_>, command_limits: CommandLimits) -> usize {
    let each = stream.bytes().checked_div(stream.len()).unwrap_or(0);
    (NODE_BYTES / each.max(1)).clamp(1, command_limits.stream_node.into())
}

#[derive(Clone, Copy)]
enum Threshold {
    Length(usize),
    Id(StreamId),
}

#[derive(Clone, Copy, Default)]
pub(super) struct Trim {
    threshold: Option<Threshold>,
    is_approximate: bool,
    /// The LIMIT option: the maximum number of entries to remove. `Some(0)` means unlimited.
    limit: Option<u64>,
    pub(super) references: Option<References>,
}

impl Trim {
    fn parse(mut argv: Rest<'_>) -> Result<Self, CommandError> {
        let mut trim = Self::default();
        while argv.len() > 0 {
            if !trim.take_option(&mut argv)? {
                return Err(CommandError::Syntax);
            }
        }
        trim.check(true).map(|()| trim)
    }

    /// Parses the next trimming option with its values. Returns `false` if the next argument is not a trimming
    /// option.
    pub(super) fn take_option(&mut self, argv: &mut Rest<'_>) -> Result<bool, CommandError> {
        const BOTH: &str = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible";
        if argv.option("LIMIT", 1) {
            self.limit = Some(argv.natural("ERR The LIMIT argument must be >= 0.")?);
            return Ok(true);
        }
        let is_length = argv.option("MAXLEN", 1);
        if !is_length && !argv.option("MINID", 1) {
            return Ok(References::take(argv, &mut self.references));
        }
        if self.threshold.is_some() {
            return Err(CommandError::Text(BOTH));
        }
        self.is_approximate = !argv.option("=", 1) && argv.option("~", 1);
        self.threshold = Some(match is_length {
            true => Threshold::Length(saturated(argv.natural("ERR The MAXLEN argument must be >= 0.")?)),
            false => Threshold::Id(argv.id()?),
        });
        Ok(true)
    }

    pub(super) fn may_keep_at_most(self, count: usize) -> bool {
        match self.threshold {
            None => false,
            Some(Threshold::Length(len)) => len <= count,
            Some(Threshold::Id(_)) => !self.is_approximate,
        }
    }

    /// Checks that the combination of options is valid. `needs_threshold` makes MAXLEN or MINID mandatory, as
    /// for XTRIM.
    pub(super) fn check(self, needs_threshold: bool) -> Result<(), CommandError> {
        Err(CommandError::Text(match (self.threshold, self.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if needs_threshold => "ERR syntax error, XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        }))
    }

    /// Returns the number of oldest entries that the trimming options ask to remove.
    fn surplus(self, stream: StreamRef<'_>, command_limits: &CommandLimits) -> usize {
        let count = match self.threshold {
            None => return 0,
            Some(Threshold::Length(len)) => stream.len().saturating_sub(len),
            Some(Threshold::Id(id)) => stream.rank(id),
        };
        if !self.is_approximate {
            return count;
        }
        let limit = self.limit.map_or(DEFAULT_LIMIT * usize::from(command_limits.stream_node), saturated);
        let count = if limit == 0 { count } else { count.min(limit) };
        // Round down to a node boundary, unless the whole stream is removed: the last node may be only partly
        // filled. From feature level 2 on, the rounding also allows for a first node that has already lost
        // entries.
        if count == 0 || count == stream.len() {
            return count;
        }
        let (head, each) = (stream.head(), per_node(stream, *command_limits) as u64);
        // Node boundaries are counted from the time when the stream was last empty. For example, with 100
        // entries per node and 50 entries already removed, a surplus of 70 is rounded down to 50, which is the
        // rest of the first node.
        let gone = if command_limits.is_old {
            0
        } else {
            head.added.saturating_sub(head.origin).saturating_sub(stream.len() as u64)
        };
        count.saturating_sub(((gone % each + count as u64) % each) as usize)
    }

    /// Returns an upper bound on the number of lookups that the KEEPREF, DELREF or ACKED option causes, or 0
    /// without such an option.
    pub(super) fn lookups(self, stream: StreamRef<'_>, command_limits: &CommandLimits) -> usize {
        self.references.map_or(0, |it| it.lookups(stream, 1 + self.surplus(stream, command_limits)))
    }

    #[inline]
    pub(super) fn check_work(self, stream: StreamRef<'_>, command_limits: &CommandLimits) -> Replied {
        self.references.map_or(Ok(()), |_| command_limits.check_work(self.lookups(stream, command_limits), 0))
    }

    /// Trims the stream, and returns the number of entries removed.
    pub(super) fn apply(self, stream: &mut StreamMut<'_, '_>, command_limits: &CommandLimits) -> usize {
        let surplus @ 1.. = self.surplus(stream.view(), command_limits) else { return 0 };
        let end = if let Some(Threshold::Id(_)) = self.threshold { surplus } else { usize::MAX };
        let count = self.references.unwrap_or_default().trim(stream, surplus, end);
        if count > 0 {
            stream.notify("xtrim");
        }
        count
    }
}

pub(super) struct Shorten;

impl Trims for Shorten {
    fn trim(argv: Rest<'_>) -> Result<Trim, CommandError> {
        Trim::parse(argv)
    }
}

impl Operation for Shorten {
    const OPCODE: u8 = 0x62;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XTRIM";
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, argv): Self::Arguments<'a>) -> u64 {
        touching(4) + copying(argv.bytes())
    }
}

impl Write for Shorten {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let (trim, command_limits) = (Trim::parse(argv)?, db.command_limits());
        db.edit_stream(key, |stream| {
            trim.check_work(stream.view(), &command_limits)
                .map(|()| reply::count(out, trim.apply(stream, &command_limits)))
        })?
    }

    fn footprint(_: &Meter<'_>, _: Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.copying(0)
    }
}

/// Parses all arguments as entry IDs. Fails if any ID is invalid, or if their number exceeds the work limit of
/// a command.
pub(super) fn ids(
    command_limits: CommandLimits,
    argv: Rest<'_>,
) -> Result<impl Iterator<Item = StreamId>, CommandError> {
    { argv }.try_for_each(|Blob(arg)| id(arg).map(drop))?;
    command_limits.check_work(argv.len(), 0)?;
    Ok(argv.filter_map(|Blob(arg)| id(arg).ok()))
}

pub(super) struct Delete;

impl Operation for Delete {
    const OPCODE: u8 = 0x63;
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XDEL";
    const IS_BOUNDED: bool = true;
    const MAY_JOIN: bool = true;
    type Arguments<'a> = (Key<'a>, Rest<'a>);

    fn cost<'a>(_: &mut Meter<'a>, (_, ids): Self::Arguments<'a>) -> u64 {
        touching(1 + ids.len())
    }
}

impl Write for Delete {
    const PROLONGS: bool = false;

    fn run(db: &mut DbMut<'_>, (Key(key), argv): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        let command_limits = db.command_limits();
        db.edit_stream(key, |stream| {
            let (mut head, mut count) = (stream.view().head(), 0);
            if stream.view().exists() {
                for id in ids(command_limits, argv)?.filter(|id| stream.remove(*id)) {
                    (head.max_deleted, count) = (head.max_deleted.max(id), count + 1);
                }
            }
            if count > 0 {
                stream.set_head(head);
                stream.notify("xdel");
            }
            reply::count(out, count);
            Ok(())
        })?
    }
}
