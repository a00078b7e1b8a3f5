//! Runs the tests of both drivers on tokio.

#[path = "both.rs"]
#[allow(clippy::duplicate_mod)]
mod both;

use quorate_tokio::{Handle, Tcp, spawn, spawn_on_disk};

fn tcp(port: std::net::TcpListener) -> Tcp {
    port.set_nonblocking(true).unwrap();
    tokio::net::TcpListener::from_std(port).unwrap().into()
}
