//! Parses and shows the kinds of values that settings have.

use std::ffi::OsStr;
use std::time::Duration;

use super::row::Shown;
use crate::flags::{self, Usage};

pub(super) fn millis(of: Duration) -> Shown {
    Shown::Number(u64::try_from(of.as_millis()).unwrap_or(u64::MAX))
}

pub(super) fn switch(is_on: bool) -> Shown {
    Shown::Text(if is_on { "yes" } else { "no" })
}

pub(super) fn set<T>(to: &mut T, value: Result<T, Usage>) -> Result<(), Usage> {
    value.map(|value| *to = value)
}

pub(super) fn time(flag: &str, value: &OsStr, least: u64, most: u64) -> Result<Duration, Usage> {
    flags::number(flag, value, least..=most).map(Duration::from_millis)
}

pub(super) fn yes_or_no(flag: &str, value: &OsStr) -> Result<bool, Usage> {
    match &*value.to_string_lossy().to_ascii_lowercase() {
        "yes" | "true" | "1" => Ok(true),
        "no" | "false" | "0" => Ok(false),
        other => Err(Usage::flag(flag, format_args!("'{other}' must be yes or no"))),
    }
}

/// Parses a duration in whole seconds, at most `most`. Returns `None` for 0, which disables the setting.
pub(super) fn seconds(flag: &str, value: &OsStr, most: u64) -> Result<Option<Duration>, Usage> {
    flags::number(flag, value, 0..=most).map(|seconds| (seconds > 0).then(|| Duration::from_secs(seconds)))
}

/// Parses a duration in whole hours, up to a year. Returns `None` for 0, which disables the setting.
pub(super) fn hours(flag: &str, value: &OsStr) -> Result<Option<Duration>, Usage> {
    Ok(seconds(flag, value, 366 * 24)?.map(|time| time * 3600))
}

/// Derives a node id from a host name: the number at the end of its first label, plus `offset`. For example,
/// `q-0.q.svc` with offset 1 gives 1.
pub(super) fn id_of_host(host: &str, offset: u64) -> Result<u64, Usage> {
    let digits = host.split('.').next().and_then(|name| name.rsplit(|c: char| !c.is_ascii_digit()).next());
    match digits.and_then(|digits| digits.parse::<u64>().ok()?.checked_add(offset)) {
        Some(0) => Err(Usage::flag("id", format_args!("the host '{host}' would be node 0; use hostname+1"))),
        Some(id) => Ok(id),
        None => Err(Usage::flag("id", format_args!("the host's name '{host}' does not end in a number"))),
    }
}
