//! Listing, replaying and discarding dead letters.
//!
//! A replayed dead letter becomes a new message: it gets the next sequence number of the device's current `Stay`, and
//! keeps its time and origin.
//!
//! **At most once**: one commit removes the dead letter and writes the new message, and the message is not sent before
//! that commit is durable. So after a crash the outbox has either the dead letter or the message, never both.

use std::sync::Arc;
use std::time::Duration;

use twin_core::command::StateBody;
use twin_core::refusal::Refusal;

use crate::core::admission::AppendError;
use crate::core::append::{AppendedMessages, MessageDrafts};
use crate::core::refusals::LOST_EVENT;
use crate::core::{GatewayCore, lane_of};
use crate::outbox::body::Body;
use crate::outbox::dead_letters::{DeadLetter, DeadLetterId};
use crate::outbox::format::{Class, encode_record};
use crate::outbox::queue::OutboxWrite;
use crate::stay::AttachState;

/// The dead letter reason for messages from an earlier run of the gateway, which are set aside when the outbox gets a
/// new identity.
pub(crate) const ROLLED_BACK: &str = "the outbox was rolled back or copied, or a second process is using this gateway's credentials. This \
    message was queued before the last restart, and was set aside because it could overwrite newer data: replay it if it is still valid, \
    or discard it";
/// The prefix of [`ROLLED_BACK`] that is the same in all releases. Stored dead letters are matched against it.
const ROLLED_BACK_BEGINS: &str = "the outbox was rolled back or copied";

/// Whether replaying a dead letter is likely to succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outlook {
    /// A replay may succeed, because the cause of the refusal may be gone.
    Open,
    /// A replay may succeed, but could overwrite newer values that the device has reported since.
    /// [`crate::Gateway::replay_dead_letters`] skips the dead letter, but it can be replayed by its id.
    Outdated,
    /// A replay is pointless for the given reason: the message would be refused again, or there is nothing to send. A
    /// message that violated a document rule can still be replayed by its id, since an upgraded node may accept it.
    None(&'static str),
}

/// A dead letter with its id and replay outlook.
#[derive(Clone, Debug)]
pub struct ListedDeadLetter {
    /// The id with which to replay or discard the dead letter.
    pub id: DeadLetterId,
    /// The refused message and the reason.
    pub letter: Arc<DeadLetter>,
    /// Whether a replay is likely to succeed.
    pub outlook: Outlook,
}

/// A page of dead letters.
#[derive(Clone, Debug)]
pub struct DeadLetterPage {
    /// The dead letters, oldest first.
    pub letters: Vec<ListedDeadLetter>,
    /// Whether more dead letters follow this page.
    pub more: bool,
    /// Total number of dead letters dropped to make room for newer ones.
    pub dropped: u64,
}

/// Why a dead letter was not replayed. The dead letter, if it exists, is kept.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReplayed {
    /// The dead letter does not exist, or was already replayed, discarded or dropped.
    #[error("dead letter {id} not found; list the dead letters to see the valid ids")]
    NotFound {
        /// The requested id.
        id: DeadLetterId,
    },
    /// A replay cannot succeed.
    #[error("dead letter {id} of {twin} ({code}) cannot be replayed: {why}; discard it and report the correct values")]
    Useless {
        /// The dead letter's id.
        id: DeadLetterId,
        /// The dead letter's device.
        twin: String,
        /// Code of the refusal.
        code: String,
        /// Why a replay cannot succeed.
        why: &'static str,
    },
    /// Another gateway serves the device.
    #[error(
        "dead letter {id} belongs to {twin}, which another gateway now serves: replay it after the device returns to \
         this gateway, or discard it"
    )]
    Elsewhere {
        /// The dead letter's id.
        id: DeadLetterId,
        /// The dead letter's device.
        twin: String,
    },
    /// The outbox did not accept the message.
    #[error(transparent)]
    Append(#[from] AppendError),
}

/// If the dead letter has no content to send, returns the reason.
fn nothing_to_send(letter: &DeadLetter) -> Option<&'static str> {
    match &letter.body {
        None => Some("the message content is unreadable"),
        Some(Body::State(StateBody::Lost) | Body::Alarm(None)) => {
            Some("the original messages were lost, and only a placeholder remains")
        }
        Some(Body::Event(name, _)) if name == LOST_EVENT => {
            Some("the original event was lost, and only a placeholder remains")
        }
        Some(_) => None,
    }
}

/// Returns a reason if the node would refuse the message again, even after an upgrade.
fn permanent_refusal_reason(letter: &DeadLetter) -> Option<&'static str> {
    match letter.code.as_str() {
        "too-large" => Some("the message or the resulting document exceeds the size limit"),
        "invalid" if !letter.message.starts_with(ROLLED_BACK_BEGINS) => {
            Some("the message is invalid, and the node would refuse it again")
        }
        _ => None,
    }
}

/// Returns a reason if the message violated a document rule, which only an upgraded node might accept.
fn breaks_a_rule(letter: &DeadLetter) -> Option<&'static str> {
    (letter.code == "document-rule").then_some(
        "the content violates a document rule; if the node has been upgraded since, replay the dead letter by its id",
    )
}

impl GatewayCore {
    fn outlook(&self, letter: &DeadLetter) -> Outlook {
        if let Some(why) = [nothing_to_send, permanent_refusal_reason, breaks_a_rule].iter().find_map(|why| why(letter))
        {
            return Outlook::None(why);
        }
        // Only state messages can be outdated, because events and alarms do not replace each other. A message refused
        // as `Superseded` is outdated, because another gateway has since received a message from the device.
        let is_superseded = letter.code == Refusal::Superseded.code();
        let outdated = letter.class == Class::State
            && self
                .twin(&letter.twin)
                .is_some_and(|twin| is_superseded || twin.stays.stamped_after(letter.stay, letter.last));
        if outdated { Outlook::Outdated } else { Outlook::Open }
    }

    /// Lists up to `at_most` dead letters that follow `after`.
    pub(crate) fn dead_letter_page(&self, after: Option<DeadLetterId>, at_most: usize) -> DeadLetterPage {
        let mut letters: Vec<ListedDeadLetter> = self
            .dead
            .after(after, at_most.saturating_add(1))
            .map(|(id, letter)| ListedDeadLetter { id, letter: Arc::clone(letter), outlook: self.outlook(letter) })
            .collect();
        let more = letters.len() > at_most;
        letters.truncate(at_most);
        DeadLetterPage { letters, more, dropped: self.dead.dropped() }
    }

    /// Appends the dead letter's body as a new message and removes the dead letter, in one commit.
    pub(crate) fn replay(&mut self, id: DeadLetterId, now: Duration) -> Result<AppendedMessages, NotReplayed> {
        let letter = Arc::clone(self.dead.get(id).ok_or(NotReplayed::NotFound { id })?);
        let twin_name = || letter.twin.to_string();
        let body = match (nothing_to_send(&letter).or_else(|| permanent_refusal_reason(&letter)), &letter.body) {
            (None, Some(body)) => body,
            (why, _) => {
                let why = why.unwrap_or_default();
                return Err(NotReplayed::Useless { id, twin: twin_name(), code: letter.code.clone(), why });
            }
        };

        let state = letter.class == Class::State;
        let of_stay = letter.class != Class::Event;
        let twin = self.twin(&letter.twin);
        if of_stay && twin.is_some_and(|twin| matches!(twin.stays.link(), AttachState::Conflict { .. })) {
            // A replayed message would wait for as long as the other gateway serves the device. When finally sent, it
            // would be stale, yet be mistaken for the device's current state.
            return Err(NotReplayed::Elsewhere { id, twin: twin_name() });
        }
        let serving = twin.is_some_and(|twin| twin.serving);

        // A replay is not sent before it is durable, so it always needs a write.
        self.write_refusal(!state).map_or(Ok(()), Err)?;
        let mut drafts = MessageDrafts::one(letter.twin.clone(), body, &self.dictionary);
        drafts.replayed = true;
        drafts.set_measurement(self.dead.measurement(id).unwrap_or_default());
        let appended = self.append(drafts, now).map_err(|(error, _)| error)?;

        self.dead.remove(id);
        let write = self.queue_dead_letter_removal(vec![id.0]);
        for stamped in &appended.stamped {
            let lane = &mut self.twins[stamped.twin as usize].lanes[lane_of(stamped.class)];
            if let Some(last) = lane.last_unsent_mut() {
                last.hold = write;
            }
        }

        if of_stay && !serving {
            // The device was attached only for the replay: detach it once the message is sent.
            self.detach(&letter.twin, now);
        }

        self.counters.replayed += 1;
        Ok(appended)
    }

    /// Removes these dead letters. Returns the number of the write that makes the removal durable, and how many of the
    /// dead letters existed.
    pub(crate) fn discard(&mut self, ids: &[DeadLetterId]) -> (u64, u64) {
        let there: Vec<u64> = ids.iter().filter(|id| self.dead.remove(**id)).map(|id| id.0).collect();
        let discarded = there.len() as u64;
        let write = if there.is_empty() { self.writes.durable() } else { self.queue_dead_letter_removal(there) };
        (write, discarded)
    }

    fn queue_dead_letter_removal(&mut self, keys: Vec<u64>) -> u64 {
        self.wakes.writer = true;
        // Store the dead letter counter, so that keys are not reused even if the newest dead letters are removed.
        self.writes.push(OutboxWrite::DeadLetters { row: encode_record(&self.dead.count()) });
        self.writes.push(OutboxWrite::RemoveDeadLetters { keys })
    }
}
