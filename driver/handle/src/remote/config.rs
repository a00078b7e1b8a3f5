//! The settings of a remote client.

use std::time::Duration;

use quorate_core::groups::door_name;
use quorate_core::internal::Protection;
use quorate_core::internal::address::names_loopback;
use quorate_core::internal::methods::*;
use quorate_core::remote;
use quorate_files::internal::clock::micros;

use crate::connection::Security;
use crate::exposure::Exposure;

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
    is_insecure: bool,
    learns_addresses: bool,
    /// The length of the cluster's own name, if that of a group follows it.
    group_at: Option<usize>,
}

impl ClientConfig {
    /// Returns the settings for a client of the cluster with the name `cluster`.
    ///
    /// `addresses` are the ports at which nodes serve clients, each as `host:port`. Any node takes any call, so one address
    /// of a load balancer is enough. The client tries them in this order, and stays at the first that works. Shuffle them to
    /// spread many clients. A host name is resolved again for each connection, and its clients spread over its addresses.
    ///
    /// Once it is connected, the client learns the doors of all members, and tries those too when an address fails. It
    /// waits for none of them, and sends its token to none in plain text.
    pub fn new(cluster: impl Into<String>, addresses: impl IntoIterator<Item = impl ToString>) -> Self {
        Self {
            core: remote::Config::new(cluster, addresses),
            security: Security::Plain,
            is_insecure: false,
            learns_addresses: true,
            group_at: None,
        }
    }

    /// Makes the client call the group `name`, if the addresses are those of hosts with many groups. Any host takes the calls
    /// to any group. Each client has one group and one connection.
    #[must_use]
    pub fn group(mut self, name: impl AsRef<str>) -> Self {
        let cluster = self.group_at.map_or(&*self.core.cluster, |len| &self.core.cluster[..len]);
        (self.group_at, self.core.cluster) = (Some(cluster.len()), door_name(cluster, name.as_ref()));
        self
    }

    /// Sets the token by which the nodes' [`Access`](remote::Access) knows this client, with at most 8 KiB. Unless all
    /// addresses are on loopback, a client with a token also needs `trusting`, or [`insecure`](Self::insecure).
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.core.token = token.into();
        self
    }

    /// Lets the client send its token to other machines in plain text, where whoever sees the traffic can read it.
    #[must_use]
    pub const fn insecure(mut self) -> Self {
        self.is_insecure = true;
        self
    }

    /// Keeps the client from the doors that it would learn from the members, for example because all calls must pass a
    /// proxy.
    #[must_use]
    pub const fn only_given_addresses(mut self) -> Self {
        self.learns_addresses = false;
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
    /// must be valid for the host in the address. The file is read once.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or has no certificate.
    #[cfg(feature = "tls")]
    pub fn trusting(self, authority: impl AsRef<std::path::Path>) -> std::io::Result<Self> {
        let file = quorate_tls::internal::pem::File::read(crate::tls::AUTHORITY, authority.as_ref());
        self.trusting_file(&file.map_err(|it| super::invalid(it.0))?)
    }

    /// Like [`trusting`](Self::trusting), but takes the content of the file.
    ///
    /// # Errors
    ///
    /// `authority` has no certificate.
    #[cfg(feature = "tls")]
    pub fn trusting_pem(self, authority: impl AsRef<[u8]>) -> std::io::Result<Self> {
        self.trusting_file(&quorate_tls::internal::pem::File::new(crate::tls::AUTHORITY, authority.as_ref()))
    }

    #[cfg(feature = "tls")]
    fn trusting_file(self, authority: &quorate_tls::internal::pem::File) -> std::io::Result<Self> {
        let dialler = quorate_tls::internal::credentials::dialler(None, authority)
            .map_err(|it| super::invalid(it.0))?;
        Ok(Self { security: Security::Client(dialler), ..self })
    }

    /// Returns what protects the connections to learned addresses, over the user's `transport` or else over TCP.
    /// Returns `None` if the client must learn none, as with a transport whose addresses may mean anything.
    pub(super) fn protection(&self, transport: Option<Exposure>) -> Option<Protection> {
        let has_tls = match transport {
            None => !self.security.is_plain(),
            Some(Exposure::Tcp { has_tls, .. }) => has_tls,
            Some(Exposure::None | Exposure::Unknown) => return None,
        };
        let in_plain = if self.is_insecure { Protection::Waived } else { Protection::Nothing };
        self.learns_addresses.then_some(if has_tls { Protection::Tls } else { in_plain })
    }

    /// Fails with the reason why these settings cannot be used over the user's `transport`, or else over TCP.
    pub(super) fn check(&self, transport: Option<Exposure>) -> Result<(), String> {
        self.core.validate().map_err(|it| it.0)?;
        let has_port = |address: &&String| {
            quorate_core::internal::address::split(address).is_some_and(|(host, port)| {
                !host.is_empty()
                    && !host.contains(['/', ',', ' '])
                    && port.parse::<u16>().is_ok_and(|it| it > 0)
            })
        };
        let is_plain_tcp = match transport {
            None => match self.core.addresses.iter().find(|it| !has_port(it)) {
                Some(address) => return Err(format!("{address:?} is not one `host:port`")),
                None => self.security.is_plain(),
            },
            Some(port) if self.security.is_plain() => matches!(port, Exposure::Tcp { has_tls: false, .. }),
            Some(_) => {
                return Err("a transport of your own brings its own security, so leave out `trusting`".into());
            }
        };
        let shows_token = is_plain_tcp && !self.is_insecure && !self.core.token.is_empty();
        match self.core.addresses.iter().find(|it| shows_token && !names_loopback(it)) {
            Some(address) => Err(format!(
                "its token would reach {address:?} in plain text; give ClientConfig::trusting for TLS, or \
                 ClientConfig::insecure if you trust the network"
            )),
            None => Ok(()),
        }
    }
}
