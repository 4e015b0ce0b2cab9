//! The cluster's latest backup and its restores.

use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;

use super::directory::CellDirectory;
use crate::RegistryHandle;

record! {
    /// Records the cluster's latest backup and its recent restores.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct BackupHistory {
        /// The start time of the latest completed backup. A backup is complete once its client confirms it or, for a
        /// client that does not confirm, once it has been sent in full.
        pub last_backup_at: Option<WallTime>,
        /// The latest restores, oldest first.
        pub restores: Vec<Restore>,
    }
}

record! {
    /// The restore of a backup. Writes that the cluster acknowledged between `backup_at` and `at` are lost.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Restore {
        /// When the backup began.
        pub backup_at: WallTime,
        /// When the restored node first started.
        pub at: WallTime,
        /// The new lineage that the restore created.
        pub lineage: u64,
        /// Whether devices keep a `desired` that is newer than the backup's. False only for a restore by 0.4.0.
        pub holds: bool,
    }
}

impl BackupHistory {
    /// Records a restore. Its `at` is a placeholder until the restored node first starts.
    pub(crate) fn add_restore(&mut self, backup_at: WallTime, lineage: u64) {
        self.last_backup_at = Some(backup_at);
        self.restores.push(Restore { backup_at, at: backup_at, lineage, holds: true });
        self.restores.drain(..self.restores.len().saturating_sub(crate::limits::RESTORES_KEPT));
    }
}

impl RegistryHandle {
    /// The cluster's id. Clusters that are restored from its backups have the same id.
    pub fn cluster_id(&self) -> Result<String, Refusal> {
        Ok(self.node.registry.cluster()?.cluster_id)
    }

    /// Reads the backup history from the local registry.
    pub fn backup_history(&self) -> Result<BackupHistory, Refusal> {
        Ok(self.node.registry.cluster()?.backups)
    }

    /// Commits the start time of a completed backup. Must be called on the active node.
    pub async fn note_backup(&self, at: WallTime) -> Result<(), Refusal> {
        let writing = self.node.registry.writing().await?;
        let mut cluster = self.node.registry.cluster()?;
        cluster.backups.last_backup_at = Some(at);
        writing.commit(vec![CellDirectory::cluster_change(&cluster)]).await
    }
}
