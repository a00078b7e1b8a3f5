//! Copies the facts that connections need from the node into the `Process`, so that a connection can be stepped
//! without access to the node.

use super::{Process, masters};
use crate::internal::Tracked;
use crate::internal::methods::*;
use crate::kv::CommandLimits;
use crate::node::Node;
use crate::replica::StateMachine;

/// The facts about the node that are not public fields of [`Process`].
#[derive(Debug, Clone, Default)]
pub(in crate::gateway) struct NodeFacts {
    /// Whether the node waits to be added to a cluster, whose users it does not know yet.
    pub(crate) lacks_users: bool,
    /// Whether the node is the leader.
    pub(crate) leads: bool,
    /// Whether long replies that cannot be aborted are keeping more old versions of data in memory than their
    /// budget allows.
    pub(crate) keeps_old_data: bool,
    /// The number of connections that have subscriptions.
    pub(crate) subscribers: usize,
    /// Whether a subscriber at any node may receive keyspace events.
    pub(crate) has_keyspace_audience: bool,
    /// The number of keys on which blocking commands are waiting at this node, if it is the leader.
    pub(crate) awaited_keys: usize,
    /// The numbers of connections, keys and prefixes that CLIENT TRACKING has registered.
    pub(crate) tracked: Tracked,
    /// The master names for which Sentinel clients have asked.
    pub(in crate::gateway) asked_names: masters::AskedNames,
}

impl Process {
    /// Returns the feature level that the cluster has, or will have before it runs a request.
    #[inline]
    pub(crate) fn level(&self) -> u64 {
        self.version.machine.max(self.oldest_level)
    }

    /// Copies the facts that connections need from the node, such as its versions, its users and whether it is
    /// loading. Call this after each step of the node, before any connection is stepped.
    #[inline]
    pub fn follow<S: StateMachine>(&mut self, node: &Node<S>) {
        (self.version, self.can_do, self.disk_full) =
            (node.version(), node.can_do(), node.gauges().looks_full());
        self.oldest_level = S::KIND.oldest_level;
        (self.topic_bytes, self.node.tracked) = (node.gauges().topic_bytes(), node.gauges().tracked());
        (self.node.subscribers, self.node.awaited_keys) =
            (node.gauges().subscribed_connections(), node.gauges().awaited_topics());
        self.node.has_keyspace_audience = node.gauges().audience().hears_keyspace();
        self.topics = crate::redis::pubsub::Scope::ALL.map(|scope| node.gauges().audience().topics(scope));
        if let Some(replica) = node.replica() {
            (self.usage, self.session_bytes) = (replica.usage(), replica.session_bytes());
            self.access.adopt(replica.catalog());
        }
        if node.gauges().defers_heavy_work()
            && (self.command_limits.is_none()
                || self.guards.command_limits_at != self.access.catalog().changed())
        {
            let catalog = self.access.catalog();
            (self.command_limits, self.guards.command_limits_at) =
                (Some(CommandLimits::of(&catalog.memory_limit())), catalog.changed());
        }
        if !alloc::sync::Arc::ptr_eq(&self.reports, node.reports()) {
            self.reports = node.reports().clone();
            self.node.asked_names.learn(&self.reports);
        }
        (self.stranded, self.blocked_clients) =
            (node.gauges().is_stranded(), node.gauges().blocked_clients());
        (self.cut_off, self.node.leads, self.node.keeps_old_data) =
            (node.gauges().is_cut_off(), node.leads(), node.gauges().keeps_old_data());
        self.follow_loading(node);
    }

    #[inline]
    pub(super) fn follow_loading<S: StateMachine>(&mut self, node: &Node<S>) {
        let was_outdated = self.may_miss_users();
        self.loading = node.is_recovering()
            || node.gauges().is_reloading()
            || node.gauges().awaits_catalog()
            || self.sharding.has_old_table;
        self.node.lacks_users = node.gauges().lacks_catalog();
        if was_outdated && !self.may_miss_users() {
            self.access.caught_up();
        }
    }
}
