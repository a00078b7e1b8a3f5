//! The output of the subcommands, for people and for scripts.

use std::time::Duration;

use ciborium::Value;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;

use crate::arguments::Arguments;
use crate::json::quoted;
use crate::shell::{printable, say};

/// Prints `value` as one line of JSON if the command line has `--json`, and `text` otherwise.
pub(super) fn tell(arguments: &Arguments, value: &impl Serialize, text: &str) {
    say(if arguments.flag("json").is_some() { json(value) } else { text.trim_end().into() });
}

/// Returns any serde value as JSON. Bytes become hexadecimal digits, and a key that is no string becomes its own JSON.
pub(super) fn json(value: &impl Serialize) -> String {
    Value::serialized(value).map_or_else(|_| "null".into(), |it| json_of(&it))
}

fn json_of(value: &Value) -> String {
    let member = |(key, value): &(Value, Value)| match json_of(key) {
        key if key.starts_with('"') => format!("{key}:{}", json_of(value)),
        key => format!("{}:{}", quoted(&key), json_of(value)),
    };
    match value {
        Value::Integer(number) => i128::from(*number).to_string(),
        Value::Float(number) if number.is_finite() => format!("{number:?}"),
        // JSON has no infinity, but parsers read this as one.
        Value::Float(number) if number.is_infinite() => format!("{}e999", number.signum()),
        Value::Bool(truth) => truth.to_string(),
        Value::Text(text) => quoted(text),
        Value::Bytes(bytes) => quoted(&bytes.iter().map(|it| format!("{it:02x}")).collect::<String>()),
        Value::Tag(_, inner) => long_integer(value).unwrap_or_else(|| json_of(inner)),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(json_of)).join(",")),
        Value::Map(members) => format!("{{{}}}", Vec::from_iter(members.iter().map(member)).join(",")),
        _ => "null".into(),
    }
}

/// Returns the digits of an integer beyond 64 bits, which CBOR writes as bytes with a tag.
fn long_integer(value: &Value) -> Option<String> {
    let Value::Tag(tag @ (2 | 3), inner) = value else { return None };
    let bytes = inner.as_bytes().filter(|it| it.len() <= 16)?;
    let number = bytes.iter().fold(0, |sum, byte| sum << 8 | u128::from(*byte));
    Some(if *tag == 2 { number.to_string() } else { format!("-{}", number.checked_add(1)?) })
}

/// The most characters to which a table pads a cell.
const WIDEST: usize = 100;

/// Returns `rows` with their columns aligned.
pub(super) fn table(rows: &[Vec<String>]) -> String {
    // The last cell of a row may be a sentence, and does not widen its column.
    let width = |at: usize| rows.iter().filter(|it| at + 1 < it.len()).map(|it| it[at].chars().count()).max();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widths = Vec::from_iter((0..columns).map(|at| width(at).unwrap_or(0).min(WIDEST)));
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}  "));
        printable(cells.collect::<String>().trim_end()) + "\n"
    };
    rows.iter().map(line).collect()
}

/// Returns a Unix time in milliseconds as a date and a time in UTC.
pub(super) fn time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|it| jiff::Timestamp::from_millisecond(it).ok());
    time.map_or_else(|| unix_ms.to_string(), |it| format!("{it:.3}"))
}

/// Shows `work` with its time on a terminal's standard error, until the result is dropped. `figures` is a template of indicatif.
pub(super) fn progress(work: &'static str, figures: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(&format!("{{spinner}} {{msg}}, {{elapsed}} {figures}"));
    let bar = ProgressBar::no_length().with_style(style.expect("the template is a constant"));
    bar.enable_steady_tick(Duration::from_millis(200));
    bar.with_message(work).with_finish(ProgressFinish::AndClear)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn any_value_becomes_one_line_of_json() {
        let value =
            (BTreeMap::from([((1, 2), "a\n\"")]), f64::NAN, 0.5, Some(u64::MAX), Value::Bytes(vec![1, 255]));
        assert_eq!(json(&value), r#"[{"[1,2]":"a\u000a\""},null,0.5,18446744073709551615,"01ff"]"#);
        let long = (i128::MAX, i128::MIN, u128::MAX);
        assert_eq!(json(&long), format!("[{},{},{}]", long.0, long.1, long.2));
    }

    #[test]
    fn long_last_cell_widens_no_column() {
        let rows = [&["a", "b", "c"][..], &["long", "it does not\nanswer"]];
        let rows = rows.map(|row| Vec::from_iter(row.iter().map(ToString::to_string)));
        assert_eq!(table(&rows), "a     b  c\nlong  it does not?answer\n");
    }
}
