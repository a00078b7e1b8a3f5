//! ACL and its subcommands.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use super::rule::{is_password, is_word, words};
use super::user::Denial;
use super::{Access, Categories, DEFAULT, Rule, Subject};
use crate::codec::resp::{parse_integer, write};
use crate::command::CommandError;
use crate::gateway::edit::{Edit, too_many_rules};
use crate::gateway::help::other_subcommand;
use crate::gateway::reply::{Reply, of_error};
use crate::gateway::{Connection, Order, Step};

/// The longest name of a user, in bytes.
const MAX_NAME: usize = 256;

impl Connection {
    /// The reply to ACL, or `None` if it comes later.
    pub(in crate::gateway) fn acl(&mut self, arguments: &[Bytes], step: &mut Step<'_>) -> Option<Reply> {
        let [_, subcommand, rest @ ..] = arguments else {
            return Some(of_error(&CommandError::Arity("acl")));
        };
        if let Some(error) =
            Subject::find(self.commands, arguments).and_then(|it| it.arity_error(arguments.len()))
        {
            return Some(Reply::error(&error));
        }
        let access = &step.context.process.access;
        Some(match (&subcommand.to_ascii_lowercase()[..], rest) {
            (b"cat", []) => list(Categories::NAMES),
            (b"cat", [name]) => match Categories::find(name) {
                Some(category) => list(
                    Subject::all(self.commands)
                        .filter(|it| it.categories.contain(category))
                        .map(Subject::full_name),
                ),
                None => Reply::quoting("ERR Unknown category '", name, "'"),
            },
            (b"deluser", names) => {
                return deletions(names).map_or_else(Some, |edits| self.edit("ACL DELUSER", edits, step));
            }
            (b"dryrun", [name, command @ ..]) => self.dry_run(access, name, command),
            (b"genpass", [] | [_]) => match rest.first().map_or(Some(256), |bits| parse_integer(bits)) {
                Some(bits @ 1..=4096) => {
                    return self.order(Order::RandomDigits((bits as usize).div_ceil(4)), step);
                }
                Some(_) => Reply::error(
                    "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up \
                     to 4096",
                ),
                None => of_error(&CommandError::NotInteger),
            },
            (b"getuser", [name]) => access
                .user(name)
                .map_or_else(|| Reply::of(write::null), |user| Reply::of(|out| user.describe(out))),
            (b"list", _) => {
                list(access.all().iter().map(|(name, rules)| [b"user", &name[..], rules].join(&b' ')))
            }
            (b"load", _) => return self.order(Order::LoadUsers, step),
            (b"log", [reset]) if reset.eq_ignore_ascii_case(b"reset") => {
                access.refusals.borrow_mut().clear();
                Reply::ok()
            }
            (b"log", [] | [_]) => match rest.first().map_or(Some(10), |count| parse_integer(count)) {
                Some(count) => Reply::of(|out| {
                    access.refusals.borrow().describe(step.now.mono, count.try_into().unwrap_or(0), out)
                }),
                None => of_error(&CommandError::NotInteger),
            },
            (b"save", _) => Reply::error(
                "ERR This Redis instance is not configured to use an ACL file for saving: users of ACL SETUSER are saved \
                 already, on every node",
            ),
            (b"setuser", [name, rules @ ..]) => return self.set_user_rules(name, rules, step),
            (b"users", _) => list(access.all().into_keys()),
            (b"whoami", _) => Reply::of(|out| write::bulk(out, self.login.name())),
            (b"cat" | b"genpass" | b"log", _) => Reply::quoting(
                "ERR unknown subcommand or wrong number of arguments for '",
                subcommand,
                "'. Try ACL HELP.",
            ),
            _ => other_subcommand("ACL", subcommand),
        })
    }

    fn set_user_rules(&mut self, name: &[u8], rules: &[Bytes], step: &mut Step<'_>) -> Option<Reply> {
        if !is_word(name) {
            return Some(Reply::error("ERR Usernames can't contain spaces or null characters"));
        }
        if !(1..=MAX_NAME).contains(&name.len()) {
            return Some(Reply::error(&format!("ERR a user's name has 1 to {MAX_NAME} bytes")));
        }
        // Earlier builds stored such names, and those users can still be changed.
        if is_password(name) && step.context.process.access.user(name).is_none() {
            return Some(Reply::error(
                "ERR the user's name is missing: ACL SETUSER takes it before the password; nothing was done",
            ));
        }
        if rules.len() > Rule::MAX || rules.iter().flat_map(|rule| words(rule)).nth(Rule::MAX).is_some() {
            return Some(too_many_rules());
        }
        match Rule::parse_all(rules.iter().map(|rule| &rule[..]), Some(self.commands)) {
            Ok(rules) => self.edit("ACL SETUSER", alloc::vec![Edit::User(name.into(), rules)], step),
            Err(error) => Some(Reply::error(&error.text())),
        }
    }

    fn dry_run(&self, access: &Access, name: &[u8], command: &[Bytes]) -> Reply {
        let Some(user) = access.user(name) else { return Reply::quoting("ERR User '", name, "' not found") };
        let subject =
            Subject::find(self.commands, command).filter(|it| !it.is_container() || command.len() == 1);
        let Some(subject) = subject else {
            return Reply::quoting("ERR Command '", command.first().map_or(&[], |name| name), "' not found");
        };
        if let Some(error) = subject.arity_error(command.len()) {
            return Reply::error(&error);
        }
        let what = match self.judge(&user, subject, command) {
            Ok(()) => return Reply::ok(),
            Err(Denial { key: Some(name), subject }) if subject.has_channels() => {
                [b"access the '", &name[..], b"' channel"].concat()
            }
            Err(Denial { key: Some(key), .. }) => [b"access the '", &key[..], b"' key"].concat(),
            Err(Denial { subject, .. }) => format!("run the '{}' command", subject.full_name()).into(),
        };
        Reply::of(|out| write::bulk(out, &[b"This user has no permissions to ", &what[..]].concat()))
    }
}

fn deletions(names: &[Bytes]) -> Result<Vec<Edit>, Reply> {
    if names.len() > Rule::MAX {
        return Err(Reply::error(&format!("ERR too many names: at most {} at once", Rule::MAX)));
    }
    let names: BTreeSet<Vec<u8>> = names.iter().map(|name| name.to_vec()).collect();
    if names.contains(DEFAULT) {
        return Err(Reply::error("ERR The 'default' user cannot be removed"));
    }
    Ok(names.into_iter().map(Edit::DeleteUser).collect())
}

fn list(items: impl IntoIterator<Item: AsRef<[u8]>>) -> Reply {
    let items: Vec<_> = items.into_iter().collect();
    Reply::of(|out| write::request(out, &items))
}
