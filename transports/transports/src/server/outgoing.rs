//! Output on the control stream: a queue of frames, a separate queue of `desired` deltas, and one task that writes
//! both.

use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep_until};

use super::downlink::SessionDownlink;
use super::ending::SessionShutdown;
use super::stats::TransportStats;
use crate::codec::{Frame, FrameWriter};
use crate::limits::{CALLS_QUEUED_MAX, DELTAS_BUSY, DELTAS_LINGER, REQUESTS_IN_FLIGHT_MAX, WRITE_BYTES};
use crate::link::SendStream;

/// A queued frame with the permit for its slot in the queue. The permit is released when the frame is written.
pub(super) struct OutgoingFrame {
    pub(super) frame: Frame,
    _permit: OwnedSemaphorePermit,
}

/// Capacity of the frame queue. **Invariant:** there is a slot for every request permit and every call permit, so
/// `try_send` never finds the queue full.
const QUEUE_MAX: usize = REQUESTS_IN_FLIGHT_MAX + CALLS_QUEUED_MAX;

/// The sending end of the control stream's frame queue. Cheap to clone, and never blocks.
#[derive(Clone)]
pub(super) struct OutgoingSender(mpsc::Sender<OutgoingFrame>);

pub(super) fn outgoing() -> (OutgoingSender, mpsc::Receiver<OutgoingFrame>) {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    (OutgoingSender(sender), receiver)
}

impl OutgoingSender {
    /// Queues a frame. Returns `false` if the session is over.
    pub(super) fn send(&self, frame: impl Into<Frame>, permit: OwnedSemaphorePermit) -> bool {
        self.0.try_send(OutgoingFrame { frame: frame.into(), _permit: permit }).is_ok()
    }
}

/// Writes frames in batches until the session is over. Returns the writer, so that the refusal can still be sent.
///
/// **Order:** deltas are taken before the frame queue is drained, and written after the drained frames. A delta depends
/// on the result of its twin's attach, which was queued before the delta was created, and so is written first. The same
/// holds for notices of roamed devices, which a gateway ignores until it has the result of its attach.
pub(super) async fn write_outgoing(
    mut writer: FrameWriter<SendStream>,
    mut queue: mpsc::Receiver<OutgoingFrame>,
    downlink: &SessionDownlink,
) -> FrameWriter<SendStream> {
    let ending = &downlink.ending;
    // `deltas_at` is when the queued deltas, if any, are due to be written. `deltas_sent_at` is when deltas were last
    // written.
    let mut deltas_at: Option<Instant> = None;
    let mut deltas_sent_at: Option<Instant> = None;

    loop {
        let now = Instant::now();
        let mut roamed = None;
        let (first, deltas) = tokio::select! {
            biased;
            () = ending.over() => return writer,
            () = downlink.uplink_notices.wait() => {
                downlink.uplink_notices.take().for_each(|frame| put(&mut writer, &frame, &downlink.stats));
                (None, None)
            }
            first = queue.recv() => match first {
                Some(first) => (Some(first), None),
                None => return writer,
            },
            () = sleep_until(deltas_at.unwrap_or(now)), if deltas_at.is_some() => {
                let (deltas, are_more) = downlink.take_deltas();
                deltas_at = are_more.then_some(now);
                deltas_sent_at = Some(now);
                (None, deltas)
            }
            () = downlink.roamed.wait() => {
                roamed = downlink.roamed.take();
                (None, None)
            }
            () = downlink.deltas_wait(), if deltas_at.is_none() => {
                let is_busy = deltas_sent_at.is_some_and(|sent_at| now < sent_at + DELTAS_BUSY);
                deltas_at = Some(if is_busy { now + DELTAS_LINGER } else { now });
                continue;
            }
        };

        // The permits are held until their frames are written, which bounds the queue.
        let mut held = Vec::new();
        // Drain only the frames queued so far, so that a steady flow of requests cannot starve the deltas.
        let queued = queue.len();
        let rest = std::iter::from_fn(|| queue.try_recv().ok()).take(queued);
        for outgoing in first.into_iter().chain(rest) {
            put(&mut writer, &outgoing.frame, &downlink.stats);
            held.push(outgoing);
            if writer.pending_bytes() >= WRITE_BYTES && !flush(&mut writer, ending).await {
                return writer;
            }
        }

        if let Some(roamed) = roamed {
            put(&mut writer, &roamed.into(), &downlink.stats);
        }
        if let Some(deltas) = deltas {
            match writer.put_encoded(|out| deltas.write(out)) {
                Ok(()) => downlink.stats.frames_sent.add(1),
                Err(error) => {
                    // Should not happen, since each delta's size was checked. End the session, or the gateway would
                    // wait for these deltas forever.
                    ending.frame_error(&error);
                    return writer;
                }
            }
        }

        if !flush(&mut writer, ending).await {
            return writer;
        }
    }
}

/// Flushes the writer. Returns `false` if the session is over.
async fn flush(writer: &mut FrameWriter<SendStream>, ending: &SessionShutdown) -> bool {
    tokio::select! {
        biased;
        () = ending.over() => false,
        flushed = writer.flush() => match flushed {
            Ok(()) => true,
            Err(error) => {
                ending.frame_error(&error);
                false
            }
        },
    }
}

fn put(writer: &mut FrameWriter<SendStream>, frame: &Frame, stats: &TransportStats) {
    match writer.put(frame) {
        Ok(()) => stats.frames_sent.add(1),
        Err(error) => {
            stats.frames_unsendable.add(1);
            tracing::error!(kind = frame.kind_name(), %error, "failed to send a frame to the gateway");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use twin_core::ids::TwinId;
    use twin_core::numbers::{CallNo, OwnerOrder};
    use twin_core::value::Value;

    use super::*;
    use crate::codec::FrameReader;
    use crate::frames::device::Call;
    use crate::frames::uplink::{HolderAsked, Uplink};
    use crate::limits::FRAME_BYTES_MAX;
    use crate::link::BoxedStream;
    use crate::server::Downlink as _;

    #[tokio::test]
    async fn uplink_notices_bypass_a_full_queue_of_calls() {
        let (out, queue) = outgoing();
        let downlink = SessionDownlink::new(out, Arc::default());
        let call = Call {
            twin: TwinId::new("t").unwrap(),
            owner: OwnerOrder::default(),
            call: CallNo::new(1),
            method: "blink".into(),
            payload: Value::Null.into(),
            timeout_ms: 1,
        };
        while downlink.call(call.clone()) {}
        for epoch in 1..=2 {
            downlink.uplink(Uplink { epoch, ..Uplink::default() });
            downlink.ask_holder(HolderAsked { epoch });
        }
        let (node, gateway) = tokio::io::duplex(FRAME_BYTES_MAX);
        let node: BoxedStream = Box::new(node);
        let (_recv, send) = tokio::io::split(node);
        let writer = FrameWriter::new(SendStream::Stream(send), FRAME_BYTES_MAX);
        let mut reader = FrameReader::new(gateway, FRAME_BYTES_MAX);
        let heard = async {
            let (state, question) = (reader.next().await.unwrap(), reader.next().await.unwrap());
            assert!(matches!(&state, Some(Frame::Uplink(uplink)) if uplink.epoch == 2), "{state:?}");
            assert!(matches!(question, Some(Frame::HolderAsked(HolderAsked { epoch: 2 }))), "{question:?}");
        };
        tokio::select! {
            _ = write_outgoing(writer, queue, &downlink) => panic!("the session is open"),
            () = heard => {}
        }
    }
}
