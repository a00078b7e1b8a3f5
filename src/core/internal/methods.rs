//! The methods of public types that only the other crates of Quorate may call.
//!
//! Each method is `pub(crate)`, and is documented where it is defined. A trait of this module forwards to it, so another
//! crate gets them all with `use quorate_core::internal::methods::*`.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::{Catalog, Confirmation, DoorDirectory, DoorPort, Gate, Gauges, Settings};
use crate::budget::MemoryBudget;
use crate::clerk::{Call, Clerk, Room};
use crate::codec::frame::Frame;
use crate::defrag::{Pass, Walk};
use crate::input::Input;
use crate::node::embedded::{self, Embedded, Freshness};
use crate::node::{self, Job, Node, Options};
use crate::raft::{
    ClockCorrection, Configuration, Entry, LogId, LogIndex, Message, NodeId, Promise, Raft, Stamp, Term,
    Version,
};
use crate::remote::Door;
use crate::replica::redis::Usage;
use crate::replica::{
    self, Refused, Replica, ReplicaRestorer, Request, Restored, Saves, StateMachine, Summary, Supervisor,
    Task,
};
use crate::storage::Backup;
use crate::storage::testing::MemoryDisk;
use crate::time::{Micros, Millis, Now};
use crate::typed::{Model, Typed};

/// Declares a trait, and implements each of its methods by the type's own method of the same name.
macro_rules! expose {
    ($(
        impl $name:ident $(<$($parameter:ident $(: $bound:path)?),*>)? for $type:ty {
            $($(#[$condition:meta])? fn $method:ident($($argument:ident: $of:ty),* $(,)?) $(-> $result:ty)?;)*
        }
    )*) => {$(
        pub trait $name $(<$($parameter $(: $bound)?),*>)?: Sized {
            $($(#[$condition])? fn $method($($argument: $of),*) $(-> $result)?;)*
        }

        impl $(<$($parameter $(: $bound)?),*>)? $name $(<$($parameter),*>)? for $type {
            $(
                $(#[$condition])?
                #[inline]
                fn $method($($argument: $of),*) $(-> $result)? {
                    Self::$method($($argument),*)
                }
            )*
        }
    )*};
}

expose! {
    impl MemoryBudgetMethods for MemoryBudget {
        fn clients(self: &Self) -> u64;
        fn fitting_maxmemory(self: &Self) -> Option<u64>;
        fn free(self: &Self) -> Option<u64>;
        fn has_outgrown(self: &Self, opened: &Self) -> bool;
        fn is_exhausted(self: &Self) -> bool;
        fn request(self: &Self) -> usize;
        fn room_for_messages(self: &Self) -> usize;
        fn room_for_requests(self: &Self) -> usize;
    }

    impl InputMethods for Input {
        fn capacity(self: &Self) -> usize;
        fn give(self: &mut Self, bytes: Bytes);
        fn give_back(self: &mut Self, spares: &mut Vec<BytesMut>, most: usize);
        fn lend(self: &mut Self, spares: &mut Vec<BytesMut>);
    }

    impl FrameMethods for Frame {
        fn seal(parts: impl IntoIterator<Item = Bytes>) -> Self;
    }

    impl RaftMethods for Raft {
        fn configurations(self: &Self, index: LogIndex) -> impl DoubleEndedIterator<Item = &Configuration>;
        fn fail_entry(self: &mut Self, index: LogIndex, void: Option<Bytes>);
        fn hold_trials(self: &mut Self);
        fn is_on_trial(self: &Self, index: LogIndex) -> bool;
        fn is_sticky(self: &Self) -> bool;
        fn last_id(self: &Self) -> LogId;
        fn pass_trials(self: &mut Self, index: LogIndex);
        fn promise(self: &Self) -> Promise;
        fn raised(self: &Self) -> Option<Version>;
        fn reading(self: &Self, now: Now) -> Option<(Term, Stamp)>;
        fn transferring(self: &Self) -> Option<NodeId>;
    }

    impl ClockCorrectionMethods for ClockCorrection {
        fn trouble(self: &Self) -> Option<String>;
    }

    impl EntryMethods for Entry {
        fn packed_len(self: &Self) -> usize;
    }

    impl MessageMethods for Message {
        fn is_reply(self: &Self) -> bool;
    }

    impl VersionMethods for Version {
        fn common(self: Self, other: Self) -> Self;
    }

    impl ReplicaMethods<S: StateMachine> for Replica<S> {
        fn catalog(self: &Self) -> &Catalog;
        fn config(self: &Self) -> &replica::Config;
        fn interrupted_entry(self: &Self) -> Option<LogIndex>;
        fn is_snapshot_pressing(self: &Self) -> bool;
        fn saves(self: &Self) -> Saves;
        fn session_bytes(self: &Self) -> u64;
        fn switches(self: &Self) -> u64;
        fn usage(self: &Self) -> Usage;
    }

    impl ReplicaRestorerMethods<S: StateMachine> for ReplicaRestorer<S> {
        fn state_mut(self: &mut Self) -> &mut S::Restorer;
        fn time(self: &Self) -> (Millis, i64);
    }

    impl RestoredMethods<S: StateMachine> for Restored<S> {
        fn summary(self: &Self) -> Summary;
    }

    impl RequestMethods for Request {
        fn bare(self: &Self) -> &Self;
        fn bare_mut(self: &mut Self) -> &mut Self;
        fn command_mut(self: &mut Self) -> Option<&mut Bytes>;
    }

    impl TaskMethods<S: StateMachine> for Task<S> {
        fn entry(self: &Self) -> Option<LogIndex>;
    }

    impl MemoryDiskMethods for MemoryDisk {
        fn unbreakable() -> Self;
    }

    impl CallMethods for Call {
        fn is_command(self: &Self) -> bool;
        fn is_read(self: &Self) -> bool;
        fn len(self: &Self) -> usize;
    }

    impl ClerkMethods<T> for Clerk<T> {
        fn room(self: &Self) -> Room;
    }

    impl NodeMethods<S: StateMachine> for Node<S> {
        fn can_do(self: &Self) -> Version;
        #[cfg(feature = "sim")]
        fn defer_heavy_work(self: &mut Self, threshold: u64);
        fn defragment(self: &mut Self, pass: &mut Pass) -> Walk;
        fn gauges(self: &Self) -> Gauges<'_, S>;
        fn is_handing_over(self: &Self) -> bool;
        fn is_recovering(self: &Self) -> bool;
        fn keep_segments(self: &mut Self, keeps: bool);
        fn limit_tracked_keys(self: &mut Self, most: usize);
        fn reach(self: &mut Self, address: &str);
        fn scrub_every(self: &mut Self, interval: Option<Micros>);
        fn set_thrifty(self: &mut Self, is_thrifty: bool);
        fn start_scrub(self: &mut Self) -> Option<u64>;
        fn supervise(self: &mut Self, supervisor: Supervisor);
        fn visit_for_backup(
            self: &mut Self,
            deadline: Micros,
            then: impl FnOnce(Result<(Backup, LogId, u128), Refused>) + Send + 'static,
        );
    }

    impl NodeConfigMethods for node::Config {
        fn max_frame_bytes(self: &Self) -> usize;
        fn replica(self: &Self) -> replica::Config;
        fn storage(self: &Self) -> Settings;
    }

    impl FaultMethods for node::Fault {
        fn exit_code(self: &Self) -> u8;
    }

    impl JobMethods<S: StateMachine> for Job<S> {
        fn interrupted_entry(self: &Self) -> Option<LogIndex>;
        fn is_needed_to_start(self: &Self) -> bool;
    }

    impl OptionsMethods for Options {
        fn prefer_snapshots(self: Self, prefers_snapshots: bool) -> Self;
    }

    impl EmbeddedMethods<S: StateMachine, T> for Embedded<S, T> {
        fn abandon_write(self: &mut Self);
        fn admit(self: &mut Self, tag: T, freshness: Freshness, waited: Micros);
        fn advise(self: &mut Self, advice: super::Advice);
        fn await_founding_call(self: &mut Self);
        fn awaits_upgrades(self: &Self) -> bool;
        fn confirmation(self: &Self) -> Option<Confirmation>;
        fn is_gathering(self: &Self) -> bool;
        fn is_gathering_writes(self: &Self) -> bool;
        fn is_removed(self: &Self) -> bool;
        fn readable_database(self: &Self) -> Option<crate::Context>;
        fn join_barrier(self: &mut Self, tag: T, readers: usize);
        fn new_door_directory(self: &Self, known: Option<&DoorDirectory>) -> Option<DoorDirectory>;
        fn newer_member(self: &Self) -> Option<(NodeId, Version)>;
        fn publish_door(self: &mut Self, port: DoorPort);
        fn room(self: &Self) -> Room;
        fn share(self: &mut Self, gate: Arc<dyn Gate<S>>);
    }

    impl ClientConfigMethods for crate::remote::Config {
        fn learning(self: Self, protection: Option<super::Protection>) -> Self;
        fn validate(self: &Self) -> Result<(), crate::raft::ConfigError>;
    }

    impl AccessMethods<C, Q> for crate::remote::Access<C, Q> {
        fn has_admin(self: &Self) -> bool;
    }

    impl DoorMethods for Door {
        fn awaits_change(self: &Self) -> bool;
        fn counts(self: &Self) -> super::metrics::DoorCounts;
        fn limit_sockets(self: &mut Self, most: usize);
        fn listen_at(self: &mut Self, address: core::net::SocketAddr, has_tls: bool) -> DoorPort;
        fn set_directory(self: &mut Self, directory: &DoorDirectory);
        fn memory(self: &Self) -> usize;
    }

    impl EmbeddedConfigMethods for embedded::Config {
        fn of_node(node: node::Config, random: u128) -> Self;
    }

    impl FreshnessMethods for Freshness {
        fn least_index(self: Self, confirmed: impl FnOnce() -> Option<(LogIndex, Micros)>) -> Option<LogIndex>;
    }
}

/// Returns the model of `state` for readers on other threads. As a method, this would hide a model's own `share`.
pub fn share_model<M: Model + Sync>(state: &mut Typed<M>) -> Arc<M> {
    Typed::share(state)
}
