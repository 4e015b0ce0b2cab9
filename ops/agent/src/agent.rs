//! Connects the gateway SDK with the local twins. Reports go both to the SDK's outbox and to the local twins. Desired
//! changes are saved before subscribers are notified.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval};
use twin_automation::store::DeviceAnswer;
use twin_core::recovery::RESYNC_SPAN;
use twin_gateway::{Gateway, Path, ReportError, ReportOrigin, SiteId, TwinId, TwinLink};

use crate::availability::{has_unsent_expiry, serve_again};
use crate::behaviour_code::CodeCache;
use crate::behaviours::Behaviours;
use crate::contents::Contents;
use crate::edits::{self, EditSignals};
use crate::external_drivers::ExternalDrivers;
use crate::health::{Health, shortened};
use crate::limits::{SAVE_REPORTED_EVERY, SAVE_TWINS_MAX, TICK};
use crate::reporting::QueuedReports;
use crate::subscriptions::Subscriptions;
use crate::twin_file::TwinFile;
use crate::twin_reader::TwinReader;
use crate::twins::{LocalTwins, twin_value};
use crate::unregistered::{self, Unregistered};
use crate::watchdog::Watchdog;

/// Maximum number of desired changes that are stored in one commit.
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
    pub(crate) drivers: ExternalDrivers,
    pub(crate) unregistered: Unregistered,
    pub(crate) watchdog: Watchdog,
    pub(crate) signals: EditSignals,
    /// Held while twins are saved, so that an older state never overwrites a newer one.
    saving: tokio::sync::Mutex<()>,
    /// Read-locked while reports are written to the outbox and the cache, and write-locked while cached values are
    /// reported again.
    pub(crate) reporting: tokio::sync::RwLock<()>,
    pub(crate) queued: Mutex<QueuedReports>,
    pub(crate) has_queued: Notify,
    /// The calibration offsets from the MQTT maps, by twin id.
    pub(crate) offsets: Mutex<BTreeMap<String, twin_mapping::Offsets>>,
}

impl Agent {
    /// Resumes serving the stored twins and the box's own twin.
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
            drivers: ExternalDrivers::default(),
            unregistered: Unregistered::default(),
            watchdog: Watchdog::default(),
            signals: EditSignals::new(),
            saving,
            reporting: <_>::default(),
            queued,
            has_queued,
            offsets: <_>::default(),
        }))
    }

    /// Starts serving a device, and keeps serving it across restarts.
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

    /// Stops serving a device, unless it has pending edits. Returns false if pending edits prevent this.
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
        for origin in [ReportOrigin::Device, ReportOrigin::Redated, ReportOrigin::Retained, ReportOrigin::Notice] {
            self.queued.lock().remove(&(id.clone(), origin));
        }
        true
    }

    /// Rejects a desired property on behalf of a driver, without waiting. Locks the twins.
    pub(crate) fn reject(&self, id: &TwinId, property: &str, revision: u64, reason: &str) {
        tracing::warn!(twin = %id, property, reason, "cannot apply a desired property to the device; reporting it as rejected");
        let answer = DeviceAnswer::Rejected(Path::from_keys([property]), shortened(reason));
        if let Some(version) = edits::take_answer(self, id, revision, &answer) {
            edits::send_soon(&self.gateway, id, vec![(answer, version)]);
        }
    }

    /// Returns the agent's status, as the local API shows it.
    pub(crate) fn status(&self) -> Value {
        let status = self.gateway.status();
        let pending_edits = self.twins.lock().pending_edits();
        json!({
            "pendingEdits": pending_edits,
            "ignoredTimes": status.ignored_times, "mergedReports": status.counters.coalesced,
            "gateway": self.own_id.as_str(), "connected": status.connected, "twins": self.twins.lock().by_id.len() - 1,
            "backlog": status.backlog_messages, "deadLetters": status.dead_letters, "waiting": status.why_waiting(),
            "selfTest": self.health.self_test(), "unreadable": self.health.unreadable_values(),
        })
    }

    /// Writes changed twins to the file. With `with_reports`, also writes twins in which only `reported` has changed.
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
            // Serialize into a shared buffer and clone it, so that the rows have no spare capacity.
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

    /// Receives desired changes from the node, until the gateway shuts down.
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
                // Check both: a report attaches its device before the twin is added to `by_id`, and a deleted twin is
                // in `by_id` without being attached.
                if self.gateway.link(&change.twin) == TwinLink::NotServed && !twins.by_id.contains_key(&change.twin) {
                    continue;
                }

                self.contents.cache.follow(&change.twin, &change.desired);
                let twin = twins.served(&change.twin);
                let version = change.version.get();
                if (twin.version, &twin.desired, twin.is_withheld) != (version, &desired, false) {
                    let is_restored = twin.version > 0 && twin.version.abs_diff(version) >= RESYNC_SPAN;
                    twin.vouching.lacks_values |= is_restored;
                    (twin.version, twin.desired, twin.is_withheld) = (version, desired, false);
                    // Fetch the twin's assignment again, since its tags may have changed too, as when a shelf label
                    // moves to another product.
                    twin.is_assigned = false;
                    edits::refresh(&self.gateway, &change.twin, twin);
                    twins.unsaved.insert(change.twin.clone());
                    changed.push(change.twin);
                }
            }

            // Ignore the error: the self-test reports a failed save, and devices get the change anyway.
            drop(self.save(false).await);
            for id in &changed {
                self.subscriptions.notify(id);
            }
        }
    }

    /// Periodically withholds `desired` from devices that this box no longer serves, and saves twins. Never returns.
    pub(crate) async fn maintain(self: Arc<Self>) {
        let mut ticks = interval(TICK);
        let mut reports_saved_at = Instant::now();
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            unregistered::review(&self);
            crate::tracking::listen(&self);
            self.review_links().iter().for_each(|id| self.subscriptions.notify(id));
            let with_reports = reports_saved_at.elapsed() >= SAVE_REPORTED_EVERY;
            if self.save(with_reports).await.is_ok() && with_reports {
                reports_saved_at = Instant::now();
            }
        }
    }

    /// Updates which twins have their `desired` withheld, based on their attachment state. Returns the twins that this
    /// box has lost or regained.
    fn review_links(&self) -> Vec<TwinId> {
        let mut twins = self.twins.lock();
        let mut changed = Vec::new();
        let LocalTwins { by_id, site, .. } = &mut *twins;
        for (id, twin) in by_id {
            // Detach unmapped devices at every tick, not just once, since clearing a sensor fault attaches the device
            // again.
            if twin.is_unmapped && self.gateway.link(id) != TwinLink::NotServed && !has_unsent_expiry(self, id, twin) {
                self.gateway.detach(id);
            }
            let is_withheld = match self.gateway.link(id) {
                _ if twin.is_obsolete() => true,
                TwinLink::Conflict { .. } | TwinLink::NotRegistered => true,
                TwinLink::Attached(_) => false,
                TwinLink::Pending | TwinLink::NotServed => twin.is_withheld,
            };

            if std::mem::replace(&mut twin.is_withheld, is_withheld) != is_withheld {
                // The box that now serves the device runs its rules. If the device returns, the rules' phases are
                // fetched from the cell.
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
