//! The commands of a server: those of its state machine, and those that every server has.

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
    /// What the nodes replicate.
    type Machine: StateMachine;

    /// The commands for clients.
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
    /// The commands for the runner of scripts, sorted by name. Only the key-value store has any.
    scripts: &'static [CommandInfo],
    /// Only the key-value store has more than one.
    pub(super) databases: usize,
    pub(super) joining: Option<&'static Joining>,
    pub(super) transactions: Option<&'static Transactions>,
}

#[derive(Debug, Clone, Copy)]
enum Rows {
    /// In the order of their names, which are in lower case.
    Sorted(&'static [CommandInfo]),
    Any(&'static [CommandInfo]),
    Each {
        len: usize,
        spec: fn(usize) -> Option<&'static CommandInfo>,
    },
}

/// Sends consecutive short commands as one.
#[derive(Debug)]
pub(super) struct Joining {
    /// Whether an encoded command may be joined with others.
    pub(super) may_join: fn(&[u8]) -> bool,
    /// Joins reads into a read, or with `true` any commands into a write.
    pub(super) join: fn(&[Bytes], bool, &mut BytesMut) -> Bytes,
    /// The commands of a joined write.
    pub(super) split: fn(&[u8]) -> Option<Vec<Bytes>>,
    /// Joined reads without the first ones, which are answered already.
    pub(super) unanswered: fn(&[u8], usize) -> Option<Bytes>,
}

/// Joins commands, which run if all watched keys still have their versions.
type Join = fn(&[(Bytes, u64)], &[Call]) -> Call;

/// Runs several commands as one, all or none.
#[derive(Debug)]
pub(super) struct Transactions {
    pub(super) join: Join,
    /// Asks for the versions of keys.
    pub(super) versions: fn(&[Bytes]) -> Result<Call, CommandError>,
}

impl Commands {
    /// Those of the key-value store.
    pub const KEY_VALUE: Self = Self {
        specs: Rows::Sorted(kv::COMMANDS),
        scripts: RUNNER_COMMANDS,
        databases: Prefix::DATABASES,
        joining: Some(&Joining {
            may_join: kv::may_join,
            join: kv::join,
            split: kv::pipelined,
            unanswered: kv::unanswered,
        }),
        transactions: Some(&Transactions { join: kv::transaction, versions: kv::versions }),
    };

    /// These commands, in any order.
    ///
    /// # Panics
    ///
    /// Two rows have the same name, or one has that of a command that every server has, such as `INFO`.
    /// In a constant this is an error of the compiler.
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

    /// `len` commands, each found by its position. Their names were checked.
    pub(crate) const fn each(len: usize, spec: fn(usize) -> Option<&'static CommandInfo>) -> Self {
        Self {
            specs: Rows::Each { len, spec },
            scripts: &[],
            databases: 1,
            joining: None,
            transactions: None,
        }
    }

    /// The number of commands.
    pub fn len(&self) -> usize {
        match self.specs {
            Rows::Sorted(specs) | Rows::Any(specs) => specs.len(),
            Rows::Each { len, .. } => len,
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All commands.
    pub fn iter(&self) -> impl Iterator<Item = &'static CommandInfo> + use<> {
        let all = *self;
        (0..all.len()).filter_map(move |at| all.get(at))
    }

    /// Finds a command by its name, in any case.
    pub fn find(&self, name: &[u8]) -> Option<&'static CommandInfo> {
        self.get(self.position(name)?)
    }

    /// The command at this position.
    fn get(&self, at: usize) -> Option<&'static CommandInfo> {
        match self.specs {
            Rows::Sorted(specs) | Rows::Any(specs) => specs.get(at),
            Rows::Each { spec, .. } => spec(at),
        }
    }

    /// Where a command stands.
    fn position(&self, name: &[u8]) -> Option<usize> {
        match self.specs {
            Rows::Sorted(specs) => position_by_name(specs, name, |info| info.name),
            Rows::Any(_) | Rows::Each { .. } => {
                self.iter().position(|info| info.name.as_bytes().eq_ignore_ascii_case(name))
            }
        }
    }

    /// Checks a command as a client would send it, and encodes it. `draw` is asked for a random number if
    /// the command has to choose something. For the key-value store, see [`kv::parse`].
    ///
    /// # Errors
    ///
    /// There is no such command, or it does not accept these arguments.
    pub fn parse(&self, arguments: &[Bytes], draw: impl FnOnce() -> u64) -> Result<Call, CommandError> {
        self.parse_by(arguments, draw, |info| info.encode_oldest(arguments))
    }

    /// Like [`parse`](Self::parse), for a cluster at this [level](StateMachine::LEVEL). FLUSHALL and COPY with
    /// DB have another encoding from level 1 on.
    ///
    /// # Errors
    ///
    /// As `parse`, or the command needs a higher level.
    pub fn parse_at(
        &self,
        level: u64,
        arguments: &[Bytes],
        draw: impl FnOnce() -> u64,
    ) -> Result<Call, CommandError> {
        self.parse_by(arguments, draw, |info| info.encode(arguments, level, &mut BytesMut::new()))
    }

    /// Whether the command with this name may have another encoding at level 0 than at higher ones.
    pub fn has_old_encoding(&self, name: &[u8]) -> bool {
        self.find(name).is_some_and(|info| info.old_pack.is_some())
    }

    fn parse_by(
        &self,
        arguments: &[Bytes],
        draw: impl FnOnce() -> u64,
        encode: impl FnOnce(&CommandInfo) -> Result<Call, CommandError>,
    ) -> Result<Call, CommandError> {
        let Some(CommandSpec::Data(info)) = self.resolve(arguments) else {
            return Err(CommandError::unknown(arguments));
        };
        let call = encode(info)?;
        Ok(if info.needs == Needs::RandomNumber { call.drawing(draw) } else { call })
    }
}

/// All rows of a server: the state machine's, then the runner's, then the gateway's own.
impl Commands {
    /// Finds a command by its name, in any case. MULTI and its relatives are found even without transactions,
    /// so that their error can say why.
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

    /// The row of each [`CommandId`], in their order.
    pub(super) fn specs(&self) -> impl Iterator<Item = CommandSpec> + use<> {
        self.iter()
            .chain(self.scripts)
            .map(CommandSpec::Data)
            .chain(SERVER_COMMANDS.iter().map(CommandSpec::Server))
    }

    /// The commands that clients can use, without subcommands.
    pub(super) fn offered(&self) -> impl Iterator<Item = CommandSpec> + use<> {
        let all = *self;
        self.specs().filter(move |spec| match spec {
            CommandSpec::Data(_) => true,
            CommandSpec::Server(command) => {
                all.supports(command) && all.find(command.info.name.as_bytes()).is_none()
            }
        })
    }

    /// The same, each followed by its subcommands.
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

    /// The database that the arguments of SELECT name.
    pub(super) fn database_in(&self, arguments: &[Bytes]) -> Result<Prefix, CommandError> {
        let prefix = Prefix::select(arguments)?;
        if usize::from(prefix.number()) < self.databases { Ok(prefix) } else { Err(CommandError::Database) }
    }

    pub(super) fn spec_of(&self, name: &[u8]) -> Option<CommandSpec> {
        self.spec(self.id_of(name)?)
    }

    /// The command or subcommand that `arguments` call. For an unknown subcommand it is the container.
    pub(super) fn resolve(&self, arguments: &[Bytes]) -> Option<CommandSpec> {
        let spec = self.spec_of(arguments.first()?)?;
        Some(arguments.get(1).and_then(|name| spec.subcommand(name)).unwrap_or(spec))
    }

    pub(crate) fn info_of(&self, arguments: &[Bytes]) -> Option<&'static CommandInfo> {
        self.resolve(arguments).map(CommandSpec::info)
    }

    /// The command within a ONCE, with its arguments.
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

/// The position of a command among [`Commands::specs`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CommandId(u16);

impl CommandId {
    pub(super) fn index(self) -> usize {
        self.0.into()
    }
}

/// A command or a subcommand.
#[derive(Debug, Clone, Copy)]
pub(super) enum CommandSpec {
    /// It is encoded, and sent to the node.
    Data(&'static CommandInfo),
    /// Its handler decides what happens.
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

    /// Finds a subcommand by its own name, in any case.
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

/// Whether a service must not have a command of this name.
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
