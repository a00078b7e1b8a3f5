//! The command table of a server, which finds the spec of a command by its name.
//!
//! The table combines the commands of the replicated state machine, those of the script runner, and the server
//! commands that every server has, such as `INFO`.

use alloc::vec::Vec;
use core::ops::Deref;

use bytes::{Bytes, BytesMut};

use super::server::{OF_MEMORY, RUNNER_COMMANDS, Requires, SERVER_COMMANDS, ServerCommand};
use crate::command::{Call, CommandError, CommandInfo, Needs, is_same, position_by_name};
use crate::kv::{self, KvStore, Prefix};
use crate::replica::StateMachine;

/// A state machine that a server can offer to clients.
///
/// Every [`App`](crate::app::App) is one, and so is [`KvStore`]. Implement it for a state machine of
/// your own to serve that as well.
pub trait Service: 'static {
    /// The state machine that the nodes replicate.
    type Machine: StateMachine;

    /// Returns the commands that clients can send to this service.
    fn commands() -> &'static Commands;
}

impl Service for KvStore {
    type Machine = Self;

    fn commands() -> &'static Commands {
        &Commands::KEY_VALUE
    }
}

/// The commands that clients may send to one kind of state machine. The gateway adds its own, such as
/// `INFO` and `CLUSTER`.
#[derive(Debug, Clone, Copy)]
pub struct Commands {
    specs: Rows,
    /// The commands that the script runner handles, sorted by name. Empty except for the key-value store.
    scripts: &'static [CommandInfo],
    /// The number of databases that SELECT accepts. Only the key-value store has more than one.
    pub(super) databases: usize,
    pub(super) joining: Option<&'static Joining>,
    pub(super) transactions: Option<&'static Transactions>,
}

#[derive(Debug, Clone, Copy)]
enum Rows {
    /// Specs sorted by their lower-case names, which allows a faster lookup.
    Sorted(&'static [CommandInfo]),
    Any(&'static [CommandInfo]),
    Each {
        len: usize,
        spec: fn(usize) -> Option<&'static CommandInfo>,
    },
}

/// The functions with which a service joins consecutive short commands into one request.
#[derive(Debug)]
pub(super) struct Joining {
    /// Whether an encoded command may be joined with others, at the given feature level.
    pub(super) may_join: fn(&[u8], u64) -> bool,
    /// Joins commands into one request. If the flag is `true`, the result is a write and may contain any
    /// commands. Otherwise all commands are reads, and so is the result.
    pub(super) join: fn(&[Bytes], bool, &mut BytesMut) -> Bytes,
    /// Splits a joined write back into its commands.
    pub(super) split: fn(&[u8]) -> Option<Vec<Bytes>>,
    /// Removes the given number of commands, which are already answered, from the start of a joined read.
    pub(super) unanswered: fn(&[u8], usize) -> Option<Bytes>,
}

/// A function that joins commands into a transaction, which runs only if all watched keys still have the given
/// versions.
type Join = fn(&[(Bytes, u64)], &[Call]) -> Call;

/// The functions with which a service supports MULTI, EXEC and WATCH.
#[derive(Debug)]
pub(super) struct Transactions {
    pub(super) join: Join,
    /// Builds the query with which WATCH fetches the current versions of keys.
    pub(super) versions: fn(&[Bytes]) -> Result<Call, CommandError>,
}

impl Commands {
    /// The commands of the key-value store.
    pub const KEY_VALUE: Self = Self {
        specs: Rows::Sorted(kv::COMMANDS),
        scripts: RUNNER_COMMANDS,
        databases: Prefix::DATABASES,
        joining: Some(&Joining {
            may_join: kv::may_join_at,
            join: kv::join,
            split: kv::pipelined,
            unanswered: kv::unanswered,
        }),
        transactions: Some(&Transactions { join: kv::transaction, versions: kv::versions }),
    };

    /// Creates a command table from `specs`, which may be in any order.
    ///
    /// # Panics
    ///
    /// Panics if two specs have the same name, or if a spec has the name of a command that every server has,
    /// such as `INFO`. In a constant, this is a compile-time error.
    pub const fn new(specs: &'static [CommandInfo]) -> Self {
        let mut at = 0;
        while at < specs.len() {
            assert!(!is_reserved(specs[at].name), "every server has a command of this name");
            let mut other = 0;
            while other < at {
                assert!(!is_same(specs[at].name, specs[other].name), "two commands have the same name");
                other += 1;
            }
            at += 1;
        }
        Self { specs: Rows::Any(specs), scripts: &[], databases: 1, joining: None, transactions: None }
    }

    /// Creates a table of `len` commands, where `spec(i)` returns the command at index `i`. The caller must
    /// have checked the names for duplicates and reserved names.
    pub(crate) const fn each(len: usize, spec: fn(usize) -> Option<&'static CommandInfo>) -> Self {
        Self {
            specs: Rows::Each { len, spec },
            scripts: &[],
            databases: 1,
            joining: None,
            transactions: None,
        }
    }

    /// Returns the number of commands.
    pub fn len(&self) -> usize {
        match self.specs {
            Rows::Sorted(specs) | Rows::Any(specs) => specs.len(),
            Rows::Each { len, .. } => len,
        }
    }

    /// Returns whether the table has no commands.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns an iterator over all commands.
    pub fn iter(&self) -> impl Iterator<Item = &'static CommandInfo> + use<> {
        let all = *self;
        (0..all.len()).filter_map(move |at| all.get(at))
    }

    /// Finds a command by its name, ignoring case.
    pub fn find(&self, name: &[u8]) -> Option<&'static CommandInfo> {
        self.get(self.position(name)?)
    }

    /// Returns the command at index `at`.
    fn get(&self, at: usize) -> Option<&'static CommandInfo> {
        match self.specs {
            Rows::Sorted(specs) | Rows::Any(specs) => specs.get(at),
            Rows::Each { spec, .. } => spec(at),
        }
    }

    /// Returns the index of the command called `name`, ignoring case.
    fn position(&self, name: &[u8]) -> Option<usize> {
        match self.specs {
            Rows::Sorted(specs) => position_by_name(specs, name, |info| info.name),
            Rows::Any(_) | Rows::Each { .. } => {
                self.iter().position(|info| info.name.as_bytes().eq_ignore_ascii_case(name))
            }
        }
    }

    /// Validates and encodes a command, given its name and arguments as a client would send them. `draw` is
    /// called for a random number if the command makes a random choice. For the key-value store, see
    /// [`kv::parse`].
    ///
    /// # Errors
    ///
    /// Returns an error if the command is unknown or does not accept these arguments.
    pub fn parse(&self, arguments: &[Bytes], draw: impl FnOnce() -> u64) -> Result<Call, CommandError> {
        let Some(CommandSpec::Data(info)) = self.resolve(arguments) else {
            return Err(CommandError::unknown(arguments));
        };
        let call = info.encode(arguments, &mut BytesMut::new())?;
        Ok(if info.needs == Needs::RandomNumber { call.drawing(draw) } else { call })
    }
}

/// Lookups across all commands of a server. They are numbered in this order: the state machine's commands, the
/// script runner's commands, and the gateway's server commands.
impl Commands {
    /// Returns the id of the command `name`, ignoring case. Transaction commands such as MULTI are found even
    /// if the service has no transactions, so that their error can explain this.
    pub(super) fn id_of(&self, name: &[u8]) -> Option<CommandId> {
        let runner = || Some(self.len() + position_by_name(self.scripts, name, |info| info.name)?);
        let server = || {
            let at = position_by_name(SERVER_COMMANDS, name, |command| command.info.name)?;
            let is_known = self.has_scripts() || SERVER_COMMANDS[at].requires != Requires::Scripts;
            is_known.then_some(self.len() + self.scripts.len() + at)
        };
        self.position(name)
            .or_else(runner)
            .or_else(server)
            .and_then(|at| u16::try_from(at).ok())
            .map(CommandId)
    }

    #[inline]
    pub(super) fn spec(&self, id: CommandId) -> Option<CommandSpec> {
        let rest = || {
            let at = id.index().checked_sub(self.len())?;
            let server = || SERVER_COMMANDS.get(at - self.scripts.len()).map(CommandSpec::Server);
            self.scripts.get(at).map(CommandSpec::Data).or_else(server)
        };
        self.get(id.index()).map(CommandSpec::Data).or_else(rest)
    }

    /// Returns the specs of all commands, in the order of their [`CommandId`].
    pub(super) fn specs(&self) -> impl Iterator<Item = CommandSpec> + use<> {
        self.iter()
            .chain(self.scripts)
            .map(CommandSpec::Data)
            .chain(SERVER_COMMANDS.iter().map(CommandSpec::Server))
    }

    /// Returns the commands that clients of this service can use, not including subcommands.
    pub(super) fn offered(&self) -> impl Iterator<Item = CommandSpec> + use<> {
        let all = *self;
        self.specs().filter(move |spec| match spec {
            CommandSpec::Data(_) => true,
            CommandSpec::Server(command) => {
                all.supports(command) && all.find(command.info.name.as_bytes()).is_none()
            }
        })
    }

    /// Returns the commands that clients of this service can use, each followed by its subcommands.
    pub(super) fn offered_with_subcommands(&self) -> impl Iterator<Item = CommandSpec> + use<> {
        self.offered().flat_map(|spec| [spec].into_iter().chain(spec.subcommands()))
    }

    pub(super) fn supports(&self, command: &ServerCommand) -> bool {
        match command.requires {
            Requires::Nothing => true,
            Requires::Transactions => self.transactions.is_some(),
            Requires::Scripts => self.has_scripts(),
        }
    }

    pub(super) fn has_scripts(&self) -> bool {
        !self.scripts.is_empty()
    }

    /// Parses the arguments of SELECT, and checks that the service has that database.
    pub(super) fn database_in(&self, arguments: &[Bytes]) -> Result<Prefix, CommandError> {
        let prefix = Prefix::select(arguments)?;
        if usize::from(prefix.number()) < self.databases { Ok(prefix) } else { Err(CommandError::Database) }
    }

    pub(super) fn spec_of(&self, name: &[u8]) -> Option<CommandSpec> {
        self.spec(self.id_of(name)?)
    }

    /// Returns the spec of the command or subcommand that `arguments` invoke. For an unknown subcommand,
    /// returns the container command, such as `CLIENT`.
    pub(super) fn resolve(&self, arguments: &[Bytes]) -> Option<CommandSpec> {
        let spec = self.spec_of(arguments.first()?)?;
        Some(arguments.get(1).and_then(|name| spec.subcommand(name)).unwrap_or(spec))
    }

    pub(crate) fn info_of(&self, arguments: &[Bytes]) -> Option<&'static CommandInfo> {
        self.resolve(arguments).map(CommandSpec::info)
    }

    /// Returns the spec and arguments of the command wrapped in `ONCE session seq ack command…`, or `None` if
    /// `spec` wraps no known command.
    #[inline]
    pub(super) fn carried<'a>(
        &self,
        spec: CommandSpec,
        arguments: &'a [Bytes],
    ) -> Option<(CommandSpec, &'a [Bytes])> {
        let inner = arguments.get(spec.server()?.carries_at?..)?;
        Some((self.resolve(inner)?, inner))
    }
}

/// The index of a command in [`Commands::specs`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CommandId(u16);

impl CommandId {
    pub(super) fn index(self) -> usize {
        self.0.into()
    }
}

/// The spec of a command or a subcommand.
#[derive(Debug, Clone, Copy)]
pub(super) enum CommandSpec {
    /// A data command, which is encoded and sent to the node.
    Data(&'static CommandInfo),
    /// A server command, which a handler function in the gateway runs.
    Server(&'static ServerCommand),
}

impl CommandSpec {
    #[inline]
    pub(super) fn info(self) -> &'static CommandInfo {
        match self {
            Self::Data(info) => info,
            Self::Server(command) => &command.info,
        }
    }

    #[inline]
    pub(super) fn server(self) -> Option<&'static ServerCommand> {
        match self {
            Self::Data(_) => None,
            Self::Server(command) => Some(command),
        }
    }

    #[inline]
    pub(super) fn is_container(self) -> bool {
        match self {
            Self::Data(info) => !info.subcommands.is_empty(),
            Self::Server(command) => !command.subcommands.is_empty(),
        }
    }

    pub(super) fn subcommands(self) -> impl Iterator<Item = Self> {
        let of_server = match self {
            Self::Server(command) => command.subcommands,
            Self::Data(info) if self.is_container() && info.name == "memory" => OF_MEMORY,
            Self::Data(_) => &[],
        };
        self.info().subcommands.iter().map(Self::Data).chain(of_server.iter().map(Self::Server))
    }

    /// Finds a subcommand by its own name (`list` for `CLIENT LIST`), ignoring case.
    pub(super) fn subcommand(self, name: &[u8]) -> Option<Self> {
        self.subcommands()
            .find(|spec| spec.names().1.is_some_and(|own| name.eq_ignore_ascii_case(own.as_bytes())))
    }
}

impl Deref for CommandSpec {
    type Target = CommandInfo;

    #[inline]
    fn deref(&self) -> &CommandInfo {
        self.info()
    }
}

/// Returns whether `name` is reserved for a server command, so that a service cannot define a command with this
/// name.
pub(crate) const fn is_reserved(name: &str) -> bool {
    let mut at = 0;
    while at < SERVER_COMMANDS.len() {
        if SERVER_COMMANDS[at].is_reserved && is_same(SERVER_COMMANDS[at].info.name, name) {
            return true;
        }
        at += 1;
    }
    false
}
