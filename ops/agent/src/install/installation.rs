//! The installation of one desired value of one twin: reads the twin, fetches and installs the file, and reports the
//! outcome.

use std::sync::atomic::Ordering;

use serde_json::Value;
use tokio::task::block_in_place;
use twin_gateway::TwinId;
use twin_gateway_content::{ContentError, ContentFile, ContentId, names_in};

use super::attempts::InstallError::{self, Failed, NotStarted};
use super::attempts::{Attempt, StateFile};
use super::decision::{Decision, TwinState};
use super::files::{ScratchFile, name_in};
use super::follow::Installs;
use super::root::RootRequest;
use super::settings::Installer;
use super::{command, launcher, root};
use crate::limits::INSTALL_RETRY;
use crate::subscriptions::TwinPatterns;
use crate::twins::{Object, ReportPatch};

pub(super) struct Installation<'a> {
    pub(super) installs: &'a Installs,
    pub(super) installer: &'a Installer,
    pub(super) id: &'a TwinId,
    pub(super) value: Value,
    /// The file that stores the twin's last attempt.
    pub(super) file: StateFile,
}

pub(super) enum Progress {
    /// Nothing is left to do for this value.
    Done,
    /// The twin's state cannot be determined: the device is not attached, reading the twin failed, the box and the
    /// cluster have different desired values, or the agent is stopping.
    TwinUnknown,
}

/// A cached file whose signature is valid for the installer.
struct VerifiedFile {
    id: ContentId,
    content: ContentFile,
    version: String,
}

impl Installation<'_> {
    pub(super) async fn run(&self) -> Result<Progress, InstallError> {
        let mut named = names_in(self.text());
        let content = named.next().filter(|_| named.next().is_none());
        let content = content
            .ok_or_else(|| Failed("the value must name one content, as `twinctl content put` prints it".to_owned()))?;

        let last = self.file.read::<Attempt>().map_err(NotStarted)?;
        let mut prepared = None;
        // The twin is read again after the download, which can take hours.
        let attempt = loop {
            match (self.decide(last.clone()).await, &prepared) {
                (None, _) => return Ok(Progress::TwinUnknown),
                (Some(Decision::Skip), _) => return Ok(Progress::Done),
                (Some(Decision::Answer(attempt)), _) => break attempt,
                (Some(Decision::Correct(attempt, installed)), _) => {
                    self.report(&installed).await;
                    break attempt;
                }
                (Some(Decision::Install(attempt)), Some((file, _running))) => {
                    match self.install(&attempt, file).await {
                        Ok(()) => break Attempt { error: None, ..attempt },
                        Err(Failed(reason)) => break Attempt { error: Some(reason), ..attempt },
                        Err(not_started) => {
                            // Write back the previous attempt. If there is none or the write fails, remove the attempt
                            // file, which would wrongly record an interrupted installation.
                            if !last.is_some_and(|last| self.store(&last)) {
                                self.file.remove();
                            }
                            return Err(not_started);
                        }
                    }
                }
                (Some(Decision::Install(_)), None) => tokio::select! {
                    biased;
                    () = self.superseded() => return Ok(Progress::Done),
                    ready = async { Ok::<_, InstallError>((self.fetch(content).await?, self.installs.running.lock().await)) } => {
                        prepared = Some(ready?);
                    }
                },
            }
        };

        self.store(&attempt);
        if let Some(reason) = attempt.error {
            return Err(Failed(reason));
        }

        if !attempt.is_reported && self.report(&attempt.value).await {
            self.store(&Attempt { is_reported: true, ..attempt });
        }
        Ok(Progress::Done)
    }

    /// Returns the revision of the twin's `desired`, if it still contains this value.
    pub(super) fn revision(&self) -> Option<u64> {
        let (desired, revision) = self.installs.agent.reader.desired(self.id)?;
        (desired.get(&self.installer.property) == Some(&self.value)).then_some(revision)
    }

    fn text(&self) -> &str {
        self.value.as_str().unwrap_or_default()
    }

    async fn superseded(&self) {
        let changes = self.installs.agent.subscriptions.add(TwinPatterns(vec![self.id.to_string()]), false);
        while self.revision().is_some() {
            changes.next().await;
        }
    }

    async fn decide(&self, last: Option<Attempt>) -> Option<Decision> {
        if !self.installs.is_attached(self.id) || self.installs.is_stopping.load(Ordering::SeqCst) {
            return None;
        }
        let view = self.installs.agent.gateway.get(self.id).await.ok()?;
        Some(
            TwinState::read(&view, &self.installer.property, self.text())?.decide(last, self.installer.twins.is_none()),
        )
    }

    /// Waits until the content is cached, and verifies its signature and the signed comment.
    async fn fetch(&self, id: ContentId) -> Result<VerifiedFile, InstallError> {
        // A disk error says nothing about the content, so it causes a retry instead of a rejection of the value.
        let classify = |error: ContentError| {
            let is_passing = error.is_transient() || matches!(error, ContentError::Disk(_));
            if is_passing { NotStarted(error.to_string()) } else { Failed(error.to_string()) }
        };
        let content = self.installs.agent.contents.cache.get(id).await.map_err(classify)?;
        let comment = content.verify(&self.installer.key.parse().map_err(classify)?).await.map_err(classify)?;
        Ok(VerifiedFile { id, content, version: self.installer.check_comment(&comment).map_err(Failed)?.to_owned() })
    }

    /// Installs the file. For a new version of the agent, returns only on error, since the launcher stores the outcome.
    async fn install(&self, attempt: &Attempt, file: &VerifiedFile) -> Result<(), InstallError> {
        let Self { installs, installer, id: twin, .. } = *self;
        let VerifiedFile { id, content, version } = file;
        let begin = || {
            if installs.is_stopping.load(Ordering::SeqCst) {
                return Err("the agent is stopping".to_owned());
            }
            tracing::info!(installer = installer.name, %twin, version, "installing");
            block_in_place(|| self.file.write(attempt))
        };

        let file_name = name_in(self.text(), *id);
        let signature = content.signature().unwrap_or_default();
        if let Some(socket) = &installer.socket {
            let request = RootRequest {
                installer: installer.name.clone(),
                twin: twin.clone(),
                signature,
                bytes: content.size_bytes(),
                file_name: file_name.to_owned(),
                reserve_bytes: installs.reserve_bytes,
            };
            return root::ask(socket, installer, &request, content.path(), begin).await;
        }

        begin().map_err(NotStarted)?;
        if installer.is_agent {
            let program = launcher::SignedProgram { file: id.to_string(), signature };
            block_in_place(|| launcher::stage(&installs.state_dir, program, content.path(), installs.reserve_bytes))
                .map_err(Failed)?;
            installs.staged.notify_one();
            return std::future::pending().await;
        }

        let directory = installs.state_dir.join("installs");
        let named = ScratchFile::new(&directory, file_name).and_then(|named| named.link(content.path()));
        let named = named
            .map_err(|error| NotStarted(format!("cannot prepare the file in {}: {error}", directory.display())))?;
        command::install(installer, twin, version, &named, &directory).await
    }

    /// Stores the attempt, and returns whether that succeeded. A failure does not change the installation's outcome,
    /// which the twin records too.
    fn store(&self, attempt: &Attempt) -> bool {
        let log =
            |error: &String| tracing::error!(twin = %self.id, error, "failed to store the outcome of an installation");
        self.file.read::<Attempt>().ok().flatten().as_ref() == Some(attempt)
            || block_in_place(|| self.file.write(attempt)).inspect_err(log).is_ok()
    }

    /// Reports the value, and returns whether the report is in the outbox. If it is not, the report is queued in
    /// memory.
    async fn report(&self, value: &str) -> bool {
        let agent = &self.installs.agent;
        let report = Object::from_iter([(self.installer.property.clone(), value.into())]);
        // A write waits while the disk is full, which must not block shutdown.
        let stored = tokio::time::timeout(INSTALL_RETRY, agent.report(vec![(self.id.clone(), report.clone())], None));
        let is_stored = matches!(stored.await, Ok(Ok(())));
        if !is_stored {
            agent.report_soon(self.id, ReportPatch::live(report));
        }
        is_stored
    }
}
