//! Authenticates a connection, and checks its commands against the user's ACL permissions.
//!
//! Users are replicated through the Raft log, so they can change at any time, and a node that has just started
//! may not know them yet. Each connection caches its user, and looks it up again when `Access::generation`
//! changes.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::confirmation::Confirmation;
use crate::command::{CommandInfo, Flag, Group};
use crate::gateway::Process;
use crate::gateway::acl::{Access, DEFAULT, Denial, Hash, Reason, Refusal, User};
use crate::gateway::connection::batching::assembly::split_reply;
use crate::gateway::connection::step::Held;
use crate::gateway::connection::{Action, Connection, Step};
use crate::gateway::reply::{self, Reply};
use crate::gateway::server::kills_sessions_of_others;
use crate::gateway::table::CommandSpec;
use crate::internal::Owner;
use crate::redis::pubsub::Interest;
use crate::redis::resp::{RequestLimits, Value};
use crate::time::Micros;

/// The time that a connection may take to log in. A connection above the maximum number of clients gets only
/// `TIMEOUT_IN_RESERVE`.
const TIMEOUT: Micros = 60_000_000;
const TIMEOUT_IN_RESERVE: Micros = 2_000_000;

/// The number of failed login attempts after which a connection is closed.
const MAX_FAILURES: u8 = 32;

#[derive(Debug, Default)]
pub(crate) struct Login {
    user: Option<Arc<User>>,
    /// The hash of the password used to log in, kept so that the login can be verified again after the node
    /// catches up.
    password: Option<Hash>,
    /// The generation of the [`Access`] at the time when `user` was looked up. `catch_ups` is its catch-up
    /// count at that time.
    generation: Option<u64>,
    catch_ups: u64,
    pub(in crate::gateway::connection) confirmation: Confirmation,
    failures: u8,
    /// Whether the user may run all commands on all keys. `is_unrestricted` additionally requires access to all
    /// channels.
    has_all_data: bool,
    pub(crate) is_unrestricted: bool,
    /// Whether the user has changed since the connection's subscriptions were last checked against its
    /// permissions.
    pub(crate) has_changed: bool,
    /// The time at which the connection is closed if it has not logged in.
    pub(crate) deadline: Option<Micros>,
    /// Whether the connection exceeds the maximum number of clients, so that only an administrator may log in
    /// on it.
    pub(crate) is_in_reserve: bool,
}

impl Login {
    /// The size limits for a request from a client that has not logged in. They match those of Redis.
    pub(crate) const LIMITS: RequestLimits = RequestLimits { line: 16 << 10, arguments: 10, bytes: 16 << 10 };

    pub(crate) fn user(&self) -> Option<&Arc<User>> {
        self.user.as_ref()
    }

    pub(crate) fn name(&self) -> &[u8] {
        self.user.as_ref().map_or(DEFAULT, |user| &user.name)
    }

    #[inline]
    pub(crate) fn is_outdated(&self, access: &Access) -> bool {
        self.generation != Some(access.generation())
    }

    /// Returns whether this login may have been checked against outdated users, and would fail now.
    ///
    /// A leader has the newest users, unless it has just taken office. It then catches up first, which `renew_login` notices.
    pub(super) fn is_refuted(&self, process: &Process) -> bool {
        let accepts = |user: Arc<User>| user.accepts(self.password.as_ref());
        !(self.confirmation.is_done() || process.node.leads || planted!("old-password-logs-in"))
            && !process.access.is_in_file(self.name())
            && !process.access.user(self.name()).is_some_and(accepts)
    }

    /// Returns whether a data command can skip both the permission check and the audit log.
    #[inline]
    pub(in crate::gateway::connection) fn passes(&self, info: &CommandInfo) -> bool {
        self.has_all_data && !matches!(info.group, Group::Server | Group::Pubsub)
    }

    /// Returns the owner under which this connection opens and uses `ONCE` sessions. It is derived from the
    /// user, so that users cannot use each other's sessions.
    pub(crate) fn owner(&self) -> Owner {
        Self::owner_for(self.user.as_deref())
    }

    pub(crate) fn owner_for(user: Option<&User>) -> Owner {
        match user.filter(|user| user.name != DEFAULT) {
            Some(user) if planted!("owner-has-16-bits") => Owner::named(&user.name),
            Some(user) => Owner::identified(&user.name, user.identity),
            None => Owner::default(),
        }
    }
}

impl Connection {
    /// Ends the connection if it has requests at a follower while its user loses permissions, or its login is refuted.
    ///
    /// A follower may have admitted those requests after the change was acknowledged elsewhere, and before it has applied
    /// that. Call this before any reply is taken, because a read that waited for the change sees later data. A blocked
    /// command is checked again by `review_wait` instead.
    #[cold]
    pub(in crate::gateway::connection) fn revoke_requests(&mut self, step: &mut Step<'_>) {
        let (process, pending) = (step.context.process, self.queue.pending());
        let Some(old) = self.login.user.as_ref().filter(|_| !process.node.leads && !pending.is_empty())
        else {
            return;
        };
        let covers = |new: Arc<User>| new.identity == old.identity && new.covers(old);
        if !self.login.is_refuted(process)
            && (self.is_blocked || process.access.user(&old.name).is_some_and(covers))
        {
            return;
        }
        step.out.push(Action::Observe(Interest::Revoked));
        if pending.reads > 0 || self.is_blocked { self.close(step) } else { self.close_after_replies() }
    }

    /// Reloads the node's options and the connection's user after either has changed.
    ///
    /// As in Redis, a connection stays logged in if its user gets a new password or is switched `off`. The
    /// connection closes if its user was deleted. The password is verified again only if the node has caught up
    /// since the last lookup, or if the login is not [confirmed](super::confirmation), because it may then have been checked
    /// against outdated users.
    #[cold]
    pub(in crate::gateway::connection) fn renew_login(&mut self, step: &Step<'_>) {
        self.follow_options(&step.context.process.guards.options);
        let access = &step.context.process.access;
        let Some(old) = &self.login.user else { return self.log_out(step) };
        // Compare identities, not only names: the user may have been deleted and created again under the same
        // name since the last step.
        let is_same = |new: &Arc<User>| new.identity == old.identity || planted!("namesake-inherits-logins");
        let Some(new) = access.user(&old.name).filter(is_same) else {
            self.set_user(None, step);
            return self.close_after_replies();
        };
        if new.accepts(self.login.password.as_ref()) {
            return self.set_user(Some(new), step);
        } else if self.login.catch_ups == access.catch_ups.get()
            && !self.login.is_refuted(step.context.process)
        {
            // The login has come before this change, so no later change may refute it.
            self.login.confirmation.finish();
            return self.set_user(Some(new), step);
        }
        self.set_user(None, step);
        // Close the connection in two cases. A client that sent a password would not expect `NOAUTH`, but it
        // does reconnect and log in again. A held command was admitted under the outdated users, and must not
        // run.
        if self.login.password.is_some() || !matches!(self.held, None | Some(Held::Paused(..))) {
            self.close_after_replies();
        }
    }

    /// Resets the connection to the default user if that user needs no password, and to no user otherwise.
    pub(in crate::gateway) fn log_out(&mut self, step: &Step<'_>) {
        let default = step.context.process.access.user(DEFAULT);
        self.login.password = None;
        self.login.confirmation.reset();
        self.set_user(default.filter(|user| user.accepts(None) && !self.login.is_in_reserve), step);
    }

    /// Returns the maximum size and number of arguments of a command. The same limits apply to a whole
    /// transaction.
    pub(in crate::gateway::connection) fn request_limits(&self) -> RequestLimits {
        let (usual, long) = (RequestLimits::default(), self.max_long_request);
        RequestLimits {
            bytes: self.settings.max_command.max(long).min(self.limits.request),
            arguments: usual.arguments.max(long / size_of::<Bytes>()),
            ..usual
        }
    }

    /// Adopts the cluster's `proto-max-bulk-len` as this connection's size limit, unless its settings specify
    /// their own limits.
    #[cold]
    pub(in crate::gateway::connection) fn follow_command_limits(
        &mut self,
        command_limits: &crate::kv::CommandLimits,
    ) {
        if self.commands.has_scripts() && self.settings.follows_cluster() {
            (self.max_value, self.max_long_request) = (command_limits.value, command_limits.message);
            if self.is_logged_in() {
                self.inbound.parser.limit(self.request_limits());
            }
        }
    }

    /// Sets or clears the connection's user, and updates everything that depends on it: the parser's limits,
    /// the login deadline, the cached permission flags and the output limit.
    fn set_user(&mut self, user: Option<Arc<User>>, step: &Step<'_>) {
        let full = self.request_limits();
        let (login, access) = (&mut self.login, &step.context.process.access);
        let timeout = if login.is_in_reserve { TIMEOUT_IN_RESERVE } else { TIMEOUT };
        self.inbound.parser.limit(if user.is_some() { full } else { Login::LIMITS });
        login.deadline =
            user.is_none().then(|| login.deadline.unwrap_or(step.now.mono.saturating_add(timeout)));
        login.has_all_data = !self.modes.is_sentinel && user.as_ref().is_some_and(|user| user.has_all_data());
        login.is_unrestricted =
            login.has_all_data && user.as_ref().is_some_and(|user| user.has_all_channels());
        login.has_changed = true;
        (login.user, login.generation, login.catch_ups) =
            (user, Some(access.generation()), access.catch_ups.get());
        self.output_limit = self.usual_output_limit();
    }

    /// Returns the amount of buffered output, in bytes, at which the connection stops starting commands.
    /// `ClientMemory` lowers this limit when memory is short.
    pub(in crate::gateway::connection) fn usual_output_limit(&self) -> usize {
        if self.is_logged_in() { self.settings.output_soft_limit.max(1) } else { Login::LIMITS.bytes }
    }

    pub(in crate::gateway) fn log_in(
        &mut self,
        name: &[u8],
        password: &[u8],
        step: &mut Step<'_>,
    ) -> Result<(), Reply> {
        let (process, password) = (step.context.process, Hash::of(password));
        let Some(user) = process.access.user(name).filter(|user| user.accepts(Some(&password))) else {
            // The user or the password may be in log entries that this node has not applied yet. Reply
            // `LOADING` in that case, because clients do not retry after `WRONGPASS`.
            let may_be_right = process.may_miss_users() && !process.access.is_in_file(name);
            // Do not log a denial for a user who may simply not be loaded yet. A wrong password for a known
            // user is always logged, because it may be a guessing attack.
            if !may_be_right || process.access.user(name).is_some() {
                self.record(Refusal::new(Reason::Auth, "toplevel", b"AUTH", name), step);
                self.audit(name, "AUTH", false, false, step);
            }
            self.login.failures = self.login.failures.saturating_add(1);
            if self.login.failures >= MAX_FAILURES {
                self.close_after_replies();
            }
            let wrong = "WRONGPASS invalid username-password pair or user is disabled.";
            return Err(Reply::error(if may_be_right { reply::LOADING } else { wrong }));
        };
        if self.login.is_in_reserve && !user.is_admin(self.commands) {
            return Err(Reply::error(self.close_over_limit()));
        }
        self.login.password = Some(password);
        self.login.confirmation.reset();
        self.set_user(Some(user), step);
        if !process.access.is_in_file(name) {
            self.ask_for_confirmation(step);
        }
        Ok(())
    }

    /// Starts closing a connection that exceeds the maximum number of clients, and returns the error to send.
    pub(in crate::gateway) fn close_over_limit(&mut self) -> &'static str {
        self.close_after_replies();
        "ERR max number of clients reached"
    }

    /// Checks that the client is logged in and has permission for a command, and writes the command's audit
    /// line.
    ///
    /// `was_allowed` is set if the command passed this check before and is being dispatched a second time. It
    /// then gets a second audit line only if it is denied.
    pub(in crate::gateway::connection) fn authorize(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        was_allowed: bool,
        step: &mut Step<'_>,
    ) -> Result<(), String> {
        if spec.has(Flag::NoAuth) {
            return Ok(());
        }
        let process = step.context.process;
        let (audited, argv) = self.commands.carried(spec, arguments).unwrap_or((spec, arguments));
        let verdict = match &self.login.user {
            None if self.login.is_in_reserve => return Err(self.close_over_limit().into()),
            None => return Err("NOAUTH Authentication required.".into()),
            // The user's permissions may be outdated while the node is loading, so reply `LOADING` to an admin
            // command without checking or auditing it. Data commands are refused later, when they are
            // submitted. FOUND is meant for empty nodes, and acts only where no cluster and so no user exists.
            Some(user)
                if process.may_miss_users()
                    && spec.has(Flag::Admin)
                    && spec.name != "found"
                    && !process.access.is_in_file(&user.name) =>
            {
                return Err(reply::LOADING.into());
            }
            Some(_) if self.login.is_unrestricted => Ok(()),
            Some(user) => self
                .check_permissions(user, spec, arguments)
                .map_err(|denial| self.denied(&denial, argv, step)),
        };
        if !was_allowed || verdict.is_err() {
            self.audit_command(audited, argv, verdict.is_ok(), step);
        }
        verdict
    }

    /// Checks that `user` may run a command and, for `ONCE`, also the command that it wraps.
    pub(in crate::gateway) fn check_permissions<'a>(
        &self,
        user: &User,
        spec: CommandSpec,
        arguments: &'a [Bytes],
    ) -> Result<(), Denial<'a>> {
        user.authorize(spec.info(), arguments)?;
        if kills_sessions_of_others(&spec, arguments, user) && !user.administers(&spec) {
            return Err(Denial { command: spec.info(), key: None });
        }
        let inner = self.commands.carried(spec, arguments);
        inner.map_or(Ok(()), |(spec, arguments)| user.authorize(spec.info(), arguments))
    }

    /// Checks stored commands against the user's current permissions, after the users have changed. `commands`
    /// is a sequence of RESP arrays. Returns the error for the first command that is denied.
    pub(in crate::gateway::connection) fn check_permissions_again(
        &self,
        mut commands: &[u8],
        step: &Step<'_>,
    ) -> Option<String> {
        while !commands.is_empty() {
            let next = split_reply(commands)
                .map(|(command, after)| (Value::parse(&Bytes::copy_from_slice(command)), after));
            let Some((Ok(Value::Array(argv)), after)) = next else {
                return Some("NOPERM the permissions have changed".into());
            };
            let argv: Vec<Bytes> = argv.iter().filter_map(Value::text).cloned().collect();
            if let Some(spec) = self.commands.resolve(&argv)
                && let Err(denial) = self.check_permissions(self.login.user()?, spec, &argv)
            {
                return Some(self.denied(&denial, &argv, step));
            }
            commands = after;
        }
        None
    }

    /// Records a denial in ACL LOG, and returns the error for the client.
    #[cold]
    fn denied(&self, denial: &Denial<'_>, arguments: &[Bytes], step: &Step<'_>) -> String {
        self.record_denial(denial, false, step);
        let own = denial.error_of_pattern(arguments);
        own.map_or_else(|| format!("NOPERM {}", denial.text(self.login.name())), String::from)
    }

    pub(in crate::gateway::connection) fn record_denial(
        &self,
        denial: &Denial<'_>,
        in_script: bool,
        step: &Step<'_>,
    ) {
        let name = denial.command.name.to_ascii_lowercase();
        let (reason, object) = match denial.key {
            Some(name) if denial.command.channels.is_some() => (Reason::Channel, &name[..]),
            Some(key) => (Reason::Key, &key[..]),
            None => (Reason::Command, name.as_bytes()),
        };
        let context = match self.transaction {
            _ if in_script => "lua",
            Some(_) => "multi",
            None => "toplevel",
        };
        self.record(Refusal::new(reason, context, object, self.login.name()), step);
    }

    fn record(&self, refusal: Refusal, step: &Step<'_>) {
        let (process, mut client) = (step.context.process, Vec::new());
        self.describe_line(step.now, &mut client);
        process.access.refusals.borrow_mut().add(
            step.now,
            refusal,
            client,
            process.guards.options.acllog_max_len,
        );
    }
}
