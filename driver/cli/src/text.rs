//! Reads text files however an editor has saved them: as UTF-8 or UTF-16, with or without a byte order mark,
//! and with any line endings.

use std::fs;
use std::path::Path;

/// Reads a text file, and normalizes its line endings to `\n`. An error message begins with the file's path.
pub fn read(path: &Path) -> Result<String, String> {
    let bytes = fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    decode(&bytes).map_err(|why| format!("{}, {why}", path.display()))
}

/// Decodes UTF-8 or UTF-16 text, and normalizes its line endings to `\n`. An error message gives the number of
/// the invalid line.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, is_whole) = match bytes {
        [0xff, 0xfe, ..] | [1..=255, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=255, ..] => utf16(bytes, u16::from_be_bytes),
        _ => bytes
            .utf8_chunks()
            .next()
            .map_or((String::new(), true), |it| (it.valid().into(), it.invalid().is_empty())),
    };
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    match is_whole {
        true => Ok(text),
        false => Err(format!(
            "line {}: is neither UTF-8 nor UTF-16; save the file as UTF-8",
            text.split('\n').count()
        )),
    }
}

/// Decodes UTF-16. Returns the longest valid prefix, and whether the whole input was valid.
fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> (String, bool) {
    let text: String =
        char::decode_utf16(bytes.as_chunks().0.iter().copied().map(unit)).map_while(Result::ok).collect();
    let is_whole = 2 * text.encode_utf16().count() == bytes.len();
    (text, is_whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_decodes_identically_for_all_encodings_and_line_endings() {
        for text in ["a\né😀", "\u{feff}a\r\né😀", "a\ré😀"] {
            let wide = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
            for bytes in [text.into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
                assert_eq!(decode(&bytes).unwrap(), "a\né😀");
                assert!(decode(&bytes[..bytes.len() - 1]).unwrap_err().starts_with("line 2: "));
            }
        }
    }
}
