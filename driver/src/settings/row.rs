//! Defines `SettingSpec`, which describes how one setting is parsed and displayed, and whether it can change at
//! runtime.

use std::ffi::OsString;

use super::{Chosen, Settings};
use crate::flags::Usage;

/// How a setting can be changed while the node is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Changes {
    /// The setting is read only at startup, so a change needs a restart.
    Start,
    /// The setting can be changed by a reload (SIGHUP).
    Reload,
    /// The setting can be changed by a reload (SIGHUP) or by `CONFIG SET`.
    Set,
}

/// The description of one setting: its name, help text, parser and formatter.
#[derive(Debug)]
pub(crate) struct SettingSpec {
    pub(crate) name: &'static str,
    /// The placeholder for the value in `--help`. Empty for a flag that takes no value.
    pub(crate) value: &'static str,
    pub(crate) help: &'static str,
    pub(crate) changes: Changes,
    set: fn(&mut Chosen, &str, OsString) -> Result<(), Usage>,
    /// Returns the current value, for `CONFIG GET` and for the default in `--help`. `None` if the setting has
    /// no value to show.
    pub(super) show: Option<fn(&Settings) -> Shown>,
}

/// A setting's value, for display.
pub(super) enum Shown {
    Number(u64),
    Bytes(u64),
    Text(&'static str),
    Own(String),
    Path(Option<std::path::PathBuf>),
}

impl Shown {
    /// Formats the value as Redis does in `CONFIG GET`, with sizes as plain numbers of bytes.
    pub(super) fn plain(&self) -> String {
        match self {
            Self::Number(number) | Self::Bytes(number) => number.to_string(),
            Self::Text(text) => (*text).into(),
            Self::Own(text) => text.clone(),
            Self::Path(path) => path.as_ref().map_or_else(String::new, |path| path.display().to_string()),
        }
    }

    /// Formats the value as a user would type it, for example `64MiB`.
    pub(super) fn short(&self) -> String {
        match self {
            Self::Bytes(bytes) if *bytes > 0 && bytes % (1 << 20) == 0 => format!("{}MiB", bytes >> 20),
            Self::Path(None) => "none".into(),
            other => other.plain(),
        }
    }
}

/// Creates the spec of a setting that appears in `--help`, but has no default and is not shown by `CONFIG GET`.
pub(super) const fn about(
    name: &'static str,
    value: &'static str,
    set: fn(&mut Chosen, &str, OsString) -> Result<(), Usage>,
    help: &'static str,
) -> SettingSpec {
    SettingSpec { name, value, help, changes: Changes::Start, set, show: None }
}

pub(super) const fn setting(
    name: &'static str,
    value: &'static str,
    set: fn(&mut Chosen, &str, OsString) -> Result<(), Usage>,
    show: fn(&Settings) -> Shown,
    help: &'static str,
) -> SettingSpec {
    SettingSpec { name, value, help, changes: Changes::Start, set, show: Some(show) }
}

impl SettingSpec {
    pub(super) const fn by(self, changes: Changes) -> Self {
        Self { changes, ..self }
    }

    /// Returns the default value as a user would type it.
    pub(crate) fn default(&self) -> Option<String> {
        self.show.map(|show| show(&Settings::default()).short())
    }

    /// Parses `value` and stores it in `to`.
    pub(crate) fn set(&self, to: &mut Chosen, value: OsString) -> Result<(), Usage> {
        (self.set)(to, self.name, value)
    }
}
