//! Generates the requests of `bench --command`, which puts load on hashes, lists, sets and sorted sets.

use quorate::rng::Rng;

use super::load::{Kind, MAX_KEYS, Request};

/// A template for one argument that follows the key in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// A field or member that exists in the key, because the key was filled with it before the run.
    Element,
    /// A member outside the range that the key was filled with before the run.
    NewElement,
    /// A random score.
    Score,
    /// A value that begins with random digits, because a server may skip a write that changes nothing.
    Value,
    Word(&'static str),
}

/// A collection type, with the commands that are used to fill its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Type {
    /// The key prefix, which has four bytes so that keys are 16 bytes long. Each type has its own prefix, so
    /// that several types can be benchmarked on one server.
    pub(super) prefix: &'static str,
    /// The command that returns the number of elements, such as HLEN.
    pub(super) count: &'static str,
    /// The command that adds elements, and the arguments that it takes for each element.
    pub(super) add: (&'static str, &'static [Part]),
}

const HASH: Type = Type { prefix: "hsh:", count: "HLEN", add: ("HSET", &[Part::Element, Part::Value]) };
const LIST: Type = Type { prefix: "lst:", count: "LLEN", add: ("RPUSH", &[Part::Value]) };
const SET: Type = Type { prefix: "set:", count: "SCARD", add: ("SADD", &[Part::Element]) };
const SORTED_SET: Type =
    Type { prefix: "zst:", count: "ZCARD", add: ("ZADD", &[Part::Score, Part::Element]) };

/// The prefix of field and member names. With the 12-digit number that follows, a name is 16 bytes long.
pub(super) const ELEMENT_PREFIX: &str = "ele:";

/// A collection command that the benchmark can send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Command {
    pub(super) name: &'static str,
    pub(super) of: Type,
    pub(super) kind: Kind,
    parts: &'static [Part],
}

impl Command {
    pub(super) const LPOP: Self = Self { name: "LPOP", of: LIST, kind: Kind::Write, parts: &[] };

    pub(super) const ALL: [Self; 9] = [
        Self { name: "HSET", of: HASH, kind: Kind::Write, parts: &[Part::Element, Part::Value] },
        Self { name: "HGET", of: HASH, kind: Kind::Read, parts: &[Part::Element] },
        Self { name: "LPUSH", of: LIST, kind: Kind::Write, parts: &[Part::Value] },
        Self::LPOP,
        Self { name: "LRANGE", of: LIST, kind: Kind::Read, parts: &[Part::Word("0"), Part::Word("99")] },
        Self { name: "SADD", of: SET, kind: Kind::Write, parts: &[Part::NewElement] },
        Self { name: "SREM", of: SET, kind: Kind::Write, parts: &[Part::NewElement] },
        Self { name: "ZADD", of: SORTED_SET, kind: Kind::Write, parts: &[Part::Score, Part::Element] },
        Self { name: "ZSCORE", of: SORTED_SET, kind: Kind::Read, parts: &[Part::Element] },
    ];
}

/// Generates the `--command` commands in round-robin order. All commands of one round use the same key and
/// element.
#[derive(Debug)]
pub(super) struct Rounds {
    requests: Vec<(Command, Request)>,
    elements: u64,
    next: usize,
    key: u64,
    element: u64,
    new_element: u64,
}

impl Rounds {
    /// Prepares the requests for keys that were filled with `elements` elements. If `wait` is set, each write
    /// is followed by a `WAIT` for that number of replicas.
    pub(super) fn new(commands: &[Command], elements: u64, value: &[u8], wait: Option<u64>) -> Self {
        let request = |command: &Command| {
            let mut request = Request::new(command.name, command.of.prefix, command.parts.len());
            for part in command.parts {
                match part {
                    Part::Element | Part::NewElement => request.push_numbered(ELEMENT_PREFIX),
                    Part::Score => request.push_numbered(""),
                    Part::Value => request.push_stamped(value),
                    Part::Word(word) => request.push(word.as_bytes()),
                }
            }
            let wait = wait.filter(|_| command.kind == Kind::Write);
            (*command, wait.into_iter().fold(request, Request::then_wait))
        };
        let requests = commands.iter().map(request).collect();
        Self { requests, elements, next: 0, key: 0, element: 0, new_element: 0 }
    }

    /// Appends the next command to `out`. The callback `key` chooses the key at the start of each round.
    pub(super) fn append(
        &mut self,
        rng: &mut Rng,
        key: impl FnOnce(&mut Rng) -> u64,
        out: &mut Vec<u8>,
    ) -> Kind {
        if self.next == 0 {
            self.key = key(rng);
            self.element = rng.below(self.elements);
            self.new_element = self.elements + rng.below(MAX_KEYS - self.elements);
        }
        let turn = self.next;
        self.next = (turn + 1) % self.requests.len();
        let (command, request) = &mut self.requests[turn];
        let numbers = command.parts.iter().filter_map(|part| match part {
            Part::Element => Some(self.element),
            Part::NewElement => Some(self.new_element),
            Part::Score | Part::Value => Some(rng.below(MAX_KEYS)),
            Part::Word(_) => None,
        });
        request.append(std::iter::once(self.key).chain(numbers), out);
        command.kind
    }
}
