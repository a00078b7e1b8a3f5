//! Classifies a write by how much stored data its reply can contain.
//!
//! The gateway reserves memory for such a reply before it lets the write run. The classification only affects
//! that reservation on one node, so it is not part of the replicated state and may change between releases.

use super::transaction;
use crate::kv::encoding::READ_BIT;
use crate::kv::{scripted, table};

/// The largest amount of stored data that the reply to a write can contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Returns {
    /// No stored data: a status or a number, as for `SET` and `DEL`.
    Status,
    /// A single value or element, as for `GETDEL` and `BLPOP`.
    Element,
    /// Any number of values or elements, as for `LPOP key 1000` and for scripts.
    Many,
}

impl Returns {
    /// Classifies a pop of `count` elements.
    pub(in crate::kv) const fn of_count(count: u64) -> Self {
        if count > 1 { Self::Many } else { Self::Element }
    }
}

/// Returns how much stored data the reply to an encoded write can contain. A transaction gets the largest class
/// among its commands.
pub(crate) fn returns(packed: &[u8]) -> Returns {
    match packed.split_first() {
        Some((opcode, rest)) if matches!(opcode & !READ_BIT, transaction::WRITES | scripted::TRANSACTION) => {
            transaction::parts(rest).and_then(|(_, all)| all.map(of_command).max()).unwrap_or(Returns::Status)
        }
        _ => of_command(packed),
    }
}

fn of_command(packed: &[u8]) -> Returns {
    match table::find(packed) {
        Some(_) if scripted::is_read(packed) => Returns::Many,
        Some((_, operation, arguments)) => (operation.returns)(arguments),
        // Among the commands for the script runner, only EVAL, FCALL and their variants return stored data.
        // PUBLISH, SCRIPT and FUNCTION have short replies.
        None => match scripted::each_arg(packed).next().and_then(|name| name.get(..4)) {
            Some(name) if name.eq_ignore_ascii_case(b"eval") || name.eq_ignore_ascii_case(b"fcal") => {
                Returns::Many
            }
            _ => Returns::Status,
        },
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::command::Call;
    use crate::gateway::Commands;

    fn call(line: &str) -> Call {
        let argv: Vec<Bytes> = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        Commands::KEY_VALUE.parse(&argv, || 0).unwrap()
    }

    fn of(call: Call) -> Returns {
        let (Call::Write(packed) | Call::Read(packed)) = call;
        returns(&packed)
    }

    #[test]
    fn write_commands_are_classified_by_how_much_data_they_return() {
        let status = ["SET k v", "DEL a b", "FLUSHALL", "LTRIM k 1 -1", "PUBLISH news hi", "XADD k * a b"];
        let element =
            ["SET k v GET", "GETDEL k", "GETEX k EX 1", "LPOP k", "BLPOP k 0", "BZPOPMIN k 0", "SPOP k"];
        let many =
            ["LPOP k 9", "BLMPOP 0 1 k LEFT COUNT 9", "ZPOPMIN k 9", "SPOP k 9", "EVAL x 0", "FCALL f 0"];
        for (lines, expected) in
            [(&status[..], Returns::Status), (&element, Returns::Element), (&many, Returns::Many)]
        {
            lines.iter().for_each(|line| assert_eq!(of(call(line)), expected, "{line}"));
        }
        let transaction = |lines: [&str; 2]| of(crate::kv::transaction(&[], &lines.map(call)));
        assert_eq!(transaction(["INCR n", "DEL k"]), Returns::Status);
        assert_eq!(transaction(["LRANGE k 0 -1", "DEL k"]), Returns::Many);
    }
}
