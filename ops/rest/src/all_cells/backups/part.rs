//! One cell's part of a backup, produced on the cell's leader. The coordinator sends a separate request for each step.
//!
//! **Invariant:** a part runs each step once, in order, and within one Raft term. Otherwise a lost response could lose
//! rows, or another leader could run transfers during the hold.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_cluster::{CellHandle, TransferHold};
use twin_core::numbers::CellId;
use twin_storage::{BackupError, BackupPart, read_rows};

use crate::RestState;
use crate::handlers::cluster::backup::{refused, respond};
use crate::limits::{BACKUP_HOLD_MAX, BACKUP_HOLD_WAIT, BACKUP_POINT_KEPT_FOR, BACKUP_RETRY_AFTER};
use crate::request::body::read_bytes;
use crate::request::problem::HttpProblem;
use crate::routing::forward::wanted_part;

/// A step of a part. The variant names are part of the protocol between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PartStep {
    /// Begins the part, and sends all rows.
    Copy,
    /// Sends the rows that have changed since the copy, but only if the cell is close to its limit of tracked rows.
    Poll,
    /// Sends the rows that have changed since this part last read them.
    CatchUp,
    /// Pauses the cell's transfers of devices and messages between sites.
    Hold,
    /// Fixes the point in time at which the backup captures this cell.
    FixPoint,
    /// Resumes the transfers. Refused if the pause has already timed out.
    Release,
    /// Sends the remaining rows that changed before the fixed point in time, followed by the frame that ends the part.
    Finish,
    /// Sends the rows named in the request body, if they exist at the fixed point in time.
    Reread,
    /// Discards the part. Allowed after any step.
    End,
}

/// The coordinator's request for one step, sent as JSON in `PART_HEADER`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct PartRequest {
    /// The backup's random id.
    pub(super) backup: u64,
    /// The step's sequence number, which is the count of earlier steps in this part.
    pub(super) number: u64,
    pub(super) step: PartStep,
}

/// The latest backup part of each cell on this node. If a backup's coordinator dies, the part remains until the next
/// backup, using a bounded amount of memory.
#[derive(Default)]
pub(crate) struct OpenParts(Mutex<BTreeMap<CellId, Arc<OpenPart>>>);

struct OpenPart {
    backup: u64,
    term: u64,
    steps: Mutex<u64>,
    /// The reader of the cell's rows. `None` before the first step, and once the point-in-time view has expired.
    rows: tokio::sync::Mutex<Option<BackupPart>>,
    hold: Mutex<Option<TransferHold>>,
}

/// Returns true if the request is for any backup step other than the first. Only the first step needs an audit entry.
pub(crate) fn continues_backup(request: &HttpRequest) -> bool {
    PartRequest::of(request).is_some_and(|asked| asked.step != PartStep::Copy)
}

impl PartRequest {
    /// Parses the step request that another node sent in `PART_HEADER`, if any.
    pub(crate) fn of(request: &HttpRequest) -> Option<Self> {
        serde_json::from_str(wanted_part(request)?).ok()
    }

    /// Runs the step. If `keys` is set, the rows include secrets.
    pub(crate) async fn answer(
        self,
        request: &HttpRequest,
        payload: Payload,
        rest: &Data<RestState>,
        keys: bool,
    ) -> Result<HttpResponse, HttpProblem> {
        let body = read_bytes(request, payload.into_inner()).await?;
        let cell = rest.cluster.cell()?;
        let id = rest.cluster.id();
        let done = || Ok(HttpResponse::Ok().finish());

        if self.step == PartStep::End {
            rest.backups.parts.0.lock().retain(|cell, part| *cell != id || part.backup != self.backup);
            return done();
        }

        cell.committed_before().await?;
        let part = self.admit(&rest.backups.parts, id, cell)?;

        let mut wanted = Vec::new();
        {
            let mut rows = part.rows.lock().await;
            if self.step == PartStep::Copy {
                *rows = Some(rest.backups.source.begin_part(id).await.map_err(refused)?);
            }
            let rows = rows.as_mut().ok_or_else(|| failed(&point_expired()))?;
            match self.step {
                PartStep::Poll | PartStep::CatchUp => {
                    rows.queue_changed(self.step == PartStep::Poll).map_err(refused)?;
                }
                PartStep::Hold => {
                    let hold = timeout(BACKUP_HOLD_WAIT, cell.hold_transfers()).await;
                    *part.hold.lock() =
                        Some(hold.map_err(|_| failed("a device's move or a message has not finished in time"))?);
                    expire(rest, Arc::downgrade(&part), BACKUP_HOLD_MAX, |part| drop(part.hold.lock().take()));
                    return done();
                }
                PartStep::FixPoint => {
                    rows.fix_point().await.map_err(refused)?;
                    expire(rest, Arc::downgrade(&part), BACKUP_POINT_KEPT_FOR, |part| {
                        drop(part.rows.blocking_lock().take());
                    });
                    return done();
                }
                PartStep::Release => {
                    part.hold
                        .lock()
                        .take()
                        .ok_or_else(|| failed("the other cells have not reached their points in time"))?;
                    return done();
                }
                PartStep::Reread => wanted = read_rows(body.into()).map_err(refused)?,
                PartStep::Copy | PartStep::Finish | PartStep::End => {}
            }
        }

        let next = move || {
            let mut rows = part.rows.blocking_lock();
            let rows = rows.as_mut().ok_or(BackupError::Overtaken)?;
            if !wanted.is_empty() {
                rows.queue_existing(std::mem::take(&mut wanted))?;
            }
            rows.next_chunk()
        };
        respond(request, rest, (0, 0), (keys, false), next).await
    }

    /// Looks up the part, or creates it on the first step. Checks the step's term and sequence number, and increments
    /// the step count.
    fn admit(self, parts: &OpenParts, id: CellId, cell: &CellHandle) -> Result<Arc<OpenPart>, HttpProblem> {
        let interrupted = || failed("the cell's leader has changed, or a response was lost");
        let term = cell.led_term().ok_or_else(interrupted)?;
        let mut parts = parts.0.lock();
        if self.step == PartStep::Copy && parts.get(&id).is_none_or(|part| part.backup != self.backup) {
            let part = OpenPart {
                backup: self.backup,
                term,
                steps: <_>::default(),
                rows: <_>::default(),
                hold: <_>::default(),
            };
            parts.insert(id, Arc::new(part));
        }
        let part =
            parts.get(&id).filter(|part| part.backup == self.backup && part.term == term).ok_or_else(interrupted)?;
        let mut steps = part.steps.lock();
        if *steps != self.number {
            return Err(interrupted());
        }
        *steps += 1;
        Ok(part.clone())
    }
}

/// Calls `end`, which may block, once `after` has elapsed or the node stops, unless the part has been dropped by then.
fn expire(rest: &RestState, part: Weak<OpenPart>, after: Duration, end: fn(&OpenPart)) {
    let closing = rest.closing.clone();
    rest.runtime.spawn(async move {
        drop(timeout(after, closing.cancelled()).await);
        if let Some(part) = part.upgrade() {
            tokio::task::spawn_blocking(move || end(&part));
        }
    });
}

fn point_expired() -> String {
    format!("the last changes were not downloaded within {} s", BACKUP_POINT_KEPT_FOR.as_secs())
}

/// Returns a refusal that the coordinator does not retry.
fn failed(why: &str) -> HttpProblem {
    HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", format!("{why}: take the backup again"))
        .retry_after(BACKUP_RETRY_AFTER)
}
