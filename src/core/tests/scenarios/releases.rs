//! Everyday releases, which real nodes roll out and back.

use quorate_core::node::testing::Scenario;
use quorate_core::typed::Feed;
use quorate_core::{Context, Typed};
use serde::{Deserialize, Serialize};

use crate::{finds, model, passes};

/// One build of a till, with further fields in its command, its reply, its state and a struct
/// within, and with a further effect.
macro_rules! till {
    ($build:ident, order { $($order:tt)* }, receipt { $($receipt:tt)* }, state { $($state:tt)* }, drawer { $($drawer:tt)* }, $effect:expr) => {
        #[allow(clippy::needless_update, reason = "only some builds have further fields")]
        mod $build {
            use super::*;

            #[derive(Default, Serialize, Deserialize)]
            pub struct Order { pub cents: u64, $($order)* }
            #[derive(Default, Serialize, Deserialize)]
            pub struct Receipt { text: String, $($receipt)* }
            #[derive(Debug, Default, Clone, Serialize, Deserialize)]
            pub struct Drawer { coins: u8, $($drawer)* }
            #[derive(Debug, Default, Clone, Serialize, Deserialize)]
            pub struct Till { total: u64, drawers: Vec<Drawer>, $($state)* }

            model! { [] Till, Order => Receipt,
                fn apply(&mut self, _: Context, order: Order) -> Receipt {
                    let effect: fn(&mut Self) = $effect;
                    self.total += order.cents;
                    self.drawers.resize_with(2, Drawer::default);
                    effect(self);
                    Receipt { text: format!("{} has {}", stringify!($build), self.total), ..Receipt::default() }
                }
            }

            pub fn scenario() -> Scenario<Typed<Till>> {
                Scenario::new().commands([Order { cents: 5, ..Order::default() }]).queries([()])
            }
        }
    };
}

/// A number whose default is not 0.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Tries(u8);

impl Default for Tries {
    fn default() -> Self {
        Self(3)
    }
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
enum Mode {
    Closed,
    #[default]
    Open,
}

till!(first, order {}, receipt {}, state {}, drawer {}, |_| {});

#[test]
fn reworded_reply_with_a_new_field_passes() {
    till!(
        taxed,
        order {},
        receipt {
            #[serde(default)]
            tax: u64
        },
        state {},
        drawer {},
        |_| {}
    );
    passes(taxed::scenario().upgrading_from(first::scenario()));
}

#[test]
fn new_feed_enum_and_nested_default_pass() {
    till!(
        larger,
        order {},
        receipt {},
        state { #[serde(default)] feed: Feed<u64>, #[serde(default)] mode: Mode },
        drawer { #[serde(default)] tries: Tries },
        |_| {}
    );
    passes(larger::scenario().upgrading_from(first::scenario()));
}

#[test]
fn optional_argument_passes_until_it_is_used() {
    till!(noted, order { #[serde(default)] pub note: Option<String> }, receipt {}, state {}, drawer {}, |_| {});
    let upgrade = || noted::scenario().upgrading_from(first::scenario());
    passes(upgrade());
    let script = "upgrade node 1\nwrite at node 1: {cents: 5, note: null}";
    upgrade().at_end(|_, history| assert_eq!(history.log.len(), 1)).replay(script);
    let used = upgrade().commands([noted::Order { cents: 1, note: Some("tip".into()) }]);
    finds(used, "upgrade", "the old build cannot decode");
}

#[test]
fn replies_of_the_new_build_must_agree_with_each_other() {
    use std::sync::atomic::{AtomicU64, Ordering};

    #[derive(Debug, Default, Clone, Serialize, Deserialize)]
    struct Dice<const IS_RANDOM: bool>;
    model! { [const IS_RANDOM: bool] Dice<IS_RANDOM>, () => u64,
        fn apply(&mut self, _: Context, (): ()) -> u64 {
            static GLOBAL: AtomicU64 = AtomicU64::new(0);
            if IS_RANDOM { GLOBAL.fetch_add(1, Ordering::Relaxed) } else { 0 }
        }
    }
    let old = Scenario::<Typed<Dice<false>>>::new().commands([()]);
    finds(Scenario::<Typed<Dice<true>>>::new().commands([()]).upgrading_from(old), "determinism", "repl");
}

#[test]
fn old_command_that_sets_a_new_field() {
    till!(
        counting,
        order {},
        receipt {},
        state {
            #[serde(default)]
            sales: u64
        },
        drawer {},
        |it| it.sales += 1
    );
    finds(counting::scenario().upgrading_from(first::scenario()), "upgrade", "sales");
    till!(
        trying,
        order {},
        receipt {},
        state {},
        drawer {
            #[serde(default)]
            tries: Tries
        },
        |it| it.drawers[1].tries.0 = 0
    );
    finds(trying::scenario().upgrading_from(first::scenario()), "upgrade", "tries");
}
