//! Routes MQTT devices to their cells. A node has one listener for the devices of all cells, and each device is served
//! by the leader of its site's cell.

use std::hash::{Hash as _, Hasher as _};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::{Instant, sleep_until};
use twin_consensus::peers::{ClusterMember, DeviceConnectionInfo};
use twin_core::command::TwinCommand;
use twin_core::credentials::DeviceCredentials;
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::{CellId, OwnerClock};
use twin_core::refusal::Refusal;
use twin_core::will::Will;
use twin_transports::credit::NodeLoad;
use twin_transports::frames::device::CallResult;
use twin_transports::frames::session::Heartbeat;
use twin_transports::link;
use twin_transports::server::{
    Downlink, GatewayCredential, SessionBackend, SessionGrant, TwinWatcher, VerifiedHello, WatchGuard,
};

use crate::FIRST_CELL;
use crate::cell::CellHandle;
use crate::cell::session_backend::GatewayBackend;
use crate::limits::DEVICE_LEADER_CHECK_INTERVAL;
use crate::node::NodeHandle;
use crate::node::routing::NodeRole;

/// Routes the requests of MQTT devices to this node's replicas of their cells. Cheap to clone.
#[derive(Clone)]
pub struct DeviceCells {
    own: CellHandle,
    /// Whether all calls go to `own`, without routing by twin or site.
    is_single_cell: bool,
}

impl DeviceCells {
    /// Creates a router over all cells of a node.
    pub fn new(node: &NodeHandle) -> Self {
        Self { own: node.first_cell(), is_single_cell: false }
    }

    /// This node's replica of the twin's cell. `None` means that the caller should use `own`.
    fn of_twin(&self, twin: &TwinId) -> Option<CellHandle> {
        if self.is_single_cell || !self.own.registry().has_further_cells() {
            return None;
        }
        self.own.node().cell(self.own.registry().cell_of_twin(twin).ok()?)
    }

    /// This node's replica of the site's cell. `None` means that the caller should use `own`.
    fn of_site(&self, site: &SiteId) -> Option<CellHandle> {
        if self.is_single_cell || !self.own.registry().has_further_cells() {
            return None;
        }
        self.own.node().cell(self.own.registry().cell_of_site(site).ok()??)
    }

    /// The gateway backend of `cell`, or of `own` if `cell` is `None`.
    fn backend(&self, cell: Option<CellHandle>) -> GatewayBackend {
        GatewayBackend { cell: cell.unwrap_or_else(|| self.own.clone()) }
    }

    /// Reads a device's credentials from the local replica. Refused while the device's site is moving between cells,
    /// since the row that disables the device may be missing during the move.
    pub fn credentials(&self, device: &TwinId) -> Result<DeviceCredentials, Refusal> {
        let part = self.of_twin(device);
        let part = part.as_ref().unwrap_or(&self.own);
        let check_open = || part.directory.closed_to(device, None).map_or(Ok(()), Err);
        check_open()?;
        let credentials = part.mqtt_devices().device_credentials(device)?;
        check_open().map(|()| credentials)
    }

    /// Makes this node the gateway of a site's MQTT devices. Called when a group credential admits a device. Does
    /// nothing if an operator has deleted that gateway, since the deletion is meant to lock out the site's devices.
    pub async fn serve_site(&self, site: &SiteId) -> Result<(), Refusal> {
        let cell = self.of_site(site).unwrap_or_else(|| self.own.clone());
        let Some((name, product_key)) = &cell.node.options.mqtt_gateway else { return Ok(()) };
        if cell.gateways.row(&GatewayId { site: site.clone(), name: name.clone() })?.is_none() {
            cell.mqtt_devices().serve_mqtt_devices(site, name, product_key).await?;
        }
        Ok(())
    }

    /// The site of an AWS Device Shadow client; see [`crate::MqttDevices::site_of_aws_client`].
    pub fn site_of_aws_client(&self, sha256: &[u8; 32]) -> Result<Option<SiteId>, Refusal> {
        let site = self.own.registry().registered_site_of_certificate(sha256)?;
        let part = site.and_then(|site| self.of_site(&site));
        part.as_ref().unwrap_or(&self.own).mqtt_devices().site_of_aws_client(sha256)
    }

    /// Whether the AWS client with this certificate may read and change `thing` (AWS's term for a device).
    pub fn may_access_thing(&self, sha256: &[u8; 32], thing: &TwinId) -> Result<bool, Refusal> {
        let site = self.own.registry().registered_site_of_certificate(sha256)?;
        let part = site.and_then(|site| self.of_site(&site));
        part.as_ref().unwrap_or(&self.own).mqtt_devices().may_access_thing(sha256, thing)
    }

    /// Returns the thing that a client's certificate is registered for, if there is exactly one. `None` if the
    /// certificate has no things, has several, or covers its whole site.
    ///
    /// If `named` is one of the certificate's things, returns `named` even if there are several.
    pub fn only_thing(&self, sha256: &[u8; 32], named: Option<&TwinId>) -> Result<Option<TwinId>, Refusal> {
        let site = self.own.registry().registered_site_of_certificate(sha256)?;
        let part = site.and_then(|site| self.of_site(&site));
        part.as_ref().unwrap_or(&self.own).directory.aws_clients().only_thing(sha256, named)
    }

    /// A device's stored will, from the local replica.
    pub fn will(&self, device: &TwinId) -> Result<Option<Will>, Refusal> {
        self.of_twin(device).as_ref().unwrap_or(&self.own).mqtt_devices().will(device)
    }

    /// The cells that this node leads.
    fn led_here(&self) -> Vec<CellHandle> {
        let parts = self.own.node().replicas().into_iter().map(|(_, part)| part);
        parts.filter(|part| part.led_term().is_some()).collect()
    }

    /// A hash that changes whenever this node gains or loses the leadership of a cell, or a site with MQTT wills moves
    /// into a cell that it leads. `None` if this node leads no cell.
    pub fn lead(&self) -> Option<u64> {
        let lead = |part: &CellHandle| (part.id(), part.led_term(), part.arrivals_of_wills.load(Ordering::Relaxed));
        let led: Vec<_> = self.led_here().iter().map(lead).collect();
        let mut hasher = std::hash::DefaultHasher::new();
        led.hash(&mut hasher);
        (!led.is_empty()).then(|| hasher.finish())
    }

    /// The MQTT wills that were stored under earlier leaderships of the cells that this node leads. Each comes with the
    /// `OwnerClock` that identifies its cell's current leadership.
    pub async fn wills_left(&self) -> Result<Vec<(TwinId, Will, OwnerClock)>, Refusal> {
        let mut left = Vec::new();
        for part in self.led_here() {
            let owner = part.directory.time()?.owner;
            let mut after = None;
            loop {
                let page = part.mqtt_devices().wills_left(after).await?;
                left.extend(page.wills.into_iter().map(|(device, will)| (device, will, owner)));
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(left)
    }

    /// The cell that serves a device.
    pub fn cell_of_device(&self, device: &TwinId) -> CellId {
        self.own.registry().cell_of_twin(device).unwrap_or(FIRST_CELL)
    }

    /// The cell that serves the AWS Device Shadow client with this certificate.
    pub fn cell_of_certificate(&self, sha256: &[u8; 32]) -> CellId {
        let site = self.own.registry().registered_site_of_certificate(sha256).ok().flatten();
        site.and_then(|site| self.own.registry().cell_of_site(&site).ok()?).unwrap_or(FIRST_CELL)
    }

    /// A read barrier: resolves once this node can read everything that was committed to `cell` and to the registry
    /// before the call. Refused if this node cannot confirm that it leads the cell.
    pub async fn committed_before(&self, cell: CellId) -> Result<(), Refusal> {
        let part = self.own.node().cell(cell).ok_or_else(twin_consensus::refusals::owner_changed)?;
        part.committed_before().await?;
        self.own.registry().wait_until_current().await
    }

    /// Returns a retryable refusal if an AWS client's site is not in `cell`, or is moving.
    pub fn check_client_is_in(&self, cell: CellId, sha256: &[u8; 32]) -> Result<(), Refusal> {
        let Some(site) = self.own.registry().registered_site_of_certificate(sha256)? else { return Ok(()) };
        let part = self.own.node().cell(cell).ok_or_else(twin_consensus::refusals::owner_changed)?;
        part.mqtt_devices().enter_site(&site).map(drop)
    }

    /// Opens a connection to the MQTT server of the cell's leader, on behalf of a device. Returns the stream, and a
    /// future that resolves when the connected node no longer leads the cell.
    pub async fn open_device(
        &self,
        cell: CellId,
        client: DeviceConnectionInfo,
    ) -> io::Result<(Box<dyn link::ByteStream>, impl Future<Output = ()> + Send + use<>)> {
        let not_led = || {
            io::Error::new(
                io::ErrorKind::NotConnected,
                "cannot forward the MQTT connection: the leader of the nodes that store the device's twin is unknown",
            )
        };
        let Some(leader) = leader(self.own.node(), cell) else { return Err(not_led()) };
        let peers = self.own.node.peers.as_ref().ok_or_else(not_led)?;
        let stream = peers.open_device(leader.replica, client).await?;
        let node = self.own.node().clone();
        let changed = async move {
            // Poll, since this node may have no replica of the cell, and then learns of a new leader only by asking.
            while self::leader(&node, cell).is_some_and(|now| now.node == leader.node) {
                sleep_until(Instant::now() + DEVICE_LEADER_CHECK_INTERVAL).await;
            }
        };
        Ok((stream, changed))
    }
}

/// The cell's leader, if it is known and is another node.
fn leader(node: &NodeHandle, cell: CellId) -> Option<ClusterMember> {
    match node.role_in(cell) {
        NodeRole::Standby { active } => active,
        NodeRole::Active | NodeRole::TakingOver => None,
    }
}

impl SessionBackend for DeviceCells {
    fn serving(&self, site: &SiteId) -> Option<Arc<Self>> {
        let own = self.of_site(site)?;
        Some(Arc::new(Self { own, is_single_cell: true }))
    }

    async fn credential(&self, gateway: &GatewayId) -> Result<Option<GatewayCredential>, Refusal> {
        self.backend(self.of_site(&gateway.site)).credential(gateway).await
    }

    fn device_message_refused(&self, gateway: &GatewayId, device: &str, how: &str) {
        self.backend(None).device_message_refused(gateway, device, how);
    }

    async fn open_session(&self, hello: VerifiedHello, downlink: Arc<dyn Downlink>) -> Result<SessionGrant, Refusal> {
        self.backend(self.of_site(&hello.gateway.site)).open_session(hello, downlink).await
    }

    fn close_session(&self, gateway: &GatewayId, session: u64) {
        self.backend(self.of_site(&gateway.site)).close_session(gateway, session);
    }

    fn submit(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        self.backend(self.of_twin(twin)).submit(twin, command, bytes, reply);
    }

    fn submit_urgent(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        self.backend(self.of_twin(twin)).submit_urgent(twin, command, bytes, reply);
    }

    fn watch(&self, twin: &TwinId, watcher: Arc<dyn TwinWatcher>) -> Option<WatchGuard> {
        self.backend(self.of_twin(twin)).watch(twin, watcher)
    }

    fn call_answered(&self, gateway: &GatewayId, result: CallResult) {
        self.backend(self.of_site(&gateway.site)).call_answered(gateway, result);
    }

    fn load(&self) -> NodeLoad {
        self.backend(None).load()
    }

    fn heartbeat(&self, gateway: &GatewayId, session: u64, heartbeat: Heartbeat) {
        self.backend(self.of_site(&gateway.site)).heartbeat(gateway, session, heartbeat);
    }
}
