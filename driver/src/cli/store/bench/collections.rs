//! The commands of `--command`: load on hashes, lists, sets and sorted sets.

use quorate::rng::Rng;

use super::load::{Kind, MAX_KEYS, Request};

/// A word of a request, behind the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// A field or member that the key was filled with.
    Element,
    /// A member that the key was not filled with.
    NewElement,
    /// A random score.
    Score,
    /// A value that begins with random digits: a server may skip a write that changes nothing.
    Value,
    Word(&'static str),
}

/// A type of collection, and how a key of it is filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Type {
    /// Four bytes, so that keys have 16. Types have their own keys, and can share a server.
    pub(super) prefix: &'static str,
    /// The command that counts the elements.
    pub(super) count: &'static str,
    /// The command that adds elements, and its words for each.
    pub(super) add: (&'static str, &'static [Part]),
}

const HASH: Type = Type { prefix: "hsh:", count: "HLEN", add: ("HSET", &[Part::Element, Part::Value]) };
const LIST: Type = Type { prefix: "lst:", count: "LLEN", add: ("RPUSH", &[Part::Value]) };
const SET: Type = Type { prefix: "set:", count: "SCARD", add: ("SADD", &[Part::Element]) };
const SORTED_SET: Type =
    Type { prefix: "zst:", count: "ZCARD", add: ("ZADD", &[Part::Score, Part::Element]) };

/// What stands before the number of a field or member. With it, they have 16 bytes.
pub(super) const ELEMENT_PREFIX: &str = "ele:";

/// A command that can be sent.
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

/// Commands that are sent in turns. Those of one round share their key and their element.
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
    /// For keys that were filled with `elements` elements. `wait` is as for a SET.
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

    /// Appends the next command to `out`. `key` draws the key of a round.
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
