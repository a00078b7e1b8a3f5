//! Opens the TCP ports of the server and of both drivers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use quorate_core::internal::address::{host, names_loopback};
use socket2::{Domain, Socket, Type};

use crate::exposure::is_loopback;

/// The listen backlog to request. The operating system may cap it at a lower value.
///
/// The standard library's backlog is only 128, and a client that finds the backlog full retries after a second. After a
/// failover thousands of clients connect at once, so some would wait for many seconds.
pub const BACKLOG: i32 = 4096;

/// Listens at the first of `addresses` that is free. The listener does not block.
///
/// `[::]` means all addresses, so it becomes `0.0.0.0` if the kernel has no IPv6. The same settings then work on every
/// machine.
pub fn open(addresses: impl IntoIterator<Item = SocketAddr>) -> io::Result<TcpListener> {
    let none = Err(io::Error::new(io::ErrorKind::InvalidInput, "the name has no address"));
    addresses.into_iter().fold(none, |found, at| found.or_else(|_| bind_or_fall_back(at, bind)))
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // Without this option, a restart would wait for the old connections to time out. On Windows, it would let another
    // process take the port.
    socket.set_reuse_address(cfg!(unix))?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

fn bind_or_fall_back<T>(address: SocketAddr, bind: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
    bind(address).or_else(|error| {
        if lacks_ipv6(&error) && address.ip().is_unspecified() {
            bind((Ipv4Addr::UNSPECIFIED, address.port()).into())
        } else {
            Err(error)
        }
    })
}

fn lacks_ipv6(error: &io::Error) -> bool {
    #[cfg(unix)]
    const CODE: i32 = libc::EAFNOSUPPORT;
    #[cfg(not(unix))]
    const CODE: i32 = 10047; // WSAEAFNOSUPPORT
    error.raw_os_error() == Some(CODE)
}

/// Returns a warning if the host name in a node's `own` address has led to the loopback address `bound`, although one of the
/// `members` seems to be on another machine. This is common on Debian, which maps a machine's own name to 127.0.1.1. `cure`
/// names the settings.
pub fn hidden_by_name<'a>(
    own: &str,
    bound: SocketAddr,
    mut members: impl Iterator<Item = &'a str>,
    cure: &str,
) -> Option<String> {
    let name = host(own);
    let is_hidden = is_loopback(bound) && !names_loopback(own) && name.parse::<IpAddr>().is_err();
    (is_hidden && members.any(|it| host(it) != name && !names_loopback(it))).then(|| {
        format!(
            "{name} is {} on this machine, where no other can reach it; give {cure}, or correct /etc/hosts",
            bound.ip()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn only_the_ipv6_wildcard_falls_back_to_ipv4_and_only_without_ipv6() {
        let bound = |address: &str, code| {
            let error = || io::Error::from_raw_os_error(code);
            let bind = |at: SocketAddr| if at.is_ipv6() { Err(error()) } else { Ok(at.to_string()) };
            bind_or_fall_back(address.parse().unwrap(), bind).ok()
        };
        assert_eq!(bound("[::]:7101", libc::EAFNOSUPPORT).as_deref(), Some("0.0.0.0:7101"));
        assert_eq!(bound("[::1]:7101", libc::EAFNOSUPPORT), None);
        assert_eq!(bound("[::]:7101", libc::EADDRINUSE), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn listen_backlog_is_larger_than_the_standard_library_default() {
        let allowed = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        let clients = allowed.trim().parse().map_or(0, |allowed: usize| allowed.min(300));
        let listener = open(["127.0.0.1:0".parse().unwrap()]).unwrap();
        let address = listener.local_addr().unwrap();
        // The test never accepts these connections, so any connection beyond the listen backlog would time out.
        let patience = std::time::Duration::from_secs(5);
        let connect = |_| std::net::TcpStream::connect_timeout(&address, patience);
        let waiting: Result<Vec<_>, _> = (0..clients).map(connect).collect();
        assert_eq!(waiting.map(|streams| streams.len()).ok(), Some(clients));
    }

    #[test]
    fn name_that_leads_to_loopback_is_reported_if_a_member_is_elsewhere() {
        let warns = |own, bound: &str, other| {
            hidden_by_name(own, bound.parse().unwrap(), [own, other].into_iter(), "").is_some()
        };
        assert!(warns("db1:1", "127.0.1.1:1", "db2:1"));
        assert!(!warns("db1:1", "10.0.0.1:1", "db2:1"));
        assert!(!warns("db1:1", "127.0.1.1:1", "db1:2"));
        assert!(!warns("db1:1", "127.0.1.1:1", "127.0.0.1:2"));
        assert!(!warns("localhost:1", "127.0.0.1:1", "db2:1"));
    }
}
