//! The `call` subcommand, which sends any command and prints the reply.
//!
//! A command for the data goes through the cluster client, which finds the leader, retries, and applies a write
//! exactly once. Any other command, such as `INFO` or `ACL LOAD`, concerns the node that receives it. `direct.rs`
//! sends such a command to the node that the user has named, and never repeats it if it may have run.

mod direct;

use std::any::TypeId;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use bytes::Bytes;
use lexopt::{Arg, Parser};
use quorate::command::Call;
use quorate::gateway::Service;
use quorate::kv::KvStore;
use quorate::redis::client::ClerkError;
use quorate::redis::resp::Value;

use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, NOT_DONE, NOT_KNOWN, say};
use crate::flags::{self, LOCAL_NODES, Usage};
use crate::tools::blocking_client::Client;

const COMMAND: &str = "call";

const HELP: &str = "\
usage: quorate call [--connect HOST:PORT,…] [--timeout-ms N] [--each] [--db N] COMMAND [ARGUMENT …]

Sends a command and prints the reply. A command that changes the data takes effect exactly once. Any other
command, such as INFO or ACL LOAD, goes to the first address that answers. Flags come before the command.
PUBLISH and commands that can block, such as BLPOP, are sent at most once: if the reply is lost, the exit
code is 4.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up, or to stop printing what SUBSCRIBE or MONITOR sends (10000)
  --each            send a command such as ACL LOAD to every member of the cluster or group
  --db N            use this database; a write is then not retried if it may have run

";

const EXIT_CODES: &str = "
Exit codes: 0 done; 2 a flag is invalid; 3 not done, or the reply is an error (a script may have written
before that); 4 it is unknown whether it was done.
";

pub(crate) fn run<S: Service>(mut parser: Parser) -> Result<(), Failure> {
    let refused = |error: lexopt::Error| Usage::refused(COMMAND, &error);
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(10), 3_600_000);
    let (mut words, mut is_for_each, mut db) = (Vec::new(), false, 0);
    while let Some(argument) = parser.next().map_err(refused)? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => {
                print_help(format!("{HELP}{}{EXIT_CODES}", commands::<S>()));
                return Ok(());
            }
            Arg::Long("each") => is_for_each = true,
            Arg::Long("db") => {
                db = flags::number("db", &parser.value().map_err(refused)?, 0..=u16::MAX.into())?
            }
            Arg::Long(flag) if ConnectFlags::takes(flag) => {
                let flag = flag.to_owned();
                target.take(COMMAND, &flag, &mut parser)?;
            }
            Arg::Value(word) => {
                // All remaining arguments belong to the service's command, even if they look like flags.
                words.push(word.into_vec());
                words.extend(parser.raw_args().map_err(refused)?.map(OsStringExt::into_vec));
            }
            other => return Err(refused(other.unexpected()).into()),
        }
    }
    if words.is_empty() {
        return Err(Usage("call: a command is missing; see 'quorate call --help'".into()).into());
    }
    // `quorate get` takes its flags last. The same habit must not send a command to the default cluster.
    if let Some(flag) = words.iter().find_map(|word| connection_flag(word)).filter(|_| is_store::<S>())
        && !target.has_address
    {
        let why = "comes after the command, so nothing was sent. Put it first. If it is an argument of the command, \
                   give --connect first";
        return Err(Usage::flag(flag, why).into());
    }
    target.complete()?;
    let route = Route::of::<S>(&words);
    if is_for_each && route != Route::Node {
        return Err(
            Usage::flag("each", "would repeat a command for the data at each node; leave it out").into()
        );
    }
    if is_for_each {
        return direct::send_to_each(&target, db, &words);
    }
    if db != 0 || matches!(route, Route::Node | Route::Unrepeatable) {
        return direct::send(&target, db, &words);
    }
    let mut client = target.client()?;
    let reply = if route == Route::Read { client.read(&words) } else { client.write(&words) };
    let reply = reply.map_err(|error| failure(&error, &client, &target))?;
    client.finish();
    show(&reply, 0);
    Ok(())
}

/// Returns the name of the flag if `word` is one of those that select a cluster or a login, such as `--connect=db1:7101`.
fn connection_flag(word: &[u8]) -> Option<&str> {
    str::from_utf8(word).ok()?.strip_prefix("--")?.split('=').next().filter(|flag| ConnectFlags::takes(flag))
}

fn is_store<S: Service>() -> bool {
    TypeId::of::<S>() == TypeId::of::<KvStore>()
}

/// How a command is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    /// Through the cluster client, which may repeat the command.
    Read,
    /// Through the cluster client, in a session.
    Write,
    /// Directly, because the command is for the data, but is invalid or cannot run in a session.
    Unrepeatable,
    /// Directly, because the command is not for the data.
    Node,
}

impl Route {
    fn of<S: Service>(words: &[Vec<u8>]) -> Self {
        let words: Vec<_> = words.iter().cloned().map(Bytes::from).collect();
        let name = words.first().cloned().unwrap_or_default();
        match S::commands().find(&name) {
            Some(info) if info.flags.contains(&"blocking") => Self::Unrepeatable,
            // The arguments decide too. For example, SORT writes only with STORE.
            Some(_) => match S::commands().parse(&words, || 0) {
                Ok(Call::Read(_)) => Self::Read,
                Ok(Call::Write(_)) => Self::Write,
                Err(_) => Self::Unrepeatable,
            },
            None => match &name.to_ascii_lowercase()[..] {
                b"eval_ro" | b"evalsha_ro" | b"fcall_ro" => Self::Read,
                b"eval" | b"evalsha" | b"fcall" => Self::Write,
                b"once" | b"publish" | b"spublish" => Self::Unrepeatable,
                _ => Self::Node,
            },
        }
    }
}

/// Formats the list of the service's commands for the help text. The key-value store has too many for that.
fn commands<S: Service>() -> String {
    if is_store::<S>() {
        return "'quorate call COMMAND LIST' prints the names of all commands.\n".into();
    }
    let line = |info: &quorate::kv::CommandInfo| {
        let arguments = match info.arity {
            ..0 => format!("at least {}", info.arity.unsigned_abs() - 1),
            arity => (arity - 1).to_string(),
        };
        format!("  {:<16}  {arguments} arguments  {}", info.name, info.summary).trim_end().to_owned() + "\n"
    };
    S::commands().iter().map(line).collect()
}

/// Prints a reply as text, with each element of an aggregate on its own line.
fn show(value: &Value, depth: usize) {
    let indent = "  ".repeat(depth);
    match value {
        Value::Null => say(format_args!("{indent}(nothing)")),
        Value::Error(text) => say(format_args!("{indent}(error) {}", String::from_utf8_lossy(text))),
        Value::Integer(number) => say(format_args!("{indent}{number}")),
        Value::Boolean(is_true) => say(format_args!("{indent}{is_true}")),
        Value::Double(number) => say(format_args!("{indent}{number}")),
        Value::Array(parts) | Value::Set(parts) | Value::Push(parts) => {
            parts.iter().for_each(|part| show(part, depth + usize::from(depth > 0)));
        }
        Value::Map(pairs) => {
            for (key, of) in pairs {
                show(key, depth);
                show(of, depth + 1);
            }
        }
        other => {
            let text = other.text().map_or(&[][..], |text| text);
            // Values are written as they are, because they need not be text. A closed pipe is no error.
            let mut stdout = std::io::stdout().lock();
            let _ =
                stdout.write_all(&[indent.as_bytes(), text, b"\n"].concat()).and_then(|()| stdout.flush());
        }
    }
}

/// Converts a client error into a `Failure`. The exit code tells whether the command certainly failed or may
/// have taken effect, and the message adds a hint about the likely cause.
pub(super) fn failure(error: &ClerkError, client: &Client, target: &ConnectFlags) -> Failure {
    let asked = target.connect.join(", ");
    if let (ClerkError::TimedOut, Some(why)) = (error, client.tls_error()) {
        let text = format!("{error} (asked {asked}; no TLS connection to a node: {why})");
        return Failure::Failed { code: NOT_DONE, text };
    }
    match error {
        ClerkError::Undetermined => Failure::Failed { code: NOT_KNOWN, text: error.to_string() },
        ClerkError::TimedOut if client.lacks_session() => Failure::Failed {
            code: NOT_DONE,
            text: "all sessions are taken, and nothing was done; SESSION KILL ends some".into(),
        },
        ClerkError::TimedOut => Failure::Failed {
            code: NOT_DONE,
            text: format!(
                "{error} (asked {asked}; is --connect right, and are more than half of the voters up? \
                 'quorate health' says why a running node does not serve)"
            ),
        },
        _ => Failure::Failed { code: NOT_DONE, text: error.to_string() },
    }
}

#[test]
fn route_of_a_command_depends_on_its_arguments() {
    for (route, lines) in [
        (
            Route::Read,
            "GET k; XINFO GROUPS k; OBJECT ENCODING k; MEMORY USAGE k; SORT k; GETEX k; eval_ro s 0",
        ),
        (
            Route::Write,
            "INCR k; SORT k STORE l; GETEX k EX 1; SPOP k; XGROUP DESTROY k g; FLUSHALL; EVAL s 0",
        ),
        (Route::Unrepeatable, "BLPOP k 0; GET; PUBLISH c m"),
        (Route::Node, "INFO; ACL LOAD; FOO"),
    ] {
        for line in lines.split("; ") {
            let words: Vec<_> = line.split(' ').map(Vec::from).collect();
            assert_eq!(Route::of::<KvStore>(&words), route, "{line}");
        }
    }
}
