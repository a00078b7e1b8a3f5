//! Users and their permissions, defined by Redis's ACL rules. The manual's page "Users" describes them.
//!
//! Users come from two sources: the node's own `aclfile`, and the catalog, which is the cluster's replicated
//! table of users and settings. `Access` combines both.
//!
//! The gateway hashes passwords before they enter a request.
//!
//! ```text
//!  file ────┐
//!           ├─► rule ─► user ─► Access
//!  catalog ─┘
//! ```
//!
//! * `file.rs` parses the `aclfile`.
//! * `rule.rs` parses single rules. `redis_commands.txt` lists the Redis commands that rules may name.
//! * `user.rs` applies rules to a user, and checks commands against the user's permissions.
//! * `refusals.rs` keeps the entries of ACL LOG.
//! * `redact.rs` prepares client arguments for logs, without passwords.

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

use crate::internal::Catalog;
use refusals::Refusals;

/// The user of a connection that has not logged in.
pub(super) const DEFAULT: &[u8] = b"default";

/// The prefix of the catalog keys under which users are stored. The value of each record is the user's ACL
/// rules.
const RECORD: &[u8] = Catalog::USER;

type Users = BTreeMap<Vec<u8>, Arc<User>>;

/// The users that are in effect on one node: those of its `aclfile`, and those of the cluster's replicated
/// catalog. If both define the same name, the file wins.
///
/// Uses interior mutability, because connections have only a shared reference to the `Process`.
#[derive(Debug, Clone, Default)]
pub struct Access {
    file: RefCell<UserFile>,
    catalog: RefCell<Catalog>,
    /// A cache of the users that were parsed from the catalog. It is cleared when the catalog changes.
    parsed: RefCell<Users>,
    generation: Cell<u64>,
    /// The cached result of [`digest`](Self::digest), with the generation for which it was computed.
    digest: Cell<Option<(u64, u64)>>,
    /// The number of times that the node has caught up after a period in which its users may have been
    /// outdated.
    pub(super) catch_ups: Cell<u64>,
    pub(super) refusals: RefCell<Refusals>,
}

impl Access {
    /// Replaces the users that come from this node's `aclfile`.
    pub fn set_file(&self, file: UserFile) {
        self.file.replace(file);
        self.changed();
    }

    /// Returns a counter that increases whenever the users may have changed. After an increase, the driver must
    /// step `Event::Wake` on all connections, so that the connections of deleted users close.
    pub fn generation(&self) -> u64 {
        self.generation.get()
    }

    /// Returns whether new connections are logged in as the default user without a password.
    pub fn is_open(&self) -> bool {
        self.user(DEFAULT).is_some_and(|user| user.accepts(None))
    }

    /// Returns whether the `aclfile` or the catalog defines any user.
    pub fn has_users(&self) -> bool {
        !self.file.borrow().0.is_empty() || Self::users_of(&self.catalog.borrow()).next().is_some()
    }

    /// Returns the numbers of denied logins (`auth`), commands (`command`), keys (`key`) and channels
    /// (`channel`).
    pub fn refused(&self) -> [(&'static str, u64); 4] {
        self.refusals.borrow().totals()
    }

    /// Returns the newest catalog that this node has seen.
    pub fn catalog(&self) -> Catalog {
        self.catalog.borrow().clone()
    }

    /// Returns the names of the users that are stored in `catalog`.
    pub fn users_of(catalog: &Catalog) -> impl Iterator<Item = &[u8]> {
        catalog.iter().filter_map(|(name, _)| name.strip_prefix(RECORD))
    }

    /// Switches to the committed `catalog` if it is newer than the catalog in use.
    #[inline]
    pub(super) fn adopt(&self, catalog: &Catalog) {
        if catalog.changed().index > self.catalog.borrow().changed().index {
            self.catalog.replace(catalog.clone());
            self.parsed.take();
            self.changed();
        }
    }

    /// Records that the node has caught up with the cluster's users. Connections then verify their passwords
    /// again, because they may have logged in against outdated users.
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
        // The default user exists even without a record. Its identity is fixed, so that creating the record
        // does not look like a new user and close its connections.
        user.identity = if name == DEFAULT { 0 } else { catalog.identity(name) };
        let user = Arc::new(user);
        parsed.insert(name.into(), Arc::clone(&user));
        Some(user)
    }

    /// Returns a checksum of all users in effect. Two nodes with the same `ACL LIST` have the same checksum.
    pub(super) fn digest(&self) -> u64 {
        if let Some((_, digest)) = self.digest.get().filter(|it| it.0 == self.generation()) {
            return digest;
        }
        // Leave out the default user if it has its built-in rules. The result then equals the checksum that
        // older versions report, which covers only the catalog's records.
        let built_in = User::stored(DEFAULT, &[]).map(|user| user.rules());
        let users = self
            .all()
            .into_iter()
            .filter(|(name, rules)| name != DEFAULT || Some(rules) != built_in.as_ref());
        let parts = users.flat_map(|(name, rules)| [record_of(&name), rules]);
        let digest = parts.fold(0, |sum, bytes| crate::internal::checksum::wide(&bytes, sum) as u64);
        self.digest.set(Some((self.generation(), digest)));
        digest
    }

    /// Returns the ACL rules of every user, by user name.
    pub(super) fn all(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let (file, catalog) = (self.file.borrow(), self.catalog.borrow());
        let stored = catalog
            .iter()
            .filter_map(|(name, rules)| Some((name.strip_prefix(RECORD)?.into(), rules.into())));
        let others = self.user(DEFAULT).into_iter().chain(file.0.values().cloned());
        stored.chain(others.map(|user| (user.name.clone(), user.rules()))).collect()
    }
}

/// Returns the catalog key under which `user` is stored.
pub(super) fn record_of(user: &[u8]) -> Vec<u8> {
    [RECORD, user].concat()
}
