//! Leaving a link on which others go to the node.

use std::sync::Arc;

use twin_transports::link::Link;

use crate::session::end::SessionEnd;
use crate::shared::GatewayShared;

/// Closes the link of a session that is over. Where other gateways go through this one, they have a moment to move to its next link first,
/// unless it stops. Of a gateway that was revoked the node closes the link at once.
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
