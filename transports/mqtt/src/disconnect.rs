//! Updates a twin when its device disconnects.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};
use twin_core::availability::{AvailabilityState, CONNECTION_LOST, Declaration, DeviceAvailability};
use twin_core::command::{MessageSender, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_transports::frames::device::{CallOutcome, CallResult};
use twin_transports::server::SessionBackend;

use crate::commands::TwinCommandSender;
use crate::ended::{DISABLED, DisconnectReason};
use crate::limits::RETRY_FOR;
use crate::site::SiteGateway;

/// A device's registration in its site's gateway. Dropping it unregisters and detaches the device.
pub(crate) struct SiteDeviceGuard<B: SessionBackend> {
    pub(crate) site: Arc<SiteGateway>,
    pub(crate) commands: TwinCommandSender<B>,
}

impl<B: SessionBackend> SiteDeviceGuard<B> {
    /// Declares the device offline, or withdraws its availability state if it disconnected on purpose or was disabled.
    ///
    /// Nothing is declared if the node closed the connection while the login was still valid. That gives the device
    /// time to reconnect; if it does not, the health feature detects its absence.
    pub(crate) fn declare_end(&self, ended: &DisconnectReason) {
        let TwinCommandSender { backend, device, link, sender } = &self.commands;
        let availability = match ended {
            DisconnectReason::Left => DeviceAvailability::left(),
            DisconnectReason::Closed(why) if why == DISABLED => DeviceAvailability::left(),
            DisconnectReason::Closed(_) if !ended.is_login_ended() => return,
            _ => DeviceAvailability::new(Some(AvailabilityState::Offline), "", CONNECTION_LOST),
        };
        let Some(attachment) = link.attachment() else { return };
        let declaration = Box::new(Declaration { attachment, number: 1, age_ms: 0, lasted_ms: 0, availability });
        let command = TwinCommand::Declare { gateway: sender.gateway.clone(), declaration };
        submit_until(backend.clone(), device.clone(), command, Instant::now() + RETRY_FOR);
    }
}

impl<B: SessionBackend> Drop for SiteDeviceGuard<B> {
    fn drop(&mut self) {
        let TwinCommandSender { backend, device, link, sender } = &self.commands;
        self.site.leave(device, link);
        // Close the mailbox to new calls. The queued calls were never sent, so they can be answered with `NotHere`.
        link.end("the connection was closed");
        while let Some(call) = link.next_call() {
            let result = CallResult { twin: device.clone(), call: call.call, outcome: CallOutcome::NotHere };
            backend.call_answered(&sender.gateway, result);
        }
        detach(backend.clone(), device.clone(), sender.clone());
    }
}

/// Detaches the device, which ends its `Stay`. Does not wait for the commit.
fn detach<B: SessionBackend>(backend: Arc<B>, device: TwinId, sender: MessageSender) {
    submit_until(backend, device, TwinCommand::Detach { sender }, Instant::now() + RETRY_FOR);
}

/// Submits a command without waiting for the response, and retries it while the cell is busy, up to the deadline
/// `until`.
fn submit_until<B: SessionBackend>(backend: Arc<B>, device: TwinId, command: TwinCommand, until: Instant) {
    // Capture the current runtime, so that the reply's callback can spawn the retry on it. There is no runtime if the
    // node has stopped.
    let runtime = Handle::try_current();
    let retry = (backend.clone(), device.clone(), command.clone());
    let answered = ReplyHandle::once(move |answer| {
        // Retry only after `Busy`. After a loss of leadership no retry is needed, because the next leader knows which
        // devices are connected to it.
        let busy = answer.err().filter(|refusal| matches!(refusal, Refusal::Busy { .. }));
        let next = busy.and_then(|refusal| refusal.retry_after()).map(|after| Instant::now() + after);
        let (Some(next), Ok(runtime)) = (next.filter(|next| *next <= until), runtime) else { return };
        runtime.spawn(async move {
            sleep_until(next).await;
            let (backend, device, command) = retry;
            submit_until(backend, device, command, until);
        });
    });
    backend.submit(&device, command, 0, answered);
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
    async fn detach_is_retried_while_the_node_is_busy() {
        let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new("mqtt").unwrap() };
        let sender =
            MessageSender { gateway, outbox: OutboxId([7; 16]), stay: Stay { boot: Boot::new(1), counter: 1 } };
        let (asked, mut commands) = unbounded_channel();
        let busy_for = AtomicU8::new(2);
        let backend = ScriptedBackend(move |command| {
            asked.send(command).unwrap();
            let is_busy = busy_for.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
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
