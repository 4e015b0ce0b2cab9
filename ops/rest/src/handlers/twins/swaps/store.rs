//! The storage interface through which device swaps read and write twins.

use actix_web::http::StatusCode;
use serde::{Deserialize, Serialize};
use twin_automation::{HeldValue, InitialValues, SwappedTwin};
use twin_core::command::{Precondition, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::history::{FormerTwin, HistoryEntry, MarkedLimit};
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::merge::{ops_of_patch, strip_reserved};
use twin_core::op::Op;
use twin_core::value::{Members, Value};

use crate::limits::{FORWARD_RETRY_AFTER, SWAP_ATTEMPTS_MAX};
use crate::request::problem::HttpProblem;

/// A twin's state at the time it was read. Snapshots are also sent between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) id: TwinId,
    pub(super) site: SiteId,
    pub(super) incarnation: u64,
    pub(super) etag: String,
    pub(super) tags: Members,
    pub(super) desired: Members,
    pub(super) status_reason: String,
    /// The desired properties whose values an active rule currently sets. Sent between nodes separately from the
    /// snapshot.
    #[serde(skip)]
    pub(super) held: Vec<HeldValue>,
    /// The binding limits that the twin remembers. Also sent separately.
    #[serde(skip)]
    pub(super) marked: Vec<MarkedLimit>,
    /// The twin's history. Also sent separately.
    #[serde(skip)]
    pub(super) history: Vec<HistoryEntry>,
    /// The values that templates would give the twin if its device created it now.
    #[serde(skip)]
    pub(super) initial: InitialValues,
}

impl From<TwinDocument> for Snapshot {
    fn from(document: TwinDocument) -> Self {
        let plain = |section: Value| {
            let Value::Object(mut members) = section else { return Members::new() };
            strip_reserved(&mut members);
            members
        };
        Self {
            id: document.id,
            site: document.site,
            incarnation: document.incarnation.get(),
            etag: document.steering_etag,
            tags: plain(document.tags),
            desired: plain(document.desired),
            status_reason: document.status_reason,
            held: Vec::new(),
            marked: Vec::new(),
            history: Vec::new(),
            initial: InitialValues::default(),
        }
    }
}

impl Snapshot {
    pub(super) fn former(&self) -> FormerTwin {
        let history = self.history.clone();
        FormerTwin { id: self.id.clone(), site: self.site.clone(), marked: self.marked.clone(), history }
    }

    pub(super) const fn swapped(&self) -> SwappedTwin<'_> {
        (&self.id, &self.site, &self.tags)
    }

    /// Returns true if the twin has only values from templates and rules, like a twin that a gateway has just created.
    pub(super) fn is_blank(&self) -> bool {
        !self.has_own_tags() && !self.has_own_desired()
    }

    /// Whether the twin has a tag that does not come from a template.
    pub(super) fn has_own_tags(&self) -> bool {
        !InitialValues::beyond(&self.tags, &self.initial.tags).is_empty()
    }

    /// The desired properties that do not come from a template.
    pub(super) fn desired_beyond_templates(&self) -> Members {
        InitialValues::beyond(&self.desired, &self.initial.desired)
    }

    /// Whether the twin has a desired property that neither comes from a template nor is held by a rule.
    pub(super) fn has_own_desired(&self) -> bool {
        let is_held = |op: &Op| self.held.iter().any(|held| op.path().covers(&held.path));
        !ops_of_patch(Value::Object(self.desired_beyond_templates())).iter().all(is_held)
    }

    /// Returns the desired properties as they would be if the twin's active rules ended. A copy of the twin gets these
    /// values, because the rules' state is not copied.
    pub(super) fn released_desired(&self) -> Members {
        let mut desired = self.with_held(self.desired.clone(), HeldValue::release);
        // Do not copy an AWS job: the copy has no record of the job's outcome, so the copy's device would run the job.
        desired.remove(twin_core::aws::JOB);
        desired
    }

    /// Calls `apply` on `desired` for each value that the twin's active rules set, and returns the result.
    pub(super) fn with_held(&self, desired: Members, apply: fn(&HeldValue, &mut Value)) -> Members {
        let mut desired = Value::Object(desired);
        for held in &self.held {
            apply(held, &mut desired);
        }
        if let Value::Object(members) = desired { members } else { Members::new() }
    }

    /// Returns a precondition that holds only if the twin's etag has not changed since this snapshot.
    pub(super) fn unchanged(&self) -> Precondition {
        Precondition::AnyOf(vec![self.etag.clone()])
    }
}

/// Access to twins from the cell that runs a swap. Write methods return `false` if the precondition failed or the twin
/// does not exist.
pub(super) trait TwinStore {
    /// Reads a twin of this cell.
    async fn read(&self, twin: &TwinId) -> Result<Option<Snapshot>, HttpProblem>;

    /// Like [`Self::read`], but returns `None` if another cell owns the id. Creating a twin with that id is then
    /// refused with `other-site`.
    async fn read_if_here(&self, twin: &TwinId) -> Result<Option<Snapshot>, HttpProblem>;

    /// Reads a twin from another cell. Returns `None` if this cell owns the id, the twin does not exist, or the caller
    /// is site-limited.
    async fn read_if_elsewhere(&self, twin: &TwinId) -> Result<Option<Snapshot>, HttpProblem>;

    /// Writes to a twin of this cell.
    async fn write(&self, twin: &TwinId, command: TwinCommand) -> Result<bool, HttpProblem>;

    /// Writes to an existing twin, in a transaction that commits only if the twin `guard` is unchanged since its
    /// snapshot.
    async fn write_guarded(&self, guard: &Snapshot, twin: &TwinId, command: TwinCommand) -> Result<bool, HttpProblem>;

    /// Returns an unfinished bulk change that may still write to `twin`, which must be in this cell.
    async fn pending_change(&self, twin: &Snapshot) -> Result<Option<ChangeId>, HttpProblem>;

    /// Passes `old`'s part in revertible bulk changes to its copy `new`. Call it before and after deleting `old`.
    async fn hand_over_changes(&self, old: &Snapshot, new: &TwinId) -> Result<(), HttpProblem>;

    /// Fails if the filters or the document rules would refuse `command`, which creates a twin.
    fn check_creation(&self, twin: &TwinId, command: TwinCommand) -> Result<(), HttpProblem>;

    /// Fails if `new` would lose a limit of `old` without the caller's consent, or would get a limit that the caller
    /// may not set.
    fn check_successor(&self, old: &Snapshot, new: SwappedTwin<'_>) -> Result<(), HttpProblem>;

    /// Names a property that has a binding limit for `new`, but not for `old`.
    fn limit_only_of(&self, new: &Snapshot, old: &Snapshot) -> Result<Option<String>, HttpProblem>;

    /// Makes the twins that are written from now on successors of this twin, whose limits they must keep.
    fn succeed(&self, former: FormerTwin);

    /// Reads a twin from any cell. Fails if the device's credentials prevent a move to `to`, a site in this cell.
    async fn read_movable(&self, twin: &TwinId, to: &SiteId) -> Result<Option<Snapshot>, HttpProblem>;

    /// Deletes a twin of any cell, unless it has changed.
    async fn delete_unchanged(&self, twin: &Snapshot) -> Result<bool, HttpProblem>;
}

/// Builds the command that writes these sections. Its precondition is that the twin still matches `current`, or is
/// absent if `current` is `None`.
pub(super) fn put(site: &SiteId, tags: Members, desired: Members, current: Option<&Snapshot>) -> TwinCommand {
    TwinCommand::PutBriefly {
        site: Some(site.clone()),
        tags: Some(Value::Object(tags)),
        desired: Some(Value::Object(desired)),
        precondition: current.map_or(Precondition::Absent, Snapshot::unchanged),
        credentials: None,
    }
}

/// Returns an error if `twin` is a box's twin, which cannot be swapped: its id belongs to the gateway, and its
/// `desired` configures the box.
pub(super) fn check_is_device(twin: &TwinId, site: &SiteId) -> Result<(), HttpProblem> {
    if !twin.is_of_box_in(site) {
        return Ok(());
    }
    let message = format!(
        "twin {twin} represents a gateway box (store computer), not a device; to replace a box, use `twinctl gateway accept --replace`"
    );
    Err(HttpProblem::rule("box-twin", "", message))
}

pub(super) fn conflict(code: &'static str, detail: String) -> HttpProblem {
    HttpProblem::new(StatusCode::CONFLICT, code, detail)
}

/// Builds the 503 response for a swap whose attempts all conflicted with other writes. Its code is not `busy`, because
/// `busy` guarantees that nothing was changed.
pub(super) fn contended(twin: &TwinId) -> HttpProblem {
    let detail =
        format!("twin {twin} changed during each of {SWAP_ATTEMPTS_MAX} attempts; repeat the request to finish");
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail).retry_after(FORWARD_RETRY_AFTER)
}
