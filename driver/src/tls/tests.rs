//! Tests the streams and the member names of `quorate-tls`.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read, Write};

use quorate::rng::Rng;
use quorate_tls::members::Name;

use crate::tls::{AuthClients, Files, Side, Stream, TlsFiles, TlsSettings, credentials};

/// An in-memory, non-blocking socket whose output buffer holds `room` bytes.
#[derive(Default)]
struct Socket {
    input: VecDeque<u8>,
    output: Vec<u8>,
    room: usize,
}

impl Read for Socket {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        self.input.make_contiguous();
        if self.input.is_empty() { Err(ErrorKind::WouldBlock.into()) } else { self.input.read(to) }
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

fn connected(room: usize) -> [Stream<Socket>; 2] {
    let made = rcgen::generate_simple_self_signed(["here".into()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    let path = || Some(file.path().to_owned());
    let clients = TlsFiles { certificate: path(), key: path(), ca: path() };
    let settings = TlsSettings { clients, auth_clients: Some(AuthClients::No), ..TlsSettings::default() };
    let files = [&settings.clients, &settings.peers].map(|paths| Files::read(paths, Side::Clients).unwrap());
    let [port, _] = credentials::ports(&settings, &files, None).unwrap();
    let [mut client, mut server] = [port.dial, port.accept].map(|tls| {
        let mut stream = Stream::plain(Socket { room, ..Socket::default() });
        stream.secure(tls.unwrap().open("here").unwrap());
        stream
    });
    while ready(client.handshake()).and(ready(server.handshake())).is_none() {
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
