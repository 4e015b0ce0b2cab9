//! The list of a change: twins that are named one by one, each with values of its own.
//!
//! A list comes in parts. Nothing of it counts before it has come to its end; a new one takes its place.
//!
//! **Invariant:** each list gives its change a new number, so that a part of an earlier list that reaches a cell late is no part of the change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_cluster::FIRST_CELL;
use twin_cluster::limits::{MOVE_RETRY_PAUSE, RETRY_BUSY_MS};
use twin_cluster::rows::{encode, unreadable};
use twin_consensus::LeaderHandle;
use twin_consensus::refusals::owner_changed;
use twin_core::fleet_change::FleetChangeAction;
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::json::compact_len;
use twin_core::numbers::CellId;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::{NoMetadata, SectionKind, Versioned};
use twin_core::value::Value;
use twin_core::view::{Scalar, StoredTwin};
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family, twin_head};

use crate::control::check;
use crate::feature::Changes;
use crate::limits::{CHANGE_LIST_TIMEOUT, CHANGE_TASK_BYTES, CHANGE_TWINS_MAX};
use crate::model::{ChangeStage, ChangeTwinRow};
use crate::stored::{commit_in_parts, next_number};
use crate::tasks::{ChangeTask, ChangeTaskDone};
use crate::view::{ChangeError, ChangeView};

/// A twin of a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ListedTwin {
    /// The twin.
    pub twin: TwinId,
    /// Merge patch of its `tags`.
    pub tags: Option<Value>,
    /// Merge patch of its `desired`.
    pub desired: Option<Value>,
}

/// Why a twin of a list is not changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum ListFault {
    /// There is none.
    #[error("there is no such twin")]
    NoTwin,
    /// The twin stood in the list before, and that line counts.
    #[error("the list has it twice")]
    Twice,
    /// A text is to take the place of a number.
    #[error("{0} is a number, and the list has a text")]
    TextForNumber(String),
    /// No twin could take the values.
    #[error(transparent)]
    Refused(Refusal),
}

/// Outcome in a cell for a twin of a list; `None`: its site is on its way between cells, and nothing was done.
pub(crate) type ListedTwinOutcome = Option<Result<(), ListFault>>;

/// A list that is coming. Held until its end: there is one at a time for each change.
pub struct ChangeList {
    changes: Changes,
    id: ChangeId,
    number: u64,
    lead: LeaderHandle,
    twins: u64,
}

impl Drop for ChangeList {
    fn drop(&mut self) {
        self.changes.state.listed.lock().remove(&self.id);
    }
}

impl Changes {
    /// Begins the list of a change, in place of one that came before.
    ///
    /// # Errors
    /// [`ChangeError::Begun`] where the change has begun, or was never to have a list; [`Refusal::Busy`] while another list comes.
    pub async fn start_list(&self, id: &ChangeId) -> Result<ChangeList, ChangeError> {
        let lead = self.cell.lead()?;
        if !self.state.listed.lock().insert(id.clone()) {
            let what = format!("the room for lists of change {id}: another one is coming");
            return Err(Refusal::Busy { what, retry_after_ms: 1000 }.into());
        }
        let mut list = ChangeList { changes: self.clone(), id: id.clone(), number: 0, lead: lead.clone(), twins: 0 };
        lead.confirmed().await?;
        self.change_row(id)?.ok_or_else(|| ChangeError::NotFound(id.clone()))?;
        let mut unread = None;
        let renumbered = |row: &mut crate::model::ChangeRow| {
            match self.change_rows() {
                Ok(rows) => (row.number, row.twins) = (next_number(&rows), 0),
                Err(refusal) => unread = Some(refusal),
            }
            row.stage == ChangeStage::Listing && unread.is_none()
        };
        let Some(row) = self.update_change(&lead, id, Vec::new(), renumbered).await? else {
            return Err(unread.map_or_else(|| ChangeError::Begun(id.clone()), ChangeError::from));
        };
        list.number = row.number;
        self.sweep_cells(&lead).await?;
        Ok(list)
    }
}

impl ChangeList {
    /// Takes a part of the list. Says of each twin whether it will be changed.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] where another node leads: the list has to come anew.
    pub async fn add(&mut self, part: Vec<ListedTwin>) -> Result<Vec<Result<(), ListFault>>, ChangeError> {
        if self.twins + part.len() as u64 > CHANGE_TWINS_MAX {
            let message = format!("a change is about at most {CHANGE_TWINS_MAX} twins: make several of it");
            return Err(Refusal::Invalid { message }.into());
        }
        let mut outcomes: Vec<ListedTwinOutcome> = vec![None; part.len()];
        let clock = self.changes.cell.clock();
        let begun = clock.monotonic();
        loop {
            for (cell, places) in self.by_cell(&part, &outcomes)? {
                let twins = places.iter().map(|at| part[*at].clone()).collect();
                let task = ChangeTask::List { number: self.number, twins };
                let ChangeTaskDone::Listed(of_cell) = self.changes.cell.ask::<Changes>(cell, task).await? else {
                    return Err(owner_changed().into());
                };
                for (at, outcome) in places.into_iter().zip(of_cell) {
                    outcomes[at] = outcome;
                }
            }
            if outcomes.iter().all(Option::is_some) {
                break;
            }
            let is_late = clock.monotonic().saturating_sub(begun) > CHANGE_LIST_TIMEOUT;
            if is_late || !self.changes.cell.pause(MOVE_RETRY_PAUSE).await {
                let message = "a site of the list is on its way to another cell: send the list again".to_owned();
                return Err(Refusal::Unavailable { message, retry_after_ms: 1000 }.into());
            }
        }
        let outcomes: Vec<_> = outcomes.into_iter().flatten().collect();
        self.twins += outcomes.iter().filter(|outcome| outcome.is_ok()).count() as u64;
        Ok(outcomes)
    }

    /// Places in `part` of the twins without an outcome: by cell, and in groups that fit into a message between nodes.
    fn by_cell(
        &self,
        part: &[ListedTwin],
        outcomes: &[ListedTwinOutcome],
    ) -> Result<Vec<(CellId, Vec<usize>)>, Refusal> {
        let (mut full, mut open) = (Vec::new(), BTreeMap::<CellId, (usize, Vec<usize>)>::new());
        let is_one_cell = !self.changes.cell.has_further_cells();
        for (at, listed) in part.iter().enumerate().filter(|(at, _)| outcomes[*at].is_none()) {
            let cell = if is_one_cell { FIRST_CELL } else { self.changes.cell.cell_of_twin(&listed.twin)? };
            let (bytes, places) = open.entry(cell).or_default();
            *bytes += listed.tags.iter().chain(&listed.desired).map(compact_len).sum::<usize>();
            places.push(at);
            if *bytes >= CHANGE_TASK_BYTES {
                full.extend(open.remove(&cell).map(|(_, places)| (cell, places)));
            }
        }
        full.extend(open.into_iter().map(|(cell, (_, places))| (cell, places)));
        Ok(full)
    }

    /// Ends the list. The change begins, unless somebody is to look at faults first: then [`Changes::resume`] has it begin without them.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] where another node leads.
    pub async fn end(self, begins: bool) -> Result<ChangeView, ChangeError> {
        let twins = self.twins;
        let ended = |row: &mut crate::model::ChangeRow| {
            let is_listing = row.stage == ChangeStage::Listing;
            row.twins = twins;
            if begins && twins > 0 {
                row.stage = ChangeStage::Gathering(None);
            }
            is_listing
        };
        let row = self.changes.update_change(&self.lead, &self.id, Vec::new(), ended).await?;
        self.changes.state.woken.notify_one();
        let row = row.ok_or_else(|| ChangeError::Begun(self.id.clone()))?;
        Ok(ChangeView::new(self.id.clone(), row))
    }
}

type ValidatedTwinList = (Vec<RowChange>, Vec<ListedTwinOutcome>);

impl Changes {
    /// Keeps rows of those twins of a list that this cell can change.
    pub(crate) async fn commit_listed(
        &self,
        lead: &LeaderHandle,
        number: u64,
        twins: Vec<ListedTwin>,
    ) -> Result<Vec<ListedTwinOutcome>, Refusal> {
        let _writing = self.write_twin_rows(lead).await?;
        let (rows, outcomes) = self.read_blocking(move |this| this.validate_list(number, twins)).await?;
        // Rows that are written twice are the same.
        while let Err(refusal) = commit_in_parts(lead, rows.clone()).await {
            if !matches!(refusal, Refusal::Busy { .. }) {
                return Err(refusal);
            }
            self.cell.pause(Duration::from_millis(RETRY_BUSY_MS)).await;
        }
        Ok(outcomes)
    }

    /// Blocks.
    fn validate_list(&self, number: u64, part: Vec<ListedTwin>) -> Result<ValidatedTwinList, Refusal> {
        let reader = self.cell.reader();
        let failed = |error| unreadable("twins on the disk", error);
        let keys: Vec<Bytes> = part.iter().map(|listed| twin_head::key(&listed.twin)).collect();
        let stored =
            reader.join_keys(&[Family::TwinHead, Family::TwinHot, Family::TwinDesired], &keys).map_err(failed)?;
        let (mut rows, mut faults, mut seen) = (Vec::new(), Vec::with_capacity(part.len()), BTreeSet::new());
        let now = self.cell.clock().wall();
        for (ListedTwin { twin, tags, desired }, stored) in part.into_iter().zip(&stored) {
            let Some(head) = stored.value(0) else {
                faults.push(self.cell.is_absent_everywhere(&twin).then_some(Err(ListFault::NoTwin)));
                continue;
            };
            let stored = StoredTwin { head: Some(head), hot: stored.value(1), desired: stored.value(2) };
            let wrong = |error: &dyn std::fmt::Display| unreadable(&twin, error);
            let site = SiteId::new(stored.site().map_err(|error| wrong(&error))?).map_err(|error| wrong(&error))?;
            if self.cell.has_further_cells() && self.holds_site(&site) != Ok(true) {
                faults.push(None);
                continue;
            }
            let key = cluster_family::change_twin(number, &site, &twin);
            if !seen.insert(twin.clone()) || reader.get(Family::Cluster, &key).map_err(failed)?.is_some() {
                faults.push(Some(Err(ListFault::Twice)));
                continue;
            }
            if let Err(refusal) =
                check::<NoMetadata>(tags.as_ref(), now).and_then(|()| check::<Versioned>(desired.as_ref(), now))
            {
                faults.push(Some(Err(ListFault::Refused(refusal))));
                continue;
            }
            let text = match &desired {
                Some(desired) => text_for_number(&stored, desired, &Path::root()).map_err(|error| wrong(&error))?,
                None => None,
            };
            if let Some(path) = text {
                faults.push(Some(Err(ListFault::TextForNumber(path.to_string()))));
                continue;
            }
            let row = ChangeTwinRow::Waiting(Some(FleetChangeAction::Merge { tags, desired }));
            rows.push(RowChange::put(Family::Cluster, key, encode(&row)));
            faults.push(Some(Ok(())));
        }
        Ok((rows, faults))
    }
}

/// The first text of a patch where the twin now has a number, desired or reported: a price list that was read as text.
fn text_for_number(
    stored: &StoredTwin<'_>,
    patch: &Value,
    at: &Path,
) -> Result<Option<Path>, twin_core::view::ViewError> {
    match patch {
        Value::Object(members) => {
            for (key, value) in members {
                if let Some(path) = text_for_number(stored, value, &at.child(key))? {
                    return Ok(Some(path));
                }
            }
            Ok(None)
        }
        Value::String(_) => {
            let is_number = |scalar| matches!(scalar, Some(Scalar::Integer(_) | Scalar::Float(_)));
            let desired = stored.scalar(SectionKind::Desired, at)?;
            let is_wrong =
                is_number(desired) || is_number(stored.scalar(SectionKind::Reported, at)?) && desired.is_none();
            Ok(is_wrong.then(|| at.clone()))
        }
        _ => Ok(None),
    }
}
