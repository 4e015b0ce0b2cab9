//! Tells the node which properties its refused devices report. The node opens an alarm if a reading that has a limit
//! keeps reaching no twin, for example because a device's id is mistyped in a map.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use twin_core::command::StateBody;
use twin_core::op::Op;
use twin_core::unknown_devices::{FEATURE_NAME, RefusedReadings};
use twin_core::value::Value;

use crate::core::GatewayCore;
use crate::core::append::MessageDrafts;
use crate::limits::AVAILABILITY_TICK;
use crate::outbox::body::{Body, decode_body};
use crate::shared::GatewayShared;

/// The readings that the node has not been told of yet.
#[derive(Default)]
pub(crate) struct UnknownDevices {
    readings: Mutex<RefusedReadings>,
    wake: Notify,
}

/// Notes the properties in the messages of refused devices.
pub(crate) fn note(shared: &GatewayShared, core: &GatewayCore, drafts: &MessageDrafts) {
    if !core.has_refused_devices() {
        return;
    }

    let starts = [0].into_iter().chain(drafts.items.iter().map(|draft| draft.end));
    for (draft, start) in drafts.items.iter().zip(starts) {
        if core.twin(&draft.twin).is_none_or(|twin| twin.registration.refusal().is_none()) {
            continue;
        }
        let body = decode_body(draft.class, &drafts.bodies[start..draft.end], &shared.dictionary.read());
        for property in body.iter().flat_map(properties) {
            shared.unknown_devices.readings.lock().add(&draft.twin, property);
        }
        shared.unknown_devices.wake.notify_one();
    }
}

fn properties(body: &Body) -> Vec<&str> {
    fn names(value: &Value) -> Vec<&str> {
        value.as_object().into_iter().flatten().map(|(name, _)| &**name).collect()
    }
    match body {
        Body::State(StateBody::Report(ops)) => {
            let named = ops.iter().flat_map(|op| match op {
                Op::Replace { path, value } if path.keys().is_empty() => names(value),
                op => op.path().keys().iter().take(1).map(|name| &**name).collect(),
            });
            named.collect()
        }
        Body::Event(_, payload) => names(payload),
        _ => Vec::new(),
    }
}

/// Sends the noted readings until the gateway stops. A failed request is not repeated, since the devices report again.
pub(crate) async fn run(shared: Arc<GatewayShared>) {
    let keep_sending = async {
        loop {
            shared.unknown_devices.wake.notified().await;
            let readings = std::mem::take(&mut *shared.unknown_devices.readings.lock());
            let request = rmp_serde::to_vec(&readings).expect("plain data always encodes");
            if let Err(error) = shared.ask_feature(FEATURE_NAME, request.into()).await {
                tracing::debug!(%error, "failed to name the refused devices to the node");
            }
            tokio::time::sleep_until(tokio::time::Instant::now() + AVAILABILITY_TICK).await;
        }
    };
    shared.stop.run_until_cancelled(keep_sending).await;
}
