//! The stream that a link over a byte stream keeps for itself: messages, which are answered, whether the other side is there, and why it leaves.
//!
//! QUIC has all of it. Here a [`Ping`] follows each message that is to be answered, and is sent where the other side was silent for
//! [`KEEP_ALIVE_INTERVAL`], or for [`OPEN_WAY_SILENCE_MAX`] where messages go that need no answer; it is answered at once with a [`Pong`]. [`LINK_SILENCE_MAX`] without anything ends the link. The last frame of a side that refuses the other is
//! [`Refused`](crate::frames::session::Refused). Every other frame is a message.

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
    FAREWELL_TIMEOUT, FRAME_BYTES_MAX_UNAUTHENTICATED, KEEP_ALIVE_INTERVAL, LINK_SILENCE_MAX, OPEN_WAY_SILENCE_MAX,
};

/// The channels and state needed to serve the link's own stream.
pub(super) struct LinkControlStream {
    /// Delivers the stream; on the node, once the gateway has opened it.
    pub(super) stream: oneshot::Receiver<BoxedStream>,
    pub(super) outgoing: mpsc::Receiver<LinkControlMessage>,
    pub(super) incoming: mpsc::Sender<Bytes>,
    pub(super) life: Arc<LinkState>,
}

/// A message to the other side.
pub(super) struct LinkControlMessage {
    pub(super) bytes: Bytes,
    /// The other side is to say that it is there.
    pub(super) is_answered: bool,
}

/// Runs until the link is over, and says why.
pub(super) async fn run_own_stream(own: LinkControlStream) -> LinkError {
    let LinkControlStream { stream, mut outgoing, incoming, life } = own;
    let stream = tokio::select! {
        stream = stream => stream,
        _ = life.closing() => return closed(),
    };
    let Ok(stream) = stream else { return LinkError::Lost("failed to open the connection's management stream".into()) };
    let (recv, send) = tokio::io::split(stream);
    let mut reader = FrameReader::new(recv, FRAME_BYTES_MAX_UNAUTHENTICATED);
    let mut writer = FrameWriter::new(send, FRAME_BYTES_MAX_UNAUTHENTICATED);
    let traffic = &life.traffic;
    // After a failed write what the other side said before is still read.
    let mut can_write = true;
    // When it was asked whether it is still there, and when it was heard last as of then.
    let mut asked: Option<(Instant, Instant)> = None;
    // When a message went that needs no answer.
    let mut open_at: Option<Instant> = None;
    // The node waits for this stream.
    put(&mut writer, Ping { stamp: traffic.stamp() });
    loop {
        let heard = traffic.heard_at();
        let due = match asked {
            Some((at, as_of)) if as_of == heard => at + LINK_SILENCE_MAX.saturating_sub(KEEP_ALIVE_INTERVAL),
            _ => match open_at {
                Some(at) if at > heard => (at + KEEP_ALIVE_INTERVAL).min(heard + OPEN_WAY_SILENCE_MAX),
                _ => heard + KEEP_ALIVE_INTERVAL,
            },
        };
        let has_room = writer.pending_bytes() < FRAME_BYTES_MAX_UNAUTHENTICATED;
        let has_some = writer.pending_bytes() > 0;
        tokio::select! {
            biased;
            refused = life.closing() => {
                // A gateway's last message says how it leaves.
                while let Ok(message) = outgoing.try_recv() {
                    drop(writer.put_encoded(|out| out.extend_from_slice(&message.bytes)));
                }
                if let Some(refused) = refused {
                    put(&mut writer, refused);
                }
                // Bounded, as the other side may read nothing.
                drop(timeout(FAREWELL_TIMEOUT, writer.flush()).await);
                return closed();
            }
            // A peer that does not read its answers is not read either.
            read = reader.next_as(|bytes| Ok(Some(bytes.clone()))), if has_room || !can_write => match read {
                Ok(Some(bytes)) => match decode(&bytes) {
                    Ok(Some(Frame::Ping(Ping { stamp }))) => put(&mut writer, Pong { stamp }),
                    Ok(Some(Frame::Pong(Pong { stamp }))) => traffic.came_back(stamp),
                    Ok(Some(Frame::Refused(refused))) => return LinkError::Refused(refused),
                    // The session knows what is wrong with it. Where it has not read the ones before, this one is lost.
                    _ => drop(incoming.try_send(bytes)),
                },
                Ok(None) => return LinkError::Lost("the peer closed the connection".into()),
                Err(error) => return LinkError::Lost(error.to_string()),
            },
            flushed = writer.flush(), if can_write && has_some => can_write = flushed.is_ok(),
            Some(message) = outgoing.recv(), if has_room => {
                // Too long: it is lost.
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

/// Frames of this stream are short, but a refusal's words may not be: then the end alone must do.
fn put<W: tokio::io::AsyncWrite + Unpin>(writer: &mut FrameWriter<W>, frame: impl Into<Frame>) {
    if let Err(error) = writer.put(&frame.into()) {
        tracing::debug!(%error, "failed to send frame on the connection's management stream");
    }
}
