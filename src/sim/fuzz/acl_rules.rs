//! Fuzzes ACL rules, both through `ACL SETUSER` and in a users file.
//!
//! The catalog stores a user as the rules that describe it, and parses them again on each change. A user from a
//! file is parsed only once. Comparing the two therefore reveals any information that the stored description
//! loses.

use super::server::Server;
use crate::gateway::{Commands, Settings, UserFile};
use crate::redis::resp::Value;

/// A prefix that is added to every password, so that a leaked password can be recognized in the output.
const SECRET: &str = "s3cr3t";

/// Runs each line of `data` as one `ACL SETUSER` command, with commas separating the arguments.
///
/// # Panics
/// Panics if rejected rules change a user, if the same rules produce different users through `ACL SETUSER`,
/// `ACL LIST` and a users file, or if an error reply or an audit line reveals a password.
pub fn acl_rules(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = UserFile::parse(&text, &Commands::KEY_VALUE);
    if text.contains(SECRET) {
        return;
    }
    let (mut server, mut accepted) = (Server::new(&Settings::default()), Vec::new());
    assert_eq!(set_user(&mut server, "u", &[]), Ok(()));
    for line in data.split(|byte| *byte == b'\n').take(8) {
        let mut rules: Vec<_> = line.split(|byte| *byte == b',').map(with_secret).collect();
        // Always enable the user. A user whose stored rules fail to parse is disabled, so the check for "on"
        // below detects that failure.
        rules.push(b"on".into());
        let before = description(&mut server, "u");
        match set_user(&mut server, "u", &rules) {
            Ok(()) => accepted.extend(rules),
            Err(error) => {
                assert!(!error.contains(SECRET), "an error shows a password: {error}");
                assert_eq!(description(&mut server, "u"), before, "refused rules change nothing");
            }
        }
    }
    assert!(!server.audit.iter().any(|line| line.contains(SECRET)), "a password in {:?}", server.audit);
    if accepted.is_empty() {
        return;
    }
    let (listed, expected) = (listed_rules(&mut server, "u"), permissions(&mut server, "u", &accepted));
    assert_eq!(listed[0], b"on", "the stored rules can be read");
    assert_eq!(set_user(&mut server, "twin", &listed), Ok(()), "the rules of ACL LIST are valid");
    assert_eq!(
        permissions(&mut server, "twin", &accepted),
        expected,
        "the rules of ACL LIST make the same user"
    );

    // In a users file, whitespace separates rules, so a rule that contains whitespace cannot be tested there.
    if !accepted.iter().flatten().any(u8::is_ascii_whitespace)
        && let Ok(rules) = String::from_utf8(accepted.join(&b' '))
    {
        let file = UserFile::parse(&format!("user filed {rules}"), &Commands::KEY_VALUE);
        server.process.access.set_file(file.expect("the rules of ACL SETUSER are valid in a file"));
        assert_eq!(permissions(&mut server, "filed", &accepted), expected, "a file makes the same user");
    }
}

fn with_secret(rule: &[u8]) -> Vec<u8> {
    match rule {
        [sign @ (b'>' | b'<'), password @ ..] => [&[*sign], SECRET.as_bytes(), password].concat(),
        _ => rule.into(),
    }
}

fn set_user(server: &mut Server, name: &str, rules: &[Vec<u8>]) -> Result<(), String> {
    let command = ["ACL", "SETUSER", name].map(str::as_bytes);
    match server.call(&command.into_iter().chain(rules.iter().map(Vec::as_slice)).collect::<Vec<_>>()) {
        Value::Error(text) => Err(String::from_utf8_lossy(&text).into()),
        _ => Ok(()),
    }
}

fn description(server: &mut Server, name: &str) -> Value {
    server.call(&[b"ACL", b"GETUSER", name.as_bytes()])
}

/// Returns the rules that `ACL LIST` shows for the user `name`.
fn listed_rules(server: &mut Server, name: &str) -> Vec<Vec<u8>> {
    let Value::Array(lines) = server.call(&[b"ACL", b"LIST"]) else { panic!("ACL LIST fails") };
    let start = format!("user {name} ");
    let rules = lines.iter().find_map(|line| line.text()?.strip_prefix(start.as_bytes()));
    rules.expect("the user is listed").split(|byte| *byte == b' ').map(Vec::from).collect()
}

/// Returns the user's `ACL GETUSER` reply, followed by the `ACL DRYRUN` results for a few commands. Their keys
/// and channels are taken from `rules`.
fn permissions(server: &mut Server, name: &str, rules: &[Vec<u8>]) -> Vec<Value> {
    let mut replies = vec![description(server, name)];
    let patterns = rules.iter().filter_map(|rule| rule.splitn(2, |byte| b"~&|".contains(byte)).nth(1));
    for key in patterns.take(2).chain([&b"a"[..]]) {
        let commands: [&[&[u8]]; 5] = [
            &[b"GET", key],
            &[b"SET", key, b"v"],
            &[b"PUBLISH", key, b"v"],
            &[b"PSUBSCRIBE", key],
            &[b"CONFIG", b"GET", key],
        ];
        for command in commands {
            replies.push(
                match server.call(&[&[b"ACL", &b"DRYRUN"[..], name.as_bytes()], command].concat()) {
                    Value::Bulk(denial) => Value::Bulk(denial.slice("User ".len() + name.len()..)),
                    other => other,
                },
            );
        }
    }
    replies
}
