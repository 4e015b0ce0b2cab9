//! The readings stream, on which a gateway requests twins and the node returns their views.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::refusal::Refusal;
use twin_core::view::ViewAudience;

use super::backend::{SessionBackend, SubmittedMessage};
use super::collector::{AnswerCollector, AnswerSink};
use super::ending::SessionShutdown;
use super::session::ServerSession;
use super::stats::TransportStats;
use super::truncate::clipped;
use super::weight;
use crate::codec::{Frame, FrameReader, FrameWriter};
use crate::frames::readings::{Get, result_bytes, write_views};
use crate::limits::{
    FRAME_BYTES_MAX, READ_BYTES_MAX, READ_RETRY_AFTER_MS, READS_IN_FLIGHT_MAX, VIEWS_FRAME_BYTES,
    VIEWS_WAITING_BYTES_MAX,
};
use crate::link::{RecvStream, SendStream};
use crate::refuse::{RefusalCode, SessionRefusal};

/// Serves one readings stream until it or the session ends.
///
/// **Backpressure:** each frame needs a permit before it is read, and the permit is released when the response is
/// written. So a stream has at most [`READS_IN_FLIGHT_MAX`] pending responses of up to [`READ_BYTES_MAX`] each. All
/// streams of the node together queue at most [`VIEWS_WAITING_BYTES_MAX`].
pub(super) async fn readings<B: SessionBackend>(
    session: Arc<ServerSession<B>>,
    reader: &mut FrameReader<RecvStream>,
    send: &mut SendStream,
) {
    let permits = Arc::new(Semaphore::new(READS_IN_FLIGHT_MAX));
    let (answers, answers_out) = mpsc::channel(READS_IN_FLIGHT_MAX);
    let ending = &session.downlink.ending;

    let read = async {
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let skipped = reader.skipped();
            let frame = match reader.next_reading().await {
                Ok(Some(frame)) => frame,
                Ok(None) => break,
                Err(error) => return ending.frame_error(&error),
            };

            session.downlink.stats.frames_received.add(1);
            session.downlink.stats.frames_skipped.add(reader.skipped() - skipped);
            session.downlink.stats.bytes_received.add(reader.last_frame_bytes() as u64);
            match frame {
                Frame::Get(get) => submit(&session, get, permit, answers.clone()),
                other => {
                    let message =
                        format!("protocol error: unexpected {} frame on a stream for twin reads", other.kind_name());
                    return ending.refuse(SessionRefusal::new(RefusalCode::BadFrame, message));
                }
            }
        }

        // The gateway finished the stream; requests in flight are still answered.
        drop(answers);
    };

    let both = async { tokio::join!(read, write_answers(send, answers_out, ending, &session.downlink.stats)) };
    tokio::select! {
        biased;
        () = ending.over() => {}
        _ = both => {}
    }
}

/// Submits the reads of one request.
///
/// **Invariant:** a gateway reads only twins of its own site, and cannot learn whether other twins exist.
fn submit<B: SessionBackend>(
    session: &ServerSession<B>,
    get: Get,
    permit: OwnedSemaphorePermit,
    answers: mpsc::Sender<AnsweredRead>,
) {
    let audience = ViewAudience::Site(session.gateway.site.clone());
    let results = vec![None; get.twins.len()];
    let collector = AnswerCollector::new(ViewAnswerSink {
        request: get.request,
        open: Mutex::new(Some(PendingViews { results, bytes: 0, permit })),
        answers,
        waiting: session.views_waiting.clone(),
    });
    let submissions = get.twins.into_iter().enumerate().map(|(index, twin)| SubmittedMessage {
        twin,
        command: TwinCommand::View { audience: audience.clone() },
        bytes: weight::command_bytes(),
        reply: collector.reply(index),
    });
    session.backend.submit_all(submissions.collect());
    collector.seal();
}

type ViewResult = Result<Bytes, Refusal>;

/// The response to a read request, waiting to be written.
struct AnsweredRead {
    request: u64,
    results: Vec<ViewResult>,
    _waiting: QueuedViewBytesGuard,
    _permit: OwnedSemaphorePermit,
}

struct PendingViews {
    /// The results, in the order of the request.
    results: Vec<Option<ViewResult>>,
    /// Total size of the views collected so far, in bytes.
    bytes: usize,
    permit: OwnedSemaphorePermit,
}

struct ViewAnswerSink {
    request: u64,
    open: Mutex<Option<PendingViews>>,
    answers: mpsc::Sender<AnsweredRead>,
    waiting: Arc<QueuedViewBytes>,
}

fn busy() -> Refusal {
    Refusal::Busy { what: "too many twin reads are in progress".into(), retry_after_ms: READ_RETRY_AFTER_MS }
}

impl AnswerSink for ViewAnswerSink {
    fn settle(&self, index: usize, result: Result<CommandAnswer, Refusal>) {
        let mut open = self.open.lock();
        let Some(open) = open.as_mut() else { return };
        let result = match result {
            // The first view is exempt from `READ_BYTES_MAX`, so that a retry makes progress.
            Ok(CommandAnswer::View { view, .. })
                if open.bytes == 0 || open.bytes + view.packed().len() <= READ_BYTES_MAX =>
            {
                open.bytes += view.packed().len();
                Ok(view.packed().clone())
            }
            Ok(CommandAnswer::View { .. }) => Err(busy()),
            Ok(other) => Err(Refusal::Invalid {
                message: format!("internal error: unexpected response to a twin read: {other:?}"),
            }),
            Err(refusal) => Err(clipped(refusal)),
        };
        if let Some(slot) = open.results.get_mut(index) {
            *slot = Some(result);
        }
    }

    fn finish(&self) {
        let Some(PendingViews { results, bytes, permit }) = self.open.lock().take() else { return };
        let waiting = QueuedViewBytes::take(&self.waiting, bytes);
        let settle = |result: Option<ViewResult>| match (result, &waiting) {
            (Some(Ok(_)), None) => Err(busy()),
            (Some(result), _) => result,
            (None, _) => {
                Err(Refusal::Invalid { message: "internal error: the node returned no result for a twin read".into() })
            }
        };
        let results = results.into_iter().map(settle).collect();
        let waiting = waiting.unwrap_or_default();
        // The channel is never full, since it has a slot per permit. If it is closed, the session is over and the
        // gateway will retry.
        let answered = AnsweredRead { request: self.request, results, _waiting: waiting, _permit: permit };
        let _over = self.answers.try_send(answered);
    }
}

/// The total size of the views waiting to be written, across the whole node.
#[derive(Debug, Default)]
pub(super) struct QueuedViewBytes(AtomicUsize);

/// A reservation of queued view bytes, released when dropped.
#[derive(Debug, Default)]
struct QueuedViewBytesGuard(Option<(Arc<QueuedViewBytes>, usize)>);

impl QueuedViewBytes {
    /// Reserves bytes. Returns `None` if that would exceed [`VIEWS_WAITING_BYTES_MAX`].
    fn take(all: &Arc<Self>, bytes: usize) -> Option<QueuedViewBytesGuard> {
        let before = all.0.fetch_add(bytes, Ordering::Relaxed);
        let waiting = QueuedViewBytesGuard(Some((all.clone(), bytes)));
        (before.saturating_add(bytes) <= VIEWS_WAITING_BYTES_MAX).then_some(waiting)
    }
}

impl Drop for QueuedViewBytesGuard {
    fn drop(&mut self) {
        if let Some((all, bytes)) = &self.0 {
            all.0.fetch_sub(*bytes, Ordering::Relaxed);
        }
    }
}

async fn write_answers(
    send: &mut SendStream,
    mut answers: mpsc::Receiver<AnsweredRead>,
    ending: &SessionShutdown,
    stats: &TransportStats,
) {
    let mut writer = FrameWriter::new(send, FRAME_BYTES_MAX);
    while let Some(answered) = answers.recv().await {
        let mut rest = &answered.results[..];
        let mut first = 0;
        // The loop runs at least once, so that an empty request is answered too.
        loop {
            let (frame, later) = rest.split_at(results_per_frame(rest));
            if let Err(error) = writer.put_encoded(|out| write_views(out, answered.request, first, frame)) {
                // Should not happen: the size limits of views and refusals keep a frame below the limit.
                tracing::error!(%error, "failed to send twin read results");
                return ending.refuse(SessionRefusal::new(RefusalCode::Internal, error.to_string()));
            }
            stats.frames_sent.add(1);
            if let Err(error) = writer.flush().await {
                return ending.frame_error(&error);
            }

            if later.is_empty() {
                break;
            }
            first += frame.len() as u32;
            rest = later;
        }
    }

    // All requests are answered and the gateway has finished its side of the stream, so finish this side too.
    let _already_gone = writer.into_inner().finish().await;
}

/// Returns how many of the results go into one frame.
fn results_per_frame(results: &[ViewResult]) -> usize {
    let mut bytes = 0;
    results
        .iter()
        .take_while(|result| {
            let fits = bytes < VIEWS_FRAME_BYTES;
            bytes += result_bytes(result);
            fits
        })
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_of_views_is_closed_at_its_size_threshold() {
        let view = |length| Ok(Bytes::from(vec![0; length]));
        assert_eq!(results_per_frame(&[]), 0);
        assert_eq!(results_per_frame(&[view(200_000), view(1)]), 1);
        assert_eq!(results_per_frame(&vec![view(400); 256]), VIEWS_FRAME_BYTES.div_ceil(409));
        assert_eq!(results_per_frame(&vec![view(10); 256]), 256);
    }

    #[test]
    fn queued_view_bytes_are_bounded_and_freed_on_drop() {
        let all = Arc::<QueuedViewBytes>::default();
        let most = QueuedViewBytes::take(&all, VIEWS_WAITING_BYTES_MAX - 10).unwrap();
        let rest = QueuedViewBytes::take(&all, 10).unwrap();
        assert!(QueuedViewBytes::take(&all, 1).is_none());
        drop(rest);
        assert!(QueuedViewBytes::take(&all, 10).is_some());
        drop(most);
        assert_eq!(all.0.load(Ordering::Relaxed), 0);
    }
}
