//! Keys and outages in the test kit.

use quorate_core::clerk::CallError;
use quorate_core::node::testing::{Cluster, Scenario};
use quorate_core::replica::SessionError;
use quorate_core::typed::calls::Keyed;
use quorate_core::{Context, Typed, calls};
use serde::{Deserialize, Serialize};

use crate::{finds, passes};

/// Declares a lock with a lease of five seconds, in a module of its own.
macro_rules! lock {
    ($name:ident, $($hook:tt)*) => {
        mod $name {
            use super::*;

            #[derive(Debug, Default, Clone, Serialize, Deserialize)]
            pub struct Lock {
                pub until: Option<u64>,
                renewals: u64,
            }

            #[calls]
            impl Lock {
                fn renew(&mut self, context: Context, _owner: u8) -> u64 {
                    self.until = Some(context.unix_ms + 5_000);
                    self.renewals += 1;
                    self.renewals
                }

                fn is_held(&self) -> bool {
                    self.until.is_some()
                }

                fn next_deadline(&self) -> Option<u64> {
                    self.until
                }

                fn expire(&mut self, _: Context) {
                    self.until = None;
                }

                $($hook)*
            }

            pub fn scenario() -> Scenario<Typed<Lock>> {
                Scenario::new().commands([LockCommand::Renew { owner: 1 }])
            }
        }
    };
}

lock!(plain,);
lock!(
    careless,
    fn after_outage(&mut self, _: Context, gap_ms: u64) {
        self.until = self.until.map(|until| until + gap_ms + 1);
    }
);
lock!(
    careful,
    #[call(level = 1)]
    fn after_outage(&mut self, _: Context, gap_ms: u64) {
        self.until = self.until.map(|until| until + gap_ms + 1);
    }
);

#[test]
fn lease_survives_an_outage_and_then_ends_in_its_time() {
    use careful::{Lock, LockCalls};
    let mut cluster = Cluster::<Typed<Lock>>::of(3);
    cluster.renew(1).unwrap();
    let stopped = Vec::from_iter(cluster.ids().filter(|id| Some(*id) != cluster.leader()));
    stopped.iter().for_each(|id| cluster.crash(*id));
    cluster.run_for(20_000_000);
    stopped.iter().for_each(|id| cluster.start(*id));
    assert_eq!(cluster.is_held(), Ok(true));
    cluster.run_for(6_000_000);
    assert_eq!(cluster.is_held(), Ok(false));
}

#[test]
fn key_outlives_a_restart_of_all_nodes() {
    use careful::{Lock, LockCalls};
    let mut cluster = Cluster::<Typed<Lock>>::of(3);
    assert_eq!(Keyed::new(&mut cluster, "a").renew(1), Ok(1));
    cluster.ids().for_each(|id| cluster.crash(id));
    cluster.ids().for_each(|id| cluster.start(id));
    assert_eq!(Keyed::new(cluster.via(2.into()), "a").renew(1), Ok(1));
    assert_eq!(Keyed::new(&mut cluster, "a").renew(2), Err(CallError::Session(SessionError::KeyReused)));
    assert_eq!(Keyed::new(&mut cluster, "b").renew(1), Ok(2));
}

#[test]
fn release_that_adds_the_hook_needs_a_level_for_it() {
    finds(careless::scenario().upgrading_from(plain::scenario()), "upgrade", "a level above 0");
    passes(careful::scenario().upgrading_from(plain::scenario()));
}
