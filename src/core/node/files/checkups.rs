//! Watches a [shared database](SharedDatabase): asks for its condition with each health report, and acts on its damage.
//!
//! A scrub, a copy or a backup can find damage that no call has met yet. The node then warns and goes on serving, because
//! every page that it serves is verified. It gives up its leadership, since it can make no copy. If it repairs itself, it
//! does so once the cluster can spare it and the leader is sound. Of several damaged nodes, the lowest id goes first.
//!
//! A command or a query that meets damage cannot wait for that moment (`Rejoining::database_failed`).

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

use super::Files;
use super::job::Work;
use crate::node::Vitals;
use crate::node::context::{Context, Situation};
use crate::node::outbox::Outbox;
use crate::replica::{self, Condition, Damaged, SharedDatabase, StateMachine};

/// What a node knows about the condition of its database.
pub(super) struct Checkups {
    pub(super) database: Arc<dyn SharedDatabase>,
    /// `None` before the first checkup has ended.
    last: Option<Condition>,
    is_running: bool,
}

/// The job that asks for the condition.
pub(in crate::node) struct Checkup {
    database: Arc<dyn SharedDatabase>,
    condition: Condition,
}

impl Checkup {
    pub(super) fn run(&mut self) {
        self.condition = self.database.check();
    }
}

impl Checkups {
    pub(super) fn of(database: Arc<dyn SharedDatabase>) -> Box<Self> {
        Box::new(Self { database, last: None, is_running: false })
    }
}

impl<S: StateMachine> Files<S> {
    /// Returns the side of the node's database that any thread may use, if it has such a side.
    pub(in crate::node) fn shared_database(&self) -> Option<&Arc<dyn SharedDatabase>> {
        self.checkups.as_ref().map(|it| &it.database)
    }

    /// Tells the database that the node stops, or starts again.
    pub(in crate::node) fn interrupt_database(&self) {
        if let Some(database) = self.shared_database() {
            database.interrupt();
        }
    }

    /// Starts a checkup, and adds the findings of the last one to this node's health report.
    pub(in crate::node) fn check_database(&mut self, own: &mut Vitals, out: &mut Outbox<S>) {
        let Some(checkups) = &mut self.checkups else { return };
        if let Some(last) = &checkups.last {
            own.engine = Some(last.engine.clone());
            own.has_damaged_database = last.damage.is_some();
        }
        if !mem::replace(&mut checkups.is_running, true) {
            let checkup =
                Checkup { database: Arc::clone(&checkups.database), condition: Condition::default() };
            out.start(Work::Checkup(checkup));
        }
    }

    /// Handles the end of a checkup. Returns damage that an earlier checkup has found too. By then the peers have this
    /// node's report, and this node has theirs.
    pub(in crate::node) fn database_checked(
        &mut self,
        checkup: Checkup,
        cx: &mut Context<'_, S>,
    ) -> Option<Damaged> {
        let (Some(checkups), Some(member)) = (&mut self.checkups, &mut cx.member) else { return None };
        let mut new = checkup.condition;
        // A database that waits for its copy is being cured already.
        new.damage.take_if(|_| member.replica.is_database_outdated());
        member.replica.set_damaged(new.damage.is_some());
        if new.is_missing {
            cx.out.inbox.push(replica::Event::TakeSnapshot);
        }
        self.space.lacks_database = new.is_missing;
        let (warnings, damage) = (new.warnings.clone(), new.damage.clone());
        checkups.is_running = false;
        let old = checkups.last.replace(new);
        self.refresh_space(cx);
        // A start reads the log, but not the database. A node that restarts every day would never scrub it.
        if old.is_none() && cx.node.options.scrub_interval.is_some() {
            self.start_scrub(cx);
        }
        let old = old.unwrap_or_default();
        for text in warnings.iter().filter(|it| !old.warnings.contains(it)) {
            cx.out.warn(format!("this node {text}"));
        }
        match (old.damage, damage) {
            (None, Some(damage)) => {
                cx.out.counters.damaged_files += 1;
                cx.out.is_replica_due = true;
                cx.out.warn(format!("this node {}", self.describe_damage(&damage, cx.node)));
                None
            }
            (Some(_), damage) => damage,
            (None, None) => None,
        }
    }

    fn describe_damage(&self, Damaged(place): &Damaged, node: &Situation) -> String {
        let advice = if node.options.repairs_itself {
            "it replaces the database by a copy as soon as a sound leader and a majority are up without it"
        } else {
            "replace the node, or turn Config::self_repair on"
        };
        format!("has a damaged database: {place}; check its disk; {advice}")
    }

    /// Returns the result of the last checkup.
    pub(in crate::node) fn database_condition(&self) -> Option<&Condition> {
        self.checkups.as_ref()?.last.as_ref()
    }

    /// Returns the findings of the last checkup, each as the rest of a sentence that begins with this node.
    pub(in crate::node) fn database_warnings(&self, node: &Situation) -> Vec<String> {
        let Some(last) = self.database_condition() else { return Vec::new() };
        last.damage
            .iter()
            .map(|it| self.describe_damage(it, node))
            .chain(last.warnings.iter().cloned())
            .collect()
    }
}
