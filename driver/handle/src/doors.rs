//! Carries the standing of a node, and the results of calls, to the doors at which it serves remote clients.

use std::sync::Mutex;
use std::task::Waker;

use quorate_core::clerk::CallError;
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
    /// The answers for each door, by its number.
    doors: Vec<(Vec<Answer>, Waker)>,
}

impl Doors {
    pub(crate) fn new(cluster: String, max_command: usize) -> Self {
        let news = News { standing: Some(Standing::default()), doors: Vec::new() };
        Self { cluster, max_command, news: Mutex::new(news) }
    }

    /// Adds a door that `waker` wakes, and returns its number.
    pub(crate) fn add(&self, waker: Waker) -> u32 {
        let doors = &mut lock(&self.news).doors;
        doors.push((Vec::new(), waker));
        doors.len() as u32 - 1
    }

    /// Publishes the outcome of a step, which wakes each door at most once.
    pub(crate) fn publish(&self, standing: Standing, answers: impl Iterator<Item = (u32, Answer)>) {
        let (mut news, mut wakers) = (lock(&self.news), Vec::new());
        news.standing = Some(standing);
        for (door, answer) in answers {
            let (waiting, waker) = &mut news.doors[door as usize];
            wakers.extend(waiting.is_empty().then(|| waker.clone()));
            waiting.push(answer);
        }
        drop(news);
        wakers.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn end(&self) {
        let mut news = lock(&self.news);
        news.standing = None;
        let wakers = Vec::from_iter(news.doors.iter().map(|it| it.1.clone()));
        drop(news);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Moves the answers for `door` into `empty`. Returns the node's standing, or `None` if the node has ended.
    pub(crate) fn take(&self, door: u32, empty: &mut Vec<Answer>) -> Option<Standing> {
        let mut news = lock(&self.news);
        std::mem::swap(&mut news.doors[door as usize].0, empty);
        news.standing
    }
}
