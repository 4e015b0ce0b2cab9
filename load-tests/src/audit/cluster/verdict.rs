//! The findings of a cluster's audit beyond those of a single node's.

use std::fmt;

use crate::audit::cluster::doctor::DoctorChecker;
use crate::audit::cluster::mover::SiteMoveCounts;
use crate::audit::cluster::register::StaleReadCounts;
use crate::audit::cluster::takeover::TakeoverDurations;
use crate::cluster::NodeFault;

/// Reads, and takeovers by what had happened to the active node.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterVerdict {
    pub(crate) reads: StaleReadCounts,
    pub(crate) killed: TakeoverDurations,
    pub(crate) paused: TakeoverDurations,
    pub(crate) cut_off: TakeoverDurations,
    /// By how its disk or its log was.
    pub(crate) full: TakeoverDurations,
    pub(crate) hanging: TakeoverDurations,
    pub(crate) unread: TakeoverDurations,
    /// Advice that operators got meanwhile.
    pub(crate) doctor: DoctorChecker,
    /// Number of times that gateways were killed, paused and cut off.
    pub(crate) gateways: [u32; 3],
    /// Moves of sites; `None` with one cell.
    pub(crate) moves: Option<SiteMoveCounts>,
}

impl ClusterVerdict {
    /// Counts what happened to a gateway.
    pub(super) fn count(&mut self, fault: NodeFault) {
        let at = match fault {
            NodeFault::Kill => 0,
            NodeFault::Pause => 1,
            // Gateways know no other fault.
            _ => 2,
        };
        self.gateways[at] += 1;
    }

    /// A node that never answered has not shown that it answers right.
    pub(crate) fn read_everywhere(&self) -> bool {
        !self.reads.answered.is_empty() && self.reads.answered.iter().all(|count| *count > 0)
    }
}

impl fmt::Display for ClusterVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seconds from the end of the active node to the first acked write, and on to the last gateway; median (lowest .. highest):"
        )?;
        for (what, takeovers) in [
            ("killed", &self.killed),
            ("paused", &self.paused),
            ("cut off", &self.cut_off),
            ("full", &self.full),
            ("hanging", &self.hanging),
            ("unread", &self.unread),
        ] {
            let (first, last, disturbed) = (takeovers.first_s(), takeovers.last_s(), takeovers.disturbed());
            writeln!(f, "  {what:<8}{:>4} times   {first:<22} {last}{disturbed}", takeovers.count())?;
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
        let mark = if *wrong == 0 { "" } else { "  <-- VIOLATED" };
        writeln!(f, "the doctor was asked {asked} times, and was wrong {wrong} times{mark}")?;
        for finding in self.reads.findings.iter().chain(findings) {
            writeln!(f, "  {finding}")?;
        }
        Ok(())
    }
}
