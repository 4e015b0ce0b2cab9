//! Follows the desired property of each installer, and retries the installations that could not start.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, MissedTickBehavior, sleep_until};
use twin_backoff::Backoff;
use twin_gateway::{TwinId, TwinLink};

use super::attempts::InstallError::{Failed, NotStarted};
use super::attempts::{Attempt, StateFile};
use super::files::ScratchFile;
use super::installation::{Installation, Progress};
use super::settings::Installer;
use crate::agent::Agent;
use crate::limits::{INSTALL_RETRY, TICK};
use crate::subscriptions::{Notice, TwinPatterns};

/// The state that all installers share.
pub(crate) struct Installs {
    pub(super) agent: Arc<Agent>,
    pub(super) state_dir: PathBuf,
    /// The free disk space to keep for the outbox when a file is copied.
    pub(super) reserve_bytes: u64,
    /// Serializes installations, so that none interrupts another. Held until the installation's outcome is stored.
    pub(super) running: Mutex<()>,
    pub(super) is_stopping: AtomicBool,
    /// Notified when a new version of the agent has been staged for the launcher to run.
    pub(crate) staged: Notify,
}

impl Installs {
    pub(crate) fn new(agent: Arc<Agent>, state_dir: PathBuf, reserve_bytes: u64) -> Arc<Self> {
        drop(ScratchFile::remove_leftover(&state_dir.join("installs")));
        Arc::new(Self {
            agent,
            state_dir,
            reserve_bytes,
            running: Mutex::default(),
            is_stopping: false.into(),
            staged: Notify::new(),
        })
    }

    /// Prevents further commands from starting, and waits for the running command.
    pub(crate) async fn finish(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        if self.running.try_lock().is_err() {
            tracing::info!("waiting for the running installation before stopping");
            tokio::select! {
                _idle = self.running.lock() => {}
                () = self.staged.notified() => {}
            }
        }
    }

    /// Runs one installer: follows its twins' desired values and installs them. Never returns.
    pub(crate) async fn run(self: Arc<Self>, installer: Installer) {
        let twins = installer.twins.clone().unwrap_or_else(|| TwinPatterns(vec![self.agent.own_id.to_string()]));
        let subscriber = self.agent.reader.subscribe(twins.in_site(self.agent.site.as_str()), false);
        let check = format!("installer {:?}", installer.name);
        let backoff = Backoff::new(TICK, INSTALL_RETRY);
        let mut pause = Duration::ZERO;
        // Each twin that could not be read, with its latest backoff delay and its retry time.
        let mut unknown: BTreeMap<TwinId, (Duration, Instant)> = BTreeMap::new();
        let mut not_started = BTreeSet::new();
        let mut retries = tokio::time::interval(TICK);
        retries.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            let notice = tokio::select! {
                biased;
                notice = subscriber.next() => notice,
                _ = retries.tick(), if unknown.len() + not_started.len() > 0 => {
                    let due = unknown.iter().filter(|(id, (_, at))| *at <= Instant::now() && self.is_attached(id));
                    due.map(|(id, _)| id).chain(&not_started).for_each(|id| subscriber.notify(id));
                    continue;
                }
            };

            let Notice::Desired(id) = notice else { continue };
            let delay = backoff.after(unknown.remove(&id).map_or(Duration::ZERO, |(delay, _)| delay));
            not_started.remove(&id);

            match self.follow(&installer, &id).await {
                Ok(Progress::Done) => {}
                Ok(Progress::TwinUnknown) => drop(unknown.insert(id, (delay, Instant::now() + delay))),
                Err(reason) => {
                    tracing::warn!(installer = installer.name, twin = %id, reason, "the installation has not started; retrying");
                    not_started.insert(id);
                    if pause == INSTALL_RETRY {
                        self.agent.health.set(&check, Err(reason));
                    }
                    // The cause of the failure is local to the box, so the installer's other twins wait too.
                    pause = backoff.after(pause);
                    sleep_until(Instant::now() + pause).await;
                }
            }

            if not_started.is_empty() && !std::mem::take(&mut pause).is_zero() {
                self.agent.health.forget(&check);
            }
        }
    }

    /// Handles a twin's current desired value.
    ///
    /// # Errors
    /// Fails if the installation has not started and must be retried, as after a transient download error.
    async fn follow(&self, installer: &Installer, id: &TwinId) -> Result<Progress, String> {
        let is_box = *id == self.agent.own_id;
        let Some((mut desired, _)) = self.agent.reader.desired(id).filter(|_| is_box == installer.twins.is_none())
        else {
            return Ok(Progress::Done);
        };

        let file = StateFile::of_attempt(&self.state_dir, installer, (!is_box).then_some(id));
        let Some(value) = desired.remove(&installer.property) else {
            // Keep a device's successful attempt even though the desired value is gone: the device keeps its firmware,
            // and a restore may have removed the firmware's report too.
            if is_box || !matches!(file.read(), Ok(Some(Attempt { error: None, incarnation: Some(_), .. }))) {
                file.remove();
            }
            return Ok(Progress::Done);
        };

        let installation = Installation { installs: self, installer, id, value, file };
        match installation.run().await {
            Ok(progress) => Ok(progress),
            Err(NotStarted(reason)) => Err(reason),
            Err(Failed(reason)) => {
                // Send a rejection for each revision, so that a failed value is rejected again if it is set again.
                if let Some(revision) = installation.revision() {
                    self.agent.reject(id, &installer.property, revision, &reason);
                }
                Ok(Progress::Done)
            }
        }
    }

    pub(super) fn is_attached(&self, id: &TwinId) -> bool {
        matches!(self.agent.gateway.link(id), TwinLink::Attached(_))
    }
}
