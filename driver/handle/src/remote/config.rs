//! The settings of a remote client.

use std::time::Duration;

use quorate_core::remote;
use quorate_files::clock::micros;

use crate::connection::Security;

/// The settings of a remote [`Client`](crate::Client). Their `Debug` leaves out the token.
///
/// ```
/// # use quorate_handle::ClientConfig;
/// let config = ClientConfig::new("shop", ["a:7300", "b:7300", "c:7300"]).token("a long secret");
/// ```
#[derive(Debug, Clone)]
pub struct ClientConfig {
    pub(super) core: remote::Config,
    pub(super) security: Security,
}

impl ClientConfig {
    /// Returns the settings for a client of the cluster with the name `cluster`.
    ///
    /// `addresses` are the ports at which nodes serve clients, each as `host:port`. Any node takes any call, so one address
    /// of a load balancer is enough. The client tries them in this order, and stays at the first that works. Shuffle them to
    /// spread many clients. A host name is resolved again for each connection.
    pub fn new(cluster: impl Into<String>, addresses: impl IntoIterator<Item = impl ToString>) -> Self {
        Self { core: remote::Config::new(cluster, addresses), security: Security::Plain }
    }

    /// Sets the token by which the nodes' [`Access`](remote::Access) knows this client, with at most 8 KiB. Without
    /// TLS, whoever can see the traffic can read it.
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.core.token = token.into();
        self
    }

    /// Sets how long a call is retried before it fails. The default is 10 s, and the minimum is 1 ms. One node gets at
    /// most half of that time, and counts as lost if it is silent for a fifth of it, or for 2 s if that is longer.
    #[must_use]
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.core.call_timeout = micros(timeout);
        self
    }

    /// Uses TLS, and accepts only nodes with a certificate from one of the CAs in the PEM file `authority`. That certificate
    /// must be valid for the host in the address. The file is read once. Needs the feature `tls`.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or has no certificate.
    #[cfg(feature = "tls")]
    pub fn trusting(self, authority: impl AsRef<std::path::Path>) -> std::io::Result<Self> {
        let file = quorate_tls::pem::File::read(crate::tls::AUTHORITY, authority.as_ref());
        self.trusting_file(&file.map_err(|it| super::invalid(it.0))?)
    }

    /// Like [`trusting`](Self::trusting), but takes the content of the file.
    ///
    /// # Errors
    ///
    /// `authority` has no certificate.
    #[cfg(feature = "tls")]
    pub fn trusting_pem(self, authority: impl AsRef<[u8]>) -> std::io::Result<Self> {
        self.trusting_file(&quorate_tls::pem::File::new(crate::tls::AUTHORITY, authority.as_ref()))
    }

    #[cfg(feature = "tls")]
    fn trusting_file(self, authority: &quorate_tls::pem::File) -> std::io::Result<Self> {
        let dialler =
            quorate_tls::credentials::dialler(None, authority).map_err(|it| super::invalid(it.0))?;
        Ok(Self { security: Security::Client(dialler), ..self })
    }

    /// Returns the security for connections by TCP. Fails if an address is no `host:port`.
    #[doc(hidden)]
    pub fn over_tcp(&self) -> std::io::Result<Security> {
        let has_port = |address: &&String| {
            address.rsplit_once(':').is_some_and(|(host, port)| {
                !host.is_empty()
                    && !host.contains(['/', ',', ' '])
                    && port.parse::<u16>().is_ok_and(|it| it > 0)
            })
        };
        match self.core.addresses.iter().find(|it| !has_port(it)) {
            Some(address) => {
                Err(super::invalid(format!("no client was started: {address:?} is not one `host:port`")))
            }
            None => Ok(self.security.clone()),
        }
    }

    /// Fails if the settings ask for TLS, which a transport of the user's would ignore.
    #[doc(hidden)]
    pub fn over_transport(&self) -> std::io::Result<()> {
        if matches!(self.security, Security::Plain) {
            return Ok(());
        }
        Err(super::invalid(
            "no client was started: a transport of your own brings its own security, so leave out `trusting`",
        ))
    }
}
