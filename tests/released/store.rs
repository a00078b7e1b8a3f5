//! What was public in a release still is, and can be called, written, matched and implemented as it could then.
//! `.ci/old_paths.py` writes this file from rustdoc's JSON of each release up to 4abdc01.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.

use super::*;

mod in_app {
    use super::*;
    use app::{
        Answer, App, AppRestorer, AppState, AppView, Call, Command, Refusal, Timer, Words, pack_read,
        pack_write, packed,
    };
    implement! {
        [T] App, for (T,), where [Default + Clone + serde::ser::Serialize + serde::de::DeserializeOwned + Send
        + 'static] { const COMMANDS: &'static [Command<Self>] = any(); } const TIMER: Option<Timer<Self>> =
        any();
    }
    members! { [A: App] AppState<A>: app(&Self) -> &A }
    fields! { ['a] Call<'a>: at }
    members! {
        ['a] Call<'a>: new(replica::Context, Words<'a>) -> Self, now(&Self) -> time::Millis, len(&Self) ->
        usize, is_empty(&Self) -> bool, bytes(&Self, usize) -> Result<&'a [u8], Refusal>, text(&Self, usize)
        -> Result<&'a str, Refusal>, int(&Self, usize) -> Result<i64, Refusal>
    }
    members! {
        ['a, T: serde::de::DeserializeOwned] for (T,), Call<'a>: unpack::<T>(&Self, usize) -> Result<T,
        Refusal>
    }
    members! {
        [A] Command<A>: write(&'static str, i32, fn(&mut A, &Call<'_>) -> Answer) -> Self, read(&'static str,
        i32, fn(&A, &Call<'_>) -> Answer) -> Self, with_summary(Self, &'static str) -> Self, with_keys(Self,
        kv::KeyPositions) -> Self, from_level(Self, u64) -> Self, heavy(Self) -> Self
    }
    members! { Refusal: as_str(&Self) -> &str }
    members! { [A] Timer<A>: new(fn(&A) -> Option<time::Millis>, fn(&mut A, time::Millis)) -> Self }
    members! {
        ['a] Words<'a>: unpack(&'a [u8]) -> Option<Self>, get(&Self, usize) -> Option<&'a [u8]>, len(&Self) ->
        usize, is_empty(&Self) -> bool, iter(&Self).last() -> Option<&'a [u8]>
    }
    functions! {
        : pack_read(&[Bytes], &mut bytes::BytesMut) -> Result<kv::Call, kv::CommandError>,
        pack_write(&[Bytes], &mut bytes::BytesMut) -> Result<kv::Call, kv::CommandError>
    }
    functions! { [I1: serde::ser::Serialize]: packed(&I1) -> Vec<u8> }
}

mod in_command {
    use super::*;
    use command::{
        Call, CommandError, CommandInfo, Group, KeyAccess, KeyPositions, KeySpec, MAX_KEY, MAX_KEYS,
        MAX_VALUE, Pack,
    };
    members! {
        KeyAccess: RO -> Self, RO_ACCESS -> Self, RW_UPDATE -> Self, RW_INSERT -> Self, RW_DELETE -> Self,
        RW_ACCESS_UPDATE -> Self, RW_ACCESS_DELETE -> Self, OW_UPDATE -> Self, OW_INSERT -> Self, RM_DELETE ->
        Self
    }
    members! {
        KeySpec: new(KeyPositions, KeyAccess) -> Self, at(i32, KeyAccess) -> Self, after(Self, &'static str,
        u16, u16) -> Self
    }
}

mod in_gateway {
    use super::*;
    use gateway::{
        Access, Action, Actions, ClientMemory, CommandStats, Commands, Connection, Context, Deadlines,
        DriverRequest, Encoding, Event, Health, Look, Notice, Options, Order, Process, Push, RunQueue,
        Service, Settings, SlowCommand, SlowLog, Totals, UserFile, UserFileError, Victims, parse_size,
    };
    members! {
        Access: set_file(&Self, UserFile), generation(&Self) -> u64, is_open(&Self) -> bool, has_users(&Self)
        -> bool, refused(&Self) -> [(&'static str, u64); 4], catalog(&Self) -> replica::Catalog,
        users_of(&replica::Catalog).last() -> Option<&[u8]>
    }
    variants! {
        Action: Request { id, epoch, request }, ListClients, TakeSnapshot, Close, Order { id, order }, Listen
        { topic, listens }, Audit { line, is_routine }, Observe(f0), Tell { to, notice }; _
    }
    members! { Actions: new() -> Self, pop(&mut Self) -> Option<Action>, is_empty(&Self) -> bool }
    members! {
        ClientMemory: new(usize) -> Self, limit(&Self) -> usize, set_limit(&mut Self, usize), used(&Self) ->
        usize, count(&mut Self, &mut Connection), forget(&mut Self, &mut Connection), may_be_exceeded(&Self)
        -> bool, set_hard_limit(&mut Self, usize), owed(&Self) -> usize, manage(&mut Self, &mut Connection),
        next_in_line(&Self) -> Option<u64>, is_search_due(&Self, time::Now) -> bool, set_free_memory(&mut
        Self, usize, usize)
    }
    members! {
        ['a, I1: Iterator<Item = &'a Connection>] for (I1,), ClientMemory: victims(&mut Self, I1) -> Vec<u64>
    }
    members! {
        ['a, I1: Iterator<Item = &'a mut Connection>] for (I1,), ClientMemory: stalled(&mut Self, time::Now,
        I1) -> Vec<u64>
    }
    members! {
        CommandStats: new(&'static Commands) -> Self, totals(&Self).last() -> Option<(&'static str, Totals)>,
        sample(&mut Self, time::Micros), sums(&Self) -> [u64; 3]
    }
    members! {
        Commands: KEY_VALUE -> Self, new(&'static [kv::CommandInfo]) -> Self, len(&Self) -> usize,
        is_empty(&Self) -> bool, iter(&Self).last() -> Option<&'static kv::CommandInfo>, find(&Self, &[u8]) ->
        Option<&'static kv::CommandInfo>, has_old_encoding(&Self, &[u8]) -> bool
    }
    members! {
        [I1: FnOnce() -> u64] for (I1,), Commands: parse(&Self, &[Bytes], I1) -> Result<kv::Call,
        kv::CommandError>, parse_at(&Self, u64, &[Bytes], I1) -> Result<kv::Call, kv::CommandError>
    }
    members! {
        Connection: new(u64, &str, time::Now, &Settings) -> Self, with_deadlines(Self, Deadlines) -> Self,
        lend(&mut Self, &mut Vec<bytes::BytesMut>), give_back(&mut Self, &mut Vec<bytes::BytesMut>, usize),
        space(&mut Self, usize) -> &mut [u8], advance(&mut Self, usize), step(&mut Self, time::Now, Event,
        &Context<'_>, &mut Actions), output(&Self) -> &[u8], written(&mut Self, usize), take_output(&mut Self)
        -> Vec<u8>, wants_input(&Self) -> bool, wake_at(&Self) -> Option<time::Micros>, describe(&Self,
        time::Now, &mut Vec<u8>), commands_answered(&Self) -> u64, deliver(&mut Self, time::Now, &Push) ->
        bool, serving(u64, &str, time::Now, &Settings, &'static Commands) -> Self, set_idle_timeout(&mut Self,
        Option<time::Micros>), reserve_for_admins(&mut Self), is_logged_in(&Self) -> bool, is_waiting(&Self)
        -> bool, memory(&Self) -> usize, input_bytes(&Self) -> usize, may_read_ahead(&Self) -> bool,
        write_in_pieces(&mut Self), has_read_garbage(&Self) -> bool, set_local_address(&mut Self, &str),
        serve_as_sentinel(&mut Self), PATIENCE -> time::Micros, owes_reply(&Self) -> bool, is_reading(&Self,
        time::Now, time::Micros) -> bool, note_progress(&mut Self, time::Now), has_sent_writes(&Self) -> bool,
        evict(&mut Self) -> bool, is_open(&Self) -> bool
    }
    literal! { ['a] Context<'a>: { node, process } }
    literal! { Deadlines: { first_command, stalled_command, idle } }
    members! { Encoding: run(Self) -> replica::Outcome }
    variants! {
        Event: Input, InputEnded, Reply { number, outcome }, Clients(f0), Wake, Kill, Invalidate(f0),
        Notice(f0), Missing(f0), Unblock { is_error }, Resume; _
    }
    fields! { Health: refusal, warnings, heard, needed }
    members! { Health: REASONS -> [&str; 3], of(&node::Status, &Process) -> Self }
    members! {
        Options: within(Self, usize) -> Self, is_standalone(&Self) -> bool, get(&Self, &str) ->
        Option<String>, set(&mut Self, &str, &str) -> Result<(), String>
    }
    variants! {
        Order: Kill(f0), LoadUsers, RandomDigits(f0), Configure(f0), OpenBackup, ReadBackup { id, offset,
        count }, CloseBackup(f0), Unblock { connection, is_error }, Find(f0), OpenDump { has_keys }, ReadDump,
        Stop, Encode(f0), Scrub, DeferBackup(f0), ConfirmBackup(f0); _
    }
    fields! {
        Process: pid, started, port, clients, connections_received, memory, log_syncs, log_sync_us,
        log_sync_max_us, slow_log, command_stats, commit, version, can_do, loading, disk_full, settings,
        access, takes_orders, delivers, topics, topic_bytes, slow_subscribers, usage, memory_peak,
        cpu_user_us, cpu_system_us, bytes_in, bytes_out, connections_refused, stranded, blocked_clients,
        io_uring, direct_io, relays, os, busy_us, client_bytes, evicted_clients, session_bytes, reports,
        starting_until, cut_off, draining, system_memory, discards, run_nonce
    }
    members! {
        [S: replica::StateMachine] for (S,), Process: follow::<S>(&mut Self, &node::Node<S>),
        follow_shards::<S>(&mut Self, &node::Node<S>, &kv::KvStore) -> bool
    }
    members! {
        Process: switch_master(&Self, &node::Status, raft::NodeId, raft::NodeId) -> Vec<pubsub::Message>,
        follow_store(&mut Self, &kv::KvStore), set_options(&mut Self, Options), set_allowance(&mut Self,
        raft::NodeId, budget::Allowance), shard_table(&Self) -> Option<&shard::Table>, shard_refusal(&Self) ->
        Option<&'static str>, asked_master_names(&Self) -> Vec<String>, complete_row(&Self, &mut
        shard::Group), switch_master(&Self, &node::Status, raft::NodeId, raft::NodeId) ->
        Vec<redis::pubsub::Message>
    }
    members! {
        [S] for (S,), Process: note_long_script::<S>(&Self, &replica::LongScript<S>, time::Micros),
        note_long_script::<S>(&Self, &replica::redis::LongScript<S>, time::Micros)
    }
    members! { Push: new(pubsub::Delivery) -> Self, new(redis::pubsub::Delivery) -> Self }
    members! {
        RunQueue: manage(&mut Self, &mut Connection), push_input(&mut Self, &mut Connection), follow(&mut
        Self, &mut Connection), is_empty(&Self) -> bool, set_congested(&mut Self, bool), is_congested(&Self)
        -> bool, begin_turn(&mut Self), pop(&mut Self) -> Option<u64>, run(&mut Self, &mut Connection,
        time::Now, &Context<'_>, &mut Actions)
    }
    implement! {
        [MyMachine: replica::StateMachine] Service, for (MyMachine,), where ['static] { type Machine =
        MyMachine; fn commands() -> &'static Commands { any() } }
    }
    literal! {
        Settings: { max_value, max_key, max_command, max_pipeline, max_joined, output_soft_limit,
        output_hard_limit, redirect }
    }
    members! { SlowCommand: new(&[u8], time::Micros) -> Self, of(&[Bytes], time::Micros) -> Self }
    members! {
        SlowLog: MAX -> usize, THRESHOLD -> time::Micros, add(&Self, time::Millis, SlowCommand),
        set_max_len(&mut Self, usize), time_clients(&mut Self, Option<time::Micros>, fn(&[u8]) -> Vec<Bytes>),
        note_work(&mut Self, time::Micros, SlowCommand)
    }
    fields! { Totals: calls, micros, failed, rejected, within }
    members! { Totals: BOUNDS -> [time::Micros; 12] }
    members! { UserFile: parse(&str, &Commands) -> Result<Self, UserFileError> }
    members! { [I1: FnOnce() -> String] for (I1,), Victims: include(&Self, &Connection, I1) -> bool }
    members! { Victims: reply(&Self, usize) -> Vec<u8> }
    functions! { : parse_size(&str) -> Option<u64> }
}

mod in_kv {
    use super::*;
    use kv::{
        COMMANDS, Call, CommandError, CommandInfo, Group, Item, KeyPositions, KeyScanner, KeyType,
        KvRestorer, KvStore, KvView, MAX_BULK_LEN, MAX_ELEMENT_BYTES, MAX_ELEMENTS, MAX_KEY, MAX_KEYS,
        MAX_LISTED_KEYS, MAX_PIPELINE, MAX_REPLY, MAX_SCAN_KEYS, MAX_VALUE, Pack, Scanner, StoredConsumer,
        StoredElement, StoredGroup, StoredKey, StoredStream, StreamEntry, StreamId, may_join, parse,
        parse_in, pipeline, transaction, unanswered, versions, watch, words,
    };
    functions! {
        : COMMANDS -> &[CommandInfo], MAX_BULK_LEN -> usize, MAX_ELEMENTS -> usize, MAX_ELEMENT_BYTES ->
        usize, MAX_KEY -> usize, MAX_KEYS -> usize, MAX_LISTED_KEYS -> usize, MAX_PIPELINE -> usize, MAX_REPLY
        -> usize, MAX_SCAN_KEYS -> usize, MAX_VALUE -> usize, may_join(&[u8]) -> bool, parse(&[Bytes]) ->
        Result<Call, CommandError>, parse_in(u8, &[Bytes]) -> Result<Call, CommandError>, pipeline(&[Bytes],
        &mut bytes::BytesMut) -> Bytes, transaction(&[(Bytes, u64)], &[Call]) -> Call, unanswered(&[u8],
        usize) -> Option<Bytes>, versions(&[Bytes]) -> Result<Call, CommandError>, watch(&Call) -> Call,
        words(&[u8]) -> Vec<Bytes>
    }
    variants! { Call: Write(f0), Read(f0) }
    members! { [I1: FnOnce() -> u64] for (I1,), Call: drawing(Self, I1) -> Self }
    variants! {
        CommandError: Unknown(f0), Arity(f0), Syntax, NotInteger, DecrementOverflow, Offset, BitOffset, Bit,
        BitSought, NotFloat, LcsForms, NotInt32, Database, SameKey, Cursor, KeyTooLong, TooManyKeys,
        ValueTooLong, ExpireTime(f0), UnsupportedOption(f0), Text(f0), Empty, UnknownArgument(f0), TooNew(f0),
        Quoting(f0), Limit(f0); _
    }
    members! { CommandError: unknown(&[Bytes]) -> Self, reply(&Self, &mut Vec<u8>) }
    fields! { CommandInfo: name, arity, flags, keys, group, summary, since, complexity }
    members! {
        CommandInfo: find(&[u8]) -> Option<&'static Self>, takes(&Self, usize) -> bool, write(&'static str,
        i32, Pack) -> Self, read(&'static str, i32, Pack) -> Self, with_keys(Self, KeyPositions) -> Self,
        with_summary(Self, &'static str) -> Self, from_level(Self, u64) -> Self, level(&Self) -> u64,
        with_key_specs(Self, &'static [command::KeySpec]) -> Self, with_arguments(Self, &'static str) -> Self
    }
    variants! {
        Group: Bitmap, Generic, Server, String, Module, Cluster, Connection, Pubsub, Scripting, Transactions,
        Hash, List, Set, SortedSet, Stream, HyperLogLog, Geo; _
    }
    members! { Group: name(Self) -> &'static str }
    literal! { ['a] Item<'a>: { key, value, expires_at } }
    members! { ['a] Item<'a>: counted(&Self) -> u64 }
    literal! { KeyPositions: { first, last, step, are_counted } }
    members! { KeyPositions: NONE -> Self, ALL -> Self, among(Self, &[Bytes]).last() -> Option<&Bytes> }
    members! {
        [F: FnMut(StoredKey<'_>)] KeyScanner<F>: new(F) -> Self, push(&mut Self, &[u8]) -> Result<(),
        replica::RestoreError>, libraries(&mut Self) -> Vec<Bytes>, finish(Self) -> Result<replica::Summary,
        replica::RestoreError>, has_kept_keys(&mut Self) -> bool, of_kept_keys(Self) -> Self
    }
    variants! { KeyType: String, List, Set, SortedSet, Hash, Stream; _ }
    members! {
        KvStore: len(&Self) -> usize, is_empty(&Self) -> bool, items(&Self).last() -> Option<Item<'_>>,
        libraries(&Self).last() -> Option<&[u8]>, stored_keys(&Self).last() -> Option<StoredKey<'_>>,
        flushes(&Self) -> &[(u64, &'static str)], newest(u128) -> Self, shard_table(&Self) ->
        Option<&std::sync::Arc<shard::Table>>, kept_keys(&Self).last() -> Option<StoredKey<'_>>
    }
    members! {
        [F: FnMut(Item<'_>)] Scanner<F>: new(F) -> Self, push(&mut Self, &[u8]) -> Result<(),
        replica::RestoreError>, finish(Self) -> Result<replica::Summary, replica::RestoreError>
    }
    members! {
        ['a] StoredConsumer<'a>: name(Self) -> &'a [u8], seen_at(Self) -> time::Millis, pending(Self).last()
        -> Option<(StreamId, time::Millis, u64)>
    }
    members! {
        ['a] StoredElement<'a>: name(Self) -> &'a [u8], value(Self) -> &'a [u8], score(Self) -> f64,
        expires_at(Self) -> Option<time::Millis>
    }
    members! {
        ['a] StoredGroup<'a>: name(Self) -> &'a [u8], last_id(Self) -> StreamId, entries_read(Self) ->
        Option<u64>, consumers(Self).last() -> Option<StoredConsumer<'a>>
    }
    members! {
        ['a] StoredKey<'a>: database(Self) -> u8, name(Self) -> &'a [u8], expires_at(Self) ->
        Option<time::Millis>, key_type(Self) -> KeyType, string(Self) -> Option<&'a [u8]>, stream(Self) ->
        Option<StoredStream<'a>>, elements(Self).last() -> Option<StoredElement<'a>>
    }
    members! {
        ['a] StoredStream<'a>: last_id(Self) -> StreamId, max_deleted_id(Self) -> StreamId,
        entries_added(Self) -> u64, entries(Self).last() -> Option<StreamEntry<'a>>, groups(Self).last() ->
        Option<StoredGroup<'a>>
    }
    members! {
        ['a] StreamEntry<'a>: id(Self) -> StreamId, fields(Self).last() -> Option<(&'a [u8], &'a [u8])>
    }
    literal! { StreamId: { ms, seq } }
}

mod in_script {
    use super::*;
    use script::{
        Abort, Engine, Function, Host, Interpreter, MAX_EFFECTS, MAX_TEXT, Script, check_library,
        library_name, sha1hex,
    };
    variants! { Abort: Time, Memory, Size, Work, Limit; _ }
    members! {
        [I: Interpreter] Engine<I>: new(I, gateway::Settings) -> Self, deferring(Self) -> Self,
        for_long_script(Self, replica::StopFlag, u64, fn() -> u64) -> Self, with_options(Self,
        &gateway::Options) -> Self, for_long_script(Self, replica::redis::StopFlag, u64, fn() -> u64) -> Self
    }
    fields! { Function: name, description, flags }
    members! { Function: FLAGS -> [&str; 5] }
    implement! {
        [T] Host, for (T,), where [] { fn call(&mut self, _: &[Bytes], _: &mut Vec<u8>) -> Result<(), Abort> {
        any() } fn may_call(&self, _: &[Bytes]) -> Option<bool> { any() } } fn call_for_resp2(&mut self, _:
        &[Bytes], _: &mut Vec<u8>) -> Result<(), Abort> { any() }
    }
    implement! {
        [T] Interpreter, for (T,), where [Send] { fn begin(&mut self) { any() } fn spent(&self) -> u64 { any()
        } fn compile(&mut self, _: Script<'_>, _: &mut Vec<u8>) -> Result<bool, Abort> { any() } fn run(&mut
        self, _: Script<'_>, _: &[Bytes], _: &[Bytes], _: &mut dyn Host, _: &mut Vec<u8>) -> Result<(), Abort>
        { any() } } fn check_time(&mut self) -> Result<(), Abort> { any() } fn load(&mut self, _: Script<'_>)
        -> Result<Result<Vec<Function>, String>, Abort> { any() } fn call(&mut self, _: Script<'_>, _: &[u8],
        _: &[Bytes], _: &[Bytes], _: &mut dyn Host, _: &mut Vec<u8>) -> Result<(), Abort> { any() }
    }
    functions! {
        : MAX_EFFECTS -> usize, MAX_TEXT -> usize, check_library(&mut dyn Interpreter, &[u8]) -> Result<(),
        String>, library_name(&[u8]) -> Result<Bytes, String>, sha1hex(&[u8]) -> String
    }
    fields! { ['a] Script<'a>: sha, body }
    members! { Script<'_>: name(&Self) -> String }
    members! { ['a] Script<'a>: new(&'a [u8; 20], &'a [u8]) -> Self }
}

mod in_shard {
    use super::*;
    use shard::{
        AdminCommand, Advice, Caller, Callers, Capacity, Consent, Courier, Epoch, Errand, Findings, Gossip,
        GossipMessage, Group, GroupId, Leads, Letter, MAX_GROUPS, Member, MigrationStep, Move, Mover, Moves,
        Order, Plan, Question, Refusal, Repair, Search, Sighting, Sizes, Slots, Survey, Table, keys_of,
        slot_of,
    };
    variants! {
        Advice: Wait(f0), Open(f0), LeaveOut(f0), Name(f0), Stop(f0), Rescue(f0), Choose(f0, f1),
        AcceptLoss(f0), Repeat; _
    }
    fields! { Caller: table, group, row, keys, age }
    members! { Caller: is_recent(&Self) -> bool, decode_all(&[u8]) -> Option<Vec<Self>> }
    members! {
        Callers: note(&mut Self, time::Micros, &[u8]), is_empty(&Self) -> bool, list(&Self, time::Micros) ->
        Vec<Caller>
    }
    members! {
        Capacity: new(replica::MemoryLimit, u64, u64) -> Self, new(replica::redis::MemoryLimit, u64, u64) ->
        Self
    }
    variants! { Consent: Groups(f0), OneGroup }
    members! {
        Courier: report(&mut Self, time::Micros, &Table, Group, Option<&str>) -> Option<kv::Call>,
        letters(&mut Self, time::Micros, &kv::KvStore) -> Vec<Letter>, answered(&mut Self, time::Micros,
        GroupId, Result<codec::resp::Value, String>), asking_every(Self, time::Micros) -> Self, wake_at(&Self)
        -> Option<time::Micros>, take_overrun(&mut Self) -> std::collections::BTreeSet<GroupId>, answered(&mut
        Self, time::Micros, GroupId, Result<redis::resp::Value, String>)
    }
    variants! { Errand: Call(f0), Letter(f0) }
    members! { Findings: new(Group, Option<Table>, u64, Vec<Caller>) -> Self }
    fields! { Group: cluster, generation, index, leader, term, members }
    members! {
        [I1: IntoIterator<Item = (raft::NodeId, String)>] for (I1,), Group: new(u128, raft::NodeId, I1) ->
        Self
    }
    members! {
        Group: led_by(&node::Status, &replica::Catalog, &kv::KvStore) -> Self, addresses(&Self).last() ->
        Option<&str>, version(&Self) -> (u64, raft::LogIndex)
    }
    fields! { Leads: named, others, needs_others, stopped }
    fields! { Letter: to, address }
    members! { Letter: words(&Self) -> Vec<&[u8]>, call(&Self) -> kv::Call, timeout(&Self) -> time::Micros }
    functions! { : MAX_GROUPS -> usize, keys_of(&[Bytes]).last() -> Option<&Bytes>, slot_of(&[u8]) -> u16 }
    fields! { Member: address, is_up }
    fields! { Move: slots, to, epoch }
    members! {
        Mover: new(usize) -> Self, wake_at(&Self) -> Option<time::Micros>, stall(&Self) -> Option<&str>,
        step(&mut Self, time::Micros, &kv::KvStore) -> Option<Errand>, answered(&mut Self, time::Micros,
        Result<codec::resp::Value, String>), with_most_slots(Self, u16) -> Self, answered(&mut Self,
        time::Micros, Result<redis::resp::Value, String>)
    }
    members! { [S: replica::StateMachine] for (S,), Mover: may_run::<S>(&replica::Replica<S>) -> bool }
    fields! { Moves: plan, outgoing, sent_bytes, pause_ms }
    members! {
        Moves: remaining(&Self).last() -> Option<(Slots, GroupId)>, are_open(&Self) -> bool, is_stalled(&Self)
        -> bool, only_wait(&Self) -> bool
    }
    members! { Order: to(&Self) -> GroupId, encode(&Self) -> Vec<u8>, call(&Self) -> kv::Call }
    variants! { Question: Probe(f0), Read { cluster, addresses } }
    fields! { Refusal: reason, advice }
    members! {
        Repair: addresses(&Self).last() -> Option<(GroupId, &str)>, losses(&Self) ->
        std::collections::BTreeSet<GroupId>, describe(&Self, &mut dyn FnMut(GroupId, &[Slots]) -> u64) ->
        Vec<String>, check(&Self, &Consent) -> Result<std::collections::BTreeSet<GroupId>, Refusal>,
        freeze(&Self, u32) -> (Epoch, Vec<Order>), finish(&Self, Epoch, &Self,
        &std::collections::BTreeSet<GroupId>) -> Result<Vec<Order>, Refusal>
    }
    members! {
        Search: new(Leads) -> Self, question(&Self) -> Option<Question>, enter(&mut Self, String, Sighting),
        enter_cluster(&mut Self, u128, Result<Findings, String>), plan(&Self) -> Result<Repair, Refusal>
    }
    variants! { Sighting: Nobody, Busy(f0), Refusing(f0), Node(f0) }
    literal! { Slots: (f0, f1) }
    members! {
        Slots: ALL -> Self, is_valid(Self) -> bool, iter(Self) -> std::ops::RangeInclusive<u16>, within(Self,
        Self) -> Option<Self>
    }
    members! {
        Survey: balance(&Self, &Sizes, u64) -> std::collections::BTreeMap<GroupId, Plan>, drain(&Self, &Sizes,
        GroupId) -> std::collections::BTreeMap<GroupId, Plan>, enter(&mut Self, Table, Group),
        tables(&Self).last() -> Option<&Table>, rows(&Self) -> std::collections::BTreeMap<GroupId, &Group>,
        missing(&Self) -> std::collections::BTreeSet<GroupId>, check(&Self) -> Result<&Table, String>,
        add(&Self, &Group) -> Result<Vec<Order>, String>, remove(&Self, GroupId) -> Result<Option<Vec<Order>>,
        String>, freeze(&Self, u32) -> (Epoch, Vec<Order>), orphans(&Self) -> Vec<Slots>, repair(&Self, Epoch,
        &std::collections::BTreeSet<GroupId>) -> Result<Vec<Order>, String>, check_plans(&Self,
        &std::collections::BTreeMap<GroupId, Plan>, &Sizes, &std::collections::BTreeMap<GroupId, Capacity>) ->
        Result<std::collections::BTreeMap<GroupId, u64>, String>
    }
    fields! { Table: id, own, moves, retiring, is_removed, groups, unreached }
    members! {
        Table: leaving(&Self, u16) -> Option<&Move>, serves(&Self, u16) -> bool, stuck(&Self) ->
        Option<String>, setup(&Self, GroupId) -> Order, replan(&Self, Plan) -> Order, new(u128, u128,
        Vec<Group>) -> Self, decode(&[u8]) -> Option<Self>, ranges(&Self).last() -> Option<(Slots, GroupId)>,
        held(&Self).last() -> Option<(Slots, Epoch)>, slots_of(&Self, GroupId) -> String, holder(&Self, u16)
        -> GroupId, is_frozen(&Self) -> bool, is_of(&Self, u128) -> bool, warnings(&Self) -> Vec<String>,
        kept(&Self) -> &[Slots], drop_kept(&Self) -> Order, era(&Self) -> Epoch, has_left(&Self) -> bool,
        knows_of_moves(&Self) -> bool
    }
}
