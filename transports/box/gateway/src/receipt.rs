//! Receipts for durable messages. A receipt tells the application when the node has committed the message.

use std::sync::Arc;

use twin_core::numbers::{Seq, Stay};
use twin_core::refusal::Refusal;

use crate::core::GatewayCore;
use crate::core::append::MessageStamp;
use crate::core::twin::AckReceiver;
use crate::shared::GatewayShared;

/// A handle for awaiting the outcome of one message. It costs nothing if unused.
#[derive(Clone)]
pub struct Receipt {
    pub(crate) shared: Arc<GatewayShared>,
    pub(crate) stamp: MessageStamp,
}

impl MessageStamp {
    /// The message's outcome; `None` while it is pending.
    fn fate(&self, core: &GatewayCore) -> Option<Result<(), NotAcked>> {
        let twin = &core.twins[self.twin as usize];
        if twin.generation != self.generation {
            return Some(Err(NotAcked::Forgotten));
        }
        twin.fate(self.class, self.stay, self.number)
    }

    /// Returns a receiver that resolves with the outcome of a pending message.
    fn promise(&self, core: &mut GatewayCore) -> AckReceiver {
        core.twin_mut(self.twin).promise(self.class, self.stay, self.number)
    }
}

/// Why a message was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAcked {
    /// The node refused the message permanently, and it is now a dead letter.
    #[error("permanently refused: {0}")]
    Refused(Arc<Refusal>),
    /// The outcome is no longer known, because too many later messages have been refused, or the gateway has forgotten
    /// the device. Check the dead letters.
    #[error(
        "the outcome of this message is no longer retained, so it may have been acknowledged or refused; check the dead letters"
    )]
    Forgotten,
    /// The gateway was shut down before the node acknowledged the message. The message stays in the outbox, and is sent
    /// when the gateway is next opened.
    #[error("the gateway was shut down before the node acknowledged the message, which stays in the outbox")]
    ShutDown,
}

impl Receipt {
    /// Waits until the node has committed the message (or a later report that it was merged into), or has refused it
    /// permanently.
    pub async fn acked(&self) -> Result<(), NotAcked> {
        let receiver = {
            let mut core = self.shared.core.lock();
            if let Some(fate) = self.stamp.fate(&core) {
                return fate;
            }
            self.stamp.promise(&mut core)
        };
        self.shared.await_outcome(receiver).await
    }

    /// Returns the message's outcome without waiting, or `None` while it is still in the outbox.
    pub fn fate(&self) -> Option<Result<(), NotAcked>> {
        self.stamp.fate(&self.shared.core.lock())
    }

    /// Returns the `Stay` that the message's sequence number belongs to.
    pub fn stay(&self) -> Stay {
        self.stamp.stay
    }

    /// Returns the message's sequence number within its `Stay`.
    pub fn number(&self) -> Seq {
        self.stamp.number
    }
}

/// A single receipt for many messages in the outbox.
#[derive(Clone)]
pub struct Receipts {
    pub(crate) shared: Arc<GatewayShared>,
    pub(crate) stamped: Vec<MessageStamp>,
}

impl Receipts {
    /// Waits until the node has committed all of the messages, like [`Receipt::acked`]. Returns the error of the first
    /// message that is not acknowledged.
    pub async fn acked(&self) -> Result<(), NotAcked> {
        let mut settled = 0;
        loop {
            // Batches are acked as a whole, so one wait often covers all messages.
            let receiver = {
                let mut core = self.shared.core.lock();
                loop {
                    let Some(next) = self.stamped.get(settled) else { return Ok(()) };
                    match next.fate(&core) {
                        Some(fate) => fate?,
                        None => break next.promise(&mut core),
                    }
                    settled += 1;
                }
            };
            self.shared.await_outcome(receiver).await?;
            settled += 1;
        }
    }

    /// Returns the number of messages.
    pub fn len(&self) -> usize {
        self.stamped.len()
    }

    /// Returns whether the receipt covers no messages.
    pub fn is_empty(&self) -> bool {
        self.stamped.is_empty()
    }
}

impl IntoIterator for Receipts {
    type Item = Receipt;
    type IntoIter = std::vec::IntoIter<Receipt>;

    /// Yields a receipt for each message, in the order of the reports.
    fn into_iter(self) -> Self::IntoIter {
        let receipt = |stamp| Receipt { shared: Arc::clone(&self.shared), stamp };
        self.stamped.iter().copied().map(receipt).collect::<Vec<_>>().into_iter()
    }
}

impl std::fmt::Debug for Receipts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Receipts").field("len", &self.stamped.len()).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Receipt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Receipt")
            .field("stay", &self.stamp.stay)
            .field("number", &self.stamp.number)
            .finish_non_exhaustive()
    }
}
