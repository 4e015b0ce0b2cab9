//! Builds batched attach and detach requests, and handles their results.

use std::time::Duration;

use twin_core::ids::TwinId;
use twin_core::numbers::{AttachmentNo, Stay};
use twin_core::refusal::Refusal;
use twin_transports::frames::device::{Attach, AttachItem, Detach};
use twin_transports::limits::ATTACH_ITEMS_MAX;

use crate::core::admission::AppendError;
use crate::core::twin::DeviceState;
use crate::core::unregistered::Interest;
use crate::core::{GatewayCore, PendingAttach, TwinIndex};
use crate::limits::ATTACHES_IN_FLIGHT_MAX;
use crate::outbox::format::encode_record;
use crate::outbox::queue::OutboxWrite;
use crate::stay::AttachState;

/// A device's attachment state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TwinLink {
    /// The gateway does not serve the device.
    NotServed,
    /// The device is waiting to be attached. Attaching needs a session, and waits until the messages from this
    /// gateway's earlier periods of serving the device have been sent.
    Pending,
    /// The device is attached in this session, with this attachment number.
    Attached(AttachmentNo),
    /// Another gateway serves the device. This gateway takes over when it hears the device (signalled by a report,
    /// event, alarm or repeated `attach`), or when the other gateway has had no session for a minute. See
    /// [`Status::waiting`](crate::Status::waiting) for details.
    Conflict {
        /// The other gateway's attachment number.
        last: AttachmentNo,
    },
    /// The twin does not exist, and the site's enrolment does not allow creating it. The gateway retries every few
    /// seconds, and the device's messages wait in the outbox, within the [budget of refused
    /// devices](crate::Gateway::refusal).
    NotRegistered,
}

impl DeviceState {
    /// Records that an attach of `stay` is in progress, and builds the device's item for the attach request.
    pub(super) fn attach_item(&mut self, stay: Stay, now: Duration) -> AttachItem {
        AttachItem { twin: self.id.clone(), stay, saw: self.stays.attaching(stay, now), knows: self.desired.version() }
    }
}

impl GatewayCore {
    /// Starts serving a device that the application has attached explicitly.
    pub(crate) fn attach(&mut self, id: &TwinId, now: Duration) -> Result<(), AppendError> {
        let index = self.serve(id, now)?;
        self.twin_mut(index).registration.interest = Interest::Attached;
        self.bring_forward(id, now);
        Ok(())
    }

    /// Starts serving a device, without recording an explicit attach by the application.
    pub(crate) fn serve(&mut self, id: &TwinId, now: Duration) -> Result<TwinIndex, AppendError> {
        if self.closing {
            return Err(AppendError::ShutDown);
        }
        let index = self.known(id)?;
        let boot = self.boot;
        let twin = self.twin_mut(index);
        twin.serving = true;
        twin.detaching = None;
        twin.stays.claimed(now);
        twin.stays.open(boot);
        self.refresh(index, now);
        Ok(index)
    }

    /// Stops serving a device. Its queued messages are still sent, followed by the detach.
    pub(crate) fn detach(&mut self, id: &TwinId, now: Duration) {
        let Some(index) = self.by_id.get(id).copied() else { return };
        let next_key = self.next_key;
        let twin = self.twin_mut(index);
        twin.registration.interest = Interest::Released { next_key };
        twin.serving = false;
        twin.wait = None;
        twin.detaching = twin.stays.retire().or(twin.detaching);
        self.enforce_budget(index, now);
        self.refresh(index, now);
    }

    /// Returns a device's attachment state.
    pub(crate) fn link(&self, id: &TwinId) -> TwinLink {
        let Some(twin) = self.twin(id) else { return TwinLink::NotServed };
        match twin.stays.link() {
            _ if twin.wanted_stay().is_none() => TwinLink::NotServed,
            AttachState::Attached(stay) if twin.wanted_stay() == Some(stay) => TwinLink::Attached(twin.stays.saw()),
            AttachState::Conflict { .. } => TwinLink::Conflict { last: twin.stays.latest() },
            AttachState::Waiting { unregistered: true, .. } => TwinLink::NotRegistered,
            _ => TwinLink::Pending,
        }
    }

    /// Takes the next attach frame to send, if any.
    pub(crate) fn take_attach(&mut self, now: Duration) -> Option<Attach> {
        self.session?;
        if self.attaches.len() >= ATTACHES_IN_FLIGHT_MAX {
            return None;
        }

        let mut asked = Vec::new();
        let mut urgent = false;
        while asked.len() < ATTACH_ITEMS_MAX
            && let Some(index) = self.attach_queue.front().copied()
        {
            let twin = &self.twins[index as usize];
            let is_urgent = twin.is_urgent();
            let wanted = twin.wanted_stay().filter(|stay| twin.stays.wants_attach(*stay, now));
            // Attaches that an alarm is waiting for are at the front of the queue, and get a separate frame.
            if wanted.is_some() && !asked.is_empty() && is_urgent != urgent {
                break;
            }

            self.attach_queue.pop_front();
            let twin = self.twin_mut(index);
            twin.attach_queued = false;
            let Some(stay) = wanted else { continue };
            urgent = is_urgent;
            asked.push((index, twin.attach_item(stay, now)));
        }

        (!asked.is_empty()).then(|| Attach { urgent, ..self.attach_request(asked, now) })
    }

    pub(super) fn attach_request(&mut self, asked: Vec<(TwinIndex, AttachItem)>, now: Duration) -> Attach {
        let (stays, items) = asked.into_iter().map(|(index, item)| ((index, item.stay), item)).unzip();
        let request = self.next_request();
        self.attaches.insert(request, PendingAttach { since: now, stays });
        Attach { request, items, urgent: false, background: false }
    }

    pub(crate) fn next_request(&mut self) -> u64 {
        self.next_request += 1;
        self.next_request
    }

    /// Handles the response to an attach request.
    pub(crate) fn attach_results(&mut self, request: u64, results: Vec<Result<AttachmentNo, Refusal>>, now: Duration) {
        let Some(asked) = self.attaches.remove(&request) else { return };

        let mut results = results.into_iter();
        for (index, stay) in asked.stays {
            let twin = self.twin_mut(index);
            // Treat a missing result as a temporary refusal.
            let result = results.next().unwrap_or_else(|| {
                Err(Refusal::Unavailable {
                    message: "the node did not respond to the request to attach the device to this gateway".into(),
                    retry_after_ms: 1000,
                })
            });

            let before = twin.row();
            match result {
                Ok(number) => {
                    twin.stays.attach_accepted(stay, number);
                    twin.wait = None;
                    self.confirm_registered(index);
                    self.confirm_received(index);
                    self.remember(index, &before);
                }
                Err(refusal) => {
                    twin.waits_for(&refusal, now);
                    let outcome = twin.stays.attach_refused(stay, &refusal, now);
                    self.settle_stay(index, outcome, now);
                    self.remember(index, &before);
                    self.device_refused(index, &refusal, now);
                }
            }
            self.refresh(index, now);
        }

        self.wakes.control = true;
    }

    /// Queues the device's row for writing, if it has changed.
    ///
    /// After a crash, the outbox file must contain either a message of the attached `Stay` or the attachment number. So
    /// this row is committed before any message acked under this attachment is deleted from the file. Until the row is
    /// durable, the device's messages are written even if they were already acked.
    fn remember(&mut self, index: TwinIndex, before: &crate::outbox::format::TwinRow) {
        let twin = &mut self.twins[index as usize];
        let row = twin.row();
        if row != *before {
            twin.attachment_write =
                self.writes.push(OutboxWrite::Twin { id: twin.id.clone(), row: encode_record(&row) });
            self.wakes.writer = true;
        }
    }

    /// Takes the next detach frame to send. Its response needs no handling, since the `Stay` has ended whatever the
    /// node responds.
    pub(crate) fn take_detach(&mut self) -> Option<Detach> {
        self.session?;
        if self.detach_queue.is_empty() {
            return None;
        }
        let upto = self.detach_queue.len().min(ATTACH_ITEMS_MAX);
        let items: Vec<(TwinId, Stay)> = self.detach_queue.drain(..upto).collect();
        Some(Detach { request: self.next_request(), items })
    }

    /// Returns the numbers of attached, conflicting and unregistered devices.
    pub(crate) fn count_attached(&self) -> (u64, u64, u64) {
        let mut attached = 0;
        let mut conflicts = 0;
        let mut unregistered = 0;
        for twin in &self.twins {
            match twin.stays.link() {
                AttachState::Attached(_) => attached += 1,
                AttachState::Conflict { .. } => conflicts += 1,
                AttachState::Waiting { unregistered: true, .. } => unregistered += 1,
                // A device that only sends events is never attached, so only a refusal shows that it is unregistered.
                _ if matches!(twin.registration.refusal(), Some(Refusal::NotFound { .. })) => unregistered += 1,
                _ => {}
            }
        }
        (attached, conflicts, unregistered)
    }
}
