//! The cluster's version, which says which rows and frames its nodes may write.

use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;
use twin_storage::families::feature;
use twin_storage::{FORMAT_PREVIOUS, FORMAT_VERSION, RowChange};

use super::views::NodeTable;
use crate::rows::encode;

record! {
    /// The cluster's version. A cluster without this row has at most version 6.
    struct VersionRow {
        number: u32,
    }
}

impl NodeTable<'_> {
    /// The cluster's version, as applied locally.
    pub(crate) fn version(self) -> Result<u32, Refusal> {
        let row: Option<VersionRow> = self.directory.registry().get(feature::FAMILY, &feature::VERSION, "version")?;
        Ok(row.map_or(FORMAT_PREVIOUS, |row| row.number))
    }

    /// Commits [`FORMAT_VERSION`], unless a node has joined that is not among `prepared`. Runs on the registry's
    /// leader, under the write lock, so that no node can join between the check and the commit.
    pub(crate) async fn commit_version(self, prepared: &[ReplicaId]) -> Result<(), Refusal> {
        let writing = self.directory.writing().await?;
        if self.nodes()?.iter().any(|(_, node)| !prepared.contains(&node.replica)) {
            return Ok(());
        }

        let row = encode(&VersionRow { number: FORMAT_VERSION });
        writing.commit(vec![RowChange::put(feature::FAMILY, feature::VERSION, row)]).await?;
        tracing::info!(version = FORMAT_VERSION, "all nodes run this release; raised the cluster's version");
        Ok(())
    }
}
