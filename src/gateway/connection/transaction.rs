//! MULTI, EXEC, DISCARD, WATCH and UNWATCH: collects commands and sends them as one request.
//!
//! EXEC becomes one entry of the log, or one query if none of its commands writes. Control commands
//! may stand between them. They are answered here, and their replies are inserted when the node's
//! reply arrives.
//!
//! WATCH asks the node for the versions of its keys, and EXEC sends them along. So the node does
//! not have to know who watches which keys. No command of the connection runs between WATCH and its
//! answer. While keys are watched, reads are linearizable even after READONLY, so that the client
//! never reads a state older than the watched one.
//!
//! `ONCE session seq ack EXEC` runs the transaction exactly once, however often it is sent.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::acl::User;
use super::command::{Command, Data};
use super::commands::Commands;
use super::control::Control;
use super::reply::{self, Reply};
use super::then::Then;
use super::{Connection, Kind, Look, Protocol, Step, cluster, help};
use crate::codec::resp::{Value, parse_integer, reply_length, write};
use crate::command::Call;
use crate::replica::{Outcome, Request};

/// The most commands of a transaction. It runs as one entry, and all others wait for it.
const MAX_COMMANDS: usize = 16 << 10;

/// After this many bytes of replies to control commands, EXEC answers no more of them. A few bytes
/// can ask for half a megabyte, and all other clients wait meanwhile.
const MAX_TOLD: usize = 1 << 20;

/// The most keys that a connection can watch.
const MAX_WATCHED: usize = 1 << 10;

/// The commands since MULTI.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    queued: Vec<Queued>,
    /// Bytes of the commands.
    bytes: usize,
    /// Whether a command could not be queued. EXEC then fails.
    failed: bool,
    /// The user at MULTI, and the commands as RESP: they are judged again if users change before EXEC.
    user: Option<Arc<User>>,
    words: Vec<u8>,
}

/// A command that waits for EXEC.
#[derive(Debug)]
enum Queued {
    /// A command for the node, with the hash slot of its first key.
    Call(Call, u16),
    /// A control command, which is answered here.
    Control(&'static Control, Vec<Bytes>),
    /// A reply that is known already: mostly an error that Redis reports only when the command
    /// runs.
    Answer(Reply),
}

/// The parts of the reply to EXEC, and the protocol version for it.
#[derive(Debug)]
pub(super) struct Assembly {
    /// `None` stands for a reply of the node.
    parts: Vec<Option<Reply>>,
    protocol: Protocol,
}

/// The numbers of a ONCE that contains EXEC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OnceNumbers {
    pub(super) session: u64,
    pub(super) seq: u64,
    pub(super) ack: u64,
}

impl Transaction {
    /// The number of queued commands.
    pub(super) fn len(&self) -> usize {
        self.queued.len()
    }

    /// Queues a command of `bytes` bytes, unless all queued ones together would exceed `most`.
    fn push(&mut self, queued: Queued, bytes: usize, most: usize) -> Result<(), Reply> {
        let together = self.bytes.saturating_add(bytes);
        if self.queued.len() >= MAX_COMMANDS || together > most {
            return Err(too_long(most));
        }
        if self.len() != 2 || !planted!("multi-forgets-a-command") {
            self.queued.push(queued);
        }
        self.bytes = together;
        Ok(())
    }
}

impl Queued {
    fn of_control(control: &'static Control, arguments: &[Bytes]) -> Result<Self, Reply> {
        if let Some(subcommand) = other_subcommand(control, arguments) {
            return Err(help::other_subcommand(&control.name.to_uppercase(), subcommand));
        }
        if !control.may_be_queued(arguments) {
            return Err(not_allowed());
        }
        // A copy: it may wait for long, and shares the bytes of the whole input otherwise.
        let arguments = arguments.iter().map(|argument| Bytes::copy_from_slice(argument)).collect();
        Ok(Self::Control(control, arguments))
    }

    /// `redirect` is the address of the leader, if clients are redirected to it.
    fn of_data(data: Data, reads_local: bool, redirect: Option<String>) -> Result<Self, Reply> {
        let call = match data.request {
            Request::Write(command) => Ok(Call::Write(command)),
            Request::Read(query) | Request::ReadLocal(query) => Ok(Call::Read(query)),
            _ => Err(not_allowed()),
        };
        let is_here = reads_local && matches!(call, Ok(Call::Read(_)));
        match redirect.filter(|_| !is_here) {
            Some(address) => Err(reply::moved(data.slot, &address)),
            None => call.map(|call| Self::Call(call, data.slot)),
        }
    }
}

impl Assembly {
    /// Builds the reply to EXEC from the node's reply.
    fn assemble(self, node: &Bytes) -> Reply {
        match node.first() {
            // A watched key has changed. Redis's older protocol has a null for arrays, and sends it here alone.
            Some(b'_') if self.protocol == Protocol::Resp2 => {
                Reply::of(|out| out.extend_from_slice(b"*-1\r\n"))
            }
            Some(b'*') if self.parts.iter().any(Option::is_some) => self.interleave(node),
            _ => Reply::Canonical(node.clone()),
        }
    }

    fn interleave(&self, node: &[u8]) -> Reply {
        let head = node.iter().position(|byte| *byte == b'\n').map_or(node.len(), |at| at + 1);
        let mut rest = node.get(head..).unwrap_or_default();
        Reply::of(|out| {
            write::array(out, self.parts.len());
            for part in &self.parts {
                match part {
                    Some(reply) => reply.render(Protocol::Resp3, out),
                    None => {
                        let Some((first, after)) = split_reply(rest) else {
                            write::error(
                                out,
                                "ERR the transaction ran, and the reply to it has too few parts",
                            );
                            continue;
                        };
                        out.extend_from_slice(first);
                        rest = after;
                    }
                }
            }
        })
    }
}

/// Splits off the first reply. `None` if there is none.
fn split_reply(replies: &[u8]) -> Option<(&[u8], &[u8])> {
    replies.split_at_checked(reply_length(replies).ok()??)
}

impl Connection {
    pub(super) fn multi(&mut self) -> Reply {
        if self.transaction.is_some() {
            return Reply::error("ERR MULTI calls can not be nested");
        }
        self.transaction = Some(Transaction { user: self.login.user().cloned(), ..Transaction::default() });
        Reply::ok()
    }

    pub(super) fn discard(&mut self) -> Reply {
        if self.transaction.is_none() {
            return Reply::error("ERR DISCARD without MULTI");
        }
        if planted!("discard-keeps-watching") {
            self.transaction = None;
            return Reply::ok();
        }
        self.forget_transaction();
        Reply::ok()
    }

    pub(super) fn unwatch(&mut self) -> Reply {
        self.watched = BTreeMap::new();
        Reply::ok()
    }

    pub(super) fn forget_transaction(&mut self) {
        self.transaction = None;
        self.watched = BTreeMap::new();
    }

    /// Makes EXEC fail, because a command was not queued.
    pub(super) fn fail_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.failed = true;
        }
    }

    /// Discards the transaction of an EXEC that is refused with `error`.
    pub(super) fn abort_transaction(&mut self, error: &str) -> Reply {
        self.forget_transaction();
        Reply::error(&alloc::format!(
            "EXECABORT Transaction discarded because of: {}",
            error.trim_start_matches("ERR ")
        ))
    }

    /// The error for the first queued command whose right was taken away since.
    fn revoked(&self, step: &Step<'_>) -> Option<String> {
        let has_changed =
            |it: &&Transaction| it.user.as_ref().map(Arc::as_ptr) != self.login.user().map(Arc::as_ptr);
        let mut rest = &self.transaction.as_ref().filter(has_changed)?.words[..];
        while !rest.is_empty() {
            let next = split_reply(rest)
                .map(|(command, after)| (Value::parse(&Bytes::copy_from_slice(command)), after));
            let Some((Ok(Value::Array(words)), after)) = next else {
                return Some("NOPERM the rights have changed".into());
            };
            let words: Vec<Bytes> = words.iter().filter_map(Value::text).cloned().collect();
            if let Some(error) = self.judge_again(&words, step) {
                return Some(error);
            }
            rest = after;
        }
        None
    }

    /// WATCH. Returns an error, or `None` after the node was asked.
    pub(super) fn watch(&mut self, arguments: &[Bytes], step: &mut Step<'_>) -> Option<Reply> {
        if self.transaction.is_some() {
            return Some(Reply::error("ERR WATCH inside MULTI is not allowed"));
        }
        let keys: Vec<Bytes> = arguments.iter().skip(1).map(|key| Bytes::copy_from_slice(key)).collect();
        if self.watched.len() + keys.len() > MAX_WATCHED {
            return Some(Reply::error("ERR too many keys are watched: at most 1024 by one connection"));
        }
        let query = match (self.commands.transactions?.versions)(&keys) {
            Ok(Call::Read(query) | Call::Write(query)) => query,
            Err(error) => return Some(reply::of_error(&error)),
        };
        let bytes = query.len();
        let slot = keys.first().map_or(0, |key| crate::slot::of_key(key));
        let then = Then::Watch(keys);
        self.hold(Data { kind: Kind::Read, request: Request::Read(query), slot, bytes, then }, step);
        None
    }

    /// Handles a command after MULTI. Most commands are queued and answered here, which returns
    /// `None`.
    pub(super) fn queue_up(
        &mut self,
        command: Command,
        arguments: &[Bytes],
        node: &Look<'_>,
    ) -> Option<Command> {
        let is_exec = arguments.first().is_some_and(|name| name.eq_ignore_ascii_case(b"exec"));
        if is_exec && matches!(command, Command::Answer(_)) {
            // With an argument it ends what it was to run, and says the same if there is nothing.
            let reply = self.abort_transaction("wrong number of arguments for 'exec' command");
            self.answer_now(reply);
            return None;
        }
        let Some(transaction) = &mut self.transaction else { return Some(command) };
        let queued = match command {
            Command::Exec(_) | Command::Http => return Some(command),
            Command::Control(control) if control.ends_or_begins_transaction() => return Some(command),
            Command::Control(control) => Queued::of_control(control, arguments),
            Command::Data(data) => {
                let redirect = self.settings.redirect.then(|| cluster::elsewhere(node)).flatten();
                Queued::of_data(data, self.reads_local, redirect)
            }
            Command::Answer(reply) if !reply.is_error() => Err(not_allowed()),
            // Redis finds out about an argument when it runs the command, and about name and number of arguments before.
            Command::Answer(error) if is_known(self.commands, arguments) => Ok(Queued::Answer(error)),
            Command::Answer(error) => Err(error),
        };
        let bytes = arguments.iter().map(|argument| argument.len().max(1)).sum();
        let most = self.settings.max_command;
        let reply = match queued.and_then(|queued| transaction.push(queued, bytes, most)) {
            Ok(()) => {
                write::request(&mut transaction.words, arguments);
                Reply::of(|out| write::simple(out, "QUEUED"))
            }
            Err(error) => {
                transaction.failed = true;
                error
            }
        };
        self.answer_now(reply);
        None
    }

    /// EXEC.
    pub(super) fn exec(&mut self, once: Option<OnceNumbers>, step: &mut Step<'_>) {
        if let Some(error) = self.revoked(step) {
            let reply = self.abort_transaction(&error);
            return self.answer_now(reply);
        }
        let Some(transaction) = self.transaction.take() else {
            return self.answer_now(Reply::error("ERR EXEC without MULTI"));
        };
        let watched: Vec<_> = core::mem::take(&mut self.watched).into_iter().collect();
        if transaction.failed && !planted!("exec-runs-after-a-failed-queue") {
            let text = "EXECABORT Transaction discarded because of previous errors.";
            return self.answer_now(Reply::error(text));
        }
        let (mut calls, mut parts, mut slot, mut told) = (Vec::new(), Vec::new(), None, 0);
        for queued in transaction.queued {
            parts.push(match queued {
                Queued::Call(call, of_first_key) => {
                    slot.get_or_insert(of_first_key);
                    calls.push(call);
                    None
                }
                Queued::Control(..) if told > MAX_TOLD => Some(told_too_much()),
                Queued::Control(control, arguments) => {
                    let reply = self.control_in_transaction(control, &arguments, step);
                    told += reply.len();
                    Some(reply)
                }
                Queued::Answer(reply) => Some(reply),
            });
        }
        let assembly = Assembly { parts, protocol: self.protocol };
        if calls.is_empty() && watched.is_empty() && once.is_none() {
            return self.answer_now(assembly.interleave(b""));
        }
        let Some(transactions) = self.commands.transactions else { return };
        let (kind, request) = match ((transactions.join)(&watched, &calls), once) {
            (Call::Write(command) | Call::Read(command), Some(OnceNumbers { session, seq, ack })) => {
                let owner = self.login.owner(step.context.process);
                (Kind::Write, owner.sign(Request::Once { session: owner.claim(session), seq, ack, command }))
            }
            (Call::Write(command), None) => (Kind::Write, Request::Write(command)),
            (Call::Read(query), None) if self.reads_local && watched.is_empty() => {
                (Kind::Read, Request::ReadLocal(query))
            }
            (Call::Read(query), None) => (Kind::Read, Request::Read(query)),
        };
        let slot = slot.unwrap_or_default();
        let bytes = transaction.bytes;
        self.hold(Data { kind, request, slot, bytes, then: Then::Exec(assembly) }, step);
    }

    /// The reply to a request that the node has answered.
    pub(super) fn reply_of(&mut self, then: Then, outcome: Outcome, slot: u16, node: &Look<'_>) -> Reply {
        match (then, outcome) {
            (Then::Watch(keys), Outcome::Reply(told)) => self.watch_told(keys, told),
            (Then::Exec(assembly), Outcome::Reply(reply)) => assembly.assemble(&reply),
            (_, outcome) => reply::of_outcome(outcome, slot, self.settings.redirect, node),
        }
    }

    fn watch_told(&mut self, keys: Vec<Bytes>, told: Bytes) -> Reply {
        if told.first() != Some(&b'*') {
            return Reply::Canonical(told);
        }
        let versions = told.split(|byte| *byte == b'\n').filter_map(|line| {
            let digits = line.strip_prefix(b":")?.strip_suffix(b"\r")?;
            parse_integer(digits).and_then(|version| u64::try_from(version).ok())
        });
        for (key, version) in keys.into_iter().zip(versions) {
            // Who watches a key twice has watched it since the first time.
            self.watched.entry(key).or_insert(version);
        }
        Reply::ok()
    }
}

fn too_long(most: usize) -> Reply {
    Reply::of(|out| {
        let text = alloc::format!(
            "ERR transaction is too long: at most {MAX_COMMANDS} commands of {most} bytes together"
        );
        write::error(out, &text);
    })
}

pub(super) fn not_allowed() -> Reply {
    Reply::error("ERR Command not allowed inside a transaction")
}

fn told_too_much() -> Reply {
    Reply::error("ERR the replies before this one are too long together, and the command was not done")
}

/// The subcommand, if `control` has subcommands but not this one.
fn other_subcommand<'a>(control: &Control, arguments: &'a [Bytes]) -> Option<&'a [u8]> {
    let known = help::subcommands(control.name);
    let name = arguments.get(1).filter(|_| !known.is_empty())?;
    let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
    (!is("help") && !known.iter().any(|(known, _)| is(known))).then_some(name)
}

/// Whether the command exists and accepts this number of arguments.
fn is_known(commands: &Commands, arguments: &[Bytes]) -> bool {
    let Some(name) = arguments.first() else { return false };
    commands.find(name).is_some_and(|info| info.takes(arguments.len()))
        || Control::find(name).is_some_and(|control| control.takes(arguments.len()))
}
