//! Records what happens during a simulation run, in up to three forms:
//!
//! * A [hash](Trace::hash), which is always computed. If two runs of the same seed have different hashes, the
//!   simulation is not deterministic.
//! * Optional text lines, for debugging the simulator itself.
//! * Optional [`TraceEvent`]s, from which trace files, web pages and timelines are generated.
//!
//! | files | purpose |
//! | --- | --- |
//! | `event`, `said` | the event types; the summary of a message between nodes |
//! | `recorder` | stores events, and derives them from changes of state |
//! | `ndjson`, `json` | the trace file format; a minimal JSON writer |
//! | `html`, `page/` | the self-contained web page of a run; its HTML, CSS and JavaScript |
//! | `timeline`, `words` | a short summary for the terminal; each event as one line of text |
//! | `tests` | tests on whole runs |

mod event;
mod html;
mod json;
pub mod ndjson;
mod recorder;
mod said;
#[cfg(test)]
mod tests;
mod timeline;
mod words;

pub use event::{Change, ClientName, Ending, Fate, LogChange, MessageId, State, Step, TraceEvent, What};
pub use html::render_html;
pub use ndjson::write_ndjson;
pub(in crate::sim) use recorder::{Condition, Recorder};
pub use said::{EntryMark, Said, Value};
pub use timeline::timeline;
pub(in crate::sim) use words::in_text;

use core::fmt::Write;
use std::collections::VecDeque;

use xxhash_rust::xxh3::Xxh3;

use super::cluster::Violation;
use crate::codec::frame::Frame;
use crate::node::LinkId;
use crate::raft::NodeId;
use crate::storage::{DiskOp, DiskResult};
use crate::time::Micros;

/// Metadata about a simulation run, for the header of a trace file or web page.
#[derive(Debug, Clone)]
pub struct RunFacts {
    /// The random seed that determines the whole run.
    pub seed: u64,
    /// The name of the run's simulation profile.
    pub profile: String,
    /// The command line that reproduces the run.
    pub replay: String,
    /// The ids of the cluster's nodes.
    pub nodes: Vec<NodeId>,
    /// The number of earlier events that were [dropped](Trace::forgotten) because of the event limit.
    pub forgotten: u64,
    /// The violation that ended the run, if any.
    pub violation: Option<Violation>,
}

/// The maximum number of recent text lines that a trace keeps, if lines are enabled.
const LINES: usize = 2000;

/// The trace of a simulation run: a running hash of all node actions and disk results. It can also keep the
/// most recent text lines or events.
#[derive(Default)]
pub struct Trace {
    hash: Xxh3,
    events: u64,
    lines: Option<VecDeque<String>>,
    recorder: Option<Box<Recorder>>,
    messages: MessageId,
    /// A scratch buffer for formatting disk operations. It is empty between calls, and kept only to reuse its
    /// allocation.
    words: String,
}

impl core::fmt::Debug for Trace {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "Trace({:016x} after {} events)", self.hash(), self.events)
    }
}

impl Trace {
    /// Starts keeping the most recent records as text lines.
    pub fn keep_lines(&mut self) {
        self.lines = Some(VecDeque::with_capacity(LINES));
    }

    /// Returns the kept text lines, oldest first.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().flatten().map(String::as_str)
    }

    /// Returns the hash of everything recorded so far.
    pub fn hash(&self) -> u64 {
        self.hash.digest()
    }

    /// Returns the number of records that have been hashed so far.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Starts keeping events, up to the most recent `limit` of them.
    pub fn keep_events(&mut self, limit: usize) {
        self.recorder = Some(Recorder::new(limit).into());
    }

    /// Returns the kept events, oldest first.
    pub fn kept(&self) -> impl Iterator<Item = &TraceEvent> {
        self.recorder.iter().flat_map(|recorder| recorder.events())
    }

    /// Returns the number of earlier events that were dropped because of the limit.
    pub fn forgotten(&self) -> u64 {
        self.recorder.as_ref().map_or(0, |recorder| recorder.forgotten())
    }

    /// Removes and returns the kept events. Recording continues afterwards.
    pub fn take_kept(&mut self) -> Vec<TraceEvent> {
        self.recorder.as_mut().map_or_else(Vec::new, |recorder| recorder.take())
    }

    /// Stores the event that `what` builds, if keeping events is enabled. This does not affect the hash.
    pub fn event(&mut self, at: Micros, node: impl Into<Option<NodeId>>, what: impl FnOnce() -> What) {
        if let Some(recorder) = &mut self.recorder {
            recorder.push(at, node.into(), what());
        }
    }

    /// Returns the event recorder, or `None` if keeping events is disabled.
    pub(in crate::sim) fn recorder(&mut self) -> Option<&mut Recorder> {
        self.recorder.as_deref_mut()
    }

    /// Allocates the id of the next message between nodes.
    pub(in crate::sim) fn name_message(&mut self) -> MessageId {
        self.messages += 1;
        self.messages
    }

    /// Adds a record about `node` to the hash. `what` provides its text line, and is only called if lines are
    /// kept.
    pub fn record(
        &mut self,
        at: Micros,
        node: NodeId,
        kind: &'static str,
        bytes: &[&[u8]],
        what: impl FnOnce() -> String,
    ) {
        self.begin(at, node, kind);
        bytes.iter().for_each(|part| self.part(part));
        self.line(at, node, kind, what);
    }

    /// Records a frame that a node sends.
    pub(in crate::sim) fn record_frame(&mut self, at: Micros, node: NodeId, link: LinkId, frame: &Frame) {
        self.begin(at, node, "send");
        self.part(&link.to_le_bytes());
        self.hash.update(&(frame.wire_len() as u64).to_le_bytes());
        frame.0.iter().for_each(|chunk| self.hash.update(chunk));
        self.line(at, node, "send", || format!("link {link}, {} bytes", frame.wire_len()));
    }

    /// Records a disk operation and its result.
    pub fn record_disk(&mut self, at: Micros, node: NodeId, op: &DiskOp, result: &DiskResult) {
        let mut words = core::mem::take(&mut self.words);
        // Writing to a `String` cannot fail.
        let _ = put_in_words(&mut words, op);
        self.begin(at, node, "disk");
        self.part(words.as_bytes());
        if let DiskOp::WriteAt { data, .. } = op {
            data.iter().for_each(|chunk| self.part(chunk));
        }
        self.part(if result.is_err() { b"failed" } else { b"" });
        if let Err(error) = result {
            self.event(at, node, || What::DiskError { text: format!("{words}: {error}") });
        }
        self.line(at, node, "disk", || match result {
            Ok(_) => words.clone(),
            Err(error) => format!("{words}: {error}"),
        });
        words.clear();
        self.words = words;
    }

    fn begin(&mut self, at: Micros, node: NodeId, kind: &'static str) {
        self.events += 1;
        let mut head = [0; 16];
        head[..8].copy_from_slice(&at.to_le_bytes());
        head[8..].copy_from_slice(&node.0.to_le_bytes());
        self.hash.update(&head);
        self.hash.update(kind.as_bytes());
    }

    fn part(&mut self, part: &[u8]) {
        self.hash.update(&(part.len() as u64).to_le_bytes());
        self.hash.update(part);
    }

    fn line(&mut self, at: Micros, node: NodeId, kind: &'static str, what: impl FnOnce() -> String) {
        let Some(lines) = &mut self.lines else { return };
        if lines.len() == LINES {
            lines.pop_front();
        }
        lines.push_back(format!("{at:>12} {node:?} {kind} {}", what()));
    }
}

/// Appends a description of a disk operation to `to`, without the data that it writes.
#[deny(clippy::wildcard_enum_match_arm)]
fn put_in_words(to: &mut String, op: &DiskOp) -> core::fmt::Result {
    match op {
        DiskOp::List => to.write_str("list"),
        DiskOp::ReadAt { file, offset, len } => write!(to, "read {file} {offset}+{len}"),
        DiskOp::Create { file } => write!(to, "create {file}"),
        DiskOp::Recycle { from, to: name } => write!(to, "recycle {from} {name}"),
        DiskOp::WriteAt { file, offset, data } => {
            write!(to, "write {file} {offset}+{}", data.iter().map(|chunk| chunk.len()).sum::<usize>())
        }
        DiskOp::Zero { file, offset, len } => write!(to, "zero {file} {offset}+{len}"),
        DiskOp::Truncate { file, len } => write!(to, "truncate {file} {len}"),
        DiskOp::Sync { file } => write!(to, "sync {file}"),
        DiskOp::Rename { from, to: name } => write!(to, "rename {from} {name}"),
        DiskOp::Remove { file } => write!(to, "remove {file}"),
        DiskOp::SetAside { file, folder } => write!(to, "move {file} {folder}"),
        DiskOp::SyncDirectory => to.write_str("sync directory"),
        _ => unreachable!(),
    }
}
