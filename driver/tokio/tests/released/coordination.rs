//! Holds later builds to what cluster version 11 has added to the files of a `Model`: voids, idempotency keys, feeds, outages,
//! and a `Some(None)` in a snapshot. Each is recorded once before the snapshot, and once after it.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use quorate_core::replica::SessionError;
use quorate_tokio::{CallError, Context, Feed, Keyed, Node, calls, memory, restore, spawn};
use serde::{Deserialize, Serialize};

use crate::golden::{config, copy, files, folder_of, has_changed_replay};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Diary {
    feed: Feed<String>,
    notes: Vec<(String, Option<Option<u8>>, u64)>,
    /// The term and the length of each outage that has followed the first note.
    outages: Vec<(u64, u64)>,
}

#[calls]
impl Diary {
    fn note(&mut self, context: Context, text: String) -> usize {
        self.feed.push(context, text.clone());
        assert!(!text.ends_with('!'), "too loud");
        self.notes.push((text, Some(None), context.term));
        self.notes.len()
    }

    /// Returns the state as text, with the outages before the last note. Later starts add more.
    fn show(&self) -> String {
        let last = self.notes.last().map_or(0, |it| it.2);
        let outages = Vec::from_iter(self.outages.iter().filter(|it| it.0 <= last));
        format!("{:?}\n{:?}\n{outages:?}\n", self.notes, self.feed.page(Default::default(), |_| true))
    }

    fn after_outage(&mut self, context: Context, gap_ms: u64) {
        self.outages.extend((!self.notes.is_empty()).then_some((context.term, gap_ms)));
    }
}

fn start(home: &Path) -> Node<Diary> {
    spawn(config(), files(home), memory::Network::default().bind("a")).unwrap()
}

/// Makes, or repeats, a keyed call that succeeds as note `number`, and one that panics.
async fn call_with_keys(node: &Node<Diary>, name: &str, number: usize) {
    assert_eq!(Keyed::new(node, name).note(name.into()).await, Ok(number));
    let loud = format!("{name}!");
    let result = Keyed::new(node, &loud).note(loud.clone()).await;
    assert!(matches!(&result, Err(CallError::Panicked(why)) if why.contains("too loud")), "{result:?}");
}

pub async fn record(target: &Path) {
    let (target, home) = (target.join("coordination"), tempfile::tempdir().unwrap());
    assert!(!target.exists(), "{} is already recorded", target.display());
    let node = start(home.path());
    call_with_keys(&node, "early", 1).await;
    node.snapshot().await.unwrap();
    node.shutdown().await.unwrap();

    let node = start(home.path());
    call_with_keys(&node, "late", 2).await;
    // The node stores the hashes of its results about once a second.
    tokio::time::sleep(Duration::from_secs(3)).await;
    copy(home.path(), &target.join("crashed"));
    fs::write(target.join("state.txt"), node.show().await.unwrap()).unwrap();
    node.backup(File::create(target.join("backup")).unwrap()).await.unwrap();
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn voids_keys_feeds_and_outages_of_release_0_2_0_come_back_from_a_directory_and_from_a_backup() {
    let golden = folder_of("0.2.0").join("coordination");
    let [crashed, restored] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    copy(&golden.join("crashed"), crashed.path());
    restore(File::open(golden.join("backup")).unwrap(), &files(restored.path()), 1, "a").unwrap();
    for home in [crashed, restored] {
        let node = start(home.path());
        for (name, number) in [("early", 1), ("late", 2)] {
            call_with_keys(&node, name, number).await;
            let misuse = Keyed::new(&node, name).note("other".into()).await;
            assert_eq!(misuse, Err(CallError::Session(SessionError::KeyReused)));
        }
        assert_eq!(node.show().await.unwrap(), fs::read_to_string(golden.join("state.txt")).unwrap());
        assert_eq!(node.status().await.unwrap().counters.panics, 0, "a voided command has run again");
        assert!(!has_changed_replay(&node).await);
        node.shutdown().await.unwrap();
    }
}
