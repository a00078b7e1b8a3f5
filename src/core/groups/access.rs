//! Access control for the remote clients of a host.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::Any;
use core::fmt;

use super::Kinds;
use crate::remote::Access;
use crate::remote::access::is_secret;
use crate::typed::calls::Interface;

type Users = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;
type Rule<T> = Arc<dyn Fn(&str, &str, &T) -> bool + Send + Sync>;

/// A rule, with the function that finds the name of its kind.
type KindRule = (fn(&Kinds) -> Result<&str, String>, Box<dyn Any + Send + Sync>);

/// Says which clients may make which calls at which groups. Whatever it does not allow is denied.
///
/// ```
/// # use quorate_core::{Kv, groups::GroupAccess};
/// # let users = std::collections::HashMap::<String, String>::new();
/// // Each user has a group with the user's name.
/// let access = GroupAccess::new(move |token| users.get(token).cloned())
///     .commands::<Kv>(|user, group, _command| user == group)
///     .queries::<Kv>(|user, group, _query| user == group);
/// ```
///
/// The functions are asked as those of an [`Access`] are, by a host that has a member of the group. So give all hosts the same
/// rules. They run on the thread of all groups, so keep them quick.
pub struct GroupAccess {
    users: Users,
    /// Whether all calls are allowed for which there is no rule.
    allows_all: bool,
    commands: Vec<KindRule>,
    queries: Vec<KindRule>,
    admin_tokens: Vec<String>,
    takes_tokens: bool,
}

impl fmt::Debug for GroupAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupAccess").finish_non_exhaustive()
    }
}

impl GroupAccess {
    /// Admits the clients for whose token `users` returns the name of a user. They may do nothing until you add
    /// [`commands`](Self::commands) or [`queries`](Self::queries).
    pub fn new(users: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Self {
        let (commands, queries, admin_tokens) = Default::default();
        Self {
            users: Arc::new(users),
            allows_all: false,
            commands,
            queries,
            admin_tokens,
            takes_tokens: true,
        }
    }

    /// Allows all calls at all groups to the clients that show `secret`. An empty secret admits nobody.
    pub fn token(secret: impl Into<String>) -> Self {
        let secret = secret.into();
        Self { allows_all: true, ..Self::new(move |token| is_secret(token, &secret).then(String::new)) }
    }

    /// Allows all calls at all groups to whoever can connect.
    pub fn anyone() -> Self {
        Self { allows_all: true, takes_tokens: false, ..Self::new(|_| Some(String::new())) }
    }

    /// Allows the commands of the kind `I` for which `allows` returns `true`. It gets the names of the user and of the group.
    #[must_use]
    pub fn commands<I: Interface>(
        mut self,
        allows: impl Fn(&str, &str, &I::Command) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.commands.push((Kinds::name_of::<I>, Box::new(Arc::new(allows) as Rule<I::Command>)));
        self
    }

    /// Like [`commands`](Self::commands), for queries and watches.
    #[must_use]
    pub fn queries<I: Interface>(
        mut self,
        allows: impl Fn(&str, &str, &I::Query) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.queries.push((Kinds::name_of::<I>, Box::new(Arc::new(allows) as Rule<I::Query>)));
        self
    }

    /// Makes whoever shows `secret` an [administrator](Access::admin_token) of the hosts and of all groups.
    #[must_use]
    pub fn admin_token(mut self, secret: impl AsRef<str>) -> Self {
        self.admin_tokens.push(secret.as_ref().into());
        Self { takes_tokens: true, ..self }
    }

    /// Returns whether clients must show a token. A driver must not let those cross a network in plain text.
    pub const fn takes_tokens(&self) -> bool {
        self.takes_tokens
    }

    /// Returns whether `token` is that of an administrator or of a user, as the caller claims.
    pub(super) fn admits(&self, token: &str, is_admin: bool) -> bool {
        if is_admin {
            self.admin_tokens.iter().any(|it| is_secret(token, it))
        } else {
            (self.users)(token).is_some()
        }
    }

    /// Returns whether there is an administrator.
    pub const fn has_admin(&self) -> bool {
        !self.admin_tokens.is_empty()
    }

    /// Checks this access for a host with these `kinds`.
    ///
    /// # Errors
    ///
    /// A rule is for a type that `kinds` lack.
    pub fn check(&self, kinds: &Kinds) -> Result<(), String> {
        self.commands.iter().chain(&self.queries).try_for_each(|(name_of, _)| name_of(kinds).map(drop))
    }

    /// Returns the access to `group`, whose kind is that of `I` among `kinds`.
    pub(super) fn of_group<I: Interface>(&self, kinds: &Kinds, group: &str) -> Access<I::Command, I::Query> {
        let users = Arc::clone(&self.users);
        let mut access =
            self.admin_tokens.iter().fold(Access::new(move |token| users(token)), Access::admin_token);
        if let Some(rule) = self.rule::<I, _>(&self.commands, kinds, group) {
            access = access.commands(rule);
        }
        if let Some(rule) = self.rule::<I, _>(&self.queries, kinds, group) {
            access = access.queries(rule);
        }
        access
    }

    fn rule<I: Interface, T: 'static>(
        &self,
        rules: &[KindRule],
        kinds: &Kinds,
        group: &str,
    ) -> Option<impl Fn(&str, &T) -> bool + use<I, T>> {
        // The directory has no kind, and no client may call it.
        let kind = kinds.name_of::<I>().ok()?;
        let rule = rules.iter().rfind(|(name_of, _)| name_of(kinds) == Ok(kind));
        let (rule, group) =
            (rule.and_then(|it| it.1.downcast_ref::<Rule<T>>()).cloned(), String::from(group));
        (rule.is_some() || self.allows_all)
            .then_some(move |user: &str, call: &T| rule.as_ref().is_none_or(|it| it(user, &group, call)))
    }
}
