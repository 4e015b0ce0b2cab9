//! Reports the unfinished contents to the node, and runs a transfer for each from the source that the node names.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use twin_core::content::ContentId;
use twin_core::ids::GatewayName;
use twin_transports::frames::content::{
    ContentSource, DeliveryRequest, Denial, GatewayWants, SitePlan, Want, WantState,
};
use twin_transports::limits::{CONTENT_GATEWAYS_MAX, CONTENT_WANTS_MAX};

use crate::error::ContentError;
use crate::limits::{NEIGHBOUR_MEMORY, NEIGHBOUR_TIMEOUT, POLL_BUSY, POLL_IDLE, TICK};
use crate::shared::CacheShared;
use crate::state::{Urgency, Wanted};
use crate::stored::StoredContent;
use crate::{line, neighbour};

#[derive(Default)]
struct Transfers {
    /// The running transfer tasks. A task returns `Ok(false)` if the neighbour that it copies from has failed.
    tasks: JoinSet<(ContentId, Result<bool, ContentError>)>,
    running: HashMap<ContentId, Running>,
    /// Each neighbour's address, and when the node last listed the neighbour. Neighbours are remembered because a new
    /// leader's list is incomplete at first.
    neighbours: BTreeMap<GatewayName, (SocketAddr, Instant)>,
    /// The neighbours that have failed, and when.
    avoided: BTreeMap<GatewayName, Instant>,
    /// The neighbours in `avoided` that have failed more than once. A neighbour that has failed only once may just have
    /// restarted, so it is retried before the uplink is used.
    given_up: BTreeSet<GatewayName>,
    /// For each content that waits for a source, when the neighbours were last queried for it.
    searched: HashMap<ContentId, Instant>,
    /// The local address of the route to the node.
    route: Option<IpAddr>,
}

struct Running {
    /// The neighbour being copied from, or `None` if the source is the node.
    neighbour: Option<GatewayName>,
    stop: CancellationToken,
}

/// Polls the node and runs the transfers. Never returns.
pub(crate) async fn run(shared: Arc<CacheShared>) {
    let mut transfers = Transfers::default();
    let mut session = None;
    let mut polled_at = Instant::now();
    let mut is_woken = false;
    let mut review_at = Instant::now();
    loop {
        let current = shared.gateway.session();
        let now = Instant::now();
        if current != session {
            (session, is_woken, transfers.route) = (current, true, None);
        }

        if now >= review_at {
            review_at = now + TICK;
            shared.state.lock().review(now);
        }

        let is_busy = shared.state.lock().has_transfers() || !transfers.running.is_empty();
        let interval = if is_busy { POLL_BUSY } else { POLL_IDLE };
        if session.is_some() && (is_woken || now >= polled_at + interval) {
            polled_at = now;
            if let Err(error) = transfers.poll(&shared).await {
                tracing::debug!(%error, "failed to ask the node where to download content files from");
            }
        }

        is_woken = tokio::select! {
            () = shared.transfers_wake.notified() => true,
            Some(ended) = transfers.tasks.join_next() => {
                match ended {
                    Ok((id, result)) => transfers.ended(&shared, id, result),
                    // A transfer task panicked, and the panic was already reported. It is unknown which transfer it
                    // was, so reset all transfers.
                    Err(_) => transfers = Transfers::default(),
                }
                true
            }
            () = sleep_until(Instant::now() + TICK) => false,
        };
    }
}

impl Transfers {
    fn ended(&mut self, shared: &CacheShared, id: ContentId, result: Result<bool, ContentError>) {
        let neighbour = self.running.remove(&id).and_then(|running| running.neighbour);
        self.searched.remove(&id);
        shared.state.lock().rank(id);
        match result {
            Ok(true) => {}
            Ok(false) => neighbour.into_iter().for_each(|name| self.avoid(name)),
            Err(error) => {
                tracing::info!(content = %id, %error, "a content download was interrupted");
                shared.state.lock().fail(id, error, Instant::now());
            }
        }
    }

    fn avoid(&mut self, name: GatewayName) {
        if self.avoided.insert(name.clone(), Instant::now()).is_some() {
            self.given_up.insert(name);
        }
    }

    async fn poll(&mut self, shared: &Arc<CacheShared>) -> Result<(), ContentError> {
        let now = Instant::now();
        self.avoided.retain(|_, failed_at| now < *failed_at + NEIGHBOUR_MEMORY);
        self.given_up.retain(|name| self.avoided.contains_key(name));
        self.searched.retain(|_, searched_at| now < *searched_at + POLL_IDLE);
        let active = shared.state.lock().next_transfers(now);
        let mut wants: Vec<Want> = Vec::new();
        for wanted in &active {
            let neighbour = self.running.get(&wanted.claim.content).and_then(|running| running.neighbour.clone());
            wants.push(want(wanted, neighbour.map_or(WantState::Ready, WantState::Copying)));
        }
        let room = CONTENT_WANTS_MAX - active.len();
        wants.extend(shared.state.lock().blocked(now).filter_map(|wanted| failed_want(&wanted)).take(room));
        let address = self.advertised(shared).await;
        let report = GatewayWants {
            address,
            wants,
            avoid: self.avoided.keys().take(CONTENT_GATEWAYS_MAX).cloned().collect(),
            prefetched: shared.state.lock().prefetched(),
            copied_bytes: shared.copied_bytes.swap(0, Ordering::Relaxed),
        };
        let plan: SitePlan = shared.ask(DeliveryRequest::Wants(report)).await?;

        shared.state.lock().set_prefetch(plan.prefetch, plan.pinned);
        self.neighbours.extend(plan.neighbours.into_iter().map(|(name, address)| (name, (address, now))));
        self.neighbours.retain(|_, (_, listed_at)| now < *listed_at + NEIGHBOUR_MEMORY);
        let mut sources: HashMap<ContentId, ContentSource> = plan.sources.into_iter().collect();
        for (id, running) in &self.running {
            let may_go_on = match running.neighbour {
                Some(_) => active.iter().any(|wanted| wanted.claim.content == *id),
                None => sources.get(id) == Some(&ContentSource::Node),
            };
            if !may_go_on {
                running.stop.cancel();
            }
        }
        let mut startable = Vec::new();
        for stored in active.iter().filter_map(|wanted| wanted.stored.clone()) {
            if let Some(source) = sources.remove(&stored.id).filter(|_| !self.running.contains_key(&stored.id)) {
                startable.push((stored, source));
            }
        }
        let mut searches = Vec::new();
        for (stored, source) in &startable {
            // The node tracks only unfinished contents, so query the neighbours for a complete copy before using the
            // uplink.
            let is_due = match source {
                ContentSource::Node => true,
                ContentSource::Wait => !self.searched.contains_key(&stored.id),
                ContentSource::Copy(_) | ContentSource::Follow(_) => false,
            };
            if is_due {
                self.searched.insert(stored.id, now);
            }
            searches.push(best_neighbour(
                if is_due { self.usable(source) } else { Vec::new() },
                stored.id,
                stored.have_bytes(),
            ));
        }
        let found = join_all(searches).await;
        for ((stored, source), found) in startable.into_iter().zip(found) {
            self.start(shared, stored, found.map_or(source, ContentSource::Copy));
        }
        Ok(())
    }

    /// Returns the neighbours to query for a content before falling back to `source`.
    fn usable(&self, source: &ContentSource) -> Vec<(GatewayName, SocketAddr)> {
        let is_excluded = |name| match source {
            ContentSource::Node => self.given_up.contains(name),
            _ => self.avoided.contains_key(name),
        };
        let usable = self.neighbours.iter().filter(|(name, _)| !is_excluded(*name));
        usable.take(CONTENT_GATEWAYS_MAX).map(|(name, (address, _))| (name.clone(), *address)).collect()
    }

    fn start(&mut self, shared: &Arc<CacheShared>, stored: Arc<StoredContent>, source: ContentSource) {
        let is_ahead = matches!(source, ContentSource::Copy(_));
        let (neighbour, address) = match source {
            ContentSource::Copy(name) | ContentSource::Follow(name) => {
                let Some(&(address, _)) = self.neighbours.get(&name) else { return };
                (Some(name), Some(address))
            }
            ContentSource::Node if self.running.values().all(|running| running.neighbour.is_some()) => (None, None),
            // Start no transfer: the node said to wait, or another fetch from the node is running. The end of that
            // fetch triggers the next poll.
            ContentSource::Node | ContentSource::Wait => return,
        };
        let shared = Arc::clone(shared);
        let stop = CancellationToken::new();
        self.running.insert(stored.id, Running { neighbour, stop: stop.clone() });
        self.tasks.spawn(async move {
            let result = match address {
                Some(address) => neighbour::copy(&shared, &stored, address, is_ahead, &stop).await,
                None => line::fetch(&shared, &stored, &stop).await.map(|()| true),
            };
            (stored.id, result)
        });
    }

    /// The address at which neighbours reach the server; `None` if the server is not listening, or if no IP address can
    /// be determined.
    async fn advertised(&mut self, shared: &CacheShared) -> Option<SocketAddr> {
        let bound = (*shared.address.lock())?;
        let given = shared.options.advertise.or(Some(bound.ip()).filter(|ip| !ip.is_unspecified()));
        let given = given.or_else(|| shared.gateway.status().lan_address);
        if given.is_none() && self.route.is_none() {
            // Behind an HTTP proxy, the box may have neither a route to the node nor DNS for its name.
            let peer = shared.gateway.http_proxy().map_or_else(|| shared.options.node.clone(), ToString::to_string);
            // Connecting a UDP socket selects the route, and sends nothing.
            let route = async {
                let socket = UdpSocket::bind((bound.ip(), 0)).await.ok()?;
                socket.connect(peer).await.ok()?;
                socket.local_addr().ok().map(|local| local.ip().to_canonical())
            };
            self.route = timeout(NEIGHBOUR_TIMEOUT, route).await.ok().flatten();
        }
        Some(SocketAddr::new(given.or(self.route)?, bound.port()))
    }
}

/// Returns the neighbour that has cached the most bytes of a content, if it has more than `have_bytes`.
async fn best_neighbour(
    neighbours: Vec<(GatewayName, SocketAddr)>,
    id: ContentId,
    have_bytes: u64,
) -> Option<GatewayName> {
    let mut probes = Vec::new();
    for (_, address) in &neighbours {
        probes.push(neighbour::cached_bytes(*address, id));
    }
    let cached = join_all(probes).await;
    let (most, (name, _)) = cached.into_iter().zip(neighbours).max()?;
    (most > Some(have_bytes)).then_some(name)
}

fn want(wanted: &Wanted, state: WantState) -> Want {
    let have_bytes = wanted.stored.as_ref().map_or(0, |stored| stored.have_bytes());
    Want { content: wanted.claim.content, have_bytes, is_prefetch: wanted.urgency == Urgency::Prefetch, state }
}

/// Converts a content's failure into a status report for the node, if operators should see the failure.
fn failed_want(wanted: &Wanted) -> Option<Want> {
    let state = match wanted.failure.as_ref()?.0 {
        ContentError::NotNamed => WantState::Denied(Denial::NotNamed),
        ContentError::Missing => WantState::Denied(Denial::Missing),
        ContentError::NoRoom { free_bytes, .. } => WantState::NoRoom(free_bytes),
        ContentError::Disk(_) => WantState::DiskFailed,
        ContentError::Unavailable(_) | ContentError::Damaged | ContentError::Signature(_) => return None,
    };
    Some(want(wanted, state))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_neighbour_that_failed_once_is_asked_again_only_before_the_line_is_used() {
        let (mut transfers, name) = (Transfers::default(), GatewayName::new("a").unwrap());
        transfers.neighbours.insert(name.clone(), (SocketAddr::from(([127, 0, 0, 1], 1)), Instant::now()));
        for expected in [[1, 1], [0, 1], [0, 0]] {
            assert_eq!(
                [ContentSource::Wait, ContentSource::Node].map(|source| transfers.usable(&source).len()),
                expected
            );
            transfers.avoid(name.clone());
        }
    }
}
