//! Tests of the threads on which a database and its readers run.

use std::sync::{Arc, Barrier};
use std::thread::{self, ThreadId};

use quorate_core::typed::Reader;
use quorate_tokio::{
    Context, Database, Durable, Export, Files, Handle, Import, OnDisk, StateError, memory, spawn_on_disk,
};

use crate::store::config;

/// Counts its commands, and panics if it is called on the node's thread.
struct Counter {
    count: u64,
    node_thread: ThreadId,
    /// The query `slow` meets the test here at its start, and again before its end.
    gate: Arc<Barrier>,
}

impl Counter {
    fn checked<T>(&self, result: T) -> T {
        assert_ne!(thread::current().id(), self.node_thread, "the database is called on the node's thread");
        result
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        if !thread::panicking() {
            self.checked(());
        }
    }
}

impl Database for Counter {
    type Command = ();
    type Query = String;
    type Reply = u64;

    fn apply(&mut self, _: Context, (): ()) -> Result<u64, StateError> {
        self.count += 1;
        self.checked(Ok(self.count))
    }

    fn query(&self, _: Context, _: String) -> Result<u64, StateError> {
        Err("a query has run in a batch".into())
    }

    fn reader(&self) -> Result<Option<Reader<String, u64>>, StateError> {
        let (count, gate) = self.checked((self.count, Arc::clone(&self.gate)));
        Ok(Some(Box::new(move |_, query| {
            assert!(query != "panic", "as asked");
            if query == "slow" {
                gate.wait();
                gate.wait();
            }
            Ok(count)
        })))
    }

    fn next_deadline(&self) -> Option<u64> {
        self.checked(None)
    }

    fn digest(&self) -> u128 {
        self.checked(self.count.into())
    }
}

impl Durable for Counter {
    fn records(&self) -> Result<Vec<(u64, Vec<u8>)>, StateError> {
        self.checked(Ok(Vec::new()))
    }

    fn begin(&mut self) -> Result<(), StateError> {
        self.checked(Ok(()))
    }

    fn commit(&mut self, _: &[(u64, Option<Vec<u8>>)]) -> Result<(), StateError> {
        self.checked(Ok(()))
    }

    fn sync(&mut self) -> Result<(), StateError> {
        self.checked(Ok(()))
    }

    fn export(&self) -> Result<Export, StateError> {
        self.checked(Ok(Box::new(std::iter::empty())))
    }

    fn import(&mut self, _: Import<'_>) -> Result<(), StateError> {
        self.checked(Ok(()))
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.checked(None)
    }
}

/// Starts a node on the test's own thread.
fn start() -> (Handle<OnDisk<Counter>>, Arc<Barrier>, tempfile::TempDir) {
    let (directory, gate) = (tempfile::tempdir().unwrap(), Arc::new(Barrier::new(2)));
    let state = Counter { count: 0, node_thread: thread::current().id(), gate: Arc::clone(&gate) };
    let (files, transport) = (Files::open(directory.path()).unwrap(), memory::Network::default().bind("a"));
    (spawn_on_disk(config(1, [(1, "a")]), state.into(), files, transport).unwrap(), gate, directory)
}

#[tokio::test]
async fn database_is_never_called_on_the_thread_of_its_node() {
    let (node, _, _directory) = start();
    for count in 1..=10 {
        node.write(()).await.unwrap();
        assert_eq!(node.inspect(|it| it.checked(it.count)).await.unwrap(), count);
        node.backup(Vec::new()).await.unwrap();
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn slow_or_panicking_query_holds_up_no_other_call() {
    let (node, gate, _directory) = start();
    let meet = |gate: Arc<Barrier>| tokio::task::spawn_blocking(move || gate.wait());
    assert_eq!(node.read("quick".into()).await.unwrap(), 0);
    let reader = node.clone();
    let slow = tokio::spawn(async move { reader.read("slow".into()).await });
    meet(Arc::clone(&gate)).await.unwrap();
    let (written, read) = (node.write(()).await, node.read("quick".into()).await);
    let (panicked, seen) = (node.read("panic".into()).await, node.inspect(|it| it.count).await);
    meet(gate).await.unwrap();
    assert_eq!([written, read, seen, slow.await.unwrap()].map(Result::unwrap), [1, 1, 1, 0]);
    assert!(panicked.unwrap_err().to_string().contains("as asked"));
    node.shutdown().await.unwrap();
}
