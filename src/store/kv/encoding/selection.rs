//! Encodes a command for a given database. Programs that run a store without a gateway need this, because they
//! have no connection on which to send SELECT.

use bytes::{Bytes, BytesMut};

use super::prefix::Prefix;
use crate::command::{Call, CommandError, CommandInfo};

/// Like [`parse`](crate::kv::parse), but for a client that has selected `database`. The store must have been
/// [upgraded](crate::replica::StateMachine::raised) to feature level 1. FLUSHDB empties only that database.
///
/// # Errors
///
/// Fails in the same cases as `parse`, and if `database` is above 15.
pub fn parse_in(database: u8, args: &[Bytes]) -> Result<Call, CommandError> {
    let prefix = Prefix::select(&["SELECT".into(), alloc::format!("{database}").into()])?;
    let space = &mut BytesMut::new();
    let name = args.first().ok_or(CommandError::Empty)?;
    let info = CommandInfo::find(name).ok_or_else(|| CommandError::unknown(args))?;
    Ok(prefix.wrap(info.encode(args, space)?, space))
}
