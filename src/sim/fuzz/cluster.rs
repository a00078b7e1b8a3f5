//! A fuzz target that decodes its input as a simulator plan (cluster size, timed faults and clients), and runs
//! the plan with all of the simulator's checks.

use super::Source;
use crate::sim::faults::{Manner, Plan, Population};
use crate::sim::run::run;
use crate::sim::workload::KvWorkload;

/// The maximum number of faults in a fuzzed run. More faults would make a run slower but not more effective.
const MOST: usize = 24;

/// Runs the plan that `data` encodes. Any input that is long enough is a valid plan, and a longer input has
/// more faults.
///
/// # Panics
/// Panics if the run violates a guarantee.
pub fn cluster(data: &[u8]) {
    let mut source = Source(data);
    let Some(plan) = plan(&mut source) else { return };
    let report = run(&plan, KvWorkload::draw(plan.seed));
    if let Some(violation) = report.violation {
        panic!("{violation}\n{plan:?}");
    }
}

fn plan(source: &mut Source<'_>) -> Option<Plan> {
    let seed = source.byte()?.into();
    let nodes = [3, 5, 1, 2, 4][usize::from(source.byte()? % 5)];
    let quirks = u32::from_le_bytes([source.byte()?, source.byte()?, source.byte()?, 0]);
    let mut clients = Vec::new();
    for number in 0..1 + u64::from(source.byte()? % 4) {
        let choice = u64::from(source.byte()?);
        let (thinks, burst) = (1_000 << (choice % 8), 1 + choice / 8 % 4);
        let manner =
            [Manner::Session, Manner::Session, Manner::Plain, Manner::Pipeline][choice as usize / 64];
        clients.push(Population { number, thinks, burst, manner, patience: Population::PATIENCE });
    }
    let mut faults = Vec::new();
    while let (Some(after), Some(kind), true) = (source.byte(), source.byte(), faults.len() < MOST) {
        let draw = u64::from(source.byte().unwrap_or(0)) << 8 | u64::from(source.byte().unwrap_or(0));
        // Squaring makes short delays between faults common. Overlapping faults find more bugs than consecutive
        // faults.
        faults.push((u64::from(after) * u64::from(after) * 10, kind, draw));
    }
    Some(Plan::of_choices(seed, nodes, quirks, &faults, &clients))
}
