//! Starting, monitoring and controlling changes of many twins.

use serde::Deserialize;
use serde_json::Value;
use twin_api::changes::{ChangeState, LateDevice, ListFault, SitePrefetch};
use ureq::http::Method;

use super::{ChangePlan, Update, found};
use crate::limits::QUERY_TIMEOUT;
use crate::{ApiPath, Client, Error, Request};

/// A change of many twins, and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// The change's id.
    pub id: String,
    /// The current state.
    pub state: ChangeState,
    /// The reason why the change is paused.
    pub why: Option<String>,
    /// The name of the token that started the change.
    pub by: String,
    /// The number of the current wave.
    pub wave: u32,
    /// The number of twins in the change.
    pub twins: u64,
    /// The counts over all sites. Only [`Client::change`] returns `counts`, `sites` and `late`.
    pub counts: Option<Counts>,
    /// The counts of each site.
    #[serde(default)]
    pub sites: Vec<SiteCounts>,
    /// The first 100 late devices: devices that have not applied the change.
    #[serde(default)]
    pub late: Vec<LateDevice>,
    /// Whether the current wave waits for its gateways to fetch the content.
    #[serde(default)]
    pub prefetching: bool,
    /// The sites that were asked to prefetch the content. Only [`Client::change`] returns them.
    #[serde(default)]
    pub prefetched: Vec<SitePrefetch>,
    /// The number of twins in which the change set a content reference in a property that had no value before. A revert
    /// can only remove such a property. In the result of [`Client::revert_change`], this counts twins of the reverted
    /// change.
    #[serde(default, rename = "withoutPrevious")]
    pub without_previous: u64,
}

/// The number of a change's twins in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Counts {
    /// Twins that have not been updated yet.
    pub waiting: u64,
    /// Updated twins whose gateway has not received the change.
    pub pending: u64,
    /// Twins whose gateway has received the change.
    pub delivered: u64,
    /// Twins whose device has applied the change.
    pub applied: u64,
    /// Twins whose device rejected the change.
    pub rejected: u64,
    /// Twins in which later writes have overwritten the whole change.
    pub superseded: u64,
    /// Twins that were deleted or are now in another site.
    pub gone: u64,
    /// Pending and delivered twins whose device is offline: no connected gateway serves it.
    pub away: u64,
    /// Method calls that reached no handler.
    pub failed: u64,
    /// Method calls whose outcome is unknown.
    pub unknown: u64,
}

/// The progress of a change in one site.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct SiteCounts {
    /// The site's id.
    pub site: String,
    /// The number of the site's wave.
    pub wave: u32,
    /// The number of the site's twins in the change.
    pub twins: u64,
    /// The progress of these twins.
    pub counts: Counts,
}

/// The response to uploading a change's list of twins.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Listed {
    /// The change. If any lines were refused, the change waits until a corrected list is uploaded, or until it is
    /// resumed without those lines.
    pub change: Change,
    /// The number of refused lines.
    pub refused: u64,
    /// The first 100 refused lines.
    pub faults: Vec<ListFault>,
}

impl Client {
    /// Starts a change, which then runs in the background. A different plan with an existing id is refused with
    /// `change-exists`.
    pub fn start_change(&self, plan: &ChangePlan) -> Result<Change, Error> {
        self.send(&Request::new(Method::POST, ApiPath::new("changes")).json_of(&plan.body()).repeatable())?.json()
    }

    /// Uploads the list of twins for a change whose plan sets [`ChangePlan::list`]. Only the `desired` and `tags` of
    /// each update are sent; preconditions and idempotency keys are ignored. The change starts if no line is refused.
    /// The list is held in memory.
    pub fn put_change_list(&self, id: &str, list: impl IntoIterator<Item = (String, Update)>) -> Result<Listed, Error> {
        let mut body = String::new();
        for (twin, update) in list {
            let mut line = update.sections();
            line.insert("id".to_owned(), twin.into());
            body.extend([&Value::Object(line).to_string(), "\n"]);
        }
        let request = Request::new(Method::PUT, path(id)?.segment("twins")?).body("application/x-ndjson", body);
        self.send(&request.wait_longer(QUERY_TIMEOUT))?.json()
    }

    /// Reads a change with its total and per-site counts. Returns `None` if it does not exist.
    pub fn change(&self, id: &str) -> Result<Option<Change>, Error> {
        let request = Request::get(path(id)?.query("by", "site")).wait_longer(QUERY_TIMEOUT);
        found(self.send(&request).and_then(|response| response.json()), "change-not-found")
    }

    /// Lists all unfinished changes and the last 100 finished ones, newest first.
    pub fn changes(&self) -> Result<Vec<Change>, Error> {
        #[derive(Deserialize)]
        struct ChangeListBody {
            changes: Vec<Change>,
        }
        Ok(self.send(&Request::get(ApiPath::new("changes")))?.json::<ChangeListBody>()?.changes)
    }

    /// Pauses a change.
    pub fn pause_change(&self, id: &str) -> Result<Change, Error> {
        self.send(&action(id, "pause")?.repeatable())?.json()
    }

    /// Resumes a change, overriding its thresholds. Not retried after a lost response, because a retry could also
    /// override the next pause.
    pub fn resume_change(&self, id: &str) -> Result<Change, Error> {
        self.send(&action(id, "resume")?)?.json()
    }

    /// Approves the wave that follows `passed_wave`. Take `passed_wave` from [`Change::wave`]. Never overrides the
    /// change's thresholds: unless the change is waiting for this approval, the call is refused with
    /// `no-approval-pending`.
    pub fn approve_change(&self, id: &str, passed_wave: u32) -> Result<Change, Error> {
        let path = path(id)?.segment("approve")?.query("wave", &passed_wave.to_string());
        self.send(&Request::new(Method::POST, path))?.json()
    }

    /// Cancels a change. Twins that were already updated keep their new values.
    pub fn cancel_change(&self, id: &str) -> Result<Change, Error> {
        self.send(&action(id, "cancel")?.repeatable())?.json()
    }

    /// Stops a change and returns a new change that reverts it, except for values that were modified since.
    pub fn revert_change(&self, id: &str) -> Result<Change, Error> {
        self.send(&action(id, "revert")?.repeatable())?.json()
    }
}

fn path(id: &str) -> Result<ApiPath, Error> {
    ApiPath::new("changes").segment(id)
}

fn action(id: &str, name: &str) -> Result<Request, Error> {
    Ok(Request::new(Method::POST, path(id)?.segment(name)?))
}
