//! A replicated lock service whose locks expire. Start it with
//! `cargo run -p quorate-driver --example locks -- dev`, then try `redis-cli -p 7101 LOCK printer ann 30000`.
//!
//! `LOCK` returns a *fencing token*, which is higher than the token of every earlier holder. Send the token
//! with each request to the protected resource, and let the resource reject lower tokens. Otherwise a holder
//! that stalled until its lock expired could still write.

use quorate_driver::{Answer, App, Call, Command, Timer};
use std::collections::BTreeMap;

#[derive(Default, Clone, serde::Serialize, serde::Deserialize)]
struct Locks(BTreeMap<String, Lock>);

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Lock {
    holder: String,
    token: u64,
    /// The time at which the lock expires, in milliseconds of the replicated clock that all nodes share.
    until: u64,
}

impl App for Locks {
    const COMMANDS: &'static [Command<Self>] = &[
        Command::write("LOCK", 4, Self::lock)
            .with_summary("LOCK name holder milliseconds: takes or prolongs it"),
        Command::write("UNLOCK", 3, Self::unlock).with_summary("UNLOCK name token"),
        Command::read("HOLDER", 2, Self::holder).with_summary("HOLDER name"),
    ];
    const TIMER: Option<Timer<Self>> = Some(Timer::new(Self::next_end, Self::end));
}

impl Locks {
    /// Acquires or extends a lock, and returns its fencing token. Returns nil if another holder has the lock. A
    /// client can safely retry after a lost reply, because the current holder gets the same token again.
    fn lock(&mut self, call: &Call<'_>) -> Answer {
        let (name, holder) = (call.text(1)?, call.text(2)?);
        let lasts = u64::try_from(call.int(3)?).map_err(|_| "a lock cannot end before it begins")?;
        let new =
            Lock { holder: holder.into(), token: call.at.index, until: call.now().saturating_add(lasts) };
        let lock = self.0.entry(name.into()).or_insert_with(|| new.clone());
        if lock.holder != holder {
            return Ok(None::<u64>.into());
        }
        lock.until = new.until;
        Ok(lock.token.into())
    }

    fn unlock(&mut self, call: &Call<'_>) -> Answer {
        let (name, token) = (call.text(1)?, call.int(2)?);
        let is_held = self.0.get(name).is_some_and(|lock| u64::try_from(token) == Ok(lock.token));
        if !is_held {
            return Err("NOTHELD the lock has ended, or is another one's".into());
        }
        self.0.remove(name);
        Ok(().into())
    }

    fn holder(&self, call: &Call<'_>) -> Answer {
        Ok(self.0.get(call.text(1)?).map(|lock| lock.holder.as_str()).into())
    }

    fn next_end(&self) -> Option<u64> {
        self.0.values().map(|lock| lock.until).min()
    }

    fn end(&mut self, now: u64) {
        self.0.retain(|_, lock| lock.until > now);
    }
}

fn main() -> std::process::ExitCode {
    quorate_driver::main::<Locks>()
}
