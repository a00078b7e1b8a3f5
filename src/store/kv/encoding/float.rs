//! Software floating-point arithmetic for INCRBYFLOAT. Redis uses C's `long double`, which on most machines is
//! the 80-bit extended format of the x87.
//!
//! The sum becomes part of the replicated state, so it must be identical on every CPU architecture. It is
//! therefore computed in software. Numbers are parsed like `strtold`, and formatted like `%.17Lf` without
//! trailing zeros. `float/natural.rs` provides the big integers that exact parsing needs.
//!
//! The crate `rustc_apfloat` implements the same arithmetic, and the tests compare against it. It is not a
//! regular dependency, because that would tie every user of this library to one version of it.

use alloc::vec::Vec;

use natural::Natural;

mod natural;

/// The maximum length of a number in bytes. Redis rejects longer input as not a valid float.
const MAX_TEXT: usize = 5 * 1024 - 1;

/// The maximum number of digits that are written after the decimal point.
const FRACTION_DIGITS: u32 = 17;

/// A floating-point number in the 80-bit extended format of the x87. Never NaN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extended {
    is_negative: bool,
    /// The exponent, with a bias of 16383. All ones means infinity, and 0 means zero or a subnormal number.
    exponent: u16,
    /// The 64-bit significand, including the explicit leading one of a normal number.
    significand: u64,
}

impl Extended {
    /// The largest finite number.
    pub(crate) const MAX: Self = Self { is_negative: false, exponent: 0x7ffe, significand: u64::MAX };

    pub(crate) const ZERO: Self = Self { is_negative: false, exponent: 0, significand: 0 };
    const MAX_EXPONENT: u16 = 0x7fff;
    const LEADING_ONE: u64 = 1 << 63;
    /// The power of two that the least significant bit of a subnormal number represents.
    const LOWEST_POWER: i32 = 1 - 16383 - 63;
    const INFINITY: Self =
        Self { is_negative: false, exponent: Self::MAX_EXPONENT, significand: Self::LEADING_ONE };

    /// Parses the whole of `text` as a decimal number, a hexadecimal number or infinity. Returns `None` if the
    /// text is not a number, if it overflows, or if a nonzero value underflows to 0.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        if text.len() > MAX_TEXT {
            return None;
        }
        let (is_negative, magnitude) = match text {
            [b'-', rest @ ..] => (true, rest),
            [b'+', rest @ ..] => (false, rest),
            all => (false, all),
        };
        let parsed = if is_infinity(magnitude) { Self::INFINITY } else { Self::parse_finite(magnitude)? };
        Some(Self { is_negative, ..parsed })
    }

    fn parse_finite(text: &[u8]) -> Option<Self> {
        let parts = Parts::of(text)?;
        let (magnitude, power) = parts.value();
        let parsed = Self::rounded(magnitude, power);
        let is_lost = parsed.significand == 0 && magnitude != 0;
        (!is_lost && parsed.exponent != Self::MAX_EXPONENT).then_some(parsed)
    }

    /// Rounds `magnitude` · 2^`power` to the nearest representable number, with ties to even.
    ///
    /// `magnitude` must have at most 126 bits. If it has more than 66, its lowest bit may be a sticky bit,
    /// which is set if any discarded lower bit was set.
    fn rounded(magnitude: u128, power: i32) -> Self {
        if magnitude == 0 {
            return Self::ZERO;
        }
        let bits = (u128::BITS - magnitude.leading_zeros()) as i32;
        // `last` is the power of two of the lowest bit that is kept. Subnormal numbers keep fewer than 64 bits.
        let last = (power + bits - 64).max(Self::LOWEST_POWER);
        let significand = match u32::try_from(last - power) {
            Ok(by) => shift_right_to_even(magnitude, by),
            Err(_) => magnitude << (power - last),
        };
        // Rounding up may have carried into a 65th bit.
        let is_longer = significand > u128::from(u64::MAX);
        let significand = if is_longer { Self::LEADING_ONE } else { significand as u64 };
        let exponent = last - Self::LOWEST_POWER + i32::from(is_longer) + 1;
        match u16::try_from(exponent) {
            Ok(_) if significand < Self::LEADING_ONE => Self { significand, ..Self::ZERO },
            Ok(exponent) if exponent < Self::MAX_EXPONENT => Self { exponent, significand, ..Self::ZERO },
            _ => Self::INFINITY,
        }
    }

    /// Returns the power of two that the lowest bit of the significand represents.
    fn power(self) -> i32 {
        i32::from(self.exponent.max(1)) - 1 + Self::LOWEST_POWER
    }

    pub(crate) const fn negated(self) -> Self {
        Self { is_negative: !self.is_negative, ..self }
    }

    /// Returns an integer sort key: comparing the keys of two numbers gives the same result as comparing the
    /// numbers.
    pub(crate) fn rank(self) -> i128 {
        let size = i128::from(self.exponent) << 64 | i128::from(self.significand);
        if self.is_negative { -size } else { size }
    }

    /// Adds two numbers, rounding ties to even. Returns `None` if an operand or the sum is infinite.
    pub(crate) fn plus(self, other: Self) -> Option<Self> {
        if self.exponent == Self::MAX_EXPONENT || other.exponent == Self::MAX_EXPONENT {
            return None;
        }
        let (large, small) = if self.power() >= other.power() { (self, other) } else { (other, self) };
        // The number of guard bits below the larger operand's significand. Bits of the smaller operand that are
        // shifted out beyond the guard bits can only break a rounding tie, so a single sticky bit (`is_cut`)
        // records them.
        const BELOW: u32 = 62;
        let apart = large.power().abs_diff(small.power());
        let whole = u128::from(small.significand) << BELOW;
        let shifted = whole.checked_shr(apart).unwrap_or(0);
        let is_cut = shifted.checked_shl(apart) != Some(whole) && small.significand != 0;
        let small_magnitude = shifted | u128::from(is_cut);
        let large_magnitude = u128::from(large.significand) << BELOW;
        let (is_negative, magnitude) = if large.is_negative == small.is_negative {
            (large.is_negative, large_magnitude + small_magnitude)
        } else if large_magnitude >= small_magnitude {
            (large.is_negative, large_magnitude - small_magnitude)
        } else {
            (small.is_negative, small_magnitude - large_magnitude)
        };
        let sum = Self::rounded(magnitude, large.power() - BELOW as i32);
        let is_negative = is_negative && magnitude != 0;
        (sum.exponent != Self::MAX_EXPONENT).then_some(Self { is_negative, ..sum })
    }

    /// Returns the x87 memory layout in little-endian order: 8 bytes of significand, then 2 bytes with the
    /// exponent and, in the top bit, the sign.
    pub(crate) fn to_bytes(self) -> [u8; 10] {
        let [a, b, c, d, e, f, g, h] = self.significand.to_le_bytes();
        let [i, j] = (u16::from(self.is_negative) << 15 | self.exponent).to_le_bytes();
        [a, b, c, d, e, f, g, h, i, j]
    }

    /// Decodes the x87 memory layout. Returns `None` for NaN, and for non-canonical bit patterns that an x87
    /// never produces.
    pub(crate) fn from_bytes(bytes: [u8; 10]) -> Option<Self> {
        let (significand, rest) = bytes.split_first_chunk()?;
        let significand = u64::from_le_bytes(*significand);
        let high = u16::from_le_bytes(*rest.first_chunk()?);
        let (is_negative, exponent) = (high >> 15 != 0, high & Self::MAX_EXPONENT);
        let is_well_formed = match exponent {
            0 => significand < Self::LEADING_ONE,
            Self::MAX_EXPONENT => significand == Self::LEADING_ONE,
            _ => significand >= Self::LEADING_ONE,
        };
        is_well_formed.then_some(Self { is_negative, exponent, significand })
    }

    /// Formats a finite number in decimal with at most 17 digits after the point, rounding ties to even.
    pub(crate) fn to_text(self) -> Vec<u8> {
        // The absolute value is `significand` · 2^`power`.
        let power = self.power();
        let mut text = Vec::new();
        if self.is_negative {
            text.push(b'-');
        }
        let Some(down) = u32::try_from(-power).ok().filter(|&down| down > 0) else {
            write_shifted(&mut text, self.significand, power.unsigned_abs());
            return text;
        };
        let one = 10_u128.pow(FRACTION_DIGITS);
        // The significand has at most 64 bits and 10^17 has 57, so the product fits in a `u128`.
        let scaled = shift_right_to_even(u128::from(self.significand) * one, down);
        let (whole, mut fraction) = (scaled / one, scaled % one);
        if scaled == 0 {
            return b"0".to_vec();
        }
        text.extend_from_slice(alloc::format!("{whole}").as_bytes());
        if fraction > 0 {
            let mut digits = FRACTION_DIGITS as usize;
            while fraction % 10 == 0 {
                fraction /= 10;
                digits -= 1;
            }
            text.extend_from_slice(alloc::format!(".{fraction:0digits$}").as_bytes());
        }
        text
    }
}

fn is_infinity(text: &[u8]) -> bool {
    text.eq_ignore_ascii_case(b"inf") || text.eq_ignore_ascii_case(b"infinity")
}

/// Returns `value` / 2^`by`, rounded to the nearest integer with ties to even.
fn shift_right_to_even(value: u128, by: u32) -> u128 {
    if by == 0 {
        return value;
    }
    // `value` has at most 127 bits, so a shift by 128 or more leaves less than one half, which rounds to 0.
    let (Some(whole), Some(half)) = (value.checked_shr(by), 1_u128.checked_shl(by - 1)) else {
        return 0;
    };
    let rest = value & (half << 1).wrapping_sub(1);
    whole + u128::from(rest > half || rest == half && whole & 1 == 1)
}

/// Appends `value` · 2^`by` to `out` as a decimal integer.
fn write_shifted(out: &mut Vec<u8>, value: u64, mut by: u32) {
    const BASE: u64 = 1_000_000_000;
    // Each limb holds nine decimal digits. The least significant limb comes first.
    let mut limbs = alloc::vec![value % BASE, value / BASE % BASE, value / BASE / BASE];
    while by > 0 {
        let now = by.min(32);
        by -= now;
        let mut carry = 0;
        for limb in &mut limbs {
            let shifted = (*limb << now) + carry;
            (*limb, carry) = (shifted % BASE, shifted / BASE);
        }
        while carry > 0 {
            limbs.push(carry % BASE);
            carry /= BASE;
        }
    }
    let mut limbs = limbs.iter().rev().skip_while(|&&limb| limb == 0);
    out.extend_from_slice(alloc::format!("{}", limbs.next().unwrap_or(&0)).as_bytes());
    for limb in limbs {
        out.extend_from_slice(alloc::format!("{limb:09}").as_bytes());
    }
}

/// The text of a finite, unsigned number, split into its base, digits and exponent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Parts<'a> {
    is_hexadecimal: bool,
    /// The digits before the exponent, including at most one radix point.
    digits: &'a [u8],
    /// The exponent as written, clamped to ±1,000,000, which is far beyond the range of the format.
    exponent: i32,
}

impl<'a> Parts<'a> {
    /// Splits `text` into digits with at most one point, followed by an optional exponent. Returns `None` if
    /// there are no digits, or if any text is left over.
    fn of(text: &'a [u8]) -> Option<Self> {
        let (is_hexadecimal, text) = match text {
            [b'0', b'x' | b'X', rest @ ..] => (true, rest),
            all => (false, all),
        };
        let mut has_point = false;
        let mut is_digit = |byte: u8| match byte {
            b'.' => !core::mem::replace(&mut has_point, true),
            _ if is_hexadecimal => byte.is_ascii_hexdigit(),
            _ => byte.is_ascii_digit(),
        };
        let end = text.iter().position(|&byte| !is_digit(byte)).unwrap_or(text.len());
        let (digits, rest) = text.split_at_checked(end)?;
        let exponent = match rest {
            [] => 0,
            [b'p' | b'P', exponent @ ..] if is_hexadecimal => parse_exponent(exponent)?,
            [b'e' | b'E', exponent @ ..] if !is_hexadecimal => parse_exponent(exponent)?,
            _ => return None,
        };
        let has_digits = digits.iter().any(|&byte| byte != b'.');
        has_digits.then_some(Self { is_hexadecimal, digits, exponent })
    }

    /// Returns the value as `(magnitude, power)`, meaning `magnitude` · 2^`power`. A value that needs more bits
    /// is cut to about its leading 70, and the lowest bit is then set as a sticky bit if anything nonzero was
    /// cut off.
    fn value(self) -> (u128, i32) {
        let point = self.digits.iter().position(|&byte| byte == b'.');
        let fraction = point.map_or(0, |at| self.digits.len() - at - 1);
        let digits =
            self.digits.iter().copied().filter(|&byte| byte != b'.').skip_while(|&byte| byte == b'0');
        let count = digits.clone().count() as i32;
        let fraction = fraction as i32;
        if count == 0 {
            return (0, 0);
        }
        if self.is_hexadecimal {
            const MOST: usize = 18;
            let value = |byte: u8| char::from(byte).to_digit(16).unwrap_or(0);
            let magnitude = digits.clone().take(MOST).fold(0, |sum, byte| sum << 4 | u128::from(value(byte)));
            let is_more = digits.skip(MOST).any(|byte| byte != b'0');
            let left_out = count.saturating_sub(MOST as i32).max(0);
            return (magnitude | u128::from(is_more), self.exponent + 4 * (left_out - fraction));
        }
        let exponent = self.exponent - fraction;
        // Skip the big-integer arithmetic for values far outside the range of the format. The placeholders
        // underflow or overflow just as the exact values would.
        match count + exponent {
            ..-5_000 => return (1, -20_000),
            5_000.. => return (1, 20_000),
            _ => {}
        }
        let digits = Natural::from_decimal(digits);
        let power = Natural::power_of_5(exponent.unsigned_abs());
        let one = || Natural::power_of_5(0);
        let (magnitude, shift) =
            if exponent < 0 { digits.divided_by(power) } else { digits.times(&power).divided_by(one()) };
        (magnitude, shift + exponent)
    }
}

/// Parses the exponent that follows `e` or `p`. The magnitude is clamped to 1,000,000, so that very many digits
/// cannot overflow.
fn parse_exponent(text: &[u8]) -> Option<i32> {
    let (is_negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        all => (false, all),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let magnitude =
        digits.iter().fold(0_i32, |sum, digit| (sum * 10 + i32::from(digit - b'0')).min(1_000_000));
    Some(if is_negative { -magnitude } else { magnitude })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn text(number: &str) -> Option<String> {
        let number = Extended::parse(number.as_bytes())?;
        (number.exponent != Extended::MAX_EXPONENT).then(|| String::from_utf8(number.to_text()).unwrap())
    }

    #[test]
    fn floats_are_parsed_and_formatted_like_c_long_double() {
        // The expected values are the replies of redis-server 7.0 on x86-64 to INCRBYFLOAT on a missing key.
        let cases = [
            ("0", "0"),
            ("-0", "0"),
            ("-0.0e5", "0"),
            ("+3", "3"),
            ("10.5", "10.5"),
            ("5.0e3", "5000"),
            (".5", "0.5"),
            ("5.", "5"),
            ("3.14159", "3.14159"),
            ("-1e-30", "0"),
            ("0.1", "0.1"),
            ("1e-17", "0.00000000000000001"),
            ("-0.000000000000000005", "0"),
            ("0.0000000000000000051", "0.00000000000000001"),
            ("0.000000000000000015", "0.00000000000000002"),
            ("100.10", "100.1"),
            ("1.00000000000000000001", "1"),
            ("18446744073709551615", "18446744073709551615"),
            ("18446744073709551617", "18446744073709551616"),
            ("18446744073709551619", "18446744073709551620"),
            ("1e25", "10000000000000000000000000"),
            ("1e28", "9999999999999999999731564544"),
            ("0x1p3", "8"),
            ("0X.8", "0.5"),
            ("-0x1.8P+1", "-3"),
            ("0xffffffffffffffff", "18446744073709551615"),
            ("0x1p-17", "0.00000762939453125"),
            ("0e99999999999999999999999", "0"),
            ("3.6e-4951", "0"),
            ("0x1p-16445", "0"),
            ("0x1.8p-16446", "0"),
        ];
        for (given, expected) in cases {
            assert_eq!(text(given).as_deref(), Some(expected), "{given}");
        }
        for bad in [
            "",
            "-",
            "+",
            ".",
            "e5",
            "1e",
            "1e+",
            "1e1.5",
            " 1",
            "1 ",
            "--1",
            "+-1",
            "1_0",
            "1,5",
            "1\0",
            "0x",
            "0x.",
            "0xg",
            "0x1p",
            "0xp1",
            "0x1e+1",
            "1p3",
            "1.2.3",
            "nan",
            "-nan",
            "nan(1)",
            "infi",
            "infinit",
            "1e5000",
            "-1e4933",
            "1e-4952",
            "1e-99999999999999999999",
            "0x1p16384",
            "0x1p-16446",
            "0x1p-16447",
            "\u{661}",
        ] {
            assert_eq!(Extended::parse(bad.as_bytes()), None, "{bad:?}");
        }
        for infinity in ["inf", "INF", "+Infinity"] {
            assert_eq!(Extended::parse(infinity.as_bytes()), Some(Extended::INFINITY));
        }
        assert!(
            Extended::parse(&[b'0'; MAX_TEXT]).is_some() && Extended::parse(&[b'0'; MAX_TEXT + 1]).is_none()
        );
    }

    #[test]
    fn largest_float_is_formatted_with_all_digits_and_parses_back() {
        let largest = Extended { exponent: 0x7ffe, significand: u64::MAX, ..Extended::ZERO };
        let written = String::from_utf8(largest.to_text()).unwrap();
        assert_eq!(written.len(), 4933);
        assert!(
            written.starts_with("1189731495357231765021263853030970205169063322294624200440323733891737")
        );
        assert_eq!(Extended::parse(written.as_bytes()), Some(largest));
        assert_eq!(largest.plus(largest), None);
        let negative = Extended { is_negative: true, ..largest };
        assert_eq!(largest.plus(negative), Some(Extended::ZERO));
    }

    #[test]
    fn float_addition_with_an_infinite_operand_returns_none() {
        let one = Extended::parse(b"1").unwrap();
        let minus = Extended { is_negative: true, ..Extended::INFINITY };
        for (a, b) in [(Extended::INFINITY, one), (one, minus), (Extended::INFINITY, minus)] {
            assert_eq!(a.plus(b), None);
        }
    }

    #[test]
    fn float_addition_of_integers_is_exact() {
        let mut rng = Rng::new(4);
        for _ in 0..5_000 {
            let mut draw = || rng.next_u64() as i64 >> (1 + rng.below(60));
            let (a, b) = (draw(), draw());
            let parse = |n: i64| Extended::parse(n.to_string().as_bytes()).unwrap();
            let sum = parse(a).plus(parse(b)).unwrap();
            assert_eq!(sum.to_text(), (a + b).to_string().as_bytes());
        }
    }

    #[test]
    fn small_floats_keep_all_17_decimal_places() {
        let mut rng = Rng::new(6);
        for _ in 0..5_000 {
            // The integer part is below 4, so the 64-bit significand is precise enough to keep all 17 decimal
            // places.
            let digits = rng.next_u64() % 100_000_000_000_000_000;
            let number = format!("{}.{digits:017}", rng.below(4));
            let expected = number.trim_end_matches('0').trim_end_matches('.');
            assert_eq!(text(&number).as_deref(), Some(expected));
        }
    }

    #[test]
    fn right_shift_rounds_ties_to_even() {
        for (value, by, expected) in [
            (3, 1, 2),
            (5, 1, 2),
            (7, 1, 4),
            (9, 2, 2),
            (10, 2, 2),
            (11, 2, 3),
            (1 << 120, 121, 0),
            (1, 200, 0),
        ] {
            assert_eq!(shift_right_to_even(value, by), expected, "{value} {by}");
        }
        assert_eq!(shift_right_to_even((1 << 120) + 1, 121), 1);
        assert_eq!(shift_right_to_even(u128::MAX >> 7, 127), 0);
    }

    #[test]
    fn float_bytes_round_trip_and_invalid_x87_patterns_are_rejected() {
        let mut rng = Rng::new(8);
        for _ in 0..300 {
            let number = format!("{}e{}", rng.next_u64() as i64, rng.below(9_800) as i64 - 4_950);
            if let Some(number) = Extended::parse(number.as_bytes()) {
                assert_eq!(Extended::from_bytes(number.to_bytes()), Some(number));
            }
        }
        let bytes = |high: u16, significand: u64| {
            let mut bytes = [0; 10];
            bytes[..8].copy_from_slice(&significand.to_le_bytes());
            bytes[8..].copy_from_slice(&high.to_le_bytes());
            Extended::from_bytes(bytes)
        };
        assert_eq!(bytes(0x7fff, 1 << 63), Some(Extended::INFINITY));
        assert!(bytes(0, 1).is_some() && bytes(1, 1 << 63).is_some());
        let (nan, unnormal, pseudo_denormal) = ((0x7fff, 3 << 62), (1, 1), (0, 1 << 63));
        for (high, significand) in [nan, unnormal, pseudo_denormal, (0x7fff, 0), (0xffff, u64::MAX)] {
            assert_eq!(bytes(high, significand), None);
        }
    }
}
