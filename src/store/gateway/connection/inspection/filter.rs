//! The filters of CLIENT LIST and CLIENT KILL. A filter is evaluated on the text of a connection's CLIENT LIST
//! line, so it needs no access to the connection itself.

use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::command::CommandError;
use crate::gateway::acl::Access;
use crate::gateway::reply::Reply;
use crate::redis::resp::parse_integer;

/// A list of tests, each with its expected result (`false` for a negated filter). A connection is selected if
/// all tests give their expected results.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Filter(Vec<(Test, bool)>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Test {
    /// Matches any of these client ids. They are sorted for binary search, because there may be many ids and
    /// many connections.
    Ids(Vec<i64>),
    Is(&'static str, Bytes),
    HasLetters(&'static str, Bytes),
    AtLeast(&'static str, i64),
    Host(Bytes),
}

/// The maximum number of filters in one command. A longer list would only repeat filters.
const MOST: usize = 64;

impl Filter {
    pub(crate) fn of_address(address: &Bytes) -> Self {
        Self(alloc::vec![(Test::Is("addr", address.clone()), true)])
    }

    /// Parses the arguments that follow CLIENT LIST or CLIENT KILL. For CLIENT KILL (`kills`), the calling
    /// connection `caller` is excluded unless `SKIPME no` is given.
    pub(crate) fn parse(
        mut argv: &[Bytes],
        caller: u64,
        kills: bool,
        access: &Access,
    ) -> Result<Self, Reply> {
        let (mut tests, mut skips_caller) = (Vec::new(), kills);
        while let [name, value, later @ ..] = argv
            && tests.len() < MOST
        {
            let (name, lower) = (name.to_ascii_lowercase(), value.to_ascii_lowercase());
            let (name, mut expected) =
                name.strip_prefix(b"not-").map_or((&name[..], true), |name| (name, false));
            let at_least = |field, name| match parse_integer(value) {
                Some(seconds @ 1..) => Ok(Test::AtLeast(field, seconds)),
                Some(_) => Err(Reply::error(&format!("ERR {name} should be greater than 0"))),
                None => Err(Reply::error(&format!("ERR {name} is not an integer or out of range"))),
            };
            let values = &core::mem::replace(&mut argv, later)[1..];
            let test = match (name, &lower[..]) {
                (b"id", _) => {
                    let mut ids: Vec<_> = values.iter().map_while(|it| parse_integer(it)).collect();
                    ids.sort_unstable();
                    argv = &values[ids.len()..];
                    match ids.first() {
                        None | Some(..1) if kills => {
                            return Err(Reply::error("ERR client-id should be greater than 0"));
                        }
                        _ if !kills && (ids.is_empty() || argv.len() == 1) => {
                            return Err(Reply::error("ERR Invalid client ID"));
                        }
                        _ => Test::Ids(ids),
                    }
                }
                (b"type", b"normal" | b"pubsub") => {
                    expected ^= lower == b"normal";
                    Test::HasLetters("flags", "P".into())
                }
                (b"type", b"master" | b"replica" | b"slave") => Test::Ids(Vec::new()),
                (b"type", _) => return Err(Reply::quoting_all("ERR Unknown client type '", value, "'")),
                (b"user", _) if access.user(value).is_none() => {
                    return Err(Reply::quoting("ERR No such user '", value, "'"));
                }
                (b"skipme", b"yes" | b"no") if expected => {
                    skips_caller = lower == b"yes";
                    continue;
                }
                (b"maxage", _) if expected => at_least("age", "maxage")?,
                (b"idle", _) if expected => at_least("idle", "idle")?,
                (b"flags", [_, ..]) if value.len() < MOST => Test::HasLetters("flags", value.clone()),
                (b"capa", b"r") => Test::HasLetters("capa", "r".into()),
                (b"ip", _) => Test::Host(value.clone()),
                _ => {
                    let fields = ["addr", "laddr", "user", "name", "db", "lib-name", "lib-ver"];
                    Test::Is(
                        fields.into_iter().find(|it| it.as_bytes() == name).ok_or(CommandError::Syntax)?,
                        value.clone(),
                    )
                }
            };
            tests.push((test, expected));
        }
        tests.extend(skips_caller.then(|| (Test::Ids(alloc::vec![caller.cast_signed()]), false)));
        if argv.is_empty() { Ok(Self(tests)) } else { Err(CommandError::Syntax.into()) }
    }

    pub(in crate::gateway::connection) fn selects(&self, line: &[u8]) -> bool {
        let field = |name: &str| {
            let mut all = line.trim_ascii_end().split(|byte| *byte == b' ');
            all.find_map(|it| it.strip_prefix(name.as_bytes())?.strip_prefix(b"=")).unwrap_or_default()
        };
        let result = |test: &Test| match test {
            Test::Ids(ids) => parse_integer(field("id")).is_some_and(|id| ids.binary_search(&id).is_ok()),
            Test::Is(name, value) => field(name) == value,
            Test::HasLetters(name, letters) => letters.iter().all(|it| field(name).contains(it)),
            Test::AtLeast(name, least) => parse_integer(field(name)) >= Some(*least),
            Test::Host(host) => {
                str::from_utf8(field("addr")).is_ok_and(|it| crate::address::split_address(it).0 == host)
            }
        };
        self.0.iter().all(|(test, expected)| result(test) == *expected)
    }

    /// Returns the lines of a CLIENT LIST output that match the filter.
    pub(in crate::gateway::connection) fn apply(&self, lines: &[u8]) -> Vec<u8> {
        lines.split_inclusive(|&b| b == b'\n').filter(|line| self.selects(line)).collect::<Vec<_>>().concat()
    }
}
