//! Enrols a box by invitation. The box waits until it is accepted, and enrols again whenever the cluster has forgotten
//! it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use tokio::time::{Instant, interval, sleep_until};
use twin_gateway::{Credentials, EnrolledBox, Enrolment, HttpProxy, TwinId};

use crate::agent::Agent;
use crate::cli::FleetArgs;
use crate::health::shortened;
use crate::limits::{ENROL_PAUSE_MAX, SERIAL_FILE_BYTES_MAX, TICK};
use crate::own_twin::check_space;
use crate::watchdog::SYSTEMD;

/// A box with an invitation.
pub(crate) struct InvitedBox {
    enrolment: Enrolment,
    nodes: String,
    state_dir: PathBuf,
}

fn read_serial(path: &Path) -> anyhow::Result<String> {
    let text = twin_small_file::read_given_text(path, SERIAL_FILE_BYTES_MAX)?;
    // A device tree ends its strings with NUL.
    Ok(text.trim_matches(|c: char| c == '\0' || c.is_whitespace()).to_owned())
}

impl InvitedBox {
    /// Opens the enrolment state. Returns `None` if the agent has no invitation.
    pub(crate) fn open(
        args: FleetArgs,
        nodes: &str,
        proxy: Option<HttpProxy>,
        state_dir: &Path,
    ) -> anyhow::Result<Option<Self>> {
        let FleetArgs { invitation: Some(invitation), serial, serial_file, .. } = args else { return Ok(None) };
        let unreadable =
            || format!("cannot read the serial number from {}: set --serial or --serial-file", serial_file.display());
        let serial = serial.map_or_else(|| read_serial(&serial_file).with_context(unreadable), Ok)?;
        let enrolment = Enrolment::open(&invitation, &serial, state_dir)?.with_http_proxy(proxy);
        Ok(Some(Self { enrolment, nodes: nodes.to_owned(), state_dir: state_dir.to_owned() }))
    }

    /// Returns the stored credentials, or waits for new ones. With new credentials, also returns the devices that the
    /// box inherits.
    pub(crate) async fn credentials(&self) -> anyhow::Result<(Credentials, Option<Vec<TwinId>>)> {
        if let Some(credentials) = self.enrolment.credentials()? {
            return Ok((credentials, None));
        }
        // Tell systemd that the service is ready now: acceptance may take weeks, which must not count as a failed
        // start.
        SYSTEMD.notify("READY=1");
        let mut waiting = std::pin::pin!(self.until_accepted(None));
        let mut ticks = interval(TICK);
        loop {
            tokio::select! {
                enrolled = &mut waiting => return Ok((enrolled.credentials, Some(enrolled.devices))),
                _ = ticks.tick() => SYSTEMD.notify("WATCHDOG=1"),
            }
        }
    }

    /// Serves the inherited devices, and only then stores the credentials. After a crash in between, the box receives
    /// the device list again.
    pub(crate) async fn complete(
        &self,
        agent: &Arc<Agent>,
        credentials: &Credentials,
        devices: &[TwinId],
    ) -> anyhow::Result<()> {
        let failed = devices.iter().filter(|id| agent.serve(id).is_err()).count();
        tracing::info!(gateway = %credentials.gateway(), devices = devices.len(), failed, "this box is now enrolled as a gateway");
        agent.save(false).await?;
        Ok(self.enrolment.store(credentials)?)
    }

    /// Enrols again whenever the node refuses the credentials, as after a restore. The agent keeps working offline
    /// meanwhile. Never returns.
    pub(crate) async fn return_when_forgotten(self, agent: Arc<Agent>, credentials: Credentials) {
        let mut ticks = interval(TICK);
        loop {
            ticks.tick().await;
            if agent.gateway.status().refusal.is_some_and(|(code, _)| code == "bad-credential") {
                KeptMaps::in_dir(&self.state_dir)
                    .begin(agent.reader.desired(&agent.own_id).map_or(0, |(_, version)| version));
                // Enrolling again keeps the box's key and name, so the stored credentials work at the SDK's next
                // connection attempt.
                self.until_accepted(Some(&credentials)).await;
                ticks.reset_after(ENROL_PAUSE_MAX);
            }
        }
    }

    async fn until_accepted(&self, former: Option<&Credentials>) -> EnrolledBox {
        let mut pause = TICK;
        let mut logged = String::new();
        loop {
            let self_test =
                check_space(&self.state_dir).map_or_else(|error| format!("disk: {error}"), |()| "ok".to_owned());
            match Box::pin(self.enrolment.ask(&self.nodes, former, &self_test)).await {
                Ok(enrolled) => return enrolled,
                Err(reason) if reason != logged => {
                    tracing::warn!(reason = shortened(&reason), "this box is not enrolled yet; retrying");
                    logged = reason;
                }
                Err(_) => {}
            }
            sleep_until(Instant::now() + pause).await;
            pause = (pause + TICK).min(ENROL_PAUSE_MAX);
        }
    }
}

/// The marker file `keep-maps`. A box that the cluster has forgotten may get a new, empty twin, whose lack of maps must
/// not stop the box's drivers. The file holds the version of `desired` at the time the box was forgotten, and is
/// deleted once a different version of `desired` has maps.
pub(crate) struct KeptMaps(PathBuf);

impl KeptMaps {
    pub(crate) fn in_dir(state_dir: &Path) -> Self {
        Self(state_dir.join("keep-maps"))
    }

    fn begin(&self, version: u64) {
        if !self.0.exists()
            && let Err(error) = twin_transports::private_file::write_public(&self.0, version.to_string().as_bytes())
        {
            tracing::error!(
                %error,
                "failed to write the marker file keep-maps in the state directory; the box's Modbus and MQTT configuration will be lost \
                 if it enrols again and its twin has none"
            );
        }
    }

    /// Returns whether the running maps should be kept, instead of being replaced by the maps in this version of
    /// `desired`.
    pub(crate) fn overrides(&self, is_empty: bool, version: u64) -> bool {
        let Ok(forgotten_at) = std::fs::read_to_string(&self.0) else { return false };
        if !is_empty && forgotten_at != version.to_string() {
            drop(std::fs::remove_file(&self.0));
        }
        is_empty
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forgotten_box_keeps_its_maps_until_its_twin_has_new_ones() {
        let dir = tempfile::tempdir().unwrap();
        let kept = KeptMaps::in_dir(dir.path());
        assert!(!kept.overrides(true, 1));
        kept.begin(7);
        assert!(!kept.overrides(false, 7), "the local copy, after a restart");
        assert!(kept.overrides(true, 100));
        assert!(!kept.overrides(false, 101) && !kept.overrides(true, 102));
    }

    #[test]
    fn an_image_with_another_boxs_key_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (invitation, serial_file) = (dir.path().join("invite.json"), dir.path().join("serial"));
        std::fs::write(&invitation, r#"{"version": 1, "invitation": "", "ca": "", "serverName": ""}"#).unwrap();
        let open = |serial: &str| {
            std::fs::write(&serial_file, serial).unwrap();
            let args = FleetArgs {
                invitation: Some(invitation.clone()),
                serial: None,
                serial_file: serial_file.clone(),
                tunnels: Vec::new(),
            };
            InvitedBox::open(args, "", None, &dir.path().join("state")).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(open("SN-1\0").and(open("SN-1\n")), Ok(()));
        assert!(open("SN-2").unwrap_err().contains("was created for serial number SN-1"));
    }
}
