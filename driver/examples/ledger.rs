//! A replicated ledger that can hold millions of payments. Start it with `cargo run --release -p quorate-driver
//! --example ledger -- dev`, then try `redis-cli -p 7101 PAY ann bob 5`.
//!
//! An `App` is cloned whole for each snapshot, which is slow for a large state. This example implements
//! `StateMachine` directly instead: old payments are shared with the snapshot, which another thread writes in
//! chunks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate::app::{Words, pack_read, pack_write};
use quorate::gateway::{Commands, Service};
use quorate::kv::CommandInfo;
use quorate::redis::resp::write;
use quorate::replica::{Context, RestoreError, Restorer, StateMachine, View};

/// The number of payments in one block. A full block never changes, so snapshots can share it.
const BLOCK: usize = 4096;

#[derive(Clone)]
struct Payment {
    from: String,
    to: String,
    coins: u64,
}

/// The replicated state: all payments in order, and the balances derived from them.
#[derive(Default)]
struct Ledger {
    full: Vec<Arc<[Payment]>>,
    last: Vec<Payment>,
    balances: BTreeMap<String, i128>,
    /// A running hash of all payments so far. The node reads the digest after each step, so it is updated with
    /// each payment instead of being recomputed.
    digest: u128,
}

struct Ledgers;

impl Service for Ledgers {
    type Machine = Ledger;

    fn commands() -> &'static Commands {
        const ROWS: &[CommandInfo] =
            &[CommandInfo::write("PAY", 4, pack_write), CommandInfo::read("BALANCE", 2, pack_read)];
        const COMMANDS: Commands = Commands::new(ROWS);
        &COMMANDS
    }
}

impl Ledger {
    fn pay(&mut self, payment: Payment) -> usize {
        *self.balances.entry(payment.from.clone()).or_default() -= i128::from(payment.coins);
        *self.balances.entry(payment.to.clone()).or_default() += i128::from(payment.coins);
        for byte in payment.line().bytes() {
            self.digest = (self.digest ^ u128::from(byte)).wrapping_mul(0x0100_0000_0000_0000_0000_013b);
        }
        self.last.push(payment);
        if self.last.len() == BLOCK {
            self.full.push(std::mem::take(&mut self.last).into());
        }
        self.full.len() * BLOCK + self.last.len()
    }
}

impl Payment {
    /// Parses a payment. Rejects names that contain whitespace, because snapshots store a payment as one line
    /// of space-separated fields.
    fn read(from: &[u8], to: &[u8], coins: &[u8]) -> Option<Self> {
        let name = |word| std::str::from_utf8(word).ok().filter(|name| !name.contains(char::is_whitespace));
        let coins = std::str::from_utf8(coins).ok()?.parse().ok()?;
        Some(Self { from: name(from)?.into(), to: name(to)?.into(), coins })
    }

    fn line(&self) -> String {
        format!("{} {} {}\n", self.from, self.to, self.coins)
    }
}

impl StateMachine for Ledger {
    type View = Pages;
    type Restorer = Reader;

    fn empty(_seed: u128) -> Self {
        Self::default()
    }

    fn apply(&mut self, _: Context, command: &[u8], out: &mut Vec<u8>) {
        let words = Words::unpack(command);
        let word = |at| words.as_ref().and_then(|words| words.get(at)).unwrap_or_default();
        match Payment::read(word(1), word(2), word(3)) {
            Some(payment) => write::integer(out, self.pay(payment) as i64),
            None => write::error(out, "ERR PAY needs two names without spaces, and a number of coins"),
        }
    }

    fn query(&self, _: Context, query: &[u8], out: &mut Vec<u8>) {
        let name = Words::unpack(query).and_then(|words| std::str::from_utf8(words.get(1)?).ok());
        let balance = name.and_then(|name| self.balances.get(name)).copied().unwrap_or_default();
        write::bulk(out, balance.to_string().as_bytes());
    }

    fn view(&self) -> Pages {
        Pages(self.full.iter().cloned().chain([self.last.clone().into()]).collect())
    }

    fn restorer() -> Reader {
        Reader::default()
    }

    fn digest(&self) -> u128 {
        self.digest
    }
}

/// A snapshot view of the ledger, holding the blocks of payments that remain to be written.
struct Pages(VecDeque<Arc<[Payment]>>);

impl View for Pages {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        while out.len() - start < target {
            let Some(block) = self.0.pop_front() else { return out.len() > start };
            block.iter().for_each(|payment| out.extend(payment.line().bytes()));
        }
        true
    }
}

/// Restores a ledger from a snapshot by replaying its payments. An incomplete last line stays in `rest` until
/// the next chunk arrives.
#[derive(Default)]
struct Reader {
    ledger: Ledger,
    rest: Vec<u8>,
}

impl Restorer for Reader {
    type State = Ledger;

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.rest.extend_from_slice(chunk);
        let whole = self.rest.iter().rposition(|&byte| byte == b'\n').map_or(0, |at| at + 1);
        for line in self.rest.drain(..whole).collect::<Vec<_>>().split_inclusive(|&byte| byte == b'\n') {
            let words: Vec<_> = line.trim_ascii_end().split(|&byte| byte == b' ').collect();
            let payment = match words[..] {
                [from, to, coins] => Payment::read(from, to, coins),
                _ => None,
            };
            self.ledger.pay(payment.ok_or(RestoreError::Malformed("a line is no payment"))?);
        }
        Ok(())
    }

    fn finish(self) -> Result<Ledger, RestoreError> {
        if self.rest.is_empty() { Ok(self.ledger) } else { Err(RestoreError::Length) }
    }
}

fn main() -> std::process::ExitCode {
    quorate_driver::main::<Ledgers>()
}

#[cfg(test)]
mod tests {
    use quorate::sim::{check_machine, lines};

    #[test]
    fn ledger_satisfies_the_state_machine_contract() {
        check_machine::<super::Ledger>(lines::<super::Ledgers>(|rng| match rng.below(4) {
            0 => format!("BALANCE {}", rng.below(9)),
            _ => format!("PAY {} {} {}", rng.below(9), rng.below(9), rng.below(100)),
        }));
    }
}
