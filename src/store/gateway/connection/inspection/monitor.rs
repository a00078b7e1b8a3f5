//! The connection's part of MONITOR, SLOWLOG and CLIENT PAUSE: reports its commands to monitors, times them for
//! the slow log, and holds them back while clients are paused.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::{Flag, Pause};
use crate::gateway::acl::REDACTED;
use crate::gateway::connection::replies::notice::Content;
use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::step::Held;
use crate::gateway::connection::{Connection, Step};
use crate::gateway::process::{Clocks, SlowCommand};
use crate::gateway::table::CommandSpec;
use crate::gateway::trace::Report;
use crate::internal::methods::*;
use crate::kv::scripted::is_read;
use crate::redis::resp::write;
use crate::replica::Request;

/// The maximum number of bytes of a command that a MONITOR line shows.
const MAX_SHOWN: usize = 16 << 10;

/// Information about pending commands, kept in case they have to be added to the slow log.
#[derive(Debug, Default)]
pub(in crate::gateway::connection) struct Timing {
    /// The number, encoded command and start time of each pending request. The encoded command is kept because
    /// copying the client's arguments would cost more.
    sent: VecDeque<(u64, Bytes, Clocks)>,
    /// The original arguments of pending commands. Used only while the slow log's threshold is 0, so that it
    /// records every command.
    said: VecDeque<SlowCommand>,
}

impl Connection {
    /// Sends an admitted command to the MONITOR clients. If the slow log records every command, also keeps the
    /// arguments until the reply is written.
    pub(in crate::gateway::connection) fn show_command(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        step: &mut Step<'_>,
    ) {
        let (process, argv) = (step.context.process, self.without_passwords(spec, arguments, step));
        if process.slow_log.takes_all() && !spec.flags.contains(&"skip_slowlog") {
            self.timing.said.push_back(SlowCommand::of(&argv, 0));
            self.current.marks |= Stamp::SAID;
        }
        if !spec.has(Flag::Admin) {
            tell_monitors(format_args!("{} {}", self.database().number(), self.client.peer), &argv, step);
        }
    }

    /// Strips the report of called commands from a script's reply, and processes it. Executed commands go to
    /// MONITOR clients, denied commands go to ACL LOG, and the keys that were read go to client-side caching.
    #[cold]
    pub(in crate::gateway::connection) fn take_report(
        &mut self,
        number: u64,
        reply: &mut Bytes,
        step: &mut Step<'_>,
    ) {
        let Some(calls) = Report::take(reply) else { return };
        self.track_calls(number, &calls, step);
        for (database, argv) in calls.iter().filter_map(|call| call.split_first()) {
            if !database.is_empty() {
                tell_monitors(format_args!("{} lua", database.escape_ascii()), argv, step);
            } else if let Some((user, spec)) = self.login.user().zip(self.commands.resolve(argv))
                && let Err(denial) = self.check_permissions(user, spec, argv)
            {
                self.record_denial(&denial, true, step);
            }
        }
    }

    fn without_passwords(&self, spec: CommandSpec, arguments: &[Bytes], step: &Step<'_>) -> Vec<Bytes> {
        let (spec, own) = self.commands.carried(spec, arguments).unwrap_or((spec, arguments));
        let (names, rest) =
            arguments.split_at(arguments.len() - own.len() + 1 + usize::from(spec.names().1.is_some()));
        let mut argv = names.to_vec();
        if let Some(redact) = spec.server().and_then(|command| command.redact) {
            let shown = redact(self, rest.get(..64).unwrap_or(rest), step);
            argv.extend(
                shown.iter().flat_map(|it| it.split(' ')).map(|it| Bytes::copy_from_slice(it.as_bytes())),
            );
        } else {
            // Redact all arguments of AUTH and HELLO except the protocol version and the `AUTH` keyword,
            // because a mistyped login may have its password in any position.
            let is_safe = |at, arg: &Bytes| match (spec.name, at) {
                ("hello", 0) => arg.len() == 1,
                ("hello", 1) => arg.eq_ignore_ascii_case(b"auth"),
                _ => !spec.has(Flag::NoAuth),
            };
            argv.extend(
                (0..).zip(rest).map(|(at, it)| if is_safe(at, it) { it.clone() } else { REDACTED.into() }),
            );
        }
        argv
    }

    /// Adds a command to the slow log when its reply is written, using the arguments that `show_command` kept.
    pub(in crate::gateway::connection) fn log_said(&mut self, stamp: Stamp, step: &Step<'_>) {
        if let Some(command) = self.timing.said.pop_front() {
            let command = command.waited(
                step.now.mono.saturating_sub(stamp.parsed),
                &self.client.peer,
                &self.client.name,
            );
            step.context.process.slow_log.add(step.now.wall, command);
        }
    }

    #[inline]
    pub(in crate::gateway::connection) fn time_request(
        &mut self,
        number: u64,
        request: &Request,
        step: &Step<'_>,
    ) {
        if step.context.process.slow_log.times_requests()
            && let Request::Write(command)
            | Request::Read(command)
            | Request::ReadLocal(command)
            | Request::Once { command, .. } = request.bare()
        {
            self.timing.sent.push_back((
                number,
                command.clone(),
                Clocks::of(step.now.mono, step.context.process),
            ));
        }
    }

    /// Stops timing the request `number`, whose outcome has arrived, and adds its command to the slow log if
    /// the client waited too long.
    #[inline]
    pub(in crate::gateway::connection) fn time_outcome(&mut self, number: u64, step: &Step<'_>) {
        let sent = &mut self.timing.sent;
        let Some(at) = sent.iter().position(|it| it.0 == number) else { return };
        if let Some((_, command, start)) = if at == 0 { sent.pop_front() } else { sent.remove(at) }
            && let Some(waited) = self.queue.stamp(number).map(|it| step.now.mono.saturating_sub(it.parsed))
            && step.context.process.slow_log.takes(step.now.mono, waited)
        {
            self.log_slow(&command, start, waited, step);
        }
    }

    #[cold]
    fn log_slow(&self, command: &Bytes, start: Clocks, waited: u64, step: &Step<'_>) {
        let (process, log) = (step.context.process, &step.context.process.slow_log);
        let (mut argv, may_write) =
            (log.words(command), self.commands.joining.is_none() || !is_read(command));
        let cause = log.cause(&argv, may_write, waited, [start, Clocks::of(step.now.mono, process)]);
        if let Some([first, others @ ..]) =
            self.commands.joining.and_then(|it| (it.split)(command)).as_deref()
        {
            argv = log.words(first);
            argv.push(format!("... ({} more commands)", others.len()).into());
        }
        log.add_wait(
            step.now,
            cause,
            SlowCommand::of(&argv, 0).waited(waited, &self.client.peer, &self.client.name),
        );
    }

    /// Holds the current command back if CLIENT PAUSE applies to it. Returns whether the command was held back.
    pub(in crate::gateway::connection) fn pause(
        &mut self,
        spec: CommandSpec,
        arguments: &[Bytes],
        step: &Step<'_>,
    ) -> bool {
        let (spec, own) = self.commands.carried(spec, arguments).unwrap_or((spec, arguments));
        if spec.pause == Pause::Never || self.modes.is_sentinel {
            return false;
        }
        let writes = self.may_write(spec, own, step);
        let until = step.context.process.watchers.hold(self.id, writes, step.now.mono);
        self.held = until.map(|until| Held::Paused(until, self.current, arguments.into()));
        self.held.is_some()
    }
}

fn tell_monitors(origin: core::fmt::Arguments<'_>, argv: &[Bytes], step: &mut Step<'_>) {
    let (monitors, wall) = (step.context.process.watchers.monitors(), step.now.wall);
    if !monitors.is_empty() {
        let mut line = format!("+{}.{:03}000 [{origin}]", wall / 1000, wall % 1000).into();
        quote(argv, &mut line);
        let line = Bytes::from(line);
        monitors.into_iter().for_each(|to| Content::Command(line.clone()).tell(to, step));
    }
}

/// Appends the arguments to a MONITOR line, quoted and escaped so that redis-cli can parse them, and terminates
/// the line.
fn quote(argv: &[Bytes], line: &mut Vec<u8>) {
    for (at, arg) in argv.iter().enumerate() {
        let Some(room) = MAX_SHOWN.checked_sub(line.len()) else {
            write::text(line, format_args!(" \"... ({} more arguments)\"", argv.len() - at));
            break;
        };
        line.extend(b" \"");
        for &byte in arg.iter().take(room) {
            match byte {
                b'\'' => line.push(byte),
                _ => line.extend(byte.escape_ascii()),
            }
        }
        if arg.len() > room {
            write::text(line, format_args!("... ({} more bytes)", arg.len() - room));
        }
        line.push(b'"');
    }
    line.extend(b"\r\n");
}
