//! Gathers the facts about a site's health that neither its gateways' sessions nor its twin counts provide.

use std::collections::BTreeMap;

use twin_automation::{Alarm, AlarmSource};
use twin_automation_engine::{AlarmQuery, Automation, ListedAlarm};
use twin_cluster::feature::Devices;
use twin_cluster::run_blocking;
use twin_cluster::{SiteAlarm, SiteCounts, SiteView};
use twin_core::availability::clipped;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::limits::AVAILABILITY_REASON_BYTES_MAX;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::value::Value;
use twin_core::view::StoredTwin;
use twin_storage::families::Family;

use crate::counts::CellCounts;
use crate::feature::Health;
use crate::lapses::SiteLapses;
use crate::limits::ALARMS_TIMEOUT;
use crate::verdict::{Problem, problems};

/// Everything that a cell knows about a site's health.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SiteFacts<'a> {
    /// The site and its gateways.
    pub(crate) site: &'a SiteView,
    /// The counts of its twins; `None`: they have not been counted yet.
    pub(crate) counts: Option<&'a SiteCounts>,
    /// The twins that are not watched; `None`: they have not been audited yet.
    pub(crate) lapses: Option<&'a SiteLapses>,
    /// The boxes whose self-test fails because of the box itself rather than a device. Each entry has the box's first
    /// failure.
    pub(crate) box_faults: &'a [(GatewayName, String)],
    /// The new devices that cannot be admitted while another cell is down.
    pub(crate) waiting: &'a [TwinId],
    /// The open alarms, if there are any.
    pub(crate) alarms: Option<&'a OpenAlarms>,
}

/// A site's open alarms.
#[derive(Clone, Debug)]
pub struct OpenAlarms {
    /// Number of alarms.
    pub(crate) count: u64,
    /// The most severe alarm. Ties go to an alarm that is not a system alarm, since those duplicate other problems, and
    /// then to the latest alarm.
    pub(crate) worst: ListedAlarm,
}

impl Health {
    /// Finds the problems of each of `sites`, which belong to this cell. The results are in the same order.
    pub async fn assess(
        &self,
        sites: &[SiteView],
        counts: Option<&CellCounts>,
        alarms: Option<&BTreeMap<SiteId, OpenAlarms>>,
    ) -> Result<Vec<Vec<Problem>>, Refusal> {
        let now = self.cell.clock().wall();
        let assess = |(site, box_faults): (&SiteView, Vec<_>)| {
            let (counts, lapses) =
                counts.and_then(|counts| counts.of(site)).map(|own| (&own.twins, &*own.lapses)).unzip();
            let counted = counts.filter(|_| alarms.is_none()).and_then(|counts| counted_alarms(&site.id, counts));
            let alarms = alarms.and_then(|alarms| alarms.get(&site.id)).or(counted.as_ref());
            let waiting = &Devices(&self.cell).waiting(&site.id);
            let mut found = problems(SiteFacts { site, counts, lapses, box_faults: &box_faults, waiting, alarms }, now);
            crate::calendar::add_states(&mut found, &self.cell.site_profiles().of(&site.id)?, now);
            Ok(found)
        };
        sites.iter().zip(self.box_faults(sites).await?).map(assess).collect()
    }

    /// Counts the open alarms of `site`, or of every site in this cell. Returns `None` if the read fails or times out.
    pub async fn open_alarms(&self, site: Option<SiteId>) -> Option<BTreeMap<SiteId, OpenAlarms>> {
        tokio::time::timeout(ALARMS_TIMEOUT, self.read_open_alarms(site)).await.ok()?.ok()
    }

    async fn read_open_alarms(&self, site: Option<SiteId>) -> Result<BTreeMap<SiteId, OpenAlarms>, Refusal> {
        let rank = |ListedAlarm { alarm, .. }: &ListedAlarm| {
            (alarm.severity, alarm.source != AlarmSource::System, alarm.opened_at)
        };
        let mut by_site: BTreeMap<SiteId, OpenAlarms> = BTreeMap::new();
        let mut query = AlarmQuery { site, ..AlarmQuery::default() };
        loop {
            let page = self.cell.feature::<Automation>().own_alarms(query.clone()).await?;
            for listed in page.alarms {
                let open = by_site
                    .entry(listed.site.clone())
                    .or_insert_with(|| OpenAlarms { count: 0, worst: listed.clone() });
                open.count += 1;
                if rank(&listed) > rank(&open.worst) {
                    open.worst = listed;
                }
            }
            query.after = page.next;
            if query.after.is_none() {
                return Ok(by_site);
            }
        }
    }

    /// Reads the faults of each site's boxes from their twins, in the order of the sites.
    pub(crate) async fn box_faults(&self, sites: &[SiteView]) -> Result<Vec<Vec<(GatewayName, String)>>, Refusal> {
        let gateways = |site: &SiteView| {
            site.gateways
                .iter()
                .map(|gateway| GatewayId { site: site.id.clone(), name: gateway.name.clone() })
                .collect()
        };
        let sites: Vec<Vec<GatewayId>> = sites.iter().map(gateways).collect();
        let this = self.clone();
        let read = move || {
            let fault =
                |gateway: GatewayId| this.box_fault(&gateway).map(|fault| fault.map(|fault| (gateway.name, fault)));
            sites
                .into_iter()
                .map(|gateways| gateways.into_iter().filter_map(|gateway| fault(gateway).transpose()).collect())
                .collect()
        };
        run_blocking(read).await
    }

    /// Reads a box's self-test failure from its twin. Does blocking I/O.
    fn box_fault(&self, gateway: &GatewayId) -> Result<Option<String>, Refusal> {
        let Ok(twin) = gateway.box_twin() else { return Ok(None) };
        let hot = self.cell.reader().get(Family::TwinHot, twin.as_str().as_bytes());
        let hot = hot.map_err(|error| Refusal::Unavailable { message: error.to_string(), retry_after_ms: 1000 })?;
        let stored = StoredTwin { hot: hot.as_deref(), ..StoredTwin::default() };
        if stored.last_gateway().ok().flatten() != Some((gateway.site.as_str(), gateway.name.as_str())) {
            return Ok(None);
        }
        let self_test = stored.value(SectionKind::Reported, &Path::from_keys(["selfTest"])).ok().flatten();
        Ok(self_test.as_ref().and_then(own_failure))
    }
}

/// Derives a site's open alarms from its twin counts, as a fallback when the alarm list cannot be read. The newest
/// alarm stands in for the most severe. Returns `None` if no alarm was counted.
fn counted_alarms(site: &SiteId, counts: &SiteCounts) -> Option<OpenAlarms> {
    let SiteAlarm { twin, name, severity, at } = counts.latest_alarm.clone()?;
    let alarm = Alarm::new(0, AlarmSource::Device, name, severity, at);
    Some(OpenAlarms { count: counts.alarms, worst: ListedAlarm { site: site.clone(), twin: Some(twin), alarm } })
}

/// Returns the first self-test failure of the box itself. If the self-test does not distinguish box failures from
/// device failures, any failure counts.
fn own_failure(self_test: &Value) -> Option<String> {
    let members = self_test.as_object().filter(|members| members.get("ok") == Some(&Value::Bool(false)))?;
    let Some(Value::Array(failures)) = members.get("boxFailures").or_else(|| members.get("failures")) else {
        return Some("the self-test has failed".to_owned());
    };
    // Skip `node:` failures: the report has reached the node, so the node is no longer unreachable.
    let failure = failures.iter().filter_map(Value::as_str).find(|failure| !failure.starts_with("node:"))?;
    Some(clipped(failure, AVAILABILITY_REASON_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_of_the_box_itself_is_its_fault() {
        let failure = |json: &str| own_failure(&twin_core::json::parse(json.as_bytes(), "test").unwrap());
        assert_eq!(failure(r#"{"ok": false, "failures": ["modbus unit a: timeout"], "boxFailures": []}"#), None);
        assert_eq!(
            failure(r#"{"ok": false, "failures": [], "boxFailures": ["node: offline", "disk: full"]}"#).unwrap(),
            "disk: full"
        );
        assert_eq!(
            failure(r#"{"ok": false, "failures": ["modbus unit a: timeout"]}"#).unwrap(),
            "modbus unit a: timeout"
        );
        assert_eq!(failure(r#"{"ok": true, "failures": []}"#), None);
    }
}
