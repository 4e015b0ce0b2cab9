//! The log thread: gathers commands into rounds, each appended to the journal and synced once.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::command::LogCommand;
use super::group::{GroupLog, SharedFile};
use super::journal::{EntryLocation, Journal, JournalFrameBuilder, JournalItemKind, LogMetadata};
use super::open::StoredGroup;
use super::tables;
use crate::codec;
use crate::consensus::LogId;
use crate::failure::{DataFileKind, FailureFlag, StorageFailure};
use crate::guard::{OpenDatabase, guarded};
use crate::limits::{LOG_BUSY_ROUND_BYTES, LOG_IDLE_FLUSH_AFTER, LOG_ROUND_GAP, ROUND_BYTES_MAX, ROUND_COMMANDS_MAX};
use crate::stats::StorageStats;
use crate::stopwatch::Stopwatch;

/// The state of the log thread.
pub(crate) struct LogThread {
    journal: Journal,
    /// The journal's file, shared with the groups for reading.
    file: SharedFile,
    /// `log.redb`, kept open to hold its lock.
    log_file: OpenDatabase,
    /// Each group's metadata, as of the last frame that was written.
    roots: BTreeMap<u32, LogMetadata>,
    groups: BTreeMap<u32, Arc<GroupLog>>,
    /// Each group's pending purge, which waits until a durable checkpoint covers its log id.
    purges: BTreeMap<u32, (Arc<GroupLog>, LogId)>,
    /// Whether the last round wrote entries. If so, a new committed id is expected shortly, and no command will wake
    /// the thread for it.
    expects_committed: bool,
    /// Time since the last round began.
    last_began: Stopwatch,
    /// Bytes of entries in the last round.
    last_bytes: u64,
    /// The frame that is being built; empty between rounds.
    frame: JournalFrameBuilder,
    /// The effects to apply, in order, once the round is durable; empty between rounds.
    effects: Vec<DurableLogEffect>,
    failure: FailureFlag,
    stats: Arc<StorageStats>,
}

/// A change to a group that takes effect once a round is durable.
enum DurableLogEffect {
    /// An entry was written. Its location is known once its frame is written.
    Written {
        group: Arc<GroupLog>,
        index: u64,
        place: Option<EntryLocation>,
    },
    /// An entry was moved from one location to another.
    Relocated {
        group: Arc<GroupLog>,
        index: u64,
        from: EntryLocation,
        place: Option<EntryLocation>,
    },
    Truncated {
        group: Arc<GroupLog>,
        from: u64,
    },
    Purged {
        group: Arc<GroupLog>,
        upto: u64,
    },
    Dropped {
        group: Arc<GroupLog>,
    },
}

/// What the thread does after gathering commands.
enum RoundOutcome {
    Go,
    Stop,
    Abandon,
}

/// Starts the thread.
pub(crate) fn spawn(thread: LogThread, receiver: Receiver<LogCommand>) -> io::Result<JoinHandle<()>> {
    let failure = thread.failure.clone();
    std::thread::Builder::new().name("twin-log".to_owned()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(|| thread.run(&receiver))).is_err() {
            failure.set(DataFileKind::Journal, "the log thread panicked".to_owned());
        }
    })
}

impl LogThread {
    pub(crate) fn new(
        journal: Journal,
        file: SharedFile,
        log_file: OpenDatabase,
        stored: &BTreeMap<u32, StoredGroup>,
        groups: BTreeMap<u32, Arc<GroupLog>>,
        (failure, stats): (FailureFlag, Arc<StorageStats>),
    ) -> Self {
        let roots = stored.iter().map(|(number, group)| (*number, group.roots.clone())).collect();
        let frame = JournalFrameBuilder::new();
        let effects = Vec::new();
        let purges = BTreeMap::new();
        let expects_committed = false;

        Self {
            journal,
            file,
            log_file,
            roots,
            groups,
            purges,
            expects_committed,
            last_began: Stopwatch::start(),
            last_bytes: 0,
            frame,
            effects,
            failure,
            stats,
        }
    }

    fn run(mut self, receiver: &Receiver<LogCommand>) {
        let mut batch = Vec::new();
        let last = loop {
            let next = self.gather(receiver, &mut batch);
            if matches!(next, RoundOutcome::Go | RoundOutcome::Stop) {
                self.stats.round_under_way.begin();
                self.round(&mut batch);
                self.stats.round_under_way.end();
            }
            if matches!(next, RoundOutcome::Stop | RoundOutcome::Abandon) {
                break next;
            }
        };

        // Fail the remaining commands, for which openraft is still waiting.
        for command in batch.drain(..).chain(receiver.try_iter()) {
            command.complete(Err(io::Error::other("the storage is shut down")));
        }

        if matches!(last, RoundOutcome::Stop) && self.failure.check().is_ok() {
            self.record_journal_end();
        }

        // Closes the files, which frees their locks for the next start.
        *self.file.write() = None;
        if let Err(error) = self.journal.close() {
            tracing::warn!(%error, "failed to release the journal's file lock");
        }
        if let Err(error) = self.log_file.close() {
            self.failure.set_error(DataFileKind::Log, &error.into());
        }
    }

    /// Records the journal's last durable frame in `log.redb`, so that an older journal is detected even if the state
    /// file is equally old.
    ///
    /// Verifies `log.redb` first, because the write would otherwise give valid checksums to pages corrupted since
    /// startup. Errors are only logged: this run no longer needs the file, and the next start reports any damage.
    fn record_journal_end(&mut self) {
        let durable = self.journal.durable().load(Ordering::Acquire);
        let noted = guarded(|| {
            self.log_file.check_integrity()?;
            tables::put_journal_durable(&self.log_file, durable)
        });
        if let Err(error) = noted {
            tracing::warn!(%error, "failed to record the end of the log in log.redb; the next start may not notice if the log file is \
                 replaced by an older copy");
        }
    }

    /// Waits until a round is due, and moves its commands into `batch`.
    fn gather(&self, receiver: &Receiver<LogCommand>, batch: &mut Vec<LogCommand>) -> RoundOutcome {
        let mut forced = false;
        let mut bytes = 0;
        loop {
            // If work is pending, wake up after an idle period: repeatedly while a purge waits for a checkpoint, and
            // once to write new committed ids.
            let owes = !batch.is_empty() || !self.purges.is_empty() || self.expects_committed;
            // Block only if no caller is waiting and no purge is ready, so that a round starts as soon as the previous
            // one is done.
            let received = if forced || self.can_purge() {
                receiver.try_recv().map_err(|_| RecvTimeoutError::Timeout)
            } else if owes {
                receiver.recv_timeout(LOG_IDLE_FLUSH_AFTER)
            } else {
                receiver.recv().map_err(|_| RecvTimeoutError::Disconnected)
            };

            match received {
                Ok(LogCommand::Stop) => return RoundOutcome::Stop,
                Ok(LogCommand::Abandon) | Err(RecvTimeoutError::Disconnected) => return RoundOutcome::Abandon,
                Err(RecvTimeoutError::Timeout) => return RoundOutcome::Go,
                Ok(command) => {
                    if command.forces_round() && !forced {
                        forced = true;
                        std::thread::sleep(batching_delay(self.last_bytes, self.last_began.elapsed()));
                    }
                    bytes += command.bytes();
                    batch.push(command);
                    if bytes >= ROUND_BYTES_MAX || batch.len() >= ROUND_COMMANDS_MAX {
                        return RoundOutcome::Go;
                    }
                }
            }
        }
    }

    fn can_purge(&self) -> bool {
        // After a failure no round purges anything, so without the failure check the thread would spin.
        self.purges.values().any(|(group, upto)| group.is_checkpointed(upto.index)) && self.failure.check().is_ok()
    }

    fn round(&mut self, batch: &mut Vec<LogCommand>) {
        let committed = self.committed();
        if batch.is_empty() && !self.can_purge() && committed.is_empty() {
            self.expects_committed = false;
            return;
        }
        // Invariant: after a failure nothing is acknowledged, even if the disk recovers.
        let result = match self.failure.get() {
            Some(failure) => Err(failure),
            None => self.commit(batch, &committed).map_err(|error| self.failure.set_io(DataFileKind::Journal, &error)),
        };
        for command in batch.drain(..) {
            command.complete(result.clone().map_err(StorageFailure::into));
        }
        // Relocate entries after the callers are answered, and between rounds: a relocated copy written after a
        // truncation or purge in the same round would bring the entry back.
        if result.is_ok()
            && let Err(error) = self.relocate_sparse_slot().and_then(|()| self.journal.keep_spare())
        {
            self.failure.set_io(DataFileKind::Journal, &error);
        }
    }

    /// Takes each group's committed id, if it has changed and its entry is durable.
    fn committed(&self) -> Vec<(u32, LogId)> {
        self.groups.iter().filter_map(|(number, group)| Some((*number, group.take_committed()?))).collect()
    }

    /// Writes the batch, in its order, and makes it durable.
    fn commit(&mut self, batch: &[LogCommand], committed: &[(u32, LogId)]) -> io::Result<()> {
        self.last_began = Stopwatch::start();
        let mut appends = 0;
        let mut entry_count = 0;
        let mut entry_bytes = 0;

        for (number, committed) in committed {
            self.put(JournalItemKind::Committed, *number, 0, &codec::encode(&Some(committed), 0)?, None)?;
        }
        self.purge()?;

        for command in batch {
            match command {
                LogCommand::Append { group, entries, bytes, .. } => {
                    for (index, record) in entries {
                        let effect = DurableLogEffect::Written { group: Arc::clone(group), index: *index, place: None };
                        self.put(JournalItemKind::Entry, group.number(), *index, record, Some(effect))?;
                    }
                    self.groups.entry(group.number()).or_insert_with(|| Arc::clone(group));
                    appends += 1;
                    entry_count += entries.len() as u64;
                    entry_bytes += bytes;
                }
                LogCommand::Vote { group, vote, .. } => {
                    self.put(JournalItemKind::Vote, group.number(), 0, vote, None)?;
                }
                LogCommand::Truncate { group, from, .. } => {
                    let effect = DurableLogEffect::Truncated { group: Arc::clone(group), from: *from };
                    self.put(JournalItemKind::Truncated, group.number(), *from, &[], Some(effect))?;
                }
                LogCommand::Purge { group, upto } => {
                    let purge = self.purges.entry(group.number()).or_insert_with(|| (Arc::clone(group), *upto));
                    purge.1 = purge.1.max(*upto);
                    // Purge now, so that the purge is written before any entries that are appended after a snapshot.
                    self.purge()?;
                }
                LogCommand::Drop { group, .. } => self.forget(*group)?,
                LogCommand::Stop | LogCommand::Abandon => {}
            }
        }

        let commit = Stopwatch::start();
        self.write_frame()?;
        self.journal.sync()?;
        self.stats.commit_latency.record(commit.elapsed());
        self.settle();

        self.expects_committed = appends > 0;
        self.last_bytes = entry_bytes;
        self.stats.rounds.add(1);
        self.stats.appends.add(appends);
        self.stats.entries.add(entry_count);
        self.stats.entry_bytes.add(entry_bytes);
        self.stats.round_latency.record(self.last_began.elapsed());
        Ok(())
    }

    /// Durably deletes the log of a group whose drop was interrupted in an earlier run.
    pub(crate) fn drop_group(&mut self, number: u32) -> io::Result<()> {
        self.forget(number)?;
        self.journal.sync()?;
        self.settle();
        Ok(())
    }

    /// Drops a group by writing the metadata of all other groups. Recovery then ignores the dropped group's earlier
    /// records.
    fn forget(&mut self, number: u32) -> io::Result<()> {
        // Write the pending frame first, so that the metadata includes its items.
        self.write_frame()?;
        self.roots.remove(&number);
        self.purges.remove(&number);
        let dropped = self.groups.remove(&number).map(|group| DurableLogEffect::Dropped { group });
        let roots = codec::encode(&self.roots, 0)?;
        self.put(JournalItemKind::Begin, 0, 0, &roots, dropped)?;
        self.write_frame()
    }

    /// Adds an item to the frame. `effect` is applied once the round is durable.
    fn put(
        &mut self,
        kind: JournalItemKind,
        group: u32,
        index: u64,
        payload: &[u8],
        effect: Option<DurableLogEffect>,
    ) -> io::Result<()> {
        if self.frame.is_full(self.journal.frame_bytes()) {
            self.write_frame()?;
        }
        self.frame.push(kind, group, index, payload);
        self.effects.extend(effect);
        Ok(())
    }

    /// Writes the current frame, and starts an empty frame.
    fn write_frame(&mut self) -> io::Result<()> {
        if self.frame.is_empty() {
            return Ok(());
        }

        let frame_at = self.journal.append(&mut self.frame, &self.roots)?;
        let mut unplaced = self.effects.iter_mut().filter_map(|effect| match effect {
            DurableLogEffect::Written { place: place @ None, .. }
            | DurableLogEffect::Relocated { place: place @ None, .. } => Some(place),
            _ => None,
        });

        for item in self.frame.items() {
            if item.kind == JournalItemKind::Entry {
                let place = item.place(frame_at);
                self.journal.hold(&place);
                // The effects that still lack a location correspond one-to-one, in order, to the frame's entries.
                if let Some(unplaced) = unplaced.next() {
                    *unplaced = Some(place);
                }
            }

            // A `Begin` item is a copy of the metadata, so there is nothing to apply.
            if item.kind != JournalItemKind::Begin {
                let roots = self.roots.entry(item.group).or_default();
                roots.apply(item.kind, item.index, self.frame.payload(item))?;
            }
        }

        self.frame.clear();
        Ok(())
    }

    /// Performs the pending purges that a durable checkpoint covers.
    ///
    /// **Invariant:** the log is never purged past the durable checkpoint.
    fn purge(&mut self) -> io::Result<()> {
        let is_covered = |(_, (group, upto)): &(&u32, &(Arc<GroupLog>, LogId))| group.is_checkpointed(upto.index);
        let ready: Vec<u32> = self.purges.iter().filter(is_covered).map(|(number, _)| *number).collect();
        for number in ready {
            let Some((group, upto)) = self.purges.remove(&number) else { continue };
            let purged = codec::encode(&Some(upto), 0)?;
            self.put(
                JournalItemKind::Purged,
                number,
                0,
                &purged,
                Some(DurableLogEffect::Purged { group, upto: upto.index }),
            )?;
        }
        Ok(())
    }

    /// Copies the live entries of a sparse slot into the current slot, so that the sparse one can be reused.
    fn relocate_sparse_slot(&mut self) -> io::Result<()> {
        let Some(slot) = self.journal.sparse() else { return Ok(()) };
        let groups = self.groups.clone();
        let file = self.journal.reader();
        for (number, group) in groups {
            for (index, from) in group.places_where(|place| self.journal.slot_of(place) == slot) {
                let record = from.read(&*file)?;
                let effect = DurableLogEffect::Relocated { group: Arc::clone(&group), index, from, place: None };
                self.put(JournalItemKind::Entry, number, index, &record, Some(effect))?;
            }
        }
        self.write_frame()?;
        self.journal.sync()?;
        self.settle();
        Ok(())
    }

    /// Applies the effects of a round that has become durable, and releases obsolete entries.
    fn settle(&mut self) {
        for effect in self.effects.drain(..) {
            let (released, counted) = match effect {
                DurableLogEffect::Written { group, index, place: Some(place) } => {
                    (group.written(index, place), Some(group))
                }
                DurableLogEffect::Relocated { group, index, from, place: Some(to) } => {
                    (vec![group.relocated(index, from, to)], None)
                }
                DurableLogEffect::Truncated { group, from } => (group.truncated(from), Some(group)),
                DurableLogEffect::Purged { group, upto } => (group.purged(upto), Some(group)),
                DurableLogEffect::Dropped { group } => (group.dropped(), Some(group)),
                DurableLogEffect::Written { .. } | DurableLogEffect::Relocated { .. } => continue,
            };
            for place in &released {
                self.journal.release(place);
            }
            if let Some(group) = counted.filter(|_| !released.is_empty()) {
                group.budget.sub(released.iter().map(|place| u64::from(place.bytes)).sum());
            }
        }
    }
}

/// The delay before a round takes the queued commands. Under load it batches the writes that arrive close together; a
/// single write is not delayed.
fn batching_delay(last_bytes: u64, since_last_began: Duration) -> Duration {
    if last_bytes >= LOG_BUSY_ROUND_BYTES { LOG_ROUND_GAP.saturating_sub(since_last_began) } else { Duration::ZERO }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_is_delayed_only_after_a_large_round_and_at_most_by_the_gap() {
        let half = LOG_ROUND_GAP / 2;
        assert_eq!(batching_delay(LOG_BUSY_ROUND_BYTES, half), half);
        assert_eq!(batching_delay(LOG_BUSY_ROUND_BYTES, LOG_ROUND_GAP * 9), Duration::ZERO);
        assert_eq!(batching_delay(LOG_BUSY_ROUND_BYTES - 1, Duration::ZERO), Duration::ZERO);
    }
}
