//! The input of a behaviour's turn.

use twin_core::ids::{SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::merge::merge_patch;
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_core::value::Value;

use super::{BehaviourCause, BehaviourOutput, Call, Message};

const NULL: &str = "null";

/// A time in a site's zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalTime {
    /// The time in UTC.
    pub at: WallTime,
    /// The zone's offset from UTC in seconds.
    pub offset_s: i32,
}

/// A twin as its behaviour sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct TwinSnapshot {
    /// The twin's id.
    pub id: TwinId,
    /// The twin's site.
    pub site: SiteId,
    /// The tags.
    pub tags: Value,
    /// The desired properties, without metadata.
    pub desired: Value,
    /// The reported properties, without metadata.
    pub reported: Value,
    /// The behaviour's state as JSON text.
    pub state: Option<String>,
    /// The site's local time. `None` if the site has no time zone, or its box does not know the time.
    pub local_time: Option<LocalTime>,
}

impl TwinSnapshot {
    /// Builds the JSON input that is passed to the behaviour's code.
    pub fn input(&self, cause: &BehaviourCause, now: WallTime) -> String {
        let (name, members) = match cause {
            BehaviourCause::Change { section, patch, count, age_ms } => {
                let patch = patch.as_deref().unwrap_or(NULL);
                (section.name(), format!(r#""change":{patch},"count":{count},"age":{age_ms}"#))
            }
            BehaviourCause::Event { name, payload } => {
                let name = quoted(name);
                let is_cut = payload.is_none();
                let payload = payload.as_deref().unwrap_or(NULL);
                ("event", format!(r#""event":{{"name":{name},"payload":{payload},"cut":{is_cut}}}"#))
            }
            BehaviourCause::Reminder { name, payload, missed } => {
                ("reminder", format!(r#""reminder":{{"name":"{name}","payload":{payload},"missed":{missed}}}"#))
            }
            BehaviourCause::Message(message) => {
                let sender = message.from.as_ref();
                let from = sender.map_or_else(|| NULL.to_owned(), |sender| quoted(sender.twin.as_str()));
                let site = sender.map_or_else(|| NULL.to_owned(), |sender| quoted(sender.site.as_str()));
                ("message", format!(r#""message":{{"from":{from},"site":{site},{}}}"#, content(message)))
            }
            BehaviourCause::Call(call) => {
                let Call { name, payload, caller: (kind, caller), .. } = &**call;
                let caller = format!(r#"{{"kind":"{}","name":{}}}"#, kind.name(), quoted(caller));
                ("call", format!(r#""call":{{"name":"{name}","payload":{payload},"caller":{caller}}}"#))
            }
            BehaviourCause::Method(outcome) => {
                let name = quoted(&outcome.name);
                let status = outcome.status.map_or_else(|| NULL.to_owned(), |status| status.to_string());
                let payload = outcome.payload.as_deref().unwrap_or(NULL);
                let error = outcome.error.as_deref().map_or_else(|| NULL.to_owned(), quoted);
                (
                    "method",
                    format!(r#""method":{{"name":{name},"status":{status},"payload":{payload},"error":{error}}}"#),
                )
            }
            BehaviourCause::Undeliverable(message) => {
                let to = quoted(message.to.as_str());
                let site = message.to_site.as_ref().unwrap_or(&self.site);
                ("undeliverable", format!(r#""undeliverable":{{"to":{to},"site":"{site}",{}}}"#, content(message)))
            }
        };

        format!(
            r#"{{"cause":"{name}","id":{},"site":"{}","now":"{}","localTime":{},"tags":{},"desired":{},"reported":{},"state":{},{members}}}"#,
            quoted(self.id.as_str()),
            self.site,
            rfc3339(now),
            self.local_time.map_or_else(|| NULL.to_owned(), local_time),
            to_compact(&self.tags),
            to_compact(&self.desired),
            to_compact(&self.reported),
            self.state.as_deref().unwrap_or(NULL),
        )
    }

    /// Applies an output's `state` and `desired`, for the next turn's input. Returns whether `desired` has changed.
    pub fn follow(&mut self, output: &BehaviourOutput) -> bool {
        output.update_state(&mut self.state);
        let Some(patch) = &output.desired else { return false };
        let before = self.desired.clone();
        merge_patch(&mut self.desired, patch.clone());
        self.desired != before
    }
}

/// Formats a local time as a JSON string, such as `"2027-07-01T12:00:00+02:00"`.
fn local_time(LocalTime { at, offset_s }: LocalTime) -> String {
    let shifted = rfc3339(WallTime::new(at.get().saturating_add(i64::from(offset_s) * 1000)));
    let sign = if offset_s < 0 { '-' } else { '+' };
    let minutes = offset_s.unsigned_abs() / 60;
    format!(r#""{}{sign}{:02}:{:02}""#, &shifted[.."2027-07-01T12:00:00".len()], minutes / 60, minutes % 60)
}

fn content(Message { id, name, payload, .. }: &Message) -> String {
    format!(r#""id":{},"name":"{name}","payload":{payload}"#, quoted(id))
}

fn quoted(text: &str) -> String {
    to_compact(&text.into())
}
