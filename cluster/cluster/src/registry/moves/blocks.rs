//! Copies a site's series blocks before the site is sealed, so that the site's downtime does not grow with the number
//! of stored readings.
//!
//! The old cell's leader watches the blocks for changes. The new cell writes all blocks directly under their real keys,
//! where they are not read until the site opens. After the seal, the new cell copies the blocks that have changed. If
//! the watch is lost by then, the copy starts over.
//!
//! **Invariant:** a copy task reads the old cell's current rows when it runs, and overwrites a range of keys with them.
//! So a late or duplicate task only brings the copy up to date.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use twin_consensus::{LeaderHandle, boxed_future};
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;
use twin_storage::{GroupReader, KeyWatch, RowChange};

use super::tasks::{MoveTask, SiteMoves, move_task, outdated};
use crate::feature::response_to;
use crate::limits::{MOVE_PART_BYTES, MOVE_PART_ROWS, MOVE_WATCHED_BLOCKS_MAX};
use crate::node::{leading_bytes, member_request, random_bytes};
use crate::refusals::unreadable;
use crate::registry::directory::moves::{SiteMoveMark, StaleMoveRequest};
use crate::run_blocking;

const BLOCKS: &RowType = &RowType::SERIES_BLOCK;

/// The progress of copying a site's blocks. `watch` identifies the old cell's watch, and `after` is the last key that
/// was copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BlockCursor {
    Start,
    /// The first pass, which copies all blocks.
    All {
        watch: u64,
        after: Bytes,
    },
    /// The first pass is done. The blocks that have changed since it began are copied next, once the site is sealed.
    Changed {
        watch: u64,
        after: Bytes,
    },
    Done,
}

/// The watches for changed series blocks, one for each site that is leaving the cell.
#[derive(Default)]
pub(crate) struct BlockWatches(Mutex<HashMap<SiteId, BlockWatch>>);

struct BlockWatch {
    id: u64,
    move_number: u64,
    watch: KeyWatch,
    changed: BTreeSet<Bytes>,
}

impl BlockWatches {
    pub(super) fn end(&self, site: &SiteId) {
        self.0.lock().remove(site);
    }

    /// Returns the next page of changed block keys after `after`; `None` if the watch is lost.
    fn changed(&self, site: &SiteId, id: u64, after: Bytes) -> Option<Vec<Bytes>> {
        let mut watches = self.0.lock();
        let watch = watches.get_mut(site).filter(|watch| watch.id == id)?;
        let Some(keys) = watch.watch.drain() else {
            watches.remove(site);
            return None;
        };
        watch.changed.extend(keys);
        Some(
            watch.changed.range((Bound::Excluded(after), Bound::Unbounded)).take(MOVE_PART_ROWS / 4).cloned().collect(),
        )
    }
}

/// The old cell's side of copying blocks.
impl SiteMoves {
    /// Reads the page of series blocks at `cursor`, and returns it with the next cursor.
    #[boxed_future]
    pub(super) async fn read_blocks(
        &self,
        site: &SiteId,
        number: u64,
        cursor: BlockCursor,
    ) -> Result<(Vec<RowChange>, BlockCursor), Refusal> {
        let directory = &self.cell.directory;
        directory.lead()?.confirmed().await?;
        let is_sealed =
            directory.mark(site)?.is_some_and(|mark| mark.number == number && mark.mark == SiteMoveMark::Sealed);
        let is_here = directory.placed(site)?.is_some_and(|row| row.cell == self.cell.id);
        let reader = directory.reader().clone();

        let (watch, after) = match cursor {
            BlockCursor::Start if is_here || is_sealed => (self.watch_blocks(site, number), Bytes::new()),
            BlockCursor::All { watch, after } if is_here || is_sealed => (watch, after),
            BlockCursor::Changed { watch, after } if is_sealed => {
                let Some(keys) = self.cell.block_watches.changed(site, watch, after) else {
                    return Ok((Vec::new(), BlockCursor::Start));
                };
                let rows = run_blocking(move || read_keys(&reader, keys)).await?;
                let next =
                    rows.last().map_or(BlockCursor::Done, |row| BlockCursor::Changed { watch, after: row.key.clone() });
                return Ok((rows, next));
            }
            _ => return Err(outdated(site)(StaleMoveRequest)),
        };

        let prefix = BLOCKS.site_prefix(None, site);
        let scan = move || {
            reader.scan_within(BLOCKS.family, &prefix, Some(&after), (MOVE_PART_ROWS, MOVE_PART_BYTES)).map_err(broken)
        };
        let page = run_blocking(scan).await?;
        let next = match page.rows.last() {
            Some((last, _)) if page.more => BlockCursor::All { watch, after: last.clone() },
            _ => BlockCursor::Changed { watch, after: Bytes::new() },
        };
        Ok((page.rows.into_iter().map(|(key, value)| RowChange::put(BLOCKS.family, key, value)).collect(), next))
    }

    /// Begins to watch a site's blocks for changes during a move, unless this node is already watching them. Returns
    /// the watch's id.
    fn watch_blocks(&self, site: &SiteId, move_number: u64) -> u64 {
        let mut watches = self.cell.block_watches.0.lock();
        // Drop the watches of finished moves, since a former leader is not told that a move has ended.
        watches.retain(|site, watch| {
            let latest = self.cell.directory.latest_move(site).ok().flatten();
            latest.is_none_or(|row| {
                row.number < watch.move_number || row.number == watch.move_number && row.is_under_way()
            })
        });
        if let Some(watch) = watches.get(site).filter(|watch| watch.move_number >= move_number) {
            return watch.id;
        }
        let id = u64::from_be_bytes(leading_bytes(&random_bytes(&*self.cell.node.options.random)));
        let prefix = BLOCKS.site_prefix(None, site);
        let watch = self.cell.directory.reader().watch(vec![BLOCKS.family], prefix, MOVE_WATCHED_BLOCKS_MAX);
        watches.insert(site.clone(), BlockWatch { id, move_number, watch, changed: BTreeSet::new() });
        id
    }
}

/// The new cell's side of copying blocks.
impl SiteMoves {
    /// Copies the page of series blocks at `cursor` from the cell `from`, and returns the next cursor.
    #[boxed_future]
    pub(super) async fn copy_blocks(
        &self,
        site: &SiteId,
        number: u64,
        from: CellId,
        cursor: BlockCursor,
    ) -> Result<BlockCursor, Refusal> {
        let lead = self.expect_site(site, number).await?;
        let (rows, next) = self.fetch_blocks(site, number, from, cursor.clone()).await?;
        let after = match cursor {
            BlockCursor::Start => Some(Bytes::new()),
            BlockCursor::All { after, .. } => Some(after),
            BlockCursor::Changed { .. } | BlockCursor::Done => None,
        };
        if let Some(after) = after {
            let upto = if let BlockCursor::All { after, .. } = &next { Some(after) } else { None };
            let is_copied = |key: &Bytes| rows.binary_search_by(|row| row.key.cmp(key)).is_ok();
            self.delete_blocks(&lead, site, (after, upto), is_copied).await?;
        }
        if !rows.is_empty() {
            lead.commit_rows(rows).await?;
        }
        Ok(next)
    }

    /// Fetches all blocks of a sealed site from the old cell.
    pub(super) async fn fetch_all_blocks(
        &self,
        site: &SiteId,
        number: u64,
        from: CellId,
    ) -> Result<Vec<RowChange>, Refusal> {
        let mut all = Vec::new();
        let mut cursor = BlockCursor::All { watch: 0, after: Bytes::new() };
        while matches!(cursor, BlockCursor::All { .. }) {
            let (rows, next) = self.fetch_blocks(site, number, from, cursor).await?;
            all.extend(rows);
            cursor = next;
        }
        Ok(all)
    }

    async fn fetch_blocks(
        &self,
        site: &SiteId,
        number: u64,
        from: CellId,
        cursor: BlockCursor,
    ) -> Result<(Vec<RowChange>, BlockCursor), Refusal> {
        if let Some(old) = self.cell.node().cell(from).filter(|old| old.role().is_active()) {
            return old.site_moves().read_blocks(site, number, cursor).await;
        }
        let task = MoveTask::ReadBlocks(cursor);
        let request = member_request::MoveTask { cell: from, site: site.clone(), number, task };
        response_to::<move_task::ReadBlocks>(self.cell.node().ask_leader(from, request).await?)
    }

    /// Deletes this cell's series blocks of a site whose keys are above `after` and at most `upto` (unbounded if
    /// `None`). Keeps the blocks for which `is_kept` is true.
    pub(super) async fn delete_blocks(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        (after, upto): (Bytes, Option<&Bytes>),
        is_kept: impl Fn(&Bytes) -> bool,
    ) -> Result<(), Refusal> {
        let is_in_range = |key: &Bytes| upto.is_none_or(|upto| key <= upto);
        let mut next = Some(after);
        while let Some(after) = next {
            let page = self.cell.directory.read_site_rows(BLOCKS, site, Some(after), MOVE_PART_ROWS / 4).await?;
            let gone = page.rows.into_iter().filter(|(key, _)| is_in_range(key) && !is_kept(key));
            let gone: Vec<RowChange> = gone.map(|(key, _)| RowChange::delete(BLOCKS.family, key)).collect();
            if !gone.is_empty() {
                lead.commit_rows(gone).await?;
            }
            next = page.next.filter(is_in_range);
        }
        Ok(())
    }
}

/// Reads the current rows for `keys`, in order, stopping once their total size reaches `MOVE_PART_BYTES`. Does blocking
/// I/O.
fn read_keys(reader: &GroupReader, keys: Vec<Bytes>) -> Result<Vec<RowChange>, Refusal> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for key in keys {
        let value = reader.get(BLOCKS.family, &key).map_err(broken)?;
        let row = RowChange { family: BLOCKS.family, key, value };
        bytes += row.size_bytes() as usize;
        rows.push(row);
        if bytes >= MOVE_PART_BYTES {
            break;
        }
    }
    Ok(rows)
}

fn broken(error: impl std::fmt::Display) -> Refusal {
    unreadable("the series of a moving site", error)
}
