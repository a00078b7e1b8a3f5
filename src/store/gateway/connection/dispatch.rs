//! Dispatches one parsed command: checks it, and turns it into a reply or a request.
//!
//! Every command of a client enters through `Connection::run`. An ordinary data command takes a fast path that
//! only encodes and submits it. All other commands go through `admit_and_run`, which applies the checks of the
//! `admission` folder.
//!
//! Some checks depend on replicated state, such as the cluster's feature level, and this node may lag behind.
//! Before such a check rejects a command, `catch_up` waits for a read barrier and then dispatches the command a
//! second time, with `is_caught_up` set.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};

use bytes::{Bytes, BytesMut};

use super::blocking::Blocking;
use super::continuation::CatchUp;
use super::listing::Listing;
use super::replies::queue::Stamp;
use super::step::Held;
use super::{Connection, Continuation, Kind, NodeRequest, Response, Step};
use crate::command::{Call, CommandError, CommandInfo, Flag, Group, Needs, TimeoutAt};
use crate::gateway::reply::{Protocol, Reply};
use crate::gateway::server::{InMulti, help, is_of_sentinel, running_function, without_subscribers};
use crate::gateway::table::CommandSpec;
use crate::gateway::trace::Terms;
use crate::internal::methods::*;
use crate::kv::{self, Prefix, scripted};
use crate::replica::Request;
use crate::rng::Rng;
use crate::time::Now;

impl Connection {
    /// Runs the current command, or queues it if a transaction is open.
    ///
    /// `is_caught_up` is set when the command is dispatched again after a read barrier (see `catch_up`). This
    /// node then knows the cluster's current feature level, so a failed check is final.
    #[inline]
    pub(super) fn run(&mut self, arguments: &[Bytes], is_caught_up: bool, step: &mut Step<'_>) {
        match self.current.command.and_then(|id| self.commands.spec(id)) {
            Some(CommandSpec::Data(info)) if self.is_plain(info, step) => {
                match self.request_of(info, arguments, step) {
                    Ok(request) => self.submit(request, step),
                    Err(error) => self.reject(error.into()),
                }
            }
            Some(spec) if !self.modes.is_sentinel || is_of_sentinel(spec.name) => {
                self.admit_and_run(spec, arguments, is_caught_up, step)
            }
            None if is_http(arguments) => self.close_after_replies(),
            _ => self.reject_invalid(CommandError::unknown(arguments).into()),
        }
    }

    /// Returns whether a data command can take the fast path, which skips [`admit`](Self::admit).
    ///
    /// That is the case if encoding the command already checks everything that applies to it. A new admission
    /// check must make this function return `false` whenever the check could refuse a command.
    #[inline]
    fn is_plain(&self, info: &CommandInfo, step: &Step<'_>) -> bool {
        self.login.passes(info)
            && info.subcommands.is_empty()
            && info.level <= step.context.process.level()
            && self.transaction.is_none()
            && self.subscriber.is_none()
            && self.tracking.is_none()
            && self.current.marks == 0
            && (step.context.process.sharding.table.is_none() || info.has_one_key())
            && !step.context.process.is_watched(step.now.mono)
    }

    /// Runs a command through all checks, and then queues or executes it. This is the slow path of `run`.
    ///
    /// The stages are:
    ///
    /// 1. Resolve the subcommand.
    /// 2. Hold the command back during startup or CLIENT PAUSE.
    /// 3. Check the arity, the login, the permissions and the hash slots (`admit`).
    /// 4. Check the feature level, and catch up first if this node's view may be outdated.
    /// 5. Show the command to monitors, and register its keys for client-side caching.
    /// 6. Queue the command if a transaction is open, and otherwise call its handler or encode it.
    ///
    /// A command that is held back or catches up passes the first four stages again later. In the body,
    /// `innermost` is the command inside a `ONCE` wrapper, and `executes` says whether that command is EXEC.
    #[inline(never)]
    fn admit_and_run(
        &mut self,
        mut spec: CommandSpec,
        arguments: &[Bytes],
        is_caught_up: bool,
        step: &mut Step<'_>,
    ) {
        if spec.is_container() {
            self.client.subcommand = None;
            if let Some(name) = arguments.get(1) {
                let Some(subcommand) =
                    spec.subcommand(name).filter(|it| !self.modes.is_sentinel || is_of_sentinel(it.name))
                else {
                    return self.reject_invalid(unknown_subcommand(&spec, name));
                };
                self.current.part =
                    spec.subcommands().position(|it| it.name == subcommand.name).map(|at| at as u8);
                (spec, self.client.subcommand) = (subcommand, Some(subcommand.name));
            }
        }
        let (innermost, its_arguments) = self.commands.carried(spec, arguments).unwrap_or((spec, arguments));
        let in_multi = |spec: CommandSpec| spec.server().map_or(InMulti::Queued, |command| command.in_multi);
        let is_watched = step.context.process.is_watched(step.now.mono);
        if is_watched && self.await_start(spec, arguments, step) {
            return;
        }
        if is_watched
            && self.is_logged_in()
            && spec.takes(arguments.len())
            && self.pause(spec, arguments, step)
        {
            return;
        }
        let executes = in_multi(innermost) == InMulti::Executes;
        if let Err(error) = self.admit(spec, arguments, is_caught_up, step) {
            return self.refuse(spec, arguments, executes, &error, step);
        }
        match innermost.check_level(step.context.process.level()) {
            Ok(()) => {}
            // This node is up to date, and the feature level never decreases, so no earlier attempt of a `ONCE` has
            // run. But one may still arrive after an upgrade, so its session stores the error if it can.
            Err(error) if is_caught_up => {
                if !self.can_record_refusals() {
                    self.mark_invalid();
                }
                return self.refuse(spec, arguments, executes, &error.to_string(), step);
            }
            Err(_) => return self.catch_up(arguments, step),
        }
        // EXEC changes subscriptions immediately and cannot wait for the leader halfway, so a transaction with
        // SUBSCRIBE or UNSUBSCRIBE passes a read barrier first.
        if executes && !is_caught_up && self.transaction.as_ref().is_some_and(|it| it.subscribes()) {
            return self.catch_up(arguments, step);
        }
        let is_queued = self.transaction.is_some() && in_multi(spec) != InMulti::Runs && !executes;
        let lacks_room = is_queued && step.context.process.usage.is_full && spec.has(Flag::DenyOom);
        // Catch up before replying `OOM`. The client may already have freed memory through deletions that this
        // node has not applied yet.
        if lacks_room
            && !is_caught_up
            && self.transaction.as_ref().is_some_and(|it| it.failure.is_none() && !it.lacks_room)
        {
            return self.catch_up(arguments, step);
        }
        if is_watched {
            self.show_command(spec, arguments, step);
        }
        self.track_reads(
            innermost,
            its_arguments,
            self.transaction.is_some() && !executes && spec.name != "discard",
            step,
        );
        if is_queued {
            return self.enqueue(spec, arguments, lacks_room, step);
        }
        let response = match self.respond(spec, arguments, step) {
            Err(error) if spec.name == "once" => self.refuse_once(arguments, error, step),
            response => response,
        };
        self.act_on(response, spec, step);
    }

    /// Replies with `error` to a command that failed admission. If the command is EXEC (`executes`), the
    /// transaction is discarded. A refused `ONCE` may have to be answered by its session instead (see
    /// `once.rs`).
    #[cold]
    fn refuse(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        executes: bool,
        error: &str,
        step: &mut Step<'_>,
    ) {
        let executes = executes && self.commands.transactions.is_some();
        if spec.name != "once" {
            let reply = if executes { self.abort_transaction(error) } else { Reply::error(error) };
            return self.reject(reply);
        }
        let error =
            if executes { super::batching::transaction::error_of_once(error) } else { Reply::error(error) };
        match self.refuse_once(arguments, error, step) {
            Err(error) => self.reject(error),
            response => self.act_on(response, spec, step),
        }
    }

    /// Carries out the response to a command: queues its reply, or passes its request to the node or the
    /// driver.
    #[inline(always)]
    fn act_on(&mut self, response: Result<Response, Reply>, spec: CommandSpec, step: &mut Step<'_>) {
        match (response, spec) {
            (Ok(Response::Reply(reply)), _) | (Err(reply), CommandSpec::Server(_)) => self.answer_now(reply),
            (Err(error), CommandSpec::Data(_)) => self.reject(error),
            // CLIENT REPLY SKIP suppresses only this reply, so send the command on its own. If it were joined
            // with the next command, both replies might arrive as one chunked reply that cannot be split.
            (Ok(Response::Request(request @ NodeRequest { continuation: Continuation::Pass, .. })), _)
                if self.is_skipped() =>
            {
                self.submit(request.then(Continuation::Resume), step);
            }
            (Ok(Response::Request(request)), _) => self.submit(request, step),
            (Ok(Response::Encode(both)), _) => {
                self.encode_apart(both.0, super::encoding::Awaiting::Transaction(both.1), step)
            }
            (Ok(Response::Order(order)), _) => self.order(order, Continuation::Resume, step),
            (Ok(Response::Redirect(to, tracking)), _) => {
                self.order(super::DriverRequest::Find(to), Continuation::Redirect(tracking), step)
            }
            (Ok(Response::ListClients(filter)), _) => self.list_clients(filter, step),
            (Ok(Response::Wait(reply)), _) => self.held = Some(Held::Wait(reply)),
        }
    }

    /// Holds back an application's command while the node is starting, if it would fail with `LOADING` or
    /// depends on users that are not loaded yet. Returns whether the command was held back.
    fn await_start(&mut self, spec: CommandSpec, arguments: &[Bytes], step: &Step<'_>) -> bool {
        let process = step.context.process;
        let would_fail = || match spec.name {
            "hello" if arguments.len() <= 2 => false,
            "auth" | "hello" => !arguments.iter().any(|name| process.access.is_in_file(name)),
            "cluster|slots" | "cluster|shards" | "cluster|nodes" => true,
            _ => spec.server().is_none() || matches!(spec.group, Group::Transactions | Group::Pubsub),
        };
        let waits = process.loading && step.now.mono < process.starting_until && would_fail();
        self.held = waits.then(|| Held::Paused(process.starting_until, self.current, arguments.into()));
        waits
    }

    /// Checks a command in the same order as Redis: the arity, the login, the permissions, and the state of the
    /// connection. Then applies the checks for hash slots and for the node's options. Returns the error text if
    /// a check fails.
    fn admit(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        is_caught_up: bool,
        step: &mut Step<'_>,
    ) -> Result<(), String> {
        if spec.server().is_some_and(|command| !self.commands.supports(command)) {
            let name = spec.name.to_ascii_uppercase();
            self.mark_invalid();
            return Err(format!("ERR this server has no {name}: each command runs by itself"));
        }
        if !spec.takes(arguments.len()) {
            self.mark_invalid();
            return Err(CommandError::Arity(spec.name).to_string());
        }
        if spec.server().is_some() || !self.login.passes(&spec) {
            self.authorize(spec, arguments, is_caught_up, step)?;
        }
        if self.is_in_subscriber_mode() && !spec.server().is_some_and(|command| command.is_for_subscribers) {
            return Err(format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in \
                 this context",
                spec.name
            ));
        }
        if step.context.process.guards.options.is_standalone
            && spec.server().is_some()
            && matches!(spec.names().0, "cluster" | "asking")
        {
            return Err("ERR This instance has cluster support disabled".into());
        }
        if let ("shard|learn", Some(news)) = (spec.name, arguments.get(2)) {
            step.context.process.note_caller(step.now.mono, news);
        }
        if let Some(table) = &step.context.process.sharding.table {
            self.check_slots(table, spec, arguments, step)?;
        }
        if !step.context.process.is_watched(step.now.mono) {
            return Ok(());
        }
        self.check_missing_table(spec, arguments, step)?;
        self.check_guards(self.commands.carried(spec, arguments).map_or(spec, |(inner, _)| inner), step)
    }

    /// Returns whether the connection is a RESP2 subscriber. RESP2 cannot distinguish replies from pub/sub
    /// messages, so only a few commands are allowed in this mode.
    pub(in crate::gateway) fn is_in_subscriber_mode(&self) -> bool {
        self.subscriber.is_some() && self.protocol == Protocol::Resp2
    }

    /// Replies with `error` to a command that did not run. If a transaction is open, its EXEC will fail too,
    /// because it must not run without this command.
    #[cold]
    pub(super) fn reject(&mut self, error: Reply) {
        self.fail_transaction(&error);
        self.current.rejected = true;
        self.answer_now(error);
    }

    /// Rejects a command that no node can ever have run, such as an unknown command. The error is final even
    /// for a `ONCE` retry.
    #[cold]
    pub(super) fn reject_invalid(&mut self, error: Reply) {
        self.mark_invalid();
        self.reject(error);
    }

    /// Marks the current command as invalid: no node can ever have run it. Its error is then final even for a
    /// `ONCE` retry, and is not turned into `TRYAGAIN`.
    pub(in crate::gateway) fn mark_invalid(&mut self) {
        self.current.marks |= Stamp::INVALID;
    }

    /// Postpones the current command until this node has caught up with the leader.
    ///
    /// Sends a read barrier, and dispatches the command again when the barrier completes. This prevents
    /// spurious errors: for example, a node that has just started may not yet have applied the log entry that
    /// upgrades the feature level.
    #[cold]
    pub(super) fn catch_up(&mut self, arguments: &[Bytes], step: &mut Step<'_>) {
        // Move the command's stamp out of `current`, so that the statistics count the command only once, when
        // it runs again.
        let catch_up = CatchUp::new(core::mem::take(&mut self.current), arguments);
        let barrier = NodeRequest::new(Kind::Write, Request::Barrier, 0);
        self.submit(barrier.then(Continuation::CatchUp(Box::new(catch_up))), step);
    }

    /// Produces the response to an admitted command: calls the handler of a server command, or encodes a data
    /// command as a request.
    pub(super) fn respond(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        step: &mut Step<'_>,
    ) -> Result<Response, Reply> {
        match spec {
            CommandSpec::Server(command) => (command.handler)(self, arguments, step),
            CommandSpec::Data(info) if info.needs == Needs::Help => help(self, arguments, step),
            CommandSpec::Data(info) if info.name == "function|stats" => running_function(step).map_or_else(
                || Ok(Response::Request(self.request_of(info, arguments, step)?)),
                |reply| Ok(Response::Reply(reply)),
            ),
            CommandSpec::Data(info) if info.name.starts_with("pubsub|") => {
                match without_subscribers(self, arguments, step) {
                    Some(reply) => Ok(Response::Reply(reply)),
                    None => Ok(Response::Request(self.request_of(info, arguments, step)?)),
                }
            }
            CommandSpec::Data(info) => Ok(Response::Request(self.request_of(info, arguments, step)?)),
        }
    }

    /// Encodes a data command as a request for the node. Adds whatever else the command's spec needs, such as a
    /// random seed, or the continuation of a blocking command or of KEYS.
    #[inline(always)]
    pub(super) fn request_of(
        &self,
        info: &CommandInfo,
        arguments: &[Bytes],
        step: &mut Step<'_>,
    ) -> Result<NodeRequest, CommandError> {
        let (call, slot) = self.encode(info, arguments, step)?;
        let is_local = self.reads_locally(step) && self.watched.is_empty();
        Ok(match info.needs {
            Needs::Nothing | Needs::Help | Needs::Selection => NodeRequest::of(call, slot, is_local),
            Needs::RandomNumber => NodeRequest::of(call.drawing(|| self.draw(step.now)), slot, is_local),
            Needs::Waiting(at) => match kv::timeout(at, arguments) {
                // A command such as BLPOP does not block inside a transaction, or after the client has closed
                // its sending side.
                Some(timeout) if self.transaction.is_none() && !self.inbound.has_ended => {
                    Blocking::begin(&call, arguments, slot, timeout, at == TimeoutAt::Block)
                }
                _ => NodeRequest::of(call, slot, is_local),
            },
            Needs::KeptText => NodeRequest::of(self.keeping_text(call, arguments, step), slot, is_local),
            Needs::Pieces => {
                let listing = Box::new(Listing::of(arguments, self.database(), is_local));
                NodeRequest::of(call, slot, is_local).then(Continuation::List(listing))
            }
        })
    }

    /// Checks the lengths of a command's arguments, and encodes it. Also returns the hash slot of the first
    /// key, if `MOVED` redirects need it.
    #[inline(always)]
    pub(in crate::gateway) fn encode(
        &self,
        info: &CommandInfo,
        arguments: &[Bytes],
        step: &mut Step<'_>,
    ) -> Result<(Call, u16), CommandError> {
        let slot = self.settings.check(info, arguments, self.max_value)?;
        if let Some(Some(call)) = self.encoded.as_deref() {
            return Ok((call.clone(), slot));
        }
        // Do not encode a queued command in the buffer shared by all connections: it may wait a long time for
        // EXEC, and would keep the whole buffer alive. A large transaction has swapped in its own buffer.
        let shared = if self.transaction.as_ref().is_none_or(|it| it.has_own_space()) {
            step.out.space_for(arguments)
        } else {
            None
        };
        let mut own = BytesMut::new();
        let space = shared.unwrap_or(&mut own);
        let call = info.encode(arguments, space)?;
        Ok((self.prefix(info).wrap(call, space), slot))
    }

    /// Returns the prefix with which the next command is encoded: the selected database and, if the reply
    /// depends on it, the client's protocol version.
    #[inline]
    pub(super) fn prefix(&self, info: &CommandInfo) -> Prefix {
        let database = self.database();
        if info.is_by_protocol { database.with_resp2(self.protocol == Protocol::Resp2) } else { database }
    }

    /// Returns a pseudo-random number for commands such as SPOP. It is derived from the time, the connection id
    /// and the input offset, so it differs for each command.
    pub(in crate::gateway) fn draw(&self, now: Now) -> u64 {
        Rng::stream(now.mono ^ self.id.rotate_left(32), self.inbound.consumed).next_u64()
    }

    /// Turns an EVAL_RO into a write if the cluster does not know the script's text yet. The text then goes
    /// through the Raft log, so that a later EVALSHA finds it on every node. Otherwise returns `call`
    /// unchanged.
    #[inline(never)]
    fn keeping_text(&self, call: Call, arguments: &[Bytes], step: &Step<'_>) -> Call {
        let process = step.context.process;
        let is_new = |known: &kv::Sources| {
            arguments.get(1).is_some_and(|text| {
                text.len() <= kv::script_flags::MAX_TEXT && known.get(&kv::sha_of(text)).is_none()
            })
        };
        let may_log = !(process.disk_full || self.reads_locally(step) || self.encoded.is_some());
        if !may_log || !process.scripts.sources.as_ref().is_some_and(is_new) {
            return call;
        }
        self.database().wrap(scripted::pack(arguments, true, &mut BytesMut::new()), &mut BytesMut::new())
    }

    /// Attaches the ACL rules of this connection's user to a request that runs a script, so that the node that
    /// runs it can enforce them. Leaves other requests unchanged.
    #[cold]
    pub(super) fn restrict(&self, request: &mut Request, step: &Step<'_>) {
        // Ask for no report of the script's calls within `ONCE`, because the session would store the report as
        // part of the reply.
        let (process, reports) = (step.context.process, !matches!(request.bare(), Request::Once { .. }));
        if let Request::Write(command)
        | Request::Once { command, .. }
        | Request::Read(command)
        | Request::ReadLocal(command) = request.bare_mut()
            && self.commands.has_scripts()
            && scripted::is_script(command)
        {
            let rules = self.login.user().map(|user| user.grants()).unwrap_or_default();
            let terms = Terms {
                reports_denials: reports,
                reports_calls: reports
                    && (self.tracking.is_some() || !process.watchers.monitors().is_empty()),
                lacks_memory: process.guards.lacks_memory.is_some(),
                lacks_replicas: process.lacks_replicas(step.context.node, step.now.mono),
            };
            *command = scripted::restrict(command, &terms.encode(self.login.name(), &rules));
        }
    }
}

fn unknown_subcommand(container: &CommandInfo, name: &[u8]) -> Reply {
    let end = format!("'. Try {} HELP.", container.name.to_ascii_uppercase());
    Reply::quoting("ERR unknown subcommand '", name.get(..128).unwrap_or(name), &end)
}

/// Returns whether the command is really the first line or the `Host:` line of an HTTP request.
///
/// A malicious web page can make a browser POST commands to a server that only the browser's machine can reach.
/// To prevent that attack, nothing after such a line may run. Redis does the same.
fn is_http(arguments: &[Bytes]) -> bool {
    let is = |name: &[u8]| arguments.first().is_some_and(|first| first.eq_ignore_ascii_case(name));
    is(b"POST") || is(b"Host:")
}
