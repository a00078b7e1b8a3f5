//! What was public in a release still is, and its values can still be written and matched. `.ci/old_paths.py`
//! writes this file from rustdoc's JSON of 0a5451e, 4e3138e, 7a7c1b6, 6a98960.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(unused, dropping_copy_types, elided_lifetimes_in_paths, clippy::all)]

#[macro_use]
#[path = "../../tests/released/mod.rs"]
mod released;

mod root {
    use super::released::{A, R, S, V};
    use quorate_driver::{
        Answer, App, AuthClients, Call, CallError, Command, Facts, Handle, LogFormat, LogLevel, PeerTlsMode,
        Pending, Refusal, Running, Server, ServerError, Settings, Timer, TlsFiles, TlsMode, TlsSettings,
        await_memory_shortage, main, packed, quorate,
    };
    variants! { AuthClients: Yes, Optional, No; _ }
    variants! { CallError: NotDone(f0), Refused(f0), NotKnown; _ }
    fields! { Facts: node, process }
    members! { Handle: request, status }
    variants! { LogFormat: Text, Json; _ }
    variants! { LogLevel: Error, Warn, Info, Debug; _ }
    variants! { PeerTlsMode: Accept, Dial, Require; _ }
    members! { Pending<()>: wait }
    members! { Running: handle, stop, wait }
    members! { Server<S>: start }
    variants! { ServerError: Setting(f0), System(f0), Halted(f0), Late; _ }
    fields! {
        Settings: listen_client, listen_peer, insecure, forward, election_timeout, heartbeat, lease,
        request_timeout, snapshot_log_bytes, snapshot_growth_percent, trailing_log_bytes, segment_bytes,
        max_clients, tls, aclfile, listen_http, timeout, tcp_keepalive, thrifty, busy_poll, slowlog_threshold,
        slowlog_max_len, log_level, log_format, history, history_bytes, io_uring, direct_io,
        maxmemory_clients, unixsocket, unixsocketperm, sentinel_names, script_timeout, memory_limit,
        shard_user, shard_password_file, shard_tls_ca_file, listen_sentinel, announce_sentinel, options,
        max_tracked_keys, drain
    }
    literal! { TlsFiles: { certificate, key, ca } }
    variants! { TlsMode: Accept, Require; _ }
    fields! { TlsSettings: clients, auth_clients, mode, peers, peer_mode, peer_names }
}

mod blocking_client {
    use quorate_driver::blocking_client::{BlockingConnection, Client, Connector};
    members! { BlockingConnection: connect, send, reply, connect_with }
    members! { Client: new, finish, with_connector, tls_error }
    members! { Connector: tls }
}

mod cli {
    use quorate_driver::cli::{main, run};
}

mod directory_lock {
    use quorate_driver::directory_lock::{DirectoryLock, LockError};
    members! { DirectoryLock: take, share }
    variants! { LockError: Directory { path, error }, Held { path, holder }; _ }
}

mod disk {
    use quorate_driver::disk::Disk;
    members! { Disk: open, open_to_read, is_locked, perform }
}

mod event_loop {
    use quorate_driver::event_loop::{End, EventLoop, Setup, StartError};
    variants! { End: Stopped, Halted(f0) }
    literal! {
        Setup: { node, gateway, peers, max_clients, disk, client_listener, peer_listener, stderr, stop }
    }
    variants! { StartError: Config(f0), System(f0); _ }
}

mod fleet {
    use quorate_driver::fleet::{Fleet, FleetError, Logs, Place, free_base, local_places};
    members! {
        Fleet: new, set_flags, join, join_by, relocate, places, place, clients, log_file, command, start,
        wait_ready, start_all, kill, stop, signal, wait, ended, pid, stop_all, set_executable
    }
    variants! { FleetError: Spawn(f0), Ended(f0, f1), Late(f0); _ }
    variants! { Logs: Inherit, Files }
    literal! { Place: { id, client, peer, directory } }
}

mod job_lane {
    use super::released::{A, R, S, V};
    use quorate_driver::job_lane::{JobLanes, run_job};
    members! { JobLanes<S>: start, submit, discard, press, served, try_next, are_alive }
}

mod log_lane {
    use quorate_driver::log_lane::{Completion, LogLane, SyncTimes};
    literal! { Completion: { batch, result } }
    members! { LogLane: start, submit, try_next, is_quick, perform_here, is_alive, times }
    members! { SyncTimes: count, total_us, max_us, take_recent_max_us, are_quick }
}

mod node_info {
    use quorate_driver::node_info::NodeInfo;
    members! { NodeInfo: fetch, ask, text, number, leads, leader, state, iter }
}

mod peer {
    use quorate_driver::peer::PeerLimits;
    literal! {
        PeerLimits: { max_frame, max_links, max_output, dial_timeout, greeting_timeout, closing_timeout }
    }
    members! { PeerLimits: new }
}

mod signals {
    use quorate_driver::signals::StopSignal;
    members! { StopSignal: install, watch_stdin }
}

mod stderr {
    use quorate_driver::stderr::{Stderr, Writer};
    members! { Stderr: start, finish }
}

mod timed {
    use super::released::{A, R, S, V};
    use quorate_driver::timed::{Timed, TimedRestorer};
    members! { Timed<S>: take_slow }
}
