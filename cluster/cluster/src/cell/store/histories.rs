//! Appends the history entries that turns emit to the twins' history rows.
//!
//! Grains run further turns before their earlier commits are applied, and do not keep the history in memory. So an
//! entry is appended to the twin's latest in-flight history row, or to the applied row if no row is in flight.
//!
//! **Invariant:** a twin's grain is locked from [`HistoryWriteCache::append`] to [`HistoryWriteCache::committed_as`],
//! so that no two appends start from the same row.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;
use twin_consensus::LeaderHandle;
use twin_core::grain::{CommitTicket, TwinCommit};
use twin_core::history::History;
use twin_storage::families::{Family, cluster as cluster_family};
use twin_storage::{GroupReader, RowChange};

/// The history rows that were submitted to the committer in one leader epoch, and that may not be applied yet.
#[derive(Default)]
pub(super) struct HistoryWriteCache(Mutex<InFlightHistoryRows>);

#[derive(Default)]
struct InFlightHistoryRows {
    /// The latest history row for each row key, with the ticket of its commit.
    rows: HashMap<Bytes, (CommitTicket, Option<Bytes>)>,
    /// The keys in `rows` with their commit tickets, roughly in commit order. Used to evict applied rows.
    order: VecDeque<(CommitTicket, Bytes)>,
}

impl HistoryWriteCache {
    /// Takes the new history entries out of `changes`, and returns the updated history rows. A change without entries
    /// costs no read and no lock.
    pub(super) fn append(
        &self,
        reader: &GroupReader,
        lead: &LeaderHandle,
        changes: &mut [TwinCommit],
    ) -> Vec<RowChange> {
        let mut rows = Vec::new();
        for change in changes {
            let mut entries = std::mem::take(&mut change.history).into_iter();
            let Some(new) = entries.next() else { continue };
            let key = cluster_family::history(&change.twin);

            let stored = if new.is_first { Ok(None) } else { self.latest(reader, lead, &key) };
            let history = stored.and_then(|row| Ok(History::of_incarnation(new.incarnation, row.as_deref())?));
            // Start a new history if the stored history is unreadable: the twin has already changed, so the turn cannot
            // be refused. After a disk error this loses nothing, since the failed storage accepts no further commits.
            let history = history.unwrap_or_else(|error| {
                tracing::error!(twin = %change.twin, %error, "failed to read twin history; starting a new history");
                History::default()
            });

            let row = entries.fold(history.append(new), |row, next| {
                History::of_incarnation(next.incarnation, Some(&row)).unwrap_or_default().append(next)
            });
            rows.push(RowChange::put(Family::Cluster, key, row));
        }

        rows
    }

    fn latest(
        &self,
        reader: &GroupReader,
        lead: &LeaderHandle,
        key: &Bytes,
    ) -> Result<Option<Bytes>, Box<dyn std::error::Error>> {
        // Ignore a cached row once it is applied. It may be stale, since its site may have moved to another cell and
        // back.
        let in_flight = self.0.lock().rows.get(key).filter(|(ticket, _)| !lead.is_applied(*ticket)).cloned();
        match in_flight {
            Some((_, row)) => Ok(row),
            None => Ok(reader.get(Family::Cluster, key)?),
        }
    }

    /// Caches the history rows of a commit, and evicts the cached rows that have been applied.
    pub(super) fn committed_as(&self, lead: &LeaderHandle, ticket: CommitTicket, appended: Vec<RowChange>) {
        if appended.is_empty() {
            return;
        }
        let InFlightHistoryRows { rows, order } = &mut *self.0.lock();
        while order.front().is_some_and(|(ticket, _)| lead.is_applied(*ticket))
            && let Some((applied, key)) = order.pop_front()
        {
            if rows.get(&key).is_some_and(|(latest, _)| *latest == applied) {
                rows.remove(&key);
            }
        }
        for RowChange { key, value, .. } in appended {
            order.push_back((ticket, key.clone()));
            rows.insert(key, (ticket, value));
        }
    }
}
