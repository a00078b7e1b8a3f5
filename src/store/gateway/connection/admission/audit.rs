//! Formats the lines of the audit log, which record which user ran an administrative command or failed to log
//! in, and from which address.

use alloc::format;

use bytes::Bytes;

use crate::command::{Flag, Group};
use crate::gateway::acl::{REDACTED, before_password};
use crate::gateway::connection::action::Action;
use crate::gateway::connection::{Connection, Step};
use crate::gateway::table::CommandSpec;

/// The maximum number of command arguments shown in an audit line.
const MAX_ARGS: usize = 64;

impl Connection {
    /// Writes an audit line if the command is administrative or changes a whole database, as FLUSHALL does.
    /// Passwords in the arguments are redacted.
    pub(in crate::gateway::connection) fn audit_command(
        &self,
        spec: CommandSpec,
        arguments: &[Bytes],
        is_allowed: bool,
        step: &mut Step<'_>,
    ) {
        let flushes =
            matches!(spec, CommandSpec::Data(info) if info.group == Group::Server && info.has(Flag::Write));
        if !spec.has(Flag::Admin) && !flushes {
            return;
        }
        let rest = arguments.get(if spec.names().1.is_some() { 2.. } else { 1.. }).unwrap_or_default();
        let shown = rest.get(..MAX_ARGS).unwrap_or(rest);
        let mut argv = match spec.server().and_then(|command| command.redact) {
            Some(redact) => redact(self, shown, step),
            None => shown.iter().map(|arg| before_password(arg)).collect(),
        };
        argv.insert(0, spec.name.replace('|', " ").to_ascii_uppercase());
        argv.extend((rest.len() > MAX_ARGS).then(|| "...".into()));
        let is_routine = is_allowed && spec.server().is_some_and(|command| (command.is_routine)(rest));
        self.audit(self.login.name(), &argv.join(" "), is_allowed, is_routine, step);
    }

    pub(in crate::gateway::connection) fn audit(
        &self,
        user: &[u8],
        command: &str,
        is_allowed: bool,
        is_routine: bool,
        step: &mut Step<'_>,
    ) {
        if step.context.process.takes_orders {
            let verdict = if is_allowed { "allowed" } else { "denied" };
            // Redact an unknown user name. It may be a password, because the arguments of AUTH are easily
            // swapped.
            let known = step.context.process.access.user(user);
            let user = known.map_or_else(|| REDACTED.into(), |_| before_password(user));
            let (peer, after) =
                (&self.client.peer, step.context.node.raft.as_ref().map_or(0, |raft| raft.applied));
            let line =
                format!("audit: {verdict} user=\"{user}\" addr={peer} command=\"{command}\" after={after}");
            step.out.push(Action::Audit { line, is_routine });
        }
    }
}
