//! Parses and formats integers and scores as Redis does.

use alloc::vec::Vec;
use core::fmt::{self, Write};

/// Parses a 64-bit integer in canonical decimal form, which is exactly what [`Decimal`] writes. Rejects spaces,
/// `+`, leading zeros and `-0`.
pub(super) fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        all => (false, all),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    // The wrapping operations never wrap: at most 19 digits always fit into a `u64`.
    let magnitude = digits.iter().try_fold(0_u64, |sum, digit| {
        digit.is_ascii_digit().then(|| sum.wrapping_mul(10).wrapping_add(u64::from(digit - b'0')))
    })?;
    if negative { 0_i64.checked_sub_unsigned(magnitude) } else { i64::try_from(magnitude).ok() }
}

/// Parses a SCAN cursor as C's `strtoul` does, because Redis clients may rely on its leniency. A sign is
/// allowed, an empty text is 0, and a NUL byte ends the text.
pub(super) fn parse_cursor(text: &[u8]) -> Option<u64> {
    let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
    let (negative, digits) = match text {
        [] => return Some(0),
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        all => (false, all),
    };
    if digits.is_empty() {
        return None;
    }
    let magnitude = digits.iter().try_fold(0_u64, |sum, digit| {
        let digit = digit.is_ascii_digit().then(|| u64::from(digit - b'0'))?;
        sum.checked_mul(10)?.checked_add(digit)
    })?;
    Some(if negative { magnitude.wrapping_neg() } else { magnitude })
}

/// Parses a float as C's `strtod` does, in decimal or hexadecimal form. Returns `None` for NaN. A number that
/// is too large becomes infinite, and a number that is too small becomes 0.
pub(super) fn parse_double(text: &[u8]) -> Option<f64> {
    let text = core::str::from_utf8(text).ok()?;
    text.parse().ok().or_else(|| parse_hexadecimal(text)).filter(|number: &f64| !number.is_nan())
}

#[cold]
fn parse_hexadecimal(text: &str) -> Option<f64> {
    let magnitude = text.strip_prefix(['+', '-']).unwrap_or(text);
    let digits = magnitude.strip_prefix('0')?.strip_prefix(['x', 'X'])?;
    let (digits, power) = digits.split_once(['p', 'P']).unwrap_or((digits, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut digits = whole.chars().chain(fraction.chars()).map(|digit| digit.to_digit(16));
    let first = u128::from(digits.next()??);
    let mut value =
        digits.try_fold(first, |sum, digit| Some(sum.checked_mul(16)? | u128::from(digit?)))? as f64;
    let power = i64::from(power.parse::<i32>().ok()?) - 4 * fraction.len() as i64;
    for _ in 0..power.unsigned_abs().min(1300) {
        value *= if power < 0 { 0.5 } else { 2.0 };
    }
    Some(if text.starts_with('-') { -value } else { value })
}

/// Appends the shortest text that parses back to `value`. Uses exponent notation in the same cases as Redis
/// 7.2.
pub fn write_double(out: &mut Vec<u8>, value: f64) {
    struct Text<'a>(&'a mut Vec<u8>);
    impl Write for Text<'_> {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.extend_from_slice(text.as_bytes());
            Ok(())
        }
    }
    let integer = value as i64;
    if (integer as f64).to_bits() == value.to_bits() && integer.unsigned_abs() <= 1 << 62 {
        return out.extend_from_slice(Decimal::signed(integer).as_bytes());
    }
    // Fast path: most scores are in this range, which is written without an exponent.
    if (1.0..1e15).contains(&value.abs()) || !value.is_normal() && !value.is_subnormal() {
        let _ = write!(Text(out), "{value}");
        return;
    }
    let text = alloc::format!("{value:e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let last = exponent + 1 - digits;
    let is_plain = if last >= 0 { exponent < digits + 7 } else { last > -7 || exponent.abs() < 4 };
    let _ =
        if is_plain { write!(Text(out), "{value}") } else { write!(Text(out), "{mantissa}e{exponent:+}") };
}

/// The decimal text of a 64-bit integer, formatted without a heap allocation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Decimal {
    text: [u8; 20],
    start: usize,
}

impl Decimal {
    /// Formats a signed integer in decimal.
    pub(super) fn signed(value: i64) -> Self {
        let mut decimal = Self::unsigned(value.unsigned_abs());
        // The magnitude of a negative `i64` has at most 19 digits, so the 20-byte buffer has space for the
        // sign.
        if value < 0
            && let Some(start) = decimal.start.checked_sub(1)
            && let Some(place) = decimal.text.get_mut(start)
        {
            *place = b'-';
            decimal.start = start;
        }
        decimal
    }

    /// Formats an unsigned integer in decimal.
    pub(super) fn unsigned(mut value: u64) -> Self {
        let mut decimal = Self { text: [b'0'; 20], start: 20 };
        for (at, place) in decimal.text.iter_mut().enumerate().rev() {
            *place = b'0' + (value % 10) as u8;
            decimal.start = at;
            value /= 10;
            if value == 0 {
                break;
            }
        }
        decimal
    }

    /// Returns the formatted text: the digits, and a minus sign if the number is negative.
    pub(super) fn as_bytes(&self) -> &[u8] {
        self.text.get(self.start..).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_i64_accepts_only_canonical_decimal_integers() {
        for good in ["0", "1", "-1", "10", "9223372036854775807", "-9223372036854775808"] {
            assert_eq!(parse_i64(good.as_bytes()), good.parse().ok(), "{good}");
        }
        for bad in [
            "",
            "-",
            "+1",
            " 1",
            "1 ",
            "01",
            "-0",
            "-01",
            "00",
            "1a",
            "--1",
            "0x1",
            "1.0",
            "1e3",
            "9223372036854775808",
            "-9223372036854775809",
            "99999999999999999999",
            "123456789012345678901",
        ] {
            assert_eq!(parse_i64(bad.as_bytes()), None, "{bad:?}");
        }
    }

    #[test]
    fn decimal_formatting_matches_the_standard_library() {
        for value in [0, 1, -1, 9, 10, -10, 99, 100, i64::MAX, i64::MIN, i64::MIN + 1] {
            assert_eq!(Decimal::signed(value).as_bytes(), value.to_string().as_bytes());
        }
        for value in [0, 7, u64::MAX, u64::MAX - 1, 1 << 63] {
            assert_eq!(Decimal::unsigned(value).as_bytes(), value.to_string().as_bytes());
        }
    }

    #[test]
    fn scan_cursors_are_parsed_like_strtoul() {
        assert_eq!(parse_cursor(b"18446744073709551615"), Some(u64::MAX));
        assert_eq!(parse_cursor(b"18446744073709551616"), None);
        assert_eq!(parse_cursor(b"007"), Some(7));
        assert_eq!(parse_cursor(b"+7"), Some(7));
        assert_eq!(parse_cursor(b"-1"), Some(u64::MAX));
        assert_eq!(parse_cursor(b""), Some(0));
        assert_eq!(parse_cursor(b"7\0x"), Some(7));
        for bad in ["x", " 1", "1 ", "0x10", "1.5", "--1"] {
            assert_eq!(parse_cursor(bad.as_bytes()), None, "{bad:?}");
        }
    }
}
