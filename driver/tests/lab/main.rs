//! The key-value tests of MIT's course 6.824 (labs 3A and 3B), run with real processes and sockets. The tests
//! keep the lab's titles, numbers of servers and clients, fault schedules and assertions.
//!
//! `cargo test-rest` runs three of the tests with shortened durations, and `-- --include-ignored` runs all of them.
//! `QUORATE_LAB=full` uses the lab's original durations and prints the statistics of each test. To avoid
//! waiting for a disk, put `TMPDIR` on an in-memory file system.
//!
//! The tests check what the clients' calls return, not how fast they are. The exception is the speed test,
//! which uses the lab's own generous limit.
//!
//! * `workload`: the lab's generic test, which most tests run with different parameters.
//! * `special`: the remaining tests.
//! * `service`: starts and inspects the server processes.
//! * `network`: a proxy that delays and drops messages and creates partitions.
//! * `history`: the clients (clerks) and the linearizability check.
//! * `pace`: the full and the shortened durations.
//! * `report`: prints statistics, and lets measured tests take turns.

mod history;
mod network;
mod pace;
mod report;
mod service;
mod special;
#[path = "../support/mod.rs"]
mod support;
mod workload;

use workload::Row;

/// The log size in bytes at which servers take a snapshot in the snapshot tests. The MIT lab calls it
/// `maxraftstate`.
const MAX_STATE: u64 = 1000;

/// The base parameters for the tests without snapshots (lab 3A).
const A: Row = Row::CALM;

/// The base parameters for the tests with snapshots (lab 3B).
const B: Row = Row { max_state: Some(MAX_STATE), ..Row::CALM };

/// The base parameters for tests with all faults: an unreliable network, crashes and partitions.
const WILD: Row = Row { unreliable: true, crash: true, partitions: true, ..A };

macro_rules! tests {
    ($($name:ident: $body:expr;)*) => { $(#[test] fn $name() { $body })* };
    (#[$mark:meta] $($name:ident: $body:expr;)*) => { $(#[test] #[$mark] fn $name() { $body })* };
}

tests! {
    progress_in_majority_no_progress_in_minority_completion_after_heal_3a:
        special::one_partition(["progress in majority (3A)",
            "no progress in minority (3A)",
            "completion after heal (3A)"]);
    install_snapshot_rpc_3b: special::snapshot_rpc("InstallSnapshot RPC (3B)", MAX_STATE);
    unreliable_net_restarts_partitions_snapshots_many_clients_3b:
        Row { title: "unreliable net, restarts, partitions, snapshots, many clients (3B)",
            clients: 5, max_state: B.max_state, ..WILD }.run();
}

tests! {
    #[ignore = "the simulator runs it too; see .ci/release real-lab"]
    one_client_3a: Row { title: "one client (3A)", ..A }.run();
    ops_complete_fast_enough_3a: special::speed("ops complete fast enough (3A)", None);
    many_clients_3a: Row { title: "many clients (3A)", clients: 5, ..A }.run();
    unreliable_net_many_clients_3a:
        Row { title: "unreliable net, many clients (3A)", clients: 5, unreliable: true, ..A }.run();
    concurrent_append_to_same_key_unreliable_3a:
        special::unreliable_one_key("concurrent append to same key, unreliable (3A)");
    partitions_one_client_3a: Row { title: "partitions, one client (3A)", partitions: true, ..A }.run();
    partitions_many_clients_3a:
        Row { title: "partitions, many clients (3A)", clients: 5, partitions: true, ..A }.run();
    restarts_one_client_3a: Row { title: "restarts, one client (3A)", crash: true, ..A }.run();
    restarts_many_clients_3a:
        Row { title: "restarts, many clients (3A)", clients: 5, crash: true, ..A }.run();
    unreliable_net_restarts_many_clients_3a:
        Row { title: "unreliable net, restarts, many clients (3A)",
            clients: 5, unreliable: true, crash: true, ..A }.run();
    restarts_partitions_many_clients_3a:
        Row { title: "restarts, partitions, many clients (3A)",
            clients: 5, crash: true, partitions: true, ..A }.run();
    unreliable_net_restarts_partitions_many_clients_3a:
        Row { title: "unreliable net, restarts, partitions, many clients (3A)", clients: 5, ..WILD }.run();
    unreliable_net_restarts_partitions_random_keys_many_clients_3a:
        Row { title: "unreliable net, restarts, partitions, random keys, many clients (3A)",
            clients: 15, servers: 7, random_keys: true, ..WILD }.run();
    snapshot_size_is_reasonable_3b: special::snapshot_size("snapshot size is reasonable (3B)", MAX_STATE);
    ops_complete_fast_enough_3b: special::speed("ops complete fast enough (3B)", Some(MAX_STATE));
    restarts_snapshots_one_client_3b:
        Row { title: "restarts, snapshots, one client (3B)", crash: true, ..B }.run();
    restarts_snapshots_many_clients_3b:
        Row { title: "restarts, snapshots, many clients (3B)", clients: 20, crash: true, ..B }.run();
    unreliable_net_snapshots_many_clients_3b:
        Row { title: "unreliable net, snapshots, many clients (3B)", clients: 5, unreliable: true, ..B }.run();
    unreliable_net_restarts_snapshots_many_clients_3b:
        Row { title: "unreliable net, restarts, snapshots, many clients (3B)",
            clients: 5, unreliable: true, crash: true, ..B }.run();
    unreliable_net_restarts_partitions_snapshots_random_keys_many_clients_3b:
        Row { title: "unreliable net, restarts, partitions, snapshots, random keys, many clients (3B)",
            clients: 15, servers: 7, random_keys: true, max_state: B.max_state, ..WILD }.run();
}
