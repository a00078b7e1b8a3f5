//! A `Site`: the connection to one cluster that is a shard group or is about to become one. The `shard`
//! subcommands use it to read the cluster's shard table and to send admin commands.

use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

use quorate::raft::NodeId;
use quorate::redis::client::ClerkError;
use quorate::redis::resp::{Value, write};
use quorate::shard::{AdminCommand, Caller, Group, Slots, Table};

use crate::cli::connect_flags::ConnectFlags;
use crate::cli::{Failure, call, printable};
use crate::flags::Usage;
use crate::tools::blocking_client::{BlockingConnection, Client};
use crate::tools::crawl::{Crawl, Visit};
use crate::tools::node_info::NodeInfo;
use crate::tools::server_error::ServerError;

/// The timeout for connecting to a node and reading its identity.
pub(super) const GREETING: Duration = Duration::from_secs(1);

pub(super) struct Site {
    target: ConnectFlags,
    client: Client,
    /// The INFO of, and a connection to, each node that answered.
    pub(super) nodes: Vec<(NodeInfo, BlockingConnection)>,
    pub(super) row: Group,
    pub(super) table: Option<Table>,
}

fn refusal(target: &ConnectFlags, why: impl Display) -> Failure {
    Usage(printable(&format!("{}: {why}; nothing was changed", target.connect.join(",")))).into()
}

/// Returns a message saying that the visited node is running but rejects this command, if the node answered
/// with an error reply.
pub(super) fn refusal_in(visit: &Visit) -> Option<String> {
    let error = ServerError::within(visit.answer.as_ref().err()?)?;
    Some(format!("{} runs, but refuses this command ({error})", visit.address))
}

impl Site {
    pub(super) fn open(target: &ConnectFlags) -> Result<Self, Failure> {
        target.client()?;
        Self::reach(target).map_err(|why| refusal(target, why))
    }

    /// Like [`open`](Self::open), but the error is only the reason, without the address and "nothing was
    /// changed".
    pub(super) fn reach(target: &ConnectFlags) -> Result<Self, String> {
        let text = |failure: Failure| failure.into_parts().1;
        let mut client = target.client().map_err(text)?;
        let table = match client.read(&["SHARD", "TABLE"]) {
            Ok(Value::Null) => None,
            Ok(reply) => {
                Some(reply.text().and_then(|it| Table::decode(it)).ok_or("its table is of another build")?)
            }
            Err(ClerkError::Command(text)) if text.starts_with(b"ERR unknown") => {
                return Err(
                    "it has no shards: start this build on all nodes, and run 'quorate upgrade'".into()
                );
            }
            Err(error) => return Err(text(call::failure(&error, &client, target))),
        };
        let connector = target.credentials.connector().map_err(|Usage(why)| why)?;
        let mut crawl = Crawl::new(&connector, &target.connect, GREETING);
        let nodes: Vec<_> = crawl.by_ref().filter_map(|it| it.answer.ok()).collect();
        if nodes.iter().any(|(it, _)| it.text("mode") == Some("standalone")) {
            return Err("a node is in standalone mode: start all with --redis-mode cluster".into());
        }
        if crawl.met_several_clusters() {
            return Err("these are several clusters: separate them by spaces".into());
        }
        let row = nodes.iter().find_map(|(info, _)| {
            let members = info.text("member_addresses")?.split(',').filter_map(|it| it.split_once('='));
            let members =
                members.filter_map(|(id, address)| Some((NodeId(id.parse().ok()?), address.into())));
            Some(Group::new(info.cluster()?, NodeId(info.leader()?), members))
        });
        let row = row.ok_or("it has no leader, or this user may not run INFO")?;
        // Give the client the addresses of all members, so that the command continues if the node that the user
        // named goes down.
        let all = target.connect.iter().cloned().chain(row.addresses().map(Into::into)).collect();
        let client = target.at(all).client().map_err(text)?;
        Ok(Self { target: target.clone(), client, nodes, row, table })
    }

    /// Returns the groups that have contacted any node of this cluster. Nodes of older builds report none.
    pub(super) fn callers(&mut self) -> Vec<Caller> {
        let of_node = |connection: &mut BlockingConnection| {
            let reply = connection.ask(&["SHARD", "CALLERS"], Instant::now() + GREETING).ok()?;
            Caller::decode_all(reply.text()?)
        };
        self.nodes.iter_mut().filter_map(|(_, it)| of_node(it)).flatten().collect()
    }

    /// Counts the keys that this cluster stores in the slots `ranges`, whether or not it serves those slots.
    pub(super) fn count_keys(&mut self, ranges: &[Slots]) -> Result<u64, Failure> {
        let (slots, connector): (Vec<_>, _) =
            (ranges.iter().flat_map(|it| it.iter()).collect(), self.target.credentials.connector()?);
        let count_at = |address: &str| {
            let until = Instant::now() + self.target.timeout;
            let (mut connection, mut sum) =
                (BlockingConnection::connect_with(&connector, address, until)?, 0);
            for batch in slots.chunks(1024) {
                let mut requests = Vec::new();
                batch.iter().for_each(|it| {
                    write::request(&mut requests, &["CLUSTER", "COUNTKEYSINSLOT", &it.to_string()])
                });
                connection.send(&requests, until)?;
                for _ in batch {
                    match connection.reply(until)? {
                        Value::Integer(keys) => sum += keys.unsigned_abs(),
                        Value::Error(text) => return Err(ServerError::new(text).into()),
                        _ => return Err(io::ErrorKind::InvalidData.into()),
                    }
                }
            }
            io::Result::Ok(sum)
        };
        let mut counted = Err(io::ErrorKind::NotFound.into());
        for address in self.target.connect.iter().map(String::as_str).chain(self.row.addresses()) {
            counted = counted.or_else(|_| count_at(address));
        }
        counted.map_err(|why| self.refuse(format_args!("its keys cannot be counted: {why}")))
    }

    pub(super) fn refuse(&self, why: impl Display) -> Failure {
        refusal(&self.target, why)
    }

    /// Sends a command and returns its reply. The command must be idempotent, because a retry may execute it
    /// twice.
    pub(super) fn ask(&mut self, argv: &[&[u8]]) -> Result<Value, Failure> {
        self.client.read(argv).map_err(|error| {
            let why = call::failure(&error, &self.client, &self.target).into_parts().1;
            Failure::not_done(printable(&format!(
                "{}: {why}; repeat the command",
                self.target.connect.join(",")
            )))
        })
    }

    /// Returns whether this cluster rejects clients without a password. If so, other groups need a login to
    /// send it gossip messages.
    pub(super) fn needs_login(&self) -> Result<bool, Failure> {
        let mut connector = self.target.credentials.connector()?;
        connector.login = None;
        Ok(self.target.client()?.with_connector(connector).read(&["SHARD", "TABLE"]).is_err())
    }

    pub(super) fn read_table(&mut self) -> Result<Table, Failure> {
        let reply = self.ask(&[b"SHARD", b"TABLE"])?;
        reply
            .text()
            .and_then(|it| Table::decode(it))
            .ok_or_else(|| Failure::not_done("a group has lost its table"))
    }

    /// Asks the cluster to check the admin command `order` without executing it. Returns the reason if the
    /// cluster would refuse it.
    pub(super) fn objection(&mut self, order: &AdminCommand) -> Option<String> {
        let checked = self.client.read(&[&b"SHARD"[..], b"ORDER", &order.encode(), b"CHECK"]);
        checked.err().map(|error| error.to_string().trim_start_matches("ERR ").into())
    }

    /// Sends the admin command `order` to this cluster for execution.
    pub(super) fn obey(&mut self, order: &AdminCommand) -> Result<(), Failure> {
        self.ask(&[b"SHARD", b"ORDER", &order.encode()]).map(drop)
    }
}
