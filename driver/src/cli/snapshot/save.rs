//! Downloads a backup from a node in chunks, and verifies it while writing it to the output.
//!
//! If the node fails, the download starts again at another node. That is impossible on standard output, so the
//! command then ends with exit code 3.
//!
//! Without a majority, a node may refuse the login. If it stopped within two seconds after a change of users or
//! settings, it cannot tell whether the change was committed, and admits only the users of its `aclfile`.

use std::io::{self, Read};

use bytes::{Buf, Bytes};
use quorate::redis::resp::Value;
use quorate_files::internal::recovery::backup_file;

use super::{Contents, Inspect, Output};
use crate::cli::Failure;
use crate::cli::nodes::{Nodes, accepted};
use crate::event_loop::threads::backups::CHUNK;
use crate::tools::blocking_client::BlockingConnection;

const NO_LEADER: &str = "no leader is known, and nothing was saved. Without a majority, --stale saves what a \
    node has; the last writes may be missing";

/// Downloads a backup into `output`. Returns the address of the node that served it and the backup's contents.
/// Followers are tried first, because serving a backup slows a node down. A file is also read back from its disk.
pub(super) fn save(
    nodes: &Nodes,
    is_stale: bool,
    inspect: Inspect,
    output: &mut Output,
) -> Result<(String, Contents), Failure> {
    let (mut furthest, mut is_leaderless) = (0, false);
    let saved = nodes.until_done(false, |address, info| {
        is_leaderless = info.map_or(is_leaderless, |it| it.leader().is_none());
        let mut connection = nodes.connect(address)?;
        let open: &[&str] = if is_stale { &["SNAPSHOT", "OPEN", "STALE"] } else { &["SNAPSHOT", "OPEN"] };
        let opened = connection.ask(open, nodes.until())?;
        if is_stale && opened.error_code() == Some(b"LOADING") {
            return Err(io::Error::other(
                "it is still reading its disk, or cannot tell whether a change of users was committed; if this \
                 lasts, log in as a user of its --aclfile, or stop it and run 'quorate recover' on its directory",
            ));
        }
        let opened = accepted(opened)?;
        let (Some(Value::Integer(id)), Some(Value::Bulk(digest))) =
            (field(&opened, "id"), field(&opened, "digest"))
        else {
            return Err(io::Error::other("its reply to SNAPSHOT OPEN is not that of Quorate"));
        };
        connection.ask(&["SNAPSHOT", "DEFER", &id.to_string()], nodes.until())?;
        let mut download = Download {
            nodes,
            address,
            connection,
            id: id.to_string(),
            offset: 0,
            chunk: Bytes::new(), unwritten: Bytes::new(),
            output,
        };
        let read = inspect(&mut download).and_then(|contents| {
            match *digest == format!("{:032x}", contents.summary.digest) {
                true => Ok(contents),
                false => Err(io::Error::other("the copy has another digest than the node")),
            }
        });
        if read.is_ok() { download.output.write(&download.unwritten); }
        // Errors are ignored: the node releases the snapshot by itself if it is not closed.
        let _ = download.connection.ask(&["SNAPSHOT", "CLOSE", &download.id], nodes.until());
        // Extend the timeout only if this attempt got more than twice as far as before. Otherwise a download
        // that keeps failing at about the same offset would be retried forever.
        if download.offset > 2 * furthest {
            furthest = download.offset;
            nodes.progressed();
        }
        match (output.check(), read) {
            (Err(failure), _) => Ok(Err(failure)),
            (Ok(()), Ok(contents)) => Ok(read_back(output, &contents).map(|()| (address.into(), contents))),
            (Ok(()), Err(error)) if output.rewind() => Err(error),
            (Ok(()), Err(error)) => {
                Ok(Err(Failure::not_done(format!("{address}: {error}; the output is incomplete"))))
            }
        }
    });
    saved.map_err(|failure| match failure {
        Failure::Failed { code, text } if is_leaderless && !is_stale && furthest == 0 => {
            Failure::Failed { code, text: format!("{text}; {NO_LEADER}") }
        }
        other => other,
    })
}

fn read_back(output: &mut Output, expected: &Contents) -> Result<(), Failure> {
    output.read_back(|file| match backup_file::verify(file, |_| Ok(()))?.checksum == expected.meta.checksum {
        true => Ok(()),
        false => Err(io::Error::other("it holds another backup")),
    })
}

/// Looks up `name` in a RESP2 map, which is a flat array of keys and values.
fn field<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Array(parts) = map else { return None };
    parts
        .as_chunks()
        .0
        .iter()
        .find(|[key, _]| key.text().is_some_and(|key| key == name))
        .map(|[_, value]| value)
}

/// A reader over a backup that is open on a node. Everything read from it is also copied to `output`.
struct Download<'a> {
    nodes: &'a Nodes,
    address: &'a str,
    connection: BlockingConnection,
    id: String,
    offset: usize,
    chunk: Bytes,
    /// The latest chunk, which is held back from the output. The final chunk is written only after
    /// verification, so that a failed download into a pipe never looks like a complete backup.
    unwritten: Bytes,
    output: &'a mut Output,
}

impl Download<'_> {
    fn next_chunk(&mut self) -> io::Result<Bytes> {
        let command = ["SNAPSHOT", "READ", &self.id, &self.offset.to_string(), &CHUNK.to_string()];
        let reply = self.connection.ask(&command, self.nodes.until()).or_else(|_| {
            self.connection = self.nodes.connect(self.address)?;
            self.connection.ask(&command, self.nodes.until())
        });
        accepted(reply?)?.text().cloned().ok_or(io::ErrorKind::InvalidData.into())
    }
}

impl Read for Download<'_> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() && self.output.check().is_ok() {
            self.chunk = self.next_chunk()?;
            self.offset += self.chunk.len();
            if !self.chunk.is_empty() {
                self.output.write(&std::mem::replace(&mut self.unwritten, self.chunk.clone()));
            }
        }
        (&mut self.chunk).reader().read(to)
    }
}
