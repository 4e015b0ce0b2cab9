//! Checks a price list file against the twins, and then previews it or adds it to a change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use twin_cluster::SiteHold;
use twin_cluster::feature::Placement;
use twin_cluster::rows::encode;
use twin_cluster::rows::unreadable;
use twin_consensus::boxed_future;
use twin_core::content::names_in_value;
use twin_core::fleet_change::FleetChangeAction;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_price_list::{ColumnReading, LineFaults, ListProblem, PriceList, RowPatches};
use twin_storage::families::list_line;
use twin_storage::{Family, RowChange};

use super::inspection::Inspection;
use super::upload::check_twin_count;
use super::{ChangeList, TwinLocation};
use crate::checks::check_line;
use crate::limits::LIST_PART_TWINS;
use crate::tasks::change_task;
use crate::{ChangePreview, Changes};

/// The result of checking a list file.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ListReport {
    /// Problems with the file or its columns. If there are any, no line of the list is used.
    pub problems: Vec<ListProblem>,
    /// The faults of individual lines. A faulty line changes no twin.
    pub faults: LineFaults,
    /// How each column was read.
    pub columns: Vec<ColumnReading>,
    /// The number of selected twins in each site, including the twins of faulty lines.
    pub sites: BTreeMap<SiteId, u64>,
    /// Whether a line names content.
    pub names_content: bool,
}

impl From<ListProblem> for ListReport {
    fn from(problem: ListProblem) -> Self {
        Self { problems: vec![problem], ..Self::default() }
    }
}

/// A list that was checked against the twins.
struct CheckedList {
    list: Arc<PriceList>,
    report: ListReport,
    /// For each row, whether it can be converted to patches, regardless of whether it selects a twin now.
    is_valid: Vec<bool>,
    /// The number of twins that the valid rows select.
    twins: u64,
    /// Whether any price jumps. Only then can the list's prices pause the change.
    has_jump: bool,
}

impl CheckedList {
    fn patches(&self, row: usize) -> Option<RowPatches> {
        self.is_valid
            .get(row)
            .filter(|is_valid| **is_valid)
            .and_then(|_| self.list.patches(row, &self.report.columns).ok())
    }

    fn work(&self, selected: Vec<(TwinId, usize)>) -> Vec<(TwinId, FleetChangeAction)> {
        let work = |(twin, row)| {
            self.patches(row).map(|RowPatches { tags, desired }| (twin, FleetChangeAction::Merge { tags, desired }))
        };
        selected.into_iter().filter_map(work).collect()
    }
}

/// A pass over the twins that a list selects.
pub(super) struct Selection<'a> {
    changes: &'a Changes,
    list: &'a PriceList,
    /// The index of the next row, if the list selects twins by id.
    row: usize,
    /// The cells that remain to be searched, for a list with key tags. `after` is the cursor in the last of these
    /// cells, and `hold` blocks site moves.
    cells: Vec<CellId>,
    after: Option<String>,
    hold: Option<SiteHold>,
    /// Selected twins that were not returned yet.
    ready: Vec<(TwinId, usize)>,
}

impl<'a> Selection<'a> {
    pub(super) async fn new(changes: &'a Changes, list: &'a PriceList) -> Result<Self, Refusal> {
        let hold = if list.keys().is_some() { Some(Placement(&changes.cell).hold_sites().await?) } else { None };
        Ok(Self { changes, list, row: 0, cells: changes.cell.cell_ids()?, after: None, hold, ready: Vec::new() })
    }

    /// Returns the next batch of twins, each with the index of its row. A list of ids may name twins that do not exist.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<(TwinId, usize)>>, Refusal> {
        let list = self.list;
        let Some(keys) = list.keys() else {
            let rows = self.row..list.row_count().min(self.row + LIST_PART_TWINS);
            self.row = rows.end;
            let twins = rows.clone().filter_map(|row| Some((TwinId::new(list.key(row).next()?).ok()?, row)));
            return Ok((!rows.is_empty()).then(|| twins.collect()));
        };

        while self.ready.is_empty() {
            let Some(cell) = self.cells.last() else {
                if let Some(hold) = self.hold.take() {
                    hold.check().await?;
                }
                return Ok(None);
            };
            let (twins, next) = self.changes.tagged_twins(&keys, *cell, self.after.take()).await?;
            self.ready
                .extend(twins.into_iter().filter_map(|twin| list.find(&twin.key(&keys)).map(|row| (twin.twin, row))));
            self.after = next;
            if self.after.is_none() {
                self.cells.pop();
            }
        }

        Ok(Some(self.ready.drain(..self.ready.len().min(LIST_PART_TWINS)).collect()))
    }
}

impl Changes {
    /// Previews a list, without changing any twin.
    ///
    /// # Errors
    /// A cell has no leader, or a site moved meanwhile.
    pub async fn preview_list(&self, list: PriceList) -> Result<(ListReport, ChangePreview), Refusal> {
        let checked = self.check_list(list).await?;
        let preview = self.preview_checked(&checked).await?;
        Ok((checked.report, preview))
    }

    #[boxed_future]
    async fn preview_checked(&self, checked: &CheckedList) -> Result<ChangePreview, Refusal> {
        let mut preview = ChangePreview::default();
        let mut selection = Selection::new(self, &checked.list).await?;
        while checked.twins > 0
            && let Some(selected) = selection.next().await?
        {
            let outcomes_of = |(locations, part): (Vec<TwinLocation>, _)| {
                preview.add(part);
                locations.into_iter().map(TwinLocation::outcome).collect()
            };
            let work = checked.work(selected);
            self.ask_cells_of(&work, |(twin, work)| (twin, work.size_bytes()), change_task::PreviewListed, outcomes_of)
                .await?;
        }
        Ok(preview)
    }

    /// Finds the list's twins, infers the column types from their values, and converts every row once.
    #[boxed_future]
    async fn check_list(&self, list: PriceList) -> Result<CheckedList, Refusal> {
        let list = Arc::new(list);
        let found = self.inspect_list(&list).await?;
        if found.sites.is_empty() {
            let problems = Box::pin(self.misnamed_keys(&list)).await?;
            if !problems.is_empty() {
                let report = ListReport { problems, ..ListReport::default() };
                return Ok(CheckedList { list, report, is_valid: Vec::new(), twins: 0, has_jump: false });
            }
        }

        self.read_blocking(move |this| this.convert_list(list, found)).await
    }

    /// Infers the columns' types, validates every row, and collects the faults. Does blocking I/O.
    fn convert_list(&self, list: Arc<PriceList>, found: Inspection) -> Result<CheckedList, Refusal> {
        let Inspection { held, prices: former, twins_of_rows, sites, other_sites } = found;
        let has_twins: Vec<bool> = twins_of_rows.iter().map(|twins| *twins > 0).collect();
        let all_sites = self.site_ids()?;
        let is_site = |text: &str| all_sites.contains(text.as_bytes());
        let (columns, problems) =
            match (list.column_readings(&held, &has_twins, &is_site), &former.example, self.prices()?) {
                (Ok(columns), Some(price), Some(prices)) => {
                    let problems = list.misnamed_prices(&columns, &held, price, |path| prices.is_price(path));
                    (columns, problems)
                }
                (Ok(columns), ..) => (columns, Vec::new()),
                (Err(problems), ..) => (Vec::new(), problems),
            };

        let mut faults = list.faults().clone();
        let mut is_valid = Vec::new();
        let mut twins = 0;
        let mut names_content = false;
        let mut has_jump = false;
        for row in (0..list.row_count()).filter(|_| problems.is_empty()) {
            let patches = list.patches(row, &columns);
            let desired = patches.as_ref().ok().and_then(|patches| patches.desired.as_ref());
            let with_content = desired.filter(|desired| !names_in_value(desired).is_empty());
            names_content |= with_content.is_some();
            has_jump |= desired.is_some_and(|desired| former.has_jump(row, desired));

            let content_fault = self.content_fault(with_content)?;
            let converted = patches.and_then(|RowPatches { tags, desired }| {
                if let Some((site, named)) = other_sites.get(&row).zip(list.site(row).filter(|named| is_site(named))) {
                    let detail = format!("the line names site {named}, but the twin is in site {site}");
                    return Err(ListProblem::new("other-site", detail));
                }
                content_fault
                    .map_or_else(|| check_line(tags.as_ref(), desired.as_ref()), Err)
                    .map_err(|refusal| ListProblem::new(refusal.code(), refusal.to_string()))
            });
            is_valid.push(converted.is_ok());

            let fault = match converted {
                _ if !has_twins[row] => {
                    ListProblem::new("twin-not-found", format!("there is no twin with {}", list.describe_key(row)))
                }
                Err(fault) => fault,
                Ok(()) => {
                    twins += u64::from(twins_of_rows[row]);
                    continue;
                }
            };
            let id = list.key(row).next().filter(|_| list.keys().is_none());
            faults.add(id.into_iter().fold(fault, ListProblem::of_twin).at_line(list.line(row)));
        }

        Ok(CheckedList {
            list,
            report: ListReport { problems, faults, columns, sites, names_content },
            is_valid,
            twins,
            has_jump,
        })
    }

    /// The ids of all sites, which are the keys of their rows in the registry. Does blocking I/O.
    fn site_ids(&self) -> Result<BTreeSet<Bytes>, Refusal> {
        let rows = self.cell.reader().rows(Family::Site, &[]);
        rows.map(|row| Ok(row.map_err(|error| unreadable("sites", error))?.0)).collect()
    }
}

impl ChangeList {
    /// Adds a whole list file. If the report has problems, none of the file is stored.
    ///
    /// # Errors
    /// A cell has no leader, or a site moved meanwhile: the list must be sent again.
    pub async fn add_file(&mut self, list: PriceList) -> Result<ListReport, Refusal> {
        let changes = self.changes.clone();
        let checked = self.changes.check_list(list).await?;
        check_twin_count(checked.twins)?;
        if checked.twins == 0 {
            return Ok(checked.report);
        }

        if checked.has_jump {
            self.jumps = changes.preview_checked(&checked).await?.jumps;
        }
        if let Some(keys) = checked.list.keys() {
            self.store_lines(&checked).await?;
            (self.keys, self.twins) = (Some(keys), checked.twins);
            return Ok(checked.report);
        }

        let mut selection = Selection::new(&changes, &checked.list).await?;
        while let Some(selected) = selection.next().await? {
            self.twins += changes.enlist(self.number, &checked.work(selected)).await?;
        }
        Ok(checked.report)
    }

    async fn store_lines(&self, checked: &CheckedList) -> Result<(), Refusal> {
        let line = |row| {
            let key = list_line::key(self.number, checked.list.key(row));
            Some(RowChange::put(list_line::FAMILY, key, encode(&checked.patches(row)?.desired)))
        };
        let rows = checked.list.row_count();
        for first in (0..rows).step_by(LIST_PART_TWINS) {
            self.changes
                .commit_patiently(&self.lead, (first..rows.min(first + LIST_PART_TWINS)).filter_map(line).collect())
                .await?;
        }
        Ok(())
    }
}
