//! The kinds of state that a host can run.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::any::{TypeId, type_name};
use core::fmt;

use super::access::GroupAccess;
use super::directory::Offer;
use super::names::check_name;
use crate::raft::{CLUSTER_VERSION, Version};
use crate::remote::{self, Access, Door};
use crate::replica::Supervisor;
use crate::replica::erased::{Blueprint, Erased};
use crate::typed::calls::Interface;
use crate::typed::{Database, Model, OnDisk, Typed, TypedMachine};

/// The file descriptors that a member needs at most: for its directory, its lock and its open files. A database needs
/// further ones for its own files and its readers.
const MODEL_DESCRIPTORS: u64 = 10;
const DATABASE_DESCRIPTORS: u64 = 24;

/// Returns the first state of a member. A database is opened in the given directory.
pub type Opener = Arc<dyn Fn(&str) -> Result<Blueprint<Erased>, String> + Send + Sync>;

/// Makes a door with a name and a limit on commands. Without an access and a group's name, the door is for hosts.
pub(super) type DoorMaker = fn(&str, usize, Option<(&GroupAccess, &Kinds, &str)>, Supervisor) -> Door;

#[derive(Clone)]
pub(super) struct Kind {
    pub(super) name: String,
    /// The [`Interface`] with which this kind was added, and its three types.
    interface: TypeId,
    calls: TypeId,
    level: u64,
    pub(super) is_database: bool,
    pub(super) open: Opener,
    pub(super) door: DoorMaker,
    pub(super) level_of: fn(&[u8]) -> u64,
}

impl Kind {
    pub(super) const fn descriptors(&self) -> u64 {
        descriptors_of_member(self.is_database)
    }
}

/// Returns the file descriptors that a member needs at most.
pub const fn descriptors_of_member(is_database: bool) -> u64 {
    if is_database { DATABASE_DESCRIPTORS } else { MODEL_DESCRIPTORS }
}

/// Identifies the commands, the queries and the replies of `I`. A program names a database by a type of its own, which has
/// the same three types as the database's state.
fn calls_of<I: Interface>() -> TypeId {
    TypeId::of::<(I::Command, I::Query, I::Reply)>()
}

pub(super) fn door_of<I: Interface, S>(
    name: &str,
    max_command: usize,
    outer: Option<(&GroupAccess, &Kinds, &str)>,
    supervisor: Supervisor,
) -> Door
where
    S: TypedMachine<Command = I::Command, Query = I::Query>,
{
    let access =
        outer.map_or_else(Access::anyone, |(access, kinds, group)| access.of_group::<I>(kinds, group));
    let door = Door::new::<S>(name, max_command, access, supervisor);
    if outer.is_some() { door } else { door.for_hosts() }
}

/// The kinds of state that a host can run, each under a name.
///
/// The directory stores the name of each group's kind, so keep the names in all releases. The types may be renamed.
#[derive(Clone, Default)]
pub struct Kinds(Vec<Kind>);

impl fmt::Debug for Kinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|it| &it.name)).finish()
    }
}

impl Kinds {
    /// Returns an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the model `M` as the kind `name`.
    #[must_use]
    pub fn model<M: Model>(self, name: &str) -> Self {
        self.with::<M, Typed<M>>(name, false, Arc::new(|_| Ok(Blueprint::erased::<Typed<M>>())))
    }

    /// Adds the database `B` as the kind `name`. `open` opens or creates the database of one member in a directory.
    #[must_use]
    pub fn database<B: Database>(
        self,
        name: &str,
        open: impl Fn(&str) -> Result<B, String> + Send + Sync + 'static,
    ) -> Self {
        let open = move |directory: &str| Ok(Blueprint::erased_on_disk(OnDisk::from(open(directory)?)));
        self.with::<OnDisk<B>, OnDisk<B>>(name, true, Arc::new(open))
    }

    fn with<I: Interface, S>(mut self, name: &str, is_database: bool, open: Opener) -> Self
    where
        S: TypedMachine<Command = I::Command, Query = I::Query>,
    {
        self.0.push(Kind {
            name: name.into(),
            interface: TypeId::of::<I>(),
            calls: calls_of::<I>(),
            level: S::LEVEL,
            is_database,
            open,
            door: door_of::<I, S>,
            level_of: remote::Config::new("", [""]).with_levels_of::<I>().level_of,
        });
        self
    }

    /// Returns the name of the kind whose calls are those of `I`.
    ///
    /// # Errors
    ///
    /// The list has no such kind. The text says so.
    pub fn name_of<I: Interface>(&self) -> Result<&str, String> {
        let mut alike = self.0.iter().filter(|it| it.calls == calls_of::<I>());
        self.name_of_type::<I>()
            .or_else(|| alike.next().filter(|_| alike.next().is_none()).map(|it| it.name.as_str()))
            .ok_or_else(|| format!("the host's `Kinds` lack the type {}; add it there", type_name::<I>()))
    }

    /// Returns the name of the kind that was added with the very type `I`.
    #[doc(hidden)]
    pub fn name_of_type<I: Interface>(&self) -> Option<&str> {
        self.0.iter().find(|it| it.interface == TypeId::of::<I>()).map(|it| it.name.as_str())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Kind> {
        self.0.iter().find(|it| it.name == name)
    }

    /// Fails unless each kind has a name and a type of its own, and each model can be saved.
    pub(super) fn check(&self, supervisor: Supervisor) -> Result<(), String> {
        for (place, kind) in self.0.iter().enumerate() {
            if let Some(other) =
                self.0[..place].iter().find(|it| it.name == kind.name || it.interface == kind.interface)
            {
                return Err(format!(
                    "the kinds {:?} and {:?} have the same name or type; give each its own",
                    other.name, kind.name
                ));
            } else if check_name(&kind.name).is_err() {
                return Err(format!("the kind {:?} needs a name that would suit a group", kind.name));
            } else if !kind.is_database {
                (kind.open)("")?.check(supervisor)?;
            }
        }
        Ok(())
    }

    /// Returns what a host with these kinds and this many `descriptors` can run.
    pub(super) fn offer(&self, descriptors: u64) -> Offer {
        let describe =
            |it: &Kind| (it.name.clone(), (Version::new(CLUSTER_VERSION, it.level), it.descriptors()));
        Offer { descriptors, kinds: self.0.iter().map(describe).collect() }
    }
}
