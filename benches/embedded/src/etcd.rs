//! Runs three nodes of etcd, and speaks as much of its gRPC as a put and a watch need.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use tempfile::TempDir;

use crate::Result;
use crate::process::free_addresses;

pub struct Etcd {
    processes: Vec<Child>,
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

/// A connection to etcd, whose calls all concern one key.
#[derive(Clone)]
pub struct Connection(SendRequest<Bytes>);

/// The two directions of a watch. Dropping the first would end it.
pub struct Watch {
    _requests: SendStream<Bytes>,
    responses: RecvStream,
}

impl Connection {
    pub async fn open(address: &str) -> Result<Self> {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (requests, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Self(requests))
    }

    /// Begins a call with one `message` of protobuf, and waits for the first response.
    async fn call(&self, method: &str, message: &[u8], is_last: bool) -> Result<Watch> {
        let request = http::Request::post(format!("http://etcd/etcdserverpb.{method}"));
        let request = request.header("content-type", "application/grpc").header("te", "trailers").body(())?;
        let (response, mut requests) = self.0.clone().ready().await?.send_request(request, false)?;
        requests.send_data([&[0, 0, 0, 0, message.len() as u8], message].concat().into(), is_last)?;
        let mut call = Watch { _requests: requests, responses: response.await?.into_body() };
        call.changed().await?;
        Ok(call)
    }

    pub async fn put(&self) -> Result<()> {
        // A `PutRequest` with the key "k" and the value "v".
        self.call("KV/Put", b"\x0a\x01k\x12\x01v", true).await.map(drop)
    }

    pub async fn watch(&self) -> Result<Watch> {
        // A `WatchRequest` that creates a watch of the key "k".
        self.call("Watch/Watch", b"\x0a\x03\x0a\x01k", false).await
    }
}

impl Watch {
    /// Waits for the next response. Those of this benchmark are short, and each comes in one frame.
    pub async fn changed(&mut self) -> Result<()> {
        let frame = self.responses.data().await.ok_or("etcd has ended a call")??;
        Ok(self.responses.flow_control().release_capacity(frame.len())?)
    }
}
