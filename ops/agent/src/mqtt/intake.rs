//! Turns MQTT messages into reports and events. The handling depends on whether a message is fresh, retained, cached by
//! a bridge, or an availability notice. Does no I/O.
//!
//! **Invariant:** only a device's own, fresh message replaces one of its values or ends its silence.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use twin_gateway::{Path, ReportOrigin, TwinId, WallTime};
use twin_mapping::limits::CLOCK_SKEW;
use twin_mapping::{NO_FIELDS, NOT_READ, Sample, Weighed, is_unchanged, plausible};
use twin_mqtt_client::Message;

use super::bridges::Bridges;
use super::filters::check_matched;
use super::identity::find_clash;
use super::presence::Delivery;
use super::roster::settings;
use super::rule::{ONLINE, Reading, Rule};
use super::waiting::{ReadMessage, Waiting};
use crate::limits::{MQTT_BRIDGE_START, MQTT_BRIDGE_START_MAX};
use crate::tracking::is_live;
use crate::twins::{LocalTwin, LocalTwins, Object, ReportPatch, lookup};

/// The arrival time of messages.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) at: Instant,
    pub(super) wall: WallTime,
    /// Whether the messages arrived just after the connection opened.
    pub(super) is_early: bool,
}

/// An event to publish for a twin.
pub(super) struct DeviceEvent {
    pub(super) twin: TwinId,
    pub(super) name: String,
    pub(super) payload: Value,
}

/// The effects of messages that arrived together.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) reports: Vec<(TwinId, ReportPatch)>,
    pub(super) events: Vec<DeviceEvent>,
    /// Pairs of a renamed device's old and new twin.
    pub(super) renamed: Vec<(TwinId, TwinId)>,
    /// The devices that have sent messages themselves, and so get a twin.
    heard: BTreeSet<TwinId>,
    /// The topics of unreadable messages, each with the reason.
    pub(super) unreadable: Vec<(String, String)>,
    /// The properties that each device has just reported.
    fresh: HashMap<TwinId, BTreeSet<String>>,
    /// Partial copies of the twins, to which the batch's messages have been applied so far.
    drafts: LocalTwins,
    /// The twins whose drafts must be saved immediately, so that a crash does not lose them.
    urgent: BTreeSet<TwinId>,
}

impl Batch {
    /// Applies the drafts to the twins. Call this once the outbox has the reports. Drafts of twins that the agent does
    /// not serve are dropped. Returns the twins, each with the properties that its device has just reported.
    pub(super) fn commit(mut self, twins: &mut LocalTwins) -> Vec<(TwinId, BTreeSet<String>)> {
        let mut heard = Vec::new();
        for (id, draft) in self.drafts.by_id {
            let (Some(twin), Some(device)) = (twins.by_id.get_mut(&id), draft.mqtt) else { continue };
            let is_urgent = twin.mqtt.as_ref().is_none_or(|before| {
                device.presence.needs_saving(&before.presence) || device.unknown != before.unknown
            });
            // Skip withheld twins: an unregistered twin's cache stores no reports, so every report would look new and
            // trigger a save.
            if (is_urgent || self.urgent.contains(&id)) && !twin.is_withheld {
                twins.unsaved.insert(id.clone());
            }
            if let Some(tracking) = draft.tracking {
                twin.track().freshness = tracking.freshness;
            }
            twin.topics = draft.topics;
            twin.mqtt = Some(device);
            let fresh = self.fresh.remove(&id).unwrap_or_default();
            heard.push((id, fresh));
        }
        heard
    }

    fn draft(&mut self, twins: &LocalTwins, id: &TwinId) -> &mut LocalTwin {
        self.drafts.by_id.entry(id.clone()).or_insert_with(|| {
            let mut draft = Box::<LocalTwin>::default();
            if let Some(twin) = twins.by_id.get(id) {
                draft.valid_from = twin.valid_from;
                draft.live_at = twin.live_at;
                draft.lease = twin.lease;
                draft.tracking.clone_from(&twin.tracking);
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
        // Save new members of `reported` promptly: the cached `reported` determines which properties are numbers, and
        // which properties a retained message may fill in.
        if self.drafts.served(id).reported.len() > members {
            self.urgent.insert(id.clone());
        }
        self.reports.push((id.clone(), patch));
    }

    /// Reports possibly stale values as retained, but only for properties that the twin lacks.
    fn fill(&mut self, id: &TwinId, values: Object) {
        let values = missing(&Path::root(), values, self.drafts.served(id));
        self.report(id, ReportPatch { origin: ReportOrigin::Retained, ..ReportPatch::live(values) });
    }

    /// Marks a returning device's desired values as unsettled, because the device may have been reset. They are
    /// compared with its next fresh values.
    fn note_return(&mut self, twins: &mut LocalTwins, id: &TwinId, now: Instant) {
        if let Some(device) = &mut self.drafts.served(id).mqtt {
            device.returned_at = Some(now);
            device.commands.restart();
        }
        self.fresh.remove(id);
        twins.unsettle(id);
        if let Some(twin) = twins.by_id.get_mut(id) {
            twin.mark_reported_stale();
        }
    }
}

/// Reads messages according to the rules.
pub(super) struct Intake<'a> {
    pub(super) rules: &'a [Rule],
    pub(super) bridges: Bridges,
    /// The twins of Modbus units, whose availability the Modbus driver declares.
    pub(super) polled: BTreeSet<TwinId>,
    own_id: TwinId,
    waiting: Waiting<'a>,
}

impl<'a> Intake<'a> {
    pub(super) fn new(rules: &'a [Rule], bridges: Bridges, polled: BTreeSet<TwinId>, own_id: TwinId) -> Self {
        Self { rules, bridges, polled, own_id, waiting: Waiting::default() }
    }

    /// Reads messages. If `messages` is empty, instead processes the waiting messages of devices that now have a twin.
    pub(super) fn read(&mut self, twins: &mut LocalTwins, messages: &[Message], arrival: Arrival) -> Batch {
        let mut batch = Batch::default();
        if messages.is_empty() {
            for id in self.waiting.twins().filter(|id| has_twin(twins, id)).cloned().collect::<Vec<_>>() {
                self.take_waiting(twins, &mut batch, &id, false, arrival);
            }
        }

        let rules = self.rules;
        for message in messages {
            let mut errors = Vec::new();
            if rules.iter().flat_map(|rule| &rule.bridge).any(|bridge| bridge.topic.matches(&message.topic).is_some()) {
                errors.extend(self.bridges.take(message, arrival.at).err());
            }
            errors.extend(check_matched(rules, message).err().map(str::to_owned));

            // Several rules may read one notice. Apply it only once, since a second birth message would count as a
            // restart.
            let mut noticed = Vec::new();
            let mut readers = 0;
            let live = if arrival.is_early { Delivery::Early } else { Delivery::Live };
            let delivery = if message.is_retained { Delivery::Retained } else { live };
            for rule in rules {
                match rule.read(message) {
                    None => {}
                    Some(Err(error)) => errors.push(error),
                    Some(Ok(reading)) if reading.twin == self.own_id => {}
                    Some(Ok(reading)) if reading.notice.is_some() && noticed.contains(&reading.twin) => {}
                    Some(Ok(reading)) => {
                        noticed.extend(reading.notice.map(|_| reading.twin.clone()));
                        readers += 1;
                        let read = ReadMessage { topic: message.topic.clone(), rule, reading, delivery };
                        errors.extend(self.take(twins, &mut batch, read, arrival));
                    }
                }
            }

            // Several maps may share a topic, each for its own kind of message. So drop a rule's error that it found
            // nothing to read if another rule has read the message.
            errors.retain(|error| !(readers > 0 && error.starts_with(NO_FIELDS) || readers > 1 && error == NOT_READ));
            errors.dedup();
            batch.unreadable.extend(errors.into_iter().map(|error| (message.topic.clone(), error)));
        }
        batch
    }

    /// Processes the messages that were waiting for a twin. If the device itself has just sent a message (`is_heard`),
    /// the waiting messages are treated as retained.
    fn take_waiting(
        &mut self,
        twins: &mut LocalTwins,
        batch: &mut Batch,
        id: &TwinId,
        is_heard: bool,
        arrival: Arrival,
    ) {
        twins.awaited.remove(id);
        for message in self.waiting.take(id) {
            let topic = message.topic.clone();
            let delivery = if is_heard || message.rule.is_tentative { Delivery::Retained } else { message.delivery };
            let errors = self.take(twins, batch, ReadMessage { delivery, ..message }, arrival);
            batch.unreadable.extend(errors.into_iter().map(|error| (topic.clone(), error)));
        }
    }

    /// Processes one reading, and returns the reasons why parts of it are unreadable.
    fn take(
        &mut self,
        twins: &mut LocalTwins,
        batch: &mut Batch,
        message: ReadMessage<'a>,
        arrival: Arrival,
    ) -> Vec<String> {
        let id = message.reading.twin.clone();
        let rule = message.rule;
        let is_retained = message.delivery == Delivery::Retained;
        let is_own_word = !is_retained && message.reading.notice.is_none();
        let lacks_twin = !is_own_word && !has_twin(twins, &id) && !batch.heard.contains(&id);
        let draft = batch.draft(twins, &id);
        let is_known = || self.rules.iter().any(|other| other.map == rule.map && other.binding(&id, draft).is_some());

        if rule.restart.is_none() && (lacks_twin || rule.is_tentative && !is_known()) {
            let kept = self.waiting.add(message);
            if kept.is_ok() && !rule.is_tentative && !twins.by_id.contains_key(&id) {
                twins.awaited.entry(id).or_default();
            }
            return Vec::from_iter(kept.err().filter(|_| !rule.is_tentative));
        }

        let ReadMessage { reading, delivery, .. } = message;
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
            match reading.renamed_to {
                _ if is_retained => {}
                Some(to) => batch.renamed.push((id, to)),
                None => batch.note_return(twins, &id, arrival.at),
            }
            return errors;
        }

        self.bind(batch, rule, &reading);
        if is_own_word {
            batch.heard.insert(id.clone());
        }
        self.take_waiting(twins, batch, &id, is_own_word, arrival);

        if reading.notice.is_some() {
            take_notice(twins, batch, reading, delivery, arrival.at);
        } else if is_retained {
            errors.extend(reading.problems());
            batch.fill(&id, reading.sample.values);
        } else {
            let has_events = !reading.events.is_empty();
            batch.events.extend(reading.events.into_iter().map(|(name, payload)| DeviceEvent {
                twin: id.clone(),
                name,
                payload,
            }));
            errors.extend(reading.errors);
            for sample in reading.earlier.into_iter().chain([reading.sample]) {
                errors.extend(self.take_values(twins, batch, (&id, rule), sample, has_events, arrival));
            }
        }
        errors
    }

    /// Records the placeholder values in a device's messages. These values identify the device, and form the topics of
    /// its commands.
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

    /// Processes a reading from a message that is neither retained nor an availability notice.
    fn take_values(
        &mut self,
        twins: &mut LocalTwins,
        batch: &mut Batch,
        (id, rule): (&TwinId, &Rule),
        sample: Sample,
        has_events: bool,
        Arrival { at: now, wall, .. }: Arrival,
    ) -> Vec<String> {
        let draft = batch.drafts.served(id);
        let own_time = plausible(sample.measured_at(), wall);
        if sample.time.is_some() {
            draft.track();
        }
        let device = draft.mqtt.get_or_insert_default();
        let previous_at = device.message_at.replace(now);
        let started_at = device.presence.settings.bridge.as_ref().and_then(|(_, bridge)| {
            self.bridges.hear(bridge, now);
            self.bridges.started_at(bridge)
        });
        let may_be_cached = match own_time.zip(draft.tracking.as_ref()) {
            Some((own_time, tracking)) => tracking.freshness.has_reading(own_time),
            None => started_at.is_some_and(|at| {
                let is_first = previous_at.is_none_or(|previous_at| previous_at < at);
                now < at + if is_first { MQTT_BRIDGE_START_MAX } else { MQTT_BRIDGE_START }
            }),
        };
        // A state that the bridge may have cached must not renew the freshness of any value.
        let before = draft.tracking.clone().filter(|_| may_be_cached && own_time.is_none());
        let times = draft.tracking.as_deref_mut().map(|tracking| {
            let arrival = tracking.arrival(wall);
            (&mut tracking.freshness, arrival)
        });
        let Weighed { mut patches, errors } = device.unknown.weigh(&rule.values, sample, &draft.reported, times);
        let is_update = |patch: &ReportPatch| {
            has_events || !(patch.values.is_empty() || may_be_cached && is_unchanged(&patch.values, &draft.reported))
        };
        if patches.last().is_some_and(|patch| patch.is_current() && !is_update(patch)) {
            patches.pop();
            draft.tracking = before.or(draft.tracking.take());
        }

        draft.mqtt.get_or_insert_default().presence.is_stale = own_time.is_some();
        if let Some(patch) = patches.last_mut().filter(|patch| patch.is_current()) {
            let covering: Vec<&Rule> = self.rules.iter().filter(|rule| rule.binding(id, draft).is_some()).collect();
            let reporting = |path: &Path| {
                let maps = covering.iter().map(|rule| &rule.values).filter(|map| map.reports(&path.keys()[0]));
                maps.filter_map(|map| map.expect.of(path.keys())).min()
            };
            draft.expire(patch, reporting);
            if is_live(patch, wall) {
                draft.live_at = wall;
            }
            let own_time = own_time.filter(|_| patch.origin == ReportOrigin::Device);
            let age = Duration::from_millis(own_time.map_or(0, |time| (wall.get() - time.get()).max(0) as u64));
            let ends_will = own_time.is_none() || !may_be_cached && age <= CLOCK_SKEW;
            let device = draft.mqtt.get_or_insert_default();
            device.unknown.note_expired(patch);
            if device.presence.hear(ends_will) {
                batch.note_return(twins, id, now);
            }
        }
        for patch in patches {
            if patch.is_current() {
                batch.fresh.entry(id.clone()).or_default().extend(patch.values.keys().cloned());
            }
            batch.report(id, patch);
        }
        errors
    }
}

/// Returns whether the box serves a twin for the device.
fn has_twin(twins: &LocalTwins, id: &TwinId) -> bool {
    twins.by_id.get(id).is_some_and(|twin| !twin.is_deleted() && twin.renamed_to.is_none())
}

/// Returns the values that a twin lacks and that are not known to be faulty. Only these may be reported from a stale
/// message, so that it never replaces a newer value.
fn missing(parent: &Path, mut values: Object, twin: &LocalTwin) -> Object {
    values.retain(|key, value| {
        let path = parent.child(key);
        let cached = lookup(&twin.reported, &path);
        if twin.faults.as_ref().is_some_and(|faults| faults.has(&path)) {
            return false;
        }
        let Value::Object(members) = value else { return cached.is_none() };
        *members = missing(&path, std::mem::take(members), twin);
        !members.is_empty() && cached.is_none_or(Value::is_object)
    });
    values
}

fn take_notice(twins: &mut LocalTwins, batch: &mut Batch, mut reading: Reading, delivery: Delivery, now: Instant) {
    let id = &reading.twin;
    let is_online = reading.notice == Some(true);
    let draft = batch.drafts.served(id);
    let has_returned = draft.mqtt.get_or_insert_default().presence.take_notice(is_online, delivery);
    let is_known = delivery == Delivery::Retained && draft.reported.get(ONLINE) == reading.sample.values.get(ONLINE);
    if has_returned == Some(true) {
        batch.note_return(twins, id, now);
    }
    if has_returned.is_some() && !is_known {
        let notice = reading.sample.values.remove_entry(ONLINE).into_iter().collect();
        batch.report(id, ReportPatch { origin: ReportOrigin::Notice, ..ReportPatch::live(notice) });
    }
    // Treat the notice's other values as stale: a will's payload was fixed when the device connected.
    batch.fill(id, reading.sample.values);
}
