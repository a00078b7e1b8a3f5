//! Replacements for the functions of Lua's `string` library whose C versions could run for too long without
//! being interrupted.

use std::cell::Cell;
use std::ops::Range;

use mlua::{Lua, LuaString, MultiValue, Result, Table, Value};

use super::pattern::Pattern;
use super::{budget, fail};

/// The maximum nesting depth of `gsub` callbacks. mlua can hold only 8,000 values at once, and each `gsub` that
/// calls back into Lua holds up to 36 of them. See `MAX_VALUES` in `sandbox.lua`.
const MAX_NESTING: u8 = 8;

thread_local! {
    static NESTING: Cell<u8> = const { Cell::new(0) };
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let mapping = |map: fn(&[u8]) -> Vec<u8>| {
        lua.create_function(move |lua, text: LuaString| {
            budget::check().and_then(|()| lua.create_string(map(&text.as_bytes())))
        })
    };
    lua.create_table_from([
        ("find", lua.create_function(find)?),
        ("gsub", lua.create_function(gsub)?),
        ("lower", mapping(<[u8]>::to_ascii_lowercase)?),
        ("match", lua.create_function(first_match)?),
        ("match_from", lua.create_function(match_from)?),
        ("rep", lua.create_function(rep)?),
        ("reverse", mapping(|text| text.iter().rev().copied().collect())?),
        ("upper", mapping(<[u8]>::to_ascii_uppercase)?),
    ])
}

fn rep(lua: &Lua, (text, count): (LuaString, f64)) -> Result<LuaString> {
    let text = text.as_bytes();
    budget::check_with(text.len().saturating_mul(count as usize))?;
    budget::note_string(lua, text.len() * count as usize)?;
    lua.create_string(text.repeat(count as usize))
}

fn position(at: usize) -> Value {
    Value::Number(at as f64)
}

/// Converts the Lua position `init` into a byte offset in `text`. Positions count from 1, and negative
/// positions count from the end.
fn offset(text: &[u8], init: Option<f64>) -> usize {
    let init = init.unwrap_or(1.0).trunc();
    (if init < 0.0 { text.len() as f64 + init } else { init - 1.0 } as usize).min(text.len())
}

/// Returns the captures of the last match as Lua values, or the range `whole` if the pattern has no captures.
fn captures(
    lua: &Lua,
    pattern: &Pattern<'_>,
    text: &[u8],
    whole: Option<Range<usize>>,
) -> Result<MultiValue> {
    let part = |range: Range<usize>| lua.create_string(&text[range]).map(Value::String);
    let each = pattern
        .captures
        .iter()
        .map(|it| if it.is_position { Ok(position(it.range.start + 1)) } else { part(it.range.clone()) });
    each.chain(whole.filter(|_| pattern.captures.is_empty()).map(part)).collect()
}

fn find(
    lua: &Lua,
    (text, sought, init, is_plain): (LuaString, LuaString, Option<f64>, bool),
) -> Result<MultiValue> {
    let (text, sought) = (text.as_bytes(), sought.as_bytes());
    let (from, mut pattern) = (offset(&text, init), Pattern::default());
    let found = if is_plain || !sought.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        budget::check()?;
        memchr::memmem::find(&text[from..], &sought).map(|at| from + at..from + at + sought.len())
    } else {
        pattern = Pattern::parse(&sought, true)?;
        pattern.find(&text, from)?
    };
    let Some(found) = found else { return Ok(vec![Value::Nil].into()) };
    Ok([found.start + 1, found.end]
        .map(position)
        .into_iter()
        .chain(captures(lua, &pattern, &text, None)?)
        .collect())
}

fn first_match(lua: &Lua, (text, sought, init): (LuaString, LuaString, Option<f64>)) -> Result<MultiValue> {
    let (text, sought) = (text.as_bytes(), sought.as_bytes());
    let mut pattern = Pattern::parse(&sought, true)?;
    match pattern.find(&text, offset(&text, init))? {
        None => Ok(vec![Value::Nil].into()),
        whole => captures(lua, &pattern, &text, whole),
    }
}

/// Performs one iteration of `gmatch`. Returns the offset at which the next search begins, and the captures.
fn match_from(
    lua: &Lua,
    (text, sought, from): (LuaString, LuaString, usize),
) -> Result<(Option<usize>, MultiValue)> {
    let (text, sought) = (text.as_bytes(), sought.as_bytes());
    let mut pattern = Pattern::parse(&sought, false)?;
    let Some(found) = pattern.find(&text, from)? else { return Ok((None, MultiValue::new())) };
    Ok((Some(found.end.max(found.start + 1)), captures(lua, &pattern, &text, Some(found))?))
}

fn gsub(
    lua: &Lua,
    (text, sought, with, most): (LuaString, LuaString, Value, Option<f64>),
) -> Result<(LuaString, usize)> {
    let (text, sought, template) = (text.as_bytes(), sought.as_bytes(), lua.coerce_string(with.clone())?);
    let mut pattern = Pattern::parse(&sought, true)?;
    let most =
        most.map_or(usize::MAX, |most| most as usize).min(if pattern.is_anchored { 1 } else { usize::MAX });
    let (mut out, mut copied, mut from, mut count) = (Vec::new(), 0, 0, 0);
    while count < most
        && let Some(found) = pattern.find(&text, from)?
    {
        out.extend_from_slice(&text[copied..found.start]);
        (copied, from, count) = (found.end, found.end.max(found.start + 1), count + 1);
        match &template {
            Some(template) => expand(&template.as_bytes(), &pattern, &text, found, &mut out)?,
            None => match replacement(lua, &with, captures(lua, &pattern, &text, Some(found.clone()))?)? {
                Some(new) => out.extend_from_slice(&new.as_bytes()),
                None => out.extend_from_slice(&text[found]),
            },
        }
        budget::check_with(out.len())?;
    }
    out.extend_from_slice(&text[copied..]);
    Ok((lua.create_string(out)?, count))
}

/// Computes the replacement for a `gsub` match by calling the function `with`, or by indexing the table `with`.
/// Returns `None` if the matched text stays unchanged.
fn replacement(lua: &Lua, with: &Value, mut captures: MultiValue) -> Result<Option<LuaString>> {
    let depth = NESTING.replace(NESTING.get() + 1);
    let value: Result<Value> = match with {
        _ if depth >= MAX_NESTING => fail("stack overflow in gsub"),
        Value::Function(function) => function.call(captures),
        Value::Table(table) => table.get(captures.pop_front()),
        _ => fail("bad argument #3 to 'gsub' (string/function/table expected)"),
    };
    NESTING.set(depth);
    match value? {
        Value::Nil | Value::Boolean(false) => Ok(None),
        value @ (Value::String(_) | Value::Integer(_) | Value::Number(_)) => lua.coerce_string(value),
        other => fail(format!("invalid replacement value (a {})", other.type_name())),
    }
}

/// Appends `template` to `out`, with `%0` to `%9` replaced by the captures.
fn expand(
    mut template: &[u8],
    pattern: &Pattern<'_>,
    text: &[u8],
    whole: Range<usize>,
    out: &mut Vec<u8>,
) -> Result<()> {
    while let Some(at) = memchr::memchr(b'%', template) {
        out.extend_from_slice(&template[..at]);
        let message = template.get(at + 1).copied().unwrap_or(0);
        match (message, pattern.captures.get(usize::from(message.wrapping_sub(b'1')))) {
            (b'1'..=b'9', Some(it)) if it.is_position => out.extend((it.range.start + 1).to_string().bytes()),
            (b'1'..=b'9', Some(it)) => out.extend_from_slice(&text[it.range.clone()]),
            (b'0' | b'1', _) => out.extend_from_slice(&text[whole.clone()]),
            (b'2'..=b'9', None) => return fail("invalid capture index"),
            _ => out.push(message),
        }
        template = template.get(at + 2..).unwrap_or_default();
        budget::check_with(out.len())?;
    }
    out.extend_from_slice(template);
    Ok(())
}
