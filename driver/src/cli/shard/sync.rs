//! `quorate shard sync`: copies the ACL users and function libraries of one group to all other groups.
//!
//! Slots migrate only between groups with identical users and functions, because a redirected client must find
//! both at the target group.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate::redis::resp::Value;
use quorate::shard::GroupId;

use super::groups::{Groups, refused};
use super::site::Site;
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::{Failure, complain, printable, say};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Library,
    /// Users sort after libraries and so are changed last, because changing a user may invalidate this
    /// command's own login.
    User,
}

/// The code of each function library and the ACL rules of each user, keyed by kind and name.
type Records = BTreeMap<(Kind, Bytes), Bytes>;

/// A user or library that must be added, replaced or deleted so that a group matches the source group
/// (`--from`).
#[derive(Debug, PartialEq, Eq)]
struct Edit<'a> {
    kind: Kind,
    name: &'a Bytes,
    /// The code or rules in the source group, or `None` if the record must be deleted.
    wanted: Option<&'a Bytes>,
    exists: bool,
}

fn edits<'a>(model: &'a Records, present: &'a Records) -> Vec<Edit<'a>> {
    let surplus = present.keys().filter(|key| !model.contains_key(key));
    let differing = model.keys().filter(|key| model.get(key) != present.get(key));
    let edit = |key: &'a (Kind, Bytes)| Edit {
        kind: key.0,
        name: &key.1,
        wanted: model.get(key),
        exists: present.contains_key(key),
    };
    // Put deletions first, because a library to be deleted may define a function with the same name as a
    // library to be added.
    let mut all: Vec<_> = surplus.chain(differing).map(edit).collect();
    all.sort_by_key(|it| it.kind);
    all
}

impl Edit<'_> {
    fn text(&self) -> String {
        let verb = match (self.wanted, self.exists) {
            (None, _) => "delete",
            (Some(_), true) => "replace",
            (Some(_), false) => "add",
        };
        let kind = if self.kind == Kind::User { "user" } else { "library" };
        printable(&format!("{verb} the {kind} {}", String::from_utf8_lossy(self.name)))
    }

    fn words(&self) -> Vec<&[u8]> {
        match (self.kind, self.wanted) {
            (Kind::Library, Some(code)) => vec![b"FUNCTION", b"LOAD", b"REPLACE", code],
            (Kind::Library, None) => vec![b"FUNCTION", b"DELETE", self.name],
            (Kind::User, Some(rules)) => {
                let start: [&[u8]; 4] = [b"ACL", b"SETUSER", self.name, b"reset"];
                start.into_iter().chain(rules.split(|it| *it == b' ')).collect()
            }
            (Kind::User, None) => vec![b"ACL", b"DELUSER", self.name],
        }
    }
}

fn elements(reply: &Value) -> &[Value] {
    if let Value::Array(all) = reply { all } else { &[] }
}

fn read(site: &mut Site) -> Result<Records, Failure> {
    let mut records = Records::new();
    for line in elements(&site.ask(&[b"ACL", b"LIST"])?).iter().filter_map(Value::text) {
        if let [_, name, rules] = line.splitn(3, |it| *it == b' ').collect::<Vec<_>>()[..] {
            records.insert((Kind::User, line.slice_ref(name)), line.slice_ref(rules));
        }
    }
    for library in elements(&site.ask(&[b"FUNCTION", b"LIST", b"WITHCODE"])?) {
        let pairs: Vec<_> = match library {
            Value::Map(pairs) => pairs.iter().map(|(name, value)| (name, value)).collect(),
            flat => elements(flat).as_chunks().0.iter().map(|[name, value]| (name, value)).collect(),
        };
        let field =
            |name: &str| pairs.iter().find(|it| it.0.text().is_some_and(|it| it == name))?.1.text().cloned();
        records.extend(field("library_name").map(|name| (Kind::Library, name)).zip(field("library_code")));
    }
    Ok(records)
}

pub(super) fn sync(
    target: &ConnectFlags,
    from: GroupId,
    may_delete: bool,
    is_dry_run: bool,
) -> Result<(), Failure> {
    let mut groups = Groups::open_all(target)?;
    groups.survey.check().map_err(refused)?;
    let ids: Vec<_> = groups.survey.tables().map(|it| it.own).collect();
    groups.sites.retain(|id, _| ids.contains(id));
    let records = groups.sites.iter_mut().map(|(id, site)| Ok((*id, read(site)?)));
    let records = records.collect::<Result<BTreeMap<_, _>, Failure>>()?;
    let model = records.get(&from).ok_or_else(|| refused(format_args!("there is no group {from}")))?;
    let all: Vec<_> =
        records.iter().flat_map(|(id, it)| edits(model, it).into_iter().map(move |it| (id, it))).collect();
    all.iter().for_each(|(id, edit)| say(format_args!("group {id}: {}", edit.text())));
    if all.is_empty() {
        say(format_args!("all groups have the users and the functions of group {from}"));
        return Ok(());
    }
    if is_dry_run {
        say("this was a dry run, and nothing was changed");
        return Ok(());
    }
    if !may_delete && all.iter().any(|(_, it)| it.wanted.is_none()) {
        return Err(refused(format_args!(
            "other groups have what group {from} lacks: add it there, or give --delete"
        )));
    }
    let mut failures = 0;
    for (id, edit) in &all {
        if let Some(Err(failure)) = groups.sites.get_mut(id).map(|site| site.ask(&edit.words())) {
            complain(format_args!("group {id}: cannot {}: {}", edit.text(), failure.into_parts().1));
            failures += 1;
        }
    }
    say(format_args!("made {} of {} changes", all.len() - failures, all.len()));
    match failures {
        0 => Ok(()),
        _ => Err(Failure::not_done(
            "the groups still differ. A user of an aclfile must be changed in that file",
        )),
    }
}

#[test]
fn shard_sync_updates_function_libraries_before_acl_users() {
    let records = |all: &[(Kind, &'static str, &'static str)]| -> Records {
        all.iter().map(|&(kind, name, value)| ((kind, name.into()), value.into())).collect()
    };
    let model =
        records(&[(Kind::User, "app", "on ~*"), (Kind::User, "same", "off"), (Kind::Library, "new", "code")]);
    let present =
        records(&[(Kind::User, "app", "off"), (Kind::User, "same", "off"), (Kind::Library, "old", "code")]);
    let commands: Vec<_> = edits(&model, &present).iter().map(|it| it.words().join(&b' ')).collect();
    assert_eq!(
        commands,
        [&b"FUNCTION DELETE old"[..], b"FUNCTION LOAD REPLACE code", b"ACL SETUSER app reset on ~*"]
    );
    assert_eq!(edits(&model, &model), []);
}
