//! Refuses each command with a key of another group, at the moment at which it would run.

use alloc::string::String;
use alloc::vec::Vec;

use crate::codec::resp::parse_integer;
use crate::kv::encoding::READ_BIT;
use crate::kv::{KvStore, Prefix, reply, scripted, table, transaction};
use crate::slot;

pub(crate) const ONE_DATABASE: &str = "ERR SELECT is not allowed in cluster mode";

/// The text before the slot in the refusal for a slot that is migrating.
const BEFORE_SLOT: &str = "TRYAGAIN slot ";

/// The text between the slot and the epoch in that refusal.
const BEFORE_EPOCH: &str = " is moving, and nothing was done; epoch ";

/// The slot and the epoch of such a refusal.
pub(crate) fn awaited_move(error: &str) -> Option<(u16, crate::shard_table::Epoch)> {
    let (slot, epoch) = error.strip_prefix(BEFORE_SLOT)?.split_once(BEFORE_EPOCH)?;
    slot.parse().ok().zip(epoch.parse().ok())
}

impl KvStore {
    /// Whether a command may run in this group. If not, its reply is appended. A pipeline may: each of its commands is
    /// checked by itself. So may the effects of a script, which the leader has checked with the same table.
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

/// Visits the keys of one command, or those that a script declares. Fails if no group can run it.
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
