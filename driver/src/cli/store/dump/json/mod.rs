//! Reads and writes the JSON dump format of `quorate export` and `quorate import`.
//!
//! Each line is one object: `{"key":"a","value":"b","expires_at_ms":1797633801000}`. Bytes that are not UTF-8
//! go into `key_base64` and `value_base64`. `db` gives the database if it is not 0.
//!
//! A collection has one of the following fields instead of `value`. Inside a collection, `{"base64":"/w=="}`
//! may stand for any string.
//!
//! ```text
//! "list":["a","b"]    "set":["a","b"]    "zset":[["a",1.5],["b","inf"]]
//! "hash":[["field","value"],["expiring","value",1797633801000]]
//! ```
//!
//! `streams.rs` defines the form of the `stream` field. A function library is `{"library":"#!lua name=…"}`,
//! without a key.

mod streams;

use std::io;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use json_event_parser::{JsonEvent, JsonSyntaxError, SliceJsonParser};

use super::{Collection, Element, Entry, Kind, Value, Visit};
use crate::os::json::quoted;

const FORM: &str =
    r#"it is no RDB or AOF, and JSON needs one object per line, such as {"key":"a","value":"b"}"#;

const FIELDS: &str =
    "key, value, key_base64, value_base64, expires_at_ms, db, list, set, zset, hash, stream and library";

/// The earliest accepted `expires_at_ms`, in 1973. A smaller value is probably in seconds by mistake, and its
/// key would be dropped as expired.
const EARLIEST: u64 = 100_000_000_000;

/// Returns the JSON field name for a collection type, and an example value for error messages.
const fn form_of(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::List => ("list", r#"["a","b"]"#),
        Kind::Set => ("set", r#"["a","b"]"#),
        Kind::SortedSet => ("zset", r#"[["a",1.5],["b","inf"]]"#),
        Kind::Hash => ("hash", r#"[["field","value"],["expiring","value",1797633801000]]"#),
    }
}

/// Writes one key as a JSON line. A collection is passed to `out` element by element, so the whole line is
/// never held in memory.
pub(crate) fn write(Entry { db, key, expires_at, value }: Entry<'_>, out: &mut dyn FnMut(&[u8])) {
    let field = |name, bytes| match str::from_utf8(bytes) {
        Ok(text) => format!(r#""{name}":{}"#, quoted(text)),
        Err(_) => format!(r#""{name}_base64":"{}""#, BASE64_STANDARD.encode(bytes)),
    };
    let db = if db == 0 { String::new() } else { format!(r#""db":{db},"#) };
    let mut put = |text: String| out(text.as_bytes());
    match value {
        Value::String(value) => put(format!("{{{db}{},{}", field("key", key), field("value", value))),
        Value::Collection(all) => {
            put(format!(r#"{{{db}{},"{}":["#, field("key", key), form_of(all.kind).0));
            for (n, element) in all.iter().enumerate() {
                put(format!("{}{}", if n == 0 { "" } else { "," }, shown(all.kind, element)));
            }
            put("]".into());
        }
        Value::Stream(all) => {
            put(format!(r#"{{{db}{},"stream":"#, field("key", key)));
            streams::write(all, &mut put);
        }
        Value::Library(text) => put(format!("{{{}", field("library", text))),
        // A backup never contains values of unsupported types.
        Value::Other(_) => return,
    }
    put(expires_at.map_or_else(String::new, |at| format!(r#","expires_at_ms":{at}"#)) + "}\n");
}

fn text(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => quoted(text),
        Err(_) => format!(r#"{{"base64":"{}"}}"#, BASE64_STANDARD.encode(bytes)),
    }
}

fn shown(kind: Kind, Element { name, value, score, expires_at }: Element<'_>) -> String {
    match (kind, expires_at) {
        (Kind::List | Kind::Set, _) => text(name),
        (Kind::SortedSet, _) if score.is_finite() => format!("[{},{score:?}]", text(name)),
        (Kind::SortedSet, _) => format!(r#"[{},"{score}"]"#, text(name)),
        (Kind::Hash, None) => format!("[{},{}]", text(name), text(value)),
        (Kind::Hash, Some(at)) => format!("[{},{},{at}]", text(name), text(value)),
    }
}

pub(super) fn read(text: &str, visit: Visit<'_>) -> io::Result<()> {
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    lines.try_for_each(|(n, line): (u64, _)| {
        Line(SliceJsonParser::new(line.as_bytes()))
            .object(visit)
            .map_err(|why| io::Error::other(format!("line {n}: {why}")))
    })
}

fn malformed(error: JsonSyntaxError) -> String {
    format!("{}; {FORM}", error.message().replace(char::is_control, "?"))
}

struct Line<'a>(SliceJsonParser<'a>);

impl<'a> Line<'a> {
    fn next(&mut self) -> Result<JsonEvent<'a>, String> {
        self.0.next().ok_or(FORM)?.map_err(malformed)
    }

    fn object(&mut self, visit: Visit<'_>) -> Result<(), String> {
        if self.next()? != JsonEvent::StartObject {
            return Err(FORM.into());
        }
        let (mut db, mut key, mut string, mut collection, mut expires_at) = (None, None, None, None, None);
        let (mut stream, mut library) = (None, None);
        while let JsonEvent::ObjectKey(name) = self.next()? {
            let (name, event) = (name.to_ascii_lowercase(), self.next()?);
            let is_repeated = match &*name {
                "db" => db.replace(number(&event).ok_or("db must be a whole number, such as 1")?).is_some(),
                "key" | "key_base64" => key.replace(bytes(&name, event)?).is_some(),
                "value" | "value_base64" => string.replace(bytes(&name, event)?).is_some(),
                "library" | "library_base64" => library.replace(bytes(&name, event)?).is_some(),
                "expires_at_ms" => expires_at.replace(date(event)?).is_some(),
                "stream" => {
                    let wrong = || format!("stream is wrong; it must look like {}", streams::EXAMPLE);
                    stream.replace(self.stream(&event).ok_or_else(wrong)?).is_some()
                }
                _ => {
                    let kinds = [Kind::List, Kind::Set, Kind::SortedSet, Kind::Hash];
                    let kind = kinds.into_iter().find(|kind| form_of(*kind).0 == name);
                    let kind = kind.ok_or_else(|| format!("there is no field {name:?}, only {FIELDS}"))?;
                    collection.replace(self.collection(kind, &event)?).is_some()
                }
            };
            if is_repeated {
                return Err(format!("{name} is given twice"));
            }
        }
        // Whatever follows the object is an error.
        self.0.next().transpose().map_err(malformed)?;
        let key = match (key, library) {
            (None, Some(text)) => {
                return quorate::script::library_name(&text).map(|_| visit(Entry::library(&text)));
            }
            (Some(_), Some(_)) => return Err("a library has no key".into()),
            (key, None) => key.ok_or("key is missing")?,
        };
        let value = match (&string, &collection, &stream) {
            (Some(string), None, None) => Value::String(string),
            (None, Some(all), None) => Value::Collection(all),
            (None, None, Some(all)) => Value::Stream(all),
            (None, None, None) => return Err("value is missing".into()),
            _ => return Err("a key has either a value or a collection".into()),
        };
        visit(Entry { db: db.unwrap_or(0), key: &key, expires_at: expires_at.flatten(), value });
        Ok(())
    }

    fn collection(&mut self, kind: Kind, first: &JsonEvent<'_>) -> Result<Collection, String> {
        let (mut all, (name, example)) = (Collection::new(kind), form_of(kind));
        let wrong = |n| format!("element {n} of {name} is wrong; it must look like {example}");
        let no_array = || format!("{name} must be an array with at least one element, such as {example}");
        if *first != JsonEvent::StartArray {
            return Err(no_array());
        }
        loop {
            match self.next()? {
                JsonEvent::EndArray if all.is_empty() => return Err(no_array()),
                JsonEvent::EndArray => return Ok(all),
                event => self.element(event, &mut all).ok_or_else(|| wrong(all.len() + 1))?,
            }
        }
    }

    /// Parses the collection element that begins with the event `first`, and adds it to `all`. Returns `None`
    /// if the element is malformed.
    fn element(&mut self, first: JsonEvent<'_>, all: &mut Collection) -> Option<()> {
        if matches!(all.kind, Kind::List | Kind::Set) {
            return self.text(first).map(|name| all.push(Element::named(&name)));
        }
        let event = self.next().ok().filter(|_| first == JsonEvent::StartArray)?;
        let (name, event) = (self.text(event)?, self.next().ok()?);
        let (value, score) = match all.kind {
            Kind::Hash => (self.text(event)?, 0.0),
            _ => (Vec::new(), number::<f64>(&event).filter(|score| !score.is_nan())?),
        };
        let expires_at = match self.next().ok()? {
            JsonEvent::EndArray => None,
            event if all.kind == Kind::Hash => {
                date(event).ok().filter(|_| self.next() == Ok(JsonEvent::EndArray))?
            }
            _ => return None,
        };
        all.push(Element { name: &name, value: &value, score, expires_at });
        Some(())
    }

    fn text(&mut self, first: JsonEvent<'_>) -> Option<Vec<u8>> {
        match first {
            JsonEvent::String(text) => Some(text.into_owned().into()),
            JsonEvent::StartObject => match [self.next().ok()?, self.next().ok()?, self.next().ok()?] {
                [JsonEvent::ObjectKey(name), JsonEvent::String(text), JsonEvent::EndObject]
                    if name == "base64" =>
                {
                    BASE64_STANDARD.decode(&*text).ok()
                }
                _ => None,
            },
            _ => None,
        }
    }
}

/// Parses a JSON number, or a number in a JSON string.
fn number<T: FromStr>(event: &JsonEvent<'_>) -> Option<T> {
    let (JsonEvent::Number(text) | JsonEvent::String(text)) = event else { return None };
    text.strip_suffix(".0").unwrap_or(text).parse().ok()
}

fn bytes(name: &str, event: JsonEvent<'_>) -> Result<Vec<u8>, String> {
    match event {
        JsonEvent::String(text) if name.ends_with("_base64") => {
            BASE64_STANDARD.decode(&*text).map_err(|why| format!("{name}: {why}"))
        }
        JsonEvent::String(text) => Ok(text.into_owned().into()),
        _ => Err(format!("{name} must be a string, in double quotes")),
    }
}

fn date(event: JsonEvent<'_>) -> Result<Option<u64>, &'static str> {
    if event == JsonEvent::Null {
        return Ok(None);
    }
    let date = number(&event).filter(|date| (EARLIEST..=i64::MAX as u64).contains(date));
    date.map(Some)
        .ok_or("expires_at_ms must be Unix time in whole milliseconds, such as 1797633801000, or null")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn again(text: &str) -> Result<String, String> {
        let mut lines = Vec::new();
        read(text, &mut |entry| write(entry, &mut |bytes| lines.extend_from_slice(bytes)))
            .map_err(|error| error.to_string())?;
        Ok(String::from_utf8(lines).unwrap())
    }

    #[test]
    fn every_value_type_round_trips_through_json() {
        let text = r#"{"db":15,"key":"a","value":"b"}
{"key":"l","list":["a",{"base64":"/w=="},"a"],"expires_at_ms":1797633801000}
{"key_base64":"/w==","set":[""]}
{"key":"z","zset":[["a","-inf"],["b",-0.0],["c",5e-324],["d",0.1],["e",2.0],["f",1e300],["g","inf"]]}
{"db":1,"key":"h","hash":[["a",{"base64":"/w=="}],["b","c",1797633801000]]}
"#;
        let text = format!("{text}{{\"key\":\"x\",\"stream\":{}}}\n", streams::EXAMPLE);
        assert_eq!(again(&text).unwrap(), text);
    }

    #[test]
    fn json_reader_accepts_loose_input_and_explains_invalid_lines() {
        let loose = r#" { "Value_Base64": "/w==", "KEY": "\u00e9\n", "expires_at_ms": 1797633801000.0 }"#;
        assert_eq!(
            again(loose).unwrap().trim_end(),
            r#"{"key":"é\u000a","value_base64":"/w==","expires_at_ms":1797633801000}"#
        );
        for (text, why) in [
            (r#"{"key":"a"}"#, "value is missing"),
            (r#"{"key":"a","value":1}"#, "value must be a string"),
            (r#"{"key":"a","key_base64":""}"#, "given twice"),
            (r#"{"key":"a","value":"","ttl":5}"#, "no field \"ttl\""),
            (r#"{"key":"a","value":"","expires_at_ms":1797633801}"#, "whole milliseconds"),
            (r#"{"key":"a","value":""}{"key":"b","value":""}"#, "one object per line"),
            (r#"{"key":"a","value":"""#, "one object per line"),
            (r#"{"key":"a","value":"","db":-1}"#, "whole number"),
            (r#"{"key":"a","value":"","set":[""]}"#, "either"),
            (r#"{"key":"a","list":[]}"#, "at least one"),
            (r#"{"key":"a","hash":{"a":"b"}}"#, "must be an array"),
            (r#"{"key":"a","list":["a",1]}"#, "element 2 of list"),
            (r#"{"key":"a","zset":[["a","nan"]]}"#, "element 1 of zset"),
            (r#"{"key":"a","zset":[["a",1,1797633801000]]}"#, "element 1 of zset"),
            (r#"{"key":"a","hash":[["a","b",1797633801]]}"#, "element 1 of hash"),
            (r#"{"key":"a","hash":[["a"]]}"#, "element 1 of hash"),
            (r#"{"key":"a","stream":{"entries":[["1","f","v"]]}}"#, "stream is wrong"),
            ("[]", "one object per line"),
        ] {
            let said = again(&format!("\n{text}")).unwrap_err();
            assert!(said.starts_with("line 2: ") && said.contains(why), "{said}");
        }
    }
}
