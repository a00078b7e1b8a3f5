//! The network I/O for the search that precedes `shard repair`. A [`Search`] decides which addresses to probe
//! and which clusters to read, and this module does so and feeds the results back.

use std::time::{Duration, Instant};
use std::{io, thread};

use quorate::shard::{Advice, Findings, Leads, Question, Refusal, Repair, Search, Sighting};

use super::site::{GREETING, Site};
use crate::cli::Failure;
use crate::cli::connect_flags::ConnectFlags;
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::node_info::NodeInfo;
use crate::tools::server_error::ServerError;

/// The timeout for reading the state of one cluster from its leader.
const READING: Duration = Duration::from_secs(3);

/// How many addresses are probed at the same time.
const AT_ONCE: usize = 64;

/// Searches for all groups and plans a repair. If the obstacle is temporary, such as an election, retries until
/// `--timeout-ms` expires.
pub(super) fn plan(flags: &ConnectFlags, leads: &Leads) -> Result<Result<Repair, Refusal>, Failure> {
    let (connector, end) = (flags.credentials.connector()?, Instant::now() + flags.timeout);
    loop {
        let mut search = Search::new(leads.clone());
        while let Some(question) = search.question() {
            match question {
                Question::Probe(addresses) => {
                    let sightings = addresses.chunks(AT_ONCE).flat_map(|some| probe_all(&connector, some));
                    addresses
                        .iter()
                        .zip(sightings)
                        .for_each(|(address, it)| search.enter(address.clone(), it));
                }
                Question::Read { cluster, addresses } => {
                    search.enter_cluster(cluster, read(flags.at(addresses)))
                }
            }
        }
        match search.plan() {
            Err(Refusal { advice: Advice::Wait(_), .. }) if Instant::now() < end => {
                thread::sleep(Duration::from_millis(250))
            }
            planned => return Ok(planned),
        }
    }
}

fn probe_all(connector: &Connector, addresses: &[String]) -> Vec<Sighting> {
    let unknown = || Sighting::Busy("this command cannot start a thread".into());
    thread::scope(|scope| {
        let start = |address| thread::Builder::new().spawn_scoped(scope, move || probe(connector, address));
        let threads: Vec<_> = addresses.iter().map(|address| start(address.as_str())).collect();
        threads.into_iter().map(|it| it.ok().and_then(|it| it.join().ok()).unwrap_or_else(unknown)).collect()
    })
}

fn probe(connector: &Connector, address: &str) -> Sighting {
    let until = Instant::now() + GREETING;
    let answer = BlockingConnection::connect_with(connector, address, until)
        .and_then(|mut connection| NodeInfo::ask(&mut connection, until));
    sighting(answer, || BlockingConnection::connect(address, Instant::now() + GREETING).is_ok())
}

/// Classifies an address by its answer to `INFO`. `takes_connections` tests whether a plain TCP connection
/// succeeds, without TLS or login.
fn sighting(answer: io::Result<NodeInfo>, takes_connections: impl FnOnce() -> bool) -> Sighting {
    use io::ErrorKind::{
        BrokenPipe, ConnectionRefused, ConnectionReset, TimedOut, UnexpectedEof, WouldBlock,
    };
    match answer {
        Ok(info) => match (info.cluster(), info.text("phase")) {
            (Some(cluster), _) => Sighting::Node(cluster),
            (None, Some("forming")) => Sighting::Nobody,
            (None, Some(_)) => Sighting::Busy("the node is reading its disk".into()),
            (None, None) => Sighting::Refusing("it is no node of Quorate".into()),
        },
        Err(error) if ServerError::within(&error).is_some() => Sighting::Refusing(error.to_string()),
        // A closed connection also means that no node is there: a proxy or a mapped port with no server behind
        // it accepts the connection and closes it without replying.
        Err(error)
            if matches!(error.kind(), ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof) =>
        {
            Sighting::Nobody
        }
        Err(_) if !takes_connections() => Sighting::Nobody,
        Err(error) if matches!(error.kind(), TimedOut | WouldBlock) => {
            Sighting::Busy("it takes connections, and does not answer".into())
        }
        Err(error) => Sighting::Refusing(error.to_string()),
    }
}

fn read(mut flags: ConnectFlags) -> Result<Findings, String> {
    flags.timeout = flags.timeout.min(READING);
    let mut site = Site::reach(&flags)?;
    // Builds that support sharding but do not report `shard_level` have feature level 2.
    let level = site.nodes.iter().map(|(info, _)| info.number("shard_level").unwrap_or(2)).max();
    let callers = site.callers();
    Ok(Findings::new(site.row, site.table, level.unwrap_or(2), callers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_that_replies_with_an_error_is_not_considered_absent() {
        let of_error = |error: io::Error, takes_connections| sighting(Err(error), || takes_connections);
        for text in ["WRONGPASS invalid username-password pair", "ERR max number of clients reached"] {
            assert_eq!(of_error(ServerError::new(text).into(), true), Sighting::Refusing(text.into()));
        }
        let untrusted = io::Error::new(io::ErrorKind::InvalidData, "unknown issuer");
        assert_eq!(of_error(untrusted, true), Sighting::Refusing("unknown issuer".into()));
        assert!(matches!(of_error(io::ErrorKind::TimedOut.into(), true), Sighting::Busy(_)));
        assert_eq!(of_error(io::ErrorKind::TimedOut.into(), false), Sighting::Nobody);
        let of_info = |text| sighting(Ok(NodeInfo::parse(text)), || true);
        assert!(matches!(of_info("phase:recovering\ncluster_id:0"), Sighting::Busy(_)));
        assert_eq!(of_info("phase:forming\ncluster_id:0"), Sighting::Nobody);
        assert_eq!(of_info("phase:running\ncluster_id:1f"), Sighting::Node(31));
    }
}
