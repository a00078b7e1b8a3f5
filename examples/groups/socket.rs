//! A non-blocking socket with its input and output buffers.

use std::io::{self, ErrorKind, Read, Write};

use bytes::{Buf, BytesMut};
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};

/// The limit of each buffer, in bytes. A connection that exceeds it is closed.
const MAX_BUFFER: usize = 32 << 20;

pub struct Socket {
    stream: TcpStream,
    pub input: BytesMut,
    pub output: BytesMut,
}

impl Socket {
    /// Registers `stream`, which may still be connecting.
    pub fn new(mut stream: TcpStream, registry: &Registry, token: Token) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self { stream, input: BytesMut::new(), output: BytesMut::new() })
    }

    /// Reads all bytes that have arrived. Returns an error if the connection has ended.
    pub fn fill(&mut self) -> io::Result<()> {
        let mut chunk = [0; 16 << 10];
        while self.input.len() <= MAX_BUFFER {
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(len) => self.input.extend_from_slice(&chunk[..len]),
                Err(error) if must_wait(&error) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Err(ErrorKind::OutOfMemory.into())
    }

    /// Writes as much as the socket takes. Returns an error if the connection has ended, or its reader is too slow.
    pub fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(len) => self.output.advance(len),
                Err(error) if must_wait(&error) && self.output.len() <= MAX_BUFFER => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn must_wait(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected)
}
