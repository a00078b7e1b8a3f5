//! Plain Redis clients: they write bytes to any node, parse what comes back, and never retry unless they
//! have a session. Their calls are the history that is judged.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::collections::LIMITS;
use super::ops::{CHANNEL, Op, Part, draw_read, mark_in, words};
use super::tracking::Cached;
use super::{cache, queues};
use crate::codec::resp::{Value, reply_length, write};
use crate::kv::KvStore;
use crate::raft::{LogIndex, NodeId};
use crate::replica::Replica;
use crate::rng::Rng;
use crate::sim::{ClerkId, Cluster};
use crate::time::Micros;

/// The users besides `default`. Their names had the same owner of sessions before cluster version 6.
pub(super) const USERS: [&str; 2] = ["app172", "app310"];

/// A client with more calls under way sends no further ones.
const UNDER_WAY: usize = 24;

/// Even a slow reader gets its next bytes within this time.
const QUIET: Micros = 100_000;

/// What a client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Sends pipelines of writes and reads.
    Application,
    /// Changes users and `maxmemory`.
    Administrator,
    /// Logs in, and tries keys and sessions of all users.
    Tenant,
    /// Subscribes, as `default` or after a login.
    Subscriber,
    /// Pushes jobs.
    Producer,
    /// Blocks until it gets one.
    Worker,
    /// Reads and fills a cache.
    Caching,
    /// Counts, and keeps counters in a cache of its own.
    Tracking,
}

/// Each with the number of such clients.
const ROLES: [(Role, usize); 4] =
    [(Role::Application, 14), (Role::Administrator, 1), (Role::Tenant, 3), (Role::Subscriber, 4)];

/// What a call asks for.
#[derive(Debug, Clone)]
pub(super) enum Ask {
    /// The operation with this number.
    Write {
        number: usize,
        is_once: bool,
    },
    Read(Part),
    /// AUTH, with the place in [`USERS`] and the number of the password.
    LogIn {
        user: usize,
        grant: u64,
    },
    /// GET of the key that comes with this password.
    Key {
        grant: u64,
    },
    OpenSession,
    /// A ONCE in this session, which may be another user's.
    UseSession(i64),
    Subscribe,
    /// A push of the job with this number.
    Push {
        queue: usize,
        number: usize,
    },
    /// A blocking pop.
    Pop {
        queue: usize,
        number: usize,
    },
    /// INCR of this counter, and a GET whose reply the client caches.
    Count(i64),
    Cache(i64),
    /// Nothing is promised about its reply.
    Other,
}

/// When something happened.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub(super) at: Micros,
    /// The last index that any node had committed.
    pub(super) committed: LogIndex,
    /// The last index that the client's node had applied.
    pub(super) applied: LogIndex,
    /// How often a snapshot had replaced its state. `None` if it did not run, or before cluster version 6.
    pub(super) switches: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) ask: Ask,
    /// The same for calls that were written in one piece.
    pub(super) batch: usize,
    pub(super) sent: Moment,
    /// The replies to its earlier commands that were `OOM`, or a refusal.
    pub(super) spoilt_by: Vec<Value>,
    /// The reply to its last command.
    pub(super) answer: Option<(Value, Moment)>,
}

/// One connection.
#[derive(Debug)]
pub(super) struct Conversation {
    pub(super) node: NodeId,
    pub(super) calls: Vec<Call>,
    /// The numbers of the messages that it got.
    pub(super) messages: Vec<usize>,
    pub(super) is_open: bool,
    /// Whether the server has closed it by its own decision, while the client was reading.
    pub(super) was_closed: bool,
    /// For each reply to come, the call that it ends.
    awaited: VecDeque<Option<usize>>,
    input: Vec<u8>,
    cached: Cached,
}

impl Conversation {
    /// The user and password with which it has logged in.
    pub(super) fn login(&self) -> Option<(usize, u64)> {
        match self.calls.first()? {
            Call { ask: Ask::LogIn { user, grant }, answer: Some((Value::Simple(_), _)), .. } => {
                Some((*user, *grant))
            }
            _ => None,
        }
    }

    /// The reply to its last call, once that has come.
    pub(super) fn last_reply(&self) -> Option<&Value> {
        self.calls.last()?.answer.as_ref().map(|(reply, _)| reply)
    }

    /// Whether all its calls have their replies.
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

/// All connections since the cluster was founded.
pub(super) type History = BTreeMap<ClerkId, Conversation>;

#[derive(Debug)]
pub(super) struct Clients {
    rng: Rng,
    pub(super) has_collections: bool,
    /// Whether users and limits are changed.
    pub(super) has_administrator: bool,
    clients: Vec<(Role, Option<ClerkId>)>,
    history: History,
    /// By their numbers. They outlive a cluster, as its log does.
    pub(super) ops: Vec<Op>,
    /// The session of all applications, and its last operation.
    pub(super) session: i64,
    last_once: Option<usize>,
    /// The last password of each user, and the last session that any of them has opened.
    grants: [u64; USERS.len()],
    last_session: i64,
    /// The number of the last push or pop.
    last_job: usize,
    /// When the last bytes came for a subscriber.
    last_message_at: Micros,
    /// When each value of each counter was acknowledged.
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

    /// Replaces all clients by users of a cache.
    pub(super) fn use_cache(&mut self) {
        self.clients = vec![(Role::Caching, None); 6];
    }

    /// Replaces all clients by such that cache values themselves.
    pub(super) fn use_tracking(&mut self) {
        self.clients = vec![(Role::Tracking, None); 8];
    }

    /// The caches of those that are connected, each with its node.
    pub(super) fn caches(&self) -> impl Iterator<Item = (NodeId, &Cached)> {
        let sockets =
            self.clients.iter().filter_map(|(role, socket)| socket.filter(|_| *role == Role::Tracking));
        sockets.map(|socket| &self.history[&socket]).filter(|it| it.is_open).map(|it| (it.node, &it.cached))
    }

    /// One client does its next thing.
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

    /// Sends one command on a connection of its own, for [`take_result`](Self::take_result).
    pub(super) fn ask_once(&mut self, cluster: &mut Cluster<KvStore>, node: NodeId, line: &str) -> ClerkId {
        self.ask_all(cluster, node, false, &[line.into()])
    }

    /// The same for a pipeline.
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

    /// Sends commands as one call on an open connection.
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

    /// `None` while the command is under way, then its reply if it has one.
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

    /// Begins the history of a new socket.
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

    /// Parses what has arrived.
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

    /// Whether slow subscribers have read all that their nodes had for them.
    pub(super) fn have_messages(&self, now: Micros) -> bool {
        self.last_message_at + QUIET <= now
    }

    /// Closes all connections, and returns them as they were.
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
    let switches = cluster.replica(node).filter(|it| it.version().has_origins() && cluster.is_running(node));
    let (committed, switches) = (cluster.committed().len() as LogIndex, switches.map(Replica::switches));
    Moment { at: cluster.now(), committed, applied, switches }
}
