//! What clients request: commands, and how MULTI, EXEC and WATCH become entries of the log.
//!
//! Only [`request`] knows how a transaction reaches the log.

use std::fmt::{self, Debug};

use bytes::Bytes;

use super::command::{Command, unfit};
use super::keys::Keys;
use super::replies::{array_head_len, encoded_len, error};
use crate::codec::resp::Value;
use crate::kv::{Call, MAX_REPLY, Versions, parse, transaction, versions};
use crate::raft::LogIndex;
use crate::replica::Request;

const DONE_AND_TOO_LONG: &str = "ERR the command ran, and its reply exceeds maximum allowed size";

/// The version of a watched key that the client did not read. No entry has this index.
pub const UNSEEN: LogIndex = LogIndex::MAX;

/// An operation of the key-value store.
#[derive(Clone, PartialEq, Eq)]
pub enum KvOp {
    /// A command's words.
    Command(Vec<Bytes>),
    /// Reads the versions of keys, which WATCH keeps until EXEC. A version is the index of the
    /// entry that changed the key last, or 0 if the key does not exist.
    Versions(Vec<Bytes>),
    /// WATCH on a connection, which keeps the versions itself and answers OK. The versions are
    /// known from the entry of the following EXEC. Until then, and for ever if there is none,
    /// nothing is checked.
    Watch(Vec<Bytes>),
    /// EXEC: all of its commands take effect at the same position of the log, or none does.
    Transaction {
        /// Keys and the versions that they must still have: [`UNSEEN`] while only the connection knows which.
        watched: Vec<(Bytes, LogIndex)>,
        /// The words of each command that was queued.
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
    /// The words, if this is a single command.
    pub fn words(&self) -> Option<&[Bytes]> {
        if let Self::Command(argv) = self { Some(argv) } else { None }
    }

    /// Whether it leaves every state as it is. Words that mean nothing do.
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

/// What is asked of the cluster.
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

/// EXEC's error where a command could not be queued: its name or the number of its arguments is wrong.
pub(super) fn refusal(commands: &[Vec<Bytes>]) -> Option<Value> {
    let is_unfit = commands.iter().any(|argv| unfit(argv).is_some());
    is_unfit.then(|| error("EXECABORT Transaction discarded because of previous errors."))
}

/// The same versions with 0 for each missing key.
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

    /// One after the other; a command that fails has its error among the replies, as has one whose reply is too long with
    /// those before it. That of SCAN and of RANDOMKEY counts with all keys that it may have: simulated ones are few.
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

    /// Does a command and answers it, or says what is wrong with its words.
    pub(super) fn say(&mut self, argv: &[Bytes]) -> Value {
        match Command::of(argv) {
            Ok(command) => self.run(&command),
            Err(text) => Value::Error(text),
        }
    }
}
