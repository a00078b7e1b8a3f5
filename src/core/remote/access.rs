//! Access control for remote clients. A door checks each command and query here before the node sees it.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::{fmt, mem};

use serde::Serialize;
use serde::de::DeserializeOwned;
use subtle::ConstantTimeEq;

use crate::clerk::CallError;
use crate::replica::Supervisor;
use crate::typed;

type Users = Box<dyn Fn(&str) -> Option<String> + Send>;
type Rule<T> = Box<dyn Fn(&str, &T) -> bool + Send>;

/// Says which clients may make which commands `C` and queries `Q`. Whatever it does not allow is denied.
///
/// ```
/// # use quorate_core::remote::Access;
/// # use std::collections::HashMap;
/// # enum Command { Deposit(u64), Withdraw(u64) }
/// # let users: HashMap<String, String> = HashMap::new();
/// let access = Access::new(move |token| users.get(token).cloned())
///     .commands(|user, command| user == "admin" || matches!(command, Command::Deposit(_)))
///     .queries(|_user, _query: &()| true);
/// ```
///
/// The functions are asked again for each attempt of a call, so a change takes effect at once. They run beside the node,
/// one at a time for all clients, so keep them quick. A panic denies the request.
///
/// Clients of the same user can disturb each other's sessions. Give parties that distrust each other different users.
pub struct Access<C, Q> {
    users: Users,
    commands: Option<Rule<C>>,
    queries: Option<Rule<Q>>,
    pub(super) max_connections: usize,
    admin_tokens: Vec<String>,
    takes_tokens: bool,
}

impl<C, Q> fmt::Debug for Access<C, Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("max_connections", &self.max_connections).finish_non_exhaustive()
    }
}

impl<C, Q> Access<C, Q> {
    /// Admits the clients for whose token `users` returns the name of a user. They may do nothing until you add
    /// [`commands`](Self::commands) or [`queries`](Self::queries). A client without a token shows the empty text.
    pub fn new(users: impl Fn(&str) -> Option<String> + Send + 'static) -> Self {
        Self {
            users: Box::new(users),
            commands: None,
            queries: None,
            max_connections: 10_000,
            admin_tokens: Vec::new(),
            takes_tokens: true,
        }
    }

    /// Allows all commands and queries to the clients that show `secret`. White space around a secret does not count, and an
    /// empty secret admits nobody.
    pub fn token(secret: impl Into<String>) -> Self {
        let secret = secret.into();
        Self::new(move |token| is_secret(token, &secret).then(String::new)).with_all_rights()
    }

    /// Allows all commands and queries to whoever can connect.
    pub fn anyone() -> Self {
        Self { takes_tokens: false, ..Self::new(|_| Some(String::new())).with_all_rights() }
    }

    /// Returns whether clients must show a token. A driver must not let those cross a network in plain text.
    pub const fn takes_tokens(&self) -> bool {
        self.takes_tokens
    }

    /// Returns whether there is a rule for commands, and a rule for queries.
    pub(super) const fn allows(&self) -> (bool, bool) {
        (self.commands.is_some(), self.queries.is_some())
    }

    pub(crate) const fn has_admin(&self) -> bool {
        !self.admin_tokens.is_empty()
    }

    fn with_all_rights(self) -> Self {
        self.commands(|_, _| true).queries(|_, _| true)
    }

    /// Allows the commands for which `allows` returns `true`. It gets the user's name, and replaces any earlier rule.
    #[must_use]
    pub fn commands(self, allows: impl Fn(&str, &C) -> bool + Send + 'static) -> Self {
        Self { commands: Some(Box::new(allows)), ..self }
    }

    /// Allows the queries for which `allows` returns `true`, also as watches. It replaces any earlier rule.
    #[must_use]
    pub fn queries(self, allows: impl Fn(&str, &Q) -> bool + Send + 'static) -> Self {
        Self { queries: Some(Box::new(allows)), ..self }
    }

    /// Makes whoever shows `secret` an administrator, who can change the members, the leader and the version, and copy all
    /// data. Without this call nobody can. The token allows no command or query, so give it to no client.
    ///
    /// Call this again to admit a second token. White space around a secret does not count, and an empty secret admits nobody.
    #[must_use]
    pub fn admin_token(mut self, secret: impl AsRef<str>) -> Self {
        self.admin_tokens.push(secret.as_ref().into());
        Self { takes_tokens: true, ..self }
    }

    /// Sets the most clients that are connected at a time. The default is 10,000. The ready drivers lower this to half of
    /// the process's limit on open files, so that clients cannot keep the node from its disk.
    #[must_use]
    pub fn max_connections(self, max_connections: usize) -> Self {
        Self { max_connections, ..self }
    }
}

/// Returns a token without what an editor or `echo` puts around it.
pub fn trim_token(token: &str) -> &str {
    token.trim_start_matches('\u{feff}').trim()
}

/// Compares in a time that does not depend on where the two differ. Both may come from a file.
pub(crate) fn is_secret(token: &str, secret: &str) -> bool {
    let (token, secret) = (trim_token(token), trim_token(secret));
    !secret.is_empty() && bool::from(token.as_bytes().ct_eq(secret.as_bytes()))
}

/// An `Access` that takes bytes, so that a door is not compiled for each type of state.
trait Rules: Send {
    fn user(&self, token: &str) -> Option<String>;
    fn has_commands(&self) -> bool;
    /// Returns the feature level that the command needs.
    fn command(&self, user: &str, command: &[u8]) -> Result<u64, CallError>;
    fn query(&self, user: &str, query: &[u8]) -> Result<(), CallError>;
}

/// An `Access`, and the function that gives the level of a command, or `None` if only nodes may send that command.
struct Typed<C, Q>(Access<C, Q>, fn(&C) -> Option<u64>);

impl<C: Serialize + DeserializeOwned, Q: Serialize + DeserializeOwned> Rules for Typed<C, Q> {
    fn user(&self, token: &str) -> Option<String> {
        (self.0.users)(token)
    }

    fn has_commands(&self) -> bool {
        self.0.commands.is_some()
    }

    fn command(&self, user: &str, command: &[u8]) -> Result<u64, CallError> {
        match permit(self.0.commands.as_ref(), user, command, "command") {
            Err(CallError::UnreadableCommand(_)) if planted!("door-passes-an-unknown-command") => Ok(0),
            result => {
                self.1(&result?).ok_or_else(|| CallError::Denied("only a node may send this command".into()))
            }
        }
    }

    fn query(&self, user: &str, query: &[u8]) -> Result<(), CallError> {
        permit(self.0.queries.as_ref(), user, query, "query").map(drop)
    }
}

/// Decodes `bytes` exactly, because a client is often newer than the node, and asks the `rule`.
fn permit<T: Serialize + DeserializeOwned>(
    rule: Option<&Rule<T>>,
    user: &str,
    bytes: &[u8],
    what: &str,
) -> Result<T, CallError> {
    let allows = rule.ok_or_else(|| denial(what))?;
    let unreadable = |why| CallError::UnreadableCommand(format!("the node cannot read this {what}: {why}"));
    let value = typed::decode_checked(bytes).map_err(unreadable)?;
    if allows(user, &value) || planted!("door-ignores-a-denial") { Ok(value) } else { Err(denial(what)) }
}

fn denial(what: &str) -> CallError {
    CallError::Denied(format!("the node does not allow this {what} to the user of this token"))
}

/// Asks the program's rules, and takes a panic for a denial.
pub(super) struct Judge {
    rules: Box<dyn Rules>,
    admin_tokens: Vec<String>,
    supervisor: Supervisor,
}

impl Judge {
    pub(super) fn new<C, Q>(
        mut access: Access<C, Q>,
        level: fn(&C) -> Option<u64>,
        supervisor: Supervisor,
    ) -> Self
    where
        C: Serialize + DeserializeOwned + 'static,
        Q: Serialize + DeserializeOwned + 'static,
    {
        let admin_tokens = mem::take(&mut access.admin_tokens);
        Self { rules: Box::new(Typed(access, level)), admin_tokens, supervisor }
    }

    /// Fails unless `token` is an administrator's.
    pub(super) fn admin(&self, token: &str) -> Result<(), CallError> {
        let why = if self.admin_tokens.iter().any(|it| is_secret(token, it))
            || planted!("door-takes-orders-from-anybody")
        {
            return Ok(());
        } else if self.admin_tokens.is_empty() {
            "this door has no administrator; its program must call Access::admin_token"
        } else {
            "this token is not the administrator's"
        };
        Err(CallError::Denied(why.into()))
    }

    fn guarded<T>(&self, ask: impl Fn(&dyn Rules) -> Result<T, CallError>) -> Result<T, CallError> {
        let mut result = None;
        // The panic's message is dropped, because it may quote a token.
        self.supervisor.catch(&mut || result = Some(ask(&*self.rules)));
        result
            .unwrap_or_else(|| Err(CallError::Denied("the node's check of this request has panicked".into())))
    }

    pub(super) fn user(&self, token: &str) -> Result<String, CallError> {
        let unknown = || match token {
            "" => CallError::Denied("the node wants a token; give the client one".into()),
            _ => CallError::Denied("the node does not know this token".into()),
        };
        self.guarded(|rules| rules.user(token).ok_or_else(unknown))
    }

    /// Checks a request to open or close a session, which takes an entry in the log.
    pub(super) fn session(&self) -> Result<(), CallError> {
        if self.rules.has_commands() { Ok(()) } else { Err(denial("command")) }
    }

    /// Returns the feature level that `command` needs.
    pub(super) fn command(&self, user: &str, command: &[u8]) -> Result<u64, CallError> {
        self.guarded(|rules| rules.command(user, command))
    }

    pub(super) fn query(&self, user: &str, query: &[u8]) -> Result<(), CallError> {
        self.guarded(|rules| rules.query(user, query))
    }
}

#[test]
fn white_space_around_a_token_counts_on_neither_side() {
    assert!(is_secret("t", "\u{feff}t\r\n") && is_secret("t\n", "t\n") && is_secret("t\n", "t"));
    assert!(!is_secret("tt", "t") && !is_secret("", "t") && !is_secret("\n", "\n"));
}
