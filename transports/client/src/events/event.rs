//! Event filters and the items of an event stream.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api_path::ApiPath;
use crate::problem::Problem;

/// Selects events. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventFilter {
    /// Selects the events of this site.
    pub site: Option<String>,
    /// Selects twins whose id starts with this prefix.
    pub prefix: Option<String>,
    /// Selects changes at this path in a twin, such as `/desired/price`.
    pub path: Option<String>,
    /// Selects twins that match this condition on `deviceId`, `site`, `gateway` and `tags`.
    pub condition: Option<String>,
}

impl EventFilter {
    /// All events of a site.
    pub fn site(site: &str) -> Self {
        Self { site: Some(site.to_owned()), ..Self::default() }
    }

    /// The API path that streams the selected events.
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
    /// The event type, such as `reported` or `alarm`; empty if the stream gave none.
    pub name: String,
    /// The last event id seen on the connection, including this event's.
    pub id: Option<String>,
    /// The unparsed JSON data.
    pub data: String,
}

impl Event {
    /// Deserializes the data as a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_str(&self.data)
    }
}

/// An item of [`Events`](crate::Events).
#[derive(Clone, Debug, PartialEq)]
pub enum Notice {
    /// An event of a twin or a gateway.
    Event(Event),
    /// Events were missed. Re-read the state that you track.
    Gap(Gap),
    /// The connection was lost or could not be established. The next call to `next` waits and reconnects. No events are
    /// missed unless a `Gap` notice follows.
    Reconnecting {
        /// A human-readable reason.
        reason: String,
        /// The problem details, if the server refused the request.
        problem: Option<Box<Problem>>,
        /// The delay before the next attempt.
        after: Duration,
    },
}

/// A point in a stream where events are missing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// Why events are missing: the node's reason (`restarted`, `too-old` or `unknown`), `lagged` if the client read too
    /// slowly, or `no-position` if a connection ended before the node sent an event id.
    pub reason: String,
    /// Whether the stream still delivers all missed events of the types `event` and `alarm` after this gap.
    pub events_follow: bool,
    /// The `reset` or `lagged` event that reported the gap; `None` if the reason is `no-position`.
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
