//! Keeps the [`Policy`] of a running node up to date with its TLS settings and certificate files. If the new
//! settings or files are invalid, the old policy stays in effect. The event loop does not read the files
//! itself, but receives each new policy ready to use.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use quorate_tls::internal::own;
use quorate_tls::internal::own::Renewal;

use super::{AuthClients, Files, OwnCertificate, Policy, Side, Tls, TlsSettings, credentials};
use crate::address::{self, Site};
use crate::flags::{Choice, Usage};
use crate::os::clock::unix_ms;
use crate::os::stderr::{Stderr, timestamp};

/// A TLS policy, together with the settings and the file contents from which it was built.
pub(crate) struct Loaded {
    site: Site,
    settings: TlsSettings,
    insecure: bool,
    files: [Files; 2],
    pub(crate) policy: Policy,
}

fn read(tls: &TlsSettings) -> Result<[Files; 2], Usage> {
    Ok([Files::read(&tls.clients, Side::Clients)?, Files::read(&tls.peers, Side::Peers)?])
}

impl Loaded {
    pub(crate) fn new(site: Site, settings: TlsSettings, insecure: bool) -> Result<Self, Usage> {
        settings.check()?;
        settings.check_exposure(insecure, "listen-client", site.listen_client, Side::Clients)?;
        settings.check_exposure(insecure, "listen-peer", site.listen_peer, Side::Peers)?;
        let files = read(&settings)?;
        let host = site.members.get(&site.id).map(|own| address::host(&own.peer));
        let [clients, peers] = credentials::ports(&settings, &files, host)?;
        let is_protected = !insecure && !site.listen_client.ip().is_loopback();
        let policy = Policy { clients, peers, is_protected, settings: settings.clone() };
        Ok(Self { site, settings, insecure, files, policy })
    }

    fn certificates(&self) -> impl Iterator<Item = &OwnCertificate> {
        self.policy.clients.certificate.iter().chain(&self.policy.peers.certificate)
    }

    /// Describes the TLS modes and the certificates' expiry times, for the log.
    fn summary(&self) -> String {
        let tls = &self.settings;
        let modes =
            format!("tls-mode {}, peer-tls-mode {}", Choice::word(tls.mode()), Choice::word(tls.peer_mode()));
        let date = |own: &OwnCertificate| {
            Some(format!("; {} is valid until {}", own.flag, timestamp(own.not_after?)))
        };
        modes + &self.certificates().filter_map(date).collect::<String>()
    }

    /// Returns a warning if `--insecure` lets other machines use a port without authentication.
    fn exposure(&self) -> Option<String> {
        let Self { site, settings, policy, .. } = self;
        let auth = settings.auth_clients();
        let clients = policy.is_protected || (policy.clients.requires_tls && auth == AuthClients::Yes);
        let open: Vec<_> = [
            (site.listen_client, clients, "connect as a client"),
            (site.listen_peer, policy.peers.requires_tls, "act as a member"),
        ]
        .into_iter()
        .filter(|(address, is_guarded, _)| !is_guarded && !address.ip().is_loopback())
        .map(|(address, _, what)| format!("whoever reaches {address} can {what}"))
        .collect();
        (!open.is_empty()).then(|| format!("--insecure: {}", open.join(", and ")))
    }
}

/// The reloadable TLS configuration of a running node. Its methods may block on file I/O, so the event loop's
/// thread must not call them.
pub(crate) struct TlsReloader(Mutex<State>);

struct State {
    loaded: Loaded,
    publish: Box<dyn Fn(Policy) + Send>,
    stderr: Stderr,
    renewal: Renewal,
    failures: u64,
}

impl fmt::Debug for TlsReloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsReloader").finish_non_exhaustive()
    }
}

impl TlsReloader {
    /// Starts a thread that watches the certificate files, and passes each new policy to `publish`. The thread
    /// ends when the returned value is dropped.
    pub(crate) fn start(
        loaded: Loaded,
        stderr: Stderr,
        publish: impl Fn(Policy) + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        if loaded.certificates().next().is_some() {
            stderr.note(format_args!("TLS: {}", loaded.summary()));
        }
        let mut state =
            State { loaded, publish: Box::new(publish), stderr, renewal: Renewal::default(), failures: 0 };
        state.warn_daily();
        let tls_reloader = Arc::new(Self(Mutex::new(state)));
        own::watch(&tls_reloader, |it| it.state().check_files())?;
        Ok(tls_reloader)
    }

    /// Applies `change` to the TLS settings, and reloads their files. After an error, the old policy stays in
    /// effect.
    pub(crate) fn change(&self, change: impl FnOnce(&mut TlsSettings)) -> Result<(), Usage> {
        let mut state = self.state();
        state.change(change).inspect_err(|_| state.failures += 1)
    }

    pub(crate) fn for_probes(&self) -> Option<Arc<dyn Tls>> {
        self.state().loaded.policy.clients.for_probes.clone()
    }

    /// Returns the expiry times of the certificates as `[clients, peers]`, in milliseconds of Unix time.
    pub(crate) fn expiry(&self) -> [Option<u64>; 2] {
        let policy = &self.state().loaded.policy;
        [&policy.clients, &policy.peers].map(|port| port.certificate.as_ref()?.not_after)
    }

    /// Returns whether the latest check found the certificate files unusable.
    pub(crate) fn is_failing(&self) -> bool {
        self.state().renewal.is_failing()
    }

    /// Returns the number of reloads that have failed.
    pub(crate) fn failures(&self) -> u64 {
        self.state().failures
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Ignore mutex poisoning: changes are made on a copy, so a panic leaves the state consistent.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn change(&mut self, change: impl FnOnce(&mut TlsSettings)) -> Result<(), Usage> {
        let mut settings = self.loaded.settings.clone();
        change(&mut settings);
        let new = Loaded::new(self.loaded.site.clone(), settings, self.loaded.insecure)?;
        // Do not replace a working certificate with one that others would reject. If the old certificate is
        // already invalid, accept the new one anyway, so that it does not block other changes.
        let has_failed =
            |old: &OwnCertificate| old.flaw.is_some() || old.not_after.is_some_and(|at| at < unix_ms());
        let worked = |own: &&OwnCertificate| {
            !self.loaded.certificates().any(|old| old.flag == own.flag && has_failed(old))
        };
        if let Some(flaw) = new.certificates().filter(worked).find_map(|own| own.flaw.clone()) {
            return Err(Usage(flaw));
        }
        (self.publish)(new.policy.clone());
        self.stderr.note(format_args!("reloaded: {}", new.summary()));
        self.loaded = new;
        self.warn();
        Ok(())
    }

    fn check_files(&mut self) {
        let is_same = read(&self.loaded.settings).is_ok_and(|files| files == self.loaded.files);
        let error = if is_same { None } else { self.change(|_| ()).err() };
        if let Some(line) = self.renewal.checked(error.map(|it| it.0)) {
            self.failures += 1;
            self.stderr.error(line);
        }
        self.warn_daily();
    }

    fn warn_daily(&mut self) {
        if self.renewal.may_warn(unix_ms()) {
            self.warn();
        }
    }

    fn warn(&self) {
        let of_certificate = |own: &OwnCertificate| match (&own.flaw, own.near_expiry(unix_ms())) {
            (Some(flaw), _) => Some(format!("{flaw}; others will refuse it")),
            (None, Some(at)) => Some(format!("--{}: expires at {}; replace it", own.flag, timestamp(at))),
            (None, None) => None,
        };
        let of_ports = self.loaded.exposure().into_iter().chain(self.loaded.policy.peers.warning.clone());
        for warning in self.loaded.certificates().filter_map(of_certificate).chain(of_ports) {
            self.stderr.warn(warning);
        }
    }
}
