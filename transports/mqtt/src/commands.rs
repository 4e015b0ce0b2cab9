//! Submits commands to one device's twin, and waits for the responses.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use twin_core::command::{CommandAnswer, MessageSender, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::TwinId;
use twin_core::numbers::AttachmentNo;
use twin_core::refusal::Refusal;
use twin_core::view::{TwinView, ViewAudience};
use twin_transports::server::SessionBackend;

use crate::ended::DisconnectReason;
use crate::limits::RETRY_FOR;
use crate::link::DeviceMailbox;

/// Submits commands to one device's twin.
pub(crate) struct TwinCommandSender<B> {
    pub(crate) backend: Arc<B>,
    pub(crate) device: TwinId,
    pub(crate) link: Arc<DeviceMailbox>,
    pub(crate) sender: MessageSender,
}

impl<B: SessionBackend> TwinCommandSender<B> {
    /// Submits a command and returns the twin's response. Retries after temporary refusals for up to `RETRY_FOR`, and
    /// then ends the session. Retrying is safe because each command either only reads, is idempotent, or has a sequence
    /// number.
    pub(crate) async fn ask(
        &self,
        command: TwinCommand,
        bytes: usize,
    ) -> Result<Result<CommandAnswer, Refusal>, DisconnectReason> {
        self.ask_while(command, bytes, |refusal| refusal.retry_after().is_some()).await
    }

    /// Submits a command like [`Self::ask`], but retries only after the refusals for which `again` returns true.
    pub(crate) async fn ask_while(
        &self,
        command: TwinCommand,
        bytes: usize,
        again: impl Fn(&Refusal) -> bool,
    ) -> Result<Result<CommandAnswer, Refusal>, DisconnectReason> {
        let until = Instant::now() + RETRY_FOR;
        loop {
            let refusal = match answer(&*self.backend, &self.device, command.clone(), bytes, &self.link).await? {
                Err(refusal) if again(&refusal) => refusal,
                answer => return Ok(answer),
            };
            let next = Instant::now() + refusal.retry_after().unwrap_or_default();
            if next > until {
                return Err(DisconnectReason::NotTaken(refusal));
            }
            tokio::select! {
                why = self.link.ended() => return Err(DisconnectReason::Closed(why)),
                () = sleep_until(next) => {}
            }
        }
    }

    /// Attaches the device through this connection. The client has authenticated as the device, so it takes over from
    /// any earlier attachment.
    pub(crate) async fn attach(&self) -> Result<(), DisconnectReason> {
        let mut saw = AttachmentNo::default();
        loop {
            let attach = TwinCommand::attach(self.sender.clone(), saw);
            match self.ask(attach, 0).await? {
                Ok(CommandAnswer::Held(held)) if held.last > saw => saw = held.last,
                Ok(answer) => {
                    if let CommandAnswer::Attached { attachment, .. } = answer {
                        self.link.attached_as(attachment);
                    }
                    return Ok(());
                }
                Err(refusal) => return Err(DisconnectReason::NotTaken(refusal)),
            }
        }
    }

    /// Reads the twin, without the prices that are held after a restore.
    pub(crate) async fn view(&self) -> Result<TwinView, DisconnectReason> {
        match self.ask(TwinCommand::View { audience: ViewAudience::Device }, 0).await? {
            Ok(CommandAnswer::View { view, .. }) => Ok(view),
            Ok(other) => Err(DisconnectReason::NotTaken(unexpected(&other))),
            Err(refusal) => Err(DisconnectReason::NotTaken(refusal)),
        }
    }

    /// Reports a refused message to the audit log.
    pub(crate) fn audit_refusal(&self, how: &str) {
        self.backend.device_message_refused(&self.sender.gateway, self.device.as_str(), how);
    }
}

/// Submits a command and waits for its response. The command still runs if the connection is closed meanwhile.
async fn answer(
    backend: &impl SessionBackend,
    device: &TwinId,
    command: TwinCommand,
    bytes: usize,
    link: &DeviceMailbox,
) -> Result<Result<CommandAnswer, Refusal>, DisconnectReason> {
    let (reply, answered) = oneshot::channel();
    // The send fails, harmlessly, if the session has ended and no longer waits for the answer.
    backend.submit(device, command, bytes, ReplyHandle::once(move |answer| drop(reply.send(answer))));
    tokio::select! {
        biased;
        answer = answered => Ok(answer.unwrap_or(Err(Refusal::OutcomeUnknown)).map_err(Refusal::without_foreign_site)),
        why = link.ended() => Err(DisconnectReason::Closed(why)),
    }
}

pub(crate) fn unexpected(answer: &CommandAnswer) -> Refusal {
    Refusal::Invalid { message: format!("unexpected response: {answer:?}") }
}
