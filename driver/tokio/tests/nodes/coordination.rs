//! Watches and followers at a node, keyed calls, and work at the leader.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc;
use std::time::{Duration, SystemTime};

use quorate_tokio::{
    CallError, Config, Context, Cursor, Feed, Files, FollowError, Follower, Keyed, Node, NodeId, Page,
    SessionError, Term, Typed, WatchError, Watching, calls, memory, restore, spawn, while_leading,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Numbers {
    feed: Feed<u64>,
    outages: u64,
}

impl Default for Numbers {
    fn default() -> Self {
        Self { feed: Feed::with_capacity(4), outages: 0 }
    }
}

/// The number of times that the query `counted` has run. Only one test makes that query.
static COUNTED: AtomicU64 = AtomicU64::new(0);

#[calls]
impl Numbers {
    fn push(&mut self, context: Context, number: u64) -> Cursor {
        self.feed.push(context, number)
    }

    fn is_current(&mut self, context: Context, term: Term) -> bool {
        context.term == term
    }

    fn odd(&self, after: Cursor) -> Page<u64> {
        self.feed.page(after, |it| it % 2 == 1)
    }

    fn counted(&self) -> u64 {
        COUNTED.fetch_add(1, Relaxed);
        self.feed.cursor().count() / 100
    }

    fn after_outage(&mut self, _: Context, _gap_ms: u64) {
        self.outages += 1;
    }
}

async fn three_nodes() -> [Node<Numbers>; 3] {
    let network = memory::Network::default();
    let nodes = [1_u64, 2, 3].map(|id| {
        let config = Config::cluster("numbers", id, [(1, "1"), (2, "2"), (3, "3")]);
        spawn(config, memory::Disk::default(), network.bind(id.to_string())).unwrap()
    });
    lead(&nodes, 1).await;
    nodes
}

async fn lead(nodes: &[Node<Numbers>; 3], id: u64) {
    nodes[0].transfer_leadership(Some(NodeId(id))).await.unwrap();
    nodes[id as usize - 1].is_current(0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn follower_at_a_node_waits_for_each_change_and_learns_of_a_gap() {
    let nodes = three_nodes().await;
    let mut odd = Follower::new(Cursor::default(), |after| Watching(&nodes[1]).odd(after));
    assert!(tokio::time::timeout(Duration::from_secs(60), odd.recv()).await.is_err());
    let (received, first) = tokio::join!(odd.recv(), nodes[0].push(1));
    assert_eq!((received, Ok(odd.cursor())), (Ok(1), first));

    lead(&nodes, 3).await;
    let third = nodes[0].push(3).await;
    for number in [5, 6] {
        nodes[0].push(number).await.unwrap();
    }
    assert_eq!((odd.recv().await, Ok(odd.cursor())), (Ok(3), third));
    assert_eq!((odd.recv().await, odd.cursor().count()), (Ok(5), 4));

    for number in 0..5 {
        nodes[0].push(number).await.unwrap();
    }
    assert_eq!([odd.recv().await, odd.recv().await], [Err(FollowError::Missed), Err(FollowError::Missed)]);
}

#[tokio::test(start_paused = true)]
async fn watch_at_a_node_fails_without_a_majority() {
    let nodes = three_nodes().await;
    let mut watch = Watching(&nodes[0]).odd(Cursor::default());
    watch.changed().await.unwrap();
    for node in &nodes[1..] {
        node.shutdown().await.unwrap();
    }
    assert!(watch.changed().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn equal_watches_at_a_node_share_their_reads() {
    let (nodes, mut watchers) = (three_nodes().await, tokio::task::JoinSet::new());
    for _ in 0..200 {
        let mut watch = Watching(&nodes[1]).counted();
        assert_eq!(watch.changed().await, Ok(0));
        watchers.spawn(async move { watch.changed().await });
    }
    let before = COUNTED.load(Relaxed);
    for number in 0..100 {
        nodes[0].push(number).await.unwrap();
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    assert_eq!(watchers.join_all().await, vec![Ok(1); 200]);
    let reads = COUNTED.load(Relaxed) - before;
    assert!(reads <= 110, "100 writes have caused {reads} reads");
}

#[tokio::test(start_paused = true)]
async fn keyed_call_runs_once_at_all_nodes_until_its_key_expires() {
    let nodes = three_nodes().await;
    let keyed = |at: usize| Keyed::new(&nodes[at], "request").kept_for(Duration::from_secs(30));
    let first = keyed(0).push(1).await.unwrap();
    lead(&nodes, 2).await;
    assert_eq!(keyed(2).write(NumbersCommand::Push { number: 1 }).await, Ok(NumbersReply::Push(first)));
    assert_eq!(keyed(1).push(2).await, Err(CallError::Session(SessionError::KeyReused)));
    // The key is kept for its lifetime and the call timeout.
    tokio::time::sleep(Duration::from_secs(41)).await;
    assert_eq!(keyed(1).push(2).await.map(Cursor::count), Ok(2));

    let marked = 0xfffe << 32 | 30;
    let stranger = nodes[0].write_once(marked, 1, NumbersCommand::Push { number: 1 }).await;
    assert_eq!(stranger, Err(CallError::Session(SessionError::Expired)));
}

#[tokio::test(start_paused = true)]
async fn work_at_the_leader_is_repeated_after_an_error_and_dropped_with_its_term() {
    let nodes = three_nodes().await;
    let (sender, mut begun) = tokio::sync::mpsc::unbounded_channel();
    let task = tokio::spawn(while_leading(nodes[0].clone(), move |_, term| {
        let (order, orders) = tokio::sync::oneshot::channel::<Result<(), &str>>();
        sender.send((term, order)).unwrap();
        async { orders.await.unwrap() }
    }));
    let (term, order) = begun.recv().await.unwrap();
    order.send(Err("it fails")).unwrap();
    let (same, mut order) = begun.recv().await.unwrap();
    assert_eq!((same, nodes[0].is_current(term).await), (term, Ok(true)));

    let ((), mut changes) = nodes[1].watch(|_| ()).await.unwrap();
    lead(&nodes, 2).await;
    order.closed().await;
    assert_eq!(nodes[0].is_current(term).await, Ok(false));
    assert_eq!(changes.recv().await.err(), Some(WatchError::Missed), "a copy would lack the outage");

    lead(&nodes, 1).await;
    let (later, order) = begun.recv().await.unwrap();
    order.send(Ok(())).unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    nodes[0].shutdown().await.unwrap();
    task.await.unwrap();
    assert!(later > term && begun.recv().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn work_begins_at_most_once_a_second_however_quickly_the_terms_change() {
    let nodes = three_nodes().await;
    let (sender, mut begun) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(while_leading(nodes[0].clone(), move |_, term| {
        sender.send(tokio::time::Instant::now()).unwrap();
        async move {
            match term / 2 % 3 {
                0 => Ok(()),
                1 => Err("it fails"),
                _ => std::future::pending().await,
            }
        }
    }));
    for _ in 0..50 {
        lead(&nodes, 2).await;
        lead(&nodes, 1).await;
        tokio::time::sleep(Duration::from_millis(130)).await;
    }
    let times = Vec::from_iter(std::iter::from_fn(|| begun.try_recv().ok()));
    let gaps = Vec::from_iter(times.windows(2).map(|it| it[1] - it[0]));
    assert!(gaps.len() >= 3 && gaps.iter().all(|it| *it >= Duration::from_secs(1)), "{gaps:?}");
}

#[tokio::test(start_paused = true)]
async fn work_begins_again_after_a_panic_in_its_call_its_future_or_its_drop() {
    struct Bomb;
    impl Drop for Bomb {
        fn drop(&mut self) {
            panic!("in the drop");
        }
    }
    let nodes = three_nodes().await;
    let ((sender, mut begun), mut runs) = (tokio::sync::mpsc::unbounded_channel(), 0);
    tokio::spawn(while_leading(nodes[0].clone(), move |_, _| {
        runs += 1;
        sender.send(runs).unwrap();
        assert!(runs != 1, "in the call");
        async move {
            assert!(runs != 2, "in the future");
            let _bomb = (runs == 3).then(|| Bomb);
            std::future::pending::<Result<(), &str>>().await
        }
    }));
    assert_eq!([begun.recv().await, begun.recv().await, begun.recv().await], [1, 2, 3].map(Some));
    lead(&nodes, 2).await;
    lead(&nodes, 1).await;
    assert_eq!(begun.recv().await, Some(4));
}

#[test]
fn blocking_work_begins_again_after_a_panic() {
    let tcp = quorate_mio::Tcp::bind("127.0.0.1:0").unwrap();
    let config = Config::cluster("numbers", 1, [(1, tcp.local_addr().unwrap())]);
    let node = quorate_mio::spawn::<Typed<Numbers>>(config, quorate_mio::MemoryDisk::default(), tcp).unwrap();
    let mut runs = 0;
    quorate_mio::while_leading(&node, |_| {
        runs += 1;
        assert!(runs > 1, "one job is odd");
        node.shutdown()
    });
    assert_eq!(runs, 2);
}

#[test]
fn blocking_work_follows_a_feed_until_its_node_stops() {
    let tcp = quorate_mio::Tcp::bind("127.0.0.1:0").unwrap();
    let config = Config::cluster("numbers", 1, [(1, tcp.local_addr().unwrap())]);
    let node = quorate_mio::spawn::<Typed<Numbers>>(config, quorate_mio::MemoryDisk::default(), tcp).unwrap();
    let (sender, seen) = mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            quorate_mio::while_leading(&node, |leadership| {
                let mut odd =
                    quorate_mio::Follower::new(Cursor::default(), |after| Watching(&node).odd(after));
                while leadership.lasts(Duration::ZERO) {
                    sender.send(odd.recv()?).unwrap();
                }
                Ok::<(), FollowError>(())
            });
        });
        let results =
            [1, 1, 3].map(|number| Keyed::new(&node, [number]).push(number.into()).map(Cursor::count));
        let received = [(); 2].map(|()| seen.recv_timeout(Duration::from_secs(600)));
        node.shutdown().unwrap();
        assert_eq!((results, received), ([Ok(1), Ok(1), Ok(2)], [Ok(1), Ok(3)]));
    });
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Calendar(u64);

#[calls]
impl Calendar {
    fn today(&mut self, context: Context) -> u64 {
        self.0 = context.unix_ms / 86_400_000;
        self.0
    }
}

#[tokio::test]
async fn order_or_restore_ends_the_time_of_a_clock_that_was_a_year_ahead() {
    static DAYS_AHEAD: AtomicU64 = AtomicU64::new(0);
    let start = |directory: &Path| -> Node<Calendar> {
        let mut config = Config::cluster("calendar", 1, [(1, "1")]);
        config.wall_clock = || SystemTime::now() + Duration::from_secs(DAYS_AHEAD.load(Relaxed) * 86_400);
        spawn(config, Files::open(directory).unwrap(), memory::Network::default().bind("1")).unwrap()
    };
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (node, pause) = (start(old.path()), || tokio::time::sleep(Duration::from_millis(50)));
    // The test may run across midnight.
    let tomorrow = node.today().await.unwrap() + 1;
    DAYS_AHEAD.store(365, Relaxed);
    while node.today().await.unwrap() <= tomorrow {
        pause().await;
    }
    DAYS_AHEAD.store(0, Relaxed);
    while !node.health().await.unwrap().to_string().contains("365 days ahead") {
        pause().await;
    }
    let backup = std::io::Cursor::new(node.backup(Vec::new()).await.unwrap());
    restore(backup, &Files::open(new.path()).unwrap(), 1, "1").unwrap();
    node.align_time().await.unwrap();
    for node in [node, start(new.path())] {
        assert!(node.today().await.unwrap() <= tomorrow);
        assert!(!node.health().await.unwrap().to_string().contains("ahead"));
        node.shutdown().await.unwrap();
    }
}
