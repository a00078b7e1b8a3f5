//! What clients may send to a state machine: a table, and what the gateway can do with its commands
//! besides sending them.

use bytes::{Bytes, BytesMut};

use super::control::{CONTROLS, Control};
use crate::command::{Call, CommandError, CommandInfo, Needs, position_by_name};
use crate::kv::{self, KvStore};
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
    rows: Rows,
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
        row: fn(usize) -> Option<&'static CommandInfo>,
    },
}

/// Sends consecutive short commands as one.
#[derive(Debug)]
pub(super) struct Joining {
    /// Whether an encoded command may be joined with others.
    pub(super) may_join: fn(&[u8]) -> bool,
    /// Joins commands that are all writes, or all reads.
    pub(super) join: fn(&[Bytes], &mut BytesMut) -> Bytes,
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
        rows: Rows::Sorted(kv::COMMANDS),
        joining: Some(&Joining { may_join: kv::may_join, join: kv::pipeline, unanswered: kv::unanswered }),
        transactions: Some(&Transactions { join: kv::transaction, versions: kv::versions }),
    };

    /// These commands, in any order.
    ///
    /// # Panics
    ///
    /// Two rows have the same name, or one has that of a command that every server has, such as `INFO`.
    /// In a constant this is an error of the compiler.
    pub const fn new(rows: &'static [CommandInfo]) -> Self {
        let mut at = 0;
        while at < rows.len() {
            assert!(!is_reserved(rows[at].name), "every server has a command of this name");
            let mut other = 0;
            while other < at {
                assert!(!is_same(rows[at].name, rows[other].name), "two commands have the same name");
                other += 1;
            }
            at += 1;
        }
        Self { rows: Rows::Any(rows), joining: None, transactions: None }
    }

    /// `len` commands, each found by its position. Their names were checked.
    pub(crate) const fn each(len: usize, row: fn(usize) -> Option<&'static CommandInfo>) -> Self {
        Self { rows: Rows::Each { len, row }, joining: None, transactions: None }
    }

    /// The number of commands.
    pub fn len(&self) -> usize {
        match self.rows {
            Rows::Sorted(rows) | Rows::Any(rows) => rows.len(),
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

    /// Whether there are scripts and messages: only the key-value store has them.
    pub(super) fn has_scripts(&self) -> bool {
        self.transactions.is_some()
    }

    /// The control commands that a server with these commands has.
    pub(super) fn controls(&self) -> impl Iterator<Item = &'static Control> + use<> {
        let own = *self;
        let is_replaced =
            move |control: &Control| control.yields() && own.find(control.name.as_bytes()).is_some();
        CONTROLS
            .iter()
            .filter(move |it| (own.transactions.is_some() || !it.is_for_transactions()) && !is_replaced(it))
            .filter(move |it| own.has_scripts() || !it.needs_scripts())
    }

    /// The command at this position.
    pub(super) fn get(&self, at: usize) -> Option<&'static CommandInfo> {
        match self.rows {
            Rows::Sorted(rows) | Rows::Any(rows) => rows.get(at),
            Rows::Each { row, .. } => row(at),
        }
    }

    /// Where a command stands.
    pub(super) fn position(&self, name: &[u8]) -> Option<usize> {
        match self.rows {
            Rows::Sorted(rows) => position_by_name(rows, name, |info| info.name),
            Rows::Any(_) | Rows::Each { .. } => {
                self.iter().position(|info| info.name.as_bytes().eq_ignore_ascii_case(name))
            }
        }
    }

    /// Checks a command as a client would send it, and encodes it. `draw` is asked for a random number if
    /// the command has to choose something.
    ///
    /// # Errors
    ///
    /// There is no such command, or it does not accept these arguments.
    pub fn parse(&self, arguments: &[Bytes], draw: impl FnOnce() -> u64) -> Result<Call, CommandError> {
        let name = arguments.first().ok_or(CommandError::Empty)?;
        if let Some(control) = Control::find(name).filter(|_| self.has_scripts())
            && let Some(writes) = control.script_writes(arguments)
        {
            let pack = || kv::scripted::pack(arguments, writes, &mut BytesMut::new());
            return control.takes(arguments.len()).then(pack).ok_or(CommandError::Arity(control.name));
        }
        let info = self.find(name).ok_or_else(|| CommandError::unknown(arguments))?;
        let call = info.encode(arguments, u64::MAX, &mut BytesMut::new())?;
        Ok(if info.needs == Needs::RandomNumber { call.drawing(draw) } else { call })
    }
}

/// Whether every server has a command of this name. Names that later releases add must not be among
/// these, or programs that use them would not compile any more: there, the service's own command counts.
pub(crate) const fn is_reserved(name: &str) -> bool {
    let mut at = 0;
    while at < CONTROLS.len() {
        if is_same(CONTROLS[at].name, name) && !CONTROLS[at].yields() {
            return true;
        }
        at += 1;
    }
    false
}

/// Whether two names are the same but for their case.
pub(crate) const fn is_same(one: &str, other: &str) -> bool {
    let (one, other, mut at) = (one.as_bytes(), other.as_bytes(), 0);
    while at < one.len() && at < other.len() && one[at].eq_ignore_ascii_case(&other[at]) {
        at += 1;
    }
    at == one.len() && at == other.len()
}
