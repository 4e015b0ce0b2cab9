//! Multiplexes many streams onto one byte stream, with Yamux.
//!
//! Each stream has its own window, and streams take turns to send small frames. So however large the backlog of other
//! streams is, an alarm waits only for one frame per stream, and for the socket's unsent bytes
//! ([`UNSENT_BYTES_MAX`](crate::limits::UNSENT_BYTES_MAX)).
//!
//! The gateway opens all streams. The first is the link's management stream ([`super::own_stream`]), and the second is
//! the control stream.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::BufWriter;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt as _};
use yamux::{Config, Connection, Mode};

use super::LinkError;
use super::byte_stream::{BoxedStream, MeteredStream};
use super::closing::LinkState;
use super::multiplexed::MultiplexedStream;
use super::own_stream::{LinkControlMessage, LinkControlStream, run_own_stream};
use crate::limits::{
    FAREWELL_TIMEOUT, MULTIPLEXED_BYTES_MAX, MULTIPLEXED_STREAMS_MAX, STREAM_MESSAGES_MAX, STREAM_WINDOW_BYTES,
};

/// Size of a Yamux frame header.
const HEADER_BYTES: usize = 12;
/// Yamux id of the link's management stream, the first stream that a gateway opens.
const OWN: u32 = 1;
/// Yamux id of the control stream, the second stream that a gateway opens.
const CONTROL: u32 = 3;

/// A link's handle to its multiplexer.
pub(super) struct Multiplexer {
    open_requests: mpsc::Sender<oneshot::Sender<BoxedStream>>,
    accepted: Mutex<mpsc::Receiver<BoxedStream>>,
    messages_out: mpsc::Sender<LinkControlMessage>,
    messages_in: Mutex<mpsc::Receiver<Bytes>>,
}

impl Multiplexer {
    /// Starts the multiplexer on the gateway, and also returns the control stream.
    pub(super) async fn of_gateway(
        stream: MeteredStream,
        state: Arc<LinkState>,
    ) -> Result<(Self, BoxedStream), LinkError> {
        let mut connection = connection(stream, Mode::Client);
        let mut open = async || {
            let opened = poll_fn(|cx| connection.poll_new_outbound(cx)).await;
            opened.map(|stream| boxed(stream, &state)).map_err(|error| LinkError::Lost(error.to_string()))
        };
        let own = open().await?;
        let control = open().await?;
        let (given, taken) = oneshot::channel();
        // Cannot fail: the receiver is still in scope.
        drop(given.send(own));
        Ok((Self::start(connection, ExpectedStreams::default(), taken, state), control))
    }

    /// Starts the multiplexer on the node, and waits for the gateway to open the control stream.
    pub(super) async fn of_node(
        stream: MeteredStream,
        state: Arc<LinkState>,
    ) -> Result<(Self, BoxedStream), LinkError> {
        let (own, own_taken) = oneshot::channel();
        let (control, control_taken) = oneshot::channel();
        let first = ExpectedStreams { own: Some(own), control: Some(control) };
        let this = Self::start(connection(stream, Mode::Server), first, own_taken, Arc::clone(&state));
        match control_taken.await {
            Ok(control) => Ok((this, control)),
            Err(_) => Err(state.ended().await),
        }
    }

    fn start(
        connection: MuxConnection,
        awaited: ExpectedStreams,
        own: oneshot::Receiver<BoxedStream>,
        state: Arc<LinkState>,
    ) -> Self {
        let (open_requests, pending_opens) = mpsc::channel(MULTIPLEXED_STREAMS_MAX);
        let (accepting, accepted) = mpsc::channel(MULTIPLEXED_STREAMS_MAX);
        let (messages_out, outgoing) = mpsc::channel(STREAM_MESSAGES_MAX);
        let (incoming, messages_in) = mpsc::channel(STREAM_MESSAGES_MAX);
        let driver = MultiplexerDriver { connection, pending_opens, accepting, awaited, state: Arc::clone(&state) };
        let own = LinkControlStream { stream: own, outgoing, incoming, state: Arc::clone(&state) };
        tokio::spawn(drive(driver, own, state));
        Self { open_requests, accepted: Mutex::new(accepted), messages_out, messages_in: Mutex::new(messages_in) }
    }

    /// Opens a stream. Returns `None` if the link has ended.
    pub(super) async fn open(&self) -> Option<BoxedStream> {
        let (order, opened) = oneshot::channel();
        self.open_requests.send(order).await.ok()?;
        opened.await.ok()
    }

    /// Accepts the next stream that the peer opens. Returns `None` if the link has ended.
    pub(super) async fn accept(&self) -> Option<BoxedStream> {
        self.accepted.lock().await.recv().await
    }

    /// Queues a message, or drops it if the queue is full.
    pub(super) fn send_message(&self, message: LinkControlMessage) {
        // Messages are unreliable, so dropping a message is not an error.
        drop(self.messages_out.try_send(message));
    }

    /// Receives the next message. Returns `None` once the link has ended and all received messages were returned.
    pub(super) async fn read_message(&self) -> Option<Bytes> {
        self.messages_in.lock().await.recv().await
    }
}

type MuxConnection = Connection<Compat<BufWriter<MeteredStream>>>;

fn connection(stream: MeteredStream, mode: Mode) -> MuxConnection {
    let mut config = Config::default();
    config.set_max_num_streams(MULTIPLEXED_STREAMS_MAX);
    // Allow only the sum of the streams' initial windows, so that no window grows.
    config.set_max_connection_receive_window(Some(MULTIPLEXED_STREAMS_MAX * STREAM_WINDOW_BYTES as usize));
    config.set_split_send_size(MULTIPLEXED_BYTES_MAX - HEADER_BYTES);
    // Yamux writes a frame's header and body separately. The buffer joins them into one TLS record.
    Connection::new(BufWriter::with_capacity(MULTIPLEXED_BYTES_MAX, stream).compat(), config, mode)
}

fn boxed(stream: yamux::Stream, state: &Arc<LinkState>) -> BoxedStream {
    Box::new(MultiplexedStream::new(stream, Arc::clone(state)))
}

/// The channels on which the gateway's first two streams (management and control) are delivered. Each field is taken
/// when its stream arrives.
#[derive(Default)]
struct ExpectedStreams {
    own: Option<oneshot::Sender<BoxedStream>>,
    control: Option<oneshot::Sender<BoxedStream>>,
}

/// Drives the Yamux connection: moves the streams' data, opens outbound streams, and accepts inbound ones.
struct MultiplexerDriver {
    connection: MuxConnection,
    pending_opens: mpsc::Receiver<oneshot::Sender<BoxedStream>>,
    accepting: mpsc::Sender<BoxedStream>,
    awaited: ExpectedStreams,
    state: Arc<LinkState>,
}

impl MultiplexerDriver {
    /// Returns `Ready` with the reason once the connection has ended.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        loop {
            while let Poll::Ready(Some(order)) = self.pending_opens.poll_recv(cx) {
                match self.connection.poll_new_outbound(cx) {
                    // If the caller has stopped waiting, the stream is dropped, which closes it.
                    Poll::Ready(Ok(stream)) => drop(order.send(boxed(stream, &self.state))),
                    Poll::Ready(Err(error)) => return Poll::Ready(error.to_string()),
                    // Unreachable in practice: Yamux's limit on unacknowledged streams is above our limit on streams.
                    Poll::Pending => {}
                }
            }
            match ready!(self.connection.poll_next_inbound(cx)) {
                Some(Ok(stream)) => self.accept(stream),
                Some(Err(error)) => return Poll::Ready(error.to_string()),
                None => return Poll::Ready("the peer closed the connection".into()),
            }
        }
    }

    fn accept(&mut self, stream: yamux::Stream) {
        let awaited = match stream.id().val() {
            OWN => self.awaited.own.take(),
            CONTROL => self.awaited.control.take(),
            _ => None,
        };
        let stream = boxed(stream, &self.state);
        // Send errors are ignored: if the receiver is gone, dropping the stream closes it. `accepting` is never full,
        // since it has a slot for every stream that may be open.
        match awaited {
            Some(awaited) => drop(awaited.send(stream)),
            None => drop(self.accepting.try_send(stream)),
        }
    }
}

/// Runs until the link ends, then flushes the data that was written before the close.
async fn drive(mut driver: MultiplexerDriver, own: LinkControlStream, state: Arc<LinkState>) {
    let _on_any_way_out = state.gone_when_dropped();
    let mut own = pin!(run_own_stream(own));
    let first = tokio::select! {
        biased;
        lost = poll_fn(|cx| driver.poll(cx)) => Err(lost),
        error = &mut own => Ok(error),
    };

    let error = match first {
        Ok(refused @ LinkError::Refused(_)) => {
            // Keep reading until the peer closes the connection, since other streams may still have data on the way.
            let _lost_or_late = tokio::time::timeout(FAREWELL_TIMEOUT, poll_fn(|cx| driver.poll(cx))).await;
            refused
        }
        Ok(lost) => lost,
        // The management stream may still hold a refusal from the peer, which is more informative than the connection
        // error.
        Err(lost) => match own.await {
            error @ LinkError::Refused(_) => error,
            LinkError::Lost(_) => LinkError::Lost(lost),
        },
    };

    state.end(error);
    let closed = poll_fn(|cx| driver.connection.poll_close(cx));
    let _closed_or_late = tokio::time::timeout(FAREWELL_TIMEOUT, closed).await;
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn the_first_yamux_ping_is_suppressed() {
        const PING: u8 = 2;
        let (here, mut there) = tokio::io::duplex(MULTIPLEXED_BYTES_MAX);
        let state = Arc::new(LinkState::new());
        let metered = MeteredStream::new(Box::new(here), BytesMut::new(), Arc::clone(&state.traffic));
        let (_multiplexer, mut control) = Multiplexer::of_gateway(metered, state).await.unwrap();
        control.write_all(b"all that comes first").await.unwrap();
        control.flush().await.unwrap();
        let mut stream = 0;
        while stream != CONTROL {
            let mut header = [0; HEADER_BYTES];
            there.read_exact(&mut header).await.unwrap();
            assert_ne!(header[1], PING);
            stream = u32::from_be_bytes(header[4..8].try_into().unwrap());
            let length = u32::from_be_bytes(header[8..].try_into().unwrap());
            there.read_exact(&mut vec![0; length as usize]).await.unwrap();
        }
    }
}
