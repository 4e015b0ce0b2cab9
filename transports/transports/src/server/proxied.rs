//! Proxied gateways: each connects over a stream of the link of another gateway of its site.
//!
//! TLS runs end to end between the proxied gateway and the node, so the proxy can neither read nor forge its messages.

use std::io::Cursor;

use tokio::io::{AsyncReadExt as _, join};
use tokio::sync::mpsc;
use twin_core::ids::GatewayId;

use super::tcp::{IncomingConnection, RelayOrigin};
use crate::codec::FrameReader;
use crate::link::{Link, ProxyUplink, RecvStream, SendStream};

/// Accepts the streams of one session that carry other gateways' links.
pub(super) struct RelayedLinkAcceptor {
    carrier: ProxyUplink,
    arriving: mpsc::Sender<IncomingConnection>,
}

impl RelayedLinkAcceptor {
    pub(super) fn new(link: &Link, arriving: &mpsc::Sender<IncomingConnection>) -> Self {
        Self { carrier: ProxyUplink::of_node(link.clone()), arriving: arriving.clone() }
    }

    /// The number of proxied links.
    pub(super) fn passengers(&self) -> u32 {
        self.carrier.passengers()
    }

    /// See [`ProxyUplink::until_left`].
    pub(super) async fn until_left(&self) {
        self.carrier.until_left().await;
    }

    /// Hands a relayed stream to the accept loop. The stream is dropped if the link has no free slot or the accept
    /// loop's queue is full; the proxied gateway then takes another route.
    pub(super) fn take(&self, by: &GatewayId, reader: FrameReader<RecvStream>, send: SendStream) {
        let Some(place) = self.carrier.board() else { return };
        let (recv, ahead) = reader.into_parts();
        let stream = Box::new(join(Cursor::new(ahead).chain(recv), send));
        let carried = Some(RelayOrigin { by: by.clone(), _place: place });
        let peer = self.carrier.link().remote_address();
        drop(self.arriving.try_send(IncomingConnection { stream, peer, hello: None, carried }));
    }
}
