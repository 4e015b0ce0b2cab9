//! A proxy gateway's link, which carries the links of other gateways, each on its own stream.

use std::sync::Arc;

use quinn::VarInt;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Link;
use crate::limits::{
    CONNECTION_WINDOW_BYTES, PROXIED_GATEWAYS_MAX, PROXY_LINGER_MAX, SEND_WINDOW_BYTES, STREAM_WINDOW_BYTES,
    STREAMS_MAX,
};

/// A link that carries up to [`PROXIED_GATEWAYS_MAX`] proxied links. Its flow-control windows grow with the number of
/// proxied links, so that a proxied link whose data is not read cannot block the others. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ProxyUplink(Arc<ProxyUplinkInner>);

#[derive(Debug)]
struct ProxyUplinkInner {
    link: Link,
    passengers: watch::Sender<u32>,
}

/// A slot for one proxied link, released when dropped.
#[derive(Debug)]
pub struct ProxyUplinkPermit(ProxyUplink);

impl ProxyUplink {
    /// Wraps the link on the proxy gateway's side.
    pub fn of_gateway(link: Link) -> Self {
        Self(Arc::new(ProxyUplinkInner { link, passengers: watch::Sender::default() }))
    }

    /// Wraps the link on the node's side, and raises its stream limit for the proxied links.
    pub(crate) fn of_node(link: Link) -> Self {
        if let Link::Quic(connection) = &link {
            connection.set_max_concurrent_bi_streams(VarInt::from_u32(STREAMS_MAX + PROXIED_GATEWAYS_MAX));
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

    /// Reserves a slot for one more proxied link. Returns `None` if all slots are taken.
    pub fn board(&self) -> Option<ProxyUplinkPermit> {
        let has_place = self.0.passengers.send_if_modified(|passengers| {
            let has_place = *passengers < PROXIED_GATEWAYS_MAX;
            if has_place {
                *passengers += 1;
                self.0.resize_windows(*passengers);
            }
            has_place
        });
        has_place.then(|| ProxyUplinkPermit(self.clone()))
    }

    /// Waits until no proxied links remain or this link has ended, for at most [`PROXY_LINGER_MAX`].
    pub async fn until_left(&self) {
        let mut passengers = self.0.passengers.subscribe();
        tokio::select! {
            _left_or_late = timeout(PROXY_LINGER_MAX, passengers.wait_for(|passengers| *passengers == 0)) => {}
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
            inner.resize_windows(*passengers);
        });
    }
}

impl ProxyUplinkInner {
    /// Sizes a QUIC link's flow-control windows for `passengers` proxied links. A link over a byte stream is sized for
    /// the maximum number of proxied links from the start.
    fn resize_windows(&self, passengers: u32) {
        if let Link::Quic(connection) = &self.link {
            let theirs = passengers * STREAM_WINDOW_BYTES;
            connection.set_receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES + theirs));
            connection.set_send_window(SEND_WINDOW_BYTES + u64::from(theirs));
        }
    }
}
