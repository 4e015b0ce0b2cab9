//! Shows what a change would do now, and changes nothing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use twin_consensus::refusals::owner_changed;
use twin_core::command::{ChangeKind, Precondition, SectionChange, TwinCommand};
use twin_core::history::HistoryEntry;
use twin_core::ids::{SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;

use crate::control::check_plan;
use crate::feature::Changes;
use crate::limits::{PREVIEW_EXAMPLES_MAX, PREVIEW_LOADED_TWINS};
use crate::model::{ChangePlan, ChangeTargets, assign};
use crate::tasks::{ChangeTask, ChangeTaskDone};

/// What a change would do now.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangePreview {
    /// The selected twins of each site.
    pub sites: BTreeMap<SiteId, u64>,
    /// Twins that already have the values.
    pub unchanged: u64,
    /// Twins for which a filter or a document rule would refuse the patch.
    pub refused: u64,
    /// Some of those, each with its reason.
    pub refusals: Vec<(TwinId, String)>,
    /// Some twins that would change, with their old and new values.
    pub examples: Vec<(TwinId, HistoryEntry)>,
}

/// The size of a wave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PreviewedWave {
    /// Its sites.
    pub sites: u64,
    /// Their selected twins.
    pub twins: u64,
}

impl ChangePreview {
    /// Divides the twins into a plan's waves.
    pub fn waves(&self, plan: &ChangePlan) -> Vec<PreviewedWave> {
        let mut waves = vec![PreviewedWave::default(); plan.waves.len().max(1)];
        for (site, wave) in assign(&plan.waves, &self.sites) {
            let wave = &mut waves[wave as usize];
            (wave.sites, wave.twins) = (wave.sites + 1, wave.twins + self.sites[&site]);
        }
        waves
    }

    fn add(&mut self, other: Self) {
        for (site, twins) in other.sites {
            *self.sites.entry(site).or_default() += twins;
        }
        (self.unchanged, self.refused) = (self.unchanged + other.unchanged, self.refused + other.refused);
        self.refusals.extend(other.refusals.into_iter().take(PREVIEW_EXAMPLES_MAX - self.refusals.len()));
        self.examples.extend(other.examples.into_iter().take(PREVIEW_EXAMPLES_MAX - self.examples.len()));
    }
}

impl Changes {
    /// Tries a plan with a condition on the committed twins of all cells.
    ///
    /// # Errors
    /// The plan is invalid or has a list; or a site moved meanwhile, so that a retry is needed.
    pub async fn preview(&self, plan: &ChangePlan) -> Result<ChangePreview, Refusal> {
        check_plan(plan, self.cell.clock().wall())?;
        let (placement, mut preview) = (self.cell.proven_placement().await?, ChangePreview::default());
        for cell in self.cell.cell_ids()? {
            let mut after = None;
            loop {
                let task = ChangeTask::Preview { plan: Box::new(plan.clone()), after };
                let ChangeTaskDone::Previewed(page, next) = self.cell.ask::<Self>(cell, task).await? else {
                    return Err(owner_changed());
                };
                preview.add(*page);
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        let has_none_moved = placement.is_some() && self.cell.proven_placement().await? == placement;
        if has_none_moved { Ok(preview) } else { Err(owner_changed()) }
    }

    pub(crate) async fn preview_page(
        &self,
        plan: ChangePlan,
        after: Option<String>,
    ) -> Result<ChangeTaskDone, Refusal> {
        let ChangeTargets::Where(condition) = &plan.targets else {
            return Err(Refusal::Invalid { message: "only a change with `where` can be previewed".to_owned() });
        };
        let (found, next) = self.matching_twins(condition, after).await?;
        let (sites, mut twins): (Vec<SiteId>, Vec<TwinId>) = found.into_iter().unzip();
        let mut preview = ChangePreview::default();
        for site in sites {
            *preview.sites.entry(site).or_default() += 1;
        }
        if plan.method.is_some() {
            twins.clear();
        }
        let merge = |patch| SectionChange { at: Path::root(), kind: ChangeKind::Merge(patch) };
        let write = TwinCommand::SteerBriefly {
            tags: plan.tags.map(merge),
            desired: plan.desired.map(merge),
            precondition: Precondition::None,
        };
        let _permit = self.cell.scan_permit().await?;
        let try_all = move |this: &Self| {
            for twins in twins.chunks(PREVIEW_LOADED_TWINS) {
                for (twin, outcome) in twins.iter().cloned().zip(this.cell.try_write(twins, &write)?) {
                    preview.add(match outcome {
                        Ok(Some(entry)) => ChangePreview { examples: vec![(twin, entry)], ..ChangePreview::default() },
                        Ok(None) => ChangePreview { unchanged: 1, ..ChangePreview::default() },
                        Err(why) => ChangePreview {
                            refused: 1,
                            refusals: vec![(twin, why.to_string())],
                            ..ChangePreview::default()
                        },
                    });
                }
            }
            Ok(ChangeTaskDone::Previewed(Box::new(preview), next))
        };
        self.read_blocking(try_all).await
    }
}
