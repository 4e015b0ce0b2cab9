//! The findings that a cluster's audit adds to those of a single-node audit.

use std::fmt;
use std::time::Duration;

use crate::audit::cluster::doctor::DoctorChecker;
use crate::audit::cluster::mover::SiteMoveCounts;
use crate::audit::cluster::takeover::TakeoverDurations;
use crate::audit::verdict::mark;
use crate::cluster::NodeFault;

/// Goal for the time from a fault of the active node to the next acked write.
const TAKEOVER_GOAL: Duration = Duration::from_secs(3);
/// The takeover goal after a hung disk. The node's disk timeout is ten seconds.
const HANGING_GOAL: Duration = Duration::from_secs(12);

/// A cluster audit's results: takeovers by kind of fault, the doctor's diagnoses, and fault and move counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterVerdict {
    pub(crate) killed: TakeoverDurations,
    pub(crate) paused: TakeoverDurations,
    pub(crate) cut_off: TakeoverDurations,
    /// Takeovers after a full disk. `hanging` and `unread` hold those after a hung disk and after a blocked log output.
    pub(crate) full: TakeoverDurations,
    pub(crate) hanging: TakeoverDurations,
    pub(crate) unread: TakeoverDurations,
    /// The doctor's diagnoses during the faults.
    pub(crate) doctor: DoctorChecker,
    /// The numbers of gateway kills, pauses and partitions, in that order.
    pub(crate) gateways: [u32; 3],
    /// The numbers of site moves, or `None` if the cluster has only one cell.
    pub(crate) moves: Option<SiteMoveCounts>,
}

impl ClusterVerdict {
    /// Counts a gateway's fault.
    pub(super) fn count(&mut self, fault: NodeFault) {
        let at = match fault {
            NodeFault::Kill => 0,
            NodeFault::Pause => 1,
            // The only other fault of a gateway is a partition.
            _ => 2,
        };
        self.gateways[at] += 1;
    }
}

impl fmt::Display for ClusterVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seconds from the end of the active node to the first acked write, and on to the last gateway; median (lowest .. highest):"
        )?;
        for (what, takeovers, goal) in [
            ("killed", &self.killed, TAKEOVER_GOAL),
            ("paused", &self.paused, TAKEOVER_GOAL),
            ("cut off", &self.cut_off, TAKEOVER_GOAL),
            ("full", &self.full, TAKEOVER_GOAL),
            ("hanging", &self.hanging, HANGING_GOAL),
            ("unread", &self.unread, TAKEOVER_GOAL),
        ] {
            if takeovers.count() == 0 {
                writeln!(f, "  {what:<8}   0 times")?;
                continue;
            }
            let first = takeovers.first_s();
            let last = takeovers.last_s();
            let disturbed = takeovers.disturbed();
            let missed = match takeovers.later_than(goal) {
                0 => String::new(),
                late => format!("; {late} MISSED the goal of {} s", goal.as_secs()),
            };
            writeln!(f, "  {what:<8}{:>4} times   {first:<22} {last}{missed}{disturbed}", takeovers.count())?;
        }

        let [killed, paused, cut_off] = self.gateways;
        writeln!(f, "gateways were killed {killed}, paused {paused} and cut off {cut_off} times")?;
        if let Some(SiteMoveCounts { asked, automatic, of_number }) = self.moves {
            writeln!(
                f,
                "the store moved {asked} times as asked and {automatic} times by itself, the number {of_number} times"
            )?;
        }

        let DoctorChecker { asked, wrong, findings, .. } = &self.doctor;
        let mark = mark((*wrong).into());
        writeln!(f, "the doctor was asked {asked} times, and was wrong {wrong} times{mark}")?;
        for finding in findings {
            writeln!(f, "  {finding}")?;
        }
        Ok(())
    }
}
