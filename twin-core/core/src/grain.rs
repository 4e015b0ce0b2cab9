//! The grain: a twin that is active in memory, and its turns, one command at a time.
//!
//! A grain works ahead of the log. It applies a command to its twin in memory, hands the changed rows to its
//! [`OwningCell`] and takes the next command at once, on top of what is still in flight; the answer leaves only when the owner
//! says that the rows are committed. If the owner refuses, everything the grain did since is worthless: the owner throws
//! the grain away (see the chain rule of the committer) and every waiting caller gets a retryable refusal.
//!
//! A caller that finds the twin loaded and no command waiting takes the grain's *seat* and carries its command out in place ([`TurnBatch`]): a
//! batch of reports costs no message, no wake-up and no task switch per twin. Otherwise, where the twin must first be loaded or another
//! caller has a turn, the command waits as a [`QueuedCommand`] with the owner, whose actor carries out what waits, in its order.
//! **Invariants**
//! - One turn at a time: a turn holds the seat until what changed is given to the owner. So the owner gets
//!   the changes of a twin in the order of its turns.
//! - No answer and no event leaves before everything it rests on is committed. Answers without changes (reads, duplicates,
//!   refusals) therefore wait for the changes that were in flight when they were computed.
//!
//! That nobody overtakes is the owner's part: it lets nobody take the seat in place while a command waits.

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
pub use reply::{AnswerReceiver, ReplyHandle};
pub use state::{Grain, GrainGuard};
pub use transaction::{TransactionOutcome, TransactionRefusal, TransactionResult, transact};
pub use turns::{LockedCommands, SEATED_MAX, TurnBatch};

#[cfg(test)]
mod tests;
