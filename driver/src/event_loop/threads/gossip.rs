//! Runs the [`Gossip`] and the [`Mover`] (slot migration) on the leader of a group in a sharded cluster.
//!
//! Their messages are sent over blocking client connections. Each destination (`Line`) has its own thread, so
//! that an unreachable group does not delay the messages to other groups.
//!
//! What a group knows of the others is only a hint for redirects. Groups keep these hints current by gossip. A
//! new leader logs its group's description within 100 ms, and then sends it to all other groups at once. So
//! after a failover the hints settle within two commits, at the cost of one entry in each group, even among 100
//! groups. At rest no log grows, and each leader only asks one other group ten times a second whether it is
//! there. Two groups that get new addresses at the same time learn them from a third.
//!
//! A group's epoch in `CLUSTER INFO` and `CLUSTER NODES` grows with each migration or repair that the group
//! learns of, as it does with each election. valkey-glide notices new slots by that, and scans the group again.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{io, thread};

use quorate::internal::methods::*;
use quorate::kv::{Call, KvStore};
use quorate::redis::resp::Value;
use quorate::replica::{Request, StateMachine};
use quorate::shard::{Gossip, GossipMessage, Group, GroupId, MigrationStep, Mover};
use quorate::time::Micros;

use super::mailbox::{Mailbox, Message};
use crate::event_loop::EventLoop;
use crate::settings::Settings;
use crate::timed::Timed;
use crate::tls::{Side, TlsFiles};
use crate::tools::blocking_client::{BlockingConnection, Connector};
use crate::tools::server_error::ServerError;

/// How often the leader compares its group's current state with the group's entry in the shard table, in
/// microseconds.
const REPORT: Micros = 100_000;

/// How often the leader sends a gossip request to the next of the other groups, in microseconds. The interval
/// is short because a group that has lost its data serves all slots until it receives such a request.
const ROUND: Micros = 100_000;

/// The timeout for connecting to a node of another group.
const PATIENCE: Duration = Duration::from_secs(1);

/// The minimum time between two warnings that another group has missed pub/sub messages, in microseconds.
const QUIET: Micros = 10_000_000;

/// The gossip and migration state of a leader. Exists only while this node leads. Dropping it ends the sender
/// threads.
#[derive(Debug)]
pub(in crate::event_loop) struct Post {
    gossip: Gossip,
    mover: Mover,
    /// The time at which this value was created. Answers carry this time, so that late answers from an earlier
    /// period of leadership can be ignored.
    since: Micros,
    report_at: Micros,
    quiet_until: Micros,
    lines: BTreeMap<Line, Sender<GossipMessage>>,
    /// The time at which `mover` or `gossip` needs its next step.
    pub(in crate::event_loop) due: Option<Micros>,
}

/// The destination of a sender thread: another group for gossip (`News`), or the target of the current slot
/// migration (`Keys`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Line {
    News(GroupId),
    Keys,
}

impl Post {
    fn answered(&mut self, now: Micros, line: Line, answer: Result<Value, String>) {
        if answer.is_err() {
            // Drop the sender thread after a failure. The next message starts a new thread with the current
            // settings.
            self.lines.remove(&line);
        }
        match line {
            Line::News(from) => self.gossip.answered(now, from, answer),
            Line::Keys => self.mover.answered(now, answer),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Answer(Micros, Line, Result<Value, String>);

impl<S: StateMachine> EventLoop<Timed<S>> {
    #[inline(never)]
    pub(in crate::event_loop) fn step_gossip(&mut self) {
        let (now, leads) = (self.now.mono, self.node.leads() && self.process.shard_refusal().is_none());
        let Some(replica) = self.node.replica().filter(|it| leads && Mover::may_run(it)) else {
            return self.post = None;
        };
        self.post.iter_mut().for_each(|it| it.due = None);
        let store = (&replica.state().state as &dyn Any)
            .downcast_ref::<KvStore>()
            .filter(|_| !replica.is_state_lent());
        let Some((store, table)) = store.and_then(|it| Some((it, it.shard_table()?))) else { return };
        let post = self.post.get_or_insert_with(|| Post {
            gossip: Gossip::default().asking_every(ROUND),
            mover: Mover::default(),
            due: None,
            since: now,
            report_at: 0,
            quiet_until: 0,
            lines: BTreeMap::new(),
        });
        let (mut calls, mut letters) = (Vec::new(), Vec::new());
        if now >= post.report_at {
            post.report_at = now + REPORT;
            post.lines.retain(|line, _| !matches!(line, Line::News(id) if !table.groups.contains_key(id)));
            let mut row = Group::led_by(&self.node.status(), replica.catalog(), store);
            self.process.complete_row(&mut row);
            calls.extend(post.gossip.report(now, table, row, post.mover.stall()));
            if now >= post.quiet_until {
                for id in post.gossip.take_overrun() {
                    post.quiet_until = now + QUIET;
                    self.stderr.warn(format_args!(
                        "the subscribers of group {id} have missed messages, because PUBLISH here was 16 MiB ahead of \
                         that group; publish more slowly, or use SPUBLISH"
                    ));
                }
            }
        }
        letters.extend(post.gossip.letters(now, store).into_iter().map(|it| (Line::News(it.to), it)));
        match post.mover.step(now, store) {
            Some(MigrationStep::Call(call)) => calls.push(call),
            Some(MigrationStep::Letter(gossip_message)) => letters.push((Line::Keys, gossip_message)),
            None => {}
        }
        post.due = post.mover.wake_at().into_iter().chain(post.gossip.wake_at()).min();
        for (line, gossip_message) in letters {
            let sender = post.lines.entry(line).or_insert_with(|| {
                let ((sender, letters), name, settings, mailbox) =
                    (channel(), (post.since, line), self.settings.clone(), self.mailbox.clone());
                _ = thread::Builder::new()
                    .name("gossip".into())
                    .spawn(move || carry(letters, name, &settings, &mailbox));
                sender
            });
            if sender.send(gossip_message).is_err() {
                post.answered(now, line, Err("the system refuses a thread".into()));
            }
        }
        for call in calls {
            // Ignore the reply. A later step sees in the shard table whether the command took effect.
            drop(crate::Handle::new(self.calls.inbox(), self.commands).request(match call {
                Call::Write(command) => Request::Write(command),
                Call::Read(query) => Request::Read(query),
            }));
        }
    }

    pub(in crate::event_loop) fn take_answer(&mut self, Answer(since, line, answer): Answer) {
        if let Some(post) = self.post.as_mut().filter(|it| it.since == since) {
            post.answered(self.now.mono, line, answer);
            self.step_gossip();
        }
    }
}

/// Runs a sender thread: sends each gossip message, reusing the connection while the address stays the same,
/// and posts each answer to the event loop.
fn carry(
    letters: Receiver<GossipMessage>,
    (since, line): (Micros, Line),
    settings: &Settings,
    mailbox: &Mailbox,
) {
    let mut open: Option<(String, BlockingConnection)> = None;
    let mut ask = |gossip_message: &GossipMessage| {
        let (_, connection) = match &mut open {
            Some(it) if it.0 == gossip_message.address => it,
            other => {
                other.insert((gossip_message.address.clone(), connect(settings, &gossip_message.address)?))
            }
        };
        match connection
            .ask(&gossip_message.words(), Instant::now() + Duration::from_micros(gossip_message.timeout()))?
        {
            Value::Error(text) => Err(ServerError::new(text).into()),
            reply => io::Result::Ok(reply),
        }
    };
    for gossip_message in letters {
        let answer = ask(&gossip_message).map_err(|error| {
            match ServerError::within(&error).is_some_and(ServerError::is_denial) {
                true => format!("{error} (check --shard-user and --shard-password-file)"),
                false => error.to_string(),
            }
        });
        mailbox.post(Message::Gossip(Answer(since, line, answer)));
    }
}

/// Connects to a node of another group. Reads the certificate and password files for every connection, so that
/// changing them needs no restart.
fn connect(settings: &Settings, address: &str) -> io::Result<BlockingConnection> {
    let (tls, mut connector) = (&settings.tls, Connector::default());
    if tls.requires(Side::Clients) || settings.shard_tls_ca_file.is_some() {
        let ca = [&settings.shard_tls_ca_file, &tls.clients.ca].into_iter().find_map(Clone::clone);
        let ca = ca.ok_or_else(|| {
            io::Error::other("this node cannot verify its certificate: give --shard-tls-ca-file")
        })?;
        connector = Connector::tls(&TlsFiles { ca: Some(ca), ..tls.clients.clone() }, None)?;
    }
    if let Some(file) = &settings.shard_password_file {
        let text = crate::os::text::read(file)
            .map_err(|why| io::Error::other(format!("--shard-password-file: {why}")))?;
        connector = connector.with_login(&settings.shard_user, text.trim_end_matches('\n'));
    }
    BlockingConnection::connect_with(&connector, address, Instant::now() + PATIENCE)
}
