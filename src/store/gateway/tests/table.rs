//! Tests that the command specs are consistent with each other, and that a command is refused below its
//! feature level.

use alloc::collections::BTreeSet;

use bytes::Bytes;

use super::Harness;
use crate::command::{Argument, ArgumentKind, CommandInfo};
use crate::gateway::server::{RUNNER_COMMANDS, SERVER_COMMANDS};
use crate::gateway::{Commands, Connection, Settings};
use crate::kv;
use crate::raft::Version;
use crate::replica::{Outcome, Refused};

const ALL: Commands = Commands::KEY_VALUE;

#[test]
fn every_command_has_a_unique_name_and_is_found_case_insensitively() {
    assert!(SERVER_COMMANDS.is_sorted_by_key(|command| command.info.name));
    assert!(RUNNER_COMMANDS.is_sorted_by_key(|info| info.name));
    let names: Vec<_> = ALL.offered_with_subcommands().map(|spec| spec.info().name).collect();
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len(), "two rows have the same name");
    assert_eq!(ALL.offered().count(), ALL.specs().count(), "a command of the store hides another");
    for name in names {
        let argv: Vec<Bytes> = name.split('|').map(|arg| arg.to_uppercase().into()).collect();
        assert_eq!(ALL.resolve(&argv).map(|spec| spec.name), Some(name));
    }
}

/// Returns the minimum number of command arguments that the syntax element `argument` requires.
fn fewest(argument: &Argument) -> usize {
    let value = match &argument.kind {
        ArgumentKind::Token => 0,
        ArgumentKind::Value { .. } => 1,
        ArgumentKind::Block(parts) => parts.iter().map(fewest).sum(),
        ArgumentKind::OneOf(parts) => parts.iter().map(fewest).min().unwrap(),
    };
    if argument.is_optional { 0 } else { usize::from(argument.token.is_some()) + value }
}

#[test]
fn documented_syntax_of_every_command_matches_its_arity() {
    for spec in ALL.offered_with_subcommands().filter(|spec| !spec.is_container()) {
        let argv = spec.name.split('|').count() + spec.arguments().iter().map(fewest).sum::<usize>();
        assert_eq!(argv, spec.arity.unsigned_abs() as usize, "{}", spec.name);
        assert!(!spec.summary.is_empty(), "{}", spec.name);
    }
}

#[test]
fn subcommands_have_their_own_command_info_help_and_arity_check() {
    let mut h = Harness::new();
    let info = h.say("COMMAND INFO CLIENT|LIST client|nonsense get|x\r\n");
    assert!(info.starts_with("*3\r\n*10\r\n$11\r\nclient|list\r\n:-2\r\n*4\r\n+admin\r\n"), "{info}");
    assert!(info.ends_with("$-1\r\n$-1\r\n"), "{info}");
    let listed = h.say("COMMAND LIST FILTERBY PATTERN SCRIPT|[KL]*\r\n");
    assert_eq!(listed, "*2\r\n$11\r\nscript|kill\r\n$11\r\nscript|load\r\n");
    assert!(h.say("SCRIPT HELP\r\n").contains("+FLUSH [ASYNC|SYNC]\r\n"));
    let aborted = h.say("MULTI\r\nCONFIG GET\r\nEXEC\r\n");
    assert!(aborted.contains("'config|get' command\r\n-EXECABORT"), "{aborted}");
}

#[test]
fn command_docs_and_config_get_reject_overly_expensive_requests() {
    let mut h = Harness::new();
    assert!(h.say(format!("COMMAND DOCS{}\r\n", " client".repeat(100))).starts_with("-ERR too many names"));
    let slow = format!(" *[{}]", "#".repeat(1000));
    assert_eq!(h.say(format!("CONFIG GET{slow}\r\n")), "*0\r\n");
    assert!(
        h.say(format!("CONFIG GET{}\r\n", slow.repeat(50))).starts_with("-ERR the patterns take too many")
    );
}

/// Returns a harness for a service whose only command, NEWSET, requires feature level 1. `version` is the
/// cluster version that the node knows.
fn with_a_new_command(version: Version) -> Harness {
    static NEWER: Commands = Commands::new(&[CommandInfo::write("newset", 1, |_, _| {
        kv::parse(&["SET", "k", "v"].map(Bytes::from))
    })
    .from_level(1)]);
    let mut h = Harness::new();
    h.connection = Connection::serving(5, "10.9.9.9:4711", h.now, &Settings::default(), &NEWER);
    h.process.version = version;
    h
}

#[test]
fn command_is_refused_if_it_is_too_new_for_the_cluster() {
    for version in [Version::FIRST, Version::new(5, 0)] {
        let mut h = with_a_new_command(version);
        for command in ["NEWSET", "ONCE 100 1 0 NEWSET"] {
            let replies = h.say(format!("{command}\r\nPING\r\n"));
            assert!(
                replies.starts_with("-ERR NEWSET is new") && replies.ends_with("UPGRADE\r\n+PONG\r\n"),
                "{replies}"
            );
        }
        assert!(h.store.is_empty());
    }
}

#[test]
fn command_above_the_cluster_feature_level_aborts_its_transaction() {
    let mut h = Harness::new();
    h.process.version = Version::new(5, 0);
    let replies = h.say("MULTI\r\nSET k v\r\nBITOP NOT d k\r\nEXEC\r\n");
    assert!(replies.starts_with("+OK\r\n+QUEUED\r\n-ERR BITOP is new"), "{replies}");
    assert!(replies.contains("\r\n-EXECABORT") && h.store.is_empty(), "{replies}");
}

#[test]
fn lagging_node_catches_up_before_refusing_a_command_as_too_new() {
    let mut h = with_a_new_command(Version::FIRST);
    h.feed(b"NEWSET\r\nPING\r\n");
    assert_eq!((h.waiting(), h.text()), ("A".into(), String::new()));
    h.process.version = Version::new(6, 1);
    h.settle();
    assert_eq!((h.text(), h.store.len()), ("+OK\r\n+PONG\r\n".into(), 1));

    let mut h = with_a_new_command(Version::FIRST);
    h.feed(b"NEWSET\r\n");
    h.answer(Outcome::Refused(Refused::NoLeader));
    assert!(h.text().starts_with("-CLUSTERDOWN") && h.requests.is_empty());
}
