//! A queue whose items are handled in their order, on a thread of its own or on those of a [`Pool`].

use std::any::Any;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::{fmt, io, iter, thread};

use crate::pool::Pool;

/// Handles the first item, and as many of those that wait behind it as it likes.
type Handler<T> = Box<dyn FnMut(T, &mut dyn Iterator<Item = T>) + Send>;

/// When this value is dropped, the queued items are still handled, and then the handler is dropped.
pub struct Lane<T> {
    submit: Sender<T>,
    fate: Arc<Fate>,
    /// Present unless the lane has a thread of its own.
    turns: Option<Arc<Turns<T>>>,
}

#[derive(Default)]
struct Fate {
    /// Set before the waker is woken for the panic.
    has_panicked: AtomicBool,
    panic: Mutex<Option<Box<dyn Any + Send>>>,
    has_ended: Mutex<bool>,
    ended: Condvar,
}

/// The side of a lane that handles the items.
struct Consumer<T> {
    items: Receiver<T>,
    handler: Handler<T>,
    waker: Waker,
    /// This comes last, so that the handler and all that it holds are gone when the end is reported.
    end: End,
}

struct End(Arc<Fate>);

/// A lane's turns on the threads of a pool.
struct Turns<T> {
    pool: Pool,
    /// The items that were sent and not handled. Whoever raises this from 0 begins a turn.
    waiting: AtomicUsize,
    consumer: Mutex<Option<Consumer<T>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Drop for End {
    fn drop(&mut self) {
        *lock(&self.0.has_ended) = true;
        self.0.ended.notify_all();
    }
}

impl<T> Consumer<T> {
    /// Handles `first`, and up to `most` further items. Returns the number of those, or `None` after a panic.
    fn handle(&mut self, first: T, most: usize) -> Option<usize> {
        let mut taken = 0;
        let mut rest = self.items.try_iter().take(most).inspect(|_| taken += 1);
        let Err(cause) = panic::catch_unwind(AssertUnwindSafe(|| (self.handler)(first, &mut rest))) else {
            return Some(taken);
        };
        *lock(&self.end.0.panic) = Some(cause);
        self.end.0.has_panicked.store(true, Ordering::Release);
        self.waker.wake_by_ref();
        None
    }

    fn serve(mut self) {
        iter::from_fn(|| self.handle(self.items.recv().ok()?, usize::MAX)).for_each(drop);
    }
}

impl<T: Send + 'static> Turns<T> {
    fn begin(self: &Arc<Self>) {
        let turns = Arc::clone(self);
        self.pool.run(move || turns.take_turn());
    }

    /// Calls the handler until no item is left. If other lanes wait for a thread, this lane goes to the end of their line.
    fn take_turn(self: Arc<Self>) {
        let mut consumer = lock(&self.consumer);
        loop {
            // An item is counted after it was sent, and must not be taken before that.
            let behind = self.waiting.load(Ordering::Acquire) - 1;
            let Some(taken) = consumer.as_mut().and_then(|it| it.handle(it.items.try_recv().ok()?, behind))
            else {
                *consumer = None;
                return;
            };
            if self.waiting.fetch_sub(taken + 1, Ordering::AcqRel) == taken + 1 {
                return;
            } else if self.pool.has_backlog() {
                drop(consumer);
                return self.begin();
            }
        }
    }
}

impl<T: Send + 'static> Lane<T> {
    /// Starts a lane in `pool`, or else on a new thread with this `name`. If `handler` panics, it gets no further item, and
    /// `waker` is woken.
    pub fn start(
        name: &str,
        pool: Option<&Pool>,
        waker: Waker,
        handler: impl FnMut(T, &mut dyn Iterator<Item = T>) + Send + 'static,
    ) -> io::Result<Self> {
        let ((submit, items), fate) = (channel(), Arc::<Fate>::default());
        let consumer = Consumer { items, handler: Box::new(handler), waker, end: End(Arc::clone(&fate)) };
        let Some(pool) = pool.cloned() else {
            thread::Builder::new()
                .name(name.into())
                .stack_size(crate::STACK_BYTES)
                .spawn(|| consumer.serve())?;
            return Ok(Self { submit, fate, turns: None });
        };
        let turns = Turns { pool, waiting: AtomicUsize::new(0), consumer: Mutex::new(Some(consumer)) };
        Ok(Self { submit, fate, turns: Some(Arc::new(turns)) })
    }

    /// Queues `item`. After a panic of the handler, the item is dropped.
    #[inline]
    pub fn send(&self, item: T) {
        let _ = self.submit.send(item);
        if let Some(turns) = &self.turns
            && turns.waiting.fetch_add(1, Ordering::AcqRel) == 0
        {
            turns.begin();
        }
    }
}

impl<T> Lane<T> {
    /// Returns `false` if the handler has panicked.
    #[inline]
    pub fn is_alive(&self) -> bool {
        !self.fate.has_panicked.load(Ordering::Acquire)
    }

    /// Returns the payload of the handler's panic, once.
    #[inline]
    pub fn take_panic(&self) -> Option<Box<dyn Any + Send>> {
        if self.is_alive() { None } else { lock(&self.fate.panic).take() }
    }

    /// Blocks until the queued items are handled, and the handler is dropped.
    pub fn join(self) {
        let fate = Arc::clone(&self.fate);
        drop(self);
        drop(fate.ended.wait_while(lock(&fate.has_ended), |has_ended| !*has_ended));
    }
}

impl<T> fmt::Debug for Lane<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lane").field("is_alive", &self.is_alive()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lane_of_a_small_pool_keeps_its_order_and_survives_the_panic_of_another() {
        let (pool, (report, reports)) = (Pool::start("test", 2).unwrap(), channel());
        let lanes = [0, 1, 2, 3, 4].map(|lane| {
            let report = report.clone();
            let handler = move |first, rest: &mut dyn Iterator<Item = u32>| {
                assert!(lane > 0 || first < 10, "the first lane panics");
                iter::once(first).chain(rest.take(lane)).for_each(|it| report.send((lane, it)).unwrap());
            };
            Lane::start("", Some(&pool), Waker::noop().clone(), handler).unwrap()
        });
        (0..1_000).for_each(|item| lanes.iter().for_each(|it| it.send(item)));
        lanes.into_iter().for_each(Lane::join);
        let reports = Vec::from_iter(reports.try_iter());
        for (lane, count) in [(0, 10), (1, 1_000), (4, 1_000)] {
            assert!(reports.iter().filter(|it| it.0 == lane).map(|it| it.1).eq(0..count));
        }
    }
}
