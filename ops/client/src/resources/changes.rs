//! Changes of many twins: beginning, following and steering them.

use serde::Deserialize;
use serde_json::Value;
use ureq::http::Method;

use super::{ChangePlan, Update, found};
use crate::limits::QUESTION_TIMEOUT;
use crate::{ApiPath, Client, Error, Request};

/// A change of many twins, and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// The change's id.
    pub id: String,
    /// The present state.
    pub state: ChangeState,
    /// The reason why the change is paused.
    pub why: Option<String>,
    /// The name of the token that began it.
    pub by: String,
    /// The number of the present wave.
    pub wave: u32,
    /// The number of the change's twins.
    pub twins: u64,
    /// The counts over all sites. Only [`Client::change`] gives them, and the next two.
    pub counts: Option<Counts>,
    /// The counts of each site.
    #[serde(default)]
    pub sites: Vec<SiteCounts>,
    /// The first hundred devices that are late.
    #[serde(default)]
    pub late: Vec<LateDevice>,
}

/// The state of a change of many twins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChangeState {
    /// The change waits for its list.
    Listing,
    /// The change waits for its time.
    Scheduled,
    /// The change is finding its twins.
    Preparing,
    /// The change is changing twins, or waits for their devices.
    Running,
    /// The change was stopped by its rule or by an operator.
    Paused,
    /// The change is through all waves.
    Completed,
    /// Ended by somebody.
    Cancelled,
    /// A state that this version does not know.
    #[serde(other)]
    Other,
}

/// Twins of a change, by their progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Counts {
    /// Twins that are not changed yet.
    pub waiting: u64,
    /// Changed; the device's gateway lacks it.
    pub pending: u64,
    /// Twins whose gateway has the change.
    pub delivered: u64,
    /// Twins whose device has the change.
    pub applied: u64,
    /// Twins whose device refuses the change.
    pub rejected: u64,
    /// Twins in which others have since replaced all of the change.
    pub superseded: u64,
    /// Deleted, or at another site.
    pub gone: u64,
    /// Pending and delivered twins whose device no connected gateway serves.
    pub away: u64,
    /// Calls that reached no handler.
    pub failed: u64,
    /// Calls whose outcome is unknown.
    pub unknown: u64,
}

/// A site's part of a change.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct SiteCounts {
    /// The site's id.
    pub site: String,
    /// The number of the site's wave.
    pub wave: u32,
    /// The number of its twins in the change.
    pub twins: u64,
    /// The progress of these twins.
    pub counts: Counts,
}

/// A device that has not applied a change.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LateDevice {
    /// The twin's id.
    pub device_id: String,
    /// The site's id.
    pub site: String,
    /// The gateway that serves the device.
    pub gateway: Option<String>,
    /// The device's state, named as a member of [`Counts`].
    pub state: String,
    /// The reason for a rejection.
    pub reason: Option<String>,
}

/// The answer to a change's list.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Listed {
    /// The change. With refused lines it waits for a better list, or to be resumed without them.
    pub change: Change,
    /// The number of refused lines.
    pub refused: u64,
    /// The first of these lines.
    pub faults: Vec<ListFault>,
}

/// A refused line of a change's list.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ListFault {
    /// The line's number, from 1.
    pub line: u64,
    /// The twin that the line names.
    pub device_id: Option<String>,
    /// The kind of fault, for programs.
    pub code: String,
    /// The explanation, for people.
    pub detail: String,
}

impl Client {
    /// Begins a change, which then goes on by itself. Another plan under an id that exists is refused with `change-exists`.
    pub fn start_change(&self, plan: &ChangePlan) -> Result<Change, Error> {
        self.send(&Request::new(Method::POST, ApiPath::new("changes")).json(plan.body()).repeatable())?.json()
    }

    /// Sends the twins of a plan with [`ChangePlan::list`], each with its `desired` and `tags`; conditions and keys do not apply. The change begins
    /// if no line is refused. The list is held in memory.
    pub fn put_change_list(&self, id: &str, list: impl IntoIterator<Item = (String, Update)>) -> Result<Listed, Error> {
        let mut body = String::new();
        for (twin, update) in list {
            let mut line = update.sections();
            line.insert("id".to_owned(), twin.into());
            body.extend([&Value::Object(line).to_string(), "\n"]);
        }
        let request = Request::new(Method::PUT, path(id)?.segment("twins")?).body("application/x-ndjson", body);
        self.send(&request.wait_longer(QUESTION_TIMEOUT))?.json()
    }

    /// Reads a change with its counts, also those of each site. `None`: there is none of this id.
    pub fn change(&self, id: &str) -> Result<Option<Change>, Error> {
        let request = Request::get(path(id)?.query("by", "site")).wait_longer(QUESTION_TIMEOUT);
        found(self.send(&request).and_then(|response| response.json()), "change-not-found")
    }

    /// Lists the changes that have not ended and the last hundred that have, the newest first.
    pub fn changes(&self) -> Result<Vec<Change>, Error> {
        #[derive(Deserialize)]
        struct ChangeListBody {
            changes: Vec<Change>,
        }
        Ok(self.send(&Request::get(ApiPath::new("changes")))?.json::<ChangeListBody>()?.changes)
    }

    /// Has a change wait.
    pub fn pause_change(&self, id: &str) -> Result<Change, Error> {
        self.send(&action(id, "pause")?.repeatable())?.json()
    }

    /// Has a change go on, also in spite of its rule. Not sent again after a lost answer: a repeat could overrule the next stop as well.
    pub fn resume_change(&self, id: &str) -> Result<Change, Error> {
        self.send(&action(id, "resume")?)?.json()
    }

    /// Ends a change where it is.
    pub fn cancel_change(&self, id: &str) -> Result<Change, Error> {
        self.send(&action(id, "cancel")?.repeatable())?.json()
    }

    /// Ends a change, and gives the new one that sets back what nobody else has changed since.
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
