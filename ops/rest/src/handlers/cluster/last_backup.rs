//! `GET` and `PUT /api/v1/backup`: the time of the latest backup.
//!
//! A backup counts as complete once its client confirms that the backup is stored. If the client does not support
//! confirmation, the backup counts once it has been sent in full.

use std::sync::atomic::Ordering;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::cluster::LastBackup;
use twin_backup::CONFIRMS_HEADER;
use twin_core::numbers::WallTime;
use twin_core::time_text::{parse_zoned_time, rfc3339};

use crate::RestState;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::typed::read_body;

pub(super) async fn history(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    rest.cluster.cell()?.committed_before().await?;
    let last_backup_at = rest.cluster.registry()?.backup_history()?.last_backup_at.map(rfc3339);
    json(StatusCode::OK, &LastBackup { last_backup_at })
}

pub(super) async fn confirm(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let LastBackup { last_backup_at } = read_body(&request, payload).await?;
    let begun_at = last_backup_at.as_deref().and_then(parse_zoned_time).ok_or_else(|| {
        HttpProblem::rule("not-a-time", "/lastBackupAt", "lastBackupAt must be the backup's start, in RFC 3339")
    })?;

    // Clamp the time to this node's clock. Another node's clock may be ahead, and a time in the future would hide that
    // backups have stopped.
    note(&rest, begun_at.min(rest.clock.wall())).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Returns the callback to invoke once a backup that begins now has been sent completely. The callback records the
/// backup's time, unless the client will confirm the backup itself.
pub(crate) fn when_sent(request: &HttpRequest, rest: &Data<RestState>) -> impl FnOnce() + Send + use<> {
    let will_confirm = request.headers().contains_key(CONFIRMS_HEADER);
    let (rest, begun_at) = (rest.clone(), rest.clock.wall());

    move || {
        if !will_confirm {
            rest.runtime.clone().spawn(async move {
                if let Err(problem) = note(&rest, begun_at).await {
                    tracing::warn!(%problem, "failed to commit the time of the backup");
                }
            });
        }
    }
}

async fn note(rest: &RestState, begun_at: WallTime) -> Result<(), HttpProblem> {
    rest.backups.last_backup_ms.store(rest.clock.wall().get(), Ordering::Relaxed);
    Ok(rest.cluster.registry()?.note_backup(begun_at).await?)
}
