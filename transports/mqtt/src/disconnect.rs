//! How a twin learns that its device is gone.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};
use twin_core::command::{MessageSender, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_transports::server::SessionBackend;

use crate::limits::RETRY_FOR;

/// Detaches a device whose connection is gone. Refused where a newer connection has the device, and tried again while the node is busy: nobody
/// else would say it. Does not block.
pub(crate) fn detach<B: SessionBackend>(backend: Arc<B>, device: TwinId, sender: MessageSender) {
    detach_until(backend, device, sender, Instant::now() + RETRY_FOR);
}

fn detach_until<B: SessionBackend>(backend: Arc<B>, device: TwinId, sender: MessageSender, until: Instant) {
    // Of the connection's task. There is none where the node has stopped.
    let runtime = Handle::try_current();
    let (again, twin, command) = (backend.clone(), device.clone(), TwinCommand::Detach { sender: sender.clone() });
    let answered = ReplyHandle::once(move |answer| {
        // A node that lost the lead is not asked again: the next one knows which connections it has.
        let busy = answer.err().filter(|refusal| matches!(refusal, Refusal::Busy { .. }));
        let next = busy.and_then(|refusal| refusal.retry_after()).map(|after| Instant::now() + after);
        let (Some(next), Ok(runtime)) = (next.filter(|next| *next <= until), runtime) else { return };
        runtime.spawn(async move {
            sleep_until(next).await;
            detach_until(again, device, sender, until);
        });
    });
    backend.submit(&twin, command, 0, answered);
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU8;
    use std::sync::atomic::Ordering::SeqCst;

    use tokio::sync::mpsc::unbounded_channel;
    use twin_core::command::CommandAnswer;
    use twin_core::ids::{GatewayId, GatewayName, SiteId};
    use twin_core::numbers::{Boot, OutboxId, Stay};

    use super::*;
    use crate::scripted::ScriptedBackend;

    #[tokio::test]
    async fn a_device_is_detached_also_where_the_node_is_busy_just_then() {
        let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new("mqtt").unwrap() };
        let sender =
            MessageSender { gateway, outbox: OutboxId([7; 16]), stay: Stay { boot: Boot::new(1), counter: 1 } };
        let (asked, mut commands) = unbounded_channel();
        let busy_for = AtomicU8::new(2);
        let backend = ScriptedBackend(move |command| {
            asked.send(command).unwrap();
            let is_busy = busy_for.fetch_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
            if is_busy {
                Err(Refusal::Busy { what: String::new(), retry_after_ms: 50 })
            } else {
                Ok(CommandAnswer::Done)
            }
        });
        detach(Arc::new(backend), TwinId::new("lamp-7").unwrap(), sender.clone());
        for _ in 0..3 {
            assert_eq!(commands.recv().await, Some(TwinCommand::Detach { sender: sender.clone() }));
        }
        assert_eq!(commands.recv().await, None, "it is done");
    }
}
