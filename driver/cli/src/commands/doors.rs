//! Reaches the doors of a cluster as its administrator, and chooses the node for an order.

use std::ffi::OsString;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, thread};

use lexopt::Parser;
use quorate_core::bytes::Bytes;
use quorate_core::internal::address::names_loopback;
use quorate_core::internal::{Conversation, KnownDoors, Protection, StateOutline, address};
use quorate_core::remote::{HostOrder, Order, OrderError, Report};
use quorate_tls::internal::stream::Stream;
use quorate_tls::internal::wire::Tls;
use serde::de::DeserializeOwned;

use super::Program;
use super::groups::Hosts;
use super::others::Others;
use super::show::progress;
use crate::arguments::Arguments;
use crate::flags::{self, Usage};
use crate::shell::{Failure, NOT_DONE, NOT_KNOWN, printable};
use crate::text;

const FLAGS: [&str; 6] =
    ["connect=", "token-file=", "cluster=", "tls-ca-cert-file=", "insecure", "timeout-ms="];

const HELP: &str = "  --json                   print JSON

Reaching the nodes
  --connect LIST           the doors of one or more nodes, as HOST:PORT,… (QUORATE_CONNECT)
  --token-file FILE        a file with the administrator's token (the value of QUORATE_ADMIN_TOKEN)
  --cluster NAME           refuse the nodes of a cluster with another name (QUORATE_CLUSTER)
  --tls-ca-cert-file FILE  use TLS, with the CAs in this PEM file (QUORATE_CLIENT_TLS_CA_CERT_FILE)
  --insecure               send the token to other machines in plain text
  --timeout-ms N           how long to wait for a node that can do the work (30000)

Exit codes:";

const GROUP_HELP: &str =
    "  --group NAME             mean the members of this group, and not the hosts\n\nExit codes:";

/// The time for which a door may be silent. It sends two pulses a second while it works.
const SILENCE: Duration = Duration::from_secs(5);

/// The time between two searches for a node.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(super) struct Doors {
    pub(super) addresses: Vec<String>,
    token: String,
    cluster: String,
    /// The state of this program, which the nodes must have too, or `None` for a group of hosts that have been checked.
    own: Option<StateOutline>,
    tls: Option<Arc<dyn Tls>>,
    /// `None` if only the given addresses are meant.
    protection: Option<Protection>,
    timeout: Duration,
}

/// A node that has answered, with the connection to it.
pub(super) struct Node {
    pub(super) report: Report,
    /// The last migration of its database.
    pub(super) migration: Option<String>,
    link: Link,
}

struct Link {
    address: String,
    stream: Stream<TcpStream>,
    conversation: Conversation,
}

/// The reason why a node has given no report.
pub(super) struct Absence {
    pub(super) text: String,
    /// Whether the node may answer later, as opposed to a wrong token or a wrong port.
    may_pass: bool,
}

impl Doors {
    /// Parses the command line of a subcommand that reaches doors. See [`parse`](super::parse). If the program has groups, the
    /// subcommand also takes `--group`, and then gets the doors of that group.
    pub(super) fn parse(
        command: &'static str,
        help: &str,
        (parser, own): (Parser, &Program),
        known: &[&str],
    ) -> Result<(Self, Arguments), Failure> {
        if !own.has_groups {
            return Self::parse_for_hosts(command, help, (parser, own), known);
        }
        let (help, known) = (help.replacen("\nExit codes:", GROUP_HELP, 1), [known, &["group="]].concat());
        let (doors, arguments) = Self::parse_for_hosts(command, &help, (parser, own), &known)?;
        let Some(group) = arguments.flag("group") else { return Ok((doors, arguments)) };
        let group = flags::text("group", group.clone())?;
        Ok((Hosts::survey(&doors)?.doors_of(&group), arguments))
    }

    /// Like `parse`, but always returns the doors that the operator has named.
    pub(super) fn parse_for_hosts(
        command: &'static str,
        help: &str,
        (parser, own): (Parser, &Program),
        known: &[&str],
    ) -> Result<(Self, Arguments), Failure> {
        let help = help.replacen("\nExit codes:", HELP, 1);
        let arguments = super::parse(command, &help, parser, &[known, &FLAGS].concat())?;
        let variable = |name: &str| env::var_os(name).filter(|it| !it.is_empty());
        let setting = |flag: &str, name: &str| arguments.flag(flag).cloned().or_else(|| variable(name));
        let list = setting("connect", "QUORATE_CONNECT").ok_or_else(|| Usage::missing(command, "connect"))?;
        let addresses = flags::connect("connect", &flags::text("connect", list)?)?;
        let token =
            match (arguments.flag("token-file"), variable("QUORATE_ADMIN_TOKEN")) {
                (Some(file), _) => text::read(file.as_ref()).map_err(|why| Usage::flag("token-file", why))?,
                (None, Some(token)) => token.to_string_lossy().into(),
                (None, None) => return Err(Usage(format!(
                    "{command} needs the administrator's token; set QUORATE_ADMIN_TOKEN, or give --token-file"
                ))
                .into()),
            };
        let tls = setting("tls-ca-cert-file", "QUORATE_CLIENT_TLS_CA_CERT_FILE").map(dialler).transpose()?;
        let is_plain = tls.is_none() && arguments.flag("insecure").is_none();
        if let Some(address) = addresses.iter().find(|it| is_plain && !names_loopback(it)) {
            let advice = "give --tls-ca-cert-file, or --insecure if you trust the network";
            return Err(Usage(format!("the token would reach {address} in plain text; {advice}")).into());
        }
        let cluster = flags::text("cluster", setting("cluster", "QUORATE_CLUSTER").unwrap_or_default())?;
        let timeout = arguments.flag("timeout-ms").map(|it| flags::number("timeout-ms", it, 1..=3_600_000));
        let timeout = Duration::from_millis(timeout.transpose()?.unwrap_or(30_000));
        let in_plain = if is_plain { Protection::Nothing } else { Protection::Waived };
        let protection = Some(if tls.is_some() { Protection::Tls } else { in_plain });
        Ok((
            Self {
                addresses,
                token: quorate_core::internal::trim_token(&token).into(),
                cluster,
                own: Some(own.outline.clone()),
                tls,
                protection,
                timeout,
            },
            arguments,
        ))
    }

    /// Returns the same doors for a command that means these very nodes.
    pub(super) fn only_given(&self) -> Self {
        Self { protection: None, ..self.clone() }
    }

    /// Returns the doors of the group that has the door name `cluster`, at these `addresses` or else at the given ones.
    pub(super) fn of_group(&self, cluster: String, addresses: Vec<String>) -> Self {
        let addresses = if addresses.is_empty() { self.addresses.clone() } else { addresses };
        Self { addresses, cluster, own: None, ..self.only_given() }
    }

    /// Begins a search for the members at other doors.
    pub(super) fn others(&self) -> Others<'_> {
        Others::new(self, self.protection)
    }

    /// Asks all given doors at once for their reports, and returns them in the order of the addresses.
    pub(super) fn survey(&self) -> Vec<Result<Node, Absence>> {
        thread::scope(|scope| {
            let asking =
                Vec::from_iter(self.addresses.iter().map(|it| scope.spawn(|| self.ask(it, SILENCE))));
            asking
                .into_iter()
                .map(|it| it.join().unwrap_or_else(|cause| std::panic::resume_unwind(cause)))
                .collect()
        })
    }

    /// Returns the node to which `rank` gives the highest rank. Waits until it gives a rank to any, and not the reason against it.
    /// Asks the other members only if no given node has a rank.
    pub(super) fn choose<R: Ord>(
        &self,
        rank: impl Fn(&Report) -> Result<R, String>,
    ) -> Result<Node, Failure> {
        self.choose_widely(rank, |_| true)
    }

    /// Like [`choose`](Self::choose), but asks the other members unless a given node has a rank that `is_enough`.
    pub(super) fn choose_widely<R: Ord>(
        &self,
        rank: impl Fn(&Report) -> Result<R, String>,
        is_enough: impl Fn(&R) -> bool,
    ) -> Result<Node, Failure> {
        let (end, _progress) = (Instant::now() + self.timeout, progress("waiting for a node", ""));
        let mut others = self.others();
        loop {
            let nodes = self.survey();
            refuse_several_clusters(&nodes)?;
            others.learn(&nodes);
            let has_enough = nodes.iter().flatten().any(|it| rank(&it.report).is_ok_and(|it| is_enough(&it)));
            let further = if has_enough { Vec::new() } else { others.survey(&nodes) };
            let (mut ranked, mut reasons, mut may_pass) = (Vec::new(), Vec::new(), false);
            let further = further.into_iter().map(|it| (it.address, it.node));
            for (address, node) in self.addresses.iter().cloned().zip(nodes).chain(further) {
                let judge = |node: Node| match rank(&node.report) {
                    Ok(rank) => Ok((rank, node)),
                    Err(text) => Err(Absence { text, may_pass: true }),
                };
                match node.and_then(judge) {
                    Ok(candidate) => ranked.push(candidate),
                    Err(absence) => {
                        reasons.push(format!("{address}: {}", absence.text));
                        may_pass |= absence.may_pass;
                    }
                }
            }
            // Among equals, `max_by` takes the last.
            if let Some((_, node)) = ranked.into_iter().rev().max_by(|one, other| one.0.cmp(&other.0)) {
                return Ok(node);
            } else if !may_pass || Instant::now() >= end {
                return Err(Failure::not_done(printable(&format!("not done: {}", reasons.join("; ")))));
            }
            thread::sleep(PAUSE);
        }
    }

    /// Asks the door at `address` for its report. `patience` is the time for the connection.
    pub(super) fn ask(&self, address: &str, patience: Duration) -> Result<Node, Absence> {
        let passing = |error: io::Error| Absence {
            text: explain(&error),
            may_pass: error.kind() != ErrorKind::InvalidData,
        };
        let lasting = |error: OrderError| Absence::lasting(error.text);
        let conversation = Conversation::new(&self.cluster, &self.token).map_err(lasting)?;
        let mut link = Link {
            address: address.into(),
            stream: self.connect(address, patience).map_err(passing)?,
            conversation,
        };
        link.exchange().map_err(passing)?.map_err(lasting)?;
        link.conversation.give(&Order::Status);
        let report = link.exchange().map_err(passing)?.map_err(lasting)?;
        let report: Report = decode(&report)
            .map_err(|why| lasting(OrderError::not_done(format!("its report cannot be read: {why}"))))?;
        link.conversation.give(&Order::Outline);
        // Release 0.2.0 does not know this order. A name that the operator has given vouches for a program.
        let outline = link.exchange().map_err(passing)?.ok();
        let (theirs, migration) =
            outline.and_then(|it| decode::<(StateOutline, Option<String>)>(&it).ok()).unzip();
        if let Some(why) = theirs.and_then(|it| self.own.as_ref()?.conflict(&it, self.cluster.is_empty())) {
            let Report { cluster, .. } = report;
            let text = format!(
                "the cluster {cluster} runs another program: {why}; check --connect, or use that program"
            );
            return Err(lasting(OrderError::not_done(text)));
        }
        Ok(Node { report, migration: migration.flatten(), link })
    }

    fn connect(&self, address: &str, patience: Duration) -> io::Result<Stream<TcpStream>> {
        let (mut socket, patience) = (Err(ErrorKind::AddrNotAvailable.into()), patience.min(self.timeout));
        for resolved in address.to_socket_addrs()? {
            socket = socket.or_else(|_: io::Error| TcpStream::connect_timeout(&resolved, patience));
        }
        let mut stream = Stream::plain(socket?);
        stream.socket.set_nodelay(true)?;
        stream.socket.set_read_timeout(Some(self.timeout.clamp(Duration::from_secs(1), SILENCE)))?;
        stream.socket.set_write_timeout(Some(SILENCE))?;
        if let Some(tls) = &self.tls {
            stream.secure(tls.open(address::host(address))?);
        }
        stream.handshake()?;
        Ok(stream)
    }
}

impl Link {
    /// Sends what the conversation has to say, and waits for the result.
    fn exchange(&mut self) -> io::Result<Result<Bytes, OrderError>> {
        self.stream.write_all(&self.conversation.take_output())?;
        let mut buffer = vec![0; 64 << 10];
        loop {
            let len @ 1.. = self.stream.read(&mut buffer)? else {
                return Err(ErrorKind::UnexpectedEof.into());
            };
            if let Some(result) = self.conversation.receive(&buffer[..len]) {
                return Ok(result);
            }
        }
    }
}

impl Absence {
    /// Returns a reason for which no command should wait.
    pub(super) fn lasting(text: impl Into<String>) -> Self {
        Self { text: text.into(), may_pass: false }
    }
}

impl Node {
    /// Adds the doors that this node has listed to `known`.
    pub(super) fn tell_doors(&self, known: &mut KnownDoors) {
        self.link.conversation.tell_doors(&self.link.address, known);
    }

    /// Gives the node an order, and returns the reply.
    pub(super) fn order(&mut self, order: &Order) -> Result<Bytes, Failure> {
        let has_effect = !matches!(
            order,
            Order::Backup { .. }
                | Order::More
                | Order::Sql { writes: false, .. }
                | Order::Host(HostOrder::Overview | HostOrder::Upload { .. })
        );
        self.link.conversation.give(order);
        let result = self.link.exchange().unwrap_or_else(|error| {
            Err(OrderError { may_have_run: true, text: format!("the connection was lost: {error}") })
        });
        result.map_err(|error| {
            let text = printable(&format!("{}: {}", self.link.address, error.text));
            if error.may_have_run && has_effect {
                let advice = match order {
                    Order::Sql { .. } => "look at the rows before you repeat the SQL",
                    Order::Host(HostOrder::Restore { .. }) => {
                        "see 'quorate group list' before you restore again"
                    }
                    _ => "see 'quorate status', or repeat the command",
                };
                Failure::Failed { code: NOT_KNOWN, text: format!("{text}; {advice}") }
            } else {
                Failure::Failed {
                    code: NOT_DONE,
                    text: if error.may_have_run {
                        text + "; nothing was saved, so repeat the command"
                    } else {
                        text
                    },
                }
            }
        })
    }
}

/// Decodes a reply, and skips the fields that a later release has added.
pub(super) fn decode<T: DeserializeOwned>(reply: &[u8]) -> Result<T, String> {
    ciborium::from_reader(reply).map_err(|error| format!("{error:?}"))
}

/// Fails if the nodes that have answered belong to different clusters.
pub(super) fn refuse_several_clusters(nodes: &[Result<Node, Absence>]) -> Result<(), Failure> {
    let differs = |one: &Report, other: &Report| {
        one.cluster != other.cluster
            || one.cluster_id.as_ref().zip(other.cluster_id.as_ref()).is_some_and(|it| it.0 != it.1)
    };
    for (one, other) in
        nodes.iter().flatten().flat_map(|one| nodes.iter().flatten().map(move |other| (one, other)))
    {
        if differs(&one.report, &other.report) {
            let (one, other) = (&one.link.address, &other.link.address);
            return Err(Failure::not_done(format!(
                "{one} and {other} belong to different clusters; check --connect"
            )));
        }
    }
    Ok(())
}

fn explain(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => "it does not answer".into(),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
            "it has closed the connection; is it a door, and does it agree with --tls-ca-cert-file on TLS?"
                .into()
        }
        _ => error.to_string(),
    }
}

#[cfg(feature = "tls")]
fn dialler(authority: OsString) -> Result<Arc<dyn Tls>, Usage> {
    use quorate_tls::internal::{credentials, pem};
    Ok(credentials::dialler(None, &pem::File::read("--tls-ca-cert-file", authority.as_ref())?)?)
}

#[cfg(not(feature = "tls"))]
fn dialler(_: OsString) -> Result<Arc<dyn Tls>, Usage> {
    Err(Usage::flag("tls-ca-cert-file", "this program was built without the feature tls of quorate-cli"))
}
