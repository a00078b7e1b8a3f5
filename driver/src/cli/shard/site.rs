//! One cluster that is a group, or is to become one.

use std::fmt::Display;
use std::time::Duration;

use quorate::client::ClerkError;
use quorate::codec::resp::Value;
use quorate::raft::NodeId;
use quorate::shard::{Group, Order, Table};

use crate::cli::connect_flags::ConnectFlags;
use crate::cli::{Failure, call, printable};
use crate::flags::Usage;
use crate::tools::blocking_client::{BlockingConnection, Client};
use crate::tools::crawl::Crawl;
use crate::tools::node_info::NodeInfo;

/// How long a node has to say who it is.
pub(super) const GREETING: Duration = Duration::from_secs(1);

pub(super) struct Site {
    target: ConnectFlags,
    client: Client,
    /// Those that have answered.
    pub(super) nodes: Vec<(NodeInfo, BlockingConnection)>,
    pub(super) row: Group,
    pub(super) table: Option<Table>,
}

pub(super) fn refusal(target: &ConnectFlags, why: impl Display) -> Failure {
    Usage(printable(&format!("{}: {why}; nothing was changed", target.connect.join(",")))).into()
}

impl Site {
    pub(super) fn open(target: &ConnectFlags) -> Result<Self, Failure> {
        let mut client = target.client()?;
        let table = match client.read(&["SHARD", "TABLE"]) {
            Ok(Value::Null) => None,
            Ok(reply) => Some(
                reply
                    .text()
                    .and_then(|it| Table::decode(it))
                    .ok_or_else(|| refusal(target, "its table is of another build"))?,
            ),
            Err(ClerkError::Command(text)) if text.starts_with(b"ERR unknown") => {
                return Err(refusal(
                    target,
                    "it has no shards: start this build on all nodes, and run 'quorate upgrade'",
                ));
            }
            Err(error) => return Err(refusal(target, call::failure(&error, &client, target).into_parts().1)),
        };
        let mut crawl = Crawl::new(&target.credentials.connector()?, &target.connect, GREETING);
        let nodes: Vec<_> = crawl.by_ref().filter_map(|it| it.answer.ok()).collect();
        if nodes.iter().any(|(it, _)| it.text("mode") == Some("standalone")) {
            return Err(refusal(target, "a node is in standalone mode: start all with --redis-mode cluster"));
        }
        if crawl.met_several_clusters() {
            return Err(refusal(target, "these are several clusters: separate them by spaces"));
        }
        let row = nodes.iter().find_map(|(info, _)| {
            let members = info.text("member_addresses")?.split(',').filter_map(|it| it.split_once('='));
            let members =
                members.filter_map(|(id, address)| Some((NodeId(id.parse().ok()?), address.into())));
            Some(Group::new(info.cluster()?, NodeId(info.leader()?), members))
        });
        let row = row.ok_or_else(|| refusal(target, "it has no leader, or this user may not run INFO"))?;
        // A command may outlive the node that it was given.
        let client = target
            .at(target.connect.iter().cloned().chain(row.addresses().map(Into::into)).collect())
            .client()?;
        Ok(Self { target: target.clone(), client, nodes, row, table })
    }

    pub(super) fn refuse(&self, why: impl Display) -> Failure {
        refusal(&self.target, why)
    }

    /// Sends a command that may run twice.
    pub(super) fn ask(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        self.client.read(words).map_err(|error| {
            let why = call::failure(&error, &self.client, &self.target).into_parts().1;
            Failure::not_done(printable(&format!(
                "{}: {why}; repeat the command",
                self.target.connect.join(",")
            )))
        })
    }

    /// Whether a courier would be refused without a password.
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

    /// Why it would refuse an order.
    pub(super) fn objection(&mut self, order: &Order) -> Option<String> {
        let checked = self.client.read(&[&b"SHARD"[..], b"ORDER", &order.encode(), b"CHECK"]);
        checked.err().map(|error| error.to_string().trim_start_matches("ERR ").into())
    }

    pub(super) fn obey(&mut self, order: &Order) -> Result<(), Failure> {
        self.ask(&[b"SHARD", b"ORDER", &order.encode()]).map(drop)
    }
}
