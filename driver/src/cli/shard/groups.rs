//! Connections to all groups of a sharded cluster. Starting from the addresses that the user gave, this module
//! reads each group's shard table and connects to the further groups that it lists.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use quorate::internal::MemoryLimit;
use quorate::redis::resp::Value;
use quorate::shard::{AdminCommand, Capacity, GroupId, Sizes, Survey, Table};

use super::site::{GREETING, Site, refusal_in};
use crate::cli::connect_flags::ConnectFlags;
use crate::cli::{Failure, printable};
use crate::flags::Usage;
use crate::tools::crawl::Crawl;
use crate::tools::node_info::NodeInfo;

pub(super) struct Groups {
    pub(super) flags: ConnectFlags,
    pub(super) sites: BTreeMap<GroupId, Site>,
    pub(super) survey: Survey,
    /// The error message of each group that is running but rejected this command, for example because of a
    /// failed login.
    refusals: BTreeMap<GroupId, String>,
}

/// Turns a refusal from a [`Survey`] into a usage error that says "nothing was changed". Use this only before
/// any admin command has been sent.
pub(super) fn refused(why: impl std::fmt::Display) -> Failure {
    Usage(printable(&format!("{why}; nothing was changed"))).into()
}

impl Groups {
    /// Connects to the groups in `named`, and then to all other groups that their shard tables list. `named`
    /// must not be empty, and each entry must lead to a different group.
    pub(super) fn open(named: &[ConnectFlags]) -> Result<Self, Failure> {
        let (mut sites, mut id) = (BTreeMap::new(), None);
        for site in named.iter().map(Site::open) {
            let site = site?;
            let no_group = || site.refuse("it is no group: 'quorate shard create' makes it the first one");
            let table = site.table.as_ref().ok_or_else(no_group)?;
            if *id.get_or_insert(table.id) != table.id {
                return Err(site.refuse("it is a group of another sharded cluster"));
            }
            if let Some(twin) = sites.insert(table.own, site) {
                return Err(twin.refuse("this group is named twice"));
            }
        }
        let mut groups =
            Self { flags: named[0].clone(), sites, survey: Survey::default(), refusals: BTreeMap::new() };
        groups.look().map(|()| groups)
    }

    /// Reads the shard tables of all connected groups again, and connects to any further groups that they list.
    pub(super) fn look(&mut self) -> Result<(), Failure> {
        let mut sought = BTreeSet::new();
        (self.survey, self.refusals) = Default::default();
        for site in self.sites.values_mut() {
            self.survey.enter(site.read_table()?, site.row.clone());
        }
        while let Some(id) = self.survey.missing().into_iter().find(|id| sought.insert(*id)) {
            let Some(site) = self.find(id)?.and_then(|it| Site::open(&it).ok()) else {
                continue;
            };
            // Check that the cluster really is group `id` of this sharded cluster. Adding a group takes two
            // steps, and another operator may have made the cluster a different group in between.
            let is_same = |new: &Table| new.own == id && self.survey.tables().all(|it| it.id == new.id);
            if let Some(table) = site.table.clone().filter(is_same) {
                self.survey.enter(table, site.row.clone());
                self.sites.insert(id, site);
            }
        }
        Ok(())
    }

    /// Returns connection flags for a node of group `id`, found through the newest known addresses of that
    /// group. Returns `None` if no node with the group's cluster id answers.
    fn find(&mut self, id: GroupId) -> Result<Option<ConnectFlags>, Failure> {
        let (row, connector) = (self.survey.rows()[&id], self.flags.credentials.connector()?);
        let addresses: Vec<_> = row.addresses().map(Into::into).collect();
        let node = Crawl::new(&connector, &addresses, GREETING)
            .inspect(|it| self.refusals.extend(refusal_in(it).map(|why| (id, why))))
            .find(|it| it.answer.as_ref().is_ok_and(|(info, _)| info.cluster() == Some(row.cluster)));
        Ok(node.map(|it| self.flags.at(vec![it.address])))
    }

    /// Like [`open`](Self::open), but for a command that needs all groups: fails if any group rejects this
    /// client with an error.
    pub(super) fn open_all(target: &ConnectFlags) -> Result<Self, Failure> {
        let groups = Self::open(std::slice::from_ref(target))?;
        match groups.survey.missing().iter().find_map(|id| groups.refusals.get_key_value(id)) {
            Some((id, why)) => Err(refused(format_args!(
                "group {id}: {why}. The command needs a login that all groups accept, so after a change of your \
                 password send the same ACL SETUSER to that group"
            ))),
            None => Ok(groups),
        }
    }

    /// Sends each admin command to the group that it addresses, in order, and then reads the shard tables
    /// again.
    pub(super) fn send(&mut self, orders: &[AdminCommand]) -> Result<(), Failure> {
        for order in orders {
            self.sites.get_mut(&order.to()).into_iter().try_for_each(|site| site.obey(order))?;
        }
        self.look()
    }

    /// Returns the size in bytes of every slot, read from the group that holds the slot with the paginated
    /// `SHARD SIZES` command.
    pub(super) fn sizes(&mut self) -> Result<Sizes, Failure> {
        let mut sizes = Sizes::new();
        for table in self.survey.tables() {
            let mut cursor = Some(bytes::Bytes::from("0"));
            while let Some((from, site)) = cursor.take().zip(self.sites.get_mut(&table.own)) {
                let Value::Array(page) = site.ask(&[b"SHARD", b"SIZES", &from])? else { break };
                cursor = page.first().and_then(Value::text).filter(|it| *it != "0").cloned();
                for pair in page.rchunks_exact(2) {
                    if let [Value::Integer(slot), Value::Integer(bytes)] = *pair
                        && table.holder(slot as u16) == table.own
                    {
                        *sizes.entry(slot as u16).or_default() += bytes as u64;
                    }
                }
            }
        }
        Ok(sizes)
    }

    /// Returns the memory limit and the current data size of each group.
    pub(super) fn capacities(&mut self) -> Result<BTreeMap<GroupId, Capacity>, Failure> {
        let capacity = |site: &mut Site| {
            let reply = site.ask(&[b"INFO", b"memory", b"quorate"])?;
            let info = NodeInfo::parse(&String::from_utf8_lossy(reply.text().map_or(&[], |it| it)));
            // Older builds reject `SHARD SIZES LASTING`, which counts the bytes of keys without a TTL. Count
            // all their keys as lasting, because those builds never evict keys to accept incoming slots.
            let lasting = match site.ask(&[b"SHARD", b"SIZES", b"LASTING"]) {
                Ok(Value::Integer(bytes)) => bytes.unsigned_abs(),
                Ok(_) | Err(_) => u64::MAX,
            };
            let policy = info.text("maxmemory_policy").unwrap_or_default();
            let limit = MemoryLimit::named(info.number("data_limit").unwrap_or(0), policy.as_bytes());
            Ok::<_, Failure>(Capacity::new(limit, info.number("data_bytes").unwrap_or(0), lasting))
        };
        self.sites.iter_mut().map(|(id, site)| Ok((*id, capacity(site)?))).collect()
    }

    /// Waits until gossip has spread the latest changes to all groups, and then prints the status of the
    /// groups. Fails on a timeout.
    pub(super) fn conclude(mut self) -> Result<(), Failure> {
        let end = Instant::now() + self.flags.timeout;
        loop {
            let first = self.survey.check().map_err(Failure::not_done)?;
            let deaf = self.survey.tables().find(|it| {
                !it.unreached.is_empty()
                    || it.groups.values().any(|row| row.index == 0)
                    || it.ranges().ne(first.ranges())
                    // Keep waiting while a group still believes that a finished migration is running, because
                    // until then the group refuses FLUSHALL.
                    || (it.knows_of_moves() && !self.survey.tables().any(|it| it.moves.are_open()))
            });
            let Some(deaf) = deaf else {
                let groups = crate::tools::node_info::GroupInfo::of(first);
                return super::status::show_by(&self.flags, &groups, end);
            };
            if Instant::now() > end {
                let why = printable(&deaf.warnings().join("; "));
                return Err(Failure::not_done(format!(
                    "the groups serve, but do not hear each other; 'quorate shard status' shows why. {why}"
                )));
            }
            thread::sleep(Duration::from_millis(50));
            self.look()?;
        }
    }
}
