//! Drives the cells through the steps of a backup. Runs on the first cell's leader.

use std::cell::Cell;
use std::sync::Arc;

use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use twin_cluster::one_cell::CellMerger;
use twin_cluster::{CellHandle, FIRST_CELL};
use twin_core::numbers::CellId;
use twin_storage::{BackupError, write_rows};

use super::assembler::{BackupAbort, BackupAssembler, failed};
use super::part::{PartRequest, PartStep};
use crate::RestState;
use crate::declaration::API;
use crate::handlers::cluster::backup::{BackupRowFilter, begin, estimated, refused, streamed};
use crate::handlers::cluster::last_backup::when_sent;
use crate::limits::{BACKUP_CHUNKS_MAX, BACKUP_HOLD_WAIT, BACKUP_POLL_INTERVAL, BACKUP_REREAD_KEYS_MAX};
use crate::request::problem::HttpProblem;
use crate::routing::forward::{CellAnswer, CellRequest, PART_HEADER, ask_cell};

/// Starts a backup of all cells, and streams it as the response. If `keys` is set, the backup includes secrets.
pub(crate) async fn back_up_all_cells(
    request: &HttpRequest,
    rest: &Data<RestState>,
    keys: bool,
) -> Result<HttpResponse, HttpProblem> {
    let registry = rest.cluster.registry()?;
    let first_cell = rest.cluster.cell()?.clone();
    let term = first_cell.led_term();
    let sent = when_sent(request, rest);

    let sites_held = registry.hold_sites().await?;
    let placement = sites_held.placement();
    // This backup of the first cell is never read. It is held only as a lock, which prevents a second backup from
    // starting.
    let exclusive = rest.backups.source.begin_group(FIRST_CELL).await.map_err(refused)?;
    let (exclusive, estimate) = estimated(rest, exclusive).await?;

    let data = rest.clone();
    let head = rest.runtime.spawn_blocking(move || begin(&data, estimate, (keys, keys)));
    let head = head.await.map_err(|error| HttpProblem::internal(error.to_string()))??;
    let (to_client, chunks) = mpsc::channel(BACKUP_CHUNKS_MAX);
    let filter = BackupRowFilter::new(rest, registry.lineage(), keys)?;
    let assembler = BackupAssembler::new(head, CellMerger::new(registry.clone()), filter, to_client);

    let mut id = [0; 8];
    rest.backups.random.fill(&mut id).map_err(|_| refused(BackupError::Entropy))?;
    let further = rest.cluster.cell_ids()?.into_iter().filter(|cell| *cell != FIRST_CELL);
    let coordinator = Coordinator {
        rest: rest.clone(),
        request: request.clone(),
        keys,
        id: u64::from_be_bytes(id),
        first_cell,
        term,
        placement,
        parts: further
            .chain([FIRST_CELL])
            .map(|cell| Part { cell, steps: Cell::new(0), is_open: Cell::new(false) })
            .collect(),
        assembler: Arc::new(Mutex::new(assembler)),
    };

    // Start copying the first entry of `parts` before responding, so that a failure of that cell can be reported in the
    // HTTP status.
    let first_answer = coordinator.ask(&coordinator.parts[0], PartStep::Copy, Bytes::new()).await?;

    actix_web::rt::spawn(async move {
        let result = Box::pin(coordinator.run(first_answer)).await;
        // Best effort: an unreachable cell times out on its own, and then resumes its paused device and message
        // transfers and drops its point-in-time view.
        drop(timeout(BACKUP_HOLD_WAIT, coordinator.signal(coordinator.open_parts(), PartStep::End)).await);
        // Release both guards before sending the end-of-file marker, so that a client can start the next backup as soon
        // as it receives the marker.
        drop((exclusive, sites_held));
        if let Some(assembler) = Arc::into_inner(coordinator.assembler) {
            coordinator.rest.runtime.spawn_blocking(move || assembler.into_inner().close(result).then(sent));
        }
    });

    Ok(streamed(request, chunks))
}

struct Coordinator {
    rest: Data<RestState>,
    request: HttpRequest,
    keys: bool,
    id: u64,
    first_cell: CellHandle,
    /// The Raft term in which this node led the first cell when the backup started.
    term: Option<u64>,
    /// The number of completed site moves when the backup started.
    placement: u64,
    /// One part per cell. The first cell's part comes last.
    parts: Vec<Part>,
    assembler: Arc<Mutex<BackupAssembler>>,
}

struct Part {
    cell: CellId,
    steps: Cell<u64>,
    /// Whether the part has begun.
    is_open: Cell<bool>,
}

impl Coordinator {
    async fn run(&self, first_answer: CellAnswer) -> Result<(), BackupAbort> {
        let merged = self.merge_parts(first_answer).await;
        // Check for a site move first, because a move also causes other errors.
        if self.rest.cluster.placement().map_err(failed)? != Some(self.placement) {
            return Err(failed(
                "a site moved to another cell (Raft group) during the backup and could be missing: take the backup again",
            ));
        }
        merged?;
        let assembler = self.assembler.clone();
        self.rest.runtime.spawn_blocking(move || assembler.lock().complete()).await.map_err(failed)?
    }

    async fn merge_parts(&self, first_answer: CellAnswer) -> Result<(), BackupAbort> {
        let mut first_answer = Some(first_answer);
        for part in &self.parts {
            self.copy(part, first_answer.take()).await?;
        }
        self.fetch_all(PartStep::CatchUp, &Bytes::new()).await?;
        self.fix_points().await?;
        self.assembler.lock().points_fixed();
        self.fetch_all(PartStep::Finish, &Bytes::new()).await?;
        let contested = self.assembler.lock().merger.take_contested();
        for keys in contested.chunks(BACKUP_REREAD_KEYS_MAX) {
            self.fetch_all(PartStep::Reread, &write_rows(keys)).await?;
        }
        Ok(())
    }

    /// Copies a cell's rows, and meanwhile polls the previously copied cells for changed rows.
    async fn copy(&self, part: &Part, answer: Option<CellAnswer>) -> Result<(), BackupAbort> {
        let earlier: Vec<&Part> = self.open_parts().collect();
        let is_over = CancellationToken::new();

        let copy = async {
            let _is_over = is_over.drop_guard_ref();
            part.is_open.set(true);
            let answer = match answer {
                Some(answer) => answer,
                None => self.step(part, PartStep::Copy, Bytes::new()).await?,
            };
            self.merge(part, answer).await
        };

        let poll = async {
            while timeout(BACKUP_POLL_INTERVAL, is_over.cancelled()).await.is_err() {
                let polls = earlier.iter().map(|part| self.fetch(part, PartStep::Poll, Bytes::new()));
                join_all(polls).await.into_iter().collect::<Result<(), _>>()?;
            }
            Ok(())
        };

        let (copied, polled) = join(copy, poll).await;
        copied.and(polled)
    }

    async fn fix_points(&self) -> Result<(), BackupAbort> {
        self.signal(self.open_parts(), PartStep::Hold).await?;
        let fix = async {
            let _claims_held = self.first_cell.hold_claims().await;
            self.signal(self.open_parts().filter(|part| part.cell != FIRST_CELL), PartStep::FixPoint).await?;
            self.signal(self.open_parts().filter(|part| part.cell == FIRST_CELL), PartStep::FixPoint).await
        };
        let late =
            |_| failed("the cells (Raft groups) have not written their checkpoints in time: take the backup again");
        timeout(BACKUP_HOLD_WAIT, fix).await.map_err(late)??;
        self.signal(self.open_parts(), PartStep::Release).await?;
        // Confirm that this node has led the first cell throughout. Another leader could have granted claims of twin
        // ids while claims were supposed to be paused.
        self.first_cell.committed_before().await.map_err(failed)?;
        let has_part = |cell: &CellId| self.parts.iter().any(|part| part.cell == *cell);
        if self.first_cell.led_term() != self.term
            || !self.rest.cluster.cell_ids().map_err(failed)?.iter().all(has_part)
        {
            return Err(failed(
                "a cell (Raft group) was added or changed its leader during the backup: take the backup again",
            ));
        }
        Ok(())
    }

    fn open_parts(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| part.is_open.get())
    }

    /// On each of the given cells, runs a step that returns no rows.
    async fn signal(&self, parts: impl Iterator<Item = &Part>, step: PartStep) -> Result<(), BackupAbort> {
        let answers = join_all(parts.map(|part| self.step(part, step, Bytes::new()))).await;
        answers.into_iter().try_for_each(|answer| answer.map(drop))
    }

    async fn fetch_all(&self, step: PartStep, body: &Bytes) -> Result<(), BackupAbort> {
        join_all(self.open_parts().map(|part| self.fetch(part, step, body.clone()))).await.into_iter().collect()
    }

    /// Runs a step on one cell, and merges the rows that it returns.
    async fn fetch(&self, part: &Part, step: PartStep, body: Bytes) -> Result<(), BackupAbort> {
        let answer = self.step(part, step, body).await?;
        self.merge(part, answer).await
    }

    /// Merges a cell's response, with back-pressure from the client.
    async fn merge(&self, part: &Part, mut answer: CellAnswer) -> Result<(), BackupAbort> {
        let (sender, chunks) = mpsc::channel(BACKUP_CHUNKS_MAX);
        let assembler = self.assembler.clone();
        let backups = self.rest.backups.clone();
        let cell = part.cell;
        let merge = move || BackupAssembler::merge(&assembler, cell, chunks, backups.key.as_ref());
        let merged = self.rest.runtime.spawn_blocking(merge);
        // A read error can be ignored here: the assembler rejects a response that lacks its end marker.
        while let Some(Ok(chunk)) = answer.body.next().await {
            if self.rest.closing.is_cancelled() || sender.send(chunk).await.is_err() {
                break;
            }
        }
        drop(sender);
        merged.await.map_err(failed)?.map_err(|abort| match abort {
            BackupAbort::Failed(_) if self.rest.closing.is_cancelled() => failed("the node is stopping"),
            BackupAbort::Failed(why) => self.failed_in(cell, &why),
            BackupAbort::ClientLeft => BackupAbort::ClientLeft,
        })
    }

    async fn step(&self, part: &Part, step: PartStep, body: Bytes) -> Result<CellAnswer, BackupAbort> {
        self.ask(part, step, body).await.map_err(|problem| self.failed_in(part.cell, problem.detail()))
    }

    async fn ask(&self, part: &Part, step: PartStep, body: Bytes) -> Result<CellAnswer, HttpProblem> {
        let number = part.steps.replace(part.steps.get() + 1);
        let header = serde_json::to_string(&PartRequest { backup: self.id, number, step });
        let asked = CellRequest {
            target: format!("{API}/backup?keys={}", self.keys),
            body: Some(body),
            headers: vec![(PART_HEADER, header.map_err(|error| HttpProblem::internal(error.to_string()))?)],
            is_stale: false,
            is_download: !matches!(step, PartStep::Hold | PartStep::FixPoint | PartStep::Release | PartStep::End),
        };
        Box::pin(ask_cell(&self.rest, &self.request, part.cell, &asked)).await
    }

    fn failed_in(&self, cell: CellId, why: &str) -> BackupAbort {
        let name = self.rest.cluster.name_of_cell(cell).unwrap_or_else(|_| cell.to_string());
        failed(format_args!("failed to back up cell {name} (Raft group): {why}"))
    }
}
