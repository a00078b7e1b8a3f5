//! The basic commands of a connection: HELLO, AUTH, SELECT, PING, ECHO, TIME, RESET and QUIT.

use alloc::string::ToString;
use alloc::vec::Vec;

use bytes::Bytes;

use super::client::checked_name;
use crate::command::{CommandError, Group, Needs, Pause, describe};
use crate::gateway::acl::DEFAULT;
use crate::gateway::connection::{Connection, Context, Replies, Step};
use crate::gateway::reply::{LOADING, Protocol, Reply, fields, number};
use crate::gateway::server::diagnostics::info::REDIS_VERSION;
use crate::gateway::server::{ANY_TIME_FAST, Answer, InMulti, ServerCommand, answer, argument, ok, rest};
use crate::gateway::topology;
use crate::kv::Prefix;
use crate::redis::resp::{parse_integer, write};
use crate::time::Millis;

const NO_AUTH: &[&str] = &["noscript", "loading", "stale", "fast", "no_auth", "allow_busy"];

pub(in crate::gateway::server) const AUTH: ServerCommand =
    describe("auth", -2, NO_AUTH, "[username] password", "Authenticates the connection.")
        .paused(Pause::Never)
        .of_connection("1.0.0")
        .runs(auth);

pub(in crate::gateway::server) const ECHO: ServerCommand =
    describe("echo", 2, ANY_TIME_FAST, "message", "Returns the given string.")
        .of_connection("1.0.0")
        .runs(|_, arguments, _| answer(pong(arguments)))
        .in_script(|arguments, _, _| pong(arguments));

pub(in crate::gateway::server) const HELLO: ServerCommand =
    describe("hello", -1, NO_AUTH, "", "Handshakes with the server.")
        .paused(Pause::Never)
        .with_arguments("[protover:int [AUTH (username password)] [SETNAME name]]")
        .of_connection("6.0.0")
        .runs(hello)
        .not_in_multi();

pub(in crate::gateway::server) const PING: ServerCommand =
    describe("ping", -1, &["fast"], "[message]", "Returns PONG, or the given string.")
        .of_connection("1.0.0")
        .runs(ping)
        .in_script(|arguments, _, _| pong(arguments))
        .for_subscribers();

pub(in crate::gateway::server) const QUIT: ServerCommand =
    describe("quit", -1, NO_AUTH, "", "Closes the connection.")
        .of_connection("1.0.0")
        .runs(quit)
        .in_multi(InMulti::Runs)
        .for_subscribers();

pub(in crate::gateway::server) const RESET: ServerCommand =
    describe("reset", 1, NO_AUTH, "", "Resets the connection.")
        .of_connection("6.2.0")
        .runs(reset)
        .in_multi(InMulti::Runs)
        .for_subscribers();

pub(in crate::gateway::server) const SELECT: ServerCommand =
    describe("select", 2, ANY_TIME_FAST, "index:int", "Changes the selected database.")
        .of_connection("1.0.0")
        .needing(Needs::Selection)
        .runs(select);

pub(in crate::gateway::server) const TIME: ServerCommand =
    describe("time", 1, ANY_TIME_FAST, "", "Returns the server time.")
        .since(Group::Server, "2.6.0")
        .runs(|_, _, step| answer(time(step.now.wall)))
        .in_script(|_, _, draft| time(draft.unix_ms()));

const HELLO_WITHOUT_LOGIN: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
    HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol \
    version at the same time";

fn auth(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let process = step.context.process;
    let is_open =
        || !process.may_miss_users() && process.access.user(DEFAULT).is_some_and(|it| !it.needs_password());
    match rest(arguments, 1) {
        [_] if is_open() => Err(Reply::error(
            "ERR AUTH <password> called without any password configured for the default user. Are you sure \
             your configuration is correct?",
        )),
        [password] => connection.log_in(DEFAULT, password, step),
        [name, password] => connection.log_in(name, password, step),
        _ => Err(CommandError::Syntax.into()),
    }?;
    ok()
}

/// Handles HELLO. If any option is invalid, no option takes effect. If AUTH is given several times, the last
/// occurrence is used.
fn hello(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let protocol = match arguments.get(1).map(|version| parse_integer(version)) {
        None => connection.protocol,
        Some(Some(2)) => Protocol::Resp2,
        Some(Some(3)) => Protocol::Resp3,
        Some(Some(_)) => return Err(Reply::error("NOPROTO unsupported protocol version")),
        Some(None) => return Err(Reply::error("ERR Protocol version is not an integer or out of range")),
    };
    let (mut name, mut login, mut options) = (None, None, rest(arguments, 2));
    loop {
        options = match options {
            [] => break,
            [option, user, password, later @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                login = Some((user, password));
                later
            }
            [option, given, later @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                name = Some(checked_name(given, "Client names")?);
                later
            }
            [option, ..] => {
                return Err(Reply::quoting_all("ERR Syntax error in HELLO option '", option, "'"));
            }
        };
    }
    login.map_or(Ok(()), |(user, password)| connection.log_in(user, password, step))?;
    if connection.login.user().is_none() {
        let is_in_reserve = connection.login.is_in_reserve;
        return Err(Reply::error(if is_in_reserve {
            connection.close_over_limit()
        } else {
            HELLO_WITHOUT_LOGIN
        }));
    }
    if let Some(name) = name {
        connection.client.name = name;
    }
    connection.protocol = protocol;
    answer(Reply::of(|out| greet(connection, step.context, out)))
}

fn greet(connection: &Connection, context: &Context<'_>, out: &mut Vec<u8>) {
    write::map(out, 7 - usize::from(connection.modes.is_sentinel));
    fields(out, [("server", "redis"), ("version", REDIS_VERSION)]);
    write::bulk(out, b"proto");
    write::integer(out, i64::from(connection.protocol.number()));
    write::bulk(out, b"id");
    number(out, connection.id);
    let options = &context.process.guards.options;
    let role = if options.is_standalone || topology::leads(context.node) { "master" } else { "replica" };
    match connection.modes.is_sentinel {
        true => fields(out, [("mode", "sentinel")]),
        false => fields(out, [("mode", options.mode()), ("role", role)]),
    }
    write::bulk(out, b"modules");
    write::array(out, 0);
}

fn ping(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    connection.modes.signs.note_ping();
    if connection.is_in_subscriber_mode() && arguments.len() <= 2 {
        return answer(Reply::list([&b"pong"[..], argument(arguments, 1)]));
    }
    answer(match step.context.process {
        process if process.loading => Reply::error(LOADING),
        process if process.stranded || process.cut_off => {
            Reply::error("CLUSTERDOWN this node cannot reach the leader: use another node")
        }
        _ => pong(arguments),
    })
}

fn pong(arguments: &[Bytes]) -> Reply {
    match arguments {
        [_] => Reply::of(|out| write::simple(out, "PONG")),
        [_, text] => Reply::bulk(text),
        _ => CommandError::Arity("ping").into(),
    }
}

fn quit(connection: &mut Connection, _: &[Bytes], _: &mut Step<'_>) -> Answer {
    connection.close_after_replies();
    ok()
}

/// Handles RESET, which returns the connection to its initial state, including RESP2. Sessions stay open,
/// because they do not belong to a connection.
fn reset(connection: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    connection.forget_subscriptions(step);
    connection.track(None, step);
    connection.set_replies(Replies::On);
    step.context.process.watchers.remove_monitor(connection.id);
    (connection.modes.is_exempt, connection.modes.is_monitor) = (false, false);
    connection.modes.signs.note_readonly(false);
    connection.log_out(step);
    connection.discard_transaction();
    connection.unwatch();
    connection.client.name.clear();
    connection.client.database = Prefix::NONE;
    (connection.protocol, connection.refusals.has_missing_database) = (Protocol::Resp2, false);
    connection.set_readonly(false, step);
    answer(Reply::of(|out| write::simple(out, "RESET")))
}

fn select(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    answer(connection.select(connection.commands.database_in(arguments)))
}

impl Connection {
    /// Switches the connection to `database`, and returns the reply to SELECT. If the database does not exist,
    /// later writes are refused until a SELECT succeeds, so that they do not go to the wrong database.
    pub(in crate::gateway) fn select(&mut self, database: Result<Prefix, CommandError>) -> Reply {
        match database {
            Ok(database) => {
                (self.client.database, self.refusals.has_missing_database) = (database, false);
                Reply::ok()
            }
            Err(error) => {
                self.refusals.has_missing_database |= error == CommandError::Database;
                error.into()
            }
        }
    }
}

/// Builds the reply to TIME: the Unix time in seconds and the remaining microseconds. The precision is one
/// millisecond.
fn time(unix_ms: Millis) -> Reply {
    Reply::list([unix_ms / 1000, unix_ms % 1000 * 1000].map(|number| number.to_string()))
}
