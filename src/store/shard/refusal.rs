//! Why a repair does not go on, and what its operator should do.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use super::GroupId;

/// The next step after a [`Refusal`]. None of these steps deletes a key, except [`AcceptLoss`](Self::AcceptLoss).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Advice {
    /// The obstacle at this address may pass by itself, so a command tries again until its timeout.
    Wait(String),
    /// Fix what keeps the command from reading this address, or stop what runs there.
    Open(String),
    /// Do not name this address.
    LeaveOut(String),
    /// Name the restored copy at this address too.
    Name(String),
    /// The group at this address still runs. Keep it and leave out its copy, or stop it for good.
    Stop(String),
    /// The cluster at this address is no group any more. Save its keys, stop it, and import them.
    Rescue(String),
    /// The clusters at these two addresses have been repaired apart. Rescue one of them.
    Choose(String, String),
    /// Start or restore these groups, or agree to the loss of their keys.
    AcceptLoss(BTreeSet<GroupId>),
    /// Something has changed during the repair. Repeat it.
    Repeat,
}

/// A repair that cannot go on. Its text, from `Display`, has the reason and the advice.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refusal {
    /// What was found.
    pub reason: String,
    /// What to do.
    pub advice: Advice,
}

impl Advice {
    pub(super) fn because(self, reason: impl ToString) -> Refusal {
        Refusal { reason: reason.to_string(), advice: self }
    }
}

/// The commands that bring the keys of a cluster that is no group into the sharded cluster.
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
