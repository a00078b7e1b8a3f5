//! Detects two running processes with the same disk, which happens when somebody starts a copy of a
//! data directory. Only one of them may continue, because both could vote in the same term. When a
//! second process connects, the node asks the first one for an answer. If it answers, the second
//! process is refused for good. If not, the first one has ended, and the second is its successor.

use alloc::collections::BTreeMap;
use alloc::format;

use super::handshake::Refusal;
use super::links::Speaker;
use super::{Actions, LinkId, Node};
use crate::codec::peer::{Facts, PeerMessage, Severity};
use crate::raft::NodeId;
use crate::replica::StateMachine;
use crate::time::Micros;

/// For so long a process has time to answer.
const PATIENCE: Micros = 1_000_000;

/// Newcomers that wait until it is known whether the process before them lives, by the node that both claim to be.
pub(super) type Contests = BTreeMap<NodeId, Newcomer>;

/// A process that has said hello.
#[derive(Debug, Clone)]
pub(super) struct Newcomer {
    link: LinkId,
    facts: Facts,
    speaker: Speaker,
    until: Micros,
}

impl<S: StateMachine> Node<S> {
    /// Whether another process speaks for this disk already, and can be asked. Then it is, and the newcomer waits.
    pub(super) fn is_contested(
        &mut self,
        link: LinkId,
        facts: &Facts,
        speaker: Speaker,
        out: &mut Actions<S>,
    ) -> bool {
        let peer = facts.node;
        let (Some(older), Some(before)) = (self.links.link_of(peer), self.links.speaker(peer)) else {
            return false;
        };
        let is_other = before.disk == speaker.disk && before.said.process != speaker.said.process;
        if !is_other || before.said.link_level == 0 || planted!("copy-replaces-its-original") {
            return false;
        }
        let until = self.now.mono.saturating_add(PATIENCE);
        let newcomer = Newcomer { link, facts: facts.clone(), speaker, until };
        // Of several newcomers the last one waits; the others come again.
        if let Some(other) = self.contests.insert(peer, newcomer).filter(|other| other.link != link) {
            self.close_link(other.link, out);
        }
        self.say(older, &PeerMessage::Ping(link), out);
        true
    }

    /// The process that was there first lives.
    #[cold]
    pub(super) fn lives(&mut self, peer: NodeId, asked: u64, out: &mut Actions<S>) {
        if self.contests.get(&peer).is_none_or(|newcomer| newcomer.link != asked) {
            return;
        }
        let Some(newcomer) = self.contests.remove(&peer) else { return };
        let address = self.links.address_of(peer).unwrap_or_default();
        let text = format!(
            "a copy of this directory is running already as node {peer}, at {address}: stop one of \
             them and delete its directory"
        );
        self.refuse(newcomer.link, Refusal { text, severity: Severity::Proof }, out);
    }

    /// The process that was there first is gone, or has not answered: the newcomers are their next lives.
    pub(super) fn settle_contests(&mut self, out: &mut Actions<S>) {
        let now = self.now.mono;
        while let Some(peer) = self
            .contests
            .iter()
            .find(|(peer, newcomer)| newcomer.until <= now || self.links.link_of(**peer).is_none())
            .map(|(peer, _)| *peer)
        {
            let Some(Newcomer { link, facts, speaker, .. }) = self.contests.remove(&peer) else { return };
            // It may have gone meanwhile.
            if self.links.stage(link).is_some() {
                self.welcome(link, &facts, speaker, out);
            }
        }
    }

    /// When a newcomer has waited long enough.
    pub(super) fn contest_ends_at(&self) -> Option<Micros> {
        self.contests.values().map(|newcomer| newcomer.until).min()
    }
}
