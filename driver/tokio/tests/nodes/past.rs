//! Tests `History` on the real directories of stopped nodes.
#![allow(clippy::disallowed_types, reason = "users keep hash tables in their states")]

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_tokio::{
    Applied, CallError, Context, Files, Handle, History, HistoryError, Loss, Model, Recovery, Retention,
    Typed, Until, memory, spawn,
};
use serde::{Deserialize, Serialize};
use tempfile::tempdir;

use crate::store::{Store, config};

/// Each build charges its own `FEE`.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
struct Bank<const FEE: u64 = 0> {
    coins: u64,
    amounts: HashSet<u64>,
    frozen_until: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Order {
    Deposit(u64),
    Split(u64),
    Freeze,
    /// Panics from its second run on, as if by chance.
    Gamble,
}

static HAS_GAMBLED: AtomicBool = AtomicBool::new(false);

impl<const FEE: u64> Model for Bank<FEE> {
    type Command = Order;
    type Query = ();
    type Reply = u64;

    fn apply(&mut self, context: Context, order: Order) -> u64 {
        match order {
            Order::Deposit(amount) => {
                self.coins += amount - FEE;
                self.amounts.insert(amount % 50);
            }
            Order::Split(ways) => self.coins = std::mem::take(&mut self.coins) / ways,
            Order::Freeze => self.frozen_until = Some(context.unix_ms),
            Order::Gamble => assert!(!HAS_GAMBLED.swap(true, Ordering::Relaxed), "bad luck"),
        }
        self.coins
    }

    fn query(&self, _: Context, (): ()) -> u64 {
        self.coins
    }

    fn next_deadline(&self) -> Option<u64> {
        self.frozen_until
    }

    fn expire(&mut self, _: Context) {
        self.frozen_until = None;
    }
}

type Past = History<Typed<Bank>>;

fn start(path: &Path, history: Option<Retention>) -> Handle<Typed<Bank>> {
    let mut config = config(1, [(1, 1)]);
    config.history = history;
    spawn(config, Files::open(path).unwrap(), memory::Network::default().bind(1)).unwrap()
}

fn changes(history: &mut Past) -> Vec<Applied<Order, u64>> {
    std::iter::from_fn(|| history.next_change().unwrap()).collect()
}

#[tokio::test]
async fn retained_history_has_what_a_watcher_has_heard_and_each_state_on_the_way() {
    let (dir, copy) = (tempdir().unwrap(), tempdir().unwrap());
    let node = start(dir.path(), Some(Retention::new(Duration::from_secs(3600), 1 << 30)));
    let ((), mut watch) = node.watch(|_| ()).await.unwrap();
    let session = node.open_session().await.unwrap();
    for _ in 0..2 {
        node.write_once(session, 1, Order::Freeze).await.unwrap();
    }
    for amount in 1..=600 {
        node.write(Order::Deposit(amount)).await.unwrap();
        // This copy takes each file at another time, while the node goes on and replaces them.
        let mut files = std::fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap());
        if let Some(file) = files
            .find(|it| it.path().is_file() && !copy.path().join(it.file_name()).exists())
            .filter(|_| amount % 30 == 0)
        {
            _ = std::fs::copy(file.path(), copy.path().join(file.file_name()));
        }
    }
    node.shutdown().await.unwrap();
    let mut heard = Vec::new();
    while let Ok(change) = watch.recv().await {
        heard.push(change);
    }
    let mut history = Past::open([dir.path()]).unwrap();
    assert_eq!((heard.len(), &changes(&mut history)), (602, &heard));
    if let Ok(mut history) = Past::open([copy.path()]) {
        let part = changes(&mut history);
        assert!(part.is_empty() || heard.windows(part.len()).any(|it| it == part));
    }

    for change in heard[2..].iter().rev().step_by(97) {
        let Applied::Command { context, reply, .. } = change else { panic!("{change:?}") };
        history.seek(Until::Index(context.index)).unwrap();
        assert_eq!(history.state().coins, *reply);
        history.seek(Until::Time(context.unix_ms)).unwrap();
        assert!(history.index() >= context.index);
        assert!(
            !matches!(history.next_change().unwrap(), Some(Applied::Command { context: next, .. }) if next.unix_ms <= context.unix_ms)
        );
    }
    assert!(matches!(history.seek(Until::Index(9999)), Err(HistoryError::OutOfRange(_))));
    assert_eq!(history.verify().unwrap(), 1..=history.committed());
}

#[tokio::test]
async fn directory_of_a_clean_stop_reveals_a_changed_command_without_any_retention() {
    let dir = tempdir().unwrap();
    let node = start(dir.path(), None);
    for _ in 0..10 {
        node.write(Order::Deposit(100)).await.unwrap();
    }
    assert!(Past::open([dir.path()]).is_err(), "the node runs");
    node.shutdown().await.unwrap();
    let error = History::<Typed<Bank<1>>>::open([dir.path()]).unwrap().verify().unwrap_err();
    assert!(error.to_string().contains("`state.coins` is 990 and 1000"), "{error}");
    let error = History::<Typed<Store>>::open([dir.path()]).unwrap().verify().unwrap_err();
    assert!(error.to_string().contains("unknown variant `Deposit`"), "{error}");
}

#[tokio::test]
async fn command_that_was_taken_back_is_shown_and_its_session_keeps_the_error() {
    let dir = tempdir().unwrap();
    let node = start(dir.path(), None);
    let session = node.open_session().await.unwrap();
    node.write(Order::Deposit(100)).await.unwrap();
    for _ in 0..2 {
        assert!(matches!(node.write_once(session, 1, Order::Split(0)).await, Err(CallError::Panicked(_))));
    }
    assert_eq!((node.read(()).await, node.status().await.unwrap().counters.panics), (Ok(100), 1));
    node.shutdown().await.unwrap();
    let mut history = Past::open([dir.path()]).unwrap();
    let [panic] = &history.panics().unwrap()[..] else { panic!("one command has panicked") };
    assert!(panic.command == Some(Order::Split(0)) && panic.message.contains("divide by zero"), "{panic:?}");
    history.verify().unwrap();
    assert_eq!(changes(&mut history).len(), 1);
}

/// Waits until `node` warns of an entry that it cannot apply, and returns that warning.
async fn blockage(node: &Handle<Typed<Bank>>) -> String {
    loop {
        if let Some(warning) =
            node.warnings().await.unwrap().into_iter().find(|it| it.contains("has panicked"))
        {
            return warning;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn committed_command_that_panics_is_named_and_a_cluster_from_just_before_it_has_every_write() {
    let root = tempdir().unwrap();
    let [old, new]: [PathBuf; 2] = ["old", "new"].map(|it| root.path().join(it));
    let node = start(&old, None);
    let session = node.open_session().await.unwrap();
    assert_eq!(node.write_once(session, 1, Order::Deposit(100)).await, Ok(100));
    node.write(Order::Gamble).await.unwrap();
    // The node runs the committed command again when it rebuilds its state.
    assert!(node.write(Order::Split(0)).await.is_err());
    let failure = blockage(&node).await;
    node.shutdown().await.unwrap();
    let restarted = start(&old, None);
    assert_eq!(blockage(&restarted).await, failure);
    restarted.shutdown().await.unwrap();
    let refusal = Recovery::<Typed<Bank>>::read([&old]).unwrap_err();

    let mut history = Past::open([&old]).unwrap();
    history.next_change().unwrap();
    let error = history.next_change().unwrap_err();
    let HistoryError::Panicked { context, .. } = &error else { panic!("{error}") };
    for text in [refusal.to_string(), error.to_string()] {
        assert!(
            text.contains("bad luck") && text.contains(&format!("entry at index {}", context.index)),
            "{text}"
        );
    }
    assert!(
        error.to_string().contains("Gamble")
            && failure.contains(&format!("entry at index {},", context.index))
    );
    assert_eq!((history.index() + 1, history.state().coins), (context.index, 100));
    assert_eq!(history.next_command().unwrap(), Some(Order::Gamble));
    assert_eq!(history.into_recovery().found(&new, 1, 1).unwrap().loss, Loss::Known);

    assert!(matches!(Past::open([&new]).unwrap().verify(), Err(HistoryError::NothingCompared)));
    let node = start(&new, None);
    assert_eq!(node.write_once(session, 1, Order::Deposit(100)).await, Ok(100));
    assert_eq!(node.read(()).await, Ok(100));
    node.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn node_of_another_program_neither_joins_nor_writes() {
    let network = memory::Network::default();
    let named = |id: u64| {
        quorate_tokio::Config::cluster("shop", id, [1, id].into_iter().map(|it| (it, format!("{it}:1"))))
    };
    let store = spawn::<Typed<Store>>(named(1), memory::Disk::default(), network.bind("1:1")).unwrap();
    store.read(String::new()).await.unwrap();
    for (config, address) in [(named(2), "2:1"), (named(3), "3:1")] {
        let bank = spawn::<Typed<Bank>>(config, memory::Disk::default(), network.bind(address)).unwrap();
        assert!(!bank.write(Order::Freeze).await.unwrap_err().may_have_run());
        let health = bank.health().await.unwrap().to_string();
        assert!(health.contains("node 1 runs another program"), "{health}");
        assert_eq!(store.status().await.unwrap().members.len(), 1);
    }
}
