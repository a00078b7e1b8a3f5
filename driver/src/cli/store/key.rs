//! `quorate get`, `put`, `append` and `del`: send one command about a key through the cluster client, which
//! finds the leader, retries, and applies a write exactly once.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use lexopt::{Arg, Parser};
use quorate::redis::resp::Value;

use crate::cli::call::failure;
use crate::cli::connect_flags::{ConnectFlags, print_help};
use crate::cli::{Failure, NO_SUCH_KEY};
use crate::flags::{LOCAL_NODES, Usage};

/// Selects one of the four subcommands that this module implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Put,
    Append,
    Del,
}

impl Verb {
    fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Append => "append",
            Self::Del => "del",
        }
    }

    fn redis(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "SET",
            Self::Append => "APPEND",
            Self::Del => "DEL",
        }
    }

    fn takes_value(self) -> bool {
        matches!(self, Self::Put | Self::Append)
    }

    fn help(self) -> String {
        let name = self.name();
        let (arguments, what) = match self {
            Self::Get => ("KEY", "Prints the value of KEY."),
            Self::Put => ("KEY VALUE", "Sets KEY to VALUE."),
            Self::Append => ("KEY VALUE", "Appends VALUE to the value of KEY, and prints the new length."),
            Self::Del => ("KEY", "Deletes KEY."),
        };
        format!(
            "usage: quorate {name} {arguments} [--connect HOST:PORT,…] [--timeout-ms N]

{what}
The command finds the leader and retries until it is done. It takes effect exactly once.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up (10000)

Exit codes: 0 done; 1 the key does not exist; 2 a flag is invalid; 3 not done; 4 it is unknown whether it
was done.
"
        )
    }
}

struct Options {
    argv: Vec<OsString>,
    target: ConnectFlags,
}

pub(crate) fn run(verb: Verb, parser: Parser) -> Result<(), Failure> {
    let Some(options) = parse(verb, parser)? else {
        print_help(verb.help());
        return Ok(());
    };
    let mut command = vec![verb.redis().as_bytes().to_vec()];
    command.extend(options.argv.into_iter().map(OsStringExt::into_vec));
    let mut client = options.target.client()?;
    let reply = match verb {
        Verb::Get => client.read(&command),
        _ => client.write(&command),
    };
    let reply = reply.map_err(|error| failure(&error, &client, &options.target))?;
    let shown = show(verb, reply);
    client.finish();
    shown
}

fn parse(verb: Verb, mut parser: Parser) -> Result<Option<Options>, Usage> {
    let refused = |error: lexopt::Error| Usage::refused(verb.name(), &error);
    let (mut argv, mut target) =
        (Vec::new(), ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(10), 3_600_000));
    let wanted = 1 + usize::from(verb.takes_value());
    while let Some(argument) = parser.next().map_err(refused)? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(None),
            Arg::Long(flag) if ConnectFlags::takes(flag) => {
                let flag = flag.to_owned();
                target.take(verb.name(), &flag, &mut parser)?;
            }
            Arg::Value(word) if argv.len() < wanted => argv.push(word),
            other => return Err(refused(other.unexpected())),
        }
    }
    target.complete()?;
    let missing = match argv.len() {
        0 => "KEY",
        n if n < wanted => "VALUE",
        _ => return Ok(Some(Options { argv, target })),
    };
    let name = verb.name();
    Err(Usage(format!("{name}: {missing} is missing; see 'quorate {name} --help'")))
}

fn show(verb: Verb, reply: Value) -> Result<(), Failure> {
    let no_such_key = || Failure::Failed { code: NO_SUCH_KEY, text: "there is no such key".into() };
    let mut stdout = std::io::stdout().lock();
    // Ignore write errors: if the reader has closed the pipe, there is no point in reporting that.
    let _ = match (verb, &reply) {
        (Verb::Get, Value::Null) | (Verb::Del, Value::Integer(0)) => return Err(no_such_key()),
        (Verb::Get, Value::Bulk(value) | Value::Simple(value)) => {
            stdout.write_all(value).and_then(|()| stdout.write_all(b"\n"))
        }
        (Verb::Append, Value::Integer(length)) => writeln!(stdout, "{length}"),
        _ => writeln!(stdout, "OK"),
    };
    let _ = stdout.flush();
    Ok(())
}
