//! Commands to one device's twin, and their answers.

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use twin_core::command::{Answer, Command, Sender};
use twin_core::grain::Reply;
use twin_core::ids::TwinId;
use twin_core::numbers::AttachmentNo;
use twin_core::refusal::Refusal;
use twin_core::view::{Audience, TwinView};
use twin_transports::server::Backend;

use crate::ended::Ended;
use crate::limits::RETRY_FOR;
use crate::link::Link;

/// Gives commands to one device's twin.
pub(crate) struct Asking<B> {
    pub(crate) backend: Arc<B>,
    pub(crate) device: TwinId,
    pub(crate) link: Arc<Link>,
    pub(crate) sender: Sender,
}

impl<B: Backend> Asking<B> {
    /// The twin's answer. While the node is busy the command is given again, which is safe: it is a read, or numbered.
    pub(crate) async fn ask(&self, command: Command, bytes: usize) -> Result<Result<Answer, Refusal>, Ended> {
        self.ask_while(command, bytes, |refusal| refusal.retry_after().is_some()).await
    }

    /// As [`Self::ask`], where only the caller can tell after which refusals it may be given again.
    pub(crate) async fn ask_while(
        &self,
        command: Command,
        bytes: usize,
        again: impl Fn(&Refusal) -> bool,
    ) -> Result<Result<Answer, Refusal>, Ended> {
        let until = Instant::now() + RETRY_FOR;
        loop {
            let refusal = match answer(&*self.backend, &self.device, command.clone(), bytes, &self.link).await? {
                Err(refusal) if again(&refusal) => refusal,
                answer => return Ok(answer),
            };
            let next = Instant::now() + refusal.retry_after().unwrap_or_default();
            if next > until {
                return Err(Ended::NotTaken(refusal));
            }
            tokio::select! {
                why = self.link.ended() => return Err(Ended::Closed(why)),
                () = sleep_until(next) => {}
            }
        }
    }

    /// Makes this connection the way to the device. It has shown the device's key, so whatever served the device before does so no longer.
    pub(crate) async fn attach(&self) -> Result<(), Ended> {
        let mut saw = AttachmentNo::default();
        loop {
            let attach = Command::Attach { sender: self.sender.clone(), saw, may_create: false, is_new: true };
            match self.ask(attach, 0).await? {
                Ok(Answer::Held(held)) if held.last > saw => saw = held.last,
                Ok(answer) => {
                    if let Answer::Attached { attachment, .. } = answer {
                        self.link.attached_as(attachment);
                    }
                    return Ok(());
                }
                Err(refusal) => return Err(Ended::NotTaken(refusal)),
            }
        }
    }

    /// The whole twin.
    pub(crate) async fn view(&self) -> Result<TwinView, Ended> {
        match self.ask(Command::View { audience: Audience::BackOffice }, 0).await? {
            Ok(Answer::View { view, .. }) => Ok(view),
            Ok(other) => Err(Ended::NotTaken(unexpected(&other))),
            Err(refusal) => Err(Ended::NotTaken(refusal)),
        }
    }

    /// For the audit log.
    pub(crate) fn tell_refused(&self, how: &str) {
        self.backend.device_message_refused(&self.sender.gateway, self.device.as_str(), how);
    }
}

/// Submits a command and waits for its answer. The command goes on even if the connection must close meanwhile.
async fn answer(
    backend: &impl Backend,
    device: &TwinId,
    command: Command,
    bytes: usize,
    link: &Link,
) -> Result<Result<Answer, Refusal>, Ended> {
    let (reply, answered) = oneshot::channel();
    // The session may have gone.
    backend.submit(device, command, bytes, Reply::once(move |answer| drop(reply.send(answer))));
    tokio::select! {
        biased;
        answer = answered => Ok(answer.unwrap_or(Err(Refusal::OutcomeUnknown))),
        why = link.ended() => Err(Ended::Closed(why)),
    }
}

pub(crate) fn unexpected(answer: &Answer) -> Refusal {
    Refusal::Invalid { message: format!("unexpected answer {answer:?}") }
}
