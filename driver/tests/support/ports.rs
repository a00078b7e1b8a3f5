//! Hands out local ports that no other test uses, in this process or in any other.
//!
//! A node must be told its ports, and must get the same ports after a restart, so it cannot bind port 0.
//! Instead, a test process reserves whole blocks of TCP ports. The reservation is a UDP socket on the block's
//! first port: only one process can bind it, and the kernel releases it when that process ends. A process never
//! hands out a port twice, so a client that outlives its cluster cannot reach another test's nodes.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::net::{AddressFamily, SocketType, bind, socket, sockopt};

/// The first ports of all blocks lie in this range. It is above the ports of `quorate demo`, and below those
/// that the system uses for outgoing connections and for port 0.
const BLOCKS: Range<u16> = 18_000..32_400;

/// The number of ports in a block. `quorate dev` uses ports up to about 300 above its base port.
const BLOCK: u16 = 320;

/// The port at which `quorate demo` begins its search for free ports.
const DEMO: u16 = 17_101;

/// The ports of the current block that have not been handed out yet.
static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);

/// Returns a local address on which nothing listens, and which belongs to the caller until the process ends.
pub(crate) fn address() -> String {
    format!("127.0.0.1:{}", port())
}

/// Like [`address`], but returns only the port.
pub(crate) fn port() -> u16 {
    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    if unused.is_empty() {
        *unused = block();
    }
    unused.next().unwrap()
}

/// Reserves a whole block of free ports until the process ends.
pub(crate) fn block() -> Range<u16> {
    let reserve = |first| {
        let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?;
        let ports = first..first + BLOCK;
        ports.clone().all(is_free).then(|| {
            std::mem::forget(reservation);
            ports
        })
    };
    BLOCKS.step_by(BLOCK.into()).find_map(reserve).expect("a block of free ports")
}

/// Waits until no other test runs `quorate demo`, and keeps others waiting until the result is dropped. The
/// demo chooses its own ports, and two demos that start together would choose the same ones.
pub(crate) fn reserve_for_demo() -> UdpSocket {
    loop {
        match UdpSocket::bind((Ipv4Addr::LOCALHOST, DEMO)) {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
                std::thread::sleep(Duration::from_millis(50));
            }
            other => return other.unwrap(),
        }
    }
}

/// Returns whether a node could listen on `port`. The probe does not listen itself: a child process may briefly
/// hold a copy of the socket, and a listening copy would keep the node from binding the port.
fn is_free(port: u16) -> bool {
    let probe = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    rustix::io::fcntl_setfd(&probe, rustix::io::FdFlags::CLOEXEC).unwrap();
    sockopt::set_socket_reuseaddr(&probe, true).unwrap();
    bind(&probe, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)).is_ok()
}
