//! Founds a new cluster from a database, and from the entries after it in any node's log. That database is a stopped
//! node's, or for a point-in-time recovery a new one that has loaded a backup.

use std::io;

use quorate_core::internal::Remains;
use quorate_core::internal::Survivor;
use quorate_core::node::Addresses;
use quorate_core::raft::{EntryKind, NodeId, Version};
use quorate_core::replica::{StateError, StateMachine};

use super::founding::refound;
use super::{Destination, RecoveryError, Salvage, Until};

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
        if let Some(salvage @ Salvage { plan, .. }) = salvage {
            term = plan.directories.iter().map(|it| it.term).fold(0, u64::max);
            for run in plan.bases.last().into_iter().flat_map(|base| plan.runs(base)) {
                survivor = survivor.apply(&salvage.entries(&run)?).map_err(failed)?;
            }
        }
        let (last, stamp, version) = survivor.position();
        let (peer_address, client_address) = (addresses.peer.clone(), addresses.client.clone());
        let remains = Remains { term, last, stamp, view: survivor.view(), peer_address, client_address };
        refound(disk, destination, node, remains, version != Version::FIRST, random).map(drop)
    })
}

/// Applies to `survivor` the entries of `salvage` that `until` admits. Returns `None` if that point is before the position
/// of `survivor`, or if entries up to it may be missing.
pub fn replay_until<S: StateMachine>(
    mut survivor: Survivor<S>,
    salvage: &Salvage,
    until: Until,
) -> Result<Option<Survivor<S>>, RecoveryError> {
    let (plan, (last, stamp, _)) = (&salvage.plan, survivor.position());
    if !until.admits(last.index, survivor.unix_ms(stamp)) {
        return Ok(None);
    }
    for run in plan.bases.last().into_iter().flat_map(|base| plan.runs(base)) {
        // A correction of the clocks changes the times of all later entries.
        for part in salvage.entries(&run)?.split_inclusive(|it| it.kind == EntryKind::Clock) {
            let len =
                part.iter().take_while(|it| until.admits(it.id.index, survivor.unix_ms(it.stamp))).count();
            survivor = survivor.apply(&part[..len]).map_err(failed)?;
            if len < part.len() {
                // The entries of a founding have no timestamp.
                let has_time = survivor.position().1.unix_ms > 0;
                return Ok((has_time || matches!(until, Until::Index(_))).then_some(survivor));
            }
        }
    }
    let is_reached = match until {
        Until::Index(index) => index == plan.reach(),
        Until::Time(_) => plan.is_complete(),
    };
    Ok(is_reached.then_some(survivor))
}

fn failed(error: StateError) -> RecoveryError {
    RecoveryError::Directory(format!(
        "no cluster was founded, because the database has failed: {error}; fix that, or recover from the database of \
         another node"
    ))
}
