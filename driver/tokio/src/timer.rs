//! The two things that wake the task of a machine, apart from its streams: other threads, and its deadline.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

use quorate_core::time::Micros;
use tokio::time::{Sleep, sleep_until};

use crate::clock::Clock;

/// Wakes a task, once that exists. An earlier wake-up is not needed, because the first turn collects all input.
#[derive(Debug, Default)]
pub(crate) struct TaskWaker(OnceLock<Waker>);

impl TaskWaker {
    /// Makes the current task the one that is woken.
    pub(crate) async fn attach(&self) {
        let _ = self.0.set(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.get().inspect(|waker| waker.wake_by_ref());
    }
}

pub(crate) struct Timer {
    sleep: Pin<Box<Sleep>>,
    /// The time for which `sleep` is set.
    armed: Micros,
    has_fired: bool,
}

impl Timer {
    pub(crate) fn new(clock: &Clock) -> Self {
        Self { sleep: Box::pin(sleep_until(clock.instant(0))), armed: 0, has_fired: false }
    }

    /// Returns whether the timer has fired. Call this at the beginning of each turn.
    pub(crate) fn check(&mut self, cx: &mut Context<'_>) -> bool {
        self.has_fired = self.sleep.as_mut().poll(cx).is_ready();
        self.has_fired
    }

    /// Sets the timer at the end of a turn that began at `now`. Returns `Ready` if the next turn is `due` already.
    pub(crate) fn set(&mut self, clock: &Clock, now: Micros, due: Micros, cx: &mut Context<'_>) -> Poll<()> {
        if due <= now {
            return Poll::Ready(());
        }
        // A timer that fires too early only costs an idle turn, so it is not moved back.
        if self.has_fired || due < self.armed {
            self.armed = due;
            self.sleep.as_mut().reset(clock.instant(due));
            return self.sleep.as_mut().poll(cx);
        }
        Poll::Pending
    }
}
