//! The operations of the key-value model, which are single commands, WATCH and transactions, and their
//! translation into requests to the cluster.
//!
//! Only [`request`] knows how a transaction is encoded in the log.

use std::fmt::{self, Debug};

use bytes::Bytes;

use super::command::{Command, unfit};
use super::keys::Keys;
use super::replies::{array_head_len, encoded_len, error};
use crate::kv::{Call, MAX_REPLY, Versions, parse, transaction, versions};
use crate::raft::LogIndex;
use crate::redis::resp::Value;
use crate::replica::Request;

const DONE_AND_TOO_LONG: &str = "ERR the command ran, and its reply exceeds maximum allowed size";

/// A placeholder for the version of a watched key when the client has not seen the real version. No log entry
/// has this index.
pub const UNSEEN: LogIndex = LogIndex::MAX;

/// An operation of the key-value store.
#[derive(Clone, PartialEq, Eq)]
pub enum KvOp {
    /// A single command: its name and arguments.
    Command(Vec<Bytes>),
    /// Reads the versions of keys, which WATCH keeps until EXEC. A version is the index of the log entry that
    /// last modified the key, or 0 if the key does not exist.
    Versions(Vec<Bytes>),
    /// WATCH sent over a connection. The connection stores the key versions and replies only OK. The checker
    /// learns the versions from the log entry of the following EXEC, and cannot check them if there is no such
    /// entry.
    Watch(Vec<Bytes>),
    /// EXEC: either all queued commands take effect at the same log position, or none does.
    Transaction {
        /// The watched keys, and the versions that they must still have. A version is [`UNSEEN`] while only the
        /// server side of the connection knows it.
        watched: Vec<(Bytes, LogIndex)>,
        /// The name and arguments of each queued command.
        commands: Vec<Vec<Bytes>>,
    },
}

impl Debug for KvOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(argv) => argv.fmt(f),
            Self::Versions(keys) => write!(f, "versions of {keys:?}"),
            Self::Watch(keys) => write!(f, "WATCH {keys:?}"),
            Self::Transaction { watched, commands } => write!(f, "EXEC {commands:?}, watching {watched:?}"),
        }
    }
}

impl From<Vec<Bytes>> for KvOp {
    fn from(argv: Vec<Bytes>) -> Self {
        Self::Command(argv)
    }
}

impl KvOp {
    /// Returns the command's name and arguments, or `None` if the operation is not a single command.
    pub fn words(&self) -> Option<&[Bytes]> {
        if let Self::Command(argv) = self { Some(argv) } else { None }
    }

    /// Returns whether the operation is read-only. An invalid command counts as read-only, since it changes
    /// nothing.
    pub(super) fn is_read(&self) -> bool {
        match self {
            Self::Command(argv) => is_read(argv),
            Self::Versions(_) | Self::Watch(_) => true,
            Self::Transaction { commands, .. } => {
                refusal(commands).is_some() || commands.iter().all(|argv| is_read(argv))
            }
        }
    }
}

fn is_read(argv: &[Bytes]) -> bool {
    Command::of(argv).map_or(true, |command| command.is_read())
}

/// Returns the request that is sent to the cluster for `op`, or `None` if `op` is rejected without a request.
pub(super) fn request(op: &KvOp) -> Option<Request> {
    let call = match op {
        KvOp::Command(argv) => parse(argv),
        KvOp::Versions(keys) | KvOp::Watch(keys) => versions(keys),
        KvOp::Transaction { commands, .. } if refusal(commands).is_some() => return None,
        KvOp::Transaction { watched, commands } => {
            let calls: Result<Vec<Call>, _> = commands.iter().map(|argv| parse(argv)).collect();
            calls.map(|calls| transaction(watched, &calls))
        }
    };
    match call {
        Ok(Call::Write(command)) => Some(Request::Write(command)),
        Ok(Call::Read(query)) => Some(Request::Read(query)),
        Err(_) => None,
    }
}

/// Returns the EXECABORT error if any of `commands` could not be queued, because of an unknown name or a wrong
/// number of arguments.
pub(super) fn refusal(commands: &[Vec<Bytes>]) -> Option<Value> {
    let is_unfit = commands.iter().any(|argv| unfit(argv).is_some());
    is_unfit.then(|| error("EXECABORT Transaction discarded because of previous errors."))
}

/// Converts key versions to their form before feature level 2, in which every missing key has version 0.
pub(super) fn before_level_2(versions: &Value) -> Value {
    match versions {
        Value::Array(all) => Value::Array(all.iter().map(before_level_2).collect()),
        Value::Integer(version) if Versions::missing_since(*version as u64).is_some() => Value::Integer(0),
        other => other.clone(),
    }
}

impl Keys<'_> {
    pub(super) fn versions(&self, keys: &[Bytes], missing: u64) -> Value {
        let version = |key: &Bytes| Value::Integer(self.entry(key).map_or(missing, |it| it.version) as i64);
        Value::Array(keys.iter().map(version).collect())
    }

    /// Executes a transaction: replies null if a watched key has changed, and otherwise runs the commands in
    /// order.
    ///
    /// A failing command contributes its error to the array of replies. So does a command whose reply would
    /// make the array exceed `MAX_REPLY`. For that limit, SCAN and RANDOMKEY count with all keys that they
    /// might return, which is harmless because simulations have few keys.
    pub(super) fn exec(&mut self, watched: &[(Bytes, LogIndex)], commands: &[Vec<Bytes>]) -> Value {
        if let Some(refusal) = refusal(commands) {
            return refusal;
        }
        let has_changed = |(key, version): &(Bytes, LogIndex)| match Versions::missing_since(*version) {
            Some(since) => self.has(key) || self.written.get(key).is_some_and(|index| *index > since),
            None => self.version(key) != *version,
        };
        if watched.iter().any(has_changed) {
            return Value::Null;
        }
        let mut len = array_head_len(commands.len());
        let reply = |argv: &Vec<Bytes>| {
            let said = self.say(argv);
            let is_too_long = len + encoded_len(&said) > MAX_REPLY;
            let reply = if is_too_long { error(DONE_AND_TOO_LONG) } else { said };
            len += encoded_len(&reply);
            reply
        };
        Value::Array(commands.iter().map(reply).collect())
    }

    /// Parses and executes one command. Returns its reply, or the error for invalid arguments.
    pub(super) fn say(&mut self, argv: &[Bytes]) -> Value {
        match Command::of(argv) {
            Ok(command) => self.run(&command),
            Err(text) => Value::Error(text),
        }
    }
}
