//! XTRIM and XDEL, and the options with which XADD trims.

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

/// With its default settings, Redis packs entries into nodes of at most so many bytes.
const NODE_BYTES: usize = 4096;

/// The most nodes that `~` removes without a LIMIT.
const DEFAULT_LIMIT: usize = 100;

/// About how many entries of this stream Redis would have in a node. `~` removes multiples of that.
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
    /// 0 is none.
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

    /// Takes an option with its values. Returns whether one was next.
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

    /// Checks the options together.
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

    /// How many entries are too many.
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
        // The last node need not be full, and from level 2 on neither need the first.
        if count == 0 || count == stream.len() {
            return count;
        }
        let (head, each) = (stream.head(), per_node(stream, *command_limits) as u64);
        let gone = if command_limits.is_old {
            0
        } else {
            head.added.saturating_sub(head.origin).saturating_sub(stream.len() as u64)
        };
        count.saturating_sub(((gone % each + count as u64) % each) as usize)
    }

    /// How many lookups its option for references takes.
    pub(super) fn lookups(self, stream: StreamRef<'_>, command_limits: &CommandLimits) -> usize {
        self.references.map_or(0, |it| it.lookups(stream, 1 + self.surplus(stream, command_limits)))
    }

    #[inline]
    pub(super) fn check_work(self, stream: StreamRef<'_>, command_limits: &CommandLimits) -> Replied {
        self.references.map_or(Ok(()), |_| command_limits.check_work(self.lookups(stream, command_limits), 0))
    }

    /// Returns how many entries it has removed.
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
}

/// Fails unless all words are ids, and few enough for one step.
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
