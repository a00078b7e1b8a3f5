//! What was public in a release still is, and can be called, written, matched and implemented as it could then.
//! `.ci/old_paths.py` writes this file from rustdoc's JSON of each release up to 4abdc01.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.

use super::*;

mod in_budget {
    use super::*;
    use budget::{Allowance, CLIENTS, MemoryBudget, Pressure};
    fields! { Allowance: maxmemory, limit, pressure }
    members! {
        Allowance: needed(&Self) -> u64, fitting_maxmemory(&Self) -> Option<u64>, clients(&Self) -> u64,
        request(&Self) -> usize, measure(&mut Self, u64, u64), free(&Self) -> Option<u64>, is_exhausted(&Self)
        -> bool, has_outgrown(&Self, &Self) -> bool
    }
    functions! { : CLIENTS -> usize }
    variants! { Pressure: Low, High, Critical }
}

mod in_clerk {
    use super::*;
    use clerk::{Action, AttemptId, Call, CallError, Clerk, Config, Event, Room};
    variants! { [T] Action<T>: Send { to, attempt, timeout, request }, Done { tag, result }, WakeAt(f0); _ }
    variants! { Call: Write(f0), Read(f0), Other(f0), WriteUntilKnown(f0); _ }
    variants! {
        CallError: Refused(f0), TimedOut, Encoding(f0), NotUpgraded { needed, cluster }, Session(f0),
        Undetermined, UnreadableReply(f0), Panicked(f0), NotSaved(f0), UnreadableCommand(f0), NotAligned(f0),
        Denied(f0), Unreachable(f0), OtherCluster(f0); _
    }
    members! { CallError: may_have_run(&Self) -> bool }
    members! {
        [T] Clerk<T>: new(Config) -> Self, pending(&Self) -> usize, step(&mut Self, time::Micros, Event<T>) ->
        Vec<Action<T>>, room(&Self) -> Room
    }
    members! { [T, I1: IntoIterator<Item = raft::NodeId>] for (I1,), Clerk<T>: set_nodes(&mut Self, I1) }
    members! {
        [T, I1: IntoIterator<Item = Event<T>>] for (I1,), Clerk<T>: step_into(&mut Self, time::Micros, I1,
        &mut Vec<Action<T>>)
    }
    fields! { Config: nodes, nonce, call_timeout, attempt_timeout, max_calls, max_bytes, max_window }
    members! { [I1: IntoIterator<Item = raft::NodeId>] for (I1,), Config: new(I1, u128) -> Self }
    variants! {
        [T] Event<T>: Call { tag, call }, Answer { attempt, outcome }, Unsent { attempt }, Lost { attempt },
        Close, Wake, Abandoned; _
    }
    fields! { Room: writes, reads, bytes }
}

mod in_client {
    use super::*;
    use client::{Action, CallId, CallKind, Clerk, ClerkError, Config, Event, LinkId};
    variants! {
        Action: Connect { link, endpoint }, Send { link, bytes }, Close { link }, Done { call, result },
        WakeAt(f0); _
    }
    variants! { CallKind: Read, Write }
    members! {
        Clerk: new(Config) -> Self, step(&mut Self, time::Micros, Event, &mut Vec<Action>), close_session(&mut
        Self, time::Micros, &mut Vec<Action>) -> Option<CallId>, session(&Self) -> Option<u64>, name_of(&Self,
        CallId) -> Option<(u64, u64)>, calls(&Self) -> usize, lacks_session(&Self) -> bool
    }
    members! {
        [I1: AsRef<[u8]>] for (I1,), Clerk: call(&mut Self, time::Micros, CallKind, &[I1], &mut Vec<Action>)
        -> CallId
    }
    variants! { ClerkError: Command(f0), TimedOut, Undetermined, TooMany, NoEndpoint; _ }
    literal! {
        Config: { endpoints, seed, session, session_idle, call_timeout, connect_timeout, reply_timeout,
        backoff_min, backoff_max, max_calls, max_reply }
    }
    members! { Config: new(Vec<String>, u128) -> Self }
    variants! { Event: Connected { link }, Received { link, bytes }, Disconnected { link }, Wake; _ }
}

mod in_codec_announcement {
    use super::*;
    use codec::announcement::{Announcement, LINK_LEVEL};
    literal! { Announcement: { link_level, can_do, process, amendment } }
    members! {
        Announcement: SILENT -> Self, of_this_build(u64, u64) -> Self, seal(&Self, &codec::peer::PeerMessage)
        -> codec::frame::Frame, read(&[u8]) -> Self
    }
    functions! { : LINK_LEVEL -> u16 }
}

mod in_codec_forward {
    use super::*;
    use codec::forward::{ANSWERED_HEADER, Answered, FORWARDED_HEADER, Forwarded, payload};
    functions! { : ANSWERED_HEADER -> usize, FORWARDED_HEADER -> usize, payload(&replica::Request) -> &[u8] }
    literal! { Answered: { id, outcome } }
    members! {
        Answered: packed_len(&Self) -> usize, pack(&Self, &mut bytes::BytesMut), unpack(&Bytes) ->
        Result<Vec<Self>, codec::frame::FrameError>
    }
    literal! { Forwarded: { id, connection, epoch, budget, request } }
    members! {
        Forwarded: packed_len(&Self) -> usize, pack(&Self, &mut bytes::BytesMut), unpack(&Bytes) ->
        Result<Vec<Self>, codec::frame::FrameError>
    }
}

mod in_codec_frame {
    use super::*;
    use codec::frame::{Decoder, FRAME_HEADER, Frame, FrameError};
    members! {
        Decoder: new(usize) -> Self, space(&mut Self, usize) -> &mut [u8], advance(&mut Self, usize),
        push(&mut Self, &[u8]), next_frame(&mut Self) -> Result<Option<Bytes>, FrameError>, unfinished(&Self)
        -> usize
    }
    functions! { : FRAME_HEADER -> usize }
    literal! { Frame: (f0) }
    members! { [I1: IntoIterator<Item = Bytes>] for (I1,), Frame: seal(I1) -> Self }
    members! { Frame: wire_len(&Self) -> usize }
    variants! { FrameError: TooLong(f0), Checksum, Malformed(f0), Version(f0), EntryKind(f0); _ }
}

mod in_codec_input {
    use super::*;
    use codec::input::Input;
    members! {
        Input: new(usize) -> Self, space(&mut Self, usize, usize) -> &mut [u8], push(&mut Self, &[u8]),
        give(&mut Self, Bytes), advance(&mut Self, usize), filled(&Self) -> &[u8], take(&mut Self, usize) ->
        Bytes, skip(&mut Self, usize), lend(&mut Self, &mut Vec<bytes::BytesMut>), give_back(&mut Self, &mut
        Vec<bytes::BytesMut>, usize), release(&mut Self), capacity(&Self) -> usize
    }
}

mod in_codec_peer {
    use super::*;
    use codec::peer::{Facts, MAX_HEADER, MAX_TEXT, PEER_VERSION, PeerMessage, Severity};
    literal! { Facts: { node, disk, cluster, boots, last, founders, complete } }
    functions! { : MAX_HEADER -> usize, MAX_TEXT -> usize, PEER_VERSION -> u16 }
    variants! {
        PeerMessage: Hello(f0), Welcome(f0), Refuse { text, severity }, Formed { cluster }, Raft(f0), Forward
        { term, requests }, ForwardReply(f0), Digest { index, digest }, Promised { disk, promise }, Ping(f0),
        Pong(f0), Stamped { at, stamp }, Subscribers(f0), Submit { term, process, requests }, Seeking,
        Sighting { has_leader }, Reads(f0), Vitals(f0), Paused(f0); _
    }
    members! {
        [I1: FnOnce(&raft::Entries) -> Bytes] for (I1,), PeerMessage: seal(&Self, I1) -> codec::frame::Frame
    }
    members! {
        PeerMessage: open(&Bytes) -> Result<(Self, Bytes), codec::frame::FrameError>, level(&Self) -> u16
    }
    variants! { Severity: Retry, Stranger(f0), Identity, Replaced(f0), Proof; _ }
}

mod in_codec_resp {
    use super::*;
    use codec::resp::{
        ProtocolError, ReplyError, ReplyParser, RequestLimits, RequestParser, Value, downgrade,
        is_whole_reply, parse_integer, reply_length, split_inline,
    };
    variants! {
        ProtocolError: MultibulkLength, BulkLength, ExpectedDollar(f0), TooBigInline, TooBigMultibulkCount,
        TooBigBulkCount, UnbalancedQuotes, TooBigRequest; _
    }
    variants! { ReplyError: Kind(f0), Malformed, TooLong, TooDeep; _ }
    members! {
        ReplyParser: new(usize) -> Self, needed(&Self) -> usize, next_reply(&mut Self, &mut
        codec::input::Input) -> Result<Option<Value>, ReplyError>
    }
    literal! { RequestLimits: { line, arguments, bytes } }
    members! {
        RequestParser: new(RequestLimits) -> Self, parse(&mut Self, &mut codec::input::Input, &mut Vec<Bytes>)
        -> Result<bool, ProtocolError>, is_midway(&Self, &codec::input::Input) -> bool, is_in_array(&Self) ->
        bool, needed(&Self) -> usize
    }
    variants! {
        Value: Null, Simple(f0), Error(f0), Integer(f0), Bulk(f0), Array(f0), Map(f0), Set(f0), Push(f0),
        Boolean(f0), Double(f0), BigNumber(f0), Verbatim(f0, f1); _
    }
    members! {
        Value: text(&Self) -> Option<&Bytes>, error_code(&Self) -> Option<&[u8]>, parse(&Bytes) ->
        Result<Self, ReplyError>
    }
    functions! {
        : downgrade(&[u8], &mut Vec<u8>) -> Result<(), ReplyError>, is_whole_reply(&[u8]) -> bool,
        parse_integer(&[u8]) -> Option<i64>, reply_length(&[u8]) -> Result<Option<usize>, ReplyError>,
        split_inline(&Bytes, &mut Vec<Bytes>) -> bool
    }
}

mod in_codec_resp_write {
    use super::*;
    use codec::resp::write::{
        array, boolean, bulk, double, error, error_bytes, integer, map, null, push, request, set, simple,
        text, value, verbatim,
    };
    functions! {
        : array(&mut Vec<u8>, usize), boolean(&mut Vec<u8>, bool), bulk(&mut Vec<u8>, &[u8]), double(&mut
        Vec<u8>, f64), error(&mut Vec<u8>, &str), error_bytes(&mut Vec<u8>, &[&[u8]]), integer(&mut Vec<u8>,
        i64), map(&mut Vec<u8>, usize), null(&mut Vec<u8>), push(&mut Vec<u8>, usize), set(&mut Vec<u8>,
        usize), simple(&mut Vec<u8>, &str), text(&mut Vec<u8>, std::fmt::Arguments<'_>), value(&mut Vec<u8>,
        &codec::resp::Value), verbatim(&mut Vec<u8>, &[u8])
    }
    functions! { [A: AsRef<[u8]>]: request::<A>(&mut Vec<u8>, &[A]) }
}

mod in_contract {
    use super::*;
    use contract::{
        AnyAction, AnyEvent, LogStore, Monitor, Rule, Violation, check_disk, check_log_store, check_machine,
    };
    implement! {
        [T] LogStore, for (T,), where [] { fn persist(&mut self, _: &raft::Persist) -> Result<(), Box<dyn
        std::error::Error>> { any() } fn reopen(&mut self) -> Result<raft::Recovered, Box<dyn
        std::error::Error>> { any() } } fn save_snapshot(&mut self, _: raft::SnapshotPoint) ->
        Result<raft::SnapshotMeta, Box<dyn std::error::Error>> { any() }
    }
    members! {
        Monitor: new() -> Self, watch_disk(Self) -> Self, timeout(Self, time::Micros) -> Self, written(&mut
        Self, raft::PersistId) -> Result<(), Violation>, synced(&mut Self), performed(&mut Self,
        &storage::DiskOp, &storage::DiskResult) -> Result<(), Violation>, before_send(&Self, &raft::Message)
        -> Result<(), Violation>, check_idle(&Self, time::Now) -> Result<(), Violation>
    }
    members! {
        ['a, E: AnyEvent + 'a, I1: IntoIterator<Item = &'a E>] for (E, I1), Monitor: before_step::<E>(&mut
        Self, time::Now, I1) -> Result<(), Violation>
    }
    members! {
        [S: replica::StateMachine, T] for (S, T), Monitor: before_embedded_step::<S, T>(&mut Self, time::Now,
        &node::embedded::Embedded<S, T>) -> Result<(), Violation>
    }
    members! {
        ['a, A: AnyAction + 'a, I1: IntoIterator<Item = &'a A>] for (A, I1), Monitor: after_step::<A>(&mut
        Self, I1)
    }
    variants! {
        Rule: DurableFirst, LogOrder, ReportErrors, ReportOnce, EndDials, LinkOrder, MonotonicClock,
        WakeOnTime, WakeLast, DiskOperations, KeepVote, KeepEntries, TruncateLog, SwitchSnapshot, CommitHint,
        KeepIdentity, ClockUnit; _
    }
    members! { Rule: ALL -> &[Self], name(Self) -> &'static str }
    members! { Violation: rule(&Self) -> Rule }
    functions! { [I1: FnMut(&storage::DiskOp) -> storage::DiskResult]: check_disk(I1) }
    functions! { [I1: LogStore]: check_log_store(&mut I1) }
    functions! {
        [S: replica::StateMachine, I1: FnMut(&mut rng::Rng) -> replica::Request]: check_machine::<S>(I1)
    }
}

mod in_input {
    use super::*;
    use input::Input;
    members! {
        Input: new(usize) -> Self, space(&mut Self, usize, usize) -> &mut [u8], push(&mut Self, &[u8]),
        give(&mut Self, Bytes), advance(&mut Self, usize), filled(&Self) -> &[u8], take(&mut Self, usize) ->
        Bytes, skip(&mut Self, usize), lend(&mut Self, &mut Vec<bytes::BytesMut>), give_back(&mut Self, &mut
        Vec<bytes::BytesMut>, usize), release(&mut Self), capacity(&Self) -> usize
    }
}

mod in_node {
    use super::*;
    use node::{
        Action, Actions, Addresses, Config, Counters, Event, Fault, Garbage, Job, LinkId, Node, Note,
        Options, Pace, Phase, RepairReport, Reports, RequestId, Roster, Status, Vitals,
    };
    variants! {
        [S: replica::StateMachine] Action<S>: Log(f0), Job(f0), Dial { peer, address }, Send { link, frame },
        CloseLink { link }, Reply { request, outcome }, WakeAt(f0), Discard(f0), Note(f0), Stopped, Halt(f0),
        Warn(f0), Deliver { to, delivery }, Dismiss { connection }, RunScript(f0), Invalidate { connection,
        keys }, RunTask(f0); _
    }
    members! {
        [S: replica::StateMachine] Actions<S>: new() -> Self, push(&mut Self, Action<S>), drain(&mut
        Self).last() -> Option<Action<S>>, iter(&Self) -> std::slice::Iter<'_, Action<S>>, is_empty(&Self) ->
        bool, with_warnings() -> Self
    }
    literal! { Addresses: { peer, client } }
    literal! {
        Config: { raft, founders, fresh_disk, request_timeout, forward, segment_bytes, snapshot_log_bytes,
        snapshot_growth_percent, max_sessions, session_window, session_reply_bytes, session_ttl_ms, step_work
        }
    }
    members! {
        Config: new(raft::NodeId, std::collections::BTreeMap<raft::NodeId, Addresses>, raft::DiskId, u64) ->
        Self, max_frame_bytes(&Self) -> usize
    }
    fields! {
        Counters: log_batches, log_entries, log_bytes, applied, malformed_frames, frames_in, frames_out,
        snapshots_saved, snapshots_installed, elections_won, forwarded, undetermined, snapshots_failed,
        resent, stalls, entries_read, scrubs, damaged_files, repairs, disagreements
    }
    variants! {
        [S: replica::StateMachine] Event<S>: DiskDone { batch, result }, JobDone(f0), LinkOpened { link,
        dialled }, DialFailed { peer }, LinkFrame { link, frame }, LinkProgress { link }, LinkClosed { link,
        error }, Request { id, epoch, deadline, request }, ConnectionClosed { connection }, TakeSnapshot,
        Stop, Wake, DiskRoom(f0), DiskFree(f0), Listen { connection, topic, listens }, ScriptDone(f0), Observe
        { connection, interest }, Announce(f0), Vitals(f0), TaskDone(f0), Drain; _
    }
    members! { [S: replica::StateMachine] Event<S>: request(u64, replica::Request) -> Self }
    variants! { Fault: Raft(f0), Disk(f0), Directory(f0), Fenced(f0), Diverged { index }, State(f0); _ }
    members! {
        Fault: DIRECTORY -> u8, DISK -> u8, FENCED -> u8, BROKEN -> u8, exit_code(&Self) -> u8, OUTDATED -> u8
    }
    variants! { [S: replica::StateMachine] Garbage<S>: State(f0), Entries(f0), Leftovers(f0); _ }
    members! { [S: replica::StateMachine] Garbage<S>: drop_some(&mut Self) -> bool }
    members! {
        [S: replica::StateMachine] Job<S>: name(&Self) -> &'static str, pace(&Self) -> Pace, keep_pace(&mut
        Self, u64), is_needed_to_start(&Self) -> bool, reads_past_cache(&Self) -> bool, QUERY_LANES -> usize,
        query_lane(&Self) -> Option<usize>
    }
    members! {
        [S: replica::StateMachine] Node<S>: new(Config, time::Now, &mut Actions<S>) -> Result<Self,
        raft::ConfigError>, leads(&Self) -> bool, is_snapshot_pressing(&Self) -> bool,
        is_spare_pressing(&Self) -> bool, replica(&Self) -> Option<&replica::Replica<S>>, status(&Self) ->
        Status, has_requests(&Self) -> bool, awaits_catalog(&Self) -> bool, audience(&Self) ->
        &pubsub::Audience, version(&Self) -> raft::Version, can_do(&Self) -> raft::Version,
        measure_log_by_restart(&mut Self, u64), set_thrifty(&mut Self, bool), run_scripts(&mut Self, Box<dyn
        replica::Runner<S>>), is_recovering(&Self) -> bool, is_disk_full(&Self) -> bool, backup(&Self) ->
        Option<storage::Backup>, keep_segments(&mut Self, bool), is_stranded(&Self) -> bool,
        blocked_clients(&Self) -> usize, is_congested(&Self) -> bool, reports(&Self) ->
        &std::sync::Arc<Reports>, reply_in_pieces(&mut Self), leader(&Self) -> Option<raft::NodeId>,
        is_cut_off(&Self) -> bool, can_serve(&Self) -> bool, gather_writes(&mut Self, time::Micros),
        is_handing_over(&Self) -> bool, limit_tracked_keys(&mut Self, usize), set_allowance(&mut Self,
        budget::Allowance), defer_heavy_work(&mut Self, u64), step(&mut Self, time::Now, Event<S>) ->
        Actions<S>, repair_itself(&mut Self), forget_applicant(&mut Self, raft::NodeId), scrub_every(&mut
        Self, Option<time::Micros>), start_scrub(&mut Self) -> Option<u64>, damaged_files(&Self).last() ->
        Option<storage::FileName>, close_silent_links(&mut Self), is_reloading(&Self) -> bool, role(&Self) ->
        raft::RoleChange, set_options(&mut Self, Options) -> bool, options(&Self) -> &Options,
        never_found(&mut Self), audience(&Self) -> &redis::pubsub::Audience, warnings(&Self) -> Vec<String>,
        run_scripts(&mut Self, Box<dyn replica::redis::Runner<S>>)
    }
    members! {
        [S: replica::StateMachine, I1: IntoIterator<Item = Event<S>>] for (I1,), Node<S>: step_into(&mut Self,
        time::Now, I1, &mut Actions<S>)
    }
    members! {
        [S: replica::StateMachine + replica::Durable] Node<S>: open(Config, S, time::Now, &mut Actions<S>) ->
        Result<Self, raft::ConfigError>
    }
    literal! { Note: (f0) }
    members! {
        Options: embedded() -> Self, server() -> Self, thrifty(Self, bool) -> Self, gathering(Self,
        time::Micros) -> Self, chunked_replies(Self, bool) -> Self, heavy_work(Self, Option<u64>) -> Self,
        entry_cost(Self, Option<u64>) -> Self, keep_alive(Self, bool) -> Self, scrub_interval(Self,
        Option<time::Micros>) -> Self, self_repair(Self, bool) -> Self, may_found(Self, bool) -> Self,
        keep_segments(Self, bool) -> Self, max_tracked_keys(Self, usize) -> Self
    }
    variants! { Pace: Short, Ahead, Long, Leisure, State; _ }
    variants! { Phase: Recovering, Forming, Running, Stopping, Halted; _ }
    members! { Phase: name(Self) -> &'static str }
    fields! { RepairReport: node, stage, age_us }
    fields! { Reports: vitals, heard_at, made_at, incidents, election_timeout, first_leader_at }
    literal! { RequestId: { connection, number } }
    literal! { Roster: { configuration, applicants } }
    literal! {
        Status: { id, phase, cluster, raft, matched, members, roster, connected, digest, size, sessions,
        pending, saves, counters }
    }
    fields! {
        Vitals: build, requests, latency_us, sync_us, cpu_us, memory_bytes, free_disk_bytes, is_disk_full,
        version, term, leader, last, applied, stall_us, round_trips_us, lags, master_names, second_port,
        lacks_memory, busy_with, lacks_segment, snapshot_trouble, damaged_files, scrubs, scrub_age_us, repair,
        warnings
    }
}

mod in_node_embedded {
    use super::*;
    use node::embedded::{Action, Config, Embedded, Freshness, Health, Standing};
    variants! {
        [S: replica::StateMachine, T] Action<S, T>: Done { tag, result }, Node(f0), Run(f0), Listen, Connect {
        link, peer, address }, Write { link, len }, Close(f0), Changed(f0), Note(f0), Warn(f0), Ended(f0); _
    }
    fields! { Config: node, options, call_timeout, admits_joiners, is_learner }
    members! {
        [I: Into<raft::NodeId>, A: ToString, I1: IntoIterator<Item = (I, A)>] for (I, A, I1), Config: new::<I,
        A>(I, I1, u128) -> Self
    }
    members! { Config: of_node(node::Config, u128) -> Self, joining(Self, String, Vec<String>) -> Self }
    members! { [I1: Into<String>] for (I1,), Config: named(Self, I1) -> Self }
    members! {
        [S: replica::StateMachine, T] Embedded<S, T>: health(&Self) -> Health, metrics(&Self, &Health) ->
        String, accept(&mut Self) -> Option<node::LinkId>, connected(&mut Self, node::LinkId), input(&mut
        Self, node::LinkId) -> Option<&mut [u8]>, received(&mut Self, node::LinkId, usize), receive(&mut Self,
        node::LinkId, &[u8]), output(&Self, node::LinkId).last() -> Option<&Bytes>, written(&mut Self,
        node::LinkId, usize), read_local(&mut Self, T, Bytes, Freshness), leave(&mut Self, T),
        add_learner(&mut Self, T, raft::NodeId, String), snapshot(&mut Self, T), step(&mut Self, time::Now) ->
        Vec<Action<S, T>>, step_into(&mut Self, time::Now, &mut Vec<Action<S, T>>), deadline(&Self) ->
        Option<time::Micros>, abort(&mut Self, &mut Vec<Action<S, T>>), unwatch(&mut Self), new(Config,
        replica::Supervisor, time::Now) -> Result<Self, raft::ConfigError>, node(&Self) -> &node::Node<S>,
        call(&mut Self, T, clerk::Call), abandon_write(&mut Self), room(&Self) -> clerk::Room, report(&mut
        Self, node::Event<S>), wake(&mut Self), stop(&mut Self), align_states(&mut Self, T), standing(&Self)
        -> Standing, set_priority(&mut Self, T, raft::NodeId, raft::Priority)
    }
    members! {
        [S: replica::StateMachine, T, I1: std::fmt::Display] for (I1,), Embedded<S, T>: closed(&mut Self,
        node::LinkId, I1)
    }
    members! {
        [S: replica::StateMachine, T, F: FnOnce(Result<&S, replica::Refused>) + Send + 'static] for (F,),
        Embedded<S, T>: inspect::<F>(&mut Self, F)
    }
    members! {
        [S: replica::StateMachine, T, F: FnOnce(Result<(&S, raft::LogIndex), replica::Refused>) + Send +
        'static] for (F,), Embedded<S, T>: watch::<F>(&mut Self, F)
    }
    members! {
        [S: replica::StateMachine, T, I1: FnOnce(Result<storage::Backup, replica::Refused>) + Send + 'static]
        for (I1,), Embedded<S, T>: backup(&mut Self, I1)
    }
    members! {
        [S: replica::StateMachine + replica::Durable, T] Embedded<S, T>: open(Config, S, replica::Supervisor,
        time::Now) -> Result<Self, raft::ConfigError>
    }
    variants! { Freshness: Any, MaxAge(f0), MinIndex(f0); _ }
    fields! { Health: not_ready, lag, age, last_contact, failed_snapshots, has_diverged, warnings, needed }
    members! { Health: is_ready(&Self) -> bool, can_stop(&Self) -> bool }
}

mod in_node_testing {
    use super::*;
    use node::testing::{
        Applied, Called, Cluster, Effect, Flight, History, Message, Party, Recorded, RecordedRestorer,
        Ticket, check_database, check_durable,
    };
    fields! { [C, R] Applied<C, R>: context, command, reply }
    fields! { [T, R] Called<T, R>: node, request, result, span, unix_ms }
    members! {
        [S: replica::StateMachine] Cluster<S>: call(&mut Self, clerk::Call) -> Result<replica::Outcome,
        clerk::CallError>, begin(&mut Self, clerk::Call) -> Ticket<replica::Outcome>, via(&mut Self,
        raft::NodeId) -> &mut Self, lose_next_reply(&mut Self), step(&mut Self, raft::NodeId,
        node::Event<Recorded<S>>) -> Vec<Effect>, deliver(&mut Self, usize) -> Vec<Effect>, sync(&mut Self,
        raft::NodeId) -> Vec<Effect>, wake(&mut Self, raft::NodeId) -> Vec<Effect>, settle(&mut Self),
        run_for(&mut Self, time::Micros), of(u64) -> Self, join(&mut Self, raft::NodeId) -> raft::Member,
        now(&Self) -> time::Micros, ids(&Self).last() -> Option<raft::NodeId>, leader(&Self) ->
        Option<raft::NodeId>, is_up(&Self, raft::NodeId) -> bool, node(&Self, raft::NodeId) ->
        &node::Node<Recorded<S>>, state(&Self, raft::NodeId) -> &S, fault(&Self, raft::NodeId) ->
        Option<&node::Fault>, notes(&Self, raft::NodeId) -> &[String], wake_at(&Self, raft::NodeId) ->
        Option<time::Micros>, outcome(&Self, raft::NodeId, node::RequestId) -> Option<&replica::Outcome>,
        flights(&Self) -> &[Flight], crash(&mut Self, raft::NodeId), crash_torn(&mut Self, raft::NodeId, u64),
        start(&mut Self, raft::NodeId), cut(&mut Self, raft::NodeId, raft::NodeId), isolate(&mut Self,
        raft::NodeId), heal(&mut Self), stall_disk(&mut Self, raft::NodeId, bool), lose(&mut Self, usize),
        delay(&mut Self, usize, time::Micros), play_calls(&mut Self, &[u8], &[clerk::Call]), at(&mut Self,
        raft::NodeId) -> &mut Self, leave(&mut Self, raft::NodeId) -> Result<(), clerk::CallError>,
        begin_leave(&mut Self, raft::NodeId) -> Ticket<()>, like_drivers(Self) -> Self, health(&Self,
        raft::NodeId) -> node::embedded::Health
    }
    members! {
        [S: replica::StateMachine, T] for (T,), Cluster<S>: finish::<T>(&mut Self, Ticket<T>) -> Result<T,
        clerk::CallError>, is_finished::<T>(&Self, &Ticket<T>) -> bool
    }
    members! {
        [S: typed::TypedMachine] Cluster<S>: write(&mut Self, S::Command) -> Result<S::Reply,
        clerk::CallError>, read(&mut Self, S::Query) -> Result<S::Reply, clerk::CallError>, begin_write(&mut
        Self, S::Command) -> Ticket<S::Reply>, begin_read(&mut Self, S::Query) -> Ticket<S::Reply>, play(&mut
        Self, &[u8], &[S::Command], &[S::Query]), history(&Self) -> History<S::Command, S::Query, S::Reply>
    }
    members! {
        [S: replica::StateMachine, I1: FnMut(&Self) -> bool] for (I1,), Cluster<S>: run_until(&mut Self, I1)
    }
    members! {
        [S: replica::StateMachine, I1: FnMut(&mut node::Config)] for (I1,), Cluster<S>: with(u64, I1) -> Self,
        with_options(u64, node::Options, I1) -> Self
    }
    members! {
        [S: replica::StateMachine + replica::Durable, I1: FnMut(&mut node::Config), I2: FnMut(raft::NodeId) ->
        S + Send + 'static] for (I1, I2), Cluster<S>: on_disk(u64, I1, I2) -> Self
    }
    members! {
        [S: replica::StateMachine, I1: IntoIterator<Item = raft::NodeId>] for (I1,), Cluster<S>:
        join_through(&mut Self, raft::NodeId, I1)
    }
    variants! {
        Effect: WriteLog, RunJob(f0), Dial(f0), Send(f0, f1), Close(f0), Reply(f0, f1), Stopped, Halt(f0); _
    }
    fields! { Flight: from, to, message }
    fields! { [C, Q, R] History<C, Q, R>: log, writes, reads }
    variants! {
        Message: Append { term, previous, entries, commit }, Raft(f0), Peer(f0), Hangup, Request(f0),
        Reply(f0); _
    }
    variants! { Party: Node(f0), Clerk(f0) }
    functions! {
        [D: typed::Database, I1: FnMut(u64) -> D, I2: FnMut(&mut rng::Rng) -> D::Command]:
        check_database::<D>(I1, I2, &[D::Query])
    }
    functions! {
        [S: replica::StateMachine + replica::Durable, I1: FnMut(u64) -> S, I2: FnMut(&mut rng::Rng) -> Bytes]:
        check_durable::<S>(I1, I2, &[Bytes])
    }
}

mod in_pubsub {
    use super::*;
    use pubsub::{Audience, Delivery, Interest, MAX_NAME, MAX_TOPIC_BYTES, Message, Scope, Topic};
    members! {
        Audience: is_empty(&Self) -> bool, subscribers(&Self, Scope, &[u8]) -> u64, topics(&Self, Scope) ->
        usize, names(&Self, Scope).last() -> Option<&Bytes>, reached_by(&Self, &Topic).last() ->
        Option<(Topic, u64)>
    }
    fields! { Delivery: index, topic, message }
    members! { Delivery: new(raft::LogIndex, Topic, Message) -> Self }
    variants! { Interest: Leaving(f0), Track { prefixes, skips_own }, Read(f0), Untrack, Unread(f0); _ }
    functions! { : MAX_NAME -> usize, MAX_TOPIC_BYTES -> usize }
    literal! { Message: { channel, payload } }
    variants! { Scope: Channel, Pattern, Shard }
    literal! { Topic: { scope, name } }
    members! { Topic: new(Scope, &[u8]) -> Self }
}

mod in_raft {
    use super::*;
    use raft::{
        Action, Actions, CLUSTER_VERSION, Change, ChangeRefused, ClockCorrection, Config, ConfigError,
        Configuration, ConfigurationError, DEFAULT_PRIORITY, Discarded, DiskId, DiskTrouble, Entries, Entry,
        EntryKind, Event, Fault, HardState, LogId, LogIndex, MAX_ADDRESS, MAX_MEMBERS, Member, MemberChange,
        Message, NodeId, PACKED_HEADER, Persist, PersistId, Priority, Promise, ProposalId, QueryId, Raft,
        ReadId, Recovered, Refusal, Role, RoleChange, Round, SnapshotId, SnapshotMeta, SnapshotPoint,
        SnapshotProgress, SnapshotSwitch, Stamp, Status, Term, TransferFailed, TransferId, UnpackError,
        Version,
    };
    variants! {
        Action: Persist(f0), Send { to, message }, Apply(f0), Proposed { proposal, index, term },
        ProposalRefused { proposal, reason }, TransferEnded { transfer, outcome }, ReadReady { read, index },
        ReadAborted { read, reason }, SendSnapshotChunk { to, term, snapshot, offset, len },
        WriteSnapshotChunk { snapshot, offset, data }, InstallSnapshot { snapshot }, SwitchSnapshot { snapshot
        }, DropSnapshot { snapshot }, Discard(f0), RoleChanged(f0), WakeAt(f0), Halt(f0), ClockCorrected(f0),
        HandingOver { to, trouble }, CheckSnapshot { refused_by, snapshot }, Yielding { to }, ReadEntries {
        to, from, last, max_bytes }; _
    }
    members! {
        Actions: new() -> Self, push(&mut Self, Action), drain(&mut Self).last() -> Option<Action>,
        iter(&Self) -> std::slice::Iter<'_, Action>, is_empty(&Self) -> bool, len(&Self) -> usize
    }
    functions! {
        : CLUSTER_VERSION -> u16, DEFAULT_PRIORITY -> Priority, MAX_ADDRESS -> usize, MAX_MEMBERS -> usize,
        PACKED_HEADER -> usize
    }
    literal! { Change: { steps, auto_leave, force } }
    members! {
        Change: one(MemberChange) -> Self, all(Vec<MemberChange>) -> Self, leave() -> Self, apply(&Self,
        &Configuration) -> Result<Configuration, ChangeRefused>
    }
    variants! {
        ChangeRefused: UnderWay { index }, TooEarly, NoChange, NotMember(f0), AlreadyMember(f0),
        AlreadyVoter(f0), NotVoter(f0), Invalid(f0), NotCaughtUp { node, matched, last, bytes },
        Unreachable(f0), CouldNotCommit { reachable, needed }, PermanentLearner(f0); _
    }
    fields! { ClockCorrection: by_ms, after }
    members! { ClockCorrection: trouble(&Self) -> Option<String> }
    literal! {
        Config: { id, seed, election_timeout, heartbeat_interval, commit_delay, pre_vote, check_quorum,
        max_entry_bytes, max_append_bytes, max_inflight_appends, max_inflight_bytes, max_uncommitted_bytes,
        max_pending_reads, snapshot_chunk_bytes, max_inflight_chunks, lease, max_promotion_lag_bytes,
        trailing_bytes }
    }
    members! { Config: new(NodeId, u64) -> Self, validate(&Self) -> Result<(), ConfigError> }
    literal! { ConfigError: (f0) }
    literal! { Configuration: { members, voters, outgoing, learners_next, auto_leave } }
    members! {
        Configuration: of_voters(std::collections::BTreeMap<NodeId, Member>) -> Self, names(&Self, NodeId,
        DiskId) -> bool, is_voter(&Self, NodeId) -> bool, role(&Self, NodeId) -> &'static str, is_joint(&Self)
        -> bool, to_cbor(&Self) -> Bytes, from_cbor(&[u8]) -> Result<Self, ConfigurationError>,
        validate(&Self) -> Result<(), ConfigurationError>
    }
    variants! {
        ConfigurationError: Malformed, Unordered, Stranger(f0), NoVoters, TooManyMembers, LongAddress(f0),
        SameDisk(f0); _
    }
    members! { Discarded: drop_some(&mut Self, usize) -> bool }
    literal! { DiskId: (f0) }
    variants! { DiskTrouble: Hangs, Full, DatabaseStalls, StateStalls, DatabaseDamaged; _ }
    members! {
        Entries: empty() -> Self, last_id(&Self) -> Option<LogId>, packed_len(&Self) -> usize, pack(&Self,
        &mut bytes::BytesMut), unpack(LogIndex, &Bytes) -> Result<Self, UnpackError>
    }
    literal! { Entry: { id, kind, stamp, data } }
    members! { Entry: packed_len(&Self) -> usize }
    variants! { EntryKind: NoOp, Command, Configuration, Version, Clock; _ }
    variants! {
        Event: Receive { from, message }, Propose { proposal, data }, Reconfigure { proposal, change },
        Transfer { transfer, to }, Read { read }, Persisted { id }, Snapshotted { snapshot },
        SnapshotChunkWritten { snapshot, written }, SnapshotInstalled { snapshot }, SnapshotFailed { snapshot
        }, Unreachable { peer }, Contact { peer }, Wake, Raise { proposal, version }, SnapshotLost { snapshot
        }, SnapshotUnreadable { snapshot }, Restarted { peer }, DiskRoom(f0), Checkpointed { point },
        EntriesRead { to, from, entries }, Campaign; _
    }
    variants! {
        Fault: CommittedConflict { leader, ours, theirs }, MatchBeyondLog { peer, matched, last },
        CommitBeyondLog { leader, commit, last }, Contract(f0), Invariant(f0), TermUsedTwice { leader, at },
        Outdated { version }; _
    }
    literal! { HardState: { term, vote } }
    literal! { LogId: { term, index } }
    members! { LogId: ZERO -> Self, new(Term, LogIndex) -> Self }
    literal! { Member: { disk, peer_address, client_address } }
    variants! {
        MemberChange: AddLearner { id, member }, Promote(f0), Demote(f0), Remove(f0), Readdress { id,
        peer_address, client_address }; _
    }
    variants! {
        Message: PreVote { term, last }, PreVoteReply { term, granted }, Vote { term, last, transfer },
        VoteReply { term, granted, wall }, Append { term, previous, entries, commit }, AppendAccepted { term,
        matched }, AppendRejected { term, probed, hint }, Heartbeat { term, round, commit }, HeartbeatReply {
        term, round, wall }, TimeoutNow { term }, ReadIndex { term, query }, ReadIndexReply { term, query,
        index }, SnapshotChunk { term, snapshot, offset, data }, SnapshotReply { term, snapshot, progress },
        VoteGranted { term, wall, time, age }, TimedHeartbeat { term, round, commit, time, read }, Lease {
        term, round, length }, LeaseGranted { term, round }, TimedReadIndexReply { term, query, index, time },
        Sleep { term, round, last, time }, Asleep { term, round, wall }, Takeover { term }; _
    }
    members! {
        Message: term(&Self) -> Term, is_reply(&Self) -> bool, to_bytes(&Self) -> Bytes, from_bytes(&Bytes) ->
        Result<Self, codec::frame::FrameError>
    }
    literal! { NodeId: (f0) }
    literal! { Persist: { id, vote, snapshot, entries, commit } }
    fields! { Promise: term, vote, held }
    literal! { QueryId: { life, number } }
    members! {
        Raft: is_removed(&Self) -> bool, acquaintances(&Self) -> std::collections::BTreeMap<NodeId, &Member>,
        transferring(&Self) -> Option<NodeId>, new(Config, Recovered, time::Now) -> Result<Self, ConfigError>,
        step(&mut Self, time::Now, Event) -> Actions, snapshot_point(&Self, LogIndex) ->
        Option<SnapshotPoint>, configuration(&Self) -> &Configuration, disk(&Self) -> DiskId,
        configurations(&Self, LogIndex).last() -> Option<&Configuration>, entries(&Self, LogIndex,
        LogIndex).last() -> Option<&Entry>, unwritten_bytes(&Self) -> usize, status(&Self) -> Status,
        matched(&Self).last() -> Option<(NodeId, LogIndex)>, reading(&Self, time::Now) -> Option<(Term,
        Stamp)>, check_invariants(&Self) -> Result<(), Fault>, promise(&Self) -> Promise, set_thrifty(&mut
        Self, bool), start(&mut Self, time::Now) -> Actions, needs_snapshot(&Self) -> bool, limit_machine(&mut
        Self, u64), raised(&Self) -> Option<Version>, set_priorities(&mut Self,
        std::collections::BTreeMap<NodeId, Priority>), priority(&Self, NodeId) -> Priority,
        offer_snapshot(&mut Self, Option<SnapshotMeta>), offered_snapshot(&Self) -> Option<&SnapshotMeta>,
        sleep_after(&mut Self, Option<time::Micros>), is_asleep(&Self) -> bool, is_snapshot_awaited(&Self) ->
        bool, set_stored_log(&mut Self, LogIndex, LogIndex), needed_entries(&Self).last() -> Option<LogIndex>,
        resume(Config, Recovered, LogId, time::Now) -> Result<Self, ConfigError>
    }
    members! {
        [I1: IntoIterator<Item: std::borrow::BorrowMut<Event>>] for (I1,), Raft: step_into(&mut Self,
        time::Now, I1, &mut Actions)
    }
    literal! { Recovered: { disk, vote, snapshot, entries, commit, life } }
    members! {
        Recovered: formed(DiskId, &Configuration) -> Self, formed_at(DiskId, &Configuration, Version, u128) ->
        Self
    }
    variants! {
        Refusal: NotLeader(f0), UncommittedFull, TooLarge, ReadsFull, Transferring(f0), Change(f0), Halted; _
    }
    variants! { Role: Follower, PreCandidate, Candidate, Leader; _ }
    members! { Role: name(Self) -> &'static str }
    literal! { RoleChange: { role, term, leader } }
    literal! { SnapshotId: { last, checksum } }
    literal! { SnapshotMeta: { id, len, stamp, configuration } }
    members! { SnapshotMeta: is_checkpoint(&Self) -> bool }
    literal! { SnapshotPoint: { last, stamp, configuration } }
    variants! { SnapshotProgress: Written(f0), Installed(f0), Corrupt; _ }
    literal! { SnapshotSwitch: { snapshot, keeps_suffix } }
    literal! { Stamp: { unix_ms, cluster_ms } }
    literal! {
        Status: { id, role, term, vote, leader, first_index, last, commit, applied, persisted, snapshot,
        log_bytes }
    }
    variants! {
        TransferFailed: NotLeader(f0), AlreadyLeads, UnderWay(f0), NotVoter(f0), Unreachable(f0), NoSuccessor,
        TimedOut(f0), Halted, AnotherWaits; _
    }
    variants! { UnpackError: Truncated, Kind(f0), Index; _ }
    fields! { Version: cluster, machine }
    members! {
        Version: FIRST -> Self, MAX_MACHINE -> u64, new(u16, u64) -> Self, covers(&Self, &Self) -> bool,
        common(Self, Self) -> Self
    }
}

mod in_raft_testing {
    use super::*;
    use raft::testing::{
        Cluster, Disk, Flight, One, append, configuration, entries, fuzz_messages, member, sent,
    };
    fields! { Cluster: now, flights, cut, held }
    members! {
        Cluster: of(u64) -> Self, join(&mut Self, raft::Config), start(&mut Self, raft::NodeId), crash(&mut
        Self, raft::NodeId, usize), raft(&Self, raft::NodeId) -> &raft::Raft, leader(&Self) ->
        Option<raft::NodeId>, committed(&Self).last() -> Option<&raft::Entry>, deliver(&mut Self, usize),
        isolate(&mut Self, raft::NodeId), wake(&mut Self, raft::NodeId), flush(&mut Self, raft::NodeId) ->
        bool, take_snapshot(&mut Self, raft::NodeId), fault(&Self, raft::NodeId) -> Option<&raft::Fault>,
        step(&mut Self, raft::NodeId, Vec<raft::Event>), check_log_matching(&Self), settle(&mut Self),
        run_for(&mut Self, time::Micros), sleep_after(&mut Self, Option<time::Micros>)
    }
    members! {
        [I1: Fn(raft::NodeId) -> raft::Config] for (I1,), Cluster: new(&raft::Configuration, I1) -> Self
    }
    members! { [I1: Into<Bytes>] for (I1,), Cluster: propose(&mut Self, raft::NodeId, I1) }
    members! {
        Disk: new(&raft::Recovered) -> Self, recover(&mut Self) -> raft::Recovered, write(&mut Self,
        &raft::Persist), holds(&Self, raft::LogId) -> bool
    }
    literal! { Flight: { from, to, message } }
    fields! { One: raft, now }
    members! {
        One: follower_of(u64) -> Self, leader_of(u64) -> Self, of(&[u64], &[u64], raft::Term, &[raft::Term])
        -> Self, with(raft::Config, &[u64], &[u64], raft::Term, &[raft::Term]) -> Self, role(&Self) ->
        raft::Role, step(&mut Self, raft::Event) -> Vec<raft::Action>, receive(&mut Self, u64, raft::Message)
        -> Vec<raft::Action>, sync(&mut Self) -> Vec<raft::Action>, pass(&mut Self, time::Micros) ->
        Vec<raft::Action>, lead(&mut Self)
    }
    functions! {
        : append(raft::Term, raft::LogId, &[raft::Term], raft::LogIndex) -> raft::Message,
        configuration(&[u64], &[u64]) -> raft::Configuration, entries(raft::LogIndex, &[raft::Term]) ->
        raft::Entries, fuzz_messages(&[u8]), member(u64) -> raft::Member, sent(&[raft::Action]) ->
        Vec<(raft::NodeId, raft::Message)>
    }
}

mod in_redis_client {
    use super::*;
    use redis::client::{Action, CallId, CallKind, Clerk, ClerkError, Config, Event, LinkId};
    variants! {
        Action: Connect { link, endpoint }, Send { link, bytes }, Close { link }, Done { call, result },
        WakeAt(f0); _
    }
    variants! { CallKind: Read, Write }
    members! {
        Clerk: new(Config) -> Self, step(&mut Self, time::Micros, Event, &mut Vec<Action>), close_session(&mut
        Self, time::Micros, &mut Vec<Action>) -> Option<CallId>, session(&Self) -> Option<u64>, name_of(&Self,
        CallId) -> Option<(u64, u64)>, calls(&Self) -> usize, lacks_session(&Self) -> bool
    }
    members! {
        [I1: AsRef<[u8]>] for (I1,), Clerk: call(&mut Self, time::Micros, CallKind, &[I1], &mut Vec<Action>)
        -> CallId
    }
    variants! { ClerkError: Command(f0), TimedOut, Undetermined, TooMany, NoEndpoint; _ }
    literal! {
        Config: { endpoints, seed, session, session_idle, call_timeout, connect_timeout, reply_timeout,
        backoff_min, backoff_max, max_calls, max_reply }
    }
    members! { Config: new(Vec<String>, u128) -> Self }
    variants! { Event: Connected { link }, Received { link, bytes }, Disconnected { link }, Wake; _ }
}

mod in_redis_pubsub {
    use super::*;
    use redis::pubsub::{Audience, Delivery, Interest, MAX_NAME, MAX_TOPIC_BYTES, Message, Scope, Topic};
    members! {
        Audience: is_empty(&Self) -> bool, subscribers(&Self, Scope, &[u8]) -> u64, topics(&Self, Scope) ->
        usize, names(&Self, Scope).last() -> Option<&Bytes>, reached_by(&Self, &Topic).last() ->
        Option<(Topic, u64)>
    }
    fields! { Delivery: index, topic, message }
    members! { Delivery: new(raft::LogIndex, Topic, Message) -> Self }
    variants! { Interest: Leaving(f0), Track { prefixes, skips_own }, Read(f0), Untrack, Unread(f0); _ }
    functions! { : MAX_NAME -> usize, MAX_TOPIC_BYTES -> usize }
    literal! { Message: { channel, payload } }
    variants! { Scope: Channel, Pattern, Shard }
    literal! { Topic: { scope, name } }
    members! { Topic: new(Scope, &[u8]) -> Self }
}

mod in_redis_resp {
    use super::*;
    use redis::resp::{
        ProtocolError, ReplyError, ReplyParser, RequestLimits, RequestParser, Value, downgrade,
        is_whole_reply, parse_integer, reply_length, split_inline,
    };
    variants! {
        ProtocolError: MultibulkLength, BulkLength, ExpectedDollar(f0), TooBigInline, TooBigMultibulkCount,
        TooBigBulkCount, UnbalancedQuotes, TooBigRequest; _
    }
    variants! { ReplyError: Kind(f0), Malformed, TooLong, TooDeep; _ }
    members! {
        ReplyParser: new(usize) -> Self, needed(&Self) -> usize, next_reply(&mut Self, _) ->
        Result<Option<Value>, ReplyError>, next_reply(&mut Self, &mut input::Input) -> Result<Option<Value>,
        ReplyError>
    }
    literal! { RequestLimits: { line, arguments, bytes } }
    members! {
        RequestParser: new(RequestLimits) -> Self, parse(&mut Self, _, &mut Vec<Bytes>) -> Result<bool,
        ProtocolError>, is_midway(&Self, _) -> bool, is_in_array(&Self) -> bool, needed(&Self) -> usize,
        parse(&mut Self, &mut input::Input, &mut Vec<Bytes>) -> Result<bool, ProtocolError>, is_midway(&Self,
        &input::Input) -> bool
    }
    variants! {
        Value: Null, Simple(f0), Error(f0), Integer(f0), Bulk(f0), Array(f0), Map(f0), Set(f0), Push(f0),
        Boolean(f0), Double(f0), BigNumber(f0), Verbatim(f0, f1); _
    }
    members! {
        Value: parse(&Bytes) -> Result<Self, ReplyError>, text(&Self) -> Option<&Bytes>, error_code(&Self) ->
        Option<&[u8]>
    }
    functions! {
        : downgrade(&[u8], &mut Vec<u8>) -> Result<(), ReplyError>, is_whole_reply(&[u8]) -> bool,
        parse_integer(&[u8]) -> Option<i64>, reply_length(&[u8]) -> Result<Option<usize>, ReplyError>,
        split_inline(&Bytes, &mut Vec<Bytes>) -> bool
    }
}

mod in_redis_resp_write {
    use super::*;
    use redis::resp::write::{
        array, boolean, bulk, double, error, error_bytes, integer, map, null, push, request, set, simple,
        text, value, verbatim,
    };
    functions! {
        : array(&mut Vec<u8>, usize), boolean(&mut Vec<u8>, bool), bulk(&mut Vec<u8>, &[u8]), double(&mut
        Vec<u8>, f64), error(&mut Vec<u8>, &str), error_bytes(&mut Vec<u8>, &[&[u8]]), integer(&mut Vec<u8>,
        i64), map(&mut Vec<u8>, usize), null(&mut Vec<u8>), push(&mut Vec<u8>, usize), set(&mut Vec<u8>,
        usize), simple(&mut Vec<u8>, &str), text(&mut Vec<u8>, std::fmt::Arguments<'_>), value(&mut Vec<u8>,
        &redis::resp::Value), verbatim(&mut Vec<u8>, &[u8])
    }
    functions! { [A: AsRef<[u8]>]: request::<A>(&mut Vec<u8>, &[A]) }
}

mod in_remote {
    use super::*;
    use remote::{Access, Action, Client, Config, Door, Endpoint};
    members! {
        [C, Q, I1: Fn(&str) -> Option<String> + Send + 'static] for (I1,), Access<C, Q>: new(I1) -> Self
    }
    members! { [C, Q, I1: Into<String>] for (I1,), Access<C, Q>: token(I1) -> Self }
    members! { [C, Q] Access<C, Q>: anyone() -> Self, max_connections(Self, usize) -> Self }
    members! {
        [C, Q, I1: Fn(&str, &C) -> bool + Send + 'static] for (I1,), Access<C, Q>: commands(Self, I1) -> Self
    }
    members! {
        [C, Q, I1: Fn(&str, &Q) -> bool + Send + 'static] for (I1,), Access<C, Q>: queries(Self, I1) -> Self
    }
    variants! {
        [T] Action<T>: Done { tag, result }, Call { tag, call }, Connect { link, address }, Write(f0),
        Close(f0), Warn(f0), Ended; _
    }
    members! {
        [T] Client<T>: new(Config, u128) -> Result<Self, raft::ConfigError>, call(&mut Self, T, clerk::Call),
        watch(&mut Self, T, &[u8], &[u8]), abandon_write(&mut Self), close(&mut Self), step_into(&mut Self,
        time::Micros, &mut Vec<Action<T>>), deadline(&Self) -> Option<time::Micros>
    }
    fields! { Config: cluster, addresses, token, call_timeout }
    members! {
        [I1: Into<String>, I2: ToString, I3: IntoIterator<Item = I2>] for (I1, I2, I3), Config: new(I1, I3) ->
        Self
    }
    members! { [I: typed::calls::Interface] for (I,), Config: with_levels_of::<I>(Self) -> Self }
    members! {
        [S: typed::TypedMachine] for (S,), Door: new::<S>(&str, usize, Access<S::Command, S::Query>,
        replica::Supervisor) -> Self
    }
    members! {
        Door: answer(&mut Self, u64, Result<replica::Outcome, clerk::CallError>), step_into(&mut Self,
        time::Micros, node::embedded::Standing, &mut Vec<Action>), deadline(&Self) -> Option<time::Micros>,
        stop(&mut Self, &mut Vec<Action>)
    }
    implement! {
        [T] Endpoint, for (T,), where [] { fn accept(&mut self) -> Option<node::LinkId> { any() } fn
        connected(&mut self, _: node::LinkId) { any() } fn closed(&mut self, _: node::LinkId, _: impl
        std::fmt::Display) { any() } fn input(&mut self, _: node::LinkId) -> Option<&mut [u8]> { any() } fn
        received(&mut self, _: node::LinkId, _: usize) { any() } fn output(&self, _: node::LinkId) -> impl
        Iterator<Item = &Bytes> { std::iter::empty() } fn written(&mut self, _: node::LinkId, _: usize) {
        any() } } fn refused(&mut self, _: node::LinkId, _: impl std::fmt::Display) { any() }
    }
}

mod in_replica {
    use super::*;
    use replica::{
        Action, Actions, Amended, Amendment, Answer, Catalog, Config, Context, Demand, Durable, Event,
        Evictor, Export, FromView, Garbage, Import, Journaled, Kill, LongScript, MAX_NONCE, MAX_REQUEST,
        MemoryLimit, NoRestorer, Outcome, RaiseRefused, Ran, Reason, Refused, Replay, Replica,
        ReplicaRestorer, ReplicaView, Request, RestoreError, Restored, Restorer, Runner, Saves, ScriptDone,
        SessionError, SessionId, Signed, StateError, StateMachine, StateSize, StopFlag, Summary, Supervisor,
        Tag, Task, TaskDone, Usage, View, Whole, Wrapped,
    };
    variants! {
        [S: StateMachine] Action<S>: Persist(f0), Send { to, message }, Reply { tag, outcome }, SaveSnapshot {
        point, view }, SendSnapshotChunk { to, term, snapshot, offset, len }, WriteSnapshotChunk { snapshot,
        offset, data }, InstallSnapshot { snapshot, restorer }, DropSnapshot { snapshot }, RoleChanged(f0),
        ConfigurationChanged, Discard(f0), WakeAt(f0), Halt(f0), CheckSnapshot { refused_by, snapshot },
        ClockCorrected(f0), HandingOver { to, trouble }, LongReply { tag, view }, RunScript(f0), Yielding { to
        }, RunTask(f0), ReadEntries { to, from, last, max_bytes }; _
    }
    members! {
        [S: StateMachine] Actions<S>: new() -> Self, push(&mut Self, Action<S>), drain(&mut Self).last() ->
        Option<Action<S>>, iter(&Self) -> std::slice::Iter<'_, Action<S>>, is_empty(&Self) -> bool
    }
    variants! { Amended: Done, Conflict, Refused; _ }
    members! { Amended: decode(&[u8]) -> Option<(Self, Catalog)> }
    members! { Amendment: set(&mut Self, &Catalog, &[u8], &[u8]), into_request(Self) -> Request }
    variants! { Answer: Appended, Shared(f0), Pieces(f0); _ }
    members! {
        Catalog: SINCE -> u16, MAX_BYTES -> usize, MAXMEMORY -> &[u8], MAXMEMORY_POLICY -> &[u8],
        KEYSPACE_EVENTS -> &[u8], changed(&Self) -> raft::LogId, iter(&Self).last() -> Option<(&[u8], &[u8])>,
        get(&Self, &[u8]) -> &[u8], memory_limit(&Self) -> MemoryLimit, priorities(&Self) ->
        std::collections::BTreeMap<raft::NodeId, raft::Priority>, memory_limit(&Self) ->
        replica::redis::MemoryLimit
    }
    literal! {
        Config: { raft, snapshot_log_bytes, snapshot_growth_percent, max_sessions, session_window,
        session_reply_bytes, session_ttl_ms, max_pending, read_reply_bytes, step_work }
    }
    members! { Config: new(raft::Config) -> Self, validate(&Self) -> Result<(), raft::ConfigError> }
    literal! { Context: { index, unix_ms, now_ms } }
    members! { Context: at(raft::LogIndex, time::Millis) -> Self }
    fields! { Demand: index, coming, is_settled, max_len }
    implement! {
        [T] Durable, for (T,), where [] { fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> { any()
        } fn begin(&mut self) -> Result<(), StateError> { any() } fn commit(&mut self, _: &[(u64,
        Option<Vec<u8>>)]) -> Result<(), StateError> { any() } fn sync(&mut self) -> Result<(), StateError> {
        any() } fn export(&self) -> Result<Export, StateError> { any() } fn import(&mut self, _: Import<'_>)
        -> Result<(), StateError> { any() } } fn take_error(&mut self) -> Option<StateError> { any() } fn
        export_len(&self) -> Option<u64> { any() } fn is_batch_full(&self) -> bool { any() }
    }
    variants! {
        [S: StateMachine] Event<S>: Receive { from, message }, Persisted { id }, Request { tag, client,
        deadline, request }, SnapshotSaved { snapshot }, SnapshotNotSaved, SnapshotInstalled { snapshot,
        restored }, SnapshotFailed { snapshot }, SnapshotChunkWritten { snapshot, written }, Unreachable {
        peer }, Contact { peer }, TakeSnapshot, DiskRoom(f0), Stop, Wake, SnapshotLost { snapshot },
        SnapshotUnreadable { snapshot }, Restarted { peer }, ScriptDone(f0), Unblock { tag }, TaskDone(f0),
        EntriesRead { to, from, entries }, Campaign; _
    }
    implement! {
        [T] Evictor, for (T,), where [] { fn take_reads(&mut self, _: &mut Vec<u32>) { any() } fn
        note_reads(&mut self, _: raft::LogIndex, _: &[u32]) { any() } fn take_work(&mut self) -> u64 { any() }
        fn growth(&self, _: &[u8]) -> u64 { any() } fn nominate(&mut self, _: Demand) -> Option<(Vec<u8>,
        u64)> { any() } }
    }
    implement! {
        [T] FromView, for (T,), where [Sized + 'static] { fn from_view(_: Vec<u8>) -> Result<Self,
        RestoreError> { any() } }
    }
    variants! { ['a] Import<'a>: Begin, Chunk(f0), End }
    variants! { Journaled: Command(f0, f1, f2), Expiry(f0), Gap(f0); _ }
    members! { Journaled: index(&Self) -> raft::LogIndex }
    literal! { Kill: { reply, error, effects } }
    members! {
        [S] LongScript<S>: stop_flag(&Self) -> StopFlag, run(Self, &mut dyn Runner<S>) -> Box<ScriptDone>,
        command(&Self) -> &Bytes
    }
    functions! { : MAX_NONCE -> usize, MAX_REQUEST -> usize }
    fields! { MemoryLimit: bytes, evicts }
    members! { MemoryLimit: new(u64, bool) -> Self, policy(&Self) -> &'static str }
    variants! {
        Outcome: Reply(f0), SessionOpened(f0), SessionClosed, Reconfigured(f0), Transferred, Session(f0),
        Refused(f0), Undetermined, Raised(f0), Applied(f0), Piece(f0), ReadIndex(f0), Unreadable(f0); _
    }
    variants! { RaiseRefused: Newest(f0), Outdated(f0, f1), Absent(f0); _ }
    literal! { Ran: { effects, is_aborted, work } }
    members! { Reason: new(&str) -> Self, as_str(&Self) -> &str }
    variants! {
        Refused: NotLeader(f0), NoLeader, Busy, TooLarge, DiskFull, AfterRefusal, Stopping, TimedOut,
        Transferring, Change(f0), Transfer(f0), Raise(f0), NotRaised, TooManyBlocked; _
    }
    members! {
        [S: StateMachine] Replay<S>: new(Option<&raft::SnapshotMeta>, Option<Restored<S>>) -> Result<Self,
        raft::ConfigError>, apply(&mut Self, &raft::Entries) -> Result<(), raft::Fault>, applied(&Self) ->
        raft::LogId, stamp(&Self) -> raft::Stamp, state(&Self) -> &S, sessions(&Self) -> usize, view(&Self) ->
        ReplicaView<S>, version(&Self) -> raft::Version, digest(&Self) -> u128, unix_ms(&Self, raft::Stamp) ->
        time::Millis
    }
    members! {
        [S: StateMachine, I1: IntoIterator<Item = Event<S>>] for (I1,), Replica<S>: step_into(&mut Self,
        time::Now, I1, &mut Actions<S>)
    }
    members! {
        [S: StateMachine] Replica<S>: new(Config, raft::Recovered, Option<Restored<S>>, time::Now) ->
        Result<Self, raft::ConfigError>, saves(&Self) -> Saves, is_snapshot_pressing(&Self) -> bool,
        raft(&Self) -> &raft::Raft, status(&Self) -> raft::Status, state(&Self) -> &S, context(&Self) ->
        Context, load(&Self) -> (usize, usize), run_scripts(&mut Self, Box<dyn Runner<S>>),
        ticks_in_vain(&Self) -> u32, measure_log_by_restart(&mut Self, u64), set_free_disk_bytes(&mut Self,
        u64), set_thrifty(&mut Self, bool), catalog(&Self) -> &Catalog, digest(&Self) -> u128, usage(&Self) ->
        Usage, applied(&Self) -> raft::LogId, version(&Self) -> raft::Version, reply_in_pieces(&mut Self),
        session_bytes(&Self) -> u64, defer_heavy_work(&mut Self, u64), is_state_lent(&Self) -> bool, step(&mut
        Self, time::Now, Event<S>) -> Actions<S>, NEWEST -> raft::Version, set_stored_log(&mut Self,
        raft::LogIndex, raft::LogIndex), sleep_after(&mut Self, Option<time::Micros>), run_scripts(&mut Self,
        Box<dyn replica::redis::Runner<S>>), usage(&Self) -> replica::redis::Usage
    }
    members! { [S: StateMachine] ReplicaRestorer<S>: new() -> Self }
    members! { [S: StateMachine] ReplicaView<S>: version(&Self) -> raft::Version }
    variants! {
        Request: Write(f0), Once { session, seq, ack, command }, OpenSession { nonce }, CloseSession { session
        }, Read(f0), ReadLocal(f0), Reconfigure(f0), Transfer(f0), Raise(f0), Amend(f0), Barrier, ReadIndex,
        Signed(f0), Wrapped(f0), NextPiece, DropPieces, Block { command, is_query, waited }, Unblock, Part {
        offset, len, bytes }; _
    }
    variants! { RestoreError: Length, Version(f0), Malformed(f0), Incompatible(f0); _ }
    fields! { [S: StateMachine] Restored<S>: state }
    members! {
        [S: StateMachine] Restored<S>: applied(&Self) -> raft::LogId, summary(&Self) -> Summary,
        version(&Self) -> raft::Version
    }
    implement! {
        [MyState] Restorer, for (MyState,), where [Send + 'static] { type State = MyState; fn push(&mut self,
        _: &[u8]) -> Result<(), RestoreError> { any() } fn finish(self) -> Result<Self::State, RestoreError> {
        any() } }
    }
    implement! {
        [S] Runner<S>, for (S,), where [Send] { fn run(&mut self, _: &mut S, _: Context, _: &pubsub::Audience,
        _: &Bytes, _: &mut Vec<u8>) -> Ran { any() } } fn run_stateless(&mut self, _: &pubsub::Audience, _:
        &Bytes) -> Option<Ran> { any() } fn needs_more_time(&self) -> bool { any() } fn kill(&self, _: &Bytes)
        -> Option<Kill> { any() }
    }
    literal! { Saves: { under_way, last_failed } }
    variants! { SessionError: Expired, Stale, BeyondWindow, RepliesFull, TooMany, ReplyDropped; _ }
    implement! {
        [MyView: View, MyRestorer: Restorer<State = Self>] StateMachine, for (MyView, MyRestorer), where
        [Sized + Send + 'static] { type View = MyView; type Restorer = MyRestorer; fn empty(_: u128) -> Self {
        any() } fn apply(&mut self, _: Context, _: &[u8], _: &mut Vec<u8>) { any() } fn query(&self, _:
        Context, _: &[u8], _: &mut Vec<u8>) { any() } fn view(&self) -> Self::View { any() } fn restorer() ->
        Self::Restorer { any() } fn digest(&self) -> u128 { any() } } fn next_deadline(&self) ->
        Option<time::Millis> { any() } fn expire(&mut self, _: Context, _: usize) { any() } fn work(&self, _:
        &[u8]) -> u64 { any() } fn prefetch<'a>(&self, _: impl Iterator<Item = &'a [u8]>) { any() } fn
        take_garbage(&mut self) -> Option<Box<dyn std::any::Any + Send>> { any() } fn size(&self) -> StateSize
        { any() }
    }
    implement! {
        [MyView: View, MyRestorer: Restorer<State = Self>] StateMachine, for (MyView, MyRestorer), where
        [Sized + Send + 'static] { type View = MyView; type Restorer = MyRestorer; fn empty(_: u128) -> Self {
        any() } fn apply(&mut self, _: Context, _: &[u8], _: &mut Vec<u8>) { any() } fn query(&self, _:
        Context, _: &[u8], _: &mut Vec<u8>) { any() } fn view(&self) -> Self::View { any() } fn restorer() ->
        Self::Restorer { any() } } const LEVEL: u64 = any(); const LOG_TIME: bool = any(); fn
        correct_unix_time(&mut self, _: i64) -> bool { any() } fn prolongs(_: &[u8]) -> bool { any() } fn
        raised(&mut self, _: u64) { any() } fn understands(&self, _: &[u8]) -> bool { any() } fn words(_:
        &[u8]) -> Vec<Bytes> { any() } fn next_deadline(&self) -> Option<time::Millis> { any() } fn
        expire(&mut self, _: Context, _: usize) { any() } fn query_or_share(&self, _: Context, _: &[u8], _:
        &mut Vec<u8>) -> Option<Bytes> { any() } fn work(&self, _: &[u8]) -> u64 { any() } fn
        prefetch<'a>(&self, _: impl Iterator<Item = &'a [u8]>) { any() } fn digest(&self) -> u128 { any() } fn
        take_garbage(&mut self) -> Option<Box<dyn std::any::Any + Send>> { any() } fn size(&self) -> StateSize
        { any() } fn usage(&self) -> Usage { any() } fn limit_memory(&mut self, _: MemoryLimit) { any() } fn
        cluster_raised(&mut self, _: u16, _: u128) { any() } fn is_script(_: &[u8]) -> bool { any() } fn
        fork_state(&self) -> Option<Self> { any() } fn keep_published(&mut self, _: Option<&[u8]>) { any() }
        fn take_published(&mut self) -> Vec<pubsub::Message> { any() } fn apply_in_pieces(&mut self, _:
        Context, _: &[u8], _: bool, _: &mut Vec<u8>) -> Answer { any() } fn query_in_pieces(&self, _: Context,
        _: &[u8], _: &mut Vec<u8>) -> Answer { any() } fn evictor(&mut self) -> Option<&mut dyn Evictor> {
        any() } fn keep_invalidated(&mut self, _: bool) { any() } fn take_invalidated(&mut self, _: &mut dyn
        FnMut(Option<Bytes>, bool)) { any() } fn is_ready(&self, _: &[u8], _: bool) -> bool { any() } fn
        awaits(_: &[u8], _: &mut dyn FnMut(&[u8], u64)) { any() } fn keep_changes(&mut self, _: bool) { any()
        } fn take_changes(&mut self, _: &mut dyn FnMut(Option<&[u8]>)) { any() } fn feeds(_: &[u8], _: &mut
        dyn FnMut(&[u8])) { any() }
    }
    literal! { StateSize: { keys, mortal } }
    members! { StopFlag: is_set(&Self) -> bool }
    fields! { Summary: unix_ms, version, digest, keys, sessions, catalog }
    members! {
        Supervisor: new(fn(&mut dyn FnMut()) -> Option<String>) -> Self, stopwatch(Self, fn() -> u64) -> Self
    }
    members! { [S: StateMachine] Task<S>: run(Self) -> Box<TaskDone<S>> }
    fields! { Usage: bytes, hits, misses, expired, evicted }
    implement! {
        [T] View, for (T,), where [Send + 'static] { fn read(&mut self, _: usize, _: &mut Vec<u8>) -> bool {
        any() } } fn retained_bytes(&self) -> u64 { any() } fn take_error(&mut self) -> Option<StateError> {
        any() }
    }
}

mod in_replica_redis {
    use super::*;
    use replica::redis::{
        Answer, Demand, Evictor, Kill, LongScript, MemoryLimit, Ran, Runner, ScriptDone, StateSize, StopFlag,
        Usage,
    };
    variants! { Answer: Appended, Shared(f0), Pieces(f0); _ }
    fields! { Demand: index, coming, is_settled, max_len }
    implement! {
        [T] Evictor, for (T,), where [] { fn take_reads(&mut self, _: &mut Vec<u32>) { any() } fn
        note_reads(&mut self, _: raft::LogIndex, _: &[u32]) { any() } fn take_work(&mut self) -> u64 { any() }
        fn growth(&self, _: &[u8]) -> u64 { any() } fn nominate(&mut self, _: Demand) -> Option<(Vec<u8>,
        u64)> { any() } }
    }
    literal! { Kill: { reply, error, effects } }
    members! {
        [S] LongScript<S>: stop_flag(&Self) -> StopFlag, command(&Self) -> &Bytes, run(Self, &mut dyn
        Runner<S>) -> Box<ScriptDone>
    }
    fields! { MemoryLimit: bytes, evicts }
    members! { MemoryLimit: new(u64, bool) -> Self, policy(&Self) -> &'static str }
    literal! { Ran: { effects, is_aborted, work } }
    implement! {
        [S] Runner<S>, for (S,), where [Send] { fn run(&mut self, _: &mut S, _: replica::Context, _:
        &redis::pubsub::Audience, _: &Bytes, _: &mut Vec<u8>) -> Ran { any() } } fn run_stateless(&mut self,
        _: &redis::pubsub::Audience, _: &Bytes) -> Option<Ran> { any() } fn needs_more_time(&self) -> bool {
        any() } fn kill(&self, _: &Bytes) -> Option<Kill> { any() }
    }
    literal! { StateSize: { keys, mortal } }
    members! { StopFlag: is_set(&Self) -> bool }
    fields! { Usage: bytes, hits, misses, expired, evicted }
}

mod in_replica_testing {
    use super::*;
    use replica::testing::{Tape, TapeRestorer, TapeView};
    members! { Tape: items(&Self) -> &[Vec<u8>], seed(&Self) -> u128 }
}

mod in_rng {
    use super::*;
    use rng::Rng;
    members! {
        Rng: new(u64) -> Self, stream(u64, u64) -> Self, next_u64(&mut Self) -> u64, below(&mut Self, u64) ->
        u64, chance(&mut Self, u64, u64) -> bool
    }
}

mod in_storage {
    use super::*;
    use storage::{
        Backup, BackupError, BackupMeta, BackupReader, BatchId, CheckSnapshot, ClusterId, DiskBatch,
        DiskError, DiskJob, DiskOp, DiskReply, DiskResult, EarlyLoad, ExportReader, FileName, Formation,
        FoundPromises, HistoryReader, Identity, LoadError, LoadSnapshot, LogWriter, Mend, OpenError, Opened,
        RaiseIdentity, ReadChunk, ReadPromises, Recovery, Refounding, Remains, RemoveFile, SaveSnapshot,
        Settings, Upkeep, WriteChunk, WritePromises, successor_id,
    };
    members! { [I1: replica::View] for (I1,), Backup: new(ClusterId, &raft::SnapshotPoint, I1) -> Self }
    variants! { BackupError: Foreign, Version(f0), CutShort, Damaged, State(f0); _ }
    fields! { BackupMeta: cluster, point, len, checksum }
    members! {
        [F: FnMut(&[u8]) -> Result<(), replica::RestoreError>] BackupReader<F>: new(F) -> Self, push(&mut
        Self, &[u8]) -> Result<(), BackupError>, finish(Self) -> Result<BackupMeta, BackupError>
    }
    members! {
        CheckSnapshot: new(&Identity, raft::SnapshotMeta) -> Self, take(Self) -> Result<(), LoadError>
    }
    literal! { DiskBatch: { id, ops } }
    variants! { DiskError: NotFound(f0), NoSpace(f0), Io(f0, f1), NotSynced(f0); _ }
    members! { DiskError: is_full(&Self) -> bool, of_sync(Self) -> Self }
    implement! {
        [T] DiskJob, for (T,), where [] { fn next(&mut self, _: Option<DiskResult>) -> Option<DiskOp> { any()
        } }
    }
    variants! {
        DiskOp: List, ReadAt { file, offset, len }, Create { file }, Recycle { from, to }, WriteAt { file,
        offset, data }, Zero { file, offset, len }, Truncate { file, len }, Sync { file }, Rename { from, to
        }, Remove { file }, SyncDirectory, SetAside { file, folder }; _
    }
    variants! { DiskReply: Done, Files(f0), Bytes(f0); _ }
    members! {
        [R: replica::Restorer] EarlyLoad<R>: new(R) -> Self, take(Self, &Identity, &raft::SnapshotMeta) ->
        Option<R::State>
    }
    members! {
        ExportReader: new() -> Self, push(&mut Self, &[u8], &mut dyn FnMut(&[u8])) -> Result<(), BackupError>,
        finish(Self) -> Result<(), BackupError>
    }
    variants! {
        FileName: Identity, Vote, Segment(f0), Spare(f0), Snapshot { index, term }, SpareSnapshot, Incoming {
        index, term }, Cut { segment, offset }, Temporary(f0), Promises, Damaged { cluster, disk }, Diverged {
        index }, Claimed { by }, Results; _
    }
    members! {
        FileName: snapshot(raft::LogId) -> Self, parse(&str) -> Option<Self>, is_verdict(Self) -> bool
    }
    members! {
        Formation: new(Settings, Identity, ClusterId, &raft::Recovered) -> Self, take(Self) ->
        Result<(Identity, LogWriter), DiskError>
    }
    members! {
        FoundPromises: open(&Self, &Identity) -> Vec<(raft::DiskId, raft::Promise)>, is_whole(&Self) -> bool
    }
    members! {
        HistoryReader: HEAD -> usize, new(Identity) -> Self, first_record(&Self, u64, &[u8]) -> Option<u64>,
        read(&mut Self, u64, &Bytes, u64) -> Vec<raft::Entry>, finish(Self) -> Vec<raft::Entry>
    }
    literal! { Identity: { node, disk, cluster, boots } }
    members! { Identity: from_bytes(&Bytes) -> Option<Self> }
    variants! {
        LoadError: Disk(f0), Corrupt { file, what }, Version { file, found }, Restore(f0), Unfinished,
        InDatabase; _
    }
    members! {
        [R: replica::Restorer] LoadSnapshot<R>: new(&Identity, raft::SnapshotMeta, FileName, R) -> Self,
        growing(&Identity, raft::SnapshotMeta, R) -> Self, go_on(&mut Self, u64), unread(&Self) -> u64,
        has_failed(&Self) -> bool, take(Self) -> Result<R::State, LoadError>, state(&Self) ->
        Option<&R::State>
    }
    members! {
        LogWriter: persist(&mut Self, &raft::Persist, Bytes) -> DiskBatch, done(&mut Self, BatchId),
        has_room(&Self, usize) -> bool, is_spare_pressing(&Self) -> bool, is_starved(&Self) -> bool,
        upkeep(&mut Self) -> Option<Upkeep>, upkeep_done(&mut Self, Upkeep) -> Option<DiskError>,
        idle_mark(&mut Self) -> Option<DiskBatch>, keep_track(&mut Self, raft::SnapshotId), pin(&mut Self,
        raft::SnapshotId), unpin(&mut Self, raft::SnapshotId), live_bytes(&Self) -> u64, segments(&Self) ->
        (usize, usize), makes_room(&Self) -> bool
    }
    members! { Mend: take(Self) -> Result<LogWriter, DiskError> }
    variants! {
        OpenError: Disk(f0), WrongNode { file, found, expected }, WrongDisk { file, found, expected },
        WrongCluster { file, found, expected }, Version { file, found }, IdentityLost, Unformed, VoteLost,
        SyncedRecordLost { file, offset, index, what }, SegmentShortened { file, found, expected }, Gap {
        file, offset, expected, found }, Malformed { file, offset, index, what }, SnapshotLost { file, found,
        expected }, Unfinished, State(f0); _
    }
    variants! { Opened: Unformed(f0), Formed { identity, recovered, mend, notes } }
    members! { RaiseIdentity: new() -> Self, take(Self) -> Result<(), DiskError> }
    members! { ReadChunk: new(&raft::SnapshotMeta, u64, u64) -> Self, take(Self) -> Result<Bytes, DiskError> }
    members! { ReadPromises: new() -> Self, take(Self) -> Result<FoundPromises, DiskError> }
    members! {
        Recovery: new(Settings) -> Self, inspecting() -> Self, take(Self) -> Result<Opened, OpenError>
    }
    members! {
        [V: replica::View] Refounding<V>: new(Settings, ClusterId, Remains<V>) -> Self, take(Self) ->
        Result<Identity, OpenError>
    }
    literal! { [V] Remains<V>: { term, last, stamp, view, peer_address, client_address } }
    members! { RemoveFile: new(FileName) -> Self, take(Self) -> Result<(), DiskError> }
    members! {
        [V: replica::View] SaveSnapshot<V>: new(&Identity, raft::SnapshotPoint, V) -> Self, take(Self) ->
        Result<raft::SnapshotMeta, DiskError>
    }
    literal! { Settings: { node, fresh_disk, segment_bytes, max_record_bytes } }
    members! { Upkeep: makes_spare(&Self) -> bool }
    members! { WriteChunk: new(raft::SnapshotId, u64, Bytes) -> Self, take(Self) -> Result<u64, DiskError> }
    members! {
        [I1: Iterator<Item = (raft::DiskId, raft::Promise)>] for (I1,), WritePromises: new(&Identity, I1, u64,
        bool) -> Self
    }
    members! { WritePromises: take(Self) -> Result<(), DiskError> }
    functions! { : successor_id(u128) -> ClusterId }
}

mod in_storage_testing {
    use super::*;
    use storage::testing::MemoryDisk;
    members! {
        MemoryDisk: perform(&mut Self, storage::DiskOp) -> storage::DiskResult, crash(&mut Self, &mut
        rng::Rng), lose_unsynced(&mut Self), write_batch(&mut Self, &storage::DiskBatch) -> Result<(),
        storage::DiskError>, names(&Self).last() -> Option<storage::FileName>, bytes(&Self, storage::FileName)
        -> Vec<u8>
    }
    members! { [J: storage::DiskJob] for (J,), MemoryDisk: finish::<J>(&mut Self, J) -> J }
    members! { [I1: FnOnce(&mut Vec<u8>)] for (I1,), MemoryDisk: spoil(&mut Self, storage::FileName, I1) }
}

mod in_time {
    use super::*;
    use time::{Micros, Millis, Now};
    literal! { Now: { mono, wall } }
    members! { Now: new(Micros, Millis) -> Self }
}

mod in_typed {
    use super::*;
    use typed::{
        Database, Model, OnDisk, Reader, Typed, TypedMachine, TypedRestorer, TypedView, decode,
        decode_checked, decode_reply, encode, encode_checked,
    };
    implement! {
        [MyCommand: serde::ser::Serialize + serde::de::DeserializeOwned + Send, MyQuery: serde::ser::Serialize
        + serde::de::DeserializeOwned, MyReply: serde::ser::Serialize + serde::de::DeserializeOwned] Database,
        for (MyCommand, MyQuery, MyReply), where [replica::Durable + Send + 'static] { type Command =
        MyCommand; type Query = MyQuery; type Reply = MyReply; fn apply(&mut self, _: replica::Context, _:
        Self::Command) -> Result<Self::Reply, replica::StateError> { any() } fn query(&self, _:
        replica::Context, _: Self::Query) -> Result<Self::Reply, replica::StateError> { any() } } const LEVEL:
        u64 = any(); fn level(_: &Self::Command) -> u64 { any() } fn next_deadline(&self) ->
        Option<time::Millis> { any() } fn expire(&mut self, _: replica::Context) -> Result<(),
        replica::StateError> { any() } fn digest(&self) -> u128 { any() } fn reader(&self) ->
        Result<Option<Reader<Self::Query, Self::Reply>>, replica::StateError> { any() } fn raised(&mut self,
        _: u64) -> Result<(), replica::StateError> { any() }
    }
    implement! {
        [MyCommand: serde::ser::Serialize + serde::de::DeserializeOwned + Send, MyQuery: serde::ser::Serialize
        + serde::de::DeserializeOwned, MyReply: serde::ser::Serialize + serde::de::DeserializeOwned] Model,
        for (MyCommand, MyQuery, MyReply), where [Default + Clone + serde::ser::Serialize +
        serde::de::DeserializeOwned + Send + 'static] { type Command = MyCommand; type Query = MyQuery; type
        Reply = MyReply; fn apply(&mut self, _: replica::Context, _: Self::Command) -> Self::Reply { any() }
        fn query(&self, _: replica::Context, _: Self::Query) -> Self::Reply { any() } } const LEVEL: u64 =
        any(); fn level(_: &Self::Command) -> u64 { any() } fn next_deadline(&self) -> Option<time::Millis> {
        any() } fn expire(&mut self, _: replica::Context) { any() } fn digest(&self) -> u128 { any() }
    }
    implement! {
        [MyCommand: serde::ser::Serialize + serde::de::DeserializeOwned, MyQuery: serde::ser::Serialize +
        serde::de::DeserializeOwned, MyReply: serde::ser::Serialize + serde::de::DeserializeOwned]
        TypedMachine, for (MyCommand, MyQuery, MyReply), where [replica::StateMachine] { type Command =
        MyCommand; type Query = MyQuery; type Reply = MyReply; } fn level(_: &Self::Command) -> u64 { any() }
    }
    functions! {
        [T: serde::de::DeserializeOwned]: decode::<T>(&[u8]) -> Result<T, String>,
        decode_reply::<T>(replica::Outcome) -> Result<T, clerk::CallError>
    }
    functions! {
        [T: serde::ser::Serialize + serde::de::DeserializeOwned]: decode_checked::<T>(&[u8]) -> Result<T,
        String>, encode_checked::<T>(&T) -> Result<Bytes, clerk::CallError>
    }
    functions! { [T: serde::ser::Serialize]: encode::<T>(&T, &mut Vec<u8>) -> Result<(), String> }
}

mod in_typed_calls {
    use super::*;
    use typed::calls::{Interface, UntilKnown, Watching};
    implement! {
        [MyCommand: serde::ser::Serialize + serde::de::DeserializeOwned, MyQuery: serde::ser::Serialize +
        serde::de::DeserializeOwned, MyReply: serde::ser::Serialize + serde::de::DeserializeOwned] Interface,
        for (MyCommand, MyQuery, MyReply), where ['static] { type Command = MyCommand; type Query = MyQuery;
        type Reply = MyReply; } fn level_of(_: &Self::Command) -> u64 { any() }
    }
    literal! { [C] UntilKnown<C>: (f0) }
    literal! { [C] Watching<C>: (f0) }
}
