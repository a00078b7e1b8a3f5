//! Takes one parsed command to its response. Every command of a client passes the same checks here.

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
use crate::gateway::topology;
use crate::gateway::trace::Terms;
use crate::kv::{self, Prefix, scripted};
use crate::replica::Request;
use crate::rng::Rng;
use crate::time::Now;

impl Connection {
    /// Runs the current command, or queues it after MULTI. `is_caught_up` says that this node has just learned
    /// the cluster's level.
    #[inline]
    pub(super) fn run(&mut self, arguments: &[Bytes], is_caught_up: bool, step: &mut Step<'_>) {
        match self.current.command.and_then(|id| self.commands.spec(id)) {
            Some(CommandSpec::Data(info)) if self.is_plain(info, step) => {
                match self.request_of(info, arguments, step) {
                    Ok(request) => self.submit(request, step),
                    Err(error)
                        if error.limit().is_some() && !is_caught_up && self.may_miss_command_limits(step) =>
                    {
                        self.catch_up(arguments, step)
                    }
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

    /// Whether [`admit`](Self::admit) has nothing to check that encoding does not: the usual command.
    #[inline]
    fn is_plain(&self, info: &CommandInfo, step: &Step<'_>) -> bool {
        self.login.passes(info)
            && info.subcommands.is_empty()
            && info.old_pack.is_none()
            && info.level.max(self.client.database.level()) <= step.context.process.version.machine
            && self.transaction.is_none()
            && self.subscriber.is_none()
            && self.tracking.is_none()
            && self.current.marks == 0
            && (step.context.process.sharding.table.is_none() || info.has_one_key())
            && !step.context.process.is_watched(step.now.mono)
    }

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
        match self.check_level(innermost, its_arguments, step) {
            Ok(()) if is_caught_up || !takes_old_form(&innermost, its_arguments, step) => {}
            // The level never falls, so no earlier attempt has run either.
            Err(error) if is_caught_up => {
                self.mark_invalid();
                return self.refuse(spec, arguments, executes, &error.to_string(), step);
            }
            Ok(()) | Err(_) => return self.catch_up(arguments, step),
        }
        if executes && !is_caught_up && self.transaction.as_ref().is_some_and(|it| it.subscribes()) {
            return self.catch_up(arguments, step);
        }
        let is_queued = self.transaction.is_some() && in_multi(spec) != InMulti::Runs && !executes;
        let lacks_room = is_queued && step.context.process.usage.is_full && spec.has(Flag::DenyOom);
        // This node may not have applied the removals that its client has seen.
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

    /// Answers a command that was not admitted. If it `executes` a transaction, that ends.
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

    #[inline(always)]
    fn act_on(&mut self, response: Result<Response, Reply>, spec: CommandSpec, step: &mut Step<'_>) {
        match (response, spec) {
            (Ok(Response::Reply(reply)), _) | (Err(reply), CommandSpec::Server(_)) => self.answer_now(reply),
            (Err(error), CommandSpec::Data(_)) => self.reject(error),
            // Joined with the next command, its reply might be part of one long reply.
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

    /// Holds back a command of an application that would fail because the node has just started.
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

    /// Checks a command in Redis's order: arity, login, rights, the state of the connection.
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

    /// Checks that the cluster has the level for a command, as far as this node knows it.
    fn check_level(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        step: &Step<'_>,
    ) -> Result<(), CommandError> {
        let level = step.context.process.version.machine;
        spec.check_level(level)?;
        if spec.needs == Needs::Selection {
            // Clients send SELECT once, as they connect, and some go on after its error. A node that cannot
            // learn the level yet accepts it, because each command for that database is checked again.
            let can_learn = || !step.context.process.loading && topology::leader(step.context.node).is_some();
            if self.commands.database_in(arguments).is_ok_and(|database| database.level() > level)
                && can_learn()
            {
                self.refusals.has_missing_database |= self.transaction.is_none();
                return Err(CommandError::NEW_DATABASE);
            }
        } else if self.database().level() > level && (spec.server().is_none() || spec.keys.first != 0) {
            return Err(CommandError::NEW_DATABASE);
        }
        Ok(())
    }

    /// Whether replies and messages could be confused, so that few commands are allowed.
    pub(in crate::gateway) fn is_in_subscriber_mode(&self) -> bool {
        self.subscriber.is_some() && self.protocol == Protocol::Resp2
    }

    /// Answers a command that did not run. A transaction that lacks it must not run either.
    #[cold]
    pub(super) fn reject(&mut self, error: Reply) {
        self.fail_transaction(&error);
        self.current.rejected = true;
        self.answer_now(error);
    }

    /// The same for a command that no node can ever have run.
    #[cold]
    pub(super) fn reject_invalid(&mut self, error: Reply) {
        self.mark_invalid();
        self.reject(error);
    }

    /// Notes that no node can ever have run the current command, so its error is final also within `ONCE`.
    pub(in crate::gateway) fn mark_invalid(&mut self) {
        self.current.marks |= Stamp::INVALID;
    }

    /// A node that has just started, or whose cluster has, may not have applied the raise of the level yet.
    #[cold]
    pub(super) fn catch_up(&mut self, arguments: &[Bytes], step: &mut Step<'_>) {
        // The statistics count the command when it runs again.
        let catch_up = CatchUp::new(core::mem::take(&mut self.current), arguments);
        let barrier = NodeRequest::new(Kind::Write, Request::Barrier, 0);
        self.submit(barrier.then(Continuation::CatchUp(Box::new(catch_up))), step);
    }

    /// Calls the handler of an admitted command, or encodes it.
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
                // Nothing blocks in a transaction, or for a client that has sent its last byte.
                Some(timeout) if self.transaction.is_none() && !self.inbound.has_ended => {
                    let tries_first = at == TimeoutAt::Block
                        && step.context.process.version.machine >= kv::level::REDIS_7_4;
                    Blocking::begin(&call, arguments, slot, timeout, tries_first)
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

    /// Encodes a command. Also returns the hash slot of its first key, if redirects need it.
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
        // A queued command may wait for long, and must not keep the memory of others alive.
        let shared = if self.transaction.as_ref().is_none_or(|it| it.has_own_space()) {
            step.out.space_for(arguments)
        } else {
            None
        };
        let level = step.context.process.version.machine;
        let mut own = BytesMut::new();
        let space = shared.unwrap_or(&mut own);
        let mut call = info.encode(arguments, level, space)?;
        if level < kv::level::COMMAND_LIMITS && self.commands.has_scripts() {
            call = kv::for_old_cluster(call)?;
        }
        Ok((self.prefix(info).wrap(call, space), slot))
    }

    /// The prefix of the next command.
    #[inline]
    pub(super) fn prefix(&self, info: &CommandInfo) -> Prefix {
        let database = self.database();
        if info.is_by_protocol { database.with_resp2(self.protocol == Protocol::Resp2) } else { database }
    }

    /// A random number that differs for each command of each connection.
    pub(in crate::gateway) fn draw(&self, now: Now) -> u64 {
        Rng::stream(now.mono ^ self.id.rotate_left(32), self.inbound.consumed).next_u64()
    }

    /// EVAL_RO passes the log if its text is new, so that EVALSHA finds that on every node.
    #[inline(never)]
    fn keeping_text(&self, call: Call, arguments: &[Bytes], step: &Step<'_>) -> Call {
        let process = step.context.process;
        let is_new = |known: &kv::Sources| {
            arguments.get(1).is_some_and(|text| {
                text.len() <= kv::script_flags::MAX_TEXT && known.get(&kv::sha_of(text)).is_none()
            })
        };
        let may_log = process.version.machine >= kv::level::REDIS_7_4
            && !(process.disk_full || self.reads_locally(step) || self.encoded.is_some());
        if !may_log || !process.scripts.sources.as_ref().is_some_and(is_new) {
            return call;
        }
        self.database().wrap(scripted::pack(arguments, true, &mut BytesMut::new()), &mut BytesMut::new())
    }

    /// Adds the rules of this connection's user to a script.
    #[cold]
    pub(super) fn restrict(&self, request: &mut Request, step: &Step<'_>) {
        // A session would keep the report as a part of the reply.
        let (process, reports) = (step.context.process, !matches!(request.bare(), Request::Once { .. }));
        if let Request::Write(command)
        | Request::Once { command, .. }
        | Request::Read(command)
        | Request::ReadLocal(command) = request.bare_mut()
            && self.commands.has_scripts()
            && scripted::is_script(command)
        {
            let mut rules = self.login.user().map(|user| user.grants()).unwrap_or_default();
            if process.version.machine >= kv::level::REDIS_7_4 {
                let terms = Terms {
                    reports_denials: reports,
                    reports_calls: reports
                        && (self.tracking.is_some() || !process.watchers.monitors().is_empty()),
                    lacks_memory: process.guards.lacks_memory.is_some(),
                    lacks_replicas: process.lacks_replicas(step.context.node, step.now.mono),
                };
                rules = terms.encode(self.login.name(), &rules);
            }
            *command = scripted::restrict(command, &rules);
        }
    }
}

/// Whether a command would be encoded for level 0, and otherwise for a higher one. The old form is right only
/// while there is one database: FLUSHALL has the opcode of FLUSHDB then.
pub(super) fn takes_old_form(info: &CommandInfo, arguments: &[Bytes], step: &Step<'_>) -> bool {
    let encoded = |level| info.encode(arguments, level, &mut BytesMut::new());
    info.old_pack.is_some() && step.context.process.version.machine == 0 && encoded(0) != encoded(1)
}

fn unknown_subcommand(container: &CommandInfo, name: &[u8]) -> Reply {
    let end = format!("'. Try {} HELP.", container.name.to_ascii_uppercase());
    Reply::quoting("ERR unknown subcommand '", name.get(..128).unwrap_or(name), &end)
}

/// Whether these words are the first line or the `Host:` line of an HTTP request. A web page can make a browser
/// send commands in the body of one, to an address that only the browser's machine reaches. So nothing after
/// this line may run. Redis does the same.
fn is_http(arguments: &[Bytes]) -> bool {
    let is = |name: &[u8]| arguments.first().is_some_and(|first| first.eq_ignore_ascii_case(name));
    is(b"POST") || is(b"Host:")
}
