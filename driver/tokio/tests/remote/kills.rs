//! Clients append numbers over TLS while nodes are killed. Three of the six clients have only one address, so each kill
//! takes a node that is in use.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_core::rng::Rng;
use quorate_tokio::{CallError, Client, Watching};

use crate::Result;
use crate::nodes::{Nodes, Numbers, NumbersCalls, TOKEN};

#[derive(Default)]
struct Progress {
    next_number: AtomicU64,
    /// The highest position of an acknowledged append, of all clients and of each.
    highest: AtomicUsize,
    by_client: [AtomicUsize; 6],
    is_over: AtomicBool,
}

type Appends = Vec<(u64, std::result::Result<usize, CallError>)>;

async fn append(client: Client<Numbers>, at: usize, progress: Arc<Progress>) -> Appends {
    let mut appends = Vec::new();
    while !progress.is_over.load(SeqCst) {
        let number = progress.next_number.fetch_add(1, SeqCst);
        let result = client.append(number).await;
        if let Ok(position) = result {
            progress.by_client[at].fetch_max(position, SeqCst);
            let least = progress.highest.fetch_max(position, SeqCst);
            if number.is_multiple_of(8) {
                assert!(!client.count().await.is_ok_and(|count| count < least), "a read is stale");
            }
        }
        appends.push((number, result));
        tokio::time::sleep(Duration::from_millis(number % 3)).await;
    }
    appends
}

async fn watch(client: Client<Numbers>, seen: Arc<AtomicUsize>) {
    let mut count = Watching(&client).count();
    loop {
        if let Ok(count) = count.changed().await {
            assert!(seen.swap(count, SeqCst) <= count, "a watch goes back");
        }
    }
}

fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(60), "{what}");
        sleep(Duration::from_millis(10));
    }
}

pub fn run(kills: usize) -> Result<()> {
    let (mut nodes, runtime) = (Nodes::start(true)?, tokio::runtime::Runtime::new()?);
    let (_entered, progress, mut tasks) = (runtime.enter(), Arc::new(Progress::default()), Vec::new());
    for at in 0..6 {
        let config = nodes.client(at..at + if at < 3 { 1 } else { 3 })?;
        let client = match at % 2 {
            0 => quorate_mio::connect::<Numbers>(config)?.as_async().clone(),
            _ => quorate_tokio::connect(config)?,
        };
        tasks.extend((0..4).map(|_| runtime.spawn(append(client.clone(), at, Arc::clone(&progress)))));
    }
    let watched = Arc::new(AtomicUsize::new(0));
    let watcher = runtime.spawn(watch(quorate_tokio::connect(nodes.client(0..3)?)?, Arc::clone(&watched)));

    let (mut rng, mut killed) = (Rng::new(1), 0);
    loop {
        let before = progress.highest.load(SeqCst);
        wait_until("a client makes no progress", || {
            progress.by_client.iter().all(|it| it.load(SeqCst) > before)
        });
        if killed >= kills {
            break;
        }
        sleep(Duration::from_millis(rng.below(100)));
        let (first, count) = (rng.below(3) as usize, [1, 1, 1, 1, 2, 3][rng.below(6) as usize]);
        let victims = (first..first + count).map(|it| it % 3);
        victims.clone().try_for_each(|at| nodes.kill(at))?;
        sleep(Duration::from_millis(rng.below(700)));
        for at in victims {
            nodes.processes[at] = nodes.spawn(at)?;
        }
        killed += count;
    }
    progress.is_over.store(true, SeqCst);
    let mut appends = Vec::new();
    for task in tasks {
        appends.extend(runtime.block_on(task)?);
    }

    let all = |at| Result::Ok(quorate_mio::connect::<Numbers>(nodes.client([at])?)?.all()?);
    let state = all(0)?;
    assert!(all(1)? == state && all(2)? == state, "the nodes differ");
    let distinct = BTreeSet::from_iter(&state);
    assert_eq!(distinct.len(), state.len(), "a write has run twice");
    for (number, result) in &appends {
        match result {
            Ok(position) => assert_eq!(state.get(position - 1), Some(number), "a write is lost"),
            Err(error) => assert!(error.may_have_run() || !distinct.contains(number), "it has run: {error}"),
        }
    }
    wait_until("the watch lags", || watched.load(SeqCst) == state.len());
    assert!(!watcher.is_finished() && !nodes.log()?.contains(TOKEN));
    let errors = Vec::from_iter(appends.iter().filter_map(|it| it.1.as_ref().err()));
    errors.iter().take(10).for_each(|error| println!("an append has failed: {error}"));
    let failed = errors.len();
    println!(
        "{killed} kills, {} acknowledged appends, {failed} failed: none lost or doubled",
        appends.len() - failed
    );
    Ok(())
}
