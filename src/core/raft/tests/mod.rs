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
//! | `compaction` | how much of the log stays in memory |
//! | `conduct` | elections, replication, limits and invalid input |
//! | `departure` | leaders and followers that are about to stop |
//! | `disk_health` | leadership transfer when the leader's disk stalls or is full |
//! | `elections` | single rules for votes, pre-votes and the election timer |
//! | `falling_asleep` | single conditions for falling asleep and for waking |
//! | `fuzz` | checks that the fuzz harness sends every kind of event and message |
//! | `golden` | scripted scenarios with their expected traces |
//! | `guards` | checks that the tests fail when a bug is planted |
//! | `halting` | the answers of a core that halts |
//! | `invariants` | checks that each corrupted state violates its invariant |
//! | `leases` | read leases |
//! | `limits` | the exact boundary of each limit on sizes |
//! | `log_time` | the replicated clock |
//! | `membership` | membership changes, leadership transfers and follower reads |
//! | `overwrite` | a follower that must take the state of its leader |
//! | `priorities` | leadership priorities |
//! | `quorums` | each count of a quorum, with five voters and with a joint configuration |
//! | `random` | Raft's safety properties under random faults |
//! | `removal` | when a node regards itself as removed |
//! | `replication` | single rules for appends, probes and acknowledgements |
//! | `restarts` | restarts, including followers that lost acknowledged entries |
//! | `sleep` | groups that sleep, and requests to campaign |
//! | `slow_disks` | elections with very slow disks |
//! | `slow_links` | connections on which a message takes longer than an election timeout |
//! | `snapshots` | snapshot transfers and log compaction |
//! | `sole_voter` | a leader without peers |
//! | `status` | what a core reports about itself and its peers |
//! | `stored_log` | entries that a leader reads from its disk |
//! | `thrift` | thrifty replication |
//! | `transitions` | single guards, each with one event |
//! | `traps` | the known Raft pitfalls that `docs/internals/raft.md` numbers |
//! | `upgrades` | upgrades of the cluster version |

mod checkpoints;
pub(crate) mod cluster;
mod compaction;
mod conduct;
mod departure;
mod disk_health;
mod elections;
mod falling_asleep;
mod fuzz;
mod golden;
mod guards;
mod halting;
mod invariants;
mod leases;
mod limits;
mod log_time;
mod membership;
mod one;
mod outages;
mod overwrite;
mod priorities;
mod quorums;
mod random;
mod removal;
mod replication;
mod restarts;
mod sleep;
mod slow_disks;
mod slow_links;
mod snapshots;
mod sole_voter;
mod status;
mod stored_log;
mod text;
mod thrift;
mod transitions;
mod traps;
mod upgrades;
