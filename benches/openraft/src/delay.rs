//! Puts a long round trip between the nodes, by a proxy in front of each node's port.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};

use crate::measure::LOOPBACK;

/// Returns a port for a node, and the address at which the other nodes reach it with the given `round_trip`. Tokio's
/// timers add about a millisecond in each direction.
pub async fn bind(round_trip: Duration) -> io::Result<(TcpListener, SocketAddr)> {
    let port = TcpListener::bind(LOOPBACK).await?;
    let mut address = port.local_addr()?;
    if !round_trip.is_zero() {
        let proxy = TcpListener::bind(LOOPBACK).await?;
        let target = std::mem::replace(&mut address, proxy.local_addr()?);
        tokio::spawn(serve(proxy, target, round_trip / 2));
    }
    Ok((port, address))
}

async fn serve(proxy: TcpListener, target: SocketAddr, delay: Duration) -> io::Result<()> {
    loop {
        let (near, far) = (proxy.accept().await?.0, TcpStream::connect(target).await?);
        near.set_nodelay(true).and(far.set_nodelay(true))?;
        let (near, far) = (near.into_split(), far.into_split());
        carry(near.0, far.1, delay);
        carry(far.0, near.1, delay);
    }
}

fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sender, mut under_way) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = vec![0; 256 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer).await {
            let _ = sender.send((Instant::now() + delay, buffer[..len].to_vec()));
        }
    });
    tokio::spawn(async move {
        while let Some((due, bytes)) = under_way.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        io::Result::Ok(())
    });
}
