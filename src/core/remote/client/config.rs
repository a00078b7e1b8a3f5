//! The settings of a client.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use crate::clerk;
use crate::raft::ConfigError;
use crate::remote::known_doors::Protection;
use crate::remote::wire::MAX_TOKEN;
use crate::time::Micros;
use crate::typed::{self, calls::Interface};

/// The most writes in flight, which is also what a door takes from one connection.
const WINDOW: usize = 1 << 10;

/// The time without a write after which a client confirms its session. The client does not know the cluster's TTL.
const LONG_REST: Micros = 5_000_000;

/// The settings of a [`Client`](super::Client). Their `Debug` leaves out the token.
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// The name of the cluster, with at most 255 bytes.
    pub cluster: String,
    /// The addresses of doors, of which there must be at least one. The client stays at the first that serves it.
    pub addresses: Vec<String>,
    /// What the client shows to an [`Access`](crate::remote::Access), with at most 8 KiB. Empty by default.
    pub token: String,
    /// How long a call is retried before it fails, in microseconds. The default is 10 s, and the minimum is 1 ms.
    pub call_timeout: Micros,
    /// Returns the feature level of an encoded command.
    pub(crate) level_of: fn(&[u8]) -> u64,
    /// The time without a write after which the client confirms its session.
    pub(crate) long_rest: Micros,
    /// `None` if the client uses only its `addresses`. Only its driver can know whether others are safe.
    pub(in crate::remote) protection: Option<Protection>,
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("cluster", &self.cluster)
            .field("addresses", &self.addresses)
            .field("call_timeout", &self.call_timeout)
            .finish_non_exhaustive()
    }
}

impl Config {
    /// Returns the default settings for a client of the cluster with the name `cluster`.
    pub fn new(cluster: impl Into<String>, addresses: impl IntoIterator<Item = impl ToString>) -> Self {
        let addresses = addresses.into_iter().map(|it| it.to_string()).collect();
        Self {
            cluster: cluster.into(),
            addresses,
            token: String::new(),
            call_timeout: 10_000_000,
            level_of: |_| 0,
            long_rest: LONG_REST,
            protection: None,
        }
    }

    /// Tells the client the [levels](Interface::level_of) of its commands. A command above the cluster's level then fails as
    /// [`NotUpgraded`](clerk::CallError::NotUpgraded) even at a node whose build cannot read it.
    #[must_use]
    pub fn with_levels_of<I: Interface>(self) -> Self {
        Self { level_of: |command| typed::decode_checked(command).map_or(0, |it| I::level_of(&it)), ..self }
    }

    /// Lets the client use the doors that the members publish, if its connections are TCP with this `protection`.
    pub(crate) fn learning(self, protection: Option<Protection>) -> Self {
        Self { protection, ..self }
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let flaw = if self.addresses.is_empty() {
            "a client needs the address of at least one node's port for clients"
        } else if self.cluster.len() > 255 {
            "the name of a cluster has at most 255 bytes"
        } else if self.token.len() > MAX_TOKEN {
            "a token has at most 8,192 bytes"
        } else if self.call_timeout < 1_000 {
            "the timeout of a call must be at least a millisecond"
        } else {
            return Ok(());
        };
        Err(ConfigError(flaw))
    }

    /// The clerk's "nodes" are the numbers of the addresses, which the client gives it.
    ///
    /// An attempt gets half of the time, so a call has a second chance at a node that is alive but stuck. A node that is
    /// dead or cut off is noticed much sooner, without cutting a slow call short.
    pub(super) fn clerk(&self, nonce: u128) -> clerk::Config {
        clerk::Config {
            call_timeout: self.call_timeout,
            attempt_timeout: self.call_timeout / 2,
            max_window: WINDOW,
            starts_slowly: true,
            long_rest: self.long_rest,
            ..clerk::Config::new([], nonce)
        }
    }
}
