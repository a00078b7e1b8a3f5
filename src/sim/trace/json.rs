//! A minimal JSON writer for trace files. It supports objects, arrays, integers, booleans, strings and null.

use core::fmt::{self, Write};

/// A JSON object or array that is being appended to a string. Dropping it writes the closing bracket.
pub(super) struct Json<'a> {
    out: &'a mut String,
    close: char,
    empty: bool,
}

impl<'a> Json<'a> {
    /// Starts a JSON object in `out`. The object is closed when the returned value is dropped.
    pub(super) fn object(out: &'a mut String) -> Self {
        out.push('{');
        Self { out, close: '}', empty: true }
    }

    /// Starts a JSON array in `out`.
    fn list(out: &'a mut String) -> Self {
        out.push('[');
        Self { out, close: ']', empty: true }
    }

    /// Writes the field `name` with an integer value.
    pub(super) fn number(&mut self, name: &str, value: impl Into<i128>) -> &mut Self {
        self.name(name);
        self.digits(value.into());
        self
    }

    /// Writes the field `name` with a boolean value.
    pub(super) fn flag(&mut self, name: &str, value: bool) -> &mut Self {
        self.name(name);
        self.out.push_str(if value { "true" } else { "false" });
        self
    }

    /// Writes the field `name` with an escaped string value.
    pub(super) fn text(&mut self, name: &str, value: impl fmt::Display) -> &mut Self {
        self.name(name);
        self.string(value);
        self
    }

    /// Writes the field `name` with an integer value, or with `null` if `value` is `None`.
    pub(super) fn maybe(&mut self, name: &str, value: Option<u64>) -> &mut Self {
        match value {
            Some(value) => self.number(name, value),
            None => {
                self.name(name);
                self.out.push_str("null");
                self
            }
        }
    }

    /// Writes the field `name` with a nested object, whose fields `write` adds.
    pub(super) fn inner(&mut self, name: &str, write: impl FnOnce(&mut Json<'_>)) -> &mut Self {
        self.name(name);
        write(&mut Json::object(self.out));
        self
    }

    /// Writes the field `name` with an array of integers.
    pub(super) fn numbers(&mut self, name: &str, values: impl IntoIterator<Item = u64>) -> &mut Self {
        self.each(name, values, |list, value| list.digits(value.into()))
    }

    /// Writes the field `name` with an array of strings.
    pub(super) fn texts<T: fmt::Display>(
        &mut self,
        name: &str,
        values: impl IntoIterator<Item = T>,
    ) -> &mut Self {
        self.each(name, values, |list, value| list.string(value))
    }

    /// Writes the field `name` with an array of objects. `write` adds the fields of the object for each value.
    pub(super) fn objects<T>(
        &mut self,
        name: &str,
        values: impl IntoIterator<Item = T>,
        write: impl Fn(&mut Json<'_>, T),
    ) -> &mut Self {
        self.each(name, values, |list, value| write(&mut Json::object(list.out), value))
    }

    fn each<T>(
        &mut self,
        name: &str,
        values: impl IntoIterator<Item = T>,
        write: impl Fn(&mut Json<'_>, T),
    ) -> &mut Self {
        self.name(name);
        let mut list = Json::list(self.out);
        for value in values {
            list.comma();
            write(&mut list, value);
        }
        drop(list);
        self
    }

    fn comma(&mut self) {
        if !self.empty {
            self.out.push(',');
        }
        self.empty = false;
    }

    fn name(&mut self, name: &str) {
        self.comma();
        self.string(name);
        self.out.push(':');
    }

    fn digits(&mut self, value: i128) {
        // Writing to a `String` cannot fail.
        let _ = write!(self.out, "{value}");
    }

    fn string(&mut self, value: impl fmt::Display) {
        self.out.push('"');
        let _ = write!(Escaping(self.out), "{value}");
        self.out.push('"');
    }
}

impl Drop for Json<'_> {
    fn drop(&mut self) {
        self.out.push(self.close);
    }
}

/// A writer that escapes the characters that JSON strings may not contain (RFC 8259 §7). It also escapes `<`,
/// so that the JSON can be embedded in an HTML `<script>` element.
struct Escaping<'a>(&'a mut String);

impl Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for char in text.chars() {
            match char {
                '"' | '\\' => self.0.extend(['\\', char]),
                '\n' => self.0.push_str("\\n"),
                // Besides control characters, escape U+2028 and U+2029, which some parsers treat as line
                // breaks, and `<`, which could start an HTML tag.
                '\0'..='\x1f' | '\x7f' | '<' | '\u{2028}' | '\u{2029}' => {
                    write!(self.0, "\\u{:04x}", u32::from(char))?;
                }
                _ => self.0.push(char),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_strings_escape_quotes_control_characters_and_html_tags() {
        let mut out = String::new();
        Json::object(&mut out).text("a\"b", "\\ \" \n \r \t \0 \u{7f} </script> \u{2028} ünï 🦀");
        let expected = r#"{"a\"b":"\\ \" \n \u000d \u0009 \u0000 \u007f \u003c/script> \u2028 ünï 🦀"}"#;
        assert_eq!(out, expected);
    }

    #[test]
    fn json_writer_nests_objects_and_arrays() {
        let mut out = String::new();
        Json::object(&mut out)
            .number("n", u64::MAX)
            .number("z", -5i64)
            .flag("yes", true)
            .maybe("none", None)
            .numbers("ns", [1, 2])
            .numbers("empty", [])
            .inner("o", |o| {
                o.texts("ts", ["x", "y"]);
            })
            .objects("os", [1u64, 2], |o, v| {
                o.number("v", v);
            });
        let expected = concat!(
            r#"{"n":18446744073709551615,"z":-5,"yes":true,"none":null,"ns":[1,2],"empty":[],"#,
            r#""o":{"ts":["x","y"]},"os":[{"v":1},{"v":2}]}"#
        );
        assert_eq!(out, expected);
    }
}
