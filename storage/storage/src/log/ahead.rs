//! Read-ahead: while one range of the log is applied, another thread reads and decodes the next range.
//!
//! This speeds up startup, when a node must replay all entries since the last checkpoint before it can serve requests.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use tokio::task::{JoinError, JoinHandle};

use super::group::GroupLog;
use crate::consensus::Entry;

/// The prefetch of the range that a sequential reader will need next. At most one range is prefetched, and it is never
/// longer than the range just read.
#[derive(Default)]
pub(super) struct ReadAhead(Option<PrefetchedEntries>);

struct PrefetchedEntries {
    range: Range<u64>,
    /// The value of [`super::group::LogView::removals`] when the prefetch began.
    removals: u64,
    entries: JoinHandle<io::Result<Vec<Entry>>>,
}

impl ReadAhead {
    /// Reads a range like [`GroupLog::read`], and prefetches the next.
    pub(super) async fn read(&mut self, group: &Arc<GroupLog>, range: Range<u64>) -> io::Result<Vec<Entry>> {
        let known = self.0.take().filter(|ahead| ahead.range.start == range.start && ahead.range.end >= range.end);
        let (removals, next) = group.with_view(|view| {
            let wanted = view.on_disk(&(range.end..range.end.saturating_add(range.end.saturating_sub(range.start))));
            // Do not prefetch after the lookup of a single entry, or if the next entries are in memory or do not exist.
            let goes_on = range.end.saturating_sub(range.start) > 1 && wanted.start == range.end && !wanted.is_empty();
            (view.removals(), goes_on.then_some(wanted))
        });
        if let Some(next) = next {
            let group = Arc::clone(group);
            let range = next.clone();
            let entries = tokio::task::spawn_blocking(move || group.read(range, u64::MAX));
            self.0 = Some(PrefetchedEntries { range: next, removals, entries });
        }
        // Invariant: removed entries are never returned. So discard a prefetch that began before a truncation or purge.
        match known {
            Some(ahead) if ahead.removals == removals => {
                let mut entries = ahead.entries.await.map_err(ended)??;
                entries.truncate(range.end.saturating_sub(range.start) as usize);
                Ok(entries)
            }
            _ => group.read(range, u64::MAX),
        }
    }
}

fn ended(died: JoinError) -> io::Error {
    io::Error::other(format!("log read-ahead task failed: {died}"))
}
