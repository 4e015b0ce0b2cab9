//! The faults that can hit a node of a cluster.

use std::fmt;
use std::str::FromStr;

use twin_wires::PartitionKind;

use crate::planted_disk::DiskCondition;

/// A fault of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeFault {
    /// SIGKILL, then a restart.
    Kill,
    /// SIGSTOP, then SIGCONT.
    Pause,
    /// A partition from the other nodes. Gateways and REST clients still reach the node.
    Cut(PartitionKind),
    /// The node logs heavily, and nothing reads its log output.
    Unread,
    /// The node's disk is full, hangs, or has recovered.
    Disk(DiskCondition),
    /// The node restarts with an older image of its disk.
    SetBack,
    /// All nodes restart at new addresses, and each is given one other node's address.
    Moved,
}

impl NodeFault {
    /// The faults that are specific to nodes, unlike kills, pauses and partitions, which also apply to gateways.
    pub(crate) const PLANTED: [Self; 5] =
        [Self::Unread, Self::Disk(DiskCondition::Full), Self::Disk(DiskCondition::Hanging), Self::SetBack, Self::Moved];
}

impl FromStr for NodeFault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let named = |fault: &Self| fault.to_string().replace([' ', ','], "-") == name;
        let all = || [Self::Kill, Self::Pause, Self::Cut(PartitionKind::BothWays)].into_iter().chain(Self::PLANTED);
        all().find(named).ok_or_else(|| {
            let names: Vec<String> = all().map(|fault| fault.to_string().replace([' ', ','], "-")).collect();
            format!("it is one of {}", names.join(", "))
        })
    }
}

impl fmt::Display for NodeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kill => "killed",
            Self::Pause => "paused",
            Self::Cut(PartitionKind::BothWays) => "cut off",
            Self::Cut(PartitionKind::Deaf) => "cut off, nothing reaches it",
            Self::Cut(PartitionKind::Mute) => "cut off, nobody hears it",
            Self::Unread => "unread",
            Self::Disk(DiskCondition::Full) => "full",
            Self::Disk(DiskCondition::Hanging) => "hanging",
            Self::Disk(DiskCondition::Well) => "well",
            Self::SetBack => "set back",
            Self::Moved => "moved",
        })
    }
}
