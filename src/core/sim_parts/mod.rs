//! The hardware and the checks that this project's two simulators share. `tests/simulation` runs embedded nodes
//! on them, and the crate `quorate` runs the server's nodes.
//!
//! | module | job |
//! | --- | --- |
//! | `disk` | a data directory that fails, fills up, and tears what is not synced |
//! | `lanes` | a driver's queues of disk work, which run one operation at a time |
//! | `journal` | a database that fails, and loses what is not synced |
//! | `clock` | clocks that drift and jump |
//! | `safety` | Raft's invariants, checked after every step |
//! | `met` | the names under which rare events are counted |

pub mod clock;
pub mod disk;
// Only tests have a database, and its files need a lock of `std`.
#[cfg(feature = "planted-bugs")]
pub mod journal;
pub mod lanes;
pub mod met;
pub mod safety;
