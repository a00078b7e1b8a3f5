//! A socket with optional TLS, usable in both blocking and non-blocking mode.

use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::mem;

use crate::wire::Wire;

/// The minimum size of one read of encrypted input, in bytes. `MOST` is the maximum.
const LEAST: usize = 4 << 10;
const MOST: usize = 64 << 10;

thread_local! {
    /// A buffer for encrypted input, shared by all connections of a thread. rustls on its own would read only 4
    /// KiB at a time, and a large buffer per connection would dominate the connection's memory usage.
    static RECEIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; MOST]);
}

/// A socket with optional TLS. Reads and writes behave as on the plain socket, with two differences under TLS:
///
/// * A short read does not mean that the input is exhausted. Check [`has_more`](Self::has_more).
/// * Bytes are reported as written only once their TLS records are in the socket, so the caller never has to
///   flush hidden output. Bytes that were not reported as written may already be encrypted, so the next write
///   must begin with those same bytes.
#[derive(Debug)]
pub struct Stream<S> {
    pub socket: S,
    tls: Option<Box<Layer>>,
}

#[derive(Debug)]
struct Layer {
    wire: Box<dyn Wire>,
    /// Encrypted input that has not been decrypted yet, because the last read's buffer was full.
    unread: Vec<u8>,
    /// Whether the last read emptied the socket's receive buffer.
    is_drained: bool,
    /// The number of plaintext bytes that have been encrypted, but not yet reported to the caller as written.
    accepted: usize,
    /// Whether this side has begun to send its part of the handshake.
    has_spoken: bool,
}

/// A socket that records whether anything was offered to it.
struct Watched<'a, S> {
    socket: &'a mut S,
    is_used: &'a mut bool,
}

impl<S: Write> Write for Watched<'_, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        *self.is_used = true;
        self.socket.write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}

impl<S: Read + Write> Stream<S> {
    pub fn plain(socket: S) -> Self {
        Self { socket, tls: None }
    }

    /// Switches the stream to TLS. Call [`handshake`](Self::handshake) next.
    pub fn secure(&mut self, wire: Box<dyn Wire>) {
        self.tls = Some(Box::new(Layer {
            wire,
            unread: Vec::new(),
            is_drained: false,
            accepted: 0,
            has_spoken: false,
        }));
    }

    /// Converts the underlying socket to another type, and keeps the TLS state.
    pub fn map<T>(self, convert: impl FnOnce(S) -> T) -> Stream<T> {
        Stream { socket: convert(self.socket), tls: self.tls }
    }

    pub fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns whether the other side has presented a verified certificate.
    pub fn has_certificate(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wire.has_certificate())
    }

    /// Returns whether the caller should read again after a short read, without waiting for the poll.
    pub fn has_more(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.is_drained || tls.wire.has_ended())
    }

    /// Completes the TLS handshake. If this returns `WouldBlock`, call it again when the socket is ready.
    pub fn handshake(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        loop {
            tls.wire.flush(&mut self.socket)?;
            if !tls.wire.is_handshaking() {
                // Application data may have arrived together with the end of the handshake, so make `has_more`
                // return true.
                tls.is_drained = false;
                return Ok(());
            }
            tls.receive(&mut self.socket, &mut [])?.ok_or(ErrorKind::UnexpectedEof)?;
        }
    }

    /// Like [`handshake`](Self::handshake), but does no work for a caller that has already given up. The socket
    /// must be non-blocking.
    ///
    /// The answer to a `ClientHello` costs a key exchange and a signature. A caller whose input ends before
    /// that answer can never complete the handshake, so this side reads all that has arrived before it does the
    /// work. A later end of the input is different: a whole request may come before it.
    pub fn handshake_unless_abandoned(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| !tls.has_spoken) {
            tls.wire.flush(&mut Watched { socket: &mut self.socket, is_used: &mut tls.has_spoken })?;
            if !tls.has_spoken {
                tls.receive_hello(&mut self.socket)?;
            }
        }
        self.handshake()
    }

    /// Sends `close_notify` if the socket can take it, and returns the underlying socket.
    pub fn finish(mut self) -> S {
        if let Some(tls) = &mut self.tls {
            tls.wire.close();
            let _ = tls.wire.flush(&mut self.socket);
        }
        self.socket
    }
}

impl Layer {
    /// Reads and decrypts into `plain`. A connection that ends without `close_notify` is treated as a normal
    /// end of stream, because RESP and the peer protocol both detect truncated messages themselves.
    fn read(&mut self, socket: &mut (impl Read + Write), plain: &mut [u8]) -> io::Result<usize> {
        self.is_drained = false;
        let unread = mem::take(&mut self.unread);
        let mut filled = self.decrypt(socket, &unread, plain)?;
        while filled == 0 && !plain.is_empty() && !self.wire.has_ended() {
            let Some(n) = self.receive(socket, plain)? else { break };
            filled = n;
        }
        Ok(filled)
    }

    /// Reads from the socket once, and decrypts into `plain`. Returns the number of plaintext bytes, or `None`
    /// at the end of the stream.
    fn receive(&mut self, socket: &mut (impl Read + Write), plain: &mut [u8]) -> io::Result<Option<usize>> {
        RECEIVED.with_borrow_mut(|received| {
            let room = plain.len().clamp(LEAST, MOST);
            match socket.read(&mut received[..room]) {
                Ok(0) => Ok(None),
                Ok(n) => {
                    self.is_drained = n < room;
                    self.decrypt(socket, &received[..n], plain).map(Some)
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => Ok(Some(0)),
                Err(error) => Err(error),
            }
        })
    }

    /// Reads until the socket would block, and passes the bytes to TLS unless the input has ended.
    fn receive_hello(&mut self, socket: &mut (impl Read + Write)) -> io::Result<()> {
        RECEIVED.with_borrow_mut(|received| {
            let mut len = 0;
            while len < received.len() {
                match socket.read(&mut received[len..]) {
                    Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                    Ok(n) => len += n,
                    Err(error) if error.kind() == ErrorKind::WouldBlock && len > 0 => break,
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
            }
            self.decrypt(socket, &received[..len], &mut []).map(drop)
        })
    }

    fn decrypt(
        &mut self,
        socket: &mut impl Write,
        mut received: &[u8],
        plain: &mut [u8],
    ) -> io::Result<usize> {
        // After an error, flush the queued TLS alert, which tells the other side what went wrong.
        let filled = self.wire.read(&mut received, plain).inspect_err(|_| drop(self.wire.flush(socket)))?;
        self.unread = received.to_vec();
        Ok(filled)
    }

    /// Encrypts `plain` and writes it to `socket`. Returns the number of plaintext bytes whose records are
    /// completely in the socket.
    ///
    /// If the socket fills up, bytes that are already encrypted stay counted in `accepted`. The next call,
    /// which must begin with the same bytes, flushes their records and reports them as written without
    /// encrypting them again.
    fn write(&mut self, socket: &mut impl Write, mut plain: &mut [IoSlice<'_>]) -> io::Result<usize> {
        let (total, mut written) = (plain.iter().map(|chunk| chunk.len()).sum::<usize>(), 0);
        loop {
            match self.wire.flush(socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock && written > 0 => return Ok(written),
                flushed => flushed?,
            }
            let sent = self.accepted.min(total - written);
            (self.accepted, written) = (self.accepted - sent, written + sent);
            if written == total {
                return Ok(written);
            }
            IoSlice::advance_slices(&mut plain, sent);
            self.accepted = self.wire.write(plain)?;
            if self.accepted == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
    }
}

impl<S: Read + Write> Read for Stream<S> {
    #[inline]
    fn read(&mut self, plain: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.read(plain),
            Some(tls) => tls.read(&mut self.socket, plain),
        }
    }
}

impl<S: Write> Write for Stream<S> {
    #[inline]
    fn write(&mut self, plain: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.write(plain),
            Some(tls) => tls.write(&mut self.socket, &mut [IoSlice::new(plain)]),
        }
    }

    #[inline]
    fn write_vectored(&mut self, plain: &[IoSlice<'_>]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.write_vectored(plain),
            Some(tls) => tls.write(&mut self.socket, &mut plain.to_vec()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}
