//! Fuzzes a cluster of three complete nodes with the key-value store. The fuzzer's input selects the faults.
//!
//! With the `planted-bugs` feature, `QUORATE_PLANTED=kept-reply-is-ignored` enables a deliberate bug that
//! applies a retried command twice. This target must detect that bug.
#![no_main]

use quorate_core::node::testing::Cluster;
use quorate_core::{Kv, KvCommand, KvQuery, Typed};

fn play(moves: &[u8]) {
    let commands = [
        KvCommand::Put { key: "k".into(), value: "a".into() },
        KvCommand::Append { key: "k".into(), tail: "b".into() },
        // This command is large, so that a few of them fill a log segment and trigger a snapshot.
        KvCommand::Put { key: "large".into(), value: "c".repeat(10_000).into() },
    ];
    Cluster::<Typed<Kv>>::of(3).play(moves, &commands, &[KvQuery::Get { key: "k".into() }]);
}

libfuzzer_sys::fuzz_target!(|moves: &[u8]| {
    #[cfg(feature = "planted-bugs")]
    if let Ok(name) = std::env::var("QUORATE_PLANTED") {
        let bug = quorate_core::internal::planted::find(&name).expect("QUORATE_PLANTED names a planted bug");
        return quorate_core::internal::planted::with(bug, || play(moves)).0;
    }
    play(moves);
});
