//! Helpers for PUBLISH, SPUBLISH and PUBSUB. The subscriber counts in their replies are totals over all nodes.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::gateway::is_sentinel_channel;
use crate::kv::Effects;
use crate::redis::pubsub::{Audience, MAX_NAME, Scope, Topic};
use crate::redis::resp::write;

pub(super) const NAME_TOO_LONG: &str = "ERR the name of a channel has at most 66560 bytes";

/// Runs PUBLISH or SPUBLISH, and appends the number of receivers to `out`. Returns the estimated work of
/// finding the receivers, or `None` if `argv` is a different command.
pub(super) fn publish(
    argv: &[Bytes],
    audience: &Audience,
    effects: &mut Effects,
    out: &mut Vec<u8>,
) -> Option<u64> {
    let [name, channel, payload] = argv else { return None };
    let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
    let scope = if is("publish") { Scope::Channel } else { is("spublish").then_some(Scope::Shard)? };
    if channel.len() > MAX_NAME {
        write::error(out, NAME_TOO_LONG);
        return Some(0);
    }
    if scope == Scope::Channel && is_sentinel_channel(channel) {
        write::error(out, "ERR only nodes publish on the channels of a Sentinel: use another name");
        return Some(0);
    }
    effects.publish(scope, channel, payload);
    let mut work = 0;
    write::integer(out, audience.receivers(&Topic { scope, name: channel.clone() }, &mut work) as i64);
    Some(work)
}

/// Returns whether this PUBSUB subcommand would examine too many channel names to run within one step of the
/// node.
pub(super) fn takes_long(subcommand: &[u8], rest: &[Bytes], audience: &Audience) -> bool {
    let names = audience.topics(Scope::Channel) + audience.topics(Scope::Shard);
    let each = 64 + rest.first().map_or(0, Bytes::len);
    subcommand.to_ascii_lowercase().ends_with(b"channels") && names.saturating_mul(each) > 1 << 20
}
