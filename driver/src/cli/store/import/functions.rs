//! Libraries of functions, and the *mark* with which an import claims a cluster.
//!
//! An import from a running source deletes what that lacks. So it takes only an empty cluster, or one with its own
//! mark. The mark is a library, because a key would show in the data.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate::codec::resp::Value;

use super::sender::Sender;
use super::server::{Batch, Done, Server, field, items};
use crate::cli::store::dump::{DATABASES, Entry};
use crate::flags::Usage;

/// The marks of `--follow` until it is done, and of a copy by SCAN.
pub(super) const UNFINISHED: &str = "quorate_unfinished_import";
pub(super) const REPEATABLE: &str = "quorate_repeatable_import";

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
    /// The source's address, and its ids of replication, which outlast a failover.
    pub(super) sources: Vec<String>,
}

impl Mark {
    fn lines(&self) -> impl Iterator<Item = String> {
        self.sources.iter().map(|it| format!("-- from {}\n", it.escape_debug()))
    }

    /// Refuses a cluster whose data may be somebody else's.
    pub(super) fn claim(&self, cluster: &mut dyn Server) -> Done {
        let mut libraries = of(cluster)?;
        let found = libraries.get(self.name.as_bytes()).map(|it| String::from_utf8_lossy(it));
        if found.is_some_and(|text| self.lines().any(|line| text.contains(&line))) {
            return Ok(());
        }
        let refuse = |what, cure| {
            Err(Usage(format!(
                "an import from a running Redis needs an empty cluster, and this one has {what}; nothing was written. \
                 {cure} removes them, and --overwrite replaces all data by the source's"
            )).into())
        };
        for db in 0..DATABASES {
            if cluster.ask(db, &[b"DBSIZE"])? != Value::Integer(0) {
                return refuse("keys", "FLUSHALL");
            }
        }
        libraries.retain(|name, _| !is_mark(name));
        if libraries.is_empty() { Ok(()) } else { refuse("functions", "FUNCTION FLUSH") }
    }

    /// Replaces the cluster's libraries by these and the mark.
    pub(super) fn set(&self, libraries: &Libraries, sender: &mut Sender<'_>) -> Done {
        let (name, lines) = (self.name, self.lines().collect::<String>());
        let own = format!("#!lua name={name}\n{lines}redis.register_function('{name}', function() end)");
        let mut batch = Batch::of(&[b"FUNCTION", b"FLUSH"]);
        batch.add(&[b"FUNCTION", b"LOAD", own.as_bytes()]);
        sender.run(0, batch)?;
        libraries.values().try_for_each(|text| sender.admit(Entry::library(text)))
    }
}
