//! How the event loop waits. For a client that sends one command after the other, falling asleep and
//! waking up cost more than the commands.
//!
//! * **One timer serves many sleeps.** A poll with a timeout starts and cancels a timer of the kernel each
//!   time. If that is the processor's next one, both reprogram the hardware, which is slow in a virtual
//!   machine. So on Linux the poll has no timeout, and a `timerfd` is set only when it would come too late.
//! * **A quick exchange is polled for.** After many waits in a row that one event ended within [`SHORT`],
//!   the loop polls for that long before it sleeps, and yields the processor in between. An idle node, a
//!   busy one and one with distant peers never do.

use std::io;
use std::thread;
use std::time::Duration;

use mio::{Events, Poll, Token};
use quorate::time::Micros;

use crate::clock::Clock;

/// About two wake-ups of a sleeping processor. Microseconds.
const SHORT: Micros = 100;

/// So many short waits in a row let the loop expect another. Each poll in vain starts the count again.
const STREAK: u32 = 8;

/// The waits of one poll.
#[derive(Debug)]
pub(crate) struct Sleeper {
    timer: Timer,
    streak: Streak,
}

impl Sleeper {
    /// Events of `token` only end a sleep.
    pub(crate) fn new(poll: &Poll, token: Token) -> io::Result<Self> {
        Ok(Self { timer: Timer::new(poll, token)?, streak: Streak::default() })
    }

    /// Waits for events, from `now` on for `time` microseconds, rounded up to milliseconds. It may return
    /// early without any.
    pub(crate) fn wait(
        &mut self,
        poll: &mut Poll,
        events: &mut Events,
        clock: &Clock,
        now: Micros,
        time: Micros,
    ) -> io::Result<()> {
        if time == 0 {
            return poll.poll(events, Some(Duration::ZERO));
        }
        events.clear();
        while self.streak.is_long() && events.is_empty() && clock.mono() < now + SHORT {
            thread::yield_now();
            poll.poll(events, Some(Duration::ZERO))?;
        }
        if events.is_empty() {
            poll.poll(events, self.timer.timeout(now, time.next_multiple_of(1_000))?)?;
        }
        self.streak.count(clock.mono().saturating_sub(now), events.iter().count());
        Ok(())
    }
}

/// Short waits in a row.
#[derive(Debug, Default)]
struct Streak(u32);

impl Streak {
    fn count(&mut self, waited: Micros, events: usize) {
        self.0 = if waited < SHORT && events == 1 { self.0.saturating_add(1) } else { 0 };
    }

    fn is_long(&self) -> bool {
        self.0 >= STREAK
    }
}

#[cfg(target_os = "linux")]
#[derive(Debug)]
struct Timer {
    file: std::os::fd::OwnedFd,
    /// It has not fired before this time.
    fires_at: Micros,
}

#[cfg(target_os = "linux")]
impl Timer {
    fn new(poll: &Poll, token: Token) -> io::Result<Self> {
        use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
        use std::os::fd::AsRawFd;

        let file = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        poll.registry().register(
            &mut mio::unix::SourceFd(&file.as_raw_fd()),
            token,
            mio::Interest::READABLE,
        )?;
        Ok(Self { file, fires_at: 0 })
    }

    /// Makes sure that the poll returns after `time`, and returns the timeout that it needs for that.
    fn timeout(&mut self, now: Micros, time: Micros) -> io::Result<Option<Duration>> {
        use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};

        if self.fires_at <= now || self.fires_at > now + time {
            let it_value = Duration::from_micros(time).try_into().map_err(io::Error::other)?;
            let once = Itimerspec { it_interval: Timespec::default(), it_value };
            timerfd_settime(&self.file, TimerfdTimerFlags::empty(), &once)?;
            self.fires_at = now + time;
        }
        Ok(None)
    }
}

#[cfg(not(target_os = "linux"))]
#[derive(Debug)]
struct Timer;

#[cfg(not(target_os = "linux"))]
impl Timer {
    fn new(_: &Poll, _: Token) -> io::Result<Self> {
        Ok(Self)
    }

    fn timeout(&mut self, _: Micros, time: Micros) -> io::Result<Option<Duration>> {
        Ok(Some(Duration::from_micros(time)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_wait_or_a_busy_turn_ends_the_polling() {
        for (waited, events) in [(SHORT, 1), (1, 2), (1, 0)] {
            let mut streak = Streak::default();
            (0..STREAK).for_each(|_| streak.count(SHORT - 1, 1));
            assert!(streak.is_long());
            streak.count(waited, events);
            (1..STREAK).for_each(|_| streak.count(SHORT - 1, 1));
            assert!(!streak.is_long());
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_timer_is_set_only_if_it_has_fired_or_would_be_late() {
        let mut timer = Timer::new(&Poll::new().unwrap(), Token(0)).unwrap();
        let fires_at = [(0, 9_000), (10, 9_000), (20, 1_000), (1_020, 5_000)].map(|(now, time)| {
            timer.timeout(now, time).unwrap();
            timer.fires_at
        });
        assert_eq!(fires_at, [9_000, 9_000, 1_020, 6_020]);
    }

    #[test]
    fn every_wait_ends_without_an_event_of_a_socket() {
        let (mut poll, clock) = (Poll::new().unwrap(), Clock::start());
        let mut sleeper = Sleeper::new(&poll, Token(0)).unwrap();
        for _ in 0..3 {
            let now = clock.mono();
            sleeper.wait(&mut poll, &mut Events::with_capacity(1), &clock, now, 700).unwrap();
            assert!(clock.mono() >= now + 700);
        }
    }
}
