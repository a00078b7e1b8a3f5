//! Reports the events of a cluster to the trace. If no detailed trace is being recorded, each function only
//! checks a flag.

use bytes::Bytes;

use super::{Answer, Ask, ClerkId, Cluster, Machine};
use crate::node::{LinkId, RequestId};
use crate::raft::NodeId;
use crate::redis::client::{CallId, ClerkError};
use crate::redis::resp::Value;
use crate::replica::{Outcome, Request, StateMachine};
use crate::sim::network::Delivery;
use crate::sim::trace::{ClientName, Condition, Ending, Fate, MessageId, Said, What, in_text};
use crate::storage::{DiskBatch, DiskOp};

impl<S: StateMachine> Cluster<S> {
    /// Traces the changes that a scenario may have made to the network or to the machines since the last event.
    pub(super) fn observe_world(&mut self) {
        let Some(recorder) = self.trace.recorder() else { return };
        recorder.look_at_network(self.now, &self.network);
        for (&node, machine) in &self.machines {
            let &Machine { clock, paused_until, slowness, .. } = machine;
            recorder.look_at_machine(self.now, node, Condition { clock, paused_until, slowness });
        }
    }

    /// Traces the state of `node` after a step, before the step's actions are performed.
    pub(super) fn observe_step(&mut self, node: NodeId) {
        let Some(recorder) = self.trace.recorder() else { return };
        let running = self.machines.get(&node).and_then(Machine::node);
        let replica = running.and_then(|running| running.replica());
        let core = replica.map(|replica| (replica.raft(), replica.status(), replica.digest()));
        recorder.stepped(self.now, node, core);
    }

    /// Traces the end of the process of `node`.
    pub(super) fn observe_end(&mut self, node: NodeId) {
        if let Some(recorder) = self.trace.recorder() {
            recorder.process_ended(node);
        }
    }

    /// Traces a batch of log writes that `node` submits to its disk.
    pub(super) fn observe_batch(&mut self, node: NodeId, batch: &DiskBatch) {
        self.trace.event(self.now, node, || What::Persist { batch: batch.id, bytes: written_bytes(batch) });
    }

    /// Traces a frame that `node` sent, and whether the network delivers or drops it.
    pub(super) fn observe_send(
        &mut self,
        node: NodeId,
        to: Option<NodeId>,
        message: MessageId,
        payload: &Bytes,
        delivery: &Delivery,
    ) {
        self.trace.event(self.now, node, || What::Send {
            message,
            // The peer of a link that has been removed is unknown, so record node 0.
            to: to.unwrap_or(NodeId(0)),
            fate: match delivery {
                Delivery::Arrives { at, .. } if at.is_empty() => Fate::Lost,
                Delivery::Arrives { at, .. } => Fate::Arrives(at.clone()),
                Delivery::Breaks { .. } => Fate::Breaks,
                Delivery::Closed => Fate::Closed,
            },
            said: Said::read(payload).into(),
        });
    }

    /// Traces the arrival of a frame at the connection end `link`.
    pub(super) fn observe_arrival(&mut self, link: LinkId, message: MessageId, payload: &Bytes) {
        let Some(recorder) = self.trace.recorder() else { return };
        if let Some((node, from)) = self.network.ends_of(link) {
            recorder.arrived(self.now, node, from, message, payload.clone());
        }
    }

    /// Traces a request that is passed directly to a node.
    pub(super) fn observe_request(&mut self, node: NodeId, id: RequestId, request: &Request) {
        self.trace.event(self.now, node, || What::Invoke {
            client: ClientName::Connection(id.connection),
            call: id.number,
            words: request_in_words(request),
        });
    }

    /// Traces the answer to a request that was passed directly to a node.
    pub(super) fn observe_answer(&mut self, id: RequestId, answer: &Answer) {
        self.trace.event(self.now, None, || {
            let (ending, reply) = answer_in_words(answer);
            What::Return { client: ClientName::Connection(id.connection), call: id.number, ending, reply }
        });
    }

    /// Traces the start of a client's call.
    pub(super) fn observe_call(&mut self, clerk: ClerkId, call: CallId, ask: &Ask) {
        self.trace.event(self.now, None, || What::Invoke {
            client: ClientName::Clerk(clerk),
            call,
            words: ask.words(),
        });
    }

    /// Traces the result of a client's call.
    pub(super) fn observe_result(
        &mut self,
        clerk: ClerkId,
        call: CallId,
        result: &Result<Value, ClerkError>,
    ) {
        self.trace.event(self.now, None, || {
            let (ending, reply) = match result {
                Ok(value) => (Ending::Done, value_in_words(value)),
                Err(ClerkError::Undetermined) => (Ending::Unknown, format!("{}", ClerkError::Undetermined)),
                Err(error) => (Ending::NotDone, format!("{error}")),
            };
            What::Return { client: ClientName::Clerk(clerk), call, ending, reply }
        });
    }
}

pub(super) fn written_bytes(batch: &DiskBatch) -> usize {
    let written = batch.ops.iter().map(|op| match op {
        DiskOp::WriteAt { data, .. } => data.iter().map(Bytes::len).sum(),
        _ => 0,
    });
    written.sum()
}

/// Describes a request for the trace, as the name of its kind followed by its payload.
#[deny(clippy::wildcard_enum_match_arm)]
fn request_in_words(request: &Request) -> Vec<Bytes> {
    let details;
    let (kind, bytes): (&'static str, &[u8]) = match request {
        Request::Write(command) => ("write", command),
        Request::Once { command, .. } => ("once", command),
        Request::OpenSession { nonce } => ("open-session", nonce),
        Request::CloseSession { .. } => ("close-session", b""),
        Request::Amend(amendment) => ("amend", amendment),
        Request::Block { command, .. } => ("block", command),
        Request::Unblock => ("unblock", b""),
        Request::Barrier => ("barrier", b""),
        Request::ReadIndex => ("read-index", b""),
        Request::NextPiece => ("next-piece", b""),
        Request::DropPieces => ("drop-pieces", b""),
        Request::Signed(signed) => return request_in_words(&signed.request),
        Request::Wrapped(_) => ("wrapped", crate::internal::forward::payload(request)),
        Request::Read(query) => ("read", query),
        Request::ReadLocal(query) => ("read-local", query),
        Request::Reconfigure(change) => {
            details = format!("{:?}", change.steps);
            ("reconfigure", details.as_bytes())
        }
        Request::Transfer(to) => {
            details = to.map_or_else(String::new, |to| format!("{to:?}"));
            ("transfer", details.as_bytes())
        }
        Request::Raise(_) => ("raise", b""),
        Request::Part { .. } | _ => unreachable!(),
    };
    vec![Bytes::from_static(kind.as_bytes()), Bytes::copy_from_slice(bytes)]
}

fn answer_in_words(answer: &Answer) -> (Ending, String) {
    match answer {
        Answer::Outcome(Outcome::Reply(reply)) => (Ending::Done, in_text(reply.trim_ascii_end())),
        Answer::Outcome(Outcome::SessionOpened(session)) => (Ending::Done, format!("session {session}")),
        Answer::Outcome(Outcome::SessionClosed) => (Ending::Done, "session closed".into()),
        Answer::Outcome(Outcome::Reconfigured(index)) => (Ending::Done, format!("changed at {index}")),
        Answer::Outcome(Outcome::Transferred) => (Ending::Done, "handed over".into()),
        Answer::Outcome(Outcome::Applied(index)) => (Ending::Done, format!("applied up to {index}")),
        Answer::Outcome(Outcome::Raised(version)) => (Ending::Done, format!("raised to {version}")),
        Answer::Outcome(Outcome::Undetermined) => (Ending::Unknown, "undetermined".into()),
        Answer::Outcome(outcome) => (Ending::NotDone, format!("{outcome:?}")),
        Answer::ConnectionLost => (Ending::Unknown, "the connection is lost".into()),
    }
}

fn value_in_words(value: &Value) -> String {
    match value {
        Value::Null => "nothing".into(),
        Value::Integer(number) => format!("{number}"),
        Value::Array(values) => {
            let items: Vec<String> = values.iter().map(value_in_words).collect();
            format!("[{}]", items.join(", "))
        }
        _ => value.text().map_or_else(|| format!("{value:?}"), |text| in_text(text)),
    }
}
