//! Chooses a session's route: through another gateway, or over a direct link.
//!
//! A gateway that loses its proxy connects directly first, so its reports are delayed by one handshake instead of
//! waiting for the election of the next proxy.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, select};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use twin_backoff::Backoff;
use twin_transports::auth::Credentials;
use twin_transports::frames::uplink::Neighbour as Known;
use twin_transports::uplink::claiming::{HOLDER_AWAY_MAX, WantedRoute};

use super::neighbourhood::Neighbourhood;
use super::proxy_client::{RelayFailure, connect_via, connect_via_any};
use super::state::LanState;
use crate::limits::{
    HOLDER_BACK_LOOK, NEIGHBOURS_ASKED_AFTER, OTHER_WAY_AGAIN_MAX, OTHER_WAY_AGAIN_MIN, OTHER_WAY_LOOK, QUIC_HEAD_START,
};
use crate::session::attempt::FreshLink;
use crate::shared::GatewayShared;

/// Connects through the proxy. If the proxy has just lost its link to the node, waits up to `HOLDER_AWAY_MAX` for it to
/// reconnect. Returns `None` if there is no proxy to use, or the attempt fails.
pub(crate) async fn connect_via_proxy(
    shared: &GatewayShared,
    lan: &Neighbourhood,
    credentials: &Arc<Credentials>,
) -> Option<FreshLink> {
    let since = Instant::now();
    loop {
        let holder = lan.inspect(|state| match state.known(&lan.me, shared.clock.monotonic()).way() {
            WantedRoute::Own => None,
            WantedRoute::Through(holder) => Some(holder.clone()),
            WantedRoute::Same => state.uplink.held_by().cloned(),
        })?;
        match connect_via(lan, &holder.address, credentials).await {
            Ok(reached) => return Some(reached),
            Err(RelayFailure::Away(away)) if away.max(since.elapsed()) < HOLDER_AWAY_MAX => {
                sleep_until(Instant::now() + HOLDER_BACK_LOOK).await;
            }
            Err(why) => {
                lan.record_relay_failure(&holder.name, &why, shared.clock.monotonic());
                return None;
            }
        }
    }
}

/// Waits until the session should take another route, and returns a link on that route. `own` opens a direct link.
pub(crate) async fn better<F: Future<Output = Option<FreshLink>>>(
    shared: &GatewayShared,
    lan: &Neighbourhood,
    present: &FreshLink,
    own: impl Fn() -> F,
) -> FreshLink {
    let mut changes = lan.watch();
    let mut again = OTHER_WAY_AGAIN_MIN;
    loop {
        let wanted = alternative_route(shared, lan, present);
        let reached = match &wanted {
            None => {
                // The wanted route also depends on time, so check again after a timeout.
                let stays_for = lan.inspect(|state| state.known(&lan.me, shared.clock.monotonic()).stays_for());
                let check_after = if stays_for.is_zero() { OTHER_WAY_LOOK } else { stays_for };
                drop(timeout(check_after, changes.changed()).await);
                continue;
            }
            Some(AlternativeRoute::Own) => own().await,
            Some(AlternativeRoute::Through(holder)) => {
                // Before closing a direct link, wait for the sessions relayed over it to switch routes. Without a
                // direct link there is no need to wait, because forwarded sessions do not use this gateway's link.
                if present.through.is_none() {
                    lan.until_none_relayed().await;
                }
                let carried = connect_via(lan, &holder.address, &present.credentials).await;
                if let Err(why) = &carried {
                    lan.record_relay_failure(&holder.name, why, shared.clock.monotonic());
                }
                carried.ok()
            }
            Some(AlternativeRoute::Any) => {
                let carried = async {
                    sleep_until(Instant::now() + QUIC_HEAD_START).await;
                    timeout(NEIGHBOURS_ASKED_AFTER, connect_via_any(lan, || Arc::clone(&present.credentials)))
                        .await
                        .ok()
                };
                match select(pin!(own()), pin!(carried)).await {
                    Either::Left((None, carried)) => carried.await,
                    Either::Right((None, own)) => own.await,
                    Either::Left((reached, _)) | Either::Right((reached, _)) => reached,
                }
            }
        };

        if let Some(reached) = reached {
            return reached;
        }

        let next = Instant::now() + again;
        again = Backoff::new(OTHER_WAY_AGAIN_MIN, OTHER_WAY_AGAIN_MAX).after(again);
        while Instant::now() < next {
            if alternative_route(shared, lan, present) != wanted {
                again = OTHER_WAY_AGAIN_MIN;
                break;
            }
            drop(timeout_at(next, changes.changed()).await);
        }
    }
}

#[derive(PartialEq)]
enum AlternativeRoute {
    /// Any route, as long as the link is new: the current link is about to end, or a new session is needed to tell the
    /// node this gateway's LAN address.
    Any,
    Own,
    Through(Known),
}

/// Returns the route on which the session should open a new link; `None` if it should keep its current link.
fn alternative_route(shared: &GatewayShared, lan: &Neighbourhood, present: &FreshLink) -> Option<AlternativeRoute> {
    if lan.inspect(|state| state.is_leaving) {
        return None;
    }
    if lan.inspect(LanState::has_unannounced_address) {
        return Some(AlternativeRoute::Any);
    }
    lan.inspect(|state| match state.known(&lan.me, shared.clock.monotonic()).way() {
        WantedRoute::Own if present.through.is_some() => {
            Some(if state.last_through_says.is_ending { AlternativeRoute::Any } else { AlternativeRoute::Own })
        }
        WantedRoute::Through(holder) => {
            let through = present.through.as_ref().filter(|through| through.name == holder.name);
            // If the proxy's own session has moved to a newer link, the link that relays this session is about to end.
            // `on_link` can exceed `holder_link` if this session is on a new link that polling has not seen yet.
            let is_on_link =
                through.is_some_and(|through| !through.is_passed_on && through.on_link >= state.holder_link);
            (!is_on_link).then(|| AlternativeRoute::Through(holder.clone()))
        }
        WantedRoute::Own | WantedRoute::Same => None,
    })
}
