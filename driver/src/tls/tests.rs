//! Tests the streams and the member names of `quorate-tls`, and the thread for handshakes.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read, Write};

use quorate::rng::Rng;
use quorate_tls::internal::members::Name;

use crate::os::stderr::Stderr;
use crate::os::wakeup::Wakeup;
use crate::tls::{AuthClients, Files, Handshakes, Port, Side, Stream, TlsFiles, TlsSettings, credentials};

/// An in-memory, non-blocking socket whose output buffer holds `room` bytes.
#[derive(Default)]
struct Socket {
    input: VecDeque<u8>,
    output: Vec<u8>,
    room: usize,
    /// Whether the other side has closed the connection behind `input`.
    has_ended: bool,
}

impl Read for Socket {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        self.input.make_contiguous();
        if self.input.is_empty() && !self.has_ended {
            Err(ErrorKind::WouldBlock.into())
        } else {
            self.input.read(to)
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match bytes.len().min(self.room - self.output.len()) {
            0 => Err(ErrorKind::WouldBlock.into()),
            n => self.output.write(&bytes[..n]),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn ready<T>(result: io::Result<T>) -> Option<T> {
    result.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}")).ok()
}

/// Returns a port that trusts its own certificate, which is valid for the host `here`.
fn port() -> Port {
    let made = rcgen::generate_simple_self_signed(["here".into()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    let path = || Some(file.path().to_owned());
    let clients = TlsFiles { certificate: path(), key: path(), ca: path() };
    let settings = TlsSettings { clients, auth_clients: Some(AuthClients::No), ..TlsSettings::default() };
    let files = [&settings.clients, &settings.peers].map(|paths| Files::read(paths, Side::Clients).unwrap());
    let [port, _] = credentials::ports(&settings, &files, None).unwrap();
    port
}

/// Returns a client and a server whose handshake has not begun.
fn strangers(room: usize) -> [Stream<Socket>; 2] {
    let port = port();
    [port.dial, port.accept].map(|tls| {
        let mut stream = Stream::plain(Socket { room, ..Socket::default() });
        stream.secure(tls.unwrap().open("here").unwrap());
        stream
    })
}

fn connected(room: usize) -> [Stream<Socket>; 2] {
    let [mut client, mut server] = strangers(room);
    while ready(client.handshake()).and(ready(server.handshake_unless_abandoned())).is_none() {
        server.socket.input.extend(client.socket.output.drain(..));
        client.socket.input.extend(server.socket.output.drain(..));
    }
    assert!(client.has_certificate() && !server.has_certificate());
    [client, server]
}

#[test]
fn tls_stream_delivers_all_written_bytes_to_an_edge_triggered_reader() {
    for room in [1, 100, 5_000, 70_000, 1 << 20] {
        let mut rng = Rng::stream(room as u64, 0);
        let all: Vec<u8> = (0..300_000).map(|_| rng.next_u64() as u8).collect();
        let [mut client, mut server] = connected(room);
        let (mut written, mut read, mut space) = (0, Vec::new(), vec![0; 1 << 17]);
        while written < all.len() {
            let (first, second) = all[written..].split_at(rng.below((all.len() - written) as u64) as usize);
            written +=
                ready(client.write_vectored(&[IoSlice::new(first), IoSlice::new(second)])).unwrap_or(0);
            assert!(written == all.len() || client.socket.output.len() == room, "short only if it is full");
            server.socket.input.extend(client.socket.output.drain(..));
            let space = &mut space[..1 << rng.below(18)];
            while let Some(n) = ready(server.read(space)) {
                read.extend_from_slice(&space[..n]);
                if n < space.len() && !server.has_more() {
                    break;
                }
            }
            assert!(read.len() >= written, "{room}");
        }
        assert!(read == all, "{room}");
    }
}

#[test]
fn close_notify_that_arrives_with_the_last_data_is_reported_as_eof() {
    let [mut client, mut server] = connected(1 << 20);
    client.write_all(b"last").unwrap();
    server.socket.input.extend(client.finish().output);
    assert_eq!((server.read(&mut [0; 99]).unwrap(), server.has_more()), (4, true));
    assert_eq!(server.read(&mut [0; 99]).unwrap(), 0);
}

#[test]
fn caller_that_has_gone_gets_no_handshake_however_its_hello_was_split() {
    for early in [0, 3, 100] {
        let [mut client, mut server] = strangers(1 << 20);
        assert!(ready(client.handshake()).is_none());
        server.socket.input.extend(client.socket.output.drain(..early));
        assert!(ready(server.handshake_unless_abandoned()).is_none());
        server.socket.input.extend(client.socket.output.drain(..));
        server.socket.has_ended = true;
        assert_eq!(server.handshake_unless_abandoned().unwrap_err().kind(), ErrorKind::UnexpectedEof);
        assert_eq!(server.socket.output.len(), 0);
    }
}

#[test]
fn request_is_read_if_the_input_ends_right_behind_it_and_the_handshake() {
    let [mut client, mut server] = strangers(1 << 20);
    while ready(client.handshake()).is_none() {
        server.socket.input.extend(client.socket.output.drain(..));
        assert!(ready(server.handshake_unless_abandoned()).is_none());
        client.socket.input.extend(server.socket.output.drain(..));
    }
    client.write_all(b"PING\r\n").unwrap();
    server.socket.input.extend(client.socket.output.drain(..));
    server.socket.has_ended = true;
    server.handshake_unless_abandoned().unwrap();
    let mut request = String::new();
    server.read_to_string(&mut request).unwrap();
    assert_eq!(request, "PING\r\n");
}

#[test]
fn handshake_thread_drops_a_half_closed_hello_but_admits_a_half_closed_command() {
    let [mut client, _] = strangers(1 << 20);
    assert!(ready(client.handshake()).is_none());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut poll = mio::Poll::new().unwrap();
    let wakeup = Wakeup::new(&poll, mio::Token(0)).unwrap();
    let (stderr, _) = Stderr::to(Box::new(|_| {})).unwrap();
    let mut handshakes = Handshakes::new(Side::Clients, wakeup.into(), stderr);
    handshakes.port = Port { requires_tls: false, ..port() };
    for (input, is_admitted) in [(&client.socket.output[..], false), (b"PING\r\n", true)] {
        let mut caller = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        caller.write_all(input).unwrap();
        caller.shutdown(std::net::Shutdown::Write).unwrap();
        let (socket, address) = listener.accept().unwrap();
        socket.set_nonblocking(true).unwrap();
        let mut socket = mio::net::TcpStream::from_std(socket);
        // The thread must not get the socket before the end of its input has arrived.
        poll.registry().register(&mut socket, mio::Token(1), mio::Interest::READABLE).unwrap();
        let mut events = mio::Events::with_capacity(4);
        while !events.iter().any(|event| event.is_read_closed()) {
            poll.poll(&mut events, None).unwrap();
        }
        poll.registry().deregister(&mut socket).unwrap();
        handshakes.accept(socket, address, 10).unwrap();
        let finished = loop {
            match handshakes.try_next() {
                Some(finished) => break finished,
                None => std::thread::yield_now(),
            }
        };
        assert_eq!(finished.stream.is_some(), is_admitted);
        assert!(is_admitted || caller.read(&mut [0]).unwrap() == 0, "the hello was answered");
    }
}

#[test]
fn wildcard_in_a_tls_name_matches_exactly_one_dns_label() {
    for (wanted, presented, fits) in [
        ("*.q.svc", "Q-0.Q.svc", true),
        ("*.q.svc", "*.q.svc", true),
        ("*.q.svc", "q.svc", false),
        ("*.q.svc", "a.b.q.svc", false),
        ("*.q.svc", "a.xq.svc", false),
        ("a.q.svc", "*.q.svc", true),
        ("a.q.svc", "b.q.svc", false),
        ("10.0.0.1", "10.0.0.1", true),
        ("10.0.0.1", "10.0.0.2", false),
    ] {
        let made = rcgen::generate_simple_self_signed([presented.into()]).unwrap();
        assert_eq!(Name::parse(wanted).unwrap().is_in(made.cert.der()), fits, "{wanted}, {presented}");
    }
}
