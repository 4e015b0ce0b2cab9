//! Explains a list whose key columns select no twin because a header is misspelt, such as `TAGS.SKU` for `tags.sku`.

use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_price_list::{HeldValues, ListField, ListKeys, ListProblem, PriceList};

use super::TwinLocation;
use crate::Changes;
use crate::limits::LIST_PART_TWINS;
use crate::tasks::change_task;

impl Changes {
    /// Scans twins until each key tag was seen on some twin, or a tag was seen whose name almost matches a key tag.
    /// Returns a problem for each misspelt key.
    pub(super) async fn misnamed_keys(&self, list: &PriceList) -> Result<Vec<ListProblem>, Refusal> {
        let Some(keys) = list.keys().filter(|_| list.row_count() > 0) else { return Ok(Vec::new()) };
        let fields: Vec<_> = keys.tags.into_iter().map(|path| ListField { is_tag: true, path }).collect();
        let mut held = vec![HeldValues::default(); fields.len()];
        // With no key tags, `tagged_twins` returns every twin.
        let all = ListKeys { has_site: false, tags: Vec::new() };

        let mut cells = self.cell.cell_ids()?;
        let mut after = None;
        while let Some(cell) = cells.last().copied() {
            let (twins, next) = self.tagged_twins(&all, cell, after).await?;
            let twins: Vec<TwinId> = twins.into_iter().map(|tagged| tagged.twin).collect();
            for part in twins.chunks(LIST_PART_TWINS) {
                let outcomes_of = |(locations, of_part, _): (Vec<TwinLocation>, Vec<_>, _)| {
                    held.iter_mut().zip(of_part).for_each(|(all, part)| all.merge(part));
                    locations.into_iter().map(TwinLocation::outcome).collect()
                };
                let task = |twins| change_task::Inspect { twins, fields: fields.clone() };
                self.ask_cells_of(part, |twin| (twin, 0), task, outcomes_of).await?;
                let problems = list.misnamed_keys(&held);
                if !problems.is_empty() || !held.iter().any(HeldValues::is_empty) {
                    return Ok(problems);
                }
            }
            after = next;
            if after.is_none() {
                cells.pop();
            }
        }

        Ok(Vec::new())
    }
}
