//! The row of a command.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::error::CommandError;
use super::flags::{Categories, Flag, Group, READ, WRITE};
use super::keys::{KeyAccess, KeyPositions, KeySpec};
use super::syntax::{self, Argument};
use crate::pubsub::Scope;

/// A valid, encoded command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// A command that may change data, for the log.
    Write(Bytes),
    /// A command that changes no data, for a query.
    Read(Bytes),
}

/// For a [clerk](quorate_core::clerk), such as those of the [test cluster](quorate_core::node::testing).
impl From<Call> for quorate_core::clerk::Call {
    fn from(call: Call) -> Self {
        match call {
            Call::Write(command) => Self::Write(command),
            Call::Read(query) => Self::Read(query),
        }
    }
}

/// A command, as COMMAND and COMMAND DOCS describe it.
#[derive(Debug, Clone, Copy)]
pub struct CommandInfo {
    /// The name in lower case. That of a subcommand has the form `client|list`.
    pub name: &'static str,
    /// The number of arguments, which includes the name. If negative, the minimum.
    pub arity: i32,
    /// Redis's flags: `write` or `readonly`, `denyoom`, `fast`.
    pub flags: &'static [&'static str],
    /// Which arguments are keys, as far as positions can say it.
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
    /// It replaces `pack` while the cluster has level 0.
    pub(crate) old_pack: Option<Pack>,
    /// How it uses `keys`. By default it reveals their values, and a write changes them.
    access: Option<KeyAccess>,
    /// If there are any, they replace `keys` and `access`.
    key_specs: &'static [KeySpec],
    /// The scope of its channels, and how many of its first arguments are channels.
    pub(crate) channels: Option<(Scope, usize)>,
    /// Those that its flags and its group do not imply.
    categories: Categories,
    pub(crate) subcommands: &'static [CommandInfo],
    /// Its arguments, in the notation of [`with_arguments`](Self::with_arguments).
    syntax: &'static str,
    pub(crate) needs: Needs,
    /// Whether the shape of its reply depends on the client's protocol, so that the store must be told that.
    pub(crate) is_by_protocol: bool,
    pub(crate) pause: Pause,
    pub(crate) level: u64,
}

/// Checks the arguments of a command, whose first is its name, and encodes it into the given space,
/// which many small commands share.
pub type Pack = fn(&[Bytes], &mut BytesMut) -> Result<Call, CommandError>;

/// What a command needs of the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    Nothing,
    /// It chooses at random, and a state machine has no random numbers.
    RandomNumber,
    /// Its reply may have to come in pieces.
    Pieces,
    /// It is HELP, which the gateway answers from the rows.
    Help,
    /// It is SELECT, which changes the database of its connection, transaction or script.
    Selection,
    /// It is EVAL_RO, whose text may have to be kept.
    KeptText,
    /// It may block.
    Waiting(TimeoutAt),
}

/// How CLIENT PAUSE treats a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    ByFlags,
    AsWrite,
    /// As a write if a queued command is one.
    AsTransaction,
    Never,
}

/// Where a blocking command has its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeoutAt {
    First,
    Last,
    /// In the option BLOCK, which may be missing.
    Block,
}

/// The row of a command of the store. [`docs`](CommandInfo::docs) adds its description.
pub(crate) const fn command(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    keys: KeyPositions,
    pack: Pack,
) -> CommandInfo {
    CommandInfo { keys, pack, ..describe(name, arity, flags, "", "") }
}

/// The row of a command that has no encoding and no keys, unless they are added.
pub(crate) const fn describe(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    syntax: &'static str,
    summary: &'static str,
) -> CommandInfo {
    CommandInfo {
        name,
        arity,
        flags,
        keys: KeyPositions::NONE,
        group: Group::Server,
        summary,
        since: "",
        complexity: "O(1)",
        // The error would repeat further arguments, which may be passwords.
        pack: |args, _| Err(CommandError::unknown(args.get(..1).unwrap_or_default())),
        old_pack: None,
        access: None,
        key_specs: &[],
        channels: None,
        categories: Categories::NONE,
        subcommands: &[],
        syntax,
        needs: Needs::Nothing,
        is_by_protocol: false,
        pause: Pause::ByFlags,
        level: 0,
    }
}

/// The row of a container's HELP.
pub(crate) const fn help(name: &'static str) -> CommandInfo {
    describe(name, 2, &["loading", "stale"], "", "Prints this help.").needing(Needs::Help)
}

/// Builds a row.
impl CommandInfo {
    /// A command of your own that may change data. `arity` is the number of its arguments, which
    /// includes its name; if negative, the minimum. `pack` checks and encodes them: use
    /// [`app::pack_write`](crate::app::pack_write) unless you have a shorter form.
    pub const fn write(name: &'static str, arity: i32, pack: Pack) -> Self {
        Self { group: Group::Module, ..command(name, arity, WRITE, KeyPositions::NONE, pack) }
    }

    /// A command of your own that changes no data, as [`write`](Self::write).
    pub const fn read(name: &'static str, arity: i32, pack: Pack) -> Self {
        Self::write(name, arity, pack).with_flags(READ)
    }

    /// Says which arguments are keys, for clients of a Redis Cluster and for users' key patterns.
    pub const fn with_keys(self, keys: KeyPositions) -> Self {
        Self { keys, ..self }
    }

    /// Says how each key is found and used, where [`with_keys`](Self::with_keys) is not exact enough. Users'
    /// key patterns and COMMAND GETKEYS then follow these.
    pub const fn with_key_specs(self, key_specs: &'static [KeySpec]) -> Self {
        Self { key_specs, ..self }
    }

    /// Describes the command in one line, for COMMAND DOCS.
    pub const fn with_summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    /// Describes the arguments after the name, for COMMAND DOCS and so for the hints of redis-cli. It checks
    /// no call.
    ///
    /// A word in capitals stands for itself. Any other is a string, or has its type after a colon: `key`,
    /// `int`, `float`, `time` or `pattern`. The word `key` is a key. `[…]` is optional, `(…)` groups, `|`
    /// separates alternatives, and `...` repeats: `key [NX|XX] [EX seconds:int] (field value)...`.
    pub const fn with_arguments(self, syntax: &'static str) -> Self {
        Self { syntax, ..self }
    }

    /// Refuses the command until the cluster was raised to this
    /// [level](crate::replica::StateMachine::LEVEL): earlier builds do not know it.
    pub const fn from_level(self, level: u64) -> Self {
        Self { level, ..self }
    }

    pub(crate) const fn docs(self, group: Group, since: &'static str, summary: &'static str) -> Self {
        Self { summary, ..self.since(group, since) }
    }

    pub(crate) const fn since(self, group: Group, since: &'static str) -> Self {
        Self { group, since, ..self }
    }

    pub(crate) const fn complexity(self, complexity: &'static str) -> Self {
        Self { complexity, ..self }
    }

    pub(crate) const fn with_flags(self, flags: &'static [&'static str]) -> Self {
        Self { flags, ..self }
    }

    pub(crate) const fn packed_by(self, pack: Pack) -> Self {
        Self { pack, ..self }
    }

    /// For a command of level 0 that level 1 encodes in another way.
    pub(crate) const fn at_level_0(self, pack: Pack) -> Self {
        Self { old_pack: Some(pack), ..self }
    }

    pub(crate) const fn using(self, access: KeyAccess) -> Self {
        Self { access: Some(access), ..self }
    }

    pub(crate) const fn with_channels(self, scope: Scope, count: usize) -> Self {
        Self { channels: Some((scope, count)), ..self }
    }

    pub(crate) const fn also_in(self, categories: Categories) -> Self {
        Self { categories: self.categories.and(categories), ..self }
    }

    pub(crate) const fn containing(self, subcommands: &'static [Self]) -> Self {
        Self { subcommands, ..self }
    }

    pub(crate) const fn by_protocol(self) -> Self {
        Self { is_by_protocol: true, ..self }
    }

    pub(crate) const fn paused(self, pause: Pause) -> Self {
        Self { pause, ..self }
    }

    /// For a command that may block.
    pub(crate) const fn blocking(self, at: TimeoutAt) -> Self {
        self.needing(Needs::Waiting(at)).also_in(Categories::of("blocking"))
    }

    pub(crate) const fn needing(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }
}

/// Reads a row.
impl CommandInfo {
    /// Checks the arguments, whose first is the name, and encodes the command for a cluster at `level`. Every
    /// command passes here, whoever sends it. `space` is kept between calls, so that many small commands
    /// share an allocation.
    pub(crate) fn encode(
        &self,
        args: &[Bytes],
        level: u64,
        space: &mut BytesMut,
    ) -> Result<Call, CommandError> {
        self.check_level(level)?;
        let pack = self.old_pack.filter(|_| level == 0).unwrap_or(self.pack);
        if self.takes(args.len()) { pack(args, space) } else { Err(CommandError::Arity(self.name)) }
    }

    /// Encodes a command for a cluster of unknown level, in the oldest form that it has.
    pub(crate) fn encode_oldest(&self, args: &[Bytes]) -> Result<Call, CommandError> {
        match self.encode(args, self.level, &mut BytesMut::new()) {
            Err(error) if error == CommandError::NEW_DATABASE => {
                self.encode(args, u64::MAX, &mut BytesMut::new())
            }
            encoded => encoded,
        }
    }

    /// The level to which a cluster must be raised before the command may be used.
    pub const fn level(&self) -> u64 {
        self.level
    }

    pub(crate) const fn check_level(&self, level: u64) -> Result<(), CommandError> {
        if self.level > level { Err(CommandError::TooNew(self.name)) } else { Ok(()) }
    }

    /// Whether the command accepts `args` arguments, which include its name.
    pub fn takes(&self, args: usize) -> bool {
        let count = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { args >= count } else { args == count }
    }

    /// The name of the command, and that of the subcommand if the row is one.
    pub(crate) fn names(&self) -> (&'static str, Option<&'static str>) {
        // A service may have any name for its command, and has no subcommands.
        let split = self.name.split_once('|').filter(|_| self.group != Group::Module);
        split.map_or((self.name, None), |(container, own)| (container, Some(own)))
    }

    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag.name())
    }

    /// Its ACL categories. Most follow from its flags, as in Redis.
    pub(crate) fn categories(&self) -> Categories {
        let mut all =
            self.categories.and(if self.has(Flag::Fast) { Categories::FAST } else { Categories::SLOW });
        // EVAL and ONCE only carry other commands, which are checked by themselves.
        let is_carrier = all.contain(Categories::SCRIPTING) || all.contain(Categories::CONNECTION);
        if self.has(Flag::Write) && !is_carrier {
            all = all.and(Categories::WRITE).and(self.group.category());
        } else if self.has(Flag::Readonly) && !is_carrier {
            all = all.and(Categories::READ).and(self.group.category());
        }
        if self.has(Flag::Admin) {
            all = all.and(Categories::ADMIN).and(Categories::DANGEROUS);
        }
        if self.has(Flag::Pubsub) { all.and(Categories::PUBSUB) } else { all }
    }

    pub(crate) fn key_specs(&self) -> impl Iterator<Item = KeySpec> + use<> {
        let by_flags =
            || if self.has(Flag::Write) { KeyAccess::RW_ACCESS_UPDATE } else { KeyAccess::RO_ACCESS };
        let only = (self.key_specs.is_empty() && self.keys.first != 0)
            .then(|| KeySpec::new(self.keys, self.access.unwrap_or_else(by_flags)));
        only.into_iter().chain(self.key_specs.iter().copied())
    }

    /// Whether no call has two keys, or a channel.
    pub(crate) fn has_one_key(&self) -> bool {
        self.keys == KeyPositions::ONE && self.key_specs.len() < 2 && self.channels.is_none()
    }

    /// The keys among `args`, each with its use.
    pub(crate) fn keys_in<'a>(
        &self,
        args: &'a [Bytes],
    ) -> impl Iterator<Item = (&'a Bytes, KeyAccess)> + use<'a> {
        self.key_specs().flat_map(move |spec| spec.among(args))
    }

    pub(crate) fn arguments(&self) -> Vec<Argument> {
        syntax::parse(self.syntax)
    }
}
