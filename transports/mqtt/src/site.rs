//! The virtual gateway through which the node serves a site's MQTT devices.
//!
//! The gateway gets a new outbox id whenever the node starts to serve the site, like a gateway whose disk was replaced.
//! Each connection of a device is a new `Stay`. Twins can therefore treat these devices like the devices of any other
//! gateway.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use twin_core::command::{LatestAttachment, MessageSender};
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::limits::CALL_BYTES_MAX;
use twin_core::numbers::{Boot, OutboxId, Stay, Version};
use twin_core::op::Op;
use twin_core::refusal::Refusal;
use twin_transports::entropy::{SystemEntropy, random_array};
use twin_transports::frames::device::Call;
use twin_transports::link::LinkRoute;
use twin_transports::server::{CallPayloadLimits, Downlink, SessionBackend, VerifiedHello};

use crate::ended::{DELETED, REPLACED};
use crate::limits::{CERTIFICATE_CLIENTS_MAX, UPDATES_BYTES_MAX};
use crate::link::DeviceMailbox;

/// The name of the gateway that serves a site's MQTT devices.
pub const GATEWAY_NAME: &str = "mqtt";
/// The product key in the stored record of the `mqtt` gateway. Nobody knows that record's secret, so no real gateway
/// can open a session under its name.
pub const PRODUCT_KEY: &str = "mqtt";

/// Identifies an AWS client within a site.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClientKey {
    /// SHA-256 of the public key of the client's certificate.
    pub(crate) certificate: [u8; 32],
    /// The client id that the client chose.
    pub(crate) id: Arc<str>,
}

/// The virtual gateway that serves a site's MQTT devices. An instance lasts for one gateway session.
#[derive(Debug)]
pub(crate) struct SiteGateway {
    gateway: GatewayId,
    outbox: OutboxId,
    stays: AtomicU64,
    links: Mutex<HashMap<TwinId, Arc<DeviceMailbox>>>,
    clients: Mutex<HashMap<ClientKey, Arc<DeviceMailbox>>>,
    provisioning: Mutex<HashMap<TwinId, Arc<DeviceMailbox>>>,
    /// Memory budget for queued updates of `desired`, in bytes and shared by all sites.
    budget: Arc<Semaphore>,
    closed: CancellationToken,
}

impl SiteGateway {
    pub(crate) fn new(gateway: GatewayId, outbox: OutboxId, budget: Arc<Semaphore>) -> Self {
        Self {
            gateway,
            outbox,
            stays: AtomicU64::new(0),
            links: Mutex::default(),
            clients: Mutex::default(),
            provisioning: Mutex::default(),
            budget,
            closed: CancellationToken::new(),
        }
    }

    pub(crate) fn gateway(&self) -> &GatewayId {
        &self.gateway
    }

    /// Registers an AWS client's connection, as [`Self::enter`] does for a device.
    pub(crate) fn enter_client(
        &self,
        client: &ClientKey,
        peer: SocketAddr,
    ) -> Result<(Arc<DeviceMailbox>, Option<Arc<DeviceMailbox>>), Refusal> {
        let entered = self.put(&self.clients, client, peer)?;
        // Limit the connections per certificate. Clients choose their own ids, so one certificate could otherwise take
        // all connection slots.
        let clients = self.clients.lock();
        let same = || clients.iter().filter(|(key, _)| key.certificate == client.certificate).map(|(_, link)| link);
        if same().count() > CERTIFICATE_CLIENTS_MAX
            && let Some(oldest) = same().min_by_key(|link| link.number)
        {
            oldest.end("too many connections with this certificate: closing the oldest");
        }
        drop(clients);
        Ok(entered)
    }

    /// Unregisters an AWS client's connection, as [`Self::leave`] does for a device.
    pub(crate) fn leave_client(&self, client: &ClientKey, link: &DeviceMailbox) {
        take(&self.clients, client, link);
    }

    /// Registers a device's connection. Returns its mailbox, and the mailbox of the older connection that it replaces,
    /// if any.
    pub(crate) fn enter(
        &self,
        device: &TwinId,
        peer: SocketAddr,
    ) -> Result<(Arc<DeviceMailbox>, Option<Arc<DeviceMailbox>>), Refusal> {
        self.put(&self.links, device, peer)
    }

    /// Registers a device's provisioning connection, and ends its previous provisioning connection, so that one device
    /// cannot take all slots.
    pub(crate) fn enter_provisioning(&self, device: &TwinId, peer: SocketAddr) -> Result<Arc<DeviceMailbox>, Refusal> {
        let (link, before) = self.put(&self.provisioning, device, peer)?;
        if let Some(before) = before {
            before.end(REPLACED);
        }
        Ok(link)
    }

    /// Unregisters a provisioning connection, as [`Self::leave`] does for a hub connection.
    pub(crate) fn leave_provisioning(&self, device: &TwinId, link: &DeviceMailbox) {
        take(&self.provisioning, device, link);
    }

    fn put<K: Clone + Eq + Hash>(
        &self,
        links: &Mutex<HashMap<K, Arc<DeviceMailbox>>>,
        who: &K,
        peer: SocketAddr,
    ) -> Result<(Arc<DeviceMailbox>, Option<Arc<DeviceMailbox>>), Refusal> {
        let mut links = links.lock();
        if self.closed.is_cancelled() {
            return Err(closed());
        }
        let link = Arc::new(DeviceMailbox::new(self.stays.fetch_add(1, Ordering::Relaxed) + 1, peer));
        let before = links.insert(who.clone(), link.clone());
        Ok((link, before))
    }

    /// Unregisters a device's connection, unless a newer one has replaced it.
    pub(crate) fn leave(&self, device: &TwinId, link: &DeviceMailbox) {
        take(&self.links, device, link);
    }

    /// Returns the sender identity (gateway, outbox and `Stay`) for the messages that arrive on this connection.
    pub(crate) fn sender(&self, link: &DeviceMailbox) -> MessageSender {
        let stay = Stay { boot: Boot::new(link.number), counter: 1 };
        MessageSender { gateway: self.gateway.clone(), outbox: self.outbox, stay }
    }

    /// All connected devices of the site.
    fn connected(&self) -> Vec<(SiteId, TwinId, Arc<DeviceMailbox>)> {
        self.links
            .lock()
            .iter()
            .map(|(device, link)| (self.gateway.site.clone(), device.clone(), link.clone()))
            .collect()
    }

    pub(crate) fn link(&self, device: &TwinId) -> Option<Arc<DeviceMailbox>> {
        self.links.lock().get(device).cloned()
    }
}

impl Downlink for SiteGateway {
    fn desired_changed(&self, twin: &TwinId) {
        if let Some(link) = self.link(twin) {
            link.desired_changed();
        }
    }

    fn desired_became(&self, twin: &TwinId, version: Version, ops: &[Op]) {
        if let Some(link) = self.link(twin) {
            link.desired_became(version, ops, &self.budget);
        }
    }

    fn roamed(&self, twin: &TwinId, held: LatestAttachment) {
        if let Some(link) = self.link(twin) {
            link.end(&format!("gateway {} now serves the device", held.gateway));
        }
    }

    fn deleted(&self, twin: &TwinId) {
        if let Some(link) = self.link(twin) {
            link.end(DELETED);
        }
    }

    fn serves(&self, device: &TwinId) -> bool {
        self.link(device).is_some()
    }

    fn call_payloads(&self) -> CallPayloadLimits {
        CallPayloadLimits { bytes_max: CALL_BYTES_MAX, any_json: true }
    }

    fn call(&self, call: Call) -> bool {
        self.link(&call.twin).is_some_and(|link| link.call(call))
    }

    fn close(&self, code: &'static str, message: &str) {
        let (links, clients) = {
            let mut links = self.links.lock();
            let mut clients = self.clients.lock();
            self.closed.cancel();
            (std::mem::take(&mut *links), std::mem::take(&mut *clients))
        };
        tracing::info!(gateway = %self.gateway, code, message, devices = links.len(), "site's MQTT session closed; disconnecting its devices");
        for link in links.into_values().chain(clients.into_values()) {
            link.end(message);
        }
    }
}

/// Removes a connection from the map, unless a newer one has replaced it.
fn take<K: Eq + Hash>(links: &Mutex<HashMap<K, Arc<DeviceMailbox>>>, who: &K, link: &DeviceMailbox) {
    let mut links = links.lock();
    if links.get(who).is_some_and(|current| current.number == link.number) {
        links.remove(who);
    }
}

fn closed() -> Refusal {
    Refusal::Unavailable {
        message: "the node is resetting the MQTT connections of this site; connect again".into(),
        retry_after_ms: 100,
    }
}

/// A guard for the session of a site's gateway. Dropping it closes the session.
struct SiteSession<B: SessionBackend> {
    site: Arc<SiteGateway>,
    number: u64,
    backend: Arc<B>,
}

impl<B: SessionBackend> Drop for SiteSession<B> {
    fn drop(&mut self) {
        self.backend.close_session(&self.site.gateway, self.number);
    }
}

type SiteSessionSlot<B> = Arc<tokio::sync::Mutex<Option<SiteSession<B>>>>;

/// The gateways of the sites whose MQTT clients this node serves or has served.
pub(crate) struct SiteGateways<B: SessionBackend> {
    backend: Arc<B>,
    /// The gateway sessions, at most one per site.
    by_id: Mutex<HashMap<SiteId, SiteSessionSlot<B>>>,
    /// Memory budget for queued updates of `desired`, which every [`SiteGateway`] shares.
    budget: Arc<Semaphore>,
}

impl<B: SessionBackend> SiteGateways<B> {
    pub(crate) fn new(backend: Arc<B>) -> Self {
        Self { backend, by_id: Mutex::default(), budget: Arc::new(Semaphore::new(UPDATES_BYTES_MAX)) }
    }

    /// Returns the site's gateway, and opens a session for it if necessary.
    pub(crate) async fn open(&self, site: &SiteId, listener: SocketAddr) -> Result<Arc<SiteGateway>, Refusal> {
        let opened = self.by_id.lock().entry(site.clone()).or_default().clone();
        let mut opened = opened.lock().await;
        if let Some(session) = opened.as_ref().filter(|session| !session.site.closed.is_cancelled()) {
            return Ok(session.site.clone());
        }
        // Close the old session before the next one opens.
        *opened = None;
        let session = self.begin(site, listener).await?;
        Ok(opened.insert(session).site.clone())
    }

    /// All connected devices of all sites.
    pub(crate) fn connected(&self) -> Vec<(SiteId, TwinId, Arc<DeviceMailbox>)> {
        let of_site = |opened: &SiteSessionSlot<B>| {
            // Skip a site whose lock is held by `open`. Usually its session is still being opened and has no devices
            // yet.
            let opened = opened.try_lock().ok()?;
            Some(opened.as_ref()?.site.connected())
        };
        self.by_id.lock().values().filter_map(of_site).flatten().collect()
    }

    /// Closes the connections of all devices and AWS clients, with this reason.
    pub(crate) fn close(&self, why: &str) {
        for opened in self.by_id.lock().values() {
            // Skip a site whose lock is held by `open`. Usually its session is still being opened and has no devices
            // yet.
            if let Ok(Some(session)) = opened.try_lock().as_deref() {
                session.site.close("stopping", why);
            }
        }
    }

    async fn begin(&self, site: &SiteId, listener: SocketAddr) -> Result<SiteSession<B>, Refusal> {
        let name = GatewayName::new(GATEWAY_NAME).map_err(|error| Refusal::Invalid { message: error.to_string() })?;
        let gateway = GatewayId { site: site.clone(), name: name.clone() };
        let credential = self.backend.credential(&gateway).await?.filter(|row| row.product_key == PRODUCT_KEY);
        let Some(credential) = credential else {
            return Err(Refusal::GatewayNotFound { site: site.clone(), name });
        };

        let entropy = SystemEntropy::new();
        let random = || random_array(&entropy).map_err(|error| Refusal::Invalid { message: error.to_string() });
        let outbox = OutboxId(random()?);
        let hello = VerifiedHello {
            gateway: gateway.clone(),
            outbox,
            boot: Boot::new(1),
            boot_nonce: random()?,
            agent: concat!("twind MQTT/", env!("CARGO_PKG_VERSION")).to_owned(),
            peer: listener.to_string(),
            key: credential.key,
            ends_at: None,
            way: LinkRoute::Direct,
            lan: None,
            follows_outage: false,
        };

        let site = Arc::new(SiteGateway::new(gateway, outbox, self.budget.clone()));
        let grant = self.backend.open_session(hello, site.clone()).await?;
        Ok(SiteSession { site, number: grant.session, backend: self.backend.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_connection_limit_closes_the_oldest() {
        let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new(GATEWAY_NAME).unwrap() };
        let site = SiteGateway::new(gateway, OutboxId([7; 16]), Arc::new(Semaphore::new(0)));
        let enter = |certificate: u8, id: usize| {
            let client = ClientKey { certificate: [certificate; 32], id: id.to_string().into() };
            site.enter_client(&client, ([10, 0, 0, 1], 1).into()).unwrap().0
        };
        let other = enter(2, 0);
        let links: Vec<_> = (0..CERTIFICATE_CLIENTS_MAX).map(|id| enter(1, id)).collect();
        assert!(links.iter().all(|link| link.why_ended().is_none()), "a fleet may share one");
        let newest = enter(1, CERTIFICATE_CLIENTS_MAX);
        assert!(links[0].why_ended().unwrap().contains("too many connections"));
        let others = links[1..].iter().chain([&other, &newest]);
        assert!(others.into_iter().all(|link| link.why_ended().is_none()));
    }
}
