//! Tests of ordinary mistakes: a state that cannot be saved or loaded, a model that is not deterministic, and a lost
//! disk at the first node. None may stop the cluster, split it, or go unnoticed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::replica::{Refused, StateMachine};
use quorate_tokio::{
    CallError, Config, Context, Files, Handle, History, Loss, Model, Recovery, Typed, memory, recover, spawn,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::store::{Node, append, config, value};

const A_WHILE: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Site {
    network: memory::Network,
    disks: [memory::Disk; 4],
}

impl Site {
    fn spawn<S: StateMachine>(&self, config: Config) -> Handle<S> {
        let id = config.node.raft.id.0;
        spawn(config, self.disks[id as usize - 1].clone(), self.network.bind(id)).unwrap()
    }

    fn start<S: StateMachine>(&self, id: u64, founders: u64) -> Handle<S> {
        self.spawn(crate::store::founder_or_waiting(id, founders, |id| id))
    }

    /// Starts one of three nodes without snapshots, so that each start replays the log, as after a crash.
    fn start_replaying<S: StateMachine>(&self, id: u64) -> Handle<S> {
        let mut config = config(id, (1..=3).map(|id| (id, id)));
        config.node.snapshot_log_bytes = None;
        self.spawn(config)
    }

    /// Grows a cluster from node 1 to three nodes, and wipes node 1. Returns the other two nodes.
    async fn grown_and_wiped(&mut self) -> [Node; 2] {
        let (first, others): (Node, _) = (self.start(1, 1), [2, 3].map(|id| self.start(id, 1)));
        first.write(append("old")).await.unwrap();
        assert_eq!(first.warnings().await.unwrap(), [""; 0]);
        for id in [2, 3] {
            first.add_learner(id, id).await.unwrap();
        }
        sleep(A_WHILE).await;
        let warnings = first.warnings().await.unwrap().concat();
        assert!(warnings.contains("second cluster without node 2, 3"), "{warnings}");
        first.shutdown().await.unwrap();
        self.disks[0] = memory::Disk::default();
        others
    }
}

/// Waits until `node` has halted and released its disk, and returns its message.
async fn halted<S: StateMachine>(node: &Handle<S>) -> String {
    let failure =
        tokio::time::timeout(4 * A_WHILE, node.ended()).await.expect("the node goes on").unwrap_err();
    assert_eq!(node.shutdown().await.as_ref(), Err(&failure));
    failure.to_string()
}

/// Profiles by their keys. `BUILD` selects a variant of the program.
#[derive(Default, Clone, Serialize, Deserialize)]
struct Profiles<const BUILD: u8 = PLAIN> {
    nicknames: BTreeMap<(u8, u8), Nickname>,
    total: u64,
}

/// Without a text, this cannot be loaded again.
#[derive(Clone, Serialize, Deserialize)]
struct Nickname {
    #[serde(skip_serializing_if = "String::is_empty")]
    text: String,
}

const PLAIN: u8 = 0;
/// This build counts wrongly, which stands for any result that differs between nodes.
const ODD: u8 = 1;
const WITH_DIGEST: u8 = 2;
const ODD_WITH_DIGEST: u8 = 3;

impl<const BUILD: u8> Model for Profiles<BUILD> {
    type Command = (u8, Option<String>);
    type Query = u8;
    type Reply = Result<u64, Option<Option<String>>>;

    fn apply(&mut self, _: Context, (key, nickname): Self::Command) -> Self::Reply {
        self.nicknames.insert((key, 0), Nickname { text: nickname.unwrap_or_default() });
        self.total += 1 + u64::from(BUILD & ODD);
        Ok(self.total)
    }

    fn query(&self, _: Context, key: u8) -> Self::Reply {
        Err(self.nicknames.get(&(key, 0)).map(|it| Some(it.text.clone()).filter(|it| !it.is_empty())))
    }

    fn digest(&self) -> u128 {
        if BUILD & WITH_DIGEST == 0 { 0 } else { self.total.into() }
    }
}

type Of<const BUILD: u8> = Handle<Typed<Profiles<BUILD>>>;

/// Writes more than a snapshot's worth of log.
async fn fill<const BUILD: u8>(node: &Of<BUILD>) {
    for _ in 0..20 {
        node.write((0, Some("x".repeat(1000)))).await.unwrap().unwrap();
    }
    sleep(A_WHILE).await;
}

/// Keeps each command.
#[derive(Default, Clone, Serialize, Deserialize)]
struct List<T>(Vec<T>);

impl<T: Default + Clone + Serialize + DeserializeOwned + Send + From<u8> + 'static> Model for List<T> {
    type Command = u8;
    type Query = ();
    type Reply = ();

    fn apply(&mut self, _: Context, number: u8) {
        self.0.push(number.into());
    }

    fn query(&self, _: Context, (): ()) {}
}

#[tokio::test(start_paused = true)]
async fn shared_lock_is_refused_at_the_start_and_skipped_field_at_the_latest_by_the_snapshot() {
    #[derive(Default, Clone, Serialize, Deserialize)]
    struct Counter(Arc<Mutex<u8>>);

    /// No sample can be made of a field with an adapter.
    #[derive(Default, Clone, Serialize, Deserialize)]
    struct User {
        #[serde(with = "serde_bytes")]
        id: Vec<u8>,
        #[serde(skip_serializing)]
        hash: Option<u8>,
    }

    impl From<u8> for Counter {
        fn from(number: u8) -> Self {
            Self(Arc::new(number.into()))
        }
    }

    impl From<u8> for User {
        fn from(number: u8) -> Self {
            Self { id: vec![number], hash: Some(number) }
        }
    }

    let site = Site::default();
    let refused =
        spawn::<Typed<List<Counter>>>(config(2, [(2, 2)]), site.disks[1].clone(), site.network.bind(2));
    assert!(refused.is_err_and(|why| why.to_string().contains("`Mutex` behind an `Arc`")));

    let node = site.start::<Typed<List<User>>>(1, 1);
    node.write(7).await.unwrap();
    assert!(node.snapshot().await.is_err());
    let health = node.health().await.unwrap().to_string();
    assert!(health.contains("`User` has `skip_serializing` on its field `hash`"), "{health}");
    node.write(8).await.unwrap();
    node.shutdown().await.unwrap();
    let node = site.start::<Typed<List<User>>>(1, 1);
    assert_eq!(node.inspect(|it| it.0.iter().map(|it| it.hash).collect()).await, Ok(vec![Some(7), Some(8)]));
}

#[tokio::test(start_paused = true)]
async fn state_that_cannot_be_saved_fails_only_its_snapshots_until_a_command_removes_the_value() {
    let site = Site::default();
    let mut nodes: [Of<PLAIN>; 3] = [1, 2, 3].map(|id| site.start(id, 3));
    fill(&nodes[0]).await;
    nodes[0].write((7, None)).await.unwrap().unwrap();
    assert!(
        matches!(nodes[0].read(7).await, Err(CallError::UnreadableReply(why)) if why.contains("Some(None)"))
    );
    for _ in 0..2 {
        fill(&nodes[0]).await;
        for node in &nodes {
            let warnings = node.warnings().await.unwrap().concat();
            assert!(
                warnings.contains("cannot save a snapshot") && warnings.contains("`nicknames[…]"),
                "{warnings}"
            );
        }
        assert!(nodes[0].backup(Vec::new()).await.is_err_and(|why| why.to_string().contains("nicknames")));
        nodes[0].shutdown().await.unwrap();
        nodes[0] = site.start(1, 3);
    }
    // The log does not fill the memory, and a new node gets it from the disk.
    let (new, leader): (Of<PLAIN>, _) = (site.start(4, 3), nodes[1].role().borrow().leader.unwrap());
    let leader = &nodes[leader.0 as usize - 1];
    let log = leader.status().await.unwrap().raft.unwrap();
    assert!(log.last.index - log.first_index < 20, "{log:?}");
    leader.add_learner(4, 4).await.unwrap();
    assert_eq!(new.inspect(|it| it.total).await, Ok(61));
    leader.remove(4).await.unwrap();

    nodes[0].write((7, Some("ann".into()))).await.unwrap().unwrap();
    sleep(8 * A_WHILE).await;
    for node in &nodes {
        let (status, warnings) = (node.status().await.unwrap(), node.warnings().await.unwrap());
        assert!(
            status.counters.snapshots_saved > 0 && !status.saves.last_failed && warnings.is_empty(),
            "{warnings:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn build_that_cannot_load_a_snapshot_names_the_field_and_changes_nothing() {
    let site = Site::default();
    let node: Of<PLAIN> = site.start(1, 1);
    fill(&node).await;
    node.shutdown().await.unwrap();
    let other: Node = site.start(1, 1);
    let message = halted(&other).await;
    assert!(
        message.contains("`nicknames`") && message.contains("start the build that wrote it"),
        "{message}"
    );
    assert!(!message.contains("empty"), "{message}");
    let node: Of<PLAIN> = site.start(1, 1);
    assert_eq!(node.write((0, Some("x".into()))).await, Ok(Ok(21)));
}

/// Lets node 3 of three run `BUILD`, which counts wrongly, beside two nodes with the build `RIGHT`.
async fn odd_node_is_repaired_once<const RIGHT: u8, const BUILD: u8>() {
    let site = Site::default();
    let (nodes, odd): ([Of<RIGHT>; 2], Of<BUILD>) = ([1, 2].map(|id| site.start(id, 3)), site.start(3, 3));
    nodes[0].transfer_leadership(Some(nodes[0].id())).await.unwrap();
    nodes[0].write((0, Some("x".into()))).await.unwrap().unwrap();
    sleep(2 * A_WHILE).await;
    assert_eq!(odd.inspect(|it| it.total).await, Ok(1));
    assert_eq!(nodes[0].warnings().await.unwrap(), [""; 0]);

    nodes[0].write((0, Some("x".into()))).await.unwrap().unwrap();
    sleep(2 * A_WHILE).await;
    let doubted = Err(CallError::Refused(Refused::Doubted));
    assert_eq!(odd.inspect(|it| it.total).await, doubted);
    assert_eq!(odd.write((0, Some("x".into()))).await.map(|_| 0), doubted);
    assert!(odd.backup(Vec::new()).await.is_err() && odd.snapshot().await.is_err());
    assert!(odd.backup_local(Vec::new()).await.is_ok());
    assert!(!odd.health().await.unwrap().is_ready());

    odd.shutdown().await.unwrap();
    let fixed: Of<RIGHT> = site.start(3, 3);
    fill(&nodes[0]).await;
    assert_eq!(fixed.inspect(|it| it.total).await, Ok(22));
    for node in nodes.iter().chain([&fixed]) {
        assert_eq!(node.warnings().await.unwrap(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn node_with_another_state_is_repaired_once_and_then_refuses_until_its_restart() {
    odd_node_is_repaired_once::<PLAIN, ODD>().await;
    odd_node_is_repaired_once::<WITH_DIGEST, ODD_WITH_DIGEST>().await;
}

#[tokio::test(start_paused = true)]
async fn operator_saves_each_state_of_a_split_cluster_and_aligns_it_to_a_doubted_node() {
    let site = Site::default();
    let (odd, right): ([Of<ODD>; 2], Of<PLAIN>) = ([1, 2].map(|id| site.start(id, 3)), site.start(3, 3));
    right.transfer_leadership(Some(right.id())).await.unwrap();
    right.write((0, Some("x".into()))).await.unwrap().unwrap();
    sleep(2 * A_WHILE).await;
    assert_eq!(right.write((0, Some("x".into()))).await, Err(CallError::Refused(Refused::Split)));
    assert_eq!(right.inspect(|it| it.total).await, Ok(1));
    let warnings = right.warnings().await.unwrap().concat();
    assert!(warnings.contains("one state at nodes 1, 2, and another at node 3"), "{warnings}");

    right.backup_local(Vec::new()).await.unwrap();
    odd[1].backup_local(Vec::new()).await.unwrap();
    odd[1].transfer_leadership(Some(odd[1].id())).await.unwrap();
    odd[1].align_states().await.unwrap();
    sleep(2 * A_WHILE).await;
    assert_eq!(right.inspect(|it| it.total).await, odd[1].inspect(|it| it.total).await);
    assert_ne!(right.inspect(|it| it.total).await, Ok(1));
    assert_eq!(right.warnings().await.unwrap(), [""; 0]);
}

#[tokio::test]
async fn recovery_takes_the_state_of_most_voters() {
    let (root, network) = (tempfile::tempdir().unwrap(), memory::Network::default());
    let path = |id: u64| root.path().join(id.to_string());
    let (settings, files) =
        (|id| config(id, (1..=3).map(|id| (id, id))), |id| Files::open(&path(id)).unwrap());
    let right: [Of<PLAIN>; 2] = [1, 2].map(|id| spawn(settings(id), files(id), network.bind(id)).unwrap());
    let odd: Of<ODD> = spawn(settings(3), files(3), network.bind(3)).unwrap();
    right[0].write((0, Some("x".into()))).await.unwrap().unwrap();
    // The odd node stops last, so that its snapshot is the newest, unless it is doubted by then.
    for node in &right {
        node.shutdown().await.unwrap();
    }
    odd.shutdown().await.unwrap();
    recover::<Typed<Profiles>>([3, 2, 1].map(path), path(4), 1, "new").unwrap();
    let node: Of<PLAIN> = spawn(config(1, [(1, "new")]), files(4), network.bind("new")).unwrap();
    assert_eq!(node.inspect(|it| it.total).await, Ok(1));
}

#[tokio::test]
async fn recovery_refuses_states_without_a_majority_and_lets_the_user_choose() {
    let (root, network) = (tempfile::tempdir().unwrap(), memory::Network::default());
    let path = |id: u64| root.path().join(id.to_string());
    let (settings, files) = (|id| config(id, [(1, 1), (2, 2)]), |id| Files::open(&path(id)).unwrap());
    // The odd node leads, so it is not doubted, and saves its state.
    let odd: Of<ODD> = spawn(settings(1), files(1), network.bind(1)).unwrap();
    let right: Of<PLAIN> = spawn(settings(2), files(2), network.bind(2)).unwrap();
    odd.transfer_leadership(Some(odd.id())).await.unwrap();
    odd.write((0, Some("x".into()))).await.unwrap().unwrap();
    odd.snapshot().await.unwrap();
    assert_eq!((odd.shutdown().await, right.shutdown().await), (Ok(()), Ok(())));
    let error = Recovery::<Typed<Profiles>>::read([1, 2].map(path)).unwrap_err().to_string();
    assert!(error.contains("no state is that of most voters") && error.contains("History::trust"), "{error}");

    let open = || History::<Typed<Profiles>>::open([1, 2].map(path)).unwrap();
    for (trusted, other) in [(1, 2), (2, 1)] {
        let mut history = open().trust(path(trusted)).unwrap();
        history.seek(quorate_tokio::Until::Index(*history.range().end())).unwrap();
        let report = history.into_recovery().report().clone();
        let names_other = report.to_string().contains(&format!("not that of {}. ", path(other).display()));
        assert!(names_other && report.loss == Loss::Possible, "{report}");
    }
    assert!(open().trust(path(3)).is_err());
}

#[tokio::test]
async fn recovery_refuses_a_build_that_changes_acknowledged_results() {
    let (root, network) = (tempfile::tempdir().unwrap(), memory::Network::default());
    let (old, new) = (root.path().join("old"), root.path().join("new"));
    let mut settings = config(1, [(1, 1)]);
    // Without a snapshot, the directory is as after a crash.
    settings.node.snapshot_log_bytes = None;
    let node: Of<PLAIN> = spawn(settings, Files::open(&old).unwrap(), network.bind(1)).unwrap();
    assert_eq!(node.write((0, Some("x".into()))).await, Ok(Ok(1)));
    let results = || std::fs::read(old.join("results")).unwrap_or_default();
    let are_stored = async {
        // The node stores a fingerprint about once a second. The first two changes of the file may have older causes.
        for _ in 0..3 {
            let before = results();
            while results() == before {
                node.write((0, Some("x".into()))).await.unwrap().unwrap();
                sleep(Duration::from_millis(20)).await;
            }
        }
    };
    tokio::time::timeout(100 * A_WHILE, are_stored).await.unwrap();
    node.shutdown().await.unwrap();
    let error = recover::<Typed<Profiles<ODD>>>([&old], &new, 1, "new").unwrap_err().to_string();
    assert!(error.contains("other results from the log") && !new.exists(), "{error}");
    recover::<Typed<Profiles>>([&old], &new, 1, "new").unwrap();
}

#[tokio::test]
async fn recovery_heeds_the_warning_of_a_node_that_no_log_can_bring_up_to_date() {
    let (root, network) = (tempfile::tempdir().unwrap(), memory::Network::default());
    let path = |id: u64| root.path().join(id.to_string());
    let (settings, files) =
        (|id| config(id, (1..=3).map(|id| (id, id))), |id| Files::open(&path(id)).unwrap());
    let right: Of<PLAIN> = spawn(settings(1), files(1), network.bind(1)).unwrap();
    let [odd, other]: [Of<ODD>; 2] =
        [2, 3].map(|id| spawn(settings(id), files(id), network.bind(id)).unwrap());
    let warning = async {
        // The first leader may not have heard from this node yet.
        while odd.transfer_leadership(Some(odd.id())).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
        while !right.health().await.unwrap().to_string().contains("repaired once already") {
            odd.write((0, Some("x".into()))).await.unwrap().unwrap();
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(100 * A_WHILE, warning).await.unwrap();
    right.shutdown().await.unwrap();
    let copy = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(path(1)).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
    }
    while path(2).join("segment-0000000000000001").exists() {
        odd.write((0, Some("x".repeat(1000)))).await.unwrap().unwrap();
    }
    assert_eq!((odd.shutdown().await, other.shutdown().await), (Ok(()), Ok(())));

    let error = Recovery::<Typed<Profiles>>::read([copy.path(), &path(2)]).unwrap_err().to_string();
    assert!(error.contains("the nodes' states differ"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn node_whose_replay_has_changed_gets_the_state_of_the_others() {
    let site = Site::default();
    let nodes: [Of<PLAIN>; 3] = [1, 2, 3].map(|id| site.start_replaying(id));
    nodes[0].write((0, Some("x".into()))).await.unwrap().unwrap();
    sleep(A_WHILE).await;
    nodes[2].shutdown().await.unwrap();
    let odd: Of<ODD> = site.start_replaying(3);
    let first = odd.inspect(|it| it.total).await;
    assert!(matches!(first, Ok(1) | Err(_)), "{first:?}");
    sleep(2 * A_WHILE).await;
    assert_eq!((odd.inspect(|it| it.total).await, odd.warnings().await), (Ok(1), Ok(Vec::new())));
}

#[tokio::test(start_paused = true)]
async fn rolling_upgrade_that_adds_a_digest_halts_nobody() {
    let site = Site::default();
    let mut old: Vec<Of<PLAIN>> = (1..=3).map(|id| site.start(id, 3)).collect();
    fill(&old[0]).await;
    let mut new: Vec<Of<WITH_DIGEST>> = Vec::new();
    while let Some(node) = old.pop() {
        node.shutdown().await.unwrap();
        new.push(site.start(node.id().0, 3));
        fill(&new[0]).await;
    }
    for node in &new {
        assert_eq!(node.warnings().await.unwrap(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn wiped_first_node_returns_to_its_old_cluster_that_calls() {
    let mut site = Site::default();
    let _others = site.grown_and_wiped().await;
    let first: Node = site.start(1, 1);
    assert_eq!(value(&first).await, "old");
}

#[tokio::test(start_paused = true)]
async fn new_cluster_yields_although_its_founder_has_got_other_settings() {
    let mut site = Site::default();
    for node in site.grown_and_wiped().await {
        node.shutdown().await.unwrap();
    }
    let first: Node = site.start(1, 1);
    sleep(A_WHILE).await;
    first.shutdown().await.unwrap();
    let first: Node = site.spawn(config(1, [(1, 1), (2, 2), (3, 3)]));
    let _old: [Node; 2] = [2, 3].map(|id| site.start(id, 1));
    assert!(halted(&first).await.contains("of an older cluster counts it as a member"));
}

#[tokio::test(start_paused = true)]
async fn node_that_may_not_found_waits_even_if_nobody_calls() {
    let mut site = Site::default();
    for node in site.grown_and_wiped().await {
        node.shutdown().await.unwrap();
    }
    let mut settings = config(1, [(1, 1)]);
    settings.may_found = false;
    let first: Node = site.spawn(settings);
    assert!(first.write(append("new")).await.is_err_and(|error| !error.may_have_run()));
    assert_eq!(first.status().await.unwrap().cluster, None);
}

#[tokio::test(start_paused = true)]
async fn cluster_that_has_long_been_in_use_yields_to_no_other() {
    let mut site = Site::default();
    for node in site.grown_and_wiped().await {
        node.shutdown().await.unwrap();
    }
    let first: Node = site.start(1, 1);
    first.write(append("new")).await.unwrap();
    sleep(Duration::from_secs(601)).await;
    let _old: [Node; 2] = [2, 3].map(|id| site.start(id, 1));
    sleep(A_WHILE).await;
    assert_eq!(value(&first).await, "new");
}
