//! Opens connections from clients and tools to a node, with optional TLS and login.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use crate::address;
use crate::flags::Usage;
use crate::tls::{self, Files, Side, Stream, Tls, TlsFiles};
use crate::tools::server_error::ServerError;

/// Opens connections to the client ports of nodes. The default uses plaintext and does not log in.
#[derive(Debug, Clone, Default)]
pub struct Connector {
    pub(crate) tls: Option<Arc<dyn Tls>>,
    pub(crate) server_name: Option<String>,
    pub(crate) login: Option<Login>,
}

/// An encoded `AUTH` command, including the password.
#[derive(Clone)]
pub(crate) struct Login(Vec<u8>);

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Login(..)")
    }
}

impl Login {
    /// Sends the `AUTH` command and reads the reply. If the server rejects the login, the error has the kind
    /// `Other` and contains the server's message.
    fn send(&self, stream: &mut Stream<TcpStream>) -> io::Result<()> {
        stream.write_all(&self.0)?;
        // A temporary `BufReader` loses no input here, because the server sends nothing after this reply until
        // the next command.
        let mut line = String::new();
        BufReader::new(stream.take(1024)).read_line(&mut line)?;
        match line.trim_end() {
            "+OK" => Ok(()),
            other => Err(other
                .strip_prefix('-')
                .map_or(ErrorKind::UnexpectedEof.into(), |text| ServerError::new(text).into())),
        }
    }
}

impl Connector {
    /// Creates a connector that uses TLS and never falls back to plaintext. The server's certificate must be
    /// signed by a CA in `files`. It must be valid for `server_name`, or for the dialled host if `server_name`
    /// is `None`.
    ///
    /// # Errors
    ///
    /// Fails if no CA is given, if a file cannot be used, or if the crate was built without the feature `tls`.
    pub fn tls(files: &TlsFiles, server_name: Option<&str>) -> io::Result<Self> {
        let tls = Files::read(files, Side::Clients).and_then(|files| tls::dialler(&files));
        let tls = tls.map_err(|Usage(text)| io::Error::new(ErrorKind::InvalidInput, text))?;
        Ok(Self { tls: Some(tls), server_name: server_name.map(Into::into), login: None })
    }

    /// Makes each new connection log in with `AUTH`. For a password set with `requirepass`, the user is
    /// `default`.
    pub fn with_login(self, user: &str, password: impl AsRef<[u8]>) -> Self {
        let mut command = Vec::new();
        quorate::redis::resp::write::request(
            &mut command,
            &[&b"AUTH"[..], user.as_bytes(), password.as_ref()],
        );
        Self { login: Some(Login(command)), ..self }
    }

    /// Connects to `address` (`host:port`), trying each of its resolved addresses until one accepts. `timeout`
    /// is called to get the time limit for each stage.
    pub(crate) fn connect(
        &self,
        address: &str,
        timeout: impl Fn() -> io::Result<Duration>,
    ) -> io::Result<Stream<TcpStream>> {
        let mut last = io::Error::from(ErrorKind::AddrNotAvailable);
        for resolved in address.to_socket_addrs()? {
            match TcpStream::connect_timeout(&resolved, timeout()?) {
                Ok(socket) => return self.open(socket, address::host(address), timeout()?),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn open(&self, socket: TcpStream, host: &str, timeout: Duration) -> io::Result<Stream<TcpStream>> {
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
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
        self.login.iter().try_for_each(|login| login.send(&mut stream))?;
        Ok(stream)
    }
}
