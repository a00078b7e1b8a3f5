//! Scenarios in which a node must come back: after an absence, after damage to its files, or after the loss of
//! its disk.
//!
//! Each scenario runs a cluster under a steady stream of writes, with all the checks of [`Cluster`] after every
//! step. The seed chooses the fault and its moment. No operator helps, unless the scenario says so. At the end,
//! all members must have the same state, and the log must hold every acknowledged write.
//! `quorate sim --comeback` runs all scenarios with many seeds.
//!
//! | file | contents |
//! | --- | --- |
//! | `world.rs` | the cluster, its writer, and the final checks |
//! | `catch_up.rs` | a follower returns, and needs at most one snapshot |
//! | `scrubs.rs` | running nodes find damaged files, and replace them |
//! | `repairs.rs` | a node has lost data, and the leader replaces its disk |
//! | `founders.rs` | a founder of a grown cluster has lost its disk, and founds no second cluster |
//!
//! [`Cluster`]: super::Cluster

mod catch_up;
mod founders;
mod repairs;
mod scrubs;
#[cfg(test)]
mod tests;
mod world;

use super::{Checked, Tally};

/// A named scenario.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Scenario {
    /// The name of the function that runs the scenario.
    pub name: &'static str,
    /// Runs the scenario for a seed, and returns the first violation.
    pub run: fn(u64) -> Checked<()>,
}

macro_rules! scenarios {
    ($($module:ident::$name:ident),+ $(,)?) => {
        &[$(Scenario { name: stringify!($name), run: $module::$name }),+]
    };
}

/// The scenarios in which a follower lags behind.
pub const CATCH_UP: &[Scenario] = scenarios![
    catch_up::long_absence,
    catch_up::slow_chunks,
    catch_up::short_absence,
    catch_up::overwritten_entries,
    catch_up::replaced_suffix,
    catch_up::short_snapshot,
    catch_up::stuck_follower,
    catch_up::small_memory,
    scrubs::no_space_for_a_snapshot,
];

/// The scenarios in which files are damaged or lost.
pub const REPAIR: &[Scenario] = scenarios![
    scrubs::sound_disks,
    scrubs::damage_at_all_nodes,
    scrubs::deleted_spares,
    scrubs::power_cut_during_a_rewrite,
    repairs::one_loss,
    repairs::power_cut_during_the_move,
    repairs::leader_changes,
    repairs::addition_is_cut,
    repairs::damaged_majority,
    repairs::folder_of_another_cluster,
    repairs::two_voters,
    repairs::stray_process,
    repairs::operator_removes_the_node,
    repairs::slow_leader_after_a_removal,
    repairs::mistake_halts,
    repairs::storm,
    founders::wiped_minority,
    founders::claimed_founders,
    founders::recovered_founder,
    scrubs::bad_sector_during_a_catch_up,
];

/// Runs every scenario with `seed`, and returns their names as counters.
///
/// # Errors
///
/// Returns the first violation, whose text ends with the name of its scenario.
pub fn run(seed: u64) -> Checked<Tally> {
    let mut tally = Tally::default();
    for Scenario { name, run } in CATCH_UP.iter().chain(REPAIR) {
        run(seed).map_err(|it| super::Violation { what: format!("{} (in {name})", it.what), ..it })?;
        tally.add(name);
    }
    Ok(tally)
}
