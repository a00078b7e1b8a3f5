//! Carries the standing of a node, and the results of calls, to the doors at which it serves remote clients.

use std::sync::Mutex;
use std::task::Waker;

use quorate_core::clerk::CallError;
use quorate_core::internal::DoorDirectory;
use quorate_core::internal::metrics::DoorCounts;
use quorate_core::node::embedded::Standing;
use quorate_core::replica::Outcome;

use crate::lock;

/// A door's tag for a call, and the call's result.
pub(crate) type Answer = (u64, Result<Outcome, CallError>);

pub(crate) struct Doors {
    /// The name of the cluster, or the empty text.
    pub(crate) cluster: String,
    pub(crate) max_command: usize,
    news: Mutex<News>,
}

struct News {
    /// `None` once the node has ended.
    standing: Option<Standing>,
    /// The doors, by their numbers.
    doors: Vec<Door>,
}

struct Door {
    answers: Vec<Answer>,
    /// The doors of all members, if they have changed since this door's last step.
    directory: Option<DoorDirectory>,
    waker: Waker,
    /// Whether the door's watches wait for the next change of the standing.
    awaits_change: bool,
    counts: DoorCounts,
}

impl Doors {
    pub(crate) fn new(cluster: String, max_command: usize) -> Self {
        let news = News { standing: Some(Standing::default()), doors: Vec::new() };
        Self { cluster, max_command, news: Mutex::new(news) }
    }

    /// Adds a door that `waker` wakes, and returns its number.
    pub(crate) fn add(&self, waker: Waker) -> u32 {
        let doors = &mut lock(&self.news).doors;
        doors.push(Door {
            answers: Vec::new(),
            directory: None,
            waker,
            awaits_change: false,
            counts: DoorCounts::default(),
        });
        doors.len() as u32 - 1
    }

    /// Publishes the outcome of a step, and wakes the doors that it concerns.
    pub(crate) fn publish(&self, standing: Standing, answers: impl Iterator<Item = (u32, Answer)>) {
        let (mut news, mut wakers) = (lock(&self.news), Vec::new());
        if news.standing.replace(standing) != Some(standing) {
            for door in news.doors.iter_mut().filter(|it| it.awaits_change) {
                door.awaits_change = false;
                wakers.push(door.waker.clone());
            }
        }
        for (door, answer) in answers {
            let door = &mut news.doors[door as usize];
            wakers.extend(door.answers.is_empty().then(|| door.waker.clone()));
            door.answers.push(answer);
        }
        drop(news);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Gives all doors the node's new `directory`.
    pub(crate) fn publish_directory(&self, directory: &DoorDirectory) {
        let (mut news, mut wakers) = (lock(&self.news), Vec::new());
        for door in &mut news.doors {
            door.directory = Some(directory.clone());
            wakers.push(door.waker.clone());
        }
        drop(news);
        wakers.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn end(&self) {
        let mut news = lock(&self.news);
        news.standing = None;
        let wakers = Vec::from_iter(news.doors.iter().map(|it| it.waker.clone()));
        drop(news);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Moves the answers for `door` into `empty`. Returns the node's standing, or `None` if the node has ended, and the
    /// node's directory if that is new.
    pub(crate) fn take(
        &self,
        door: u32,
        empty: &mut Vec<Answer>,
    ) -> (Option<Standing>, Option<DoorDirectory>) {
        let news = &mut *lock(&self.news);
        let door = &mut news.doors[door as usize];
        std::mem::swap(&mut door.answers, empty);
        (news.standing, door.directory.take())
    }

    /// Takes the figures of `door` after its step. With `seen`, the door is woken as soon as the standing is another.
    pub(crate) fn report(&self, door: u32, counts: DoorCounts, seen: Option<Standing>) {
        let mut news = lock(&self.news);
        let has_changed = seen.is_some() && seen != news.standing;
        let door = &mut news.doors[door as usize];
        (door.counts, door.awaits_change) = (counts, seen.is_some());
        let waker = has_changed.then(|| door.waker.clone());
        drop(news);
        waker.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn metrics(&self) -> String {
        let counts = Vec::from_iter(lock(&self.news).doors.iter().map(|it| it.counts));
        DoorCounts::metrics(&counts)
    }
}
