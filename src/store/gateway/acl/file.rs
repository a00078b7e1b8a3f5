//! Redis's `aclfile`: a line `user NAME RULES…` for each user.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;

use super::Users;
use super::redact::before_password;
use super::rule::{BY_DATABASE, Rule, RuleError, is_word, words};
use super::user::User;
use crate::gateway::table::Commands;

/// The users of one node's file.
#[derive(Debug, Clone, Default)]
pub struct UserFile(pub(super) Users);

/// What is wrong with a file of users. It contains no password.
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
    /// Reads the text of a file for a server with these commands. Lines that begin with `#` are comments.
    ///
    /// # Errors
    ///
    /// A line is not a user, has a wrong rule, or repeats a name.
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
        // It may be a password, or a part of one.
        (_, Some(_)) => "a word is not a rule; a password begins with > and has no spaces".into(),
    })
}
