//! Heartbeats and health messages to the node.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};
use twin_transports::codec::encode_datagram;
use twin_transports::limits::LOAD_HUNDREDTHS_MAX;
use twin_transports::link::{Link, LinkError};

use crate::core::GatewayCore;
use crate::health::{cpus, load_hundredths};
use crate::limits::HEARTBEAT_INTERVALS;
use crate::session::end::SessionEnd;
use crate::session::pending_responses::OutstandingRequests;
use crate::shared::GatewayShared;

/// Sends heartbeats at the interval that the node requested. Returns only when the link fails.
pub(crate) async fn heartbeats(
    shared: &GatewayShared,
    link: &Link,
    every_ms: u32,
    due: &OutstandingRequests,
) -> SessionEnd {
    let every = Duration::from_millis(every_ms.into()).clamp(*HEARTBEAT_INTERVALS.start(), *HEARTBEAT_INTERVALS.end());
    let mut at = Instant::now();
    loop {
        let sent = if shared.lan.as_ref().is_some_and(|lan| lan.is_proxy_route_healthy()) {
            link.send_unanswered(heartbeat(shared, link))
        } else {
            due.sent();
            beat(shared, link)
        };
        if let Err(error) = sent {
            return error.into();
        }

        at = if let Some(lan) = &shared.lan {
            lan.until_next_beat(at, every).await
        } else {
            sleep_until(at + every).await;
            // Restart the interval from now, so that no burst of heartbeats follows when the machine resumes from
            // suspend.
            Instant::now()
        };
    }
}

/// Sends a heartbeat now. Also called at shutdown, because the node's view of the gateway would otherwise stay up to
/// one interval out of date.
pub(crate) fn beat(shared: &GatewayShared, link: &Link) -> Result<(), LinkError> {
    link.send_message(heartbeat(shared, link))
}

fn heartbeat(shared: &GatewayShared, link: &Link) -> Bytes {
    let mut heartbeat = shared.with(GatewayCore::next_heartbeat);
    let path = link.path();
    let health = &mut heartbeat.health;
    health.load_hundredths = load_hundredths().map(|load| load.min(LOAD_HUNDREDTHS_MAX));
    health.cpus = cpus();
    // A TCP link has no round-trip time estimate until it has received a response.
    health.round_trip_us =
        (!path.round_trip.is_zero()).then(|| u32::try_from(path.round_trip.as_micros()).unwrap_or(u32::MAX));
    (health.packets_sent, health.packets_lost) = path.packets.map(|packets| (packets.sent, packets.lost)).unzip();
    encode_datagram(&heartbeat)
}
