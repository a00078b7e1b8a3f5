//! Tests what every `App` gets from the library: the state machine implementation, timers, argument errors,
//! feature levels and snapshots.

use quorate::app::*;
use quorate::gateway::Service;
use quorate::internal::Outline;
use quorate::redis::resp::Value;
use quorate::replica::{Context, Restorer, StateMachine, View};
use quorate::sim::{check_machine, lines};

/// A sample app that stores notes, each with the time at which it expires.
#[derive(Debug, Default, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
struct Notes(Vec<(u64, String)>);

impl App for Notes {
    const COMMANDS: &'static [Command<Self>] = &[
        Command::write("NOTE", 3, Self::note),
        Command::read("NOTES", 1, |notes, _| {
            Ok(notes.0.iter().map(|(_, text)| text.as_str()).collect::<Vec<_>>().into())
        }),
        Command::write("FORGET", 1, |notes: &mut Self, _| Ok(notes.0.drain(..).count().into())).from_level(2),
    ];
    const TIMER: Option<Timer<Self>> = Some(Timer::new(
        |notes| notes.0.iter().map(|(until, _)| *until).min(),
        |notes, now| notes.0.retain(|(until, _)| *until > now),
    ));
}

impl Notes {
    fn note(&mut self, call: &Call<'_>) -> Answer {
        let lasts = u64::try_from(call.int(1)?).map_err(|_| "time does not go back")?;
        self.0.push((call.now().saturating_add(lasts), call.text(2)?.into()));
        Ok(self.0.len().into())
    }
}

fn request(line: &str) -> Vec<u8> {
    let words: Vec<_> = line.split(' ').map(|word| bytes::Bytes::from(word.to_string())).collect();
    let packed = Notes::commands().parse(&words, || 0).unwrap();
    match packed {
        quorate::kv::Call::Write(bytes) | quorate::kv::Call::Read(bytes) => bytes.to_vec(),
    }
}

fn apply(state: &mut AppState<Notes>, at: u64, line: &str) -> Value {
    let (context, mut out) = (Context::at(at, 1000 * at), Vec::new());
    state.expire(context, 1);
    state.apply(context, &request(line), &mut out);
    Value::parse(&out.into()).unwrap()
}

#[test]
fn app_passes_the_state_machine_conformance_check() {
    check_machine::<AppState<Notes>>(lines::<Notes>(|rng| match rng.below(4) {
        0 => "NOTES".into(),
        1 => "FORGET".into(),
        _ => std::format!("NOTE {} text-{}", rng.below(5_000), rng.below(10)),
    }));
}

#[test]
fn app_timer_fires_before_the_next_command_is_applied() {
    let mut state = AppState::<Notes>::empty(0);
    assert_eq!(apply(&mut state, 1, "NOTE 1000 early"), Value::Integer(1));
    assert_eq!(apply(&mut state, 1, "NOTE 9000 late"), Value::Integer(2));
    assert_eq!(state.next_deadline(), Some(2000));
    assert_eq!(apply(&mut state, 2, "NOTES"), Value::from(std::vec!["late"]));
    assert_eq!(state.next_deadline(), Some(10_000));
}

#[test]
fn invalid_app_argument_returns_an_error_and_leaves_the_state_unchanged() {
    let mut state = AppState::<Notes>::empty(0);
    for line in ["NOTE soon x", "NOTE -1 x"] {
        assert!(
            matches!(apply(&mut state, 1, line), Value::Error(text) if text.starts_with(b"ERR ")),
            "{line}"
        );
    }
    assert_eq!(apply(&mut state, 1, "NOTES"), Value::Array(Vec::new()));
    let arity = Notes::commands().parse(&["NOTE".into()], || 0).unwrap_err();
    assert!(arity.to_string().contains("wrong number of arguments"), "{arity}");
}

#[test]
fn custom_state_machine_recognizes_only_its_declared_commands() {
    let state = AppState::<Notes>::empty(0);
    assert!(state.understands(&request("FORGET")));
    assert!(!state.understands(b"\x05BURN!"));
    assert_eq!(AppState::<Notes>::LEVEL, 2);
    assert_eq!(Notes::commands().find(b"forget").map(quorate::kv::CommandInfo::level), Some(2));
}

#[test]
fn corrupt_or_truncated_app_snapshot_is_rejected() {
    let mut state = AppState::<Notes>::empty(7);
    apply(&mut state, 1, "NOTE 1000 text");
    let mut snapshot = Vec::new();
    let mut view = state.view();
    while view.read(10, &mut snapshot) {}
    let restored = |bytes: &[u8]| {
        let mut restorer = AppState::<Notes>::restorer();
        restorer.push(bytes).and_then(|()| restorer.finish()).map(|state| state.digest())
    };
    assert_eq!(restored(&snapshot), Ok(state.digest()));
    for at in 0..snapshot.len() {
        let mut damaged = snapshot.clone();
        damaged[at] ^= 1;
        assert!(restored(&damaged).is_err() && restored(&snapshot[..at]).is_err(), "byte {at}");
    }
}

#[test]
fn leader_asks_the_voters_only_about_the_name_of_an_apps_command() {
    let program = <quorate::app::AppState<Notes> as quorate::replica::StateMachine>::KIND.program.unwrap();
    let (version, name) = (quorate::raft::Version::FIRST, b"\x04note");
    let demands = (program.demands)(&[name, &b"\x01a\x01b"[..]].concat(), version).unwrap();
    assert_eq!((demands.sample_len, (program.check)(name, version)), (name.len(), Ok(())));
    assert_eq!((program.check)(b"\x03NO\n", version), Err("unknown command 'NO\\n'".into()));
}

/// Nodes that have no command in common stay apart, so later builds must announce the same names.
#[test]
fn outline_of_an_app_has_the_names_of_release_0_1_9() {
    let outline = (AppState::<Notes>::KIND.program.unwrap().outline)();
    assert_eq!(outline, Outline::new(&["NOTE", "NOTES", "FORGET"], &[]));
}
