//! Counts the alarms that the current lapses would open if coverage were enabled.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use twin_automation::{Coverage, LapseCause, SiteTime};
use twin_cluster::run_blocking;
use twin_core::alarm::Severity;
use twin_core::refusal::Refusal;

use crate::evidence::Auditor;
use crate::feature::Health;
use crate::lapse_alarms::open_alarms;
use crate::lapse_timers::{LapseFacts, unexplained};
use crate::lapses::alarm_name;
use crate::preview::{CoverageDraft, draft_auditor};

/// The alarms that would open, by severity and cause, for one cell or summed over cells.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Openings(BTreeMap<(Severity, LapseCause), Opening>);

#[derive(Debug, Serialize, Deserialize)]
struct Opening {
    sites: u64,
    twins: u64,
    example: String,
}

impl Openings {
    fn add(&mut self, kind: (Severity, LapseCause), Opening { sites, twins, example }: Opening) {
        let sum = self.0.entry(kind).or_insert(Opening { sites: 0, twins: 0, example });
        sum.sites += sites;
        sum.twins += twins;
    }

    pub(crate) fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(kind, opening)| self.add(kind, opening));
    }

    /// A line for each kind of alarm, the most severe first.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        let counted = |count: &u64, noun| format!("{count} {noun}{}", if *count == 1 { "" } else { "s" });
        self.0.iter().rev().map(move |((severity, cause), Opening { sites, twins, example })| {
            format!(
                "{} would get the {severity} alarm {} for {}, such as {example}",
                counted(sites, "site"),
                alarm_name(*cause),
                counted(twins, "twin")
            )
        })
    }
}

impl Health {
    /// Counts the alarms that would open in this cell. `draft` holds the stored definitions, with the coverage level
    /// that would be enabled.
    pub(crate) async fn openings(&self, draft: CoverageDraft) -> Result<Openings, Refusal> {
        let sites = self.own_sites().await?;
        let auditor = move |cell, sites| {
            if draft.definitions.coverage == Coverage::Limits {
                draft_auditor(cell, sites, draft)
            } else {
                Auditor::current(cell, sites)
            }
        };
        let mut audited = self.audit(0, auditor).await?.sites;
        audited
            .retain(|site, audited| audited.may_alarm() && sites.get(site).is_none_or(|site| site.has_system_alarms));

        let cell = self.cell.clone();
        run_blocking(move || {
            let mut openings = Openings::default();
            for (site, audited) in &audited {
                let facts = LapseFacts {
                    found: &audited.lapses,
                    now: SiteTime::START,
                    wall: cell.clock().wall(),
                    speedup: 1,
                    is_settled: true,
                    muted: &BTreeSet::new(),
                    alarms: &open_alarms(&cell, site)?,
                };
                for cause in
                    LapseCause::ALL.into_iter().filter(|cause| facts.open_alarm(None, &alarm_name(*cause)).is_none())
                {
                    let Some(worst) = unexplained(cause, &facts).max_by_key(|found| found.stake.severity) else {
                        continue;
                    };
                    let twins = unexplained(cause, &facts).map(|found| found.count).sum();
                    let example = format!("{} in {site} ({})", worst.twin, worst.stake.reason);
                    openings.add((worst.stake.severity, cause), Opening { sites: 1, twins, example });
                }
            }
            Ok(openings)
        })
        .await
    }
}
