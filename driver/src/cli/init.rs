//! `quorate init`: founds a new cluster of nodes that run with empty directories.

use std::time::{Duration, Instant};
use std::{io, thread};

use lexopt::Parser;
use quorate::redis::resp::Value;

use super::arguments::Arguments;
use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, NOT_DONE, NOT_KNOWN, printable, say};
use crate::flags::LOCAL_NODES;
use crate::tools::blocking_client::{BlockingConnection, Connector};

const HELP: &str = "\
usage: quorate init [--connect HOST:PORT,…] [--timeout-ms N]

Founds a new cluster. Start all nodes of --cluster with empty directories, and run this once, at any of
them. It changes nothing if the cluster exists. Nodes whose addresses are all on loopback do not need it.

Never run it at each start, or to cure a cluster that has had data: if the volumes are only missing, the
nodes would serve an empty cluster.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    how long to wait until all nodes run (30000)

Exit codes: 0 the cluster exists now; 2 a flag is invalid; 3 nothing was founded; 4 the founding may have
begun, so repeat this command.
";

/// The time between two rounds of attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// The longest wait for one node, so that a silent node does not hide the others.
const ATTEMPT: Duration = Duration::from_secs(3);

/// What a node has answered to `FOUND`.
enum Answer {
    Exists,
    Begun,
    /// The node may found later. The text says why it has not yet.
    NotYet(String),
    Refused(String),
}

pub(super) fn run(parser: Parser) -> Result<(), Failure> {
    let mut target = ConnectFlags::new(&LOCAL_NODES, Duration::from_secs(30), 3_600_000);
    let Some(arguments) = Arguments::parse("init", parser, &[], Some(&mut target))? else {
        print_help(HELP);
        return Ok(());
    };
    arguments.exactly([])?;
    let (connector, end) = (target.credentials.connector()?, Instant::now() + target.timeout);
    let mut has_begun = false;
    loop {
        let (mut reasons, mut is_refused) = (Vec::new(), false);
        for address in &target.connect {
            match ask(&connector, address) {
                Ok(Answer::Exists) => {
                    say(if has_begun {
                        "founded the cluster"
                    } else {
                        "the cluster exists, and nothing was changed"
                    });
                    return Ok(());
                }
                Ok(Answer::Begun) => has_begun = true,
                Ok(Answer::NotYet(why)) => reasons.push(format!("{address}: {why}")),
                Ok(Answer::Refused(why)) => {
                    is_refused = true;
                    reasons.insert(0, format!("{address}: {why}"));
                }
                Err(error) => reasons.push(format!("{address}: {error}")),
            }
        }
        if is_refused || Instant::now() >= end {
            let (code, text) = if has_begun {
                (
                    NOT_KNOWN,
                    "the founding has begun, and ends once all nodes run; see 'quorate status'".into(),
                )
            } else {
                (NOT_DONE, printable(&format!("no cluster was founded: {}", reasons.join("; "))))
            };
            return Err(Failure::Failed { code, text });
        }
        thread::sleep(PAUSE);
    }
}

fn ask(connector: &Connector, address: &str) -> io::Result<Answer> {
    let until = Instant::now() + ATTEMPT;
    Ok(match BlockingConnection::connect_with(connector, address, until)?.ask(&["FOUND"], until)? {
        Value::Integer(1) => Answer::Exists,
        Value::Integer(_) => Answer::Begun,
        Value::Error(text) => match String::from_utf8_lossy(&text).split_once(' ') {
            Some(("TRYAGAIN" | "LOADING", why)) => Answer::NotYet(why.into()),
            Some(("ERR", why)) => Answer::Refused(why.into()),
            _ => Answer::Refused(String::from_utf8_lossy(&text).into()),
        },
        _ => return Err(io::ErrorKind::InvalidData.into()),
    })
}
