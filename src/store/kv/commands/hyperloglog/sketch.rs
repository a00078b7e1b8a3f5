//! Implements a HyperLogLog in the same byte format as Redis, so that `GET`, `SET` and dumps can transfer it
//! between the two servers.
//!
//! ```text
//! sketch = "HYLL" · is sparse u8 · 3 unused bytes · cached count u64 · registers
//! dense  = 16,384 registers of 6 bits, the lowest bits first
//! sparse = run*
//! run    = 00nnnnnn | 01nnnnnn nnnnnnnn      n + 1 registers that are 0
//!        | 1vvvvvnn                          n + 1 registers that are v + 1
//! ```

use alloc::borrow::Cow;
use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::command::CommandError;

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
const HEAD: usize = 16;
/// The size in bytes of a dense HyperLogLog. `MAX_SPARSE` is the size above which a sparse HyperLogLog is
/// converted to the dense encoding.
pub(super) const DENSE: usize = HEAD + REGISTERS * 6 / 8;
pub(super) const MAX_SPARSE: usize = 3000;
/// The highest register value that the sparse encoding can represent.
const MAX_IN_RUN: u8 = 32;
const EMPTY: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x7f\xff";

const NO_SKETCH: CommandError = CommandError::Text("WRONGTYPE Key is not a valid HyperLogLog string value.");
const DAMAGED: CommandError = CommandError::Text("INVALIDOBJ Corrupted HLL object detected");

/// The registers of a HyperLogLog, unpacked to one byte each.
pub(super) struct Registers(pub(super) [u8; REGISTERS]);

impl Registers {
    pub(super) const ZERO: Self = Self([0; REGISTERS]);

    pub(super) fn estimate(&self) -> i64 {
        estimate(&histogram(self.0.as_chunks().0.iter().copied()))
    }
}

/// The three steps that spread eight packed 6-bit registers over eight bytes. Each step splits every group of
/// bits in half, and is given as the mask of the lower halves and their width in bits.
const HALVES: [(u64, u32); 3] = [(0xff_ffff, 24), (0xfff_0000_0fff, 12), (0x3f_003f_003f_003f, 6)];

/// Merges the dense registers in `packed` into `all`, keeping the maximum of each register.
#[cfg_attr(feature = "simd", multiversion::multiversion(targets("x86_64+avx2+popcnt")))]
fn merge_dense(all: &mut Registers, packed: &[u8]) {
    // Process 128 registers at a time, because the compiler can vectorize short loops of a fixed length.
    for (to, from) in all.0.as_chunks_mut::<128>().0.iter_mut().zip(packed.as_chunks::<96>().0) {
        let mut words = [[0; 8]; 16];
        words.iter_mut().zip(from.as_chunks::<6>().0).for_each(|(word, six)| word[..6].copy_from_slice(six));
        for word in &mut words {
            let spread =
                |bits: u64, &(low, width): &(u64, u32)| bits & low | (bits & low << width) << (width / 3);
            *word = HALVES.iter().fold(u64::from_le_bytes(*word), spread).to_le_bytes();
        }
        to.iter_mut().zip(words.as_flattened()).for_each(|(old, own)| *old = (*old).max(*own));
    }
}

/// The number of registers that have each possible value, indexed by that value.
type Histogram = [u16; 64];

/// Counts how many registers have each value. Only the low 6 bits of each input byte are used.
fn histogram(registers: impl Iterator<Item = [u8; 8]>) -> Histogram {
    // Use eight separate histograms. Adjacent registers often have the same value, and consecutive increments
    // of the same counter would stall the CPU pipeline.
    let mut lanes = [[0_u32; 64]; 8];
    for eight in registers {
        lanes.iter_mut().zip(eight).for_each(|(lane, value)| lane[usize::from(value & 63)] += 1);
    }
    core::array::from_fn(|value| lanes.iter().map(|it| it[value] as u16).sum())
}

/// Estimates the cardinality from a register histogram. Uses the improved estimator from Otmar Ertl, "New
/// cardinality estimation algorithms for HyperLogLog sketches".
fn estimate(histogram: &Histogram) -> i64 {
    const HIGHEST: usize = 65 - INDEX_BITS as usize;
    let (m, count) = (REGISTERS as f64, |value: usize| f64::from(histogram[value]));
    let sum = (1..HIGHEST).rfold(m * tau((m - count(HIGHEST)) / m), |sum, value| (sum + count(value)) * 0.5);
    libm::round(core::f64::consts::LOG2_E / 2.0 * m * m / (sum + m * sigma(count(0) / m))) as i64
}

/// Adds successive terms of a series to `sum` until a term is too small to change it, and returns the sum.
fn converge(mut sum: f64, mut term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + term();
        if core::mem::replace(&mut sum, next) == next {
            return sum;
        }
    }
}

/// Computes the sigma function of Ertl's estimator, which corrects for registers that are 0. `x` is the
/// fraction of such registers. The result is infinite if `x` is 1.
fn sigma(mut x: f64) -> f64 {
    let mut weight = 0.5;
    converge(x, || {
        (x, weight) = (x * x, weight * 2.0);
        x * weight
    })
}

/// Computes the tau function of Ertl's estimator, which corrects for saturated registers. `x` is the fraction
/// of registers that are not saturated.
fn tau(mut x: f64) -> f64 {
    let mut weight = 1.0;
    let sum = converge(1.0 - x, || {
        (x, weight) = (libm::sqrt(x), weight * 0.5);
        -(1.0 - x) * (1.0 - x) * weight
    });
    sum / 3.0
}

/// Hashes an element. Returns the index of the element's register, and the minimum value that the register must
/// have once the element is added.
pub(super) fn observe(element: &[u8]) -> (usize, u8) {
    let hash = murmur(element);
    (hash as usize % REGISTERS, (hash >> INDEX_BITS).trailing_zeros().min(64 - INDEX_BITS) as u8 + 1)
}

/// Computes MurmurHash64A with the same seed as Redis.
fn murmur(bytes: &[u8]) -> u64 {
    let (times, fold) = (|it: u64| it.wrapping_mul(0xc6a4_a793_5bd1_e995), |it: u64| it ^ it >> 47);
    let (words, tail) = bytes.as_chunks();
    let words = words.iter().map(|word| times(fold(times(u64::from_le_bytes(*word)))));
    let tail = tail.iter().rev().map(|byte| u64::from(*byte)).reduce(|word, byte| word << 8 | byte);
    fold(times(fold(
        words.chain(tail).fold(0xadc8_3b19 ^ times(bytes.len() as u64), |hash, it| times(hash ^ it)),
    )))
}

/// A run of consecutive registers with the same value, in the sparse encoding.
#[derive(Clone, Copy)]
struct Run {
    value: u8,
    len: usize,
}

impl Run {
    /// Decodes the run at the byte offset `at`. Returns the run and the offset of the next run.
    fn at(bytes: &[u8], at: usize) -> Option<(Self, usize)> {
        let (value, more, width) = match *bytes.get(at)? {
            first @ 0..0x40 => (0, first.into(), 1),
            first @ 0x40..0x80 => (0, u16::from_be_bytes([first & 0x3f, *bytes.get(at + 1)?]), 2),
            first => ((first >> 2 & 31) + 1, (first & 3).into(), 1),
        };
        Some((Self { value, len: usize::from(more) + 1 }, at + width))
    }

    fn bytes(self) -> SmallVec<[u8; 2]> {
        match (self.value, self.len.checked_sub(1)) {
            (_, None) => SmallVec::new(),
            (0, Some(more @ 64..)) => (0x4000 | more as u16).to_be_bytes().into(),
            (0, Some(more)) => smallvec::smallvec![more as u8],
            (value, Some(more)) => smallvec::smallvec![0x80 | (value - 1) << 2 | more as u8],
        }
    }
}

/// A HyperLogLog in its stored format. Borrows the stored string, and copies it on the first modification.
pub(super) struct Sketch<'a>(Cow<'a, [u8]>);

impl<'a> Sketch<'a> {
    /// Validates the header of a stored string and wraps the string. For a missing key (`None`), returns an
    /// empty HyperLogLog that counts as changed, so that PFADD stores it.
    pub(super) fn of(string: Option<&'a [u8]>) -> Result<Self, CommandError> {
        let Some(bytes) = string else { return Ok(Self(EMPTY.to_vec().into())) };
        match (bytes.strip_prefix(b"HYLL"), bytes.len()) {
            (Some([0, ..]), DENSE) | (Some([1, ..]), HEAD..) => Ok(Self(bytes.into())),
            _ => Err(NO_SKETCH),
        }
    }

    pub(super) fn is_dense(&self) -> bool {
        self.0[4] == 0
    }

    pub(super) const fn is_changed(&self) -> bool {
        matches!(self.0, Cow::Owned(_))
    }

    /// Returns the cardinality that a Redis server cached in the header, or `None` if the cache is marked as
    /// stale.
    fn cached(&self) -> Option<i64> {
        self.0[8..].first_chunk().copied().map(i64::from_le_bytes).filter(|count| *count >= 0)
    }

    /// Returns the estimated number of distinct elements, without unpacking the registers into a separate
    /// array.
    pub(super) fn count(&self) -> Result<i64, CommandError> {
        if let Some(count) = self.cached() {
            return Ok(count);
        }
        let mut counts = [0; 64];
        if self.is_dense() {
            counts = histogram(self.0[HEAD..].as_chunks().0.iter().map(|&[a, b, c, d, e, f]| {
                let bits = u64::from_le_bytes([a, b, c, d, e, f, 0, 0]);
                core::array::from_fn(|at| (bits >> (6 * at)) as u8)
            }));
        } else {
            self.each_run(|_, run| counts[usize::from(run.value)] += run.len as u16)?;
        }
        Ok(estimate(&counts))
    }

    /// Returns the bytes to store, with the cached cardinality marked as stale.
    pub(super) fn finish(self) -> Vec<u8> {
        let mut bytes = self.0.into_owned();
        bytes[HEAD - 1] |= 0x80;
        bytes
    }

    /// Merges this HyperLogLog into `all`, keeping the maximum of each register.
    pub(super) fn merge_into(&self, all: &mut Registers) -> Result<(), CommandError> {
        if self.is_dense() {
            merge_dense(all, &self.0[HEAD..]);
            return Ok(());
        }
        self.each_run(|first, run| {
            all.0[first..][..run.len].iter_mut().for_each(|it| *it = run.value.max(*it))
        })
    }

    /// Calls `visit` for each run of a sparse HyperLogLog, with the index of the run's first register. Fails
    /// unless the runs cover exactly all registers. A run that extends past the last register is never visited.
    fn each_run(&self, mut visit: impl FnMut(usize, Run)) -> Result<(), CommandError> {
        let (mut first, mut at) = (0, HEAD);
        while let Some((run, next)) = Run::at(&self.0, at).filter(|(run, _)| first + run.len <= REGISTERS) {
            visit(first, run);
            (first, at) = (first + run.len, next);
        }
        if first == REGISTERS && at == self.0.len() { Ok(()) } else { Err(DAMAGED) }
    }

    pub(super) fn registers(&self) -> Result<Registers, CommandError> {
        let mut all = Registers::ZERO;
        self.merge_into(&mut all).map(|()| all)
    }

    /// Replaces all registers with `all`, and switches to the dense encoding.
    pub(super) fn assign(&mut self, all: &Registers) {
        let bytes = self.0.to_mut();
        bytes.resize(DENSE, 0);
        bytes[4] = 0;
        for (six, eight) in bytes[HEAD..].as_chunks_mut::<6>().0.iter_mut().zip(all.0.as_chunks().0) {
            let join =
                |bits: u64, &(low, width): &(u64, u32)| bits & low | bits >> (width / 3) & low << width;
            six.copy_from_slice(&HALVES.iter().rfold(u64::from_le_bytes(*eight), join).to_le_bytes()[..6]);
        }
    }

    /// Sets the register `index` to `value` if its current value is lower. Switches to the dense encoding if
    /// the sparse encoding cannot hold the result.
    pub(super) fn raise(&mut self, index: usize, value: u8) -> Result<(), CommandError> {
        if !self.is_dense() {
            if self.raise_run(index, value)? {
                return Ok(());
            }
            self.assign(&self.registers()?);
        }
        let (at, shift) = (HEAD + index / 4 * 3, index % 4 * 6);
        let four = u32::from_le_bytes([self.0[at], self.0[at + 1], self.0[at + 2], 0]);
        if let Some(more @ 1..) = u32::from(value).checked_sub(four >> shift & 63) {
            self.0.to_mut()[at..at + 3].copy_from_slice(&(four + (more << shift)).to_le_bytes()[..3]);
        }
        Ok(())
    }

    /// Increases a register of a sparse HyperLogLog to at least `value`, by splitting the run that contains the
    /// register. Returns `false` if the HyperLogLog must be converted to the dense encoding instead.
    fn raise_run(&mut self, mut index: usize, value: u8) -> Result<bool, CommandError> {
        let (mut previous, mut start) = (HEAD, HEAD);
        let (old, end) = loop {
            let (run, end) = Run::at(&self.0, start).ok_or(DAMAGED)?;
            let Some(rest) = index.checked_sub(run.len) else { break (run, end) };
            (index, previous, start) = (rest, start, end);
        };
        if old.value >= value || value > MAX_IN_RUN {
            return Ok(old.value >= value);
        }
        let runs =
            [Run { len: index, ..old }, Run { value, len: 1 }, Run { len: old.len - index - 1, ..old }];
        let new: SmallVec<[u8; 5]> = runs.into_iter().flat_map(Run::bytes).collect();
        let fits = self.0.len() + new.len() - (end - start) <= MAX_SPARSE;
        if fits {
            self.0.to_mut().splice(start..end, new);
            join_runs(self.0.to_mut(), previous);
        }
        Ok(fits)
    }
}

/// Merges adjacent runs that have the same value, starting at the byte offset `at`. Like Redis, examines only
/// five runs.
fn join_runs(bytes: &mut Vec<u8>, mut at: usize) -> Option<()> {
    for _ in 0..5 {
        let (one, middle) = Run::at(bytes, at)?;
        let (other, end) = Run::at(bytes, middle)?;
        if one.value != 0 && one.value == other.value && one.len + other.len <= 4 {
            bytes.splice(at..end, Run { len: one.len + other.len, ..one }.bytes());
        } else {
            at = middle;
        }
    }
    Some(())
}
