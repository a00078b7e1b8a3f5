//! Shares a model between its node and the threads that read it. The core decides when the gate is open.
//!
//! An open gate holds a `Shown`, which has a reference to the model. A reader borrows that without taking a lock or
//! writing to memory that another reader uses, so reads scale with the processors. To claim the model, the node takes the
//! `Shown` away and waits until it is dropped, which the last reader does when it leaves.
//!
//! No user's code runs under a lock here, so a reader that panics poisons nothing.

use std::sync::{Arc, PoisonError};
#[cfg(not(test))]
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use quorate_core::internal::Erased;
use quorate_core::internal::Eviction;
use quorate_core::internal::methods::*;
use quorate_core::raft::LogIndex;
use quorate_core::{Context, Model};
#[cfg(test)]
use shuttle::sync::{Mutex, mpsc};

/// The time for which the node's thread waits for a reader. Sleeping lets a reader finish that this thread has preempted.
const PATIENCE: Duration = Duration::from_micros(if cfg!(test) { 0 } else { 500 });

struct Shown<M> {
    model: Arc<M>,
    context: Context,
    /// This comes last, because dropping it tells the node that `model` is gone.
    _occupied: mpsc::Sender<()>,
}

pub(crate) struct Gate<M> {
    shown: ArcSwapOption<Shown<M>>,
    /// The channel that ends with the last `Shown`.
    vacancy: Mutex<Option<mpsc::Receiver<()>>>,
}

impl<M> Gate<M> {
    pub(crate) fn new() -> Self {
        Self { shown: ArcSwapOption::empty(), vacancy: Mutex::new(None) }
    }

    /// Calls `look` with the model if the gate is open on a state at `least` or later, and otherwise gives `look` back.
    #[inline]
    pub(crate) fn enter<T, F: FnOnce(&M, Context) -> T>(&self, least: LogIndex, look: F) -> Result<T, F> {
        match &*self.shown.load() {
            Some(shown) if shown.context.index >= least => Ok(look(&shown.model, shown.context)),
            _ => Err(look),
        }
    }

    /// Puts `shown` in the place of the last, and returns the channel of that.
    fn replace(&self, shown: Option<(Shown<M>, mpsc::Receiver<()>)>) -> Option<mpsc::Receiver<()>> {
        let (shown, vacancy) = shown.unzip();
        self.shown.store(shown.map(Arc::new));
        std::mem::replace(&mut self.vacancy.lock().unwrap_or_else(PoisonError::into_inner), vacancy)
    }
}

impl<M: Model + Sync> quorate_core::internal::Gate<Erased> for Gate<M> {
    fn open(&self, state: &mut Erased, context: Context) {
        let (occupied, vacancy) = mpsc::channel();
        self.replace(Some((
            Shown { model: share_model(state.get_mut()), context, _occupied: occupied },
            vacancy,
        )));
    }

    fn claim(&self) -> Option<Eviction> {
        let vacancy = self.replace(None)?;
        let has_left = vacancy.try_recv() == Err(mpsc::TryRecvError::Disconnected)
            || (!PATIENCE.is_zero()
                && vacancy.recv_timeout(PATIENCE) == Err(mpsc::RecvTimeoutError::Disconnected));
        (!has_left).then(|| Box::new(move || _ = vacancy.recv()) as Eviction)
    }

    fn close(&self) {
        self.replace(None);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

    use quorate_core::internal::Gate as _;
    use quorate_core::replica::StateMachine;
    use shuttle::thread;

    use super::*;

    /// Counts its commands. The node would have to clone it if a reader still held it.
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Counter(u64);

    impl Clone for Counter {
        fn clone(&self) -> Self {
            panic!("a command runs while a reader is inside")
        }
    }

    impl Model for Counter {
        type Command = ();
        type Query = ();
        type Reply = ();

        fn apply(&mut self, _: Context, (): ()) {
            thread::yield_now();
            self.0 += 1;
        }

        fn query(&self, _: Context, (): ()) {}
    }

    /// Two threads read while a node applies three entries, and gets a snapshot in between.
    fn read_beside_writes(evict: fn(Eviction)) {
        let (gate, acknowledged) = (Arc::new(Gate::<Counter>::new()), Arc::new(AtomicU64::new(0)));
        let readers = [(); 2].map(|()| {
            let (gate, acknowledged) = (Arc::clone(&gate), Arc::clone(&acknowledged));
            thread::spawn(move || {
                for _ in 0..2 {
                    let floor = acknowledged.load(SeqCst);
                    thread::yield_now();
                    let _ = gate.enter(0, |counter, context| {
                        thread::yield_now();
                        assert!(counter.0 == context.index && counter.0 >= floor, "a stale or torn read");
                    });
                }
            })
        });
        let mut state = Erased::new(quorate_core::Typed::from(Counter(0)));
        gate.open(&mut state, Context::at(0, 0));
        for index in 1..=4 {
            if index == 3 {
                gate.close();
                state = Erased::new(quorate_core::Typed::from(Counter(index)));
            } else {
                gate.claim().map(evict);
                state.apply(Context::at(index, 0), b"\xf6", &mut Vec::new());
            }
            gate.open(&mut state, Context::at(index, 0));
            acknowledged.store(index, SeqCst);
        }
        readers.into_iter().for_each(|it| it.join().expect("its reads are right"));
    }

    fn explore(evict: fn(Eviction)) {
        let mut config = shuttle::Config::new();
        config.failure_persistence = shuttle::FailurePersistence::None;
        let scheduler = shuttle::scheduler::RandomScheduler::new_from_seed(1, 5_000);
        shuttle::Runner::new(scheduler, config).run(move || read_beside_writes(evict));
    }

    #[test]
    fn readers_see_whole_and_current_states_under_any_schedule() {
        explore(|eviction| eviction());
    }

    #[test]
    #[should_panic = "a command runs while a reader is inside"]
    fn schedules_find_a_node_that_does_not_wait_for_its_readers() {
        explore(drop);
    }
}
