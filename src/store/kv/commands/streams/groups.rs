//! Implements XGROUP, which creates and removes consumer groups and consumers, and sets a group's last
//! delivered ID.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::arguments::{Rest, bound, id, is};
use super::shared::{ROWS_OF_NAME, group_in, misused, subrow};
use crate::command::{
    Categories, CommandError, CommandInfo, GROW, Group, KeyAccess, KeyPositions, WRITE, command, help,
};
use crate::kv::commands::generic::subcommand;
use crate::kv::encoding::meter::{copying, touching};
use crate::kv::encoding::*;
use crate::kv::limits::CommandLimits;
use crate::kv::reply;
use crate::kv::store::{DbMut, StreamMut};
use crate::time::Millis;

#[rustfmt::skip]
const COMMANDS: &[CommandInfo] = &[
    command("xgroup", -2, &[], KeyPositions::NONE, |args, space| subcommand(XGROUP, args, space))
        .docs(Group::Stream, "5.0.0", "A container for commands that manage the groups of a stream.")
        .containing(XGROUP).from_level(1),
];

#[rustfmt::skip]
const XGROUP: &[CommandInfo] = &[
    subrow("xgroup|create", -5, GROW, xgroup, "Create a group that reads the entries after an id.")
        .with_arguments("key group (id|$) [MKSTREAM] [ENTRIESREAD entries-read:int]")
        .using(KeyAccess::RW_INSERT).complexity("O(log N)"),
    subrow("xgroup|createconsumer", 5, GROW, xgroup, "Create a consumer.")
        .with_arguments("key group consumer").since(Group::Stream, "6.2.0")
        .using(KeyAccess::RW_INSERT).complexity("O(log N)"),
    subrow("xgroup|delconsumer", 5, WRITE, xgroup, "Remove a consumer with its pending entries.")
        .with_arguments("key group consumer")
        .using(KeyAccess::RW_DELETE),
    subrow("xgroup|destroy", 4, WRITE, xgroup, "Remove a group with its consumers.")
        .with_arguments("key group")
        .using(KeyAccess::RW_DELETE).complexity("O(log N)"),
    subrow("xgroup|setid", -5, WRITE, xgroup, "Set the id after which a group reads.")
        .with_arguments("key group (id|$) [ENTRIESREAD entries-read:int]")
        .using(KeyAccess::RW_UPDATE).complexity("O(log N)"),
    help("xgroup|help").also_in(Categories::of("stream")),
];

pub(super) const FAMILY: Family = Family {
    commands: COMMANDS,
    operations: &[OperationSpec::growing::<Manage<true>>(), OperationSpec::write::<Manage<false>>()],
    #[cfg(test)]
    examples: &[
        "xgroup create k g $ mkstream entriesread 3",
        "xgroup createconsumer k g c",
        "xgroup delconsumer k g c",
        "xgroup destroy k g",
        "xgroup setid k g 0",
    ],
};

const NO_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use \
    the MKSTREAM option to create an empty stream automatically.";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Create,
    CreateConsumer,
    DeleteConsumer,
    Destroy,
    SetId,
}

#[derive(Clone, Copy)]
struct Request<'a> {
    action: Action,
    /// The subcommand name as the client spelled it, for error messages.
    spelling: &'a [u8],
    group: &'a [u8],
    /// The argument after the group name: an entry ID for CREATE and SETID, or a consumer name for
    /// CREATECONSUMER and DELCONSUMER.
    argument: &'a [u8],
    /// The number of optional arguments that follow `argument`.
    options: usize,
    creates_key: bool,
    read: Option<i64>,
}

impl<'a> Request<'a> {
    fn parse(spelling: &'a [u8], mut argv: Rest<'a>) -> Result<Self, CommandError> {
        const ACTIONS: [(&str, Action); 5] = [
            ("CREATE", Action::Create),
            ("CREATECONSUMER", Action::CreateConsumer),
            ("DELCONSUMER", Action::DeleteConsumer),
            ("DESTROY", Action::Destroy),
            ("SETID", Action::SetId),
        ];
        let (_, action) =
            ACTIONS.into_iter().find(|(name, _)| is(spelling, name)).ok_or(CommandError::Syntax)?;
        let group = argv.name()?;
        let argument = if action == Action::Destroy { &[] } else { argv.name()? };
        let (options, mut creates_key, mut read) = (argv.len(), false, None);
        while argv.len() > 0 {
            if action == Action::Create && argv.option("MKSTREAM", 0) {
                creates_key = true;
            } else if argv.option("ENTRIESREAD", 1) {
                read = match argv.integer()? {
                    ..-1 => {
                        return Err(CommandError::Text("ERR value for ENTRIESREAD must be positive or -1"));
                    }
                    -1 => None,
                    read => Some(read),
                };
            } else {
                return Err(misused("XGROUP", spelling));
            }
        }
        Ok(Self { action, spelling, group, argument, options, creates_key, read })
    }

    const fn grows(&self) -> bool {
        matches!(self.action, Action::Create | Action::CreateConsumer)
    }

    fn run(
        &self,
        command_limits: CommandLimits,
        stream: &mut StreamMut<'_, '_>,
        key: &[u8],
        now: Millis,
        out: &mut Vec<u8>,
    ) -> Replied {
        let (Self { group: name, argument, read, .. }, old) = (*self, stream.view());
        if !old.exists() && !self.creates_key {
            return Err(CommandError::Text(NO_KEY));
        }
        let (found, top) = (group_in(old, key, name), (argument == b"$").then(|| old.head().last));
        let at_most = |most| if self.options > most { Err(misused("XGROUP", self.spelling)) } else { Ok(()) };
        match self.action {
            Action::Create => {
                at_most(3)?;
                let last = top.map_or_else(|| id(argument), Ok)?;
                if found.is_ok() {
                    return Err(CommandError::Text("BUSYGROUP Consumer Group name already exists"));
                }
                stream.create_group(name, last, read);
                stream.notify("xgroup-create");
                reply::ok(out);
            }
            Action::SetId => {
                let mut group = found?;
                at_most(2)?;
                (group.last, group.read) = (top.map_or_else(|| bound(argument, 0), Ok)?, read);
                stream.update_group(name, group);
                stream.notify("xgroup-setid");
                reply::ok(out);
            }
            Action::Destroy => {
                reply::count(out, found.is_ok().into());
                if let Ok(group) = found {
                    stream.remove_group(name, group);
                    stream.notify("xgroup-destroy");
                }
            }
            Action::CreateConsumer => {
                let group = found?;
                let is_new = old.consumer(group, argument).is_none();
                if is_new {
                    stream.set_consumer(group, argument, now, |_| command_limits.is_old.then_some(now));
                }
                reply::count(out, is_new.into());
            }
            Action::DeleteConsumer => {
                let group = found?;
                let owner = old.consumer(group, argument).map(|consumer| consumer.number);
                let pending = owner.map_or(0, |_| old.all_pending(group, owner).len());
                command_limits.check_work(pending, 0)?;
                if let Some(owner) = owner {
                    stream.remove_consumer(group, argument, owner);
                    stream.notify("xgroup-delconsumer");
                }
                reply::count(out, pending);
            }
        }
        Ok(())
    }
}

/// The XGROUP operation. `GROWS` is true for the subcommands that add data (CREATE and CREATECONSUMER), which
/// are rejected when memory use exceeds `maxmemory`.
struct Manage<const GROWS: bool>;

impl<const GROWS: bool> Operation for Manage<GROWS> {
    const OPCODE: u8 = if GROWS { 0x65 } else { 0x66 };
    const LEVEL: u64 = 1;
    const NAME: &'static str = "XGROUP";
    const MAY_JOIN: bool = GROWS;
    type Arguments<'a> = (Blob<'a>, Key<'a>, Rest<'a>);

    fn cost<'a>(meter: &mut Meter<'a>, (Blob(action), Key(key), argv): Self::Arguments<'a>) -> u64 {
        let mut rows = 4;
        match Request::parse(action, argv) {
            Ok(Request { action: Action::DeleteConsumer, group, argument, .. }) => {
                rows += meter.in_stream(key, |stream| {
                    let group = stream.group(group);
                    let both =
                        group.and_then(|group| Some((group, stream.consumer(group, argument)?.number)));
                    both.map_or(0, |(group, owner)| stream.all_pending(group, Some(owner)).len())
                });
            }
            // After CREATE or SETID, every entry may be undelivered for this group. Record that, so that the
            // cost of a later read in the same transaction is not underestimated.
            Ok(Request { action: Action::Create | Action::SetId, .. }) => {
                meter.adds(key, meter.elements(key), meter.size(key));
            }
            Ok(_) | Err(_) => {}
        }
        touching(rows).saturating_add(copying(argv.bytes()))
    }

    fn is_valid((Blob(action), _, argv): Self::Arguments<'_>) -> bool {
        Request::parse(action, argv).is_ok_and(|request| request.grows() == GROWS)
    }
}

impl<const GROWS: bool> Write for Manage<GROWS> {
    const PROLONGS: bool = false;

    fn run(
        db: &mut DbMut<'_>,
        (Blob(action), Key(key), argv): Self::Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Replied {
        let command_limits = db.command_limits();
        let (request, now) = (Request::parse(action, argv)?, db.as_read().unix_ms());
        db.edit_stream(key, |stream| request.run(command_limits, stream, key, now, out))?
    }

    fn footprint(_: &Meter<'_>, (.., argv): Self::Arguments<'_>, usual: Footprint) -> Footprint {
        usual.working(if GROWS { ROWS_OF_NAME * argv.bytes() } else { 0 })
    }
}

fn xgroup(args: &[Bytes], space: &mut BytesMut) -> Parsed {
    let arguments @ (Blob(action), _, argv) = Parser::new(args).take()?;
    match Request::parse(action, argv)?.grows() {
        true => Manage::<true>::encode(arguments, space),
        false => Manage::<false>::encode(arguments, space),
    }
}
