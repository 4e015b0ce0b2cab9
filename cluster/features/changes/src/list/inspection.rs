//! Reads what the twins of a list file have: their sites, the types of their values, and their prices.

use std::collections::BTreeMap;

use twin_cluster::rows::unreadable;
use twin_core::ids::{SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::value::Value;
use twin_core::view::{StoredTwin, ViewError};
use twin_price_list::{HeldValues, ListField, PriceList};
use twin_storage::Family;
use twin_storage::families::twin_head;

use super::TwinLocation;
use super::file::Selection;
use super::former_prices::{FormerPrices, FoundPrices};
use crate::Changes;
use crate::tasks::{ChangeTaskDone, change_task};

/// What the twins of a list have.
pub(super) struct Inspection {
    /// For each field, a summary of the twins' values.
    pub(super) held: Vec<HeldValues>,
    pub(super) prices: FormerPrices,
    pub(super) twins_of_rows: Vec<u32>,
    /// The number of twins in each site.
    pub(super) sites: BTreeMap<SiteId, u64>,
    /// The site of each row's twin, if the row's site cell differs.
    pub(super) other_sites: BTreeMap<usize, SiteId>,
}

impl Changes {
    pub(super) async fn inspect_list(&self, list: &PriceList) -> Result<Inspection, Refusal> {
        let fields = list.fields();
        let mut found = Inspection {
            held: vec![HeldValues::default(); fields.len()],
            prices: FormerPrices::new(fields.clone()),
            twins_of_rows: vec![0; list.row_count()],
            sites: BTreeMap::new(),
            other_sites: BTreeMap::new(),
        };

        let mut selection = Selection::new(self, list).await?;
        while let Some(selected) = selection.next().await? {
            let (twins, rows): (Vec<TwinId>, Vec<usize>) = selected.into_iter().unzip();
            let outcomes_of = |(locations, of_part, prices): (Vec<TwinLocation>, Vec<_>, Option<FoundPrices>)| {
                found.held.iter_mut().zip(of_part).for_each(|(all, part)| all.merge(part));
                let FoundPrices { amounts, example } = prices.unwrap_or_default();
                found.prices.example = found.prices.example.take().or(example);
                let amounts = amounts.into_iter().chain(std::iter::repeat(Vec::new()));
                locations.into_iter().zip(amounts).map(|(at, amounts)| Some((at.outcome()?, amounts))).collect()
            };
            let task = |twins| change_task::Inspect { twins, fields: fields.clone() };
            let outcomes = self.ask_cells_of(&twins, |twin| (twin, 0), task, outcomes_of).await?;

            for (row, (site, amounts)) in rows.into_iter().zip(outcomes) {
                let Some(site) = site else { continue };
                found.twins_of_rows[row] += 1;
                found.prices.add(row, amounts);
                if list.site(row).is_some_and(|named| named != site.as_str()) {
                    found.other_sites.insert(row, site.clone());
                }
                *found.sites.entry(site).or_default() += 1;
            }
        }
        Ok(found)
    }

    /// Handles [`change_task::Inspect`]: locates the twins, and collects the values that they hold in `fields`.
    pub(crate) async fn inspect(&self, twins: Vec<TwinId>, fields: Vec<ListField>) -> Result<ChangeTaskDone, Refusal> {
        self.cell.confirm_committed().await?;
        let read = move |this: &Self| {
            let keys: Vec<_> = twins.iter().map(twin_head::key).collect();
            let rows = this.cell.reader().join_keys(&[Family::TwinHead, Family::TwinHot, Family::TwinDesired], &keys);
            let mut locations = Vec::new();
            let mut held = vec![HeldValues::default(); fields.len()];
            let mut prices = this.prices()?.map(|prices| (prices, FoundPrices::default()));

            for (twin, rows) in twins.iter().zip(&rows.map_err(|error| unreadable("twins", error))?) {
                let stored = StoredTwin { head: rows.value(0), hot: rows.value(1), desired: rows.value(2) };
                // A twin with a missing row counts as absent, so that it does not fail the whole list.
                let location = this.locate(twin, stored.hot.and(stored.desired).and(stored.head))?;
                let mut desired = None;
                if matches!(location, TwinLocation::Site(_)) {
                    let mut summarise = |kind| summarise(&mut held, &fields, kind, twin, &stored);
                    summarise(SectionKind::Tags).map_err(|error| unreadable(twin, error))?;
                    desired = summarise(SectionKind::Desired).map_err(|error| unreadable(twin, error))?;
                }

                if let Some((prices, found)) = &mut prices {
                    found.add(prices, &fields, desired.as_ref());
                }
                locations.push(location);
            }

            Ok(ChangeTaskDone::Inspected { locations, held, prices: prices.map(|(_, found)| found) })
        };
        self.read_blocking(read).await
    }
}

/// Adds a twin to the summaries of the fields in one section. Returns that section, unless it has none of the fields.
fn summarise(
    held: &mut [HeldValues],
    fields: &[ListField],
    kind: SectionKind,
    twin: &TwinId,
    stored: &StoredTwin<'_>,
) -> Result<Option<Value>, ViewError> {
    if fields.iter().all(|field| field.section() != kind) {
        return Ok(None);
    }
    let section = stored.value(kind, &Path::root())?.unwrap_or_else(Value::empty_object);
    for (field, held) in fields.iter().zip(held).filter(|(field, _)| field.section() == kind) {
        held.add(field, twin.as_str(), &section, stored.scalar(SectionKind::Reported, &field.path)?);
    }
    Ok(Some(section))
}
