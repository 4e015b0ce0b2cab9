//! The kinds of fault.

use clap::ValueEnum;

use super::schedule::Injection;
use super::{impatience, machines, network, operator};

/// A kind of fault. Most faults affect a node or a box, and each ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// Packets are lost, duplicated and reordered.
    Loss,
    /// Packets are delayed by up to 300 ms.
    Delay,
    /// A machine's bandwidth is limited to as little as 32 kbit/s.
    ThinLine,
    /// A machine is partitioned from all others.
    Cut,
    /// A machine is partitioned in one direction: it cannot send, or it cannot receive.
    OneWayCut,
    /// Two machines are partitioned from each other.
    LinkCut,
    /// A firewall drops a box's UDP packets.
    BlockedUdp,
    /// A machine's TCP connections are reset.
    ResetStreams,
    /// A box's source address changes.
    ChangedAddress,
    /// The webhook endpoint responds with HTTP 500.
    WebhookDown,
    /// A process is killed, and later restarted.
    Kill,
    /// A process is stopped gracefully, and later restarted.
    Stop,
    /// A process is paused. Packets that arrive during the pause may be lost.
    Pause,
    /// A machine loses power.
    PowerCut,
    /// All nodes lose power at once.
    Blackout,
    /// Disk syncs take up to 300 ms.
    SlowDisk,
    /// Disk syncs hang.
    HangingDisk,
    /// A machine's disk is full.
    FullDisk,
    /// Disk writes and syncs fail.
    FailingDisk,
    /// A bit flips in one of a node's data files. The operator then replaces the node.
    FlippedBit,
    /// A node's disk is wiped, and the operator replaces the node.
    WipedDisk,
    /// A machine's wall clock jumps an hour ahead, an hour back, or to 1970.
    ClockJump,
    /// A machine's clocks run 1% fast or slow.
    ClockDrift,
    /// The operator transfers leadership to a random node.
    Prefer,
    /// The operator drains a node.
    Drain,
    /// An additional node joins the cluster, and is then removed.
    JoinNode,
    /// The operator moves a site to another cell, and may cancel the move.
    MoveSite,
    /// The operator adds a cell, moves a site there and back, and removes the cell.
    AddCell,
    /// The operator unpins all sites, and temporarily enables balancing between cells.
    Balance,
    /// A Raft leader refuses one log entry, and accepts the following entries.
    RefusedEntry,
    /// The operator adds, removes and replaces nodes and cells without waiting for earlier commands to finish. A run
    /// with this fault has no workloads.
    Impatience,
    /// After the other faults have ended, one node stays sick for a long time, under a heavy load of writes.
    Sickness,
}

impl Fault {
    /// Injects the fault, and returns when it has ended.
    pub(super) fn inject(self, injection: &Injection) {
        let inject = match self {
            Self::Loss => network::loss,
            Self::Delay => network::delay,
            Self::ThinLine => network::thin_line,
            Self::Cut => network::cut,
            Self::OneWayCut => network::one_way_cut,
            Self::LinkCut => network::link_cut,
            Self::BlockedUdp => network::blocked_udp,
            Self::ResetStreams => network::reset_streams,
            Self::ChangedAddress => network::changed_address,
            Self::WebhookDown => network::webhook_down,
            Self::Kill => machines::kill,
            Self::Stop => machines::stop,
            Self::Pause => machines::pause,
            Self::PowerCut => machines::power_cut,
            Self::Blackout => machines::blackout,
            Self::SlowDisk => machines::slow_disk,
            Self::HangingDisk => machines::hanging_disk,
            Self::FullDisk => machines::full_disk,
            Self::FailingDisk => machines::failing_disk,
            Self::ClockJump => machines::clock_jump,
            Self::ClockDrift => machines::clock_drift,
            Self::FlippedBit => operator::flipped_bit,
            Self::WipedDisk => operator::wiped_disk,
            Self::Prefer => operator::prefer,
            Self::Drain => operator::drain,
            Self::JoinNode => operator::join_node,
            Self::MoveSite => operator::move_site,
            Self::AddCell => operator::add_cell,
            Self::Balance => operator::balance,
            Self::RefusedEntry => machines::refused_entry,
            Self::Impatience => impatience::impatience,
            // Overlaps no other fault: see `inject_randomly`.
            Self::Sickness => return,
        };
        inject(injection);
    }
}
