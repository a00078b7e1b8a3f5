//! Tests of the ACL checks for SORT, whose patterns can name other keys, and for the subcommands of OBJECT and
//! MEMORY.

use bytes::Bytes;

use super::Harness;
use crate::gateway::{Caller, Commands, Settings, UserFile};

const NO_KEY: &str = "-NOPERM No permissions to access a key|";

/// Returns a harness whose user has the ACL rules `rules`. The store contains the list `k` with the element
/// `1`, and the string `w1`, to which the SORT pattern `w*` refers.
fn harness(rules: &str) -> Harness {
    let mut h = Harness::new();
    let file = format!("user default on nopass {rules}");
    h.process.access.set_file(UserFile::parse(&file, &Commands::KEY_VALUE).unwrap());
    h.store_runs("rpush k 1");
    h.store_runs("set w1 7");
    h
}

/// Sends `commands`, which are separated by `;`, as a user with the ACL rules `rules`. Returns the replies with
/// each line ending replaced by `|`.
fn run(rules: &str, commands: &str) -> String {
    harness(rules).say(commands.replace(';', "\r\n") + "\r\n").replace("\r\n", "|")
}

/// Checks whether a script of a user with the ACL rules `rules` may call the command `line`. Returns the
/// command's name if so, and `None` if it is denied.
fn admitted(rules: &str, line: &'static str) -> Option<&'static str> {
    let mut caller = Caller::new(&Commands::KEY_VALUE, Settings::default());
    caller.assume(Some(rules.as_bytes()));
    let argv: Vec<_> = line.split(' ').map(Bytes::from).collect();
    let (store, effects) = (&mut crate::replica::StateMachine::empty(0), &mut Default::default());
    let draft = crate::kv::Draft::new(store, crate::replica::Context::at(1, 0), effects);
    caller.admit(&argv, (&draft, 0), &mut Default::default(), &mut Vec::new()).map(|spec| spec.name)
}

#[test]
fn sort_with_a_by_or_get_pattern_requires_read_permission_for_all_keys() {
    for (line, option) in
        [("sort k by w*", "BY"), ("sort_ro k get w*", "GET"), ("sort k by get get #", "GET")]
    {
        let denied = format!("-ERR {option} option of SORT denied due to insufficient ACL permissions.|");
        for rules in ["+@all ~k ~w*", "+@all ~k %W~*", "+@all ~k (+get ~*)"] {
            assert_eq!(run(rules, line), denied, "{rules}");
            assert_eq!(run(rules, &format!("once 1 1 0 {line}")), denied, "{rules}");
            assert!(
                run(rules, &format!("multi;{line};exec")).starts_with(&format!("+OK|{denied}-EXECABORT"))
            );
            assert_eq!(admitted(rules, line), None, "{rules}");
        }
        for rules in ["+@list ~*", "+@all %R~*", "+@all ~k (+@set %R~*)"] {
            assert!(run(rules, line).starts_with("*1|$1|") && admitted(rules, line).is_some(), "{rules}");
        }
    }
    assert_eq!(run("+@all ~k", "sort k by nosort;sort w* by w*"), format!("*1|$1|1|{NO_KEY}"));
}

#[test]
fn sort_requires_write_permission_for_the_key_of_its_last_store_option() {
    let rules = "+@all %R~* %W~d";
    assert_eq!(run(rules, "sort k store x store d;sort k by store get store"), ":1|*1|$-1|");
    for line in ["sort k store d store x", "sort k by store store x", "sort k store store", "sort k store k"]
    {
        assert_eq!((run(rules, line).as_str(), admitted(rules, line)), (NO_KEY, None), "{line}");
    }
    assert_eq!(run("+@all ~*", "command getkeys sort a by store get x store b store c"), "*2|$1|a|$1|c|");
    assert!(run("+@keyspace ~*", "sort k").starts_with("-NOPERM "));
}

#[test]
fn object_and_memory_subcommands_work_in_multi_and_scripts_and_obey_acls() {
    let all = "+@all ~*";
    let queued = run(all, "multi;object encoding w1;memory usage none;object help;exec");
    assert!(
        queued.starts_with("+OK|+QUEUED|+QUEUED|+QUEUED|*3|$3|int|$-1|*11|+OBJECT <subcommand>"),
        "{queued}"
    );
    assert_eq!(run(all, "object size k"), "-ERR unknown subcommand 'size'. Try OBJECT HELP.|");
    assert_eq!(run(all, "memory"), "-ERR wrong number of arguments for 'memory' command|");
    assert_eq!(run(all, "object freq"), "-ERR wrong number of arguments for 'object|freq' command|");

    let rules = "+object|refcount +memory ~k";
    let no_command = "-NOPERM User default has no permissions to run the 'object|encoding' command|";
    assert_eq!(
        run(rules, "object refcount k;object encoding k;memory usage w1"),
        format!(":1|{no_command}{NO_KEY}")
    );
    assert_eq!(admitted(rules, "memory usage k"), Some("memory|usage"));
    assert_eq!([admitted(rules, "object encoding k"), admitted(rules, "object refcount w1")], [None; 2]);
}

#[test]
fn multi_element_pop_of_a_missing_list_returns_a_null_array_in_resp2() {
    assert_eq!(run("+@all ~*", "lpop none;lpop none 1;lmpop 1 none left;lindex none 0"), "$-1|*-1|*-1|$-1|");
    assert!(run("+@all ~*", "hello 3;lpop none;lpop none 1;lmpop 1 none left").ends_with("|_|_|_|"));
}
