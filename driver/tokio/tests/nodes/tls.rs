//! Tests mutual TLS on both drivers.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use quorate_tokio::{Config, NodeId, Tcp, Tls, Transport, Typed, memory};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

use crate::store::{self, Store, append, config};

pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns the PEM of the authority, of a certificate for loopback with a `change`, and of its key.
    fn issue(&self, change: fn(&mut CertificateParams)) -> [String; 3] {
        let (mut params, key) =
            (CertificateParams::new(["127.0.0.1".into()]).unwrap(), KeyPair::generate().unwrap());
        change(&mut params);
        [self.0.pem(), params.signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem()]
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    pub fn tls(&self) -> Tls {
        load(self.issue(|_| ())).unwrap()
    }
}

fn load([authority, certificate, key]: [String; 3]) -> io::Result<Tls> {
    Tls::from_pem(authority, certificate, key)
}

pub fn port() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

pub fn tcp(port: &TcpListener) -> Tcp {
    port.set_nonblocking(true).unwrap();
    tokio::net::TcpListener::from_std(port.try_clone().unwrap()).unwrap().into()
}

fn on_tokio(config: Config, port: &TcpListener, tls: Option<Tls>) -> store::Node {
    match tls {
        Some(tls) => quorate_tokio::spawn(config, memory::Disk::default(), tcp(port).with_tls(tls)).unwrap(),
        None => quorate_tokio::spawn(config, memory::Disk::default(), tcp(port)).unwrap(),
    }
}

fn on_mio(config: Config, port: &TcpListener, tls: Option<Tls>) -> quorate_mio::AsyncHandle<Typed<Store>> {
    let tcp = quorate_mio::Tcp::from(port.try_clone().unwrap());
    let tcp = if let Some(tls) = tls { tcp.with_tls(tls) } else { tcp };
    quorate_mio::spawn(config, memory::Disk::default(), tcp).unwrap().as_async().clone()
}

/// The lines about TLS from all threads of this program.
static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Log;

impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        LINES.lock().unwrap().extend(text.contains("TLS").then(|| text.into()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a node id that no other test uses, by which `logs` finds the node's lines.
fn logged_id() -> u64 {
    static SUBSCRIBED: Once = Once::new();
    static NEXT: AtomicU64 = AtomicU64::new(100);
    SUBSCRIBED.call_once(|| tracing_subscriber::fmt().with_ansi(false).with_writer(|| Log).init());
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Waits until the node `id` has logged `text`.
async fn logs(id: u64, text: &str) {
    let node = format!("{{node={id} cluster=");
    for _ in 0..3000 {
        if LINES.lock().unwrap().iter().any(|line| line.contains(&node) && line.contains(text)) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("node {id} has not logged {text:?}: {:#?}", LINES.lock().unwrap().clone());
}

#[tokio::test]
async fn mixed_cluster_moves_more_than_its_sockets_take_in_both_directions() {
    let (ours, ports) = (Authority::new(), [port(), port()]);
    let addresses = ports.each_ref().map(|it| it.local_addr().unwrap());
    // Connections that never begin their handshakes must not block the real peers.
    let _silent = addresses.map(|it| TcpStream::connect(it).unwrap());
    let first = on_mio(config(1, (1..).zip(addresses)), &ports[0], Some(ours.tls()));
    let second = on_tokio(config(2, (1..).zip(addresses)), &ports[1], Some(ours.tls()));
    let [a, b] = ["a", "b"].map(|it| it.repeat(6 << 20));
    first.write(append(&a)).await.unwrap();
    second.write(append(&b)).await.unwrap();
    let both = a + &b;
    assert!(first.inspect(|it| it.values["k"].clone()).await.unwrap() == both);
    assert!(second.inspect(|it| it.values["k"].clone()).await.unwrap() == both);
}

/// Lets a node dial another, on each driver, and expects that both log their reason.
async fn refuse(dialler: (Option<&Tls>, &str), listener: (Option<&Tls>, &str)) {
    refuse_at(dialler, listener, "127.0.0.1").await;
}

/// Like `refuse`, for a listener that takes itself to be at `own_host`.
async fn refuse_at(dialler: (Option<&Tls>, &str), listener: (Option<&Tls>, &str), own_host: &str) {
    for (mio, tokio) in [(0, 1), (1, 0)] {
        let (ids, ports) = ([logged_id(), logged_id()], [port(), port()]);
        // Only the dialler knows the other node.
        let address = |at: usize| ports[at].local_addr().unwrap().to_string();
        let config = |at: usize| match at {
            0 => config(ids[0], [(ids[0], address(0)), (ids[1], address(1))]),
            _ => config(ids[1], [(ids[1], format!("{own_host}:1"))]),
        };
        let tls = [dialler.0, listener.0];
        let mio = on_mio(config(mio), &ports[mio], tls[mio].cloned());
        let tokio = on_tokio(config(tokio), &ports[tokio], tls[tokio].cloned());
        logs(ids[0], dialler.1).await;
        logs(ids[1], listener.1).await;
        assert_eq!((mio.shutdown().await, tokio.shutdown().await), (Ok(()), Ok(())));
    }
}

#[tokio::test]
async fn certificate_of_another_authority_is_refused_in_both_directions() {
    let (ours, [theirs, certificate, key]) = (Authority::new(), Authority::new().issue(|_| ()));
    // The stranger trusts both authorities, so that only the member's check keeps it out.
    let (member, stranger) = (ours.tls(), load([theirs + &ours.0.pem(), certificate, key]).unwrap());
    let member = (Some(&member), "its certificate is not signed by a CA");
    let stranger = (Some(&stranger), "it refuses our certificate: it does not trust the CA");
    refuse(stranger, member).await;
    refuse(member, stranger).await;
}

#[tokio::test]
async fn plain_tcp_is_refused_in_both_directions() {
    let (tls, plain) = (Authority::new().tls(), (None, "a peer uses TLS, and this node does not"));
    refuse(plain, (Some(&tls), "from 127.0.0.1: what it sends is not TLS")).await;
    refuse((Some(&tls), "does it use TLS?"), plain).await;
}

#[tokio::test]
async fn certificate_for_another_host_is_refused_by_the_dialler() {
    let ours = Authority::new();
    let other = ours.issue(|it| *it = CertificateParams::new(["other.invalid".into()]).unwrap());
    refuse_at(
        (Some(&ours.tls()), "is not valid for the name 127.0.0.1"),
        (Some(&load(other).unwrap()), "is it valid for the name that was dialled?"),
        "other.invalid",
    )
    .await;
}

#[tokio::test]
async fn certificate_for_another_host_keeps_a_node_from_starting() {
    let pems = Authority::new().issue(|it| *it = CertificateParams::new(["other.invalid".into()]).unwrap());
    let (tls, port, flaw) = (load(pems).unwrap(), port(), "127.0.0.1");
    let address = port.local_addr().unwrap();
    let (named, disk) = (Config::cluster("shop", 1, [(1, address)]), memory::Disk::default);
    let on_threads = quorate_mio::Tcp::from(port.try_clone().unwrap()).with_tls(tls.clone());
    for error in [
        quorate_mio::spawn::<Typed<Store>>(named.clone(), disk(), on_threads).err(),
        quorate_tokio::spawn::<Typed<Store>>(named, disk(), tcp(&port).with_tls(tls)).err(),
    ] {
        let error = error.expect("the node does not start").to_string();
        assert!(error.contains("certificate") && error.contains(flaw), "{error}");
    }
}

#[tokio::test]
async fn peer_without_a_certificate_is_refused() {
    let (ours, id, port) = (Authority::new(), logged_id(), port());
    let address = port.local_addr().unwrap();
    let _node = on_mio(config(id, [(id, address)]), &port, Some(ours.tls()));
    let mut stream =
        rustls::StreamOwned::new(anonymous(&ours, address), TcpStream::connect(address).unwrap());
    assert!(stream.read(&mut [0]).is_err());
    logs(id, "it showed no certificate").await;
}

/// Returns a TLS client for `address` that trusts `authority`, and has no certificate.
fn anonymous(authority: &Authority, address: SocketAddr) -> rustls::ClientConnection {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority.0.der().clone()).unwrap();
    let client =
        rustls::ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let client = client.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    rustls::ClientConnection::new(Arc::new(client.with_no_client_auth()), address.ip().into()).unwrap()
}

#[tokio::test]
async fn caller_that_has_given_up_gets_no_handshake() {
    let ours = Authority::new();
    for is_on_mio in [true, false] {
        let port = port();
        let address = port.local_addr().unwrap();
        let mut caller = TcpStream::connect(address).unwrap();
        anonymous(&ours, address).write_tls(&mut caller).unwrap();
        caller.shutdown(Shutdown::Write).unwrap();
        let (config, tls) = (config(1, [(1, address)]), Some(ours.tls()));
        let _mio = is_on_mio.then(|| on_mio(config.clone(), &port, tls.clone()));
        let _tokio = (!is_on_mio).then(|| on_tokio(config, &port, tls));
        let read = move || io::read_to_string(caller.take(1)).unwrap();
        let answer = tokio::task::spawn_blocking(read).await.unwrap();
        // The node may say goodbye with an alert, but must not send a record of the type `handshake`.
        assert_ne!(answer, "\x16", "on mio: {is_on_mio}");
    }
}

#[test]
fn unusable_certificates_are_explained_at_the_start() {
    let ours = Authority::new();
    let ([ca, own, key], [other_ca, _, other_key]) = (ours.issue(|_| ()), Authority::new().issue(|_| ()));
    let given = |all: [&str; 3]| all.map(String::from);
    for (pems, expected) in [
        (given([&ca, &key, &own]), "the TLS certificate has no certificate"),
        (given([&own, &ca, &key]), "the order is authority, certificate, key"),
        (given(["", &own, &key]), "the TLS authority has no certificate"),
        (given([&ca, &own[..100], &key]), "is damaged or cut short"),
        (given([&ca, &own, &other_key]), "the TLS key is not the key of the first certificate"),
        (given([&other_ca, &own, &key]), "is not signed by a CA"),
        (ours.issue(|it| it.not_after = date_time_ymd(2001, 2, 3)), "expired at 2001-02-03T00:00:00.000Z"),
        (ours.issue(|it| it.not_before = date_time_ymd(3001, 2, 3)), "is not valid before 3001"),
        (ours.issue(|it| it.extended_key_usages = vec![ServerAuth]), "usage for client"),
        (ours.issue(|it| it.extended_key_usages = vec![ClientAuth]), "usage for server"),
        (ours.issue(|it| it.subject_alt_names.clear()), "has no subjectAltName"),
    ] {
        let error = load(pems).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let error = Tls::from_pem_files("absent.pem", "", "").unwrap_err().to_string();
    assert!(error.contains("absent.pem cannot be read"), "{error}");
}

#[test]
fn certificate_expires_with_the_first_of_its_chain() {
    let ours = Authority::new();
    let [ca, own, key] = ours.issue(|it| it.not_after = date_time_ymd(2080, 1, 1));
    let [_, link, _] = ours.issue(|it| it.not_after = date_time_ymd(2070, 1, 1));
    let metrics = load([ca, own + &link, key]).unwrap().metrics();
    assert!(metrics.contains(" 3155760000\n"), "{metrics}");
}

async fn can_connect(dialler: &Tls, listener: &Tls) -> bool {
    let [from, to] = [dialler, listener].map(|tls| tcp(&port()).with_tls(tls.clone()));
    let address = to.local_addr().unwrap().to_string();
    let accept = async { to.handshake(to.accept().await?).await };
    tokio::try_join!(from.dial(NodeId(0), &address), accept).is_ok()
}

#[tokio::test]
async fn renewed_files_take_effect_unless_they_are_unusable() {
    let (old, new, root) = (Authority::new(), Authority::new(), tempfile::tempdir().unwrap());
    let write = |name: &str, pems: [String; 3]| {
        [0, 1, 2].map(|n| {
            let path = root.path().join(format!("{name}{n}"));
            std::fs::write(&path, &pems[n]).unwrap();
            path
        })
    };
    let [spoiled, renewed] = ["spoiled", "renewed"].map(|name| {
        let [authority, certificate, key] = write(name, old.issue(|_| ()));
        Tls::from_pem_files(authority, certificate, key).unwrap()
    });
    assert!(!can_connect(&new.tls(), &renewed).await);
    write("spoiled", old.issue(|it| it.not_after = date_time_ymd(2001, 2, 3)));
    write("renewed", new.issue(|_| ()));
    let wait = async {
        while !can_connect(&new.tls(), &renewed).await {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
    assert!(can_connect(&renewed, &new.tls()).await && can_connect(&spoiled, &old.tls()).await);
}
