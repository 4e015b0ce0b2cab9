//! Writes a checkpoint in parts that fit the page cache: redb writes a page twice if a transaction outgrows half of its
//! cache.
//!
//! **Invariant:** only the last part is committed durably, and it holds the checkpoint's metadata, so the checkpoint is
//! atomic. Any other durable commit or a clean close would persist the earlier parts without the last. So between the
//! parts nothing else is committed and no view is opened, and after a failure the file is abandoned rather than closed
//! cleanly.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use redb::{Durability, WriteTransaction};

use super::checkpoint::{Checkpointer, FrozenRows, sealed};
use super::prefixes;
use super::tables::{put_covered, put_journal_durable, put_row_key, rows as table_of};
use crate::families::Family;
use crate::limits::{PACE_ROWS, STATE_PAGE_BYTES};
use crate::stopwatch::Stopwatch;

impl Checkpointer {
    /// Writes the frozen rows in key order, table by table.
    pub(super) fn write(&self, frozen: &[FrozenRows]) -> Result<(), redb::Error> {
        let Some(file) = self.database.deferring() else { unreachable!("the state file has checksums") };
        if frozen.iter().map(|group| group.rows.count()).sum::<u64>() * STATE_PAGE_BYTES > self.part_bytes {
            self.free_replaced_pages()?;
        }

        let mut write = self.database.begin_write()?;
        let mut key = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        let mut part_bytes = 0;
        let mut watch = Stopwatch::start();

        for family in Family::ALL {
            let pace = &*self.shared.pace;
            let rows = frozen.iter().flat_map(|group| group.rows.in_order(family, pace).map(|row| (group.prefix, row)));
            let mut rows = rows.peekable();
            while rows.peek().is_some() {
                if part_bytes >= self.part_bytes {
                    file.defer();
                    write.set_durability(Durability::None)?;
                    write.commit()?;
                    file.write_held()?;
                    watch = Stopwatch::start();
                    write = self.database.begin_write()?;
                    part_bytes = 0;
                }

                let mut table = write.open_table(table_of(family))?;
                while part_bytes < self.part_bytes
                    && let Some((prefix, (row, value))) = rows.next()
                {
                    put_row_key(&mut key, prefix, row);
                    match value {
                        Some(value) => {
                            table.insert(key.as_slice(), &*sealed(self.seal.as_deref(), family, &key, value))?
                        }
                        None => table.remove(key.as_slice())?,
                    };

                    let row_bytes = (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64;
                    count += 1;
                    bytes += row_bytes;
                    part_bytes += row_bytes.max(STATE_PAGE_BYTES);
                    if count % PACE_ROWS == 0 {
                        self.shared.pace.rest(watch.elapsed());
                        file.write_held()?;
                        watch = Stopwatch::start();
                    }
                }
            }
        }

        self.commit_last_part(write, frozen)?;
        file.stop_deferring()?;
        self.shared.stats.checkpoint_rows.add(count);
        self.shared.stats.checkpoint_bytes.add(bytes);
        Ok(())
    }

    /// Frees the pages that the previous checkpoint replaced, with an empty durable commit. That checkpoint could not
    /// free them, because the preceding checkpoint view was still open.
    ///
    /// Without this step, the file would hold a third copy of those pages, and each part's commit would scan the
    /// replaced pages of all earlier parts.
    fn free_replaced_pages(&self) -> Result<(), redb::Error> {
        let mut write = self.database.begin_write()?;
        write.set_quick_repair(true);
        Ok(write.commit()?)
    }

    fn commit_last_part(&self, mut write: WriteTransaction, frozen: &[FrozenRows]) -> Result<(), redb::Error> {
        for FrozenRows { group, prefix, covered, .. } in frozen {
            put_covered(&write, group.cell.get(), covered)?;
            if *prefix != group.cell.get() {
                prefixes::put_prefix(&write, group.cell.get(), *prefix)?;
            }
        }
        // **Invariant:** the journal frame recorded here is already durable, whether or not the checkpoint covers it.
        // So even after a power failure, a journal that ends before this frame cannot belong to this state file.
        put_journal_durable(&write, self.shared.journal_durable.load(Ordering::Acquire))?;
        write.set_quick_repair(true);
        Ok(write.commit()?)
    }
}
