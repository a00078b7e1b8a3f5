//! The ACL command, which lists, creates, changes and deletes users and their permissions.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::{self, Categories, CommandError, Group, describe};
use crate::gateway::acl::{
    DEFAULT, Denial, MAX_ARG_BYTES, REDACTED, Rule, User, before_password, escaped, is_password, is_word,
    words,
};
use crate::gateway::connection::{Connection, DriverRequest, Edit, Response, Step, too_many_rules};
use crate::gateway::reply::Reply;
use crate::gateway::server::{
    ADMIN, Answer, NO_SCRIPT, ServerCommand, answer, argument, container, help, ok, rest, too_many_arguments,
};
use crate::redis::resp::{parse_integer, write};

#[rustfmt::skip]
pub(in crate::gateway::server) const ACL: ServerCommand = container("acl", Group::Server, "6.0.0", "Users and their permissions.", &[
    describe("acl|cat", -2, NO_SCRIPT, "[category]", "Return all categories, or the commands of one.")
        .runs(cat),
    describe("acl|deluser", -3, ADMIN, "user...", "Delete users on all nodes, and close their connections.")
        .runs(deluser).not_in_multi(),
    describe("acl|dryrun", -4, ADMIN, "user command [arg...]", "Return whether the user may run the command.")
        .runs(dryrun).routine()
        .redacted_by(|_, shown, _| shown.iter().take(2).map(|arg| before_password(arg)).collect()),
    describe("acl|genpass", -2, NO_SCRIPT, "[bits:int]", "Return a random password, by default of 256 bits.")
        .runs(genpass).not_in_multi(),
    describe("acl|getuser", 3, ADMIN, "user", "Return the rules of a user.").runs(getuser).routine(),
    describe("acl|list", 2, ADMIN, "", "Return all users as lines of an aclfile.").runs(list).routine(),
    describe("acl|load", 2, ADMIN, "", "Read the aclfile of this node again.")
        .runs(|_, _, _| Ok(Response::Order(DriverRequest::LoadUsers))).not_in_multi(),
    describe("acl|log", -2, ADMIN, "[count:int|RESET]", "Return or clear this node's log of denied access.")
        .runs(log).routine_if(|rest| !rest.iter().any(|arg| arg.eq_ignore_ascii_case(b"reset"))),
    describe("acl|save", 2, ADMIN, "", "Refused: the users of SETUSER are always saved.").runs(save),
    describe("acl|setuser", -3, ADMIN, "user [rule...]", "Create or change a user on all nodes.")
        .runs(setuser).not_in_multi().redacted_by(redact_rules),
    describe("acl|users", 2, ADMIN, "", "Return the names of all users.")
        .runs(|_, _, step| answer(Reply::list(step.context.process.access.all().into_keys()))).routine(),
    describe("acl|whoami", 2, NO_SCRIPT, "", "Return the user of this connection.")
        .runs(|connection, _, _| answer(Reply::bulk(connection.login.name()))),
    command::help("acl|help").runs(help),
]).unreserved();

/// The maximum length of a user name, in bytes.
const MAX_NAME: usize = 256;

fn cat(connection: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    match rest(arguments, 2) {
        [] => answer(Reply::list(Categories::NAMES)),
        [name] => {
            let category =
                Categories::find(name).ok_or_else(|| Reply::quoting("ERR Unknown category '", name, "'"))?;
            let specs = connection
                .commands
                .offered_with_subcommands()
                .filter(|spec| spec.categories().contain(category));
            answer(Reply::list(specs.map(|spec| spec.name.to_ascii_lowercase())))
        }
        _ => Err(too_many_arguments(arguments)),
    }
}

fn deluser(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let names = rest(arguments, 2);
    if names.len() > Rule::MAX {
        return Err(Reply::error(&format!("ERR too many names: at most {} at once", Rule::MAX)));
    }
    let names: BTreeSet<Vec<u8>> = names.iter().map(|name| name.to_vec()).collect();
    if names.contains(DEFAULT) {
        return Err(Reply::error("ERR The 'default' user cannot be removed"));
    }
    let edits = names.into_iter().map(Edit::DeleteUser).collect();
    Edit::request(edits, step.context.process).map(Response::Request)
}

fn dryrun(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let (name, command) = (argument(arguments, 2), rest(arguments, 3));
    let user = step
        .context
        .process
        .access
        .user(name)
        .ok_or_else(|| Reply::quoting("ERR User '", name, "' not found"))?;
    let spec = connection.commands.resolve(command).filter(|spec| !spec.is_container() || command.len() == 1);
    let spec = spec.ok_or_else(|| Reply::quoting("ERR Command '", argument(command, 0), "' not found"))?;
    if !spec.takes(command.len()) {
        return Err(CommandError::Arity(spec.name).into());
    }
    let what = match connection.check_permissions(&user, spec, command) {
        Ok(()) => return ok(),
        Err(Denial { key: Some(name), command }) if command.channels.is_some() => {
            [b"access the '", &name[..], b"' channel"].concat()
        }
        Err(Denial { key: Some(key), .. }) => [b"access the '", &key[..], b"' key"].concat(),
        Err(Denial { command, .. }) => {
            format!("run the '{}' command", command.name.to_ascii_lowercase()).into()
        }
    };
    answer(Reply::bulk(&[b"User ", name, b" has no permissions to ", &what[..]].concat()))
}

fn genpass(_: &mut Connection, arguments: &[Bytes], _: &mut Step<'_>) -> Answer {
    let bits = match rest(arguments, 2) {
        [] => 256,
        [bits] => parse_integer(bits).ok_or(CommandError::NotInteger)?,
        _ => return Err(too_many_arguments(arguments)),
    };
    if !(1..=4096).contains(&bits) {
        return Err(Reply::error(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up \
             to 4096",
        ));
    }
    Ok(Response::Order(DriverRequest::RandomDigits((bits as usize).div_ceil(4))))
}

fn getuser(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    answer(Reply::of(|out| match step.context.process.access.user(argument(arguments, 2)) {
        Some(user) => user.describe(out),
        None => write::null(out),
    }))
}

fn list(_: &mut Connection, _: &[Bytes], step: &mut Step<'_>) -> Answer {
    let users = step.context.process.access.all();
    answer(Reply::list(users.iter().map(|(name, rules)| {
        let mut line: Vec<_> = [b"user", &name[..]].into_iter().chain(words(rules)).collect();
        line.insert(
            if line.get(3).is_some_and(|it| it == b"nopass") { 4 } else { line.len().min(3) },
            User::SANITIZES,
        );
        line.join(&b' ')
    })))
}

fn log(_: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let mut refusals = step.context.process.access.refusals.borrow_mut();
    let count = match rest(arguments, 2) {
        [] => 10,
        [reset] if reset.eq_ignore_ascii_case(b"reset") => {
            refusals.clear();
            return ok();
        }
        [count] => parse_integer(count).ok_or(CommandError::NotInteger)?,
        _ => return Err(too_many_arguments(arguments)),
    };
    answer(Reply::of(|out| refusals.describe(step.now.mono, count.try_into().unwrap_or(0), out)))
}

fn save(_: &mut Connection, _: &[Bytes], _: &mut Step<'_>) -> Answer {
    Err(Reply::error(
        "ERR This Redis instance is not configured to use an ACL file for saving: users of ACL SETUSER are saved \
         already, on every node",
    ))
}

fn setuser(connection: &mut Connection, arguments: &[Bytes], step: &mut Step<'_>) -> Answer {
    let (name, rules) = (argument(arguments, 2), rest(arguments, 3));
    if !is_word(name) {
        return Err(Reply::error("ERR Usernames can't contain spaces or null characters"));
    }
    if !(1..=MAX_NAME).contains(&name.len()) {
        return Err(Reply::error(&format!("ERR a user's name has 1 to {MAX_NAME} bytes")));
    }
    // Reject a name that looks like a password rule (such as `>secret`), because the client has probably left
    // out the user name. Existing users are exempt: earlier builds accepted such names, and those users must
    // remain editable.
    if is_password(name) && step.context.process.access.user(name).is_none() {
        return Err(Reply::error(
            "ERR the user's name is missing: ACL SETUSER takes it before the password; nothing was done",
        ));
    }
    if rules.len() > Rule::MAX || rules.iter().flat_map(|rule| words(rule)).nth(Rule::MAX).is_some() {
        return Err(too_many_rules());
    }
    let rules = Rule::parse_all(rules.iter().map(|rule| &rule[..]), Some(connection.commands));
    let edit = Edit::User(name.into(), rules.map_err(|error| Reply::error(&error.text()))?);
    Edit::request(alloc::vec![edit], step.context.process).map(Response::Request)
}

/// Formats the arguments of ACL SETUSER for the audit log, without passwords. If any rule is invalid, all rules
/// are redacted, because a mistyped rule may contain a password anywhere.
fn redact_rules(connection: &Connection, shown: &[Bytes], _: &Step<'_>) -> Vec<String> {
    let Some((user, rules)) = shown.split_first() else { return Vec::new() };
    // Do not parse very long rules. Denied commands are audited too, so any user could otherwise make the node
    // parse megabytes.
    let parse = || Rule::parse_all(rules.iter().map(|rule| &rule[..]), Some(connection.commands)).ok();
    let rules = rules.iter().all(|rule| rule.len() <= 8 * MAX_ARG_BYTES).then(parse).flatten();
    let rules = rules.map(|rules| rules.iter().map(|rule| escaped(&rule.shown)).collect());
    [before_password(user)].into_iter().chain(rules.unwrap_or(alloc::vec![REDACTED.to_string()])).collect()
}
