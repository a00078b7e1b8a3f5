//! Encodes a command for a database, for programs that run a store without a gateway.

use bytes::{Bytes, BytesMut};

use super::prefix::Prefix;
use crate::command::{Call, CommandError, CommandInfo};

/// Like [`parse`](super::parse), for a client that has selected `database`, and a store that was
/// [raised](crate::replica::StateMachine::raised) to level 1. FLUSHDB empties only that database.
///
/// # Errors
///
/// Those of `parse`, and a database above 15.
pub fn parse_in(database: u8, args: &[Bytes]) -> Result<Call, CommandError> {
    let prefix = Prefix::select(&["SELECT".into(), alloc::format!("{database}").into()])?;
    let space = &mut BytesMut::new();
    let name = args.first().ok_or(CommandError::Empty)?;
    let info = CommandInfo::find(name).ok_or_else(|| CommandError::unknown(args))?;
    Ok(prefix.wrap(info.encode(args, u64::MAX, space)?, space))
}
