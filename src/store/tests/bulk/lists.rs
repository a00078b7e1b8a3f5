//! Compares random list commands with a `VecDeque` model.

use std::collections::VecDeque;

use quorate_core::internal::Hooks;
use quorate_core::replica::StateMachine;
use quorate_core::rng::Rng;
use quorate_store::kv::test_client::Client;

fn bulk(element: Option<&String>) -> String {
    element.map_or("_|".into(), |element| format!("${}|{element}|", element.len()))
}

fn array<'a>(elements: impl ExactSizeIterator<Item = &'a String>) -> String {
    let head = format!("*{}|", elements.len());
    elements.fold(head, |reply, element| reply + &bulk(Some(element)))
}

fn take(list: &mut VecDeque<String>, is_left: bool) -> Option<String> {
    if is_left { list.pop_front() } else { list.pop_back() }
}

fn put(list: &mut VecDeque<String>, is_left: bool, element: String) {
    if is_left { list.push_front(element) } else { list.push_back(element) }
}

/// The target length of each list in the model. The shorter lists are repeatedly deleted and recreated, and
/// switch between the small and the large representation.
const LENGTHS: [usize; 4] = [2, 15, 150, 3_000];

/// A model of the lists at the keys `0`, `1`, …, which also generates random commands for them.
struct Model {
    rng: Rng,
    lists: [VecDeque<String>; LENGTHS.len()],
}

impl Model {
    fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    /// Returns a random element. Duplicates are common, and a few elements are about as large as a tree leaf or
    /// larger.
    fn element(&mut self) -> String {
        match self.below(100) {
            0 => "l".repeat([500, 1_000, 1_020, 1_030, 5_000][self.below(5)]),
            1..10 => "m".repeat(100 + self.below(50)),
            10..30 => self.below(5).to_string(),
            _ => format!("e{}", self.below(1_000)),
        }
    }

    /// Returns an element to search for, which is usually present in the list `key`.
    fn sought(&mut self, key: usize) -> String {
        let index = self.below(self.lists[key].len() * 5 / 4 + 1);
        self.lists[key].get(index).cloned().unwrap_or_else(|| self.element())
    }

    /// Picks a random index, which may be just outside the list. Returns the index counted from the left, and
    /// an equivalent command argument, which may be negative.
    fn index(&mut self, key: usize) -> (i64, i64) {
        let len = self.lists[key].len();
        let index = self.below(len + 4) as i64 - 2;
        self.spelled(key, index)
    }

    fn spelled(&mut self, key: usize, index: i64) -> (i64, i64) {
        let len = self.lists[key].len() as i64;
        let is_negative = index < 0 || (index < len && self.rng.chance(1, 2));
        (index, if is_negative { index - len } else { index })
    }

    /// Returns the indexes of the elements that equal `element`, ordered from the left end if `is_left`, and
    /// otherwise from the right end.
    fn matches(&self, key: usize, element: &str, is_left: bool) -> Vec<usize> {
        let found = self.lists[key].iter().enumerate().filter(|(_, other)| *other == element);
        let indexes = found.map(|(index, _)| index);
        if is_left { indexes.collect() } else { indexes.rev().collect() }
    }

    /// Applies a random command to the model. Returns the command line and the expected reply.
    fn next(&mut self) -> (String, String) {
        let (key, is_left) = (self.below(LENGTHS.len()), self.rng.chance(1, 2));
        match self.below(12) {
            0..3 if self.lists[key].len() < LENGTHS[key] => self.push(key, is_left),
            0..4 => self.pop(key, is_left),
            4 => self.shift(key, is_left),
            5 | 6 => self.by_index(key),
            7 | 8 => self.by_range(key),
            _ => self.search(key, is_left),
        }
    }

    fn push(&mut self, key: usize, is_left: bool) -> (String, String) {
        let creates = self.rng.chance(3, 4);
        let new: Vec<_> = (0..=self.below(3 + LENGTHS[key] / 10)).map(|_| self.element()).collect();
        let name = [["rpushx", "rpush"], ["lpushx", "lpush"]][usize::from(is_left)][usize::from(creates)];
        let (line, list) = (format!("{name} {key} {}", new.join(" ")), &mut self.lists[key]);
        if creates || !list.is_empty() {
            new.into_iter().for_each(|element| put(list, is_left, element));
        }
        (line, format!(":{}|", list.len()))
    }

    fn pop(&mut self, key: usize, is_left: bool) -> (String, String) {
        let (name, end) = if is_left { ("lpop", "left") } else { ("rpop", "right") };
        let (form, count) = (self.below(3), 1 + self.below(3 + LENGTHS[key] / 20));
        let first = if form == 2 && !self.lists[0].is_empty() { 0 } else { key };
        let popped = core::iter::from_fn(|| take(&mut self.lists[first], is_left));
        let popped: Vec<_> = popped.take(if form == 0 { 1 } else { count }).collect();
        let (line, reply) = match form {
            0 => (format!("{name} {key}"), bulk(popped.first())),
            1 => (format!("{name} {key} {count}"), array(popped.iter())),
            _ => (
                format!("lmpop 2 0 {key} {end} count {count}"),
                format!("*2|$1|{first}|{}", array(popped.iter())),
            ),
        };
        (line, if popped.is_empty() { bulk(None) } else { reply })
    }

    fn shift(&mut self, key: usize, is_left: bool) -> (String, String) {
        let (other, is_to_left) = (self.below(LENGTHS.len()), self.rng.chance(1, 2));
        let [from, to] = [is_left, is_to_left].map(|is_left| if is_left { "left" } else { "right" });
        let element = take(&mut self.lists[key], is_left);
        element.iter().for_each(|element| put(&mut self.lists[other], is_to_left, element.clone()));
        (format!("lmove {key} {other} {from} {to}"), bulk(element.as_ref()))
    }

    fn by_index(&mut self, key: usize) -> (String, String) {
        let ((index, arg), new, form) = (self.index(key), self.element(), self.below(5));
        let (len, lset) = (self.lists[key].len(), format!("lset {key} {arg} {new}"));
        match (form, usize::try_from(index).ok().and_then(|index| self.lists[key].get_mut(index))) {
            (0, _) => (format!("llen {key}"), format!(":{len}|")),
            (1 | 2, element) => (format!("lindex {key} {arg}"), bulk(element.as_deref())),
            (_, Some(element)) => {
                *element = new;
                (lset, "+OK|".into())
            }
            (_, None) if len == 0 => (lset, "-ERR no such key|".into()),
            (_, None) => (lset, "-ERR index out of range|".into()),
        }
    }

    fn by_range(&mut self, key: usize) -> (String, String) {
        let (len, trims) = (self.lists[key].len(), self.rng.chance(1, 3));
        let (start, stop) = if trims && self.rng.chance(19, 20) {
            (self.below(3 + len / 30) as i64 - 1, len as i64 - self.below(3 + len / 30) as i64)
        } else {
            let start = self.index(key).0;
            (start, if trims { self.index(key).0 } else { start + self.below(150) as i64 - 2 })
        };
        let argv = format!("{key} {} {}", self.spelled(key, start).1, self.spelled(key, stop).1);
        let [start, end] = [start, stop + 1].map(|index| index.clamp(0, len as i64) as usize);
        let (range, list) = (start.min(end)..end, &mut self.lists[key]);
        if !trims {
            return (format!("lrange {argv}"), array(list.range(range)));
        }
        *list = list.drain(range).collect();
        (format!("ltrim {argv}"), "+OK|".into())
    }

    fn search(&mut self, key: usize, is_left: bool) -> (String, String) {
        let (element, count, form) = (self.sought(key), self.below(4), self.below(3));
        let (sign, most) = (if is_left { "" } else { "-" }, if count == 0 { usize::MAX } else { count });
        let (mut found, len) = (self.matches(key, &element, is_left), self.lists[key].len());
        match form {
            0 => {
                let (skipped, maxlen) = (self.below(3), self.below(2) * self.below(len + 2));
                found.retain(|index| maxlen == 0 || maxlen > if is_left { *index } else { len - 1 - index });
                let found: Vec<_> =
                    found.iter().skip(skipped).take(most).map(|at| format!(":{at}|")).collect();
                let line =
                    format!("lpos {key} {element} rank {sign}{} count {count} maxlen {maxlen}", skipped + 1);
                (line, format!("*{}|{}", found.len(), found.concat()))
            }
            1 => {
                found.truncate(most);
                found.sort_unstable();
                found.iter().rev().for_each(|index| _ = self.lists[key].remove(*index));
                let sign = if count == 0 { "" } else { sign };
                (format!("lrem {key} {sign}{count} {element}"), format!(":{}|", found.len()))
            }
            _ => {
                let (new, side) = (self.element(), if is_left { "before" } else { "after" });
                let line = format!("linsert {key} {side} {element} {new}");
                let Some(index) = found.iter().min() else {
                    return (line, if len == 0 { ":0|" } else { ":-1|" }.into());
                };
                self.lists[key].insert(index + usize::from(!is_left), new);
                (line, format!(":{}|", len + 1))
            }
        }
    }
}

#[test]
fn random_list_commands_match_a_model_before_and_after_snapshot_restore() {
    const COMMANDS: usize = 20_000;
    let mut model = Model { rng: Rng::new(55), lists: Default::default() };
    let (mut clients, mut longest, mut removals) = (vec![Client::at_level(1)], 0, 0);
    for n in 0..COMMANDS {
        if n == COMMANDS / 2 {
            assert!(model.lists[3].len() > 1_000, "the snapshot has a large list");
            clients.push(clients[0].restored());
        }
        let existed = !model.lists[0].is_empty();
        let (line, reply) = model.next();
        for client in &mut clients {
            assert_eq!(client.say(&line), reply, "command {n}: {line}");
        }
        assert!(
            clients.iter().all(|it| it.store.digest() == clients[0].store.digest()),
            "command {n}: {line}"
        );
        longest = longest.max(model.lists[3].len());
        removals += usize::from(existed && model.lists[0].is_empty());
        for (key, list) in model.lists.iter().enumerate().filter(|_| n % 500 == 499) {
            for client in &mut clients {
                assert_eq!(client.say(&format!("lrange {key} 0 -1")), array(list.iter()), "command {n}");
                assert_eq!(client.say(&format!("exists {key}")), format!(":{}|", u8::from(!list.is_empty())));
            }
        }
    }
    assert!(longest >= LENGTHS[3] && removals > 100, "{longest} {removals}");
    assert_eq!(clients[0].restored().store.usage().bytes, clients[1].store.usage().bytes);
}
