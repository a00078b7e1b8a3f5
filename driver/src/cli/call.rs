//! The `call` subcommand, which sends one command to a service and prints the reply.
//!
//! The command goes through the cluster client, which finds the leader, retries, and applies a write exactly
//! once.

use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use lexopt::{Arg, Parser};
use quorate::client::ClerkError;
use quorate::codec::resp::Value;
use quorate::gateway::Service;

use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, NOT_DONE, NOT_KNOWN, say};
use crate::flags::{LOCAL_NODES, Usage};
use crate::tools::blocking_client::Client;

const COMMAND: &str = "call";

const HELP: &str = "\
usage: quorate call [--connect HOST:PORT,…] [--timeout-ms N] COMMAND [ARGUMENT …]

Sends a command to the cluster and prints the reply. A command that changes something takes effect
exactly once.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up (10000)

";

const EXIT_CODES: &str = "
Exit codes: 0 done; 2 a flag is invalid; 3 not done; 4 it is unknown whether it was done.
";

pub(crate) fn run<S: Service>(mut parser: Parser) -> Result<(), Failure> {
    let refused = |error: lexopt::Error| Usage::refused(COMMAND, &error);
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(10), 3_600_000);
    let mut words = Vec::new();
    while let Some(argument) = parser.next().map_err(refused)? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => {
                print_help(format!("{HELP}{}{EXIT_CODES}", commands::<S>()));
                return Ok(());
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
    let Some(name) = words.first() else {
        return Err(Usage("call: a command is missing; see 'quorate call --help'".into()).into());
    };
    target.complete()?;
    let is_read = S::commands().find(name).is_none_or(|info| info.flags.contains(&"readonly"));
    let mut client = target.client()?;
    let reply = if is_read { client.read(&words) } else { client.write(&words) };
    let reply = reply.map_err(|error| failure(&error, &client, &target))?;
    client.finish();
    show(&reply, 0);
    Ok(())
}

/// Formats the list of the service's commands for the help text.
fn commands<S: Service>() -> String {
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
            say(format_args!("{indent}{}", String::from_utf8_lossy(text)));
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
                "{error} (asked {asked}; is --connect right, and are more than half of the members up?)"
            ),
        },
        _ => Failure::Failed { code: NOT_DONE, text: error.to_string() },
    }
}
