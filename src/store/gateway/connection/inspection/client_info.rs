//! Stores the information that CLIENT LIST shows about a connection, and formats it as a line.

use alloc::string::String;
use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::gateway::connection::Connection;
use crate::gateway::table::{CommandId, Commands};
use crate::internal::methods::*;
use crate::kv::Prefix;
use crate::redis::resp::write;
use crate::time::{Micros, Now};

/// The maximum number of bytes of a command's name that CLIENT LIST shows.
const SHOWN: usize = 24;

/// The information about a client that CLIENT LIST shows.
#[derive(Debug)]
pub(crate) struct ClientInfo {
    pub(in crate::gateway::connection) peer: String,
    pub(in crate::gateway::connection) local: String,
    pub(crate) name: Vec<u8>,
    pub(crate) library: Vec<u8>,
    pub(crate) library_version: Vec<u8>,
    /// The selected database.
    pub(crate) database: Prefix,
    created: Micros,
    pub(in crate::gateway::connection) last_activity: Micros,
    last_command: LastCommand,
    /// The full name of the last command's subcommand, such as `client|list`, if it had a subcommand.
    pub(in crate::gateway::connection) subcommand: Option<&'static str>,
}

/// The most recent command. It is shown in CLIENT LIST, and also caches the lookup by name, because a client
/// often repeats the same command.
#[derive(Debug, Default)]
struct LastCommand {
    /// The command's name as the client sent it, truncated to `SHOWN` bytes.
    name: SmallVec<[u8; SHOWN]>,
    id: Option<CommandId>,
}

impl ClientInfo {
    pub(in crate::gateway::connection) fn new(peer: &str, now: Now) -> Self {
        Self {
            peer: peer.into(),
            local: String::new(),
            name: Vec::new(),
            library: Vec::new(),
            library_version: Vec::new(),
            database: Prefix::NONE,
            created: now.mono,
            last_activity: now.mono,
            last_command: LastCommand::default(),
            subcommand: None,
        }
    }

    /// Records that the client was active at `now`, which resets its idle time.
    pub(in crate::gateway::connection) fn note_activity(&mut self, now: Now) {
        self.last_activity = self.last_activity.max(now.mono);
    }

    /// Records `name` as the most recent command. Returns the command's id, or `None` if it is unknown.
    pub(in crate::gateway::connection) fn note_command(
        &mut self,
        name: &[u8],
        commands: &Commands,
    ) -> Option<CommandId> {
        let last = &mut self.last_command;
        // A cached name of the maximum length may have been truncated, so it never counts as a cache hit.
        if last.name.len() == SHOWN || last.name.as_slice() != name {
            last.name.clear();
            last.name.extend_from_slice(name.get(..SHOWN).unwrap_or(name));
            (last.id, self.subcommand) = (commands.id_of(name), None);
        }
        last.id
    }
}

impl Connection {
    /// Returns the reply to CLIENT GETREDIR: the id of the connection that receives invalidations, 0 without a
    /// redirect, or -1 if tracking is off.
    pub(in crate::gateway) fn redirect(&self) -> i64 {
        self.tracking.as_ref().map_or(-1, |it| it.redirect.unwrap_or(0).cast_signed())
    }

    /// Appends this connection's CLIENT LIST line, with the same fields and order as Redis. Fields that have no
    /// meaning here get the value that an idle Redis would show.
    pub(in crate::gateway::connection) fn describe_line(&self, now: Now, out: &mut Vec<u8>) {
        let client = &self.client;
        let seconds = |since: Micros| now.mono.saturating_sub(since) / 1_000_000;
        write::text(
            out,
            format_args!("id={} addr={} laddr={} fd=-1 name=", self.id, client.peer, client.local),
        );
        out.extend_from_slice(&client.name);
        let [sub, psub, ssub] = self.subscriptions();
        let tracking = self.tracking.as_ref();
        let flags = [
            ('P', self.subscriber.is_some()),
            ('O', self.modes.is_monitor),
            ('x', self.transaction.is_some()),
            (
                'b',
                self.is_waiting()
                    || matches!(self.held, Some(crate::gateway::connection::step::Held::Paused(..))),
            ),
            ('t', tracking.is_some()),
            ('R', tracking.is_some_and(|it| it.is_broken)),
            ('B', tracking.is_some_and(|it| !it.prefixes.is_empty())),
            ('r', self.modes.readonly != crate::gateway::connection::admission::readonly::ReadOnly::Off),
            ('e', self.modes.is_exempt),
        ];
        let mut flags: String =
            flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        flags.extend(flags.is_empty().then_some('N'));
        write::text(
            out,
            format_args!(
                " age={} idle={} flags={flags} db={} sub={sub} psub={psub} ssub={ssub} multi={} watch={} \
                 qbuf={} qbuf-free={} argv-mem=0 multi-mem={} rbs=0 rbp=0 obl={} oll={} omem={} tot-mem={} \
                 events={} cmd=",
                seconds(client.created),
                seconds(client.last_activity),
                client.database.number(),
                self.transaction.as_ref().map_or(-1, |transaction| transaction.len() as i64),
                self.watched.len(),
                self.inbound.input.filled().len(),
                self.inbound.input.capacity().saturating_sub(self.inbound.input.filled().len()),
                self.transaction.as_ref().map_or(0, |it| it.memory()),
                self.output.len(),
                self.queue.len(),
                self.queue.reply_bytes(),
                self.memory(),
                if self.output.len() == 0 { "r" } else { "rw" },
            ),
        );
        let shown = |b: &u8| if b.is_ascii_graphic() { b.to_ascii_lowercase() } else { b'?' };
        match client.subcommand.map_or(&client.last_command.name[..], str::as_bytes) {
            b"" => out.extend_from_slice(b"NULL"),
            name => out.extend(name.iter().map(shown)),
        }
        out.extend_from_slice(b" user=");
        out.extend_from_slice(self.login.name());
        write::text(
            out,
            format_args!(" redir={} resp={} lib-name=", self.redirect(), self.protocol.number()),
        );
        out.extend_from_slice(&client.library);
        out.extend_from_slice(b" lib-ver=");
        out.extend_from_slice(&client.library_version);
        out.extend_from_slice(if self.modes.takes_redirects { b" capa=r\n" } else { b"\n" });
    }
}
