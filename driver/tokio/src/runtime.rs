//! Where a handle and the user's slow code meet tokio.

use quorate_core::raft::RoleChange;
use quorate_core::time::Micros;
use quorate_handle::driver::{Driver, OnRole, Work};
use tokio::sync::watch;

/// Marks the [`Handle`](crate::Handle) of a node that runs on tokio.
#[derive(Debug)]
pub struct Tokio(pub(crate) watch::Receiver<RoleChange>);

impl Driver for Tokio {
    type Role = watch::Receiver<RoleChange>;

    fn attach(current: RoleChange) -> (Self, Option<OnRole>) {
        let (role, roles) = watch::channel(current);
        (Self(roles), Some(Box::new(move |new| _ = role.send_replace(new))))
    }

    fn role(&self, _: RoleChange) -> Self::Role {
        let mut roles = self.0.clone();
        roles.mark_unchanged();
        roles
    }

    fn in_context(work: Work) -> Work {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return work };
        // A paused clock stands still only while the pool has work, so a task there waits for this work's end.
        let (is_running, end) = std::sync::mpsc::channel::<()>();
        if crate::clock::is_paused() {
            runtime.spawn_blocking(move || end.recv());
        }
        Box::new(move || {
            let _entered = runtime.enter();
            work();
            drop(is_running);
        })
    }

    /// Under a paused clock, another thread would let the time run away, and make the test unrepeatable. Otherwise the
    /// code finds its runtime on the worker thread too, so that it can spawn a task wherever it runs.
    fn offload(work: Work) -> Option<Work> {
        if crate::clock::is_paused() {
            work();
            return None;
        }
        Some(Self::in_context(work))
    }

    fn clock() -> Micros {
        crate::clock::nanos() / 1_000
    }

    fn is_time_paused() -> bool {
        crate::clock::is_paused()
    }

    /// Unlike a task that wakes itself, this makes the runtime poll its sockets first.
    fn yield_now() -> impl Future<Output = ()> + Send {
        tokio::task::yield_now()
    }
}
