//! Sends Raft messages over TCP, with one connection for each direction between two nodes.
//!
//! Raft tolerates lost messages, so messages for an unreachable peer are simply dropped.

use std::io::{self, Error, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use quorate::raft::{DiskId, Message, NodeId};

use crate::node::Input;

/// The maximum number of messages queued for one peer.
const WAITING: usize = 1024;
/// The maximum length of a received message, in bytes. On the sending side, `Config::max_append_bytes` and
/// `max_entry_bytes` limit the length.
const LONGEST: usize = 32 << 20;

/// The sender's node id and disk id, sent as the first 24 bytes of each connection. They are not authenticated,
/// so an untrusted network needs TLS.
pub type Name = (NodeId, DiskId);

/// Starts a thread that connects to a peer, and returns the channel for its outgoing messages. Messages are
/// dropped while the peer is unreachable.
pub fn dial(own: Name, address: String) -> SyncSender<Message> {
    let (messages, outbox) = sync_channel(WAITING);
    thread::spawn(move || {
        while let Ok(first) = outbox.recv() {
            // The peer may be starting, or may be gone for good. Wait briefly, and drop the queued messages,
            // which would be stale by the time it returns.
            if send(own, &address, first, &outbox).is_err() {
                thread::sleep(Duration::from_millis(50));
                outbox.try_iter().for_each(drop);
            }
        }
    });
    messages
}

fn send(own: Name, address: &str, first: Message, outbox: &Receiver<Message>) -> io::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(Duration::from_secs(1)))?;
    stream.write_all(&own.0.0.to_le_bytes())?;
    stream.write_all(&own.1.0.to_le_bytes())?;
    for message in [first].into_iter().chain(outbox) {
        let bytes = message.to_bytes();
        let len = u32::try_from(bytes.len()).map_err(Error::other)?;
        stream.write_all(&[&len.to_le_bytes()[..], &bytes].concat())?;
    }
    Ok(())
}

/// Listens at `address`, and forwards every received message to the node's `inbox`.
pub fn listen(address: &str, inbox: &Sender<Input>) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    let inbox = inbox.clone();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let inbox = inbox.clone();
            // A broken connection needs no handling: the peer reconnects, and Raft resends whatever was lost.
            thread::spawn(move || receive(stream, &inbox).ok());
        }
    });
    Ok(())
}

fn receive(mut stream: TcpStream, inbox: &Sender<Input>) -> io::Result<()> {
    let (mut id, mut disk, mut len) = ([0; 8], [0; 16], [0; 4]);
    stream.read_exact(&mut id)?;
    stream.read_exact(&mut disk)?;
    let from = (NodeId(u64::from_le_bytes(id)), DiskId(u128::from_le_bytes(disk)));
    loop {
        stream.read_exact(&mut len)?;
        let len = u32::from_le_bytes(len) as usize;
        if len > LONGEST {
            return Err(Error::other("this is no message"));
        }
        let mut bytes = vec![0; len];
        stream.read_exact(&mut bytes)?;
        let message = Message::from_bytes(&Bytes::from(bytes)).map_err(Error::other)?;
        inbox.send(Input::Message(from, message)).map_err(Error::other)?;
    }
}
