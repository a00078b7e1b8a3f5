//! Checks that the old and the new build can serve in one cluster, and that each can take over from
//! the other.
//!
//! Two builds may encode equal states differently, and may word their replies differently. So they
//! are compared as real nodes compare them, by their fingerprints. Snapshots and answers are
//! compared only within one build.

use alloc::format;
use alloc::string::String;
use core::fmt::Display;

use super::{Cause, Change, Precedent, Referee};
use crate::node::testing::scenario::build::Saving;
use crate::node::testing::scenario::subject::Subject;

pub(super) const UPGRADE_RULES: &str = "A new build must give the old commands their old effect, and they must leave its new \
                             fields at their defaults. Add a command with a higher level for the new behavior, as in \
                             #[call(level = 1)] or Model::level.";

const SCHEMA_RULE: &str = "A migration needs a level too, unless the old build works on its schema.";

impl Referee {
    /// Checks that each build that may have to apply `change` can decode it.
    pub(in crate::node::testing::scenario) fn check_decoding(&self, subject: &Subject, change: &Change) {
        let (Cause::Command(command), [old, new]) = (&change.cause, &self.builds[..]) else { return };
        if self.may_roll_back.get()
            && let Err(why) = (old.level_of)(command)
        {
            panic!(
                "upgrade: the old build cannot decode {change}: {why}. Keep the names of old commands. For a new command, \
                 or one that sets a new field, give it #[call(level = 1)], or increase Model::LEVEL and return it from \
                 Model::level."
            );
        }
        if subject.build == 1
            && let Err(why) = (new.level_of)(command)
        {
            panic!(
                "upgrade: the new build cannot decode {change} in its log: {why}. Never rename or remove a variant or a \
                 field of a command; #[serde(rename = \"…\")] keeps the old name."
            );
        }
    }

    /// Checks that the statements of the last `call` at `subject` were written for the schema that its database has.
    /// Nodes that log their effects stay equal even if that is not so, and only the calls fail.
    pub(in crate::node::testing::scenario) fn check_schema(&self, subject: &Subject, call: &dyn Display) {
        let misfit = subject.shared_side().and_then(|it| it.setup()?.take_misfit());
        if let Some(why) = misfit.filter(|_| self.builds.len() > 1 && !subject.lacks_migrations(self.level()))
        {
            let (build, rule) = match subject.build {
                0 => ("old", SCHEMA_RULE),
                _ => {
                    ("new", "Until the upgrade, a build must work without its migrations that have a level.")
                }
            };
            panic!(
                "upgrade: {call} fails in the {build} build, because the schema does not fit: {why}. {rule}"
            );
        }
    }

    /// Checks the first `subject` of its build that has made the change of `precedent`, against the
    /// other build.
    pub(super) fn check_builds(&self, subject: &Subject, precedent: &mut Precedent) {
        if self.builds.len() == 1 {
            return;
        }
        precedent.fingerprints[subject.build] = subject.fingerprint();
        let Precedent { change, observed, fingerprints } = &*precedent;
        let observed = observed.each_ref().map(|it| it.as_ref().map(|it| &it.1));
        if let [Some(old), Some(new)] = observed {
            assert!(
                old.deadline == new.deadline,
                "upgrade: after {change}, next_deadline() is {:?} in the old build and {:?} in the new build. \
                 {UPGRADE_RULES}",
                old.deadline,
                new.deadline
            );
            // Nodes that have fingerprints take a digest only for a hint.
            assert!(
                fingerprints.iter().all(Option::is_some)
                    || old.digest == new.digest
                    || old.digest == 0
                    || new.digest == 0,
                "upgrade: the old and the new build have different digests after {change}, so a node would halt. \
                 {UPGRADE_RULES} To change how the digest is computed, first upgrade to a build that returns 0."
            );
        }
        // Returns how the build `to` differs from itself if it has loaded the snapshot of the build
        // `from`.
        let takeover = |from: usize, to: usize| -> Option<String> {
            let saved = observed[from].filter(|_| self.builds[from].storage.is_none())?;
            let loaded =
                self.observe(subject.node, to, &*self.load(to, &saved.snapshot), change, Saving::Checked);
            self.builds[to].observer.difference(&loaded, observed[to]?)
        };
        if let Some(difference) = takeover(0, 1) {
            panic!(
                "upgrade: a node that loads the old build's snapshot and a node that applies the log with the new build \
                 differ after {change}: {difference}. {UPGRADE_RULES}"
            );
        }
        if self.may_roll_back.get()
            && let Some(difference) = takeover(1, 0)
        {
            panic!(
                "upgrade: a node that loads the new build's snapshot and a node that applies the log with the old build \
                 differ after {change}: {difference}. {UPGRADE_RULES}"
            );
        }
        if let [Some(old), Some(new)] = fingerprints
            && !old.agrees_with(new)
        {
            let place = new.differing_field(old).map(|it| format!(" in `{it}`")).unwrap_or_default();
            let schema = self.builds[1].storage.as_ref().map(|_| SCHEMA_RULE).unwrap_or_default();
            panic!(
                "upgrade: the states of the old and the new build differ{place} after {change}, so real nodes would doubt \
                 each other. {UPGRADE_RULES} {schema}"
            );
        }
    }
}
