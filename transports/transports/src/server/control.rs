//! Handles the frames that a gateway sends on the control stream of an open session: attaches, detaches,
//! `DesiredReceived`, call results, feature requests, and frames about uplinks and surveys.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use twin_core::command::{CommandAnswer, LatestAttachment, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::numbers::{AttachmentNo, Stay, Version};
use twin_core::refusal::Refusal;
use twin_core::twin::{ConfirmedAttach, RepeatedAttach};

use super::backend::SessionBackend;
use super::collector::{AnswerCollector, AnswerSink};
use super::downlink::SessionDownlink;
use super::session::ServerSession;
use super::truncate::clipped;
use super::weight;
use crate::codec::{Frame, FrameReader};
use crate::frames::device::{Attach, AttachResults, Detach, DetachResults};
use crate::frames::feature::{FeatureRequest, FeatureResponse};
use crate::limits::{REQUESTS_IN_FLIGHT_MAX, SESSION_TWINS_MAX};
use crate::link::RecvStream;
use crate::refuse::{RefusalCode, SessionRefusal};

/// Reads the control stream until the stream or the session ends. As on the other streams, a permit is acquired before
/// each frame is read, which bounds the number of unanswered requests.
pub(super) async fn read_control<B: SessionBackend>(
    session: Arc<ServerSession<B>>,
    mut reader: FrameReader<RecvStream>,
) {
    let permits = Arc::new(Semaphore::new(REQUESTS_IN_FLIGHT_MAX));
    let downlink = &session.downlink;

    let read = async {
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let frame = match reader.next().await {
                Ok(Some(frame)) => frame,
                // A gateway ends its session cleanly by finishing its control stream.
                Ok(None) => return downlink.ending.gone(),
                Err(error) => return downlink.ending.frame_error(&error),
            };
            downlink.stats.frames_received.add(1);
            downlink.stats.bytes_received.add(reader.last_frame_bytes() as u64);
            if let Err(refusal) = session.control_frame(frame, permit).await {
                return downlink.ending.refuse(refusal);
            }
        }
    };

    tokio::select! {
        biased;
        () = downlink.ending.over() => {}
        () = read => {}
    }
    downlink.stats.frames_skipped.add(reader.skipped());
    downlink.ending.keep_stream_if_over().await;
}

impl<B: SessionBackend> ServerSession<B> {
    async fn control_frame(&self, frame: Frame, permit: OwnedSemaphorePermit) -> Result<(), SessionRefusal> {
        match frame {
            Frame::Attach(attach) => self.attach(attach, permit).await,
            Frame::AttachQuota(quota) => self.downlink.background.request(quota, permit),
            Frame::Detach(detach) => self.detach(detach, permit),
            Frame::DesiredReceived(received) => {
                let twins = self.downlink.twins.lock();
                self.downlink
                    .undelivered
                    .note(received.items.into_iter().filter(|(twin, version)| twins.lacks_delivery(twin, *version)));
            }
            Frame::CallResult(result) => self.backend.call_answered(&self.gateway, result),
            Frame::FeatureRequest(FeatureRequest { request, feature, body, trace }) => {
                let _current = self.start_span("gateway request", trace.as_deref()).enter();
                let out = self.downlink.out.clone();
                let reply = move |result: Result<Bytes, Refusal>| {
                    out.send(FeatureResponse { request, result: result.map_err(clipped) }, permit);
                };
                self.backend.ask_feature(&self.gateway, &feature, body, Box::new(reply));
            }
            Frame::LanStatus(status) => self.backend.lan_status(&self.gateway, status),
            Frame::Claim(claim) => self.backend.uplink_claimed(&self.gateway, claim),
            Frame::Release(release) => self.backend.uplink_released(&self.gateway, release),
            Frame::HolderAnswer(answer) => self.backend.holder_answered(&self.gateway, answer),
            Frame::SurveyAnswer(answer) => self.backend.survey_answered(&self.gateway, answer),
            other => {
                let message = format!(
                    "protocol error: unexpected {} frame on the control stream of an open session",
                    other.kind_name()
                );
                return Err(SessionRefusal::new(RefusalCode::BadFrame, message));
            }
        }

        Ok(())
    }

    /// Submits the items of an attach request. The next frame is read only once all are submitted, so a later detach
    /// cannot overtake them.
    async fn attach(&self, attach: Attach, permit: OwnedSemaphorePermit) {
        let outcomes = attach.items.iter().map(|item| (item.twin.clone(), item.stay, item.knows, None)).collect();
        let open = Mutex::new((outcomes, Some(permit)));
        let quota = Mutex::new(attach.background.then(|| self.downlink.background.take_quota()).flatten());
        let collector = AnswerCollector::new(AttachAnswerSink {
            request: attach.request,
            open,
            quota,
            downlink: self.downlink.clone(),
        });

        let mut begun = Vec::with_capacity(attach.items.len());
        for (index, item) in attach.items.into_iter().enumerate() {
            if self.downlink.twins.lock().begin_attach(&item.twin).is_err() {
                let what = format!("the gateway has reached the limit of {SESSION_TWINS_MAX} attached devices");
                collector.settle_now(index, Err(Refusal::Busy { what, retry_after_ms: 60_000 }));
                continue;
            }
            begun.push((index, item));
        }

        let mut confirmed = Vec::new();
        if attach.background {
            let repeated = begun.iter().map(|(_, item)| RepeatedAttach {
                twin: item.twin.clone(),
                sender: self.sender(item.stay),
                knows: item.knows,
            });
            confirmed = Box::pin(self.backend.confirm_attached(repeated.collect())).await;
        }

        let mut confirmed = confirmed.into_iter();
        for (index, item) in begun {
            if let Some(ConfirmedAttach { attachment, delivered, .. }) = confirmed.next().flatten() {
                self.downlink.twins.lock().set_recorded(&item.twin, delivered);
                let answer = CommandAnswer::Attached {
                    attachment,
                    desired_version: item.knows,
                    lost_to: None,
                    reading_age_ms: None,
                };
                collector.settle_now(index, Ok(answer));
                continue;
            }

            let command = TwinCommand::Attach {
                sender: self.sender(item.stay),
                saw: item.saw,
                may_create: self.grant.enrolment_open,
                is_new: item.stay.boot == self.boot,
                knows: item.knows,
            };
            let bytes = weight::command_bytes();
            let reply = collector.reply(index);
            if attach.urgent {
                self.backend.submit_urgent(&item.twin, command, bytes, reply);
            } else {
                self.backend.submit(&item.twin, command, bytes, reply);
            }
        }

        collector.seal();
    }

    fn detach(&self, detach: Detach, permit: OwnedSemaphorePermit) {
        let results = vec![None; detach.items.len()];
        let open = Mutex::new((results, Some(permit)));
        let gather =
            DetachAnswerSink { request: detach.request, items: detach.items, open, downlink: self.downlink.clone() };
        let items = gather.items.clone();
        let collector = AnswerCollector::new(gather);
        for (index, (twin, stay)) in items.into_iter().enumerate() {
            let command = TwinCommand::Detach { sender: self.sender(stay) };
            self.backend.submit(&twin, command, weight::command_bytes(), collector.reply(index));
        }
        collector.seal();
    }
}

fn unexpected(answer: &CommandAnswer) -> Refusal {
    Refusal::Invalid { message: format!("unexpected response: {answer:?}") }
}

/// The outcomes in item order, and the request's permit. Both are held until the last outcome arrives.
type PendingOutcomes<T> = Mutex<(Vec<T>, Option<OwnedSemaphorePermit>)>;

/// The result of one attach (attachment number, version of `desired`, age of the latest reading), and the latest
/// attachment if another gateway serves the device.
type AttachOutcome = (Result<(AttachmentNo, Version, Option<u64>), Refusal>, Option<Box<LatestAttachment>>);

struct AttachAnswerSink {
    request: u64,
    /// For each item: the twin, the stay, the version that the gateway has, and the outcome.
    open: PendingOutcomes<(TwinId, Stay, Version, Option<AttachOutcome>)>,
    quota: Mutex<Option<OwnedSemaphorePermit>>,
    downlink: Arc<SessionDownlink>,
}

impl AnswerSink for AttachAnswerSink {
    fn settle(&self, index: usize, result: Result<CommandAnswer, Refusal>) {
        let outcome = match result {
            Ok(CommandAnswer::Attached { attachment, desired_version, lost_to, reading_age_ms }) => {
                (Ok((attachment, desired_version, reading_age_ms)), lost_to)
            }
            Ok(CommandAnswer::Held(held)) => (Err(Refusal::Conflict { last: held.last }), Some(held)),
            Ok(other) => (Err(unexpected(&other)), None),
            Err(refusal) => (Err(clipped(refusal)), None),
        };
        if let Some(item) = self.open.lock().0.get_mut(index) {
            item.3 = Some(outcome);
        }
    }

    fn finish(&self) {
        drop(self.quota.lock().take());
        let (items, permit) = std::mem::take(&mut *self.open.lock());
        let Some(permit) = permit else { return };

        let settled: Vec<(TwinId, Stay, Version, AttachOutcome)> = items
            .into_iter()
            .map(|(twin, stay, knows, outcome)| {
                let never = || {
                    (
                        Err(Refusal::Invalid {
                            message: "internal error: the node returned no result for the request to attach the device"
                                .into(),
                        }),
                        None,
                    )
                };
                (twin, stay, knows, outcome.unwrap_or_else(never))
            })
            .collect();

        let results = settled.iter().map(|item| item.3.0.as_ref().map(|ok| ok.0).map_err(Clone::clone)).collect();
        let reading_ages =
            (0..).zip(&settled).filter_map(|(index, item)| Some((index, item.3.0.as_ref().ok()?.2?))).collect();
        // Send the results before queueing any fetch, so that the gateway learns of an attach before it gets the
        // device's deltas.
        self.downlink.out.send(AttachResults { request: self.request, results, reading_ages }, permit);

        let mut twins = self.downlink.twins.lock();
        let mut due = false;
        for (twin, stay, knows, outcome) in &settled {
            due |= match outcome {
                (Ok((_, current, _)), None) => twins.attached(twin, *stay, *knows, *current),
                _ => twins.attach_refused(twin),
            };
        }
        drop(twins);

        for (twin, _, _, (_, held)) in settled {
            if let Some(held) = held {
                self.downlink.roamed.note(&twin, *held);
            }
        }
        if due {
            self.downlink.wake();
        }
    }
}

struct DetachAnswerSink {
    request: u64,
    items: Vec<(TwinId, Stay)>,
    open: PendingOutcomes<Option<Result<(), Refusal>>>,
    downlink: Arc<SessionDownlink>,
}

impl AnswerSink for DetachAnswerSink {
    fn settle(&self, index: usize, result: Result<CommandAnswer, Refusal>) {
        let outcome = match result {
            Ok(CommandAnswer::Done | CommandAnswer::Duplicate) => Ok(()),
            Ok(other) => Err(unexpected(&other)),
            Err(refusal) => Err(clipped(refusal)),
        };
        if let (Ok(()), Some((twin, stay))) = (&outcome, self.items.get(index)) {
            self.downlink.twins.lock().detach(twin, *stay);
        }
        if let Some(item) = self.open.lock().0.get_mut(index) {
            *item = Some(outcome);
        }
    }

    fn finish(&self) {
        let (results, permit) = std::mem::take(&mut *self.open.lock());
        let Some(permit) = permit else { return };
        let never = || {
            Err(Refusal::Invalid {
                message: "internal error: the node returned no result for the request to detach the device".into(),
            })
        };
        let results = results.into_iter().map(|result| result.unwrap_or_else(never)).collect();
        self.downlink.out.send(DetachResults { request: self.request, results }, permit);
    }
}
