//! The public API for listing, replaying and discarding dead letters.

use std::sync::Arc;

use crate::core::dead_letters::{DeadLetterPage, NotReplayed, Outlook};
use crate::error::ReportError;
use crate::gateway::Gateway;
use crate::limits::{DEAD_LETTERS_MAX, DEAD_LETTERS_PAGE_MAX};
use crate::outbox::dead_letters::DeadLetterId;
use crate::receipt::{Receipt, Receipts};

/// Why a dead letter was not replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The dead letter was not replayed and, if it exists, is still kept.
    #[error(transparent)]
    NotReplayed(#[from] NotReplayed),
    /// The disk failed, so it is unknown whether the outbox holds the dead letter or the replayed message.
    #[error(transparent)]
    Disk(ReportError),
}

/// The result of replaying all dead letters.
#[derive(Debug)]
pub struct Replayed {
    /// Receipts of the replayed messages.
    pub receipts: Receipts,
    /// Number of dead letters skipped because the device has, or may have, reported newer values.
    pub outdated: u64,
    /// Number of dead letters skipped because a replay cannot succeed or another gateway serves the device.
    pub useless: u64,
    /// The error that stopped the replay early, if the outbox stopped accepting messages.
    pub stopped: Option<NotReplayed>,
}

impl Gateway {
    /// Returns the dead letters after `after`, oldest first. A page has at most `at_most` entries, and never more than
    /// [`DEAD_LETTERS_PAGE_MAX`].
    ///
    /// The outbox keeps at most [`DEAD_LETTERS_MAX`] dead letters and [`crate::limits::DEAD_LETTERS_BYTES_MAX`] bytes
    /// of them. Beyond that, the oldest are dropped and counted.
    pub fn dead_letter_page(&self, after: Option<DeadLetterId>, at_most: usize) -> DeadLetterPage {
        self.shared().core.lock().dead_letter_page(after, at_most.min(DEAD_LETTERS_PAGE_MAX))
    }

    /// Resends a dead letter as a new message, with the next sequence number of the device's current stay. The dead
    /// letter is removed before this returns; if the node refuses the message again, it becomes a new dead letter. A
    /// crash does not duplicate the message.
    ///
    /// A replayed report overwrites values that the device has reported since ([`Outlook::Outdated`]). If the gateway
    /// does not serve the device, it attaches the device just for the replay, unless another gateway has attached it in
    /// the meantime.
    pub async fn replay_dead_letter(&self, id: DeadLetterId) -> Result<Receipt, ReplayError> {
        let appended = self.shared().with(|core, now| core.replay(id, now))?;
        appended.promises.wait().await.map_err(not_durable)?;
        let receipts = Receipts { shared: Arc::clone(self.shared()), stamped: appended.stamped };
        // Replaying one dead letter appends exactly one message.
        receipts.into_iter().next().ok_or(NotReplayed::NotFound { id }.into())
    }

    /// Replays all dead letters whose outlook is [`Outlook::Open`], oldest first; see [`Gateway::replay_dead_letter`].
    /// Dead letters that are added during the call are not replayed.
    pub async fn replay_dead_letters(&self) -> Result<Replayed, ReplayError> {
        let mut stamped = Vec::new();
        let mut promises = Vec::new();
        let mut outdated = 0;
        let mut useless = 0;
        let mut stopped = None;

        let all = self.shared().core.lock().dead_letter_page(None, DEAD_LETTERS_MAX).letters;
        for listed in all {
            match listed.outlook {
                Outlook::Open => {}
                Outlook::Outdated => {
                    outdated += 1;
                    continue;
                }
                Outlook::None(_) => {
                    useless += 1;
                    continue;
                }
            }

            // Lock once per dead letter, so that other tasks can report in between.
            match self.shared().with(|core, now| core.replay(listed.id, now)) {
                Ok(appended) => {
                    stamped.extend(appended.stamped);
                    promises.push(appended.promises);
                }
                // The dead letter was replayed, discarded or dropped after it was listed.
                Err(NotReplayed::NotFound { .. }) => {}
                Err(NotReplayed::Useless { .. } | NotReplayed::Elsewhere { .. }) => useless += 1,
                Err(error @ NotReplayed::Append(_)) => {
                    stopped = Some(error);
                    break;
                }
            }
        }

        for promises in promises {
            promises.wait().await.map_err(not_durable)?;
        }
        Ok(Replayed { receipts: Receipts { shared: Arc::clone(self.shared()), stamped }, outdated, useless, stopped })
    }

    /// Discards the given dead letters, and returns how many of them existed. The removal is durable when this returns.
    pub async fn discard_dead_letters(&self, ids: &[DeadLetterId]) -> Result<u64, ReportError> {
        let (write, discarded) = self.shared().with(|core, _| core.discard(ids));
        self.shared()
            .until(|core, _| if core.writes.durable() >= write { Some(Ok(discarded)) } else { core.failure().map(Err) })
            .await
    }
}

fn not_durable(message: Arc<str>) -> ReplayError {
    ReplayError::Disk(ReportError::NotDurable { message: message.to_string() })
}
