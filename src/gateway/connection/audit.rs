//! Audit lines: who did what, from where. What a client chose is escaped and shortened, so that it cannot
//! forge a line or a field.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Rule, Subject};
use crate::gateway::{Action, Connection, Step, config};

/// The most arguments in a line, and the most bytes of each.
const MAX_WORDS: usize = 64;
const MAX_WORD: usize = 128;

const REDACTED: &str = "(redacted)";

fn escaped(word: &[u8]) -> String {
    let rest = if word.len() > MAX_WORD { "..." } else { "" };
    format!("{}{rest}", word.get(..MAX_WORD).unwrap_or(word).escape_ascii())
}

/// A name or another single word, up to where a password may begin: at the sign of a password's rule, or
/// after a space, if several arguments were quoted as one.
pub(super) fn before_password(word: &[u8]) -> String {
    let end = match word {
        [b'#' | b'!', ..] => Some(0),
        _ => word.iter().take(MAX_WORD).position(|byte| b"><".contains(byte) || byte.is_ascii_whitespace()),
    };
    end.and_then(|at| word.get(..=at)).map_or_else(|| escaped(word), |kept| escaped(kept) + REDACTED)
}

impl Connection {
    /// Logs a command if it is administrative.
    pub(super) fn audit_command(
        &self,
        subject: Subject,
        arguments: &[Bytes],
        is_allowed: bool,
        step: &mut Step<'_>,
    ) {
        if !subject.is_admin() && !subject.flushes() {
            return;
        }
        let name = subject.full_name();
        let rest = arguments.get(if subject.subcommand.is_some() { 2.. } else { 1.. }).unwrap_or_default();
        let mut words = self.without_passwords(&name, rest.get(..MAX_WORDS).unwrap_or(rest), step);
        words.insert(0, name.replace('|', " ").to_ascii_uppercase());
        words.extend((rest.len() > MAX_WORDS).then(|| "...".into()));
        let clears_log = name == "acl|log" && rest.iter().any(|word| word.eq_ignore_ascii_case(b"reset"));
        let is_routine = is_allowed && subject.subcommand.is_some_and(|row| !row.changes) && !clears_log;
        self.audit(self.login.name(), &words.join(" "), is_allowed, is_routine, step);
    }

    /// Shows only what is known not to be a password: a mistyped command may have one anywhere.
    fn without_passwords(&self, command: &str, arguments: &[Bytes], step: &Step<'_>) -> Vec<String> {
        match (command, arguments) {
            // Any user can send it, and must not make the node parse megabytes.
            ("acl|setuser", [user, rules @ ..]) if rules.iter().any(|rule| rule.len() > 8 * MAX_WORD) => {
                alloc::vec![before_password(user), REDACTED.into()]
            }
            ("acl|setuser", [user, rules @ ..]) => {
                let rules = Rule::parse_all(rules.iter().map(|rule| &rule[..]), Some(self.commands));
                let shown = rules.map(|rules| rules.iter().map(|rule| escaped(&rule.shown)).collect());
                [before_password(user)]
                    .into_iter()
                    .chain(shown.unwrap_or(alloc::vec![REDACTED.into()]))
                    .collect()
            }
            ("acl|dryrun", _) => arguments.iter().take(2).map(|word| before_password(word)).collect(),
            ("config|set", _) => {
                let table = config::table(&self.settings, step.context);
                let pair = |pair: &[Bytes]| match (
                    pair.first().and_then(|name| config::find(&table, name)),
                    pair.get(1),
                ) {
                    (Some((config::REQUIREPASS, _)), _) => format!("{} {REDACTED}", config::REQUIREPASS),
                    (Some((name, _)), Some(value)) => format!("{name} {}", before_password(value)),
                    _ => REDACTED.into(),
                };
                arguments.chunks(2).map(pair).collect()
            }
            // It may be a mistyped CONFIG SET.
            ("config|get", [name, _, ..]) if name.eq_ignore_ascii_case(config::REQUIREPASS.as_bytes()) => {
                alloc::vec![config::REQUIREPASS.into(), REDACTED.into()]
            }
            _ => arguments.iter().map(|word| before_password(word)).collect(),
        }
    }

    pub(super) fn audit(
        &self,
        user: &[u8],
        command: &str,
        is_allowed: bool,
        is_routine: bool,
        step: &mut Step<'_>,
    ) {
        if step.context.process.takes_orders {
            let verdict = if is_allowed { "allowed" } else { "denied" };
            // The name of no user may be a password: the arguments of AUTH are easily swapped.
            let known = step.context.process.access.user(user);
            let user = known.map_or_else(|| REDACTED.into(), |_| before_password(user));
            let line =
                format!("audit: {verdict} user=\"{user}\" addr={} command=\"{command}\"", self.about.peer);
            step.out.push(Action::Audit { line, is_routine });
        }
    }
}
