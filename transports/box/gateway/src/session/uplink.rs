//! Sends batches and receives their acks. Each class has its own stream, which is opened at its first batch.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use twin_core::refusal::Refusal;
use twin_core::trace::Span;
use twin_transports::codec::{Frame, FrameReader, FrameWriter};
use twin_transports::credit::cost;
use twin_transports::frames::session::StreamClass;
use twin_transports::intern::{BatchEncoder, BatchMessageStamp, PushError};
use twin_transports::link::{Link, RecvStream, SendStream};

use crate::core::sending::{OutgoingBatch, OutgoingMessage};
use crate::outbox::body::{Body, decode_body};
use crate::outbox::dictionary::INLINE;
use crate::outbox::file::{StoredMessageKey, read_bodies};
use crate::outbox::format::Class;
use crate::session::end::SessionEnd;
use crate::session::pending_responses::OutstandingRequests;
use crate::shared::GatewayShared;

/// Sends the batches of one message class, and reads their acks, until the session ends.
pub(crate) async fn uplink(shared: &GatewayShared, link: &Link, class: Class, due: &OutstandingRequests) -> SessionEnd {
    let first = next(shared, class).await;
    let stream_class = match class {
        Class::State => StreamClass::State,
        Class::Event => StreamClass::Telemetry,
        Class::Alarm => StreamClass::Alarms,
    };
    let batcher = BatchEncoder::new(stream_class);
    let (writer, reader) = match link.open(stream_class).await {
        Ok(stream) => stream,
        Err(error) => return error.into(),
    };
    let traced = BatchSpans::default();
    tokio::select! {
        end = write(shared, class, writer, batcher, first, &traced, due) => end,
        end = read(shared, link, class, reader, &traced, due) => end,
    }
}

/// The trace spans of the sampled batches in flight, keyed by batch number. Bounded by the limit on batches in flight.
#[derive(Default)]
struct BatchSpans(Mutex<HashMap<u64, (Span, tracing::Span)>>);

impl BatchSpans {
    /// Keeps a sampled batch's span open, and returns the trace context to send. A context from the application's
    /// [`TraceBatch`](crate::TraceBatch) callback takes precedence over the batch's own.
    fn sent(&self, shared: &GatewayShared, batch: &OutgoingBatch) -> Option<String> {
        let of_application = shared.trace_batch.as_ref().and_then(|trace_batch| {
            let span = tracing::info_span!("send", batch = batch.batch, messages = batch.messages.len());
            Some((trace_batch(&span)?, span))
        });
        let (traceparent, span) =
            of_application.or_else(|| Some((batch.span.context()?.to_string(), tracing::Span::none())))?;
        self.0.lock().insert(batch.batch, (batch.span.clone(), span));
        Some(traceparent)
    }

    /// Ends the span of an acked batch, if it has one.
    fn acked(&self, batch: u64) {
        self.0.lock().remove(&batch);
    }
}

/// Waits until a batch is ready to send.
async fn next(shared: &GatewayShared, class: Class) -> OutgoingBatch {
    let wake: &Notify = match class {
        Class::State => &shared.state_wake,
        Class::Event => &shared.event_wake,
        Class::Alarm => &shared.alarm_wake,
    };
    loop {
        if let Some(batch) = shared.with(|core, now| core.take_batch(class, now)) {
            return batch;
        }
        wake.notified().await;
    }
}

async fn write(
    shared: &GatewayShared,
    class: Class,
    mut writer: FrameWriter<SendStream>,
    mut batcher: BatchEncoder,
    first: OutgoingBatch,
    traced: &BatchSpans,
    due: &OutstandingRequests,
) -> SessionEnd {
    let mut batch = first;
    loop {
        let number = batch.batch;
        let trace = traced.sent(shared, &batch);
        if let Err(error) = fill(shared, class, &mut batcher, batch) {
            return SessionEnd::Failed(error);
        }

        if let Some(taken) = batcher.take(trace.as_deref()) {
            let before = writer.pending_bytes();
            let messages = taken.len();
            if let Err(error) = writer.put_encoded(|out| taken.write(out)) {
                return error.into();
            }
            drop(taken);

            let cost = cost(writer.pending_bytes() - before, messages);
            shared.with(|core, _| core.charged(class, number, cost));
            if let Err(error) = writer.flush().await {
                return error.into();
            }
            due.asked(1);
        } else {
            traced.acked(number);
        }

        batch = next(shared, class).await;
    }
}

/// Encodes the batch's messages. Messages that do not fit are left for the next batch. A message that cannot be sent,
/// such as one that is unreadable or too large for any frame, is treated as refused, and the batch ends before it.
fn fill(shared: &GatewayShared, class: Class, batcher: &mut BatchEncoder, batch: OutgoingBatch) -> Result<(), String> {
    let bodies = bodies(shared, &batch.messages)?;
    for (place, (message, body)) in batch.messages.iter().zip(bodies).enumerate() {
        let Some(body) = body else {
            give_up(shared, class, batch.batch, place, message, "the message is unreadable in the outbox");
            return Ok(());
        };

        match push(shared, class, batcher, message, &body) {
            Ok(()) => {}
            Err(PushError::Full) => {
                shared.with(|core, now| core.take_back(class, batch.batch, place, now));
                return Ok(());
            }
            Err(error) => {
                give_up(shared, class, batch.batch, place, message, &error.to_string());
                return Ok(());
            }
        }
    }

    Ok(())
}

fn give_up(shared: &GatewayShared, class: Class, batch: u64, place: usize, message: &OutgoingMessage, why: &str) {
    tracing::error!(twin = %message.twin, number = %message.first, why, "failed to send a message to the node");
    let refusal = Refusal::Invalid { message: format!("the gateway cannot send the message: {why}") };
    shared.with(|core, now| core.cannot_send(class, batch, place, message.key, refusal, now));
}

fn push(
    shared: &GatewayShared,
    class: Class,
    batcher: &mut BatchEncoder,
    message: &OutgoingMessage,
    body: &[u8],
) -> Result<(), PushError> {
    let stamp = BatchMessageStamp {
        slot: message.slot,
        twin: &message.twin,
        stay: message.stay,
        first: message.first,
        last: message.last,
    };
    batcher.set_provenance(message.provenance);
    if message.paths == 0 {
        return batcher.push(&stamp, body, &[]);
    }

    // Lock the dictionary for this message only, because a thread must not wait for the core's lock while it holds the
    // dictionary's lock.
    let dictionary = shared.dictionary.read();
    if message.paths != INLINE {
        let paths = dictionary.paths();
        // A body that needs more paths than the dictionary has is treated as unreadable.
        return batcher.push(&stamp, body, paths.get(..message.paths as usize).ok_or(PushError::BadRange)?);
    }

    match decode_body(class, body, &dictionary) {
        Ok(Body::State(body)) => batcher.push_translated(&stamp, &body, dictionary.paths()),
        // Events and alarms have no paths.
        Ok(Body::Event(..) | Body::Alarm(_)) | Err(_) => Err(PushError::BadRange),
    }
}

/// Returns the messages' bodies, reading from disk any that are not in memory. An entry is `None` if its body is
/// missing or unreadable on disk.
fn bodies(shared: &GatewayShared, messages: &[OutgoingMessage]) -> Result<Vec<Option<Bytes>>, String> {
    let filed: Vec<StoredMessageKey> = messages.iter().filter(|m| m.body.is_none()).map(|m| m.filed).collect();
    let mut read = Vec::new().into_iter();
    if !filed.is_empty() {
        let db = shared.core.lock().db.clone().ok_or("the gateway is shut down")?;
        read = read_bodies(&db, &filed).map_err(|error| format!("cannot read the outbox: {error}"))?.into_iter();
    }
    Ok(messages
        .iter()
        .map(|message| match &message.body {
            Some(body) => Some(body.clone()),
            None => read.next().flatten(),
        })
        .collect())
}

/// Reads the acks and credit grants of one class's stream, until the session ends.
async fn read(
    shared: &GatewayShared,
    link: &Link,
    class: Class,
    mut reader: FrameReader<RecvStream>,
    traced: &BatchSpans,
    due: &OutstandingRequests,
) -> SessionEnd {
    loop {
        match reader.next().await {
            Ok(Some(Frame::BatchAck(ack))) => {
                traced.acked(ack.batch);
                due.answered();
                let round_trip = link.round_trip();
                shared.with(|core, now: Duration| {
                    core.record_round_trip(round_trip);
                    core.credited(class, ack.credit);
                    core.batch_acked(class, ack.batch, ack.refused, now);
                });
            }
            Ok(Some(Frame::Credit(credit))) => shared.with(|core, _| core.credited(class, credit.total)),
            Ok(Some(Frame::Refused(refused))) => return refused.into(),
            Ok(Some(other)) => {
                tracing::warn!(kind = other.kind_name(), "ignoring unexpected frame from the node");
            }
            Ok(None) => {
                return SessionEnd::Failed("the node stopped acknowledging messages; they will be resent".into());
            }
            Err(error) => return error.into(),
        }
    }
}
