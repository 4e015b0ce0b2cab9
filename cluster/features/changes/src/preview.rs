//! Previews a change, without changing any twin.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use twin_cluster::feature::DryRun;
use twin_cluster::feature::Placement;
use twin_cluster::rows::unreadable;
use twin_consensus::boxed_future;
use twin_core::command::{ChangeKind, Precondition, SectionChange, TwinCommand};
use twin_core::fleet_change::FleetChangeAction;
use twin_core::history::HistoryEntry;
use twin_core::ids::{SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::{Number, Value};
use twin_core::view::StoredTwin;
use twin_storage::Family;
use twin_storage::families::twin_head;

use crate::RolloutWave;
use crate::checks::{check_plan, check_start};
use crate::feature::Changes;
use crate::limits::{PREVIEW_EXAMPLES_MAX, PREVIEW_LOADED_TWINS};
use crate::list::TwinLocation;
use crate::model::{ChangePlan, ChangeTargets, assign};
use crate::prices::PriceJumps;
use crate::tasks::{ChangeTaskDone, change_task};

/// The result of a change's dry run.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangePreview {
    /// The number of selected twins in each site.
    pub sites: BTreeMap<SiteId, u64>,
    /// Number of twins that already have the values.
    pub unchanged: u64,
    /// Number of twins for which a filter or a document rule would refuse the patch.
    pub refused: u64,
    /// Examples of refused twins, each with its reason.
    pub refusals: Vec<(TwinId, String)>,
    /// Examples of twins that would change, with their old and new values.
    pub examples: Vec<(TwinId, HistoryEntry)>,
    /// The twins in which a desired number would change by the largest factor, the largest first.
    pub largest: Vec<(TwinId, HistoryEntry)>,
    /// Set if the condition matches no twin, but would match with its constants converted to other types. Holds that
    /// variant of the condition, and the number of twins that it matches.
    pub suggestion: Option<(String, u64)>,
    /// The prices that would move.
    #[serde(default, skip_serializing_if = "PriceJumps::is_empty")]
    pub jumps: PriceJumps,
}

/// The size of a wave.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PreviewedWave {
    /// Number of sites in the wave.
    pub sites: u64,
    /// Number of selected twins in those sites.
    pub twins: u64,
}

/// Returns the size of each wave, given the number of twins in each site.
pub fn wave_sizes(waves: &[RolloutWave], sites: &BTreeMap<SiteId, u64>) -> Vec<PreviewedWave> {
    let mut sizes = vec![PreviewedWave::default(); waves.len().max(1)];
    for (site, wave) in assign(waves, sites) {
        let wave = &mut sizes[wave as usize];
        (wave.sites, wave.twins) = (wave.sites + 1, wave.twins + sites[&site]);
    }
    sizes
}

impl ChangePreview {
    pub(crate) fn add(&mut self, other: Self) {
        for (site, twins) in other.sites {
            *self.sites.entry(site).or_default() += twins;
        }
        (self.unchanged, self.refused) = (self.unchanged + other.unchanged, self.refused + other.refused);
        self.refusals.extend(other.refusals.into_iter().take(PREVIEW_EXAMPLES_MAX - self.refusals.len()));
        self.examples.extend(other.examples.into_iter().take(PREVIEW_EXAMPLES_MAX - self.examples.len()));
        other.largest.into_iter().for_each(|(twin, entry)| self.rank(twin, entry));
        self.jumps.add(other.jumps);
    }

    fn add_outcome(&mut self, twin: TwinId, outcome: Result<Option<HistoryEntry>, Refusal>) {
        match outcome {
            Ok(Some(entry)) => {
                if self.examples.len() < PREVIEW_EXAMPLES_MAX {
                    self.examples.push((twin.clone(), entry.clone()));
                }
                self.rank(twin, entry);
            }
            Ok(None) => self.unchanged += 1,
            Err(why) => self.add(Self { refused: 1, refusals: vec![(twin, why.to_string())], ..Self::default() }),
        }
    }

    fn rank(&mut self, twin: TwinId, entry: HistoryEntry) {
        let factor =
            |entry: &HistoryEntry| entry.desired.as_ref().map_or(1.0, |diff| largest_factor(&diff.before, &diff.patch));
        let own = factor(&entry);
        if own > 1.0 {
            self.largest.insert(self.largest.partition_point(|(_, other)| factor(other) >= own), (twin, entry));
            self.largest.truncate(PREVIEW_EXAMPLES_MAX);
        }
    }
}

/// The largest factor by which a number rises or falls. The factor is infinite for a change from or to zero, and for a
/// change of sign.
fn largest_factor(before: &Value, after: &Value) -> f64 {
    let float = |number: &Number| match *number {
        Number::Integer(number) => number as f64,
        Number::Float(number) => number,
    };
    match (before, after) {
        (Value::Number(old), Value::Number(new)) if old != new => {
            let ratio = float(new) / float(old);
            if ratio > 0.0 { ratio.max(ratio.recip()) } else { f64::INFINITY }
        }
        (Value::Object(old), Value::Object(new)) => {
            old.iter().filter_map(|(key, old)| Some(largest_factor(old, new.get(key)?))).fold(1.0, f64::max)
        }
        _ => 1.0,
    }
}

/// The merge patches of `tags` and `desired`.
type Patches<'a> = (Option<&'a Value>, Option<&'a Value>);

fn write_of((tags, desired): Patches<'_>) -> TwinCommand {
    let merge = |patch: &Value| SectionChange { at: Path::root(), kind: ChangeKind::Merge(patch.clone()) };
    TwinCommand::SteerBriefly { tags: tags.map(merge), desired: desired.map(merge), precondition: Precondition::None }
}

impl Changes {
    /// Dry-runs a plan that selects twins by a condition, on the committed twins of all cells. A plan without patches
    /// only counts the selected twins.
    ///
    /// # Errors
    /// The plan is invalid or has a list; or a site moved meanwhile, so that a retry is needed.
    pub async fn preview(&self, plan: &ChangePlan) -> Result<ChangePreview, Refusal> {
        check_plan(plan)?;
        check_start(plan, self.cell.clock().wall())?;
        if plan.desired.is_some() || plan.method.is_some() {
            self.check_contents(plan).await?;
        }

        let mut preview = self.preview_in_all_cells(plan).await?;
        self.check_wave_sites(&plan.waves)?;

        if let ChangeTargets::Where(condition) = &plan.targets
            && preview.sites.is_empty()
        {
            for retyped in twin_query::retyped_conditions(condition) {
                let other = ChangePlan {
                    targets: ChangeTargets::Where(retyped.clone()),
                    tags: None,
                    desired: None,
                    ..plan.clone()
                };
                let twins = self.preview_in_all_cells(&other).await?.sites.values().sum();
                if twins > 0 {
                    preview.suggestion = Some((retyped, twins));
                    break;
                }
            }
        }

        Ok(preview)
    }

    /// Finds the prices that a plan with a condition would move.
    #[boxed_future]
    pub(crate) async fn price_jumps(&self, plan: &ChangePlan) -> Result<PriceJumps, Refusal> {
        let price = self.prices()?.zip(plan.desired.as_ref()).and_then(|(prices, desired)| prices.first_in(desired));
        Ok(if price.is_some() { self.preview_in_all_cells(plan).await?.jumps } else { PriceJumps::default() })
    }

    pub(crate) async fn preview_in_all_cells(&self, plan: &ChangePlan) -> Result<ChangePreview, Refusal> {
        let hold = Placement(&self.cell).hold_sites().await?;
        let mut preview = ChangePreview::default();
        for cell in self.target_cells(&plan.targets)? {
            let mut after = None;
            loop {
                let task = change_task::Preview { plan: Box::new(plan.clone()), after };
                let (page, next) = self.cell.ask::<Self, _>(cell, task).await?;
                preview.add(page);
                after = next;
                if after.is_none() {
                    break;
                }
            }
        }
        hold.check().await?;
        Ok(preview)
    }

    pub(crate) async fn preview_page(
        &self,
        plan: ChangePlan,
        after: Option<String>,
    ) -> Result<ChangeTaskDone, Refusal> {
        let ChangeTargets::Where(condition) = &plan.targets else {
            return Err(Refusal::Invalid {
                message: "only a change with `where` can be previewed from its JSON definition; preview a price list by uploading its file"
                    .to_owned(),
            });
        };

        let (found, next) = self.matching_twins(condition, after).await?;
        let (sites, twins): (Vec<SiteId>, Vec<TwinId>) = found.into_iter().unzip();
        let mut preview = ChangePreview::default();
        for site in sites {
            *preview.sites.entry(site).or_default() += 1;
        }
        if plan.tags.is_none() && plan.desired.is_none() {
            return Ok(ChangeTaskDone::Previewed { preview: Box::new(preview), next });
        }

        let _permit = self.cell.scan_permit().await?;
        let try_all = move |this: &Self| {
            this.try_writes(&twins, |_| (plan.tags.as_ref(), plan.desired.as_ref()), &mut preview)?;
            Ok(ChangeTaskDone::Previewed { preview: Box::new(preview), next })
        };
        self.read_blocking(try_all).await
    }

    /// Locates the listed twins, and dry-runs each twin's action.
    pub(crate) async fn preview_listed(
        &self,
        listed: Vec<(TwinId, FleetChangeAction)>,
    ) -> Result<ChangeTaskDone, Refusal> {
        let try_all = move |this: &Self| {
            let mut preview = ChangePreview::default();
            let mut locations = Vec::new();
            let mut twins = Vec::new();
            let mut writes = Vec::new();

            for (twin, work) in listed {
                let head = this
                    .cell
                    .reader()
                    .get(Family::TwinHead, &twin_head::key(&twin))
                    .map_err(|error| unreadable(&twin, error))?;
                let location = this.locate(&twin, head.as_deref())?;
                if let (TwinLocation::Site(site), FleetChangeAction::Merge { tags, desired }) = (&location, work) {
                    *preview.sites.entry(site.clone()).or_default() += 1;
                    twins.push(twin);
                    writes.push((tags, desired));
                }
                locations.push(location);
            }

            this.try_writes(&twins, |index| (writes[index].0.as_ref(), writes[index].1.as_ref()), &mut preview)?;
            Ok(ChangeTaskDone::PreviewedListed { locations, preview: Box::new(preview) })
        };
        self.read_blocking(try_all).await
    }

    /// Dry-runs a write on each twin, and adds the outcomes to `preview`. Does blocking I/O.
    fn try_writes<'a>(
        &self,
        twins: &[TwinId],
        patches_of: impl Fn(usize) -> Patches<'a>,
        preview: &mut ChangePreview,
    ) -> Result<(), Refusal> {
        let prices = self.prices()?;
        for (part, twins) in twins.chunks(PREVIEW_LOADED_TWINS).enumerate() {
            let patches_of = |index| patches_of(part * PREVIEW_LOADED_TWINS + index);
            let outcomes = DryRun(&self.cell).write(twins, |index| write_of(patches_of(index)))?;
            let keys: Vec<_> = twins.iter().map(twin_head::key).collect();
            let rows = self.cell.reader().join_keys(&[Family::TwinHead, Family::TwinDesired], &keys);
            let rows = rows.map_err(|error| unreadable("twins", error))?;

            for (index, ((twin, outcome), rows)) in twins.iter().zip(outcomes).zip(&rows).enumerate() {
                let stored = StoredTwin { head: rows.value(0), hot: None, desired: rows.value(1) };
                if let (Some(prices), Ok(Some(_)), Some(_)) = (&prices, &outcome, stored.head.and(stored.desired)) {
                    let (tags, desired) = patches_of(index);
                    prices.count(&mut preview.jumps, twin, &stored, tags, desired)?;
                }
                preview.add_outcome(twin.clone(), outcome);
            }
        }
        Ok(())
    }
}
