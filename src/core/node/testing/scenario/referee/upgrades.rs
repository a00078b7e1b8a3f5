//! Checks that the old and the new build can serve in one cluster.

use super::{Cause, Change, Referee};
use crate::node::testing::observation::Observation;
use crate::node::testing::scenario::build::Saving;
use crate::node::testing::scenario::subject::Subject;
use crate::raft::NodeId;

pub(super) const UPGRADE_RULES: &str = "A new build must give the old commands their old effect and reply, also in its new \
                             fields. Add a command with a higher level for the new behavior, as in #[call(level = 1)] or Model::level.";

impl Referee {
    pub(super) fn check_decoding(&self, subject: &Subject, change: &Change) {
        let (Cause::Command(command), 2) = (&change.cause, self.builds.len()) else { return };
        match ((self.builds[subject.build].level_of)(command), subject.build) {
            (Ok(_), _) => {}
            (Err(why), 0) => panic!(
                "upgrade: the old build cannot decode {change}: {why}. Keep the names of old commands. For a new \
                 command or field, give #[call(level = 1)] to a command that takes it, or increase Model::LEVEL and return it from \
                 Model::level."
            ),
            (Err(why), _) => panic!(
                "upgrade: the new build cannot decode {change} in its log: {why}. Never rename or remove a variant or \
                 a field of a command; #[serde(rename = \"…\")] keeps the old name."
            ),
        }
    }

    /// Checks that each build can go on from the snapshot of the other.
    pub(super) fn check_builds(
        &self,
        subject: &Subject,
        change: &Change,
        observed: &[Option<(NodeId, Observation)>; 2],
    ) {
        let [_, build] = &self.builds[..] else { return };
        let [old, new] = observed.each_ref().map(|it| it.as_ref().map(|it| &it.1));
        if let Some((old, new)) = old.zip(new).filter(|(old, new)| old.digest != 0 && new.digest != 0) {
            assert!(
                old.digest == new.digest,
                "upgrade: the old and the new build have different digests after {change}, so a node would halt. \
                 {UPGRADE_RULES} To change how the digest is computed, first upgrade to a build that returns 0."
            );
        }
        if let Some((old, new)) =
            old.zip(new).map(|it| (it.0.deadline, it.1.deadline)).filter(|it| it.0 != it.1)
        {
            panic!(
                "upgrade: after {change}, next_deadline() is {old:?} in the old build and {new:?} in the new build. \
                 {UPGRADE_RULES}"
            );
        }
        if build.storage.is_some() {
            return;
        }
        let loaded = old
            .map(|old| self.observe(subject.node, 1, &*self.load(1, &old.snapshot), change, Saving::Checked));
        if let Some(difference) =
            loaded.zip(new).and_then(|(loaded, new)| build.observer.difference(&loaded, new))
        {
            panic!(
                "upgrade: a node that loads the old build's snapshot and a node that applies the log with the new \
                 build differ after {change}: {difference}. {UPGRADE_RULES}"
            );
        }
        if let Some(new) = new.filter(|_| self.has_old_nodes.get()) {
            self.load(0, &new.snapshot);
        }
    }
}
