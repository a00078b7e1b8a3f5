//! Tests `quorate shard repair` with disasters that hit whole groups, and with an operator who makes mistakes.
//!
//! Groups are stopped, wiped, cut off and restored from backups of any age, and groups that were given up come
//! back. The operator knows only a few addresses, runs the real decision logic of `quorate shard repair`, and
//! follows the advice in each refusal. Some runs of the tool are killed between two admin commands.
//!
//! Each group is only a store here, without Raft, so a run has time for dozens of repairs. The parent module
//! simulates whole clusters.
//!
//! | file | job |
//! | --- | --- |
//! | `fleet` | the stores, their addresses and the network. Checks that a store removes keys only for a migration or `shard drop` |
//! | `operator` | runs the operator's commands, and reacts to each kind of advice |
//! | `judge` | checks each repair: no key is lost without consent, and no reachable cluster is left serving the same slots |

mod fleet;
mod judge;
mod operator;

use self::fleet::{Fleet, State, Trouble};
use self::operator::Operator;
use crate::sim::Tally;

/// The number of random events in a run, such as disasters, backups, resharding and repairs.
const EVENTS: usize = 40;

/// Runs the disaster simulation for one seed. An error describes the guarantee that was violated.
pub(super) fn run(seed: u64) -> Result<Tally, String> {
    let (mut fleet, mut operator) = (Fleet::new(seed), Operator::default());
    operator.save_backups(&mut fleet);
    for _ in 0..EVENTS {
        match fleet.rng.below(12) {
            0..4 => operator.reshard(&mut fleet)?,
            4 => operator.save_backups(&mut fleet),
            5..8 => strike(&mut fleet),
            8 => operator.restore_any(&mut fleet),
            9 => bring_back(&mut fleet),
            _ => _ = operator.recover(&mut fleet, 6)?,
        }
        let ticks = fleet.rng.below(25);
        fleet.pass(ticks)?;
    }
    fleet.sites.iter_mut().for_each(|site| site.trouble = Trouble::None);
    operator.finish(&mut fleet)?;
    Ok(fleet.tally)
}

fn strike(fleet: &mut Fleet) {
    let Some(at) = fleet.any(|site| site.state == State::Running) else { return };
    let (site, what) = (&mut fleet.sites[at], fleet.rng.below(9));
    match what {
        0 | 1 => site.state = State::Stopped,
        2..5 => site.state = State::Destroyed,
        5 => site.trouble = Trouble::RefusesOperator,
        6 => site.trouble = Trouble::Leaderless,
        7 => site.trouble = Trouble::HiddenFromOperator,
        _ => site.trouble = Trouble::CutOff,
    }
    if what == 4 {
        fleet.tally.add("disasters: groups wiped and restarted");
        let address = fleet.sites[at].address.clone();
        fleet.found(Some(address), None);
    }
}

/// Restarts a random stopped site, even if the operator has stopped it or given it up. If no site is stopped,
/// ends the fault of a random site.
fn bring_back(fleet: &mut Fleet) {
    if let Some(at) = fleet.any(|site| site.state == State::Stopped) {
        fleet.tally.add("disasters: groups that return");
        fleet.start(at);
    } else if let Some(at) = fleet.any(|site| site.trouble != Trouble::None) {
        fleet.sites[at].trouble = Trouble::None;
    }
}

#[cfg(test)]
mod tests {
    use crate::sim::planted;

    #[test]
    fn shard_repair_loses_keys_only_with_the_operators_consent() {
        let mut tally = super::Tally::default();
        (0..12)
            .for_each(|seed| tally.merge(&super::run(seed).unwrap_or_else(|it| panic!("seed {seed}: {it}"))));
        for advice in ["wait", "open", "leave out", "name", "stop", "rescue", "accept the loss"] {
            assert!(tally.of(&format!("advice: {advice}")) > 0, "{advice}: {tally:?}");
        }
    }

    #[test]
    fn disaster_simulation_detects_each_planted_repair_bug() {
        // The search for each bug starts at the seed that last exposed it. After a change to the simulation, a
        // later seed may be needed.
        for (name, checker, first) in [
            ("repair-looks-only-at-the-backup", "slots", 1),
            ("repair-joins-two-histories", "repairs", 40),
            ("repair-deletes-what-it-takes", "keys", 2),
            ("refusing-group-counts-as-lost", "slots", 11),
            ("repair-asks-for-no-consent", "repairs", 0),
        ] {
            let finds = |seed: &u64| super::run(*seed).is_err_and(|it| it.starts_with(checker));
            let (seed, _) = planted::with(planted::find(name).unwrap(), || (first..first + 300).find(finds));
            assert!(seed.is_some(), "{name}");
        }
    }
}
