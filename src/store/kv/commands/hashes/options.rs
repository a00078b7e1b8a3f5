//! Parses the `FIELDS numfields …` clause of hash commands, and the options around it.
//!
//! Redis has three separate parsers for this clause, each with its own error messages, and this module
//! reproduces all three. Options may come before or after the clause.

use super::{Entries, Names};
use crate::command::CommandError;
use crate::kv::encoding::*;
use crate::kv::number::parse_i64;
use crate::kv::store::DbMut;
use crate::time::Millis;

/// The latest Unix time at which a field may expire, in milliseconds, as in Redis.
const LATEST: u64 = (1 << 46) - 1;

/// An expiry argument as the client sent it, with its unit. The unit also identifies the command (HEXPIRE,
/// HPEXPIRE and so on) for error messages.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expiry {
    pub(super) unit: TimeUnit,
    pub(super) number: u64,
}

impl Expiry {
    pub(super) fn parse(unit: TimeUnit, text: &[u8], command: &'static str) -> Result<Self, CommandError> {
        let number = u64::try_from(parse_i64(text).ok_or(CommandError::NotInteger)?)
            .map_err(|_| CommandError::Text("ERR invalid expire time, must be >= 0"))?;
        Self { unit, number }.checked().ok_or(CommandError::ExpireTime(command))
    }

    fn millis(self) -> u64 {
        self.number.saturating_mul(if self.unit.is_seconds() { 1_000 } else { 1 })
    }

    fn checked(self) -> Option<Self> {
        (self.millis() <= LATEST).then_some(self)
    }

    pub(super) fn ttl_change(self) -> TtlChange {
        let millis = self.millis() as i64;
        if self.unit.is_relative() { TtlChange::For(millis) } else { TtlChange::Until(millis) }
    }
}

impl Argument<'_> for Expiry {
    fn pack(self, to: Packer<'_>) -> Packer<'_> {
        (self.unit, self.number).pack(to)
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Self> {
        Argument::unpack(from).and_then(|(unit, number)| Self { unit, number }.checked())
    }

    fn words(self, argv: Argv) -> Argv {
        argv.unsigned(self.number)
    }
}

/// Returns the expiry time that `ttl_change` gives to a new field, or an error naming `command` if that time is
/// after `LATEST`. For a relative TTL the parser cannot make this check, because it depends on the timestamp of
/// the log entry.
pub(super) fn deadline(
    db: &DbMut<'_>,
    ttl_change: TtlChange,
    command: &'static str,
) -> Result<Millis, CommandError> {
    let deadline = ttl_change.deadline(db, 0);
    let is_too_late = deadline != 0 && db.time().unix_end(deadline) > LATEST;
    if is_too_late { Err(CommandError::ExpireTime(command)) } else { Ok(deadline) }
}

/// The condition under which a command changes a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Always = 0,
    /// NX: change only fields that have no expiry time.
    Nx = 1,
    /// XX: change only fields that already have an expiry time.
    Xx = 2,
    /// GT: change a field only if the new expiry time is later than its current expiry time.
    Gt = 3,
    /// LT: change a field only if the new expiry time is earlier than its current expiry time.
    Lt = 4,
    /// FNX: write the fields only if none of them exists.
    Fnx = 5,
    /// FXX: write the fields only if all of them exist.
    Fxx = 6,
}

impl Condition {
    const ON_DEADLINES: [(&str, Self); 4] =
        [("NX", Self::Nx), ("XX", Self::Xx), ("GT", Self::Gt), ("LT", Self::Lt)];
    const ON_FIELDS: [(&str, Self); 2] = [("FNX", Self::Fnx), ("FXX", Self::Fxx)];

    fn named() -> impl Iterator<Item = (&'static str, Self)> {
        Self::ON_DEADLINES.into_iter().chain(Self::ON_FIELDS)
    }

    /// Returns whether this is FNX or FXX, the conditions of HSETEX that test whether the fields exist.
    pub(super) fn is_on_fields(self) -> bool {
        matches!(self, Self::Fnx | Self::Fxx)
    }

    /// Returns whether the condition allows the expiry time `new` to replace `old`. An `old` of 0 means no
    /// expiry, which counts as later than any time.
    pub(super) fn admits(self, old: Millis, new: Millis) -> bool {
        match self {
            Self::Always | Self::Fnx | Self::Fxx => true,
            Self::Nx => old == 0,
            Self::Xx => old != 0,
            Self::Gt => old != 0 && new > old,
            Self::Lt => old == 0 || new < old,
        }
    }
}

impl Byte for Condition {
    fn to_byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::named().map(|(_, it)| it).chain([Self::Always]).find(|it| it.to_byte() == byte)
    }

    fn show(self, argv: Argv) -> Argv {
        Self::named().fold(argv, |argv, (name, it)| argv.flag(it == self, name))
    }
}

/// Appends the clause `FIELDS numfields …` to `argv`, for the slow log.
pub(super) fn show_fields<'a>(argv: Argv, fields: impl Argument<'a> + ExactSizeIterator) -> Argv {
    fields.words(argv.and(b"FIELDS").unsigned(fields.len() as u64))
}

/// Parses `FIELDS numfields field …` for the commands that accept no other options, such as HTTL.
pub(super) fn only_fields(mut args: Parser<'_>) -> Result<Names<'_>, CommandError> {
    let error = |text| Err(CommandError::Text(text));
    if !args.flag("FIELDS") {
        return error("ERR Mandatory argument FIELDS is missing or not at the right position");
    }
    match args.take::<i64>() {
        Ok(count) if count == args.len() as i64 => args.take(),
        Ok(1..) => error("ERR The `numfields` parameter must match the number of arguments"),
        _ => error("ERR Number of fields must be a positive integer"),
    }
}

/// Parses the arguments of HEXPIRE that follow the time: `[NX | XX | GT | LT] FIELDS numfields field …`.
pub(super) fn of_hexpire(args: Parser<'_>) -> Result<(Condition, Names<'_>), CommandError> {
    let (mut condition, mut are_several) = (Condition::Always, false);
    let count = |args: &mut Parser<'_>| match args.len() {
        ..2 => Err(CommandError::Text("ERR FIELDS requires at least numfields and one field argument")),
        _ => take_count(args, "ERR Parameter `numFields` should be greater than 0"),
    };
    let mut fields = split(args, count, |args| {
        let Some(new) = args.one_of(&Condition::ON_DEADLINES) else { return Ok(false) };
        are_several |= condition != Condition::Always && condition != new;
        condition = new;
        Ok(true)
    })?;
    if are_several {
        return Err(CommandError::Text("ERR Multiple condition flags specified"));
    }
    Ok((condition, fields.take()?))
}

/// Parses the arguments of HGETEX that follow the key.
///
/// ```text
/// [EX seconds | PX … | EXAT … | PXAT … | PERSIST] FIELDS numfields field …
/// ```
pub(super) fn of_hgetex(args: Parser<'_>) -> Result<(Option<TtlChange>, Names<'_>), CommandError> {
    let mut ttl_change = None;
    let mut fields =
        split(args, |args| HGETEX.take_count(args), |args| HGETEX.take_ttl(args, &mut ttl_change))?;
    Ok((ttl_change, fields.take()?))
}

/// Parses the arguments of HSETEX that follow the key. The first item of the result is `Some(true)` for XX (the
/// key must exist), and `Some(false)` for NX.
///
/// ```text
/// [NX | XX] [FNX | FXX] [EX seconds | PX … | EXAT … | PXAT … | KEEPTTL] FIELDS numfields field value …
/// ```
pub(super) fn of_hsetex(
    args: Parser<'_>,
) -> Result<(Option<bool>, Condition, TtlChange, Entries<'_>), CommandError> {
    let (mut exists, mut condition, mut ttl_change) = (None, Condition::Always, None);
    let option = |args: &mut Parser<'_>| match args.one_of(&Condition::ON_FIELDS) {
        Some(_) if condition != Condition::Always => {
            Err(CommandError::Text("ERR Only one of FXX or FNX arguments can be specified"))
        }
        Some(new) => {
            condition = new;
            Ok(true)
        }
        None => match args.one_of(&[("NX", false), ("XX", true)]) {
            Some(new) => exists.replace(new).map_or(Ok(true), |_| Err(CommandError::Syntax)),
            None => HSETEX.take_ttl(args, &mut ttl_change),
        },
    };
    let mut fields = split(args, |args| HSETEX.take_count(args), option)?;
    Ok((exists, condition, ttl_change.unwrap_or_default(), fields.take()?))
}

/// The differences between the syntax of HGETEX and that of HSETEX, which otherwise share a parser.
struct Grammar {
    command: &'static str,
    args_per_field: usize,
    untimed: (&'static str, TtlChange),
    two_ttls: &'static str,
}

const HGETEX: Grammar = Grammar {
    command: "hgetex",
    args_per_field: 1,
    untimed: TtlOption::PERSIST,
    two_ttls: "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified",
};

const HSETEX: Grammar = Grammar {
    command: "hsetex",
    args_per_field: 2,
    untimed: TtlOption::KEEPTTL,
    two_ttls: "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
};

impl Grammar {
    /// Consumes `numfields`, and returns the number of arguments that must follow it: one per field for HGETEX,
    /// and two for HSETEX.
    fn take_count(&self, args: &mut Parser<'_>) -> Result<usize, CommandError> {
        if args.is_empty() {
            return Err(CommandError::Arity(self.command));
        }
        Ok(take_count(args, "ERR invalid number of fields")?.saturating_mul(self.args_per_field))
    }

    /// Consumes the next option if it is an expiry option, stores it in `ttl_change`, and returns whether it
    /// did. A second expiry option is an error.
    fn take_ttl(
        &self,
        args: &mut Parser<'_>,
        ttl_change: &mut Option<TtlChange>,
    ) -> Result<bool, CommandError> {
        let mut option = TtlOption::Absent;
        let is_taken = option.take(args, self.untimed);
        if is_taken == Ok(false) {
            return is_taken;
        }
        if ttl_change.is_some() {
            return Err(CommandError::Text(self.two_ttls));
        }
        *ttl_change = Some(match option {
            TtlOption::Absent => return Err(CommandError::Text("ERR missing expire time")),
            TtlOption::Untimed(untimed) => untimed,
            TtlOption::Timed(unit, text) => Expiry::parse(unit, text, self.command)?.ttl_change(),
        });
        Ok(true)
    }
}

fn take_count(args: &mut Parser<'_>, error: &'static str) -> Result<usize, CommandError> {
    let count = args.take::<i64>().ok().filter(|count| (1..=i32::MAX.into()).contains(count));
    count.map(|count| count as usize).ok_or(CommandError::Text(error))
}

/// Separates the `FIELDS` clause from the options around it, and returns a parser over the clause's fields.
/// `count` consumes `numfields` and returns the number of arguments in the clause. `option` is called for every
/// other argument, and returns whether it recognized the argument.
fn split<'a>(
    mut args: Parser<'a>,
    count: impl Fn(&mut Parser<'a>) -> Result<usize, CommandError>,
    mut option: impl FnMut(&mut Parser<'a>) -> Result<bool, CommandError>,
) -> Result<Parser<'a>, CommandError> {
    let mut fields = None;
    while !args.is_empty() {
        if args.flag("FIELDS") {
            if fields.is_some() {
                return Err(CommandError::Text("ERR FIELDS keyword specified multiple times"));
            }
            let argv = count(&mut args)?;
            fields = Some(args.split_off(argv).ok_or(CommandError::Text("ERR wrong number of arguments"))?);
        } else if !option(&mut args)? {
            // Match Redis's error message, which cuts the argument off at the first NUL byte and strips
            // trailing line breaks.
            let mut shown = args.word()?.split(|&byte| byte == 0).next().unwrap_or_default();
            while let [rest @ .., b'\r' | b'\n'] = shown {
                shown = rest;
            }
            return Err(CommandError::UnknownArgument(shown.to_vec()));
        }
    }
    fields.ok_or(CommandError::Text("ERR missing FIELDS argument"))
}

#[cfg(test)]
mod tests {

    use crate::kv::commands::hashes::tests::client;
    use crate::replica::StateMachine;

    #[test]
    fn invalid_hash_field_options_return_redis_8_errors_and_change_nothing() {
        let mut client = client();
        let digest = client.store.digest();
        for (line, error) in [
            ("httl h x 1 a", "Mandatory argument FIELDS is missing or not at the right position"),
            ("httl h fields 0 a", "Number of fields must be a positive integer"),
            ("hpersist h fields x a", "Number of fields must be a positive integer"),
            ("hgetdel h fields 1 a b", "The `numfields` parameter must match the number of arguments"),
            ("hexpire h x x 1 a", "value is not an integer or out of range"),
            ("hexpire h -1 fields 1 a", "invalid expire time, must be >= 0"),
            ("hexpire h 1 fields 1 a b", "unknown argument: b"),
            ("hexpire h 1 fields 2 a", "wrong number of arguments"),
            ("hexpire h 1 fields 2147483648 a", "Parameter `numFields` should be greater than 0"),
            ("hexpire h 1 fields 1 a fields 1 a", "FIELDS keyword specified multiple times"),
            ("hexpire h 1 nx fields 0", "FIELDS requires at least numfields and one field argument"),
            ("hexpire h 1 nx xx gt", "missing FIELDS argument"),
            ("hexpire h 1 gt fields 1 a xx", "Multiple condition flags specified"),
            ("hgetex h fields 0 a", "invalid number of fields"),
            ("hgetex h ex 1 fields", "wrong number of arguments for 'hgetex' command"),
            ("hgetex h fields 1 a ex", "missing expire time"),
            ("hgetex h keepttl fields 1 a", "unknown argument: keepttl"),
            ("hgetex h ex 1 px x", "Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified"),
            (
                "hsetex h ex 1 keepttl x",
                "Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
            ),
            ("hsetex h fnx fnx fields 1 a 1", "Only one of FXX or FNX arguments can be specified"),
            ("hsetex h fields 2 a 1 b", "wrong number of arguments"),
            ("hpexpireat h 70368744177664 fields 1 a", "invalid expire time in 'hpexpireat' command"),
            ("hexpireat h 70368744178 fields 1 a", "invalid expire time in 'hexpireat' command"),
            ("hexpire h 9223372036854775807 fields 1 a", "invalid expire time in 'hexpire' command"),
            ("hpexpire none 70368743177664 fields 1 a", "invalid expire time in 'hpexpire' command"),
            ("hgetex h px 70368743177664 fields 1 a", "invalid expire time in 'hgetex' command"),
            ("hsetex h px 70368743177664 fields 1 a 1", "invalid expire time in 'hsetex' command"),
        ] {
            assert_eq!(client.say(line), format!("-ERR {error}|"), "{line}");
        }
        let argv = ["hgetex", "h", "a\nb\r\n", "1", "a"].map(bytes::Bytes::from);
        assert_eq!(client.run(&argv), b"-ERR unknown argument: a b\r\n");
        assert_eq!(client.store.digest(), digest);
    }

    #[test]
    fn hash_commands_distinguish_options_from_field_names() {
        client().check(&[
            ("hsetex h FIELDS 2 fields 1 ex 2 EX 5 fnx", ":1|"),
            ("hexpire h 7 gt fields 2 fields nx gt", "*2|:1|:-2|"),
            ("httl h fields 2 fields ex", "*2|:7|:5|"),
            ("hpexpire h 70368743177663 fields 1 a", "*1|:1|"),
            ("hpexpiretime h fields 1 a", "*1|:70368744177663|"),
        ]);
    }
}
