//! All cells, as devices that speak MQTT see them. A node has one listener for the devices of every cell: each device is served where the cell is led
//! that has its site.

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
    Downlink, GatewayCredential, SessionBackend, SessionGrant, SubmittedMessage, TwinWatcher, VerifiedHello, WatchGuard,
};

use super::cluster::Cluster;
use crate::FIRST_CELL;
use crate::limits::DEVICE_LEADER_LOOK_INTERVAL;
use crate::routing::NodeRole;

/// The cells to which this node's MQTT devices belong. Cheap to clone.
#[derive(Clone)]
pub struct DeviceCells {
    cluster: Cluster,
    /// Everything is for the cell of the handle.
    is_of_one: bool,
}

impl DeviceCells {
    /// Covers all cells, given this node's part of the first one.
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, is_of_one: false }
    }

    /// This node's part of the cell that has a twin; `None`: that of the handle.
    fn of_twin(&self, twin: &TwinId) -> Option<Cluster> {
        if self.is_of_one || !self.cluster.has_further_cells() {
            return None;
        }
        self.cluster.part_of(self.cluster.cell_of_twin(twin).ok()?)
    }

    /// This node's replica of the site's cell, if there are several cells and it has one.
    fn of_site(&self, site: &SiteId) -> Option<Cluster> {
        if self.is_of_one || !self.cluster.has_further_cells() {
            return None;
        }
        self.cluster.part_of(self.cluster.cell_of_site(site).ok()??)
    }

    /// Credentials that let a device in, as committed and applied here. Refused while its site is between two cells, where a row that
    /// locks it out may be missing.
    pub fn credentials(&self, device: &TwinId) -> Result<DeviceCredentials, Refusal> {
        let part = self.of_twin(device);
        let part = part.as_ref().unwrap_or(&self.cluster);
        let check_open = || part.inner.directory.closed_to(device, None).map_or(Ok(()), Err);
        check_open()?;
        let credentials = part.device_credentials(device)?;
        check_open().map(|()| credentials)
    }

    /// The site of a client of AWS's device shadows: see [`Cluster::site_of_aws_client`].
    pub fn site_of_aws_client(&self, sha256: &[u8; 32]) -> Result<Option<SiteId>, Refusal> {
        let site = self.cluster.registered_site_of_certificate(sha256)?;
        let part = site.and_then(|site| self.of_site(&site));
        part.as_ref().unwrap_or(&self.cluster).site_of_aws_client(sha256)
    }

    /// May that client read and change this thing?
    pub fn may_touch(&self, sha256: &[u8; 32], thing: &TwinId) -> Result<bool, Refusal> {
        let site = self.cluster.registered_site_of_certificate(sha256)?;
        let part = site.and_then(|site| self.of_site(&site));
        part.as_ref().unwrap_or(&self.cluster).may_touch(sha256, thing)
    }

    /// The will that is kept of a device, as committed and applied here.
    pub fn will(&self, device: &TwinId) -> Result<Option<Will>, Refusal> {
        self.of_twin(device).as_ref().unwrap_or(&self.cluster).will(device)
    }

    /// This node's parts of the cells that it leads.
    fn led_here(&self) -> Vec<Cluster> {
        let parts = self.cluster.parts().into_iter().map(|(_, part)| part);
        parts.filter(|part| part.led_term().is_some()).collect()
    }

    /// A number that changes whenever this node begins to lead a cell, or ends, or gets wills from another; `None`: it leads none.
    pub fn lead(&self) -> Option<u64> {
        let lead = |part: &Cluster| (part.id(), part.led_term(), part.inner.arrivals_of_wills.load(Ordering::Relaxed));
        let led: Vec<_> = self.led_here().iter().map(lead).collect();
        let mut hasher = std::hash::DefaultHasher::new();
        led.hash(&mut hasher);
        (!led.is_empty()).then(|| hasher.finish())
    }

    /// Wills that devices of the cells led here left while another node led them, or this one under an earlier lead. Each comes with the
    /// present lead of its cell.
    pub async fn wills_left(&self) -> Result<Vec<(TwinId, Will, OwnerClock)>, Refusal> {
        let mut left = Vec::new();
        for part in self.led_here() {
            let (owner, mut after) = (part.inner.directory.time()?.owner, None);
            loop {
                let page = part.wills_left(after).await?;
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
        self.cluster.cell_of_twin(device).unwrap_or(FIRST_CELL)
    }

    /// The cell that serves a client of AWS's device shadows.
    pub fn cell_of_certificate(&self, sha256: &[u8; 32]) -> CellId {
        let site = self.cluster.registered_site_of_certificate(sha256).ok().flatten();
        site.and_then(|site| self.cluster.cell_of_site(&site).ok()?).unwrap_or(FIRST_CELL)
    }

    /// Resolves once everything can be read here of a cell that was committed before the call, and of the registry. Refused where another node may lead
    /// the cell by now.
    pub async fn committed_before(&self, cell: CellId) -> Result<(), Refusal> {
        let part = self.cluster.part_of(cell).ok_or_else(twin_consensus::refusals::owner_changed)?;
        part.committed_before().await?;
        self.cluster.registry_is_current().await
    }

    /// Refuses for a moment where the site of a client of AWS's device shadows is not in this cell, or is on its way.
    pub fn check_client_is_in(&self, cell: CellId, sha256: &[u8; 32]) -> Result<(), Refusal> {
        let Some(site) = self.cluster.registered_site_of_certificate(sha256)? else { return Ok(()) };
        let part = self.cluster.part_of(cell).ok_or_else(twin_consensus::refusals::owner_changed)?;
        part.enter_site(&site).map(drop)
    }

    /// Opens a connection to what serves devices on the node that leads a cell, on behalf of one. The future resolves when another node leads it, or none.
    pub async fn open_device(
        &self,
        cell: CellId,
        client: DeviceConnectionInfo,
    ) -> io::Result<(Box<dyn link::ByteStream>, impl Future<Output = ()> + Send + use<>)> {
        let not_led = || io::Error::new(io::ErrorKind::NotConnected, "no other node leads the device's cell");
        let Some(leader) = leader(&self.cluster, cell) else { return Err(not_led()) };
        let peers = self.cluster.inner.node.peers.as_ref().ok_or_else(not_led)?;
        let stream = peers.open_device(leader.replica, client).await?;
        let cluster = self.cluster.clone();
        let changed = async move {
            // This node may have no part in the cell, and then hears of a new leader by asking.
            while self::leader(&cluster, cell).is_some_and(|now| now.node == leader.node) {
                sleep_until(Instant::now() + DEVICE_LEADER_LOOK_INTERVAL).await;
            }
        };
        Ok((stream, changed))
    }
}

/// The other node that leads a cell, if one is known to.
fn leader(cluster: &Cluster, cell: CellId) -> Option<ClusterMember> {
    match cluster.role_in(cell) {
        NodeRole::Standby { active } => active,
        NodeRole::Active | NodeRole::TakingOver => None,
    }
}

/// **Invariant:** what is handed on goes to the cell as to a [`SessionBackend`], which checks who may have a twin. `Cluster` has methods of the same names for back
/// offices, which may do more.
impl SessionBackend for DeviceCells {
    fn serving(&self, site: &SiteId) -> Option<Arc<Self>> {
        let cluster = self.of_site(site)?;
        Some(Arc::new(Self { cluster, is_of_one: true }))
    }

    async fn credential(&self, gateway: &GatewayId) -> Result<Option<GatewayCredential>, Refusal> {
        SessionBackend::credential(self.of_site(&gateway.site).as_ref().unwrap_or(&self.cluster), gateway).await
    }

    fn device_message_refused(&self, gateway: &GatewayId, device: &str, how: &str) {
        SessionBackend::device_message_refused(&self.cluster, gateway, device, how);
    }

    async fn open_session(&self, hello: VerifiedHello, downlink: Arc<dyn Downlink>) -> Result<SessionGrant, Refusal> {
        SessionBackend::open_session(
            self.of_site(&hello.gateway.site).as_ref().unwrap_or(&self.cluster),
            hello,
            downlink,
        )
        .await
    }

    fn close_session(&self, gateway: &GatewayId, session: u64) {
        SessionBackend::close_session(self.of_site(&gateway.site).as_ref().unwrap_or(&self.cluster), gateway, session);
    }

    fn submit(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        SessionBackend::submit(self.of_twin(twin).as_ref().unwrap_or(&self.cluster), twin, command, bytes, reply);
    }

    fn submit_urgent(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        SessionBackend::submit_urgent(
            self.of_twin(twin).as_ref().unwrap_or(&self.cluster),
            twin,
            command,
            bytes,
            reply,
        );
    }

    fn submit_all(&self, batch: Vec<SubmittedMessage>) {
        for SubmittedMessage { twin, command, bytes, reply } in batch {
            self.submit(&twin, command, bytes, reply);
        }
    }

    fn watch(&self, twin: &TwinId, watcher: Arc<dyn TwinWatcher>) -> Option<WatchGuard> {
        SessionBackend::watch(self.of_twin(twin).as_ref().unwrap_or(&self.cluster), twin, watcher)
    }

    fn call_answered(&self, gateway: &GatewayId, result: CallResult) {
        SessionBackend::call_answered(self.of_site(&gateway.site).as_ref().unwrap_or(&self.cluster), gateway, result);
    }

    fn load(&self) -> NodeLoad {
        SessionBackend::load(&self.cluster)
    }

    fn heartbeat(&self, gateway: &GatewayId, session: u64, heartbeat: Heartbeat) {
        SessionBackend::heartbeat(
            self.of_site(&gateway.site).as_ref().unwrap_or(&self.cluster),
            gateway,
            session,
            heartbeat,
        );
    }
}
