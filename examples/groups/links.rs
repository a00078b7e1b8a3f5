//! One connection and one heartbeat for each other host, shared by all groups. The host with the lower id connects.
//!
//! A frame is the group's id and the message's length, as `u64` and `u32`, and then the message. A frame without a
//! message is a heartbeat, and has the sender's id in place of a group. The frames of one turn leave in one write.
//! Nothing is encrypted or authenticated.

use std::net::SocketAddr;

use bytes::{Buf, BufMut, Bytes};
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use quorate_core::raft::{Message, NodeId};
use quorate_core::time::Micros;

use crate::host::{ELECTION_TIMEOUT, Host};
use crate::socket::Socket;
use crate::{GroupId, Result};

/// The time between two heartbeats, and between two attempts to connect.
const BEAT: Micros = ELECTION_TIMEOUT / 5;

const HEADER: usize = 12;

/// The token of all sockets here. They are so few that each turn reads them all.
const TOKEN: Token = Token(0);

struct Peer {
    id: NodeId,
    address: SocketAddr,
    socket: Option<Socket>,
    /// The time at which the last frame arrived, or the connection was begun.
    heard_at: Micros,
    /// What the groups were last told about this host.
    is_reachable: Option<bool>,
}

pub struct Links {
    id: NodeId,
    listener: TcpListener,
    peers: Vec<Peer>,
    /// The accepted connections whose first heartbeat has not arrived, each with its start.
    strangers: Vec<(Socket, Micros)>,
    beat_at: Micros,
}

impl Links {
    /// Listens at this host's own address. The host with the id 1 has the first of `addresses`.
    pub fn new(id: NodeId, addresses: Vec<SocketAddr>, registry: &Registry, now: Micros) -> Result<Self> {
        let mut listener = TcpListener::bind(addresses[id.0 as usize - 1])?;
        registry.register(&mut listener, TOKEN, Interest::READABLE)?;
        let peer =
            |(id, address)| Peer { id: NodeId(id), address, socket: None, heard_at: now, is_reachable: None };
        let peers = (1..).zip(addresses).map(peer).filter(|peer| peer.id != id).collect();
        Ok(Self { id, listener, peers, strangers: Vec::new(), beat_at: 0 })
    }

    pub fn wake_at(&self) -> Micros {
        self.beat_at
    }

    /// Queues a message. Without a connection the message is dropped, which Raft tolerates.
    pub fn send(&mut self, to: NodeId, group: GroupId, message: &Message) {
        if let Some(socket) =
            self.peers.iter_mut().find(|peer| peer.id == to).and_then(|peer| peer.socket.as_mut())
        {
            put_frame(socket, group, &message.to_bytes());
        }
    }

    /// Passes all messages that have arrived to `host`, and tells it which hosts have come and gone.
    pub fn receive(&mut self, registry: &Registry, host: &mut Host) {
        let now = host.now.mono;
        self.accept(registry, host);
        let is_due = self.beat_at <= now;
        for peer in &mut self.peers {
            if peer.read(host).is_err() || now - peer.heard_at > ELECTION_TIMEOUT {
                peer.close(host);
            }
            if is_due && peer.socket.is_none() && self.id < peer.id {
                peer.socket =
                    TcpStream::connect(peer.address).and_then(|it| Socket::new(it, registry, TOKEN)).ok();
                peer.heard_at = now;
            }
            peer.socket.iter_mut().filter(|_| is_due).for_each(|socket| put_frame(socket, self.id.0, &[]));
        }
        if is_due {
            self.beat_at = now + BEAT;
        }
    }

    fn accept(&mut self, registry: &Registry, host: &mut Host) {
        while let Ok((stream, _)) = self.listener.accept() {
            self.strangers.extend(Socket::new(stream, registry, TOKEN).map(|it| (it, host.now.mono)));
        }
        for (mut socket, since) in std::mem::take(&mut self.strangers) {
            if socket.fill().is_err() || host.now.mono - since > ELECTION_TIMEOUT {
                continue;
            }
            let Some(mut header) = socket.input.get(..HEADER) else {
                self.strangers.push((socket, since));
                continue;
            };
            let id = NodeId(header.get_u64_le());
            if let Some(peer) = self.peers.iter_mut().find(|peer| peer.id == id && header.get_u32_le() == 0) {
                if peer.socket.is_some() {
                    peer.close(host);
                }
                put_frame(&mut socket, self.id.0, &[]);
                peer.socket = Some(socket);
            }
        }
    }

    /// Writes the frames of this turn.
    pub fn flush(&mut self, host: &mut Host) {
        for peer in &mut self.peers {
            if peer.socket.as_mut().is_some_and(|socket| socket.flush().is_err()) {
                peer.close(host);
            }
        }
    }
}

impl Peer {
    fn read(&mut self, host: &mut Host) -> Result<()> {
        let Some(socket) = &mut self.socket else { return Ok(()) };
        let filled = socket.fill();
        while let Some(mut header) = socket.input.get(..HEADER)
            && let (group, len) = (header.get_u64_le(), header.get_u32_le() as usize)
            && let Some(message) = socket.input.get(HEADER..HEADER + len)
        {
            if len == 0 && group != self.id.0 {
                eprintln!(
                    "host {group} answers at {} instead of host {}; check the addresses",
                    self.address, self.id
                );
                return Err("a wrong host".into());
            }
            self.heard_at = host.now.mono;
            if self.is_reachable.replace(true) != Some(true) {
                host.tell_all(self.id, true);
            }
            if len > 0 {
                // The message is copied, because an entry that stays in a log would keep the whole buffer alive.
                host.deliver(group, self.id, Message::from_bytes(&Bytes::copy_from_slice(message))?);
            }
            socket.input.advance(HEADER + len);
        }
        Ok(filled?)
    }

    fn close(&mut self, host: &mut Host) {
        self.socket = None;
        if self.is_reachable.replace(false) != Some(false) {
            host.tell_all(self.id, false);
        }
    }
}

fn put_frame(socket: &mut Socket, group: GroupId, message: &[u8]) {
    socket.output.put_u64_le(group);
    socket.output.put_u32_le(message.len() as u32);
    socket.output.put_slice(message);
}
