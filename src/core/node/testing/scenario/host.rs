//! The only part of the test kit that needs an operating system: it catches panics, finds the current run through a
//! thread-local variable, shows progress, and lets real time pass. No result depends on a clock unless the user's state reads one.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::{String, ToString};
use core::cell::{Cell, RefCell};
use core::fmt;
use core::time::Duration;
use std::io::{self, Write};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;
use std::time::Instant;

use super::referee::Referee;
use crate::time::Millis;

std::thread_local! {
    /// A node creates its states through functions without arguments, so they cannot be handed their referee.
    static REFEREE: RefCell<Option<Rc<Referee>>> = const { RefCell::new(None) };
    static LOCATION: RefCell<String> = const { RefCell::new(String::new()) };
}

pub(super) struct Panic {
    pub(super) message: String,
    /// The file, line and column. Empty if the test has replaced the panic hook since the first run.
    pub(super) location: String,
}

pub(super) fn referee() -> Rc<Referee> {
    REFEREE.with_borrow(Clone::clone).expect("a scenario runs on this thread")
}

/// Calls `run` under `referee`, and catches its panic.
///
/// The panic does not reach the previous hook, which would print each attempt of the shrinker or, under libFuzzer,
/// abort the process. Panics outside a run are passed on.
pub(super) fn catch(referee: &Rc<Referee>, run: impl FnOnce()) -> Result<(), Panic> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| match REFEREE.try_with(|it| it.borrow().is_some()) {
            Ok(true) if cfg!(panic = "unwind") => {
                LOCATION.set(info.location().map(ToString::to_string).unwrap_or_default());
            }
            _ => previous(info),
        }));
    });
    let outer = REFEREE.replace(Some(Rc::clone(referee)));
    let result = panic::catch_unwind(AssertUnwindSafe(run));
    REFEREE.set(outer);
    result.map_err(|payload| {
        let text = crate::panic_text::panic_text(&*payload);
        Panic { message: text.unwrap_or("a panic without a message").into(), location: LOCATION.take() }
    })
}

pub(super) fn sleep(time: Millis) {
    std::thread::sleep(Duration::from_millis(time));
}

/// A point in real time.
pub(super) struct Moment(Instant);

impl Moment {
    pub(super) fn now() -> Self {
        Self(Instant::now())
    }

    /// Sleeps until the moment is `age` old.
    pub(super) fn sleep_until_aged(&self, age: Millis) {
        std::thread::sleep(Duration::from_millis(age).saturating_sub(self.0.elapsed()));
    }
}

/// Calls code of the user outside a run, and returns `None` if it panics.
pub(super) fn quietly<T>(call: impl FnOnce() -> T) -> Option<T> {
    let mut result = None;
    catch(&Rc::default(), || result = Some(call())).ok().and(result)
}

/// Says every ten seconds what a search is doing, so that it does not seem to hang.
pub(super) struct Progress {
    shown: Cell<Instant>,
}

impl Progress {
    const INTERVAL: Duration = Duration::from_secs(10);

    pub(super) fn new() -> Self {
        Self { shown: Cell::new(Instant::now()) }
    }

    pub(super) fn show(&self, doing: fmt::Arguments<'_>) {
        if self.shown.get().elapsed() >= Self::INTERVAL {
            self.shown.set(Instant::now());
            // The test harness would hold back the text of `eprintln!` until the test has ended.
            _ = writeln!(io::stderr(), "{}: {doing}", std::thread::current().name().unwrap_or("scenario"));
        }
    }
}
