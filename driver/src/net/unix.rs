//! A Unix socket for clients.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use mio::net::{TcpStream, UnixListener, UnixStream};
use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketType};

/// Its file is removed when it is dropped.
#[derive(Debug)]
pub(crate) struct UnixSocket {
    pub(super) listener: UnixListener,
    pub(super) path: PathBuf,
}

impl UnixSocket {
    /// Replaces a socket that a killed process has left, and no other file.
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
        // Nobody can connect before it listens.
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        net::listen(&this.listener, backlog)?;
        Ok(this)
    }

    /// Reads, writes and shutdowns are the same calls for both kinds of sockets, so all clients have one type.
    pub(super) fn accept(&self) -> io::Result<TcpStream> {
        self.listener.accept().map(|(stream, _)| TcpStream::from_std(OwnedFd::from(stream).into()))
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        // The next start removes it otherwise.
        let _ = fs::remove_file(&self.path);
    }
}
