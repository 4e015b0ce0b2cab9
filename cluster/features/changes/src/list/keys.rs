//! Selects the twins of a list by their tags. The list's lines are stored in the registry until the change starts.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_cluster::rows::decode;
use twin_cluster::rows::unreadable;
use twin_consensus::LeaderHandle;
use twin_core::fleet_change::FleetChangeAction;
use twin_core::ids::{SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::numbers::CellId;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::value::Value;
use twin_core::view::{Scalar, StoredTwin};
use twin_price_list::ListKeys;
use twin_price_list::limits::KEY_BYTES_MAX;
use twin_storage::families::{list_line, twin_head};
use twin_storage::{Family, RowChange};

use crate::Changes;
use crate::stored::commit_in_parts;
use crate::tasks::{ChangeTaskDone, change_task};

/// A twin with the values of a list's key tags.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TaggedTwin {
    pub(super) twin: TwinId,
    site: SiteId,
    tags: Vec<Value>,
}

impl TaggedTwin {
    /// The values of the list's key columns that select this twin. A tag matches by its text, whether it is a string or
    /// a number.
    pub(super) fn key(&self, keys: &ListKeys) -> Vec<String> {
        let text = |value: &Value| value.as_str().map_or_else(|| to_compact(value), str::to_owned);
        keys.has_site.then(|| self.site.to_string()).into_iter().chain(self.tags.iter().map(text)).collect()
    }
}

impl Changes {
    /// Asks a cell for a page of the twins that have all key tags, and for the cursor of the next page.
    pub(super) async fn tagged_twins(
        &self,
        keys: &ListKeys,
        cell: CellId,
        after: Option<String>,
    ) -> Result<(Vec<TaggedTwin>, Option<String>), Refusal> {
        self.cell.ask::<Self, _>(cell, change_task::ReadKeys { tags: keys.tags.clone(), after }).await
    }

    /// Reads the values of `tags` for one page of twins, skipping twins that lack any of these tags, or whose values
    /// exceed `KEY_BYTES_MAX` in total.
    pub(crate) async fn read_keys(&self, tags: &[Path], after: Option<String>) -> Result<ChangeTaskDone, Refusal> {
        let (found, next) = self.matching_twins("true", after).await?;
        let tags: Arc<[Path]> = tags.into();
        let read = move |this: &Self| {
            let keys: Vec<_> = found.iter().map(|(_, twin)| twin_head::key(twin)).collect();
            let rows =
                this.cell.reader().join_keys(&[Family::TwinHead], &keys).map_err(|error| unreadable("twins", error))?;
            let mut twins = Vec::new();
            for ((site, twin), rows) in found.into_iter().zip(&rows).filter(|(_, rows)| rows.value(0).is_some()) {
                let stored = StoredTwin { head: rows.value(0), ..StoredTwin::default() };
                let scalars = tags.iter().map(|path| stored.scalar(SectionKind::Tags, path));
                let scalars = scalars.collect::<Result<Vec<_>, _>>().map_err(|error| unreadable(&twin, error))?;
                let bytes =
                    |scalar: &Option<Scalar<'_>>| if let Some(Scalar::Text(text)) = scalar { text.len() } else { 0 };
                if scalars.iter().map(bytes).sum::<usize>() <= KEY_BYTES_MAX
                    && let Some(tags) = scalars.into_iter().map(|scalar| scalar?.to_value()).collect()
                {
                    twins.push(TaggedTwin { twin, site, tags });
                }
            }
            Ok(ChangeTaskDone::Keys { twins, next })
        };
        self.read_blocking(read).await
    }

    /// Reads one page of a cell's twins, and adds to the change the twins that the list's stored lines select. Returns
    /// the number of newly added twins, and the cursor of the next page.
    pub(crate) async fn find_listed_twins(
        &self,
        number: u64,
        keys: &ListKeys,
        cell: CellId,
        after: Option<String>,
    ) -> Result<(u64, Option<String>), Refusal> {
        let (twins, next) = self.tagged_twins(keys, cell, after).await?;

        let mut added = 0;
        // Process the twins in chunks, since a line may be up to 64 KiB.
        for twins in twins.chunks(512) {
            let twins = twins.to_vec();
            let keys = keys.clone();
            let select = move |this: &Self| {
                let mut selected = Vec::new();
                for twin in twins {
                    let cells = twin.key(&keys);
                    if cells.iter().map(String::len).sum::<usize>() > KEY_BYTES_MAX {
                        continue;
                    }
                    let line = this
                        .cell
                        .reader()
                        .get(list_line::FAMILY, &list_line::key(number, cells.iter().map(String::as_str)));
                    let Some(line) = line.map_err(|error| unreadable("a list", error))? else { continue };
                    let desired = decode("list line", &line).map_err(|error| unreadable("a list", error))?;
                    let tags = keys.tags.iter().cloned().zip(twin.tags).collect();
                    selected.push((twin.twin, FleetChangeAction::MergeIfTagged { tags, desired }));
                }
                Ok(selected)
            };
            added += self.enlist(number, &self.read_blocking(select).await?).await?;
        }

        Ok((added, next))
    }

    /// Deletes the stored lines of a change's list.
    pub(crate) async fn delete_list_lines(&self, lead: &LeaderHandle, number: u64) -> Result<(), Refusal> {
        // Keep a cursor. Otherwise each scan would have to skip all rows deleted since the last checkpoint.
        let mut after: Option<Bytes> = None;
        loop {
            let read = move |this: &Self| {
                this.cell
                    .reader()
                    .scan(list_line::FAMILY, &list_line::prefix(number), after.as_deref(), usize::MAX)
                    .map_err(|error| unreadable("a list", error))
            };
            let lines = self.read_blocking(read).await?.rows;
            let Some((last, _)) = lines.last() else { return Ok(()) };
            after = Some(last.clone());
            commit_in_parts(lead, lines.into_iter().map(|(key, _)| RowChange::delete(list_line::FAMILY, key))).await?;
        }
    }

    /// Returns the lowest change number at or above `from` that has stored list lines. Does blocking I/O.
    pub(crate) fn next_listed_number(&self, from: u64) -> Result<Option<u64>, Refusal> {
        let scan = self.cell.reader().scan(list_line::FAMILY, &[], Some(&list_line::prefix(from)), 1);
        let first = scan.map_err(|error| unreadable("a list", error))?.rows.into_iter().next();
        Ok(first.and_then(|(key, _)| key.first_chunk().copied()).map(u64::from_be_bytes))
    }
}
