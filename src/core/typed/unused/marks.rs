//! The mark of an unused field in encoded bytes.
//!
//! A marked field has two bytes for the length of its name, although one would do. For example, `memo` is `64 6d656d6f`, and
//! `79 0004 6d656d6f` with the mark. Both are the same text to any CBOR decoder, so earlier releases and other tools read
//! marked values as they read others.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::typed::fields::{BREAK, Head, LIST, MAP, MAX_DEPTH, TAG, TEXT, end_of, head};
use crate::typed::quick::append_head;

/// The first two bytes of a marked name. The third is its length.
const MARK: [u8; 2] = [TEXT << 5 | 25, 0];

/// The limits on the [forms](each_form) of a command beyond the first two: their number, and their bytes together.
const MAX_FORMS: usize = 256;
const FORM_BYTES: usize = 1 << 20;

/// Marks the name at the end of `out`, which begins at the offset `start`. A name of more than 255 bytes gets no mark.
#[inline]
pub(in crate::typed) fn mark(out: &mut Vec<u8>, start: usize) {
    planted!("unused-field-has-no-mark" => return);
    if let Some(Head { major: TEXT, argument: Some(len @ ..256), end }) = head(out, start) {
        out.splice(start..end, [MARK[0], MARK[1], len as u8]);
    }
}

/// Returns the name at the start of `bytes`, if it is marked.
#[inline]
pub(in crate::typed) fn marked_name(bytes: &[u8]) -> Option<&[u8]> {
    let (len, rest) = bytes.strip_prefix(&MARK)?.split_first()?;
    rest.get(..usize::from(*len))
}

pub(in crate::typed) fn may_have_marks(bytes: &[u8]) -> bool {
    // Without an early end, the compiler compares many bytes at once.
    bytes.array_windows().fold(false, |found, [a, b]| found | (*a == MARK[0]) & (*b == MARK[1]))
}

/// Returns `bytes` without marks, and without each marked field for whose name `drops` returns `true`. Malformed bytes stay
/// as they are.
pub(in crate::typed) fn unmarked<'a>(
    bytes: &'a [u8],
    mut drops: impl FnMut(&'a [u8]) -> bool,
) -> Cow<'a, [u8]> {
    let mut out = Vec::new();
    if may_have_marks(bytes) && copy(bytes, 0, 0, &mut drops, &mut out) == Some(bytes.len()) {
        return Cow::Owned(out);
    }
    Cow::Borrowed(bytes)
}

/// Appends the item at the offset `at` to `out`, and returns the offset after it.
fn copy<'a>(
    bytes: &'a [u8],
    at: usize,
    depth: usize,
    drops: &mut dyn FnMut(&'a [u8]) -> bool,
    out: &mut Vec<u8>,
) -> Option<usize> {
    let Head { major, argument, end: content } = head(bytes, at).filter(|_| depth < MAX_DEPTH)?;
    if !matches!(major, LIST | MAP | TAG) {
        let end = end_of(bytes, at, depth)?;
        out.extend_from_slice(&bytes[at..end]);
        return Some(end);
    }
    let old_head = out.len()..out.len() + content - at;
    out.extend_from_slice(&bytes[at..content]);
    let (mut next, mut dropped) = (content, 0);
    for _ in 0..if major == TAG { 1 } else { argument.unwrap_or(u64::MAX) } {
        if argument.is_none() && *bytes.get(next)? == BREAK {
            out.push(BREAK);
            return Some(next + 1);
        }
        if major == MAP {
            let name = marked_name(bytes.get(next..)?);
            if name.is_some_and(&mut *drops) {
                next = end_of(bytes, end_of(bytes, next, depth)?, depth)?;
                dropped += 1;
                continue;
            } else if let Some(name) = name {
                append_head(TEXT, name.len() as u64, out);
                out.extend_from_slice(name);
                next = end_of(bytes, next, depth)?;
            } else {
                next = copy(bytes, next, depth + 1, drops, out)?;
            }
        }
        next = copy(bytes, next, depth + 1, drops, out)?;
    }
    if dropped > 0 {
        let mut new_head = Vec::new();
        append_head(MAP, argument? - dropped, &mut new_head);
        out.splice(old_head, new_head);
    }
    Some(next)
}

/// See [`Program::each_form`](crate::replica::Program::each_form).
pub(in crate::typed) fn each_form(command: &[u8], is_wanted: &mut dyn FnMut(&[u8]) -> bool) {
    // New fields tend to come last, so the last names are the first to be left out.
    let mut names = Vec::new();
    let with_all = unmarked(command, |name| {
        names.retain(|it| *it != name);
        names.insert(0, name);
        names.truncate(MAX_FORMS.ilog2() as usize);
        false
    });
    if is_wanted(&with_all) || names.is_empty() || is_wanted(&unmarked(command, |_| true)) {
        return;
    }
    for subset in 1..(1 << names.len()).min(FORM_BYTES / command.len()) {
        let drops = |name| names.iter().position(|it| *it == name).is_some_and(|at| subset >> at & 1 == 1);
        if is_wanted(&unmarked(command, drops)) {
            return;
        }
    }
}
