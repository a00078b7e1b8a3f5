//! The model of key expiry: EXPIRE, TTL, PERSIST, GETEX and their variants, and options such as EX. A relative
//! TTL ends at a log time, while an absolute expiry time is a Unix time.

use bytes::Bytes;

use super::arguments::{Refusal, SYNTAX, about, integer, is};
use super::command::{Command, Parsed};
use super::keys::Keys;
use super::replies::{bulk, count};
use crate::redis::resp::Value;

/// The TTL or absolute expiry time that a command's arguments specify.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Until {
    /// The time in milliseconds: counted from the command if `is_relative` is set, and otherwise from the Unix
    /// epoch.
    ms: i64,
    is_relative: bool,
    /// The command's name, for the "invalid expire time" error.
    command: &'static str,
}

/// The expiry time of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Deadline {
    /// The key expires at this log time, in milliseconds.
    LogTime(i64),
    /// The key expires at this Unix time, in milliseconds. Unix time is log time plus an offset.
    Date(i64),
}

/// The effect of a command on the TTL of the key that it writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TtlChange {
    /// The key gets no TTL, and loses any TTL that it had.
    Endless,
    /// The key keeps its current expiry time, if any.
    Kept,
    /// The key gets a new expiry time.
    Until(Until),
}

/// The arguments of EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Expire<'a> {
    pub(super) key: &'a Bytes,
    until: Until,
    only: Only,
}

/// The NX, XX, GT and LT options of EXPIRE, which are conditions on the key's current expiry time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Only {
    /// NX: the key must have no expiry time.
    if_none: bool,
    /// XX: the key must have an expiry time.
    if_some: bool,
    /// GT: the new expiry time must be later than the current expiry time. A key without a TTL counts as
    /// expiring infinitely late.
    if_later: bool,
    /// LT: the new expiry time must be earlier than the current expiry time.
    if_earlier: bool,
}

/// The arguments of GETEX.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct GetEx<'a> {
    pub(super) key: &'a Bytes,
    pub(super) ttl_change: TtlChange,
}

/// Selects the form of the reply of TTL, PTTL, EXPIRETIME or PEXPIRETIME.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ttl {
    /// Whether to return the absolute expiry time instead of the remaining time.
    pub(super) is_absolute: bool,
    in_seconds: bool,
}

/// An EX, PX, EXAT or PXAT option with its numeric argument, which is not validated yet.
#[derive(Debug, Clone)]
pub(super) struct DeadlineOption<'a> {
    name: &'static str,
    number: &'a Bytes,
}

pub(super) fn parse<'a>(name: &[u8], arguments: &'a [Bytes]) -> Parsed<'a> {
    let expire = |command, unit, is_relative| {
        let [key, number, only @ ..] = arguments else { return Ok(None) };
        let only = only_if(only)?;
        let until = Until::new(command, unit, is_relative, integer(number)?)?;
        Ok(Some(Command::Expire(Expire { key, until, only })))
    };
    let ttl = |is_absolute, in_seconds| {
        let [key] = arguments else { return Ok(None) };
        Ok(Some(Command::Ttl { key, ttl: Ttl { is_absolute, in_seconds } }))
    };
    match (name, arguments) {
        (b"expire", _) => expire("expire", 1000, true),
        (b"expireat", _) => expire("expireat", 1000, false),
        (b"pexpire", _) => expire("pexpire", 1, true),
        (b"pexpireat", _) => expire("pexpireat", 1, false),
        (b"ttl", _) => ttl(false, true),
        (b"pttl", _) => ttl(false, false),
        (b"expiretime", _) => ttl(true, true),
        (b"pexpiretime", _) => ttl(true, false),
        (b"persist", [key]) => Ok(Some(Command::Persist { key })),
        (b"getex", [key, options @ ..]) => {
            Ok(Some(Command::GetEx(GetEx { key, ttl_change: getex(options)? })))
        }
        _ => Ok(None),
    }
}

fn only_if(options: &[Bytes]) -> Result<Only, Refusal> {
    let mut only = Only::default();
    for option in options {
        match &option.to_ascii_lowercase()[..] {
            b"nx" => only.if_none = true,
            b"xx" => only.if_some = true,
            b"gt" => only.if_later = true,
            b"lt" => only.if_earlier = true,
            _ => return Err(about("ERR Unsupported option ", option)),
        }
    }
    let Only { if_none, if_some, if_later, if_earlier } = only;
    if if_none && (if_some || if_later || if_earlier) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if if_later && if_earlier {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    Ok(only)
}

/// Parses the options of GETEX. Unlike Redis 7.0, the store validates the expiry argument even if the key does
/// not exist.
fn getex(options: &[Bytes]) -> Result<TtlChange, Refusal> {
    let (mut rest, mut deadline, mut persists) = (options, None, false);
    while let Some(option) = rest.split_off_first() {
        if is(option, "persist") && deadline.is_none() {
            persists = true;
        } else if !persists && let Some(found) = deadline_option(option, &mut rest, &deadline) {
            deadline = Some(found);
        } else {
            return Err(SYNTAX.into());
        }
    }
    Ok(match deadline {
        Some(deadline) => TtlChange::Until(deadline.until("getex")?),
        None if persists => TtlChange::Endless,
        None => TtlChange::Kept,
    })
}

/// Parses `option` as EX, PX, EXAT or PXAT, and consumes its numeric argument from `rest`. The same option may
/// be repeated, but different options cannot be combined. Returns `None` for any other option, a missing
/// argument, or a conflict with the earlier option `before`.
pub(super) fn deadline_option<'a>(
    option: &Bytes,
    rest: &mut &'a [Bytes],
    before: &Option<DeadlineOption<'_>>,
) -> Option<DeadlineOption<'a>> {
    let name = ["ex", "px", "exat", "pxat"].into_iter().find(|name| is(option, name))?;
    if before.as_ref().is_some_and(|before| before.name != name) {
        return None;
    }
    rest.split_off_first().map(|number| DeadlineOption { name, number })
}

impl DeadlineOption<'_> {
    pub(super) fn until(&self, command: &'static str) -> Result<Until, Refusal> {
        let unit = if self.name.starts_with('e') { 1000 } else { 1 };
        let until = Until::new(command, unit, !self.name.ends_with("at"), integer(self.number)?)?;
        if until.ms > 0 { Ok(until) } else { Err(until.error()) }
    }
}

impl Until {
    fn new(command: &'static str, unit: i64, is_relative: bool, number: i64) -> Result<Self, Refusal> {
        let mut until = Self { ms: 0, is_relative, command };
        until.ms = number.checked_mul(unit).ok_or_else(|| until.error())?;
        Ok(until)
    }

    /// Creates a relative TTL of `number` times `unit` milliseconds. Returns an error if the TTL is not
    /// positive or overflows.
    pub(super) fn after(command: &'static str, unit: i64, number: i64) -> Result<Self, Refusal> {
        let until = Self::new(command, unit, true, number)?;
        if until.ms > 0 { Ok(until) } else { Err(until.error()) }
    }

    fn error(&self) -> Refusal {
        format!("ERR invalid expire time in '{}' command", self.command).into()
    }

    fn deadline(&self, keys: &Keys<'_>) -> Result<Deadline, Refusal> {
        if !self.is_relative && keys.offset.is_some() {
            return Ok(Deadline::Date(self.ms));
        }
        let base = if self.is_relative { keys.now() } else { 0 };
        self.ms.checked_add(base).map(Deadline::LogTime).ok_or_else(|| self.error())
    }
}

impl Keys<'_> {
    /// Returns the expiry time that `key` has after a write with `ttl_change`, or `None` if it has no TTL then.
    pub(super) fn ttl_change(
        &self,
        key: &Bytes,
        ttl_change: &TtlChange,
    ) -> Result<Option<Deadline>, Refusal> {
        match ttl_change {
            TtlChange::Endless => Ok(None),
            TtlChange::Kept => Ok(self.deadline(key)),
            TtlChange::Until(until) => until.deadline(self).map(Some),
        }
    }

    /// Sets the expiry time of `key`, if the key exists. Deletes the key if that time has already passed.
    fn end(&mut self, key: &Bytes, deadline: Deadline) {
        let Some(entry) = self.take(key) else { return };
        if self.ends_at(deadline) > self.now() {
            self.put(key, entry.value, Some(deadline));
        }
    }

    pub(super) fn expire(&mut self, expire: &Expire<'_>) -> Value {
        let Expire { key, until, only } = expire;
        let deadline = match until.deadline(self) {
            Ok(deadline) => deadline,
            Err(text) => return Value::Error(text),
        };
        let (old, new) = (self.deadline(key).map(|old| self.ends_at(old)), self.ends_at(deadline));
        let is_refused = !self.has(key)
            || (only.if_none && old.is_some())
            || (only.if_some && old.is_none())
            || (only.if_later && old.is_none_or(|old| new <= old))
            || (only.if_earlier && old.is_some_and(|old| new >= old));
        if !is_refused {
            self.end(key, deadline);
        }
        count(usize::from(!is_refused))
    }

    pub(super) fn persist(&mut self, key: &Bytes) -> Value {
        let Some(entry) = self.entry(key).filter(|entry| entry.deadline.is_some()) else { return count(0) };
        let value = entry.value.clone();
        self.put(key, value, None);
        count(1)
    }

    pub(super) fn getex(&mut self, getex: &GetEx<'_>) -> Value {
        let value = bulk(self.get(getex.key));
        if value == Value::Null {
            return value;
        }
        let deadline = match &getex.ttl_change {
            TtlChange::Kept => return value,
            TtlChange::Endless => {
                self.persist(getex.key);
                return value;
            }
            TtlChange::Until(until) => until.deadline(self),
        };
        match deadline {
            Ok(deadline) => {
                self.end(getex.key, deadline);
                value
            }
            Err(text) => Value::Error(text),
        }
    }

    /// Executes TTL, PTTL, EXPIRETIME or PEXPIRETIME. A remaining time is an upper bound, because the answering
    /// node's clock may be ahead of log time.
    pub(super) fn ttl(&self, key: &Bytes, ttl: Ttl) -> Value {
        let Some(entry) = self.entry(key) else { return Value::Integer(-2) };
        let Some(deadline) = entry.deadline else { return Value::Integer(-1) };
        let ms = match deadline {
            Deadline::Date(ms) if ttl.is_absolute => ms,
            deadline if ttl.is_absolute => self.ends_at(deadline) + self.offset.unwrap_or(0),
            deadline => self.ends_at(deadline) - self.now(),
        };
        Value::Integer(if ttl.in_seconds { ((i128::from(ms) + 500) / 1000) as i64 } else { ms })
    }
}
