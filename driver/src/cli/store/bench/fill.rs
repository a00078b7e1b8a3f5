//! Fills the keys of `bench --command` before the measurement, so that every run starts with collections of the
//! same size. A key that already has the right size is left unchanged.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use quorate::redis::resp::{Value, write};
use quorate::rng::Rng;

use super::Options;
use super::collections::{ELEMENT_PREFIX, Part, Type};
use super::connection::moved_to;
use super::load::{DIGITS, MAX_KEYS, value_of};
use crate::blocking_client::BlockingConnection;
use crate::cli::{Failure, NOT_DONE};
use crate::tools::connector::Connector;

/// The timeout for one batch of commands. It is long because Redis needs seconds to delete a large collection.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The number of keys whose sizes are queried in one pipelined batch.
const KEYS_AT_ONCE: u64 = 1000;

/// The approximate size of one fill command. `BATCH_BYTES` is the approximate size of one pipelined batch.
const COMMAND_BYTES: usize = 16 << 10;
const BATCH_BYTES: usize = 128 << 10;

/// The error codes after which the fill waits for `PAUSE` and starts over. The fill also starts over after
/// `MOVED`, and makes at most `RETRIES` retries in total.
const TRANSIENT: [&str; 4] = ["CLUSTERDOWN", "LOADING", "TRYAGAIN", "UNDETERMINED"];
const RETRIES: usize = 25;
const PAUSE: Duration = Duration::from_millis(200);

/// Fills the keys on each server. If the servers are nodes of one cluster, only the first fill writes anything.
pub(super) fn run(options: &Options) -> Result<(), Failure> {
    if options.commands.is_empty() {
        return Ok(());
    }
    let connector = options.credentials.connector()?;
    for address in &options.addresses {
        with_retries(options, &connector, address).map_err(|error| Failure::Failed {
            code: NOT_DONE,
            text: format!("{address}: the keys cannot be filled: {error}"),
        })?;
    }
    Ok(())
}

fn with_retries(options: &Options, connector: &Connector, address: &str) -> io::Result<()> {
    let (mut address, mut retries) = (address.to_owned(), 0);
    loop {
        let connection = BlockingConnection::connect_with(connector, &address, Instant::now() + TIMEOUT)?;
        let (rng, value) = (Rng::stream(options.seed, 1), value_of(options.value_bytes));
        let mut filler = Filler { options, connection, rng, value, batch: Vec::new(), queued: 0 };
        let Err(error) = options.commands.iter().try_for_each(|command| filler.fill(command.of)) else {
            return Ok(());
        };
        let text = error.to_string();
        match moved_to(format!("-{text}").as_bytes(), &address) {
            _ if retries == RETRIES => return Err(error),
            Some(target) => address = target,
            None if TRANSIENT.iter().any(|code| text.starts_with(code)) => thread::sleep(PAUSE),
            None => return Err(error),
        }
        retries += 1;
    }
}

struct Filler<'a> {
    options: &'a Options,
    connection: BlockingConnection,
    rng: Rng,
    value: Vec<u8>,
    /// The encoded commands that have not been sent yet. `queued` is their number.
    batch: Vec<u8>,
    queued: usize,
}

impl Filler<'_> {
    fn fill(&mut self, of: Type) -> io::Result<()> {
        let Options { keys, elements, .. } = *self.options;
        for first in (0..keys).step_by(KEYS_AT_ONCE as usize) {
            let numbers = first..keys.min(first + KEYS_AT_ONCE);
            let names: Vec<_> = numbers.map(|number| numbered(of.prefix, number)).collect();
            names.iter().for_each(|key| self.queue(&[of.count.as_bytes(), key]));
            for (key, count) in names.iter().zip(self.flush()?) {
                if count == Value::Integer(elements.cast_signed()) {
                    continue;
                }
                if count != Value::Integer(0) {
                    self.queue(&[&b"DEL"[..], &key[..]]);
                }
                self.write(of, key)?;
            }
            self.flush()?;
        }
        Ok(())
    }

    /// Fills the empty key `key` with the configured number of elements.
    fn write(&mut self, of: Type, key: &[u8]) -> io::Result<()> {
        let (name, parts) = of.add;
        let step = (COMMAND_BYTES / (16 + self.value.len())).max(1);
        for first in (0..self.options.elements).step_by(step) {
            let mut argv = vec![name.as_bytes().to_vec(), key.to_vec()];
            for element in first..self.options.elements.min(first + step as u64) {
                argv.extend(parts.iter().map(|part| match part {
                    Part::Element | Part::NewElement => numbered(ELEMENT_PREFIX, element),
                    Part::Score => numbered("", self.rng.below(MAX_KEYS)),
                    Part::Value => self.value.clone(),
                    Part::Word(word) => word.as_bytes().to_vec(),
                }));
            }
            self.queue(&argv);
            if self.batch.len() >= BATCH_BYTES {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn queue(&mut self, argv: &[impl AsRef<[u8]>]) {
        write::request(&mut self.batch, argv);
        self.queued += 1;
    }

    /// Sends the batch and returns its replies. Fails with the server's message if any reply is an error.
    fn flush(&mut self) -> io::Result<Vec<Value>> {
        let until = Instant::now() + TIMEOUT;
        self.connection.send(&self.batch, until)?;
        self.batch.clear();
        let reply = |_| match self.connection.reply(until)? {
            Value::Error(text) => Err(io::Error::other(String::from_utf8_lossy(&text).into_owned())),
            reply => Ok(reply),
        };
        (0..std::mem::take(&mut self.queued)).map(reply).collect()
    }
}

fn numbered(prefix: &str, number: u64) -> Vec<u8> {
    format!("{prefix}{number:0DIGITS$}").into_bytes()
}
