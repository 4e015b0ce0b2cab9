//! Follows the desired property of each installer, and reports or rejects its values.

use std::path::PathBuf;
use std::sync::Arc;

use serde_json::Value;
use tokio::sync::{Mutex, Notify};
use tokio::task::block_in_place;
use twin_gateway::TwinId;
use twin_gateway_content::{ContentFile, ContentId, names_in};

use super::attempts::{Attempt, INTERRUPTED, StateFile};
use super::settings::Installer;
use super::{command, launcher, root};
use crate::agent::Agent;
use crate::limits::INSTALL_RETRY;
use crate::subscriptions::{Notice, TwinPatterns};
use crate::twins::Object;
use tokio::time::{Instant, sleep_until};
use twin_gateway_content::ContentError;

/// The state that all installers share.
pub(crate) struct Installs {
    agent: Arc<Agent>,
    state_dir: PathBuf,
    /// One installation runs at a time, so that none interrupts another.
    running: Mutex<()>,
    /// Notified when a new version of the agent waits for the launcher.
    pub(crate) staged: Notify,
}

impl Installs {
    pub(crate) fn new(agent: Arc<Agent>, state_dir: PathBuf) -> Arc<Self> {
        Arc::new(Self { agent, state_dir, running: Mutex::default(), staged: Notify::new() })
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>, installer: Installer) {
        let own_id = &self.agent.own_id;
        let twins = installer.twins.clone().unwrap_or_else(|| TwinPatterns(vec![own_id.to_string()]));
        let subscriber = self.agent.reader.subscribe(twins.in_site(self.agent.site.as_str()), false);
        loop {
            let Notice::Desired(id) = subscriber.next().await else { continue };
            let Some((mut desired, _)) =
                self.agent.reader.desired(&id).filter(|_| (id == *own_id) == installer.twins.is_none())
            else {
                continue;
            };
            let file = StateFile::of_attempt(&self.state_dir, &installer, (id != *own_id).then_some(&id));
            let Some(value) = desired.remove(&installer.property) else {
                file.remove();
                continue;
            };
            // A rejection is sent for each revision, so that it also answers a value that was set again.
            if let Err(reason) = self.follow(&installer, &id, &value, &file).await
                && let Some(revision) = self.revision_with(&installer, &id, &value)
            {
                self.agent.reject(&id, &installer.property, revision, &reason);
            }
        }
    }

    /// The twin's revision, if it still has this value.
    fn revision_with(&self, installer: &Installer, id: &TwinId, value: &Value) -> Option<u64> {
        let (desired, revision) = self.agent.reader.desired(id)?;
        (desired.get(&installer.property) == Some(value)).then_some(revision)
    }

    /// Installs a value unless it has been run before, and reports a success once.
    async fn follow(&self, installer: &Installer, id: &TwinId, value: &Value, file: &StateFile) -> Result<(), String> {
        let text = value.as_str().unwrap_or_default();
        let mut named = names_in(text);
        let content = named
            .next()
            .filter(|_| named.next().is_none())
            .ok_or("the value must name one content, as `twinctl content put` prints it")?;
        let attempt = if let Some(attempt) = file.read::<Attempt>()?.filter(|attempt| attempt.value == text) {
            attempt
        } else {
            let changes = self.agent.subscriptions.add(TwinPatterns(vec![id.to_string()]), false);
            let superseded = async {
                while self.revision_with(installer, id, value).is_some() {
                    changes.next().await;
                }
            };
            let prepared =
                async { Ok::<_, String>((self.fetch(installer, content).await?, self.running.lock().await)) };
            let ((fetched, version), _running) = tokio::select! {
                biased;
                () = superseded => return Ok(()),
                prepared = prepared => prepared?,
            };
            let mut attempt =
                Attempt { value: text.to_owned(), error: Some(INTERRUPTED.to_owned()), is_reported: false };
            block_in_place(|| file.write(&attempt))?;
            tracing::info!(installer = installer.name, twin = %id, version, "installing");
            attempt.error = match &installer.socket {
                _ if installer.is_agent => self.restart_with(content, &fetched).await,
                Some(socket) => root::ask(socket, installer, id, &fetched).await,
                None => command::install(installer, id, &version, fetched.path()).await,
            }
            .err();
            block_in_place(|| file.write(&attempt))?;
            attempt
        };
        if let Some(reason) = attempt.error {
            return Err(reason);
        }
        if !attempt.is_reported {
            let report = Object::from_iter([(installer.property.clone(), value.clone())]);
            if self.agent.report(vec![(id.clone(), report.clone())], None).await.is_ok() {
                // Otherwise the next start repeats the report, which does no harm.
                drop(block_in_place(|| file.write(&Attempt { is_reported: true, ..attempt })));
            } else {
                self.agent.report_soon(id, crate::twins::ReportPatch::live(report));
            }
        }
        Ok(())
    }

    /// Waits for a content, and returns it with its verified version.
    async fn fetch(&self, installer: &Installer, id: ContentId) -> Result<(ContentFile, String), String> {
        let verified = async {
            // A failing disk says nothing about the content, so it rejects no value.
            let file = loop {
                match self.agent.contents.cache.get(id).await {
                    Err(ContentError::Disk(_)) => sleep_until(Instant::now() + INSTALL_RETRY).await,
                    file => break file?,
                }
            };
            let comment = file.verify(&installer.key.parse()?).await?;
            anyhow::Ok((file, comment))
        };
        let (file, comment) = verified.await.map_err(|error| error.to_string())?;
        Ok((file, installer.check_comment(&comment)?.to_owned()))
    }

    /// Returns only with an error: the launcher stores the outcome.
    async fn restart_with(&self, id: ContentId, file: &ContentFile) -> Result<(), String> {
        block_in_place(|| launcher::stage(&self.state_dir, id, file))?;
        self.staged.notify_one();
        std::future::pending().await
    }
}
