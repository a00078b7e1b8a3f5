//! Tests that the replica announces upcoming commands and queries to the state machine through `prefetch`.

use core::cell::{Cell, RefCell};

use super::cluster::config;
use super::seams::{NOW, apply, entry, replica};
use crate::raft;
use crate::replica::pending::Waiter;
use crate::replica::{Actions, Context, Event, Replica, Request, RestoreError, StateMachine, Whole};

/// A state machine that records the commands passed to `prefetch`, and counts the commands and queries that run
/// without having been prefetched.
#[derive(Debug, Default)]
struct Listener {
    told: RefCell<Vec<Vec<u8>>>,
    most: Cell<usize>,
    surprises: Cell<usize>,
}

impl Listener {
    fn does(&self, command: &[u8]) {
        let mut told = self.told.borrow_mut();
        if told.first().is_some_and(|first| first == command) {
            told.remove(0);
        } else {
            self.surprises.set(self.surprises.get() + 1);
        }
    }
}

impl TryFrom<Vec<u8>> for Listener {
    type Error = RestoreError;

    fn try_from(_: Vec<u8>) -> Result<Self, RestoreError> {
        Ok(Self::default())
    }
}

impl StateMachine for Listener {
    type View = Vec<u8>;
    type Restorer = Whole<Self>;

    fn empty(_: u128) -> Self {
        Self::default()
    }

    fn apply(&mut self, _: Context, command: &[u8], _: &mut Vec<u8>) {
        self.does(command);
    }

    fn query(&self, _: Context, query: &[u8], _: &mut Vec<u8>) {
        self.does(query);
    }

    fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a [u8]>) {
        let mut told = self.told.borrow_mut();
        told.clear();
        told.extend(commands.map(<[u8]>::to_vec));
        self.most.set(self.most.get().max(told.len()));
    }

    fn view(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restorer() -> Whole<Self> {
        Whole::default()
    }

    fn digest(&self) -> u128 {
        0
    }
}

/// Returns the number of commands and queries that ran without a prefetch, and the size of the largest prefetch
/// batch.
fn heard(replica: &Replica<Listener>) -> (usize, usize) {
    (replica.state().surprises.get(), replica.state().most.get())
}

#[test]
fn commands_are_prefetched_in_batches_of_32() {
    let mut replica = replica::<Listener>(config(1));
    let run = (1..=100).map(|index| entry(1, index, &[index as u8]));
    replica.perform(apply(run), &mut Actions::new()).expect("no fault");
    assert_eq!((replica.context().index, heard(&replica)), (100, (0, 32)));
}

#[test]
fn queries_are_prefetched_in_batches_but_a_single_query_is_not() {
    let mut replica = replica::<Listener>(config(1));
    let read = |replica: &mut Replica<Listener>, queries: core::ops::Range<u8>| {
        for tag in queries {
            let request = Request::Read([tag].to_vec().into());
            let event = Event::Request { tag: tag.into(), client: 1, deadline: 9_000_000, request };
            replica.take(event, &mut Actions::new());
        }
        let Some(raft::Event::Read { read }) = replica.inbox.pop() else { panic!("no round") };
        replica.round = None;
        replica.perform(raft::Action::ReadReady { read, index: 0 }, &mut Actions::new()).expect("no fault");
    };
    read(&mut replica, 0..100);
    assert_eq!((replica.load(), heard(&replica)), ((0, 0), (0, 32)));
    read(&mut replica, 100..101);
    assert_eq!(heard(&replica), (1, 32), "it waits for its memory anyway");
}

#[test]
fn queued_writes_are_prefetched_when_the_first_of_them_gets_its_turn() {
    let mut replica = replica::<Listener>(config(1));
    for tag in 0..3 {
        replica.enqueue(
            Waiter { tag, client: tag, since: 0, deadline: 9_000_000 },
            Request::Write(vec![tag as u8].into()),
        );
    }
    replica.work_off_queue(NOW, &mut raft::Actions::new(), &mut Actions::new());
    assert_eq!(*replica.state().told.borrow(), [[1], [2]]);
}
