//! A command that waits for its turn.

use tracing::Span;

use super::reply::Reply;
use crate::command::Command;

/// A command that waits for its turn. If it is dropped, its [`Reply`] answers with a refusal.
pub struct Ask<A> {
    /// The command to carry out.
    pub command: Command,
    /// The destination of the answer.
    pub reply: Reply,
    /// The command's admission permit, released with the answer.
    pub admission: A,
    /// Parent of the turn's and the commit's spans, where the command is traced; otherwise [`Span::none`], which costs
    /// nothing.
    pub span: Span,
}
