//! What a node knows about its own certificate, and when it looks at the certificate again.

use std::time::Duration;

/// How often the certificate files are checked for changes. Polling is needed because Kubernetes and
/// cert-manager replace the files without sending a signal.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub const DAY_MS: u64 = 86_400_000;

/// How long before a certificate expires the daily warnings begin, in milliseconds.
pub const NOTICE_MS: u64 = 14 * DAY_MS;

/// The result of checking one of this node's own certificates.
#[derive(Debug, Clone)]
pub struct OwnCertificate {
    /// The name of the setting that gives the certificate's file.
    pub flag: &'static str,
    /// The Unix time in milliseconds at which the certificate expires.
    pub not_after: Option<u64>,
    /// The reason why other nodes or clients will reject the certificate, if there is one.
    pub flaw: Option<String>,
}
