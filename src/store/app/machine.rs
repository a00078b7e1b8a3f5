//! Implements `StateMachine` for any `App`. Commands are dispatched to the app's handlers by name, and a
//! snapshot is a serialized clone of the app.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use quorate_core::internal::snapshot;
use quorate_core::internal::snapshot::Rules;
use quorate_core::internal::{Hooks, StateKind};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use super::{Answer, App, Call, Command, Run, Table, Timer, Words};
use crate::internal::{Demands, Fingerprint, Names, Outline, Program};
use crate::redis::resp::write;
use crate::replica::{Context, RestoreError, Restorer, StateError, StateMachine, View};
use crate::time::Millis;

/// The version number of the snapshot format.
const VERSION: u32 = 1;

/// The replicated state of an [`App`].
///
/// The digest, which nodes compare to detect divergence, is a running hash of all writes and their replies
/// rather than a hash of the state. This is cheap, and detects a diverged node as soon as one of its replies
/// differs.
pub struct AppState<A> {
    app: A,
    digest: u128,
}

impl<A: App> AppState<A> {
    /// Returns a reference to the app's state.
    pub fn app(&self) -> &A {
        &self.app
    }

    /// Mixes the log index and `parts`, such as a command and its reply, into the running digest.
    fn digest_also(&mut self, at: Context, parts: [&[u8]; 2]) {
        let mut hash = Xxh3Default::new();
        hash.update(&self.digest.to_le_bytes());
        hash.update(&at.index.to_le_bytes());
        for part in parts {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        self.digest = hash.digest128();
    }
}

/// Looks up the command whose name is the first argument, ignoring case.
fn find<A: App>(argv: &Words<'_>) -> Option<&'static Command<A>> {
    let name = argv.get(0)?;
    A::COMMANDS.iter().find(|command| command.info.name.as_bytes().eq_ignore_ascii_case(name))
}

fn outline<A: App>() -> Outline {
    let names = Vec::from_iter(A::COMMANDS.iter().map(|it| it.info.name.to_ascii_uppercase()));
    Outline::new(&Vec::from_iter(names.iter().map(String::as_str)), &[])
}

/// A build can read a command if it knows the name. Malformed bytes get the same error from every build.
fn demands<A: App>(command: &[u8]) -> Result<Demands, String> {
    let Some((name, sample_len)) = Words::first(command) else { return Ok(Demands::default()) };
    match Words::unpack(&command[..sample_len]).as_ref().and_then(find::<A>) {
        Some(known) => {
            let all = [xxh3_64(known.info.name.as_bytes())].into();
            Ok(Demands { all, names: Some(Names::default()), sample_len })
        }
        None => Err(format!("unknown command '{}'", name[..name.len().min(64)].escape_ascii())),
    }
}

fn reply(answer: Answer, out: &mut Vec<u8>) {
    match answer {
        Ok(value) => write::value(out, &value),
        Err(refusal) => write::error(out, refusal.as_str()),
    }
}

/// Writes the error reply for a command that this app does not have. Only a newer build or a different app can
/// have sent such a command.
fn unknown(out: &mut Vec<u8>) {
    write::error(out, "ERR this build does not have the command");
}

impl<A: App> StateMachine for AppState<A> {
    type View = AppView<A>;
    type Restorer = AppRestorer<A>;

    const LEVEL: u64 = Table::<A>::LEVEL;
    const KIND: StateKind<Self> = StateKind {
        program: Some(Program {
            check_state: |supervisor| {
                quorate_core::internal::check_state::<A>(
                    A::AFTER_LOAD.is_some(),
                    "`App::AFTER_LOAD`",
                    supervisor,
                )
            },
            outline: outline::<A>,
            call_names: Default::default,
            check: |command, _| demands::<A>(command).map(drop),
            demands: |command, _| demands::<A>(command),
            name: |command| Words::first(command).map(|(name, _)| name),
            skeleton: |command, _| Words::first(command).map(|(name, _)| xxh3_64(name)),
            each_form: |command, take| _ = take(command),
            can_read_reply: |_| true,
            reply_to_panic: |message, out| {
                let message = message.escape_debug();
                write::error(
                    out,
                    &format!("ERR the command has panicked, and has changed nothing: {message}"),
                );
            },
        }),
        words: Self::words,
        ..StateKind::PLAIN
    };

    fn empty(seed: u128) -> Self {
        Self { app: A::default(), digest: seed }
    }

    fn understands(&self, command: &[u8]) -> bool {
        Words::unpack(command).is_none_or(|argv| find::<A>(&argv).is_some())
    }

    fn apply(&mut self, context: Context, command: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        let found = Words::unpack(command).and_then(|argv| Some((find::<A>(&argv)?, argv)));
        match found {
            Some((Command { run: Run::Write(run), .. }, argv)) => {
                reply(run(&mut self.app, &Call::new(context, argv)), out);
            }
            Some((Command { run: Run::Read(run), .. }, argv)) => {
                reply(run(&self.app, &Call::new(context, argv)), out);
            }
            None => unknown(out),
        }
        self.digest_also(context, [command, out.get(start..).unwrap_or_default()]);
    }

    fn query(&self, context: Context, query: &[u8], out: &mut Vec<u8>) {
        let found = Words::unpack(query).and_then(|argv| Some((find::<A>(&argv)?, argv)));
        match found {
            Some((Command { run: Run::Read(run), .. }, argv)) => {
                reply(run(&self.app, &Call::new(context, argv)), out);
            }
            Some((Command { run: Run::Write(_), .. }, _)) | None => unknown(out),
        }
    }

    fn work(&self, command: &[u8]) -> u64 {
        let is_heavy =
            || Words::unpack(command).and_then(|argv| find::<A>(&argv)).is_some_and(|it| it.is_heavy);
        if A::COMMANDS.iter().any(|it| it.is_heavy) && is_heavy() { 1_000_000_000 } else { 0 }
    }

    fn next_deadline(&self) -> Option<Millis> {
        A::TIMER.and_then(|Timer { next, .. }| next(&self.app))
    }

    fn expire(&mut self, context: Context, most: usize) {
        let Some(Timer { next, expire }) = A::TIMER else { return };
        if most > 0 && next(&self.app).is_some_and(|at| at <= context.unix_ms) {
            expire(&mut self.app, context.unix_ms);
            self.digest_also(context, [b"expire", &context.unix_ms.to_le_bytes()]);
        }
    }

    fn view(&self) -> AppView<A> {
        let digest = ((self.digest >> 64) as u64, self.digest as u64);
        let snapshot = Snapshot { version: VERSION, digest, app: self.app.clone() };
        AppView(snapshot::Writer::new(snapshot, Rules::Lenient))
    }

    fn restorer() -> AppRestorer<A> {
        AppRestorer { bytes: Vec::new(), app: core::marker::PhantomData }
    }

    fn digest(&self) -> u128 {
        self.digest
    }

    #[inline]
    fn hooks(&self) -> &dyn Hooks {
        self
    }

    #[inline]
    fn hooks_mut(&mut self) -> &mut dyn Hooks {
        self
    }
}

impl<A: App> AppState<A> {
    fn words(command: &[u8]) -> Vec<Bytes> {
        Words::unpack(command).map_or_else(Vec::new, |argv| argv.iter().map(Bytes::copy_from_slice).collect())
    }
}

impl<A: App> Hooks for AppState<A> {}

impl<A> fmt::Debug for AppState<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AppState")
            .field("digest", &format_args!("{:032x}", self.digest))
            .finish_non_exhaustive()
    }
}

/// The data stored in a snapshot: the format version, the digest and the app's state.
#[derive(Serialize, Deserialize)]
struct Snapshot<A> {
    version: u32,
    digest: (u64, u64),
    app: A,
}

/// A clone of an [`AppState`] for a snapshot. The clone is serialized on the thread that writes the snapshot.
pub struct AppView<A>(snapshot::Writer<Snapshot<A>>);

impl<A: App> View for AppView<A> {
    fn read(&mut self, target: usize, out: &mut Vec<u8>) -> bool {
        self.0.read(target, out)
    }

    fn take_error(&mut self) -> Option<StateError> {
        self.0.take_error()
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        self.0.fingerprint()
    }
}

impl<A> fmt::Debug for AppView<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AppView").finish_non_exhaustive()
    }
}

/// Collects the chunks of a snapshot, and deserializes them into an [`AppState`].
pub struct AppRestorer<A> {
    bytes: Vec<u8>,
    app: core::marker::PhantomData<fn() -> A>,
}

impl<A: App> Restorer for AppRestorer<A> {
    type State = AppState<A>;

    fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        self.bytes.extend_from_slice(chunk);
        Ok(())
    }

    fn finish(self) -> Result<AppState<A>, RestoreError> {
        let Snapshot { version, digest: (high, low), mut app } =
            snapshot::restore(&self.bytes, Rules::Lenient)?;
        if version != VERSION {
            return Err(RestoreError::Version(version));
        }
        if let Some(rebuild) = A::AFTER_LOAD {
            rebuild(&mut app);
        }
        Ok(AppState { app, digest: u128::from(high) << 64 | u128::from(low) })
    }
}

impl<A> fmt::Debug for AppRestorer<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AppRestorer").field("bytes", &self.bytes.len()).finish_non_exhaustive()
    }
}
