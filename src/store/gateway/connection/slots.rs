//! The rules of Redis Cluster, in a group of a sharded cluster. Whether the group holds a key decides the store.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use super::{Connection, Step};
use crate::command::{Group, Needs};
use crate::gateway::table::Row;
use crate::kv::ONE_DATABASE;
use crate::shard::Table;
use crate::slot;

pub(super) const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

impl Connection {
    pub(super) fn check_slots(
        &mut self,
        table: &Table,
        row: Row,
        arguments: &[Bytes],
        step: &Step<'_>,
    ) -> Result<(), String> {
        let carried = self.commands.carried(row, arguments);
        let (row, arguments) = carried.unwrap_or((row, arguments));
        let uses_data = row.server().is_none() || matches!(row.name, "exec" | "watch" | "shard|learn");
        if let Some(why) = step.context.process.shard_refusal().filter(|_| uses_data) {
            return Err(format!("CLUSTERDOWN {why}"));
        }
        if row.names().0 == "sentinel" {
            return Err("ERR a sharded cluster has no Sentinels: put the client into cluster mode".into());
        }
        if row.needs == Needs::Selection
            && self.commands.database_in(arguments).is_ok_and(|it| it.number() > 0)
        {
            return Err(ONE_DATABASE.into());
        }
        let mut slots = row.keys_in(arguments).map(|(key, _)| slot::of_key(key));
        let Some(slot) = slots.next().filter(|_| !self.modes.crosses_slots) else { return Ok(()) };
        if slots.any(|other| other != slot) {
            return Err(CROSSSLOT.into());
        }
        if let Some(it) = &mut self.transaction {
            it.crosses_slots |= *it.first_slot.get_or_insert(slot) != slot;
        }
        // The store sees these too late, or never.
        let redirect = match row.group {
            Group::Scripting | Group::Pubsub if carried.is_some() => table.redirect("ELSEWHERE", slot),
            Group::Pubsub => table.redirect("MOVED", slot),
            _ => self.transaction.as_ref().and_then(|_| table.redirect("MOVED", slot)),
        };
        redirect.map_or(Ok(()), Err)
    }
}
