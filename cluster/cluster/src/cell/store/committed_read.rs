//! Serves reads while the commit chain is stalled by a full disk. A twin whose change is waiting for space is read from
//! its committed rows.
//!
//! This is linearizable: the waiting change has not been acknowledged, and the leadership is confirmed after the rows
//! are read.

use std::sync::Arc;

use twin_core::command::TwinCommand;
use twin_core::grain::ReplyHandle;
use twin_core::ids::TwinId;
use twin_core::numbers::Floor;
use twin_core::refusal::Refusal;
use twin_core::twin::StepContext;

use super::leadership::CellLeadership;
use crate::cell::grains::{GrainOwner as _, load};

/// Wraps the reply to a read, so that it falls back to the committed rows if the grain answers `Unavailable`.
pub(crate) fn or_committed(
    leadership: &Arc<CellLeadership>,
    twin: &TwinId,
    command: &TwinCommand,
    reply: ReplyHandle,
) -> ReplyHandle {
    if !command.is_read() {
        return reply;
    }
    let leadership = Arc::clone(leadership);
    let twin = twin.clone();
    let command = command.clone();
    ReplyHandle::once(move |answer| match answer {
        Err(Refusal::Unavailable { .. }) => {
            let runtime = leadership.runtime().clone();
            runtime.spawn(async move { reply.send(read(&leadership, &twin, command).await) });
        }
        answer => reply.send(answer),
    })
}

async fn read(
    leadership: &CellLeadership,
    twin: &TwinId,
    command: TwinCommand,
) -> Result<twin_core::command::CommandAnswer, Refusal> {
    let mut loaded = load(leadership.reader(), twin).await?;
    let context = StepContext::new(leadership.now(), Floor::default());
    let step = loaded.step(command, context);
    leadership.proven().await?;
    step.answer
}
