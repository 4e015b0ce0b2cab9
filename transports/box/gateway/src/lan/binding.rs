//! Keeps the LAN listener bound to the box's current address, for as long as a listener is needed.

use std::net::TcpListener;
use std::sync::Arc;

use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

use super::interfaces::Subnet;
use super::listener::listen;
use super::neighbourhood::Neighbourhood;
use crate::limits::LISTEN_AGAIN;
use crate::shared::GatewayShared;

/// A listener that is bound, but does not accept connections yet.
pub(super) struct BoundListener {
    pub(super) socket: TcpListener,
    /// The address at which other gateways reach the listener.
    pub(super) advertised: String,
    /// The subnet that the address was taken from, if the options specify no address.
    pub(super) subnet: Option<Subnet>,
}

/// Runs the listener for the neighbours, and rebinds it when the address changes. Never returns.
///
/// **Invariant:** with `auto` or `interface:NAME`, the listener is open only while the latest uplink state from the
/// node says that the site shares an uplink.
pub(super) async fn keep_listening(shared: &Arc<GatewayShared>, lan: &Arc<Neighbourhood>) {
    let is_automatic = lan.options.is_automatic();
    let mut changes = lan.watch();
    loop {
        drop(changes.wait_for(|state| state.uplink.one || !is_automatic).await);

        let mut listening = JoinSet::new();
        tokio::select! {
            () = listen_until_address_changes(shared, lan, &mut listening) => {}
            () = async { drop(changes.wait_for(|state| !state.uplink.one).await) }, if is_automatic => lan.record_listener(None),
        }

        // Free the port before it is bound again.
        listening.shutdown().await;
    }
}

async fn listen_until_address_changes(
    shared: &Arc<GatewayShared>,
    lan: &Arc<Neighbourhood>,
    listening: &mut JoinSet<()>,
) {
    let BoundListener { socket, subnet, .. } = bind(lan).await;
    let allowed = subnet.clone().filter(|_| lan.options.is_automatic());
    listening.spawn(listen(socket, allowed, Arc::clone(shared), Arc::clone(lan)));

    let Some(subnet) = subnet else { return std::future::pending().await };
    loop {
        sleep_until(Instant::now() + LISTEN_AGAIN).await;
        let options = lan.options.clone();
        if !matches!(spawn_blocking(move || options.subnet()).await, Ok(Ok(Some(found))) if found.is_same_network(&subnet))
        {
            return;
        }
    }
}

/// Retries until the listener is bound, since the network may come up after the gateway.
async fn bind(lan: &Neighbourhood) -> BoundListener {
    let bound_at_start = lan.first_listener.lock().take();
    if let Some(listener) = bound_at_start {
        return listener;
    }

    loop {
        // Binding may need a DNS lookup, which can block for a long time.
        let options = lan.options.clone();
        let bound = spawn_blocking(move || options.bind()).await.unwrap_or_else(|error| Err(error.to_string()));
        lan.record_listener(Some(&bound));
        if let Ok(listener) = bound {
            return listener;
        }
        sleep_until(Instant::now() + LISTEN_AGAIN).await;
    }
}
