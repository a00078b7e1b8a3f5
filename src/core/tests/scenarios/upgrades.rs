//! Mistakes in the next version of a counter.

use std::marker::PhantomData;

use quorate_core::node::testing::Scenario;
use quorate_core::{Context, Typed};
use serde::{Deserialize, Serialize};

use crate::{finds, model, panic_of, passes};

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
        upgrade!(variant $name, level $level, field serde(default), after adding $then)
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
    let way_out = panic_of(|| scenario.replay("write at node 1: {Add: 1}"));
    assert!(way_out.contains("missing field `before_reset`"), "{way_out}");
    finds(scenario, "upgrade", "`before_reset`. Give a new field #[serde(default)]");
}

#[test]
fn old_command_with_a_new_effect() {
    let capped = upgrade!(variant "Add", level 1, after adding |it| it.total = it.total.min(100));
    finds(capped, "upgrade", "`state.total` is");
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

/// A ledger whose builds differ in their commands `C`, and in what a payment does: build 1 keeps the cents, build 2 ignores
/// large payments, and build 3 keeps the cents by the manual's recipe.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Ledger<C, const BUILD: u8> {
    cents: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rules: Option<u64>,
    #[serde(skip)]
    commands: PhantomData<C>,
}

impl<C, const BUILD: u8> Default for Ledger<C, BUILD> {
    fn default() -> Self {
        Self { cents: 0, rules: None, commands: PhantomData }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Entry {
    Pay { cents: u64 },
    UseRules(u64),
}

model! { [const BUILD: u8] Ledger<Entry, BUILD>, Entry => (),
    const LEVEL: u64 = (BUILD == 3) as u64;
    fn level(entry: &Entry) -> u64 {
        if let Entry::UseRules(rules) = entry { *rules } else { 0 }
    }
    fn apply(&mut self, _: Context, entry: Entry) {
        match entry {
            Entry::Pay { cents } if BUILD == 1 || self.rules >= Some(1) => self.cents += cents,
            Entry::Pay { cents: 1000.. } if BUILD == 2 => {}
            Entry::Pay { cents } => self.cents += cents / 100 * 100,
            Entry::UseRules(rules) => self.rules = self.rules.max(Some(rules)),
        }
    }
}

fn ledger<const BUILD: u8>() -> Scenario<Typed<Ledger<Entry, BUILD>>> {
    Scenario::new().commands([150, 2000].map(|cents| Entry::Pay { cents }))
}

#[test]
fn fixed_rounding_and_new_validation_that_no_reply_shows() {
    finds(ledger::<1>().upgrading_from(ledger::<0>()), "upgrade", "state.cents");
    finds(ledger::<2>().upgrading_from(ledger::<0>()), "upgrade", "state.cents");
}

#[test]
fn fixed_rounding_by_the_recipe_passes_and_takes_effect() {
    let scenario = || ledger::<3>().commands([Entry::UseRules(1)]).upgrading_from(ledger::<0>());
    finds(scenario().invariant(|it, _| assert_eq!(it.cents % 100, 0)), "invariant", "UseRules");
    passes(scenario());
}
