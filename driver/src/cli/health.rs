//! `quorate health`: tests whether the cluster commits a write, for probes and scripts.
//!
//! The command sends a write that changes nothing to all given nodes in parallel, and reports the most
//! informative result.

use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use lexopt::{Arg, Parser};
use quorate::redis::client::ClerkError;

use super::connect_flags::{ConnectFlags, print_help};
use super::{Failure, clusters, complain, printable, say};
use crate::flags::{LOCAL_NODES, Usage};
use crate::tools::blocking_client::{BlockingConnection, Client, Connector};
use crate::tools::crawl::Crawl;
use crate::tools::node_info::NodeInfo;
use crate::tools::server_error::ServerError;

const COMMAND: &str = "health";

const HELP: &str = "\
usage: quorate health [--connect HOST:PORT,…] [--timeout-ms N]

Tests whether the cluster accepts writes. It commits an entry that changes nothing, and then asks
whether maxmemory would refuse new data, for which the user needs +info. All nodes of --connect are
asked at once, and one that succeeds is enough. It fails if these nodes and the members that they name
belong to several clusters.

  --connect LIST    client addresses of one or more nodes (127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103)
  --timeout-ms N    when to give up (2000)

Exit codes: 0 writes are accepted; 2 a flag is invalid; 3 they are not, for the printed reason.
";

/// The timeout for each node in `survey`. It is short because the probe write has already succeeded, and a hung
/// node should not delay the result.
const SURVEY: Duration = Duration::from_millis(500);

pub(crate) fn run(parser: Parser) -> Result<(), Failure> {
    let Some(target) = parse(parser)? else {
        print_help(HELP);
        return Ok(());
    };
    let (connector, (sender, verdicts)) = (target.credentials.connector()?, channel());
    for address in target.connect.clone() {
        let (connector, sender, timeout) = (connector.clone(), sender.clone(), target.timeout);
        thread::Builder::new()
            .spawn(move || drop(sender.send(ask(&address, &connector, timeout))))
            .map_err(Failure::not_done)?;
    }
    drop(sender);
    let mut best = None::<Verdict>;
    for verdict in &verdicts {
        best = best.take().filter(|it| it.weight >= verdict.weight).or(Some(verdict));
        if best.as_ref().is_some_and(|it| it.weight == Weight::Committed) {
            break;
        }
    }
    while verdicts.recv_timeout(crate::tools::crawl::GRACE).is_ok() {}
    let is_denied = best.as_ref().is_some_and(|it| it.is_denied);
    match best.map_or(Some("no node answers".into()), |it| it.refusal) {
        Some(why) => Err(Failure::not_done(format!(
            "writes are not accepted{}: {} (asked {})",
            if is_denied { " from this client" } else { "" },
            printable(&why),
            target.connect.join(", ")
        ))),
        None => {
            survey(&connector, &target)?;
            say("writes are accepted");
            Ok(())
        }
    }
}

/// Checks all nodes for problems that the small probe write cannot reveal: nodes of a second cluster (an
/// error), and a disk or the memory for replies so full that only small writes fit (a warning).
fn survey(connector: &Connector, target: &ConnectFlags) -> Result<(), Failure> {
    let crawl = Crawl::new(connector, &target.connect, SURVEY.min(target.timeout)).with_other_clusters();
    let nodes: Vec<_> = crawl.filter_map(|it| Some((it.address, it.answer.ok()?.0))).collect();
    if let Some(text) = clusters::describe_split(nodes.iter().map(|(address, info)| (&**address, info))) {
        return Err(Failure::not_done(text));
    }
    let lines = nodes.iter().flat_map(|(_, info)| info.iter());
    let warnings = lines.filter(|(name, text)| name.starts_with("warning") && text.contains(" is full"));
    for text in warnings.map(|(_, text)| text).collect::<std::collections::BTreeSet<_>>() {
        complain(printable(&format!("warning: {text}")));
    }
    Ok(())
}

/// The result of probing one node.
struct Verdict {
    weight: Weight,
    refusal: Option<String>,
    /// Whether the node denied access to this client.
    is_denied: bool,
}

/// How informative a probe's result is, in ascending order: the write failed, it failed for a reason that the
/// node reports, or it committed.
#[derive(PartialEq, PartialOrd)]
enum Weight {
    Failed,
    Explained,
    Committed,
}

fn ask(address: &str, connector: &Connector, timeout: Duration) -> Verdict {
    let mut is_denied = false;
    let mut commit = || {
        let mut client = Client::new(vec![address.into()], timeout)
            .map_err(|it| it.to_string())?
            .with_connector(connector.clone());
        // The probe closes session 0, which does not exist. That commits a log entry but changes nothing, so
        // retries need no deduplication.
        let result = client.read(&["SESSION", "CLOSE", "0"]);
        is_denied = matches!(&result, Err(ClerkError::Command(reply)) if ServerError::new(reply).is_denial());
        result.map_err(|error| match client.tls_error() {
            Some(why) => format!("{error}; no TLS connection to a node: {why}"),
            None => error.to_string(),
        })
    };
    let (committed, until) = (commit(), Instant::now() + timeout / 4);
    let info = BlockingConnection::connect_with(connector, address, until)
        .and_then(|mut it| NodeInfo::ask(&mut it, until));
    let has_leader = info.as_ref().is_ok_and(|it| it.leader().is_some());
    let cause = info.ok().and_then(|it| it.text("writes_refused").map(String::from));
    let (weight, refusal) = match (committed, cause) {
        // The probe has committed, so there is a leader: ignore the refusal reason of a node that knows none.
        // But so small an entry also passes a full disk and `maxmemory`, so take those causes from INFO.
        (Ok(_), cause) => (Weight::Committed, cause.filter(|_| has_leader)),
        (Err(error), Some(cause)) => (Weight::Explained, Some(format!("{cause}; {error}"))),
        (Err(error), None) => (Weight::Failed, Some(error)),
    };
    Verdict { weight, refusal, is_denied }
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
    target.complete()?;
    Ok(Some(target))
}
