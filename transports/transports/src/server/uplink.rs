//! The state, alarm and telemetry streams, on which a gateway sends batches and the node returns acks.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use twin_core::command::{CommandAnswer, StateBody, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::numbers::Version;
use twin_core::refusal::Refusal;
use twin_core::trace::Span;

use super::backend::{SessionBackend, SubmittedMessage};
use super::collector::{AnswerCollector, AnswerSink};
use super::crediting::StreamCredit;
use super::ending::SessionShutdown;
use super::session::ServerSession;
use super::stats::TransportStats;
use super::truncate::clipped;
use super::weight;
use crate::codec::{Frame, FrameReader, FrameWriter, UplinkFrame, decode_uplink};
use crate::credit::{CreditExceeded, cost};
use crate::frames::batch::{BatchAck, EventBatch};
use crate::frames::incoming::IncomingBatch;
use crate::frames::session::{Credit, StreamClass};
use crate::intern::{InternError, InternReceiver, ReceivedBody, ReceivedState};
use crate::limits::{BATCHES_IN_FLIGHT_MAX, FRAME_BYTES_MAX};
use crate::link::{RecvStream, SendStream};
use crate::refuse::{RefusalCode, SessionRefusal};

/// A frame that the node sends back on a stream.
enum UplinkReply {
    /// An ack with its batch's permit, which is released when the ack is written.
    Ack(BatchAck, OwnedSemaphorePermit),
    /// Credit for a starved stream, granted after its last ack.
    Credit(Credit),
}

/// Serves one stream of batches until it or the session ends.
///
/// **Backpressure:** each frame needs a permit before it is read, so a stream has at most [`BATCHES_IN_FLIGHT_MAX`]
/// batches between the first byte read and the ack written. Further bytes stay in the stream's receive window, which
/// blocks the gateway.
pub(super) async fn uplink<B: SessionBackend>(
    session: Arc<ServerSession<B>>,
    class: StreamClass,
    reader: &mut FrameReader<RecvStream>,
    send: &mut SendStream,
) {
    let permits = Arc::new(Semaphore::new(BATCHES_IN_FLIGHT_MAX));
    // One extra slot, for a `Credit` frame.
    let (acks, acks_out) = mpsc::channel(BATCHES_IN_FLIGHT_MAX + 1);
    let credit =
        session.first_credit.map(|first| StreamCredit::new(class, first, &session.backend, &session.downlink.stats));
    let later = acks.downgrade();
    let mut stream =
        UplinkStream { class, tables: InternReceiver::new(), last_batch: None, acks, credit: credit.clone() };
    let ending = &session.downlink.ending;

    let read = async {
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let skipped = reader.skipped();
            let frame = match reader.next_as(decode_uplink).await {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => return ending.frame_error(&error),
            };

            session.downlink.stats.frames_received.add(1);
            session.downlink.stats.frames_skipped.add(reader.skipped() - skipped);
            session.downlink.stats.bytes_received.add(reader.last_frame_bytes() as u64);
            if let Err(refusal) = stream.submit(&session, frame, reader.last_frame_bytes(), permit) {
                return ending.refuse(refusal);
            }
        }

        // The gateway finished the stream; batches in flight are still acknowledged.
        drop(stream);
    };
    let both = async { tokio::join!(read, write_acks(send, acks_out, ending, &session.downlink.stats)) };

    let watch = async {
        if let Some(credit) = credit {
            credit.watch(later, |total| UplinkReply::Credit(Credit { total })).await;
        }
        std::future::pending::<()>().await;
    };

    tokio::select! {
        biased;
        () = ending.over() => {}
        _ = both => {}
        () = watch => {}
    }
}

struct UplinkStream {
    class: StreamClass,
    tables: InternReceiver,
    last_batch: Option<u64>,
    acks: mpsc::Sender<UplinkReply>,
    /// `None` if the gateway does not use credit.
    credit: Option<Arc<StreamCredit>>,
}

impl UplinkStream {
    /// Submits a batch's messages in order. The interned ids and paths of the whole batch are resolved first, so that
    /// no message is submitted from a batch that violates the protocol.
    fn submit<B: SessionBackend>(
        &mut self,
        session: &Arc<ServerSession<B>>,
        frame: UplinkFrame,
        frame_bytes: usize,
        permit: OwnedSemaphorePermit,
    ) -> Result<(), SessionRefusal> {
        let messages = match &frame {
            UplinkFrame::State(batch) => batch.messages.len(),
            UplinkFrame::Other(Frame::EventBatch(batch)) => batch.messages.len(),
            UplinkFrame::Other(_) => 0,
        };
        let cost = cost(frame_bytes, messages);
        if let Some(credit) = &self.credit {
            let overdrawn = |error: CreditExceeded| SessionRefusal::new(RefusalCode::CreditExceeded, error.to_string());
            credit.receive(cost).map_err(overdrawn)?;
        }

        let permit = BatchPermit { permit, cost };
        match (self.class, frame) {
            (StreamClass::State | StreamClass::Alarms, UplinkFrame::State(batch)) => {
                self.submit_state(session, batch, permit)
            }
            (StreamClass::Telemetry, UplinkFrame::Other(Frame::EventBatch(batch))) => {
                self.submit_events(session, batch, permit)
            }
            (class, UplinkFrame::State(_)) => {
                Err(bad_frame(format!("unexpected StateBatch frame on a {class:?} stream")))
            }
            (class, UplinkFrame::Other(frame)) => {
                Err(bad_frame(format!("unexpected {} frame on a {class:?} stream", frame.kind_name())))
            }
        }
    }

    fn submit_state<B: SessionBackend>(
        &mut self,
        session: &Arc<ServerSession<B>>,
        batch: IncomingBatch,
        permit: BatchPermit,
    ) -> Result<(), SessionRefusal> {
        self.check_number(batch.batch)?;
        let number = batch.batch;
        let span = session.start_span("batch", batch.trace.as_deref());
        let messages = self.tables.receive(batch).map_err(bad_index)?;

        if let Some(message) = messages.iter().find(|message| !is_allowed_on(self.class, &message.body)) {
            let class = self.class;
            let twin = &message.twin;
            let first = message.first;
            return Err(bad_frame(format!(
                "message {first} of {twin} is of a type that is not allowed on a {class:?} stream"
            )));
        }

        let applied = messages.iter().enumerate().filter_map(|(index, message)| match &message.body {
            ReceivedBody::Other(StateBody::DesiredApplied(version)) => {
                Some((index as u32, message.twin.clone(), *version))
            }
            _ => None,
        });
        let applied = applied.collect();
        let collector = self.collector(session, number, messages.len(), applied, permit, span.clone());
        let _current = span.enter();
        let alarms = self.class == StreamClass::Alarms;
        if alarms {
            session.downlink.stats.alarms.add(messages.len() as u64);
        }

        let submissions = messages.into_iter().enumerate().map(|(index, message)| {
            let ReceivedState { twin, stay, first, last, body } = message;
            let bytes = weight::message_bytes(&body);
            let sender = session.sender(stay);
            let command = match body {
                ReceivedBody::Alarm(alarm, provenance) => {
                    TwinCommand::Alarm { sender, first, last, alarm: Some(alarm), provenance }
                }
                ReceivedBody::Other(_) if alarms => {
                    TwinCommand::Alarm { sender, first, last, alarm: None, provenance: <_>::default() }
                }
                ReceivedBody::Report(report) => TwinCommand::Report { sender, first, last, report },
                ReceivedBody::Other(body) => TwinCommand::State { sender, first, last, body },
            };
            SubmittedMessage { twin, command, bytes, reply: collector.reply(index) }
        });

        session.backend.submit_all(submissions.collect());
        collector.seal();
        Ok(())
    }

    fn submit_events<B: SessionBackend>(
        &mut self,
        session: &Arc<ServerSession<B>>,
        batch: EventBatch,
        permit: BatchPermit,
    ) -> Result<(), SessionRefusal> {
        self.check_number(batch.batch)?;
        self.tables.add(batch.reset, batch.twins, Vec::new()).map_err(bad_index)?;
        for message in &batch.messages {
            self.tables.twin(message.twin).map_err(bad_index)?;
        }

        let span = session.start_span("batch", batch.trace.as_deref());
        let collector = self.collector(session, batch.batch, batch.messages.len(), Vec::new(), permit, span.clone());
        let _current = span.enter();

        let mut submissions = Vec::with_capacity(batch.messages.len());
        for (index, message) in batch.messages.into_iter().enumerate() {
            submissions.push(SubmittedMessage {
                twin: self.tables.twin(message.twin).map_err(bad_index)?.clone(),
                bytes: weight::event_bytes(&message.name, &message.payload),
                command: TwinCommand::Event {
                    provenance: message.provenance(),
                    sender: session.sender(twin_core::numbers::Stay::default()),
                    boot: message.boot,
                    seq: message.seq,
                    name: message.name,
                    payload: message.payload.into(),
                },
                reply: collector.reply(index),
            });
        }

        session.backend.submit_all(submissions);
        collector.seal();
        Ok(())
    }

    fn check_number(&mut self, batch: u64) -> Result<(), SessionRefusal> {
        if let Some(last) = self.last_batch.filter(|last| last.checked_add(1) != Some(batch)) {
            return Err(bad_frame(format!(
                "batch {batch} follows batch {last}: batch numbers on a stream must increase by one"
            )));
        }
        self.last_batch = Some(batch);
        Ok(())
    }

    fn collector<B: SessionBackend>(
        &self,
        session: &Arc<ServerSession<B>>,
        batch: u64,
        messages: usize,
        applied: Vec<AppliedVersion>,
        permit: BatchPermit,
        span: Span,
    ) -> Arc<AnswerCollector<BatchAnswerSink<B>>> {
        session.downlink.stats.batches.add(1);
        session.downlink.stats.messages.add(messages as u64);
        span.set_number("messaging.batch.message_count", messages);
        let open = Mutex::new((Vec::new(), Some(permit)));
        AnswerCollector::new(BatchAnswerSink {
            batch,
            open,
            applied,
            acks: self.acks.clone(),
            credit: self.credit.clone(),
            session: session.clone(),
            span,
        })
    }
}

/// Whether a stream of this class may carry the message body. The class matters because each class has its own sequence
/// numbers.
fn is_allowed_on(class: StreamClass, body: &ReceivedBody) -> bool {
    match body {
        ReceivedBody::Alarm(..) => class == StreamClass::Alarms,
        ReceivedBody::Other(StateBody::Lost) => true,
        ReceivedBody::Report(_) | ReceivedBody::Other(_) => class == StreamClass::State,
    }
}

fn bad_frame(message: String) -> SessionRefusal {
    SessionRefusal::new(RefusalCode::BadFrame, message)
}

fn bad_index(error: InternError) -> SessionRefusal {
    bad_frame(error.to_string())
}

/// A `DesiredApplied` message: its index in the batch, its twin, and the version that the device applied.
type AppliedVersion = (u32, TwinId, Version);

/// The refusals collected so far, and the batch's permit, which is held until the last answer arrives.
type OpenBatch = (Vec<(u32, Refusal)>, Option<BatchPermit>);

/// The permit and credit that a batch holds until it is answered.
struct BatchPermit {
    permit: OwnedSemaphorePermit,
    /// The batch's cost in the stream's credit.
    cost: u64,
}

/// Collects a batch's refusals and sends its ack. Accepted messages need no entry.
struct BatchAnswerSink<B: SessionBackend> {
    batch: u64,
    open: Mutex<OpenBatch>,
    /// The batch's `DesiredApplied` messages, in the order of their indexes.
    applied: Vec<AppliedVersion>,
    acks: mpsc::Sender<UplinkReply>,
    credit: Option<Arc<StreamCredit>>,
    session: Arc<ServerSession<B>>,
    /// The batch's span, which ends with the last answer.
    span: Span,
}

impl<B: SessionBackend> AnswerSink for BatchAnswerSink<B> {
    fn settle(&self, index: usize, result: Result<CommandAnswer, Refusal>) {
        let refusal = match result {
            Ok(CommandAnswer::Done) => return,
            Ok(CommandAnswer::Duplicate) => return self.session.downlink.stats.messages_duplicate.add(1),
            Ok(other) => Refusal::Invalid {
                message: format!("internal error: unexpected result for a gateway message: {other:?}"),
            },
            Err(refusal) => refusal,
        };
        self.open.lock().0.push((index as u32, clipped(refusal)));
    }

    fn finish(&self) {
        let (mut refused, permit) = std::mem::take(&mut *self.open.lock());
        refused.sort_by_key(|(index, _)| *index);
        if let Some((_, refusal)) = refused.first() {
            self.span.fail(refusal.code());
        }
        let ServerSession { backend, gateway, downlink, .. } = &*self.session;
        downlink.stats.messages_refused.add(refused.len() as u64);
        let mut not_its_own = refused.iter().filter(|(_, refusal)| is_for_foreign_device(refusal));
        if let Some((_, first)) = not_its_own.next() {
            backend.messages_refused(gateway, 1 + not_its_own.count() as u64, &first.to_string());
        }
        if !self.applied.is_empty() {
            let taken =
                |(index, ..): &&AppliedVersion| refused.binary_search_by_key(index, |(refused, _)| *refused).is_err();
            let known = self.applied.iter().filter(taken).map(|(_, twin, version)| (twin.clone(), *version));
            downlink.undelivered.forget(known);
        }
        let Some(BatchPermit { permit, cost }) = permit else { return };
        let credit = self.credit.as_ref().map_or(0, |credit| credit.answer(cost));
        // The channel is never full, since it has a slot per permit. If it is closed, the session is over and the
        // gateway will retry.
        let _over = self.acks.try_send(UplinkReply::Ack(BatchAck { batch: self.batch, refused, credit }, permit));
    }
}

/// Whether the refusal means that the gateway sent a message for a device that it has not attached or that belongs to
/// another site. A well-behaved gateway gets such a refusal only after a restore, or if the device has had more
/// gateways than its twin remembers.
fn is_for_foreign_device(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::NotAttached | Refusal::OtherSite { .. })
}

async fn write_acks(
    send: &mut SendStream,
    mut acks: mpsc::Receiver<UplinkReply>,
    ending: &SessionShutdown,
    stats: &TransportStats,
) {
    let mut writer = FrameWriter::new(send, FRAME_BYTES_MAX);
    while let Some(first) = acks.recv().await {
        let mut written = vec![first];
        while written.len() < BATCHES_IN_FLIGHT_MAX {
            match acks.try_recv() {
                Ok(next) => written.push(next),
                Err(_) => break,
            }
        }

        let mut permits = Vec::with_capacity(written.len());
        for answer in written {
            let frame = match answer {
                UplinkReply::Ack(ack, permit) => {
                    permits.push(permit);
                    stats.acks.add(1);
                    ack.into()
                }
                UplinkReply::Credit(credit) => credit.into(),
            };
            if let Err(error) = writer.put(&frame) {
                // Should not happen, since refusals are truncated. End the session, because a missing ack would block
                // the stream forever.
                tracing::error!(%error, "failed to send an acknowledgement to the gateway");
                return ending.refuse(SessionRefusal::new(RefusalCode::Internal, error.to_string()));
            }
            stats.frames_sent.add(1);
        }

        if let Err(error) = writer.flush().await {
            return ending.frame_error(&error);
        }
        drop(permits);
    }

    // All batches are acknowledged and the gateway has finished its side of the stream, so finish this side too.
    let _already_gone = writer.into_inner().finish().await;
}
