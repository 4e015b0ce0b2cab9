//! Migrates state format 3, in which the directory is a separate Raft group, number 0. That
//! group's rows are copied into the first cell's group at the first start.
//!
//! - Both groups must have a leader before the copy: after a crash, the directory's last changes exist only in its log.
//! - The cluster row is copied last, and marks completion. If that row is missing at startup, everything is copied
//!   again. If it is present, nothing is copied, since a second copy would restore tokens that were revoked in the
//!   meantime.
//! - Then the old group is dropped.

use std::sync::Arc;

use twin_consensus::boxed_future;
use twin_consensus::limits::ENTRY_FILL_BYTES;
use twin_consensus::{CommitCounters, FOUNDING_REPLICA, GroupOptions, RaftGroup};
use twin_core::clock::Clock;
use twin_core::refusal::Refusal;
use twin_storage::families::cluster as cluster_family;
use twin_storage::{Family, GroupReader, RowChange, Storage};

use super::options::StartError;
use super::start::retry_while_disk_is_full;
use crate::OLD_DIRECTORY;
use crate::refusals::unreadable;
use crate::registry::directory::CellDirectory;

/// Rows read per page.
const PAGE_ROWS: usize = 512;

pub(super) fn drop_old_directory(storage: &Storage) -> Result<(), StartError> {
    storage.drop_group(OLD_DIRECTORY).map_err(|error| StartError::group("storage", error))
}

/// Copies the old directory group's rows into the first cell. Does nothing if the storage has no such group, or the
/// copy is already complete.
#[boxed_future]
pub(crate) async fn migrate(
    storage: &Storage,
    directory: &CellDirectory,
    clock: Arc<dyn Clock>,
    counters: Arc<CommitCounters>,
) -> Result<(), StartError> {
    if !storage.groups().contains(&OLD_DIRECTORY) || directory.is_founded().map_err(StartError::Founding)? {
        return Ok(());
    }

    let reader = storage.reader().group(OLD_DIRECTORY).map_err(|error| StartError::group("storage", error))?;
    let old = CellDirectory::new(reader.clone(), clock);
    let files = storage.group(OLD_DIRECTORY);
    let group = RaftGroup::start(GroupOptions {
        files,
        budgets: storage.budgets(),
        name: "directory".into(),
        host: old.clone(),
        counters,
        planted: None,
        replica: FOUNDING_REPLICA,
        founders: Some([FOUNDING_REPLICA].into()),
        peers: None,
    })
    .await?;

    // `wait_for` cannot fail, because each directory owns the sender of its `readiness` channel.
    let _ = old.readiness().wait_for(|ready| *ready).await;
    let _ = directory.readiness().wait_for(|ready| *ready).await;

    let copied = retry_while_disk_is_full(&storage.budgets(), || copy(&reader, directory)).await;
    group.shutdown().await;
    copied.map_err(StartError::Founding)
}

async fn copy(old: &GroupReader, directory: &CellDirectory) -> Result<(), Refusal> {
    let mut rows = 0;
    for family in Family::ALL.into_iter().filter(|family| *family != Family::Cluster) {
        let mut after = None;
        loop {
            let scan = old.scan(family, &[], after.as_deref(), PAGE_ROWS);
            let scan = scan.map_err(|error| unreadable("cluster metadata", error))?;
            let Some((last, _)) = scan.rows.last() else { break };
            after = Some(last.clone());
            rows += scan.rows.len();

            let mut entry = Vec::new();
            let mut entry_bytes = 0;
            for (key, value) in scan.rows {
                let row = RowChange::put(family, key, value);
                entry_bytes += row.size_bytes();
                entry.push(row);
                if entry_bytes >= ENTRY_FILL_BYTES {
                    entry_bytes = 0;
                    directory.commit(std::mem::take(&mut entry)).await?;
                }
            }
            if !entry.is_empty() {
                directory.commit(entry).await?;
            }
        }
    }

    let key = cluster_family::key();
    let cluster = old.get(Family::Cluster, &key).map_err(|error| unreadable("cluster metadata", error))?;
    if let Some(cluster) = cluster {
        directory.commit(vec![RowChange::put(Family::Cluster, key, cluster)]).await?;
        directory.cache_lineage();
    }

    tracing::info!(rows, "migrated cluster metadata from state format 3");
    Ok(())
}
