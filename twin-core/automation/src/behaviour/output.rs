//! Parses and validates the output of a behaviour's turn.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use twin_core::alarm::Severity;
use twin_core::behaviour_call::CallResponse;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::json::{self, to_compact};
use twin_core::merge::ops_of_patch;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::rules::{check_name, check_ops, check_payload_within};
use twin_core::section::SectionKind;
use twin_core::value::Value;

use super::cause::Reach;
use super::{BehaviourCause, CauseKind, Invocation};
use crate::body::{Body, beyond, invalid};
use crate::limits::{
    ALARM_DETAILS_BYTES_MAX, BEHAVIOUR_REMINDER_MS_MIN, ERROR_BYTES_MAX, INVOCATION_TIMEOUT_MS, INVOCATION_TIMEOUTS_MS,
    MAIL_PAYLOAD_BYTES_MAX, MESSAGE_HOPS_MAX, OUTPUT_BYTES_MAX, STATE_BYTES_MAX, TURN_MESSAGES_MAX,
};
use crate::request::NewReminder;

const MEMBERS: [&str; 11] =
    ["state", "desired", "alarm", "clear", "event", "remind", "cancel", "send", "invoke", "reply", "error"];
const NAME: &str = "a name of 1 to 64 letters, digits and - . _";

/// The effects that a turn requests. They are applied atomically.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BehaviourOutput {
    /// The new state as JSON text, where `null` removes the state. `None` leaves it unchanged.
    pub state: Option<String>,
    /// A merge patch of `desired`.
    pub desired: Option<Value>,
    /// An alarm to open.
    pub alarm: Option<OutputAlarm>,
    /// The name of an alarm to clear. It is cleared before `alarm` is opened.
    pub clear: Option<DefinitionName>,
    /// The name and payload of an event to publish.
    pub event: Option<(String, Value)>,
    /// A reminder to set.
    pub remind: Option<NewReminder>,
    /// The name of a reminder to delete, before `remind` is set.
    pub cancel: Option<DefinitionName>,
    /// Messages to send, in order.
    pub send: Vec<OutputMessage>,
    /// A method of the twin's device to invoke.
    pub invoke: Option<Invocation>,
    /// The reply to a call, or the call's refusal. `None` is equivalent to a null reply.
    pub response: Option<CallResponse>,
}

/// An alarm that a turn opens.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OutputAlarm {
    /// The alarm's name.
    pub name: DefinitionName,
    /// The severity.
    pub severity: Severity,
    /// The alarm's details, which may be any JSON value.
    pub details: Value,
}

/// A message that a turn sends.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OutputMessage {
    /// The receiver.
    pub to: TwinId,
    /// The receiver's site; the sender's by default.
    pub site: Option<SiteId>,
    /// The message's name.
    pub name: DefinitionName,
    /// The payload as JSON text.
    pub payload: String,
    /// See [`Message::hops`](super::Message::hops).
    pub hops: u8,
    /// This message's share of its cause's budget of descendant messages.
    pub descendants: u16,
}

impl BehaviourOutput {
    /// The members that an output may have.
    pub const MEMBERS: &[&str] = &MEMBERS;

    /// Parses the JSON that the code has returned for a cause. Except for `state`, a member that is null counts as
    /// absent.
    ///
    /// # Errors
    /// The output is malformed, has an unknown member, or exceeds a limit.
    pub fn parse(output: &[u8], cause: &BehaviourCause) -> Result<Self, Refusal> {
        if output.len() > OUTPUT_BYTES_MAX {
            return Err(beyond("", OUTPUT_BYTES_MAX, format!("the output exceeds {OUTPUT_BYTES_MAX} bytes")));
        }

        let mut value = json::parse(output, "the output").map_err(|error| invalid("", error.to_string()))?;
        match &mut value {
            Value::Null => return Ok(Self::default()),
            Value::Object(members) => members.retain(|name, member| &**name == "state" || *member != Value::Null),
            _ => {}
        }
        let body = Body::new(&value, Path::root(), "the output", &MEMBERS)?;

        let state = body.get("state").map(to_compact);
        if let Some(bytes) = state.as_ref().map(String::len).filter(|bytes| *bytes > STATE_BYTES_MAX) {
            let message = format!("the behaviour's state has {bytes} bytes; the limit is {STATE_BYTES_MAX}");
            return Err(beyond("/state", STATE_BYTES_MAX, message));
        }

        let desired = body.read("desired", "a JSON object", |patch| patch.as_object().map(|_| patch.clone()))?;
        if let Some(patch) = &desired {
            check_ops(&ops_of_patch(patch.clone()), SectionKind::Desired)?;
        }

        let reach = reach_of_each(&body, cause)?;
        Ok(Self {
            state,
            desired,
            alarm: body.get("alarm").map(alarm).transpose()?,
            clear: parsed(&body, "clear", NAME)?,
            event: body.get("event").map(event).transpose()?,
            remind: body.get("remind").map(reminder).transpose()?,
            cancel: parsed(&body, "cancel", NAME)?,
            send: messages(&body, reach)?,
            invoke: body.get("invoke").map(|value| invocation(value, reach)).transpose()?,
            response: response(&body, cause)?,
        })
    }

    /// Returns true if the output has an effect other than a response. A `state` that equals the twin's current state
    /// does not count as an effect.
    pub(crate) fn has_effect(&self, current: Option<&str>) -> bool {
        let Self { state, desired, alarm, clear, event, remind, cancel, send, invoke, response: _ } = self;
        let others = [
            desired.is_some(),
            alarm.is_some(),
            clear.is_some(),
            event.is_some(),
            remind.is_some(),
            cancel.is_some(),
            invoke.is_some(),
        ];
        others.contains(&true)
            || !send.is_empty()
            || state.as_deref().is_some_and(|new| new != current.unwrap_or("null"))
    }

    /// Takes the response for the caller; a null reply if the output has no response.
    pub(crate) fn take_response(&mut self) -> CallResponse {
        self.response.take().unwrap_or_else(|| CallResponse::Reply("null".to_owned()))
    }

    pub(crate) fn update_state(&self, state: &mut Option<String>) {
        if let Some(new) = &self.state {
            *state = (new != "null").then(|| new.clone());
        }
    }
}

fn parsed<T: FromStr>(body: &Body<'_>, member: &str, expected: &str) -> Result<Option<T>, Refusal> {
    body.read(member, expected, |value| value.as_str()?.parse().ok())
}

fn required<T: FromStr>(body: &Body<'_>, member: &str, expected: &str) -> Result<T, Refusal> {
    parsed(body, member, expected)?.ok_or_else(|| body.missing(member))
}

/// Reads a member that may be any JSON; null if it is absent.
fn payload(body: &Body<'_>, member: &str, what: &'static str, bytes_max: usize) -> Result<Value, Refusal> {
    let value = body.get(member).cloned().unwrap_or_default();
    check_payload_within(&value, what, bytes_max).map_err(|refusal| body.invalid(member, refusal.to_string()))?;
    Ok(value)
}

fn alarm(value: &Value) -> Result<OutputAlarm, Refusal> {
    let body = Body::new(value, Path::root().child("alarm"), "alarm", &["name", "severity", "details"])?;
    let severity = body.read("severity", "warning, major or critical", |value| {
        Severity::ALL.into_iter().find(|severity| *severity > Severity::Info && Some(severity.name()) == value.as_str())
    })?;
    let details = payload(&body, "details", "alarm", ALARM_DETAILS_BYTES_MAX)?;
    Ok(OutputAlarm { name: required(&body, "name", NAME)?, severity: severity.unwrap_or_default(), details })
}

fn event(value: &Value) -> Result<(String, Value), Refusal> {
    let body = Body::new(value, Path::root().child("event"), "event", &["name", "payload"])?;
    let name: String = required(&body, "name", "a string")?;
    check_name(&name, "event")?;
    Ok((name, payload(&body, "payload", "event", OUTPUT_BYTES_MAX)?))
}

fn reminder(value: &Value) -> Result<NewReminder, Refusal> {
    let body = Body::new(value, Path::root().child("remind"), "remind", &["name", "in", "every", "payload"])?;
    let reminder = NewReminder::of_body(required(&body, "name", NAME)?, &body)?;
    if reminder.in_ms < BEHAVIOUR_REMINDER_MS_MIN {
        return Err(body.invalid("in", format!("`in` must be at least {BEHAVIOUR_REMINDER_MS_MIN} ms")));
    }
    Ok(reminder)
}

fn invocation(value: &Value, reach: Reach) -> Result<Invocation, Refusal> {
    let body = Body::new(value, Path::root().child("invoke"), "invoke", &["name", "payload", "timeout"])?;
    let name: String = required(&body, "name", "a string")?;
    check_name(&name, "method")?;
    let timeout_ms = body.duration_ms("timeout", INVOCATION_TIMEOUTS_MS)?.unwrap_or(INVOCATION_TIMEOUT_MS);
    Ok(Invocation {
        name,
        payload: payload(&body, "payload", "method call", MAIL_PAYLOAD_BYTES_MAX)?,
        timeout_ms,
        reach,
    })
}

/// Parses the output's `reply` or `error`. A `reply` to a message is allowed and discarded, so that one function can
/// handle both messages and calls.
fn response(output: &Body<'_>, cause: &BehaviourCause) -> Result<Option<CallResponse>, Refusal> {
    if let Some(error) = output.get("error") {
        if cause.kind() != Some(CauseKind::Call) {
            return Err(
                output.invalid("error", format!("only a call can be refused with `error`: {}", to_compact(error)))
            );
        }
        if let Some(other) = MEMBERS.into_iter().find(|member| *member != "error" && output.get(member).is_some()) {
            return Err(
                output.invalid(other, format!("a refusal changes nothing, so `error` cannot come with `{other}`"))
            );
        }

        let body = Body::new(error, output.path("error"), "error", &["code", "message"])?;
        let code = required::<DefinitionName>(&body, "code", NAME)?.to_string();
        let message = body.text("message")?.unwrap_or(&code).chars().take(ERROR_BYTES_MAX).collect();
        return Ok(Some(CallResponse::Refused { code, message }));
    }

    if output.get("reply").is_none() {
        return Ok(None);
    }
    if !matches!(cause.kind(), Some(CauseKind::Call | CauseKind::Message)) {
        return Err(output.invalid("reply", "only a call has a `reply`"));
    }
    Ok(Some(CallResponse::Reply(to_compact(&payload(output, "reply", "reply", MAIL_PAYLOAD_BYTES_MAX)?))))
}

fn listed_messages<'a>(output: &Body<'a>) -> Result<&'a [Value], Refusal> {
    let all = output.read("send", "an array of messages", |value| match value {
        Value::Array(all) => Some(&all[..]),
        _ => None,
    })?;
    Ok(all.unwrap_or_default())
}

/// Computes the hop count and descendant budget of each message that the output sends. A method invocation counts as a
/// message, since its outcome also triggers a turn.
fn reach_of_each(output: &Body<'_>, cause: &BehaviourCause) -> Result<Reach, Refusal> {
    let sent = listed_messages(output)?.len();
    let count = sent + usize::from(output.get("invoke").is_some());
    if count == 0 {
        return Ok(Reach::default());
    }
    let Reach { hops, descendants } = cause.reach();
    let pointer = if sent == 0 { "/invoke" } else { "/send" };
    if hops >= MESSAGE_HOPS_MAX {
        let message = format!(
            "the behaviour cannot send a message or invoke a method: the chain that triggered it has reached the limit of \
             {MESSAGE_HOPS_MAX} hops; check for a loop"
        );
        return Err(beyond(pointer, MESSAGE_HOPS_MAX.into(), message));
    }
    let limit = TURN_MESSAGES_MAX.min(descendants.into());
    if count > limit {
        let message = format!("the behaviour sent {count} messages in one run; the limit for this run is {limit}");
        return Err(beyond(pointer, limit, message));
    }
    Ok(Reach { hops: hops + 1, descendants: (descendants - count as u16) / count as u16 })
}

fn messages(output: &Body<'_>, Reach { hops, descendants }: Reach) -> Result<Vec<OutputMessage>, Refusal> {
    let message = |(at, value): (usize, &Value)| -> Result<OutputMessage, Refusal> {
        let at = output.path("send").child(&at.to_string());
        let body = Body::new(value, at, "a message", &["to", "site", "name", "payload"])?;
        Ok(OutputMessage {
            to: required(&body, "to", "a twin's id")?,
            site: parsed(&body, "site", "a site's id")?,
            name: required(&body, "name", NAME)?,
            payload: to_compact(&payload(&body, "payload", "message", MAIL_PAYLOAD_BYTES_MAX)?),
            hops,
            descendants,
        })
    };
    listed_messages(output)?.iter().enumerate().map(message).collect()
}
