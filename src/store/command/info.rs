//! Defines `CommandInfo`, the spec of a command, with its builder methods and the function that validates and
//! encodes a command.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::error::CommandError;
use super::flags::{Categories, Flag, Group, READ, WRITE};
use super::keys::{KeyAccess, KeyPositions, KeySpec};
use super::syntax::{self, Argument};
use crate::redis::pubsub::Scope;

/// A command that has been validated and encoded for the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// A command that may change data, and is appended to the Raft log.
    Write(Bytes),
    /// A read-only command, which runs as a query without a log entry.
    Read(Bytes),
}

/// Converts a call for use with a [clerk](quorate_core::clerk) (the library's client), for example in the [test
/// cluster](quorate_core::node::testing).
impl From<Call> for quorate_core::clerk::Call {
    fn from(call: Call) -> Self {
        match call {
            Call::Write(command) => Self::Write(command),
            Call::Read(query) => Self::Read(query),
        }
    }
}

/// The spec of a command: the metadata that COMMAND and COMMAND DOCS report, and the function that encodes the
/// command.
#[derive(Debug, Clone, Copy)]
pub struct CommandInfo {
    /// The command's name in lower case. A subcommand is named like `client|list`.
    pub name: &'static str,
    /// The number of arguments, including the command's name. A negative value `-n` means at least `n`
    /// arguments.
    pub arity: i32,
    /// The command's Redis flags, such as `write`, `readonly`, `denyoom` and `fast`.
    pub flags: &'static [&'static str],
    /// The positions of the key arguments, as far as fixed positions can describe them.
    pub keys: KeyPositions,
    /// The group under which Redis's documentation lists the command.
    pub group: Group,
    /// A one-line description of the command.
    pub summary: &'static str,
    /// The first version of Redis that has the command.
    pub since: &'static str,
    /// The command's time complexity, as COMMAND DOCS shows it.
    pub complexity: &'static str,
    pub(crate) pack: Pack,
    /// How the command accesses the keys in `keys`. `None` means that the command returns their values, and
    /// also updates them if it is a write.
    access: Option<KeyAccess>,
    /// Detailed key specifications. If this list is not empty, it overrides `keys` and `access`.
    key_specs: &'static [KeySpec],
    /// For a pub/sub command, the kind of its channels (plain, pattern or shard), and the number of leading
    /// arguments that are channels.
    pub(crate) channels: Option<(Scope, usize)>,
    /// Additional ACL categories, besides those that follow from the command's flags and group.
    categories: Categories,
    pub(crate) subcommands: &'static [CommandInfo],
    /// The syntax of the command's arguments, in the notation of [`with_arguments`](Self::with_arguments).
    syntax: &'static str,
    pub(crate) needs: Needs,
    /// Whether the structure of the reply differs between RESP2 and RESP3. The encoded command must then tell
    /// the store which protocol the client uses.
    pub(crate) is_by_protocol: bool,
    pub(crate) pause: Pause,
    pub(crate) level: u64,
}

/// A function that validates and encodes a command. It receives the command's name and arguments, and a buffer
/// to encode into. Many small commands share that buffer to save allocations.
pub type Pack = fn(&[Bytes], &mut BytesMut) -> Result<Call, CommandError>;

/// The special handling that a command needs from the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    Nothing,
    /// The command makes a random choice, as SPOP does. The gateway supplies the random number, because a state
    /// machine must be deterministic.
    RandomNumber,
    /// The command's reply may be so long that it must be fetched in chunks.
    Pieces,
    /// The command is a HELP subcommand, which the gateway answers from the command specs.
    Help,
    /// The command is SELECT, which changes the database of its connection, transaction or script.
    Selection,
    /// The command is EVAL_RO, whose script text may have to be stored so that a later EVALSHA finds it.
    KeptText,
    /// The command may block, as BLPOP does. Contains the position of its timeout argument.
    Waiting(TimeoutAt),
}

/// How CLIENT PAUSE treats a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    ByFlags,
    AsWrite,
    /// The command (EXEC) is treated as a write if any queued command of the transaction is a write.
    AsTransaction,
    Never,
}

/// The position of the timeout among the arguments of a blocking command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeoutAt {
    First,
    Last,
    /// The timeout follows the optional keyword BLOCK, as in XREAD.
    Block,
}

/// Creates the spec of a command of the key-value store. Add its description with [`docs`](CommandInfo::docs).
pub(crate) const fn command(
    name: &'static str,
    arity: i32,
    flags: &'static [&'static str],
    keys: KeyPositions,
    pack: Pack,
) -> CommandInfo {
    CommandInfo { keys, pack, ..describe(name, arity, flags, "", "") }
}

/// Creates a command spec without keys and without an encoder. Builder methods can add both.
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
        // Pass only the command's name. The error would quote the other arguments, which may be passwords.
        pack: |args, _| Err(CommandError::unknown(args.get(..1).unwrap_or_default())),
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

/// Creates the spec of a HELP subcommand, such as `client|help`.
pub(crate) const fn help(name: &'static str) -> CommandInfo {
    describe(name, 2, &["loading", "stale"], "", "Prints this help.").needing(Needs::Help)
}

/// Constructors and builder methods for a command spec.
impl CommandInfo {
    /// Creates the spec of a custom command that may change data.
    ///
    /// `arity` is the number of arguments, including the command's name. A negative value `-n` means at least
    /// `n` arguments. `pack` validates and encodes the arguments: use
    /// [`app::pack_write`](crate::app::pack_write) unless you have a more compact encoding.
    pub const fn write(name: &'static str, arity: i32, pack: Pack) -> Self {
        Self { group: Group::Module, ..command(name, arity, WRITE, KeyPositions::NONE, pack) }
    }

    /// Creates the spec of a custom read-only command. The parameters are the same as for
    /// [`write`](Self::write).
    pub const fn read(name: &'static str, arity: i32, pack: Pack) -> Self {
        Self::write(name, arity, pack).with_flags(READ)
    }

    /// Declares which arguments are keys. Redis Cluster clients route by these keys, and ACL key patterns are
    /// checked against them.
    pub const fn with_keys(self, keys: KeyPositions) -> Self {
        Self { keys, ..self }
    }

    /// Declares how each key is located and accessed, for commands where [`with_keys`](Self::with_keys) is not
    /// precise enough. ACL key patterns and COMMAND GETKEYS then use these specifications.
    pub const fn with_key_specs(self, key_specs: &'static [KeySpec]) -> Self {
        Self { key_specs, ..self }
    }

    /// Sets the one-line description that COMMAND DOCS shows for this command.
    pub const fn with_summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    /// Sets the syntax of the arguments after the command's name. COMMAND DOCS reports it, and redis-cli shows
    /// it as a hint. The syntax is only documentation, and is not used to validate calls.
    ///
    /// An upper-case word is a literal keyword. Any other word is a string argument, unless a type follows
    /// after a colon: `key`, `int`, `float`, `time` or `pattern`. The word `key` alone is a key. `[…]` is
    /// optional, `(…)` groups, `|` separates alternatives, and `...` repeats. For example:
    /// `key [NX|XX] [EX seconds:int] (field value)...`.
    pub const fn with_arguments(self, syntax: &'static str) -> Self {
        Self { syntax, ..self }
    }

    /// Sets the feature [level](crate::replica::StateMachine::LEVEL) that the command requires. The command is
    /// refused until the cluster has been upgraded to that level, because earlier builds do not know it.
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

    /// Marks the command as blocking. `at` is the position of its timeout argument.
    pub(crate) const fn blocking(self, at: TimeoutAt) -> Self {
        self.needing(Needs::Waiting(at)).also_in(Categories::of("blocking"))
    }

    pub(crate) const fn needing(self, needs: Needs) -> Self {
        Self { needs, ..self }
    }
}

/// Methods that query a command spec and encode commands with it.
impl CommandInfo {
    /// Validates `args`, which start with the command's name, and encodes the command.
    ///
    /// Every command is encoded by this function, regardless of its sender. The buffer `space` is reused
    /// between calls, so that many small commands share one allocation.
    pub(crate) fn encode(&self, args: &[Bytes], space: &mut BytesMut) -> Result<Call, CommandError> {
        if self.takes(args.len()) { (self.pack)(args, space) } else { Err(CommandError::Arity(self.name)) }
    }

    /// Returns the feature level to which a cluster must be upgraded before the command may be used.
    pub const fn level(&self) -> u64 {
        self.level
    }

    pub(crate) const fn check_level(&self, level: u64) -> Result<(), CommandError> {
        if self.level > level { Err(CommandError::TooNew(self.name)) } else { Ok(()) }
    }

    /// Returns whether the command accepts `args` arguments, counting its name.
    pub fn takes(&self, args: usize) -> bool {
        let count = self.arity.unsigned_abs() as usize;
        if self.arity < 0 { args >= count } else { args == count }
    }

    /// Splits the name into command and subcommand. For example, `client|list` gives
    /// `("client", Some("list"))`.
    pub(crate) fn names(&self) -> (&'static str, Option<&'static str>) {
        // Do not split the name of a custom service's command. Such a name may contain `|`, and services have
        // no subcommands.
        let split = self.name.split_once('|').filter(|_| self.group != Group::Module);
        split.map_or((self.name, None), |(container, own)| (container, Some(own)))
    }

    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag.name())
    }

    /// Returns the command's ACL categories. Most of them are derived from its flags, as in Redis.
    pub(crate) fn categories(&self) -> Categories {
        let mut all =
            self.categories.and(if self.has(Flag::Fast) { Categories::FAST } else { Categories::SLOW });
        // Commands such as EVAL and ONCE get neither `@read` nor `@write`. They only wrap other commands, whose
        // permissions are checked separately.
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

    /// Returns whether the command always has exactly one key, as its first argument, and no pub/sub channels.
    pub(crate) fn has_one_key(&self) -> bool {
        self.keys == KeyPositions::ONE && self.key_specs.len() < 2 && self.channels.is_none()
    }

    /// Returns the keys in `args`, each with the way in which the command accesses it.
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
