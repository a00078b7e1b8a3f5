//! The MIT lab's generic key-value test, which most tests of parts 3A and 3B run with different parameters.
//! Clients issue random operations while the network is partitioned or the servers crash.

use std::collections::BTreeSet;

use super::servers::{ET, MS};
use super::service::{Call, Ended, PATIENCE, Service};
use super::{LabReport, LabTest};
use crate::raft::NodeId;
use crate::redis::resp::Value;
use crate::rng::Rng;
use crate::sim::cluster::{Checked, ClerkId};
use crate::time::Micros;

/// A client of the generic test, with the value that it expects its own key to hold.
#[derive(Debug)]
struct Client {
    number: u64,
    clerk: ClerkId,
    rng: Rng,
    /// The number of keys that all clients share, or `None` if each client uses only its own key.
    shared_keys: Option<u64>,
    /// The number of values that this client has written so far. It makes each written value unique.
    chunks: u64,
    /// The value that this client's own key is expected to hold.
    value: String,
    /// The client's pending call, or `None` once the client has stopped.
    waits_for: Option<Call>,
}

impl Client {
    fn new(test: &LabTest, service: &mut Service, number: u64) -> Self {
        Self {
            number,
            clerk: service.clerk(),
            rng: Rng::new(service.rng.next_u64()),
            shared_keys: test.random_keys.then_some(test.clients),
            chunks: 0,
            value: String::new(),
            waits_for: None,
        }
    }

    /// Returns the key that belongs to this client.
    fn key(&self) -> String {
        format!("{}", self.number)
    }

    fn begin(&mut self, service: &mut Service) {
        let call = match self.shared_keys {
            Some(_) => self.next_call(),
            None => Call::Put(self.key(), String::new()),
        };
        self.ask(service, call);
    }

    fn ask(&mut self, service: &mut Service, call: Call) {
        service.begin(self.clerk, &call, self.shared_keys.is_some());
        self.waits_for = Some(call);
    }

    fn next_call(&mut self) -> Call {
        let key = match self.shared_keys {
            Some(keys) => format!("{}", self.rng.below(keys)),
            None => self.key(),
        };
        if self.rng.chance(500, 1000) {
            let chunk = format!("x {} {} y", self.number, self.chunks);
            self.chunks += 1;
            Call::Append(key, chunk)
        } else if self.shared_keys.is_some() && self.rng.chance(100, 1000) {
            let value = format!("x {} {} y", self.number, self.chunks);
            self.chunks += 1;
            Call::Put(key, value)
        } else {
            Call::Get(key)
        }
    }

    /// Checks the reply to the client's pending call, and starts the next call unless `is_stopping` is set.
    ///
    /// A key that belongs to a single client sees one call at a time, so comparing each reply with the expected
    /// value is a complete linearizability check.
    fn take(&mut self, service: &mut Service, ended: &Ended, is_stopping: bool) -> Checked<()> {
        let Some(call) = self.waits_for.take() else { return Ok(()) };
        if self.shared_keys.is_none() {
            let is_right = match &call {
                Call::Put(_, value) => {
                    self.value = value.clone();
                    true
                }
                Call::Append(_, chunk) => {
                    self.value += chunk;
                    ended.reply == Value::Integer(self.value.len() as i64)
                }
                Call::Get(_) => ended.is(&self.value),
            };
            service.require(is_right, || {
                format!(
                    "client {}: {call:?} was answered by {:?} instead of {:?}",
                    self.number, ended, self.value
                )
            })?;
        }
        if !is_stopping {
            let call = self.next_call();
            self.ask(service, call);
        }
        Ok(())
    }
}

/// Runs the clients until the time `until`. If `is_stopping` is set, they only finish their pending calls, and
/// the function returns as soon as all have done so.
fn work(service: &mut Service, clients: &mut [Client], until: Micros, is_stopping: bool) -> Checked<()> {
    while service.sim.now() < until {
        if is_stopping && clients.iter().all(|client| client.waits_for.is_none()) {
            return Ok(());
        }
        for ended in service.next_ended(until - service.sim.now())? {
            if let Some(client) = clients.iter_mut().find(|client| client.clerk == ended.clerk) {
                client.take(service, &ended, is_stopping)?;
            }
        }
    }
    Ok(())
}

/// Runs the clients for five seconds while the servers are randomly repartitioned about once a second, and then
/// heals the network.
fn work_in_partitions(service: &mut Service, clients: &mut [Client]) -> Checked<()> {
    let start = service.sim.now() + 1_000 * MS;
    work(service, clients, start, false)?;
    let end = start + 5_000 * MS;
    while service.sim.now() < end {
        let side: BTreeSet<NodeId> =
            service.sim.nodes().into_iter().filter(|_| service.rng.chance(1, 2)).collect();
        service.partition(&side);
        let next = service.sim.now() + (1_000 + service.rng.below(200)) * MS;
        work(service, clients, next.min(end), false)?;
        work_for_the_rest(service, clients, next)?;
    }
    service.sim.network.heal();
    let healed = service.sim.now() + ET;
    work_for_the_rest(service, clients, healed)
}

/// Lets the clients finish their pending calls, and advances time to `until` even if they finish earlier.
fn work_for_the_rest(service: &mut Service, clients: &mut [Client], until: Micros) -> Checked<()> {
    work(service, clients, until, true)?;
    let now = service.sim.now();
    if now < until { service.sleep(until - now) } else { Ok(()) }
}

/// Runs the lab's generic key-value test. The fields of `test` select the number of clients and the faults.
pub(super) fn generic(test: &LabTest, seed: u64) -> Checked<LabReport> {
    let mut service = Service::new(test, seed)?;
    let clerk = service.clerk();
    for _ in 0..3 {
        let mut clients: Vec<Client> =
            (0..test.clients).map(|number| Client::new(test, &mut service, number)).collect();
        clients.iter_mut().for_each(|client| client.begin(&mut service));
        if test.partitions {
            work_in_partitions(&mut service, &mut clients)?;
        } else {
            let end = service.sim.now() + 5_000 * MS;
            work(&mut service, &mut clients, end, false)?;
        }
        if test.crash {
            service.shut_down_all();
            let then = service.sim.now() + ET;
            work_for_the_rest(&mut service, &mut clients, then)?;
            service.sim.start_all()?;
        }
        let end = service.sim.now() + PATIENCE;
        work(&mut service, &mut clients, end, true)?;
        for client in &clients {
            let done = client.waits_for.is_none();
            service.require(done, || format!("client {} does not come to an end", client.number))?;
            let ended = service.call_beside(clerk, &Call::Get(client.key()), test.random_keys)?;
            // The client's key must hold exactly the values that it appended, each once and in order.
            service.require(test.random_keys || ended.is(&client.value), || {
                format!("client {}'s key holds {ended:?} instead of {:?}", client.number, client.value)
            })?;
        }
        service.check_sizes()?;
    }
    service.check_history()?;
    Ok(service.report())
}
