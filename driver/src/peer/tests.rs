//! Tests of [`Peers`] on loopback sockets.

use super::*;
use bytes::Bytes;
use mio::{Events, Poll};
use quorate::codec::frame::FrameError;
use quorate::internal::methods::*;
use quorate::replica::{Context, RestoreError, Restorer, View};
use rustix::net;
use std::net::{Ipv4Addr, Shutdown, SocketAddrV4};
use std::time::{Duration, Instant};

const LISTENER: Token = Token(1);
const FIRST: usize = 4;

/// An empty state machine, needed only as the type parameter of `Event`.
#[derive(Debug)]
struct Nothing;

impl StateMachine for Nothing {
    type View = Nothing;
    type Restorer = Nothing;

    fn empty(_seed: u128) -> Self {
        Self
    }

    fn apply(&mut self, _context: Context, _command: &[u8], _out: &mut Vec<u8>) {}

    fn query(&self, _context: Context, _query: &[u8], _out: &mut Vec<u8>) {}

    fn view(&self) -> Nothing {
        Self
    }

    fn restorer() -> Nothing {
        Self
    }

    fn digest(&self) -> u128 {
        0
    }
}

impl View for Nothing {
    fn read(&mut self, _target: usize, _out: &mut Vec<u8>) -> bool {
        false
    }
}

impl Restorer for Nothing {
    type State = Nothing;

    fn push(&mut self, _chunk: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    fn finish(self) -> Result<Nothing, RestoreError> {
        Ok(self)
    }
}

struct Side {
    poll: Poll,
    peers: Peers,
    events: Vec<Event<Nothing>>,
}

impl Side {
    fn new(limits: PeerLimits) -> Self {
        let poll = Poll::new().unwrap();
        let wakeup = Arc::new(Wakeup::new(&poll, Token(0)).unwrap());
        let (stderr, _) = crate::os::stderr::Stderr::of_node(1).unwrap();
        let handshakes = Handshakes::new(crate::tls::Side::Peers, Arc::clone(&wakeup), stderr);
        let peers = Peers::new(poll.registry().try_clone().unwrap(), limits, FIRST, wakeup, handshakes);
        Self { poll, peers, events: Vec::new() }
    }

    fn listening(limits: PeerLimits) -> (Self, String) {
        let mut side = Self::new(limits);
        let socket = TcpListener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        side.peers.listen(socket, LISTENER).unwrap();
        (side, address)
    }

    /// Runs one turn of the event loop's I/O for peers: poll, accept, read, expire and flush.
    fn turn(&mut self, now: Micros) {
        let mut readiness = Events::with_capacity(16);
        self.poll.poll(&mut readiness, Some(Duration::from_millis(5))).unwrap();
        for event in &readiness {
            match event.token() {
                LISTENER => self.peers.listener_ready(),
                Token(t) if t >= FIRST => self.peers.on_ready((t - FIRST) / 2, event),
                _ => {}
            }
        }
        self.peers.accept(now, &mut self.events).unwrap();
        self.peers.read(now, &mut self.events);
        self.peers.take_from_threads(now, &mut self.events);
        self.peers.expire(now, &mut self.events);
        self.peers.flush(&mut self.events);
    }

    fn opened(&self) -> Option<LinkId> {
        self.events.iter().find_map(|e| match e {
            Event::LinkOpened { link, .. } => Some(*link),
            _ => None,
        })
    }

    fn frames(&self) -> Vec<Bytes> {
        let frame = |e: &Event<Nothing>| match e {
            Event::LinkFrame { frame, .. } => Some(frame.clone()),
            _ => None,
        };
        self.events.iter().filter_map(frame).collect()
    }

    fn closed(&self) -> Option<Option<FrameError>> {
        self.events.iter().find_map(|e| match e {
            Event::LinkClosed { error, .. } => Some(*error),
            _ => None,
        })
    }
}

/// Runs turns on both sides until `done` returns true. Panics after 20 seconds, so that a test cannot hang.
fn turn_until(a: &mut Side, b: &mut Side, now: Micros, done: impl Fn(&Side, &Side) -> bool) {
    let give_up = Instant::now() + Duration::from_secs(20);
    while !done(a, b) {
        assert!(Instant::now() < give_up, "{:?} / {:?}", a.events.len(), b.events.len());
        a.turn(now);
        b.turn(now);
    }
}

fn frame(payload: Vec<u8>) -> Frame {
    Frame::seal([Bytes::from(payload)])
}

fn connected(limits: PeerLimits) -> (Side, LinkId, Side, LinkId) {
    let (mut server, address) = Side::listening(limits.clone());
    let mut client = Side::new(limits);
    client.peers.dial(0, NodeId(7), address, &mut client.events);
    turn_until(&mut client, &mut server, 0, |c, s| c.opened().is_some() && s.opened().is_some());
    let (ours, theirs) = (client.opened().unwrap(), server.opened().unwrap());
    (client, ours, server, theirs)
}

#[test]
#[cfg(any(target_os = "linux", target_os = "android"))]
fn tcp_user_timeout_is_set_on_both_ends_of_a_link() {
    let (client, ours, server, theirs) = connected(PeerLimits::new(1 << 20));
    for (mut side, link) in [(client, ours), (server, theirs)] {
        let stream = &side.peers.links.get_mut(link).unwrap().stream.socket;
        assert_eq!(rustix::net::sockopt::tcp_user_timeout(stream), Ok(connect::USER_TIMEOUT_MS));
    }
}

#[test]
fn frames_of_any_length_arrive_intact_and_in_order() {
    let (mut client, link, mut server, _) = connected(PeerLimits::new(1 << 20));
    let payloads: Vec<Vec<u8>> = (0..300).map(|i| vec![i as u8; (i * i * 11) % 200_000]).collect();
    for payload in &payloads {
        client.peers.send(link, frame(payload.clone()), &mut client.events);
    }
    turn_until(&mut client, &mut server, 0, |_, s| s.frames().len() == payloads.len());
    assert!(server.frames().iter().zip(&payloads).all(|(got, sent)| got == sent));
    assert!(client.closed().is_none() && server.closed().is_none());
}

/// Regression test: a slow follower completed some frames in every turn, none of them a heartbeat. It reported
/// no progress, so it sent nothing to its leader.
#[test]
fn partly_received_frame_is_reported_as_progress_on_the_connection() {
    let (mut client, link, mut server, _) = connected(PeerLimits::new(1 << 20));
    let bytes = Bytes::from(frame(vec![1; 100]).0.concat().repeat(3));
    let greeting = bytes.len() / 3;
    for (turn, (chunk, has_backlog)) in
        [(0..greeting, false), (greeting..250, true), (250..bytes.len(), false)].into_iter().enumerate()
    {
        client.peers.send(link, Frame([bytes.slice(chunk)].into_iter().collect()), &mut client.events);
        turn_until(&mut client, &mut server, 0, |_, s| s.frames().len() > turn);
        assert_eq!(matches!(server.events.last(), Some(Event::LinkProgress { .. })), has_backlog);
    }
}

#[test]
fn read_buffer_is_preallocated_only_after_a_large_frame() {
    for (len, is_prepared) in [(100, false), (100 << 10, true)] {
        let (mut client, ours, mut server, theirs) = connected(PeerLimits::new(1 << 20));
        client.peers.send(ours, frame(vec![1; len]), &mut client.events);
        turn_until(&mut client, &mut server, 0, |_, s| s.frames().len() == 1);
        server.peers.prepare();
        let space = server.peers.links.get_mut(theirs).unwrap().decoder.space(1).len();
        assert_eq!(space > 100 << 10, is_prepared, "{space}");
    }
}

#[test]
fn flush_writes_the_link_with_the_least_output_first() {
    let (mut client, long, _server, _) = connected(PeerLimits::new(1 << 20));
    let (mut other, address) = Side::listening(PeerLimits::new(1 << 20));
    client.events.clear();
    client.peers.dial(0, NodeId(8), address, &mut client.events);
    turn_until(&mut client, &mut other, 0, |c, _| c.opened().is_some());
    let short = client.opened().unwrap();
    client.events.clear();
    // Make every write fail, so that the order of the `LinkClosed` events reveals the order of the writes.
    for (link, len) in [(long, 200), (short, 100)] {
        client.peers.links.get_mut(link).unwrap().stream.socket.shutdown(Shutdown::Write).unwrap();
        client.peers.send(link, frame(vec![0; len]), &mut client.events);
    }
    client.peers.flush(&mut client.events);
    assert!(matches!(
        client.events[..],
        [Event::LinkClosed { link: first, .. }, Event::LinkClosed { link: second, .. }]
            if [first, second] == [short, long]
    ));
}

#[test]
fn dialling_a_host_name_resolves_it_and_opens_a_link() {
    let (mut server, address) = Side::listening(PeerLimits::new(1 << 20));
    let port = address.rsplit(':').next().unwrap();
    let mut client = Side::new(PeerLimits::new(1 << 20));
    // `localhost` may have several addresses, so dial again after a failure, as the node would.
    let give_up = Instant::now() + Duration::from_secs(20);
    client.peers.dial(0, NodeId(7), format!("localhost:{port}"), &mut client.events);
    while client.opened().is_none() {
        assert!(Instant::now() < give_up);
        client.turn(0);
        server.turn(0);
        if client.events.iter().any(|e| matches!(e, Event::DialFailed { .. })) {
            client.events.clear();
            client.peers.dial(0, NodeId(7), format!("localhost:{port}"), &mut client.events);
        }
    }
}

#[test]
fn refused_connection_is_reported_as_dial_failed() {
    // A socket that is bound but does not listen refuses connections, and keeps other tests from taking its port.
    let bound = net::socket(net::AddressFamily::INET, net::SocketType::STREAM, None).unwrap();
    net::bind(&bound, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = SocketAddrV4::try_from(net::getsockname(&bound).unwrap()).unwrap().to_string();
    let mut client = Side::new(PeerLimits::new(1 << 20));
    let mut idle = Side::new(PeerLimits::new(1 << 20));
    client.peers.dial(0, NodeId(7), address, &mut client.events);
    turn_until(&mut client, &mut idle, 0, |c, _| !c.events.is_empty());
    assert!(matches!(client.events[..], [Event::DialFailed { peer: NodeId(7) }]));
}

#[test]
fn a_malformed_frame_closes_the_link_with_its_error() {
    let (mut client, link, mut server, _) = connected(PeerLimits::new(1 << 20));
    let mut broken = frame(vec![1; 100]).0.concat();
    broken[50] ^= 1;
    let broken = Frame([Bytes::from(broken)].into_iter().collect());
    client.peers.send(link, broken, &mut client.events);
    turn_until(&mut client, &mut server, 0, |c, s| c.closed().is_some() && s.closed().is_some());
    assert_eq!(server.closed(), Some(Some(FrameError::Checksum)));
    assert_eq!(client.closed(), Some(None));
}

#[test]
fn closing_a_link_first_writes_its_queued_frames() {
    let (mut client, link, mut server, _) = connected(PeerLimits::new(8 << 20));
    let payload = vec![5; 4 << 20];
    client.peers.send(link, frame(payload.clone()), &mut client.events);
    client.peers.close(0, link, &mut client.events);
    client.peers.send(link, frame(vec![6]), &mut client.events);
    turn_until(&mut client, &mut server, 0, |c, s| c.closed().is_some() && s.closed().is_some());
    assert_eq!(server.frames(), [payload]);
}

#[test]
fn link_is_closed_when_its_queued_output_exceeds_the_limit() {
    let limits = PeerLimits { max_output: 10_000, ..PeerLimits::new(1 << 20) };
    let (mut client, link, _server, _) = connected(limits);
    client.peers.send(link, frame(vec![0; 9_000]), &mut client.events);
    assert_eq!(client.closed(), None);
    client.peers.send(link, frame(vec![0; 9_000]), &mut client.events);
    assert_eq!(client.closed(), Some(None));
}

#[test]
fn link_without_a_first_frame_is_closed_after_the_greeting_timeout() {
    let limits = PeerLimits::new(1 << 20);
    let late = limits.greeting_timeout + limits.dial_timeout;
    let (mut client, _, mut server, _) = connected(limits);
    server.turn(late);
    assert_eq!(server.closed(), Some(None));
    turn_until(&mut client, &mut server, 0, |c, _| c.closed().is_some());
    assert_eq!(server.peers.wake_at(), None);
}

#[test]
fn connections_beyond_max_links_are_closed() {
    let (mut server, address) = Side::listening(PeerLimits { max_links: 2, ..PeerLimits::new(1 << 20) });
    let mut client = Side::new(PeerLimits::new(1 << 20));
    for _ in 0..5 {
        client.peers.dial(0, NodeId(7), address.clone(), &mut client.events);
    }
    let closed = |s: &Side| s.events.iter().filter(|e| matches!(e, Event::LinkClosed { .. })).count();
    turn_until(&mut client, &mut server, 0, |c, _| closed(c) == 3);
    assert_eq!(server.events.len(), 2);
}
