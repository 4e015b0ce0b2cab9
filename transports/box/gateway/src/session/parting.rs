//! Closes a session's link, which may still be relaying other gateways.

use std::sync::Arc;

use twin_transports::link::Link;

use crate::session::end::SessionEnd;
use crate::shared::GatewayShared;

/// Closes the link of an ended session. Unless this gateway is stopping, relayed gateways first get time to move to
/// this gateway's next link. If this gateway was revoked, the node closes the link immediately.
pub(crate) fn part(shared: &Arc<GatewayShared>, link: &Link, end: Option<&SessionEnd>) {
    let carrier = shared.lan.as_ref().filter(|_| end != Some(&SessionEnd::Stopped)).and_then(|lan| lan.carrier());
    let Some(carrier) = carrier.filter(|carrier| carrier.passengers() > 0) else { return link.close("bye") };
    let shared = Arc::clone(shared);
    tokio::spawn(async move {
        tokio::select! {
            () = shared.stop.cancelled() => {}
            () = carrier.until_left() => {}
        }
        carrier.link().close("bye");
    });
}
