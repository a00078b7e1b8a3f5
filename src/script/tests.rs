//! The engine with an interpreter that only passes its arguments on as one command.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::*;
use crate::command::{Call, CommandInfo};
use crate::replica::StateMachine;

struct CallsItsArguments;

impl Interpreter for CallsItsArguments {
    fn begin(&mut self) {}

    fn spent(&self) -> u64 {
        0
    }

    fn compile(&mut self, _: Script<'_>, _: &mut Vec<u8>) -> Result<bool, Abort> {
        Ok(true)
    }

    fn run(
        &mut self,
        _: Script<'_>,
        _: &[Bytes],
        arguments: &[Bytes],
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        host.call(arguments, out)
    }
}

#[test]
fn a_script_cannot_call_a_command_above_the_level_of_its_cluster() {
    static NEWER: Commands = Commands::new(&[CommandInfo::write("newset", 1, |_, _| {
        kv::parse(&["SET", "k", "v"].map(Bytes::from))
    })
    .from_level(1)]);
    let mut engine = Engine::new(CallsItsArguments, Settings::default());
    engine.caller = Caller::new(&NEWER, Settings::default());
    let words = ["EVAL", "any text", "0", "NEWSET"].map(Bytes::from);
    let (Call::Write(script) | Call::Read(script)) = scripted::pack(&words, true, &mut BytesMut::new());

    let mut run_at = |level| {
        let (mut store, at, mut reply) = (KvStore::empty(1), Context::at(9, 1_000), Vec::new());
        store.cluster_raised(5, 1);
        store.raised(level);
        let mut fork = store.fork_state().unwrap();
        let ran = engine.run(&mut fork, at, &Audience::default(), &script, &mut Vec::new());
        store.apply(at, &ran.effects, &mut reply);
        (String::from_utf8(reply).unwrap(), store.len())
    };
    let (reply, keys) = run_at(0);
    assert!(reply.starts_with("-ERR NEWSET is new") && keys == 0, "{reply}");
    assert_eq!(run_at(1), ("+OK\r\n".into(), 1));
}
