//! The kinds of state that a host can run, with what only a driver needs of each.

use std::io::{self, Read};
use std::path::Path;

use quorate_core::internal::{Erased, restorer_of};
use quorate_core::remote::Order;
use quorate_core::replica::{Restorer, StateMachine};
use quorate_core::storage::BackupMeta;
use quorate_core::typed::OnDisk;
use quorate_core::{Model, Typed, groups};
use quorate_files::FromDirectory;
use quorate_files::internal::recovery::backup_file;

use crate::Handle;
use crate::blocking::Threads;
use crate::recover::is_on_disk;
use crate::remote::orders::{Queue, Work, carry_out};

/// The kinds of state that a host can run, each under a name.
///
/// The cluster stores the name of each group's kind, so keep the names in all releases. The types may be renamed.
///
/// ```
/// # use quorate_handle::groups::Kinds;
/// let kinds = Kinds::new().model::<quorate_core::Kv>("cache");
/// ```
#[derive(Debug, Clone, Default)]
pub struct Kinds {
    pub(super) pure: groups::Kinds,
    tools: Vec<Tools>,
}

type SavePlain = fn(&Path, &mut dyn Read) -> io::Result<()>;

#[derive(Debug, Clone)]
pub(super) struct Tools {
    name: String,
    /// Begins an administrator's order at a member of this kind.
    pub(super) carry_out: fn(&Handle<Erased, Threads>, Order, Queue) -> Work,
    /// Fails unless a backup is intact, and this kind can load its state.
    pub(super) check_backup: fn(&mut dyn Read) -> io::Result<BackupMeta>,
    save_plain: Option<SavePlain>,
}

impl Kinds {
    /// Returns an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the model `M` as the kind `name`.
    #[must_use]
    pub fn model<M: Model>(self, name: &str) -> Self {
        Self { pure: self.pure.model::<M>(name), ..self }.with_tools::<Typed<M>>(name, None)
    }

    /// Adds the database `B`, such as `Sqlite<YourApp>`, as the kind `name`.
    #[must_use]
    pub fn database<B: FromDirectory>(self, name: &str) -> Self {
        let open = |directory: &str| B::from_directory(directory.as_ref()).map_err(|it| it.to_string());
        Self { pure: self.pure.database(name, open), ..self }
            .with_tools::<OnDisk<B>>(name, Some(B::save_plain))
    }

    fn with_tools<S: StateMachine>(mut self, name: &str, save_plain: Option<SavePlain>) -> Self {
        self.tools.push(Tools {
            name: name.into(),
            carry_out: |node, order, queue| Box::pin(carry_out(Some(Handle::cast::<S>(node)), order, queue)),
            check_backup: |file| {
                let mut restorer = restorer_of::<S>(is_on_disk::<S>());
                let meta = backup_file::verify(file, |bytes| restorer.push(bytes))?;
                restorer.finish().map(|_| meta).map_err(backup_file::refused_state)
            },
            save_plain,
        });
        self
    }

    pub(super) fn tools(&self, name: &str) -> Option<&Tools> {
        self.tools.iter().find(|it| it.name == name)
    }

    /// Returns the name of each kind, or of the `wanted` one, with the result of loading the backup at `path`.
    #[doc(hidden)]
    pub fn check_backup(&self, path: &Path, wanted: Option<&str>) -> Vec<(&str, io::Result<BackupMeta>)> {
        let check = |tools: &Tools| (tools.check_backup)(&mut std::fs::File::open(path)?);
        let tools = self.tools.iter().filter(|it| wanted.is_none_or(|name| name == it.name));
        tools.map(|it| (it.name.as_str(), check(it))).collect()
    }

    /// Returns the function that writes a backup of the kind `name` as an ordinary database file.
    #[doc(hidden)]
    pub fn save_plain(&self, name: &str) -> Option<SavePlain> {
        self.tools(name)?.save_plain
    }
}

/// For the [hosts in memory](quorate_core::groups), which take a program's own kinds.
impl From<Kinds> for groups::Kinds {
    fn from(kinds: Kinds) -> Self {
        kinds.pure
    }
}
