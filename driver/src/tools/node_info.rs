//! Fetches and parses the `quorate` section of a node's `INFO` reply.

use std::collections::BTreeMap;
use std::io;
use std::time::Instant;

use quorate::redis::resp::Value;

use super::blocking_client::BlockingConnection;
use crate::tools::server_error::ServerError;

/// The fields of a node's `INFO quorate` reply, as names and values.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeInfo(BTreeMap<String, String>);

/// A Raft group of a sharded cluster, with its slots and nodes.
pub(crate) struct GroupInfo {
    pub(crate) id: u64,
    pub(crate) slots: String,
    /// The client addresses of the group's nodes, with the leader's first.
    pub(crate) nodes: Vec<String>,
}

impl GroupInfo {
    pub(crate) fn of(table: &quorate::shard::Table) -> Vec<Self> {
        let rows = table.groups.iter();
        rows.map(|(&id, row)| Self {
            id: id.into(),
            slots: table.slots_of(id),
            nodes: row.addresses().map(Into::into).collect(),
        })
        .collect()
    }

    pub(crate) fn ranges(&self) -> impl Iterator<Item = std::ops::RangeInclusive<usize>> {
        self.slots
            .split(' ')
            .filter_map(|it| it.split_once('-'))
            .filter_map(|(first, last)| Some(first.parse().ok()?..=last.parse().ok()?))
    }
}

impl NodeInfo {
    /// Connects to the node at `address`, and fetches its `INFO quorate`.
    pub fn fetch(address: &str, until: Instant) -> io::Result<Self> {
        Self::ask(&mut BlockingConnection::connect(address, until)?, until)
    }

    /// Fetches `INFO quorate` over an existing connection.
    pub fn ask(connection: &mut BlockingConnection, until: Instant) -> io::Result<Self> {
        text(&connection.ask(&["INFO", "quorate"], until)?).map(|text| Self::parse(&text))
    }

    /// Parses the `name:value` lines of an `INFO` reply.
    pub(crate) fn parse(text: &str) -> Self {
        let pairs = text.lines().filter_map(|line| line.split_once(':'));
        Self(pairs.map(|(name, value)| (name.to_owned(), value.trim_end().to_owned())).collect())
    }

    /// Returns the value of the field `name`.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the value of the field `name`, parsed as an integer.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.parse().ok()
    }

    /// Returns whether the node is the leader.
    pub fn leads(&self) -> bool {
        self.text("raft_role") == Some("leader")
    }

    /// Returns the id of the leader, if the node knows one.
    pub fn leader(&self) -> Option<u64> {
        self.number("leader_id").filter(|id| *id != 0)
    }

    /// Returns the id of the node's cluster. A node has no cluster id while it is reading its disk, or if its
    /// disk is empty.
    pub(crate) fn cluster(&self) -> Option<u128> {
        u128::from_str_radix(self.text("cluster_id")?, 16).ok().filter(|id| *id != 0)
    }

    /// Returns the applied index and the digest (hash) of the state. Nodes with the same applied index must
    /// have the same digest.
    pub fn state(&self) -> Option<(u64, &str)> {
        Some((self.number("applied_index")?, self.text("digest")?))
    }

    /// Returns whether the node has the shard table of a sharded cluster although its group is not part of that
    /// cluster, because the group was restored, abandoned or removed.
    pub(crate) fn is_outside_its_cluster(&self) -> bool {
        self.number("shard_retired") == Some(1)
    }

    /// Returns whether slots are migrating to or from the node's group, or are about to. A planned migration
    /// that its target refuses does not count.
    pub(crate) fn moves_slots(&self) -> bool {
        self.number("shard_moving") == Some(1) && self.number("shard_waiting") != Some(1)
    }

    /// Returns all groups of the node's cluster, sorted by id. The list is empty if the cluster is not sharded.
    pub(crate) fn groups(&self) -> Vec<GroupInfo> {
        let group = |(name, line): (&str, &str)| {
            let (slots, nodes) = line.strip_prefix("slots=")?.split_once(",nodes=")?;
            Some(GroupInfo {
                id: name.strip_prefix("group")?.parse().ok()?,
                slots: slots.into(),
                nodes: nodes.split(' ').map(Into::into).collect(),
            })
        };
        let mut all: Vec<_> = self.iter().filter_map(group).collect();
        all.sort_by_key(|it| it.id);
        all
    }

    /// Iterates over all fields as `(name, value)`, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

pub(super) fn text(value: &Value) -> io::Result<String> {
    let bytes = match value {
        Value::Error(error) => return Err(ServerError::new(error).into()),
        other => other.text().ok_or(io::ErrorKind::InvalidData)?,
    };
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_reply_parses_into_role_leader_and_state() {
        let info = NodeInfo::parse(
            "# Quorate\r\nraft_role:leader\r\nleader_id:2\r\napplied_index:17\r\ndigest:0a\r\n",
        );
        assert!(info.leads());
        assert_eq!(info.leader(), Some(2));
        assert_eq!(info.state(), Some((17, "0a")));
        assert_eq!(NodeInfo::parse("raft_role:follower\r\nleader_id:0\r\n").leader(), None);
    }
}
