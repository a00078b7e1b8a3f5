//! The traits through which sockets use TLS without naming rustls.

use std::fmt::Debug;
use std::io::{self, IoSlice, Write};

/// A TLS configuration that creates connections, either as a server or as a client.
pub trait Tls: Debug + Send + Sync {
    /// Creates the TLS state for a new connection. As a client, it requires the server's certificate to be
    /// valid for `host`. As a server, it ignores `host`.
    fn open(&self, host: &str) -> io::Result<Box<dyn Wire>>;
}

/// The TLS state of one connection, which converts between plaintext and TLS records. TLS errors are reported
/// as [refusals](crate::refusals::is_refusal), to distinguish them from network errors.
pub trait Wire: Debug + Send + Sync {
    /// Decrypts bytes from the front of `received` into `plain`, until `received` is empty or `plain` is full.
    /// Returns the number of plaintext bytes produced.
    fn read(&mut self, received: &mut &[u8], plain: &mut [u8]) -> io::Result<usize>;

    /// Encrypts a prefix of `plain`, and queues the records for `flush`. Returns the number of bytes accepted.
    fn write(&mut self, plain: &[IoSlice<'_>]) -> io::Result<usize>;

    /// Writes all queued TLS records to `socket`.
    fn flush(&mut self, socket: &mut dyn Write) -> io::Result<()>;

    /// Queues the `close_notify` alert, which tells the other side that no more data follows.
    fn close(&mut self);

    fn is_handshaking(&self) -> bool;

    /// Returns whether the other side's `close_notify` alert has been received.
    fn has_ended(&self) -> bool;

    /// Returns whether the other side has presented a certificate, which the handshake has verified.
    fn has_certificate(&self) -> bool;
}
