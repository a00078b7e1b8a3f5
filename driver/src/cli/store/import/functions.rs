//! Libraries of functions, and the *mark* with which an import claims a cluster.
//!
//! An import from a running source deletes what that lacks. So it takes only an empty cluster, or one with its own
//! mark. The mark is a library, because a key would show in the data.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate::codec::resp::Value;

use super::sender::Sender;
use super::server::{Batch, Done, Server, field, items, unlike_redis};
use crate::cli::store::dump::{DATABASES, Entry};
use crate::flags::Usage;

/// The marks of `--follow` until it is done, and of a copy by SCAN.
pub(super) const UNFINISHED: &str = "quorate_unfinished_import";
pub(super) const REPEATABLE: &str = "quorate_repeatable_import";

/// Begins each line of a mark that names its source: first the address, and then the replication ids.
const FROM: &str = "-- from ";

/// Texts by their names.
pub(super) type Libraries = BTreeMap<Bytes, Bytes>;

pub(super) fn is_mark(name: &Bytes) -> bool {
    name == UNFINISHED || name == REPEATABLE
}

/// A server without the command has none.
pub(super) fn of(server: &mut dyn Server) -> Done<Libraries> {
    let reply = server.try_ask(0, &[b"FUNCTION", b"LIST", b"WITHCODE"])?;
    if reply.error_code() != Some(b"ERR") {
        server.accept(&reply)?;
    }
    let text = |it: &Value, name| field(it, name)?.text().cloned();
    let all = items(reply);
    Ok(all.iter().filter_map(|it| text(it, "library_name").zip(text(it, "library_code"))).collect())
}

pub(super) fn of_all(masters: &mut [impl Server]) -> Done<Libraries> {
    let each = masters.iter_mut().map(|master| of(master)).collect::<Done<Vec<_>>>()?;
    Ok(each.into_iter().flatten().filter(|(name, _)| !is_mark(name)).collect())
}

pub(super) struct Mark {
    pub(super) name: &'static str,
    pub(super) address: String,
    /// For each master of the source, its replication ids. One of them outlasts a failover.
    pub(super) ids: Vec<Vec<String>>,
}

impl Mark {
    fn lines(&self) -> String {
        let sources = [&self.address].into_iter().chain(self.ids.iter().flatten());
        sources.map(|it| format!("{FROM}{}\n", it.escape_debug())).collect()
    }

    /// Whether an import from this source has left the mark `text`.
    ///
    /// Behind a tunnel all servers have one address, and a server that restarts empty keeps its address. So the
    /// address counts only if neither side has replication ids. Otherwise each master must be known by an id.
    fn has_written(&self, text: &str) -> bool {
        let mut sources = text.lines().filter_map(|line| line.strip_prefix(FROM));
        let (address, known) = (sources.next(), sources.collect::<Vec<_>>());
        if known.is_empty() && self.ids.iter().all(Vec::is_empty) {
            return address == Some(&self.address.escape_debug().to_string());
        }
        self.ids.iter().all(|ids| ids.iter().any(|id| known.contains(&&*id.escape_debug().to_string())))
    }

    /// What the cluster has that may be somebody else's, such as "7 keys".
    pub(super) fn foreign_data(&self, cluster: &mut dyn Server) -> Done<Option<String>> {
        let mut libraries = of(cluster)?;
        let found = libraries.get(self.name.as_bytes()).map(|it| String::from_utf8_lossy(it));
        let origin = match found {
            Some(text) if self.has_written(&text) => return Ok(None),
            Some(_) => " from an import of another server, or of this one before a restart",
            None => "",
        };
        let mut keys = 0_i64;
        for db in 0..DATABASES {
            let Value::Integer(size) = cluster.ask(db, &[b"DBSIZE"])? else {
                return Err(unlike_redis(cluster));
            };
            keys = keys.saturating_add(size);
        }
        libraries.retain(|name, _| !is_mark(name));
        Ok(match keys {
            0 if libraries.is_empty() => None,
            0 => Some(format!("functions{origin}")),
            _ => Some(format!("{keys} keys{origin}")),
        })
    }

    /// Refuses a cluster whose data may be somebody else's.
    pub(super) fn claim(&self, cluster: &mut dyn Server) -> Done {
        let Some(data) = self.foreign_data(cluster)? else { return Ok(()) };
        Err(Usage(format!(
            "an import from a running Redis needs an empty cluster, and this one has {data}; nothing was written. \
             Check the source and --connect. --dry-run counts what the import would delete, and --overwrite \
             accepts that loss"
        ))
        .into())
    }

    /// Replaces the cluster's libraries by these and the mark.
    pub(super) fn set(&self, libraries: &Libraries, sender: &mut Sender<'_>) -> Done {
        let (name, lines) = (self.name, self.lines());
        let own = format!("#!lua name={name}\n{lines}redis.register_function('{name}', function() end)");
        let mut batch = Batch::of(&[b"FUNCTION", b"FLUSH"]);
        batch.add(&[b"FUNCTION", b"LOAD", own.as_bytes()]);
        sender.run(0, batch)?;
        libraries.values().try_for_each(|text| sender.admit(Entry::library(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(address: &str, ids: &[&[&str]]) -> Mark {
        let ids = ids.iter().map(|ids| ids.iter().map(|&id| id.into()).collect()).collect();
        Mark { name: REPEATABLE, address: address.into(), ids }
    }

    #[test]
    fn the_address_alone_proves_no_source_that_has_replication_ids() {
        let mark = "#!lua name=quorate_repeatable_import\n-- from h:1\n-- from aa\nredis.register_function()";
        assert!(source("h:1", &[&["aa"]]).has_written(mark));
        assert!(source("h:2", &[&["bb", "aa"]]).has_written(mark), "its replica has taken over");
        assert!(!source("h:1", &[&["bb"]]).has_written(mark), "another server is behind the tunnel");
        assert!(!source("h:1", &[&[]]).has_written(mark), "that server has no ids");
    }

    #[test]
    fn each_master_of_a_redis_cluster_must_be_known() {
        let mark = source("h:1", &[&["aa"], &["bb"]]).lines();
        assert!(source("h:1", &[&["cc", "bb"], &["aa"]]).has_written(&mark));
        assert!(!source("h:1", &[&["aa"], &["cc"]]).has_written(&mark), "one has restarted empty");
    }

    #[test]
    fn a_source_without_ids_is_known_by_its_address() {
        let mark = source("h:1", &[&[]]).lines();
        assert!(source("h:1", &[&[]]).has_written(&mark));
        assert!(!source("h:2", &[&[]]).has_written(&mark) && !source("h:1", &[&["aa"]]).has_written(&mark));
    }
}
