//! What was public in a release still is, and can be called, written, matched and implemented as it could then.
//! `.ci/old_paths.py` writes this file from rustdoc's JSON of each release up to 4abdc01.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(unused, deprecated, elided_lifetimes_in_paths, explicit_outlives_requirements, clippy::all)]

#[macro_use]
#[path = "../../../../tests/released/mod.rs"]
mod released;
#[path = "../../../../tests/released/core.rs"]
mod of_core;

use quorate_core::{bytes::Bytes, *};
use released::any;

mod in_quorate_core {
    use super::*;
    use quorate_core::{Context, Model, Typed, bytes, calls};
}

mod in_quorate_files {
    use super::*;
    use quorate_files::{Clock, Files, Lanes, LockError, SUPERVISOR};
    members! {
        Files: open(&std::path::Path) -> Result<Self, _>, open_to_read(&std::path::Path) -> Result<Self, _>,
        is_locked(&Self) -> bool, write_batch(&Self, &storage::DiskBatch) -> Result<(), storage::DiskError>,
        perform(&Self, &storage::DiskOp) -> storage::DiskResult
    }
    members! { [J: storage::DiskJob] for (J,), Files: finish::<J>(&Self, J) -> J }
    members! { [I1: storage::DiskJob] for (I1,), Files: run(&Self, &mut I1) }
    members! {
        [S: replica::StateMachine] Lanes<S>: start(&Files, &std::task::Waker) -> std::io::Result<Self>,
        perform(&mut Self, node::Action<S>) -> Option<node::Action<S>>, collect(&mut Self, &node::Node<S>,
        &mut Vec<node::Event<S>>), join(Self), log_syncs(&Self) -> u64, stall(&Self) ->
        Option<std::time::Duration>, metrics(&Self) -> String
    }
    functions! { : SUPERVISOR -> replica::Supervisor }
}

mod in_quorate_handle {
    use super::*;
    #[cfg(feature = "tls")]
    use quorate_handle::Tls;
    use quorate_handle::{
        Applied, Client, ClientConfig, Config, Failure, Handle, History, HistoryError, Loss, MemoryDisk,
        ModelReader, QueryWatch, Recovery, RecoveryReport, Retention, StartError, Storage, Until, Watch,
        WatchError, found_from, recover, restore,
    };
}

mod in_quorate_mio {
    use super::*;
    #[cfg(feature = "tls")]
    use quorate_mio::Tls;
    use quorate_mio::{
        Access, Applied, AsyncClient, AsyncHandle, AsyncModelReader, AsyncQueryWatch, AsyncWatch, CallError,
        Client, ClientConfig, Config, Context, Database, Durable, Export, Failure, Files, Freshness, Handle,
        Health, History, HistoryError, Import, Interface, Loss, MemoryDisk, Mio, Model, ModelReader, Node,
        NodeId, OnDisk, QueryWatch, Recovery, RecoveryReport, Refused, Retention, Role, RoleChange,
        StartError, StateError, Storage, Tcp, Typed, Until, UntilKnown, Watch, WatchError, Watching, calls,
        connect, found_from, quorate_core, recover, restore, serve, spawn, spawn_on_disk, start,
    };
    variants! { [C, R] Applied<C, R>: Command { context, command, reply }, Expiry { context } }
    members! {
        [I: Interface] AsyncClient<I>: write(&Self, I::Command).await -> Result<I::Reply, CallError>,
        write_until_known(&Self, I::Command).await -> Result<I::Reply, CallError>, read(&Self, I::Query).await
        -> Result<I::Reply, CallError>, watch(&Self, I::Query) -> AsyncQueryWatch<I::Reply>,
        close(&Self).await
    }
    members! {
        [S: replica::StateMachine] AsyncHandle<S>: id(&Self) -> NodeId, role(&Self), next_role(&Self,
        RoleChange).await -> Option<RoleChange>, status(&Self).await -> Result<node::Status, CallError>,
        health(&Self).await -> Result<Health, CallError>, metrics(&Self).await -> Result<String, CallError>,
        warnings(&Self).await -> Result<Vec<String>, CallError>, ended(&Self).await -> Result<(), Failure>,
        shutdown(&Self).await -> Result<(), Failure>, leave(&Self).await -> Result<(), CallError>,
        change_members(&Self, raft::Change).await -> Result<(), CallError>, transfer_leadership(&Self,
        Option<NodeId>).await -> Result<(), CallError>, upgrade(&Self).await -> Result<(), CallError>,
        snapshot(&Self).await -> Result<(), CallError>, call(&Self, clerk::Call).await ->
        Result<replica::Outcome, CallError>, open_session(&Self).await -> Result<replica::SessionId,
        CallError>, close_session(&Self, replica::SessionId).await -> Result<(), CallError>,
        align_states(&Self).await -> Result<(), CallError>
    }
    members! {
        [S: replica::StateMachine, I1: Into<NodeId>, I2: ToString] for (I1, I2), AsyncHandle<S>:
        add_learner(&Self, I1, I2).await -> Result<(), CallError>
    }
    members! {
        [S: replica::StateMachine, I1: Into<NodeId>] for (I1,), AsyncHandle<S>: promote(&Self, I1).await ->
        Result<(), CallError>, remove(&Self, I1).await -> Result<(), CallError>, set_priority(&Self, I1,
        u8).await -> Result<(), CallError>
    }
    members! {
        [S: replica::StateMachine, T: Send + 'static, I1: FnOnce(&S) -> T + Send + 'static] for (T, I1),
        AsyncHandle<S>: inspect::<T>(&Self, I1).await -> Result<T, CallError>, inspect_local::<T>(&Self,
        I1).await -> Result<T, CallError>, watch::<T>(&Self, I1).await -> Result<(T, AsyncWatch<S>),
        CallError>
    }
    members! {
        [S: replica::StateMachine, W: std::io::Write + Send + 'static] for (W,), AsyncHandle<S>:
        backup::<W>(&Self, W).await -> std::io::Result<W>, backup_local::<W>(&Self, W).await ->
        std::io::Result<W>
    }
    members! {
        [S: typed::TypedMachine] AsyncHandle<S>: write(&Self, S::Command).await -> Result<S::Reply,
        CallError>, write_until_known(&Self, S::Command).await -> Result<S::Reply, CallError>, read(&Self,
        S::Query).await -> Result<S::Reply, CallError>, read_local(&Self, S::Query, Freshness).await ->
        Result<S::Reply, CallError>, write_once(&Self, replica::SessionId, u64, S::Command).await ->
        Result<S::Reply, CallError>
    }
    members! { [M: Model + Sync] AsyncHandle<Typed<M>>: reader(&Self) }
    members! {
        [M: Model + Sync, T, I1: FnOnce(&M) -> T] for (T, I1), AsyncModelReader<M>: read_with::<T>(&Self,
        I1).await -> Result<T, CallError>, read_local_with::<T>(&Self, Freshness, I1).await -> Result<T,
        CallError>
    }
    members! {
        [M: Model + Sync] AsyncModelReader<M>: read(&Self, M::Query).await -> Result<M::Reply, CallError>,
        read_local(&Self, M::Query, Freshness).await -> Result<M::Reply, CallError>
    }
    members! { [T] AsyncQueryWatch<T>: changed(&mut Self).await -> Result<T, CallError> }
    members! { [S] AsyncWatch<S>: index(&Self) -> raft::LogIndex }
    members! {
        [S: typed::TypedMachine] AsyncWatch<S>: recv(&mut Self).await -> Result<Applied<S::Command, S::Reply>,
        WatchError>
    }
    members! {
        [I: Interface] Client<I>: as_async(&Self) -> &AsyncClient<I>, write(&Self, I::Command) ->
        Result<I::Reply, CallError>, write_until_known(&Self, I::Command) -> Result<I::Reply, CallError>,
        read(&Self, I::Query) -> Result<I::Reply, CallError>, watch(&Self, I::Query) -> QueryWatch<I::Reply>,
        close(&Self)
    }
    members! {
        [I1: Into<String>, I2: ToString, I3: IntoIterator<Item = I2>] for (I1, I2, I3), ClientConfig: new(I1,
        I3) -> Self
    }
    members! { [I1: Into<String>] for (I1,), ClientConfig: token(Self, I1) -> Self }
    members! { ClientConfig: call_timeout(Self, std::time::Duration) -> Self }
    members! {
        [I1: AsRef<std::path::Path>] for (I1,), ClientConfig: trusting(Self, I1) -> std::io::Result<Self>
    }
    members! { [I1: AsRef<[u8]>] for (I1,), ClientConfig: trusting_pem(Self, I1) -> std::io::Result<Self> }
    fields! {
        Config: node, may_found, admits_joiners, self_repair, watch_bytes, call_timeout, scrub_interval, seed,
        wall_clock, history
    }
    members! {
        [I: Into<NodeId>, A: ToString, I1: IntoIterator<Item = (I, A)>] for (I, A, I1), Config: new::<I, A>(I,
        I1) -> Self
    }
    members! {
        [I1: Into<NodeId>, I2: ToString, I3: ToString, I4: IntoIterator<Item = I3>] for (I1, I2, I3, I4),
        Config: joining(I1, I2, I4) -> Self
    }
    members! {
        [I: Into<NodeId>, A: ToString, I1: Into<String>, I2: IntoIterator<Item = (I, A)>] for (I, A, I1, I2),
        Config: cluster::<I, A>(I1, I, I2) -> Self
    }
    members! { Config: learner(Self) -> Self, election_timeout(Self, std::time::Duration) -> Self }
    #[cfg(feature = "tls")]
    members! { Config: tls(Self, Tls) -> Self }
    members! { [I1: ToString] for (I1,), Config: listen_at(Self, I1) -> Self }
    variants! { Failure: Halted(f0), Panicked(f0), Cancelled; _ }
    members! {
        [S: typed::TypedMachine] Handle<S>: write(&Self, S::Command) -> Result<S::Reply, CallError>,
        write_until_known(&Self, S::Command) -> Result<S::Reply, CallError>, read(&Self, S::Query) ->
        Result<S::Reply, CallError>, read_local(&Self, S::Query, Freshness) -> Result<S::Reply, CallError>,
        write_once(&Self, replica::SessionId, u64, S::Command) -> Result<S::Reply, CallError>
    }
    members! {
        [S: replica::StateMachine] Handle<S>: as_async(&Self) -> &AsyncHandle<S>, id(&Self) -> NodeId,
        role(&Self) -> RoleChange, call(&Self, clerk::Call) -> Result<replica::Outcome, CallError>,
        snapshot(&Self) -> Result<(), CallError>, open_session(&Self) -> Result<replica::SessionId,
        CallError>, close_session(&Self, replica::SessionId) -> Result<(), CallError>, next_role(&Self,
        RoleChange) -> Option<RoleChange>, status(&Self) -> Result<node::Status, CallError>, health(&Self) ->
        Result<Health, CallError>, metrics(&Self) -> Result<String, CallError>, warnings(&Self) ->
        Result<Vec<String>, CallError>, ended(&Self) -> Result<(), Failure>, shutdown(&Self) -> Result<(),
        Failure>, leave(&Self) -> Result<(), CallError>, change_members(&Self, raft::Change) -> Result<(),
        CallError>, transfer_leadership(&Self, Option<NodeId>) -> Result<(), CallError>, upgrade(&Self) ->
        Result<(), CallError>, align_states(&Self) -> Result<(), CallError>
    }
    members! {
        [S: replica::StateMachine, T: Send + 'static, I1: FnOnce(&S) -> T + Send + 'static] for (T, I1),
        Handle<S>: watch::<T>(&Self, I1) -> Result<(T, Watch<S>), CallError>, inspect::<T>(&Self, I1) ->
        Result<T, CallError>, inspect_local::<T>(&Self, I1) -> Result<T, CallError>
    }
    members! {
        [S: replica::StateMachine, W: std::io::Write + Send + 'static] for (W,), Handle<S>: backup::<W>(&Self,
        W) -> std::io::Result<W>, backup_local::<W>(&Self, W) -> std::io::Result<W>
    }
    members! {
        [S: replica::StateMachine, I1: Into<NodeId>, I2: ToString] for (I1, I2), Handle<S>: add_learner(&Self,
        I1, I2) -> Result<(), CallError>
    }
    members! {
        [S: replica::StateMachine, I1: Into<NodeId>] for (I1,), Handle<S>: promote(&Self, I1) -> Result<(),
        CallError>, remove(&Self, I1) -> Result<(), CallError>, set_priority(&Self, I1, u8) -> Result<(),
        CallError>
    }
    members! { [M: Model + Sync] Handle<Typed<M>>: reader(&Self) -> ModelReader<M> }
    members! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>, I2: IntoIterator<Item = I1>] for (I1, I2),
        History<S>: open(I2) -> Result<Self, HistoryError>
    }
    members! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>] for (I1,), History<S>: trust(Self, I1) ->
        Result<Self, HistoryError>
    }
    members! {
        [S: replica::StateMachine] History<S>: state(&Self) -> &S, index(&Self) -> raft::LogIndex,
        range(&Self) -> std::ops::RangeInclusive<raft::LogIndex>, committed(&Self) -> raft::LogIndex,
        seek(&mut Self, Until) -> Result<(), HistoryError>, verify(&Self) ->
        Result<std::ops::RangeInclusive<raft::LogIndex>, HistoryError>, into_recovery(Self) -> Recovery<S>
    }
    members! {
        [S: typed::TypedMachine] History<S>: next_change(&mut Self) -> Result<Option<Applied<<S as
        typed::TypedMachine>::Command, <S as typed::TypedMachine>::Reply>>, HistoryError>, next_command(&mut
        Self) -> Result<Option<S::Command>, HistoryError>
    }
    variants! { HistoryError: Files(f0), Reply(f0, f1), NothingCompared, OutOfRange(f0); _ }
    variants! { Loss: None, Unlikely, Possible, Known; _ }
    members! {
        [M: Model + Sync] ModelReader<M>: as_async(&Self) -> &AsyncModelReader<M>, read(&Self, M::Query) ->
        Result<M::Reply, CallError>, read_local(&Self, M::Query, Freshness) -> Result<M::Reply, CallError>
    }
    members! {
        [M: Model + Sync, T, I1: FnOnce(&M) -> T] for (T, I1), ModelReader<M>: read_with::<T>(&Self, I1) ->
        Result<T, CallError>, read_local_with::<T>(&Self, Freshness, I1) -> Result<T, CallError>
    }
    members! {
        [T] QueryWatch<T>: changed(&mut Self) -> Result<T, CallError>, changed_timeout(&mut Self,
        std::time::Duration) -> Result<Option<T>, CallError>
    }
    members! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>, I2: IntoIterator<Item = I1>] for (I1, I2),
        Recovery<S>: read(I2) -> std::io::Result<Self>
    }
    members! { [S: replica::StateMachine] Recovery<S>: report(&Self) -> &RecoveryReport }
    members! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>, I2: Into<NodeId>, I3: ToString] for (I1, I2,
        I3), Recovery<S>: found(Self, I1, I2, I3) -> std::io::Result<RecoveryReport>
    }
    members! {
        [S: replica::StateMachine + Durable, I1: AsRef<std::path::Path>, I2: IntoIterator<Item = I1>] for (I1,
        I2), Recovery<S>: read_on_disk(S, I2) -> std::io::Result<Self>
    }
    fields! { RecoveryReport: last_index, loss }
    members! { Retention: new(std::time::Duration, u64) -> Self }
    variants! { StartError: Config(f0), System(f0), InUse(f0), Open(f0); _ }
    variants! { Storage: Files(f0), Memory(f0); _ }
    members! { [I1: std::net::ToSocketAddrs] for (I1,), Tcp: bind(I1) -> std::io::Result<Self> }
    members! { Tcp: local_addr(&Self) -> std::io::Result<std::net::SocketAddr> }
    #[cfg(feature = "tls")]
    members! { Tcp: with_tls(Self, Tls) -> Self }
    #[cfg(feature = "tls")]
    members! {
        [I1: AsRef<std::path::Path>, I2: AsRef<std::path::Path>, I3: AsRef<std::path::Path>] for (I1, I2, I3),
        Tls: from_pem_files(I1, I2, I3) -> std::io::Result<Self>
    }
    #[cfg(feature = "tls")]
    members! {
        [I1: AsRef<[u8]>, I2: AsRef<[u8]>, I3: AsRef<[u8]>] for (I1, I2, I3), Tls: from_pem(I1, I2, I3) ->
        std::io::Result<Self>
    }
    #[cfg(feature = "tls")]
    members! { Tls: metrics(&Self) -> String }
    members! {
        [S: typed::TypedMachine] Watch<S>: recv(&mut Self) -> Result<Applied<S::Command, S::Reply>,
        WatchError>, index(&Self) -> raft::LogIndex, recv_timeout(&mut Self, std::time::Duration) ->
        Result<Option<Applied<S::Command, S::Reply>>, WatchError>
    }
    variants! { WatchError: Missed, Unreadable(f0), Stopped; _ }
    functions! { [I: Interface]: connect::<I>(ClientConfig) -> std::io::Result<Client<I>> }
    functions! { [I1: Into<NodeId>, I2: ToString]: found_from(Export, &Files, I1, I2) -> std::io::Result<()> }
    functions! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>, I2: IntoIterator<Item = I1>, I3:
        AsRef<std::path::Path>, I4: Into<NodeId>, I5: ToString]: recover::<S>(I2, I3, I4, I5) ->
        std::io::Result<RecoveryReport>
    }
    functions! {
        [I1: std::io::Read + std::io::Seek + Send + 'static, I2: Into<NodeId>, I3: ToString]: restore(I1,
        &Files, I2, I3) -> std::io::Result<()>
    }
    functions! {
        [S: typed::TypedMachine]: serve::<S>(&Handle<S>, Tcp, Access<S::Command, S::Query>) ->
        std::io::Result<()>
    }
    functions! {
        [S: replica::StateMachine, I1: Into<Storage>]: spawn::<S>(Config, I1, Tcp) -> Result<Handle<S>,
        StartError>
    }
    functions! {
        [S: replica::StateMachine + Durable, I1: Into<Storage>]: spawn_on_disk::<S>(Config, S, I1, Tcp) ->
        Result<Handle<S>, StartError>
    }
    functions! {
        [M: Model, I1: AsRef<std::path::Path>]: start::<M>(Config, I1) -> Result<Node<M>, StartError>
    }
}

mod in_quorate_tokio {
    use super::*;
    use quorate_tokio::{
        Access, Applied, CallError, Client, ClientConfig, Config, Context, Database, Durable, Export,
        Failure, Files, Freshness, Handle, Health, History, HistoryError, Import, Interface, Loss, Model,
        ModelReader, Node, NodeId, OnDisk, QueryWatch, Recovery, RecoveryReport, Refused, Retention, Role,
        RoleChange, StartError, StateError, Storage, Tcp, Tokio, Transport, Typed, Until, UntilKnown, Watch,
        WatchError, Watching, calls, connect, connect_over, found_from, quorate_core, recover, restore,
        serve, spawn, spawn_on_disk, start,
    };
    #[cfg(feature = "tls")]
    use quorate_tokio::{Tls, TlsTcp};
    variants! { [C, R] Applied<C, R>: Command { context, command, reply }, Expiry { context } }
    members! {
        [I: Interface] Client<I>: write(&Self, I::Command).await -> Result<I::Reply, CallError>,
        write_until_known(&Self, I::Command).await -> Result<I::Reply, CallError>, read(&Self, I::Query).await
        -> Result<I::Reply, CallError>, watch(&Self, I::Query) -> QueryWatch<I::Reply>, close(&Self).await
    }
    members! {
        [I1: Into<String>, I2: ToString, I3: IntoIterator<Item = I2>] for (I1, I2, I3), ClientConfig: new(I1,
        I3) -> Self
    }
    members! { [I1: Into<String>] for (I1,), ClientConfig: token(Self, I1) -> Self }
    members! { ClientConfig: call_timeout(Self, std::time::Duration) -> Self }
    members! {
        [I1: AsRef<std::path::Path>] for (I1,), ClientConfig: trusting(Self, I1) -> std::io::Result<Self>
    }
    members! { [I1: AsRef<[u8]>] for (I1,), ClientConfig: trusting_pem(Self, I1) -> std::io::Result<Self> }
    fields! {
        Config: node, call_timeout, scrub_interval, seed, wall_clock, may_found, admits_joiners, self_repair,
        watch_bytes, history
    }
    members! {
        [I: Into<NodeId>, A: ToString, I1: IntoIterator<Item = (I, A)>] for (I, A, I1), Config: new::<I, A>(I,
        I1) -> Self
    }
    members! {
        [I1: Into<NodeId>, I2: ToString, I3: ToString, I4: IntoIterator<Item = I3>] for (I1, I2, I3, I4),
        Config: joining(I1, I2, I4) -> Self
    }
    members! {
        [I: Into<NodeId>, A: ToString, I1: Into<String>, I2: IntoIterator<Item = (I, A)>] for (I, A, I1, I2),
        Config: cluster::<I, A>(I1, I, I2) -> Self
    }
    members! { Config: learner(Self) -> Self, election_timeout(Self, std::time::Duration) -> Self }
    #[cfg(feature = "tls")]
    members! { Config: tls(Self, Tls) -> Self }
    members! { [I1: ToString] for (I1,), Config: listen_at(Self, I1) -> Self }
    variants! { Failure: Halted(f0), Panicked(f0), Cancelled; _ }
    members! {
        [S: replica::StateMachine, W: std::io::Write + Send + 'static] for (W,), Handle<S>: backup::<W>(&Self,
        W).await -> std::io::Result<W>, backup_local::<W>(&Self, W).await -> std::io::Result<W>
    }
    members! {
        [S: typed::TypedMachine] Handle<S>: write(&Self, S::Command).await -> Result<S::Reply, CallError>,
        read(&Self, S::Query).await -> Result<S::Reply, CallError>, write_once(&Self, replica::SessionId, u64,
        S::Command).await -> Result<S::Reply, CallError>, write_until_known(&Self, S::Command).await ->
        Result<S::Reply, CallError>, read_local(&Self, S::Query, Freshness).await -> Result<S::Reply,
        CallError>
    }
    members! {
        [S: replica::StateMachine] Handle<S>: call(&Self, clerk::Call).await -> Result<replica::Outcome,
        CallError>, open_session(&Self).await -> Result<replica::SessionId, CallError>, close_session(&Self,
        replica::SessionId).await -> Result<(), CallError>, id(&Self) -> NodeId, role(&Self) ->
        tokio::sync::watch::Receiver<RoleChange>, status(&Self).await -> Result<node::Status, CallError>,
        ended(&Self).await -> Result<(), Failure>, shutdown(&Self).await -> Result<(), Failure>,
        change_members(&Self, raft::Change).await -> Result<(), CallError>, transfer_leadership(&Self,
        Option<NodeId>).await -> Result<(), CallError>, upgrade(&Self).await -> Result<(), CallError>,
        role(&Self), next_role(&Self, RoleChange).await -> Option<RoleChange>, health(&Self).await ->
        Result<Health, CallError>, metrics(&Self).await -> Result<String, CallError>, warnings(&Self).await ->
        Result<Vec<String>, CallError>, leave(&Self).await -> Result<(), CallError>, snapshot(&Self).await ->
        Result<(), CallError>, align_states(&Self).await -> Result<(), CallError>
    }
    members! {
        [S: replica::StateMachine, T: Send + 'static, I1: FnOnce(&S) -> T + Send + 'static] for (T, I1),
        Handle<S>: inspect::<T>(&Self, I1).await -> Result<T, CallError>, inspect_local::<T>(&Self, I1).await
        -> Result<T, CallError>, watch::<T>(&Self, I1).await -> Result<(T, Watch<S>), CallError>
    }
    members! {
        [S: replica::StateMachine, I1: Into<NodeId>, I2: ToString] for (I1, I2), Handle<S>: add_learner(&Self,
        I1, I2).await -> Result<(), CallError>
    }
    members! {
        [S: replica::StateMachine, I1: Into<NodeId>] for (I1,), Handle<S>: promote(&Self, I1).await ->
        Result<(), CallError>, remove(&Self, I1).await -> Result<(), CallError>, set_priority(&Self, I1,
        u8).await -> Result<(), CallError>
    }
    members! { [M: Model + Sync] Handle<Typed<M>>: reader(&Self) }
    members! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>, I2: IntoIterator<Item = I1>] for (I1, I2),
        History<S>: open(I2) -> Result<Self, HistoryError>
    }
    members! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>] for (I1,), History<S>: trust(Self, I1) ->
        Result<Self, HistoryError>
    }
    members! {
        [S: replica::StateMachine] History<S>: state(&Self) -> &S, index(&Self) -> raft::LogIndex,
        range(&Self) -> std::ops::RangeInclusive<raft::LogIndex>, committed(&Self) -> raft::LogIndex,
        seek(&mut Self, Until) -> Result<(), HistoryError>, verify(&Self) ->
        Result<std::ops::RangeInclusive<raft::LogIndex>, HistoryError>, into_recovery(Self) -> Recovery<S>
    }
    members! {
        [S: typed::TypedMachine] History<S>: next_change(&mut Self) -> Result<Option<Applied<<S as
        typed::TypedMachine>::Command, <S as typed::TypedMachine>::Reply>>, HistoryError>, next_command(&mut
        Self) -> Result<Option<S::Command>, HistoryError>
    }
    variants! { HistoryError: Files(f0), Reply(f0, f1), NothingCompared, OutOfRange(f0); _ }
    variants! { Loss: None, Unlikely, Possible, Known; _ }
    members! {
        [M: Model + Sync, T, I1: FnOnce(&M) -> T] for (T, I1), ModelReader<M>: read_with::<T>(&Self, I1).await
        -> Result<T, CallError>, read_local_with::<T>(&Self, Freshness, I1).await -> Result<T, CallError>
    }
    members! {
        [M: Model + Sync] ModelReader<M>: read(&Self, M::Query).await -> Result<M::Reply, CallError>,
        read_local(&Self, M::Query, Freshness).await -> Result<M::Reply, CallError>
    }
    members! { [T] QueryWatch<T>: changed(&mut Self).await -> Result<T, CallError> }
    members! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>, I2: IntoIterator<Item = I1>] for (I1, I2),
        Recovery<S>: read(I2) -> std::io::Result<Self>
    }
    members! { [S: replica::StateMachine] Recovery<S>: report(&Self) -> &RecoveryReport }
    members! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>, I2: Into<NodeId>, I3: ToString] for (I1, I2,
        I3), Recovery<S>: found(Self, I1, I2, I3) -> std::io::Result<RecoveryReport>
    }
    members! {
        [S: replica::StateMachine + Durable, I1: AsRef<std::path::Path>, I2: IntoIterator<Item = I1>] for (I1,
        I2), Recovery<S>: read_on_disk(S, I2) -> std::io::Result<Self>
    }
    fields! { RecoveryReport: last_index, loss }
    members! { Retention: new(std::time::Duration, u64) -> Self }
    variants! { StartError: Config(f0), System(f0), InUse(f0), Open(f0); _ }
    variants! { Storage: Files(f0), Memory(f0); _ }
    members! { [I1: tokio::net::ToSocketAddrs] for (I1,), Tcp: bind(I1).await -> std::io::Result<Self> }
    members! { Tcp: local_addr(&Self) -> std::io::Result<std::net::SocketAddr> }
    #[cfg(feature = "tls")]
    members! { Tcp: with_tls(Self, Tls) -> TlsTcp }
    #[cfg(feature = "tls")]
    members! {
        [I1: AsRef<std::path::Path>, I2: AsRef<std::path::Path>, I3: AsRef<std::path::Path>] for (I1, I2, I3),
        Tls: from_pem_files(I1, I2, I3) -> std::io::Result<Self>
    }
    #[cfg(feature = "tls")]
    members! {
        [I1: AsRef<[u8]>, I2: AsRef<[u8]>, I3: AsRef<[u8]>] for (I1, I2, I3), Tls: from_pem(I1, I2, I3) ->
        std::io::Result<Self>
    }
    #[cfg(feature = "tls")]
    members! { Tls: metrics(&Self) -> String }
    #[cfg(feature = "tls")]
    members! { TlsTcp: local_addr(&Self) -> std::io::Result<std::net::SocketAddr> }
    implement! {
        [MyStream: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static, MyIncoming: Send +
        'static] Transport, for (MyStream, MyIncoming), where [Send + Sync + 'static] { type Stream =
        MyStream; type Incoming = MyIncoming; fn dial(&self, _: NodeId, _: &str) -> impl Future<Output =
        std::io::Result<Self::Stream>> + Send { async { any() } } fn accept(&self) -> impl Future<Output =
        std::io::Result<Self::Incoming>> + Send { async { any() } } fn handshake(&self, _: Self::Incoming) ->
        impl Future<Output = std::io::Result<Self::Stream>> + Send { async { any() } } } fn
        check_own_address(&self, _: &str) -> std::io::Result<()> { any() } fn admit_clients(&mut self) { any()
        }
    }
    members! { [S] Watch<S>: index(&Self) -> raft::LogIndex }
    members! {
        [S: typed::TypedMachine] Watch<S>: recv(&mut Self).await -> Result<Applied<S::Command, S::Reply>,
        WatchError>
    }
    variants! { WatchError: Missed, Unreadable(f0), Stopped; _ }
    functions! { [I: Interface]: connect::<I>(ClientConfig) -> std::io::Result<Client<I>> }
    functions! {
        [I: Interface, I1: Transport]: connect_over::<I>(ClientConfig, I1) -> std::io::Result<Client<I>>
    }
    functions! { [I1: Into<NodeId>, I2: ToString]: found_from(Export, &Files, I1, I2) -> std::io::Result<()> }
    functions! {
        [S: replica::StateMachine, I1: AsRef<std::path::Path>, I2: IntoIterator<Item = I1>, I3:
        AsRef<std::path::Path>, I4: Into<NodeId>, I5: ToString]: recover::<S>(I2, I3, I4, I5) ->
        std::io::Result<RecoveryReport>
    }
    functions! {
        [I1: std::io::Read + std::io::Seek + Send + 'static, I2: Into<NodeId>, I3: ToString]: restore(I1,
        &Files, I2, I3) -> std::io::Result<()>
    }
    functions! {
        [S: typed::TypedMachine, I1: Transport]: serve::<S>(&Handle<S>, I1, Access<S::Command, S::Query>)
    }
    functions! {
        [S: replica::StateMachine, I1: Into<Storage>, I2: Transport]: spawn::<S>(Config, I1, I2) ->
        Result<Handle<S>, StartError>
    }
    functions! {
        [S: replica::StateMachine + Durable, I1: Into<Storage>, I2: Transport]: spawn_on_disk::<S>(Config, S,
        I1, I2) -> Result<Handle<S>, StartError>
    }
    functions! {
        [M: Model, I1: AsRef<std::path::Path>]: start::<M>(Config, I1).await -> Result<Node<M>, StartError>
    }
}

mod in_quorate_tokio_memory {
    use super::*;
    use quorate_tokio::memory::{Disk, Endpoint, Network};
    members! { [I1: ToString] for (I1,), Network: bind(&Self, I1) -> Endpoint }
}
