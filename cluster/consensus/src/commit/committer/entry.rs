//! Batches requests into one entry, and answers their callers once the entry is applied.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use twin_core::grain::CommitTicket;
use twin_core::trace::{Span, SpanKind};
use twin_storage::consensus::CommittedLeaderId;
use twin_storage::{ChainLink, EntryData, Family, RowChange};

use super::{Committer, EpochEndReason, InFlightEntry};
use crate::commit::chain::TermChain;
use crate::commit::fail_point::injected_refusal;
use crate::commit::lead::{CommitCallback, CommitterRequest, LeadershipHooks};
use crate::commit::planted::PlantedBug;
use crate::limits::{COMMIT_DEADLINE, DISK_FULL_ANSWER_AFTER, ENTRY_FILL_BYTES, ENTRY_ROWS_MAX};

/// How long the planted bug `AckBeforeCommit` delays a write. Longer than an acknowledgement takes to reach a gateway's
/// outbox: without the delay, the commit would finish before the acknowledgement arrives, which would hide the bug.
const PLANTED_WRITE_BEHIND: Duration = Duration::from_millis(20);

impl<H: LeadershipHooks> Committer<H> {
    /// Builds one entry from as many of the requests in `held` as fit, and proposes it. Returns the size of its rows in
    /// bytes.
    pub(super) async fn propose_held(
        &mut self,
        held: &mut VecDeque<CommitterRequest>,
        chain: &mut TermChain,
        leader: &CommittedLeaderId,
        in_flight: &mut VecDeque<InFlightEntry>,
    ) -> Result<u64, EpochEndReason> {
        let mut rows = Vec::new();
        let mut bytes = 0_u64;
        let mut newest = CommitTicket::default();
        let mut commits = Vec::new();
        let mut confirms = Vec::new();

        while let Some(work) = held.pop_front() {
            match work {
                CommitterRequest::Commit(proposal) if proposal.epoch == self.epoch => {
                    let proposal_bytes: u64 = proposal.rows.iter().map(RowChange::size_bytes).sum();
                    let is_full = bytes + proposal_bytes > ENTRY_FILL_BYTES || rows.len() >= ENTRY_ROWS_MAX;
                    if !commits.is_empty() && is_full {
                        held.push_front(CommitterRequest::Commit(proposal));
                        break;
                    }

                    bytes += proposal_bytes;
                    newest = proposal.ticket;
                    rows.extend(proposal.rows);
                    commits.push((proposal.events, proposal.done));
                }
                CommitterRequest::Confirm(epoch, done) if epoch == self.epoch => {
                    if commits.is_empty() && in_flight.is_empty() {
                        // Nothing is in flight, so all earlier changes are applied.
                        self.handle.reads.prove(epoch, done);
                    } else if commits.is_empty() {
                        if let Some(newest) = in_flight.back_mut() {
                            newest.confirms.push(done);
                        }
                    } else {
                        confirms.push(done);
                    }
                }
                // The request belongs to an older epoch. Dropping it answers "unavailable".
                CommitterRequest::Commit(_) | CommitterRequest::Confirm(..) => {}
            }
        }

        if commits.is_empty() {
            return Ok(0);
        }

        self.counters.entries.fetch_add(1, Ordering::Relaxed);
        self.counters.entry_changes.fetch_add(rows.len() as u64, Ordering::Relaxed);
        self.counters.entry_bytes.fetch_add(bytes, Ordering::Relaxed);

        let served = commits.iter().flat_map(|(_, done)| done).flat_map(CommitCallback::spans);
        let span = Span::shared("raft entry", SpanKind::Internal, served);
        span.set_number("twinmesh.entry.rows", rows.len());
        span.set_number("twinmesh.entry.bytes", bytes);

        let link: ChainLink = chain.next_link();
        self.last = *chain;

        // The planted bug affects only entries with twin rows: a node that loses directory rows would not even start.
        let is_early =
            self.planted.is_some_and(PlantedBug::acks_early) && rows.iter().any(|row| row.family == Family::TwinHot);
        let entry = EntryData::batch(link, rows).map_err(|error| EpochEndReason::NotAccepted(error.to_string()))?;
        if is_early {
            for (events, done) in commits.drain(..) {
                self.host.committed(events);
                answer_if_any(done);
            }
            tokio::time::sleep_until(tokio::time::Instant::now() + PLANTED_WRITE_BEHIND).await;
        }

        let outcome = match injected_refusal() {
            Some(refusal) => refusal,
            None => self.propose(entry, leader).await?,
        };
        let now = tokio::time::Instant::now();
        let deadline = now + COMMIT_DEADLINE;
        let check_at = now + DISK_FULL_ANSWER_AFTER;
        in_flight.push_back(InFlightEntry { outcome, deadline, check_at, newest, commits, confirms, span });
        self.counters.entries_in_flight.store(in_flight.len() as u64, Ordering::Relaxed);

        Ok(bytes)
    }

    /// Answers the callers of an applied entry, in order.
    pub(super) fn complete(&self, entry: InFlightEntry) {
        drop(entry.span);
        // Update `applied` before responding, so that a caller's next read sees its commit as applied.
        self.handle.applied.store(entry.newest.0, Ordering::Release);
        for (events, done) in entry.commits {
            if !events.is_empty() {
                self.host.committed(events);
            }
            answer_if_any(done);
        }
        for done in entry.confirms {
            // The entry may have been proposed before these reads arrived, so its commit does not confirm leadership
            // for them.
            self.handle.reads.prove(self.epoch, done);
        }
    }
}

fn answer_if_any(done: Option<CommitCallback>) {
    if let Some(done) = done {
        done.tell(Ok(()));
    }
}
