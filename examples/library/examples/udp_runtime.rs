//! A runtime of std threads and blocking UDP sockets. Three nodes take appends while their datagrams get lost:
//! `udp_runtime [LOST_OF_1000]`.
//!
//! A host needs streams, so this runtime numbers its datagrams. A window keeps a long message from flooding the receiver's
//! socket. A gap fails the stream, and the nodes then open another and send the whole message again. That suits short
//! messages on a network that loses little. Otherwise resend the lost datagram, or take QUIC.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;
use std::{env, thread};

use quorate::runtime::{Config, Host, Node};
use quorate::{Kv, KvCalls};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The kinds of datagrams. Each has its kind, the id of its stream, and its number within the stream.
const OPEN: u8 = 0;
const DATA: u8 = 1;
const ACK: u8 = 2;
const RESET: u8 = 3;
const HEADER: usize = 17;
const MAX_DATA: usize = 1400;
/// The most datagrams of a stream that await their acknowledgement.
const WINDOW: u64 = 32;

struct Stream {
    socket: Arc<LossySocket>,
    peer: SocketAddr,
    id: u64,
    sent: u64,
    acknowledged: u64,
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
            acknowledged: 0,
            received: 0,
            unread: VecDeque::new(),
            is_broken: false,
        }
    }

    fn send(&self, kind: u8, number: u64, data: &[u8]) {
        let datagram = [&[kind][..], &self.id.to_le_bytes(), &number.to_le_bytes(), data].concat();
        self.socket.send(&datagram, self.peer);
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
        if self.sent >= self.acknowledged.saturating_add(WINDOW) {
            return Err(ErrorKind::WouldBlock.into());
        }
        let len = bytes.len().min(MAX_DATA);
        self.send(DATA, self.sent, &bytes[..len]);
        self.sent += 1;
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.send(RESET, 0, &[]);
    }
}

fn start(config: Config, directory: &Path, socket: Arc<LossySocket>) -> Result<Node<Kv>> {
    let (host, node) = quorate::runtime::start(config, directory, socket.udp.local_addr()?)?;
    let ((inbox, datagrams), reader, waker) = (channel(), socket.udp.try_clone()?, host.waker());
    thread::spawn(move || {
        let mut buffer = [0; HEADER + MAX_DATA];
        while let Ok((len, from)) = reader.recv_from(&mut buffer)
            && inbox.send((from, buffer[..len].into())).is_ok()
        {
            waker.wake_by_ref();
        }
    });
    thread::spawn(move || run(host, &socket, &datagrams));
    Ok(node)
}

fn run(mut host: Host<Stream>, socket: &Arc<LossySocket>, datagrams: &Receiver<(SocketAddr, Vec<u8>)>) {
    while let Some(dials) = host.step() {
        for dial in dials {
            let stream = dial.address().parse().map(|peer| Stream::new(socket, peer, random()));
            host.connected(dial, stream.inspect(|it| it.send(OPEN, 0, &[])).map_err(io::Error::other));
        }
        host.wait();
        for (peer, datagram) in datagrams.try_iter() {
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
        (DATA, None) => Stream::new(socket, peer, id).send(RESET, 0, &[]),
        (DATA, Some(stream)) if number == stream.received => {
            stream.received += 1;
            stream.unread.extend(data);
            if stream.received % (WINDOW / 4) == 0 {
                stream.send(ACK, stream.received, &[]);
            }
        }
        (DATA, Some(stream)) => stream.is_broken |= number > stream.received,
        (ACK, Some(stream)) => stream.acknowledged = stream.acknowledged.max(number),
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

/// Makes `count` appends of at least `width` bytes at three nodes in turn, and checks that each has run once and in order.
fn append_in_turn(count: usize, width: usize, lost_of_1000: u64) -> Result<()> {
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
        let tail = format!("{number}{}", ",".repeat(width));
        expected.push_str(&tail);
        nodes[number % 3].append("numbers", tail)??;
    }
    println!("{count} appends took {:.2?}", began.elapsed());
    for node in &nodes {
        assert!(node.get("numbers")? == Some((&expected).into()));
    }
    Ok(nodes.iter().try_for_each(Node::shutdown)?)
}

fn main() -> Result<()> {
    append_in_turn(300, 1, env::args().nth(1).map_or(Ok(10), |it| it.parse())?)
}

#[test]
fn appends_run_once_and_in_order_although_datagrams_get_lost() -> Result<()> {
    append_in_turn(60, 1, 5)
}

#[test]
fn long_values_do_not_flood_a_socket() -> Result<()> {
    append_in_turn(2, 1_000_000, 0)
}
