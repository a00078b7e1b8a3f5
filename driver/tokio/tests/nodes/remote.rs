//! Generated calls, `start`, and remote clients at the doors of both drivers.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use quorate_tokio::{
    Access, CallError, Client, ClientConfig, Config, Keyed, Refused, StartError, Tls, UntilKnown, Watching,
    calls, memory,
};
use serde::{Deserialize, Serialize};

use crate::store::{self, append};
use crate::tls::{Authority, port, tcp};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Shop(BTreeMap<String, String>);

#[calls]
impl Shop {
    fn append(&mut self, key: &str, tail: &str) -> usize {
        assert!(key != "odd", "the secret");
        let value = self.0.entry(key.into()).or_default();
        value.push_str(tail);
        value.len()
    }

    fn get(&self, key: &str) -> Option<String> {
        assert!(!self.0.contains_key("spoiled"), "the secret");
        self.0.get(key).cloned()
    }
}

/// Returns the settings of a single node, whose port for peers nobody needs to know.
fn alone() -> Config {
    Config::cluster("shop", 1, [(1, "127.0.0.1:1")]).listen_at("127.0.0.1:0")
}

fn access() -> Access<ShopCommand, ShopQuery> {
    Access::new(|token| ["admin", "guest"].contains(&token).then(|| token.into()))
        .commands(|user, ShopCommand::Append { key, .. }| user == "admin" || key == "wishes")
        .queries(|_, _| true)
}

fn settings(address: SocketAddr, token: &str) -> ClientConfig {
    ClientConfig::new("shop", [address]).token(token).call_timeout(Duration::from_secs(60))
}

/// A node on each driver, each a cluster of its own, with the address of its door.
struct Shops {
    on_mio: quorate_mio::Node<Shop>,
    on_tokio: quorate_tokio::Node<Shop>,
    doors: [SocketAddr; 2],
    _data: tempfile::TempDir,
}

impl Shops {
    async fn start(tls: Option<Tls>) -> Self {
        let (data, ports) = (tempfile::tempdir().unwrap(), [port(), port()]);
        let mut config = tls.clone().into_iter().fold(alone(), Config::tls);
        config.node.segment_bytes = 64 << 10;
        let on_mio = quorate_mio::start::<Shop>(config.clone(), data.path().join("mio")).unwrap();
        let on_tokio = quorate_tokio::start::<Shop>(config, data.path().join("tokio")).await.unwrap();
        let first = quorate_mio::Tcp::from(ports[0].try_clone().unwrap());
        if let Some(tls) = tls {
            quorate_mio::serve(&on_mio, first.with_tls(tls.clone()), access()).unwrap();
            quorate_tokio::serve(&on_tokio, tcp(&ports[1]).with_tls(tls), access()).unwrap();
        } else {
            quorate_mio::serve(&on_mio, first, access()).unwrap();
            quorate_tokio::serve(&on_tokio, tcp(&ports[1]), access()).unwrap();
        }
        Self { on_mio, on_tokio, doors: ports.map(|it| it.local_addr().unwrap()), _data: data }
    }

    async fn stop(self) {
        self.on_mio.as_async().shutdown().await.unwrap();
        self.on_tokio.shutdown().await.unwrap();
        for door in self.doors {
            assert!(TcpStream::connect(door).is_err(), "the door closes with its node");
        }
    }
}

/// Returns a client on each driver.
fn clients(config: &ClientConfig) -> [Client<Shop>; 2] {
    let on_mio = quorate_mio::connect::<Shop>(config.clone()).unwrap().as_async().clone();
    [on_mio, quorate_tokio::connect(config.clone()).unwrap()]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn same_calls_work_at_each_node_and_at_each_client_of_each_door() {
    let authority = Authority::new();
    let shops = Shops::start(Some(authority.tls())).await;
    assert_eq!(shops.on_mio.append("k", "a"), Ok(1));
    assert_eq!(shops.on_mio.as_async().get("k").await, Ok(Some("a".into())));
    assert_eq!(UntilKnown(&shops.on_tokio).append("k", "a").await, Ok(1));
    for door in shops.doors {
        let config = settings(door, "admin").trusting_pem(authority.pem()).unwrap();
        for (client, length) in clients(&config).into_iter().zip([2, 3]) {
            let mut watch = Watching(&client).get("k");
            assert_eq!(watch.changed().await, Ok(Some("a".repeat(length - 1))));
            let (changed, written) = tokio::join!(watch.changed(), client.append("k", "a"));
            assert_eq!((changed, written), (Ok(Some("a".repeat(length))), Ok(length)));
            client.close().await;
            assert_eq!(client.get("k").await, Err(CallError::Refused(Refused::Stopping)));
        }
        let blocking = quorate_mio::connect::<Shop>(config).unwrap();
        let long = "l".repeat(3 << 20);
        assert_eq!(tokio::task::block_in_place(|| blocking.append("long", &long)), Ok(long.len()));
        tokio::task::block_in_place(move || {
            assert!(blocking.get("long") == Ok(Some(long)));
            let mut watch = Watching(&blocking).get("watched");
            assert_eq!(watch.changed(), Ok(None));
            assert_eq!(watch.changed_timeout(Duration::from_millis(10)), Ok(None));
            assert_eq!(blocking.append("watched", "a"), Ok(1));
            assert_eq!(watch.changed_timeout(Duration::from_secs(600)), Ok(Some(Some("a".into()))));
        });
    }
    shops.stop().await;
}

#[tokio::test]
async fn each_mistake_of_a_client_gets_its_own_error_at_once() {
    let (authority, other) = (Authority::new(), Authority::new());
    let shops = Shops::start(Some(authority.tls())).await;
    for door in shops.doors {
        let trusting = |config: ClientConfig| config.trusting_pem(authority.pem()).unwrap();
        let cases = [
            (trusting(settings(door, "wrong")), "does not know this token"),
            (trusting(settings(door, "guest")), "does not allow this command"),
            (trusting(ClientConfig::new("bank", [door])), "has the name \"shop\""),
            (settings(door, "admin"), "the node uses TLS, and this client does not"),
            (settings(door, "admin").trusting_pem(other.pem()).unwrap(), "no TLS connection to 127.0.0.1"),
        ];
        for (config, text) in cases {
            for client in clients(&config) {
                let error = client.append("k", "a").await.unwrap_err();
                assert!(!error.may_have_run() && error.to_string().contains(text), "{error}");
            }
        }
        let newer = trusting(settings(door, "admin"));
        let newer = quorate_tokio::connect::<(store::Command, String, store::Reply)>(newer).unwrap();
        let error = newer.write(append("a")).await.unwrap_err();
        assert!(matches!(&error, CallError::UnreadableCommand(why) if why.contains("`Append`")), "{error}");
        let admin = quorate_tokio::connect::<Shop>(trusting(settings(door, "admin"))).unwrap();
        assert_eq!(
            admin.append("k", &"l".repeat(17 << 20)).await,
            Err(CallError::Refused(Refused::TooLarge))
        );
        assert_eq!(admin.get("k").await, Ok(None));
    }
    shops.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stranger_reads_its_refusal_although_it_goes_on_sending() {
    let shops = Shops::start(None).await;
    for door in shops.doors {
        let (mut stream, mut answer) = (TcpStream::connect(door).unwrap(), Vec::new());
        stream.write_all(&b"GET / HTTP/1.1\r\n".repeat(10_000)).unwrap();
        stream.read_to_end(&mut answer).unwrap();
        assert!(answer.ends_with(b"this is a port for clients of Quorate, and that was no greeting"));
    }
    shops.stop().await;
}

#[tokio::test(start_paused = true)]
async fn client_over_any_transport_survives_its_node_and_frees_its_session() {
    let (network, founders) = (memory::Network::default(), [(1, "a"), (2, "b"), (3, "c")]);
    let nodes = founders.map(|(id, address)| {
        let config = store::config(id, founders);
        let node: store::Node =
            quorate_tokio::spawn(config, memory::Disk::default(), network.bind(address)).unwrap();
        quorate_tokio::serve(&node, network.bind(format!("door {id}")), Access::anyone()).unwrap();
        node
    });
    let config = ClientConfig::new("shop", ["door 1", "door 2", "door 3"]);
    let client = quorate_tokio::connect_over::<store::Store>(config, network.bind("client")).unwrap();
    let writes = Vec::from_iter(
        (0..200)
            .map(|_| client.clone())
            .map(|client| tokio::spawn(async move { client.write(append("a")).await.unwrap() })),
    );
    while store::value(&nodes[1]).await.is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    nodes[0].shutdown().await.unwrap();
    for write in writes {
        write.await.unwrap();
    }
    assert_eq!(store::value(&nodes[1]).await.len(), 200);
    assert_eq!(nodes[1].status().await.unwrap().sessions, 1);
    drop(client);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(nodes[1].status().await.unwrap().sessions, 0);
}

#[tokio::test(start_paused = true)]
async fn watch_reaches_a_change_although_each_future_is_dropped_before_its_answer() {
    let network = memory::Network::default();
    let config = Config::cluster("shop", 1, [(1, "a")]);
    let node: quorate_tokio::Node<Shop> =
        quorate_tokio::spawn(config, memory::Disk::default(), network.bind("a")).unwrap();
    quorate_tokio::serve(&node, network.bind("door"), Access::anyone()).unwrap();
    let client = ClientConfig::new("shop", ["door"]);
    let client = quorate_tokio::connect_over::<Shop>(client, network.bind("client")).unwrap();
    assert_eq!(client.get("k").await, Ok(None));
    let (mut watch, mut seen) = (Watching(&client).get("k"), Vec::new());
    for turn in 0..200 {
        if turn == 100 {
            node.append("k", "a").await.unwrap();
        }
        tokio::select! {
            biased;
            value = watch.changed() => seen.push(value.unwrap()),
            () = std::future::ready(()) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
    assert_eq!(seen, [None, Some("a".into())]);
}

#[tokio::test(start_paused = true)]
async fn message_of_a_panic_reaches_only_the_callers_at_a_node() {
    let network = memory::Network::default();
    let config = Config::cluster("shop", 1, [(1, "a")]);
    let node: quorate_tokio::Node<Shop> =
        quorate_tokio::spawn(config, memory::Disk::default(), network.bind("a")).unwrap();
    quorate_tokio::serve(&node, network.bind("door"), Access::anyone()).unwrap();
    let client = ClientConfig::new("shop", ["door"]);
    let client = quorate_tokio::connect_over::<Shop>(client, network.bind("client")).unwrap();
    let mut watch = Watching(&client).get("k");
    assert_eq!(watch.changed().await, Ok(None));

    let mut errors = vec![client.append("odd", "").await.unwrap_err()];
    for _ in 0..2 {
        errors.push(Keyed::new(&client, "key").append("odd", "").await.unwrap_err());
    }
    assert_eq!(node.append("odd", "").await, Err(CallError::Panicked("the secret".into())));
    node.append("spoiled", "").await.unwrap();
    errors.extend([client.get("k").await.unwrap_err(), watch.changed().await.unwrap_err()]);
    let is_hidden = |it: &CallError| matches!(it, CallError::Panicked(text) if !text.contains("secret"));
    assert!(errors.iter().all(is_hidden), "{errors:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_with_one_address_outlives_that_node() {
    for authority in [None, Some(Authority::new())] {
        let (peers, doors) = ([port(), port(), port()], [port(), port(), port()]);
        let founders = [1, 2, 3].map(|id| (id, peers[id as usize - 1].local_addr().unwrap()));
        let mut nodes = Vec::new();
        for (id, (peer, door)) in (1_u64..).zip(peers.into_iter().zip(&doors)) {
            let config = Config::cluster("shop", id, founders);
            let node: quorate_tokio::Node<Shop> =
                quorate_tokio::spawn(config, memory::Disk::default(), tcp(&peer)).unwrap();
            match &authority {
                Some(it) => quorate_tokio::serve(&node, tcp(door).with_tls(it.tls()), access()).unwrap(),
                None => quorate_tokio::serve(&node, tcp(door), access()).unwrap(),
            }
            nodes.push(node);
        }
        let config = settings(doors[0].local_addr().unwrap(), "admin");
        let config = authority.iter().fold(config, |config, it| config.trusting_pem(it.pem()).unwrap());
        drop(doors);
        // A node can stop once it has the reports of the others, which also have their doors.
        while !nodes[0].health().await.unwrap().can_stop() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let clients = clients(&config);
        for client in &clients {
            client.append("k", "a").await.unwrap();
        }
        nodes[0].shutdown().await.unwrap();
        assert_eq!((clients[0].append("k", "a").await, clients[1].append("k", "a").await), (Ok(3), Ok(4)));
    }
}

#[test]
fn settings_that_cannot_work_are_refused_with_advice() {
    let (data, taken) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let start =
        |config| quorate_mio::start::<Shop>(config, data.path().join("data")).unwrap_err().to_string();
    assert!(
        start(Config::cluster("shop", 1, [(1, taken.local_addr().unwrap())])).contains("stop the program")
    );
    assert!(start(Config::cluster("shop", 1, [(2, "127.0.0.1:1")])).contains("lacks node 1 itself"));
    assert!(!data.path().join("data").exists());

    let secure = Config::cluster("shop", 1, [(1, "127.0.0.1:1")]).tls(Authority::new().tls());
    let port = quorate_mio::Tcp::from(taken).with_tls(Authority::new().tls());
    let doubled = quorate_mio::spawn::<quorate_mio::Typed<Shop>>(secure, memory::Disk::default(), port);
    assert!(matches!(doubled, Err(StartError::Config(why)) if why.contains("with_tls")));
    for address in ["127.0.0.1", "http://127.0.0.1:1", "127.0.0.1:1,127.0.0.1:2"] {
        let error = quorate_mio::connect::<Shop>(ClientConfig::new("shop", [address])).unwrap_err();
        assert!(error.to_string().contains("is not one `host:port`"), "{error}");
    }
}
