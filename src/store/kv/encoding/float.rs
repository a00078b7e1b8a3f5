//! The numbers of INCRBYFLOAT. Redis uses C's `long double`, which is the 80-bit format of the x87 on
//! most machines.
//!
//! The sum is part of the replicated state, so it must be the same on every kind of machine. It is
//! therefore computed in software. Numbers are parsed as `strtold` does, and written as `%.17Lf`
//! does, without trailing zeros.
//!
//! The crate `rustc_apfloat` does the same, and the tests compare with it. As a dependency it would
//! bind every user of this library to one version of it.

use alloc::vec::Vec;

use natural::Natural;

mod natural;

/// Longer texts are no numbers, Redis has decided.
const MAX_TEXT: usize = 5 * 1024 - 1;

/// Digits behind the point.
const FRACTION_DIGITS: u32 = 17;

/// A number of the x87's format that is not NaN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extended {
    is_negative: bool,
    /// With a bias of 16383; all ones for infinity, 0 for what is too small for a leading one.
    exponent: u16,
    /// With its leading one.
    significand: u64,
}

impl Extended {
    /// The largest finite number.
    pub(crate) const MAX: Self = Self { is_negative: false, exponent: 0x7ffe, significand: u64::MAX };

    pub(crate) const ZERO: Self = Self { is_negative: false, exponent: 0, significand: 0 };
    const MAX_EXPONENT: u16 = 0x7fff;
    const LEADING_ONE: u64 = 1 << 63;
    /// The power of two of the lowest bit of the smallest numbers.
    const LOWEST_POWER: i32 = 1 - 16383 - 63;
    const INFINITY: Self =
        Self { is_negative: false, exponent: Self::MAX_EXPONENT, significand: Self::LEADING_ONE };

    /// The number that is all of `text`, in decimal or hexadecimal, or infinity; `None` when it is none, or too large, or
    /// too small and not 0.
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

    /// The number nearest to `magnitude` · 2^`power`, the even one of two. `magnitude` has at most 126
    /// bits. If it has more than 66, the last one may stand for all that follow.
    fn rounded(magnitude: u128, power: i32) -> Self {
        if magnitude == 0 {
            return Self::ZERO;
        }
        let bits = (u128::BITS - magnitude.leading_zeros()) as i32;
        // The power of two of the last bit that is kept; numbers that are too small keep fewer bits.
        let last = (power + bits - 64).max(Self::LOWEST_POWER);
        let significand = match u32::try_from(last - power) {
            Ok(by) => shift_right_to_even(magnitude, by),
            Err(_) => magnitude << (power - last),
        };
        // Rounding may have made it one bit longer.
        let is_longer = significand > u128::from(u64::MAX);
        let significand = if is_longer { Self::LEADING_ONE } else { significand as u64 };
        let exponent = last - Self::LOWEST_POWER + i32::from(is_longer) + 1;
        match u16::try_from(exponent) {
            Ok(_) if significand < Self::LEADING_ONE => Self { significand, ..Self::ZERO },
            Ok(exponent) if exponent < Self::MAX_EXPONENT => Self { exponent, significand, ..Self::ZERO },
            _ => Self::INFINITY,
        }
    }

    /// The power of two of the lowest bit of its significand.
    fn power(self) -> i32 {
        i32::from(self.exponent.max(1)) - 1 + Self::LOWEST_POWER
    }

    pub(crate) const fn negated(self) -> Self {
        Self { is_negative: !self.is_negative, ..self }
    }

    /// An integer that sorts as the numbers do.
    pub(crate) fn rank(self) -> i128 {
        let size = i128::from(self.exponent) << 64 | i128::from(self.significand);
        if self.is_negative { -size } else { size }
    }

    /// The sum, rounded to even where it is half-way; `None` when it is no finite number.
    pub(crate) fn plus(self, other: Self) -> Option<Self> {
        if self.exponent == Self::MAX_EXPONENT || other.exponent == Self::MAX_EXPONENT {
            return None;
        }
        let (large, small) = if self.power() >= other.power() { (self, other) } else { (other, self) };
        // With so many bits below the last one of the larger number, what is lost of the smaller one can
        // only decide about a half, and one bit says that there was something.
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

    /// As it lies in an x87's memory: the significand, then the exponent with the sign above it.
    pub(crate) fn to_bytes(self) -> [u8; 10] {
        let [a, b, c, d, e, f, g, h] = self.significand.to_le_bytes();
        let [i, j] = (u16::from(self.is_negative) << 15 | self.exponent).to_le_bytes();
        [a, b, c, d, e, f, g, h, i, j]
    }

    /// `None` for NaN, and for what no x87 writes.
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

    /// A finite number in decimal, with at most 17 digits behind the point, rounded to even where it is half-way.
    pub(crate) fn to_text(self) -> Vec<u8> {
        // The number is the significand times two to this.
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
        // At most 64 and 57 bits.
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

/// `value` / 2^`by`, rounded to even where it is half-way.
fn shift_right_to_even(value: u128, by: u32) -> u128 {
    if by == 0 {
        return value;
    }
    // What is here has at most 127 bits: below a half.
    let (Some(whole), Some(half)) = (value.checked_shr(by), 1_u128.checked_shl(by - 1)) else {
        return 0;
    };
    let rest = value & (half << 1).wrapping_sub(1);
    whole + u128::from(rest > half || rest == half && whole & 1 == 1)
}

/// Appends `value` · 2^`by` in decimal.
fn write_shifted(out: &mut Vec<u8>, value: u64, mut by: u32) {
    const BASE: u64 = 1_000_000_000;
    // The lowest digits first, nine in each.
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

/// The text of a finite number without a sign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Parts<'a> {
    is_hexadecimal: bool,
    /// With at most one point among them.
    digits: &'a [u8],
    /// The exponent, as far as a number can have it.
    exponent: i32,
}

impl<'a> Parts<'a> {
    /// `None` when some of `text` would be left over: digits with at most one point among them, then perhaps an exponent.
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

    /// Its value as the first bits, at least 70 of them, and the power of two that they are multiplied
    /// with. The last bit is also set if something follows.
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
        // What is far too large or too small for any number need not be computed.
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

/// An exponent behind its letter. One with very many digits is as good as a large one.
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
    fn numbers_are_read_and_written_as_c_does() {
        // What redis-server 7.0 answers to INCRBYFLOAT of an absent key on x86-64.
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

    /// Reads and adds numbers as `rustc_apfloat` does, bit by bit.
    #[test]
    fn numbers_are_those_of_another_implementation() {
        use rustc_apfloat::Float as _;
        use rustc_apfloat::ieee::X87DoubleExtended as Other;
        let bits = |number: Other| -> [u8; 10] { *number.to_bits().to_le_bytes().first_chunk().unwrap() };
        let mut rng = Rng::new(17);
        let mut last = (Extended::ZERO, "0".parse::<Other>().unwrap());
        let (mut finite, mut sums) = (0, 0);
        for n in 0..30_000 {
            let mut digits = |most: u64| -> String {
                (0..1 + rng.below(most)).map(|_| char::from(b'0' + rng.below(10) as u8)).collect()
            };
            let (whole, fraction) = (digits(25), digits(30));
            let is_hexadecimal = rng.chance(1, 4);
            // Near the ends of the range, and near 1, where sums cancel.
            let exponent = match rng.below(4) {
                0 => rng.below(80) as i64 - 40,
                1 if is_hexadecimal => rng.below(33_000) as i64 - 16_500,
                1 => rng.below(9_950) as i64 - 4_990,
                _ => rng.below(4) as i64 - 20,
            };
            let (head, mark) = if is_hexadecimal { ("0x", 'p') } else { ("", 'e') };
            let sign = if rng.chance(1, 2) { "-" } else { "" };
            let text = format!("{sign}{head}{whole}.{fraction}{mark}{exponent}");
            let other: Other = text.parse().unwrap();
            let Some(number) = Extended::parse(text.as_bytes()) else {
                assert!(!other.is_finite() || other.is_zero(), "{n}: {text}");
                continue;
            };
            assert_eq!(number.to_bytes(), bits(other), "{n}: {text}");
            finite += 1;
            if let Some(sum) = number.plus(last.0) {
                let expected = (other + last.1).value;
                assert!(
                    expected.is_zero() && sum.significand == 0 || sum.to_bytes() == bits(expected),
                    "{n}: {text}"
                );
                sums += 1;
                // Differences of neighbours cancel, too.
                last = if rng.chance(1, 3) { (sum, expected) } else { (number, other) };
            } else {
                last = (number, other);
            }
        }
        assert!(finite > 20_000 && sums > 20_000, "{finite} {sums}");
    }

    #[test]
    fn the_largest_number_is_written_in_full() {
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
    fn whatever_is_made_of_the_parts_of_numbers_is_read_or_refused() {
        let mut rng = Rng::new(12);
        let mut read = 0;
        for _ in 0..20_000 {
            let mut digits = |alphabet: &[u8], most: u64| -> Vec<u8> {
                (0..rng.below(most)).map(|_| alphabet[rng.below(alphabet.len() as u64) as usize]).collect()
            };
            let whole = digits(b"00000189", 60);
            let fraction = digits(b"00000189", 60);
            let exponent = digits(b"0123456789", 7);
            let (head, mark) = if rng.chance(1, 2) { ("0x", "p") } else { ("", "e") };
            let sign = if rng.chance(1, 2) { "-" } else { "" };
            let text =
                [head.as_bytes(), &whole, b".", &fraction, mark.as_bytes(), sign.as_bytes(), &exponent]
                    .concat();
            if let Some(number) = Extended::parse(&text) {
                read += 1;
                let written = number.to_text();
                let again = Extended::parse(&written).expect("what is written can be read");
                assert_eq!(again.to_text(), written);
            }
        }
        assert!(read > 5_000, "{read}");
    }

    #[test]
    fn infinities_are_no_sum() {
        let one = Extended::parse(b"1").unwrap();
        let minus = Extended { is_negative: true, ..Extended::INFINITY };
        for (a, b) in [(Extended::INFINITY, one), (one, minus), (Extended::INFINITY, minus)] {
            assert_eq!(a.plus(b), None);
        }
    }

    #[test]
    fn integers_are_exact() {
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
    fn seventeen_digits_are_exact_where_they_are_few() {
        let mut rng = Rng::new(6);
        for _ in 0..5_000 {
            // Below a thousand the format has more than the digits need.
            let digits = rng.next_u64() % 100_000_000_000_000_000;
            let number = format!("{}.{digits:017}", rng.below(4));
            let expected = number.trim_end_matches('0').trim_end_matches('.');
            assert_eq!(text(&number).as_deref(), Some(expected));
        }
    }

    #[test]
    fn halves_go_to_the_even_neighbour() {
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
    fn bytes_come_back_and_what_no_x87_writes_is_refused() {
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
