//! A minimal arbitrary-precision unsigned integer, with just the operations needed to parse a decimal float
//! exactly.

use alloc::vec::Vec;
use core::cmp::Ordering;

/// An unsigned integer stored as 32-bit limbs, least significant first. The most significant limb is never 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Natural(Vec<u32>);

impl Natural {
    /// Builds a number from ASCII decimal digits, most significant first.
    pub(super) fn from_decimal(digits: impl Iterator<Item = u8>) -> Self {
        let mut number = Self(Vec::new());
        // Process nine decimal digits at a time, which is the most that always fit in a `u32`.
        let (mut part, mut scale) = (0, 1);
        for digit in digits {
            part = part * 10 + u32::from(digit - b'0');
            scale *= 10;
            if scale == 1_000_000_000 {
                number.multiply_add(scale, part);
                (part, scale) = (0, 1);
            }
        }
        number.multiply_add(scale, part);
        number
    }

    /// Returns 5 to the power of `exponent`.
    pub(super) fn power_of_5(mut exponent: u32) -> Self {
        const STEP: u32 = 13;
        let mut number = Self(alloc::vec![1]);
        while exponent > 0 {
            let step = exponent.min(STEP);
            number.multiply_add(5_u32.pow(step), 0);
            exponent -= step;
        }
        number
    }

    fn multiply_add(&mut self, factor: u32, more: u32) {
        let mut carry = u64::from(more);
        for digit in &mut self.0 {
            carry += u64::from(*digit) * u64::from(factor);
            *digit = carry as u32;
            carry >>= 32;
        }
        if carry > 0 {
            self.0.push(carry as u32);
        }
    }

    /// Returns the product of `self` and `other`.
    pub(super) fn times(&self, other: &Self) -> Self {
        let mut product = alloc::vec![0_u32; self.0.len() + other.0.len()];
        for (at, &factor) in self.0.iter().enumerate() {
            let mut carry = 0;
            let rest = product.get_mut(at..).unwrap_or_default();
            for (digit, by) in rest.iter_mut().zip(other.0.iter().chain(core::iter::repeat(&0))) {
                carry += u64::from(*digit) + u64::from(factor) * u64::from(*by);
                *digit = carry as u32;
                carry >>= 32;
            }
        }
        let mut product = Self(product);
        product.trim();
        product
    }

    fn trim(&mut self) {
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }

    /// Returns the number of significant bits.
    pub(super) fn bits(&self) -> u32 {
        let last = self.0.last().map_or(0, |last| u32::BITS - last.leading_zeros());
        (self.0.len().saturating_sub(1) as u32) * u32::BITS + last
    }

    fn shift_left(&mut self, by: u32) {
        let (whole, part) = ((by / u32::BITS) as usize, by % u32::BITS);
        let mut carry = 0;
        for digit in &mut self.0 {
            let shifted = u64::from(*digit) << part | carry;
            *digit = shifted as u32;
            carry = shifted >> u32::BITS;
        }
        if carry > 0 {
            self.0.push(carry as u32);
        }
        self.0.splice(0..0, core::iter::repeat_n(0, whole));
    }

    fn subtract(&mut self, other: &Self) {
        let mut borrow = 0;
        for (digit, by) in self.0.iter_mut().zip(other.0.iter().chain(core::iter::repeat(&0))) {
            let (less, one) = digit.overflowing_sub(*by);
            let (less, other) = less.overflowing_sub(borrow);
            *digit = less;
            borrow = u32::from(one || other);
        }
        self.trim();
    }

    /// Divides `self` by `other`, neither of which may be 0. Returns `(quotient, power)`, meaning `quotient` ·
    /// 2^`power`, where `quotient` holds at least the leading 70 bits. Its lowest bit is a sticky bit, which is
    /// set if the division leaves a remainder.
    pub(super) fn divided_by(mut self, mut other: Self) -> (u128, i32) {
        const BITS: u32 = 72;
        let (bits, by) = (self.bits(), other.bits());
        // Shift both operands to the same bit length, so that the quotient lies between 0.5 and 2.
        if bits < by {
            self.shift_left(by - bits);
        } else {
            other.shift_left(bits - by);
        }
        let mut quotient = 0;
        for _ in 0..BITS {
            quotient <<= 1;
            if self.compare(&other) != Ordering::Less {
                self.subtract(&other);
                quotient |= 1;
            }
            self.shift_left(1);
        }
        let is_more = !self.0.is_empty();
        (quotient | u128::from(is_more), bits as i32 - by as i32 - (BITS as i32 - 1))
    }

    fn compare(&self, other: &Self) -> Ordering {
        let by_length = self.0.len().cmp(&other.0.len());
        by_length.then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }
}
