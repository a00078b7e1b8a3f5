//! Converts RESP replies to Lua values and Lua values to RESP replies, following Redis's conversion rules.

use mlua::{Lua, Result, Table, Value};
use quorate::redis::resp::{parse_integer, write};
use quorate::script::{Abort, MAX_EFFECTS};

use super::redis::RESP3;
use super::{budget, fail};

/// The maximum nesting depth of values in replies, `cjson` and `cmsgpack`. The limit protects the stack,
/// because values are traversed recursively.
pub(super) const MAX_DEPTH: usize = 200;

/// Returns `value` as a float if it is a number. Lua 5.1 has only one number type, but mlua distinguishes
/// integers from floats.
pub(super) fn number(value: &Value) -> Option<f64> {
    match *value {
        Value::Integer(whole) => Some(whole as f64),
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// Appends `number` to `out`, formatted as Redis formats a number that a script passes to a command or returns
/// to a client.
pub(super) fn write_number(out: &mut Vec<u8>, number: f64) {
    if number.is_nan() { out.extend(b"nan") } else { quorate::kv::write_double(out, number) }
}

/// Formats `number` as C's `printf` does with `%.{precision}g`.
pub(super) fn digits(number: f64, precision: usize) -> String {
    if precision >= 14 && number.abs() < 1e14 && number == (number as i64) as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", precision - 1);
    let Some((mantissa, Ok(exponent))) =
        scientific.split_once('e').map(|(it, exponent)| (it, exponent.parse::<i32>()))
    else {
        return scientific.to_lowercase();
    };
    let trimmed = |text: &str| {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }.to_owned()
    };
    match usize::try_from(precision as i32 - 1 - exponent) {
        Ok(decimals) if exponent >= -4 => trimmed(&format!("{number:.decimals$}")),
        _ => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}

/// Checks that `value` can be a table key. Like Lua, rejects nil and NaN.
pub(super) fn key(value: Value) -> Result<Value> {
    match value {
        Value::Nil => fail("table index is nil"),
        Value::Number(it) if it.is_nan() => fail("table index is NaN"),
        _ => Ok(value),
    }
}

/// Parses one RESP reply from the start of `rest` into a Lua value, and advances `rest` past it.
pub(super) fn of_reply(lua: &Lua, rest: &mut &[u8]) -> Result<Value> {
    let head = rest.iter().position(|byte| *byte == b'\n').and_then(|end| rest.split_off(..=end));
    let Some([kind, line @ .., b'\r', b'\n']) = head else { return fail("a reply is cut short") };
    let len = || parse_integer(line).unwrap_or(0).max(0) as usize;
    let named = |name: &str, value: Value| lua.create_table_from([(name, value)]).map(Value::Table);
    // Treat the null array `*-1` like any other null.
    let kind = if *kind == b'*' && line == b"-1" { b'_' } else { *kind };
    match (kind, RESP3.get()) {
        (b':', _) => Ok(Value::Number(parse_integer(line).unwrap_or(0) as f64)),
        (b'$', _) => lua
            .create_string(
                rest.split_off(..len() + 2).and_then(|it| it.strip_suffix(b"\r\n")).unwrap_or_default(),
            )
            .map(Value::String),
        (b'=', is_resp3) => {
            let text = rest.split_off(..len() + 2).and_then(|it| it.get(4..len())).unwrap_or_default();
            let text = lua.create_string(text)?;
            if !is_resp3 {
                return Ok(Value::String(text));
            }
            let fields = [("format", lua.create_string("txt")?), ("string", text)];
            named("verbatim_string", Value::Table(lua.create_table_from(fields)?))
        }
        (b'+', _) => named("ok", Value::String(lua.create_string(line)?)),
        (b'-', _) => named("err", Value::String(lua.create_string(line)?)),
        (b'_', false) => Ok(Value::Boolean(false)),
        (b'_', true) => Ok(Value::Nil),
        (b',', false) => lua.create_string(line).map(Value::String),
        (b',', true) => {
            let number = std::str::from_utf8(line).ok().and_then(|text| text.parse().ok());
            named("double", Value::Number(number.unwrap_or(f64::NAN)))
        }
        (b'~', true) => {
            let set = lua.create_table()?;
            (0..len()).try_for_each(|_| set.raw_set(key(of_reply(lua, rest)?)?, true))?;
            named("set", Value::Table(set))
        }
        (b'%', true) => {
            let map = lua.create_table()?;
            (0..len()).try_for_each(|_| map.raw_set(key(of_reply(lua, rest)?)?, of_reply(lua, rest)?))?;
            named("map", Value::Table(map))
        }
        (b'*' | b'%' | b'~', _) => {
            let len = if kind == b'%' { 2 * len() } else { len() };
            let list = lua.create_table_with_capacity(len, 0)?;
            (1..=len).try_for_each(|at| list.raw_set(at, of_reply(lua, rest)?))?;
            Ok(Value::Table(list))
        }
        _ => fail("a reply has a type that scripts do not know"),
    }
}

/// Returns `text` up to its first NUL byte, where Redis truncates error and status replies.
fn one_line(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Returns `text` up to its first NUL byte, without trailing line breaks.
pub(super) fn error_line(text: &[u8]) -> &[u8] {
    let text = one_line(text);
    &text[..text.iter().rposition(|byte| !b"\r\n".contains(byte)).map_or(0, |last| last + 1)]
}

/// Appends a script's return value to `out` as a RESP3 reply.
pub(super) fn to_reply(value: &Value, out: &mut Vec<u8>) -> Result<()> {
    Writer { end: out.len().saturating_add(budget::memory().max(MAX_EFFECTS)), out, values: 0 }
        .value(value, 0)
}

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    end: usize,
    values: usize,
}

impl Writer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.values += 1;
        if self.out.len() > self.end {
            return budget::abort(Abort::Size);
        }
        if self.values.is_multiple_of(64) {
            budget::check()?;
        }
        match (value, number(value)) {
            // Match the conversion in C on x86, where NaN and out-of-range numbers become `i64::MIN`.
            (_, Some(number)) => {
                write::integer(self.out, if number < 2_f64.powi(63) { number as i64 } else { i64::MIN })
            }
            (Value::String(text), _) => write::bulk(self.out, &text.as_bytes()),
            (Value::Boolean(value), _) if RESP3.get() => write::boolean(self.out, *value),
            (Value::Boolean(true), _) => write::integer(self.out, 1),
            (Value::Table(_), _) if depth >= MAX_DEPTH => {
                write::error(self.out, "ERR reached lua stack limit")
            }
            (Value::Table(table), _) => self.table(table, depth + 1)?,
            _ => write::null(self.out),
        }
        Ok(())
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        let text = one_line(text).iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte });
        self.out.extend([kind].into_iter().chain(text).chain(*b"\r\n"));
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let field = |name: &str| table.raw_get::<Value>(name);
        if let Value::String(text) = field("err")? {
            self.line(b'-', error_line(&text.as_bytes()));
        } else if let Value::String(text) = field("ok")? {
            self.line(b'+', &text.as_bytes());
        } else if let Some(number) = number(&field("double")?) {
            self.out.push(b',');
            write_number(self.out, number);
            self.out.extend(b"\r\n");
        } else if let Value::String(text) = field("big_number")? {
            let text = text.as_bytes();
            match text.strip_prefix(b"-").unwrap_or(&text) {
                digits @ [_, ..] if digits.iter().all(u8::is_ascii_digit) => self.line(b'(', &text),
                _ => write::bulk(self.out, &text),
            }
        } else if let Value::Table(verbatim) = field("verbatim_string")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            write::verbatim(self.out, &text.as_bytes());
        } else if let Value::Table(map) = field("map")? {
            self.aggregate(write::map, map.pairs().map(|pair| pair.map(|(key, value)| [key, value])), depth)?;
        } else if let Value::Table(set) = field("set")? {
            self.aggregate(
                write::set,
                set.pairs::<Value, Value>().map(|pair| pair.map(|(key, _)| [key])),
                depth,
            )?;
        } else {
            self.aggregate(write::array, table.sequence_values().map(|value| value.map(|it| [it])), depth)?;
        }
        Ok(())
    }

    /// Appends an array, map or set. The number of items is known only after they have been written, so the
    /// header is appended last and then rotated to the front.
    fn aggregate<const N: usize>(
        &mut self,
        head: fn(&mut Vec<u8>, usize),
        items: impl Iterator<Item = Result<[Value; N]>>,
        depth: usize,
    ) -> Result<()> {
        let (start, mut count) = (self.out.len(), 0);
        for item in items {
            item?.iter().try_for_each(|value| self.value(value, depth))?;
            count += 1;
        }
        let end = self.out.len();
        head(self.out, count);
        let len = self.out.len() - end;
        self.out[start..].rotate_right(len);
        if end - start > 4096 { budget::check() } else { Ok(()) }
    }
}
