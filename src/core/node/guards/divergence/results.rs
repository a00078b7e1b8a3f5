//! Keeps the evidence about builds across restarts: the state that a replay must repeat (`replica/recheck.rs`), the
//! peers whose states differ, and the conclusions of `trust.rs`.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Divergence;
use super::trust::{Record, Split, Trust};
use crate::node::context::{Context, Scene, Situation};
use crate::node::files::job::Work;
use crate::raft::{LogIndex, NodeId, Term};
use crate::replica::{Range, Recheck, Replay, Replica, Results, StateMachine};
use crate::storage::{DiskError, Identity, ReadResults, WriteResults};

/// The content of the file `results`, as CBOR.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Content {
    results: Results,
    differences: Vec<(NodeId, LogIndex)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    doubted_at: Option<LogIndex>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    split: Option<Split>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unanswered_until: Option<Term>,
}

impl Content {
    fn of(file: Bytes, identity: &Identity) -> Self {
        ReadResults(file)
            .newest(identity)
            .and_then(|(_, it)| ciborium::from_reader(&*it).ok())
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
pub(super) struct Stored {
    /// The file as the start has read it.
    found: ReadResults,
    /// The newest content, unless its write has failed.
    content: Option<Content>,
    /// The last generation that is known to be intact.
    generation: u64,
    is_writing: bool,
    has_warned: bool,
}

impl Divergence {
    /// Keeps the file as the start has `found` it, until the directory's identity is known.
    pub(in crate::node) fn results_read(&mut self, found: ReadResults) {
        self.stored.found = found;
    }

    #[cfg(test)]
    pub(in crate::node) const fn set_writing_results(&mut self, is_writing: bool) {
        self.stored.is_writing = is_writing;
    }

    pub(in crate::node) const fn is_writing_results(&self) -> bool {
        self.stored.is_writing
    }

    /// Reads what the last process has stored, and returns the check for a replay of the entries `log`.
    pub(in crate::node) fn begin_recheck(&mut self, log: Range, node: &Situation) -> Recheck {
        let stored = &mut self.stored;
        let found = mem::take(&mut stored.found);
        let (generation, bytes) = node.identity.and_then(|it| found.newest(&it)).unwrap_or_default();
        stored.generation = generation;
        let content: Content = ciborium::from_reader(&*bytes).unwrap_or_default();
        let results = content.results.clone();
        self.stored.content = Some(content);
        // The results are those of another database, if an operator has replaced that by an empty one.
        let is_replaced = node.has_database && log.after == 0;
        Recheck::new(if is_replaced { Results::default() } else { results }, log)
    }

    /// Takes over the conclusions of the last process for a new `replica`, whose Raft has stored a term and a last index.
    pub(in crate::node) fn resume<S: StateMachine>(
        &mut self,
        replica: &mut Replica<S>,
        (term, last): (Term, LogIndex),
        node: &Situation,
    ) {
        let Content { differences, doubted_at, split, unanswered_until, .. } =
            self.stored.content.clone().unwrap_or_default();
        // Release 0.2.0 has also stored the other replies of a database without fingerprints, which no comparison would end.
        if self.has_fingerprints(node) {
            self.recall(&differences);
        }
        self.trust = Trust::recalled(Record { doubted_at, split, unanswered_until }, term, last);
        self.tell_replica(replica);
    }

    /// Writes the file if its content has changed, and logs a replay that has differed.
    pub(in crate::node) fn store_results<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        let (Some(replica), Some(identity), Some(_)) = (cx.replica(), cx.node.identity, cx.node.program)
        else {
            return;
        };
        let Record { doubted_at, split, unanswered_until } = self.trust.record();
        let results = replica.recheck.results().clone();
        let content = Content { results, differences: self.lasting(), doubted_at, split, unanswered_until };
        let warning = self.changed_replay(cx.scene());
        let stored = &mut self.stored;
        if let Some(text) = warning.filter(|_| !mem::replace(&mut stored.has_warned, true)) {
            cx.out.warn(format!("this node {text}"));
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
        cx.out.start(Work::WriteResults(write));
    }

    /// Writes the file for a clean stop, once all requests have ended.
    pub(in crate::node) fn store_last_results<S: StateMachine>(&mut self, cx: &mut Context<'_, S>) {
        self.trust.note_answer(cx.replica().map_or(0, Replica::last_answered));
        self.trust.note_closed_term(cx.node.term);
        self.store_results(cx);
    }

    /// Handles the end of a write. After a failure, the next housekeeping writes the same half again.
    pub(in crate::node) fn results_written<S: StateMachine>(
        &mut self,
        written: Result<(), DiskError>,
        cx: &mut Context<'_, S>,
    ) {
        let stored = &mut self.stored;
        stored.is_writing = false;
        let Err(error) = written else {
            stored.generation = stored.generation.saturating_add(1);
            return self.store_results(cx);
        };
        stored.content = None;
        if matches!(error, DiskError::NotFound(_)) {
            stored.generation = 0;
        }
        cx.out.warn_once(format!("could not store the hashes of its results, and will try again: {error}"));
    }

    /// Describes a replay that has given other results, as the rest of a sentence that begins with this node.
    pub(in crate::node) fn changed_replay<S: StateMachine>(&self, scene: Scene<'_, S>) -> Option<String> {
        let Range { after, last } = scene.replica()?.recheck.changed()?;
        Some(format!(
            "has got other results from the log entries {} to {last} than before its restart: a new build has changed a \
             command or the initial state, or the program is not deterministic; restart no other node, and start the \
             earlier build here. If the new results are right, {}",
            after.saturating_add(1),
            scene.node.options.advice.accepting_results()
        ))
    }
}
