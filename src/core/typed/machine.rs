//! Runs a [`Model`] as a state machine: decodes its commands and queries, and encodes its replies.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cell::OnceCell;
use core::marker::PhantomData;

use super::skipped::check_state;
use super::snapshot::Rules;
use super::{
    Decoded, Model, SNAPSHOT_FORMAT, Typed, TypedRestorer, TypedView, builds, cbor, parts, read_query,
    write_reply,
};
use crate::raft::{CLUSTER_VERSION, Version};
use crate::replica::{Answer, Context, Hooks, Program, Recipient, StateKind, StateMachine, View};
use crate::time::Millis;

impl<M: Model> StateMachine for Typed<M> {
    type View = TypedView<M>;
    type Restorer = TypedRestorer<M>;

    const LEVEL: u64 = M::LEVEL;
    const KIND: StateKind<Self> = StateKind {
        writes_every_reply: true,
        outage_level: || M::AFTER_OUTAGE.map(|_| M::OUTAGE_LEVEL),
        program: Some(Program {
            check_state: |supervisor| {
                let hook = "`Model::AFTER_LOAD`, or under #[calls] in `fn after_load(&mut self)`";
                check_state::<M>(M::AFTER_LOAD.is_some(), hook, supervisor)
            },
            can_read_reply: super::can_read_reply::<M::Reply>,
            ..builds::program::<M::Command, M::Query, M>()
        }),
        ..StateKind::PLAIN
    };

    fn empty(_seed: u128) -> Self {
        Self { model: OnceCell::new(), shared: None, decoded: Decoded::default(), cluster: CLUSTER_VERSION }
    }

    fn understands(&self, command: &[u8]) -> bool {
        self.decoded.keep(command)
    }

    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        if let Some(command) = self.decoded.take(command) {
            write_reply(&self.model_mut().apply(context, command), out);
        }
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        if let Some(query) = read_query(query, out) {
            write_reply(&M::query(self, context, query), out);
        }
    }

    fn next_deadline(&self) -> Option<Millis> {
        M::next_deadline(self)
    }

    fn expire(&mut self, context: Context, most: usize) {
        if most > 0 && M::next_deadline(self).is_some_and(|at| at <= context.unix_ms) {
            self.model_mut().expire(context);
        }
    }

    fn view(&self) -> TypedView<M> {
        TypedView(parts::Writer::new(self, M::AFTER_LOAD.is_some()))
    }

    fn restorer() -> TypedRestorer<M> {
        TypedRestorer {
            bytes: Vec::new(),
            rules: Rules::Strict,
            cluster: CLUSTER_VERSION,
            model: PhantomData,
        }
    }

    fn digest(&self) -> u128 {
        M::digest(self)
    }

    #[inline]
    fn run_command(
        &mut self,
        context: Context,
        command: &[u8],
        _: Recipient,
        out: &mut Vec<u8>,
    ) -> Option<Answer> {
        self.try_apply(context, command, out).then_some(Answer::Appended)
    }

    #[inline]
    fn hooks(&self) -> &dyn Hooks {
        self
    }

    #[inline]
    fn hooks_mut(&mut self) -> &mut dyn Hooks {
        self
    }
}

impl<M: Model> Typed<M> {
    #[inline]
    fn try_apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) -> bool {
        let Ok(command) = cbor::read_command(command) else { return false };
        write_reply(&self.model_mut().apply(context, command.value), out);
        true
    }
}

impl<M: Model> Hooks for Typed<M> {
    fn tolerates(&self, command: &[u8], version: Version) -> bool {
        cbor::decode_at::<M::Command>(command, version).is_ok()
    }

    fn cluster_raised(&mut self, cluster: u16, _: u128) {
        self.cluster = cluster;
    }

    fn after_outage(&mut self, context: Context, gap_ms: Millis) {
        if let Some(hook) = M::AFTER_OUTAGE {
            hook(self.model_mut(), context, gap_ms);
        }
    }

    fn view_to_compare(&self) -> Option<Box<dyn View>> {
        Some({
            if self.is_slow_to_compare() {
                Box::new(builds::fingerprint_of_pair::<M>(SNAPSHOT_FORMAT, self))
            } else {
                Box::new(self.view())
            }
        })
    }

    fn is_slow_to_compare(&self) -> bool {
        parts::is_costly_to_clone::<M>(self)
    }
}
