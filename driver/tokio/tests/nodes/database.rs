//! Tests of nodes whose state is on disk: restarts, errors, and backups.

use std::collections::BTreeMap;
use std::io::{Cursor, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate_core::node::Fault;
use quorate_tokio::{
    Context, Database, Durable, Export, Failure, Files, Handle, Import, OnDisk, StateError, memory, restore,
    spawn_on_disk,
};

use crate::store::config;

#[derive(Clone, Default)]
pub struct Content {
    text: String,
    records: BTreeMap<u64, Vec<u8>>,
}

/// A database that appends to one text. Only `synced` outlives it. The command `fail` makes it fail.
pub struct Text {
    content: Content,
    synced: Arc<Mutex<Content>>,
    applied: usize,
    /// A character that this node wrongly appends after each command.
    quirk: Option<char>,
}

impl Text {
    pub fn open(synced: &Arc<Mutex<Content>>) -> OnDisk<Self> {
        Self { content: synced.lock().unwrap().clone(), synced: Arc::clone(synced), applied: 0, quirk: None }
            .into()
    }
}

impl Database for Text {
    type Command = String;
    type Query = ();
    type Reply = String;

    fn apply(&mut self, context: Context, tail: String) -> Result<String, StateError> {
        if tail == "fail" {
            return Err("no space is left".into());
        }
        self.applied += 1;
        self.content.text += &tail;
        self.content.text.extend(self.quirk);
        self.query(context, ())
    }

    fn query(&self, _: Context, (): ()) -> Result<String, StateError> {
        Ok(self.content.text.clone())
    }

    fn digest(&self) -> u128 {
        self.content.text.len() as u128
    }
}

impl Durable for Text {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        Ok(self.content.records.clone().into_iter().collect())
    }

    fn begin(&mut self) -> Result<(), StateError> {
        Ok(())
    }

    fn commit(&mut self, records: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        for (key, value) in records {
            self.content.records.remove(key);
            self.content.records.extend(value.clone().map(|value| (*key, value)));
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StateError> {
        *self.synced.lock().unwrap() = self.content.clone();
        Ok(())
    }

    fn export(&self) -> Result<Export, StateError> {
        Ok(Box::new(self.content.text.clone().into_bytes().into_iter().map(|byte| Ok(vec![byte]))))
    }

    fn import(&mut self, step: Import<'_>) -> Result<(), StateError> {
        match step {
            Import::Begin => self.content.text.clear(),
            Import::Chunk(bytes) => self.content.text += str::from_utf8(bytes)?,
            Import::End => {}
        }
        Ok(())
    }
}

fn alone(directory: &Path, synced: &Arc<Mutex<Content>>) -> Handle<OnDisk<Text>> {
    let transport = memory::Network::default().bind("a");
    spawn_on_disk(config(1, [(1, "a")]), Text::open(synced), Files::open(directory).unwrap(), transport)
        .unwrap()
}

#[tokio::test]
async fn restarted_node_applies_nothing_again_and_repeats_the_first_reply() {
    let (directory, synced) = (tempfile::tempdir().unwrap(), Arc::default());
    let node = alone(directory.path(), &synced);
    let session = node.open_session().await.unwrap();
    assert_eq!(node.write_once(session, 1, "a".into()).await.unwrap(), "a");
    assert_eq!(node.write("b".into()).await.unwrap(), "ab");
    node.shutdown().await.unwrap();
    assert_eq!(Arc::strong_count(&synced), 1, "the node has dropped its database");

    let node = alone(directory.path(), &synced);
    assert_eq!(node.write_once(session, 1, "a".into()).await.unwrap(), "a");
    assert_eq!(node.inspect(|it| (it.content.text.clone(), it.applied)).await.unwrap(), ("ab".into(), 0));
    node.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn node_that_has_diverged_starts_again_only_with_a_new_database() {
    let (network, disks) = (memory::Network::default(), <[memory::Disk; 3]>::default());
    let start = |id: u64, content: Content, quirk| {
        let state = OnDisk::from(Text { content, synced: Arc::default(), applied: 0, quirk });
        spawn_on_disk(
            config(id, (1..=3).map(|it| (it, it))),
            state,
            disks[id as usize - 1].clone(),
            network.bind(id),
        )
        .unwrap()
    };
    let nodes =
        [(1, None), (2, None), (3, Some('!'))].map(|(id, quirk)| start(id, Content::default(), quirk));
    nodes[0].write("a".into()).await.unwrap();
    let wrong = nodes[2].inspect(|it| it.content.clone()).await.unwrap();
    let has_diverged = |ended| matches!(ended, Err(Failure::Halted(Fault::Diverged { .. })));
    assert!(has_diverged(nodes[2].ended().await) && has_diverged(nodes[2].shutdown().await));

    let restarted = start(3, wrong, None);
    assert!(restarted.read(()).await.is_err() && has_diverged(restarted.shutdown().await));

    let replaced = start(3, Content::default(), None);
    let right = replaced.inspect(|it| it.content.clone()).await.unwrap();
    replaced.shutdown().await.unwrap();
    assert_eq!(start(3, right, None).read(()).await.unwrap(), "a");
}

#[tokio::test]
async fn error_of_the_database_ends_the_node_with_that_error() {
    let directory = tempfile::tempdir().unwrap();
    let node = alone(directory.path(), &Arc::default());
    assert!(node.write("fail".into()).await.unwrap_err().may_have_run());
    let end = node.shutdown().await;
    assert!(
        matches!(&end, Err(Failure::Halted(Fault::State(text))) if text == "no space is left"),
        "{end:?}"
    );
}

#[tokio::test]
async fn backup_founds_a_cluster_with_the_same_data_and_sessions() {
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (node, synced) = (alone(old.path(), &Arc::default()), Arc::default());
    let session = node.open_session().await.unwrap();
    node.write_once(session, 1, "saved".into()).await.unwrap();
    let backup = node.backup(Vec::new()).await.unwrap();
    node.write("later".into()).await.unwrap();
    node.shutdown().await.unwrap();

    let into = |directory: &Path, bytes: &[u8]| {
        restore(Cursor::new(bytes.to_vec()), &Files::open(directory).unwrap(), 1, "a")
    };
    assert_eq!(into(old.path(), &backup).unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!(into(new.path(), &backup[..backup.len() - 1]).unwrap_err().kind(), ErrorKind::InvalidData);
    into(new.path(), &backup).unwrap();
    for text in ["saved!", "saved!!"] {
        let node = alone(new.path(), &synced);
        assert_eq!(node.write_once(session, 1, "again".into()).await.unwrap(), "saved");
        assert_eq!(node.write("!".into()).await.unwrap(), text);
        node.shutdown().await.unwrap();
    }
}
