//! Tells a node that a backup which it has served was read back from its destination, so that the backup counts
//! for the alert on old backups. A node knows such a backup by the digest of its state.
//!
//! The command exits with 3 if no node remembers the backup, which is still valid.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::time::Instant;

use quorate::redis::resp::Value;

use crate::cli::connect_flags::ConnectFlags;
use crate::cli::nodes::{Nodes, accepted};
use crate::cli::{Failure, complain, printable, say};
use crate::flags::Usage;
use crate::tools::blocking_client::BlockingConnection;
use crate::tools::crawl::Crawl;

/// Confirms a backup to one node. Returns whether that node remembers it.
fn ask(connection: &mut BlockingConnection, digest: u128, until: Instant) -> io::Result<bool> {
    let reply = connection.ask(&["SNAPSHOT", "CONFIRM", &format!("{digest:032x}")], until)?;
    Ok(accepted(reply)? == Value::Integer(1))
}

/// Confirms the backup that the node at `address` has just served. A failure is only a warning, because the backup
/// is safe.
pub(super) fn saved_file(nodes: &Nodes, address: &str, digest: u128) {
    let why = match nodes.connect(address).and_then(|mut it| ask(&mut it, digest, nodes.until())) {
        Ok(true) => return,
        Ok(false) => "the node has restarted".into(),
        Err(error) => error.to_string(),
    };
    complain(printable(&format!("warning: the backup is saved, but its metric misses it: {address}: {why}")));
}

/// Runs `quorate snapshot confirm`, which offers each digest to all nodes of all groups. The first node that knows a
/// digest is not enough: in an idle cluster, another node may have served a later backup of the same state.
pub(super) fn run(operands: &[OsString], target: &ConnectFlags) -> Result<(), Failure> {
    let digests = operands.iter().map(digest).collect::<Result<BTreeSet<_>, _>>()?;
    let mut left = digests.clone();
    if digests.is_empty() {
        return Err(
            Usage("snapshot confirm: DIGEST is missing; 'quorate snapshot status' prints it".into()).into()
        );
    }
    let (connector, mut errors) = (target.credentials.connector()?, Vec::new());
    let groups = target.groups()?.into_iter().map(|group| group.nodes);
    let clusters = [target.connect.clone()].into_iter().chain(groups);
    for visit in clusters.flat_map(|nodes| Crawl::new(&connector, &nodes, target.timeout)) {
        let asked = visit.answer.and_then(|(_, mut connection)| {
            for &digest in &digests {
                if ask(&mut connection, digest, Instant::now() + target.timeout)? {
                    left.remove(&digest);
                }
            }
            Ok(())
        });
        errors.extend(asked.err().map(|error| format!("; {}: {error}", visit.address)));
    }
    match left.first() {
        None => say("confirmed"),
        Some(digest) => {
            return Err(Failure::not_done(printable(&format!(
                "{digest:032x} is not confirmed, because no node remembers serving it. A node forgets its backups \
                 when it restarts: save a new one{}",
                errors.concat()
            ))));
        }
    }
    Ok(())
}

fn digest(operand: &OsString) -> Result<u128, Usage> {
    let digits = operand.to_str().filter(|it| it.len() == 32);
    digits.and_then(|it| u128::from_str_radix(it, 16).ok()).ok_or_else(|| {
        Usage(format!("{operand:?} is no digest; 'quorate snapshot status' prints that of a backup"))
    })
}
