//! Simulated Redis clients. They write bytes to any node, parse the replies, and never retry a write unless it
//! uses a session. The record of their calls is the history that the judge checks.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::collections::LIMITS;
use super::ops::{CHANNEL, Op, Part, draw_read, mark_in, words};
use super::tracking::Cached;
use super::{cache, queues};
use crate::internal::methods::*;
use crate::kv::KvStore;
use crate::raft::{LogIndex, NodeId};
use crate::redis::resp::{Value, reply_length, write};
use crate::replica::Replica;
use crate::rng::Rng;
use crate::sim::{ClerkId, Cluster};
use crate::time::Micros;

/// The ACL users besides `default`. The two names are chosen to collide: before cluster version 6, both mapped
/// to the same session owner.
pub(super) const USERS: [&str; 2] = ["app172", "app310"];

/// A client sends nothing further while more than this number of its commands are unanswered.
const UNDER_WAY: usize = 24;

/// The longest gap between two deliveries of pending bytes to a client, even if the client reads slowly.
const QUIET: Micros = 100_000;

/// The behavior of a simulated client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Sends pipelines of writes and reads.
    Application,
    /// Changes ACL users and `maxmemory`.
    Administrator,
    /// Logs in as an ACL user, and tries to access the keys and sessions of all users.
    Tenant,
    /// Subscribes to the channel, either as the user `default` or after logging in.
    Subscriber,
    /// Pushes jobs onto queues.
    Producer,
    /// Waits for jobs with blocking pops.
    Worker,
    /// Uses the store as a cache: reads keys, and writes keys with a TTL.
    Caching,
    /// Increments counters, and caches their values on the client side with `CLIENT TRACKING`.
    Tracking,
}

/// The default mix of clients: each role with its number of clients.
const ROLES: [(Role, usize); 4] =
    [(Role::Application, 14), (Role::Administrator, 1), (Role::Tenant, 3), (Role::Subscriber, 4)];

/// The kind of request in a call, with the details that the judge needs to check the reply.
#[derive(Debug, Clone)]
pub(super) enum Ask {
    /// The write operation at index `number` of `Clients::ops`. `is_once` says whether it is sent with `ONCE`.
    Write {
        number: usize,
        is_once: bool,
    },
    Read(Part),
    /// An AUTH command. `user` is an index into [`USERS`], and `grant` is the number that serves as the
    /// password.
    LogIn {
        user: usize,
        grant: u64,
    },
    /// A GET of the key `own:<grant>`, which only the user with the password `grant` may read.
    Key {
        grant: u64,
    },
    OpenSession,
    /// A `ONCE` command in the session with this id, which may belong to another user.
    UseSession(i64),
    Subscribe,
    /// A push of the job `number` onto the queue `queue`.
    Push {
        queue: usize,
        number: usize,
    },
    /// A blocking pop from the queue `queue`. `number` identifies the pop.
    Pop {
        queue: usize,
        number: usize,
    },
    /// `Count` is an INCR of the counter with this number. `Cache` is a GET of a counter, whose reply the
    /// client caches.
    Count(i64),
    Cache(i64),
    /// Any other command. The judge expects no particular reply.
    Other,
}

/// The time at which a call was sent or answered, together with the progress of the cluster at that time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub(super) at: Micros,
    /// The highest log index that any node had committed.
    pub(super) committed: LogIndex,
    /// The highest log index that the client's node had applied.
    pub(super) applied: LogIndex,
    /// The number of times that a snapshot had replaced the state of the client's node. `None` if the node was
    /// not running, or before cluster version 6.
    pub(super) switches: Option<u64>,
    /// The number of writes that the client's node had ended as `UNDETERMINED`, including those whose clients had left.
    pub(super) undetermined: u64,
}

/// One request of a client, with its outcome. A call can consist of several commands, such as a transaction.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) ask: Ask,
    /// Identifies the pipeline of the call. Calls that were written to the socket together have the same
    /// number.
    pub(super) batch: usize,
    pub(super) sent: Moment,
    /// The `OOM` errors and refusals that the commands before the call's last command received, for example
    /// while they were queued after MULTI.
    pub(super) spoilt_by: Vec<Value>,
    /// The reply to the last command of the call, and the moment at which the reply arrived.
    pub(super) answer: Option<(Value, Moment)>,
}

/// The history of one client connection.
#[derive(Debug)]
pub(super) struct Conversation {
    pub(super) node: NodeId,
    pub(super) calls: Vec<Call>,
    /// The operation numbers of the pub/sub messages that the connection received, in order of arrival.
    pub(super) messages: Vec<usize>,
    pub(super) is_open: bool,
    /// Whether the server decided to close the connection while the client was still reading.
    pub(super) was_closed: bool,
    /// The replies that are still outstanding, in order. Each element is the index of the call that the reply
    /// completes, or `None` if more replies of that call follow.
    awaited: VecDeque<Option<usize>>,
    input: Vec<u8>,
    cached: Cached,
}

impl Conversation {
    /// Returns the user and password number with which the connection has logged in, if its AUTH succeeded.
    pub(super) fn login(&self) -> Option<(usize, u64)> {
        match self.calls.first()? {
            Call { ask: Ask::LogIn { user, grant }, answer: Some((Value::Simple(_), _)), .. } => {
                Some((*user, *grant))
            }
            _ => None,
        }
    }

    /// Returns the reply to the connection's last call, or `None` if that reply has not arrived.
    pub(super) fn last_reply(&self) -> Option<&Value> {
        self.calls.last()?.answer.as_ref().map(|(reply, _)| reply)
    }

    /// Returns whether every call on the connection has been answered.
    pub(super) fn is_answered(&self) -> bool {
        self.awaited.is_empty()
    }

    fn is_subscribed(&self) -> bool {
        self.calls.iter().any(|call| matches!(call.ask, Ask::Subscribe))
    }

    fn take_reply(&mut self, reply: Value, now: Moment) -> Result<(), String> {
        if let Value::Array(argv) = &reply
            && let [Value::Bulk(kind), _, Value::Bulk(payload)] = &argv[..]
            && kind == "message"
        {
            self.messages.extend(mark_in(payload));
        } else if let Value::Push(push) = &reply {
            self.cached.invalidate(push);
        } else if let Some(call) =
            self.awaited.pop_front().ok_or_else(|| format!("replies: {reply:?} answers nothing"))?
        {
            self.cached.take_reply(&self.calls[call].ask, &reply, now.at);
            self.calls[call].answer = Some((reply, now));
        } else if (reply.error_code() == Some(b"OOM") || super::judge::is_refusal(&reply))
            && let Some(call) = self.awaited.iter().flatten().next()
        {
            self.calls[*call].spoilt_by.push(reply);
        }
        Ok(())
    }
}

/// The histories of all client connections since the cluster was founded.
pub(super) type History = BTreeMap<ClerkId, Conversation>;

#[derive(Debug)]
pub(super) struct Clients {
    rng: Rng,
    pub(super) has_collections: bool,
    /// Whether the administrator client is active, and so changes users and `maxmemory`.
    pub(super) has_administrator: bool,
    clients: Vec<(Role, Option<ClerkId>)>,
    history: History,
    /// All write operations, indexed by operation number. They are kept when a cluster is restored, because its
    /// log is kept too.
    pub(super) ops: Vec<Op>,
    /// `session` is the session that all application clients share. `last_once` is the number of the last
    /// operation sent in it.
    pub(super) session: i64,
    last_once: Option<usize>,
    /// `grants` holds the latest password of each user. `last_session` is the session that any user opened most
    /// recently.
    grants: [u64; USERS.len()],
    last_session: i64,
    /// The number given to the most recent push or pop.
    last_job: usize,
    /// The time at which any subscriber last received bytes.
    last_message_at: Micros,
    /// Maps (counter, value) to the time at which the INCR that produced the value was acknowledged.
    pub(super) counted: BTreeMap<(i64, i64), Micros>,
}

impl Clients {
    pub(super) fn new(seed: u64, has_collections: bool) -> Self {
        Self {
            rng: Rng::stream(seed, 501),
            has_collections,
            has_administrator: true,
            clients: ROLES.into_iter().flat_map(|(role, count)| vec![(role, None); count]).collect(),
            history: History::new(),
            ops: Vec::new(),
            session: 0,
            last_once: None,
            grants: [0; USERS.len()],
            last_session: 0,
            last_job: 0,
            last_message_at: 0,
            counted: BTreeMap::new(),
        }
    }

    /// Replaces all clients by producers and workers.
    pub(super) fn use_queues(&mut self) {
        self.clients = [vec![(Role::Producer, None); 3], vec![(Role::Worker, None); 12]].concat();
    }

    /// Replaces all clients with clients that use the store as a cache.
    pub(super) fn use_cache(&mut self) {
        self.clients = vec![(Role::Caching, None); 6];
    }

    /// Replaces all clients with clients that use client-side caching (`CLIENT TRACKING`).
    pub(super) fn use_tracking(&mut self) {
        self.clients = vec![(Role::Tracking, None); 8];
    }

    /// Returns the client-side cache of each connected tracking client, together with the client's node.
    pub(super) fn caches(&self) -> impl Iterator<Item = (NodeId, &Cached)> {
        let sockets =
            self.clients.iter().filter_map(|(role, socket)| socket.filter(|_| *role == Role::Tracking));
        sockets.map(|socket| &self.history[&socket]).filter(|it| it.is_open).map(|it| (it.node, &it.cached))
    }

    /// Picks a random client and performs its next action: connecting, sending commands or closing its
    /// connection.
    pub(super) fn act(&mut self, cluster: &mut Cluster<KvStore>) {
        let which = self.rng.below(self.clients.len() as u64) as usize;
        let (role, socket) = self.clients[which];
        let socket = socket.filter(|socket| self.history[socket].is_open).unwrap_or_else(|| {
            let nodes = cluster.nodes();
            let node = nodes[self.rng.below(nodes.len() as u64) as usize];
            let is_slow = self.rng.chance(1, 6) && role != Role::Tracking;
            self.connect(cluster, node, is_slow)
        });
        self.clients[which].1 = Some(socket);
        let conversation = &self.history[&socket];
        let is_new = conversation.calls.is_empty();
        let logs_in = conversation.calls.first().is_some_and(|call| matches!(call.ask, Ask::LogIn { .. }));
        let is_subscribed = conversation.is_subscribed();
        let (awaited, login) = (conversation.awaited.len(), conversation.login());
        let is_rejected = logs_in && awaited == 0 && login.is_none();
        if is_rejected || (!is_new && self.rng.chance(1, 30)) {
            return self.close(cluster, socket);
        }
        if awaited > UNDER_WAY || (logs_in && login.is_none()) || is_subscribed {
            return;
        }
        let calls = match (role, login) {
            (Role::Application, _) => (0..=self.rng.below(6)).map(|_| self.use_data()).collect(),
            (Role::Caching, _) => {
                (0..=self.rng.below(6)).map(|_| single(Ask::Other, &cache::draw(&mut self.rng))).collect()
            }
            (Role::Tracking, _) => {
                let calls = conversation.cached.draw(&mut self.rng, is_new);
                calls.into_iter().map(|(ask, line)| single(ask, &line)).collect()
            }
            (Role::Worker, _) if awaited > 1 => return,
            (Role::Producer | Role::Worker, _) => {
                self.last_job += 1;
                let (ask, line) = queues::draw(&mut self.rng, role == Role::Worker, self.last_job);
                vec![single(ask, &line)]
            }
            (Role::Administrator, _) if !self.has_administrator => return,
            (Role::Administrator, _) => self.administer(),
            (Role::Tenant, Some((user, grant))) => vec![self.try_permissions(user, grant)],
            (Role::Subscriber, _) if !is_new || self.rng.chance(2, 3) => {
                vec![single(Ask::Subscribe, &format!("SUBSCRIBE {CHANNEL}"))]
            }
            (Role::Tenant | Role::Subscriber, _) => {
                let user = self.rng.below(USERS.len() as u64) as usize;
                let grant = self.grants[user];
                vec![single(Ask::LogIn { user, grant }, &format!("AUTH {} {grant}", USERS[user]))]
            }
        };
        self.send(cluster, socket, calls);
    }

    fn use_data(&mut self) -> (Ask, Vec<Vec<Bytes>>) {
        if self.rng.chance(1, 10) {
            let read = draw_read(&mut self.rng, self.has_collections);
            let request = read.request("EVAL_RO toy 0");
            return (Ask::Read(read), vec![request]);
        }
        let number = self.last_once.filter(|_| self.rng.chance(1, 8)).unwrap_or_else(|| {
            let number = self.ops.len();
            self.ops.push(Op::draw(&mut self.rng, number, self.has_collections));
            self.last_once = self.rng.chance(1, 8).then_some(number).or(self.last_once);
            number
        });
        let is_once = self.last_once == Some(number);
        let once = if is_once { words(&format!("ONCE {} {number} 0", self.session)) } else { Vec::new() };
        (Ask::Write { number, is_once }, self.ops[number].requests(number, once))
    }

    fn administer(&mut self) -> Vec<(Ask, Vec<Vec<Bytes>>)> {
        let lines = if self.rng.chance(1, 2) {
            let limits = if self.has_collections { &LIMITS[..] } else { &[0, 0, 150, 300, 450, 600, 3000] };
            let bytes = limits[self.rng.below(limits.len() as u64) as usize];
            let policy = if self.rng.chance(2, 3) { "volatile-ttl" } else { "noeviction" };
            vec![format!("CONFIG SET maxmemory {bytes} maxmemory-policy {policy}")]
        } else {
            let user = self.rng.below(USERS.len() as u64) as usize;
            let (name, grant) = (USERS[user], 1 + self.grants.iter().max().unwrap_or(&0));
            self.grants[user] = grant;
            let deletion = self.rng.chance(1, 2).then(|| format!("ACL DELUSER {name}"));
            deletion
                .into_iter()
                .chain([format!("ACL SETUSER {name} reset on >{grant} ~own:{grant} &* +@all")])
                .collect()
        };
        lines.iter().map(|line| single(Ask::Other, line)).collect()
    }

    fn try_permissions(&mut self, user: usize, own: u64) -> (Ask, Vec<Vec<Bytes>>) {
        let (grant, session) = (self.grants[user], self.last_session);
        match self.rng.below(4) {
            0 => single(Ask::Key { grant: own }, &format!("GET own:{own}")),
            1 => single(Ask::Key { grant }, &format!("GET own:{grant}")),
            2 => single(Ask::OpenSession, "SESSION OPEN worker"),
            _ => single(Ask::UseSession(session), &format!("ONCE {session} 1 0 DEL own:{own}")),
        }
    }

    /// Sends one command on a new connection. Pass the returned socket to [`take_result`](Self::take_result) to
    /// get the reply.
    pub(super) fn ask_once(&mut self, cluster: &mut Cluster<KvStore>, node: NodeId, line: &str) -> ClerkId {
        self.ask_all(cluster, node, false, &[line.into()])
    }

    /// Sends `lines` as a pipeline on a new connection, and returns the socket. With `is_slow`, the client
    /// reads slowly.
    pub(super) fn ask_all(
        &mut self,
        cluster: &mut Cluster<KvStore>,
        node: NodeId,
        is_slow: bool,
        lines: &[String],
    ) -> ClerkId {
        let socket = self.connect(cluster, node, is_slow);
        self.send(cluster, socket, lines.iter().map(|line| single(Ask::Other, line)).collect());
        socket
    }

    /// Sends `requests` on an open connection, and records them as a single call.
    pub(super) fn ask_more(
        &mut self,
        cluster: &mut Cluster<KvStore>,
        socket: ClerkId,
        requests: Vec<Vec<Bytes>>,
    ) {
        self.send(cluster, socket, vec![(Ask::Other, requests)]);
    }

    pub(super) fn conversation(&self, socket: ClerkId) -> &Conversation {
        &self.history[&socket]
    }

    /// Returns `None` while the command on `socket` is still in flight. Otherwise closes the socket and returns
    /// the reply, or `Some(None)` if the connection ended without a reply.
    pub(super) fn take_result(
        &mut self,
        cluster: &mut Cluster<KvStore>,
        socket: ClerkId,
    ) -> Option<Option<Value>> {
        let conversation = &self.history[&socket];
        if conversation.is_open && !conversation.awaited.is_empty() {
            return None;
        }
        self.close(cluster, socket);
        Some(self.history.remove(&socket)?.calls.pop()?.answer.map(|(reply, _)| reply))
    }

    pub(super) fn connect(&mut self, cluster: &mut Cluster<KvStore>, node: NodeId, is_slow: bool) -> ClerkId {
        self.adopt(cluster.open_socket(node, is_slow), node)
    }

    /// Starts recording the history of a newly opened socket.
    pub(super) fn adopt(&mut self, socket: ClerkId, node: NodeId) -> ClerkId {
        let (calls, messages, awaited, input, cached) = Default::default();
        let (is_open, was_closed) = (true, false);
        self.history.insert(
            socket,
            Conversation { node, calls, messages, is_open, was_closed, awaited, input, cached },
        );
        socket
    }

    pub(super) fn close(&mut self, cluster: &mut Cluster<KvStore>, socket: ClerkId) {
        cluster.close_socket(socket);
        self.history.entry(socket).and_modify(|conversation| conversation.is_open = false);
    }

    fn send(&mut self, cluster: &mut Cluster<KvStore>, socket: ClerkId, calls: Vec<(Ask, Vec<Vec<Bytes>>)>) {
        let Some(conversation) = self.history.get_mut(&socket) else { return };
        let (batch, sent, mut bytes) =
            (conversation.calls.len(), moment(cluster, conversation.node), Vec::new());
        for (ask, requests) in calls {
            requests.iter().for_each(|request| write::request(&mut bytes, request));
            conversation.awaited.extend(requests[1..].iter().map(|_| None));
            conversation.awaited.push_back(Some(conversation.calls.len()));
            conversation.calls.push(Call { ask, batch, sent, spoilt_by: Vec::new(), answer: None });
        }
        cluster.write_socket(socket, bytes.into());
    }

    /// Parses the bytes that have arrived on all sockets, and records the replies in the history.
    pub(super) fn receive(&mut self, cluster: &mut Cluster<KvStore>) -> Result<(), String> {
        for (socket, bytes) in cluster.read_sockets() {
            let Some(conversation) = self.history.get_mut(&socket).filter(|it| it.is_open) else { continue };
            conversation.is_open = bytes.is_some();
            conversation.was_closed = bytes.is_none() && cluster.has_server_closed(socket);
            if conversation.is_subscribed() {
                self.last_message_at = cluster.now();
            }
            conversation.input.extend_from_slice(&bytes.unwrap_or_default());
            let (now, broken) = (moment(cluster, conversation.node), |error| format!("replies: {error:?}"));
            while let Some(len) = reply_length(&conversation.input).map_err(broken)? {
                let reply = Value::parse(&conversation.input.drain(..len).collect()).map_err(broken)?;
                if let (Some(Some(call)), Value::Integer(value)) = (conversation.awaited.front(), &reply)
                    && let Ask::Count(key) = conversation.calls[*call].ask
                {
                    self.counted.insert((key, *value), now.at);
                }
                conversation.take_reply(reply, now)?;
            }
            if let Some(Call { ask: Ask::OpenSession, answer: Some((Value::Integer(id), _)), .. }) =
                conversation.calls.last()
            {
                self.last_session = *id;
            }
        }
        Ok(())
    }

    pub(super) fn are_answered(&self) -> bool {
        self.history.values().all(|conversation| !conversation.is_open || conversation.awaited.is_empty())
    }

    /// Returns whether the subscribers, including slow readers, have received all pending messages. This is
    /// assumed once no subscriber has received anything for `QUIET`.
    pub(super) fn have_messages(&self, now: Micros) -> bool {
        self.last_message_at + QUIET <= now
    }

    /// Closes all connections, and returns their histories as they were just before the close.
    pub(super) fn end(&mut self, cluster: &mut Cluster<KvStore>) -> History {
        self.history.keys().for_each(|socket| cluster.close_socket(*socket));
        self.clients.iter_mut().for_each(|(_, socket)| *socket = None);
        core::mem::take(&mut self.history)
    }
}

fn single(ask: Ask, line: &str) -> (Ask, Vec<Vec<Bytes>>) {
    (ask, vec![words(line)])
}

fn moment(cluster: &Cluster<KvStore>, node: NodeId) -> Moment {
    let applied = cluster.replica(node).map_or(0, |replica| replica.applied().index);
    let switches = cluster.replica(node).filter(|_| cluster.is_running(node));
    let (committed, switches) = (cluster.committed().len() as LogIndex, switches.map(Replica::switches));
    let undetermined = cluster.status(node).map_or(0, |it| it.counters.undetermined);
    Moment { at: cluster.now(), committed, applied, switches, undetermined }
}
