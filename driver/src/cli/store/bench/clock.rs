//! The benchmark's clock, and a timer with finer resolution than the timeout of `poll`.

use std::io;
use std::time::{Duration, Instant};

use mio::{Registry, Token};

use super::Nanos;

/// A monotonic clock that counts nanoseconds since its creation.
#[derive(Debug)]
pub(super) struct Clock(Instant);

impl Clock {
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    pub(super) fn now(&self) -> Nanos {
        // The cast is safe: a `u64` holds 584 years of nanoseconds.
        self.0.elapsed().as_nanos() as Nanos
    }
}

/// A timer that wakes `poll` exactly when the next command is due. The timeout of `poll` has only millisecond
/// resolution, and a late wakeup would be counted as server latency.
#[derive(Debug)]
pub(super) struct Alarm(imp::Timer);

impl Alarm {
    /// Creates an alarm that is reported as a poll event with `token`.
    pub(super) fn new(registry: &Registry, token: Token) -> io::Result<Self> {
        imp::Timer::new(registry, token).map(Self)
    }

    /// Arranges for the next poll to wake up after `left`. Returns the timeout to pass to that poll, which is
    /// at most `most`.
    pub(super) fn set(&mut self, left: Duration, most: Duration) -> io::Result<Duration> {
        // No timer is needed if the poll times out first anyway.
        if left >= most { Ok(most) } else { self.0.set(left, most) }
    }
}

#[cfg(target_os = "linux")]
mod imp {
    use std::io;
    use std::os::fd::{AsRawFd, OwnedFd};
    use std::time::Duration;

    use mio::unix::SourceFd;
    use mio::{Interest, Registry, Token};
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };

    #[derive(Debug)]
    pub(super) struct Timer(OwnedFd);

    impl Timer {
        pub(super) fn new(registry: &Registry, token: Token) -> io::Result<Self> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
            registry.register(&mut SourceFd(&timer.as_raw_fd()), token, Interest::READABLE)?;
            Ok(Self(timer))
        }

        /// Arms the timerfd. Arming also clears any earlier expiration, so the descriptor never has to be read.
        pub(super) fn set(&mut self, left: Duration, most: Duration) -> io::Result<Duration> {
            let never = Timespec { tv_sec: 0, tv_nsec: 0 };
            // Use at least 1 ns, because a value of 0 disarms the timer.
            let nanos = left.subsec_nanos().max(u32::from(left.is_zero()));
            let value = Timespec { tv_sec: left.as_secs() as _, tv_nsec: nanos as _ };
            timerfd_settime(
                &self.0,
                TimerfdTimerFlags::empty(),
                &Itimerspec { it_interval: never, it_value: value },
            )?;
            Ok(most)
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod imp {
    use std::io;
    use std::time::Duration;

    use mio::{Registry, Token};

    #[derive(Debug)]
    pub(super) struct Timer;

    impl Timer {
        pub(super) fn new(_: &Registry, _: Token) -> io::Result<Self> {
            Ok(Self)
        }

        /// This platform has no precise timer, so wake up 2 ms early and busy-poll for the remaining time.
        pub(super) fn set(&mut self, left: Duration, _: Duration) -> io::Result<Duration> {
            Ok(left.saturating_sub(Duration::from_millis(2)))
        }
    }
}
