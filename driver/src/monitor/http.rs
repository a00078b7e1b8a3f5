//! The HTTP server for the status page, the health probes and the metrics. It runs on its own threads, so it
//! responds even if the event loop does not. There is no authentication, and no response contains keys or
//! values.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token, Waker};

use super::probe::Probe;
use super::{metrics, page};
use crate::tls::Stream;

/// The maximum number of HTTP connections. Above this the oldest is closed, so that idle connections cannot
/// lock out a health probe.
const MAX_CONNECTIONS: usize = 16;

/// The maximum size of an HTTP request, in bytes.
const MAX_REQUEST: usize = 4096;

/// The maximum time that an HTTP connection stays open.
const MAX_TIME: Duration = Duration::from_secs(5);

/// The Content-Security-Policy, which lets the status page load nothing except its own JSON data.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; img-src data:";

const LISTENER: Token = Token(0);
const END: Token = Token(1);

/// The running HTTP server. Dropping it stops the server and frees its port.
#[derive(Debug)]
pub(crate) struct Http {
    end: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Http {
    pub(crate) fn start(listener: TcpListener, probe: Arc<Probe>) -> io::Result<Self> {
        let poll = Poll::new()?;
        listener.set_nonblocking(true)?;
        poll.registry().register(&mut SourceFd(&listener.as_raw_fd()), LISTENER, Interest::READABLE)?;
        let end = Waker::new(poll.registry(), END)?;
        let thread =
            thread::Builder::new().name("http".into()).spawn(move || accept(poll, &listener, &probe))?;
        Ok(Self { end, thread: Some(thread) })
    }
}

impl Drop for Http {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take().filter(|_| self.end.wake().is_ok()) {
            let _ = thread.join();
        }
    }
}

/// An HTTP connection. Dropping it closes the socket and joins the thread that serves it.
struct Connection {
    socket: TcpStream,
    began: Instant,
    thread: Option<JoinHandle<io::Result<()>>>,
}

impl Connection {
    fn begin(socket: TcpStream, probe: Arc<Probe>) -> io::Result<Self> {
        socket.set_nonblocking(false)?;
        let own = socket.try_clone()?;
        let thread = thread::Builder::new().name("http".into()).spawn(move || serve(own, &probe))?;
        Ok(Self { socket, began: Instant::now(), thread: Some(thread) })
    }

    fn is_active(&self) -> bool {
        self.began.elapsed() < MAX_TIME && !self.thread.as_ref().is_some_and(JoinHandle::is_finished)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Both);
        // Join the thread, so that the number of threads never exceeds the number of connections.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn accept(mut poll: Poll, listener: &TcpListener, probe: &Arc<Probe>) {
    let (mut events, mut connections) = (Events::with_capacity(2), VecDeque::new());
    while events.iter().all(|event| event.token() != END) {
        connections.retain(Connection::is_active);
        let accepted = listener.accept();
        let pause = if accepted.is_ok() { Duration::ZERO } else { Duration::from_millis(500) };
        if let Ok((socket, _)) = accepted {
            connections.truncate(MAX_CONNECTIONS - 1);
            Connection::begin(socket, Arc::clone(probe))
                .into_iter()
                .for_each(|connection| connections.push_front(connection));
        }
        // Polling fails only if a signal interrupts it, so the error can be ignored.
        let _ = poll.poll(&mut events, Some(pause));
    }
}

fn serve(socket: TcpStream, probe: &Probe) -> io::Result<()> {
    let (mut stream, mut first) = (Stream::plain(socket), [0]);
    stream.socket.peek(&mut first)?;
    if let ([0x16], Some(tls)) =
        (first, probe.tls_reloader.upgrade().and_then(|tls_reloader| tls_reloader.for_probes()))
    {
        stream.secure(tls.open("")?);
        stream.handshake()?;
    }
    let (mut request, mut len) = ([0; MAX_REQUEST], 0);
    let response = loop {
        match stream.read(&mut request[len..])? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            n => len += n,
        }
        if let Some(response) = respond(&request[..len], probe) {
            break response;
        }
    };
    stream.write_all(response.as_bytes())?;
    // Discard the remaining input before closing. Closing a socket with unread bytes resets the connection, and
    // the client could lose the response.
    let socket = stream.finish();
    socket.shutdown(Shutdown::Write)?;
    io::copy(&mut socket.take(1 << 20), &mut io::sink()).map(drop)
}

/// Returns the HTTP response to the request in `bytes`, or `None` if the request is still incomplete.
fn respond(bytes: &[u8], probe: &Probe) -> Option<String> {
    let mut headers = [httparse::EMPTY_HEADER; 64];
    let mut request = httparse::Request::new(&mut headers);
    let parsed = request.parse(bytes);
    let path = request.path.and_then(|path| path.split('?').next()).unwrap_or_default();
    let (status, body) = match parsed {
        Ok(httparse::Status::Partial) if bytes.len() < MAX_REQUEST => return None,
        Ok(httparse::Status::Partial) => {
            ("431 Request Header Fields Too Large", "a request has at most 4 KiB\n".into())
        }
        Err(error) => ("400 Bad Request", format!("this port speaks HTTP/1: {error}\n")),
        Ok(_) if !matches!(request.method, Some("GET" | "HEAD")) => {
            ("405 Method Not Allowed", "use GET or HEAD\n".into())
        }
        Ok(_) => route(path, probe),
    };
    let kind = match (status, path) {
        ("200 OK", "/") => "text/html",
        ("200 OK", "/status.json") => "application/json",
        _ => "text/plain; version=0.0.4",
    };
    Some(format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}; charset=utf-8\r\nContent-Length: {}\r\n\
         Content-Security-Policy: {POLICY}\r\nX-Content-Type-Options: nosniff\r\n\
         Allow: GET, HEAD\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n{}",
        body.len(),
        if request.method == Some("HEAD") { "" } else { &body }
    ))
}

fn route(path: &str, probe: &Probe) -> (&'static str, String) {
    let checks = match path {
        "/" => return ("200 OK", page::HTML.into()),
        "/status.json" => match probe.facts() {
            Some(facts) => return ("200 OK", page::json(&facts)),
            None => vec![Probe::liveness(None)],
        },
        "/livez" => vec![Probe::liveness(probe.facts().as_ref())],
        "/readyz" => probe.readiness(probe.facts().as_ref()),
        "/can-stop" => vec![Probe::dispensability(probe.facts().as_ref())],
        "/metrics" => return ("200 OK", metrics::page(probe)),
        _ => return ("404 Not Found", "there are /, /livez, /readyz, /can-stop and /metrics\n".into()),
    };
    let status = if checks.iter().all(|check| check.is_ok) { "200 OK" } else { "503 Service Unavailable" };
    (status, checks.iter().map(|check| format!("{check}\n")).collect())
}
