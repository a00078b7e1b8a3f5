//! Fills the keys of `--command` before the measurement, so that every run starts from collections
//! of the same size. A key that has this size already stays as it is.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use quorate::codec::resp::{Value, write};
use quorate::rng::Rng;

use super::Options;
use super::collections::{ELEMENT_PREFIX, Part, Type};
use super::connection::moved_to;
use super::load::{DIGITS, MAX_KEYS, value_of};
use crate::blocking_client::BlockingConnection;
use crate::cli::{Failure, NOT_DONE};
use crate::tools::connector::Connector;

/// How long a batch may take. Redis needs seconds to delete a large collection.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Keys that are counted at a time.
const KEYS_AT_ONCE: u64 = 1000;

/// The bytes of one command, and of the commands that are sent together, roughly.
const COMMAND_BYTES: usize = 16 << 10;
const BATCH_BYTES: usize = 128 << 10;

/// The fill starts anew after `MOVED` and after these errors: so often, and after such a pause.
const TRANSIENT: [&str; 4] = ["CLUSTERDOWN", "LOADING", "TRYAGAIN", "UNDETERMINED"];
const RETRIES: usize = 25;
const PAUSE: Duration = Duration::from_millis(200);

/// Fills the keys on each server. Nodes of one cluster find them filled by the first.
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
    /// Commands that are not sent yet, and their number.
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

    /// Adds all elements to an empty key.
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

    /// Sends the batch and returns its replies. An error reply becomes an error with its text.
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
