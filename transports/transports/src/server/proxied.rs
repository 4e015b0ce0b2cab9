//! Gateways that go through another one of their site: each comes on a stream of that one's link.
//!
//! TLS runs between them and the node, so the one in between reads nothing, and says nothing in their names.

use std::io::Cursor;

use tokio::io::{AsyncReadExt as _, join};
use tokio::sync::mpsc;
use twin_core::ids::GatewayId;

use super::tcp::{IncomingConnection, RelayOrigin};
use crate::codec::FrameReader;
use crate::link::{Link, ProxyUplink, RecvStream, SendStream};

/// Takes the streams of one session that are other gateways' links.
pub(super) struct RelayedLinkAcceptor {
    carrier: ProxyUplink,
    arriving: mpsc::Sender<IncomingConnection>,
}

impl RelayedLinkAcceptor {
    pub(super) fn new(link: &Link, arriving: &mpsc::Sender<IncomingConnection>) -> Self {
        Self { carrier: ProxyUplink::of_node(link.clone()), arriving: arriving.clone() }
    }

    /// How many others the link carries.
    pub(super) fn passengers(&self) -> u32 {
        self.carrier.passengers()
    }

    /// See [`ProxyUplink::until_left`].
    pub(super) async fn until_left(&self) {
        self.carrier.until_left().await;
    }

    /// A stream that was opened for another gateway. Where there is no place for it, it ends, and that one takes another way.
    pub(super) fn take(&self, by: &GatewayId, reader: FrameReader<RecvStream>, send: SendStream) {
        let Some(place) = self.carrier.board() else { return };
        let (recv, ahead) = reader.into_parts();
        let stream = Box::new(join(Cursor::new(ahead).chain(recv), send));
        let carried = Some(RelayOrigin { by: by.clone(), _place: place });
        let peer = self.carrier.link().remote_address();
        drop(self.arriving.try_send(IncomingConnection { stream, peer, hello: None, carried }));
    }
}
