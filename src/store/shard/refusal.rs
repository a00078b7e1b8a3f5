//! The errors of a repair. Each refusal says why the repair cannot continue, and what the operator should do
//! next.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use super::GroupId;

/// What the operator should do after a [`Refusal`]. Following the advice never deletes a key, except for
/// [`AcceptLoss`](Self::AcceptLoss).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Advice {
    /// The problem at this address may be temporary, so the repair command retries until its timeout.
    Wait(String),
    /// Fix the error that keeps the repair from reading this address, such as a wrong password, or stop the
    /// process that listens there.
    Open(String),
    /// Repeat the repair without this address.
    LeaveOut(String),
    /// Repeat the repair, and also name the restored copy at this address.
    Name(String),
    /// The original group at this address is still running. Either keep it and leave its restored copy out of
    /// the repair, or stop it permanently.
    Stop(String),
    /// The cluster at this address is not part of the sharded cluster any more. Save a backup of its keys, stop
    /// it, and import the backup.
    Rescue(String),
    /// The clusters at these two addresses were repaired separately, and cannot be merged. Choose one of them,
    /// and import the keys of the other.
    Choose(String, String),
    /// Start or restore these groups, or agree to the loss of their keys.
    AcceptLoss(BTreeSet<GroupId>),
    /// The groups changed during the repair. Run the repair again.
    Repeat,
}

/// The error of a repair that cannot continue. Its `Display` text contains both the reason and the advice.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refusal {
    /// A description of the problem that the repair found.
    pub reason: String,
    /// What the operator should do next.
    pub advice: Advice,
}

impl Advice {
    pub(super) fn because(self, reason: impl ToString) -> Refusal {
        Refusal { reason: reason.to_string(), advice: self }
    }
}

/// Returns instructions for importing the keys of the former group at `address` into the sharded cluster.
fn rescue(address: &str) -> String {
    format!(
        "save its keys by 'quorate snapshot save FILE --connect {address}', stop it, and bring them in by \
         'quorate import FILE --existing keep'. That adds only the keys that the cluster lacks. 'quorate verify FILE \
         --ignore-surplus' then lists those that differ, of which the file may have the newer values"
    )
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.reason)?;
        match &self.advice {
            Advice::Wait(address) => write!(f, "see 'quorate status --connect {address}', and repeat the command"),
            Advice::Open(address) => write!(
                f,
                "fix that, or stop what runs there. If you know that it is no node of this cluster, add \
                 --assume-stopped={address}"
            ),
            Advice::LeaveOut(address) => write!(f, "repeat the command without {address}"),
            Advice::Name(address) => write!(f, "name {address} to 'quorate shard repair' too"),
            Advice::Stop(_) => f.write_str(
                "no copy replaces a group that runs, because it would lack the latest writes. Leave the copy out. Only \
                 if the group cannot be fixed, stop all of its nodes for good, and repeat the command",
            ),
            Advice::Rescue(address) => write!(f, "no repair takes it back, so {}", rescue(address)),
            Advice::Choose(..) => write!(
                f,
                "no repair can merge them. Choose the side that goes on, usually the one that was never restored, and \
                 repair it when the other one is stopped. For each group of the other side, {}",
                rescue("ADDRESS --group N")
            ),
            Advice::AcceptLoss(groups) => {
                let list: Vec<_> = groups.iter().map(GroupId::to_string).collect();
                write!(
                    f,
                    "start what is only stopped, or restore a newer backup and name it. If those keys are lost for \
                     good, add --accept-loss={}",
                    list.join(",")
                )
            }
            Advice::Repeat => f.write_str("repeat the command"),
        }
    }
}

impl core::error::Error for Refusal {}
