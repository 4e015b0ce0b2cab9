//! Requests to a twin's automation, which travel to its grain as [`TwinCommand::Hook`].

use serde::{Deserialize, Serialize};
use twin_core::behaviour_call::CallResponse;
use twin_core::command::{CommandAnswer, HookRequest, HookRequestClass, TwinCommand};
use twin_core::history::MarkedLimit;
use twin_core::ids::{DefinitionName, GatewayName, IdempotencyKey, SiteId, TwinId};
use twin_core::json::compact_len;
use twin_core::numbers::WallTime;
use twin_core::once::RequestFingerprint;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::rules::check_payload;
use twin_core::value::Value;

use crate::alarm::{Alarm, AlarmAction, AlarmSelector};
use crate::behaviour::{CallCompletion, Completion, Invocation, Message, MethodOutcome};
use crate::block::BlockLayout;
use crate::body::{Body, beyond};
use crate::limits::{DURATION_MS_MAX, REMINDER_PAYLOAD_BYTES_MAX, REMINDER_PERIOD_MS_MIN};
use crate::points::Point;
use crate::store::{Assignment, SubmittedEdit, Verdict};
use crate::time::SiteTime;
use crate::turn::HeldValue;

/// The name of the turn hook that answers these requests.
pub const HOOK_NAME: &str = "automation";

twin_core::requests! {
    /// A request to one twin.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    pub enum TwinRequest -> TwinResponse, mod twin_request {
        /// Wakes the twin, because its wake-up row with this `site` and `due` time has come due. The request is
        /// idempotent.
        Wake { site: SiteId, due: SiteTime },
        /// Applies changed definitions, and adopts the open alarms that the device raised before automation was enabled
        /// in the cluster.
        Sweep,
        /// Lists the reminders.
        Reminders -> Vec<ReminderView> { Reminders(reminders) => reminders },
        /// Lists the series.
        Series -> Vec<SeriesView> { Series(series) => series },
        /// Lists the desired properties that rules hold.
        HeldValues -> Vec<HeldValue> { HeldValues(held) => held },
        /// Lists the binding limits that the twin remembers.
        MarkedLimits -> Vec<MarkedLimit> { MarkedLimits(marked) => marked },
        /// Creates or replaces a reminder. The response says whether it is new.
        PutReminder(NewReminder) -> (ReminderView, bool) { Reminder { view, is_new } => (view, is_new) },
        /// Deletes a reminder.
        DeleteReminder(DefinitionName) -> bool { Done => true, NotFound => false },
        /// Acknowledges or clears an alarm, in the name of a person or token, with a note that may be empty.
        Alarm { action: AlarmAction, selector: AlarmSelector, by: String, text: String }
            -> Option<(SiteId, Alarm)> { Alarm { site, alarm } => Some((site, *alarm)), NotFound => None },
        /// Finds the definitions that the named gateway needs for the twin.
        Assignment(GatewayName) -> (u64, Assignment) { Assignment { revision, assignment } => (revision, assignment) },
        /// Accepts or overrules an edit from a box.
        Edit(Box<SubmittedEdit>)
            -> Option<(Verdict, bool)> { Verdict { verdict, is_new } => Some((verdict, is_new)), Postponed => None },
        /// Reads the state of the behaviour.
        Behaviour -> Option<BehaviourView> { Behaviour(view) => view.map(|view| *view) },
        /// Puts a message from a back office or another site into the mailbox.
        Message(Box<Message>),
        /// Applies the result of a behaviour's turn, and consumes its mailbox item.
        Complete(Box<Completion>),
        /// Puts a back office's message into the mailbox, unless the twin has recorded its idempotency key.
        KeyedMessage { message: Box<Message>, key: IdempotencyKey, fingerprint: RequestFingerprint },
        /// Applies the result of a call.
        CompleteCall(Box<CallCompletion>),
        /// Puts the outcome of the invocation with this id into the mailbox, unless the invocation already has an
        /// outcome.
        Invoked { id: String, outcome: Box<MethodOutcome> },
        /// Ingests `message`, the JSON text of a message that was posted to `template`.
        Ingest { template: DefinitionName, message: String },
        /// Reads the twin's message mapping status: the template whose `messages` map applies, and the map's errors.
        Messages -> MessagesView { Messages(view) => view },
        /// Like `Ingest`, for the messages after the first in a posted list. Refused if the previous message must be
        /// retried, so that messages stay in order.
        IngestNext { template: DefinitionName, message: String },
    }
}

/// The outcome of a message that was posted to a template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ingested {
    /// The message's values were applied to the twin.
    Taken,
    /// The message matches no twin that receives messages through the template. Holds the reason.
    Unknown(String),
    /// The map could not read the message, or a part of it. Holds the reason.
    Unreadable(String),
}

impl Ingested {
    /// The reason that is given if the twin does not exist, or the sender may not access it.
    pub const NO_TWIN: &str = "there is no such twin";
}

/// A twin's message mapping status: the template whose `messages` map applies, and the map's errors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessagesView {
    /// The template whose map applies.
    pub template: Option<DefinitionName>,
    /// The number of messages and readings that the map could not read.
    pub unreadable: u64,
    /// The time and the reason of the latest error.
    pub last_error: Option<(WallTime, String)>,
}

/// The response to a [`TwinRequest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TwinResponse {
    /// The request succeeded, and has no result.
    Done,
    /// There is no such reminder or open alarm, or no behaviour that takes the message.
    NotFound,
    /// The twin's reminders.
    Reminders(Vec<ReminderView>),
    /// The reminder, and whether it is new.
    Reminder {
        /// The reminder as stored.
        view: ReminderView,
        /// Whether the request created the reminder.
        is_new: bool,
    },
    /// The twin's series.
    Series(Vec<SeriesView>),
    /// The desired properties that rules hold.
    HeldValues(Vec<HeldValue>),
    /// The binding limits that the twin remembers.
    MarkedLimits(Vec<MarkedLimit>),
    /// The alarm after the action, and its site.
    Alarm {
        /// The twin's site.
        site: SiteId,
        /// The alarm after the action.
        alarm: Box<Alarm>,
    },
    /// The revision of the definition set, and the twin's assignment at that revision.
    Assignment {
        /// The revision of all definitions.
        revision: u64,
        /// The definitions that the box needs.
        assignment: Assignment,
    },
    /// The verdict on an edit, and whether this request produced the verdict.
    Verdict {
        /// The verdict.
        verdict: Verdict,
        /// Whether this request produced the verdict.
        is_new: bool,
    },
    /// The twin's behaviour, if it has one.
    Behaviour(Option<Box<BehaviourView>>),
    /// The twin, its behaviour's state or the definitions changed since the behaviour's code read them. The item stays
    /// in the mailbox, and runs again.
    Stale,
    /// The site's queues have no room for the turn's messages. The mailbox item runs again later, or the box retries
    /// its edit.
    Postponed,
    /// An earlier request with the same idempotency key has put the message into the mailbox.
    Replayed,
    /// The turn has completed.
    Completed {
        /// The response to the turn's call.
        response: Option<CallResponse>,
        /// A method to invoke, with its id.
        invocation: Option<Box<(String, Invocation)>>,
    },
    /// The response to [`TwinRequest::Ingest`].
    Ingested(Ingested),
    /// The response to [`TwinRequest::Messages`].
    Messages(MessagesView),
}

/// The behaviour of a twin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BehaviourView {
    /// The behaviour's name.
    pub name: DefinitionName,
    /// The state, as JSON text.
    pub state: Option<String>,
    /// The number of turns that succeeded.
    pub turns: u64,
    /// The time and the message of the latest failure.
    pub last_error: Option<(WallTime, String)>,
}

/// A reminder to set.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NewReminder {
    pub(crate) name: DefinitionName,
    pub(crate) in_ms: u64,
    pub(crate) every_ms: Option<u64>,
    pub(crate) payload: Value,
}

/// A reminder that is set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReminderView {
    /// The reminder's name.
    pub name: DefinitionName,
    /// The time of the next firing on the node's wall clock, unless an outage delays it.
    pub due_at: WallTime,
    /// The period; `None` if the reminder fires only once.
    pub every_ms: Option<u64>,
    /// The payload.
    pub payload: Value,
}

/// A series that selects a twin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SeriesView {
    /// The series' name.
    pub name: DefinitionName,
    /// Identifies the series in [`SeriesPoints`](crate::SeriesPoints).
    pub number: u64,
    /// The property, as the query language names it.
    pub path: String,
    /// The length of a step.
    pub step_ms: u64,
    /// The points, oldest first. Holds only the current step until `SeriesView::read` adds the stored points.
    pub points: Vec<Point>,
    /// How the series is stored, if it has `keep` or `decimals`.
    pub blocks: Option<BlockLayout>,
    /// The twin's site, which owns the blocks.
    pub site: SiteId,
    /// The device that the twin has replaced, whose points the series continues.
    pub replaces: Option<TwinId>,
    /// The twin's predecessors in its place, latest first, each with the time of its replacement.
    pub swaps: Vec<(TwinId, WallTime)>,
}

impl NewReminder {
    /// Parses the body `{"in", "every", "payload"}`.
    pub fn parse(name: DefinitionName, body: &Value) -> Result<Self, Refusal> {
        Self::of_body(name, &Body::new(body, Path::root(), "a reminder", &["in", "every", "payload"])?)
    }

    pub(crate) fn of_body(name: DefinitionName, body: &Body<'_>) -> Result<Self, Refusal> {
        let every_ms = body.duration_ms("every", REMINDER_PERIOD_MS_MIN..=DURATION_MS_MAX)?;
        let in_ms = body.duration_ms("in", 0..=DURATION_MS_MAX)?.or(every_ms);
        let in_ms = in_ms
            .ok_or_else(|| body.invalid("in", "a reminder needs a delay (`in`), an interval (`every`) or both"))?;
        let payload = body.get("payload").cloned().unwrap_or_default();
        if compact_len(&payload) > REMINDER_PAYLOAD_BYTES_MAX {
            let message = format!("a reminder's payload can have at most {REMINDER_PAYLOAD_BYTES_MAX} bytes");
            return Err(beyond(body.path("payload").to_string(), REMINDER_PAYLOAD_BYTES_MAX, message));
        }
        // Validate the payload at the depth at which it is published: nested one level inside the event's payload.
        check_payload(&Value::Array(vec![payload.clone()]), "reminder")?;
        Ok(Self { name, in_ms, every_ms, payload })
    }
}

impl TwinRequest {
    /// Encodes the request as a command.
    pub fn command(&self) -> TwinCommand {
        let class = match self {
            Self::Wake { .. } | Self::Edit(_) => HookRequestClass::Urgent,
            Self::Reminders
            | Self::Series
            | Self::Messages
            | Self::HeldValues
            | Self::MarkedLimits
            | Self::Assignment(_)
            | Self::Behaviour => HookRequestClass::Read,
            _ => HookRequestClass::Write,
        };
        TwinCommand::Hook(HookRequest { hook: HOOK_NAME, body: encode(self), class })
    }

    pub(crate) fn decode(request: &HookRequest) -> Result<Self, Refusal> {
        rmp_serde::from_slice(&request.body).map_err(|error| Refusal::Invalid { message: error.to_string() })
    }
}

impl TwinResponse {
    pub(crate) fn answer(&self) -> CommandAnswer {
        if *self == Self::Done { CommandAnswer::Done } else { CommandAnswer::Hook(encode(self)) }
    }

    /// Decodes the answer to [`TwinRequest::command`].
    pub fn decode(answer: &CommandAnswer) -> Result<Self, Refusal> {
        let CommandAnswer::Hook(body) = answer else { return Ok(Self::Done) };
        rmp_serde::from_slice(body).map_err(|error| Refusal::Invalid { message: error.to_string() })
    }
}

pub(crate) fn encode(value: &impl Serialize) -> bytes::Bytes {
    rmp_serde::to_vec(value).unwrap_or_else(|error| unreachable!("plain data always encodes: {error}")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        let name = || DefinitionName::new("a").unwrap();
        let at = WallTime::new(1);
        let door = AlarmSelector { name: "door".to_owned(), source: None, number: None };
        let mail = Box::new(Message {
            id: "id".to_owned(),
            from: None,
            to: "b".parse().unwrap(),
            to_site: None,
            name: name(),
            payload: String::new(),
            hops: 0,
            descendants: 0,
        });
        let ended =
            MethodOutcome { name: String::new(), status: None, payload: None, error: None, reach: <_>::default() };
        let reminder = ReminderView { name: name(), due_at: at, every_ms: None, payload: Value::Null };
        let open = Alarm::new(1, crate::alarm::AlarmSource::Rule, String::new(), twin_core::alarm::Severity::Info, at);
        let accepted =
            Verdict { outcome: crate::store::Outcome::Accepted, version: twin_core::numbers::Version::default() };
        let once = RequestFingerprint(1, 2);
        let note = "note".to_owned();
        twin_core::assert_encoded_as_tuples! {
            TwinRequest::Alarm { action: AlarmAction::Clear, selector: door, by: "me".to_owned(), text: note },
            TwinRequest::KeyedMessage { message: mail, key: "key".parse().unwrap(), fingerprint: once },
            TwinRequest::Invoked { id: "id".to_owned(), outcome: Box::new(ended) },
            TwinRequest::Ingest { template: name(), message: "1".to_owned() },
            TwinRequest::IngestNext { template: name(), message: "1".to_owned() },
            TwinResponse::Reminder { view: reminder, is_new: true },
            TwinResponse::Alarm { site: SiteId::default_site(), alarm: Box::new(open) },
            TwinResponse::Assignment { revision: 1, assignment: Assignment::default() },
            TwinResponse::Verdict { verdict: accepted, is_new: true },
            TwinResponse::Completed { response: None, invocation: None },
        }
    }
}
