//! Receives a list in parts. The list takes effect only when it is complete, and a new upload replaces it.
//!
//! **Invariant:** each upload gives its change a new number, so that a delayed part of an earlier list is not added to
//! the change.

use std::collections::BTreeSet;
use std::convert::identity;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_cluster::limits::RETRY_BUSY_MS;
use twin_cluster::rows::{encode, unreadable};
use twin_consensus::LeaderHandle;
use twin_core::fleet_change::FleetChangeAction;
use twin_core::ids::{ChangeId, TwinId};
use twin_core::json::compact_len;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::value::Value;
use twin_core::view::{Scalar, StoredTwin};
use twin_price_list::ListKeys;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family, twin_head};

use super::TwinLocation;
use crate::checks::check_line;
use crate::feature::Changes;
use crate::limits::{CHANGE_TWINS_MAX, LIST_SWEEP_WAIT};
use crate::model::{ChangeStage, ChangeTwinRow, PauseReason};
use crate::prices::PriceJumps;
use crate::stored::{commit_in_parts, next_number};
use crate::tasks::change_task;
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

impl ListedTwin {
    pub(crate) fn work(self) -> (TwinId, FleetChangeAction) {
        (self.twin, FleetChangeAction::Merge { tags: self.tags, desired: self.desired })
    }
}

/// Why a twin of a list is not changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum ListFault {
    /// The twin does not exist.
    #[error("there is no such twin")]
    NoTwin,
    /// The twin appeared earlier in the list, and the earlier line applies.
    #[error("the twin appears more than once in the list")]
    Twice,
    /// The list has a string where the twin has a number.
    #[error("{0} is a number in the twin, but text in the list")]
    TextForNumber(String),
    /// The line's values are invalid, regardless of the twin.
    #[error(transparent)]
    Refused(Refusal),
}

/// A cell's outcome for one twin of a list; `None` if the twin's site is moving between cells, and nothing was done.
pub(crate) type ListedTwinOutcome = Option<Result<(), ListFault>>;

/// A list upload in progress. Each change has at most one at a time.
pub struct ChangeList {
    pub(super) changes: Changes,
    id: ChangeId,
    pub(super) number: u64,
    pub(super) lead: LeaderHandle,
    pub(super) twins: u64,
    /// The fields by which the list selects twins. Set once the list's lines are stored.
    pub(super) keys: Option<ListKeys>,
    pub(super) jumps: PriceJumps,
}

impl Drop for ChangeList {
    fn drop(&mut self) {
        self.changes.state.listed.lock().remove(&self.id);
    }
}

impl Changes {
    /// Starts the upload of a change's list, which replaces any earlier list.
    ///
    /// # Errors
    /// [`ChangeError::Begun`] if the change has begun, or does not take a list; [`Refusal::Busy`] while another list is
    /// being uploaded.
    pub async fn start_list(&self, id: &ChangeId) -> Result<ChangeList, ChangeError> {
        let lead = self.cell.lead()?;
        if !self.state.listed.lock().insert(id.clone()) {
            let what = format!("another list is being uploaded for change {id}");
            return Err(Refusal::Busy { what, retry_after_ms: 1000 }.into());
        }

        let mut list = ChangeList {
            changes: self.clone(),
            id: id.clone(),
            number: 0,
            lead: lead.clone(),
            twins: 0,
            keys: None,
            jumps: PriceJumps::default(),
        };
        lead.confirmed().await?;
        self.change_row(id)?.ok_or_else(|| ChangeError::NotFound(id.clone()))?;

        let mut unread = None;
        let renumbered = |row: &mut crate::model::ChangeRow| {
            match self.change_rows() {
                Ok(rows) => (row.number, row.twins, row.list_keys) = (next_number(&rows), 0, None),
                Err(refusal) => unread = Some(refusal),
            }
            // The earlier list's prices no longer matter.
            row.hold.take_if(|hold| matches!(hold, PauseReason::Rule(_)));
            row.stage == ChangeStage::Listing && unread.is_none()
        };
        let Some(row) = self.update_change(&lead, id, Vec::new(), renumbered).await? else {
            return Err(unread.map_or_else(|| ChangeError::Begun(id.clone()), ChangeError::from));
        };
        list.number = row.number;

        // An unavailable cell must not block the upload. A later sweep deletes that cell's rows of replaced lists.
        drop(tokio::time::timeout(LIST_SWEEP_WAIT, self.sweep_cells(&lead)).await);
        Ok(list)
    }
}

impl ChangeList {
    /// Adds a part of the list. Returns for each twin `Ok` if it will be changed, or else its fault.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if another node has become leader: the whole list must be uploaded again.
    pub async fn add(&mut self, mut part: Vec<ListedTwin>) -> Result<Vec<Result<(), ListFault>>, ChangeError> {
        check_twin_count(self.twins + part.len() as u64)?;
        let faults = part.iter().map(|listed| self.changes.content_fault(listed.desired.as_ref()));
        let faults = faults.collect::<Result<Vec<_>, _>>()?;
        part = part.into_iter().zip(&faults).filter(|(_, fault)| fault.is_none()).map(|(listed, _)| listed).collect();

        let number = self.number;
        let twin_of: fn(&ListedTwin) -> (&TwinId, usize) =
            |listed| (&listed.twin, listed.tags.iter().chain(&listed.desired).map(compact_len).sum());
        let answered = if self.changes.cell.has_newest_version()? {
            let outcomes_of = |(outcomes, jumps)| {
                self.jumps.add(jumps);
                outcomes
            };
            self.changes
                .ask_cells_of(&part, twin_of, |twins| change_task::ListPrices { number, twins }, outcomes_of)
                .await?
        } else {
            self.changes.ask_cells_of(&part, twin_of, |twins| change_task::List { number, twins }, identity).await?
        };

        let mut answered = answered.into_iter();
        let outcome = |fault: Option<_>| fault.map(ListFault::Refused).map(Err).or_else(|| answered.next());
        let outcomes: Vec<_> = faults.into_iter().filter_map(outcome).collect();
        self.twins += outcomes.iter().filter(|outcome| outcome.is_ok()).count() as u64;
        Ok(outcomes)
    }

    /// Completes the list, and starts the change if `begins` is set and the list has a usable line. Otherwise the
    /// faults can be reviewed first, and [`Changes::resume`] starts the change without the faulty lines.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if another node has become leader, and `ChangeError::Begun` if the change no longer
    /// waits for a list.
    pub async fn end(self, begins: bool) -> Result<ChangeView, ChangeError> {
        let twins = self.twins;
        let ended = |row: &mut crate::model::ChangeRow| {
            let is_listing = row.stage == ChangeStage::Listing;
            (row.twins, row.list_keys) = (twins, self.keys.clone());
            row.price_jumps = self.jumps.pause_reason();
            if begins && twins > 0 {
                row.accept_list();
            }
            is_listing
        };
        let row = self.changes.update_change(&self.lead, &self.id, Vec::new(), ended).await?;
        self.changes.state.woken.notify_one();
        let row = row.ok_or_else(|| ChangeError::Begun(self.id.clone()))?;
        Ok(ChangeView::new(self.id.clone(), row))
    }
}

pub(super) fn check_twin_count(twins: u64) -> Result<(), Refusal> {
    if twins > CHANGE_TWINS_MAX {
        return Err(Refusal::Invalid {
            message: format!("a change may have at most {CHANGE_TWINS_MAX} twins: split the list"),
        });
    }
    Ok(())
}

type ValidatedTwinList = (Vec<RowChange>, Vec<ListedTwinOutcome>, PriceJumps);

impl Changes {
    /// Adds twins of a list file to a change, each in its cell. Returns how many are new.
    pub(super) async fn enlist(&self, number: u64, twins: &[(TwinId, FleetChangeAction)]) -> Result<u64, Refusal> {
        let task = |twins| change_task::Enlist { number, twins };
        let outcomes = self.ask_cells_of(twins, |(twin, work)| (twin, work.size_bytes()), task, identity).await?;
        Ok(outcomes.iter().filter(|outcome| outcome.is_ok()).count() as u64)
    }

    /// Stores rows for the twins of a list that this cell can change. `is_unchecked` is set if the patches have not
    /// been validated yet; their prices are then counted too.
    pub(crate) async fn commit_listed(
        &self,
        lead: &LeaderHandle,
        number: u64,
        twins: Vec<(TwinId, FleetChangeAction)>,
        is_unchecked: bool,
    ) -> Result<(Vec<ListedTwinOutcome>, PriceJumps), Refusal> {
        let _writing = self.write_twin_rows(lead).await?;
        let (rows, outcomes, jumps) =
            self.read_blocking(move |this| this.validate_list(number, twins, is_unchecked)).await?;
        self.commit_patiently(lead, rows).await?;
        Ok((outcomes, jumps))
    }

    /// Commits idempotent rows, and retries while the cell is busy.
    pub(super) async fn commit_patiently(&self, lead: &LeaderHandle, rows: Vec<RowChange>) -> Result<(), Refusal> {
        loop {
            match commit_in_parts(lead, rows.clone()).await {
                Err(Refusal::Busy { .. }) if self.cell.pause(Duration::from_millis(RETRY_BUSY_MS)).await => {}
                done => return done,
            }
        }
    }

    /// Returns the rows of the valid twins, and an outcome for each twin. Does blocking I/O.
    fn validate_list(
        &self,
        number: u64,
        part: Vec<(TwinId, FleetChangeAction)>,
        is_unchecked: bool,
    ) -> Result<ValidatedTwinList, Refusal> {
        let reader = self.cell.reader();
        let failed = |error| unreadable("twins", error);
        let keys: Vec<Bytes> = part.iter().map(|(twin, _)| twin_head::key(twin)).collect();
        let families = [Family::TwinHead, Family::TwinHot, Family::TwinDesired];
        let stored = reader.join_keys(&families[..if is_unchecked { 3 } else { 1 }], &keys).map_err(failed)?;

        let mut rows = Vec::new();
        let mut outcomes = Vec::with_capacity(part.len());
        let mut seen = BTreeSet::new();
        let prices = self.prices()?;
        let mut jumps = PriceJumps::default();
        for ((twin, work), stored) in part.into_iter().zip(&stored) {
            let site = match self.locate(&twin, stored.value(0))? {
                TwinLocation::Site(site) => site,
                location => {
                    outcomes.push((location == TwinLocation::Absent).then_some(Err(ListFault::NoTwin)));
                    continue;
                }
            };

            let key = cluster_family::change_twin(number, &site, &twin);
            let fault = match &work {
                _ if !seen.insert(twin.clone()) || reader.get(Family::Cluster, &key).map_err(failed)?.is_some() => {
                    Some(ListFault::Twice)
                }
                FleetChangeAction::Merge { tags, desired } if is_unchecked => {
                    let stored = StoredTwin { head: stored.value(0), hot: stored.value(1), desired: stored.value(2) };
                    let fault = fault_of(&stored, tags.as_ref(), desired.as_ref()).unwrap_or(Some(ListFault::NoTwin));
                    if let Some(prices) = prices.as_ref().filter(|_| fault.is_none()) {
                        prices.count(&mut jumps, &twin, &stored, tags.as_ref(), desired.as_ref())?;
                    }
                    fault
                }
                _ => None,
            };

            if fault.is_none() {
                rows.push(RowChange::put(Family::Cluster, key, encode(&ChangeTwinRow::Waiting(Some(work)))));
            }
            outcomes.push(Some(fault.map_or(Ok(()), Err)));
        }

        Ok((rows, outcomes, jumps))
    }
}

fn fault_of(
    stored: &StoredTwin<'_>,
    tags: Option<&Value>,
    desired: Option<&Value>,
) -> Result<Option<ListFault>, twin_core::view::ViewError> {
    if let Err(refusal) = check_line(tags, desired) {
        return Ok(Some(ListFault::Refused(refusal)));
    }
    let text = desired.map(|desired| text_for_number(stored, desired, &Path::root())).transpose()?.flatten();
    Ok(text.map(|path| ListFault::TextForNumber(path.to_string())))
}

/// Finds the first path at which the patch has a string, but the twin has a desired number, or a reported number and no
/// desired value. Such a mismatch indicates that a price list's numbers were read as text.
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
