//! The writer: the single thread that commits to the outbox file. Everything queued during one commit goes into the
//! next, so many appends share one fsync. Removals do not trigger a commit: they join the next commit, or are flushed
//! after a short idle time. A crash before then only causes a resend, which sequence numbers make harmless.
//!
//! [`super::queue`] decides what is written. This module implements the thread and the transaction.

use std::cmp::min;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::MutexGuard;
use redb::{Database, WriteTransaction};

use crate::core::GatewayCore;
use crate::limits::QUICK_REPAIR_FROM_BYTES;
use crate::outbox::format::{
    BOOTS_KEY, CHUNKS, DEAD_LETTERS, DEAD_LETTERS_KEY, FLASH_KEY, META, META_KEY, NOTES, PATHS, POSITIONS, TWINS,
};
use crate::outbox::queue::{CommitExtent, DurabilityPromise, OutboxWrite, OutboxWriteBatch};
use crate::shared::GatewayShared;

/// Runs until the queue is closed and empty, or the disk fails. Then releases the file.
pub(crate) fn run(shared: &GatewayShared) {
    let db = shared.core.lock().db.clone();
    if let Some(db) = db {
        write_all(shared, &db);
    }
    let last = shared.core.lock().db.take();
    drop(last);
}

fn write_all(shared: &GatewayShared, db: &Database) {
    while let Some(taken) = next(shared) {
        let OutboxWriteBatch { writes, upto, file_bytes } = taken;
        if writes.is_empty() {
            // There is nothing to commit, for example because only notes were pending and their chunks have since been
            // removed.
            shared.with(|core, now| core.written(upto, now));
            continue;
        }

        match apply(db, &writes, file_bytes) {
            Ok(()) => {
                shared.with(|core, now| core.written(upto, now));
                finish(&writes, &Ok(()));
            }
            Err(error) => {
                let message: Arc<str> = error.to_string().into();
                tracing::error!(%message, "failed to write to the outbox; the gateway no longer accepts reports");
                // Also fail the callers that queued writes during this commit. After `fail`, admission accepts no new
                // messages.
                let queued = shared.with(|core, _| {
                    core.writes.fail(Arc::clone(&message));
                    core.take_writes(CommitExtent::All, true).writes
                });
                finish(&writes, &Err(Arc::clone(&message)));
                finish(&queued, &Err(message));
                shared.fail();
                return;
            }
        }
    }
}

fn finish(writes: &[OutboxWrite], result: &Result<(), Arc<str>>) {
    for promise in writes.iter().filter_map(OutboxWrite::promise) {
        DurabilityPromise::finish(promise, result.clone());
    }
}

/// Waits until there is something to commit. Returns `None` once the queue is closed and empty.
fn next(shared: &GatewayShared) -> Option<OutboxWriteBatch> {
    let mut core = shared.core.lock();
    let (extent, notes) = wait(shared, &mut core)?;
    Some(core.take_writes(extent, notes))
}

/// Waits until a commit is urgent, a row's deadline is reached, or lazy writes have waited for the idle timeout.
/// Returns how much of the queue to take, and whether to include all notes. Returns `None` once the queue is closed and
/// everything is written.
fn wait(shared: &GatewayShared, core: &mut MutexGuard<'_, GatewayCore>) -> Option<(CommitExtent, bool)> {
    let mut idle_until = None;
    let mut now = shared.clock.monotonic();
    loop {
        let waiting = core.has_lazy_writes();
        if core.writes.is_closing() {
            return (waiting || !core.writes.is_empty()).then_some((CommitExtent::All, true));
        }
        if core.writes.is_urgent() {
            return Some((CommitExtent::All, false));
        }
        if core.writes.due().is_some_and(|due| due <= now) {
            // Also take the rows that are more than halfway through their write delay, since they would soon be due.
            // This keeps commits at least half a write delay apart.
            return Some((CommitExtent::Due(now + core.write_delay() / 2), false));
        }

        idle_until = waiting.then(|| idle_until.unwrap_or(now + core.idle_flush_after()));
        if idle_until.is_some_and(|until| until <= now) {
            return Some((CommitExtent::Idle, true));
        }

        let until = min(core.writes.due().unwrap_or(Duration::MAX), idle_until.unwrap_or(Duration::MAX));
        core.writes.sleeps(Some(until));
        if until == Duration::MAX {
            shared.writer_wake.wait(core);
            now = shared.clock.monotonic();
        } else {
            let elapsed = shared.writer_wake.wait_for(core, until.saturating_sub(now)).timed_out();
            now = shared.clock.monotonic();
            if elapsed {
                // After a timeout, treat the deadline as reached, so that the loop progresses even if an injected clock
                // stands still.
                now = now.max(until);
            }
        }
        core.writes.sleeps(None);
    }
}

/// Commits `writes` in one transaction, with one fsync as long as the file is small. `file_bytes` is the approximate
/// size of all message rows.
fn apply(db: &Database, writes: &[OutboxWrite], file_bytes: u64) -> Result<(), redb::Error> {
    let mut txn = db.begin_write()?;
    // After a kill, reopening scans the whole file (about 100 ms per 100 MB), unless commits save the allocator state.
    // Saving that state costs each commit a second fsync and 50 % more CPU, so it is enabled only if the scan would be
    // long.
    txn.set_quick_repair(file_bytes >= QUICK_REPAIR_FROM_BYTES);

    // Most commits touch only message rows, and opening a table has a cost, so open the other tables only if needed.
    let mut rare = false;
    {
        let mut chunks = txn.open_table(CHUNKS)?;
        for write in writes {
            match write {
                OutboxWrite::Chunk { key, row, .. } => drop(chunks.insert(key, &**row)?),
                OutboxWrite::Remove { key, noted } => {
                    chunks.remove(key)?;
                    rare |= *noted;
                }
                OutboxWrite::Spared => {}
                _ => rare = true,
            }
        }
    }
    if rare {
        apply_rare(&txn, writes)?;
    }

    txn.commit()?;
    Ok(())
}

/// Applies, in order, all writes that are not rows of messages.
fn apply_rare(txn: &WriteTransaction, writes: &[OutboxWrite]) -> Result<(), redb::Error> {
    let mut notes = txn.open_table(NOTES)?;
    let mut twins = txn.open_table(TWINS)?;
    let mut positions = txn.open_table(POSITIONS)?;
    let mut dead_letters = txn.open_table(DEAD_LETTERS)?;

    for write in writes {
        match write {
            OutboxWrite::Chunk { .. } | OutboxWrite::Spared | OutboxWrite::Remove { noted: false, .. } => {}
            OutboxWrite::Remove { key, noted: true } => drop(notes.remove(key)?),
            OutboxWrite::Note { key, row } => drop(notes.insert(key, row.as_slice())?),
            OutboxWrite::Path { index, row } => drop(txn.open_table(PATHS)?.insert(index, row.as_slice())?),
            OutboxWrite::ForgetTwin { id } => drop(twins.remove(id.as_str())?),
            OutboxWrite::Twin { id, row } => drop(twins.insert(id.as_str(), row.as_slice())?),
            OutboxWrite::Position { source, position } => drop(positions.insert(&**source, position)?),
            OutboxWrite::AddDeadLetter { key, row, dropped_keys } => {
                dead_letters.insert(key, row.as_slice())?;
                for key in dropped_keys {
                    dead_letters.remove(key)?;
                }
            }
            OutboxWrite::RemoveDeadLetters { keys } => {
                for key in keys {
                    dead_letters.remove(key)?;
                }
            }
            OutboxWrite::DeadLetters { row } => drop(txn.open_table(META)?.insert(DEAD_LETTERS_KEY, row.as_slice())?),
            OutboxWrite::Flash { row } => drop(txn.open_table(META)?.insert(FLASH_KEY, row.as_slice())?),
            OutboxWrite::Boots { row } => drop(txn.open_table(META)?.insert(BOOTS_KEY, row.as_slice())?),
            OutboxWrite::Meta { row } => drop(txn.open_table(META)?.insert(META_KEY, row.as_slice())?),
        }
    }

    Ok(())
}

/// Commits the queued writes as a busy writer would, for tests that drive the core directly. If `all` is set, also
/// writes the non-urgent notes, as an idle writer would. If `accounts` is set, uses quick repair, as for a large file.
#[cfg(test)]
pub(crate) fn commit(core: &mut GatewayCore, all: bool, accounts: bool, now: Duration) -> Result<(), redb::Error> {
    let OutboxWriteBatch { writes, upto, file_bytes } = core.take_writes(CommitExtent::All, all);
    if let Some(db) = core.db.clone() {
        apply(&db, &writes, if accounts { u64::MAX } else { file_bytes })?;
    }
    core.written(upto, now);
    finish(&writes, &Ok(()));
    Ok(())
}
