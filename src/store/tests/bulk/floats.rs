//! Random tests of the floats of INCRBYFLOAT. The type is private, so this program compiles its source again.

use quorate_core::rng::Rng;

use crate::encoding::float::Extended;

/// Checks that parsing and addition give the same bits as the `rustc_apfloat` crate.
#[test]
fn float_parsing_and_addition_match_rustc_apfloat() {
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
        // Cover both the extremes of the exponent range and values near 1, where additions cancel leading
        // bits.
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
                expected.is_zero() && sum.to_bytes()[..8] == [0; 8] || sum.to_bytes() == bits(expected),
                "{n}: {text}"
            );
            sums += 1;
            // Sometimes use the sum as the next operand, so that results of earlier additions are tested as
            // inputs too.
            last = if rng.chance(1, 3) { (sum, expected) } else { (number, other) };
        } else {
            last = (number, other);
        }
    }
    assert!(finite > 20_000 && sums > 20_000, "{finite} {sums}");
}

#[test]
fn random_float_text_is_rejected_or_round_trips_through_formatting() {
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
            [head.as_bytes(), &whole, b".", &fraction, mark.as_bytes(), sign.as_bytes(), &exponent].concat();
        if let Some(number) = Extended::parse(&text) {
            read += 1;
            let written = number.to_text();
            let again = Extended::parse(&written).expect("what is written can be read");
            assert_eq!(again.to_text(), written);
        }
    }
    assert!(read > 5_000, "{read}");
}
