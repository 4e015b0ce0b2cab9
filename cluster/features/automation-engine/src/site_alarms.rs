//! Site-level alarms, including the alarms of rules whose devices are silent because their gateways are offline.

use twin_automation::Note;
use twin_automation::limits::{BACKLOG_AGE_MS, CLEARED_ALARMS_MAX};
use twin_automation::{
    Alarm, AlarmAction, AlarmChange, AlarmSelector, AlarmSource, Ending, Environment as _, Item, ItemContent,
    OfflineGateway, Stamp, TwinFields,
};
use twin_cluster::rows::encode;
use twin_core::ids::{DefinitionName, GatewayId, GatewayName, SiteId};
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_storage::families::RowType;

use crate::batch::Batch;
use crate::keys;
use crate::limits::{GATEWAYS_NAMED_MAX, GATEWAYS_WATCHED_MAX};
use crate::outages::Outage;
use crate::queues::ItemClass;
use crate::settings::count;

record! {
    #[derive(Debug, Default)]
    pub(crate) struct SiteAlarms {
        last_number: u64,
        /// The open alarms and the most recently cleared alarms.
        pub(crate) alarms: Vec<Alarm>,
        /// The offline gateways that cause the open alarms, each with its rule.
        pub(crate) gateways: Vec<(DefinitionName, GatewayName)>,
        /// The outages of components that several devices share.
        pub(crate) outages: Vec<Outage> = Vec::new(),
    }
}

impl SiteAlarms {
    pub(crate) fn open_at(&self, source: AlarmSource, name: &str) -> Option<usize> {
        self.alarms.iter().position(|alarm| alarm.is_open() && alarm.source == source && alarm.name == name)
    }

    fn details(&self, rule: &DefinitionName) -> Value {
        let offline = self.gateways.iter().filter(|(own, _)| own == rule).map(|(_, gateway)| gateway.as_str().into());
        Value::Object([("offlineGateways".into(), Value::Array(offline.take(GATEWAYS_NAMED_MAX).collect()))].into())
    }
}

impl Batch<'_> {
    /// Opens the site's alarm for a rule, or adds a gateway to it.
    pub(crate) fn note_offline_gateway(
        &mut self,
        site: &SiteId,
        OfflineGateway { rule, severity, gateway }: OfflineGateway,
    ) {
        let mut row = self.site_alarms(site);
        let entry = (rule, gateway);
        // Gateways beyond the limit are not tracked. If an untracked gateway is still offline after the tracked
        // gateways have reconnected, it opens a new alarm.
        if row.gateways.contains(&entry)
            || row.gateways.iter().filter(|(rule, _)| *rule == entry.0).count() >= GATEWAYS_WATCHED_MAX
        {
            return;
        }
        let rule = entry.0.clone();
        row.gateways.push(entry);
        if row.open_at(AlarmSource::Rule, rule.as_str()).is_none() {
            let alarm = Alarm::new(0, AlarmSource::Rule, rule.to_string(), severity, self.runtime.context.clock.wall());
            let alarm = alarm.with_details(row.details(&rule));
            self.open_site_alarm(site, &mut row, alarm);
        }
        self.store_site_alarms(site, row);
    }

    /// Clears the site's alarms whose gateways have all reconnected or been removed, or whose rule was removed.
    pub(crate) fn review_site_alarms(&mut self, site: &SiteId) {
        let mut row = self.site_alarms(site);
        let definitions = self.runtime.definitions();
        let before = row.gateways.clone();
        row.gateways.retain(|(rule, name)| {
            !self.runtime.gateway(&GatewayId { site: site.clone(), name: name.clone() }).is_connected
                && definitions.rules.iter().any(|own| own.name == *rule)
        });
        if row.gateways.len() == before.len() {
            return self.watch_site_alarms(site);
        }

        let is_over = |row: &SiteAlarms, alarm: &Alarm| {
            alarm.is_open()
                && alarm.source == AlarmSource::Rule
                && row.gateways.iter().all(|(rule, _)| rule.as_str() != alarm.name)
        };
        while let Some(at) = row.alarms.iter().position(|alarm| is_over(&row, alarm)) {
            let name = row.alarms[at].name.as_str();
            let ending = if definitions.rules.iter().any(|rule| rule.name.as_str() == name) {
                let gateways = before.iter().filter(|(rule, _)| rule.as_str() == name);
                self.ending_of_gateways(site, gateways.map(|(_, gateway)| gateway.clone()))
            } else {
                Ending::Deleted
            };
            let stamp = Stamp { at: self.runtime.context.clock.wall(), by: None };
            self.clear_site_alarm(site, &mut row, at, stamp, ending);
        }

        self.store_site_alarms(site, row);
    }

    /// Determines why an alarm about gateways ended. A removed gateway counts as gone, not as recovered.
    pub(crate) fn ending_of_gateways(&self, site: &SiteId, mut names: impl Iterator<Item = GatewayName>) -> Ending {
        let is_removed = |name| self.runtime.context.is_gateway_removed(&GatewayId { site: site.clone(), name });
        if names.any(is_removed) { Ending::DeviceGone } else { Ending::Recovered }
    }

    /// Keeps a site in the ledger's `alarmed_sites` exactly as long as it has outages or open rule alarms.
    pub(crate) fn watch_site_alarms(&mut self, site: &SiteId) {
        let row = self.site_alarms(site);
        if row.gateways.is_empty() && row.outages.is_empty() {
            self.ledger.alarmed_sites.remove(site);
        } else {
            self.ledger.alarmed_sites.insert(site.clone());
        }
    }

    /// Acknowledges or clears an alarm of the site. If the alarm has already cleared, an acknowledgement with a note
    /// only adds the note. Otherwise returns `None` if no such alarm is open.
    pub(crate) fn act_on_site_alarm(
        &mut self,
        site: &SiteId,
        (action, selector): (AlarmAction, &AlarmSelector),
        note: Note,
    ) -> Result<Option<Alarm>, Refusal> {
        let mut row = self.site_alarms(site);
        let Some(at) = selector.find(&row.alarms)? else {
            let ended = selector.find_ended(&row.alarms, action, &note).cloned();
            return Ok(ended.inspect(|alarm| self.record_note(site, None, alarm, note)));
        };

        let definitions = self.runtime.definitions();
        let stamp = Stamp { at: note.at, by: Some(note.by.clone()) };
        let is_action = action == AlarmAction::Clear || row.alarms[at].takes_stamp(&stamp, &definitions);
        if note.is_kept(is_action, &definitions) {
            self.record_note(site, None, &row.alarms[at], note);
        }
        let alarm = match action {
            AlarmAction::Clear => {
                let alarm = self.clear_site_alarm(site, &mut row, at, stamp, Ending::Manual);
                self.rearm_outage(site, &mut row, &alarm);
                alarm
            }
            AlarmAction::Acknowledge => {
                let alarm = &mut row.alarms[at];
                if is_action {
                    alarm.acknowledged = Some(stamp.clone());
                    self.announce(site, AlarmChange::Acknowledged, alarm, stamp.at);
                }
                alarm.clone()
            }
        };
        self.store_site_alarms(site, row);
        Ok(Some(alarm))
    }

    /// Assigns an alarm the site's next alarm number, and opens it.
    pub(crate) fn open_site_alarm(&mut self, site: &SiteId, row: &mut SiteAlarms, alarm: Alarm) {
        row.last_number += 1;
        let is_late = alarm.opened_at < self.runtime.context.clock.wall().minus_ms(BACKLOG_AGE_MS);
        let mut alarm = Alarm { number: row.last_number, is_late, ..alarm };
        let opened_at = alarm.opened_at;
        self.announce(site, AlarmChange::Opened, &mut alarm, opened_at);
        row.alarms.push(alarm);
        count(&self.runtime.settings.counters.alarms_opened, 1);
    }

    pub(crate) fn clear_site_alarm(
        &mut self,
        site: &SiteId,
        row: &mut SiteAlarms,
        at: usize,
        stamp: Stamp,
        ending: Ending,
    ) -> Alarm {
        let open = row.alarms.remove(at);
        self.set_alarm(site, None, &open, false);
        row.gateways.retain(|(rule, _)| open.source != AlarmSource::Rule || rule.as_str() != open.name);
        let cleared_at = stamp.at;
        let mut cleared = open.ended(stamp, ending);
        self.announce(site, AlarmChange::Cleared, &mut cleared, cleared_at);
        self.end_alarm(site, None, &cleared);
        row.alarms.push(cleared.clone());
        if row.alarms.iter().filter(|alarm| !alarm.is_open()).count() > CLEARED_ALARMS_MAX
            && let Some(oldest) = row.alarms.iter().position(|alarm| !alarm.is_open())
        {
            self.set_alarm(site, None, &row.alarms.remove(oldest), false);
        }
        cleared
    }

    /// Writes the alarm's row, and queues the change for the sinks that select the site, and for the sinks that have
    /// already received the alarm.
    pub(crate) fn announce(&mut self, site: &SiteId, change: AlarmChange, alarm: &mut Alarm, at: WallTime) {
        let definitions = self.runtime.definitions();
        let sinks = definitions.sinks.iter();
        let selecting = sinks.filter(|sink| sink.sends_alarms() && sink.selects(TwinFields::Site(site.as_str())));
        alarm.add_sinks(selecting.map(|sink| sink.number), &definitions);
        self.set_alarm(site, None, alarm, true);
        let item =
            Item::new(None, at, ItemContent::Alarm(change, Box::new(self.with_notes(site, None, alarm.clone()))));
        let encoded = encode(&item);
        for sink in &alarm.sinks {
            self.enqueue(site, *sink, encoded.clone(), ItemClass::of(&item));
        }
    }

    pub(crate) fn site_alarms(&self, site: &SiteId) -> SiteAlarms {
        self.get(&keys::of_site(&RowType::SITE_ALARMS, site)).unwrap_or_default()
    }

    pub(crate) fn store_site_alarms(&mut self, site: &SiteId, row: SiteAlarms) {
        self.set(keys::of_site(&RowType::SITE_ALARMS, site), Some(encode(&row)));
        self.watch_site_alarms(site);
    }
}
