//! Handles devices without a twin. A device is admitted if a feature's hook accepts it, for example through a template.
//! Otherwise it is listed as an unknown device.
//!
//! Admission is tried only after an attach has found no twin, so it adds no cost for known devices. The limit on
//! admissions is enforced by counting the site's twins whose ids match the admission's id pattern, so no counter has to
//! be stored.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use twin_core::id_pattern::IdPattern;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, site_twin};

use crate::cell::{CellHandle, check_lists};
use crate::limits::{ADMISSION_COUNT_KEPT, RETRY_CELL_MS, UNKNOWN_DEVICE_KEPT, UNKNOWN_DEVICES_MAX};
use crate::rows::unreadable;
use crate::run_blocking;

/// The terms on which a device is admitted.
#[derive(Clone, Debug)]
pub struct AdmissionTerms {
    /// The pattern of the twin ids that count towards `twins_max`.
    pub pattern: IdPattern,
    /// Maximum number of the site's twins that may match `pattern`.
    pub twins_max: usize,
    /// Other sites to which templates would assign the id. The device is not admitted if any of these sites exists.
    pub rival_sites: Vec<SiteId>,
}

/// A device that a gateway has recently tried to serve, and that has no twin.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnknownDevice {
    /// The device's id.
    pub twin: TwinId,
    /// The gateway that tried to serve the device.
    pub gateway: GatewayName,
    /// The reason why the device was not admitted.
    pub reason: &'static str,
    seen_at: Duration,
}

/// The reason listed for a device whose admission cannot be decided while a cell is down.
const WAITS_FOR_CELL: &str = "a cell is down, and one of its sites may own the id";

/// The leader's in-memory state about devices that have no twin.
#[derive(Default)]
pub(crate) struct NewDevices {
    unknown: Mutex<HashMap<SiteId, BTreeMap<TwinId, UnknownDevice>>>,
    /// The cached twin counts, by site and id pattern. Each count has its own lock, so that one site's admissions do
    /// not delay other sites.
    counts: Mutex<HashMap<(SiteId, IdPattern), SharedCount>>,
}

type SharedCount = Arc<tokio::sync::Mutex<AdmissionCount>>;

/// A cached count of a site's twins that match a pattern.
#[derive(Default)]
struct AdmissionCount {
    /// The number of matching twins when they were last counted.
    counted: usize,
    /// The devices admitted since the twins were last counted. A set, so that a retried attach counts once.
    admitted: HashSet<TwinId>,
    /// The monotonic time at which this count expires, and the twins must be counted again.
    current_until: Duration,
}

/// The admission decision: `Ok` if the device is admitted, otherwise the reason for refusing it.
pub(super) type Admitted = Result<(), &'static str>;

/// The refusal for an attach whose admission could not be decided. The gateway retries, and keeps the device's
/// messages.
pub(super) fn undecided(twin: &TwinId) -> Refusal {
    let message = format!("the cluster could not yet check whether device {twin} may be admitted");
    Refusal::Unavailable { message, retry_after_ms: RETRY_CELL_MS }
}

impl CellHandle {
    /// Admits a device and counts it against the limit in `terms`, or returns the reason for not admitting it. An outer
    /// error means that no decision was reached.
    pub(crate) async fn admit_device(
        &self,
        twin: &TwinId,
        site: &SiteId,
        terms: AdmissionTerms,
    ) -> Result<Admitted, Refusal> {
        for rival in &terms.rival_sites {
            if self.registry().cell_of_site(rival)?.is_some() {
                return Ok(Err("the id also matches a template for another site"));
            }
        }
        match check_lists(self, twin, site).await {
            Err(Refusal::OtherSite { .. }) => return Ok(Err("the id is on another site's list")),
            checked => checked?,
        }

        let mut count = self.admission_count(site, &terms.pattern).lock_owned().await;
        if self.node.clock.monotonic() >= count.current_until {
            let this = self.clone();
            let site = site.clone();
            // Move the lock guard into the blocking task, so that the count completes and is cached even if the attach
            // that started it times out.
            count = run_blocking(move || {
                let counted = this.count_matching(&site, &terms.pattern)?;
                let current_until = this.node.clock.monotonic() + ADMISSION_COUNT_KEPT;
                *count = AdmissionCount { counted, admitted: HashSet::new(), current_until };
                Ok(count)
            })
            .await?;
        }

        if !count.admitted.contains(twin) && count.counted + count.admitted.len() >= terms.twins_max {
            return Ok(Err("the site has as many devices as the template admits"));
        }
        count.admitted.insert(twin.clone());
        count.current_until = self.node.clock.monotonic() + ADMISSION_COUNT_KEPT;
        Ok(Ok(()))
    }

    fn admission_count(&self, site: &SiteId, pattern: &IdPattern) -> SharedCount {
        let mut counts = self.new_devices.counts.lock();
        let key = (site.clone(), pattern.clone());
        if !counts.contains_key(&key) {
            let now = self.node.clock.monotonic();
            counts.retain(|_, count| {
                Arc::strong_count(count) > 1 || count.try_lock().is_ok_and(|count| now < count.current_until)
            });
        }
        Arc::clone(counts.entry(key).or_default())
    }

    /// Counts the site's twins whose ids match the pattern. Does blocking I/O.
    fn count_matching(&self, site: &SiteId, pattern: &IdPattern) -> Result<usize, Refusal> {
        let prefix = site_twin::prefix_of_ids(site, &pattern.in_site(site.as_str()).0);
        let mut count = 0;
        for row in self.store.reader().rows(Family::SiteTwin, &prefix) {
            let (key, _) = row.map_err(|error| unreadable("a site's twins", error))?;
            count +=
                usize::from(site_twin::decode(&key).is_ok_and(|(_, id)| pattern.matches(id.as_str(), site.as_str())));
        }
        Ok(count)
    }

    pub(super) fn note_unknown_device(&self, twin: &TwinId, gateway: &GatewayId, reason: &'static str) {
        let now = self.node.clock.monotonic();
        let mut unknown = self.new_devices.unknown.lock();
        let devices = unknown.entry(gateway.site.clone()).or_default();
        devices.retain(|_, device| now < device.seen_at + UNKNOWN_DEVICE_KEPT);
        if devices.len() < UNKNOWN_DEVICES_MAX || devices.contains_key(twin) {
            devices.insert(
                twin.clone(),
                UnknownDevice { twin: twin.clone(), gateway: gateway.name.clone(), reason, seen_at: now },
            );
        }
    }

    /// After a failed attach, lists the device as unknown if its id belongs to another cell that is down.
    pub(super) fn note_if_waiting(&self, twin: &TwinId, gateway: &GatewayId) {
        let is_down = |cell| cell != self.id && self.node().is_cell_down(cell);
        if self.registry().cell_of_twin(twin).is_ok_and(is_down) {
            self.note_unknown_device(twin, gateway, WAITS_FOR_CELL);
        }
    }

    /// The site's new devices whose admission is waiting for a cell that is down, ordered by id.
    pub(crate) fn waiting_devices(&self, site: &SiteId) -> Vec<TwinId> {
        let devices = self.unknown_devices(site).into_iter();
        devices.filter(|device| device.reason == WAITS_FOR_CELL).map(|device| device.twin).collect()
    }

    /// The devices without a twin that a site's gateways have recently tried to serve, ordered by id.
    pub fn unknown_devices(&self, site: &SiteId) -> Vec<UnknownDevice> {
        let now = self.node.clock.monotonic();
        let mut devices = self.new_devices.unknown.lock().get(site).cloned().unwrap_or_default();
        devices.retain(|twin, device| {
            now < device.seen_at + UNKNOWN_DEVICE_KEPT && matches!(self.directory.home(twin), Ok(None))
        });
        devices.into_values().collect()
    }
}
