//! One setting: how it is set, shown and changed.

use std::ffi::OsString;

use super::{Chosen, Settings};
use crate::flags::Usage;

/// What changes a setting while the node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Changes {
    /// Nothing.
    Start,
    /// SIGHUP.
    Reload,
    /// SIGHUP and CONFIG SET.
    Set,
}

/// One setting.
#[derive(Debug)]
pub(crate) struct SettingSpec {
    pub(crate) name: &'static str,
    /// The placeholder of the value in the help. Empty for a switch.
    pub(crate) value: &'static str,
    pub(crate) help: &'static str,
    pub(crate) changes: Changes,
    set: fn(&mut Chosen, &str, OsString) -> Result<(), Usage>,
    /// Shows the value for CONFIG GET and the help. `None` if the setting has no default to show.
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
    /// As in Redis's replies: numbers are digits.
    pub(super) fn plain(&self) -> String {
        match self {
            Self::Number(number) | Self::Bytes(number) => number.to_string(),
            Self::Text(text) => (*text).into(),
            Self::Own(text) => text.clone(),
            Self::Path(path) => path.as_ref().map_or_else(String::new, |path| path.display().to_string()),
        }
    }

    /// As one would write it.
    pub(super) fn short(&self) -> String {
        match self {
            Self::Bytes(bytes) if *bytes > 0 && bytes % (1 << 20) == 0 => format!("{}MiB", bytes >> 20),
            Self::Path(None) => "none".into(),
            other => other.plain(),
        }
    }
}

/// A row that is shown nowhere but in the help.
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

    /// The default as one would write it.
    pub(crate) fn default(&self) -> Option<String> {
        self.show.map(|show| show(&Settings::default()).short())
    }

    /// Gives the setting a value, as text.
    pub(crate) fn set(&self, to: &mut Chosen, value: OsString) -> Result<(), Usage> {
        (self.set)(to, self.name, value)
    }
}
