//! Tracks the age of devices' values: separates late readings from current values, and expires numbers that are no
//! longer reported.
//!
//! Time counts only while the box can receive a device's messages, so no value expires because of a restart or a broker
//! outage.

use std::collections::{BTreeSet, HashMap, HashSet};

use serde::{Deserialize, Serialize};
use twin_automation::store::MonitoredValues;
use twin_gateway::{Availability, Path, ReportOrigin, TwinId, WallTime};
use twin_mapping::limits::CLOCK_SKEW;
use twin_mapping::{Arrival, Expectation, Freshness, Object, Sample, Within, clock_path, insert, lookup, plausible};

use crate::agent::Agent;
use crate::availability::declare;
use crate::limits::TICK;
use crate::twins::{LocalTwin, LocalTwins, ReportPatch};

/// The state that tracks the age of one device's values, and its silence.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tracking {
    pub(crate) freshness: Freshness,
    /// The total time for which the box has been able to receive the device's messages.
    listened_ms: u64,
    /// The device's values that a rule or a series reads.
    pub(crate) monitored: MonitoredValues,
    /// The silence timeouts (`expect`) that a program has declared with the device's availability.
    pub(crate) expect: Option<Expectation>,
    /// The value of `listened_ms` when the program last reported current values.
    heard_ms: u64,
    is_silent: bool,
    /// The properties that were removed from the Modbus maps or from an external driver's map, and have not been
    /// reported since.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unmapped: BTreeSet<String>,
}

impl Tracking {
    pub(crate) const fn arrival(&self, wall: WallTime) -> Arrival {
        Arrival { wall, listened_ms: self.listened_ms }
    }

    /// Sets a program's `expect`. Returns whether the device has already been silent for longer than that.
    pub(crate) fn set_expectation(&mut self, expect: Option<Expectation>) -> bool {
        if self.expect.is_none() {
            self.heard_ms = self.listened_ms;
        }
        self.expect = expect;
        self.is_silent &= self.silence().is_some();
        self.is_silent
    }

    /// The `expect` limit that the device's silence has exceeded, if any.
    fn silence(&self) -> Option<Within> {
        let within = self.expect.as_ref()?.of_device()?;
        (self.listened_ms - self.heard_ms > within.ms()?).then_some(within)
    }
}

impl LocalTwin {
    /// Returns the device's tracking state, creating it if necessary. Values that are already cached count as having no
    /// timestamp.
    pub(crate) fn track(&mut self) -> &mut Tracking {
        self.tracking.get_or_insert_with(|| {
            let freshness = Freshness::of_values(self.reported.clone(), Arrival { wall: self.live_at, listened_ms: 0 });
            Box::new(Tracking { freshness, ..Tracking::default() })
        })
    }

    /// Extends a current report so that it removes each monitored number that was not reported within its time limit,
    /// which `within` returns. Nothing expires for a polled device, since a poll confirms all values.
    pub(crate) fn expire<'a>(&mut self, patch: &mut ReportPatch, within: impl Fn(&Path) -> Option<&'a Within>) {
        let Some(Tracking { freshness, monitored, listened_ms, .. }) = self.tracking.as_deref_mut() else { return };
        for path in monitored.paths.iter().filter(|_| monitored.expire && self.lease.is_none()) {
            let mut of_twin = Object::new();
            if monitored.numbers.contains(path) {
                insert(&mut of_twin, path, 0.into());
            }
            let cache = if of_twin.is_empty() { &self.reported } else { &of_twin };
            freshness.expire(patch, path, within(path), cache, *listened_ms, 0);
        }
        monitored.numbers.retain(|path| lookup(&patch.values, path).is_none() && !patch.expired.contains(path));
    }

    /// Splits a program's or the Modbus driver's report into history and current values.
    fn judge(&mut self, patch: ReportPatch, now: WallTime) -> Vec<ReportPatch> {
        let ReportPatch { values, mut unknown, mut expired, measured_at, .. } = patch;
        self.track();
        let Some(tracking) = self.tracking.as_deref_mut() else { return Vec::new() };
        let sample = Sample { values, time: measured_at.map(Ok), ..Sample::default() };
        let clock_fault = sample.clock_fault(now);
        unknown.extend(clock_fault.clone().map(|reason| (clock_path(), reason)));
        let parts = tracking.freshness.split(sample, &self.reported, tracking.arrival(now));
        let patch_of = |(origin, part): (ReportOrigin, Sample)| ReportPatch {
            origin,
            measured_at: measured_at.filter(|_| origin != ReportOrigin::Redated || clock_fault.is_some()),
            is_judged: true,
            ..ReportPatch::live(part.values)
        };
        let mut patches: Vec<_> = parts.into_iter().map(patch_of).collect();
        if let Some(current) = patches.last_mut().filter(|patch| patch.is_current()) {
            current.unknown.append(&mut unknown);
            current.expired.append(&mut expired);
            tracking.heard_ms = tracking.listened_ms;
            let expect = tracking.expect.clone().unwrap_or_default();
            self.expire(current, |path| expect.of(path.keys()));
        }
        patches
    }
}

/// Returns whether a report is a current reading from the device itself.
pub(crate) fn is_live(patch: &ReportPatch, now: WallTime) -> bool {
    patch.origin == ReportOrigin::Device
        && plausible(patch.measured_at, now).is_none_or(|at| now <= at.plus(CLOCK_SKEW))
}

/// Splits the reports that no driver has classified yet into history and current values. Also returns the tracking
/// state of new devices, which get a local twin only once the outbox accepts their reports.
///
/// The tracked timestamps advance immediately, so that concurrent requests see each other's readings. If the outbox
/// refuses the reports, the newest reading of a retry still counts as current.
pub(crate) fn judge(
    twins: &mut LocalTwins,
    reports: Vec<(TwinId, ReportPatch)>,
    now: WallTime,
) -> (Vec<(TwinId, ReportPatch)>, HashMap<TwinId, LocalTwin>) {
    let dated: HashSet<TwinId> =
        reports.iter().filter(|(_, patch)| patch.measured_at.is_some()).map(|(id, _)| id.clone()).collect();
    let mut new: HashMap<TwinId, LocalTwin> = HashMap::new();
    let mut judged = Vec::with_capacity(reports.len());
    for (id, patch) in reports {
        let known = twins.by_id.get_mut(&id);
        let is_tracked = dated.contains(&id) || known.as_ref().is_some_and(|twin| twin.tracking.is_some());
        if patch.is_judged || patch.origin != ReportOrigin::Device || !is_tracked {
            judged.push((id, patch));
            continue;
        }
        let twin = known.map_or_else(|| new.entry(id.clone()).or_default(), Box::as_mut);
        judged.extend(twin.judge(patch, now).into_iter().map(|patch| (id.clone(), patch)));
    }
    (judged, new)
}

/// Advances the time by one [`TICK`] for the devices whose messages can be received. Tracks the silence of the devices
/// for which a program has set `expect`.
pub(crate) fn listen(agent: &Agent) {
    let mut changes = Vec::new();
    let mut twins = agent.twins.lock();
    let LocalTwins { by_id, unsaved_reports, .. } = &mut *twins;
    for (id, twin) in by_id {
        let is_unreachable = twin.offline.as_ref().is_some_and(|(cause, _)| !cause.is_empty());
        let Some(tracking) = twin.tracking.as_deref_mut().filter(|_| !is_unreachable) else { continue };
        tracking.listened_ms += TICK.as_millis() as u64;

        // Save the twin, so that the silence counts across restarts.
        if tracking.expect.is_some() && !tracking.is_silent && !unsaved_reports.contains(id) {
            unsaved_reports.insert(id.clone());
        }

        let silence = tracking.silence();
        if std::mem::replace(&mut tracking.is_silent, silence.is_some()) != silence.is_some() {
            let offline = silence.map(|within| Availability::offline(&within.offline_reason()));
            changes.push((id.clone(), offline.unwrap_or_else(Availability::online)));
        }
    }
    drop(twins);

    for (id, availability) in changes {
        if let Err(error) = declare(agent, &id, availability) {
            agent.health.unreadable(id.as_str(), &error.to_string());
        }
    }
}
