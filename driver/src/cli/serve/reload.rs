//! Reloads a node's settings, and the files that they name, on SIGHUP. If any setting is invalid, all old
//! settings stay in effect.

use std::sync::Weak;

use quorate::gateway::Commands;

use crate::acl_file::{AclFile, AclReloader};
use crate::event_loop::threads::mailbox::{Mailbox, Message};
use crate::flags::Usage;
use crate::monitor::Notifier;
use crate::os::stderr::Stderr;
use crate::settings::sources::Sources;
use crate::settings::{Changes, Chosen};
use crate::tls::TlsReloader;

pub(super) struct Reloader {
    pub(super) sources: Sources,
    /// The settings with which the node started. `last` holds the settings of the latest reload.
    pub(super) first: Chosen,
    pub(super) last: Chosen,
    pub(super) commands: &'static Commands,
    pub(super) tls_reloader: Weak<TlsReloader>,
    pub(super) acl_reloader: Weak<AclReloader>,
    pub(super) mailbox: Mailbox,
    pub(super) notifier: Notifier,
    pub(super) stderr: Stderr,
}

impl Reloader {
    pub(super) fn run(&mut self) {
        self.notifier.reloading();
        if let Err(Usage(why)) = self.reload() {
            self.stderr.error(format_args!("not reloaded, the old settings stay: {why}"));
        }
        self.notifier.send("READY=1");
    }

    fn reload(&mut self) -> Result<(), Usage> {
        let Some(tls_reloader) = self.tls_reloader.upgrade() else { return Ok(()) };
        let Some(acl_reloader) = self.acl_reloader.upgrade() else { return Ok(()) };
        let new = self.sources.gather()?;
        let users = AclFile::read(new.settings.aclfile.as_deref(), self.commands)?;
        let fixed: Vec<_> =
            new.differences(&self.first, Changes::Start).into_iter().map(|(name, _)| name).collect();
        if !fixed.is_empty() {
            self.stderr.warn(format_args!("only a restart changes {}", fixed.join(", ")));
        }
        tls_reloader.change(|tls| tls.clone_from(&new.settings.tls))?;
        if new.settings.aclfile.is_some() || self.last.settings.aclfile.is_some() {
            self.stderr.audit("audit: SIGHUP reloaded the users of the aclfile");
            acl_reloader.adopt(users);
        }
        for (name, value) in
            [Changes::Set, Changes::Reload].into_iter().flat_map(|by| new.differences(&self.last, by))
        {
            self.stderr.note(format_args!("SIGHUP changes {name} to '{value}'"));
        }
        // Send only the settings that differ from the last reload, so that a value changed by CONFIG SET stays
        // unless the file changes it too.
        self.mailbox.post(Message::Settings(new.differences(&self.last, Changes::Set)));
        self.last = new;
        Ok(())
    }
}
