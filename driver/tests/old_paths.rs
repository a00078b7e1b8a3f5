//! What was public in a release still is, and can be called, written, matched and implemented as it could then.
//! `.ci/old_paths.py` writes this file from rustdoc's JSON of each release up to 4abdc01.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(unused, deprecated, elided_lifetimes_in_paths, explicit_outlives_requirements, clippy::all)]

#[macro_use]
#[path = "../../tests/released/mod.rs"]
mod released;

use quorate::{bytes::Bytes, *};
use released::any;

mod in_quorate_driver {
    use super::*;
    use quorate_driver::{
        Answer, App, AuthClients, Call, CallError, Command, Facts, Handle, LogFormat, LogLevel, PeerTlsMode,
        Pending, Refusal, Running, Server, ServerError, Settings, Timer, TlsFiles, TlsMode, TlsSettings,
        await_memory_shortage, main, packed, quorate,
    };
    variants! { AuthClients: Yes, Optional, No; _ }
    variants! { CallError: NotDone(f0), Refused(f0), NotKnown; _ }
    fields! { Facts: node, process }
    members! {
        [A: AsRef<[u8]>] for (A,), Handle: call::<A>(&Self, &[A]) -> Pending<codec::resp::Value>,
        call::<A>(&Self, &[A]) -> Pending<redis::resp::Value>
    }
    members! {
        Handle: request(&Self, replica::Request) -> Pending<replica::Outcome>, status(&Self) ->
        Pending<Facts>, next_role(&Self, Option<raft::RoleChange>) -> Pending<raft::RoleChange>
    }
    variants! { LogFormat: Text, Json; _ }
    variants! { LogLevel: Error, Warn, Info, Debug; _ }
    variants! { PeerTlsMode: Accept, Dial, Require; _ }
    members! { [T] Pending<T>: wait(Self) -> Result<T, CallError> }
    members! {
        Running: handle(&Self) -> Handle, stop(Self, std::time::Duration) -> Result<(), ServerError>,
        wait(Self) -> Result<(), ServerError>
    }
    members! {
        [I1: FnOnce(&mut TlsSettings)] for (I1,), Running: reload_tls(&Self, I1) -> Result<(), ServerError>
    }
    members! {
        [S: gateway::Service, I1: Into<std::path::PathBuf>] for (I1,), Server<S>: new(u64, I1, &str) -> Self
    }
    members! { [S: gateway::Service, I1: FnOnce(&mut Settings)] for (I1,), Server<S>: set(Self, I1) -> Self }
    members! {
        [S: gateway::Service, I1: FnMut(&node::Note) + Send + 'static] for (I1,), Server<S>: log(Self, I1) ->
        Self
    }
    members! { [S: gateway::Service] Server<S>: start(Self) -> Result<Running, ServerError> }
    members! {
        [S: gateway::Service + gateway::Service<Machine: replica::Durable>] Server<S>: with_state(Self,
        S::Machine) -> Self
    }
    variants! { ServerError: Setting(f0), System(f0), Halted(f0), Late, Panicked(f0); _ }
    fields! {
        Settings: listen_client, listen_peer, insecure, forward, election_timeout, heartbeat, lease,
        request_timeout, snapshot_log_bytes, snapshot_growth_percent, trailing_log_bytes, segment_bytes,
        max_clients, tls, aclfile, listen_http, timeout, tcp_keepalive, thrifty, busy_poll, slowlog_threshold,
        slowlog_max_len, log_level, log_format, history, history_bytes, io_uring, direct_io,
        maxmemory_clients, unixsocket, unixsocketperm, sentinel_names, script_timeout, memory_limit,
        shard_user, shard_password_file, shard_tls_ca_file, listen_sentinel, announce_sentinel, options,
        max_tracked_keys, drain, scrub_interval, self_repair, may_found, cluster_name, learner
    }
    literal! { TlsFiles: { certificate, key, ca } }
    variants! { TlsMode: Accept, Require; _ }
    fields! { TlsSettings: clients, auth_clients, mode, peers, peer_mode, peer_names }
    functions! { : await_memory_shortage(std::time::Duration) }
}

mod in_quorate_driver_blocking_client {
    use super::*;
    use quorate_driver::blocking_client::{BlockingConnection, Client, Connector};
    members! {
        BlockingConnection: connect(&str, std::time::Instant) -> std::io::Result<Self>, send(&mut Self, &[u8],
        std::time::Instant) -> std::io::Result<()>, reply(&mut Self, std::time::Instant) ->
        std::io::Result<codec::resp::Value>, connect_with(&Connector, &str, std::time::Instant) ->
        std::io::Result<Self>, reply(&mut Self, std::time::Instant) -> std::io::Result<redis::resp::Value>
    }
    members! {
        [A: AsRef<[u8]>] for (A,), BlockingConnection: ask::<A>(&mut Self, &[A], std::time::Instant) ->
        std::io::Result<codec::resp::Value>, ask::<A>(&mut Self, &[A], std::time::Instant) ->
        std::io::Result<redis::resp::Value>
    }
    members! {
        Client: new(Vec<String>, std::time::Duration) -> std::io::Result<Self>, finish(Self),
        with_connector(Self, Connector) -> Self, tls_error(&Self) -> Option<&str>
    }
    members! {
        [A: AsRef<[u8]>] for (A,), Client: read::<A>(&mut Self, &[A]) -> Result<codec::resp::Value,
        client::ClerkError>, write::<A>(&mut Self, &[A]) -> Result<codec::resp::Value, client::ClerkError>,
        read::<A>(&mut Self, &[A]) -> Result<redis::resp::Value, redis::client::ClerkError>, write::<A>(&mut
        Self, &[A]) -> Result<redis::resp::Value, redis::client::ClerkError>
    }
    members! { Connector: tls(&quorate_driver::TlsFiles, Option<&str>) -> std::io::Result<Self> }
    members! { [I1: AsRef<[u8]>] for (I1,), Connector: with_login(Self, &str, I1) -> Self }
}

mod in_quorate_driver_cli {
    use super::*;
    use quorate_driver::cli::{main, run};
    functions! { [S: gateway::Service]: main::<S>() -> std::process::ExitCode }
    functions! { [I1: IntoIterator<Item = std::ffi::OsString>]: run(I1) -> u8 }
}

mod in_quorate_driver_directory_lock {
    use super::*;
    use quorate_driver::directory_lock::{DirectoryLock, LockError};
    members! {
        DirectoryLock: take(&std::path::Path) -> Result<Self, LockError>, share(&std::path::Path) ->
        Result<Option<Self>, LockError>
    }
    variants! { LockError: Directory { path, error }, Held { path, holder }; _ }
}

mod in_quorate_driver_disk {
    use super::*;
    use quorate_driver::disk::Disk;
    members! {
        Disk: open(&std::path::Path) -> Result<Self, quorate_driver::directory_lock::LockError>,
        open_to_read(&std::path::Path) -> Result<Self, quorate_driver::directory_lock::LockError>,
        is_locked(&Self) -> bool, perform(&Self, &storage::DiskOp) -> storage::DiskResult
    }
}

mod in_quorate_driver_event_loop {
    use super::*;
    use quorate_driver::event_loop::{End, EventLoop, Setup, StartError};
    variants! { End: Stopped, Halted(f0) }
    members! {
        [S: replica::StateMachine] EventLoop<quorate_driver::timed::Timed<S>>: start(Setup) -> Result<Self,
        StartError>, id(&Self) -> raft::NodeId
    }
    members! {
        [S: replica::StateMachine, I1: FnOnce()] for (I1,), EventLoop<quorate_driver::timed::Timed<S>>:
        run(&mut Self, I1) -> Result<End, StartError>
    }
    literal! {
        Setup: { node, gateway, peers, max_clients, disk, client_listener, peer_listener, stderr, stop }
    }
    variants! { StartError: Config(f0), System(f0); _ }
}

mod in_quorate_driver_fleet {
    use super::*;
    use quorate_driver::fleet::{Fleet, FleetError, Logs, Place, free_base, local_places};
    members! {
        Fleet: new(&std::path::Path, Vec<Place>, Vec<String>, Logs) -> Self, set_flags(&mut Self, u64,
        Vec<String>), join(&mut Self, Place), join_by(&mut Self, Place, &[u64]), relocate(&mut Self, Place),
        places(&Self) -> &[Place], place(&Self, u64) -> Option<&Place>, clients(&Self) -> Vec<String>,
        log_file(&Self, u64) -> Option<std::path::PathBuf>, command(&Self, &Place) -> std::process::Command,
        start(&mut Self, u64) -> Result<(), FleetError>, wait_ready(&mut Self, u64, std::time::Instant) ->
        Result<(), FleetError>, start_all(&mut Self, std::time::Instant) -> Result<(), FleetError>, kill(&mut
        Self, u64), stop(&mut Self, u64, std::time::Duration) -> Option<std::process::ExitStatus>,
        signal(&Self, u64, rustix::process::Signal), wait(&mut Self, u64, std::time::Duration) ->
        Option<std::process::ExitStatus>, ended(&mut Self, u64) -> Option<std::process::ExitStatus>,
        pid(&Self, u64) -> Option<u32>, stop_all(&mut Self, std::time::Duration), set_executable(&mut Self,
        u64, &std::path::Path)
    }
    variants! { FleetError: Spawn(f0), Ended(f0, f1), Late(f0); _ }
    variants! { Logs: Inherit, Files }
    literal! { Place: { id, client, peer, directory } }
    functions! {
        : free_base(u64, u16) -> Option<u16>, local_places(&std::path::Path, u64, u16) -> Vec<Place>
    }
}

mod in_quorate_driver_job_lane {
    use super::*;
    use quorate_driver::job_lane::{JobLanes, run_job};
    members! {
        [S: replica::StateMachine] JobLanes<S>: start(&quorate_driver::disk::Disk, _) ->
        std::io::Result<Self>, submit(&Self, node::Job<S>), discard(&Self, node::Garbage<S>), press(&Self,
        bool, bool), served(&Self), try_next(&Self) -> Option<node::Job<S>>, are_alive(&Self) -> bool
    }
    functions! { [I1: storage::DiskJob]: run_job(&quorate_driver::disk::Disk, &mut I1) }
}

mod in_quorate_driver_log_lane {
    use super::*;
    use quorate_driver::log_lane::{Completion, LogLane, SyncTimes};
    literal! { Completion: { batch, result } }
    members! {
        LogLane: start(quorate_driver::disk::Disk, _) -> std::io::Result<Self>, submit(&mut Self,
        storage::DiskBatch), try_next(&mut Self) -> Option<Completion>, is_quick(&Self) -> bool,
        perform_here(&mut Self, &mut Vec<storage::DiskBatch>) -> Vec<Completion>, is_alive(&Self) -> bool,
        times(&Self) -> &SyncTimes
    }
    members! {
        SyncTimes: count(&Self) -> u64, total_us(&Self) -> u64, max_us(&Self) -> u64,
        take_recent_max_us(&Self) -> u64, are_quick(&Self) -> bool
    }
}

mod in_quorate_driver_node_info {
    use super::*;
    use quorate_driver::node_info::NodeInfo;
    members! {
        NodeInfo: fetch(&str, std::time::Instant) -> std::io::Result<Self>, ask(&mut
        quorate_driver::blocking_client::BlockingConnection, std::time::Instant) -> std::io::Result<Self>,
        text(&Self, &str) -> Option<&str>, number(&Self, &str) -> Option<u64>, leads(&Self) -> bool,
        leader(&Self) -> Option<u64>, state(&Self) -> Option<(u64, &str)>, iter(&Self).last() -> Option<(&str,
        &str)>
    }
}

mod in_quorate_driver_peer {
    use super::*;
    use quorate_driver::peer::PeerLimits;
    literal! {
        PeerLimits: { max_frame, max_links, max_output, dial_timeout, greeting_timeout, closing_timeout }
    }
    members! { PeerLimits: new(usize) -> Self }
}

mod in_quorate_driver_signals {
    use super::*;
    use quorate_driver::signals::StopSignal;
    members! { StopSignal: install() -> std::io::Result<Self>, watch_stdin(&Self) -> std::io::Result<()> }
}

mod in_quorate_driver_stderr {
    use super::*;
    use quorate_driver::stderr::{Stderr, Writer};
    members! { Stderr: start(&str) -> std::io::Result<(Self, Writer)>, finish(Self, Writer) }
    members! { [I1: std::fmt::Display] for (I1,), Stderr: note(&Self, I1) }
}

mod in_quorate_driver_timed {
    use super::*;
    use quorate_driver::timed::{Timed, TimedRestorer};
    members! { [S] Timed<S>: take_slow(&Self) -> Vec<gateway::SlowCommand> }
}
