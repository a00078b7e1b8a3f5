//! Watches a node, and stops it.

use std::sync::atomic::Ordering;

use quorate_core::clerk::CallError;
use quorate_core::internal::Erased;
use quorate_core::internal::metrics::Page;
use quorate_core::node::Status;
use quorate_core::node::embedded::Health;
use quorate_core::raft::{NodeId, RoleChange};
use quorate_core::replica::StateMachine;
use quorate_files::Lanes;

use super::Handle;
use crate::Failure;
use crate::board::Notices;
use crate::driver::{Driver, Machine};
use crate::mailbox::Request;

/// Methods for monitoring and stopping the node.
impl<S: StateMachine, D: Driver> Handle<S, D> {
    /// Returns the id of this node.
    pub fn id(&self) -> NodeId {
        self.0.node.id
    }

    /// Returns this node's role, its term and the leader that it knows of. On mio that is a [`RoleChange`], and on
    /// tokio a `watch::Receiver<RoleChange>`. A node that has stopped is a follower without a leader, and the
    /// channel closes.
    ///
    /// A partitioned leader only steps down after an election timeout, so two nodes may briefly both believe
    /// that they are the leader. Pass the term to external systems as a fencing token.
    pub fn role(&self) -> D::Role {
        self.0.driver.role(self.0.node.board.role())
    }

    /// Waits until the [role](Self::role) differs from `seen`, and returns it. A short-lived role may be skipped.
    /// Returns `None` if the node has stopped, and `seen` is its last role.
    pub async fn next_role(&self, seen: RoleChange) -> Option<RoleChange> {
        let find = |it: &Notices| {
            if it.role == seen { it.end.is_some().then_some(None) } else { Some(Some(it.role)) }
        };
        self.0.node.board.wait_for(find).await
    }

    /// Returns the node's status: the members, the positions of their logs, and counters for metrics.
    ///
    /// # Errors
    ///
    /// The node has stopped.
    pub async fn status(&self) -> Result<Status, CallError> {
        self.ask(|machine, sender| drop(sender.send(machine.node().status()))).await
    }

    /// Returns whether this node should get requests and why not, whether it [can stop](Health::can_stop), how stale
    /// it is, and the lasting problems of its cluster. This asks no
    /// other node, so it suits a readiness probe.
    ///
    /// # Errors
    ///
    /// The node has stopped.
    pub async fn health(&self) -> Result<Health, CallError> {
        let mut health = self.report(|machine, _| machine.health()).await?;
        if !health.is_ready() {
            health.warnings.extend(self.0.node.permit.hidden_port().map(String::from));
        }
        Ok(health)
    }

    /// Returns the node's metrics in the text format of Prometheus. They have the server's names, so its alerts apply.
    ///
    /// # Errors
    ///
    /// The node has stopped.
    pub async fn metrics(&self) -> Result<String, CallError> {
        let own = self.report(|machine, lanes| {
            machine.metrics(&machine.health()) + &lanes.map(Lanes::metrics).unwrap_or_default()
        });
        let (mut page, time) = (Page::default(), self.0.node.backed_up_at.load(Ordering::Relaxed));
        let help = "The Unix time at which this process has finished its last backup, or 0.";
        page.one("quorate_backup_last_timestamp_seconds", help, time);
        Ok(own.await? + &self.0.node.doors.metrics() + &page.text)
    }

    /// Returns the [`warnings`](Health::warnings) of the node's health, such as a member that is down, a state that cannot
    /// be saved, or a peer whose state or replies differ.
    ///
    /// # Errors
    ///
    /// The node has stopped.
    pub async fn warnings(&self) -> Result<Vec<String>, CallError> {
        Ok(self.health().await?.warnings)
    }

    async fn report<T: Send + 'static>(
        &self,
        read: fn(&Machine, Option<&Lanes<Erased>>) -> T,
    ) -> Result<T, CallError> {
        self.send(|sender| {
            Request::Report(Box::new(move |machine, lanes| drop(sender.send(read(machine, lanes)))))
        })
        .await
    }

    /// Waits until the node has stopped. A server should await this alongside its listener, and exit when it
    /// returns.
    ///
    /// # Errors
    ///
    /// The node halted or panicked, instead of being stopped by [`shutdown`](Self::shutdown).
    pub async fn ended(&self) -> Result<(), Failure> {
        self.0.node.board.wait_for(|it| it.end.clone()).await
    }

    /// Stops the node, and waits until its ports and its data directory are released.
    ///
    /// New calls are rejected, and calls in progress get two election timeouts to finish. A leader then transfers its
    /// leadership, so the cluster does not have to wait for an election. A `Model` is saved as a snapshot, so that the next
    /// build replays nothing. A state on disk is synced and dropped. Killing the process meanwhile loses no write.
    /// This method also waits for a hung disk, and for a command,
    /// a query or an inspection that is running.
    ///
    /// # Errors
    ///
    /// The node had already halted or panicked. The port and the directory are released in that case too.
    pub async fn shutdown(&self) -> Result<(), Failure> {
        self.0.node.mailbox.tell(Machine::stop);
        self.0.node.board.wait_for(|it| it.end.clone().filter(|_| it.is_released && it.doors == 0)).await
    }
}
