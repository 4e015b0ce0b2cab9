//! Implements `TwinStore` for device swaps on top of the cluster, with the permissions of the request's caller.
//!
//! A move runs in the cell of the new site. If the twin is in another cell, the steps that touch it are sent to that
//! cell's leader, as requests to the same route that name the step in `PART_HEADER`.

use std::cell::RefCell;
use std::sync::Arc;

use actix_web::web::Bytes;
use actix_web::{HttpRequest, HttpResponse};
use serde::de::DeserializeOwned;
use twin_automation::{HeldValue, SwappedTwin};
use twin_cluster::feature::DryRun;
use twin_cluster::rows::{decode, encode};
use twin_core::command::{CommandAnswer, Precondition, TwinCommand};
use twin_core::credentials::DeviceCredentials;
use twin_core::history::{Author, FormerTwin, HistoryEntry, MarkedLimit, Writer};
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::loss::LossKind;
use twin_core::numbers::CellId;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::value::Members;

use super::store::{Snapshot, TwinStore, conflict};
use crate::RestState;
use crate::handlers::twins::history::writer;
use crate::limits::{SWAP_ATTEMPTS_MAX, SWAP_WRITE_BYTES};
use crate::request::conditional::precondition;
use crate::request::problem::HttpProblem;
use crate::request::segments::percent_encode;
use crate::routing::forward::{CellRequest, PART_HEADER, ask_cell, unavailable};

/// The `PART_HEADER` value for the step that reads the twin and checks whether its device has its own credentials.
const READ_PART: &str = "move-read";
/// The `PART_HEADER` value for the step that deletes the twin if `If-Match` matches. The response says whether the twin
/// was deleted.
const DELETE_PART: &str = "move-delete";

/// A node of 0.4.0 sends the field [`MovableTwin::held`] only if the request has this header.
const HELD_HEADER: &str = "twinmesh-part-held";

record! {
    /// The response to [`READ_PART`].
    struct MovableTwin {
        twin: Option<Snapshot>,
        has_credentials: bool,
        held: Vec<HeldValue> = Vec::new(),
        marked: Vec<MarkedLimit> = Vec::new(),
        history: Vec<HistoryEntry> = Vec::new(),
    }
}

/// Access to the cluster's twins on behalf of one request.
pub(super) struct ClusterStore<'a> {
    rest: &'a RestState,
    request: &'a HttpRequest,
    /// The twin whose place the written twins take.
    predecessor: RefCell<Option<Arc<FormerTwin>>>,
}

impl<'a> ClusterStore<'a> {
    pub(super) fn new(rest: &'a RestState, request: &'a HttpRequest) -> Self {
        Self { rest, request, predecessor: RefCell::default() }
    }

    /// Runs one step of a move on a twin of this cell, on behalf of the node that runs the move.
    pub(super) async fn answer_part(&self, twin: &TwinId, part: &str) -> Result<HttpResponse, HttpProblem> {
        let body = match (part, precondition(self.request)?) {
            (READ_PART, _) => {
                let (twin, has_credentials) = self.read_with_credentials(twin).await?;
                let (held, marked, history) =
                    twin.clone().map_or_default(|twin| (twin.held, twin.marked, twin.history));
                encode(&MovableTwin { twin, has_credentials, held, marked, history })
            }
            (DELETE_PART, precondition @ Precondition::AnyOf(_)) => {
                encode(&self.write(twin, TwinCommand::Delete { precondition }).await?)
            }
            _ => {
                return Err(Refusal::Invalid {
                    message: format!("internal error: unknown step {part:?} of a device move"),
                }
                .into());
            }
        };
        Ok(HttpResponse::Ok().content_type("application/octet-stream").body(body))
    }

    /// Reads a twin of this cell. The flag is true if its device has credentials of its own or is disabled.
    async fn read_with_credentials(&self, twin: &TwinId) -> Result<(Option<Snapshot>, bool), HttpProblem> {
        let found = self.read(twin).await?;
        let credentials = self.rest.cluster.mqtt_devices()?.device_credentials(twin)?;
        Ok((found, credentials != DeviceCredentials::default()))
    }

    /// Like [`Self::read_with_credentials`], for a twin of another cell.
    async fn read_in(&self, cell: CellId, twin: &TwinId) -> Result<(Option<Snapshot>, bool), HttpProblem> {
        let headers = vec![(PART_HEADER, READ_PART.to_owned()), (HELD_HEADER, "true".to_owned())];
        let MovableTwin { twin, has_credentials, held, marked, history } = self.ask(cell, twin, headers).await?;
        Ok((twin.map(|twin| self.completed(Snapshot { held, marked, history, ..twin })).transpose()?, has_credentials))
    }

    /// Completes a snapshot with the templates' initial values.
    fn completed(&self, twin: Snapshot) -> Result<Snapshot, HttpProblem> {
        let definitions = self.rest.cluster.automation().definitions_for(&twin.site)?;
        Ok(Snapshot { initial: definitions.initial_values(&twin.id, &twin.site, &Members::new()), ..twin })
    }

    /// Runs a command in this cell. If this node's replica of the registry lists the twin in another cell, first waits
    /// for the replica to catch up: the twin may have just been created here, with its id claim not yet replicated.
    async fn call(&self, twin: &TwinId, command: TwinCommand, bytes: usize) -> Result<CommandAnswer, Refusal> {
        // A read waits only once, because its twin may really be in another cell. A command that names a site claims
        // the id itself, and need not wait. Other commands run so soon after the claim that the replica may need more
        // than one wait to apply the claim.
        let waits = match &command {
            TwinCommand::Read => 1,
            command if command.names_site().is_some() => 0,
            _ => SWAP_ATTEMPTS_MAX,
        };
        for _ in 0..waits {
            if !matches!(self.other_cell_of(twin), Ok(Some(_))) {
                break;
            }
            self.rest.cluster.confirm_registry().await?;
        }
        self.rest.cluster.call(twin, command, bytes).await
    }

    /// Returns the cell that owns the twin id, or `None` if this cell owns it.
    fn other_cell_of(&self, twin: &TwinId) -> Result<Option<CellId>, HttpProblem> {
        let cell = self.rest.cluster.registry()?.cell_of_twin(twin)?;
        Ok((cell != self.rest.cluster.id()).then_some(cell))
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        cell: CellId,
        twin: &TwinId,
        headers: Vec<(&'static str, String)>,
    ) -> Result<T, HttpProblem> {
        let target = format!("/api/v1/twins/{}/move", percent_encode(twin.as_str()));
        let body = Some(Bytes::from_static(b"{}"));
        let asked = CellRequest { target, body, headers, is_stale: false, is_download: false };
        let answer = Box::pin(ask_cell(self.rest, self.request, cell, &asked)).await?;
        let bytes = answer.bytes().await.map_err(|error| unavailable(self.rest, cell, &error))?;
        decode("move", &bytes).map_err(|error| unavailable(self.rest, cell, &error.to_string()))
    }

    fn authored(&self, command: TwinCommand) -> TwinCommand {
        if !command.may_steer() && !matches!(command, TwinCommand::Delete { .. }) {
            return command;
        }
        let Writer { author, consent, .. } = writer(self.request);
        // Write with operator rights, because a swap also copies the tags that only an operator may set.
        let author = Author { may_operate: true, ..Author::clone(&author) }.into();
        command.by(Writer { author, consent, predecessor: self.predecessor.borrow().clone() })
    }
}

impl TwinStore for ClusterStore<'_> {
    async fn read(&self, twin: &TwinId) -> Result<Option<Snapshot>, HttpProblem> {
        let read = async {
            let answer = self.call(twin, TwinCommand::Read, 0).await?;
            // If a rule acts between the two reads, it changes the etag, so the swap's conditional write fails and the
            // swap reads again.
            let automation = self.rest.cluster.automation();
            let history = self.rest.cluster.history(twin).await?;
            Ok((answer, automation.held_values(twin).await?, automation.marked_limits(twin).await?, history))
        };
        match Box::pin(read).await {
            Ok((CommandAnswer::Document { document, .. }, held, marked, history)) => {
                self.completed(Snapshot { held, marked, history, ..(*document).into() }).map(Some)
            }
            Ok((other, ..)) => Err(HttpProblem::internal(format!("expected a document from the twin, got {other:?}"))),
            Err(Refusal::NotFound { .. }) => Ok(None),
            Err(refusal) => Err(refusal.into()),
        }
    }

    async fn read_if_here(&self, twin: &TwinId) -> Result<Option<Snapshot>, HttpProblem> {
        match self.read(twin).await {
            Err(_) if matches!(self.other_cell_of(twin), Ok(Some(_))) => Ok(None),
            result => result,
        }
    }

    async fn read_if_elsewhere(&self, twin: &TwinId) -> Result<Option<Snapshot>, HttpProblem> {
        // A request with a site-limited token is routed to that site's cell, so no other cell needs to be read.
        if self.rest.cluster.is_limited() {
            return Ok(None);
        }
        let Some(cell) = self.other_cell_of(twin)? else { return Ok(None) };
        Ok(self.read_in(cell, twin).await?.0)
    }

    async fn write(&self, twin: &TwinId, command: TwinCommand) -> Result<bool, HttpProblem> {
        took_effect(self.call(twin, self.authored(command), SWAP_WRITE_BYTES).await.err())
    }

    async fn write_guarded(&self, guard: &Snapshot, twin: &TwinId, command: TwinCommand) -> Result<bool, HttpProblem> {
        let check = TwinCommand::SteerBriefly { tags: None, desired: None, precondition: guard.unchanged() };
        let commands = [(guard.id.clone(), check), (twin.clone(), self.authored(command))];
        let result = Box::pin(self.rest.cluster.transact(commands.into(), SWAP_WRITE_BYTES)).await;
        took_effect(result.err().map(|refused| refused.refusal))
    }

    async fn pending_change(&self, twin: &Snapshot) -> Result<Option<ChangeId>, HttpProblem> {
        Ok(Box::pin(self.rest.cluster.pending_change(&twin.site, &twin.id)).await?)
    }

    async fn hand_over_changes(&self, old: &Snapshot, new: &TwinId) -> Result<(), HttpProblem> {
        Ok(Box::pin(self.rest.cluster.hand_over_changes(&old.site, [&old.id, new])).await?)
    }

    fn check_successor(&self, old: &Snapshot, new: SwappedTwin<'_>) -> Result<(), HttpProblem> {
        let Writer { author, consent, .. } = writer(self.request);
        let automation = self.rest.cluster.automation();
        let definitions = automation.definitions_for(&old.site)?;
        let (id, site, tags) = new;
        if !author.may_operate && *id != old.id {
            definitions.check_copied_limits([&old.id, id], &old.site, tags)?;
        }

        let is_accepted = consent.allows(LossKind::Coverage)
            || consent.checked_at == Some(definitions.revision)
            || !self.rest.cluster.checks_losses();
        if !is_accepted && let Some(reason) = definitions.loss_of_swap(old.swapped(), new) {
            return Err(LossKind::Coverage
                .refusal(format!("twin {}, as {id} in site {site}: {reason}", old.id))
                .into());
        }
        Ok(())
    }

    fn limit_only_of(&self, new: &Snapshot, old: &Snapshot) -> Result<Option<String>, HttpProblem> {
        let definitions = self.rest.cluster.automation().definitions_for(&old.site)?;
        Ok(definitions.limit_only_of(new.swapped(), old.swapped()).map(str::to_owned))
    }

    fn succeed(&self, former: FormerTwin) {
        self.predecessor.replace(Some(former.into()));
    }

    fn check_creation(&self, twin: &TwinId, command: TwinCommand) -> Result<(), HttpProblem> {
        Ok(DryRun(&self.rest.cluster.cell()?.feature_context()).create(twin, command)?)
    }

    async fn read_movable(&self, twin: &TwinId, to: &SiteId) -> Result<Option<Snapshot>, HttpProblem> {
        let (found, has_credentials): (Option<Snapshot>, bool) = match self.other_cell_of(twin)? {
            Some(cell) => self.read_in(cell, twin).await?,
            // With a single cell, credentials do not matter. With several, even a move within one cell may have to
            // claim the twin's id, which is impossible while the device has credentials.
            None if !self.rest.cluster.has_further_cells() => return self.read(twin).await,
            None => self.read_with_credentials(twin).await?,
        };
        if has_credentials && found.as_ref().is_some_and(|found| found.site != *to) {
            let detail = format!(
                "cannot move device {twin} to another site: in a cluster of several cells (Raft groups), a device must be enabled and have no \
                 key or certificate of its own. Enable it and remove its credentials, move it, and then register them again"
            );
            return Err(conflict("own-credentials", detail));
        }
        Ok(found)
    }

    async fn delete_unchanged(&self, twin: &Snapshot) -> Result<bool, HttpProblem> {
        let Some(cell) = self.other_cell_of(&twin.id)? else {
            return self.write(&twin.id, TwinCommand::Delete { precondition: twin.unchanged() }).await;
        };
        let headers = vec![(PART_HEADER, DELETE_PART.to_owned()), ("if-match", format!("\"{}\"", twin.etag))];
        self.ask(cell, &twin.id, headers).await
    }
}

/// Converts a write's refusal to the result that [`TwinStore`] returns: `false` if the precondition failed or the twin
/// is missing.
pub(super) fn took_effect(refusal: Option<Refusal>) -> Result<bool, HttpProblem> {
    match refusal {
        None => Ok(true),
        Some(Refusal::PreconditionFailed { .. } | Refusal::NotFound { .. }) => Ok(false),
        Some(refusal) => Err(refusal.into()),
    }
}
