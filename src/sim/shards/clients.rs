//! Simulated clients in Redis Cluster mode. All their keys are in four hash slots, which the operators keep
//! migrating between groups.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;

use super::world::{Address, Shared, TICK, World, address};
use super::{MS, SECOND, STORM};
use crate::redis::resp::Value;
use crate::sim::Clock;
use crate::sim::check::{HistoryOf, KvModel, KvOp, Verdict, linearizable};

/// The hash tags of all client keys. They hash to the slots 8190 to 8193.
pub(super) const TAGS: [&str; 4] = ["27836", "42163", "8209", "3616"];

/// The number of hash fields that are made to expire together. The store needs 30 log entries to remove that
/// many.
const CROWD: usize = 30_000;

/// The time by which a key may expire earlier than its TTL says. Each restart of all nodes of a group can
/// shorten a TTL by 70 ms.
const SLACK: u64 = 300 * MS;

pub(super) fn queue(tag: usize) -> String {
    format!("{{{}}}queue", TAGS[tag])
}

/// The record of what the clients of one hash slot have observed.
#[derive(Default)]
struct Page {
    history: HistoryOf<KvModel>,
    /// `pushed` holds the jobs whose push was acknowledged, `delivered` the jobs that workers received, and
    /// `stored` the jobs found in the two lists at the end of the run.
    pushed: Vec<Bytes>,
    delivered: Vec<Bytes>,
    stored: Vec<Bytes>,
}

pub(super) struct Book(Vec<Rc<RefCell<Page>>>);

impl Book {
    pub(super) fn judge(&self, world: &World) -> Result<(), String> {
        for (tag, page) in self.0.iter().enumerate().filter(|(tag, _)| !world.spoilt.contains(tag)) {
            let Page { history, pushed, delivered, stored } = &*page.borrow();
            let repeats = |all: &[Bytes]| BTreeSet::from_iter(all).len() < all.len();
            if repeats(delivered)
                || repeats(stored)
                || pushed.iter().chain(delivered).any(|it| !stored.contains(it))
            {
                return Err(format!("jobs: {} has lost one, or has delivered one twice", queue(tag)));
            }
            match linearizable(&KvModel::default(), history, 5_000_000) {
                Verdict::Ok { .. } => {}
                other => return Err(format!("linearizability: tag {tag}: {other:?}")),
            }
        }
        Ok(())
    }
}

pub(super) fn start(world: &Shared) -> Book {
    let book = Book(TAGS.map(|_| Rc::default()).into());
    for (tag, role) in (0..TAGS.len()).flat_map(|tag| (0..7).map(move |role| (tag, role))) {
        let client = Client { world: world.clone(), page: book.0[tag].clone(), tag, at: world.node_of(0) };
        world.get().clients += 1;
        world.spawn(client.live(role));
    }
    book
}

/// The outcome of a command that did not succeed: it was certainly not executed, or it may have been executed.
#[derive(PartialEq)]
enum Failure {
    NotDone,
    Unknown,
}

struct Client {
    world: Shared,
    page: Rc<RefCell<Page>>,
    tag: usize,
    at: Address,
}

impl Client {
    async fn live(mut self, role: usize) {
        while !self.world.get().is_ending {
            self.world.sleep(TICK + self.world.below(300 * MS)).await;
            _ = match role {
                0 => self.work().await,
                _ if self.world.now() > STORM => None,
                1 => self.produce().await,
                2 | 3 => self.expire().await,
                4 => self.watch().await,
                _ => {
                    self.use_register(
                        self.world.now() / (4 * SECOND) + self.world.below(2),
                        self.world.below(8),
                    )
                    .await
                }
            };
        }
        if role == 0 {
            self.read_all().await;
        }
        self.world.get().clients -= 1;
    }

    fn key(&self, name: impl std::fmt::Display) -> String {
        format!("{{{}}}{name}", TAGS[self.tag])
    }

    fn fail(&self, what: String) {
        if !self.world.get().spoilt.contains(&self.tag) {
            self.world.fail(what);
        }
    }

    /// Turns a reply into a result, and picks the node for the next attempt after an error: the address in a
    /// redirect, or otherwise a node of a random group.
    fn digest(&mut self, reply: Option<Value>) -> Result<Value, Failure> {
        let error = match reply {
            Some(Value::Error(text)) => String::from_utf8_lossy(&text).into_owned(),
            Some(reply) => return Ok(reply),
            None => "UNDETERMINED".into(),
        };
        let groups: Vec<_> =
            (0..).zip(&self.world.get().sites).filter(|(_, it)| it.table.is_some()).map(|it| it.0).collect();
        let named = error.rsplit(' ').next().and_then(address).inspect(|_| self.world.count("redirects"));
        self.at = named.unwrap_or_else(|| self.world.node_of(self.world.any(&groups).unwrap_or(0)));
        Err(if error.starts_with("UNDETERMINED") { Failure::Unknown } else { Failure::NotDone })
    }

    async fn run(&mut self, line: &str) -> Result<Value, Failure> {
        for _ in 0..4 {
            let (sent_at, reply) = (self.world.now(), self.world.connect(self.at).say(line).await);
            // `TRYAGAIN` is allowed while a migration is stuck, because commands do not wait for a stuck
            // migration. Allow one more second, because a follower learns late that the migration has resumed.
            let was_stuck =
                self.world.get().sites[self.at.0].stuck_at.is_some_and(|at| at + SECOND >= sent_at);
            if matches!(&reply, Some(Value::Error(it)) if it.starts_with(b"TRYAGAIN slot"))
                && !was_stuck
                && self.world.get().has_true_clocks
            {
                self.fail(format!("redirects: {line} has not waited for its slot"));
            }
            match self.digest(reply) {
                Err(Failure::NotDone) => {}
                ended => return ended,
            }
        }
        Err(Failure::NotDone)
    }

    /// Sends a write with `ONCE` in a new session, and retries up to six times until the outcome is known.
    async fn once(&mut self, line: &str) -> Result<Value, Failure> {
        let reply = self.world.connect(self.at).say("SESSION OPEN").await;
        let Ok(Value::Integer(session)) = self.digest(reply) else { return Err(Failure::NotDone) };
        let line = format!("ONCE {session} 1 0 {line}");
        for _ in 0..6 {
            let argv: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            match self
                .world
                .send(self.world.node_of(self.at.0), &argv)
                .await
                .filter(|_| !self.world.one_in(5))
            {
                Some(reply) if matches!(reply.error_code(), None | Some(b"ELSEWHERE")) => {
                    return self.digest(Some(reply));
                }
                _ => self.world.linger().await,
            }
        }
        Err(Failure::Unknown)
    }

    /// Sends a SET, DEL, INCR or GET for the register `number`, and records it for the linearizability check.
    /// Callers switch to new registers over time, so that no key accumulates many operations with an unknown
    /// outcome.
    async fn use_register(&mut self, number: u64, kind: u64) -> Option<()> {
        let (key, now) = (self.key(number), self.world.now());
        let line = match kind {
            0 => format!("SET {key} {now}"),
            1 => format!("DEL {key}"),
            2..5 => format!("INCR {key}"),
            _ => format!("GET {key}"),
        };
        let argv = line.split(' ').map(|it| Bytes::from(it.to_owned())).collect();
        let op = self.page.borrow_mut().history.ask(now, now, KvOp::Command(argv));
        let ended = if matches!(kind, 3 | 4) { self.once(&line).await } else { self.run(&line).await };
        let history = &mut self.page.borrow_mut().history;
        match &ended {
            Ok(reply) => history.replied(op, self.world.now(), reply.clone()),
            Err(Failure::NotDone) => history.not_done(op),
            Err(Failure::Unknown) => self.world.count("registers: unknown outcomes"),
        }
        ended.ok().map(|_| self.world.count("registers: replies"))
    }

    async fn produce(&mut self) -> Option<()> {
        let job = format!("{:060}", self.world.now());
        self.run(&format!("RPUSH {} {job}", queue(self.tag))).await.ok()?;
        self.page.borrow_mut().pushed.push(job.into());
        Some(())
    }

    /// Waits for a job with a BLMOVE that has no timeout. At the end of the run, the client gives up only if
    /// its group serves the slot. At any other group, the server must redirect the client.
    async fn work(&mut self) -> Option<()> {
        let socket = self.world.connect(self.at);
        let mut reply =
            socket.say(&format!("BLMOVE {} {} LEFT RIGHT 0", queue(self.tag), self.key("done"))).await;
        while reply.is_none() && !socket.has_ended() {
            let is_right = {
                let it = self.world.get();
                it.sites[self.at.0].serving().is_some_and(|table| table.serves(it.slots[self.tag]))
            };
            if is_right && self.world.get().is_ending {
                break;
            }
            reply = socket.reply(100 * MS).await;
        }
        let job = self.digest(reply).ok()?;
        self.page.borrow_mut().delivered.extend(job.text().cloned());
        Some(())
    }

    /// Writes a key or a hash field with a TTL or an absolute expiry time, and reads it until a second after it
    /// should expire. Checks that it neither expires early nor reappears.
    async fn expire(&mut self) -> Option<()> {
        // This write follows redirects to the group that holds the slot. The absolute expiry time is then
        // chosen by that group's clock.
        self.run(&format!("HSET {} stays 1", self.key("hash"))).await.ok()?;
        let (is_date, is_field) = (self.world.below(2) == 0, self.world.below(2) == 0);
        let is_crowded =
            is_date && is_field && super::world::is_busy(self.world.get().seed) && self.world.one_in(2);
        let lasts = if is_crowded { 200 } else { 50 + self.world.below(1500) };
        let (key, began) = (self.key(self.world.below(u64::MAX)), self.world.now());
        let ahead =
            self.world.get().sites[self.at.0].cluster.machine(self.at.1).clock.wall_ahead_ms.clamp(0, 6_000);
        let date = Clock::default().read(began).wall + ahead as u64 + lasts;
        let end = if is_date { format!("PXAT {date}") } else { format!("PX {lasts}") };
        let (write, read) = match is_field {
            true => (
                format!("HSETEX {} {end} FIELDS 1 {key} 1", self.key("hash")),
                format!("HGET {} {key}", self.key("hash")),
            ),
            false => (format!("SET {key} {began:0200} {end}"), format!("GET {key}")),
        };
        self.run(&write).await.ok()?;
        // Make many other fields expire just before this field, so that its removal is delayed, and migrate the
        // slot at that moment. The expired field must not reappear at the target.
        if is_crowded {
            let (name, crowd) =
                (self.key("crowd"), String::from_iter((0..CROWD).map(|it| format!(" {it} 1"))));
            self.run(&format!("HSETEX {name} PXAT {} FIELDS {CROWD}{crowd}", date - 1)).await.ok()?;
            self.run(&format!("HSET {name} stays 1")).await.ok()?;
            self.world.count("lifetimes: crowds of fields");
            let time = began + lasts * MS;
            self.world.spawn(super::operators::move_at(self.world.clone(), self.tag, time));
        }
        let (mut was_dead, restores) = (false, self.world.get().tally.of("groups: restored"));
        while self.world.now() < began + lasts * MS + SECOND {
            let is_dead = self.run(&read).await.ok()? == Value::Null;
            let lived = self.world.now() - began;
            if is_dead && !is_date && lived + SLACK < lasts * MS && self.world.get().has_true_clocks {
                self.fail(format!("lifetimes: dead {lived} us after {end} for {key}"));
            }
            // A restore may bring an expired key back, because the restored group continues from the log time
            // of the backup's last entry.
            if was_dead && !is_dead && restores == self.world.get().tally.of("groups: restored") {
                self.fail(format!("lifetimes: alive again {lived} us after {end} for {key}"));
            }
            was_dead |= is_dead;
            let is_near = lived.abs_diff(lasts * MS) < 200 * MS && !was_dead;
            self.world.sleep(if is_near { 0 } else { self.world.below(250 * MS) }).await;
        }
        self.world.count("lifetimes: judged");
        Some(())
    }

    /// Checks WATCH across migrations. Watches a missing key, then creates and deletes the key at whichever
    /// group holds its slot. The following EXEC must fail.
    async fn watch(&mut self) -> Option<()> {
        let (key, socket) = (self.key(self.world.below(u64::MAX)), self.world.connect(self.at));
        self.digest(socket.say(&format!("WATCH {key}")).await).ok()?;
        self.world.sleep(self.world.below(SECOND)).await;
        self.run(&format!("SET {key} 1")).await.ok()?;
        self.run(&format!("DEL {key}")).await.ok()?;
        self.world.sleep(self.world.below(2 * SECOND)).await;
        socket.say("MULTI").await?;
        socket.say(&format!("DEL {key}")).await?;
        if let Value::Array(_) = socket.say("EXEC").await? {
            self.fail(format!("watch: a write of {key} was missed"));
        }
        self.world.count("watches: judged");
        Some(())
    }

    async fn read_all(&mut self) {
        for number in 0..STORM / (4 * SECOND) + 2 {
            while self.use_register(number, u64::MAX).await.is_none() {}
        }
        for list in [queue(self.tag), self.key("done")] {
            let jobs = loop {
                if let Ok(Value::Array(jobs)) = self.run(&format!("LRANGE {list} 0 -1")).await {
                    break jobs;
                }
            };
            let is_spoilt = self.world.get().spoilt.contains(&self.tag);
            jobs.iter().for_each(|_| {
                self.world.count(if is_spoilt {
                    "jobs: in slots that a disaster has hit"
                } else {
                    "jobs: judged"
                })
            });
            self.page.borrow_mut().stored.extend(jobs.iter().filter_map(Value::text).cloned());
        }
    }
}
