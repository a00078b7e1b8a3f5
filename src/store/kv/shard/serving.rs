//! Refuses commands whose keys this group does not serve.
//!
//! The check happens at the moment when the command would run. An earlier check would not be enough, because a
//! slot may begin to migrate while the command is on its way into the log.

use alloc::string::String;
use alloc::vec::Vec;

use crate::kv::batches::transaction;
use crate::kv::encoding::READ_BIT;
use crate::kv::{KvStore, Prefix, reply, scripted, table};
use crate::redis::resp::parse_integer;
use crate::slot;

pub(crate) const ONE_DATABASE: &str = "ERR SELECT is not allowed in cluster mode";

/// The text before the slot number in the TRYAGAIN error for a migrating slot.
const BEFORE_SLOT: &str = "TRYAGAIN slot ";

/// The text between the slot number and the epoch in the TRYAGAIN error for a migrating slot.
const BEFORE_EPOCH: &str = " is moving, and nothing was done; epoch ";

/// Parses the slot and the epoch from the TRYAGAIN error for a migrating slot. Returns `None` for any other
/// error.
pub(crate) fn awaited_move(error: &str) -> Option<(u16, crate::shard_table::Epoch)> {
    let (slot, epoch) = error.strip_prefix(BEFORE_SLOT)?.split_once(BEFORE_EPOCH)?;
    slot.parse().ok().zip(epoch.parse().ok())
}

impl KvStore {
    /// Returns whether this group serves all keys of an encoded command. If not, appends the redirect or error
    /// to `out`.
    ///
    /// A pipeline always passes, because each of its commands is checked separately. The effects of a script
    /// also pass, because the leader has checked them against the same shard table.
    #[inline]
    pub(crate) fn serves(&self, packed: &[u8], out: &mut Vec<u8>) -> bool {
        self.sharding.is_none() || !self.refuses(packed, out)
    }

    #[cold]
    #[inline(never)]
    fn refuses(&self, packed: &[u8], out: &mut Vec<u8>) -> bool {
        self.refusal(packed).map(|text| reply::error(out, text.as_bytes())).is_some()
    }

    #[inline(never)]
    pub(in crate::kv) fn refusal(&self, packed: &[u8]) -> Option<String> {
        let table = self.shard_table()?;
        let mut redirect = None;
        let visit = &mut |key: &[u8]| {
            let slot = slot::of_key(key);
            if redirect.is_none() && !table.serves(slot) {
                let leaving = table.leaving(slot).filter(|_| !planted!("leaving-slot-is-served"));
                redirect = leaving
                    .map(|it| alloc::format!("{}{slot}{}{}", BEFORE_SLOT, BEFORE_EPOCH, it.epoch))
                    .or_else(|| table.redirect(slot));
            }
        };
        let checked = match packed.split_first()? {
            (&transaction::WATCH, query) => keys(query, table, visit),
            (opcode, all) if matches!(opcode & !READ_BIT, transaction::WRITES | scripted::TRANSACTION) => {
                let (watched, mut commands) = transaction::parts(all)?;
                watched.for_each(&mut *visit);
                commands.try_for_each(|it| keys(it, table, visit))
            }
            _ => keys(packed, table, visit),
        };
        redirect.or(checked.err().map(Into::into))
    }
}

/// Calls `visit` with each key of one command, or with each key that a script declares. Fails if the command
/// cannot run in any group, for example because it uses a database other than 0.
fn keys(
    packed: &[u8],
    shards: &crate::shard_table::Table,
    visit: &mut dyn FnMut(&[u8]),
) -> Result<(), &'static str> {
    if let Some((_, operation, arguments)) = table::find(packed) {
        if operation.name.starts_with("FLUSH") && shards.knows_of_moves() {
            return Err(
                "ERR slots are moving, so a flush would miss keys: wait, or run 'quorate shard move --cancel'",
            );
        }
        (operation.keys)(arguments, visit)?;
    } else {
        let mut argv = scripted::each_arg(packed);
        let name = argv.next().unwrap_or_default();
        let begins =
            |with: &str| name.get(..with.len()).is_some_and(|it| it.eq_ignore_ascii_case(with.as_bytes()));
        let count = match begins("eval") || begins("fcall") {
            true => argv.nth(1).and_then(parse_integer).and_then(|it| it.try_into().ok()).unwrap_or(0),
            false => begins("spublish").into(),
        };
        argv.take(count).for_each(visit);
    }
    if Prefix::strip(packed).0.number() == 0 { Ok(()) } else { Err(ONE_DATABASE) }
}
