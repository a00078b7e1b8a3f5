//! Simulates hosts with many groups, through the kit that users get and with the settings that ship.
//!
//! A random run prints its seed and the log of its hosts if it fails. This repeats seed 17:
//!
//! ```sh
//! QUORATE_SEED=17 cargo test-library --test groups random::
//! ```
//!
//! | file | job |
//! | --- | --- |
//! | `cases.rs` | one story each: creating, moving, draining, deleting, crashes and releases |
//! | `random.rs` | all of those under random faults, and a planted bug for each check |
//! | `history.rs` | records the writes, and compares them with what the groups hold in the end |

mod cases;
#[path = "../effort/mod.rs"]
mod effort;
mod history;
mod random;

use std::time::Duration;

use quorate_core::groups::Kinds;
use quorate_core::groups::testing::Hosts;
use quorate_core::{Context, Kv, Model};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

/// A list of numbers. A command appends one. `BUILD` is its feature level.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct List<const BUILD: u64 = 0>(Vec<u64>);

impl<const BUILD: u64> Model for List<BUILD> {
    type Command = u64;
    type Query = ();
    /// A command returns the length of the list, and a query the list.
    type Reply = Vec<u64>;
    const LEVEL: u64 = BUILD;

    fn apply(&mut self, _: Context, number: u64) -> Vec<u64> {
        self.0.push(number);
        vec![self.0.len() as u64]
    }

    fn query(&self, _: Context, (): ()) -> Vec<u64> {
        self.0.clone()
    }
}

fn kinds<const BUILD: u64>() -> Kinds {
    Kinds::new().model::<List<BUILD>>("list").model::<Kv>("kv")
}

/// Returns whether no group is being created or moved.
fn is_settled(hosts: &Hosts) -> bool {
    hosts.is_ready() && hosts.overview().groups.iter().all(|it| it.stage == "serving")
}

/// Prints the log of the hosts if a test fails.
struct Logged(Hosts);

impl Drop for Logged {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.0.log().join("\n"));
        }
    }
}
