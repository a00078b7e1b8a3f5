//! What was public in a release still is, and its values can still be written and matched. `.ci/old_paths.py`
//! writes this file from rustdoc's JSON of 0a5451e, 4e3138e, 7a7c1b6, 6a98960.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(unused, dropping_copy_types, elided_lifetimes_in_paths, clippy::all)]

#[macro_use]
mod released;

mod root {
    use quorate::bytes;
}

mod app {
    use super::released::{A, R, S, V};
    use quorate::app::{
        Answer, App, AppRestorer, AppState, AppView, Call, Command, Refusal, Timer, Words, pack_read,
        pack_write, packed,
    };
    trait_items! { App: COMMANDS, TIMER; }
    members! { AppState<A>: app }
    fields! { Call: at }
    members! { Call: new, now, len, is_empty, bytes, text, int }
    members! { Command<A>: write, read, with_summary, with_keys, from_level, heavy }
    members! { Refusal: as_str }
    members! { Timer<A>: new }
    members! { Words: unpack, get, len, is_empty, iter }
}

mod budget {
    use quorate::budget::{Allowance, CLIENTS, Pressure};
    fields! { Allowance: maxmemory, limit, pressure }
    members! { Allowance: needed, fitting_maxmemory, clients, request, measure }
    variants! { Pressure: Low, High, Critical }
}

mod client {
    use quorate::client::{Action, CallId, CallKind, Clerk, ClerkError, Config, Event, LinkId};
    variants! {
        Action: Connect { link, endpoint }, Send { link, bytes }, Close { link }, Done { call, result },
        WakeAt(f0); _
    }
    variants! { CallKind: Read, Write }
    members! { Clerk: new, step, close_session, session, name_of, calls, lacks_session }
    variants! { ClerkError: Command(f0), TimedOut, Undetermined, TooMany, NoEndpoint; _ }
    literal! {
        Config: { endpoints, seed, session, session_idle, call_timeout, connect_timeout, reply_timeout,
        backoff_min, backoff_max, max_calls, max_reply }
    }
    members! { Config: new }
    variants! { Event: Connected { link }, Received { link, bytes }, Disconnected { link }, Wake; _ }
}

mod codec_announcement {
    use quorate::codec::announcement::{Announcement, LINK_LEVEL};
    literal! { Announcement: { link_level, can_do, process, amendment } }
    members! { Announcement: SILENT, of_this_build, seal, read }
}

mod codec_forward {
    use quorate::codec::forward::{ANSWERED_HEADER, Answered, FORWARDED_HEADER, Forwarded, payload};
    literal! { Answered: { id, outcome } }
    members! { Answered: packed_len, pack, unpack }
    literal! { Forwarded: { id, connection, epoch, budget, request } }
    members! { Forwarded: packed_len, pack, unpack }
}

mod codec_frame {
    use quorate::codec::frame::{Decoder, FRAME_HEADER, Frame, FrameError};
    members! { Decoder: new, space, advance, push, next_frame, unfinished }
    literal! { Frame: (f0) }
    members! { Frame: wire_len }
    variants! { FrameError: TooLong(f0), Checksum, Malformed(f0), Version(f0), EntryKind(f0); _ }
}

mod codec_input {
    use quorate::codec::input::Input;
    members! {
        Input: new, space, push, give, advance, filled, take, skip, lend, give_back, release, capacity
    }
}

mod codec_peer {
    use quorate::codec::peer::{Facts, MAX_HEADER, MAX_TEXT, PEER_VERSION, PeerMessage, Severity};
    literal! { Facts: { node, disk, cluster, boots, last, founders, complete } }
    members! { PeerMessage: open, level }
    variants! {
        PeerMessage: Hello(f0), Welcome(f0), Refuse { text, severity }, Formed { cluster }, Raft(f0), Forward
        { term, requests }, ForwardReply(f0), Digest { index, digest }, Promised { disk, promise }, Ping(f0),
        Pong(f0), Stamped { at, stamp }, Subscribers(f0), Submit { term, process, requests }, Seeking,
        Sighting { has_leader }, Reads(f0), Vitals(f0), Paused(f0); _
    }
    variants! { Severity: Retry, Stranger(f0), Identity, Replaced(f0), Proof; _ }
}

mod codec_resp {
    use quorate::codec::resp::{
        ProtocolError, ReplyError, ReplyParser, RequestLimits, RequestParser, Value, downgrade,
        is_whole_reply, parse_integer, reply_length, split_inline,
    };
    variants! {
        ProtocolError: MultibulkLength, BulkLength, ExpectedDollar(f0), TooBigInline, TooBigMultibulkCount,
        TooBigBulkCount, UnbalancedQuotes, TooBigRequest; _
    }
    variants! { ReplyError: Kind(f0), Malformed, TooLong, TooDeep; _ }
    members! { ReplyParser: new, needed, next_reply }
    literal! { RequestLimits: { line, arguments, bytes } }
    members! { RequestParser: new, parse, is_midway, is_in_array, needed }
    members! { Value: text, error_code, parse }
    variants! {
        Value: Null, Simple(f0), Error(f0), Integer(f0), Bulk(f0), Array(f0), Map(f0), Set(f0), Push(f0),
        Boolean(f0), Double(f0), BigNumber(f0), Verbatim(f0, f1); _
    }
}

mod codec_resp_write {
    use quorate::codec::resp::write::{
        array, boolean, bulk, double, error, error_bytes, integer, map, null, push, request, set, simple,
        text, value, verbatim,
    };
}

mod command {
    use quorate::command::{
        Call, CommandError, CommandInfo, Group, KeyAccess, KeyPositions, KeySpec, MAX_KEY, MAX_KEYS,
        MAX_VALUE, Pack,
    };
    variants! { Call: Write(f0), Read(f0) }
    members! { CommandError: unknown, reply }
    variants! {
        CommandError: Unknown(f0), Arity(f0), Syntax, NotInteger, DecrementOverflow, Offset, BitOffset, Bit,
        BitSought, NotFloat, LcsForms, NotInt32, Database, SameKey, Cursor, KeyTooLong, TooManyKeys,
        ValueTooLong, ExpireTime(f0), UnsupportedOption(f0), UnknownArgument(f0), Text(f0), Empty, TooNew(f0),
        Quoting(f0), Limit(f0); _
    }
    fields! { CommandInfo: name, arity, flags, keys, group, summary, since, complexity }
    members! {
        CommandInfo: write, read, with_keys, with_key_specs, with_summary, with_arguments, from_level, level,
        takes, find
    }
    members! { Group: name }
    variants! {
        Group: Bitmap, Generic, Server, String, Module, Cluster, Connection, Pubsub, Scripting, Transactions,
        Hash, List, Set, SortedSet, Stream, HyperLogLog, Geo; _
    }
    members! {
        KeyAccess: RO, RO_ACCESS, RW_UPDATE, RW_INSERT, RW_DELETE, RW_ACCESS_UPDATE, RW_ACCESS_DELETE,
        OW_UPDATE, OW_INSERT, RM_DELETE
    }
    literal! { KeyPositions: { first, last, step, are_counted } }
    members! { KeyPositions: NONE, ALL, among }
    members! { KeySpec: new, at, after }
}

mod gateway {
    use quorate::gateway::{
        Access, Action, Actions, ClientMemory, CommandStats, Commands, Connection, Context, Deadlines,
        Encoding, Event, Health, Look, Notice, Options, Order, Process, Push, Service, Settings, SlowCommand,
        SlowLog, Totals, UserFile, UserFileError, Victims, parse_size,
    };
    members! { Access: set_file, generation, is_open, has_users, refused, catalog, users_of }
    variants! {
        Action: Request { id, epoch, request }, ListClients, TakeSnapshot, Close, Order { id, order }, Listen
        { topic, listens }, Audit { line, is_routine }, Observe(f0), Tell { to, notice }; _
    }
    members! { Actions: new, pop, is_empty }
    members! { ClientMemory: new, limit, set_limit, used, count, forget, may_be_exceeded }
    members! { CommandStats: new, totals, sample, sums }
    members! { Commands: KEY_VALUE, new, len, is_empty, iter, find, has_old_encoding }
    members! {
        Connection: new, with_deadlines, lend, give_back, space, advance, step, output, written, take_output,
        wants_input, wake_at, describe, commands_answered, deliver, serving, set_idle_timeout,
        reserve_for_admins, is_logged_in, is_waiting, memory, input_bytes, may_read_ahead, write_in_pieces,
        has_read_garbage, set_local_address, serve_as_sentinel
    }
    literal! { Context: { node, process } }
    literal! { Deadlines: { first_command, stalled_command, idle } }
    members! { Encoding: run }
    variants! {
        Event: Input, InputEnded, Reply { number, outcome }, Clients(f0), Wake, Kill, Invalidate(f0),
        Notice(f0), Missing(f0), Unblock { is_error }; _
    }
    fields! { Health: refusal, warnings, heard }
    members! { Health: REASONS, of }
    members! { Options: within, is_standalone, get, set }
    variants! {
        Order: Kill(f0), LoadUsers, RandomDigits(f0), Configure(f0), OpenBackup, ReadBackup { id, offset,
        count }, CloseBackup(f0), Unblock { connection, is_error }, Find(f0), OpenDump { has_keys }, ReadDump,
        Stop, Encode(f0); _
    }
    fields! {
        Process: pid, started, port, clients, connections_received, memory, log_syncs, log_sync_us,
        log_sync_max_us, slow_log, command_stats, commit, version, can_do, loading, disk_full, settings,
        access, takes_orders, delivers, topics, topic_bytes, slow_subscribers, usage, memory_peak,
        cpu_user_us, cpu_system_us, bytes_in, bytes_out, connections_refused, stranded, blocked_clients,
        io_uring, direct_io, relays, os, busy_us, client_bytes, evicted_clients, session_bytes, reports,
        starting_until, cut_off, draining, system_memory, discards
    }
    members! {
        Process: switch_master, follow_store, set_options, set_allowance, shard_table, shard_refusal,
        asked_master_names
    }
    members! { Push: new }
    trait_items! { Service: commands; Machine }
    literal! {
        Settings: { max_value, max_key, max_command, max_pipeline, max_joined, output_soft_limit,
        output_hard_limit, redirect }
    }
    members! { SlowCommand: new, of }
    members! { SlowLog: MAX, THRESHOLD, add, set_max_len, time_clients, note_work }
    fields! { Totals: calls, micros, failed, rejected, within }
    members! { Totals: BOUNDS }
    members! { UserFile: parse }
    members! { Victims: reply }
}

mod kv {
    use quorate::kv::{
        COMMANDS, Call, CommandError, CommandInfo, Group, Item, KeyPositions, KeyScanner, KeyType,
        KvRestorer, KvStore, KvView, MAX_BULK_LEN, MAX_ELEMENT_BYTES, MAX_ELEMENTS, MAX_KEY, MAX_KEYS,
        MAX_LISTED_KEYS, MAX_PIPELINE, MAX_REPLY, MAX_SCAN_KEYS, MAX_VALUE, Pack, Scanner, StoredConsumer,
        StoredElement, StoredGroup, StoredKey, StoredStream, StreamEntry, StreamId, may_join, parse,
        parse_in, pipeline, transaction, unanswered, versions, watch, words,
    };
    variants! { Call: Write(f0), Read(f0) }
    members! { CommandError: unknown, reply }
    variants! {
        CommandError: Unknown(f0), Arity(f0), Syntax, NotInteger, DecrementOverflow, Offset, BitOffset, Bit,
        BitSought, NotFloat, LcsForms, NotInt32, Database, SameKey, Cursor, KeyTooLong, TooManyKeys,
        ValueTooLong, ExpireTime(f0), UnsupportedOption(f0), Text(f0), Empty, UnknownArgument(f0), TooNew(f0),
        Quoting(f0); _
    }
    fields! { CommandInfo: name, arity, flags, keys, group, summary, since, complexity }
    members! {
        CommandInfo: find, takes, write, read, with_keys, with_summary, from_level, level, with_key_specs,
        with_arguments
    }
    members! { Group: name }
    variants! {
        Group: Bitmap, Generic, Server, String, Module, Cluster, Connection, Pubsub, Scripting, Transactions,
        Hash, List, Set, SortedSet, Stream, HyperLogLog, Geo; _
    }
    literal! { Item: { key, value, expires_at } }
    members! { Item: counted }
    literal! { KeyPositions: { first, last, step, are_counted } }
    members! { KeyPositions: NONE, ALL, among }
    variants! { KeyType: String, List, Set, SortedSet, Hash, Stream; _ }
    members! { KvStore: len, is_empty, items, libraries, stored_keys, flushes, newest, shard_table }
    members! { StoredConsumer: name, seen_at, pending }
    members! { StoredElement: name, value, score, expires_at }
    members! { StoredGroup: name, last_id, entries_read, consumers }
    members! { StoredKey: database, name, expires_at, key_type, string, stream, elements }
    members! { StoredStream: last_id, max_deleted_id, entries_added, entries, groups }
    members! { StreamEntry: id, fields }
    literal! { StreamId: { ms, seq } }
}

mod node {
    use super::released::{A, R, S, V};
    use quorate::node::{
        Action, Actions, Addresses, Config, Counters, Event, Fault, Garbage, Job, LinkId, Node, Note, Pace,
        Phase, Reports, RequestId, Roster, Status, Vitals,
    };
    variants! {
        Action<S>: Log(f0), Job(f0), Dial { peer, address }, Send { link, frame }, CloseLink { link }, Reply {
        request, outcome }, WakeAt(f0), Discard(f0), Note(f0), Stopped, Halt(f0), Warn(f0), Deliver { to,
        delivery }, Dismiss { connection }, RunScript(f0), Invalidate { connection, keys }, RunTask(f0); _
    }
    members! { Actions<S>: new, push, drain, iter, is_empty, with_warnings }
    literal! { Addresses: { peer, client } }
    literal! {
        Config: { raft, founders, fresh_disk, request_timeout, forward, segment_bytes, snapshot_log_bytes,
        snapshot_growth_percent, max_sessions, session_window, session_reply_bytes, session_ttl_ms, step_work
        }
    }
    members! { Config: new, max_frame_bytes }
    fields! {
        Counters: log_batches, log_entries, log_bytes, applied, malformed_frames, frames_in, frames_out,
        snapshots_saved, snapshots_installed, elections_won, forwarded, undetermined, snapshots_failed,
        resent, stalls
    }
    variants! {
        Event<S>: DiskDone { batch, result }, JobDone(f0), LinkOpened { link, dialled }, DialFailed { peer },
        LinkFrame { link, frame }, LinkProgress { link }, LinkClosed { link, error }, Request { id, epoch,
        deadline, request }, ConnectionClosed { connection }, TakeSnapshot, Stop, Wake, DiskRoom(f0),
        DiskFree(f0), Listen { connection, topic, listens }, ScriptDone(f0), Observe { connection, interest },
        Announce(f0), Vitals(f0), TaskDone(f0), Drain; _
    }
    members! { Fault: DIRECTORY, DISK, FENCED, BROKEN, exit_code, OUTDATED }
    variants! { Fault: Raft(f0), Disk(f0), Directory(f0), Fenced(f0), Diverged { index }; _ }
    members! { Garbage<S>: drop_some }
    variants! { Garbage<S>: State(f0), Entries(f0), Leftovers(f0); _ }
    members! { Job<S>: name, pace, keep_pace, is_needed_to_start }
    members! {
        Node<S>: new, leads, is_snapshot_pressing, is_spare_pressing, replica, status, has_requests,
        awaits_catalog, audience, version, can_do, measure_log_by_restart, set_thrifty, run_scripts,
        is_recovering, is_disk_full, backup, keep_segments, is_stranded, blocked_clients, is_congested,
        reports, reply_in_pieces, leader, is_cut_off, can_serve, gather_writes, is_handing_over,
        limit_tracked_keys, set_allowance, defer_heavy_work, step
    }
    literal! { Note: (f0) }
    variants! { Pace: Short, Ahead, Long, Leisure; _ }
    members! { Phase: name }
    variants! { Phase: Recovering, Forming, Running, Stopping, Halted; _ }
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
        lacks_memory, busy_with
    }
}

mod pubsub {
    use quorate::pubsub::{Audience, Delivery, Interest, MAX_NAME, MAX_TOPIC_BYTES, Message, Scope, Topic};
    members! { Audience: is_empty, subscribers, topics, names, reached_by }
    fields! { Delivery: index, topic, message }
    members! { Delivery: new }
    variants! { Interest: Leaving(f0), Track { prefixes, skips_own }, Read(f0), Untrack, Unread(f0); _ }
    literal! { Message: { channel, payload } }
    variants! { Scope: Channel, Pattern, Shard }
    literal! { Topic: { scope, name } }
    members! { Topic: new }
}

mod raft {
    use quorate::raft::{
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
        HandingOver { to, trouble }, CheckSnapshot { refused_by, snapshot }, Yielding { to }; _
    }
    members! { Actions: new, push, drain, iter, is_empty, len }
    literal! { Change: { steps, auto_leave, force } }
    members! { Change: one, all, leave, apply }
    variants! {
        ChangeRefused: UnderWay { index }, TooEarly, NoChange, NotMember(f0), AlreadyMember(f0),
        AlreadyVoter(f0), NotVoter(f0), Invalid(f0), NotCaughtUp { node, matched, last, bytes },
        Unreachable(f0), CouldNotCommit { reachable, needed }; _
    }
    fields! { ClockCorrection: by_ms, after }
    members! { ClockCorrection: trouble }
    literal! {
        Config: { id, seed, election_timeout, heartbeat_interval, commit_delay, pre_vote, check_quorum,
        max_entry_bytes, max_append_bytes, max_inflight_appends, max_inflight_bytes, max_uncommitted_bytes,
        max_pending_reads, snapshot_chunk_bytes, max_inflight_chunks, lease, max_promotion_lag_bytes,
        trailing_bytes }
    }
    members! { Config: new, validate }
    literal! { ConfigError: (f0) }
    literal! { Configuration: { members, voters, outgoing, learners_next, auto_leave } }
    members! { Configuration: of_voters, names, is_voter, role, is_joint, to_cbor, from_cbor, validate }
    variants! {
        ConfigurationError: Malformed, Unordered, Stranger(f0), NoVoters, TooManyMembers, LongAddress(f0),
        SameDisk(f0); _
    }
    members! { Discarded: drop_some }
    literal! { DiskId: (f0) }
    variants! { DiskTrouble: Hangs, Full; _ }
    members! { Entries: empty, last_id, packed_len, pack, unpack }
    literal! { Entry: { id, kind, stamp, data } }
    members! { Entry: packed_len }
    variants! { EntryKind: NoOp, Command, Configuration, Version, Clock; _ }
    variants! {
        Event: Receive { from, message }, Propose { proposal, data }, Reconfigure { proposal, change },
        Transfer { transfer, to }, Read { read }, Persisted { id }, Snapshotted { snapshot },
        SnapshotChunkWritten { snapshot, written }, SnapshotInstalled { snapshot }, SnapshotFailed { snapshot
        }, Unreachable { peer }, Contact { peer }, Wake, Raise { proposal, version }, SnapshotLost { snapshot
        }, SnapshotUnreadable { snapshot }, Restarted { peer }, DiskRoom(f0); _
    }
    variants! {
        Fault: CommittedConflict { leader, ours, theirs }, MatchBeyondLog { peer, matched, last },
        CommitBeyondLog { leader, commit, last }, Contract(f0), Invariant(f0), TermUsedTwice { leader, at },
        Outdated { version }; _
    }
    literal! { HardState: { term, vote } }
    literal! { LogId: { term, index } }
    members! { LogId: ZERO, new }
    literal! { Member: { disk, peer_address, client_address } }
    variants! {
        MemberChange: AddLearner { id, member }, Promote(f0), Demote(f0), Remove(f0), Readdress { id,
        peer_address, client_address }; _
    }
    members! { Message: term, is_reply, to_bytes, from_bytes }
    variants! {
        Message: PreVote { term, last }, PreVoteReply { term, granted }, Vote { term, last, transfer },
        VoteReply { term, granted, wall }, Append { term, previous, entries, commit }, AppendAccepted { term,
        matched }, AppendRejected { term, probed, hint }, Heartbeat { term, round, commit }, HeartbeatReply {
        term, round, wall }, TimeoutNow { term }, ReadIndex { term, query }, ReadIndexReply { term, query,
        index }, SnapshotChunk { term, snapshot, offset, data }, SnapshotReply { term, snapshot, progress },
        VoteGranted { term, wall, time, age }, TimedHeartbeat { term, round, commit, time, read }, Lease {
        term, round, length }, LeaseGranted { term, round }, TimedReadIndexReply { term, query, index, time };
        _
    }
    literal! { NodeId: (f0) }
    literal! { Persist: { id, vote, snapshot, entries, commit } }
    fields! { Promise: term, vote, held }
    literal! { QueryId: { life, number } }
    members! {
        Raft: is_removed, acquaintances, transferring, new, step, snapshot_point, configuration, disk,
        configurations, entries, unwritten_bytes, status, matched, reading, check_invariants, promise,
        set_thrifty, start, needs_snapshot, limit_machine, raised, set_priorities, priority
    }
    literal! { Recovered: { disk, vote, snapshot, entries, commit, life } }
    members! { Recovered: formed, formed_at }
    variants! {
        Refusal: NotLeader(f0), UncommittedFull, TooLarge, ReadsFull, Transferring(f0), Change(f0), Halted; _
    }
    members! { Role: name }
    variants! { Role: Follower, PreCandidate, Candidate, Leader; _ }
    literal! { RoleChange: { role, term, leader } }
    literal! { SnapshotId: { last, checksum } }
    literal! { SnapshotMeta: { id, len, stamp, configuration } }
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
        TimedOut(f0), Halted; _
    }
    variants! { UnpackError: Truncated, Kind(f0), Index; _ }
    fields! { Version: cluster, machine }
    members! { Version: FIRST, MAX_MACHINE, new, covers, common }
}

mod raft_testing {
    use quorate::raft::testing::{
        Cluster, Disk, Flight, One, append, configuration, entries, fuzz_messages, member, sent,
    };
    fields! { Cluster: now, flights, cut, held }
    members! {
        Cluster: of, join, start, crash, raft, leader, committed, deliver, isolate, wake, flush,
        take_snapshot, fault, step, check_log_matching, settle, run_for
    }
    members! { Disk: new, recover, write, holds }
    literal! { Flight: { from, to, message } }
    fields! { One: raft, now }
    members! { One: follower_of, leader_of, of, with, role, step, receive, sync, pass, lead }
}

mod replica {
    use super::released::{A, R, S, V};
    use quorate::replica::{
        Action, Actions, Amended, Amendment, Answer, Catalog, Config, Context, Demand, Event, Evictor,
        FromView, Garbage, Kill, LongScript, MAX_NONCE, MAX_REQUEST, MemoryLimit, Outcome, RaiseRefused, Ran,
        Refused, Replay, Replica, ReplicaRestorer, ReplicaView, Request, RestoreError, Restored, Restorer,
        Runner, Saves, ScriptDone, SessionError, SessionId, Signed, StateMachine, StateSize, StopFlag,
        Summary, Tag, Task, TaskDone, Usage, View, Whole, Wrapped, request_of,
    };
    variants! {
        Action<S>: Persist(f0), Send { to, message }, Reply { tag, outcome }, SaveSnapshot { point, view },
        SendSnapshotChunk { to, term, snapshot, offset, len }, WriteSnapshotChunk { snapshot, offset, data },
        InstallSnapshot { snapshot, restorer }, DropSnapshot { snapshot }, RoleChanged(f0),
        ConfigurationChanged, Discard(f0), WakeAt(f0), Halt(f0), CheckSnapshot { refused_by, snapshot },
        ClockCorrected(f0), HandingOver { to, trouble }, LongReply { tag, view }, RunScript(f0), Yielding { to
        }, RunTask(f0); _
    }
    members! { Actions<S>: new, push, drain, iter, is_empty }
    members! { Amended: decode }
    variants! { Amended: Done, Conflict, Refused; _ }
    members! { Amendment: set, into_request }
    variants! { Answer: Appended, Shared(f0), Pieces(f0); _ }
    members! {
        Catalog: SINCE, MAX_BYTES, MAXMEMORY, MAXMEMORY_POLICY, KEYSPACE_EVENTS, changed, iter, get,
        memory_limit, priorities
    }
    literal! {
        Config: { raft, snapshot_log_bytes, snapshot_growth_percent, max_sessions, session_window,
        session_reply_bytes, session_ttl_ms, max_pending, read_reply_bytes, step_work }
    }
    members! { Config: new, validate }
    literal! { Context: { index, unix_ms, now_ms } }
    members! { Context: at }
    fields! { Demand: index, coming, is_settled, max_len }
    variants! {
        Event<S>: Receive { from, message }, Persisted { id }, Request { tag, client, deadline, request },
        SnapshotSaved { snapshot }, SnapshotNotSaved, SnapshotInstalled { snapshot, restored }, SnapshotFailed
        { snapshot }, SnapshotChunkWritten { snapshot, written }, Unreachable { peer }, Contact { peer },
        TakeSnapshot, DiskRoom(f0), Stop, Wake, SnapshotLost { snapshot }, SnapshotUnreadable { snapshot },
        Restarted { peer }, ScriptDone(f0), Unblock { tag }, TaskDone(f0); _
    }
    trait_items! { Evictor: take_reads, note_reads, take_work, growth, nominate; }
    trait_items! { FromView: from_view; }
    literal! { Kill: { reply, error, effects } }
    members! { LongScript<S>: stop_flag, run, command }
    fields! { MemoryLimit: bytes, evicts }
    members! { MemoryLimit: new, policy }
    variants! {
        Outcome: Reply(f0), SessionOpened(f0), SessionClosed, Reconfigured(f0), Transferred, Session(f0),
        Refused(f0), Undetermined, Raised(f0), Applied(f0), Piece(f0), ReadIndex(f0); _
    }
    variants! { RaiseRefused: Newest(f0), Outdated(f0, f1), Absent(f0); _ }
    literal! { Ran: { effects, is_aborted, work } }
    variants! {
        Refused: NotLeader(f0), NoLeader, Busy, TooLarge, DiskFull, AfterRefusal, Stopping, TimedOut,
        Transferring, Change(f0), Transfer(f0), Raise(f0), NotRaised, TooManyBlocked; _
    }
    members! { Replay<S>: new, apply, applied, stamp, state, sessions, view, version, digest, unix_ms }
    members! {
        Replica<S>: new, saves, is_snapshot_pressing, raft, status, state, context, load, run_scripts,
        ticks_in_vain, measure_log_by_restart, set_free_disk_bytes, set_thrifty, catalog, digest, usage,
        applied, version, reply_in_pieces, session_bytes, defer_heavy_work, is_state_lent, step, NEWEST
    }
    members! { ReplicaRestorer<S>: new }
    members! { ReplicaView<S>: version }
    variants! {
        Request: Write(f0), Once { session, seq, ack, command }, OpenSession { nonce }, CloseSession { session
        }, Read(f0), ReadLocal(f0), Reconfigure(f0), Transfer(f0), Raise(f0), Amend(f0), Barrier, ReadIndex,
        Signed(f0), Wrapped(f0), NextPiece, DropPieces, Block { command, is_query, waited }, Unblock, Part {
        offset, len, bytes }; _
    }
    variants! { RestoreError: Length, Version(f0), Malformed(f0); _ }
    fields! { Restored<S>: state }
    members! { Restored<S>: applied, summary, version }
    trait_items! { Restorer: push, finish; State }
    trait_items! { Runner<S>: run, run_stateless, needs_more_time, kill; }
    literal! { Saves: { under_way, last_failed } }
    variants! { SessionError: Expired, Stale, BeyondWindow, RepliesFull, TooMany, ReplyDropped; _ }
    trait_items! {
        StateMachine: empty, apply, next_deadline, expire, query, work, view, restorer, digest, take_garbage,
        size, LEVEL, LOG_TIME, correct_unix_time, prolongs, raised, understands, words, query_or_share, usage,
        limit_memory, cluster_raised, is_script, fork_state, keep_published, take_published, apply_in_pieces,
        query_in_pieces, evictor, keep_invalidated, take_invalidated, is_ready, awaits, keep_changes,
        take_changes, feeds; View, Restorer
    }
    literal! { StateSize: { keys, mortal } }
    members! { StopFlag: is_set }
    fields! { Summary: unix_ms, version, digest, keys, sessions, catalog }
    members! { Task<S>: run }
    fields! { Usage: bytes, hits, misses, expired, evicted }
    trait_items! { View: read, retained_bytes; }
}

mod replica_testing {
    use quorate::replica::testing::{Tape, TapeRestorer, TapeView};
    members! { Tape: items, seed }
}

mod rng {
    use quorate::rng::Rng;
    members! { Rng: new, stream, next_u64, below, chance }
}

mod script {
    use quorate::script::{
        Abort, Engine, Function, Host, Interpreter, MAX_EFFECTS, MAX_TEXT, Script, check_library,
        library_name, sha1hex,
    };
    variants! { Abort: Time, Memory, Size, Work, Limit; _ }
    fields! { Function: name, description, flags }
    members! { Function: FLAGS }
    trait_items! { Host: call, may_call, call_for_resp2; }
    trait_items! { Interpreter: begin, spent, check_time, compile, run, load, call; }
    fields! { Script: sha, body }
    members! { Script: name, new }
}

mod shard {
    use quorate::shard::{
        Courier, Epoch, Errand, Group, GroupId, Letter, MAX_GROUPS, Member, Move, Mover, Moves, Order, Plan,
        Sizes, Slots, Survey, Table, keys_of, slot_of,
    };
    members! { Courier: report, letters, answered }
    variants! { Errand: Call(f0), Letter(f0) }
    fields! { Group: cluster, generation, index, leader, term, members }
    members! { Group: led_by, addresses, version }
    fields! { Letter: to, address }
    members! { Letter: words, call }
    fields! { Member: address, is_up }
    fields! { Move: slots, to, epoch }
    members! { Mover: new, wake_at, stall, step, answered }
    fields! { Moves: plan, outgoing, sent_bytes, pause_ms }
    members! { Moves: remaining, are_open }
    members! { Order: to, encode, call }
    literal! { Slots: (f0, f1) }
    members! { Slots: ALL, is_valid, iter, within }
    members! {
        Survey: balance, drain, enter, tables, rows, missing, check, add, remove, freeze, orphans, repair
    }
    fields! { Table: id, own, moves, retiring, is_removed, groups, unreached }
    members! {
        Table: leaving, serves, stuck, setup, replan, new, decode, ranges, held, slots_of, holder, is_frozen,
        is_of, warnings
    }
}

mod sim {
    use quorate::sim::{
        Plan, Report, Requests, Shrunk, Violation, Workload, check_disk, check_machine, hunt, lines,
        requests, run, run_recorded, shrink,
    };
    literal! { Plan: { seed, profile, nodes, faults_end, end, quirks, faults, errands, clients } }
    members! { Plan: draw, of_choices, settings, set_back }
    literal! {
        Report: { seed, violation, stuck, hash, events, simulated, operations, tally, trace, forgotten }
    }
    literal! { Shrunk: { plan, report, tried } }
    literal! { Violation: { seed, at, node, what } }
    members! { Violation: checker }
    trait_items! {
        Workload: model, next, on_a_connection, travel, reply, replied, complete, judge; Machine, Model
    }
}

mod sim_check {
    use quorate::sim::check::Model;
    trait_items! {
        Model: step, request, is_read, admits, parts, overwrites, commands, kept_bytes, LOG_TIME,
        correct_unix_time, pass, turns, is_logged_read; Op, Reply
    }
}

mod sim_conformance {
    use quorate::sim::conformance::{check_disk, check_machine, hunt, lines, requests};
}

mod sim_trace {
    use quorate::sim::trace::{render_html, timeline};
}

mod storage {
    use super::released::{A, R, S, V};
    use quorate::storage::{
        Backup, BackupError, BackupMeta, BackupReader, BatchId, CheckSnapshot, ClusterId, DiskBatch,
        DiskError, DiskJob, DiskOp, DiskReply, DiskResult, EarlyLoad, FileName, Formation, FoundPromises,
        HistoryReader, Identity, LoadError, LoadSnapshot, LogWriter, Mend, OpenError, Opened, RaiseIdentity,
        ReadChunk, ReadPromises, Recovery, Refounding, Remains, RemoveFile, SaveSnapshot, Settings, Upkeep,
        WriteChunk, WritePromises,
    };
    variants! { BackupError: Foreign, Version(f0), CutShort, Damaged, State(f0); _ }
    fields! { BackupMeta: cluster, point, len, checksum }
    members! { CheckSnapshot: new, take }
    literal! { DiskBatch: { id, ops } }
    members! { DiskError: is_full, of_sync }
    variants! { DiskError: NotFound(f0), NoSpace(f0), Io(f0, f1), NotSynced(f0); _ }
    trait_items! { DiskJob: next; }
    variants! {
        DiskOp: List, ReadAt { file, offset, len }, Create { file }, Recycle { from, to }, WriteAt { file,
        offset, data }, Zero { file, offset, len }, Truncate { file, len }, Sync { file }, Rename { from, to
        }, Remove { file }, SyncDirectory; _
    }
    variants! { DiskReply: Done, Files(f0), Bytes(f0); _ }
    members! { EarlyLoad<R>: new, take }
    members! { FileName: snapshot, parse }
    variants! {
        FileName: Identity, Vote, Segment(f0), Spare(f0), Snapshot { index, term }, SpareSnapshot, Incoming {
        index, term }, Cut { segment, offset }, Temporary(f0), Promises; _
    }
    members! { Formation: new, take }
    members! { FoundPromises: open, is_whole }
    members! { HistoryReader: HEAD, new, first_record, read, finish }
    literal! { Identity: { node, disk, cluster, boots } }
    members! { Identity: from_bytes }
    variants! {
        LoadError: Disk(f0), Corrupt { file, what }, Version { file, found }, Restore(f0), Unfinished; _
    }
    members! { LoadSnapshot<R>: new, growing, go_on, unread, has_failed, take, state }
    members! {
        LogWriter: persist, done, has_room, is_spare_pressing, is_starved, upkeep, upkeep_done, idle_mark,
        keep_track, pin, unpin, live_bytes, segments, makes_room
    }
    members! { Mend: take }
    variants! {
        OpenError: Disk(f0), WrongNode { file, found, expected }, WrongDisk { file, found, expected },
        WrongCluster { file, found, expected }, Version { file, found }, IdentityLost, Unformed, VoteLost,
        SyncedRecordLost { file, offset, index, what }, SegmentShortened { file, found, expected }, Gap {
        file, offset, expected, found }, Malformed { file, offset, index, what }, SnapshotLost { file, found,
        expected }, Unfinished; _
    }
    variants! { Opened: Unformed(f0), Formed { identity, recovered, mend, notes } }
    members! { RaiseIdentity: new, take }
    members! { ReadChunk: new, take }
    members! { ReadPromises: new, take }
    members! { Recovery: new, inspecting, take }
    members! { Refounding<V>: new, take }
    literal! { Remains<V>: { term, last, stamp, view, peer_address, client_address } }
    members! { RemoveFile: new, take }
    members! { SaveSnapshot<V>: new, take }
    literal! { Settings: { node, fresh_disk, segment_bytes, max_record_bytes } }
    members! { Upkeep: makes_spare }
    members! { WriteChunk: new, take }
    members! { WritePromises: take }
}

mod storage_fuzz {
    use quorate::storage::fuzz::{load_arbitrary, recover_arbitrary};
}

mod storage_survey {
    use quorate::storage::survey::{Part, RecordPart, Survey, raise_version};
    literal! { Part: { file, offset, len } }
    members! { Part: touches }
    literal! { RecordPart: { part, index, proven } }
    members! { RecordPart: lengths }
    literal! { Survey: { identity, vote, vote_proven, segments, records, snapshot } }
    members! { Survey: proven }
}

mod storage_testing {
    use quorate::storage::testing::MemoryDisk;
    members! { MemoryDisk: perform, crash, lose_unsynced, write_batch, names, bytes }
}

mod time {
    use quorate::time::{Micros, Millis, Now};
    literal! { Now: { mono, wall } }
    members! { Now: new }
}
