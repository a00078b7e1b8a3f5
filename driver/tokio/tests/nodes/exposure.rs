//! What both drivers demand of a node that other machines can reach. The ports are on `0.0.0.0`, and are dialled on loopback.

use std::net::TcpListener;
use std::time::Duration;

use quorate_tokio::{Access, CallError, ClientConfig, Config, Files, StartError, Storage, Typed, memory};

use crate::store::{self, Store};
use crate::tls::{Authority, tcp};

const SECRET: &str = "Vq3cXh0bW9yZSB0aGFuIDMyIGJ5dGVzIG9mIHRleHQ=";
const OTHER: &str = "b3RoZXIgc2VjcmV0IG9mIG1vcmUgdGhhbiAzMiBieXRlcw==";

/// A node of either driver.
enum Node {
    Mio(quorate_mio::AsyncHandle<Typed<Store>>),
    Tokio(store::Node),
}

macro_rules! on {
    ($node:expr, $($call:tt)*) => {
        match &$node {
            Node::Mio(it) => it.$($call)*.await,
            Node::Tokio(it) => it.$($call)*.await,
        }
    };
}

fn open_port() -> TcpListener {
    TcpListener::bind("0.0.0.0:0").unwrap()
}

fn config(id: u64, ports: &[TcpListener]) -> Config {
    let address = |port: &TcpListener| format!("127.0.0.1:{}", port.local_addr().unwrap().port());
    let mut config = Config::cluster("shop", id, (1..).zip(ports.iter().map(address)));
    config.call_timeout = Duration::from_secs(60);
    config
}

/// Nodes with odd ids run on mio.
fn start(config: Config, storage: impl Into<Storage>, port: &TcpListener) -> Result<Node, StartError> {
    Ok(if config.node.raft.id.0 % 2 == 1 {
        let node = quorate_mio::spawn(config, storage, port.try_clone().unwrap().into())?;
        Node::Mio(node.as_async().clone())
    } else {
        Node::Tokio(quorate_tokio::spawn(config, storage, tcp(port))?)
    })
}

/// Returns the reason why both drivers refuse to start node 1 or 2 with the settings that `change` makes.
fn refusal(change: impl Fn(Config) -> Config, storage: impl Fn() -> Storage) -> Option<String> {
    let ports = [open_port(), open_port()];
    let [on_mio, on_tokio] = [1, 2].map(|id| {
        let error = start(change(config(id, &ports)), storage(), &ports[0]).err();
        error.map(|it| it.to_string().split("/.tmp").next().unwrap().to_owned())
    });
    assert_eq!(on_mio, on_tokio);
    on_mio
}

async fn until_health(node: &Node, text: &str) {
    let wait = async {
        while !on!(node, health()).unwrap().to_string().starts_with(text) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect(text);
}

#[tokio::test]
async fn open_port_needs_a_usable_credential() {
    let refusal =
        |change: fn(Config) -> Config| refusal(change, || memory::Disk::default().into()).unwrap_or_default();
    assert!(refusal(|it| it).contains("can be reached from other machines, and nodes may speak plain text"));
    assert!(refusal(|it| it.secret("hunter2")).contains("has 7 bytes"));
    assert!(refusal(|it| it.secret(SECRET).former_secret("")).contains("has 0 bytes"));
    assert!(refusal(|it| it.former_secret(SECRET)).contains("needs the new secret"));
    assert!(refusal(|it| it.formerly_insecure()).contains("needs Config::secret"));
    assert!(refusal(|it| it.secret(SECRET).tls(Authority::new().tls())).contains("not both"));
    assert_eq!(refusal(|it| it.secret(SECRET)) + &refusal(Config::insecure), "");
    assert!(!format!("{:?}", config(1, &[open_port()]).secret(SECRET)).contains("86, 113"));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn open_port_needs_a_disk() {
    let folder = tempfile::tempdir_in("/dev/shm").unwrap();
    let files = || Files::open(&tempfile::tempdir_in(&folder).unwrap().keep()).unwrap().into();
    assert_eq!(refusal(|it| it.secret(SECRET), files).unwrap(), "the node was not started: /dev/shm");
    assert!(refusal(Config::insecure, files).is_some());
    assert_eq!(refusal(|it| it.secret(SECRET).may_lose_data(), files), None);

    let local = [crate::tls::port()];
    let Ok(Node::Mio(node)) = start(config(1, &local), files(), &local[0]) else {
        panic!("loopback needs no disk")
    };
    let error = quorate_mio::serve(&node.into(), open_port().into(), Access::anyone()).unwrap_err();
    assert!(error.to_string().contains("is on a tmpfs"), "{error}");
}

#[tokio::test]
async fn token_crosses_no_network_in_plain_text() {
    let (ports, tls) = ([crate::tls::port(), crate::tls::port()], Authority::new().tls());
    for is_insecure in [false, true] {
        let config =
            |id| if is_insecure { config(id, &ports).insecure() } else { config(id, &ports).secret(SECRET) };
        let nodes =
            [1, 2].map(|id| start(config(id), memory::Disk::default(), &ports[id as usize - 1]).unwrap());
        let [Node::Mio(on_mio), Node::Tokio(on_tokio)] = &nodes else { unreachable!() };
        let on_mio = on_mio.clone().into();
        assert_eq!(quorate_mio::serve(&on_mio, open_port().into(), Access::token("t")).is_ok(), is_insecure);
        assert_eq!(
            quorate_tokio::serve(on_tokio, tcp(&open_port()), Access::token("t")).is_ok(),
            is_insecure
        );
        quorate_mio::serve(
            &on_mio,
            quorate_mio::Tcp::from(open_port()).with_tls(tls.clone()),
            Access::token("t"),
        )
        .unwrap();
        quorate_tokio::serve(on_tokio, tcp(&open_port()).with_tls(tls.clone()), Access::token("t")).unwrap();
        quorate_tokio::serve(on_tokio, tcp(&open_port()), Access::anyone()).unwrap();
    }

    // A client connects only at its first call, so these addresses are never dialled.
    let client = |address| ClientConfig::new("shop", ["127.0.0.1:1", address]);
    for (config, is_started) in [
        (client("192.0.2.1:1").token("t"), false),
        (client("shop.invalid:1").token("t"), false),
        (client("192.0.2.1:1").token("t").insecure(), true),
        (client("192.0.2.1:1").token("t").trusting_pem(Authority::new().pem()).unwrap(), true),
        (client("192.0.2.1:1"), true),
        (client("localhost:1").token("t"), true),
        (client("[::1]:1").token("t"), true),
    ] {
        assert_eq!(quorate_mio::connect::<Store>(config.clone()).is_ok(), is_started, "{config:?}");
        assert_eq!(quorate_tokio::connect::<Store>(config).is_ok(), is_started);
    }
    assert!(
        quorate_tokio::connect_over::<Store>(client("192.0.2.1:1").token("t"), tcp(&open_port())).is_err()
    );
}

#[tokio::test]
async fn cluster_is_founded_by_a_call_and_changes_its_credential_node_by_node() {
    let (ports, disks) = ([(); 3].map(|()| open_port()), [(); 3].map(|()| memory::Disk::default()));
    let start = |at: usize, change: fn(Config) -> Config| {
        start(change(config(at as u64 + 1, &ports)), disks[at].clone(), &ports[at]).unwrap()
    };
    let mut nodes = [0, 1, 2].map(|at| start(at, Config::insecure));
    until_health(&nodes[0], "not ready: its directory is empty").await;
    on!(nodes[1], found()).unwrap();
    let rounds: [fn(Config) -> Config; 3] = [
        |it| it.secret(OTHER).formerly_insecure(),
        |it| it.secret(SECRET).former_secret(OTHER),
        |it| it.secret(SECRET),
    ];
    for change in rounds {
        for (at, node) in nodes.iter_mut().enumerate() {
            on!(node, shutdown()).unwrap();
            *node = start(at, change);
            until_health(node, "ready").await;
        }
    }

    on!(nodes[1], shutdown()).unwrap();
    for change in [|it: Config| it.secret(OTHER), Config::insecure] {
        let mut config = change(config(2, &ports));
        config.call_timeout = Duration::from_secs(1);
        let outsider = self::start(config, memory::Disk::default(), &ports[1]).unwrap();
        assert!(
            matches!(on!(outsider, found()), Err(CallError::NotFounded(why)) if why.contains("no link to node 1"))
        );
        on!(outsider, shutdown()).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn secret_works_over_any_transport() {
    let network = memory::Network::default();
    let [one, _two, three] = [(1, SECRET), (2, SECRET), (3, OTHER)].map(|(id, secret)| -> store::Node {
        let config = Config::cluster("shop", id, (1..=id.max(2)).map(|id| (id, id))).secret(secret);
        quorate_tokio::spawn(config, memory::Disk::default(), network.bind(id)).unwrap()
    });
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(one.health().await.unwrap().is_ready());
    assert_eq!((one.status().await.unwrap().members.len(), three.status().await.unwrap().cluster), (2, None));
}
