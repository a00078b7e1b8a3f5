//! Clients that send what they should not, or never read. They write the bytes of the protocol's reference themselves.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate_core::codec::frame::{Decoder, Frame};
use quorate_core::internal::methods::*;
use quorate_core::rng::Rng;
use quorate_core::typed::encode_checked;

use crate::Result;
use crate::nodes::{Nodes, Numbers, NumbersCalls, NumbersQuery, TOKEN};

const STALLED: usize = 1_000;
const MIB: usize = 1 << 20;

fn frame(parts: &[&[u8]]) -> Vec<u8> {
    Frame::seal([parts.concat().into()]).0.concat()
}

fn greeting(token: &str) -> Vec<u8> {
    frame(&[b"\0quorate\x01\0\x07\0numbers", &(token.len() as u16).to_le_bytes(), token.as_bytes()])
}

/// Sends `bytes`, and returns the first message other than a welcome.
fn exchange(door: &str, bytes: &[u8]) -> Result<String> {
    let (mut stream, mut decoder) = (TcpStream::connect(door)?, Decoder::new(MIB));
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    stream.write_all(bytes)?;
    loop {
        match decoder.next_frame()? {
            Some(payload) if payload[0] == 0 => {}
            Some(payload) => return Ok(String::from_utf8_lossy(&payload).into()),
            None => match stream.read(decoder.space(1))? {
                0 => return Err("the door has closed without a word".into()),
                len => decoder.advance(len),
            },
        }
    }
}

fn refusals(nodes: &Nodes, at: usize) -> Result<()> {
    let mut rng = Rng::new(1);
    let noise = Vec::from_iter((0..100_000).map(|_| rng.next_u64() as u8));
    let unknown = frame(&[&[3], &[1; 32], b"\xa1\x68hunter22\xa0"]);
    let cases = [
        ([greeting("hunter22"), unknown.clone()].concat(), "does not know this token"),
        ([greeting(TOKEN), unknown].concat(), "unknown variant `hunter22`"),
        ([greeting(TOKEN), vec![0, 0, 0, 2, 0, 0, 0, 0]].concat(), "a request has 33554432 bytes"),
        ([greeting(TOKEN), noise.clone()].concat(), "a request has"),
        (noise, "that was no greeting"),
    ];
    for (bytes, expected) in cases {
        let answer = exchange(nodes.door(at), &bytes)?;
        assert!(answer.contains(expected), "{answer:?}");
    }
    Ok(())
}

fn mib_of(nodes: &Nodes, at: usize, field: &str) -> Result<usize> {
    let status = fs::read_to_string(format!("/proc/{}/status", nodes.processes[at].id()))?;
    let kib = status.split_whitespace().skip_while(|it| *it != field).nth(1).ok_or("no such field")?;
    Ok(kib.parse::<usize>()? >> 10)
}

/// Each stalled client asks for 200 replies of `len` bytes.
fn stall(nodes: &Nodes, at: usize, len: usize) -> Result<()> {
    let client = quorate_mio::connect::<Numbers>(nodes.client([at])?)?;
    let before = (client.append(0)?, mib_of(nodes, at, "VmRSS:")?);
    let read = frame(&[&[4], &[1; 8], &encode_checked(&NumbersQuery::Filler { len })?]);
    let mut streams = Vec::new();
    for _ in 0..STALLED {
        let mut stream = TcpStream::connect(nodes.door(at))?;
        // Small buffers keep the kernel from hiding the replies.
        quorate_handle::internal::streams::SockRef::from(&stream).set_recv_buffer_size(4 << 10)?;
        stream.write_all(&[greeting(TOKEN), read.repeat(200)].concat())?;
        streams.push(stream);
    }
    let (began, mut longest, mut calls) = (Instant::now(), Duration::ZERO, 0);
    while began.elapsed() < Duration::from_secs(8) {
        let call = Instant::now();
        calls += 1;
        assert_eq!(client.append(0)?, before.0 + calls);
        longest = longest.max(call.elapsed());
    }
    let peak = mib_of(nodes, at, "VmHWM:")?;
    println!(
        "node {}, {STALLED} clients that never read replies of {len} bytes: from {} MiB to a peak of {peak}; another client \
         made {calls} writes, the longest in {longest:.0?}",
        at + 1,
        before.1,
    );
    assert!(peak < 400);
    Ok(())
}

pub fn run() -> Result<()> {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: Some(4 * STALLED as u64), maximum })?;
    }
    let nodes = Nodes::start(false)?;
    for at in [0, 2] {
        quorate_mio::connect::<Numbers>(nodes.client([at])?)?.count()?;
        refusals(&nodes, at)?;
    }
    for entry in fs::read_dir(nodes.root.path().join("1"))?.chain(fs::read_dir(nodes.root.path().join("3"))?)
    {
        let bytes = fs::read(entry?.path()).unwrap_or_default();
        assert!(!bytes.windows(8).any(|it| it == b"hunter22"), "a refused request is on disk");
    }
    for (at, len) in [(0, 20_000), (0, MIB), (2, MIB)] {
        stall(&nodes, at, len)?;
    }
    let log = nodes.log()?;
    assert!(log.contains("refused a client") && !log.contains(TOKEN) && !log.contains("hunter22"), "{log}");
    println!("each bad request got its refusal, and none is in a log");
    Ok(())
}
