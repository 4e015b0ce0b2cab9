//! The causes of a behaviour's turns, as stored in a mailbox. Payloads are JSON text, which is copied into the turn's
//! input unparsed.
//!
//! `undeliverable` is a separate cause, so that code cannot mistake its own returned message for a response.

use serde::{Deserialize, Serialize};
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::numbers::Incarnation;
use twin_core::record;
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_core::rules::check_payload_within;
use twin_core::value::Value;

use super::{Call, MethodOutcome};
use crate::limits::{MAIL_PAYLOAD_BYTES_MAX, MESSAGE_DESCENDANTS_MAX};

record! {
    /// A cause's position in a chain of messages, and its remaining message budget. See [`Message`].
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub(crate) struct Reach {
        /// The number of hops that the chain of messages has taken so far.
        pub(crate) hops: u8,
        /// The number of messages that may descend from the cause.
        pub(crate) descendants: u16,
    }
}

/// The kinds of causes that a behaviour's `on` can list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CauseKind {
    /// The device has reported.
    Reported,
    /// A writer other than a rule or a behaviour has changed `desired`.
    Desired,
    /// The tags have changed.
    Tags,
    /// The device has sent an event.
    Event,
    /// A reminder has fired.
    Reminder,
    /// A twin or a back office has sent a message.
    Message,
    /// A call has arrived, whose caller waits for a reply.
    Call,
    /// A method that the behaviour has invoked has ended.
    Method,
}

impl CauseKind {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::Reported,
        Self::Desired,
        Self::Tags,
        Self::Event,
        Self::Reminder,
        Self::Message,
        Self::Call,
        Self::Method,
    ];

    /// The kind's name in `on` and in the input's `cause`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Reported => "reported",
            Self::Desired => "desired",
            Self::Tags => "tags",
            Self::Event => "event",
            Self::Reminder => "reminder",
            Self::Message => "message",
            Self::Call => "call",
            Self::Method => "method",
        }
    }
}

/// The cause of one turn.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum BehaviourCause {
    /// A section has changed.
    Change {
        /// `Reported`, `Desired` or `Tags`.
        section: CauseKind,
        /// The change as a merge patch. `None` if the patch was too large, or several changes were merged.
        patch: Option<String>,
        /// The number of changes that were merged into this cause.
        count: u64,
        /// The age of a report when it reached the cluster.
        age_ms: u64,
    },
    /// The device has sent an event.
    Event {
        /// The event's name.
        name: String,
        /// The payload, or `None` if it was too large.
        payload: Option<String>,
    },
    /// A reminder has fired.
    Reminder {
        /// The reminder's name.
        name: DefinitionName,
        /// The payload.
        payload: String,
        /// The number of periods that elapsed without the reminder firing.
        missed: u64,
    },
    /// A message has arrived.
    Message(Box<Message>),
    /// A message that this twin sent was returned as undeliverable.
    Undeliverable(Box<Message>),
    /// A call has arrived, whose caller waits for a reply. Calls are never stored in a mailbox.
    Call(Box<Call>),
    /// A method that the behaviour has invoked has ended.
    Method(Box<MethodOutcome>),
}

record! {
    /// The twin that sent a message.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MessageOrigin {
        /// The sender's site.
        pub site: SiteId,
        /// The sender.
        pub twin: TwinId,
        /// The sender's incarnation, to which an undeliverable message returns.
        pub incarnation: Incarnation,
    }
}

record! {
    /// A one-way message to a twin.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Message {
        /// A unique id, which stays the same if the message is redelivered.
        pub id: String,
        /// The sending twin, or `None` if a back office sent the message.
        pub from: Option<MessageOrigin>,
        /// The receiver.
        pub to: TwinId,
        /// The receiver's site, if it is not the sender's.
        pub to_site: Option<SiteId>,
        /// The message's name.
        pub name: DefinitionName,
        /// The payload.
        pub payload: String,
        /// The number of hops in the chain of messages so far; each message that a twin sends adds one hop.
        pub hops: u8,
        /// The number of messages that may still descend from this one.
        pub descendants: u16,
    }
}

record! {
    /// A cause in a twin's mailbox.
    #[derive(Clone, Debug, PartialEq)]
    pub struct MailItem {
        /// The receiver's incarnation, or zero if the twin did not exist when the item was posted. A recreated twin
        /// gets no items that were addressed to an earlier incarnation.
        pub incarnation: Incarnation,
        /// The cause.
        pub cause: BehaviourCause,
    }
}

impl Message {
    /// Creates a back office's message.
    ///
    /// # Errors
    /// The payload is too large, or breaks a document rule.
    pub fn of_back_office(id: String, to: TwinId, name: DefinitionName, payload: &Value) -> Result<Self, Refusal> {
        check_payload_within(payload, "message", MAIL_PAYLOAD_BYTES_MAX)?;
        let payload = to_compact(payload);
        let descendants = MESSAGE_DESCENDANTS_MAX;
        Ok(Self { id, from: None, to, to_site: None, name, payload, hops: 0, descendants })
    }

    /// Returns the sender, and the mailbox item that bounces the message back to the sender as undeliverable. `None` if
    /// a back office sent the message, or the message's budget of descendants is exhausted.
    pub fn returned(self) -> Option<(MessageOrigin, MailItem)> {
        let sender = self.from.clone()?;
        let descendants = self.descendants.checked_sub(1)?;
        let cause = BehaviourCause::Undeliverable(Box::new(Self { descendants, ..self }));
        let incarnation = sender.incarnation;
        Some((sender, MailItem { incarnation, cause }))
    }

    /// Converts the message for a restored cluster: raises the sender's incarnation number, as the restore does in the
    /// twins.
    pub fn restored(mut self, raise: CounterRaise) -> Self {
        if let Some(sender) = &mut self.from {
            sender.incarnation = Incarnation::new(raise.number(sender.incarnation.get()));
        }
        self
    }
}

impl MailItem {
    /// Converts the item for a restored cluster: raises its incarnation numbers, as the restore does in the twins.
    pub fn restored(self, raise: CounterRaise) -> Self {
        let cause = match self.cause {
            BehaviourCause::Message(message) => BehaviourCause::Message(Box::new(message.restored(raise))),
            cause => cause,
        };
        Self { incarnation: Incarnation::new(raise.number(self.incarnation.get())), cause }
    }
}

impl BehaviourCause {
    /// The entry that a behaviour's `on` must list to receive this cause. `None` for an undeliverable message, which
    /// needs no entry.
    pub const fn kind(&self) -> Option<CauseKind> {
        Some(match self {
            Self::Change { section, .. } => *section,
            Self::Event { .. } => CauseKind::Event,
            Self::Reminder { .. } => CauseKind::Reminder,
            Self::Message(_) => CauseKind::Message,
            Self::Call(_) => CauseKind::Call,
            Self::Method(_) => CauseKind::Method,
            Self::Undeliverable(_) => return None,
        })
    }

    pub(crate) fn reach(&self) -> Reach {
        match self {
            Self::Message(message) | Self::Undeliverable(message) => {
                Reach { hops: message.hops, descendants: message.descendants }
            }
            Self::Method(outcome) => outcome.reach,
            _ => Reach { hops: 0, descendants: MESSAGE_DESCENDANTS_MAX },
        }
    }
}
