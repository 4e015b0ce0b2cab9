//! The output of the subcommand `audit`.

use std::fmt;

use twin_workloads::counters::{
    ACKNOWLEDGED, ARRIVES, MONOTONIC, NOT_LOST, NOT_REFUSED, OBSERVED, ONCE, PROMISED, READ,
};
use twin_workloads::ledger::Report;
use twin_workloads::{alarms, register};

use super::cluster::ClusterVerdict;
use super::gateways::NO_NUMBER_LOST;
use super::single_node::Recoveries;

#[derive(Debug)]
pub(super) struct AuditVerdict {
    pub(super) kills: u32,
    pub(super) has_rules: bool,
    pub(super) faults: FaultResults,
    pub(super) report: Report,
}

/// The measurements that were made while the faults were injected.
#[derive(Debug)]
pub(super) enum FaultResults {
    SingleNode(Recoveries),
    Cluster(Box<ClusterVerdict>),
}

impl AuditVerdict {
    /// Returns true if all invariants held and the doctor made no wrong diagnosis. An audit without observations proves
    /// nothing, and is not clean.
    pub(super) fn is_clean(&self) -> bool {
        let has_wrong_doctor = matches!(&self.faults, FaultResults::Cluster(cluster) if cluster.doctor.wrong > 0);
        self.report.violations.sum() == 0 && !has_wrong_doctor && self.saw_enough()
    }

    fn saw_enough(&self) -> bool {
        let of_rules = self.has_rules.then_some(alarms::MESSAGES);
        let of_cluster = matches!(self.faults, FaultResults::Cluster(_)).then_some(register::RESPONSES);
        [ACKNOWLEDGED, READ, OBSERVED]
            .into_iter()
            .chain(of_rules)
            .chain(of_cluster)
            .all(|total| self.report.totals.get(total) > 0)
    }
}

/// Returns the marker to print after a count of violations; empty if the count is zero.
pub(super) fn mark(violations: u64) -> &'static str {
    if violations == 0 { "" } else { "  <-- VIOLATED" }
}

impl fmt::Display for AuditVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { totals, violations, events, .. } = &self.report;
        let row = |f: &mut fmt::Formatter<'_>, what: &str, count: u64, wrong: &str, law: &str| {
            let wrong_count = violations.get(law);
            writeln!(f, "{what:<34}{count:>12}   {wrong:<22}{wrong_count:>8}{}", mark(wrong_count))
        };

        row(f, "promised (durable in an outbox)", totals.get(PROMISED), "missing", ARRIVES)?;
        row(f, "acked", totals.get(ACKNOWLEDGED), "missing", NOT_LOST)?;
        row(f, "twins read during the run", totals.get(READ), "versions going back", MONOTONIC)?;
        row(f, "events heard during the run", totals.get(OBSERVED), "applied twice", ONCE)?;
        row(f, "refused for good", violations.get(NOT_REFUSED), "numbers declared lost", NO_NUMBER_LOST)?;

        match &self.faults {
            FaultResults::Cluster(cluster) => {
                row(f, "numbers read through the nodes", totals.get(register::RESPONSES), "stale", register::FRESH)?;
                write!(f, "{cluster}")?;
            }
            FaultResults::SingleNode(Recoveries { of_gateway, of_node }) => {
                let [gateway, node] =
                    [of_gateway, of_node].map(|median| median.map_or("none".to_owned(), |median| median.to_string()));
                write!(f, "seconds from a kill until acks flow on every gateway, median (lowest .. highest): ")?;
                writeln!(f, "gateway {gateway}, node {node}")?;
            }
        }

        if self.has_rules {
            let wrong = violations.get(alarms::DELIVERED);
            write!(f, "the webhook received {} alarm messages ", totals.get(alarms::MESSAGES))?;
            writeln!(f, "and {} repeats; {wrong} twins were wrong{}", events.get(alarms::REPEATED), mark(wrong))?;
        }
        if !self.saw_enough() {
            writeln!(f, "too short to show anything: acks, reads, events or alarms are missing altogether")?;
        }

        write!(f, "kills={} acked={} missing={} ", self.kills, totals.get(ACKNOWLEDGED), violations.get(NOT_LOST))?;
        write!(f, "doubled={} went_back={} ", violations.get(ONCE), violations.get(MONOTONIC))?;
        write!(f, "promised={} promised_missing={}", totals.get(PROMISED), violations.get(ARRIVES))?;
        if let FaultResults::Cluster(_) = self.faults {
            write!(f, " stale={}", violations.get(register::FRESH))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audit_is_clean_only_if_it_saw_something_and_no_law_is_violated() {
        let faults = FaultResults::Cluster(Box::default());
        let mut verdict = AuditVerdict { kills: 1, has_rules: false, faults, report: Report::default() };
        assert!(!verdict.is_clean() && verdict.to_string().contains("too short to show anything"));
        for total in [ACKNOWLEDGED, READ, OBSERVED, register::RESPONSES] {
            verdict.report.totals.add(total, 1);
        }
        assert!(verdict.is_clean());
        verdict.report.violations.add(register::FRESH, 2);
        assert!(!verdict.is_clean() && verdict.to_string().ends_with(" stale=2"));
    }
}
