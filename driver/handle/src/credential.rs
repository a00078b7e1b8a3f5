//! The settings by which the nodes of a cluster prove themselves to each other.

use std::fmt;

use crate::connection::Security;

/// A node's secrets or certificates. Its `Debug` shows neither.
#[derive(Clone, Default)]
pub(crate) struct Credential {
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<crate::Tls>,
    #[cfg(feature = "tls")]
    pub(crate) secret: Option<Vec<u8>>,
    #[cfg(feature = "tls")]
    pub(crate) former_secret: Option<Vec<u8>>,
    pub(crate) was_insecure: bool,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").finish_non_exhaustive()
    }
}

impl Credential {
    /// Returns the security of the connections between nodes, or the reason why the settings give none.
    #[cfg(feature = "tls")]
    pub(crate) fn security(&self) -> Result<Security, String> {
        let security = match (&self.tls, &self.secret) {
            (Some(_), Some(_)) => return Err("give Config::secret or Config::tls, and not both".into()),
            (_, None) if self.former_secret.is_some() => {
                return Err("Config::former_secret needs the new secret in Config::secret".into());
            }
            (None, None) if self.was_insecure => {
                return Err("Config::formerly_insecure needs Config::secret or Config::tls".into());
            }
            (None, None) => return Ok(Security::Plain),
            (Some(tls), None) => Security::Peers(tls.clone()),
            (None, Some(secret)) => {
                let all = [secret].into_iter().chain(&self.former_secret).map(Vec::as_slice);
                Security::Secret(quorate_tls::internal::secret::for_secrets(all).map_err(|it| it.0)?.into())
            }
        };
        Ok(if self.was_insecure { Security::OrPlain(security.into()) } else { security })
    }

    #[cfg(not(feature = "tls"))]
    #[allow(clippy::unnecessary_wraps, clippy::unused_self, reason = "it can fail with the feature `tls`")]
    pub(crate) fn security(&self) -> Result<Security, String> {
        Ok(Security::Plain)
    }
}
