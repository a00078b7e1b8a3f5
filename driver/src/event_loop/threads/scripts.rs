//! Connects the Lua interpreter to a node of the key-value store.
//!
//! A script first runs directly on the event loop, within a step of the node. If it exceeds a short time limit,
//! it is restarted as a *long script* on its own thread, so that reads and heartbeats continue.

use std::any::Any;
use std::time::Duration;

use bytes::Bytes;
use quorate::gateway::{Options, Process, Settings};
use quorate::kv::KvStore;
use quorate::node;
use quorate::redis::pubsub::Audience;
use quorate::replica::redis::{Kill, LongScript, Ran, Runner};
use quorate::replica::{Context, StateMachine};
use quorate::script::Engine;

use super::mailbox::{Mailbox, Message};
#[cfg(feature = "lua")]
use crate::lua::Lua;
use crate::timed::Timed;
#[cfg(not(feature = "lua"))]
use without::Lua;

/// The maximum time that a script may run on the event loop. A slower script is restarted from the beginning on
/// its own thread, so this time is wasted, and it delays every client.
const MOST_IN_STEP: Duration = Duration::from_millis(20);

/// The settings and limits with which scripts are run.
#[derive(Debug)]
pub(in crate::event_loop) struct Scripts {
    gateway: Settings,
    options: Options,
    /// The time limit of a script that runs on the event loop. The leader sends no heartbeats during this time.
    in_step: Duration,
}

impl Scripts {
    pub(in crate::event_loop) fn new(node: &node::Config, gateway: &Settings, options: &Options) -> Self {
        let raft = &node.raft;
        Self {
            gateway: gateway.clone(),
            options: options.clone(),
            in_step: Duration::from_micros(raft.election_timeout / 3).min(MOST_IN_STEP),
        }
    }

    /// Returns the runner for scripts that run on the event loop, or `None` if `S` is not the key-value store.
    pub(in crate::event_loop) fn runner<S: StateMachine>(&self) -> Option<Box<dyn Runner<Timed<S>>>> {
        runner_of(
            Engine::new(Lua::new(self.in_step, None), self.gateway.clone())
                .with_options(&self.options)
                .deferring(),
        )
    }

    /// Runs a long script on a new thread, which posts the result to `mailbox`.
    #[cold]
    pub(in crate::event_loop) fn start<S: StateMachine>(
        &self,
        script: LongScript<Timed<S>>,
        (timeout, most_memory): (Duration, usize),
        process: &Process,
        mailbox: &Mailbox,
    ) {
        let memory =
            process.command_limits.map_or(usize::MAX, |it| usize::try_from(it.growth).unwrap_or(usize::MAX));
        let lua = Lua::new(timeout, Some((script.stop_flag(), memory.min(most_memory))));
        let engine = Engine::new(lua, self.gateway.clone())
            .with_options(&self.options)
            .for_long_script(script.stop_flag());
        if let Some(mut runner) = runner_of(engine) {
            super::tasks::start("script", mailbox, move || Message::Script(script.run(&mut *runner)));
        }
    }
}

/// Wraps `engine` as a script runner for `S`. Returns `None` if `S` is not the key-value store.
fn runner_of<S: StateMachine>(engine: Engine<Lua>) -> Option<Box<dyn Runner<Timed<S>>>> {
    let runner: Box<dyn Runner<Timed<KvStore>>> = Box::new(TimedEngine(engine));
    (Box::new(runner) as Box<dyn Any>).downcast().ok().map(|same| *same)
}

struct TimedEngine(Engine<Lua>);

impl Runner<Timed<KvStore>> for TimedEngine {
    fn run(
        &mut self,
        fork: &mut Timed<KvStore>,
        context: Context,
        audience: &Audience,
        script: &Bytes,
        out: &mut Vec<u8>,
    ) -> Ran {
        let ran = self.0.run(&mut fork.state, context, audience, script, out);
        if !self.needs_more_time() {
            fork.note_spent(script, ran.work / 1_000);
        }
        ran
    }

    fn run_stateless(&mut self, audience: &Audience, script: &Bytes) -> Option<Ran> {
        self.0.run_stateless(audience, script)
    }

    fn needs_more_time(&self) -> bool {
        self.0.needs_more_time()
    }

    fn kill(&self, query: &Bytes) -> Option<Kill> {
        self.0.kill(query)
    }
}

/// A stub interpreter for builds without the `lua` feature. It rejects every script, but `PUBLISH`, which goes
/// through the same runner, still works.
#[cfg(not(feature = "lua"))]
mod without {
    use super::{Bytes, Duration};
    use quorate::script::{Abort, Host, Interpreter, Script};

    pub(super) struct Lua;

    impl Lua {
        pub(super) fn new(_: Duration, _: Option<(quorate::replica::redis::StopFlag, usize)>) -> Self {
            Self
        }
    }

    impl Interpreter for Lua {
        fn begin(&mut self) {}

        fn spent(&self) -> u64 {
            0
        }

        fn compile(&mut self, _: Script<'_>, out: &mut Vec<u8>) -> Result<bool, Abort> {
            out.extend(b"-ERR this server runs no scripts: build quorate-driver with the feature 'lua'\r\n");
            Ok(false)
        }

        fn run(
            &mut self,
            script: Script<'_>,
            _: &[Bytes],
            _: &[Bytes],
            _: &mut dyn Host,
            out: &mut Vec<u8>,
        ) -> Result<(), Abort> {
            self.compile(script, out).map(drop)
        }
    }
}
