//! Puts the event loop to sleep, and reuses one kernel timer for many sleeps.
//!
//! A poll with a timeout starts and cancels a kernel timer on every call. If that timer is the CPU's next to
//! expire, both operations reprogram the hardware, which is slow in a virtual machine. On Linux the poll
//! therefore has no timeout. Instead a `timerfd` ends the sleep, and it is set again only if it has already
//! fired or would fire too late.

use std::io;
use std::time::Duration;

use mio::{Events, Poll, Token};
use quorate::time::Micros;

use super::busy_poll::{BusyPoll, Polling};
use crate::os::clock::Clock;

/// Waits on a poll until an event arrives or a timeout expires.
#[derive(Debug)]
pub(crate) struct SleepTimer {
    timer: Timer,
    /// The busy-polling state for each kind of wait (`Awaited`). `None` on a single-CPU machine, where
    /// busy-polling would take the CPU away from the sender of the next event.
    busy: Option<[BusyPoll; 2]>,
}

impl SleepTimer {
    /// Creates the timer and registers it with `poll` under `token`. Events for that token only end a sleep,
    /// and need no handling.
    pub(crate) fn new(poll: &Poll, token: Token) -> io::Result<Self> {
        Self::with_processors(poll, token, std::thread::available_parallelism().map_or(1, usize::from))
    }

    fn with_processors(poll: &Poll, token: Token, processors: usize) -> io::Result<Self> {
        Ok(Self { timer: Timer::new(poll, token)?, busy: (processors > 1).then(Default::default) })
    }

    /// Waits for events for up to `time` microseconds from `now`, rounded up to milliseconds. May return early.
    /// May [poll](super::busy_poll) in a busy loop for the first `limit` microseconds.
    pub(crate) fn wait(
        &mut self,
        poll: &mut Poll,
        events: &mut Events,
        clock: &Clock,
        now: Micros,
        time: Micros,
        Polling { awaited, limit }: Polling,
    ) -> io::Result<()> {
        if time == 0 {
            return poll.poll(events, Some(Duration::ZERO));
        }
        let timeout = self.timer.timeout(now, time.next_multiple_of(1_000))?;
        let Some(busy) = self.busy.as_mut().filter(|_| limit > 0) else { return poll.poll(events, timeout) };
        let busy = &mut busy[awaited as usize];
        events.clear();
        while busy.pays() && events.is_empty() && clock.mono().saturating_sub(now) < limit.min(time) {
            poll.poll(events, Some(Duration::ZERO))?;
        }
        if events.is_empty() {
            poll.poll(events, timeout)?;
        }
        busy.count(events.iter().count(), clock.mono().saturating_sub(now), limit);
        Ok(())
    }
}

#[cfg(target_os = "linux")]
#[derive(Debug)]
struct Timer {
    file: std::os::fd::OwnedFd,
    /// The earliest time at which the armed timer fires.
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

    /// Arms the timer if necessary, so that the poll returns within `time`. Returns the timeout to pass to the
    /// poll, which is `None` on Linux.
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
    use crate::event_loop::sleep::busy_poll::Awaited;

    #[test]
    #[cfg(target_os = "linux")]
    fn timerfd_is_rearmed_only_if_it_has_fired_or_would_fire_too_late() {
        let mut timer = Timer::new(&Poll::new().unwrap(), Token(0)).unwrap();
        let fires_at = [(0, 9_000), (10, 9_000), (20, 1_000), (1_020, 5_000)].map(|(now, time)| {
            timer.timeout(now, time).unwrap();
            timer.fires_at
        });
        assert_eq!(fires_at, [9_000, 9_000, 1_020, 6_020]);
    }

    /// Runs 40 rounds of `waits`, each ended by an event. Returns, for each kind of wait, whether the timer
    /// would busy-poll afterwards.
    fn polls_after(processors: usize, waits: &[Polling]) -> [bool; 2] {
        let (mut poll, clock) = (Poll::new().unwrap(), Clock::start());
        let mut sleep_timer = SleepTimer::with_processors(&poll, Token(0), processors).unwrap();
        let waker = mio::Waker::new(poll.registry(), Token(1)).unwrap();
        let mut events = Events::with_capacity(2);
        // Each wait below passes 0 as its start time, so after this sleep every wait appears to take at least a
        // millisecond.
        std::thread::sleep(Duration::from_millis(1));
        for &polling in waits.iter().cycle().take(40 * waits.len()) {
            waker.wake().unwrap();
            sleep_timer.wait(&mut poll, &mut events, &clock, 0, 1_000, polling).unwrap();
        }
        sleep_timer.busy.map_or([false; 2], |busy| busy.map(|kind| kind.pays()))
    }

    /// A limit so high that every wait counts as short, however busy the test machine is.
    const SHORT: Polling = Polling { awaited: Awaited::Request, limit: Micros::MAX };

    #[test]
    fn busy_polling_is_disabled_on_a_single_cpu() {
        assert_eq!([1, 2].map(|processors| polls_after(processors, &[SHORT])), [[false; 2], [true, false]]);
    }

    #[test]
    fn long_disk_waits_do_not_stop_busy_polling_for_the_next_request() {
        assert_eq!(polls_after(2, &[SHORT, Polling { awaited: Awaited::Progress, limit: 1 }]), [true, false]);
    }

    #[test]
    fn wait_returns_after_its_timeout_when_no_event_arrives() {
        let (mut poll, clock) = (Poll::new().unwrap(), Clock::start());
        let mut sleep_timer = SleepTimer::new(&poll, Token(0)).unwrap();
        for _ in 0..20 {
            let now = clock.mono();
            sleep_timer
                .wait(
                    &mut poll,
                    &mut Events::with_capacity(1),
                    &clock,
                    now,
                    700,
                    Polling { limit: 1_000, ..SHORT },
                )
                .unwrap();
            assert!(clock.mono() >= now + 700);
        }
    }
}
