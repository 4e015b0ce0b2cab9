//! Converts a device's message into reports, using the `messages` map of the device's template.
//!
//! **Invariant:** the message's event and its reports are committed together. A message that the map cannot read is
//! still published, and is counted as unreadable.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize as _;
use twin_core::availability::{UnknownValue, clipped, is_declarable};
use twin_core::command::TwinCommand;
use twin_core::ids::MQTT_GATEWAY;
use twin_core::limits::{AVAILABILITY_REASON_BYTES_MAX, UNKNOWN_VALUES_MAX};
use twin_core::merge::ops_of_patch;
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::payload::Payload;
use twin_core::provenance::{Provenance, ReportOrigin};
use twin_core::report::PackedReport;
use twin_core::value::Value;
use twin_mapping::{
    Arrival, Object, Offsets, ReportPatch, Sample, ValueMap, Weighed, clock_path, is_unchanged, merge, parse_message,
    plausible,
};

use super::behaviour::TwinBehaviour;
use super::calibration::offsets;
use super::cause::Report;
use super::history::LateReadings;
use super::readings::Readings;
use super::rules::Rules;
use super::turn::Turn;
use super::watch::{Watch, precision_ms};
use crate::agenda::DeviceWatch;
use crate::fields::TwinFields;
use crate::limits::{BLOCK_BYTES, MESSAGE_BYTES_MAX, MESSAGE_EFFECTS_BYTES, READING_ROW_BYTES};

/// The name of the event that carries a device's message.
pub(super) const TELEMETRY: &str = "telemetry";

/// A device's message.
pub(super) struct Message {
    body: serde_json::Value,
    /// The Plug and Play component that sent the message.
    component: Option<String>,
}

impl Message {
    /// Extracts the device's message from a command, or the reason why it is unreadable. Returns `None` if the command
    /// has no message. Templates do not map a gateway's events.
    pub(super) fn of(command: &TwinCommand) -> Option<Result<Self, String>> {
        let payload = match command {
            TwinCommand::Event { sender, name, payload, .. }
                if name == TELEMETRY && sender.gateway.name.as_str() == MQTT_GATEWAY =>
            {
                payload
            }
            TwinCommand::UnnumberedEvent { name, payload, .. } if name == TELEMETRY => payload,
            _ => return None,
        };
        if payload.len() > MESSAGE_BYTES_MAX {
            return Some(Err(format!("the message has more than {MESSAGE_BYTES_MAX} bytes")));
        }
        let not_json = || "the message is not JSON".to_owned();
        let Some(mut whole) = parse_message(payload.to_text().as_bytes()) else { return Some(Err(not_json())) };
        // A plain MQTT client's payload is itself the body, if a `Value` can represent it. Other payloads are an
        // envelope with the body and the message's properties.
        if !matches!(payload, Payload::Text(_)) {
            return Some(Ok(Self { body: whole, component: None }));
        }
        // Ignore an MQTT last will, since its values date from when the device connected.
        if whole.pointer("/properties/iothub-MessageType").is_some_and(|kind| kind == "Will") {
            return None;
        }

        let component = whole.pointer("/system/sub").and_then(serde_json::Value::as_str).map(str::to_owned);
        let body = match whole.get_mut("body").map(serde_json::Value::take) {
            Some(serde_json::Value::String(text)) => parse_message(text.as_bytes()).or_else(|| Some(text.into())),
            Some(body) => Some(body),
            None => whole["bodyBase64"].as_str().and_then(|text| parse_message(&STANDARD.decode(text).ok()?)),
        };
        Some(body.map(|body| Self { body, component }).ok_or_else(not_json))
    }

    /// Extracts the message's readings, oldest first.
    fn samples(&self, map: &ValueMap, offsets: &Offsets, errors: &mut Vec<String>) -> Vec<Sample> {
        let complete = |mut sample: Sample| {
            offsets.apply(&mut sample.values);
            if let Some(name) = &self.component { sample.below(name) } else { sample }
        };
        let samples = map.samples(&self.body, None, &|item| map.check_fields(item, [].iter()));
        samples.into_iter().filter_map(|sample| sample.map(complete).map_err(|error| errors.push(error)).ok()).collect()
    }
}

/// Returns true if the map can report the property. The path may start with a component's name.
pub(crate) fn is_mapped(map: &ValueMap, path: &Path) -> bool {
    path.keys().iter().take(2).any(|key| map.reports(key))
}

/// The result of applying a device's message.
#[derive(Default)]
pub(super) struct Applied {
    /// The message had a new, current reading.
    pub(super) is_heard: bool,
    /// The error from the last unreadable part of the message.
    pub(super) unreadable: Option<String>,
}

/// Applies a device's messages. Has no state of its own, and borrows the parts of the turn that process each report.
pub(super) struct DeviceMessages<'p, 't, 'h> {
    pub(super) turn: &'p mut Turn<'t, 'h>,
    pub(super) rules: &'p mut Rules<'t>,
    pub(super) late_readings: &'p mut LateReadings<'t>,
    pub(super) readings: &'p mut Readings<'t>,
    pub(super) watch: &'p mut Watch<'t>,
    pub(super) twin_behaviour: &'p mut TwinBehaviour<'t>,
}

impl DeviceMessages<'_, '_, '_> {
    /// Applies a message's readings.
    ///
    /// A new reading counts as a sign of life from the device, regardless of the device's clock.
    pub(super) fn take(&mut self, message: Result<Message, String>) -> Applied {
        let Some(map) = self.turn.message_map() else { return Applied::default() };
        let mut watch = self.watch.device_watch();
        let mut errors = Vec::new();
        let message = message.map_err(|error| errors.push(error));
        let offsets = offsets(self.turn.hooked.twin());
        let mut samples = message.map_or_default(|message| message.samples(map, &offsets, &mut errors));

        let surplus = samples.len() - readings_that_fit(self.turn, &samples);
        let too_many = "the list has more readings than one message can store: send shorter lists";
        errors.extend(samples.drain(..surplus).map(|_| too_many.to_owned()));

        let mut is_heard = false;
        let mut cache = reported_values(self.turn);
        for sample in samples {
            let is_repeat = sample.measured_at().is_some_and(|at| watch.freshness.has_reading(at))
                && is_unchanged(&sample.values, &cache);

            for patch in patches_of(self.turn, map, sample, &cache, &mut watch, &mut errors) {
                match self.apply_patch(&patch, &mut cache) {
                    Ok(()) => is_heard |= patch.is_current() && !is_repeat,
                    Err(error) => errors.push(error),
                }
            }
            watch.is_stale = !is_heard;
        }

        watch.unreadable += errors.len() as u64;
        let error = errors.pop().map(|error| clipped(&error, AVAILABILITY_REASON_BYTES_MAX));
        if let Some(error) = &error {
            watch.last_error = Some((self.turn.hooked.now(), error.clone()));
        }
        self.watch.store_watch(self.turn, watch);
        Applied { is_heard, unreadable: error }
    }

    /// Records the values that a device has reported directly, outside its messages. If the report counts as a sign of
    /// life from the device (`is_heard`), values that it omits may expire.
    pub(super) fn hear_report(&mut self, report: &Report, is_heard: bool) {
        let Some(map) = self.turn.message_map().filter(|_| self.watch.is_watching()) else { return };
        let mut watch = self.watch.device_watch();
        let listened_ms = listened_ms(self.turn, map);
        for path in report.ops.iter().flat_map(PackedReport::paths) {
            watch.freshness.hear(path, listened_ms);
        }
        // Values expire here only for devices without a gateway, since a gateway tracks the freshness of its devices'
        // values itself.
        let twin = self.turn.hooked.twin();
        if is_heard && report.ops.is_some() && (twin.is_direct() || twin.gateway().is_none()) {
            let mut patch = ReportPatch::live(Object::new());
            let mut cache = reported_values(self.turn);
            expire_values(self.turn, map, &mut patch, &mut watch, &cache);
            if !patch.values.is_empty()
                && let Err(error) = self.apply_patch(&patch, &mut cache)
            {
                watch.last_error = Some((self.turn.hooked.now(), clipped(&error, AVAILABILITY_REASON_BYTES_MAX)));
            }
        }
        self.watch.store_watch(self.turn, watch);
    }

    /// Applies a patch as a gateway's report, and keeps `cache`, the copy of the twin's reported values, up to date.
    fn apply_patch(&mut self, patch: &ReportPatch, cache: &mut Object) -> Result<(), String> {
        follow_clock(self.turn, patch);
        let now = self.turn.hooked.now();
        let age_ms = plausible(patch.measured_at, now).map_or(0, |at| (now.get() - at.get()).max(0).cast_unsigned());
        let provenance =
            Provenance { age_ms, is_approximate: patch.origin == ReportOrigin::Redated, origin: patch.origin };
        let values = Value::deserialize(&patch.values).map_err(|error| error.to_string())?;
        let mut ops = PackedReport::from(&ops_of_patch(values)[..]).with_provenance(provenance);
        self.late_readings.guard(self.turn, &mut ops);

        self.turn.is_approximate = provenance.is_approximate;
        if ops.provenance().origin == ReportOrigin::History {
            self.late_readings.take(self.turn, self.readings, &ops).map_err(|refusal| refusal.to_string())?;
        } else if !patch.values.is_empty() {
            self.turn.hooked.report(&ops).map_err(|refusal| refusal.to_string())?;
            merge(cache, patch.values.clone());
            declare_unknown(self.turn, patch);
            // Once this turn has reached its limit on transitions, rules are next evaluated in a follow-up turn, which
            // sees only the message's last reading. So evaluate this reading as a late reading.
            if !self.turn.has_room_for_transition()
                && let Ok(twin) = self.turn.hooked.twin_with(&ops)
            {
                self.late_readings.find_past_spells(self.turn, &ops, &twin);
            }
            let report = Report { age_ms, ops: Some(ops), past: None };
            self.twin_behaviour.post_report(self.turn, &report);
            self.readings.record(self.turn, &report);
            self.rules.evaluate_all(self.turn, self.watch, Some(age_ms));
        }
        self.turn.is_approximate = false;
        Ok(())
    }
}

/// The site's time, rounded up, so that most messages without a timestamp do not change the agenda.
fn listened_ms(turn: &Turn<'_, '_>, map: &ValueMap) -> u64 {
    turn.now().0.next_multiple_of(precision_ms(&map.expect.of_device().unwrap_or_default()))
}

fn patches_of(
    turn: &Turn<'_, '_>,
    map: &ValueMap,
    sample: Sample,
    cache: &Object,
    watch: &mut DeviceWatch,
    errors: &mut Vec<String>,
) -> Vec<ReportPatch> {
    // If the map has no `time`, no reading can be late, so no arrival time is stored.
    let wall = if map.has_time() { turn.hooked.now() } else { WallTime::default() };
    let arrival = Arrival { wall, listened_ms: listened_ms(turn, map) };
    let Weighed { mut patches, errors: problems } =
        watch.unknown.weigh(map, sample, cache, Some((&mut watch.freshness, arrival)));
    errors.extend(problems);
    if let Some(patch) = patches.last_mut() {
        expire_values(turn, map, patch, watch, cache);
    }
    patches
}

fn reported_values(turn: &Turn<'_, '_>) -> Object {
    match turn.hooked.twin().reported().map(|reported| serde_json::to_value(reported.to_value())) {
        Some(Ok(serde_json::Value::Object(values))) => values,
        _ => Object::new(),
    }
}

/// If `patch` is a current reading, adds to it the removal of each monitored numeric value that has not been reported
/// in time.
fn expire_values(
    turn: &Turn<'_, '_>,
    map: &ValueMap,
    patch: &mut ReportPatch,
    watch: &mut DeviceWatch,
    cache: &Object,
) {
    let listened_ms = listened_ms(turn, map);
    let slack_ms = precision_ms(&map.expect.of_device().unwrap_or_default());
    for path in turn.definitions.monitored_paths(TwinFields::Live(turn.hooked.twin())) {
        // Skip values that the map has never covered, since the device may report them directly, and only once. A value
        // that was removed from the map must still expire.
        if !map.reported.contains_key(&*path.keys()[0]) && !watch.freshness.has(path) {
            continue;
        }
        let keys = if map.reports(&path.keys()[0]) || !is_mapped(map, path) { path.keys() } else { &path.keys()[1..] };
        watch.freshness.expire(patch, path, map.expect.of(keys), cache, listened_ms, slack_ms);
    }
    watch.unknown.note_expired(patch);
}

/// Adds a clock fault that the patch reports to the device's declared availability, and removes the fault once a
/// current reading no longer reports it.
fn follow_clock(turn: &mut Turn<'_, '_>, patch: &ReportPatch) {
    let mut declared = turn.declared();
    let shown = declared.unknown.iter().position(|value| value.path == clock_path());

    match (patch.unknown.iter().find(|(path, _)| *path == clock_path()), shown) {
        (Some((path, reason)), None) if declared.unknown.len() < UNKNOWN_VALUES_MAX => {
            declared.unknown.push(UnknownValue::new(path.clone(), reason, false));
        }
        (None, Some(at)) if patch.origin == ReportOrigin::Device => drop(declared.unknown.remove(at)),
        _ => return,
    }
    turn.hooked.declare(declared);
}

/// Adds a patch's unknown values to the device's declared availability. The cluster raises `sensor-fault` if a rule or
/// series reads any of these values.
fn declare_unknown(turn: &mut Turn<'_, '_>, patch: &ReportPatch) {
    if patch.unknown.is_empty() {
        return;
    }
    let mut declared = turn.declared();
    for (path, reason) in patch.unknown.iter().filter(|(path, _)| is_declarable(path)) {
        let value = UnknownValue::new(path.clone(), reason, false).with_expiry(patch.expired.contains(path));
        match declared.unknown.iter().position(|known| known.path == *path) {
            // Update an entry only if its expiry flag changes, since the reason may vary from message to message.
            Some(at) if declared.unknown[at].is_expired != value.is_expired => declared.unknown[at] = value,
            None if declared.unknown.len() < UNKNOWN_VALUES_MAX => declared.unknown.push(value),
            _ => {}
        }
    }
    turn.hooked.declare(declared);
}

/// Returns how many of the newest readings fit into the turn's log entry with their rows. At least one, unless there
/// are no readings.
fn readings_that_fit(turn: &Turn<'_, '_>, samples: &[Sample]) -> usize {
    if samples.len() <= 1 {
        return samples.len();
    }
    let sinks = turn.selection.sinks.iter().filter(|at| !turn.definitions.sinks[**at].readings.is_empty());
    let rows = 1 + sinks.count() + usize::from(turn.selection.behaviour.is_some());
    let series = turn.selection.series.iter().filter_map(|at| turn.definitions.series[*at].blocks);
    let mut blocks: Vec<_> = series.map(|layout| (layout, None)).collect();
    let mut bytes = 0;
    let fits = |sample: &&Sample| {
        bytes += rows * (READING_ROW_BYTES + serde_json::to_string(&sample.values).map_or(0, |text| text.len()));
        let at = plausible(sample.measured_at(), turn.hooked.now()).unwrap_or(turn.hooked.now());
        for (layout, current) in &mut blocks {
            let block = layout.block_at(at.get() / 1000);
            bytes += if current.replace(block) == Some(block) { 0 } else { BLOCK_BYTES };
        }
        bytes <= MESSAGE_EFFECTS_BYTES
    };
    samples.iter().rev().take_while(fits).count().max(1)
}
