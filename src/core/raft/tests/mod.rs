//! Tests of the whole core.

pub(crate) mod cluster;
mod conduct;
mod disk_health;
mod golden;
mod guards;
mod leases;
mod log_time;
mod membership;
mod one;
mod random;
mod restarts;
mod slow_disks;
mod snapshots;
mod text;
mod thrift;
mod traps;
