//! A command that waits for its turn.

use super::reply::ReplyHandle;
use crate::command::TwinCommand;

/// A command that waits for its turn. If it is dropped, its [`ReplyHandle`] answers with a refusal.
pub struct QueuedCommand<A> {
    /// The command to carry out.
    pub command: TwinCommand,
    /// The destination of the answer.
    pub reply: ReplyHandle,
    /// The command's admission permit, released with the answer.
    pub admission: A,
}
