//! How clients and tools connect to a node: in plain text, or with TLS.

use std::io::{self, ErrorKind};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use crate::address;
use crate::flags::Usage;
use crate::tls::{self, Files, Side, Stream, Tls, TlsFiles};

/// Opens connections to client ports. The default speaks plain text.
#[derive(Debug, Clone, Default)]
pub struct Connector {
    pub(crate) tls: Option<Arc<dyn Tls>>,
    pub(crate) server_name: Option<String>,
}

impl Connector {
    /// Speaks TLS, and never falls back to plain text. A server's certificate must be signed by a CA of
    /// `files`, and be valid for `server_name`, or without one for the host that is dialled.
    ///
    /// # Errors
    ///
    /// No CA is given, a file cannot be used, or the crate was built without the feature `tls`.
    pub fn tls(files: &TlsFiles, server_name: Option<&str>) -> io::Result<Self> {
        let tls = Files::read(files, Side::Clients).and_then(|files| tls::dialler(&files));
        let tls = tls.map_err(|Usage(text)| io::Error::new(ErrorKind::InvalidInput, text))?;
        Ok(Self { tls: Some(tls), server_name: server_name.map(Into::into) })
    }

    /// Connects to the first address of `host:port` that answers. `patience` gives the time for each step.
    pub(crate) fn connect(
        &self,
        address: &str,
        patience: impl Fn() -> io::Result<Duration>,
    ) -> io::Result<Stream<TcpStream>> {
        let mut last = io::Error::from(ErrorKind::AddrNotAvailable);
        for resolved in address.to_socket_addrs()? {
            match TcpStream::connect_timeout(&resolved, patience()?) {
                Ok(socket) => return self.open(socket, address::host(address), patience()?),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn open(&self, socket: TcpStream, host: &str, patience: Duration) -> io::Result<Stream<TcpStream>> {
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(patience))?;
        socket.set_write_timeout(Some(patience))?;
        let mut stream = Stream::plain(socket);
        if let Some(tls) = &self.tls {
            stream.secure(tls.open(self.server_name.as_deref().unwrap_or(host))?);
        }
        stream.handshake().map_err(|error| match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::UnexpectedEof => {
                tls::refusal("it did not complete the handshake; does it use TLS?")
            }
            _ => error,
        })?;
        Ok(stream)
    }
}
