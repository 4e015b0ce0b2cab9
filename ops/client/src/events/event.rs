//! The things that an observer asks for and is told.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api_path::ApiPath;
use crate::problem::Problem;

/// The choice of events. The default is all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// Selects the events of this site.
    pub site: Option<String>,
    /// Only of twins whose id begins so.
    pub prefix: Option<String>,
    /// Only changes at this place of a twin: `/desired/price`.
    pub path: Option<String>,
    /// Only of twins for which this condition of `deviceId`, `site`, `gateway` and `tags` holds.
    pub condition: Option<String>,
}

impl EventFilter {
    /// All events of a site.
    pub fn site(site: &str) -> Self {
        Self { site: Some(site.to_owned()), ..Self::default() }
    }

    /// The route of these events.
    pub fn route(&self) -> ApiPath {
        ApiPath::new("events")
            .query_if("site", self.site.as_deref())
            .query_if("prefix", self.prefix.as_deref())
            .query_if("path", self.path.as_deref())
            .query_if("where", self.condition.as_deref())
    }
}

/// An event of a server-sent event stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// The kind, such as `reported` or `alarm`; empty where the stream named none.
    pub name: String,
    /// The connection's last id, up to and with this event.
    pub id: Option<String>,
    /// The JSON text, as it came.
    pub data: String,
}

impl Event {
    /// The data, read as a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_str(&self.data)
    }
}

/// An item of [`Events`](crate::Events).
#[derive(Clone, Debug, PartialEq)]
pub enum Notice {
    /// Something happened to a twin or a gateway.
    Event(Event),
    /// Events were missed: read anew what you follow.
    Gap(Gap),
    /// The connection is lost or could not be made. Asking for the next item waits, and connects again. Nothing is missed unless a gap follows.
    Reconnecting {
        /// The reason, for people.
        reason: String,
        /// The refusal, where that is the reason.
        problem: Option<Box<Problem>>,
        /// The wait before the next try.
        after: Duration,
    },
}

/// A place in a stream at which events are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The node's reason (`restarted`, `too-old`, `unknown`), `lagged` for an observer that was too slow, or `no-position` where a connection
    /// ended before it said an id.
    pub reason: String,
    /// The missed events of the kinds `event` and `alarm` follow, all of them.
    pub events_follow: bool,
    /// The `reset` or `lagged` by which the node said so.
    pub event: Option<Event>,
}

impl From<Event> for Notice {
    fn from(event: Event) -> Self {
        let (reason, events_follow) = match event.name.as_str() {
            "lagged" => ("lagged".to_owned(), true),
            "reset" => {
                let data: Value = event.json().unwrap_or_default();
                (data["reason"].as_str().unwrap_or("unknown").to_owned(), data["eventsFollow"] == true)
            }
            _ => return Self::Event(event),
        };
        Self::Gap(Gap { reason, events_follow, event: Some(event) })
    }
}
