//! The Unix domain socket on which local clients can connect.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use mio::net::{TcpStream, UnixListener, UnixStream};
use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketType};

/// A listening Unix socket. Dropping it removes the socket file.
#[derive(Debug)]
pub(crate) struct UnixSocket {
    pub(super) listener: UnixListener,
    pub(super) path: PathBuf,
}

impl UnixSocket {
    /// Binds a socket at `path` with the file permissions `mode`. Replaces a stale socket file left by a killed
    /// process, but never any other file.
    pub(crate) fn bind(path: &Path, mode: u32, backlog: i32) -> io::Result<Self> {
        let is_socket = fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket());
        if is_socket
            && UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
        {
            fs::remove_file(path)?;
        }
        let socket = net::socket(AddressFamily::UNIX, SocketType::STREAM, None)?;
        rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
        rustix::io::ioctl_fionbio(&socket, true)?;
        net::bind(&socket, &SocketAddrUnix::new(path)?)?;
        let this = Self { listener: UnixListener::from_std(socket.into()), path: path.into() };
        // Set the permissions before `listen`, so that no client can connect while the file has the default
        // permissions.
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        net::listen(&this.listener, backlog)?;
        Ok(this)
    }

    /// Accepts a connection and wraps it as a `TcpStream`, so that all clients have the same type. This works
    /// because read, write and shutdown are the same system calls for both kinds of socket.
    pub(super) fn accept(&self) -> io::Result<TcpStream> {
        self.listener.accept().map(|(stream, _)| TcpStream::from_std(OwnedFd::from(stream).into()))
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        // Ignore errors: the next `bind` removes a stale socket file.
        let _ = fs::remove_file(&self.path);
    }
}
