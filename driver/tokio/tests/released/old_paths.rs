//! What was public in a release still is, and can be called, written, matched and implemented as it could then.
//! `.ci/old_paths.py` writes this file from rustdoc's JSON of 0a5451e, 4e3138e, 7a7c1b6, 6a98960, 00fbc18.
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
    use quorate_core::{Context, Model, Typed, bytes};
}

mod in_quorate_files {
    use super::*;
    use quorate_files::{Files, Lanes, LockError};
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
        &mut Vec<node::Event<S>>), join(Self), log_syncs(&Self) -> u64
    }
}

mod in_quorate_tokio {
    use super::*;
    use quorate_tokio::{
        CallError, Config, Context, Database, Durable, Export, Failure, Files, Handle, Import, Model, NodeId,
        OnDisk, Role, RoleChange, StartError, StateError, Storage, Tcp, Transport, Typed, quorate_core,
        restore, spawn, spawn_on_disk,
    };
    fields! { Config: node, call_timeout, scrub_interval, seed, wall_clock }
    members! {
        [I: Into<NodeId>, A: ToString, I1: IntoIterator<Item = (I, A)>] for (I, A, I1), Config: new::<I, A>(I,
        I1) -> Self
    }
    variants! { Failure: Halted(f0), Panicked(f0), Cancelled; _ }
    members! {
        [S: replica::StateMachine, W: std::io::Write + Send + 'static] for (W,), Handle<S>: backup::<W>(&Self,
        W).await -> std::io::Result<W>, backup_local::<W>(&Self, W).await -> std::io::Result<W>
    }
    members! {
        [S: typed::TypedMachine] Handle<S>: write(&Self, S::Command).await -> Result<S::Reply, CallError>,
        read(&Self, S::Query).await -> Result<S::Reply, CallError>, write_once(&Self, replica::SessionId, u64,
        S::Command).await -> Result<S::Reply, CallError>
    }
    members! {
        [S: replica::StateMachine] Handle<S>: call(&Self, clerk::Call).await -> Result<replica::Outcome,
        CallError>, open_session(&Self).await -> Result<replica::SessionId, CallError>, close_session(&Self,
        replica::SessionId).await -> Result<(), CallError>, id(&Self) -> NodeId, role(&Self) ->
        tokio::sync::watch::Receiver<RoleChange>, status(&Self).await -> Result<node::Status, CallError>,
        ended(&Self).await -> Result<(), Failure>, shutdown(&Self).await -> Result<(), Failure>,
        change_members(&Self, raft::Change).await -> Result<(), CallError>, transfer_leadership(&Self,
        Option<NodeId>).await -> Result<(), CallError>, upgrade(&Self).await -> Result<(), CallError>
    }
    members! {
        [S: replica::StateMachine, T: Send + 'static, I1: FnOnce(&S) -> T + Send + 'static] for (T, I1),
        Handle<S>: inspect::<T>(&Self, I1).await -> Result<T, CallError>, inspect_local::<T>(&Self, I1).await
        -> Result<T, CallError>
    }
    members! {
        [S: replica::StateMachine, I1: Into<NodeId>, I2: ToString] for (I1, I2), Handle<S>: add_learner(&Self,
        I1, I2).await -> Result<(), CallError>
    }
    members! {
        [S: replica::StateMachine, I1: Into<NodeId>] for (I1,), Handle<S>: promote(&Self, I1).await ->
        Result<(), CallError>, remove(&Self, I1).await -> Result<(), CallError>
    }
    variants! { StartError: Config(f0), System(f0); _ }
    variants! { Storage: Files(f0), Memory(f0); _ }
    members! { [I1: tokio::net::ToSocketAddrs] for (I1,), Tcp: bind(I1).await -> std::io::Result<Self> }
    members! { Tcp: local_addr(&Self) -> std::io::Result<std::net::SocketAddr> }
    implement! {
        [MyStream: tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static, MyIncoming: Send +
        'static] Transport, for (MyStream, MyIncoming), where [Send + Sync + 'static] { type Stream =
        MyStream; type Incoming = MyIncoming; fn dial(&self, _: NodeId, _: &str) -> impl Future<Output =
        std::io::Result<Self::Stream>> + Send { async { any() } } fn accept(&self) -> impl Future<Output =
        std::io::Result<Self::Incoming>> + Send { async { any() } } fn handshake(&self, _: Self::Incoming) ->
        impl Future<Output = std::io::Result<Self::Stream>> + Send { async { any() } } }
    }
    functions! {
        [I1: std::io::Read + std::io::Seek + Send + 'static, I2: Into<NodeId>, I3: ToString]: restore(I1,
        &Files, I2, I3) -> std::io::Result<()>
    }
    functions! {
        [S: replica::StateMachine, I1: Into<Storage>, I2: Transport]: spawn::<S>(Config, I1, I2) ->
        Result<Handle<S>, StartError>
    }
    functions! {
        [S: replica::StateMachine + Durable, I1: Into<Storage>, I2: Transport]: spawn_on_disk::<S>(Config, S,
        I1, I2) -> Result<Handle<S>, StartError>
    }
}

mod in_quorate_tokio_memory {
    use super::*;
    use quorate_tokio::memory::{Disk, Endpoint, Network};
    members! { [I1: ToString] for (I1,), Network: bind(&Self, I1) -> Endpoint }
}
