//! Gathers from all rooms what is wrong with a node: for its health report, its readiness and its warnings.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::node::belonging::{self, Lack};
use crate::node::health::Reports;
use crate::node::health::describe_blockage;
use crate::node::{Node, Phase, Vitals};
use crate::replica::StateMachine;

impl<S: StateMachine> Node<S> {
    #[cold]
    pub(in crate::node) fn report_vitals(&mut self, mut own: Box<Vitals>) {
        // A peer that has just connected has had no time to catch up.
        let settled = self.watch.ping_peers(self.files.is_only_in_memory(), &mut lend!(self));
        self.files.check_file_names(&mut lend!(self));
        let status = self.status_without_state();
        own.repair =
            self.rejoining.own_repair(&self.situation).or_else(|| self.belonging.led_repair(self.scene()));
        if status.raft.is_none() {
            // A node without a replica has nothing to tell its peers, but its own operator may ask.
            if own.repair.is_some() {
                self.watch.take_vitals(status.id, *own, &mut lend!(self));
            }
            return;
        }
        self.files.report_scrubs(&mut own, &self.out.counters, &self.situation);
        own.snapshot_trouble = self.files.snapshot_trouble(self.scene());
        own.warnings = self
            .divergence
            .differences(self.scene())
            .chain(describe_blockage(self.scene()))
            .chain(self.belonging.founding_risk(self.scene()))
            .chain(self.session_shortage())
            .collect();
        own.warnings.extend(self.files.database_warnings(&self.situation));
        self.files.check_database(&mut own, &mut self.out);
        own.ailment = self.files.ailment(self.scene()).map(|it| it.to_string());
        own.is_unready |= self.why_not_ready().is_some() || self.shutdown.is_draining();
        own.is_blocked = self.replica().is_some_and(|it| it.blockage().is_some());
        own.is_disk_full = self.files.looks_full(self.scene());
        own.lacks_segment = self.files.lacks_segment(self.scene());
        self.watch.publish_vitals(own, &status, &settled, &mut lend!(self));
    }

    /// Returns why this node should get no requests. The caller adds whether a barrier has shown that it has caught up.
    pub(in crate::node) fn why_not_ready(&self) -> Option<String> {
        if let Some(ailment) = self.files.ailment(self.scene()) {
            return Some(ailment.words().0.into());
        }
        if let Some(why) = self.divergence.why_doubted(self.scene()).or_else(|| self.why_no_full_member()) {
            return Some(why);
        }
        if let Some(why) = self.why_waiting() {
            return Some(why);
        }
        Some(String::from(match self.situation.phase {
            Phase::Stopping | Phase::Halted => "it stops",
            Phase::Recovering => "it reads its directory",
            Phase::Forming => {
                "it waits until all founders run at their listed addresses with the same name, and no older cluster calls it"
            }
            Phase::Running if self.belonging.is_outsider(self.scene()) => {
                "it is not a member, as far as it knows"
            }
            Phase::Running if self.network.is_stranded(&self.situation) => {
                "only other nodes reach the leader"
            }
            Phase::Running if self.network.is_searching() => {
                "it reaches no leader; are more than half of the voters up?"
            }
            Phase::Running if self.files.looks_full(self.scene()) => "its disk is full",
            Phase::Running if self.floor.is_overdue() => {
                return Some(self.floor.explain(self.version(), &self.situation));
            }
            Phase::Running if self.floor.is_below() => {
                "it has not applied the upgrade of the cluster version yet"
            }
            Phase::Running if let Some(blockage) = self.replica().and_then(|it| it.blockage()) => {
                return Some(format!("the entry at index {} has panicked here", blockage.id.index));
            }
            Phase::Running if self.replica().is_some_and(|it| it.is_state_lost()) => {
                "it loads its state again, because a command has panicked"
            }
            Phase::Running if self.scene().is_unchecked() => {
                "it compares its state with that from before its restart"
            }
            Phase::Running if belonging::has_seat(self.situation.id(), self.scene()) => {
                "it waits for its vote"
            }
            Phase::Running => return None,
        }))
    }

    fn why_no_full_member(&self) -> Option<String> {
        if !matches!(self.situation.phase, Phase::Forming | Phase::Running) {
            return None;
        }
        let what = match (self.rejoining.own_repair(&self.situation), self.belonging.lack(self.scene())) {
            (Some(repair), _) => {
                format!("it has lost its data, and needs a majority without it: {};", repair.stage)
            }
            (_, Some(Lack::Address)) => "it has moved:".into(),
            (_, Some(Lack::Membership | Lack::Role))
                if self.belonging.standing().settings().wish.is_firm() =>
            {
                "it joins its cluster:".into()
            }
            _ if self.member.is_none() && self.belonging.founding().is_joining() => {
                "it waits until a cluster adds it:".into()
            }
            (None, Some(Lack::Membership | Lack::Role) | None) => return None,
        };
        Some(format!("{what} {}", self.belonging.obstacle(&self.situation)))
    }

    /// Returns a warning if clients may be refused a session.
    pub(in crate::node) fn session_shortage(&self) -> Option<String> {
        let most = self.situation.config.max_sessions;
        let (open, _) = self.replica().filter(|it| it.lacks_sessions(most, self.situation.now.wall))?.load();
        Some(format!(
            "has {open} open sessions of {most}, so new clients may be unable to write; let clients close their \
             sessions before they exit, or raise the limit"
        ))
    }

    /// Returns a sentence for each lasting problem that needs an operator: a snapshot that cannot be saved or
    /// loaded, a stalled state or disk, a peer whose state or replies differ, settings that could found a second
    /// cluster, and an own address that cannot be dialled.
    pub fn warnings(&self) -> Vec<String> {
        let all = self
            .files
            .snapshot_trouble(self.scene())
            .into_iter()
            .chain(self.divergence.differences(self.scene()))
            .chain(describe_blockage(self.scene()))
            .chain(self.belonging.founding_risk(self.scene()));
        let all = all
            .chain(self.belonging.standing().rival_warning())
            .chain(self.files.database_warnings(&self.situation))
            .chain(self.session_shortage())
            .chain(self.files.ailment(self.scene()).map(|it| format!("{it}")));
        let other_program = self.belonging.turned_away().map(String::from).filter(|_| self.member.is_none());
        all.map(|text| format!("node {} {text}", self.situation.id())).chain(other_program).collect()
    }

    pub(in crate::node) fn why_waiting(&self) -> Option<String> {
        (self.situation.phase == Phase::Forming).then(|| self.belonging.standing().why_waiting())?
    }

    /// Returns the latest health reports of this node and its peers. There are no reports unless the driver
    /// sends [`Event::Vitals`](crate::node::Event).
    pub fn reports(&self) -> &Arc<Reports> {
        self.watch.reports()
    }
}
