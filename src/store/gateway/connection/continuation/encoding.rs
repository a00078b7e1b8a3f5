//! Has the driver encode long commands and transactions on another thread.
//!
//! Encoding copies the whole command. For a very long command that can take as long as an election timeout, so
//! it must not stall the event loop. The connection sends `DriverRequest::Encode`, parses nothing in the
//! meantime, and continues the command when the encoded bytes arrive.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{fmt, mem};

use bytes::{Bytes, BytesMut};

use crate::command::{Call, CommandInfo, MAX_VALUE, Needs};
use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::step::{Held, Phase};
use crate::gateway::connection::{Connection, Continuation, DriverRequest, NodeRequest, Step};
use crate::gateway::table::CommandSpec;
use crate::internal::methods::*;
use crate::kv::{self, Prefix, scripted};
use crate::replica::Outcome;

/// The input length, in bytes, below which a command is dispatched without checking whether it needs background
/// encoding.
pub(in crate::gateway) const MAY_BE_LONG: u64 = 256 << 10;

/// Returns whether encoding `bytes` bytes in `count` arguments or commands would take several milliseconds,
/// which is too long for the event loop.
pub(in crate::gateway) const fn is_long(bytes: usize, count: usize) -> bool {
    bytes > MAX_VALUE || count > 32 << 10
}

/// An encoding job that the driver runs on another thread, for [`DriverRequest::Encode`].
#[derive(Clone, PartialEq, Eq)]
pub struct Encoding(Source);

#[derive(Clone, PartialEq, Eq)]
enum Source {
    /// A single command, whose name is `argv[first]`. Any earlier arguments belong to a `ONCE` wrapper.
    Command {
        argv: Arc<Vec<Bytes>>,
        first: usize,
        prefix: Prefix,
    },
    Transaction(Vec<(Bytes, u64)>, Vec<Call>),
}

impl Encoding {
    pub(in crate::gateway) fn of_transaction(watched: Vec<(Bytes, u64)>, calls: Vec<Call>) -> Self {
        Self(Source::Transaction(watched, calls))
    }

    /// Encodes the command or transaction, and returns the outcome that the driver passes back to the
    /// connection.
    pub fn run(self) -> Outcome {
        let call = match self.0 {
            Source::Transaction(watched, calls) => Some(kv::transaction(&watched, &calls)),
            Source::Command { argv, first, prefix } => {
                let (argv, space) = (&argv[first..], &mut BytesMut::new());
                let info = crate::gateway::Commands::KEY_VALUE.resolve(argv).map(CommandSpec::info);
                info.and_then(|it| it.encode(argv, space).ok()).map(|call| prefix.wrap(call, space))
            }
        };
        call.map_or(Outcome::Undetermined, |(Call::Write(packed) | Call::Read(packed))| {
            Outcome::Reply(packed)
        })
    }
}

impl fmt::Debug for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encoding").finish_non_exhaustive()
    }
}

/// The command or transaction that is waiting for the driver to encode it.
#[derive(Debug)]
pub(in crate::gateway) enum Awaiting {
    Command(Arc<Vec<Bytes>>),
    /// The request for an EXEC, with an empty placeholder where the encoded transaction will go.
    Transaction(NodeRequest),
}

impl Connection {
    /// Returns whether the driver encodes long commands in the background ([`DriverRequest::Encode`]) for this
    /// connection.
    pub(in crate::gateway) fn encodes_apart(&self, step: &Step<'_>) -> bool {
        self.max_long_request > 0 && step.context.process.takes_orders
    }

    /// Dispatches a command that may be long.
    ///
    /// A long command comes through here twice: to be sent to the driver for encoding, and to run with the result in
    /// `self.encoded`. A command that is not long runs directly.
    #[cold]
    pub(in crate::gateway) fn run_long(
        &mut self,
        argv: &mut Vec<Bytes>,
        is_caught_up: bool,
        step: &mut Step<'_>,
    ) {
        match self.long_command(argv).filter(|_| self.encoded.is_none() && self.encodes_apart(step)) {
            Some((info, first)) => {
                let (argv, prefix) = (Arc::new(mem::take(argv)), self.prefix(info));
                let encoding = Encoding(Source::Command { argv: argv.clone(), first, prefix });
                self.encode_apart(encoding, Awaiting::Command(argv), step);
            }
            None => self.run(argv, is_caught_up, step),
        }
    }

    /// If `argv` contains a data command that is long enough for background encoding, returns its spec and the
    /// index of its name in `argv`.
    fn long_command(&self, argv: &[Bytes]) -> Option<(&'static CommandInfo, usize)> {
        let spec = self.commands.resolve(argv)?;
        let (CommandSpec::Data(info), own) = self.commands.carried(spec, argv).unwrap_or((spec, argv)) else {
            return None;
        };
        // RESTORE counts 32 times its length, because encoding it unpacks the payload to measure its size.
        let bytes = own.iter().map(Bytes::len).sum::<usize>().saturating_mul(if info.name == "restore" {
            32
        } else {
            1
        });
        (is_long(bytes, own.len()) && info.needs != Needs::Help).then_some((info, argv.len() - own.len()))
    }

    pub(in crate::gateway) fn encode_apart(
        &mut self,
        encoding: Encoding,
        awaiting: Awaiting,
        step: &mut Step<'_>,
    ) {
        // Move the command's stamp out of `current`, so that the statistics count the command only once, when
        // it continues.
        let then = Continuation::Encode(Box::new((mem::take(&mut self.current), awaiting)));
        self.order(DriverRequest::Encode(encoding), then, step);
    }

    /// Stores the driver's encoding, and schedules the waiting command to continue. If encoding failed, the
    /// command is encoded again when it runs, which produces its error.
    pub(super) fn take_encoding(&mut self, (stamp, awaiting): (Stamp, Awaiting), outcome: Outcome) {
        let packed = if let Outcome::Reply(packed) = outcome { Some(packed) } else { None };
        let held = match awaiting {
            Awaiting::Command(argv) => {
                self.encoded = Some(Box::new(packed.map(scripted::call_of)));
                Held::Retry(stamp, Arc::unwrap_or_clone(argv))
            }
            Awaiting::Transaction(mut exec) => {
                exec.request
                    .command_mut()
                    .into_iter()
                    .zip(packed)
                    .for_each(|(command, packed)| *command = packed);
                self.current = stamp;
                Held::Request(exec)
            }
        };
        self.held = (self.phase == Phase::Open).then_some(held);
    }
}
