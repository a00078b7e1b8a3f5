//! A *probe* is a connection for one `Hello` and its answer, which tells the disk of a node that the program adds. The
//! node's own links cannot serve for that, because they lead only to members.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::frame::Frame;
use crate::node::embedded::dialling::{LIFETIME, PATIENCE};
use crate::node::embedded::{Action, Embedded};
use crate::node::{Event, LinkId};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// The number of probes in progress from which the oldest is given up.
const MAX_PROBES: usize = 64;

const HAS_CLOSED: &str =
    "it has closed the connection without an answer, as a node with other TLS settings does";

/// The payload of the first frame that has come back, or the reason why there is none.
pub(super) type Answer = Result<Bytes, String>;

#[derive(Debug)]
pub(super) struct Probe {
    peer: NodeId,
    address: String,
    link: LinkId,
    began: Micros,
    /// The frame to send, until the connection is open.
    question: Option<Frame>,
    answer: Option<Answer>,
}

impl Probe {
    pub(super) const fn deadline(&self) -> Micros {
        self.began.saturating_add(LIFETIME)
    }
}

impl<S: StateMachine, T> Embedded<S, T> {
    /// Sends `question` to `address`, unless an equal probe is under way. As with dials, a slow probe goes on while
    /// another begins.
    pub(super) fn probe(&mut self, peer: NodeId, address: String, question: Frame) {
        let (began, probes) = (self.now.mono, &mut self.members.probes);
        if !probes.iter().any(|it| it.peer == peer && it.address == address && began - it.began < PATIENCE) {
            let link = self.links.next_id();
            self.early.push(Action::Connect { link, peer, address: address.clone() });
            probes.push(Probe { peer, address, link, began, question: Some(question), answer: None });
        }
    }

    /// Returns whether `link` belongs to a probe, and sends its question if so.
    pub(in crate::node::embedded) fn probe_connected(&mut self, link: LinkId) -> bool {
        let probe = self.members.probes.iter_mut().find(|it| it.link == link);
        let Some(question) = probe.and_then(|it| it.question.take()) else { return false };
        let _: Event<S> = self.links.open(link, None);
        self.send_frame(link, question);
        true
    }

    /// Ends the probe on `link`, if there is any. A frame that has arrived before still counts.
    pub(in crate::node::embedded) fn probe_closed(&mut self, link: LinkId, why: &impl core::fmt::Display) {
        if let Some(probe) = self.members.probes.iter_mut().find(|it| it.link == link) {
            let text = if probe.question.is_some() {
                alloc::format!("{why}")
            } else {
                alloc::format!("{HAS_CLOSED}: {why}")
            };
            (probe.answer, self.is_stirred) = (Some(Err(text)), true);
        }
    }

    /// Closes and returns the probes that have ended. The node ignores their events, since it never hears of their links.
    pub(super) fn ended_probes(&mut self) -> Vec<(NodeId, String, Answer)> {
        let (now, probes) = (self.now.mono, &mut self.members.probes);
        let excess = probes.len().saturating_sub(MAX_PROBES);
        for (at, probe) in probes.iter_mut().enumerate() {
            let arrived = self.events.iter().find_map(|event| match event {
                Event::LinkFrame { link, frame } if *link == probe.link => Some(Ok(frame.clone())),
                Event::LinkClosed { link, error: Some(_) } if *link == probe.link => Some(Err(
                    "it speaks another protocol; check the port, and whether both nodes use TLS".into(),
                )),
                _ => None,
            });
            let is_late = at < excess || probe.deadline() <= now;
            probe.answer =
                arrived.or(probe.answer.take()).or_else(|| is_late.then(|| Err("timed out".into())));
        }
        let close = |probe: Probe| {
            let unopened = probe.question.map(|_| Action::Close(probe.link));
            self.early.extend(self.links.end(probe.link, None, &mut self.events).or(unopened));
            Some((probe.peer, probe.address, probe.answer?))
        };
        probes.extract_if(.., |it| it.answer.is_some()).filter_map(close).collect()
    }
}
