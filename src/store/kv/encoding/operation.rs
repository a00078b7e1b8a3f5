//! Encoded commands, as the log and queries contain them.
//!
//! Each encoding is described by a type that implements [`Operation`], and [`Read`] or [`Write`].
//! The table has a [`OperationSpec`] for each, and finds it by the opcode.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::argument::Argument;
use super::argv::Argv;
use super::meter::Meter;
use super::packing::{Packer, READ_BIT, Refused, Unpacker};
use super::parser::{Parse, Parser};
use crate::command::{Call, CommandError, CommandInfo};
use crate::kv::Returns;
use crate::kv::limits::CommandLimits;
use crate::kv::store::{Db, DbMut};
use crate::replica::Answer;

/// A worst case below this cost is not worth refining with a lookup.
pub(crate) const CHEAP: u64 = 20_000;

/// The result of parsing a client's words.
pub(crate) type Parsed = Result<Call, CommandError>;

/// `Ok` means that exactly one reply was appended. An error replaces whatever was appended, and a
/// write may return one only before it has changed anything.
pub(crate) type Replied = Result<(), CommandError>;

/// An error means that nothing was done or answered.
pub(crate) type Done = Result<(), Refused>;

/// See [`Operation::keys`].
type VisitKeys = fn(&[u8], &mut dyn FnMut(&[u8])) -> Result<(), &'static str>;

/// One command with one layout of its arguments.
pub(crate) trait Operation: 'static {
    /// It stands for this operation for ever, so that old logs keep their meaning. Other arguments
    /// need another opcode.
    const OPCODE: u8;

    /// The [level](crate::replica::StateMachine::LEVEL) of the store from which it exists. The rows of
    /// its commands name the same.
    const LEVEL: u64 = 0;

    /// The opcode for [arguments](Self::is_extended) that came with level 2, so that older builds refuse them alike.
    const EXTENDED: Option<u8> = None;

    /// The command's name in the slow log.
    const NAME: &'static str;

    /// Whether it may be part of a pipeline. It must be cheap, apart from copying values, and a
    /// write must have a short reply.
    const MAY_JOIN: bool = false;

    /// Whether its reply is one short line, and it meets no limit while its arguments have less than 256 KiB. A
    /// transaction of such commands needs no checkpoint.
    const IS_BOUNDED: bool = false;

    /// Whether its first argument is a `Draw`, which [`Call::drawing`] fills in.
    const DRAWS: bool = false;

    /// Whether even a short command may not [fit](Self::fits).
    const IS_ALWAYS_CHECKED: bool = false;

    /// The arguments, in the order in which they are packed.
    type Arguments<'a>: Argument<'a>;

    /// An upper bound of its time in nanoseconds. Frozen with the opcode: see [`Meter`].
    fn cost<'a>(meter: &mut Meter<'a>, arguments: Self::Arguments<'a>) -> u64;

    /// Rejects unpacked arguments that their types allow, but that no parser produces.
    fn is_valid(_: Self::Arguments<'_>) -> bool {
        true
    }

    fn is_extended(_: Self::Arguments<'_>) -> bool {
        false
    }

    /// Visits its keys. Fails if it cannot run in a sharded cluster.
    fn keys(arguments: Self::Arguments<'_>, visit: &mut dyn FnMut(&[u8])) -> Result<(), &'static str> {
        arguments.visit_keys(visit);
        Ok(())
    }

    /// Checks the arguments against the ceilings of the store.
    fn fits(arguments: Self::Arguments<'_>, command_limits: CommandLimits) -> Replied {
        arguments.check(command_limits.value)
    }

    /// The command as a client would send it. Override it if clients use another order.
    fn words(arguments: Self::Arguments<'_>) -> Argv {
        arguments.words(Argv::of(Self::NAME))
    }

    /// Override it if [`MAY_JOIN`](Self::MAY_JOIN) depends on the arguments.
    fn may_join(_: Self::Arguments<'_>) -> bool {
        Self::MAY_JOIN
    }

    /// Override it if [`IS_BOUNDED`](Self::IS_BOUNDED) depends on the arguments.
    fn is_bounded(_packed: &[u8]) -> bool {
        Self::IS_BOUNDED
    }

    /// Override it for a write whose reply contains stored data, so that memory is reserved for that.
    fn returns(_packed: &[u8]) -> Returns {
        Returns::Status
    }

    /// An estimate of its time in nanoseconds, so that a step knows when to stop. Each node decides
    /// that for itself, so this is not frozen. The bytes of replies to reads are counted elsewhere.
    fn work(db: Db<'_>, packed: &[u8]) -> u64 {
        metered::<Self>(db, packed)
    }

    /// Checks the limits of the arguments, and encodes them.
    #[inline]
    fn encode(arguments: Self::Arguments<'_>, space: &mut BytesMut) -> Parsed {
        arguments.check(crate::kv::MAX_BULK_LEN)?;
        let opcode = Self::EXTENDED.filter(|_| Self::is_extended(arguments)).unwrap_or(Self::OPCODE);
        let packed = arguments.pack(Packer::new(space, opcode, arguments.room())).finish();
        Ok(if Self::OPCODE & READ_BIT == 0 { Call::Write(packed) } else { Call::Read(packed) })
    }
}

/// An operation that may change data.
pub(crate) trait Write: Operation {
    /// Whether it may keep a key that it finds alive beyond its deadline. A write that does the same
    /// to an expired key does not: it creates that key anew.
    const PROLONGS: bool = true;

    fn run(db: &mut DbMut<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied;

    /// Override it if [`PROLONGS`](Self::PROLONGS) depends on the arguments. The leader asks for
    /// every write, so it should read only the first bytes.
    fn prolongs(_packed: &[u8]) -> bool {
        Self::PROLONGS
    }
}

/// An operation that changes no data.
pub(crate) trait Read: Operation {
    fn run(db: Db<'_>, arguments: Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied;
}

/// An operation whose command may wait until it has something to do.
pub(crate) trait Blocks: Operation {
    /// See [`StateMachine::is_ready`](crate::replica::StateMachine::is_ready). It counts no hit or miss.
    fn is_ready(db: Db<'_>, arguments: Self::Arguments<'_>, is_new: bool) -> bool;

    /// Visits its keys, each with its [line](crate::replica::StateMachine::awaits).
    fn awaits(arguments: Self::Arguments<'_>, visit: Awaited<'_>);
}

pub(crate) type Awaited<'a> = &'a mut dyn FnMut(&[u8], u64);

/// The functions of [`Blocks`], for packed arguments.
#[derive(Clone, Copy)]
pub(crate) struct Blocking {
    pub(crate) is_ready: fn(Db<'_>, &[u8], bool) -> bool,
    pub(crate) awaits: fn(&[u8], Awaited<'_>),
}

/// The parser of a command whose words are the arguments of `T`, in their order.
pub(crate) fn positional<T: Operation>(args: &[Bytes], space: &mut BytesMut) -> Parsed
where
    for<'a> T::Arguments<'a>: Parse<'a>,
{
    let mut args = Parser::new(args);
    let arguments = args.take()?;
    args.end()?;
    T::encode(arguments, space)
}

/// Unpacks all arguments. No part of a command runs unless all of it is valid.
#[inline]
pub(crate) fn whole<T: Operation + ?Sized>(packed: &[u8]) -> Result<T::Arguments<'_>, Refused> {
    let mut from = Unpacker::new(packed);
    match Argument::unpack(&mut from) {
        Some(arguments) if from.rest().is_empty() && T::is_valid(arguments) => Ok(arguments),
        _ => Err(Refused::Arguments(T::OPCODE)),
    }
}

/// The cost of an operation, from the data if the worst case is expensive. 0 if it is malformed.
pub(crate) fn metered<T: Operation + ?Sized>(db: Db<'_>, packed: &[u8]) -> u64 {
    let Ok(arguments) = whole::<T>(packed) else { return 0 };
    let most = T::cost(&mut Meter::worst(), arguments);
    if most <= CHEAP { most } else { T::cost(&mut Meter::of(db), arguments) }
}

/// Unpacks all arguments, and checks that the command may be in a pipeline if it `is_joined`.
#[inline]
pub(crate) fn admitted<T: Operation>(packed: &[u8], is_joined: bool) -> Result<T::Arguments<'_>, Refused> {
    let arguments = whole::<T>(packed)?;
    if is_joined && !T::may_join(arguments) { Err(Refused::Opcode(T::OPCODE)) } else { Ok(arguments) }
}

/// The commands of one file, and the operations that they are encoded as.
pub(crate) struct Family {
    pub(crate) commands: &'static [CommandInfo],
    pub(crate) operations: &'static [OperationSpec],
    /// Valid command lines, at least one for each command. The tests of the table check them.
    #[cfg(test)]
    pub(crate) examples: &'static [&'static str],
}

/// Runs an operation on its packed arguments. The flag says whether it is part of a pipeline.
pub(crate) enum Run {
    Write(fn(&mut DbMut<'_>, &[u8], bool, &mut Vec<u8>) -> Done),
    Read(fn(Db<'_>, &[u8], bool, &mut Vec<u8>) -> Done),
}

/// Answers a read, with a view if the reply is long.
pub(crate) type InChunks = fn(Db<'_>, &[u8], &mut Vec<u8>) -> Result<Answer, Refused>;

/// An operation in the table.
pub(crate) struct OperationSpec {
    pub(crate) opcode: u8,
    pub(crate) name: &'static str,
    pub(crate) level: u64,
    pub(crate) key_at: Option<usize>,
    pub(crate) keys: VisitKeys,
    pub(crate) draws: bool,
    pub(crate) is_bounded: fn(&[u8]) -> bool,
    pub(crate) returns: fn(&[u8]) -> Returns,
    pub(crate) run: Run,
    /// Only a listing has it.
    pub(crate) in_chunks: Option<InChunks>,
    pub(crate) blocking: Option<Blocking>,
    /// Whether `maxmemory` refuses it.
    pub(crate) grows: bool,
    pub(crate) prolongs: fn(&[u8]) -> bool,
    /// Whether it would run. The flag is that of [`Run`].
    pub(crate) admits: fn(&[u8], bool) -> bool,
    /// See [`Operation::fits`].
    pub(crate) fits: fn(&[u8], CommandLimits) -> Replied,
    pub(crate) argv: fn(&[u8]) -> Option<Argv>,
    /// 0 for malformed arguments, which are rejected at once.
    pub(crate) cost: for<'a> fn(&mut Meter<'a>, &'a [u8]) -> u64,
    pub(crate) work: fn(Db<'_>, &[u8]) -> u64,
}

impl OperationSpec {
    /// The row of a write.
    pub(crate) const fn write<T: Write>() -> Self {
        assert!(T::OPCODE & READ_BIT == 0, "the opcode of a write is below 0x80");
        Self { prolongs: T::prolongs, ..Self::of::<T>(Run::Write(write::<T>)) }
    }

    /// The row of a write whose commands have the flag `denyoom`.
    pub(crate) const fn growing<T: Write>() -> Self {
        Self { grows: true, ..Self::write::<T>() }
    }

    /// The row of a read.
    pub(crate) const fn read<T: Read>() -> Self {
        Self::reading::<T>(Run::Read(read::<T>))
    }

    /// The same row, under the [second opcode](Operation::EXTENDED).
    pub(crate) const fn extended<T: Operation>(self) -> Self {
        Self { opcode: T::EXTENDED.expect("it has one"), level: crate::kv::level::REDIS_7_4, ..self }
    }

    /// The same row, for an operation that may block.
    pub(crate) const fn blocking<T: Blocks>(self) -> Self {
        let blocking = Blocking {
            is_ready: |db, packed, is_new| whole::<T>(packed).map_or(true, |it| T::is_ready(db, it, is_new)),
            awaits: |packed, visit| whole::<T>(packed).into_iter().for_each(|it| T::awaits(it, visit)),
        };
        Self { blocking: Some(blocking), ..self }
    }

    pub(in crate::kv) const fn reading<T: Operation>(run: Run) -> Self {
        assert!(T::OPCODE & READ_BIT != 0, "the opcode of a read is at least 0x80");
        Self::of::<T>(run)
    }

    const fn of<T: Operation>(run: Run) -> Self {
        Self {
            opcode: T::OPCODE,
            name: T::NAME,
            level: T::LEVEL,
            key_at: <T::Arguments<'static>>::KEY_AT,
            keys: |packed, visit| whole::<T>(packed).map_or(Ok(()), |it| T::keys(it, visit)),
            draws: T::DRAWS,
            is_bounded: T::is_bounded,
            returns: T::returns,
            run,
            in_chunks: None,
            blocking: None,
            grows: false,
            prolongs: |_| false,
            admits: |packed, is_joined| admitted::<T>(packed, is_joined).is_ok(),
            fits: fitting::<T>,
            argv: |packed| whole::<T>(packed).ok().map(T::words),
            cost: |meter, packed| whole::<T>(packed).map_or(0, |arguments| T::cost(meter, arguments)),
            work: T::work,
        }
    }
}

#[inline(always)]
fn fitting<T: Operation>(packed: &[u8], command_limits: CommandLimits) -> Replied {
    if T::IS_ALWAYS_CHECKED || packed.len() > command_limits.value {
        check_fit::<T>(packed, command_limits)
    } else {
        Ok(())
    }
}

#[cold]
fn check_fit<T: Operation>(packed: &[u8], command_limits: CommandLimits) -> Replied {
    whole::<T>(packed).map_or(Ok(()), |arguments| T::fits(arguments, command_limits))
}

/// Builds without level 2 cannot unpack such arguments.
fn unfit(error: &CommandError, opcode: u8, command_limits: CommandLimits) -> Refused {
    error.limit().filter(|_| !command_limits.is_old).map_or(Refused::Arguments(opcode), Refused::Limit)
}

fn write<T: Write>(db: &mut DbMut<'_>, packed: &[u8], is_joined: bool, out: &mut Vec<u8>) -> Done {
    fitting::<T>(packed, db.command_limits())
        .map_err(|error| unfit(&error, T::OPCODE, db.command_limits()))?;
    let start = out.len();
    T::run(db, admitted::<T>(packed, is_joined)?, out).or_else(|error| fail(error, start, out))
}

#[inline(always)]
pub(crate) fn read<T: Read>(db: Db<'_>, packed: &[u8], is_joined: bool, out: &mut Vec<u8>) -> Done {
    if T::IS_ALWAYS_CHECKED {
        check_fit::<T>(packed, db.command_limits())
            .map_err(|error| unfit(&error, T::OPCODE, db.command_limits()))?;
    }
    let start = out.len();
    T::run(db, admitted::<T>(packed, is_joined)?, out).or_else(|error| fail(error, start, out))
}

/// Replaces the reply that begins at `start` by an error. The caller answers for a limit.
#[cold]
pub(crate) fn fail(error: CommandError, start: usize, out: &mut Vec<u8>) -> Done {
    out.truncate(start);
    if let Some(text) = error.limit() {
        return Err(Refused::Limit(text));
    }
    error.reply(out);
    Ok(())
}
