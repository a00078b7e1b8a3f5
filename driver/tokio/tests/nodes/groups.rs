//! Hosts of groups with real files, sockets and threads. Hosts 1 and 3 run on tokio, and the others on mio.
//!
//! No test here depends on who leads or on how long anything takes. `src/core/tests/groups` simulates the decisions of hosts.

use std::assert_matches;
use std::io::Cursor;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use quorate_core::{Kv, KvCalls};
use quorate_mio::groups::{AsyncHost, GroupAccess, GroupSet, Kinds};
use quorate_tokio::groups::Host;
use quorate_tokio::{
    CallError, Client, ClientConfig, Config, Failure, Refused, StartError, Watching, connect,
};
use tempfile::TempDir;

use crate::store::{Command, Reply, Store, append};

const PATIENCE: Duration = Duration::from_secs(120);

fn kinds() -> Kinds {
    Kinds::new().model::<Store>("store").model::<Kv>("kv")
}

struct Site {
    root: TempDir,
    peers: Vec<SocketAddr>,
}

impl Site {
    fn of(hosts: usize) -> Self {
        let ports = Vec::from_iter((0..hosts).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()));
        Self {
            root: tempfile::tempdir().unwrap(),
            peers: ports.iter().map(|it| it.local_addr().unwrap()).collect(),
        }
    }

    /// The first three hosts are the founders.
    fn config(&self, id: u64) -> Config {
        let mut config = Config::cluster("shop", id, (1..=id.max(3)).zip(&self.peers)).secret([7; 32]);
        (config.call_timeout, config.node.segment_bytes) = (PATIENCE, 64 << 10);
        config
    }

    async fn on_tokio(&self, id: u64) -> Host {
        quorate_tokio::groups::start(self.config(id), self.root.path().join(id.to_string()), kinds())
            .await
            .unwrap()
    }

    fn on_mio(&self, id: u64) -> quorate_mio::groups::Host {
        quorate_mio::groups::start(self.config(id), self.root.path().join(id.to_string()), kinds()).unwrap()
    }

    async fn founders(&self) -> (Host, AsyncHost, Host) {
        (self.on_tokio(1).await, self.on_mio(2).as_async().clone(), self.on_tokio(3).await)
    }
}

async fn value(group: &Client<Store>) -> String {
    match group.read("k".into()).await.unwrap() {
        Reply::Value(value) => value.unwrap_or_default(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn writes_run_once_while_a_host_is_wiped_and_another_is_replaced() {
    let (site, set) = (Site::of(4), GroupSet::new("stores", 4));
    let (first, second, third) = site.founders().await;
    first.create_set::<Store>(&set).await.unwrap();
    let writers = Vec::from_iter(set.groups().map(|name| {
        let group = second.group::<Store>(name);
        tokio::spawn(async move {
            for length in 1..=50 {
                assert_eq!(group.write_until_known(append("x")).await, Ok(Reply::Length(length)));
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
    }));
    third.shutdown().await.unwrap();
    std::fs::remove_dir_all(site.root.path().join("3")).unwrap();
    let (third, fourth) = (site.on_tokio(3).await, site.on_mio(4));
    third.remove(1).await.unwrap();
    assert_matches!(first.ended().await, Err(Failure::Halted(_)));
    for writer in writers {
        writer.await.unwrap();
    }
    second.shutdown().await.unwrap();
    assert_eq!(second.group::<Kv>("any").get("k").await, Err(CallError::Refused(Refused::Stopping)));
    for name in set.groups() {
        assert_eq!(value(&fourth.as_async().group(name)).await.len(), 50);
    }
}

#[tokio::test]
async fn one_group_is_restored_and_one_panics_while_another_serves() {
    let site = Site::of(1);
    let host = site.on_tokio(1).await;
    let (store, cache) = (host.create::<Store>("a").await.unwrap(), host.create::<Kv>("b").await.unwrap());
    store.write(append("saved")).await.unwrap();
    let backup = host.local::<Store>("a").await.unwrap().backup(Vec::new()).await.unwrap();
    store.write(append(" and lost")).await.unwrap();

    assert_matches!(
        host.restore::<Kv>("b", Cursor::new(backup.clone())).await,
        Err(CallError::NotChanged(_))
    );
    assert_matches!(
        host.restore::<Store>("b", Cursor::new(backup.clone())).await,
        Err(CallError::NotChanged(_))
    );
    assert_eq!(std::fs::read_dir(site.root.path().join("1/groups")).unwrap().count(), 2);
    host.restore::<Store>("a", Cursor::new(backup)).await.unwrap();
    assert_eq!(value(&store).await, "saved");

    assert_matches!(store.write(Command::Panic).await, Err(CallError::Panicked(_)));
    let member = host.local::<Store>("a").await.unwrap();
    store.write(Command::Spoil).await.unwrap();
    let _ = member.snapshot().await;
    cache.put("k", "v").await.unwrap();
    assert_eq!(value(&store).await, "saved");
    assert!(host.metrics().await.unwrap().contains("quorate_group_ready{group=\"b\"} 1"));
}

#[tokio::test]
async fn remote_client_reaches_only_what_its_rule_allows_at_any_host() {
    let site = Site::of(4);
    let (first, _second, third) = site.founders().await;
    for name in ["ann", "bob"] {
        first.create::<Kv>(name).await.unwrap();
    }
    let fourth = site.on_mio(4);
    while first.drain(4).await.is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let access = || {
        GroupAccess::new(|token| ["ann", "bob"].contains(&token).then(|| token.into()))
            .commands::<Kv>(|user, group, _| user == group)
            .queries::<Kv>(|_, _, _| true)
    };
    let ports = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let doors = ports.each_ref().map(|it| it.local_addr().unwrap());
    let [one, two, three, four] = ports;
    quorate_tokio::groups::serve(&first, crate::tls::tcp(&one), access()).unwrap();
    quorate_tokio::groups::serve(&third, crate::tls::tcp(&three), access()).unwrap();
    assert!(quorate_tokio::groups::serve(&first, crate::tls::tcp(&two), access()).is_err());
    quorate_mio::groups::serve(&fourth, four.into(), access()).unwrap();

    // Host 4 has no member and relays. Host 2 has no door, and must be passed over.
    for door in [doors[0], doors[3]] {
        let client = |token: &str, group: &str| {
            connect::<Kv>(ClientConfig::new("shop", [door]).token(token).group(group).call_timeout(PATIENCE))
                .unwrap()
        };
        let (ann, long) = (client("ann", "ann"), door.to_string().repeat(100_000));
        let mut watch = Watching(&first.group::<Kv>("ann")).get("k");
        watch.changed().await.unwrap();
        ann.put("k", &*long).await.unwrap();
        assert_eq!(ann.get("k").await.unwrap().unwrap(), *long);
        assert_eq!(watch.changed().await.unwrap().unwrap(), *long);
        assert_matches!(client("ann", "bob").put("k", "v").await, Err(CallError::Denied(_)));
        assert_matches!(client("ann", "eve").get("k").await, Err(CallError::NoGroup(_)));
        assert_matches!(client("eve", "eve").get("k").await, Err(CallError::Denied(_)));
    }
}

#[tokio::test]
async fn node_and_host_refuse_the_directory_of_the_other() {
    let site = Site::of(1);
    let [of_host, of_node] = ["1", "node"].map(|it| site.root.path().join(it));
    let host = site.on_tokio(1).await;
    host.create::<Kv>("a").await.unwrap();
    host.shutdown().await.unwrap();
    let node = quorate_tokio::start::<Kv>(site.config(1), &of_node).await.unwrap();
    node.put("k", "v").await.unwrap();
    node.shutdown().await.unwrap();

    let says = |error: StartError, text| assert!(error.to_string().contains(text), "{error}");
    says(quorate_tokio::start::<Kv>(site.config(1), of_host).await.unwrap_err(), "groups::start");
    says(
        quorate_tokio::groups::start(site.config(1), of_node, kinds()).await.unwrap_err(),
        "restore a backup",
    );
}
