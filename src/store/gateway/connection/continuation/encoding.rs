//! A long command or transaction is encoded by the driver, beside its steps. To copy it may take an election timeout.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{fmt, mem};

use bytes::{Bytes, BytesMut};

use crate::command::{Call, CommandInfo, MAX_VALUE, Needs};
use crate::gateway::connection::replies::queue::Stamp;
use crate::gateway::connection::step::{Held, Phase};
use crate::gateway::connection::{Connection, Continuation, DriverRequest, NodeRequest, Step};
use crate::gateway::reply::Reply;
use crate::gateway::table::CommandSpec;
use crate::kv::{self, Prefix, scripted};
use crate::replica::Outcome;

/// Shorter input needs no further look.
pub(in crate::gateway) const MAY_BE_LONG: u64 = 256 << 10;

/// Whether so many bytes, in so many arguments or commands, take some milliseconds.
pub(in crate::gateway) const fn is_long(bytes: usize, count: usize) -> bool {
    bytes > MAX_VALUE || count > 32 << 10
}

const NOT_UPGRADED: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len), which is 8 MiB until the \
    cluster is upgraded: start this build on all nodes, then send UPGRADE";

/// The work of [`DriverRequest::Encode`].
#[derive(Clone, PartialEq, Eq)]
pub struct Encoding(Source);

#[derive(Clone, PartialEq, Eq)]
enum Source {
    /// The words from `first` on.
    Command {
        argv: Arc<Vec<Bytes>>,
        first: usize,
        level: u64,
        prefix: Prefix,
    },
    Transaction(Vec<(Bytes, u64)>, Vec<Call>),
}

impl Encoding {
    pub(in crate::gateway) fn of_transaction(watched: Vec<(Bytes, u64)>, calls: Vec<Call>) -> Self {
        Self(Source::Transaction(watched, calls))
    }

    /// Does the work, and returns the outcome of the order.
    pub fn run(self) -> Outcome {
        let call = match self.0 {
            Source::Transaction(watched, calls) => Some(kv::transaction(&watched, &calls)),
            Source::Command { argv, first, level, prefix } => {
                let (argv, space) = (&argv[first..], &mut BytesMut::new());
                let info = crate::gateway::Commands::KEY_VALUE.resolve(argv).map(CommandSpec::info);
                info.and_then(|it| it.encode(argv, level, space).ok()).map(|call| prefix.wrap(call, space))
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

/// What waits for an encoding.
#[derive(Debug)]
pub(in crate::gateway) enum Awaiting {
    Command(Arc<Vec<Bytes>>),
    /// It lacks its command.
    Transaction(NodeRequest),
}

impl Connection {
    /// Whether the driver performs [`DriverRequest::Encode`] for this connection.
    pub(in crate::gateway) fn encodes_apart(&self, step: &Step<'_>) -> bool {
        self.max_long_request > 0 && step.context.process.takes_orders
    }

    /// Whether this node applies the old limits, perhaps only because it has yet to learn the cluster's level.
    pub(in crate::gateway) fn may_miss_command_limits(&self, step: &Step<'_>) -> bool {
        self.max_long_request > 0 && step.context.process.version.machine < kv::level::COMMAND_LIMITS
    }

    /// Runs the current command, unless it has to be encoded first. It comes here again then.
    #[cold]
    pub(in crate::gateway) fn run_long(
        &mut self,
        argv: &mut Vec<Bytes>,
        is_caught_up: bool,
        step: &mut Step<'_>,
    ) {
        let version = step.context.process.version;
        let Some((info, first)) = self.long_command(argv).filter(|_| self.max_long_request > 0) else {
            return self.run(argv, is_caught_up, step);
        };
        if self.may_miss_command_limits(step) && !is_caught_up {
            self.catch_up(argv, step);
        } else if self.may_miss_command_limits(step) && argv.iter().any(|arg| arg.len() > MAX_VALUE) {
            self.reject_invalid(Reply::error(NOT_UPGRADED));
        } else if self.encoded.is_some() || !self.encodes_apart(step) || self.may_miss_command_limits(step) {
            self.run(argv, is_caught_up, step);
        } else {
            let (argv, level, prefix) = (Arc::new(mem::take(argv)), version.machine, self.prefix(info));
            let encoding = Encoding(Source::Command { argv: argv.clone(), first, level, prefix });
            self.encode_apart(encoding, Awaiting::Command(argv), step);
        }
    }

    /// The command for data among `argv` and its place, if it is long.
    fn long_command(&self, argv: &[Bytes]) -> Option<(&'static CommandInfo, usize)> {
        let spec = self.commands.resolve(argv)?;
        let (CommandSpec::Data(info), own) = self.commands.carried(spec, argv).unwrap_or((spec, argv)) else {
            return None;
        };
        // RESTORE unpacks its payload to weigh it.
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
        // The statistics count the command when it goes on.
        let then = Continuation::Encode(Box::new((mem::take(&mut self.current), awaiting)));
        self.order(DriverRequest::Encode(encoding), then, step);
    }

    /// Lets the command go on. One that could not be encoded meets its error when it runs.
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
