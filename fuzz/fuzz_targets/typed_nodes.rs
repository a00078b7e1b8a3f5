//! Three whole nodes with a typed store, under the faults that the fuzzer chooses.
//!
//! With the feature `planted-bugs`, `QUORATE_PLANTED=kept-reply-is-ignored` makes the nodes apply a repeated
//! command twice, which this target must find.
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
    // A few of the long commands fill a segment of the log, and make a snapshot due.
    let commands = [put, append, Command::Put(2, "c".repeat(10_000))];
    Cluster::<Typed<Store>>::of(3).play(moves, &commands, &[1]);
}

libfuzzer_sys::fuzz_target!(|moves: &[u8]| {
    #[cfg(feature = "planted-bugs")]
    if let Ok(name) = std::env::var("QUORATE_PLANTED") {
        let bug = quorate_core::planted::find(&name).expect("QUORATE_PLANTED names a planted bug");
        return quorate_core::planted::with(bug, || play(moves)).0;
    }
    play(moves);
});
