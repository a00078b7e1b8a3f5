//! Tests a custom transport: mutual TLS with tokio-rustls. You can copy `Tls` into your own program.

use std::io;
use std::sync::Arc;

use quorate_tokio::{NodeId, Tcp, Transport, memory, spawn};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::store::{Node, append, config, value};

/// A mutual TLS transport. Both ends of a connection need a certificate signed by the cluster's own CA.
/// Certificates are named after their node, for example `node-1`.
struct Tls {
    tcp: Tcp,
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl Transport for Tls {
    type Stream = TlsStream<TcpStream>;
    type Incoming = TcpStream;

    async fn dial(&self, peer: NodeId, address: &str) -> io::Result<Self::Stream> {
        let name = ServerName::try_from(format!("node-{peer}")).map_err(io::Error::other)?;
        Ok(self.connector.connect(name, self.tcp.dial(peer, address).await?).await?.into())
    }

    async fn accept(&self) -> io::Result<TcpStream> {
        self.tcp.accept().await
    }

    async fn handshake(&self, incoming: TcpStream) -> io::Result<Self::Stream> {
        Ok(self.acceptor.accept(self.tcp.handshake(incoming).await?).await?.into())
    }
}

impl Tls {
    fn new(
        tcp: Tcp,
        authority: CertificateDer<'static>,
        own: CertificateDer<'static>,
        key: PrivateKeyDer<'static>,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(authority).unwrap();
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone().into(), provider.clone());
        let server =
            ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
        let server = server.unwrap().with_client_cert_verifier(verifier.build().unwrap());
        let server = server.with_single_cert(vec![own.clone()], key.clone_key()).unwrap();
        let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let client = client.unwrap().with_root_certificates(roots).with_client_auth_cert(vec![own], key);
        Self { tcp, connector: Arc::new(client.unwrap()).into(), acceptor: Arc::new(server).into() }
    }
}

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

async fn transport(id: u64, trusted: &Authority, issuer: &Authority) -> Tls {
    let key = KeyPair::generate().unwrap();
    let own = CertificateParams::new([format!("node-{id}")]).unwrap().signed_by(&key, issuer).unwrap();
    let tcp = Tcp::bind("127.0.0.1:0").await.unwrap();
    Tls::new(tcp, trusted.der().clone(), own.into(), PrivateKeyDer::Pkcs8(key.serialize_der().into()))
}

#[tokio::test]
async fn nodes_replicate_over_mutual_tls_and_reject_untrusted_peers() {
    let (ours, mut transports) = (authority(), Vec::new());
    for id in 1..=3 {
        transports.push(transport(id, &ours, &ours).await);
    }
    let addresses: Vec<_> = transports.iter().map(|it| it.tcp.local_addr().unwrap()).collect();
    // Open a connection that never starts its handshake, to check that it does not block the real peers.
    let _silent = TcpStream::connect(addresses[0]).await.unwrap();
    let start = |(id, transport)| {
        spawn(config(id, (1..).zip(&addresses)), memory::Disk::default(), transport).unwrap()
    };
    let nodes: Vec<Node> = (1..).zip(transports).map(start).collect();

    // Use a value that is much larger than a TLS record and than the TLS stream's buffer.
    let long = "x".repeat(1 << 20);
    nodes[0].write(append(&long)).await.unwrap();
    nodes[0].shutdown().await.unwrap();
    nodes[1].write(append("y")).await.unwrap();
    assert!(value(&nodes[2]).await == long + "y");

    // Connect with a certificate from another CA. In TLS 1.3, the client only learns at its first read that its
    // certificate was rejected.
    let stranger = transport(4, &ours, &authority()).await;
    let mut stream = stranger.dial(NodeId(2), &addresses[1].to_string()).await.unwrap();
    let error = stream.read_u8().await.unwrap_err();
    assert!(error.to_string().contains("alert"), "{error}");
}
