//! Errors in the arguments that Redis reports only after it has checked the type of the key.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::codec::resp::write;
use crate::command::CommandError;
use crate::kv::encoding::meter::{FIND, copying};
use crate::kv::encoding::*;
use crate::kv::store::Db;

pub(super) const FAMILY: Family = Family {
    commands: &[],
    operations: &[Row::read::<Refusal>()],
    #[cfg(test)]
    examples: &[],
};

/// Parses the words behind the key, and encodes `T`. If they are wrong, the result is a read that fails
/// with `WRONGTYPE` or with their error.
pub(super) fn type_first<'a, T: Operation>(
    args: &'a [Bytes],
    space: &mut BytesMut,
    parse: impl FnOnce(Key<'a>, Parser<'a>) -> Result<T::Arguments<'a>, CommandError>,
) -> Parsed {
    let mut args = Parser::new(args);
    let key = args.take()?;
    match parse(key, args) {
        Ok(arguments) => T::encode(arguments, space),
        Err(error) => refuse(key, &error, false, space),
    }
}

/// Encodes a read that fails with `WRONGTYPE`, or else with `error`. If it `is_scan`, a missing key gives an
/// empty page.
pub(super) fn refuse(key: Key<'_>, error: &CommandError, is_scan: bool, space: &mut BytesMut) -> Parsed {
    let mut line = Vec::new();
    error.reply(&mut line);
    let text = line.strip_prefix(b"-").and_then(|line| line.strip_suffix(b"\r\n"));
    Refusal::encode((key, Blob(text.unwrap_or_default()), is_scan), space)
}

struct Refusal;

impl Operation for Refusal {
    const OPCODE: u8 = 0xa8;
    const LEVEL: u64 = 1;
    /// The command that checks the type in the same way.
    const NAME: &'static str = "HLEN";
    /// The key, the text of the error, and whether the command is HSCAN.
    type Arguments<'a> = (Key<'a>, Blob<'a>, bool);

    fn cost<'a>(_: &mut Meter<'a>, (_, Blob(text), _): Self::Arguments<'a>) -> u64 {
        FIND + copying(text.len())
    }

    fn words((key, ..): Self::Arguments<'_>) -> Words {
        key.words(Words::of(Self::NAME))
    }
}

impl Read for Refusal {
    fn run(db: Db<'_>, (Key(key), Blob(text), is_scan): Self::Arguments<'_>, out: &mut Vec<u8>) -> Replied {
        if db.hash(key)?.is_empty() && is_scan {
            out.extend_from_slice(b"*2\r\n$1\r\n0\r\n*0\r\n");
        } else {
            write::error_bytes(out, &[text]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use crate::kv::hashes::tests::{WRONG_TYPE, client};

    #[test]
    fn the_type_is_checked_before_the_options_except_by_hsetex() {
        let mut client = client();
        for (name, rest) in [
            ("hexpire", "-1 fields 1 a"),
            ("httl", "x 1 a"),
            ("hpersist", "fields 0 a"),
            ("hgetdel", "fields 2 a"),
            ("hgetex", "x 1 a"),
        ] {
            assert_eq!(client.say(&format!("{name} string {rest}")), WRONG_TYPE);
            assert!(client.say(&format!("{name} none {rest}")).starts_with("-ERR "), "{name}");
        }
        client.check(&[
            ("hsetex string x 1 a b", "-ERR unknown argument: x|"),
            ("hscan string 0 x", WRONG_TYPE),
            ("hscan none 0 x", "*2|$1|0|*0|"),
        ]);
    }
}
