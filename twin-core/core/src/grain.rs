//! The grain: a twin that is active in memory, and runs one command (a turn) at a time.
//!
//! A grain runs ahead of the log. It applies a command to its twin in memory, hands the changed rows to its
//! [`OwningCell`], and starts the next command at once, on top of the changes still in flight. The answer is sent only
//! when the owner reports that the rows are committed. If the owner refuses a commit, all later changes of the grain
//! are invalid: the owner discards the grain (see the committer's chain rule), and every waiting caller gets a
//! retryable refusal.
//!
//! A caller that finds the twin loaded and no command queued locks the grain and runs its command inline
//! ([`TurnBatch`]), so a batch of reports costs no message, wake-up or task switch per twin. If the twin must first be
//! loaded or another caller holds the lock, the command is queued with the owner as a [`QueuedCommand`]. The owner's
//! actor runs the queued commands in order.
//!
//! **Invariants**
//! - One turn at a time: a turn holds the lock until its changes are handed to the owner. So the owner gets a twin's
//!   changes in the order of its turns.
//! - No answer or event is sent before all state that it depends on is committed. Answers without changes (reads,
//!   duplicates, refusals) therefore wait for the changes that were in flight when they were computed.
//!
//! The owner ensures that commands do not overtake each other: it lets no caller run inline while a command is queued.

mod completion;
mod hook;
mod memory;
mod owner;
mod queued_command;
mod reply;
mod state;
mod transaction;
mod turns;

pub use completion::CommitCompletion;
pub use hook::{HookEffects, HookState, TurnHook};
pub use memory::{GrainMemory, MemoryCharge};
pub use owner::{CommitTicket, OwningCell, TwinCommit};
pub use queued_command::QueuedCommand;
pub use reply::{AnswerReceiver, ReplyHandle, WAIT_FOR_GRAIN};
pub use state::{Grain, GrainGuard};
pub use transaction::{TransactionOutcome, TransactionRefusal, TransactionResult, transact};
pub use turns::{LOCKED_GRAINS_MAX, LockedCommands, TurnBatch};

#[cfg(test)]
mod tests;
