//! The management stream of a link over a byte stream. It replaces QUIC's datagrams, keep-alive and close reason.
//!
//! A [`Ping`] follows each message that needs an answer. A ping is also sent when the peer has been silent for
//! [`KEEP_ALIVE_INTERVAL`]; sending messages that need no answer extends this interval to at most
//! [`OPEN_PATH_SILENCE_MAX`]. The peer answers immediately with a [`Pong`]. If nothing arrives in the remainder of
//! [`LINK_SILENCE_MAX`], the link ends. A side that refuses its peer sends [`Refused`](crate::frames::session::Refused)
//! as its last frame. All other frames are treated as unreliable messages, like QUIC datagrams.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use super::LinkError;
use super::byte_stream::BoxedStream;
use super::closing::LinkState;
use crate::codec::{Frame, FrameReader, FrameWriter, decode};
use crate::frames::link::{Ping, Pong};
use crate::limits::{
    FAREWELL_TIMEOUT, FRAME_BYTES_MAX_UNAUTHENTICATED, KEEP_ALIVE_INTERVAL, LINK_SILENCE_MAX, OPEN_PATH_SILENCE_MAX,
};

/// The channels and state needed to serve the link's management stream.
pub(super) struct LinkControlStream {
    /// Yields the stream. On the node, this happens once the gateway has opened it.
    pub(super) stream: oneshot::Receiver<BoxedStream>,
    pub(super) outgoing: mpsc::Receiver<LinkControlMessage>,
    pub(super) incoming: mpsc::Sender<Bytes>,
    pub(super) state: Arc<LinkState>,
}

/// A message to the other side.
pub(super) struct LinkControlMessage {
    pub(super) bytes: Bytes,
    /// Whether a ping follows the message, so that the peer proves that it is alive.
    pub(super) is_answered: bool,
}

/// Serves the link's management stream until the link ends, and returns the reason.
pub(super) async fn run_own_stream(own: LinkControlStream) -> LinkError {
    let LinkControlStream { stream, mut outgoing, incoming, state } = own;
    let stream = tokio::select! {
        stream = stream => stream,
        _ = state.closing() => return closed(),
    };
    let Ok(stream) = stream else { return LinkError::Lost("failed to open the connection's management stream".into()) };

    let (recv, send) = tokio::io::split(stream);
    let mut reader = FrameReader::new(recv, FRAME_BYTES_MAX_UNAUTHENTICATED);
    let mut writer = FrameWriter::new(send, FRAME_BYTES_MAX_UNAUTHENTICATED);
    let traffic = &state.traffic;

    // After a failed write, keep reading what the peer has already sent.
    let mut can_write = true;
    // When the last keep-alive ping was sent, and the value of `heard_at` at that time.
    let mut asked: Option<(Instant, Instant)> = None;
    // When the last message that needs no answer was sent.
    let mut open_at: Option<Instant> = None;

    // Write at once: the node waits for this stream, and learns of it only by its first frame.
    put(&mut writer, Ping { stamp: traffic.stamp() });
    loop {
        let heard = traffic.heard_at();
        let due = match asked {
            Some((at, as_of)) if as_of == heard => at + LINK_SILENCE_MAX.saturating_sub(KEEP_ALIVE_INTERVAL),
            _ => match open_at {
                Some(at) if at > heard => (at + KEEP_ALIVE_INTERVAL).min(heard + OPEN_PATH_SILENCE_MAX),
                _ => heard + KEEP_ALIVE_INTERVAL,
            },
        };
        let has_room = writer.pending_bytes() < FRAME_BYTES_MAX_UNAUTHENTICATED;
        let has_some = writer.pending_bytes() > 0;

        tokio::select! {
            biased;
            refused = state.closing() => {
                // Send the queued messages first: a gateway's last heartbeat reports its state at shutdown.
                while let Ok(message) = outgoing.try_recv() {
                    drop(writer.put_encoded(|out| out.extend_from_slice(&message.bytes)));
                }
                if let Some(refused) = refused {
                    put(&mut writer, refused);
                }
                // Use a timeout, since the peer may not be reading.
                drop(timeout(FAREWELL_TIMEOUT, writer.flush()).await);
                return closed();
            }
            // Backpressure: stop reading from a peer that does not read the pongs sent to it.
            read = reader.next_as(|bytes| Ok(Some(bytes.clone()))), if has_room || !can_write => match read {
                Ok(Some(bytes)) => match decode(&bytes) {
                    Ok(Some(Frame::Ping(Ping { stamp }))) => put(&mut writer, Pong { stamp }),
                    Ok(Some(Frame::Pong(Pong { stamp }))) => traffic.record_round_trip(stamp),
                    Ok(Some(Frame::Refused(refused))) => return LinkError::Refused(refused),
                    // Forward all other frames, even malformed ones: the session validates them. If the session's queue
                    // is full, the message is dropped.
                    _ => drop(incoming.try_send(bytes)),
                },
                Ok(None) => return LinkError::Lost("the peer closed the connection".into()),
                Err(error) => return LinkError::Lost(error.to_string()),
            },
            flushed = writer.flush(), if can_write && has_some => can_write = flushed.is_ok(),
            Some(message) = outgoing.recv(), if has_room => {
                // A message that is too long is dropped.
                let is_put = writer.put_encoded(|out| out.extend_from_slice(&message.bytes)).is_ok();
                if !message.is_answered {
                    open_at = Some(Instant::now());
                } else if is_put {
                    put(&mut writer, Ping { stamp: traffic.stamp() });
                }
            }
            () = sleep_until(due) => {
                if traffic.heard_at() == heard {
                    if asked.is_some_and(|(_, as_of)| as_of == heard) {
                        return LinkError::Lost(format!("no data received for {:?}", heard.elapsed()));
                    }
                    asked = Some((Instant::now(), heard));
                    put(&mut writer, Ping { stamp: traffic.stamp() });
                }
            }
        }
    }
}

fn closed() -> LinkError {
    LinkError::Lost("connection closed locally".into())
}

/// Buffers a frame, or logs the failure. Only a refusal with a long message can exceed the stream's frame size limit;
/// the link then closes without sending a reason.
fn put<W: tokio::io::AsyncWrite + Unpin>(writer: &mut FrameWriter<W>, frame: impl Into<Frame>) {
    if let Err(error) = writer.put(&frame.into()) {
        tracing::debug!(%error, "failed to send frame on the connection's management stream");
    }
}
