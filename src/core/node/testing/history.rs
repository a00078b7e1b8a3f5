//! The calls of a test and the commands that have run, decoded for the test's own assertions.

use alloc::vec::Vec;
use core::ops::Range;

use super::Cluster;
use super::calls::Made;
use super::checker::Execution;
use super::cluster::wall;
use crate::clerk::{Call, CallError};
use crate::raft::NodeId;
use crate::replica::{Context, StateMachine};
use crate::time::{Micros, Millis};
use crate::typed::{self, TypedMachine};

/// What has happened in a test cluster, with commands of the type `C`, queries `Q` and replies `R`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct History<C, Q, R> {
    /// The commands that have run, in the order of the log. This includes those whose callers got no reply.
    pub log: Vec<Applied<C, R>>,
    /// The writes as their callers saw them, in the order in which they began.
    pub writes: Vec<Called<C, R>>,
    /// The same for the reads.
    pub reads: Vec<Called<Q, R>>,
}

/// A command that has run.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Applied<C, R> {
    /// The log index and the time that `apply` was given.
    pub context: Context,
    /// The command.
    pub command: C,
    /// What `apply` has returned.
    pub reply: R,
}

/// A call and its result.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Called<T, R> {
    /// The node that the caller has asked first.
    pub node: NodeId,
    /// The command or the query.
    pub request: T,
    /// What the caller has got. A call that is still in progress has [`CallError::Undetermined`].
    pub result: Result<R, CallError>,
    /// When the call began and ended, in the microseconds of [`Cluster::now`]. A call in progress ends now.
    pub span: Range<Micros>,
    /// The same on the clock of [`Context::unix_ms`].
    pub unix_ms: Range<Millis>,
}

impl<S: TypedMachine> Cluster<S> {
    /// Returns all calls so far, and the commands that have run. Calls with raw bytes that are not values of these
    /// types are left out.
    pub fn history(&self) -> History<S::Command, S::Query, S::Reply> {
        self.records().decode::<S>(wall, |context| context)
    }
}

impl<S: StateMachine> Cluster<S> {
    pub(super) fn records(&self) -> Records<'_> {
        Records {
            log: self.checker.runs().collect(),
            calls: self.callers.made.values().collect(),
            now: self.now,
        }
    }
}

/// A history whose values are still encoded.
pub(super) struct Records<'a> {
    pub(super) log: Vec<&'a Execution>,
    pub(super) calls: Vec<&'a Made>,
    pub(super) now: Micros,
}

impl Records<'_> {
    /// The functions convert a time and a context of the cluster to what the state sees.
    pub(super) fn decode<S: TypedMachine>(
        &self,
        time: impl Fn(Micros) -> Millis,
        context: impl Fn(Context) -> Context,
    ) -> History<S::Command, S::Query, S::Reply> {
        let log = self.log.iter().filter_map(|run| {
            Some(Applied {
                context: context(run.context),
                command: typed::decode(&run.command).ok()?,
                reply: typed::read_reply(run.reply.as_ref()?).ok()?,
            })
        });
        let mut history = History { log: log.collect(), writes: Vec::new(), reads: Vec::new() };
        for made in &self.calls {
            let (ended, result) = made.end.clone().unwrap_or((self.now, Err(CallError::Undetermined)));
            let (node, result) = (made.node, result.and_then(typed::decode_reply));
            let (span, unix_ms) = (made.began..ended, time(made.began)..time(ended));
            match &made.call {
                Call::Write(bytes) | Call::WriteUntilKnown(bytes) => {
                    let called = |request| Called { node, request, result, span, unix_ms };
                    history.writes.extend(typed::decode(bytes).map(called));
                }
                Call::Read(bytes) => {
                    let called = |request| Called { node, request, result, span, unix_ms };
                    history.reads.extend(typed::decode(bytes).map(called));
                }
                Call::Other(_) => {}
            }
        }
        history
    }
}
