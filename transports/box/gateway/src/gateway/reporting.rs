//! Sends the devices' messages: reports, events, alarms, and acknowledgements of `desired`. A message is durable once
//! the method that sends it returns.

use std::sync::Arc;
use std::time::Duration;

use twin_core::alarm::Severity;
use twin_core::ids::TwinId;
use twin_core::numbers::Version;
use twin_core::path::Path;

use super::Gateway;
use crate::core::admission::AppendError;
use crate::core::append::{AppendedMessages, MessageDrafts};
use crate::draft::{self, Observation, Report};
use crate::error::ReportError;
use crate::limits::{RETRY_AFTER_MAX, UNCOMMITTED_BYTES_MAX};
use crate::outbox::body::Body;
use crate::receipt::{Receipt, Receipts};
use crate::update::{Property, Update};

impl Gateway {
    /// Reports a JSON merge patch of the device's `reported` section, in which `null` removes a property. Returns once
    /// the report is durable: written to the outbox or committed by the node, whichever happens first.
    ///
    /// To report a struct that implements `Serialize`, pass `&json!(label)`. A member that is `None` or NaN becomes
    /// `null`. Prefer `f64` to `f32`, whose 2.49 is reported as 2.490000009536743 and so differs from a desired 2.49.
    ///
    /// While the disk is full, a report that needs an outbox write fails with [`AppendError::NoRoom`], which includes a
    /// retry delay, or waits if `Options::wait_at_cap` is set. Reports accepted earlier wait for the node's
    /// acknowledgement or for free space, whichever comes first.
    pub async fn report(&self, twin: &TwinId, patch: &serde_json::Value) -> Result<Receipt, ReportError> {
        let drafts = self.draft_reports([Report::new(twin.clone(), draft::value_of(patch)?)])?;
        self.append_one(drafts).await
    }

    /// Adds several reports to the outbox atomically and in order. Iterate over the result for a receipt for each.
    pub async fn report_all(&self, reports: Vec<Report>) -> Result<Receipts, ReportError> {
        let drafts = self.draft_reports(reports)?;
        self.append(drafts).await
    }

    /// Like [`Gateway::report_all`], for reports with their own time of measurement, or with values that do not come
    /// from the device itself.
    pub async fn report_observations(&self, observations: Vec<Observation>) -> Result<Receipts, ReportError> {
        let mut drafts = MessageDrafts::with_capacity(observations.len());
        for observation in observations {
            observation.draft(&self.shared.dictionary, &mut drafts)?;
        }
        self.append(drafts).await
    }

    /// Returns the current time by the cluster's clock, which the gateway uses to timestamp its messages. Once a node
    /// has sent its time, the result advances with the machine's uptime, so a jump of the wall clock does not affect
    /// it.
    pub fn time(&self) -> twin_core::numbers::WallTime {
        self.shared.core.lock().ages.time(self.shared.clock.monotonic())
    }

    /// Sets whether a device is monitored, meaning that every reading matters, for example to a rule or a series. In a
    /// nearly full outbox, the reports of monitored devices are merged last. If they are merged, the alarm
    /// [`MERGED_ALARM`](crate::MERGED_ALARM) is raised for the device. The setting does not survive a restart.
    pub fn set_monitored(&self, twin: &TwinId, is_monitored: bool) -> Result<(), ReportError> {
        if is_monitored {
            self.shared.with(|core, now| core.bring_forward(twin, now));
        }
        Ok(self.shared.core.lock().set_monitored(twin, is_monitored)?)
    }

    /// Prepares the `reported` property at a JSON pointer for use in [`Update`]s.
    pub fn property(&self, pointer: &str) -> Result<Property, ReportError> {
        Property::new(pointer, &self.shared.dictionary)
    }

    /// Reports prepared properties, which is the cheapest way to report. Like [`Gateway::report`], returns once the
    /// update is durable.
    pub async fn update(&self, update: Update) -> Result<Receipt, ReportError> {
        let drafts = self.draft_updates([update])?;
        self.append_one(drafts).await
    }

    /// Adds several updates to the outbox atomically and in order.
    pub async fn update_all(&self, updates: Vec<Update>) -> Result<Receipts, ReportError> {
        let drafts = self.draft_updates(updates)?;
        self.append(drafts).await
    }

    /// Returns the last position accepted for a source, or `None` if there is none. A position is durable once the call
    /// that reported it has returned. After a restart, resume the source from this position.
    pub fn position(&self, source: &str) -> Option<u64> {
        self.shared.core.lock().positions.get(source).copied()
    }

    /// Sends an event. A device's events arrive in order, and the device need not be attached.
    pub async fn event(&self, twin: &TwinId, name: &str, payload: &serde_json::Value) -> Result<Receipt, ReportError> {
        self.append_body(twin, &draft::event(name, draft::value_of(payload)?)?).await
    }

    /// Raises an alarm for a device.
    ///
    /// An alarm is as durable as a report, but is numbered and sent separately, so it overtakes a backlog of reports or
    /// events. It may have to wait for its device's attach, and for that device's messages from an earlier run of the
    /// gateway or an earlier attachment. That attach and those messages then get priority. A share of every budget is
    /// reserved for alarms, so a full outbox or an overloaded node still accepts them.
    ///
    /// An alarm is not part of the twin's document: observers receive it, and the twin keeps the latest alarms. Its
    /// timestamp comes from the wall clock of this gateway's machine. The payload is limited to
    /// [`ALARM_PAYLOAD_BYTES_MAX`](twin_core::limits::ALARM_PAYLOAD_BYTES_MAX) bytes.
    pub async fn alarm(
        &self,
        twin: &TwinId,
        name: &str,
        severity: Severity,
        payload: &serde_json::Value,
    ) -> Result<Receipt, ReportError> {
        let raised_at = self.shared.clock.wall();
        self.append_body(twin, &draft::alarm(name, severity, raised_at, draft::value_of(payload)?)?).await
    }

    /// Acknowledges that the device has applied all changes up to this version of `desired`.
    pub async fn ack_desired(&self, twin: &TwinId, version: Version) -> Result<Receipt, ReportError> {
        self.append_body(twin, &draft::applied(version)).await
    }

    /// Like [`Gateway::ack_desired`] for several devices, in one atomic outbox commit.
    pub async fn ack_desired_all(
        &self,
        applied: impl IntoIterator<Item = (TwinId, Version)>,
    ) -> Result<Receipts, ReportError> {
        let mut drafts = MessageDrafts::default();
        for (twin, version) in applied {
            drafts.add(twin, &draft::applied(version), &self.shared.dictionary);
        }
        self.append(drafts).await
    }

    /// Reports that the device rejects the value that `version` of `desired` set at `path`.
    pub async fn reject_desired(
        &self,
        twin: &TwinId,
        path: &Path,
        version: Version,
        reason: &str,
    ) -> Result<Receipt, ReportError> {
        self.append_body(twin, &draft::rejected(path, version, reason)?).await
    }

    fn draft_reports(
        &self,
        reports: impl IntoIterator<Item = Report, IntoIter: ExactSizeIterator>,
    ) -> Result<MessageDrafts, ReportError> {
        let reports = reports.into_iter();
        let mut drafts = MessageDrafts::with_capacity(reports.len());
        for report in reports {
            report.draft(&self.shared.dictionary, &mut drafts)?;
        }
        Ok(drafts)
    }

    fn draft_updates(
        &self,
        updates: impl IntoIterator<Item = Update, IntoIter: ExactSizeIterator>,
    ) -> Result<MessageDrafts, ReportError> {
        let updates = updates.into_iter();
        let mut drafts = MessageDrafts::with_capacity(updates.len());
        let identity = self.shared.dictionary.read().identity();
        for update in updates {
            update.draft(identity, &mut drafts)?;
        }
        Ok(drafts)
    }

    async fn append_body(&self, twin: &TwinId, body: &Body) -> Result<Receipt, ReportError> {
        let drafts = MessageDrafts::one(twin.clone(), body, &self.shared.dictionary);
        self.append_one(drafts).await
    }

    async fn append_one(&self, drafts: MessageDrafts) -> Result<Receipt, ReportError> {
        // One draft gives one receipt.
        let receipts = self.append(drafts).await?;
        receipts.into_iter().next().ok_or(ReportError::Append(AppendError::ShutDown))
    }

    async fn append(&self, drafts: MessageDrafts) -> Result<Receipts, ReportError> {
        if drafts.items.is_empty() {
            // Nothing would be queued, so there is no commit to wait for.
            return Ok(Receipts { shared: Arc::clone(&self.shared), stamped: Vec::new() });
        }

        let wait_at_cap = self.running.wait_at_cap;
        let mut drafts = Some(drafts);
        let AppendedMessages { stamped, promises } = loop {
            let taken = self.shared.until(|core, now| {
                if core.writes.queued_bytes() > UNCOMMITTED_BYTES_MAX && core.failure().is_none() {
                    return None;
                }
                core.ages.read_clock(&*self.shared.clock, now);
                crate::unknown_devices::note(&self.shared, core, drafts.as_ref()?);
                if let Err(refusal) = core.admit_refused(drafts.as_mut()?, now) {
                    return Some(Err(ReportError::Invalid(refusal)));
                }

                match core.append(drafts.take()?, now) {
                    Ok(appended) => Some(Ok(appended)),
                    Err((error @ AppendError::FlashBudget { .. }, back)) => {
                        drafts = Some(back);
                        Some(Err(error.into()))
                    }
                    Err((AppendError::Full { .. } | AppendError::NoRoom { .. }, back)) if wait_at_cap => {
                        drafts = Some(back);
                        None
                    }
                    Err((error, _)) => Some(Err(error.into())),
                }
            });

            match taken.await {
                Ok(appended) => break appended,
                // No task is woken when the flash budget refills, so use a timer. Also retry on `room_wake`, since an
                // ack may make the write unnecessary.
                Err(ReportError::Append(AppendError::FlashBudget { retry_after_ms, .. })) if wait_at_cap => {
                    let until =
                        tokio::time::Instant::now() + Duration::from_millis(retry_after_ms).min(RETRY_AFTER_MAX);
                    tokio::select! {
                        () = tokio::time::sleep_until(until) => {}
                        () = self.shared.room_wake.notified() => {}
                        () = self.shared.stop.cancelled() => return Err(AppendError::ShutDown.into()),
                    }
                }
                Err(error) => return Err(error),
            }
        };

        promises.wait().await.map_err(|message| ReportError::NotDurable { message: message.to_string() })?;
        Ok(Receipts { shared: Arc::clone(&self.shared), stamped })
    }
}
