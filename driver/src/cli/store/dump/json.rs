//! One object per line: `{"key":"a","value":"b","expires_at_ms":1797633801000}`. Bytes that are not UTF-8
//! go into `key_base64` and `value_base64`.

use std::io;

use base64::prelude::{BASE64_STANDARD, Engine};
use json_event_parser::{JsonEvent, SliceJsonParser};
use quorate::kv::Item;

use crate::os::json::quoted;

const FORM: &str =
    r#"it is no RDB or AOF, and JSON needs one object per line, such as {"key":"a","value":"b"}"#;

/// Dates before 1973 are probably seconds. Their keys would vanish as expired.
const EARLIEST: u64 = 100_000_000_000;

pub(crate) fn line(item: Item<'_>) -> String {
    let field = |name, bytes| match str::from_utf8(bytes) {
        Ok(text) => format!(r#""{name}":{}"#, quoted(text)),
        Err(_) => format!(r#""{name}_base64":"{}""#, BASE64_STANDARD.encode(bytes)),
    };
    let date = item.expires_at.map_or_else(String::new, |at| format!(r#","expires_at_ms":{at}"#));
    format!("{{{},{}{date}}}\n", field("key", item.key), field("value", item.value))
}

pub(super) fn read(text: &str, visit: &mut dyn FnMut(Item<'_>)) -> io::Result<()> {
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
    lines.try_for_each(|(n, line): (u64, _)| {
        object(line, visit).map_err(|why| io::Error::other(format!("line {n}: {why}")))
    })
}

fn object(line: &str, visit: &mut dyn FnMut(Item<'_>)) -> Result<(), String> {
    let mut parser = SliceJsonParser::new(line.as_bytes());
    let mut next = || {
        parser
            .parse_next()
            .map_err(|error| format!("{}; {FORM}", error.message().replace(char::is_control, "?")))
    };
    if next()? != JsonEvent::StartObject {
        return Err(FORM.into());
    }
    let (mut key, mut value, mut expires_at) = (None, None, None);
    while let JsonEvent::ObjectKey(name) = next()? {
        let (name, event) = (name.to_ascii_lowercase(), next()?);
        let is_repeated = match &*name {
            "key" | "key_base64" => key.replace(bytes(&name, event)?).is_some(),
            "value" | "value_base64" => value.replace(bytes(&name, event)?).is_some(),
            "expires_at_ms" => expires_at.replace(date(event)?).is_some(),
            _ => {
                return Err(format!(
                    "there is no field {name:?}, only key, value, key_base64, value_base64 and expires_at_ms"
                ));
            }
        };
        if is_repeated {
            return Err(format!("{name} is given twice"));
        }
    }
    next()?;
    visit(Item {
        key: &key.ok_or("key is missing")?,
        value: &value.ok_or("value is missing")?,
        expires_at: expires_at.flatten(),
    });
    Ok(())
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
    let date = match event {
        JsonEvent::Null => return Ok(None),
        JsonEvent::Number(text) | JsonEvent::String(text) => {
            text.strip_suffix(".0").unwrap_or(&text).parse().ok()
        }
        _ => None,
    };
    let date = date.filter(|date| (EARLIEST..=i64::MAX as u64).contains(date));
    date.map(Some)
        .ok_or("expires_at_ms must be Unix time in whole milliseconds, such as 1797633801000, or null")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn again(text: &str) -> Result<String, String> {
        let mut lines = String::new();
        read(text, &mut |item| lines += &line(item)).map(|()| lines).map_err(|error| error.to_string())
    }

    #[test]
    fn a_line_gives_its_key_or_says_what_is_wrong() {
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
            ("[]", "one object per line"),
        ] {
            let said = again(&format!("\n{text}")).unwrap_err();
            assert!(said.starts_with("line 2: ") && said.contains(why), "{said}");
        }
    }
}
