//! Appends the entries that steps hand in to the rows of twins' histories.
//!
//! Grains run ahead of the log and hold no history. So the row that an entry is appended to is the latest one in flight, or else the applied one.
//!
//! **Invariant:** a twin's grain is held from [`HistoryWriteCache::append`] to [`HistoryWriteCache::committed_as`], so that no two appends start from one row.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;
use twin_consensus::LeaderHandle;
use twin_core::grain::{CommitTicket, TwinCommit};
use twin_core::history::History;
use twin_storage::families::{Family, cluster as cluster_family};
use twin_storage::{GroupReader, RowChange};

/// The rows of histories that one leadership has given to the committer and that may not be applied yet.
#[derive(Default)]
pub(super) struct HistoryWriteCache(Mutex<InFlightHistoryRows>);

#[derive(Default)]
struct InFlightHistoryRows {
    /// The latest row under each key, and its commit.
    rows: HashMap<Bytes, (CommitTicket, Option<Bytes>)>,
    /// Keys in about the order of their commits.
    order: VecDeque<(CommitTicket, Bytes)>,
}

impl HistoryWriteCache {
    /// Takes the new entries out of changes, and gives the rows that hold them. Reads and locks nothing for changes without one.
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
            let history = stored.and_then(|row| Ok(History::of_life(new.incarnation, row.as_deref())?));
            // The twin has changed already. Where the disk is at fault the storage has failed, and nothing is committed any more.
            let history = history.unwrap_or_else(|error| {
                tracing::error!(twin = %change.twin, %error, "failed to read twin history; starting a new history");
                History::default()
            });
            let row = entries.fold(history.append(new), |row, next| {
                History::of_life(next.incarnation, Some(&row)).unwrap_or_default().append(next)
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
        // An applied one may be out of date: its site may have been in another cell since.
        let in_flight = self.0.lock().rows.get(key).filter(|(ticket, _)| !lead.is_applied(*ticket)).cloned();
        match in_flight {
            Some((_, row)) => Ok(row),
            None => Ok(reader.get(Family::Cluster, key)?),
        }
    }

    /// Remembers the rows of a commit, and forgets those that are applied.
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
