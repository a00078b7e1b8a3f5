//! The Lua library `cmsgpack`, which encodes and decodes MessagePack: `pack`, `unpack`, `unpack_one` and
//! `unpack_limit`.

use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};
use quorate::script::Abort;
use rmp::{Marker, decode, encode};

use super::values::{MAX_DEPTH, key};
use super::{budget, cjson, fail};

/// The maximum nesting depth for `pack`. As in Redis, tables that are nested more deeply are packed as nil.
const PACKED_DEPTH: usize = 16;

/// The maximum number of values that one call returns. The limit is needed because mlua must hold all of them
/// at once.
pub(super) const MAX_RESULTS: usize = 1000;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let pack_all = |lua: &Lua, values: MultiValue| {
        let mut out = Vec::with_capacity(256);
        values.iter().try_for_each(|value| pack(value, 0, &mut out)).and_then(|()| lua.create_string(out))
    };
    let unpack_all = |lua: &Lua, bytes: LuaString| {
        let (mut rest, mut values) = (&bytes.as_bytes()[..], MultiValue::new());
        while !rest.is_empty() && values.len() < MAX_RESULTS {
            values.push_back(budget::building(lua, rest.len(), || unpack(lua, &mut rest, 0))?);
        }
        if rest.is_empty() { Ok(values) } else { budget::abort(Abort::Limit) }
    };
    lua.create_table_from([
        ("pack", lua.create_function(pack_all)?),
        ("unpack", lua.create_function(unpack_all)?),
        ("unpack_limit", lua.create_function(unpack_some)?),
        ("unpack_one", lua.create_function(|lua, (bytes, from)| unpack_some(lua, (bytes, 1, from)))?),
    ])
}

/// Implements `unpack_limit` and `unpack_one`. Returns the offset of the remaining bytes (-1 if none remain),
/// followed by at most `most` decoded values.
fn unpack_some(lua: &Lua, (bytes, most, from): (LuaString, usize, Option<usize>)) -> Result<MultiValue> {
    let (bytes, mut values) = (bytes.as_bytes(), MultiValue::new());
    let Some(mut rest) = bytes.get(from.unwrap_or(0)..) else {
        return fail("Start offset greater than input length");
    };
    while !rest.is_empty() && values.len() < most.min(MAX_RESULTS) {
        values.push_back(unpack(lua, &mut rest, 0)?);
    }
    values.push_front(Value::Number(if rest.is_empty() { -1.0 } else { (bytes.len() - rest.len()) as f64 }));
    Ok(values)
}

fn pack(value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    budget::check_value(out.len())?;
    match value {
        Value::Boolean(value) => encode::write_bool(out, *value).or_else(fail),
        Value::Integer(whole) => encode::write_sint(out, *whole as _).map(drop).or_else(fail),
        &Value::Number(number) if f64::from(number as f32) == number => {
            encode::write_f32(out, number as f32).or_else(fail)
        }
        Value::Number(number) => encode::write_f64(out, *number).or_else(fail),
        Value::String(text) => {
            let text = text.as_bytes();
            encode::write_str_len(out, text.len() as u32).map(|_| out.extend_from_slice(&text)).or_else(fail)
        }
        Value::Table(table) if depth < PACKED_DEPTH => match cjson::shape(table)? {
            (count, highest) if highest == Some(count) => {
                encode::write_array_len(out, count as u32).or_else(fail)?;
                table.sequence_values().try_for_each(|value| pack(&value?, depth + 1, out))
            }
            (count, _) => {
                encode::write_map_len(out, count as u32).or_else(fail)?;
                table.for_each(|key, value| [key, value].iter().try_for_each(|it| pack(it, depth + 1, out)))
            }
        },
        _ => encode::write_nil(out).or_else(fail),
    }
}

fn missing<T, E>(_: E) -> Result<T> {
    fail("Missing bytes in input.")
}

fn unpack(lua: &Lua, rest: &mut &[u8], depth: usize) -> Result<Value> {
    budget::check_value(0)?;
    let text = |len: u32, rest: &mut &[u8]| {
        lua.create_string(rest.split_off(..len as usize).ok_or(()).or_else(missing)?)
    };
    Ok(match decode::read_marker(&mut &**rest).or_else(missing)? {
        _ if depth > MAX_DEPTH => return budget::abort(Abort::Limit),
        Marker::Null => decode::read_nil(rest).map(|()| Value::Nil).or_else(missing)?,
        Marker::True | Marker::False => Value::Boolean(decode::read_bool(rest).or_else(missing)?),
        Marker::F32 => Value::Number(decode::read_f32(rest).or_else(missing)?.into()),
        Marker::F64 => Value::Number(decode::read_f64(rest).or_else(missing)?),
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
            Value::String(text(decode::read_str_len(rest).or_else(missing)?, rest)?)
        }
        Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => {
            Value::String(text(decode::read_bin_len(rest).or_else(missing)?, rest)?)
        }
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let (list, len) = (lua.create_table()?, decode::read_array_len(rest).or_else(missing)?);
            (1..=len).try_for_each(|at| list.raw_set(at, unpack(lua, rest, depth + 1)?))?;
            Value::Table(list)
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let (map, len) = (lua.create_table()?, decode::read_map_len(rest).or_else(missing)?);
            (0..len).try_for_each(|_| {
                map.raw_set(key(unpack(lua, rest, depth + 1)?)?, unpack(lua, rest, depth + 1)?)
            })?;
            Value::Table(map)
        }
        _ => Value::Number(decode::read_int(rest).or_else(|_| fail("Bad data format in input."))?),
    })
}
