//! CLIENT: the name and the statistics of a connection.

use alloc::vec::Vec;

use bytes::Bytes;
use smallvec::SmallVec;

use super::command_stats::CommandId;
use super::commands::Commands;
use super::help::other_subcommand;
use super::reply::{Reply, c_string, number, of_error};
use super::{Connection, Order, Step, Victims};
use crate::codec::resp::{parse_integer, write};
use crate::command::CommandError;
use crate::time::{Micros, Now};

/// Redis's error for a name that would make CLIENT LIST ambiguous.
pub(super) const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";

/// The longest client name. Redis has no limit.
const MAX_NAME: usize = 1024;

/// How many bytes of a command's name are shown.
const SHOWN: usize = 24;

/// The data for CLIENT LIST.
#[derive(Debug)]
pub(super) struct About {
    pub(super) peer: alloc::string::String,
    name: Vec<u8>,
    library: Vec<u8>,
    library_version: Vec<u8>,
    created: Micros,
    pub(super) last_heard: Micros,
    last_command: LastCommand,
}

/// The last command. It is kept for CLIENT LIST, and to look up the next command faster, which is
/// mostly the same.
#[derive(Debug, Default)]
struct LastCommand {
    /// Its name as the client sent it, shortened.
    name: SmallVec<[u8; SHOWN]>,
    id: Option<CommandId>,
}

impl About {
    pub(super) fn new(peer: &str, now: Now) -> Self {
        Self {
            peer: peer.into(),
            name: Vec::new(),
            library: Vec::new(),
            library_version: Vec::new(),
            created: now.mono,
            last_heard: now.mono,
            last_command: LastCommand::default(),
        }
    }

    /// Records that bytes have arrived.
    pub(super) fn heard(&mut self, now: Now) {
        self.last_heard = self.last_heard.max(now.mono);
    }

    /// Records a command, and returns its id if it exists.
    pub(super) fn runs(&mut self, name: &[u8], commands: &Commands) -> Option<CommandId> {
        let last = &mut self.last_command;
        // One that fills the space may have been cut.
        if last.name.len() == SHOWN || last.name.as_slice() != name {
            last.name.clear();
            last.name.extend_from_slice(name.get(..SHOWN).unwrap_or(name));
            last.id = CommandId::find(name, commands);
        }
        last.id
    }

    pub(super) fn set_name(&mut self, name: &[u8]) {
        self.name = name.to_vec();
    }

    pub(super) fn forget_names(&mut self) {
        self.name.clear();
    }
}

/// Whether `name` can stand in CLIENT LIST without ambiguity.
pub(super) fn is_name(name: &[u8]) -> bool {
    name.len() <= MAX_NAME && name.iter().all(|b| (b'!'..=b'~').contains(b))
}

/// Selects the lines of CLIENT LIST.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Filter {
    #[default]
    All,
    /// Selects the clients of one type.
    Type(ClientType),
    /// Selects these ids, in ascending order. There may be many ids and many lines.
    Ids(Vec<u64>),
}

impl Filter {
    /// The selected lines.
    pub(super) fn apply(&self, lines: &[u8]) -> Vec<u8> {
        let wanted = |line: &&[u8]| match self {
            Self::All => true,
            Self::Type(wanted) => {
                *wanted == ClientType::of(line.windows(8).any(|field| field == b" flags=P"))
            }
            Self::Ids(ids) => line_id(line).is_some_and(|id| ids.binary_search(&id).is_ok()),
        };
        lines.split_inclusive(|&b| b == b'\n').filter(wanted).collect::<Vec<_>>().concat()
    }
}

fn line_id(line: &[u8]) -> Option<u64> {
    let digits = line.strip_prefix(b"id=")?.split(|&b| b == b' ').next()?;
    u64::try_from(parse_integer(digits)?).ok()
}

impl Connection {
    /// The reply to CLIENT, or `None` if it comes later.
    pub(super) fn client(&mut self, arguments: &[Bytes], step: &mut Step<'_>) -> Option<Reply> {
        let [_, subcommand, rest @ ..] = arguments else {
            return Some(of_error(&CommandError::Arity("client")));
        };
        let lower = subcommand.to_ascii_lowercase();
        Some(match (&lower[..], rest) {
            (b"id", []) => Reply::of(|out| number(out, self.id)),
            (b"id", _) => of_error(&CommandError::Arity("client|id")),
            (b"getname", []) => Reply::of(|out| match &self.about.name[..] {
                b"" => write::null(out),
                name => write::bulk(out, name),
            }),
            (b"getname", _) => of_error(&CommandError::Arity("client|getname")),
            (b"setname", [name]) if is_name(name) => {
                self.about.set_name(name);
                Reply::ok()
            }
            (b"setname", [_]) => Reply::error(BAD_NAME),
            (b"setname", _) => of_error(&CommandError::Arity("client|setname")),
            (b"setinfo", [attribute, value]) => self.set_info(attribute, value),
            (b"setinfo", _) => of_error(&CommandError::Arity("client|setinfo")),
            (b"info", []) => Reply::of(|out| {
                let mut line = Vec::new();
                self.describe_line(step.now, &mut line);
                write::verbatim(out, &line);
            }),
            (b"info", _) => of_error(&CommandError::Arity("client|info")),
            (b"kill", filters) => match Victims::parse(filters, self.id, &step.context.process.access) {
                Ok(victims) => return self.order(Order::Kill(victims), step),
                Err(error) => error,
            },
            (b"list", filter) => match list_filter(filter) {
                Ok(filter) => {
                    self.list_clients(filter, step);
                    return None;
                }
                Err(error) => error,
            },
            // No client is ever evicted, and no key has a time of access: both are as wished already.
            (b"no-evict", [switch]) | (b"no-touch", [switch]) if is_switch(switch) => Reply::ok(),
            (b"no-evict" | b"no-touch", [_]) => of_error(&CommandError::Syntax),
            (b"no-evict", _) => of_error(&CommandError::Arity("client|no-evict")),
            (b"no-touch", _) => of_error(&CommandError::Arity("client|no-touch")),
            (b"reply", [mode]) if mode.eq_ignore_ascii_case(b"on") => Reply::ok(),
            _ => other_subcommand("CLIENT", subcommand),
        })
    }

    fn set_info(&mut self, attribute: &[u8], value: &[u8]) -> Reply {
        let (place, name): (_, &[u8]) = if attribute.eq_ignore_ascii_case(b"lib-name") {
            (&mut self.about.library, b"lib-name")
        } else if attribute.eq_ignore_ascii_case(b"lib-ver") {
            (&mut self.about.library_version, b"lib-ver")
        } else {
            return Reply::of(|out| {
                write::error_bytes(out, &[b"ERR Unrecognized option '", c_string(attribute), b"'"])
            });
        };
        if !is_name(value) {
            let text: [&[u8]; 3] =
                [b"ERR ", name, b" cannot contain spaces, newlines or special characters."];
            return Reply::of(|out| write::error_bytes(out, &text));
        }
        *place = value.to_vec();
        Reply::ok()
    }

    /// Writes the fields of Redis in Redis's order. A field without a meaning here has the value of
    /// an idle Redis.
    pub(super) fn describe_line(&self, now: Now, out: &mut Vec<u8>) {
        let about = &self.about;
        let seconds = |since: Micros| now.mono.saturating_sub(since) / 1_000_000;
        write::text(out, format_args!("id={} addr={} laddr= fd=-1 name=", self.id, about.peer));
        out.extend_from_slice(&about.name);
        let [sub, psub, ssub] = self.subscriptions();
        let flags = if self.subscriber.is_some() {
            "P"
        } else if self.reads_local {
            "r"
        } else {
            "N"
        };
        write::text(
            out,
            format_args!(
                " age={} idle={} flags={flags} db=0 sub={sub} psub={psub} ssub={ssub} multi={} qbuf={} \
                 qbuf-free={} obl={} oll={} omem={} events=rw cmd=",
                seconds(about.created),
                seconds(about.last_heard),
                self.transaction.as_ref().map_or(-1, |transaction| transaction.len() as i64),
                self.input.filled().len(),
                self.input.capacity().saturating_sub(self.input.filled().len()),
                self.output.len(),
                self.queue.len(),
                self.queue.reply_bytes(),
            ),
        );
        let shown = |b: &u8| if b.is_ascii_graphic() { b.to_ascii_lowercase() } else { b'?' };
        match &about.last_command.name[..] {
            b"" => out.extend_from_slice(b"NULL"),
            name => out.extend(name.iter().map(shown)),
        }
        out.extend_from_slice(b" user=");
        out.extend_from_slice(self.login.name());
        write::text(out, format_args!(" redir=-1 resp={} lib-name=", self.protocol.number()));
        out.extend_from_slice(&about.library);
        out.extend_from_slice(b" lib-ver=");
        out.extend_from_slice(&about.library_version);
        out.push(b'\n');
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientType {
    Normal,
    Subscriber,
    /// One of Redis's replication, which no client has here.
    Other,
}

impl ClientType {
    pub(super) fn of(is_subscriber: bool) -> Self {
        if is_subscriber { Self::Subscriber } else { Self::Normal }
    }
}

pub(super) fn client_type(kind: &[u8]) -> Result<ClientType, Reply> {
    match &kind.to_ascii_lowercase()[..] {
        b"normal" => Ok(ClientType::Normal),
        b"pubsub" => Ok(ClientType::Subscriber),
        b"master" | b"replica" | b"slave" => Ok(ClientType::Other),
        _ => Err(Reply::of(|out| {
            write::error_bytes(out, &[b"ERR Unknown client type '", c_string(kind), b"'"])
        })),
    }
}

fn is_switch(text: &[u8]) -> bool {
    text.eq_ignore_ascii_case(b"on") || text.eq_ignore_ascii_case(b"off")
}

/// Parses `[TYPE type] | [ID id …]` of CLIENT LIST.
fn list_filter(arguments: &[Bytes]) -> Result<Filter, Reply> {
    let Some((option, values)) = arguments.split_first() else { return Ok(Filter::All) };
    if option.eq_ignore_ascii_case(b"type")
        && let [kind] = values
    {
        return client_type(kind).map(Filter::Type);
    }
    if option.eq_ignore_ascii_case(b"id") && !values.is_empty() {
        // Redis takes any number; no connection has one below 1.
        let id = |value: &Bytes| Some(u64::try_from(parse_integer(value)?).unwrap_or_default());
        let ids = values.iter().map(id).collect::<Option<Vec<u64>>>();
        let mut ids = ids.ok_or_else(|| Reply::error("ERR Invalid client ID"))?;
        ids.sort_unstable();
        return Ok(Filter::Ids(ids));
    }
    Err(of_error(&CommandError::Syntax))
}
