//! Keeps the evidence about builds across restarts: the results that a replay must repeat (`replica/recheck.rs`), and
//! the peers whose states differ.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::node::files::job::Work;
use crate::node::{Action, Actions, Job, Node};
use crate::raft::{LogIndex, NodeId};
use crate::replica::{Range, Recheck, Replay, Results, StateMachine};
use crate::storage::{DiskError, Identity, ReadResults, WriteResults};

/// The content of the file `results`, as CBOR.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Content {
    results: Results,
    differences: Vec<(NodeId, LogIndex)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    doubted_at: Option<LogIndex>,
}

impl Content {
    fn of(file: Bytes, identity: &Identity) -> Self {
        ReadResults(file)
            .newest(identity)
            .and_then(|(_, it)| ciborium::from_reader(it).ok())
            .unwrap_or_default()
    }
}

/// Makes `replay` compare its results up to the index `last` with the `file` of results of the node with `identity`.
pub fn expect_results<S: StateMachine>(
    replay: &mut Replay<S>,
    last: LogIndex,
    file: Bytes,
    identity: &Identity,
) {
    let log = Range { after: replay.applied().index, last };
    replay.recheck = Some(Recheck::new(Content::of(file, identity).results, log).into());
}

/// Returns the peers from which the node with `identity` has differed, according to the bytes of its `file` of results.
pub fn differing_peers(file: Bytes, identity: &Identity) -> Vec<NodeId> {
    Content::of(file, identity).differences.into_iter().map(|(peer, _)| peer).collect()
}

#[derive(Debug, Default)]
pub(in crate::node) struct Stored {
    /// The file as the start has read it.
    pub(in crate::node) found: ReadResults,
    /// The newest content, unless its write has failed.
    content: Option<Content>,
    /// The last generation that is known to be intact.
    generation: u64,
    pub(in crate::node) is_writing: bool,
    has_warned: bool,
}

impl<S: StateMachine> Node<S> {
    /// Takes over what the last process has stored, and returns the check for a replay of the entries `log`.
    pub(in crate::node) fn begin_recheck(&mut self, log: Range) -> Recheck {
        let stored = &mut self.builds.stored;
        let found = mem::take(&mut stored.found);
        let (generation, bytes) = self.identity.and_then(|it| found.newest(&it)).unwrap_or_default();
        stored.generation = generation;
        let content: &Content = stored.content.insert(ciborium::from_reader(bytes).unwrap_or_default());
        self.divergence.recall(&content.differences);
        self.divergence.trust.recall(content.doubted_at);
        let results = content.results.clone();
        // The results are those of another database, if an operator has replaced that by an empty one.
        let is_replaced = self.has_database() && log.after == 0;
        Recheck::new(if is_replaced { Results::default() } else { results }, log)
    }

    pub(super) fn housekeep_results(&mut self, out: &mut Actions<S>) {
        if let Some(replica) = self.member.as_mut().map(|it| &mut it.replica) {
            let (saved, applied) =
                (replica.status().snapshot.map_or(0, |it| it.last.index), replica.applied().index);
            replica.recheck.end_range(saved, applied);
        }
        self.store_results(out);
    }

    /// Writes the file if its content has changed, and logs a replay that has differed.
    pub(in crate::node) fn store_results(&mut self, out: &mut Actions<S>) {
        let (Some(replica), Some(identity), Some(_)) = (self.replica(), self.identity, S::PROGRAM) else {
            return;
        };
        let content = Content {
            results: replica.recheck.results().clone(),
            differences: self.divergence.lasting(),
            doubted_at: self.divergence.trust.doubted_at(),
        };
        let warning = self.changed_replay();
        let stored = &mut self.builds.stored;
        if let Some(text) = warning.filter(|_| !mem::replace(&mut stored.has_warned, true)) {
            out.warn(format!("this node {text}"));
        }
        let mut bytes = Vec::new();
        if stored.is_writing
            || stored.content.as_ref() == Some(&content)
            || ciborium::into_writer(&content, &mut bytes).is_err()
        {
            return;
        }
        stored.content = Some(content);
        stored.is_writing = true;
        let write = WriteResults::new(&identity, stored.generation.saturating_add(1), bytes.into());
        out.push(Action::Job(Job::new(Work::WriteResults(write))));
    }

    /// Handles the end of a write. After a failure, the next housekeeping writes the same half again.
    pub(in crate::node) fn results_written(&mut self, written: Result<(), DiskError>, out: &mut Actions<S>) {
        let stored = &mut self.builds.stored;
        stored.is_writing = false;
        let Err(error) = written else {
            stored.generation = stored.generation.saturating_add(1);
            return self.store_results(out);
        };
        stored.content = None;
        if matches!(error, DiskError::NotFound(_)) {
            stored.generation = 0;
        }
        self.notices.warn_once(
            format!("could not store the hashes of its results, and will try again: {error}"),
            out,
        );
    }

    /// Describes a replay that has given other results, as the rest of a sentence that begins with this node.
    pub(in crate::node) fn changed_replay(&self) -> Option<String> {
        let Range { after, last } = self.replica()?.recheck.changed()?;
        Some(format!(
            "has got other results from the log entries {} to {last} than before its restart: a new build has changed a \
             command or the initial state, or the program is not deterministic; restart no other node, and start the \
             earlier build here. If the new results are right, {}",
            after.saturating_add(1),
            self.options.advice.accepting_results()
        ))
    }
}
