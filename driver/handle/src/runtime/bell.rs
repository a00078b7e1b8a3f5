//! Tells a runtime that its host needs a step, and which streams are ready.

use std::collections::BTreeSet;
use std::mem;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use quorate_core::node::LinkId;

use crate::lock;

/// Remembers a wake-up until a wait has seen it. A step must not forget it: the wake-up may stand for a new stream that has
/// come just after the runtime has looked for those.
#[derive(Debug, Default)]
pub(super) struct Bell(Mutex<Rings>);

#[derive(Debug, Default)]
struct Rings {
    has_rung: bool,
    /// The links whose own wakers were woken.
    ready: BTreeSet<LinkId>,
    waiter: Option<Waker>,
}

impl Bell {
    pub(super) fn waker(self: &Arc<Self>) -> Waker {
        Arc::clone(self).into()
    }

    /// Returns a waker that also marks `link` as ready.
    pub(super) fn waker_of(self: &Arc<Self>, link: LinkId) -> Waker {
        Arc::new(LinkBell { bell: Arc::clone(self), link }).into()
    }

    pub(super) fn ring(&self, link: Option<LinkId>) {
        let mut rings = lock(&self.0);
        rings.has_rung = true;
        rings.ready.extend(link);
        let waiter = rings.waiter.take();
        drop(rings);
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }

    pub(super) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        let mut rings = lock(&self.0);
        rings.waiter = Some(cx.waker().clone());
        if mem::take(&mut rings.has_rung) { Poll::Ready(()) } else { Poll::Pending }
    }

    pub(super) fn take_ready(&self) -> BTreeSet<LinkId> {
        mem::take(&mut lock(&self.0).ready)
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.ring(None);
    }
}

struct LinkBell {
    bell: Arc<Bell>,
    link: LinkId,
}

impl Wake for LinkBell {
    fn wake(self: Arc<Self>) {
        self.bell.ring(Some(self.link));
    }
}

#[test]
fn wake_up_outlasts_a_step_and_ends_one_wait() {
    let (bell, cx) = (Arc::<Bell>::default(), Context::from_waker(Waker::noop()));
    bell.waker_of(7).wake();
    assert_eq!(bell.take_ready(), [7].into());
    assert_eq!([bell.poll(&cx), bell.poll(&cx)], [Poll::Ready(()), Poll::Pending]);
}
