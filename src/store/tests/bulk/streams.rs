//! Runs random stream commands, and compares the replies with a simple reference model. A second store runs the
//! same commands but is periodically restored from its own snapshot, and must keep the same digest.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::replica::StateMachine;
use quorate_core::rng::Rng;
use quorate_store::kv::test_client::Client;

#[derive(Clone)]
struct Delivery {
    consumer: String,
    at: u64,
    count: u64,
}

#[derive(Default)]
struct Group {
    last: u64,
    pending: BTreeMap<u64, Delivery>,
}

/// A reference model of the stream `s` and its three groups. Every entry has an ID of the form `n-0` and a
/// single field `f`.
#[derive(Default)]
struct Model {
    entries: BTreeMap<u64, String>,
    last: u64,
    groups: [Group; 3],
}

fn bulk(text: &str) -> String {
    format!("${}|{text}|", text.len())
}

fn id(id: u64) -> String {
    bulk(&format!("{id}-0"))
}

fn array(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<_> = items.into_iter().collect();
    format!("*{}|{}", items.len(), items.concat())
}

fn entry((number, value): (&u64, &String)) -> String {
    format!("*2|{}*2|$1|f|{}", id(*number), bulk(value))
}

impl Model {
    /// Picks a random command and applies it to the model. Returns the command line and the expected reply.
    fn step(&mut self, rng: &mut Rng, now: u64) -> (String, String) {
        let (g, consumer) = (rng.below(3) as usize, format!("c{}", rng.below(4) * rng.below(20)));
        let (from, count) = (rng.below(self.last + 2), 1 + (rng.below(12) * rng.below(12)) as usize);
        let Self { entries, last, groups } = self;
        let group = &mut groups[g];
        let delivery = |count| Delivery { consumer: consumer.clone(), at: now, count };
        let some_pending: Vec<u64> =
            group.pending.range(from..).step_by(2).take(count).map(|it| *it.0).collect();
        let listed = some_pending.iter().fold(String::from("0"), |all, id| format!("{all} {id}"));
        match rng.below(400) {
            0 => {
                *group = Group::default();
                (format!("xgroup destroy s {g}"), ":1|".into())
            }
            1 => {
                let kept = entries.split_off(&(from / 2));
                (
                    format!("xtrim s minid {}", from / 2),
                    format!(":{}|", core::mem::replace(entries, kept).len()),
                )
            }
            2..6 => {
                group.last = from;
                (format!("xgroup setid s {g} {from}"), "+OK|".into())
            }
            6..12 => {
                let before = group.pending.len();
                group.pending.retain(|_, it| it.consumer != consumer);
                (
                    format!("xgroup delconsumer s {g} {consumer}"),
                    format!(":{}|", before - group.pending.len()),
                )
            }
            12..30 => (format!("xdel s {from}"), format!(":{}|", entries.remove(&from).iter().count())),
            30..60 => {
                let new: Vec<_> = entries.range(group.last + 1..).take(count).collect();
                group.pending.extend(new.iter().map(|it| (*it.0, delivery(1))));
                group.last = new.last().map_or(group.last, |it| *it.0);
                let reply = format!("%1|$1|s|{}", array(new.iter().copied().map(entry)));
                let line = format!("xreadgroup group {g} {consumer} count {count} streams s >");
                (line, if new.is_empty() { "_|".into() } else { reply })
            }
            60..70 => {
                let own =
                    group.pending.range_mut(from + 1..).filter(|it| it.1.consumer == consumer).take(count);
                let shown = own.map(|(number, old)| match entries.get_key_value(number) {
                    Some(found) => {
                        *old = delivery(old.count + 1);
                        entry(found)
                    }
                    None => format!("*2|{}_|", id(*number)),
                });
                let line = format!("xreadgroup group {g} {consumer} count {count} streams s {from}");
                (line, format!("%1|$1|s|{}", array(shown)))
            }
            70..80 => {
                group.pending.retain(|id, _| !some_pending.contains(id));
                (format!("xack s {g} {listed}"), format!(":{}|", some_pending.len()))
            }
            80..95 => {
                let mut claimed = vec![];
                for number in &some_pending {
                    let old = group.pending[number].clone();
                    match entries.get_key_value(number) {
                        None => _ = group.pending.remove(number),
                        Some(found) if now - old.at >= 50 => {
                            group.pending.insert(*number, delivery(old.count + 1));
                            claimed.push(entry(found));
                        }
                        Some(_) => {}
                    }
                }
                (format!("xclaim s {g} {consumer} 50 {listed}"), array(claimed))
            }
            95..120 => {
                let only = if rng.chance(1, 2) { &consumer[..] } else { "" };
                let all = group.pending.range(from..).filter(|it| only.is_empty() || it.1.consumer == only);
                let shown = all.take(count).map(|(number, it)| {
                    format!("*4|{}{}:{}|:{}|", id(*number), bulk(&it.consumer), now - it.at, it.count)
                });
                (format!("xpending s {g} {from} + {count} {only}"), array(shown))
            }
            120..130 => (format!("xpending s {g}"), group.summary()),
            130..140 => {
                let shown = entries.range(..=from).rev().take(count).map(entry);
                (format!("xrevrange s {from} - count {count}"), array(shown))
            }
            _ => {
                let value = "v".repeat(if rng.chance(1, 100) { 9_000 } else { 1 + rng.below(40) as usize });
                *last += 1 + rng.below(30);
                entries.insert(*last, value.clone());
                (format!("xadd s {last} f {value}"), id(*last))
            }
        }
    }
}

impl Group {
    fn summary(&self) -> String {
        let Some((first, last)) = self.pending.keys().next().zip(self.pending.keys().next_back()) else {
            return "*4|:0|_|_|_|".into();
        };
        let names: BTreeSet<_> = self.pending.values().map(|it| &it.consumer).collect();
        let count = |name| format!("{}", self.pending.values().filter(|it| it.consumer == name).count());
        let owners = names.into_iter().map(|name| array([bulk(name), bulk(&count(&name[..]))]));
        format!("*4|:{}|{}{}{}", self.pending.len(), id(*first), id(*last), array(owners))
    }
}

#[test]
fn random_stream_commands_match_a_model_across_snapshots() {
    const STEPS: usize = 8_000;
    let (mut rng, mut model) = (Rng::new(1), Model::default());
    let (mut clients, mut forks) = ([Client::at_level(1), Client::at_level(1)], vec![]);
    let mut longest = 0;
    for step in 0..STEPS {
        let (line, reply) = model.step(&mut rng, clients[0].ms);
        for client in &mut clients {
            if step == 0 {
                (0..3).for_each(|g| _ = client.say(&format!("xgroup create s {g} 0 mkstream")));
            }
            client.check(&[(&line, &reply)]);
            if line.starts_with("xgroup destroy") {
                client.check(&[(&format!("{} 0", line.replace("destroy", "create")), "+OK|")]);
            }
            client.tick(1, 0);
        }
        assert_eq!(clients[0].store.digest(), clients[1].store.digest(), "{line}");
        if step % (STEPS / 4) == STEPS / 8 {
            clients[1] = clients[1].restored();
            let mut fork = clients[0].restored();
            fork.store = clients[0].store.fork_state().expect("the store can fork");
            forks.push((fork.say("xinfo stream s full count 0"), fork));
        }
        longest = longest.max(model.groups[0].pending.len());
    }
    assert!(longest > 600, "{longest}: the index has no inner nodes");
    assert!(forks.into_iter().all(|(then, mut fork)| fork.say("xinfo stream s full count 0") == then));
}
