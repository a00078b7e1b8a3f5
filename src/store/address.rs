//! Parses the client addresses of nodes, which the gateway and the shard table both show to clients.

/// Splits `host:port`. An IPv6 host is returned without brackets.
pub(crate) fn split_address(address: &str) -> (&str, i64) {
    let (host, port) = crate::internal::address::split(address).unwrap_or((address, "0"));
    // Earlier builds stored addresses without validating them. Cut the host at the first separator, so that it
    // cannot inject a field or a line into CLUSTER NODES or INFO.
    (host.split(is_separator).next().unwrap_or(host), port.parse::<u16>().map_or(0, i64::from))
}

/// Whether a character ends a field in the lines of CLUSTER NODES and INFO.
pub(crate) fn is_separator(c: char) -> bool {
    c.is_whitespace() || c.is_control() || matches!(c, ',' | '@')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_split_at_their_last_colon() {
        assert_eq!(split_address("127.0.0.1:7101"), ("127.0.0.1", 7101));
        assert_eq!(split_address("[::1]:7101"), ("::1", 7101));
        assert_eq!(split_address("host"), ("host", 0));
        assert_eq!(split_address("host\nforged line:1"), ("host", 1));
        assert_eq!(split_address("host:99999"), ("host", 0));
    }
}
