//! Performs driver requests: commands such as `CONFIG SET`, `CLIENT KILL` or `SNAPSHOT READ`, which a
//! connection cannot execute without the driver's help. Also handles the messages from helper threads, and
//! applies changes to the settings and the ACL users.

use std::any::Any;
use std::cell::LazyCell;
use std::{io, thread};

use quorate::gateway::{Context, DriverRequest};
use quorate::internal::methods::*;
use quorate::kv::KvStore;
use quorate::node::{Event, Founded, RequestId};
use quorate::redis::resp::write;
use quorate::replica::{Outcome, StateMachine};

use super::EventLoop;
use super::threads::mailbox::{Answer, Mailbox, Message, Taken};
use crate::acl_file::AclFile;
use crate::flags::Usage;
use crate::os::process;
use crate::settings::Settings;
use crate::timed::Timed;

const OK: &[u8] = b"+OK\r\n";

fn refused(error: io::Error) -> String {
    format!("ERR the server's system refused a thread or random numbers: {error}")
}

/// A `SNAPSHOT OPEN` that waits for the state. The client gets an error if the node drops this value.
struct AwaitedBackup {
    request: RequestId,
    mailbox: Option<Mailbox>,
}

impl AwaitedBackup {
    fn post(mut self, taken: Taken) {
        if let Some(mailbox) = self.mailbox.take() {
            mailbox.post(Message::Backup(self.request, Box::new(taken)));
        }
    }
}

impl Drop for AwaitedBackup {
    fn drop(&mut self) {
        if let Some(mailbox) = &self.mailbox {
            let refusal = "TRYAGAIN this node has no data yet";
            mailbox.post(Message::Reply(self.request, Err(refusal.into())));
        }
    }
}

impl<S: StateMachine> EventLoop<Timed<S>> {
    /// Performs the queued driver requests. If a reply lets a connection issue another driver request, that
    /// request waits for the next turn of the loop.
    #[cold]
    pub(super) fn perform_orders(&mut self) {
        let is_lent = self.node.replica().is_some_and(|it| it.is_state_lent());
        for (id, order) in
            std::mem::take(&mut self.awaiting_state).into_iter().chain(self.clients.take_orders())
        {
            if is_lent && matches!(order, DriverRequest::OpenBackup | DriverRequest::OpenDump { .. }) {
                self.awaiting_state.extend(self.clients.has(id.connection).then_some((id, order)));
            } else if let Some(answer) = self.perform_order(id, order).transpose() {
                self.answer(id, answer);
            }
        }
    }

    /// Performs one driver request, and returns its reply or the text of its error. Returns `Ok(None)` if the
    /// reply is sent separately, usually by a helper thread.
    fn perform_order(&mut self, request: RequestId, order: DriverRequest) -> Result<Option<Vec<u8>>, String> {
        Ok(Some(match order {
            DriverRequest::Kill(victims) => {
                let context = Context { node: &LazyCell::new(|| self.node.status()), process: &self.process };
                victims.reply(self.clients.kill(self.now, &victims, &context, &mut self.events))
            }
            DriverRequest::Unblock { connection, is_error } => {
                let context = Context { node: &LazyCell::new(|| self.node.status()), process: &self.process };
                let was_waiting =
                    self.clients.unblock(self.now, connection, is_error, &context, &mut self.events);
                format!(":{}\r\n", u8::from(was_waiting)).into()
            }
            DriverRequest::RandomDigits(count) => {
                let blocks = (0..count.div_ceil(32)).map(|_| Ok(format!("{:032x}", process::random_u128()?)));
                let (mut digits, mut reply) =
                    (blocks.collect::<io::Result<String>>().map_err(refused)?, Vec::new());
                digits.truncate(count);
                write::bulk(&mut reply, digits.as_bytes());
                reply
            }
            DriverRequest::Configure(values) => {
                let failed = |(name, why)| {
                    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")
                };
                self.configure(self.settings.changed(&values).map_err(failed)?);
                OK.into()
            }
            DriverRequest::LoadUsers => return self.load_users(request).map(|()| None),
            DriverRequest::OpenBackup => return self.take_backup(request).map(|()| None),
            DriverRequest::ReadBackup { id, offset, count } => {
                return self.backups.read(self.now.mono, request, id, offset, count).map(|()| None);
            }
            DriverRequest::CloseBackup(id) => {
                self.backups.close(id);
                OK.into()
            }
            DriverRequest::DeferBackup(id) => self.backups.defer(id).map(|()| OK.into())?,
            DriverRequest::ConfirmBackup(digest) => {
                format!(":{}\r\n", u8::from(self.backups.confirm(digest))).into()
            }
            DriverRequest::Find(connection) => {
                format!(":{}\r\n", u8::from(self.clients.has(connection))).into()
            }
            DriverRequest::OpenDump { has_keys } => return self.open_dump(request, has_keys).map(|()| None),
            DriverRequest::ReadDump => {
                // Do not send an error reply, because the client would take it for a part of the RDB file.
                if !self.backups.read_dump(self.now.mono, request) {
                    self.end_order(request, Outcome::Undetermined);
                }
                return Ok(None);
            }
            DriverRequest::Encode(encoding) => {
                super::threads::tasks::start("encode", &self.mailbox, move || {
                    Message::Encoded(request, encoding.run())
                });
                return Ok(None);
            }
            DriverRequest::Scrub => {
                let number = self.node.start_scrub().ok_or("TRYAGAIN this node has no data yet")?;
                self.events.push(Event::Wake);
                format!(":{number}\r\n").into()
            }
            DriverRequest::Found => {
                self.events.push(Event::Wake);
                match self.node.found() {
                    Founded::Yes => b":1\r\n".into(),
                    Founded::Begun => b":0\r\n".into(),
                    Founded::NotYet(why) => return Err(format!("TRYAGAIN {why}")),
                    Founded::Refused(why) => return Err(format!("ERR {why}")),
                }
            }
            DriverRequest::Stop => {
                self.signal.stopper().map(|it| it.stop()).map(|()| Vec::new()).map_err(refused)?
            }
            _ => return Err("ERR the driver of this server does not support the command".into()),
        }))
    }

    fn load_users(&self, request: RequestId) -> Result<(), String> {
        let none =
            "ERR This Redis instance is not configured to use an ACL file. Start the node with --aclfile";
        let (path, mailbox, commands) =
            (self.settings.aclfile.clone().ok_or(none)?, self.mailbox.clone(), self.commands);
        let reloader = self.acl_reloader.clone().ok_or(none)?;
        let load = move || {
            let loaded = AclFile::read(Some(&path), commands).map(|file| reloader.adopt(file));
            let answer =
                loaded.map(|()| OK.into()).map_err(|Usage(why)| format!("ERR {why}; the old users stay"));
            mailbox.post(Message::Reply(request, answer));
        };
        thread::Builder::new().name("users".into()).spawn(load).map(drop).map_err(refused)
    }

    fn open_dump(&mut self, request: RequestId, has_keys: bool) -> Result<(), String> {
        self.check_no_backup(request.connection)?;
        let state = self.node.replica().map(|replica| &replica.state().state as &dyn Any);
        let store = state.and_then(|it| it.downcast_ref::<KvStore>()?.fork_state());
        let store = store.ok_or("TRYAGAIN this node has no data yet")?;
        self.backups.open_dump(self.now.mono, request, store, has_keys, self.mailbox.clone()).map_err(refused)
    }

    fn check_no_backup(&self, connection: u64) -> Result<(), String> {
        if self.backups.reader().is_some_and(|reader| reader != connection && self.clients.has(reader)) {
            return Err("TRYAGAIN a backup is being read already".into());
        }
        Ok(())
    }

    fn take_backup(&mut self, request: RequestId) -> Result<(), String> {
        self.check_no_backup(request.connection)?;
        let awaited = AwaitedBackup { request, mailbox: Some(self.mailbox.clone()) };
        self.node.visit_for_backup(u64::MAX, |taken| {
            if let Ok(taken) = taken {
                awaited.post(taken);
            }
        });
        self.events.push(Event::Wake);
        Ok(())
    }

    fn open_backup(&mut self, connection: u64, (backup, last, digest): Taken) -> Answer {
        let id = self
            .backups
            .open(self.now.mono, connection, backup, digest, self.mailbox.clone())
            .map_err(refused)?;
        let mut reply = Vec::new();
        write::map(&mut reply, 4);
        for (name, number) in [("id", id), ("index", last.index), ("term", last.term)] {
            write::bulk(&mut reply, name.as_bytes());
            write::integer(&mut reply, number.cast_signed());
        }
        write::bulk(&mut reply, b"digest");
        write::bulk(&mut reply, format!("{digest:032x}").as_bytes());
        Ok(reply)
    }

    fn answer(&mut self, request: RequestId, answer: Answer) {
        let reply = answer.unwrap_or_else(|text| {
            let mut error = Vec::new();
            write::error(&mut error, &text);
            error
        });
        self.end_order(request, Outcome::Reply(reply.into()));
    }

    fn end_order(&mut self, request: RequestId, outcome: Outcome) {
        let context = Context { node: &LazyCell::new(|| self.node.status()), process: &self.process };
        self.clients.reply(self.now, request, outcome, &context, &mut self.events);
        self.clients.after_replies(self.now, &mut self.events);
    }

    #[cold]
    pub(super) fn receive(&mut self, message: Message) {
        match message {
            Message::Gossip(answer) => self.take_answer(answer),
            Message::Tls(policy) => {
                self.clients.enforce(policy.clients, policy.is_protected);
                self.peers.enforce(self.clock.mono(), self.id, policy.peers);
                self.settings.tls = policy.settings;
            }
            Message::Users(path, users) => {
                self.process.access.set_file(users);
                self.settings.aclfile = path;
            }
            Message::Settings(values) => match self.settings.changed(&values) {
                Ok(settings) => self.configure(settings),
                Err((name, why)) => {
                    self.stderr.error(format_args!("not reloaded, the old settings stay: {name}: {why}"))
                }
            },
            Message::Reply(request, answer) => return self.answer(request, answer),
            Message::Backup(request, taken) => {
                let answer = self
                    .check_no_backup(request.connection)
                    .and_then(|()| self.open_backup(request.connection, *taken));
                return self.answer(request, answer);
            }
            Message::Piece(request, chunk) => return self.end_order(request, Outcome::Piece(chunk.into())),
            Message::Script(done) => return self.events.push(Event::ScriptDone(done)),
            Message::Task(done) => return self.events.extend(done.downcast().map(Event::TaskDone)),
            Message::Encoded(request, outcome) => return self.end_order(request, outcome),
            Message::Panic(cause) => std::panic::resume_unwind(cause),
        }
        self.process.settings = self.settings.shown().into();
    }

    /// Applies the settings that can change while the node runs.
    #[cold]
    pub(super) fn configure(&mut self, settings: Settings) {
        self.stderr.configure(settings.log_level, settings.log_format);
        let max_clients = process::room_for_clients(settings.max_clients);
        if max_clients < settings.max_clients {
            self.stderr.warn(format_args!(
                "only {max_clients} clients can connect, not {}: the hard limit of open files is too \
                 low (ulimit -Hn, or LimitNOFILE= of a systemd unit)",
                settings.max_clients
            ));
        }
        self.clients.configure(max_clients, settings.timeout, settings.tcp_keepalive);

        self.node.limit_tracked_keys(if settings.max_tracked_keys == 0 {
            usize::MAX
        } else {
            settings.max_tracked_keys
        });
        self.node.set_thrifty(settings.thrifty);
        self.node.scrub_every(settings.scrub_interval.map(crate::os::clock::micros));
        self.process
            .slow_log
            .time_clients(settings.slowlog_threshold.map(crate::os::clock::micros), S::KIND.words);
        self.process.slow_log.set_max_len(settings.slowlog_max_len);
        self.process.settings = settings.shown().into();
        self.settings = settings;
        self.configure_memory();
        self.retain_history();
    }

    /// Wakes all connections after the ACL users have changed, so that each rechecks its permissions. Warns if
    /// users are defined but `default` needs no password.
    #[cold]
    pub(super) fn review_users(&mut self) {
        let access = &self.process.access;
        self.seen.users = access.generation();
        let default_is_open = access.has_users() && access.is_open() && !self.process.loading;
        if default_is_open && !self.seen.open_default {
            self.stderr.warn("there are users, but 'default' needs no password: give it one, or turn it off");
        }
        self.seen.open_default = default_is_open;
        self.notify_clients(|| quorate::gateway::Event::Wake);
    }
}
