//! Reads the facts that coverage needs from a twin's stored rows and the gateways' sessions. No twin is loaded.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use twin_automation::{
    Agenda, Audience, AuditClock, CoverageFacts, CoveragePair, Definitions, DeviceLink, Lapse, LapseCause,
    OFFLINE_ALARM, SENSOR_ALARM, SiteTime, TwinFields, coverage,
};
use twin_automation_engine::{Automation, AutomationSettings, SiteZone, has_agent, outage_alarm_name};
use twin_cluster::SiteView;
use twin_cluster::feature::{Devices, FeatureContext};
use twin_cluster::rows::decode;
use twin_core::alarm::Severity;
use twin_core::availability::DeviceAvailability;
use twin_core::ids::{DefinitionName, GatewayId, MQTT_GATEWAY, SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::view::StoredTwin;
use twin_notification::{AlarmReach, Notification};
use twin_people::People;
use twin_storage::SameKeyRows;
use twin_storage::families::{Family, RowType, twin_head};

use crate::lapses::{Stake, SystemAlarm};
use crate::watch::GATEWAY_ALARM;

/// The column families of the twin rows that [`Auditor::judge`] reads.
pub(crate) const TWIN_ROWS: [Family; 3] = [Family::TwinHead, Family::TwinHot, Family::TwinDesired];

/// Some of a cell's sites, by id.
pub(crate) type Sites = BTreeMap<SiteId, SiteView>;

/// Evaluates the coverage of twins under one set of definitions.
pub(crate) struct Auditor {
    pub(crate) cell: FeatureContext,
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) reach: AlarmReach,
    /// Whether an alarm that reaches nobody counts as a lapse.
    pub(crate) needs_routes: bool,
    pub(crate) sites: Sites,
    /// If set, devices count as reachable while their gateways exist, so that an outage cannot hide the effects of an
    /// edit.
    pub(crate) ignores_outages: bool,
    /// The factor by which a simulation shortens `maxAge`; 1 outside simulations.
    pub(crate) speedup: u64,
}

/// The coverage of one twin by rules, limits and series.
#[derive(Clone, Debug)]
pub struct TwinCoverage {
    /// The twin's site.
    pub site: SiteId,
    /// The twin's id.
    pub twin: TwinId,
    /// The alarm rules, binding limits and series that apply to the twin.
    pub pairs: Vec<CoveragePair>,
}

impl Auditor {
    /// Creates an auditor with the cell's current definitions. Does blocking I/O.
    pub(crate) fn current(cell: FeatureContext, sites: Sites) -> Result<Self, Refusal> {
        let (definitions, lookup) = cell.feature::<Automation>().definitions_in_use()?;
        let mut reach = AlarmReach::new(definitions.clone(), &lookup, People::of(&cell).address_book()?)?;
        reach.rejected = cell.feature::<Notification>().rejected_addresses();
        Ok(Self::new(cell, definitions, reach, sites))
    }

    pub(crate) fn new(cell: FeatureContext, definitions: Arc<Definitions>, reach: AlarmReach, sites: Sites) -> Self {
        let speedup = cell.settings::<AutomationSettings>().delivery_speedup.unwrap_or(1).into();
        Self { cell, definitions, needs_routes: reach.is_in_use(), reach, sites, ignores_outages: false, speedup }
    }

    /// Evaluates a twin's coverage. Returns `None` if the twin is in none of the auditor's sites, or if its rows are
    /// damaged, which is reported separately. Does blocking I/O.
    pub(crate) fn judge(&self, rows: &SameKeyRows) -> Option<TwinCoverage> {
        self.judge_with_head(rows, None)
    }

    /// Like [`Self::judge`], but if `head` is set, uses that proposed head row in place of the stored row.
    pub(crate) fn judge_with_head(&self, rows: &SameKeyRows, head: Option<&[u8]>) -> Option<TwinCoverage> {
        let mut twin = self.evidence(rows)?;
        twin.stored.head = head.or(twin.stored.head);
        Some(TwinCoverage { pairs: twin.pairs(), site: twin.site.id.clone(), twin: twin.id })
    }

    /// Reads a twin's facts from its rows. Returns `None` in the same cases as [`Self::judge`].
    pub(crate) fn evidence<'a>(&'a self, rows: &'a SameKeyRows) -> Option<Evidence<'a>> {
        let id = twin_head::decode(&rows.key).ok()?;
        let stored = StoredTwin { head: rows.value(0), hot: rows.value(1), desired: rows.value(2) };
        let site = self.sites.get(stored.site().ok()?)?;
        let mut declared = stored.availability().ok()?.map_or_default(|stored| stored.declared);
        declared.state.take_if(|_| self.ignores_outages);
        let unheard_ms = stored.heard_at().ok()?.map(|at| {
            let ms = self.cell.clock().wall().get().saturating_sub(at.get());
            if self.ignores_outages { 0 } else { ms.max(0).cast_unsigned() }
        });
        Some(Evidence {
            auditor: self,
            site,
            id,
            stored,
            declared,
            unheard_ms,
            agenda: OnceCell::new(),
            link: OnceCell::new(),
        })
    }

    /// Reads a twin's agenda, or returns `None` if it is unreadable. Does blocking I/O.
    pub(crate) fn agenda(&self, twin: &TwinId) -> Option<Agenda> {
        match self.cell.reader().get(Family::Automation, &RowType::AGENDA.twin_key(twin)).ok()? {
            Some(row) => decode(RowType::AGENDA.name, &row).ok(),
            None => Some(Agenda::default()),
        }
    }
}

/// The facts that determine a twin's coverage. An unreadable fact is treated as unfavourable.
pub(crate) struct Evidence<'a> {
    auditor: &'a Auditor,
    pub(crate) site: &'a SiteView,
    pub(crate) id: TwinId,
    stored: StoredTwin<'a>,
    declared: DeviceAvailability,
    unheard_ms: Option<u64>,
    agenda: OnceCell<Option<Agenda>>,
    link: OnceCell<DeviceLink>,
}

impl Evidence<'_> {
    pub(crate) fn fields(&self) -> TwinFields<'_> {
        TwinFields::Stored(self.id.as_str(), self.stored)
    }

    /// Evaluates the twin's coverage pairs. Does blocking I/O.
    pub(crate) fn pairs(&self) -> Vec<CoveragePair> {
        coverage(&self.auditor.definitions, &self.id, self.fields(), self)
    }

    /// Returns true if the device has sent a message, or has taken the place of a device.
    pub(crate) fn shows_installation(&self) -> bool {
        self.unheard_ms.is_some()
            || self.fields().is_successor()
            || self.agenda().is_some_and(|agenda| agenda.is_marked(None))
    }

    /// Returns the combined `Stake` of the twin's `pairs` that have a lapse of `cause`, or `None` if they need no
    /// alarm.
    pub(crate) fn stake(&self, cause: LapseCause, pairs: &[CoveragePair]) -> Option<Stake> {
        let Auditor { definitions, reach, .. } = self.auditor;
        let site = TwinFields::Site(self.site.id.as_str());
        // Wrong tags may also have stopped notification policies from matching the twin, so use its template's tags to
        // find the audience.
        let retagged =
            (cause == LapseCause::Untagged).then(|| definitions.with_template_tags(&self.id, self.fields())).flatten();
        let owner = retagged.as_ref().map_or(self.fields(), TwinFields::Live);
        // Skip `silentFor` rules for a silent device, since such a rule opens its own alarm.
        let is_blind = |pair: &&CoveragePair| cause > LapseCause::Silent || !pair.values.iter().any(Path::is_root);
        let mut stake = Stake::sum(pairs.iter().filter(is_blind).filter_map(|pair| self.stake_of(pair, owner)))?;
        stake.system_alarm = self.system_alarm(cause).filter(|_| !stake.has_no_route).map(|mut alarm| {
            let subject = if alarm.is_of_twin { owner } else { site };
            alarm
                .severities
                .retain(|severity| reach.audience(&alarm.name, *severity, subject).includes(&stake.audience));
            alarm
        });
        Some(stake)
    }

    /// Returns the `Stake` of one pair's lapse, from the pair's rule or from the guards of its limit.
    fn stake_of(&self, pair: &CoveragePair, owner: TwinFields<'_>) -> Option<Stake> {
        let Auditor { reach, needs_routes, .. } = self.auditor;
        let (lapse, severity) = pair.lapse.as_ref().zip(pair.severity)?;
        let site = &self.site.id;

        let stake = |name: &DefinitionName, severity, mut audience: Audience, is_unrouted: bool| {
            if is_unrouted {
                audience.fallbacks = reach.fallbacks(site);
            }
            let has_no_route = is_unrouted
                && audience.fallbacks.is_empty()
                && reach.fault("", severity, site, TwinFields::Site(site.as_str())).is_some();
            let Lapse { reason, delay_ms, .. } = lapse.clone();
            Stake {
                severity,
                reason,
                delay_ms,
                rules: [name.clone()].into(),
                audience,
                has_no_route,
                system_alarm: None,
            }
        };
        let of_rule = |name: &DefinitionName, severity| {
            let is_unrouted = *needs_routes
                && severity > Severity::Warning
                && reach.fault(name.as_str(), severity, site, owner).is_some();
            stake(name, severity, reach.audience(name.as_str(), severity, owner), is_unrouted)
        };

        match &pair.limit {
            None => Some(of_rule(&pair.name, severity)),
            Some(_) if lapse.delay_ms == Some(Lapse::NEVER) => None,
            Some(limit) if limit.guards.is_empty() => {
                Some(stake(&pair.name, severity, Audience::default(), *needs_routes))
            }
            Some(limit) => Stake::sum(limit.guards.iter().map(|(name, severity)| of_rule(name, *severity))),
        }
    }

    fn read_link(&self) -> DeviceLink {
        let Auditor { cell, ignores_outages, .. } = self.auditor;
        let find = |name: &str| self.site.gateways.iter().find(|gateway| gateway.name.as_str() == name);
        let last_gateway = self.stored.last_gateway();
        let uses_credentials = !matches!(last_gateway, Ok(Some((_, name))) if name != MQTT_GATEWAY);
        let is_disabled =
            || Devices(cell).device_credentials(&self.id).is_ok_and(|credentials| credentials.is_disabled);
        if uses_credentials && is_disabled() {
            return DeviceLink::Disabled;
        }

        let Ok(Some((_, name))) = last_gateway else {
            // An AWS IoT client that serves several devices ("things") reports for them without attaching them.
            return if find(MQTT_GATEWAY).is_some() { DeviceLink::Served } else { DeviceLink::Detached };
        };
        let is_direct = name == MQTT_GATEWAY;
        if !is_direct && !matches!(self.stored.gateway(), Ok(Some(_))) {
            return DeviceLink::Detached;
        }
        let Some(gateway) = find(name) else { return DeviceLink::Abandoned };
        let gateway = GatewayId { site: self.site.id.clone(), name: gateway.name.clone() };
        if *ignores_outages || self.declared.has_left() || cell.is_connected_through(&gateway, &self.id) {
            DeviceLink::Served
        } else if is_direct || !cell.gateway_connection(&gateway).0 {
            DeviceLink::Offline
        } else {
            DeviceLink::Abandoned
        }
    }

    /// Returns the system alarm that reports `cause`, if any, with each severity that the alarm can have.
    fn system_alarm(&self, cause: LapseCause) -> Option<SystemAlarm> {
        let DeviceAvailability { cause: part, unknown, .. } = &self.declared;
        let (name, is_of_twin) = match cause {
            LapseCause::Offline if !self.declared.is_offline() => {
                self.stored.last_gateway().ok()?.filter(|(_, name)| *name != MQTT_GATEWAY)?;
                (GATEWAY_ALARM.to_owned(), false)
            }
            LapseCause::Offline if part.is_empty() => (OFFLINE_ALARM.to_owned(), true),
            LapseCause::Offline => (outage_alarm_name(part), false),
            LapseCause::Unknown if matches!(&unknown[..], [only] if !only.is_expired) => {
                (SENSOR_ALARM.to_owned(), true)
            }
            _ => return None,
        };
        Some(SystemAlarm { name, is_of_twin, severities: vec![Severity::Major, Severity::Critical] })
    }
}

impl CoverageFacts for Evidence<'_> {
    fn availability(&self) -> &DeviceAvailability {
        &self.declared
    }

    fn unheard_ms(&self) -> Option<u64> {
        self.unheard_ms
    }

    fn link(&self) -> DeviceLink {
        *self.link.get_or_init(|| self.read_link())
    }

    fn has_agent(&self) -> bool {
        has_agent(self.auditor.cell.reader(), self.stored).unwrap_or(false)
    }

    fn agenda(&self) -> Option<&Agenda> {
        self.agenda.get_or_init(|| self.auditor.agenda(&self.id)).as_ref()
    }

    fn clock(&self) -> Option<AuditClock> {
        let Auditor { cell, speedup, ignores_outages, .. } = self.auditor;
        (!ignores_outages).then(|| AuditClock { now: cell.clock().wall(), speedup: *speedup })
    }

    fn site_time(&self) -> Option<SiteTime> {
        self.auditor.cell.feature::<Automation>().site_time(&self.site.id).ok()
    }

    fn utc_offset_s(&self) -> Option<i32> {
        let cell = &self.auditor.cell;
        Some(SiteZone::own(&cell.site_profiles().of(&self.site.id).ok()?)?.offset_s(cell.clock().wall()))
    }

    fn route_fault(&self, alarm: &str, severity: Severity) -> Option<&'static str> {
        self.auditor.reach.fault(alarm, severity, &self.site.id, self.fields()).filter(|_| self.auditor.needs_routes)
    }
}
