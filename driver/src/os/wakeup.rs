//! Wakes the event loop from another thread. This takes a system call only if the loop sleeps.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering, fence};

use mio::{Poll, Token, Waker};

/// A waker that knows whether the loop sleeps.
#[derive(Debug)]
pub struct Wakeup {
    waker: Waker,
    asleep: AtomicBool,
    /// Whether a thread has notified the loop since the last check.
    notified: AtomicBool,
}

impl Wakeup {
    /// Wakes `poll` with an event for `token`.
    pub fn new(poll: &Poll, token: Token) -> io::Result<Self> {
        Ok(Self {
            waker: Waker::new(poll.registry(), token)?,
            asleep: AtomicBool::new(false),
            notified: AtomicBool::new(false),
        })
    }

    /// Wakes the loop. Another thread calls this after it has added something that the loop must
    /// process.
    pub fn notify(&self) {
        self.notified.store(true, Ordering::Release);
        // Either this thread sees `asleep`, or the loop sees `notified` when it checks again after setting
        // `asleep`. The two fences rule out that both miss.
        fence(Ordering::SeqCst);
        if self.asleep.swap(false, Ordering::SeqCst) {
            // A failed wake-up only delays the loop until its next timer.
            let _ = self.waker.wake();
        }
    }

    /// Whether [`notify`](Self::notify) was called since the last call of this function.
    pub fn was_notified(&self) -> bool {
        // Most turns end here, at the price of a plain load.
        self.notified.load(Ordering::Acquire) && self.notified.swap(false, Ordering::AcqRel)
    }

    /// The loop calls this before it checks [`was_notified`](Self::was_notified) for the last time and
    /// sleeps.
    pub fn before_sleep(&self) {
        self.asleep.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    /// The loop calls this when it wakes up. Until it sleeps again, a notification takes no system call.
    pub fn after_sleep(&self) {
        self.asleep.store(false, Ordering::Relaxed);
    }
}

/// The threads of the disk know no poll. They take a [`std::task::Waker`].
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
    fn no_notification_is_lost() {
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
    fn a_loop_that_is_awake_gets_no_event() {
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
