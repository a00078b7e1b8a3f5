//! Founds a new cluster from the database of a stopped node, and from the entries after it in any node's log.

use std::io;

use quorate_core::internal::Remains;
use quorate_core::internal::Survivor;
use quorate_core::node::Addresses;
use quorate_core::raft::{NodeId, Version};
use quorate_core::replica::{StateError, StateMachine};
use quorate_core::storage::FileName;

use super::founding::refound;
use super::{Destination, RecoveryError, Salvage};

/// Applies to `survivor` the entries of `salvage`, whose only base is that database. Then writes the directory of a
/// cluster whose only member is `node`.
pub fn found_from_database<S: StateMachine>(
    mut survivor: Survivor<S>,
    salvage: Option<&Salvage>,
    destination: &Destination,
    (node, addresses): (NodeId, &Addresses),
    random: fn() -> io::Result<u128>,
) -> Result<(), RecoveryError> {
    destination.fill(|disk| {
        let mut term = 0;
        if let Some(Salvage { inputs, plan }) = salvage {
            term = plan.directories.iter().map(|it| it.term).fold(0, u64::max);
            for run in plan.bases.last().into_iter().flat_map(|base| plan.runs(base)) {
                let (input, name) = (&inputs[run.directory], FileName::Segment(run.segment));
                let entries = run
                    .entries(&input.read(name)?.0)
                    .ok_or_else(|| super::cursor::changed(&input.place(name)))?;
                survivor = survivor.apply(&entries).map_err(failed)?;
            }
        }
        let (last, stamp, version) = survivor.position();
        let (peer_address, client_address) = (addresses.peer.clone(), addresses.client.clone());
        let remains = Remains { term, last, stamp, view: survivor.view(), peer_address, client_address };
        refound(disk, destination, node, remains, version != Version::FIRST, random).map(drop)
    })
}

fn failed(error: StateError) -> RecoveryError {
    RecoveryError::Directory(format!(
        "no cluster was founded, because the database has failed: {error}; fix that, or recover from the database of \
         another node"
    ))
}
