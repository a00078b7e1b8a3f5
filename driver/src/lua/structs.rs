//! The Lua library `struct`: `pack`, `unpack` and `size`. Native sizes and byte order are those of a 64-bit
//! little-endian machine.

use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};

use super::cmsgpack::MAX_RESULTS;
use super::{budget, fail};

pub(super) fn library(lua: &Lua) -> Result<Table> {
    lua.create_table_from([
        ("pack", lua.create_function(pack)?),
        ("unpack", lua.create_function(unpack)?),
        ("size", lua.create_function(size)?),
    ])
}

/// A field of a format string, such as `i4` or `s`.
struct Field {
    message: u8,
    /// The size of the field in bytes, or 0 if the size depends on the data (`s` and `c0`).
    size: usize,
    alignment: usize,
    is_big_endian: bool,
}

fn fields(format: &LuaString) -> Result<Vec<Field>> {
    let (mut rest, mut fields, mut alignment, mut is_big_endian) =
        (&format.as_bytes()[..], Vec::new(), 1, false);
    if rest.len() > MAX_RESULTS {
        return fail("the format is too long");
    }
    while let Some(&message) = rest.split_off_first() {
        let digits =
            rest.iter().take_while(|byte| byte.is_ascii_digit() && b"ciI!".contains(&message)).count();
        let given = rest
            .split_off(..digits.min(9))
            .and_then(|digits| str::from_utf8(digits).ok()?.parse::<usize>().ok());
        let size = match (message, given) {
            (b's', _) => 0,
            (b'b' | b'B' | b'x' | b'c', None) => 1,
            (b'h' | b'H', _) => 2,
            (b'f' | b'i' | b'I', None) => 4,
            (b'd' | b'l' | b'L' | b'T', _) => 8,
            (b'c', Some(size)) | (b'i' | b'I', Some(size @ 1..=16)) => size,
            _ => {
                match message {
                    b' ' => {}
                    b'<' | b'>' | b'=' => is_big_endian = message == b'>',
                    b'!' if given.is_none_or(usize::is_power_of_two) => alignment = given.unwrap_or(8),
                    _ => return fail(format!("invalid format option '{}'", message.escape_ascii())),
                }
                continue;
            }
        };
        fields.push(Field {
            message,
            size,
            alignment: if message == b'c' { 1 } else { size.clamp(1, alignment) },
            is_big_endian,
        });
    }
    Ok(fields)
}

fn size(_: &Lua, format: LuaString) -> Result<usize> {
    fields(&format)?.iter().try_fold(0_usize, |at, field| match field.size {
        0 => fail("the options 's' and 'c0' have no fixed size"),
        size => Ok(at.next_multiple_of(field.alignment) + size),
    })
}

fn pack(lua: &Lua, (format, mut values): (LuaString, MultiValue)) -> Result<LuaString> {
    let mut out = Vec::new();
    for Field { message, size, alignment, is_big_endian } in fields(&format)? {
        budget::check_with(out.len())?;
        out.resize(out.len().next_multiple_of(alignment), 0);
        let value = if message == b'x' { Value::Integer(0) } else { values.pop_front().unwrap_or_default() };
        if matches!(message, b'c' | b's') {
            let text: LuaString = lua.unpack(value)?;
            let text = text.as_bytes();
            out.extend(
                text.get(..if size == 0 { text.len() } else { size })
                    .map_or_else(|| fail("string too short"), Ok)?,
            );
            out.extend((message == b's').then_some(0));
            continue;
        }
        let bits = match (message, lua.unpack::<f64>(value)?) {
            (b'f', number) => (number as f32).to_bits().into(),
            (b'd', number) => number.to_bits().into(),
            (_, number) => number as i128,
        };
        match is_big_endian {
            true => out.extend(&bits.to_be_bytes()[16 - size..]),
            false => out.extend(&bits.to_le_bytes()[..size]),
        }
    }
    lua.create_string(out)
}

/// Implements `struct.unpack`. Returns the decoded values, followed by the position of the first unread byte.
fn unpack(lua: &Lua, (format, data, from): (LuaString, LuaString, Option<u32>)) -> Result<MultiValue> {
    let (data, mut values, mut at) =
        (data.as_bytes(), MultiValue::new(), from.unwrap_or(1).max(1) as usize - 1);
    for Field { message, size, alignment, is_big_endian } in fields(&format)? {
        at = at.next_multiple_of(alignment);
        let rest = data.get(at..).unwrap_or_default();
        let size = match (message, size) {
            (b's', _) => memchr::memchr(0, rest).unwrap_or(usize::MAX),
            (b'c', 0) => lua.unpack(values.pop_back().unwrap_or_default())?,
            _ => size,
        };
        let Some(bytes) = rest.get(..size) else { return fail("data string too short") };
        at += size + usize::from(message == b's');
        let add = |sum: u128, byte: &u8| sum << 8 | u128::from(*byte);
        let bits = || if is_big_endian { bytes.iter().fold(0, add) } else { bytes.iter().rfold(0, add) };
        values.push_back(match message {
            b'x' => continue,
            b'c' | b's' => Value::String(lua.create_string(bytes)?),
            b'f' => Value::Number(f32::from_bits(bits() as u32).into()),
            b'd' => Value::Number(f64::from_bits(bits() as u64)),
            b'A'..=b'Z' => Value::Number(bits() as f64),
            _ => Value::Number(((bits() << (128 - 8 * size)) as i128 >> (128 - 8 * size)) as f64),
        });
    }
    values.push_back(Value::Number((at + 1) as f64));
    Ok(values)
}
