//! A row of the table of commands, for the parser and for COMMAND.

use bytes::{Bytes, BytesMut};

use super::error::CommandError;
use super::keys::KeyUse;
use crate::codec::resp::parse_integer;

/// A valid, encoded command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// A command that may change data, for the log.
    Write(Bytes),
    /// A command that changes no data, for a query.
    Read(Bytes),
}

/// A command, as COMMAND and COMMAND DOCS describe it.
#[derive(Debug, Clone, Copy)]
pub struct CommandInfo {
    /// The name in lower case.
    pub name: &'static str,
    /// The number of arguments, which includes the name. If negative, the minimum.
    pub arity: i32,
    /// Redis's flags: `write` or `readonly`, `denyoom`, `fast`.
    pub flags: &'static [&'static str],
    /// Which arguments are keys.
    pub keys: KeyPositions,
    /// The group in Redis's documentation.
    pub group: Group,
    /// A description in one line.
    pub summary: &'static str,
    /// The first version of Redis that has the command.
    pub since: &'static str,
    /// The time complexity.
    pub complexity: &'static str,
    pub(crate) pack: Pack,
    pub(crate) key_use: KeyUse,
    pub(crate) needs: Needs,
    pub(crate) level: u64,
}

/// Checks the arguments of a command, whose first is its name, and encodes it into the given space,
/// which many small commands share.
pub type Pack = fn(&[Bytes], &mut BytesMut) -> Result<Call, CommandError>;

/// What a command needs of the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    Nothing,
    /// It chooses, and a state machine has no random numbers.
    RandomNumber,
    /// Its reply may have to come in pieces.
    Pieces,
}

/// Which arguments of a command are keys. Its name is argument 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPositions {
    /// The position of the first key, or 0 if there is none.
    pub first: i32,
    /// The position of the last possible key. -1 is the last argument.
    pub last: i32,
    /// The distance between two keys.
    pub step: i32,
    /// Whether the argument before the first key is the number of keys. Other arguments can then
    /// follow the keys.
    pub are_counted: bool,
}

impl KeyPositions {
    /// For a command without keys.
    pub const NONE: Self = Self { first: 0, last: 0, step: 0, are_counted: false };
    /// For a command whose arguments are all keys.
    pub const ALL: Self = Self { first: 1, last: -1, step: 1, are_counted: false };

    pub(crate) const ONE: Self = Self { last: 1, ..Self::ALL };
    pub(crate) const TWO: Self = Self { last: 2, ..Self::ALL };
    pub(crate) const PAIRS: Self = Self { step: 2, ..Self::ALL };
    pub(crate) const COUNTED_PAIRS: Self = Self { first: 2, are_counted: true, ..Self::PAIRS };

    /// The keys in `args`, whose first element is the name of the command.
    pub fn among(self, args: &[Bytes]) -> impl Iterator<Item = &Bytes> + use<'_> {
        let position = |at: i32| match usize::try_from(at) {
            Ok(at) => at,
            Err(_) => args.len().saturating_sub(at.unsigned_abs() as usize),
        };
        let (first, last) = (position(self.first), position(self.last));
        let told = args.get(first.saturating_sub(1)).filter(|_| self.are_counted);
        let most = told.map_or(usize::MAX, |count| {
            parse_integer(count).and_then(|count| usize::try_from(count).ok()).unwrap_or_default()
        });
        let keys = if first == 0 { None } else { args.get(first..) };
        let keys = keys.unwrap_or_default().iter().take((last + 1).saturating_sub(first));
        keys.step_by(position(self.step).max(1)).take(most)
    }
}

/// The groups of commands in Redis's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Group {
    /// Commands for single bits of a string.
    Bitmap,
    /// Commands for keys of any type.
    Generic,
    /// Commands for the whole database.
    Server,
    /// Commands for strings.
    String,
    /// Commands of other state machines than Redis's.
    Module,
}

impl Group {
    /// The name of the group in Redis.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bitmap => "bitmap",
            Self::Generic => "generic",
            Self::Server => "server",
            Self::String => "string",
            Self::Module => "module",
        }
    }
}

impl CommandInfo {
    /// A command of your own that may change data. `arity` is the number of its arguments, which
    /// includes its name; if negative, the minimum. `pack` checks and encodes them: use
    /// [`app::pack_write`](crate::app::pack_write) unless you have a shorter form.
    pub const fn write(name: &'static str, arity: i32, pack: Pack) -> Self {
        Self { group: Group::Module, ..command(name, arity, WRITE, KeyPositions::NONE, pack) }
    }

    /// A command of your own that changes no data, as [`write`](Self::write).
    pub const fn read(name: &'static str, arity: i32, pack: Pack) -> Self {
        Self { group: Group::Module, ..command(name, arity, READ, KeyPositions::NONE, pack) }
    }

    /// Says which arguments are keys, for clients of a Redis Cluster and for users' key patterns.
    pub const fn with_keys(self, keys: KeyPositions) -> Self {
        Self { keys, ..self }
    }

    /// Describes the command in one line, for COMMAND DOCS.
    pub const fn with_summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    /// Refuses the command until the cluster was raised to this
    /// [level](crate::replica::StateMachine::LEVEL): earlier builds do not know it.
    pub const fn from_level(self, level: u64) -> Self {
        Self { level, ..self }
    }

    /// The level to which a cluster must be raised before the command may be used.
    pub const fn level(&self) -> u64 {
        self.level
    }

    pub(crate) const fn using(self, key_use: KeyUse) -> Self {
        Self { key_use, ..self }
    }

    pub(crate) const fn needing(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }

    /// Checks the arguments, whose first is the name, and encodes the command for a cluster at `level`. Every
    /// command passes here, whoever sends it. `space` is kept between calls, so that many small commands
    /// share an allocation.
    pub(crate) fn encode(
        &self,
        args: &[Bytes],
        level: u64,
        space: &mut BytesMut,
    ) -> Result<Call, CommandError> {
        if self.level > level {
            return Err(CommandError::TooNew(self.name));
        }
        if self.takes(args.len()) { (self.pack)(args, space) } else { Err(CommandError::Arity(self.name)) }
    }

    /// Whether the command accepts `args` arguments, which include its name.
    pub fn takes(&self, args: usize) -> bool {
        is_arity(self.arity, args)
    }

    pub(crate) const fn docs(self, group: Group, since: &'static str, summary: &'static str) -> Self {
        Self { group, since, summary, ..self }
    }

    pub(crate) const fn complexity(self, complexity: &'static str) -> Self {
        Self { complexity, ..self }
    }
}

/// No command's name is longer.
const LONGEST_NAME: usize = 24;

/// Where the row of this name, in any case, stands in a table in the order of names.
pub(crate) fn position_by_name<T>(table: &[T], name: &[u8], name_of: impl Fn(&T) -> &str) -> Option<usize> {
    let mut space = [0; LONGEST_NAME];
    let lower = space.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    table.binary_search_by(|row| name_of(row).as_bytes().cmp(lower)).ok()
}

/// Whether `args` arguments, the name among them, are what `arity` asks for: so many, or at least so many if it is negative.
pub(crate) const fn is_arity(arity: i32, args: usize) -> bool {
    let count = arity.unsigned_abs() as usize;
    if arity < 0 { args >= count } else { args == count }
}

/// A row. What COMMAND says of it is added by [`docs`](CommandInfo::docs).
pub(crate) const fn command(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    keys: KeyPositions,
    pack: Pack,
) -> CommandInfo {
    CommandInfo {
        name,
        arity,
        flags,
        keys,
        group: Group::String,
        summary: "",
        since: "",
        complexity: "O(1)",
        pack,
        key_use: KeyUse::Value,
        needs: Needs::Nothing,
        level: 0,
    }
}

pub(crate) const READ: &[&str] = &["readonly"];
pub(crate) const READ_FAST: &[&str] = &["readonly", "fast"];
pub(crate) const WRITE: &[&str] = &["write"];
pub(crate) const WRITE_FAST: &[&str] = &["write", "fast"];
pub(crate) const GROW: &[&str] = &["write", "denyoom"];
pub(crate) const GROW_FAST: &[&str] = &["write", "denyoom", "fast"];
pub(crate) const GROW_COUNTED: &[&str] = &["write", "denyoom", "movablekeys"];
