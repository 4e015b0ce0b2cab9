//! Passes reports and events from programs and drivers to the outbox, the store rules and the local twins.

use std::collections::HashMap;
use std::sync::Arc;

use serde::Deserialize as _;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};
use twin_gateway::{
    Observation, Refusal, Report, ReportError, ReportOrigin, SourcePosition, TwinId, TwinLink, WallTime,
};

use crate::agent::Agent;
use crate::availability::serve_again;
use crate::limits::{TICK, UNREGISTERED_REPORT_BYTES_MAX};
use crate::twins::{Object, ReportPatch};
use crate::{edits, tracking, unregistered};

/// The drivers' reports that wait for the outbox or for their twin's registration, merged for each twin and origin.
pub(crate) type QueuedReports = HashMap<(TwinId, ReportOrigin), ReportPatch>;

impl Agent {
    /// Stores all reports or none. They are durable on return.
    pub(crate) async fn report(
        &self,
        reports: Vec<(TwinId, Object)>,
        source: Option<SourcePosition>,
    ) -> Result<(), ReportError> {
        let patches = reports.into_iter().map(|(id, values)| (id, ReportPatch::live(values))).collect();
        self.report_patches(patches, source).await
    }

    /// Stores a local program's reports. The calibration offsets of the MQTT maps apply to them too, since the site's
    /// record lists the device as calibrated.
    pub(crate) async fn report_from_program(
        &self,
        mut reports: Vec<(TwinId, ReportPatch)>,
        source: Option<SourcePosition>,
    ) -> Result<(), ReportError> {
        for (id, patch) in &mut reports {
            self.offsets.lock().get(id.as_str()).into_iter().for_each(|offsets| offsets.apply(&mut patch.values));
        }
        self.report_patches(reports, source).await
    }

    /// Like [`Self::report`], with the origin and the time of each patch.
    pub(crate) async fn report_patches(
        &self,
        reports: Vec<(TwinId, ReportPatch)>,
        source: Option<SourcePosition>,
    ) -> Result<(), ReportError> {
        let _shared = self.reporting.read().await;
        self.store_reports(reports, source).await
    }

    /// Like [`Self::report_patches`], for a caller that already holds the `reporting` lock.
    pub(crate) async fn store_reports(
        &self,
        reports: Vec<(TwinId, ReportPatch)>,
        mut source: Option<SourcePosition>,
    ) -> Result<(), ReportError> {
        let now = self.gateway.time();
        let (reports, new) = tracking::judge(&mut self.twins.lock(), reports, now);

        let report = |(at, (id, patch)): (usize, &(TwinId, ReportPatch))| {
            let values = twin_gateway::Value::deserialize(&patch.values)
                .map_err(|error| Refusal::Invalid { message: error.to_string() })?;
            let report =
                Report { source: source.take_if(|_| at + 1 == reports.len()), ..Report::new(id.clone(), values) };
            Ok(Observation::new(report).with_origin(patch.origin).with_time(patch.measured_at))
        };
        let observations = reports.iter().enumerate().map(report).collect::<Result<_, ReportError>>()?;

        let _writing = self.watchdog.begin("writing to the outbox");
        let taken = self.gateway.report_observations(observations).await;

        let mut twins = self.twins.lock();
        for (id, twin) in new.into_iter().filter(|_| taken.is_ok()) {
            twins.served(&id).tracking = twin.tracking;
        }
        for (id, patch) in reports.iter().filter(|(_, patch)| taken.is_ok() && patch.origin == ReportOrigin::Device) {
            let twin = twins.served(id);
            if let Some(tracking) = &mut twin.tracking {
                tracking.unmapped.retain(|key| patch.values.get(key).is_none_or(Value::is_null));
            }
            if tracking::is_live(patch, now) {
                (twin.live_at, twin.first_old_at) = (now, None);
            } else if twin.live_at == WallTime::default() {
                twin.first_old_at.get_or_insert(now);
            }
        }

        // Store rules keep running when the outbox is full.
        if taken.as_ref().err().is_none_or(ReportError::is_full) {
            edits::hear(self, &mut twins, &reports, taken.is_ok());
        }
        taken?;

        for (id, patch) in reports {
            if !matches!(patch.origin, ReportOrigin::Retained | ReportOrigin::History) && id != self.own_id {
                self.behaviours.post_report(&twins, &id, &patch.values);
            }
            serve_again(self, &mut twins, &id);
            twins.note_report(&id, patch);
        }
        Ok(())
    }

    /// Sends a device's event, which is durable on return.
    pub(crate) async fn event(&self, id: &TwinId, name: &str, payload: &Value) -> Result<(), ReportError> {
        let _writing = self.watchdog.begin("writing to the outbox");
        self.gateway.event(id, name, payload).await?;
        if self.gateway.link(id) == TwinLink::NotServed {
            self.unregistered.note_event(id);
        }
        let is_posted = self.behaviours.post_event(&self.twins.lock(), id, name, payload);
        if !is_posted {
            self.health.unreadable(
                id.as_str(),
                "an event was not passed to the device's behaviour (user script), because its input queue is full",
            );
        }
        Ok(())
    }

    /// Stores a driver's reports. A permanently refused report is counted as unreadable, and does not block the others.
    ///
    /// # Errors
    /// The outbox cannot accept reports at present. Some may have been accepted, but a retry is harmless.
    pub(crate) async fn report_from_driver(&self, reports: Vec<(TwinId, ReportPatch)>) -> Result<(), ReportError> {
        self.report_each(reports, |id, reason| self.health.unreadable(id.as_str(), reason)).await
    }

    /// Like [`Self::report_from_driver`], but passes each permanently refused report to `refuse`, with the reason.
    pub(crate) async fn report_each(
        &self,
        mut reports: Vec<(TwinId, ReportPatch)>,
        mut refuse: impl FnMut(&TwinId, &str),
    ) -> Result<(), ReportError> {
        reports.retain(|(id, patch)| {
            if self.unregistered.ignores(id) {
                refuse(id, unregistered::TOO_MANY);
                return false;
            }
            let waits = self.awaits_registration(id);
            if waits {
                self.queue_until_registered(id, patch);
            }
            !waits
        });

        // Merge the report on top of the twin's queued values, which are older.
        for (id, patch) in &mut reports {
            if let Some(mut older) = self.queued.lock().remove(&(id.clone(), patch.origin)) {
                older.merge(std::mem::take(patch));
                *patch = older;
            }
        }

        match self.report_patches(reports.clone(), None).await {
            Err(error) if is_permanent(&error) => {}
            result => return result,
        }

        for (id, patch) in reports {
            match self.report_patches(vec![(id.clone(), patch)], None).await {
                Err(error) if is_permanent(&error) => refuse(&id, &error.to_string()),
                result => result?,
            }
        }
        Ok(())
    }

    /// Returns whether the node refused the device's last attach as "not registered". Stays true while the attach is
    /// retried (`TwinLink::Pending`).
    fn awaits_registration(&self, id: &TwinId) -> bool {
        matches!(self.gateway.refusal(id), Some(Refusal::NotFound { .. }))
            && matches!(self.gateway.link(id), TwinLink::NotRegistered | TwinLink::Pending)
    }

    /// Queues an unregistered device's report in memory, keeping only the latest values. In the outbox, its reports
    /// would soon use up the share of space that refused devices may take.
    fn queue_until_registered(&self, id: &TwinId, patch: &ReportPatch) {
        if patch.origin == ReportOrigin::History {
            return self
                .health
                .unreadable(id.as_str(), "the device is not registered, so its late readings are dropped");
        }
        let mut queued = self.queued.lock();
        let key = (id.clone(), patch.origin);
        let merged = queued.entry(key.clone()).or_default();
        merged.merge(patch.clone());
        if serde_json::to_vec(&merged.values).is_ok_and(|json| json.len() > UNREGISTERED_REPORT_BYTES_MAX) {
            queued.remove(&key);
            self.health.unreadable(
                id.as_str(),
                "the device is not registered, and its values are too large to keep until it is",
            );
        }
    }

    /// Returns whether a driver has queued values that are newer than the cache.
    pub(crate) fn has_queued_values(&self, id: &TwinId) -> bool {
        self.queued.lock().contains_key(&(id.clone(), ReportOrigin::Device))
    }

    /// Queues a report without waiting. While it is queued, later values of the twin replace earlier ones.
    pub(crate) fn report_soon(&self, id: &TwinId, patch: ReportPatch) {
        self.queued.lock().entry((id.clone(), patch.origin)).or_default().merge(patch);
        self.has_queued.notify_one();
    }

    /// Moves the drivers' queued reports to the outbox. Never returns.
    pub(crate) async fn flush_queued(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = self.has_queued.notified() => {}
                () = sleep_until(Instant::now() + TICK) => {}
            }
            let is_ready = |(id, _): &(TwinId, ReportOrigin), _: &mut ReportPatch| !self.awaits_registration(id);
            let reports: Vec<_> = self.queued.lock().extract_if(is_ready).map(|((id, _), patch)| (id, patch)).collect();
            if !reports.is_empty() && self.report_from_driver(reports.clone()).await.is_err() {
                for (id, mut older) in reports {
                    let mut queued = self.queued.lock();
                    let key = (id, older.origin);
                    if let Some(newer) = queued.remove(&key) {
                        older.merge(newer);
                    }
                    queued.insert(key, older);
                }
                sleep_until(Instant::now() + TICK).await;
            }
        }
    }
}

/// Returns whether the same message would be refused on every retry.
pub(crate) fn is_permanent(error: &ReportError) -> bool {
    use twin_gateway::AppendError::{TooLarge, TooManyTwins};
    matches!(error, ReportError::Invalid(_) | ReportError::Append(TooLarge { .. } | TooManyTwins { .. }))
}
