//! Sends desired values to the connected twins as one change in waves. The change's id includes a hash of the folder.
//!
//! Offline twins are written after the change. Otherwise one offline box would delay every run for the whole settle
//! time.

use std::collections::BTreeSet;

use ring::digest::{SHA256, digest};
use serde_json::json;
use twin_api::changes::{Change, ChangeCounts, ChangeHalt, ChangeInput, ChangeNext, ChangeWave, Changes};
use twin_client::{ApiPath, Method, Request};

use super::settings::Settings;
use super::survey::Write;
use super::target::Target;
use super::values::short;
use crate::client::Client;
use crate::commands::change::{counted, read_wave, send_list, watch};
use crate::failure::CommandError;
use crate::output::ResultPrinter;

const ID_PREFIX: &str = "config-apply-";

/// The latest change that `twinctl config apply` has started.
pub(super) struct Latest {
    pub(super) change: Change,
    /// Whether the change has received its list of twins, and the folder has not been edited since.
    pub(super) is_current: bool,
}

fn own_prefix(target: &Target<'_>) -> String {
    format!("{ID_PREFIX}{}-", short(digest(&SHA256, &target.folder.hashes)))
}

impl Latest {
    pub(super) fn read(client: &Client, target: &Target<'_>) -> Result<Option<Self>, CommandError> {
        let Changes { changes } = client.get(ApiPath::new("changes"))?.read()?;
        let change = changes.into_iter().find(|change| change.id.starts_with(ID_PREFIX) && change.reverts.is_none());
        Ok(change.map(|change| Self {
            is_current: change.id.starts_with(&own_prefix(target)) && change.state != "listing",
            change,
        }))
    }

    pub(super) fn is_open(&self) -> bool {
        !["completed", "cancelled"].contains(&self.change.state.as_str())
    }
}

/// Returns the waves for the connected twins in `writes`. If there are several waves, the first is a list of sites
/// rather than a percentage.
pub(super) fn waves(settings: &Settings, writes: &[Write]) -> Vec<ChangeWave> {
    let mut left: BTreeSet<&str> =
        writes.iter().filter(|write| write.is_connected).map(|write| write.site.as_str()).collect();
    let mut waves = Vec::new();
    for wave in
        settings.waves.iter().map(String::as_str).chain(settings.waves.is_empty().then_some("10%")).chain(["100%"])
    {
        if wave.ends_with('%') {
            if waves.is_empty() {
                waves.extend(left.pop_first().map(|site| ChangeWave::of_sites(vec![site.to_owned()])));
            }
            waves.extend(read_wave(wave).ok().filter(|_| !left.is_empty()));
        } else {
            let sites: Vec<_> =
                wave.split(',').map(str::trim).filter(|site| left.remove(site)).map(String::from).collect();
            waves.extend((!sites.is_empty()).then_some(ChangeWave::of_sites(sites)));
        }
    }
    // The last wave takes all remaining twins.
    if let Some(last) = waves.last_mut() {
        *last = ChangeWave::of_percent(100.0);
    }
    waves
}

/// Starts the change, and follows it to its end.
pub(super) fn run(
    client: &Client,
    output: ResultPrinter,
    target: &Target<'_>,
    writes: &[Write],
) -> Result<(), CommandError> {
    // The change id is derived from the previous change's id and the twins' etags, so ids never repeat.
    let previous = Latest::read(client, target)?.map(|latest| latest.change.id);
    let state: String = writes.iter().filter_map(|write| write.etag.as_deref()).chain(previous.as_deref()).collect();
    let id = own_prefix(target) + &short(digest(&SHA256, state.as_bytes()))[..6];
    let body: ChangeInput = ChangeInput {
        id: id.clone(),
        list: Some(true),
        waves: Some(waves(target.settings, writes)),
        settle: target.settings.settle.clone(),
        next: Some(ChangeNext { applied_percent: 100.0 }),
        halt: Some(ChangeHalt { rejected_percent: 0.0 }),
        ..ChangeInput::default()
    };
    let change: Change =
        client.ask(Request::new(Method::POST, ApiPath::new("changes")).json_of(&body).repeatable())?.read()?;
    let connected = writes.iter().filter(|write| write.is_connected);
    let lines: Vec<_> = connected.map(|write| format!("{{\"id\":{},{}", json!(write.id), &write.body[1..])).collect();
    send_list(client, &change, &lines)?;
    follow(client, output, &id)
}

pub(super) fn follow(client: &Client, output: ResultPrinter, id: &str) -> Result<(), CommandError> {
    let check = |()| {
        let change: Change = client.get(ApiPath::new("changes").segment(id)?)?.read()?;
        match unconfirmed(&change.counts.unwrap_or_default()) {
            0 => Ok(()),
            devices => Err(CommandError::ChangeStopped {
                change: format!("change {id} ended, but {} did not apply it", counted(devices, "connected device")),
            }),
        }
    };
    watch(client, output, id).and_then(check).inspect_err(|_| {
        eprintln!("`twinctl change get {id}` names the devices. Correct or revert the folder, or run `twinctl change resume {id}` if it is paused; then apply again");
    })
}

/// The number of connected devices that had not responded when the last wave timed out.
const fn unconfirmed(counts: &ChangeCounts) -> u64 {
    (counts.pending + counts.delivered).saturating_sub(counts.away)
}

/// Checks that offline twins may be written. If they span several sites, a connected device must first have applied the
/// desired values of the current rollout.
pub(super) fn check_evidence(client: &Client, target: &Target<'_>, writes: &[Write]) -> Result<(), CommandError> {
    let sites: BTreeSet<_> = writes.iter().filter(|write| write.is_installed).map(|write| &write.site).collect();
    if sites.len() < 2 {
        return Ok(());
    } else if let Some(latest) = Latest::read(client, target)?.filter(|latest| latest.is_current) {
        // Fetch the change itself: the counts in the list of changes may be minutes old.
        let change: Change = client.get(ApiPath::new("changes").segment(&latest.change.id)?)?.read()?;
        if is_evidence(&change.state, &change.counts.unwrap_or_default()) {
            return Ok(());
        }
    }
    let change = format!(
        "the desired values were not sent to the offline devices of {} sites, because no device has applied them yet: apply again when one can try them",
        sites.len()
    );
    Err(CommandError::ChangeStopped { change })
}

/// Returns whether the change completed and a device applied it. Completion alone may only mean that the last wave
/// timed out.
fn is_evidence(state: &str, counts: &ChangeCounts) -> bool {
    state == "completed" && counts.applied > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_fails_the_run_unless_its_devices_are_offline() {
        let counts = |away| serde_json::from_value(json!({"applied": 5, "pending": 1, "delivered": 1, "away": away}));
        assert_eq!([0, 2].map(|away| unconfirmed(&counts(away).unwrap())), [2, 0]);
    }

    #[test]
    fn only_a_completed_change_that_a_device_has_applied_is_evidence() {
        let mut counts = ChangeCounts::default();
        assert!(!is_evidence("completed", &counts));
        counts.applied = 1;
        assert!(is_evidence("completed", &counts) && !is_evidence("cancelled", &counts));
    }
}
