//! Users and their rights, by the ACL rules of Redis. The manual's page "Users and caches" explains them.
//!
//! ```text
//!  file ────┐
//!           ├─► rule ─► user ─► Access      refusals   ACL LOG
//!  catalog ─┘                               redact     words for logs, without passwords
//! ```

mod file;
mod redact;
mod refusals;
mod rule;
mod user;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};

pub use file::{UserFile, UserFileError};
pub(super) use redact::{MAX_ARG_BYTES, REDACTED, before_password, escaped};
pub(super) use refusals::{Reason, Refusal};
pub(super) use rule::{Hash, Rule, is_of_redis, is_password, is_word, words};
pub(super) use user::{Denial, User};

use crate::replica::Catalog;
use refusals::Refusals;

/// The user of a connection that has not logged in.
pub(super) const DEFAULT: &[u8] = b"default";

/// The names of users' records in the catalog begin with this. Their values are rules.
const RECORD: &[u8] = Catalog::USER;

type Users = BTreeMap<Vec<u8>, Arc<User>>;

/// The users in force on one node: those of its file, and those of the cluster's catalog. If both have a
/// name, the file counts. It changes through a shared reference, because connections only borrow the process.
#[derive(Debug, Clone, Default)]
pub struct Access {
    file: RefCell<UserFile>,
    catalog: RefCell<Catalog>,
    /// The users of the catalog that were needed since it changed.
    parsed: RefCell<Users>,
    generation: Cell<u64>,
    /// The last result of [`digest`](Self::digest), with its generation.
    digest: Cell<Option<(u64, u64)>>,
    /// How often the node has caught up with changes that it had missed.
    pub(super) catch_ups: Cell<u64>,
    pub(super) refusals: RefCell<Refusals>,
}

impl Access {
    /// Replaces the users of this node's file.
    pub fn set_file(&self, file: UserFile) {
        self.file.replace(file);
        self.changed();
    }

    /// Grows whenever users may have changed. Then step `Event::Wake` on all connections, so that those of
    /// deleted users close.
    pub fn generation(&self) -> u64 {
        self.generation.get()
    }

    /// Whether a connection is the default user without logging in.
    pub fn is_open(&self) -> bool {
        self.user(DEFAULT).is_some_and(|user| user.accepts(None))
    }

    /// Whether any user was defined.
    pub fn has_users(&self) -> bool {
        !self.file.borrow().0.is_empty() || Self::users_of(&self.catalog.borrow()).next().is_some()
    }

    /// How many logins (`auth`), commands (`command`), keys (`key`) and channels (`channel`) were refused.
    pub fn refused(&self) -> [(&'static str, u64); 4] {
        self.refusals.borrow().totals()
    }

    /// The newest catalog that this node has seen.
    pub fn catalog(&self) -> Catalog {
        self.catalog.borrow().clone()
    }

    /// The names of the users in a catalog.
    pub fn users_of(catalog: &Catalog) -> impl Iterator<Item = &[u8]> {
        catalog.iter().filter_map(|(name, _)| name.strip_prefix(RECORD))
    }

    /// Takes a committed catalog, unless a newer one is in force.
    #[inline]
    pub(super) fn adopt(&self, catalog: &Catalog) {
        if catalog.changed().index > self.catalog.borrow().changed().index {
            self.catalog.replace(catalog.clone());
            self.parsed.take();
            self.changed();
        }
    }

    /// Earlier logins may have been checked against outdated users, and are checked again.
    pub(super) fn caught_up(&self) {
        self.catch_ups.update(|count| count + 1);
        self.changed();
    }

    pub(super) fn changed(&self) {
        self.generation.update(|count| count + 1);
    }

    pub(super) fn is_in_file(&self, name: &[u8]) -> bool {
        self.file.borrow().0.contains_key(name)
    }

    pub(super) fn user(&self, name: &[u8]) -> Option<Arc<User>> {
        let mut parsed = self.parsed.borrow_mut();
        if let Some(user) = self.file.borrow().0.get(name).or(parsed.get(name)) {
            return Some(Arc::clone(user));
        }
        let catalog = self.catalog.borrow();
        let mut user = User::stored(name, catalog.get(&record_of(name)))?;
        // The default user exists before its record does.
        user.identity = if name == DEFAULT { 0 } else { catalog.identity(name) };
        let user = Arc::new(user);
        parsed.insert(name.into(), Arc::clone(&user));
        Some(user)
    }

    /// A checksum of all users in force. It is the same for two nodes with the same `ACL LIST`.
    pub(super) fn digest(&self) -> u64 {
        if let Some((_, digest)) = self.digest.get().filter(|it| it.0 == self.generation()) {
            return digest;
        }
        // Without the built-in default user, this is the checksum of the log's records that older versions report.
        let built_in = User::stored(DEFAULT, &[]).map(|user| user.rules());
        let users = self
            .all()
            .into_iter()
            .filter(|(name, rules)| name != DEFAULT || Some(rules) != built_in.as_ref());
        let parts = users.flat_map(|(name, rules)| [record_of(&name), rules]);
        let digest = parts.fold(0, |sum, bytes| crate::checksum::wide(&bytes, sum) as u64);
        self.digest.set(Some((self.generation(), digest)));
        digest
    }

    /// The names of all users, with their rules.
    pub(super) fn all(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let (file, catalog) = (self.file.borrow(), self.catalog.borrow());
        let stored = catalog
            .iter()
            .filter_map(|(name, rules)| Some((name.strip_prefix(RECORD)?.into(), rules.into())));
        let others = self.user(DEFAULT).into_iter().chain(file.0.values().cloned());
        stored.chain(others.map(|user| (user.name.clone(), user.rules()))).collect()
    }
}

/// The name of a user's record in the catalog.
pub(super) fn record_of(user: &[u8]) -> Vec<u8> {
    [RECORD, user].concat()
}
