//! Joins the gateway SDK with the local twins: reports go to both, and desired changes are stored before anybody hears of them.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Deserialize as _;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use twin_automation::store::DeviceAnswer;
use twin_gateway::{
    Gateway, Observation, Path, Refusal, Report, ReportError, ReportOrigin, SiteId, SourcePosition, TwinId, TwinLink,
};

use crate::availability::serve_again;
use crate::behaviour_code::CodeCache;
use crate::behaviours::Behaviours;
use crate::contents::Contents;
use crate::edits::{self, EditSignals};
use crate::health::{Health, shortened};
use crate::limits::{SAVE_REPORTED_EVERY, SAVE_TWINS_MAX, TICK, UNREGISTERED_REPORT_BYTES_MAX};
use crate::subscriptions::Subscriptions;
use crate::twin_file::TwinFile;
use crate::twin_reader::TwinReader;
use crate::twins::{LocalTwins, Object, ReportPatch, twin_value};
use crate::unregistered::{self, Unregistered};
use crate::watchdog::Watchdog;

/// Desired changes that are stored in one commit.
const CHANGES_AT_ONCE: usize = 1024;

/// The state that the API and the drivers share.
pub(crate) struct Agent {
    pub(crate) gateway: Gateway,
    pub(crate) contents: Contents,
    pub(crate) site: SiteId,
    /// The box's own twin.
    pub(crate) own_id: TwinId,
    pub(crate) twins: Arc<Mutex<LocalTwins>>,
    pub(crate) reader: TwinReader,
    pub(crate) file: Arc<TwinFile>,
    pub(crate) behaviours: Behaviours,
    pub(crate) subscriptions: Arc<Subscriptions>,
    pub(crate) health: Health,
    pub(crate) unregistered: Unregistered,
    pub(crate) watchdog: Watchdog,
    pub(crate) signals: EditSignals,
    /// Held while twins are saved, so that an older state never overwrites a newer one.
    saving: tokio::sync::Mutex<()>,
    /// The drivers' reports that wait for the outbox or for their twin's registration, merged for each twin and origin.
    queued: Mutex<HashMap<(TwinId, ReportOrigin), ReportPatch>>,
    has_queued: Notify,
}

impl Agent {
    /// Serves the stored twins again, and the box's own.
    pub(crate) fn new(
        gateway: Gateway,
        contents: Contents,
        site: SiteId,
        file: TwinFile,
        reader: TwinReader,
    ) -> anyhow::Result<Arc<Self>> {
        let TwinReader { own_id, twins, subscriptions } = reader.clone();
        for (id, twin) in &mut twins.lock().by_id {
            if !twin.is_deleted() && !twin.is_unmapped {
                gateway.attach(id)?;
            }
            gateway.set_monitored(id, twin.is_monitored)?;
            edits::refresh(&gateway, id, twin);
            if !twin.is_withheld {
                contents.cache.follow(id, &twin_value(&twin.desired));
            }
        }
        subscriptions.number_calls_from(gateway.status().boot.get() << 32);
        let callee = Arc::clone(&subscriptions);
        gateway.on_other_methods(move |call| callee.call(call));
        let (health, saving, queued, has_queued) = Default::default();
        Ok(Arc::new(Self {
            gateway,
            contents,
            site,
            own_id,
            twins,
            reader,
            behaviours: Behaviours::new(CodeCache::load(&file)?),
            file: Arc::new(file),
            subscriptions,
            health,
            unregistered: Unregistered::default(),
            watchdog: Watchdog::default(),
            signals: EditSignals::new(),
            saving,
            queued,
            has_queued,
        }))
    }

    /// Serves a device, also after restarts.
    pub(crate) fn serve(&self, id: &TwinId) -> Result<(), ReportError> {
        self.gateway.attach(id)?;
        self.unregistered.stop_ignoring(id);
        let mut twins = self.twins.lock();
        serve_again(self, &mut twins, id);
        if !std::mem::replace(&mut twins.served(id).is_requested, true) {
            twins.unsaved.insert(id.clone());
        }
        Ok(())
    }

    /// Stops serving a device, unless it has pending edits. Returns whether it has stopped.
    pub(crate) fn release(&self, id: &TwinId) -> bool {
        let mut twins = self.twins.lock();
        if twins.by_id.get(id).is_some_and(|twin| twin.store.queue.pending() > 0) {
            return false;
        }
        self.gateway.detach(id);
        drop(self.gateway.set_monitored(id, false));
        self.contents.cache.forget(id);
        twins.by_id.remove(id);
        twins.unsaved.insert(id.clone());
        twins.unsaved_reports.remove(id);
        for origin in [ReportOrigin::Device, ReportOrigin::Retained, ReportOrigin::Notice] {
            self.queued.lock().remove(&(id.clone(), origin));
        }
        true
    }

    /// Reports all or none. They are durable on return.
    pub(crate) async fn report(
        &self,
        reports: Vec<(TwinId, Object)>,
        source: Option<SourcePosition>,
    ) -> Result<(), ReportError> {
        let patches = reports.into_iter().map(|(id, values)| (id, ReportPatch::live(values))).collect();
        self.report_patches(patches, source).await
    }

    /// Like [`Self::report`], with the origin and the time of each patch.
    pub(crate) async fn report_patches(
        &self,
        reports: Vec<(TwinId, ReportPatch)>,
        source: Option<SourcePosition>,
    ) -> Result<(), ReportError> {
        let report = |(id, patch): &(TwinId, ReportPatch)| {
            let values = twin_gateway::Value::deserialize(&patch.values)
                .map_err(|error| Refusal::Invalid { message: error.to_string() })?;
            let report = Report { source: source.clone(), ..Report::new(id.clone(), values) };
            Ok(Observation::new(report).with_origin(patch.origin).with_time(patch.measured_at))
        };
        let _writing = self.watchdog.begin("writing to the outbox");
        let taken =
            self.gateway.report_observations(reports.iter().map(report).collect::<Result<_, ReportError>>()?).await;
        let mut twins = self.twins.lock();
        // A full outbox stops no rule.
        if taken.as_ref().err().is_none_or(ReportError::is_full) {
            edits::hear(self, &mut twins, &reports, taken.is_ok());
        }
        taken?;
        for (id, patch) in reports {
            if patch.origin != ReportOrigin::Retained && id != self.own_id {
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
        let is_posted = self.behaviours.post_event(&self.twins.lock(), id, name, payload);
        if !is_posted {
            self.health.unreadable(
                id.as_str(),
                "an event was not passed to the device's behaviour (user script), because its input queue is full",
            );
        }
        Ok(())
    }

    /// Reports for a driver. A report that can never be taken is counted as unreadable, and holds up no other.
    ///
    /// # Errors
    /// The outbox cannot take reports at present. Some may have been taken, which a retry repeats without harm.
    pub(crate) async fn report_from_driver(&self, mut reports: Vec<(TwinId, ReportPatch)>) -> Result<(), ReportError> {
        reports.retain(|(id, patch)| {
            if self.unregistered.ignores(id) {
                self.health.unreadable(id.as_str(), unregistered::TOO_MANY);
                return false;
            }
            let waits = self.awaits_registration(id);
            if waits {
                self.queue_until_registered(id, patch);
            }
            !waits
        });
        // What waits for a twin is older than this.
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
                Err(error) if is_permanent(&error) => self.health.unreadable(id.as_str(), &error.to_string()),
                result => result?,
            }
        }
        Ok(())
    }

    /// Has the node answered the device's last attach with "not registered"? The link is pending during each retry.
    fn awaits_registration(&self, id: &TwinId) -> bool {
        matches!(self.gateway.refusal(id), Some(Refusal::NotFound { .. }))
            && matches!(self.gateway.link(id), TwinLink::NotRegistered | TwinLink::Pending)
    }

    /// Keeps the latest values of an unregistered device, which would soon use up its budget in the outbox.
    fn queue_until_registered(&self, id: &TwinId, patch: &ReportPatch) {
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

    /// Reports soon, without waiting. Until then, later values of the twin replace earlier ones.
    pub(crate) fn report_soon(&self, id: &TwinId, patch: ReportPatch) {
        self.queued.lock().entry((id.clone(), patch.origin)).or_default().merge(patch);
        self.has_queued.notify_one();
    }

    /// Rejects a desired property for a driver, without waiting. Locks the twins.
    pub(crate) fn reject(&self, id: &TwinId, property: &str, revision: u64, reason: &str) {
        tracing::warn!(twin = %id, property, reason, "cannot apply a desired property to the device; reporting it as rejected");
        let answer = DeviceAnswer::Rejected(Path::from_keys([property]), shortened(reason));
        if let Some(version) = edits::take_answer(self, id, revision, &answer) {
            edits::send_soon(&self.gateway, id, vec![(answer, version)]);
        }
    }

    /// The status that the API shows.
    pub(crate) fn status(&self) -> Value {
        let status = self.gateway.status();
        let pending_edits = self.twins.lock().pending_edits();
        json!({
            "pendingEdits": pending_edits,
            "ignoredTimes": self.gateway.ignored_times(), "mergedReports": status.counters.coalesced,
            "gateway": self.own_id.as_str(), "connected": status.connected, "twins": self.twins.lock().by_id.len() - 1,
            "backlog": status.backlog_messages, "deadLetters": status.dead_letters, "waiting": status.why_waiting(),
            "selfTest": self.health.self_test(), "unreadable": self.health.unreadable_values(),
        })
    }

    /// Writes changed twins to the file; `with_reports`: also those of which only `reported` has changed.
    pub(crate) async fn save(self: &Arc<Self>, with_reports: bool) -> anyhow::Result<()> {
        let _saving = self.saving.lock().await;
        let mut ids = self.twins.lock().to_save(with_reports);
        loop {
            self.save_batch(ids.split_off(ids.len().saturating_sub(SAVE_TWINS_MAX))).await?;
            if ids.is_empty() {
                return Ok(());
            }
        }
    }

    /// Writes twins in one commit. The caller holds `saving`.
    async fn save_batch(self: &Arc<Self>, ids: Vec<TwinId>) -> anyhow::Result<()> {
        let (rows, site, is_revoked) = {
            let mut twins = self.twins.lock();
            let ids = twins.begin_save(ids);
            let site =
                std::mem::take(&mut twins.is_site_unsaved).then(|| serde_json::to_vec(&twins.site)).transpose()?;
            let mut rows = Vec::with_capacity(ids.len());
            // Each row is a copy without spare capacity.
            let mut buffer = Vec::new();
            for id in ids {
                let json = twins.by_id.get_mut(&id).and_then(|twin| {
                    twin.store.queue.begin_save();
                    buffer.clear();
                    serde_json::to_writer(&mut buffer, &*twin).ok().map(|()| buffer.clone())
                });
                rows.push((id, json));
            }
            (rows, site, twins.is_revoked)
        };
        if rows.is_empty() && site.is_none() {
            return Ok(());
        }
        let _writing = self.watchdog.begin("saving the local twins");
        let this = Arc::clone(self);
        let save = move || (this.file.save(&rows, site.as_deref(), is_revoked), rows);
        let (saved, rows) = tokio::task::spawn_blocking(save).await?;
        let ids = rows.into_iter().map(|(id, _)| id);
        if saved.is_ok() {
            edits::show_saved(self, ids);
        } else {
            let mut twins = self.twins.lock();
            twins.unsaved.extend(ids);
            twins.is_site_unsaved = true;
        }
        self.health.set("local twins", saved.as_ref().map(drop).map_err(ToString::to_string));
        saved
    }

    /// Takes desired changes from the node, until the gateway shuts down.
    pub(crate) async fn follow_desired(self: Arc<Self>) {
        let changes = self.gateway.desired();
        loop {
            let changes = changes.recv_many(CHANGES_AT_ONCE).await;
            if changes.is_empty() {
                return;
            }
            let mut changed = Vec::new();
            for change in changes {
                let Ok(Value::Object(desired)) = serde_json::to_value(&change.desired) else { continue };
                let mut twins = self.twins.lock();
                // A report attaches its device before the twin is added here. A deleted twin is here without being attached.
                if self.gateway.link(&change.twin) == TwinLink::NotServed && !twins.by_id.contains_key(&change.twin) {
                    continue;
                }
                self.contents.cache.follow(&change.twin, &change.desired);
                let (twin, version) = (twins.served(&change.twin), change.version.get());
                if (twin.version, &twin.desired, twin.is_withheld) != (version, &desired, false) {
                    (twin.version, twin.desired, twin.is_withheld) = (version, desired, false);
                    // A label that was given to another product may have other tags too.
                    twin.is_assigned = false;
                    edits::refresh(&self.gateway, &change.twin, twin);
                    twins.unsaved.insert(change.twin.clone());
                    changed.push(change.twin);
                }
            }
            // A failure shows in the self-test. Devices get the change anyway.
            drop(self.save(false).await);
            for id in &changed {
                self.subscriptions.notify(id);
            }
        }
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

    /// Withholds `desired` of devices that this box has lost, and saves twins. Never returns.
    pub(crate) async fn maintain(self: Arc<Self>) {
        let (mut ticks, mut reports_saved_at) = (interval(TICK), Instant::now());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            unregistered::review(&self);
            self.review_links().iter().for_each(|id| self.subscriptions.notify(id));
            let with_reports = reports_saved_at.elapsed() >= SAVE_REPORTED_EVERY;
            if self.save(with_reports).await.is_ok() && with_reports {
                reports_saved_at = Instant::now();
            }
        }
    }

    /// Returns the twins that were lost or regained.
    fn review_links(&self) -> Vec<TwinId> {
        let (mut twins, mut changed) = (self.twins.lock(), Vec::new());
        let LocalTwins { by_id, site, .. } = &mut *twins;
        for (id, twin) in by_id {
            // Checked at each tick, since the clearing of a sensor fault attaches the device again.
            if twin.is_unmapped && self.gateway.link(id) != TwinLink::NotServed {
                self.gateway.detach(id);
            }
            let is_withheld = match self.gateway.link(id) {
                _ if twin.is_obsolete() => true,
                TwinLink::Conflict { .. } | TwinLink::NotRegistered => true,
                TwinLink::Attached(_) => false,
                TwinLink::Pending | TwinLink::NotServed => twin.is_withheld,
            };
            if std::mem::replace(&mut twin.is_withheld, is_withheld) != is_withheld {
                // The other box runs the rules now. If the device returns, their phases come from the cell.
                if is_withheld {
                    twin.store.assign(site, None);
                    twin.mark_reported_stale();
                    self.contents.cache.forget(id);
                } else {
                    self.contents.cache.follow(id, &twin_value(&twin.desired));
                }
                twin.is_assigned = false;
                edits::refresh(&self.gateway, id, twin);
                changed.push(id.clone());
            }
        }
        twins.unsaved.extend(changed.iter().cloned());
        changed
    }
}

/// Would the same message be refused again, however long it waits?
pub(crate) fn is_permanent(error: &ReportError) -> bool {
    use twin_gateway::AppendError::{TooLarge, TooManyTwins};
    matches!(error, ReportError::Invalid(_) | ReportError::Append(TooLarge { .. } | TooManyTwins { .. }))
}
