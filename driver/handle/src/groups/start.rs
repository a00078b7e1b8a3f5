//! Checks the settings and the data directory of a host, and creates its runner.

use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;
use std::task::Waker;

use quorate_core::Typed;
use quorate_core::groups::{self, Directory, MemberId};
use quorate_core::internal::Blueprint;
use quorate_core::replica::Supervisor;
use quorate_core::time::Now;
use quorate_files::internal::{Pools, max_open_files};

use super::folders::Folders;
use super::handle::{Owner, Shared};
use super::mailbox::Mailbox;
use super::{Host, Kinds, Runner};
use crate::blocking::Threads;
use crate::board::Board;
use crate::driver::Driver;
use crate::exposure::Exposure;
use crate::harness::{Harness, Runtime};
use crate::host::{Site, unix_ms};
use crate::random::random;
use crate::{Config, Handle, StartError};

/// The file descriptors that a host keeps for itself, beside the quarter that it leaves to its program and its clients.
const OWN_DESCRIPTORS: u64 = 128;

/// Returns the file descriptors that the members may use together, if that is enough for the `needed` ones.
fn share_of_descriptors(limit: usize, needed: u64) -> Result<u64, String> {
    let share = (limit.min(1 << 30) as u64 / 4 * 3).saturating_sub(OWN_DESCRIPTORS);
    if needed.max(1) <= share {
        return Ok(share);
    }
    Err(format!(
        "this process may open {limit} files, and its members need a limit of at least {}; raise `ulimit -n`, or `LimitNOFILE` \
         under systemd",
        (needed.max(OWN_DESCRIPTORS) + OWN_DESCRIPTORS).div_ceil(3) * 4
    ))
}

impl Runner {
    /// Creates a host whose peers reach it at `port`. The clock of its steps must begin at 0. `waker` is woken whenever a turn
    /// is needed.
    pub fn start<D: Driver>(
        config: Config,
        (directory, port): (&Path, Exposure),
        kinds: Kinds,
        supervisor: Supervisor,
        waker: Waker,
    ) -> Result<(Self, Host<D>), StartError> {
        let runner = Self::start_with(config, (directory, port), kinds, Runtime::of::<D>(supervisor), waker)?;
        let host = Host(Arc::new(Owner(Arc::clone(&runner.shared))), PhantomData);
        Ok((runner, host))
    }

    /// Does the work of `start`. Without a type parameter, this function and the whole host are compiled with this crate.
    fn start_with(
        mut config: Config,
        (path, port): (&Path, Exposure),
        kinds: Kinds,
        mut runtime: Runtime,
        waker: Waker,
    ) -> Result<Self, StartError> {
        config.check_for_host()?;
        groups::Config::adapt(&mut config.node);
        let (folders, files) = Folders::open(path)?;
        let members = folders.members().map_err(StartError::Open)?;
        let needed = members.iter().map(|it| it.1).sum();
        let descriptors = share_of_descriptors(max_open_files(), needed).map_err(StartError::Config)?;
        runtime.pools = Some(Pools::start().map_err(StartError::System)?);

        let (mailbox, random) = (Arc::new(Mailbox::new(waker)), random().map_err(StartError::System)?);
        let mut settings = None;
        let (harness, directory) = Harness::start(
            config.clone(),
            Site { storage: files.into(), database: None, port },
            Blueprint::erased::<Typed<Directory>>(),
            (&runtime, Now::new(0, unix_ms(config.wall_clock))),
            mailbox.waker_of(MemberId::DIRECTORY),
            |it| settings = Some(groups::Config::new(it, descriptors, random)),
        )?;
        let (settings, members) =
            (settings.expect("a node has settings"), members.into_iter().map(|it| it.0));
        let machine = groups::Host::new(settings, kinds.pure.clone(), directory, members, runtime.supervisor);
        let shared = Shared {
            mailbox,
            board: Board::new(harness.publisher.role),
            kinds,
            folders,
            directory: Handle::new(Arc::clone(harness.shared()), Threads(())),
            has_admin: false.into(),
        };
        Ok(Self::new(machine.map_err(StartError::Config)?, harness, Arc::new(shared), config, runtime))
    }
}

#[test]
fn refusal_names_a_limit_that_suffices() {
    assert_eq!(share_of_descriptors(1024, 640), Ok(640));
    let refusal = share_of_descriptors(1024, 6_000).unwrap_err();
    assert!(refusal.contains("at least 8172;"), "{refusal}");
    assert!(share_of_descriptors(8172, 6_000).is_ok());
}
