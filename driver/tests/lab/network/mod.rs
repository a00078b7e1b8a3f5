//! The MIT lab's unreliable network for real processes: a proxy (the relay) in the middle of every connection.
//!
//! Each server has one proxy port, called a door, for all its peers. The door's address is the one in
//! `--cluster`, so that all founding members agree on one list. The relay learns which peer has connected from
//! the first frame of the handshake. Each client has its own door to each server. One thread forwards whole
//! messages between the two sockets of each connection, and decides the [`Fate`](fate::Fate) of each message.
//!
//! * `cutter`: splits a byte stream into messages.
//! * `fate`: decides whether a message is delivered, delayed or lost.
//! * `relay`: the thread that accepts connections and forwards messages.

mod cutter;
pub(crate) mod fate;
mod relay;

use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use fate::{Party, Rules};
use mio::Waker;
use relay::Relay;

/// A listening proxy port that forwards connections to one server.
#[derive(Debug)]
pub(crate) struct Door {
    listener: TcpListener,
    /// The party that connects through this port. `None` for a peer port, where each node identifies itself in
    /// its handshake.
    from: Option<Party>,
    to: u64,
    /// The real address of the server.
    server: String,
}

/// Counters of the traffic that has been sent through the proxy.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sent {
    /// The number of messages that expect a reply, which the MIT lab counts as RPCs.
    pub(crate) calls: u64,
    /// The total number of messages.
    pub(crate) messages: u64,
    /// The total size of all messages, in bytes.
    pub(crate) bytes: u64,
}

/// The state shared between the relay thread and the test.
#[derive(Debug)]
struct Shared {
    rules: Mutex<Rules>,
    calls: AtomicU64,
    messages: AtomicU64,
    bytes: AtomicU64,
    ended: AtomicBool,
}

impl Shared {
    fn rules(&self) -> MutexGuard<'_, Rules> {
        self.rules.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A handle to the running proxy network. Dropping the handle stops the relay thread and closes all
/// connections.
#[derive(Debug)]
pub(crate) struct Network {
    shared: Arc<Shared>,
    doors: Sender<Door>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<()>>,
}

impl Network {
    /// Starts a network that is initially reliable. `seed` drives the random delays and losses, which also
    /// depend on the order in which messages arrive.
    pub(crate) fn start(seed: u64) -> Self {
        let shared = Arc::new(Shared {
            rules: Mutex::new(Rules::new(seed)),
            calls: AtomicU64::new(0),
            messages: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            ended: AtomicBool::new(false),
        });
        let (doors, new_doors) = channel();
        let mut relay = Relay::new(Arc::clone(&shared), new_doors).expect("a poll");
        let waker = relay.waker();
        let thread = thread::Builder::new().name("network".into()).spawn(move || relay.run());
        Self { shared, doors, waker, thread: Some(thread.expect("a thread")) }
    }

    /// Opens the proxy port through which all peers reach server `to`, whose real address is `server`. Returns
    /// the port's address.
    pub(crate) fn door_for_peers(&self, to: u64, server: &str) -> String {
        self.open(None, to, server)
    }

    /// Opens a proxy port through which `from` reaches server `to`, whose real address is `server`. Returns the
    /// port's address.
    pub(crate) fn door(&self, from: Party, to: u64, server: &str) -> String {
        self.open(Some(from), to, server)
    }

    fn open(&self, from: Option<Party>, to: u64, server: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        self.doors.send(Door { listener, from, to, server: server.to_owned() }).expect("the network runs");
        self.waker.wake().expect("the network runs");
        address
    }

    /// Turns random delays and losses of messages on or off.
    pub(crate) fn set_unreliable(&self, unreliable: bool) {
        self.shared.rules().set_unreliable(unreliable);
    }

    /// Partitions the servers into two groups. Servers can reach each other only within their group.
    pub(crate) fn partition(&self, one: &[u64], other: &[u64]) {
        let mut rules = self.shared.rules();
        for a in one.iter().chain(other) {
            for b in one.iter().chain(other).filter(|b| a != *b) {
                let dead = one.contains(a) != one.contains(b);
                rules.set_dead(Party::Server(*a), Party::Server(*b), dead);
            }
        }
    }

    /// Cuts the links between client `clerk` and those of `servers` that are not in `reach`, and restores its
    /// other links.
    pub(crate) fn limit(&self, clerk: u64, reach: &[u64], servers: &[u64]) {
        let mut rules = self.shared.rules();
        for server in servers {
            rules.set_dead(Party::Clerk(clerk), Party::Server(*server), !reach.contains(server));
        }
    }

    /// Restores all cut links.
    pub(crate) fn heal(&self) {
        self.shared.rules().heal();
    }

    /// Returns the traffic counters, which include messages that were lost.
    pub(crate) fn sent(&self) -> Sent {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let Shared { calls, messages, bytes, .. } = &*self.shared;
        Sent { calls: read(calls), messages: read(messages), bytes: read(bytes) }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
        let woken = self.waker.wake().is_ok();
        if let Some(thread) = self.thread.take().filter(|_| woken) {
            // Ignore the result: if the thread panicked, it has already printed its message.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::time::{Duration, Instant};

    use crate::support::{PATIENCE, ports};

    const CLERK: Party = Party::Clerk(1);

    /// Starts a mock server that answers every `PING`, and returns its address.
    fn server() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                thread::spawn(move || {
                    let mut request = [0; 6];
                    while stream.read_exact(&mut request).is_ok() && stream.write_all(b"+PONG\r\n").is_ok() {}
                });
            }
        });
        address
    }

    fn connect(address: &str) -> TcpStream {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    }

    /// Sends `PING` and returns whether it was answered. `false` means that the connection has closed.
    fn ping(stream: &mut TcpStream) -> bool {
        let mut reply = [0; 7];
        stream.write_all(b"PING\r\n").is_ok()
            && stream.read_exact(&mut reply).is_ok()
            && &reply == b"+PONG\r\n"
    }

    #[test]
    fn cut_link_closes_client_connections_until_the_network_is_healed() {
        let network = Network::start(1);
        let door = network.door(CLERK, 2, &server());
        let mut stream = connect(&door);
        assert!(ping(&mut stream) && ping(&mut stream));
        network.limit(1, &[], &[2]);
        assert!(!ping(&mut stream));
        assert!(!ping(&mut connect(&door)));
        network.heal();
        assert!(ping(&mut connect(&door)));
        assert_eq!(network.sent().calls, 5);
    }

    #[test]
    fn unreliable_network_delays_requests_and_breaks_client_connections() {
        let network = Network::start(2);
        let door = network.door(CLERK, 2, &server());
        network.set_unreliable(true);
        let (mut stream, mut ended, mut answered) = (connect(&door), 0, 0);
        let began = Instant::now();
        while ended < 5 || answered < 20 {
            if ping(&mut stream) {
                answered += 1;
            } else {
                ended += 1;
                stream = connect(&door);
            }
            assert!(began.elapsed() < PATIENCE);
        }
        assert!(began.elapsed() > Duration::from_millis(20), "nothing was late");
    }

    #[test]
    fn proxy_closes_the_connection_if_the_server_is_down() {
        let network = Network::start(3);
        let nobody = ports::address();
        assert!(!ping(&mut connect(&network.door(CLERK, 2, &nobody))));
    }
}
