//! The parser for `cjson.decode`. It is hand-written because it must accept more than JSON libraries do:
//! arbitrary bytes in strings, and numbers in C syntax.

use mlua::{Lua, Result, Value};
use quorate::script::Abort;

use super::settings::{ON, Setting};
use crate::lua::values::MAX_DEPTH;
use crate::lua::{budget, fail};

pub(super) fn whole(lua: &Lua, text: &[u8]) -> Result<Value> {
    let mut it = Decoder { lua, len: text.len(), rest: text, values: 0 };
    let value = it.value(0)?;
    it.rest = it.rest.trim_ascii_start();
    if it.rest.is_empty() { Ok(value) } else { it.unexpected("the end") }
}

struct Decoder<'a> {
    lua: &'a Lua,
    len: usize,
    rest: &'a [u8],
    values: usize,
}

impl Decoder<'_> {
    fn unexpected<T>(&self, expected: &str) -> Result<T> {
        let found = if self.rest.is_empty() { "T_END" } else { "invalid token" };
        fail(format!("Expected {expected} but found {found} at character {}", self.len - self.rest.len() + 1))
    }

    /// Skips whitespace, then consumes `token` if it comes next. Returns whether it did.
    fn take(&mut self, token: &[u8]) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.strip_prefix(token).inspect(|rest| self.rest = rest).is_some()
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        self.values += 1;
        if self.values.is_multiple_of(64) {
            budget::check()?;
        }
        match () {
            () if self.take(b"\"") => self.string(),
            () if self.take(b"{") => self.table(true, depth),
            () if self.take(b"[") => self.table(false, depth),
            () if self.take(b"true") => Ok(Value::Boolean(true)),
            () if self.take(b"false") => Ok(Value::Boolean(false)),
            () if self.take(b"null") => Ok(Value::NULL),
            () => self.number().map_or_else(|| self.unexpected("value"), |it| Ok(Value::Number(it))),
        }
    }

    fn table(&mut self, is_object: bool, depth: usize) -> Result<Value> {
        if depth >= MAX_DEPTH {
            return budget::abort(Abort::Limit);
        }
        if depth >= Setting::DecodeDepth.get() {
            return fail("Found too many nested data structures");
        }
        let (end, expected) =
            if is_object { (b"}", "comma or object end") } else { (b"]", "comma or array end") };
        let (table, mut len) = (self.lua.create_table()?, 0);
        while !self.take(end) {
            if len > 0 && !self.take(b",") {
                return self.unexpected(expected);
            }
            len += 1;
            let key = if is_object { self.key()? } else { Value::Integer(len) };
            table.raw_set(key, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn key(&mut self) -> Result<Value> {
        let key = if self.take(b"\"") { self.string() } else { self.unexpected("object key string") }?;
        if self.take(b":") { Ok(key) } else { self.unexpected("colon") }
    }

    fn string(&mut self) -> Result<Value> {
        let mut text = Vec::new();
        while let Some(at) = memchr::memchr2(b'"', b'\\', self.rest) {
            text.extend(&self.rest[..at]);
            if self.rest.split_off(..=at).is_some_and(|it| it.ends_with(b"\"")) {
                return self.lua.create_string(text).map(Value::String);
            }
            let Some(letter) = self.escape() else { return self.unexpected("an escape code") };
            text.extend(letter.encode_utf8(&mut [0; 4]).bytes());
        }
        self.unexpected("the end of a string")
    }

    /// Parses the escape sequence after a backslash, and returns the character that it stands for.
    fn escape(&mut self) -> Option<char> {
        let code = *self.rest.split_off_first()?;
        if code != b'u' {
            return br#""\/bfnrt"#.iter().position(|it| *it == code).map(|at| b"\"\\/\x08\x0c\n\r\t"[at].into());
        }
        let first = self.unit()?;
        char::from_u32(first.into()).or_else(|| {
            self.rest = self.rest.strip_prefix(b"\\u")?;
            char::decode_utf16([first, self.unit()?]).next()?.ok()
        })
    }

    fn unit(&mut self) -> Option<u16> {
        self.rest
            .split_off(..4)?
            .iter()
            .try_fold(0, |sum, it| Some(sum << 4 | char::from(*it).to_digit(16)? as u16))
    }

    fn number(&mut self) -> Option<f64> {
        let len = self.rest.iter().take_while(|it| it.is_ascii_alphanumeric() || b"+-.".contains(it)).count();
        let text = str::from_utf8(&self.rest[..len]).ok().filter(|it| !it.starts_with('.'))?;
        let (sign, digits) = text.strip_prefix('-').map_or((1.0, text), |digits| (-1.0, digits));
        let is_json =
            matches!(digits.as_bytes(), [b'0'] | [b'0', b'.' | b'e' | b'E', ..] | [b'1'..=b'9', ..]);
        let number = match digits.split_at_checked(2) {
            _ if !is_json && Setting::DecodesInvalid.get() != ON => return None,
            Some(("0x" | "0X", digits)) => sign * u128::from_str_radix(digits, 16).ok()? as f64,
            _ => text.parse().ok()?,
        };
        self.rest = &self.rest[len..];
        Some(number)
    }
}
