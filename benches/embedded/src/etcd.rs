//! Runs three nodes of etcd, and speaks as much of its gRPC as a put, a get and a watch need.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderValue, Uri};
use tempfile::TempDir;

use crate::Result;
use crate::process::free_addresses;

/// etcd's default timeouts are meant for a local network, and stay. It needs room for its history, which it should compact,
/// and it would log a warning for each slow request.
const TUNING: [&str; 5] = [
    "--quota-backend-bytes=8589934592",
    "--auto-compaction-mode=revision",
    "--auto-compaction-retention=10000",
    "--logger=zap",
    "--log-level=error",
];

/// The window of HTTP/2's flow control, in bytes. The default would hold up a connection with many calls.
const WINDOW: u32 = 16 << 20;

pub struct Etcd {
    pub processes: Vec<Child>,
    /// The leader's address for clients.
    pub leader: String,
    root: TempDir,
}

impl Etcd {
    pub fn start(server: &str) -> Result<Self> {
        let mut addresses = free_addresses(6)?;
        let peers = Vec::from_iter(addresses.drain(3..).map(|it| format!("http://{it}")));
        let cluster =
            Vec::from_iter(peers.iter().enumerate().map(|(at, url)| format!("n{at}={url}"))).join(",");
        let mut etcd = Self { processes: Vec::new(), leader: String::new(), root: TempDir::new()? };
        for (at, peer) in peers.iter().enumerate() {
            let (name, client) = (format!("n{at}"), format!("http://{}", addresses[at]));
            let mut command = Command::new(server);
            command.args(["--name", &name, "--initial-cluster", &cluster]);
            command.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            command.args(TUNING);
            command.arg("--data-dir").arg(etcd.root.path().join(name));
            etcd.processes.push(command.stderr(Stdio::null()).spawn()?);
        }
        thread::sleep(Duration::from_secs(5));
        for address in addresses {
            let (mut stream, mut metrics) = (TcpStream::connect(&address)?, String::new());
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut metrics)?;
            if metrics.contains("\netcd_server_is_leader 1") {
                etcd.leader = address;
                return Ok(etcd);
            }
        }
        Err("etcd has no leader".into())
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

/// A connection to etcd. Clones share it.
#[derive(Clone)]
pub struct Connection(SendRequest<Bytes>);

/// The two directions of a call. Dropping the first would end it.
pub struct Call {
    _requests: SendStream<Bytes>,
    responses: RecvStream,
    unread: Vec<u8>,
}

/// The bytes before each message of gRPC: a flag, and the length.
const HEADER: usize = 5;

/// Returns a field of protobuf with this `number` and less than 128 `bytes`.
fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    assert!(bytes.len() < 128, "a longer field needs a longer length");
    [&[number << 3 | 2, bytes.len() as u8], bytes].concat()
}

impl Connection {
    pub async fn open(address: &str) -> Result<Self> {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let handshake = Builder::new().initial_connection_window_size(WINDOW).handshake(stream);
        let (requests, connection) = handshake.await?;
        tokio::spawn(connection);
        Ok(Self(requests))
    }

    /// Begins a call of the method at `url` with one `message` of protobuf.
    async fn begin(&self, url: &'static str, message: &[u8], is_last: bool) -> Result<Call> {
        let request = http::Request::post(Uri::from_static(url))
            .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(TE, HeaderValue::from_static("trailers"));
        let (response, mut requests) =
            self.0.clone().ready().await?.send_request(request.body(())?, false)?;
        let len = u32::try_from(message.len())?.to_be_bytes();
        requests.send_data([&[0][..], &len, message].concat().into(), is_last)?;
        Ok(Call { _requests: requests, responses: response.await?.into_body(), unread: Vec::new() })
    }

    /// Makes a call with one request and one response.
    async fn call(&self, url: &'static str, message: &[u8]) -> Result<Vec<u8>> {
        let mut call = self.begin(url, message, true).await?;
        let response = call.next().await?;
        // A stream that is dropped before its trailers is reset, which would cost etcd time.
        let trailers = call.responses.trailers().await?.unwrap_or_default();
        match trailers.get("grpc-status") {
            Some(status) if status == "0" => Ok(response),
            _ => Err(format!("etcd has failed a call: {trailers:?}").into()),
        }
    }

    pub async fn put(&self, key: &[u8], value: &[u8]) -> Result<()> {
        let request = [field(1, key), field(2, value)].concat();
        self.call("http://etcd/etcdserverpb.KV/Put", &request).await.map(drop)
    }

    /// Makes a linearizable read, and returns the response, which contains the value.
    pub async fn get(&self, key: &[u8]) -> Result<Vec<u8>> {
        self.call("http://etcd/etcdserverpb.KV/Range", &field(1, key)).await
    }

    /// Returns a call that has a response for each later change of `key`.
    pub async fn watch(&self, key: &[u8]) -> Result<Call> {
        let request = field(1, &field(1, key));
        let mut call = self.begin("http://etcd/etcdserverpb.Watch/Watch", &request, false).await?;
        call.next().await?;
        Ok(call)
    }
}

impl Call {
    /// Waits for the next response.
    pub async fn next(&mut self) -> Result<Vec<u8>> {
        loop {
            if let Some(([_, len @ ..], rest)) = self.unread.split_first_chunk::<HEADER>()
                && let Some(message) = rest.get(..u32::from_be_bytes(*len) as usize)
            {
                let message = message.to_vec();
                self.unread.drain(..HEADER + message.len());
                return Ok(message);
            }
            let frame = self.responses.data().await.ok_or("etcd has ended a call")??;
            self.responses.flow_control().release_capacity(frame.len())?;
            self.unread.extend_from_slice(&frame);
        }
    }
}
