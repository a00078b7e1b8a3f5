//! Tests of the Raft core through its events and actions. Most tests drive a single core by hand, and the
//! others run an in-memory cluster of cores.
//!
//! Node 1 is the core under test. In comments, `n2` means node 2, and `5@2` means the entry with index 5 and
//! term 2.
//!
//! | file | contents |
//! | --- | --- |
//! | `cluster` | helpers for clusters of cores: traces, coverage counts and a check of event batching |
//! | `one` | constants and helpers for tests of a single core |
//! | `text` | formats actions as text for the golden tests |
//! | `checkpoints` | log compaction and restarts for a state on disk |
//! | `conduct` | elections, replication, limits and invalid input |
//! | `disk_health` | leadership transfer when the leader's disk stalls or is full |
//! | `fuzz` | checks that the fuzz harness sends every kind of event and message |
//! | `golden` | scripted scenarios with their expected traces |
//! | `guards` | checks that the tests fail when a bug is planted |
//! | `leases` | read leases |
//! | `log_time` | the replicated clock |
//! | `membership` | membership changes, leadership transfers and follower reads |
//! | `quorums` | each count of a quorum, with five voters and with a joint configuration |
//! | `random` | Raft's safety properties under random faults |
//! | `restarts` | restarts, including followers that lost acknowledged entries |
//! | `sleep` | groups that sleep, and requests to campaign |
//! | `slow_disks` | elections with very slow disks |
//! | `snapshots` | snapshot transfers and log compaction |
//! | `thrift` | thrifty replication |
//! | `transitions` | single guards, each with one event |
//! | `traps` | the known Raft pitfalls that `docs/internals/raft.md` numbers |

mod checkpoints;
pub(crate) mod cluster;
mod conduct;
mod disk_health;
mod fuzz;
mod golden;
mod guards;
mod leases;
mod log_time;
mod membership;
mod one;
mod quorums;
mod random;
mod restarts;
mod sleep;
mod slow_disks;
mod snapshots;
mod stored_log;
mod text;
mod thrift;
mod transitions;
mod traps;
