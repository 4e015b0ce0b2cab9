//! A link over a byte stream: TLS, and a multiplexer after the welcome.
//!
//! **Until the welcome there is only one stream**, the TLS connection itself, which carries the hello, challenge and
//! proof. So an unauthenticated connection cannot open streams or take up stream buffers.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use twin_core::ids::GatewayId;

use super::byte_stream::{BoxedStream, MeteredStream};
use super::closing::LinkState;
use super::multiplexer::Multiplexer;
use super::own_stream::LinkControlMessage;
use super::{LinkError, RecvStream, SendStream};
use crate::auth::EXPORTER_BYTES;
use crate::codec::{Frame, FrameReader, FrameWriter};
use crate::frames::session::{Open, Refused, StreamClass};
use crate::limits::FRAME_BYTES_MAX;

/// A link over a byte stream. Cheap to clone; closed when the last clone is dropped.
#[derive(Clone)]
pub struct StreamLink(Arc<StreamLinkInner>);

/// The other side of a link: its address, and the results of the TLS handshake.
pub(super) struct LinkPeer {
    pub(super) address: SocketAddr,
    pub(super) certificate: Option<CertificateDer<'static>>,
    pub(super) exporter: [u8; EXPORTER_BYTES],
    /// On the node: the proxy gateway whose link carries the byte stream, if any.
    pub(super) carrier: Option<GatewayId>,
}

struct StreamLinkInner {
    peer: LinkPeer,
    is_node: bool,
    state: Arc<LinkState>,
    /// The TLS connection, until it is taken as the link's only stream.
    tls: Mutex<Option<BoxedStream>>,
    multiplexer: OnceLock<Multiplexer>,
}

impl Drop for StreamLinkInner {
    fn drop(&mut self) {
        self.state.close(None);
    }
}

impl fmt::Debug for StreamLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamLink").field("peer", &self.0.peer.address).finish_non_exhaustive()
    }
}

impl StreamLink {
    pub(super) fn new(tls: BoxedStream, peer: LinkPeer, is_node: bool) -> Self {
        let tls = Mutex::new(Some(tls));
        Self(Arc::new(StreamLinkInner {
            peer,
            is_node,
            state: Arc::new(LinkState::new()),
            tls,
            multiplexer: OnceLock::new(),
        }))
    }

    pub(super) fn peer(&self) -> &LinkPeer {
        &self.0.peer
    }

    pub(super) fn state(&self) -> &LinkState {
        &self.0.state
    }

    /// Opens a stream. Before the welcome this is the TLS connection itself, which can be taken once.
    pub(super) async fn open(&self) -> Result<(SendStream, RecvStream), LinkError> {
        let opened = match self.0.multiplexer.get() {
            Some(multiplexer) => multiplexer.open().await,
            None => self.0.tls.lock().take(),
        };
        self.halves(opened).await
    }

    /// Accepts a stream. Before the welcome this is the TLS connection itself, and a second call waits forever.
    pub(super) async fn accept(&self) -> Result<(SendStream, RecvStream), LinkError> {
        if let Some(multiplexer) = self.0.multiplexer.get() {
            return self.halves(multiplexer.accept().await).await;
        }
        let tls = self.0.tls.lock().take();
        if tls.is_none() {
            std::future::pending::<()>().await;
        }
        self.halves(tls).await
    }

    async fn halves(&self, stream: Option<BoxedStream>) -> Result<(SendStream, RecvStream), LinkError> {
        match stream {
            Some(stream) => Ok(split(stream)),
            None => Err(self.closed().await),
        }
    }

    /// Starts the multiplexer on the TLS connection, and moves the control stream onto one of its streams.
    pub(super) async fn welcomed(
        &self,
        reader: FrameReader<RecvStream>,
        writer: FrameWriter<SendStream>,
    ) -> Result<(FrameReader<RecvStream>, FrameWriter<SendStream>), LinkError> {
        let lost = |what: &str| LinkError::Lost(what.to_owned());
        // The reader may already have buffered the peer's first multiplexer frames.
        let (recv, ahead) = reader.into_parts();
        let (RecvStream::Stream(recv), SendStream::Stream(send)) = (recv, writer.into_inner()) else {
            return Err(lost("internal error: the streams belong to another connection"));
        };
        if !recv.is_pair_of(&send) {
            return Err(lost("internal error: the streams belong to different connections"));
        }

        let state = Arc::clone(&self.0.state);
        let metered = MeteredStream::new(recv.unsplit(send), ahead, Arc::clone(&state.traffic));
        let (multiplexer, control) = if self.0.is_node {
            Multiplexer::of_node(metered, state).await?
        } else {
            Multiplexer::of_gateway(metered, state).await?
        };
        if self.0.multiplexer.set(multiplexer).is_err() {
            return Err(lost("the session handshake completed twice"));
        }

        let (send, recv) = split(control);
        let mut reader = FrameReader::new(recv, FRAME_BYTES_MAX);
        let mut writer = FrameWriter::new(send, FRAME_BYTES_MAX);

        let control = Open { class: StreamClass::Control };
        if self.0.is_node {
            match reader.next().await {
                Ok(Some(Frame::Open(open))) if open == control => {}
                other => {
                    return Err(LinkError::Lost(format!("unexpected first frame on the control stream: {other:?}")));
                }
            }
        } else {
            writer.send(control).await.map_err(|error| LinkError::Lost(error.to_string()))?;
        }

        Ok((reader, writer))
    }

    pub(super) fn send_message(&self, message: LinkControlMessage) -> Result<(), LinkError> {
        if let Some(error) = self.0.state.error() {
            return Err(error);
        }
        if let Some(multiplexer) = self.0.multiplexer.get() {
            multiplexer.send_message(message);
        }
        Ok(())
    }

    pub(super) async fn read_message(&self) -> Result<Bytes, LinkError> {
        let message = match self.0.multiplexer.get() {
            Some(multiplexer) => multiplexer.read_message().await,
            None => None,
        };
        match message {
            Some(message) => Ok(message),
            None => Err(self.closed().await),
        }
    }

    pub(super) fn close(&self, refused: Option<Refused>) {
        self.0.state.close(refused);
    }

    /// Waits until the link is closed. Before the welcome this returns at once: the link then ends with its only
    /// stream, whose error is more specific.
    pub(super) async fn closed(&self) -> LinkError {
        if self.0.multiplexer.get().is_none() {
            return self.0.state.error().unwrap_or_else(|| LinkError::Lost("the connection ended".into()));
        }
        self.0.state.ended().await
    }

    /// Waits until the link's I/O task has finished, after it has tried to flush the written data and close the byte
    /// stream. Returns at once before the welcome.
    pub(super) async fn gone(&self) {
        if self.0.multiplexer.get().is_some() {
            self.0.state.gone().await;
        }
    }
}

fn split(stream: BoxedStream) -> (SendStream, RecvStream) {
    let (recv, send) = tokio::io::split(stream);
    (SendStream::Stream(send), RecvStream::Stream(recv))
}
