//! Sends unconfirmed declarations to the node, as requests to its health feature.

use std::sync::Arc;

use twin_core::availability::{Declaration, DeclarationRequest, FEATURE_NAME};
use twin_core::ids::TwinId;
use twin_core::limits::DECLARATIONS_MAX;
use twin_transports::limits::FEATURE_REQUEST_BYTES_MAX;

use crate::error::GetError;
use crate::limits::AVAILABILITY_TICK;
use crate::shared::GatewayShared;

/// Sends declarations to the node as they become due, until the gateway stops.
pub(crate) async fn run(shared: Arc<GatewayShared>) {
    let keep_sending = async {
        loop {
            if shared.availability.lock().is_empty() {
                shared.availability_wake.notified().await;
            }
            let session = shared.feature_requests.lock().session();
            let due =
                shared.availability.lock().due(session, |twin| shared.core.lock().link(twin), shared.clock.monotonic());
            if let Err(error) = send(&shared, session, due).await {
                tracing::debug!(%error, "failed to send the availability of devices");
            }
            // The delay batches the changes of many devices, and limits how often all devices are scanned.
            tokio::time::sleep_until(tokio::time::Instant::now() + AVAILABILITY_TICK / 10).await;
            drop(tokio::time::timeout(AVAILABILITY_TICK, shared.availability_wake.notified()).await);
        }
    };
    shared.stop.run_until_cancelled(keep_sending).await;
}

/// Sends the declarations, split into as many requests as needed. Unconfirmed declarations stay due.
async fn send(shared: &GatewayShared, session: u64, due: Vec<(TwinId, Declaration)>) -> Result<(), GetError> {
    let mut due = due.into_iter().peekable();
    while due.peek().is_some() {
        let mut bytes = 0;
        let mut fits = |item: &(TwinId, Declaration)| {
            bytes += rmp_serde::to_vec(item).map_or(0, |item| item.len());
            bytes <= FEATURE_REQUEST_BYTES_MAX / 2
        };
        let items = std::iter::from_fn(|| due.next_if(&mut fits)).take(DECLARATIONS_MAX).collect();
        let request = DeclarationRequest { items };
        let response = shared
            .ask_feature(FEATURE_NAME, rmp_serde::to_vec(&request).expect("plain data always encodes").into())
            .await?;
        let accepted: Vec<bool> = rmp_serde::from_slice(&response).unwrap_or_default();
        let mut tracker = shared.availability.lock();
        for ((twin, declaration), _) in request.items.iter().zip(accepted).filter(|(_, is_accepted)| *is_accepted) {
            tracker.confirm(session, twin, declaration);
        }
    }
    Ok(())
}
