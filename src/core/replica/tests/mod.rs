//! Tests of whole replicas with real Raft cores. Disks, the network and clocks are simulated in memory.
//!
//! | file | content |
//! | --- | --- |
//! | `cluster.rs` | the in-memory cluster that the tests run on |
//! | `solo.rs` | a single replica whose disk, threads and peers are played by the test |
//! | `shelf.rs` | a state machine with the hooks that `Tape` lacks |
//! | `one.rs` | a single node: batching, sessions, snapshots, and every way in which a request can end |
//! | `three.rs` | three nodes: leader changes, retries, and catching up from a snapshot |
//! | `seams.rs` | the interface to the Raft core, driven by handcrafted actions |
//! | `sleep.rs` | membership changes and Unix time in a group that sleeps |
//! | `work.rs` | the work budgets of a step |
//! | `ahead.rs` | prefetching |
//! | `lag.rs` | the timestamps of writes that wait behind slow entries |
//! | `ticks.rs` | expiry without client writes |
//! | `time.rs` | log time and Unix time |
//! | `versions.rs` | upgrades of the cluster version and the feature level |
//! | `entries.rs` | entries that a version or a build refuses, and the check of a replay |
//! | `queue.rs` | the leader's write queue, scripts, and requests in fragments |
//! | `long_scripts.rs` | scripts that run on another thread |
//! | `blocked.rs` | blocked commands |
//! | `cache.rs` | evictions and Pub/Sub messages |
//! | `tasks.rs` | heavy and slow work on other threads |
//! | `stalls.rs` | a state that does not come back from its task |
//! | `headroom.rs` | the memory that is promised to unapplied writes |
//! | `reads.rs` | the order of reads, barriers, and the budget for replies |
//! | `defaults.rs` | the optional methods of a state machine that overrides none |
//! | `sharing.rs` | readers on other threads |
//! | `visits.rs` | inspections and backups |
//! | `compaction.rs` | the snapshot at a stop, and a state that is dropped for a leader's snapshot |
//! | `snapshots.rs` | when a running replica saves a snapshot, and which entries stay in memory |
//! | `succession.rs` | what a state inherits when it takes the place of another |
//! | `journal.rs` | the changes that watchers get |
//! | `durable/` | a state on disk |

mod ahead;
mod blocked;
mod cache;
mod cluster;
mod compaction;
mod defaults;
pub(crate) mod durable;
mod entries;
mod headroom;
mod journal;
mod lag;
mod long_scripts;
mod one;
mod queue;
mod reads;
mod seams;
mod sharing;
mod shelf;
mod sleep;
mod snapshots;
mod solo;
mod stalls;
mod succession;
mod tasks;
mod three;
mod ticks;
mod time;
mod versions;
mod visits;
mod work;
