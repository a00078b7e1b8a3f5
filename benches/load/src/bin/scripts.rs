//! Generates the workloads of `benches/scripts.py` against any RESP server on loopback. Prints the throughput,
//! and the median and 99th percentile of the latency in microseconds.
//!
//! ```text
//! scripts limit SECONDS CONNECTIONS WAIT PORT           a rate limiter on one key; with WAIT 1, each call waits for a replica
//! scripts publish SECONDS SUBSCRIBERS BATCH PORT …      publishes BATCH messages at the first port whenever the last have arrived
//! ```

use std::error::Error;
use std::io::{ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use quorate::codec::resp::{reply_length, write};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const LIMITER: &str = "redis.call('set', KEYS[1], 0, 'EX', ARGV[2], 'NX')
local used = redis.call('incrby', KEYS[1], ARGV[1])
return {used, redis.call('pttl', KEYS[1])}";

fn request(words: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    write::request(&mut bytes, words);
    bytes
}

struct Clients {
    poll: Poll,
    events: Events,
    all: Vec<(TcpStream, Vec<u8>)>,
    chunk: Vec<u8>,
}

impl Clients {
    /// Opens a connection to `port`, sends the command `first`, and waits for its reply.
    fn connect(&mut self, port: usize, first: &[&str]) -> Result<()> {
        let mut socket = std::net::TcpStream::connect(("127.0.0.1", u16::try_from(port)?))?;
        socket.set_nodelay(true)?;
        socket.write_all(&request(first))?;
        socket.set_nonblocking(true)?;
        let mut socket = TcpStream::from_std(socket);
        self.poll.registry().register(&mut socket, Token(self.all.len()), Interest::READABLE)?;
        self.all.push((socket, Vec::new()));
        while self.receive()?.iter().all(|(_, replies)| *replies == 0) {}
        Ok(())
    }

    /// Waits for input, and returns the index and the number of complete replies of each readable connection.
    fn receive(&mut self) -> Result<Vec<(usize, usize)>> {
        self.poll.poll(&mut self.events, Some(Duration::from_secs(10)))?;
        let mut got = Vec::new();
        for Token(at) in self.events.iter().map(mio::event::Event::token) {
            let ((socket, input), mut taken, mut replies) = (&mut self.all[at], 0, 0);
            match socket.read(&mut self.chunk) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => input.extend_from_slice(&self.chunk[..read?]),
            }
            while let Some(len) = reply_length(&input[taken..])? {
                if input[taken] == b'-' {
                    return Err(String::from_utf8_lossy(&input[taken..]).into());
                }
                (taken, replies) = (taken + len, replies + 1);
            }
            input.drain(..taken);
            got.push((at, replies));
        }
        if got.is_empty() { Err("the server does not answer".into()) } else { Ok(got) }
    }

    fn limit(&mut self, end: Instant, waits: usize) -> Result<Vec<Duration>> {
        let mut bytes = request(&[
            "EVALSHA",
            &quorate::script::sha1hex(LIMITER.as_bytes()),
            "1",
            "limit:user",
            "1",
            "60",
        ]);
        bytes.extend(request(&["WAIT", "1", "0"]).repeat(waits));
        let (mut pending, mut times) = (vec![(Instant::now(), 1 + waits); self.all.len()], Vec::new());
        self.all.iter_mut().try_for_each(|(socket, _)| socket.write_all(&bytes))?;
        while Instant::now() < end {
            for (at, replies) in self.receive()? {
                pending[at].1 -= replies;
                if pending[at].1 == 0 {
                    times.push(std::mem::replace(&mut pending[at], (Instant::now(), 1 + waits)).0.elapsed());
                    self.all[at].0.write_all(&bytes)?;
                }
            }
        }
        Ok(times)
    }

    /// Publishes batches of `batch` messages until `end`. Returns the latency of each message, measured until
    /// the last subscriber has received its batch.
    fn publish(&mut self, end: Instant, batch: usize) -> Result<Vec<Duration>> {
        let (bytes, mut times) = (request(&["PUBLISH", "news", &"m".repeat(100)]).repeat(batch), Vec::new());
        while Instant::now() < end {
            let (sent, mut missing) = (Instant::now(), batch * self.all.len());
            self.all[0].0.write_all(&bytes)?;
            while missing > 0 {
                missing -= self.receive()?.iter().map(|(_, replies)| replies).sum::<usize>();
            }
            times.extend(std::iter::repeat_n(sent.elapsed(), batch));
        }
        Ok(times)
    }
}

fn main() -> Result<()> {
    let publishes = std::env::args().nth(1).is_some_and(|mode| mode == "publish");
    let numbers = std::env::args().skip(2).map(|word| Ok(word.parse()?)).collect::<Result<Vec<usize>>>()?;
    let Some((&[seconds, count, option], ports @ [first, ..])) = numbers.split_first_chunk() else {
        return Err("usage: scripts limit|publish SECONDS CONNECTIONS WAIT|BATCH PORT …".into());
    };
    let mut clients = Clients {
        poll: Poll::new()?,
        events: Events::with_capacity(1024),
        all: Vec::new(),
        chunk: vec![0; 1 << 20],
    };
    clients.connect(*first, &["SCRIPT", "LOAD", LIMITER])?;
    for port in ports.iter().cycle().take(count - usize::from(!publishes)) {
        clients.connect(*port, if publishes { &["SUBSCRIBE", "news"] } else { &["PING"] })?;
    }
    let begun = Instant::now();
    let end = begun + Duration::from_secs(seconds as u64);
    let mut times = if publishes { clients.publish(end, option)? } else { clients.limit(end, option)? };
    let rate = times.len() as f64 / begun.elapsed().as_secs_f64();
    times.sort_unstable();
    println!(
        "{rate:.0} {} {}",
        times[times.len() / 2].as_micros(),
        times[times.len() * 99 / 100].as_micros()
    );
    Ok(())
}
