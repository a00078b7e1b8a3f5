//! Nodes, doors and clients on a runtime of the user's own.

use std::io::{self, BufWriter, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::channel;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use quorate_core::{ByteString, KeyRange, Kv, KvCalls};
use quorate_handle::runtime::{
    self, Access, CallError, ClientConfig, Config, Failure, Host, MemoryDisk, Node, Port, Typed, Watching,
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::tls::{Authority, port};

const SECRET: &str = "Vq3cXh0bW9yZSB0aGFuIDMyIGJ5dGVzIG9mIHRleHQ=";

/// A stream that sends nothing until it is flushed.
struct Buffered(BufWriter<TcpStream>);

impl Buffered {
    fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        Ok(Self(BufWriter::new(stream)))
    }
}

impl Read for Buffered {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        self.0.get_mut().read(space)
    }
}

impl Write for Buffered {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn run(mut host: Host<Buffered>, listener: Option<&TcpListener>) -> thread::JoinHandle<()> {
    let listener = listener.map(|it| it.try_clone().unwrap());
    listener.iter().for_each(|it| it.set_nonblocking(true).unwrap());
    thread::spawn(move || {
        while let Some(dials) = host.step() {
            for dial in dials {
                let stream = TcpStream::connect(dial.address()).and_then(Buffered::new);
                host.connected(dial, stream);
            }
            thread::sleep(host.timeout().min(Duration::from_millis(1)));
            if let Some(Ok((stream, _))) = listener.as_ref().map(TcpListener::accept) {
                host.accept(Buffered::new(stream).unwrap());
            }
        }
    })
}

fn address(port: &TcpListener) -> SocketAddr {
    port.local_addr().unwrap()
}

fn config(id: u64, ports: &[TcpListener]) -> Config {
    let mut config = Config::cluster("shop", id, (1..).zip(ports.iter().map(address)));
    (config.call_timeout, config.self_repair) = (Duration::from_secs(60), false);
    config
}

fn create(config: Config, port: impl Into<Port>) -> Result<(Host<Buffered>, Node<Kv>), runtime::StartError> {
    runtime::start_with::<Typed<Kv>, _>(config, MemoryDisk::default(), port)
}

fn start(config: Config, port: &TcpListener) -> Node<Kv> {
    let (host, node) = create(config, address(port)).unwrap();
    run(host, Some(port));
    node
}

#[test]
fn node_with_a_secret_shares_a_cluster_with_a_node_on_mio() {
    let ports = [port(), port()];
    let own = start(config(1, &ports).secret(SECRET), &ports[0]);
    let tcp = ports[1].try_clone().unwrap().into();
    let on_mio: Node<Kv> =
        quorate_mio::spawn(config(2, &ports).secret(SECRET), MemoryDisk::default(), tcp).unwrap();
    let long = ByteString::from(vec![0xff; 3 << 20]);
    own.put("long", &long).unwrap();
    assert!(on_mio.get("long") == Ok(Some(long)));
    on_mio.put("short", "a").unwrap();
    assert_eq!(own.reader().read_with(|kv| kv.get("short")), Ok(Some("a".into())));
}

#[test]
fn door_and_client_run_on_the_same_loop_as_their_node() {
    let (ports, door, authority) = ([port()], port(), Authority::new());
    let node = start(config(1, &ports), &ports[0]);
    let with_tls = Port::from(address(&door)).with_tls(authority.tls());
    let door_thread = run(runtime::serve(&node, with_tls, Access::token("token")).unwrap(), Some(&door));
    let settings =
        ClientConfig::new("shop", [address(&door)]).token("token").call_timeout(Duration::from_secs(60));
    let (host, client) = runtime::connect::<Kv, _>(settings.trusting_pem(authority.pem()).unwrap()).unwrap();
    let client_thread = run(host, None);

    let mut users = Watching(&client).range(KeyRange::prefix("user/"), 10);
    assert_eq!(users.changed().unwrap().entries, []);
    client.put("user/ann", "Ann").unwrap();
    assert_eq!(users.changed().unwrap().entries, [("user/ann".into(), "Ann".into())]);

    client.close();
    client_thread.join().unwrap();
    assert_eq!(node.shutdown(), Ok(()));
    door_thread.join().unwrap();
}

#[test]
fn work_at_the_leader_runs_on_a_thread_and_on_an_executor() {
    let (ports, (terms, seen)) = ([port()], channel());
    let node = start(config(1, &ports), &ports[0]);
    thread::scope(|scope| {
        scope.spawn(|| runtime::while_leading(&node, |leadership| terms.send(leadership.term())));
        scope.spawn(|| {
            let work = |_, term| std::future::ready(terms.send(term));
            let executor = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            executor.block_on(runtime::while_leading_async(
                node.as_async().clone(),
                tokio::time::sleep,
                work,
            ));
        });
        assert_eq!([seen.recv(), seen.recv()], [Ok(1), Ok(1)]);
        node.shutdown().unwrap();
    });
}

#[test]
fn node_beyond_loopback_needs_a_credential_and_a_call_of_found() {
    let (ports, anywhere) = ([port()], SocketAddr::from(([0; 4], 0)));
    let refusal = create(config(1, &ports), anywhere).unwrap_err().to_string();
    assert!(refusal.contains("can be reached from other machines"), "{refusal}");

    let mut settings = config(1, &ports).secret(SECRET);
    settings.call_timeout = Duration::from_millis(500);
    let (host, node) = create(settings, anywhere).unwrap();
    run(host, None);
    assert!(node.put("k", "v").is_err());
    while node.found().is_err() {}
    while node.put("k", "v").is_err() {}

    let refusal = runtime::serve::<_, Buffered>(&node, anywhere, Access::token("token")).unwrap_err();
    assert!(refusal.to_string().contains("clients with tokens may speak plain text"), "{refusal}");
}

#[test]
fn local_port_does_not_make_the_peers_local() {
    let (directory, mut config) =
        (tempfile::tempdir().unwrap(), Config::cluster("shop", 1, [(1, "db1:7200")]).may_lose_data());
    config.self_repair = false;
    let (host, node) = runtime::start::<Kv, _>(config, directory.path(), Port::local()).unwrap();
    run(host, None);
    let health = || node.health().unwrap();
    while !health().to_string().contains("Handle::found") {
        assert!(!health().is_ready());
    }
    node.shutdown().unwrap();
}

/// An async stream as the manual makes it, which also counts its reads.
struct Polled(tokio::net::TcpStream, Waker, Arc<AtomicU64>);

fn without_waiting<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    if let Poll::Ready(result) = poll { result } else { Err(io::ErrorKind::WouldBlock.into()) }
}

impl Read for Polled {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        self.2.fetch_add(1, Relaxed);
        let mut space = ReadBuf::new(space);
        without_waiting(Pin::new(&mut self.0).poll_read(&mut Context::from_waker(&self.1), &mut space))?;
        Ok(space.filled().len())
    }
}

impl Write for Polled {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        without_waiting(Pin::new(&mut self.0).poll_write(&mut Context::from_waker(&self.1), bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn door_on_an_executor_reads_only_the_streams_that_are_ready() {
    let (ports, door) = ([port()], port());
    let node = start(config(1, &ports), &ports[0]);
    let mut host = runtime::serve(&node, address(&door), Access::anyone()).unwrap();
    let settings = ClientConfig::new("shop", [address(&door)]).call_timeout(Duration::from_secs(60));
    door.set_nonblocking(true).unwrap();
    let (door, (counters, reads)) = (tokio::net::TcpListener::from_std(door).unwrap(), channel());
    tokio::spawn(async move {
        while host.step().is_some() {
            // Only the wakers can end a long wait.
            host.wait_async(|time| {
                tokio::time::sleep(if time.as_millis() < 100 { time } else { Duration::from_secs(3600) })
            })
            .await;
            while let Poll::Ready(Ok((stream, _))) = door.poll_accept(&mut Context::from_waker(&host.waker()))
            {
                let count = Arc::new(AtomicU64::new(0));
                let _ = counters.send(Arc::clone(&count));
                stream.set_nodelay(true).unwrap();
                host.accept_with_waker(|waker| Polled(stream, waker, count));
            }
        }
    });

    let [idle, busy] = [(); 2].map(|()| quorate_tokio::connect::<Kv>(settings.clone()).unwrap());
    idle.put("long", vec![0; 900 << 10]).await.unwrap();
    assert_eq!(idle.get("long").await.unwrap().unwrap().len(), 900 << 10);
    let reads_of_idle = reads.recv().unwrap();
    let before = reads_of_idle.load(Relaxed);
    for _ in 0..100 {
        busy.append("k", "a").await.unwrap().unwrap();
    }
    assert!(reads_of_idle.load(Relaxed) - before < 100);
}

#[test]
fn dropping_a_host_ends_its_node_and_frees_the_directory() {
    let (directory, ports) = (tempfile::tempdir().unwrap(), [port()]);
    for _ in 0..2 {
        let (host, node) =
            runtime::start::<Kv, Buffered>(config(1, &ports), directory.path(), Port::local()).unwrap();
        drop(host);
        assert_eq!(node.shutdown(), Err(Failure::Cancelled));
        assert_eq!(node.get("k"), Err(CallError::Refused(runtime::Refused::Stopping)));
    }
}

#[test]
fn blocking_call_within_a_step_panics_in_place_of_a_deadlock() {
    let ports = [port()];
    let node = start(config(1, &ports), &ports[0]);
    for _ in 0..3 {
        let inner = node.clone();
        let has_panicked = node.inspect(move |_| catch_unwind(AssertUnwindSafe(|| inner.get("k"))).is_err());
        assert_eq!(has_panicked, Ok(true));
    }
}

#[test]
fn keys_and_values_are_texts_in_json_if_they_can_be() {
    let values = [ByteString::from("Zoë"), [0xff, 0].into()];
    let json = serde_json::to_string(&values).unwrap();
    assert_eq!(json, r#"["Zoë",[255,0]]"#);
    assert_eq!(serde_json::from_str::<[ByteString; 2]>(&json).unwrap(), values);
}
