//! Queues the commands between MULTI and EXEC, and sends them to the node as one request.
//!
//! EXEC becomes one log entry, or one query if none of its commands writes. A transaction may also contain
//! server commands such as PING. The gateway runs those itself at EXEC, and inserts their replies when the
//! node's reply arrives (see `assembly.rs`).
//!
//! SELECT within MULTI applies to the commands that are queued after it. The selection persists after EXEC only
//! if the transaction runs, so later commands wait for the reply to EXEC.
//!
//! `ONCE session seq ack EXEC` runs the transaction exactly once, however often it is sent.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::assembly::Assembly;
use crate::command::{Call, CommandError, Flag, Needs};
use crate::gateway::acl::User;
use crate::gateway::connection::admission::guards::NO_ROOM_FOR_REQUEST;
use crate::gateway::connection::admission::once::leaves_open;
use crate::gateway::connection::encoding::{Encoding, is_long};
use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::{Connection, Continuation, Event, Kind, NodeRequest, Response, Step};
use crate::gateway::reply::{self, NOT_IN_TRANSACTION, Reply};
use crate::gateway::server::{InMulti, ServerCommand};
use crate::gateway::table::{CommandSpec, Transactions};
use crate::gateway::topology;
use crate::internal::methods::*;
use crate::kv::{self, Prefix};
use crate::redis::resp::{RequestLimits, write};
use crate::replica::{Outcome, Request};

/// The number of queued commands from which a transaction encodes them in its own shared buffers, instead of
/// allocating for each command.
const MANY: usize = 64;

/// The maximum number of bytes of each argument that are kept for checking permissions again at EXEC. No key or
/// channel name is longer.
const CHECKED_BYTES: usize = 128 << 10;

/// The maximum total size of the replies to server commands within one EXEC, in bytes. Further server commands
/// get an error. A short command can produce half a megabyte, and all other clients wait while it is built.
const MAX_SERVER_REPLIES: usize = 1 << 20;

/// An open transaction: the commands queued since MULTI.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Transaction {
    /// The encoded data commands, which the node runs. `slot` is the hash slot of the first of them.
    calls: Vec<Call>,
    slot: Option<u16>,
    writes: bool,
    /// The hash slot of the transaction's first key, in a sharded cluster. `crosses_slots` records whether a
    /// later key is in a different slot.
    pub(in crate::gateway::connection) first_slot: Option<u16>,
    pub(in crate::gateway::connection) crosses_slots: bool,
    /// The queued commands that the gateway answers itself, each with the number of `calls` that precede it.
    others: Vec<(usize, Queued)>,
    space: BytesMut,
    /// The total size of the queued commands, in bytes.
    bytes: usize,
    /// The reason why a command could not be queued, if any. EXEC then fails.
    pub(in crate::gateway::connection) failure: Option<Failure>,
    /// Whether a queued command was answered with `OOM`. A plain EXEC then fails. `ONCE … EXEC` is still sent
    /// to its session, because an earlier attempt may have run.
    pub(in crate::gateway::connection) lacks_room: bool,
    /// Whether a queued command may write, so that CLIENT PAUSE WRITE delays the EXEC.
    pub(in crate::gateway::connection) is_paused: bool,
    /// The user at the time of MULTI. If the user has changed by EXEC, the queued commands, kept as RESP in
    /// `argv`, are checked against the new permissions.
    user: Option<Arc<User>>,
    argv: Vec<Vec<u8>>,
    word_bytes: usize,
    /// The database that the next queued command uses.
    database: Prefix,
}

/// The reason why EXEC will discard a transaction.
#[derive(Debug)]
pub(in crate::gateway::connection) enum Failure {
    /// A command was invalid on every node, such as an unknown command. No earlier attempt of a `ONCE … EXEC`
    /// can have run either.
    Invalid,
    /// A command was refused for a reason that may be temporary or specific to this node. Contains the first
    /// such error.
    Refused(String),
}

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// Returns the reply to a `ONCE … EXEC` that is refused with `error`.
///
/// An error that tells the client to retry is returned as it is, because wrapping it in `EXECABORT` would hide
/// it. `NOPERM` and `NOAUTH` are wrapped anyway, since the manual tells clients to look for them inside
/// `EXECABORT`.
pub(in crate::gateway::connection) fn error_of_once(error: &str) -> Reply {
    let is_denial = error.starts_with("NOPERM ") || error.starts_with("NOAUTH ");
    if leaves_open(error) && !is_denial { Reply::error(error) } else { Reply::error(&kv::discarded(error)) }
}

/// A command that is queued until EXEC.
#[derive(Debug)]
enum Queued {
    /// A data command for the node, with the hash slot of its first key.
    Call(Call, u16),
    /// A SELECT, with the database that it names or the error that it will return.
    Select(Result<Prefix, CommandError>),
    /// A server command with its arguments, which the gateway runs at EXEC.
    Server(&'static ServerCommand, Vec<Bytes>),
    /// A command whose reply is already known. Usually this is an argument error, which Redis reports only at
    /// EXEC.
    Answer(Reply),
}

/// The numeric arguments of a `ONCE`: the session id, the sequence number and the acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OnceNumbers {
    pub(crate) session: u64,
    pub(crate) seq: u64,
    pub(crate) ack: u64,
}

impl Transaction {
    /// Returns the number of queued commands.
    pub(in crate::gateway::connection) fn len(&self) -> usize {
        self.calls.len() + self.others.len()
    }

    pub(in crate::gateway::connection) fn has_own_space(&self) -> bool {
        self.len() >= MANY
    }

    pub(in crate::gateway::connection) fn subscribes(&self) -> bool {
        self.others
            .iter()
            .any(|(_, queued)| matches!(queued, Queued::Server(it, _) if it.info.has(Flag::Pubsub)))
    }

    /// Returns the approximate memory of the transaction, in bytes. Each command counts twice, because it is
    /// kept both as RESP arguments and in encoded form.
    pub(in crate::gateway::connection) fn memory(&self) -> usize {
        self.word_bytes
            + self.bytes
            + self.calls.capacity() * size_of::<Call>()
            + self.others.capacity() * size_of::<(usize, Queued)>()
    }

    /// Stores a command's arguments as RESP, for checking permissions again at EXEC. They are kept in blocks of
    /// about 60 KiB, so that growing a buffer never copies much.
    fn keep_args(&mut self, argv: &[Bytes]) {
        let mut block = self.argv.pop_if(|last| last.len() < 60 << 10).unwrap_or_default();
        let before = block.len();
        write::array(&mut block, argv.len());
        argv.iter().for_each(|arg| write::bulk(&mut block, &arg[..arg.len().min(CHECKED_BYTES)]));
        self.word_bytes += block.len() - before;
        self.argv.push(block);
    }

    /// Queues a command of `bytes` bytes. Fails if the transaction would exceed the size or the number of
    /// commands that `most` allows.
    fn push(&mut self, queued: Queued, bytes: usize, most: RequestLimits) -> Result<(), Reply> {
        let together = self.bytes.saturating_add(bytes);
        if self.len() >= most.arguments || together > most.bytes {
            return Err(too_long(most));
        }
        if let Queued::Select(Ok(database)) = queued {
            self.database = database;
        }
        match queued {
            _ if self.len() == 2 && planted!("multi-forgets-a-command") => {}
            Queued::Call(call, slot) => {
                self.slot.get_or_insert(slot);
                self.writes |= matches!(call, Call::Write(_));
                self.calls.push(call);
            }
            other => self.others.push((self.calls.len(), other)),
        }
        self.bytes = together;
        Ok(())
    }
}

impl Connection {
    pub(in crate::gateway) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Returns the database that the next command uses. Within a transaction, this reflects the last queued
    /// SELECT.
    #[inline]
    pub(in crate::gateway::connection) fn database(&self) -> Prefix {
        self.transaction.as_ref().map_or(self.client.database, |transaction| transaction.database)
    }

    pub(in crate::gateway) fn begin_transaction(&mut self) {
        let (user, database) = (self.login.user().cloned(), self.client.database);
        self.transaction = Some(Transaction { user, database, ..Transaction::default() });
    }

    /// Drops the open transaction and its queued commands. Watched keys stay watched.
    pub(in crate::gateway) fn discard_transaction(&mut self) {
        self.transaction = None;
    }

    /// Makes the EXEC of the open transaction fail, because the current command was refused with `error`
    /// instead of being queued.
    pub(in crate::gateway::connection) fn fail_transaction(&mut self, error: &Reply) {
        let most = self.request_limits();
        let Some(transaction) = &mut self.transaction else { return };
        if self.current.marks & Stamp::INVALID != 0 {
            transaction.failure = Some(Failure::Invalid);
            return;
        }
        transaction.failure.get_or_insert_with(|| Failure::Refused(error.error_text().into()));
        // Queue a placeholder for the refused command. A `ONCE … EXEC` may return the stored reply of an
        // earlier attempt, which has an element for this command, and the positions must match.
        _ = transaction.push(Queued::Call(Call::Write(Bytes::new()), 0), 0, most);
    }

    /// Returns whether a command is EXEC or `ONCE … EXEC`.
    pub(in crate::gateway::connection) fn executes(&self, arguments: &[Bytes]) -> bool {
        let Some(spec) = self.commands.resolve(arguments) else { return false };
        let innermost = self.commands.carried(spec, arguments).map_or(spec, |(inner, _)| inner);
        innermost.server().is_some_and(|command| command.in_multi == InMulti::Executes)
    }

    /// Discards the transaction and the watched keys because EXEC is refused with `error`. Returns the
    /// `EXECABORT` reply.
    pub(in crate::gateway::connection) fn abort_transaction(&mut self, error: &str) -> Reply {
        self.discard_transaction();
        self.unwatch();
        Reply::error(&kv::discarded(error))
    }

    /// Returns the error for the first queued command whose permission has been revoked since MULTI, if any.
    fn revoked(&self, step: &Step<'_>) -> Option<String> {
        let has_changed =
            |it: &&Transaction| it.user.as_ref().map(Arc::as_ptr) != self.login.user().map(Arc::as_ptr);
        self.transaction
            .as_ref()
            .filter(has_changed)?
            .argv
            .iter()
            .find_map(|block| self.check_permissions_again(block, step))
    }

    pub(in crate::gateway::connection) fn transactions(&self) -> Result<&'static Transactions, Reply> {
        self.commands.transactions.ok_or_else(|| Reply::error("ERR this server has no transactions"))
    }

    /// Queues an admitted command in the open transaction, and replies `QUEUED` or an error.
    ///
    /// If `lacks_room` is set, the store is over `maxmemory`, and the command is queued but answered with
    /// `OOM`. CLIENT LIST is evaluated immediately, because EXEC cannot wait for the driver.
    pub(in crate::gateway::connection) fn enqueue(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        lacks_room: bool,
        step: &mut Step<'_>,
    ) {
        if spec.name == "client|list"
            && let Ok(Response::ListClients(filter)) = self.respond(spec, arguments, step)
        {
            return self.list_clients(filter, step);
        }
        let is_paused =
            self.transaction.as_ref().is_some_and(|it| it.is_paused) || self.may_write(spec, arguments, step);
        self.swap_space(step);
        let (queued, most) = (self.queued(spec, arguments, step), self.request_limits());
        self.swap_space(step);
        let Some(transaction) = &mut self.transaction else { return };
        if transaction.memory() > step.context.process.guards.memory_budget.room_for_requests() {
            return self.reject(Reply::error(NO_ROOM_FOR_REQUEST));
        }
        transaction.is_paused = is_paused;
        let bytes = arguments.iter().map(|argument| argument.len().max(1)).sum();
        match queued.and_then(|queued| transaction.push(queued, bytes, most)) {
            Ok(()) => {
                transaction.keep_args(arguments);
                if lacks_room {
                    (transaction.lacks_room, self.current.rejected) = (true, true);
                    return self.answer_now(Reply::error(kv::OOM));
                }
                self.answer_now(Reply::of(|out| write::simple(out, "QUEUED")));
            }
            Err(error) => self.reject(error),
        }
    }

    /// Stores the driver's reply to a command within MULTI, so that EXEC can return it without waiting for the
    /// driver. Returns the reply to send now: `QUEUED` or an error within a transaction, and otherwise `reply`
    /// itself.
    pub(in crate::gateway::connection) fn queue_answer(&mut self, reply: Reply) -> Reply {
        let (bytes, most) = (reply.len(), self.request_limits());
        let Some(transaction) = &mut self.transaction else { return reply };
        let pushed = transaction.push(Queued::Answer(reply), bytes, most);
        let error = pushed.err().inspect(|error| self.fail_transaction(error));
        error.unwrap_or_else(|| Reply::of(|out| write::simple(out, "QUEUED")))
    }

    /// Swaps a large transaction's own encoding buffer with the buffer that all connections share. Called
    /// before and after a command is encoded, so that queued commands do not keep shared memory alive.
    fn swap_space(&mut self, step: &mut Step<'_>) {
        if let Some(it) = self.transaction.as_mut().filter(|it| it.has_own_space()) {
            core::mem::swap(&mut it.space, &mut step.out.space);
        }
    }

    /// Converts an admitted command into its queued form. An `Err` is reported immediately and makes EXEC fail,
    /// whereas an error stored in `Queued::Answer` becomes one element of the EXEC reply.
    fn queued(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        step: &mut Step<'_>,
    ) -> Result<Queued, Reply> {
        if spec.needs == Needs::Selection {
            return Ok(Queued::Select(self.commands.database_in(arguments)));
        }
        if let CommandSpec::Server(command) = spec {
            if command.in_multi != InMulti::Queued {
                // A command that is forbidden within MULTI fails on every node. `ONCE` is the exception: an
                // earlier attempt may have run outside a transaction, so its error must not be final.
                if spec.name != "once" {
                    self.mark_invalid();
                }
                return Err(Reply::error(NOT_IN_TRANSACTION));
            }
            // Copy the arguments. They are slices of the input buffer, and would keep all of it alive until
            // EXEC.
            let arguments = arguments.iter().map(|argument| Bytes::copy_from_slice(argument)).collect();
            return Ok(Queued::Server(command, arguments));
        }
        let response = match spec {
            CommandSpec::Data(info) if info.needs != Needs::Help => match self
                .request_of(info, arguments, step)
            {
                Err(error) if error.limit().is_some() && !planted!("command-beyond-a-limit-is-queued") => {
                    return Err(error.into());
                }
                request => request.map(Response::Request).map_err(Reply::from),
            },
            _ => self.respond(spec, arguments, step),
        };
        let (call, slot) = match response {
            Ok(Response::Request(NodeRequest { request: Request::Write(command), slot, .. })) => {
                (Call::Write(command), slot)
            }
            Ok(Response::Request(NodeRequest {
                request: Request::Read(query) | Request::ReadLocal(query),
                slot,
                ..
            })) => (Call::Read(query), slot),
            // Like Redis, queue a command with an invalid argument, and report the error in the reply to EXEC.
            Ok(Response::Reply(reply)) | Err(reply) => return Ok(Queued::Answer(reply)),
            Ok(_) => return Err(Reply::error(NOT_IN_TRANSACTION)),
        };
        let is_local = self.reads_locally(step) && matches!(call, Call::Read(_));
        match (self.settings.redirect && !is_local)
            .then(|| topology::leader_address(step.context.node))
            .flatten()
        {
            Some(address) => Err(reply::moved(slot, &address)),
            None => Ok(Queued::Call(call, slot)),
        }
    }

    /// Handles EXEC, or `ONCE … EXEC` if `once` is given. Runs the transaction unless a command failed to
    /// queue, a permission was revoked, or the keys span several hash slots.
    ///
    /// EXEC ends the transaction and unwatches all keys, whatever its reply is.
    pub(in crate::gateway) fn exec(
        &mut self,
        once: Option<OnceNumbers>,
        step: &mut Step<'_>,
    ) -> Result<Response, Reply> {
        if let Some(error) = self.revoked(step) {
            return Err(self.abort_transaction(&error));
        }
        let transaction = self.transaction.as_ref().ok_or_else(|| Reply::error("ERR EXEC without MULTI"))?;
        let failure = transaction.failure.as_ref().filter(|_| !planted!("exec-runs-after-a-failed-queue"));
        let error = match (failure, once) {
            (Some(Failure::Invalid), _) => {
                self.mark_invalid();
                Reply::error(ABORTED)
            }
            // The hash slot of a queued command has moved to another group, but the session is still here and
            // may hold an earlier reply. Send the `MOVED` error to the session; the client receives it as
            // `ELSEWHERE`.
            (Some(Failure::Refused(error)), Some(numbers))
                if error.starts_with("MOVED ") && step.context.process.sharding.table.is_some() =>
            {
                let error = Reply::error(error);
                planted!("moved-transaction-is-aborted" => {
                    self.mark_invalid();
                    return Err(Reply::error(ABORTED));
                });
                match self.recorded_refusal(&error) {
                    Some(refusal) => return self.run_transaction(Some(numbers), Some(refusal), step),
                    None => error,
                }
            }
            (Some(Failure::Refused(error)), Some(_)) if leaves_open(error) => error_of_once(error),
            (Some(Failure::Refused(_)), _) => Reply::error(ABORTED),
            (None, None) if transaction.lacks_room => Reply::error(ABORTED),
            _ if transaction.crosses_slots => {
                Reply::error(crate::gateway::connection::admission::slots::CROSSSLOT)
            }
            _ => return self.run_transaction(once, None, step),
        };
        // For `ONCE … EXEC`, keep the transaction: `refuse_once` needs it to ask the session, and discards it
        // afterwards.
        if once.is_none() {
            self.discard_transaction();
            self.unwatch();
        }
        Err(error)
    }

    /// Runs the queued server commands, and joins the queued data commands into one request for the node.
    ///
    /// The server commands run immediately, before the node has run the data commands. Their replies are stored
    /// in an `Assembly` until the node answers. A SELECT is applied here and then undone, and
    /// `select_after_exec` makes it permanent if the transaction has run. A long transaction gets an empty
    /// placeholder command, which the driver's encoding replaces.
    ///
    /// If `refusal` is given, it is sent to the session in place of the data commands (see `once.rs`). Server
    /// commands other than PING, ECHO and TIME then do not run, because the session may answer that the
    /// transaction was discarded.
    pub(in crate::gateway::connection) fn run_transaction(
        &mut self,
        once: Option<OnceNumbers>,
        refusal: Option<Bytes>,
        step: &mut Step<'_>,
    ) -> Result<Response, Reply> {
        let transaction = self.transaction.take().unwrap_or_default();
        let watched: Vec<_> = core::mem::take(&mut self.watched)
            .into_iter()
            .map(|((_, key), version)| (key, version))
            .collect();
        self.unwatch();
        let subscribes = transaction.subscribes();
        let (database_before, mut has_stray_write) = (self.client.database, false);
        let (calls, mut parts, mut reply_bytes, mut passed) = (transaction.calls, Vec::new(), 0, 0);
        for (place, queued) in transaction.others {
            let mut before = calls[core::mem::replace(&mut passed, place)..place].iter();
            has_stray_write |=
                self.refusals.has_missing_database && before.any(|call| matches!(call, Call::Write(_)));
            let reply = match queued {
                Queued::Call(..) => continue,
                Queued::Select(database) => self.select(database),
                Queued::Server(..) if reply_bytes > MAX_SERVER_REPLIES => Reply::error(
                    "ERR the replies before this one are too long together, and the command was not done",
                ),
                Queued::Server(command, _)
                    if refusal.is_some() && !matches!(command.info.name, "ping" | "echo" | "time") =>
                {
                    Reply::error("ERR the transaction has run before, and this command was not repeated")
                }
                Queued::Server(command, arguments) => {
                    let reply = self.run_in_exec(command, &arguments, step);
                    if reply.is_error() {
                        step.context.process.command_stats.failed_in_exec(command.info.name, reply.bytes());
                    } else if command.info.name == "auth"
                        && let Some(error) = transaction
                            .argv
                            .iter()
                            .find_map(|block| self.check_permissions_again(block, step))
                    {
                        self.client.database = database_before;
                        return Err(self.abort_transaction(&error));
                    }
                    reply_bytes += reply.len();
                    reply
                }
                Queued::Answer(reply) => reply,
            };
            parts.push((place, reply));
        }
        // If a write was queued while a failed SELECT was in effect, keep the flag set even if a later SELECT
        // has succeeded. `submit` then refuses the whole transaction.
        self.refusals.has_missing_database |= has_stray_write;
        let selects = Some(self.client.database).filter(|database| *database != database_before);
        let memory = size_of_val(&parts[..]) + reply_bytes;
        let assembly = Assembly {
            is_once: once.is_some(),
            calls: calls.len(),
            parts,
            protocol: self.protocol,
            selects,
            subscribes,
            memory,
        };
        if calls.is_empty() && watched.is_empty() && once.is_none() {
            return Ok(Response::Reply(assembly.interleave(b"")));
        }
        self.client.database = database_before;
        let is_apart =
            refusal.is_none() && is_long(transaction.bytes, calls.len()) && self.encodes_apart(step);
        let call = match (refusal, is_apart) {
            (Some(refusal), _) => Call::Write(refusal),
            (None, true) if transaction.writes => Call::Write(Bytes::new()),
            (None, true) => Call::Read(Bytes::new()),
            (None, false) => (self.transactions()?.join)(&watched, &calls),
        };
        let slot = transaction.slot.unwrap_or_default();
        let request = match (call, once) {
            (Call::Write(command) | Call::Read(command), Some(once)) => self.once(once, command, slot),
            (call, None) => NodeRequest::of(call, slot, self.reads_locally(step) && watched.is_empty()),
        };
        let request = NodeRequest { bytes: transaction.bytes, ..request }.then(Continuation::Exec(assembly));
        Ok(match is_apart {
            true => Response::Encode(Box::new((Encoding::of_transaction(watched, calls), request))),
            false => Response::Request(request),
        })
    }

    /// Finishes the effects of a transaction on the connection when `event` is the reply to EXEC.
    ///
    /// A SELECT within the transaction takes effect only if the transaction has run. If a transaction that
    /// changed subscriptions has not run, the connection is closed, because those changes cannot be undone.
    #[cold]
    pub(in crate::gateway::connection) fn select_after_exec(&mut self, event: &Event) {
        if let Event::Reply { number, outcome } = event
            && let Some(Continuation::Exec(assembly)) = self.continuations.get(number)
        {
            match outcome {
                Outcome::Reply(reply) if reply.starts_with(b"*") => {
                    self.client.database = assembly.selects.unwrap_or(self.client.database);
                }
                _ if assembly.subscribes => self.close_after_replies(),
                // If the outcome is unknown, the client cannot know which database is selected. Refuse writes
                // until its next SELECT.
                Outcome::Undetermined => self.refusals.has_missing_database |= assembly.selects.is_some(),
                _ => {}
            }
        }
    }

    /// Runs a queued server command during EXEC, and returns its reply. EXEC cannot wait, so a command that
    /// needs the node or the driver gets an error.
    fn run_in_exec(&mut self, command: &ServerCommand, arguments: &[Bytes], step: &mut Step<'_>) -> Reply {
        match (command.handler)(self, arguments, step) {
            Ok(Response::Reply(reply)) | Err(reply) => reply,
            Ok(Response::Wait(reply)) => reply(step.context.node),
            Ok(Response::Request(NodeRequest { continuation: Continuation::Subscribe(change), .. })) => {
                self.change_at_once(*change, step)
            }
            Ok(
                Response::Request(_)
                | Response::Encode(_)
                | Response::Order(_)
                | Response::ListClients(_)
                | Response::Redirect(..),
            ) => Reply::error(NOT_IN_TRANSACTION),
        }
    }

    /// Builds the request that runs an encoded command exactly once, in a session that belongs to this
    /// connection's user.
    pub(in crate::gateway) fn once(&self, numbers: OnceNumbers, command: Bytes, slot: u16) -> NodeRequest {
        let (OnceNumbers { session, seq, ack }, bytes) = (numbers, command.len());
        let owner = self.login.owner();
        // Idempotency keys are for the library's callers. No session has the id 0.
        let session = if crate::internal::Key::is_marked(session) { 0 } else { session };
        let request = owner.sign(Request::Once { session: owner.claim(session), seq, ack, command });
        NodeRequest { slot, ..NodeRequest::new(Kind::Write, request, bytes) }
    }
}

fn too_long(RequestLimits { arguments, bytes, .. }: RequestLimits) -> Reply {
    Reply::error(&alloc::format!(
        "ERR transaction is too long: at most {arguments} commands of {bytes} bytes together (proto-max-bulk-len)"
    ))
}
