//! `quorate health`: tests whether the cluster commits a write, for probes and scripts.

use std::time::Duration;

use lexopt::{Arg, Parser};

use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, NOT_DONE, say};
use crate::flags::{LOCAL_NODES, Usage};

const COMMAND: &str = "health";

const HELP: &str = "\
usage: quorate health [--connect HOST:PORT,…] [--timeout-ms N]

Tests whether the cluster commits a write to its log: it closes a session that does not exist. That
write adds no data, so it also succeeds at maxmemory, where SET is refused. A node of --connect that
hangs can use up the timeout, although the others accept writes.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up (2000)

Exit codes: 0 the write was committed; 2 a flag is invalid; 3 it was not confirmed, for the printed reason.
";

pub(crate) fn run(parser: Parser) -> Result<(), Failure> {
    let Some(target) = parse(parser)? else {
        print_help(HELP);
        return Ok(());
    };
    let mut client = target.client()?;
    // This goes through the log like any write. To close nothing twice is as good as once: it needs no
    // session itself.
    client.read(&["SESSION", "CLOSE", "0"]).map_err(|error| {
        let tls =
            client.tls_error().map(|why| format!("; no TLS connection to a node: {why}")).unwrap_or_default();
        let text = format!("writes are not accepted: {error} (asked {}{tls})", target.connect.join(", "));
        Failure::Failed { code: NOT_DONE, text }
    })?;
    say("writes are accepted");
    Ok(())
}

fn parse(mut parser: Parser) -> Result<Option<ConnectFlags>, Usage> {
    let refused = |error: lexopt::Error| Usage::refused(COMMAND, &error);
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(2), 600_000);
    while let Some(argument) = parser.next().map_err(refused)? {
        match argument {
            Arg::Long("help") | Arg::Short('h') => return Ok(None),
            Arg::Long(flag) if ConnectFlags::takes(flag) => {
                let flag = flag.to_owned();
                target.take(COMMAND, &flag, &mut parser)?;
            }
            other => return Err(refused(other.unexpected())),
        }
    }
    Ok(Some(target))
}
