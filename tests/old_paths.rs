//! What was public in a release still is, and can be called, written, matched and implemented as it could then.
//! `.ci/old_paths.py` writes this file from rustdoc's JSON of each release up to 4abdc01.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(unused, deprecated, elided_lifetimes_in_paths, explicit_outlives_requirements, clippy::all)]

#[macro_use]
mod released;
#[path = "released/core.rs"]
mod of_core;
#[path = "released/store.rs"]
mod of_store;

use quorate::{bytes::Bytes, *};
use released::any;

#[path = "released"]
mod through_quorate_store {
    #[path = "store.rs"]
    mod of_store;

    use super::{Bytes, any};
    use quorate_core::*;
    use quorate_store::*;
}

mod in_node_testing {
    use super::*;
    use node::testing::{Failure, Scenario};
    members! { Failure: check(&Self) -> &str, seed(&Self) -> Option<u64>, script(&Self) -> String }
    members! {
        [D: typed::Database, P: 'static, I1: Fn() -> P + 'static, I2: Fn(&P) -> D + 'static] for (P, I1, I2),
        Scenario<typed::OnDisk<D>>: on_disk::<P>(I1, I2) -> Self
    }
    members! { [S: typed::TypedMachine + std::fmt::Debug] Scenario<S>: new() -> Self }
    members! {
        [S: typed::TypedMachine + std::fmt::Debug, I1: IntoIterator<Item = S::Command>] for (I1,),
        Scenario<S>: commands(Self, I1) -> Self, setup(Self, I1) -> Self
    }
    members! {
        [S: typed::TypedMachine + std::fmt::Debug, I1: Fn(&mut rng::Rng, &S) -> S::Command + 'static] for
        (I1,), Scenario<S>: generate(Self, I1) -> Self
    }
    members! {
        [S: typed::TypedMachine + std::fmt::Debug + typed::TypedMachine<Command: for<'a>
        arbitrary::Arbitrary<'a>>] Scenario<S>: arbitrary(Self) -> Self
    }
    members! {
        [S: typed::TypedMachine + std::fmt::Debug, I1: IntoIterator<Item = S::Query>] for (I1,), Scenario<S>:
        queries(Self, I1) -> Self
    }
    members! {
        [S: typed::TypedMachine + std::fmt::Debug, I1: Fn(&S, replica::Context) + 'static] for (I1,),
        Scenario<S>: invariant(Self, I1) -> Self
    }
    members! {
        [S: typed::TypedMachine + std::fmt::Debug, I1: Fn(&S, &node::testing::History<S::Command, S::Query,
        S::Reply>) + 'static] for (I1,), Scenario<S>: at_end(Self, I1) -> Self
    }
    members! {
        [S: typed::TypedMachine + std::fmt::Debug, Old] for (Old,), Scenario<S>: upgrading_from::<Old>(Self,
        Scenario<Old>) -> Self
    }
    members! {
        [S] Scenario<S>: seeds(Self, std::ops::Range<u64>) -> Self, run(&Self), find(&Self) ->
        Option<Failure>, fuzz(&Self, &[u8]), replay(&Self, &str)
    }
}

mod in_quorate {
    use super::*;
    use quorate::{
        app, budget, bytes, clerk, client, codec, command, contract, gateway, input, kv, node, pubsub, raft,
        redis, remote, replica, rng, script, shard, storage, time, typed,
    };
}

mod in_raft {
    use super::*;
    use raft::*;
    members! {
        [H: std::hash::Hasher + Clone] for (H,), Raft: fingerprint::<H>(&Self, &dyn Fn(NodeId) -> NodeId, &mut
        H)
    }
}

mod in_replica {
    use super::*;
    use replica::request_of;
    functions! { : request_of(&[u8]) -> Option<replica::Request> }
}

mod in_sim {
    use super::*;
    use sim::{
        Plan, Report, Requests, Shrunk, Violation, Workload, check_disk, check_machine, hunt, lines,
        requests, run, run_recorded, shrink,
    };
    literal! { Plan: { seed, profile, nodes, faults_end, end, quirks, faults, errands, clients } }
    members! {
        Plan: draw(u64, Option<sim::Profile>, Option<u64>, u64) -> Self, of_choices(u64, u64, u32,
        &[(time::Micros, u8, u64)], &[sim::faults::Population]) -> Self, settings(&Self) -> sim::Settings,
        set_back(u64, Option<u64>, u64) -> Self
    }
    literal! {
        Report: { seed, violation, stuck, hash, events, simulated, operations, tally, trace, forgotten }
    }
    members! { [S, M, F] Requests<S, M, F>: new(fn() -> M, F) -> Self }
    members! { [S: replica::StateMachine, F] Requests<S, sim::check::Itself<S>, F>: of_itself(F) -> Self }
    literal! { Shrunk: { plan, report, tried } }
    literal! { Violation: { seed, at, node, what } }
    members! { Violation: checker(&Self) -> &str }
    implement! {
        [MyMachine: replica::StateMachine, MyModel: sim::check::Model] Workload, for (MyMachine, MyModel),
        where [] { type Machine = MyMachine; type Model = MyModel; fn model(&self) -> Self::Model { any() } fn
        next(&mut self, _: u64, _: &mut rng::Rng) -> <Self::Model as sim::check::Model>::Op { any() } fn
        travel(&self, _: &<Self::Model as sim::check::Model>::Op) -> sim::workload::Travel { any() } fn
        reply(&self, _: sim::workload::Heard) -> <Self::Model as sim::check::Model>::Reply { any() } } fn
        on_a_connection(&self, _: <Self::Model as sim::check::Model>::Op) -> Vec<<Self::Model as
        sim::check::Model>::Op> { any() } fn replied(&mut self, _: u64, _: &<Self::Model as
        sim::check::Model>::Op, _: &<Self::Model as sim::check::Model>::Reply) { any() } fn complete(&self, _:
        &mut sim::check::HistoryOf<Self::Model>, _: &[sim::check::Committed]) { any() } fn judge(&self, _:
        &sim::check::HistoryOf<Self::Model>, _: &sim::check::Replayed) -> Result<Option<&'static str>, String>
        { any() }
    }
    functions! { [W: Workload]: run::<W>(&Plan, W) -> Report, run_recorded::<W>(&Plan, W) -> Report }
    functions! {
        [W: Workload, I1: Fn() -> W, I2: FnMut() -> bool]: shrink::<W>(&Plan, I1, I2) -> Option<Shrunk>
    }
}

mod in_sim_check {
    use super::*;
    use sim::check::Model;
    implement! {
        [MyOp: Clone + PartialEq + std::fmt::Debug, MyReply: Clone + PartialEq + std::fmt::Debug] Model, for
        (MyOp, MyReply), where [] { type Op = MyOp; type Reply = MyReply; fn step(&mut self, _:
        replica::Context, _: &Self::Op) -> Self::Reply { any() } fn request(_: &Self::Op) ->
        Option<replica::Request> { any() } } fn is_read(_: &Self::Op) -> bool { any() } fn admits(_:
        &Self::Op, _: &Self::Reply, _: &Self::Reply) -> bool { any() } fn parts(_: &Self::Op, _:
        Option<&Self::Reply>) -> Vec<sim::check::Part<Self::Op, Self::Reply>> { any() } fn overwrites(_:
        &Self::Op) -> bool { any() } fn commands(_: &Bytes) -> Vec<Bytes> { any() } fn kept_bytes(_:
        &Self::Reply) -> u64 { any() } const LOG_TIME: bool = any(); fn correct_unix_time(&mut self, _:
        replica::Context, _: i64) { any() } fn pass(&mut self, _: replica::Context, _: usize) { any() } fn
        turns(&mut self, _: replica::Context, _: time::Millis) -> Vec<time::Millis> { any() } fn
        is_logged_read(_: &[u8]) -> bool { any() }
    }
}

mod in_sim_conformance {
    use super::*;
    use sim::conformance::{check_disk, check_machine, hunt, lines, requests};
    functions! { [I1: FnMut(&storage::DiskOp) -> storage::DiskResult]: check_disk(I1) }
    functions! {
        [S: replica::StateMachine, I1: FnMut(&mut rng::Rng) -> replica::Request]: check_machine::<S>(I1),
        requests::<S>(I1)
    }
    functions! { [W: sim::Workload, I1: Fn() -> W]: hunt::<W>(u64, I1) }
    functions! { [S: gateway::Service, I1: FnMut(&mut rng::Rng) -> String]: lines::<S>(I1) }
}

mod in_sim_trace {
    use super::*;
    use sim::trace::{render_html, timeline};
    functions! {
        ['a, I1: IntoIterator<Item = &'a sim::TraceEvent>]: render_html(&sim::trace::RunFacts, I1) -> String,
        timeline(&sim::trace::RunFacts, I1, Option<&[u8]>) -> String
    }
}

mod in_storage_fuzz {
    use super::*;
    use storage::fuzz::{load_arbitrary, recover_arbitrary};
    functions! { : load_arbitrary(&[u8]) -> bool, recover_arbitrary(&[u8]) -> bool }
}

mod in_storage_survey {
    use super::*;
    use storage::survey::{Part, RecordPart, Survey, raise_version};
    literal! { Part: { file, offset, len } }
    members! { Part: touches(&Self, storage::FileName, u64, u64) -> bool }
    literal! { RecordPart: { part, index, proven } }
    members! { RecordPart: lengths(&Self) -> [Part; 2] }
    literal! { Survey: { identity, vote, vote_proven, segments, records, snapshot } }
    members! {
        ['a, I1: IntoIterator<Item = (storage::FileName, &'a [u8])>] for (I1,), Survey: of(I1) -> Option<Self>
    }
    members! { Survey: proven(&Self).last() -> Option<&RecordPart> }
    functions! { : raise_version(storage::FileName, &mut [u8]) -> Option<Part> }
}
