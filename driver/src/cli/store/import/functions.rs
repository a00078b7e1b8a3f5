//! Copies function libraries, and manages the *mark* with which an import claims a cluster.
//!
//! An import from a running source deletes every key that the source lacks. To protect unrelated data, it
//! accepts only a cluster that is empty or has the mark of an earlier import from the same source. The mark is
//! a function library, because a key would be visible in the user's data.
//!
//! Programs may use the cluster once an import has ended, and a second run would undo their writes. So an import by SCAN
//! *seals* its mark with digests of the data, and a later run accepts a mark only while one of its seals holds. An import
//! with `--follow` never seals its mark, because it cannot tell whether the writers have switched over while it ran.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use quorate::redis::resp::Value;

use super::sender::Sender;
use super::server::{Batch, Done, Server, field, info_of, items, unlike_redis};
use crate::cli::store::dump::{DATABASES, Entry};
use crate::flags::Usage;

/// The name of the library that marks a cluster while `import --follow` is unfinished. `REPEATABLE` marks a
/// cluster that was filled by a SCAN import.
pub(super) const UNFINISHED: &str = "quorate_unfinished_import";
pub(super) const REPEATABLE: &str = "quorate_repeatable_import";

/// The prefix of the Lua comment lines in which a mark identifies its source. The first line has the address,
/// and the others have the replication ids.
const FROM: &str = "-- from ";

/// The prefix of the line with one of a mark's seals. An import that is under way has none.
const SEAL: &str = "-- data ";

/// The source code of function libraries, by library name.
pub(super) type Libraries = BTreeMap<Bytes, Bytes>;

pub(super) fn is_mark(name: &Bytes) -> bool {
    name == UNFINISHED || name == REPEATABLE
}

/// Returns the function libraries of `server`. A server that does not support FUNCTION LIST has none.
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

/// The identity of an import's source. It is stored in the cluster as a function library called `name`.
pub(super) struct Mark {
    pub(super) name: &'static str,
    pub(super) address: String,
    /// The replication ids of each master of the source. After a failover, the new master still reports one of
    /// these ids.
    pub(super) ids: Vec<Vec<String>>,
}

impl Mark {
    fn lines(&self) -> String {
        let sources = [&self.address].into_iter().chain(self.ids.iter().flatten());
        sources.map(|it| format!("{FROM}{}\n", it.escape_debug())).collect()
    }

    /// Returns whether the mark with the code `text` was written by an import from this source.
    ///
    /// An address is weak evidence: behind a tunnel all servers have the same address, and a server that
    /// restarts empty keeps its address. So the address is compared only if neither side has replication ids.
    /// Otherwise the mark must list an id of every master.
    fn has_written(&self, text: &str) -> bool {
        let mut sources = text.lines().filter_map(|line| line.strip_prefix(FROM));
        let (address, known) = (sources.next(), sources.collect::<Vec<_>>());
        if known.is_empty() && self.ids.iter().all(Vec::is_empty) {
            return address == Some(&self.address.escape_debug().to_string());
        }
        self.ids.iter().all(|ids| ids.iter().any(|id| known.contains(&&*id.escape_debug().to_string())))
    }

    /// Describes the cluster's data, such as "7 keys", if it may not come from this source. Returns `None` if
    /// the cluster is empty, or has this source's mark with a seal that holds.
    pub(super) fn foreign_data(&self, cluster: &mut dyn Server) -> Done<Option<String>> {
        let mut libraries = of(cluster)?;
        let found = libraries.get(self.name.as_bytes()).map(|it| String::from_utf8_lossy(it));
        let origin = match found {
            Some(text) if self.has_written(&text) => {
                let seals = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix(SEAL)));
                if digests(cluster)?.iter().any(|it| seals.contains(&&**it)) {
                    return Ok(None);
                } else if seals.is_empty() {
                    ", which programs may have written: the last import did not finish, or others wrote while it ran"
                } else {
                    ", which have changed since the last import: programs have written there, or keys were evicted"
                }
            }
            Some(_) => " from an import of another server, or of this one before a restart",
            None => "",
        };
        let keys = count_keys(cluster)?;
        libraries.retain(|name, _| !is_mark(name));
        Ok(match keys {
            0 if libraries.is_empty() => None,
            0 => Some(format!("functions{origin}")),
            _ => Some(format!("{keys} keys{origin}")),
        })
    }

    /// Fails if the cluster has data that may not come from an earlier import of this source.
    pub(super) fn claim(&self, cluster: &mut dyn Server) -> Done {
        let Some(data) = self.foreign_data(cluster)? else { return Ok(()) };
        Err(Usage(format!(
            "an import from a running Redis needs an empty cluster, and this one has {data}; nothing was written. \
             Check the source and --connect. --dry-run counts what the import would delete, and --overwrite \
             accepts that loss"
        ))
        .into())
    }

    /// Replaces all function libraries of the cluster with `libraries` and this mark.
    pub(super) fn set(&self, libraries: &Libraries, sender: &mut Sender<'_>) -> Done {
        let mut batch = Batch::of(&[b"FUNCTION", b"FLUSH"]);
        batch.add(&[b"FUNCTION", b"LOAD", self.library(&[]).as_bytes()]);
        sender.run(0, batch)?;
        libraries.values().try_for_each(|text| sender.admit(Entry::library(text)))
    }

    /// Records the present data of the cluster in this mark, unless it has more than `most` keys. Others have then written
    /// during the import.
    pub(super) fn seal(&self, sender: &mut Sender<'_>, most: u64) -> Done {
        sender.flush()?;
        if count_keys(sender.cluster())? > most {
            return Ok(());
        }
        let library = self.library(&digests(sender.cluster())?);
        sender.run(0, Batch::of(&[b"FUNCTION", b"LOAD", b"REPLACE", library.as_bytes()])).map(drop)
    }

    fn library(&self, seals: &[String]) -> String {
        let (name, lines) = (self.name, self.lines());
        let seals = String::from_iter(seals.iter().map(|it| format!("{SEAL}{it}\n")));
        format!("#!lua name={name}\n{lines}{seals}redis.register_function('{name}', function() end)")
    }
}

pub(super) fn count_keys(cluster: &mut dyn Server) -> Done<u64> {
    (0..DATABASES).try_fold(0_u64, |sum, db| match cluster.ask(db, &[b"DBSIZE"])? {
        Value::Integer(size) => Ok(sum.saturating_add(size.unsigned_abs())),
        _ => Err(unlike_redis(cluster)),
    })
}

/// Returns two digests of the functions and keys of all groups, or none if a node is too old to tell. The first is equal at
/// all nodes. The second does not change when keys expire, but may differ after a restart.
fn digests(cluster: &mut dyn Server) -> Done<Vec<String>> {
    let mut functions = DefaultHasher::new();
    of(cluster)?.iter().filter(|(name, _)| !is_mark(name)).for_each(|it| it.hash(&mut functions));
    // INFO shows the node's own state, so a read must first bring that up to date.
    let (read, info, mut infos) = (Batch::of(&[b"DBSIZE"]), Batch::of(&[b"INFO"]), Vec::new());
    for group in 0..cluster.groups() {
        cluster.exchange_with(group, &read)?.iter().try_for_each(|reply| cluster.accept(reply))?;
        infos.push(cluster.exchange_with(group, &info)?.first().map(info_of));
    }
    let joined = |name| {
        let all: Vec<_> = infos.iter().map(|it| it.as_ref()?.text(name)).collect::<Option<_>>()?;
        Some(format!("{:x},{}", functions.finish(), all.join(",")))
    };
    Ok(["digest_of_keys", "digest_of_writes"].into_iter().filter_map(joined).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(address: &str, ids: &[&[&str]]) -> Mark {
        let ids = ids.iter().map(|ids| ids.iter().map(|&id| id.into()).collect()).collect();
        Mark { name: REPEATABLE, address: address.into(), ids }
    }

    #[test]
    fn import_recognizes_its_source_server_by_replication_id() {
        let mark = "#!lua name=quorate_repeatable_import\n-- from h:1\n-- from aa\nredis.register_function()";
        assert!(source("h:1", &[&["aa"]]).has_written(mark));
        assert!(source("h:2", &[&["bb", "aa"]]).has_written(mark), "its replica has taken over");
        assert!(!source("h:1", &[&["bb"]]).has_written(mark), "another server is behind the tunnel");
        assert!(!source("h:1", &[&[]]).has_written(mark), "that server has no ids");
    }

    #[test]
    fn import_does_not_recognize_a_source_if_one_master_has_a_new_id() {
        let mark = source("h:1", &[&["aa"], &["bb"]]).lines();
        assert!(source("h:1", &[&["cc", "bb"], &["aa"]]).has_written(&mark));
        assert!(!source("h:1", &[&["aa"], &["cc"]]).has_written(&mark), "one has restarted empty");
    }

    #[test]
    fn import_recognizes_a_source_without_replication_ids_by_address() {
        let mark = source("h:1", &[&[]]).lines();
        assert!(source("h:1", &[&[]]).has_written(&mark));
        assert!(!source("h:2", &[&[]]).has_written(&mark) && !source("h:1", &[&["aa"]]).has_written(&mark));
    }
}
