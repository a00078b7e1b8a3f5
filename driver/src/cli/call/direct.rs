//! Sends the command of `quorate call` over a plain connection. The command is sent again only after a reply which
//! says that nothing was done.

use std::time::{Duration, Instant};
use std::{io, thread};

use quorate::internal::address;
use quorate::redis::resp::Value;

use super::show;
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::nodes::accepted;
use crate::cli::{Failure, NOT_DONE, NOT_KNOWN, complain, printable, say};
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::crawl::Crawl;
use crate::tools::server_error::ServerError;

/// The delay before all addresses are tried again.
const PAUSE: Duration = Duration::from_millis(100);

/// What a reply means for the command.
#[derive(Debug, PartialEq, Eq)]
enum Meaning {
    Done,
    /// Nothing was done, and the node at this address is responsible.
    Redirect(String),
    /// Nothing was done, but a later attempt may succeed.
    Later,
    /// The command has failed, with this exit code.
    Failed(u8),
}

impl Meaning {
    fn of(reply: &Value) -> Self {
        let Value::Error(text) = reply else { return Self::Done };
        let text = String::from_utf8_lossy(text);
        let mut words = text.split(' ');
        match (words.next().unwrap_or_default(), words.nth(1).and_then(address::split)) {
            ("MOVED", Some((host, port))) => Self::Redirect(address::join(host, port)),
            ("CLUSTERDOWN" | "TRYAGAIN" | "LOADING", _) => Self::Later,
            ("UNDETERMINED", _) => Self::Failed(NOT_KNOWN),
            _ => Self::Failed(NOT_DONE),
        }
    }
}

fn failed(code: u8, address: &str, why: impl std::fmt::Display) -> Failure {
    Failure::Failed { code, text: printable(&format!("{address}: {why}")) }
}

fn error_text(reply: &Value) -> String {
    let Value::Error(text) = reply else { return String::new() };
    String::from_utf8_lossy(text).into_owned()
}

fn connect(connector: &Connector, address: &str, db: u64, until: Instant) -> io::Result<BlockingConnection> {
    let mut connection = BlockingConnection::connect_with(connector, address, until)?;
    if db != 0 {
        accepted(connection.ask(&["SELECT", &db.to_string()], until)?)?;
    }
    Ok(connection)
}

/// Sends `words` to the first address of `target` that answers, follows redirects, and prints the reply.
pub(super) fn send(target: &ConnectFlags, db: u64, words: &[Vec<u8>]) -> Result<(), Failure> {
    let (connector, end) = (target.credentials.connector()?, Instant::now() + target.timeout);
    // Each address gets a share of the time to connect, so that a node which hangs does not hide the others.
    let patience = target.timeout / u32::try_from(target.connect.len().max(1)).unwrap_or(u32::MAX);
    let (mut addresses, mut redirect) = (target.connect.iter().cycle(), None);
    let mut last = Failure::not_done("no node has answered, and nothing was done");
    for attempt in 1.. {
        let address: String = redirect.take().or_else(|| addresses.next().cloned()).unwrap_or_default();
        match connect(&connector, &address, db, end.min(Instant::now() + patience)) {
            Ok(mut connection) => {
                let reply = connection.ask(words, end).map_err(|error| {
                    failed(
                        NOT_KNOWN,
                        &address,
                        format_args!("no reply ({error}), so the command may have run"),
                    )
                })?;
                match Meaning::of(&reply) {
                    Meaning::Done => {
                        show(&reply, 0);
                        return follow(&mut connection, words, end)
                            .map_err(|it| failed(NOT_DONE, &address, it));
                    }
                    Meaning::Failed(code) => return Err(Failure::Failed { code, text: error_text(&reply) }),
                    Meaning::Redirect(to) => redirect = Some(to),
                    Meaning::Later => {}
                }
                last = failed(NOT_DONE, &address, error_text(&reply));
            }
            Err(error) => {
                last = failed(NOT_DONE, &address, format_args!("{error}; nothing was done"));
                if ServerError::within(&error)
                    .is_some_and(|it| it.is_final() || it.to_string().starts_with("ERR"))
                {
                    break;
                }
            }
        }
        if Instant::now() + PAUSE >= end {
            break;
        }
        if attempt % target.connect.len().max(1) == 0 {
            thread::sleep(PAUSE);
        }
    }
    Err(last)
}

/// Prints the further replies to a command such as SUBSCRIBE, until the time `end`.
fn follow(connection: &mut BlockingConnection, words: &[Vec<u8>], end: Instant) -> io::Result<()> {
    let name = words.first().map(|it| it.to_ascii_lowercase()).unwrap_or_default();
    if !matches!(&name[..], b"subscribe" | b"psubscribe" | b"ssubscribe" | b"monitor") {
        return Ok(());
    }
    loop {
        match connection.reply(end) {
            Ok(reply) => show(&reply, 0),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// Sends `words` once to each member of the cluster, and prints each reply under the member's address. Fails unless
/// the command has succeeded at all of them.
pub(super) fn send_to_each(target: &ConnectFlags, db: u64, words: &[Vec<u8>]) -> Result<(), Failure> {
    let connector = target.credentials.connector()?;
    let mut visits: Vec<_> = Crawl::new(&connector, &target.connect, target.timeout).collect();
    visits.sort_by(|a, b| a.address.cmp(&b.address));
    let mut codes = Vec::new();
    for visit in &visits {
        let end = Instant::now() + target.timeout;
        let reply = match &visit.answer {
            Ok(_) => connect(&connector, &visit.address, db, end)
                .map_err(|error| (NOT_DONE, error.to_string()))
                .and_then(|mut it| {
                    it.ask(words, end).map_err(|error| (NOT_KNOWN, format!("no reply ({error})")))
                }),
            Err(error) => Err((NOT_DONE, error.to_string())),
        };
        let done = reply.and_then(|reply| match Meaning::of(&reply) {
            Meaning::Done => Ok(reply),
            Meaning::Failed(code) => Err((code, error_text(&reply))),
            Meaning::Redirect(_) | Meaning::Later => Err((NOT_DONE, error_text(&reply))),
        });
        match done {
            Ok(reply) => {
                say(printable(&visit.address));
                show(&reply, 1);
            }
            Err((code, why)) => {
                complain(printable(&format!("{}: {why}", visit.address)));
                codes.push(code);
            }
        }
    }
    codes.iter().max().map_or(Ok(()), |&code| {
        let text = format!("the command has failed at {} of {} nodes", codes.len(), visits.len());
        Err(Failure::Failed { code, text })
    })
}

#[test]
fn only_replies_that_rule_out_an_effect_lead_to_another_attempt() {
    let meaning = |text: &'static str| Meaning::of(&Value::Error(text.into()));
    assert_eq!(meaning("MOVED 0 db1:7101"), Meaning::Redirect("db1:7101".into()));
    assert_eq!(meaning("MOVED 0 fd00::1:7101"), Meaning::Redirect("[fd00::1]:7101".into()));
    assert_eq!(meaning("LOADING the dataset"), Meaning::Later);
    assert_eq!(meaning("UNDETERMINED the leader was lost"), Meaning::Failed(NOT_KNOWN));
    assert_eq!(meaning("ERR not TRYAGAIN a:1"), Meaning::Failed(NOT_DONE));
    assert_eq!(Meaning::of(&Value::Simple("MOVED 0 a:1".into())), Meaning::Done);
}
