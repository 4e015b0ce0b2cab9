//! Open and cleared alarms.

use serde::Deserialize;
use serde_json::Value;
use twin_api::automation::AlarmStamp;

use super::{Pages, twins};
use crate::{ApiPath, Client, Error, Method, Request};

/// An occurrence of an alarm, from its opening to its clearing.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Alarm {
    /// The site.
    pub site: String,
    /// The twin; `None` for an alarm of the site itself.
    pub device_id: Option<String>,
    /// The name of the rule that raised the alarm, or the alarm name that the device supplied.
    pub name: String,
    /// `device`, `rule`, `behaviour` or `system`.
    pub source: String,
    /// Identifies the occurrence within its twin or site.
    pub number: u64,
    /// `warning`, `major` or `critical`.
    pub severity: String,
    /// When the alarm opened, in RFC 3339.
    pub opened_at: String,
    /// Whether the alarm was opened by a late reading, or by a report that was delayed in a gateway.
    pub late: bool,
    /// Number of times that the alarm was raised.
    pub count: u64,
    /// The device's payload, or the values that the rule read.
    pub details: Value,
    /// When and by whom the alarm was acknowledged, if it was.
    pub acknowledged: Option<AlarmStamp>,
    /// When and by whom the alarm was cleared; `None` while it is open.
    pub cleared: Option<AlarmStamp>,
    /// Why the alarm ended, such as `edited`. Only `recovered` means that the problem is resolved. `None` if the alarm
    /// is open or the reason is unknown.
    #[serde(default)]
    pub ending: Option<String>,
    /// The notes, oldest first.
    #[serde(default)]
    pub notes: Vec<twin_api::automation::AlarmNote>,
}

/// Selects alarms. The default is all open ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AlarmFilter {
    /// Lists the recently cleared alarms instead of the open ones.
    pub cleared: bool,
    /// Selects alarms of this site.
    pub site: Option<String>,
    /// Selects alarms of this twin.
    pub twin: Option<String>,
    /// Selects alarms of at least this severity.
    pub severity: Option<String>,
    /// Selects only acknowledged, or only unacknowledged, alarms.
    pub acknowledged: Option<bool>,
}

impl AlarmFilter {
    /// Returns the request path for the first page of matching alarms.
    pub fn path(&self) -> ApiPath {
        ApiPath::new("alarms?limit=1000")
            .query_if("state", self.cleared.then_some("cleared"))
            .query_if("site", self.site.as_deref())
            .query_if("twin", self.twin.as_deref())
            .query_if("severity", self.severity.as_deref())
            .query_if("acknowledged", self.acknowledged.map(|flag| flag.to_string()).as_deref())
    }
}

impl Alarm {
    /// Builds the request for an action on this occurrence of the alarm. The request never affects a later occurrence.
    fn request(&self, action: &str) -> Result<Request, Error> {
        let owner = self.device_id.as_deref().map_or_else(|| ApiPath::new("sites").segment(&self.site), twins::path)?;
        let path = owner.segment("alarms")?.segment(&self.name)?.segment(action)?;
        Ok(Request::new(Method::POST, path.query("source", &self.source).query("number", &self.number.to_string())))
    }
}

impl Client {
    /// Lists alarms, ordered by site, twin and number.
    pub fn alarms(&self, filter: &AlarmFilter) -> Pages<Alarm> {
        let path = filter.path();
        Pages::new(self, "items", move |cursor| Request::get(path.clone().query_if("cursor", cursor)))
    }

    /// Acknowledges an alarm, which stays open. Refused with `alarm-not-found` if it has cleared.
    pub fn acknowledge_alarm(&self, alarm: &Alarm) -> Result<Alarm, Error> {
        self.send(&alarm.request("acknowledge")?.repeatable())?.json()
    }

    /// Clears an alarm. Refused with `alarm-not-found` if it has cleared.
    pub fn clear_alarm(&self, alarm: &Alarm) -> Result<Alarm, Error> {
        self.send(&alarm.request("clear")?)?.json()
    }
}
