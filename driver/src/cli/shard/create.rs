//! `quorate shard create`: turns running clusters into the groups of one sharded cluster. All clusters are
//! checked before any of them is changed.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate::redis::resp::Value;
use quorate::shard::{MAX_GROUPS, Table};

use super::groups::Groups;
use super::site::{GREETING, Site};
use crate::cli::Failure;
use crate::cli::connect_flags::ConnectFlags;
use crate::flags::Usage;
use crate::os::process::random_u128;

/// The settings that apply to a whole cluster rather than to one node. They are copied to each new group.
const SETTINGS: [&str; 7] = [
    "maxmemory",
    "maxmemory-policy",
    "notify-keyspace-events",
    "proto-max-bulk-len",
    "command-max-growth",
    "command-max-work-ms",
    "stream-node-max-entries",
];

pub(in crate::cli) fn create(targets: &[ConnectFlags], takes_data: bool) -> Result<(), Failure> {
    if targets.len() > MAX_GROUPS {
        return Err(Usage(format!("a sharded cluster has at most {MAX_GROUPS} groups")).into());
    }
    let mut sites = targets.iter().map(Site::open).collect::<Result<Vec<_>, _>>()?;
    let table = plan(&sites)?;
    for site in sites.iter_mut().filter(|it| it.table.is_none()) {
        if let Some(caller) = site.callers().into_iter().find(|it| it.table != table.id && it.is_recent()) {
            return Err(site.refuse(format_args!(
                "group {} at {} expects a group of its own cluster here, and both would serve the same slots. If this \
                 cluster has lost its data, see 'quorate shard repair --dry-run' there. If the old cluster is \
                 gone for good, repeat this command a minute after its last group has stopped",
                caller.group,
                caller.row.addresses().next().unwrap_or_default()
            )));
        }
    }
    if let [only @ Site { table: None, .. }] = &mut sites[..]
        && !takes_data
        && only.ask(&[b"DBSIZE"])? != Value::Integer(0)
    {
        return Err(only.refuse("it has keys, and as a group it refuses other databases and commands across slots for good: see --dry-run, and give --yes"));
    }
    check_logins(sites.iter_mut().collect())?;
    for (own, site) in (0..).zip(&mut sites).filter(|(_, it)| it.table.is_none()) {
        site.objection(&table.setup(own)).map_or(Ok(()), |why| Err(site.refuse(why)))?;
    }
    if let [first, others @ ..] = &mut sites[..] {
        others.iter_mut().filter(|it| it.table.is_none()).try_for_each(|it| copy_records(first, it))?;
    }
    (0..)
        .zip(&mut sites)
        .filter(|(_, it)| it.table.is_none())
        .try_for_each(|(own, site)| site.obey(&table.setup(own)))?;
    Groups::open(targets)?.conclude()
}

/// Implements `shard create --dry-run`: reports the data and commands that would break if the cluster became a
/// shard group.
pub(super) fn dry_run(target: &ConnectFlags, time: Duration) -> Result<(), Failure> {
    let mut site = Site::open(target)?;
    let objection = site.objection(&plan(std::slice::from_ref(&site))?.setup(0));
    super::trial::run(&mut site, time, objection.into_iter().collect())
}

/// Returns the shard table for `sites`. If an interrupted attempt has already stored a table for the same
/// clusters, that table is reused.
fn plan(sites: &[Site]) -> Result<Table, Failure> {
    let clusters = || sites.iter().map(|it| it.row.cluster);
    for (at, site) in sites.iter().enumerate() {
        if clusters().take(at).any(|it| it == site.row.cluster) {
            return Err(site.refuse("this cluster is named twice: give one address of each"));
        }
        if site.table.as_ref().is_some_and(|table| table.groups.values().map(|it| it.cluster).ne(clusters()))
        {
            return Err(site.refuse("it is a group of another sharded cluster: use a new, empty cluster"));
        }
    }
    let random = || random_u128().map_err(Failure::not_done);
    let new = Table::new(random()?, random()?, sites.iter().map(|it| it.row.clone()).collect());
    Ok(sites.iter().find_map(|it| it.table.clone()).unwrap_or(new))
}

pub(super) fn check_logins(sites: Vec<&mut Site>) -> Result<(), Failure> {
    if sites.len() < 2
        || !sites.iter().map(|it| it.needs_login()).collect::<Result<Vec<_>, _>>()?.contains(&true)
    {
        return Ok(());
    }
    for site in sites {
        let mut files = site
            .nodes
            .iter_mut()
            .flat_map(|(_, it)| it.ask(&["CONFIG", "GET", "shard-password-file"], Instant::now() + GREETING));
        if files.any(|it| texts(it).last().is_some_and(Bytes::is_empty)) {
            return Err(site.refuse("a node cannot log in at the other groups: start all with --shard-user and --shard-password-file"));
        }
    }
    Ok(())
}

/// Copies the function libraries, cluster-wide settings and ACL users from the group `from` to the new group
/// `to`.
pub(super) fn copy_records(from: &mut Site, to: &mut Site) -> Result<(), Failure> {
    let functions = from.ask(&[b"FUNCTION", b"DUMP"])?;
    if to.ask(&[b"FUNCTION", b"DUMP"])? != functions
        && let Some(dump) = functions.text()
    {
        to.ask(&[b"FUNCTION", b"RESTORE", dump, b"REPLACE"])?;
    }
    let mut lacking = |to: &mut Site, question: &[&[u8]]| {
        let (mut wanted, present) = (texts(from.ask(question)?), texts(to.ask(question)?));
        wanted.retain(|it| !present.contains(it));
        Ok::<_, Failure>(wanted)
    };
    for name in SETTINGS.map(str::as_bytes) {
        for value in lacking(to, &[b"CONFIG", b"GET", name])? {
            to.ask(&[b"CONFIG", b"SET", name, &value])?;
        }
    }
    for line in lacking(to, &[b"ACL", b"LIST"])? {
        if let [_, name, rules @ ..] = &line.split(|it| *it == b' ').collect::<Vec<_>>()[..] {
            to.ask(&[&[&b"ACL"[..], b"SETUSER", *name, b"reset"], rules].concat())?;
        }
    }
    Ok(())
}

fn texts(reply: Value) -> Vec<Bytes> {
    if let Value::Array(all) = reply {
        all.iter().filter_map(Value::text).cloned().collect()
    } else {
        Vec::new()
    }
}
