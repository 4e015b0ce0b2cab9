//! A cell's devices: their sessions, credentials and counts.

use twin_core::credentials::DeviceCredentials;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::limits::TAKEOVER_AFTER;
use twin_core::refusal::Refusal;

use crate::AdmissionTerms;
use crate::cell::MethodCall;
use crate::cell::gateways::MethodAnswer;
use crate::feature::FeatureContext;
use crate::registry::directory::EnrolmentPolicy;

/// The devices of a cell that this node leads.
#[derive(Clone, Copy)]
pub struct Devices<'a>(pub &'a FeatureContext);

impl Devices<'_> {
    /// Calls a method of a device, at most once.
    pub async fn call_method(self, twin: &TwinId, call: MethodCall) -> Result<MethodAnswer, Refusal> {
        self.0.cell.call_method(twin, call).await
    }

    /// Admits a new twin and counts it against the limit in `terms`, or returns the reason for not admitting it. An
    /// outer error means that no decision was reached.
    pub async fn admit(
        self,
        twin: &TwinId,
        site: &SiteId,
        terms: AdmissionTerms,
    ) -> Result<Result<(), &'static str>, Refusal> {
        if self.0.cell.directory.open_site(site)?.enrolment == EnrolmentPolicy::List {
            return Ok(Err("the site's enrolment is `list`"));
        }
        self.0.cell.admit_device(twin, site, terms).await
    }

    /// The site's new devices whose admission is waiting for a cell that is down, ordered by id.
    pub fn waiting(self, site: &SiteId) -> Vec<TwinId> {
        self.0.cell.waiting_devices(site)
    }

    /// Takes the ids of the twins that were deleted while the gateway's current session served them. `None` if there
    /// were too many to record, or there is no session.
    pub fn take_deleted_twins(self, gateway: &GatewayId) -> Option<Vec<TwinId>> {
        self.0.cell.sessions.take_deleted(gateway)
    }

    /// The number of twins created in a site since this method was first called for it on this node.
    pub fn twins_created(self, site: &SiteId) -> u64 {
        self.0.cell.sessions.creations(site)
    }

    /// Whether a disconnected device is likely to reconnect soon, because its gateway's session has just ended or this
    /// node has just become the leader.
    pub fn may_reconnect(self, gateway: &GatewayId, twin: &TwinId) -> Result<bool, Refusal> {
        let time = self.0.cell.store.time()?;
        let is_new_leader = time.now.saturating_sub(time.begun) < TAKEOVER_AFTER;
        Ok(is_new_leader || !self.0.cell.observers.is_away(gateway, twin, time.begun))
    }

    /// A device's own MQTT credentials.
    pub fn device_credentials(self, device: &TwinId) -> Result<DeviceCredentials, Refusal> {
        self.0.cell.directory.device_credentials(device)
    }

    /// Whether the site's devices have MQTT keys derived from the master key.
    pub fn has_derived_keys(self, site: &SiteId) -> Result<bool, Refusal> {
        let Some((name, product_key)) = &self.0.cell.node.options.mqtt_gateway else { return Ok(false) };
        Ok(self.0.cell.mqtt_devices().master_key_of_site(site, name, product_key)?.is_some())
    }

    /// See [`crate::CellHandle::count_twins`].
    pub async fn count_twins(self) -> Result<std::collections::BTreeMap<SiteId, crate::SiteCounts>, Refusal> {
        self.0.cell.count_twins().await
    }
}
