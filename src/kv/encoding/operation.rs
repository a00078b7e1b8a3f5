//! Encoded commands, as the log and queries have them.
//!
//! A family of commands describes each of its encodings by a type that is an [`Operation`]. The
//! table of operations has a [`Row`] for each, and finds it by the opcode.

use alloc::vec::Vec;

use crate::kv::encoding::meter::Meter;
use crate::kv::encoding::packing::{Malformed, Unpacker};
use crate::kv::encoding::words::Words;
use crate::kv::store::KvStore;
use crate::replica::Context;

/// Less than this is not worth a look at the values that a command meets.
const LITTLE: u64 = 20_000;

/// One command with one layout of its arguments.
pub(in crate::kv) trait Operation: 'static {
    /// It stands for this operation for ever, so that old logs keep their meaning. Other arguments
    /// need another opcode.
    const OPCODE: u8;

    /// The [level](crate::replica::StateMachine::LEVEL) of the store from which it exists. Its commands' rows
    /// name the same.
    const LEVEL: u64 = 0;

    /// How many bytes precede the first key, if that is always the same: to look for keys ahead.
    const KEY_AT: Option<usize> = None;

    /// The arguments, borrowed from their bytes.
    type Arguments<'a>: Copy;

    /// Reads the arguments. `None` for whatever the parser would refuse.
    fn unpack<'a>(from: &mut Unpacker<'a>) -> Option<Self::Arguments<'a>>;

    /// The command as a client would send it.
    fn words(arguments: Self::Arguments<'_>) -> Words;

    /// Nanoseconds that it takes at most. Frozen with the cluster version in which the operation
    /// appears: see [`Meter`].
    fn cost<'a>(meter: &mut Meter<'a>, arguments: Self::Arguments<'a>) -> u64;

    /// Whether it may be part of a pipeline: it must be cheap, apart from copying values, and a write
    /// must have a short reply.
    fn may_join(arguments: Self::Arguments<'_>) -> bool {
        let _ = arguments;
        false
    }

    /// About how many nanoseconds it takes, for a step to know when it has done enough. Each node
    /// decides that for itself, so this may change at any time. The bytes that reads answer are
    /// counted elsewhere.
    fn work(store: &KvStore, arguments: &[u8]) -> u64 {
        metered::<Self>(store, arguments)
    }
}

/// An operation that may change data. It appends exactly one reply.
pub(in crate::kv) trait Write: Operation {
    fn run(store: &mut KvStore, at: Context, arguments: Self::Arguments<'_>, out: &mut Vec<u8>);

    /// Whether it may let a key live on past its deadline, if it finds it alive. A write that does the
    /// same to a dead key does not: such a key is written anew. Asked for every write at the leader, so
    /// it looks at the first bytes only.
    fn prolongs(arguments: &[u8]) -> bool {
        let _ = arguments;
        true
    }
}

/// An operation that changes no data. It appends exactly one reply.
pub(in crate::kv) trait Read: Operation {
    fn run(store: &KvStore, at: Context, arguments: Self::Arguments<'_>, out: &mut Vec<u8>);
}

/// Reads all arguments. Nothing of a command runs unless all of it can be read.
pub(in crate::kv) fn whole<T: Operation + ?Sized>(arguments: &[u8]) -> Result<T::Arguments<'_>, Malformed> {
    let mut from = Unpacker::new(arguments);
    let arguments = T::unpack(&mut from).filter(|_| from.rest().is_empty());
    arguments.ok_or(Malformed::Arguments(T::OPCODE))
}

/// The cost of an operation, with a look at the data if it may be much. 0 for what is malformed.
pub(in crate::kv) fn metered<T: Operation + ?Sized>(store: &KvStore, arguments: &[u8]) -> u64 {
    let Ok(arguments) = whole::<T>(arguments) else { return 0 };
    let most = T::cost(&mut Meter::worst(), arguments);
    if most <= LITTLE { most } else { T::cost(&mut Meter::of(store), arguments) }
}

/// Reads all arguments of a command that may have to be one of a pipeline.
fn admitted<T: Operation>(arguments: &[u8], is_joined: bool) -> Result<T::Arguments<'_>, Malformed> {
    let arguments = whole::<T>(arguments)?;
    if is_joined && !T::may_join(arguments) { Err(Malformed::Opcode(T::OPCODE)) } else { Ok(arguments) }
}

/// An error means that nothing was done or answered.
pub(in crate::kv) type Done = Result<(), Malformed>;

/// Runs an operation with the given arguments. The flag says whether it is part of a pipeline.
pub(in crate::kv) enum Run {
    Write(fn(&mut KvStore, Context, &[u8], bool, &mut Vec<u8>) -> Done),
    Read(fn(&KvStore, Context, &[u8], bool, &mut Vec<u8>) -> Done),
}

/// An operation in the table.
pub(in crate::kv) struct Row {
    pub(in crate::kv) opcode: u8,
    pub(in crate::kv) level: u64,
    pub(in crate::kv) key_at: Option<usize>,
    pub(in crate::kv) run: Run,
    /// Whether `maxmemory` refuses it.
    pub(in crate::kv) grows: bool,
    pub(in crate::kv) prolongs: fn(&[u8]) -> bool,
    /// Whether it would run; the flag is that of [`Run`].
    pub(in crate::kv) admits: fn(&[u8], bool) -> bool,
    pub(in crate::kv) words: fn(&[u8]) -> Option<Words>,
    /// 0 for what is malformed, which is refused at once.
    pub(in crate::kv) cost: for<'a> fn(&mut Meter<'a>, &'a [u8]) -> u64,
    pub(in crate::kv) work: fn(&KvStore, &[u8]) -> u64,
}

impl Row {
    /// The row of a write.
    pub(in crate::kv) const fn write<T: Write>() -> Self {
        Self { prolongs: T::prolongs, ..Self::of::<T>(Run::Write(write::<T>)) }
    }

    /// The row of a write whose commands have the flag `denyoom`.
    pub(in crate::kv) const fn growing<T: Write>() -> Self {
        Self { grows: true, ..Self::write::<T>() }
    }

    /// The row of a read.
    pub(in crate::kv) const fn read<T: Read>() -> Self {
        Self::of::<T>(Run::Read(read::<T>))
    }

    const fn of<T: Operation>(run: Run) -> Self {
        Self {
            opcode: T::OPCODE,
            level: T::LEVEL,
            key_at: T::KEY_AT,
            run,
            grows: false,
            prolongs: |_| false,
            admits: |arguments, is_joined| admitted::<T>(arguments, is_joined).is_ok(),
            words: |arguments| whole::<T>(arguments).ok().map(T::words),
            cost: |meter, arguments| whole::<T>(arguments).map_or(0, |arguments| T::cost(meter, arguments)),
            work: T::work,
        }
    }
}

fn write<T: Write>(
    store: &mut KvStore,
    at: Context,
    arguments: &[u8],
    is_joined: bool,
    out: &mut Vec<u8>,
) -> Done {
    T::run(store, at, admitted::<T>(arguments, is_joined)?, out);
    Ok(())
}

fn read<T: Read>(store: &KvStore, at: Context, arguments: &[u8], is_joined: bool, out: &mut Vec<u8>) -> Done {
    T::run(store, at, admitted::<T>(arguments, is_joined)?, out);
    Ok(())
}
