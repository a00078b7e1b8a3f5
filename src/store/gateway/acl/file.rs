//! Parses Redis's `aclfile` format, which has one line `user NAME RULES…` for each user.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;

use super::Users;
use super::redact::before_password;
use super::rule::{BY_DATABASE, Rule, RuleError, is_word, words};
use super::user::User;
use crate::gateway::table::Commands;

/// The users defined in one node's `aclfile`.
#[derive(Debug, Clone, Default)]
pub struct UserFile(pub(super) Users);

/// An error in an `aclfile`, with its line number. The message never contains a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserFileError {
    line: usize,
    why: String,
}

impl fmt::Display for UserFileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.why)
    }
}

impl core::error::Error for UserFileError {}

impl UserFile {
    /// Parses the text of an `aclfile`. Command names in rules are checked against `commands`. Lines that begin
    /// with `#` are comments.
    ///
    /// # Errors
    ///
    /// Returns an error if a line does not define a user, contains an invalid rule, or repeats a user name.
    pub fn parse(text: &str, commands: &Commands) -> Result<Self, UserFileError> {
        let mut users = Users::new();
        for (line, text) in (1..).zip(text.lines().map(str::trim)) {
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let user = user(text, commands).map_err(|why| UserFileError { line, why })?;
            if let Some(twin) = users.insert(user.name.clone(), Arc::new(user)) {
                let why = format!("the user '{}' has a line already", before_password(&twin.name));
                return Err(UserFileError { line, why });
            }
        }
        Ok(Self(users))
    }
}

fn user(line: &str, commands: &Commands) -> Result<User, String> {
    let mut argv = words(line.as_bytes());
    let keyword = argv.next().filter(|arg| arg.eq_ignore_ascii_case(b"user"));
    let name = keyword
        .and(argv.next())
        .filter(|name| is_word(name))
        .ok_or("a line has the form: user NAME RULES…")?;
    let user = Rule::parse_all(argv, Some(commands)).and_then(|rules| User::new(name).with(&rules));
    user.map_err(|RuleError { shown, why }| match (shown.first(), why) {
        (_, None) => "a selector has no closing parenthesis".into(),
        (_, Some(BY_DATABASE)) => format!("'db=' and 'resetdbs': {BY_DATABASE}"),
        (Some(sign), Some(why)) if b"+-~%&(<#!".contains(sign) => {
            format!("'{}': {why}", shown.escape_ascii())
        }
        // Do not quote the unrecognized text in the error: it may be a password, or part of a password.
        (_, Some(_)) => "a word is not a rule; a password begins with > and has no spaces".into(),
    })
}
