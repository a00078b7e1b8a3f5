//! Guards a user's program against its own next build, without any code from the user.
//!
//! Raft assumes that all nodes run the same state machine for ever. A program gets new builds, and ordinary changes break
//! that assumption:
//!
//! | the new build | would | so a node | in |
//! | --- | --- | --- | --- |
//! | changes what a command does | rewrite the past when it replays the log | saves a snapshot when it stops | `replica/compaction.rs` |
//! | | do the same after a crash | compares the replay with its stored results | `results.rs` |
//! | | differ from the old nodes | compares fingerprints of the states | `../divergence/states.rs` |
//! | adds a field or a variant | halt the old nodes | asks the voters before it appends the command | `readers.rs` |
//! | is another program | join, and write | compares the names of commands and fields | this file |
//!
//! `../divergence/trust.rs` decides whose state counts after a difference.
//!
//! All this applies to a state machine that describes its [`Program`](crate::replica::Program).

mod readers;
pub(in crate::node) mod results;

use alloc::format;
use alloc::string::String;

use crate::codec::card::Card;
use crate::node::{Actions, Node};
use crate::replica::{Outline, StateMachine};

#[derive(Debug, Default)]
pub(in crate::node) struct Builds {
    pub(in crate::node) readers: readers::Readers,
    pub(in crate::node) stored: results::Stored,
    /// Why the last node of another program was turned away.
    pub(in crate::node) other_program: Option<String>,
}

impl<S: StateMachine> Node<S> {
    pub(in crate::node) fn outline() -> Outline {
        S::PROGRAM.map(|it| (it.outline)()).unwrap_or_default()
    }

    /// Says why the sender of `card` must stay apart from this node, if it runs another program. Two members are never
    /// kept apart, so a wrong verdict cannot cost a cluster its majority.
    pub(in crate::node) fn other_program(&self, card: &Card) -> Option<String> {
        if self.member.is_some() && card.cluster.is_some() {
            return None;
        }
        let (what, own) = (Self::outline().conflict(&card.program)?, self.config.raft.id);
        Some(format!(
            "node {} runs another program than node {own}, with no {what} in common, so they stay apart; check the \
             addresses of the peers",
            card.node
        ))
    }

    /// Runs once a second.
    pub(in crate::node) fn housekeep_builds(&mut self, out: &mut Actions<S>) {
        if S::PROGRAM.is_some() {
            self.builds.readers.housekeep();
            self.housekeep_results(out);
            self.ask_for_fingerprints(out);
        }
    }
}
