//! Keeps the [`Policy`] of a running node up to date with its settings and their files. If new ones are
//! wrong, the old ones stay. The event loop reads no file: it receives each finished policy.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io, thread};

use super::{AuthClients, Files, OwnCertificate, Policy, Side, Tls, TlsSettings, credentials};
use crate::address::{self, Site};
use crate::flags::{Choice, Usage};
use crate::os::clock::unix_ms;
use crate::os::stderr::{Stderr, timestamp};

/// How often the files are read. Kubernetes and cert-manager replace them, and send no signal.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const DAY_MS: u64 = 86_400_000;

/// From this long before a certificate expires, a warning is logged each day.
const NOTICE_MS: u64 = 14 * DAY_MS;

/// A policy, and the settings and files from which it was built.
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

    /// The modes and the dates, for the log.
    fn summary(&self) -> String {
        let tls = &self.settings;
        let modes =
            format!("tls-mode {}, peer-tls-mode {}", Choice::word(tls.mode()), Choice::word(tls.peer_mode()));
        let date = |own: &OwnCertificate| {
            Some(format!("; {} is valid until {}", own.flag, timestamp(own.not_after?)))
        };
        modes + &self.certificates().filter_map(date).collect::<String>()
    }

    /// The warning about ports that other machines can use without authentication.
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

/// The TLS of a running node, for any thread but the event loop's.
pub(crate) struct TlsReloader(Mutex<State>);

struct State {
    loaded: Loaded,
    publish: Box<dyn Fn(Policy) + Send>,
    stderr: Stderr,
    /// Why the last checks of the files failed, and how many failed in a row.
    failure: Option<(Usage, u32)>,
    failures: u64,
    /// When to check the expiry dates again, in milliseconds of Unix time.
    next_warning: u64,
}

impl fmt::Debug for TlsReloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsReloader").finish_non_exhaustive()
    }
}

impl TlsReloader {
    /// Watches the files for as long as the result lives, and gives each new policy to `publish`.
    pub(crate) fn start(
        loaded: Loaded,
        stderr: Stderr,
        publish: impl Fn(Policy) + Send + 'static,
    ) -> io::Result<Arc<Self>> {
        if loaded.certificates().next().is_some() {
            stderr.note(format_args!("TLS: {}", loaded.summary()));
        }
        let mut state =
            State { loaded, publish: Box::new(publish), stderr, failure: None, failures: 0, next_warning: 0 };
        state.warn();
        let tls_reloader = Arc::new(Self(Mutex::new(state)));
        let weak = Arc::downgrade(&tls_reloader);
        thread::Builder::new().name("certificates".into()).spawn(move || {
            loop {
                thread::sleep(CHECK_INTERVAL);
                let Some(tls_reloader) = weak.upgrade() else { return };
                tls_reloader.state().check_files();
            }
        })?;
        Ok(tls_reloader)
    }

    /// Changes the settings, and reads their files.
    pub(crate) fn change(&self, change: impl FnOnce(&mut TlsSettings)) -> Result<(), Usage> {
        let mut state = self.state();
        state.change(change).inspect_err(|_| state.failures += 1)
    }

    /// How this node connects to the client ports of others.
    pub(crate) fn dialler(&self) -> Option<Arc<dyn Tls>> {
        self.state().loaded.policy.clients.dial.clone()
    }

    pub(crate) fn for_probes(&self) -> Option<Arc<dyn Tls>> {
        self.state().loaded.policy.clients.for_probes.clone()
    }

    /// When the certificates for clients and for peers expire, in milliseconds of Unix time.
    pub(crate) fn expiry(&self) -> [Option<u64>; 2] {
        let policy = &self.state().loaded.policy;
        [&policy.clients, &policy.peers].map(|port| port.certificate.as_ref()?.not_after)
    }

    /// Whether the last check has refused the files.
    pub(crate) fn is_failing(&self) -> bool {
        self.state().failure.is_some()
    }

    /// How many reloads have failed.
    pub(crate) fn failures(&self) -> u64 {
        self.state().failures
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A change is made on a copy, so a panic leaves the state whole.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn change(&mut self, change: impl FnOnce(&mut TlsSettings)) -> Result<(), Usage> {
        let mut settings = self.loaded.settings.clone();
        change(&mut settings);
        let new = Loaded::new(self.loaded.site.clone(), settings, self.loaded.insecure)?;
        // A certificate that others will refuse does not replace one that works. One that has failed
        // already does not stand in the way of other changes.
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
        let before = self.failure.take();
        if !is_same && let Err(error) = self.change(|_| ()) {
            let count =
                before.filter(|(old, _)| *old == error).map_or(1, |(_, count)| count.saturating_add(1));
            // The first failure is not logged, because a certificate and its key are replaced one after the
            // other.
            if count == 2 {
                self.failures += 1;
                self.stderr.error(format_args!("not reloaded, the old certificates stay: {}", error.0));
            }
            self.failure = Some((error, count));
        }
        if unix_ms() >= self.next_warning {
            self.warn();
        }
    }

    fn warn(&mut self) {
        let now = unix_ms();
        self.next_warning = now + DAY_MS;
        let of_certificate = |own: &OwnCertificate| match (&own.flaw, own.not_after) {
            (Some(flaw), _) => Some(format!("{flaw}; others will refuse it")),
            (None, Some(at)) if at < now + NOTICE_MS => {
                Some(format!("--{}: expires at {}; replace it", own.flag, timestamp(at)))
            }
            (None, _) => None,
        };
        let of_ports = self.loaded.exposure().into_iter().chain(self.loaded.policy.peers.warning.clone());
        for warning in self.loaded.certificates().filter_map(of_certificate).chain(of_ports) {
            self.stderr.warn(warning);
        }
    }
}
