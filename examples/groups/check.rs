//! Tests the shared log against the I/O contract, with one group. In your own program, this would be a `#[test]`.

use std::path::Path;
use std::{env, fs, process};

use quorate_core::contract::{LogStore, check_log_store};
use quorate_core::raft::{DiskId, NodeId, Persist, Recovered};

use crate::Result;
use crate::log::{Log, Stored};

pub fn log_store() -> Result<()> {
    let directory = env::temp_dir().join(format!("groups-check-{}", process::id()));
    fs::create_dir(&directory)?;
    Log::create(&directory, NodeId(1), 3)?;
    check_log_store(&mut Store { directory: &directory, log: None });
    Ok(fs::remove_dir_all(&directory)?)
}

struct Store<'a> {
    directory: &'a Path,
    log: Option<Log>,
}

impl LogStore for Store<'_> {
    fn persist(&mut self, persist: &Persist) -> Result<()> {
        let log = self.log.as_mut().ok_or("the log is closed")?;
        let change = Stored {
            vote: persist.vote.unwrap_or(log.groups[&1].vote),
            commit: persist.commit,
            snapshot: persist.snapshot.as_ref().map(|it| (it.snapshot.clone(), vec![0].into())),
            entries: persist.entries.to_vec(),
        };
        log.write(1, change, persist.snapshot.as_ref().is_none_or(|it| it.keeps_suffix));
        log.sync()
    }

    fn reopen(&mut self) -> Result<Recovered> {
        // The old log must release its lock first.
        self.log = None;
        let log = self.log.insert(Log::open(self.directory)?);
        let Stored { vote, commit, snapshot, entries } = log.groups.entry(1).or_default();
        let (snapshot, entries) = (snapshot.clone().map(|it| it.0), entries.clone().into());
        Ok(Recovered { disk: DiskId(1), vote: *vote, snapshot, entries, commit: *commit, life: log.life })
    }
}
