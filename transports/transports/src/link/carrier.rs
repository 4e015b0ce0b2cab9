//! A link that carries those of other gateways, each on a stream of its own.

use std::sync::Arc;

use quinn::VarInt;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Link;
use crate::limits::{
    CARRIER_LINGERS_MAX, CONNECTION_WINDOW_BYTES, PASSENGERS_MAX, SEND_WINDOW_BYTES, STREAM_WINDOW_BYTES, STREAMS_MAX,
};

/// A link that takes [`PASSENGERS_MAX`] others. Its windows grow with them, so that what one of them does not read stops nobody else. Cheap to
/// clone.
#[derive(Clone, Debug)]
pub struct ProxyUplink(Arc<ProxyUplinkInner>);

#[derive(Debug)]
struct ProxyUplinkInner {
    link: Link,
    passengers: watch::Sender<u32>,
}

/// A place on a link, until dropped.
#[derive(Debug)]
pub struct ProxyUplinkPermit(ProxyUplink);

impl ProxyUplink {
    /// The gateway's side.
    pub fn of_gateway(link: Link) -> Self {
        Self(Arc::new(ProxyUplinkInner { link, passengers: watch::Sender::default() }))
    }

    /// The node's side: lets the gateway open streams for others.
    pub(crate) fn of_node(link: Link) -> Self {
        if let Link::Quic(connection) = &link {
            connection.set_max_concurrent_bi_streams(VarInt::from_u32(STREAMS_MAX + PASSENGERS_MAX));
        }
        Self::of_gateway(link)
    }

    /// The link.
    pub fn link(&self) -> &Link {
        &self.0.link
    }

    /// The number of other gateways that this link carries.
    pub fn passengers(&self) -> u32 {
        *self.0.passengers.borrow()
    }

    /// Reserves a slot for one more relayed session; `None` if all are taken.
    pub fn board(&self) -> Option<ProxyUplinkPermit> {
        let has_place = self.0.passengers.send_if_modified(|passengers| {
            let has_place = *passengers < PASSENGERS_MAX;
            if has_place {
                *passengers += 1;
                self.0.make_room(*passengers);
            }
            has_place
        });
        has_place.then(|| ProxyUplinkPermit(self.clone()))
    }

    /// Resolves when the last of them has left, or the link is gone; after [`CARRIER_LINGERS_MAX`] at the latest.
    pub async fn until_left(&self) {
        let mut passengers = self.0.passengers.subscribe();
        tokio::select! {
            _left_or_late = timeout(CARRIER_LINGERS_MAX, passengers.wait_for(|passengers| *passengers == 0)) => {}
            _ = self.0.link.closed() => {}
        }
    }
}

impl ProxyUplinkPermit {
    /// The link that carries the relayed stream.
    pub fn link(&self) -> &Link {
        self.0.link()
    }
}

impl Drop for ProxyUplinkPermit {
    fn drop(&mut self) {
        let inner = &self.0.0;
        inner.passengers.send_modify(|passengers| {
            *passengers -= 1;
            inner.make_room(*passengers);
        });
    }
}

impl ProxyUplinkInner {
    /// A link over a byte stream has room for all from the start.
    fn make_room(&self, passengers: u32) {
        if let Link::Quic(connection) = &self.link {
            let theirs = passengers * STREAM_WINDOW_BYTES;
            connection.set_receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES + theirs));
            connection.set_send_window(SEND_WINDOW_BYTES + u64::from(theirs));
        }
    }
}
