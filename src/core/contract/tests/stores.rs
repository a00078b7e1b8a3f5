//! Log stores, disks and state machines.

use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::contract::*;
use crate::raft::{testing::configuration, *};
use crate::replica::{Request, testing::Tape};
use crate::storage::DiskReply;

fn said(check: impl FnOnce()) -> String {
    catch_unwind(AssertUnwindSafe(check)).err().map(|it| *it.downcast().unwrap()).unwrap_or_default()
}

struct Store(&'static str, Recovered);

impl LogStore for Store {
    fn persist(&mut self, write: &Persist) -> Result<(), Box<dyn Error>> {
        let (habit, log) = (self.0, &mut self.1);
        let mut entries = log.entries.to_vec();
        log.vote = match (habit, write.vote) {
            ("only buffers", _) => return Ok(()),
            ("resets the vote", None) => HardState::default(),
            ("votes only in a new term", Some(vote)) if vote.term == log.vote.term => log.vote,
            (_, vote) => vote.unwrap_or(log.vote),
        };
        if let Some(switch) = &write.snapshot {
            let keeps = (switch.keeps_suffix || habit == "keeps every suffix") && habit != "keeps no suffix";
            entries.retain(|it| keeps && it.id.index > switch.snapshot.id.last.index);
            log.snapshot = Some(switch.snapshot.clone());
        }
        let last = entries.last().map_or(0, |it| it.id.index);
        for new in write.entries.iter() {
            match habit {
                "only appends" => {}
                "truncates only with a vote" if write.vote.is_none() => {}
                "keeps the last entry" if write.entries[0].id.index == last => {}
                "only overwrites" => entries.retain(|it| it.id.index != new.id.index),
                _ => entries.retain(|it| it.id.index < new.id.index),
            }
            let id = match habit {
                "stores the current term" => LogId::new(log.vote.term, new.id.index),
                "stores one term for a write" => LogId::new(write.entries[0].id.term, new.id.index),
                "stores indexes of 32 bits" => LogId::new(new.id.term, new.id.index & 0xffff_ffff),
                _ => new.id,
            };
            entries.push(Entry { id, ..new.clone() });
        }
        entries.sort_by_key(|it| it.id.index);
        (log.entries, log.commit) = (entries.into(), write.commit);
        Ok(())
    }

    fn reopen(&mut self) -> Result<Recovered, Box<dyn Error>> {
        self.1.life += 1;
        let (mut log, mut entries) = (self.1.clone(), self.1.entries.to_vec());
        match self.0 {
            "forgets the vote" => log.vote.vote = None,
            "forgets the snapshot" => log.snapshot = None,
            "forgets the commit index" => log.commit = 0,
            "forgets stamps" => entries.iter_mut().for_each(|it| it.stamp = Stamp::default()),
            "loses the last entry" if entries.len() > 1 => drop(entries.pop()),
            "sorts by little-endian keys" => entries.sort_by_key(|it| it.id.index.to_le_bytes()),
            "commits all" => log.commit = entries.last().map_or(0, |it| it.id.index),
            "counts no starts" => log.life = 1,
            _ => {}
        }
        Ok(Recovered { entries: entries.into(), ..log })
    }
}

fn formed() -> Recovered {
    Recovered::formed(DiskId(1), &configuration(&[1, 2, 3], &[]))
}

#[test]
fn correct_log_stores_pass() {
    check_log_store(&mut Store("", formed()));
    check_log_store(&mut Store("", Recovered { entries: Entries::empty(), commit: 0, ..formed() }));
    check_log_store(&mut Store("forgets the commit index", formed()));
}

#[test]
fn wrong_log_stores_are_named_by_their_rule() {
    for (habit, rule) in [
        ("only buffers", "durable-first"),
        ("forgets the vote", "keep-vote"),
        ("resets the vote", "keep-vote"),
        ("votes only in a new term", "keep-vote"),
        ("only appends", "truncate-log"),
        ("only overwrites", "truncate-log"),
        ("truncates only with a vote", "truncate-log"),
        ("keeps the last entry", "truncate-log"),
        ("stores the current term", "keep-entries"),
        ("stores one term for a write", "keep-entries"),
        ("stores indexes of 32 bits", "keep-entries"),
        ("forgets the snapshot", "switch-snapshot"),
        ("keeps every suffix", "switch-snapshot"),
        ("keeps no suffix", "switch-snapshot"),
        ("forgets stamps", "keep-entries"),
        ("loses the last entry", "keep-entries"),
        ("sorts by little-endian keys", "keep-entries"),
        ("commits all", "commit-hint"),
        ("counts no starts", "keep-identity"),
    ] {
        let text = said(|| check_log_store(&mut Store(habit, formed())));
        assert!(text.starts_with(&format!("the rule `{rule}`")), "{habit}: {text}");
    }
}

#[test]
fn wrong_disk_is_named_by_its_rule() {
    assert!(said(|| check_disk(|_| Ok(DiskReply::Done))).starts_with("the rule `disk-operations`"));
}

#[test]
fn machine_check_runs_without_a_clock() {
    let request = |is_write| if is_write { Request::Write("a".into()) } else { Request::Read("".into()) };
    check_machine::<Tape>(|rng| request(rng.chance(1, 20)));
}
