//! Splits and joins addresses of the form `host:port`.

use alloc::format;
use alloc::string::String;
use core::fmt::Display;
use core::net::IpAddr;

/// Splits `address` at its last colon, and removes the brackets of an IPv6 host. Redis's redirects have such hosts without
/// brackets, so those are split too.
pub fn split(address: &str) -> Option<(&str, &str)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host), port))
}

/// Returns the host of `address`, which is all of it if it has no port.
pub fn host(address: &str) -> &str {
    split(address).map_or(address, |(host, _)| host)
}

/// Returns whether the `host:port` in `address` is this machine's loopback. A name is not resolved, because that blocks,
/// and its answer can change. So the only such name is `localhost`.
pub fn names_loopback(address: &str) -> bool {
    let host = host(address);
    host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

/// Returns `host:port`, with brackets around an IPv6 host.
pub fn join(host: &str, port: impl Display) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Returns the address of a redirect as a socket takes it: `::1:6379` becomes `[::1]:6379`.
pub fn bracketed(address: &str) -> String {
    split(address).map_or_else(|| address.into(), |(host, port)| join(host, port))
}

#[test]
fn ipv6_host_loses_its_brackets_in_a_split_and_gets_them_in_a_join() {
    assert_eq!(
        ["a:1", "[::1]:1", "::1:1"].map(split),
        [Some(("a", "1")), Some(("::1", "1")), Some(("::1", "1"))]
    );
    assert_eq!(["a:1", "[::1]:1", "::1:1", "a"].map(bracketed), ["a:1", "[::1]:1", "[::1]:1", "a"]);
    assert_eq!(["a:1", "a"].map(host), ["a", "a"]);
}
