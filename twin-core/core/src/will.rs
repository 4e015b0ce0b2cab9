//! Last wills: messages that a device registers to be published when its connection is lost.
//!
//! A will is stored beside its twin, so that it survives a failure of the node that serves the device.
//!
//! **Invariant:** a will is published at most once, since the commit that publishes it also removes it. It is published
//! only while the attachment that registered it is the latest.
//!
//! A leader running a release without wills neither stores nor publishes them.

use crate::alarm::Alarm;
use crate::numbers::AttachmentNo;
use crate::op::Op;
use crate::payload::Payload;
use crate::record;

record! {
    /// A will as the device registered it.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Will {
        /// The attachment that registered the will.
        pub attachment: AttachmentNo,
        /// Inactivity timeout, in milliseconds: the device counts as lost if it sends no message for this long.
        pub silence_ms: u64,
        /// Topic to publish to.
        pub topic: String,
        /// The message's payload: JSON, or any other text.
        pub payload: String,
    }
}

/// A will's message, translated to its effect on the twin.
#[derive(Clone, Debug, PartialEq)]
pub enum WillMessage {
    /// Changes of `reported`.
    Report(Vec<Op>),
    /// An event.
    Event {
        /// The event's name.
        name: String,
        /// The event's payload.
        payload: Payload,
    },
    /// An alarm.
    Alarm(Box<Alarm>),
}

/// A change of a device's will. Refused as superseded unless its attachment is the latest.
#[derive(Clone, Debug, PartialEq)]
pub enum WillChange {
    /// Stores the will, replacing any stored one.
    Keep(Will),
    /// Discards the will: the device has disconnected cleanly, or no longer has a will.
    Forget(AttachmentNo),
    /// Publishes and removes the will, because the device is lost.
    Publish(AttachmentNo, WillMessage),
}

impl WillChange {
    /// The attachment that makes the change, which must be the twin's latest attachment.
    pub fn attachment(&self) -> AttachmentNo {
        match self {
            Self::Keep(will) => will.attachment,
            Self::Forget(attachment) | Self::Publish(attachment, _) => *attachment,
        }
    }
}

/// An update of a device's stored will, to be committed with the step that produced it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredWillUpdate {
    /// The device now has this will.
    Is(Box<Will>),
    /// No will is stored any more.
    Gone,
}
