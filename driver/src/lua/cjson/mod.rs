//! The Lua library `cjson`: `encode`, `decode` and `null`. The output of `encode` is byte-for-byte identical to
//! that of Redis, because scripts store and compare it.
//!
//! This file has the encoder. `decode.rs` has the decoder, and `settings.rs` has the configuration functions
//! such as `encode_max_depth`.

mod decode;
pub(super) mod settings;

use mlua::{Lua, LuaString, Result, Table, Value};

use self::settings::{OFF, ON, Setting};
use super::values::{MAX_DEPTH, digits, number};
use super::{budget, fail};

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let to_text = |lua: &Lua, value: Value| {
        let mut out = Vec::with_capacity(256);
        encode(&value, 0, &mut out).and_then(|()| lua.create_string(out))
    };
    let of_text = |lua: &Lua, text: LuaString| {
        let text = text.as_bytes();
        budget::building(lua, text.len(), || decode::whole(lua, &text))
    };
    let library = lua.create_table_from([
        ("encode", lua.create_function(to_text)?),
        ("decode", lua.create_function(of_text)?),
    ])?;
    library.set("null", Value::NULL)?;
    settings::add_to(lua, &library)?;
    Ok(library)
}

/// Returns the number of keys in `table`, and its highest key if all keys are positive integers.
pub(super) fn shape(table: &Table) -> Result<(usize, Option<usize>)> {
    let (mut count, mut highest) = (0, Some(0));
    table.for_each(|key: Value, _: Value| {
        (count, highest) =
            (count + 1, highest.zip(key.as_usize().filter(|at| *at > 0)).map(|(old, new)| new.max(old)));
        budget::check_value(0)
    })?;
    Ok((count, highest))
}

fn encode(value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    budget::check_value(out.len())?;
    match (value, number(value)) {
        (_, Some(number)) => match if number.is_finite() { ON } else { Setting::EncodesInvalid.get() } {
            OFF => return fail("Cannot serialise number: must not be NaN or Inf"),
            ON => out.extend(digits(number, Setting::Precision.get()).bytes()),
            _ => out.extend(b"null"),
        },
        (Value::Nil | Value::LightUserData(_), _) => out.extend(b"null"),
        (Value::Boolean(value), _) => out.extend(value.to_string().bytes()),
        (Value::String(text), _) => quote(&text.as_bytes(), out)?,
        (Value::Table(_), _) if depth >= MAX_DEPTH.min(Setting::EncodeDepth.get()) => {
            return fail("Cannot serialise, excessive nesting");
        }
        (Value::Table(table), _) => encode_table(table, depth + 1, out)?,
        (other, _) => return fail(format!("Cannot serialise {}: type not supported", other.type_name())),
    }
    Ok(())
}

fn encode_table(table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    let ((count, highest), ratio) = (shape(table)?, Setting::SparseRatio.get());
    let is_sparse = ratio > 0 && highest > Some(count.saturating_mul(ratio).max(Setting::SparseSafe.get()));
    if is_sparse && Setting::ConvertsSparse.get() == OFF {
        return fail("Cannot serialise table: excessively sparse array");
    }
    match highest.filter(|_| !is_sparse) {
        Some(0) => out.extend(b"{}"),
        Some(len) => {
            for at in 1..=len {
                out.push(if at == 1 { b'[' } else { b',' });
                encode(&table.raw_get(at)?, depth, out)?;
            }
            out.push(b']');
        }
        None => {
            for (at, pair) in table.pairs::<Value, Value>().enumerate() {
                let (key, value) = pair?;
                out.push(if at == 0 { b'{' } else { b',' });
                match (&key, number(&key)) {
                    (Value::String(text), _) => quote(&text.as_bytes(), out)?,
                    (_, Some(number)) => quote(digits(number, Setting::Precision.get()).as_bytes(), out)?,
                    _ => {
                        return fail(format!(
                            "Cannot serialise {}: table key must be a number or string",
                            key.type_name()
                        ));
                    }
                }
                out.push(b':');
                encode(&value, depth, out)?;
            }
            out.push(b'}');
        }
    }
    Ok(())
}

fn quote(text: &[u8], out: &mut Vec<u8>) -> Result<()> {
    out.push(b'"');
    for chunk in text.chunks(4096) {
        budget::check_value(out.len())?;
        for &byte in chunk {
            match byte {
                b'"' | b'\\' | b'/' => out.extend([b'\\', byte]),
                8..=10 | 12 | 13 => out.extend([b'\\', b"btn-fr"[usize::from(byte - 8)]]),
                0..32 | 127 => out.extend(format!("\\u{byte:04x}").bytes()),
                _ => out.push(byte),
            }
        }
    }
    out.push(b'"');
    Ok(())
}
