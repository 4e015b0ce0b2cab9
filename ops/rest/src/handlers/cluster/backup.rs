//! `/api/v1/backup`: streams a backup of the cluster, and reports the time of the last backup.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use actix_web::http::StatusCode;
use actix_web::web::{Bytes, Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use ring::rand::SecureRandom;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, Sender};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use twin_backup::{BackupFrame, BackupManifest, BackupWriter, MEDIA_TYPE, SALT_BYTES, SEAL_PURPOSE};
use twin_cluster::CellHandle;
use twin_cluster::feature::Features;
use twin_cluster::recovery::{LineageRecovery, RecoveryError};
use twin_cluster::secrets::without_secrets;
use twin_core::time_text::rfc3339;
use twin_storage::{Backup, BackupChunk, BackupError, BackupRow, BackupSource, StateKey, read_rows, write_rows};
use twin_transports::auth::hex;

use super::last_backup::{confirm, history, when_sent};
use crate::RestState;
use crate::all_cells::{OpenParts, PartRequest, back_up_all_cells};
use crate::connections::unauthenticated::AnonymousConnection;
use crate::declaration::routes;
use crate::limits::BACKUP_PINS_MAX;
use crate::limits::{BACKUP_CHUNKS_MAX, BACKUP_HOLD_WAIT, BACKUP_RETRY_AFTER};
use crate::request::body::bodiless;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::routing::guard::audit_detail;

routes! {
    GET "/backup" => history {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "nodes", operation_id = "getLastBackup", summary = "Says when the cluster was last backed up",
            responses((status = 200, description = "The time", body = twin_api::cluster::LastBackup)),
        )
    }

    PUT "/backup" => confirm {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("confirming a backup (the request is safe to retry)"),
        openapi(
            tag = "nodes", operation_id = "confirmBackup", summary = "Confirms that a backup is stored",
            description = "A backup that was requested with the header `Twinmesh-Confirms` counts only from then on. Any other counts at the end of its stream.",
            request_body(content = twin_api::cluster::LastBackup, content_type = "application/json"),
            responses((status = 204, description = "The backup counts")),
        )
    }

    POST "/backup" => post {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("a backup (each request takes a new backup)"),
        traits: [Backup],
        openapi(
            tag = "nodes", operation_id = "backup", summary = "Streams an online backup",
            description = "The backup contains everything acknowledged before the request, as one consistent snapshot of all cells. Writes \
                           continue meanwhile. The stream ends with a checksum and an end marker; `twind restore` refuses a backup without them. \
                           Unless `keys` is `false`, the backup contains the CA's private key (which allows impersonating the node), the keys of \
                           MQTT devices and Azure policies, and the URLs and secrets of sinks. If the node has a state key, the CA's key is \
                           encrypted with it; with `--encrypt-state`, the whole backup is.",
            params(("keys" = Option<bool>, Query, description = "Whether to include the CA's certificate and key, and the keys of MQTT devices and policies (default: true). Without them, gateways do not trust a restored node, and devices and policies need new keys")),
            responses(
                (status = 200, description = "The backup", body = Vec<u8>, content_type = "application/vnd.twinmesh.backup"),
                (status = 409, description = "The CA's files are missing, corrupt or do not match the CA in use, so the backup could not be restored"),
                (status = 429, description = "Another backup is in progress"),
            ),
        )
    }
}

/// The state that the backup routes need.
pub(crate) struct BackupContext {
    pub(crate) source: BackupSource,
    /// The node's id.
    pub(crate) node: String,
    /// The state key, which encrypts backups if the node's state is encrypted.
    pub(crate) key: Option<StateKey>,
    /// The features whose rows a backup contains.
    pub(crate) features: Features,
    /// Randomness for the backups' salts.
    pub(crate) random: Arc<dyn SecureRandom + Send + Sync>,
    /// The most recently opened part of a multi-cell backup, for each of this node's cells.
    pub(crate) parts: OpenParts,
    /// When this node last recorded a backup as complete, in Unix milliseconds; 0 if never.
    pub(crate) last_backup_ms: Arc<AtomicI64>,
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let keys = match query.get("keys") {
        None | Some("true") => true,
        Some("false") => false,
        Some(other) => {
            let detail = format!("query parameter \"keys\" must be true or false, not {other:?}");
            return Err(HttpProblem::bad_request("bad-parameter", detail));
        }
    };
    audit_detail(&request, if keys { "with the CA's key" } else { "without keys" });

    if let Some(asked) = PartRequest::of(&request) {
        return Box::pin(asked.answer(&request, payload, &rest, keys)).await;
    }

    bodiless(payload, "a backup").await?;
    rest.cluster.cell()?.committed_before().await?;
    if rest.cluster.has_further_cells() {
        return back_up_all_cells(&request, &rest, keys).await;
    }

    let (mut backup, estimate) = estimated(&rest, rest.backups.source.begin().await.map_err(refused)?).await?;

    let cell = rest.cluster.cell()?.clone();
    let runtime = rest.runtime.clone();
    respond(&request, &rest, estimate, (keys, keys), move || next_chunk(&mut backup, &cell, &runtime)).await
}

/// Estimates the backup's rows and bytes on a blocking thread, and returns the backup with that estimate.
pub(crate) async fn estimated(rest: &RestState, backup: Backup) -> Result<(Backup, (u64, u64)), HttpProblem> {
    let estimate = rest.runtime.spawn_blocking(move || backup.estimate().map(|estimate| (backup, estimate)));
    estimate.await.map_err(|error| HttpProblem::internal(error.to_string()))?.map_err(refused)
}

/// Reads the next chunk of a single cell's backup. Pauses the cell's transfers of devices and messages while the backup
/// establishes its point in time. Does blocking I/O.
fn next_chunk(backup: &mut Backup, cell: &CellHandle, runtime: &Handle) -> Result<Option<BackupChunk>, BackupError> {
    let chunk = backup.next_before_point()?;
    if chunk.is_some() || backup.has_point() {
        return Ok(chunk);
    }
    // Ignore a timeout or a failed checkpoint, such as on a full disk. The backup still captures a consistent state of
    // the cell, but any transfer that is unfinished in that state has to be repeated.
    let _hold = runtime.block_on(async {
        let hold = async { (cell.hold_transfers().await, backup.checkpoint().await) };
        timeout(BACKUP_HOLD_WAIT, hold).await
    });
    backup.next_chunk()
}

/// Streams a backup made of the chunks that `next` returns. `next` may block. For `keys` and `files`, see [`begin`].
pub(crate) async fn respond(
    request: &HttpRequest,
    rest: &Data<RestState>,
    estimate: (u64, u64),
    (keys, files): (bool, bool),
    next: impl FnMut() -> Result<Option<BackupChunk>, BackupError> + Send + 'static,
) -> Result<HttpResponse, HttpProblem> {
    let (to_client, chunks) = mpsc::channel(BACKUP_CHUNKS_MAX);
    let data = rest.clone();
    // Do not filter one cell's part of a backup: the coordinator filters the rows after it has merged the parts.
    let is_part = PartRequest::of(request).is_some();
    let filter =
        if is_part { None } else { Some(BackupRowFilter::new(rest, rest.cluster.registry()?.lineage(), keys)?) };
    let sent = when_sent(request, rest);

    let begun = rest.runtime.spawn_blocking(move || {
        let (writer, head) = begin(&data, estimate, (keys, files))?;
        data.runtime.clone().spawn_blocking(move || {
            if let Some(sent_bytes) = run(next, writer, filter, head, &to_client, &data.closing).filter(|_| !is_part) {
                tracing::info!(sent_bytes, "backup completed");
                sent();
            }
        });
        Ok::<_, HttpProblem>(())
    });
    begun.await.map_err(|error| HttpProblem::internal(format!("failed to start the backup: {error}")))??;

    Ok(streamed(request, chunks))
}

/// Builds the response that streams a backup.
pub(crate) fn streamed(request: &HttpRequest, chunks: mpsc::Receiver<Bytes>) -> HttpResponse {
    request.conn_data::<AnonymousConnection>().inspect(|client| client.takes_backup());
    crate::request::document::streamed(MEDIA_TYPE, chunks)
}

pub(crate) fn refused(error: BackupError) -> HttpProblem {
    if matches!(error, BackupError::UnderWay) {
        return HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", error.to_string())
            .retry_after(BACKUP_RETRY_AFTER);
    }
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error.to_string()).retry_after(BACKUP_RETRY_AFTER)
}

/// Creates a backup's writer and its header, which precedes the Raft groups. `keys` says whether the backup contains
/// secrets, and `files` whether it contains the CA's files. Does blocking I/O.
pub(crate) fn begin(
    rest: &RestState,
    (rows_estimate, bytes_estimate): (u64, u64),
    (keys, files): (bool, bool),
) -> Result<(BackupWriter, Vec<u8>), HttpProblem> {
    let sealed = match &rest.backups.key {
        Some(key) => {
            let mut salt = [0; SALT_BYTES];
            rest.backups.random.fill(&mut salt).map_err(|_| refused(BackupError::Entropy))?;
            Some((salt, key.derived(&salt, SEAL_PURPOSE)))
        }
        None => None,
    };
    let ca = rest.certificates.known_ca().map_err(|error| HttpProblem::internal(error.to_string()))?;
    let mut pins: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (site, cell) in rest.cluster.registry()?.pins()?.into_iter().take(BACKUP_PINS_MAX) {
        pins.entry(cell).or_default().extend(sealed.is_none().then(|| site.to_string()));
    }

    let manifest = BackupManifest {
        pins,
        node: rest.backups.node.clone(),
        created_at: rfc3339(rest.clock.wall()),
        release: env!("CARGO_PKG_VERSION").to_owned(),
        storage_format: rest.cluster.registry()?.version()?,
        lineage: rest.cluster.registry()?.lineage(),
        keys,
        ca,
        cluster: Some(rest.cluster.registry()?.cluster_id()?),
        rows_estimate,
        bytes_estimate,
        sealed: sealed.as_ref().map(|(salt, _)| hex(salt)),
    };
    let (mut writer, mut head) = BackupWriter::begin(&manifest, sealed.as_ref().map(|(_, key)| key));
    if files {
        let files = rest.certificates.ca_files(sealed.is_some());
        let files = files.map_err(|error| {
            let detail = format!("cannot back up the CA: {error}; a backup without keys does not need the CA's files");
            HttpProblem::new(StatusCode::CONFLICT, "bad-certificate", detail)
        })?;
        for (name, content) in files {
            head.extend(writer.frame(&BackupFrame::File { name: name.to_owned(), content: content.into_bytes() }));
        }
    }
    Ok((writer, head))
}

/// Sends the backup as fast as the client reads it. Returns its size in bytes if all of it was sent. Blocks the calling
/// thread.
fn run(
    mut next_chunk: impl FnMut() -> Result<Option<BackupChunk>, BackupError>,
    mut writer: BackupWriter,
    mut filter: Option<BackupRowFilter>,
    head: Vec<u8>,
    to_client: &Sender<Bytes>,
    closing: &CancellationToken,
) -> Option<u64> {
    let mut next = Bytes::from(head);
    let mut sent_bytes = 0;

    let why = loop {
        sent_bytes += next.len() as u64;
        if to_client.blocking_send(next).is_err() {
            tracing::warn!(sent_bytes, "backup aborted: the client disconnected");
            return None;
        }
        if closing.is_cancelled() {
            break "the node is stopping".to_owned();
        }

        next = match next_chunk() {
            Ok(Some(chunk)) => {
                let passed = if let Some(filter) = &mut filter { filter.pass(chunk) } else { Ok(chunk) };
                match passed {
                    Ok(chunk) => writer.frame(&frame(chunk)).into(),
                    Err(why) => break why,
                }
            }
            Ok(None) => {
                // Release the backup before sending the end marker, so that the client can start the next backup as
                // soon as it has the marker.
                drop(next_chunk);
                let end = writer.end();
                sent_bytes += end.len() as u64;
                return to_client.blocking_send(end.into()).is_ok().then_some(sent_bytes);
            }
            Err(error) => break error.to_string(),
        };
    };

    tracing::error!(sent_bytes, %why, "backup failed");
    // Sending fails only if the client has disconnected, and then nobody needs the error.
    let _ = to_client.blocking_send(writer.failed(&why).into());
    None
}

/// Validates and filters rows before they are written to a backup.
pub(crate) struct BackupRowFilter {
    recovery: LineageRecovery,
    features: Features,
    /// Whether secrets are kept in the backup.
    keys: bool,
}

impl BackupRowFilter {
    /// Creates the filter for a backup of a cluster with the given `lineage`.
    pub(crate) fn new(rest: &RestState, lineage: u64, keys: bool) -> Result<Self, HttpProblem> {
        let features = &rest.backups.features;
        let recovery = LineageRecovery::new(lineage, LineageRecovery::next_lineage(lineage), features.clone());
        Ok(Self {
            recovery: recovery.map_err(|error| HttpProblem::internal(error.to_string()))?,
            features: features.clone(),
            keys,
        })
    }

    /// Removes secrets from a chunk, unless `keys` is set. Also runs the chunk's rows through the same recovery as
    /// `twind restore`. A row that cannot be restored is thus detected at backup time, while an older backup may still
    /// exist, instead of at restore time.
    pub(crate) fn pass(&mut self, chunk: BackupChunk) -> Result<BackupChunk, String> {
        let BackupChunk::Rows { count, bytes } = chunk else { return Ok(chunk) };

        let mut kept = Vec::new();
        for row in read_rows(bytes.clone()).map_err(|error| error.to_string())? {
            let unfit = |error: RecoveryError| {
                let key = row.key.escape_ascii();
                format!("row {key} of {} would make the backup impossible to restore: {error}", row.family)
            };

            let mut value = row.value.clone();
            if let Some(whole) = value.take_if(|_| !self.keys) {
                value = without_secrets(&self.features, row.family, &row.key, whole).map_err(unfit)?;
                if value.is_none() {
                    continue;
                }
            }
            if let Some(value) = value.clone() {
                self.recovery.row(row.family, &row.key, value).map_err(unfit)?;
            }
            if !self.keys {
                kept.push(BackupRow { value, ..row });
            }
        }

        if self.keys {
            return Ok(BackupChunk::Rows { count, bytes });
        }
        Ok(BackupChunk::Rows { count: kept.len() as u32, bytes: write_rows(&kept) })
    }
}

pub(crate) fn frame(chunk: BackupChunk) -> BackupFrame {
    match chunk {
        BackupChunk::Group(group) => BackupFrame::Group(group.get()),
        BackupChunk::Rows { count, bytes } => BackupFrame::Rows { count, bytes: bytes.into() },
        BackupChunk::End { group, covered } => BackupFrame::GroupEnd { group: group.get(), covered: covered.into() },
    }
}
