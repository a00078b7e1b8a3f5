//! A complete runtime: `own_runtime ID ADDRESS…` runs one node, and appends each line of its input to a replicated value.

use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{env, io, process, thread};

use quorate::runtime::{Config, Host, start};
use quorate::{Kv, KvCalls};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let id: u64 = env::args().nth(1).ok_or("usage: own_runtime ID ADDRESS…")?.parse()?;
    let peers: Vec<String> = env::args().skip(2).collect();
    let (_, address) = (1..).zip(&peers).find(|peer| peer.0 == id).ok_or("no such node")?;
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;

    let config = Config::cluster("notes", id, (1..).zip(&peers));
    let (host, node) = start::<Kv, _>(config, format!("data/{id}"), listener.local_addr()?)?;
    thread::spawn(|| run(host, listener));
    let handle = node.clone();
    ctrlc::set_handler(move || process::exit(handle.shutdown().is_err().into()))?;

    for line in io::stdin().lines() {
        match node.append("notes", line?) {
            Ok(length) => println!("the notes have {} bytes", length?),
            Err(error) => println!("{error}"),
        }
    }
    Ok(node.shutdown()?)
}

/// Runs a node or a door until it ends.
fn run(mut host: Host<TcpStream>, listener: TcpListener) {
    let (dialled, connections) = channel();
    // 1. Step the host, and open the streams that it asks for.
    while let Some(dials) = host.step() {
        for dial in dials {
            let dialled = dialled.clone();
            thread::spawn(move || {
                let stream = TcpStream::connect(dial.address()).and_then(prepare);
                dialled.send((dial, stream))
            });
        }

        // 2. Wait. These sockets cannot wake the host, so this loop polls in place of `host.wait()`.
        thread::sleep(host.timeout().min(Duration::from_millis(1)));

        // 3. Pass the new streams on.
        for (dial, stream) in connections.try_iter() {
            host.connected(dial, stream);
        }
        if let Ok(stream) = listener.accept().and_then(|(stream, _)| prepare(stream)) {
            host.accept(stream);
        }
    }
}

fn prepare(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
