//! Gives a node of the key-value store its runner of scripts.

use std::any::{Any, TypeId};
use std::time::Duration;

use bytes::Bytes;
use quorate::gateway::Settings;
use quorate::kv::KvStore;
use quorate::pubsub::Audience;
use quorate::replica::{Context, Ran, Runner, StateMachine};
use quorate::script::Engine;
use quorate::time::Micros;

#[cfg(feature = "lua")]
use crate::lua::Lua;
use crate::timed::Timed;
#[cfg(not(feature = "lua"))]
use without::Lua;

/// The runner for `S`, if that is the store. A script may take a third of the election timeout, because the
/// leader sends no heartbeat meanwhile.
pub(crate) fn runner<S: StateMachine>(
    election_timeout: Micros,
    settings: &Settings,
) -> Option<Box<dyn Runner<Timed<S>>>> {
    if TypeId::of::<S>() != TypeId::of::<KvStore>() {
        return None;
    }
    let engine = Engine::new(Lua::new(Duration::from_micros(election_timeout / 3)), settings.clone());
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
        fork.note_spent(script, ran.work / 1_000);
        ran
    }

    fn run_stateless(&mut self, audience: &Audience, script: &Bytes) -> Option<Ran> {
        self.0.run_stateless(audience, script)
    }
}

/// Messages work without an interpreter.
#[cfg(not(feature = "lua"))]
mod without {
    use super::{Bytes, Duration};
    use quorate::script::{Abort, Host, Interpreter, Script};

    pub(super) struct Lua;

    impl Lua {
        pub(super) fn new(_: Duration) -> Self {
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
