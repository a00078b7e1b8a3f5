//! Fuzzes a cluster of three complete nodes with a typed state machine. The fuzzer's input selects the faults.
//!
//! With the `planted-bugs` feature, `QUORATE_PLANTED=kept-reply-is-ignored` enables a deliberate bug that
//! applies a retried command twice. This target must detect that bug.
#![no_main]

use std::collections::BTreeMap;

use quorate_core::node::testing::Cluster;
use quorate_core::{Context, Model, Typed};
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Store(BTreeMap<u8, String>);

#[derive(Serialize, Deserialize)]
enum Command {
    Put(u8, String),
    Append(u8, String),
}

impl Model for Store {
    type Command = Command;
    type Query = u8;
    type Reply = Option<String>;

    fn apply(&mut self, _: Context, command: Command) -> Option<String> {
        match command {
            Command::Put(key, value) => self.0.insert(key, value),
            Command::Append(key, tail) => {
                self.0.entry(key).or_default().push_str(&tail);
                self.0.get(&key).cloned()
            }
        }
    }

    fn query(&self, _: Context, key: u8) -> Option<String> {
        self.0.get(&key).cloned()
    }
}

fn play(moves: &[u8]) {
    let (put, append) = (Command::Put(1, "a".into()), Command::Append(1, "b".into()));
    // The third command is large, so that a few of them fill a log segment and trigger a snapshot.
    let commands = [put, append, Command::Put(2, "c".repeat(10_000))];
    Cluster::<Typed<Store>>::of(3).play(moves, &commands, &[1]);
}

libfuzzer_sys::fuzz_target!(|moves: &[u8]| {
    #[cfg(feature = "planted-bugs")]
    if let Ok(name) = std::env::var("QUORATE_PLANTED") {
        let bug = quorate_core::internal::planted::find(&name).expect("QUORATE_PLANTED names a planted bug");
        return quorate_core::internal::planted::with(bug, || play(moves)).0;
    }
    play(moves);
});
