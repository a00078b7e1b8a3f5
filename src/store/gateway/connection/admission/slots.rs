//! Applies the hash slot rules of Redis Cluster when this Raft group is one shard of a sharded cluster.
//!
//! The gateway checks what it can before a command is sent, for example that all keys are in one slot. Whether
//! this group holds a key's slot is usually decided by the store, when the command runs. `settle_redirect`
//! turns the store's refusal into a redirect for the client.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use crate::command::{Group, Needs};
use crate::gateway::connection::Stamp;
use crate::gateway::connection::{Connection, Step};
use crate::gateway::reply::Reply;
use crate::gateway::table::CommandSpec;
use crate::kv::{ONE_DATABASE, awaited_move};
use crate::shard_table::Table;
use crate::slot;
use crate::time::Micros;

pub(in crate::gateway::connection) const CROSSSLOT: &str =
    "CROSSSLOT Keys in request don't hash to the same slot";

const RETIRED: &str = "CLUSTERDOWN this group is not part of the cluster any more, and exchanges no messages with \
    it: use another group; nothing was done";

/// The maximum time that a command waits for the migration of its hash slot to finish.
const LONGEST_WAIT: Micros = 10_000_000;

impl Connection {
    /// Checks a command against the rules of a sharded cluster, and returns the error if it breaks one.
    ///
    /// The group must be serving data, only database 0 exists, and all keys of a command must be in the same
    /// hash slot. Within a transaction, differing slots across commands are only recorded here, and make EXEC
    /// fail.
    pub(in crate::gateway::connection) fn check_slots(
        &mut self,
        table: &Table,
        spec: CommandSpec,
        arguments: &[Bytes],
        step: &Step<'_>,
    ) -> Result<(), String> {
        let carried = self.commands.carried(spec, arguments);
        let (spec, arguments) = carried.unwrap_or((spec, arguments));
        let uses_data = spec.server().is_none()
            || matches!(
                spec.name,
                "exec" | "watch" | "shard|learn" | "shard|offer" | "shard|piece" | "shard|scripts"
            );
        let process = step.context.process;
        if let Some(why) = process.shard_refusal().filter(|_| uses_data) {
            return Err(format!("CLUSTERDOWN {why}"));
        }
        if process.sharding.is_retired && uses_messages(spec, arguments) {
            self.close_after_replies();
            return Err(RETIRED.into());
        }
        if spec.names().0 == "sentinel" {
            return Err("ERR a sharded cluster has no Sentinels: put the client into cluster mode".into());
        }
        if spec.needs == Needs::Selection
            && self.commands.database_in(arguments).is_ok_and(|it| it.number() > 0)
        {
            return Err(ONE_DATABASE.into());
        }
        let mut slots = spec.keys_in(arguments).map(|(key, _)| slot::of_key(key));
        let Some(slot) = slots.next().filter(|_| !self.modes.crosses_slots) else { return Ok(()) };
        if slots.any(|other| other != slot) {
            return Err(CROSSSLOT.into());
        }
        if let Some(it) = &mut self.transaction {
            it.crosses_slots |= *it.first_slot.get_or_insert(slot) != slot;
        }
        // Redirect here only pub/sub commands and commands within MULTI, which the store sees too late or
        // never. Do not redirect a `ONCE`, because its session may hold the reply to an attempt from before the
        // migration.
        planted!("slot-is-checked-before-the-session" => if let Some(moved) = carried.and(table.redirect(slot)) {
            self.mark_invalid();
            return Err(elsewhere(&moved));
        });
        let is_checked = carried.is_none() && (spec.group == Group::Pubsub || self.transaction.is_some());
        let redirect = table.redirect(slot).filter(|_| is_checked);
        if redirect.is_some() && process.sharding.has_old_table {
            return Err(crate::gateway::reply::LOADING.into());
        }
        redirect.map_or(Ok(()), Err)
    }

    /// Refuses commands with keys, and pub/sub commands, if this cluster is meant to be a shard group but has
    /// no shard table. Other commands pass, so that an operator can inspect the cluster, back it up, empty it
    /// and add it as a group.
    pub(in crate::gateway::connection) fn check_missing_table(
        &self,
        spec: CommandSpec,
        arguments: &[Bytes],
        step: &Step<'_>,
    ) -> Result<(), String> {
        let process = step.context.process;
        let Some(why) = process.shard_refusal().filter(|_| process.awaits_table()) else { return Ok(()) };
        let (spec, arguments) = self.commands.carried(spec, arguments).unwrap_or((spec, arguments));
        match spec.name == "exec"
            || spec.keys_in(arguments).next().is_some()
            || uses_messages(spec, arguments)
        {
            true if process.loading => Err(crate::gateway::reply::LOADING.into()),
            true => Err(format!("CLUSTERDOWN {why}")),
            false => Ok(()),
        }
    }

    /// Turns the store's error for a migrating or moved hash slot into a redirect. Returns `false` if the reply
    /// must stay in the queue because the migration has not finished.
    ///
    /// Waiting is better than replying at once: client libraries fail on `TRYAGAIN`, and a `MOVED` would send
    /// the client to a group that does not hold the slot yet and redirects it back. If the migration is
    /// stalled, the client does get `TRYAGAIN` immediately, because replies for healthy slots are queued behind
    /// this reply.
    ///
    /// A new member forwards commands before it has its group's shard table. Its clients wait in the same way.
    #[cold]
    pub(in crate::gateway::connection) fn settle_redirect(
        &mut self,
        table: Option<&Table>,
        stamp: Stamp,
        reply: &mut Reply,
        now: Micros,
    ) -> bool {
        let Reply::Canonical(error) = reply else { return true };
        let (error, waited) =
            (str::from_utf8(&error[1..]).unwrap_or_default().trim_end(), now.saturating_sub(stamp.parsed));
        self.redirect_due = None;
        let may_wait = waited < LONGEST_WAIT && !table.is_some_and(|it| it.moves.is_stalled());
        let moved = match (awaited_move(error), table) {
            (Some((slot, epoch)), Some(table)) if table.claims.of(slot).1 >= epoch => {
                table.moved(slot, table.holder(slot))
            }
            (Some(_), _) if may_wait && !planted!("redirect-does-not-wait") => {
                // Poll with a backoff of 1 to 50 ms. Few connections wait for a migration, so polling is
                // cheaper than waking all connections after each migration.
                self.redirect_due = Some(now + (waited / 16).clamp(1_000, 50_000));
                return false;
            }
            (None, Some(_)) if error.starts_with("MOVED ") => error.into(),
            (Some(_) | None, _) => return true,
        };
        *reply = Reply::error(&if self.is_once(stamp) { elsewhere(&moved) } else { moved });
        true
    }
}

/// Converts a `MOVED` error into `ELSEWHERE` for a `ONCE`. The session has stored the refusal as the final
/// reply, so the client must not automatically resend the same command to the other group.
fn elsewhere(moved: &str) -> String {
    moved.replacen("MOVED", "ELSEWHERE", 1)
}

/// Returns whether a command subscribes or may publish, and has no key by which it could be redirected to
/// another group.
fn uses_messages(spec: CommandSpec, arguments: &[Bytes]) -> bool {
    let is_script = spec.name.starts_with("eval") || spec.name.starts_with("fcall");
    matches!(spec.name, "publish" | "subscribe" | "psubscribe")
        || (is_script && spec.keys_in(arguments).next().is_none())
}
