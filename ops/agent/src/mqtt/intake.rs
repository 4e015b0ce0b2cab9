//! Turns messages into reports and events, by what they are evidence of. No I/O.
//!
//! **Invariant:** only a device's own, fresh message replaces one of its values or ends its silence.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use twin_gateway::{Path, ReportOrigin, TwinId, WallTime};
use twin_mqtt_client::Message;

use super::bridges::Bridges;
use super::evidence::{is_unchanged, missing};
use super::filters::check_matched;
use super::identity::find_clash;
use super::presence::Delivery;
use super::roster::settings;
use super::rule::{ONLINE, Reading, Rule};
use crate::limits::{
    MQTT_BRIDGE_START, MQTT_BRIDGE_START_MAX, MQTT_CLOCK_SKEW, MQTT_DEVICE_ENTRIES_MAX, MQTT_EARLY_NOTICES_MAX,
};
use crate::twins::{LocalTwin, LocalTwins, Object, ReportPatch};

/// The beginning of 2020. An earlier time is from a clock that was never set.
const PLAUSIBLE_FROM: WallTime = WallTime::new(1_577_836_800_000);

/// When messages have arrived.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) at: Instant,
    pub(super) wall: WallTime,
    /// The connection has just opened.
    pub(super) is_early: bool,
}

/// The effects of messages that arrived together.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) reports: Vec<(TwinId, ReportPatch)>,
    pub(super) events: Vec<(TwinId, String, Value)>,
    /// Topics, each with the reason.
    pub(super) unreadable: Vec<(String, String)>,
    /// The properties that each device has just reported.
    news: HashMap<TwinId, BTreeSet<String>>,
    /// Partial copies of the twins, with the effects so far.
    drafts: LocalTwins,
    /// The drafts that a crash must not lose.
    urgent: BTreeSet<TwinId>,
}

impl Batch {
    /// Updates the devices, once the outbox has the reports. A twin that the agent has not accepted gets no state.
    /// Returns the twins, each with the properties that its device has just reported.
    pub(super) fn commit(mut self, twins: &mut LocalTwins) -> Vec<(TwinId, BTreeSet<String>)> {
        let mut heard = Vec::new();
        for (id, draft) in self.drafts.by_id {
            let (Some(twin), Some(device)) = (twins.by_id.get_mut(&id), draft.mqtt) else { continue };
            let is_urgent = twin.mqtt.as_ref().is_none_or(|before| {
                device.presence.needs_saving(&before.presence) || device.unknown != before.unknown
            });
            // The cache of an unregistered twin takes no reports, so each would look new.
            if (is_urgent || self.urgent.contains(&id)) && !twin.is_withheld {
                twins.unsaved.insert(id.clone());
            }
            twin.topics = draft.topics;
            twin.mqtt = Some(device);
            let news = self.news.remove(&id).unwrap_or_default();
            heard.push((id, news));
        }
        heard
    }

    fn draft(&mut self, twins: &LocalTwins, id: &TwinId) -> &mut LocalTwin {
        self.drafts.by_id.entry(id.clone()).or_insert_with(|| {
            let mut draft = Box::<LocalTwin>::default();
            if let Some(twin) = twins.by_id.get(id) {
                draft.valid_from = twin.valid_from;
                draft.reported.clone_from(&twin.reported);
                draft.faults.clone_from(&twin.faults);
                draft.topics.clone_from(&twin.topics);
                draft.mqtt.clone_from(&twin.mqtt);
            }
            draft
        })
    }

    fn report(&mut self, id: &TwinId, patch: ReportPatch) {
        if patch.values.is_empty() {
            return;
        }
        let members = self.drafts.served(id).reported.len();
        self.drafts.note_report(id, patch.clone());
        // The cache tells which properties are numbers, and which a retained message may fill.
        if self.drafts.served(id).reported.len() > members {
            self.urgent.insert(id.clone());
        }
        self.reports.push((id.clone(), patch));
    }

    /// Reports those of some old values that the twin lacks.
    fn fill(&mut self, id: &TwinId, values: Object) {
        let values = missing(&Path::root(), values, self.drafts.served(id));
        self.report(id, ReportPatch { origin: ReportOrigin::Retained, ..ReportPatch::live(values) });
    }

    /// Has a device's desired values compared with its next fresh ones, because it may have been reset.
    fn note_return(&mut self, twins: &mut LocalTwins, id: &TwinId, now: Instant) {
        if let Some(device) = &mut self.drafts.served(id).mqtt {
            device.returned_at = Some(now);
            device.commands.restart();
        }
        self.news.remove(id);
        twins.unsettle(id);
        if let Some(twin) = twins.by_id.get_mut(id) {
            twin.mark_reported_stale();
        }
    }
}

/// Reads messages by the rules.
pub(super) struct Intake<'a> {
    pub(super) rules: &'a [Rule],
    pub(super) bridges: Bridges,
    /// The twins of Modbus units, whose availability that driver declares.
    pub(super) polled: BTreeSet<TwinId>,
    own_id: TwinId,
    /// The notices of tentative rules, by map and twin, that wait for the device's first values.
    waiting: HashMap<(&'a str, TwinId), (&'a Rule, Reading)>,
}

impl<'a> Intake<'a> {
    pub(super) fn new(rules: &'a [Rule], bridges: Bridges, polled: BTreeSet<TwinId>, own_id: TwinId) -> Self {
        Self { rules, bridges, polled, own_id, waiting: HashMap::new() }
    }

    pub(super) fn read(&mut self, twins: &mut LocalTwins, messages: &[Message], arrival: Arrival) -> Batch {
        let mut batch = Batch::default();
        let rules = self.rules;
        for message in messages {
            let mut errors = Vec::new();
            if rules.iter().flat_map(|rule| &rule.bridge).any(|bridge| bridge.topic.matches(&message.topic).is_some()) {
                errors.extend(self.bridges.take(message, arrival.at).err());
            }
            errors.extend(check_matched(rules, message).err().map(str::to_owned));
            // Several rules may read one notice, and a second birth would count as a restart.
            let mut noticed = Vec::new();
            for rule in rules {
                match rule.read(message) {
                    None => {}
                    Some(Err(error)) => errors.push(error),
                    Some(Ok(reading)) if reading.twin == self.own_id => {}
                    Some(Ok(reading)) if reading.notice.is_some() && noticed.contains(&reading.twin) => {}
                    Some(Ok(reading)) => {
                        noticed.extend(reading.notice.map(|_| reading.twin.clone()));
                        errors.extend(self.take(twins, &mut batch, message, rule, reading, arrival));
                    }
                }
            }
            errors.dedup();
            batch.unreadable.extend(errors.into_iter().map(|error| (message.topic.clone(), error)));
        }
        batch
    }

    /// Takes one reading, and returns why parts of it are unreadable.
    fn take(
        &mut self,
        twins: &mut LocalTwins,
        batch: &mut Batch,
        message: &Message,
        rule: &'a Rule,
        reading: Reading,
        arrival: Arrival,
    ) -> Vec<String> {
        let id = reading.twin.clone();
        let draft = batch.draft(twins, &id);
        let is_known = || self.rules.iter().any(|other| other.map == rule.map && other.binding(&id, draft).is_some());
        if rule.is_tentative && !is_known() {
            let key = (rule.map.as_str(), id);
            if self.waiting.len() < MQTT_EARLY_NOTICES_MAX || self.waiting.contains_key(&key) {
                self.waiting.insert(key, (rule, reading));
            }
            return Vec::new();
        }
        let mut errors = Vec::new();
        match find_clash(self.rules, rule, &reading, draft) {
            None => {}
            // Deleting a twin frees its id for another device.
            Some(_) if draft.is_deleted() => {
                draft.topics.clear();
                draft.mqtt = None;
            }
            Some(clash) if clash.is_certain => return vec![clash.reason],
            Some(clash) => errors.push(clash.reason),
        }
        if self.polled.contains(&id) && !rule.is_shared {
            errors.push(format!(
                "twin {id} is also a Modbus unit's; change the map's `twin`, or set `shared` if this is one device"
            ));
        }
        if rule.restart.is_some() {
            if !message.is_retained {
                batch.note_return(twins, &id, arrival.at);
            }
            return errors;
        }
        self.bind(batch, rule, &reading);
        if let Some((rule, notice)) = self.waiting.remove(&(rule.map.as_str(), id.clone())) {
            self.bind(batch, rule, &notice);
            take_notice(twins, batch, notice, Delivery::Retained, arrival.at);
        }
        if reading.notice.is_some() {
            let delivery = if arrival.is_early { Delivery::Early } else { Delivery::Live };
            take_notice(
                twins,
                batch,
                reading,
                if message.is_retained { Delivery::Retained } else { delivery },
                arrival.at,
            );
        } else if message.is_retained {
            errors.extend(reading.problems());
            batch.fill(&id, reading.reported);
        } else {
            errors.extend(self.take_values(twins, batch, &message.topic, rule, reading, arrival));
        }
        errors
    }

    /// Remembers under which placeholders a device is heard, for its commands and its identity.
    fn bind(&self, batch: &mut Batch, rule: &Rule, reading: &Reading) {
        let draft = batch.drafts.served(&reading.twin);
        let is_new = !draft.topics.contains_key(rule.topic.as_str());
        let bound = draft.topics.entry(rule.topic.as_str().to_owned()).or_default();
        if is_new
            || draft.mqtt.is_none()
            || reading.placeholders.iter().any(|(name, value)| bound.get(name) != Some(value))
        {
            bound.extend(reading.placeholders.clone());
            let settings = settings(self.rules, &reading.twin, draft).unwrap_or_default();
            draft.mqtt.get_or_insert_default().presence.settings = settings;
        }
        if is_new {
            batch.urgent.insert(reading.twin.clone());
        }
    }

    /// Takes a message that is neither retained nor a notice.
    fn take_values(
        &mut self,
        twins: &mut LocalTwins,
        batch: &mut Batch,
        topic: &str,
        rule: &Rule,
        Reading { twin: id, reported, events, gaps, time, .. }: Reading,
        Arrival { at: now, wall, .. }: Arrival,
    ) -> Vec<String> {
        let draft = batch.drafts.served(&id);
        let device = draft.mqtt.get_or_insert_default();
        let previous_at = device.message_at.replace(now);
        let started_at = device.presence.settings.bridge.as_ref().and_then(|(_, bridge)| {
            self.bridges.hear(bridge, now);
            self.bridges.started_at(bridge)
        });
        let measured_at = time.clone().and_then(Result::ok);
        let is_plausible = |time: &WallTime| (PLAUSIBLE_FROM..=wall.plus(MQTT_CLOCK_SKEW)).contains(time);
        let own_time = measured_at.filter(is_plausible);
        let latest = device.times.get(topic).copied().filter(is_plausible);
        let has_events = !events.is_empty();
        batch.events.extend(events.into_iter().map(|(name, payload)| (id.clone(), name, payload)));
        if own_time.zip(latest).is_some_and(|(own, latest)| own < latest) {
            batch.fill(&id, reported);
            return vec!["the payload's time is before that of an earlier message, so it replaces no value".to_owned()];
        }
        let (patch, mut errors) = device.unknown.report(rule, reported, gaps, &draft.reported);
        errors.extend(time.and_then(Result::err));
        let may_be_cached = match own_time {
            Some(_) => own_time == latest,
            None => started_at.is_some_and(|at| {
                let is_first = previous_at.is_none_or(|previous_at| previous_at < at);
                now < at + if is_first { MQTT_BRIDGE_START_MAX } else { MQTT_BRIDGE_START }
            }),
        };
        if !has_events && (patch.values.is_empty() || may_be_cached && is_unchanged(&patch.values, &draft.reported)) {
            return errors;
        }
        if let Some(own_time) = own_time {
            if device.times.len() >= MQTT_DEVICE_ENTRIES_MAX && latest.is_none() {
                device.times.pop_first();
            }
            device.times.insert(topic.to_owned(), own_time);
        }
        let age = Duration::from_millis(own_time.map_or(0, |time| (wall.get() - time.get()).max(0) as u64));
        let ends_will = own_time.is_none() || own_time != latest && age <= MQTT_CLOCK_SKEW;
        if device.presence.hear(age, ends_will) {
            batch.note_return(twins, &id, now);
        }
        batch.news.entry(id.clone()).or_default().extend(patch.values.keys().cloned());
        batch.report(&id, ReportPatch { measured_at, ..patch });
        errors
    }
}

fn take_notice(twins: &mut LocalTwins, batch: &mut Batch, mut reading: Reading, delivery: Delivery, now: Instant) {
    let id = &reading.twin;
    let is_online = reading.notice == Some(true);
    let draft = batch.drafts.served(id);
    let has_returned = draft.mqtt.get_or_insert_default().presence.take_notice(is_online, delivery);
    let is_known = delivery == Delivery::Retained && draft.reported.get(ONLINE) == reading.reported.get(ONLINE);
    if has_returned == Some(true) {
        batch.note_return(twins, id, now);
    }
    if has_returned.is_some() && !is_known {
        let notice = reading.reported.remove_entry(ONLINE).into_iter().collect();
        batch.report(id, ReportPatch { origin: ReportOrigin::Notice, ..ReportPatch::live(notice) });
    }
    // A will's other values were fixed when the device connected.
    batch.fill(id, reading.reported);
}
