//! A runtime of std threads and blocking UDP sockets. Three nodes take appends while their datagrams get lost:
//! `udp_runtime [LOST_OF_1000]`.
//!
//! A host needs streams, so this runtime numbers its datagrams, and fails a stream at a gap. The nodes then open another
//! stream, and repeat what was lost. On a network that loses more than a datagram in a hundred, resend the datagram instead.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Wake;
use std::time::Instant;
use std::{env, thread};

use quorate::runtime::{Config, Host, Node};
use quorate::{Kv, KvCalls};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The kinds of datagrams. Each has its kind, the id of its stream, and its number within the stream.
const OPEN: u8 = 0;
const DATA: u8 = 1;
const RESET: u8 = 2;
const HEADER: usize = 17;
const MAX_DATA: usize = 1400;

/// A datagram with its sender, or `None` for a wake-up.
type Input = Option<(SocketAddr, Vec<u8>)>;

struct Bell(Sender<Input>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        let _ = self.0.send(None);
    }
}

struct Stream {
    socket: Arc<LossySocket>,
    peer: SocketAddr,
    id: u64,
    sent: u64,
    received: u64,
    unread: VecDeque<u8>,
    is_broken: bool,
}

impl Stream {
    fn new(socket: &Arc<LossySocket>, peer: SocketAddr, id: u64) -> Self {
        Self {
            socket: socket.clone(),
            peer,
            id,
            sent: 0,
            received: 0,
            unread: VecDeque::new(),
            is_broken: false,
        }
    }

    fn send(&self, kind: u8, data: &[u8]) {
        self.socket
            .send(&[&[kind][..], &self.id.to_le_bytes(), &self.sent.to_le_bytes(), data].concat(), self.peer);
    }
}

impl Read for Stream {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        match self.unread.read(space)? {
            0 if self.is_broken => Err(ErrorKind::ConnectionReset.into()),
            0 => Err(ErrorKind::WouldBlock.into()),
            len => Ok(len),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = bytes.len().min(MAX_DATA);
        self.send(DATA, &bytes[..len]);
        self.sent += 1;
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.send(RESET, &[]);
    }
}

fn start(config: Config, directory: &Path, socket: Arc<LossySocket>) -> Result<Node<Kv>> {
    let (inbox, inputs) = channel();
    let waker = Arc::new(Bell(inbox.clone())).into();
    let (host, node) = quorate::runtime::start(config, directory, socket.udp.local_addr()?, waker)?;
    let reader = socket.udp.try_clone()?;
    thread::spawn(move || {
        let mut buffer = [0; HEADER + MAX_DATA];
        while let Ok((len, from)) = reader.recv_from(&mut buffer)
            && inbox.send(Some((from, buffer[..len].into()))).is_ok()
        {}
    });
    thread::spawn(move || run(host, &socket, &inputs));
    Ok(node)
}

fn run(mut host: Host<Stream>, socket: &Arc<LossySocket>, inputs: &Receiver<Input>) {
    while let Some(dials) = host.step() {
        for dial in dials {
            let stream = dial.address().parse().map(|peer| Stream::new(socket, peer, random()));
            host.connected(dial, stream.inspect(|it| it.send(OPEN, &[])).map_err(io::Error::other));
        }
        let first = inputs.recv_timeout(host.timeout());
        for (peer, datagram) in first.into_iter().chain(inputs.try_iter().take(1024)).flatten() {
            receive(&mut host, socket, peer, &datagram);
        }
    }
}

fn receive(
    host: &mut Host<Stream>,
    socket: &Arc<LossySocket>,
    peer: SocketAddr,
    datagram: &[u8],
) -> Option<()> {
    let (&kind, rest) = datagram.split_first()?;
    let (id, rest) = rest.split_first_chunk()?;
    let (number, data) = rest.split_first_chunk()?;
    let (id, number) = (u64::from_le_bytes(*id), u64::from_le_bytes(*number));
    let stream = host.streams().find(|it| it.peer == peer && it.id == id);
    match (kind, stream) {
        (OPEN, None) => host.accept(Stream::new(socket, peer, id)),
        (DATA, None) => Stream::new(socket, peer, id).send(RESET, &[]),
        (DATA, Some(stream)) if number == stream.received => {
            stream.received += 1;
            stream.unread.extend(data);
        }
        (DATA, Some(stream)) => stream.is_broken |= number > stream.received,
        (RESET, Some(stream)) => stream.is_broken = true,
        _ => {}
    }
    Some(())
}

fn random() -> u64 {
    RandomState::new().hash_one(())
}

// The runtime ends here. The rest of the file tries it out.

struct LossySocket {
    udp: UdpSocket,
    lost_of_1000: u64,
}

impl LossySocket {
    fn send(&self, datagram: &[u8], to: SocketAddr) {
        if random() % 1000 >= self.lost_of_1000 {
            let _ = self.udp.send_to(datagram, to);
        }
    }
}

/// Makes `count` appends at three nodes in turn, and checks that each has run once and in order.
fn append_in_turn(count: usize, lost_of_1000: u64) -> Result<()> {
    let data = tempfile::tempdir()?;
    let (mut sockets, mut peers, mut nodes) = (Vec::new(), Vec::new(), Vec::new());
    for id in 1..=3 {
        let udp = UdpSocket::bind("127.0.0.1:0")?;
        peers.push((id, udp.local_addr()?));
        sockets.push(Arc::new(LossySocket { udp, lost_of_1000 }));
    }
    for (id, socket) in (1..).zip(sockets) {
        let mut config = Config::cluster("udp", id, peers.clone());
        config.call_timeout *= 6;
        nodes.push(start(config, &data.path().join(id.to_string()), socket)?);
    }
    nodes[0].put("numbers", "")?;

    let (began, mut expected) = (Instant::now(), String::new());
    for number in 0..count {
        let tail = format!("{number},");
        expected.push_str(&tail);
        nodes[number % 3].append("numbers", tail)??;
    }
    println!("{count} appends took {:.2?}", began.elapsed());
    for node in &nodes {
        assert_eq!(node.get("numbers")?, Some((&expected).into()));
    }
    Ok(nodes.iter().try_for_each(Node::shutdown)?)
}

fn main() -> Result<()> {
    append_in_turn(300, env::args().nth(1).map_or(Ok(10), |it| it.parse())?)
}

#[test]
fn appends_run_once_and_in_order_although_datagrams_get_lost() -> Result<()> {
    append_in_turn(60, 5)
}
