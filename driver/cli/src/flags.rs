//! Parses the values of command-line flags. Each error is a single line that names the flag and the bad value,
//! and says how to fix it.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use quorate_core::internal::address::split;
use quorate_core::raft::MAX_ADDRESS;
use quorate_tls::internal::pem::Unusable;

/// A usage error: a one-line message that explains why the command line is invalid.
#[derive(Debug, PartialEq, Eq)]
pub struct Usage(pub String);

impl Usage {
    /// Creates an error of the form `--flag: what`.
    pub fn flag(flag: &str, what: impl Display) -> Self {
        Self(format!("--{flag}: {what}"))
    }

    /// Wraps a parse error from [`lexopt`], and points to the `--help` of `command`.
    pub fn refused(command: &str, error: &lexopt::Error) -> Self {
        Self(format!("{error}; see 'quorate {command} --help'"))
    }

    /// Creates the error for a required flag that is missing.
    pub fn missing(command: &str, flag: &str) -> Self {
        Self(format!("--{flag} is missing; see 'quorate {command} --help'"))
    }
}

impl From<Unusable> for Usage {
    fn from(error: Unusable) -> Self {
        Self(error.0)
    }
}

/// Parses a file path. Rejects an empty value.
pub fn file(flag: &str, value: OsString) -> Result<PathBuf, Usage> {
    if value.is_empty() { Err(Usage::flag(flag, "names no file")) } else { Ok(value.into()) }
}

/// Converts a flag's value to a `String`. Fails if the value is not valid UTF-8.
pub fn text(flag: &str, value: OsString) -> Result<String, Usage> {
    value
        .into_string()
        .map_err(|value| Usage::flag(flag, format_args!("'{}' is not valid UTF-8", value.to_string_lossy())))
}

/// Parses an integer, and checks that it is within `range`.
pub fn number(flag: &str, value: &OsStr, range: RangeInclusive<u64>) -> Result<u64, Usage> {
    let parsed = value.to_str().and_then(|text| text.parse().ok()).filter(|n| range.contains(n));
    parsed.ok_or_else(|| {
        let (least, most) = (range.start(), range.end());
        let value = value.to_string_lossy();
        Usage::flag(flag, format_args!("'{value}' is not a whole number from {least} to {most}"))
    })
}

/// Splits `host:port` (`[host]:port` for IPv6) into the host and the port. Rejects port 0.
pub fn host_port<'a>(flag: &str, text: &'a str) -> Result<(&'a str, u16), Usage> {
    let bad = |why: &str| {
        Usage::flag(flag, format_args!("'{text}' {why}; write host:port, such as 127.0.0.1:7101"))
    };
    let (name, port) = split(text).ok_or_else(|| bad("has no port"))?;
    let port: u16 = port.parse().map_err(|_| bad("has no port from 1 to 65535"))?;
    if port == 0 {
        return Err(bad("has port 0, which nobody can connect to: choose a fixed port"));
    }
    if name.is_empty() || (!text.starts_with('[') && name.contains(':')) {
        return Err(bad("has no host (IPv6 needs brackets: [::1]:7101)"));
    }
    if name.len() > 255 || name.bytes().any(|b| b.is_ascii_whitespace() || b.is_ascii_control() || b == b'/')
    {
        return Err(bad("is not a host name or an IP address"));
    }
    Ok((name, port))
}

/// Checks that `text` is a `host:port` address that other machines can connect to. Rejects wildcard addresses
/// such as `0.0.0.0`, and addresses longer than `MAX_ADDRESS`.
pub fn reachable(flag: &str, text: &str) -> Result<(), Usage> {
    let (host, _) = host_port(flag, text)?;
    if text.len() > MAX_ADDRESS {
        return Err(Usage::flag(flag, format_args!("'{text}' is longer than {MAX_ADDRESS} bytes")));
    }
    if host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_unspecified()) {
        let what = format!("{text} cannot be reached by others; use an address of this machine");
        return Err(Usage::flag(flag, what));
    }
    Ok(())
}

/// Parses a list of client addresses to connect to: `host:port,host:port,…`.
pub fn connect(flag: &str, text: &str) -> Result<Vec<String>, Usage> {
    text.split(',').map(|address| host_port(flag, address).map(|_| address.to_owned())).collect()
}
