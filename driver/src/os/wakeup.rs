//! Wakes the event loop from another thread. A system call is needed only if the loop is asleep.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use mio::{Poll, Token, Waker};

/// A waker that tracks whether the event loop is asleep, to avoid needless system calls.
#[derive(Debug)]
pub struct Wakeup {
    waker: Waker,
    asleep: AtomicBool,
    /// Whether a thread has notified the loop since the last check.
    notified: AtomicBool,
}

impl Wakeup {
    /// Creates a waker that interrupts `poll` with an event for `token`.
    pub fn new(poll: &Poll, token: Token) -> io::Result<Self> {
        Ok(Self {
            waker: Waker::new(poll.registry(), token)?,
            asleep: AtomicBool::new(false),
            notified: AtomicBool::new(false),
        })
    }

    /// Wakes the event loop. Another thread calls this after it has queued something for the loop.
    pub fn notify(&self) {
        self.notified.store(true, Ordering::Release);
        // Either this thread sees `asleep`, or the loop sees `notified` when it checks again after setting
        // `asleep`. This fence and the fence in `before_sleep` prevent a lost wake-up, in which both miss the
        // other's store.
        fence(Ordering::SeqCst);
        if self.asleep.swap(false, Ordering::SeqCst) {
            // Ignore errors: a failed wake-up only delays the event loop until its next timer.
            let _ = self.waker.wake();
        }
    }

    /// Returns whether [`notify`](Self::notify) has been called since the last check, and clears the flag.
    pub fn was_notified(&self) -> bool {
        // Fast path: the flag is usually clear, and a plain load is cheaper than a swap.
        self.notified.load(Ordering::Acquire) && self.notified.swap(false, Ordering::AcqRel)
    }

    /// Marks the event loop as asleep. The loop calls this before its last check of
    /// [`was_notified`](Self::was_notified) ahead of the poll.
    pub fn before_sleep(&self) {
        self.asleep.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    /// Marks the event loop as awake. Until the loop sleeps again, notifications need no system call.
    pub fn after_sleep(&self) {
        self.asleep.store(false, Ordering::Relaxed);
    }
}

/// Lets the disk threads, which know nothing about the poll, wake the event loop through a
/// [`std::task::Waker`].
impl std::task::Wake for Wakeup {
    fn wake(self: std::sync::Arc<Self>) {
        self.notify();
    }

    fn wake_by_ref(self: &std::sync::Arc<Self>) {
        self.notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::Events;
    use std::sync::Arc;
    use std::sync::mpsc::{channel, sync_channel};
    use std::thread;
    use std::time::Duration;

    #[test]
    fn wakeup_never_loses_a_notification_that_races_with_sleep() {
        const ROUNDS: u32 = 20_000;
        let mut poll = Poll::new().unwrap();
        let wakeup = Arc::new(Wakeup::new(&poll, Token(0)).unwrap());
        let (question, questions) = channel();
        let (answer, answers) = sync_channel(1);
        let notifier = Arc::clone(&wakeup);
        let other = thread::spawn(move || {
            for n in questions {
                answer.send(n).unwrap();
                notifier.notify();
            }
        });
        let mut events = Events::with_capacity(4);
        for n in 0..ROUNDS {
            question.send(n).unwrap();
            loop {
                wakeup.before_sleep();
                if wakeup.was_notified() {
                    wakeup.after_sleep();
                    assert_eq!(answers.try_recv(), Ok(n));
                    break;
                }
                poll.poll(&mut events, Some(Duration::from_secs(10))).unwrap();
                wakeup.after_sleep();
                assert!(!events.is_empty(), "the notification of round {n} was lost");
            }
        }
        drop(question);
        other.join().unwrap();
    }

    #[test]
    fn notify_creates_a_poll_event_only_while_the_loop_is_asleep() {
        let mut poll = Poll::new().unwrap();
        let wakeup = Wakeup::new(&poll, Token(0)).unwrap();
        let mut events = Events::with_capacity(4);
        wakeup.notify();
        poll.poll(&mut events, Some(Duration::ZERO)).unwrap();
        assert!(events.is_empty());
        wakeup.before_sleep();
        wakeup.notify();
        poll.poll(&mut events, Some(Duration::ZERO)).unwrap();
        assert!(!events.is_empty());
    }
}
