//! Parses and encodes the expiry options EX, PX, EXAT, PXAT, KEEPTTL and PERSIST.
//!
//! A relative TTL starts at the log time of the command's entry, which is the clock that all replicas share.
//! Changes to a wall clock do not affect such a TTL.

use super::argument::{Argument, Byte};
use super::argv::Argv;
use super::packing::{Packer, Unpacker};
use super::parser::Parser;
use crate::command::CommandError;
use crate::kv::number::parse_i64;
use crate::kv::store::DbMut;
use crate::time::Millis;

/// The margin, in milliseconds, by which a relative TTL must stay below 2⁶³. Redis checks that the TTL plus the
/// current time does not overflow. A fixed margin is used here instead, because the command's timestamp is not
/// yet known during parsing.
const HEADROOM: i64 = 1 << 42;

/// How a write changes the expiry time of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum TtlChange {
    /// The key does not expire.
    #[default]
    Forever,
    /// The key keeps its current expiry time (KEEPTTL).
    Kept,
    /// The key expires after this many milliseconds. A negative value means that the expiry time is already in
    /// the past.
    For(i64),
    /// The key expires at this Unix time, in milliseconds.
    Until(i64),
}

impl TtlChange {
    /// Returns whether this change sets a new expiry time.
    pub(crate) const fn is_limited(self) -> bool {
        matches!(self, Self::For(_) | Self::Until(_))
    }

    /// Returns whether this change sets an expiry time that may lie ahead, and so takes memory.
    pub(crate) const fn keeps_for_a_time(self) -> bool {
        matches!(self, Self::For(1..) | Self::Until(1..))
    }

    /// Returns the new expiry time of a key whose current expiry time is `old`. The value 0 means that the key
    /// never expires.
    pub(crate) fn deadline(self, db: &DbMut<'_>, old: Millis) -> Millis {
        match self {
            Self::Forever => 0,
            Self::Kept => old,
            // Clamp the expiry time to at least 1, because 0 would mean that the key never expires.
            Self::For(millis) => db.time().log_ms.saturating_add_signed(millis).max(1),
            Self::Until(at) => db.deadline_at(Millis::try_from(at).unwrap_or(0).max(1)),
        }
    }
}

impl Argument<'_> for TtlChange {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        match self {
            Self::Forever => to.byte(0),
            Self::Kept => to.byte(1),
            Self::For(millis) => to.byte(2).signed(millis),
            Self::Until(at) => to.byte(3).signed(at),
        }
    }

    #[inline(always)]
    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        Some(match from.byte()? {
            0 => Self::Forever,
            1 => Self::Kept,
            2 => Self::For(from.signed()?),
            3 => Self::Until(from.signed()?),
            _ => return None,
        })
    }

    fn words(self, argv: Argv) -> Argv {
        match self {
            Self::Forever => argv,
            Self::Kept => argv.and(b"KEEPTTL"),
            Self::For(millis) => argv.and(b"PX").signed(millis),
            Self::Until(at) => argv.and(b"PXAT").signed(at),
        }
    }
}

/// The unit of a time argument, and whether it is a relative TTL or an absolute Unix time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeUnit {
    Seconds = 0,
    Millis = 1,
    UnixSeconds = 2,
    UnixMillis = 3,
}

impl TimeUnit {
    pub(crate) const OPTIONS: [(&str, Self); 4] = [
        ("EX", Self::Seconds),
        ("PX", Self::Millis),
        ("EXAT", Self::UnixSeconds),
        ("PXAT", Self::UnixMillis),
    ];

    pub(crate) const fn is_seconds(self) -> bool {
        matches!(self, Self::Seconds | Self::UnixSeconds)
    }

    pub(crate) const fn is_relative(self) -> bool {
        matches!(self, Self::Seconds | Self::Millis)
    }

    /// Parses `text` as a time in this unit. The time must be positive unless `may_have_passed` is true.
    /// `command` is the command name for the error message.
    pub(crate) fn parse(
        self,
        text: &[u8],
        command: &'static str,
        may_have_passed: bool,
    ) -> Result<TtlChange, CommandError> {
        let number = parse_i64(text).ok_or(CommandError::NotInteger)?;
        let millis = if self.is_seconds() { number.checked_mul(1_000) } else { Some(number) };
        let most = if self.is_relative() { i64::MAX - HEADROOM } else { i64::MAX };
        let millis = millis.filter(|&millis| millis <= most && (may_have_passed || millis > 0));
        let millis = millis.ok_or(CommandError::ExpireTime(command))?;
        Ok(if self.is_relative() { TtlChange::For(millis) } else { TtlChange::Until(millis) })
    }
}

impl Byte for TimeUnit {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::OPTIONS.get(usize::from(byte)).map(|&(_, unit)| unit)
    }

    fn show(self, argv: Argv) -> Argv {
        argv.and(Self::OPTIONS[self as usize].0.as_bytes())
    }
}

/// The expiry option that has been parsed so far. A command accepts only one kind of expiry option. If that
/// option is repeated, the last occurrence wins.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum TtlOption<'a> {
    #[default]
    Absent,
    /// An option without a time argument: KEEPTTL or PERSIST.
    Untimed(TtlChange),
    /// EX, PX, EXAT or PXAT, with its unparsed time argument. The time is parsed after all other options,
    /// because Redis reports their syntax errors first.
    Timed(TimeUnit, &'a [u8]),
}

impl<'a> TtlOption<'a> {
    pub(crate) const KEEPTTL: (&'static str, TtlChange) = ("KEEPTTL", TtlChange::Kept);
    pub(crate) const PERSIST: (&'static str, TtlChange) = ("PERSIST", TtlChange::Forever);

    /// Consumes the next option if it is EX, PX, EXAT, PXAT or the command's `untimed` option (KEEPTTL or
    /// PERSIST), and returns whether it did. Fails if the option conflicts with an earlier expiry option.
    #[inline]
    pub(crate) fn take(
        &mut self,
        args: &mut Parser<'a>,
        untimed: (&str, TtlChange),
    ) -> Result<bool, CommandError> {
        let new = if let Some(unit) = args.one_of(&TimeUnit::OPTIONS) {
            Self::Timed(unit, args.word()?)
        } else if args.flag(untimed.0) {
            Self::Untimed(untimed.1)
        } else {
            return Ok(false);
        };
        match (*self, new) {
            (Self::Absent, _) | (Self::Untimed(_), Self::Untimed(_)) => {}
            (Self::Timed(earlier, _), Self::Timed(unit, _)) if earlier == unit => {}
            _ => return Err(CommandError::Syntax),
        }
        *self = new;
        Ok(true)
    }

    /// Converts the option into a `TtlChange`, or returns `None` if no expiry option was given. `command` is
    /// the command name for the error message.
    #[inline]
    pub(crate) fn ttl_change(self, command: &'static str) -> Result<Option<TtlChange>, CommandError> {
        match self {
            Self::Absent => Ok(None),
            Self::Untimed(ttl_change) => Ok(Some(ttl_change)),
            Self::Timed(unit, text) => unit.parse(text, command, false).map(Some),
        }
    }
}
