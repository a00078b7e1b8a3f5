//! Mistakes in the next version of a counter.

use quorate_core::node::testing::Scenario;
use quorate_core::{Context, Typed};
use serde::{Deserialize, Serialize};

use crate::{finds, model, passes};

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Old {
    total: u64,
}

#[derive(Serialize, Deserialize)]
enum OldCommand {
    Add(u64),
}

model! { [] Old, OldCommand => u64,
    fn apply(&mut self, _: Context, OldCommand::Add(amount): OldCommand) -> u64 {
        self.total += amount;
        self.total
    }
}

/// Returns the scenario for a version that adds the command `Reset` and the field `before_reset`.
macro_rules! upgrade {
    (variant $name:literal, level $level:literal, field $field:meta, after adding $then:expr) => {{
        #[derive(Debug, Default, Clone, Serialize, Deserialize)]
        struct New {
            total: u64,
            #[$field]
            before_reset: Vec<u64>,
        }
        #[derive(Serialize, Deserialize)]
        enum Command {
            #[serde(rename = $name)]
            Increase(u64),
            Reset,
        }
        model! { [] New, Command => u64,
            const LEVEL: u64 = $level;
            fn level(command: &Command) -> u64 {
                if matches!(command, Command::Reset) { $level } else { 0 }
            }
            fn apply(&mut self, _: Context, command: Command) -> u64 {
                let then: fn(&mut Self) = $then;
                match command {
                    Command::Increase(amount) => {
                        self.total += amount;
                        then(self);
                    }
                    Command::Reset => self.before_reset = vec![std::mem::take(&mut self.total)],
                }
                self.total
            }
        }
        let old = Scenario::<Typed<Old>>::new().commands([OldCommand::Add(1), OldCommand::Add(40)]).queries([()]);
        Scenario::<Typed<New>>::new().commands([Command::Increase(2), Command::Reset]).queries([()]).upgrading_from(old)
    }};
    (variant $name:literal, level $level:literal, after adding $then:expr) => {
        upgrade!(variant $name, level $level, field serde(default, skip_serializing_if = "Vec::is_empty"), after adding $then)
    };
}

#[test]
fn correct_upgrade_passes_and_reaches_the_new_command() {
    let scenario = || upgrade!(variant "Add", level 1, after adding |_| {});
    finds(
        scenario().invariant(|it, _| assert!(it.before_reset.is_empty())),
        "invariant",
        "finish the upgrade",
    );
    passes(scenario());
}

#[test]
fn renamed_variant() {
    finds(upgrade!(variant "Increase", level 1, after adding |_| {}), "upgrade", "unknown variant");
}

#[test]
fn new_command_without_a_level() {
    finds(upgrade!(variant "Add", level 0, after adding |_| {}), "upgrade", "Model::level");
}

#[test]
fn new_field_without_a_default() {
    let scenario = upgrade!(variant "Add", level 1, field serde(), after adding |_| {});
    finds(scenario, "upgrade", "missing field `before_reset`");
}

#[test]
fn new_field_in_snapshots_for_old_nodes() {
    let scenario = upgrade!(variant "Add", level 1, field serde(default), after adding |_| {});
    finds(scenario, "upgrade", "the old build cannot load");
}

#[test]
fn old_command_with_a_new_effect() {
    let capped = upgrade!(variant "Add", level 1, after adding |it| it.total = it.total.min(100));
    finds(capped, "upgrade", "and 100 to the command");
    let recorded = upgrade!(variant "Add", level 1, after adding |it| it.before_reset = vec![0]);
    finds(recorded, "upgrade", "before_reset");
}

#[test]
fn lease_that_gets_longer() {
    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Lease<const TTL: u64>(Option<u64>);
    model! { [const TTL: u64] Lease<TTL>, () => (),
        fn apply(&mut self, context: Context, (): ()) {
            self.0 = Some(context.unix_ms);
        }
        fn next_deadline(&self) -> Option<u64> {
            self.0.map(|start| start + TTL)
        }
        fn expire(&mut self, _: Context) {
            self.0 = None;
        }
    }
    let old = Scenario::<Typed<Lease<30_000>>>::new().commands([()]);
    finds(
        Scenario::<Typed<Lease<60_000>>>::new().commands([()]).upgrading_from(old),
        "upgrade",
        "next_deadline()",
    );
}
