//! The information that a node reports about itself: the section `quorate` of INFO.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::time::Instant;

use quorate::codec::resp::Value;

use super::blocking_client::{BlockingConnection, Connector};

/// Most nodes that one crawl asks.
const MAX_NODES: usize = 64;

/// Names and values, as the node reported them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeInfo(BTreeMap<String, String>);

impl NodeInfo {
    /// Asks the node at `address`.
    pub fn fetch(address: &str, until: Instant) -> io::Result<Self> {
        Self::ask(&mut BlockingConnection::connect(address, until)?, until)
    }

    /// Asks the node at the other end of `connection`.
    pub fn ask(connection: &mut BlockingConnection, until: Instant) -> io::Result<Self> {
        text(&connection.ask(&["INFO", "quorate"], until)?).map(|text| Self::parse(&text))
    }

    /// Reads the text of INFO.
    pub(crate) fn parse(text: &str) -> Self {
        let pairs = text.lines().filter_map(|line| line.split_once(':'));
        Self(pairs.map(|(name, value)| (name.to_owned(), value.trim_end().to_owned())).collect())
    }

    /// A value by its name.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// A value that is an integer.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.parse().ok()
    }

    /// Whether it leads.
    pub fn leads(&self) -> bool {
        self.text("raft_role") == Some("leader")
    }

    /// The leader that it knows.
    pub fn leader(&self) -> Option<u64> {
        self.number("leader_id").filter(|id| *id != 0)
    }

    /// The applied index and the digest of the state. Nodes with the same index must have the same
    /// digest.
    pub fn state(&self) -> Option<(u64, &str)> {
        Some((self.number("applied_index")?, self.text("digest")?))
    }

    /// All pairs, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// Iterates over the nodes of a cluster, with the address and the INFO of each. It asks the given nodes in
/// order, and then the members that they name.
#[derive(Debug)]
pub(crate) struct Crawl<F> {
    connector: Connector,
    to_ask: VecDeque<String>,
    asked: BTreeSet<String>,
    /// Returns the deadline for the next node.
    until: F,
    /// The connection to the node that answered last, and its deadline. That node has not been asked for its
    /// members yet.
    open: Option<(BlockingConnection, Instant)>,
}

impl<F: FnMut() -> Instant> Crawl<F> {
    /// Begins with the nodes at these addresses. `until` gives each node's deadline when its turn comes.
    pub(crate) fn new(connector: &Connector, addresses: &[String], until: F) -> Self {
        let to_ask = addresses.iter().cloned().collect();
        Self { connector: connector.clone(), to_ask, asked: BTreeSet::new(), until, open: None }
    }

    /// Sends a command to the last node, if it answered.
    pub(crate) fn ask(&mut self, command: &[&str]) -> io::Result<Value> {
        let (connection, until) = self.open.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        connection.ask(command, *until)
    }

    /// The connection to the last node, if it answered.
    pub(crate) fn into_connection(self) -> Option<BlockingConnection> {
        self.open.map(|(connection, _)| connection)
    }
}

impl<F: FnMut() -> Instant> Iterator for Crawl<F> {
    type Item = (String, io::Result<NodeInfo>);

    fn next(&mut self) -> Option<Self::Item> {
        if let Some((mut connection, until)) = self.open.take() {
            // The node's INFO counts even if it cannot list its members.
            self.to_ask.extend(members(&mut connection, until).unwrap_or_default());
        }
        while let Some(address) = self.to_ask.pop_front() {
            if self.asked.len() < MAX_NODES && self.asked.insert(address.clone()) {
                let until = (self.until)();
                let answer = BlockingConnection::connect_with(&self.connector, &address, until).and_then(
                    |mut connection| {
                        let info = NodeInfo::ask(&mut connection, until)?;
                        self.open = Some((connection, until));
                        Ok(info)
                    },
                );
                return Some((address, answer));
            }
        }
        None
    }
}

/// The client addresses of the members that the node at the other end of `connection` knows.
fn members(connection: &mut BlockingConnection, until: Instant) -> io::Result<Vec<String>> {
    let lines = text(&connection.ask(&["CLUSTER", "NODES"], until)?)?;
    // <name> <ip>:<port>@<bus port>[,<host>] <flags> …
    let address = |line: &str| Some(line.split(' ').nth(1)?.split('@').next()?.to_owned());
    Ok(lines.lines().filter_map(address).filter(|address| !address.starts_with(':')).collect())
}

fn text(value: &Value) -> io::Result<String> {
    let bytes = match value {
        Value::Error(error) => return Err(io::Error::other(String::from_utf8_lossy(error).into_owned())),
        other => other.text().ok_or(io::ErrorKind::InvalidData)?,
    };
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crawl_asks_each_node_once_and_not_more_than_its_bound() {
        let addresses: Vec<_> = (1..=100).flat_map(|port| vec![format!("127.0.0.1:{port}"); 2]).collect();
        // The time is up before anybody is asked.
        let asked: Vec<_> =
            Crawl::new(&Connector::default(), &addresses, Instant::now).map(|(address, _)| address).collect();
        let expected: Vec<_> = (1..=MAX_NODES).map(|port| format!("127.0.0.1:{port}")).collect();
        assert_eq!(asked, expected);
    }

    #[test]
    fn the_lines_of_info_are_names_and_values() {
        let info = NodeInfo::parse(
            "# Quorate\r\nraft_role:leader\r\nleader_id:2\r\napplied_index:17\r\ndigest:0a\r\n",
        );
        assert!(info.leads());
        assert_eq!(info.leader(), Some(2));
        assert_eq!(info.state(), Some((17, "0a")));
        assert_eq!(NodeInfo::parse("raft_role:follower\r\nleader_id:0\r\n").leader(), None);
    }
}
