//! Commands about the connection and the server, which are answered without the node.

use alloc::vec::Vec;

use bytes::Bytes;

use super::acl::Categories as In;
use super::reply::{self, Reply, c_string, fields, number, of_error};
use super::{Action, Actions, Connection, Context, Protocol, Step};
use super::{client, cluster, command_docs, info, slow_log, transaction};
use crate::codec::resp::{parse_integer, write};
use crate::command::{CommandError, KeyPositions};
use crate::pubsub::Scope;
use crate::time::Now;

/// A control command, with what COMMAND says about it.
#[derive(Debug)]
pub(super) struct Control {
    pub(super) name: &'static str,
    /// See [`CommandInfo::arity`](crate::kv::CommandInfo::arity).
    pub(super) arity: i32,
    pub(super) group: &'static str,
    pub(super) since: &'static str,
    pub(super) summary: &'static str,
    pub(super) verb: Verb,
    pub(super) categories: In,
}

/// What a control command does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Acl,
    Asking,
    Auth,
    Bgsave,
    Client,
    Cluster,
    Command,
    Config,
    Discard,
    Echo,
    Eval,
    EvalRo,
    Exec,
    Hello,
    Info,
    Member,
    Multi,
    Once,
    Ping,
    Publish(Scope),
    Pubsub,
    Quit,
    Readonly,
    Readwrite,
    Reset,
    Script,
    Select,
    Session,
    Slowlog,
    Snapshot,
    Subscribe(Scope),
    Time,
    Transfer,
    Unsubscribe(Scope),
    Unwatch,
    Upgrade,
    Wait,
    Watch,
}

const fn control(name: &'static str, arity: i32, verb: Verb, categories: In) -> Control {
    Control { name, arity, group: "", since: "", summary: "", verb, categories }
}

const HELLO_WITHOUT_LOGIN: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
    HELLO AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at \
    the same time";

const CONNECTION: &str = "connection";
const CLUSTER: &str = "cluster";
const PUBSUB: &str = "pubsub";
const SCRIPTING: &str = "scripting";
const SERVER: &str = "server";
const TRANSACTIONS: &str = "transactions";

/// All control commands, sorted by name.
#[rustfmt::skip]
pub(super) const CONTROLS: &[Control] = &[
    control("acl", -2, Verb::Acl, In::SLOW)
        .docs(SERVER, "6.0.0", "A container for commands about users and their rights."),
    control("asking", 1, Verb::Asking, In::FAST.and(In::CONNECTION))
        .docs(CLUSTER, "3.0.0", "Signals that a cluster client is following an -ASK redirect."),
    control("auth", -2, Verb::Auth, In::FAST.and(In::CONNECTION))
        .docs(CONNECTION, "1.0.0", "Authenticates the connection."),
    control("bgsave", -1, Verb::Bgsave, In::ADMIN)
        .docs(SERVER, "1.0.0", "Asynchronously saves a snapshot of this node's applied state."),
    control("client", -2, Verb::Client, In::SLOW)
        .docs(CONNECTION, "2.4.0", "A container for client connection commands."),
    control("cluster", -2, Verb::Cluster, In::SLOW)
        .docs(CLUSTER, "3.0.0", "A container for Redis Cluster commands."),
    control("command", -1, Verb::Command, In::SLOW.and(In::CONNECTION))
        .docs(SERVER, "2.8.13", "Returns detailed information about all commands."),
    control("config", -2, Verb::Config, In::SLOW)
        .docs(SERVER, "2.0.0", "A container for server configuration commands."),
    control("discard", 1, Verb::Discard, In::FAST.and(In::TRANSACTION))
        .docs(TRANSACTIONS, "2.0.0", "Discards a transaction."),
    control("echo", 2, Verb::Echo, In::FAST.and(In::CONNECTION))
        .docs(CONNECTION, "1.0.0", "Returns the given string."),
    control("eval", -3, Verb::Eval, In::SLOW.and(In::SCRIPTING))
        .docs(SCRIPTING, "2.6.0", "Runs a Lua script as one atomic command."),
    control("eval_ro", -3, Verb::EvalRo, In::SLOW.and(In::SCRIPTING))
        .docs(SCRIPTING, "7.0.0", "Runs a Lua script that only reads."),
    control("evalsha", -3, Verb::Eval, In::SLOW.and(In::SCRIPTING))
        .docs(SCRIPTING, "2.6.0", "Runs the script with this SHA-1."),
    control("evalsha_ro", -3, Verb::EvalRo, In::SLOW.and(In::SCRIPTING))
        .docs(SCRIPTING, "7.0.0", "Runs the script with this SHA-1, which only reads."),
    control("exec", 1, Verb::Exec, In::SLOW.and(In::TRANSACTION))
        .docs(TRANSACTIONS, "1.2.0", "Executes all commands in a transaction."),
    control("hello", -1, Verb::Hello, In::FAST.and(In::CONNECTION))
        .docs(CONNECTION, "6.0.0", "Handshakes with the server."),
    control("info", -1, Verb::Info, In::SLOW.and(In::DANGEROUS))
        .docs(SERVER, "1.0.0", "Returns information and statistics about the server."),
    control("member", -2, Verb::Member, In::ADMIN)
        .docs(SERVER, "0.1.0", "A container for commands about the members of the cluster."),
    control("multi", 1, Verb::Multi, In::FAST.and(In::TRANSACTION))
        .docs(TRANSACTIONS, "1.2.0", "Starts a transaction."),
    control("once", -5, Verb::Once, In::FAST.and(In::CONNECTION))
        .docs(SERVER, "0.1.0", "Runs a command of a session exactly once, however often it is sent."),
    control("ping", -1, Verb::Ping, In::FAST.and(In::CONNECTION))
        .docs(CONNECTION, "1.0.0", "Returns the server's liveliness response."),
    control("psubscribe", -2, Verb::Subscribe(Scope::Pattern), In::SLOW.and(In::PUBSUB))
        .docs(PUBSUB, "2.0.0", "Receives the messages of these patterns."),
    control("publish", 3, Verb::Publish(Scope::Channel), In::FAST.and(In::PUBSUB))
        .docs(PUBSUB, "2.0.0", "Sends a message to the subscribers of a channel."),
    control("pubsub", -2, Verb::Pubsub, In::SLOW)
        .docs(PUBSUB, "2.8.0", "A container for commands that count subscribers."),
    control("punsubscribe", -1, Verb::Unsubscribe(Scope::Pattern), In::SLOW.and(In::PUBSUB))
        .docs(PUBSUB, "2.0.0", "Leaves these patterns, or all."),
    control("quit", -1, Verb::Quit, In::FAST.and(In::CONNECTION))
        .docs(CONNECTION, "1.0.0", "Closes the connection."),
    control("readonly", 1, Verb::Readonly, In::FAST.and(In::CONNECTION))
        .docs(CLUSTER, "3.0.0", "Allows reads of this node's own, possibly older state."),
    control("readwrite", 1, Verb::Readwrite, In::FAST.and(In::CONNECTION))
        .docs(CLUSTER, "3.0.0", "Makes reads linearizable again."),
    control("reset", 1, Verb::Reset, In::FAST.and(In::CONNECTION))
        .docs(CONNECTION, "6.2.0", "Resets the connection."),
    control("script", -2, Verb::Script, In::SLOW)
        .docs(SCRIPTING, "2.6.0", "A container for commands about the texts of scripts."),
    control("select", 2, Verb::Select, In::FAST.and(In::CONNECTION))
        .docs(CONNECTION, "1.0.0", "Changes the selected database."),
    control("session", -2, Verb::Session, In::FAST.and(In::CONNECTION))
        .docs(SERVER, "0.1.0", "Opens or closes a session for ONCE."),
    control("slowlog", -2, Verb::Slowlog, In::SLOW)
        .docs(SERVER, "2.2.12", "A container for slow log commands."),
    control("snapshot", -2, Verb::Snapshot, In::ADMIN)
        .docs(SERVER, "0.1.3", "A container for commands that read a backup."),
    control("spublish", 3, Verb::Publish(Scope::Shard), In::FAST.and(In::PUBSUB))
        .docs(PUBSUB, "7.0.0", "Sends a message to the subscribers of a shard channel."),
    control("ssubscribe", -2, Verb::Subscribe(Scope::Shard), In::SLOW.and(In::PUBSUB))
        .docs(PUBSUB, "7.0.0", "Receives the messages of these shard channels."),
    control("subscribe", -2, Verb::Subscribe(Scope::Channel), In::SLOW.and(In::PUBSUB))
        .docs(PUBSUB, "2.0.0", "Receives the messages of these channels."),
    control("sunsubscribe", -1, Verb::Unsubscribe(Scope::Shard), In::SLOW.and(In::PUBSUB))
        .docs(PUBSUB, "7.0.0", "Leaves these shard channels, or all."),
    control("time", 1, Verb::Time, In::FAST)
        .docs(SERVER, "2.6.0", "Returns the server time."),
    control("transfer", -1, Verb::Transfer, In::ADMIN)
        .docs(SERVER, "0.1.0", "Hands leadership over to another node."),
    control("unsubscribe", -1, Verb::Unsubscribe(Scope::Channel), In::SLOW.and(In::PUBSUB))
        .docs(PUBSUB, "2.0.0", "Leaves these channels, or all."),
    control("unwatch", 1, Verb::Unwatch, In::FAST.and(In::TRANSACTION))
        .docs(TRANSACTIONS, "2.2.0", "Forgets about watched keys of a transaction."),
    control("upgrade", 1, Verb::Upgrade, In::ADMIN)
        .docs(SERVER, "0.1.1", "Raises the cluster's version as far as all members can do."),
    control("wait", 3, Verb::Wait, In::SLOW.and(In::CONNECTION))
        .docs("generic", "3.0.0", "Returns how many replicas surely have the earlier writes of this connection."),
    control("watch", -2, Verb::Watch, In::FAST.and(In::TRANSACTION))
        .docs(TRANSACTIONS, "2.2.0", "Monitors changes to keys to determine the execution of a transaction."),
];

impl Control {
    /// Finds a control command by its name, in any case.
    pub(super) fn find(name: &[u8]) -> Option<&'static Self> {
        CONTROLS.get(crate::command::position_by_name(CONTROLS, name, |control| control.name)?)
    }

    const fn docs(self, group: &'static str, since: &'static str, summary: &'static str) -> Self {
        Self { group, since, summary, ..self }
    }

    /// Whether a service may have a command of this name, which then counts: services were there first.
    pub(super) const fn yields(&self) -> bool {
        matches!(self.verb, Verb::Acl | Verb::Snapshot) || self.needs_scripts()
    }

    pub(super) const fn needs_scripts(&self) -> bool {
        super::is_same(self.group, SCRIPTING) || super::is_same(self.group, PUBSUB)
    }

    /// The arguments by which clients of a cluster choose a node.
    pub(super) fn keys(&self) -> KeyPositions {
        match self.verb {
            Verb::Eval | Verb::EvalRo => KeyPositions { first: 3, are_counted: true, ..KeyPositions::ALL },
            Verb::Publish(Scope::Shard) => KeyPositions { last: 1, ..KeyPositions::ALL },
            Verb::Watch | Verb::Subscribe(Scope::Shard) | Verb::Unsubscribe(Scope::Shard) => {
                KeyPositions::ALL
            }
            _ => KeyPositions::NONE,
        }
    }

    pub(super) fn takes_passwords(&self) -> bool {
        matches!(self.verb, Verb::Acl | Verb::Auth | Verb::Config | Verb::Hello)
    }

    /// Whether it runs immediately even after MULTI.
    pub(super) fn ends_or_begins_transaction(&self) -> bool {
        matches!(self.verb, Verb::Discard | Verb::Multi | Verb::Quit | Verb::Reset | Verb::Watch)
    }

    /// Whether it needs a state machine that can run several commands as one.
    pub(super) fn is_for_transactions(&self) -> bool {
        matches!(self.verb, Verb::Discard | Verb::Exec | Verb::Multi | Verb::Unwatch | Verb::Watch)
    }

    /// Whether it may stand between MULTI and EXEC. Commands that the driver answers may not, and
    /// neither may those that change how the following bytes are read.
    pub(super) fn may_be_queued(&self, arguments: &[Bytes]) -> bool {
        let is = |name: &str| arguments.get(1).is_some_and(|verb| verb.eq_ignore_ascii_case(name.as_bytes()));
        match self.verb {
            Verb::Auth
            | Verb::Bgsave
            | Verb::Hello
            | Verb::Snapshot
            | Verb::Subscribe(_)
            | Verb::Unsubscribe(_) => false,
            Verb::Acl => !["deluser", "genpass", "load", "setuser"].into_iter().any(is),
            Verb::Client => !is("list") && !is("kill"),
            _ => true,
        }
    }

    /// Whether it accepts this number of arguments, which includes its name.
    pub(super) fn takes(&self, arguments: usize) -> bool {
        is_arity(self.arity, arguments)
    }
}

pub(super) const fn is_arity(arity: i32, args: usize) -> bool {
    let count = arity.unsigned_abs() as usize;
    if arity < 0 { args >= count } else { args == count }
}

/// BGSAVE [SCHEDULE]. While a snapshot is being saved, no second one is started, which is what
/// SCHEDULE asks for.
fn bgsave(arguments: &[Bytes], out: &mut Actions) -> Reply {
    let schedule = arguments.get(1).is_some_and(|option| option.eq_ignore_ascii_case(b"schedule"));
    if arguments.len() > 2 || (arguments.len() == 2 && !schedule) {
        return of_error(&CommandError::Syntax);
    }
    out.push(Action::TakeSnapshot);
    Reply::of(|out| write::simple(out, "Background saving started"))
}

impl Connection {
    /// The reply to a control command within EXEC.
    pub(super) fn control_in_transaction(
        &mut self,
        control: &Control,
        arguments: &[Bytes],
        step: &mut Step<'_>,
    ) -> Reply {
        if control.verb == Verb::Wait {
            // Nothing may be waited for in a transaction.
            return wait_error(arguments).unwrap_or_else(|| cluster::wait(step.context.node));
        }
        if control.verb == Verb::Config
            && arguments.len() > 3
            && arguments.get(1).is_some_and(|it| it.eq_ignore_ascii_case(b"set"))
        {
            return transaction::not_allowed();
        }
        self.control(control, arguments, step).unwrap_or_else(transaction::not_allowed)
    }

    /// The reply to a control command, or `None` if it comes later.
    pub(super) fn control(
        &mut self,
        control: &Control,
        arguments: &[Bytes],
        step: &mut Step<'_>,
    ) -> Option<Reply> {
        let (now, context) = (step.now, step.context);
        Some(match control.verb {
            Verb::Acl => return self.acl(arguments, step),
            Verb::Asking => Reply::ok(),
            Verb::Auth => self.auth(arguments, step),
            Verb::Bgsave => bgsave(arguments, step.out),
            Verb::Client => return self.client(arguments, step),
            Verb::Cluster => cluster::reply(arguments, context),
            Verb::Command => command_docs::reply(arguments, self.commands),
            Verb::Config => return self.config(arguments, step),
            Verb::Discard => self.discard(),
            Verb::Echo => Reply::of(|out| write::bulk(out, arguments.get(1).map_or(&[], |text| text))),
            Verb::Hello => self.hello(arguments, step),
            Verb::Info => info::reply(arguments, now, context),
            Verb::Multi => self.multi(),
            Verb::Ping if context.process.loading => Reply::error(reply::LOADING),
            Verb::Ping => ping(arguments),
            Verb::Quit => {
                self.dismiss();
                Reply::ok()
            }
            verb @ (Verb::Readonly | Verb::Readwrite) => {
                self.reads_local = verb == Verb::Readonly;
                Reply::ok()
            }
            Verb::Reset => self.reset(step),
            Verb::Select => self.select(arguments),
            Verb::Slowlog => slow_log::reply(arguments, &context.process.slow_log),
            Verb::Snapshot => return self.snapshot(arguments, step).unwrap_or_else(Some),
            Verb::Script | Verb::Pubsub => {
                super::help::other_subcommand(&control.name.to_ascii_uppercase(), arguments.get(1)?)
            }
            Verb::Subscribe(scope) => return self.subscribe(scope, true, arguments, step),
            Verb::Unsubscribe(scope) => return self.subscribe(scope, false, arguments, step),
            Verb::Time => time(now),
            Verb::Unwatch => self.unwatch(),
            Verb::Wait => match wait_error(arguments) {
                Some(error) => error,
                None => {
                    self.hold_wait();
                    return None;
                }
            },
            Verb::Watch => return self.watch(arguments, step),
            // Requests of the node, which `classify` makes.
            Verb::Eval
            | Verb::EvalRo
            | Verb::Publish(_)
            | Verb::Exec
            | Verb::Member
            | Verb::Once
            | Verb::Session
            | Verb::Transfer
            | Verb::Upgrade => {
                return None;
            }
        })
    }

    /// RESET. It answers in RESP2. Sessions stay open, because they do not belong to a connection.
    fn reset(&mut self, step: &mut Step<'_>) -> Reply {
        self.forget_subscriptions(step);
        self.log_out(step);
        self.protocol = Protocol::Resp2;
        self.reads_local = false;
        self.is_astray = false;
        self.about.forget_names();
        self.forget_transaction();
        Reply::of(|out| write::simple(out, "RESET"))
    }

    fn select(&mut self, arguments: &[Bytes]) -> Reply {
        let number = arguments.get(1).and_then(|database| parse_integer(database));
        match number.map(i32::try_from) {
            Some(Ok(database)) => {
                self.is_astray = database != 0;
                if self.is_astray { Reply::error("ERR DB index is out of range") } else { Reply::ok() }
            }
            Some(Err(_)) => {
                Reply::error("ERR value is out of range, value must between -2147483648 and 2147483647")
            }
            None => of_error(&CommandError::NotInteger),
        }
    }

    /// HELLO [protover [AUTH user password] [SETNAME name]]. If one part is wrong, only a login
    /// before it stays.
    fn hello(&mut self, arguments: &[Bytes], step: &mut Step<'_>) -> Reply {
        let mut protocol = self.protocol;
        if let Some(version) = arguments.get(1) {
            protocol = match parse_integer(version) {
                Some(2) => Protocol::Resp2,
                Some(3) => Protocol::Resp3,
                Some(_) => return Reply::error("NOPROTO unsupported protocol version"),
                None => return Reply::error("ERR Protocol version is not an integer or out of range"),
            };
        }
        let mut name = None;
        let mut options = arguments.iter().skip(2);
        while let Some(option) = options.next() {
            let is = |text: &[u8]| option.eq_ignore_ascii_case(text);
            if is(b"auth") && options.len() >= 2 {
                if let Some((user, password)) = options.next().zip(options.next())
                    && let Err(error) = self.log_in(user, password, step)
                {
                    return error;
                }
            } else if is(b"setname") && options.len() >= 1 {
                name = options.next();
                if !name.is_some_and(|name| client::is_name(name)) {
                    return Reply::error(client::BAD_NAME);
                }
            } else {
                return Reply::of(|out| {
                    write::error_bytes(out, &[b"ERR Syntax error in HELLO option '", c_string(option), b"'"]);
                });
            }
        }
        if self.login.user().is_none() {
            return Reply::error(if self.login.is_in_reserve {
                self.turn_away()
            } else {
                HELLO_WITHOUT_LOGIN
            });
        }
        if let Some(name) = name {
            self.about.set_name(name);
        }
        self.protocol = protocol;
        Reply::of(|out| self.greet(step.context, out))
    }

    fn greet(&self, context: &Context<'_>, out: &mut Vec<u8>) {
        write::map(out, 7);
        fields(out, [("server", "redis"), ("version", info::REDIS_VERSION)]);
        write::bulk(out, b"proto");
        write::integer(out, i64::from(self.protocol.number()));
        write::bulk(out, b"id");
        number(out, self.id);
        let role = if cluster::leads(context.node) { "master" } else { "replica" };
        fields(out, [("mode", "cluster"), ("role", role)]);
        write::bulk(out, b"modules");
        write::array(out, 0);
    }
}

fn ping(arguments: &[Bytes]) -> Reply {
    match arguments {
        [_] => Reply::of(|out| write::simple(out, "PONG")),
        [_, text] => Reply::of(|out| write::bulk(out, text)),
        _ => of_error(&CommandError::Arity("ping")),
    }
}

/// The wall clock of this node: seconds and microseconds, with a precision of a millisecond.
fn time(now: Now) -> Reply {
    Reply::of(|out| {
        write::array(out, 2);
        for number in [now.wall / 1000, now.wall % 1000 * 1000] {
            write::bulk(out, alloc::format!("{number}").as_bytes());
        }
    })
}

/// Checks the arguments of WAIT, and returns the error if they are wrong.
fn wait_error(arguments: &[Bytes]) -> Option<Reply> {
    let number = |at: usize| arguments.get(at).and_then(|argument| parse_integer(argument));
    if number(1).is_none() {
        return Some(of_error(&CommandError::NotInteger));
    }
    match number(2) {
        None => Some(Reply::error("ERR timeout is not an integer or out of range")),
        Some(timeout) if timeout < 0 => Some(Reply::error("ERR timeout is negative")),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv;

    #[test]
    fn the_table_is_sorted_and_shares_no_name_with_the_state_machine() {
        assert!(CONTROLS.windows(2).all(|w| w[0].name < w[1].name));
        for control in CONTROLS {
            assert!(kv::CommandInfo::find(control.name.as_bytes()).is_none(), "{}", control.name);
            let found = Control::find(control.name.to_uppercase().as_bytes());
            assert_eq!(found.map(|found| found.name), Some(control.name));
        }
    }
}
