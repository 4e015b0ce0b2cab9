//! The timestamps of the messages in the outbox, and the ages that are sent with the messages.
//!
//! Each message stores the machine's uptime. The message's `Stay` identifies the gateway *run* (one opening of the
//! outbox), and each run belongs to one boot of the machine. Within the current boot, an age is a difference of
//! uptimes, so it does not depend on the wall clock. [`super::boots`] maps earlier boots to cluster time.

use std::collections::HashMap;
use std::time::Duration;

use foldhash::fast::RandomState;
use twin_core::clock::Clock;
use twin_core::numbers::{Boot, WallTime};
use twin_core::provenance::{Provenance, ReportOrigin};

use crate::core::boots::{BootStart, place};
use crate::limits::{
    AGE_SENT_MIN, CLOCK_TOLERANCE_MS, GIVEN_TIME_AHEAD_MS_MAX, MACHINE_BOOTS_MAX, PLAUSIBLE_TIME_MS_MIN,
    WALL_CLOCK_READ_EVERY,
};
use crate::outbox::format::{MachineBoot, MachineBootsRow, Measurement, MeasurementDetail, encode_record};
use crate::outbox::lane::PendingMessage;

/// The clock data from which message ages are computed. Also stores measurement details for the few messages whose
/// details differ from the default.
#[derive(Debug, Default)]
pub(crate) struct MessageAges {
    /// The machine's boots, oldest first. After [`Self::start`], the last is the current boot.
    boots: Vec<MachineBoot>,
    /// The start time of each boot in `boots`.
    starts: Vec<BootStart>,
    /// The uptime minus the monotonic time, in milliseconds. Grows when the machine is suspended.
    lead_ms: i64,
    /// The monotonic time at which to read the wall clock next.
    wall_due: Duration,
    /// Whether `boots` has changes that are not yet queued for writing.
    is_unsaved: bool,
    /// Whether this boot's offset to the cluster's clock is not yet queued for writing.
    is_offset_unsaved: bool,
    /// The measurement details that differ from the default, by message key.
    details: HashMap<u64, MeasurementDetail, RandomState>,
    /// The earliest gateway run in which a message loaded from the outbox was timestamped.
    earliest_run: Option<Boot>,
    ignored_times: u64,
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

impl MessageAges {
    /// Loads the stored boots. Call [`Self::load_message`] for each message next, then [`Self::start`].
    pub(crate) fn load(row: MachineBootsRow) -> Self {
        Self { boots: row.boots, ..Self::default() }
    }

    /// Loads the measurement of a stored message that was stamped in the run `stamped_in`.
    pub(crate) fn load_message(&mut self, key: u64, stamped_in: Boot, measurement: Measurement) {
        let run = measurement.detail.run.unwrap_or(stamped_in);
        self.earliest_run = Some(self.earliest_run.map_or(run, |earliest| earliest.min(run)));
        if let Some(index) = self.boot_of(run) {
            self.boots[index].last_ms = self.boots[index].last_ms.max(measurement.uptime_ms);
        }
        self.insert(key, measurement.detail);
    }

    /// Starts a run of the gateway. Drops the machine boots that no message or dead letter refers to any more.
    /// `letters_from` is the earliest run that a dead letter refers to.
    pub(crate) fn start(&mut self, run: Boot, letters_from: Option<Boot>, clock: &dyn Clock) {
        let (id, uptime) = clock.boot_id().zip(clock.uptime()).unzip();
        let uptime_ms = uptime.map_or(0, millis);
        let now = clock.monotonic();
        self.lead_ms = uptime_ms - millis(now);
        let first_ms = uptime_ms.unsigned_abs();
        // Compare the uptime too: a virtual machine restored from a snapshot has the same boot id, but an earlier
        // uptime.
        let is_same =
            |last: &MachineBoot| id.is_some() && last.id == id && last.last_ms <= first_ms + CLOCK_TOLERANCE_MS;
        if !self.boots.last().is_some_and(is_same) {
            self.boots.push(MachineBoot { id, first_run: run, first_ms, last_ms: first_ms, ..MachineBoot::default() });
        }
        let earliest_run = self.earliest_run.into_iter().chain(letters_from).min().unwrap_or(run);
        let needed = self.boot_of(earliest_run).unwrap_or(0);
        // Also keep the latest machine boot in which the gateway connected: that boot's cluster time is a lower bound
        // for the start of later boots.
        let kept = self.boots[..=needed].iter().rposition(|boot| boot.cluster_start.is_some()).unwrap_or(needed);
        self.boots.drain(..kept.max(self.boots.len().saturating_sub(MACHINE_BOOTS_MAX)));
        self.read_clock(clock, now);
        self.changed();
    }

    /// Reads the clocks, to detect a suspend of the machine or a change of its wall clock.
    pub(crate) fn read_clock(&mut self, clock: &dyn Clock, now: Duration) {
        let has_id = self.boots.last().is_some_and(|boot| boot.id.is_some());
        if has_id
            && let Some(uptime) = clock.uptime()
            && millis(uptime).abs_diff(millis(now) + self.lead_ms) > CLOCK_TOLERANCE_MS
        {
            // Read the monotonic time after the uptime, so that a scheduling delay of this thread is not mistaken for a
            // suspend of the machine.
            self.lead_ms = self.lead_ms.max(millis(uptime) - millis(clock.monotonic()));
        }

        if now < self.wall_due {
            return;
        }
        self.wall_due = now + WALL_CLOCK_READ_EVERY;
        let uptime_ms = self.uptime_ms(clock.monotonic());
        let wall_start = WallTime::new(clock.wall().get().saturating_sub_unsigned(uptime_ms));

        let Some(boot) = self.boots.last_mut() else { return };
        boot.last_ms = boot.last_ms.max(uptime_ms);
        let is_synchronised = boot.is_synchronised || clock.is_synchronised();
        let was_set = wall_start.get().abs_diff(boot.wall_start.get()) > CLOCK_TOLERANCE_MS;
        if was_set || is_synchronised != boot.is_synchronised {
            boot.wall_start = wall_start;
            boot.is_synchronised = is_synchronised;
            self.changed();
        }
    }

    /// Records the time that the node has sent. This maps the uptimes of all messages of this machine boot to cluster
    /// time.
    ///
    /// Ignores the time of a node whose clock is not set. After a reboot, this boot's messages would otherwise seem
    /// decades old, and the node would treat them as late readings.
    pub(crate) fn set_cluster_time(&mut self, time: WallTime, now: Duration) {
        if time.get() < PLAUSIBLE_TIME_MS_MIN {
            return;
        }

        let start_ms = time.get().saturating_sub_unsigned(self.uptime_ms(now));
        let Some(boot) = self.boots.last_mut() else { return };
        let before = boot.cluster_start.replace(WallTime::new(start_ms));
        self.is_offset_unsaved |= before.is_none_or(|before| before.get().abs_diff(start_ms) > CLOCK_TOLERANCE_MS);
        self.is_unsaved |= self.is_offset_unsaved;
        self.starts = place(&self.boots);
    }

    fn changed(&mut self) {
        self.is_unsaved = true;
        self.starts = place(&self.boots);
    }

    /// Returns whether the offset to the cluster's clock is unsaved. An unsaved offset triggers a commit, whereas other
    /// changes to `boots` are only written with the next commit.
    pub(crate) fn is_offset_unsaved(&self) -> bool {
        self.is_offset_unsaved
    }

    /// Returns the encoded list of machine boots for the next commit, if the list has changed.
    pub(crate) fn take_unsaved(&mut self) -> Option<Vec<u8>> {
        self.is_offset_unsaved = false;
        std::mem::take(&mut self.is_unsaved).then(|| encode_record(&MachineBootsRow { boots: self.boots.clone() }))
    }

    /// The machine's uptime at a monotonic time, in milliseconds.
    pub(crate) fn uptime_ms(&self, now: Duration) -> u64 {
        u64::try_from(millis(now) + self.lead_ms).unwrap_or(0)
    }

    /// Returns the application's measurement time if it is plausible, and otherwise counts it as ignored. Without a
    /// trusted clock, the check for a time in the future happens when the message is sent.
    pub(crate) fn checked(&mut self, given: WallTime, uptime_ms: u64) -> Option<WallTime> {
        let trusted = |boot: &MachineBoot| boot.cluster_start.or(boot.is_synchronised.then_some(boot.wall_start));
        let start = self.boots.last().and_then(trusted);
        let is_valid = given.get() >= PLAUSIBLE_TIME_MS_MIN
            && start.is_none_or(|start| !is_ahead(given, start.get().saturating_add_unsigned(uptime_ms)));
        self.ignored_times += u64::from(!is_valid);
        is_valid.then_some(given)
    }

    /// The number of application-supplied measurement times that were ignored as implausible in this run.
    pub(crate) fn ignored_times(&self) -> u64 {
        self.ignored_times
    }

    /// Stores the measurement detail of a new message.
    pub(crate) fn insert(&mut self, key: u64, detail: MeasurementDetail) {
        if detail != MeasurementDetail::default() {
            self.details.insert(key, detail);
        }
    }

    /// Forgets a message that has left the outbox.
    pub(crate) fn remove(&mut self, key: u64) {
        if !self.details.is_empty() {
            self.details.remove(&key);
        }
    }

    /// Returns a message's time and origin, in their stored form.
    pub(crate) fn measurement(&self, message: &PendingMessage) -> Measurement {
        Measurement {
            uptime_ms: message.uptime_ms,
            detail: self.details.get(&message.key).copied().unwrap_or_default(),
        }
    }

    /// The age and the origin to send with a message.
    pub(crate) fn provenance(&mut self, message: &PendingMessage, now: Duration) -> Provenance {
        let (start, uptime_ms) = self.taken_at(message);
        let mut measured_ms = start.at_ms.saturating_add_unsigned(uptime_ms);
        let mut provenance = Provenance { is_approximate: start.is_approximate, ..Provenance::default() };
        if let Some(detail) = self.details.get_mut(&message.key) {
            let latest_ms = start.latest_ms.saturating_add_unsigned(uptime_ms);
            self.ignored_times += u64::from(detail.given.take_if(|given| is_ahead(*given, latest_ms)).is_some());
            measured_ms = detail.given.map_or(measured_ms, WallTime::get);
            provenance.is_approximate = detail.is_merged || (start.is_approximate && detail.given.is_none());
            provenance.origin = ReportOrigin::from_code(detail.origin);
            provenance.is_approximate |= provenance.origin == ReportOrigin::Redated;
        }
        let age_ms = self.ms_since(measured_ms, now);
        Provenance { age_ms: if Duration::from_millis(age_ms) < AGE_SENT_MIN { 0 } else { age_ms }, ..provenance }
    }

    /// Returns when a message stamped in `run` was measured, by the cluster's clock, and whether that time is an
    /// estimate. Returns `None` for a retained value, which is not a reading of the device, or if the run's boot is
    /// unknown.
    pub(crate) fn measured_at(&self, run: Boot, measurement: Measurement) -> Option<(WallTime, bool)> {
        let Measurement { uptime_ms, detail } = measurement;
        let origin = ReportOrigin::from_code(detail.origin);
        let start = self.starts[self.boot_of(detail.run.unwrap_or(run))?];
        let given = detail.given.filter(|given| !is_ahead(*given, start.latest_ms.saturating_add_unsigned(uptime_ms)));
        let is_approximate =
            detail.is_merged || origin == ReportOrigin::Redated || start.is_approximate && given.is_none();
        let at = given.unwrap_or(WallTime::new(start.at_ms.saturating_add_unsigned(uptime_ms)));
        (origin != ReportOrigin::Retained).then_some((at, is_approximate))
    }

    /// The time since the message was first appended, in milliseconds.
    pub(crate) fn waited_ms(&self, message: &PendingMessage, now: Duration) -> u64 {
        let (start, uptime_ms) = self.taken_at(message);
        self.ms_since(start.at_ms.saturating_add_unsigned(uptime_ms), now)
    }

    /// Returns the start of the boot in which the message was appended, and the uptime when it was appended. A message
    /// that predates all known boots, as in an outbox of format 3, is dated to the start of the first known gateway
    /// run.
    fn taken_at(&self, message: &PendingMessage) -> (BootStart, u64) {
        match self.boot_of(self.measurement(message).detail.run.unwrap_or(message.stay.boot)) {
            Some(index) => (self.starts[index], message.uptime_ms),
            None => (BootStart { is_approximate: true, ..self.starts[0] }, self.boots[0].first_ms),
        }
    }

    /// The current time by the cluster's clock, or by the machine's wall clock until a node has sent its time.
    pub(crate) fn time(&self, now: Duration) -> WallTime {
        WallTime::new(self.starts.last().map_or(0, |start| start.at_ms).saturating_add_unsigned(self.uptime_ms(now)))
    }

    fn ms_since(&self, time_ms: i64, now: Duration) -> u64 {
        u64::try_from(self.time(now).get().saturating_sub(time_ms)).unwrap_or(0)
    }

    fn boot_of(&self, run: Boot) -> Option<usize> {
        self.boots.iter().rposition(|boot| boot.first_run <= run)
    }
}

fn is_ahead(given: WallTime, now_ms: i64) -> bool {
    given.get() > now_ms.saturating_add(GIVEN_TIME_AHEAD_MS_MAX)
}
